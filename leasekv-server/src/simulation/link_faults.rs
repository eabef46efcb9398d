//! Faults of the connections between members, and what the members must make of them.

use std::time::Duration;

use rand::RngExt;
use rand::seq::IndexedRandom;

use super::SECOND;
use super::clients::connection::request;
use super::clients::direct::quiet_world;
use super::cluster::{Cluster, id};
use super::coverage::Case;
use super::scenarios::calm_world_of;
use super::system::network::Speed;
use super::system::with_network;
use super::world::{Plan, World};
use leasekv::consensus::Term;
use leasekv::id::Id;

/// The manual's time within which a connection that passes no bytes is replaced.
const STALL_TIME: Duration = Duration::from_secs(3);

#[derive(Clone, Copy, Debug)]
pub(crate) enum LinkFault {
    Slow,
    Stall,
    LateHandshake,
    Reset,
}

/// Causes a fault on some of the connections from and to the machine `index`.
pub(super) fn inject_fault(cluster: &mut Cluster, index: usize, fault: LinkFault) {
    let others = (0..cluster.machines.len()).filter(|it| *it != index && !cluster.machines[*it].is_off);
    let mut ways: Vec<_> = others.flat_map(|it| [(index, it), (it, index)]).collect();
    if cluster.rng.random_bool(0.6) {
        ways = Vec::from_iter(ways.choose(&mut cluster.rng).copied());
    }
    for (from, to) in ways {
        match fault {
            LinkFault::Slow => {
                let speed = Speed {
                    bytes_a_second: 5_000 << cluster.rng.random_range(0..8),
                    latency: Duration::from_millis(1 << cluster.rng.random_range(0..8)),
                };
                cluster.log(|| format!("from {from} to {to}: {speed:?}"));
                cluster.disturb(Duration::ZERO);
                with_network(|network| network.speeds.insert((from, to), speed));
            }
            LinkFault::Stall => stall(cluster, from, to),
            LinkFault::LateHandshake => {
                let delay = Duration::from_millis(cluster.rng.random_range(100..5_000));
                delay_handshake(cluster, from, to, delay);
            }
            LinkFault::Reset => reset(cluster, from, to),
        }
    }
}

/// Lets the present connection from one member to another pass no more bytes. A new one works.
pub(super) fn stall(cluster: &mut Cluster, from: usize, to: usize) {
    if let Some(socket) = with_network(|network| network.link(from, to)) {
        cluster.log(|| format!("the connection from {from} to {to} stalls"));
        cluster.coverage.count(Case::Stall);
        cluster.disturb(STALL_TIME);
        with_network(|network| network.stall(socket));
    }
}

/// Resets the connection from one member to another, at one end or at both.
pub(super) fn reset(cluster: &mut Cluster, from: usize, to: usize) {
    let Some(socket) = with_network(|network| network.link(from, to)) else {
        return;
    };
    let both = [socket, socket.other_end()];
    let ends = [&both[..1], &both[1..], &both, &both][cluster.rng.random_range(0..4)];
    let machines: Vec<usize> = ends.iter().map(|end| if *end == socket { from } else { to }).collect();
    cluster.log(|| format!("the connection from {from} to {to} is reset at {machines:?}"));
    cluster.coverage.count(Case::Reset);
    cluster.disturb(Duration::ZERO);
    with_network(|network| ends.iter().for_each(|end| network.reset(*end)));
}

/// Makes one member connect to another again, and delays that handshake.
fn delay_handshake(cluster: &mut Cluster, from: usize, to: usize, delay: Duration) {
    cluster.log(|| format!("the next handshake from {from} to {to} takes {delay:?}"));
    cluster.disturb(delay);
    with_network(|network| network.handshake_delays.insert((from, to), delay));
    reset(cluster, from, to);
}

/// Whether all members that have kept their data take part, follow one leader, and have working links to each other.
pub(super) fn is_whole(cluster: &Cluster) -> bool {
    let sound = cluster.sound_members();
    let is_linked = |from: usize, to: usize| {
        cluster.machines[from].node().is_some_and(|node| node.peers.is_linked(id(to)))
            && with_network(|network| network.has_working_link(from, to))
    };
    let views = views(cluster);
    views.iter().all(|it| it.1.is_some() && *it == views[0])
        && sound.iter().all(|&from| {
            cluster.machines[from].takes_part(cluster.now) && sound.iter().all(|&to| to == from || is_linked(from, to))
        })
}

/// The term and the leader of each member that has kept its data.
fn views(cluster: &Cluster) -> Vec<(Term, Option<Id>)> {
    let view = |index: usize| {
        let consensus = cluster.machines[index].member().map(|it| it.consensus());
        consensus.map_or((Term(0), None), |it| (it.term(), it.leader()))
    };
    cluster.sound_members().into_iter().map(view).collect()
}

/// Plays `act` on a whole cluster, and checks that the cluster is then whole again, without an election.
fn without_election(
    world: &mut World,
    cause: &str,
    act: impl FnOnce(&mut World) -> Result<(), String>,
) -> Result<(), String> {
    let before = views(&world.cluster);
    act(world)?;
    let what = format!("working links after {cause}");
    world.wait_for(&what, 3 * SECOND, |it| is_whole(&it.cluster))?;
    match views(&world.cluster) == before {
        true => Ok(()),
        false => Err(format!("by {:?}, an election after {cause}", world.cluster.now)),
    }
}

/// Checks that a reset of the connection from one member to another causes no election.
pub(super) fn check_reset(world: &mut World, from: usize, to: usize) -> Result<(), String> {
    without_election(world, "a single reset", |world| {
        reset(&mut world.cluster, from, to);
        world.run_until(world.cluster.now + SECOND * 3 / 10);
        Ok(())
    })
}

/// Writes what takes the links more than a second. Checks that this causes no election, and that hardly any entry is
/// sent twice.
pub(super) fn check_slow_links(world: &mut World, bytes_a_second: usize) -> Result<(), String> {
    // A member that has just joined may have dropped entries, which must be sent again. Clients go on writing, so the
    // logs need never be equal: wait for the entries that exist now.
    let ends = |world: &World| -> Vec<_> {
        let members = world.cluster.sound_members().into_iter().filter_map(|it| world.cluster.machines[it].member());
        members.map(|member| member.consensus().log().last()).collect()
    };
    let latest = ends(world).into_iter().max();
    // A slow sync that began during the faults can hold a member back for 3 s more.
    world.wait_for("all members having caught up", 8 * SECOND, |it| ends(it).into_iter().min() >= latest)?;
    without_election(world, "writes on slow links", |world| {
        let cluster = &mut world.cluster;
        cluster.limit_bandwidth(bytes_a_second);
        cluster.traffic.clear();
        let (index, count) = (cluster.leader(), cluster.rng.random_range(1..10));
        let value = vec![b'v'; bytes_a_second * 5 / 4 / count];
        let client = world.connect(index);
        world.send_all(client, &vec![vec![b"SET".to_vec(), b"burst".to_vec(), value]; count]);
        world.run_until(world.cluster.now + SECOND);
        world.wait_for("the commit of the writes", 10 * SECOND, |it| it.replies(client) == vec!["+OK\r\n"; count])?;
        world.cluster.speed_up();
        world.cluster.coverage.count(Case::SlowWrites);
        let sound = world.cluster.sound_members();
        let mut traffic = world.cluster.traffic.iter();
        match traffic.find(|(to, it)| sound.contains(to) && 10 * it.repeated_bytes > it.new_bytes) {
            Some((to, traffic)) => Err(format!("entries are sent to {to} again: {traffic:?}")),
            None => Ok(()),
        }
    })
}

fn plan(members: usize) -> Plan {
    Plan { members, has_connection_faults: true, ..Plan::default() }
}

/// Returns a cluster without faults, its leader and a follower.
fn whole_world(seed: u64) -> (World, usize, usize) {
    let mut world = calm_world_of(seed, plan(3));
    assert!(is_whole(&world.cluster));
    let leader = world.cluster.leader();
    (world, leader, (leader + 1) % 3)
}

fn assert_writes_within(world: &mut World, limit: Duration) {
    let since = world.cluster.now;
    let waited = world.wait_for("a write", limit, |it| it.clients.written_at > since + SECOND / 100);
    assert_eq!(waited, Ok(()));
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn a_reset_on_an_idle_leaders_link_causes_no_election() {
    for seed in 0..10 {
        let (mut world, leader, follower) = whole_world(seed);
        world.clients.is_idle = true;
        world.run_for(SECOND);
        assert_eq!(check_reset(&mut world, leader, follower), Ok(()));
        assert_eq!(check_reset(&mut world, follower, leader), Ok(()));
    }
}

#[test]
fn a_quiet_cluster_repairs_a_reset_link_in_either_direction_without_an_election() {
    let mut world = quiet_world(1, Plan::default());
    let leader = world.cluster.leader();
    for (from, to) in [(leader, (leader + 1) % 3), ((leader + 1) % 3, leader)].repeat(2) {
        assert_eq!(check_reset(&mut world, from, to), Ok(()));
    }
}

#[test]
fn slow_links_carry_each_entry_once() {
    for seed in 0..5 {
        let (mut world, ..) = whole_world(seed);
        world.clients.is_idle = true;
        assert_eq!(check_slow_links(&mut world, 1_000_000), Ok(()));
    }
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn writes_are_back_two_seconds_after_a_long_cut() {
    assert_writes_after_cuts(&[(2, 60)]);
}

#[test]
#[ignore = "slow"]
fn writes_are_back_two_seconds_after_cuts_of_other_lengths() {
    assert_writes_after_cuts(&[(0, 15), (1, 30), (3, 61), (4, 62)]);
}

fn assert_writes_after_cuts(cuts: &[(u64, u32)]) {
    for &(seed, seconds) in cuts {
        let mut world = calm_world_of(seed, Plan { members: 2, ..plan(3) });
        world.cluster.cut_off(0);
        world.run_for(seconds * SECOND);
        world.cluster.heal();
        assert_writes_within(&mut world, 2 * SECOND);
    }
}

#[test]
fn stalled_connections_are_opened_again_within_seconds() {
    for (seed, is_idle) in [(0, false), (1, false), (2, true), (3, true)] {
        let (mut world, ..) = whole_world(seed);
        world.clients.is_idle = is_idle;
        for (from, to) in [(0, 1), (0, 2), (1, 0), (1, 2), (2, 0), (2, 1)] {
            stall(&mut world.cluster, from, to);
        }
        let waited = world.wait_for("working links", 6 * SECOND, |it| is_whole(&it.cluster));
        assert_eq!(waited, Ok(()), "seed {seed}");
    }
}

/// Plays a leader that runs `scripts` endless scripts, one in each turn. Returns the world and that leader.
fn busy_leader(ticks_us: &'static [u64], scripts: usize) -> (World, usize) {
    let mut world = quiet_world(1, Plan { has_scripts: true, ticks_us, ..Plan::default() });
    let leader = world.cluster.leader();
    for _ in 0..scripts {
        let client = world.connect_standalone(leader);
        world.send_all(client, &[request(&["EVAL", "while true do end", "0"])]);
    }
    world.run_for(SECOND / 5);
    (world, leader)
}

#[test]
fn a_stalled_connection_to_a_member_that_is_busy_again_and_again_is_replaced() {
    let (mut world, leader) = busy_leader(&[5_000], 40);
    let follower = (leader + 1) % 3;
    stall(&mut world.cluster, follower, leader);
    assert_eq!(world.wait_for("working links", 7 * SECOND, |it| is_whole(&it.cluster)), Ok(()));
}

#[test]
fn the_connections_to_a_member_stay_during_its_long_commands() {
    let (mut world, leader) = busy_leader(&[50_000], 5);
    let link = || with_network(|network| network.link((leader + 1) % 3, leader));
    let before = link();
    world.await_replies(5);
    assert!(before.is_some() && link() == before && world.cluster.now > 20 * SECOND);
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn a_late_handshake_does_not_shut_the_member_out() {
    for seed in 0..3 {
        let (mut world, leader, follower) = whole_world(seed);
        delay_handshake(&mut world.cluster, follower, leader, SECOND * 9 / 2);
        world.run_for(5 * SECOND);
        assert!(with_network(|network| network.has_overtaken_handshake));
        assert!(is_whole(&world.cluster), "seed {seed}");
        // Without the third member, writes need the follower.
        world.cluster.crash((leader + 2) % 3);
        assert_writes_within(&mut world, SECOND);
    }
}

#[test]
fn subscribers_are_counted_after_a_reconnect_but_not_after_an_unnoticed_restart() {
    for seed in 0..4 {
        let mut world = super::clients::direct::quiet_world(seed, Plan::default());
        let leader = world.cluster.leader();
        let follower = (leader + 1) % 3;
        let receivers = |world: &mut World| {
            world.run_for(4 * SECOND);
            let publisher = world.connect_standalone(leader);
            world.send(publisher, "PUBLISH news hello");
            world.run_for(SECOND);
            world.replies(publisher).concat()
        };
        let subscriber = world.connect_standalone(follower);
        world.send(subscriber, "SUBSCRIBE news");
        world.run_for(SECOND);
        stall(&mut world.cluster, follower, leader);
        assert_eq!(receivers(&mut world), ":1\r\n");

        stall(&mut world.cluster, follower, leader);
        world.cluster.crash_for(follower, SECOND / 100);
        assert_eq!(receivers(&mut world), ":0\r\n");
    }
}
