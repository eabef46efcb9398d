//! Looks for hash fields that only the target of an import has. The *source* is the Redis that is copied, and the
//! *target* is the cluster that receives the keys.
//!
//! Normally the lengths of the two hashes reveal such fields. If fields can expire, the lengths are unreliable, because
//! `HLEN` counts an expired field until it is removed. Then the target's hash is scanned, and each field is looked up
//! at the source with `HPTTL`.

use super::connection::Value;
use super::error::Error;
use super::fields::{self, MISSING, TOLERANCE_MS};
use super::link::{Dialer, Link};
use super::source::{Source, SourceDialer};
use super::writer::Writer;

/// The most fields that one `HSCAN` asks for.
const MAX_COUNT: usize = 1_000;
/// The size that a reply to `HSCAN` should have at most.
const PAGE_BYTES: usize = 256 << 10;

/// Whether the target's hash `key` in `database` has a field that the source lacks in `source_database`. Fields that
/// expire within [`TOLERANCE_MS`] are ignored. If `source_database` is `None`, the source counts as having no fields.
/// Also returns `true` if a read is refused.
pub(super) fn exist(
    source: &mut Link<SourceDialer>,
    writer: &mut Writer,
    (source_database, database): (Option<usize>, usize),
    key: &[u8],
) -> Result<bool, Error> {
    let (mut cursor, mut count) = (b"0".to_vec(), 1);
    loop {
        let digits = count.to_string();
        let request: [&[u8]; 6] = [b"HSCAN", key, &cursor, b"COUNT", digits.as_bytes(), b"NOVALUES"];
        let reply = writer.target_after_batch()?.ask_one(database, &request)?;
        let [Value::Text(next), Value::List(page)] = reply.items() else { return Ok(true) };
        let page: Vec<&[u8]> = page.iter().map(Value::bytes).collect();
        let mut rest = &page[..];
        while !rest.is_empty() {
            let mut names = writer.take_for_one_request(key, &mut rest, 1).to_vec();
            if let Some(source_database) = source_database {
                let Some(left) = times_left(source, source_database, key, &names)? else { return Ok(true) };
                names = names.into_iter().zip(left).filter_map(|(name, ms)| (ms == MISSING).then_some(name)).collect();
            }
            let is_ending = |ms: &i64| *ms == MISSING || (0..=TOLERANCE_MS as i64).contains(ms);
            if !times_left(writer.target_after_batch()?, database, key, &names)?
                .is_some_and(|it| it.iter().all(is_ending))
            {
                return Ok(true);
            }
        }
        if next == b"0" {
            return Ok(false);
        }
        let bytes: usize = page.iter().map(|name| name.len()).sum();
        // Scale `COUNT` so that the next reply has about `PAGE_BYTES`, growing it by at most a factor of 8.
        (cursor, count) = (next.clone(), (count * PAGE_BYTES / bytes.max(1)).clamp(1, MAX_COUNT.min(8 * count)));
    }
}

/// The replies of `HPTTL`; `None` for an error.
fn times_left(
    link: &mut Link<impl Dialer>,
    database: usize,
    key: &[u8],
    names: &[&[u8]],
) -> Result<Option<Vec<i64>>, Error> {
    if names.is_empty() {
        return Ok(Some(Vec::new()));
    }
    let reply = fields::request(&[b"HPTTL", key], names, |words| link.ask_one(database, words))?;
    Ok(fields::numbers(&reply, names.len()))
}

/// Sets the flag of each hash in `keys` whose fields are all about to expire. Such a hash is about to disappear, even
/// if the key has no TTL. `keys` are keys that only the target has, each with a flag that says whether it is about to
/// expire.
pub(super) fn mark_expiring(
    source: &mut Source,
    writer: &mut Writer,
    database: usize,
    keys: &mut [(Vec<u8>, bool)],
) -> Result<(), Error> {
    let names = Vec::from_iter(keys.iter().map(|(name, _)| name.clone()));
    let kinds = writer.target_after_batch()?.ask_each(database, b"TYPE", &names)?;
    for ((name, is_expiring), kind) in keys.iter_mut().zip(kinds) {
        // A key that has disappeared meanwhile may have been a hash whose last field expired.
        if matches!(kind.bytes(), b"hash" | b"none") && !*is_expiring && writer.fits_key(name) {
            *is_expiring = !exist(&mut source.link, writer, (None, database), name)?;
        }
    }
    Ok(())
}
