//! An immutable copy of the store, and its text format in snapshots.
//!
//! The text has two sections:
//! - The hashes of recently applied requests, oldest first. Each is written as `a` and 16 hexadecimal digits.
//! - The key-value pairs, sorted by the key's hash. `foo` = `hello` is written as `p3:5:foohello`, where 3 and 5 are
//!   lengths in bytes.
//!
//! Replicas in the same state produce the same text.

use std::fmt::Write;

use super::chunks::ChunkMap;
use super::command::{Put, escaped_size_bound};
use crate::consensus::snapshot::SnapshotState;

/// An immutable copy of the store.
#[derive(Debug)]
pub(super) struct FrozenStore {
    request_hashes: Vec<u64>,
    latest: ChunkMap,
}

/// One record in a serialized snapshot of the store.
#[derive(Debug)]
pub(super) enum Item<'a> {
    /// The hash of a recently applied request, used to detect duplicates.
    RequestHash(u64),
    /// A key and its value.
    Pair(&'a str, &'a str),
}

impl FrozenStore {
    pub(super) fn new(latest: &ChunkMap, request_hashes: impl Iterator<Item = u64>) -> FrozenStore {
        FrozenStore { request_hashes: request_hashes.collect(), latest: latest.clone() }
    }
}

impl SnapshotState for FrozenStore {
    fn item_count(&self) -> u64 {
        (self.request_hashes.len() + self.latest.len()) as u64
    }

    fn free_some(&mut self) -> bool {
        self.latest.free_some()
    }

    fn encode_part(&self, start: u64, max_bytes: usize) -> (Vec<u8>, u64) {
        let start = usize::try_from(start).unwrap_or(usize::MAX);
        let mut part = Part { text: String::new(), bytes: 0, max_bytes };
        let mut end = start;
        let mut item = String::new();
        let request_hashes = self.request_hashes.iter().skip(start);
        for request_hash in request_hashes {
            item.clear();
            write!(item, "a{request_hash:016x}").expect("writing to a string cannot fail");
            if !part.add(&item) {
                return (part.text.into_bytes(), end as u64);
            }
            end += 1;
        }
        for put in self.latest.iter_from(end.saturating_sub(self.request_hashes.len())) {
            let Put { key, value, .. } = &**put;
            item.clear();
            write!(item, "p{}:{}:{key}{value}", key.len(), value.len()).expect("writing to a string cannot fail");
            if !part.add(&item) {
                break;
            }
            end += 1;
        }
        (part.text.into_bytes(), end as u64)
    }
}

/// A size-limited piece of a snapshot's text. It is filled with whole items: request hashes and key-value pairs.
struct Part {
    text: String,
    bytes: usize,
    max_bytes: usize,
}

impl Part {
    /// Appends the encoded `item` if the text then stays within `max_bytes`, and returns whether it did. The first item
    /// is always appended, whatever its size.
    fn add(&mut self, item: &str) -> bool {
        let bytes = escaped_size_bound(item);
        let has_room = self.text.is_empty() || self.bytes + bytes <= self.max_bytes;
        if has_room {
            self.text.push_str(item);
            self.bytes += bytes;
        }
        has_room
    }
}

/// Parses a snapshot's text into request hashes and key-value pairs. Stops after the first error.
pub(super) fn parse_items(text: &str) -> impl Iterator<Item = Result<Item<'_>, String>> {
    let mut rest = text;
    std::iter::from_fn(move || {
        if rest.is_empty() {
            return None;
        }
        let Some((item, after)) = parse_item(rest) else {
            let what: String = rest.chars().take(40).collect();
            rest = "";
            return Some(Err(format!("invalid snapshot item: {what:?}")));
        };
        rest = after;
        Some(Ok(item))
    })
}

/// Parses the first item, and returns it with the remaining text.
fn parse_item(text: &str) -> Option<(Item<'_>, &str)> {
    if let Some(rest) = text.strip_prefix('a') {
        let (digits, rest) = rest.split_at_checked(16)?;
        let request_hash = u64::from_str_radix(digits, 16).ok()?;
        return Some((Item::RequestHash(request_hash), rest));
    }
    let rest = text.strip_prefix('p')?;
    let (key_bytes, rest) = rest.split_once(':')?;
    let (value_bytes, rest) = rest.split_once(':')?;
    let (key, rest) = rest.split_at_checked(key_bytes.parse().ok()?)?;
    let (value, rest) = rest.split_at_checked(value_bytes.parse().ok()?)?;
    Some((Item::Pair(key, value), rest))
}
