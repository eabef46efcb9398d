//! Limits how much work a Lua script may do. The limit stops endless loops and bounds the memory for strings.
//!
//! Scripts are replicated through the Raft log, so every cluster member must stop a script at the same point. Work is
//! therefore counted in abstract units called *steps*, not in time. For the same reason, changing any cost requires a
//! new version of the log format.
//!
//! Library functions are charged in proportion to their work. A Lua instruction costs 8 steps. That is deliberately
//! high, because some instructions are slow:
//!
//! - Comparing long strings is slow, so all instructions cost more once a script has a long string.
//! - Adding a key to a full Lua table copies the table. A script that does this repeatedly can run for seconds, or for
//!   minutes if it earns extra steps by calling Redis commands ([`MAX_CREDIT`]).

use std::cell::Cell;

use crate::script::error::ScriptError;
use crate::script::host::Account;

/// A Lua script is stopped after this many steps (units of work). One Lua instruction normally costs 8 steps.
pub(crate) const MAX_STEPS: usize = 2_000_000;
/// The extra work budget that a script earns for each Redis command it calls. Without this allowance, a script that
/// drains a long job queue would be stopped halfway and lose jobs.
const CREDIT_PER_COMMAND: usize = 4_000;
/// The maximum extra work budget that a script can earn by calling Redis commands.
pub(crate) const MAX_CREDIT: usize = 8_000_000;
/// Creating a string costs a script one step (unit of work) per this many bytes.
pub(crate) const BYTES_PER_STEP: usize = 64;
/// The steps (units of work) that one Lua instruction costs. It costs more once the script has a string of
/// [`LONG_BYTES`].
pub(crate) const INSTRUCTION_STEPS: usize = 8;
/// Once a script has a string of this many bytes, each Lua instruction counts double towards its work limit, because
/// comparing long strings is slow. At twice this length, each instruction counts triple, and so on.
pub(crate) const LONG_BYTES: usize = 16 << 10;
/// Lua instructions are charged to the budget in batches of this size.
pub(super) const INSTRUCTIONS_PER_BATCH: u32 = 1_000;
/// The base cost of calling a library function, charged to the script's work budget.
pub(super) const CALL_STEPS: usize = 20;

/// Tracks a script's work, so that the script can be stopped at its limit.
#[derive(Debug, Default)]
pub(super) struct Budget {
    spent: Cell<usize>,
    /// The extra work budget that the script has earned by calling Redis commands. At most `MAX_CREDIT`.
    earned: Cell<usize>,
    /// What is left of the extra work budget earned by calling Redis commands. It can be spent on Lua instructions, but
    /// not on strings or library calls.
    credit: Cell<usize>,
    /// The size in bytes of the longest string that the script has created or received so far.
    longest: Cell<usize>,
    /// The number of Lua instructions run so far, in thousands.
    batches: Cell<u32>,
}

impl Budget {
    /// Resets the budget for a new script.
    pub(super) fn reset(&self) {
        self.spent.set(0);
        self.earned.set(0);
        self.credit.set(0);
        self.longest.set(0);
        self.batches.set(0);
    }

    /// The number of instructions run so far, rounded down to a multiple of [`INSTRUCTIONS_PER_BATCH`].
    pub(super) fn instructions(&self) -> u32 {
        self.batches.get() * INSTRUCTIONS_PER_BATCH
    }

    /// Charges the last [`INSTRUCTIONS_PER_BATCH`] Lua instructions to the script's work budget.
    pub(super) fn count_instructions(&self) -> Result<(), ScriptError> {
        self.batches.set(self.batches.get() + 1);
        let factor = 1 + self.longest.get() / LONG_BYTES;
        let steps = INSTRUCTIONS_PER_BATCH as usize * INSTRUCTION_STEPS * factor;
        let covered = steps.min(self.credit.get());
        self.credit.update(|credit| credit - covered);
        self.spend(steps - covered)
    }

    /// Extends the script's work budget. Called for each Redis command that the script runs.
    pub(super) fn earn_credit(&self) {
        let more = CREDIT_PER_COMMAND.min(MAX_CREDIT - self.earned.get());
        self.earned.update(|earned| earned + more);
        self.credit.update(|credit| credit + more);
    }
}

impl Account for Budget {
    /// Deducts `steps` from the script's work budget. Once the budget is used up, this and all later calls fail.
    fn spend(&self, steps: usize) -> Result<(), ScriptError> {
        let spent = self.spent.get().saturating_add(steps);
        self.spent.set(spent);
        match spent > MAX_STEPS {
            true => Err(ScriptError::BudgetExhausted),
            false => Ok(()),
        }
    }

    /// Charges a new string to the script's work budget. Must be called before the string is allocated.
    fn spend_on_string(&self, bytes: usize) -> Result<(), ScriptError> {
        self.longest.set(self.longest.get().max(bytes));
        self.spend(bytes / BYTES_PER_STEP)
    }

    /// The steps bound the memory, too.
    fn hold(&self, _: usize) -> Result<(), ScriptError> {
        Ok(())
    }
}
