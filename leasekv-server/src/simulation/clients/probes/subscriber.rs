//! A subscriber that stays for long, and a client that publishes the values of a counter.
//!
//! The subscriber gets each value once and in order, as soon as its member has applied it. If a snapshot makes that
//! impossible, it must be disconnected. On a calm cluster, all members count it, and stop doing so when it has left.

use std::time::Duration;

use rand::RngExt;

use super::{Complaint, News, Probe, connect, next_news, send};
use crate::redis::channels::ChannelKind;
use crate::simulation::SECOND;
use crate::simulation::clients::connection::{ConnectionId, Owner, Port, words};
use crate::simulation::cluster::Cluster;
use crate::simulation::judge::read;

const PUBLISH: &str = "EVAL redis.call('PUBLISH','news',redis.call('INCR','news')) 0";

#[derive(Default)]
pub(super) struct Subscriber {
    subscriber: Option<ConnectionId>,
    publisher: Option<ConnectionId>,
    /// The last value that the subscriber has got, or that was published before it could.
    last: Option<u64>,
    /// When the last subscriber has come or gone.
    changed_at: Duration,
}

fn last_number(reply: &[u8]) -> u64 {
    String::from_utf8_lossy(reply).lines().last().and_then(|line| line.parse().ok()).unwrap_or(0)
}

impl Subscriber {
    fn check_delivery(&mut self, cluster: &mut Cluster, id: ConnectionId) -> Result<(), Complaint> {
        let (index, is_confirmed) = (cluster.connections[id].member, !cluster.connections[id].is_waiting());
        // A member drops messages while it catches up after its start.
        if !is_confirmed || !cluster.has_got_all(id) || self.last.is_none() && !cluster.is_fresh(index) {
            return Ok(());
        }
        let applied = last_number(&read(cluster.member(index).keyspace(), 0, &words("GET news")));
        match *self.last.get_or_insert(applied) {
            last if last == applied => Ok(()),
            last => Err((id, format!("a subscriber has got message {last}, but its member has applied {applied}"))),
        }
    }

    /// Checks the number that `PUBLISH` returns at the standalone port.
    fn check_count(&self, cluster: &mut Cluster) -> Result<(), Complaint> {
        let is_calm = |index| cluster.is_undisturbed(index, self.changed_at) && cluster.sleeper(index).is_some();
        let Some(id) = self.publisher.filter(|_| cluster.now > self.changed_at + SECOND / 10) else {
            return Ok(());
        };
        let subscriber = self.subscriber.map(|id| &cluster.connections[id]);
        if !(0..cluster.machines.len()).all(is_calm)
            || cluster.link_bytes.is_some()
            || subscriber.is_some_and(|it| it.is_waiting() || it.port == Port::Listen)
        {
            return Ok(());
        }
        let channels = cluster.member(cluster.connections[id].member).keyspace().channels();
        match channels.receivers_anywhere(ChannelKind::Ordinary, b"news") {
            count if count == usize::from(subscriber.is_some()) => Ok(()),
            count => Err((id, format!("the publisher's member counts {count} subscribers"))),
        }
    }
}

impl Probe for Subscriber {
    fn take_turn(&mut self, cluster: &mut Cluster, owner: Owner) -> Result<(), Complaint> {
        self.subscriber.map_or(Ok(()), |id| self.check_delivery(cluster, id))?;
        self.check_count(cluster)?;
        let member = cluster.ready_member();
        match (cluster.rng.random_range(0..60), self.subscriber, self.publisher) {
            (0, Some(id), _) => {
                cluster.close(id);
                (self.subscriber, self.changed_at) = (None, cluster.now);
            }
            (0..12, None, _) => {
                let line = if cluster.rng.random() { "SUBSCRIBE news" } else { "PSUBSCRIBE new?" };
                (self.subscriber, self.last, self.changed_at) = (connect(cluster, owner, member), None, cluster.now);
                self.subscriber.inspect(|id| send(cluster, *id, &[line]));
            }
            (45.., _, None) => self.publisher = connect(cluster, owner, member),
            (45.., _, Some(id)) if !cluster.connections[id].is_waiting() => send(cluster, id, &[PUBLISH]),
            _ => {}
        }
        Ok(())
    }

    fn on_news(&mut self, cluster: &mut Cluster, id: ConnectionId) -> Result<(), Complaint> {
        for message in std::mem::take(&mut cluster.connections[id].messages) {
            let number = last_number(&message);
            if let Some(last) = self.last.replace(number).filter(|last| last + 1 != number) {
                return Err((id, format!("a subscriber gets message {number} after {last}")));
            }
        }
        while let Some(news) = next_news(cluster, id) {
            if self.subscriber == Some(id) {
                self.changed_at = cluster.now;
            }
            match news {
                News::Reply(reply) if reply.starts_with('-') => return Err((id, "a request fails".to_owned())),
                News::Reply(_) => {}
                News::End => {
                    [&mut self.subscriber, &mut self.publisher]
                        .into_iter()
                        .for_each(|it| _ = it.take_if(|it| *it == id));
                    break;
                }
            }
        }
        Ok(())
    }
}
