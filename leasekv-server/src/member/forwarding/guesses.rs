//! Guesses which writes will change nothing, so that their origin can answer them like reads.
//!
//! A `SET NX` on a held lock, a pop from an empty list and a limiter's script that denies are writes only by name. A
//! *guess* is such a write for which the origin asks for a read index instead of a log entry. Once that index is applied,
//! the origin makes an [attempt](crate::redis::Keyspace::attempt). If the write does nothing, its reply is linearizable
//! like that of any read. Otherwise the write [moves to the log](super::unsettled). It has had no number in a run until
//! then, so it still runs once.
//!
//! So correctness does not depend on this module. A wrong guess costs a read's round trip, during which the writes of
//! other connections may overtake it.
//!
//! - A plain command is a guess if it would do nothing on this member's present keys.
//! - A script is a guess if its last run with the same first key changed nothing. The script alone would say too little,
//!   because a limiter allows most users while it denies an attacker.
//! - Neither is a guess while an earlier write at this member may change one of its keys. A client that releases a lock
//!   on one connection and takes it on another relies on that order.
//! - Neither is a guess while this member [starves](Losses) for its lock.
//! - A guess moves to the log ahead of a later write at this member that may change one of its keys. Otherwise a poll of
//!   an empty list could take a job that was pushed afterwards, when the worker may have given up.

use std::collections::BTreeMap;
use std::hash::BuildHasher;

use rustc_hash::{FxBuildHasher, FxHashMap, FxHashSet};

use crate::member::clients::ConnectionId;
use crate::redis::database::split_prefix;
use crate::redis::number::integer;
use crate::redis::op::Op;
use crate::redis::transaction::commands;
use crate::redis::{Class, Keyspace, Spec};

/// Beyond so many scripts, or pairs of a script and a key, all are forgotten.
const MAX_REMEMBERED: usize = 1 << 16;
/// A script that has changed nothing with so many new keys in a row is a guess with any key.
const NEW_KEYS_FOR_ANY: u8 = 8;
/// After an [unsuitable](crate::redis::keyspace::GiveUp::Unsuitable) attempt, so many runs of its script are logged.
const PAUSED_RUNS: u8 = 64;
/// A member starves for a lock after this many [`Losses`] in a row.
const MAX_LOSSES: u8 = 4;
/// If two releases are further apart than this, the count of losses starts again.
const MAX_HOLD_MS: u64 = 30_000;
/// Keys with the same hash share a slot, which can only prevent a guess.
const KEY_SLOTS: usize = 1 << 13;

#[cfg(test)]
thread_local! {
    /// Whether all members in this thread guess wherever they may, so that many guesses are wrong.
    pub(crate) static GUESSES_ALWAYS: std::cell::Cell<bool> = const { std::cell::Cell::new(false) };
}

fn guesses_always() -> bool {
    #[cfg(test)]
    return GUESSES_ALWAYS.get();
    #[cfg(not(test))]
    false
}

/// What is known of a script that has changed nothing at least once.
#[derive(Debug, Default)]
struct History {
    new_keys: u8,
    paused_runs: u8,
}

/// How often in a row other members' clients have [released](may_release) a lock that this member's clients wanted.
///
/// The holder's member logs its waiters' attempts right behind the release, before any other member knows of it. So with
/// many waiters the lock would stay there. A member that starves therefore logs its attempts too, until it has won.
#[derive(Debug, Default)]
struct Losses {
    count: u8,
    /// The log's time of the last release.
    last_ms: u64,
    /// Attempts are logged until this time: four times the last hold time after the release, and 10 ms more because that
    /// may be 0. So they become guesses again if the lock stops changing hands.
    starves_until_ms: u64,
}

impl Losses {
    fn add(&mut self, now_ms: u64) {
        let held_ms = now_ms.abs_diff(std::mem::replace(&mut self.last_ms, now_ms));
        self.count = if held_ms > MAX_HOLD_MS { 1 } else { MAX_LOSSES.min(self.count + 1) };
        // One hand-over may have several such writes at once, which must not shorten the time.
        let until_ms = self.starves_until_ms.max(now_ms + 4 * held_ms + 10);
        self.starves_until_ms = if self.count == MAX_LOSSES { until_ms } else { 0 };
    }
}

/// Whether a write may free a lock, a place in a semaphore, or a job for pollers. Renewals do not count, nor does a
/// limiter that records a request, because the attempts that they make fail should stay out of the log.
fn may_release(spec: &Spec, prefixed: &[&[u8]], key: &[u8], keyspace: &Keyspace) -> bool {
    let (database, args) = split_prefix(prefixed);
    let (spec, args) = spec.inner(args);
    let is_at_most = |position: usize, limit: u64| {
        args.get(position).and_then(|it| integer(it)).is_some_and(|it| i128::from(it) <= i128::from(limit))
    };
    match spec.name {
        "del" | "delex" | "delifeq" | "unlink" | "getdel" | "rename" | "renamenx" => true,
        "hdel" | "hgetdel" | "srem" | "zrem" | "lrem" | "decr" | "decrby" => true,
        "expire" | "pexpire" | "incrby" => is_at_most(2, 0),
        "hincrby" => is_at_most(3, 0),
        "expireat" => is_at_most(2, keyspace.clock().unix_ms() / 1_000),
        "pexpireat" => is_at_most(2, keyspace.clock().unix_ms()),
        "lpush" | "rpush" | "sadd" | "zadd" | "lmove" | "rpoplpush" | "smove" => keyspace.is_missing(database, key),
        _ => false,
    }
}

#[derive(Debug, Default)]
pub(super) struct Guesses {
    scripts: FxHashMap<u64, History>,
    /// The pairs of a script and a first key whose last run changed nothing.
    harmless: FxHashSet<u64>,
    /// For each slot, the serial number of the last write that may change a key in it. Empty until it is needed.
    last_changes: Vec<Option<u64>>,
    last_flush: Option<u64>,
    /// The writes below this serial number have been [noted](Self::note_pending).
    pub noted_below: u64,
    /// The connections of the unanswered guesses, by the hash of each key and the serial number.
    waiting: BTreeMap<(u64, u64), ConnectionId>,
    /// By the hash of the lock's key.
    losses: FxHashMap<u64, Losses>,
}

/// The hashes of the script of an `EVAL` or `EVALSHA`, and of that with its first key. `None` for any other request.
fn script_hashes(spec: &Spec, prefixed: &[&[u8]]) -> Option<[u64; 2]> {
    let (database, args) = split_prefix(prefixed);
    let script = FxBuildHasher.hash_one(args.get(1).filter(|_| matches!(spec.op, Op::Eval | Op::Evalsha))?);
    Some([script, FxBuildHasher.hash_one((script, database, spec.keys(args).next()))])
}

fn key_hashes<'a>(spec: &'a Spec, prefixed: &'a [&[u8]]) -> impl Iterator<Item = u64> {
    spec.keys(split_prefix(prefixed).1).map(|key| FxBuildHasher.hash_one(key))
}

/// Visits the hash of each key that a write may change, and `None` for a flush.
fn for_each_change(spec: &Spec, prefixed: &[&[u8]], visit: &mut impl FnMut(Option<u64>)) {
    let args = split_prefix(prefixed).1;
    if spec.op == Op::Exec {
        let writes = commands(args).filter(|(spec, args)| !spec.class(args).is_read());
        return writes.for_each(|(spec, args)| for_each_change(spec, &args, visit));
    }
    if spec.class(args) == Class::Flush {
        visit(None);
    }
    key_hashes(spec, prefixed).for_each(|hash| visit(Some(hash)));
}

impl Guesses {
    /// Whether a write is expected to change nothing, unless a pending one changes its keys first. `is_no_op` answers
    /// for a plain command.
    #[inline]
    pub(super) fn expects_no_change(&mut self, spec: &Spec, args: &[&[u8]], is_no_op: impl Fn() -> bool) -> bool {
        if !spec.may_change_nothing() || spec.may_block() {
            return false;
        }
        let expects = match script_hashes(spec, args) {
            None => is_no_op(),
            Some([script, pair]) => self.scripts.get_mut(&script).is_some_and(|history| {
                history.paused_runs = history.paused_runs.max(1) - 1;
                history.paused_runs == 0 && (history.new_keys >= NEW_KEYS_FOR_ANY || self.harmless.contains(&pair))
            }),
        };
        expects || guesses_always()
    }

    /// Whether an attempt of this script has just been unsuitable.
    pub(super) fn is_paused(&self, spec: &Spec, args: &[&[u8]]) -> bool {
        script_hashes(spec, args).and_then(|[script, _]| self.scripts.get(&script)).is_some_and(|it| it.paused_runs > 0)
    }

    pub(super) fn note_unsuitable(&mut self, spec: &Spec, args: &[&[u8]]) {
        if let Some(history) = script_hashes(spec, args).and_then(|[script, _]| self.scripts.get_mut(&script)) {
            history.paused_runs = PAUSED_RUNS;
        }
    }

    /// Learns from a request that the leader has run.
    pub(super) fn note_outcome(&mut self, spec: &Spec, args: &[&[u8]], is_harmless: bool) {
        let Some([script, pair]) = script_hashes(spec, args) else { return };
        if !is_harmless {
            self.scripts.entry(script).and_modify(|history| history.new_keys = 0);
            self.harmless.remove(&pair);
            return;
        }
        if self.scripts.len().max(self.harmless.len()) >= MAX_REMEMBERED {
            (self.scripts, self.harmless) = Default::default();
        }
        let history = self.scripts.entry(script).or_default();
        history.new_keys = history.new_keys.saturating_add(self.harmless.insert(pair).into());
    }

    /// Records the keys of a pending write that is expected to change them.
    pub(super) fn note_pending(&mut self, serial: u64, spec: &Spec, args: &[&[u8]]) {
        self.last_changes.resize(KEY_SLOTS, None);
        for_each_change(spec, args, &mut |hash| match hash {
            Some(hash) => self.last_changes[hash as usize % KEY_SLOTS] = Some(serial),
            None => self.last_flush = Some(serial),
        });
    }

    /// Whether a [noted](Self::note_pending) write, from the serial number `oldest` on, may change a request's keys.
    pub(super) fn has_pending_change(&self, oldest: u64, spec: &Spec, args: &[&[u8]]) -> bool {
        let last_changes = key_hashes(spec, args).map(|hash| *self.last_changes.get(hash as usize % KEY_SLOTS)?);
        last_changes.chain([self.last_flush]).any(|serial| serial >= Some(oldest)) && !guesses_always()
    }

    /// Records a guess, until it is [answered or has moved](Self::remove_waiting).
    pub(super) fn add_waiting(&mut self, serial: u64, connection: ConnectionId, spec: &Spec, args: &[&[u8]]) {
        self.waiting.extend(key_hashes(spec, args).map(|hash| ((hash, serial), connection)));
    }

    pub(super) fn remove_waiting(&mut self, serial: u64, spec: &Spec, args: &[&[u8]]) {
        key_hashes(spec, args).for_each(|hash| _ = self.waiting.remove(&(hash, serial)));
    }

    pub(super) fn forget(&mut self, is_closed: impl Fn(&ConnectionId) -> bool) {
        self.waiting.retain(|_, connection| !is_closed(connection));
    }

    pub(super) fn is_any_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Visits the connection and the serial number of each guess whose keys a new write may change. They must move.
    #[inline]
    pub(super) fn take_affected(&mut self, spec: &Spec, args: &[&[u8]], mut visit: impl FnMut(ConnectionId, u64)) {
        if self.is_any_waiting() && !guesses_always() {
            for_each_change(spec, args, &mut |hash| {
                let affected = (hash.unwrap_or(0), 0)..=(hash.unwrap_or(u64::MAX), u64::MAX);
                self.waiting
                    .extract_if(affected, |_, _| true)
                    .for_each(|((_, serial), connection)| visit(connection, serial));
            });
        }
    }

    /// Call this before a write of the log runs. `is_own` says that it comes from a standalone client of this member.
    #[inline]
    pub(super) fn note_applying(&mut self, spec: &Spec, args: &[&[u8]], is_own: bool, keyspace: &Keyspace) {
        if self.is_any_waiting() || !self.losses.is_empty() {
            self.count_losses(spec, args, is_own, keyspace);
        }
    }

    fn count_losses(&mut self, spec: &Spec, prefixed: &[&[u8]], is_own: bool, keyspace: &Keyspace) {
        let args = split_prefix(prefixed).1;
        if spec.op == Op::Exec {
            let writes = commands(args).filter(|(spec, args)| !spec.class(args).is_read());
            return writes.for_each(|(spec, args)| self.count_losses(spec, &args, is_own, keyspace));
        }
        let now_ms = keyspace.time_ms();
        for (key, hash) in spec.keys(args).zip(key_hashes(spec, prefixed)) {
            if is_own {
                if self.losses.contains_key(&hash) && !keyspace.is_no_op(spec, prefixed) {
                    self.losses.remove(&hash);
                }
                continue;
            }
            let is_wanted =
                self.is_starving(hash, now_ms) || self.waiting.range((hash, 0)..=(hash, u64::MAX)).next().is_some();
            if is_wanted && may_release(spec, prefixed, key, keyspace) && !keyspace.is_no_op(spec, prefixed) {
                if self.losses.len() >= MAX_REMEMBERED {
                    self.losses.clear();
                }
                self.losses.entry(hash).or_default().add(now_ms);
            }
        }
    }

    fn is_starving(&self, hash: u64, now_ms: u64) -> bool {
        self.losses.get(&hash).is_some_and(|losses| now_ms < losses.starves_until_ms)
    }

    /// Whether this member starves for one of a request's keys.
    #[inline]
    pub(super) fn starves_for(&self, spec: &Spec, args: &[&[u8]], now_ms: u64) -> bool {
        !self.losses.is_empty()
            && key_hashes(spec, args).any(|hash| self.is_starving(hash, now_ms))
            && !guesses_always()
    }
}
