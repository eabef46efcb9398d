//! The member's state machine: applies log entries to the keyspace, and takes snapshots to compact the log.
//!
//! A snapshot is a copy-on-write clone of the keyspace, held in memory. This module does not write it to disk.

use ::log::{Level, info, log};
use smallvec::SmallVec;

use super::batch::{Batch, Record};
use super::raft_keys::RaftKeys;
use crate::redis::budget::Budget;
use crate::redis::database::split_prefix;
use crate::redis::keyspace::PREFETCHED_REQUESTS;
use crate::redis::keyspace::observing::Flush;
use crate::redis::keyspace::outcome::Part;
use crate::redis::packed::{is_whole, unpack_with};
use crate::redis::{Frozen, Keyspace, Reply, Spec, find_write};
use leasekv::consensus::{Compactor, Consensus, Index, Time};
use leasekv::stored::codec;
use leasekv::stored::opening::Recoverable;

/// The in-memory log may grow to the keyspace's size divided by this, even if that exceeds `log_bytes`. A large
/// snapshot takes long to send. So the larger the keyspace, the further a follower may fall behind before it needs a
/// snapshot. A single server divides `log_bytes` by this instead.
const LOG_SIZE_DIVISOR: usize = 16;
/// As long as the keyspace has never exceeded this size, its snapshots are too small to be worth freeing early.
const SMALL_KEYSPACE_BYTES: Budget = Budget { usual: 128 << 10, least: 1 << 10 };

/// A copy of a member's keys as of one log entry. That entry asks all members to keep such a copy, so that `member
/// verify` can compare the copies.
#[derive(Debug)]
pub(crate) struct Checkpoint {
    /// The number that was passed to [`Member::request_checkpoint`](crate::member::Member::request_checkpoint).
    pub id: u64,
    pub index: Index,
    pub keys: Frozen,
}

/// Hooks that are called while an entry is applied, so that this member's clients can be answered. A command produces
/// its reply while it runs, so the hooks run the requests of those clients themselves.
pub(crate) trait ApplyHooks {
    fn begin_entry(&mut self) {}

    /// Runs the requests of the leader's own clients, which are at the beginning of an entry's `writes`. Returns how
    /// many bytes of `writes` it has handled.
    fn run_direct_requests<'r>(&'r mut self, _: &mut Keyspace, _writes: &'r [u8]) -> usize {
        0
    }

    /// Called before each of the remaining writes. Returns `true` if it has handled the write, which is then not run
    /// again.
    fn intercept(&mut self, _: &mut Keyspace, _: &Spec, _args: &[&[u8]]) -> bool {
        false
    }

    fn end_entry(&mut self, _: &mut Keyspace) {}
}

impl ApplyHooks for () {}

/// The Raft state machine: the keyspace and its snapshots.
#[derive(Debug)]
pub(crate) struct Store {
    pub keyspace: RaftKeys,
    /// The index of the last entry that was applied to the keyspace.
    pub applied: Index,
    /// The last checkpoint that was applied, until the event loop takes it.
    pub checkpoint: Option<Checkpoint>,
    /// Since when the next entry, or the leader's next proposal, waits for the copies of the keys to be freed.
    pub waiting_since: Option<Time>,
    /// The entries through this index are dropped, however short the log is.
    pub erased_through: Index,
    pub(super) compactor: Compactor<RaftKeys>,
    /// Whether the keyspace has ever exceeded [`SMALL_KEYSPACE_BYTES`].
    has_been_large: bool,
    /// Whether the last compaction stopped early to keep its turn short, and left entries to free.
    has_surplus_log: bool,
}

impl Store {
    /// Creates the store at startup. `applied` is the index of the last log entry applied to `keyspace`.
    pub(crate) fn new(mut keyspace: Keyspace, applied: Index) -> Store {
        // Discard the flushes that were replayed at startup. An earlier process has already printed their log lines.
        keyspace.take_flushes();
        Store {
            keyspace: RaftKeys(keyspace),
            applied,
            checkpoint: None,
            waiting_since: None,
            erased_through: Index(0),
            compactor: Compactor::default(),
            has_been_large: false,
            has_surplus_log: false,
        }
    }

    /// Applies the batch of the next entry.
    pub(crate) fn apply(&mut self, batch: &Batch, hooks: &mut impl ApplyHooks) {
        let index = self.applied.next();
        hooks.begin_entry();
        run_batch(&mut self.keyspace, batch, hooks);
        hooks.end_entry(&mut self.keyspace);
        if let Some(id) = batch.checkpoint() {
            self.checkpoint = Some(Checkpoint { id, index, keys: self.keyspace.lend() });
        }
    }

    /// Prints a log line for each `FLUSHALL` or `FLUSHDB` in the entry `index`, which was just applied.
    ///
    /// `is_replayed` means that the entry was in the data directory at startup. An earlier process has then warned of
    /// the flush already, unless it ended just before applying the entry.
    pub(crate) fn log_flushes(&mut self, index: Index, is_replayed: bool) {
        for Flush { database, keys } in self.keyspace.take_flushes() {
            let command = database.map_or("FLUSHALL".to_owned(), |number| format!("FLUSHDB of database {number}"));
            if is_replayed {
                info!("replaying entry {index} from before the start, which has {command}");
                continue;
            }
            log!(
                if keys > 0 { Level::Warn } else { Level::Info },
                "entry {index} has run {command}, keys removed: {keys}. `--dump --until {index}` gives the keys from before"
            );
        }
    }

    /// Keeps the in-memory log short: frees a little of the old entries, old snapshots and deleted collections. Takes a
    /// snapshot only if a follower needs one. While a snapshot exists, each write must first copy the data that it
    /// changes.
    ///
    /// `log_bytes` is the size to which the log is trimmed. With a large keyspace, more is kept: see
    /// `LOG_SIZE_DIVISOR`. A single server keeps less, because nobody can fall behind it.
    pub(crate) fn compact(&mut self, consensus: &mut Consensus<Batch>, log_bytes: usize) {
        let limit = match consensus.members().is_sole_voter() && consensus.members().peers().is_empty() {
            true => log_bytes / LOG_SIZE_DIVISOR,
            false => log_bytes.max(self.keyspace.used_memory() / LOG_SIZE_DIVISOR),
        };
        let is_waiting = self.waiting_since.is_some();
        if self.compactor.is_needed(consensus) && !is_waiting {
            self.take_snapshot(consensus);
        }
        // If the last part of an outcome is not applied yet, keep the entries with its earlier parts. The keyspace
        // holds those parts and shares the entries' memory, so removing the entries would free nothing. Also, a
        // follower may still need them.
        let parts = self.keyspace.parts_mut().len() as u64;
        let through = Index(self.applied.0.saturating_sub(parts));
        let (used_memory, max_bytes) = (self.keyspace.used_memory(), self.max_log_bytes(log_bytes));
        self.has_surplus_log = self.compactor.compact_for_catch_up(consensus, through, limit, used_memory, max_bytes);
        let erased = self.erased_through.min(through);
        if consensus.log().base().index < erased {
            self.compactor.compact_through(consensus, erased, 0);
            self.has_surplus_log = true;
        }
        // An outdated snapshot holds the old value of each key that has changed since.
        self.has_been_large |= self.keyspace.bytes() > SMALL_KEYSPACE_BYTES.get();
        if self.has_been_large && (self.applied > consensus.snapshot_last().index || is_waiting) {
            self.compactor.release_snapshot(consensus);
        }
        self.keyspace.free_some();
    }

    /// The most bytes of log that are kept for a follower that is receiving a snapshot.
    ///
    /// With `--max-memory`, the log must fit into the process memory that the manual recommends for that setting.
    /// Without that option, the limit grows with the size of the keys and values, which approximates the size of a
    /// snapshot.
    fn max_log_bytes(&self, log_bytes: usize) -> usize {
        match self.keyspace.given_max_memory() {
            Some(max_memory) => (max_memory / 3 * 2).saturating_add(log_bytes.saturating_mul(3)),
            None => self.keyspace.bytes().saturating_add(log_bytes.saturating_mul(16)),
        }
    }

    /// Whether [`compact`](Self::compact) has old entries, deleted keys or an old snapshot to free.
    pub(crate) fn has_garbage(&self) -> bool {
        self.has_surplus_log || self.keyspace.has_garbage() || self.has_been_large && self.compactor.has_unused_copy()
    }

    /// Takes a snapshot of the present keyspace, unless no entry was applied since the last one.
    pub(crate) fn take_snapshot(&mut self, consensus: &mut Consensus<Batch>) {
        if self.applied > consensus.snapshot_last().index {
            let state = self.compactor.copy(&self.keyspace);
            self.compactor.set_snapshot(consensus, self.applied, state);
        }
    }

    /// Decodes the parts of a snapshot that have arrived from the leader. After the last part, the snapshot replaces
    /// the keyspace and the log.
    pub(crate) fn install_snapshot(&mut self, consensus: &mut Consensus<Batch>) {
        if let Some(old) = self.compactor.install(consensus, &mut self.keyspace) {
            let last = consensus.snapshot_last();
            info!("a snapshot through {last} has replaced the log");
            // The compactor has exchanged the keyspaces already, but knows nothing of their local state.
            let new = std::mem::replace(&mut self.keyspace, old);
            self.replace_keyspace(new.0);
            (self.applied, self.waiting_since) = (last.index, None);
        }
    }

    /// Replaces the replicated state by that of `new`. What belongs to this process stays, such as its limits,
    /// subscribers and statistics. A running member must get other keys in no other way.
    pub(super) fn replace_keyspace(&mut self, mut new: Keyspace) {
        new.take_local_state(&mut self.keyspace);
        *self.keyspace = new;
    }
}

/// Runs the requests of a batch without sending replies.
///
/// The parts of an outcome are collected, and all run when the last part is applied. A leader appends nothing between
/// the parts of an outcome. So if any other batch comes before the last part, that batch is from a later leader, and
/// the collected parts are discarded.
pub(crate) fn run_without_replies(keyspace: &mut Keyspace, batch: &Batch) {
    run_batch(keyspace, batch, &mut ());
}

fn run_batch(keyspace: &mut Keyspace, batch: &Batch, hooks: &mut impl ApplyHooks) {
    // An entry without writes can still remove keys, fields or tokens that have expired.
    let bytes_before = (!batch.has_writes()).then(|| keyspace.bytes());
    set_clock(keyspace, batch);
    if bytes_before.is_none_or(|bytes| bytes != keyspace.bytes()) {
        let unix_ms = keyspace.clock().unix_ms();
        keyspace.first_change_mut().get_or_insert(unix_ms);
    }
    let mut parts = std::mem::take(keyspace.parts_mut());
    match batch.part() {
        None => {
            let writes = batch.writes();
            let done = hooks.run_direct_requests(keyspace, writes);
            run_writes(keyspace, &writes[done..], hooks);
        }
        Some((Record::Part(0), first)) => keyspace.parts_mut().push(first),
        Some((Record::Part(earlier), part)) if earlier == parts.len() as u64 => {
            parts.push(part);
            *keyspace.parts_mut() = parts;
        }
        Some((Record::LastPart(earlier), last)) if earlier == parts.len() as u64 => {
            parts.push(last);
            run_parts(keyspace, parts, hooks);
        }
        // An earlier part is missing because an operator has dropped its entry. Ignore the rest of the outcome.
        Some(_) => {}
    }
}

fn run_parts(keyspace: &mut Keyspace, parts: Vec<Part>, hooks: &mut impl ApplyHooks) {
    // The bytes that are not run yet: a command can span any number of parts.
    let mut pending = Vec::new();
    for part in parts {
        pending.extend_from_slice(part.bytes());
        let used = run_writes(keyspace, &pending, hooks);
        pending.drain(..used);
    }
}

/// Runs the complete requests at the beginning of `writes`, and returns their length.
fn run_writes<'r>(keyspace: &mut Keyspace, writes: &'r [u8], hooks: &mut impl ApplyHooks) -> usize {
    let mut rest = writes;
    let next = |words: &mut Words<'r>| {
        let start = words.len();
        loop {
            rest = unpack_with(rest, |word| words.push(word))?;
            if let Some(spec) = find_write(split_prefix(&words[start..]).1[0]) {
                return Some((spec, ()));
            }
            words.truncate(start);
        }
    };
    let mut discarded = Vec::new();
    run_each(keyspace, next, |keyspace, spec, args, ()| {
        if !hooks.intercept(keyspace, spec, args) {
            keyspace.write(spec, args, &mut Reply::discarded(&mut discarded));
        }
    });
    writes.len() - rest.len()
}

/// Advances the clock by which keys expire to the batch's timestamp. The batch may also carry a new version of the log
/// format or the leader's wall-clock time, both of which are stored with that clock.
fn set_clock(keyspace: &mut Keyspace, batch: &Batch) {
    let mut clock = keyspace.clock();
    batch.update_clock(&mut clock);
    keyspace.set_clock(clock);
}

/// The words of several requests, one after the other.
pub(crate) type Words<'r> = SmallVec<&'r [u8], { 4 * PREFETCHED_REQUESTS }>;

/// Calls `run` for each request, in order. `next` appends the words of a request, and returns its command and a value
/// that is passed on to `run`. Prefetches the keys of several requests at a time, so that their cache misses overlap.
pub(crate) fn run_each<'r, W>(
    keyspace: &mut Keyspace,
    mut next: impl FnMut(&mut Words<'r>) -> Option<(&'static Spec, W)>,
    mut run: impl FnMut(&mut Keyspace, &'static Spec, &[&'r [u8]], &W),
) {
    let (mut words, mut group) = (Words::new(), SmallVec::<_, PREFETCHED_REQUESTS>::new());
    loop {
        while group.len() < PREFETCHED_REQUESTS
            && let start = words.len()
            && let Some((spec, extra)) = next(&mut words)
        {
            group.push((spec, start..words.len(), extra));
        }
        keyspace.prefetch_requests(group.iter().map(|(spec, range, _)| (*spec, &words[range.clone()])));
        for (spec, range, extra) in &group {
            run(keyspace, spec, &words[range.clone()], extra);
        }
        if group.len() < PREFETCHED_REQUESTS {
            return;
        }
        group.clear();
        words.clear();
    }
}

impl Recoverable<Batch> for RaftKeys {
    fn ends_with_whole_item(items: &[u8]) -> bool {
        is_whole(items)
    }

    fn commit_index(metadata: &[u8]) -> Result<Option<Index>, String> {
        // `metadata` is empty if the log was written by a release that does not store the commit index.
        match metadata.is_empty() {
            true => Ok(Some(Index::ZERO)),
            false => codec::read_index(metadata).map(Some),
        }
    }

    fn apply(&mut self, batch: &Batch) {
        run_without_replies(self, batch);
    }
}
