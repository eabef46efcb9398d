//! Distinguishes the members of this cluster from *strangers*: members of another cluster with the same member IDs.
//!
//! Raft would mix the logs of two such clusters, for example after an address is mistyped. The cluster ID in a
//! directory's header does not help, because it is derived from the member IDs. So members compare two random values:
//!
//! - The *cluster's random ID*, which the leader logs when the cluster switches to version 5 of the log format. Equal
//!   IDs prove that two members are in the same cluster, and different committed IDs prove that they are not.
//! - A directory's *origin*, which is the random ID of its first startup. All copies of the directory share it, and
//!   each member remembers the origins of its peers. Until both sides have committed a cluster ID, a peer with an
//!   unexpected origin is a stranger.

use serde::{Deserialize, Serialize};

use leasekv::id::Id;

/// A member's *lineage*: what it knows about the cluster that its directory belongs to. Members exchange it in their
/// handshakes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Lineage {
    /// The cluster's logged ID, if the member knows that it is committed.
    pub committed_id: Option<u64>,
    /// The cluster ID in the member's log, which may not be committed.
    pub logged_id: Option<u64>,
    /// The origin of the member's directory. `None` if its log is empty, or if the directory's list of startups has
    /// grown so long that the first one was dropped.
    pub origin: Option<u32>,
    /// The origins of its peers' directories.
    pub peer_origins: Vec<(Id, u32)>,
}

/// Whether two members belong to the same cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Relation {
    SameCluster,
    Strangers,
    /// The committed cluster IDs differ, but one member recognizes the other's directory. So one cluster was started
    /// from an older copy of the other's directories.
    Forked,
    Unknown,
}

impl Lineage {
    /// Whether two members are known to be in the same cluster: they have the same random cluster ID. If the cluster
    /// IDs do not settle the question, it is enough that one member recognizes the origin of the other's directory.
    pub(super) fn proves_same_cluster(&self, own: Id, peer: Id, theirs: &Lineage) -> bool {
        match self.relation(own, peer, theirs) {
            Relation::SameCluster => true,
            Relation::Unknown => self.recognizes(peer, theirs).or(theirs.recognizes(own, self)) == Some(true),
            Relation::Strangers | Relation::Forked => false,
        }
    }

    /// Compares the lineage of the member `own` with that of the member `peer`. The result is the same whichever of the
    /// two members compares.
    pub(super) fn relation(&self, own: Id, peer: Id, theirs: &Lineage) -> Relation {
        let ids = [self, theirs].map(|lineage| lineage.committed_id.or(lineage.logged_id));
        let have_ids = self.committed_id.is_some() && theirs.committed_id.is_some();
        let recognized = [self.recognizes(peer, theirs), theirs.recognizes(own, self)];
        if ids[0].is_some() && ids[0] == ids[1] {
            Relation::SameCluster
        } else if have_ids && recognized.contains(&Some(true)) {
            Relation::Forked
        } else if have_ids || recognized.contains(&Some(false)) {
            Relation::Strangers
        } else {
            Relation::Unknown
        }
    }

    /// Whether the origin in `theirs` is the one that this member remembers for `peer`; `None` if either origin is
    /// unknown.
    pub(super) fn recognizes(&self, peer: Id, theirs: &Lineage) -> Option<bool> {
        let (_, known) = self.peer_origins.iter().find(|(id, _)| *id == peer)?;
        Some(theirs.origin? == *known)
    }
}
