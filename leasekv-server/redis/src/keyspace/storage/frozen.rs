//! Immutable copies of a keyspace, and their encoding in snapshots.
//!
//! A snapshot is a sequence of *records*. A record is a list of byte strings, [packed](crate::pack) like the
//! arguments of a request. The first string is the record's type:
//!
//! | type | meaning | remaining strings |
//! | --- | --- | --- |
//! | `t` | the header | the time on the clock that expires keys, the hash seed |
//! | `o` | a finished `ONCE` command | its idempotency token, its reply |
//! | `s` | a string | the expiry time, the key, the value |
//! | `l`, `e`, `h`, `z`, `x` | a collection | the expiry time, the key, the elements (see `types/rows.rs`) |
//! | `w` | a watch on a key that is still unchanged | the database, the key's hash, the ID of the `WATCH` request |
//! | `c` | a script that all members know | `eval` or `load`, its text |
//! | `f` | a library of functions | its name, its text, and each function's name, flags and description |
//! | `p` | a part of an unfinished [outcome](crate::keyspace::outcome) | its bytes |
//! | `n` | the [setting](super::events) for notifications, unless it is empty | its letters |
//!
//! The header comes first, followed by the tokens (oldest first), the keys (in hash order), the watches, the scripts,
//! the libraries, the parts and the setting. Numbers are 64-bit little-endian.
//! An expiry time refers to the header's clock, and is empty if the key never expires. All
//! members produce identical bytes.
//!
//! The encoding depends on the log format version:
//!
//! - From version 2 on, the header also holds the version and the leader's Unix time.
//! - From version 3 on, a large collection is split into consecutive records with the same key.
//! - From version 5 on, there are scripts, parts and the setting, and the header ends with the cluster's logged ID.
//! - From version 9 on, a token's record ends with its time and its fingerprint. A token that is not
//!   recent has an empty string and its ID in place of its text, and a long reply is empty.
//!
//! Keys outside database 0 carry a database [prefix](crate::database). Database 0 is written last, so that its
//! keys win any name collision when a backup is restored into a store with only one database.

use super::Replicated;
use super::clock::{Clock, unknown_version};
use super::databases::Databases;
use super::events::Setting;
use super::item::{Item, Value};
use super::items::Items;
use super::known_scripts::{KnownScripts, Origin};
use super::libraries::Libraries;
use super::tokens::{TokenList, Tokens};
use crate::LogVersion;
use crate::database::{DATABASES, split_prefix, with_prefix};
use crate::keyspace::FREED_AT_ONCE;
use crate::keyspace::limits::MAX_VALUE_BYTES;
use crate::keyspace::outcome::Part;
use crate::keyspace::reclaiming::Owner;
use crate::packed::{pack, unpack};
use crate::rope::garbage::Garbage;
use crate::script::Library;
use crate::trie::Trie;
use crate::types::{Collection, Stream};

/// The number of trie leaves to free at a time when a snapshot is discarded.
pub(in crate::keyspace) const LEAVES_FREED_PER_STEP: usize = 128;

/// The target size of one snapshot record, in bytes. A larger collection is split into several records.
const ITEM_BYTES: usize = 64 << 10;

/// An immutable copy of a keyspace. It shares memory with the original.
#[derive(Debug)]
pub struct Frozen {
    clock: Clock,
    seed: u64,
    tokens: TokenList,
    /// The databases that are not empty, with their numbers, in the order of the snapshot: the highest number first.
    databases: Vec<(usize, Trie<Item>)>,
    /// The watches on keys that are still unchanged, as (database, key hash, ID of the `WATCH` request).
    watched: Vec<[u64; 3]>,
    scripts: KnownScripts,
    libraries: Libraries,
    parts: Vec<Part>,
    event_setting: Option<Setting>,
    /// The rest of the collections that [`free_some`](Self::free_some) has dropped.
    garbage: Garbage,
    owner: Owner,
}

impl Drop for Frozen {
    fn drop(&mut self) {
        self.owner.hand_back(self.databases.drain(..).map(|(_, keys)| keys));
    }
}

impl Frozen {
    pub(in crate::keyspace) fn new(state: &Replicated, owner: Owner) -> Frozen {
        let databases = &state.databases;
        let keys = databases.all().filter(|(_, items)| items.len() > 0);
        let keys = keys.map(|(number, items)| (number, items.snapshot()));
        let watched = databases.all().flat_map(|(number, items)| {
            let watched = items.watched.all();
            watched.map(move |(hash, watch)| [number as u64, hash, watch])
        });
        Frozen {
            clock: databases.clock(),
            seed: databases.seed(),
            tokens: state.tokens.list().clone(),
            scripts: state.scripts.clone(),
            libraries: state.libraries.clone(),
            parts: state.parts.clone(),
            event_setting: Some(databases.event_setting()).filter(|setting| !setting.is_empty()),
            databases: keys.rev().collect(),
            watched: watched.collect(),
            garbage: Garbage::default(),
            owner,
        }
    }

    /// Returns the position of the snapshot's end: `encode_chunk` returns it after the last chunk. It is not a count of
    /// records, because positions are not consecutive (see `row_bits`).
    pub fn end_number(&self) -> u64 {
        let keys = self.databases.iter().map(|(_, keys)| keys.len());
        let others =
            self.tokens.len() + self.watched.len() + self.scripts.len() + self.libraries.len() + self.parts.len();
        ((1 + keys.sum::<usize>() + others + self.event_setting.iter().len()) as u64) << self.row_bits()
    }

    /// Returns how many low bits of a snapshot position hold an offset into a collection. The offset lets encoding
    /// resume in the middle of a large collection: `(n << 32) + 500` is element 500 of the key at place `n`. The
    /// header, each key and each other record take one place. Old formats never split a collection, so they use 0
    /// bits.
    fn row_bits(&self) -> u32 {
        if self.clock.log_version().has_large_collections() { 32 } else { 0 }
    }

    /// Encodes the next chunk of the snapshot: as many records as fit into `max_bytes`, but at least one. `start` is
    /// the position at which to begin, 0 for the first chunk. Returns the bytes, and the `start` for the next call.
    pub fn encode_chunk(&self, start: u64, max_bytes: usize) -> (Vec<u8>, u64) {
        let mut part = Vec::new();
        let (mut next, bits) = (start, self.row_bits());
        let (start, mut row) = (start >> bits, (start % (1 << bits)) as usize);
        // Appends one snapshot record to the output and advances the position `next`, if there is room. Returns whether
        // to go on. If the record holds only a slice of a collection, `rest` is the index of the element after that slice;
        // it is `None` for a key's last record.
        let mut add = |args: &[&[u8]], rest: Option<usize>| {
            let bytes: usize = args.iter().map(|arg| arg.len() + 5).sum();
            let has_room = part.is_empty() || part.len() + bytes <= max_bytes;
            if has_room {
                pack(args, &mut part);
                next = (next >> bits << bits) + rest.map_or(1 << bits, |row| row as u64);
            }
            // One slice of a large collection fills a small chunk. Encoding the next one in vain would double the work.
            has_room && part.len() < max_bytes
        };
        let tokens = 1 + self.tokens.len();
        if start == 0 {
            let clock = self.clock;
            let numbers = [clock.ms, self.seed, clock.version().into(), clock.unix_ms()];
            let [ms, seed, version, unix_ms] = numbers.map(u64::to_le_bytes);
            match (clock.log_version().has_own_clock(), clock.cluster_id().map(u64::to_le_bytes)) {
                (false, _) => add(&[b"t", &ms, &seed], None),
                (true, None) => add(&[b"t", &ms, &seed, &version, &unix_ms], None),
                (true, Some(id)) => add(&[b"t", &ms, &seed, &version, &unix_ms, &id], None),
            };
        }
        let first = start.saturating_sub(1) as usize;
        if self.tokens.encode(first, self.clock, |args| add(args, None)) {
            let mut skipped = (start as usize).saturating_sub(tokens);
            let has_room = self.databases.iter().all(|(database, keys)| {
                let first = skipped.min(keys.len());
                skipped -= first;
                let mut items = keys.iter_from_index(first);
                let item_bytes = if bits > 0 { ITEM_BYTES } else { usize::MAX };
                items.all(|(_, item)| {
                    encode_key(item, std::mem::take(&mut row), item_bytes, |args, rest| match database {
                        0 => add(args, rest),
                        _ => add(&with_prefix(*database, args), rest),
                    })
                })
            });
            let mut skip = |len: usize| {
                let first = skipped.min(len);
                skipped -= first;
                first
            };
            let mut watched = self.watched.iter().skip(skip(self.watched.len()));
            let mut scripts = self.scripts.all().skip(skip(self.scripts.len()));
            let mut libraries = self.libraries.all().skip(skip(self.libraries.len()));
            let mut parts = self.parts.iter().skip(skip(self.parts.len()));
            let mut setting = self.event_setting.iter().skip(skip(1));
            let _ = has_room
                && watched.all(|numbers| {
                    let [database, hash, watch] = numbers.map(u64::to_le_bytes);
                    add(&[b"w", &database, &hash, &watch], None)
                })
                && scripts.all(|script| add(&[b"c", script.origin.name(), &script.text], None))
                && libraries.all(|library| library.encode(b"f", |words| add(words, None)))
                && parts.all(|part| add(&[b"p", part.bytes()], None))
                && setting.all(|setting| add(&[b"n", setting.to_string().as_bytes()], None));
        }
        (part, next)
    }

    /// Whether any stream has an entry that `XNACK` has released. It visits all keys.
    pub fn has_released_entries(&self) -> bool {
        let items = self.databases.iter().flat_map(|(_, keys)| keys.iter_from_index(0));
        items.filter_map(|(_, item)| item.collection()?.typed::<Stream>()).any(|stream| stream.has_released_entries())
    }

    /// Converts a time in this snapshot, such as a key's expiry time, to Unix time. Both are in milliseconds.
    pub fn to_unix_ms(&self, expiry_ms: u64) -> u64 {
        self.clock.to_unix_ms(expiry_ms)
    }

    /// Frees a batch of this snapshot's keys, and returns whether any are left. Call it repeatedly to discard a large
    /// snapshot without a long pause. After the first call, no other method may be used.
    pub fn free_some(&mut self) -> bool {
        let free = || {
            self.tokens = TokenList::default();
            drop(self.databases.pop_if(|(_, keys)| !keys.free_some(LEAVES_FREED_PER_STEP)));
        };
        self.garbage.append(Garbage::collect(free).1);
        self.garbage.free_some(FREED_AT_ONCE);
        !(self.databases.is_empty() && self.garbage.is_empty())
    }
}

/// Encodes one key as snapshot records of about `item_bytes` each, skipping the first `row` elements of a collection.
/// Passes each record to `add`, with the index of the collection's next element if any remain. Stops and returns
/// `false` as soon as `add` returns `false`.
fn encode_key(
    item: &Item,
    mut row: usize,
    item_bytes: usize,
    mut add: impl FnMut(&[&[u8]], Option<usize>) -> bool,
) -> bool {
    let expiry = item.expiry_ms().map(u64::to_le_bytes);
    let expiry = expiry.as_ref().map_or(&b""[..], |end| end);
    let collection = match item.value() {
        Value::String(value) => return add(&[b"s", expiry, item.key(), value], None),
        Value::Collection(collection) => collection.open(),
    };
    let mut rest = collection.rows_from(row);
    loop {
        let (mut rows, mut bytes) = (Vec::new(), 0);
        // A large collection is split into several records, and each one repeats the key. If the key is very long, make
        // the records larger, so that the copies of the key do not dominate the snapshot.
        while bytes < item_bytes.max(item.key().len())
            && let Some(next) = rest.next()
        {
            bytes += next.len() + 1;
            rows.push(next);
        }
        row += rows.len();
        let mut args = vec![collection.type_tag(), expiry, item.key()];
        args.extend(rows.iter().map(|row| &**row));
        let next = Some(row).filter(|row| *row < collection.row_count());
        let has_room = add(&args, next);
        if !has_room || next.is_none() {
            return has_room;
        }
    }
}

/// Decodes one chunk of a snapshot, and adds its contents to `state`. Fails if the chunk is invalid.
pub(in crate::keyspace) fn load_chunk(packed: &[u8], state: &mut Replicated) -> Result<(), String> {
    let (databases, tokens) = (&mut state.databases, &mut state.tokens);
    let mut rest = packed;
    while !rest.is_empty() {
        let (args, after) = unpack(rest)?;
        rest = after;
        let (database, args) = split_prefix(&args);
        let is_empty = database == 0 && databases.len() == 0;
        match *args {
            [b"t", time_ms, seed, ref version_fields @ ..] if is_empty && tokens.list().len() == 0 => {
                let mut clock = Clock::default();
                clock.advance_to(number(time_ms).ok_or("a time that is not eight bytes long")?);
                if !version_fields.is_empty() {
                    set_version(&mut clock, version_fields)?;
                }
                let seed = number(seed).ok_or("a seed that is not eight bytes long")?;
                (*databases, *tokens) = (Databases::new(seed), Tokens::new(seed));
                databases.get_mut(0).clock = clock;
            }
            [b"o", token, ..] if is_empty => {
                let loaded = tokens.load(&args[1..], databases.clock());
                loaded.ok_or_else(|| format!("a token that is invalid, too long or duplicated: {}", quoted(token)))?;
            }
            [b"s", expiry, key, value] => {
                let items = databases.get_mut(database);
                add_key(items, key, value.len(), expiry, |expiry_ms| Item::string(key, value, expiry_ms))?;
            }
            [tag @ (b"l" | b"e" | b"h" | b"z" | b"x"), expiry, key, ref rows @ ..] if !rows.is_empty() => {
                add_rows(databases.get_mut(database), tag, expiry, key, rows)?
            }
            [b"w", database, hash, watch] => {
                let database = number(database).filter(|it| *it < DATABASES as u64);
                let database = database.ok_or("a watched key in an invalid database")?;
                let numbers = number(hash).zip(number(watch));
                let (hash, watch) = numbers.ok_or("a watched key without its numbers")?;
                let items = databases.get_mut(database as usize);
                items.watched.add(hash, watch);
            }
            [b"c", origin, text] => {
                let origin = Origin::from_name(origin).ok_or("a script of an unknown origin")?;
                state.scripts.add(text, origin);
            }
            [b"f", ..] => state.libraries.add(Library::decode(args).ok_or("an invalid library")?),
            [b"p", bytes] => state.parts.push(Part::new(bytes.into(), 0)),
            [b"n", letters] => databases
                .set_event_setting(Setting::parse(letters).map_err(|_| "an invalid setting for notifications")?),
            _ => {
                let count = args.len();
                return Err(format!("an unknown item of {count} fields, beginning with {}", quoted(args[0])));
            }
        }
    }
    Ok(())
}

/// Reads the log format version, the leader's Unix time and the cluster's ID from a snapshot's header into `clock`.
fn set_version(clock: &mut Clock, words: &[&[u8]]) -> Result<(), String> {
    let version = number(words[0]).ok_or("a version that is not eight bytes long")?;
    let known = u32::try_from(version).ok().map(LogVersion::new);
    let known = known.filter(|it| it.has_own_clock() && it.is_known());
    clock.upgrade_to(known.ok_or_else(|| unknown_version(version))?.number());
    let unix_ms = match *words {
        [_, unix_ms] => unix_ms,
        [_, unix_ms, id] if clock.log_version().has_cluster_id() => {
            clock.set_cluster_id(number(id).ok_or("a cluster ID that is not eight bytes long")?);
            unix_ms
        }
        _ => return Err(format!("a time of {} fields", words.len())),
    };
    clock.set_unix_time(number(unix_ms).ok_or("a time of day that is not eight bytes long")?);
    Ok(())
}

/// Adds elements from a snapshot to a key's collection, and creates the collection if the key is new.
fn add_rows(items: &mut Items, tag: &[u8], expiry: &[u8], key: &[u8], rows: &[&[u8]]) -> Result<(), String> {
    let invalid = || format!("invalid elements of key {}", quoted(key));
    if !items.locate(key).is_occupied() || !items.clock.log_version().has_large_collections() {
        let mut new = Collection::from_type_tag(tag).ok_or_else(invalid)?;
        rows.iter().try_for_each(|row| new.add_row(row)).ok_or_else(invalid)?;
        return add_key(items, key, 0, expiry, |expiry_ms| Item::from_collection(key, new, expiry_ms));
    }
    let added = items.change(&items.locate(key), |item| {
        item.change_collection(|it| (it.type_tag() == tag).then(|| rows.iter().try_for_each(|row| it.add_row(row)))?)?
    });
    added.ok_or_else(invalid)
}

fn add_key(
    items: &mut Items,
    key: &[u8],
    value_bytes: usize,
    expiry: &[u8],
    item: impl FnOnce(Option<u64>) -> Item,
) -> Result<(), String> {
    if key.len().max(value_bytes) > MAX_VALUE_BYTES {
        return Err(format!("a key or a value of more than {MAX_VALUE_BYTES} bytes: {}", quoted(key)));
    }
    let expiry_ms = match (expiry, number(expiry)) {
        (b"", _) => None,
        (_, Some(expiry_ms)) => Some(expiry_ms),
        (_, None) => {
            return Err(format!("an expiry time that is not eight bytes long, for key {}", quoted(key)));
        }
    };
    let position = items.locate(key);
    if !items.is_last(&position) {
        return Err(format!("key {} is duplicated or out of order", quoted(key)));
    }
    items.put(&position, item(expiry_ms));
    Ok(())
}

fn number(bytes: &[u8]) -> Option<u64> {
    bytes.try_into().ok().map(u64::from_le_bytes)
}

/// Quotes the first 40 bytes of `text` for an error message.
fn quoted(text: &[u8]) -> String {
    format!("{:?}", String::from_utf8_lossy(&text[..text.len().min(40)]))
}

#[cfg(test)]
mod tests {
    use crate::keyspace::clock::{Clock, LATEST_VERSION};
    use crate::keyspace::tests::{run, snapshot_chunks};
    use crate::{Keyspace, pack};

    #[test]
    fn a_switched_clock_comes_back_from_a_snapshot() {
        for (ms, unix_ms) in [(5_000, 9_000), (9_000, 5_000)] {
            let mut clock = Clock::default();
            clock.advance_to(ms);
            clock.upgrade_to(LATEST_VERSION);
            clock.set_unix_time(unix_ms);
            let mut keyspace = Keyspace::new(7);
            keyspace.set_clock(clock);
            let frozen = keyspace.freeze();
            assert_eq!(frozen.to_unix_ms(ms + 10), unix_ms + 10);
            let mut other = Keyspace::new(0);
            other.load_chunk(&frozen.encode_chunk(0, 1_000).0).expect("it was frozen here");
            assert_eq!(other.clock(), clock);
        }
    }

    #[test]
    fn a_snapshot_of_a_later_version_is_refused_by_name() {
        let later = u64::from(LATEST_VERSION) + 1;
        let mut item = Vec::new();
        pack(&[b"t", &[1; 8], &[0; 8], &later.to_le_bytes(), b"more"], &mut item);
        let refused = Keyspace::new(0).load_chunk(&item);
        let refused = refused.expect_err("a later version");
        assert!(refused.starts_with("the data has log version 11,"), "{refused}");
    }

    #[test]
    fn small_chunks_do_not_encode_a_large_collection_twice() {
        let mut keyspace = Keyspace::latest(1);
        for field in 0..2_000 {
            run(&mut keyspace, &format!("hset h {field} {field:01000}"));
        }
        let [(small, in_small), (whole, in_whole)] = [64 << 10, usize::MAX].map(|max_bytes| {
            let mut chunks = Vec::new();
            let allocations = allocation_counter::measure(|| chunks = snapshot_chunks(&keyspace, max_bytes));
            (chunks.concat(), allocations.count_total)
        });
        assert!(small == whole, "the records differ");
        assert!(in_small < in_whole * 3 / 2, "{in_small} allocations instead of {in_whole}");
    }
}
