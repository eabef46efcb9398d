//! Queues for client requests that cannot be served yet. A request that waits too long is redirected.
//!
//! Redirecting is always safe, because these requests are not in the log and have had no effect.

use super::client::Request;
use super::command::Command;
use super::options::Options;
use super::queue::{Held, Queue};
use super::reads::ReadPoint;
use crate::consensus::{Consensus, Time};
use crate::id::Id;

/// Client requests that cannot be served yet, for example during an election.
#[derive(Clone, Debug)]
pub(super) struct Waiting {
    /// Requests that wait for a working leader: either no leader is known, or this replica leads but cannot append puts
    /// at the moment.
    pub held: Queue<()>,
    /// Gets that wait until this replica, as the leader, can rule out a stale read.
    pub reads: Queue<ReadPoint>,
    /// The last time at which this replica knew who the leader was. A leader in doubt does not.
    pub leader_known_at: Time,
    /// A round-robin counter. It selects the peer to redirect a client to while no leader is known.
    pub(super) redirect_counter: usize,
}

impl Waiting {
    pub(super) fn new(now: Time) -> Waiting {
        Waiting { held: Queue::default(), reads: Queue::default(), leader_known_at: now, redirect_counter: 0 }
    }

    pub(super) fn len(&self) -> usize {
        self.held.len() + self.reads.len()
    }

    /// Queues a request, or hands it back as an error if there is no room. For a get at the leader, `point` says how
    /// far the log must be applied first. Other requests have no `point`.
    ///
    /// The longer there has been no leader, the longer a request may wait before its client is redirected. This avoids
    /// a storm of redirects during a long outage.
    pub(super) fn add(
        &mut self,
        now: Time,
        request: Request,
        point: Option<ReadPoint>,
        options: &Options,
    ) -> Result<(), Box<Request>> {
        let (timing, limits) = (&options.timing, &options.limits);
        let wait = (now.since(self.leader_known_at) / 2).clamp(timing.client_hold, timing.client_hold_max);
        match point {
            Some(point) => self.reads.push(Held::new(request, now, wait, point), limits),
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
    pub(super) fn next_deadline(&self) -> Option<Time> {
        let ends = [self.held.next_deadline(), self.reads.next_deadline()];
        ends.into_iter().flatten().min()
    }

    /// Removes and returns a request that has timed out.
    ///
    /// If there is no leader but a quorum is reachable, an election should succeed soon. In that case, timeouts are
    /// extended up to a limit.
    pub(super) fn take_overdue(&mut self, consensus: &Consensus<Command>, options: &Options) -> Option<Request> {
        let now = consensus.now();
        while let Some(mut held) = self.held.pop_expired(now) {
            let longest = held.since + options.timing.client_hold_max;
            if consensus.is_leader() || now >= longest || !hears_quorum(consensus) {
                return Some(held.request);
            }
            held.until = longest.min(now + options.timing.client_hold);
            let back = self.held.push(held, &options.limits);
            back.expect("the request's slot was just freed");
        }
        Some(self.reads.pop_expired(now)?.request)
    }

    /// Picks a peer to redirect `client` to while no leader is known. The leader may be beyond a partition, so the
    /// peers take turns that were heard longest ago. They are as many as a quorum, so each majority has one of them.
    ///
    /// A leader in doubt picks among those that owe it a response: it has stopped asking its own side. It sends a client
    /// to the same follower for two seconds, because a follower suspects the leader only when the client comes back.
    pub(super) fn next_redirect_target(&mut self, consensus: &Consensus<Command>, client: Id) -> Id {
        let mut peers = consensus.members().peers().to_vec();
        self.redirect_counter = self.redirect_counter.wrapping_add(1);
        let mut turn = self.redirect_counter;
        if let Some(replicator) = consensus.replicator() {
            peers.retain(|&peer| replicator.find(peer).is_some_and(|it| it.contact.awaiting_since.is_some()));
            turn = usize::from(client.0) + consensus.now().since(self.leader_known_at).as_secs() as usize / 2;
        } else {
            peers.retain(|&peer| !heard_lately(consensus, peer));
            peers.sort_by_key(|&peer| consensus.heard_at(peer));
            peers.truncate(consensus.members().quorum());
            peers.sort();
        }
        let candidates = if peers.is_empty() { consensus.members().peers() } else { &peers };
        turn.checked_rem(candidates.len()).map_or(consensus.members().own_id(), |at| candidates[at])
    }
}

/// Whether this replica has recently received messages from enough peers to form a quorum with them.
fn hears_quorum(consensus: &Consensus<Command>) -> bool {
    let members = consensus.members();
    let heard = members.peers().iter();
    let heard = heard.filter(|peer| heard_lately(consensus, **peer));
    heard.count() + 1 >= members.quorum()
}

fn heard_lately(consensus: &Consensus<Command>, peer: Id) -> bool {
    let since = consensus.now() - consensus.options().timing.campaign_timeout;
    consensus.heard_at(peer).is_some_and(|at| at >= since)
}
