//! Blocking requests that wait for data, such as a `BLPOP` on an empty list.
//!
//! Waiting requests are not replicated. They stand in a *line* at each of their keys, and leave it in three ways:
//!
//! - The leader [serves](super::served) a pop of its own clients in the trial of the write that makes its key ready.
//! - Any member answers an `XREAD` while it applies the entry that adds to the stream.
//! - Any other request is *woken* once an applied entry has changed its key. It runs again like a new one, so its pop
//!   goes through the log. If it finds nothing, it goes back to its old place.
//!
//! A pop runs only if there is an element for it and for each older one: those in line, those that are running, and
//! the [claims](super::claims) of other members. Otherwise a new pop [only looks](Submitted::only_looks), and joins the line.
//!
//! A connection has at most one blocking request, because the server holds back later requests until that one is
//! answered.

use std::collections::{BTreeMap, BTreeSet};

use super::claims::{Claims, GroupId, group_id};
use super::replies::Replies;
use super::request::{ConnectionId, Packed, Submitted};
use crate::redis::database::split_prefix;
use crate::redis::keyspace::streams::reading::XreadArgs;
use crate::redis::keyspace::waiting::{BlockingRequest, KeyId, has_destination};
use crate::redis::reply::Shape;
use crate::redis::{Error, Keyspace, Kind, Spec, unpack};
use leasekv::consensus::{Index, Time};

/// A request's position in the queue. Earlier requests have lower numbers.
type Position = u64;

/// Whether a request may have to wait for data. `XREAD` and `XREADGROUP` do so only with the option `BLOCK`. `args` may
/// have the prefix of a database.
pub(crate) fn may_wait(spec: &Spec, args: &[&[u8]]) -> bool {
    let has_option = || XreadArgs::parse(split_prefix(args).1).is_ok_and(|reading| reading.timeout.is_some());
    spec.may_block() && (spec.group != "stream" || has_option())
}

/// What the requests at a key have in common that compete for the same elements.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Line {
    /// The type of value that they wait for, as the `group` of their commands.
    kind: &'static str,
    group: GroupId,
    /// `false` for `XREAD`, which leaves the data to the others.
    pops: bool,
}

impl Line {
    const FIRST: Line = Line { kind: "", group: 0, pops: false };

    fn of(spec: &Spec, wait: &BlockingRequest) -> Line {
        Line { kind: spec.group, group: group_id(&wait.group), pops: spec.kind == Kind::Write }
    }
}

/// The findings of one look at the changed keys.
#[derive(Default)]
struct Round {
    /// The requests to wake, each with the arguments that replace its own, if any.
    ready: BTreeMap<Position, Option<Vec<u8>>>,
    failed: BTreeMap<Position, Error>,
    /// The [supply](Waiter::supply) of the other examined requests, which may come up again under another key.
    waiting: BTreeMap<Position, (usize, Option<Vec<u8>>)>,
}

#[derive(Debug)]
struct Waiter {
    request: Submitted,
    wait: BlockingRequest,
    line: Line,
    until: Time,
    /// It tells the request's age to other members: see [`Claims::since`].
    since: Index,
    /// Whether it has found its keys empty. Otherwise it has only made way for older pops.
    has_found_nothing: bool,
}

impl Waiter {
    /// Returns how many such requests could be served now, and the request without its keys of other types, if it has any.
    fn supply(&self, keyspace: &Keyspace) -> Result<(usize, Option<Vec<u8>>), Error> {
        let (args, _) = unpack(&self.wait.request).expect("this process packed the request");
        let narrowed = keyspace.narrowed(self.request.spec, &args, self.has_found_nothing);
        let packed = narrowed.as_ref().unwrap_or(&self.wait.request);
        let supply = keyspace.servable_clients(self.request.spec, &unpack(packed).expect("it was just packed").0)?;
        Ok((supply, narrowed))
    }
}

/// A request that is not in line, and has no reply yet.
#[derive(Debug)]
struct Running {
    position: Position,
    wait: BlockingRequest,
    line: Line,
    has_waited: bool,
    /// For a new pop that has an element: how often all requests had been logged when it came.
    admitted_in: Option<u64>,
}

/// The blocking requests that wait for a change of their keys.
#[derive(Debug, Default)]
pub(crate) struct Blocked {
    /// The queue position and arrival time of each connection's latest blocking request. They are kept here so that a
    /// request that wakes up but finds no data can return to its old place, with its old deadline.
    positions: BTreeMap<ConnectionId, (Position, Time, Index)>,
    last_position: Position,
    running: BTreeMap<ConnectionId, Running>,
    /// The running pops that have yet to take their element, by their lines.
    underway: BTreeMap<(KeyId, Line), BTreeMap<Position, ConnectionId>>,
    /// How often a leader has put all queued requests into the log.
    loggings: u64,
    /// The errors for cancelled requests, which get them unless they are under way and find data.
    pub refusals: BTreeMap<ConnectionId, Error>,
    waiters: BTreeMap<Position, Waiter>,
    /// How many of the waiters pop.
    pops: usize,
    by_key: BTreeSet<(KeyId, Line, Position)>,
    /// The part of `by_key` that has not [found its keys empty](Waiter::has_found_nothing).
    making_way: BTreeSet<(KeyId, Line, Position)>,
    by_timeout: BTreeSet<(Time, Position)>,
    /// The keys that may have changed. Requests that are blocked on them must be checked again.
    changed: BTreeSet<KeyId>,
    /// The changed keys whose pops are checked only when pops are no longer deferred.
    deferred: BTreeSet<KeyId>,
    pub claims: Claims,
    /// The requests that have begun to wait since the keys were last checked. They cannot time out before that.
    newcomers: Vec<Position>,
}

/// Arrivals and departures.
impl Blocked {
    pub(crate) fn len(&self) -> usize {
        self.waiters.len()
    }

    #[cfg(test)]
    pub(crate) fn running(&self) -> usize {
        self.running.len()
    }

    /// Assigns the next queue position to a new blocking request.
    pub(crate) fn assign_position(&mut self, request: &Submitted, applied: Index) {
        self.last_position += 1;
        self.refusals.remove(&request.connection);
        self.end_run(request.connection);
        let since = self.claims.since(applied);
        self.positions.insert(request.connection, (self.last_position, request.arrived_at, since));
    }

    /// Records the pop that has just got its position. Returns whether it must only look, because the keys have no
    /// element for it. One without rivals runs all the same if it `prefers_log`.
    pub(crate) fn admit(
        &mut self,
        request: &Submitted,
        args: &[&[u8]],
        wait: BlockingRequest,
        prefers_log: bool,
        keyspace: &Keyspace,
    ) -> bool {
        let (line, supply) =
            (Line::of(request.spec, &wait), keyspace.servable_clients(request.spec, args).unwrap_or(0));
        let older_at = |&key: &KeyId| {
            let local = self.waiting_in(key, line).map(drop);
            let others = local.chain(self.claims.rivals(key, line.group).map(drop)).take(supply.max(1)).count();
            others + self.underway.get(&(key, line)).map_or(0, BTreeMap::len)
        };
        let older: usize = wait.keys.iter().map(older_at).sum();
        let admitted_in = (supply > older).then_some(self.loggings);
        let running = Running { position: self.last_position, wait, line, has_waited: false, admitted_in };
        self.begin_run(request.connection, running, true);
        supply <= older && (older > 0 || !prefers_log)
    }

    /// Records that all running pops are in the log, so that a later trial sees what they have taken.
    pub(crate) fn note_all_logged(&mut self) {
        self.loggings += 1;
    }

    fn begin_run(&mut self, connection: ConnectionId, running: Running, is_underway: bool) {
        for key in running.wait.keys.iter().filter(|_| is_underway && running.line.pops) {
            self.underway.entry((*key, running.line)).or_default().insert(running.position, connection);
        }
        self.running.insert(connection, running);
    }

    /// Records that a connection's request no longer runs. What it has left in its keys goes to the next ones.
    pub(super) fn note_ended(&mut self, connection: ConnectionId) {
        self.end_run(connection);
    }

    fn end_run(&mut self, connection: ConnectionId) -> Option<Running> {
        let running = self.running.remove(&connection)?;
        for key in &running.wait.keys {
            if let Some(line) = self.underway.get_mut(&(*key, running.line)) {
                line.remove(&running.position);
                if line.is_empty() {
                    self.underway.remove(&(*key, running.line));
                }
            }
        }
        self.note_changes(running.wait.keys.iter().copied().map(Some));
        Some(running)
    }

    /// Whether the connection's latest blocking request has not been cancelled.
    pub(crate) fn is_wanted(&self, connection: ConnectionId) -> bool {
        self.positions.contains_key(&connection)
    }

    /// Cancels a connection's wait. Returns its waiting request, if any.
    pub(crate) fn cancel(&mut self, connection: ConnectionId) -> Option<Submitted> {
        let (position, ..) = self.positions.remove(&connection)?;
        self.claims.release(position);
        self.end_run(connection);
        Some(self.remove(position)?.request)
    }

    pub(crate) fn has(&self, connection: ConnectionId) -> bool {
        let position = self.positions.get(&connection);
        position.is_some_and(|(position, ..)| self.waiters.contains_key(position))
    }

    /// Handles the reply to a command such as `BLPOP`. If the command found no data and has not been
    /// cancelled, puts the request in the wait queue and returns `true`.
    pub(crate) fn note_run(&mut self, request: Submitted, wait: BlockingRequest, reply: Shape) -> bool {
        let running = self.end_run(request.connection);
        // A key of another type is an error only when the request arrives. Later it is just a key without data.
        let has_waited = running.as_ref().is_some_and(|it| it.has_waited);
        let is_empty = reply == Shape::Null
            || has_waited && !has_destination(request.spec) && wait.group.is_empty() && reply == Shape::WrongType;
        let wait = running.map_or(wait, |it| it.wait);
        let Some(&(position, arrived_at, since)) = self.positions.get(&request.connection) else {
            return false;
        };
        if !is_empty {
            self.claims.release(position);
            return false;
        }
        let until = if wait.timeout.is_zero() { Time::NEVER } else { arrived_at + wait.timeout };
        let has_found_nothing = !request.only_looks;
        let (line, request) = (Line::of(request.spec, &wait), Submitted { only_looks: false, ..request });
        // The keys may have data: the request has only looked, or later requests of its entry have added some.
        self.changed.extend(&wait.keys);
        self.by_key.extend(wait.keys.iter().map(|key| (*key, line, position)));
        self.making_way.extend(wait.keys.iter().filter(|_| !has_found_nothing).map(|key| (*key, line, position)));
        self.newcomers.push(position);
        self.pops += usize::from(line.pops);
        self.waiters.insert(position, Waiter { request, wait, line, until, since, has_found_nothing });
        true
    }

    fn remove(&mut self, position: Position) -> Option<Waiter> {
        let waiter = self.waiters.remove(&position)?;
        for key in &waiter.wait.keys {
            self.by_key.remove(&(*key, waiter.line, position));
            self.making_way.remove(&(*key, waiter.line, position));
        }
        self.by_timeout.remove(&(waiter.until, position));
        self.pops -= usize::from(waiter.line.pops);
        Some(waiter)
    }

    /// Removes a request so that it can run again. `narrowed` replaces its arguments for this one run. It
    /// `is_underway` unless it runs at once.
    fn wake(&mut self, position: Position, narrowed: Option<Vec<u8>>, is_underway: bool) -> Option<Packed> {
        let Waiter { request, wait, line, .. } = self.remove(position)?;
        let args = narrowed.unwrap_or_else(|| wait.request.clone());
        self.begin_run(
            request.connection,
            Running { position, wait, line, has_waited: true, admitted_in: None },
            is_underway,
        );
        Some((request, args))
    }

    /// Removes and returns all requests but those of the connections that `stays` selects, oldest first.
    pub(crate) fn take_all(&mut self, stays: impl Fn(ConnectionId) -> bool) -> Vec<Packed> {
        let leaving = self.waiters.iter().filter(|(_, waiter)| !stays(waiter.request.connection));
        let leaving: Vec<Position> = leaving.map(|(position, _)| *position).collect();
        leaving.into_iter().filter_map(|position| self.wake(position, None, true)).collect()
    }

    /// Removes and returns a request that has timed out.
    pub(crate) fn take_timed_out(&mut self, now: Time) -> Option<Submitted> {
        let &(_, position) = self.by_timeout.first().filter(|(until, _)| *until <= now)?;
        self.claims.release(position);
        Some(self.remove(position)?.request)
    }

    /// The time at which the next request times out, or stops leaving an element to another member.
    pub(crate) fn next_timeout(&self) -> Option<Time> {
        self.by_timeout.first().map(|(until, _)| *until).into_iter().chain(self.claims.deadline()).min()
    }
}

/// Who gets the data.
impl Blocked {
    pub(crate) fn has_pops(&self) -> bool {
        self.pops > 0
    }

    pub(crate) fn has_readers(&self) -> bool {
        self.waiters.len() > self.pops
    }

    /// Whether some requests must be checked again.
    pub(crate) fn has_changes(&self) -> bool {
        !self.changed.is_empty()
    }

    /// Marks keys as changed, so that requests blocked on them are checked again. A `None` marks all keys.
    pub(crate) fn note_changes(&mut self, keys: impl Iterator<Item = Option<KeyId>>) {
        if !self.waiters.is_empty() {
            let awaited = self.awaited(keys);
            self.changed.extend(awaited);
        }
    }

    /// Those of `keys` at which requests wait, in the same order. A `None` stands for all keys.
    pub(crate) fn awaited(&self, keys: impl Iterator<Item = Option<KeyId>>) -> Vec<KeyId> {
        let mut awaited = Vec::new();
        for key in keys {
            match key {
                Some(key) => awaited.extend(self.lines(key).next().map(|_| key)),
                None => awaited.extend(self.by_key.iter().map(|(key, ..)| *key)),
            }
        }
        awaited.dedup();
        awaited
    }

    /// Whether a pop waits at `key`.
    pub(crate) fn has_pop_at(&self, key: KeyId) -> bool {
        self.lines(key).any(|line| line.pops)
    }

    fn lines(&self, key: KeyId) -> impl Iterator<Item = Line> {
        let line_from = move |start| self.by_key.range(start..).next().filter(|it| it.0 == key).map(|it| it.1);
        std::iter::successors(line_from((key, Line::FIRST, 0)), move |line| line_from((key, *line, Position::MAX)))
    }

    fn waiting_in(&self, key: KeyId, line: Line) -> impl Iterator<Item = Position> {
        self.by_key.range((key, line, 0)..=(key, line, Position::MAX)).map(|(.., position)| *position)
    }

    /// Removes and returns the blocked requests for which data has arrived, oldest first.
    ///
    /// Also fails requests that have become invalid, such as an `XREADGROUP` whose consumer group was deleted.
    ///
    /// With `defers_pops`, requests that pop stay blocked. Those with a timeout still time out, or run if they have only made way.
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
        for position in std::mem::take(&mut self.newcomers) {
            self.note_if_empty(position, keyspace);
            let Some(waiter) = self.waiters.get(&position) else { continue };
            self.by_timeout.insert((waiter.until, position));
            if waiter.line.pops && may_claim(waiter.request.connection) {
                self.claims.claim(position, waiter.since, &waiter.wait, now);
            }
        }
        self.claims.drop_overdue(now);
        self.changed.extend(self.claims.freed.drain(..));
        if !defers_pops {
            self.changed.append(&mut self.deferred);
        }
        let mut round = Round::default();
        // A pop comes up under each of its keys, and a check visits all of them.
        let mut checked = BTreeSet::new();
        for key in std::mem::take(&mut self.changed) {
            let mut left_for = None;
            for line in Vec::from_iter(self.lines(key)) {
                while let Some(&(.., first)) = self.making_way.range((key, line, 0)..=(key, line, Position::MAX)).next()
                    && checked.insert(first)
                    && self.note_if_empty(first, keyspace)
                {}
                if defers_pops && line.pops {
                    self.deferred.insert(key);
                    continue;
                }
                let Some((position, has_yielded)) = self.examine(key, line, false, keyspace, &mut round) else {
                    continue;
                };
                let oldest = self.claims.rivals(key, line.group).next().filter(|_| has_yielded);
                left_for = left_for.into_iter().chain(oldest).min();
                // Its first claim may have been lost or dropped.
                let Waiter { request, wait, since, .. } = &self.waiters[&position];
                if may_claim(request.connection) {
                    self.claims.claim(position, *since, wait, now);
                }
            }
            self.claims.honour(key, left_for, now);
        }
        // A timeout would claim that the keys were empty. So a pop that has never found them empty runs first.
        // Over a late link it runs at once, because a reply long after the timeout may find its client gone.
        let is_due = |until| until <= now || defers_pops && until != Time::NEVER;
        for &(_, position) in self.by_timeout.iter().take_while(|(until, _)| is_due(*until)) {
            let waiter = &self.waiters[&position];
            if !waiter.has_found_nothing
                && let Ok((1.., narrowed)) = waiter.supply(keyspace)
            {
                round.ready.insert(position, narrowed);
            }
        }
        for (position, error) in round.failed {
            let Waiter { request, .. } = self.remove(position).expect("it was just examined");
            self.claims.release(position);
            replies.add(request.connection, request.protocol, |reply| reply.error(&error));
        }
        round.ready.into_iter().filter_map(|(position, narrowed)| self.wake(position, narrowed, true)).collect()
    }

    /// If a pop has so far only made way and its keys are empty now, records that and returns `true`.
    fn note_if_empty(&mut self, position: Position, keyspace: &Keyspace) -> bool {
        let is_empty = |it: &&mut Waiter| !it.has_found_nothing && matches!(it.supply(keyspace), Ok((0, _)));
        let Some(waiter) = self.waiters.get_mut(&position).filter(is_empty) else { return false };
        waiter.has_found_nothing = true;
        for key in &waiter.wait.keys {
            self.making_way.remove(&(*key, waiter.line, position));
        }
        true
    }

    /// The number of `XREAD`s that wait at `keys`.
    pub(crate) fn count_readers(&self, keys: &[KeyId]) -> usize {
        let at = |&key: &KeyId| self.lines(key).filter(|it| !it.pops).flat_map(|it| self.waiting_in(key, it)).count();
        keys.iter().map(at).sum()
    }

    /// Removes and returns the `XREAD`s at `keys` that have data. The caller must run them at once.
    pub(crate) fn take_readers(&mut self, keys: &[KeyId], keyspace: &Keyspace) -> Vec<Packed> {
        let mut round = Round::default();
        for &key in keys {
            for line in self.lines(key).filter(|line| !line.pops) {
                self.examine(key, line, false, keyspace, &mut round);
            }
        }
        round.ready.into_iter().filter_map(|(position, narrowed)| self.wake(position, narrowed, false)).collect()
    }

    /// The lines of pops at `key`.
    pub(crate) fn pop_lines(&self, key: KeyId) -> Vec<Line> {
        self.lines(key).filter(|line| line.pops).collect()
    }

    /// Removes and returns the pop in a line whose turn it is in a trial, with its error if it must fail. The caller
    /// must run it at once.
    pub(crate) fn take_pop(&mut self, key: KeyId, line: Line, keyspace: &Keyspace) -> Option<(Packed, Option<Error>)> {
        let mut round = Round::default();
        // An element in a pop's other key goes by the line there. A stream that is gone ends the wait.
        if line.kind == "stream" || keyspace.has_key(key) {
            self.examine(key, line, true, keyspace, &mut round);
        }
        let failed = round.failed.pop_first().map(|(position, error)| (position, None, Some(error)));
        let (position, narrowed, error) = failed.or_else(|| round.ready.pop_first().map(|it| (it.0, it.1, None)))?;
        Some((self.wake(position, narrowed, false)?, error))
    }

    /// Decides which requests in one line at `key` are woken or fail, or only the first one `in_trial`. Requests that
    /// pop are examined only up to the first one that gets nothing. Returns that one, and whether it leaves an element
    /// to another member's client.
    fn examine(
        &self,
        key: KeyId,
        line: Line,
        in_trial: bool,
        keyspace: &Keyspace,
        round: &mut Round,
    ) -> Option<(Position, bool)> {
        let mut rivals = self.claims.rivals(key, line.group).peekable();
        let has_popped = |id| in_trial && self.running[id].admitted_in.is_some_and(|it| it < self.loggings);
        let underway = self.underway.get(&(key, line)).into_iter().flatten();
        let mut underway = underway.filter(|(_, id)| !has_popped(*id)).map(|(position, _)| position).peekable();
        let (mut taken, mut left, mut unserved) = (0, 0, None);
        for position in self.waiting_in(key, line) {
            if in_trial && round.ready.len() + round.failed.len() > 0 {
                break;
            }
            let waiter = &self.waiters[&position];
            // Skip a request that was decided under another of its keys, or equals one that has just found no data.
            let is_woken = round.ready.contains_key(&position);
            if is_woken || round.failed.contains_key(&position) || unserved == Some(&waiter.wait.request) {
                // It may pop from this key. If it does not, the key is examined again when it ends.
                taken += usize::from(is_woken && line.pops);
                continue;
            }
            let (supply, narrowed) = match round.waiting.remove(&position).map_or_else(|| waiter.supply(keyspace), Ok) {
                Ok(found) => found,
                Err(error) => {
                    round.failed.insert(position, error);
                    continue;
                }
            };
            while taken + left < supply && underway.next_if(|older| **older < position).is_some() {
                taken += 1;
            }
            while line.pops && taken + left < supply && rivals.next_if(|(since, _)| *since < waiter.since).is_some() {
                left += 1;
            }
            if taken + left < supply {
                taken += usize::from(line.pops);
                round.ready.insert(position, narrowed);
                continue;
            }
            round.waiting.insert(position, (supply, narrowed));
            if line.pops {
                return Some((position, taken < supply));
            }
            unserved = Some(&waiter.wait.request);
        }
        None
    }

    /// The connections of the oldest `count` pops that have waited for a value of this `kind` at `key`.
    pub(super) fn oldest_pops(&self, key: KeyId, kind: &'static str, count: usize) -> Vec<ConnectionId> {
        let line = Line { kind, group: group_id(b""), pops: true };
        let waiting = self.waiting_in(key, line).map(|position| (position, self.waiters[&position].request.connection));
        let underway = self.underway.get(&(key, line)).into_iter().flatten().map(|(position, id)| (*position, *id));
        let woken = underway.filter(|(_, connection)| self.running[connection].has_waited);
        let oldest = BTreeMap::from_iter(waiting.take(count).chain(woken.take(count)));
        oldest.into_values().take(count).collect()
    }
}

#[cfg(test)]
impl Blocked {
    /// Names an index that disagrees with the requests, if there is one.
    pub(crate) fn inconsistency(&self) -> Option<&'static str> {
        let waiters = || self.waiters.iter().map(|(position, it)| (*position, it));
        let places = || waiters().flat_map(|(at, it)| it.wait.keys.iter().map(move |key| (*key, it.line, at)));
        let making_way = places().filter(|(.., at)| !self.waiters[at].has_found_nothing);
        let timed = waiters().filter(|(at, _)| !self.newcomers.contains(at)).map(|(at, it)| (it.until, at));
        let is_at = |id, at| self.positions.get(&id).is_some_and(|it| it.0 == at);
        let is_running = |(at, id): (&Position, _)| self.running.get(id).is_some_and(|it| it.position == *at);
        let checks = [
            (self.by_key == places().collect(), "by_key"),
            (self.making_way == making_way.collect(), "making_way"),
            (self.by_timeout == timed.collect(), "by_timeout"),
            (self.pops == waiters().filter(|(_, it)| it.line.pops).count(), "pops"),
            (waiters().all(|(at, it)| is_at(it.request.connection, at)), "positions"),
            (self.running.iter().all(|(id, it)| is_at(*id, it.position) && !self.has(*id)), "running"),
            (self.underway.values().flatten().all(is_running), "underway"),
        ];
        checks.into_iter().find(|(holds, _)| !holds).map(|(_, name)| name)
    }
}
