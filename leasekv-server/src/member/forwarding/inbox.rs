//! The leader's side of [forwarding](super): queues the origins' parcels, and chooses those for the next log entry.
//!
//! The glossary in `docs/code/server.md` defines the terms.
//!
//! The choice must be fair, so that one member's clients cannot starve the others. Each origin has its own queue, and
//! the queues are served round-robin. The leader is itself the origin for the clients of its standalone port. The
//! requests from the clients of its cluster port (`--listen`) are not forwarded, and are called *direct*. If an entry
//! has no room for both direct requests and parcels, the two alternate.
//!
//! Round-robin alone is not enough with long scripts, because a quick request would wait for one script from each
//! origin. So an origin counts as *slow* once its requests have taken [`WORK_PER_TURN`] in one trial, and until they
//! take less in a later trial. The direct requests are classified in the same way. An entry is planned for only one
//! class of sources, and entries alternate between the two classes. A quick request therefore waits for one long
//! script, however many are queued. A source is classified only after it has run, so its first long script can still
//! share an entry with quick requests.
//!
//! When an origin fails, the leader drops that origin's requests that have not begun. A killed process closes its
//! connection at once, and a silent one is disconnected after three seconds. In both cases, the leader cannot react
//! while it runs a script. If only a client disconnects, its request still runs. The exceptions concern clients that
//! time out and retry: see [`Inbox::drop_writes_of_closed`].

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use ::log::warn;

use super::mistakes::{Mistake, makes};
use super::read_index::ReadIndexRequests;
use crate::member::clients::Load;
use crate::member::clients::tracking::Accesses;
use crate::member::log::batch::{Batch, unpack_all};
use crate::member::message::{Item, Parcel};
use crate::member::options::WORK_PER_TURN;
use crate::redis::budget::Budget;
use crate::redis::database::split_prefix;
use crate::redis::keyspace::PREFETCHED_REQUESTS;
use crate::redis::keyspace::observing::Calls;
use crate::redis::keyspace::padding_bytes;
use crate::redis::keyspace::returns::Popped;
use crate::redis::keyspace::trial::Trial;
use crate::redis::marks::{DROPPED, Mark, Ticket};
use crate::redis::op::Op;
use crate::redis::rights::Requester;
use crate::redis::table::resolve;
use crate::redis::transaction::{self, SCRIPT_READ};
use crate::redis::{Kind, Spec, find, find_write, pack, unpack};
use leasekv::consensus::log::Log;
use leasekv::consensus::{Index, Term};
use leasekv::id::Id;

/// While the waiting parcels take more bytes than this, new parcels are dropped. Their origins send them again later.
const MAX_BYTES: Budget = Budget { usual: 128 << 20, least: 4 << 10 };
/// The most bytes of [`Accesses`] that are reported to the origins after one trial. These list the keys that a script
/// has used, which the origin needs for client-side caching.
const MAX_ACCESS_BYTES: Budget = Budget { usual: 4 << 20, least: 64 };
/// The most bytes of log in which the leader looks for writes to its key before it runs a return.
const MAX_SEARCHED_BYTES: usize = 4 << 20;

/// An accepted parcel, or the part of it that is not in the log yet.
#[derive(Debug)]
struct AcceptedParcel {
    /// The ticket of the first request that is not in the log yet.
    next: Ticket,
    items: VecDeque<Item>,
    writes: Vec<u8>,
    /// How many bytes at the start of `writes` are already in the log.
    logged_bytes: usize,
    /// The size of the whole parcel, the memory that it may add, and whether it has an expensive request such as a
    /// script.
    load: Load,
    /// The numbers of the requests whose replies a client may cache.
    tracked: Vec<u64>,
    /// The users with restricted rights who have sent scripts, by the numbers of their requests.
    requesters: BTreeMap<u64, Arc<Requester>>,
    /// The connections that the origin has reported as closed, by the numbers of their writes.
    closed: BTreeMap<u64, u64>,
    /// The numbers of the writes among them whose clients have [given up](crate::member::clients::GivenUp).
    given_up: BTreeSet<u64>,
    /// The numbers of the writes that must not run.
    dropped: BTreeSet<u64>,
}

/// The waiting parcels of one origin, in the order of their arrival. There is at least one.
#[derive(Debug)]
struct Queue {
    from: Id,
    parcels: VecDeque<AcceptedParcel>,
}

/// The forwarded requests and ReadIndex requests that wait at the leader. They are dropped when its term ends.
#[derive(Debug, Default)]
pub(crate) struct Inbox {
    /// The term in which this member leads; `None` if it does not.
    pub(super) term: Option<Term>,
    /// The number of accepted requests in each run, by the run's ID.
    accepted: BTreeMap<u64, u64>,
    /// The origins' queues, in round-robin order.
    queues: VecDeque<Queue>,
    bytes: usize,
    slow_origins: BTreeSet<Id>,
    /// Whether the direct requests count as slow.
    is_direct_slow: bool,
    /// Whether the requests of some source took [`WORK_PER_TURN`] or longer in the last entry.
    last_entry_was_slow: bool,
    pub(super) read_index_requests: ReadIndexRequests,
    /// The last commit index that was sent to the other members.
    announced: Index,
    /// Whether the last entry contained parcels. If so, the direct requests go first when there is no room for both.
    last_entry_had_parcels: bool,
    /// Makes slow parcels and slow direct requests alternate. Set by an entry with slow parcels, and cleared when
    /// direct requests turn out slow in a trial. While it is set, the next slow entry takes waiting slow direct
    /// requests. Unlike the `last_entry_*` flags, it is not changed by the quick entries in between.
    slow_parcels_went_last: bool,
    /// The contents of the next [`Message::Durations`](crate::member::message::Message::Durations) for each member.
    pub(super) durations: BTreeMap<Id, Vec<(u64, u64, Duration)>>,
    /// The contents of the next [`Message::Accesses`](crate::member::message::Message::Accesses) for each member.
    pub(super) accesses: BTreeMap<Id, Vec<(u64, u64, Accesses)>>,
    /// The size of the accesses that the current trial has added to `accesses`.
    access_bytes: usize,
    /// This member's ID, while a request from its own standalone port needs a record of the commands that scripts call,
    /// for `MONITOR` or client-side caching. The leader is the origin of such a request.
    pub(super) recorded_origin: Option<Id>,
    /// The commands that were recorded because of `recorded_origin`. They are passed to this member's `Origin` at the
    /// end of the iteration of the event loop.
    pub(super) calls: Vec<(Ticket, Calls)>,
    /// The last request of the last trial, unless that was a direct one.
    pub last_tried: Option<Tried>,
}

/// A forwarded write that has run in a trial.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Tried {
    pub ticket: Ticket,
    /// Whether its origin has since reported that the client has [given up](crate::member::clients::GivenUp).
    pub has_given_up: bool,
    /// Whether it is a `ONCE`, whose outcome is kept even then.
    is_once: bool,
}

impl Inbox {
    pub(super) fn new(term: Option<Term>) -> Inbox {
        Inbox { term, ..Inbox::default() }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.queues.is_empty()
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn has_read_index_requests(&self) -> bool {
        !self.read_index_requests.is_empty()
    }

    /// The number of the next request that is expected in `run`.
    pub(super) fn expected(&self, run: u64) -> u64 {
        self.accepted.get(&run).copied().unwrap_or(0)
    }

    /// Queues a parcel if it is of this term, and continues its run without a gap. Otherwise drops it.
    pub(super) fn accept(&mut self, from: Id, parcel: Parcel) {
        let Parcel { term, run, first, items, writes, tracked, restrictions } = parcel;
        // `makes` is `true` only in tests that switch on a deliberate bug.
        let is_of_term = Some(term) == self.term || makes(Mistake::NoTermCheck);
        let is_next = first == self.expected(run) || first > self.expected(run) && makes(Mistake::AcceptGaps);
        if !is_of_term || !is_next || items.is_empty() || self.bytes > MAX_BYTES.get() {
            return;
        }
        let Some(load) = check_and_measure(&items, &writes) else {
            return warn!("ignoring invalid requests from member {from}");
        };
        self.accepted.insert(run, first + items.len() as u64);
        self.bytes += load.bytes;
        let next = Ticket { run, number: first };
        let requesters = restrictions.by_number().into_iter();
        let requesters = requesters.map(|(number, requester)| (number, Arc::new(requester))).collect();
        let (items, (closed, given_up, dropped)) = (items.into(), Default::default());
        let parcel = AcceptedParcel {
            next,
            items,
            writes,
            logged_bytes: 0,
            load,
            tracked,
            requesters,
            closed,
            given_up,
            dropped,
        };
        match self.queues.iter_mut().find(|queue| queue.from == from) {
            Some(queue) => queue.parcels.push_back(parcel),
            None => self.queues.push_back(Queue { from, parcels: [parcel].into() }),
        }
    }

    pub(super) fn assert_invariants(&self) {
        let parcels = || self.queues.iter().flat_map(|queue| &queue.parcels);
        debug_assert_eq!(self.bytes, parcels().map(|parcel| parcel.load.bytes).sum::<usize>());
        debug_assert!(parcels().all(|parcel| !parcel.items.is_empty() && parcel.logged_bytes <= parcel.writes.len()));
        for Queue { from, parcels } in &self.queues {
            assert!(!parcels.is_empty() && self.queues.iter().filter(|queue| queue.from == *from).count() == 1);
            // A run's parcels have no gap and no overlap, and its last one ends where the next is expected.
            debug_assert!(parcels.iter().enumerate().all(|(at, parcel)| {
                let following = parcels.range(at + 1..).find(|later| later.next.run == parcel.next.run);
                let end = following.map_or_else(|| self.expected(parcel.next.run), |later| later.next.number);
                parcel.next.number + parcel.items.len() as u64 == end || makes(Mistake::AcceptGaps)
            }));
        }
    }

    /// Drops the requests that are not in the log yet, for each origin that may have crashed.
    ///
    /// An origin that is still alive loses nothing. It regularly reports how many requests it has sent. The dropped
    /// requests no longer count as accepted, so the leader then sees that they are missing, and asks for them again.
    pub(crate) fn drop_parcels(&mut self, may_have_crashed: impl Fn(Id) -> bool) {
        for queue in self.queues.iter().filter(|queue| may_have_crashed(queue.from)) {
            for parcel in queue.parcels.iter().rev() {
                self.accepted.insert(parcel.next.run, parcel.next.number);
                self.bytes -= parcel.load.bytes;
            }
        }
        self.queues.retain(|queue| !may_have_crashed(queue.from));
    }

    /// Records which writes of a run come from closed connections. Each has its number and its connection.
    pub(super) fn note_closed(&mut self, run: u64, writes: Vec<(u64, u64)>, given_up: Vec<u64>) {
        let (writes, mut given_up) = (BTreeMap::from_iter(writes), BTreeSet::from_iter(given_up));
        // A write that has yet to arrive would run although an earlier one of its connection was dropped.
        if writes.range(self.expected(run)..).next().is_some() {
            given_up.clear();
        }
        // If the last tried write is dropped, all later ones of its connection must be dropped too.
        if let Some(last) = self
            .last_tried
            .as_mut()
            .filter(|it| !it.is_once && it.ticket.run == run && given_up.contains(&it.ticket.number))
        {
            last.has_given_up = true;
            given_up.extend(writes.keys().filter(|number| writes.get(number) == writes.get(&last.ticket.number)));
        }
        for parcel in self.queues.iter_mut().flat_map(|queue| &mut queue.parcels).filter(|it| it.next.run == run) {
            let numbers = parcel.next.number..parcel.next.number + parcel.items.len() as u64;
            parcel.closed.extend(writes.range(numbers.clone()));
            parcel.given_up.extend(given_up.range(numbers));
        }
    }

    /// Drops waiting writes of closed connections: their scripts after a request has reached the time limit, and those
    /// whose clients have given up after a stall. The later writes of those connections are dropped too. All keep their
    /// numbers in their runs, so each still gets a mark in the log, with the reply [`DROPPED`].
    pub(crate) fn drop_writes_of_closed(&mut self, is_after_time_limit: bool, is_after_stall: bool) {
        for queue in &mut self.queues {
            let mut connections = BTreeSet::new();
            for parcel in queue.parcels.iter_mut().filter(|parcel| !parcel.closed.is_empty()) {
                let numbers = (parcel.next.number..).zip(&parcel.items).filter(|(_, item)| **item != Item::Placeholder);
                for ((number, _), args) in numbers.zip(unpack_all(&parcel.writes[parcel.logged_bytes..])) {
                    let Some(&connection) = parcel.closed.get(&number) else { continue };
                    if connections.contains(&connection)
                        || is_after_time_limit && spec_of(&args).is_some_and(|spec| spec.has_script(&args))
                        || is_after_stall && parcel.given_up.contains(&number)
                    {
                        connections.insert(connection);
                        parcel.dropped.insert(number);
                        // Only a trial can leave a write out.
                        parcel.load.is_expensive = true;
                    }
                }
            }
        }
    }

    /// Records `commit` as announced, but sends nothing. Returns `true` if this member leads and the index is new, in
    /// which case the caller must send it to the other members.
    pub(super) fn announce(&mut self, commit: Index) -> bool {
        self.term.is_some() && std::mem::replace(&mut self.announced, commit) < commit
    }

    /// Whether the next entry is reserved for slow requests. If both slow and quick requests are waiting, the two
    /// classes alternate. `has_direct` means that direct requests are waiting.
    pub(crate) fn is_next_entry_slow(&self, has_direct: bool) -> bool {
        let is_waiting =
            |is_slow| self.queues_of(is_slow).next().is_some() || has_direct && self.is_direct_slow == is_slow;
        is_waiting(true) && !(self.last_entry_was_slow && is_waiting(false))
    }

    /// The queues of the slow origins, or those of the others.
    fn queues_of(&self, is_slow: bool) -> impl Iterator<Item = &Queue> {
        self.queues.iter().filter(move |queue| self.slow_origins.contains(&queue.from) == is_slow)
    }

    /// Decides what the next entry contains. `direct_bytes` is the size of the waiting direct requests.
    ///
    /// Returns three values: whether the entry takes the direct requests (`true` if none are waiting), how many parcels
    /// it takes, and the total size and cost of those parcels. If there is no room for both direct requests and
    /// parcels, they alternate.
    pub(crate) fn plan(&self, direct_bytes: usize, entry_bytes: usize) -> (bool, usize, Load) {
        let is_slow = self.is_next_entry_slow(direct_bytes > 0);
        let mut parcels = self.queues_of(is_slow).flat_map(|queue| &queue.parcels).peekable();
        // An entry has either slow or quick requests. Direct requests of the entry's class may go now in three cases:
        // - No parcel of that class is waiting.
        // - Parcels of that class went last.
        // - The class is quick, and the next parcel fits into the entry too.
        let is_direct_due = parcels.peek().is_none_or(|next| match is_slow {
            true => self.slow_parcels_went_last,
            false => self.last_entry_had_parcels || direct_bytes + next.load.bytes <= entry_bytes,
        });
        let takes_direct = direct_bytes == 0 || self.is_direct_slow == is_slow && is_direct_due;
        let used_bytes = if takes_direct { direct_bytes } else { 0 };
        let (mut count, mut load) = (0, Load::default());
        // Slow direct requests get an entry to themselves. An otherwise empty entry takes one parcel of any size.
        for parcel in parcels.take_while(|_| used_bytes == 0 || !is_slow) {
            if used_bytes + load.bytes + parcel.load.bytes > entry_bytes && (used_bytes > 0 || count > 0) {
                break;
            }
            (count, load) = (count + 1, load + parcel.load);
        }
        (takes_direct, count, load)
    }

    /// Whether the next entry takes its parcels, if it takes any, from the slow origins. Unlike
    /// [`is_next_entry_slow`](Self::is_next_entry_slow), this ignores the direct requests.
    fn has_slow_parcels_next(&self) -> bool {
        self.queues_of(true).next().is_some() && (!self.last_entry_was_slow || self.queues_of(false).next().is_none())
    }

    /// The writes in the `count` parcels of the [plan](Self::plan).
    pub(crate) fn planned_writes(&self, count: usize) -> impl Iterator<Item = &[u8]> {
        let parcels = self.queues_of(self.has_slow_parcels_next()).flat_map(|queue| &queue.parcels);
        parcels.take(count).map(|parcel| &parcel.writes[parcel.logged_bytes..])
    }

    /// If the first planned request is a write for which `is_selected` holds, gives it a parcel of its own, and returns `true`.
    pub(crate) fn split_off_first_if(&mut self, is_selected: impl Fn(&Spec, &[&[u8]]) -> bool) -> bool {
        let is_slow = self.has_slow_parcels_next();
        let queue = self.queues.iter_mut().find(|queue| self.slow_origins.contains(&queue.from) == is_slow);
        let parcels = &mut queue.expect("a parcel is planned").parcels;
        let parcel = &mut parcels[0];
        if parcel.items[0] == Item::Placeholder || parcel.dropped.contains(&parcel.next.number) {
            return false;
        }
        let unlogged = &parcel.writes[parcel.logged_bytes..];
        let (args, rest) = unpack(unlogged).expect("the parcel was checked");
        if !is_selected(spec_of(&args).expect("the parcel was checked"), &args) {
            return false;
        }
        if parcel.items.len() > 1 {
            let writes = unlogged[..unlogged.len() - rest.len()].to_vec();
            drop(args);
            let first = AcceptedParcel {
                next: parcel.next,
                items: parcel.items.drain(..1).collect(),
                writes,
                logged_bytes: 0,
                // The load stays with the rest.
                load: Load::default(),
                tracked: Vec::new(),
                requesters: BTreeMap::new(),
                closed: BTreeMap::new(),
                given_up: BTreeSet::new(),
                dropped: BTreeSet::new(),
            };
            parcel.next.number += 1;
            parcel.logged_bytes += first.writes.len();
            parcels.push_front(first);
        }
        true
    }

    /// Removes and returns the next queue in round-robin order, among the slow origins or among the quick ones.
    fn take_queue(&mut self, is_slow: bool) -> Queue {
        let position = self.queues.iter().position(|queue| self.slow_origins.contains(&queue.from) == is_slow);
        position.and_then(|at| self.queues.remove(at)).expect("the parcels were counted")
    }

    /// Moves an origin's queue to the end of the round-robin order. `work` is the time that its requests have just
    /// taken, which decides whether the origin counts as slow.
    fn put_back(&mut self, queue: Queue, work: Duration) {
        if work >= WORK_PER_TURN {
            self.slow_origins.insert(queue.from);
            self.last_entry_was_slow = true;
        } else {
            self.slow_origins.remove(&queue.from);
        }
        if !queue.parcels.is_empty() {
            self.queues.push_back(queue);
        }
    }

    /// Appends the `count` parcels of the [plan](Self::plan) to the writes of an entry that needs no trial.
    pub(crate) fn pack(&mut self, mut count: usize, to: &mut Vec<u8>) {
        let is_slow = self.has_slow_parcels_next();
        // An entry without parcels normally holds direct requests. These needed no trial, so direct requests stop
        // counting as slow. But an entry without writes may hold no request at all, as when it only upgrades the log
        // version. If such an entry directly follows a slow one, slow direct requests may still be waiting, so they
        // keep their class.
        self.is_direct_slow &= count > 0 || self.last_entry_was_slow && to.is_empty();
        self.note_entry(count, is_slow);
        while count > 0 {
            let mut queue = self.take_queue(is_slow);
            for parcel in queue.parcels.drain(..count.min(queue.parcels.len())) {
                Mark::Forwarded { first: parcel.next, count: parcel.items.len() as u64 }
                    .encode(|words| pack(words, to));
                to.extend_from_slice(&parcel.writes[parcel.logged_bytes..]);
                self.bytes -= parcel.load.bytes;
                count -= 1;
            }
            self.put_back(queue, Duration::ZERO);
        }
    }

    /// Records that an entry with `count` parcels is being created. `is_slow` means that they are from slow origins.
    fn note_entry(&mut self, count: usize, is_slow: bool) {
        (self.last_entry_had_parcels, self.last_entry_was_slow) = (count > 0, false);
        self.slow_parcels_went_last |= is_slow && count > 0;
    }

    /// Runs the requests in the `count` parcels of the [plan](Self::plan) in a trial. Stops early when the trial's
    /// outcome reaches `entry_bytes`, or the requests have taken [`WORK_PER_TURN`].
    ///
    /// - `direct_work`: the time that direct requests have taken in this trial; `None` if it has none. If they have
    ///   used up the time, no parcel is run.
    /// - `work`: returns the time since this call began.
    /// - `log`: the entries before this trial's.
    /// - `after_each`: is called after each request, to serve the blocked clients for which the request has added data.
    #[expect(clippy::too_many_arguments, reason = "they are the caller's separate borrows")]
    pub(crate) fn try_parcels(
        &mut self,
        mut count: usize,
        trial: &mut Trial<'_>,
        entry_bytes: usize,
        direct_work: Option<Duration>,
        work: impl Fn() -> Duration,
        log: &Log<Batch>,
        mut after_each: impl FnMut(&mut Trial<'_>),
    ) {
        let is_slow = self.has_slow_parcels_next();
        self.last_tried = None;
        if let Some(direct_work) = direct_work {
            self.is_direct_slow = direct_work >= WORK_PER_TURN;
            if self.is_direct_slow {
                (self.last_entry_had_parcels, self.slow_parcels_went_last, self.last_entry_was_slow) =
                    (false, false, true);
                return;
            }
        }
        self.note_entry(count, is_slow);
        self.access_bytes = 0;
        let (mut worked, mut tried_in_parcel) = (Duration::ZERO, 0);
        while count > 0 {
            let (mut queue, worked_before) = (self.take_queue(is_slow), worked);
            while count > 0
                && let Some(parcel) = queue.parcels.front_mut()
            {
                if tried_in_parcel % PREFETCHED_REQUESTS == 0 {
                    let next = unpack_all(&parcel.writes[parcel.logged_bytes..]).take(PREFETCHED_REQUESTS);
                    let next = next.filter_map(|args| Some((find_write(split_prefix(&args).1[0])?, args)));
                    trial.keyspace().prefetch_requests(next);
                }
                tried_in_parcel += 1;
                if !self.try_request(queue.from, parcel, trial, log) {
                    // A deferred request must begin an entry. Counting its origin as slow gets it one: the parcels of slow origins
                    // never follow direct requests or those of quick origins.
                    return self.put_back(queue, WORK_PER_TURN);
                }
                after_each(trial);
                if parcel.items.is_empty() {
                    assert_eq!(parcel.logged_bytes, parcel.writes.len(), "each write has its item");
                    self.bytes -= parcel.load.bytes;
                    queue.parcels.pop_front();
                    (count, tried_in_parcel) = (count - 1, 0);
                }
                worked = work();
                if trial.outcome_bytes() >= entry_bytes || worked >= WORK_PER_TURN {
                    count = 0;
                }
            }
            self.put_back(queue, worked - worked_before);
        }
    }

    /// Runs the next request of `parcel` in the trial, and records its duration and, if needed, its scripts' calls for
    /// the origin `from`. A placeholder, which stands for a request that only needs a log position, just gets a mark.
    /// Returns `false` if the trial has deferred the request, which then stays in the parcel.
    fn try_request(&mut self, from: Id, parcel: &mut AcceptedParcel, trial: &mut Trial<'_>, log: &Log<Batch>) -> bool {
        let ticket = parcel.next;
        let tried = self.last_tried.insert(Tried { ticket, has_given_up: false, is_once: false });
        parcel.next.number += 1;
        let item = parcel.items.pop_front().expect("a queued parcel has a request");
        let Some(protocol) = item.protocol() else {
            trial.mark(Mark::Forwarded { first: ticket, count: 1 });
            return true;
        };
        let (args, rest) = unpack(&parcel.writes[parcel.logged_bytes..]).expect("the parcel was checked");
        let spec = spec_of(&args).expect("the parcel was checked");
        tried.is_once = spec.op == Op::Once;
        let logged_before = std::mem::replace(&mut parcel.logged_bytes, parcel.writes.len() - rest.len());
        if parcel.dropped.remove(&ticket.number) {
            trial.mark(Mark::Reply(ticket, DROPPED));
            return true;
        }
        if let Some((popped, checked)) = Popped::decode(spec, &args, trial.keyspace().seed()) {
            trial.put_back(ticket, popped, writes_after(Index(checked), log));
            return true;
        }
        let started = trial.keyspace().statistics().now();
        let is_observed = self.recorded_origin == Some(from);
        let is_recorded = is_observed || parcel.tracked.binary_search(&ticket.number).is_ok();
        is_recorded.then(|| trial.keyspace().record_calls());
        trial.forwarded_as(parcel.requesters.get(&ticket.number).cloned(), ticket, spec, &args, protocol);
        let calls = is_recorded.then(|| trial.keyspace().take_calls()).flatten();
        if trial.take_is_deferred() {
            (parcel.next, parcel.logged_bytes) = (ticket, logged_before);
            parcel.items.push_front(item);
            return false;
        }
        match calls {
            Some(calls) if is_observed => self.calls.push((ticket, calls)),
            Some(calls) => self.report_accesses(from, ticket, Accesses::of(&calls)),
            None => {}
        }
        let took = trial.keyspace().statistics().now() - started;
        if !took.is_zero() {
            self.durations.entry(from).or_default().push((ticket.run, ticket.number, took));
        }
        true
    }

    /// Queues a report to an origin of the keys that a request has used. The report is dropped if this trial's reports
    /// would exceed [`MAX_ACCESS_BYTES`]. The origin then assumes that the request has read all keys.
    fn report_accesses(&mut self, to: Id, ticket: Ticket, accesses: Accesses) {
        let bytes = self.access_bytes + accesses.bytes();
        if bytes <= MAX_ACCESS_BYTES.get() {
            self.access_bytes = bytes;
            self.accesses.entry(to).or_default().push((ticket.run, ticket.number, accesses));
        }
    }
}

/// The timestamp and the writes of each entry after `index`, as far as they are in memory and within
/// [`MAX_SEARCHED_BYTES`]. Outcomes of several parts are left out.
fn writes_after(index: Index, log: &Log<Batch>) -> impl Iterator<Item = (u64, &[u8])> {
    let entries = log.entries_from(index.clamp(log.base().index, log.last_index()).next());
    let mut bytes = 0;
    entries.filter_map(|entry| entry.command()).map(|batch| (batch.at_ms, batch.writes())).take_while(
        move |(_, writes)| {
            bytes += writes.len();
            bytes - writes.len() < MAX_SEARCHED_BYTES
        },
    )
}

/// Checks the contents of a parcel, and returns their cost in log space and memory. `None` if they are invalid.
fn check_and_measure(items: &[Item], mut writes: &[u8]) -> Option<Load> {
    let mut load = Load { bytes: items.len(), ..Load::default() };
    for _ in items.iter().filter(|item| **item != Item::Placeholder) {
        let (args, rest) = unpack(writes).ok()?;
        let (spec, mut bytes) = (spec_of(&args)?, writes.len() - rest.len());
        let mut add_padding = |spec: &Spec, args: &[&[u8]]| bytes += padding_bytes(spec, args);
        match spec.op {
            Op::Exec => transaction::check_with(split_prefix(&args).1, add_padding).ok()?,
            _ => add_padding(spec, &args),
        }
        load = load + Load::of_padded_write(spec, &args, bytes);
        writes = rest;
    }
    writes.is_empty().then_some(load)
}

/// The command of a forwarded write; `None` if an origin would never forward such a request. Does not check the
/// commands inside a transaction.
fn spec_of(args: &[&[u8]]) -> Option<&'static Spec> {
    let args = split_prefix(args).1;
    let found = find(args[0]);
    match found.map(|spec| spec.op) {
        Some(Op::Exec | Op::Watch) => find_write(args[0]),
        None => find_write(args[0]).filter(|spec| matches!(spec.op, Op::SetEvents | Op::Exec)),
        _ => resolve(found, args).ok().and_then(|spec| match spec.op {
            Op::ScriptExists | Op::ScriptFlush | Op::ScriptLoad => Some(&SCRIPT_READ),
            _ => Some(spec).filter(|spec| spec.kind == Kind::Write),
        }),
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    fn parcel(term: u64, first: u64, line: &str) -> Parcel {
        let mut writes = Vec::new();
        pack(&line.split(' ').map(str::as_bytes).collect::<Vec<_>>(), &mut writes);
        Parcel {
            term: Term(term),
            run: 9,
            first,
            items: vec![Item::Placeholder, Item::Resp2Write],
            writes,
            ..Parcel::default()
        }
    }

    #[test]
    fn only_the_next_valid_parcel_of_the_term_is_accepted() {
        let mut inbox = Inbox::new(Some(Term(3)));
        let steps = [
            (parcel(2, 0, "incr a"), 0),
            (parcel(3, 2, "incr a"), 0),
            (parcel(3, 0, "get a"), 0),
            (parcel(3, 0, "!token a b"), 0),
            (parcel(3, 0, "incr a"), 2),
            (parcel(3, 0, "incr a"), 2),
            (parcel(3, 2, "#3 script load x"), 4),
        ];
        for (parcel, expected) in steps {
            inbox.accept(Id(2), parcel.clone());
            assert_eq!(inbox.expected(9), expected, "{parcel:?}");
        }
        assert_eq!(inbox.plan(0, 1_000).1, 2);
    }

    #[test]
    fn parcels_and_other_requests_share_an_entry_or_take_turns() {
        let mut inbox = Inbox::new(Some(Term(3)));
        (0..3).for_each(|number| inbox.accept(Id(2), parcel(3, 2 * number, "incr a")));
        let size = inbox.bytes() / 3;
        let mut next = |direct_bytes| {
            let (has_direct, count, _) = inbox.plan(direct_bytes, size + 5);
            inbox.pack(count, &mut Vec::new());
            (has_direct, count)
        };
        let entries = [100, 100, 100, 5, 100].map(&mut next);
        assert_eq!(entries, [(false, 1), (true, 0), (false, 1), (true, 1), (true, 0)]);
    }

    #[test]
    fn origins_take_turns_if_an_entry_has_no_room_for_all() {
        let mut inbox = Inbox::new(Some(Term(3)));
        (0..3).for_each(|number| inbox.accept(Id(2), parcel(3, 2 * number, "incr a")));
        (0..2).for_each(|number| inbox.accept(Id(3), Parcel { run: 7, ..parcel(3, 2 * number, "incr b") }));
        let keys = [(); 5].map(|()| {
            let mut writes = Vec::new();
            inbox.pack(inbox.plan(0, 1).1, &mut writes);
            writes[writes.len() - 1]
        });
        assert_eq!(&keys, b"ababa");
    }

    #[test]
    fn dropped_parcels_are_expected_again_and_logged_ones_are_not() {
        let mut inbox = Inbox::new(Some(Term(3)));
        (0..3).for_each(|number| inbox.accept(Id(2), parcel(3, 2 * number, "incr a")));
        inbox.accept(Id(3), Parcel { run: 7, ..parcel(3, 0, "incr b") });
        let size = inbox.bytes() / 4;
        inbox.pack(1, &mut Vec::new());
        inbox.drop_parcels(|origin| origin == Id(2));
        assert_eq!((inbox.expected(9), inbox.expected(7), inbox.bytes()), (2, 2, size));
    }

    #[test]
    fn a_damaged_parcel_is_dropped_or_fit_for_the_log() {
        use leasekv::consensus::{Command as _, Members};
        let mut random = StdRng::seed_from_u64(1);
        for _ in 0..20_000 {
            let lines = ["#3 setrange a 7 b", "exec \x01\x04ping", "once t incr a", "watch a 12345678"];
            let mut damaged = parcel(3, 0, lines[random.random_range(0..lines.len())]);
            let at = random.random_range(0..damaged.writes.len());
            damaged.writes[at] = random.random_range(0..128);
            let (mut inbox, mut writes) = (Inbox::new(Some(Term(3))), Vec::new());
            inbox.accept(Id(2), damaged);
            inbox.pack(inbox.plan(0, usize::MAX).1, &mut writes);
            let batch = crate::member::Batch { at_ms: 0, requests: writes.into() };
            assert_eq!(batch.check(Index(1), &Members::new(Id(1), &[])), Ok(()));
        }
    }

    #[test]
    fn the_planned_writes_are_those_of_the_next_entry() {
        let mut inbox = Inbox::new(Some(Term(3)));
        inbox.accept(Id(2), parcel(3, 0, "incr a"));
        inbox.accept(Id(2), parcel(3, 2, "incr b"));
        inbox.accept(Id(3), Parcel { run: 7, ..parcel(3, 0, "incr c") });
        let keys = |inbox: &Inbox, count| Vec::from_iter(inbox.planned_writes(count).map(|it| it[it.len() - 1]));
        assert_eq!([0, 1, 3].map(|count| keys(&inbox, count)), [&b""[..], b"a", b"abc"]);
        // An origin is slow from 50 ms of work on, and then lets the others go first.
        for (work_ms, expected) in [(49, &b"cab"[..]), (50, b"ab")] {
            let queue = inbox.take_queue(false);
            inbox.put_back(queue, Duration::from_millis(work_ms));
            assert_eq!(keys(&inbox, 3), expected);
        }
        inbox.pack(1, &mut Vec::new());
        assert_eq!(keys(&inbox, 3), b"c");
    }
}
