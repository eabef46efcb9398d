//! Encodes the *items* that are stored on disk, such as log entries. Each frame (checksummed block) of a file holds a
//! sequence of items.
//!
//! An item is a tag byte followed by its fields. Numbers are LEB128 varints. That is postcard's encoding of `Item`,
//! so the order of its variants and fields is part of the disk format. This module must treat the contents of entries
//! and snapshots as opaque bytes.

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

/// The state besides the log that a replica must never forget.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HardState {
    pub term: u64,
    /// The replica that got this replica's vote in the current term; `None` if it has not voted.
    #[serde(serialize_with = "write_vote", deserialize_with = "read_vote")]
    pub vote: Option<u16>,
    /// A random number that changes whenever the replica loses its stored state, so that peers can detect the loss.
    pub incarnation: u32,
}

/// One record in a file, such as a log entry or a part of a snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Item<'a> {
    /// No item has the tag 0, so that zeros cannot be read as items.
    Invalid(Never),
    /// The owner of the directory. This is the first item in the directory's header file.
    Owner {
        #[serde(with = "postcard::fixint::le")]
        cluster: u128,
        replica: u16,
    },
    /// The beginning of a log segment. Always its first item.
    Begin {
        segment: u64,
        /// The length of the previous segment, in bytes.
        previous_bytes: u64,
        /// An upper bound for the log's last index when this segment was created. Once a snapshot covers this index,
        /// the earlier segments can be deleted.
        last_index: u64,
    },
    /// The new hard state, which replaces the previous one.
    HardState(HardState),
    /// An instruction to discard all entries after this index.
    TruncateAfter(u64),
    /// An entry of the log. It replaces an existing entry at its index, and invalidates all later entries.
    Entry {
        index: u64,
        term: u64,
        #[serde(serialize_with = "write_bytes")]
        bytes: &'a [u8],
    },
    /// The beginning of a snapshot. Always its first item.
    Snapshot {
        /// The index of the last entry that the snapshot covers.
        index: u64,
        /// The term of the last entry that the snapshot covers.
        term: u64,
        /// The application's metadata for the snapshot, as opaque bytes.
        #[serde(serialize_with = "write_bytes")]
        extra: &'a [u8],
    },
    /// A part of a snapshot.
    Piece(#[serde(serialize_with = "write_bytes")] &'a [u8]),
    /// The end of a snapshot. Always its last item.
    End {
        /// The total length of the snapshot's pieces, in bytes.
        bytes: u64,
        /// The sequence number of the first log frame (checksummed block) from which recovery reads entries. The
        /// snapshot replaces the entries in all earlier frames.
        log_from: u64,
    },
    /// A piece of metadata, stored in a numbered slot. It replaces the slot's previous value.
    Metadata {
        key: u8,
        #[serde(serialize_with = "write_bytes")]
        bytes: &'a [u8],
    },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Never {}

impl Item<'_> {
    /// Appends the encoded item to the body of a frame.
    pub(super) fn write(&self, to: &mut Vec<u8>) {
        postcard::serialize_with_flavor(self, to).expect("writing to memory cannot fail");
    }
}

/// Writes the bytes in one piece. By default, serde would write them one at a time, with the same result.
fn write_bytes<S: Serializer>(bytes: &[u8], to: S) -> Result<S::Ok, S::Error> {
    to.serialize_bytes(bytes)
}

/// Writes the ID plus 1, or 0 if the replica has not voted.
fn write_vote<S: Serializer>(vote: &Option<u16>, to: S) -> Result<S::Ok, S::Error> {
    to.serialize_u32(vote.map_or(0, |id| u32::from(id) + 1))
}

fn read_vote<'de, D: Deserializer<'de>>(from: D) -> Result<Option<u16>, D::Error> {
    u32::deserialize(from)?.checked_sub(1).map(u16::try_from).transpose().map_err(de::Error::custom)
}

/// A reader for the items in the body of a frame.
#[derive(Debug)]
pub(super) struct Items<'a> {
    body: &'a [u8],
    at: usize,
}

impl<'a> Items<'a> {
    /// Starts reading at the first item in `body`.
    pub(super) fn of(body: &'a [u8]) -> Items<'a> {
        Items { body, at: 0 }
    }

    /// The number of bytes that have been read.
    pub(super) fn position(&self) -> usize {
        self.at
    }

    /// Reads the next item. Returns `None` at the end of the body.
    ///
    /// # Errors
    ///
    /// If the item is invalid.
    pub(super) fn next(&mut self) -> Result<Option<Item<'a>>, String> {
        let Some(&kind) = self.body.get(self.at) else {
            return Ok(None);
        };
        let (item, rest) = postcard::take_from_bytes(&self.body[self.at..])
            .map_err(|error| format!("an item of kind {kind} that cannot be decoded: {error}"))?;
        self.at = self.body.len() - rest.len();
        Ok(Some(item))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn all() -> Vec<Item<'static>> {
        let state = HardState { term: u64::MAX, vote: Some(u16::MAX), incarnation: u32::MAX };
        vec![
            Item::Owner { cluster: u128::MAX - 5, replica: 0xABCD },
            Item::Begin { segment: 1, previous_bytes: 127, last_index: 128 },
            Item::HardState(HardState::default()),
            Item::HardState(state),
            Item::TruncateAfter(300),
            Item::Entry { index: 1 << 63, term: 16_383, bytes: b"what it says" },
            Item::Snapshot { index: 4, term: 2, extra: b"12 s" },
            Item::Piece(b""),
            Item::End { bytes: 16_384, log_from: 0 },
            Item::Metadata { key: 255, bytes: b"who the others are" },
        ]
    }

    #[test]
    fn the_page_of_the_format_lists_each_kind_with_its_number() {
        let page = include_str!("../../../docs/code/disk-format.md").replace(' ', "");
        for item in all() {
            let mut bytes = Vec::new();
            item.write(&mut bytes);
            let shown = format!("{item:?}").to_lowercase();
            let name = shown.split([' ', '(']).next().expect("a name");
            let row = format!("\n|{}{name}|", bytes[0]);
            assert!(page.contains(&row), "{name} has the number {}", bytes[0]);
        }
    }

    #[test]
    fn items_have_the_bytes_that_the_page_of_the_format_describes() {
        let expected: [&[u8]; 10] = [
            b"\x01\xfa\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xcd\xd7\x02",
            b"\x02\x01\x7f\x80\x01",
            b"\x03\0\0\0",
            b"\x03\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01\x80\x80\x04\xff\xff\xff\xff\x0f",
            b"\x04\xac\x02",
            b"\x05\x80\x80\x80\x80\x80\x80\x80\x80\x80\x01\xff\x7f\x0cwhat it says",
            b"\x06\x04\x02\x0412 s",
            b"\x07\0",
            b"\x08\x80\x80\x01\0",
            b"\x09\xff\x12who the others are",
        ];
        for (item, expected) in all().iter().zip(expected) {
            let mut bytes = Vec::new();
            item.write(&mut bytes);
            assert_eq!(bytes, expected, "{item:?}");
        }
    }

    #[test]
    fn items_are_read_back() {
        let mut body = Vec::new();
        all().iter().for_each(|item| item.write(&mut body));
        let mut items = Items::of(&body);
        for item in all() {
            assert_eq!(items.next(), Ok(Some(item)));
        }
        assert_eq!(items.next(), Ok(None));
        assert_eq!(items.position(), body.len());
    }

    #[test]
    fn items_that_end_early_are_refused() {
        for item in all() {
            let mut body = Vec::new();
            item.write(&mut body);
            for length in 1..body.len() {
                assert!(Items::of(&body[..length]).next().is_err(), "{item:?}");
            }
        }
    }

    #[test]
    fn what_no_item_can_be_is_refused() {
        let bad: [&[u8]; 7] = [
            &[0],
            &[0, 0, 0],
            // A vote for replica 2^16, and the incarnation 2^32.
            &[3, 1, 0x81, 0x80, 4, 1],
            &[3, 1, 1, 0x80, 0x80, 0x80, 0x80, 0x10],
            &[99, 1, 2, 3],
            // Numbers with more than 64 bits: one with 71 and one with 65.
            &[4, 255, 255, 255, 255, 255, 255, 255, 255, 255, 255, 1],
            &[4, 255, 255, 255, 255, 255, 255, 255, 255, 255, 2],
        ];
        for body in bad {
            assert!(Items::of(body).next().is_err(), "{body:?}");
        }
    }
}
