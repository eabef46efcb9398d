//! Runs in which members stand still, while their clients give up and write newer values elsewhere. They judge only what
//! the clients see: after a long freeze, old connections are closed and the newer values stay. A short one is only a pause.

use std::time::Duration;

use rand::RngExt;

use super::clients::connection::{ConnectionId, request};
use super::clients::direct::quiet_world;
use super::scenarios::{join, set_round_trip};
use super::service::{RECONNECT_TIME, SHORT_FREEZE};
use super::system::with_network;
use super::world::{Plan, World};
use super::{SECOND, pick};
use crate::member::forwarding::Availability;
use crate::server::event_loop::Phase;
use leasekv::machine::clock::TRUE_RATE_PPB;

const ROUNDS: usize = 3;
/// The manual's time after which a frozen member must close its standalone connections.
const LONG_FREEZE: Duration = Duration::from_secs(6);
const MOMENT: Duration = Duration::from_micros(1);

/// What stands still.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Extent {
    Process,
    /// Its sockets go on, and fill with old messages.
    ProcessAndClock,
    /// Packets are lost, and TCP repeats them later.
    Machine,
}

/// A client of the frozen member, which appends "old" to a key of its own.
struct Writer {
    connection: ConnectionId,
    key: String,
}

impl Writer {
    fn write(world: &mut World, connection: ConnectionId) -> Writer {
        let key = format!("key{}", connection.0);
        let lines = [format!("APPEND {key} old"), format!("EVAL return(redis.call('APPEND',KEYS[1],'old')) 1 {key}")];
        let line = &lines[world.cluster.rng.random_range(0..lines.len())];
        world.send(connection, line);
        Writer { connection, key }
    }
}

pub(super) fn play(world: &mut World) -> Result<(), String> {
    world.settle_down();
    if world.cluster.plan.members == 1 || world.cluster.rng.random_bool(0.3) {
        join(world);
        world.settle_down();
    }
    (0..ROUNDS).try_for_each(|_| play_round(world))
}

fn play_round(world: &mut World) -> Result<(), String> {
    let cluster = &mut world.cluster;
    let victim = if cluster.rng.random_bool(0.3) { cluster.leader() } else { cluster.any_machine() };
    let other = (victim + cluster.rng.random_range(1..cluster.machines.len())) % cluster.machines.len();
    let extent = pick(&[Extent::Process, Extent::ProcessAndClock, Extent::Machine], &mut cluster.rng);
    let (least_ms, most_ms) = pick(&[(1, 3_999), (3_900, 3_999), (6_001, 6_100), (6_001, 20_000)], &mut cluster.rng);
    let length = Duration::from_millis(cluster.rng.random_range(least_ms..most_ms));
    let is_sole_voter = cluster.plan.members == 1 && victim == 0;
    let must_close = length > LONG_FREEZE && !is_sole_voter;
    assert!(must_close || is_sole_voter || length < SHORT_FREEZE);

    let [idle, early, late] = [(); 3].map(|()| world.connect_standalone(victim));
    run_up_to(world, 2 * SECOND);
    let stepped = world.cluster.any_machine();
    world.cluster.machines[stepped].skew_wall_clock(&mut world.cluster.rng);
    world.run_for(SECOND / 100);
    // A cut keeps the first write in the member's queue.
    if must_close && world.cluster.rng.random_bool(0.3) {
        world.cluster.cut_off(victim);
    }
    let mut writers = vec![Writer::write(world, early)];
    run_to_some_phase(world, victim);
    stand_still(world, victim, extent, length, |world| {
        writers.push(Writer::write(world, late));
        if extent != Extent::Machine {
            let unaccepted = world.connect_standalone(victim);
            writers.push(Writer::write(world, unaccepted));
        }
        if must_close { move_on(world, &writers, other, length) } else { Ok(()) }
    })?;
    world.cluster.heal();
    // TCP's timeout for a retransmission may have grown to the length of the freeze.
    world.run_for(RECONNECT_TIME + SECOND + length * u32::from(extent == Extent::Machine));

    let what = format!("after a freeze of {victim} for {length:?} ({extent:?})");
    for Writer { connection, key } in &writers {
        let value = ask(world, victim, &format!("GET {key}"))?;
        if value != if must_close { "$3\r\nnew\r\n" } else { "$3\r\nold\r\n" } {
            return Err(world.cluster.describe(*connection, &format!("{what}, {key} is {value:?}")));
        }
    }
    for id in writers.iter().map(|it| it.connection).chain([idle]) {
        let it = &world.cluster.connections[id];
        let is_right = if must_close { it.has_ended || it.has_left } else { !it.has_ended && !it.is_waiting() };
        if !is_right {
            return Err(world.cluster.describe(id, &format!("{what}, a client has {:?}", world.replies(id))));
        }
    }
    Ok(())
}

fn run_up_to(world: &mut World, most: Duration) {
    let time = most.mul_f64(world.cluster.rng.random());
    world.run_for(time);
}

/// Runs for about as long as a write takes. Often stops within a turn of the member, which chance alone would not.
fn run_to_some_phase(world: &mut World, index: usize) {
    if world.cluster.rng.random() {
        return run_up_to(world, 2_000 * MOMENT);
    }
    while world.cluster.machines[index].process.as_ref().is_some_and(|it| it.is_between_turns()) {
        world.run_for(MOMENT / 2);
    }
    run_up_to(world, 3 * MOMENT);
}

/// Runs to the end of a freeze, which `meanwhile` must not outlast.
fn stand_still(
    world: &mut World,
    index: usize,
    extent: Extent,
    length: Duration,
    meanwhile: impl FnOnce(&mut World) -> Result<(), String>,
) -> Result<(), String> {
    let cluster = &mut world.cluster;
    let end = cluster.now + length;
    // A busy process has read its clock ahead of the simulation.
    let stopped_at = cluster.machines[index].process.as_ref().expect("it runs").busy_until.clamp(cluster.now, end);
    cluster.freeze(index, length + MOMENT);
    with_network(|network| network.paused = (extent == Extent::Machine).then_some(index));
    meanwhile(world)?;
    world.run_for(end - world.cluster.now);
    with_network(|network| network.paused = None);
    if extent != Extent::Process {
        let clock = &mut world.cluster.machines[index].host.clock;
        clock.start -= clock.read(end).since(clock.read(stopped_at));
    }
    Ok(())
}

/// Lets the writers time out, and set their keys at the member `other`. If the freeze leaves time, that may restart.
fn move_on(world: &mut World, writers: &[Writer], other: usize, freeze: Duration) -> Result<(), String> {
    world.run_for(SECOND);
    for Writer { connection, key } in writers {
        match world.cluster.rng.random_range(0..3) {
            0 => world.cluster.close(*connection),
            1 => world.cluster.reset(*connection),
            // The end of the connection is lost, or a proxy keeps it open.
            _ => {}
        }
        assert_eq!(ask(world, other, &format!("SET {key} new"))?, "+OK\r\n");
    }
    if freeze > 2 * LONG_FREEZE && world.cluster.rng.random() {
        world.cluster.crash_for(other, SECOND / 10);
    }
    Ok(())
}

/// Sends a request on a new connection. That stays open, so that a closing without a cause is noticed.
fn ask(world: &mut World, index: usize, line: &str) -> Result<String, String> {
    let client = world.connect_standalone(index);
    world.send(client, line);
    world.wait_for("a reply", 4 * SECOND, |it| !it.replies(client).is_empty())?;
    Ok(world.replies(client).concat())
}

/// Pauses the machine of a member for just over six seconds, while its client writes there, and then at another one.
fn assert_pause_is_noticed(world: &mut World, victim: usize, client: ConnectionId) {
    let length = LONG_FREEZE + SECOND / 10;
    let other =
        |it: &World| (0..3).find(|index| *index != victim && it.availability(*index) == Some(Availability::Open));
    let paused = stand_still(world, victim, Extent::Machine, length, |world| {
        world.send(client, "SET key old");
        world.wait_for("an open port", 5 * SECOND, |it| other(it).is_some())?;
        world.run_for(SECOND / 500);
        ask(world, other(world).expect("it is open"), "SET key new").map(drop)
    });
    assert_eq!(paused, Ok(()));
    world.run_for(RECONNECT_TIME + SECOND + length);
    assert_eq!(world.replies(client), ["closed"]);
    assert_eq!(ask(world, victim, "GET key").as_deref(), Ok("$3\r\nnew\r\n"));
}

#[test]
fn a_leader_notices_its_pause_although_its_successor_was_paused_since_the_last_entry() {
    for seed in 0..5 {
        let mut world = quiet_world(seed, Plan::default());
        let leader = world.cluster.leader();
        let [client, writer] = [(); 2].map(|()| world.connect_standalone(leader));
        world.run_for(SECOND);
        world.send(writer, "SET last entry");
        world.await_replies(1);
        // Each pause is too short to break a link, which could cause a new entry.
        for follower in [1, 2, 1, 2].map(|offset| (leader + offset) % 3) {
            assert_eq!(stand_still(&mut world, follower, Extent::ProcessAndClock, SECOND, |_| Ok(())), Ok(()));
            world.run_for(SECOND / 50);
        }
        world.run_for(SECOND * 7 / 10);
        assert_pause_is_noticed(&mut world, leader, client);
    }
}

#[test]
fn a_restarted_member_notices_a_pause_as_soon_as_its_port_is_open() {
    for seed in 0..5 {
        let mut world = quiet_world(seed, Plan::default());
        let follower = (world.cluster.leader() + 1) % 3;
        world.cluster.crash(follower);
        assert!(ask(&mut world, (follower + 1) % 3, "SET missed entry").is_ok());
        set_round_trip(SECOND / 16);
        world.cluster.start(follower);
        let is_open = |it: &World| it.availability(follower) == Some(Availability::Open);
        assert_eq!(world.wait_for("an open port", 5 * SECOND, is_open), Ok(()));
        world.run_for(SECOND / 500);
        let client = world.connect_standalone(follower);
        world.run_for(SECOND / 500);
        assert_pause_is_noticed(&mut world, follower, client);
    }
}

#[test]
fn a_leader_notices_its_pause_although_its_successor_reads_the_last_entry_late() {
    for seed in 0..5 {
        let mut world = quiet_world(seed, Plan::default());
        let leader = world.cluster.leader();
        let [client, writer] = [(); 2].map(|()| world.connect_standalone(leader));
        world.run_for(SECOND);
        (1..3).for_each(|offset| world.cluster.freeze((leader + offset) % 3, 3 * SECOND));
        world.send(writer, "SET last entry");
        world.run_for(SECOND * 5 / 2);
        assert_pause_is_noticed(&mut world, leader, client);
    }
}

#[test]
fn a_restarted_leader_notices_a_pause_before_its_first_commit() {
    for seed in 0..5 {
        let mut world = quiet_world(seed, Plan::default());
        (0..3).for_each(|index| world.cluster.crash(index));
        set_round_trip(SECOND / 16);
        (0..3).for_each(|index| world.cluster.start(index));
        let elected = |it: &World| (0..3).find(|index| it.availability(*index) == Some(Availability::Starting));
        assert_eq!(world.wait_for("an election", 5 * SECOND, |it| elected(it).is_some()), Ok(()));
        let leader = elected(&world).expect("a leader");
        world.run_for(SECOND / 500);
        let client = world.connect_standalone(leader);
        world.run_for(SECOND / 500);
        assert_pause_is_noticed(&mut world, leader, client);
    }
}

#[test]
fn a_member_notices_a_pause_during_which_the_others_have_founded_the_cluster() {
    for seed in 0..5 {
        let mut world = World::new(seed, &Plan { has_faults: false, has_changes: true, ..Plan::default() });
        world.clients.is_idle = true;
        world.cluster.machines.iter_mut().for_each(|machine| machine.host.wall_clock.ahead_ms = 0);
        world.run_for(MOMENT);
        (1..3).for_each(|index| world.cluster.crash_for(index, SECOND / 2));
        world.run_for(SECOND / 5);
        let client = world.connect_standalone(0);
        world.run_for(SECOND / 5);
        assert_eq!([0, 1, 2].map(|index| world.availability(index)), [Some(Availability::Starting), None, None]);
        assert_pause_is_noticed(&mut world, 0, client);
    }
}

#[test]
fn founders_whose_wall_clocks_differ_keep_their_first_clients() {
    for seed in 0..10 {
        let mut world = World::new(seed, &Plan { has_faults: false, has_changes: true, ..Plan::default() });
        world.clients.is_idle = true;
        (0..3).for_each(|index| world.cluster.machines[index].host.wall_clock.ahead_ms = 60_000 * index as i64);
        world.run_for(SECOND / 500);
        let clients = [0, 1, 2].map(|index| world.connect_standalone(index));
        clients.iter().for_each(|client| world.send(*client, "SET key value"));
        world.settle_down();
        assert_eq!(clients.map(|client| world.replies(client).concat()), ["+OK\r\n"; 3]);
    }
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn a_member_whose_clock_has_gained_in_a_long_partition_closes_no_clients_of_the_others() {
    let mut world = quiet_world(1, Plan::default());
    let [leader, absent, follower] = [0, 1, 2].map(|offset| (world.cluster.leader() + offset) % 3);
    // These are the manual's limits of 0.1 %. The absent member gains 4.6 s.
    for (index, permille) in [(leader, 999), (absent, 1_001), (follower, 999)] {
        world.cluster.machines[index].set_rate(world.cluster.now, TRUE_RATE_PPB / 1_000 * permille);
    }
    let clients = [leader, follower].map(|index| world.connect_standalone(index));
    world.cluster.cut_off(absent);
    world.run_for(2_300 * SECOND);
    world.cluster.heal();
    world.run_for(3 * RECONNECT_TIME);
    assert_eq!(world.availability(absent), Some(Availability::Open));
    clients.iter().for_each(|client| world.send(*client, "SET key value"));
    world.run_for(SECOND);
    assert_eq!(clients.map(|client| world.replies(client).concat()), ["+OK\r\n"; 2]);
}

#[test]
fn a_member_that_runs_a_long_script_keeps_its_clients() {
    for (offset, command) in [(0, "EVAL"), (1, "EVAL_RO")] {
        let plan = Plan { has_faults: false, has_changes: true, has_scripts: true, keeps_log: true, ..Plan::default() };
        let mut world = World::new(1, &Plan { ticks_us: &[70_000], ..plan });
        world.settle_down();
        let clients = [0, 1, 2].map(|index| world.connect_standalone(index));
        let busy = (world.cluster.leader() + offset) % 3;
        world.send_all(clients[busy], &[request(&[command, "while true do end", "0"])]);
        assert!(world.await_replies(1) > LONG_FREEZE);
        world.run_for(RECONNECT_TIME);
        assert!(clients.iter().all(|it| !world.cluster.connections[*it].has_ended), "{command}");
    }
}

#[test]
fn a_sole_voter_keeps_its_clients_through_a_long_freeze_and_its_learner_does_not() {
    let mut world = quiet_world(1, Plan { members: 1, ..Plan::default() });
    join(&mut world);
    world.settle_down();
    for (index, expected) in [(1, "closed"), (0, ":1\r\n")] {
        let client = world.connect_standalone(index);
        world.run_for(SECOND / 100);
        world.cluster.freeze(index, LONG_FREEZE + SECOND);
        world.send(client, "INCR count");
        world.run_for(LONG_FREEZE + SECOND + RECONNECT_TIME);
        assert_eq!(world.replies(client), [expected], "member {index}");
    }
}

#[test]
fn a_member_that_gets_a_twentieth_of_the_time_keeps_its_clients() {
    let mut world = quiet_world(1, Plan::default());
    let follower = (world.cluster.leader() + 1) % 3;
    let client = world.connect_standalone(follower);
    for _ in 0..7 {
        world.cluster.freeze(follower, SECOND * 19 / 20);
        world.send(client, "SET key value");
        world.run_for(SECOND);
    }
    assert_eq!(world.replies(client), ["+OK\r\n"; 7]);
}

#[test]
fn a_resumed_follower_sends_no_waiting_write_to_a_leader_that_is_busy() {
    // The short write waits in the outbox. The long one does not fit into the socket, and waits in the link's buffer.
    for (bytes, is_in_outbox) in [(1, true), (15_000, false)] {
        let plan = Plan { has_faults: false, has_changes: true, has_scripts: true, keeps_log: true, ..Plan::default() };
        let mut world = World::new(1, &Plan { ticks_us: &[80_000], ..plan });
        with_network(|network| network.buffer_bytes = 4 << 10);
        world.settle_down();
        let leader = world.cluster.leader();
        let follower = (leader + 1) % 3;
        let [busy, writer] = [leader, follower].map(|index| world.connect_standalone(index));
        world.run_for(SECOND);
        world.send_all(busy, &[request(&["EVAL_RO", "while true do end", "0"])]);
        world.run_for(SECOND / 100);
        world.send_all(writer, &[request(&["SET", "abandoned", &"v".repeat(bytes)])]);
        let is_about_to_send = |world: &World| {
            let (server, phase) = world.cluster.machines[follower].process.as_ref()?.server()?;
            Some(phase == Phase::Output && server.shared.member().stats().waiting > 0)
        };
        let end = world.cluster.now + SECOND / 10;
        while world.cluster.now < end && !(is_in_outbox && is_about_to_send(&world) == Some(true)) {
            world.run_for(if is_in_outbox { MOMENT / 10 } else { SECOND / 10 });
        }
        assert_eq!(world.cluster.now < end, is_in_outbox);
        world.cluster.freeze(follower, LONG_FREEZE + SECOND / 10);
        world.run_for(LONG_FREEZE + SECOND / 2);
        assert_eq!([busy, writer].map(|it| world.replies(it).concat()), ["", "closed"]);
        world.await_replies(1);
        world.run_for(RECONNECT_TIME);
        assert_eq!(ask(&mut world, leader, "EXISTS abandoned").as_deref(), Ok(":0\r\n"), "{bytes} bytes");
    }
}

#[test]
fn the_time_requests_of_many_idle_followers_cause_no_entries() {
    let mut world = quiet_world(1, Plan { members: 5, ..Plan::default() });
    world.run_for(20 * SECOND);
    let before = world.cluster.applied(0);
    world.run_for(20 * SECOND);
    assert!(world.cluster.applied(0).0 - before.0 <= 4, "an idle cluster logs an entry every five seconds");
}

#[test]
fn a_replaced_leader_that_still_sends_the_time_confirms_no_read() {
    let mut world = quiet_world(1, Plan { members: 5, ..Plan::default() });
    let leader = world.cluster.leader();
    let [follower, other] = [1, 2].map(|offset| (leader + offset) % 5);
    let reader = world.connect_standalone(follower);
    world.run_for(SECOND);
    [leader, follower].into_iter().for_each(|index| world.cluster.cut_off(index));
    assert_eq!(ask(&mut world, other, "SET key new").as_deref(), Ok("+OK\r\n"));
    world.send(reader, "GET key");
    world.run_for(2 * SECOND);
    assert_eq!(world.replies(reader), [""; 0]);
}
