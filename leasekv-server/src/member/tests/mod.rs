//! Tests of members without a server around them. [`simulation`](crate::simulation) has those of whole servers.

mod blocking;
mod divergence;
pub(super) mod machines;
mod memory;
mod outcomes;
mod read_index;
pub(crate) mod shortage;
mod ttls;
mod versions;

use super::{Batch, Member};
use leasekv::consensus::Consensus;

/// What the simulation needs to hit the moments between the parts of an outcome.
impl Member {
    pub(crate) fn is_logging_outcome(&self) -> bool {
        self.requests.unfinished().is_some()
    }

    /// Whether this member has sent popped elements back to their key.
    pub(crate) fn is_returning(&self) -> bool {
        self.forwarding.origin.has_return()
    }

    pub(crate) fn consensus_mut(&mut self) -> &mut Consensus<Batch> {
        &mut self.core.consensus
    }

    /// Takes a snapshot, and leaves it to [`snapshot_to_store`](Self::snapshot_to_store).
    pub(crate) fn keep_snapshot(&mut self) {
        self.core.take_snapshot();
    }
}
