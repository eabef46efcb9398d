//! Runs scripts in a keyspace, and finds their texts. For log versions up to 4, see `old_scripts`.

use std::borrow::Cow;
use std::fmt::Write;
use std::sync::Arc;
use std::time::Duration;

use crate::answer_command;
use crate::database::{self, with_prefix};
use crate::errors::Error;
use crate::keyspace::Keyspace;
use crate::keyspace::limits::CommandResult;
use crate::keyspace::storage::known_scripts::KnownScript;
use crate::op::Op;
use crate::reply::Reply;
use crate::request_limits::{Guard, Limit};
use crate::rights::Requester;
use crate::rng::Rng;
use crate::script::{self, Failure, Library, Rules, Runner, Script};
use crate::table::{Spec, look_up};

/// The error for an `EVALSHA` with an unknown SHA-1. The client then sends the script's source.
pub(super) const NO_SCRIPT: Error = Error::constant("NOSCRIPT No matching script. Please use EVAL.");

/// Where a script's commands run: in a trial, or in a keyspace that is only read.
pub(super) trait Host {
    fn keyspace(&self) -> &Keyspace;

    fn requester(&self) -> Option<&Requester>;

    /// The time that the script sees, on the keyspace's clock.
    fn now_ms(&self) -> u64;

    /// Runs a command. `args` has the prefix of its database.
    fn call(&mut self, spec: &Spec, args: &[&[u8]], reply: &mut Reply);

    /// The memory that the request uses outside of Lua, in bytes.
    fn held_bytes(&self) -> usize;
}

pub(super) struct Reader<'k> {
    pub(crate) keyspace: &'k Keyspace,
    pub(crate) requester: Option<&'k Requester>,
    pub(crate) now_ms: u64,
}

impl Host for Reader<'_> {
    fn keyspace(&self) -> &Keyspace {
        self.keyspace
    }

    fn requester(&self) -> Option<&Requester> {
        self.requester
    }

    fn now_ms(&self) -> u64 {
        self.now_ms
    }

    fn call(&mut self, spec: &Spec, args: &[&[u8]], reply: &mut Reply) {
        self.keyspace.run_read(self.requester, spec, args, self.now_ms, reply);
    }

    fn held_bytes(&self) -> usize {
        0
    }
}

/// One run of a script.
struct Run<'h> {
    host: &'h mut dyn Host,
    /// The selected database. `SELECT` in a script lasts until its end.
    database: usize,
    /// `None` only while a command has it.
    guard: Option<Guard>,
    /// The error of the last command. It is not counted yet, because it may become the script's reply.
    error: Option<Vec<u8>>,
    /// The limit that has decided the last allowance.
    memory_limit: Limit,
    /// The most memory that the script has had in Lua.
    peak_bytes: usize,
}

impl Runner for Run<'_> {
    fn call(&mut self, spec: &'static Spec, args: &[&[u8]], reply: &mut Reply<'_>) {
        self.host.keyspace().local.calls.note(self.database, args);
        let statistics = &self.host.keyspace().local.statistics;
        self.error.take().inspect(|text| statistics.note_error(text));
        let (timer, start) = (statistics.start(spec), reply.position());
        match spec.op {
            Op::Help => answer_command(spec, args, reply),
            // The leader does not know whether an operator has sent a forwarded script.
            Op::SlowlogGet | Op::SlowlogLen | Op::SlowlogReset => {
                statistics.slow_log().answer_for(false, spec, args, reply)
            }
            Op::Select => match database::parse_number(args[1]) {
                Ok(database) => {
                    self.database = database;
                    reply.ok();
                }
                Err(error) => reply.error(&error),
            },
            Op::Info => reply.verbatim(&self.host.keyspace().info(&args[1..], self.host.now_ms())),
            _ => {
                reply.is_for_script = true;
                reply.guard = self.guard.take();
                match self.database {
                    0 => self.host.call(spec, args, reply),
                    other => self.host.call(spec, &with_prefix(other, args), reply),
                }
                self.guard = reply.guard.take();
            }
        }
        let statistics = &self.host.keyspace().local.statistics;
        statistics.stop(timer, spec, args, None);
        self.error = reply.since(start).strip_prefix(b"-").map(<[u8]>::to_vec);
        statistics.note_script_call(spec, self.error.is_some());
    }

    fn authorize(&self, spec: &Spec, args: &[&[u8]]) -> Result<(), Error> {
        let Some(Requester { label, rights: Some(rights) }) = self.host.requester() else {
            return Ok(());
        };
        rights.check(spec, args).map_err(|denial| {
            let statistics = &self.host.keyspace().local.statistics;
            statistics.audit().note_denial(format_args!("a script of {label}"), spec.name, denial);
            denial.error_in_script(rights)
        })
    }

    fn would_authorize(&self, spec: &Spec, args: &[&[u8]]) -> bool {
        self.host.requester().and_then(|it| it.rights.as_ref()).is_none_or(|rights| rights.check(spec, args).is_ok())
    }

    fn allowance(&mut self, lua_bytes: usize) -> Option<usize> {
        let guard = self.guard.as_ref()?;
        guard.check_time().ok()?;
        let (bytes, limit) =
            guard.script_allowance(lua_bytes, self.host.held_bytes(), self.host.keyspace().used_memory());
        (self.memory_limit, self.peak_bytes) = (limit, self.peak_bytes.max(lua_bytes));
        Some(bytes)
    }

    fn log_version(&self) -> u32 {
        self.host.keyspace().clock().version()
    }

    fn stopwatch(&self) -> Duration {
        self.host.keyspace().local.limits.stopwatch.read()
    }
}

/// What `EVAL`, `FCALL` or a relative runs.
pub(super) enum Program {
    /// A script that all members know.
    Known(Arc<KnownScript>),
    /// Any other script: its SHA-1 and its text.
    Script(String, Arc<[u8]>),
    /// Its library, and its position there.
    Function(Arc<Library>, usize),
}

impl Program {
    pub(super) fn run(
        &self,
        args: &[&[u8]],
        rules: Rules,
        runner: &mut dyn Runner,
        reply: &mut Reply,
    ) -> Result<(), Failure> {
        let script = match self {
            Program::Known(known) => Script { sha1: &known.sha1, text: &known.text },
            Program::Script(sha1, text) => Script { sha1, text },
            Program::Function(library, at) => return library.call(&library.functions[*at], args, rules, runner, reply),
        };
        script::run_under(script, args, rules, runner, reply)
    }
}

/// Runs a script or a function. `args` is the request without a prefix.
pub(super) fn run_program(
    host: &mut dyn Host,
    program: &Program,
    database: usize,
    args: &[&[u8]],
    is_readonly: bool,
    reply: &mut Reply,
) -> CommandResult {
    let rules = host.keyspace().script_rules(host.now_ms(), is_readonly);
    run_lua(host, database, reply, |runner, reply| program.run(args, rules, runner, reply))
}

/// Calls `work`, which runs Lua, under the request's limits.
pub(super) fn run_lua<T>(
    host: &mut dyn Host,
    database: usize,
    reply: &mut Reply,
    work: impl FnOnce(&mut dyn Runner, &mut Reply) -> Result<T, Failure>,
) -> Result<T, Error> {
    let guard = reply.guard.take();
    let guard = Some(guard.unwrap_or_else(|| Guard::new(&host.keyspace().local.limits)));
    let mut run = Run { host, database, guard, error: None, memory_limit: Limit::WorkingMemory, peak_bytes: 0 };
    let start = reply.position();
    let result = work(&mut run, reply);
    if let Some(text) = run.error.filter(|_| result.is_ok() && !reply.since(start).starts_with(b"-")) {
        run.host.keyspace().local.statistics.note_error(&text);
    }
    let guard = run.guard.expect("every command hands the guard back");
    guard.release_after_script(run.peak_bytes);
    let is_out_of_memory = matches!(result, Err(Failure::OutOfMemory));
    let checked =
        (guard.check(run.memory_limit, is_out_of_memory)).and_then(|()| guard.check_reply(reply.position() - start));
    reply.guard = Some(guard);
    checked?;
    result.map_err(|failure| match failure {
        Failure::Error(error) => error,
        Failure::Stopped | Failure::OutOfMemory => Error::constant("ERR the script was stopped"),
    })
}

impl Keyspace {
    /// Gives a script that runs at `now_ms` its own time and random numbers.
    pub(super) fn script_rules(&self, now_ms: u64, is_readonly: bool) -> Rules {
        let unix_us = self.clock().to_unix_us(self.ticks().take(now_ms.saturating_mul(1_000)));
        Rules { is_readonly, unix_us, random_seed: self.local.rng.as_ref().unwrap_or(&Rng::new(unix_us)).next() }
    }

    /// The text of a script that this member knows or has cached.
    #[cfg(feature = "test-hooks")]
    pub fn script_text(&self, sha1: &str) -> Option<Arc<[u8]>> {
        match self.replicated.scripts.get(sha1) {
            Some(script) => Some(Arc::clone(&script.text)),
            None => self.script_cache().get(sha1),
        }
    }

    /// Returns the text of a script that is in this member's own cache, and that the other members may not know. `sha1` is
    /// in lower case.
    pub fn own_script_text(&self, sha1: &str) -> Option<Arc<[u8]>> {
        self.replicated.scripts.get(sha1).is_none().then(|| self.script_cache().get(sha1))?
    }

    /// Returns what EVAL, EVALSHA, FCALL or a relative names by the argument `arg`.
    pub(super) fn program_named(&self, spec: &Spec, arg: &[u8]) -> Result<Program, Error> {
        if matches!(spec.op, Op::Fcall | Op::FcallRo) {
            let found = self.replicated.libraries.function(arg).cloned();
            let (library, position) = found.ok_or(Error::constant("ERR Function not found"))?;
            return Ok(Program::Function(library, position));
        }
        let sha1 = match spec.op {
            Op::Eval | Op::EvalRo => Cow::Owned(self.script_cache().add(arg)),
            _ => script::lower_case(arg),
        };
        if let Some(known) = self.replicated.scripts.get(&sha1) {
            return Ok(Program::Known(Arc::clone(known)));
        }
        let text = self.script_cache().get(&sha1).ok_or(NO_SCRIPT)?;
        Ok(Program::Script(sha1.into_owned(), text))
    }

    /// Runs EVAL_RO, EVALSHA_RO or FCALL_RO. `now_ms` is the caller's estimate of the time on the keyspace's clock.
    pub(super) fn read_by_script(
        &self,
        requester: Option<&Requester>,
        database: usize,
        spec: &Spec,
        args: &[&[u8]],
        now_ms: u64,
        reply: &mut Reply,
    ) -> CommandResult {
        let program = self.program_named(spec, args[1])?;
        let result =
            run_program(&mut Reader { keyspace: self, requester, now_ms }, &program, database, args, true, reply);
        if let (Err(_), Program::Script(sha1, text)) = (&result, &program) {
            self.forget_if_invalid(sha1, text, reply);
        }
        result
    }

    /// Removes a script that has failed from this member's cache if it does not compile. Returns whether it has.
    pub(super) fn forget_if_invalid(&self, sha1: &str, text: &[u8], reply: &Reply) -> bool {
        let is_stopped = reply.guard.as_ref().is_some_and(|guard| guard.reached().is_some());
        let is_invalid = !is_stopped && self.replicated.scripts.get(sha1).is_none() && script::check(text).is_err();
        if is_invalid {
            self.script_cache().remove(sha1);
        }
        is_invalid
    }

    /// Runs a subcommand of `SCRIPT`. It changes only this member's own cache.
    pub(super) fn answer_script(&self, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
        match look_up(args)?.op {
            Op::ScriptExists => {
                reply.array(args.len() - 2);
                for sha1 in args[2..].iter().map(|arg| script::lower_case(arg)) {
                    let is_known = self.replicated.scripts.get(&sha1).is_some() || self.script_cache().has(&sha1);
                    reply.integer(is_known.into());
                }
            }
            Op::ScriptFlush => {
                let is_mode = |how: &[u8]| how.eq_ignore_ascii_case(b"async") || how.eq_ignore_ascii_case(b"sync");
                if args.len() > 3 || args.get(2).is_some_and(|how| !is_mode(how)) {
                    return Err(Error::constant("ERR SCRIPT FLUSH only support SYNC|ASYNC option"));
                }
                self.script_cache().clear();
                reply.ok();
            }
            Op::ScriptLoad => {
                script::check(args[2])?;
                reply.bulk(self.script_cache().add(args[2]).as_bytes());
            }
            _ => {
                return Err(Error::constant("NOTBUSY No scripts in execution right now."));
            }
        }
        Ok(())
    }

    /// The reply to `INFO` in a script: the fields that do not concern the process or its connections.
    fn info(&self, wanted: &[&[u8]], now_ms: u64) -> String {
        let keys = self.stats(self.clock().to_unix_ms(now_ms)).map(|it| format!("{it}\r\n"));
        let memory = format!(
            "used_memory:{}\r\nmaxmemory_policy:noeviction\r\nmaxmemory:{}\r\n",
            self.used_memory(),
            self.local.limits.max_memory.unwrap_or(0)
        );
        let sections = [
            ("Server", format!("redis_version:{}\r\n", self.clock().log_version().redis_version().0)),
            ("Memory", memory),
            ("Persistence", "loading:0\r\naof_enabled:1\r\n".to_owned()),
            ("Keyspace", keys.collect()),
        ];
        let names = |name: &str| wanted.iter().any(|it| it.eq_ignore_ascii_case(name.as_bytes()));
        let wants_all = wanted.is_empty() || ["all", "default", "everything"].into_iter().any(names);
        let mut text = String::new();
        for (name, lines) in sections.iter().filter(|(name, _)| wants_all || names(name)) {
            let gap = if text.is_empty() { "" } else { "\r\n" };
            write!(text, "{gap}# {name}\r\n{lines}").expect("writing to a string cannot fail");
        }
        text
    }
}
