//! The state of a client's connection: its settings, and the requests that have no reply yet.

use std::collections::VecDeque;

use super::commands::channels::Subscriptions;
use super::commands::transactions::Transaction;
use super::dump::requests::Export;
use super::stream::Output;
use crate::redis::{Error, Parser, Protocol, Reply};
use leasekv::consensus::Time;

/// The reply to a request that was refused because the clients' unread replies take too much memory.
const NO_ROOM: Error =
    Error::constant("ERR not run: clients must read their replies first (--max-buffers)");
/// The maximum number of "not run" errors that are added to a connection's output buffer at once.
const REFUSED_AT_ONCE: usize = 10_000;

#[derive(Debug)]
pub struct Client {
    /// The parser for the requests. It keeps the state of an incomplete request.
    pub parser: Parser,
    /// The protocol version of the replies.
    pub protocol: Protocol,
    /// Whether the client has sent the password, or needs none.
    pub is_authenticated: bool,
    /// Whether the client has sent `READONLY`, which allows a follower to answer its reads.
    pub is_readonly: bool,
    /// Whether the client has sent a request that only the leader answers.
    pub needs_leader: bool,
    /// Since when all of the client's reads and writes have been redirected to the leader; `None` if the last one was
    /// not.
    pub redirected_since: Option<Time>,
    /// The commands since `MULTI`; `None` outside a transaction.
    pub transaction: Option<Box<Transaction>>,
    /// The client's active `WATCH` requests, serialized for inclusion in its next
    /// [transaction](crate::redis::transaction).
    pub watches: Vec<u8>,
    /// The number of the selected database.
    pub database: usize,
    pub subscriptions: Subscriptions,
    /// The name that the client has given to the connection.
    pub name: String,
    /// The name and the version of the client's library.
    pub library: (String, String),
    /// The name and the time of the last command.
    pub last: (&'static str, Time),
    /// A pending export of the whole keyspace to this client. It is sent after all earlier replies.
    pub export: Option<Export>,
    /// The unanswered requests, oldest first. Replies must be sent in order: in the pipeline `SET`, `PING`, the reply
    /// to `PING` is ready first, but waits in `later` until `SET` is answered. The `usize` is the size in bytes of the
    /// waiting replies that directly follow the request.
    asked: VecDeque<(Asked, usize)>,
    /// The estimated total size of the replies to all unanswered requests.
    expected_bytes: usize,
    /// An upper bound on the size of any unanswered write. Used to estimate reply sizes, because a pipelined read may
    /// return the value that is being written.
    longest_write: Longest,
    /// Finished replies that are held back until an earlier request has been answered.
    later: Vec<u8>,
    /// The read position in the buffer of held-back replies (`later`).
    taken: usize,
    /// The number of requests that were refused for lack of memory and still need an error reply. These are always the
    /// client's most recent requests.
    refused: usize,
}

/// A client request that was passed to the Raft layer and has not been answered yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Asked {
    /// The time at which the request arrived.
    pub at: Time,
    pub is_write: bool,
    /// The request's size in bytes if it is a blocking one, such as `BLPOP`. Otherwise `None`.
    pub blocking_bytes: Option<usize>,
    /// The estimated length of the reply.
    pub reply_bytes: usize,
}

/// Tracks an upper bound on the values in a FIFO queue, in constant time and space.
///
/// Think of the queue as an older part, from which values are popped, and a newer part, to which they are pushed. Only
/// the maximum of each part is stored. When the older part runs out, the newer part takes its place.
#[derive(Clone, Copy, Debug, Default)]
struct Longest {
    /// The number of values left in the older part of the queue.
    older: usize,
    of_older: usize,
    of_newer: usize,
}

impl Longest {
    fn bound(self) -> usize {
        self.of_older.max(self.of_newer)
    }

    fn add(&mut self, length: usize) {
        self.of_newer = self.of_newer.max(length);
    }

    /// Updates the bound after the queue's oldest element was popped. `left` is the queue's new size.
    fn remove_first(&mut self, left: usize) {
        self.older = self.older.saturating_sub(1);
        if left == 0 {
            *self = Longest::default();
        } else if self.older == 0 {
            (self.older, self.of_older, self.of_newer) = (left, self.of_newer, 0);
        }
    }
}

impl Client {
    pub fn new(is_authenticated: bool, now: Time) -> Client {
        Client {
            parser: Parser::new(),
            protocol: Protocol::Resp2,
            is_authenticated,
            is_readonly: false,
            needs_leader: false,
            redirected_since: None,
            transaction: None,
            watches: Vec::new(),
            database: 0,
            subscriptions: Subscriptions::default(),
            name: String::new(),
            library: Default::default(),
            last: ("", now),
            export: None,
            asked: VecDeque::new(),
            expected_bytes: 0,
            longest_write: Longest::default(),
            later: Vec::new(),
            taken: 0,
            refused: 0,
        }
    }

    /// The number of this client's requests that the Raft layer has not answered yet.
    pub fn waiting(&self) -> usize {
        self.asked.len()
    }

    /// If the client is waiting in a blocking request such as `BLPOP`, returns that request's size in bytes.
    pub fn blocking_bytes(&self) -> Option<usize> {
        self.asked.back()?.0.blocking_bytes
    }

    /// The estimated total size of the replies to all unanswered requests, in bytes.
    pub fn expected_bytes(&self) -> usize {
        self.expected_bytes
    }

    /// An upper bound on the size of any unanswered write, in bytes; 0 if all requests are answered.
    pub fn longest_write(&self) -> usize {
        self.longest_write.bound()
    }

    /// Whether every request has been answered. The replies may still be in the connection's output buffer.
    pub fn is_answered(&self) -> bool {
        self.asked.is_empty() && self.refused == 0
    }

    /// The memory for this client's pending replies, in bytes. It includes the queue of unanswered requests, an
    /// estimate for their replies, and any replies that are ready but must wait their turn.
    pub fn held_bytes(&self) -> usize {
        let queue = self.asked.len() * size_of::<(Asked, usize)>();
        queue + self.expected_bytes + self.later.len() - self.taken
    }

    /// The memory used by watched keys, a transaction's queued commands, a blocking request and subscriptions, in
    /// bytes.
    pub fn queued_bytes(&self) -> usize {
        self.blocking_bytes().unwrap_or(0)
            + self.subscriptions.bytes
            + self.watches.len()
            + self.transaction.as_ref().map_or(0, |it| it.bytes())
    }

    /// Adds a request to the queue of unanswered requests. For a write, `request_bytes` bounds the size of the value
    /// that it stores.
    pub fn ask(&mut self, asked: Asked, request_bytes: usize) {
        self.longest_write
            .add(if asked.is_write { request_bytes } else { 0 });
        self.expected_bytes += asked.reply_bytes;
        self.asked.push_back((asked, 0));
    }

    /// Replies to the client's newest request. The reply is held back until all earlier requests have been answered.
    pub fn reply(&mut self, output: &mut Output, write: impl FnOnce(&mut Reply<'_>)) {
        let Some((_, following)) = self.asked.back_mut() else {
            return write(&mut Reply::new(self.protocol, output.end()));
        };
        let before = self.later.len();
        write(&mut Reply::new(self.protocol, &mut self.later));
        *following += self.later.len() - before;
    }

    /// Sends a Pub/Sub message to the client. If finished replies are being held back, the message is queued behind
    /// them. Otherwise it is written at once, even if some requests are still unanswered.
    pub fn message(&mut self, output: &mut Output, write: impl FnOnce(&mut Reply<'_>)) {
        match self.later.len() == self.taken {
            true => write(&mut Reply::new(self.protocol, output.end())),
            false => self.reply(output, write),
        }
    }

    /// Writes the reply to the oldest unanswered request, followed by any finished replies that this request was
    /// holding up. Returns the request, or `None` if all were already answered.
    pub fn answer(&mut self, reply: &[u8], output: &mut Output) -> Option<Asked> {
        let (asked, following) = self.asked.pop_front()?;
        self.expected_bytes -= asked.reply_bytes;
        self.longest_write.remove_first(self.asked.len());
        output.end().extend_from_slice(reply);
        let end = self.taken + following;
        output.end().extend_from_slice(&self.later[self.taken..end]);
        self.taken = end;
        // Draining shifts the rest of the buffer, so wait until more than half of it is consumed. Then each byte is
        // moved at most once on average.
        if self.taken > self.later.len() / 2 {
            self.later.drain(..self.taken);
            self.later.shrink_to(2 * self.later.len());
            self.taken = 0;
        }
        Some(asked)
    }

    /// Refuses a request because unread replies take too much memory. Later requests are refused, too, until the client
    /// has read its replies.
    pub fn refuse(&mut self) {
        self.refused += 1;
    }

    /// Whether a refused request is still waiting for its error reply. If so, new requests must be refused too, to keep
    /// the replies in order.
    pub fn is_refused(&self) -> bool {
        self.refused > 0
    }

    /// Writes the error replies for refused requests, once all other replies are sent. Until then, the refused requests
    /// are only counted, so a client that never reads cannot fill the memory with errors.
    pub fn write_refusals(&mut self, output: &mut Output) {
        if self.asked.is_empty() && output.is_empty() {
            let count = self.refused.min(REFUSED_AT_ONCE);
            let mut reply = Reply::new(self.protocol, output.end());
            (0..count).for_each(|_| reply.error(&NO_ROOM));
            self.refused -= count;
        }
    }

    /// Drops all unanswered requests, because the connection is about to be closed.
    pub fn give_up(&mut self) {
        self.asked.clear();
        self.expected_bytes = 0;
        self.longest_write = Longest::default();
        self.later.clear();
        self.taken = 0;
        self.refused = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn asked(is_write: bool) -> Asked {
        Asked {
            at: Time::ZERO,
            is_write,
            blocking_bytes: None,
            reply_bytes: 0,
        }
    }

    #[test]
    fn replies_leave_in_the_order_of_the_requests() {
        let mut client = Client::new(true, Time::ZERO);
        let mut output = Output::keeping(0);
        client.reply(&mut output, |reply| reply.integer(1));
        client.ask(asked(true), 0);
        client.reply(&mut output, |reply| reply.integer(3));
        client.reply(&mut output, |reply| reply.integer(4));
        client.ask(asked(false), 0);
        client.reply(&mut output, |reply| reply.integer(6));
        assert_eq!(
            (output.end().as_slice(), client.waiting()),
            (&b":1\r\n"[..], 2)
        );
        assert_eq!(client.answer(b":2\r\n", &mut output), Some(asked(true)));
        assert_eq!(output.end(), b":1\r\n:2\r\n:3\r\n:4\r\n");
        assert_eq!(client.answer(b":5\r\n", &mut output), Some(asked(false)));
        assert!(output.end().ends_with(b":5\r\n:6\r\n"));
        assert_eq!(client.answer(b"", &mut output), None);
        assert_eq!(client.held_bytes(), 0);
    }

    #[test]
    fn the_longest_write_that_waits_is_known() {
        let mut client = Client::new(true, Time::ZERO);
        let mut output = Output::keeping(0);
        let lengths = [5, 3, 900, 1, 1, 1, 1, 1, 1, 1];
        for (place, length) in lengths.into_iter().enumerate() {
            client.ask(asked(true), length);
            if place % 2 == 1 {
                client.answer(b"", &mut output);
            }
            let waiting = &lengths[place.div_ceil(2)..=place];
            assert!(client.longest_write() >= waiting.iter().copied().max().unwrap_or(0));
        }
        for _ in 0..5 {
            client.answer(b"", &mut output);
        }
        assert_eq!(client.longest_write(), 0);
        client.ask(asked(true), 900);
        client.answer(b"", &mut output);
        assert_eq!(client.longest_write(), 0, "after a single write");
    }

    #[test]
    fn refusals_take_no_memory_and_come_last() {
        let mut client = Client::new(true, Time::ZERO);
        let mut output = Output::keeping(0);
        client.ask(asked(true), 0);
        let held = client.held_bytes();
        (0..1_000_000).for_each(|_| client.refuse());
        client.write_refusals(&mut output);
        assert_eq!((client.held_bytes(), output.len()), (held, 0));
        client.answer(b":1\r\n", &mut output);
        client.write_refusals(&mut output);
        assert_eq!(output.end(), b":1\r\n", "the others are not taken yet");
        let mut errors = 0;
        while !client.is_answered() {
            output = Output::keeping(0);
            client.write_refusals(&mut output);
            errors += output.end().iter().filter(|&&byte| byte == b'\n').count();
        }
        assert_eq!(errors, 1_000_000);
    }
}
