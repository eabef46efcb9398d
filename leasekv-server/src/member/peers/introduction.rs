//! The messages in which members describe themselves to each other.
//!
//! Members of the old release 3f83848 do not send them. Later releases may add fields at the end, which older ones
//! ignore.

use serde::{Deserialize, Serialize};

use super::history::{History, Moment};

/// The first message on a connection, sent by the member that has opened it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Introduction {
    /// The latest version of the log format that the sender can read. It can also read all earlier versions.
    pub version: u32,
    /// The sender's record of its own restarts and write counters. The receiver uses it to detect a data directory that
    /// was restored from an old copy.
    pub history: History,
    /// The sender's present state.
    pub state: State,
    /// The end of the sender's log.
    pub log: LogEnd,
    /// The sender's address; `None` until the sender's log has a cluster configuration. Serde skips this field: if
    /// there is an address, it is encoded separately, after the struct.
    #[serde(skip)]
    pub address: Option<String>,
}

/// The end of a log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogEnd {
    /// The latest term that the member has seen.
    pub term: u64,
    /// The index of the last entry.
    pub index: u64,
}

/// Properties of a member that can change while it runs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct State {
    /// Whether the member's log has entries, or a snapshot in their place.
    pub has_log: bool,
    /// Whether the member's disk has too little free space.
    pub lacks_room: bool,
}

/// The response to an `Introduction`, the handshake message on a connection between members.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Answer {
    /// The reason why the connecting member is refused; `None` if it is accepted.
    pub refusal: Option<Refusal>,
}

/// A reason to refuse a member of the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Refusal {
    /// The member's directory is an older copy, which lacks later writes.
    OldCopy,
    /// The member's directory is empty, although the member has had data before.
    Emptied,
    /// The member was removed from the cluster.
    Removed,
}

/// A status update that a member sends to its peers after the handshake.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Notice {
    /// The sender's latest restart and write counter. Peers remember them, to notice if the sender comes back with an
    /// old copy of its data directory. `None` while the sender does not take part in consensus.
    pub moment: Option<Moment>,
    /// The sender's present state.
    pub state: State,
}
