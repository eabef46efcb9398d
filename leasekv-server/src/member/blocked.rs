//! Blocking requests that wait for data, such as a `BLPOP` on an empty list.
//!
//! Waiting requests are not replicated. When an applied entry changes a key, the requests blocked on that key are
//! *woken*, oldest first. A woken request runs again like a new one, so its pop goes through the log. If another client
//! gets the element first, the request goes back to its old place in the queue.
//!
//! A connection has at most one blocking request, because the server holds back later requests until that one is
//! answered.

use std::collections::{BTreeMap, BTreeSet};

use super::forwarding::Claims;
use super::replies::{ConnectionId, Replies};
use super::requests::{Packed, Request};
use crate::redis::keyspace::waiting::{BlockingRequest, KeyId, has_destination};
use crate::redis::reply::Shape;
use crate::redis::{Keyspace, unpack};
use leasekv::consensus::{Index, Time};

/// A request's position in the queue. Earlier requests have lower numbers.
type Position = u64;

#[derive(Debug)]
struct Waiter {
    request: Request,
    wait: BlockingRequest,
    until: Time,
    /// The applied index when the request arrived. It tells its age to other members.
    since: Index,
}

/// The blocking requests that wait for a change of their keys.
#[derive(Debug, Default)]
pub(super) struct Blocked {
    /// The queue position and arrival time of each connection's latest blocking request. They are kept here so that a
    /// request that wakes up but finds no data can return to its old place, with its old deadline.
    positions: BTreeMap<ConnectionId, (Position, Time, Index)>,
    last_position: Position,
    /// The woken requests that are running again, as they were while they waited.
    woken: BTreeMap<ConnectionId, BlockingRequest>,
    waiters: BTreeMap<Position, Waiter>,
    by_key: BTreeSet<(KeyId, Position)>,
    by_timeout: BTreeSet<(Time, Position)>,
    /// The keys that may have changed. Requests that are blocked on them must be checked again.
    changed: BTreeSet<KeyId>,
    /// The keys that a woken request, such as a `BLPOP`, is about to pop from, each with the pop's expected log index.
    ///
    /// Reads of these keys wait for the pop. In Redis, no read can run between a push and the pop that it triggers.
    pub popping: BTreeMap<KeyId, Index>,
    pub claims: Claims,
    /// The requests that have begun to wait in this turn, and may have to be announced as claims.
    newcomers: Vec<Position>,
}

impl Blocked {
    pub(super) fn len(&self) -> usize {
        self.waiters.len()
    }

    /// Assigns the next queue position to a new blocking request.
    pub(super) fn assign_position(&mut self, request: &Request, applied: Index) {
        self.last_position += 1;
        self.woken.remove(&request.connection);
        self.positions.insert(request.connection, (self.last_position, request.arrived_at, applied));
    }

    /// Whether the connection's latest blocking request has not been cancelled.
    pub(super) fn is_wanted(&self, connection: ConnectionId) -> bool {
        self.positions.contains_key(&connection)
    }

    /// Cancels a connection's wait. Returns its waiting request, if any.
    pub(super) fn cancel(&mut self, connection: ConnectionId) -> Option<Request> {
        let (position, ..) = self.positions.remove(&connection)?;
        self.claims.release(position);
        self.woken.remove(&connection);
        Some(self.remove(position)?.request)
    }

    pub(super) fn has(&self, connection: ConnectionId) -> bool {
        let position = self.positions.get(&connection);
        position.is_some_and(|(position, ..)| self.waiters.contains_key(position))
    }

    /// Handles the reply to a command such as `BLPOP`. If the command found no data and has not been
    /// cancelled, puts the request in the wait queue and returns `true`.
    pub(super) fn note_run(&mut self, request: Request, wait: BlockingRequest, reply: Shape) -> bool {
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
        self.by_key.extend(wait.keys.iter().map(|key| (*key, position)));
        self.by_timeout.insert((until, position));
        self.newcomers.extend(request.is_write().then_some(position));
        self.waiters.insert(position, Waiter { request, wait, until, since });
        true
    }

    fn remove(&mut self, position: Position) -> Option<Waiter> {
        let waiter = self.waiters.remove(&position)?;
        for key in &waiter.wait.keys {
            self.by_key.remove(&(*key, position));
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
    pub(super) fn note_changes(&mut self, keys: impl Iterator<Item = Option<KeyId>>) {
        if self.waiters.is_empty() {
            return;
        }
        for key in keys {
            let Some(key) = key else {
                return self.changed.extend(self.by_key.iter().map(|(key, _)| *key));
            };
            self.changed.insert(key);
        }
    }

    /// Removes and returns the blocked requests for which data has arrived, oldest first.
    ///
    /// Also fails requests that have become invalid, such as an `XREADGROUP` whose consumer group was deleted.
    ///
    /// `may_claim` tells the connections whose requests are announced to the other members.
    pub(super) fn take_ready(
        &mut self,
        keyspace: &Keyspace,
        replies: &mut Replies,
        now: Time,
        may_claim: impl Fn(ConnectionId) -> bool,
    ) -> Vec<Packed> {
        for position in self.newcomers.drain(..) {
            if let Some(waiter) = self.waiters.get(&position).filter(|it| may_claim(it.request.connection)) {
                self.claims.claim(position, waiter.since, &waiter.wait, now);
            }
        }
        self.claims.drop_overdue(now);
        self.changed.extend(self.claims.freed.drain(..));
        let (mut ready, mut failed) = (BTreeMap::new(), BTreeMap::new());
        let mut examined = BTreeSet::new();
        for key in std::mem::take(&mut self.changed) {
            let (mut woken_by_group, mut unserved) = (BTreeMap::new(), None);
            for (_, position) in self.by_key.range((key, 0)..=(key, Position::MAX)) {
                let Waiter { request, wait, since, .. } = &self.waiters[position];
                // Skip this request if:
                // - it waits on several keys, and was already checked under another key, or
                // - an identical request has just found no data (common among the idle workers of a job queue).
                if wait.keys.len() > 1 && !examined.insert(*position) || unserved == Some(&wait.request) {
                    continue;
                }
                let (args, _) = unpack(&wait.request).expect("this process packed the request");
                let narrowed = keyspace.without_other_types(request.spec, &args);
                let packed = narrowed.as_ref().unwrap_or(&wait.request);
                let (args, _) = unpack(packed).expect("this process packed the request");
                let woken = woken_by_group.entry(&wait.group).or_insert(0);
                match keyspace.servable_clients(request.spec, &args) {
                    Ok(supply)
                        if supply > *woken
                            && !(request.is_write() && self.claims.must_yield(*since, wait, supply - *woken, now)) =>
                    {
                        *woken += usize::from(request.is_write());
                        ready.insert(*position, narrowed.clone());
                    }
                    Ok(_) => {
                        unserved = Some(&wait.request);
                        // The first claim may have been lost or dropped.
                        if request.is_write() && may_claim(request.connection) {
                            self.claims.claim(*position, *since, wait, now);
                        }
                    }
                    Err(error) => drop(failed.insert(*position, (*request, error))),
                }
            }
        }
        for (position, (request, error)) in failed {
            self.remove(position);
            self.claims.release(position);
            replies.add(request.connection, request.protocol, |reply| reply.error(&error));
        }
        ready.into_iter().filter_map(|(position, narrowed)| self.wake(position, narrowed)).collect()
    }

    /// Removes and returns all requests but those of the connections that `stays` selects, oldest first.
    pub(super) fn take_all(&mut self, stays: impl Fn(ConnectionId) -> bool) -> Vec<Packed> {
        let leaving = self.waiters.iter().filter(|(_, waiter)| !stays(waiter.request.connection));
        let leaving: Vec<Position> = leaving.map(|(position, _)| *position).collect();
        leaving.into_iter().filter_map(|position| self.wake(position, None)).collect()
    }

    /// Removes and returns a request that has timed out.
    pub(super) fn take_timed_out(&mut self, now: Time) -> Option<Request> {
        let &(_, position) = self.by_timeout.first().filter(|(until, _)| *until <= now)?;
        self.claims.release(position);
        Some(self.remove(position)?.request)
    }

    /// The time at which the next request times out, or stops leaving an element to another member.
    pub(super) fn next_timeout(&self) -> Option<Time> {
        self.by_timeout.first().map(|(until, _)| *until).into_iter().chain(self.claims.deadline()).min()
    }

    /// Whether some requests must be checked again.
    pub(super) fn has_changes(&self) -> bool {
        !self.changed.is_empty()
    }
}
