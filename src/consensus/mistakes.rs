//! Classic Raft bugs that tests can switch on, to prove that the simulation detects each of them. They take effect only
//! with the `mistakes` feature.

use super::core::Core;
use super::entry::Command;
use super::log::Log;
use super::role::{Role, follower::Follower, leader::Leader};
use super::time::Time;

/// A deliberate bug in Raft or in leader leases, which a test can switch on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mistake {
    /// Injected bug: the leader commits an entry of an older term by counting its replicas (Raft's Figure 8).
    CommitOlderTerms,
    /// Injected bug: a replica votes twice in a term.
    VoteTwice,
    /// Injected bug: a replica votes for a candidate whose log is less up to date than its own.
    NoUpToDateCheck,
    /// Injected bug: a follower deletes its entries beyond the end of an append, even without a conflict.
    TruncateMatching,
    /// Injected bug: a new leader commits without waiting for the old leader's lease to expire.
    NoDeferral,
    /// Injected bug: a new leader ignores clock drift when it waits for the old leader's lease to expire.
    NoDriftMargin,
    /// Injected bug: the leader measures its lease from when an entry was acknowledged, instead of from when it was
    /// created.
    LeaseFromAnswer,
    /// Injected bug: a follower commits an entry on its own without having seen acknowledgements from a quorum.
    RouteIsNoQuorum,
    /// Injected bug: a follower grants a pre-vote although it has just heard from its leader.
    NoPreVoteRefusal,
    /// Injected bug: log compaction forgets when the entries arrived. A new leader needs those times to tell when the
    /// old leader's lease expires.
    HeldSinceLost,
    /// Injected bug: a follower installs a snapshot although its log is already further ahead.
    InstallOverNewer,
    /// Injected bug: the event loop reads the clock before receiving messages instead of after. If the process pauses
    /// in between, an expired lease still looks valid.
    ClockReadTooEarly,
    /// Injected bug: a replica sends votes and vote requests before its term and vote are durable.
    VoteBeforeSync,
    /// Injected bug: a follower acknowledges entries before they are durable.
    ReceiptBeforeSync,
    /// Injected bug: the leader counts its own copy of an entry towards a quorum before that copy is durable.
    LeaderCountsUnsynced,
    /// Injected bug: a leader that restarts carries on as the leader, and assumes that it still has a lease.
    LeaseSurvivesRestart,
    /// Injected bug: a restarted replica treats the entries on its disk as very old. If it becomes leader, it concludes
    /// from their age that the old leader's lease has expired, and commits too early.
    RestoredTooOld,
    /// Injected bug: the leader counts acknowledgements from learners towards a quorum.
    LearnersCount,
    /// Injected bug: the leader changes the configuration before it has committed an entry of its own term.
    ChangeBeforeOwnCommit,
    /// Injected bug: the leader changes the configuration before the previous change is committed.
    OverlappingChanges,
    /// Injected bug: a longer lease duration takes effect before the log entry that sets it is committed.
    LongerLeaseTooEarly,
    /// Injected bug: a shorter lease duration takes effect only when its log entry is committed, instead of when it is
    /// appended.
    ShorterLeaseTooLate,
    /// Injected bug: the leader counts any answer that arrives after the read, even one to an older append.
    OlderAnswerCounts,
    /// Injected bug: the leader counts a keep-alive, whose time is later than any read.
    KeepAliveCounts,
    /// Injected bug: the leader answers a learner's ReadIndex request without a round, as if it came from a voter.
    LearnerRequestCounts,
    /// Injected bug: the leader answers its own ReadIndex request without a round, and so counts itself twice.
    OwnRequestCounts,
    /// Injected bug: a follower's ReadIndex request also confirms the reads that other members have received before it.
    RequestConfirmsOthers,
}

/// Makes [`Mistake::LeaseSurvivesRestart`].
pub(super) fn resume_role<C: Command>(core: &mut Core<C>) -> Role {
    let led = core.voted_for == Some(core.own_id()) && core.log.last().term == core.term;
    if !led {
        return Role::Follower(Follower::at_restart(core));
    }
    core.log.commit_through(core.log.last_index());
    let mut leader = Leader::begin(core, &Default::default());
    leader.lease.renew(core.now);
    Role::Leader(Box::new(leader))
}

/// Makes [`Mistake::HeldSinceLost`].
pub(super) fn forget_base_time<C>(log: &mut Log<C>) {
    log.base.held_since = Time::ZERO;
}
