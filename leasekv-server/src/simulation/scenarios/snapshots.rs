//! Tests of the traffic that a large snapshot causes.

use std::time::Duration;

use crate::member::Options;
use crate::simulation::SECOND;
use crate::simulation::world::{Plan, World};

const VALUES: usize = 12;
const VALUE_BYTES: usize = 1_000_000;

/// Sends a snapshot of 12 MB to a follower, and asserts that almost nothing is sent twice. `sync` is the follower's
/// fsync latency, and `bandwidth` is in bytes per second.
fn assert_sent_once(sync: Duration, bandwidth: Option<usize>) {
    let plan = Plan { has_faults: false, ..Plan::default() };
    let mut world = World::new(1, &plan);
    // Compact the log as far as possible, so that the follower can only catch up from a snapshot.
    world.cluster.options = Options { log_bytes: 0, ..Options::default() };
    world.run_until(SECOND);
    world.clients.is_idle = true;
    let leader = world.cluster.leader();
    let follower = (leader + 1) % 3;
    world.cluster.crash(follower);
    let client = world.connect(leader);
    for number in 0..VALUES {
        let key = format!("large{number}").into_bytes();
        world.send_all(client, &[vec![b"SET".to_vec(), key, vec![b'v'; VALUE_BYTES]]]);
        world.run_until(world.cluster.now + SECOND / 10);
    }
    world.cluster.snapshot_bytes = 0;
    if let Some(bandwidth) = bandwidth {
        world.cluster.limit_bandwidth(bandwidth);
    }
    world.cluster.set_sync(follower, sync);
    world.cluster.start(follower);
    let began = world.cluster.now;
    while world.cluster.applied(follower) < world.cluster.applied(leader) {
        world.run_until(world.cluster.now + SECOND / 100);
        assert_eq!(world.cluster.violation, None);
        assert!(world.cluster.now < began + 60 * SECOND, "it never arrives");
    }
    let took = world.cluster.now - began;
    // While the follower's disk is still storing the snapshot, the leader must not send parts of it again.
    world.run_until(world.cluster.now + 4 * sync);
    let factor = world.cluster.snapshot_bytes as f64 / (VALUES * VALUE_BYTES) as f64;
    println!("sync {sync:?}, bandwidth {bandwidth:?}: {factor:.2} times its size, {took:?}");
    assert!((0.9..1.1).contains(&factor), "{factor} times its size");
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn a_large_snapshot_is_sent_once_to_a_slow_disk() {
    for sync_ms in [1, 200, 1_000] {
        assert_sent_once(Duration::from_millis(sync_ms), None);
    }
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn a_large_snapshot_is_sent_once_over_a_slow_network() {
    for megabytes in [50, 30, 2] {
        assert_sent_once(Duration::from_millis(1), Some(megabytes * 1_000_000));
    }
}
