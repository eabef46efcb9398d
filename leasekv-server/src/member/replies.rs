//! Replies to clients, buffered until the server's event loop takes them.

use crate::redis::{Protocol, Reply};

/// The ID of a client connection. IDs are never reused within a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConnectionId(pub u64);

/// The outcome of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Answer<'a> {
    /// The encoded reply.
    Reply(&'a [u8]),
    /// The connection must be closed without a reply, because it is unknown whether the request took effect. The
    /// connection's later requests get no reply either.
    Close,
}

/// The outcomes of requests on several connections, in the order in which they were added.
#[derive(Clone, Debug, Default)]
pub(super) struct Replies {
    bytes: Vec<u8>,
    /// One pair per request: the connection, and the offset in `bytes` where the reply ends. An offset of `None` means
    /// "close the connection instead of replying".
    ends: Vec<(ConnectionId, Option<usize>)>,
}

impl Replies {
    /// Adds the reply that `write` encodes.
    pub(super) fn add(
        &mut self,
        to: ConnectionId,
        protocol: Protocol,
        write: impl FnOnce(&mut Reply<'_>),
    ) {
        write(&mut Reply::new(protocol, &mut self.bytes));
        self.ends.push((to, Some(self.bytes.len())));
    }

    /// Whether the replies take more than `max_bytes`, and the last one is for `connection` already.
    pub(super) fn is_flooded_by(&self, connection: ConnectionId, max_bytes: usize) -> bool {
        self.bytes.len() > max_bytes && self.ends.last().is_some_and(|(to, _)| *to == connection)
    }

    /// Takes back the most recent reply if `is_withheld` returns `true` for it. This lets a blocking command such as
    /// `BLPOP` wait instead of replying nil. `start` is the reply's offset in the buffer.
    pub(super) fn withhold(&mut self, start: usize, is_withheld: impl FnOnce(&[u8]) -> bool) {
        if is_withheld(&self.bytes[start..]) {
            self.bytes.truncate(start);
            self.ends.pop();
        }
    }

    /// Adds all of `later`.
    pub(super) fn append(&mut self, mut later: Replies) {
        let before = self.bytes.len();
        match before {
            // A reply can have hundreds of megabytes, so avoid a copy.
            0 => self.bytes = later.bytes,
            _ => self.bytes.append(&mut later.bytes),
        }
        let ends = later.ends.into_iter();
        (self.ends).extend(ends.map(|(to, end)| (to, end.map(|end| before + end))));
    }

    /// Frees the buffer's unused memory.
    pub(super) fn shrink(&mut self) {
        self.bytes.shrink_to_fit();
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.ends.is_empty()
    }

    /// Queues an instruction to close `connection` without a reply.
    pub(super) fn close(&mut self, connection: ConnectionId) {
        self.ends.push((connection, None));
    }

    /// Drains the buffer: calls `give` for each reply and each instruction to close a connection, oldest first.
    pub(super) fn drain(&mut self, mut give: impl FnMut(ConnectionId, Answer<'_>)) {
        /// The maximum capacity that the buffer keeps, so that one large reply does not occupy memory for ever.
        const KEPT_BYTES: usize = 1 << 20;
        let mut start = 0;
        for (connection, end) in self.ends.drain(..) {
            match end {
                Some(end) => {
                    give(connection, Answer::Reply(&self.bytes[start..end]));
                    start = end;
                }
                None => give(connection, Answer::Close),
            }
        }
        self.bytes.clear();
        self.bytes.shrink_to(KEPT_BYTES);
    }
}
