//! Lets `cmsgpack` run out of `mlua`'s handles in an old log entry exactly where it did when the entry was written.
//!
//! `mlua` has about 8,000 handles for the strings and tables that Rust code refers to. The releases that logged scripts
//! took one for each argument, each result and each value that they were visiting, and a script failed if none was left.
//! It must fail on replay too. `cmsgpack` works on [the stack](super::stack), so for the legacy interpreter it takes handles
//! only to hold them. `cjson` need not: with one argument, one result and 1,000 levels, it never used them up.

use mlua::{Error, Lua, Result, Value};

use super::host::Host;
use super::stack::{self, Item, Table};

/// Has the state only in the legacy interpreter.
#[derive(Clone, Copy)]
pub(super) struct Handles<'a>(Option<&'a Lua>);

impl<'a> Handles<'a> {
    pub(super) fn of(lua: &'a Lua, host: &Host) -> Handles<'a> {
        Handles(host.is_legacy().then_some(lua))
    }

    /// Takes a handle if `mlua` needs one for this kind of value. Dropping the result frees it.
    pub(super) fn take(self, item: Item) -> Result<Option<Value>> {
        let (Some(lua), Item::String(_) | Item::Table(_) | Item::Other(_)) = (self.0, item) else { return Ok(None) };
        let any = stack::build(lua, |to| {
            to.push_globals();
            Ok::<_, Error>(())
        });
        any.map(Some)
    }

    /// [`Table::element`], with a handle for the value.
    pub(super) fn element(self, table: Table, index: usize, visit: impl FnOnce(Item) -> Result<()>) -> Result<()> {
        table.element(index.try_into().unwrap_or(i32::MAX), |value| {
            let _held = self.take(value)?;
            visit(value)
        })
    }

    /// [`Table::pairs`], with handles for the key and the value. That of the last key is freed only after both are taken.
    pub(super) fn pairs(self, table: Table, mut visit: impl FnMut(Item, Item) -> Result<()>) -> Result<()> {
        let mut last_key = None;
        table.pairs(|key, value| {
            let (held_key, _held) = (self.take(key)?, self.take(value)?);
            last_key = held_key;
            visit(key, value)
        })
    }
}
