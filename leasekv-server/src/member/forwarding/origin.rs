//! Holds the requests of the clients of this member's standalone port until they are answered. This is the sending side
//! of [forwarding](super).
//!
//! A request waits in one of three queues:
//!
//! - `queue` has the requests that need a position in the log: writes, and reads that must run after a pending write.
//!   They are sent to the leader in order, and the log contains them in the same order. So each mark of the current run
//!   refers to the front of this queue, and [`Origin::intercept`] answers the request when it applies the mark.
//! - `reads` has the other reads, and the writes that are [guessed](super::guesses) to change nothing. Each waits for a *read index*, which is the leader's commit index in its response to
//!   a ReadIndex request, and runs once that index is applied.
//! - `expensive` has the expensive reads that are ready to run, and the later reads of their connections. They run between
//!   entries, within a time budget.
//!
//! For example, a client pipelines `GET a`, `SET a 1` and `GET a`. The first `GET` goes into `reads`, and the other two
//! requests go into `queue`. If the `SET` is about to be applied before the read index has arrived, the first `GET`
//! runs right before it. That is linearizable: the `SET` was logged after the `GET` arrived, so all writes that were
//! acknowledged before the `GET` are earlier in the log.
//!
//! A write must not be applied twice. So it is sent again in a new run only if the copy that was sent in the old run
//! can no longer commit. If this member cannot tell whether the write has committed, it closes the client's connection
//! instead.
//!
//! A blocking request, such as `BLPOP`, that finds no data leaves these queues and waits in [`Clients`]. When an
//! applied write makes its key ready, the request is *woken*: it is added here again, like a new request.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::hash::{Hash, Hasher};
use std::ops::Range;
use std::time::Duration;

use ::log::error;
use siphasher::sip::SipHasher13;

use super::guesses::Guesses;
use super::mistakes::{Mistake, makes};
use super::unsettled::Unsettled;
use crate::member::clients::tracking::{Accesses, Scripts};
use crate::member::clients::{Clients, ConnectionId, EndedRun, GivenUp, Submitted, may_wait};
use crate::member::log::Core;
use crate::member::message::{Item, Message, Parcel, Restrictions};
use crate::redis::budget::Budget;
use crate::redis::channels::ChannelKind;
use crate::redis::database::split_prefix;
use crate::redis::keyspace::observing::Calls;
use crate::redis::keyspace::waiting::KeyId;
use crate::redis::keyspace::{GiveUp, PREFETCHED_REQUESTS, padding_bytes};
use crate::redis::marks::{DROPPED, Mark, Ticket};
use crate::redis::op::Op;
use crate::redis::packed::{packed_capacity, unpack_own};
use crate::redis::{Args, Keyspace, Kind, Protocol, Reply, Spec, pack};
use leasekv::consensus::{Index, Term, Time};
use leasekv::id::Id;

/// The argument buffers of answered requests are reused for new requests. These are the limits on the number of such
/// buffers, and on the capacity of each.
const MAX_SPARE_BUFFERS: usize = 4_096;
const MAX_SPARE_BYTES: usize = 512;
/// The leader reports the keys that a script has used, as [`Accesses`], for client-side caching. A report is dropped if
/// it would raise the memory of all unanswered requests above this many bytes.
const MAX_BYTES_WITH_ACCESSES: Budget = Budget { usual: 64 << 20, least: 64 };

/// `XREAD` with `$` must return the stream entries that are added after the request has arrived, even if the request
/// then waits unread in its socket. So the server asks the kernel how long the request has waited, and computes its
/// arrival time from that (see [`Origin::resolve_stream_starts`]). The measured delay is first reduced by this
/// tolerance, so that the computed arrival is not too early. There are two sources of error: the kernel measures in
/// coarse ticks, and a follower's estimate of the log time lags behind the leader's.
const SOCKET_DELAY_TOLERANCE: Duration = Duration::from_millis(50);

/// What the origin does when it reaches a request's position in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Role {
    Write,
    Read,
    /// A blocking request whose client disconnected before the request could be sent. It times out, and pops nothing.
    /// Also an unsent write that is [dropped](Origin::dropped).
    Abandoned,
}

/// A request that is not answered yet.
#[derive(Debug)]
struct Pending {
    request: Submitted,
    args: Vec<u8>,
    role: Role,
    /// Whether this is a write that was not expected to do nothing.
    may_change: bool,
    /// Whether this is a write that waits outside the log.
    is_guess: bool,
    /// The request's number among all requests of this process, in the order of their arrival.
    serial: u64,
    /// Whether the request was sent in the current run. Only assertions use this, to check the run's counts.
    was_sent: bool,
    /// For a read outside the log, the leader's ReadIndex response: the index to apply before the read, and the log's
    /// time in milliseconds at which the read runs.
    read_index: Option<(Index, u64)>,
    /// How long the request took in the leader's trial, if the leader has reported that.
    took: Option<Duration>,
    /// What the request's scripts did in the trial, as recorded by this member or reported by the leader.
    scripts: Option<Box<Scripts>>,
}

impl Pending {
    #[inline]
    fn bytes(&self) -> usize {
        match self.scripts.as_deref() {
            Some(Scripts::Reported(accesses)) => self.args.len() + accesses.bytes(),
            _ => self.args.len(),
        }
    }

    /// Whether a request outside the log may be deferred or given up.
    #[inline]
    fn is_attempt(&self) -> bool {
        self.request.class.is_expensive() || self.is_guess
    }

    #[inline]
    fn args(&self) -> Args<'_> {
        unpack_own(&self.args)
    }
}

/// A sequence of requests that are numbered from 0, and sent in one term.
#[derive(Clone, Copy, Debug)]
struct Run {
    id: u64,
    term: Term,
    /// The number of the first request in the queue.
    first: u64,
    /// How many requests at the front of the queue count as sent. It decreases if the leader reports a lost parcel.
    sent: usize,
    /// How many requests in the queue have ever been sent, and so may be in the log.
    ever_sent: usize,
}

#[derive(Debug)]
pub(crate) struct Origin {
    /// The requests that need a position in the log, in log order: writes, and reads that must run after one of them.
    queue: VecDeque<Pending>,
    /// The current run. `None` if a new run must begin, in which all queued requests are sent again.
    run: Option<Run>,
    /// The other reads, oldest first. Each runs when its read index is applied, or right before a later request from
    /// `queue` is applied, whichever comes first.
    reads: VecDeque<Pending>,
    /// The `XREAD`s in `reads` whose `$` has not been replaced by a stream ID yet. That must happen before this member
    /// applies a log entry that was created after the request arrived, or the client would miss what the entry adds.
    ///
    /// Each pair has the request's serial number, and the latest log time at which the request can have arrived. An
    /// entry with a later time was created after the request. The time is known only if the request waited in its
    /// socket.
    unresolved_xreads: VecDeque<(u64, Option<u64>)>,
    /// The expensive reads that are ready to run. They do not run while an entry is applied, because the work for one
    /// entry must be bounded.
    expensive: VecDeque<Pending>,
    unsettled: Unsettled,
    guesses: Guesses,
    /// The keys from which a woken pop in `queue`, such as a `BLPOP`, will take an element. The value is the serial
    /// number of the last such pop.
    popping: BTreeMap<KeyId, u64>,
    /// The connections of which a write was dropped, with the serial numbers from that write on. Their writes among these
    /// are not sent, not even in a later run, because a client relies on the order of its requests.
    dropped: BTreeMap<ConnectionId, Range<u64>>,
    bytes: usize,
    /// Empty buffers that are reused for the arguments of requests. The allocator is slow if a thousand small ones are
    /// freed together.
    spare: Vec<Vec<u8>>,
    /// The first serial number of this process. It is random, so that a ReadIndex response meant for an earlier process
    /// is not mistaken for a current one.
    first_serial: u64,
    next_serial: u64,
    /// The serial number in the last ReadIndex request. That request covers all reads with lower numbers.
    requested_below: u64,
    /// `MONITOR` and client-side caching need a record of the commands that some requests' scripts call. All those
    /// requests have a serial number below this one.
    observed_below: u64,
    /// Generates the IDs of runs.
    random: SipHasher13,
    /// While an entry is applied: the last `Mark::Forwarded` has announced a number of this member's requests, and this
    /// many of them have yet to run. They are at the front of `queue`.
    announced_left: u64,
    /// Whether the outcome of the first request in the queue is being applied.
    is_in_outcome: bool,
    /// Whether that outcome has a write which is not known to do nothing.
    has_outcome_changed: bool,
}

impl Origin {
    pub(crate) fn new(id: Id, seed: u64) -> Origin {
        let mut random = SipHasher13::new_with_keys(seed, 0);
        id.hash(&mut random);
        let first_serial = random.finish() >> 1;
        Origin {
            queue: VecDeque::new(),
            run: None,
            reads: VecDeque::new(),
            unresolved_xreads: VecDeque::new(),
            expensive: VecDeque::new(),
            unsettled: Unsettled::default(),
            guesses: Guesses::default(),
            popping: BTreeMap::new(),
            dropped: BTreeMap::new(),
            bytes: 0,
            spare: Vec::new(),
            first_serial,
            next_serial: first_serial,
            requested_below: first_serial,
            observed_below: first_serial,
            random,
            announced_left: 0,
            is_in_outcome: false,
            has_outcome_changed: false,
        }
    }

    /// The number of unanswered requests, without blocked ones.
    pub(crate) fn len(&self) -> usize {
        self.queue.len() + self.reads.len() + self.expensive.len()
    }

    /// The earliest arrival time among the first requests of the three queues.
    pub(super) fn first_arrival(&self) -> Option<Time> {
        [&self.queue, &self.reads, &self.expensive]
            .into_iter()
            .filter_map(|it| Some(it.front()?.request.arrived_at))
            .min()
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether a read uses a key from which a woken request in the queue will pop. The read must then run after that
    /// pop.
    fn awaits_pop(&self, read: &Submitted, args: &[&[u8]], keyspace: &Keyspace) -> bool {
        !self.popping.is_empty() && keyspace.key_ids(read.spec, args).any(|key| self.popping.contains_key(&key))
    }

    /// Call this right after adding a woken pop, with the pop's keys. Later reads of these keys then run after the
    /// pop.
    pub(crate) fn note_popping(&mut self, keys: impl Iterator<Item = KeyId>) {
        self.popping.extend(keys.map(|key| (key, self.next_serial - 1)));
    }

    /// Adds a client's request to `queue` or `reads`.
    pub(crate) fn add(&mut self, request: Submitted, args: &[&[u8]], keyspace: &Keyspace, clients: &mut Clients) {
        let role = if request.needs_leader() { Role::Write } else { Role::Read };
        let connection = request.connection;
        // A request behind a logged one is logged anyway, so a pipeline saves the lookups of its keys.
        let is_no_op = || !clients.awaits_position(connection) && keyspace.is_no_op(request.spec, args);
        let may_change = role == Role::Write && !self.guesses.expects_no_change(request.spec, args, is_no_op);
        let needs_log_position = may_change
            || role == Role::Write && !self.may_guess(&request, args, keyspace, clients)
            || request.follows_consumer_creation()
            || self.awaits_pop(&request, args, keyspace)
            || request.spec.may_block() && self.unsettled.has(connection) && may_wait(request.spec, args);
        if may_change {
            self.guesses.take_affected(request.spec, args, |other, serial| self.unsettled.begin_move(other, serial));
        }
        if needs_log_position {
            if self.unsettled.has(connection) && !clients.awaits_position(connection) {
                self.unsettled.begin_move(connection, self.next_serial);
            }
            self.move_to_log(clients);
        }
        let runs_at_log_position = clients.add_forwarded(connection, role == Role::Write, needs_log_position);
        let mut packed = self.spare.pop().unwrap_or_default();
        packed.reserve_exact(packed_capacity(args));
        pack(args, &mut packed);
        if !runs_at_log_position
            && request.spec.may_block()
            && request.spec.kind == Kind::Read
            && args.contains(&&b"$"[..])
        {
            self.unresolved_xreads.push_back((self.next_serial, None));
        }
        let mut pending = self.new_pending(request, packed, role, may_change);
        if runs_at_log_position {
            return self.queue.push_back(pending);
        }
        if role == Role::Write {
            pending.is_guess = true;
            self.guesses.add_waiting(pending.serial, connection, pending.request.spec, args);
        }
        pending.is_attempt().then(|| self.unsettled.add(connection, pending.serial, false));
        self.reads.push_back(pending);
    }

    /// Whether a write that is expected to change nothing may wait outside the log.
    fn may_guess(&mut self, request: &Submitted, args: &[&[u8]], keyspace: &Keyspace, clients: &Clients) -> bool {
        if !request.has_client()
            || clients.is_half_closed(request.connection)
            || self.guesses.is_contended(request.spec, args, keyspace)
        {
            return false;
        }
        let Some(oldest) = self.queue.front() else { return true };
        // The keys are noted only now, so that writes cost nothing more while there are no guesses.
        let noted_below = std::mem::replace(&mut self.guesses.noted_below, self.next_serial);
        let unnoted = self.queue.range(self.queue.partition_point(|write| write.serial < noted_below)..);
        for write in unnoted.filter(|it| it.may_change && !keyspace.is_no_op(it.request.spec, &it.args())) {
            self.guesses.note_pending(write.serial, write.request.spec, &write.args());
        }
        !self.guesses.has_pending_change(oldest.serial, request.spec, args)
    }

    /// Lets the guesses of a connection that is closing move to the log. There the usual rules decide whether they run.
    pub(crate) fn note_closing(&mut self, connection: ConnectionId, clients: &Clients) {
        if clients.has_guesses(connection) {
            self.unsettled.begin_move(connection, self.next_serial);
        }
    }

    /// Moves the requests that [must move](Unsettled) from `expensive` and `reads` to `queue`.
    pub(super) fn move_to_log(&mut self, clients: &mut Clients) {
        let Some(first) = self.unsettled.first_to_move() else { return };
        let later = self.reads.split_off(self.reads.partition_point(|read| read.serial < first));
        for (all, is_deferred) in [(std::mem::take(&mut self.expensive), true), (later, false)] {
            for pending in all {
                if self.unsettled.must_move(pending.request.connection, pending.serial) {
                    self.finish(&pending, clients);
                    self.add_again(pending, clients);
                } else {
                    (if is_deferred { &mut self.expensive } else { &mut self.reads }).push_back(pending);
                }
            }
        }
        self.unsettled.end_moves();
    }

    /// Adds a request that was [finished](Self::finish) without a reply to `queue`, as if it had just arrived.
    fn add_again(&mut self, Pending { request, args, role, may_change, .. }: Pending, clients: &mut Clients) {
        clients.add_forwarded(request.connection, role == Role::Write, true);
        let pending = self.new_pending(request, args, role, may_change);
        self.queue.push_back(pending);
    }

    fn new_pending(&mut self, request: Submitted, args: Vec<u8>, role: Role, may_change: bool) -> Pending {
        self.bytes += args.len();
        self.next_serial += 1;
        if request.interest.needs_calls() {
            self.observed_below = self.next_serial;
        }
        let serial = self.next_serial - 1;
        Pending {
            request,
            args,
            role,
            may_change,
            is_guess: false,
            serial,
            was_sent: false,
            read_index: None,
            took: None,
            scripts: None,
        }
    }

    /// Begins a new run if there is none, or if the current run is over. All queued requests are then sent again.
    ///
    /// A run is over if `term` is later than the run's term, and none of its requests can still commit. The second
    /// condition keeps a write from being applied twice. It holds in two cases:
    ///
    /// - No queued request has been sent.
    /// - An entry of a later term has been applied. Terms never decrease along the log, so no entry of the run's term
    ///   can follow.
    pub(super) fn follow_term(&mut self, term: Term, applied_term: Term) {
        if let Some(run) = self.run.take_if(|run| run.term < term && (run.ever_sent == 0 || run.term < applied_term)) {
            assert!(run.term < applied_term || !self.has_sent_write(), "a sent write needs a fence before a new run");
        }
        if self.run.is_none() {
            // The requests will get a new trial, so drop what was recorded in the last one.
            for pending in &mut self.queue {
                self.bytes -= pending.bytes() - pending.args.len();
                (pending.scripts, pending.was_sent) = (None, false);
            }
            self.random.write_u8(1);
            self.run = Some(Run { id: self.random.finish(), term, first: 0, sent: 0, ever_sent: 0 });
        }
    }

    /// Returns the next parcel for the leader of `term`, of about `max_bytes`. `is_connected` returns whether the
    /// client of a blocking request still expects an element.
    pub(super) fn next_parcel(
        &mut self,
        term: Term,
        max_bytes: usize,
        is_connected: impl Fn(ConnectionId) -> bool,
    ) -> Option<Parcel> {
        let run = self.run.as_mut().filter(|run| run.term == term && run.sent < self.queue.len())?;
        let first = run.first + run.sent as u64;
        let (mut items, mut writes, mut padding) = (Vec::new(), Vec::new(), 0);
        let (mut tracked, mut restrictions) = (Vec::new(), Restrictions::default());
        for pending in self.queue.range_mut(run.sent..) {
            let request = &pending.request;
            // A blocking request whose client has gone is abandoned, so that it pops no element. A request that was
            // sent before is sent again, because it may already be in the log.
            let has_lost_client = || may_wait(request.spec, &pending.args()) && !is_connected(request.connection);
            let is_dropped = self.dropped.get(&request.connection).is_some_and(|it| it.contains(&pending.serial));
            if pending.role == Role::Write && run.sent >= run.ever_sent && (is_dropped || has_lost_client()) {
                assert!(!pending.was_sent, "a write that may be in the log must keep its number");
                pending.role = Role::Abandoned;
            }
            pending.was_sent = true;
            if pending.role == Role::Write {
                items.push(Item::write(request.protocol));
                writes.extend_from_slice(&pending.args);
                padding += padding_bytes(request.spec, &pending.args());
                if request.interest.tracks_reads && request.class.is_expensive() {
                    tracked.push(run.first + run.sent as u64);
                }
                if let Some(requester) = &request.requester {
                    padding += restrictions.add(run.first + run.sent as u64, requester);
                }
                // Only the simulation turns this deliberate bug on, to prove that its checks find it.
                pending.request.requester.take_if(|_| makes(Mistake::RightsOnlyOnce));
            } else {
                items.push(Item::Placeholder);
            }
            run.sent += 1;
            if writes.len() + padding >= max_bytes {
                break;
            }
        }
        run.ever_sent = run.ever_sent.max(run.sent);
        Some(Parcel { term, run: run.id, first, items, writes, tracked, restrictions })
    }

    pub(super) fn free_spare_buffers(&mut self) {
        self.spare = Vec::new();
    }

    /// Keeps the argument buffer of a finished request for reuse.
    fn recycle(&mut self, Pending { mut args, .. }: Pending) {
        if args.capacity() <= MAX_SPARE_BYTES && self.spare.len() < MAX_SPARE_BUFFERS {
            args.clear();
            self.spare.push(args);
        }
    }

    /// Ends a turn of the event loop, and drops the bookkeeping for requests that have been answered.
    pub(super) fn end_turn(&mut self) {
        let oldest = self.queue.front().map_or(self.next_serial, |first| first.serial);
        self.popping.retain(|_, serial| *serial >= oldest);
        self.dropped.retain(|_, serials| serials.end > oldest);
        let oldest = self.reads.front().map_or(self.next_serial, |first| first.serial);
        while self.unresolved_xreads.pop_front_if(|(serial, _)| *serial < oldest).is_some() {}
        self.assert_invariants();
    }

    fn assert_invariants(&self) {
        let all = || self.queue.iter().chain(&self.reads).chain(&self.expensive);
        debug_assert_eq!(self.bytes, all().map(Pending::bytes).sum::<usize>());
        debug_assert!([&self.queue, &self.reads].iter().all(|it| it.iter().is_sorted_by(|a, b| a.serial < b.serial)));
        debug_assert!(self.reads.iter().is_sorted_by_key(|read| read.read_index.is_none()));
        let attempts = || self.reads.iter().filter(|read| read.is_attempt()).count();
        debug_assert_eq!(self.unsettled.totals(), (attempts(), self.expensive.len()));
        debug_assert!(!self.guesses.is_any_waiting() || all().any(|it| it.is_guess));
        debug_assert!(self.announced_left == 0 && !self.is_in_outcome, "an entry has whole requests");
        if let Some(Run { sent, ever_sent, .. }) = self.run {
            assert!(sent <= ever_sent && ever_sent <= self.queue.len());
            debug_assert!(self.queue.iter().enumerate().all(|(at, pending)| pending.was_sent == (at < ever_sent)));
        }
    }

    fn has_sent_write(&self) -> bool {
        self.queue.iter().any(|pending| pending.was_sent && pending.role == Role::Write)
    }

    /// Returns a *probe*: a message that says how many requests of the current run were sent. The leader of `term`
    /// compares that with the number it has received, and asks for the missing ones.
    pub(super) fn probe(&self, term: Term) -> Message {
        match self.run.filter(|run| run.term == term) {
            Some(run) => Message::Probe { run: run.id, sent: run.first + run.sent as u64 },
            None => Message::Probe { run: 0, sent: 0 },
        }
    }

    /// The current run, and the writes in the queue that may be in the log, each with its number.
    fn sent_writes(&self) -> Option<(Run, impl Iterator<Item = (u64, &Pending)>)> {
        let run = self.run?;
        let sent = (run.first..).zip(self.queue.iter().take(run.ever_sent));
        Some((run, sent.filter(|(_, pending)| pending.role == Role::Write)))
    }

    /// What is needed to recognize this member's pops in the log after the current run has ended.
    pub(super) fn as_ended_run(&self) -> Option<EndedRun> {
        let (Run { id, term, .. }, writes) = self.sent_writes()?;
        let writes = writes.map(|(number, it)| (number, it.request.is_returnable.then_some(it.request.connection)));
        Some(EndedRun { id, term, writes: writes.collect() })
    }

    /// Tells the leader which scripts come from closed connections, and which writes from clients that have given up, if
    /// there are any. The leader drops the former when a request reaches the time limit, and the latter after a stall,
    /// each with the later writes of its connection.
    pub(super) fn report_closed(&self, clients_given_up: &GivenUp, clients: &Clients) -> Option<Message> {
        let ((run, writes), mut connections, mut given_up) = (self.sent_writes()?, BTreeSet::new(), Vec::new());
        // A write that is missing from the report would run although an earlier one of its connection was dropped.
        let is_complete = run.ever_sent == self.queue.len();
        let writes = Vec::from_iter(writes.filter_map(|(number, write)| {
            let connection = write.request.connection;
            let has_given_up = is_complete && clients_given_up.may_leader_drop(&write.request);
            given_up.extend(has_given_up.then_some(number));
            if has_given_up || clients.is_abandoned_script(&write.request, &write.args()) {
                connections.insert(connection);
            }
            connections.contains(&connection).then_some((number, connection.0))
        }));
        (!writes.is_empty()).then_some(Message::OfClosed { run: run.id, writes, given_up })
    }

    /// Drops the unsent writes of clients that have given up, with the later writes of their connections.
    pub(crate) fn drop_unsent(&mut self, given_up: &GivenUp, clients: &mut Clients) {
        for write in self.queue.iter().skip(self.run.map_or(0, |run| run.ever_sent)) {
            if given_up.drops(&write.request) {
                self.dropped.entry(write.request.connection).or_insert(write.serial..self.next_serial);
                clients.close(write.request.connection);
            }
        }
    }

    /// Drops the read-only scripts of closed connections that are ready to run, with the other reads of those
    /// connections. The driver has held back their later writes.
    pub(crate) fn drop_reading_scripts_of_closed(&mut self, clients: &mut Clients) {
        for read in &self.expensive {
            if clients.is_abandoned_script(&read.request, &read.args()) {
                clients.close(read.request.connection);
            }
        }
    }

    /// While an entry is applied: the request of this member to which the next write belongs, unless that is a mark.
    pub(crate) fn next_writer(&self) -> Option<&Submitted> {
        self.queue.front().filter(|_| self.announced_left > 0 || self.is_in_outcome).map(|first| &first.request)
    }

    /// Marks the requests of the run `id` as unsent, starting with number `from`, so that they are sent again.
    pub(super) fn resend(&mut self, id: u64, from: u64) {
        if let Some(run) = self.run.as_mut().filter(|run| run.id == id) {
            // The message may be old, so that request `from` has been applied since.
            run.sent = run.sent.min(usize::try_from(from.max(run.first) - run.first).unwrap_or(usize::MAX));
        }
    }

    /// Records how long requests took in the leader's trials. Each request is identified by its run and its number.
    pub(super) fn note_durations(&mut self, durations: &[(u64, u64, Duration)]) {
        for &(run, number, took) in durations {
            if let Some(pending) = self.find_queued(Ticket { run, number }) {
                pending.took = Some(took);
            }
        }
    }

    /// Whether a request in the queue may need a record of the commands that its scripts call.
    pub(super) fn needs_calls(&self) -> bool {
        self.queue.front().is_some_and(|first| first.serial < self.observed_below)
    }

    /// Stores the commands that a request's scripts have called in this member's own trial, if they are needed.
    pub(super) fn note_calls(&mut self, ticket: Ticket, calls: Calls) {
        if let Some(pending) = self.find_queued(ticket).filter(|it| it.request.interest.needs_calls()) {
            pending.scripts.get_or_insert_with(|| Box::new(Scripts::Recorded(calls)));
        }
    }

    /// Records which keys the scripts of requests have used at the leader. A request has only one trial in its run, so
    /// a record that it already has is complete, and is kept.
    pub(super) fn note_accesses(&mut self, all: Vec<(u64, u64, Accesses)>) {
        for (run, number, accesses) in all {
            let bytes = self.bytes + accesses.bytes();
            if bytes <= MAX_BYTES_WITH_ACCESSES.get()
                && let Some(pending) = self.find_queued(Ticket { run, number }).filter(|it| it.scripts.is_none())
            {
                pending.scripts = Some(Box::new(Scripts::Reported(accesses)));
                self.bytes = bytes;
            }
        }
    }

    /// The request in `queue` that has this ticket; `None` if it has left the queue, or the ticket is of another run.
    fn find_queued(&mut self, ticket: Ticket) -> Option<&mut Pending> {
        let position = ticket.number.checked_sub(self.run.filter(|run| run.id == ticket.run)?.first)?;
        self.queue.get_mut(usize::try_from(position).ok()?)
    }

    /// Returns a new ReadIndex request if reads have arrived since the last request. If `is_retry_due` is set, a new
    /// request is also returned while the last one is unanswered.
    pub(super) fn read_index_request(&mut self, is_retry_due: bool) -> Option<Message> {
        self.reads
            .back()
            .filter(|last| last.read_index.is_none() && (is_retry_due || last.serial >= self.requested_below))?;
        self.requested_below = self.next_serial;
        Some(Message::Question { serial: self.requested_below })
    }

    /// A follower periodically sends a ReadIndex request even if no read needs it. The response has the leader's time,
    /// from which the follower can tell that it was [frozen](super::freezes).
    ///
    /// Returns the serial number for such a request, which is higher than all earlier numbers, and whether any reads
    /// wait for the response.
    pub(super) fn extra_read_index_request(&mut self) -> (u64, bool) {
        self.next_serial += 1;
        (self.next_serial, self.read_index_request(true).is_some())
    }

    /// Whether this process has issued `serial`, and not an earlier process of the same member.
    pub(super) fn has_issued(&self, serial: u64) -> bool {
        (self.first_serial..=self.next_serial).contains(&serial)
    }

    /// Handles a ReadIndex response: assigns the read index to the reads that arrived before the request `serial` was
    /// sent.
    pub(super) fn note_read_index(&mut self, serial: u64, index: Index, at_ms: u64) {
        if (self.first_serial..=self.requested_below).contains(&serial) {
            let answered = self.reads.partition_point(|read| read.read_index.is_some());
            for read in self.reads.range_mut(answered..).take_while(|read| read.serial < serial) {
                read.read_index = Some((index, at_ms));
            }
        }
    }

    /// Records that the last read, if it is an `XREAD` with `$` from `connection`, reached its socket `delay` ago.
    /// `now_ms` is the log's current time.
    pub(crate) fn note_socket_delay(&mut self, connection: ConnectionId, delay: Duration, now_ms: u64) {
        let last = self.reads.back().filter(|last| last.request.connection == connection).map(|last| last.serial);
        if let Some((_, latest_arrival_ms)) =
            self.unresolved_xreads.back_mut().filter(|(serial, _)| Some(*serial) == last)
            && let Some(least_delay) = delay.checked_sub(SOCKET_DELAY_TOLERANCE)
        {
            *latest_arrival_ms = Some(now_ms.saturating_sub(least_delay.as_millis() as u64));
        }
    }

    /// Resolves `$` to the stream's last ID in waiting `XREAD`s. Call this before applying each entry.
    ///
    /// `$` stands for the last ID at the time of the request. If it were resolved only when the read runs, a member
    /// that applies many log entries at once would skip the stream entries that they add. So `$` is resolved as soon as
    /// the request's read index is applied. It is resolved earlier if the next log entry was certainly created after
    /// the request arrived.
    pub(crate) fn resolve_stream_starts(&mut self, core: &Core) {
        while let Some(&(serial, latest_arrival_ms)) = self.unresolved_xreads.front() {
            if let Ok(position) = self.reads.binary_search_by_key(&serial, |read| read.serial) {
                let (read, next) = (&mut self.reads[position], core.consensus.log().entry(core.applied().next()));
                let next_ms = next.and_then(|entry| entry.command()).map(|batch| batch.at_ms);
                let has_read_index = read.read_index.is_some_and(|(index, _)| index <= core.applied());
                if !has_read_index
                    && !core.has_created_after(core.applied().next(), read.request.arrived_at)
                    && latest_arrival_ms.zip(next_ms).is_none_or(|(arrival_ms, next_ms)| next_ms <= arrival_ms)
                {
                    return;
                }
                read.request.resolve_stream_start(&mut read.args, &mut self.bytes, core.keyspace());
            }
            self.unresolved_xreads.pop_front();
        }
    }

    /// Runs the reads whose read index has been applied.
    ///
    /// Keys expire only when an entry with a later timestamp is applied. So if the TTL of a read's key has ended since
    /// the last entry, the read needs a new entry, and moves to `queue`. If a later request of its connection is there
    /// already, the read waits for that one's entry instead.
    pub(super) fn answer_ready_reads(&mut self, applied: Index, keyspace: &Keyspace, clients: &mut Clients) {
        let mut count = 0;
        while let Some(read) = self.reads.front()
            && let Some((index, at_ms)) = read.read_index
            && index <= applied
        {
            if count % PREFETCHED_REQUESTS == 0 {
                let next = self.reads.iter().take(PREFETCHED_REQUESTS).take_while(|next| next.read_index.is_some());
                keyspace.prefetch_requests(next.map(|next| (next.request.spec, next.args())));
            }
            count += 1;
            if read.role == Role::Read && keyspace.read_needs_entry(read.request.spec, &read.args(), at_ms) {
                if clients.awaits_position(read.request.connection) {
                    return;
                }
                let read = &mut self.reads[0];
                self.unsettled.begin_move(read.request.connection, read.serial);
                if read.request.spec.may_block() && read.request.class.is_read() {
                    read.request.resolve_stream_start(&mut read.args, &mut self.bytes, keyspace);
                }
            }
            self.start_first_read(keyspace, clients);
        }
    }

    fn start_first_read(&mut self, keyspace: &Keyspace, clients: &mut Clients) {
        let read = self.reads.pop_front().expect("it was just looked at");
        let (connection, is_attempt) = (read.request.connection, read.is_attempt());
        self.read_or_defer(read, keyspace, clients);
        is_attempt.then(|| self.unsettled.remove(connection, false));
    }

    /// The connection whose expensive read runs next.
    pub(super) fn next_expensive_reader(&self) -> Option<ConnectionId> {
        self.expensive.front().map(|read| read.request.connection)
    }

    /// Runs the next expensive read. Returns whether it is a guess.
    pub(super) fn run_expensive_read(&mut self, keyspace: &Keyspace, clients: &mut Clients) -> bool {
        let read = self.expensive.pop_front().expect("there is a next reader");
        let is_guess = read.is_guess;
        self.unsettled.remove(read.request.connection, true);
        self.read(read, keyspace, clients);
        is_guess
    }

    /// Lets the deferred guesses move to the log, where they do not wait for other connections' slow reads.
    pub(super) fn give_up_deferred_guesses(&mut self) {
        for guess in self.expensive.iter().filter(|it| it.is_guess) {
            self.unsettled.begin_move(guess.request.connection, guess.serial);
        }
    }

    /// Moves a connection's expensive reads behind those of the other connections.
    pub(super) fn postpone_expensive_reads(&mut self, connection: ConnectionId) {
        self.expensive.make_contiguous().sort_by_key(|read| read.request.connection == connection);
    }

    /// Runs a read now, unless it is expensive, or an earlier request of its connection is deferred.
    fn read_or_defer(&mut self, read: Pending, keyspace: &Keyspace, clients: &mut Clients) {
        if !read.request.class.is_expensive() && !self.unsettled.has_deferred(read.request.connection) {
            return self.read(read, keyspace, clients);
        }
        self.unsettled.add(read.request.connection, read.serial, true);
        self.expensive.push_back(read);
    }

    /// Runs a read or a guess and buffers its reply, unless it moves to `queue`. It is dropped if its client has
    /// disconnected.
    fn read(&mut self, mut read: Pending, keyspace: &Keyspace, clients: &mut Clients) {
        let (is_connected, connection) = (self.finish(&read, clients), read.request.connection);
        if !self.unsettled.must_move(connection, read.serial) {
            match is_connected.then(|| self.attempt(&read, keyspace, clients)) {
                None | Some(Ok(())) => return self.recycle(read),
                Some(Err(reason)) => read.may_change = reason == GiveUp::Change,
            }
            self.unsettled.begin_move(connection, read.serial);
        }
        self.add_again(read, clients);
    }

    /// A read is paused if its client must first take earlier replies. A guess goes to the log then.
    fn attempt(&mut self, read: &Pending, keyspace: &Keyspace, clients: &mut Clients) -> Result<(), GiveUp> {
        let (request, args) = (&read.request, read.args());
        if read.role == Role::Write {
            let lacks_room = clients.paused.is_due(request, &args, clients.replies.bytes());
            if lacks_room || self.guesses.is_paused(request.spec, &args) {
                return Err(GiveUp::Unsuitable);
            }
        } else if clients.must_pause(request, &args) {
            clients.paused.push(request.clone(), &args);
            return Ok(());
        }
        let now_ms = read.read_index.map_or(0, |(_, at_ms)| at_ms).max(keyspace.time_ms());
        let result = clients.attempt(request, &args, keyspace, now_ms);
        if result == Err(GiveUp::Unsuitable) {
            self.guesses.note_unsuitable(request.spec, &args);
        }
        result
    }

    /// Removes a request from the byte count and from its connection's count of pending requests. Returns whether its
    /// client is still connected.
    fn finish(&mut self, pending: &Pending, clients: &mut Clients) -> bool {
        self.bytes -= pending.bytes();
        if pending.is_guess {
            self.guesses.remove_waiting(pending.serial, pending.request.spec, &pending.args());
        }
        clients.finish_forwarded(pending.request.connection, pending.request.needs_leader())
    }

    /// Call this before each write of an entry runs, whoever has sent it.
    #[inline]
    pub(crate) fn before_write(&mut self, spec: &Spec, args: &[&[u8]], keyspace: &Keyspace) {
        self.guesses.note_applying(spec, args, self.next_writer().is_some(), keyspace);
    }

    /// Examines a write in the entry that is being applied. Returns `true` if it is a mark, or a request of this
    /// member, which is then run and answered here. Otherwise the caller must run it.
    ///
    /// This member's requests appear in the log in one of two forms:
    ///
    /// - Without a trial, `Mark::Forwarded` announces a number of consecutive requests. Only the writes among them follow
    ///   in the log. The origin runs all the announced requests itself, including the reads, and so computes their
    ///   replies.
    /// - After a trial, one request takes three parts: `Mark::Outcome`, the request's outcome, and `Mark::Reply` with its
    ///   reply. The origin has no request to run.
    pub(crate) fn intercept(
        &mut self,
        keyspace: &mut Keyspace,
        spec: &Spec,
        args: &[&[u8]],
        clients: &mut Clients,
    ) -> bool {
        match Mark::decode(spec, args) {
            Some(Mark::Forwarded { first, count }) if self.accept_ticket(first, count, clients) => {
                self.run_earlier_reads(keyspace, clients);
                (self.announced_left, self.is_in_outcome) = (count, false);
            }
            Some(Mark::Outcome(ticket)) if self.accept_ticket(ticket, 1, clients) => {
                self.run_earlier_reads(keyspace, clients);
                (self.announced_left, self.is_in_outcome, self.has_outcome_changed) = (0, true, false);
                if let Some(first) = self.queue.front().filter(|first| first.request.interest.is_observed()) {
                    clients.tracking.begin_request(&first.request, keyspace);
                }
            }
            Some(Mark::Reply(ticket, bytes)) if self.accept_ticket(ticket, 1, clients) => {
                let has_changed = std::mem::take(&mut self.is_in_outcome) && self.has_outcome_changed;
                let mut write = self.take_first(keyspace, clients);
                if write.request.spec.may_change_nothing() {
                    let is_harmless = !has_changed && !bytes.starts_with(b"-");
                    self.guesses.note_outcome(write.request.spec, &write.args(), is_harmless, keyspace);
                }
                if let Some(took) = write.took.filter(|_| write.request.has_client()) {
                    let Submitted { spec, connection, .. } = write.request;
                    keyspace.statistics().note_duration(took, spec, &write.args(), Some(connection.0));
                }
                clients.costs.note(&write.request, (bytes != DROPPED).then_some(write.took.unwrap_or_default()));
                if bytes == DROPPED {
                    self.dropped.insert(write.request.connection, write.serial..self.next_serial);
                    clients.close(write.request.connection);
                }
                if self.finish(&write, clients) {
                    clients.answer(&write.request, &write.args(), keyspace, bytes);
                }
                if write.request.interest.is_observed() {
                    let scripts = write.scripts.take().map(|scripts| *scripts);
                    clients.tracking.end_request(&write.request, &write.args(), bytes, scripts, keyspace);
                    clients.tracking.deliver(&mut clients.replies);
                }
                self.recycle(write);
            }
            Some(_) => {}
            None if self.announced_left == 0 => {
                if self.is_in_outcome && !self.has_outcome_changed {
                    self.has_outcome_changed = spec.op != Op::KeepScript && !keyspace.is_no_op(spec, args);
                }
                // No mark has announced this write, so the caller runs it. If it is a flush in the outcome of
                // a script from this member's client, record that in the audit log.
                if self.is_in_outcome
                    && spec.is_flush()
                    && let Some(requester) = self.queue.front().and_then(|first| first.request.requester.as_ref())
                {
                    keyspace.statistics().audit().note_flush(requester, spec);
                }
                return false;
            }
            None => {
                self.announced_left -= 1;
                let write = self.take_first(keyspace, clients);
                debug_assert!(write.role == Role::Write && write.args()[..] == *args, "the log has another request");
                self.finish(&write, clients);
                clients.run(&write.request, args, &mut *keyspace, |keyspace, reply| {
                    run_write(keyspace, spec, args, reply)
                });
                self.recycle(write);
            }
        }
        // Reads and abandoned requests are not written to the log. Handle those that come next.
        while self.announced_left > 0 && self.queue.front().is_some_and(|next| next.role != Role::Write) {
            self.announced_left -= 1;
            let next = self.take_first(keyspace, clients);
            match next.role {
                Role::Read => self.read_or_defer(next, keyspace, clients),
                _ if self.finish(&next, clients) => clients.time_out(next.request),
                _ => {}
            }
        }
        true
    }

    /// Returns whether a mark's `ticket` is that of the first request in `queue`, and the `count` requests that the
    /// mark covers have been sent. If the ticket is of the current run but fails this test, the leader has a bug. The
    /// connections with writes that may be in the log are then closed.
    fn accept_ticket(&mut self, ticket: Ticket, count: u64, clients: &mut Clients) -> bool {
        let Some(run) = self.run.filter(|run| run.id == ticket.run) else {
            return false;
        };
        let is_next = ticket.number == run.first && count <= run.ever_sent as u64;
        if !is_next {
            error!("the log contains this member's request {}, but request {} was expected", ticket.number, run.first);
            self.close_writers(clients);
        }
        is_next
    }

    /// Runs the reads that arrived before the first request in the queue, even if they have no read index yet. The
    /// queued request was logged after the reads arrived, so the reads see all writes that were acknowledged before
    /// their arrival. The reads cannot wait any longer, because they must not see the effect of the queued request.
    fn run_earlier_reads(&mut self, keyspace: &Keyspace, clients: &mut Clients) {
        let serial = self.queue.front().map_or(0, |first| first.serial);
        while let Some(read) = self.reads.front_mut().filter(|read| read.serial < serial) {
            read.read_index = None;
            self.start_first_read(keyspace, clients);
        }
    }

    /// Removes the first request from `queue`, because its position in the log has been reached. The reads that arrived
    /// before that request run first.
    fn take_first(&mut self, keyspace: &Keyspace, clients: &mut Clients) -> Pending {
        self.run_earlier_reads(keyspace, clients);
        let run = self.run.as_mut().expect("a mark has named the run");
        let first = self.queue.pop_front().filter(|first| first.was_sent).expect("only sent requests are in the log");
        // `sent` is 0 if an old `Resend` has asked for a request that was in the log by then.
        (run.first, run.sent, run.ever_sent) = (run.first + 1, run.sent.max(1) - 1, run.ever_sent - 1);
        clients.note_log_position_reached(first.request.connection);
        first
    }

    /// Closes the connections with a write that may be in the log, but whose reply can no longer be determined, as
    /// after a snapshot has replaced the log. The other requests continue in a new run.
    pub(super) fn close_writers(&mut self, clients: &mut Clients) {
        let writes = self.sent_writes().into_iter().flat_map(|(_, writes)| writes);
        let writers = writes.map(|(_, write)| write.request.connection).collect();
        self.drop_connections(&writers);
        writers.into_iter().for_each(|connection| clients.close(connection));
    }

    /// The connections that have unanswered requests.
    pub(super) fn busy_connections(&self) -> impl Iterator<Item = ConnectionId> {
        self.queue.iter().chain(&self.reads).chain(&self.expensive).map(|it| it.request.connection)
    }

    /// Drops the requests of connections that are being closed. The other requests go on in a new run.
    ///
    /// `connections` must include every connection with a write that was sent, because that write may still commit in
    /// the old run. [`close_writers`](Self::close_writers) passes exactly those connections, and the other caller
    /// passes all [`busy_connections`](Self::busy_connections). So only reads and unsent writes remain, which are safe
    /// to send in a new run.
    pub(super) fn drop_connections(&mut self, connections: &BTreeSet<ConnectionId>) {
        self.bytes = 0;
        connections.iter().for_each(|connection| self.unsettled.forget(*connection));
        self.guesses.forget(|connection| connections.contains(connection));
        for queue in [&mut self.queue, &mut self.reads, &mut self.expensive] {
            queue.retain(|pending| !connections.contains(&pending.request.connection));
            self.bytes += queue.iter().map(Pending::bytes).sum::<usize>();
        }
        assert!(self.run.is_none() || !self.has_sent_write(), "a write that may commit would be sent again");
        self.end_run();
    }

    /// Ends the run, so that all queued requests are sent again in a new one. The queue must hold no write that was
    /// sent, or that write could be applied twice.
    pub(super) fn end_run(&mut self) {
        (self.run, self.announced_left, self.is_in_outcome) = (None, 0, false);
    }
}

/// Runs a write of this member. The reply to `PUBLISH` counts the subscribers at all members.
fn run_write(keyspace: &mut Keyspace, spec: &Spec, args: &[&[u8]], reply: &mut Reply<'_>) {
    let (Op::Publish | Op::Spublish, [_, channel, _]) = (spec.op, split_prefix(args).1) else {
        return keyspace.write(spec, args, reply);
    };
    let mut local_reply = Vec::new();
    keyspace.write(spec, args, &mut Reply::new(Protocol::Resp2, &mut local_reply));
    match local_reply.first() {
        Some(b':') => reply.count(keyspace.channels().receivers_anywhere(ChannelKind::named_by(spec.op), channel)),
        _ => reply.encoded(&local_reply),
    }
}

#[cfg(test)]
impl Origin {
    pub(crate) fn has_return(&self) -> bool {
        let mut own = self.queue.iter().filter(|it| !it.request.has_client() && it.role == Role::Write);
        own.any(|it| crate::redis::keyspace::returns::Popped::decode(it.request.spec, &it.args(), 0).is_some())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn origin_with(requests: &[(Protocol, &str)]) -> Origin {
        origin_and_clients(requests).0
    }

    /// Requests of standalone clients, which are numbered from 1.
    fn origin_and_clients(requests: &[(Protocol, &str)]) -> (Origin, Clients) {
        let (mut origin, mut clients, keyspace) =
            (Origin::new(Id(1), 0), Clients::new(usize::MAX), Keyspace::latest(1));
        for (client, &(protocol, line)) in (1..).zip(requests) {
            let args: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
            clients.open_standalone(ConnectionId(client));
            origin.add(Submitted { protocol, ..Submitted::of(client, &args) }, &args, &keyspace, &mut clients);
        }
        origin.follow_term(Term(1), Term(1));
        (origin, clients)
    }

    #[test]
    fn a_parcel_has_each_writes_protocol_and_ends_at_its_size_with_the_padding() {
        // They take 9, 116 and 9 bytes.
        let writes = [(Protocol::Resp3, "set a 1"), (Protocol::Resp2, "setrange a 99 1"), (Protocol::Resp3, "set a 1")];
        for (max_bytes, count) in [(9, 1), (10, 2), (125, 2), (126, 3)] {
            let mut origin = origin_with(&writes);
            let parcel = origin.next_parcel(Term(1), max_bytes, |_| true).expect("a parcel");
            let protocols = parcel.items.iter().map(|item| item.protocol());
            assert!(
                protocols.eq(writes[..count].iter().map(|(protocol, _)| Some(*protocol))),
                "{max_bytes}: {parcel:?}"
            );
            let next = origin.next_parcel(Term(1), usize::MAX, |_| true);
            assert_eq!(next.map(|it| it.first), (count < 3).then_some(count as u64));
        }
    }

    #[test]
    fn a_snapshot_closes_the_connection_of_each_write_that_was_ever_sent() {
        for resent_from in 0..=2 {
            let (mut origin, mut clients) = origin_and_clients(&[(Protocol::Resp2, "incr a"); 3]);
            let parcel = origin.next_parcel(Term(1), 15, |_| true).expect("a parcel");
            assert_eq!(parcel.items.len(), 2);
            origin.resend(parcel.run, resent_from);
            origin.close_writers(&mut clients);
            assert_eq!([1, 2, 3].map(|client| clients.replies.is_closed(ConnectionId(client))), [true, true, false]);
            origin.follow_term(Term(1), Term(1));
            let next = origin.next_parcel(Term(1), usize::MAX, |_| true).expect("a parcel");
            assert!(next.run != parcel.run && (next.first, next.items.len()) == (0, 1), "{next:?}");
        }
    }

    #[test]
    fn a_late_xread_is_dated_with_a_margin_of_50_ms() {
        for (client, delay_ms, latest_arrival_ms) in
            [(1, 49, None), (1, 50, Some(10_000)), (1, 850, Some(9_200)), (2, 850, None)]
        {
            let mut origin = origin_with(&[(Protocol::Resp2, "xread block 0 streams s $")]);
            origin.note_socket_delay(ConnectionId(client), Duration::from_millis(delay_ms), 10_000);
            assert_eq!(origin.unresolved_xreads[0].1, latest_arrival_ms, "client {client}, {delay_ms} ms");
        }
    }

    #[test]
    fn an_extra_read_index_request_has_a_new_number_and_serves_the_reads_that_wait() {
        let mut idle = origin_with(&[]);
        let [(first, has_reads), (second, _)] = [(); 2].map(|()| idle.extra_read_index_request());
        assert!(first < second && !has_reads);
        assert_eq!([0, first, second, second + 1].map(|serial| idle.has_issued(serial)), [false, true, true, false]);
        let mut origin = origin_with(&[(Protocol::Resp2, "get a")]);
        let (serial, has_reads) = origin.extra_read_index_request();
        assert!(has_reads);
        for (serial, read_index) in [(serial + 1, None), (serial, Some((Index(5), 77)))] {
            origin.note_read_index(serial, Index(5), 77);
            assert_eq!(origin.reads[0].read_index, read_index);
        }
    }
}
