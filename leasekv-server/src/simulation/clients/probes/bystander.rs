//! A client that reads a key at the leader's cluster port, and then stays idle. It must be disconnected once that
//! member follows another one, or it would never look for the new leader.

use super::{Complaint, News, Probe, next_news, send};
use crate::simulation::clients::connection::{ConnectionId, Owner, Port};
use crate::simulation::cluster::Cluster;

#[derive(Default)]
pub(super) struct Bystander(Option<ConnectionId>);

impl Probe for Bystander {
    fn take_turn(&mut self, cluster: &mut Cluster, owner: Owner) -> Result<(), Complaint> {
        let Some(id) = self.0 else {
            let leader = cluster.leader();
            self.0 = cluster.leader_term(leader).map(|_| cluster.connect(owner, leader, Port::Listen));
            self.0.inspect(|id| send(cluster, *id, &["GET nothing"]));
            return Ok(());
        };
        let connection = &cluster.connections[id];
        let follows = cluster.sleeper(connection.member).is_some_and(|it| it.node.member.is_following());
        match follows && !connection.is_waiting() && cluster.has_got_all(id) {
            true => Err((id, "a former leader keeps its client".to_owned())),
            false => Ok(()),
        }
    }

    fn on_news(&mut self, cluster: &mut Cluster, id: ConnectionId) -> Result<(), Complaint> {
        while self.0 == Some(id)
            && let Some(news) = next_news(cluster, id)
        {
            self.0.take_if(|_| matches!(news, News::End));
        }
        Ok(())
    }
}
