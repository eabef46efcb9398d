//! Limits how much work a script may do. The limit stops endless loops and bounds the memory for strings. Work is
//! counted in *steps*.
//!
//! Library functions cost steps in proportion to their work. A Lua instruction costs 8 steps, which is more than its
//! typical work, because a single instruction can be slow:
//!
//! - An instruction may compare two strings of any length. So instructions cost more once the script has a long string.
//! - Adding a key may copy a whole Lua table. If the table is exactly full, that happens whenever one key replaces
//!   another. A script that does only this can run for seconds. With the extra steps for calling commands
//!   ([`MAX_CREDIT`]), it can run for minutes. For other scripts see `cargo bench --bench scripts`.
//!
//! The count must be the same on every member, so a change of any cost needs a new version of the log format.

use std::cell::Cell;

use super::thrown::Thrown;

/// The maximum number of steps of a script.
pub const MAX_STEPS: usize = 2_000_000;
/// The extra steps that a script earns per Redis command. They pay only for Lua instructions. Job queues need them: one
/// script processes thousands of jobs, and stopping it halfway would lose jobs.
const CREDIT_PER_COMMAND: usize = 4_000;
/// The maximum total of extra steps that a script is granted for calling commands.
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

/// The steps that a script has taken.
#[derive(Debug, Default)]
pub(super) struct Budget {
    spent: Cell<usize>,
    /// The extra steps granted so far for calling commands.
    earned: Cell<usize>,
    /// The earned steps that are still unspent. They pay only for Lua instructions.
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
