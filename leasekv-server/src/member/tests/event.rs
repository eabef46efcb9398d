//! The events in the simulation's queue.

use crate::member::peers::introduction::{self, Introduction, Notice};
use crate::member::{Batch, Connection};
use leasekv::consensus::Message;

/// The words of a request, beginning with the command's name.
pub(super) type Request = Vec<Vec<u8>>;

/// An event in the simulation. Some carry a number that shows whether they are outdated, and are then ignored:
/// - `connected` identifies a connection between two members, which may have been replaced since.
/// - `life` identifies a process on a machine, which may have ended since.
pub(super) enum Event {
    /// A Raft message arrives. It is dropped if the two members have reconnected since it was sent.
    Message {
        from: usize,
        to: usize,
        connected: u64,
        message: Message<Batch>,
    },
    /// A member tries to open a connection to another one, and sends its handshake.
    Seeks {
        from: usize,
        to: usize,
        connected: u64,
    },
    /// The handshake of another member arrives.
    Introduced {
        from: usize,
        to: usize,
        connected: u64,
        introduction: Introduction,
    },
    /// The answer to a member's handshake arrives.
    Greeted {
        from: usize,
        to: usize,
        connected: u64,
        answer: introduction::Answer,
    },
    /// A status update from another member arrives.
    Notice {
        from: usize,
        to: usize,
        connected: u64,
        notice: Notice,
    },
    /// Member `at` notices that its connection from `peer` has broken.
    Lost { at: usize, life: u64, peer: usize },
    /// A member's disk completes a sync, or the member restarts after a failure of its disk.
    Disk { at: usize },
    /// A member is notified that write `number` and all earlier writes are durable.
    Durable { at: usize, life: u64, number: u64 },
    /// A member's timer fires. Ignored unless `alarm` identifies the timer that the member set last.
    Due { at: usize, alarm: u64 },
    /// Requests arrive on a client's connection.
    Asked {
        at: usize,
        life: u64,
        connection: Connection,
        is_readonly: bool,
        requests: Vec<Request>,
    },
    /// A client receives a reply, or learns that its connection was closed.
    Answered {
        client: usize,
        connection: Connection,
        reply: Option<Vec<u8>>,
    },
    /// It is a client's turn to send requests.
    Acts { client: usize },
    /// An operator requests a membership change.
    Operates { operator: usize },
    /// A random fault occurs.
    Fault,
    Starts { at: usize, life: u64 },
    /// A network partition ends.
    Heals { cut: u64 },
}

impl Event {
    /// The index of the member that handles this event. `None` if no member does, as for client and disk events.
    pub(super) fn place(&self) -> Option<usize> {
        match self {
            Event::Message { to, .. } | Event::Introduced { to, .. } | Event::Notice { to, .. } => {
                Some(*to)
            }
            Event::Seeks { from, .. } | Event::Greeted { from, .. } => Some(*from),
            Event::Lost { at, .. }
            | Event::Durable { at, .. }
            | Event::Due { at, .. }
            | Event::Asked { at, .. } => Some(*at),
            _ => None,
        }
    }
}
