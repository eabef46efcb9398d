//! `--skip-entry`: checks that entries can be skipped, and describes what is lost with them.
//!
//! With this option, an operator drops a log entry that cannot be applied, or that was a mistake. Only entries with
//! client requests that are still in the log can be skipped.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use crate::member::Batch;
use crate::member::batch::Record;
use crate::redis::database::split_prefix;
use crate::redis::marks::Mark;
use crate::redis::op::Op;
use crate::redis::{find_write, transaction, unpack};
use crate::server::storage::identity::Identity;
use crate::server::storage::read_only::ReadOnly;
use leasekv::consensus::{Command as _, Index, Payload};
use leasekv::disk::{self, RecoveredItem};
use leasekv::stored::codec;

/// The maximum number of requests that are shown for an entry, and of commands for a transaction.
const MAX_REQUESTS: usize = 20;
/// The maximum number of arguments that are shown for a request.
const MAX_WORDS: usize = 6;
/// The maximum number of bytes that are shown for an argument.
const MAX_WORD_BYTES: usize = 100;

/// The result of searching a stored log for the entries to skip.
#[derive(Debug, Default)]
pub(crate) struct Found {
    /// The last entry that the snapshot covers.
    pub snapshot: Index,
    /// The last entry of the log.
    pub last: Index,
    /// The entries that were searched for and found.
    ///
    /// The writes of a large script or transaction (its *outcome*) are split over several entries, called *parts*. A
    /// later part may begin in the middle of a request, so it cannot be described. If a wanted entry is a later part,
    /// its index therefore maps to the first part of the same outcome, provided that the log still has that part.
    entries: BTreeMap<Index, Payload<Batch>>,
    /// The first part of the most recent outcome that was split over several entries.
    first_part: Option<Batch>,
}

impl Found {
    /// Looks for the entries `wanted`, without applying any entry or changing any file.
    ///
    /// # Errors
    ///
    /// An error message: the directory cannot be read.
    pub(crate) fn read(path: &Path, identity: &Identity, wanted: &BTreeSet<Index>) -> Result<Found, String> {
        let (mut found, options) = (Found::default(), identity.starting());
        let visit = |item: RecoveredItem<'_>| {
            match item {
                RecoveredItem::Snapshot(meta) => {
                    (found.snapshot, found.last) = (Index(meta.index), Index(meta.index));
                }
                RecoveredItem::Entry(entry) => {
                    let (index, payload) = (Index(entry.index), codec::read_payload::<Batch>(entry.bytes)?);
                    if let Payload::Command(batch) = &payload {
                        batch.check(index, &options.members)?;
                    }
                    found.note(index, &payload, wanted);
                }
                RecoveredItem::TruncateAfter(last) => {
                    found.last = Index(last);
                    found.entries.retain(|index, _| index.0 <= last);
                }
                RecoveredItem::Piece(_) | RecoveredItem::Metadata(..) => {}
            }
            Ok(())
        };
        disk::Directory::open_in(ReadOnly(path), options.owner, disk::Settings::default(), visit)
            .map_err(|error| error.to_string())?;
        Ok(found)
    }

    /// Processes the next entry of the log, and keeps it if it is `wanted`. The caller must have validated the entry.
    pub(crate) fn note(&mut self, index: Index, payload: &Payload<Batch>, wanted: &BTreeSet<Index>) {
        self.last = index;
        let part = match payload {
            Payload::Command(batch) => batch.part().map(|(record, _)| (record, batch)),
            Payload::Noop | Payload::Configuration(_) => None,
        };
        if let Some((Record::Part(0), batch)) = part {
            self.first_part = Some(batch.clone());
        }
        if wanted.contains(&index) {
            let first = part.and(self.first_part.clone());
            self.entries.insert(index, first.map_or_else(|| payload.clone(), Payload::Command));
        }
    }

    /// Describes the requests that are dropped with the entry `index`.
    ///
    /// # Errors
    ///
    /// An error message: why the entry cannot be skipped.
    pub(crate) fn describe(&self, index: Index) -> Result<String, String> {
        let reason = match self.entries.get(&index) {
            Some(Payload::Command(batch)) if batch.has_writes() => {
                return Ok(describe(index, batch));
            }
            Some(Payload::Configuration(_)) => "this entry is a configuration of the cluster".to_owned(),
            Some(_) => "this entry has no requests".to_owned(),
            None if index <= self.snapshot => {
                format!("the snapshot already has the result of all entries through {}", self.snapshot.0)
            }
            None => format!("the log ends with entry {}", self.last.0),
        };
        Err(format!("--skip-entry {}: it cannot be skipped: {reason}", index.0))
    }
}

/// Returns a copy of an entry without its client requests. The timestamp and the internal records, such as a change of
/// the log version, are kept because later entries depend on them.
///
/// The writes of a large script or transaction (its *outcome*) span several entries. If the entry holds one part of
/// such an outcome, that part is dropped. This drops the whole outcome, because an incomplete outcome is never applied.
pub(crate) fn without_requests(batch: &Batch) -> Batch {
    let dropped = batch.part().map_or(batch.writes().len(), |(record, part)| {
        let mut packed = Vec::new();
        record.pack(&mut packed);
        packed.len() + part.bytes().len()
    });
    // Despite its name, `batch.requests` begins with the internal records. The client requests follow them.
    let kept_bytes = batch.requests.len() - dropped;
    Batch { at_ms: batch.at_ms, requests: batch.requests[..kept_bytes].into() }
}

fn describe(index: Index, batch: &Batch) -> String {
    if let Some((record, part)) = batch.part() {
        return describe_outcome(index, if record == Record::Part(0) { part.bytes() } else { &[] });
    }
    let count = batch.requests().count();
    let mut text = match count {
        1 => format!("Skipping entry {} drops this request:\n", index.0),
        _ => format!("Skipping entry {} drops these {count} requests, which may be from several clients:\n", index.0),
    };
    for args in batch.requests().take(MAX_REQUESTS) {
        let plain = split_prefix(&args).1;
        if find_write(plain[0]).is_none_or(|spec| spec.op != Op::Exec) {
            text += &format!("  {}\n", format_request(&args));
            continue;
        }
        let commands = transaction::commands(plain).count();
        text += &format!("  MULTI … EXEC with {commands} commands:\n");
        for (_, args) in transaction::commands(plain).take(MAX_REQUESTS) {
            text += &format!("    {}\n", format_request(&args));
        }
        if commands > MAX_REQUESTS {
            text += &format!("    and {} more\n", commands - MAX_REQUESTS);
        }
    }
    if count > MAX_REQUESTS {
        let mut names: BTreeMap<String, usize> = BTreeMap::new();
        for args in batch.requests().skip(MAX_REQUESTS) {
            *names.entry(command_name(split_prefix(&args).1[0])).or_default() += 1;
        }
        let names: Vec<String> = names.iter().map(|(name, count)| format!("{count} {name}")).collect();
        text += &format!("  and {}\n", names.join(", "));
    }
    text
}

/// Describes an outcome that spans several entries. `start` is its first part, or empty if that is not available.
fn describe_outcome(index: Index, mut start: &[u8]) -> String {
    let mut text = format!(
        "Skipping entry {} drops a whole group of writes that spans several entries, and may be from several clients:\n",
        index.0
    );
    for _ in 0..MAX_REQUESTS {
        let Ok((args, rest)) = unpack(start) else {
            break;
        };
        // Leave out marks, which are internal records about forwarded requests, and change no data.
        if !Mark::is_one(&args) {
            text += &format!("  {}\n", format_request(&args));
        }
        start = rest;
    }
    text + "  …\n"
}

fn command_name(word: &[u8]) -> String {
    word.to_ascii_uppercase().escape_ascii().to_string()
}

/// Formats a request as one short line.
fn format_request(args: &[&[u8]]) -> String {
    let (database, args) = split_prefix(args);
    let mut line = command_name(args[0]);
    for word in args[1..].iter().take(MAX_WORDS) {
        line += &format!(" {}", quoted(word));
    }
    if args.len() > 1 + MAX_WORDS {
        line += &format!(" … ({} arguments)", args.len() - 1);
    }
    if database > 0 {
        line += &format!(" in database {database}");
    }
    line
}

/// Quotes and escapes the beginning of a key or an argument.
pub(crate) fn quoted(word: &[u8]) -> String {
    let (start, rest) = word.split_at(word.len().min(MAX_WORD_BYTES));
    let start = start.escape_ascii().to_string().replace("\\'", "'");
    format!("\"{start}\"{}", if rest.is_empty() { "" } else { "…" })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::member::batch::Record;
    use crate::redis::pack;

    #[test]
    fn a_skipped_entry_keeps_its_time_and_records() {
        let mut requests = Vec::new();
        Record::Version(4).pack(&mut requests);
        pack(&[b"set", b"a", b"1"], &mut requests);
        let kept = without_requests(&Batch { at_ms: 7, requests: requests.into() });
        assert_eq!((kept.at_ms, kept.version(), kept.writes()), (7, Some(4), &[][..]));
    }

    #[test]
    fn the_description_is_short_and_escaped() {
        let (mut requests, mut commands) = (Vec::new(), Vec::new());
        (0..1_000).for_each(|_| pack(&[b"#2", b"incr", b"\x1b[2J\n\xff"], &mut commands));
        pack(&[b"exec", &commands], &mut requests);
        (0..1_000).for_each(|_| pack(&[b"set", b"a", &[b'v'; 10_000]], &mut requests));
        let batch = Batch { at_ms: 7, requests: requests.into() };
        let text = describe(Index(3), &batch);
        for expected in [
            "entry 3 drops these 1001 requests",
            "with 1000 commands",
            r#"INCR "\x1b[2J\n\xff" in database 2"#,
            "and 980 more",
            "and 981 SET",
        ] {
            assert!(text.contains(expected), "{expected}: {text}");
        }
        assert!(text.len() < 4_000, "{text}");
    }
}
