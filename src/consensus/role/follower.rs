//! The follower role: waiting for messages from the leader, and starting a campaign if none arrive (Raft §5.2).
//!
//! For how a follower appends entries to its log, see `replication/storing.rs`.

use std::time::Duration;

use ::log::{debug, info};

use super::transition::Transition;
use super::voter;
use crate::consensus::core::Core;
use crate::consensus::entry::Command;
use crate::consensus::message::{Body, VoteRequest};
use crate::consensus::time::Time;
use crate::consensus::timers::Timer;
use crate::consensus::types::Term;
use crate::id::Id;

#[derive(Clone, Debug)]
pub(crate) struct Follower {
    /// The time of the leader's last message; `None` if the leader is unknown or seems to have failed.
    pub(super) heard_at: Option<Time>,
    /// Whether this follower suspects that the leader has failed. Hearing from the leader clears the flag.
    pub(super) suspected: bool,
    /// Whether the leader's last message was free of doubt about its quorum.
    pub(super) is_leader_sure: bool,
    /// When this follower last told the leader that a long message is still arriving.
    pub(super) reported_at: Time,
    /// When a part of a long message last arrived from a leader that is free of doubt.
    pub(super) receiving_at: Option<Time>,
    /// Until when a suspicion starts no campaign, because this follower has granted a pre-vote.
    pub(super) supports_until: Time,
    pub(super) trigger: Trigger,
}

/// What has set the election timer, and so is logged as the reason for the campaign. Granting a pre-vote only delays
/// that campaign, so it is no trigger.
#[derive(Clone, Copy, Debug)]
pub(super) enum Trigger {
    /// A whole election timeout, or the shorter one of a replica's first start.
    Timeout,
    /// The caller suspects this leader to have failed; `None` if no leader was known.
    Suspicion(Option<Id>),
    WaitingClient,
    /// This pre-candidate's log is less up to date than the follower's.
    CandidateBehind(Id),
    /// The follower has withdrawn its own campaign in favour of this pre-candidate.
    GaveWayTo(Id),
}

impl Follower {
    /// Creates the follower state for a replica that starts for the first time.
    pub(crate) fn at_start<C: Command>(core: &mut Core<C>) -> Follower {
        let timeout = core.options.timing.first_election_timeout;
        let election_at = core.now + core.random_duration(timeout / 8, timeout);
        Follower::waiting(core, false, election_at)
    }

    /// A follower that does not know the leader, and starts a campaign at `election_at`.
    fn waiting<C: Command>(core: &mut Core<C>, suspected: bool, election_at: Time) -> Follower {
        core.timers.stop_all();
        core.timers.start(Timer::Election, election_at);
        Follower {
            heard_at: None,
            suspected,
            is_leader_sure: false,
            reported_at: Time::ZERO,
            receiving_at: None,
            supports_until: Time::ZERO,
            trigger: Trigger::Timeout,
        }
    }

    /// Creates the follower state after a restart from disk. If there may be a leader elsewhere, the replica avoids
    /// disrupting it by acting as if a heartbeat had just arrived.
    pub(crate) fn at_restart<C: Command>(core: &mut Core<C>) -> Follower {
        if core.term == Term(0) || core.members.is_sole_voter() {
            return Follower::at_start(core);
        }
        let mut follower = Follower::begin(core);
        follower.heard_at = Some(core.now);
        follower
    }

    /// Creates a follower that knows no leader yet, and starts its election timeout.
    pub(crate) fn begin<C: Command>(core: &mut Core<C>) -> Follower {
        let election_at = random_election_deadline(core);
        Follower::waiting(core, false, election_at)
    }

    /// Creates the follower state for a pre-candidate that withdraws in favour of a rival. The election timeout leaves
    /// the rival time to win. `suspected` is whether the old leader seems to have failed.
    pub(crate) fn yielding<C: Command>(core: &mut Core<C>, rival: Id, suspected: bool) -> Follower {
        let timeout = 2 * core.options.timing.campaign_timeout;
        let election_at = core.now + core.random_duration(timeout, 2 * timeout);
        Follower { trigger: Trigger::GaveWayTo(rival), ..Follower::waiting(core, suspected, election_at) }
    }

    /// Starts a campaign if the election timeout has passed.
    pub(crate) fn advance<C: Command>(&self, core: &mut Core<C>) -> Option<Transition> {
        if !core.timers.take_expired(Timer::Election, core.listened_until()) {
            return None;
        }
        if core.may_campaign() {
            let action = if core.skips_pre_votes() { "" } else { ": asking for pre-votes (a poll before an election)" };
            info!("{}{action}", self.reason_to_campaign(core));
        }
        Some(Transition::PreCandidate { leader_suspected: self.suspected, votes: Vec::new() })
    }

    fn reason_to_campaign<C: Command>(&self, core: &Core<C>) -> String {
        match self.trigger {
            Trigger::Timeout => match (core.leader, self.heard_at.max(self.receiving_at)) {
                (Some(leader), Some(at)) if self.is_leader_sure => {
                    format!("nothing heard from leader {leader} for {} ms", core.now.since(at).as_millis())
                }
                (Some(leader), _) => format!("election timeout, while leader {leader} doubts its quorum"),
                (None, _) if core.term == Term(0) => "no leader yet".to_owned(),
                (None, _) => format!("election timeout, without a working leader in term {}", core.term),
            },
            Trigger::Suspicion(Some(leader)) => format!("leader {leader} is suspected to have failed"),
            Trigger::Suspicion(None) => "the leader is suspected to have failed".to_owned(),
            Trigger::WaitingClient => "a client has had to wait for a leader".to_owned(),
            Trigger::CandidateBehind(id) => format!("{id} has begun a campaign, but its log is behind this replica's"),
            Trigger::GaveWayTo(id) => format!("no working leader has appeared since this replica gave way to {id}"),
        }
    }

    /// Starts the campaign at `at` for the reason `trigger`, unless it is due by then anyway.
    fn hasten<C: Command>(&mut self, core: &mut Core<C>, at: Time, trigger: Trigger) {
        if core.timers.hasten(Timer::Election, at) {
            self.trigger = trigger;
        }
    }

    pub(crate) fn restart_election_timeout<C: Command>(&mut self, core: &mut Core<C>) {
        let election_at = random_election_deadline(core);
        core.timers.start(Timer::Election, election_at);
        self.trigger = Trigger::Timeout;
    }

    /// Called once this replica's vote has been stored and sent. Restarts the election timeout, to give the candidate
    /// time to win.
    pub(crate) fn on_vote_stored<C: Command>(&mut self, core: &mut Core<C>) {
        self.restart_election_timeout(core);
    }

    /// The time since the leader's last message; `None` if the leader is unknown or seems to have failed.
    pub(crate) fn leader_heard_ago(&self, now: Time) -> Option<Duration> {
        self.heard_at.map(|at| now.since(at))
    }

    /// Whether this follower currently suspects that the leader has failed.
    pub(crate) fn suspects_leader(&self) -> bool {
        self.suspected
    }

    /// Records that the leader is working, and restarts the election timeout.
    ///
    /// Unlike in plain Raft, this is not called for every append. A leader that suspects it has lost its quorum sets
    /// `in_doubt` in its messages, and such messages must not delay an election.
    pub(crate) fn on_leader_message<C: Command>(&mut self, core: &mut Core<C>) {
        self.heard_at = Some(core.now);
        self.suspected = false;
        self.is_leader_sure = true;
        self.restart_election_timeout(core);
    }

    /// Records a message in which the leader doubts its quorum.
    pub(crate) fn on_leader_doubt(&mut self) {
        self.is_leader_sure = false;
    }

    /// Restarts the election timeout because a message from the leader is arriving, unless the leader is in doubt.
    /// Returns whether the leader is due a sign of life, because its message takes longer than heartbeats are apart.
    pub(crate) fn on_leader_bytes<C: Command>(&mut self, core: &mut Core<C>) -> bool {
        if self.is_leader_sure {
            self.receiving_at = Some(core.now);
            self.restart_election_timeout(core);
        }
        let quiet_since = self.reported_at.max(self.heard_at.unwrap_or(Time::ZERO));
        let is_due = core.now.since(quiet_since) >= core.options.timing.heartbeat_interval * 3 / 2;
        if is_due {
            self.reported_at = core.now;
        }
        is_due
    }

    /// Forgets the leader because its term is over. The election timeout is not restarted, because a higher term
    /// alone does not show that there is a working leader.
    pub(crate) fn forget_leader(&mut self) {
        self.heard_at = None;
        self.suspected = false;
    }

    /// Marks the leader as probably failed, and shortens the election timeout.
    ///
    /// The suspicion may be wrong, so the election starts only once `suspicion_patience` has passed since the leader's
    /// last message. It also leaves time to a pre-candidate that this follower has just supported.
    pub(crate) fn suspect_leader<C: Command>(&mut self, core: &mut Core<C>) {
        let timeout = core.options.timing.suspicion_patience;
        let heard_at = self.heard_at.take().unwrap_or(core.now);
        let leader = core.leader.take();
        self.suspected = true;
        let soon = core.now.max(heard_at + timeout).max(self.supports_until) + jitter(core);
        self.hasten(core, soon, Trigger::Suspicion(leader));
    }

    /// Shortens the election timeout, because a client is waiting and no leader is known.
    pub(crate) fn hurry<C: Command>(&mut self, core: &mut Core<C>) {
        let timeout = core.plus_two_syncs(core.options.timing.leaderless_patience);
        let election_at = core.now + core.random_duration(timeout, 2 * timeout);
        // The server also calls this when it suspects the leader, even if no client waits.
        let trigger = if matches!(self.trigger, Trigger::Suspicion(_)) { self.trigger } else { Trigger::WaitingClient };
        self.hasten(core, election_at, trigger);
    }

    /// Starts a campaign at once, because a client is waiting and there probably is a leader that will respond.
    pub(crate) fn seek_leader<C: Command>(&mut self, core: &mut Core<C>) {
        let soon = core.now + jitter(core);
        self.hasten(core, soon, Trigger::WaitingClient);
    }

    /// Handles a request for a pre-vote, which asks whether this replica would vote for the sender in the next term.
    pub(crate) fn on_pre_vote<C: Command>(&mut self, core: &mut Core<C>, from: Id, request: VoteRequest) {
        let timing = &core.options.timing;
        let stickiness = match request.leader_suspected {
            true => timing.suspected_stickiness,
            false => timing.leader_stickiness,
        };
        let heard_at = self.heard_at.and(self.heard_at.max(self.receiving_at));
        // Refuse while the leader is heard, so that a replica which was cut off cannot depose it (thesis §4.2.3, §9.6).
        // The lease does not rely on this refusal.
        let hears_leader = heard_at.is_some_and(|at| core.listened_until().since(at) < stickiness);
        let may_vote = voter::may_vote_for(core, request.last);
        if !hears_leader && request.last < core.log.last() {
            // The leader seems to be gone, but the candidate's log is behind this replica's. So this replica is the
            // better candidate, and starts its own campaign.
            self.suspected |= request.leader_suspected;
            let soon = core.now + jitter(core);
            self.hasten(core, soon, Trigger::CandidateBehind(from));
        }
        let granted = !hears_leader && may_vote;
        if granted {
            // Give the candidate time to win its election before this replica starts a campaign.
            let later = core.now + core.plus_two_syncs(2 * core.options.timing.campaign_timeout);
            core.timers.postpone(Timer::Election, later);
            self.supports_until = core.now + core.options.timing.campaign_timeout;
        } else {
            match core.leader {
                _ if !hears_leader => voter::log_refused_pre_vote(core, from, request.last),
                Some(leader) => debug!("refusing {from} a pre-vote: leader {leader} was heard too recently"),
                None => debug!("refusing {from} a pre-vote: this replica has just restarted, and may have a leader"),
            }
        }
        core.send(from, Body::PreVoteResponse(core.vote_response(granted)));
    }
}

fn random_election_deadline<C: Command>(core: &mut Core<C>) -> Time {
    let shortest = core.options.timing.election_timeout;
    let longest = core.options.timing.longest_election_timeout();
    core.now + core.random_duration(shortest, longest)
}

/// A very short random delay, so that two replicas reacting to the same event do not act at the same time.
fn jitter<C: Command>(core: &mut Core<C>) -> Duration {
    core.random_duration(Duration::ZERO, core.options.timing.campaign_retry_min)
}
