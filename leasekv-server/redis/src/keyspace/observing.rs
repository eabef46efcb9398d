//! Records on request which keys change, and which commands scripts call. Clients with caches and monitors need that.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Mutex, MutexGuard, PoisonError};

use super::Keyspace;
use crate::database::{split_prefix, with_prefix};
use crate::packed::{Args, pack, unpack_next};
use crate::statistics::resolved;
use crate::table::{Spec, look_up};

/// The most bytes of calls that are recorded for one request.
const MAX_CALL_BYTES: usize = 16 << 20;

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// What committed writes have done to a database.
#[derive(Debug, PartialEq, Eq)]
pub enum Change {
    Written(Box<[u8]>),
    Expired(Box<[u8]>),
    Flushed,
}

/// A `FLUSHALL` or `FLUSHDB` that has run outside a trial.
#[derive(Clone, Copy, Debug)]
pub struct Flush {
    /// `None` for all databases.
    pub database: Option<usize>,
    /// How many keys it has removed.
    pub keys: usize,
}

/// The changes of a database that have not been taken yet.
#[derive(Debug, Default)]
pub(super) struct Changes(Mutex<Vec<Change>>);

impl Changes {
    pub(super) fn add(&mut self, change: Change) {
        let all = self.0.get_mut().unwrap_or_else(PoisonError::into_inner);
        if all.last() != Some(&change) {
            all.push(change);
        }
    }
}

/// The commands that the scripts of one request have called.
#[derive(Debug, Default)]
pub struct Calls {
    packed: Vec<u8>,
    /// Whether the later ones are missing.
    pub is_incomplete: bool,
}

impl Calls {
    /// Each command, with the prefix of its database.
    pub fn iter(&self) -> impl Iterator<Item = (&'static Spec, Args<'_>)> {
        let mut rest = &self.packed[..];
        let all = std::iter::from_fn(move || {
            let (args, after) = unpack_next(rest)?;
            rest = after;
            Some(args)
        });
        all.filter_map(|args| {
            let words = split_prefix(&args).1;
            Some((resolved(look_up(words).ok()?, words), args))
        })
    }

    pub fn is_empty(&self) -> bool {
        self.packed.is_empty()
    }

    pub fn bytes(&self) -> usize {
        self.packed.len()
    }
}

#[derive(Debug, Default)]
pub(super) struct CallRecorder {
    is_on: AtomicBool,
    calls: Mutex<Calls>,
}

impl CallRecorder {
    #[inline]
    pub(super) fn note(&self, database: usize, args: &[&[u8]]) {
        if self.is_on.load(Relaxed) {
            let mut calls = lock(&self.calls);
            let bytes: usize = args.iter().map(|arg| arg.len()).sum();
            calls.is_incomplete |= calls.packed.len() + bytes > MAX_CALL_BYTES;
            if !calls.is_incomplete {
                pack(&with_prefix(database, args), &mut calls.packed);
            }
        }
    }
}

impl Keyspace {
    /// Takes the flushes since the last call. Those of the same database count as one.
    pub fn take_flushes(&mut self) -> Vec<Flush> {
        std::mem::take(&mut self.local.flushes)
    }

    pub(super) fn note_flush(&mut self, flush: Flush) {
        match self.local.flushes.iter_mut().find(|it| it.database == flush.database) {
            _ if self.replicated.databases.has_journal() => {}
            Some(earlier) => earlier.keys += flush.keys,
            None => self.local.flushes.push(flush),
        }
    }

    /// Sets whether trials refuse `FLUSHALL` and `FLUSHDB`.
    pub fn refuse_flushes(&mut self, is_refused: bool) {
        self.local.refuses_flushes = is_refused;
    }

    pub fn refuses_flushes(&self) -> bool {
        self.local.refuses_flushes
    }

    /// Begins or ends the recording of changes. Those of trials are never recorded.
    pub fn record_changes(&mut self, is_on: bool) {
        self.replicated.databases.all_mut().for_each(|items| items.activity.changes = is_on.then(Changes::default));
    }

    /// Passes on the changes since the last call, database by database.
    pub fn take_changes(&self, mut take: impl FnMut(Change)) {
        for changes in self.replicated.databases.all().filter_map(|(_, items)| items.activity.changes.as_ref()) {
            std::mem::take(&mut *lock(&changes.0)).into_iter().for_each(&mut take);
        }
    }

    /// Records the calls of scripts, until they are [taken](Self::take_calls).
    pub fn record_calls(&self) {
        self.local.calls.is_on.store(true, Relaxed);
    }

    /// Ends the recording of calls. `None` if there was none, as with the legacy interpreter.
    pub fn take_calls(&self) -> Option<Calls> {
        let recorder = &self.local.calls;
        let calls = recorder.is_on.swap(false, Relaxed).then(|| std::mem::take(&mut *lock(&recorder.calls)));
        calls.filter(|_| self.clock().log_version().has_trials())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_calls_of_a_request_are_recorded_up_to_16_mib_and_without_a_gap() {
        let (keyspace, long) = (Keyspace::latest(1), vec![0; 16 << 20]);
        for (bytes, count, is_incomplete) in [(16 << 20, 0, true), ((16 << 20) - 100, 2, false)] {
            keyspace.record_calls();
            keyspace.local.calls.note(0, &[b"get", &long[..bytes]]);
            keyspace.local.calls.note(3, &[b"get", b"k"]);
            let calls = keyspace.take_calls().expect("they were recorded");
            assert_eq!((calls.iter().count(), calls.is_incomplete), (count, is_incomplete));
        }
        assert!(keyspace.take_calls().is_none());
    }
}
