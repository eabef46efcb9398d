//! Holds a script to its limits of time and memory. `lua/meter.h` is the other side, inside Lua.
//!
//! Lua and the library functions count their work, and poll when the fuel is used up. A poll asks the [`Runner`], and
//! collects garbage early enough that only live data can reach the limit.
#![allow(unsafe_code)]

use std::any::Any;
use std::cell::Cell;
use std::ffi::{c_int, c_uint};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::ptr::{self, NonNull};
use std::rc::Rc;

use mlua::{Function, Lua, lua_State};
use twox_hash::XxHash3_64;

use crate::script::error::ScriptError;
use crate::script::host::Account;
use crate::script::{Failure, Runner};

/// The work between two polls, in units of about one instruction.
const FUEL: isize = 2_000;
/// Allocating or copying this many bytes is one unit of work.
const BYTES_PER_UNIT: usize = 64;
/// An instruction costs one more unit of work for this many bytes of a script's text.
const CONSTANT_BYTES: usize = 32 << 10;
/// The stack that Lua may use, and what library functions in Rust may add. Both fit into a thread's usual 2 MiB.
const STACK_BYTES: usize = 512 << 10;
const LIBRARY_STACK_BYTES: usize = 1 << 20;
/// The stack that Lua may use on a larger thread. It is enough for Lua's own limit of 200 nested calls of `gsub`.
const LARGE_STACK_BYTES: usize = 2 << 20;
/// The garbage that is always worth waiting for, if the allowance has room for it.
const MIN_GARBAGE_BYTES: usize = 8 << 20;

/// The values of [`Shared::stop`].
const RUNNING: u8 = 0;
const OUT_OF_MEMORY: u8 = 1;
const STOPPED: u8 = 2;

/// `Meter` of `lua/meter.h`, which describes the fields.
#[repr(C)]
struct Shared {
    fuel: Cell<isize>,
    weight: Cell<isize>,
    ceiling: Cell<usize>,
    stack_end: Cell<usize>,
    poll: extern "C" fn(*const Shared),
    hash_long: unsafe extern "C" fn(*const u8, usize) -> c_uint,
    stop: Cell<u8>,
    in_script: Cell<bool>,
    raises: Cell<bool>,
}

unsafe extern "C-unwind" {
    fn meter_attach(state: *mut lua_State, meter: *const Shared) -> c_int;
    fn meter_used(state: *mut lua_State) -> usize;
    fn meter_collect(state: *mut lua_State);
    fn meter_protect(state: *mut lua_State) -> c_int;
    safe fn meter_stack_bottom() -> usize;
}

thread_local! {
    static STACK_BOTTOM: usize = meter_stack_bottom();
}

/// Returns the lowest address that Lua's part of the stack may reach, if it begins at `top`.
fn stack_end(top: usize) -> usize {
    let left = STACK_BOTTOM.with(|bottom| top.saturating_sub(*bottom));
    let bytes = left.saturating_sub(2 * LIBRARY_STACK_BYTES);
    top.saturating_sub(bytes.clamp(STACK_BYTES, LARGE_STACK_BYTES))
}

/// The meter of one Lua state.
#[repr(C)]
pub(super) struct Meter {
    /// This comes first, so that Lua's pointer to it is also one to the whole meter.
    shared: Shared,
    /// Valid while `runner` is set, because [`MeteredLua::watch`] borrows the state meanwhile.
    state: Cell<*mut lua_State>,
    /// Set during [`MeteredLua::watch`], except while the runner is in use.
    runner: Cell<Option<NonNull<dyn Runner>>>,
    /// The size of the state before the script.
    base: Cell<usize>,
    /// What the script had added to that after the last collection.
    live: Cell<usize>,
    /// The most that it has added, garbage included.
    peak: Cell<usize>,
    /// The memory that the running library function holds outside of Lua.
    held: Cell<usize>,
    /// A panic that must not pass through Lua.
    panic: Cell<Option<Box<dyn Any + Send>>>,
}

/// A Lua state with a meter.
pub(super) struct MeteredLua {
    // The state uses the meter until it is closed, so it is dropped first.
    pub(super) lua: Lua,
    pub(super) meter: Rc<Meter>,
}

extern "C" fn poll(shared: *const Shared) {
    // SAFETY: Lua passes the pointer that `MeteredLua::new` has given it, and the meter outlives the state.
    let meter = unsafe { &*shared.cast::<Meter>() };
    meter.guard(|| meter.poll());
}

/// # Safety
/// `text` must point to `len` bytes.
unsafe extern "C" fn hash_long(text: *const u8, len: usize) -> c_uint {
    // SAFETY: The caller vouches for the bytes.
    XxHash3_64::oneshot(unsafe { std::slice::from_raw_parts(text, len) }) as c_uint
}

impl MeteredLua {
    /// Attaches a meter to a new state, of which there must be no other handle.
    pub(super) fn new(lua: Lua) -> mlua::Result<MeteredLua> {
        let meter = Rc::new(Meter {
            shared: Shared {
                fuel: Cell::new(FUEL),
                weight: Cell::new(1),
                ceiling: Cell::new(usize::MAX),
                stack_end: Cell::new(0),
                poll,
                hash_long,
                stop: Cell::new(RUNNING),
                in_script: Cell::new(false),
                raises: Cell::new(false),
            },
            state: Cell::new(ptr::null_mut()),
            runner: Cell::new(None),
            base: Cell::new(0),
            live: Cell::new(0),
            peak: Cell::new(0),
            held: Cell::new(0),
            panic: Cell::new(None),
        });
        let metered = MeteredLua { lua, meter };
        let mut is_attached = false;
        // SAFETY: No script runs, so `state` is the main thread, which lives as long as `lua`. The meter does not move.
        unsafe {
            metered.lua.exec_raw::<()>((), |state| {
                metered.meter.state.set(state);
                is_attached = meter_attach(state, Rc::as_ptr(&metered.meter).cast()) != 0;
            })?;
        }
        assert!(is_attached, "a new state has only short strings");
        Ok(metered)
    }

    /// Returns a function that makes a table read-only for scripts.
    pub(super) fn protector(&self) -> mlua::Result<Function> {
        // SAFETY: The function only sets a bit in its argument, if that is a table.
        unsafe { self.lua.create_c_function(meter_protect) }
    }

    /// Calls `work` under the limits of `runner`. Fails if it has reached one, whatever it returns.
    pub(super) fn watch<R>(&self, runner: &mut dyn Runner, work: impl FnOnce() -> R) -> Result<R, Failure> {
        let (meter, shared) = (&self.meter, &self.meter.shared);
        // SAFETY: Only the lifetime changes. The pointer is removed below, also after a panic.
        let runner =
            unsafe { std::mem::transmute::<NonNull<dyn Runner + '_>, NonNull<dyn Runner + 'static>>(runner.into()) };
        meter.runner.set(Some(runner));
        // SAFETY: `self` owns the state.
        meter.base.set(unsafe { meter_used(meter.state.get()) });
        for bytes in [&meter.live, &meter.peak, &meter.held] {
            bytes.set(0);
        }
        shared.weight.set(1);
        shared.stack_end.set(stack_end(ptr::from_ref(&runner).addr()));
        let result = meter.guard(|| meter.check().ok().map(|()| work()));
        meter.runner.set(None);
        shared.stack_end.set(0);
        if let Some(panic) = meter.panic.take() {
            resume_unwind(panic);
        }
        match (shared.stop.replace(RUNNING), result.flatten()) {
            (RUNNING, Some(result)) => Ok(result),
            (OUT_OF_MEMORY, _) => Err(Failure::OutOfMemory),
            _ => Err(Failure::Stopped),
        }
    }
}

impl Meter {
    /// Valid for as long as the [`MeteredLua`] lives.
    pub(super) fn main_thread(&self) -> *mut lua_State {
        self.state.get()
    }

    /// The most memory that the last script has had in Lua, garbage included.
    pub(super) fn peak(&self) -> usize {
        self.peak.get()
    }

    /// Tells the meter about a script's text. Lua weighs only the values that it creates, but a compiled script has its
    /// constants already.
    pub(super) fn weigh_constants(&self, text: &[u8]) {
        self.shared.weight.update(|weight| weight + (text.len() / CONSTANT_BYTES).cast_signed());
    }

    /// The cost of an instruction. It grows with the largest value that the script has created.
    pub(super) fn weight(&self) -> isize {
        self.shared.weight.get()
    }

    /// Tells the meter about values from an earlier run, which had this [`weight`](Self::weight).
    pub(super) fn weigh_at_least(&self, weight: isize) {
        self.shared.weight.update(|own| own.max(weight));
    }

    /// Calls `run`, which passes control to a script.
    pub(super) fn enter_script<R>(&self, run: impl FnOnce() -> R) -> R {
        self.shared.in_script.set(true);
        let result = run();
        self.shared.in_script.set(false);
        result
    }

    /// Calls `run`, which is the body of a function that Lua has called. Returns `None` if the script must stop.
    pub(super) fn leave_script<R>(&self, run: impl FnOnce() -> R) -> Option<R> {
        let was_in_script = self.shared.in_script.replace(false);
        let result = self.guard(run);
        self.shared.in_script.set(was_in_script);
        self.held.set(0);
        result.filter(|_| self.shared.stop.get() == RUNNING)
    }

    /// Makes Lua throw the result of the function that is about to return.
    pub(super) fn raise(&self) {
        self.shared.raises.set(true);
    }

    /// Lends the runner to `call`. Returns `None` if there is none.
    pub(super) fn with_runner<R>(&self, call: impl FnOnce(&mut dyn Runner) -> R) -> Option<R> {
        let mut runner = self.runner.take()?;
        // SAFETY: `watch` holds the exclusive borrow behind the pointer, and there is no copy while it is taken.
        let result = call(unsafe { runner.as_mut() });
        self.runner.set(Some(runner));
        Some(result)
    }

    /// Polls now. Fails if the script must stop.
    pub(super) fn check(&self) -> Result<(), ScriptError> {
        self.poll();
        match self.shared.stop.get() {
            RUNNING => Ok(()),
            _ => Err(ScriptError::BudgetExhausted),
        }
    }

    /// Calls `run`. If that panics, the script stops, and [`MeteredLua::watch`] continues the panic.
    fn guard<R>(&self, run: impl FnOnce() -> R) -> Option<R> {
        let result = catch_unwind(AssertUnwindSafe(run));
        let stop = |panic| {
            self.panic.set(Some(panic));
            self.shared.stop.set(STOPPED);
            self.shared.fuel.set(-1);
        };
        result.map_err(stop).ok()
    }

    fn poll(&self) {
        let shared = &self.shared;
        if shared.stop.get() == RUNNING {
            shared.stop.set(match self.with_runner(|runner| runner.allowance(self.added())) {
                None => RUNNING,
                Some(None) => STOPPED,
                Some(Some(allowed)) if self.fits(allowed) => RUNNING,
                Some(Some(_)) => OUT_OF_MEMORY,
            });
        }
        shared.fuel.set(if shared.stop.get() == RUNNING { FUEL } else { -1 });
    }

    /// What the script has added to the state, garbage included. Call this only during [`MeteredLua::watch`].
    fn added(&self) -> usize {
        // SAFETY: `watch` borrows the state, so it is valid.
        unsafe { meter_used(self.state.get()) }.saturating_sub(self.base.get())
    }

    /// Whether the script's live data are within `allowed`. They may exceed it by an eighth unnoticed, so that a script
    /// near its limit does not spend all of its time collecting.
    fn fits(&self, allowed: usize) -> bool {
        let (base, live, held) = (self.base.get(), self.live.get(), self.held.get());
        let added = || self.added();
        // Lua builds a string in a buffer before it copies it, and cannot collect meanwhile.
        let ceiling = allowed.saturating_add(allowed / 2 + base + (1 << 20));
        self.shared.ceiling.set(ceiling);
        self.peak.update(|peak| peak.max(added()));

        let room = (allowed.saturating_sub(live + held) / 2).max(allowed / 8);
        let garbage = room.min((base + live).max(MIN_GARBAGE_BYTES));
        if added() <= live + garbage && live + held <= allowed {
            return true;
        }
        // SAFETY: As above. Lua polls only where it could collect by itself, and the values that Rust
        // refers to have handles or are on the stack.
        unsafe { meter_collect(self.state.get()) };
        self.live.set(added());
        added() + held <= allowed
    }

    fn burn(&self, units: usize) -> Result<(), ScriptError> {
        let fuel = self.shared.fuel.get().saturating_sub_unsigned(units);
        self.shared.fuel.set(fuel);
        if fuel < 0 { self.check() } else { Ok(()) }
    }
}

impl Account for Meter {
    fn spend(&self, steps: usize) -> Result<(), ScriptError> {
        // All functions that recurse come here at each level.
        if ptr::from_ref(&steps).addr() + LIBRARY_STACK_BYTES < self.shared.stack_end.get() {
            return Err(ScriptError::Text(b"C stack overflow".to_vec()));
        }
        self.burn(steps.saturating_add_signed(self.shared.weight.get()))
    }

    fn spend_on_string(&self, bytes: usize) -> Result<(), ScriptError> {
        self.burn(bytes / BYTES_PER_UNIT)
    }

    fn may_log(&self) -> bool {
        self.with_runner(|runner| runner.commit_to_run()) != Some(false)
    }

    fn hold(&self, bytes: usize) -> Result<(), ScriptError> {
        // The limit keeps sums of sizes from overflowing.
        let bytes = bytes.min(usize::MAX / 4);
        self.spend_on_string(bytes.saturating_sub(self.held.replace(bytes)))
    }
}
