//! Libraries of functions: their first line, what they declare, and the requests that load and call them.
//!
//! Unlike in Redis, `FUNCTION LIST` sorts libraries by name, and `FUNCTION STATS` never shows a running function.

use std::ops::Range;

use super::commands::Rules;
use super::header::FLAGS;
use super::{Failure, Request, Runner, Words, engine, sha1, split};
use crate::errors::Error;
use crate::inline;
use crate::number::integer;
use crate::reply::Reply;
use crate::table::Spec;

/// How often a library may poll while it is loaded, which is about a second of work. Any call may have to load it again.
const MAX_LOAD_POLLS: usize = 100_000;
/// The bit of a stored function's flags which says that it has a description.
const HAS_DESCRIPTION: u8 = 0x80;

/// A library's text, and the functions that it registers.
#[derive(Debug, PartialEq, Eq)]
pub struct Library {
    pub(crate) name: Box<[u8]>,
    pub(crate) text: Box<[u8]>,
    pub(crate) functions: Vec<Declaration>,
    pub(super) sha1: String,
}

/// What a library says about one of its functions.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Declaration {
    pub(crate) name: Box<[u8]>,
    pub(crate) description: Option<Box<[u8]>>,
    /// A bit for each of [`FLAGS`].
    pub(super) flags: u8,
}

impl Declaration {
    pub(crate) fn flags(&self) -> impl Iterator<Item = &'static str> {
        FLAGS.into_iter().enumerate().filter_map(|(bit, name)| (self.flags >> bit & 1 == 1).then_some(name))
    }

    pub(super) fn bytes(&self) -> usize {
        self.name.len() + self.description.as_deref().map_or(0, <[u8]>::len)
    }
}

impl Library {
    /// The most functions and the most [bytes](Self::bytes) of all libraries together, and so of one.
    pub(crate) const MAX_FUNCTIONS: usize = 10_000;
    pub(crate) const MAX_BYTES: usize = 16 << 20;

    pub(crate) fn limit_error() -> Error {
        Error::new(format!(
            "ERR all libraries together can have up to {} functions and {} bytes. Make room with FUNCTION DELETE",
            Library::MAX_FUNCTIONS,
            Library::MAX_BYTES
        ))
    }

    /// The length of its text, its names and its descriptions.
    pub(crate) fn bytes(&self) -> usize {
        self.name.len() + self.text.len() + self.functions.iter().map(Declaration::bytes).sum::<usize>()
    }

    /// Passes on its form in the log and in snapshots: `first`, the name, the text, and for each function its name, a byte
    /// of flags, and its description.
    pub(crate) fn encode<R>(&self, first: &[u8], take: impl FnOnce(Words<'_>) -> R) -> R {
        let flags = |it: &Declaration| [it.flags | if it.description.is_some() { HAS_DESCRIPTION } else { 0 }];
        let flags: Vec<[u8; 1]> = self.functions.iter().map(flags).collect();
        let mut words = vec![first, &self.name, &self.text];
        for (function, flags) in self.functions.iter().zip(&flags) {
            words.extend([&*function.name, flags, function.description.as_deref().unwrap_or_default()]);
        }
        take(&words)
    }

    /// Reverses [`encode`](Self::encode), without running the text. `None` if the words are invalid.
    pub(crate) fn decode(words: Words<'_>) -> Option<Library> {
        let &[_, name, text, ref rest @ ..] = words else { return None };
        let declaration = |words: Words<'_>| {
            let &[name, &[flags], description] = words else { return None };
            let description = (flags & HAS_DESCRIPTION != 0).then(|| description.into());
            Some(Declaration { name: name.into(), description, flags: flags & !HAS_DESCRIPTION })
        };
        let functions = rest.chunks(3).map(declaration).collect::<Option<_>>()?;
        Some(Library { name: name.into(), text: text.into(), functions, sha1: sha1(text) })
    }

    /// Returns the name in a library's first line, such as `#!lua name=jobs`.
    ///
    /// # Errors
    /// If the line is invalid. The error messages match those of Redis.
    pub fn name_in(text: &[u8]) -> Result<Box<[u8]>, Error> {
        const INVALID: Error = Error::constant("ERR Invalid library metadata");
        if !text.starts_with(b"#!") {
            return Err(Error::constant("ERR Missing library metadata"));
        }
        let (line, body) = split_first_line(text);
        let (mut bytes, mut ranges) = (Vec::new(), Vec::<Range<usize>>::new());
        if body.is_empty() || line.contains(&0) || !inline::split(line, &mut bytes, &mut ranges) {
            return Err(INVALID);
        }
        let mut words = ranges.into_iter().map(|range| &bytes[range]);
        let engine = words.next().and_then(|word| word.strip_prefix(b"#!")).ok_or(INVALID)?;
        let mut name = None;
        for word in words {
            let value = word.split_at_checked(5).filter(|(option, _)| option.eq_ignore_ascii_case(b"name="));
            let (_, value) =
                value.ok_or_else(|| Error::from_template("ERR Invalid metadata value given: %", &[word]))?;
            if name.replace(value).is_some() {
                return Err(Error::constant("ERR Invalid metadata value, name argument was given multiple times"));
            }
        }
        let name = name.ok_or(Error::constant("ERR Library name was not given"))?;
        if name.is_empty() || !name.iter().all(|byte| byte.is_ascii_alphanumeric() || *byte == b'_') {
            return Err(Error::constant(
                "ERR Library names can only contain letters, numbers, or underscores(_) and must be at least one character long",
            ));
        }
        match engine.eq_ignore_ascii_case(b"lua") {
            true => Ok(name.into()),
            false => Err(Error::from_template("ERR Engine '%' not found", &[engine])),
        }
    }

    /// Runs a library's text, to learn its functions. `runner` only sets the limits.
    ///
    /// # Errors
    /// If the library is invalid, or has reached a limit.
    pub(crate) fn load(text: &[u8], runner: &mut dyn Runner) -> Result<Library, Failure> {
        let (name, sha1) = (Library::name_in(text).map_err(Failure::Error)?, sha1(text));
        let mut loader = Loader { runner, polls: 0 };
        match engine::load_library(&sha1, split_first_line(text).1, &mut loader) {
            _ if loader.polls > MAX_LOAD_POLLS => {
                Err(Failure::Error(Error::constant("ERR Error registering functions: ERR FUNCTION LOAD timeout")))
            }
            Ok(functions) if functions.is_empty() => {
                Err(Failure::Error(Error::constant("ERR No functions registered")))
            }
            functions => Ok(Library { name, text: text.into(), functions: functions?, sha1 }),
        }
    }

    /// Runs one of its functions, as [`run`](super::run) runs a script.
    ///
    /// # Errors
    /// If the function has not run to its end.
    pub(crate) fn call(
        &self,
        function: &Declaration,
        args: Words<'_>,
        rules: Rules,
        runner: &mut dyn Runner,
        reply: &mut Reply<'_>,
    ) -> Result<(), Failure> {
        let refusal = |text| Failure::Error(Error::constant(text));
        integer(args[2]).ok_or_else(|| refusal("ERR Bad number of keys provided"))?;
        let (keys, arguments) = split(args).map_err(Failure::Error)?;
        let may_write = function.flags().all(|flag| flag != "no-writes");
        if rules.is_readonly && may_write {
            return Err(refusal("ERR Can not execute a script with write flag using *_ro command."));
        }
        let rules = Rules { is_readonly: !may_write, ..rules };
        let request = Request { body: split_first_line(&self.text).1.into(), keys, arguments, rules };
        engine::call_function(&self.sha1, &function.name, &request, runner, reply)
    }
}

/// The second part begins with the line end, so that its lines keep their numbers.
fn split_first_line(text: &[u8]) -> (&[u8], &[u8]) {
    text.split_at(text.iter().position(|byte| *byte == b'\n').unwrap_or(text.len()))
}

/// Adds [`MAX_LOAD_POLLS`] to the limits of a runner.
struct Loader<'r> {
    runner: &'r mut dyn Runner,
    polls: usize,
}

impl Runner for Loader<'_> {
    fn call(&mut self, _: &'static Spec, _: &[&[u8]], _: &mut Reply<'_>) {
        unreachable!("a library cannot reach redis.call while it is loaded");
    }

    fn allowance(&mut self, script_bytes: usize) -> Option<usize> {
        self.polls += 1;
        self.runner.allowance(script_bytes).filter(|_| self.polls <= MAX_LOAD_POLLS)
    }
}
