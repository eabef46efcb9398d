//! Decides how much log a leader keeps for the followers that get a snapshot, so that one snapshot is enough.
//!
//! Such a follower receives the snapshot, stores it, and then needs all entries that were appended meanwhile. If its link
//! and its disk are three times as fast as the log grows, each of the first two steps adds a third of the snapshot's size.
//! A stall adds the entries of its duration, however small the snapshot is.
//!
//! Nothing is kept for a follower that has been silent for long, or that needs an entry which is already removed.

use std::collections::BTreeMap;
use std::time::Duration;

use ::log::warn;

use crate::consensus::core::Core;
use crate::consensus::entry::Command;
use crate::consensus::replication::progress::{Progress, State};
use crate::consensus::replication::replicator::Replicator;
use crate::consensus::time::Time;
use crate::consensus::types::{Index, LogId, Term};
use crate::id::Id;

/// After this much silence, a follower counts as down.
const MAX_SILENCE: Duration = Duration::from_secs(10);
/// The longest stall that is allowed for: two seconds, and the time for a retransmission or a new connection.
const STALL: Duration = Duration::from_secs(5);
/// A follower is behind if it has not acknowledged an entry of this age.
const MAX_LAG: Duration = Duration::from_secs(1);
/// A follower has caught up once it has not been behind for this long.
const SETTLING_TIME: Duration = Duration::from_secs(10);

/// The entries after `after` are kept until the log exceeds `max_bytes`.
#[derive(Clone, Copy, Debug)]
pub(in crate::consensus) struct Retention {
    pub after: Index,
    pub max_bytes: usize,
}

/// A follower that has not caught up with its leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FollowerLag {
    pub id: Id,
    /// Whether the leader holds a snapshot for it, or the entries after one.
    pub is_catching_up: bool,
    /// Whether the leader has no quorum without it.
    pub is_needed: bool,
}

/// One follower, from the beginning of a snapshot's transfer until it has caught up.
#[derive(Clone, Copy, Debug)]
struct CatchUp {
    snapshot: LogId,
    began_at: Time,
    /// The size of the snapshot, as far as it has been sent.
    snapshot_bytes: usize,
    /// The size of the entries that were appended since `began_at`.
    appended_bytes: usize,
    /// The last time at which the follower was behind.
    behind_at: Time,
}

impl CatchUp {
    /// The log's average growth in bytes per second. A shorter time than `shortest` counts as that long.
    fn growth(&self, now: Time, shortest: Duration) -> f64 {
        self.appended_bytes as f64 / now.since(self.began_at).max(shortest).as_secs_f64()
    }

    /// The size of the snapshot is known only at the end of its transfer. Half of `store_bytes` covers that step.
    fn needed_bytes(&self, now: Time, store_bytes: usize) -> usize {
        let for_stall = (self.growth(now, STALL) * STALL.as_secs_f64()) as usize;
        (store_bytes / 2).max(self.snapshot_bytes / 3 * 2).saturating_add(for_stall)
    }
}

/// The followers that are catching up by a snapshot of this leader.
#[derive(Clone, Debug, Default)]
pub(in crate::consensus) struct CatchUps {
    term: Term,
    followers: BTreeMap<Id, CatchUp>,
    /// The last entry that is counted in [`CatchUp::appended_bytes`].
    counted_through: Index,
}

impl CatchUps {
    /// Takes note of the followers' progress, and returns the log that they need. `store_bytes` is the size of the store.
    ///
    /// Also ends a transfer that can no longer succeed, if its follower is down. That frees the snapshot, and the follower
    /// gets a current one when it returns.
    pub(in crate::consensus) fn update<C: Command>(
        &mut self,
        core: &Core<C>,
        replicator: &mut Replicator,
        store_bytes: usize,
    ) -> Option<Retention> {
        let term = std::mem::replace(&mut self.term, core.term);
        self.followers.retain(|id, _| term == core.term && core.members.is_peer(*id));
        self.count_appended(core);
        let mut retention: Option<Retention> = None;
        for (id, progress) in &mut replicator.followers {
            self.note_transfer(core.now, *id, progress);
            let Some(catch_up) = self.followers.get_mut(id) else {
                continue;
            };
            if is_behind(core, progress) {
                catch_up.behind_at = core.now;
            }
            let is_down = progress.contact.is_silent(core.listened_until(), MAX_SILENCE);
            let has_gap = progress.has_through().max(progress.next.previous()) < core.log.base().index;
            if is_down && has_gap {
                progress.state = State::Probe { is_refused: false };
                self.followers.remove(id);
            } else if core.now.since(catch_up.behind_at) >= SETTLING_TIME {
                self.followers.remove(id);
            } else if !is_down && !has_gap {
                let (after, max_bytes) = (progress.has_through(), catch_up.needed_bytes(core.now, store_bytes));
                let all = retention.get_or_insert(Retention { after, max_bytes });
                *all = Retention { after: all.after.min(after), max_bytes: all.max_bytes.max(max_bytes) };
            }
        }
        retention
    }

    pub(in crate::consensus) fn lagging<C: Command>(
        &self,
        core: &Core<C>,
        replicator: &Replicator,
    ) -> Vec<FollowerLag> {
        let timeout = core.options.timing.election_timeout;
        let takes_entries =
            |it: &Progress| it.is_replicating() && !it.contact.is_silent(core.listened_until(), timeout);
        let lagging = replicator.followers().filter(|(_, it)| !it.is_replicating() || is_behind(core, it));
        let describe = |(id, progress): (Id, &Progress)| {
            let counts = |other| other != id && replicator.find(other).is_none_or(takes_entries);
            let is_catching_up = progress.transfer().is_some() || self.followers.contains_key(&id);
            FollowerLag { id, is_catching_up, is_needed: core.members.is_voter(id) && !core.members.is_quorum(counts) }
        };
        lagging.map(describe).collect()
    }

    pub(in crate::consensus) fn withhold(&mut self, replicator: &mut Replicator, id: Id, is_withheld: bool) {
        let Some(progress) = replicator.find_mut(id) else {
            return;
        };
        progress.is_snapshot_withheld = is_withheld;
        if is_withheld {
            if progress.transfer().is_some() {
                progress.state = State::Probe { is_refused: false };
            }
            replicator.awaiting_snapshot.remove(&id);
            self.followers.remove(&id);
        }
    }

    fn count_appended<C: Command>(&mut self, core: &Core<C>) {
        let counted = std::mem::replace(&mut self.counted_through, core.log.last_index());
        for catch_up in self.followers.values_mut() {
            let bytes = core.log.bytes_from(counted.max(core.log.base().index).next(), usize::MAX);
            catch_up.appended_bytes = catch_up.appended_bytes.saturating_add(bytes);
        }
    }

    fn note_transfer(&mut self, now: Time, id: Id, progress: &Progress) {
        let Some(transfer) = progress.transfer() else {
            return;
        };
        let snapshot = transfer.last();
        let new = CatchUp { snapshot, began_at: now, snapshot_bytes: 0, appended_bytes: 0, behind_at: now };
        let catch_up = self.followers.entry(id).or_insert(new);
        if catch_up.snapshot != snapshot {
            // A follower that has not stored the last snapshot has restarted, which says nothing about its bandwidth.
            if progress.matched >= catch_up.snapshot.index {
                let growth = catch_up.growth(now, Duration::from_millis(1)) / 1e6;
                warn!(
                    "member {id} needs another snapshot, because it has not caught up after the last one. The log grows \
                     by {growth:.2} MB/s, so that member's link, disk and CPU need a bandwidth of {:.2} MB/s",
                    3.0 * growth
                );
            }
            *catch_up = new;
        }
        catch_up.snapshot_bytes = transfer.sent_bytes;
    }
}

fn is_behind<C: Command>(core: &Core<C>, progress: &Progress) -> bool {
    let is_old = |at| core.now.since(at) >= MAX_LAG;
    progress.matched < core.log.base().index || core.log.held_since(progress.matched.next()).is_some_and(is_old)
}
