//! The events in the simulation's queue.

use crate::member::peers::handshake::{self, Handshake, StatusUpdate};
use crate::member::{Batch, ConnectionId};
use leasekv::consensus::Message;

/// The words of a request, beginning with the command's name.
pub(super) type Request = Vec<Vec<u8>>;

/// An event in the simulation. Some carry a number that shows whether they are outdated, and are then ignored:
/// - `link_id` identifies a connection between two members, which may have been replaced since.
/// - `life` identifies a process on a machine, which may have ended since.
pub(super) enum Event {
    /// A Raft message arrives. It is dropped if the two members have reconnected since it was sent.
    Message {
        from: usize,
        to: usize,
        link_id: u64,
        message: Message<Batch>,
    },
    /// A member tries to open a connection to another one, and sends its handshake.
    Connect {
        from: usize,
        to: usize,
        link_id: u64,
    },
    /// The handshake of another member arrives.
    Handshake {
        from: usize,
        to: usize,
        link_id: u64,
        handshake: Handshake,
    },
    /// The answer to a member's handshake arrives.
    HandshakeAnswer {
        from: usize,
        to: usize,
        link_id: u64,
        answer: handshake::HandshakeResponse,
    },
    /// A status update from another member arrives.
    Notice {
        from: usize,
        to: usize,
        link_id: u64,
        notice: StatusUpdate,
    },
    /// Member `index` notices that its connection from `peer` has broken.
    ConnectionLost {
        index: usize,
        life: u64,
        peer: usize,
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
            Event::Message { to, .. } | Event::Handshake { to, .. } | Event::Notice { to, .. } => {
                Some(*to)
            }
            Event::Connect { from, .. } | Event::HandshakeAnswer { from, .. } => Some(*from),
            Event::ConnectionLost { index, .. }
            | Event::Durable { index, .. }
            | Event::Timer { index, .. }
            | Event::Requests { index, .. } => Some(*index),
            _ => None,
        }
    }
}
