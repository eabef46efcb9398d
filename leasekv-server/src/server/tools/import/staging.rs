//! Restores the keys of a backup into a cluster that is in use. No I/O.
//!
//! A large value takes several requests, and clients must not see it half written. So each value is built in a
//! temporary key, which is then renamed. With `--existing keep` the rename is a `RENAMENX`, so it never overwrites a
//! key, even one that a client has created a moment before.
//!
//! An interrupted restore can be continued by running the same command again. For that, each *batch* (one transaction
//! of the [writer](super::writer)) also stores how many of the backup's keys are finished. This number is a *note*: an
//! element of the *marker*, the list key that records an unfinished import in the cluster. A later run skips that many
//! keys, so it does not undo the changes that clients have made to them since.
//!
//! There is one exception. If a key cannot be restored, a later run must retry it. The note is a single number, so it
//! cannot say that the keys after the failed one are finished. The note is therefore reset to the value that it had
//! when this run began, and a later run restores all of this run's keys again. With `--existing replace`, that
//! overwrites what clients have written to those keys since. With either option, keys that clients have deleted come
//! back.

use std::hash::Hasher;

use siphasher::sip::SipHasher13;

use super::connection::Value;
use super::report::{Report, counted};
use super::selection::{Existing, MARKER};
use crate::server::tools::remote::ErrorReply;

/// The number of hexadecimal digits in a [`TemporaryKey`].
const DIGITS: usize = 16;

/// The name of the temporary key. It includes a hash of the source's name, because several imports can run at once.
#[derive(Clone, Copy)]
pub(super) struct TemporaryKey(pub [u8; MARKER.len() + 1 + DIGITS]);

impl TemporaryKey {
    fn of(source: &str) -> TemporaryKey {
        let mut hasher = SipHasher13::new();
        hasher.write(source.as_bytes());
        TemporaryKey(
            format!("{MARKER}:{:0DIGITS$x}", hasher.finish()).as_bytes().try_into().expect("its length is fixed"),
        )
    }

    /// Rewrites a backup's request so that it writes to the temporary key.
    pub(super) fn redirect<'w>(&'w self, words: &[&'w [u8]]) -> Vec<&'w [u8]> {
        let key = if words[0] == b"XGROUP" { 2 } else { 1 };
        let mut words = words.to_vec();
        words[key] = &self.0;
        words
    }
}

/// The temporary key of a restore, and the counts for its progress note and its summary.
pub(super) struct Staging {
    pub name: TemporaryKey,
    existing: Existing,
    /// The number of keys that earlier runs have finished.
    pub finished_earlier: u64,
    /// The number of keys for which this run has queued a rename. The batch with the rename may not be applied yet.
    pub queued_renames: u64,
    /// The results of the renames: the key was written, the existing key was kept, or the value had expired.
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
        Staging {
            name: TemporaryKey::of(source),
            existing,
            finished_earlier: 0,
            queued_renames: 0,
            restored: 0,
            kept: 0,
            expired: 0,
        }
    }

    /// The request that renames the temporary key to `key`.
    pub(super) fn rename<'w>(&'w self, key: &'w [u8]) -> [&'w [u8]; 3] {
        [if self.existing == Existing::Keep { b"RENAMENX" } else { b"RENAME" }, &self.name.0, key]
    }

    /// Counts the reply to a rename, and reports the key if the existing one was kept. A missing temporary key means
    /// that the value has expired. Returns the text of any other error reply, and otherwise `None`.
    pub(super) fn record_rename(
        &mut self,
        database: usize,
        key: &[u8],
        reply: Value,
        report: &Report,
    ) -> Option<String> {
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

    /// The note for the next batch: how many keys a later run may skip. After any key has failed, this is the number at
    /// which this run began. `None` until this run has queued a rename.
    pub(super) fn progress_note(&self, report: &Report) -> Option<String> {
        let finished = if report.losses() > 0 { 0 } else { self.queued_renames };
        (self.queued_renames > 0).then(|| self.finished_earlier.saturating_add(finished).to_string())
    }

    pub(super) fn summary(&self) -> String {
        // The outcome is unknown for the keys of earlier runs, and for batches whose replies were lost with a
        // connection.
        let unknown =
            self.finished_earlier.saturating_add(self.queued_renames) - self.restored - self.kept - self.expired;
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
