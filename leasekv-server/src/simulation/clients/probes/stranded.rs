//! With `--reads quorum`, a leader that is cut off from the majority must answer no read, whatever its lease says.
//!
//! A stale value would show the same fault, but only if the leader's clock stood still.

use super::{Complaint, News, Probe, next_news, send};
use crate::simulation::clients::connection::{ConnectionId, Owner, Port};
use crate::simulation::cluster::Cluster;
use crate::simulation::coverage::Case;
use crate::simulation::system::with_network;

#[derive(Default)]
pub(super) struct Stranded {
    /// The last partition in which a read was sent.
    partition_id: Option<u64>,
    reader: Option<ConnectionId>,
}

fn is_cut_off(member: usize) -> bool {
    with_network(|network| !network.sides[member])
}

/// Members that are cut off reach each other, and `workers` can cut off the leader during another member's partition.
fn is_majority_cut_off(cluster: &Cluster) -> bool {
    (0..cluster.plan.members).filter(|it| is_cut_off(*it)).count() > cluster.plan.members / 2
}

impl Probe for Stranded {
    fn take_turn(&mut self, cluster: &mut Cluster, owner: Owner) -> Result<(), Complaint> {
        let leader = (0..cluster.machines.len()).find(|it| is_cut_off(*it) && cluster.leader_term(*it).is_some());
        if let Some(leader) = leader.filter(|_| self.partition_id != Some(cluster.partition_id)) {
            let reader = cluster.connect(owner, leader, Port::Listen);
            send(cluster, reader, &["GET stranded"]);
            self.partition_id = Some(cluster.partition_id);
            self.reader.replace(reader).into_iter().for_each(|earlier| cluster.close(earlier));
            if cluster.member(leader).consensus().lease_left().is_some() {
                cluster.coverage.count(Case::ReadAtCutOffLeaderWithLease);
            }
        }
        Ok(())
    }

    fn on_news(&mut self, cluster: &mut Cluster, id: ConnectionId) -> Result<(), Complaint> {
        let Some(News::Reply(reply)) = next_news(cluster, id) else {
            return Ok(());
        };
        cluster.close(id);
        let has_lasted = self.partition_id == Some(cluster.partition_id) && is_cut_off(cluster.connections[id].member);
        match has_lasted && !is_majority_cut_off(cluster) && self.reader == Some(id) && reply.starts_with('$') {
            true => Err((id, "a leader has answered a read without a quorum".to_owned())),
            false => Ok(()),
        }
    }
}
