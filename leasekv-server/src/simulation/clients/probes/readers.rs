//! A writer of a counter, and readers that wait at each member for the moments in which its keys may be outdated.
//!
//! A new leader has yet to apply the last acknowledged writes. That takes microseconds, which random reads hardly ever hit.
//! So the leader sometimes pauses after its election, and finds a read behind the followers' answers.

use std::collections::BTreeMap;
use std::time::Duration;

use rand::RngExt;

use super::{Complaint, News, Probe, next_news, send};
use crate::simulation::clients::connection::{ConnectionId, Owner, Port};
use crate::simulation::cluster::Cluster;
use crate::simulation::event::Event;

#[derive(Default)]
pub(super) struct Readers {
    writer: Option<ConnectionId>,
    /// The highest value that any client has got.
    known: u64,
    /// The reader at each member, and what was known when it has last asked.
    readers: BTreeMap<usize, (ConnectionId, u64)>,
    /// The member that pauses, and when its reader asks.
    ambush: Option<(usize, Duration)>,
}

impl Readers {
    fn read(&mut self, cluster: &mut Cluster, member: usize) {
        if let Some((id, least)) = self.readers.get_mut(&member).filter(|it| !cluster.connections[it.0].is_waiting()) {
            *least = self.known;
            send(cluster, *id, &["GET progress"]);
        }
    }
}

impl Probe for Readers {
    fn take_turn(&mut self, cluster: &mut Cluster, owner: Owner) -> Result<(), Complaint> {
        // The leader tells a member of each commit at once if that has standalone clients.
        for member in 0..cluster.machines.len() {
            if cluster.machines[member].member().is_some() {
                self.readers.entry(member).or_insert_with(|| (cluster.connect(owner, member, Port::Listen), 0));
            }
        }
        let leader = cluster.leader();
        match (cluster.rng.random_range(0..10), self.writer) {
            (0, _) => self.read(cluster, leader),
            (1..5, None) => self.writer = Some(cluster.connect(owner, leader, Port::Listen)),
            (1..3, Some(id)) if !cluster.connections[id].is_waiting() => send(cluster, id, &["INCR progress"]),
            _ => {}
        }
        Ok(())
    }

    fn on_election(&mut self, cluster: &mut Cluster, leader: usize) {
        if cluster.plan.has_faults && !cluster.is_calm && self.readers.contains_key(&leader) {
            // A read needs a lease, which counts from before the pause.
            let lease = cluster.member(leader).consensus().lease_duration().min(Duration::from_millis(300));
            let pause = lease.mul_f64(cluster.rng.random_range(0.5..1.0));
            cluster.freeze(leader, pause);
            self.ambush = Some((leader, cluster.now + pause * 9 / 10));
            cluster.schedule(pause * 9 / 10, Event::Alarm);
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
                self.readers.retain(|_, it| it.0 != id);
                break;
            };
            let value = match reply.lines().next_back().map(|it| it.trim_start_matches(':')) {
                Some("$-1") => 0,
                last => last.and_then(|it| it.parse().ok()).ok_or((id, "a counter is no number".to_owned()))?,
            };
            let least = self.readers.values().find(|it| it.0 == id).map_or(0, |it| it.1);
            if value < least {
                return Err((id, format!("a read gives {value}, but {least} was known before it")));
            }
            self.known = self.known.max(value);
            // The followers have not heard of this commit yet.
            if self.writer == Some(id) && cluster.plan.has_faults && !cluster.is_calm && cluster.rng.random_bool(0.05) {
                let member = cluster.connections[id].member;
                let crashing = if cluster.rng.random() { member..member + 1 } else { 0..cluster.machines.len() };
                cluster.log(|| format!("{crashing:?} crash after an acknowledgement"));
                crashing.for_each(|index| cluster.crash_for(index, Duration::from_millis(5)));
            }
        }
        Ok(())
    }
}
