//! Plain writes in `ONCE`, which any client repeats at any later time, whether or not they were answered.
//!
//! Each write increments a counter of its own, so the counter shows how often it has run. Some runs keep whole replies only
//! for the last few tokens, as a busy server does.

use rand::RngExt;
use rand::rngs::Xoshiro256PlusPlus;

use super::connection::{Request, request};
use crate::redis::Keyspace;
use crate::redis::hooks::BUDGET_SEED;
use crate::simulation::coverage::{Case, Coverage};
use crate::simulation::judge::read;

/// The key of the requests that reuse a token. It must never exist.
const OTHER_KEY: &str = "reused";
/// An increment whose reply is too long to stay with an older token.
const LARGE: u64 = 1_000_000_000_000;

/// A request with the token of the [`Write`] with this number.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Attempt {
    Same(usize),
    /// It has another key, or another increment.
    Other(usize),
}

struct Write {
    increment: u64,
    /// How often it was sent and not refused.
    attempts: usize,
    is_acknowledged: bool,
    /// Whether it was first sent after the format upgrade, so that its token tells increments apart.
    follows_upgrade: bool,
    /// Whether it was first sent before the format upgrade, and again after it.
    spans_upgrade: bool,
}

#[derive(Default)]
pub(super) struct Retries(Vec<Write>);

/// The token of a write, and the key of its counter.
fn name(number: usize) -> String {
    format!("retried{number}")
}

/// Whether this is the error for a reply that is gone, in a run in which that may happen.
pub(super) fn is_reply_gone(reply: &[u8]) -> bool {
    BUDGET_SEED.get().is_some() && reply.ends_with(b"has run, but its reply is no longer kept\r\n")
}

impl Retries {
    pub(super) fn next_request(&mut self, is_upgraded: bool, rng: &mut Xoshiro256PlusPlus) -> (Request, Attempt) {
        let count = self.0.len();
        let number = match rng.random_range(0..4) {
            0 => count.saturating_sub(rng.random_range(1..4)),
            1 => rng.random_range(0..=count),
            _ => count,
        };
        if number == count {
            self.0.push(Write {
                increment: if rng.random() { 1 } else { LARGE },
                attempts: 0,
                is_acknowledged: false,
                follows_upgrade: is_upgraded,
                spans_upgrade: false,
            });
        }
        let (write, token) = (&mut self.0[number], name(number));
        let (key, increment, attempt) = match write.is_acknowledged && rng.random_bool(0.2) {
            true if write.follows_upgrade && rng.random() => (&*token, write.increment + 1, Attempt::Other(number)),
            true => (OTHER_KEY, write.increment, Attempt::Other(number)),
            false => {
                write.attempts += 1;
                write.spans_upgrade |= is_upgraded && !write.follows_upgrade;
                (&*token, write.increment, Attempt::Same(number))
            }
        };
        (request(&["ONCE", &token, "INCRBY", key, &increment.to_string()]), attempt)
    }

    pub(super) fn note_refusal(&mut self, attempt: Attempt) {
        if let Attempt::Same(number) = attempt {
            self.0[number].attempts -= 1;
        }
    }

    /// Whether any other reply is right.
    pub(super) fn accept(&mut self, attempt: Attempt, reply: &[u8], coverage: &mut Coverage) -> bool {
        let (Attempt::Same(number) | Attempt::Other(number)) = attempt;
        let write = &mut self.0[number];
        write.is_acknowledged = true;
        if write.spans_upgrade {
            coverage.count(Case::FormatUpgrade);
        }
        match attempt {
            Attempt::Same(_) if is_reply_gone(reply) => {
                coverage.count(Case::TokenWithoutReply);
                write.attempts > 1 && write.increment == LARGE
            }
            Attempt::Same(_) => reply == format!(":{}\r\n", write.increment).as_bytes(),
            Attempt::Other(_) => {
                coverage.count(Case::ReusedToken);
                reply.ends_with(b"other arguments, and its first write has run\r\n")
            }
        }
    }

    /// Checks that each write has run at most once, and as its replies say.
    pub(super) fn check(&self, keyspace: &Keyspace) -> Result<(), String> {
        let counter = |key: &str| {
            let reply = read(keyspace, 0, &request(&["GET", key]));
            String::from_utf8_lossy(&reply).lines().nth(1).map(str::to_owned)
        };
        if counter(OTHER_KEY).is_some() {
            return Err("a reused token has run another write".to_owned());
        }
        for (number, Write { increment, attempts, is_acknowledged, .. }) in self.0.iter().enumerate() {
            let (key, found) = (name(number), counter(&name(number)));
            if !found.as_ref().map_or(!is_acknowledged, |found| *attempts > 0 && *found == increment.to_string()) {
                return Err(format!("{key} is {found:?} after {attempts} attempts to add {increment} once"));
            }
        }
        Ok(())
    }
}
