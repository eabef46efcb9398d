//! Limits how much work a script may do. The limit stops endless loops and bounds the memory for strings. Work is
//! counted in *steps*.
//!
//! Library functions cost steps in proportion to their work. A Lua instruction costs 8 steps, which is more than its
//! typical work, because a single instruction can be slow:
//!
//! - An instruction may compare two strings of any length. So instructions cost more once the script has a long string.
//! - Adding a key may copy a whole Lua table. In the worst case, a script keeps replacing keys in a full table, and
//!   causes a copy each time. It can then run for seconds, or for minutes if it also earns extra steps by calling Redis
//!   commands ([`MAX_CREDIT`]). For the timings of other scripts, run `cargo bench --bench scripts`.
//!
//! Every member must stop a script at the same point, so changing any cost needs a new version of the log format.

use std::cell::Cell;

use super::thrown::Thrown;

/// The maximum number of steps of a script.
pub const MAX_STEPS: usize = 2_000_000;
/// The credit that a script earns for each Redis command that it calls. Credit is extra budget, in steps, that can be
/// spent only on Lua instructions. Without it, a script that works through a long job queue would be stopped halfway
/// and lose jobs.
const CREDIT_PER_COMMAND: usize = 4_000;
/// Each Redis command that a script calls earns it some extra steps. This is the most that one script can earn.
pub const MAX_CREDIT: usize = 8_000_000;
/// Creating a string costs one step per this many bytes.
pub const BYTES_PER_STEP: usize = 64;
/// The base cost of one Lua instruction, in steps. Long strings raise it: see `LONG_BYTES`.
pub const INSTRUCTION_STEPS: usize = 8;
/// Lua instructions cost more once a script has a string of this many bytes. Their cost doubles at this length, triples
/// at twice this length, and so on.
pub const LONG_BYTES: usize = 16 << 10;
/// Lua instructions are charged to the budget in batches of this size.
pub(super) const COUNTED_TOGETHER: u32 = 1_000;
/// The base cost of calling a library function, in steps.
pub(super) const CALL_STEPS: usize = 20;

/// Tracks a script's work, so that the script can be stopped at its limit.
#[derive(Debug, Default)]
pub(super) struct Budget {
    spent: Cell<usize>,
    /// The total credit that the script has earned, in steps. Each Redis command adds some, up to `MAX_CREDIT`.
    earned: Cell<usize>,
    /// The part of `earned` that is still unspent. It can be spent only on Lua instructions.
    credit: Cell<usize>,
    /// The length of the longest string that the script has made or received, in bytes.
    longest: Cell<usize>,
    /// The number of batches of [`COUNTED_TOGETHER`] instructions charged so far.
    counts: Cell<u32>,
}

impl Budget {
    /// Resets the budget for a new script.
    pub(super) fn begin(&self) {
        self.spent.set(0);
        self.earned.set(0);
        self.credit.set(0);
        self.longest.set(0);
        self.counts.set(0);
    }

    /// The number of instructions run so far, rounded down to a multiple of [`COUNTED_TOGETHER`].
    pub(super) fn instructions(&self) -> u32 {
        self.counts.get() * COUNTED_TOGETHER
    }

    /// Charges the steps for the last [`COUNTED_TOGETHER`] instructions.
    pub(super) fn count_instructions(&self) -> Result<(), Thrown> {
        self.counts.set(self.counts.get() + 1);
        let factor = 1 + self.longest.get() / LONG_BYTES;
        let steps = COUNTED_TOGETHER as usize * INSTRUCTION_STEPS * factor;
        let covered = steps.min(self.credit.get());
        self.credit.update(|credit| credit - covered);
        self.spend(steps - covered)
    }

    /// Grants the script extra steps because it has called a Redis command.
    pub(super) fn earn(&self) {
        let more = CREDIT_PER_COMMAND.min(MAX_CREDIT - self.earned.get());
        self.earned.update(|earned| earned + more);
        self.credit.update(|credit| credit + more);
    }

    /// Charges steps. Every call fails once the budget is spent.
    pub(super) fn spend(&self, steps: usize) -> Result<(), Thrown> {
        let spent = self.spent.get().saturating_add(steps);
        self.spent.set(spent);
        match spent > MAX_STEPS {
            true => Err(Thrown::Spent),
            false => Ok(()),
        }
    }

    /// Charges the steps for a new string. Must be called before the string is allocated.
    pub(super) fn make(&self, bytes: usize) -> Result<(), Thrown> {
        self.longest.set(self.longest.get().max(bytes));
        self.spend(bytes / BYTES_PER_STEP)
    }
}
