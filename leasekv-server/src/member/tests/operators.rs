//! Simulated operators who change the membership. Like `leasekv-server member`, each one resends its request (a *goal*)
//! until the change is complete or refused.

use std::time::Duration;

use rand::RngExt;
use rand::seq::IndexedRandom;

use super::node::Node;
use super::world::{Event, MAX_MACHINES, World, id};
use crate::member::goal::{Goal, Unreached};
use leasekv::consensus::Members;
use leasekv::id::Id;

/// The number of operators who work at the same time.
pub(super) const OPERATORS: usize = 2;
/// The pause between two attempts.
pub(super) const PAUSE: Duration = Duration::from_millis(40);

/// An operator's state.
#[derive(Default)]
pub(super) struct Operator {
    goal: Option<Goal>,
    /// The latest reason why the requested membership change is not complete yet.
    reason: String,
}

impl World {
    /// Lets an operator request a new membership change, or retry the pending one.
    pub(super) fn operate(&mut self, operator: usize) {
        let goal = match self.operators[operator].goal.take() {
            Some(goal) => goal,
            None if self.is_calm => return,
            None => self.choose_goal(),
        };
        let pause = match self.attempt(&goal) {
            Err(Unreached::Waiting(reason)) => {
                if reason != self.operators[operator].reason {
                    self.tell(|| format!("{goal:?} waits: {reason}"));
                }
                self.operators[operator] = Operator {
                    goal: Some(goal),
                    reason,
                };
                PAUSE
            }
            outcome => {
                self.tell(|| format!("{goal:?} ends: {outcome:?}"));
                15 * PAUSE
            }
        };
        let pause = pause.mul_f64(self.rng.random());
        self.after(pause, Event::Operates { operator });
    }

    /// Chooses a random membership change, which may be impossible or conflict with another operator's.
    fn choose_goal(&mut self) -> Goal {
        let members = self.members();
        let (voters, all) = (members.voters(), members.peers());
        let mut learners = all.to_vec();
        learners.retain(|id| !members.is_voter(*id));
        let lost = voters.iter().find(|id| self.node(**id).has_forgotten);
        let old = match lost {
            Some(lost) if self.rng.random_bool(0.8) => *lost,
            _ if self.rng.random_bool(0.4) => id(self.leader()),
            _ => *all.choose(&mut self.rng).expect("there are members"),
        };
        let any = id(self.rng.random_range(0..self.nodes.len()));
        let is_shrinking = self.rng.random_range(1..9) < voters.len();
        match learners.choose(&mut self.rng) {
            _ if self.is_removed(any) && self.rng.random_bool(0.1) => self.join_as(any),
            _ if is_shrinking || self.nodes.len() == MAX_MACHINES => Goal::Remove(old),
            None => self.new_machine(),
            Some(&new) if voters.len() < self.rng.random_range(1..6) => Goal::Add(new),
            Some(&new) => Goal::Replace { old, new },
        }
    }

    /// Adds a machine, and returns its request to join the cluster. Its member starts once the request has succeeded.
    pub(super) fn new_machine(&mut self) -> Goal {
        let new = id(self.nodes.len());
        let mut node = Node::new(Members::unknown(new), &mut self.rng);
        node.is_off = true;
        self.nodes.push(node);
        self.join_as(new)
    }

    fn join_as(&mut self, id: Id) -> Goal {
        Goal::Join {
            id: Some(id),
            address: id.to_string(),
            ticket: self.number(),
        }
    }

    /// Asks a random member who leads, and sends the membership request there. That leader may already be deposed.
    pub(super) fn attempt(&mut self, goal: &Goal) -> Result<Id, Unreached> {
        let first = self.ready_member();
        let leader = self.nodes[first]
            .member
            .as_ref()
            .and_then(|it| it.consensus().leader());
        let at = leader.map_or(first, |id| usize::from(id.0));
        let node = &mut self.nodes[at];
        let responds = node.may_speak && node.paused_until <= self.now;
        let Some(member) = node.member.as_mut().filter(|_| responds) else {
            return Err(Unreached::Waiting(format!("{at} cannot be reached")));
        };
        let (term, log) = (member.consensus().term(), member.consensus().log());
        let (before, commit) = (log.configured_at(), log.commit());
        let has_committed = log.id_at(commit).is_some_and(|it| it.term == term);
        let outcome = member.pursue(goal, &node.peers);
        // Check the preconditions of a change directly: violating them loses data only in rare sequences of elections.
        if member.consensus().log().configured_at() != before {
            if !has_committed {
                self.break_promise(format!(
                    "{at} changes the members before a commit in term {term}"
                ));
            } else if before > commit {
                self.break_promise(format!(
                    "{at} changes the members before change {before} is committed"
                ));
            }
        }
        self.act(at, |_, _| {});
        if let Ok(id) = outcome {
            self.reached.push(goal.clone());
            if matches!(goal, Goal::Join { .. }) {
                self.nodes[usize::from(id.0)].is_off = false;
                self.start(usize::from(id.0));
            }
        }
        outcome
    }

    /// Cancels all pending membership changes except `Join`, because the loss of a directory may have made them
    /// impossible.
    pub(super) fn cancel_goals(&mut self) {
        for operator in &mut self.operators {
            operator
                .goal
                .take_if(|goal| !matches!(goal, Goal::Join { .. }));
        }
    }

    /// Checks, some time after the last fault, that no membership change is pending, that completed changes still hold,
    /// and that removed members have exited. A removed member that knows no present member cannot learn of its removal,
    /// and is switched off.
    pub(super) fn finish_changes(&mut self) {
        if let Some(Operator { goal, reason }) = self.operators.iter().find(|it| it.goal.is_some())
        {
            self.break_promise(format!("all is well, but {goal:?} waits: {reason}"));
        }
        let members = self.members();
        let has_voted = |id| members.is_voter(id) || self.is_removed(id);
        let holds = |goal: &Goal| match *goal {
            Goal::Join { id, .. } => {
                id.is_some_and(|id| members.is_peer(id) || self.is_removed(id))
            }
            Goal::Add(new) => has_voted(new),
            Goal::Remove(old) => self.is_removed(old),
            Goal::Replace { old, new } => self.is_removed(old) && has_voted(new),
        };
        if let Some(goal) = self.reached.iter().find(|goal| !holds(goal)) {
            self.break_promise(format!("{goal:?} was reached, and is undone"));
        }
        for at in 0..self.nodes.len() {
            if self.is_removed(id(at)) && self.nodes[at].member.is_some() {
                let informs = |id: &Id| members.is_peer(*id) && !self.node(*id).has_forgotten;
                if self.nodes[at].linked.iter().any(informs) {
                    self.break_promise(format!("{at} was removed, and still runs"));
                }
                self.switch_off(at);
            }
        }
    }

    /// Stops a member that has learned of its removal, and sometimes restarts it.
    pub(super) fn end_removed(&mut self, at: usize) {
        if !self.is_removed(id(at)) {
            self.break_promise(format!("{at} ends, but its removal is not committed"));
        }
        if self.has_faults && !self.is_calm && self.rng.random_bool(0.4) {
            let down = Duration::from_millis(self.rng.random_range(1..3_000));
            self.crash_for(at, down);
        } else {
            self.switch_off(at);
        }
    }
}
