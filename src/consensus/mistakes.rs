//! Classic mistakes in Raft implementations that tests can switch on, to prove that the checks detect them. Simulated
//! runs with many seeds must find each mistake. The mistakes can be switched on only in builds with the `mistakes`
//! feature; in other builds the compiler removes them.

/// A mistake that implementations of Raft or of leases have made.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mistake {
    /// Counting replicas to commit an entry of an older term (Raft's Figure 8).
    CommitOlderTerms,
    /// Voting twice in a term.
    VoteTwice,
    /// Voting for a candidate whose log is less up to date than the voter's.
    NoUpToDateCheck,
    /// Truncating the log after the last entry of an append, although there is no conflict.
    TruncateMatching,
    /// Committing immediately after an election, although the old leader may still have a lease.
    NoDeferral,
    /// Waiting for the old leader's lease to expire without a margin for clock drift.
    NoDriftMargin,
    /// Measuring the lease from when a quorum acknowledges an entry, instead of from when the leader created the entry.
    LeaseFromAnswer,
    /// Committing on a follower without a quorum. When an append is relayed from follower to follower, a follower may
    /// commit it only if the acknowledgements collected on the way prove a quorum.
    RouteIsNoQuorum,
    /// Granting every pre-vote.
    NoPreVoteRefusal,
    /// Losing the arrival times of entries during log compaction. A new leader needs those times to tell when the old
    /// leader's lease expires.
    HeldSinceLost,
    /// Installing a snapshot over a log that contains more than the snapshot.
    InstallOverNewer,
    /// Reading the clock before receiving messages instead of after. If the process pauses in between, an expired lease
    /// still looks valid. This mistake is made in the event loop, outside the consensus module.
    ClockReadTooEarly,
    /// Sending votes and vote requests before the term and the vote are on stable storage.
    VoteBeforeSync,
    /// Confirming an append before its entries are on stable storage.
    ReceiptBeforeSync,
    /// Counting the leader's own copy of an entry before it is on stable storage.
    LeaderCountsUnsynced,
    /// Continuing as the leader after a restart, with a lease.
    LeaseSurvivesRestart,
    /// Assuming after a restart that the entries on disk arrived long ago. A new leader infers from their age that the
    /// old leader's lease has expired, and so commits too early.
    RestoredTooOld,
    /// Counting acknowledgements from learners towards a quorum.
    LearnersCount,
    /// Changing the configuration before an entry of the leader's own term is committed.
    ChangeBeforeOwnCommit,
    /// Changing the configuration before the previous change is committed.
    OverlappingChanges,
    /// Lengthening the lease too early. The lease duration is changed through a log entry, and an increase must wait
    /// until that entry is committed.
    LongerLeaseTooEarly,
    /// Shortening the lease too late. The lease duration is changed through a log entry, and a decrease must apply when
    /// that entry is appended, not when it is committed.
    ShorterLeaseTooLate,
}
