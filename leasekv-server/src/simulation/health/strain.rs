//! Conditions in which a cluster is slow or unusual, but no member is degraded. None may close a connection, fail `/ready` or
//! cause an election, unless the manual gives another reason than degradation.

use std::collections::BTreeMap;
use std::time::Duration;

use rand::RngExt;

use super::visitors::{Sign, Visitors};
use super::{leader_and_follower, routes_from, routes_to};
use crate::simulation::clients::connection::{ConnectionId, Request, request};
use crate::simulation::scenarios::join;
use crate::simulation::system::network::Speed;
use crate::simulation::system::{enter, with_network};
use crate::simulation::world::World;
use crate::simulation::{SECOND, pick};

pub(crate) const SCRIPT_TIME: Duration = Duration::from_secs(20);
const STRAIN_TIME: Duration = Duration::from_secs(45);
/// The bytes that a slow link carries in a second.
const SLOW: usize = 200_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Strain {
    /// Clients of all members keep all links full.
    Overload,
    /// A client of a follower sends much more than that member's link carries.
    BulkLoad,
    LongScript,
    /// Values of 16 MiB at 100 Mbit/s.
    LargeValues,
    /// Syncs of 3 s at one follower, or at all members.
    SlowSyncs,
    /// A round trip of 300 ms to one follower, or between all members.
    Distance,
    Idle,
    /// A learner lags for a while behind a slow link.
    Learner,
    LeaseReads,
    /// One member is down, and a bulk load fills the link between the others.
    TwoOfThree,
}

/// A client that sends the same pipeline again when it has all replies.
struct Loader {
    connection: ConnectionId,
    pipeline: Vec<Request>,
    rounds_left: usize,
}

impl Loader {
    fn new(world: &mut World, index: usize, pipeline: Vec<Request>, rounds: usize) -> Loader {
        Loader { connection: world.connect_standalone(index), pipeline, rounds_left: rounds }
    }

    fn go_on(&mut self, world: &mut World) {
        if self.rounds_left > 0 && !world.cluster.connections[self.connection].is_waiting() {
            self.rounds_left -= 1;
            world.send_all(self.connection, &self.pipeline);
        }
    }
}

fn writes(count: usize, bytes: usize) -> Vec<Request> {
    vec![request(&["SET", "load", &"v".repeat(bytes)]); count]
}

/// Whether a member that is not degraded has received no entry for five seconds.
/// A full entry of 1 MiB takes longer on a slow link.
fn is_stale(world: &World, index: usize) -> bool {
    world.cluster.machines[index].node().is_some_and(|node| {
        let (log, now) = (node.member.consensus().log(), enter(world.cluster.machines[index].host, || node.now()).0);
        node.member.leader_if_degraded().is_none()
            && log.held_since(log.last_index()).is_some_and(|at| now.since(at) >= 5 * SECOND)
    })
}

impl Strain {
    pub(super) const ALL: [Strain; 10] = [
        Strain::Overload,
        Strain::BulkLoad,
        Strain::LongScript,
        Strain::LargeValues,
        Strain::SlowSyncs,
        Strain::Distance,
        Strain::Idle,
        Strain::Learner,
        Strain::LeaseReads,
        Strain::TwoOfThree,
    ];

    pub(super) fn play(self, world: &mut World) -> Result<(), String> {
        let (leader, follower) = leader_and_follower(world);
        let mut loaders = self.begin(world, leader, follower);
        let mut visitors = Visitors::new(world, if self == Strain::Idle { 0 } else { 200 }, Duration::MAX);
        let (began, term) = (world.cluster.now, world.cluster.leader_term(leader));
        // The first and the last time of each alarm.
        let mut alarms = BTreeMap::new();
        let (mut was_in_doubt, mut has_elected) = (false, false);
        while world.cluster.now < began + STRAIN_TIME {
            loaders.iter_mut().for_each(|loader| loader.go_on(world));
            let mut signs = visitors.step(world)?;
            let loading = loaders.iter().map(|loader| &world.cluster.connections[loader.connection]);
            signs.extend(loading.filter(|loader| loader.has_ended).map(|loader| (loader.member, Sign::Fails(began))));
            let now = world.cluster.now;
            // An overloaded leader that doubts its majority may be replaced. That must close nothing and make nobody degraded.
            has_elected |= world.cluster.leader_term(leader) != term || world.cluster.leader_count() > 1;
            if !has_elected {
                was_in_doubt = self == Strain::Overload && signs.contains(&(leader, Sign::Unready));
            }
            if was_in_doubt {
                signs.retain(|(index, sign)| {
                    *sign != Sign::Unready || world.cluster.member(*index).leader_if_degraded().is_some()
                });
            }
            for (index, sign) in signs.into_iter().filter(|(index, sign)| !self.explains(world, *index, *sign)) {
                let sign = if matches!(sign, Sign::Fails(_)) { Sign::Fails(began) } else { sign };
                alarms.entry((index, sign)).or_insert(now..now).end = now;
            }
        }
        let has_stalled = self != Strain::Idle && visitors.written_at() < began + STRAIN_TIME / 2;
        if has_elected && !was_in_doubt || has_stalled || !alarms.is_empty() {
            let roles = format!("leader {leader}, follower {follower}");
            return Err(format!(
                "from {began:?}, {roles}; election: {has_elected}, stall: {has_stalled}, {alarms:.1?}"
            ));
        }
        Ok(())
    }

    /// Whether the manual gives another reason than degradation for a sign.
    fn explains(self, world: &World, index: usize, sign: Sign) -> bool {
        match (self, sign) {
            // A learner counts for no majority.
            (Strain::Learner, Sign::Unready) => index >= world.cluster.initial_members,
            // The leader doubts its majority while the answers queue behind the load.
            (Strain::TwoOfThree, Sign::Unready) => true,
            (Strain::Overload, Sign::Unready) => world.cluster.leader_term(index).is_some() || is_stale(world, index),
            _ => false,
        }
    }

    fn begin(self, world: &mut World, leader: usize, follower: usize) -> Vec<Loader> {
        let members = 0..world.cluster.initial_members;
        let narrow = |routes, bytes_a_second| with_network(|network| network.defects.narrow(routes, bytes_a_second));
        let either = pick(&[leader, follower], &mut world.cluster.rng);
        let some = if world.cluster.rng.random() { members.clone() } else { follower..follower + 1 };
        world.cluster.log(|| format!("{self:?} begins; leader {leader}, follower {follower}, at {either} or {some:?}"));
        match self {
            Strain::Overload => {
                // The requests that wait take the leader's link up to eight seconds.
                let mut count = world.cluster.rng.random_range(40..160) / members.len();
                // TCP may leave one follower a small share of that link, while the others stay prompt. With fewer
                // requests than these, the link would not stay full.
                if world.cluster.rng.random() {
                    narrow([(leader, follower)].into(), SLOW / 3);
                    count /= 2;
                }
                members.clone().for_each(|index| narrow(routes_from(index), SLOW * (members.len() - 1)));
                members.map(|index| Loader::new(world, index, writes(count, 10_000), usize::MAX)).collect()
            }
            Strain::BulkLoad | Strain::TwoOfThree => {
                if self == Strain::TwoOfThree {
                    world.cluster.crash(3 - leader - follower);
                }
                narrow(routes_from(follower), SLOW);
                narrow(routes_to(follower), SLOW * pick(&[1, 10], &mut world.cluster.rng));
                // If the only follower's answers queue for over five seconds, the cluster has an outage.
                let count = if self == Strain::BulkLoad { pick(&[50, 150, 600], &mut world.cluster.rng) } else { 50 };
                vec![Loader::new(world, follower, writes(count, 10_000), 600 / count)]
            }
            Strain::LongScript => {
                let command = pick(&["EVAL", "EVAL_RO"], &mut world.cluster.rng);
                world.cluster.disturb(SCRIPT_TIME);
                vec![Loader::new(world, either, vec![request(&[command, "while true do end", "0"])], 1)]
            }
            Strain::LargeValues => {
                members.for_each(|index| narrow(routes_from(index), 100_000_000 / 8));
                vec![Loader::new(world, either, writes(1, (16 << 20) - 100), 5)]
            }
            Strain::SlowSyncs => {
                some.for_each(|index| world.cluster.set_sync(index, 3 * SECOND));
                Vec::new()
            }
            Strain::Distance => {
                let speed = Speed { bytes_a_second: 100_000_000, latency: Duration::from_millis(150) };
                let routes = some.flat_map(|index| [routes_from(index), routes_to(index)]).flatten();
                with_network(|network| network.speeds.extend(routes.map(|route| (route, speed))));
                Vec::new()
            }
            Strain::Learner => {
                let learner = usize::from(join(world).0);
                world.run_for(3 * SECOND);
                narrow(routes_to(learner), SLOW);
                vec![Loader::new(world, leader, writes(4, 10_000), 150)]
            }
            Strain::Idle | Strain::LeaseReads => Vec::new(),
        }
    }
}
