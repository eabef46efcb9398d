//! The clusters that a member has left by `member recover`.
//!
//! `member recover` makes one member a new cluster. The other members of the old cluster may come back and form a
//! majority, and then two clusters would serve. But those members still connect to the recovered member, which
//! recognizes them and responds that they were removed. That response makes their processes exit.
//!
//! A former member is recognized by its [*lineage*](super::lineage), which it sends in its handshake: the random ID of
//! its cluster, and the IDs of the data directories that it knows.

use serde::{Deserialize, Serialize};

use super::handshake::{Handshake, HandshakeResponse, Refusal};
use super::history::History;
use super::lineage::Lineage;
use super::metadata::{FORMER_CLUSTERS, HISTORY, LINEAGE, Metadata, read, write};
use leasekv::id::Id;

/// How many recoveries are remembered. The encoded list must fit into one item of metadata.
const MAX_CLUSTERS: usize = 4;

/// For each former cluster, oldest first: the cluster ID in its connection headers, and this member's last lineage in
/// it.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct FormerClusters(Vec<(u128, Lineage)>);

impl FormerClusters {
    pub(crate) fn read(metadata: &Metadata) -> Result<FormerClusters, String> {
        read(metadata, FORMER_CLUSTERS)
    }

    /// Records the cluster that a directory is leaving. `cluster` is the cluster ID in the connection headers,
    /// `logged_id` is the random cluster ID in the directory's log, and `metadata` is the directory's metadata.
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

    /// Whether the connecting server `from` belongs to a former cluster of the member `own`. The cluster ID in its
    /// header is not enough, because unrelated clusters may share it. So the lineage must match too.
    pub(super) fn include(&self, own: Id, from: Id, cluster: u128, handshake: &Handshake) -> bool {
        self.0.iter().any(|(id, lineage)| *id == cluster && lineage.proves_same_cluster(own, from, &handshake.lineage))
    }
}

/// The handshake response that makes a member of a former cluster exit. Its lineage is empty on purpose. With the
/// current lineage, the receiver could take the recovered member for a member of another cluster, and ignore the
/// response.
pub(crate) fn removal_response() -> HandshakeResponse {
    HandshakeResponse { refusal: Some(Refusal::Removed), lineage: Lineage::default() }
}
