//! Breaks a membership goal, such as "replace A by B", into single configuration changes.
//!
//! The leader does not store goals. The operator's command keeps resending its goal, and the leader works out the next
//! step from the current configuration. So a goal can be retried after any failure, even with a new leader.
//!
//! A joining server has a *ticket*: a random number that identifies its join request. The configuration stores the
//! ticket with the member. That field has two further uses:
//!
//! - The cluster's initial members have no ticket, so a ticket shows that a member has joined later.
//! - When a learner is promoted in order to replace an old member, the learner's ticket is overwritten with a value
//!   that encodes the old member's ID. A later leader can then see that the replacement is half done.

use std::fmt;

use leasekv::consensus::{Change, Configuration};
use leasekv::id::Id;

/// The text of the [`GoalError::Waiting`] with which a leader responds to a goal that removes the leader itself. The
/// operator's command recognizes this text.
pub(crate) const HANDING_OVER: &str = "the leader hands over to another member";

/// A requested membership change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Goal {
    /// Add a new server as a learner.
    Join {
        /// The member ID that the new server wants; `None` if any unused ID will do.
        id: Option<Id>,
        address: String,
        /// A random ID for the join request, so that a retry does not add the server twice.
        ticket: u64,
    },
    /// Promote a learner to a voter, as `member add` does. The server must have joined before.
    Add(Id),
    Remove(Id),
    /// Promote a learner to a voter, and remove another member.
    Replace {
        /// The member to remove.
        old: Id,
        /// The learner to promote.
        new: Id,
    },
}

/// A member's condition from the leader's point of view.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Health {
    /// The member's log is up to date, or nearly so.
    Current,
    /// The member responds, but its log lags behind the leader's.
    Behind,
    /// The member is unreachable or silent, or the leader has rejected its connection.
    Lost,
}

/// The reason why a requested membership change is not complete, as a message for the operator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum GoalError {
    /// The request should be retried shortly.
    Waiting(String),
    /// The goal is impossible or unsafe.
    Refused(String),
}

impl fmt::Display for GoalError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (GoalError::Waiting(text) | GoalError::Refused(text)) = self;
        f.write_str(text)
    }
}

impl std::error::Error for GoalError {}

/// The next step towards a requested membership change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// The goal is reached. Contains the ID of the member that joined or was promoted. For `Goal::Remove`, contains the
    /// ID of the removed member.
    Reached(Id),
    /// The leader must append this configuration to its log.
    Configure(Configuration),
}

impl Goal {
    /// The goal for `LEASEKV.MEMBER CLAIM`, with which the learner `id` at `address` asks to become a voter. If a
    /// [lost](Health::Lost) member has the same address, the learner replaces that member. If no other member has the
    /// address, the learner is simply promoted.
    pub(crate) fn for_promotion_request(
        id: Id,
        address: &str,
        committed: &Configuration,
        health: impl Fn(Id) -> Health,
    ) -> Result<Goal, GoalError> {
        let Some(learner) = committed.seats.get(&id).filter(|it| !it.is_voter) else {
            return Ok(Goal::Add(id));
        };
        if learner.address != address {
            return Err(GoalError::Waiting(format!("member {id} has another address")));
        }
        match committed.seats.iter().find(|(other, member)| **other != id && member.address == address) {
            None => Ok(Goal::Add(id)),
            Some((&old, _)) if health(old) == Health::Lost => Ok(Goal::Replace { old, new: id }),
            Some((old, _)) => Err(GoalError::Waiting(format!("member {old} still responds at {address}"))),
        }
    }

    /// Returns the next step from the committed configuration, `committed`, towards this goal.
    ///
    /// A new configuration is returned only if a majority of its voters have caught up with the leader. Otherwise,
    /// switching to it would stall writes.
    pub(super) fn step(&self, committed: &Configuration, health: impl Fn(Id) -> Health) -> Result<Step, GoalError> {
        if let Some(id) = self.reached(committed) {
            return Ok(Step::Reached(id));
        }
        let change = self.change(committed, &health)?;
        let mut next = committed.with_change(&change).map_err(GoalError::Refused)?;
        if let (Goal::Replace { old, .. }, Change::Promote(new)) = (self, &change)
            && let Some(seat) = next.seats.get_mut(new)
        {
            seat.ticket = Some(replacement_ticket(*old));
        }
        let members = next.members(Id::UNKNOWN);
        if members.is_quorum(|id| health(id) == Health::Current) {
            return Ok(Step::Configure(next));
        }
        if members.is_quorum(|id| health(id) != Health::Lost) {
            return Err(GoalError::Waiting("a majority has to store the latest writes".to_owned()));
        }
        let lost = next.voters().filter(|id| health(*id) == Health::Lost);
        let lost: Vec<String> = lost.map(|id| id.to_string()).collect();
        let reason = format!(
            "the cluster would have no working majority, because these members do not respond: {}",
            lost.join(", ")
        );
        Err(match self {
            Goal::Remove(_) => GoalError::Refused(reason),
            _ => GoalError::Waiting(reason),
        })
    }

    /// If `committed` fulfils this goal, returns the ID for [`Step::Reached`].
    fn reached(&self, committed: &Configuration) -> Option<Id> {
        let is_removed = |id| committed.removed.contains(&id);
        match *self {
            Goal::Join { ticket, .. } => {
                let mut members = committed.seats.iter();
                members.find_map(|(id, member)| (member.ticket == Some(ticket)).then_some(*id))
            }
            Goal::Add(id) => is_voter(committed, id).then_some(id),
            Goal::Remove(id) => is_removed(id).then_some(id),
            Goal::Replace { old, new } => {
                let has_joined = committed.seats.get(&new).is_some_and(|it| it.ticket.is_some());
                (is_removed(old) && is_voter(committed, new) && has_joined).then_some(new)
            }
        }
    }

    /// Chooses the next single change. The caller checks that the resulting configuration has a working majority.
    fn change(&self, committed: &Configuration, health: impl Fn(Id) -> Health) -> Result<Change, GoalError> {
        let promote = |id| {
            let change = Change::Promote(id);
            committed.with_change(&change).map_err(GoalError::Refused)?;
            match health(id) {
                Health::Current => Ok(change),
                Health::Behind => Err(GoalError::Waiting(format!("member {id} is catching up"))),
                Health::Lost => Err(GoalError::Waiting(format!("member {id} does not respond"))),
            }
        };
        match *self {
            Goal::Join { id, ref address, ticket } => {
                if let Some(id) = id.filter(|id| committed.has_used(*id)) {
                    return Err(GoalError::Refused(format!(
                        "the ID {id} belongs to a present or removed member; start without --id to get a new one"
                    )));
                }
                for (&other, member) in committed.seats.iter().filter(|(_, member)| member.address == *address) {
                    if health(other) != Health::Lost {
                        return Err(GoalError::Waiting(format!("member {other} still responds at {address}")));
                    }
                    // A dead learner with the new server's address is left over from a failed join. Remove it first.
                    if !member.is_voter {
                        return Ok(Change::Remove(other));
                    }
                }
                let id = id.unwrap_or_else(|| committed.unused_id());
                Ok(Change::Join { id, address: address.clone(), ticket })
            }
            Goal::Add(id) => promote(id),
            Goal::Remove(id) => Ok(Change::Remove(id)),
            Goal::Replace { old, new } if old == new => {
                Err(GoalError::Refused(format!("member {old} cannot replace itself")))
            }
            Goal::Replace { old, .. } if !committed.has_used(old) => {
                Err(GoalError::Refused(format!("there is no member {old}")))
            }
            Goal::Replace { new, .. } if committed.seats.get(&new).is_some_and(|member| member.ticket.is_none()) => {
                Err(GoalError::Refused(format!("member {new} is not new: it is one of the cluster's first members")))
            }
            Goal::Replace { old, new } if is_voter(committed, new) && !is_half_replaced(committed, old, new) => {
                Err(GoalError::Refused(format!(
                    "member {new} is not new: it has a vote already. The order is `member replace OLD NEW`; to remove member {old} without a replacement, use `member remove`"
                )))
            }
            Goal::Replace { old, new } => {
                let promotion = promote(new)?;
                // If the old member has failed, remove it first. Promoting the new member first could raise the quorum
                // size while a voter is down.
                let is_lost = committed.seats.contains_key(&old) && health(old) == Health::Lost;
                match is_lost || is_voter(committed, new) {
                    true => Ok(Change::Remove(old)),
                    false => Ok(promotion),
                }
            }
        }
    }
}

/// The ticket that marks a member as promoted in order to replace `old`. It overwrites the member's join ticket, which
/// is no longer needed by then.
fn replacement_ticket(old: Id) -> u64 {
    u64::MAX - u64::from(old.0)
}

/// Whether a replacement is half done: `new` was promoted in order to replace `old`, which is not removed yet.
///
/// Normally the ticket of `new` shows that. But a promotion by `member add`, or by an earlier release, does not set
/// that ticket. So the replacement also counts as half done if `new` looks like an extra voter:
///
/// - `old` is still a voter.
/// - The number of voters is even. Clusters normally have an odd number.
/// - `new` has the highest ID of the voters that have a ticket. IDs normally increase, so `new` has joined last.
///
/// This is a heuristic: it can be wrong for a cluster of even size, or for an ID that was chosen with `--id`.
fn is_half_replaced(committed: &Configuration, old: Id, new: Id) -> bool {
    let has_joined = |id: &Id| committed.seats[id].ticket.is_some();
    committed.seats[&new].ticket == Some(replacement_ticket(old))
        || is_voter(committed, old)
            && committed.voters().count().is_multiple_of(2)
            && committed.voters().filter(has_joined).max() == Some(new)
}

fn is_voter(configuration: &Configuration, id: Id) -> bool {
    configuration.voters().any(|voter| voter == id)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const REPLACE: Goal = Goal::Replace { old: Id(2), new: Id(4) };

    fn join(ticket: u64) -> Goal {
        Goal::Join { id: None, address: "new:1".to_owned(), ticket }
    }

    fn three_and_a_learner() -> Configuration {
        let addresses = (1..=3).map(|id| (Id(id), format!("old:{id}")));
        let mut committed = Configuration::initial(addresses, Duration::from_secs(1));
        assert_eq!(reach(&mut committed, &join(7), &[]), Ok(vec![3]));
        committed
    }

    /// Applies configuration changes until `goal` is reached, and returns the number of voters after each change.
    fn reach(committed: &mut Configuration, goal: &Goal, lost: &[u16]) -> Result<Vec<usize>, GoalError> {
        let health = |id: Id| match lost.contains(&id.0) {
            true => Health::Lost,
            false => Health::Current,
        };
        let mut sizes = Vec::new();
        while let Step::Configure(next) = goal.step(committed, health)? {
            sizes.push(next.voters().count());
            *committed = next;
        }
        Ok(sizes)
    }

    #[test]
    fn a_lost_member_is_removed_first_and_a_living_one_last() {
        assert_eq!(reach(&mut three_and_a_learner(), &REPLACE, &[2]), Ok(vec![2, 3]));
        assert_eq!(reach(&mut three_and_a_learner(), &REPLACE, &[]), Ok(vec![4, 3]));
    }

    #[test]
    fn no_member_is_removed_before_its_replacement_has_caught_up() {
        let mut committed = three_and_a_learner();
        assert!(matches!(reach(&mut committed, &REPLACE, &[2, 4]), Err(GoalError::Waiting(_))));
        assert_eq!(committed, three_and_a_learner());
    }

    #[test]
    fn a_voter_is_new_only_in_a_replacement_that_has_begun() {
        let replace = |old, new| Goal::Replace { old: Id(old), new: Id(new) };
        let mut committed = Configuration::initial([(Id(1), "old:1".to_owned())], Duration::from_secs(1));
        let grow = |committed: &mut Configuration, id: u16, has_vote: bool| {
            let join = Goal::Join { id: None, address: format!("new:{id}"), ticket: id.into() };
            reach(committed, &join, &[]).expect("it joins");
            if has_vote {
                reach(committed, &Goal::Add(Id(id)), &[]).expect("it has caught up");
            }
        };
        (2..=4).for_each(|id| grow(&mut committed, id, id < 4));
        for mistake in [replace(4, 2), replace(4, 3), replace(2, 3), replace(1, 3)] {
            let refused = reach(&mut committed, &mistake, &[]);
            assert!(matches!(refused, Err(GoalError::Refused(_))), "{mistake:?}");
        }
        assert_eq!(reach(&mut committed, &replace(2, 4), &[]), Ok(vec![4, 3]));
        assert_eq!(reach(&mut committed, &replace(2, 4), &[]), Ok(vec![]));
        assert!(reach(&mut committed, &replace(2, 1), &[]).is_err());
        // Two voters are three in the middle of a replacement.
        assert_eq!(reach(&mut committed, &Goal::Remove(Id(1)), &[]), Ok(vec![2]));
        grow(&mut committed, 5, false);
        assert_eq!(reach(&mut committed, &replace(3, 5), &[]), Ok(vec![3, 2]));
    }

    #[test]
    fn a_claim_replaces_only_a_lost_member_with_the_same_address() {
        let claim = |committed: &Configuration, address, health| {
            Goal::for_promotion_request(Id(4), address, committed, |_| health)
        };
        let committed = three_and_a_learner();
        assert_eq!(claim(&committed, "new:1", Health::Lost), Ok(Goal::Add(Id(4))));
        assert!(matches!(claim(&committed, "old:2", Health::Lost), Err(GoalError::Waiting(_))));
        let committed = committed.with_change(&Change::Move(Id(4), "old:2".to_owned())).expect("a member");
        assert!(matches!(claim(&committed, "old:2", Health::Behind), Err(GoalError::Waiting(_))));
        assert_eq!(claim(&committed, "old:2", Health::Lost), Ok(REPLACE));
        let committed = committed.with_change(&Change::Promote(Id(4))).expect("a member");
        assert_eq!(claim(&committed, "old:2", Health::Lost), Ok(Goal::Add(Id(4))));
    }

    #[test]
    fn a_removal_that_would_stop_the_cluster_is_refused() {
        let removed = reach(&mut three_and_a_learner(), &Goal::Remove(Id(3)), &[2]);
        assert!(matches!(removed, Err(GoalError::Refused(_))));
    }

    #[test]
    fn a_server_that_joins_again_without_its_directory_gets_another_id() {
        let mut committed = three_and_a_learner();
        assert_eq!(reach(&mut committed, &join(7), &[4]), Ok(vec![]));
        assert_eq!(reach(&mut committed, &join(8), &[4]), Ok(vec![3, 3]));
        assert!(committed.removed.contains(&Id(4)) && committed.seats.contains_key(&Id(5)));
    }
}
