//! Restores keys into a cluster that is in use; no I/O.
//!
//! Each value is built under a name of the import's own, and then renamed. So clients see a key whole or not at all, and
//! `RENAMENX` overwrites nothing, whatever they write meanwhile.
//!
//! Each batch leaves the number of finished keys as a note in the marker. A later run skips these keys, so it does not
//! undo what clients have done to them.

use std::hash::Hasher;

use siphasher::sip::SipHasher13;

use super::connection::Value;
use super::report::{Report, counted};
use super::selection::{Existing, MARKER};
use crate::server::tools::remote::ErrorReply;

/// The number of hexadecimal digits in a [`Name`].
const DIGITS: usize = 16;

/// The name under which values are built. It depends on the source, because several imports can run at the same time.
#[derive(Clone, Copy)]
pub(super) struct Name(pub [u8; MARKER.len() + 1 + DIGITS]);

impl Name {
    fn of(source: &str) -> Name {
        let mut hasher = SipHasher13::new();
        hasher.write(source.as_bytes());
        Name(format!("{MARKER}:{:0DIGITS$x}", hasher.finish()).as_bytes().try_into().expect("its length is fixed"))
    }

    /// Makes a backup's request change this key instead of its own.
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

/// Whether a key belongs to an unfinished import. A backup that was made during one has such keys.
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

    /// The request that gives the finished value its name.
    pub(super) fn rename<'w>(&'w self, key: &'w [u8]) -> [&'w [u8]; 3] {
        [if self.existing == Existing::Keep { b"RENAMENX" } else { b"RENAME" }, &self.name.0, key]
    }

    /// Counts the reply to such a request. Returns the error, if the target has refused it.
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

    /// The note for the next batch. A later run must come to each lost key again.
    pub(super) fn note(&self, report: &Report) -> Option<String> {
        let finished = if report.losses() > 0 { 0 } else { self.finished };
        (self.finished > 0).then(|| self.earlier.saturating_add(finished).to_string())
    }

    pub(super) fn summary(&self) -> String {
        // The replies to a batch are lost if the connection breaks.
        let unknown = self.earlier.saturating_add(self.finished) - self.restored - self.kept - self.expired;
        let others = [
            (self.kept, "kept ", " that the target already had"),
            (self.expired, "", " had expired"),
            (unknown, "had finished ", " more before an interruption"),
        ];
        let others = others.into_iter().filter(|(keys, ..)| *keys > 0);
        let others = others.map(|(keys, before, after)| format!("; {before}{}{after}", counted(keys, "key")));
        format!("restored {}{}\n", counted(self.restored, "key"), others.collect::<String>())
    }
}
