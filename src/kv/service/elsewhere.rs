//! Requests that this replica cannot serve: they are redirected to the leader, held while there is none, or sent to
//! another replica.
//!
//! None of them is in the log, so they can always be redirected safely.

use std::time::Duration;

use ::log::info;

use super::Service;
use crate::consensus::{Consensus, Time};
use crate::id::Id;
use crate::kv::client::{Outcome, Request};
use crate::kv::command::Command;
use crate::kv::queue::Held;
use crate::routes::Routes;

impl Service {
    /// Redirects requests that have waited too long to another replica, because the client may reach replicas that this
    /// one cannot. This applies while there is no leader, and at a leader that doubts that it can reach a quorum. A
    /// leaderless replica that receives messages from a quorum expects a leader soon, so it holds requests for longer.
    pub fn pass_on_overdue(&mut self, consensus: &Consensus<Command>, routes: &Routes) {
        let now = consensus.now();
        let leads = consensus.leads();
        if leads && !routes.doubts_quorum(consensus) {
            return;
        }
        while let Some(mut held) = self.held.pop_ended(now) {
            let longest = held.since + self.options.timing.client_hold_max;
            if !leads && now < longest && self.hears_quorum(consensus) {
                held.until = longest.min(now + self.options.timing.client_hold);
                let back = self.held.push(held, &self.options.limits);
                back.expect("there was room for it just now");
                continue;
            }
            self.pass_on(consensus, held.request);
        }
        while let Some(held) = self.reads.pop_ended(now) {
            self.pass_on(consensus, held.request);
        }
    }

    pub(super) fn redirect(&mut self, now: Time, request: Request, leader: Id) {
        let limit = self.options.limits.max_remembered_clients;
        self.redirects.note(now, &request, limit);
        self.answer(request.client, request.mid, leader, Outcome::Redirect);
    }

    pub(super) fn hold(&mut self, consensus: &mut Consensus<Command>, request: Request) {
        let held = self.held_from_now(consensus.now(), request, ());
        if let Err(request) = self.held.push(held, &self.options.limits) {
            return self.answer_here(consensus, *request, Outcome::Fail);
        }
        consensus.hurry_election();
    }

    pub(super) fn held_from_now<T>(&self, now: Time, request: Request, more: T) -> Held<T> {
        Held {
            request,
            since: now,
            until: now + self.client_hold(now),
            more,
        }
    }

    /// The time for which a request is held. It grows with the time without a leader, so that many clients are not
    /// redirected again and again.
    fn client_hold(&self, now: Time) -> Duration {
        let timing = &self.options.timing;
        let leaderless = now.since(self.led_at);
        (leaderless / 8).clamp(timing.client_hold, timing.client_hold_max)
    }

    /// Redirects a client to another replica, because there is no leader.
    fn pass_on(&mut self, consensus: &Consensus<Command>, request: Request) {
        let to = self.next_to_try(consensus);
        info!("no leader: passing client {} on to {to}", request.client);
        self.answer(request.client, request.mid, to, Outcome::Redirect);
    }

    /// Whether this replica has recently received messages from enough peers to form a quorum with them.
    fn hears_quorum(&self, consensus: &Consensus<Command>) -> bool {
        let members = consensus.members();
        let heard = members.peers().iter();
        let heard = heard.filter(|peer| heard_lately(consensus, **peer));
        heard.count() + 1 >= members.quorum()
    }

    /// Chooses the replica to which a client is redirected while no leader is known. The choice rotates among the
    /// peers that have recently been silent, because a leader may be among them. If there are none, it rotates among
    /// all peers.
    pub(super) fn next_to_try(&mut self, consensus: &Consensus<Command>) -> Id {
        let peers = consensus.members().peers();
        let unheard = peers.iter().copied();
        let unheard: Vec<Id> = unheard
            .filter(|peer| !heard_lately(consensus, *peer))
            .collect();
        let candidates = if unheard.is_empty() { peers } else { &unheard };
        self.passed_on = self.passed_on.wrapping_add(1);
        match candidates.len() {
            0 => consensus.members().own(),
            count => candidates[self.passed_on % count],
        }
    }
}

/// Whether a message from a peer has arrived within the last `campaign_timeout`.
fn heard_lately(consensus: &Consensus<Command>, peer: Id) -> bool {
    let since = consensus.now() - consensus.options().timing.campaign_timeout;
    consensus.heard_at(peer).is_some_and(|at| at >= since)
}
