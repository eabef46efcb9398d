//! Lets the member's caller follow which entry is being applied.

use std::fmt::Debug;

use super::batch::Batch;
use leasekv::consensus::Index;

/// A member calls this observer before and after it applies a log entry that contains a [`Batch`].
pub trait ApplyObserver: Debug + Send {
    fn before(&mut self, index: Index, batch: &Batch);

    fn after(&mut self, index: Index);
}
