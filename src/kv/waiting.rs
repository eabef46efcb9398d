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
/// it has confirmed that a majority still follows it.
#[derive(Clone, Debug)]
pub(super) struct Waiting {
    /// Requests that wait for a leader. On the leader itself, the queue holds puts that cannot be appended yet.
    pub held: Queue<()>,
    /// Gets that wait at the leader.
    pub reads: Queue<ReadPoint>,
    /// The last time at which this replica knew a leader.
    pub led_at: Time,
    /// A round-robin counter. It selects the peer to redirect a client to while no leader is known.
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

    /// Queues a request, or returns it if the queue is full. `point` is set only for a get at the leader: the get waits
    /// until the log is applied up to that point.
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

    /// Removes and returns a request that has timed out. Requests that wait for a leader get extra time while a quorum
    /// is reachable, because an election should then succeed soon.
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

    /// Picks a peer to redirect a client to while no leader is known, in round-robin order. Prefers peers that this
    /// replica has not heard from lately, because the leader may be on the other side of a partition.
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
            // Not hashed: this counter only selects the target of a redirect, which does not affect safety.
            passed_on: _,
        } = self;
        held.fingerprint(measure, timing, hasher);
        reads.fingerprint(measure, timing, hasher);
        // The time without a leader affects only how long requests may wait. Skip it if that timeout is constant.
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
