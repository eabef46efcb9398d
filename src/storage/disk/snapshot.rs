//! Snapshot files. A snapshot is written to a temporary file, synced, and then renamed. So a crash never leaves a
//! half-written file under the final name.
//!
//! The file is a series of checksummed frames: the metadata, then the chunks of data, then an end marker.

use super::access::{Access, Handle};
use super::errors::{Damage, Failure, OpenError};
use super::files::Files;
use super::frame::{self, FrameOwner};
use super::item::{Item, Items};
use super::names;
use super::recovered::{MAX_EXTRA_BYTES, RecoveredItem, SnapshotMeta, Visitor};

/// The number of bytes that are written between two syncs, so that no sync takes long.
const SYNC_EVERY_BYTES: u64 = 4 << 20;
/// The minimum number of bytes to request in each read from the file.
const READ_BYTES: usize = 1 << 20;

/// A snapshot that is being written.
#[derive(Debug)]
pub(super) struct SnapshotWriter<File> {
    file: Handle<File>,
    /// The index of the last entry that the snapshot covers.
    pub(super) index: u64,
    /// The length of the file, in bytes.
    length: u64,
    /// The number of frames in the file.
    frames: u64,
    /// The size of the snapshot's data without framing, in bytes.
    bytes: u64,
    /// The length of the file at its last sync, in bytes.
    synced: u64,
    buffer: Vec<u8>,
}

impl<File> SnapshotWriter<File> {
    /// Begins a snapshot.
    ///
    /// # Panics
    ///
    /// If `meta.extra` is longer than [`MAX_EXTRA_BYTES`].
    pub(super) fn begin<F: Files<File = File>>(access: &mut Access<F>, meta: &SnapshotMeta) -> Result<Self, Failure> {
        assert!(meta.extra.len() <= MAX_EXTRA_BYTES);
        let file = access.create(&temporary(meta.index))?;
        let mut snapshot =
            SnapshotWriter { file, index: meta.index, length: 0, frames: 0, bytes: 0, synced: 0, buffer: Vec::new() };
        let item = Item::Snapshot { index: meta.index, term: meta.term, extra: &meta.extra };
        snapshot.append(access, &item)?;
        Ok(snapshot)
    }

    /// Appends the next chunk of the snapshot's data to the file.
    pub(super) fn add<F: Files<File = File>>(&mut self, access: &mut Access<F>, piece: &[u8]) -> Result<(), Failure> {
        self.append(access, &Item::Piece(piece))?;
        self.bytes += piece.len() as u64;
        if self.length - self.synced >= SYNC_EVERY_BYTES {
            access.sync(&mut self.file)?;
            self.synced = self.length;
        }
        Ok(())
    }

    pub(super) fn is_synced(&self) -> bool {
        self.synced == self.length
    }

    /// Makes the snapshot durable and gives the file its final name.
    pub(super) fn end<F: Files<File = File>>(mut self, access: &mut Access<F>, log_from: u64) -> Result<(), Failure> {
        let bytes = self.bytes;
        self.append(access, &Item::End { bytes, log_from })?;
        let name = names::snapshot(self.index);
        access.sync(&mut self.file)?;
        access.rename(&temporary(self.index), &name)
    }

    fn append<F: Files<File = File>>(&mut self, access: &mut Access<F>, item: &Item<'_>) -> Result<(), Failure> {
        frame::begin(&mut self.buffer);
        item.write(&mut self.buffer);
        self.frames += 1;
        let owner = FrameOwner::Snapshot(self.index);
        frame::seal(&mut self.buffer, owner, self.length, self.frames);
        access.write(&mut self.file, self.length, &self.buffer)?;
        self.length += self.buffer.len() as u64;
        Ok(())
    }
}

/// The name of a snapshot's file while it is being written.
pub(super) fn temporary(index: u64) -> String {
    names::temporary(&names::snapshot(index))
}

/// A snapshot's metadata, as read from the start and the end of its file.
#[derive(Debug)]
pub(super) struct SnapshotInfo {
    pub(super) meta: SnapshotMeta,
    /// The size of the snapshot's data without framing, in bytes.
    pub(super) bytes: u64,
    /// The sequence number of the first log frame (checksummed block) from which recovery reads entries. The snapshot
    /// replaces the entries in all earlier frames.
    pub(super) log_from: u64,
}

/// Reads the snapshot that covers the log through `index`, and passes its contents to `visit`.
///
/// # Errors
///
/// If the snapshot cannot be read or is damaged.
pub(super) fn read<F: Files>(access: &Access<F>, index: u64, visit: Visitor<'_>) -> Result<SnapshotInfo, OpenError> {
    let name = names::snapshot(index);
    let mut reader = SnapshotReader { access, name: &name, bytes: Vec::new(), at: 0, offset: 0 };
    let mut meta = None;
    let mut bytes = 0;
    for number in 1.. {
        let offset = reader.offset;
        let damage = |found: String| Damage::new(access.display_path(&name), offset, found);
        let item = reader.next_item(index, number)?.map_err(damage)?;
        match (item, &meta) {
            (Item::Snapshot { index: its, term, extra }, None) if its == index => {
                let extra = extra.to_vec();
                let meta = meta.insert(SnapshotMeta { index, term, extra });
                visit(RecoveredItem::Snapshot(meta)).map_err(damage)?;
            }
            (Item::Piece(piece), Some(_)) => {
                bytes += piece.len() as u64;
                visit(RecoveredItem::Piece(piece)).map_err(damage)?;
            }
            (Item::End { bytes: its, log_from }, Some(_)) if its == bytes => {
                return match reader.is_at_end()? {
                    true => Ok(SnapshotInfo {
                        meta: meta.expect("a snapshot's metadata precedes its end"),
                        bytes,
                        log_from,
                    }),
                    false => Err(damage("data after the end of the snapshot".to_owned()).into()),
                };
            }
            (Item::End { bytes: its, .. }, _) => {
                let found = format!("the snapshot should have {its} bytes, but ends after {bytes}");
                return Err(damage(found).into());
            }
            _ => {
                let found = "an unexpected item in a snapshot";
                return Err(damage(found.to_owned()).into());
            }
        }
    }
    unreachable!("the range of frame numbers is unbounded")
}

/// A buffered reader for a snapshot's file. Only the section in `bytes` is in memory.
struct SnapshotReader<'a, F> {
    access: &'a Access<F>,
    name: &'a str,
    bytes: Vec<u8>,
    /// The read position in `bytes`.
    at: usize,
    /// The read position in the file.
    offset: usize,
}

impl<F: Files> SnapshotReader<'_, F> {
    /// Reads until `length` unprocessed bytes are in memory, or the file ends.
    fn fill(&mut self, length: usize) -> Result<(), Failure> {
        if self.bytes.len() - self.at >= length {
            return Ok(());
        }
        self.bytes.drain(..self.at);
        self.at = 0;
        let missing = (length - self.bytes.len()).max(READ_BYTES);
        let next = self.offset + self.bytes.len();
        let more = self.access.read_part(self.name, next, missing)?;
        self.bytes.extend_from_slice(&more);
        Ok(())
    }

    /// Reads the next frame (a checksummed block) and decodes its content. The frame must have the sequence number
    /// `number`. The outer error is an I/O failure; the inner error means corrupt data.
    fn next_item(&mut self, index: u64, number: u64) -> Result<Result<Item<'_>, String>, Failure> {
        let (owner, offset) = (FrameOwner::Snapshot(index), self.offset);
        self.fill(frame::OVERHEAD_BYTES)?;
        if let Some(length) = frame::length(&self.bytes[self.at..], owner, offset) {
            self.fill(length)?;
        }
        let rest = &self.bytes[self.at..];
        Ok(match frame::read_from_rest(rest, owner, offset, Some(number)) {
            Ok(Some(frame)) => {
                self.at += frame.end() - offset;
                self.offset = frame.end();
                only_item(&rest[frame.body.start - offset..frame.body.end - offset])
            }
            Ok(None) => Err("no data, or only zeros, before the end of the snapshot".to_owned()),
            Err(fault) => Err(fault.found),
        })
    }

    /// Whether the end of the file is reached.
    fn is_at_end(&mut self) -> Result<bool, Failure> {
        self.fill(1)?;
        Ok(self.at == self.bytes.len())
    }
}

fn only_item(body: &[u8]) -> Result<Item<'_>, String> {
    let mut items = Items::of(body);
    match (items.next()?, items.next()?) {
        (Some(item), None) => Ok(item),
        _ => Err("a snapshot frame that does not have exactly one item".to_owned()),
    }
}
