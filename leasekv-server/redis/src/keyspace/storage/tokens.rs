//! Remembers the tokens of `ONCE` requests, so that a retry does not run its command again.
//!
//! Tokens are numbered in the order of their first requests. Each has a [`Record`] of a fixed size. The newest ones, up
//! to [`MAX_RECENT`] and [`MAX_RECENT_BYTES`], are *recent*: their text and their whole reply are kept too, at any age.
//!
//! - Below log version 9, a token is forgotten when it stops being recent.
//! - From version 9 on, it then keeps its record until it is [`LIFETIME_MS`] old. The record has room for a short reply.
//!
//! Forgetting only moves the [`Bounds`], so a trial can undo it. [`Tokens::free`] releases the memory later.

use std::hash::Hasher;
use std::num::NonZeroU32;
use std::sync::Arc;

use siphasher::{sip, sip128};

use super::clock::Clock;
use crate::budget::Budget;
use crate::keyspace::limits::MAX_TOKEN_BYTES;
use crate::rope::{Element, Rope};
use crate::trie::{self, Trie};

/// A token is remembered for at least this long, on the log's clock.
const LIFETIME_MS: u64 = 5 * 60 * 1_000;
/// The maximum number of recent tokens.
const MAX_RECENT: Budget = Budget { usual: 65_536, least: 1 };
/// The memory limit for recent tokens and their replies, in bytes. The newest token is recent even if it exceeds the limit.
const MAX_RECENT_BYTES: usize = 16 * 1024 * 1024;
/// The approximate memory that a recent token needs in addition to its text and its reply.
const RECENT_OVERHEAD_BYTES: usize = 128;
/// The approximate memory of any other token: its record, and its entry in the index.
const OLDER_BYTES: usize = 64;
/// A record has room for a reply of this length: `OK`, null, or a number of up to nine digits.
const SHORT_REPLY_BYTES: usize = 12;
/// The size in bytes of the largest reply that is stored for retries. Stored replies are sent to other members as part
/// of snapshots, and one reply cannot be split across messages.
const MAX_REPLY_BYTES: usize = 32 << 20;
/// The error that is stored instead of a reply that exceeds `MAX_REPLY_BYTES`.
const TOO_LONG: &[u8] = b"-ERR the command with this token was run, but its reply was too long to keep\r\n";

/// What is stored for this reply.
pub(in crate::keyspace) fn storable(reply: &[u8]) -> &[u8] {
    match reply.len() > MAX_REPLY_BYTES {
        true => TOO_LONG,
        false => reply,
    }
}

/// A hash of a request, which tells a retry from another write with the same token. Two writes have the same hash with a
/// probability of about 2⁻³². Logs and snapshots store it, so its calculation must never change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::keyspace) struct Fingerprint(NonZeroU32);

/// Which words of a request a [`Fingerprint`] covers, besides its database and its command. The number is a key of the hash.
/// Otherwise `LPOP list` with all its arguments would equal `LPOP list 2` with only its keys.
#[derive(Clone, Copy, Debug)]
pub(in crate::keyspace) enum Coverage {
    /// In log version 9.
    Keys = 0,
    Arguments = 1,
}

impl Fingerprint {
    pub(in crate::keyspace) fn new<'w>(
        coverage: Coverage,
        database: usize,
        command: &'w str,
        words: impl Iterator<Item = &'w [u8]>,
    ) -> Fingerprint {
        let mut hasher = sip::SipHasher13::new_with_keys(database as u64, coverage as u64);
        for word in std::iter::once(command.as_bytes()).chain(words) {
            hasher.write(&(word.len() as u64).to_le_bytes());
            hasher.write(word);
        }
        Fingerprint(NonZeroU32::new(hasher.finish() as u32).unwrap_or(NonZeroU32::MIN))
    }

    pub(in crate::keyspace) fn encode(self) -> [u8; 4] {
        self.0.get().to_le_bytes()
    }

    /// Returns `None` for bytes that [`encode`](Self::encode) does not produce, such as zeros.
    pub(in crate::keyspace) fn decode(bytes: &[u8]) -> Option<Fingerprint> {
        NonZeroU32::new(u32::from_le_bytes(bytes.try_into().ok()?)).map(Fingerprint)
    }
}

/// A 128-bit hash of a token, which stands for the token. The index uses its first half.
type Id = [u64; 2];

/// What is kept of every token.
#[derive(Clone, Copy, Debug)]
struct Record {
    id: Id,
    /// The log's time of the first request.
    at_ms: u64,
    /// `None` for a token from before log version 9.
    fingerprint: Option<Fingerprint>,
    /// The reply, padded with zeros. It has only zeros if the reply does not fit.
    short_reply: [u8; SHORT_REPLY_BYTES],
}

impl Element for Record {
    fn bytes(&self) -> usize {
        size_of::<Record>()
    }
}

impl Record {
    fn new(id: Id, at_ms: u64, fingerprint: Option<Fingerprint>, reply: &[u8]) -> Record {
        let mut short_reply = [0; SHORT_REPLY_BYTES];
        if let Some(start) = short_reply.get_mut(..reply.len()) {
            start.copy_from_slice(reply);
        }
        Record { id, at_ms, fingerprint, short_reply }
    }

    /// Every reply ends with a line feed, so the zeros after it are padding.
    fn short_reply(&self) -> Option<&[u8]> {
        self.short_reply.iter().rposition(|byte| *byte != 0).map(|last| &self.short_reply[..=last])
    }
}

/// What is kept of a recent token besides its record.
#[derive(Clone, Debug)]
struct Recent {
    token: Arc<[u8]>,
    reply: Arc<[u8]>,
}

impl Element for Recent {
    fn bytes(&self) -> usize {
        RECENT_OVERHEAD_BYTES + self.token.len() + self.reply.len()
    }
}

/// The number of a token, as an item of the index.
#[derive(Clone, Copy, Debug, Default)]
struct Number([u8; 8]);

impl trie::Item for Number {
    fn key(&self) -> &[u8] {
        &self.0
    }

    fn touch(&self) -> u64 {
        0
    }
}

/// Which tokens are remembered. [`Tokens::restore`] returns to earlier bounds.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::keyspace) struct Bounds {
    /// The number of the oldest token.
    first: u64,
    /// The number of the oldest recent token.
    first_recent: u64,
    /// The number that the next token gets.
    end: u64,
    recent_bytes: usize,
    /// The time of the switch to log version 9. Earlier snapshots have no times, so all earlier tokens get this one.
    upgrade_ms: u64,
}

/// The tokens, the oldest first. It can be copied in constant time.
///
/// Both ropes end with the newest token. They may begin with tokens that are outside the bounds, and not freed yet.
#[derive(Clone, Debug, Default)]
pub(in crate::keyspace) struct TokenList {
    records: Rope<Record>,
    recent: Rope<Recent>,
    bounds: Bounds,
}

impl TokenList {
    pub(in crate::keyspace) fn len(&self) -> usize {
        (self.bounds.end - self.bounds.first) as usize
    }

    /// The position in `rope` of the token with this number.
    fn position<T: Element>(&self, rope: &Rope<T>, number: u64) -> usize {
        rope.len() - (self.bounds.end - number) as usize
    }

    fn from<'r, T: Element>(&self, rope: &'r Rope<T>, number: u64) -> impl Iterator<Item = &'r T> + use<'r, T> {
        rope.range(self.position(rope, number)..rope.len())
    }

    fn at_ms(&self, record: &Record) -> u64 {
        record.at_ms.max(self.bounds.upgrade_ms)
    }

    /// The times from which the tokens that are not recent may be forgotten, the earliest first.
    fn expiries_ms(&self) -> impl Iterator<Item = u64> {
        let older = self.from(&self.records, self.bounds.first);
        let older = older.take((self.bounds.first_recent - self.bounds.first) as usize);
        // A simulation's clocks jump by hours. With few recent tokens, its clients could then never repeat a write.
        let lifetime_ms = if MAX_RECENT.get() < MAX_RECENT.usual { u64::MAX } else { LIFETIME_MS };
        older.map(move |record| self.at_ms(record).saturating_add(lifetime_ms))
    }

    /// Passes a [snapshot's record](super::frozen) for each token to `add`, except for the `skipped` oldest ones. Stops and
    /// returns `false` as soon as `add` does.
    pub(in crate::keyspace) fn encode(
        &self,
        skipped: usize,
        clock: Clock,
        mut add: impl FnMut(&[&[u8]]) -> bool,
    ) -> bool {
        let start = self.bounds.first + skipped.min(self.len()) as u64;
        let mut recent = self.from(&self.recent, start.max(self.bounds.first_recent));
        (start..).zip(self.from(&self.records, start)).all(|(number, record)| {
            let at_ms = self.at_ms(record).to_le_bytes();
            let fingerprint = record.fingerprint.map_or([0; 4], Fingerprint::encode);
            if number < self.bounds.first_recent {
                let (id, reply) = (record.id.map(u64::to_le_bytes), record.short_reply().unwrap_or_default());
                return add(&[b"o", b"", id.as_flattened(), reply, &at_ms, &fingerprint]);
            }
            let Recent { token, reply } = recent.next().expect("both ropes end with the same token");
            match clock.log_version().has_lasting_tokens() {
                true => add(&[b"o", token, reply, &at_ms, &fingerprint]),
                false => add(&[b"o", token, reply]),
            }
        })
    }
}

/// What is known of the first request with a token.
#[derive(Debug)]
pub(in crate::keyspace) struct FirstRequest<'t> {
    /// `None` for a token from before log version 9.
    pub(in crate::keyspace) fingerprint: Option<Fingerprint>,
    /// The encoded reply, unless it is gone. `Reply::replay` converts it to the protocol of the retrying client.
    pub(in crate::keyspace) reply: Option<&'t [u8]>,
}

#[derive(Debug)]
pub(in crate::keyspace) struct Tokens {
    list: TokenList,
    /// The number of each record in the list, by its ID.
    index: Trie<Number>,
    seed: u64,
}

impl Tokens {
    pub(in crate::keyspace) fn new(seed: u64) -> Tokens {
        Tokens { list: TokenList::default(), index: Trie::default(), seed }
    }

    pub(in crate::keyspace) fn list(&self) -> &TokenList {
        &self.list
    }

    pub(in crate::keyspace) fn bounds(&self) -> Bounds {
        self.list.bounds
    }

    /// The approximate memory of all tokens.
    pub(in crate::keyspace) fn bytes(&self) -> usize {
        let Bounds { first, first_recent, recent_bytes, .. } = self.list.bounds;
        recent_bytes + (first_recent - first) as usize * OLDER_BYTES
    }

    /// The memory beyond the limit for recent tokens. It leaves out the excess of a single large reply, which stays until
    /// the next token comes, however long that takes.
    pub(in crate::keyspace) fn excess_bytes(&self) -> usize {
        self.bytes().saturating_sub(self.list.bounds.recent_bytes.max(MAX_RECENT_BYTES))
    }

    fn id(&self, token: &[u8]) -> Id {
        let hash = sip128::SipHasher24::new_with_keys(self.seed, 0).hash(token);
        [hash.h1, hash.h2]
    }

    pub(in crate::keyspace) fn find(&self, token: &[u8]) -> Option<FirstRequest<'_>> {
        self.find_id(self.id(token))
    }

    fn find_id(&self, id: Id) -> Option<FirstRequest<'_>> {
        let list = &self.list;
        let numbers = self.index.with_hash(id[0]).map(|number| u64::from_be_bytes(number.0));
        numbers.filter(|number| *number >= list.bounds.first).find_map(|number| {
            let record = list.from(&list.records, number).next().filter(|record| record.id == id)?;
            let reply = match number >= list.bounds.first_recent {
                true => list.from(&list.recent, number).next().map(|recent| &*recent.reply),
                false => record.short_reply(),
            };
            Some(FirstRequest { fingerprint: record.fingerprint, reply })
        })
    }

    /// Adds a token that is not known, and keeps the recent ones within their limits.
    pub(in crate::keyspace) fn add(
        &mut self,
        token: &[u8],
        fingerprint: Option<Fingerprint>,
        reply: &[u8],
        clock: Clock,
    ) {
        self.push_recent(token, clock.ms, fingerprint, storable(reply));
        let mut bounds = self.list.bounds;
        let mut recent = self.list.from(&self.list.recent, bounds.first_recent);
        while let count @ 2.. = bounds.end - bounds.first_recent
            && (count > MAX_RECENT.get() as u64 || bounds.recent_bytes > MAX_RECENT_BYTES)
            && let Some(oldest) = recent.next()
        {
            bounds.recent_bytes -= oldest.bytes();
            bounds.first_recent += 1;
        }
        if !clock.log_version().has_lasting_tokens() {
            bounds.first = bounds.first_recent;
        }
        self.list.bounds = bounds;
    }

    fn push_recent(&mut self, token: &[u8], at_ms: u64, fingerprint: Option<Fingerprint>, reply: &[u8]) {
        self.push(Record::new(self.id(token), at_ms, fingerprint, reply));
        let recent = Recent { token: token.into(), reply: reply.into() };
        self.list.bounds.recent_bytes += recent.bytes();
        self.list.recent.push(recent);
    }

    fn push(&mut self, record: Record) {
        let number = Number(self.list.bounds.end.to_be_bytes());
        self.index.insert(&self.index.find(record.id[0], &number.0), number);
        self.list.records.push(record);
        self.list.bounds.end += 1;
    }

    /// Notes the switch to log version 9.
    pub(in crate::keyspace) fn note_upgrade(&mut self, at_ms: u64) {
        self.list.bounds.upgrade_ms = at_ms;
    }

    /// The earliest time at which [`expire`](Self::expire) forgets a token.
    pub(in crate::keyspace) fn next_expiry_ms(&self) -> Option<u64> {
        self.list.expiries_ms().next()
    }

    /// Forgets up to `max_count` tokens that are neither recent nor within their lifetime.
    pub(in crate::keyspace) fn expire(&mut self, now_ms: u64, max_count: usize) {
        let count = self.list.expiries_ms().take(max_count).take_while(|expiry_ms| *expiry_ms <= now_ms).count();
        self.list.bounds.first += count as u64;
    }

    /// Releases the memory of what is outside the bounds. Earlier bounds cannot be restored afterwards.
    pub(in crate::keyspace) fn free(&mut self) {
        let list = &mut self.list;
        let recent = list.position(&list.recent, list.bounds.first_recent);
        list.recent.remove_range(0..recent);
        self.remove_records(0..self.list.position(&self.list.records, self.list.bounds.first));
    }

    /// Undoes all changes since the tokens had these `bounds`.
    pub(in crate::keyspace) fn restore(&mut self, bounds: Bounds) {
        let list = &mut self.list;
        let recent = list.position(&list.recent, bounds.end);
        list.recent.remove_range(recent..list.recent.len());
        self.remove_records(self.list.position(&self.list.records, bounds.end)..self.list.records.len());
        self.list.bounds = bounds;
    }

    fn remove_records(&mut self, positions: std::ops::Range<usize>) {
        let records = &mut self.list.records;
        let first = self.list.bounds.end - (records.len() - positions.start) as u64;
        for (number, record) in (first..).zip(records.range(positions.clone())) {
            self.index.remove(&self.index.find(record.id[0], &number.to_be_bytes()));
        }
        records.remove_range(positions);
    }

    /// Adds the token of a snapshot's record, whose `fields` follow its type. Returns `None` if they are invalid, or the
    /// token is known.
    pub(in crate::keyspace) fn load(&mut self, fields: &[&[u8]], clock: Clock) -> Option<()> {
        let number = |bytes: &[u8]| bytes.try_into().ok().map(u64::from_le_bytes);
        let is_new = |token: &[u8]| token.len() <= MAX_TOKEN_BYTES && self.find(token).is_none();
        match (clock.log_version().has_lasting_tokens(), fields) {
            (false, [token, reply]) if is_new(token) => {
                self.add(token, None, reply, clock);
                self.free();
            }
            (true, [token, reply, at_ms, fingerprint]) if is_new(token) => {
                self.push_recent(token, number(at_ms)?, Fingerprint::decode(fingerprint), reply);
            }
            (true, [b"", id, reply, at_ms, fingerprint]) if self.list.recent.is_empty() => {
                let (high, low) = id.split_at_checked(size_of::<u64>())?;
                let id = Some([number(high)?, number(low)?]).filter(|id| self.find_id(*id).is_none())?;
                self.push(Record::new(id, number(at_ms)?, Fingerprint::decode(fingerprint), reply));
                self.list.bounds.first_recent += 1;
            }
            _ => return None,
        }
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reply_of_over_32_mib_is_not_stored() {
        let long = vec![0; (32 << 20) + 1];
        assert_eq!([&long[1..], &long].map(|reply| storable(reply).starts_with(b"-ERR")), [false, true]);
    }
}
