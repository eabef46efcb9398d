//! Runs one read or write: passes it to its handler, or to the code for transactions, scripts and `ONCE`.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use siphasher::sip::SipHasher13;

use super::scripts::NO_SCRIPT;
use super::{functions, transactions};
use crate::database::split_prefix;
use crate::errors::Error;
use crate::keyspace::Keyspace;
use crate::keyspace::commands::{copying, expiry, field_ttls, scans};
use crate::keyspace::limits::{CommandResult, MAX_VALUE_BYTES, TOO_LONG};
use crate::keyspace::observing::Flush;
use crate::keyspace::storage::items::Items;
use crate::keyspace::storage::known_scripts::{KnownScripts, Origin};
use crate::keyspace::storage::libraries::Libraries;
use crate::keyspace::storage::{events, watched};
use crate::op::{Op, handler_ops, internal_ops, mixed_ops, read_ops, server_ops, write_ops};
use crate::reply::Reply;
use crate::request_limits::{Guard, Limit};
use crate::rights::Requester;
use crate::rng::Rng;
use crate::script::Library;
use crate::table::{Handler, Kind, Spec, look_up};
use crate::transaction::{Reader, commands};

/// Before each write command, up to this many expired keys are removed, so that cleanup keeps pace with the writes.
const MAX_EXPIRED_PER_WRITE: usize = 2;

impl Keyspace {
    /// Runs a command from a log entry. All members get the same result, because it depends only on the keyspace and
    /// the arguments. An invalid request gets an error reply.
    ///
    /// The command may also be a read, such as a GET inside a transaction. Such a read uses the entry's timestamp as
    /// the current time.
    ///
    /// From log version 5 on, entries have no scripts and only short transactions with commands. A caller without a
    /// log can still pass them. They then run under the [limits](Self::set_limits).
    pub fn write(&mut self, spec: &Spec, args: &[&[u8]], reply: &mut Reply) {
        let has_inner = matches!(spec.op, Op::Eval | Op::Evalsha | Op::Fcall | Op::Exec | Op::Once);
        let is_script_or_transaction = || {
            let (inner, _) = spec.inner(split_prefix(args).1);
            // An earlier release may have logged a `ONCE` with a command that it does not know.
            let is_known = inner.exists_in(self.clock().log_version());
            matches!(inner.op, Op::Eval | Op::Evalsha | Op::Fcall | Op::Exec)
                && is_known
                && spec.class(args).is_expensive()
        };
        let is_unlogged = has_inner && self.clock().log_version().has_trials() && is_script_or_transaction();
        match is_unlogged || spec.changes_libraries() {
            true => self.run_unlogged(spec, args, reply),
            false => self.write_as_logged(spec, args, reply),
        }
    }

    pub(super) fn write_as_logged(&mut self, spec: &Spec, args: &[&[u8]], reply: &mut Reply) {
        match spec.kind {
            // A script in an old entry may call a command that the entry's log version lacks.
            _ if spec.needs_types_version() && !spec.exists_in(self.clock().log_version()) => {
                reply.error(&spec.too_new_error())
            }
            Kind::Write if spec.is_internal() => self.write_internal(spec, split_prefix(args).1, reply),
            Kind::Write => self.change(|keyspace| {
                let (database, args) = split_prefix(args);
                keyspace.begin_write(database);
                let command = |reply: &mut Reply| match spec.op {
                    Op::Once => keyspace.once(database, args, reply),
                    _ => keyspace.run_write(database, spec, args, reply),
                };
                run_or_reply_error(command, reply);
                keyspace.publish_events();
            }),
            Kind::Read => self.run_read(None, spec, args, self.time_ms(), reply),
            Kind::Connection => reply.error(&not_a_data_command(spec)),
        }
    }

    /// Prepares a write: seeds its random choices, and removes a few expired keys.
    pub(super) fn begin_write(&mut self, database: usize) {
        self.writes_in_entry += 1;
        *self.randomkey_counter.get_mut() = self.writes_in_entry << 32;
        let items = self.replicated.databases.get_mut(database);
        *items.random_counter.get_mut() = self.writes_in_entry << 32;
        if items.clean_up(MAX_EXPIRED_PER_WRITE) > 0 {
            self.publish_events();
        }
    }

    /// Runs one of the writes that no client can name. Those that a trial adds have no reply.
    fn write_internal(&mut self, spec: &Spec, args: &[&[u8]], reply: &mut Reply) {
        match (spec.op, args) {
            (Op::SetEvents, [_, letters]) => match events::Setting::parse(letters) {
                Ok(setting) => {
                    self.replicated.databases.set_event_setting(setting);
                    reply.ok();
                }
                Err(error) => reply.error(&error),
            },
            (Op::KeepToken, _) => self.keep_logged_token(args),
            (Op::KeepScript, [_, origin, text]) => {
                if let Some(origin) = Origin::from_name(origin) {
                    self.replicated.scripts.add(text, origin);
                }
            }
            // The words are malformed.
            (Op::SetEvents | Op::KeepScript, _) => {}
            (Op::ForgetScripts, _) => {
                self.replicated.scripts = KnownScripts::default();
                self.script_cache().clear();
            }
            (Op::KeepLibrary, _) => Library::decode(args).into_iter().for_each(|it| self.replicated.libraries.add(it)),
            (Op::ForgetLibraries, [_, name]) => self.replicated.libraries.remove(name),
            (Op::ForgetLibraries, _) => self.replicated.libraries = Libraries::default(),
            // Marks are for the member, and change no data.
            (Op::MarkPlace | Op::MarkReply, _) => {}
            (handler_ops!() | read_ops!() | write_ops!() | server_ops!() | mixed_ops!(), _) => {}
        }
    }

    pub(super) fn run_write(
        &mut self,
        database: usize,
        spec: &Spec,
        args: &[&[u8]],
        reply: &mut Reply,
    ) -> CommandResult {
        spec.check_arity(args)?;
        if args.iter().any(|arg| arg.len() > MAX_VALUE_BYTES) {
            return Err(TOO_LONG);
        }
        self.local.popped_keys.note(spec, args);
        let items = self.replicated.databases.get_mut(database);
        if let Handler::Write(run) = spec.handler {
            return run(items, args, reply);
        }
        match spec.op {
            Op::Container => self.run_write(database, look_up(args)?, args, reply),
            Op::Publish => {
                reply.count(self.channels().publish(args[1], args[2]));
                Ok(())
            }
            Op::Spublish => {
                reply.count(self.channels().publish_sharded(args[1], args[2]));
                Ok(())
            }
            Op::Flushall | Op::Flushdb => self.flush(database, spec, args, reply),
            Op::Copy => copying::copy(&mut self.replicated.databases, database, args, reply),
            Op::Move => copying::move_key(self, database, args, reply),
            Op::Watch => watched::watch(items, args, reply),
            // Only the member that answers the client runs the reads, and counts the commands.
            Op::Exec if spec.is_short_transaction() && reply.is_discarded => {
                Reader::new(args.get(1)).any_write(|spec, args| {
                    self.write_as_logged(spec, args, reply);
                    false
                });
                Ok(())
            }
            Op::Exec => {
                if !watched::check_and_unwatch(&mut self.replicated.databases, args) {
                    reply.null_array();
                    return Ok(());
                }
                let statistics = Arc::clone(&self.local.statistics);
                transactions::run(args, &statistics, reply, |spec, args, reply| self.write_as_logged(spec, args, reply))
            }
            Op::Eval => self.eval(database, args, reply),
            Op::Evalsha | Op::Fcall => Err(NO_SCRIPT),
            Op::Expire | Op::Expireat | Op::Pexpire | Op::Pexpireat => expiry::expire(items, spec, args, reply),
            // `write` and `write_as_logged` do not pass these on.
            Op::Once | Op::Script | Op::Function | Op::FunctionDelete | Op::FunctionFlush | Op::FunctionLoad => {
                Err(not_a_data_command(spec))
            }
            handler_ops!() | read_ops!() | internal_ops!() | server_ops!() => Err(not_a_data_command(spec)),
        }
    }

    fn flush(&mut self, database: usize, spec: &Spec, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
        let (databases, is_all) = (&mut self.replicated.databases, spec.op == Op::Flushall);
        let before = databases.len();
        scans::flush(databases.get_mut(database), args, reply)?;
        databases.all_mut().filter(|items| is_all && items.len() > 0).for_each(Items::clear);
        let keys = before - databases.len();
        self.note_flush(Flush { database: (!is_all).then_some(database), keys });
        Ok(())
    }

    /// If the command is PUBLISH, replaces the subscriber count in its reply with 0. The reply begins at offset
    /// `start`.
    ///
    /// The real count differs from member to member. Call this wherever the reply could end up in replicated data, for
    /// example when a script receives it.
    pub(super) fn hide_subscriber_count(&self, spec: &Spec, start: usize, reply: &mut Reply) {
        if spec.op == Op::Publish && spec.exists_in(self.clock().log_version()) {
            reply.truncate(start);
            reply.count(0);
        }
    }

    /// Runs a read-only command under the [limits](Self::set_limits).
    ///
    /// `now_ms` is the caller's estimate of the current time on the keyspace's clock. TTLs and idle times
    /// are computed from it, because the clock itself stands still between log entries.
    pub fn read(&self, spec: &Spec, args: &[&[u8]], now_ms: u64, reply: &mut Reply) {
        self.read_as(None, spec, args, now_ms, reply);
    }

    /// Like [`read`](Self::read). Scripts have the rights of `requester`.
    pub fn read_as(&self, requester: Option<&Requester>, spec: &Spec, args: &[&[u8]], now_ms: u64, reply: &mut Reply) {
        reply.guard = Some(Guard::new(&self.local.limits));
        self.run_read(requester, spec, args, now_ms, reply);
        reply.guard.take().inspect(|guard| self.note_limit(guard));
    }

    /// Records whether the request that has just run under `guard` has reached the time limit.
    #[inline]
    pub(super) fn note_limit(&self, guard: &Guard) {
        if guard.reached() == Some(Limit::Time) {
            self.local.has_reached_time_limit.store(true, Ordering::Relaxed);
        }
    }

    /// Whether a request has reached the time limit since the last call.
    pub fn take_has_reached_time_limit(&mut self) -> bool {
        std::mem::take(self.local.has_reached_time_limit.get_mut())
    }

    pub(super) fn run_read(
        &self,
        requester: Option<&Requester>,
        spec: &Spec,
        args: &[&[u8]],
        now_ms: u64,
        reply: &mut Reply,
    ) {
        let (database, args) = split_prefix(args);
        let items = self.replicated.databases.get(database);
        let command = |reply: &mut Reply| {
            spec.check_arity(args)?;
            let spec = if spec.op == Op::Container { look_up(args)? } else { spec };
            let missed = items.activity.missed.get();
            let result = match spec.handler {
                Handler::Read(run) => Some(run(items, args, reply)),
                Handler::Momentary(run) => Some(run(items, args, self.moment(now_ms), reply)),
                Handler::Write(_) | Handler::Special => None,
            };
            if let Some(result) = result {
                self.count_lookups(items, spec, args, missed);
                return result;
            }
            match spec.op {
                Op::Ttl | Op::Pttl | Op::Expiretime | Op::Pexpiretime => {
                    expiry::ttl(items, spec, args, now_ms, reply)?;
                    self.count_lookups(items, spec, args, missed);
                    Ok(())
                }
                Op::FieldTtl => {
                    field_ttls::ttl(items, spec, args, now_ms, reply)?;
                    self.count_lookups(items, spec, args, missed);
                    Ok(())
                }
                Op::Randomkey => {
                    let replayed = || {
                        let number = self.randomkey_counter.fetch_add(1, Ordering::Relaxed);
                        SipHasher13::new().hash([number, now_ms].map(u64::to_le_bytes).as_flattened())
                    };
                    let random = self.moment(now_ms).rng.map_or_else(replayed, Rng::next);
                    scans::random_key(items, random, reply)
                }
                Op::Exec => transactions::run(args, &self.local.statistics, reply, |spec, args, reply| {
                    self.run_read(requester, spec, args, now_ms, reply);
                }),
                Op::Script => self.answer_script(args, reply),
                Op::FunctionList => functions::list(&self.replicated.libraries, &args[2..], reply),
                // Of these, only FUNCTION STATS is a read, so no valid request brings the others here.
                Op::FunctionStats | Op::Function | Op::FunctionDelete | Op::FunctionLoad => {
                    functions::stats(&self.replicated.libraries, reply);
                    Ok(())
                }
                Op::EvalRo | Op::EvalshaRo | Op::FcallRo if self.clock().log_version().has_trials() => {
                    self.read_by_script(requester, database, spec, args, now_ms, reply)
                }
                Op::EvalRo => self.eval_ro(database, args, now_ms, reply),
                Op::EvalshaRo | Op::FcallRo => Err(NO_SCRIPT),
                Op::Container | Op::FunctionFlush | Op::Watch => Err(not_a_data_command(spec)),
                handler_ops!() | write_ops!() | internal_ops!() | server_ops!() => Err(not_a_data_command(spec)),
            }
        };
        run_or_reply_error(command, reply);
    }

    /// Whether a read must wait for a new log entry. Only entries advance the keyspace's time, so that time can lag
    /// behind `now_ms`. The lag would give a wrong result if a requested key or field has expired since the last entry.
    ///
    /// If the command has no keys at fixed positions, as with `SCAN`, `XREAD` or the patterns of `SORT`, any expired key
    /// in the database counts. A script finds out in an attempt, unless it is in a transaction.
    pub fn read_needs_entry(&self, spec: &Spec, args: &[&[u8]], now_ms: u64) -> bool {
        let (database, args) = split_prefix(args);
        let items = self.replicated.databases.get(database);
        if spec.op == Op::Exec {
            return commands(args).any(|(spec, args)| match spec.is_script(&args) {
                true => self.has_expired_by(now_ms),
                false => self.read_needs_entry(spec, &args, now_ms),
            });
        }
        let spec = if spec.op == Op::Container { look_up(args).unwrap_or(spec) } else { spec };
        let is_any = items.next_expiry_ms().is_some_and(|expiry_ms| expiry_ms <= now_ms) && !spec.is_script(args);
        let reads_all = spec.keys.0 == 0 || spec.op == Op::Sort;
        let fields = args.get(2..).filter(|_| matches!(spec.op, Op::FieldRead | Op::FieldTtl));
        is_any && (reads_all || spec.keys(args).any(|key| items.expires_by(key, fields, now_ms)))
    }
}

/// Runs a command. If it returns an error, the error replaces everything that was written as its reply.
pub(super) fn run_or_reply_error(run: impl FnOnce(&mut Reply) -> CommandResult, reply: &mut Reply) {
    let start = reply.position();
    if let Err(error) = run(reply) {
        reply.truncate(start);
        reply.error(&error);
    }
}

fn not_a_data_command(spec: &Spec) -> Error {
    Error::new(format!("ERR '{}' is no command about data", spec.name))
}
