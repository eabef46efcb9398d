//! Election campaigns: first for pre-votes, which change no term, then for votes (Raft §5.2; thesis §9.6).
//!
//! There are two departures from Raft:
//! - A pre-candidate with a quorum waits a moment for the remaining responses. It withdraws if another replica is the
//!   leader or has a longer log. Electing the longest log saves uncommitted entries, which clients would otherwise have
//!   to send again. Committed entries are safe with or without this wait.
//! - If two pre-candidates receive each other's requests, one of them becomes a follower again, so that they do not
//!   split the votes.
//!
//! With stable storage, disk writes dominate the duration of an election. The candidate stores its own vote before it
//! asks for others, and each voter stores its vote before it responds. Two rules allow for slow disks:
//! - While a replica is storing its vote, it starts no other election and grants no pre-vote.
//! - Timeouts grow with the measured storage time.

use std::collections::BTreeMap;
use std::time::Duration;

use ::log::{debug, info};

use super::transition::Transition;
use super::voter;
use crate::consensus::core::Core;
use crate::consensus::entry::Command;
use crate::consensus::message::{Body, VoteRequest, VoteResponse};
use crate::consensus::options::Storage;
use crate::consensus::timers::Timer;
use crate::consensus::types::LogId;
use crate::id::Id;

/// The state of a campaign for votes or pre-votes.
#[derive(Clone, Debug)]
pub(super) struct Campaign {
    /// The replicas that have granted their vote or pre-vote. The candidate counts itself, unless it may have lost its
    /// stored state and so forgotten an earlier vote.
    pub(super) supporters: Vec<Id>,
    /// The replicas that have responded.
    pub(super) answered: Vec<Id>,
    /// The last log ID of each replica, as reported in its vote or pre-vote response.
    pub(super) last_log_ids: BTreeMap<Id, LogId>,
    pub(super) leader_suspected: bool,
    /// The delay before the vote or pre-vote request is resent.
    pub(super) retry_delay: Duration,
}

impl Campaign {
    fn begin<C: Command>(core: &mut Core<C>, last_log_ids: BTreeMap<Id, LogId>, leader_suspected: bool) -> Campaign {
        core.timers.stop_all();
        let own = voter::may_vote_for(core, core.log.last()).then_some(core.own_id());
        Campaign {
            supporters: own.into_iter().collect(),
            answered: Vec::new(),
            last_log_ids,
            leader_suspected,
            retry_delay: core.options.timing.campaign_retry_min,
        }
    }

    /// Sends the vote or pre-vote request to those replicas in `recipients` that have not responded.
    fn send_requests<C: Command>(
        &mut self,
        core: &mut Core<C>,
        recipients: &[Id],
        make_body: fn(VoteRequest) -> Body<C>,
    ) -> bool {
        let shortest = core.options.timing.campaign_retry_min;
        let jitter = core.random_duration(Duration::ZERO, shortest);
        let retry_at = core.now + self.retry_delay + jitter;
        core.timers.start(Timer::Request, retry_at);
        self.back_off(core);
        let request = VoteRequest { last: core.log.last(), leader_suspected: self.leader_suspected };
        // `recipients` may contain this replica, which needs no request.
        let own = core.own_id();
        let is_silent = |id: &&Id| **id != own && !self.supporters.contains(id) && !self.answered.contains(id);
        for &id in recipients.iter().filter(is_silent) {
            core.send(id, make_body(request));
        }
        recipients.iter().any(|id| is_silent(&id))
    }

    fn back_off<C: Command>(&mut self, core: &Core<C>) {
        let longest = core.options.timing.campaign_retry_max;
        self.retry_delay = (4 * self.retry_delay).min(longest);
    }

    fn has_quorum<C: Command>(&self, core: &Core<C>) -> bool {
        core.members.is_quorum(|id| self.supporters.contains(&id))
    }

    fn record(&mut self, from: Id, response: VoteResponse) {
        self.last_log_ids.insert(from, response.last);
        if !self.answered.contains(&from) {
            self.answered.push(from);
        }
        if response.granted && !self.supporters.contains(&from) {
            self.supporters.push(from);
        }
    }
}

/// A replica in the pre-vote phase: it asks whether it could win an election before raising its term. This keeps a
/// partitioned replica from running up its term and deposing the leader once the partition heals. Its requests carry
/// its current term, not the next one.
#[derive(Clone, Debug)]
pub(crate) struct PreCandidate {
    pub(super) campaign: Campaign,
    /// Whether another replica has reported a longer log in this pre-vote round. If so, this replica does not stand for
    /// election.
    pub(super) saw_longer_log: bool,
    /// The votes that this replica collected as a candidate, if its election timed out and it fell back to pre-votes.
    /// The term is still the same, so late votes can complete the quorum.
    pub(super) votes: Vec<Id>,
}

impl PreCandidate {
    pub(crate) fn begin<C: Command>(core: &mut Core<C>, leader_suspected: bool, votes: Vec<Id>) -> PreCandidate {
        let mut candidate = PreCandidate {
            campaign: Campaign::begin(core, BTreeMap::new(), leader_suspected),
            saw_longer_log: false,
            votes,
        };
        core.timers.start(Timer::OtherResponses, core.now + core.options.timing.objection_time);
        candidate.send_requests(core);
        candidate
    }

    fn send_requests<C: Command>(&mut self, core: &mut Core<C>) -> bool {
        let peers = core.members.other_voters();
        self.campaign.send_requests(core, &peers, Body::PreVote)
    }

    pub(crate) fn advance<C: Command>(&mut self, core: &mut Core<C>) -> Option<Transition> {
        let now = core.now;
        core.timers.take_expired(Timer::OtherResponses, now);
        let is_request_due = core.timers.take_expired(Timer::Request, now);
        let has_quorum = self.campaign.has_quorum(core) && !self.saw_longer_log;
        if is_request_due && has_quorum {
            // A quorum has granted the pre-vote, but a silent replica may have a longer log. Former leaders that have
            // not been heard since have probably failed.
            let mut voters = core.members.other_voters();
            voters.retain(|&id| !core.was_last_heard_as_leader(id) && !self.campaign.answered.contains(&id));
            if self.campaign.send_requests(core, &voters, Body::PreVote) {
                debug!("asking for pre-votes again: not all replicas have responded");
            }
        } else if is_request_due {
            // If too few have responded, this replica is probably cut off. Back off to save messages. A single response
            // is enough if the leader seems to have failed, or if the silent voters may be busy with their disks. Of
            // three voters, only one may be left to respond, and its silence proves little.
            let keeps_trying = self.campaign.leader_suspected || core.options.storage == Storage::Stable;
            let needed = if keeps_trying { 1 } else { core.members.quorum() - 1 };
            if self.campaign.last_log_ids.len() < needed && core.members.quorum() > 2 {
                self.campaign.back_off(core);
            }
            // Start a fresh pre-vote round. Stop waiting for a replica with a longer log to take the lead: it has had
            // enough time.
            self.campaign.answered.clear();
            let saw_longer_log = std::mem::take(&mut self.saw_longer_log);
            if self.send_requests(core) {
                let granted = self.campaign.supporters.len();
                match saw_longer_log {
                    true => debug!("asking for pre-votes again: the replica whose log is ahead has not taken over"),
                    false => debug!("asking for pre-votes again: {granted} of {} are granted", core.members.quorum()),
                }
            }
        }
        self.start_election_if_ready(core)
    }

    pub(crate) fn on_pre_vote_response<C: Command>(
        &mut self,
        core: &Core<C>,
        from: Id,
        response: VoteResponse,
    ) -> Option<Transition> {
        self.campaign.record(from, response);
        // Unlike in standard Raft, give way to any replica with a longer log, so that its extra entries survive. That
        // replica will start its own campaign.
        if response.last > core.log.last() {
            debug!("starting no election for now: the log of {from} is ahead of this replica's");
            self.saw_longer_log = true;
        }
        self.start_election_if_ready(core)
    }

    /// Asks for pre-votes again soon if `rival` is behind this replica. The rival's request shows that it has no
    /// leader, and it may be unable to win. If its pre-vote is still missing, the back-off also starts over.
    ///
    /// Only the one that is ahead reacts, so two rivals cannot keep each other from backing off.
    pub(crate) fn on_rival<C: Command>(&mut self, core: &mut Core<C>, rival: Id, request: VoteRequest) {
        if is_ahead(core, rival, request) {
            return;
        }
        let shortest = core.options.timing.campaign_retry_min;
        core.timers.hasten(Timer::Request, core.now + shortest);
        if !self.campaign.supporters.contains(&rival) {
            self.campaign.retry_delay = shortest;
        }
    }

    /// Handles a vote that arrives after this replica's election has timed out. The term has not changed, so the vote
    /// still counts. With a slow disk or network, every vote may take longer than the timeout.
    pub(crate) fn on_late_vote<C: Command>(
        &mut self,
        core: &Core<C>,
        from: Id,
        response: VoteResponse,
    ) -> Option<Transition> {
        // A log entry of this term proves that another replica has won the election, so stop counting votes. The winner
        // may have changed the set of voters since. Our votes could be a quorum of that new set, and the term would
        // have two leaders.
        let is_decided = core.log.last().term == core.term;
        if is_decided || self.votes.is_empty() || !response.granted || self.votes.contains(&from) {
            return None;
        }
        info!("counting the late vote of {from} in term {}", core.term);
        self.votes.push(from);
        core.members
            .is_quorum(|id| self.votes.contains(&id))
            .then(|| Transition::Leader { last_log_ids: std::mem::take(&mut self.campaign.last_log_ids) })
    }

    pub(crate) fn suspects_leader(&self) -> bool {
        self.campaign.leader_suspected
    }

    /// Whether to leave the election to another pre-candidate, so that the two do not split the votes. The one that
    /// [`is_ahead`] continues.
    ///
    /// A replica does not yield to its own voter. It would forget its votes, which a slow disk may be about to complete.
    pub(crate) fn yields_to<C: Command>(&self, core: &Core<C>, other: Id, request: VoteRequest) -> bool {
        is_ahead(core, other, request) && voter::may_vote_for(core, request.last) && !self.votes.contains(&other)
    }

    /// Becomes a candidate if the pre-vote has succeeded. A quorum of grants is not enough: this replica also waits
    /// briefly for the other voters, and gives way if any has a longer log.
    pub(crate) fn start_election_if_ready<C: Command>(&mut self, core: &Core<C>) -> Option<Transition> {
        if !self.campaign.has_quorum(core) || self.saw_longer_log || !self.is_done_waiting(core) {
            return None;
        }
        Some(Transition::Candidate {
            leader_suspected: self.campaign.leader_suspected,
            voters: std::mem::take(&mut self.campaign.supporters),
            last_log_ids: std::mem::take(&mut self.campaign.last_log_ids),
        })
    }

    /// Whether all voters have responded to the pre-vote, or have had enough time to.
    fn is_done_waiting<C: Command>(&self, core: &Core<C>) -> bool {
        self.campaign.answered.len() >= core.members.other_voters().len()
            || core.timers.is_expired(Timer::OtherResponses, core.now)
    }
}

/// Whether the sender of `request` has a longer log than this replica, or an equal log and a higher ID.
fn is_ahead<C: Command>(core: &Core<C>, sender: Id, request: VoteRequest) -> bool {
    (request.last, sender) > (core.log.last(), core.own_id())
}

/// A replica that stands for election in the current term.
#[derive(Clone, Debug)]
pub(crate) struct Candidate {
    pub(super) campaign: Campaign,
    /// The replicas to ask for votes. With disks, these are all other voters. Otherwise they are usually those that
    /// granted the pre-vote.
    pub(super) voters: Vec<Id>,
}

impl Candidate {
    /// Becomes a candidate in a new term, and votes for itself. [Vote requests](Self::request_votes) go out only once
    /// that vote is durable.
    pub(crate) fn begin<C: Command>(
        core: &mut Core<C>,
        leader_suspected: bool,
        voters: Vec<Id>,
        last_log_ids: BTreeMap<Id, LogId>,
    ) -> Candidate {
        core.is_newcomer &= core.log.last() != LogId::default();
        core.vote_for(core.own_id());
        info!("starting an election in term {}", core.term);
        // Without disks, it is enough to ask the voters that granted the pre-vote. With disks, ask all voters: some may
        // have withheld the pre-vote only because they were busy writing.
        let voters = match core.options.storage {
            Storage::Stable => core.members.other_voters(),
            Storage::Memory => voters,
        };
        Candidate { campaign: Campaign::begin(core, last_log_ids, leader_suspected), voters }
    }

    pub(crate) fn request_votes<C: Command>(&mut self, core: &mut Core<C>) -> Option<Transition> {
        // Choose a random timeout of up to twice `campaign_timeout`, so that a split vote is unlikely to repeat. The
        // time for disk syncs is added afterwards: doubling that time too would only prolong the outage.
        let timeout = core.options.timing.campaign_timeout;
        let timeout = core.random_duration(timeout, 2 * timeout);
        let gives_up_at = core.now + core.plus_two_syncs(timeout);
        core.timers.start(Timer::Candidacy, gives_up_at);
        self.campaign.send_requests(core, &self.voters, Body::Vote);
        self.lead_with_quorum(core)
    }

    pub(crate) fn advance<C: Command>(&mut self, core: &mut Core<C>) -> Option<Transition> {
        if core.timers.take_expired(Timer::Candidacy, core.now) {
            info!(
                "not elected in term {}, with {} of {} votes: asking for pre-votes (a poll before an election)",
                core.term,
                self.campaign.supporters.len(),
                core.members.quorum()
            );
            return Some(Transition::PreCandidate {
                leader_suspected: self.campaign.leader_suspected,
                votes: std::mem::take(&mut self.campaign.supporters),
            });
        }
        if core.timers.take_expired(Timer::Request, core.now)
            && self.campaign.send_requests(core, &self.voters, Body::Vote)
        {
            debug!(
                "asking for votes again: {} of {} are granted",
                self.campaign.supporters.len(),
                core.members.quorum()
            );
        }
        None
    }

    pub(crate) fn on_vote_response<C: Command>(
        &mut self,
        core: &Core<C>,
        from: Id,
        response: VoteResponse,
    ) -> Option<Transition> {
        self.campaign.record(from, response);
        self.lead_with_quorum(core)
    }

    /// Handles a pre-vote response that arrives after the election has begun. Remembers where the sender's log ends, so
    /// that replication can start there if this replica wins.
    pub(crate) fn on_late_pre_vote(&mut self, from: Id, response: VoteResponse) {
        let last_log_ids = &mut self.campaign.last_log_ids;
        last_log_ids.entry(from).or_insert(response.last);
    }

    fn lead_with_quorum<C: Command>(&mut self, core: &Core<C>) -> Option<Transition> {
        self.campaign
            .has_quorum(core)
            .then(|| Transition::Leader { last_log_ids: std::mem::take(&mut self.campaign.last_log_ids) })
    }
}
