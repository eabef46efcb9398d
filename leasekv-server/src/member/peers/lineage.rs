//! Tells the members of one cluster from *strangers*: members of another cluster with the same member IDs.
//!
//! The cluster ID in a directory's header cannot do that, because it is derived from the members' IDs. So a leader logs
//! a random ID with the switch to log version 5. Until both sides have committed one, they compare *origins* instead. A
//! directory's origin is the random ID of its first startup, which all copies of the directory share.

use serde::{Deserialize, Serialize};

use leasekv::id::Id;

/// What a member knows about the cluster that its directory belongs to.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lineage {
    /// The cluster's logged ID, if the member knows that it is committed.
    pub committed_id: Option<u64>,
    /// The cluster ID in the member's log, which may not be committed.
    pub logged_id: Option<u64>,
    /// The origin of the member's directory. `None` if its log is empty, or its first startup is forgotten.
    pub origin: Option<u32>,
    /// The origins of its peers' directories.
    pub peer_origins: Vec<(Id, u32)>,
}

/// Whether two members belong to the same cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Relation {
    SameCluster,
    Strangers,
    /// The clusters differ, but one has grown from an older copy of the other's directories.
    Forked,
    Unknown,
}

impl Lineage {
    /// Whether two members have the same random ID or, while one lacks it, know each other's directories.
    pub(super) fn proves_same_cluster(&self, own: Id, peer: Id, theirs: &Lineage) -> bool {
        match self.relation(own, peer, theirs) {
            Relation::SameCluster => true,
            Relation::Unknown => self.recognizes(peer, theirs).or(theirs.recognizes(own, self)) == Some(true),
            Relation::Strangers | Relation::Forked => false,
        }
    }

    /// Compares the lineage of the member `own` with that of the member `peer`. Both get the same result.
    pub(super) fn relation(&self, own: Id, peer: Id, theirs: &Lineage) -> Relation {
        let ids = [self, theirs].map(|it| it.committed_id.or(it.logged_id));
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

    /// Whether `theirs` has the origin that this member knows for `peer`; `None` if either is unknown.
    pub(super) fn recognizes(&self, peer: Id, theirs: &Lineage) -> Option<bool> {
        let (_, known) = self.peer_origins.iter().find(|(id, _)| *id == peer)?;
        Some(theirs.origin? == *known)
    }
}
