//! The interpreter for scripts that run once. It is Lua 5.1 with the libraries of Redis 7.
//!
//! Each thread keeps one Lua state with the scripts that it has compiled. All tables that scripts share are read-only.
//!
//! | module | contents |
//! | --- | --- |
//! | this one | compiles and runs scripts |
//! | `calls` | `redis.call` and `redis.pcall` |
//! | `functions`, `functions.lua` | loads libraries of functions, and calls those |
//! | `library`, `library.lua` | the global variables and functions that scripts can use |
//! | `meter` | the limits of time and memory |
//! | `stack` | Lua's stack with the meter |
//! | `values` | converts arguments, replies and results |

mod calls;
mod functions;
mod library;
mod meter;
mod stack;
#[cfg(test)]
mod tests;
mod values;

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use mlua::{Function, Lua, LuaOptions, RegistryKey, StdLib};
use rustc_hash::FxHashMap;

use super::commands::set_version;
use super::error::{SCRIPT, ScriptError, Uncaught, from_mlua_error};
use super::{Failure, Request, Runner};
use crate::LogVersion;
use crate::errors::Error;
use crate::reply::Reply;
use crate::table::Spec;
use functions::Libraries;
pub(super) use functions::{call_function, load_library};
use library::Context;
use meter::MeteredLua;
use stack::{Item, Stack};
use values::{push_words, write_result};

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
    static ENGINE: Cell<Option<Box<Engine>>> = const { Cell::new(None) };
}

struct Engine {
    context: Rc<Context>,
    /// Lua's `xpcall`, and the handler that records an uncaught error.
    xpcall: RegistryKey,
    handler: RegistryKey,
    scripts: RefCell<Compiled>,
    libraries: Libraries,
    state: MeteredLua,
}

/// Compiled scripts by their SHA-1.
#[derive(Default)]
struct Compiled {
    functions: FxHashMap<String, RegistryKey>,
    text_bytes: usize,
}

/// Runs a script, and writes its result.
pub(super) fn run(
    sha1: &str,
    request: &Request<'_>,
    runner: &mut dyn Runner,
    reply: &mut Reply<'_>,
) -> Result<(), Failure> {
    let run = |engine: &Engine| engine.run(request, SCRIPT, reply, |stack| engine.push_script(stack, sha1, request));
    with_engine(runner, run)?.map_err(|uncaught| Failure::Error(uncaught.reply(sha1)))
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
    let compile = |engine: &Engine| engine.with_compiled(sha1, body, |_| ());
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
    let engine = engine.unwrap_or_else(|| Box::new(Engine::new().expect("a state of Lua")));
    engine.follow_version(runner.log_version()).expect("no limit applies yet");
    let result = engine.state.watch(runner, || work(&engine));
    let max_peak = MAX_KEPT_BYTES + engine.libraries.loading_bytes.get();
    let is_reusable = result.is_ok() || runner.has_given_up();
    if is_reusable && engine.state.meter.peak() <= max_peak && engine.state.lua.used_memory() <= MAX_STATE_BYTES {
        ENGINE.set(Some(engine));
    }
    result
}

impl Engine {
    fn new() -> mlua::Result<Engine> {
        let libraries = StdLib::TABLE | StdLib::STRING | StdLib::MATH;
        let state = MeteredLua::new(Lua::new_with(libraries, LuaOptions::default())?)?;
        let context = Rc::new(Context::new(&state.meter));
        let handler = state.lua.create_registry_value(library::install(&state, &context)?)?;
        let xpcall = state.lua.create_registry_value(state.lua.globals().raw_get::<Function>("xpcall")?)?;
        let libraries = Libraries::new(&state)?;
        Ok(Engine { context, xpcall, handler, scripts: RefCell::default(), libraries, state })
    }

    /// Runs the function that `push` pushes, and writes its result. `chunk` is the name of its code.
    fn run(
        &self,
        request: &Request<'_>,
        chunk: &'static str,
        reply: &mut Reply<'_>,
        push: impl FnOnce(&mut Stack<'_>) -> mlua::Result<()>,
    ) -> Result<(), Uncaught> {
        let (context, host) = (&self.context, &self.context.host);
        context.chunk.set(chunk);
        context.rules.set(request.rules);
        self.state.meter.weigh_constants(&request.body);
        host.protocol.take();
        host.json.take();
        host.random.set_state(request.rules.random_seed);
        let result = stack::with_main(&self.state, |stack| {
            stack.push_registered(&self.xpcall);
            push(stack)?;
            stack.push_registered(&self.handler);
            stack.call(2, 2)?;
            if let Item::Boolean(true) = stack.peek(1) {
                return Ok(Ok(write_result(stack, host, reply)?));
            }
            // The handler has not run if the stack had no room for it.
            Ok(Err(context.failure.take().unwrap_or_else(|| Uncaught { error: stack.error(), line: None })))
        });
        result.unwrap_or_else(|error| {
            let error = from_mlua_error(&error);
            Err(Uncaught { error, line: None })
        })
    }

    /// Pushes a script as a function, and sets its global variables.
    fn push_script(&self, stack: &mut Stack<'_>, sha1: &str, request: &Request<'_>) -> mlua::Result<()> {
        self.with_compiled(sha1, &request.body, |script| stack.push_registered(script))?;
        Ok(set_globals(stack, Some(request))?)
    }

    /// Lets scripts see the Redis of this log version.
    fn follow_version(&self, version: u32) -> mlua::Result<()> {
        match self.context.host.log_version.replace(version) == version {
            true => Ok(()),
            false => set_version(&self.state.lua.globals().raw_get("redis")?, LogVersion::new(version)),
        }
    }

    /// Passes a script to `visit` as a function, from the cache if possible.
    fn with_compiled(&self, sha1: &str, body: &[u8], visit: impl FnOnce(&RegistryKey)) -> mlua::Result<()> {
        let (lua, mut scripts) = (&self.state.lua, self.scripts.borrow_mut());
        if let Some(key) = scripts.functions.get(sha1) {
            visit(key);
            return Ok(());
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
        visit(&key);
        scripts.functions.insert(sha1.to_owned(), key);
        Ok(())
    }
}

/// Sets `KEYS` and `ARGV` to those of `request`, or removes them.
fn set_globals(stack: &mut Stack<'_>, request: Option<&Request<'_>>) -> Result<(), ScriptError> {
    stack.push_globals();
    for (name, words) in [(b"KEYS", request.map(|it| it.keys)), (b"ARGV", request.map(|it| it.arguments))] {
        stack.push_string(name);
        match words {
            Some(words) => push_words(stack, words)?,
            None => stack.push_nil(),
        }
        stack.set()?;
    }
    stack.pop();
    Ok(())
}
