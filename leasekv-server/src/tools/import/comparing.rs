//! Compares the Redis that an import copies (the *source*) with the cluster that receives the keys (the *target*).
//!
//! Each value is read from the source in *parts*, one per request. For each part, the same request is sent to the
//! target, and the replies are compared. That does not work for sets and hashes, which the two servers scan in
//! different orders. For them, each of the source's elements is looked up in the target, and the lengths are compared
//! to rule out extra elements. Hash fields may expire during the comparison: see [`fields`].
//!
//! This finds missing and different keys. To find keys that only the target has, [`find_surplus`] scans the target and
//! looks up each key at the source.
//!
//! Terms:
//!
//! - The [marker](super::writer) is a list key in the target that records the progress of an unfinished import. It is
//!   not compared.
//! - A key is *selected* if `--database`, `--match` and `--exclude` allow it to be copied.
//! - `scope` is the range of the target's databases that receive keys.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;

use super::connection::{Requests, Value};
use super::error::Error;
use super::fields::{self, Field, TOLERANCE_MS, Tally, are_near};
use super::link::{Arrival, Scan};
use super::reading::{Depth, Key, Kind, Part, Query, Step};
use super::report::Report;
use super::source::{Database, Event, Source, total_keys};
use super::surplus_fields;
use super::writer::Writer;
use crate::redis::database::DATABASES;

/// The queued checks are sent to the target once their requests and expected replies reach this size.
const PIPELINE_BYTES: usize = 1 << 20;

const ONLY_AT_SOURCE: &str = "only the source has it";
const OTHER_VALUE: &str = "the target has a different value";

/// How a key differs.
pub(super) struct Difference {
    how: &'static str,
    /// When the key expires at the source.
    expiry_ms: Option<i64>,
}

impl Difference {
    /// Whether the key may have expired on one side already.
    pub(super) fn is_expiring(&self) -> bool {
        fields::is_expiring(self.expiry_ms)
    }
}

pub(super) type Differences = BTreeMap<Vec<u8>, Difference>;

/// Compares all keys in both directions, and reports those that differ. Keys that are about to expire are not reported,
/// and neither are keys that were already reported as not carried over.
pub(super) fn compare_all(
    source: &mut Source,
    writer: &mut Writer,
    scope: Range<usize>,
    report: &Report,
) -> Result<(), Error> {
    let databases = source.databases()?;
    report.begin("compared", total_keys(&databases).filter(|_| !source.selection().has_patterns()));
    for database in databases {
        let mut scan = Scan::new(database.number);
        while let Some(mut names) = source.link.next_keys(&mut scan)? {
            names.retain(|name| source.selection().matches(name) && !report.is_lost(database.into, name));
            let count = names.len();
            source.note_page(database, &names, &mut scan)?;
            for (name, difference) in differences(source, writer, database, names, Depth::Compare, |_| ())? {
                if !difference.is_expiring() {
                    report.differs(database.into, &name, difference.how);
                }
            }
            report.advance(count, 0);
        }
        source.check_scan(database, &scan, 0)?;
    }
    report.end();
    report.begin("looked up", Some(writer.target_after_batch()?.count(scope.clone())?));
    // If the source may have evicted keys or lost them in a restart, extra keys are reported with that reason.
    let suspected_loss = source.eviction.suspected_loss;
    find_surplus(source, writer, scope, report, |_, database, name, is_expiring| {
        match suspected_loss {
            _ if is_expiring => {}
            Some(suspected_loss) => report.kept(database, name, suspected_loss.reason()),
            None => report.differs(database, name, "only the target has it"),
        }
        Ok(())
    })?;
    report.end();
    Ok(())
}

/// Calls `found` for each key that only the target has, with its database and whether it is about to expire.
pub(super) fn find_surplus(
    source: &mut Source,
    writer: &mut Writer,
    scope: Range<usize>,
    report: &Report,
    mut found: impl FnMut(&mut Writer, usize, &[u8], bool) -> Result<(), Error>,
) -> Result<(), Error> {
    let at_source = source.databases()?;
    for database in scope {
        let (mut scan, source_database) = (Scan::new(database), at_source.iter().find(|it| it.into == database));
        while let Some(mut names) = writer.target_after_batch()?.next_keys(&mut scan)? {
            names.retain(|name| !writer.is_marker(database, name));
            report.advance(names.len(), 0);
            for (name, is_expiring) in
                only_at_target(source, writer, (source_database.map(|it| it.number), database), names)?
            {
                found(writer, database, &name, is_expiring)?;
            }
        }
    }
    writer.drain()
}

/// Returns the keys among `names` that the target has in `database`, but the source lacks in `source_database`. Each
/// key comes with a flag that says whether it is about to expire. Keys that are not selected count as missing at the
/// source, and so do all keys if `source_database` is `None`.
pub(super) fn only_at_target(
    source: &mut Source,
    writer: &mut Writer,
    (source_database, database): (Option<usize>, usize),
    mut names: Vec<Vec<u8>>,
) -> Result<Vec<(Vec<u8>, bool)>, Error> {
    names.retain(|name| database < DATABASES && !writer.is_marker(database, name) && writer.fits(&[b"PTTL", name]));
    let (mut is_missing, selection) = (vec![true; names.len()], source.selection());
    if let Some(source_database) = source_database {
        source.link.ask(source_database, &request_per_key(b"TYPE", &names), |index, reply, _| {
            is_missing[index] = reply.bytes() == b"none" || !selection.matches(&names[index]);
            Ok(())
        })?;
    }
    let missing: Vec<_> =
        names.into_iter().zip(is_missing).filter_map(|(name, missing)| missing.then_some(name)).collect();
    // Fail if these keys may be missing because the source has just evicted them.
    if !missing.is_empty() {
        source.check_eviction(0)?;
    }
    let mut ttls = Vec::new();
    writer.target_after_batch()?.ask(database, &request_per_key(b"PTTL", &missing), |_, reply, _| {
        ttls.push(reply.integer().unwrap_or(-1));
        Ok(())
    })?;
    // `PTTL` returns -2 for a key that the target no longer has.
    let found = missing.into_iter().zip(ttls).filter(|(_, ms)| *ms != -2);
    let mut found: Vec<_> = found.map(|(name, ms)| (name, (0..=TOLERANCE_MS as i64).contains(&ms))).collect();
    if source.reports_field_ttls {
        surplus_fields::mark_expiring(source, writer, database, &mut found)?;
    }
    Ok(found)
}

/// Splits `names` into those that the target has in `database`, and the others.
pub(super) fn split_by_target(
    writer: &mut Writer,
    database: usize,
    names: Vec<Vec<u8>>,
) -> Result<[Vec<Vec<u8>>; 2], Error> {
    let (mut asked, mut absent): (Vec<_>, Vec<_>) = names.into_iter().partition(|name| writer.may_have(database, name));
    let (requests, mut present) = (request_per_key(b"EXISTS", &asked), Vec::new());
    writer.target_after_batch()?.ask(database, &requests, |index, reply, _| {
        if reply == Value::Integer(0) { &mut absent } else { &mut present }.push(std::mem::take(&mut asked[index]));
        Ok(())
    })?;
    Ok([present, absent])
}

/// Builds a pipeline with one request `COMMAND name` for each name.
fn request_per_key(command: &[u8], names: &[Vec<u8>]) -> Requests {
    let mut requests = Requests::default();
    names.iter().for_each(|name| requests.push(&[command, name]));
    requests
}

/// Reads the keys `names` from the source, and returns those that are missing or different in the target. `observe` is
/// called with each event of the read.
pub(super) fn differences(
    source: &mut Source,
    writer: &mut Writer,
    database: Database,
    names: Vec<Vec<u8>>,
    depth: Depth,
    mut observe: impl FnMut(&Event),
) -> Result<Differences, Error> {
    let mut checks = Checks { database: database.into, ..Checks::default() };
    source.read(database, names, depth, |event| {
        observe(&event);
        checks.add(event, writer);
        match checks.expected_bytes + checks.requests.from(0).len() >= PIPELINE_BYTES {
            true => checks.run(writer),
            false => Ok(()),
        }
    })?;
    checks.run(writer)?;
    // Check the hashes whose counts do not rule out extra fields in the target. Without field TTLs, the two lengths
    // decide. If fields can expire, the lengths prove nothing, so the target's hash is scanned for extra fields.
    for (key, tally) in checks.hashes.into_values().filter(|(_, tally)| !tally.rules_out_extra_fields()) {
        let differs = match tally.source_length.cmp(&tally.target_length) {
            _ if checks.found.contains_key(&key.name) => continue,
            Ordering::Greater if !database.has_field_ttls => true,
            _ if source.reports_field_ttls => {
                surplus_fields::exist(source, writer, (Some(database.number), database.into), &key.name)?
            }
            // A longer hash at the source is acceptable only if its length may include expired fields.
            order => order.is_lt() || order.is_gt() && !source.reports_field_ttls,
        };
        if differs {
            record_difference(
                &mut checks.found,
                &key.name,
                key.expiry_ms,
                if tally.is_missing { ONLY_AT_SOURCE } else { OTHER_VALUE },
            );
        }
    }
    Ok(checks.found)
}

/// The reply that is expected from the target.
enum Expected {
    Kind,
    Ttl,
    Part(Query, Part),
    Reply(Value),
    /// The reply to `HMGET` must have the values of these fields.
    Values(Rc<[Field]>),
    /// The reply to `HPEXPIRETIME` must have the expiry times of these fields.
    FieldTtls(Rc<[Field]>),
}

/// Requests for the target, and their expected replies.
#[derive(Default)]
struct Checks {
    database: usize,
    requests: Requests,
    expected: Vec<(Rc<Key>, Expected)>,
    expected_bytes: usize,
    /// The lengths and the number of matching fields of each hash, by name.
    hashes: BTreeMap<Vec<u8>, (Rc<Key>, Tally)>,
    found: Differences,
}

impl Checks {
    fn add(&mut self, event: Event, writer: &Writer) {
        match event {
            Event::Begin(key) if self.database >= DATABASES || !writer.fits_key(&key.name) => {
                record_difference(&mut self.found, &key.name, key.expiry_ms, ONLY_AT_SOURCE);
            }
            Event::Begin(key) => {
                if key.kind == Kind::Hash {
                    self.hashes.insert(key.name.clone(), (Rc::clone(key), Tally::default()));
                }
                self.ask(key, &[b"TYPE", &key.name], Expected::Kind, writer);
                self.ask(key, &[b"PEXPIRETIME", &key.name], Expected::Ttl, writer);
            }
            Event::Part(key, ..) if self.found.contains_key(&key.name) => {}
            Event::Part(key, query, part) => self.add_part(key, query, part, writer),
            Event::End(_) => {}
            Event::Failed { name, expiry_ms, .. } => {
                record_difference(&mut self.found, name, expiry_ms, "it has changed at the source")
            }
        }
    }

    fn add_part(&mut self, key: &Rc<Key>, query: &Query, part: Part, writer: &Writer) {
        self.expected_bytes += part.bytes();
        match (&query.step, part) {
            (Step::Set { .. }, Part::Words(words)) => self.add_members(key, &words, writer),
            (_, Part::Fields(fields)) => self.add_fields(key, fields, writer),
            (_, part) => {
                query.encode(key, &mut self.requests);
                self.expected.push((Rc::clone(key), Expected::Part(query.clone(), part)));
            }
        }
    }

    fn add_members(&mut self, key: &Rc<Key>, mut members: &[Vec<u8>], writer: &Writer) {
        while !members.is_empty() {
            let some = writer.take_for_one_request(&key.name, &mut members, 1);
            let request: Vec<_> =
                [b"SMISMEMBER", &key.name[..]].into_iter().chain(some.iter().map(Vec::as_slice)).collect();
            self.ask(key, &request, Expected::Reply(Value::List(vec![Value::Integer(1); some.len()])), writer);
        }
    }

    fn add_fields(&mut self, key: &Rc<Key>, mut rest: Vec<Field>, writer: &Writer) {
        while !rest.is_empty() {
            let names: Vec<&[u8]> = rest.iter().map(|it| &it.name[..]).collect();
            let count = writer.take_for_one_request(&key.name, &mut &names[..], 1).len();
            let some: Rc<[Field]> = rest.drain(..count).collect();
            let names: Vec<&[u8]> = some.iter().map(|it| &it.name[..]).collect();
            self.ask(
                key,
                &[&[b"HMGET", &key.name[..]], &names[..]].concat(),
                Expected::Values(Rc::clone(&some)),
                writer,
            );
            let expected = Expected::FieldTtls(Rc::clone(&some));
            fields::request(&[b"HPEXPIRETIME", &key.name], &names, |words| self.ask(key, words, expected, writer));
        }
    }

    fn ask(&mut self, key: &Rc<Key>, words: &[&[u8]], expected: Expected, writer: &Writer) {
        if !writer.fits(words) {
            return record_difference(&mut self.found, &key.name, key.expiry_ms, OTHER_VALUE);
        }
        self.requests.push(words);
        self.expected.push((Rc::clone(key), expected));
    }

    fn run(&mut self, writer: &mut Writer) -> Result<(), Error> {
        let (requests, expected) = (std::mem::take(&mut self.requests), std::mem::take(&mut self.expected));
        self.expected_bytes = 0;
        writer.target_after_batch()?.ask(self.database, &requests, |index, reply, arrival| {
            let (key, expected) = &expected[index];
            let tally = self.hashes.get_mut(&key.name).map(|(_, tally)| tally);
            if let Some(how) = mismatch(key, tally, expected, reply, arrival) {
                record_difference(&mut self.found, &key.name, key.expiry_ms, how);
            }
            Ok(())
        })
    }
}

/// Records how a key differs, unless a difference is already recorded for it.
fn record_difference(found: &mut Differences, name: &[u8], expiry_ms: Option<i64>, how: &'static str) {
    found.entry(name.to_vec()).or_insert(Difference { how, expiry_ms });
}

/// Returns how the target's reply differs from the expected one, if it does. For a hash, the lengths and a missing key
/// are only recorded in `tally`, because expired fields may explain them. [`differences`] evaluates them at the end.
fn mismatch(
    key: &Key,
    tally: Option<&mut Tally>,
    expected: &Expected,
    reply: Value,
    arrival: Arrival,
) -> Option<&'static str> {
    match (tally, expected) {
        (Some(tally), Expected::Kind) if reply.bytes() == b"none" => tally.is_missing = true,
        (Some(tally), Expected::Ttl) if reply.integer() == Some(fields::MISSING) => tally.is_missing = true,
        (Some(tally), Expected::Part(_, Part::Length(length))) => {
            (tally.source_length, tally.target_length) = (*length, reply.integer().unwrap_or(i64::MAX));
        }
        (Some(tally), Expected::Values(fields)) => match fields::count_equal(fields, &reply) {
            Some(count) => tally.equal += count,
            None => return Some(if tally.is_missing { ONLY_AT_SOURCE } else { OTHER_VALUE }),
        },
        _ => return plain_mismatch(key, expected, reply, arrival),
    }
    None
}

/// Like [`mismatch`], for the replies that need no [`Tally`].
fn plain_mismatch(key: &Key, expected: &Expected, reply: Value, arrival: Arrival) -> Option<&'static str> {
    let (is_equal, how) = match expected {
        Expected::Values(fields) => (fields::count_equal(fields, &reply).is_some(), OTHER_VALUE),
        Expected::FieldTtls(fields) => {
            (fields::have_same_ttls(fields, &reply, arrival), "a field has a different TTL in the target")
        }
        Expected::Kind if reply.bytes() == b"none" => (false, ONLY_AT_SOURCE),
        Expected::Kind => (Kind::parse(reply.bytes()) == Some(key.kind), "the target has a different type"),
        Expected::Ttl => {
            let expiry_ms = reply.integer().filter(|ms| *ms >= 0).map(|ms| ms.saturating_sub(arrival.clock_offset_ms));
            (
                key.expiry_ms.zip(expiry_ms).map_or(key.expiry_ms == expiry_ms, |(a, b)| are_near(a, b)),
                "the target has a different TTL",
            )
        }
        Expected::Reply(expected) => (*expected == reply, OTHER_VALUE),
        Expected::Part(query, part) => (
            query.decode(reply, arrival).is_ok_and(|(other, _)| are_equal(&query.step, part, &other)),
            match query.step {
                Step::Groups | Step::Consumers { .. } | Step::Pending { .. } => {
                    "the target has different consumer groups"
                }
                _ => OTHER_VALUE,
            },
        ),
    };
    (!is_equal).then_some(how)
}

fn are_equal(step: &Step, a: &Part, b: &Part) -> bool {
    match (step, a, b) {
        // Each version of Redis prints scores in its own way.
        (Step::SortedSet(_), Part::Words(a), Part::Words(b)) => {
            let score = |text: &[u8]| str::from_utf8(text).ok()?.parse::<f64>().ok();
            let is_same = |(at, (a, b)): (usize, (&Vec<u8>, &Vec<u8>))| {
                a == b || at % 2 == 1 && score(a).is_some_and(|a| Some(a) == score(b))
            };
            a.len() == b.len() && a.iter().zip(b).enumerate().all(is_same)
        }
        (_, Part::Pending(a), Part::Pending(b)) => {
            a.len() == b.len()
                && a.iter().zip(b).all(|(a, b)| {
                    (a.id, &a.consumer, a.deliveries) == (b.id, &b.consumer, b.deliveries)
                        && are_near(a.delivered_ms, b.delivered_ms)
                })
        }
        _ => a == b,
    }
}
