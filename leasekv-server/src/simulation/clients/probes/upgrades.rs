//! A client sends the commands and options of the latest log version to all members, while the format upgrade is pending.
//!
//! Until the upgrade, each must get the error that names the cause. Once one has worked at some member, all must work at
//! every member, also at one that has yet to apply the switch.

use std::collections::BTreeMap;

use super::{Complaint, News, Probe, connect, next_news, send};
use crate::simulation::clients::connection::{ConnectionId, Owner};
use crate::simulation::cluster::Cluster;
use crate::simulation::coverage::Case;
use crate::simulation::pick;

/// Each attempt that works ends with a reply that is neither a status nor an error.
const ATTEMPTS: [&[&str]; 7] = [
    &["MSETEX 1 newer v"],
    &["DIGEST newer"],
    &["SET newer v IFNE w GET"],
    &["ONCE TOKEN DELEX newer"],
    &["ONCE TOKEN XTRIM newer:stream MAXLEN 0 ACKED"],
    &["MULTI", "DELEX newer", "EXEC"],
    &["EVAL return(redis.call('SET','newer','v','IFNE','w','GET')) 0"],
];

#[derive(Default)]
pub(super) struct Upgrades {
    /// The connection to each member, and whether an attempt had worked before its last one was sent.
    connections: BTreeMap<usize, (ConnectionId, bool)>,
    was_refused: bool,
    has_worked: bool,
}

impl Upgrades {
    fn attempt(&mut self, cluster: &mut Cluster, member: usize) {
        let (id, must_work) = self.connections.get_mut(&member).expect("it is connected");
        if !cluster.connections[*id].is_waiting() {
            let (lines, token) = (pick(&ATTEMPTS, &mut cluster.rng), format!("newer{}", cluster.next_number()));
            send(cluster, *id, &Vec::from_iter(lines.iter().map(|line| line.replace("TOKEN", &token))));
            *must_work = self.has_worked;
        }
    }
}

impl Probe for Upgrades {
    fn take_turn(&mut self, cluster: &mut Cluster, owner: Owner) -> Result<(), Complaint> {
        let member = cluster.any_machine();
        if self.connections.contains_key(&member) {
            self.attempt(cluster, member);
        } else {
            self.connections.extend(connect(cluster, owner, member).map(|id| (member, (id, false))));
        }
        Ok(())
    }

    fn on_news(&mut self, cluster: &mut Cluster, id: ConnectionId) -> Result<(), Complaint> {
        let (member, had_worked) = (cluster.connections[id].member, self.has_worked);
        while let Some(&(_, must_work)) = self.connections.get(&member).filter(|(open, _)| *open == id)
            && let Some(news) = next_news(cluster, id)
        {
            match news {
                News::End => _ = self.connections.remove(&member),
                News::Reply(reply) if reply.contains("needs an upgrade") && !must_work => self.was_refused = true,
                News::Reply(reply) if reply.starts_with("-ERR") => {
                    return Err((id, format!("the format is upgraded: {must_work}, but the reply is {reply:?}")));
                }
                News::Reply(reply) => self.has_worked |= !reply.starts_with(['+', '-']),
            }
        }
        if self.has_worked && !had_worked && self.was_refused {
            cluster.coverage.count(Case::FormatUpgrade);
            Vec::from_iter(self.connections.keys().copied()).into_iter().for_each(|it| self.attempt(cluster, it));
        }
        Ok(())
    }
}
