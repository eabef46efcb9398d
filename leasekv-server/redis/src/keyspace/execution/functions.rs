//! The subcommands of `FUNCTION`. `FCALL` runs like a [script](super::scripts).
//!
//! A trial runs the text of a library, and logs it with what it has registered. So applying the log needs no Lua.

use super::scripts::run_lua;
use super::trial::Trial;
use crate::errors::Error;
use crate::glob::try_match;
use crate::keyspace::Keyspace;
use crate::keyspace::limits::{CommandResult, Work};
use crate::keyspace::storage::libraries::Libraries;
use crate::op::Op;
use crate::reply::Reply;
use crate::script::Library;
use crate::specs::{FORGET_LIBRARIES, KEEP_LIBRARY};
use crate::table::Spec;

impl Trial<'_> {
    /// Runs `FUNCTION LOAD`, `DELETE` or `FLUSH`.
    pub(super) fn change_libraries(&mut self, spec: &Spec, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
        spec.check_arity(args)?;
        let (libraries, forget) = (&self.keyspace().replicated.libraries, FORGET_LIBRARIES.name.as_bytes());
        let is_mode = |how: &[u8]| how.eq_ignore_ascii_case(b"async") || how.eq_ignore_ascii_case(b"sync");
        match (spec.op, &args[2..]) {
            (Op::FunctionLoad, &[ref options @ .., text]) => return self.load_library(options, text, reply),
            (Op::FunctionDelete, &[name]) => {
                libraries.get(name).ok_or(Error::constant("ERR Library not found"))?;
                self.log_quietly(&FORGET_LIBRARIES, &[forget, name]);
            }
            (_, [_, _, ..]) => return Err(Error::wrong_subcommand(args)),
            (_, [how]) if !is_mode(how) => {
                return Err(Error::constant("ERR FUNCTION FLUSH only supports SYNC|ASYNC option"));
            }
            _ if libraries.len() == 0 => {}
            _ => _ = self.log_quietly(&FORGET_LIBRARIES, &[forget]),
        }
        reply.ok();
        Ok(())
    }

    fn load_library(&mut self, options: &[&[u8]], text: &[u8], reply: &mut Reply) -> CommandResult {
        if let Some(option) = options.iter().find(|option| !option.eq_ignore_ascii_case(b"replace")) {
            return Err(Error::from_template("ERR Unknown option given: %", &[option]));
        }
        if text.len() > Library::MAX_BYTES {
            return Err(Library::limit_error());
        }
        let name = Library::name_in(text)?;
        if options.is_empty() && self.keyspace().replicated.libraries.get(&name).is_some() {
            return Err(Error::from_template("ERR Library '%' already exists", &[&name]));
        }
        let library = run_lua(self, 0, reply, |runner, _| Library::load(text, runner))?;
        let libraries = &self.keyspace().replicated.libraries;
        libraries.check(&library)?;
        // Many clients load their library at each start.
        if libraries.get(&name) != Some(&library) {
            library.encode(KEEP_LIBRARY.name.as_bytes(), |words| self.log_quietly(&KEEP_LIBRARY, words));
        }
        reply.bulk(&name);
        Ok(())
    }
}

impl Keyspace {
    pub fn has_libraries(&self) -> bool {
        self.replicated.libraries.len() > 0
    }
}

pub(super) fn list(libraries: &Libraries, mut options: &[&[u8]], reply: &mut Reply) -> CommandResult {
    let (mut has_code, mut pattern) = (false, None);
    while let [option, rest @ ..] = options {
        options = rest;
        if !has_code && option.eq_ignore_ascii_case(b"withcode") {
            has_code = true;
        } else if pattern.is_none() && option.eq_ignore_ascii_case(b"libraryname") {
            let given = options.split_off_first().ok_or(Error::constant("ERR library name argument was not given"))?;
            pattern = Some(given.to_ascii_lowercase());
        } else {
            return Err(Error::from_template("ERR Unknown argument %", &[option]));
        }
    }
    let (pattern, mut work, mut found) = (pattern.as_deref().unwrap_or(b"*"), Work::default(), Vec::new());
    for library in libraries.all() {
        if try_match(pattern, &library.name.to_ascii_lowercase(), |bytes| work.spend(bytes, reply))? {
            found.push(library);
        }
    }
    reply.array(found.len());
    found.into_iter().for_each(|library| describe(library, has_code, reply));
    Ok(())
}

fn describe(library: &Library, has_code: bool, reply: &mut Reply) {
    reply.map(3 + usize::from(has_code));
    for word in [b"library_name", &*library.name, b"engine", b"LUA", b"functions"] {
        reply.bulk(word);
    }
    reply.array(library.functions.len());
    for function in &library.functions {
        reply.map(3);
        for word in [b"name", &*function.name, b"description"] {
            reply.bulk(word);
        }
        reply.bulk_or_null(function.description.as_deref());
        reply.bulk(b"flags");
        reply.set(function.flags().count());
        function.flags().for_each(|flag| reply.simple(flag));
    }
    if has_code {
        reply.bulk(b"library_code");
        reply.bulk(&library.text);
    }
}

pub(super) fn stats(libraries: &Libraries, reply: &mut Reply) {
    reply.map(2);
    // A function ends before the next request is read.
    reply.bulk(b"running_script");
    reply.null();
    reply.bulk(b"engines");
    reply.map(1);
    reply.bulk(b"LUA");
    reply.map(2);
    for (name, count) in [("libraries_count", libraries.len()), ("functions_count", libraries.function_count())] {
        reply.bulk(name.as_bytes());
        reply.count(count);
    }
}
