//! The events in the simulation's queue.

use super::network::Socket;
use crate::member::ConnectionId;

/// The words of a request, beginning with the command's name.
pub(super) type Request = Vec<Vec<u8>>;

/// An event in the simulation. Some carry a number that shows whether they are outdated, and are then ignored. For
/// example, `life` identifies a process on a machine, which may have ended since.
pub(super) enum Event {
    /// Bytes are due at a socket of a connection between members.
    Arrival {
        socket: Socket,
        number: u64,
    },
    /// A member's disk is due to act. A working disk completes a sync. After a disk failure, the member restarts.
    Disk {
        index: usize,
    },
    /// A member is notified that write `number` and all earlier writes are durable.
    Durable {
        index: usize,
        life: u64,
        number: u64,
    },
    /// A member's timer fires. Ignored unless `alarm` identifies the timer that the member set last.
    Timer {
        index: usize,
        alarm: u64,
    },
    /// Requests arrive on a client's connection.
    Requests {
        index: usize,
        life: u64,
        connection: ConnectionId,
        is_readonly: bool,
        requests: Vec<Request>,
    },
    /// A client receives a reply, or learns that its connection was closed.
    Reply {
        client: usize,
        connection: ConnectionId,
        reply: Option<Vec<u8>>,
    },
    /// It is a client's turn to send requests.
    ClientTurn {
        client: usize,
    },
    /// An operator requests a membership change.
    OperatorTurn {
        operator: usize,
    },
    /// A random fault occurs.
    Fault,
    /// Something disturbs a leader that has logged only some parts of an outcome.
    Interruption {
        index: usize,
    },
    Start {
        index: usize,
        life: u64,
    },
    /// A network partition ends.
    Heal {
        partition_id: u64,
    },
}

impl Event {
    /// The index of the member that handles this event. `None` if no member does, as for client and disk events.
    pub(super) fn handling_member(&self) -> Option<usize> {
        match self {
            Event::Arrival { socket, .. } => Some(socket.machine),
            Event::Durable { index, .. } | Event::Timer { index, .. } | Event::Requests { index, .. } => Some(*index),
            _ => None,
        }
    }
}
