//! Flow control for a snapshot on a [reliable link](crate::consensus::Consensus::rely_on_links).
//!
//! The leader serves nobody while it encodes a part, so parts are small. Many are in flight, so that a distant follower
//! still gets as much as a full append in each round trip.

use std::collections::VecDeque;

use crate::consensus::message::{SnapshotPart, SnapshotResponse};
use crate::consensus::options::Limits;
use crate::consensus::time::Time;

/// Encoding this many bytes of short keys takes about a millisecond.
const MAX_PART_BYTES: usize = 64 << 10;
/// Parts are smaller if fewer than this would fit into the pipeline.
const MIN_PARTS: usize = 4;
/// The maximum number of unacknowledged parts, however small.
const MAX_PARTS: usize = 1_024;

#[derive(Clone, Copy, Debug)]
pub(in crate::consensus) struct SentPart {
    pub(in crate::consensus) end: u64,
    pub(in crate::consensus) sent_at: Time,
    bytes: usize,
    is_last: bool,
}

#[derive(Clone, Debug)]
pub(in crate::consensus) struct Pipeline {
    /// The unacknowledged parts, oldest first.
    pub(in crate::consensus) parts: VecDeque<SentPart>,
    max_bytes: usize,
}

impl Pipeline {
    pub(in crate::consensus) fn new(limits: &Limits) -> Pipeline {
        Pipeline { parts: VecDeque::new(), max_bytes: limits.max_append_bytes }
    }

    pub(in crate::consensus) fn part_bytes(&self) -> usize {
        MAX_PART_BYTES.min(self.max_bytes / MIN_PARTS)
    }

    /// The position after the last item in flight.
    pub(in crate::consensus) fn end(&self) -> Option<u64> {
        self.parts.back().map(|part| part.end)
    }

    /// Whether a further part exists, and may be sent without waiting for a response.
    pub(in crate::consensus) fn takes_part(&self) -> bool {
        let bytes: usize = self.parts.iter().map(|part| part.bytes).sum();
        let has_room = bytes + self.part_bytes() <= self.max_bytes && self.parts.len() < MAX_PARTS;
        has_room && !self.parts.back().is_some_and(|part| part.is_last)
    }

    pub(in crate::consensus) fn note_sent(&mut self, part: &SnapshotPart) {
        let SnapshotPart { end, sent_at, .. } = *part;
        self.parts.push_back(SentPart { end, sent_at, bytes: part.items.len(), is_last: part.whole.is_some() });
    }

    /// Removes the parts that the follower has. Returns whether the others are lost, and then removes them too.
    ///
    /// Messages arrive in order, so a part is lost if the follower lacks it when it answers a later message. It ignores
    /// all parts after a gap. Its responses to those echo times before the resent parts, so they cause no second resend.
    pub(in crate::consensus) fn note_response(&mut self, response: &SnapshotResponse) -> bool {
        self.parts.retain(|part| part.is_last || part.end > response.have);
        let is_lost = self.parts.front().is_some_and(|part| part.sent_at < response.sent_at);
        if is_lost {
            self.parts.clear();
        }
        is_lost
    }
}
