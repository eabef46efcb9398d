//! Tests of single cases, without random faults.

mod busy_follower;
mod catching_up;
mod changes;
mod checkpoints;
mod contention;
mod cut_off;
mod dialogues;
mod expiry;
mod failover;
mod followers;
mod held;
mod intervals;
mod latency;
mod lost_transfers;
mod metrics;
mod no_ops;
mod read_index;
mod readiness;
mod reads;
mod restarts;
mod returned_pops;
mod round_trips;
mod served_pops;
mod slow_disks;
mod snapshots;
mod sole_voters;
mod transcripts;
mod turns;
mod upgrades;
mod waits;
mod work;

use std::time::Duration;

use super::SECOND;
use super::world::{Plan, World};

pub(super) use changes::join;
pub(super) use reads::set_round_trip;

/// Creates a cluster without random faults, and runs it for a second.
pub(crate) fn calm_world_of(seed: u64, plan: Plan) -> World {
    let plan = Plan { has_faults: false, ..plan };
    let mut world = World::new(seed, &plan);
    world.run_until(SECOND);
    assert!(world.clients.written_since(Duration::ZERO) > 0);
    world
}
