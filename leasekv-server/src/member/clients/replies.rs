//! Replies to clients, buffered until the server's event loop takes them.
//!
//! Short replies share one buffer, which saves an allocation for each. A long reply gets its own buffer, which the
//! event loop takes over without a copy. Redirects, cache invalidations and instructions to close a connection go into
//! the same sequence, so that each client sees everything in order.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::sync::Arc;

use smallvec::SmallVec;

use super::request::ConnectionId;
use crate::redis::budget::Budget;
use crate::redis::buffer;
use crate::redis::{Error, Protocol, Reply};

/// A reply of up to this many bytes is normally still sent when the memory limit for buffered replies is exceeded.
pub(crate) const SHORT_REPLY_BYTES: usize = 16 << 10;
/// A reply of this many bytes gets a buffer of its own, so that it can be passed on without a copy.
const OWN_BUFFER_BYTES: Budget = Budget { usual: 32 << 10, least: 8 };
/// The capacity that the buffers keep after a burst of replies or invalidations. The rest is freed.
const KEPT_SLOTS: usize = 1 << 16;
const KEPT_BYTES: usize = 1 << 20;

/// The *outcome* of a request: what the event loop must send to the client, or do with the connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outgoing<'a> {
    /// The encoded reply. A long one is owned, so the receiver can keep it without a copy.
    Reply(Cow<'a, [u8]>),
    /// The encoded error for a request that was not run, because another member leads.
    Redirect(&'a [u8]),
    /// The connection must be closed without a reply, because it is unknown whether the request took effect. The
    /// connection's later requests get no reply either.
    Close,
    /// Like `Close`, because the memory limit for replies was exceeded.
    Flooded,
    /// A message for a client that uses `CLIENT TRACKING`. It answers no request.
    Invalidation(Invalidation),
}

pub(crate) type Key = Arc<[u8]>;

/// What a client must drop from its cache.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Invalidation {
    Keys(Arc<[Key]>),
    All,
}

/// The clients that have read a key, sorted by ID.
pub(super) type Readers = SmallVec<ConnectionId, 2>;

/// An invalidation with its receivers. One write can invalidate thousands of keys for thousands of clients each, so an item
/// for each pair would take several times the memory that the tracking table has counted.
pub(super) type Invalidations = (Readers, Invalidation);

/// One outcome or invalidation in [`Replies`]. `Reply` and `Redirect` hold the length of their bytes in the shared
/// buffer.
#[derive(Clone, Debug)]
enum Slot {
    Reply(usize),
    LongReply(Vec<u8>),
    Redirect(usize),
    Close,
    Invalidations(Box<Invalidations>),
}

/// The outcomes of requests on several connections, in the order in which they were added.
#[derive(Clone, Debug, Default)]
pub(crate) struct Replies {
    slots: Vec<(ConnectionId, Slot)>,
    /// All replies but the long ones, one after the other.
    shared: Vec<u8>,
    long_bytes: usize,
    /// The *flooded* connections: those that must be closed because the memory limit for replies was exceeded.
    flooded: BTreeSet<ConnectionId>,
    closed: BTreeSet<ConnectionId>,
}

impl Replies {
    /// Adds the reply that `write` encodes.
    pub(crate) fn add(&mut self, to: ConnectionId, protocol: Protocol, write: impl FnOnce(&mut Reply<'_>)) {
        let start = self.shared.len();
        write(&mut Reply::new(protocol, &mut self.shared));
        let length = self.shared.len() - start;
        if length < OWN_BUFFER_BYTES.get() {
            return self.slots.push((to, Slot::Reply(length)));
        }
        // The shared buffer now holds the earlier replies and this long one. Copy the shorter of these two parts to a
        // new buffer, and let the longer part keep the old buffer. The exception is an old buffer of over four times
        // the long reply's size: the long reply is then copied, so that it does not hold that much unused memory.
        let long = match start > length || self.shared.capacity() > 4 * length {
            true => {
                let long = self.shared[start..].to_vec();
                self.shared.truncate(start);
                long
            }
            false => {
                let earlier = self.shared.drain(..start).collect();
                std::mem::replace(&mut self.shared, earlier)
            }
        };
        self.long_bytes += length;
        self.slots.push((to, Slot::LongReply(long)));
    }

    /// Like [`add`](Self::add), but closes the connection instead if the buffered replies already exceed `max_bytes`.
    ///
    /// A reply is still added if it has at most [`SHORT_REPLY_BYTES`], and the previous item in the buffer is for
    /// another connection. So a client that sends one small request at a time is not disconnected because of other
    /// clients' replies.
    pub(crate) fn add_within(
        &mut self,
        max_bytes: usize,
        to: ConnectionId,
        protocol: Protocol,
        write: impl FnOnce(&mut Reply<'_>),
    ) {
        let is_full = self.bytes() > max_bytes;
        let follows_same_connection = is_full && self.slots.last().is_some_and(|(last, _)| *last == to);
        self.add(to, protocol, write);
        let must_drop = |reply: &[u8]| follows_same_connection || reply.len() > SHORT_REPLY_BYTES;
        if is_full && self.withhold(must_drop) {
            self.flooded.insert(to);
            self.close(to);
        }
    }

    /// Whether [`add_within`](Self::add_within) has closed `connection`. Its further reads need not run.
    pub(crate) fn is_flooded(&self, connection: ConnectionId) -> bool {
        self.flooded.contains(&connection)
    }

    /// Adds the error that sends a client to the leader.
    pub(crate) fn redirect(&mut self, to: ConnectionId, protocol: Protocol, moved: &Error) {
        let start = self.shared.len();
        Reply::new(protocol, &mut self.shared).error(moved);
        self.slots.push((to, Slot::Redirect(self.shared.len() - start)));
    }

    pub(super) fn invalidate(&mut self, all: Vec<Invalidations>) {
        for invalidations in all {
            // `add_within` needs the connection of the last item.
            self.slots
                .extend(invalidations.0.last().copied().map(|last| (last, Slot::Invalidations(invalidations.into()))));
        }
    }

    /// The reply that was just added. Empty if the last item is not a reply.
    pub(crate) fn last(&self) -> &[u8] {
        match self.slots.last() {
            Some(&(_, Slot::Reply(length))) => &self.shared[self.shared.len() - length..],
            Some((_, Slot::LongReply(reply))) => reply,
            _ => &[],
        }
    }

    /// Removes the most recent reply if `is_withheld` returns `true` for it. Returns whether the reply was removed.
    /// This lets a blocking command such as `BLPOP` wait instead of replying nil.
    pub(crate) fn withhold(&mut self, is_withheld: impl FnOnce(&[u8]) -> bool) -> bool {
        let (shared, long, reply) = match self.slots.last() {
            Some(&(_, Slot::Reply(length))) => (length, 0, &self.shared[self.shared.len() - length..]),
            Some((_, Slot::LongReply(reply))) => (0, reply.len(), &reply[..]),
            _ => return false,
        };
        let is_withheld = is_withheld(reply);
        if is_withheld {
            self.slots.pop();
            self.shared.truncate(self.shared.len() - shared);
            self.long_bytes -= long;
        }
        is_withheld
    }

    /// Appends the replies in `later`.
    pub(crate) fn append(&mut self, mut later: Replies) {
        buffer::append(&mut self.shared, later.shared);
        self.long_bytes += later.long_bytes;
        self.slots.append(&mut later.slots);
    }

    /// Frees the buffer's unused memory.
    pub(crate) fn shrink(&mut self) {
        self.shared.shrink_to_fit();
    }

    pub(crate) fn bytes(&self) -> usize {
        self.shared.len() + self.long_bytes
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }

    /// Queues an instruction to close `connection` without a reply.
    pub(crate) fn close(&mut self, connection: ConnectionId) {
        self.slots.push((connection, Slot::Close));
        self.closed.insert(connection);
    }

    /// Whether an instruction to close `connection` is buffered, which the event loop has not taken yet.
    #[inline]
    pub(crate) fn is_closed(&self, connection: ConnectionId) -> bool {
        !self.closed.is_empty() && self.closed.contains(&connection)
    }

    /// Drains the buffer: calls `give` for each item, oldest first.
    pub(crate) fn drain(&mut self, mut give: impl FnMut(ConnectionId, Outgoing<'_>)) {
        let mut rest = &self.shared[..];
        let mut next = |length| rest.split_off(..length).expect("the buffer holds the bytes of every slot");
        for (connection, slot) in self.slots.drain(..) {
            let outgoing = match slot {
                Slot::Reply(length) => Outgoing::Reply(next(length).into()),
                Slot::LongReply(bytes) => Outgoing::Reply(bytes.into()),
                Slot::Redirect(length) => Outgoing::Redirect(next(length)),
                Slot::Close if self.flooded.contains(&connection) => Outgoing::Flooded,
                Slot::Close => Outgoing::Close,
                Slot::Invalidations(all) => {
                    all.0.iter().for_each(|reader| give(*reader, Outgoing::Invalidation(all.1.clone())));
                    continue;
                }
            };
            give(connection, outgoing);
        }
        assert!(rest.is_empty(), "each byte belongs to a slot");
        self.shared.clear();
        self.shared.shrink_to(KEPT_BYTES);
        self.slots.shrink_to(KEPT_SLOTS);
        self.long_bytes = 0;
        self.flooded.clear();
        self.closed.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The connection and the length of each reply; `None` for a connection that is closed.
    fn lengths(replies: &mut Replies) -> Vec<(u64, Option<usize>)> {
        let mut lengths = Vec::new();
        replies.drain(|to, outgoing| match outgoing {
            Outgoing::Reply(bytes) => {
                assert!(bytes.iter().all(|byte| u64::from(*byte) == to.0));
                lengths.push((to.0, Some(bytes.len())));
            }
            Outgoing::Flooded => lengths.push((to.0, None)),
            other => panic!("{other:?}"),
        });
        lengths
    }

    fn add(replies: &mut Replies, max_bytes: usize, to: u8, length: usize) {
        let write = |reply: &mut Reply<'_>| reply.encoded(&vec![to; length]);
        replies.add_within(max_bytes, ConnectionId(to.into()), Protocol::Resp2, write);
    }

    #[test]
    fn long_and_short_replies_keep_their_order() {
        let all = [5, 2 << 20, 900_000, 900_000, 1 << 20, 7];
        let mut replies = Replies::default();
        for (to, length) in (0..).zip(all) {
            add(&mut replies, usize::MAX, to, length);
        }
        assert_eq!(replies.bytes(), all.iter().sum::<usize>());
        let expected: Vec<_> = (0..).zip(all.map(Some)).collect();
        assert_eq!(lengths(&mut replies), expected);
        assert_eq!(replies.bytes(), 0);
    }

    #[test]
    fn beyond_the_limit_only_single_short_replies_are_added() {
        let mut replies = Replies::default();
        for (to, length) in [(1, 2 << 20), (2, 2 << 20), (3, 5), (4, 5), (4, 5)] {
            add(&mut replies, 1 << 20, to, length);
        }
        assert_eq!(replies.bytes(), (2 << 20) + 10);
        assert_eq!(lengths(&mut replies), [(1, Some(2 << 20)), (2, None), (3, Some(5)), (4, Some(5)), (4, None)]);
    }

    #[test]
    fn a_short_reply_has_up_to_16_kib() {
        for (max_bytes, length, is_added) in [(100, 16_385, true), (99, 16_384, true), (99, 16_385, false)] {
            let mut replies = Replies::default();
            add(&mut replies, max_bytes, 1, 100);
            add(&mut replies, max_bytes, 2, length);
            assert_eq!(lengths(&mut replies)[1], (2, is_added.then_some(length)));
            assert!(!replies.is_flooded(ConnectionId(2)) && !replies.is_closed(ConnectionId(2)));
        }
    }
}
