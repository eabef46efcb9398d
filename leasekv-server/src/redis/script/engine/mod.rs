//! The interpreter for scripts that run once. It is Lua 5.1 with the libraries of Redis 7.
//!
//! Each thread keeps one Lua state with the scripts that it has compiled. All tables that scripts share are read-only.
//!
//! | module | contents |
//! | --- | --- |
//! | this one | compiles and runs scripts |
//! | `functions`, `functions.lua` | loads libraries of functions, and calls those |
//! | `library`, `library.lua` | the global variables and functions that scripts can use |
//! | `meter` | the limits of time and memory |

mod functions;
mod library;
mod meter;
#[cfg(test)]
mod tests;

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::rc::Rc;

use mlua::{Function, Lua, LuaOptions, RegistryKey, StdLib, Table, Value};

use super::commands::set_version;
use super::error::{SCRIPT, ScriptError, Uncaught, from_mlua_error};
use super::replies::Writer;
use super::{Failure, Request, Runner, Words};
use crate::redis::LogVersion;
use crate::redis::errors::Error;
use crate::redis::reply::Reply;
use crate::redis::table::Spec;
use functions::Libraries;
pub(super) use functions::{call_function, load_library};
use library::Context;
use meter::MeteredLua;

/// The compiled scripts are forgotten when there are more of them than this, or more bytes of their texts.
const MAX_SCRIPTS: usize = 4_000;
const MAX_SCRIPT_BYTES: usize = 8 << 20;
/// The state is closed after a script that has used more memory than this, so that all of it is given back. The
/// memory for loading libraries comes on top: a larger state also gathers more garbage between two collections.
const MAX_KEPT_BYTES: usize = 16 << 20;
/// It is also closed at this size, which it can reach if libraries keep data between calls.
const MAX_STATE_BYTES: usize = 256 << 20;
/// The limits for compiling a script without running it. The polls are a few seconds of work, which only a huge chain
/// of conditions needs.
const MAX_CHECK_POLLS: usize = 200_000;
const MAX_CHECK_BYTES: usize = 96 << 20;

thread_local! {
    static ENGINE: Cell<Option<Engine>> = const { Cell::new(None) };
}

struct Engine {
    context: Rc<Context>,
    globals: Table,
    /// Lua's `xpcall`, and the handler that records an uncaught error.
    xpcall: Function,
    handler: Function,
    scripts: RefCell<Compiled>,
    libraries: Libraries,
    state: MeteredLua,
}

/// Compiled scripts by their SHA-1.
#[derive(Default)]
struct Compiled {
    functions: HashMap<String, RegistryKey>,
    text_bytes: usize,
}

/// Runs a script, and writes its result.
pub(super) fn run(
    sha1: &str,
    request: &Request<'_>,
    runner: &mut dyn Runner,
    reply: &mut Reply<'_>,
) -> Result<(), Failure> {
    let result = with_engine(runner, |engine| engine.run(request, SCRIPT, reply, || engine.script(sha1, request)))?;
    result.map_err(|uncaught| Failure::Error(uncaught.reply(sha1)))
}

/// Compiles a script.
pub(super) fn check(sha1: &str, body: &[u8]) -> Result<(), Error> {
    struct Limits {
        polls: usize,
    }
    impl Runner for Limits {
        fn call(&mut self, _: &'static Spec, _: &[&[u8]], _: &mut Reply<'_>) {
            unreachable!("the compiler calls no commands");
        }

        fn allowance(&mut self, _: usize) -> Option<usize> {
            self.polls += 1;
            (self.polls <= MAX_CHECK_POLLS).then_some(MAX_CHECK_BYTES)
        }
    }
    let compile = |engine: &Engine| engine.compiled(sha1, body).map(drop);
    match with_engine(&mut Limits { polls: 0 }, compile) {
        Ok(result) => result.map_err(|error| Error::new(from_mlua_error(&error).text())),
        Err(_) => {
            Err(Error::constant("ERR Error compiling script (new function): the script is too large or too complex"))
        }
    }
}

/// Calls `work` with this thread's engine, under the limits of `runner`.
fn with_engine<R>(runner: &mut dyn Runner, work: impl FnOnce(&Engine) -> R) -> Result<R, Failure> {
    let engine = ENGINE.take();
    let engine = engine.unwrap_or_else(|| Engine::new().expect("a state of Lua"));
    engine.follow_version(runner.log_version()).expect("no limit applies yet");
    let result = engine.state.watch(runner, || work(&engine));
    let max_peak = MAX_KEPT_BYTES + engine.libraries.loading_bytes.get();
    if result.is_ok() && engine.state.meter.peak() <= max_peak && engine.state.lua.used_memory() <= MAX_STATE_BYTES {
        ENGINE.set(Some(engine));
    }
    result
}

impl Engine {
    fn new() -> mlua::Result<Engine> {
        let libraries = StdLib::TABLE | StdLib::STRING | StdLib::MATH;
        let state = MeteredLua::new(Lua::new_with(libraries, LuaOptions::default())?)?;
        let context = Rc::new(Context::new(&state.meter));
        let handler = library::install(&state, &context)?;
        let globals = state.lua.globals();
        let (xpcall, libraries) = (globals.raw_get("xpcall")?, Libraries::new(&state)?);
        Ok(Engine { context, xpcall, globals, handler, scripts: RefCell::default(), libraries, state })
    }

    /// Runs the function that `prepare` returns, and writes its result. `chunk` is the name of its code.
    fn run(
        &self,
        request: &Request<'_>,
        chunk: &'static str,
        reply: &mut Reply<'_>,
        prepare: impl Fn() -> mlua::Result<Function>,
    ) -> Result<(), Uncaught> {
        let (context, host) = (&self.context, &self.context.host);
        context.chunk.set(chunk);
        context.rules.set(request.rules);
        self.state.meter.weigh_constants(&request.body);
        host.protocol.take();
        host.json.take();
        host.random.set_state(request.rules.random_seed);
        let mut run = || {
            let script = prepare()?;
            let call = || self.xpcall.call::<(bool, Value)>((script, &self.handler));
            match self.state.meter.enter_script(call)? {
                (true, result) => Writer::new(reply, host).write(&result).map(Ok),
                // The handler has not run if the stack had no room for it.
                (false, problem) => {
                    Ok(Err(context.failure.take().unwrap_or_else(|| Uncaught::new(&self.state.lua, &problem))))
                }
            }
        };
        run().unwrap_or_else(|error| {
            let error = from_mlua_error(&error);
            Err(Uncaught { error, line: None })
        })
    }

    /// Returns a script as a function, and sets its global variables.
    fn script(&self, sha1: &str, request: &Request<'_>) -> mlua::Result<Function> {
        let script = self.compiled(sha1, &request.body)?;
        self.globals.raw_set("KEYS", self.list(request.keys)?)?;
        self.globals.raw_set("ARGV", self.list(request.arguments)?)?;
        Ok(script)
    }

    /// Lets scripts see the Redis of this log version.
    fn follow_version(&self, version: u32) -> mlua::Result<()> {
        match self.context.host.log_version.replace(version) == version {
            true => Ok(()),
            false => set_version(&self.globals.raw_get("redis")?, LogVersion::new(version)),
        }
    }

    /// Creates `KEYS` or `ARGV`. The table grows as in Redis, because its capacity decides `#` once it has holes.
    fn list(&self, words: Words<'_>) -> mlua::Result<Table> {
        let table = self.state.lua.create_table()?;
        for (index, word) in (1..).zip(words) {
            self.context.host.budget.spend(1)?;
            table.raw_seti(index, self.state.lua.create_string(word)?)?;
        }
        Ok(table)
    }

    /// Returns a script as a function, from the cache if possible.
    fn compiled(&self, sha1: &str, body: &[u8]) -> mlua::Result<Function> {
        let (lua, mut scripts) = (&self.state.lua, self.scripts.borrow_mut());
        if let Some(key) = scripts.functions.get(sha1) {
            return lua.registry_value(key);
        }
        let script = library::compile(lua, body, SCRIPT).map_err(|problem| {
            let text = format!("ERR Error compiling script (new function): {problem}");
            ScriptError::Reply(text.into_bytes())
        })?;
        if scripts.functions.len() >= MAX_SCRIPTS || scripts.text_bytes + body.len() > MAX_SCRIPT_BYTES {
            *scripts = Compiled::default();
            lua.expire_registry_values();
        }
        scripts.text_bytes += body.len();
        let key = lua.create_registry_value(&script)?;
        scripts.functions.insert(sha1.to_owned(), key);
        Ok(script)
    }
}
