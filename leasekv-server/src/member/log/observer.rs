//! Lets the member's caller follow which entry is being applied.

use std::fmt::Debug;

use super::batch::Batch;
use leasekv::consensus::Index;

/// Is called before and after a member applies an entry with a batch.
pub trait ApplyObserver: Debug + Send {
    fn before(&mut self, index: Index, batch: &Batch);

    fn after(&mut self, index: Index);
}
