//! Clients of several members that compete for a lock, for the budget of a limiter, or for the jobs in a list.
//!
//! They act in rounds, and a round begins as soon as the last one is answered. In a round, either some of them try to
//! take a unit, or one makes units free. So the number of winners is known. Most tries find nothing, and need no log
//! entry. A member that answers such a try from outdated keys has too few winners.

use rand::RngExt;
use rand::seq::IndexedRandom;

use super::{Complaint, News, Probe, connect, next_news, send};
use crate::simulation::clients::connection::{ConnectionId, Owner};
use crate::simulation::cluster::Cluster;
use crate::simulation::coverage::Case;

/// `@` stands for the key.
struct Resource {
    /// The requests that take a unit, and reply with null or 0 if there is none.
    takes: &'static [&'static str],
    frees: &'static [&'static str],
    /// The free units of a new key, and after a request of `frees`. With `None`, those are 0, and one more.
    capacity: Option<usize>,
}

const RESOURCES: [Resource; 3] = [
    Resource {
        takes: &["SET @ x NX", "SETNX @ x", "EVAL return(redis.call('SET',KEYS[1],'x','NX')) 1 @"],
        frees: &["DEL @", "EVAL return(redis.call('GET',KEYS[1]))and(redis.pcall('DEL',KEYS[1])) 1 @"],
        capacity: Some(1),
    },
    Resource {
        takes: &["EVAL return(redis.call('LLEN',KEYS[1])<2)and(redis.call('LPUSH',KEYS[1],1)) 1 @"],
        frees: &["UNLINK @", "LTRIM @ 1 0", "PEXPIREAT @ 1"],
        capacity: Some(2),
    },
    Resource {
        takes: &["LPOP @", "RPOPLPUSH @ @:done", "EVAL return(redis.call('RPOP',KEYS[1])) 1 @"],
        frees: &["RPUSH @ job"],
        capacity: None,
    },
];
/// The most rounds that follow each other without a pause.
const ROUNDS: usize = 4;

#[derive(Default)]
pub(super) struct Contenders {
    clients: Vec<ConnectionId>,
    resource: usize,
    free: usize,
    rounds_left: usize,
    /// The replies that the present round still awaits, and how many of them must be wins, if it takes units.
    awaited: usize,
    wins: Option<usize>,
}

impl Contenders {
    fn begin_round(&mut self, cluster: &mut Cluster) {
        let (resource, key) = (&RESOURCES[self.resource], format!("contended{}", self.clients[0].0));
        let is_freeing = cluster.rng.random_bool(0.3);
        (self.awaited, self.rounds_left) = (0, self.rounds_left - 1);
        for _ in 0..if is_freeing { 1 } else { cluster.rng.random_range(1..4) } {
            let line = if is_freeing { resource.frees } else { resource.takes }.choose(&mut cluster.rng).expect("some");
            let client = *self.clients.choose(&mut cluster.rng).expect("some");
            send(cluster, client, &[line.replace('@', &key)]);
            self.awaited += 1;
        }
        self.wins = (!is_freeing).then(|| self.free.min(self.awaited));
        self.free = self.wins.map_or(resource.capacity.unwrap_or(self.free + 1), |wins| self.free - wins);
    }
}

impl Probe for Contenders {
    fn take_turn(&mut self, cluster: &mut Cluster, owner: Owner) -> Result<(), Complaint> {
        if self.clients.is_empty() {
            for _ in 0..3 {
                let member = cluster.ready_member();
                self.clients.extend(connect(cluster, owner, member));
            }
            self.resource = cluster.rng.random_range(0..RESOURCES.len());
            self.free = RESOURCES[self.resource].capacity.unwrap_or(0);
        } else if self.awaited == 0 {
            self.rounds_left = ROUNDS;
            self.begin_round(cluster);
        }
        Ok(())
    }

    fn on_news(&mut self, cluster: &mut Cluster, id: ConnectionId) -> Result<(), Complaint> {
        while self.clients.contains(&id)
            && let Some(news) = next_news(cluster, id)
        {
            // A request without a reply may have run, and a script may reach a limit. Both need a new key.
            let Some(reply) =
                (if let News::Reply(it) = news { Some(it) } else { None }).filter(|it| !it.starts_with('-'))
            else {
                std::mem::take(self).clients.into_iter().for_each(|id| cluster.close(id));
                break;
            };
            self.awaited -= 1;
            if let Some(wins) = &mut self.wins {
                let is_win = !matches!(reply.trim_end(), "$-1" | ":0");
                *wins = wins.checked_sub(is_win.into()).ok_or((id, "a round has too many winners".to_owned()))?;
                if *wins > self.awaited {
                    return Err((id, "a round has too few winners".to_owned()));
                }
                cluster.coverage.count(if is_win { Case::ContenderWon } else { Case::ContenderLost });
            }
            if self.awaited == 0 && self.rounds_left > 0 {
                self.begin_round(cluster);
            }
        }
        Ok(())
    }
}
