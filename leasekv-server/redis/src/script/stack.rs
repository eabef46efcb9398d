//! Lua's stack, through which values pass without the handle and the allocation that `mlua` needs for each.
//!
//! Lua raises an error by a jump over stack frames, which must never be frames of Rust. So nothing here raises one:
//!
//! - Creating a value cannot fail. The allocator aborts, the meter refuses memory only while a script has control, and
//!   `build.rs` makes the collector catch the errors of finalizers. In the legacy interpreter, only `mlua` has finalizers.
//! - What can fail is caught in C: calls by `lua_pcall`, and changes of tables by `lua/stack.c`.
#![allow(unsafe_code)]

use std::ffi::c_int;
use std::marker::PhantomData;

use mlua::{Lua, RegistryKey, Value, ffi, lua_State};

use super::error::ScriptError;

unsafe extern "C" {
    fn stack_set(state: *mut lua_State) -> c_int;
    fn stack_reserve(state: *mut lua_State, count: c_int);
    fn stack_may_have_fields(state: *mut lua_State, position: c_int) -> c_int;
}

/// The stack of a thread of Lua.
///
/// Its methods panic if it lacks the values that they need.
pub(super) struct RawStack<'a> {
    state: *mut lua_State,
    lifetime: PhantomData<&'a Lua>,
    len: c_int,
    /// The length up to which Lua has promised room.
    capacity: c_int,
}

/// A value on the stack, which keeps it from the collector.
#[derive(Clone, Copy)]
pub(super) enum Item<'a> {
    Nil,
    Boolean(bool),
    Number(f64),
    String(&'a [u8]),
    Table(Table<'a>),
    /// `cjson.null`.
    Null,
    /// Any other value, with the name of its type.
    Other(&'static str),
}

/// A table on the stack. Its methods call no metamethods. They push a value for as long as `visit` runs.
#[derive(Clone, Copy)]
pub(super) struct Table<'a> {
    state: *mut lua_State,
    position: c_int,
    stack: PhantomData<&'a RawStack<'a>>,
}

/// Passes `value` to `visit` as an item.
pub(super) fn read<R>(lua: &Lua, value: &Value, visit: impl FnOnce(Item<'_>) -> mlua::Result<R>) -> mlua::Result<R> {
    // SAFETY: This is the running thread, and it has room for the value. If `visit` also uses `mlua`, that leaves the
    // stack as it has found it.
    lua.exec_raw_lua(|raw| unsafe {
        stack_reserve(raw.state(), ffi::LUA_MINSTACK);
        raw.push_value(value)?;
        visit_and_pop(raw.state(), visit)
    })
}

/// Returns the one value that `push` pushes.
pub(super) fn build<E: From<mlua::Error>>(
    lua: &Lua,
    push: impl FnOnce(&mut RawStack<'_>) -> Result<(), E>,
) -> Result<Value, E> {
    // SAFETY: As in `read`. The result is popped only if it exists.
    lua.exec_raw_lua(|raw| unsafe {
        stack_reserve(raw.state(), ffi::LUA_MINSTACK);
        let mut stack = RawStack::new(raw.state());
        let len = stack.len;
        let value = push(&mut stack).and_then(|()| {
            assert_eq!(stack.len, len + 1, "one value is pushed");
            Ok(raw.pop()?)
        });
        ffi::lua_settop(raw.state(), len);
        value
    })
}

/// # Safety
/// The caller must have pushed a value on the stack of `state`.
unsafe fn visit_and_pop<R>(state: *mut lua_State, visit: impl FnOnce(Item<'_>) -> R) -> R {
    // SAFETY: `visit` cannot keep the value. It can only push others, and pop those again.
    unsafe {
        let top = ffi::lua_gettop(state);
        let result = visit(item(state, top));
        ffi::lua_settop(state, top - 1);
        result
    }
}

/// # Safety
/// The stack of `state` must have a value at `position`, counted from 1, and keep it there for `'a`.
unsafe fn item<'a>(state: *mut lua_State, position: c_int) -> Item<'a> {
    // SAFETY: Each value is read as what it is, so Lua converts nothing. It never moves a string.
    unsafe {
        match ffi::lua_type(state, position) {
            ffi::LUA_TNIL => Item::Nil,
            ffi::LUA_TBOOLEAN => Item::Boolean(ffi::lua_toboolean(state, position) != 0),
            ffi::LUA_TNUMBER => Item::Number(ffi::lua_tonumber(state, position)),
            ffi::LUA_TSTRING => {
                let mut len = 0;
                let start = ffi::lua_tolstring(state, position, &raw mut len);
                Item::String(std::slice::from_raw_parts(start.cast(), len))
            }
            ffi::LUA_TTABLE => Item::Table(Table { state, position, stack: PhantomData }),
            ffi::LUA_TLIGHTUSERDATA if ffi::lua_touserdata(state, position).is_null() => Item::Null,
            ffi::LUA_TFUNCTION => Item::Other("function"),
            ffi::LUA_TTHREAD => Item::Other("thread"),
            _ => Item::Other("userdata"),
        }
    }
}

impl Item<'_> {
    /// The type, as Lua names it.
    pub(super) fn type_name(self) -> &'static str {
        match self {
            Item::Nil => "nil",
            Item::Boolean(_) => "boolean",
            Item::Number(_) => "number",
            Item::String(_) => "string",
            Item::Table(_) => "table",
            Item::Null => "userdata",
            Item::Other(name) => name,
        }
    }

    /// The value, if it is a positive integer.
    pub(super) fn as_index(self) -> Option<i64> {
        let Item::Number(number) = self else { return None };
        ((1.0..2_f64.powi(63)).contains(&number) && number as i64 as f64 == number).then_some(number as i64)
    }
}

impl<'a> RawStack<'a> {
    /// # Safety
    /// `state` must be valid for `'a`, and have room for `LUA_MINSTACK` values. Nothing else may change its stack meanwhile.
    pub(super) unsafe fn new(state: *mut lua_State) -> RawStack<'a> {
        // SAFETY: The caller vouches for `state`.
        let len = unsafe { ffi::lua_gettop(state) };
        RawStack { state, lifetime: PhantomData, len, capacity: len + ffi::LUA_MINSTACK }
    }

    /// All values, beginning at the bottom.
    pub(super) fn items(&self) -> impl ExactSizeIterator<Item = Item<'_>> {
        // SAFETY: The values stay while `self` is borrowed.
        (0..self.len).map(|index| unsafe { item(self.state, index + 1) })
    }

    /// The value that has `depth` others above it.
    pub(super) fn peek(&self, depth: u8) -> Item<'_> {
        assert!(self.len > depth.into());
        // SAFETY: The value exists, and stays while `self` is borrowed.
        unsafe { item(self.state, self.len - c_int::from(depth)) }
    }

    /// Counts one more value, and makes room for it. The caller must push it.
    fn grow(&mut self) -> *mut lua_State {
        if self.len >= self.capacity {
            // SAFETY: The state is valid.
            unsafe { stack_reserve(self.state, ffi::LUA_MINSTACK) };
            self.capacity = self.len + ffi::LUA_MINSTACK;
        }
        self.len += 1;
        self.state
    }

    pub(super) fn push_nil(&mut self) {
        // SAFETY: `grow` makes room.
        unsafe { ffi::lua_pushnil(self.grow()) }
    }

    pub(super) fn push_null(&mut self) {
        // SAFETY: `grow` makes room.
        unsafe { ffi::lua_pushlightuserdata(self.grow(), std::ptr::null_mut()) }
    }

    pub(super) fn push_boolean(&mut self, value: bool) {
        // SAFETY: `grow` makes room.
        unsafe { ffi::lua_pushboolean(self.grow(), value.into()) }
    }

    pub(super) fn push_number(&mut self, number: f64) {
        // SAFETY: `grow` makes room.
        unsafe { ffi::lua_pushnumber(self.grow(), number) }
    }

    pub(super) fn push_string(&mut self, bytes: &[u8]) {
        // SAFETY: `grow` makes room, and Lua copies the bytes.
        unsafe { ffi::lua_pushlstring_(self.grow(), bytes.as_ptr().cast(), bytes.len()) }
    }

    /// Pushes a new table with room for so many elements and other fields.
    pub(super) fn push_table(&mut self, elements: u16, fields: u8) {
        // SAFETY: `grow` makes room, and no table of this size overflows.
        unsafe { ffi::lua_createtable(self.grow(), elements.into(), fields.into()) }
    }

    pub(super) fn push_registered(&mut self, key: &RegistryKey) {
        // SAFETY: `grow` makes room, and the registry is a table.
        unsafe { ffi::lua_rawgeti_(self.grow(), ffi::LUA_REGISTRYINDEX, key.id()) }
    }

    /// Pushes the table of global variables.
    pub(super) fn push_globals(&mut self) {
        // SAFETY: `grow` makes room.
        unsafe { ffi::lua_pushvalue(self.grow(), ffi::LUA_GLOBALSINDEX) }
    }

    pub(super) fn pop(&mut self) {
        assert!(self.len > 0);
        self.len -= 1;
        // SAFETY: The stack only gets shorter.
        unsafe { ffi::lua_settop(self.state, self.len) }
    }

    /// Replaces a table and a key by the table's value for that key.
    pub(super) fn get(&mut self) {
        assert!(matches!(self.peek(1), Item::Table(_)));
        self.len -= 1;
        // SAFETY: The values were checked.
        unsafe {
            ffi::lua_rawget_(self.state, -2);
            ffi::lua_remove(self.state, -2);
        }
    }

    /// Pops a key and a value, and stores them in the table below.
    pub(super) fn set(&mut self) -> Result<(), ScriptError> {
        assert!(matches!(self.peek(2), Item::Table(_)));
        self.len -= 2;
        // SAFETY: The values were checked.
        let status = unsafe { stack_set(self.state) };
        self.check(status)
    }

    /// Replaces a function and its arguments by so many of its results.
    pub(super) fn call(&mut self, arguments: u8, results: u8) -> Result<(), ScriptError> {
        assert!(self.len > arguments.into() && results <= arguments + 1);
        self.len -= c_int::from(arguments) + 1;
        // SAFETY: The values exist, and the results need no more room than they have.
        let status = unsafe { ffi::lua_pcall(self.state, arguments.into(), results.into(), 0) };
        self.check(status)?;
        self.len += c_int::from(results);
        Ok(())
    }

    /// Pops the error that a protected call has pushed, if its status is not 0.
    fn check(&mut self, status: c_int) -> Result<(), ScriptError> {
        if status == 0 {
            return Ok(());
        }
        self.len += 1;
        let error = self.error();
        self.pop();
        Err(error)
    }

    /// The error on top of the stack, which Lua itself has raised. Such errors are strings.
    pub(super) fn error(&self) -> ScriptError {
        ScriptError::Text(match self.peek(0) {
            Item::String(text) => text.to_vec(),
            _ => b"unknown error".to_vec(),
        })
    }
}

impl Table<'_> {
    /// Whether it may have a key that is a string. This is much quicker than looking one up.
    pub(super) fn may_have_fields(self) -> bool {
        // SAFETY: There is a table at this position.
        unsafe { stack_may_have_fields(self.state, self.position) != 0 }
    }

    pub(super) fn field<R>(self, name: &str, visit: impl FnOnce(Item<'_>) -> R) -> R {
        // SAFETY: There is a table at this position, and room for the value.
        unsafe {
            stack_reserve(self.state, 1);
            ffi::lua_pushlstring_(self.state, name.as_ptr().cast(), name.len());
            ffi::lua_rawget_(self.state, self.position);
            visit_and_pop(self.state, visit)
        }
    }

    pub(super) fn element<R>(self, index: c_int, visit: impl FnOnce(Item<'_>) -> R) -> R {
        // SAFETY: There is a table at this position, and room for the value.
        unsafe {
            stack_reserve(self.state, 1);
            ffi::lua_rawgeti_(self.state, self.position, index);
            visit_and_pop(self.state, visit)
        }
    }

    /// Visits each key with its value, until that fails.
    pub(super) fn pairs<E>(self, mut visit: impl FnMut(Item<'_>, Item<'_>) -> Result<(), E>) -> Result<(), E> {
        // SAFETY: There is a table at this position, and room for a key and a value. Nothing can add a key while the
        // stack is borrowed, so `lua_next` finds the last one again.
        unsafe {
            stack_reserve(self.state, 2);
            ffi::lua_pushnil(self.state);
            let key = ffi::lua_gettop(self.state);
            let mut result = Ok(());
            while result.is_ok() && ffi::lua_next(self.state, self.position) != 0 {
                result = visit_and_pop(self.state, |value| visit(item(self.state, key), value));
            }
            ffi::lua_settop(self.state, key - 1);
            result
        }
    }
}
