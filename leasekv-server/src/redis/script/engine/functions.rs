//! Loads libraries of functions, and calls those.
//!
//! The loaded libraries are only a cache, by the SHA-1 of their texts. A call that misses it runs the text again.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;

use mlua::{Function, LuaString, RegistryKey, Table, Value};

use super::meter::MeteredLua;
use super::{Engine, library, with_engine};
use crate::redis::errors::Error;
use crate::redis::reply::Reply;
use crate::redis::script::error::{FUNCTION, LIBRARY, ScriptError, Uncaught, from_mlua_error};
use crate::redis::script::header::FLAGS;
use crate::redis::script::{Declaration, Failure, Library, Request, Runner};

/// The loaded libraries are forgotten when there are more of them than this, or more bytes of their texts.
const MAX_LIBRARIES: usize = 2 * Library::MAX_FUNCTIONS;
const MAX_TEXT_BYTES: usize = 2 * Library::MAX_BYTES;
/// A library keeps the meter's weight of a call that has raised it by more than this. It may have kept a large value,
/// whose cost the meter would not know at the next call.
const MAX_ADDED_WEIGHT: isize = 64;

pub(super) struct Libraries {
    /// The results of `functions.lua`, which describes them.
    environment: Table,
    register: Function,
    bind: Function,
    loaded: RefCell<HashMap<String, Loaded>>,
    /// Also counts libraries that were forgotten one by one.
    text_bytes: Cell<usize>,
    /// The memory that loading those has taken.
    pub(super) loading_bytes: Cell<usize>,
}

struct Loaded {
    /// A table of the functions by their names.
    callbacks: RegistryKey,
    /// The meter's weight after loading, or after the heaviest call.
    weight: isize,
}

impl Libraries {
    /// The global variables must be installed.
    pub(super) fn new(state: &MeteredLua) -> mlua::Result<Libraries> {
        let chunk = state.lua.load(include_str!("functions.lua")).set_name(LIBRARY);
        let (environment, register, bind) = chunk.call((state.protector()?, FLAGS))?;
        Ok(Libraries {
            environment,
            register,
            bind,
            loaded: RefCell::default(),
            text_bytes: Cell::new(0),
            loading_bytes: Cell::new(0),
        })
    }
}

/// Runs the text of a library without its first line. Returns what it has registered.
pub(in crate::redis::script) fn load_library(
    sha1: &str,
    body: &[u8],
    runner: &mut dyn Runner,
) -> Result<Vec<Declaration>, Failure> {
    let load = |engine: &Engine| {
        engine.state.meter.weigh_constants(body);
        declarations(&engine.load_library(sha1, body)?)
    };
    with_engine(runner, load)?.map_err(|error| Failure::Error(Error::new(from_mlua_error(&error).text())))
}

/// Runs a function of the library in `request`, and writes its result.
pub(in crate::redis::script) fn call_function(
    sha1: &str,
    name: &[u8],
    request: &Request<'_>,
    runner: &mut dyn Runner,
    reply: &mut Reply<'_>,
) -> Result<(), Failure> {
    let result = with_engine(runner, |engine| {
        let result = engine.run(request, FUNCTION, reply, || engine.function(sha1, name, request));
        let (mut loaded, weight) = (engine.libraries.loaded.borrow_mut(), engine.state.meter.weight());
        if let Some(library) = loaded.get_mut(sha1).filter(|it| weight > it.weight + MAX_ADDED_WEIGHT) {
            library.weight = weight;
        }
        result
    })?;
    result.map_err(|uncaught| Failure::Error(uncaught.reply_in(&String::from_utf8_lossy(name), FUNCTION)))
}

impl Engine {
    /// Runs the text of a library, and caches its functions. Returns the list of their declarations.
    fn load_library(&self, sha1: &str, body: &[u8]) -> mlua::Result<Table> {
        let (lua, meter, libraries) = (&self.state.lua, &self.state.meter, &self.libraries);
        let chunk = library::compile(lua, body, FUNCTION)
            .map_err(|problem| ScriptError::Reply(format!("ERR Error compiling function: {problem}").into_bytes()))?;
        chunk.set_environment(libraries.environment.clone())?;
        let (declared, callbacks) = match meter.enter_script(|| libraries.register.call::<(Value, Value)>(chunk))? {
            (Value::Table(declared), callbacks) => (declared, callbacks),
            (_, problem) => {
                let text = Uncaught::in_chunk(lua, &problem, FUNCTION).error.text();
                return Err(ScriptError::Reply([&b"ERR Error registering functions: "[..], &text].concat()).into());
            }
        };
        meter.check()?;
        let mut loaded = libraries.loaded.borrow_mut();
        if loaded.len() >= MAX_LIBRARIES || libraries.text_bytes.get() + body.len() > MAX_TEXT_BYTES {
            loaded.clear();
            libraries.text_bytes.set(0);
            libraries.loading_bytes.set(0);
        }
        libraries.loading_bytes.update(|bytes| bytes + meter.peak());
        libraries.text_bytes.update(|bytes| bytes + body.len());
        loaded.insert(
            sha1.to_owned(),
            Loaded { callbacks: lua.create_registry_value(callbacks)?, weight: meter.weight() },
        );
        lua.expire_registry_values();
        Ok(declared)
    }

    /// Returns a function that calls the library's function `name` with the keys and arguments of `request`.
    fn function(&self, sha1: &str, name: &[u8], request: &Request<'_>) -> mlua::Result<Function> {
        let (lua, meter, libraries) = (&self.state.lua, &self.state.meter, &self.libraries);
        if !libraries.loaded.borrow().contains_key(sha1) {
            self.load_library(sha1, &request.body)?;
        }
        let loaded = &libraries.loaded.borrow()[sha1];
        meter.weigh_at_least(loaded.weight);
        let callback: Option<Function> =
            lua.registry_value::<Table>(&loaded.callbacks)?.raw_get(lua.create_string(name)?)?;
        let missing = || ScriptError::Text(b"the library no longer registers this function. Load it again".to_vec());
        // These belong to the last script.
        self.globals.raw_set("KEYS", Value::Nil)?;
        self.globals.raw_set("ARGV", Value::Nil)?;
        let arguments = (callback.ok_or_else(missing)?, self.list(request.keys)?, self.list(request.arguments)?);
        meter.enter_script(|| libraries.bind.call(arguments))
    }
}

/// Copies the declarations out of Lua, where many of them can share one long text.
fn declarations(declared: &Table) -> mlua::Result<Vec<Declaration>> {
    let (mut all, mut bytes) = (Vec::new(), 0);
    for function in declared.sequence_values::<Table>() {
        let function = function?;
        let declaration = Declaration {
            name: function.raw_get::<LuaString>("name")?.as_bytes()[..].into(),
            description: function.raw_get::<Option<LuaString>>("description")?.map(|text| text.as_bytes()[..].into()),
            flags: function.raw_get("flags")?,
        };
        bytes += declaration.bytes();
        if bytes > Library::MAX_BYTES || all.len() == Library::MAX_FUNCTIONS {
            return Err(ScriptError::Reply(Library::limit_error().text().to_vec()).into());
        }
        all.push(declaration);
    }
    Ok(all)
}
