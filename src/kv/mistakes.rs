//! Classic mistakes in replicated stores that tests can switch on, to prove that the checks detect them. Simulated runs
//! with many seeds must find each mistake. The mistakes can be switched on only in builds with the `mistakes` feature.

/// A deliberate bug in the key-value service that tests can switch on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mistake {
    /// Answering a put before a quorum holds it.
    AnswerBeforeQuorum,
    /// Redirecting the clients of all unfinished puts when the leader steps down, although these puts may still take
    /// effect.
    RedirectInLimbo,
    /// Answering gets as a follower.
    FollowerAnswersGets,
    /// Compacting puts into a snapshot while their clients may still be waiting for an answer.
    SnapshotOfUnsettled,
    /// Answering a get without waiting for pending puts to its key. The value may be stale, because in this design a
    /// follower can acknowledge a put before the leader has applied it.
    GetOverlooksLimbo,
    /// Answering puts a second time when the log is replayed after a restart.
    AnswerAgain,
}
