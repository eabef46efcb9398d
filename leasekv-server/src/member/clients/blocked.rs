//! Decides when blocking requests, such as a `BLPOP` on an empty list, wait and run.
//!
//! Such a request is a *waiter* from its arrival to its reply, at the member to which its client is connected. Waiters
//! are not replicated. A connection has at most one, because the server holds back its later requests. A *pop* takes
//! the data that it gets; a *reader* (`XREAD`) leaves it.
//!
//! A pop runs only if there is an element for it and for each older one: those in the *queue* at its key, those on
//! their way, and the [claims](super::claims) of other members. Otherwise it *makes way*, and waits in the queue.
//!
//! # States
//!
//! A waiter is in one [`State`]. A `BLPOP` usually takes one of these ways:
//!
//! ```text
//! the list has an element:      Arrived → Running → reply
//! it is empty, at the leader:   Arrived → Checking → Queued → AwaitingCommit → reply
//! it is empty, at a follower:   Arrived → Checking → Queued → Woken → reply
//! ```
//!
//! The leader [serves](super::served) its own pops in the entry of the push. A follower wakes its pops once it has
//! applied the push, and forwards them for a second entry. The leader also wakes those that its trial has left.
//!
//! These are all transitions. `Checking`, `Running`, `Woken` and `AwaitingCommit` are *under way*.
//!
//! | from | to | when | function |
//! | --- | --- | --- | --- |
//! | | `Arrived` | the request is submitted | `arrive` |
//! | `Arrived` | `Running` | a pop has an element, or [skips the check](SkipCheck) | `admit` |
//! | `Arrived` | `Checking` | it is any other pop | `admit` |
//! | `Arrived`, under way | `Queued` | it has run and got nothing, or a later leader has replaced its served pop | `note_run` |
//! | `Arrived`, under way | ends | it has run and got data or an error, or its served pop has committed | `note_run` |
//! | `Queued` | `Queued` | it is no longer new, or sees its keys empty | `take_ready` |
//! | `Queued` | `AwaitingCommit` | only at the leader: a trial has an element or an error for a pop | `take_pop` |
//! | `Queued` | `Woken` | the applied entries have data for it, or its time is up while it makes way | `take_ready` |
//! | `Queued` | `Woken` | the entry that is being applied has data for a reader | `take_readers` |
//! | `Queued` | `Woken` | only the leader serves its client, and the leadership changes | `take_all` |
//! | `Queued` | ends | its stream or consumer group is gone | `take_ready` |
//! | `Queued` | ends | its time is up | `take_timed_out` |
//! | under way | `Arrived` | it is paused, refused or redirected instead of running | `note_unrun` |
//! | any | ends | its client leaves or loses its rights, or its element expires | `cancel` |
//!
//! Readers are not admitted, and nor are pops while the log's version has no trials: they first run as `Arrived`.
//! A request that is refused, redirected or malformed stays until its connection closes or sends the next blocking one.

use std::collections::{BTreeMap, BTreeSet};

use super::claims::{Claims, group_id};
use super::replies::Replies;
use super::request::{ConnectionId, Packed, Submitted};
use super::waiters::{Position, Queue, State, Supply, Waiter, Waiters};
use crate::redis::database::split_prefix;
use crate::redis::keyspace::streams::reading::XreadArgs;
use crate::redis::keyspace::waiting::{BlockingRequest, KeyId, has_destination};
use crate::redis::reply::Shape;
use crate::redis::{Error, Group, Keyspace, Spec};
use leasekv::consensus::{Index, Time};

/// Whether a request may have to wait for data. `XREAD` and `XREADGROUP` do so only with the option `BLOCK`. `args` may
/// have the prefix of a database.
pub(crate) fn may_wait(spec: &Spec, args: &[&[u8]]) -> bool {
    let has_option = || XreadArgs::parse(split_prefix(args).1).is_ok_and(|reading| reading.timeout.is_some());
    spec.may_block() && (spec.properties.group != Group::Stream || has_option())
}

/// How a new pop begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Admission {
    /// It goes through the log, as a write.
    Run,
    /// It [only checks](Submitted::only_checks) its arguments and keys, as a read.
    Check,
}

/// When a new pop goes through the log although this member has no element for it.
#[derive(Clone, Copy, Debug)]
pub(crate) enum SkipCheck {
    Never,
    IfOldest,
    Always,
}

/// The findings of one look at the changed keys.
#[derive(Default)]
struct Wakeups {
    /// The waiters to wake, each with its [narrowed](Supply::narrowed) arguments.
    ready: BTreeMap<Position, Option<Vec<u8>>>,
    failed: BTreeMap<Position, Error>,
    /// The other examined waiters, which may come up again under another key.
    waiting: BTreeMap<Position, Supply>,
}

/// Which state of the keys is examined.
#[derive(Clone, Copy, PartialEq, Eq)]
enum View {
    Applied,
    /// It includes the entries in flight. A pop changes it at once, so only one is chosen at a time.
    Trial,
}

/// The first pop of a queue that gets nothing.
struct Unserved {
    position: Position,
    /// Whether it leaves an element to another member's client.
    has_yielded: bool,
}

/// This member's waiters, and what is still to be examined for them.
#[derive(Debug, Default)]
pub(crate) struct Blocked {
    waiters: Waiters,
    pub claims: Claims,
    /// The errors for cancelled requests, which get them unless they are under way and find data.
    pub refusals: BTreeMap<ConnectionId, Error>,
    /// How often a leader has put all gathered and forwarded requests into the log.
    loggings: u64,
    /// The keys that may have changed. Their queues must be examined again.
    changed: BTreeSet<KeyId>,
    /// The changed keys whose pops are examined only when pops are no longer deferred.
    deferred: BTreeSet<KeyId>,
    /// The waiters that have joined their queues since the keys were last examined. Some may have left again.
    newcomers: Vec<Position>,
}

/// Arrivals and departures.
impl Blocked {
    /// The number of queued waiters.
    pub(crate) fn len(&self) -> usize {
        self.waiters.queued_pops() + self.waiters.queued_readers()
    }

    /// Whether the connection has a blocking request that has not ended or been cancelled.
    pub(crate) fn is_wanted(&self, connection: ConnectionId) -> bool {
        self.waiters.position_of(connection).is_some()
    }

    pub(crate) fn is_queued(&self, connection: ConnectionId) -> bool {
        self.waiters.position_of(connection).is_some_and(|position| self.waiters[position].state.is_queued())
    }

    /// Makes a new blocking request the youngest waiter.
    pub(crate) fn arrive(&mut self, request: &Submitted, applied: Index) {
        self.refusals.remove(&request.connection);
        if let Some(earlier) = self.waiters.position_of(request.connection) {
            self.end(earlier);
        }
        self.waiters.add(request.clone(), self.claims.since(applied));
    }

    /// Decides how the pop that has just arrived begins.
    pub(crate) fn admit(
        &mut self,
        request: &Submitted,
        args: &[&[u8]],
        wait: BlockingRequest,
        skip_check: SkipCheck,
        keyspace: &Keyspace,
    ) -> Admission {
        let position = self.waiters.position_of(request.connection).expect("it has just arrived");
        self.waiters.set_wait(position, wait);
        let Waiter { ref wait, queue, .. } = self.waiters[position];
        let supply = keyspace.servable_clients(request.spec, args).unwrap_or(0);
        let older_at = |&key: &KeyId| {
            let (own, others) = (self.waiters.queued(key, queue), self.claims.rivals(key, queue.consumer_group));
            // Counting further would not change the decision, and a queue may be long.
            let queued = own.map(drop).chain(others.map(drop)).take(supply.max(1)).count();
            queued + self.waiters.reserving(key, queue).len()
        };
        let older: usize = wait.keys.iter().map(older_at).sum();
        let has_element = supply > older;
        let skips_check = match skip_check {
            SkipCheck::Never => false,
            SkipCheck::IfOldest => older == 0,
            SkipCheck::Always => true,
        };
        if has_element || skips_check {
            self.waiters.set_state(position, State::Running { admitted_in: has_element.then_some(self.loggings) });
            Admission::Run
        } else {
            self.waiters.set_state(position, State::Checking);
            Admission::Check
        }
    }

    /// Records that all running pops are in the log, so that a later trial sees what they have taken.
    pub(crate) fn note_all_logged(&mut self) {
        self.loggings += 1;
    }

    /// Handles the reply to a command such as `BLPOP`. If the command found no data and has not been
    /// cancelled, queues it and returns `true`.
    pub(crate) fn note_run(&mut self, request: &Submitted, wait: BlockingRequest, reply: Shape) -> bool {
        let Some(position) = self.waiters.position_of(request.connection) else {
            return false;
        };
        let state = self.waiters[position].state;
        // A key of another type is an error only when the request arrives. Later it is just a key without data,
        // unless it is the destination of a move, or was the stream of a consumer group.
        let has_waited = matches!(state, State::Woken | State::AwaitingCommit);
        let ignores_types = has_waited && !has_destination(request.spec) && wait.group.is_empty();
        let is_empty = reply == Shape::Null || ignores_types && reply == Shape::WrongType;
        if !is_empty {
            self.end(position);
            return false;
        }
        // In other states it knows its keys, and this run may have had only some of them.
        if state == State::Arrived {
            self.waiters.set_wait(position, wait);
        }
        let waiter =
            self.waiters.set_state(position, State::Queued { has_seen_empty: !request.only_checks, is_new: true });
        // The keys may have data: the request has only checked, or later requests of its entry have added some.
        self.changed.extend(&waiter.wait.keys);
        self.newcomers.push(position);
        true
    }

    /// Records that a connection's request does not run, at least for now. Its element goes to the next waiter.
    pub(super) fn note_unrun(&mut self, connection: ConnectionId) {
        if let Some(position) = self.waiters.position_of(connection)
            && self.waiters[position].state.is_underway()
        {
            let keys = self.waiters.set_state(position, State::Arrived).wait.keys.clone();
            self.note_changes(keys.into_iter().map(Some));
        }
    }

    /// Ends a connection's waiter. Returns its request if that was queued. Any other gets the reply of its run.
    pub(crate) fn cancel(&mut self, connection: ConnectionId) -> Option<Submitted> {
        let waiter = self.end(self.waiters.position_of(connection)?);
        waiter.state.is_queued().then_some(waiter.request)
    }

    /// Ends a waiter that has timed out, and returns its request.
    pub(crate) fn take_timed_out(&mut self, now: Time) -> Option<Submitted> {
        let (_, position) = self.waiters.deadlines().next().filter(|(deadline, _)| *deadline <= now)?;
        Some(self.end(position).request)
    }

    /// The time at which the next request times out, or stops leaving an element to another member.
    pub(crate) fn next_timeout(&self) -> Option<Time> {
        let first = self.waiters.deadlines().next().map(|(deadline, _)| deadline);
        first.into_iter().chain(self.claims.deadline()).min()
    }

    /// Wakes all queued waiters but those of the connections that `stays` selects, oldest first.
    pub(crate) fn take_all(&mut self, stays: impl Fn(ConnectionId) -> bool) -> Vec<Packed> {
        let leaving = self.waiters.iter().filter(|(_, it)| it.state.is_queued() && !stays(it.request.connection));
        self.wake(leaving.map(|(position, _)| (position, None)).collect())
    }

    fn wake(&mut self, ready: BTreeMap<Position, Option<Vec<u8>>>) -> Vec<Packed> {
        ready.into_iter().map(|(position, narrowed)| self.dequeue(position, State::Woken, narrowed)).collect()
    }

    /// Returns a queued request for another run. `narrowed` replaces its arguments for this one run.
    fn dequeue(&mut self, position: Position, next: State, narrowed: Option<Vec<u8>>) -> Packed {
        let Waiter { request, wait, .. } = self.waiters.set_state(position, next);
        (request.clone(), narrowed.unwrap_or_else(|| wait.request.clone()))
    }

    fn end(&mut self, position: Position) -> Waiter {
        self.claims.release(position);
        let waiter = self.waiters.remove(position);
        // What it has left in its keys goes to the next ones.
        if waiter.state.is_underway() {
            self.note_changes(waiter.wait.keys.iter().copied().map(Some));
        }
        waiter
    }
}

/// Who gets the data.
impl Blocked {
    pub(crate) fn has_pops(&self) -> bool {
        self.waiters.queued_pops() > 0
    }

    pub(crate) fn has_readers(&self) -> bool {
        self.waiters.queued_readers() > 0
    }

    /// Whether some queues must be examined again.
    pub(crate) fn has_changes(&self) -> bool {
        !self.changed.is_empty()
    }

    /// Marks keys as changed, so that their queues are examined again. A `None` marks all keys.
    pub(crate) fn note_changes(&mut self, keys: impl Iterator<Item = Option<KeyId>>) {
        if self.has_pops() || self.has_readers() {
            let awaited = self.awaited(keys);
            self.changed.extend(awaited);
        }
    }

    /// Those of `keys` that have queues, in the same order. A `None` stands for all keys.
    pub(crate) fn awaited(&self, keys: impl Iterator<Item = Option<KeyId>>) -> Vec<KeyId> {
        let mut awaited = Vec::new();
        for key in keys {
            match key {
                Some(key) => awaited.extend(self.waiters.queues(key).next().map(|_| key)),
                None => awaited.extend(self.waiters.keys()),
            }
        }
        awaited.dedup();
        awaited
    }

    /// Whether a pop is queued at `key`.
    pub(crate) fn has_pop_at(&self, key: KeyId) -> bool {
        self.waiters.queues(key).any(|queue| queue.pops)
    }

    /// Wakes the waiters for which data has arrived, and returns their requests, oldest first.
    ///
    /// Also fails requests that have become invalid, such as an `XREADGROUP` whose consumer group was deleted.
    ///
    /// With `defers_pops`, pops stay queued. Those with a timeout still time out, or run if they have only made way.
    ///
    /// `may_claim` tells the connections whose requests are announced to the other members.
    pub(crate) fn take_ready(
        &mut self,
        keyspace: &Keyspace,
        replies: &mut Replies,
        now: Time,
        defers_pops: bool,
        may_claim: impl Fn(ConnectionId) -> bool,
    ) -> Vec<Packed> {
        self.settle_newcomers(keyspace, now, &may_claim);
        self.claims.drop_overdue(now);
        self.changed.extend(self.claims.freed.drain(..));
        if !defers_pops {
            self.changed.append(&mut self.deferred);
        }
        let mut wakeups = self.examine_changed(keyspace, now, defers_pops, &may_claim);
        // A timeout would claim that the keys were empty. So a pop that has never found them empty runs first.
        // Over a late link it runs at once, because a reply long after the timeout may find its client gone.
        let is_due = |deadline| deadline <= now || defers_pops && deadline != Time::NEVER;
        for (_, position) in self.waiters.deadlines().take_while(|(deadline, _)| is_due(*deadline)) {
            let waiter = &self.waiters[position];
            if waiter.state.is_making_way()
                && let Ok(Supply { count: 1.., narrowed }) = waiter.supply(keyspace)
            {
                wakeups.ready.insert(position, narrowed);
            }
        }
        for (position, error) in wakeups.failed {
            let Waiter { request, .. } = self.end(position);
            replies.add(request.connection, request.protocol, |reply| reply.error(&error));
        }
        self.wake(wakeups.ready)
    }

    /// Lets the newcomers time out from now on, and announces the pops among them.
    fn settle_newcomers(&mut self, keyspace: &Keyspace, now: Time, may_claim: impl Fn(ConnectionId) -> bool) {
        for position in std::mem::take(&mut self.newcomers) {
            let Some(waiter) = self.waiters.get(position) else { continue };
            let State::Queued { has_seen_empty, .. } = waiter.state else { continue };
            let has_seen_empty = has_seen_empty || waiter.has_empty_keys(keyspace);
            let waiter = self.waiters.set_state(position, State::Queued { has_seen_empty, is_new: false });
            if waiter.queue.pops && may_claim(waiter.request.connection) {
                self.claims.claim(position, waiter.since, &waiter.wait, now);
            }
        }
    }

    /// Examines all queues at the changed keys.
    fn examine_changed(
        &mut self,
        keyspace: &Keyspace,
        now: Time,
        defers_pops: bool,
        may_claim: impl Fn(ConnectionId) -> bool,
    ) -> Wakeups {
        let mut wakeups = Wakeups::default();
        // A pop comes up under each of its keys, and `has_empty_keys` visits all of them. Once is enough.
        let mut visited = BTreeSet::new();
        for key in std::mem::take(&mut self.changed) {
            let mut left_for = None;
            for queue in Vec::from_iter(self.waiters.queues(key)) {
                while let Some(first) = self.waiters.first_making_way(key, queue)
                    && visited.insert(first)
                    && self.waiters[first].has_empty_keys(keyspace)
                {
                    self.waiters.set_state(first, State::Queued { has_seen_empty: true, is_new: false });
                }
                if defers_pops && queue.pops {
                    self.deferred.insert(key);
                    continue;
                }
                let Some(unserved) = self.examine(key, queue, View::Applied, keyspace, &mut wakeups) else {
                    continue;
                };
                let oldest = self.claims.rivals(key, queue.consumer_group).next().filter(|_| unserved.has_yielded);
                left_for = left_for.into_iter().chain(oldest).min();
                // Its first claim may have been lost or dropped.
                let Waiter { request, wait, since, .. } = &self.waiters[unserved.position];
                if may_claim(request.connection) {
                    self.claims.claim(unserved.position, *since, wait, now);
                }
            }
            self.claims.honour(key, left_for, now);
        }
        wakeups
    }

    /// The number of readers that are queued at `keys`.
    pub(crate) fn count_readers(&self, keys: &[KeyId]) -> usize {
        let at =
            |key| self.waiters.queues(key).filter(|it| !it.pops).flat_map(|it| self.waiters.queued(key, it)).count();
        keys.iter().copied().map(at).sum()
    }

    /// Wakes the readers at `keys` that have data. The caller must run them at once.
    pub(crate) fn take_readers(&mut self, keys: &[KeyId], keyspace: &Keyspace) -> Vec<Packed> {
        let mut wakeups = Wakeups::default();
        for &key in keys {
            for queue in self.waiters.queues(key).filter(|queue| !queue.pops) {
                self.examine(key, queue, View::Applied, keyspace, &mut wakeups);
            }
        }
        self.wake(wakeups.ready)
    }

    /// The queues of pops at `key`.
    pub(crate) fn pop_queues(&self, key: KeyId) -> Vec<Queue> {
        self.waiters.queues(key).filter(|queue| queue.pops).collect()
    }

    /// Takes the pop from a queue whose turn it is in a trial, with its error if it must fail. The caller must run it at
    /// once, and add it to [`Served`](super::served::Served).
    pub(crate) fn take_pop(
        &mut self,
        key: KeyId,
        queue: Queue,
        keyspace: &Keyspace,
    ) -> Option<(Packed, Option<Error>)> {
        let mut wakeups = Wakeups::default();
        // An element in a pop's other key goes by the queue there. A stream that is gone ends the wait.
        if queue.kind == Group::Stream || keyspace.has_key(key) {
            self.examine(key, queue, View::Trial, keyspace, &mut wakeups);
        }
        if let Some((position, error)) = wakeups.failed.pop_first() {
            return Some((self.dequeue(position, State::AwaitingCommit, None), Some(error)));
        }
        let (position, narrowed) = wakeups.ready.pop_first()?;
        Some((self.dequeue(position, State::AwaitingCommit, narrowed), None))
    }

    /// Adds the waiters of one queue that get data or fail to `wakeups`. Pops are examined only up to the first one that
    /// gets nothing, so a push costs the same however many wait.
    fn examine(
        &self,
        key: KeyId,
        queue: Queue,
        view: View,
        keyspace: &Keyspace,
        wakeups: &mut Wakeups,
    ) -> Option<Unserved> {
        let mut rivals = self.claims.rivals(key, queue.consumer_group).peekable();
        // In a trial, a pop that is in the log has taken its element already.
        let has_popped = |position| view == View::Trial && self.is_logged(position);
        let mut reserving = self.waiters.reserving(key, queue).filter(|position| !has_popped(*position)).peekable();
        // So many elements go to older pops: `taken` at this member, and `left` for the others.
        let (mut taken, mut left, mut without_data) = (0, 0, None);
        for position in self.waiters.queued(key, queue) {
            if view == View::Trial && wakeups.ready.len() + wakeups.failed.len() > 0 {
                break;
            }
            let waiter = &self.waiters[position];
            // Skip a request that was decided under another of its keys, or equals one that has just found no data.
            let is_woken = wakeups.ready.contains_key(&position);
            if is_woken || wakeups.failed.contains_key(&position) || without_data == Some(&waiter.wait.request) {
                // It may pop from this key. If it does not, the key is examined again when it ends.
                taken += usize::from(is_woken && queue.pops);
                continue;
            }
            let supply = match wakeups.waiting.remove(&position).map_or_else(|| waiter.supply(keyspace), Ok) {
                Ok(supply) => supply,
                Err(error) => {
                    wakeups.failed.insert(position, error);
                    continue;
                }
            };
            let count = supply.count;
            while taken + left < count && reserving.next_if(|older| *older < position).is_some() {
                taken += 1;
            }
            while queue.pops && taken + left < count && rivals.next_if(|(since, _)| *since < waiter.since).is_some() {
                left += 1;
            }
            if taken + left < count {
                taken += usize::from(queue.pops);
                wakeups.ready.insert(position, supply.narrowed);
                continue;
            }
            wakeups.waiting.insert(position, supply);
            if queue.pops {
                return Some(Unserved { position, has_yielded: taken < count });
            }
            without_data = Some(&waiter.wait.request);
        }
        None
    }

    /// Whether a waiter is a new pop that had an element, and has been put into the log since.
    fn is_logged(&self, position: Position) -> bool {
        matches!(self.waiters[position].state, State::Running { admitted_in: Some(then) } if then < self.loggings)
    }

    /// The connections of the oldest `count` pops that have waited for a value of this `kind` at `key`.
    pub(super) fn oldest_pops(&self, key: KeyId, kind: Group, count: usize) -> Vec<ConnectionId> {
        let queue = Queue { kind, consumer_group: group_id(b""), pops: true };
        let woken = self.waiters.reserving(key, queue).filter(|position| self.waiters[*position].state == State::Woken);
        let oldest = BTreeSet::from_iter(self.waiters.queued(key, queue).take(count).chain(woken.take(count)));
        oldest.into_iter().take(count).map(|position| self.waiters[position].request.connection).collect()
    }
}

#[cfg(test)]
impl Blocked {
    pub(crate) fn underway(&self) -> usize {
        self.waiters.iter().filter(|(_, waiter)| waiter.state.is_underway()).count()
    }

    /// Names an index or a list that disagrees with the waiters' states, if there is one.
    pub(crate) fn inconsistency(&self, served: &super::served::Served) -> Option<&'static str> {
        let (newcomers, served) = (BTreeSet::from_iter(&self.newcomers), served.connections());
        let list = self.waiters.iter().find_map(|(position, waiter)| match waiter.state {
            State::Queued { is_new: true, .. } if !newcomers.contains(&position) => Some("newcomers"),
            State::AwaitingCommit | State::Arrived => None,
            _ => served.contains(&waiter.request.connection).then_some("served"),
        });
        let has_stray_claim = self.claims.own_positions().any(|position| self.waiters.get(position).is_none());
        list.or(has_stray_claim.then_some("claims")).or_else(|| self.waiters.inconsistency())
    }
}
