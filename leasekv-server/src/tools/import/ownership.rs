//! Distinguishes the keys that an unfinished import has written from the keys of other clients.
//!
//! An interrupted import can be continued by running the command again. The new process overwrites and deletes keys in
//! the *target* cluster, so it must know which keys the import has written. The [writer](super::writer) sends its
//! writes in transactions, called *batches*. Each batch appends an 8-byte *fingerprint* of each key that it creates to
//! the *marker*, the list key [`MARKER`] in the target. Keys and fingerprints are written atomically, so the list is
//! complete whenever the import is interrupted. A key whose fingerprint is not in the list is *foreign*.

use std::collections::HashSet;
use std::hash::Hasher;
use std::ops::Range;

use siphasher::sip::SipHasher13;

use super::connection::Value;
use super::error::Error;
use super::link::Scan;
use super::report::{Report, counted};
use super::selection::MARKER;
use super::target::Target;

/// The first byte of an element with fingerprints. It distinguishes such an element from the marker's other elements.
const TAG: u8 = b'#';
/// The most fingerprints in one element.
const MAX_PER_ELEMENT: usize = 4_096;
const ELEMENTS_PER_READ: usize = 128;
/// The most fingerprints that are checked at once. They take about 40 MB.
const MAX_CHECKED: usize = 3_500_000;
/// The most foreign keys whose names are printed.
const MAX_NAMED: usize = 20;

/// A hash of a key's name and database. It is the same in every process, so that a later run can recognize the key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Fingerprint([u8; 8]);

impl Fingerprint {
    pub(super) fn of(database: usize, key: &[u8]) -> Fingerprint {
        let mut hasher = SipHasher13::new_with_keys(database as u64, 0);
        hasher.write(key);
        Fingerprint(hasher.finish().to_le_bytes())
    }

    /// The fingerprint of a library's code. It uses a database number that no key can have.
    pub(super) fn of_library(text: &[u8]) -> Fingerprint {
        Fingerprint::of(u32::MAX as usize, text)
    }
}

/// Packs fingerprints into elements of the marker, each of about `max_bytes` at most.
pub(super) fn elements(mut all: Vec<Fingerprint>, max_bytes: usize) -> Vec<Vec<u8>> {
    all.sort_unstable();
    all.dedup();
    let chunks = all.chunks((max_bytes / size_of::<Fingerprint>()).clamp(1, MAX_PER_ELEMENT));
    chunks.map(|some| [TAG].into_iter().chain(some.iter().flat_map(|it| it.0)).collect()).collect()
}

/// Reads some of the marker's elements, beginning with the one at `from`. The result is empty at the marker's end.
pub(super) fn read_elements(target: &mut Target, from: usize) -> Result<Vec<Value>, Error> {
    let [first, last] = [from, from + ELEMENTS_PER_READ - 1].map(|it| it.to_string());
    let request = [b"LRANGE", MARKER.as_bytes(), first.as_bytes(), last.as_bytes()];
    match target.ask_one(target.dialer.marker_database, &request)? {
        Value::List(elements) => Ok(elements),
        reply => Err(format!("the target does not return the key {MARKER}: {}", reply.problem()).into()),
    }
}

fn fingerprints(elements: &[Value]) -> impl Iterator<Item = Fingerprint> {
    let packed = elements.iter().filter_map(|it| it.bytes().strip_prefix(&[TAG]));
    packed.flat_map(|packed| packed.as_chunks().0).map(|bytes| Fingerprint(*bytes))
}

/// Returns the fingerprints that the marker has an odd number of times. With [staging](super::staging), these are the
/// missing keys.
pub(super) fn unpaired(target: &mut Target) -> Result<HashSet<Fingerprint>, Error> {
    let (mut found, mut from) = (HashSet::new(), 0);
    loop {
        let elements = read_elements(target, from)?;
        if elements.is_empty() {
            return Ok(found);
        }
        for key in fingerprints(&elements) {
            if !found.remove(&key) {
                found.insert(key);
            }
        }
        from += elements.len();
    }
}

/// Returns those of `keys` that the import has not written.
pub(super) fn foreign(target: &mut Target, mut keys: HashSet<Fingerprint>) -> Result<HashSet<Fingerprint>, Error> {
    let mut from = 0;
    while !keys.is_empty() {
        let elements = read_elements(target, from)?;
        if elements.is_empty() {
            break;
        }
        for key in fingerprints(&elements) {
            keys.remove(&key);
        }
        from += elements.len();
    }
    Ok(keys)
}

/// Fails if the databases in `scope` have keys that the import has not written, and prints up to [`MAX_NAMED`] of them.
pub(super) fn check(target: &mut Target, scope: Range<usize>, report: &Report) -> Result<(), Error> {
    report.begin("recognized", Some(target.count(scope.clone())?));
    let (mut unchecked, mut found) = (HashSet::new(), HashSet::new());
    for_each_key(target, scope.clone(), |target, database, key| {
        report.advance(1, 0);
        unchecked.insert(Fingerprint::of(database, key));
        if unchecked.len() >= MAX_CHECKED {
            found = foreign(target, std::mem::take(&mut unchecked))?;
        }
        Ok(found.is_empty())
    })?;
    // The scan stops early once it has found foreign keys. Their number is then only a lower bound.
    let is_complete = found.is_empty();
    if is_complete {
        found = foreign(target, unchecked)?;
    }
    if found.is_empty() {
        report.end();
        return Ok(());
    }
    // Only fingerprints were kept, so a second scan is needed to find the names.
    let (count, mut named) = (counted(found.len() as u64, "key"), 0);
    for_each_key(target, scope, |_, database, key| {
        if found.remove(&Fingerprint::of(database, key)) {
            report.foreign(database, key);
            named += 1;
        }
        Ok(named < MAX_NAMED && !found.is_empty())
    })?;
    Err(format!(
        "the target is not empty: besides an unfinished import, it has {}{count} that another client has written. \
         Nothing was changed. To continue the import, stop that client, and save and delete its keys",
        if is_complete { "" } else { "at least " }
    )
    .into())
}

/// Visits the target's keys other than the marker, until `visit` returns `false`.
pub(super) fn for_each_key(
    target: &mut Target,
    scope: Range<usize>,
    mut visit: impl FnMut(&mut Target, usize, &[u8]) -> Result<bool, Error>,
) -> Result<(), Error> {
    let marker = (target.dialer.marker_database, MARKER.as_bytes());
    for database in scope {
        let mut scan = Scan::new(database);
        while let Some(keys) = target.next_keys(&mut scan)? {
            for key in keys.iter().filter(|key| (database, &key[..]) != marker) {
                if !visit(target, database, key)? {
                    return Ok(());
                }
            }
        }
    }
    Ok(())
}
