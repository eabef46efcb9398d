//! The clients that have sent `MONITOR`, and the lines that are held back from them.

use std::collections::{BTreeSet, VecDeque};

use smallvec::SmallVec;

use super::client::HasRun;
use crate::member::Viewers;
use leasekv::consensus::Time;

#[derive(Debug, Default)]
pub(crate) struct Monitors {
    /// The IDs of their connections.
    pub(super) ids: BTreeSet<u64>,
    /// The indices of those that are to be closed, because they have missed a line.
    pub(super) slow: BTreeSet<usize>,
    /// The lines of unanswered transactions, and those behind them.
    pub(super) held: VecDeque<Lines>,
    pub(super) held_bytes: usize,
}

/// The line of a request or a call, or the lines of a transaction.
#[derive(Debug)]
pub(super) struct Lines {
    pub(super) texts: SmallVec<[Vec<u8>; 1]>,
    pub(super) viewers: Viewers,
    /// The ID of the connection that has sent the request. If that is a monitor, it has the line already.
    pub(super) sender: Option<u64>,
    /// For a transaction: the outcome, and the time of `EXEC`.
    pub(super) transaction: Option<(HasRun, Time)>,
}

impl Lines {
    pub(super) fn bytes(&self) -> usize {
        size_of::<Lines>() + self.texts.iter().map(Vec::len).sum::<usize>()
    }
}

impl Monitors {
    #[inline]
    pub(crate) fn are_present(&self) -> bool {
        !self.ids.is_empty()
    }

    pub(crate) fn remove(&mut self, id: u64, index: usize) {
        self.ids.remove(&id);
        self.slow.remove(&index);
    }
}
