//! Runs with lasting faults, in which requests must [end in time](super::service), also during the faults.

use std::time::Duration;

use rand::RngExt;
use rand::seq::IndexedRandom;

use super::SECOND;
use super::clients::connection::{Manner, Owner, Port, request};
use super::due::GIVE_UP_TIME;
use super::event::Event;
use super::link_faults;
use super::service::RECONNECT_TIME;
use super::system::network::Speed;
use super::system::with_network;
use super::world::World;

const FAULTS: usize = 6;
/// The durations of a sync. No lease outlasts the last two.
const SYNCS_MS: [u64; 6] = [1, 1, 30, 150, 400, 1_000];
const LONGEST_PAUSE: Duration = Duration::from_millis(700);
/// What all clients of a crowd send at once.
const CROWD_REQUESTS: [&[&str]; 4] = [
    &["EVAL_RO", "while true do end", "0"],
    &["EVAL", "redis.call('INCR', 'crowd') while true do end", "0"],
    &["KEYS", "crowd*"],
    &["INCR", "crowd"],
];

fn inject(world: &mut World) {
    let cluster = &mut world.cluster;
    let index = if cluster.rng.random() { cluster.leader() } else { cluster.any_machine() };
    let machine = &cluster.machines[index];
    let is_well = machine.process.as_ref().is_some_and(|it| !it.is_stopping())
        && machine.frozen_until <= cluster.now
        && with_network(|network| network.sides[index]);
    match cluster.rng.random_range(0..13) {
        kind @ 0..3 => {
            let sync = Duration::from_millis(SYNCS_MS[cluster.rng.random_range(0..SYNCS_MS.len())]);
            let disks = if kind == 0 { index..index + 1 } else { 0..cluster.machines.len() };
            cluster.log(|| format!("syncs take {sync:?} at {disks:?}"));
            disks.for_each(|index| cluster.set_sync(index, sync));
        }
        _ if !is_well => {}
        3 => cluster.crash(index),
        4 => {
            cluster.cut_off(index);
            // Half of the cuts last until the member must have sent its clients away.
            let end = cluster.now + GIVE_UP_TIME[0] + SECOND;
            if cluster.rng.random() {
                world.run_until(end);
            }
        }
        5 => {
            let duration = Duration::from_millis(cluster.rng.random_range(1..8_000));
            cluster.freeze(index, duration);
        }
        6 | 7 => cluster.stop(index, None),
        8 => cluster.break_connections(index),
        9 => {
            let other = cluster.any_machine();
            link_faults::stall(cluster, index, other);
        }
        _ => {
            // The other clients sometimes fall silent, so that nothing is committed.
            world.clients.is_silent = cluster.rng.random();
            let (words, size) =
                (CROWD_REQUESTS.choose(&mut cluster.rng).expect("some"), cluster.rng.random_range(1..50));
            cluster.log(|| format!("{size} clients send {words:?} to {index}"));
            for _ in 0..size {
                let connection = cluster.connect(Owner::Crowd, index, Port::Standalone);
                cluster.send(connection, &[request(words)], Manner::Whole);
            }
        }
    }
}

/// Repairs each machine with a probability of 60 %. Some come back behind a slow network.
fn repair(world: &mut World) {
    let cluster = &mut world.cluster;
    for index in 0..cluster.machines.len() {
        if !cluster.rng.random_bool(0.6) {
            continue;
        }
        if cluster.machines[index].process.is_none()
            && with_network(|network| network.speeds.is_empty())
            && cluster.rng.random_bool(0.3)
        {
            let speed = Speed { bytes_a_second: 2_000 << cluster.rng.random_range(0..5), latency: Duration::ZERO };
            let duration = Duration::from_millis(cluster.rng.random_range(1_000..8_000));
            cluster.log(|| format!("the ways to {index} are slow for {duration:?}: {speed:?}"));
            cluster.disturb(Duration::ZERO);
            with_network(|it| it.speeds.extend((0..cluster.machines.len()).map(|from| ((from, index), speed))));
            cluster.schedule(duration, Event::SpeedUp);
        }
        cluster.reconnect(index);
        cluster.start(index);
    }
}

/// Plays a run, up to the final checks. Some faults follow each other closely; the others last beyond the time limit.
pub(super) fn play(world: &mut World) -> Result<(), String> {
    let has_crowd = |world: &World| world.cluster.connections.open().any(|it| it.owner == Owner::Crowd);
    world.clients.longest_pause = LONGEST_PAUSE;
    world.run_until(SECOND);
    for _ in 0..FAULTS {
        inject(world);
        let cluster = &mut world.cluster;
        if cluster.rng.random_bool(0.4) {
            let end = cluster.now + Duration::from_millis(cluster.rng.random_range(1..600));
            world.run_until(end);
        } else {
            let end = cluster.disturbance.until.max(cluster.now) + RECONNECT_TIME + cluster.time_limit() + SECOND / 2;
            world.run_until(end);
            while has_crowd(world) && world.cluster.now < end + 30 * SECOND {
                world.run_until(world.cluster.now + SECOND / 2);
            }
        }
        world.clients.is_silent = false;
        repair(world);
    }
    let freeze_ends = world.cluster.machines.iter().map(|machine| machine.frozen_until);
    world.run_until(freeze_ends.fold(world.cluster.now.max(world.cluster.disturbance.until), Duration::max));
    world.cluster.end_faults();
    world.wait_for("the crowd's replies", 120 * SECOND, |it| !has_crowd(it))?;
    world.run_until(world.cluster.now + RECONNECT_TIME + 2 * SECOND);
    world.wait_for("a reply to each client", 8 * SECOND, |it| {
        it.clients.all.iter().all(|client| client.served_at > it.cluster.now - SECOND * 3 / 2)
    })
}
