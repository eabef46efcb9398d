//! Restores the keys of a backup. The cluster may always be in use, even if it was empty at the start, because
//! applications reconnect by themselves. No I/O.
//!
//! A large value takes several requests, and clients must not see it half written. So each value is built in a
//! temporary key, which is then renamed. Without `--existing replace` the rename is a `RENAMENX`, so it never overwrites a
//! key, even one that a client has created a moment before.
//!
//! Only a [complete](super::open_value) value is renamed.
//!
//! The same command continues a restore that was interrupted, or in which some keys have failed. It must not restore a
//! key twice, because that would undo the changes that clients have made to it since. So each *batch* (one transaction
//! of the [writer](super::writer)) also stores the progress in the *marker*, the list key that records an unfinished
//! import in the cluster:
//!
//! - A *note* says how many of the backup's keys are *finished*, whether or not they were restored.
//! - The [fingerprint](Fingerprint) of a key is appended when the key fails, and again when it is restored after all.
//!   So a key is *missing* if the marker has its fingerprint an odd number of times.
//!
//! A later run restores the missing keys, and those that are not finished.
//!
//! Without `--existing`, the operator expects every key of the backup, and must learn of each one that was *kept*
//! instead. The reply to `RENAMENX` shows that, but a failover or `kill -9` can lose it. So such a batch begins with
//! [`NOTE_EXISTING`], which appends the names to the marker in the same transaction.

use std::collections::HashSet;
use std::hash::Hasher;

use siphasher::sip::SipHasher13;

use super::connection::Value;
use super::ownership::Fingerprint;
use super::report::{DELETED, MAX_SHOWN_BYTES, Report, counted, refused};
use super::selection::{Existing, MARKER};
use crate::server::backup::seal::number;
use crate::server::outbound::remote::ErrorReply;

/// The number of hexadecimal digits in a [`TemporaryKey`].
const DIGITS: usize = 16;

/// A script that appends `=DATABASE KEY` to the marker for each of some keys that exists. Its arguments are the database
/// of the keys, that of the marker, and the keys. It keeps one byte more of a name than a message shows.
pub(super) const NOTE_EXISTING: &str = "local r=redis.call \
    local function has(...) r('SELECT',ARGV[1]) return r('EXISTS',...)>0 end \
    if has(unpack(ARGV,3)) then for i=3,#ARGV do if has(ARGV[i]) then \
    r('SELECT',ARGV[2]) r('RPUSH',KEYS[1],'='..ARGV[1]..' '..ARGV[i]:sub(1,1001)) end end end";
/// The most keys for one call of [`NOTE_EXISTING`]. Lua's `unpack` takes up to 8,000.
pub(super) const MAX_NOTED_KEYS: usize = 4_000;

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

/// The temporary key of a restore, its progress, and the counts for its summary.
pub(super) struct Staging {
    pub name: TemporaryKey,
    existing: Option<Existing>,
    /// The number of finished keys, including those in batches that are not applied yet.
    finished: u64,
    missing: HashSet<Fingerprint>,
    /// Whether a key is missing only because replies were lost, so that another pass over the backup can restore it.
    pub needs_another_pass: bool,
    /// The results of the renames: the key was written, the existing key was kept, or the value had expired.
    restored: u64,
    kept: u64,
    expired: u64,
    /// Without `--existing`: the keys that this run has named as kept.
    named: HashSet<Fingerprint>,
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
    pub(super) fn new(source: &str, existing: Option<Existing>) -> Staging {
        Staging {
            name: TemporaryKey::of(source),
            existing,
            finished: 0,
            missing: HashSet::new(),
            needs_another_pass: false,
            restored: 0,
            kept: 0,
            expired: 0,
            named: HashSet::new(),
        }
    }

    /// Takes over the progress of earlier runs, from the marker's newest note and its fingerprints.
    pub(super) fn resume(&mut self, note: Option<String>, missing: HashSet<Fingerprint>) {
        (self.finished, self.missing) = (note.and_then(|note| note.parse().ok()).unwrap_or(0), missing);
    }

    /// Whether the backup's `number`-th selected key has yet to be restored.
    pub(super) fn is_pending(&self, number: u64, key: Fingerprint) -> bool {
        number > self.finished || self.missing.contains(&key)
    }

    /// Records that the keys up to the `number`-th are finished.
    pub(super) fn finish(&mut self, number: u64) {
        self.finished = self.finished.max(number);
    }

    /// Records whether a key is missing. If that has changed, returns the fingerprint that the marker must get.
    pub(super) fn set_missing(&mut self, key: Fingerprint, is_missing: bool) -> Option<Fingerprint> {
        let has_changed = if is_missing { self.missing.insert(key) } else { self.missing.remove(&key) };
        has_changed.then_some(key)
    }

    /// The request that renames the temporary key to `key`.
    pub(super) fn rename<'w>(&'w self, key: &'w [u8]) -> [&'w [u8]; 3] {
        [if self.existing == Some(Existing::Replace) { b"RENAME" } else { b"RENAMENX" }, &self.name.0, key]
    }

    /// Whether the marker gets the names of the keys that are kept. With `--existing keep`, those could be all keys.
    pub(super) fn notes_kept_keys(&self) -> bool {
        self.existing.is_none()
    }

    pub(super) fn has_kept_keys(&self) -> bool {
        self.kept > 0
    }

    /// Counts and names a key that was kept.
    fn record_kept(&mut self, database: usize, key: &[u8], report: &Report) {
        if self.notes_kept_keys() {
            self.named.insert(Fingerprint::of(database, &key[..key.len().min(MAX_SHOWN_BYTES + 1)]));
        }
        self.kept += 1;
        report.existing(database, key, self.existing.map(|_| self.kept));
    }

    /// Counts and names the key in an element of the marker, if [`NOTE_EXISTING`] has added that, and no reply has shown it.
    pub(super) fn record_element(&mut self, element: &[u8], report: &Report) {
        let mut words = element.strip_prefix(b"=").unwrap_or_default().splitn(2, |byte| *byte == b' ');
        if let (Some(database), Some(key)) = (words.next().and_then(number), words.next())
            && !self.named.contains(&Fingerprint::of(database, key))
        {
            self.record_kept(database, key, report);
        }
    }

    /// How many of the `selected` keys have an unknown result: those of earlier runs, and those in batches whose replies
    /// were lost with a connection.
    pub(super) fn unknown(&self, selected: u64) -> u64 {
        selected.saturating_sub(self.restored + self.kept + self.expired + self.missing.len() as u64)
    }

    /// Counts the reply to a rename, and reports the key if the existing one was kept. Returns the reason if the key has
    /// failed. `has_ttl` means that the temporary key may have expired.
    pub(super) fn record_rename(
        &mut self,
        (database, key): (usize, &[u8]),
        has_ttl: bool,
        reply: Value,
        report: &Report,
    ) -> Option<String> {
        match reply {
            Value::Error(error) if ErrorReply::parse(&error) != ErrorReply::NoSuchKey => return Some(refused(&error)),
            Value::Error(_) if !has_ttl => return Some(DELETED.to_owned()),
            Value::Error(_) => self.expired += u64::from(!report.is_lost(database, key)),
            Value::Integer(0) | Value::Null => self.record_kept(database, key, report),
            _ => self.restored += 1,
        }
        None
    }

    /// The note for the next batch; `None` while no key is finished.
    pub(super) fn progress_note(&self) -> Option<String> {
        (self.finished > 0).then(|| self.finished.to_string())
    }

    /// The summary of a restore in which all of the `selected` keys are finished, and none is missing.
    pub(super) fn summary(&self, selected: u64) -> String {
        let others = [
            (self.kept, "kept ", " that the target already had"),
            (self.expired, "", " had expired"),
            (self.unknown(selected), "", " had been processed before an interruption"),
        ];
        let others = others.into_iter().filter(|(keys, ..)| *keys > 0);
        let others = others.map(|(keys, before, after)| format!("; {before}{}{after}", counted(keys, "key")));
        format!("restored {}{}\n", counted(self.restored, "key"), others.collect::<String>())
    }
}
