//! Runs a request without a log entry, or gives it up if it turns out to need one.
//!
//! A write needs an entry unless it is [known to do nothing](super::no_ops). And keys expire only when an entry is
//! applied, so any request needs one if it meets a key whose TTL has ended since the last entry. Only running a script
//! shows what it does, so each of its calls is checked before it runs.
//!
//! An *attempt* that is given up leaves no trace. It has changed no key, and its calls count in the statistics only once
//! it is kept. Giving up stops the script like a limit, so `pcall` cannot catch it.
//!
//! A script that is given up runs again, and gets new random numbers. So an attempt is given up at its first random
//! draw, whatever that yields. Otherwise only the draws that lead to a write would be repeated, and a script that writes
//! in one run of ten would do so in about one of a hundred.

use std::cell::Cell;
use std::time::Duration;

use smallvec::SmallVec;

use super::scripts::{Program, Reader, run_lua};
use crate::database::{self, split_prefix, with_prefix};
use crate::errors::Error;
use crate::keyspace::Keyspace;
use crate::op::Op;
use crate::reply::Reply;
use crate::request_limits::Guard;
use crate::rights::Requester;
use crate::script::Runner;
use crate::table::{Kind, Spec};

/// A script that may write is given up after this time, which is lost if it then writes.
const MAX_TIME: Duration = Duration::from_millis(1);
/// That time begins after so many checks of its limits. A script has one for each call, and for about 2,000 instructions.
/// So a short script is not given up because its thread was preempted.
const UNTIMED_CHECKS: usize = 32;

/// Why a request needs a log entry.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum GiveUp {
    /// It may change something.
    Change,
    /// It has met a key or a field that has expired since the last entry.
    Expiry,
    /// It fails, takes too long, draws at random, or has an effect that cannot be held back, such as a line in the server's log.
    Unsuitable,
}

/// Checks a script's calls, and runs them.
struct Attempt<'a> {
    /// Sets the limits and the rights.
    runner: &'a mut dyn Runner,
    keyspace: &'a Keyspace,
    database: usize,
    now_ms: u64,
    /// `None` only while a command has it.
    guard: Option<Guard>,
    /// Each command that was called, how often, and for how long in all.
    calls: SmallVec<(&'static Spec, u32, Duration), 4>,
    give_up: Cell<Option<GiveUp>>,
    /// `None` for a read-only script, which has only the usual limits.
    checks: Option<usize>,
    deadline: Option<Duration>,
}

impl Attempt<'_> {
    fn run(&mut self, spec: &Spec, args: &[&[u8]], reply: &mut Reply<'_>) -> Result<(), GiveUp> {
        let (start, prefixed) = (reply.position(), with_prefix(self.database, args));
        let Attempt { keyspace, now_ms, .. } = *self;
        match spec.kind {
            Kind::Read if now_ms > keyspace.time_ms() && keyspace.read_needs_entry(spec, &prefixed, now_ms) => {
                return Err(GiveUp::Expiry);
            }
            // Nothing is drawn from a missing key, so a poll of an empty set stays out of the log.
            Kind::Read if spec.is_random && args.get(1).is_none_or(|key| !keyspace.is_missing(self.database, key)) => {
                return Err(GiveUp::Unsuitable);
            }
            Kind::Read => keyspace.run_read(None, spec, &prefixed, now_ms, reply),
            Kind::Write => keyspace.answer_no_op(spec, &prefixed, now_ms, reply)?,
            _ if spec.op == Op::Select => {
                self.database = database::parse_number(args[1]).map_err(|_| GiveUp::Unsuitable)?;
                reply.ok();
            }
            _ => return Err(GiveUp::Unsuitable),
        }
        if reply.since(start).starts_with(b"-") { Err(GiveUp::Unsuitable) } else { Ok(()) }
    }
}

impl Runner for Attempt<'_> {
    fn call(&mut self, spec: &'static Spec, args: &[&[u8]], reply: &mut Reply<'_>) {
        let local = &self.keyspace.local;
        local.calls.note(self.database, args);
        let started = local.statistics.now();
        (reply.is_for_script, reply.guard) = (true, self.guard.take());
        let give_up = self.run(spec, args, reply).err();
        self.give_up.update(|earlier| earlier.or(give_up));
        self.guard = reply.guard.take();
        let took = local.statistics.now() - started;
        match self.calls.iter_mut().find(|(earlier, ..)| earlier.number == spec.number) {
            Some((_, count, total)) => (*count, *total) = (count.saturating_add(1), *total + took),
            None => self.calls.push((spec, 1, took)),
        }
    }

    fn allowance(&mut self, script_bytes: usize) -> Option<usize> {
        self.checks = self.checks.map(|count| count + 1);
        if self.checks > Some(UNTIMED_CHECKS) {
            let now = self.stopwatch();
            if now > *self.deadline.get_or_insert(now + MAX_TIME) {
                self.give_up.update(|earlier| earlier.or(Some(GiveUp::Unsuitable)));
            }
        }
        self.runner.allowance(script_bytes).filter(|_| !self.has_given_up())
    }

    fn has_given_up(&self) -> bool {
        self.give_up.get().is_some()
    }

    fn commit_to_run(&self) -> bool {
        self.give_up.set(Some(GiveUp::Unsuitable));
        false
    }

    fn authorize(&self, spec: &Spec, args: &[&[u8]]) -> Result<(), Error> {
        // A denial goes into the audit log.
        if self.would_authorize(spec, args) || self.commit_to_run() { Ok(()) } else { Err(Error::SYNTAX) }
    }

    fn would_authorize(&self, spec: &Spec, args: &[&[u8]]) -> bool {
        self.runner.would_authorize(spec, args)
    }

    fn log_version(&self) -> u32 {
        self.runner.log_version()
    }

    fn stopwatch(&self) -> Duration {
        self.runner.stopwatch()
    }
}

impl Keyspace {
    /// Runs a read or a write as [`read_as`](Self::read_as) runs a read. If it is given up, nothing is added to `reply`.
    /// For a read, the caller must have ruled out that it [surely](Self::read_needs_entry) needs an entry.
    pub fn attempt(
        &self,
        requester: Option<&Requester>,
        spec: &Spec,
        args: &[&[u8]],
        now_ms: u64,
        reply: &mut Reply,
    ) -> Result<(), GiveUp> {
        let may_meet_expiry = || spec.is_script(args) && now_ms > self.time_ms() && self.has_expired_by(now_ms);
        if spec.kind == Kind::Read && !may_meet_expiry() {
            self.read_as(requester, spec, args, now_ms, reply);
            return Ok(());
        }
        let statistics = &self.local.statistics;
        let (start, lookups) = (reply.position(), [&statistics.hits, &statistics.misses].map(|it| (it, it.get())));
        let result = match spec.kind == Kind::Read || matches!(spec.op, Op::Eval | Op::Evalsha) {
            true => self.attempt_script(requester, spec, args, now_ms, reply),
            false => self.answer_no_op(spec, args, now_ms, reply),
        };
        result.inspect_err(|_| {
            reply.truncate(start);
            lookups.iter().for_each(|(counter, before)| counter.set(*before));
        })
    }

    fn attempt_script(
        &self,
        requester: Option<&Requester>,
        spec: &Spec,
        args: &[&[u8]],
        now_ms: u64,
        reply: &mut Reply,
    ) -> Result<(), GiveUp> {
        let (database, args) = split_prefix(args);
        spec.check_arity(args).map_err(|_| GiveUp::Unsuitable)?;
        let program = self.program_named(spec, args[1]).map_err(|_| GiveUp::Unsuitable)?;
        let is_readonly = spec.kind == Kind::Read;
        // The first `EVAL` of a script stores it.
        if !is_readonly && !matches!(program, Program::Known(_)) {
            return Err(GiveUp::Change);
        }
        let (rules, start) = (self.script_rules(now_ms, is_readonly), reply.position());
        let (mut calls, mut give_up) = (SmallVec::new(), None);
        let result = run_lua(&mut Reader { keyspace: self, requester, now_ms }, database, reply, |runner, reply| {
            let mut attempt = Attempt {
                runner,
                keyspace: self,
                database,
                now_ms,
                guard: Some(Guard::new(&self.local.limits)),
                calls: SmallVec::new(),
                give_up: Cell::new(None),
                checks: (!is_readonly).then_some(0),
                deadline: None,
            };
            let result = program.run(args, rules, &mut attempt, reply);
            (calls, give_up) = (attempt.calls, attempt.give_up.get());
            result
        });
        let guard = reply.guard.take().expect("a script has a guard");
        match (give_up, result) {
            (Some(reason), _) => return Err(reason),
            // It would only reach this member's limit again.
            (None, Err(error)) if is_readonly && guard.reached().is_some() => {
                self.note_limit(&guard);
                reply.truncate(start);
                reply.error(&error);
            }
            (None, Err(_)) => return Err(GiveUp::Unsuitable),
            (None, Ok(())) => {}
        }
        for (spec, count, total) in calls {
            self.local.statistics.note_script_calls(spec, count, total);
        }
        Ok(())
    }
}
