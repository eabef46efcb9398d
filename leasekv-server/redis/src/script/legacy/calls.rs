//! `redis.call` and `redis.pcall`, with their costs.

use mlua::{MultiValue, Result};

use super::budget::{BYTES_PER_STEP, Budget};
use super::replies::returned;
use crate::keyspace::clock::TYPES_VERSION;
use crate::reply::Reply;
use crate::script::arguments::Arguments;
use crate::script::commands::{Rules, refused, words};
use crate::script::host::{Account, Host};
use crate::table::Spec;

/// The base cost of calling a Redis command, in steps of the script's execution budget.
const COMMAND_STEPS: usize = 50;

/// Runs a Redis command for a script, and writes its reply. Returns any extra cost to charge to the script's budget,
/// for example for scanning keys.
pub(crate) type RunCommand<'a> = dyn FnMut(&Spec, &[&[u8]], &mut Reply<'_>) -> usize + 'a;

/// The context in which `redis.call` runs a script's commands.
pub(super) struct CallContext<'a> {
    pub(super) run: &'a mut RunCommand<'a>,
    pub(super) rules: Rules,
}

impl CallContext<'_> {
    /// Runs `redis.call`, which raises errors, or `redis.pcall`, which returns them.
    pub(super) fn call(&mut self, args: &Arguments, host: &Host, budget: &Budget, raises: bool) -> Result<MultiValue> {
        budget.spend(COMMAND_STEPS)?;
        let words = match words(args, host) {
            Ok(words) => words,
            Err(problem) => return refused(args, problem, raises),
        };
        let bytes: usize = words.iter().map(|word| word.len()).sum();
        match host.version() >= TYPES_VERSION {
            true => {
                budget.earn_credit();
                budget.spend(bytes / BYTES_PER_STEP)?;
            }
            // This script comes from a log entry in an older format. Charge its execution budget by the old rule, so
            // that replaying the entry gives the original result.
            false => budget.spend_on_string(bytes)?,
        }
        let words: Vec<&[u8]> = words.iter().map(|word| &**word).collect();
        let mut reply = Vec::new();
        let mut writer = Reply::new(host.protocol.get(), &mut reply);
        if let Some(spec) = self.rules.admit(&words, host, &mut writer) {
            budget.spend((self.run)(spec, &words, &mut writer))?;
        }
        returned(args, host, &reply, raises)
    }
}
