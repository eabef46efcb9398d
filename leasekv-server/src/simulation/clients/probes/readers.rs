//! A writer of a counter, and readers that wait at each member for the moments in which its keys may be outdated.
//!
//! A new leader has yet to apply the last acknowledged writes. That takes microseconds, which random reads hardly ever hit.
//! So the leader sometimes pauses before its first commit, and finds a read behind the followers' answers.
//!
//! A follower has yet to hear of an acknowledged write. So in some runs, one gets a read with each write, and another with its
//! reply, while the leader's answer for the first may still be on its way.

use std::collections::BTreeMap;
use std::time::Duration;

use rand::RngExt;

use super::{Complaint, News, Probe, next_news, send};
use crate::simulation::clients::connection::{Connection, ConnectionId, Owner, Port};
use crate::simulation::cluster::Cluster;
use crate::simulation::event::Event;
use crate::simulation::pick;

/// The most reads without a reply.
const MAX_READS: usize = 8;

#[derive(Default)]
pub(super) struct Readers {
    writer: Option<ConnectionId>,
    /// The highest value that any client has got.
    known: u64,
    /// The port of the reads. Members with standalone connections hear of each commit at once, so some runs have none.
    port: Option<Port>,
    /// The member that has got a read with the unanswered write.
    racing: Option<usize>,
    /// An unused connection to each member.
    spares: BTreeMap<usize, ConnectionId>,
    /// The connections with a read, and what was known before it.
    reads: BTreeMap<ConnectionId, u64>,
    /// The member that pauses, and when it gets a read.
    ambush: Option<(usize, Duration)>,
}

impl Readers {
    fn read(&mut self, cluster: &mut Cluster, member: usize) {
        if let Some(spare) = self.spares.get_mut(&member).filter(|_| self.reads.len() < MAX_READS) {
            let Connection { owner, port, .. } = cluster.connections[*spare];
            let id = std::mem::replace(spare, cluster.connect(owner, member, port));
            self.reads.insert(id, self.known);
            send(cluster, id, &["GET progress"]);
        }
    }
}

impl Probe for Readers {
    fn take_turn(&mut self, cluster: &mut Cluster, owner: Owner) -> Result<(), Complaint> {
        let port = *self.port.get_or_insert_with(|| pick(&[Port::Listen, Port::Standalone], &mut cluster.rng));
        for member in 0..cluster.machines.len() {
            if cluster.machines[member].member().is_some_and(|it| port == Port::Listen || it.has_served_version()) {
                self.spares.entry(member).or_insert_with(|| cluster.connect(owner, member, port));
            }
        }
        let leader = cluster.leader();
        match (cluster.rng.random_range(0..10), self.writer) {
            (0..5, None) => self.writer = Some(cluster.connect(owner, leader, Port::Listen)),
            (0..3, Some(id)) if !cluster.connections[id].is_waiting() => {
                self.racing = (port == Port::Standalone).then(|| cluster.any_machine());
                self.racing.inspect(|member| self.read(cluster, *member));
                send(cluster, id, &["INCR progress"]);
            }
            _ => {}
        }
        Ok(())
    }

    fn on_new_leader(&mut self, cluster: &mut Cluster, leader: usize) {
        let may_read = self.spares.contains_key(&leader) && self.reads.len() < MAX_READS;
        if may_read && cluster.plan.has_faults && !cluster.is_calm && cluster.rng.random_bool(0.6) {
            // This is long enough for the followers to sync, and much shorter than a lease that serves reads.
            let pause = Duration::from_millis(3);
            cluster.freeze(leader, 2 * pause);
            self.ambush = Some((leader, cluster.now + pause));
            cluster.schedule(pause, Event::Alarm);
        }
    }

    fn on_alarm(&mut self, cluster: &mut Cluster) {
        if let Some((member, _)) = self.ambush.take_if(|(_, at)| *at <= cluster.now) {
            self.read(cluster, member);
        }
    }

    fn on_news(&mut self, cluster: &mut Cluster, id: ConnectionId) -> Result<(), Complaint> {
        while let Some(news) = next_news(cluster, id) {
            let News::Reply(reply) = news else {
                self.writer.take_if(|it| *it == id);
                self.spares.retain(|_, it| *it != id);
                self.reads.remove(&id);
                break;
            };
            let value = match reply.lines().next_back().map(|it| it.trim_start_matches(':')) {
                Some("$-1") => 0,
                last => last.and_then(|it| it.parse().ok()).ok_or((id, "a counter is no number".to_owned()))?,
            };
            if let Some(least) = self.reads.remove(&id) {
                cluster.close(id);
                if value < least {
                    return Err((id, format!("a read gives {value}, but {least} was known before it")));
                }
            }
            self.known = self.known.max(value);
            if let Some(member) = self.racing.take_if(|_| self.writer == Some(id)) {
                self.read(cluster, member);
            }
            // The followers have not heard of this commit yet.
            if self.writer == Some(id) && cluster.plan.has_faults && !cluster.is_calm && cluster.rng.random_bool(0.08) {
                let member = cluster.connections[id].member;
                let crashing =
                    if cluster.rng.random_bool(0.3) { member..member + 1 } else { 0..cluster.machines.len() };
                cluster.log(|| format!("{crashing:?} crash after an acknowledgement"));
                crashing.for_each(|index| cluster.crash_for(index, Duration::from_millis(5)));
            }
        }
        Ok(())
    }
}
