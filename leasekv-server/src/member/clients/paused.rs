//! Pauses a connection's reads until its client has taken earlier replies.
//!
//! A short pipeline of reads, such as many `GET`s of a large value, can produce more reply data than fits into memory.
//! The *driver*, which is the server's event loop, estimates the size of each reply and limits the requests that it
//! submits to the member. But an estimate can be far too low.
//!
//! So a read that is about to run is *paused* if its connection, or all connections together, have produced too many
//! bytes of replies in this *turn*, that is, in this iteration of the event loop. It is also paused if the driver has
//! no room for the connection's replies.
//!
//! The driver has no estimate for a blocked `XREAD` or `XREADGROUP`, and one new entry can wake thousands of them. So a woken
//! one is paused too, unless its reply is short or fits into the [`ClientRoom`]. Its estimate counts until it has run.
//!
//! A paused read has had no effect, so it can later be dispatched like a new request. To keep the order, all later
//! requests of the connection are queued behind it, and the driver submits no further ones.

use std::collections::{BTreeMap, BTreeSet};

use super::request::{ConnectionId, Packed, Submitted, packed};
use crate::redis::Kind;
use crate::redis::budget::Budget;
use crate::redis::keyspace::waiting::may_wait;

/// The bytes of replies that a connection gets in one turn before its reads are paused. Only the simulation lowers the
/// limit from `usual`, as far as `least`.
pub(crate) const REPLY_BYTES_PER_TURN: Budget = Budget { usual: 16 << 20, least: 512 };

/// The memory that the driver has for clients, in bytes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ClientRoom {
    /// The budget for all that clients make the server hold.
    pub budget: usize,
    /// What is left for further replies.
    pub for_replies: usize,
    /// A client's equal share of the budget for replies. A reply of this length never waits for others.
    pub share: usize,
    pub for_tracking: usize,
}

impl ClientRoom {
    pub(crate) const UNLIMITED: ClientRoom =
        ClientRoom { budget: usize::MAX, for_replies: usize::MAX, share: usize::MAX, for_tracking: usize::MAX };
}

impl Default for ClientRoom {
    fn default() -> ClientRoom {
        ClientRoom::UNLIMITED
    }
}

/// The paused requests. Their number is bounded by each connection's limit on unanswered requests.
#[derive(Debug, Default)]
pub(crate) struct Paused {
    /// Once a turn has produced this many bytes of replies, the reads of all connections are paused. `None` turns
    /// pausing off, for a driver that does not resume paused reads.
    pub max_turn_bytes: Option<usize>,
    pub room: ClientRoom,
    /// The estimated replies to the woken requests that have not run, if they exceed the share, and their sum.
    promised: BTreeMap<ConnectionId, usize>,
    promised_bytes: usize,
    /// The connections whose woken request waits for `room`.
    lacking_room: BTreeSet<ConnectionId>,
    queues: BTreeMap<ConnectionId, Vec<Packed>>,
    /// The bytes of each connection's replies in this turn. Counting begins only when all replies together reach a
    /// sixteenth of [`REPLY_BYTES_PER_TURN`], so that an ordinary turn does not have to update this map.
    produced: BTreeMap<ConnectionId, usize>,
    /// The connections for whose replies the driver has no more room.
    full: BTreeSet<ConnectionId>,
}

impl Paused {
    #[inline]
    pub(crate) fn has(&self, connection: ConnectionId) -> bool {
        self.queues.contains_key(&connection)
    }

    pub(crate) fn connections(&self) -> impl Iterator<Item = ConnectionId> {
        self.queues.keys().copied()
    }

    /// The number of paused requests.
    pub(crate) fn len(&self) -> usize {
        self.queues.values().map(Vec::len).sum()
    }

    /// Whether a read must be paused, given that this turn has produced `turn_bytes` of replies. A blocking read is
    /// exempt from the limits if a delay would change its result: a pop would lose its place, and `$` its meaning.
    #[inline]
    pub(crate) fn is_due(&self, read: &Submitted, args: &[&[u8]], turn_bytes: usize) -> bool {
        let is_over_limit = |max_turn_bytes| {
            turn_bytes >= max_turn_bytes
                || self.full.contains(&read.connection)
                || self.produced.get(&read.connection).is_some_and(|bytes| *bytes >= REPLY_BYTES_PER_TURN.get())
        };
        let is_exempt = || may_wait(read.spec, args) && (read.spec.kind == Kind::Write || args.contains(&&b"$"[..]));
        self.has(read.connection) || self.max_turn_bytes.is_some_and(is_over_limit) && !is_exempt()
    }

    /// Whether a woken request with a reply of about `reply_bytes` may run now. If not, the caller must pause it.
    pub(super) fn may_wake(&mut self, connection: ConnectionId, reply_bytes: usize, turn_bytes: usize) -> bool {
        if reply_bytes <= self.room.share {
            return true;
        }
        let has_room = self.has_room_to_wake(turn_bytes);
        if has_room {
            self.promised_bytes += reply_bytes;
            self.promised_bytes -= self.promised.insert(connection, reply_bytes).unwrap_or(0);
        } else {
            self.lacking_room.insert(connection);
        }
        has_room
    }

    fn has_room_to_wake(&self, turn_bytes: usize) -> bool {
        let most = self.room.for_replies.min(self.max_turn_bytes.unwrap_or(usize::MAX));
        self.promised_bytes + turn_bytes < most
    }

    /// Whether a connection's paused requests may be resumed, as far as [`may_wake`](Self::may_wake) is concerned.
    pub(crate) fn has_room_for(&self, connection: ConnectionId, turn_bytes: usize) -> bool {
        !self.lacking_room.contains(&connection) || self.has_room_to_wake(turn_bytes)
    }

    pub(crate) fn push(&mut self, request: Submitted, args: &[&[u8]]) {
        self.queues.entry(request.connection).or_default().push(packed(request, args));
    }

    /// Forgets a connection, and returns its requests.
    pub(crate) fn take(&mut self, connection: ConnectionId) -> Vec<Packed> {
        self.full.remove(&connection);
        self.lacking_room.remove(&connection);
        self.queues.remove(&connection).unwrap_or_default()
    }

    /// Counts a reply for the connection `to`. `before` and `after` are the total bytes of this turn's replies without
    /// and with that reply.
    #[inline]
    pub(super) fn note_reply(&mut self, to: ConnectionId, before: usize, after: usize) {
        if after >= REPLY_BYTES_PER_TURN.get() / 16 {
            *self.produced.entry(to).or_default() += after - before;
        }
    }

    pub(crate) fn set_full(&mut self, connection: ConnectionId, is_full: bool) {
        _ = if is_full { self.full.insert(connection) } else { self.full.remove(&connection) };
    }

    /// Resets the connections' counts of reply bytes for the next turn. `has_yet_to_run` says whether a connection has a
    /// request on one of the paths.
    pub(super) fn end_turn(&mut self, has_yet_to_run: impl Fn(ConnectionId) -> bool) {
        debug_assert_eq!(self.promised_bytes, self.promised.values().sum::<usize>());
        self.produced.clear();
        self.promised.retain(|connection, _| has_yet_to_run(*connection));
        self.promised_bytes = self.promised.values().sum();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_read_is_paused_once_its_connection_or_the_turn_has_enough_replies() {
        let is_due = |paused: &Paused, connection, line: &str, turn_bytes| {
            let args: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
            paused.is_due(&Submitted::of(connection, &args), &args, turn_bytes)
        };
        let mut paused = Paused { max_turn_bytes: Some(64 << 20), ..Paused::default() };
        assert_eq!([(64 << 20) - 1, 64 << 20].map(|bytes| is_due(&paused, 1, "get k", bytes)), [false, true]);
        assert!(!is_due(&paused, 1, "xread block 0 streams s $", 64 << 20));
        paused.note_reply(ConnectionId(1), 0, (16 << 20) - 1);
        paused.note_reply(ConnectionId(2), 16 << 20, 32 << 20);
        paused.set_full(ConnectionId(3), true);
        assert_eq!([1, 2, 3].map(|connection| is_due(&paused, connection, "get k", 0)), [false, true, true]);
        paused.end_turn(|_| false);
        paused.take(ConnectionId(3));
        assert_eq!([2, 3].map(|connection| is_due(&paused, connection, "get k", 0)), [false, false]);
    }

    #[test]
    fn woken_requests_with_long_replies_take_turns() {
        let room = ClientRoom { for_replies: 1_000, share: 100, ..ClientRoom::UNLIMITED };
        let mut paused = Paused { room, ..Paused::default() };
        let woken =
            [(1, 600), (2, 600), (3, 101), (4, 100)].map(|(id, bytes)| paused.may_wake(ConnectionId(id), bytes, 0));
        assert_eq!(woken, [true, true, false, true]);
        assert_eq!([3, 4].map(|id| paused.has_room_for(ConnectionId(id), 0)), [false, true]);
        paused.end_turn(|connection| connection.0 == 2);
        assert_eq!([399, 400].map(|turn_bytes| paused.has_room_for(ConnectionId(3), turn_bytes)), [true, false]);
    }
}
