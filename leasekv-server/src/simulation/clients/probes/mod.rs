//! Small clients that have keys of their own, and so know exactly what must happen. Each seed picks some of them.
//!
//! | file | checks |
//! | --- | --- |
//! | `workers` | that blocked clients are woken, time out, and get each element once |
//! | `contenders` | that a lock, a limiter and a list have the right number of winners among all members' clients |
//! | `ttls` | the TTLs of keys of all types, which are rewritten |
//! | `fields` | the TTLs of hash fields, at all members, with watches and notifications |
//! | `subscribers` | that a subscriber gets each message once, or is disconnected |
//! | `dialogues` | what a session remembers: watches, databases, subscriptions and tracking |
//! | `readers` | that a new leader serves no outdated keys |
//! | `stranded` | that with `--reads quorum`, a leader which is cut off answers no read |
//! | `restricted` | that a restricted user neither reads nor changes a foreign key |
//! | `hoarder` | that a pipeline which fills `--max-buffers` is paused or refused, in order |
//! | `bystander` | that a former leader disconnects its clients |

mod bystander;
mod contenders;
mod dialogues;
mod fields;
mod hoarder;
mod readers;
pub(crate) mod restricted;
mod stranded;
mod subscribers;
mod ttls;
mod workers;

use std::time::Duration;

use rand::RngExt;

use super::connection::{ConnectionId, Manner, Owner, Port, is_refusal, words};
use crate::redis::Keyspace;
use crate::simulation::cluster::Cluster;
use crate::simulation::event::Event;

/// The shortest pause between two turns of a probe. What it has sent has arrived by then.
const MIN_PAUSE: Duration = Duration::from_millis(5);
const MAX_PAUSE: Duration = Duration::from_millis(60);

/// The connection on which something is wrong, and what.
type Complaint = (ConnectionId, String);

trait Probe {
    /// May send requests, on connections of `owner`.
    fn take_turn(&mut self, cluster: &mut Cluster, owner: Owner) -> Result<(), Complaint>;

    /// Handles the new replies on a connection, and its end.
    fn on_news(&mut self, cluster: &mut Cluster, id: ConnectionId) -> Result<(), Complaint>;

    /// Is called after each turn of a leader that has yet to commit an entry of its term.
    fn on_new_leader(&mut self, _: &mut Cluster, _leader: usize) {}

    /// Is called at each [`Event::Alarm`], whichever probe has scheduled it.
    fn on_alarm(&mut self, _: &mut Cluster) {}

    /// Checks the keys at the end of a run.
    fn check_keys(&self, _: &Keyspace) -> Result<(), Complaint> {
        Ok(())
    }
}

#[derive(Default)]
pub(crate) struct Probes(Vec<Box<dyn Probe>>);

impl Probes {
    pub(crate) fn start(cluster: &mut Cluster) -> Probes {
        let mut all: Vec<Box<dyn Probe>> = vec![
            Box::new(workers::Workers::default()),
            Box::new(ttls::Ttls::default()),
            Box::new(fields::Fields::new(cluster)),
            Box::new(subscribers::Subscribers::default()),
            Box::new(dialogues::Dialogues::default()),
            Box::new(hoarder::Hoarder::default()),
            Box::new(readers::Readers::default()),
            Box::new(restricted::Restricted::default()),
            Box::new(contenders::Contenders::default()),
        ];
        all.retain(|_| cluster.rng.random());
        all.push(Box::new(bystander::Bystander::default()));
        // With changes of members, one that is cut off may have a majority.
        let plan = cluster.plan;
        if plan.has_quorum_reads && plan.has_faults && plan.members > 1 && !plan.has_changes {
            all.push(Box::new(stranded::Stranded::default()));
        }
        (0..all.len()).for_each(|number| cluster.schedule(Duration::from_millis(300), Event::Probe { number }));
        Probes(all)
    }

    pub(crate) fn on_event(&mut self, cluster: &mut Cluster, number: usize, is_idle: bool) {
        // The other runs last for many times as long.
        let longest = if cluster.plan.is_short { MAX_PAUSE } else { 5 * MAX_PAUSE };
        let pause = cluster.rng.random_range(MIN_PAUSE..longest);
        cluster.schedule(pause, Event::Probe { number });
        if !is_idle && let Err((id, what)) = self.0[number].take_turn(cluster, Owner::Probe(number)) {
            cluster.blame(id, what);
        }
    }

    pub(crate) fn on_news(&mut self, cluster: &mut Cluster, number: usize, id: ConnectionId) {
        self.0[number].on_news(cluster, id).unwrap_or_else(|(id, what)| cluster.blame(id, what));
    }

    pub(crate) fn on_new_leader(&mut self, cluster: &mut Cluster, leader: usize) {
        self.0.iter_mut().for_each(|probe| probe.on_new_leader(cluster, leader));
    }

    pub(crate) fn on_alarm(&mut self, cluster: &mut Cluster) {
        self.0.iter_mut().for_each(|probe| probe.on_alarm(cluster));
    }

    pub(crate) fn check_keys(&self, cluster: &Cluster, keyspace: &Keyspace) -> Result<(), String> {
        let checked = self.0.iter().try_for_each(|probe| probe.check_keys(keyspace));
        checked.map_err(|(id, what)| cluster.describe(id, &what))
    }
}

/// Connects to a port that serves writes at `member`; `None` if the member does not serve yet.
fn connect(cluster: &mut Cluster, owner: Owner, member: usize) -> Option<ConnectionId> {
    let follows_leader = cluster.leader_term(member).is_some() && cluster.rng.random();
    let port = if follows_leader { Port::Listen } else { Port::Standalone };
    cluster.has_switched(member).then(|| cluster.connect(owner, member, port))
}

fn send(cluster: &mut Cluster, id: ConnectionId, lines: &[impl AsRef<str>]) {
    cluster.send(id, &Vec::from_iter(lines.iter().map(|line| words(line.as_ref()))), Manner::Whole);
}

/// What has come on a connection.
enum News {
    Reply(String),
    /// The connection has ended, or was given up after a refusal.
    End,
}

fn next_news(cluster: &mut Cluster, id: ConnectionId) -> Option<News> {
    match cluster.connections[id].replies.pop_front() {
        Some(reply) if !is_refusal(&reply) => Some(News::Reply(String::from_utf8_lossy(&reply).into_owned())),
        None if !cluster.connections[id].has_ended => None,
        _ => {
            cluster.close(id);
            Some(News::End)
        }
    }
}

/// The integers in a reply.
fn integers(reply: &str) -> Vec<i64> {
    reply.lines().filter_map(|line| line.strip_prefix(':')?.parse().ok()).collect()
}
