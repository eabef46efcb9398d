//! The functions in Rust that scripts can use. `library.lua` puts them in their places.

use std::cell::Cell;
use std::rc::Rc;

use mlua::chunk::ChunkMode;
use mlua::{Error, IntoLuaMulti, Lua, MultiValue, Result, Table, Value};

use super::calls;
use super::meter::{Meter, MeteredLua};
use crate::script::arguments::Arguments;
use crate::script::commands::{self, Rules, refused, words};
use crate::script::error::{LIBRARY, SCRIPT, ScriptError, Uncaught, from_mlua_error};
use crate::script::host::{Account, Function, Host, return_string};
use crate::script::replies::{error_table, until_nul};
use crate::script::{json, msgpack, numbers, structs};
use crate::table::look_up;

/// The longest text that is compiled. Lua's lexer counts in 32 bits.
const MAX_SOURCE_BYTES: usize = 512 << 20;
/// The longest string that `string.rep` makes, whatever the limit of memory is.
const MAX_REPEATED_BYTES: usize = 4 << 30;

/// What the functions know about the running script.
pub(super) struct Context {
    pub(super) host: Host,
    meter: Rc<Meter>,
    pub(super) rules: Cell<Rules>,
    /// The name of its code in error messages.
    pub(super) chunk: Cell<&'static str>,
    /// The error that has ended the script.
    pub(super) failure: Cell<Option<Uncaught>>,
    /// An empty buffer for the reply of the next command.
    pub(super) reply: Cell<Vec<u8>>,
}

impl Context {
    pub(super) fn new(meter: &Rc<Meter>) -> Context {
        Context {
            host: Host::new(None, meter.clone()),
            meter: Rc::clone(meter),
            rules: Cell::default(),
            chunk: Cell::new(SCRIPT),
            failure: Cell::default(),
            reply: Cell::default(),
        }
    }
}

/// A function that only this interpreter has.
type Own = fn(&Arguments<'_>, &Context) -> Result<MultiValue>;

const OWN: &[(&str, Own)] = &[
    ("clock", |args, context| {
        // The clock's last digits serve as a random number.
        let time = context.meter.with_runner(|runner| runner.commit_to_run().then(|| runner.stopwatch()));
        time.flatten().unwrap_or_default().as_secs_f64().into_lua_multi(args.lua)
    }),
    ("failed", |args, context| {
        context.failure.set(Some(Uncaught::in_chunk(args.lua, args.get(1), context.chunk.get())));
        Ok(MultiValue::new())
    }),
    ("json_with", json_with),
    ("loadstring", loadstring),
    ("poll", |_, context| {
        context.meter.check()?;
        Ok(MultiValue::new())
    }),
    ("random", |args, context| {
        context.meter.with_runner(|runner| runner.commit_to_run());
        numbers::random(args, &context.host)
    }),
    ("randomseed", |args, context| {
        context.host.random.seed(args.int(1)? as u32);
        Ok(MultiValue::new())
    }),
    ("rep", rep),
];

/// Sets up the global variables. Returns the handler for errors that a script does not catch.
pub(super) fn install(state: &MeteredLua, context: &Rc<Context>) -> Result<mlua::Function> {
    let lua = &state.lua;
    let own = lua.create_table()?;
    for &(name, function) in OWN {
        own.raw_set(name, wrap(lua, context, name, function)?)?;
    }
    own.raw_set("call", calls::function(state, context, true)?)?;
    own.raw_set("pcall", calls::function(state, context, false)?)?;
    own.raw_set("protect", state.protector()?)?;
    let library = |name: &str, functions: &[&[(&'static str, Function)]]| {
        let table = lua.create_table()?;
        for &(name, function) in functions.iter().copied().flatten() {
            let function = move |args: &Arguments, context: &Context| function(args, &context.host);
            table.raw_set(name, wrap(lua, context, name, function)?)?;
        }
        lua.globals().raw_set(name, &table)?;
        Ok::<Table, Error>(table)
    };
    library("bit", &[numbers::BIT])?;
    library("cmsgpack", &[msgpack::FUNCTIONS])?;
    library("struct", &[structs::FUNCTIONS])?;
    library("cjson", &[json::FUNCTIONS, json::MORE_FUNCTIONS])?.raw_set("null", Value::NULL)?;
    let redis = library("redis", &[commands::FUNCTIONS])?;
    redis.raw_set("acl_check_cmd", wrap(lua, context, "acl_check_cmd", acl_check_cmd)?)?;
    commands::add_constants(&redis)?;
    let chunk = lua.load(include_str!("library.lua")).set_name(LIBRARY);
    chunk.call::<()>(&own)?;
    own.raw_get("failed")
}

/// Makes a function for Lua. Its errors are plain strings and tables, as in Redis, and not objects of `mlua`.
fn wrap(
    lua: &Lua,
    context: &Rc<Context>,
    name: &'static str,
    function: impl Fn(&Arguments<'_>, &Context) -> Result<MultiValue> + 'static,
) -> Result<mlua::Function> {
    let context = Rc::clone(context);
    lua.create_function(move |lua, values: MultiValue| {
        let result = context.meter.leave_script(|| {
            let spent = context.meter.spend(values.len()).map_err(Error::from);
            let result = spent.and_then(|()| function(&Arguments::new(lua, name, values), &context));
            result.map_err(|error| match from_mlua_error(&error) {
                ScriptError::Text(text) => lua.create_string(text).map(Value::String),
                other => error_table(lua, &other.text()).map(Value::Table),
            })
        });
        let problem = match result {
            Some(Ok(values)) => return Ok(values),
            Some(Err(problem)) => problem?,
            None => Value::Nil,
        };
        context.meter.raise();
        problem.into_lua_multi(lua)
    })
}

fn acl_check_cmd(args: &Arguments, context: &Context) -> Result<MultiValue> {
    let named = commands::command_to_check(args, &context.host)?;
    let texts = match words(args, &context.host) {
        Ok(texts) => texts,
        Err(problem) => return refused(args, problem, true),
    };
    let words: Vec<&[u8]> = texts.iter().map(|text| &**text).collect();
    context.meter.hold(words.iter().map(|word| word.len()).sum())?;
    let is_allowed =
        context.meter.with_runner(|runner| runner.would_authorize(look_up(&words).unwrap_or(named), &words));
    context.meter.check()?;
    is_allowed.unwrap_or(false).into_lua_multi(args.lua)
}

/// `string.rep`. Lua's own copies byte by byte, and finds out late that the result is too large.
fn rep(args: &Arguments, context: &Context) -> Result<MultiValue> {
    let text = args.text(1)?;
    let count = usize::try_from(args.int(2)?).unwrap_or(0);
    let len = text.len().saturating_mul(count);
    context.meter.hold(len)?;
    if len > MAX_REPEATED_BYTES {
        return Err(args.error("resulting string too large"));
    }
    return_string(args, &context.host, &text.repeat(count))
}

/// `json_with(instance, name, ...)` calls a function of `cjson` with the settings of an object from `cjson.new`. They
/// are stored in `instance[1]`.
fn json_with(args: &Arguments, context: &Context) -> Result<MultiValue> {
    let (host, instance, wanted) = (&context.host, args.table(1)?, args.text(2)?);
    let mut functions = json::FUNCTIONS.iter().chain(json::MORE_FUNCTIONS);
    let found = functions.find(|(name, _)| *name.as_bytes() == *wanted);
    let (name, function) = found.expect("a function of cjson");
    let stored = instance.raw_get::<Value>(1)?;
    let stored = stored.as_string().map(|stored| postcard::from_bytes(&stored.as_bytes()).expect("settings"));
    let shared = host.json.replace(stored.unwrap_or_default());
    let values = (3..=args.count()).map(|position| args.get(position).clone());
    let result = function(&Arguments::new(args.lua, name, values.collect()), host);
    let stored = postcard::to_vec(&host.json.replace(shared)).expect("settings can be encoded");
    instance.raw_set(1, args.lua.create_string(stored)?)?;
    result
}

/// Lua's `loadstring`, but only for source text: Lua does not check compiled code.
fn loadstring(args: &Arguments, _: &Context) -> Result<MultiValue> {
    let text = args.text(1)?;
    let name = args.text(if args.has(2) { 2 } else { 1 })?;
    // Messages show only the beginning of a name.
    let name = String::from_utf8_lossy(until_nul(&name[..name.len().min(1024)]));
    match compile(args.lua, &text, &name) {
        Ok(function) => function.into_lua_multi(args.lua),
        Err(problem) => (Value::Nil, problem).into_lua_multi(args.lua),
    }
}

/// Compiles source text.
///
/// # Errors
/// Lua's description of the problem.
pub(super) fn compile(lua: &Lua, text: &[u8], name: &str) -> std::result::Result<mlua::Function, String> {
    if text.len() > MAX_SOURCE_BYTES {
        return Err(format!("the text has more than {MAX_SOURCE_BYTES} bytes"));
    }
    let chunk = lua.load(text).set_name(name).set_mode(ChunkMode::Text);
    chunk.into_function().map_err(|error| match error {
        Error::SyntaxError { message, .. } => message,
        error => error.to_string(),
    })
}
