//! Tests of a follower that restarts before it has stored what it was sent, as one with a small disk does. It must get
//! the present keys, and not the same outdated data again.

use std::time::Duration;

use crate::member::Options;
use crate::simulation::SECOND;
use crate::simulation::clients::connection::ConnectionId;
use crate::simulation::world::{Plan, World};

/// The number of jobs in the backlog. Together they exceed what a leader sends at once, but not its default log.
const JOBS: usize = 120;
const JOB_BYTES: usize = 100_000;

/// A cluster with a backlog of jobs, which one follower has missed, because it is down.
struct Backlog {
    world: World,
    leader: usize,
    follower: usize,
    client: ConnectionId,
}

impl Backlog {
    fn new(options: Options) -> Backlog {
        let mut world = World::new(1, &Plan { has_faults: false, ..Plan::default() });
        world.cluster.options = options;
        world.run_until(SECOND);
        world.clients.is_idle = true;
        let leader = world.cluster.leader();
        let follower = (leader + 1) % 3;
        world.cluster.crash(follower);
        let client = world.connect(leader);
        for job in 0..JOBS {
            world.send_all(client, &[vec![b"SET".to_vec(), format!("job{job}").into_bytes(), vec![b'v'; JOB_BYTES]]]);
            world.run_for(SECOND / 100);
        }
        Backlog { world, leader, follower, client }
    }

    fn drain(&mut self) {
        let keys: Vec<_> = (0..JOBS).map(|job| format!("job{job}")).collect();
        self.world.send(self.client, &format!("DEL {}", keys.join(" ")));
        self.world.run_for(SECOND / 10);
    }

    /// Starts the follower, and asserts that it catches up by a snapshot without the backlog.
    fn assert_gets_small_snapshot(mut self) {
        let Backlog { world, leader, follower, .. } = &mut self;
        let drained = world.cluster.applied(*leader);
        world.cluster.start(*follower);
        assert_eq!(world.wait_for("the follower", 10 * SECOND, |it| it.cluster.applied(*follower) >= drained), Ok(()));
        let sent = world.cluster.snapshot_bytes;
        assert!((1..JOBS * JOB_BYTES / 10).contains(&sent), "{sent} bytes of snapshots were sent");
        world.settle();
        assert_eq!(world.cluster.violation, None);
    }
}

#[test]
fn a_follower_that_has_lost_its_snapshot_gets_a_current_one() {
    let mut backlog = Backlog::new(Options { log_bytes: 0, ..Options::default() });
    let Backlog { world, follower, .. } = &mut backlog;
    world.cluster.limit_bandwidth(20_000_000);
    world.cluster.snapshot_bytes = 0;
    world.cluster.start(*follower);
    let is_midway = |it: &World| it.cluster.snapshot_bytes > JOBS * JOB_BYTES / 2;
    assert_eq!(world.wait_for("a transfer", 5 * SECOND, is_midway), Ok(()));
    world.cluster.crash(*follower);
    backlog.drain();
    backlog.world.cluster.snapshot_bytes = 0;
    backlog.assert_gets_small_snapshot();
}

#[test]
fn a_follower_that_loses_the_same_entries_three_times_gets_a_snapshot() {
    let mut backlog = Backlog::new(Options::default());
    backlog.drain();
    let Backlog { world, follower, .. } = &mut backlog;
    // The first entries never arrive whole, so that the follower cannot store them.
    world.cluster.limit_bandwidth(500_000);
    world.cluster.snapshot_bytes = 0;
    for _ in 0..3 {
        world.cluster.start(*follower);
        world.run_for(2 * SECOND);
        world.cluster.crash(*follower);
        world.cluster.break_connections(*follower);
        world.run_for(Duration::from_millis(100));
    }
    backlog.assert_gets_small_snapshot();
}
