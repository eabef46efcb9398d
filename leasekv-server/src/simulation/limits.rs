//! The limits of a run's servers. With the usual ones, a few clients would never reach the code behind them.

use std::time::Duration;

use rand::RngExt;
use rand::rngs::Xoshiro256PlusPlus;

use super::pick;
use super::world::Plan;
use crate::member::Options;
use crate::redis::hooks::BUDGET_SEED;

/// The limits that are no [`Options`] of a member. `None` keeps the usual one.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Limits {
    /// For the buffer of a link. Beyond it, single messages are lost.
    pub(crate) link_bytes: Option<usize>,
    /// The value of `--max-buffers`.
    pub(crate) buffer_bytes: Option<usize>,
    /// The value of `tracking-table-max-keys`.
    pub(crate) tracked_keys: Option<usize>,
    /// Whether members free their keys for each snapshot, as they do if two sets do not fit into their memory.
    pub(crate) frees_keys: bool,
}

/// Picks the limits of a run. `has_large` says that its values have up to several megabytes.
pub(super) fn pick_limits(plan: &Plan, has_large: bool, rng: &mut Xoshiro256PlusPlus) -> (Options, Limits) {
    if plan.condition.is_some() {
        BUDGET_SEED.set(None);
        let usual = Options::default();
        let log_bytes = if plan.keeps_log { usize::MAX } else { usual.log_bytes };
        return (Options { log_bytes, ..usual }, Limits::default());
    }
    let log_bytes = match has_large {
        _ if plan.keeps_log => usize::MAX,
        true => rng.random_range(1 << 20..4 << 20),
        false => rng.random_range(500..20_000),
    };
    let (mut options, mut limits) = (Options { log_bytes, ..Options::default() }, Limits::default());
    options.consensus.limits.max_append_bytes = rng.random_range(200..5_000);
    if plan.has_scripts && rng.random_bool(0.8) {
        options.entry_bytes = rng.random_range(64..300);
        options.max_full_in_flight = rng.random_range(2..=8);
    }
    let seed = (plan.is_varied && !has_large).then(|| rng.random());
    BUDGET_SEED.set(seed.filter(|seed: &u64| !plan.has_deadlines || seed.is_multiple_of(2)));
    // The other limits make requests take more commits than a deadline allows.
    if !plan.is_varied || has_large || plan.has_deadlines {
        return (options, limits);
    }
    let mut lower = |limit: &mut usize, choices: &[usize]| {
        if rng.random_bool(0.3) {
            *limit = pick(choices, rng).min(*limit);
        }
    };
    lower(&mut options.entry_bytes, &[64, 300, 2_000]);
    lower(&mut options.max_in_flight, &[1]);
    lower(&mut options.max_gathered_bytes, &[200, 2_000, 20_000]);
    lower(&mut options.max_held_requests, &[4, 8, 32]);
    lower(&mut options.max_held_bytes, &[100, 2_000]);
    if rng.random() {
        options.leader_wait_timeout = Duration::from_millis(pick(&[10, 100, 500], rng));
    }
    // This timeout would end the wait of a quiet client for a request that hangs.
    if rng.random_bool(0.3) && !plan.is_quiet {
        options.commit_timeout = Duration::from_secs(2);
    }
    limits.link_bytes = rng.random_bool(0.25).then(|| pick(&[2_000, 50_000], rng));
    limits.buffer_bytes = rng.random_bool(0.25).then(|| pick(&[16_000, 50_000], rng));
    limits.tracked_keys = rng.random_bool(0.2).then(|| pick(&[1, 3], rng));
    // Only a lease that outlasts a commit can show that quorum reads never use it.
    if seed.is_some_and(|seed| seed % 5 == 0) {
        options.unused_lease = options.shortest_lease;
    }
    limits.frees_keys = seed.is_some_and(|seed| seed % 3 > 0);
    (options, limits)
}
