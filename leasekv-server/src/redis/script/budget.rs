//! The budget of a script, in steps. It ends endless loops, and it bounds the memory for strings.
//!
//! Functions of the library cost as many steps as their work takes. The instructions of Lua's virtual machine cost more
//! than most of them take, because a single instruction can take long:
//!
//! - It compares two strings of any length. So instructions cost more while the script has a long string.
//! - It may copy a whole Lua table when it adds a key. If a script has exactly 8,192 keys in a table, and always replaces
//!   one by another, each replacement copies all of them. With the 250,000 instructions that a script without
//!   commands can have, this can take some seconds, and with the most [credit](MAX_CREDIT) minutes. For other scripts see
//!   `cargo bench --bench scripts`.
//!
//! The count must be the same on every member, so a change of any cost needs a new version of the log's contents.

use std::cell::Cell;

use super::thrown::Thrown;

/// The maximum number of steps of a script.
pub const MAX_STEPS: usize = 2_000_000;
/// The further steps for instructions that each command earns. Job queues handle thousands of jobs in one script, and
/// lose them if it is stopped halfway. A loop that only calculates earns nothing.
const CREDIT_PER_COMMAND: usize = 4_000;
/// The maximum number of steps that all commands of a script earn.
pub const MAX_CREDIT: usize = 8_000_000;
/// The number of bytes of new strings that cost one step.
pub const BYTES_PER_STEP: usize = 64;
/// The steps for an instruction while the script has no long string.
pub const INSTRUCTION_STEPS: usize = 8;
/// The length of the longest string, in bytes, with which an instruction costs twice as much. It costs three times as much
/// with twice this length, and so on.
pub const LONG_BYTES: usize = 16 << 10;
/// The number of instructions after which they are counted.
pub(super) const COUNTED_TOGETHER: u32 = 1_000;
/// The steps for a call of a library function.
pub(super) const CALL_STEPS: usize = 20;

/// The steps that a script has taken.
#[derive(Debug, Default)]
pub(super) struct Budget {
    spent: Cell<usize>,
    /// The steps that commands have earned.
    earned: Cell<usize>,
    /// The part of `earned` that instructions have not used yet.
    credit: Cell<usize>,
    /// The length of the longest string that the script has made or received, in bytes.
    longest: Cell<usize>,
    /// How often instructions were counted.
    counts: Cell<u32>,
}

impl Budget {
    /// Begins the budget of another script.
    pub(super) fn begin(&self) {
        self.spent.set(0);
        self.earned.set(0);
        self.credit.set(0);
        self.longest.set(0);
        self.counts.set(0);
    }

    /// The number of instructions of the script. Up to [`COUNTED_TOGETHER`] more may follow.
    pub(super) fn instructions(&self) -> u32 {
        self.counts.get() * COUNTED_TOGETHER
    }

    /// Takes the steps for the last [`COUNTED_TOGETHER`] instructions.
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

    /// Takes steps. Every call fails once the budget is spent.
    pub(super) fn spend(&self, steps: usize) -> Result<(), Thrown> {
        let spent = self.spent.get().saturating_add(steps);
        self.spent.set(spent);
        match spent > MAX_STEPS {
            true => Err(Thrown::Spent),
            false => Ok(()),
        }
    }

    /// Takes the steps for a new string. The caller must do so before it makes the string.
    pub(super) fn make(&self, bytes: usize) -> Result<(), Thrown> {
        self.longest.set(self.longest.get().max(bytes));
        self.spend(bytes / BYTES_PER_STEP)
    }
}
