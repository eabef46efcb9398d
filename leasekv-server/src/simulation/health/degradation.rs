//! One member has a lasting fault of its network. The promise to clients:
//!
//! - From 30 s after the fault on, each new client is served, if it goes on to the next member when one refuses it.
//! - A member that refuses clients fails `/ready`, and does not flap. The others keep their clients.
//! - Soon after the repair, all members serve again.
//!
//! With packet loss, the member may close late and flap, so its own clients have no promise.

use std::time::Duration;

use rand::RngExt;

use super::visitors::{Sign, Visitors, is_open};
use super::{leader_and_follower, routes_from, routes_to};
use crate::simulation::clients::connection::{ConnectionId, request};
use crate::simulation::link_faults::is_whole;
use crate::simulation::system::defects::Defects;
use crate::simulation::system::network::LARGE_BUFFER_BYTES;
use crate::simulation::system::with_network;
use crate::simulation::world::World;
use crate::simulation::{SECOND, pick};

const FAULT_TIME: Duration = Duration::from_secs(60);
const NOTICE_TIME: Duration = Duration::from_secs(30);
/// A leader that nobody reaches has closed its port after this time.
const BLOCKED_TIME: Duration = Duration::from_secs(10);
const TRANSFER_TIME: Duration = Duration::from_secs(15);
const RECOVERY_TIME: Duration = Duration::from_secs(15);
/// A client that waits longer is not served.
const PATIENCE: Duration = Duration::from_secs(5);
/// With values of up to this size, the clients write 100 kB a second.
const MAX_BYTES: usize = 20_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Degradation {
    /// Large packets from a follower, to it, or both are dropped.
    WrongMtu,
    /// Bits change on the links.
    ChangedBits,
    /// A follower has a fraction of the bandwidth that it needs.
    NarrowFollower,
    LossyFollower,
    /// No member can connect to the leader, but its own connections work.
    BlockedLeader,
    /// The leader cannot send as much as clients write, until an operator runs `member transfer`.
    NarrowLeader,
    /// Large packets do not reach the leader. All writes are small, except for one at a follower.
    OneLargeWrite,
}

impl Degradation {
    pub(super) const ALL: [Degradation; 7] = [
        Degradation::WrongMtu,
        Degradation::ChangedBits,
        Degradation::NarrowFollower,
        Degradation::LossyFollower,
        Degradation::BlockedLeader,
        Degradation::NarrowLeader,
        Degradation::OneLargeWrite,
    ];

    pub(super) fn play(self, world: &mut World) -> Result<(), String> {
        let buffer_bytes = pick(&[128 << 10, LARGE_BUFFER_BYTES], &mut world.cluster.rng);
        with_network(|network| network.buffer_bytes = buffer_bytes);
        let mut visitors =
            Visitors::new(world, if self == Degradation::OneLargeWrite { 20 } else { MAX_BYTES }, PATIENCE);
        visitors.warm_up(world)?;
        let victim = self.begin(world);
        match self {
            Degradation::ChangedBits => return change_bits(world, &mut visitors),
            Degradation::NarrowLeader => transfer(world, &mut visitors, victim)?,
            _ => {}
        }
        self.judge(world, &mut visitors, victim)?;
        world.cluster.log(|| "the network is repaired".to_owned());
        with_network(|network| network.defects = Defects::default());
        judge_recovery(world, &mut visitors)
    }

    /// Returns the member that may refuse clients.
    fn begin(self, world: &mut World) -> usize {
        let (leader, follower) = leader_and_follower(world);
        let (rng, mut defects) = (&mut world.cluster.rng, Defects::default());
        let directions = [routes_from(follower), routes_to(follower)];
        let (first, end) = pick(&[(0, 1), (1, 2), (0, 2)], rng);
        let some = directions[first..end].iter().cloned();
        let followers = world.cluster.initial_members - 1;
        match self {
            Degradation::WrongMtu => defects.wrong_mtu.extend(some.flatten()),
            Degradation::ChangedBits => {}
            Degradation::NarrowFollower => {
                let bytes_a_second = rng.random_range(10_000..30_000);
                directions.iter().for_each(|routes| defects.narrow(routes.clone(), bytes_a_second));
            }
            Degradation::LossyFollower => defects.lossy.extend(directions.iter().flatten()),
            Degradation::BlockedLeader => defects.blocked_port = Some(leader),
            Degradation::NarrowLeader => {
                defects.narrow(routes_from(leader), followers * rng.random_range(40_000..70_000))
            }
            Degradation::OneLargeWrite => {
                defects.wrong_mtu = routes_to(leader);
                let client = world.connect_standalone(follower);
                world.send_all(client, &[request(&["SET", "large", &"v".repeat(3_000)])]);
            }
        }
        world.cluster.log(|| format!("{self:?} begins, with leader {leader} and follower {follower}: {defects:?}"));
        with_network(|network| network.defects = defects);
        if matches!(self, Degradation::BlockedLeader | Degradation::NarrowLeader) { leader } else { follower }
    }

    fn judge(self, world: &mut World, visitors: &mut Visitors, victim: usize) -> Result<(), String> {
        let (began, mut has_refused) = (world.cluster.now, false);
        while world.cluster.now < began + FAULT_TIME {
            let signs = visitors.step(world)?;
            let lasted = world.cluster.now - began;
            let fail =
                |what: &str| Err(format!("{lasted:?} after the fault of {victim} at {began:?}, {what}: {signs:?}"));
            // Below a narrow leader, all members may have given up.
            if self == Degradation::NarrowLeader && lasted < RECOVERY_TIME {
                continue;
            }
            for (index, sign) in &signs {
                match sign {
                    Sign::Fails(_) if self == Degradation::LossyFollower && *index == victim => {}
                    Sign::Fails(arrival) if *arrival >= began + NOTICE_TIME => return fail("a client is not served"),
                    Sign::Refuses | Sign::ClosesIdle if *index != victim => return fail("a healthy member closes"),
                    Sign::Unready if *index != victim && lasted >= NOTICE_TIME => {
                        return fail("a healthy member is not ready");
                    }
                    _ => {}
                }
            }
            match is_open(victim) {
                true if has_refused && self != Degradation::LossyFollower => return fail("its port opens again"),
                true if self == Degradation::BlockedLeader && lasted > BLOCKED_TIME => return fail("its port is open"),
                true => {}
                false if lasted >= NOTICE_TIME && !signs.contains(&(victim, Sign::Unready)) => {
                    return fail("it is ready, but refuses clients");
                }
                false => has_refused = true,
            }
        }
        Ok(())
    }
}

fn judge_recovery(world: &mut World, visitors: &mut Visitors) -> Result<(), String> {
    let due = world.cluster.now + RECOVERY_TIME;
    while world.cluster.now < due + PATIENCE + SECOND {
        let mut signs = visitors.step(world)?;
        signs.retain(|(_, sign)| !matches!(sign, Sign::Fails(arrival) if *arrival < due));
        if world.cluster.now >= due && !signs.is_empty() {
            return Err(format!("at {:?}, the members have not recovered: {signs:?}", world.cluster.now));
        }
    }
    Ok(())
}

/// Changes a bit on a link of the leader about once a second. That must cost no client its service.
fn change_bits(world: &mut World, visitors: &mut Visitors) -> Result<(), String> {
    let end = world.cluster.now + 20 * SECOND;
    while world.cluster.now < end {
        if world.cluster.rng.random_bool(0.1) && is_whole(&world.cluster) {
            let (leader, follower) = leader_and_follower(world);
            let (from, to) = pick(&[(leader, follower), (follower, leader)], &mut world.cluster.rng);
            // In a small packet, the bit is often in a frame's length.
            let min_bytes = pick(&[1, 1_000], &mut world.cluster.rng);
            world.cluster.log(|| format!("a bit changes from {from} to {to}"));
            world.cluster.disturb(5 * SECOND);
            with_network(|network| network.change_bit(from, to, min_bytes));
        }
        let signs = visitors.step(world)?;
        if signs.iter().any(|(_, sign)| *sign != Sign::Unready) {
            return Err(format!("at {:?}, a client is not served: {signs:?}", world.cluster.now));
        }
    }
    Ok(())
}

/// Lets the queues grow, and then sends the requests of `member transfer`.
fn transfer(world: &mut World, visitors: &mut Visitors, leader: usize) -> Result<(), String> {
    let asked_at = world.cluster.now + SECOND * world.cluster.rng.random_range(10..35);
    let (mut line, mut operator) = ("LEASEKV.MEMBER SUCCESSOR".to_owned(), None::<ConnectionId>);
    let mut last_reply = String::new();
    let is_replaced = |world: &World| world.cluster.leader_term(leader).is_none() && world.cluster.leader_count() == 1;
    while !is_replaced(world) {
        visitors.step(world)?;
        if world.cluster.now > asked_at + TRANSFER_TIME {
            return Err(format!("`member transfer` of {asked_at:?} has not replaced {leader}: {last_reply:?}"));
        }
        if let Some(answered) = operator.take_if(|operator| !world.replies(*operator).is_empty()) {
            last_reply = world.replies(answered).remove(0);
            world.cluster.close(answered);
            if let Some(successor) = last_reply.lines().nth(1).filter(|_| line.contains("SUCCESSOR")) {
                line = format!("LEASEKV.MEMBER TRANSFER {successor}");
            }
        }
        if operator.is_none() && world.cluster.now >= asked_at {
            let connection = *operator.insert(world.connect(leader));
            world.send(connection, &line);
        }
    }
    Ok(())
}
