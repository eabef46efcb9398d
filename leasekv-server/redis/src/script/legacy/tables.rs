//! Lua's `table` library. The functions that take a callback are in `library.lua` instead.
//!
//! Each element that a function moves counts towards the script's work limit.

use mlua::{IntoLuaMulti, MultiValue, Result, Table, Value};

use super::budget::BYTES_PER_STEP;
use crate::script::arguments::{Arguments, text, type_name};
use crate::script::host::return_string;
use crate::script::host::{Function, Host};

/// The functions that scripts can call as `table.concat`, `table.getn` and so on.
pub(super) const FUNCTIONS: &[(&str, Function)] = &[
    ("concat", concat),
    ("getn", |args, _| args.table(1)?.raw_len().into_lua_multi(args.lua)),
    ("insert", insert),
    ("remove", remove),
    ("setn", |args, _| Err(args.error("'setn' is obsolete"))),
];
/// Helpers for the part of the `table` library that is written in Lua (`library.lua`).
pub(super) const HELPERS: &[(&str, Function)] = &[("sort", sort)];

fn concat(args: &Arguments, host: &Host) -> Result<MultiValue> {
    let separator = match args.has(2) {
        true => Some(args.text(2)?),
        false => None,
    };
    let table = args.table(1)?;
    let first = args.int_or(3, 1)?;
    let last = args.int_or(4, table.raw_len() as i64)?;
    let mut result = Vec::new();
    for index in first..=last {
        host.budget.spend(4)?;
        let value: Value = table.raw_get(index)?;
        let Some(text) = text(&value) else {
            let kind = type_name(&value);
            return Err(args.error(&format!("invalid value ({kind}) at index {index} in table for 'concat'")));
        };
        let separator = separator.as_deref().filter(|_| index < last);
        let separator = separator.unwrap_or_default();
        host.budget.spend_on_string(text.len() + separator.len())?;
        result.extend_from_slice(&text);
        result.extend_from_slice(separator);
    }
    return_string(args, host, &result)
}

/// Returns the table in the first argument. Fails if the table is read-only, as libraries such as `string` are.
fn writable_table<'a>(args: &'a Arguments) -> Result<&'a Table> {
    let table = args.table(1)?;
    let metatable = table.metatable();
    let visible = metatable.map(|metatable| metatable.raw_get("__metatable"));
    match visible.transpose()? {
        Some(Value::Boolean(false)) => Err(args.error("Attempt to modify a readonly table")),
        _ => Ok(table),
    }
}

fn insert(args: &Arguments, host: &Host) -> Result<MultiValue> {
    let table = writable_table(args)?;
    let len = table.raw_len() as i64;
    match args.count() {
        2 => table.raw_set(len + 1, args.get(2))?,
        3 => {
            let index = args.int(2)?;
            host.budget.spend((len - index).max(0) as usize)?;
            match (1..=len).contains(&index) {
                true => table.raw_insert(index, args.get(3))?,
                false => insert_outside(table, len, index, args.get(3))?,
            }
        }
        _ => return Err(args.error("wrong number of arguments to 'insert'")),
    }
    Ok(MultiValue::new())
}

/// Runs `table.insert` for a position outside `1..=len`, which is legal in Redis' version of Lua.
fn insert_outside(table: &Table, len: i64, index: i64, value: &Value) -> Result<()> {
    for index in (index..=len).rev() {
        let moved: Value = table.raw_get(index)?;
        table.raw_set(index + 1, moved)?;
    }
    table.raw_set(index, value)
}

fn remove(args: &Arguments, host: &Host) -> Result<MultiValue> {
    let table = writable_table(args)?;
    let len = table.raw_len() as i64;
    let index = args.int_or(2, len)?;
    if !(1..=len).contains(&index) {
        return Ok(MultiValue::new());
    }
    host.budget.spend((len - index) as usize)?;
    let removed: Value = table.raw_get(index)?;
    table.raw_remove(index)?;
    removed.into_lua_multi(args.lua)
}

/// The fast path of `table.sort`, for tables of only strings or only numbers. The Lua code in `library.lua` calls it,
/// and gets `true` if the table is now sorted, or `false` if it must use the general algorithm.
fn sort(args: &Arguments, host: &Host) -> Result<MultiValue> {
    let table = args.table(1)?;
    let len = table.raw_len();
    // Sorting takes about log2(len) comparisons per element. They count towards the script's work limit.
    let comparisons = len.checked_ilog2().unwrap_or(0) as usize + 1;
    let (mut texts, mut numbers) = (Vec::new(), Vec::new());
    for index in 1..=len {
        host.budget.spend(4 + comparisons)?;
        match table.raw_get(index)? {
            Value::String(text) => {
                let text = text.as_bytes();
                host.budget.spend_on_string(text.len())?;
                host.budget.spend(text.len() / BYTES_PER_STEP * comparisons)?;
                texts.push(text.to_vec());
            }
            Value::Integer(number) => numbers.push(number as f64),
            // Leave NaN and -0.0 to the general algorithm. Lua's `<` cannot order NaN, or 0.0 against -0.0, so only
            // Lua's own algorithm puts them where Redis would.
            Value::Number(number) if number.abs() > 0.0 => numbers.push(number),
            _ => return false.into_lua_multi(args.lua),
        }
    }
    if !texts.is_empty() && !numbers.is_empty() {
        return false.into_lua_multi(args.lua);
    }
    texts.sort_unstable();
    numbers.sort_unstable_by(f64::total_cmp);
    for (index, text) in (1..).zip(texts) {
        table.raw_set(index, args.lua.create_string(text)?)?;
    }
    for (index, number) in (1..).zip(numbers) {
        table.raw_set(index, number)?;
    }
    true.into_lua_multi(args.lua)
}
