//! Remembers the replies to recent `ONCE` requests.
//!
//! A client sends `ONCE <token> <command>` to make a command safe to retry. If the token is already known, the client
//! gets the stored reply, and the command does not run again.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

/// The maximum number of stored idempotency tokens. The oldest are evicted first.
const MAX_TOKENS: usize = 65_536;
/// The memory limit for tokens and replies, in bytes. The newest token is kept even if it exceeds the limit.
const MAX_BYTES: usize = 16 * 1024 * 1024;
/// The size in bytes of the largest reply that is stored for retries. Stored replies are sent to other members as part
/// of snapshots, and one reply cannot be split across messages.
const MAX_REPLY_BYTES: usize = 32 << 20;
/// The error that is stored instead of a reply that exceeds `MAX_REPLY_BYTES`.
const TOO_LONG: &[u8] = b"-ERR the command with this token was run, but its reply was too long to keep\r\n";
/// The approximate memory that each idempotency token needs in addition to its own bytes and its reply.
const OVERHEAD_BYTES: usize = 128;

/// What is stored for this reply.
pub(in crate::redis::keyspace) fn storable(reply: &[u8]) -> &[u8] {
    match reply.len() > MAX_REPLY_BYTES {
        true => TOO_LONG,
        false => reply,
    }
}

#[derive(Debug, Eq, PartialEq)]
pub(in crate::redis::keyspace) struct StoredReply {
    pub(in crate::redis::keyspace) token: Arc<[u8]>,
    /// The encoded reply. `Reply::replay` converts it to RESP2 or RESP3, whichever the retrying client uses.
    pub(in crate::redis::keyspace) reply: Box<[u8]>,
}

impl StoredReply {
    fn bytes(&self) -> usize {
        OVERHEAD_BYTES + self.token.len() + self.reply.len()
    }
}

#[derive(Debug, Default)]
pub(in crate::redis::keyspace) struct Tokens {
    /// The tokens and replies, the oldest first.
    all: VecDeque<Arc<StoredReply>>,
    /// An index for finding a token in `all`. A token that maps to `n` is at `all[n - evicted]`.
    numbers: BTreeMap<Arc<[u8]>, u64>,
    /// The count of tokens evicted from the front of `all` so far.
    evicted: u64,
    bytes: usize,
}

impl Tokens {
    pub(in crate::redis::keyspace) fn all(&self) -> &VecDeque<Arc<StoredReply>> {
        &self.all
    }

    pub(in crate::redis::keyspace) fn bytes(&self) -> usize {
        self.bytes
    }

    /// The reply to the command with this token; `None` if the token is not stored.
    pub(in crate::redis::keyspace) fn reply(&self, token: &[u8]) -> Option<&[u8]> {
        let number = self.numbers.get(token)?;
        Some(&self.all[(number - self.evicted) as usize].reply)
    }

    /// Adds a new token, and removes the oldest ones beyond the limits.
    pub(in crate::redis::keyspace) fn add(&mut self, token: &[u8], reply: &[u8]) {
        self.push(token, storable(reply));
        self.evict();
    }

    /// Adds a new token without removing any, so that [`truncate`](Self::truncate) can undo it.
    pub(in crate::redis::keyspace) fn push(&mut self, token: &[u8], reply: &[u8]) {
        let answered = StoredReply { token: token.into(), reply: reply.into() };
        self.bytes += answered.bytes();
        let number = self.evicted + self.all.len() as u64;
        let old = self.numbers.insert(answered.token.clone(), number);
        assert!(old.is_none(), "a token is run once");
        self.all.push_back(Arc::new(answered));
    }

    /// Removes the newest tokens, so that `len` remain.
    pub(in crate::redis::keyspace) fn truncate(&mut self, len: usize) {
        for newest in self.all.drain(len..) {
            self.bytes -= newest.bytes();
            self.numbers.remove(&newest.token);
        }
    }

    /// Removes the oldest tokens beyond the limits.
    pub(in crate::redis::keyspace) fn evict(&mut self) {
        while self.all.len() > MAX_TOKENS || (self.bytes > MAX_BYTES && self.all.len() > 1) {
            let oldest = self.all.pop_front().expect("more than one token is stored");
            self.evicted += 1;
            self.bytes -= oldest.bytes();
            self.numbers.remove(&oldest.token);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_tokens_are_forgotten() {
        let mut tokens = Tokens::default();
        for number in 0..=65_536 {
            tokens.add(number.to_string().as_bytes(), b"+OK\r\n");
        }
        assert_eq!(tokens.reply(b"0"), None);
        assert_eq!(tokens.reply(b"1"), Some(&b"+OK\r\n"[..]));
        tokens.add(b"large", &vec![b'x'; 16 << 20]);
        assert_eq!(tokens.all().len(), 1);
        assert!(tokens.reply(b"large").is_some());
    }

    #[test]
    fn tokens_keep_16_mib_of_replies_and_none_of_over_32_mib() {
        let (mut tokens, long) = (Tokens::default(), vec![0; (32 << 20) + 1]);
        for (token, bytes, count) in [(b"a", 8 << 20, 1), (b"b", (8 << 20) - 1_000, 2), (b"c", 1_000, 2)] {
            tokens.add(token, &long[..bytes]);
            assert_eq!(tokens.all().len(), count);
        }
        assert_eq!([&long[1..], &long].map(|reply| storable(reply).starts_with(b"-ERR")), [false, true]);
    }
}
