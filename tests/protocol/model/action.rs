//! The possible steps in the model check.

use std::fmt;
use std::sync::Arc;

use leasekv::id::Id;
use leasekv::replica::PeerMessage;

/// A message on its way.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Envelope {
    pub(crate) from: Id,
    pub(crate) to: Id,
    pub(crate) peer_message: PeerMessage,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Put,
    Get,
}

/// One step of the model.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Action {
    Deliver(Arc<Envelope>),
    /// A message arrives, and a copy of it stays in flight.
    Duplicate(Arc<Envelope>),
    Lose(Vec<Arc<Envelope>>),
    /// A client sends a put or a get to this replica.
    Submit(Kind, Id),
    /// A replica's next timer fires. In models with one clock per replica, the replica's clock jumps to that time.
    Wake(Id),
    /// A replica wakes up after a pause that is longer than all its timeouts.
    WakeLate(Id),
    /// Time advances to the next deadline of any replica. Only for models in which all replicas share one clock.
    Elapse,
    /// `Elect(candidate, voters)`: the candidate wins an election with exactly these voters. The model checker treats
    /// the whole exchange of messages as one step.
    Elect(Id, Vec<Id>),
    /// A replica is cut off or fails. It can neither send nor receive, but messages that it sent earlier may still
    /// arrive.
    Disconnect(Id),
    /// A replica that was cut off can be reached again.
    Reconnect(Id),
    /// A replica loses all its state and restarts empty.
    Wipe(Id),
    /// A replica's disk sync completes: all its pending writes become durable.
    Sync(Id),
    /// `Crash(id, n)`: a replica crashes and restarts. Of its unsynced changes, only the first `n` survive.
    Crash(Id, usize),
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Action::Deliver(envelope) => write!(f, "arrives: {envelope}"),
            Action::Duplicate(envelope) => write!(f, "arrives, not for the last time: {envelope}"),
            Action::Lose(envelopes) => {
                f.write_str("lost:")?;
                let mut envelopes = envelopes.iter();
                envelopes.try_for_each(|envelope| write!(f, " [{envelope}]"))
            }
            Action::Submit(Kind::Put, id) => write!(f, "put to {id}"),
            Action::Submit(Kind::Get, id) => write!(f, "get to {id}"),
            Action::Wake(id) => write!(f, "{id} is called at its deadline"),
            Action::WakeLate(id) => write!(f, "{id} is called after a long time"),
            Action::Elapse => write!(f, "time passes"),
            Action::Elect(id, voters) => {
                write!(f, "{id} is elected by")?;
                voters.iter().try_for_each(|voter| write!(f, " {voter}"))
            }
            Action::Disconnect(id) => write!(f, "{id} is cut off"),
            Action::Reconnect(id) => write!(f, "{id} is back"),
            Action::Wipe(id) => write!(f, "{id} starts again without its memory"),
            Action::Sync(id) => write!(f, "the disk of {id} has stored everything"),
            Action::Crash(id, parts) => {
                write!(f, "{id} crashes and starts again, with {parts} of its last parts stored")
            }
        }
    }
}

impl fmt::Display for Envelope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} -> {} {}", self.from, self.to, self.peer_message)
    }
}
