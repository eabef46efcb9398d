//! The keyspace, and the commands that read and write it.
//!
//! The keyspace changes only through log entries, and their timestamps are its only clock. So all members have the same
//! keyspace after the same entry. A key expires when an entry's timestamp reaches the key's expiry time.
//!
//! | module | contents |
//! | --- | --- |
//! | `databases` | the contents of each database |
//! | `items` | the keys of one database |
//! | `item` | a key with its value, in little memory |
//! | `expiry`, `names`, `scans`, `copying`, `objects` | the commands for keys of any type |
//! | `strings`, `lists`, `hashes`, `sets`, `sorted_sets`, `ranges`, `streams` | the commands for one type |
//! | `bitmaps`, `hyperloglogs` | the commands for strings with these contents |
//! | `tables`, `combining`, `sorting`, `arguments` | commands and arguments that several types share |
//! | [`waiting`] | the keys and timeouts of blocking requests |
//! | `sizes` | estimates of the length of values and replies, and statistics |
//! | `counting` | counts hits, misses and expired keys |
//! | `transactions`, `scripts` | runs the commands of a transaction or a script |
//! | `old_scripts` | runs scripts as log versions up to 4 do |
//! | `known_scripts` | the scripts that all members know |
//! | [`trial`], `journal` | runs requests before they are logged, and undoes them |
//! | [`outcome`] | the writes of a trial, in parts for the log |
//! | [`events`] | keyspace notifications |
//! | `watched` | the keys that clients watch |
//! | `tokens` | the tokens of `ONCE`, with the replies |
//! | [`clock`] | the log's time, and the version of the log format |
//! | [`limits`] | the limits for keys, values and replies |
//! | [`frozen`] | immutable copies for snapshots, and their encoding |

mod arguments;
pub(super) mod bitmaps;
pub mod clock;
pub(super) mod combining;
mod copying;
mod counting;
mod databases;
pub mod events;
pub(super) mod expiry;
pub mod frozen;
pub(super) mod hashes;
pub(super) mod hyperloglogs;
mod item;
mod items;
mod journal;
mod known_scripts;
pub mod limits;
pub(super) mod lists;
pub(super) mod names;
pub(super) mod objects;
mod old_scripts;
pub mod outcome;
pub(super) mod ranges;
pub(super) mod scans;
mod scripts;
pub(super) mod sets;
mod sizes;
pub(super) mod sorted_sets;
pub(super) mod sorting;
pub(crate) mod streams;
pub(super) mod strings;
pub(super) mod tables;
#[cfg(test)]
mod tests;
mod tokens;
mod transactions;
pub mod trial;
#[cfg(test)]
mod trial_tests;
pub mod waiting;
mod watched;

pub use clock::Clock;
pub use frozen::Frozen;
pub use limits::{MAX_TOKEN_BYTES, MAX_VALUE_BYTES};
pub use sizes::padding_bytes;

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use siphasher::sip::SipHasher13;

use databases::Databases;
use items::Items;
use known_scripts::{KnownScripts, Origin};
use limits::{Outcome, TOO_LONG};
use outcome::Part;
use scripts::NO_SCRIPT;
use tokens::Tokens;

use super::channels::Channels;
use super::database::split_prefix;
use super::errors::Error;
use super::reply::{Protocol, Reply};
use super::request_limits::{Guard, RequestLimits};
use super::script::cache::ScriptCache;
use super::statistics::Statistics;
use super::table::{Command, Handler, Kind, Spec, look_up};
use super::transaction::commands;
use crate::rope::garbage::Garbage;

/// Each time a log entry sets the clock, at most this many expired keys are removed from each database.
const MAX_EXPIRED_PER_ENTRY: usize = 1000;
/// From log version 5 on, this limit for all databases together applies instead.
const MAX_EXPIRED_IN_ALL: usize = 4000;
/// Before each write command, up to this many expired keys are removed, so that cleanup keeps pace with the writes.
const MAX_EXPIRED_PER_WRITE: usize = 2;
/// The steps in which [`Keyspace::free_some`] and [`Frozen::free_some`] free garbage.
const FREED_AT_ONCE: usize = 64;

/// The words of a request, or some of them.
type Words<'a> = &'a [&'a [u8]];
/// The handler of a read command. It gets the selected database and the request, whose arity is already checked.
pub(super) type ReadHandler = fn(&Items, &[&[u8]], &mut Reply) -> Outcome;
/// The handler of a write command. Its changes must depend only on the database and the request. In particular, they
/// must be the same for RESP2 and RESP3 clients.
pub(super) type WriteHandler = fn(&mut Items, &[&[u8]], &mut Reply) -> Outcome;

/// The keys of all databases, with their values.
///
/// The keyspace does not track which database a client has selected. Instead, the server prefixes each request with the
/// [database](super::database) number, as in `#1 SET key value`. Database 0 needs no prefix.
#[derive(Debug)]
pub struct Keyspace {
    databases: Databases,
    /// The idempotency tokens of writes sent with the at-most-once command `ONCE`, for all databases.
    tokens: Tokens,
    /// A counter that RANDOMKEY increments and hashes to get a random number.
    ///
    /// Reads advance the counter only on the member that serves them. So each write resets it to a value that is the
    /// same on all members, and a replicated script or transaction that calls RANDOMKEY gets the same key everywhere.
    randomkey_counter: AtomicU64,
    /// The number of writes run so far in the current log entry.
    writes_in_entry: u64,
    scripts: KnownScripts,
    /// The parts of an unfinished outcome. They have no effect until the last part arrives.
    parts: Vec<Part>,
    /// This member's limits for one request. They are not replicated.
    limits: Arc<RequestLimits>,
    /// The scripts that this member has seen. They are not replicated.
    script_cache: Mutex<ScriptCache>,
    /// This member's subscribers. They are not replicated.
    channels: Mutex<Channels>,
    /// This member's statistics. They are not replicated.
    statistics: Arc<Statistics>,
    /// The number of keys that have expired in the keyspaces which this one has replaced.
    expired_before: u64,
    /// Deleted keys and elements whose memory is not freed yet.
    garbage: Garbage,
}

impl Keyspace {
    /// Creates an empty keyspace. `seed` must be the same on all members of a cluster, because the order of keys and
    /// the cursors of SCAN depend on it. It should be hard to guess, because a client that knows it can slow the server
    /// down with colliding keys.
    pub fn new(seed: u64) -> Keyspace {
        Keyspace {
            databases: Databases::new(seed),
            tokens: Tokens::default(),
            randomkey_counter: AtomicU64::new(0),
            writes_in_entry: 0,
            scripts: KnownScripts::default(),
            parts: Vec::new(),
            limits: Arc::default(),
            script_cache: Mutex::default(),
            channels: Mutex::default(),
            statistics: Arc::default(),
            expired_before: 0,
            garbage: Garbage::default(),
        }
    }

    /// Creates an empty keyspace with all commands enabled, for use without a Raft log. A keyspace from
    /// [`new`](Self::new) rejects newer commands until a log entry enables them.
    pub fn latest(seed: u64) -> Keyspace {
        let mut keyspace = Keyspace::new(seed);
        keyspace.databases.get_mut(0).clock.upgrade_to(clock::LATEST_VERSION);
        keyspace
    }

    /// The seed for the hashes of keys.
    pub fn seed(&self) -> u64 {
        self.databases.seed()
    }

    /// The keyspace's current time in milliseconds, which decides when keys expire. Only log entries advance it, and it
    /// never decreases.
    pub fn time_ms(&self) -> u64 {
        self.clock().ms
    }

    /// Returns the clock that decides when keys expire. Only log entries advance it.
    pub fn clock(&self) -> Clock {
        self.databases.clock()
    }

    /// Sets the clock that decides when keys expire. The time must not go back. Also removes a limited number of
    /// expired keys, the earliest first. Use [`Keyspace::next_expiry_ms`] to find out whether any expired keys remain.
    pub fn set_clock(&mut self, clock: Clock) {
        self.writes_in_entry = 0;
        let mut left = MAX_EXPIRED_IN_ALL;
        self.change(|keyspace| {
            for items in keyspace.databases.all_mut() {
                items.clock = clock;
                items.changed.clear();
                match clock.log_version().has_shared_expiry_limit() {
                    true => left -= items.clean_up(left),
                    false => _ = items.clean_up(MAX_EXPIRED_PER_ENTRY),
                }
            }
        });
        self.publish_events();
    }

    /// Calls `change`, and keeps what it deletes as garbage. Then frees as much garbage as it has added to the keys. So
    /// keys and garbage together never take more memory than the keys once did alone.
    ///
    /// A trial leaves no garbage: its journal holds the old data, and freeing the new data is less work than creating it.
    fn change(&mut self, change: impl FnOnce(&mut Keyspace)) {
        if self.databases.has_journal() {
            return change(self);
        }
        let held = self.key_bytes() + self.garbage.bytes();
        let ((), deleted) = Garbage::collect(|| change(self));
        if !(deleted.is_empty() && self.garbage.is_empty()) {
            self.garbage.append(deleted);
            self.garbage.free_down_to(held.saturating_sub(self.key_bytes()));
        }
    }

    /// Whether deleted data waits for [`free_some`](Self::free_some).
    pub(crate) fn has_garbage(&self) -> bool {
        !self.garbage.is_empty()
    }

    /// Frees a little of the memory of deleted data.
    pub(crate) fn free_some(&mut self) {
        self.garbage.free_some(FREED_AT_ONCE);
    }

    /// Advances the keyspace's time to `at_ms`, unless it is already later. Also removes a limited number of expired
    /// keys.
    pub fn set_time(&mut self, at_ms: u64) {
        let mut clock = self.clock();
        clock.advance_to(at_ms);
        self.set_clock(clock);
    }

    /// Runs a command from a log entry. All members get the same result, because it depends only on the keyspace and
    /// the arguments. An invalid request gets an error reply.
    ///
    /// The command may also be a read, such as a GET inside a transaction. Such a read uses the entry's timestamp as
    /// the current time.
    ///
    /// From log version 5 on, entries have no scripts and no transactions with commands. A caller without a log can
    /// still pass them. They then run under the [limits](Self::set_limits).
    pub fn write(&mut self, spec: &Spec, args: &[&[u8]], reply: &mut Reply) {
        let has_inner = matches!(spec.command, Command::Eval | Command::Evalsha | Command::Exec | Command::Once);
        let is_script_or_transaction = || {
            let (inner, _) = spec.inner(split_prefix(args).1);
            matches!(inner.command, Command::Eval | Command::Evalsha | Command::Exec) && spec.is_costly(args)
        };
        match has_inner && self.clock().log_version().has_trials() && is_script_or_transaction() {
            true => self.run_unlogged(spec, args, reply),
            false => self.write_as_logged(spec, args, reply),
        }
    }

    fn write_as_logged(&mut self, spec: &Spec, args: &[&[u8]], reply: &mut Reply) {
        match spec.kind {
            // A script may call a command that is newer than the cluster's log format. Reject the call, because some
            // members may still run a release without that command.
            _ if spec.needs_types_version() && !spec.exists_in(self.clock().log_version()) => {
                reply.error(&spec.too_new_error())
            }
            Kind::Write if spec.name.starts_with('!') => self.write_internal(spec, split_prefix(args).1, reply),
            Kind::Write => self.change(|keyspace| {
                let (database, args) = split_prefix(args);
                keyspace.begin_write(database);
                let outcome = |reply: &mut Reply| match spec.command {
                    Command::Once => keyspace.once(database, args, reply),
                    _ => keyspace.run_write(database, spec, args, reply),
                };
                run_or_reply_error(outcome, reply);
                keyspace.publish_events();
            }),
            Kind::Read => self.run_read(spec, args, self.time_ms(), reply),
            Kind::Connection => reply.error(&not_a_data_command(spec)),
        }
    }

    /// Prepares a write: seeds its random choices, and removes a few expired keys.
    fn begin_write(&mut self, database: usize) {
        self.writes_in_entry += 1;
        *self.randomkey_counter.get_mut() = self.writes_in_entry << 32;
        let items = self.databases.get_mut(database);
        *items.random_counter.get_mut() = self.writes_in_entry << 32;
        if items.clean_up(MAX_EXPIRED_PER_WRITE) > 0 {
            self.publish_events();
        }
    }

    /// Runs one of the writes that no client can name. Those that a trial adds have no reply.
    fn write_internal(&mut self, spec: &Spec, args: &[&[u8]], reply: &mut Reply) {
        match (spec.command, args) {
            (Command::SetEvents, [_, letters]) => match events::Setting::parse(letters) {
                Ok(setting) => {
                    self.databases.set_event_setting(setting);
                    reply.ok();
                }
                Err(error) => reply.error(&error),
            },
            (Command::KeepToken, [_, token, reply]) if self.tokens.reply(token).is_none() => {
                self.tokens.add(token, reply);
            }
            (Command::KeepScript, [_, origin, text]) => {
                if let Some(origin) = Origin::from_name(origin) {
                    self.scripts.add(text, origin);
                }
            }
            (Command::ForgetScripts, _) => {
                self.scripts = KnownScripts::default();
                self.script_cache().clear();
            }
            _ => {}
        }
    }

    fn run_write(&mut self, database: usize, spec: &Spec, args: &[&[u8]], reply: &mut Reply) -> Outcome {
        spec.check_arity(args)?;
        if args.iter().any(|arg| arg.len() > MAX_VALUE_BYTES) {
            return Err(TOO_LONG);
        }
        let items = self.databases.get_mut(database);
        if let Handler::Write(run) = spec.handler {
            return run(items, args, reply);
        }
        match spec.command {
            Command::Container => self.run_write(database, look_up(args)?, args, reply),
            Command::Publish => {
                reply.count(self.channels().publish(args[1], args[2]));
                Ok(())
            }
            Command::Spublish => {
                reply.count(self.channels().publish_sharded(args[1], args[2]));
                Ok(())
            }
            Command::Flushall => {
                scans::flush(items, args, reply)?;
                let others = self.databases.all_mut().filter(|items| items.len() > 0);
                others.for_each(Items::clear);
                Ok(())
            }
            Command::Copy => copying::copy(&mut self.databases, database, args, reply),
            Command::Move => copying::move_key(self, database, args, reply),
            Command::Watch => watched::watch(items, args, reply),
            Command::Exec => {
                if !watched::check_and_unwatch(&mut self.databases, args) {
                    reply.null_array();
                    return Ok(());
                }
                let statistics = Arc::clone(&self.statistics);
                transactions::run(args, &statistics, reply, |spec, args, reply| self.write_as_logged(spec, args, reply))
            }
            Command::Eval => self.eval(database, args, reply),
            Command::Evalsha => Err(NO_SCRIPT),
            Command::Expire | Command::Expireat | Command::Pexpire | Command::Pexpireat => {
                expiry::expire(items, spec, args, reply)
            }
            _ => Err(not_a_data_command(spec)),
        }
    }

    /// Checks `ONCE token command …`, and returns its token, its command, and the words of that command.
    fn parse_once<'a>(&self, args: Words<'a>) -> Result<(&'a [u8], &'static Spec, Words<'a>), Error> {
        let [_, token, args @ ..] = args else {
            return Err(Error::wrong_arity("once"));
        };
        if args.is_empty() {
            return Err(Error::wrong_arity("once"));
        }
        if token.len() > MAX_TOKEN_BYTES {
            return Err(Error::new(format!("ERR the token has more than {MAX_TOKEN_BYTES} bytes")));
        }
        let spec = look_up(args)?;
        // Reject a command that is newer than the cluster's log format. Some members may still run a release without
        // that command, and their data would diverge from ours.
        if !spec.exists_in(self.clock().log_version()) {
            return Err(spec.too_new_error());
        }
        if spec.kind != Kind::Write || spec.command == Command::Once {
            return Err(Error::new(format!("ERR ONCE runs writes, and '{}' is none", spec.name)));
        }
        Ok((token, spec, args))
    }

    /// `ONCE token command …`: runs a write, unless a write with the same token was run before. In that case it
    /// repeats the earlier reply.
    fn once(&mut self, database: usize, args: &[&[u8]], reply: &mut Reply) -> Outcome {
        let (token, spec, args) = self.parse_once(args)?;
        if let Some(answered) = self.tokens.reply(token) {
            reply.replay(answered);
            return Ok(());
        }
        // `ONCE token EVALSHA …` fails with `NOSCRIPT`, and the client retries with `ONCE token EVAL …`. Do not record
        // the token, or that retry would be taken for a duplicate.
        if spec.command == Command::Evalsha {
            return Err(NO_SCRIPT);
        }
        let mut bytes = Vec::new();
        let run = |reply: &mut Reply| self.run_write(database, spec, args, reply);
        let mut first = match spec.needs_types_version() {
            true => Reply::for_storage(&mut bytes),
            false => Reply::new(Protocol::Resp3, &mut bytes),
        };
        run_or_reply_error(run, &mut first);
        self.hide_subscriber_count(spec, 0, &mut first);
        self.tokens.add(token, &bytes);
        reply.replay(&bytes);
        Ok(())
    }

    /// If the command is PUBLISH, replaces the subscriber count in its reply with 0. The reply begins at offset
    /// `start`.
    ///
    /// The real count differs from member to member. Call this wherever the reply could end up in replicated data, for
    /// example when a script receives it.
    fn hide_subscriber_count(&self, spec: &Spec, start: usize, reply: &mut Reply) {
        if spec.command == Command::Publish && spec.exists_in(self.clock().log_version()) {
            reply.truncate(start);
            reply.count(0);
        }
    }

    /// Prefetches the data of `keys` into the CPU cache. In a large database, prefetching for about 16 commands at once
    /// halves their run time.
    pub fn prefetch<'k>(&self, database: usize, keys: impl Iterator<Item = &'k [u8]>) {
        self.databases.get(database).prefetch(keys);
    }

    /// Runs a read-only command under the [limits](Self::set_limits).
    ///
    /// `now_ms` is the caller's estimate of the current time on the keyspace's clock. TTLs
    /// are computed from it, because the clock itself stands still between log entries.
    pub fn read(&self, spec: &Spec, args: &[&[u8]], now_ms: u64, reply: &mut Reply) {
        reply.guard = Some(Guard::new(&self.limits));
        self.run_read(spec, args, now_ms, reply);
        reply.guard = None;
    }

    fn run_read(&self, spec: &Spec, args: &[&[u8]], now_ms: u64, reply: &mut Reply) {
        let (database, args) = split_prefix(args);
        let items = self.databases.get(database);
        let outcome = |reply: &mut Reply| {
            spec.check_arity(args)?;
            let spec = if spec.command == Command::Container { look_up(args)? } else { spec };
            let missed = items.missed.get();
            if let Handler::Read(run) = spec.handler {
                let outcome = run(items, args, reply);
                self.count_lookups(items, spec, args, missed);
                return outcome;
            }
            match spec.command {
                Command::Ttl | Command::Pttl | Command::Expiretime | Command::Pexpiretime => {
                    expiry::ttl(items, spec, args, now_ms, reply)?;
                    self.count_lookups(items, spec, args, missed);
                    Ok(())
                }
                Command::Randomkey => {
                    let number = self.randomkey_counter.fetch_add(1, Ordering::Relaxed);
                    let numbers = [number, now_ms].map(u64::to_le_bytes);
                    let random = SipHasher13::new().hash(numbers.as_flattened());
                    scans::random_key(items, random, reply)
                }
                Command::Exec => transactions::run(args, &self.statistics, reply, |spec, args, reply| {
                    self.run_read(spec, args, now_ms, reply);
                }),
                Command::Script => self.answer_script(args, reply),
                Command::EvalRo | Command::EvalshaRo if self.clock().log_version().has_trials() => {
                    self.read_by_script(database, spec, args, now_ms, reply)
                }
                Command::EvalRo => self.eval_ro(database, args, now_ms, reply),
                Command::EvalshaRo => Err(NO_SCRIPT),
                _ => Err(not_a_data_command(spec)),
            }
        };
        run_or_reply_error(outcome, reply);
    }

    /// Whether a read must wait for a new log entry. Only entries advance the keyspace's time, so that time can lag
    /// behind `now_ms`. The lag would give a wrong result in two cases:
    /// - A requested key has expired since the last entry. If the command has no keys at fixed positions, as with
    ///   `SCAN`, `XREAD` or the patterns of `SORT`, any expired key in the database counts. A script can select any
    ///   database.
    /// - The command reports idle times (`XPENDING`, `XINFO CONSUMERS`).
    pub fn read_needs_entry(&self, spec: &Spec, args: &[&[u8]], now_ms: u64) -> bool {
        let (database, args) = split_prefix(args);
        let items = self.databases.get(database);
        let has_expired_key = || self.next_expiry_ms().is_some_and(|expiry_ms| expiry_ms <= now_ms);
        match spec.command {
            Command::EvalRo | Command::EvalshaRo => return has_expired_key(),
            Command::Exec => return commands(args).any(|(spec, args)| self.read_needs_entry(spec, &args, now_ms)),
            _ => {}
        }
        let spec = if spec.command == Command::Container { look_up(args).unwrap_or(spec) } else { spec };
        if matches!(spec.name, "xpending" | "xinfo|consumers") && now_ms > self.time_ms() {
            return true;
        }
        let is_any = items.next_expiry_ms().is_some_and(|expiry_ms| expiry_ms <= now_ms);
        let reads_all = spec.keys.0 == 0 || spec.command == Command::Sort;
        is_any
            && (reads_all
                || spec.keys(args).any(|key| {
                    let item = items.at(&items.locate(key));
                    let expiry_ms = item.and_then(|item| item.expiry_ms());
                    expiry_ms.is_some_and(|end_ms| end_ms > self.time_ms() && end_ms <= now_ms)
                }))
    }

    /// Returns the earliest expiry time of any stored key, in milliseconds on the keyspace's clock.
    ///
    /// Expired keys are removed only when a log entry is applied, and only a limited number per entry. So as long as
    /// the returned time is in the past, another entry is needed.
    pub fn next_expiry_ms(&self) -> Option<u64> {
        let expiries = self.databases.all().filter_map(|(_, items)| items.next_expiry_ms());
        expiries.min()
    }

    /// The number of keys, including expired ones that are not removed yet.
    pub fn len(&self) -> usize {
        self.databases.len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The approximate memory that the keyspace takes, in bytes.
    pub fn bytes(&self) -> usize {
        self.key_bytes() + self.tokens.bytes() + self.scripts.bytes()
    }

    /// The approximate memory of the keys and their values, in bytes. This is what `--max-memory` limits. Tokens and
    /// scripts have limits of their own.
    pub fn key_bytes(&self) -> usize {
        self.databases.all().map(|(_, items)| items.bytes()).sum()
    }

    pub fn limits(&self) -> &RequestLimits {
        &self.limits
    }

    /// Sets the limits for reads and for the requests of trials.
    pub fn set_limits(&mut self, limits: RequestLimits) {
        self.limits = Arc::new(limits);
    }

    /// Whether some parts of an outcome have arrived, but not the last one.
    pub fn has_parts(&self) -> bool {
        !self.parts.is_empty()
    }

    /// The parts of an unfinished outcome. Whoever applies log entries maintains them, and snapshots include them.
    pub fn parts_mut(&mut self) -> &mut Vec<Part> {
        &mut self.parts
    }

    /// Locks this member's script cache, which holds the source code of scripts that were run or loaded.
    pub fn script_cache(&self) -> MutexGuard<'_, ScriptCache> {
        self.script_cache.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Locks this member's Pub/Sub subscriptions.
    pub fn channels(&self) -> MutexGuard<'_, Channels> {
        self.channels.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Moves the unreplicated state (limits, script cache, subscribers and statistics) over from `before`, the keyspace that this one
    /// replaces.
    pub fn take_local_state(&mut self, before: &mut Keyspace) {
        std::mem::swap(&mut self.limits, &mut before.limits);
        std::mem::swap(&mut self.statistics, &mut before.statistics);
        self.expired_before = before.expired_keys();
        self.garbage.append(std::mem::take(&mut before.garbage));
        std::mem::swap(&mut self.channels, &mut before.channels);
        std::mem::swap(&mut self.script_cache, &mut before.script_cache);
    }

    /// Returns an immutable copy of the keyspace. This takes the same time for any number of keys, because the copy
    /// shares their data. Later writes copy the parts that they change.
    pub fn freeze(&self) -> Frozen {
        Frozen::new(self)
    }

    /// Loads `chunk`, the next chunk of a snapshot. Start with a new keyspace, and pass all chunks in order.
    ///
    /// # Errors
    /// If the chunk is invalid. The keyspace is then incomplete and must not be used.
    pub fn load_chunk(&mut self, chunk: &[u8]) -> Result<(), String> {
        self.databases.all_mut().for_each(|items| items.changed.clear());
        frozen::load_chunk(chunk, self)
    }
}

/// Runs a command. If it returns an error, the error replaces everything that was written as its reply.
fn run_or_reply_error(run: impl FnOnce(&mut Reply) -> Outcome, reply: &mut Reply) {
    let start = reply.position();
    if let Err(error) = run(reply) {
        reply.truncate(start);
        reply.error(&error);
    }
}

fn not_a_data_command(spec: &Spec) -> Error {
    Error::new(format!("ERR '{}' is no command about data", spec.name))
}
