//! The events in the simulation's queue. The network has its own.

use super::clients::connection::ConnectionId;

/// An event in the simulation. Some carry a number that shows whether they are outdated, and are then ignored. For
/// example, `life` identifies a process on a machine, which may have ended since.
pub(crate) enum Event {
    /// A process goes on. Ignored unless `alarm` identifies the machine's latest such event.
    Turn {
        index: usize,
        alarm: u64,
    },
    /// The thread for keep-alives has had its pause.
    KeepAlive {
        index: usize,
        life: u64,
    },
    /// A machine's disk is due to act. A working disk completes a sync. After a disk failure, the server restarts.
    Disk {
        index: usize,
    },
    Start {
        index: usize,
        life: u64,
    },
    /// A client may be able to send or to read.
    Socket(ConnectionId),
    /// It is a client's turn to send requests.
    ClientTurn {
        client: usize,
    },
    /// The [twins](super::clients::twins) begin, leave or are compared.
    Twins {
        number: u64,
    },
    /// It is the turn of a client with a [cache](super::clients::caches).
    CacheTurn {
        number: usize,
    },
    /// It is the turn of one of the [probes](super::clients::probes).
    Probe {
        number: usize,
    },
    /// A moment has come that a probe has waited for.
    Alarm,
    /// A leader has ended a turn, and has yet to commit an entry of its term.
    NewLeader {
        index: usize,
    },
    /// An operator requests a membership change.
    OperatorTurn {
        operator: usize,
    },
    /// The [service](super::service) is checked.
    Watch,
    /// A random fault occurs.
    Fault,
    /// Something disturbs a leader that has logged only some parts of an outcome.
    Interruption {
        index: usize,
    },
    /// A network partition ends.
    Heal {
        partition_id: u64,
    },
    /// A machine's monotonic clock gets another rate within the bound.
    Drift,
    /// A machine's monotonic clock gets its usual rate again.
    CorrectRate {
        index: usize,
    },
    /// A member crashes, because it would be elected with a [wrong rate](super::timekeeping).
    Disqualify {
        index: usize,
        life: u64,
    },
    /// All ways are fast again.
    SpeedUp,
}

impl Event {
    /// The machine whose process handles this event, so that it waits while that is frozen.
    pub(crate) fn process(&self) -> Option<usize> {
        match self {
            Event::Turn { index, .. } | Event::KeepAlive { index, .. } => Some(*index),
            _ => None,
        }
    }
}
