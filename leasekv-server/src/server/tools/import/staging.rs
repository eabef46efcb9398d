//! Restores keys into a cluster that is in use. No I/O.
//!
//! A large value takes several requests, and clients must not see it half written. So each value is built in a
//! temporary key, which is then renamed. With `--existing keep` the rename is a `RENAMENX`, so it never overwrites a
//! key, even one that a client has created a moment before.
//!
//! Each batch stores the number of finished keys as a note in the marker. A later run skips that many keys, so it does
//! not undo the changes that clients have made to them since.

use std::hash::Hasher;

use siphasher::sip::SipHasher13;

use super::connection::Value;
use super::report::{Report, counted};
use super::selection::{Existing, MARKER};
use crate::server::tools::remote::ErrorReply;

/// The number of hexadecimal digits in a [`Name`].
const DIGITS: usize = 16;

/// The name of the temporary key. It includes a hash of the source's name, because several imports can run at once.
#[derive(Clone, Copy)]
pub(super) struct Name(pub [u8; MARKER.len() + 1 + DIGITS]);

impl Name {
    fn of(source: &str) -> Name {
        let mut hasher = SipHasher13::new();
        hasher.write(source.as_bytes());
        Name(format!("{MARKER}:{:0DIGITS$x}", hasher.finish()).as_bytes().try_into().expect("its length is fixed"))
    }

    /// Rewrites a backup's request so that it writes to the temporary key.
    pub(super) fn redirect<'w>(&'w self, words: &[&'w [u8]]) -> Vec<&'w [u8]> {
        let key = if words[0] == b"XGROUP" { 2 } else { 1 };
        let mut words = words.to_vec();
        words[key] = &self.0;
        words
    }
}

pub(super) struct Staging {
    pub name: Name,
    existing: Existing,
    /// The number of keys that earlier runs have finished.
    pub earlier: u64,
    /// The number of keys that this run has asked to rename.
    pub finished: u64,
    restored: u64,
    kept: u64,
    expired: u64,
}

/// Whether `key` is a marker or a temporary key. A backup contains such keys if it was made during an import.
pub(super) fn is_internal(key: &[u8]) -> bool {
    match key.strip_prefix(MARKER.as_bytes()) {
        Some([]) => true,
        Some([b':', digits @ ..]) => digits.len() == DIGITS && digits.iter().all(u8::is_ascii_hexdigit),
        _ => false,
    }
}

impl Staging {
    pub(super) fn new(source: &str, existing: Existing) -> Staging {
        Staging { name: Name::of(source), existing, earlier: 0, finished: 0, restored: 0, kept: 0, expired: 0 }
    }

    /// The request that renames the temporary key to `key`.
    pub(super) fn rename<'w>(&'w self, key: &'w [u8]) -> [&'w [u8]; 3] {
        [if self.existing == Existing::Keep { b"RENAMENX" } else { b"RENAME" }, &self.name.0, key]
    }

    /// Counts the outcome of a rename. A missing temporary key means that the value has expired. Returns any other
    /// error.
    pub(super) fn count(&mut self, database: usize, key: &[u8], reply: Value, report: &Report) -> Option<String> {
        match reply {
            Value::Error(error) if ErrorReply::parse(&error) == ErrorReply::NoSuchKey => self.expired += 1,
            Value::Error(error) => return Some(error),
            Value::Integer(0) => {
                self.kept += 1;
                report.existing(database, key, self.kept);
            }
            _ => self.restored += 1,
        }
        None
    }

    /// The note for the next batch: how many keys a later run may skip. Once a key was not carried over, this run's
    /// keys do not count, so that a later run retries that key.
    pub(super) fn note(&self, report: &Report) -> Option<String> {
        let finished = if report.losses() > 0 { 0 } else { self.finished };
        (self.finished > 0).then(|| self.earlier.saturating_add(finished).to_string())
    }

    pub(super) fn summary(&self) -> String {
        // The outcome is unknown for the keys of earlier runs, and for batches whose replies were lost with a
        // connection.
        let unknown = self.earlier.saturating_add(self.finished) - self.restored - self.kept - self.expired;
        let others = [
            (self.kept, "kept ", " that the target already had"),
            (self.expired, "", " had expired"),
            (unknown, "", " had been processed before an interruption"),
        ];
        let others = others.into_iter().filter(|(keys, ..)| *keys > 0);
        let others = others.map(|(keys, before, after)| format!("; {before}{}{after}", counted(keys, "key")));
        format!("restored {}{}\n", counted(self.restored, "key"), others.collect::<String>())
    }
}
