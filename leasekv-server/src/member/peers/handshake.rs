//! The handshake and status messages between members.
//!
//! It is safe to add fields at the end of these messages, because older releases ignore extra fields. Such fields are
//! marked `serde(skip)`, and the sender writes them after the serialized struct.
//!
//! Two builds of release 0.1.0 are still supported as peers. The *early 0.1.0* (commit 3f83848) sends none of these
//! messages. The *late 0.1.0* (commit e7062f87) sends them without a lineage.
//!
//! A *lineage* is what a member sends to show which cluster it belongs to: the cluster's random ID, and the origins of
//! its own and its peers' data directories (`lineage.rs`). A directory's *origin* is the random ID of its first
//! startup.

use serde::{Deserialize, Serialize};

use super::history::{History, VersionStamp};
use super::lineage::Lineage;

/// The first message on a connection, sent by the member that has opened it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Handshake {
    /// The latest version of the log format that the sender can read. It can also read all earlier versions.
    pub version: u32,
    /// The history of the sender's data directory, with one record per run of the server. The receiver uses it to
    /// detect a directory that was restored from an old backup.
    pub history: History,
    pub state: Status,
    /// The sender's current term and last log index.
    pub log: LogEnd,
    /// The sender's address; `None` until its log contains a cluster configuration. On the wire, the address follows
    /// the serialized struct.
    #[serde(skip)]
    pub address: Option<String>,
    /// Shows the receiver whether the sender belongs to its cluster. `None` if the sender runs the late 0.1.0. On the
    /// wire, this follows the address.
    #[serde(skip)]
    pub lineage: Option<Lineage>,
}

impl Handshake {
    /// The sender's lineage. The late 0.1.0 sends none. The result then has only the origin of the sender's directory,
    /// which is the ID of the first record in `history`.
    pub(super) fn caller_lineage(&self) -> Lineage {
        let origin = self.history.origin().filter(|_| self.state.has_log);
        self.lineage.clone().unwrap_or(Lineage { origin, ..Lineage::default() })
    }
}

/// A member's current term and last log index. This is not the ID of the last entry, whose term may be lower.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogEnd {
    /// The latest term that the member has seen: Raft's `currentTerm`.
    pub term: u64,
    /// The index of the last entry.
    pub index: u64,
}

/// Properties of a member that can change while it runs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Status {
    /// Whether the member has any log entries or a snapshot.
    pub has_log: bool,
    /// Whether the member's disk has too little free space.
    pub lacks_room: bool,
}

/// The receiver's response to a `Handshake`: it accepts or refuses the member that has opened the connection.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HandshakeResponse {
    /// The reason why the connecting member is refused; `None` if it is accepted.
    pub refusal: Option<Refusal>,
    /// Shows the connecting member whether the responder belongs to its cluster. `None` if the responder runs the late
    /// 0.1.0. On the wire, this follows the serialized struct.
    #[serde(skip)]
    pub lineage: Option<Lineage>,
}

/// A reason to refuse a member of the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Refusal {
    /// The member's data directory is an outdated copy, such as a restored backup.
    OldCopy,
    /// The member's directory is empty, although the member has had data before.
    Emptied,
    /// The member was removed from the cluster.
    Removed,
    /// The member belongs to another cluster with the same member IDs. The late 0.1.0 cannot decode this.
    Stranger,
}

/// A status update that a member sends to its peers after the handshake.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StatusUpdate {
    /// The version of the sender's data directory, which advances with restarts and writes. It is not a time. Peers
    /// remember it, so they notice if the sender is later restored from an old backup. `None` while the sender does not
    /// take part in Raft.
    pub moment: Option<VersionStamp>,
    pub state: Status,
    /// Asks the leader of this term to hand over its leadership. On the wire, this follows the serialized struct.
    #[serde(skip)]
    pub failover_term: Option<u64>,
}

/// Whether a member's disk can make writes durable. On the wire, this follows a [`StatusUpdate`], and is omitted if the
/// disk works.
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
/// A member sends the report whenever it accepts a handshake, after the lineage in its [`HandshakeResponse`]. Every
/// connection begins with a handshake, so a candidate has a report from every voter that it can ask for a vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum TimeReport {
    /// An estimate that is extrapolated from the log. `ms` is the timestamp of the member's last log entry plus the
    /// time since that entry arrived. `term` is the entry's term.
    Counted { term: u64, ms: u64 },
    /// The member's wall clock. It is sent if the member has received no entry since it started.
    TimeOfDay { unix_ms: u64 },
}
