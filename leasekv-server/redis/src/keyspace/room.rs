//! Decides whether the process has the memory for plain writes.
//!
//! All members apply a logged write without limits. So in doubt, the leader must find out in a [trial](super::trial)
//! whether it survives the write.

use std::sync::Arc;

use super::execution::savepoint::any_write;
use super::limits::BLOCK_BYTES;
use super::padding_bytes;
use crate::Class;
use crate::database::split_prefix;
use crate::keyspace::Keyspace;
use crate::op::Op;
use crate::request_limits::{ALWAYS_ALLOWED_BYTES, KeyCapacity, Limits, MAX_REPLY_BYTES, Threshold};
use crate::table::{Spec, look_up};

/// A write is in memory several times until it is applied: as a request, in the log, and on its way to the disk and the
/// peers.
pub const COPIES_OF_A_WRITE: usize = 3;

/// The size of the keys from which entries wait for a copy.
const MIN_AWAITED_BYTES: usize = 32 << 20;

impl KeyCapacity {
    /// Whether members with this capacity have the memory for writes that add up to `bytes` to the keys.
    pub fn has_room_to_grow(self, keyspace: &Keyspace, bytes: usize) -> bool {
        self.holds(Threshold::Adding, keyspace.used_memory().saturating_add(bytes.saturating_mul(COPIES_OF_A_WRITE)))
    }
}

impl Keyspace {
    pub fn process_limits(&self) -> &Arc<Limits> {
        &self.local.limits
    }

    /// Whether the process can take `bytes` more memory.
    pub fn has_room_for(&self, bytes: usize) -> bool {
        self.local.limits.has_room_for(bytes)
    }

    /// Whether the process has the memory for writes that add up to `bytes` to the keys.
    pub fn has_room_to_grow(&self, bytes: usize) -> bool {
        self.local.limits.has_room_before(Threshold::Adding, bytes.saturating_mul(COPIES_OF_A_WRITE))
    }

    /// Whether a write removes so many elements that the process lacks the memory to undo it. A trial copies each block of
    /// elements that changes, so it could only refuse such a write, although running it in place frees memory.
    pub fn is_bulk_removal(&self, spec: &Spec, prefixed: &[&[u8]]) -> bool {
        let (database, args) = split_prefix(prefixed);
        let spec = if spec.op == Op::Container { look_up(args).unwrap_or(spec) } else { spec };
        // With a fixed number of arguments, it removes a range.
        let most_bytes = if spec.arity > 0 { usize::MAX } else { args.len() * BLOCK_BYTES };
        let lacks_room = || {
            let items = self.replicated.databases.get(database);
            let item = spec.keys(args).next().and_then(|key| items.at(&items.locate(key)));
            let bytes = item.map_or(0, |item| item.size().footprint.min(most_bytes));
            bytes > ALWAYS_ALLOWED_BYTES / 2 && !self.local.limits.has_room_before(Threshold::Adding, bytes)
        };
        spec.properties.only_removes && most_bytes > ALWAYS_ALLOWED_BYTES / 2 && lacks_room()
    }

    /// Whether the process may lack the memory to undo an entry's `writes`, because one is a
    /// [bulk removal](Self::is_bulk_removal).
    pub fn has_bulk_removal(&self, writes: &[u8]) -> bool {
        !self.local.limits.has_surely_room_for(2 * self.key_footprint())
            && any_write(writes, |spec, args| self.is_bulk_removal(spec, args))
    }

    /// Whether any of an entry's `writes` may take more elements than the process has the memory for.
    pub fn may_take_too_many(&self, writes: &[u8]) -> bool {
        !self.has_room_to_take_all() && any_write(writes, |spec, args| spec.class(args) == Class::PopWithCount)
    }

    /// Whether an entry must wait until the copies of the keys are freed, because the process lacks the memory to apply it
    /// beside them. `needed_bytes` estimates that memory, and is called only if the keys may not fit twice.
    pub fn must_wait_for_copy(&self, needed_bytes: impl FnOnce(&Keyspace) -> usize) -> bool {
        self.local.reclaiming.has_copy() && self.is_tight_beside_copy() && !self.has_room_for(needed_bytes(self))
    }

    /// Whether a copy shares the keys, and the process may be unable to hold them twice.
    pub fn is_tight_beside_copy(&self) -> bool {
        // A small copy is not worth waiting for, and may be kept for long.
        let keys = self.key_footprint();
        keys >= MIN_AWAITED_BYTES && self.local.reclaiming.has_copy() && !self.local.limits.has_surely_room_for(keys)
    }

    /// Estimates the memory that `writes` take if a copy shares all keys: their new data, and what they must copy.
    pub fn unshared_bytes(&self, writes: &[u8]) -> usize {
        let mut bytes = writes.len();
        any_write(writes, |spec, prefixed| {
            let (database, args) = split_prefix(prefixed);
            let items = self.replicated.databases.get(database);
            let changed = spec.keys(args).filter_map(|key| items.at(&items.locate(key)));
            let copied = changed.map(|item| match item.collection() {
                Some(_) if !spec.class(args).is_expensive() => item.size().footprint.min(args.len() * BLOCK_BYTES),
                _ => item.size().footprint,
            });
            bytes += copied.sum::<usize>().max(padding_bytes(spec, args));
            false
        });
        bytes
    }

    /// A reply is copied when its buffer grows. The nominal size of the keys covers the overhead of each element.
    pub(super) fn has_room_to_take_all(&self) -> bool {
        let keys = self.key_bytes();
        self.local.limits.has_surely_room_for(keys.saturating_add(2 * keys.min(MAX_REPLY_BYTES)))
    }
}
