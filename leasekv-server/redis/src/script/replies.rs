//! Error and status replies, as both interpreters see them.

use mlua::{Lua, Result, Table};

/// Creates `{err = text}`, the Lua form of an error reply.
pub(super) fn error_table(lua: &Lua, text: &[u8]) -> Result<Table> {
    let table = lua.create_table()?;
    table.raw_set("err", lua.create_string(text)?)?;
    Ok(table)
}

/// Creates `{ok = text}`, the Lua form of a status reply.
pub(super) fn status_table(lua: &Lua, text: &[u8]) -> Result<Table> {
    let table = lua.create_table()?;
    table.raw_set("ok", lua.create_string(text)?)?;
    Ok(table)
}

/// Cuts a text at its first zero byte, as Redis does for error and status replies.
pub(super) fn until_nul(text: &[u8]) -> &[u8] {
    text.split(|&byte| byte == 0).next().unwrap_or(text)
}
