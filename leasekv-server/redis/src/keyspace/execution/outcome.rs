//! An *outcome*: the writes that a [trial](super::trial) has run, encoded for the log.
//!
//! An outcome can be too large for one log entry, so it is cut into *parts*, also in the middle of a command. Each part
//! is an entry. The keyspace collects the parts, and the entry with the last one runs all commands at once.

use std::sync::Arc;

use crate::packed::pack_in_pieces;

/// The length of each part but the last, in bytes.
pub const PART_BYTES: usize = 1 << 20;

/// An outcome that a trial is writing.
#[derive(Debug)]
pub(super) struct OutcomeWriter {
    /// Never empty. All parts but the last are full.
    parts: Vec<Vec<u8>>,
    part_bytes: usize,
}

impl OutcomeWriter {
    pub(super) fn new(part_bytes: usize) -> OutcomeWriter {
        OutcomeWriter { parts: vec![Vec::new()], part_bytes }
    }

    pub(super) fn len(&self) -> usize {
        (self.parts.len() - 1) * self.part_bytes + self.parts.last().map_or(0, Vec::len)
    }

    pub(super) fn push(&mut self, args: &[&[u8]]) {
        pack_in_pieces(args, |mut piece| {
            loop {
                let last = self.parts.last_mut().expect("there is always a part");
                let (fitting, rest) = piece.split_at(piece.len().min(self.part_bytes - last.len()));
                last.extend_from_slice(fitting);
                if rest.is_empty() {
                    return;
                }
                self.parts.push(Vec::with_capacity(self.part_bytes));
                piece = rest;
            }
        });
    }

    pub(super) fn truncate(&mut self, len: usize) {
        let full = len.saturating_sub(1) / self.part_bytes;
        self.parts.truncate(full + 1);
        self.parts[full].truncate(len - full * self.part_bytes);
    }

    pub(super) fn to_vec(&self) -> Vec<u8> {
        self.parts.concat()
    }

    pub(super) fn into_parts(self) -> Vec<Vec<u8>> {
        self.parts
    }
}

/// A part of an outcome. It shares the memory of its log entry.
#[derive(Clone, Debug)]
pub struct Part {
    entry: Arc<[u8]>,
    start: usize,
}

impl Part {
    /// The part that is in `entry` from position `start` on.
    pub fn new(entry: Arc<[u8]>, start: usize) -> Part {
        Part { entry, start }
    }

    pub fn bytes(&self) -> &[u8] {
        &self.entry[self.start..]
    }
}
