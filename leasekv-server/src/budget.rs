//! Limits that have no option, and that clients notice only by the time that their requests take.
//!
//! Few tests are large enough to reach such a limit, so the simulation lowers some of them in each run.

/// The value is `usual`, except in the simulation. The server must work with any value down to `least`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Budget {
    pub usual: usize,
    pub least: usize,
}

#[cfg(test)]
thread_local! {
    /// Decides which budgets are lowered in this thread, and how far; `None` if none is.
    pub(crate) static SEED: std::cell::Cell<Option<u64>> = const { std::cell::Cell::new(None) };
}

impl Budget {
    #[inline]
    pub(crate) fn get(self) -> usize {
        debug_assert!(self.least <= self.usual);
        #[cfg(test)]
        if let Some(seed) = SEED.get() {
            let own = (self.usual as u64) << 24 | self.least as u64;
            return match (seed ^ own).wrapping_mul(seed | 1) >> 61 {
                0 | 1 => self.least,
                2 => self.usual.min(16 * self.least),
                _ => self.usual,
            };
        }
        self.usual
    }
}
