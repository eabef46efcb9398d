//! Lets a follower receive the leader's snapshot although two sets of keys do not fit into its memory.
//!
//! A follower builds the leader's keys beside its own, so that a failed transfer costs nothing. It does not know their size
//! beforehand, so it measures the process before each part. Once the room is short, it *frees* its own keys.
//!
//! That is safe for Raft. The log, the vote and the files stay as they are until the new snapshot is durable, so a crash
//! loses nothing, and votes need only the log. Without its keys, the member applies nothing, answers no read, takes no
//! snapshot and does not campaign. It could not win anyway, because it lacks a committed entry. So some leader must
//! eventually send it one of two things:
//!
//! | state | event | next state |
//! | --- | --- | --- |
//! | [`Present`](Keys::Present) | the room is short before a part | `Freed` |
//! | [`Freed`](Keys::Freed) | any snapshot is complete | `Present` |
//! | `Freed` | a leader sends entries instead, and the driver [reloads](Core::restore_keys) the keys from the disk | `Present` |
//! | `Freed` | even the leader's keys alone do not fit | `Counting` |
//! | [`Counting`](Keys::Counting) | the transfer ends | `TooLarge` |
//! | `Present` | the next entry does not fit | [`TooLarge`](Keys::TooLarge), in which the driver exits |
//!
//! Freeing gains nothing while a backup or a snapshot for the disk shares the old keys. The member then takes no more data,
//! aborts the backup, and waits for the snapshot.

use ::log::info;

use super::core::Core;
use super::transfers::Keys;
use crate::member::peers::handshake::DiskState;
use crate::redis::Keyspace;
use crate::redis::keyspace::Shortage;

/// The room is short below the memory limit divided by this. With the reserve, that covers the parts in flight.
const ROOM_DIVISOR: usize = 16;

impl Core {
    /// Loads the parts of a snapshot that have arrived, as far as there is memory. After the last part, the snapshot
    /// replaces the keyspace.
    pub(super) fn receive_snapshot(&mut self) {
        self.receiving.awaits_copies = false;
        // A snapshot of which parts were skipped must never be installed.
        if matches!(self.receiving.keys, Keys::Present | Keys::Freed { .. }) && self.load_all_but_last_part() {
            self.store.install_snapshot(&mut self.consensus);
        }
        if matches!(self.receiving.keys, Keys::Freed { .. }) && !self.keyspace().has_freed_keys() {
            self.receiving.keys = Keys::Present;
        }
        self.count_parts();
        self.update_consensus();
    }

    fn update_consensus(&mut self) {
        let takes_data = !(self.receiving.awaits_copies || self.needs_keys() || self.has_too_long_backlog());
        self.consensus.set_takes_data(takes_data);
        self.consensus.set_has_state(self.receiving.keys == Keys::Present);
    }

    /// Returns `false` if there is no room for the next part.
    fn load_all_but_last_part(&mut self) -> bool {
        while let Some(part) = self.store.compactor.next_part(&self.consensus) {
            if part.is_first {
                self.receiving.loaded_bytes = 0;
            }
            if !self.make_room(part.bytes) {
                return false;
            }
            if part.is_last {
                break;
            }
            self.store.compactor.load_part(&mut self.consensus, &mut self.store.keyspace);
            self.receiving.loaded_bytes += part.bytes;
        }
        true
    }

    /// Returns whether a part of `bytes` may be loaded now.
    fn make_room(&mut self, bytes: usize) -> bool {
        let may_gain = self.receiving.keys == Keys::Present || self.has_copy();
        if may_gain && self.is_room_short(bytes) {
            // A later leader has sent all of the snapshot's entries meanwhile. This member may now be the only one that can lead.
            let log = self.consensus.log();
            if self
                .consensus
                .incoming_snapshot()
                .is_some_and(|last| log.holds(last) || last.index <= log.commit_index())
            {
                self.store.compactor.discard_received(&mut self.consensus);
                return false;
            }
            // Without its files, a member's memory may hold the last copy of the data.
            if self.disk != DiskState::LostFiles {
                self.free_keys();
            }
            let holds_old_keys = self.receiving.keys == Keys::Present || self.has_copy();
            self.receiving.awaits_copies = holds_old_keys && self.is_room_short(bytes);
        } else if let Keys::Freed { log_end } = self.receiving.keys
            && self.store.keyspace.is_out_of_memory(bytes)
        {
            let shortage = self.keyspace().shortage(self.receiving.loaded_bytes);
            self.receiving.keys = Keys::Counting { log_end, shortage };
            self.store.compactor.skip_part(&mut self.consensus);
            return false;
        }
        !self.receiving.awaits_copies
    }

    fn is_room_short(&self, wanted: usize) -> bool {
        #[cfg(test)]
        if self.receiving.always_frees && self.receiving.keys == Keys::Present {
            return true;
        }
        let keyspace = self.keyspace();
        keyspace.process().is_some_and(|process| !keyspace.has_room_for(process.limit() / ROOM_DIVISOR + wanted))
    }

    pub(super) fn has_copy(&self) -> bool {
        self.store.compactor.has_copy() || self.keyspace().has_copy()
    }

    /// Frees the keys, and their unused copies. That makes the turn long, but gradual freeing would return little before
    /// its end: most of the allocator's pages become empty only then.
    fn free_keys(&mut self) {
        if self.receiving.keys == Keys::Present {
            info!("freeing this member's keys, because the leader's snapshot does not fit beside them");
            self.receiving.keys = Keys::Freed { log_end: self.consensus.log().last() };
        }
        self.store.compactor.release_snapshot(&mut self.consensus);
        self.store.compactor.free_unused_copies();
        self.store.keyspace.free_keys();
        self.keyspace().process().inspect(|process| process.release());
    }

    /// Counts and drops the parts of a snapshot that does not fit.
    fn count_parts(&mut self) {
        let Keys::Counting { log_end, shortage } = &mut self.receiving.keys else {
            return;
        };
        let (compactor, consensus) = (&mut self.store.compactor, &mut self.consensus);
        while let Some(part) = compactor.next_part(consensus).filter(|part| !part.is_first) {
            shortage.skipped_bytes += part.bytes;
            compactor.skip_part(consensus);
        }
        if !compactor.expects_parts(consensus) || consensus.log().last() != *log_end {
            self.receiving.keys = Keys::TooLarge(*shortage);
        }
    }

    /// Whether the committed entries that wait to be applied take memory that the process does not have. A follower cannot
    /// refuse an entry, but it can take it later.
    fn has_too_long_backlog(&self) -> bool {
        let log = self.consensus.log();
        let backlog = log.entries_from(self.applied().next()).take((log.commit_index().0 - self.applied().0) as usize);
        let mut sums = backlog.scan(0, |sum, entry| {
            *sum += entry.size_bound();
            Some(*sum)
        });
        let is_short = |limit: usize| !self.keyspace().has_surely_room_for(limit / ROOM_DIVISOR);
        self.receiving.keys == Keys::Present
            && self.is_behind()
            && self.keyspace().process().is_some_and(|process| is_short(process.limit()))
            && sums.any(|sum| sum > self.options.log_bytes)
    }

    /// Whether the driver must [restore](Self::restore_keys) the freed keys, because a leader has sent entries.
    pub(crate) fn needs_keys(&self) -> bool {
        matches!(self.receiving.keys, Keys::Freed { log_end } if self.consensus.log().last() != log_end)
    }

    /// Replaces the freed keys by those that `read` returns, which must be as of the last applied entry.
    pub(crate) fn restore_keys<E>(&mut self, read: impl FnOnce(&Core) -> Result<Keyspace, E>) -> Result<(), E> {
        assert!(self.needs_keys());
        self.store.compactor.discard_received(&mut self.consensus);
        self.free_keys();
        let mut keyspace = read(self)?;
        assert_eq!(keyspace.clock(), self.keyspace().clock(), "the keys are as of the last applied entry");
        keyspace.take_flushes();
        self.store.replace_keyspace(keyspace);
        self.receiving.keys = Keys::Present;
        self.update_consensus();
        Ok(())
    }

    /// The reason why the driver must exit, if the keys do not fit.
    pub(crate) fn shortage(&self) -> Option<Shortage> {
        match self.receiving.keys {
            Keys::TooLarge(shortage) => Some(shortage),
            Keys::Present | Keys::Freed { .. } | Keys::Counting { .. } => None,
        }
    }
}
