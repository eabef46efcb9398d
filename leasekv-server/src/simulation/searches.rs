//! Searches among the seeds whose runs can show a certain kind of bug in consensus. They must find the bugs that the
//! repository's `tests/patches` plants there. `SEEDS=A..B` sets the seeds to choose from.

use super::play_many;
use super::seeds::{Kind, chosen_seeds, plan};
use super::world::Plan;

/// A search ends with its first find. The limit is so far beyond the usual need that no bug is missed by chance.
const MAX_RUNS: usize = 10_000;

/// Plays those of `seeds` whose plan `fits` and has several members, after `change` to the plan. Returns the first seed
/// that fails, with its violation.
pub(super) fn first_violation(
    seeds: impl Iterator<Item = u64> + Send,
    fits: fn(&Plan) -> bool,
    change: impl Fn(Plan) -> Plan + Sync,
) -> Option<(u64, String)> {
    let seeds = seeds.filter(|seed| plan(*seed).members > 1 && fits(&plan(*seed))).take(MAX_RUNS);
    let (broken, _) = play_many(seeds, 1, |seed| change(plan(seed)));
    broken.into_iter().next()
}

fn search(fits: fn(&Plan) -> bool) {
    if let Some((seed, what)) = first_violation(chosen_seeds(0..1_000), fits, |plan| plan) {
        panic!("SEED={seed} ({:?}): {what}", Kind::of(seed));
    }
}

/// Scripts take time, and do not help to find these bugs.
fn is_quick(plan: &Plan) -> bool {
    plan.is_short && !plan.has_scripts
}

#[test]
#[ignore = "slow"]
fn dense_faults() {
    search(is_quick);
}

#[test]
#[ignore = "slow"]
fn changes_of_members() {
    search(|plan| is_quick(plan) && plan.has_changes);
}

#[test]
#[ignore = "slow"]
fn long_turns() {
    search(|plan| plan.is_short && plan.ticks_us.contains(&1_000));
}

#[test]
#[ignore = "slow"]
fn read_index_requests() {
    search(|plan| is_quick(plan) && plan.has_standalone && !plan.is_quiet);
}

#[test]
#[ignore = "slow"]
fn long_leases() {
    search(|plan| plan.lease.is_some());
}
