//! Compares the Redis that an import copies (the *source*) with the cluster that receives the keys (the *target*).
//!
//! Each value is read from the source in *parts*, one per request. For each part, the same request is sent to the
//! target, and the replies are compared. That does not work for sets and hashes, which the two servers scan in
//! different orders. For them, each of the source's elements is looked up in the target, and the lengths are compared
//! to rule out extra elements. Hash fields may expire during the comparison: see [`fields`].
//!
//! These requests also fail or differ if the target lacks the key or has another type, so the target is asked for the
//! `TYPE` only of keys that differ. TTLs are compared unless `INFO keyspace` shows that neither side has any.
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
use std::collections::{BTreeMap, HashMap};
use std::ops::Range;
use std::sync::Arc;

use super::activity::keyspace_count;
use super::connection::{Requests, Value};
use super::error::Error;
use super::fields::{self, Field, TOLERANCE_MS, Tally, are_near};
use super::link::{Arrival, Link, Scan};
use super::reading::{Depth, Key, Kind, Part, Query, Step};
use super::report::Report;
use super::source::{Database, Event, Source, SourceDialer, total_keys};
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
    /// Its type at the source, if the target was asked for the key.
    kind: Option<Kind>,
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
    let at_target = writer.target_after_batch()?.ask_one(0, &[b"INFO", b"keyspace"])?;
    // The reader has the source's connection, and some hashes need further requests. This link connects only for them.
    let mut second_link = Link::new(source.link.dialer.clone(), source.link.timeout, report);
    for database in databases {
        let (mut checks, mut non_hashes) = (Checks { database, ..Checks::default() }, 0);
        let count = |name| keyspace_count(&at_target, database.into, name);
        checks.skips_ttls = !database.has_ttls && count("expires=") == Some(0);
        checks.skips_field_ttls = !database.has_field_ttls && count("subexpiry=").is_none();
        let mut scan = source.read_ahead(database, |events, is_last| {
            non_hashes += events.iter().filter(|it| matches!(it, Event::Begin(key) if key.kind != Kind::Hash)).count();
            events.into_iter().try_for_each(|event| checks.add(event, writer))?;
            let found = if is_last { checks.finish(&mut second_link, writer)? } else { Differences::new() };
            for (name, difference) in found.iter().filter(|(_, difference)| !difference.is_expiring()) {
                report.differs(database.into, name, difference.how);
            }
            Ok(())
        })?;
        scan.non_hashes = non_hashes as u64;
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
    let mut missing =
        Vec::from_iter(names.extract_if(.., |name| source_database.is_none() || !source.selection().matches(name)));
    if let Some(source_database) = source_database.filter(|_| !names.is_empty()) {
        // Usually the source has all of them, which one request shows. A source in cluster mode refuses that request.
        let request = Vec::from_iter([&b"EXISTS"[..]].into_iter().chain(names.iter().map(Vec::as_slice)));
        if source.link.ask_one(source_database, &request)? != Value::Integer(names.len() as i64) {
            let kinds = source.link.ask_each(source_database, b"TYPE", &names)?;
            missing.extend(names.into_iter().zip(kinds).filter(|(_, kind)| kind.bytes() == b"none").map(|it| it.0));
        }
    }
    // Fail if these keys may be missing because the source has just evicted them.
    if !missing.is_empty() {
        source.check_eviction(0)?;
    }
    let ttls = writer.target_after_batch()?.ask_each(database, b"PTTL", &missing)?;
    // `PTTL` returns -2 for a key that the target no longer has.
    let found = missing.into_iter().zip(ttls.iter().map(|it| it.integer().unwrap_or(-1))).filter(|(_, ms)| *ms != -2);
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
    let (asked, mut absent): (Vec<_>, Vec<_>) = names.into_iter().partition(|name| writer.may_have(database, name));
    let (replies, mut present) = (writer.target_after_batch()?.ask_each(database, b"EXISTS", &asked)?, Vec::new());
    for (name, reply) in asked.into_iter().zip(replies) {
        if reply == Value::Integer(0) { &mut absent } else { &mut present }.push(name);
    }
    Ok([present, absent])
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
    let mut checks = Checks { database, ..Checks::default() };
    source.read(database, names, depth, |events, _| {
        events.into_iter().inspect(&mut observe).try_for_each(|event| checks.add(event, writer))
    })?;
    checks.finish(&mut source.link, writer)
}

/// The reply that is expected from the target.
enum Expected {
    Length(usize),
    Ttl,
    Part(Query, Part),
    Reply(Value),
    /// The reply to `HMGET` must have the values of these fields.
    Values(Arc<[Field]>),
    /// The reply to `HPEXPIRETIME` must have the expiry times of these fields.
    FieldTtls(Arc<[Field]>),
}

/// Requests for the target, and their expected replies.
#[derive(Default)]
struct Checks {
    database: Database,
    /// Whether it is known that no key has a TTL on either side.
    skips_ttls: bool,
    /// The same for hash fields.
    skips_field_ttls: bool,
    requests: Requests,
    expected: Vec<(Arc<Key>, Expected)>,
    expected_bytes: usize,
    /// The lengths and the number of matching fields of each hash, by name.
    hashes: HashMap<Vec<u8>, (Arc<Key>, Tally)>,
    found: Differences,
}

impl Checks {
    fn add(&mut self, event: Event, writer: &mut Writer) -> Result<(), Error> {
        match event {
            Event::Begin(key) if self.database.into >= DATABASES || !writer.fits_key(&key.name) => {
                let difference = Difference { how: ONLY_AT_SOURCE, expiry_ms: key.expiry_ms, kind: None };
                self.found.insert(key.name.clone(), difference);
            }
            Event::Begin(key) => {
                if key.kind == Kind::Hash {
                    self.hashes.insert(key.name.clone(), (Arc::clone(&key), Tally::default()));
                }
                // `GETRANGE` has the same reply for an empty string and a missing key, but `PEXPIRETIME` does not.
                if !self.skips_ttls || key.length.unwrap_or(0) == 0 {
                    self.ask(&key, &[b"PEXPIRETIME", &key.name], Expected::Ttl, writer);
                }
                // The lengths also reveal a value that was cut short in both the copy and the comparison.
                if key.kind != Kind::String {
                    self.ask_length(&key, writer);
                }
            }
            Event::Part(key, ..) if self.found.contains_key(&key.name) => {}
            Event::Part(key, query, part) => self.add_part(&key, query, part, writer),
            Event::End(_) => {}
            Event::Failed { name, expiry_ms, .. } => {
                let difference = Difference { how: "it has changed at the source", expiry_ms, kind: None };
                self.found.entry(name).or_insert(difference);
            }
        }
        if self.expected_bytes + self.requests.from(0).len() >= PIPELINE_BYTES { self.run(writer) } else { Ok(()) }
    }

    fn ask_length(&mut self, key: &Arc<Key>, writer: &Writer) {
        if let Some(length) = key.length {
            self.ask(key, &[key.kind.length_command(), &key.name], Expected::Length(length), writer);
        }
    }

    fn add_part(&mut self, key: &Arc<Key>, query: Query, part: Part, writer: &Writer) {
        self.expected_bytes += part.bytes();
        if matches!((&query.step, &part), (Step::String(0), Part::String(text)) if key.length != Some(text.len())) {
            self.ask_length(key, writer);
        }
        match (&query.step, part) {
            (Step::Set { .. }, Part::Words(words)) => self.add_members(key, &words, writer),
            (_, Part::Fields(fields)) => self.add_fields(key, fields, writer),
            (_, part) => {
                query.encode(key, &mut self.requests);
                self.expected.push((Arc::clone(key), Expected::Part(query, part)));
            }
        }
    }

    fn add_members(&mut self, key: &Arc<Key>, mut members: &[Vec<u8>], writer: &Writer) {
        while !members.is_empty() {
            let some = writer.take_for_one_request(&key.name, &mut members, 1);
            let request: Vec<_> =
                [b"SMISMEMBER", &key.name[..]].into_iter().chain(some.iter().map(Vec::as_slice)).collect();
            self.ask(key, &request, Expected::Reply(Value::List(vec![Value::Integer(1); some.len()])), writer);
        }
    }

    fn add_fields(&mut self, key: &Arc<Key>, mut rest: Vec<Field>, writer: &Writer) {
        while !rest.is_empty() {
            let names: Vec<&[u8]> = rest.iter().map(|it| &it.name[..]).collect();
            let count = writer.take_for_one_request(&key.name, &mut &names[..], 1).len();
            let some: Arc<[Field]> = rest.drain(..count).collect();
            let names: Vec<&[u8]> = some.iter().map(|it| &it.name[..]).collect();
            let request = [&[b"HMGET", &key.name[..]], &names[..]].concat();
            self.ask(key, &request, Expected::Values(Arc::clone(&some)), writer);
            if !self.skips_field_ttls {
                let expected = Expected::FieldTtls(Arc::clone(&some));
                fields::request(&[b"HPEXPIRETIME", &key.name], &names, |words| self.ask(key, words, expected, writer));
            }
        }
    }

    fn ask(&mut self, key: &Arc<Key>, words: &[&[u8]], expected: Expected, writer: &Writer) {
        if !writer.fits(words) {
            return record_difference(&mut self.found, key, OTHER_VALUE);
        }
        self.requests.push(words);
        self.expected.push((Arc::clone(key), expected));
    }

    fn run(&mut self, writer: &mut Writer) -> Result<(), Error> {
        let (requests, expected) = (std::mem::take(&mut self.requests), std::mem::take(&mut self.expected));
        self.expected_bytes = 0;
        writer.target_after_batch()?.ask(self.database.into, &requests, |index, reply, arrival| {
            let (key, expected) = &expected[index];
            let tally = self.hashes.get_mut(&key.name).map(|(_, tally)| tally);
            if let Some(how) = mismatch(key, tally, expected, reply, arrival) {
                record_difference(&mut self.found, key, how);
            }
            Ok(())
        })
    }

    /// Completes the comparison of the keys that were added, all of which must have ended. Returns those that differ.
    fn finish(&mut self, source: &mut Link<SourceDialer>, writer: &mut Writer) -> Result<Differences, Error> {
        self.run(writer)?;
        let Database { number, into, has_field_ttls, reports_field_ttls, .. } = self.database;
        // Check the hashes whose counts do not rule out extra fields in the target. Without field TTLs, the two lengths
        // decide. If fields can expire, the lengths prove nothing, so the target's hash is scanned for extra fields.
        for (name, (key, tally)) in self.hashes.drain().filter(|(_, (_, tally))| !tally.rules_out_extra_fields()) {
            let differs = match tally.source_length.cmp(&tally.target_length) {
                _ if self.found.contains_key(&name) => continue,
                Ordering::Greater if !has_field_ttls => true,
                _ if reports_field_ttls => surplus_fields::exist(source, writer, (Some(number), into), &name)?,
                order => order.is_ne(),
            };
            if differs {
                record_difference(&mut self.found, &key, OTHER_VALUE);
            }
        }
        let names = Vec::from_iter(self.found.iter().filter(|(_, it)| it.kind.is_some()).map(|(name, _)| name.clone()));
        let kinds = writer.target_after_batch()?.ask_each(into, b"TYPE", &names)?;
        for (difference, kind) in self.found.values_mut().filter(|it| it.kind.is_some()).zip(kinds) {
            if kind.bytes() == b"none" {
                difference.how = ONLY_AT_SOURCE;
            } else if Kind::parse(kind.bytes()) != difference.kind {
                difference.how = "the target has a different type";
            }
        }
        Ok(std::mem::take(&mut self.found))
    }
}

/// Records how a key differs, unless a difference is already recorded for it.
fn record_difference(found: &mut Differences, key: &Key, how: &'static str) {
    found.entry(key.name.clone()).or_insert(Difference { how, expiry_ms: key.expiry_ms, kind: Some(key.kind) });
}

/// Returns how the target's reply differs from the expected one, if it does. Expired fields may explain why a hash has
/// another length or is missing. So its counts are only recorded in `tally`, which [`Checks::finish`] evaluates.
fn mismatch(
    key: &Key,
    tally: Option<&mut Tally>,
    expected: &Expected,
    reply: Value,
    arrival: Arrival,
) -> Option<&'static str> {
    let (is_equal, how) = match expected {
        &Expected::Length(length) if let Some(tally) = tally => {
            (tally.source_length, tally.target_length) = (length as i64, reply.integer().unwrap_or(i64::MAX));
            return None;
        }
        &Expected::Length(length) => (reply.integer() == Some(length as i64), OTHER_VALUE),
        Expected::Values(fields) => {
            let count = fields::count_equal(fields, &reply);
            tally.expect("a hash has a tally").equal += count.unwrap_or(0);
            (count.is_some(), OTHER_VALUE)
        }
        Expected::FieldTtls(fields) => {
            (fields::have_same_ttls(fields, &reply, arrival), "a field has a different TTL in the target")
        }
        Expected::Ttl if reply.integer() == Some(fields::MISSING) => (key.kind == Kind::Hash, ONLY_AT_SOURCE),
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
