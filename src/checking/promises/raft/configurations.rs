//! Checks that configuration changes are valid, and that a quorum of voters holds each committed entry.

use super::RaftChecker;
use super::broken::{CheckResult, broken};
use crate::consensus::{Command, Configuration, Consensus, Index, LogId, Members, Payload, Term};
use crate::id::Id;

impl<C: Command> RaftChecker<C> {
    /// The latest configuration that any replica has committed.
    pub fn configuration(&self) -> Option<&Configuration> {
        self.configuration_at(self.committed())
    }

    fn configuration_at(&self, index: Index) -> Option<&Configuration> {
        self.configuration_in(*self.configuration_indices.iter().rfind(|at| **at <= index)?)
    }

    fn configuration_in(&self, index: Index) -> Option<&Configuration> {
        match &self.committed_entry(index)?.payload {
            Payload::Configuration(configuration) => Some(configuration),
            Payload::Noop | Payload::Command(_) => None,
        }
    }

    /// The latest configuration of the leader of `term`, unless it is committed.
    fn uncommitted_configuration(&self, term: Term) -> Option<&Configuration> {
        let log = &self.replicas[usize::from(self.leaders.get(&term)?.0)].mirror;
        (self.committed().next().0..=log.last().0).rev().map(Index).find_map(|index| {
            match &self.entries.find(index, log.at(index)?.1)?.payload {
                Payload::Configuration(configuration) => Some(&**configuration),
                Payload::Noop | Payload::Command(_) => None,
            }
        })
    }

    /// Checks that the membership changes committed after the index `checked` are valid. Also checks that `replica`
    /// agrees with the cluster on the membership as of the replica's commit index.
    pub(super) fn check_configurations(&mut self, replica: &Consensus<C>, checked: Index) -> CheckResult {
        for index in (checked.next().0..=self.committed().0).map(Index) {
            if let Some(next) = self.configuration_in(index) {
                self.configuration().map_or(Ok(()), |before| check_change(before, next))?;
                self.configuration_indices.push(index);
            }
        }
        let (id, commit) = (replica.members().own_id(), replica.log().commit_index());
        let (own, expected) = (replica.log().configuration_at(commit), self.configuration_at(commit));
        if own != expected {
            return broken(
                "all have the same configuration",
                format!("{id} has {own:?} at index {commit}, instead of {expected:?}"),
            );
        }
        Ok(())
    }

    /// Checks that the newly committed entry `at` is durable on a quorum of voters.
    pub(super) fn check_quorum(&self, replica: &Consensus<C>, at: LogId) -> CheckResult {
        let id = replica.members().own_id();
        // A replica with a wiped disk counts as holding the entry, because it may have stored and acknowledged the
        // entry before the wipe.
        let holds = |id: Id| !self.disks.lacks(id, at) || self.replicas[usize::from(id.0)].has_lost_state;
        let suffice = |members: &Members| members.is_quorum(holds);
        // The leader may have changed the membership since it committed the entry. So accept a quorum of the current
        // members, or a quorum of the members as of the entry's index.
        let committed = replica.log().configuration_at(at.index);
        if suffice(replica.members()) || committed.is_some_and(|it| suffice(&it.members(id))) {
            return Ok(());
        }
        // A keep-alive announces a commit before the leader has made it, and before its next configuration has arrived.
        if self.uncommitted_configuration(replica.term()).is_some_and(|it| suffice(&it.members(id))) {
            return Ok(());
        }
        let voters = replica.members().voters();
        let holders = voters.iter().filter(|id| holds(**id)).count();
        broken(
            "a quorum holds what is committed",
            format!("{id} commits {at}, which is on the disks of {holders} of {} voters", voters.len()),
        )
    }
}

/// Checks that a replica counts its quorums by the latest configuration in its log, however that has got there: by an
/// append, a truncation, a snapshot or a restart.
pub(super) fn check_members<C: Command>(replica: &Consensus<C>) -> CheckResult {
    let (members, id) = (replica.members(), replica.members().own_id());
    match replica.log().configuration().filter(|it| replica.options().members_change && it.members(id) != *members) {
        Some(logged) => broken("the members are those of the log", format!("{id} has {members:?}, but logs {logged}")),
        None => Ok(()),
    }
}

fn check_change(before: &Configuration, next: &Configuration) -> CheckResult {
    let returns = |id: &Id| before.removed.contains(id) && next.seats.contains_key(id);
    if let Some(id) = before.ids().find(|id| returns(id) || !next.has_used(*id)) {
        return broken("a removed ID never returns", format!("{id} is a member again, or free for one, in: {next}"));
    }
    let votes = |it: &Configuration, id| it.voters().any(|voter| voter == id);
    if next.ids().filter(|id| votes(before, *id) != votes(next, *id)).count() > 1 {
        return broken("one voter changes at a time", format!("({before}) is followed by ({next})"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::consensus::Change;

    #[test]
    fn wrong_changes_are_found() -> Result<(), String> {
        let addresses = (0..3).map(|id| (Id(id), String::new()));
        let three = Configuration::initial(addresses, Duration::from_secs(1));
        let two = three.with_change(&Change::Remove(Id(2)))?;
        let one = two.with_change(&Change::Remove(Id(1)))?;
        let mut forgetful = two.clone();
        forgetful.removed.clear();
        let check = |before, next| check_change(before, next).map_err(|it| it.promise);
        assert_eq!(check(&three, &two), Ok(()));
        assert_eq!(check(&two, &three), Err("a removed ID never returns"));
        assert_eq!(check(&three, &forgetful), Err("a removed ID never returns"));
        assert_eq!(check(&three, &one), Err("one voter changes at a time"));
        Ok(())
    }
}
