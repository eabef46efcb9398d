//! The table of *waiters*: the blocking requests of this member's clients, such as `BLPOP`, from arrival to reply.
//!
//! Each waiter has a [`State`]. Several indexes find waiters by key or by deadline, and the state alone determines
//! which indexes contain a waiter. Only [`Waiters::set_state`] changes a state, and it updates those indexes in the
//! same step, so they cannot disagree.
//!
//! [`blocked`](super::blocked) decides when a state changes, and lists the transitions.
//!
//! [`blocked`](super::blocked) defines the terms.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::time::Duration;

use super::request::{ConnectionId, Submitted};
use crate::redis::keyspace::waiting::{BlockingRequest, GroupId, KeyId, Scope, group_id};
use crate::redis::{Error, Group, Keyspace, Kind, Spec, unpack};
use leasekv::consensus::{Index, Time};

/// A waiter's sequence number, which orders it in all of its queues and never changes. Earlier requests have lower
/// numbers.
pub(super) type Position = u64;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State {
    /// The waiter is in no queue, and no element is reserved for it. It is new, or [paused](super::paused) until its
    /// client has read earlier replies, or left over from a request that was refused, redirected or malformed.
    Arrived,
    /// A new pop for which there is no element. It runs [as a read](Submitted::only_checks), which only checks its
    /// arguments and the types of its keys.
    Checking,
    /// A new pop that is going through the log as a write.
    Running {
        /// The value of the counter `log_epoch` of [`Blocked`](super::blocked::Blocked) when the pop was admitted;
        /// `None` if there was no element for the pop. The leader increments that counter each time it has logged all
        /// pending requests. So the pop is in the log once the counter exceeds this value.
        admission_epoch: Option<u64>,
    },
    /// The waiter is in the queue at each of its keys.
    Queued {
        /// Whether the waiter has ever found its keys empty. If not, it only *makes way*: it waits because older pops
        /// get the elements. Such a waiter must not time out with a null reply while its keys have data.
        has_seen_empty: bool,
        /// Whether the waiter has joined its queues since they were last examined. Its keys may have data for it, so it
        /// cannot time out before the next examination.
        is_new: bool,
    },
    /// The waiter has left its queues to run again. If it is a pop, it is going through the log, or it only checks
    /// after a change of the leadership.
    Woken,
    /// The leader has run the pop in a trial, together with the push. The reply waits in
    /// [`Served`](super::served::Served) until their entry commits.
    AwaitingCommit,
}

impl State {
    pub(super) fn is_queued(self) -> bool {
        matches!(self, State::Queued { .. })
    }

    pub(super) fn is_making_way(self) -> bool {
        matches!(self, State::Queued { has_seen_empty: false, .. })
    }

    fn may_time_out(self) -> bool {
        matches!(self, State::Queued { is_new: false, .. })
    }

    /// Whether later pops must leave an element for a pop in this state, although it is not in their queue.
    fn reserves_element(self) -> bool {
        matches!(self, State::Checking | State::Running { .. } | State::Woken)
    }

    /// Whether the waiter has been sent to run, and the result is not known yet.
    pub(super) fn is_underway(self) -> bool {
        self.reserves_element() || self == State::AwaitingCommit
    }

    fn may_become(self, next: State) -> bool {
        match next {
            State::Arrived | State::Queued { .. } => true,
            State::Checking | State::Running { .. } => self == State::Arrived,
            State::Woken | State::AwaitingCommit => self.is_queued(),
        }
    }
}

/// Names one of the queues at a key. The waiters in one queue compete for the same elements.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Queue {
    /// This comes first, so that the queues of a consumer group are adjacent.
    pub(super) consumer_group: GroupId,
    /// The type of value that the waiters need, given as the command group: list, sorted set or stream.
    pub(super) kind: Group,
    /// Whether the waiters consume the data. `false` for `XREAD`.
    pub(super) pops: bool,
    /// An `XREADGROUP … CLAIM` is in two queues at each key: with all pops of its group for new entries, and with those
    /// that have the same minimum idle time for pending entries. This is set for the second.
    pub(super) min_idle_ms: Option<u64>,
}

impl Queue {
    /// No waiter's queue sorts before this one.
    const FIRST: Queue = Queue { kind: Group::List, consumer_group: 0, pops: false, min_idle_ms: None };

    fn of(spec: &Spec, wait: &BlockingRequest) -> Queue {
        Queue {
            kind: spec.properties.group,
            consumer_group: group_id(&wait.group),
            pops: spec.kind == Kind::Write,
            min_idle_ms: None,
        }
    }

    fn slots_at(self, key: KeyId) -> RangeInclusive<QueueSlot> {
        (key, self, 0)..=(key, self, Position::MAX)
    }
}

/// A waiter's entry in one queue. In a `BTreeSet` of these entries, each queue is a contiguous range, oldest waiter
/// first.
type QueueSlot = (KeyId, Queue, Position);

/// A blocking request, from its arrival to its reply.
#[derive(Debug)]
pub(super) struct Waiter {
    pub state: State,
    pub request: Submitted,
    /// What the request waits for. The list of keys is empty until the request is admitted as a pop, or has run once.
    pub wait: BlockingRequest,
    pub queue: Queue,
    /// The logical time of the request's arrival, which members can compare: see
    /// [`Claims::since`](super::claims::Claims::since).
    pub since: Index,
}

/// How much data a waiter's keys have for it.
pub(super) struct Supply {
    /// An upper bound on the number of requests like this one that could be served now.
    pub count: usize,
    /// The arguments for the waiter's next run, if [`Keyspace::narrowed`] has dropped keys of the wrong type or
    /// reordered the keys.
    pub narrowed: Option<Vec<u8>>,
}

impl Waiter {
    fn deadline(&self) -> Time {
        if self.wait.timeout.is_zero() { Time::NEVER } else { self.request.arrived_at + self.wait.timeout }
    }

    /// The waiter's keys, each with its consumer group. It does not compete with the waiters of other groups.
    pub(super) fn scopes(&self) -> impl Iterator<Item = Scope> {
        self.wait.keys.iter().map(|key| (*key, Some(self.queue.consumer_group)))
    }

    fn slots(&self, position: Position) -> impl Iterator<Item = QueueSlot> {
        let for_idle = self.wait.claim.map(|it| Queue { min_idle_ms: Some(it.min_idle_ms), ..self.queue });
        let queues = std::iter::once(self.queue).chain(for_idle);
        queues.flat_map(move |queue| self.wait.keys.iter().map(move |key| (*key, queue, position)))
    }

    /// Computes how much data the waiter's keys have now. Returns an error if the request has become invalid, for
    /// example because its consumer group was deleted.
    pub(super) fn supply(&self, keyspace: &Keyspace) -> Result<Supply, Error> {
        let (args, _) = unpack(&self.wait.request).expect("this process packed the request");
        let narrowed = keyspace.narrowed(self.request.spec, &args, !self.state.is_making_way());
        let packed = narrowed.as_ref().unwrap_or(&self.wait.request);
        let count = keyspace.servable_clients(self.request.spec, &unpack(packed).expect("it was just packed").0)?;
        Ok(Supply { count, narrowed })
    }

    pub(super) fn has_empty_keys(&self, keyspace: &Keyspace) -> bool {
        self.supply(keyspace).is_ok_and(|supply| supply.count == 0)
    }
}

#[derive(Debug, Default)]
pub(super) struct Waiters {
    /// The waiters are boxed, because a B-tree shifts its values whenever the oldest one is removed.
    all: BTreeMap<Position, Box<Waiter>>,
    last_position: Position,
    by_connection: BTreeMap<ConnectionId, Position>,
    /// The queues of all keys.
    queued: BTreeSet<QueueSlot>,
    queued_pops: usize,
    queued_readers: usize,
    /// The entries of `queued` whose waiters have not seen their keys empty.
    making_way: BTreeSet<QueueSlot>,
    by_deadline: BTreeSet<(Time, Position)>,
    /// The pops that [reserve an element](State::reserves_element). No set is empty.
    reserving: BTreeMap<(KeyId, Queue), BTreeSet<Position>>,
}

impl std::ops::Index<Position> for Waiters {
    type Output = Waiter;

    fn index(&self, position: Position) -> &Waiter {
        &self.all[&position]
    }
}

/// Adding, changing and removing waiters.
impl Waiters {
    /// Adds a request as [`State::Arrived`]. Its connection must have no other waiter.
    pub(super) fn add(&mut self, request: Submitted, since: Index) {
        self.last_position += 1;
        let earlier = self.by_connection.insert(request.connection, self.last_position);
        assert_eq!(earlier, None, "a connection has one waiter");
        let wait = BlockingRequest {
            timeout: Duration::ZERO,
            keys: Vec::new(),
            group: Vec::new(),
            claim: None,
            request: Vec::new(),
        };
        let waiter = Waiter { state: State::Arrived, request, wait, queue: Queue::FIRST, since };
        self.all.insert(self.last_position, Box::new(waiter));
    }

    /// Records what a request waits for.
    pub(super) fn set_wait(&mut self, position: Position, wait: BlockingRequest) {
        let waiter = self.all.get_mut(&position).expect("the waiter exists");
        assert_eq!(waiter.state, State::Arrived, "no index has its keys");
        (waiter.queue, waiter.wait) = (Queue::of(waiter.request.spec, &wait), wait);
    }

    /// Changes a waiter's state, and adds it to or removes it from the indexes accordingly.
    pub(super) fn set_state(&mut self, position: Position, new: State) -> &Waiter {
        let waiter = self.all.get_mut(&position).expect("the waiter exists");
        let old = std::mem::replace(&mut waiter.state, new);
        assert!(old.may_become(new), "a waiter cannot go from {old:?} to {new:?}");
        assert!(
            waiter.queue.pops || matches!(new, State::Arrived | State::Queued { .. } | State::Woken),
            "a reader is {new:?}"
        );
        if old.is_queued() != new.is_queued() {
            waiter.slots(position).for_each(|slot| include(&mut self.queued, slot, new.is_queued()));
            let count = if waiter.queue.pops { &mut self.queued_pops } else { &mut self.queued_readers };
            *count = if new.is_queued() { *count + 1 } else { count.strict_sub(1) };
        }
        if old.is_making_way() != new.is_making_way() {
            waiter.slots(position).for_each(|slot| include(&mut self.making_way, slot, new.is_making_way()));
        }
        if old.may_time_out() != new.may_time_out() {
            include(&mut self.by_deadline, (waiter.deadline(), position), new.may_time_out());
        }
        if old.reserves_element() != new.reserves_element() && waiter.queue.pops {
            for (key, queue, _) in waiter.slots(position) {
                let positions = self.reserving.entry((key, queue)).or_default();
                include(positions, position, new.reserves_element());
                if positions.is_empty() {
                    self.reserving.remove(&(key, queue));
                }
            }
        }
        waiter
    }

    /// Removes a waiter, and returns it in its last state.
    pub(super) fn remove(&mut self, position: Position) -> Waiter {
        let state = self[position].state;
        self.set_state(position, State::Arrived);
        let waiter = self.all.remove(&position).expect("the waiter exists");
        assert_eq!(self.by_connection.remove(&waiter.request.connection), Some(position));
        let is_indexed = self.queued.len() + self.making_way.len() + self.by_deadline.len() + self.reserving.len() > 0;
        assert!(!(self.all.is_empty() && is_indexed), "the indexes have only present waiters");
        Waiter { state, ..*waiter }
    }
}

/// Inserts `item` if `is_included` is set, and removes it otherwise.
fn include<T: Ord>(index: &mut BTreeSet<T>, item: T, is_included: bool) {
    _ = if is_included { index.insert(item) } else { index.remove(&item) };
}

/// Lookups. Waiters come oldest first.
impl Waiters {
    pub(super) fn get(&self, position: Position) -> Option<&Waiter> {
        self.all.get(&position).map(Box::as_ref)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (Position, &Waiter)> {
        self.all.iter().map(|(position, waiter)| (*position, &**waiter))
    }

    pub(super) fn position_of(&self, connection: ConnectionId) -> Option<Position> {
        self.by_connection.get(&connection).copied()
    }

    pub(super) fn queued_pops(&self) -> usize {
        self.queued_pops
    }

    pub(super) fn queued_readers(&self) -> usize {
        self.queued_readers
    }

    /// The keys at which waiters are queued. A key is repeated for each of its waiters.
    pub(super) fn keys(&self) -> impl Iterator<Item = KeyId> {
        self.queued.iter().map(|(key, ..)| *key)
    }

    /// The queues in a scope that are not empty.
    pub(super) fn queues(&self, (key, group): Scope) -> impl Iterator<Item = Queue> {
        let first_from = move |start| self.queued.range(start..).next().filter(|slot| slot.0 == key).map(|slot| slot.1);
        let first = first_from((key, Queue { consumer_group: group.unwrap_or(0), ..Queue::FIRST }, 0));
        std::iter::successors(first, move |queue| first_from((key, *queue, Position::MAX)))
            .take_while(move |queue| group.is_none_or(|it| it == queue.consumer_group))
    }

    pub(super) fn queued(&self, key: KeyId, queue: Queue) -> impl Iterator<Item = Position> {
        self.queued.range(queue.slots_at(key)).map(|(.., position)| *position)
    }

    pub(super) fn first_making_way(&self, key: KeyId, queue: Queue) -> Option<Position> {
        self.making_way.range(queue.slots_at(key)).next().map(|(.., position)| *position)
    }

    /// The pops that are not in the queue at the moment, but for which an element of `key` is reserved.
    pub(super) fn reserving(&self, key: KeyId, queue: Queue) -> impl ExactSizeIterator<Item = Position> {
        self.reserving.get(&(key, queue)).map(BTreeSet::iter).unwrap_or_default().copied()
    }

    /// The waiters that may time out, the earliest deadline first.
    pub(super) fn deadlines(&self) -> impl Iterator<Item = (Time, Position)> {
        self.by_deadline.iter().copied()
    }

    /// Names an index that disagrees with the waiters' states, if there is one.
    #[cfg(test)]
    pub(super) fn inconsistency(&self) -> Option<&'static str> {
        let in_state = |is_selected: fn(State) -> bool| self.iter().filter(move |(_, it)| is_selected(it.state));
        let slots = |is_selected| BTreeSet::from_iter(in_state(is_selected).flat_map(|(at, it)| it.slots(at)));
        let count = |pops| in_state(State::is_queued).filter(|(_, it)| it.queue.pops == pops).count();
        let deadlines = in_state(State::may_time_out).map(|(at, it)| (it.deadline(), at));
        let reserving =
            self.reserving.iter().flat_map(|(&(key, queue), all)| all.iter().map(move |at| (key, queue, *at)));
        let is_found = |(at, it): (_, &Waiter)| self.position_of(it.request.connection) == Some(at);
        let checks = [
            (self.by_connection.len() == self.all.len() && self.iter().all(is_found), "by_connection"),
            (self.queued == slots(State::is_queued), "queued"),
            (self.queued_pops == count(true), "queued_pops"),
            (self.queued_readers == count(false), "queued_readers"),
            (self.making_way == slots(State::is_making_way), "making_way"),
            (self.by_deadline == deadlines.collect(), "by_deadline"),
            (reserving.eq(slots(State::reserves_element).into_iter().filter(|(_, queue, _)| queue.pops)), "reserving"),
            (!self.reserving.values().any(BTreeSet::is_empty), "reserving"),
        ];
        checks.into_iter().find(|(holds, _)| !holds).map(|(_, name)| name)
    }
}
