//! The simulated network between replicas: message loss, partitions and one-way link failures.
//!
//! This module only decides whether a message gets through. Delivery is up to the caller. Client traffic is not
//! affected.

use std::collections::BTreeSet;

use rand::RngExt;
use rand::seq::SliceRandom;

use super::random::{Stream, StreamRng};
use crate::fault::{self, FaultKind};
use crate::protocol::roster::Roster;
use crate::record::journal::Fate;
use leasekv::id::Id;

/// The network between the replicas of a run.
#[derive(Clone, Debug)]
pub(crate) struct Network {
    roster: Roster,
    drop_rate: f64,
    rng: StreamRng,
    partition: Option<Partition>,
    /// The links that are blocked in one direction, as (sender, receiver).
    cuts: BTreeSet<(usize, usize)>,
}

/// A partition of the network into sides.
#[derive(Clone, Debug)]
struct Partition {
    /// For each replica, the side of the partition that it is on.
    sides: Vec<usize>,
    /// The side with more than half of all replicas, if there is one.
    majority: Option<usize>,
}

impl Partition {
    fn has_in_majority(&self, replica: usize) -> bool {
        self.majority == Some(self.sides[replica])
    }
}

impl Network {
    /// Creates a network without partitions that loses messages with the probability `drop_rate`.
    pub(crate) fn new(roster: Roster, drop_rate: f64, seed: u64) -> Self {
        Network { roster, drop_rate, rng: Stream::Drops.rng(seed), partition: None, cuts: BTreeSet::new() }
    }

    /// Splits the replicas at random into a bare majority and a minority. `in_majority` names a replica that must be in
    /// the majority.
    pub(crate) fn split(&mut self, in_majority: Option<usize>, rng: &mut StreamRng) {
        let replicas = self.roster.replicas();
        let mut order: Vec<usize> = (0..replicas).collect();
        order.shuffle(rng);
        if let Some(chosen) = in_majority {
            order.sort_by_key(|&replica| replica != chosen);
        }
        order.truncate(replicas / 2 + 1);
        let others = (0..replicas).filter(|replica| !order.contains(replica));
        self.split_into(&[others.collect(), order.clone()]);
    }

    /// Separates one replica from all others.
    pub(crate) fn isolate(&mut self, replica: usize) {
        let others = (0..self.roster.replicas()).filter(|&other| other != replica);
        self.split_into(&[others.collect()]);
    }

    /// Partitions the network into `sides`, replacing any earlier partition. The sides must not overlap. Each unlisted
    /// replica is isolated.
    pub(crate) fn split_into(&mut self, sides: &[Vec<usize>]) {
        let replicas = self.roster.replicas();
        let side_of = |replica: usize| {
            let named = sides.iter().position(|side| side.contains(&replica));
            named.unwrap_or(sides.len() + replica)
        };
        let majority = sides.iter().position(|side| side.len() > replicas / 2);
        self.partition = Some(Partition { sides: (0..replicas).map(side_of).collect(), majority });
    }

    /// Blocks all messages from one replica to another. The opposite direction is not affected.
    pub(crate) fn cut(&mut self, from: usize, to: usize) {
        self.cuts.insert((from, to));
    }

    /// Ends all partitions and cuts.
    pub(crate) fn heal(&mut self) {
        self.partition = None;
        self.cuts.clear();
    }

    /// Whether there is a partition or a cut.
    pub(crate) fn is_split(&self) -> bool {
        self.partition.is_some() || !self.cuts.is_empty()
    }

    /// Returns the replicas on the majority's side. The list is empty if no side has a majority. Without a partition,
    /// returns `None`.
    pub(crate) fn majority(&self) -> Option<Vec<Id>> {
        let partition = self.partition.as_ref()?;
        let inside = (0..partition.sides.len()).filter(|&at| partition.has_in_majority(at));
        Some(inside.map(|replica| self.roster.replica(replica)).collect())
    }

    /// Describes the current partition for the run's list of faults. The sides are sorted by their lowest replica
    /// index.
    pub(crate) fn partition(&self) -> FaultKind {
        let (sides, majority) = self.sides().unwrap_or_default();
        FaultKind::Split(fault::Partition { sides, majority })
    }

    fn sides(&self) -> Option<(Vec<Vec<Id>>, Option<usize>)> {
        let partition = self.partition.as_ref()?;
        let mut numbers: Vec<usize> = Vec::new();
        let mut sides: Vec<Vec<Id>> = Vec::new();
        for (replica, number) in partition.sides.iter().enumerate() {
            let position = numbers.iter().position(|known| known == number);
            let position = position.unwrap_or_else(|| {
                numbers.push(*number);
                sides.push(Vec::new());
                sides.len() - 1
            });
            sides[position].push(self.roster.replica(replica));
        }
        let majority = partition.majority.and_then(|majority| numbers.iter().position(|number| *number == majority));
        Some((sides, majority))
    }

    /// Whether `src` is on the majority side of the partition. Always `true` if the network is not partitioned.
    pub(crate) fn is_on_majority_side(&self, src: Id) -> bool {
        match (&self.partition, self.roster.replica_index(src)) {
            (None, _) => true,
            (Some(partition), Some(replica)) => partition.has_in_majority(replica),
            (Some(_), None) => false,
        }
    }

    /// Decides whether a message from `src` to replica `to` gets through, is lost at random, or is blocked.
    pub(crate) fn fate(&mut self, src: Id, to: usize) -> Fate {
        if self.is_blocked(src, to) {
            return Fate::Cut;
        }
        if self.drop_rate > 0.0 && self.rng.random_bool(self.drop_rate) {
            return Fate::Lost;
        }
        Fate::UnderWay
    }

    fn is_blocked(&self, src: Id, to: usize) -> bool {
        let Some(from) = self.roster.replica_index(src) else {
            // The message has a bogus sender ID. During a partition, treat the sender as cut off from the majority.
            return self.partition.as_ref().is_some_and(|partition| partition.has_in_majority(to));
        };
        let apart = |partition: &Partition| partition.sides[from] != partition.sides[to];
        self.partition.as_ref().is_some_and(apart) || self.cuts.contains(&(from, to))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::HashSet;

    fn network(replicas: usize, drops: f64) -> Network {
        Network::new(Roster::new(replicas), drops, 1)
    }

    #[test]
    fn a_partition_has_just_more_than_half_on_its_majority_side() {
        for (replicas, majority) in [(3, 2), (4, 3), (5, 3), (21, 11)] {
            let mut network = network(replicas, 0.0);
            network.split(None, &mut Stream::Fault(0).rng(1));
            assert_eq!(network.majority().unwrap().len(), majority);
        }
    }

    #[test]
    fn the_majority_has_whom_it_must_have_and_else_anybody() {
        let mut with_last = 0;
        let mut drawn = HashSet::new();
        for event in 0..200 {
            let mut network = network(5, 0.0);
            network.split(Some(4), &mut Stream::Fault(event).rng(1));
            let majority = network.majority().unwrap();
            assert!(majority.contains(&Id(4)));
            drawn.insert(majority);
            network.split(None, &mut Stream::Fault(event).rng(1));
            with_last += usize::from(network.majority().unwrap().contains(&Id(4)));
        }
        assert_eq!(drawn.len(), 6, "every pair of others gets its turn");
        assert!((80..160).contains(&with_last), "three fifths of 200, not {with_last}");
    }

    #[test]
    fn a_partition_cuts_between_its_sides_only_and_until_it_ends() {
        let mut network = network(5, 0.0);
        network.split(None, &mut Stream::Fault(0).rng(1));
        let majority = network.majority().unwrap();
        for src in 0..5u16 {
            for to in 0..5u16 {
                let same = majority.contains(&Id(src)) == majority.contains(&Id(to));
                let fate = if same { Fate::UnderWay } else { Fate::Cut };
                assert_eq!(network.fate(Id(src), usize::from(to)), fate);
            }
            assert_eq!(network.is_on_majority_side(Id(src)), majority.contains(&Id(src)));
        }
        assert!(!network.is_on_majority_side(Id(0x1234)));
        network.heal();
        assert!(network.is_on_majority_side(Id(0x1234)));
        assert!((0..5).all(|to| network.fate(Id(0), to) == Fate::UnderWay));
    }

    #[test]
    fn a_replica_that_is_named_on_no_side_is_alone() {
        let mut network = network(5, 0.0);
        network.split_into(&[vec![0, 1, 2]]);
        assert_eq!(network.majority().unwrap(), [Id(0), Id(1), Id(2)]);
        assert_eq!(network.fate(Id(0), 2), Fate::UnderWay);
        assert_eq!(network.fate(Id(3), 4), Fate::Cut);
        network.isolate(0);
        assert_eq!(network.majority().unwrap().len(), 4);
        assert_eq!(network.fate(Id(3), 4), Fate::UnderWay);
        assert_eq!(network.fate(Id(0), 4), Fate::Cut);
        assert_eq!(network.fate(Id(4), 0), Fate::Cut);
    }

    #[test]
    fn half_of_the_replicas_are_no_majority() {
        let mut network = network(4, 0.0);
        network.split_into(&[vec![0, 1], vec![2, 3]]);
        assert_eq!(network.majority().unwrap(), []);
        assert!(!network.is_on_majority_side(Id(0)));
        assert_eq!(network.fate(Id(0), 1), Fate::UnderWay);
    }

    #[test]
    fn a_cut_works_one_way_beside_a_split_until_the_network_heals() {
        let mut network = network(5, 0.0);
        network.cut(0, 1);
        network.split_into(&[vec![0, 1, 2], vec![3, 4]]);
        assert_eq!(network.fate(Id(0), 1), Fate::Cut);
        assert_eq!(network.fate(Id(1), 0), Fate::UnderWay);
        network.heal();
        assert!(!network.is_split());
        assert_eq!(network.fate(Id(0), 1), Fate::UnderWay);
    }

    #[test]
    fn messages_are_lost_as_often_as_asked_for() {
        let lost = |drops| {
            let mut network = network(5, drops);
            (0..10_000).filter(|_| network.fate(Id(0), 1) == Fate::Lost).count()
        };
        assert_eq!(lost(0.0), 0);
        assert!((1350..1650).contains(&lost(0.15)));
        assert_eq!(lost(1.0), 10_000);
    }
}
