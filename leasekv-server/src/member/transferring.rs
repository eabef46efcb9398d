//! Moves the leadership at an operator's request. The hand-over is that of a shutdown, but the member stays.

use std::time::Duration;

use super::Member;
use super::goal::{GoalError, Health};
use super::peers::Peers;
use leasekv::consensus::{Term, Time};
use leasekv::id::Id;

/// How long a leader that was asked to hand over to any voter does so again whenever it is elected itself.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(5);

/// A request to hand over to any voter, which no operator's command repeats.
#[derive(Clone, Copy, Debug)]
pub(super) struct Failover {
    /// The term of the last attempt.
    term: Term,
    until: Time,
}

/// A hand-over in progress.
#[derive(Clone, Copy, Debug)]
pub(super) struct Transfer {
    /// The successor; `None` if any voter will do.
    pub to: Option<Id>,
    /// Whether a voter was asked to take over, which costs the leader its lease.
    pub has_asked: bool,
}

impl Member {
    /// Chooses a voter that could take over from this leader now.
    ///
    /// # Errors
    ///
    /// There is none, or none yet. The error says why.
    pub fn choose_successor(&mut self, peers: &Peers) -> Result<Id, GoalError> {
        self.check_transfer()?;
        let voters = self.consensus.members().other_voters();
        let with_health = |health| voters.iter().find(|id| self.health(**id, peers) == health);
        match with_health(Health::Current).or(with_health(Health::Behind)) {
            Some(&id) => self.check_successor(id, peers).map(|()| id),
            None => Err(GoalError::Refused("no other member with a vote responds".to_owned())),
        }
    }

    /// Takes the next step to make `to` the leader. Returns `Ok` only at that member, once it leads.
    ///
    /// # Errors
    ///
    /// The transfer is still in progress, or was refused. The error says why.
    pub fn transfer_to(&mut self, to: Id, peers: &Peers) -> Result<(), GoalError> {
        self.check_transfer()?;
        if to == self.id() {
            return Ok(());
        }
        self.check_successor(to, peers)?;
        self.begin_transfer(Some(to));
        Err(GoalError::Waiting(format!("the leader hands over to member {to}")))
    }

    /// Whether this member is handing over the leadership, for whatever reason.
    pub fn is_handing_over(&self) -> bool {
        self.consensus.is_leader() && self.resigns_at.is_some()
    }

    /// Begins to hand over to `to`, or to any voter. If that voter does not catch up soon, this member goes on leading.
    /// Does nothing unless this member leads, and is not handing over already.
    pub fn begin_transfer(&mut self, to: Option<Id>) {
        if self.consensus.is_leader() && self.resigns_at.is_none() {
            let now = self.consensus.now();
            self.resigns_at = Some(now);
            self.steps_down_at = Some(now + 2 * self.health_timeout());
            self.transfer = Some(Transfer { to, has_asked: false });
            let until = self.failover.map_or(now + FAILOVER_TIMEOUT, |it| it.until);
            self.failover = to.is_none().then_some(Failover { term: self.consensus.term(), until });
        }
    }

    /// Hands over again if the successor has lost its election to this member, as it does while its links are opening.
    pub(super) fn continue_failover(&mut self) {
        let consensus = &self.consensus;
        let has_successor = consensus.leader().is_some() && !consensus.is_leader();
        self.failover.take_if(|it| has_successor || it.until <= consensus.now());
        if self.failover.is_some_and(|it| it.term < consensus.term()) && self.check_transfer().is_ok() {
            self.begin_transfer(None);
        }
    }

    fn check_transfer(&self) -> Result<(), GoalError> {
        let consensus = &self.consensus;
        if consensus.members().is_sole_voter() {
            Err(GoalError::Refused(format!("member {} is the only one with a vote, so no other can lead", self.id())))
        } else if !consensus.is_leader() || !consensus.is_up_to_date() || self.is_handing_over() {
            Err(GoalError::Waiting("a leader has to be elected".to_owned()))
        } else if consensus.doubts_quorum() {
            Err(GoalError::Waiting("a leader with a majority is needed".to_owned()))
        } else {
            Ok(())
        }
    }

    fn check_successor(&mut self, id: Id, peers: &Peers) -> Result<(), GoalError> {
        let members = self.consensus.members();
        let refusal = match self.health(id, peers) {
            _ if !members.contains(id) => format!("there is no member {id}"),
            _ if !members.is_voter(id) => {
                format!("member {id} is a learner, and cannot lead; `member add` gives it a vote")
            }
            Health::Lost => format!("member {id} does not respond"),
            Health::Behind => {
                // An idle follower shows that it is alive only by acknowledging an entry.
                self.requests.needs_entry = true;
                return Err(GoalError::Waiting(format!("member {id} is catching up")));
            }
            Health::Current => return Ok(()),
        };
        Err(GoalError::Refused(refusal))
    }
}
