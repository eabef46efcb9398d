//! Holds the requests of the clients of this member's standalone port until they are answered. This is the sending side
//! of [forwarding](super).
//!
//! A request waits in one of three queues:
//!
//! - [`LogQueue`] has the requests that need a position in the log. [`Origin::intercept`] answers each when it applies
//!   the request's mark.
//! - [`ReadQueue`] has the other reads, and the writes that are [guessed](super::guesses) to change nothing. Each runs
//!   when its read index is applied, or right before a later request of the first queue, whichever comes first.
//! - `expensive` has the expensive reads that are ready to run, and the later reads of their connections. They run between
//!   entries, within a time budget.
//!
//! [`Origin`] chooses a request's queue, moves it to another where the order of its connection demands that, and runs it.
//!
//! For example, a client pipelines `GET a`, `SET a 1` and `GET a`. The first `GET` goes into `reads`, and the other two
//! requests go into `logged`. If the `SET` is about to be applied before the read index has arrived, the first `GET`
//! runs right before it. That is linearizable: the `SET` was logged after the `GET` arrived, so all writes that were
//! acknowledged before the `GET` are earlier in the log.
//!
//! A blocking request, such as `BLPOP`, that finds no data leaves these queues and waits in [`Clients`]. When an
//! applied write makes its key ready, the request is *woken*: it is added here again, like a new request.

mod log_queue;
mod pending;
mod read_queue;

use std::collections::BTreeSet;
use std::hash::{Hash, Hasher};

use siphasher::sip::SipHasher13;

use super::guesses::Guesses;
use super::unsettled::Unsettled;
use crate::member::clients::tracking::Accesses;
use crate::member::clients::{Clients, ConnectionId, GivenUp, Submitted, may_wait};
use crate::member::message::Message;
use crate::redis::budget::Budget;
use crate::redis::channels::ChannelKind;
use crate::redis::database::split_prefix;
use crate::redis::keyspace::waiting::KeyId;
use crate::redis::keyspace::{GiveUp, PREFETCHED_REQUESTS};
use crate::redis::marks::{DROPPED, Mark, Ticket};
use crate::redis::op::Op;
use crate::redis::packed::packed_capacity;
use crate::redis::{Keyspace, Protocol, Reply, Spec, pack};
use leasekv::consensus::{Index, Time};
use leasekv::id::Id;
use log_queue::LogQueue;
use pending::{Pending, Queue, Role};
use read_queue::ReadQueue;

/// The argument buffers of answered requests are reused for new requests. These are the limits on the number of such
/// buffers, and on the capacity of each.
const MAX_SPARE_BUFFERS: usize = 4_096;
const MAX_SPARE_BYTES: usize = 512;
/// The leader reports the keys that a script has used, as [`Accesses`], for client-side caching. A report is dropped if
/// it would raise the memory of all unanswered requests above this many bytes.
const MAX_BYTES_WITH_ACCESSES: Budget = Budget { usual: 64 << 20, least: 64 };

/// To whom the next writes of the entry that is being applied belong.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Applying {
    /// They are not from this member's standalone clients, or no entry is being applied.
    Others,
    /// A `Mark::Forwarded` has announced requests from the front of `logged`, of which so many have yet to run.
    Announced(u64),
    /// They are the outcome of the first request in `logged`. `has_changed` says that one of its writes so far is not
    /// known to do nothing.
    Outcome { has_changed: bool },
}

impl Applying {
    fn announced(count: u64) -> Applying {
        if count == 0 { Applying::Others } else { Applying::Announced(count) }
    }
}

#[derive(Debug)]
pub(crate) struct Origin {
    pub logged: LogQueue,
    pub reads: ReadQueue,
    /// The expensive reads that are ready to run. They do not run while an entry is applied, because the work for one
    /// entry must be bounded.
    expensive: Queue,
    unsettled: Unsettled,
    guesses: Guesses,
    applying: Applying,
    /// Empty buffers that are reused for the arguments of requests. The allocator is slow if a thousand small ones are
    /// freed together.
    spare: Vec<Vec<u8>>,
    /// The first serial number of this process. It is random, so that a ReadIndex response meant for an earlier process
    /// is not mistaken for a current one.
    first_serial: u64,
    next_serial: u64,
    /// `MONITOR` and client-side caching need a record of the commands that some requests' scripts call. All those
    /// requests have a serial number below this one.
    observed_below: u64,
}

impl Origin {
    pub(crate) fn new(id: Id, seed: u64) -> Origin {
        let mut random = SipHasher13::new_with_keys(seed, 0);
        id.hash(&mut random);
        let first_serial = random.finish() >> 1;
        Origin {
            logged: LogQueue::new(random),
            reads: ReadQueue::new(first_serial),
            expensive: Queue::default(),
            unsettled: Unsettled::default(),
            guesses: Guesses::default(),
            applying: Applying::Others,
            spare: Vec::new(),
            first_serial,
            next_serial: first_serial,
            observed_below: first_serial,
        }
    }

    fn queues(&self) -> [&Queue; 3] {
        [self.logged.requests(), self.reads.requests(), &self.expensive]
    }

    /// The number of unanswered requests, without blocked ones.
    pub(crate) fn len(&self) -> usize {
        self.queues().iter().map(|queue| queue.len()).sum()
    }

    /// The earliest arrival time among the first requests of the three queues.
    pub(super) fn first_arrival(&self) -> Option<Time> {
        self.queues().iter().filter_map(|queue| Some(queue.front()?.request.arrived_at)).min()
    }

    pub(crate) fn bytes(&self) -> usize {
        self.queues().iter().map(|queue| queue.bytes()).sum()
    }

    /// Call this right after adding a woken pop, with the pop's keys. Later reads of these keys then run after the
    /// pop.
    pub(crate) fn note_popping(&mut self, keys: impl Iterator<Item = KeyId>) {
        self.logged.note_popping(self.next_serial - 1, keys);
    }

    /// Adds a client's request to `logged` or `reads`.
    pub(crate) fn add(&mut self, request: Submitted, args: &[&[u8]], keyspace: &Keyspace, clients: &mut Clients) {
        let (connection, is_write) = (request.connection, request.needs_leader());
        // A request behind a logged one is logged anyway, so a pipeline saves the lookups of its keys.
        let is_no_op = || !clients.awaits_position(connection) && keyspace.is_no_op(request.spec, args);
        let may_change = is_write && !self.guesses.expects_no_change(request.spec, args, is_no_op);
        let needs_position = may_change || !self.may_stay_unlogged(&request, args, keyspace, clients);
        if may_change {
            self.guesses.take_affected(request.spec, args, |other, serial| self.unsettled.begin_move(other, serial));
        }
        if needs_position {
            self.log_earlier_requests(connection, clients);
        }
        // This also holds for a request that only follows a logged one of its connection.
        let is_logged = clients.add_forwarded(connection, is_write, needs_position);
        let mut packed = self.spare.pop().unwrap_or_default();
        packed.reserve_exact(packed_capacity(args));
        pack(args, &mut packed);
        let pending = self.new_pending(request, packed, may_change);
        match is_logged {
            true => self.logged.push(pending),
            false => self.add_unlogged(pending, args),
        }
    }

    /// Whether a request that is expected to change nothing can do with a read index instead of a position in the log.
    fn may_stay_unlogged(
        &mut self,
        request: &Submitted,
        args: &[&[u8]],
        keyspace: &Keyspace,
        clients: &Clients,
    ) -> bool {
        if request.needs_leader() && !self.may_guess(request, args, keyspace, clients) {
            return false;
        }
        // A request that has blocked is in no queue, so it could not follow an earlier one that moves to the log.
        let may_block_behind_unsettled =
            || request.spec.may_block() && self.unsettled.has(request.connection) && may_wait(request.spec, args);
        !request.follows_consumer_creation()
            && !self.logged.awaits_pop(request, args, keyspace)
            && !may_block_behind_unsettled()
    }

    /// Whether a write that is expected to change nothing may wait outside the log.
    fn may_guess(&mut self, request: &Submitted, args: &[&[u8]], keyspace: &Keyspace, clients: &Clients) -> bool {
        if !request.has_client()
            || clients.is_half_closed(request.connection)
            || self.guesses.is_contended(request.spec, args, keyspace)
        {
            return false;
        }
        let queue = self.logged.requests();
        let Some(oldest) = queue.front() else { return true };
        // The keys are noted only now, so that writes cost nothing more while there are no guesses.
        let noted_below = std::mem::replace(&mut self.guesses.noted_below, self.next_serial);
        let unnoted = queue.range(queue.partition_point(|write| write.serial < noted_below)..);
        for write in unnoted.filter(|it| it.may_change && !keyspace.is_no_op(it.request.spec, &it.args())) {
            self.guesses.note_pending(write.serial, write.request.spec, &write.args());
        }
        !self.guesses.has_pending_change(oldest.serial, request.spec, args)
    }

    /// Call this before a request of `connection` is logged. Moves the requests to the log that it must not overtake.
    fn log_earlier_requests(&mut self, connection: ConnectionId, clients: &mut Clients) {
        if self.unsettled.has(connection) && !clients.awaits_position(connection) {
            self.unsettled.begin_move(connection, self.next_serial);
        }
        self.move_to_log(clients);
    }

    #[inline]
    fn add_unlogged(&mut self, mut pending: Pending, args: &[&[u8]]) {
        let connection = pending.request.connection;
        if pending.role == Role::Write {
            pending.is_guess = true;
            self.guesses.add_waiting(pending.serial, connection, pending.request.spec, args);
        }
        if pending.is_attempt() {
            self.unsettled.add(connection, pending.serial, false);
        }
        self.reads.push(pending, args);
    }

    /// Lets the guesses of a connection that is closing move to the log. There the usual rules decide whether they run.
    pub(crate) fn note_closing(&mut self, connection: ConnectionId, clients: &Clients) {
        if clients.has_guesses(connection) {
            self.unsettled.begin_move(connection, self.next_serial);
        }
    }

    /// Moves the requests that [must move](Unsettled) from `expensive` and `reads` to `logged`.
    pub(super) fn move_to_log(&mut self, clients: &mut Clients) {
        let Some(first) = self.unsettled.first_to_move() else { return };
        let must_move = |it: &Pending| self.unsettled.must_move(it.request.connection, it.serial);
        let moving = [self.expensive.take_from(0, must_move), self.reads.take_from(first, must_move)];
        for pending in moving.into_iter().flatten() {
            self.finish(&pending, clients);
            self.add_again(pending, clients);
        }
        self.unsettled.end_moves();
    }

    /// Adds a request that was [finished](Self::finish) without a reply to `logged`, as if it had just arrived.
    fn add_again(&mut self, Pending { request, args, may_change, .. }: Pending, clients: &mut Clients) {
        clients.add_forwarded(request.connection, request.needs_leader(), true);
        let pending = self.new_pending(request, args, may_change);
        self.logged.push(pending);
    }

    fn new_pending(&mut self, request: Submitted, args: Vec<u8>, may_change: bool) -> Pending {
        self.next_serial += 1;
        if request.interest.needs_calls() {
            self.observed_below = self.next_serial;
        }
        Pending::new(request, args, self.next_serial - 1, may_change)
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
        self.logged.end_turn(self.next_serial);
        self.reads.end_turn(self.next_serial);
        self.expensive.assert_invariants();
        let attempts = || self.reads.requests().iter().filter(|read| read.is_attempt()).count();
        debug_assert_eq!(self.unsettled.totals(), (attempts(), self.expensive.len()));
        debug_assert!(!self.guesses.is_any_waiting() || self.all().any(|it| it.is_guess));
        debug_assert_eq!(self.applying, Applying::Others, "an entry has whole requests");
    }

    fn all(&self) -> impl Iterator<Item = &Pending> {
        self.queues().into_iter().flat_map(|queue| queue.iter())
    }

    /// See [`LogQueue::drop_unsent`].
    pub(crate) fn drop_unsent(&mut self, given_up: &GivenUp, clients: &mut Clients) {
        self.logged.drop_unsent(given_up, self.next_serial, clients);
    }

    /// Drops the read-only scripts of closed connections that are ready to run, with the other reads of those
    /// connections. The driver has held back their later writes.
    pub(crate) fn drop_reading_scripts_of_closed(&mut self, clients: &mut Clients) {
        for read in self.expensive.iter() {
            if clients.is_abandoned_script(&read.request, &read.args()) {
                clients.close(read.request.connection);
            }
        }
    }

    /// While an entry is applied: the request of this member to which the next write belongs, unless that is a mark.
    pub(crate) fn next_writer(&self) -> Option<&Submitted> {
        self.logged.requests().front().filter(|_| self.applying != Applying::Others).map(|first| &first.request)
    }

    /// Whether a request in `logged` may need a record of the commands that its scripts call.
    pub(super) fn needs_calls(&self) -> bool {
        self.logged.requests().front().is_some_and(|first| first.serial < self.observed_below)
    }

    /// Records which keys the scripts of requests have used at the leader, as far as there is room.
    pub(super) fn note_accesses(&mut self, all: Vec<(u64, u64, Accesses)>) {
        for (run, number, accesses) in all {
            if self.bytes() + accesses.bytes() <= MAX_BYTES_WITH_ACCESSES.get() {
                self.logged.note_accesses(Ticket { run, number }, accesses);
            }
        }
    }

    /// See [`ReadQueue::request`].
    pub(super) fn read_index_request(&mut self, is_retry_due: bool) -> Option<Message> {
        self.reads.request(self.next_serial, is_retry_due)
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

    /// Runs the reads whose read index has been applied.
    ///
    /// Keys expire only when an entry with a later timestamp is applied. So if the TTL of a read's key has ended since
    /// the last entry, the read needs a new entry, and moves to `logged`. If a later request of its connection is there
    /// already, the read waits for that one's entry instead.
    pub(super) fn answer_ready_reads(&mut self, applied: Index, keyspace: &Keyspace, clients: &mut Clients) {
        let mut count = 0;
        while let Some(read) = self.reads.requests().front()
            && let Some((index, at_ms)) = read.read_index
            && index <= applied
        {
            if count % PREFETCHED_REQUESTS == 0 {
                let next = self.reads.requests().iter().take(PREFETCHED_REQUESTS);
                let next = next.take_while(|next| next.read_index.is_some());
                keyspace.prefetch_requests(next.map(|next| (next.request.spec, next.args())));
            }
            count += 1;
            if read.role == Role::Read && keyspace.read_needs_entry(read.request.spec, &read.args(), at_ms) {
                if clients.awaits_position(read.request.connection) {
                    return;
                }
                self.unsettled.begin_move(read.request.connection, read.serial);
                self.reads.resolve_first_stream_start(keyspace);
            }
            let read = self.reads.pop();
            self.start_read(read, keyspace, clients);
        }
    }

    /// Runs or defers a request that has been taken from `reads`.
    fn start_read(&mut self, read: Pending, keyspace: &Keyspace, clients: &mut Clients) {
        let (connection, is_attempt) = (read.request.connection, read.is_attempt());
        self.read_or_defer(read, keyspace, clients);
        if is_attempt {
            self.unsettled.remove(connection, false);
        }
    }

    /// The connection whose expensive read runs next.
    pub(super) fn next_expensive_reader(&self) -> Option<ConnectionId> {
        self.expensive.front().map(|read| read.request.connection)
    }

    /// Runs the next expensive read. Returns whether it is a guess.
    pub(super) fn run_expensive_read(&mut self, keyspace: &Keyspace, clients: &mut Clients) -> bool {
        let read = self.expensive.pop().expect("there is a next reader");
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
        self.expensive.postpone(connection);
    }

    /// Runs a read now, unless it is expensive, or an earlier request of its connection is deferred.
    fn read_or_defer(&mut self, read: Pending, keyspace: &Keyspace, clients: &mut Clients) {
        if !read.request.class.is_expensive() && !self.unsettled.has_deferred(read.request.connection) {
            return self.read(read, keyspace, clients);
        }
        self.unsettled.add(read.request.connection, read.serial, true);
        self.expensive.push(read);
    }

    /// Runs a read or a guess and buffers its reply, unless it moves to `logged`. It is dropped if its client has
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

    /// Removes a request from its connection's count of pending requests. Returns whether its client is still
    /// connected.
    fn finish(&mut self, pending: &Pending, clients: &mut Clients) -> bool {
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
                self.applying = Applying::announced(count);
            }
            Some(Mark::Outcome(ticket)) if self.accept_ticket(ticket, 1, clients) => {
                self.run_earlier_reads(keyspace, clients);
                self.applying = Applying::Outcome { has_changed: false };
                if let Some(first) = self.logged.requests().front().filter(|it| it.request.interest.is_observed()) {
                    clients.tracking.begin_request(&first.request, keyspace);
                }
            }
            Some(Mark::Reply(ticket, bytes)) if self.accept_ticket(ticket, 1, clients) => {
                self.answer_from_trial(bytes, keyspace, clients);
            }
            Some(_) => {}
            None => match self.applying {
                Applying::Others => return false,
                Applying::Outcome { has_changed } => {
                    self.note_outcome_write(has_changed, spec, args, keyspace);
                    return false;
                }
                Applying::Announced(left) => {
                    self.applying = Applying::announced(left - 1);
                    self.run_announced_write(spec, args, keyspace, clients);
                }
            },
        }
        self.run_announced_reads(keyspace, clients);
        true
    }

    /// Answers the first request in `logged` with the reply `bytes` of the leader's trial.
    fn answer_from_trial(&mut self, bytes: &[u8], keyspace: &mut Keyspace, clients: &mut Clients) {
        let has_changed = self.applying == Applying::Outcome { has_changed: true };
        self.applying = Applying::Others;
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
            self.logged.drop_writes(write.request.connection, write.serial..self.next_serial);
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

    /// Examines a write in the outcome of this member's request, before the caller runs it.
    fn note_outcome_write(&mut self, has_changed: bool, spec: &Spec, args: &[&[u8]], keyspace: &Keyspace) {
        let has_changed = has_changed || spec.op != Op::KeepScript && !keyspace.is_no_op(spec, args);
        self.applying = Applying::Outcome { has_changed };
        // A script's flush is recorded in the audit log of the client's member.
        if spec.is_flush()
            && let Some(requester) = self.next_writer().and_then(|request| request.requester.as_ref())
        {
            keyspace.statistics().audit().note_flush(requester, spec);
        }
    }

    fn run_announced_write(&mut self, spec: &Spec, args: &[&[u8]], keyspace: &mut Keyspace, clients: &mut Clients) {
        let write = self.take_first(keyspace, clients);
        debug_assert!(write.role == Role::Write && write.args()[..] == *args, "the log has another request");
        self.finish(&write, clients);
        clients.run(&write.request, args, &mut *keyspace, |keyspace, reply| run_write(keyspace, spec, args, reply));
        self.recycle(write);
    }

    /// Reads and abandoned requests are announced, but not written to the log. This handles those that come next.
    fn run_announced_reads(&mut self, keyspace: &Keyspace, clients: &mut Clients) {
        while let Applying::Announced(left) = self.applying
            && self.logged.requests().front().is_some_and(|next| next.role != Role::Write)
        {
            self.applying = Applying::announced(left - 1);
            let next = self.take_first(keyspace, clients);
            match next.role {
                Role::Read => self.read_or_defer(next, keyspace, clients),
                _ if self.finish(&next, clients) => clients.time_out(next.request),
                _ => {}
            }
        }
    }

    /// Returns whether a mark refers to the next `count` requests in `logged`. If the leader has logged other requests of
    /// the current run instead, the connections with writes that may be in the log are closed.
    fn accept_ticket(&mut self, ticket: Ticket, count: u64, clients: &mut Clients) -> bool {
        let is_next = self.logged.is_next(ticket, count);
        if is_next == Some(false) {
            self.close_writers(clients);
        }
        is_next == Some(true)
    }

    /// Runs the reads that arrived before the first request in `logged`, even if they have no read index yet. The
    /// queued request was logged after the reads arrived, so the reads see all writes that were acknowledged before
    /// their arrival. The reads cannot wait any longer, because they must not see the effect of the queued request.
    fn run_earlier_reads(&mut self, keyspace: &Keyspace, clients: &mut Clients) {
        let serial = self.logged.requests().front().map_or(0, |first| first.serial);
        while self.reads.requests().front().is_some_and(|read| read.serial < serial) {
            let read = Pending { read_index: None, ..self.reads.pop() };
            self.start_read(read, keyspace, clients);
        }
    }

    /// Removes the first request from `logged`, because its position in the log has been reached. The reads that arrived
    /// before that request run first.
    fn take_first(&mut self, keyspace: &Keyspace, clients: &mut Clients) -> Pending {
        self.run_earlier_reads(keyspace, clients);
        let first = self.logged.pop();
        clients.note_log_position_reached(first.request.connection);
        first
    }

    /// Closes the connections with a write that may be in the log, but whose reply can no longer be determined, as
    /// after a snapshot has replaced the log. The other requests continue in a new run.
    pub(super) fn close_writers(&mut self, clients: &mut Clients) {
        let writers = self.logged.writers();
        self.drop_connections(&writers);
        writers.into_iter().for_each(|connection| clients.close(connection));
    }

    /// The connections that have unanswered requests.
    pub(super) fn busy_connections(&self) -> impl Iterator<Item = ConnectionId> {
        self.all().map(|it| it.request.connection)
    }

    /// Drops the requests of connections that are being closed. The other requests go on in a new run.
    ///
    /// `connections` must include every connection with a write that was sent, because that write may still commit in
    /// the old run. [`close_writers`](Self::close_writers) passes exactly those connections, and the other caller
    /// passes all [`busy_connections`](Self::busy_connections). So only reads and unsent writes remain, which are safe
    /// to send in a new run.
    pub(super) fn drop_connections(&mut self, connections: &BTreeSet<ConnectionId>) {
        connections.iter().for_each(|connection| self.unsettled.forget(*connection));
        self.guesses.forget(|connection| connections.contains(connection));
        self.logged.drop_connections(connections);
        self.reads.drop_connections(connections);
        self.expensive.drop_connections(connections);
        self.end_run();
    }

    /// Ends the run, so that all queued requests are sent again in a new one. The queue must hold no write that was
    /// sent, or that write could be applied twice.
    pub(super) fn end_run(&mut self) {
        self.logged.end_run();
        self.applying = Applying::Others;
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
        let mut own = self.logged.requests().iter().filter(|it| !it.request.has_client() && it.role == Role::Write);
        own.any(|it| crate::redis::keyspace::returns::Popped::decode(it.request.spec, &it.args(), 0).is_some())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use leasekv::consensus::Term;

    pub(super) fn origin_with(requests: &[(Protocol, &str)]) -> Origin {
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
        origin.logged.follow_term(Term(1), Term(1));
        (origin, clients)
    }

    #[test]
    fn a_parcel_has_each_writes_protocol_and_ends_at_its_size_with_the_padding() {
        // They take 9, 116 and 9 bytes.
        let writes = [(Protocol::Resp3, "set a 1"), (Protocol::Resp2, "setrange a 99 1"), (Protocol::Resp3, "set a 1")];
        for (max_bytes, count) in [(9, 1), (10, 2), (125, 2), (126, 3)] {
            let mut origin = origin_with(&writes);
            let parcel = origin.logged.next_parcel(Term(1), max_bytes, |_| true).expect("a parcel");
            let protocols = parcel.items.iter().map(|item| item.protocol());
            assert!(
                protocols.eq(writes[..count].iter().map(|(protocol, _)| Some(*protocol))),
                "{max_bytes}: {parcel:?}"
            );
            let next = origin.logged.next_parcel(Term(1), usize::MAX, |_| true);
            assert_eq!(next.map(|it| it.first), (count < 3).then_some(count as u64));
        }
    }

    #[test]
    fn a_snapshot_closes_the_connection_of_each_write_that_was_ever_sent() {
        for resent_from in 0..=2 {
            let (mut origin, mut clients) = origin_and_clients(&[(Protocol::Resp2, "incr a"); 3]);
            let parcel = origin.logged.next_parcel(Term(1), 15, |_| true).expect("a parcel");
            assert_eq!(parcel.items.len(), 2);
            origin.logged.resend(parcel.run, resent_from);
            origin.close_writers(&mut clients);
            assert_eq!([1, 2, 3].map(|client| clients.replies.is_closed(ConnectionId(client))), [true, true, false]);
            origin.logged.follow_term(Term(1), Term(1));
            let next = origin.logged.next_parcel(Term(1), usize::MAX, |_| true).expect("a parcel");
            assert!(next.run != parcel.run && (next.first, next.items.len()) == (0, 1), "{next:?}");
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
            origin.reads.note_read_index(serial, Index(5), 77);
            assert_eq!(origin.reads.requests()[0].read_index, read_index);
        }
    }
}
