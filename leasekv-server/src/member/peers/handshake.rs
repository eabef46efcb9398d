//! The handshake and status messages between members.
//!
//! It is safe to add fields at the end of these messages, because older releases ignore extra fields. Release 3f83848
//! does not know these messages, so a peer that runs it sends none of them.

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
    /// The end of the sender's log.
    pub log: LogEnd,
    /// The sender's address; `None` until its log contains a cluster configuration. On the wire, the address follows
    /// the serialized struct.
    #[serde(skip)]
    pub address: Option<String>,
    /// `None` if the sender runs release e7062f87. On the wire, this follows the address.
    #[serde(skip)]
    pub lineage: Option<Lineage>,
}

impl Handshake {
    /// The sender's lineage. Release e7062f87 sends none, so the origin of its directory is then taken from its
    /// history.
    pub(super) fn caller_lineage(&self) -> Lineage {
        let origin = self.history.origin().filter(|_| self.state.has_log);
        self.lineage.clone().unwrap_or(Lineage { origin, ..Lineage::default() })
    }
}

/// A member's current term and last log index.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogEnd {
    /// The latest term that the member has seen.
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
    /// `None` if the receiver runs release e7062f87. On the wire, this follows the serialized struct.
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
    /// The member belongs to another cluster with the same member IDs. Release e7062f87 cannot decode this.
    Stranger,
}

/// A status update that a member sends to its peers after the handshake.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StatusUpdate {
    /// A stamp that advances as the sender writes to its data directory. Peers remember it, so they notice if the
    /// sender is later restored from an old backup. `None` while the sender does not take part in Raft.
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

/// A member's estimate of the log time, by which keys expire. A peer that has restarted needs it to continue that
/// clock. On the wire, this follows the lineage in a [`HandshakeResponse`], so a candidate has a report from every
/// voter that it can ask for a vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum TimeReport {
    /// `ms` is the timestamp of the member's last log entry plus the time since that entry arrived. `term` is the
    /// entry's term.
    Counted { term: u64, ms: u64 },
    /// The member's wall clock. It is sent if the member has received no entry since it started.
    TimeOfDay { unix_ms: u64 },
}
