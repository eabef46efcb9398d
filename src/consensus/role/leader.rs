//! The leader role: committing entries (Raft §5.3, §5.4.2), and the lease.
//!
//! There are two departures from Raft:
//! - Each commit renews a lease, during which the leader serves reads on its own (`lease.rs`). A new leader commits
//!   nothing until the old leader's lease has expired.
//! - A leader that cannot reach a quorum does not step down (no check-quorum, thesis §6.2). Instead it sets a flag in
//!   its appends, `in_doubt`, which allows the followers to elect another leader.

use std::collections::BTreeMap;
use std::time::Duration;

use ::log::info;

use crate::consensus::core::Core;
use crate::consensus::entry::{Command, Payload};
use crate::consensus::lease::{self, Lease};
use crate::consensus::replication::replicator::Replicator;
use crate::consensus::timers::Timer;
use crate::consensus::types::{Index, LogId};
use crate::id::Id;

#[derive(Clone, Debug)]
pub(crate) struct Leader {
    pub replicator: Replicator,
    pub(in crate::consensus) lease: Lease,
}

impl Leader {
    /// Starts to lead the current term, in which a quorum has voted for this replica.
    pub(crate) fn begin<C: Command>(core: &mut Core<C>, last_log_ids: &BTreeMap<Id, LogId>) -> Leader {
        core.timers.stop_all();
        core.leader = Some(core.own_id());
        core.is_newcomer = false;
        let earliest_commit_time = lease::earliest_commit_time(core);
        let replicator = Replicator::new(core, last_log_ids, earliest_commit_time);
        let (last, commit) = (core.log.last_index(), core.log.commit_index());
        let wait = || match earliest_commit_time.since(core.now).as_millis() {
            0 => String::new(),
            ms => format!("; commits wait {ms} ms, until the old leader's read lease has expired"),
        };
        info!("leading term {}: last log index {last}, commit index {commit}{}", core.term, wait());
        if earliest_commit_time > core.now {
            core.timers.start(Timer::Commit, earliest_commit_time);
        }
        // Inherited entries are committed only together with an entry of this term, so append one at once (§5.4.2, §8).
        core.append(Payload::Noop);
        let mut leader = Leader { replicator, lease: Lease::default() };
        leader.commit(core, Index::ZERO);
        leader
    }

    /// Advances the commit index if possible. A new leader may not commit until the old leader's lease has expired, so
    /// entries can become committable just because time has passed.
    pub(crate) fn advance<C: Command>(&mut self, core: &mut Core<C>) {
        core.timers.take_expired(Timer::Commit, core.now);
        self.commit(core, Index::ZERO);
    }

    /// Advances the commit index to the last entry that is durable on a quorum, and renews the lease. Does nothing if
    /// that entry is from an earlier term (Raft §5.4.2), or while a previous leader's lease might still be valid.
    ///
    /// `reported_commit` is a commit index reported by a follower, or zero. Unlike in standard Raft, followers relay
    /// appends to each other, so a follower can be the first to know that a quorum has an entry.
    pub(crate) fn commit<C: Command>(&mut self, core: &mut Core<C>, reported_commit: Index) {
        let Some(held) = self.committable(core, reported_commit) else {
            return;
        };
        // The lease runs from the entry's creation, not from now. A successor counts its wait from when it received the
        // entry, which is after the creation, but may be long before this commit (`lease.rs`).
        let created_at = core.log.held_since(held).expect("an entry that a quorum holds is in the leader's log");
        if !self.lease.was_held() {
            info!("first commit of term {}: through index {held}", core.term);
        }
        let before = self.lease;
        self.lease.renew(created_at);
        core.log.commit_through(held);
        self.lease.log_renewal(before, core);
    }

    /// The index through which [`commit`](Self::commit) may commit now; `None` if that would be nothing new.
    fn committable<C: Command>(&self, core: &Core<C>, reported_commit: Index) -> Option<Index> {
        // A quorum must have the entry, so that every later election has a voter with it (§5.3, §5.4.1).
        let held = self.replicator.durable_on_quorum(core).max(reported_commit);
        // An entry of an earlier term can be overwritten even when a quorum has it, because a candidate whose last
        // entry has a later term can still win. So only entries of this term count; they commit all before them
        // (§5.4.2).
        let may_count = core.is_of_this_term(held);
        // Until its lease ends, a deposed leader may serve reads, which would miss what is committed here (`lease.rs`).
        let has_waited = core.now >= self.replicator.earliest_commit_time();
        (has_waited && held > core.log.commit_index() && may_count).then_some(held)
    }

    /// The commit index as the next [`advance`](Self::advance) will leave it.
    pub(crate) fn next_commit<C: Command>(&self, core: &Core<C>) -> Index {
        self.committable(core, Index::ZERO).unwrap_or(core.log.commit_index())
    }

    /// The remaining duration of the lease; `None` if there is no lease.
    pub(crate) fn lease_left<C: Command>(&self, core: &Core<C>) -> Option<Duration> {
        self.lease.remaining(core)
    }

    /// Checks conditions that must hold after every step.
    pub(crate) fn assert_invariants<C: Command>(&self, core: &Core<C>) {
        assert_eq!(core.voted_for, Some(core.own_id()));
        assert!(core.is_of_this_term(core.log.last_index()), "a leader's log ends in its own term");
        assert!(
            !self.lease.was_held() || core.is_of_this_term(core.log.commit_index()),
            "a lease rests on a committed entry of the leader's own term"
        );
        self.replicator.assert_invariants(core);
    }
}
