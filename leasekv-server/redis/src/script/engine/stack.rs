//! The [stack](RawStack) of a state with a meter, and functions that work on it directly.
//!
//! A [`function`] that fails returns its error, and Lua raises it afterwards: see [`Meter::raise`].
#![allow(unsafe_code)]

use std::ffi::c_int;
use std::ops::{Deref, DerefMut};
use std::rc::Rc;

use mlua::{Function, ffi, lua_State};

use super::meter::{Meter, MeteredLua};
use crate::script::error::ScriptError;
use crate::script::stack::RawStack;
pub(super) use crate::script::stack::{Item, Table};

/// The stack of a function that Lua has called, or that of the main thread between two scripts.
pub(super) struct Stack<'a> {
    raw: RawStack<'a>,
    meter: &'a Meter,
}

/// Makes a function for Lua. `body` finds the arguments on the stack, and pushes one value. That is the result if it
/// returns `true`, and otherwise the error to raise.
pub(super) fn function<F>(state: &MeteredLua, body: F) -> mlua::Result<Function>
where
    F: Fn(&mut Stack<'_>) -> bool + 'static,
{
    unsafe extern "C-unwind" fn enter<F: Fn(&mut Stack<'_>) -> bool>(state: *mut lua_State) -> c_int {
        // SAFETY: The first upvalue owns what the second one points to. Scripts cannot reach either.
        let (meter, body) = unsafe { &*ffi::lua_touserdata(state, ffi::lua_upvalueindex(2)).cast::<(Rc<Meter>, F)>() };
        // SAFETY: Lua has called this function with `state`.
        let mut stack = unsafe { Stack::new(state, meter) };
        // If the script must stop, Lua does not look at the result.
        if meter.leave_script(|| body(&mut stack)) != Some(true) {
            meter.raise();
        }
        stack.items().len().min(1) as c_int
    }
    let shared = Rc::new((Rc::clone(&state.meter), body));
    let address = Rc::as_ptr(&shared).cast_mut().cast();
    let owner = state.lua.create_any_userdata(shared)?;
    // SAFETY: These are the upvalues that `enter` expects, and `exec_raw` has room for them.
    unsafe {
        state.lua.exec_raw(owner, |state| {
            ffi::lua_pushlightuserdata(state, address);
            ffi::lua_pushcclosure(state, enter::<F>, 2);
        })
    }
}

/// Lends the main thread's stack to `work`, and empties it afterwards. No script may be running.
pub(super) fn with_main<R>(state: &MeteredLua, work: impl FnOnce(&mut Stack<'_>) -> R) -> R {
    // SAFETY: `state` owns the thread. If `work` also uses `mlua`, that leaves the stack as it has found it.
    let mut stack = unsafe { Stack::new(state.meter.main_thread(), &state.meter) };
    assert_eq!(stack.items().len(), 0, "the stack is not in use");
    let result = work(&mut stack);
    // SAFETY: As above.
    unsafe { ffi::lua_settop(state.meter.main_thread(), 0) };
    result
}

impl<'a> Stack<'a> {
    /// # Safety
    /// As for [`RawStack::new`], and `state` must have this meter.
    unsafe fn new(state: *mut lua_State, meter: &'a Meter) -> Stack<'a> {
        // SAFETY: The caller vouches for `state`.
        Stack { raw: unsafe { RawStack::new(state) }, meter }
    }

    pub(super) fn meter(&self) -> &'a Meter {
        self.meter
    }

    /// Replaces a function and its arguments by so many of its results. It runs as a part of the script.
    pub(super) fn call(&mut self, arguments: u8, results: u8) -> Result<(), ScriptError> {
        self.meter.enter_script(|| self.raw.call(arguments, results))
    }
}

impl<'a> Deref for Stack<'a> {
    type Target = RawStack<'a>;

    fn deref(&self) -> &RawStack<'a> {
        &self.raw
    }
}

impl DerefMut for Stack<'_> {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.raw
    }
}
