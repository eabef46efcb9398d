//! Computes the digests (hashes) with which the command-line tool `member verify` checks that all members have the same
//! data.
//!
//! Sending a hash of every key would be too expensive, so the comparison has two rounds. Each key belongs to one of
//! [`BUCKETS`] buckets, chosen by a hash of its database and name. A bucket's digest is the XOR of its keys' digests,
//! and thus does not depend on the order of the keys. The first round compares the digests of all buckets
//! ([`summary`]). The second round compares the individual keys of a few buckets that differ ([`list`]).
//!
//! All members hash a frozen copy of their keyspace, taken at the same log index. A function library (`FUNCTION LOAD`)
//! is hashed like a key.

use std::hash::Hasher;

use siphasher::sip::SipHasher13;

use crate::redis::database::split_prefix;
use crate::redis::types::Collection;
use crate::redis::types::rows::field_deadline;
use crate::redis::{Frozen, unpack};
use crate::server::storage::replay::skipping::quoted;

/// The number of buckets into which the keys are grouped.
pub(crate) const BUCKETS: usize = 4_096;
/// The maximum number of keys that [`list`] returns.
pub(crate) const MAX_LISTED: usize = 50_000;
/// The keys are read in their snapshot encoding, in chunks of about this many bytes.
const CHUNK_BYTES: usize = 1 << 18;

/// Function libraries belong to no database, so they are hashed with this number in place of a database's.
const LIBRARIES: usize = usize::MAX;

/// A key whose value is being hashed.
struct Key {
    database: usize,
    name: Vec<u8>,
    /// The hash of the database and the name.
    id: u64,
    /// Hashes the ID, the type, the expiry time and the value.
    hasher: SipHasher13,
}

impl Key {
    fn new(database: usize, name: &[u8], tag: &[u8], expiry: &[u8]) -> Key {
        let id = SipHasher13::new_with_keys(database as u64, 0).hash(name);
        let mut key = Key { database, name: name.to_vec(), id, hasher: SipHasher13::new_with_keys(id, 0) };
        key.add(&[tag, expiry]);
        key
    }

    /// Adds byte strings to the digest. Each is prefixed with its length, so that the boundaries between them count
    /// too.
    fn add(&mut self, rows: &[&[u8]]) {
        for row in rows {
            self.hasher.write(&(row.len() as u64).to_le_bytes());
            self.hasher.write(row);
        }
    }

    fn bucket(&self) -> usize {
        (self.id % BUCKETS as u64) as usize
    }
}

/// Returns the number of keys and each bucket's digest, separated by spaces. Stops early, with an incomplete result,
/// once `is_wanted` returns `false`.
pub(crate) fn summary(keys: &Frozen, is_wanted: impl Fn() -> bool) -> String {
    let (mut count, mut buckets) = (0_u64, vec![0_u64; BUCKETS]);
    each_key(keys, is_wanted, |key| {
        count += u64::from(key.database != LIBRARIES);
        buckets[key.bucket()] ^= key.hasher.finish();
    });
    let digests: String = buckets.iter().map(|digest| format!(" {digest:x}")).collect();
    format!("{count}{digests}")
}

/// Returns one line for each key in `buckets`, with its digest, its ID and a readable name. Stops early, with an
/// incomplete result, once `is_wanted` returns `false`.
pub(crate) fn list(keys: &Frozen, buckets: &[usize], is_wanted: impl Fn() -> bool) -> String {
    let mut lines = Vec::new();
    each_key(keys, is_wanted, |key| {
        if buckets.contains(&key.bucket()) && lines.len() < MAX_LISTED {
            let (digest, name) = (key.hasher.finish(), quoted(&key.name));
            lines.push(match key.database {
                LIBRARIES => format!("{digest:x} {:x} the library {name}\n", key.id),
                database => format!("{digest:x} {:x} {name} in database {database}\n", key.id),
            });
        }
    });
    lines.concat()
}

/// Hashes each function library and each key that has not expired, and calls `visit` with the result. Expired hash
/// fields are left out of their key's digest.
fn each_key(keys: &Frozen, is_wanted: impl Fn() -> bool, mut visit: impl FnMut(&Key)) {
    let number = |bytes: &[u8]| bytes.try_into().ok().map(u64::from_le_bytes);
    // `next` is the position of the next chunk, and `current_key` is the key whose records are being hashed.
    let (mut next, mut now_ms, mut current_key) = (0, None, None::<Key>);
    while next < keys.end_number() && is_wanted() {
        let (chunk, after) = keys.encode_chunk(next, CHUNK_BYTES);
        next = after;
        let mut rest = &chunk[..];
        while let Ok((record, after)) = unpack(rest) {
            rest = after;
            match split_prefix(&record) {
                // The first field of a record is its tag. The record `t` holds the time at which the copy was frozen,
                // `f` a function library, `s` a string, and `h` a hash. The `rows` of a key are its value or its
                // elements.
                (_, [b"t", ms, ..]) => now_ms = number(ms),
                (_, &[tag @ b"f", name, ref rest @ ..]) => {
                    let mut library = Key::new(LIBRARIES, name, tag, b"");
                    library.add(rest);
                    visit(&library);
                }
                (database, &[tag, expiry, name, ref rows @ ..])
                    if (tag == b"s" || Collection::from_type_tag(tag).is_some())
                        && (expiry.is_empty() || number(expiry) > now_ms) =>
                {
                    let is_overdue = |row| tag == b"h" && field_deadline(row).is_some_and(|(_, ms)| Some(ms) <= now_ms);
                    let rows: Vec<&[u8]> = rows.iter().copied().filter(|row| !is_overdue(row)).collect();
                    if rows.is_empty() {
                        continue;
                    }
                    // A large collection spans several records, so a key is complete only when the next key begins.
                    if let Some(done) = current_key.take_if(|key| key.database != database || key.name != name) {
                        visit(&done);
                    }
                    current_key.get_or_insert_with(|| Key::new(database, name, tag, expiry)).add(&rows);
                }
                _ => {}
            }
        }
    }
    current_key.iter().for_each(visit);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::redis::{Keyspace, Protocol, Reply, look_up};

    fn keyspace(requests: &str) -> Keyspace {
        let mut keyspace = Keyspace::latest(7);
        for request in requests.split_terminator("; ") {
            let args: Vec<&[u8]> = request.split(' ').map(str::as_bytes).collect();
            let spec = look_up(split_prefix(&args).1).expect("a command");
            keyspace.write(spec, &args, &mut Reply::new(Protocol::Resp2, &mut Vec::new()));
        }
        keyspace
    }

    fn digest(keyspace: &Keyspace) -> String {
        summary(&keyspace.freeze(), || true)
    }

    #[test]
    fn every_difference_changes_the_digest() {
        let long = "element ".repeat(20_000);
        let all = [
            "",
            "set a 1",
            "set a 2",
            "set b 1",
            "#1 set a 1",
            "set a 1; #1 set a 1",
            "set a 1 px 5",
            "set a 1 px 6",
            "set a 1; set b 2",
            "set a 2; set b 1",
            "rpush a 1",
            "sadd a 1",
            "rpush a 1 2",
            "rpush a 2 1",
            "rpush a 12",
            "hset a f 1",
            "hset a f 2",
            "function load #!lua\tname=a\nredis.register_function('f',function()end)",
            "function load #!lua\tname=a\nredis.register_function('f',function()return(1)end)",
            "hset a f 1; hpexpire a 5 fields 1 f",
            "hset a f 1; hpexpire a 6 fields 1 f",
            "zadd a 1 m",
            "zadd a 2 m",
            "xadd a 1-1 f 1",
            "xadd a 1-1 f 1; xgroup create a g 0",
            &format!("rpush a {long}x"),
            &format!("rpush a {long}y"),
        ];
        let digests: std::collections::BTreeSet<String> = all.iter().map(|it| digest(&keyspace(it))).collect();
        assert_eq!(digests.len(), all.len());
        assert!(digest(&keyspace(all[all.len() - 1])).starts_with("1 "));
    }

    #[test]
    fn expired_keys_do_not_count() {
        let expiring: String = (0..6_000).map(|it| format!("set {it} 1 px 5; ")).collect();
        let mut with_expired = keyspace(&format!("{expiring}set a 1"));
        with_expired.set_time(5);
        assert!(with_expired.len() > 1);
        assert_eq!(digest(&with_expired), digest(&keyspace("set a 1")));
    }

    #[test]
    fn expired_fields_do_not_count() {
        let expiring: String = (0..6_000).map(|it| format!("hsetex {it} px 5 fields 1 f 1; ")).collect();
        let mut with_expired = keyspace(&format!("{expiring}set a 1"));
        with_expired.set_time(5);
        assert!(with_expired.len() > 1);
        assert_eq!(digest(&with_expired), digest(&keyspace("set a 1")));
    }
}
