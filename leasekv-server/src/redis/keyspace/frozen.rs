//! Frozen keyspaces, and their encoding in snapshots.
//!
//! A snapshot is a sequence of items. Each is [packed](crate::redis::pack) like a request, and its first word is its
//! type:
//!
//! | type | other words |
//! | --- | --- |
//! | `t` | the log's time and the seed of the hashes; from version 2 on, also the version and the leader's time of day |
//! | `o` | a token of `ONCE`, and the reply to its command |
//! | `s` | a key with a string: the expiry time by the log's clock, the key, the value |
//! | `l` | a key with a list: the expiry time by the log's clock, the key, the elements |
//! | `w` | a watched key that has not changed: its database, its hash, the number of the `WATCH` |
//!
//! A snapshot begins with its only `t` item. Then come the tokens, the oldest first, then the keys in the order of their
//! hashes, and then the watched keys. Numbers have eight bytes, the lowest first. A missing expiry time is an empty word.
//! The bytes are the same on all members.
//!
//! Keys of databases other than 0 have the same [prefix](crate::redis::database) as requests, and come before the keys
//! of database 0. This order matters when a backup is restored into a store that has only database 0: all keys are
//! written there, and the ones of database 0 must win.

use std::collections::VecDeque;
use std::sync::Arc;

use super::clock::{Clock, FIRST_VERSION, LATEST_VERSION, unknown_version};
use super::databases::Databases;
use super::item::{Item, Value};
use super::items::Items;
use super::limits::{MAX_TOKEN_BYTES, MAX_VALUE_BYTES};
use super::list::List;
use super::tokens::{Answered, Tokens};
use crate::redis::database::{DATABASES, address, split};
use crate::redis::packed::{pack, unpack};
use crate::trie::Trie;

/// The number of leaves of the trie that are freed in one step.
const DISMANTLED_AT_ONCE: usize = 128;

/// An immutable copy of a keyspace. It shares memory with the original.
#[derive(Debug)]
pub struct Frozen {
    clock: Clock,
    seed: u64,
    tokens: VecDeque<Arc<Answered>>,
    /// The databases that are not empty, with their numbers, the highest number first.
    databases: Vec<(usize, Trie<Item>)>,
    /// The watched keys that have not changed: the database, the hash of the key, and the number of the `WATCH`.
    watched: Vec<[u64; 3]>,
}

impl Frozen {
    pub(super) fn new(databases: &Databases, tokens: &Tokens) -> Frozen {
        let keys = databases.all().filter(|(_, items)| items.len() > 0);
        let keys = keys.map(|(number, items)| (number, items.image()));
        let watched = databases.all().flat_map(|(number, items)| {
            let watched = items.watched.all();
            watched.map(move |(hash, watch)| [number as u64, hash, watch])
        });
        Frozen {
            clock: databases.clock(),
            seed: databases.seed(),
            tokens: tokens.all().clone(),
            databases: keys.rev().collect(),
            watched: watched.collect(),
        }
    }

    /// The number of items in the snapshot.
    pub fn items(&self) -> u64 {
        let keys = self.databases.iter().map(|(_, keys)| keys.len());
        (1 + self.tokens.len() + keys.sum::<usize>() + self.watched.len()) as u64
    }

    /// Returns the encoded items from number `start` on that fit into `max_bytes`, and the number of the next item.
    /// There is at least one item, so a part with a single large item may be longer.
    pub fn part(&self, start: u64, max_bytes: usize) -> (Vec<u8>, u64) {
        let mut part = Vec::new();
        let mut next = start;
        let mut add = |args: &[&[u8]]| {
            let bytes: usize = args.iter().map(|arg| arg.len() + 5).sum();
            let has_room = part.is_empty() || part.len() + bytes <= max_bytes;
            if has_room {
                pack(args, &mut part);
                next += 1;
            }
            has_room
        };
        let tokens = 1 + self.tokens.len();
        if start == 0 {
            let clock = self.clock;
            let numbers = [clock.ms, self.seed, clock.version().into(), clock.day_ms()];
            let [ms, seed, version, day_ms] = numbers.map(u64::to_le_bytes);
            match clock.version() {
                FIRST_VERSION => add(&[b"t", &ms, &seed]),
                _ => add(&[b"t", &ms, &seed, &version, &day_ms]),
            };
        }
        let first = start.saturating_sub(1) as usize;
        let has_room = (self.tokens.iter().skip(first))
            .all(|answered| add(&[b"o", &answered.token, &answered.reply]));
        if has_room {
            let mut skipped = (start as usize).saturating_sub(tokens);
            let has_room = self.databases.iter().all(|(database, keys)| {
                let first = skipped.min(keys.len());
                skipped -= first;
                let mut items = keys.from_number(first);
                items.all(|(_, item)| match database {
                    0 => packed(item, &mut add),
                    _ => packed(item, &mut |args| add(&address(*database, args))),
                })
            });
            let mut watched = self.watched.iter().skip(skipped);
            let _ = has_room
                && watched.all(|numbers| {
                    let [database, hash, watch] = numbers.map(u64::to_le_bytes);
                    add(&[b"w", &database, &hash, &watch])
                });
        }
        (part, next)
    }

    /// Converts the expiry time of an item to milliseconds since 1970.
    pub fn since_1970_ms(&self, end_ms: u64) -> u64 {
        self.clock.since_1970(end_ms)
    }

    /// Frees a part of the copy, because freeing a million keys at once takes long. Returns whether anything is left.
    /// Afterwards the copy can only be dismantled further.
    pub fn dismantle(&mut self) -> bool {
        let Some((_, keys)) = self.databases.last_mut() else {
            return false;
        };
        if !keys.dismantle(DISMANTLED_AT_ONCE) {
            self.databases.pop();
        }
        !self.databases.is_empty()
    }
}

fn packed(item: &Item, add: &mut impl FnMut(&[&[u8]]) -> bool) -> bool {
    let end = item.end_ms().map(u64::to_le_bytes);
    let end = end.as_ref().map_or(&b""[..], |end| end);
    match item.value() {
        Value::String(value) => add(&[b"s", end, item.key(), value]),
        Value::List(list) => {
            let mut args = vec![&b"l"[..], end, item.key()];
            args.extend(list.range(0..list.len()));
            add(&args)
        }
    }
}

/// Adds the next items of a snapshot to the keyspace. If they are invalid, the error describes the problem.
pub(super) fn take_in(
    packed: &[u8],
    databases: &mut Databases,
    tokens: &mut Tokens,
) -> Result<(), String> {
    let mut rest = packed;
    while !rest.is_empty() {
        let (args, behind) = unpack(rest)?;
        rest = behind;
        let (database, args) = split(&args);
        let is_empty = database == 0 && databases.len() == 0;
        match *args {
            [b"t", time_ms, seed, ref switched @ ..] if is_empty && tokens.all().is_empty() => {
                let mut clock = Clock::default();
                clock.go_on(number(time_ms).ok_or("a time without eight bytes")?);
                if !switched.is_empty() {
                    set_version(&mut clock, switched)?;
                }
                let seed = number(seed).ok_or("a seed without eight bytes")?;
                *databases = Databases::new(seed);
                databases.get_mut(0).clock = clock;
            }
            [b"o", token, reply] if is_empty => {
                if token.len() > MAX_TOKEN_BYTES || tokens.reply(token).is_some() {
                    return Err(format!(
                        "a token that is too long, or there twice: {}",
                        shown(token)
                    ));
                }
                tokens.add(token, reply);
            }
            [b"s", end, key, value] => {
                let items = databases.get_mut(database);
                add_key(items, key, value.len(), end, |end_ms| {
                    Item::string(key, value, end_ms)
                })?;
            }
            [b"l", end, key, ref elements @ ..] if !elements.is_empty() => {
                let items = databases.get_mut(database);
                add_key(items, key, List::bytes_of(elements), end, |end_ms| {
                    let mut list = List::default();
                    elements.iter().for_each(|element| list.push(element));
                    Item::list(key, list, end_ms)
                })?;
            }
            [b"w", database, hash, watch] => {
                let database = number(database).filter(|it| *it < DATABASES as u64);
                let database = database.ok_or("a watched key in no database")?;
                let numbers = number(hash).zip(number(watch));
                let (hash, watch) = numbers.ok_or("a watched key without its numbers")?;
                let items = databases.get_mut(database as usize);
                items.watched.add(hash, watch);
            }
            _ => {
                let count = args.len();
                return Err(format!(
                    "{count} words that are no item here, from {} on",
                    shown(args[0])
                ));
            }
        }
    }
    Ok(())
}

/// Sets the version of the log's contents and the time of day, which only snapshots of version 2 and later have.
fn set_version(clock: &mut Clock, words: &[&[u8]]) -> Result<(), String> {
    let version = number(words[0]).ok_or("a version without eight bytes")?;
    let known = u32::try_from(version).ok();
    let known = known.filter(|known| (FIRST_VERSION + 1..=LATEST_VERSION).contains(known));
    clock.switch(known.ok_or_else(|| unknown_version(version))?);
    let [_, day_ms] = *words else {
        return Err(format!("a time of {} words", words.len()));
    };
    clock.set_day(number(day_ms).ok_or("a time of day without eight bytes")?);
    Ok(())
}

fn add_key(
    items: &mut Items,
    key: &[u8],
    value_bytes: usize,
    end: &[u8],
    item: impl FnOnce(Option<u64>) -> Item,
) -> Result<(), String> {
    if key.len().max(value_bytes) > MAX_VALUE_BYTES {
        return Err(format!(
            "a key or a value of more than {MAX_VALUE_BYTES} bytes: {}",
            shown(key)
        ));
    }
    let end_ms = match (end, number(end)) {
        (b"", _) => None,
        (_, Some(end_ms)) => Some(end_ms),
        (_, None) => return Err(format!("an end without eight bytes, of key {}", shown(key))),
    };
    let place = items.kept(key);
    if !items.is_last(&place) {
        return Err(format!(
            "key {} is there twice, or not in order",
            shown(key)
        ));
    }
    items.put(&place, item(end_ms));
    Ok(())
}

fn number(bytes: &[u8]) -> Option<u64> {
    bytes.try_into().ok().map(u64::from_le_bytes)
}

/// The beginning of received bytes as text, for an error message.
fn shown(text: &[u8]) -> String {
    format!("{:?}", String::from_utf8_lossy(&text[..text.len().min(40)]))
}

#[cfg(test)]
mod tests {
    use crate::redis::keyspace::clock::{Clock, LATEST_VERSION};
    use crate::redis::{Keyspace, pack};

    #[test]
    fn a_switched_clock_comes_back_from_a_snapshot() {
        for (ms, day_ms) in [(5_000, 9_000), (9_000, 5_000)] {
            let mut clock = Clock::default();
            clock.go_on(ms);
            clock.switch(LATEST_VERSION);
            clock.set_day(day_ms);
            let mut keyspace = Keyspace::new(7);
            keyspace.set_clock(clock);
            let frozen = keyspace.freeze();
            assert_eq!(frozen.since_1970_ms(ms + 10), day_ms + 10);
            let mut other = Keyspace::new(0);
            other
                .take_in(&frozen.part(0, 1_000).0)
                .expect("it was frozen here");
            assert_eq!(other.clock(), clock);
        }
    }

    #[test]
    fn a_snapshot_of_a_later_version_is_refused_by_name() {
        let later = u64::from(LATEST_VERSION) + 1;
        let mut item = Vec::new();
        pack(
            &[b"t", &[1; 8], &[0; 8], &later.to_le_bytes(), b"more"],
            &mut item,
        );
        let refused = Keyspace::new(0).take_in(&item);
        let refused = refused.expect_err("a later version");
        assert!(refused.starts_with("this has version 4 of"), "{refused}");
    }
}
