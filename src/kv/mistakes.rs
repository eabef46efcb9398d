//! Deliberate bugs that prove that the simulator's checks work: a test switches one on, and expects runs with many
//! seeds to detect it. The bugs can be switched on only in builds with the `mistakes` feature.

use super::{Answer, Command, Outcome, Service};
use crate::consensus::Consensus;

/// A deliberate bug that tests can switch on in the key-value service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mistake {
    /// Injected bug: the leader answers a put before a quorum holds it.
    AnswerBeforeQuorum,
    /// Injected bug: a leader that steps down redirects the clients of its uncommitted puts. The next leader may still
    /// commit such a put, so the client's retry could apply it twice.
    RedirectInLimbo,
    /// Injected bug: a follower answers gets from its own store, which may be stale.
    FollowerAnswersGets,
    /// Injected bug: a put's log entry is compacted before its client has been answered. The entry is needed to send
    /// that answer.
    SnapshotOfUnsettled,
    /// Injected bug: the leader answers a get while a put to the same key is pending. Unlike in standard Raft, a
    /// follower may already have told the put's client that it succeeded, so the get could return a stale value.
    GetOverlooksLimbo,
    /// Injected bug: a restarted follower answers puts a second time when it replays its log.
    AnswerAgain,
}

/// Makes [`Mistake::RedirectInLimbo`].
pub(super) fn redirect_proposed(service: &mut Service, consensus: &Consensus<Command>) {
    for put in std::mem::take(&mut service.replies.proposed.0).into_values() {
        let leader = service.waiting.next_redirect_target(consensus, put.client);
        service.answers.push(Answer { client: put.client, mid: put.mid.clone(), leader, outcome: Outcome::Redirect });
    }
}
