//! The clusters that a member has left by `member recover`.
//!
//! Their other members may come back and form a majority, so that two clusters would serve. They still call the recovered
//! member, which answers that they were removed. That ends their processes, also those of earlier releases.

use serde::{Deserialize, Serialize};

use super::handshake::{Handshake, HandshakeResponse, Refusal};
use super::history::History;
use super::lineage::Lineage;
use super::metadata::{FORMER_CLUSTERS, HISTORY, LINEAGE, Metadata, read, write};
use leasekv::id::Id;

/// How many recoveries are remembered. The value must fit into one item of metadata.
const MAX_CLUSTERS: usize = 4;

/// The ID that each former cluster has in its headers, with this member's last lineage there. The oldest is first.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct FormerClusters(Vec<(u128, Lineage)>);

impl FormerClusters {
    pub(crate) fn read(metadata: &Metadata) -> Result<FormerClusters, String> {
        read(metadata, FORMER_CLUSTERS)
    }

    /// Adds the cluster of the directory with this `metadata`. `logged_id` is the random cluster ID in its log.
    pub(crate) fn add(&mut self, cluster: u128, logged_id: Option<u64>, metadata: &Metadata) -> Result<(), String> {
        let (history, _): (History, bool) = read(metadata, HISTORY)?;
        let (committed_id, peer_origins) = read(metadata, LINEAGE)?;
        self.0.retain(|(id, _)| *id != cluster);
        self.0.push((cluster, Lineage { committed_id, logged_id, origin: history.origin(), peer_origins }));
        self.0.drain(..self.0.len().saturating_sub(MAX_CLUSTERS));
        Ok(())
    }

    /// The storage key and the value to store.
    pub(crate) fn encode(&self) -> (u8, Vec<u8>) {
        (FORMER_CLUSTERS, write(self))
    }

    /// Whether the caller `from` belongs to a former cluster of the member `own`. The ID in its header proves nothing
    /// alone, because unrelated clusters may share it.
    pub(super) fn include(&self, own: Id, from: Id, cluster: u128, handshake: &Handshake) -> bool {
        let theirs = handshake.caller_lineage();
        self.0.iter().any(|(id, lineage)| *id == cluster && lineage.proves_same_cluster(own, from, &theirs))
    }
}

/// The answer that ends a member of a former cluster. Its lineage is empty, because the present one could make the
/// recovered member a stranger, whose answers count for nothing.
pub(crate) fn dismissal() -> HandshakeResponse {
    HandshakeResponse { refusal: Some(Refusal::Removed), lineage: Some(Lineage::default()) }
}
