//! The members of the cluster, and the size of a quorum.

use crate::id::Id;

/// The maximum number of replicas in a cluster. An append that lists all of them must still fit into one datagram.
pub const MAX_MEMBERS: usize = 21;

/// The members of a cluster, from the point of view of one of them.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Members {
    own: Id,
    peers: Vec<Id>,
    voters: Vec<Id>,
}

impl Members {
    /// A cluster of the replica `own` and its peers, which may be in any order. All of them vote.
    ///
    /// # Panics
    ///
    /// If `peers` contains `own` or a duplicate, or the cluster would have more than [`MAX_MEMBERS`] members.
    pub fn new(own: Id, peers: &[Id]) -> Members {
        let mut sorted = peers.to_vec();
        sorted.sort_unstable();
        sorted.dedup();
        assert!(
            sorted.len() == peers.len() && !sorted.contains(&own),
            "the members of a cluster must differ: {own} with {peers:?}"
        );
        assert!(peers.len() < MAX_MEMBERS, "a cluster has at most {MAX_MEMBERS} members, not {}", peers.len() + 1);
        let mut voters = [peers, &[own]].concat();
        voters.sort_unstable();
        Members::of(own, sorted, voters)
    }

    /// An empty membership, which a joining replica uses until it receives a configuration from the leader.
    pub fn unknown(own: Id) -> Members {
        Members::of(own, [], [])
    }

    /// Creates a membership from `all` members and the `voters` among them. Both must be in ascending order.
    pub(super) fn of(own: Id, all: impl IntoIterator<Item = Id>, voters: impl IntoIterator<Item = Id>) -> Members {
        Members { own, peers: all.into_iter().filter(|id| *id != own).collect(), voters: voters.into_iter().collect() }
    }

    /// The IDs of the members that count for quorums, in ascending order.
    pub fn voters(&self) -> &[Id] {
        &self.voters
    }

    /// The IDs of the voters except this replica, in ascending order.
    pub fn other_voters(&self) -> Vec<Id> {
        self.voters.iter().copied().filter(|id| *id != self.own).collect()
    }

    /// Whether `id` counts for quorums.
    pub fn is_voter(&self, id: Id) -> bool {
        self.voters.contains(&id)
    }

    /// Whether this replica is the only voter, so that no other one can lead.
    pub fn is_sole_voter(&self) -> bool {
        self.voters == [self.own]
    }

    /// Whether the voters for which `counts` returns `true` are a quorum.
    pub fn is_quorum(&self, counts: impl Fn(Id) -> bool) -> bool {
        self.voters.iter().filter(|id| counts(**id)).count() >= self.quorum()
    }

    pub fn own_id(&self) -> Id {
        self.own
    }

    /// The IDs of the other members, in ascending order.
    pub fn peers(&self) -> &[Id] {
        &self.peers
    }

    /// Whether `id` is another member.
    pub fn is_peer(&self, id: Id) -> bool {
        self.peers.contains(&id)
    }

    /// Whether `id` is this replica or another member.
    pub fn contains(&self, id: Id) -> bool {
        id == self.own || self.is_peer(id)
    }

    /// The number of replicas in a quorum: more than half of the voters.
    pub fn quorum(&self) -> usize {
        self.voters.len() / 2 + 1
    }
}

/// Returns the nth largest of `values`, where n is `needed`. For example, `[5, 3, 9]` with `needed = 2` gives 5.
/// Returns zero if there are too few values.
pub(super) fn nth_largest<T: Copy + Ord + Default>(needed: usize, values: impl Iterator<Item = T> + Clone) -> T {
    // A quadratic search avoids allocating a list to sort. There are few values, and the leader calls this often.
    let mut highest = T::default();
    for value in values.clone() {
        if value > highest && values.clone().filter(|&other| other >= value).count() >= needed {
            highest = value;
        }
    }
    highest
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::consensus::types::Index;

    #[test]
    fn a_quorum_is_more_than_half() {
        let quorums = [1, 2, 3, 4, 5, 6, 7, 21].map(|size| {
            let peers: Vec<Id> = (1..size).map(Id).collect();
            Members::new(Id(0), &peers).quorum()
        });
        assert_eq!(quorums, [1, 2, 2, 3, 3, 4, 4, 11]);
    }

    #[test]
    #[should_panic(expected = "a cluster has at most 21 members, not 22")]
    fn a_cluster_has_no_more_members_than_a_route_has_room_for() {
        let peers: Vec<Id> = (1..22).map(Id).collect();
        Members::new(Id(0), &peers);
    }

    #[test]
    fn what_a_quorum_holds_is_what_that_many_reach() {
        let logs = [5, 3, 9, 3, 0].map(Index);
        let reached = |needed| nth_largest(needed, logs.into_iter()).0;
        assert_eq!([1, 2, 3, 4, 5, 6].map(reached), [9, 5, 3, 3, 0, 0]);
    }
}
