//! Classic mistakes in replicated stores that tests can switch on, to prove that the checks detect them. Simulated runs
//! with many seeds must find each mistake. The mistakes can be switched on only in builds with the `mistakes` feature.

/// A mistake in serving clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mistake {
    /// Answering a put before a quorum holds it.
    AnswerBeforeQuorum,
    /// Redirecting the clients of all unfinished puts when the leader steps down, although these puts may still take
    /// effect.
    RedirectInLimbo,
    /// Answering gets as a follower.
    FollowerAnswersGets,
    /// Taking a snapshot that covers puts which may not have been answered.
    SnapshotOfUnsettled,
    /// Answering a get under the lease although a follower may already have answered a later put to the same key.
    GetOverlooksLimbo,
    /// Answering puts from the log again after a restart.
    AnswerAgain,
}
