//! Flow control on a [reliable link](crate::consensus::Consensus::rely_on_links): the appends that a follower has been
//! sent and has not acknowledged.

use std::collections::VecDeque;

use crate::consensus::options::Limits;
use crate::consensus::types::Index;

/// The size of the window, in full appends. One can travel while the follower stores another.
const FULL_APPENDS: usize = 2;
/// The least size of the window, however small appends are. A follower stores at most one window with each sync.
const MIN_BYTES: usize = 64 << 10;
/// The maximum number of unacknowledged appends, however small.
const MAX_APPENDS: usize = 1_024;

#[derive(Clone, Debug, Default)]
pub(crate) struct Window {
    /// The last index and the size of each append, oldest first.
    appends: VecDeque<(Index, usize)>,
    bytes: usize,
}

impl Window {
    pub(crate) fn has_room(&self, limits: &Limits) -> bool {
        let size = limits.max_append_bytes.saturating_mul(FULL_APPENDS);
        self.appends.is_empty() || self.appends.len() < MAX_APPENDS && self.bytes < size.max(MIN_BYTES)
    }

    pub(crate) fn note_sent(&mut self, end: Index, bytes: usize) {
        self.appends.push_back((end, bytes));
        self.bytes += bytes;
    }

    pub(crate) fn note_matched(&mut self, index: Index) {
        while let Some((_, bytes)) = self.appends.pop_front_if(|(end, _)| *end <= index) {
            self.bytes -= bytes;
        }
    }
}
