//! Hashes each key with its type, TTL and value, so that two keyspaces can be compared without sending them.

use std::hash::Hasher;

use siphasher::sip::SipHasher13;

use crate::database::split_prefix;
use crate::types::Collection;
use crate::types::rows::field_deadline;
use crate::{Frozen, unpack};

/// The keys are read in their snapshot encoding, in chunks of about this many bytes.
const CHUNK_BYTES: usize = 1 << 18;

/// A key or a function library, with its digest.
pub struct DigestedKey {
    /// `None` for a library.
    pub database: Option<usize>,
    pub name: Vec<u8>,
    /// The hash of the database and the name.
    pub id: u64,
    /// Hashes the ID, the type, the expiry time and the value.
    hasher: SipHasher13,
}

impl DigestedKey {
    fn new(database: Option<usize>, name: &[u8], tag: &[u8], expiry: &[u8]) -> DigestedKey {
        let id = SipHasher13::new_with_keys(database.unwrap_or(usize::MAX) as u64, 0).hash(name);
        let mut key = DigestedKey { database, name: name.to_vec(), id, hasher: SipHasher13::new_with_keys(id, 0) };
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

    pub fn digest(&self) -> u64 {
        self.hasher.finish()
    }
}

impl Frozen {
    /// Hashes each function library and each key that has not expired, and calls `visit` with the result. Expired hash
    /// fields are left out of their key's digest. Stops early once `is_wanted` returns `false`.
    pub fn digest_each(&self, is_wanted: impl Fn() -> bool, mut visit: impl FnMut(&DigestedKey)) {
        let number = |bytes: &[u8]| bytes.try_into().ok().map(u64::from_le_bytes);
        // `next` is the position of the next chunk, and `current_key` is the key whose records are being hashed.
        let (mut next, mut now_ms, mut current_key) = (0, None, None::<DigestedKey>);
        while next < self.end_number() && is_wanted() {
            let (chunk, after) = self.encode_chunk(next, CHUNK_BYTES);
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
                        let mut library = DigestedKey::new(None, name, tag, b"");
                        library.add(rest);
                        visit(&library);
                    }
                    (database, &[tag, expiry, name, ref rows @ ..])
                        if (tag == b"s" || Collection::from_type_tag(tag).is_some())
                            && (expiry.is_empty() || number(expiry) > now_ms) =>
                    {
                        let is_overdue =
                            |row| tag == b"h" && field_deadline(row).is_some_and(|(_, ms)| Some(ms) <= now_ms);
                        let rows: Vec<&[u8]> = rows.iter().copied().filter(|row| !is_overdue(row)).collect();
                        if rows.is_empty() {
                            continue;
                        }
                        // A large collection spans several records, so a key is complete only when the next key begins.
                        if let Some(done) =
                            current_key.take_if(|key| key.database != Some(database) || key.name != name)
                        {
                            visit(&done);
                        }
                        current_key
                            .get_or_insert_with(|| DigestedKey::new(Some(database), name, tag, expiry))
                            .add(&rows);
                    }
                    _ => {}
                }
            }
        }
        current_key.iter().for_each(visit);
    }
}
