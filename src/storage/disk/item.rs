//! Encodes the *items* that are stored on disk, such as log entries. Each frame (checksummed block) of a file holds a
//! sequence of items.
//!
//! An item is a tag byte followed by its fields. Numbers are LEB128 varints. This module must treat the contents of
//! entries and snapshots as opaque bytes.

/// The state besides the log that a replica must never forget.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HardState {
    pub term: u64,
    /// The replica that got this replica's vote in the current term; `None` if it has not voted.
    pub vote: Option<u16>,
    /// A random number that changes whenever the replica loses its stored state, so that peers can detect the loss.
    pub incarnation: u32,
}

/// One record in a file, such as a log entry or a part of a snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Item<'a> {
    /// The owner of the directory. This is the first item in the directory's header file.
    Owner { cluster: u128, replica: u16 },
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
    Entry { index: u64, term: u64, bytes: &'a [u8] },
    /// The beginning of a snapshot. Always its first item.
    Snapshot {
        /// The index of the last entry that the snapshot covers.
        index: u64,
        /// The term of the last entry that the snapshot covers.
        term: u64,
        /// The application's metadata for the snapshot, as opaque bytes.
        extra: &'a [u8],
    },
    /// A part of a snapshot.
    Piece(&'a [u8]),
    /// The end of a snapshot. Always its last item.
    End {
        /// The total length of the snapshot's pieces, in bytes.
        bytes: u64,
        /// The sequence number of the first log frame (checksummed block) from which recovery reads entries. The
        /// snapshot replaces the entries in all earlier frames.
        log_from: u64,
    },
    /// A piece of metadata, stored in a numbered slot. It replaces the slot's previous value.
    Metadata { key: u8, bytes: &'a [u8] },
}

const OWNER: u8 = 1;
const BEGIN: u8 = 2;
const HARD_STATE: u8 = 3;
const TRUNCATE_AFTER: u8 = 4;
const ENTRY: u8 = 5;
const SNAPSHOT: u8 = 6;
const PIECE: u8 = 7;
const END: u8 = 8;
const METADATA: u8 = 9;

impl Item<'_> {
    /// Appends the encoded item to the body of a frame.
    pub(super) fn write(&self, to: &mut Vec<u8>) {
        match *self {
            Item::Owner { cluster, replica } => {
                to.push(OWNER);
                to.extend_from_slice(&cluster.to_le_bytes());
                write_number(u64::from(replica), to);
            }
            Item::Begin { segment, previous_bytes, last_index } => {
                to.push(BEGIN);
                write_number(segment, to);
                write_number(previous_bytes, to);
                write_number(last_index, to);
            }
            Item::HardState(state) => {
                to.push(HARD_STATE);
                write_number(state.term, to);
                // 0 means that the replica has not voted.
                write_number(state.vote.map_or(0, |id| u64::from(id) + 1), to);
                write_number(u64::from(state.incarnation), to);
            }
            Item::TruncateAfter(index) => {
                to.push(TRUNCATE_AFTER);
                write_number(index, to);
            }
            Item::Entry { index, term, bytes } => {
                to.push(ENTRY);
                write_number(index, to);
                write_number(term, to);
                write_bytes(bytes, to);
            }
            Item::Snapshot { index, term, extra } => {
                to.push(SNAPSHOT);
                write_number(index, to);
                write_number(term, to);
                write_bytes(extra, to);
            }
            Item::Piece(bytes) => {
                to.push(PIECE);
                write_bytes(bytes, to);
            }
            Item::End { bytes, log_from } => {
                to.push(END);
                write_number(bytes, to);
                write_number(log_from, to);
            }
            Item::Metadata { key, bytes } => {
                to.push(METADATA);
                to.push(key);
                write_bytes(bytes, to);
            }
        }
    }
}

fn write_number(mut number: u64, to: &mut Vec<u8>) {
    while number >= 0x80 {
        to.push(number as u8 | 0x80);
        number >>= 7;
    }
    to.push(number as u8);
}

fn write_bytes(bytes: &[u8], to: &mut Vec<u8>) {
    write_number(bytes.len() as u64, to);
    to.extend_from_slice(bytes);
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
        self.at += 1;
        let item = match kind {
            OWNER => Item::Owner {
                cluster: u128::from_le_bytes(self.take(16)?.try_into().expect("16 bytes")),
                replica: self.narrow_number()?,
            },
            BEGIN => {
                Item::Begin { segment: self.number()?, previous_bytes: self.number()?, last_index: self.number()? }
            }
            HARD_STATE => Item::HardState(HardState {
                term: self.number()?,
                vote: match self.narrow_number::<u32>()?.checked_sub(1) {
                    None => None,
                    Some(id) => Some(u16::try_from(id).map_err(|_| too_large(u64::from(id)))?),
                },
                incarnation: self.narrow_number()?,
            }),
            TRUNCATE_AFTER => Item::TruncateAfter(self.number()?),
            ENTRY => Item::Entry { index: self.number()?, term: self.number()?, bytes: self.bytes()? },
            SNAPSHOT => Item::Snapshot { index: self.number()?, term: self.number()?, extra: self.bytes()? },
            PIECE => Item::Piece(self.bytes()?),
            END => Item::End { bytes: self.number()?, log_from: self.number()? },
            METADATA => Item::Metadata { key: self.take(1)?[0], bytes: self.bytes()? },
            _ => return Err(format!("an item of unknown kind {kind}")),
        };
        Ok(Some(item))
    }

    fn take(&mut self, length: usize) -> Result<&'a [u8], String> {
        let rest = &self.body[self.at..];
        let bytes = rest.get(..length).ok_or_else(|| {
            let left = rest.len();
            format!("an item needs {length} more bytes, but its frame has only {left}")
        })?;
        self.at += length;
        Ok(bytes)
    }

    fn number(&mut self) -> Result<u64, String> {
        let mut number = 0;
        for position in 0..10 {
            let byte = self.take(1)?[0];
            let bits = u64::from(byte & 0x7F);
            if position == 9 && bits > 1 {
                break;
            }
            number |= bits << (7 * position);
            if byte < 0x80 {
                return Ok(number);
            }
        }
        Err("a number of more than 64 bits".to_owned())
    }

    fn narrow_number<N: TryFrom<u64>>(&mut self) -> Result<N, String> {
        let number = self.number()?;
        N::try_from(number).map_err(|_| too_large(number))
    }

    fn bytes(&mut self) -> Result<&'a [u8], String> {
        let length = self.narrow_number()?;
        self.take(length)
    }
}

fn too_large(number: u64) -> String {
    format!("the number {number}, which is too large for its field")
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
        let bad: [&[u8]; 4] = [
            &[0],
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
