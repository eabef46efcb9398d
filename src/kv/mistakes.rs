//! Deliberate bugs that prove that the simulator's checks work: a test switches one on, and expects runs with many
//! seeds to detect it. The bugs can be switched on only in builds with the `mistakes` feature.

/// A deliberate bug that tests can switch on in the key-value service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mistake {
    /// Answering a put before a quorum holds it.
    AnswerBeforeQuorum,
    /// Redirecting the clients of uncommitted puts when the leader steps down. The next leader may still commit such a
    /// put, so the client's retry could apply it twice.
    RedirectInLimbo,
    /// Answering gets as a follower.
    FollowerAnswersGets,
    /// Compacting a put's log entry before its client has been answered. The entry is needed to send that answer.
    SnapshotOfUnsettled,
    /// Answering a get on the leader while a put to the same key is pending. Unlike in standard Raft, a follower may
    /// already have told the put's client that it succeeded, so the get could return a stale value.
    GetOverlooksLimbo,
    /// Answering puts a second time when the log is replayed after a restart.
    AnswerAgain,
}
