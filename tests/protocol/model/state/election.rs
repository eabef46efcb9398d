//! A shortcut for the model checker: runs a whole election as one action, instead of exploring every message order.

use std::sync::Arc;

use leasekv::consensus::{Body, RoleName};
use leasekv::id::Id;

use super::State;
use crate::model::action::Envelope;

impl State {
    /// Whether `voters` might elect replica `id`. This is only a quick check: the election may still fail.
    pub(crate) fn may_be_elected(&self, id: Id, voters: &[Id]) -> bool {
        let own = self.view(id);
        let may_vote = |voter: Id| {
            let view = self.view(voter);
            let leads = view.role() == RoleName::Leader && view.term() == own.term();
            voter != id
                && !self.is_disconnected(voter)
                && view.term() <= own.term()
                && view.last() <= own.last()
                && !leads
        };
        own.role() == RoleName::Follower && voters.iter().all(|&voter| may_vote(voter))
    }

    /// Runs a whole election: follower `id` times out and collects the votes of `voters`. The new leader's first
    /// appends are left in flight. Returns `None` if `id` is not elected, or if a voter does not respond.
    pub(super) fn run_election(&mut self, id: Id, voters: &[Id]) -> Option<()> {
        if self.view(id).role() != RoleName::Follower {
            return None;
        }
        let others = std::mem::take(&mut self.in_flight);
        self.wake(id);
        let (mut heard, mut voted) = (0, 0);
        loop {
            let is_among = |envelope: &&Arc<Envelope>| voters.contains(&envelope.from) || voters.contains(&envelope.to);
            // Deliver the messages phase by phase, so that the candidate hears from every voter before it wins. A new
            // leader treats replicas that it has not heard from as unreachable.
            let order = |envelope: &&Arc<Envelope>| {
                let stage = match envelope.peer_message.message.body {
                    Body::PreVote(_) => 0,
                    Body::PreVoteResponse(_) => 1,
                    Body::Vote(_) => 2,
                    Body::VoteResponse(_) => 3,
                    Body::Append(_)
                    | Body::AppendResponse(_)
                    | Body::Snapshot(_)
                    | Body::SnapshotResponse(_)
                    | Body::TimeoutNow => 4,
                };
                (stage, envelope.from, envelope.to)
            };
            let of_election = self.in_flight().filter(is_among).filter(|it| order(it).0 < 4);
            let Some(envelope) = of_election.min_by_key(order).cloned() else {
                break;
            };
            heard += usize::from(order(&&envelope).0 == 1);
            voted += usize::from(order(&&envelope).0 == 3);
            self.lose(&envelope);
            self.deliver(&envelope);
        }
        let have_all_answered = heard.max(voted) == voters.len();
        if self.view(id).role() != RoleName::Leader || !have_all_answered {
            return self.broken.is_some().then_some(());
        }
        let is_opening = |envelope: &Envelope| matches!(envelope.peer_message.message.body, Body::Append(_));
        self.in_flight.retain(|(_, it)| it.from == id && is_opening(it));
        self.in_flight.extend(others);
        self.in_flight.sort_unstable_by_key(|(hash, _)| *hash);
        Some(())
    }
}
