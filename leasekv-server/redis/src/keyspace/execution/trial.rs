//! A *trial*: the leader runs requests before it logs them, notes the writes, and then undoes them.
//!
//! The log gets those writes, the [outcome](super::outcome), instead of the requests. So it has no scripts and no long
//! transactions, only commands that give the same result on all members and that one member has already survived. A
//! request that reaches a [limit](crate::request_limits) leaves nothing in the outcome.
//!
//! Applying the outcome must give the state that the trial had. So every write passes through `Trial::log`, failed
//! ones too: random choices depend on the number of earlier writes in the entry.
//!
//! A trial need not wait for the entries in flight. It runs them first, and undoes them with its own changes. Its
//! replies leave only when its own entry is applied, so no client sees what may not commit.
//!
//! A flush is undone from the keys as they were before its log entry, which lack all other writes in that entry. So a
//! request that flushes must come first in its entry. If it follows other writes, the trial *defers* it: it leaves no
//! trace, and the caller runs it again in a later trial. Only running a script shows whether it flushes, so a script or
//! a transaction is undone afterwards. The trial also defers a bulk removal (`Keyspace::is_bulk_removal`), which the caller
//! then logs without a trial.

use std::ops::Range;
use std::sync::Arc;

use super::dispatch::run_or_reply_error;
use super::once::Once;
use super::outcome::{OutcomeWriter, PART_BYTES};
use super::savepoint::Savepoint;
use super::scripts::{Host, Program, run_program};
use super::transactions;
use super::waiting::{Scope, may_end_waits};
use crate::channels::ChannelKind;
use crate::class::Class;
use crate::database::{split_prefix, with_prefix};
use crate::errors::Error;
use crate::keyspace::Keyspace;
use crate::keyspace::commands::expiry::FarExpiry;
use crate::keyspace::commands::streams::entries::ExactTrim;
use crate::keyspace::limits::{CommandResult, MAX_VALUE_BYTES};
use crate::keyspace::room::COPIES_OF_A_WRITE;
use crate::keyspace::storage::clock::Clock;
use crate::keyspace::storage::known_scripts::Origin;
use crate::keyspace::storage::tokens;
use crate::marks::{Mark, Ticket};
use crate::op::Op;
use crate::reply::{Protocol, Reply, Shape};
use crate::request_limits::{
    ALWAYS_ALLOWED_BYTES, DiskRoom, Guard, KeyCapacity, LONG_ALLOCATION_BYTES, Limit, Threshold,
};
use crate::rights::Requester;
use crate::script;
use crate::specs::{FORGET_SCRIPTS, KEEP_SCRIPT, KEEP_TOKEN};
use crate::table::{Kind, Spec, look_up};

/// The memory that a request which moves data may add although memory is full. A job that leaves its queue needs a new
/// key, or a few fields.
const MOVING_BYTES: usize = 1 << 10;
/// The largest buffer for a forwarded request's reply that is kept for the next one.
const MAX_SPARE_BYTES: usize = 16 << 10;

/// A log entry that is not applied yet: the clock that it sets, and its writes.
pub(crate) type InFlight<'w> = (Clock, &'w [u8]);

impl Keyspace {
    /// Lets `run` try requests as a log entry that sets `clock` would run them. Returns the parts of their outcome, of
    /// `part_bytes` each. Afterwards, the keyspace is as it was before.
    pub fn trial(&mut self, clock: Clock, part_bytes: usize, run: impl FnOnce(&mut Trial<'_>)) -> Vec<Vec<u8>> {
        self.trial_after(&[], clock, part_bytes, run)
    }

    /// Like [`trial`](Self::trial), on top of the `earlier` entries, which are undone with it.
    pub fn trial_after(
        &mut self,
        earlier: &[InFlight<'_>],
        clock: Clock,
        part_bytes: usize,
        run: impl FnOnce(&mut Trial<'_>),
    ) -> Vec<Vec<u8>> {
        let committed = self.save();
        earlier.iter().for_each(|(clock, writes)| self.redo(*clock, writes));
        self.set_clock(clock);
        let mut trial = Trial::new(self, part_bytes);
        trial.base = Some(Base { committed: &committed, earlier, clock });
        run(&mut trial);
        let parts = trial.outcome.into_parts();
        self.restore(committed);
        parts
    }

    /// Runs a request under the limits, and keeps its changes. This is for a keyspace that has no log.
    pub(super) fn run_unlogged(&mut self, spec: &Spec, args: &[&[u8]], reply: &mut Reply) {
        Trial::new(self, PART_BYTES).request(spec, args, reply);
        self.expire_tokens(0);
    }
}

/// What the present request has done so far.
#[derive(Clone, Copy, Debug, Default)]
struct Usage {
    /// The memory of all keys before the request.
    key_bytes_before: usize,
    /// [`Keyspace::key_footprint`] before the request.
    memory_before: usize,
    /// [`Keyspace::token_memory`] before the request. Its own tokens must not make it fail.
    token_memory: usize,
    /// The size of all tokens before the request.
    token_bytes_before: usize,
    /// [`Keyspace::bytes`] before the request.
    bytes_before: usize,
    /// The length of the outcome before the request.
    outcome_before: usize,
    /// Whether it has run a command that Redis refuses when memory is full.
    has_added: bool,
    /// Whether any command has made a key smaller, or removed one.
    has_freed: bool,
    /// The size of its messages. A member with subscribers copies them all before it delivers the first.
    published_bytes: usize,
    /// The growth of the keys beyond the length of the commands. It counts three times, because short keys and elements take
    /// that much more memory than their sizes say.
    structure_bytes: usize,
}

/// What a trial has started from. With it, a request can be undone without a savepoint of its own, which would copy a hot
/// collection for each request.
#[derive(Debug)]
struct Base<'k> {
    committed: &'k Savepoint,
    earlier: &'k [InFlight<'k>],
    clock: Clock,
}

/// A running trial. See the module's documentation.
#[derive(Debug)]
pub struct Trial<'k> {
    keyspace: &'k mut Keyspace,
    /// `None` if each request that may reach a limit gets a savepoint.
    base: Option<Base<'k>>,
    outcome: OutcomeWriter,
    usage: Usage,
    /// Whether to refuse requests that need disk space.
    pub lacks_disk: bool,
    /// The disk space for all requests of the trial.
    pub disk_room: DiskRoom,
    /// How large the keys may become, so that a majority of the voters holds them.
    pub majority_capacity: KeyCapacity,
    /// Whether flushes after other writes, and bulk removals, are deferred. The caller must then ask
    /// [`take_is_deferred`](Self::take_is_deferred) after each request.
    pub may_defer: bool,
    /// Whether any write has run.
    has_written: bool,
    /// Whether the present request is deferred if it flushes.
    follows_writes: bool,
    is_deferred: bool,
    /// The keyspace's size before the first request.
    bytes_at_start: usize,
    /// Whether the present request is a forwarded one whose reply will be added to the outcome.
    logs_reply: bool,
    /// Who has sent the present request.
    requester: Option<Arc<Requester>>,
    spare_reply: Vec<u8>,
    may_end_waits: bool,
}

impl Trial<'_> {
    fn new(keyspace: &mut Keyspace, part_bytes: usize) -> Trial<'_> {
        Trial {
            bytes_at_start: keyspace.bytes(),
            keyspace,
            base: None,
            outcome: OutcomeWriter::new(part_bytes),
            usage: Usage::default(),
            lacks_disk: false,
            logs_reply: false,
            requester: None,
            spare_reply: Vec::new(),
            may_end_waits: false,
            disk_room: DiskRoom::UNLIMITED,
            majority_capacity: KeyCapacity::UNLIMITED,
            may_defer: false,
            has_written: false,
            follows_writes: false,
            is_deferred: false,
        }
    }

    /// The keyspace with the changes of all requests so far.
    pub fn keyspace(&self) -> &Keyspace {
        self.keyspace
    }

    /// The length of the outcome so far, in bytes.
    pub fn outcome_bytes(&self) -> usize {
        self.outcome.len()
    }

    /// A copy of the outcome so far.
    pub(super) fn outcome_so_far(&self) -> Vec<u8> {
        self.outcome.to_vec()
    }

    /// Whether the last request was deferred. Its reply must then be discarded.
    pub fn take_is_deferred(&mut self) -> bool {
        std::mem::take(&mut self.is_deferred)
    }

    /// Passes the [keys that have changed](Keyspace::changed_keys) since the last call to `take`, if any of the writes
    /// may have ended a wait.
    pub fn take_changed_keys(&mut self, take: impl FnOnce(&mut dyn Iterator<Item = Option<Scope>>)) {
        if std::mem::take(&mut self.may_end_waits) {
            take(&mut self.keyspace.changed_keys());
        }
        self.keyspace.forget_changed_keys();
    }

    /// Adds a mark to the outcome.
    pub fn mark(&mut self, mark: Mark<'_>) {
        mark.encode(|words| self.outcome.push(words));
    }

    /// Lets `run` run a request that the leader answers itself. Returns where its writes are in the outcome. If it has
    /// any, a mark separates them from those of the previous request.
    pub fn direct(&mut self, run: impl FnOnce(&mut Self)) -> Range<usize> {
        let unmarked = self.outcome.len();
        self.mark(Mark::Boundary);
        let start = self.outcome.len();
        run(self);
        if self.outcome.len() > start {
            return start..self.outcome.len();
        }
        self.outcome.truncate(unmarked);
        unmarked..unmarked
    }

    #[cfg(test)]
    pub(crate) fn forwarded(&mut self, ticket: Ticket, spec: &Spec, args: &[&[u8]], protocol: Protocol) {
        self.forwarded_as(None, ticket, spec, args, protocol);
    }

    /// Runs a [request](Self::request) that its origin answers when it applies the outcome. If the outcome has anything
    /// but the request itself, the origin cannot compute the reply, so the outcome gets that too.
    /// Scripts have the rights of `requester`.
    pub fn forwarded_as(
        &mut self,
        requester: Option<Arc<Requester>>,
        ticket: Ticket,
        spec: &Spec,
        args: &[&[u8]],
        protocol: Protocol,
    ) {
        let is_rewritten = spec.class(args).is_expensive() || matches!(spec.op, Op::Exec | Op::Once);
        let start = self.outcome.len();
        self.mark(if is_rewritten { Mark::Outcome(ticket) } else { Mark::Forwarded { first: ticket, count: 1 } });
        let (marked, mut reply) = (self.outcome.len(), std::mem::take(&mut self.spare_reply));
        self.logs_reply = is_rewritten;
        self.request_as(requester, spec, args, &mut Reply::new(protocol, &mut reply));
        self.logs_reply = false;
        let has_no_effect = self.outcome.len() == marked;
        if has_no_effect {
            self.outcome.truncate(start);
        }
        if (is_rewritten || has_no_effect) && !self.is_deferred {
            self.mark(Mark::Reply(ticket, &reply));
        }
        if reply.capacity() <= MAX_SPARE_BYTES {
            reply.clear();
            self.spare_reply = reply;
        }
    }

    /// Runs a client's request. If it reaches a limit, it changes nothing, and its reply is an error.
    pub fn request(&mut self, spec: &Spec, args: &[&[u8]], reply: &mut Reply) {
        self.request_as(None, spec, args, reply);
    }

    /// Like [`request`](Self::request). Scripts have the rights of `requester`.
    pub fn request_as(&mut self, requester: Option<Arc<Requester>>, spec: &Spec, args: &[&[u8]], reply: &mut Reply) {
        self.requester = requester;
        self.follows_writes = self.may_defer && self.has_written;
        let class = spec.class(args);
        self.is_deferred = self.follows_writes && class == Class::Flush
            || self.may_defer && self.keyspace.is_bulk_removal(spec, args) && self.disk_room.is_ample_for_request(args);
        if self.is_deferred {
            return;
        }
        let is_full = (self.keyspace.local.limits.max_memory).is_some_and(|max| self.keyspace.used_memory() > max);
        let is_expensive = class.is_expensive() || spec.is_short_transaction();
        if class == Class::Read {
            return self.keyspace.read_as(self.requester(), spec, args, self.keyspace.time_ms(), reply);
        }
        // A plain write may take the keys beyond the limit, as in Redis. Its own size bounds the excess.
        let may_fill_disk_or_process = || {
            let room = self.disk_room_after(self.outcome.len(), self.keyspace.bytes());
            let bytes = args.iter().map(|arg| arg.len() + 1).sum::<usize>() + super::padding_bytes(spec, args);
            let growth = bytes + self.keyspace.claimed_bytes(spec, args);
            !room.is_ample_for(bytes)
                || !self.keyspace.has_room_to_grow(growth)
                || !self.majority_capacity.has_room_to_grow(self.keyspace, growth)
                || class == Class::PopWithCount && !self.keyspace.has_room_to_take_all()
        };
        let may_lack_space = (is_full || self.lacks_disk) && spec.may_add(args) || is_full && spec.may_name_key(args);
        if !(is_expensive || may_lack_space || may_fill_disk_or_process()) {
            return self.run(spec, args, reply);
        }
        self.usage = Usage {
            key_bytes_before: self.keyspace.key_bytes(),
            memory_before: self.keyspace.key_footprint(),
            token_memory: self.keyspace.token_memory(),
            token_bytes_before: self.keyspace.replicated.tokens.bytes(),
            bytes_before: self.keyspace.bytes(),
            outcome_before: self.outcome.len(),
            ..Usage::default()
        };
        let needs_savepoint = self.base.is_none() || is_full || self.lacks_disk;
        let (savepoint, start) = (needs_savepoint.then(|| self.keyspace.save()), reply.position());
        reply.guard = Some(Guard::new(&self.keyspace.local.limits));
        self.run(spec, args, reply);
        let guard = reply.guard.take().expect("the guard was set above");
        self.keyspace.note_limit(&guard);
        let reply_bytes = if self.logs_reply { reply.position() - start } else { 0 };
        let limit = guard.reached().or_else(|| self.lacking_space(reply_bytes));
        if limit.is_none() && !self.is_deferred {
            if savepoint.is_some() {
                self.keyspace.replicated.databases.keep_journal();
            }
            return;
        }
        self.outcome.truncate(self.usage.outcome_before);
        match savepoint {
            Some(savepoint) => self.keyspace.restore(savepoint),
            None => self.start_again(),
        }
        // A request that has reached a limit has not flushed, and would only reach the limit again.
        self.is_deferred = limit.is_none();
        let Some(limit) = limit else { return };
        // A transaction ends its watches, whatever its result.
        if let (Op::Exec, [_, _, watches]) = (spec.op, split_prefix(args).1) {
            self.log_quietly(spec, &[b"exec", b"", watches]);
        }
        reply.truncate(start);
        reply.error(&match limit {
            Limit::KeyMemory if !is_expensive => Error::MEMORY_FULL,
            Limit::Disk if !is_expensive => Error::DISK_FULL,
            _ => guard.limits().error(limit),
        });
    }

    /// Undoes all changes, and repeats those in the outcome. Later requests get savepoints, so a trial does this only once.
    fn start_again(&mut self) {
        let Base { committed, earlier, clock } = self.base.take().expect("the request had no savepoint");
        self.keyspace.return_to(committed);
        earlier.iter().for_each(|(clock, writes)| self.keyspace.redo(*clock, writes));
        self.keyspace.redo(clock, &self.outcome.to_vec());
    }

    /// The disk space that is left once the outcome has `logged` bytes, and the keyspace has a size of `bytes`.
    fn disk_room_after(&self, logged: usize, bytes: usize) -> DiskRoom {
        let added = bytes.saturating_sub(self.bytes_at_start);
        self.disk_room.without(added + added.max(logged))
    }

    /// Decides whether there is space to keep the changes of the request that has just run. If not, returns the limit.
    /// `reply_bytes` are logged as well.
    fn lacking_space(&self, reply_bytes: usize) -> Option<Limit> {
        let usage = self.usage;
        let added = self.keyspace.key_bytes().saturating_sub(usage.key_bytes_before);
        let logged = self.outcome.len() - usage.outcome_before + reply_bytes;
        if logged > self.keyspace.local.limits.outcome_bytes {
            return Some(Limit::Outcome);
        }
        if self.lacks_disk && usage.has_added && (added > 0 || logged > PART_BYTES) {
            return Some(Limit::Disk);
        }
        let mut room = self.disk_room_after(usage.outcome_before, usage.bytes_before);
        let sizes = [usage.bytes_before, self.keyspace.bytes()];
        // No client can free tokens, so they must not take the room for the next snapshot.
        let token_bytes = self.keyspace.replicated.tokens.bytes();
        if token_bytes > usage.token_bytes_before.max(room.token_bytes) && sizes[1] > sizes[0] {
            room.small_bytes = 0;
        }
        if !room.fits(logged, sizes, usage.has_added && added > 0) {
            return Some(Limit::Disk);
        }
        self.lacking_memory(logged)
    }

    /// Decides whether there is memory to keep the changes of the request that has just run, and logs `logged` bytes.
    fn lacking_memory(&self, logged: usize) -> Option<Limit> {
        let (usage, limits, used) = (self.usage, &self.keyspace.local.limits, self.keyspace.key_footprint());
        let added = used.saturating_sub(usage.memory_before);
        // Emptying a full queue takes a little memory first: to move a job, or to note its delivery.
        let may_exceed = !usage.has_added || usage.has_freed && added <= MOVING_BYTES;
        let ceiling = |max: usize| match may_exceed {
            // Tokens do not count here: no client can free them, and emptying the queue may add more.
            true => max.saturating_add(max.max(MAX_VALUE_BYTES)),
            false => max.saturating_sub(usage.token_memory),
        };
        if added > 0 && limits.max_memory.is_some_and(|max| used > ceiling(max)) {
            return Some(Limit::KeyMemory);
        }
        // This size includes tokens, scripts and libraries.
        let has_grown = self.keyspace.bytes() > usage.bytes_before;
        let threshold = match added {
            1.. if !may_exceed => Threshold::Adding,
            ..=MOVING_BYTES => Threshold::Last,
            _ => Threshold::Claiming,
        };
        // The process has the new data now, so its measured size includes them.
        if has_grown && !limits.has_room_before(threshold, 0) {
            return Some(Limit::ProcessMemory);
        }
        // A follower holds the whole outcome while it applies it, and may take more for the keys than is counted.
        let needed = self.keyspace.used_memory() + added + added.max(logged);
        let matters = has_grown || logged > ALWAYS_ALLOWED_BYTES;
        (matters && !self.majority_capacity.holds(threshold, needed)).then_some(Limit::MajorityMemory)
    }

    /// Runs a request, or a command in a transaction or a script.
    fn run(&mut self, spec: &Spec, prefixed: &[&[u8]], reply: &mut Reply) {
        let (database, args) = split_prefix(prefixed);
        self.is_deferred |= self.follows_writes && (spec.is_flush() || spec.op == Op::FunctionFlush);
        let command = |reply: &mut Reply| match spec.op {
            Op::Eval | Op::Evalsha | Op::Fcall => self.eval(database, spec, args, reply),
            Op::Once => self.once(database, args, reply),
            Op::Exec if spec.kind == Kind::Write => self.exec(spec, args, reply),
            Op::Script => self.script(args, reply),
            _ if spec.changes_libraries() => self.change_libraries(spec, args, reply),
            _ if spec.kind == Kind::Write => self.write(spec, prefixed, reply),
            _ => {
                self.keyspace.run_read(self.requester(), spec, prefixed, self.keyspace.time_ms(), reply);
                Ok(())
            }
        };
        run_or_reply_error(command, reply);
    }

    /// Runs a write command under the request's limits.
    fn write(&mut self, spec: &Spec, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
        if spec.is_flush() && self.keyspace.local.refuses_flushes {
            return Err(Error::FLUSH_REFUSED);
        }
        // The origin of a forwarded request logs this when it applies the outcome.
        if spec.is_flush()
            && !self.logs_reply
            && !self.is_deferred
            && let Some(requester) = &self.requester
        {
            self.keyspace.local.statistics.audit().note_flush(requester, spec);
        }
        // Check before the command as well, because its arguments may be far too large.
        let length = args.iter().map(|arg| arg.len()).sum();
        self.check_memory(length, reply)?;
        let padding = super::padding_bytes(spec, args);
        if let Some(guard) = reply.guard.as_ref().filter(|_| spec.may_add(args)) {
            // A short write may belong to a worker's request. `lacking_memory` decides that at the end.
            let bytes = COPIES_OF_A_WRITE * length + padding;
            let threshold = if bytes < LONG_ALLOCATION_BYTES { Threshold::Last } else { Threshold::Adding };
            guard.check(Limit::ProcessMemory, !guard.limits().has_room_before(threshold, bytes))?;
        }
        let (freed, before) = (self.keyspace.replicated.databases.shrinks(), self.keyspace.key_bytes());
        // A plain write gives the same result whether or not it shares a trial with others.
        if let Some(exact) =
            reply.guard.as_ref().and_then(|_| ExactTrim::of(&self.keyspace.replicated.databases, spec, args))
        {
            self.log(spec, &exact.args(), reply);
        } else if let Some(far) = FarExpiry::of(spec, split_prefix(args).1)
            && let Some((at, time)) = far.shortened(args, self.keyspace.clock())
        {
            self.log(spec, &[&args[..at], &[time.as_bytes()], &args[at + 1..]].concat(), reply);
        } else {
            self.log(spec, args, reply);
        }
        let payload = length + padding;
        self.usage.structure_bytes += self.keyspace.key_bytes().saturating_sub(before + payload);
        self.usage.has_added |= reply.guard.is_some() && spec.may_add(args);
        self.usage.has_freed |= self.keyspace.replicated.databases.shrinks() != freed;
        self.check_memory(0, reply)
    }

    /// Fails if the request has used up its memory, or would do so by logging `more_bytes`.
    fn check_memory(&self, more_bytes: usize, reply: &Reply) -> CommandResult {
        let Some(guard) = &reply.guard else {
            return Ok(());
        };
        let logged = self.outcome.len() - self.usage.outcome_before + more_bytes;
        guard.check(Limit::Outcome, logged > guard.limits().outcome_bytes)?;
        let is_over = self.held_bytes() + more_bytes > guard.limits().working_bytes();
        guard.check(Limit::WorkingMemory, is_over)?;
        guard.note_write();
        // The messages are copied when the outcome is applied.
        guard.check_room(more_bytes + self.usage.published_bytes)
    }

    /// Runs a write, and adds it to the outcome.
    fn log(&mut self, spec: &Spec, args: &[&[u8]], reply: &mut Reply) {
        self.outcome.push(args);
        self.has_written = true;
        self.may_end_waits |= may_end_waits(spec);
        match (spec.op, split_prefix(args).1) {
            // Subscribers get the message when the entry is applied.
            (Op::Publish | Op::Spublish, [_, channel, text]) if channel.len().max(text.len()) <= MAX_VALUE_BYTES => {
                self.usage.published_bytes += args.iter().map(|arg| arg.len()).sum::<usize>();
                self.keyspace.begin_write(split_prefix(args).0);
                let (channels, kind) = (self.keyspace.channels(), ChannelKind::named_by(spec.op));
                reply.count(match self.logs_reply {
                    true => channels.receivers_anywhere(kind, channel),
                    false => channels.receivers_of(kind, channel).count(),
                });
            }
            _ => self.keyspace.write_as_logged(spec, args, reply),
        }
    }

    /// Like [`log`](Self::log), but returns the reply instead of passing it on.
    pub(super) fn log_quietly(&mut self, spec: &Spec, args: &[&[u8]]) -> Vec<u8> {
        let mut bytes = Vec::new();
        self.log(spec, args, &mut Reply::new(Protocol::Resp3, &mut bytes));
        bytes
    }

    fn exec(&mut self, spec: &Spec, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
        // A transaction without commands ends the watches. Its reply is null if a watched key has changed.
        if let [_, _, watches] = args
            && Shape::of(&self.log_quietly(spec, &[b"exec", b"", watches])) != Shape::Array
        {
            reply.null_array();
            return Ok(());
        }
        let statistics = self.keyspace.local.statistics.clone();
        transactions::run(args, &statistics, reply, |spec, args, reply| self.run(spec, args, reply))
    }

    fn once(&mut self, database: usize, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
        let Some(Once { token, spec, args, fingerprint }) = self.keyspace.begin_once(database, args, reply)? else {
            return Ok(());
        };
        // After `NOSCRIPT`, the client sends the text with the same token. That must not count as a repetition.
        // Nor must an `FCALL` after the client has loaded a missing function.
        if matches!(spec.op, Op::Evalsha | Op::Fcall) {
            self.keyspace.program_named(spec, args[1])?;
        }
        let mut bytes = Vec::new();
        let mut first = Reply::for_storage(&mut bytes);
        first.guard = reply.guard.take();
        let args = with_prefix(database, args);
        self.run(spec, &args, &mut first);
        reply.guard = first.guard.take();
        let (name, kept) = (KEEP_TOKEN.name.as_bytes(), tokens::storable(&bytes));
        match fingerprint {
            Some(fingerprint) => self.outcome.push(&[name, token, kept, &fingerprint.encode()]),
            None => self.outcome.push(&[name, token, kept]),
        }
        self.keyspace.keep_token(token, fingerprint, kept);
        reply.replay(&bytes);
        Ok(())
    }

    fn eval(&mut self, database: usize, spec: &Spec, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
        spec.check_arity(args)?;
        let program = self.keyspace.program_named(spec, args[1])?;
        let outcome = run_program(self, &program, database, args, false, reply);
        if let Program::Script(sha1, text) = program
            && (outcome.is_ok() || !self.keyspace.forget_if_invalid(&sha1, &text, reply))
        {
            self.keep_script(&sha1, &text, Origin::Eval);
        }
        outcome
    }

    /// Runs `SCRIPT LOAD`, `FLUSH` or `EXISTS`, and lets the other members know of the change.
    fn script(&mut self, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
        self.keyspace.answer_script(args, reply)?;
        match look_up(args)?.op {
            Op::ScriptLoad => {
                let sha1 = script::sha1(args[2]);
                self.keep_script(&sha1, args[2], Origin::Load);
            }
            Op::ScriptFlush => {
                self.log_quietly(&FORGET_SCRIPTS, &[FORGET_SCRIPTS.name.as_bytes()]);
            }
            _ => {}
        }
        Ok(())
    }

    fn keep_script(&mut self, sha1: &str, text: &[u8], origin: Origin) {
        if !self.keyspace.replicated.scripts.has(sha1, origin) && text.len() <= MAX_VALUE_BYTES {
            let args = [KEEP_SCRIPT.name.as_bytes(), origin.name(), text];
            self.log_quietly(&KEEP_SCRIPT, &args);
        }
    }
}

impl Host for Trial<'_> {
    fn keyspace(&self) -> &Keyspace {
        self.keyspace
    }

    fn requester(&self) -> Option<&Requester> {
        self.requester.as_deref()
    }

    fn now_ms(&self) -> u64 {
        self.keyspace.time_ms()
    }

    fn call(&mut self, spec: &Spec, args: &[&[u8]], reply: &mut Reply) {
        self.run(spec, args, reply);
    }

    fn held_bytes(&self) -> usize {
        let added = (self.keyspace.key_bytes()).saturating_sub(self.usage.key_bytes_before);
        added + 2 * added.min(self.usage.structure_bytes) + self.usage.published_bytes + self.outcome.len()
            - self.usage.outcome_before
    }
}
