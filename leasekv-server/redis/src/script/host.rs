//! What the library functions in Rust need from the interpreter that calls them.

use std::cell::Cell;
use std::rc::Rc;

use mlua::{IntoLuaMulti, MultiValue, Result, Value};

use super::arguments::Arguments;
use super::error::ScriptError;
use super::json;
use super::numbers::Random;
use crate::keyspace::clock::OUTCOME_VERSION;
use crate::reply::Protocol;

/// The maximum number of return values of a library function such as `string.byte`. Lua has such a limit too.
pub(super) const MAX_RESULTS: usize = 7_900;

/// A Rust function that Lua code can call.
pub(super) type Function = fn(&Arguments<'_>, &Host) -> Result<MultiValue>;

/// Counts the work of library functions. Each method fails if the script must stop.
pub(super) trait Account {
    fn spend(&self, steps: usize) -> std::result::Result<(), ScriptError>;

    /// Counts the work of creating or reading a string. Must be called before the string is allocated.
    fn spend_on_string(&self, bytes: usize) -> std::result::Result<(), ScriptError>;

    /// Announces that the running function needs `bytes` outside of Lua, in total, until it returns.
    fn hold(&self, bytes: usize) -> std::result::Result<(), ScriptError>;

    /// Whether the script may write to the server's log. A legacy script runs on all members and at every start.
    fn may_log(&self) -> bool {
        false
    }

    /// Announces one more element for a table that has `len` of them, and ends an earlier [`hold`](Self::hold). A full
    /// table doubles, and Lua cannot refuse that while a library function runs.
    fn grow_table(&self, len: usize, is_list: bool) -> std::result::Result<(), ScriptError> {
        if len >= 1 << 16 && len.is_power_of_two() {
            let slot_bytes = if is_list { 16 } else { 40 };
            self.hold(2 * len * slot_bytes)?;
            self.hold(0)?;
        }
        Ok(())
    }
}

/// The state shared by all Rust functions that Lua code can call.
pub(super) struct Host {
    /// The log format version whose results the script must have. `None` for a script that runs once, which behaves
    /// as in Redis.
    pub(super) legacy_version: Option<u32>,
    /// For a script that runs once: the version of the cluster's log.
    pub(super) log_version: Cell<u32>,
    pub(super) budget: Rc<dyn Account>,
    pub(super) random: Random,
    /// The RESP version in which the script gets replies from `redis.call`.
    pub(super) protocol: Cell<Protocol>,
    pub(super) json: Cell<json::Settings>,
    /// For the legacy interpreter: the `b` of an `a .. b` or `a ^ b` that is being evaluated.
    pub(super) operand: Cell<Option<Value>>,
}

impl Host {
    pub(super) fn new(legacy_version: Option<u32>, budget: Rc<dyn Account>) -> Host {
        Host {
            legacy_version,
            log_version: Cell::new(OUTCOME_VERSION),
            budget,
            random: Random::default(),
            protocol: Cell::default(),
            json: Cell::default(),
            operand: Cell::default(),
        }
    }

    pub(super) fn is_legacy(&self) -> bool {
        self.legacy_version.is_some()
    }

    /// The log format version whose features the script has.
    pub(super) fn version(&self) -> u32 {
        self.legacy_version.unwrap_or(self.log_version.get())
    }
}

/// Returns `text` as a Lua string. Its length counts towards the limit on how much work a script may do.
pub(super) fn return_string(args: &Arguments, host: &Host, text: &[u8]) -> Result<MultiValue> {
    host.budget.spend_on_string(text.len())?;
    if !host.is_legacy() {
        // The text and Lua's copy exist at the same time.
        host.budget.hold(2 * text.len())?;
    }
    args.lua.create_string(text)?.into_lua_multi(args.lua)
}
