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
    /// Voting for a candidate whose log lacks entries.
    NoUpToDateCheck,
    /// Truncating the log after the last entry of an append, although there is no conflict.
    TruncateMatching,
    /// Committing immediately after an election, although the old leader may still have a lease.
    NoDeferral,
    /// Committing after an election as soon as the duration of a lease has passed, without a margin for clock drift.
    NoDriftMargin,
    /// Starting the lease when the quorum responds instead of when the entry was created.
    LeaseFromAnswer,
    /// Committing a forwarded append on a follower without checking that a quorum has acknowledged it.
    RouteIsNoQuorum,
    /// Granting every pre-vote.
    NoPreVoteRefusal,
    /// Forgetting the arrival time of compacted entries, which a new leader needs to wait out the old lease.
    HeldSinceLost,
    /// Installing a snapshot over a log that contains more than the snapshot.
    InstallOverNewer,
    /// Reading the clock before receiving messages instead of after. If the process pauses in between, an expired lease
    /// still looks valid. This is a mistake of the driver, which is the code that passes messages and the time to
    /// consensus.
    ClockReadTooEarly,
    /// Sending votes and vote requests before the term and the vote are on stable storage.
    VoteBeforeSync,
    /// Confirming an append before its entries are on stable storage.
    ReceiptBeforeSync,
    /// Counting the leader's own copy of an entry before it is on stable storage.
    LeaderCountsUnsynced,
    /// Continuing as the leader after a restart, with a lease.
    LeaseSurvivesRestart,
    /// Treating entries read from stable storage as arbitrarily old. A new leader then commits too early, while a
    /// deposed leader may still have a lease.
    RestoredTooOld,
    /// Counting the receipts of learners for a quorum.
    LearnersCount,
    /// Changing the configuration before an entry of the leader's own term is committed.
    ChangeBeforeOwnCommit,
    /// Changing the configuration before the previous change is committed.
    OverlappingChanges,
    /// Using a longer lease before its configuration is committed.
    LongerLeaseTooEarly,
    /// Keeping the old, longer lease until a change to a shorter one is committed. The change must apply as soon as it
    /// is appended.
    ShorterLeaseTooLate,
}
