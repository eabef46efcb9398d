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
    /// Serving a get from the leader's store although a follower may already have confirmed a newer put of that key to
    /// a client.
    GetOverlooksLimbo,
    /// Answering puts from the log again after a restart.
    AnswerAgain,
}
