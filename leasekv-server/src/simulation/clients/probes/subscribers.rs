//! A subscriber at each member that stays for long, and a client that publishes the values of a counter.
//!
//! A subscriber gets each value once and in order, as soon as its member has applied it. If a snapshot makes that
//! impossible, it must be disconnected. On a calm cluster, all members count it, and stop doing so when it has left.
//! It gets no value that was published before its member started.

use std::collections::BTreeMap;
use std::time::Duration;

use rand::RngExt;

use super::{Complaint, News, Probe, connect, next_news, send};
use crate::member::Member;
use crate::redis::channels::ChannelKind;
use crate::simulation::SECOND;
use crate::simulation::clients::connection::{ConnectionId, Owner, Port, words};
use crate::simulation::cluster::Cluster;
use crate::simulation::judge::read;
use crate::simulation::system::with_network;

const PUBLISH: &str = "EVAL redis.call('PUBLISH','news',redis.call('INCR','news')) 0";

#[derive(Default)]
pub(super) struct Subscribers {
    /// For each, the last value that it has got, or that was published before it could.
    all: BTreeMap<ConnectionId, Option<u64>>,
    publisher: Option<ConnectionId>,
    /// When a subscriber has last come or gone.
    changed_at: Duration,
    /// By member, the highest value that was applied anywhere while it was down.
    missed: BTreeMap<usize, u64>,
}

fn last_number(reply: &[u8]) -> u64 {
    String::from_utf8_lossy(reply).lines().last().and_then(|line| line.parse().ok()).unwrap_or(0)
}

fn applied_value(member: &Member) -> u64 {
    last_number(&read(member.keyspace(), 0, &words("GET news")))
}

fn check_delivery(cluster: &Cluster, id: ConnectionId, last: &mut Option<u64>) -> Result<(), Complaint> {
    let (index, is_confirmed) = (cluster.connections[id].member, !cluster.connections[id].is_waiting());
    // A member drops messages while it catches up after its start.
    if !is_confirmed || !cluster.has_got_all(id) || last.is_none() && !cluster.is_fresh(index) {
        return Ok(());
    }
    if cluster.member(index).has_freed_keys() {
        return Ok(());
    }
    let applied = applied_value(cluster.member(index));
    match *last.get_or_insert(applied) {
        last if last == applied => Ok(()),
        last => Err((id, format!("a subscriber has got message {last}, but its member has applied {applied}"))),
    }
}

impl Subscribers {
    /// Subscribes at members that have yet to catch up. Among more than three, one could do that with a deposed leader.
    fn follow_restarts(&mut self, cluster: &mut Cluster, owner: Owner) {
        if cluster.machines.len() > 3 {
            return self.missed.clear();
        }
        for index in 0..cluster.machines.len() {
            let has_subscriber = self.all.keys().any(|id| cluster.connections[*id].member == index);
            if !has_subscriber && cluster.machines[index].process.is_none() {
                let members = cluster.machines.iter().filter_map(|it| it.member());
                self.missed.insert(index, members.map(applied_value).max().unwrap_or(0));
            } else if !has_subscriber
                && self.missed.get(&index) > Some(&0)
                && cluster.machines[index].member().is_some()
                && !cluster.is_fresh(index)
            {
                let id = cluster.connect(owner, index, Port::Listen);
                send(cluster, id, &["SUBSCRIBE news"]);
                self.all.insert(id, None);
            }
        }
    }

    /// Checks the number that `PUBLISH` returns at the standalone port.
    fn check_count(&self, cluster: &Cluster) -> Result<(), Complaint> {
        let is_calm = |index| cluster.is_undisturbed(index, self.changed_at) && cluster.sleeper(index).is_some();
        let is_settled = cluster.now > self.changed_at + SECOND / 10
            && cluster.limits.link_bytes.is_none()
            && with_network(|network| network.speeds.is_empty())
            && (0..cluster.machines.len()).all(is_calm)
            && self
                .all
                .keys()
                .map(|id| &cluster.connections[*id])
                .all(|it| !it.is_waiting() && it.port != Port::Listen);
        for id in self.all.keys().filter(|_| is_settled) {
            let channels = cluster.member(cluster.connections[*id].member).keyspace().channels();
            let count = channels.receivers_anywhere(ChannelKind::Ordinary, b"news");
            if count != self.all.len() {
                return Err((*id, format!("a member counts {count} subscribers instead of {}", self.all.len())));
            }
        }
        Ok(())
    }
}

impl Probe for Subscribers {
    fn take_turn(&mut self, cluster: &mut Cluster, owner: Owner) -> Result<(), Complaint> {
        self.all.iter_mut().try_for_each(|(id, last)| check_delivery(cluster, *id, last))?;
        self.check_count(cluster)?;
        self.follow_restarts(cluster, owner);
        let member = cluster.ready_member();
        let present = self.all.keys().copied().find(|id| cluster.connections[*id].member == member);
        match (cluster.rng.random_range(0..60), present, self.publisher) {
            (0, Some(id), _) => {
                cluster.close(id);
                self.all.remove(&id);
                self.changed_at = cluster.now;
            }
            (0..30, None, _) => {
                if let Some(id) = connect(cluster, owner, member) {
                    let line = if cluster.rng.random() { "SUBSCRIBE news" } else { "PSUBSCRIBE new?" };
                    send(cluster, id, &[line]);
                    self.all.insert(id, None);
                }
            }
            (45.., _, None) => self.publisher = connect(cluster, owner, member),
            (45.., _, Some(id)) if !cluster.connections[id].is_waiting() => send(cluster, id, &[PUBLISH]),
            _ => {}
        }
        Ok(())
    }

    fn on_news(&mut self, cluster: &mut Cluster, id: ConnectionId) -> Result<(), Complaint> {
        let missed = self.missed.get(&cluster.connections[id].member).copied();
        for number in cluster.connections[id].messages.drain(..).map(|it| last_number(&it)) {
            if Some(number) <= missed {
                return Err((id, format!("a subscriber gets message {number}, from before its member's start")));
            }
            let last = self.all.get_mut(&id).and_then(|last| last.replace(number));
            if let Some(last) = last.filter(|last| last + 1 != number) {
                return Err((id, format!("a subscriber gets message {number} after {last}")));
            }
        }
        while let Some(news) = next_news(cluster, id) {
            if self.all.contains_key(&id) {
                self.changed_at = cluster.now;
            }
            match news {
                News::Reply(reply) if reply.starts_with('-') => return Err((id, "a request fails".to_owned())),
                News::Reply(_) => {}
                News::End => {
                    self.all.remove(&id);
                    self.publisher.take_if(|it| *it == id);
                    break;
                }
            }
        }
        Ok(())
    }
}
