//! Logs why the leader has held back an answer for a second, and how much longer it will wait.
//!
//! A cause gets one line, however many requests it delays. The wait for an earlier leader's lease is known in advance,
//! so consensus logs it at the election.
//!
//! The line comes with the leader's next step, at the latest with a heartbeat. It has no timer of its own, because an
//! extra step can renew the lease, which costs messages.

use std::time::Duration;

use ::log::info;

use super::command::Command;
use super::options::Timing;
use super::replies::Replies;
use crate::consensus::{Consensus, Index, Time};
use crate::id::Id;
use crate::routes::Routes;

/// Shorter waits are common on a lossy network, and are not logged.
const LONG_WAIT: Duration = Duration::from_secs(1);

/// What an answer waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Cause {
    Majority,
    OwnDisk,
    Answerer(Id),
}

/// What a leader has logged about the waits in its term.
#[derive(Clone, Debug)]
pub(super) struct LongWaits {
    elected_at: Time,
    /// The causes that have been logged and still apply, each once.
    logged: Vec<Cause>,
}

impl LongWaits {
    pub(super) fn new(elected_at: Time) -> LongWaits {
        LongWaits { elected_at, logged: Vec::new() }
    }

    /// Logs each new cause of a long wait. `has_queued` says whether requests wait outside of the log. Those wait
    /// either for an earlier put, or for the next commit.
    pub(super) fn log(
        &mut self,
        consensus: &Consensus<Command>,
        routes: &Routes,
        replies: &Replies,
        has_queued: bool,
        timing: &Timing,
    ) {
        let log = consensus.log();
        let next = log.commit_index().next();
        let next_commit = has_queued.then(|| (next, next, consensus.members().own_id()));
        let before = std::mem::take(&mut self.logged);
        for (put, index, answerer) in replies.unanswered(log).chain(next_commit) {
            let (Some(since), Some(cause)) = (log.held_since(index), cause(consensus, index, answerer)) else {
                continue;
            };
            if consensus.now() < since.max(self.elected_at) + LONG_WAIT || self.logged.contains(&cause) {
                continue;
            }
            if !before.contains(&cause) {
                log_cause(consensus, routes, cause, put, index, timing);
            }
            self.logged.push(cause);
        }
    }
}

/// Why `answerer` is not known to have applied the entry at `index`. `None` if the entry waits for an earlier leader's
/// lease, or only for its turn.
fn cause(consensus: &Consensus<Command>, index: Index, answerer: Id) -> Option<Cause> {
    let log = consensus.log();
    if index > log.commit_index() {
        (consensus.now() >= consensus.replicator()?.earliest_commit_time()).then_some(Cause::Majority)
    } else if answerer == consensus.members().own_id() {
        (index > log.durable_index()).then_some(Cause::OwnDisk)
    } else {
        Some(Cause::Answerer(answerer))
    }
}

/// The put at `put` is answered when the entry at `index` is applied: its own, or a later `TakeOver`.
fn log_cause(consensus: &Consensus<Command>, routes: &Routes, cause: Cause, put: Index, index: Index, timing: &Timing) {
    match cause {
        Cause::Majority => {
            info!("waiting for a majority to store index {index}, or for a new leader; there is no time limit");
        }
        Cause::OwnDisk => info!("waiting for this leader's disk to store index {index}; there is no time limit"),
        Cause::Answerer(id) => {
            let Some(contact) = consensus.replicator().and_then(|it| it.find(id)).map(|it| &it.contact) else {
                return;
            };
            // A follower that owes no response yet is asked for one by its next heartbeat.
            let next_heartbeat = contact.sent_at + consensus.options().timing.heartbeat_interval;
            let since = routes.silence(consensus, id).and_then(|it| it.since);
            let end = since.unwrap_or(next_heartbeat) + timing.effective_answerer_return();
            info!(
                "waiting for follower {id} to confirm that it has answered the put at index {put} \
                 (followers answer for the leader, to save messages); if it stays silent, answering in its place within {:.1} s",
                (end.since(consensus.now()).as_secs_f64() * 10.0).ceil() / 10.0
            );
        }
    }
}
