//! The kinds of faults. Configs, drivers, traces and reports all use the type [`FaultKind`].

use serde::Serialize;

use leasekv::id::Id;

/// A fault, or the end of one. The names of the variants and fields are part of the trace format.
///
/// `R` identifies a replica, and `P` a partition. In a config ([`PlannedFault`]), both are rules such as "the leader".
/// Once the fault happens, they are concrete replica IDs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum FaultKind<R = Id, P = Partition> {
    /// The simulator terminates a replica, and discards the datagrams that it has not yet read from that replica.
    Kill {
        replica: R,
        /// How the replica is terminated, and whether it restarts. Traces do not store this field.
        #[serde(skip)]
        how: KillMode,
    },
    /// A replica dies unexpectedly. A config cannot plan this.
    Died { replica: R },
    /// A killed replica is restarted, because its planned downtime is over.
    Start {
        replica: R,
        /// Whether the replica's directory is emptied before the restart. Traces do not store this field.
        #[serde(skip)]
        wiped: bool,
    },
    /// A replica is paused. It neither sends nor receives, and messages to it wait.
    Pause { replica: R },
    /// A paused replica continues.
    Resume { replica: R },
    /// The network is partitioned. This replaces any earlier partition.
    Split(P),
    /// Messages from one replica to another are blocked. The opposite direction is not affected.
    Cut {
        /// The sender and the receiver.
        cut: (R, R),
    },
    /// The network is repaired: any partition ends, and all blocked links work again.
    Heal,
}

/// A fault in a config. The affected replicas are chosen only when it happens.
pub type PlannedFault = FaultKind<Who, Sides>;

/// How the simulator terminates a replica, and whether it restarts the replica afterwards.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum KillMode {
    /// The replica is killed and never restarted.
    #[default]
    Forever,
    /// The replica is killed, and later restarted. It keeps its data directory.
    Crash,
    /// The replica is asked to exit, and later restarted. It keeps its data directory.
    Restart,
    /// The replica is killed, and later restarted with an empty data directory.
    Wipe,
}

/// A rule that selects the replicas for a fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Who {
    /// The current leader, as far as the simulator knows it.
    Leader,
    /// A random living replica other than the leader. The last living replica is never selected.
    NonLeader,
    /// A random living replica.
    Random,
    /// The replica with this index.
    Replica(usize),
    /// Every replica.
    All,
}

/// A rule that divides the replicas for a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Sides {
    /// Two random sides, with the leader in the majority.
    LeaderInMajority,
    /// Two random sides.
    Random,
    /// The leader on one side, and all other replicas on the other. Nothing happens if no leader is known.
    LeaderAlone,
    /// The indices of the replicas on each side. A replica that is not listed is separated from all others.
    Listed(Vec<Vec<usize>>),
}

/// The sides of a network partition.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Partition {
    /// The replicas on each side. Every replica is listed once.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub sides: Vec<Vec<Id>>,
    /// The index of the side with more than half of all replicas, if there is one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub majority: Option<usize>,
}

impl FaultKind {
    /// Returns the replicas that the fault names.
    pub fn replicas(&self) -> Vec<Id> {
        match self {
            FaultKind::Kill { replica, .. }
            | FaultKind::Died { replica }
            | FaultKind::Start { replica, .. }
            | FaultKind::Pause { replica }
            | FaultKind::Resume { replica } => vec![*replica],
            FaultKind::Split(partition) => partition.sides.concat(),
            FaultKind::Cut { cut: (from, to) } => vec![*from, *to],
            FaultKind::Heal => Vec::new(),
        }
    }
}
