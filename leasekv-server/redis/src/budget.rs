//! Limits that have no option, and that clients notice only by the time that their requests take.
//!
//! Few tests are large enough to reach such a limit, so the simulation lowers some of them in each run.

/// The value is `usual`, except in the simulation. The server must work with any value down to `least`.
#[derive(Clone, Copy, Debug)]
pub struct Budget {
    pub usual: usize,
    pub least: usize,
}

impl Budget {
    #[inline]
    pub fn get(self) -> usize {
        debug_assert!(self.least <= self.usual);
        #[cfg(any(test, feature = "test-hooks"))]
        if let Some(seed) = crate::hooks::BUDGET_SEED.get() {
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
