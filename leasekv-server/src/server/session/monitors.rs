//! The clients that have sent `MONITOR`, and the output that is queued for them. `commands::monitor` explains why lines
//! are queued.

use std::collections::{BTreeSet, VecDeque};

use smallvec::SmallVec;

use super::client::HasRun;
use crate::member::Viewers;
use leasekv::consensus::Time;

#[derive(Debug, Default)]
pub(crate) struct Monitors {
    /// The connection IDs of the monitors.
    pub(super) ids: BTreeSet<u64>,
    /// The connection indices of the monitors that read too slowly. They have missed a line, so they must be closed.
    pub(super) slow: BTreeSet<usize>,
    /// The lines that cannot be sent yet, oldest first. A transaction's lines wait here until it is known whether the
    /// transaction ran, and later lines wait behind them.
    pub(super) held: VecDeque<Lines>,
    /// The memory used by `held`, in bytes.
    pub(crate) held_bytes: usize,
}

/// The `MONITOR` output for one request, one command called by a script, or all commands of one transaction.
#[derive(Debug)]
pub(super) struct Lines {
    pub(super) texts: SmallVec<Vec<u8>, 1>,
    /// Which monitors may see these lines.
    pub(super) viewers: Viewers,
    /// The ID of the connection that sent the request. If the sender is itself a monitor, it has already received the
    /// line.
    pub(super) sender: Option<u64>,
    /// For a transaction: whether it ran (unknown until it is answered), and the time of `EXEC`.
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
