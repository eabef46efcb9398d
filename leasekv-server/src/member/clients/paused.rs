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
//! A paused read has had no effect, so it can later be dispatched like a new request. To keep the order, all later
//! requests of the connection are queued behind it, and the driver submits no further ones.

use std::collections::{BTreeMap, BTreeSet};

use super::blocked::may_wait;
use super::request::{ConnectionId, Packed, Submitted, packed};
use crate::budget::Budget;

/// The bytes of replies that a connection gets in one turn before its reads are paused. Only the simulation lowers the
/// limit from `usual`, as far as `least`.
pub(crate) const REPLY_BYTES_PER_TURN: Budget = Budget { usual: 16 << 20, least: 512 };

/// The paused requests. Their number is bounded by each connection's limit on unanswered requests.
#[derive(Debug, Default)]
pub(crate) struct Paused {
    /// Once a turn has produced this many bytes of replies, the reads of all connections are paused. `None` turns
    /// pausing off, for a driver that does not resume paused reads.
    pub max_turn_bytes: Option<usize>,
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
    /// exempt from the limits, and is paused only behind another paused request of its connection.
    #[inline]
    pub(crate) fn is_due(&self, read: &Submitted, args: &[&[u8]], turn_bytes: usize) -> bool {
        let is_over_limit = |max_turn_bytes| {
            turn_bytes >= max_turn_bytes
                || self.full.contains(&read.connection)
                || self.produced.get(&read.connection).is_some_and(|bytes| *bytes >= REPLY_BYTES_PER_TURN.get())
        };
        self.has(read.connection) || self.max_turn_bytes.is_some_and(is_over_limit) && !may_wait(read.spec, args)
    }

    pub(crate) fn push(&mut self, request: Submitted, args: &[&[u8]]) {
        self.queues.entry(request.connection).or_default().push(packed(request, args));
    }

    /// Forgets a connection, and returns its requests.
    pub(crate) fn take(&mut self, connection: ConnectionId) -> Vec<Packed> {
        self.full.remove(&connection);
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

    /// Resets the connections' counts of reply bytes for the next turn.
    pub(super) fn end_turn(&mut self) {
        self.produced.clear();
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
        paused.end_turn();
        paused.take(ConnectionId(3));
        assert_eq!([2, 3].map(|connection| is_due(&paused, connection, "get k", 0)), [false, false]);
    }
}
