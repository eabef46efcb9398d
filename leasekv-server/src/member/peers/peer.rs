//! What a member knows about one peer.

use super::handshake::{DiskState, LogEnd, Refusal, Status, TimeReport};
use super::history::VersionStamp;
use leasekv::consensus::Time;

#[derive(Clone, Debug, Default)]
pub(super) struct Peer {
    pub link: Link,
    pub answer: Answer,
    pub directory: Directory,
    pub process: Process,
    /// The process that was still connected when another one's handshake was accepted. It takes its place again if it
    /// goes on sending.
    pub displaced: Option<Process>,
    /// Whether a connection from the peer is open, and its handshake was accepted.
    pub is_connected: bool,
    /// Why this member has rejected the last handshake with the peer's ID; `None` if it has not.
    pub rejected: Option<Refusal>,
    /// When a stranger with data has last called with the peer's ID.
    pub stranger_called_at: Option<Time>,
    /// The peer's last known status. Inferred from Raft messages if the peer's release is too old to report a status.
    pub state: Option<Status>,
    /// What the peer has last said about its disk. Releases up to 0.3.0 say nothing.
    pub disk: DiskState,
    /// What the peer has said about the time, and when.
    pub time: Option<(TimeReport, Time)>,
}

impl Peer {
    pub(super) fn is_reachable(&self) -> bool {
        self.link.state == LinkState::Open && self.shut_out().is_none()
    }

    /// Why the process that runs as this peer is rejected. A rejected handshake beside an accepted connection was a late
    /// one, or came from another process.
    pub(super) fn shut_out(&self) -> Option<Refusal> {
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
pub enum LinkState {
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
    /// Whether the last answer came from an earlier release, and so may have been a stranger's.
    pub is_unproven: bool,
    /// Whether the last answer was a stranger's.
    pub is_from_stranger: bool,
    /// Whether the peer has just rejected this member only because its handshake lacked the cluster's ID.
    pub is_refusal_temporary: bool,
    /// Whether the last answer has said that the peer has left this cluster by `member recover`.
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

/// What one run of a peer has announced in its handshake. Empty if it has sent none.
#[derive(Clone, Debug, Default)]
pub(super) struct Process {
    /// Identifies the run.
    pub start: Option<VersionStamp>,
    pub address: Option<String>,
    /// The highest log format version that it supports.
    pub version: Option<u32>,
    /// Whether its release is later than e7062f87.
    pub has_lineage: bool,
}

impl Process {
    pub(super) fn has_sent(&self, stamp: &VersionStamp) -> bool {
        self.start.is_some_and(|it| it.is_of_same_start(stamp))
    }
}
