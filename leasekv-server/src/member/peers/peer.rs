//! What a member knows about one peer.
//!
//! Each pair of members has two connections, one in each direction. Each begins with a *handshake*, which the other
//! side accepts or rejects in its *answer*. More terms:
//!
//! - A *version stamp* identifies a state of a data directory by the latest startup and a counter of writes. Peers
//!   remember the stamp, so that they can detect an older copy of the directory (`history.rs`).
//! - A *lineage* is what a member sends to show which cluster it belongs to: the cluster's random ID, and the origins
//!   of its own and its peers' data directories (`lineage.rs`). A directory's *origin* is the random ID of its first
//!   startup.
//! - `member recover` is the operator's command that turns one surviving member into a new cluster.

use super::handshake::{DiskState, LogEnd, Refusal, Status, TimeReport};
use super::history::VersionStamp;
use crate::redis::request_limits::KeyCapacity;
use leasekv::consensus::Time;

#[derive(Clone, Debug, Default)]
pub(super) struct Peer {
    pub link: Link,
    pub answer: Answer,
    pub directory: Directory,
    pub process: Process,
    /// The peer's previous process, if it was still connected when the handshake of another process was accepted. The
    /// accepted handshake may have been an old one that the network delayed. So if the previous process sends another
    /// status update, it becomes `process` again.
    pub displaced: Option<Process>,
    /// Whether a connection from the peer is open, and its handshake was accepted.
    pub is_connected: bool,
    /// Why this member has rejected the last handshake with the peer's ID; `None` if it has not.
    pub rejected: Option<Refusal>,
    /// When a member of another cluster, with a non-empty log, last connected under the peer's ID.
    pub stranger_called_at: Option<Time>,
    /// The peer's last known status.
    pub state: Option<Status>,
    /// The last state that the peer has reported for its disk.
    pub disk: DiskState,
    /// How large the peer's keys may become, by its last report.
    pub key_capacity: Option<KeyCapacity>,
    /// The peer's report of the log time, which is the clock by which keys expire, and when the report arrived.
    pub time: Option<(TimeReport, Time)>,
}

impl Peer {
    pub(super) fn is_reachable(&self) -> bool {
        self.link.state == LinkState::Open && self.active_rejection().is_none()
    }

    /// The reason why this member currently rejects the peer. A rejection is ignored while the peer has an accepted
    /// connection, because the rejected handshake was then a delayed one, or came from another process.
    pub(super) fn active_rejection(&self) -> Option<Refusal> {
        self.rejected.filter(|_| !self.is_connected)
    }
}

/// The outgoing connection to a peer.
#[derive(Clone, Debug, Default)]
pub(super) struct Link {
    pub state: LinkState,
    /// Whether the peer has accepted this process before, so that its answer need not be awaited again.
    pub has_accepted: bool,
    /// Why the outgoing connection has last failed.
    pub problem: String,
    /// The address at which this member last reached the peer.
    pub reached_address: String,
}

/// The state of the connection to another member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum LinkState {
    /// A connection attempt is in progress.
    #[default]
    Connecting,
    /// The peer cannot be reached.
    Unreachable,
    /// The peer is reachable, but has not accepted this member's handshake yet.
    Unaccepted,
    /// The peer has accepted this member's handshake, so messages can be sent.
    Open,
}

/// A peer's last answer to this member's handshake.
#[derive(Clone, Debug, Default)]
pub(super) struct Answer {
    /// The reason why the peer has rejected this member's handshake; `None` if it has not.
    pub refusal: Option<Refusal>,
    /// Whether the last answer came from a member of another cluster.
    pub is_from_stranger: bool,
    /// Whether the peer has just rejected this member only because its handshake lacked the cluster's ID.
    pub is_refusal_temporary: bool,
    /// Whether the last answer reported that the peer has left this cluster by `member recover`.
    pub is_recovered: bool,
}

/// What a peer's data directory is known to hold.
#[derive(Clone, Debug, Default)]
pub(super) struct Directory {
    /// The last known version stamp of the peer's data directory. If the peer reconnects with an older stamp, it has
    /// lost data.
    pub stamp: Option<VersionStamp>,
    /// The [origin](super::lineage) of the peer's data directory.
    pub origin: Option<u32>,
    /// The last log index that the peer acknowledged while this member was the leader, and the term at that time.
    pub acknowledged: LogEnd,
}

/// What a peer's process has announced in its handshake. All fields are empty until the peer has connected.
#[derive(Clone, Debug, Default)]
pub(super) struct Process {
    /// The version stamp in the handshake, which identifies the process by its startup.
    pub start: Option<VersionStamp>,
    pub address: Option<String>,
    /// The highest log format version that the process supports.
    pub version: Option<u32>,
}

impl Process {
    /// Whether `stamp` comes from this process.
    pub(super) fn has_sent(&self, stamp: &VersionStamp) -> bool {
        self.start.is_some_and(|own| own.is_of_same_start(stamp))
    }
}
