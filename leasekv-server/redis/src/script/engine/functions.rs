//! Loads libraries of functions, and calls those.
//!
//! The loaded libraries are only a cache, by the SHA-1 of their texts. A call that misses it runs the text again.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use mlua::{Function, LuaString, RegistryKey, Table, Value};
use rustc_hash::FxHashMap;

use super::meter::MeteredLua;
use super::stack::{Item, Stack};
use super::values::push_words;
use super::{Engine, library, set_globals, with_engine};
use crate::errors::Error;
use crate::reply::Reply;
use crate::script::error::{FUNCTION, LIBRARY, ScriptError, Uncaught, from_mlua_error};
use crate::script::header::FLAGS;
use crate::script::{Declaration, Failure, Library, Request, Runner};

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
    bind: RegistryKey,
    loaded: RefCell<FxHashMap<String, Rc<Loaded>>>,
    /// Also counts libraries that were forgotten one by one.
    text_bytes: Cell<usize>,
    /// The memory that loading those has taken.
    pub(super) loading_bytes: Cell<usize>,
}

struct Loaded {
    /// A table of the functions by their names.
    callbacks: RegistryKey,
    /// The meter's weight after loading, or after the heaviest call.
    weight: Cell<isize>,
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
pub(in crate::script) fn load_library(
    sha1: &str,
    body: &[u8],
    runner: &mut dyn Runner,
) -> Result<Vec<Declaration>, Failure> {
    let load = |engine: &Engine| {
        engine.state.meter.weigh_constants(body);
        declarations(&engine.load_library(sha1, body)?.1)
    };
    with_engine(runner, load)?.map_err(|error| Failure::Error(Error::new(from_mlua_error(&error).text())))
}

/// Runs a function of the library in `request`, and writes its result.
pub(in crate::script) fn call_function(
    sha1: &str,
    name: &[u8],
    request: &Request<'_>,
    runner: &mut dyn Runner,
    reply: &mut Reply<'_>,
) -> Result<(), Failure> {
    let result = with_engine(runner, |engine| {
        let mut used = None;
        let result = engine.run(request, FUNCTION, reply, |stack| {
            engine.push_function(stack, used.insert(engine.library(sha1, &request.body)?), name, request)
        });
        // A function that was stopped may have left its library's variables half changed.
        if result.is_err() && engine.state.meter.check().is_err() {
            engine.libraries.loaded.borrow_mut().remove(sha1);
        }
        let weight = engine.state.meter.weight();
        if let Some(library) = used.filter(|it| weight > it.weight.get() + MAX_ADDED_WEIGHT) {
            library.weight.set(weight);
        }
        result
    })?;
    result.map_err(|uncaught| Failure::Error(uncaught.reply_in(&String::from_utf8_lossy(name), FUNCTION)))
}

impl Engine {
    /// Returns a library, from the cache if possible.
    fn library(&self, sha1: &str, body: &[u8]) -> mlua::Result<Rc<Loaded>> {
        let cached = self.libraries.loaded.borrow().get(sha1).cloned();
        cached.map_or_else(|| Ok(self.load_library(sha1, body)?.0), Ok)
    }

    /// Runs the text of a library, and caches its functions. Also returns the list of their declarations.
    fn load_library(&self, sha1: &str, body: &[u8]) -> mlua::Result<(Rc<Loaded>, Table)> {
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
        let library =
            Rc::new(Loaded { callbacks: lua.create_registry_value(callbacks)?, weight: meter.weight().into() });
        loaded.insert(sha1.to_owned(), Rc::clone(&library));
        lua.expire_registry_values();
        Ok((library, declared))
    }

    /// Pushes a function that calls the library's function `name` with the keys and arguments of `request`.
    fn push_function(
        &self,
        stack: &mut Stack<'_>,
        library: &Loaded,
        name: &[u8],
        request: &Request<'_>,
    ) -> mlua::Result<()> {
        self.state.meter.weigh_at_least(library.weight.get());
        // These belong to the last script.
        set_globals(stack, None)?;
        stack.push_registered(&self.libraries.bind);
        stack.push_registered(&library.callbacks);
        stack.push_string(name);
        stack.get();
        if let Item::Nil = stack.peek(0) {
            let text = b"the library no longer registers this function. Load it again";
            return Err(ScriptError::Text(text.to_vec()).into());
        }
        push_words(stack, request.keys)?;
        push_words(stack, request.arguments)?;
        Ok(stack.call(3, 1)?)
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
