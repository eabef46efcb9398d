//! Finds the keys for which this member's clients compete with those of other members.
//!
//! # The problem
//!
//! A [guess](super::guesses) at a held lock fails without entering the log. The holder's member knows of the release
//! first, and logs its waiters' attempts right behind it. The other members learn of it a round trip later. So with
//! many waiters, the lock would stay at one member. Any command can be a release, such as `DEL`, `SET` or a push.
//!
//! # The method
//!
//! A key is *wanted* once a request for it was expected to change nothing. After each change of its value, it is *busy*
//! for four times the interval since the previous change. If a request for a busy key fails although the last change came
//! from another member's client, this member has lost a race. The key is then *contended* for the rest of that time, and
//! all attempts at it are logged, so that they compete on equal terms. A script shows only afterwards whether it has
//! failed, so it is logged as soon as another member's client has changed a busy key.
//!
//! For example, a lock is taken at 0 s, and released and taken again at 10 s. The other members then log their attempts
//! until 50 s. A renewal changes only the TTL, so once a holder keeps the lock, the attempts become guesses again. A lone
//! worker loses no race, because its poll succeeds after each push.

use std::hash::BuildHasher;

use rustc_hash::{FxBuildHasher, FxHashMap};

use crate::redis::database::split_prefix;
use crate::redis::op::Op;
use crate::redis::{Keyspace, Spec};

/// The most wanted keys. To make room, those that were not asked for again since the last such time are forgotten.
const MAX_KEYS: usize = 1 << 14;
/// A longer interval between two changes says nothing about the next one.
const MAX_INTERVAL_MS: u64 = 30_000;

/// A database and a name.
pub(super) type Key<'a> = (usize, &'a [u8]);

pub(super) fn keys<'a>(spec: &'a Spec, prefixed: &'a [&[u8]]) -> impl Iterator<Item = Key<'a>> {
    let (database, args) = split_prefix(prefixed);
    spec.keys(args).map(move |key| (database, key))
}

/// A write to a wanted key, until it is known whether it has changed the value.
#[derive(Debug)]
struct Write {
    at_ms: u64,
    /// Whether it came from a standalone client of this member.
    is_own: bool,
    /// Whether it only sets a TTL, or deletes the key.
    is_renewal: bool,
    /// The [value's hash](Keyspace::value_hash) before it.
    before: Option<u64>,
}

/// All times are the log's.
#[derive(Debug, Default)]
struct Wanted {
    write: Option<Write>,
    changed_ms: Option<u64>,
    /// Whether the last change came from another member's client.
    is_foreign: bool,
    busy_until_ms: u64,
    contended_until_ms: u64,
    is_asked_again: bool,
}

impl Wanted {
    /// Counts the last write if it has changed the value, whose hash is now `after`. A large value has no hash, and
    /// counts as changed by any write but a renewal.
    fn settle(&mut self, after: Option<u64>) {
        let has_changed = |write: &Write| write.before != after || after.is_none() && !write.is_renewal;
        let Some(Write { at_ms, is_own, .. }) = self.write.take().filter(has_changed) else { return };
        let interval_ms =
            self.changed_ms.replace(at_ms).map(|ms| at_ms.abs_diff(ms)).filter(|ms| *ms <= MAX_INTERVAL_MS);
        // A release and the next win follow each other closely, which must not shorten the time.
        self.busy_until_ms = self.busy_until_ms.max(at_ms + 4 * interval_ms.unwrap_or(0) + 10);
        self.is_foreign = !is_own;
    }
}

/// By a hash of the key.
#[derive(Debug, Default)]
pub(super) struct WantedKeys(FxHashMap<u64, Wanted>);

impl WantedKeys {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Call this before a command of the log runs. `is_own` says that it comes from a standalone client of this member.
    pub(super) fn note_write(&mut self, spec: &Spec, prefixed: &[&[u8]], is_own: bool, keyspace: &Keyspace) {
        for key in keys(spec, prefixed) {
            // A failed attempt must not count, or the members' logged attempts would keep a large value contended.
            if let Some(wanted) = self.0.get_mut(&FxBuildHasher.hash_one(key))
                && !keyspace.is_no_op(spec, prefixed)
            {
                let is_renewal = matches!(spec.op, Op::Expire | Op::Expireat | Op::Pexpire | Op::Pexpireat | Op::Getex);
                let before = keyspace.value_hash(key.0, key.1);
                wanted.settle(before);
                wanted.write = Some(Write { at_ms: keyspace.time_ms(), is_own, is_renewal, before });
            }
        }
    }

    /// Records that `key` is wanted, and returns whether a request for it must be logged. `has_failed` says that the
    /// request is known to change nothing on the present keys.
    pub(super) fn note_request(&mut self, key: Key<'_>, has_failed: bool, keyspace: &Keyspace) -> bool {
        if self.0.len() >= MAX_KEYS {
            self.0.retain(|_, wanted| std::mem::take(&mut wanted.is_asked_again));
        }
        let wanted = self.0.entry(FxBuildHasher.hash_one(key)).and_modify(|it| it.is_asked_again = true).or_default();
        if wanted.write.is_some() {
            wanted.settle(keyspace.value_hash(key.0, key.1));
        }
        if wanted.is_foreign && has_failed {
            wanted.contended_until_ms = wanted.busy_until_ms;
        }
        let logs_until_ms = if wanted.is_foreign { wanted.busy_until_ms } else { wanted.contended_until_ms };
        keyspace.time_ms() < logs_until_ms
    }
}
