//! The handshake and status messages between members. [`frames`](crate::server::process::frames) encodes them.

use serde::{Deserialize, Serialize};

use super::history::{History, VersionStamp};
use super::lineage::Lineage;
use crate::redis::request_limits::KeyCapacity;

/// The first message on a connection, sent by the member that has opened it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Handshake {
    /// The latest version of the log format that the sender can read. It can also read all earlier versions.
    pub version: u32,
    /// The history of the sender's data directory, with one record per run of the server. The receiver uses it to
    /// detect a directory that was restored from an old backup.
    pub history: History,
    pub state: Status,
    /// The sender's current term and last log index.
    pub log: LogEnd,
    /// The sender's address; `None` if it does not announce one yet: see `Peers::announces_address`.
    pub address: Option<String>,
    /// Shows the receiver whether the sender belongs to its cluster.
    pub lineage: Lineage,
}

/// A member's current term and last log index. This is not the ID of the last entry, whose term may be lower.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LogEnd {
    /// The latest term that the member has seen: Raft's `currentTerm`.
    pub term: u64,
    /// The index of the last entry.
    pub index: u64,
}

/// Properties of a member that can change while it runs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Status {
    /// Whether the member has any log entries or a snapshot.
    pub has_log: bool,
    /// Whether the member's disk has too little free space.
    pub lacks_room: bool,
}

/// The receiver's response to a `Handshake`: it accepts or refuses the member that has opened the connection.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct HandshakeResponse {
    /// The reason why the connecting member is refused; `None` if it is accepted.
    pub refusal: Option<Refusal>,
    /// Shows the connecting member whether the responder belongs to its cluster.
    pub lineage: Lineage,
}

/// A reason to refuse a member of the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Refusal {
    /// The member's data directory is an outdated copy, such as a restored backup.
    OldCopy,
    /// The member's directory is empty, although the member has had data before.
    Emptied,
    /// The member was removed from the cluster.
    Removed,
    /// The member belongs to another cluster with the same member IDs.
    Stranger,
}

/// A status update that a member sends to its peers after the handshake.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct StatusUpdate {
    /// The version of the sender's data directory, which advances with restarts and writes. It is not a time. Peers
    /// remember it, so they notice if the sender is later restored from an old backup. `None` while the sender does not
    /// take part in Raft.
    pub moment: Option<VersionStamp>,
    pub state: Status,
    /// Asks the leader of this term to hand over its leadership.
    pub failover_term: Option<u64>,
    pub(crate) disk: DiskState,
    /// `None` if the sender does not measure its memory. It then counts as having room.
    pub(crate) key_capacity: Option<KeyCapacity>,
}

/// Whether a member's disk can make writes durable.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum DiskState {
    #[default]
    Works,
    Hangs,
    LostFiles,
}

/// A member's estimate of the *log time*: the cluster's clock, which the leader writes into the entries and by which
/// keys expire. A member that has restarted does not know how much time has passed since its last entry. If it becomes
/// leader, it uses its peers' reports to continue the clock.
///
/// A member sends the report whenever it accepts a handshake. Every connection begins with a handshake, so a candidate
/// has a report from every voter that it can ask for a vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum TimeReport {
    /// An estimate that is extrapolated from the log. `ms` is the timestamp of the member's last log entry plus the
    /// time since that entry arrived. `term` is the entry's term.
    Counted { term: u64, ms: u64 },
    /// The member's wall clock. It is sent if the member has received no entry since it started.
    TimeOfDay { unix_ms: u64 },
}
