//! The Lua state, with the functions and global variables that scripts can use.

use std::cell::RefCell;
use std::collections::HashMap;
use std::rc::Rc;

use mlua::chunk::ChunkMode;
use mlua::{
    Error, HookTriggers, IntoLuaMulti, Lua, LuaOptions, MultiValue, RegistryKey, Result, StdLib, Table, Value, VmState,
};

use super::budget::{Budget, CALL_STEPS, INSTRUCTIONS_PER_BATCH};
use super::calls::CallContext;
use super::operators::rewrite;
use super::{strings, tables};
use crate::keyspace::clock::TYPES_VERSION;
use crate::reply::Protocol;
use crate::script::arguments::{self, Arguments};
use crate::script::error::{LIBRARY, SCRIPT, ScriptError, Uncaught, from_lua_value, from_mlua_error};
use crate::script::host::{Account, Function, Host, MAX_RESULTS};
use crate::script::replies::error_table;
use crate::script::{commands, json, msgpack, numbers, structs};

/// The source of our helper code in Lua.
const LIBRARY_SOURCE: &str = include_str!("library.lua");
/// The built-in Lua globals that scripts can use unchanged.
const NATIVE: [&str; 10] =
    ["_VERSION", "assert", "error", "getmetatable", "ipairs", "rawequal", "rawget", "select", "tonumber", "type"];
/// The functions of `library.lua` that scripts can use.
const SHARED: [&str; 11] = [
    "__script_joint",
    "__script_values",
    "load",
    "next",
    "pairs",
    "pcall",
    "rawset",
    "setmetatable",
    "tostring",
    "unpack",
    "xpcall",
];
/// A Lua state is not reused after a script that ran more instructions than this, because the script may have
/// overflowed the call stack. Lua keeps a larger stack after an overflow, so later scripts could recurse deeper than on
/// a member with a new state, and the members would get different results.
const MAX_KEPT_INSTRUCTIONS: u32 = 10_000;
/// A Lua state that uses more bytes than this is not reused. Garbage collection is off, so a state grows with each
/// script.
const MAX_KEPT_BYTES: usize = 4 << 20;
/// The name under which Lua's registry stores the running script's table of globals.
const ENVIRONMENT: &str = "environment";

/// A Lua interpreter, loaded with the functions that scripts can use.
pub(super) struct Interpreter {
    lua: Lua,
    host: Rc<Host>,
    budget: Rc<Budget>,
    /// The error that has ended the script.
    failure: Rc<RefCell<Option<Uncaught>>>,
    /// The table of helper functions that the file `library.lua` defines.
    library: Table,
    /// The global variables that all scripts share, such as `string`.
    globals: Table,
    /// The Lua table `redis`, which holds functions such as `redis.call`.
    redis: Table,
    /// The cache of compiled scripts, by source text. It stores registry keys instead of function handles: `mlua`
    /// allows only about 8,000 handles, and a running script may need them.
    scripts: RefCell<HashMap<Vec<u8>, RegistryKey>>,
}

/// Helpers written in Rust for `library.lua` to call.
const HELPERS: &[(&str, Function)] = &[
    ("count", |args, host| {
        let count = usize::try_from(args.integer(1)?).unwrap_or(0);
        if count > MAX_RESULTS {
            return Err(args.error("too many results to unpack"));
        }
        host.budget.spend(count)?;
        Ok(MultiValue::new())
    }),
    ("fail", |args, _| {
        let text = args.text(1)?;
        Err(args.error(&String::from_utf8_lossy(&text)))
    }),
    ("join", join),
    ("loadstring", loadstring),
    ("power", power),
    ("plain", |args, _| {
        let problem = args.get(1);
        let plain = match from_lua_value(problem) {
            Some(ScriptError::Text(text)) => Value::String(args.lua.create_string(text)?),
            Some(ScriptError::Reply(text)) => Value::Table(error_table(args.lua, &text)?),
            Some(ScriptError::BudgetExhausted) => return Err(ScriptError::BudgetExhausted.into()),
            None => problem.clone(),
        };
        plain.into_lua_multi(args.lua)
    }),
    ("spend", |args, host| {
        let steps = usize::try_from(args.integer(1)?).unwrap_or(0);
        host.budget.spend(steps)?;
        Ok(MultiValue::new())
    }),
    ("unaddressed", |args, _| {
        let (text, kind) = (args.text(1)?, args.text(2)?);
        let rest = text.strip_prefix(&*kind);
        let has_address = rest.is_some_and(|rest| rest.starts_with(b": 0x"));
        let shown = if has_address { kind } else { text };
        args.lua.create_string(&*shown)?.into_lua_multi(args.lua)
    }),
];

/// Collects the operands of `a .. b` or `a ^ b` over two calls.
///
/// To intercept these operators, we rewrite the script: `a .. b` becomes `a .. joint .. b`, where `joint` is an object
/// whose metamethods call this function. Lua evaluates the expression from the right:
///
/// 1. For `joint .. b`, this function saves `b` and returns `None`. The metamethod must return `joint`.
/// 2. For `a .. joint`, this function returns `(a, b)`.
fn operands(args: &Arguments, host: &Host) -> Option<(Value, Value)> {
    let (left, right) = (args.get(1).clone(), host.operand.take());
    if right.is_none() {
        host.operand.set(Some(args.get(2).clone()));
    }
    right.map(|right| (left, right))
}

/// Our replacement for Lua's `..` operator. It charges the result's length to the script's execution budget.
fn join(args: &Arguments, host: &Host) -> Result<MultiValue> {
    let Some((left, right)) = operands(args, host) else {
        return args.get(1).into_lua_multi(args.lua);
    };
    let operand = |value: &Value| {
        arguments::text(value).ok_or_else(|| {
            let kind = arguments::type_name(value);
            args.error(&format!("attempt to concatenate a {kind} value"))
        })
    };
    let (left, right) = (operand(&left)?, operand(&right)?);
    host.budget.spend_on_string(left.len() + right.len())?;
    let joined = [&*left, &*right].concat();
    args.lua.create_string(joined)?.into_lua_multi(args.lua)
}

/// Our replacement for Lua's `^` operator. It rounds the same way on every processor.
fn power(args: &Arguments, host: &Host) -> Result<MultiValue> {
    let Some((left, right)) = operands(args, host) else {
        return args.get(1).into_lua_multi(args.lua);
    };
    let operand = |value: &Value| {
        arguments::number(args.lua, value).ok_or_else(|| {
            let kind = arguments::type_name(value);
            args.error(&format!("attempt to perform arithmetic on a {kind} value"))
        })
    };
    libm::pow(operand(&left)?, operand(&right)?).into_lua_multi(args.lua)
}

/// Implements Lua's `loadstring`. Returns the compiled function, or `nil` and an error message.
fn loadstring(args: &Arguments, host: &Host) -> Result<MultiValue> {
    let text = args.text(1)?;
    host.budget.spend_on_string(text.len() * 8)?;
    let name = match args.has(2) {
        true => args.text(2)?.to_vec(),
        false => text.split(|&byte| byte == 0).next().unwrap_or_default().to_vec(),
    };
    let environment = args.lua.named_registry_value(ENVIRONMENT)?;
    let name = String::from_utf8_lossy(&name).into_owned();
    match compile(args.lua, &text, &name, environment, host.version()) {
        Ok(function) => function.into_lua_multi(args.lua),
        Err(problem) => (Value::Nil, problem).into_lua_multi(args.lua),
    }
}

/// Compiles Lua source into a function that uses `environment` as its globals.
///
/// # Errors
/// Lua's description of the problem.
fn compile(
    lua: &Lua,
    text: &[u8],
    name: &str,
    environment: Table,
    version: u32,
) -> std::result::Result<mlua::Function, String> {
    let rewritten = rewrite(text, version).map_err(|name| format!("the name '{name}' is reserved"))?;
    let chunk = lua.load(&*rewritten).set_name(name);
    let chunk = chunk.set_mode(ChunkMode::Text).set_environment(environment);
    chunk.into_function().map_err(|error| match error {
        Error::SyntaxError { message, .. } => message,
        error => String::from_utf8_lossy(&from_mlua_error(&error).text()).into_owned(),
    })
}

fn functions(lua: &Lua, host: &Rc<Host>, functions: &[(&'static str, Function)]) -> Result<Table> {
    let table = lua.create_table()?;
    add(lua, host, functions, &table)?;
    Ok(table)
}

fn add(lua: &Lua, host: &Rc<Host>, functions: &[(&'static str, Function)], to: &Table) -> Result<()> {
    for &(name, function) in functions {
        let host = Rc::clone(host);
        let function = lua.create_function(move |lua, values: MultiValue| {
            host.budget.spend(CALL_STEPS)?;
            function(&Arguments::new(lua, name, values), &host)
        })?;
        to.raw_set(name, function)?;
    }
    Ok(())
}

fn copy(names: &[&str], from: &Table, to: &Table) -> Result<()> {
    names.iter().try_for_each(|name| to.raw_set(*name, from.raw_get::<Value>(*name)?))
}

impl Interpreter {
    /// Creates a Lua state. Garbage collection is off to keep scripts deterministic: a script can observe a collection,
    /// and cluster members might collect at different times.
    pub(super) fn new(version: u32) -> Result<Interpreter> {
        let libraries = StdLib::TABLE | StdLib::STRING | StdLib::MATH;
        let lua = Lua::new_with(libraries, LuaOptions::default())?;
        lua.gc_stop();
        let budget = Rc::new(Budget::default());
        let host = Rc::new(Host::new(Some(version), budget.clone()));
        let failure = Rc::new(RefCell::new(None));
        let native = lua.globals();

        let parts = functions(&lua, &host, HELPERS)?;
        let failing = Rc::clone(&failure);
        // The error handler for scripts. It is not charged to the execution budget, because it must still work when
        // that budget is used up.
        let failed = lua.create_function(move |lua, problem: Value| {
            failing.replace(Some(Uncaught::new(lua, &problem)));
            Ok(())
        })?;
        parts.raw_set("failed", failed)?;
        add(&lua, &host, strings::HELPERS, &parts)?;
        add(&lua, &host, tables::HELPERS, &parts)?;
        parts.raw_set("concat", functions(&lua, &host, tables::FUNCTIONS)?.raw_get::<Value>("concat")?)?;
        let library: Table = lua.load(LIBRARY_SOURCE).set_name(LIBRARY).call(&parts)?;

        let readonly: mlua::Function = library.raw_get("readonly")?;
        let globals = lua.create_table()?;
        copy(&NATIVE, &native, &globals)?;
        copy(&SHARED, &library, &globals)?;
        copy(&["loadstring"], &parts, &globals)?;
        let add_library = |name: &str, own: &[(&'static str, Function)], kept: &[&str]| {
            let table = functions(&lua, &host, own)?;
            if let Value::Table(native) = native.raw_get(name)? {
                copy(kept, &native, &table)?;
            }
            if let Value::Table(more) = library.raw_get(name)? {
                for pair in more.pairs::<Value, Value>() {
                    let (name, function) = pair?;
                    table.raw_set(name, function)?;
                }
            }
            globals.raw_set(name, readonly.call::<Table>(&table)?)?;
            Ok::<_, Error>(table)
        };
        let strings = add_library("string", strings::FUNCTIONS, &["len"])?;
        add_library("table", tables::FUNCTIONS, &[])?;
        let exact = [
            "abs", "ceil", "deg", "floor", "fmod", "frexp", "huge", "ldexp", "max", "min", "mod", "modf", "pi", "rad",
            "sqrt",
        ];
        add_library("math", numbers::MATH, &exact)?;
        add_library("bit", numbers::BIT, &[])?;
        if version >= TYPES_VERSION {
            add_library("cmsgpack", msgpack::FUNCTIONS, &[])?;
            add_library("struct", structs::FUNCTIONS, &[])?;
        }
        let json = add_library("cjson", json::FUNCTIONS, &[])?;
        json.raw_set("null", Value::NULL)?;
        let redis = add_library("redis", commands::FUNCTIONS, &[])?;
        commands::add_constants(&redis)?;
        library.raw_get::<mlua::Function>("set_methods")?.call::<()>(strings)?;
        Ok(Interpreter { lua, host, budget, failure, library, globals, redis, scripts: RefCell::default() })
    }

    pub(super) fn version(&self) -> u32 {
        self.host.version()
    }

    /// Runs a script, and passes its result to `finish`.
    ///
    /// # Errors
    /// If the script cannot be compiled, or an error has ended it.
    pub(super) fn run<R>(
        &self,
        text: &[u8],
        (keys, arguments): (&[&[u8]], &[&[u8]]),
        commands: &RefCell<CallContext<'_>>,
        finish: impl FnOnce(&Value, &Host) -> Result<R>,
    ) -> std::result::Result<R, Uncaught> {
        let host = &self.host;
        self.budget.reset();
        host.random.reset();
        host.protocol.set(Protocol::Resp2);
        host.json.take();
        host.operand.take();
        self.failure.replace(None);
        let run = || {
            // This hook counts the script's instructions. Reinstalling it resets Lua's internal counter, so that the
            // count does not depend on which scripts this member ran before.
            let counting = Rc::clone(&self.budget);
            let every = HookTriggers::new().every_nth_instruction(INSTRUCTIONS_PER_BATCH);
            self.lua.set_hook(every, move |_, _| {
                counting.count_instructions()?;
                Ok(VmState::Continue)
            })?;
            let words = |words: &[&[u8]]| {
                // Grow the table element by element, so that it gets the same capacity as in Redis. Scripts can observe
                // the capacity: it affects `#ARGV` once an element is set to `nil`.
                let table = self.lua.create_table()?;
                for (index, word) in (1..).zip(words) {
                    self.budget.spend_on_string(word.len())?;
                    table.raw_set(index, self.lua.create_string(word)?)?;
                }
                Ok::<_, Error>(table)
            };
            let environment: mlua::Function = self.library.raw_get("environment")?;
            let environment: Table = environment.call((&self.globals, words(keys)?, words(arguments)?))?;
            self.lua.set_named_registry_value(ENVIRONMENT, &environment)?;
            let script = self.compiled(text)?;
            script.set_environment(environment)?;
            let (is_done, result) = self.lua.scope(|scope| {
                for (name, raises) in [("call", true), ("pcall", false)] {
                    let call = scope.create_function(move |lua, values: MultiValue| {
                        let args = Arguments::new(lua, name, values);
                        commands.borrow_mut().call(&args, host, &self.budget, raises)
                    })?;
                    self.redis.raw_set(name, call)?;
                }
                let run: mlua::Function = self.library.raw_get("run")?;
                run.call::<(bool, Value)>(script)
            })?;
            match is_done {
                true => finish(&result, host).map(Some),
                false => Ok(None),
            }
        };
        let failed = |error| Uncaught { error, line: None };
        match run() {
            Ok(Some(result)) => Ok(result),
            Ok(None) => {
                let failure = self.failure.take();
                Err(failure.unwrap_or_else(|| failed(ScriptError::Text(b"execution failure".to_vec()))))
            }
            Err(error) => Err(failed(from_mlua_error(&error))),
        }
    }

    /// Returns a script as a compiled Lua function, from the cache if possible. The caller must still set the
    /// function's table of globals.
    ///
    /// # Errors
    /// The compiler's message, if the script does not compile.
    pub(super) fn compiled(&self, text: &[u8]) -> std::result::Result<mlua::Function, ScriptError> {
        if let Some(script) = self.scripts.borrow().get(text) {
            return self.lua.registry_value(script).map_err(|error| from_mlua_error(&error));
        }
        let script = compile(&self.lua, text, SCRIPT, self.lua.globals(), self.version());
        let script = script.map_err(|problem| {
            let text = format!("ERR Error compiling script (new function): {problem}");
            ScriptError::Reply(text.into_bytes())
        })?;
        let key = self.lua.create_registry_value(&script);
        let key = key.map_err(|error| from_mlua_error(&error))?;
        self.scripts.borrow_mut().insert(text.to_vec(), key);
        Ok(script)
    }

    /// Whether this Lua state can be reused for the next script. It cannot in two cases:
    ///
    /// - The last script ran long enough to have overflowed the call stack. Lua keeps a larger stack after an overflow,
    ///   so later scripts could recurse deeper than in a new state, and members could get different results.
    /// - The state uses too much memory.
    pub(super) fn is_reusable(&self) -> bool {
        self.budget.instructions() <= MAX_KEPT_INSTRUCTIONS && self.lua.used_memory() <= MAX_KEPT_BYTES
    }
}
