//! Queues for client requests that cannot be served yet. A request that waits too long is redirected.
//!
//! Redirecting is always safe, because these requests are not in the log and have had no effect.

use std::hash::{Hash, Hasher};

use super::client::Request;
use super::command::Command;
use super::options::{Options, Timing};
use super::queue::{Held, Queue};
use super::reads::ReadPoint;
use crate::consensus::fingerprint::Measure;
use crate::consensus::{Consensus, Time};
use crate::id::Id;

/// Client requests that cannot be served yet. A follower holds them until it knows a leader. A leader holds them until
/// it has a quorum or a lease.
#[derive(Clone, Debug)]
pub(super) struct Waiting {
    /// At the leader: puts that cannot be appended to the log yet. At other replicas: requests that wait for a leader.
    pub held: Queue<()>,
    /// Gets that wait at the leader.
    pub reads: Queue<ReadPoint>,
    /// The last time at which this replica knew a leader.
    pub led_at: Time,
    /// The number of clients that were redirected while there was no leader.
    passed_on: usize,
}

impl Waiting {
    pub(super) fn new(now: Time) -> Waiting {
        Waiting {
            held: Queue::default(),
            reads: Queue::default(),
            led_at: now,
            passed_on: 0,
        }
    }

    pub(super) fn len(&self) -> usize {
        self.held.len() + self.reads.len()
    }

    /// Queues a request, or returns it if the queue is full. For a get at the leader, `point` says how far the log must
    /// be applied before answering. Otherwise it is `None`.
    ///
    /// A request that times out is redirected. The timeout grows while there is no leader, so that a long outage does
    /// not cause a storm of redirects.
    pub(super) fn add(
        &mut self,
        now: Time,
        request: Request,
        point: Option<ReadPoint>,
        options: &Options,
    ) -> Result<(), Box<Request>> {
        let (timing, limits) = (&options.timing, &options.limits);
        let wait = (now.since(self.led_at) / 8).clamp(timing.client_hold, timing.client_hold_max);
        match point {
            Some(point) => self
                .reads
                .push(Held::new(request, now, wait, point), limits),
            None => self.held.push(Held::new(request, now, wait, ()), limits),
        }
    }

    /// Removes and returns all requests.
    pub(super) fn take_all(&mut self) -> Vec<Request> {
        let reads = self.reads.take_all().map(|held| held.request);
        let held = self.held.take_all().map(|held| held.request);
        held.chain(reads).collect()
    }

    /// The time at which the next request times out; `None` if none is waiting.
    pub(super) fn first_end(&self) -> Option<Time> {
        let ends = [self.held.first_end(), self.reads.first_end()];
        ends.into_iter().flatten().min()
    }

    /// Removes and returns a request that has timed out. The timeout is extended if this replica knows no leader but
    /// hears from a quorum, because a leader will then be elected soon.
    pub(super) fn take_overdue(
        &mut self,
        consensus: &Consensus<Command>,
        options: &Options,
    ) -> Option<Request> {
        let now = consensus.now();
        while let Some(mut held) = self.held.pop_ended(now) {
            let longest = held.since + options.timing.client_hold_max;
            if consensus.leads() || now >= longest || !hears_quorum(consensus) {
                return Some(held.request);
            }
            held.until = longest.min(now + options.timing.client_hold);
            let back = self.held.push(held, &options.limits);
            back.expect("there was room for it just now");
        }
        Some(self.reads.pop_ended(now)?.request)
    }

    /// Picks a peer to redirect a client to while no leader is known. Goes round-robin through the peers that have been
    /// silent lately, because one of them may lead without this replica knowing. If no peer is silent, uses all peers.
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

    /// Hashes the waiting requests for the model checker.
    pub(super) fn fingerprint(&self, measure: Measure, timing: &Timing, hasher: &mut impl Hasher) {
        let Waiting {
            held,
            reads,
            led_at,
            // Not hashed: it does not matter for safety which peer a client is redirected to.
            passed_on: _,
        } = self;
        held.fingerprint(measure, timing, hasher);
        reads.fingerprint(measure, timing, hasher);
        // `led_at` is only used to compute the requests' timeout. Hash it only if that timeout can vary.
        if timing.client_hold < timing.client_hold_max {
            measure
                .age(*led_at, 8 * timing.client_hold_max)
                .hash(hasher);
        }
    }
}

/// Whether this replica has recently received messages from enough peers to form a quorum with them.
fn hears_quorum(consensus: &Consensus<Command>) -> bool {
    let members = consensus.members();
    let heard = members.peers().iter();
    let heard = heard.filter(|peer| heard_lately(consensus, **peer));
    heard.count() + 1 >= members.quorum()
}

/// Whether a message from a peer has arrived within the last `campaign_timeout`.
fn heard_lately(consensus: &Consensus<Command>, peer: Id) -> bool {
    let since = consensus.now() - consensus.options().timing.campaign_timeout;
    consensus.heard_at(peer).is_some_and(|at| at >= since)
}
