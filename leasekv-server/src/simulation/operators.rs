//! Simulated operators who change the membership. Like `leasekv-server member`, each one resends its request (a *goal*)
//! until the change is complete or refused.

use std::time::Duration;

use rand::RngExt;
use rand::seq::IndexedRandom;

use super::cluster::{Cluster, LISTEN_PORT, MAX_MACHINES, id};
use super::event::Event;
use super::machine::Machine;
use super::system::network::address;
use crate::member::goal::{Goal, GoalError};
use crate::server::process::node::Node;
use leasekv::consensus::Members;
use leasekv::id::Id;

/// The number of operators who work at the same time.
pub(super) const OPERATORS: usize = 2;
/// The longest pause before an operator resends a membership request.
pub(super) const RETRY_PAUSE: Duration = Duration::from_millis(40);

#[derive(Default)]
struct Operator {
    goal: Option<Goal>,
    /// The reason why the operator's last attempt did not complete the membership change.
    reason: String,
}

#[derive(Default)]
pub(crate) struct Operators {
    all: [Operator; OPERATORS],
    /// The membership changes that a leader has reported as complete.
    reached: Vec<Goal>,
}

impl Operators {
    /// Lets an operator request a new membership change, or retry the pending one.
    pub(super) fn operate(&mut self, cluster: &mut Cluster, operator: usize) {
        let goal = match self.all[operator].goal.take() {
            Some(goal) => goal,
            None if cluster.is_calm => return,
            None => choose_goal(cluster),
        };
        let pause = match self.attempt(cluster, &goal) {
            Err(GoalError::Waiting(reason)) => {
                if reason != self.all[operator].reason {
                    cluster.log(|| format!("{goal:?} waits: {reason}"));
                }
                self.all[operator] = Operator { goal: Some(reconsider(cluster, goal, &reason)), reason };
                RETRY_PAUSE
            }
            outcome => {
                cluster.log(|| format!("{goal:?} ends: {outcome:?}"));
                15 * RETRY_PAUSE
            }
        };
        let pause = pause.mul_f64(cluster.rng.random());
        cluster.schedule(pause, Event::OperatorTurn { operator });
    }

    /// Sends a membership request to the leader. The leader's ID comes from a random member, so it may be outdated.
    pub(super) fn attempt(&mut self, cluster: &mut Cluster, goal: &Goal) -> Result<Id, GoalError> {
        let first = cluster.ready_member();
        let leader = cluster.machines[first].member().and_then(|it| it.consensus().leader());
        let index = leader.map_or(first, |id| usize::from(id.0));
        // Requests go straight to the member here, past the session that would refuse them.
        if cluster.machines[index].has_forked() {
            return Err(GoalError::Waiting(format!("{index} does not serve")));
        }
        let attempted = cluster.with_node(index, |Node { member, peers, .. }| {
            let (term, log) = (member.consensus().term(), member.consensus().log());
            let (before, commit) = (log.configuration_index(), log.commit_index());
            let has_committed = log.id_at(commit).is_some_and(|it| it.term == term);
            let outcome = member.pursue(goal, peers);
            // If the leader has just appended a membership change, check Raft's two preconditions: the leader has
            // committed an entry of its term, and the previous change is committed. Violating them rarely causes visible
            // damage, so no other check would notice.
            let wrong = match member.consensus().log().configuration_index() != before {
                true if !has_committed => Some(format!("a commit in term {term}")),
                true if before > commit => Some(format!("change {before} is committed")),
                _ => None,
            };
            (outcome, wrong)
        });
        let Some((outcome, wrong)) = attempted else {
            return Err(GoalError::Waiting(format!("{index} cannot be reached")));
        };
        cluster.disturb(Duration::ZERO);
        if let Some(what) = wrong {
            cluster.record_violation(format!("{index} changes the members before {what}"));
        }
        if let Ok(id) = outcome {
            self.reached.push(goal.clone());
            if matches!(goal, Goal::Join { .. }) {
                cluster.machines[usize::from(id.0)].is_off = false;
                cluster.start(usize::from(id.0));
            }
        }
        outcome
    }

    /// Makes the operators abandon their pending requests, except for requests to join. Call this when a member has
    /// lost its data, because the requests might then never complete.
    pub(super) fn cancel_goals(&mut self) {
        for operator in &mut self.all {
            operator.goal.take_if(|goal| !matches!(goal, Goal::Join { .. }));
        }
    }

    pub(super) fn is_idle(&self) -> bool {
        self.all.iter().all(|operator| operator.goal.is_none())
    }

    /// Whether no change is pending, and all removed members that have kept their data have learned of their removal.
    pub(super) fn is_done(&self, cluster: &Cluster) -> bool {
        let mut kept = (0..cluster.machines.len()).filter(|it| !cluster.machines[*it].has_lost_data);
        self.is_idle() && !kept.any(|it| outlives_removal(cluster, it))
    }

    /// Checks, some time after the last fault, that:
    /// - no membership change is pending
    /// - no completed change has been undone
    /// - removed members have exited
    ///
    /// A removed member may have no peer left to tell it of its removal. That is not an error: this function simply
    /// stops the member.
    pub(super) fn finish_changes(&mut self, cluster: &mut Cluster) {
        if let Some(Operator { goal, reason }) = self.all.iter().find(|it| it.goal.is_some()) {
            cluster.record_violation(format!("all is well, but {goal:?} waits: {reason}"));
        }
        let members = cluster.members();
        let has_voted = |id| members.is_voter(id) || cluster.is_removed(id);
        let holds = |goal: &Goal| match *goal {
            Goal::Join { id, .. } => id.is_some_and(|id| members.is_peer(id) || cluster.is_removed(id)),
            Goal::Add(new) => has_voted(new),
            Goal::Remove(old) => cluster.is_removed(old),
            Goal::Replace { old, new } => cluster.is_removed(old) && has_voted(new),
        };
        if let Some(goal) = self.reached.iter().find(|goal| !holds(goal)) {
            cluster.record_violation(format!("{goal:?} was reached, and is undone"));
        }
        for index in 0..cluster.machines.len() {
            if cluster.machines[index].member().is_some() && outlives_removal(cluster, index) {
                cluster.record_violation(format!("{index} was removed, and still runs"));
            }
        }
        stop_forgotten_members(cluster);
    }
}

/// Whether a removed member still runs, although it has a link to a member that could tell it.
pub(super) fn outlives_removal(cluster: &Cluster, index: usize) -> bool {
    let has_link = |node: &Node, peer| node.peers.knows(id(peer)) && node.address(id(peer)).is_some();
    let is_informed = |node| cluster.sound_members().into_iter().any(|peer| has_link(node, peer));
    cluster.is_removed(id(index)) && cluster.machines[index].node().is_some_and(is_informed)
}

/// Stops the removed members that have no peer left to tell them. They can serve no client.
pub(super) fn stop_forgotten_members(cluster: &mut Cluster) {
    for index in 0..cluster.machines.len() {
        let runs = cluster.machines[index].member().is_some();
        if runs && cluster.is_removed(id(index)) && !outlives_removal(cluster, index) {
            cluster.switch_off(index);
        }
    }
}

/// Chooses a random membership change, which may be impossible or conflict with another operator's.
fn choose_goal(cluster: &mut Cluster) -> Goal {
    let members = cluster.members();
    let (voters, all) = (members.voters(), members.peers());
    let mut learners = all.to_vec();
    learners.retain(|id| !members.is_voter(*id));
    let lost = voters.iter().find(|id| cluster.machine(**id).has_lost_data);
    let old = match lost {
        Some(lost) if cluster.rng.random_bool(0.8) => *lost,
        _ if cluster.rng.random_bool(0.4) => id(cluster.leader()),
        _ => *all.choose(&mut cluster.rng).expect("there are members"),
    };
    let any = id(cluster.rng.random_range(0..cluster.machines.len()));
    let is_shrinking = cluster.rng.random_range(1..9) < voters.len();
    match learners.choose(&mut cluster.rng) {
        _ if cluster.is_removed(any) && cluster.rng.random_bool(0.1) => join_as(cluster, any),
        _ if is_shrinking || cluster.machines.len() == MAX_MACHINES => Goal::Remove(old),
        None => add_machine(cluster),
        Some(&new) if voters.len() < cluster.rng.random_range(1..6) => Goal::Add(new),
        Some(&new) => Goal::Replace { old, new },
    }
}

/// Replacing a healthy voter rightly waits for ever if the others would have no majority without one that has lost its
/// data. An operator who is told so replaces that one instead.
fn reconsider(cluster: &Cluster, goal: Goal, reason: &str) -> Goal {
    let lost = cluster.members().voters().iter().copied().find(|id| cluster.machine(*id).has_lost_data);
    match (goal, lost) {
        (Goal::Replace { new, .. }, Some(old)) if cluster.is_calm && reason.contains("no working majority") => {
            Goal::Replace { old, new }
        }
        (goal, _) => goal,
    }
}

/// Adds a machine, and returns its request to join the cluster. The machine stays off until the request succeeds.
pub(super) fn add_machine(cluster: &mut Cluster) -> Goal {
    let new = id(cluster.machines.len());
    let mut machine = Machine::new(Members::unknown(new), &mut cluster.rng);
    machine.is_off = true;
    cluster.machines.push(machine);
    join_as(cluster, new)
}

fn join_as(cluster: &mut Cluster, id: Id) -> Goal {
    Goal::Join {
        id: Some(id),
        address: address(usize::from(id.0), LISTEN_PORT).to_string(),
        ticket: cluster.next_number(),
    }
}
