//! Copies the keys of a running Redis (the *source*) into a cluster (the *target*). Each value is
//! [read](super::reading) in *parts*, one per request, and each part is turned into write requests.
//!
//! A collection is first deleted if the target may already have it, then its parts are added in order, and its TTL is
//! set last. So copying a key a second time is safe. When an interrupted import is continued, only the keys that differ
//! are copied.
//!
//! Terms:
//!
//! - A *run* is one execution of the `import` command. A later run can continue an interrupted import.
//! - The [marker](super::writer) is a list key in the target that records the progress of an unfinished import.

use std::hash::{BuildHasher, RandomState};
use std::ops::Range;

use super::comparing;
use super::error::{Error, NextStep};
use super::fields::{self, Field};
use super::link::Scan;
use super::ownership::{self, Fingerprint};
use super::reading::{Depth, Failure, Id, Key, Kind, Part, Pending, Query, Step};
use super::report::Report;
use super::selection::Selection;
use super::source::{Database, Event, Source, total_keys};
use super::writer::{FieldExpiry, Writer};

/// The memory limit for the names of keys that are queued for removal from the target.
pub(super) const MAX_SURPLUS_BYTES: usize = 8 << 20;

/// Prepares to continue an interrupted import. Removes the copies of keys that are now excluded. Also removes the
/// copies of keys that the source no longer has, unless the source may have lost them by eviction or in a restart.
/// `scope` is the range of the target's databases that receive keys.
pub(super) fn resume(
    source: &mut Source,
    writer: &mut Writer,
    scope: Range<usize>,
    report: &Report,
) -> Result<(), Error> {
    let keys = check_earlier_runs(source, writer, scope.clone())?;
    let (selection, may_have_lost_keys) = (source.selection(), source.eviction.suspected_loss.is_some());
    if may_have_lost_keys && selection.excluded.is_empty() {
        return Ok(());
    }
    report.begin("looked up", Some(keys));
    let (mut surplus, mut bytes) = (Vec::new(), 0);
    comparing::find_surplus(source, writer, scope, report, |writer, database, key, _| {
        if may_have_lost_keys && !selection.excludes(key) {
            return Ok(());
        }
        surplus.push((database, key.to_vec()));
        bytes += key.len() + size_of::<(usize, Vec<u8>)>();
        if bytes >= MAX_SURPLUS_BYTES {
            bytes = 0;
            remove_copies(&std::mem::take(&mut surplus), selection, writer, report)?;
        }
        Ok(())
    })?;
    remove_copies(&surplus, selection, writer, report)?;
    report.end();
    Ok(())
}

/// Finds out whether the source may have lost keys since the first run, and records the result in
/// `source.eviction.suspected_loss`. For that, the source's eviction counter and `run_id` are compared with those that
/// an earlier run has stored as a *note* in the marker. Returns the number of keys in the target.
pub(super) fn check_earlier_runs(source: &mut Source, writer: &mut Writer, scope: Range<usize>) -> Result<u64, Error> {
    let keys = writer.target_after_batch()?.count(scope.clone())?;
    // The marker is a key too, but not a copy.
    let (has_copies, note) = (keys > u64::from(scope.contains(&source.selection().marker_database())), writer.note()?);
    if has_copies || note.is_some() {
        source.eviction.continue_from(note.as_deref());
    }
    writer.set_note(source.eviction.note().filter(|new| Some(new) != note.as_ref()));
    // A Redis without persistence is empty after a restart. The target may then have the only copy.
    if has_copies && total_keys(&source.databases()?) == Some(0) {
        return Err(NextStep::StartOver.after("the source has no keys any more, so the target may have the only copy"));
    }
    Ok(keys)
}

/// Deletes those of `keys` that the import has written to the target. The remaining keys stay, because other clients
/// may have created them.
fn remove_copies(
    keys: &[(usize, Vec<u8>)],
    selection: &Selection,
    writer: &mut Writer,
    report: &Report,
) -> Result<(), Error> {
    let all = keys.iter().map(|(database, key)| Fingerprint::of(*database, key));
    let foreign = ownership::foreign(writer.target_after_batch()?, all.collect())?;
    for (database, key) in keys.iter().filter(|(database, key)| !foreign.contains(&Fingerprint::of(*database, key))) {
        report.removed(*database, key, selection.excludes(key));
        writer.write(*database, key, &[b"DEL", key])?;
    }
    writer.drain()
}

/// Copies all selected keys. A continued import skips the keys that are already equal.
pub(super) fn copy_all(source: &mut Source, writer: &mut Writer, report: &Report) -> Result<(), Error> {
    let databases = source.databases()?;
    report.begin("copied", total_keys(&databases).filter(|_| !source.selection().has_patterns()));
    let mut written = WrittenKeys::new();
    for database in databases {
        if writer.is_continuing() {
            let mut scan = Scan::new(database.number);
            while let Some(names) = source.next_page(database, &mut scan)? {
                let differing = comparing::differences(source, writer, database, names, Depth::Whole, |_| ())?;
                copy_keys(source, writer, database, differing.into_keys().collect(), |_| true)?;
            }
        } else {
            // A scan may return a key twice, so the target may have it already.
            let mut may_exist = |name: &[u8]| written.insert(database.into, name);
            source.read_ahead(database, |events, _| copy(events, database.into, writer, &mut may_exist))?;
        }
    }
    writer.drain()?;
    report.end();
    Ok(())
}

/// Copies the keys `names`, skipping those that the source lacks. `may_exist` is called once for each key that is
/// copied, and returns whether the target may already have that key.
pub(super) fn copy_keys(
    source: &mut Source,
    writer: &mut Writer,
    database: Database,
    names: Vec<Vec<u8>>,
    mut may_exist: impl FnMut(&[u8]) -> bool,
) -> Result<(), Error> {
    source.read(database, names, Depth::Whole, |events, _| copy(events, database.into, writer, &mut may_exist))
}

/// A Bloom filter, with one hash function, of the keys that were written. A false positive only costs a needless `DEL`.
struct WrittenKeys {
    bits: Vec<u8>,
    hasher: RandomState,
}

impl WrittenKeys {
    const BITS: usize = 1 << 26;

    fn new() -> WrittenKeys {
        WrittenKeys { bits: vec![0; WrittenKeys::BITS / 8], hasher: RandomState::new() }
    }

    /// Adds a key, and returns whether it may have been added before.
    fn insert(&mut self, database: usize, key: &[u8]) -> bool {
        let index = self.hasher.hash_one((database, key)) as usize % WrittenKeys::BITS;
        let (byte, bit) = (&mut self.bits[index / 8], 1 << (index % 8));
        std::mem::replace(byte, *byte | bit) & bit != 0
    }
}

fn copy(
    events: Vec<Event>,
    database: usize,
    writer: &mut Writer,
    may_exist: &mut impl FnMut(&[u8]) -> bool,
) -> Result<(), Error> {
    let (mut events, mut strings) = (events.into_iter().peekable(), Vec::new());
    while let Some(event) = events.next() {
        match event {
            Event::Begin(key) if may_exist(&key.name) && key.kind != Kind::String => {
                writer.write(database, &key.name, &[b"DEL", &key.name])?;
            }
            Event::Begin(_) => {}
            // A short string is complete with this part. `MSET` would leave many keys without their TTLs if the import
            // were interrupted after it, so it gets only the strings that have none.
            Event::Part(key, Query { step: Step::String(0), .. }, Part::String(text))
                if writer.fits_mset(database, &key.name, &text) =>
            {
                events.next_if(|next| matches!(next, Event::End(ended) if ended.name == key.name));
                match key.expiry_ms {
                    Some(ms) => {
                        writer.write_with_time(database, &key.name, &[b"SET", &key.name, &text, b"PXAT"], ms)?
                    }
                    None => strings.extend([key.name.clone(), text]),
                }
            }
            Event::Part(key, query, part) => copy_part(&key, &query.step, part, database, writer)?,
            // Set the TTL last. Otherwise the key could expire between two parts, and the later parts would recreate it
            // without a TTL.
            Event::End(key) => {
                if let Some(ms) = key.expiry_ms {
                    writer.write_with_time(database, &key.name, &[b"PEXPIREAT", &key.name], ms)?;
                }
            }
            Event::Failed { name, failure: Failure::Gone, .. } => writer.write(database, &name, &[b"DEL", &name])?,
            Event::Failed { name, failure: Failure::Unsupported(why), .. } => writer.give_up(database, &name, &why)?,
        }
    }
    writer.set_all(database, &strings)
}

fn copy_part(key: &Key, step: &Step, part: Part, database: usize, writer: &mut Writer) -> Result<(), Error> {
    let name = &key.name[..];
    let mut write = |words: &[&[u8]]| writer.write(database, name, words);
    match (step, part) {
        (Step::String(0), Part::String(text)) => writer.add_string(database, [b"SET", name], &text),
        (_, Part::String(text)) => writer.add_string(database, [b"APPEND", name], &text),
        (Step::List(_), Part::Words(words)) => writer.add(database, [b"RPUSH", name], &words, 1),
        (Step::Set { .. }, Part::Words(words)) => writer.add(database, [b"SADD", name], &words, 1),
        (_, Part::Fields(fields)) => copy_fields(name, &fields, database, writer),
        (Step::SortedSet(_), Part::Words(mut words)) => {
            // `ZRANGE` returns each member before its score, and `ZADD` needs the score first.
            words.chunks_mut(2).for_each(<[_]>::reverse);
            writer.add(database, [b"ZADD", name], &words, 2)
        }
        (_, Part::Groups(groups)) => groups.iter().try_for_each(|group| {
            let read = group.read.unwrap_or(-1).to_string();
            let id = group.last_id.text();
            write(&[b"XGROUP", b"CREATE", name, &group.name, &id, b"MKSTREAM", b"ENTRIESREAD", read.as_bytes()])
        }),
        (Step::Consumers { group }, Part::Words(consumers)) => {
            consumers.iter().try_for_each(|consumer| write(&[b"XGROUP", b"CREATECONSUMER", name, group, consumer]))
        }
        (Step::Pending { group, .. }, Part::Pending(all)) => copy_pending(name, group, &all, database, writer),
        // The stream is empty. Create it by adding a placeholder entry and removing that again.
        (Step::Entries(from), Part::Entries(entries)) if *from == Id::default() && entries.is_empty() => {
            write(&[b"XADD", name, b"0-1", b"", b""])?;
            clear_stream(name, database, writer)
        }
        (_, Part::Entries(entries)) => entries.iter().try_for_each(|(id, fields)| {
            let (id, fields) = (id.text(), fields.iter().map(Vec::as_slice));
            write(&[b"XADD", name, &id].into_iter().chain(fields).collect::<Vec<_>>())
        }),
        (_, Part::Counters(it)) => {
            let (last_id, added, deleted) = (it.last_id.text(), it.added.to_string(), it.max_deleted.text());
            write(&[b"XSETID", name, &last_id, b"ENTRIESADDED", added.as_bytes(), b"MAXDELETEDID", &deleted])
        }
        (_, Part::Words(_) | Part::Pending(_)) => Ok(()),
    }
}

/// Writes some fields of a hash, and their TTLs. If all of them expire before the next part is written, the key
/// disappears, and the next part simply creates it again.
fn copy_fields(name: &[u8], fields: &[Field], database: usize, writer: &mut Writer) -> Result<(), Error> {
    let words: Vec<&[u8]> = fields.iter().flat_map(|it| [&it.name[..], &it.value]).collect();
    writer.add(database, [b"HSET", name], &words, 2)?;
    let mut ends = fields::by_expiry(fields).into_iter();
    ends.try_for_each(|(expiry_ms, names)| {
        writer.expire_fields(database, name, &names, FieldExpiry::ImportClock(expiry_ms))
    })
}

/// Recreates pending entries of a consumer group. The stream must not have any entries yet.
///
/// `XCLAIM` ignores an ID that is not in the stream, but an entry can be pending although it was deleted. So a
/// placeholder entry is added for each ID and claimed, and the placeholders are removed afterwards.
fn copy_pending(name: &[u8], group: &[u8], all: &[Pending], database: usize, writer: &mut Writer) -> Result<(), Error> {
    for pending in all {
        let (id, count) = (pending.id.text(), pending.deliveries.to_string());
        writer.write(database, name, &[b"XADD", name, &id, b"", b""])?;
        let Some(consumer) = &pending.consumer else {
            let release: [&[u8]; 7] = [b"XNACK", name, group, b"FAIL", b"IDS", b"1", &id];
            writer.write(database, name, &[&release[..], &[b"RETRYCOUNT", count.as_bytes(), b"FORCE"]].concat())?;
            continue;
        };
        let claim: [&[u8]; 6] = [b"XCLAIM", name, group, consumer, b"0", &id];
        let options: [&[u8]; 5] = [b"FORCE", b"JUSTID", b"RETRYCOUNT", count.as_bytes(), b"TIME"];
        writer.write_with_time(database, name, &[&claim[..], &options].concat(), pending.delivered_ms)?;
    }
    clear_stream(name, database, writer)
}

/// Removes a stream's placeholders, so that it accepts any ID again. Its groups stay as they are.
fn clear_stream(name: &[u8], database: usize, writer: &mut Writer) -> Result<(), Error> {
    writer.write(database, name, &[b"XTRIM", name, b"MAXLEN", b"0"])?;
    writer.write(database, name, &[b"XSETID", name, b"0-0"])
}
