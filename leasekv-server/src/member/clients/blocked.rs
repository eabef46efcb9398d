//! Blocking requests that wait for data, such as a `BLPOP` on an empty list.
//!
//! Waiting requests are not replicated. When an applied entry changes a key, the requests blocked on that key are
//! *woken*, oldest first. A woken request runs again like a new one, so its pop goes through the log. If another client
//! gets the element first, the request goes back to its old place in the queue.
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
use crate::redis::{Error, Keyspace, Spec, unpack};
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
struct Line {
    /// The type of value that they wait for, as the `group` of their commands.
    kind: &'static str,
    group: GroupId,
    /// `false` for `XREAD`, which leaves the data to the others.
    pops: bool,
}

impl Line {
    const FIRST: Line = Line { kind: "", group: 0, pops: false };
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
    /// The applied index when the request arrived. It tells its age to other members.
    since: Index,
}

impl Waiter {
    /// Returns how many such requests could be served now, and the request without its keys of other types, if it has any.
    fn supply(&self, keyspace: &Keyspace) -> Result<(usize, Option<Vec<u8>>), Error> {
        let (args, _) = unpack(&self.wait.request).expect("this process packed the request");
        let narrowed = keyspace.without_other_types(self.request.spec, &args);
        let packed = narrowed.as_ref().unwrap_or(&self.wait.request);
        let supply = keyspace.servable_clients(self.request.spec, &unpack(packed).expect("it was just packed").0)?;
        Ok((supply, narrowed))
    }
}

/// The blocking requests that wait for a change of their keys.
#[derive(Debug, Default)]
pub(crate) struct Blocked {
    /// The queue position and arrival time of each connection's latest blocking request. They are kept here so that a
    /// request that wakes up but finds no data can return to its old place, with its old deadline.
    positions: BTreeMap<ConnectionId, (Position, Time, Index)>,
    last_position: Position,
    /// The woken requests that are running again, as they were while they waited.
    woken: BTreeMap<ConnectionId, BlockingRequest>,
    /// The errors for cancelled requests, which get them unless they are under way and find data.
    pub refusals: BTreeMap<ConnectionId, Error>,
    waiters: BTreeMap<Position, Waiter>,
    by_key: BTreeSet<(KeyId, Line, Position)>,
    by_timeout: BTreeSet<(Time, Position)>,
    /// The keys that may have changed. Requests that are blocked on them must be checked again.
    changed: BTreeSet<KeyId>,
    /// The changed keys whose pops are checked only when pops are no longer deferred.
    deferred: BTreeSet<KeyId>,
    /// The keys that a woken request, such as a `BLPOP`, is about to pop from, each with the pop's expected log index.
    ///
    /// Reads of these keys wait for the pop. In Redis, no read can run between a push and the pop that it triggers.
    pub popping: BTreeMap<KeyId, Index>,
    pub claims: Claims,
    /// The requests that have begun to wait in this turn, and may have to be announced as claims.
    newcomers: Vec<Position>,
}

impl Blocked {
    pub(crate) fn len(&self) -> usize {
        self.waiters.len()
    }

    /// Assigns the next queue position to a new blocking request.
    pub(crate) fn assign_position(&mut self, request: &Submitted, applied: Index) {
        self.last_position += 1;
        self.refusals.remove(&request.connection);
        self.woken.remove(&request.connection);
        self.positions.insert(request.connection, (self.last_position, request.arrived_at, applied));
    }

    /// Whether the connection's latest blocking request has not been cancelled.
    pub(crate) fn is_wanted(&self, connection: ConnectionId) -> bool {
        self.positions.contains_key(&connection)
    }

    /// Cancels a connection's wait. Returns its waiting request, if any.
    pub(crate) fn cancel(&mut self, connection: ConnectionId) -> Option<Submitted> {
        let (position, ..) = self.positions.remove(&connection)?;
        self.claims.release(position);
        // A woken request may never run now, so its element must go to the next one.
        if let Some(wait) = self.woken.remove(&connection) {
            self.note_changes(wait.keys.into_iter().map(Some));
        }
        Some(self.remove(position)?.request)
    }

    pub(crate) fn has(&self, connection: ConnectionId) -> bool {
        let position = self.positions.get(&connection);
        position.is_some_and(|(position, ..)| self.waiters.contains_key(position))
    }

    /// Handles the reply to a command such as `BLPOP`. If the command found no data and has not been
    /// cancelled, puts the request in the wait queue and returns `true`.
    pub(crate) fn note_run(&mut self, request: Submitted, wait: BlockingRequest, reply: Shape) -> bool {
        // A key of another type is an error only when the request arrives. Later it is just a key without data.
        let woken = self.woken.remove(&request.connection);
        let is_empty = reply == Shape::Null
            || woken.is_some() && !has_destination(request.spec) && wait.group.is_empty() && reply == Shape::WrongType;
        let wait = woken.unwrap_or(wait);
        // This command may have left data in its keys, so recheck the other requests that are blocked on them.
        self.note_changes(wait.keys.iter().copied().map(Some));
        let Some(&(position, arrived_at, since)) = self.positions.get(&request.connection) else {
            return false;
        };
        if !is_empty {
            self.claims.release(position);
            return false;
        }
        let until = if wait.timeout.is_zero() { Time::NEVER } else { arrived_at + wait.timeout };
        let line = Line { kind: request.spec.group, group: group_id(&wait.group), pops: request.is_write() };
        self.by_key.extend(wait.keys.iter().map(|key| (*key, line, position)));
        self.by_timeout.insert((until, position));
        self.newcomers.extend(request.is_write().then_some(position));
        self.waiters.insert(position, Waiter { request, wait, line, until, since });
        true
    }

    fn remove(&mut self, position: Position) -> Option<Waiter> {
        let waiter = self.waiters.remove(&position)?;
        for key in &waiter.wait.keys {
            self.by_key.remove(&(*key, waiter.line, position));
        }
        self.by_timeout.remove(&(waiter.until, position));
        Some(waiter)
    }

    /// Removes a request so that it can run again. `narrowed` replaces its arguments for this one run.
    fn wake(&mut self, position: Position, narrowed: Option<Vec<u8>>) -> Option<Packed> {
        let Waiter { request, wait, .. } = self.remove(position)?;
        let args = narrowed.unwrap_or_else(|| wait.request.clone());
        self.woken.insert(request.connection, wait);
        Some((request, args))
    }

    /// Marks keys as changed, so that requests blocked on them are checked again. A `None` marks all keys.
    pub(crate) fn note_changes(&mut self, keys: impl Iterator<Item = Option<KeyId>>) {
        if self.waiters.is_empty() {
            return;
        }
        for key in keys {
            let Some(key) = key else {
                return self.changed.extend(self.by_key.iter().map(|(key, ..)| *key));
            };
            self.changed.insert(key);
        }
    }

    /// Removes and returns the blocked requests for which data has arrived, oldest first.
    ///
    /// Also fails requests that have become invalid, such as an `XREADGROUP` whose consumer group was deleted.
    ///
    /// With `defers_pops`, requests that pop stay blocked. They still time out.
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
        for position in self.newcomers.drain(..) {
            if let Some(waiter) = self.waiters.get(&position).filter(|it| may_claim(it.request.connection)) {
                self.claims.claim(position, waiter.since, &waiter.wait, now);
            }
        }
        self.claims.drop_overdue(now);
        self.changed.extend(self.claims.freed.drain(..));
        if !defers_pops {
            self.changed.append(&mut self.deferred);
        }
        let mut round = Round::default();
        for key in std::mem::take(&mut self.changed) {
            let (mut left_for, mut next) = (None, Some((key, Line::FIRST, 0)));
            while let Some(&(_, line, _)) = next.and_then(|it| self.by_key.range(it..).next()).filter(|it| it.0 == key)
            {
                next = Some((key, line, Position::MAX));
                if defers_pops && line.pops {
                    self.deferred.insert(key);
                    continue;
                }
                let Some((position, has_yielded)) = self.examine(key, line, keyspace, &mut round) else {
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
        for (position, error) in round.failed {
            let Waiter { request, .. } = self.remove(position).expect("it was just examined");
            self.claims.release(position);
            replies.add(request.connection, request.protocol, |reply| reply.error(&error));
        }
        round.ready.into_iter().filter_map(|(position, narrowed)| self.wake(position, narrowed)).collect()
    }

    /// Decides which requests in one line at `key` are woken or fail. Requests that pop are examined only up to the first
    /// one that gets nothing. Returns that one, and whether it leaves an element to another member's client.
    fn examine(&self, key: KeyId, line: Line, keyspace: &Keyspace, round: &mut Round) -> Option<(Position, bool)> {
        let mut rivals = self.claims.rivals(key, line.group).peekable();
        let (mut woken, mut left, mut unserved) = (0, 0, None);
        for &(.., position) in self.by_key.range((key, line, 0)..=(key, line, Position::MAX)) {
            let waiter = &self.waiters[&position];
            // Skip a request that was decided under another of its keys, or equals one that has just found no data.
            let is_decided = round.ready.contains_key(&position) || round.failed.contains_key(&position);
            if is_decided || unserved == Some(&waiter.wait.request) {
                continue;
            }
            let (supply, narrowed) = match round.waiting.remove(&position).map_or_else(|| waiter.supply(keyspace), Ok) {
                Ok(found) => found,
                Err(error) => {
                    round.failed.insert(position, error);
                    continue;
                }
            };
            while line.pops && woken + left < supply && rivals.next_if(|(since, _)| *since < waiter.since).is_some() {
                left += 1;
            }
            if woken + left < supply {
                woken += usize::from(line.pops);
                round.ready.insert(position, narrowed);
                continue;
            }
            round.waiting.insert(position, (supply, narrowed));
            if line.pops {
                return Some((position, woken < supply));
            }
            unserved = Some(&waiter.wait.request);
        }
        None
    }

    /// Removes and returns all requests but those of the connections that `stays` selects, oldest first.
    pub(crate) fn take_all(&mut self, stays: impl Fn(ConnectionId) -> bool) -> Vec<Packed> {
        let leaving = self.waiters.iter().filter(|(_, waiter)| !stays(waiter.request.connection));
        let leaving: Vec<Position> = leaving.map(|(position, _)| *position).collect();
        leaving.into_iter().filter_map(|position| self.wake(position, None)).collect()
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

    /// Whether some requests must be checked again.
    pub(crate) fn has_changes(&self) -> bool {
        !self.changed.is_empty()
    }
}
