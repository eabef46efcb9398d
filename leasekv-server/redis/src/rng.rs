//! Random numbers that no other member has to repeat.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use siphasher::sip::SipHasher13;

/// A generator for reads and scripts. What the log replays must not use it.
#[derive(Debug)]
pub(super) struct Rng {
    seed: u64,
    draws: AtomicU64,
}

impl Rng {
    pub(super) const fn new(seed: u64) -> Rng {
        Rng { seed, draws: AtomicU64::new(0) }
    }

    pub(super) fn next(&self) -> u64 {
        SipHasher13::new_with_keys(self.seed, 0).hash(&self.draws.fetch_add(1, Relaxed).to_le_bytes())
    }
}
