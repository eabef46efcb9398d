//! Decides whether a member is ready and, if it is not, which reason it reports.
//!
//! A member is ready if it can serve clients and also counts towards a quorum, so that another member may be stopped.
//! (A member that was started with `--learner` only has to serve clients.) The second condition makes a rolling upgrade
//! safe, because the upgrade stops the next member as soon as the restarted member reports that it is ready. The
//! decision is a pure function of the [`Facts`].
//!
//! Two members need one connection in each direction. They are *linked* if both connections are open, and *half linked*
//! if only one is.

use log::Level;

use super::problem::Problem;
use crate::member::peers;
use crate::member::peers::handshake::DiskState;
use crate::member::peers::split_brain::ServingState;
use leasekv::id::Id;

/// The member's state at one moment, as far as readiness depends on it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Facts<'a> {
    pub role: Role,
    pub disk: DiskState,
    /// Whether the member serves, is still starting, or has stopped serving to prevent a split brain.
    pub serving_state: &'a ServingState,
    /// What keeps this member from taking part in Raft, if anything. For example, a peer may refuse it for having lost
    /// data. See [`Peers::problem`](peers::Peers::problem).
    pub admission: Option<peers::Problem>,
    pub has_log: bool,
    /// Whether this member has the committed log entry with the cluster's random ID, by which peers recognize each
    /// other.
    pub has_cluster_id: bool,
    /// Whether this member has applied the switch to a log version in which requests are served.
    pub has_served_version: bool,
    /// Whether all members are known to offer that version.
    pub may_all_switch: bool,
    pub is_voter: bool,
    /// Whether `--learner` is set, so that the member may be ready although it is not a voter.
    pub may_be_learner: bool,
    /// Whether the member has been ready at some time since it started.
    pub was_ready: bool,
    /// Whether the member is still writing a snapshot from the leader to disk, or has not caught up since then.
    pub is_behind_after_snapshot: bool,
    /// A peer that is missing from the quorum because it has lost its data.
    pub refused_peer: Option<Id>,
    /// The leader, if a connection to or from it is missing.
    pub unlinked_leader: Option<Id>,
    /// A voter that is running, but is connected with this member in only one direction.
    pub half_linked_voter: Option<Id>,
    /// The leader, if this member's connection to it is too slow or lossy to serve clients.
    pub degraded_link: Option<Id>,
}

/// The member's role in Raft, with the facts that matter only in that role.
#[derive(Clone, Copy, Debug)]
pub(super) enum Role {
    Leaderless,
    Follower {
        /// Whether this follower's data is recent. Also true if the data is stale only because an expensive command has
        /// just blocked this member's event loop.
        is_current: bool,
    },
    Leader {
        /// Whether this leader has connections to a majority.
        reaches_majority: bool,
        /// Whether it is waiting for a majority to respond.
        awaits_quorum: bool,
        /// Whether that wait has timed out.
        doubts_quorum: bool,
        /// Whether it lacked a majority at the end of the last step.
        was_cut_off: bool,
    },
}

impl Facts<'_> {
    /// Returns the reason why the member is not ready, or `None` if it is ready.
    ///
    /// If several reasons apply, a root cause such as a hanging disk takes precedence over a [`problem`](Self::problem)
    /// that may result from it. The [`rival`](peers::Peers::rival) closure returns an initial voter that keeps
    /// connecting with the data of another cluster. It is called only if the member is serving.
    pub(super) fn unready(&self, rival: impl FnOnce() -> Option<Id>) -> Option<Problem> {
        match (self.disk, self.serving_state) {
            (DiskState::Hangs, _) => Some(Problem::DiskHangs),
            (DiskState::LostFiles, _) => Some(Problem::LostFiles),
            (DiskState::Works, ServingState::Starting) => Some(Problem::Starting),
            (DiskState::Works, ServingState::Stopped(stop)) => Some(Problem::Stopped(stop.clone())),
            (DiskState::Works, ServingState::Serving) => {
                let problem = self.problem().or(self.is_behind_after_snapshot.then_some(Problem::Behind));
                let degraded = self.degraded_link.filter(|_| !self.is_refused()).map(Problem::Degraded);
                rival().map(Problem::SecondCluster).or(degraded).or(problem)
            }
        }
    }

    /// The reason for not being ready that follows from Raft and the connections alone, if any.
    pub(super) fn problem(&self) -> Option<Problem> {
        // Every new cluster passes through the switch. It can stay away only under a leader of the last release.
        let unswitched = match self.role {
            Role::Follower { .. } if !self.may_all_switch => Problem::OldVersion,
            Role::Follower { .. } => Problem::Behind,
            Role::Leader { .. } | Role::Leaderless => Problem::NoLeader(None),
        };
        self.serving_problem().or((!self.has_served_version).then_some(unswitched)).or_else(|| self.quorum_problem())
    }

    /// Whether a peer has rejected this member's handshake.
    fn is_refused(&self) -> bool {
        matches!(self.admission, Some(peers::Problem::Refused(..)))
    }

    /// The reason why the member cannot serve clients, if any.
    fn serving_problem(&self) -> Option<Problem> {
        // Until a new member has received the cluster's ID, its peers may not recognize it. That is a normal part of
        // joining, so it is not reported as an admission problem.
        let lacks_data = !self.has_log || self.admission.is_some() && !self.has_cluster_id;
        if lacks_data && !self.is_voter && !self.is_refused() {
            return Some(Problem::Joining);
        }
        if let Some(problem) = self.admission {
            return Some(Problem::NotAdmitted(problem));
        }
        match self.role {
            Role::Leaderless => Some(Problem::NoLeader(self.refused_peer)),
            Role::Follower { is_current } => (!is_current).then_some(Problem::Behind),
            Role::Leader { reaches_majority, awaits_quorum, doubts_quorum, was_cut_off } => {
                // A leader that counts as cut off stays so until a majority responds, even if its connections are back.
                let is_cut_off = doubts_quorum || !reaches_majority || was_cut_off && awaits_quorum;
                is_cut_off.then_some(Problem::NoMajority(self.refused_peer))
            }
        }
    }

    /// The reason, if any, why the quorum cannot rely on this member although it serves clients: it is not a voter, or
    /// it lacks a connection to or from another voter.
    fn quorum_problem(&self) -> Option<Problem> {
        if !self.is_voter {
            return (!self.may_be_learner).then_some(Problem::Learner);
        }
        // A missing connection to another voter counts only until this member is first ready after its start. Later,
        // the failure of one voter must not make all other members unready.
        let voter = self.half_linked_voter.filter(|_| !self.was_ready);
        self.unlinked_leader.or(voter).map(Problem::Unlinked)
    }
}

/// The level at which a reason is logged. Reasons that are expected, for a new member or during startup, are not
/// warnings.
pub(super) fn level_of(reason: &Problem, is_starting: bool) -> Level {
    let is_new = matches!(reason, Problem::Joining | Problem::Learner);
    if is_new || is_starting && reason.is_usual_at_start() { Level::Info } else { Level::Warn }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::member::peers::handshake::Refusal;
    use crate::member::peers::split_brain::Stop;

    const PEER: Id = Id(2);
    const REFUSED: peers::Problem = peers::Problem::Refused(PEER, Refusal::Emptied);
    const READY: Facts<'_> = Facts {
        role: Role::Follower { is_current: true },
        disk: DiskState::Works,
        serving_state: &ServingState::Serving,
        admission: None,
        has_log: true,
        has_cluster_id: true,
        has_served_version: true,
        may_all_switch: true,
        is_voter: true,
        may_be_learner: false,
        was_ready: true,
        is_behind_after_snapshot: false,
        refused_peer: None,
        unlinked_leader: None,
        half_linked_voter: None,
        degraded_link: None,
    };

    fn reason(facts: Facts<'_>) -> Option<Problem> {
        facts.unready(|| None)
    }

    #[test]
    fn no_member_is_ready_before_the_switch_to_a_served_version() {
        let old = Facts { has_served_version: false, ..READY };
        assert_eq!(old.problem(), Some(Problem::Behind));
        assert_eq!(Facts { may_all_switch: false, ..old }.problem(), Some(Problem::OldVersion));
        assert_eq!(Facts { role: Role::Leaderless, ..old }.problem(), Some(Problem::NoLeader(None)));
    }

    #[test]
    fn a_follower_is_ready_with_a_leader_and_current_keys() {
        assert_eq!(reason(READY), None);
        assert_eq!(Facts { role: Role::Follower { is_current: false }, ..READY }.problem(), Some(Problem::Behind));
        let leaderless = Facts { role: Role::Leaderless, refused_peer: Some(PEER), ..READY };
        assert_eq!(leaderless.problem(), Some(Problem::NoLeader(Some(PEER))));
        let storing = Facts { is_behind_after_snapshot: true, ..READY };
        assert_eq!((storing.problem(), reason(storing)), (None, Some(Problem::Behind)));
    }

    #[test]
    fn a_leader_that_was_cut_off_is_ready_only_once_a_majority_has_responded() {
        for (reaches_majority, awaits_quorum, doubts_quorum, was_cut_off, is_ready) in [
            (true, false, false, false, true),
            (true, true, false, false, true),
            (true, true, true, false, false),
            (false, false, false, false, false),
            (true, true, false, true, false),
            (true, false, false, true, true),
        ] {
            let role = Role::Leader { reaches_majority, awaits_quorum, doubts_quorum, was_cut_off };
            assert_eq!(Facts { role, ..READY }.problem(), (!is_ready).then_some(Problem::NoMajority(None)), "{role:?}");
        }
    }

    #[test]
    fn a_one_way_link_matters_to_the_leader_always_and_to_another_voter_only_after_a_start() {
        assert_eq!(Facts { unlinked_leader: Some(PEER), ..READY }.problem(), Some(Problem::Unlinked(PEER)));
        let half_linked = Facts { half_linked_voter: Some(PEER), ..READY };
        assert_eq!(half_linked.problem(), None);
        assert_eq!(Facts { was_ready: false, ..half_linked }.problem(), Some(Problem::Unlinked(PEER)));
    }

    #[test]
    fn a_learner_is_ready_only_if_it_is_meant_to_stay_one() {
        let learner = Facts { is_voter: false, ..READY };
        assert_eq!(learner.problem(), Some(Problem::Learner));
        assert_eq!(Facts { may_be_learner: true, ..learner }.problem(), None);
    }

    #[test]
    fn a_new_member_is_joining_until_it_has_the_cluster_id_unless_it_is_refused() {
        let empty = Facts { is_voter: false, has_log: false, has_cluster_id: false, ..READY };
        assert_eq!(empty.problem(), Some(Problem::Joining));
        assert_eq!(Facts { admission: Some(REFUSED), ..empty }.problem(), Some(Problem::NotAdmitted(REFUSED)));
        let stranger = peers::Problem::Stranger(PEER);
        let begun = Facts { has_log: true, admission: Some(stranger), ..empty };
        assert_eq!(begun.problem(), Some(Problem::Joining));
        assert_eq!(Facts { has_cluster_id: true, ..begun }.problem(), Some(Problem::NotAdmitted(stranger)));
    }

    #[test]
    fn only_a_member_without_a_vote_and_without_data_is_joining() {
        let learner = Facts { is_voter: false, may_be_learner: true, ..READY };
        assert_eq!(Facts { has_log: false, ..learner }.problem(), Some(Problem::Joining));
        assert_eq!(Facts { has_cluster_id: false, ..learner }.problem(), None);
        let founder = Facts { role: Role::Leaderless, has_log: false, has_cluster_id: false, ..READY };
        assert_eq!(founder.problem(), Some(Problem::NoLeader(None)));
    }

    #[test]
    fn not_serving_is_named_before_not_counting_for_the_majority() {
        let unlinked = Facts { unlinked_leader: Some(PEER), half_linked_voter: Some(Id(3)), was_ready: false, ..READY };
        assert_eq!(unlinked.problem(), Some(Problem::Unlinked(PEER)));
        assert_eq!(Facts { is_voter: false, may_be_learner: true, ..unlinked }.problem(), None);
        let leaderless = Facts { role: Role::Leaderless, is_behind_after_snapshot: true, ..unlinked };
        assert_eq!(reason(leaderless), Some(Problem::NoLeader(None)));
    }

    #[test]
    fn a_cause_is_named_before_what_follows_from_it() {
        let degraded = Facts { role: Role::Follower { is_current: false }, degraded_link: Some(PEER), ..READY };
        assert_eq!(reason(degraded), Some(Problem::Degraded(PEER)));
        let refused = Facts { admission: Some(REFUSED), ..degraded };
        assert_eq!(reason(refused), Some(Problem::NotAdmitted(REFUSED)));
        assert_eq!(degraded.unready(|| Some(PEER)), Some(Problem::SecondCluster(PEER)));
        assert_eq!(reason(Facts { serving_state: &ServingState::Starting, ..degraded }), Some(Problem::Starting));
        let stopped = Facts { serving_state: &ServingState::Stopped(Stop::ForgotPeer(PEER)), ..degraded };
        assert_eq!(stopped.unready(|| Some(PEER)), Some(Problem::Stopped(Stop::ForgotPeer(PEER))));
        assert_eq!(reason(Facts { disk: DiskState::Hangs, ..stopped }), Some(Problem::DiskHangs));
        assert_eq!(reason(Facts { disk: DiskState::LostFiles, ..stopped }), Some(Problem::LostFiles));
    }

    #[test]
    fn the_usual_waits_of_a_start_are_no_warnings() {
        let levels = |reason| [true, false].map(|is_starting| level_of(&reason, is_starting));
        assert_eq!(levels(Problem::NoLeader(None)), [Level::Info, Level::Warn]);
        assert_eq!(levels(Problem::Joining), [Level::Info; 2]);
        assert_eq!(levels(Problem::DiskHangs), [Level::Warn; 2]);
    }
}
