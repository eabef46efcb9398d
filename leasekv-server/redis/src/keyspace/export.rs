//! Dumps a point-in-time copy of the keyspace as Redis requests (RESP). Replaying the requests restores the keys.
//!
//! The copy is read in chunks of the snapshot encoding, which consist of *items*. An item holds all or part of one
//! value, as a list of *rows*. A row is one piece of the value, such as a hash field or a stream entry. Each item
//! starts with a letter for its type, such as `s` for a string, `h` for a hash and `x` for a stream.
//!
//! The requests for each key are consecutive, and have this order:
//!
//! 1. `SET` for a string, or else `DEL`. This replaces any earlier value, so a restore can be repeated.
//! 2. For a stream, its consumer groups' pending entries (see `XPENDING`), which must be recreated while the stream is
//!    empty.
//! 3. The rest of the value, split into requests of limited size.
//! 4. The TTLs of the hash fields and of the key. They come last so that nothing expires while the value is incomplete.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write};
use std::rc::Rc;

use super::events::SETTING_NAME;
use crate::database::split_prefix;
use crate::parse::request;
use crate::types::rows::{Words, field_deadline, release_order, restore_command, restore_stream_requests};
use crate::{Frozen, unpack};

/// The approximate number of bytes of the keyspace that a dump encodes at a time, before converting them to requests.
const CHUNK_BYTES: usize = 1 << 18;
/// The size at which a dump splits a value across requests, so that a restore does not stall the target server. Long
/// keys get a higher limit: see [`MAX_BYTES_PER_KEY_BYTE`]. The caller's `max_request_bytes` caps both limits.
const SPLIT_BYTES: usize = 1 << 20;
/// A dump splits a large value into several requests, each of which repeats the key. To avoid repeating a huge key too
/// often, a request may exceed `SPLIT_BYTES` and grow to this many times the length of its key.
const MAX_BYTES_PER_KEY_BYTE: usize = 4;
/// An upper bound on RESP's framing overhead, in bytes. It is counted once per request and once per argument.
const OVERHEAD_BYTES: usize = 32;
/// The latest Unix time, in milliseconds, at which Redis lets a field of a hash expire.
const MAX_FIELD_EXPIRY_MS: u64 = (1 << 46) - 1;

/// The consumer that claims a released entry if its group has no other; see [`write_pending_entries`].
const STAND_IN_CONSUMER: &[u8] = b"leasekv-released";

impl Frozen {
    /// Writes the requests that restore all keys. With `has_extras`, those for scripts, libraries and the notification
    /// setting follow. Large values are split to respect `max_request_bytes`, but a single key or element is not.
    pub fn export(&self, max_request_bytes: usize, has_extras: bool, to: &mut impl Write) -> io::Result<()> {
        write(self, max_request_bytes, has_extras, to)
    }
}

fn write(frozen: &Frozen, max_request_bytes: usize, has_extras: bool, to: &mut impl Write) -> io::Result<()> {
    let (mut next, mut selected_database) = (0, 0);
    let mut current: Option<CurrentKey> = None;
    // The consumer groups that `write_pending_entries` has already created for the current stream.
    let mut created_groups = BTreeSet::new();
    while next < frozen.end_number() {
        let (chunk, after) = frozen.encode_chunk(next, CHUNK_BYTES);
        let chunk = Rc::new(chunk);
        next = after;
        let mut rest = &chunk[..];
        while !rest.is_empty() {
            let from_here = rest;
            let (item, after) = unpack(rest).map_err(io::Error::other)?;
            rest = after;
            let (database, item) = split_prefix(&item);
            if has_extras && let Some(words) = extra_request(item) {
                write_expiry(current.take(), frozen, to)?;
                request(&words, to)?;
                continue;
            }
            // A key's item has the letter for its type, the expiry time, the key's name, and all or part of the value.
            // Other items hold the server's own state, and are skipped here:
            // - `t`: the clock
            // - `o`: the tokens by which the command `ONCE` detects repeated requests
            // - `w`: watches
            // - `c` and `f`: scripts and libraries, which were written above if the dump includes them
            // - `p`: the writes of a large script or transaction that spans several log entries and is not complete yet
            let &[tag, expiry, key, ref rows @ ..] = item else {
                continue;
            };
            if matches!(tag, b"t" | b"o" | b"w" | b"c" | b"f" | b"p") {
                continue;
            }
            let is_first = database != selected_database || current.as_ref().is_none_or(|last| last.key != key);
            let max_bytes = max_request_bytes.min(SPLIT_BYTES.max(key.len() * MAX_BYTES_PER_KEY_BYTE));
            if is_first {
                let expires_at_ms = expiry.try_into().ok().map(|end| frozen.to_unix_ms(u64::from_le_bytes(end)));
                let new_key =
                    CurrentKey { database, key: key.to_vec(), expires_at_ms, max_bytes, expiring_fields: None };
                write_expiry(current.replace(new_key), frozen, to)?;
                if database != selected_database {
                    select(database, to)?;
                    selected_database = database;
                }
                if tag != b"s" {
                    request(&[b"DEL", key], to)?;
                }
                if tag == b"x" {
                    created_groups = write_pending_entries((database, key), (from_here, next), frozen, to)?;
                }
            }
            if tag == b"h"
                && let Some(CurrentKey { expiring_fields: first @ None, .. }) = &mut current
                && rows.iter().any(|row| field_deadline(row).is_some())
            {
                *first = Some((Rc::clone(&chunk), chunk.len() - from_here.len(), next));
            }
            match tag {
                b"s" => write_string(key, rows[0], max_bytes, to)?,
                b"x" => write_stream(key, rows, is_first, &created_groups, frozen, to)?,
                _ => {
                    let (command, elements) = restore_command(tag, rows).map_err(io::Error::other)?;
                    write_elements(command, key, &elements, max_bytes, to)?;
                }
            }
        }
    }
    write_expiry(current, frozen, to)?;
    // Leave the connection that replays the dump in database 0.
    match selected_database {
        0 => Ok(()),
        _ => select(0, to),
    }
}

/// The request that restores a loaded script, a library or the setting for notifications; `None` for any other item.
/// These items follow the keys, so restoring the keys causes no notifications.
///
/// Scripts that were only cached by `EVAL` are left out. Their clients have the code anyway, and restoring them could
/// evict scripts that were loaded with `SCRIPT LOAD`.
fn extra_request<'a>(item: &[&'a [u8]]) -> Option<Vec<&'a [u8]>> {
    match *item {
        [b"c", b"load", text] => Some(vec![b"SCRIPT", b"LOAD", text]),
        [b"f", _, text, ..] => Some(vec![b"FUNCTION", b"LOAD", b"REPLACE", text]),
        [b"n", letters] => Some(vec![b"CONFIG", b"SET", SETTING_NAME.as_bytes(), letters]),
        _ => None,
    }
}

/// The key that is being written. A large value has several items, so its TTLs are kept here until the next key begins.
struct CurrentKey {
    database: usize,
    key: Vec<u8>,
    /// When the key expires, as a Unix time; `None` if it has no TTL.
    expires_at_ms: Option<u64>,
    /// The size limit for its requests.
    max_bytes: usize,
    /// For a hash, the location of the first item that has a field with a TTL. The tuple has the item's chunk, its
    /// offset in that chunk, and the position of the next chunk. After the whole value is written, the hash is read
    /// again from there to write the field TTLs.
    expiring_fields: Option<(Rc<Vec<u8>>, usize, u64)>,
}

/// Writes the TTLs of a key and of its fields, if there are any. Call this only after writing the whole value:
/// `PEXPIREAT` deletes a key that has already expired, and later parts of the value would bring the key back.
fn write_expiry(last: Option<CurrentKey>, frozen: &Frozen, to: &mut impl Write) -> io::Result<()> {
    let Some(CurrentKey { database, key, expires_at_ms, max_bytes, expiring_fields }) = last else {
        return Ok(());
    };
    if let Some((chunk, offset, next)) = expiring_fields {
        let write = |rows: &[&[u8]]| write_field_ttls(&key, rows, max_bytes, frozen, to);
        for_each_item((database, &key), (&chunk[offset..], next), frozen, write)?;
    }
    // Cap the time at `i64::MAX`, because Redis accepts no larger integer.
    expires_at_ms
        .map_or(Ok(()), |ms| request(&[b"PEXPIREAT", &key, ms.min(i64::MAX as u64).to_string().as_bytes()], to))
}

/// Writes `HPEXPIREAT` for those of a hash's `rows` that have a TTL. Fields that expire together share a request.
fn write_field_ttls(
    key: &[u8],
    rows: &[&[u8]],
    max_bytes: usize,
    frozen: &Frozen,
    to: &mut impl Write,
) -> io::Result<()> {
    let mut by_expiry = BTreeMap::<u64, Vec<Words>>::new();
    for (name, deadline) in rows.iter().filter_map(|row| field_deadline(row)) {
        by_expiry.entry(frozen.to_unix_ms(deadline).min(MAX_FIELD_EXPIRY_MS)).or_default().push(vec![name.to_vec()]);
    }
    for (expires_at_ms, names) in by_expiry {
        for batch in split(key, &names, max_bytes.saturating_sub(3 * OVERHEAD_BYTES)) {
            let (expires_at_ms, count) = (expires_at_ms.to_string(), batch.len().to_string());
            let mut words = vec![b"HPEXPIREAT", key, expires_at_ms.as_bytes(), b"FIELDS", count.as_bytes()];
            words.extend(batch.iter().flatten().map(Vec::as_slice));
            request(&words, to)?;
        }
    }
    Ok(())
}

/// Writes the requests that recreate a stream's pending entries. They must precede the rest of the stream. Returns the
/// names of the consumer groups that these requests create.
///
/// A pending entry is recreated with `XCLAIM`, which ignores an ID that is not in the stream. But an entry can still be
/// pending after it was deleted. So for each pending ID, a placeholder entry is added and then claimed. The
/// placeholders are removed afterwards. This works only before the real entries are added, because `XADD` needs
/// increasing IDs.
///
/// Released entries are recreated with `XNACK`, after their group's placeholders and in the order of their release. Valkey
/// lacks that command, and would never deliver them again. So they are claimed first, as if they had been delivered in
/// 1970. A claim creates its consumer, so it names one that the group has, if there is any. Only these claims end with
/// `TIME 0`, by which the import skips them.
///
/// `chunk` begins with the stream's first item, and `next` is the position of the following chunk.
fn write_pending_entries(
    (database, key): (usize, &[u8]),
    (chunk, next): (&[u8], u64),
    frozen: &Frozen,
    to: &mut impl Write,
) -> io::Result<BTreeSet<Vec<u8>>> {
    // Removes the placeholders, and resets the last ID so that the stream accepts any ID again.
    let clear = |to: &mut _| {
        request(&[b"XTRIM", key, b"MAXLEN", b"0"], to).and_then(|()| request(&[b"XSETID", key, b"0-0"], to))
    };
    // Returns the request that a row ends with, such as `XCLAIM` for a pending entry.
    let words_of = |row: &[u8]| -> io::Result<Words> {
        let requests = restore_stream_requests(key, row, false, |ms| frozen.to_unix_ms(ms));
        Ok(requests.map_err(io::Error::other)?.pop().expect("each row has a request"))
    };
    let release = |rows: &mut Vec<Vec<u8>>, to: &mut _| {
        rows.sort_by_cached_key(|row| release_order(row));
        rows.drain(..).try_for_each(|row| request(&Vec::from_iter(words_of(&row)?.iter().map(Vec::as_slice)), to))
    };
    let (mut groups, mut released, mut consumers) = (BTreeSet::new(), Vec::new(), BTreeMap::new());
    for_each_item((database, key), (chunk, next), frozen, |rows| {
        // A stream's rows have its entries first, and end with its consumers and its pending entries, by group.
        let last = rows.last().map(|last| words_of(last)).transpose()?;
        if last.is_none_or(|words| matches!(&*words[0], b"XADD" | b"XSETID")) {
            return Ok(());
        }
        for row in rows {
            let words = words_of(row)?;
            let words = Vec::from_iter(words.iter().map(Vec::as_slice));
            let (group, id) = match words[..] {
                [b"XCLAIM", _, group, _, _, id, ..] | [b"XNACK", _, group, _, _, _, id, ..] => (group, id),
                [b"XGROUP", b"CREATECONSUMER", _, group, consumer] => {
                    consumers.insert(group.to_vec(), consumer.to_vec());
                    continue;
                }
                _ => continue,
            };
            if groups.insert(group.to_vec()) {
                release(&mut released, to)?;
                request(&[b"XGROUP", b"CREATE", key, group, b"0", b"MKSTREAM"], to)?;
                clear(to)?;
            }
            request(&[b"XADD", key, id, b"x", b"y"], to)?;
            if let [b"XNACK", .., b"RETRYCOUNT", count, _] = words[..] {
                released.push(row.to_vec());
                let consumer = consumers.get(group).map_or(STAND_IN_CONSUMER, Vec::as_slice);
                let options: [&[u8]; _] = [b"RETRYCOUNT", count, b"JUSTID", b"FORCE", b"TIME", b"0"];
                request(&[&[b"XCLAIM", key, group, consumer, b"0", id], &options[..]].concat(), to)?;
            } else {
                request(&words, to)?;
            }
        }
        Ok(())
    })?;
    release(&mut released, to)?;
    if !groups.is_empty() {
        clear(to)?;
    }
    Ok(groups)
}

/// Calls `visit` with the rows of each item of the stream or hash `key`. Starts with the item at the beginning of
/// `chunk`, and stops at the first item of another key. `next` is the position of the following chunk.
fn for_each_item(
    (database, key): (usize, &[u8]),
    (chunk, mut next): (&[u8], u64),
    frozen: &Frozen,
    mut visit: impl FnMut(&[&[u8]]) -> io::Result<()>,
) -> io::Result<()> {
    let mut chunk = Cow::from(chunk);
    loop {
        let mut rest = &chunk[..];
        while !rest.is_empty() {
            let (item, after) = unpack(rest).map_err(io::Error::other)?;
            rest = after;
            match split_prefix(&item) {
                (other, &[b"x" | b"h", _, name, ref rows @ ..]) if (other, name) == (database, key) => visit(rows)?,
                _ => return Ok(()),
            }
        }
        if next >= frozen.end_number() {
            return Ok(());
        }
        let (bytes, after) = frozen.encode_chunk(next, CHUNK_BYTES);
        (chunk, next) = (bytes.into(), after);
    }
}

/// Writes the requests for `rows` of a stream. `is_first` means that they are the stream's first rows.
/// [`write_pending_entries`] has already written the pending entries, so they are skipped. It has also created the
/// consumer groups in `created_groups`, so these get `XGROUP SETID` instead of `XGROUP CREATE`.
fn write_stream(
    key: &[u8],
    rows: &[&[u8]],
    mut is_first: bool,
    created_groups: &BTreeSet<Vec<u8>>,
    frozen: &Frozen,
    to: &mut impl Write,
) -> io::Result<()> {
    for row in rows {
        let requests = restore_stream_requests(key, row, std::mem::take(&mut is_first), |ms| frozen.to_unix_ms(ms));
        for words in requests.map_err(io::Error::other)? {
            let mut words: Vec<&[u8]> = words.iter().map(Vec::as_slice).collect();
            match words[..] {
                [b"XCLAIM" | b"XNACK", ..] => continue,
                [b"XGROUP", b"CREATE", _, group, ..] if created_groups.contains(group) => words[1] = b"SETID",
                _ => {}
            }
            request(&words, to)?;
        }
    }
    Ok(())
}

fn select(database: usize, to: &mut impl Write) -> io::Result<()> {
    request(&[b"SELECT", database.to_string().as_bytes()], to)
}

fn write_string(key: &[u8], value: &[u8], max_bytes: usize, to: &mut impl Write) -> io::Result<()> {
    // Each request carries at least a few bytes of the value, even if the key alone uses up `max_bytes`.
    let room = max_bytes.saturating_sub(key.len() + 4 * OVERHEAD_BYTES);
    let (first, mut rest) = value.split_at(value.len().min(room.max(OVERHEAD_BYTES)));
    request(&[b"SET", key, first], to)?;
    while !rest.is_empty() {
        let (next, after) = rest.split_at(rest.len().min(first.len()));
        rest = after;
        request(&[b"APPEND", key, next], to)?;
    }
    Ok(())
}

fn write_elements(
    command: &[u8],
    key: &[u8],
    elements: &[Words],
    max_bytes: usize,
    to: &mut impl Write,
) -> io::Result<()> {
    split(key, elements, max_bytes).try_for_each(|batch| {
        let mut words = vec![command, key];
        words.extend(batch.iter().flatten().map(Vec::as_slice));
        request(&words, to)
    })
}

/// Splits `elements` into groups that each fit into one request for `key`. A group has at least one element.
fn split<'a>(key: &[u8], mut elements: &'a [Words], max_bytes: usize) -> impl Iterator<Item = &'a [Words]> {
    std::iter::from_fn(move || {
        let mut bytes = key.len() + 3 * OVERHEAD_BYTES;
        let fitting = elements.iter().take_while(|element| {
            bytes += element.iter().map(|word| word.len() + OVERHEAD_BYTES).sum::<usize>();
            bytes <= max_bytes
        });
        elements.split_off(..fitting.count().max(1))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Keyspace, Limits, Parser, Protocol, Reply, look_up};

    fn run(keyspace: &mut Keyspace, args: &[&[u8]]) {
        let spec = look_up(args).expect("a command");
        let mut reply = Vec::new();
        keyspace.write(spec, args, &mut Reply::new(Protocol::Resp2, &mut reply));
        assert_ne!(reply[0], b'-', "{}", String::from_utf8_lossy(&reply));
    }

    /// Returns the keyspace's snapshot encoding, without the metadata at its start.
    fn items(keyspace: &Keyspace) -> Vec<u8> {
        let frozen = keyspace.freeze();
        frozen.encode_chunk(1, usize::MAX).0
    }

    /// Dumps and restores strings and lists of many lengths. No request in the dump may exceed 2,000 bytes.
    #[test]
    fn what_is_written_makes_the_same_keys_with_short_requests() {
        const MAX: usize = 2_000;
        let mut keyspace = Keyspace::new(7);
        for length in (0..60).chain([1_799, 1_800, 1_999, 2_000, 2_001, 70_000]) {
            let value: Vec<u8> = (0..length).map(|at| at as u8).collect();
            let key = format!("string {length}");
            run(&mut keyspace, &[b"SET", key.as_bytes(), &value]);
            let key = format!("list {length}");
            for element in [&value[..length.min(1_500)], b"", b"x"] {
                for _ in 0..3 {
                    run(&mut keyspace, &[b"RPUSH", key.as_bytes(), element]);
                }
            }
            if length % 3 == 0 {
                run(&mut keyspace, &[b"PEXPIREAT", key.as_bytes(), b"4000000000000"]);
            }
        }
        let mut written = Vec::new();
        keyspace.freeze().export(MAX, false, &mut written).expect("memory takes anything");

        let limits = Limits { request_bytes: MAX, is_authenticated: true, ..Limits::default() };
        let (mut restored, mut parser, mut at) = (Keyspace::new(7), Parser::new(), 0);
        while let Some(args) = parser.next(&written, &mut at, &limits).expect("sound") {
            run(&mut restored, &args);
        }
        assert_eq!(at, written.len());
        assert!(items(&restored) == items(&keyspace), "other keys");
    }

    /// The large hash has many items in several chunks, and the first of them have no TTLs.
    #[test]
    fn ttls_of_fields_follow_all_fields_of_their_hash() {
        const MAX: usize = 2_000;
        let (mut keyspace, value) = (Keyspace::latest(7), vec![b'v'; 1_000]);
        let hashes = [("few", 2_000, 700), ("many", 2_000, 2), ("one", 1, 1), ("none", 3, usize::MAX)];
        for (key, count, step) in hashes.map(|(key, count, step)| (key.as_bytes(), count, step)) {
            for number in 1..=count {
                let (name, end) = (format!("field {number}"), (4_000_000_000_000 + number / 500).to_string());
                run(&mut keyspace, &[b"HSET", key, name.as_bytes(), &value[..if key == b"few" { 1_000 } else { 1 }]]);
                if number % step == 0 {
                    run(&mut keyspace, &[b"HPEXPIREAT", key, end.as_bytes(), b"FIELDS", b"1", name.as_bytes()]);
                }
            }
        }
        run(&mut keyspace, &[b"PEXPIREAT", b"one", b"5000000000000"]);
        let mut written = Vec::new();
        write(&keyspace.freeze(), MAX, false, &mut written).expect("memory takes anything");

        let limits = Limits { request_bytes: MAX, is_authenticated: true, ..Limits::default() };
        let (mut restored, mut parser, mut at, mut last) = (Keyspace::latest(7), Parser::new(), 0, Vec::new());
        while let Some(args) = parser.next(&written, &mut at, &limits).expect("sound") {
            assert!(args[0] != b"HSET" || last == b"DEL" || last == b"HSET");
            last = args[0].to_vec();
            run(&mut restored, &args);
        }
        let ttls = |keyspace: &Keyspace, key: &str| {
            let names = Vec::from_iter((1..=2_000).map(|number| format!("field {number}")));
            let words = ["HPEXPIRETIME", key, "FIELDS", "2000"].into_iter().chain(names.iter().map(String::as_str));
            let (args, mut reply) = (Vec::from_iter(words.map(str::as_bytes)), Vec::new());
            keyspace.read(look_up(&args).expect("a command"), &args, 0, &mut Reply::new(Protocol::Resp2, &mut reply));
            reply
        };
        for (key, ..) in hashes {
            assert!(ttls(&restored, key) == ttls(&keyspace, key), "{key}");
        }
    }

    /// A long string is dumped as a `SET` and several `APPEND`s, each of which repeats the key. Even with a huge key,
    /// the dump must be less than twice as long as the key and the value together.
    #[test]
    fn what_is_written_is_hardly_longer_than_the_keys_and_values() {
        let mut keyspace = Keyspace::new(7);
        let (key, value) = (vec![b'k'; 2 << 20], vec![b'v'; 6 << 20]);
        run(&mut keyspace, &[b"SET", &key, &value]);
        let mut written = Vec::new();
        keyspace.freeze().export(16 << 20, false, &mut written).expect("memory takes anything");
        assert!(written.len() < 2 * (key.len() + value.len()));
    }
}
