//! Limits the work of a script, which ends endless loops and bounds the memory for strings. Work is counted in *steps*.
//!
//! Library functions cost steps in proportion to their work. A Lua instruction costs 8 steps, which is more than its
//! typical work, because a single instruction can be slow:
//!
//! - It compares two strings of any length. So instructions cost more while the script has a long string.
//! - It may copy a whole Lua table when it adds a key. If the table is exactly full, that happens on every replacement
//!   of a key. A script that does only this can run for seconds, or for minutes with the extra steps that it gets for
//!   calling commands ([`MAX_CREDIT`]). For other scripts see `cargo bench --bench scripts`.
//!
//! The count must be the same on every member, so a change of any cost needs a new version of the log format.

use std::cell::Cell;

use super::thrown::Thrown;

/// The maximum number of steps of a script.
pub const MAX_STEPS: usize = 2_000_000;
/// Each Redis command that a script calls raises its budget for Lua instructions by this many steps. Job queues process
/// thousands of jobs in one script, and lose jobs if it is stopped halfway.
const CREDIT_PER_COMMAND: usize = 4_000;
/// The maximum total of extra steps that a script is granted for calling commands.
pub const MAX_CREDIT: usize = 8_000_000;
/// The number of bytes of new strings that cost one step.
pub const BYTES_PER_STEP: usize = 64;
/// The steps for an instruction while the script has no long string.
pub const INSTRUCTION_STEPS: usize = 8;
/// The string length, in bytes, that raises the cost of instructions. The cost is multiplied by `1 + longest /
/// LONG_BYTES`, where `longest` is the length of the script's longest string.
pub const LONG_BYTES: usize = 16 << 10;
/// The number of instructions that are charged together.
pub(super) const COUNTED_TOGETHER: u32 = 1_000;
/// The steps for a call of a library function.
pub(super) const CALL_STEPS: usize = 20;

/// The steps that a script has taken.
#[derive(Debug, Default)]
pub(super) struct Budget {
    spent: Cell<usize>,
    /// The extra steps granted so far for calling commands.
    earned: Cell<usize>,
    /// The part of `earned` that instructions have not used yet.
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

    /// Adds the credit for a command.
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
