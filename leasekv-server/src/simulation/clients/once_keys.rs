//! Test keys with random sizes and expiry times. Each key is written only once, so the test always knows what a read
//! should return.

use std::time::Duration;

use rand::RngExt;
use rand::rngs::Xoshiro256PlusPlus;

use super::WriteOutcome;
use super::connection::Request;
use crate::simulation::timekeeping::{Expiry, Ttl};

/// The maximum size of a value, in bytes.
const MAX_BYTES: usize = 16 << 20;
/// How far a follower's own estimate of the log's time may be off, because entries are late or its clock is being corrected.
const FOLLOWER_ERROR: Duration = Duration::from_millis(2_000);
/// The maximum staleness of a read from a follower.
pub(crate) const MAX_AGE: Duration = Duration::from_secs(5);

/// A key that is written once.
#[derive(Clone, Debug)]
pub(crate) struct OnceKey {
    pub(crate) key: String,
    /// The number of elements if the value is a list; `None` for a string.
    elements: Option<usize>,
    /// The size of the string or of each list element, in bytes.
    bytes: usize,
    ttl: Option<Duration>,
    /// The time at which the write was sent.
    pub(crate) sent_at: Duration,
    /// The first time at which the key was known to exist.
    pub(crate) exists_since: Option<Duration>,
    pub(crate) outcome: WriteOutcome,
}

/// A read of a write-once key (a [`OnceKey`]).
#[derive(Clone, Copy, Debug)]
pub(crate) struct KeyRead {
    pub(crate) position: usize,
    pub(crate) sent_at: Duration,
    pub(crate) is_readonly: bool,
}

impl OnceKey {
    /// Creates a key with a random value and expiry time. Values of several megabytes are rare, and only chosen if
    /// `has_large` is set.
    pub(crate) fn random(key: String, now: Duration, has_large: bool, rng: &mut Xoshiro256PlusPlus) -> OnceKey {
        let most = match rng.random_range(0..1_000) {
            0..5 if has_large => MAX_BYTES,
            0..30 if has_large => 3 << 20,
            0..60 => 40_000,
            _ => 200,
        };
        let elements = rng.random_bool(0.2).then(|| rng.random_range(1..40));
        let bytes = rng.random_range(0..=most) / elements.unwrap_or(1);
        let has_ttl = elements.is_none() && rng.random_bool(0.5);
        let lives = || Duration::from_millis(rng.random_range(1..6_000));
        OnceKey {
            key,
            elements,
            bytes,
            ttl: has_ttl.then(lives),
            sent_at: now,
            exists_since: None,
            outcome: WriteOutcome::Unknown,
        }
    }

    fn value(&self, element: usize) -> Vec<u8> {
        let unit = format!("{}:{element} ", self.key);
        let mut value = unit.repeat(self.bytes / unit.len() + 1).into_bytes();
        value.truncate(self.bytes);
        value
    }

    pub(crate) fn write_request(&self) -> Request {
        let key = self.key.clone().into_bytes();
        let mut request = match self.elements {
            Some(_) => vec![b"RPUSH".to_vec(), key],
            None => vec![b"SET".to_vec(), key],
        };
        request.extend((0..self.elements.unwrap_or(1)).map(|element| self.value(element)));
        if let Some(lives) = self.ttl {
            request.push(b"PX".to_vec());
            request.push(lives.as_millis().to_string().into_bytes());
        }
        request
    }

    /// Returns the request that reads the whole value.
    pub(crate) fn read_request(&self) -> Request {
        let words: &[&str] = match self.elements {
            Some(_) => &["LRANGE", &self.key, "0", "-1"],
            None => &["GET", &self.key],
        };
        words.iter().map(|word| word.as_bytes().to_vec()).collect()
    }

    /// Whether the key exists, according to a reply to [`read_request`](Self::read_request).
    ///
    /// # Errors
    ///
    /// If the key exists but has the wrong value.
    fn exists_in_reply(&self, reply: &[u8]) -> Result<bool, String> {
        let nothing: &[u8] = match self.elements {
            Some(_) => b"*0\r\n",
            None => b"$-1\r\n",
        };
        if reply == nothing {
            return Ok(false);
        }
        let mut expected = Vec::new();
        if let Some(elements) = self.elements {
            expected.extend_from_slice(format!("*{elements}\r\n").as_bytes());
        }
        for element in 0..self.elements.unwrap_or(1) {
            expected.extend_from_slice(format!("${}\r\n", self.bytes).as_bytes());
            expected.extend_from_slice(&self.value(element));
            expected.extend_from_slice(b"\r\n");
        }
        match expected == reply {
            true => Ok(true),
            false => {
                let start = String::from_utf8_lossy(&reply[..reply.len().min(60)]).into_owned();
                Err(format!("{self:?} has another value: {start:?}"))
            }
        }
    }

    /// Checks the reply to a read of this key. The reply arrived at `now`.
    pub(crate) fn check(&mut self, read: KeyRead, reply: &[u8], now: Duration, expiry: &Expiry) -> Result<(), String> {
        let is_there = self.exists_in_reply(reply)?;
        let made_at = self.exists_since.unwrap_or(now);
        let end = self.ttl.map(|length| expiry.end(Ttl { sent_at: self.sent_at, made_at, length }, now));
        let end = end.map(|end| match read.is_readonly {
            true if expiry.has_guessed_since(self.sent_at) => Duration::ZERO..Duration::MAX,
            true => {
                end.start.saturating_sub(FOLLOWER_ERROR)
                    ..expiry.committed_after(end.end).saturating_add(MAX_AGE + FOLLOWER_ERROR)
            }
            false => end,
        });
        let age = match read.is_readonly {
            true => MAX_AGE,
            false => Duration::ZERO,
        };
        let made_before = self.exists_since.filter(|made_at| *made_at + age <= read.sent_at);
        let (sent_at, shown) = (read.sent_at, |at: Duration| format!("{at:?}"));
        if is_there {
            if self.outcome == WriteOutcome::NotDone {
                return Err(format!("{self:?} was refused, and was read at {sent_at:?}"));
            }
            self.exists_since = Some(made_at);
            return match end.filter(|end| end.end < sent_at) {
                Some(_) => Err(format!("{self:?} has ended, and was read at {}", shown(sent_at))),
                None => Ok(()),
            };
        }
        if made_before.is_none() {
            return Ok(());
        }
        match end {
            Some(end) if end.start <= now => Ok(()),
            Some(_) => Err(format!("{self:?} has ended too early, before {}", shown(now))),
            None => Err(format!("{self:?} is gone at {}", shown(now))),
        }
    }
}
