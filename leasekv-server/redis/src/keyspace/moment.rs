//! The time and the random numbers of a single request.
//!
//! All requests of a log entry share its timestamp, which has whole milliseconds. That is right for what the log
//! replays. But clients make unique names from `TIME` and from random numbers, so reads and scripts get their own.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use super::Keyspace;
use super::storage::items::Items;
use crate::rng::Rng;

/// A last time that is further ahead than this comes from a wrong estimate of the cluster's time, and is dropped.
const MAX_LEAD_US: u64 = 1_000_000;

/// Hands out the times for `TIME`: microseconds on the keyspace's clock, each later than the one before. Callers
/// convert them to Unix time afterwards, so a wall clock that steps back cannot make them stand still.
#[derive(Debug, Default)]
pub struct Ticks {
    last_us: AtomicU64,
}

impl Ticks {
    /// Returns `at_us`, or the first later time that is unused.
    pub fn take(&self, at_us: u64) -> u64 {
        let us = at_us.max(self.last_us.load(Relaxed).saturating_add(1));
        self.last_us.store(us, Relaxed);
        us
    }

    /// Lets the next time be at least `now_us`, which is this member's latest estimate.
    pub fn follow(&self, now_us: u64) {
        let last_us = self.last_us.load(Relaxed);
        if last_us < now_us || last_us - now_us > MAX_LEAD_US {
            self.last_us.store(now_us.saturating_sub(1), Relaxed);
        }
    }
}

/// What a read takes from the moment at which it runs.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Moment<'k> {
    /// The caller's estimate of the time on the keyspace's clock, which itself stands still between log entries.
    pub(super) now_ms: u64,
    /// `None` in the log versions whose entries have reads, which must draw the same on all members, and in a
    /// keyspace without a member.
    pub(super) rng: Option<&'k Rng>,
}

impl Moment<'_> {
    /// A random number below `end`, which must not be 0.
    pub(super) fn random(self, items: &Items, end: usize) -> usize {
        self.rng.map_or_else(|| items.random(end), |rng| (rng.next() % end as u64) as usize)
    }
}

impl Keyspace {
    pub(super) fn moment(&self, now_ms: u64) -> Moment<'_> {
        Moment { now_ms, rng: self.local.rng.as_ref().filter(|_| self.clock().log_version().has_trials()) }
    }

    pub fn ticks(&self) -> &Ticks {
        &self.local.ticks
    }

    /// Seeds the random numbers of reads and scripts. Each process needs a seed of its own.
    pub fn seed_rng(&mut self, seed: u64) {
        self.local.rng = Some(Rng::new(seed));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keyspace::tests::run;

    #[test]
    fn ticks_increase_unless_the_last_one_is_far_ahead() {
        let ticks = Ticks::default();
        assert_eq!([5_000, 5_000, 4_000, 6_000].map(|at_us| ticks.take(at_us)), [5_000, 5_001, 5_002, 6_000]);
        ticks.follow(6_400);
        assert_eq!(ticks.take(6_000), 6_400);
        ticks.follow(6_400);
        assert_eq!(ticks.take(6_000), 6_401);
        ticks.take(60_000_000);
        ticks.follow(7_000);
        assert_eq!(ticks.take(7_000), 7_000);
    }

    #[test]
    fn a_tick_may_lead_by_one_second() {
        for (last_us, next_us) in [(1_007_000, 1_007_001), (1_007_001, 7_000)] {
            let ticks = Ticks::default();
            ticks.take(last_us);
            ticks.follow(7_000);
            assert_eq!(ticks.take(7_000), next_us);
        }
    }

    /// A keyspace at the Unix time 1,700,000,000.005 s, with 100 keys and as many members of `s`.
    fn seeded(seed: u64) -> Keyspace {
        let mut keyspace = Keyspace::latest(1);
        let mut clock = keyspace.clock();
        clock.advance_to(9_000);
        clock.set_unix_time(1_700_000_000_005);
        keyspace.set_clock(clock);
        for number in 0..100 {
            run(&mut keyspace, &format!("sadd s {number}"));
            run(&mut keyspace, &format!("set {number} v"));
        }
        keyspace.seed_rng(seed);
        keyspace
    }

    #[test]
    fn random_results_depend_on_the_members_seed_and_differ_between_requests() {
        for line in
            ["srandmember s", "srandmember s 2", "srandmember s -2", "randomkey", "eval_ro return(math.random(1e9)) 0"]
        {
            let draws = |seed| {
                let mut keyspace = seeded(seed);
                [(); 4].map(|()| run(&mut keyspace, line))
            };
            let first = draws(1);
            assert!(
                first == draws(1) && first != draws(2) && first.iter().any(|it| *it != first[0]),
                "{line}: {first:?}"
            );
        }
    }

    #[test]
    fn any_member_can_be_drawn() {
        let keyspace = seeded(1);
        let drawn = (0..100).map(|_| keyspace.moment(0).random(keyspace.replicated.databases.get(0), 3));
        assert_eq!(std::collections::BTreeSet::from_iter(drawn), [0, 1, 2].into());
    }

    #[test]
    fn times_and_random_numbers_go_on_after_a_snapshot() {
        let (mut before, mut after, mut alone) = (seeded(1), seeded(2), seeded(1));
        let (time, random) = ("eval_ro return(redis.call('time')) 0", "eval_ro return(math.random(1e9)) 0");
        assert_eq!(run(&mut before, time), "*2 $10 1700000000 $4 5000");
        after.take_local_state(&mut before);
        assert_eq!(run(&mut after, time), "*2 $10 1700000000 $4 5001");
        assert_eq!(run(&mut after, random), [(); 3].map(|()| run(&mut alone, random))[2]);
    }
}
