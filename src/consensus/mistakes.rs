//! Classic Raft bugs that tests can switch on, to prove that the simulation detects each of them. They are compiled in
//! only with the `mistakes` feature.

/// A known bug from implementations of Raft or of leader leases.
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
    /// Leaving no margin for clock drift when waiting for the old leader's lease to expire.
    NoDriftMargin,
    /// Measuring the lease from when a quorum acknowledges an entry, instead of from when the leader created the entry.
    LeaseFromAnswer,
    /// Committing on a follower before a quorum has the entry. (Unlike in standard Raft, followers can see each other's
    /// acknowledgements and commit by themselves.)
    RouteIsNoQuorum,
    /// Granting every pre-vote.
    NoPreVoteRefusal,
    /// Losing the arrival times of entries during log compaction. A new leader needs those times to tell when the old
    /// leader's lease expires.
    HeldSinceLost,
    /// Installing a snapshot although the local log is already ahead of it.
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
    /// Treating the entries on disk as very old after a restart. A new leader uses the entries' age to tell when the
    /// old leader's lease expires, so it would commit too early.
    LeaseSurvivesRestart,
    /// Treating the entries on disk as very old after a restart. If the replica then becomes leader, it wrongly
    /// concludes that the old leader's lease has expired, and commits too early.
    RestoredTooOld,
    /// Counting acknowledgements from learners towards a quorum.
    LearnersCount,
    /// Changing the configuration before an entry of the leader's own term is committed.
    ChangeBeforeOwnCommit,
    /// Changing the configuration before the previous change is committed.
    OverlappingChanges,
    /// Applying an increase of the lease duration too early: before the log entry with the new setting is committed.
    LongerLeaseTooEarly,
    /// Applying a decrease of the lease duration too late: when the log entry with the new setting is committed,
    /// instead of when it is appended.
    ShorterLeaseTooLate,
}
