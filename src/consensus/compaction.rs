//! Compaction: taking snapshots of a store, removing the log entries that they cover, and installing snapshots from the
//! leader (Raft §7).
//!
//! The store's owner calls a [`Compactor`] in each step, and each call does only a little work. An entry is removed
//! only if it is committed, and covered by the snapshot or by the store itself. Entries that a live follower still
//! lacks are kept for longer, up to a limit.
//!
//! The owner chooses one of two ways:
//! - It takes a snapshot whenever one [is due](Compactor::is_due), and calls [`Compactor::compact`].
//! - It calls [`Compactor::compact_through`], and takes a snapshot only if one [is needed](Compactor::is_needed) by a
//!   follower, or for the disk. That is cheaper, because writes must copy what the store shares with a snapshot.
//!   [`Compactor::compact_for_catch_up`] does the same, and keeps more entries for a follower that gets a snapshot.

use std::sync::Arc;

use ::log::{debug, error};

use super::entry::Command;
use super::node::Consensus;
use super::replication::installing;
use super::role::Role;
use super::server::catching_up::{CatchUps, FollowerLag, Retention};
use super::snapshot::{IncomingSnapshot, NextPart, Restorable, Snapshot, SnapshotState};
use super::types::Index;
use crate::id::Id;

/// The maximum number of entries that compaction removes in one step, to keep steps short. It must be at least the
/// number of entries in a full append, or the log could grow faster than it is compacted.
const MAX_REMOVED_PER_STEP: usize = 512;

/// The log may exceed its size limit by this factor, to keep entries that a lagging follower still needs.
const LAGGING_FOLLOWER_FACTOR: usize = 3;

/// Takes, installs and frees the snapshots of a store of type `S`.
#[derive(Clone, Debug)]
pub struct Compactor<S> {
    /// The copy-on-write clones of the store, such as snapshots. Holding a reference here lets `compact` free an unused
    /// clone gradually. Dropping a million keys at once would stall the replica.
    copies: Vec<Arc<dyn SnapshotState>>,
    /// The partly built store, while a snapshot is arriving from the leader.
    received: Option<S>,
    catch_ups: CatchUps,
    /// The size beyond which the log is kept for nobody.
    log_ceiling: usize,
}

impl<S> Default for Compactor<S> {
    fn default() -> Self {
        Compactor { copies: Vec::new(), received: None, catch_ups: CatchUps::default(), log_ceiling: usize::MAX }
    }
}

impl<S: Restorable> Compactor<S> {
    /// Whether to take a new snapshot: the log has grown to more than twice `limit` bytes, and the current snapshot
    /// covers at most half of its entries.
    pub fn is_due<C: Command>(&self, consensus: &Consensus<C>, limit: usize) -> bool {
        let (log, base) = (consensus.log(), consensus.log().base().index);
        // A snapshot is due if the log has twice the allowed size, and the existing snapshot covers at most half of it.
        // If that snapshot covers more, removing the covered entries is enough.
        let covered = consensus.snapshot_last().index.0 - base.0;
        log.bytes() > limit.saturating_mul(2) && covered.saturating_mul(2) <= log.last_index().0 - base.0
    }

    /// Whether a follower waits for a snapshot, because [`compact_through`](Self::compact_through) has removed entries
    /// that it lacks.
    pub fn is_needed<C: Command>(&self, consensus: &Consensus<C>) -> bool {
        matches!(&consensus.role, Role::Leader(leader) if leader.replicator.needs_snapshot())
    }

    /// Returns an immutable copy of the store, for use as a snapshot. When the copy is no longer in use,
    /// [`compact`](Self::compact) frees it gradually.
    pub fn copy(&mut self, store: &S) -> Arc<dyn SnapshotState> {
        let state = store.snapshot_state();
        self.copies.push(Arc::clone(&state));
        state
    }

    /// Makes `state` the replica's current snapshot, covering the log through index `last`. Get `state` from
    /// [`copy`](Self::copy).
    ///
    /// # Panics
    ///
    /// If `last` is not committed, or the previous snapshot already covers it.
    pub fn set_snapshot<C: Command>(&self, consensus: &mut Consensus<C>, last: Index, state: Arc<dyn SnapshotState>) {
        let log = &consensus.core.log;
        assert!(
            last <= log.commit_index() && last > consensus.snapshot_last().index,
            "a snapshot through {last} is not needed, committed through {}",
            log.commit_index()
        );
        debug!("a snapshot through {last}: {} items", state.item_count());
        consensus.core.snapshot = Some(Snapshot {
            last: log.id_at(last).expect("committed entries are in the log"),
            term_starts: log.term_starts_through(last),
            configuration: log.configuration_at(last).cloned(),
            state,
        });
        consensus.core.is_snapshot_new = log.is_stored();
        if let Role::Leader(leader) = &mut consensus.role {
            leader.replicator.on_snapshot_taken(&consensus.core);
        }
    }

    /// Frees a bounded amount of memory from unused snapshots and old log entries.
    ///
    /// An entry is removed only if the current snapshot covers it and the log exceeds `limit` bytes. For entries that a
    /// live follower still needs, the limit is three times as high.
    pub fn compact<C: Command>(&mut self, consensus: &mut Consensus<C>, limit: usize) {
        self.compact_through(consensus, consensus.snapshot_last().index, limit);
    }

    /// Like [`compact`](Self::compact), but removes entries up to index `through` even if no snapshot covers them. From
    /// then on, the caller must be able to take a snapshot through that index or a later one at any time.
    pub fn compact_through<C: Command>(&mut self, consensus: &mut Consensus<C>, through: Index, limit: usize) {
        self.free_some(consensus, through, limit, None);
    }

    /// Like [`compact_through`](Self::compact_through), but keeps the entries that a follower needs after its snapshot.
    /// For that, the log may exceed `limit` by half of `store_bytes` or by two thirds of the snapshot, whichever is more,
    /// plus five seconds of its growth. It never grows beyond `max_bytes` for this reason.
    ///
    /// Returns whether another call may remove more entries.
    pub fn compact_for_catch_up<C: Command>(
        &mut self,
        consensus: &mut Consensus<C>,
        through: Index,
        limit: usize,
        store_bytes: usize,
        max_bytes: usize,
    ) -> bool {
        let needed = match &mut consensus.role {
            Role::Leader(leader) => self.catch_ups.update(&consensus.core, &mut leader.replicator, store_bytes),
            _ => None,
        };
        let retention =
            needed.map(|it| Retention { max_bytes: it.max_bytes.saturating_add(limit).min(max_bytes), ..it });
        self.free_some(consensus, through, limit, retention) == MAX_REMOVED_PER_STEP
    }

    /// Makes compaction shrink the log to `bytes`, whatever its limits are and whoever lacks the entries. `None` ends that.
    pub fn set_log_ceiling(&mut self, bytes: Option<usize>) {
        self.log_ceiling = bytes.unwrap_or(usize::MAX);
    }

    /// Returns the number of entries that it has removed from the log.
    fn free_some<C: Command>(
        &mut self,
        consensus: &mut Consensus<C>,
        through: Index,
        limit: usize,
        retention: Option<Retention>,
    ) -> usize {
        self.copies.retain_mut(|copy| Arc::get_mut(copy).is_none_or(SnapshotState::free_some));
        let Consensus { core, role } = consensus;
        let compactable_through = match role {
            Role::Leader(leader) => leader.replicator.compactable_through(core.listened_until(), &core.options.timing),
            _ => Index(u64::MAX),
        };
        let log = &mut core.log;
        log.free_replaced(MAX_REMOVED_PER_STEP);
        let mut removed = 0;
        while removed < MAX_REMOVED_PER_STEP {
            let first = log.base().index.next();
            let limit = match first <= compactable_through {
                true => limit,
                false => limit.saturating_mul(LAGGING_FOLLOWER_FACTOR),
            };
            let is_retained = retention.is_some_and(|it| first > it.after && log.bytes() <= it.max_bytes);
            if first > through || (log.bytes() <= limit || is_retained) && log.bytes() <= self.log_ceiling {
                break;
            }
            log.compact_first();
            removed += 1;
        }
        // A follower could not continue from a snapshot that ends before the log begins.
        core.snapshot.take_if(|it| it.last.index < log.base().index);
        removed
    }

    /// Lets go of the current snapshot, so that the data which only it holds can be freed. A transfer that has begun
    /// keeps its own reference. This is only for callers of [`compact_through`](Self::compact_through).
    pub fn release_snapshot<C: Command>(&self, consensus: &mut Consensus<C>) {
        // A snapshot that has replaced the log must first be written.
        if !consensus.core.log.has_unwritten() {
            consensus.core.snapshot = None;
        }
    }

    /// The followers that have not caught up. There are none unless this replica leads.
    pub fn lagging_followers<C: Command>(&self, consensus: &Consensus<C>) -> Vec<FollowerLag> {
        match &consensus.role {
            Role::Leader(leader) => self.catch_ups.lagging(&consensus.core, &leader.replicator),
            _ => Vec::new(),
        }
    }

    /// Sets whether the follower `id` must do without a snapshot. If so, its transfer is aborted, and the entries after
    /// its snapshot are no longer kept. A later leadership starts without such followers.
    pub fn withhold_snapshots<C: Command>(&mut self, consensus: &mut Consensus<C>, id: Id, is_withheld: bool) {
        if let Role::Leader(leader) = &mut consensus.role {
            self.catch_ups.withhold(&mut leader.replicator, id, is_withheld);
        }
    }

    /// Frees the unused copies of the store at once.
    pub fn free_unused_copies(&mut self) {
        self.copies.retain(|copy| Arc::strong_count(copy) > 1);
    }

    /// Whether a copy of the store is in use, or is not freed yet.
    pub fn has_copy(&self) -> bool {
        !self.copies.is_empty()
    }

    /// Whether a copy of the store is no longer in use, and waits to be freed.
    pub fn has_unused_copy(&self) -> bool {
        self.copies.iter().any(|copy| Arc::strong_count(copy) == 1)
    }

    /// Decodes the parts of the leader's snapshot that have arrived since the last call. After the final part, replaces
    /// the log and `store` with the snapshot, and returns the old store.
    ///
    /// Discards the snapshot if this replica has caught up without it.
    pub fn install<C: Command>(&mut self, consensus: &mut Consensus<C>, store: &mut S) -> Option<S> {
        self.install_parts(consensus, store, usize::MAX)
    }

    /// The part of the leader's snapshot that is decoded next, if it has arrived.
    pub fn next_part<C: Command>(&self, consensus: &Consensus<C>) -> Option<NextPart> {
        consensus.core.incoming.as_ref().and_then(IncomingSnapshot::next_part)
    }

    /// Decodes only the [next part](Self::next_part), so that the caller can watch its memory.
    ///
    /// # Panics
    ///
    /// If that is the last part, which is for [`install`](Self::install).
    pub fn load_part<C: Command>(&mut self, consensus: &mut Consensus<C>, store: &mut S) {
        assert!(self.next_part(consensus).is_none_or(|part| !part.is_last), "the last part is installed");
        self.install_parts(consensus, store, 1);
    }

    /// Drops the [next part](Self::next_part), and what was decoded before it. The transfer goes on. The caller must skip
    /// all later parts of that snapshot, too.
    pub fn skip_part<C: Command>(&mut self, consensus: &mut Consensus<C>) {
        self.received = None;
        consensus.core.incoming.as_mut().and_then(|it| it.take_parts(1));
    }

    /// Whether some parts of a snapshot were decoded or skipped, and its last part has not arrived.
    pub fn expects_parts<C: Command>(&self, consensus: &Consensus<C>) -> bool {
        consensus.core.incoming.as_ref().is_some_and(IncomingSnapshot::is_under_way)
    }

    /// Frees what has arrived of the leader's snapshot at once. A leader that still sends it begins again.
    pub fn discard_received<C: Command>(&mut self, consensus: &mut Consensus<C>) {
        (self.received, consensus.core.incoming) = (None, None);
    }

    fn install_parts<C: Command>(&mut self, consensus: &mut Consensus<C>, store: &mut S, count: usize) -> Option<S> {
        let core = &mut consensus.core;
        // Abandon a partly received snapshot if this replica has caught up without it, for example through appends from
        // a new leader.
        let commit = core.log.commit_index();
        core.incoming.take_if(|it| it.last().index <= commit && it.term_starts().is_none());
        let parts = core.incoming.as_mut().and_then(|it| it.take_parts(count));
        let is_abandoned = core.incoming.is_none() || parts.as_ref().is_some_and(|it| it.are_first);
        if let Some(abandoned) = self.received.take_if(|_| is_abandoned) {
            self.free_gradually(&abandoned);
        }
        let parts = parts?;
        let mut new = self.received.take().unwrap_or_else(|| store.empty());
        if let Err(problem) = parts.items.iter().try_for_each(|it| new.load_part(it)) {
            error!("refusing a snapshot through {}: {problem}", parts.last);
            core.incoming = None;
            return None;
        }
        if !parts.are_last {
            self.received = Some(new);
            return None;
        }
        if !installing::install(core, self.copy(&new)) {
            return None;
        }
        self.free_gradually(store);
        Some(std::mem::replace(store, new))
    }

    /// Keeps a reference to the data of `store`, so that dropping `store` is fast. `compact` later frees the data a
    /// little at a time.
    fn free_gradually(&mut self, store: &S) {
        self.copy(store);
    }

    /// The partly built store, if a snapshot is arriving from the leader.
    pub fn received(&self) -> Option<&S> {
        self.received.as_ref()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::consensus::message::{Append, SnapshotPart};
    use crate::consensus::{Body, Entry, Incarnation, LogId, Message, Options, Payload, Term, Time};
    use crate::kv::{self, store::Store};

    /// Three replicas whose stores stay empty, and that take snapshots only on demand.
    struct Cluster {
        replicas: Vec<(Consensus<kv::Command>, Compactor<Store>, Store)>,
        now: Time,
        snapshots_taken: usize,
    }

    impl Cluster {
        fn new() -> Cluster {
            let ids = [Id(0), Id(1), Id(2)];
            let replica = |id: Id| {
                let peers: Vec<Id> = ids.into_iter().filter(|it| *it != id).collect();
                let consensus = Consensus::new(id, &peers, Options::default(), id.0.into(), Time::ZERO);
                (consensus, Compactor::default(), Store::new(10))
            };
            Cluster { replicas: ids.map(replica).into(), now: Time::ZERO, snapshots_taken: 0 }
        }

        /// Runs for five seconds, in which the leader keeps appending entries. The replica `absent` stands still.
        fn run(&mut self, absent: Option<Id>) {
            for _ in 0..500 {
                self.now = self.now + std::time::Duration::from_millis(10);
                for id in (0..3).map(Id).filter(|id| Some(*id) != absent) {
                    let (consensus, compactor, store) = &mut self.replicas[usize::from(id.0)];
                    consensus.advance(self.now);
                    let commit = consensus.log().commit_index();
                    if compactor.is_needed(consensus) {
                        let state = compactor.copy(store);
                        compactor.set_snapshot(consensus, commit, state);
                        self.snapshots_taken += 1;
                    }
                    compactor.compact_through(consensus, commit, 1_000);
                    compactor.install(consensus, store);
                    let _ = consensus.renew_lease();
                    consensus.flush(self.now);
                    let sent: Vec<_> = consensus.drain_outbox().collect();
                    for it in sent.into_iter().filter(|it| Some(it.to) != absent) {
                        self.replicas[usize::from(it.to.0)].0.receive(self.now, id, it.message);
                    }
                }
            }
        }

        fn consensus(&self, id: Id) -> &Consensus<kv::Command> {
            &self.replicas[usize::from(id.0)].0
        }
    }

    #[test]
    fn a_snapshot_is_taken_when_a_follower_needs_one_and_dropped_afterwards() {
        let mut cluster = Cluster::new();
        cluster.run(None);
        let leader = cluster.consensus(Id(0)).leader().expect("a leader");
        let follower = Id((leader.0 + 1) % 3);
        cluster.run(Some(follower));
        let base = cluster.consensus(leader).log().base().index;
        assert!(base > cluster.consensus(follower).log().last_index());
        assert_eq!(cluster.snapshots_taken, 0);

        cluster.run(None);
        assert!(cluster.consensus(follower).log().commit_index() > base);
        assert_eq!(cluster.snapshots_taken, 1);
        for (consensus, compactor, _) in &cluster.replicas {
            assert!(consensus.core.snapshot.is_none() && compactor.copies.is_empty());
        }
    }

    #[test]
    fn a_partly_received_snapshot_is_freed_when_the_log_catches_up() {
        let (term, leader, now) = (Term(1), Id(1), Time::ZERO);
        let mut follower: Consensus<kv::Command> = Consensus::new(Id(0), &[leader, Id(2)], Options::default(), 0, now);
        let (mut compactor, mut store) = (Compactor::default(), Store::new(10));
        let mut is_receiving_after = |body| {
            let incarnation = Incarnation(1);
            follower.receive(now, leader, Message { term, leader, incarnation, body });
            assert!(compactor.install(&mut follower, &mut store).is_none());
            compactor.received().is_some()
        };
        let index = Index(1);
        assert!(is_receiving_after(Body::Snapshot(SnapshotPart {
            last: LogId { term, index },
            start: 0,
            end: 1,
            whole: None,
            configuration: None,
            in_doubt: false,
            items: Vec::new(),
            sent_at: now,
        })));
        let payload = Payload::Noop;
        assert!(!is_receiving_after(Body::Append(Append {
            previous: LogId::default(),
            entries: vec![Entry { term, payload }],
            commit: index,
            response_wanted: true,
            deferred: false,
            in_doubt: false,
            route: Vec::new(),
            receipts: Vec::new(),
            sent_at: now,
        })));
    }
}
