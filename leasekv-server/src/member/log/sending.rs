//! Keeps a slow follower from taking the memory that the leader's clients need.
//!
//! While a follower receives a snapshot, each overwrite costs the leader twice: the snapshot keeps the old value, and the
//! log keeps the new one for afterwards. Writes would get `OOM` until the transfer ends. So once the room is short, which is
//! before writes are refused, the leader aborts the transfer. It does the same if an entry [waits](super::snapshot_room) for
//! that memory. The follower gets another snapshot after a pause, which doubles each time, and ends early when the writes do.
//!
//! Two transfers are never aborted:
//!
//! - One to a follower without which there is no majority. Nothing is committed until it ends.
//! - One during which the process has hardly grown. The keys themselves then leave little room, and an abort gains nothing.
//!
//! While the room is short, any member also keeps only a short log for lagging followers.

use std::time::Duration;

use ::log::warn;

use super::core::Core;
use super::transfers::Attempts;
use crate::redis::request_limits::ProcessMemory;
use leasekv::consensus::{FollowerLag, Time};
use leasekv::id::Id;

/// The room is short below the memory limit divided by this. That must be well before writes are refused.
const ROOM_DIVISOR: usize = 8;
/// Although the room is short, followers may cost the memory limit divided by this.
const GRANTED_DIVISOR: usize = 32;
const FIRST_PAUSE: Duration = Duration::from_secs(1);
const LONGEST_PAUSE: Duration = Duration::from_secs(64);
/// How long an entry may wait for the memory of a transfer.
const MAX_DELAY: Duration = Duration::from_secs(2);
/// A pause ends once the log has not grown for this long.
const QUIET_TIME: Duration = Duration::from_secs(1);

impl Core {
    /// Aborts and resumes the transfers of snapshots, and bounds the log. Call this before each compaction.
    pub(super) fn fit_followers_into_memory(&mut self) {
        let lagging = self.store.compactor.lagging_followers(&self.consensus);
        let term = self.consensus.term();
        let is_same_term = std::mem::replace(&mut self.sending.term, term) == term;
        self.sending.followers.retain(|id, _| {
            let is_lagging = is_same_term && lagging.iter().any(|it| it.id == *id);
            if !is_lagging {
                self.store.compactor.withhold_snapshots(&mut self.consensus, *id, false);
            }
            is_lagging
        });
        for &follower in &lagging {
            self.advance_attempts(follower);
        }
        let keyspace = self.keyspace();
        let ceiling = keyspace.process().and_then(|process| {
            let ceiling = self.options.log_bytes.saturating_add(process.limit() / GRANTED_DIVISOR);
            let is_too_long = self.consensus.log().bytes() > ceiling
                && !keyspace.has_surely_room_for(process.limit() / ROOM_DIVISOR)
                && !lagging.iter().any(|it| it.is_needed);
            is_too_long.then_some(ceiling)
        });
        self.store.compactor.set_log_ceiling(ceiling);
    }

    fn advance_attempts(&mut self, FollowerLag { id, is_catching_up, is_needed }: FollowerLag) {
        let (now, log, keyspace) = (self.now(), self.consensus.log(), &self.store.keyspace);
        let Some(process) = keyspace.process() else {
            return;
        };
        let attempts = self.sending.followers.entry(id).or_default();
        let short = process.limit() / ROOM_DIVISOR;
        attempts.room_before =
            is_catching_up.then(|| attempts.room_before.unwrap_or_else(|| process.room(short, true)));
        let delay = self.store.waiting_since.map(|since| now.since(since));
        // Returning free memory takes time, so it is done only if the abort depends on it.
        let is_too_costly = |before: &isize| {
            let least = least_room(*before, process.limit());
            delay >= Some(MAX_DELAY) || process.room(short, false) < least && process.room(short, true) < least
        };
        let is_quiet = delay.is_none() && log.held_since(log.last_index()).is_none_or(|at| now.since(at) >= QUIET_TIME);
        if is_needed || is_quiet {
            attempts.paused_until = Time::ZERO;
        } else if let Some(room_before) = attempts.room_before.filter(is_too_costly) {
            let limit = sufficient_limit(&**process, room_before, keyspace.bytes());
            let pause = (2 * attempts.pause).clamp(FIRST_PAUSE, LONGEST_PAUSE);
            *attempts = Attempts { room_before: None, pause, paused_until: now + pause, sufficient_limit: Some(limit) };
            warn!(
                "aborting the snapshot for member {id}, because writes need its memory. The next attempt begins in {} s. A \
                 memory limit of {} MiB would suffice",
                pause.as_secs(),
                limit.div_ceil(1 << 20)
            );
        }
        let is_paused = now < attempts.paused_until;
        self.store.compactor.withhold_snapshots(&mut self.consensus, id, is_paused);
    }

    /// The followers that have not caught up since this leader has aborted their snapshots, each with the memory limit that
    /// would suffice for the leader.
    pub(crate) fn aborted_transfers(&self) -> impl Iterator<Item = (Id, usize)> {
        self.sending.followers.iter().filter_map(|(id, attempts)| Some((*id, attempts.sufficient_limit?)))
    }
}

/// The room below which a transfer is aborted, if it began with `room_before`.
fn least_room(room_before: isize, limit: usize) -> isize {
    let (short, granted) = ((limit / ROOM_DIVISOR).cast_signed(), (limit / GRANTED_DIVISOR).cast_signed());
    // Writes keep half of their room. If they have almost none, the transfer's own buffers must not end each attempt.
    let cost = if room_before < granted / 2 { granted } else { granted.min(room_before / 2) };
    (room_before - cost).min(short)
}

/// A limit that holds twice what the process took before a transfer, and the log that is kept for a snapshot of `key_bytes`,
/// while the room is not short.
fn sufficient_limit(process: &dyn ProcessMemory, room_before: isize, key_bytes: usize) -> usize {
    let needed =
        process.limit().saturating_add_signed(-room_before).saturating_mul(2).saturating_add(key_bytes / 3 * 2);
    (needed.max(process.limit()) / (ROOM_DIVISOR - 1)).saturating_mul(ROOM_DIVISOR)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_transfer_is_aborted_while_writes_have_room_unless_they_had_almost_none() {
        for (before_mib, least_mib) in [(300, 64), (80, 64), (70, 54), (32, 16), (12, 6), (8, 4), (7, -9), (-5, -21)] {
            assert_eq!(least_room(before_mib << 20, 512 << 20), least_mib << 20, "{before_mib}");
        }
    }
}
