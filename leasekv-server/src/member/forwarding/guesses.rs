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
//! - Neither is a guess while one of its keys is [contended](super::contention).
//! - A guess moves to the log ahead of a later write at this member that may change one of its keys. Otherwise a poll of
//!   an empty list could take a job that was pushed afterwards, when the worker may have given up.

use std::collections::BTreeMap;
use std::hash::BuildHasher;

use rustc_hash::{FxBuildHasher, FxHashMap, FxHashSet};

use super::contention::{WantedKeys, keys};
use crate::member::clients::ConnectionId;
use crate::redis::database::split_prefix;
use crate::redis::op::Op;
use crate::redis::transaction::commands;
use crate::redis::{Class, Keyspace, Spec};

/// Beyond so many scripts, or pairs of a script and a key, all are forgotten.
const MAX_REMEMBERED: usize = 1 << 16;
/// A script that has changed nothing with so many new keys in a row is a guess with any key.
const NEW_KEYS_FOR_ANY: u8 = 8;
/// After an [unsuitable](crate::redis::keyspace::GiveUp::Unsuitable) attempt, so many runs of its script are logged,
/// unless one of them changes something. A limiter may draw at random only when it allows, and its denials stay guesses.
const PAUSED_RUNS: u8 = 64;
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
    /// Whether its text names a write, or it has ever changed something or failed.
    may_write: bool,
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
    wanted: WantedKeys,
}

/// The hashes of the script of an `EVAL` or `EVALSHA`, and of that with its first key. `None` for any other request.
fn script_hashes(spec: &Spec, prefixed: &[&[u8]]) -> Option<[u64; 2]> {
    let (database, args) = split_prefix(prefixed);
    let script = FxBuildHasher.hash_one(args.get(1).filter(|_| matches!(spec.op, Op::Eval | Op::Evalsha))?);
    Some([script, FxBuildHasher.hash_one((script, database, spec.keys(args).next()))])
}

/// Ignores the database, because `MOVE` and `COPY` change a key in another one.
fn key_hashes<'a>(spec: &'a Spec, prefixed: &'a [&[u8]]) -> impl Iterator<Item = u64> {
    keys(spec, prefixed).map(|(_, name)| FxBuildHasher.hash_one(name))
}

/// Visits a write, or each write of a transaction.
fn for_each_write(spec: &Spec, prefixed: &[&[u8]], mut visit: impl FnMut(&Spec, &[&[u8]])) {
    if spec.op != Op::Exec {
        return visit(spec, prefixed);
    }
    let writes = commands(split_prefix(prefixed).1).filter(|(spec, args)| !spec.class(args).is_read());
    writes.for_each(|(spec, args)| visit(spec, &args));
}

/// Visits the hash of each key that a write may change, and `None` for a flush.
fn for_each_change(spec: &Spec, prefixed: &[&[u8]], mut visit: impl FnMut(Option<u64>)) {
    for_each_write(spec, prefixed, |spec, prefixed| {
        if spec.class(split_prefix(prefixed).1) == Class::Flush {
            visit(None);
        }
        key_hashes(spec, prefixed).for_each(|hash| visit(Some(hash)));
    });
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
        self.history(spec, args).is_some_and(|history| history.paused_runs > 0)
    }

    fn history(&self, spec: &Spec, args: &[&[u8]]) -> Option<&History> {
        self.scripts.get(&script_hashes(spec, args)?[0])
    }

    pub(super) fn note_unsuitable(&mut self, spec: &Spec, args: &[&[u8]]) {
        if let Some(history) = script_hashes(spec, args).and_then(|[script, _]| self.scripts.get_mut(&script)) {
            history.paused_runs = PAUSED_RUNS;
        }
    }

    /// Learns from a request that the leader has run.
    pub(super) fn note_outcome(&mut self, spec: &Spec, args: &[&[u8]], is_harmless: bool, keyspace: &Keyspace) {
        let Some([script, pair]) = script_hashes(spec, args) else { return };
        if !is_harmless {
            self.scripts
                .entry(script)
                .and_modify(|history| *history = History { may_write: true, ..History::default() });
            self.harmless.remove(&pair);
            return;
        }
        if self.scripts.len().max(self.harmless.len()) >= MAX_REMEMBERED {
            (self.scripts, self.harmless) = Default::default();
        }
        let new = || History { may_write: keyspace.script_names_write(spec, args), ..History::default() };
        let history = self.scripts.entry(script).or_insert_with(new);
        history.new_keys = history.new_keys.saturating_add(self.harmless.insert(pair).into());
        if history.may_write {
            keys(spec, args).for_each(|key| _ = self.wanted.note_request(key, true, keyspace));
        }
    }

    /// Records the keys of a pending write that is expected to change them.
    pub(super) fn note_pending(&mut self, serial: u64, spec: &Spec, args: &[&[u8]]) {
        self.last_changes.resize(KEY_SLOTS, None);
        for_each_change(spec, args, |hash| match hash {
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
            for_each_change(spec, args, |hash| {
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
        if !self.wanted.is_empty() {
            for_each_write(spec, args, |spec, args| self.wanted.note_write(spec, args, is_own, keyspace));
        }
    }

    /// Records that a request which is expected to change nothing wants its keys. Returns whether one is contended.
    /// A script that only reads takes no lock, so it may be a guess however often its keys change.
    pub(super) fn is_contended(&mut self, spec: &Spec, args: &[&[u8]], keyspace: &Keyspace) -> bool {
        let history = self.history(spec, args);
        let (is_plain, may_write) = (history.is_none(), history.is_none_or(|history| history.may_write));
        may_write && keys(spec, args).any(|key| self.wanted.note_request(key, is_plain, keyspace)) && !guesses_always()
    }
}
