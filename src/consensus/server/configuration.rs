//! A cluster's configuration: its members and their addresses. Unlike in plain Raft, it also holds the duration of
//! leader leases, because all members must agree on that.
//!
//! A configuration is stored as a log entry, and each snapshot includes the configuration as of its last index. A
//! replica uses the latest configuration in its log, committed or not (thesis §4.1). If the log has none yet, the
//! replica uses its startup settings.
//!
//! A [`Change`] adds or removes at most one voter, so every old quorum overlaps every new quorum. `membership.rs` has
//! the rules for when a leader may make a change.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::consensus::members::{MAX_MEMBERS, Members};
use crate::consensus::options::MAX_LEASE;
use crate::id::Id;

/// The maximum length of an address in bytes: a host name, a colon and a port.
pub const MAX_ADDRESS_BYTES: usize = 260;
/// The maximum number of member IDs that a cluster can ever use. The configuration keeps removed IDs forever, so
/// without a limit it could become too large for a snapshot's metadata.
const MAX_IDS: usize = 10_000;

/// The cluster-wide settings that are replicated through the log: the membership and the lease duration.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Configuration {
    pub seats: BTreeMap<Id, MemberConfig>,
    /// The IDs of removed members. These IDs are never reused.
    pub removed: BTreeSet<Id>,
    /// The duration of a leader lease. It is replicated so that a new leader knows how long the old leader's lease can
    /// last.
    pub lease: Duration,
}

/// One member in a configuration.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct MemberConfig {
    /// The member's address. Consensus does not interpret it.
    pub address: String,
    /// Whether the member counts for quorums. A member that only receives the log is a *learner*.
    pub is_voter: bool,
    /// The random number from the member's join request, used to recognize a retry of that request; `None` for the
    /// cluster's initial members.
    pub ticket: Option<u64>,
}

/// A step from one configuration to the next.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Change {
    /// Add a learner.
    Join {
        id: Id,
        address: String,
        /// A random ID for the join request, used to recognize a retry.
        ticket: u64,
    },
    /// Make a learner a voter.
    Promote(Id),
    /// Remove a voter or a learner.
    Remove(Id),
    /// Change a member's address.
    Move(Id, String),
    /// Change the duration of leader leases.
    Lease(Duration),
}

impl Configuration {
    /// The configuration of a new cluster, in which all members vote.
    pub fn initial(addresses: impl IntoIterator<Item = (Id, String)>, lease: Duration) -> Configuration {
        let member = |address| MemberConfig { address, is_voter: true, ticket: None };
        Configuration {
            seats: addresses.into_iter().map(|(id, address)| (id, member(address))).collect(),
            removed: BTreeSet::new(),
            lease,
        }
    }

    /// The configuration after a change.
    ///
    /// # Errors
    ///
    /// A message for the operator that explains why the change is impossible.
    pub fn with_change(&self, change: &Change) -> Result<Configuration, String> {
        let mut next = self.clone();
        match change {
            Change::Join { id, address, ticket } => {
                if self.has_used(*id) {
                    return Err(format!("the ID {id} belongs to a present or removed member"));
                }
                let member = MemberConfig { address: address.clone(), is_voter: false, ticket: Some(*ticket) };
                next.seats.insert(*id, member);
            }
            Change::Promote(id) => next.member_mut(*id)?.is_voter = true,
            Change::Remove(id) => {
                next.member_mut(*id)?;
                next.seats.remove(id);
                next.removed.insert(*id);
            }
            Change::Move(id, address) => next.member_mut(*id)?.address.clone_from(address),
            Change::Lease(lease) => next.lease = *lease,
        }
        next.check()?;
        Ok(next)
    }

    fn member_mut(&mut self, id: Id) -> Result<&mut MemberConfig, String> {
        self.seats.get_mut(&id).ok_or_else(|| match self.removed.contains(&id) {
            true => format!("member {id} was removed, and its ID cannot be used again"),
            false => format!("there is no member {id}"),
        })
    }

    /// Checks that a cluster can work with this configuration.
    ///
    /// # Errors
    ///
    /// The violated rule.
    pub fn check(&self) -> Result<(), String> {
        let is_unusable = |id: &&Id| id.is_unknown() || self.removed.contains(id);
        if self.voters().next().is_none() {
            Err("a cluster needs at least one member with a vote".to_owned())
        } else if self.seats.len() > MAX_MEMBERS {
            Err(format!("a cluster has at most {MAX_MEMBERS} members"))
        } else if self.ids().count() > MAX_IDS {
            Err(format!("a cluster has at most {MAX_IDS} present and removed members"))
        } else if let Some(id) = self.seats.keys().find(is_unusable) {
            Err(format!("no member can have the ID {id}"))
        } else if self.seats.values().any(|member| member.address.len() > MAX_ADDRESS_BYTES) {
            Err(format!("an address has at most {MAX_ADDRESS_BYTES} bytes"))
        } else if self.lease.is_zero() || self.lease > MAX_LEASE {
            Err("a lease must be above 0 and at most an hour".to_owned())
        } else {
            Ok(())
        }
    }

    /// The IDs of the voters, in ascending order.
    pub fn voters(&self) -> impl Iterator<Item = Id> {
        self.seats.iter().filter(|(_, member)| member.is_voter).map(|(id, _)| *id)
    }

    /// The IDs of all present and removed members.
    pub fn ids(&self) -> impl Iterator<Item = Id> {
        self.seats.keys().chain(&self.removed).copied()
    }

    /// Whether a present or removed member has this ID.
    pub fn has_used(&self, id: Id) -> bool {
        self.seats.contains_key(&id) || self.removed.contains(&id)
    }

    /// The lowest ID above 0 that no member has had.
    pub fn unused_id(&self) -> Id {
        (1..u16::MAX).map(Id).find(|id| !self.has_used(*id)).expect("fewer IDs are used than exist")
    }

    /// The members from the point of view of the replica `own`, which need not be one of them.
    pub fn members(&self, own: Id) -> Members {
        Members::of(own, self.seats.keys().copied(), self.voters())
    }

    /// An upper bound for the encoded size, in bytes.
    pub(in crate::consensus) fn size_bound(&self) -> usize {
        let seats = self.seats.values().map(|member| 20 + member.address.len());
        20 + seats.sum::<usize>() + 3 * self.removed.len()
    }
}

impl fmt::Display for Configuration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (id, member) in &self.seats {
            let kind = if member.is_voter { "voter" } else { "learner" };
            write!(f, "{kind} {id} at {}, ", member.address.escape_debug())?;
        }
        write!(f, "lease {} ms", self.lease.as_millis())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(count: u16) -> Configuration {
        Configuration::initial((1..=count).map(|id| (Id(id), String::new())), Duration::from_secs(1))
    }

    fn join(id: u16) -> Change {
        Change::Join { id: Id(id), address: String::new(), ticket: 7 }
    }

    #[test]
    fn a_learner_changes_the_quorum_only_when_it_is_promoted() -> Result<(), String> {
        let joined = of(3).with_change(&join(4))?;
        assert_eq!(joined.members(Id(1)).quorum(), 2);
        assert_eq!(joined.with_change(&Change::Promote(Id(4)))?.members(Id(1)).quorum(), 3);
        Ok(())
    }

    #[test]
    fn a_removed_id_never_returns() -> Result<(), String> {
        let two = of(3).with_change(&Change::Remove(Id(3)))?;
        assert_eq!(two.unused_id(), Id(4));
        assert!(two.with_change(&join(3)).is_err());
        assert!(two.with_change(&Change::Promote(Id(3))).is_err());
        Ok(())
    }

    #[test]
    fn a_cluster_keeps_a_voter_and_has_a_limited_size() -> Result<(), String> {
        assert!(of(1).with_change(&join(2))?.with_change(&Change::Remove(Id(1))).is_err());
        assert!(of(20).with_change(&join(21))?.with_change(&join(22)).is_err());
        Ok(())
    }
}
