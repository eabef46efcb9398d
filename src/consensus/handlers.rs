//! What a replica does with each of Raft's messages.
//!
//! | handler | the replica that acts | what it does |
//! | --- | --- | --- |
//! | `handle_update` | any but the leader | follows the leader from which it has heard |
//! | `handle_vote_request` | any | grants or refuses its vote |
//! | `handle_vote_response` | a candidate | counts the vote, and leads once it has a quorum |
//! | `handle_append_entry` | a follower | stores the leader's entries, and acknowledges them |
//! | `handle_append_entry_response` | the leader | commits the entries that a quorum has |
//!
//! Pre-votes, snapshots and leadership transfer follow these five. Clients' requests are handled by `handle_put` and
//! `handle_get` in `kv/service.rs`.
//!
//! `handle_message` compares the terms first, so each handler sees only messages of the replica's current term.

use std::collections::BTreeMap;

use ::log::{debug, error, info};

use super::entry::Command;
use super::message::{
    Append, AppendResponse, Body, Message, SnapshotPart, SnapshotResponse, VoteRequest, VoteResponse,
};
use super::node::Consensus;
use super::replication::{installing, storing};
use super::role::follower::Follower;
use super::role::transition::Transition;
use super::role::{Role, voter};
use crate::id::Id;

impl<C: Command> Consensus<C> {
    /// Applies Raft's rules for terms (§5.1), and passes the message to its handler.
    pub(super) fn handle_message(&mut self, from: Id, message: Message<C>) {
        self.core.note_heard(from);
        let origin = message.origin(from);
        // A message of an earlier term is refused. So a deposed leader gets no acknowledgement from anyone who has
        // voted for its successor.
        if message.term < self.core.term {
            return self.reject_stale_term(origin, &message.body);
        }
        // A later term ends this replica's candidacy or leadership.
        if message.term > self.core.term {
            if self.is_leader() {
                info!("stepping down as the leader of term {}: {from} is in term {}", self.core.term, message.term);
            }
            self.enter_term(message.term);
        }
        match message.body {
            Body::Vote(request) => self.handle_vote_request(from, request),
            Body::VoteResponse(response) => self.handle_vote_response(from, response),
            Body::Append(append) => self.handle_append_entry(origin, append),
            Body::AppendResponse(response) => self.handle_append_entry_response(from, &response),
            Body::PreVote(request) => self.handle_pre_vote_request(from, request),
            Body::PreVoteResponse(response) => self.handle_pre_vote_response(from, response),
            Body::Snapshot(part) => self.handle_snapshot(from, &part),
            Body::SnapshotResponse(response) => self.handle_snapshot_response(from, response),
            Body::TimeoutNow => self.handle_timeout_now(from),
        }
    }

    /// Handles a sign of life from `leader`: this replica follows it, and restarts its election timeout (§5.2).
    ///
    /// There is no separate message for this. Every append is such a sign, and so is a part of a snapshot. If the leader
    /// is `in_doubt` about its quorum, the timeout keeps running, so that the followers can replace it.
    ///
    /// Returns `false` if another replica leads this term. Raft rules that out, so the message must be ignored.
    fn handle_update(&mut self, leader: Id, in_doubt: bool) -> bool {
        let term = self.core.term;
        if let Some(other) = self.core.leader.filter(|&known| known != leader) {
            error!("{leader} claims to lead term {term}, but {other} does");
            return false;
        }
        if self.core.leader.is_none() {
            info!("following {leader} in term {term}");
            // A candidate has lost its election.
            if !matches!(self.role, Role::Follower(_)) {
                self.become_follower();
            }
            self.core.leader = Some(leader);
        }
        if let Role::Follower(follower) = &mut self.role {
            match in_doubt {
                true => follower.on_leader_doubt(),
                false => follower.on_leader_message(&mut self.core),
            }
        }
        true
    }

    /// Handles Raft's RequestVote. A replica votes once in a term, and only for a log that is at least as up to date as
    /// its own; `role/voter.rs` has these two rules (§5.2, §5.4.1).
    fn handle_vote_request(&mut self, candidate: Id, request: VoteRequest) {
        let granted = voter::vote(&mut self.core, candidate, request);
        self.core.send(candidate, Body::VoteResponse(self.core.vote_response(granted)));
        if !granted {
            return;
        }
        // Give the candidate time to win, instead of competing with it.
        match &mut self.role {
            Role::Follower(follower) => follower.restart_election_timeout(&mut self.core),
            Role::PreCandidate(_) => self.become_follower(),
            Role::Candidate(_) | Role::Leader(_) => unreachable!("it has voted for itself in this term"),
        }
    }

    /// Handles the response to a RequestVote. A candidate becomes the leader once a quorum has voted for it (§5.2).
    fn handle_vote_response(&mut self, voter: Id, response: VoteResponse) {
        let transition = match &mut self.role {
            Role::Candidate(candidate) => candidate.on_vote_response(&self.core, voter, response),
            // Its election has timed out, but the term is the same, so the vote still counts.
            Role::PreCandidate(candidate) => candidate.on_late_vote(&self.core, voter, response),
            // The vote is no longer needed, but it shows that the follower is alive.
            Role::Leader(leader) => return leader.replicator.note_present(voter),
            Role::Follower(_) => return,
        };
        self.change_role(transition);
    }

    /// Handles Raft's AppendEntries, which has come from `leader` directly or through other followers. An append without
    /// entries is a heartbeat. `replication/storing.rs` checks that the logs match, stores the entries, and responds
    /// (§5.3).
    fn handle_append_entry(&mut self, leader: Id, append: Append<C>) {
        self.core.note_heard_as_leader(leader);
        if append.in_doubt && self.awaits_election() {
            // The leader itself doubts that it has a quorum, so its append does not cancel the attempt to replace it.
            // This replica takes it for the leader only while it stores the entries.
            self.core.leader = Some(leader);
            storing::receive_append(&mut self.core, leader, append);
            self.core.leader = None;
        } else if self.handle_update(leader, append.in_doubt) {
            storing::receive_append(&mut self.core, leader, append);
        }
    }

    /// Handles the response to an AppendEntries. The leader notes how far the follower's log matches its own, and goes
    /// back if the follower has refused. Then it commits what a quorum has, which renews its lease; `role/leader.rs` has
    /// the rules for that (§5.3, §5.4.2).
    fn handle_append_entry_response(&mut self, follower: Id, response: &AppendResponse) {
        if let Role::Leader(leader) = &mut self.role {
            let reported_commit = leader.replicator.on_append_response(&mut self.core, follower, response);
            leader.commit(&mut self.core, reported_commit);
        }
    }

    /// Handles the question whether this replica would vote for `sender` in the next term. The answer binds nobody
    /// (thesis §9.6).
    fn handle_pre_vote_request(&mut self, sender: Id, request: VoteRequest) {
        let core = &mut self.core;
        // An election is waiting for this replica's vote to reach the disk. A pre-vote could disrupt it.
        if core.is_storing_vote() {
            return;
        }
        // Of two pre-candidates, only one goes on, so that they do not split the votes.
        if let Role::PreCandidate(candidate) = &mut self.role {
            if candidate.yields_to(core, sender, request) {
                let lead = if request.last > core.log.last() { "its log is ahead" } else { "its ID is higher" };
                info!("giving way to {sender}: it campaigns too, and {lead}");
                self.role = Role::Follower(Follower::yielding(core, sender, candidate.suspects_leader()));
            } else {
                candidate.on_rival(core, sender, request);
            }
        }
        match &mut self.role {
            Role::Follower(follower) => follower.on_pre_vote(core, sender, request),
            Role::PreCandidate(_) | Role::Candidate(_) => {
                let granted = voter::may_vote_for(core, request.last);
                if !granted {
                    voter::log_refused_pre_vote(core, sender, request.last);
                }
                core.send(sender, Body::PreVoteResponse(core.vote_response(granted)));
            }
            Role::Leader(leader) => leader.replicator.note_seeks_leader(sender),
        }
    }

    /// Handles the answer to that question. A pre-candidate needs a quorum of pre-votes to start an election.
    fn handle_pre_vote_response(&mut self, voter: Id, response: VoteResponse) {
        let transition = match &mut self.role {
            Role::PreCandidate(candidate) => candidate.on_pre_vote_response(&self.core, voter, response),
            Role::Candidate(candidate) => return candidate.on_late_pre_vote(voter, response),
            Role::Follower(_) | Role::Leader(_) => return,
        };
        self.change_role(transition);
    }

    /// Handles Raft's InstallSnapshot: a part of a snapshot, in place of entries that the leader has removed (§7).
    fn handle_snapshot(&mut self, leader: Id, part: &SnapshotPart) {
        if self.handle_update(leader, part.in_doubt) {
            installing::receive_part(&mut self.core, leader, part);
        }
    }

    /// Handles the response to an InstallSnapshot, which tells the leader where to continue.
    fn handle_snapshot_response(&mut self, follower: Id, response: SnapshotResponse) {
        if let Role::Leader(leader) = &mut self.role {
            leader.replicator.on_part_response(&self.core, follower, response);
        }
    }

    /// Handles the leader's request to take over: starts an election immediately (thesis §3.10). No pre-votes are
    /// needed, because they protect a working leader, and this leader has asked to be replaced.
    fn handle_timeout_now(&mut self, leader: Id) {
        let core = &mut self.core;
        if core.leader != Some(leader) || !matches!(self.role, Role::Follower(_)) {
            return;
        }
        info!("leader {leader} asks this replica to take over");
        core.transfer_term = Some(core.term);
        let voters = core.members.other_voters();
        self.change_role(Some(Transition::Candidate { leader_suspected: true, voters, last_log_ids: BTreeMap::new() }));
    }

    /// Refuses a request of an earlier term, so that its sender learns the current one (§5.1). Ignores a response.
    fn reject_stale_term(&mut self, sender: Id, body: &Body<C>) {
        let core = &mut self.core;
        if matches!(body, Body::PreVote(_) | Body::Vote(_)) {
            debug!("not voting for {sender}: its term is older than {}", core.term);
        }
        let refusal = match *body {
            Body::Append(Append { sent_at, .. }) | Body::Snapshot(SnapshotPart { sent_at, .. }) => {
                Body::AppendResponse(AppendResponse { receipts: Vec::new(), commit: core.log.commit_index(), sent_at })
            }
            Body::PreVote(_) => Body::PreVoteResponse(core.vote_response(false)),
            Body::Vote(_) => Body::VoteResponse(core.vote_response(false)),
            Body::AppendResponse(_)
            | Body::SnapshotResponse(_)
            | Body::PreVoteResponse(_)
            | Body::VoteResponse(_)
            | Body::TimeoutNow => return,
        };
        match &mut self.role {
            // A leader answers with an append instead, which also tells the sender whom to follow.
            Role::Leader(leader) => leader.replicator.note_seeks_leader(sender),
            // While this replica's vote is being written to disk, the new term's election may not be over. A refusal
            // would move the sender to that term. Finding no leader there, it might start a competing election.
            _ if core.is_storing_vote() => {}
            _ => core.send(sender, refusal),
        }
    }

    /// Whether this replica follows nobody, and waits for a new leader to be elected: it suspects that the last one has
    /// failed, or is asking for pre-votes. A learner cannot campaign, so it waits for the voters' result.
    fn awaits_election(&self) -> bool {
        let wants_election = match &self.role {
            Role::Follower(follower) => follower.suspects_leader(),
            Role::PreCandidate(_) => true,
            Role::Candidate(_) | Role::Leader(_) => false,
        };
        let is_learner = !self.core.members.is_voter(self.core.own_id());
        self.core.leader.is_none() && (wants_election || is_learner)
    }
}
