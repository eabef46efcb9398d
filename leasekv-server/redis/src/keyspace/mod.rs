//! The keyspace, and the commands that read and write it.
//!
//! The keyspace changes only through log entries, and their timestamps are its only clock. So all members have the same
//! keyspace after the same entry. A key expires when an entry's timestamp reaches the key's expiry time.
//!
//! | module | contents |
//! | --- | --- |
//! | `limits` | the limits for keys, values and replies |
//! | `storage` | the replicated state, and its snapshots |
//! | `local` | the state that is this member's own |
//! | `moment` | the time and the random numbers of a single request |
//! | `room` | decides whether the process has the memory for plain writes |
//! | `capacity` | what to do when the process can hardly hold the keys |
//! | `reclaiming` | frees the keys of dropped copies, and defragments the heap |
//! | `observing` | records changed keys and the calls of scripts, on request |
//! | `commands` | what each command does to a database |
//! | `execution` | runs requests: single commands, transactions, scripts and trials |
//! | `export` | writes a copy of the keys as the requests that restore them |
//! | `digest` | hashes the keys of a copy |

mod capacity;
pub(super) mod commands;
#[cfg(test)]
mod dialogue_tests;
mod digest;
mod execution;
mod export;
#[cfg(test)]
mod field_tests;
pub(crate) mod limits;
mod local;
mod moment;
pub mod observing;
#[cfg(test)]
mod packing_tests;
mod reclaiming;
pub(crate) mod room;
#[cfg(test)]
mod size_tests;
mod storage;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod token_tests;

pub use capacity::Shortage;
pub use clock::Clock;
pub(crate) use commands::streams;
pub use digest::DigestedKey;
pub use execution::attempt::GiveUp;
pub use execution::padding_bytes;
pub use execution::prefetch::PREFETCHED_REQUESTS;
pub use execution::returns;
pub use execution::savepoint::any_write;
pub use execution::sizes::Estimate;
pub use execution::{outcome, trial, waiting};
pub use frozen::Frozen;
pub(crate) use limits::MAX_TOKEN_BYTES;
pub use limits::MAX_VALUE_BYTES;
pub use room::COPIES_OF_A_WRITE;
pub(crate) use storage::frozen;
pub use storage::{clock, events};

use std::sync::atomic::AtomicU64;
use std::sync::{Arc, MutexGuard, PoisonError};

use limits::CommandResult;
use local::Local;
use moment::Moment;
use outcome::Part;
use storage::Replicated;
use storage::items::Items;

use super::channels::Channels;
use super::reply::Reply;
use super::request_limits::{ProcessMemory, RequestLimits};
use super::script::cache::ScriptCache;
use crate::rope::garbage::Garbage;

/// Each time a log entry sets the clock, at most this many expired keys are removed from each database.
const MAX_EXPIRED_PER_ENTRY: usize = 1000;
/// From log version 5 on, this limit for all databases together applies instead.
const MAX_EXPIRED_IN_ALL: usize = 4000;
/// From log version 7 on, fields of hashes have this limit of their own, so neither keys nor fields wait for the others.
///
/// An entry frees one more field for each TTL that it sets. Until all expired fields of a hash are freed, they count in
/// `MEMORY USAGE`, and `HRANDFIELD` visits the whole hash. Freeing fields takes several times as long as freeing as
/// many keys, unless all fields of the hash have expired.
const MAX_EXPIRED_FIELDS: usize = 250;
/// An entry forgets at most this many tokens of `ONCE`, besides a few for each token that it adds.
const MAX_EXPIRED_TOKENS: usize = 4000;
/// An idle leader appends an entry for old tokens only at multiples of this time. No client waits for that.
const TOKEN_CLEANUP_INTERVAL_MS: u64 = 1000;
/// The steps in which [`Keyspace::free_some`] and [`Frozen::free_some`] free garbage.
const FREED_AT_ONCE: usize = 64;

/// The handler of a read command. It gets the selected database and the request, whose arity is already checked.
pub(super) type ReadHandler = fn(&Items, &[&[u8]], &mut Reply) -> CommandResult;
/// The handler of a read command whose reply depends on the time or on random numbers.
pub(super) type MomentaryHandler = fn(&Items, &[&[u8]], Moment, &mut Reply) -> CommandResult;
/// The handler of a write command. Its changes must depend only on the database and the request. In particular, they
/// must be the same for RESP2 and RESP3 clients.
pub(super) type WriteHandler = fn(&mut Items, &[&[u8]], &mut Reply) -> CommandResult;

/// The keys of all databases, with their values.
///
/// The keyspace does not track which database a client has selected. Instead, the server prefixes each request with the
/// [database](super::database) number, as in `#1 SET key value`. Database 0 needs no prefix.
#[derive(Debug)]
pub struct Keyspace {
    replicated: Replicated,
    local: Local,
    /// A counter that RANDOMKEY increments and hashes to get a random number, in log versions up to 4.
    ///
    /// Reads advance the counter only on the member that serves them. So each write resets it to a value that is the
    /// same on all members, and a replicated script or transaction that calls RANDOMKEY gets the same key everywhere.
    randomkey_counter: AtomicU64,
    /// The number of writes run so far in the current log entry. Each entry resets it, so snapshots do not need it.
    writes_in_entry: u64,
}

impl Keyspace {
    /// Creates an empty keyspace. `seed` must be the same on all members of a cluster, because the order of keys and
    /// the cursors of SCAN depend on it. It should be hard to guess, because a client that knows it can slow the server
    /// down with colliding keys.
    pub fn new(seed: u64) -> Keyspace {
        Keyspace {
            replicated: Replicated::new(seed),
            local: Local::default(),
            randomkey_counter: AtomicU64::new(0),
            writes_in_entry: 0,
        }
    }

    /// Creates an empty keyspace with all commands enabled, for use without a Raft log. A keyspace from
    /// [`new`](Self::new) rejects newer commands until a log entry enables them.
    pub fn latest(seed: u64) -> Keyspace {
        let mut keyspace = Keyspace::new(seed);
        keyspace.replicated.databases.get_mut(0).clock.upgrade_to(clock::LATEST_VERSION);
        keyspace
    }

    /// The seed for the hashes of keys.
    pub fn seed(&self) -> u64 {
        self.replicated.databases.seed()
    }

    /// The keyspace's current time in milliseconds, which decides when keys expire. Only log entries advance it, and it
    /// never decreases.
    pub fn time_ms(&self) -> u64 {
        self.clock().ms
    }

    /// Returns the clock that decides when keys expire. Only log entries advance it.
    pub fn clock(&self) -> Clock {
        self.replicated.databases.clock()
    }

    /// Sets the clock that decides when keys expire. The time must not go back. Also removes a limited number of
    /// expired keys, the earliest first. Use [`Keyspace::next_expiry_ms`] to find out whether any expired keys remain.
    pub fn set_clock(&mut self, clock: Clock) {
        self.writes_in_entry = 0;
        let (mut left, mut fields_left) = (MAX_EXPIRED_IN_ALL, MAX_EXPIRED_FIELDS);
        let version = clock.log_version();
        if version.has_lasting_tokens() && !self.clock().log_version().has_lasting_tokens() {
            self.replicated.tokens.note_upgrade(clock.ms());
        }
        self.change(|keyspace| {
            for items in keyspace.replicated.databases.all_mut() {
                items.clock = clock;
                items.activity.changed.clear();
                if version.has_keys_before_fields() {
                    left -= items.clean_up_keys(left);
                    fields_left -= items.clean_up_fields(fields_left);
                } else if version.has_shared_expiry_limit() {
                    left -= items.clean_up(left);
                } else {
                    items.clean_up(MAX_EXPIRED_PER_ENTRY);
                }
                keyspace.local.statistics.expired_fields.add(std::mem::take(&mut items.activity.expired_fields));
            }
        });
        self.expire_tokens(MAX_EXPIRED_TOKENS);
        self.publish_events();
    }

    /// Calls `change`, and keeps what it deletes as garbage. Then frees as much garbage as it has added to the keys. So
    /// keys and garbage together never take more memory than the keys once did alone.
    ///
    /// A trial leaves no garbage: its journal holds the old data, and freeing the new data is less work than creating it.
    fn change(&mut self, change: impl FnOnce(&mut Keyspace)) {
        if self.replicated.databases.has_journal() {
            return change(self);
        }
        let held = self.key_footprint() + self.local.garbage.bytes();
        let ((), deleted) = Garbage::collect(|| change(self));
        if !(deleted.is_empty() && self.local.garbage.is_empty()) {
            self.local.garbage.append(deleted);
            self.local.garbage.free_down_to(held.saturating_sub(self.key_footprint()));
        }
    }

    /// Whether [`free_some`](Self::free_some) has work.
    pub fn has_garbage(&self) -> bool {
        !self.local.garbage.is_empty() || self.local.reclaiming.has_work()
    }

    /// Frees a little of the memory of deleted data, or takes a step of defragmenting.
    pub fn free_some(&mut self) {
        let Local { garbage, reclaiming, .. } = &mut self.local;
        if garbage.is_empty() && reclaiming.has_work() {
            garbage.append(Garbage::collect(|| reclaiming.advance(&mut self.replicated.databases)).1);
        }
        garbage.free_some(FREED_AT_ONCE);
    }

    /// Begins to defragment if the process, of which `resident_bytes` are in RAM, has become too large for the keys.
    pub fn note_resident_bytes(&mut self, resident_bytes: u64) {
        self.local.reclaiming.note_sizes(resident_bytes, self.key_footprint() + self.token_memory());
    }

    /// Advances the keyspace's time to `at_ms`, unless it is already later. Also removes a limited number of expired
    /// keys.
    pub fn set_time(&mut self, at_ms: u64) {
        let mut clock = self.clock();
        clock.advance_to(at_ms);
        self.set_clock(clock);
    }

    #[cfg(test)]
    pub(crate) fn prefetch<'k>(&self, database: usize, keys: impl Iterator<Item = &'k [u8]>) {
        self.replicated.databases.get(database).prefetch(keys);
    }

    /// Whether a stored field of any hash has a deadline.
    pub fn has_field_ttls(&self) -> bool {
        self.replicated.databases.all().any(|(_, items)| items.expiring_hashes() > 0)
    }

    /// Returns the earliest expiry time of any stored key or field, in milliseconds on the keyspace's clock.
    ///
    /// Expired keys are removed only when a log entry is applied, and only a limited number per entry. So as long as
    /// the returned time is in the past, another entry is needed.
    pub fn next_expiry_ms(&self) -> Option<u64> {
        let expiries = self.replicated.databases.all().filter_map(|(_, items)| items.next_expiry_ms());
        expiries.min()
    }

    fn has_expired_by(&self, now_ms: u64) -> bool {
        self.next_expiry_ms().is_some_and(|expiry_ms| expiry_ms <= now_ms)
    }

    /// Like [`next_expiry_ms`](Self::next_expiry_ms), but also for the tokens of `ONCE`.
    pub fn next_cleanup_ms(&self) -> Option<u64> {
        let tokens = self.replicated.tokens.next_expiry_ms();
        let tokens = tokens.and_then(|expiry_ms| expiry_ms.checked_next_multiple_of(TOKEN_CLEANUP_INTERVAL_MS));
        self.next_expiry_ms().into_iter().chain(tokens).min()
    }

    /// The number of tokens that `ONCE` remembers.
    pub fn token_count(&self) -> usize {
        self.replicated.tokens.list().len()
    }

    /// The number of keys, including expired ones that are not removed yet.
    pub fn len(&self) -> usize {
        self.replicated.databases.len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The [nominal size](Self::key_bytes) of the keyspace, with tokens, scripts and libraries. It includes
    /// [freed](Self::free_keys) keys, because the disk still has those.
    pub fn bytes(&self) -> usize {
        self.key_bytes()
            + self.local.freed_bytes.unwrap_or(0)
            + self.replicated.tokens.bytes()
            + self.replicated.scripts.bytes()
            + self.replicated.libraries.bytes()
    }

    /// The nominal size of the keys and their values, in bytes: the sum of their `MEMORY USAGE`. Collections take less
    /// memory than that.
    pub fn key_bytes(&self) -> usize {
        self.replicated.databases.all().map(|(_, items)| items.size().nominal).sum()
    }

    /// The approximate memory of the keys and their values, in bytes.
    pub fn key_footprint(&self) -> usize {
        self.replicated.databases.all().map(|(_, items)| items.size().footprint).sum()
    }

    /// The memory that `--max-memory` limits. Scripts and libraries have limits of their own.
    pub fn used_memory(&self) -> usize {
        self.key_footprint() + self.token_memory()
    }

    /// The part of the [used memory](Self::used_memory) that is for tokens: what they take beyond 16 MiB.
    pub fn token_memory(&self) -> usize {
        self.replicated.tokens.excess_bytes()
    }

    pub fn limits(&self) -> &RequestLimits {
        &self.local.limits
    }

    /// Sets the limits for reads and for the requests of trials.
    pub fn set_limits(&mut self, limits: RequestLimits) {
        Arc::make_mut(&mut self.local.limits).configured = limits;
    }

    /// Limits requests to the memory that `process` has left. `has_default_max_memory` says that the server has chosen the
    /// limit for the keys, because `--max-memory` was not given.
    pub fn set_process_memory(&mut self, process: Option<Arc<dyn ProcessMemory>>, has_default_max_memory: bool) {
        let limits = Arc::make_mut(&mut self.local.limits);
        (limits.process, limits.has_default_max_memory) = (process, has_default_max_memory);
    }

    /// The limit for the keys, if the operator has set it.
    pub fn given_max_memory(&self) -> Option<usize> {
        self.local.limits.max_memory.filter(|_| !self.local.limits.has_default_max_memory)
    }

    /// Whether some parts of an outcome have arrived, but not the last one.
    pub fn has_parts(&self) -> bool {
        !self.replicated.parts.is_empty()
    }

    /// The parts of an unfinished outcome. Whoever applies log entries maintains them, and snapshots include them.
    pub fn parts_mut(&mut self) -> &mut Vec<Part> {
        &mut self.replicated.parts
    }

    /// The Unix time, in milliseconds, of the first entry with a write or an expiry. Whoever applies entries sets it, and
    /// the data directory takes it.
    pub fn first_change_mut(&mut self) -> &mut Option<u64> {
        &mut self.local.first_change_ms
    }

    /// Locks this member's script cache, which holds the source code of scripts that were run or loaded.
    pub(crate) fn script_cache(&self) -> MutexGuard<'_, ScriptCache> {
        self.local.script_cache.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Locks this member's Pub/Sub subscriptions.
    pub fn channels(&self) -> MutexGuard<'_, Channels> {
        self.local.channels.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Moves the unreplicated state (limits, script cache, subscribers and statistics) over from `before`, the keyspace that this one
    /// replaces.
    pub fn take_local_state(&mut self, before: &mut Keyspace) {
        let expired_keys = before.expired_keys();
        self.local.take_over(&mut before.local, expired_keys);
    }

    /// Returns an immutable copy of the keyspace. This takes the same time for any number of keys, because the copy
    /// shares their data. Later writes copy the parts that they change.
    pub fn freeze(&self) -> Frozen {
        Frozen::new(&self.replicated, self.local.reclaiming.owner(false))
    }

    /// Like [`freeze`](Self::freeze), for a copy that another thread drops. [`free_some`](Self::free_some) then frees its
    /// keys, because the allocator would keep what that thread frees in this thread's pages.
    pub fn lend(&self) -> Frozen {
        assert!(!self.has_freed_keys(), "a backup or a checkpoint of freed keys would be empty");
        Frozen::new(&self.replicated, self.local.reclaiming.owner(true))
    }

    /// Loads `chunk`, the next chunk of a snapshot. Start with a new keyspace, and pass all chunks in order.
    ///
    /// # Errors
    /// If the chunk is invalid. The keyspace is then incomplete and must not be used.
    pub fn load_chunk(&mut self, chunk: &[u8]) -> Result<(), String> {
        self.replicated.databases.all_mut().for_each(|items| items.activity.changed.clear());
        frozen::load_chunk(chunk, &mut self.replicated)
    }
}
