//! Decides when blocking requests, such as a `BLPOP` on an empty list, wait and run.
//!
//! # The problem
//!
//! Redis serves blocked clients in the order of their arrival, right after the write that gives them data. Here a pop
//! is a write, which must commit in the Raft log, and several members may have blocked clients. Between the decision to
//! run a pop and its result, the list still shows the element. If every pop that saw an element ran, new clients would
//! overtake those that have waited, and one push would cause a log write for each blocked client.
//!
//! Terms, besides those in the glossary of `docs/code/server.md`:
//!
//! - A *waiter* is a blocking request, from its arrival to its reply. It exists only at the member to which its client
//!   is connected, and is not replicated. A connection has at most one, because the server holds back its later
//!   requests.
//! - A *pop* is a waiter that consumes data, such as `BLPOP` or `XREADGROUP`. A *reader* (`XREAD`) leaves the data in
//!   place.
//! - A *queue* holds the waiters at one key that compete for the same elements, in the order of their arrival.
//! - A pop is *admitted* when the member decides, on its arrival, whether it goes through the log at once.
//! - A member *defers* its pops, that is, wakes none of them, while the leader's responses are overdue. It may soon
//!   disconnect its clients, and an element that was popped for one of them would have to be
//!   [returned](super::returns) over the same poor link.
//! - The queues at a key are *examined* when this module looks for waiters that the key now has data for.
//! - A waiter is *woken* when it leaves its queues to run again.
//! - A woken request is *narrowed* if it runs with a changed list of keys. Keys of the wrong type are dropped, so that
//!   they cause no error, and the key that was filled first comes first, as in Redis.
//!
//! # The method
//!
//! A pop runs only if its keys have an element for it and for every older pop:
//!
//! ```text
//! supply > older queued pops + older pops that are running + older claims of other members
//! ```
//!
//! The *supply* is the number of pops like this one that the keys could satisfy now. A [claim](super::claims) is
//! another member's announcement of a blocked pop. For example, if A, B and C are blocked on a list and two elements
//! are pushed, A and B run, and C stays queued. If D arrives before their pops are applied, it sees two elements but
//! three older pops. So D *makes way*: it joins the queue behind C, although the list is not empty. Whenever a key
//! changes, or a running pop ends, the queues at that key are examined again. If only one consumer group is concerned,
//! as by an `XACK`, only its queues are examined, because a stream may have thousands of groups.
//!
//! A new pop without an element first runs as a read that *only checks* its arguments and the types of its keys. So it
//! gets its errors at once, as in Redis, but cannot take an older pop's element.
//!
//! The rule has two exceptions, in which a pop may overtake older ones. A new pop may [skip the check](SkipCheck). And
//! a pop that has been making way since its arrival, and so has never found its keys empty, runs once before it times
//! out. A null reply would wrongly say that its keys were empty.
//!
//! An `XREADGROUP … CLAIM` also waits for pending entries to become idle, in a second queue at each key. That queue is
//! examined [at such times](super::idle), too. It ignores the claims of other members, whose clients may want only new
//! entries. So each member wakes a client for an idle entry, and all but one get nothing.
//!
//! # Why it is correct
//!
//! This module only chooses when a request runs. The pop itself is an ordinary replicated write, so the order of the
//! log decides who gets an element, and no element is delivered twice. If the count above was too optimistic, the pop
//! finds nothing. Its null reply is then withheld, and it returns to its old position in the queue.
//!
//! # States
//!
//! A waiter is in one [`State`]. A `BLPOP` usually goes through one of these sequences:
//!
//! ```text
//! the list has an element:      Arrived → Running → reply
//! it is empty, at the leader:   Arrived → Checking → Queued → AwaitingCommit → reply
//! it is empty, at a follower:   Arrived → Checking → Queued → Woken → reply
//! ```
//!
//! The leader [serves](super::served) its own blocked pops in the trial of the push, so that the push and the pop share
//! one log entry. A follower wakes its pops once it has applied the push, and forwards them to the leader, which takes
//! a second entry. The leader does the same for pops that it has not served in the trial.
//!
//! The table lists all transitions. A waiter is *under way* while it waits for the result of a run, that is, in
//! `Checking`, `Running`, `Woken` and `AwaitingCommit`.
//!
//! | from | to | when | function |
//! | --- | --- | --- | --- |
//! | | `Arrived` | the request is submitted | `arrive` |
//! | `Arrived` | `Running` | a pop has an element, or [skips the check](SkipCheck) | `admit` |
//! | `Arrived` | `Checking` | it is any other pop | `admit` |
//! | `Arrived`, under way | `Queued` | it has run and got nothing, or a later leader has replaced its served pop | `note_run` |
//! | `Arrived`, under way | ends | it has run and got data or an error, or its served pop has committed | `note_run` |
//! | `Queued` | `Queued` | it is examined for the first time, or finds its keys empty | `take_ready` |
//! | `Queued` | `AwaitingCommit` | only at the leader: a trial has an element or an error for a pop | `take_pop` |
//! | `Queued` | `Woken` | the applied entries have data for it, or its timeout ends while it makes way | `take_ready` |
//! | `Queued` | `Woken` | the entry that is being applied has data for a reader | `take_readers` |
//! | `Queued` | `Woken` | only the leader serves its client, and the leadership changes | `take_all` |
//! | `Queued` | ends | its stream or consumer group is gone | `take_ready` |
//! | `Queued` | ends | its timeout ends | `take_timed_out` |
//! | under way | `Arrived` | it is paused, refused or redirected instead of running | `note_not_run` |
//! | any | ends | its client disconnects or loses permission | `cancel` |
//!
//! `Arrived` is the state of every waiter that is in no queue and has no element reserved. That covers three cases:
//!
//! - The request is new. Readers skip `admit`. Pops skip it too while the cluster uses an old log format without
//!   trials. Such requests stay `Arrived` during their first run.
//! - The request is [paused](super::paused) until its client has read earlier replies. It runs later in this state.
//! - The request was refused, redirected or malformed, and already has its error. The leftover waiter has no effect,
//!   and is removed when its connection closes or sends the next blocking request.

use std::collections::{BTreeMap, BTreeSet};

use super::claims::Claims;
use super::idle::IdleTimers;
use super::replies::Replies;
use super::request::{ConnectionId, Packed, Submitted};
use super::waiters::{Position, Queue, State, Supply, Waiter, Waiters};
use crate::redis::keyspace::waiting::{BlockingRequest, KeyId, Scope, has_destination};
use crate::redis::reply::Shape;
use crate::redis::{Error, Group, Keyspace, unpack};
use leasekv::consensus::{Index, Time};

/// How a new pop begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Admission {
    /// It goes through the log, as a write.
    Run,
    /// It [only checks](Submitted::only_checks) its arguments and keys, as a read.
    Check,
}

/// Whether a new pop goes through the log even if this member sees no element for it. The caller chooses.
#[derive(Clone, Copy, Debug)]
pub(crate) enum SkipCheck {
    /// The usual case: without an element, the pop only checks.
    Never,
    /// Skip the check if no older pop waits for the same keys. This is used in two cases. The pop's own client may have
    /// sent a push that is not applied yet. Or the member is deferring its pops, and so would not wake this pop from a
    /// queue.
    IfOldest,
    /// Always skip the check, because the connection to the leader is very slow. A check and then a pop would take two
    /// round trips. The client may give up during the second one, and the popped element would be lost. This is also used if
    /// an `XREADGROUP … CLAIM` has an idle entry to take.
    Always,
}

/// The result of one pass over the queues at the changed keys.
#[derive(Default)]
struct Wakeups {
    /// The waiters to wake, each with its [narrowed](Supply::narrowed) arguments.
    ready: BTreeMap<Position, Option<Vec<u8>>>,
    failed: BTreeMap<Position, Error>,
    /// The examined waiters that stay queued. Their supply is cached, because they may be examined again under another
    /// key.
    waiting: BTreeMap<Position, Supply>,
}

/// The state of the keyspace against which a queue is examined.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ExaminedState {
    /// The state after the applied entries.
    Applied,
    /// The state inside a trial, which includes the entries that are logged but not applied. A chosen pop runs
    /// immediately and changes this state, so only one is chosen at a time.
    Trial,
}

/// The first pop of a queue that gets nothing.
struct Unserved {
    position: Position,
    /// Whether it gets nothing only because an element is left for an older client of another member.
    has_yielded: bool,
}

/// This member's waiters, and the keys whose queues must be examined again.
#[derive(Debug, Default)]
pub(crate) struct Blocked {
    waiters: Waiters,
    pub claims: Claims,
    /// For each request that was cancelled with an error, that error. A request that is already under way and finds
    /// data gets the data instead, so that the popped element is not lost.
    pub refusals: BTreeMap<ConnectionId, Error>,
    /// A counter that advances each time that this member, as the leader, has put all pending requests into the log. A
    /// pop records the value at its admission. Once the counter is higher, the pop is known to be in the log; see
    /// [`is_logged`](Self::is_logged).
    log_epoch: u64,
    /// The keys that may have changed. Their queues must be examined again.
    changed: BTreeSet<Scope>,
    /// The keys that changed while pops were deferred. Their queues of pops are examined when the deferral ends.
    deferred: BTreeSet<Scope>,
    /// The waiters that have joined their queues since the keys were last examined. Some may have left again.
    newcomers: Vec<Position>,
    idle_timers: IdleTimers,
    /// This member's estimate of the clock that expires keys.
    log_ms: u64,
}

/// How waiters begin and end.
impl Blocked {
    /// The number of queued waiters.
    pub(crate) fn len(&self) -> usize {
        self.waiters.queued_pops() + self.waiters.queued_readers()
    }

    /// Whether the connection has a blocking request that has not ended or been cancelled.
    pub(crate) fn has_waiter(&self, connection: ConnectionId) -> bool {
        self.waiters.position_of(connection).is_some()
    }

    pub(crate) fn is_queued(&self, connection: ConnectionId) -> bool {
        self.waiters.position_of(connection).is_some_and(|position| self.waiters[position].state.is_queued())
    }

    /// Whether the connection's request has waited for data, and is now running again.
    pub(crate) fn is_woken(&self, connection: ConnectionId) -> bool {
        let state = self.waiters.position_of(connection).map(|position| self.waiters[position].state);
        matches!(state, Some(State::Woken | State::AwaitingCommit))
    }

    /// Registers a new blocking request as the youngest waiter, and removes any leftover waiter of its connection.
    pub(crate) fn arrive(&mut self, request: &Submitted, applied: Index) {
        self.refusals.remove(&request.connection);
        if let Some(earlier) = self.waiters.position_of(request.connection) {
            self.end(earlier);
        }
        self.waiters.add(request.clone(), self.claims.since(applied));
    }

    /// Decides whether the pop that has just arrived goes through the log or only checks. It goes through the log if
    /// the supply exceeds the number of older pops, or if `skip_check` says so.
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
            let (local, others) = (self.waiters.queued(key, queue), self.claims.rivals(key, queue.consumer_group));
            // Counting further would not change the decision, and a queue may be long.
            let queued = local.map(drop).chain(others.map(drop)).take(supply.max(1)).count();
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
            self.waiters.set_state(position, State::Running { admission_epoch: has_element.then_some(self.log_epoch) });
            Admission::Run
        } else {
            self.waiters.set_state(position, State::Checking);
            Admission::Check
        }
    }

    /// Records that the leader has put all pending requests into the log, including the pops admitted so far. Later
    /// trials see the keys without the elements that these pops take.
    pub(crate) fn note_all_logged(&mut self) {
        self.log_epoch += 1;
    }

    /// Handles the result of running a blocking request. If the request found no data and has not been cancelled,
    /// queues it and returns `true`. The caller must then withhold the reply.
    pub(crate) fn note_run(&mut self, request: &Submitted, wait: BlockingRequest, reply: Shape) -> bool {
        let Some(position) = self.waiters.position_of(request.connection) else {
            return false;
        };
        let state = self.waiters[position].state;
        assert!(!state.is_queued(), "a queued request does not run");
        // As in Redis, a key of the wrong type is an error when the request arrives. For a request that has already
        // waited, it only means that there is no data yet. The exceptions are moves such as `BLMOVE`, whose destination
        // may have the wrong type, and `XREADGROUP`, whose stream has been replaced.
        let has_waited = matches!(state, State::Woken | State::AwaitingCommit);
        let ignores_types = has_waited && !has_destination(request.spec) && wait.group.is_empty();
        let is_empty = reply == Shape::Null || ignores_types && reply == Shape::WrongType;
        if !is_empty {
            self.end(position);
            return false;
        }
        // In any other state, the waiter already has its full list of keys. Keep that list, because this run may have
        // used a narrowed one.
        if state == State::Arrived {
            self.waiters.set_wait(position, wait);
        }
        let waiter =
            self.waiters.set_state(position, State::Queued { has_seen_empty: !request.only_checks, is_new: true });
        // The keys may have data even so: the request may only have checked, or a later request in the same log entry
        // may have pushed.
        self.changed.extend(waiter.scopes());
        self.newcomers.push(position);
        true
    }

    /// Records that a connection's request was paused, refused or redirected instead of running. The element that was
    /// reserved for it goes to the next waiter.
    pub(super) fn note_not_run(&mut self, connection: ConnectionId) {
        if let Some(position) = self.waiters.position_of(connection)
            && self.waiters[position].state.is_underway()
        {
            let scopes = Vec::from_iter(self.waiters.set_state(position, State::Arrived).scopes());
            self.note_changes(scopes.into_iter().map(Some));
        }
    }

    /// Ends a connection's waiter. If it was queued, returns its request, which the caller must answer. A request in
    /// any other state gets the reply from its run.
    pub(crate) fn cancel(&mut self, connection: ConnectionId) -> Option<Submitted> {
        let waiter = self.end(self.waiters.position_of(connection)?);
        waiter.state.is_queued().then_some(waiter.request)
    }

    /// Ends a waiter that has timed out, and returns its request.
    pub(crate) fn take_timed_out(&mut self, now: Time) -> Option<Submitted> {
        let (_, position) = self.waiters.deadlines().next().filter(|(deadline, _)| *deadline <= now)?;
        Some(self.end(position).request)
    }

    /// The next time at which a request times out, or this member stops leaving an element for another member's client.
    pub(crate) fn next_timeout(&self) -> Option<Time> {
        let first = self.waiters.deadlines().next().map(|(deadline, _)| deadline);
        first.into_iter().chain(self.claims.deadline()).min()
    }

    /// When a pending entry next becomes idle enough for a queued pop, on the clock that expires keys.
    pub(crate) fn next_idle_ms(&self) -> Option<u64> {
        self.idle_timers.next_ms()
    }

    /// Records this member's estimate of the clock that expires keys. Call it before [`take_ready`](Self::take_ready).
    pub(crate) fn note_log_time(&mut self, log_ms: u64) {
        self.log_ms = log_ms;
        self.changed
            .extend(std::iter::from_fn(|| self.idle_timers.take_due(log_ms)).map(|(key, group)| (key, Some(group))));
    }

    /// Wakes all queued waiters, oldest first, except those for whose connection `stays` returns `true`.
    pub(crate) fn take_all(&mut self, stays: impl Fn(ConnectionId) -> bool) -> Vec<Packed> {
        let leaving =
            self.waiters.iter().filter(|(_, waiter)| waiter.state.is_queued() && !stays(waiter.request.connection));
        self.wake(leaving.map(|(position, _)| (position, None)).collect())
    }

    fn wake(&mut self, ready: BTreeMap<Position, Option<Vec<u8>>>) -> Vec<Packed> {
        ready.into_iter().map(|(position, narrowed)| self.dequeue(position, State::Woken, narrowed)).collect()
    }

    /// Takes a request out of its queues so that it can run again. `narrowed` replaces its arguments for this one run.
    fn dequeue(&mut self, position: Position, next: State, narrowed: Option<Vec<u8>>) -> Packed {
        let Waiter { request, wait, .. } = self.waiters.set_state(position, next);
        (request.clone(), narrowed.unwrap_or_else(|| wait.request.clone()))
    }

    fn end(&mut self, position: Position) -> Waiter {
        self.claims.release(position);
        let waiter = self.waiters.remove(position);
        for scope in waiter.scopes().filter(|_| waiter.wait.claim.is_some()) {
            if self.waiters.queues(scope).all(|queue| queue.min_idle_ms.is_none()) {
                self.idle_timers.set((scope.0, waiter.queue.consumer_group), None);
            }
        }
        // An element may have been reserved for this waiter, and not taken. So examine the next waiters.
        if waiter.state.is_underway() {
            self.note_changes(waiter.scopes().map(Some));
        }
        waiter
    }
}

/// Deciding which waiters get the data.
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
    pub(crate) fn note_changes(&mut self, keys: impl Iterator<Item = Option<Scope>>) {
        if self.has_pops() || self.has_readers() {
            let awaited = self.awaited(keys);
            self.changed.extend(awaited);
        }
    }

    /// Returns those of `keys` at which a waiter is queued, in the same order. A `None` stands for all keys.
    pub(crate) fn awaited(&self, keys: impl Iterator<Item = Option<Scope>>) -> Vec<Scope> {
        let mut awaited = Vec::new();
        for key in keys {
            match key {
                Some(key) => awaited.extend(self.waiters.queues(key).next().map(|_| key)),
                None => awaited.extend(self.waiters.keys().map(|key| (key, None))),
            }
        }
        awaited.dedup();
        awaited
    }

    /// Whether a pop is queued at `key`.
    pub(crate) fn has_pop_at(&self, key: KeyId) -> bool {
        self.waiters.queues((key, None)).any(|queue| queue.pops)
    }

    /// Wakes the waiters for which data has arrived, and returns their requests, oldest first.
    ///
    /// Also fails requests that have become invalid, such as an `XREADGROUP` whose consumer group was deleted.
    ///
    /// `defers_pops` is set while the leader's responses are overdue. This member may then disconnect its clients soon,
    /// and an element popped for one of them would be lost. So pops stay queued. A pop with a timeout still times out.
    /// If it has never found its keys empty, it runs instead.
    ///
    /// `may_claim` returns `true` for the connections whose pops are announced to the other members.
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
        // The null reply of a timeout means that the keys were empty. So a pop that has never found its keys empty runs
        // at its deadline instead of timing out. While pops are deferred, such a pop runs at once. The link to the
        // leader is slow then, so a pop that started at its deadline would get its reply long after the timeout, when
        // the client may be gone.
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

    /// Starts to enforce the timeouts of newly queued waiters, and announces the pops among them to the other members.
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
        // A pop is queued under each of its keys, and `has_empty_keys` reads all of them. So check each pop only once.
        let mut visited = BTreeSet::new();
        let groups = std::mem::take(&mut self.changed).into_iter().flat_map(|(key, group)| {
            let queued = self.waiters.queues((key, group)).map(|queue| queue.consumer_group);
            queued.chain(group).map(move |group| (key, group))
        });
        for (key, group) in BTreeSet::from_iter(groups) {
            let (mut oldest_rival, mut next_idle_ms) = (None, None);
            for queue in Vec::from_iter(self.waiters.queues((key, Some(group)))) {
                // A pop that was making way may time out normally once it has seen its keys empty.
                while let Some(first) = self.waiters.first_making_way(key, queue)
                    && visited.insert(first)
                    && self.waiters[first].has_empty_keys(keyspace)
                {
                    self.waiters.set_state(first, State::Queued { has_seen_empty: true, is_new: false });
                }
                if defers_pops && queue.pops {
                    self.deferred.insert((key, Some(group)));
                    continue;
                }
                if queue.min_idle_ms.is_some() {
                    let due_ms = self.examine_idle(key, queue, ExaminedState::Applied, keyspace, &mut wakeups);
                    next_idle_ms = next_idle_ms.into_iter().chain(due_ms).min();
                    continue;
                }
                let Some(unserved) = self.examine(key, queue, ExaminedState::Applied, keyspace, &mut wakeups) else {
                    continue;
                };
                // If an element is being left for another member's client, find the oldest such client, so that
                // `Claims` can limit the wait for it.
                oldest_rival = oldest_rival.or(self.claims.rivals(key, group).next().filter(|_| unserved.has_yielded));
                // Announce the pop again, because its earlier claim may have been lost or dropped.
                let Waiter { request, wait, since, .. } = &self.waiters[unserved.position];
                if may_claim(request.connection) {
                    self.claims.claim(unserved.position, *since, wait, now);
                }
            }
            self.claims.note_yielding((key, group), oldest_rival, now);
            self.idle_timers.set((key, group), next_idle_ms);
        }
        wakeups
    }

    /// The number of readers that are queued at `keys`.
    pub(crate) fn count_readers(&self, keys: &[Scope]) -> usize {
        self.reader_queues(keys).map(|(key, queue)| self.waiters.queued(key, queue).count()).sum()
    }

    fn reader_queues(&self, keys: &[Scope]) -> impl Iterator<Item = (KeyId, Queue)> {
        keys.iter().flat_map(|scope| self.waiters.queues(*scope).filter(|queue| !queue.pops).map(|it| (scope.0, it)))
    }

    /// Wakes the readers at `keys` that have data. The caller must run them at once.
    pub(crate) fn take_readers(&mut self, keys: &[Scope], keyspace: &Keyspace) -> Vec<Packed> {
        let mut wakeups = Wakeups::default();
        for (key, queue) in self.reader_queues(keys) {
            self.examine(key, queue, ExaminedState::Applied, keyspace, &mut wakeups);
        }
        self.wake(wakeups.ready)
    }

    /// The queues of pops at `key`.
    pub(crate) fn pop_queues(&self, key: Scope) -> Vec<Queue> {
        self.waiters.queues(key).filter(|queue| queue.pops).collect()
    }

    /// During a trial, takes the oldest pop of `queue` that gets an element or must fail. In the second case, the error
    /// is returned with the pop. The caller must run the pop immediately, and add it to
    /// [`Served`](super::served::Served).
    pub(crate) fn take_pop(
        &mut self,
        (key, _): Scope,
        queue: Queue,
        keyspace: &Keyspace,
    ) -> Option<(Packed, Option<Error>)> {
        assert!(queue.pops, "only pops are served in a trial");
        let mut wakeups = Wakeups::default();
        // Skip a missing list or sorted set. A pop in this queue may have an element at another of its keys, but the
        // other key's queue decides who gets that element. A missing stream is examined, because it makes `XREADGROUP`
        // fail.
        if queue.min_idle_ms.is_some() {
            self.examine_idle(key, queue, ExaminedState::Trial, keyspace, &mut wakeups);
        } else if queue.kind == Group::Stream || keyspace.has_key(key) {
            self.examine(key, queue, ExaminedState::Trial, keyspace, &mut wakeups);
        }
        if let Some((position, error)) = wakeups.failed.pop_first() {
            return Some((self.dequeue(position, State::AwaitingCommit, None), Some(error)));
        }
        let (position, narrowed) = wakeups.ready.pop_first()?;
        Some((self.dequeue(position, State::AwaitingCommit, narrowed), None))
    }

    /// Walks one queue from its oldest waiter, and adds those that get data or fail to `wakeups`. This applies the rule
    /// in the module's documentation.
    ///
    /// In a queue of pops, the walk ends at the first one that gets nothing, which is returned. So the cost of a push
    /// does not depend on the number of blocked pops.
    fn examine(
        &self,
        key: KeyId,
        queue: Queue,
        examined: ExaminedState,
        keyspace: &Keyspace,
        wakeups: &mut Wakeups,
    ) -> Option<Unserved> {
        let mut rivals = self.claims.rivals(key, queue.consumer_group).peekable();
        // A trial already shows the effect of the pops in the log. Reserving elements for them would count them twice.
        let has_popped = |position| examined == ExaminedState::Trial && self.is_logged(position);
        let mut reserving = self.waiters.reserving(key, queue).filter(|position| !has_popped(*position)).peekable();
        // `for_local` counts the elements that go to older pops at this member, and `for_rivals` the elements that are
        // left for older pops at other members. `empty_read` is the last reader's request that found no data.
        let (mut for_local, mut for_rivals, mut empty_read) = (0, 0, None);
        for position in self.waiters.queued(key, queue) {
            if examined == ExaminedState::Trial && wakeups.ready.len() + wakeups.failed.len() > 0 {
                break;
            }
            let waiter = &self.waiters[position];
            // Skip a waiter that was already decided under another of its keys, and a reader whose arguments equal
            // those of the last reader that found no data.
            let is_woken = wakeups.ready.contains_key(&position);
            if is_woken || wakeups.failed.contains_key(&position) || empty_read == Some(&waiter.wait.request) {
                // A woken pop may take its element from this key, so count it. If the pop uses another of its keys,
                // this key is examined again when the pop ends.
                for_local += usize::from(is_woken && queue.pops);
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
            while for_local + for_rivals < count && reserving.next_if(|older| *older < position).is_some() {
                for_local += 1;
            }
            while queue.pops
                && for_local + for_rivals < count
                && rivals.next_if(|(since, _)| *since < waiter.since).is_some()
            {
                for_rivals += 1;
            }
            if for_local + for_rivals < count {
                for_local += usize::from(queue.pops);
                wakeups.ready.insert(position, supply.narrowed);
                continue;
            }
            wakeups.waiting.insert(position, supply);
            if queue.pops {
                return Some(Unserved { position, has_yielded: for_local < count });
            }
            empty_read = Some(&waiter.wait.request);
        }
        None
    }

    /// Like [`examine`](Self::examine), for a queue that waits for idle entries. Returns the time at which its first
    /// remaining pop gets one, unless that depends on the result of a running pop.
    fn examine_idle(
        &self,
        key: KeyId,
        queue: Queue,
        examined: ExaminedState,
        keyspace: &Keyspace,
        wakeups: &mut Wakeups,
    ) -> Option<u64> {
        let is_trial = examined == ExaminedState::Trial;
        let (now_ms, until_ms) =
            if is_trial { (keyspace.time_ms(), keyspace.time_ms()) } else { (self.log_ms, u64::MAX) };
        let count = |position| self.waiters[position].wait.claim.map_or(0, |claim| claim.count);
        let mut queued = self.waiters.queued(key, queue).peekable();
        let (args, _) = unpack(&self.waiters[*queued.peek()?].wait.request).expect("this process packed the request");
        let mut times = keyspace.claim_times(&args, key, until_ms);
        // The entries that go to the pops ahead. One that only checks is behind.
        let ahead = self.waiters.reserving(key, queue).filter(|it| self.waiters[*it].state != State::Checking);
        let mut taken = ahead.map(count).fold(0, usize::saturating_add);
        for position in queued.filter(|position| !wakeups.failed.contains_key(position)) {
            if taken == usize::MAX {
                break;
            }
            let (_, due_ms) = times.by_ref().enumerate().find(|(at, due_ms)| *at == taken || *due_ms > now_ms)?;
            if due_ms > now_ms {
                return Some(due_ms);
            }
            wakeups.ready.entry(position).or_default();
            taken = if is_trial || count(position) == usize::MAX { usize::MAX } else { count(position) - 1 };
        }
        None
    }

    /// Whether a waiter is a new pop that had an element at its admission, and has been put into the log since. A trial
    /// then no longer sees that element, so it need not be reserved. For a pop that was admitted without an element,
    /// the result is always `false`: that pop may have taken nothing, so an element must stay reserved for it.
    fn is_logged(&self, position: Position) -> bool {
        let state = self.waiters[position].state;
        matches!(state, State::Running { admission_epoch: Some(epoch) } if epoch < self.log_epoch)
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
