//! Runs in which the cluster is in one condition for most of a minute, with the server's usual limits. They judge only what
//! clients and probes see: replies, refusals, closings and `/ready`.
//!
//! | file | contents |
//! | --- | --- |
//! | `visitors` | the clients, and the promises that always hold |
//! | `degradation` | faults after which one member cannot serve, and must step aside |
//! | `strain` | conditions that must raise no alarm |
//! | `scenarios` | single cases: a large value, short partitions, blocked pops at a late member, and a leader that leaves |
//! | `subscribers` | the traffic of subscriptions, and their counts after faults |

mod degradation;
mod scenarios;
mod strain;
mod subscribers;
mod visitors;

use std::collections::BTreeSet;

use rand::RngExt;

use super::cluster::MAX_MACHINES;
use super::seeds::{assert_no_violations, plan};
use super::system::defects::Route;
use super::world::{Plan, World};
use super::{SECOND, play_many};
use crate::member::forwarding::Mistake;
use degradation::Degradation;
use strain::Strain;

pub(super) use strain::SCRIPT_TIME;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Condition {
    Degraded(Degradation),
    Strained(Strain),
}

impl Condition {
    /// The runs take the conditions in turn.
    pub(super) fn of_run(number: u64) -> Condition {
        let degraded = Degradation::ALL.map(Condition::Degraded);
        let all = [&degraded[..], &Strain::ALL.map(Condition::Strained)].concat();
        all[(number % all.len() as u64) as usize]
    }

    pub(super) fn plan(self, members: usize, has_quorum_reads: bool) -> Plan {
        let usual = Plan { has_faults: false, has_changes: true, ..Plan::default() };
        let plan = Plan { condition: Some(self), members, has_quorum_reads, ..usual };
        match self {
            Condition::Strained(Strain::LongScript) => Plan { ticks_us: &[5_000], ..plan },
            Condition::Strained(Strain::LargeValues) => Plan { members: 3, keeps_log: true, ..plan },
            Condition::Strained(Strain::TwoOfThree) => Plan { members: 3, ..plan },
            Condition::Strained(Strain::LeaseReads) => Plan { has_quorum_reads: false, ..plan },
            _ => plan,
        }
    }

    pub(super) fn play(self, world: &mut World) -> Result<(), String> {
        world.settle_down();
        let pause = (5 * SECOND).mul_f64(world.cluster.rng.random());
        world.run_for(SECOND + pause);
        let played = match self {
            Condition::Degraded(degradation) => degradation.play(world),
            Condition::Strained(strain) => strain.play(world),
        };
        played.map_err(|what| format!("{self:?}: {what}"))
    }
}

fn routes_from(index: usize) -> BTreeSet<Route> {
    (0..MAX_MACHINES).map(|other| (index, other)).collect()
}

fn routes_to(index: usize) -> BTreeSet<Route> {
    (0..MAX_MACHINES).map(|other| (other, index)).collect()
}

fn leader_and_follower(world: &mut World) -> (usize, usize) {
    let (leader, members) = (world.cluster.leader(), world.cluster.initial_members);
    (leader, (leader + world.cluster.rng.random_range(1..members)) % members)
}

fn seeds_of(condition: Condition) -> impl Iterator<Item = u64> + Send {
    (0..).filter(move |seed| plan(*seed).condition == Some(condition))
}

#[test]
#[ignore = "slow"]
fn a_strained_cluster_raises_no_false_alarm() {
    assert_no_violations(Strain::ALL.into_iter().flat_map(|strain| seeds_of(Condition::Strained(strain)).take(1)));
}

#[test]
fn a_long_script_closes_no_connection_that_waits_for_a_commit() {
    // Here, the leader reads its clock between the script and the end of that turn.
    const SEED: u64 = 931_053_598;
    assert_eq!(plan(SEED).condition, Some(Condition::Strained(Strain::LongScript)));
    assert_no_violations([SEED].into_iter());
}

#[test]
#[ignore = "slow"]
fn clients_are_served_beside_a_degraded_member() {
    assert_no_violations(
        Degradation::ALL.into_iter().flat_map(|degradation| seeds_of(Condition::Degraded(degradation)).take(1)),
    );
}

#[test]
#[ignore = "slow"]
fn members_that_trust_signs_of_life_or_changed_frames_are_found() {
    let is_missed = |degradation: &Degradation| {
        let mistake = match degradation {
            // An operator cures the first, and the second need not close a port.
            Degradation::NarrowLeader | Degradation::LossyFollower => return false,
            Degradation::ChangedBits => Mistake::IgnoresChecksums,
            _ => Mistake::TrustsSignsOfLife,
        };
        let seeds = seeds_of(Condition::Degraded(*degradation)).take(20);
        let (broken, _) = play_many(seeds, 1, |seed| Plan { forwarding_mistake: Some(mistake), ..plan(seed) });
        println!("{broken:?}");
        broken.is_empty()
    };
    assert_eq!(Vec::from_iter(Degradation::ALL.into_iter().filter(is_missed)), []);
}
