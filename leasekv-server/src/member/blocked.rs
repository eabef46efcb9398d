//! Blocking requests that have found nothing, such as a BLPOP on an empty list.
//!
//! Only the member that serves a request knows that it waits. When an applied entry has changed one of its keys, the
//! request is served again like a new one, so its pop goes through the log. Those that have waited longest come first.
//! If another client has taken the element in between, the request waits on in its old place.
//!
//! The driver passes no further request of a connection while a blocking one has no reply. So there is at most one
//! for each connection.

use std::collections::{BTreeMap, BTreeSet};

use super::replies::{Connection, Replies};
use super::requests::{Packed, Request};
use crate::redis::keyspace::waiting::{KeyMark, Wait};
use crate::redis::{Keyspace, unpack};
use leasekv::consensus::{Index, Time};

/// A request's place among the waiting ones. Earlier requests have lower numbers.
type Turn = u64;

#[derive(Debug)]
struct Waiter {
    request: Request,
    wait: Wait,
    until: Time,
}

/// The blocking requests that wait for a change of their keys.
#[derive(Debug, Default)]
pub(super) struct Blocked {
    /// For each connection whose client is willing to wait, the turn of its last blocking request and the time of its
    /// arrival. They stay while the request is served again.
    turns: BTreeMap<Connection, (Turn, Time)>,
    last_turn: Turn,
    waiters: BTreeMap<Turn, Waiter>,
    by_key: BTreeSet<(KeyMark, Turn)>,
    by_timeout: BTreeSet<(Time, Turn)>,
    /// The keys whose waiters may now find something.
    changed: BTreeSet<KeyMark>,
    /// The keys of woken writes, each with the index of the entry that is expected to have the write.
    pub popping: BTreeMap<KeyMark, Index>,
}

impl Blocked {
    pub(super) fn len(&self) -> usize {
        self.waiters.len()
    }

    /// Notes a client's new blocking request.
    pub(super) fn expect(&mut self, request: &Request) {
        self.last_turn += 1;
        self.turns
            .insert(request.connection, (self.last_turn, request.arrived_at));
    }

    /// Notes that a client waits no longer. Returns its request if that is waiting here.
    pub(super) fn cancel(&mut self, connection: Connection) -> Option<Request> {
        let (turn, _) = self.turns.remove(&connection)?;
        Some(self.remove(turn)?.0)
    }

    /// Notes that a blocking request has run, and keeps it if it has found nothing. Returns whether it is kept.
    pub(super) fn note_run(&mut self, request: Request, wait: Wait, is_empty: bool) -> bool {
        // The request may have been woken for an element that it has not taken.
        self.note_changes(wait.keys.iter().copied().map(Some));
        let Some(&(turn, since)) = self.turns.get(&request.connection).filter(|_| is_empty) else {
            return false;
        };
        let until = if wait.timeout.is_zero() {
            Time::NEVER
        } else {
            since + wait.timeout
        };
        self.by_key.extend(wait.keys.iter().map(|key| (*key, turn)));
        self.by_timeout.insert((until, turn));
        self.waiters.insert(
            turn,
            Waiter {
                request,
                wait,
                until,
            },
        );
        true
    }

    fn remove(&mut self, turn: Turn) -> Option<Packed> {
        let Waiter {
            request,
            wait,
            until,
        } = self.waiters.remove(&turn)?;
        for key in wait.keys {
            self.by_key.remove(&(key, turn));
        }
        self.by_timeout.remove(&(until, turn));
        Some((request, wait.request))
    }

    /// Notes keys that have changed. `None` stands for all keys.
    pub(super) fn note_changes(&mut self, keys: impl Iterator<Item = Option<KeyMark>>) {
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

    /// Takes out as many requests as may now find something, in the order of their turns.
    /// Those that can never find anything get an error.
    pub(super) fn take_ready(&mut self, keyspace: &Keyspace, replies: &mut Replies) -> Vec<Packed> {
        let (mut ready, mut failed) = (BTreeSet::new(), BTreeMap::new());
        let mut examined = BTreeSet::new();
        for key in std::mem::take(&mut self.changed) {
            let (mut woken_by_group, mut unserved) = (BTreeMap::new(), None);
            for (_, turn) in self.by_key.range((key, 0)..=(key, Turn::MAX)) {
                let Waiter { request, wait, .. } = &self.waiters[turn];
                // A request with several keys is examined once. So are the equal requests of a queue's idle workers.
                if wait.keys.len() > 1 && !examined.insert(*turn) || unserved == Some(&wait.request)
                {
                    continue;
                }
                let (args, _) = unpack(&wait.request).expect("it was packed here");
                let woken = woken_by_group.entry(&wait.group).or_insert(0);
                match keyspace.supply(request.spec, &args) {
                    Ok(supply) if supply > *woken => {
                        *woken += usize::from(request.writes());
                        ready.insert(*turn);
                    }
                    Ok(_) => unserved = Some(&wait.request),
                    Err(error) => drop(failed.insert(*turn, (*request, error))),
                }
            }
        }
        for (turn, (request, error)) in failed {
            self.remove(turn);
            replies.add(request.connection, request.protocol, |reply| {
                reply.error(&error)
            });
        }
        ready
            .into_iter()
            .filter_map(|turn| self.remove(turn))
            .collect()
    }

    /// Takes out all requests, in the order of their turns.
    pub(super) fn take_all(&mut self) -> Vec<Packed> {
        std::iter::from_fn(|| self.remove(*self.waiters.keys().next()?)).collect()
    }

    /// Takes out a request whose timeout has passed.
    pub(super) fn take_late(&mut self, now: Time) -> Option<Request> {
        let (_, turn) = self.by_timeout.first().filter(|(until, _)| *until <= now)?;
        Some(self.remove(*turn)?.0)
    }

    /// The time at which the next timeout passes.
    pub(super) fn next_timeout(&self) -> Option<Time> {
        self.by_timeout.first().map(|(until, _)| *until)
    }
}
