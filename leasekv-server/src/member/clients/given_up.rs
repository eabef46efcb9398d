//! Decides which writes are dropped because their clients gave up while the event loop stood still.
//!
//! # The problem
//!
//! While a long script runs, no other request is answered. A library such as redis-py times out after five seconds,
//! closes its connection, and sends the write again on a new one. If all copies ran afterwards, one `INCR` would count
//! three. Redis avoids that by replying `BUSY` from the fifth second on, but our event loop reads nothing meanwhile.
//!
//! # The method
//!
//! A *stall* is a time of over [`STALL`] between two polls of the sockets. A client has *given up* if it has closed its
//! connection at least a second after its last request; the driver finds that out. After a stall, the first write of such
//! a client that expects a reply and has not started is dropped, with the later requests of its connection. That is
//! always allowed, because a write without a reply may or may not have run. A client that closes at once, as `nc` does,
//! or that has switched replies off, does not retry, so its writes still run.
//!
//! | the write | is dropped by |
//! | --- | --- |
//! | is still in its socket, or waits for a leader or a round | the routing of requests |
//! | waits at the leader for an entry | [`Requests`](super::Requests) |
//! | waits to be forwarded | the [`Origin`](crate::member::forwarding::Origin) |
//! | was forwarded to a leader that has stalled | that leader's [`Inbox`](crate::member::forwarding::Inbox), to which the origin reports it |
//!
//! Only the next poll shows who has given up. So a turn that has become a stall logs and forwards nothing more.
//!
//! # The request that has caused the stall
//!
//! A script of six seconds outlasts each retry of its own client. Its trial has changed nothing yet, so it can be dropped
//! too. It is the last request of that trial, because a trial ends after a slow request. The leader therefore logs the
//! outcome in parts: the earlier requests at once, and the slow one after the next poll. If its client has given up, the
//! last part lacks its writes. A `ONCE` is kept, because its retry then gets the stored reply at once.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use super::request::{ConnectionId, Submitted};
use leasekv::consensus::Time;

/// Redis' default for `busy-reply-threshold`, and redis-py's for its timeout.
pub(crate) const STALL: Duration = Duration::from_secs(5);
/// For how many turns after a stall the queues are searched. A backlog from a peer may take more than one to read.
const SEARCHING_TURNS: u8 = 2;
/// How long after a stall the driver may still find events from it, because one poll returns only so many.
const BACKLOG_TIME: Duration = Duration::from_secs(1);
/// How long a connection is remembered after its end, because its writes may still wait.
const RETENTION: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug)]
struct Closing {
    /// The client did not close the connection before this time.
    at: Time,
    /// Whether the driver will submit no more of its requests.
    is_final: bool,
}

#[derive(Debug, Default)]
pub(crate) struct GivenUp {
    connections: BTreeMap<ConnectionId, Closing>,
    /// Those of them that the driver has closed, and when. The oldest is first.
    ended: VecDeque<(Time, ConnectionId)>,
    /// When this turn polled the sockets; `None` if the driver does not tell.
    polled_at: Option<Time>,
    previous_poll: Time,
    stall_ended_at: Time,
    searching_turns: u8,
}

impl GivenUp {
    /// Begins a turn.
    pub(crate) fn note_poll(&mut self, now: Time) {
        self.previous_poll = self.polled_at.replace(now).unwrap_or(now);
        self.searching_turns = self.searching_turns.saturating_sub(1);
        if now.since(self.previous_poll) > STALL {
            (self.stall_ended_at, self.searching_turns) = (now, SEARCHING_TURNS);
        }
        let is_old = |(at, _): &mut (Time, _)| self.searching_turns == 0 && now.since(*at) > RETENTION;
        while let Some((_, connection)) = self.ended.pop_front_if(is_old) {
            self.connections.remove(&connection);
        }
    }

    /// A time before which the events of this turn did not happen.
    pub(crate) fn earliest_event(&self) -> Time {
        if self.previous_poll.since(self.stall_ended_at) > BACKLOG_TIME { self.previous_poll } else { Time::ZERO }
    }

    pub(crate) fn add(&mut self, connection: ConnectionId, at: Time, is_final: bool) {
        self.connections.insert(connection, Closing { at, is_final });
    }

    pub(crate) fn note_ended(&mut self, connection: ConnectionId, now: Time) {
        if self.connections.contains_key(&connection) {
            self.ended.push_back((now, connection));
        }
    }

    /// Whether a stall has just ended, so that the queues must be searched for writes to drop.
    pub(crate) fn is_after_stall(&self) -> bool {
        self.searching_turns > 0
    }

    /// Whether this turn has become a stall, so that writes must wait for the next one. They do not wait twice in a row,
    /// or a series of long reads would starve them.
    pub(crate) fn is_stalling(&self, now: impl FnOnce() -> Time) -> bool {
        self.searching_turns < SEARCHING_TURNS && self.polled_at.is_some_and(|at| now().since(at) > STALL)
    }

    fn closing(&self, request: &Submitted) -> Option<&Closing> {
        self.connections.get(&request.connection).filter(|_| request.wants_reply && request.is_write())
    }

    /// Whether a request that has not started is dropped because of this member's own stall.
    #[inline]
    pub(crate) fn drops(&self, request: &Submitted) -> bool {
        self.closing(request).is_some_and(|closing| closing.at <= self.stall_ended_at)
    }

    /// Whether the leader may drop a forwarded request after a stall. It must then drop the connection's later writes
    /// too, so all of them must have been submitted.
    pub(crate) fn may_leader_drop(&self, request: &Submitted) -> bool {
        self.closing(request).is_some_and(|closing| closing.is_final)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64) -> Time {
        Time::ZERO + Duration::from_millis(ms)
    }

    #[test]
    fn only_awaited_writes_of_clients_that_gave_up_before_the_end_of_a_stall_are_dropped() {
        let write = |connection| Submitted::of(connection, &[b"incr", b"n"]);
        for (end_ms, is_stall) in [(6_000, false), (6_001, true)] {
            let mut given_up = GivenUp::default();
            given_up.note_poll(at(1_000));
            assert_eq!(given_up.is_stalling(|| at(end_ms)), is_stall);
            given_up.note_poll(at(end_ms));
            assert_eq!(given_up.is_stalling(|| at(20_000)), !is_stall);
            given_up.add(ConnectionId(1), at(3_000), true);
            given_up.add(ConnectionId(2), at(7_000), true);
            let (silent, read) = (Submitted { wants_reply: false, ..write(1) }, Submitted::of(1, &[b"get", b"n"]));
            let dropped = [write(1), silent, read, write(2), write(3)].map(|request| given_up.drops(&request));
            assert_eq!(dropped, [is_stall, false, false, false, false]);
        }
    }

    #[test]
    fn an_ended_connection_is_forgotten() {
        let mut given_up = GivenUp::default();
        given_up.add(ConnectionId(1), at(0), true);
        given_up.note_ended(ConnectionId(1), at(0));
        (0..=61).for_each(|second| given_up.note_poll(at(1_000 * second)));
        assert!(given_up.connections.is_empty() && given_up.ended.is_empty());
    }
}
