//! Tracks information about a member's peers that Raft itself does not keep.
//!
//! # Log format
//!
//! The log may use the latest format version that all members can read ([`Peers::version`]).
//!
//! # Bootstrapping
//!
//! A member with an empty log may be new, or may have lost its data directory. So it may bootstrap a new
//! cluster only if no other member has data ([`Peers::may_bootstrap`]).
//!
//! # Connections
//!
//! Each member opens a connection to every peer. It sends a [handshake](handshake::Handshake), and later
//! [status updates](StatusUpdate). These share one connection, so they arrive in order. The peer sends back only an
//! [answer](HandshakeResponse), which accepts or rejects the handshake.
//!
//! The answer concerns that connection alone. The caller closes a rejected one, which changes nothing that is known
//! about the peer. An accepted handshake may be a late one, too, so the peer's earlier connection stays until the new
//! one is used. The caller reports the end of the last accepted connection with [`Peers::note_disconnected`].
//!
//! # Lost data
//!
//! If a member restarts with an empty or outdated directory, it has forgotten votes and log entries. It must stay out
//! of Raft:
//!
//! - Each directory has a version stamp that changes with restarts and writes (see [`history`]).
//! - A member stores the last stamp that each peer has reported. If the peer comes back with an older or unrelated
//!   stamp, the member rejects it.
//! - A leader also rejects a follower that has lost entries after acknowledging them.
//! - A member takes part in Raft only while no peer rejects it. At startup, it waits for the reachable peers to accept
//!   it ([`Peers::takes_part`]).
//!
//! A rejected member reports no stamp in its status updates, so its peers keep the stamp that they had. An operator who
//! has restored an old copy by mistake can therefore put the right directory back.
//!
//! # Strangers
//!
//! A member of another cluster is rejected (see [`lineage`]), and its own answers count for nothing. Some callers
//! show that a second cluster serves: see `former` and `split_brain`.
//!
//! # I/O
//!
//! This module must not use a socket, a clock or a disk. The caller transmits the messages, and stores the values that
//! [`Peers::take_metadata_to_save`] returns.
//!
//! | module | contents |
//! | --- | --- |
//! | `metadata` | the keys and the encoding of what is stored |
//! | `save_schedule` | decides when that is saved |
//! | [`history`] | detects that a directory was replaced by an older copy |
//! | [`lineage`] | tells the members of this cluster from strangers |
//! | [`handshake`] | the messages between members |
//! | `former` | the clusters that this member has left by a recovery |
//! | `problem` | tells the operator why a member may not take part |
//! | `split_brain` | decides when a member stops serving |
//! | this one | [`Peers`] |

pub(crate) mod former;
pub mod handshake;
pub mod history;
pub mod lineage;
mod metadata;
mod problem;
mod save_schedule;
pub(crate) mod split_brain;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::redis::LogVersion;
use crate::redis::keyspace::clock::FIRST_VERSION;
use former::FormerClusters;
use handshake::{DiskState, Handshake, HandshakeResponse, LogEnd, Refusal, Status, StatusUpdate, TimeReport};
use history::{History, VersionStamp};
use leasekv::consensus::members::MAX_MEMBERS;
use leasekv::consensus::{Command, Consensus, Index, Members, Time};
use leasekv::id::Id;
use lineage::{Lineage, Relation};
use metadata::{COUNT, HISTORY, LINEAGE, STAMPS, read, write};
pub use metadata::{INITIAL_MEMBERS, Metadata};
pub(crate) use problem::OF_ANOTHER_CLUSTER;
pub use problem::{Problem, REJOIN, refusal_message};
use save_schedule::SaveSchedule;
use split_brain::{CALLER_TIMEOUT, Situation, Standing};

/// How long a member waits at startup for answers to its handshakes. The wait needs a limit because a peer's machine
/// may be switched off.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(1);
/// How long this member may put off saving the version stamp that a peer reports for its data directory. The first
/// stamp after a peer's restart is saved at once.
const STORING_INTERVAL: Duration = Duration::from_secs(1);

/// This member's view of its peers: their addresses, versions, connection states and so on.
#[derive(Debug)]
pub struct Peers {
    /// The highest log format version that this member offers to use. The operator can lower it with `--hold-version`.
    version: u32,
    /// The startups recorded in this member's data directory. If a peer remembers a startup that is missing here, the
    /// directory is an outdated copy.
    history: History,
    /// The status that this member reports to its peers: whether it has a log, and whether its disk is nearly full.
    state: Status,
    disk: DiskState,
    /// This member's last log index and current term.
    log: LogEnd,
    /// The membership according to this member's log.
    members: Members,
    /// The members whose removal is committed.
    removed: BTreeSet<Id>,
    address: String,
    /// Whether this member's log records the cluster's membership.
    is_configured: bool,
    /// The other members, by ID. May include a new member that has connected, but is not in the local configuration
    /// yet.
    peers: BTreeMap<Id, Peer>,
    /// Whether any peer was ever seen with a non-empty log, which proves that the cluster has been bootstrapped.
    /// Survives restarts.
    is_bootstrapped: bool,
    /// Whether bootstrapping must wait for all peers, even if there is no sign of data.
    awaits_all: bool,
    /// The peers that were accepted with a new directory before there was a log, until Raft has been told.
    pub(super) emptied: Vec<Id>,
    /// The time when this member began to wait for its peers to answer its handshakes. `None` until this startup is
    /// recorded on disk, because no peer may be contacted before that.
    started_at: Option<Time>,
    /// The schedule for saving the persistent fields of this struct to disk.
    save_schedule: SaveSchedule,
    /// The last status update sent to the peers. Reset to `None` when a connection opens, to force a resend.
    last_sent_status: Option<StatusUpdate>,
    /// The cluster's logged ID, once it is committed. Survives restarts, after which the log is applied only later.
    committed_id: Option<u64>,
    /// The cluster ID in this member's log, which may not be committed.
    logged_id: Option<u64>,
    /// The term whose leader the next status update asks to hand over.
    failover_to_send: Option<u64>,
    /// The latest term whose leader a peer has asked to hand over.
    failover_received: Option<u64>,
    former_clusters: FormerClusters,
    pub(crate) evidence: split_brain::Evidence,
}

#[derive(Clone, Debug, Default)]
struct Peer {
    /// The state of the outgoing connection to the peer.
    link: LinkState,
    /// Whether the peer has accepted this process before, so that its answer need not be awaited again.
    has_accepted: bool,
    /// Why the outgoing connection has last failed.
    link_problem: String,
    /// The address at which this member last reached the peer.
    reached_address: String,
    process: Process,
    /// The process that was still connected when another one's handshake was accepted. It takes its place again if it
    /// goes on sending.
    displaced: Option<Process>,
    /// The peer's last known status. Inferred from Raft messages if the peer's release is too old to report a status.
    state: Option<Status>,
    /// What the peer has last said about its disk. Releases up to 0.3.0 say nothing.
    disk: DiskState,
    /// What the peer has said about the time, and when.
    time: Option<(TimeReport, Time)>,
    /// The last known version stamp of the peer's data directory. If the peer reconnects with an older stamp, it has
    /// lost data.
    stamp: Option<VersionStamp>,
    /// The [origin](lineage) of the peer's data directory.
    origin: Option<u32>,
    /// The last log index that the peer acknowledged while this member was the leader, and the term at that time.
    acknowledged: LogEnd,
    /// Whether a connection from the peer is open, and its handshake was accepted.
    is_connected: bool,
    /// Why this member has rejected the last handshake with the peer's ID; `None` if it has not.
    rejected: Option<Refusal>,
    /// The reason why the peer has rejected this member's handshake; `None` if it has not.
    refusal: Option<Refusal>,
    /// Whether the last answer came from an earlier release, and so may have been a stranger's.
    is_answer_unproven: bool,
    /// Whether the last answer was a stranger's.
    has_stranger_answered: bool,
    /// Whether the peer has just rejected this member only because its handshake lacked the cluster's ID.
    is_refusal_temporary: bool,
    /// Whether the last answer has said that the peer has left this cluster by `member recover`.
    is_recovered: bool,
    /// When a stranger with data has last called with the peer's ID.
    stranger_called_at: Option<Time>,
}

/// What one run of a peer has announced in its handshake. Empty if it has sent none.
#[derive(Clone, Debug, Default)]
struct Process {
    /// Identifies the run.
    start: Option<VersionStamp>,
    address: Option<String>,
    /// The highest log format version that it supports.
    version: Option<u32>,
    /// Whether its release is later than e7062f87.
    has_lineage: bool,
}

impl Process {
    fn has_sent(&self, stamp: &VersionStamp) -> bool {
        self.start.is_some_and(|it| it.is_of_same_start(stamp))
    }
}

impl Peer {
    fn is_reachable(&self) -> bool {
        self.link == LinkState::Open && self.shut_out().is_none()
    }

    /// Why the process that runs as this peer is rejected. A rejected handshake beside an accepted connection was a late
    /// one, or came from another process.
    fn shut_out(&self) -> Option<Refusal> {
        self.rejected.filter(|_| !self.is_connected)
    }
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

impl Peers {
    /// Restores the information about the peers at startup. `metadata` is the saved state from the data directory.
    ///
    /// # Errors
    ///
    /// If a stored value cannot be decoded.
    pub fn start(
        members: &Members,
        address: String,
        version: u32,
        metadata: &Metadata,
        now: Time,
    ) -> Result<Peers, String> {
        let (mut history, is_bootstrapped): (History, bool) = read(metadata, HISTORY)?;
        history.set_count(read(metadata, COUNT)?);
        let stamps: Vec<(Id, VersionStamp)> = read(metadata, STAMPS)?;
        let mut peers: BTreeMap<Id, Peer> = members.peers().iter().map(|id| (*id, Peer::default())).collect();
        for (id, stamp) in stamps {
            peers.entry(id).or_default().stamp = Some(stamp);
        }
        let (committed_id, origins): (Option<u64>, Vec<(Id, u32)>) = read(metadata, LINEAGE)?;
        for (id, origin) in origins {
            if let Some(peer) = peers.get_mut(&id) {
                peer.origin = Some(origin);
            }
        }
        Ok(Peers {
            version,
            history,
            state: Status::default(),
            disk: DiskState::Works,
            log: LogEnd::default(),
            members: members.clone(),
            removed: BTreeSet::new(),
            address,
            is_configured: false,
            peers,
            is_bootstrapped,
            awaits_all: false,
            emptied: Vec::new(),
            started_at: None,
            save_schedule: SaveSchedule::new(now),
            last_sent_status: None,
            committed_id,
            logged_id: None,
            failover_to_send: None,
            failover_received: None,
            former_clusters: FormerClusters::read(metadata)?,
            evidence: split_brain::Evidence::default(),
        })
    }

    /// Adds this startup to the member's list of startups, under the random ID `mark`. Peers use the list to detect an
    /// outdated copy of the data directory.
    ///
    /// The caller must save the result of [`take_metadata_to_save`](Self::take_metadata_to_save) to disk before
    /// contacting any peer.
    pub fn record_start(&mut self, mark: u32) {
        self.history.record_start(mark);
        self.save_schedule.has_new_history = true;
        self.save_schedule.has_written = true;
    }

    /// Forbids bootstrapping a cluster until every peer has reported an empty log.
    pub fn await_all(&mut self) {
        self.awaits_all = true;
    }

    /// Returns the handshake message that this member sends on a new connection.
    pub fn handshake(&self) -> Handshake {
        Handshake {
            version: self.version,
            history: self.history.clone(),
            state: self.state,
            log: self.log,
            address: self.is_configured.then(|| self.address.clone()),
            lineage: Some(self.lineage()),
        }
    }

    fn lineage(&self) -> Lineage {
        let known = self.peers.iter().filter(|(_, peer)| peer.stamp.is_some());
        let origins = known.filter_map(|(id, peer)| Some((*id, peer.origin?)));
        Lineage {
            committed_id: self.committed_id,
            logged_id: self.logged_id,
            origin: self.history.origin().filter(|_| self.state.has_log),
            peer_origins: origins.collect(),
        }
    }

    fn relation(&self, peer: Id, theirs: &Lineage) -> Relation {
        self.lineage().relation(self.members.own_id(), peer, theirs)
    }

    /// The cluster's random ID, once it is committed.
    pub(crate) fn committed_id(&self) -> Option<u64> {
        self.committed_id
    }

    /// Records the cluster's ID according to the applied entries, and according to all entries of the log.
    pub(super) fn set_cluster_id(&mut self, applied: Option<u64>, logged: Option<u64>) {
        self.logged_id = logged;
        if applied.is_some() && applied != self.committed_id {
            self.committed_id = applied;
            self.save_schedule.schedule_stamps(Time::ZERO);
        }
    }

    /// Updates this struct from the Raft state: the membership, the last log index and the followers' match indices.
    pub(super) fn update_from(&mut self, consensus: &Consensus<impl Command>) {
        let (log, members) = (consensus.log(), consensus.members());
        self.is_configured = log.configuration().is_some();
        let removed = log.configuration_at(log.commit_index()).map(|it| &it.removed);
        let removed = removed.filter(|removed| removed.len() > self.removed.len());
        if *members != self.members || removed.is_some() {
            self.members = members.clone();
            self.removed.extend(removed.into_iter().flatten());
            self.peers.retain(|id, peer| {
                let was_met = peer.process.version.is_some() || peer.stamp.is_some();
                members.is_peer(*id) || was_met && !self.removed.contains(id)
            });
            for id in members.peers() {
                self.peers.entry(*id).or_default();
            }
        }
        let end = |index: Index| LogEnd { term: consensus.term().0, index: index.0 };
        self.state.has_log = consensus.has_log();
        self.set_log(end(log.last_index()));
        for (id, index) in consensus.match_indices() {
            self.note_acknowledged(id, end(index));
        }
    }

    /// The IDs of all peers, in ascending order. This member needs a connection to each.
    pub fn ids(&self) -> impl Iterator<Item = Id> {
        self.peers.keys().copied()
    }

    /// Whether `id` is a current peer. If not, the caller must close and ignore any connections to `id`.
    pub fn knows(&self, id: Id) -> bool {
        self.peers.contains_key(&id)
    }

    /// Whether the sender `from` could be a current or former member. Check this before calling
    /// [`receive_handshake`](Self::receive_handshake).
    ///
    /// A sender that is not in this member's configuration may have just joined. It counts as a possible member if its
    /// handshake has an address, because only a server whose log contains a cluster configuration sends one. Once
    /// `2 * MAX_MEMBERS` peers are known, no more such senders are admitted.
    pub fn may_be_member(&self, from: Id, handshake: Option<&Handshake>) -> bool {
        let is_other = from != self.members.own_id() && !from.is_unknown();
        let has_room = self.peers.len() < 2 * MAX_MEMBERS;
        self.knows(from)
            || handshake.is_some_and(|it| self.removed.contains(&from) || is_other && has_room && it.address.is_some())
    }

    pub fn own_address(&self) -> &str {
        &self.address
    }

    /// Returns the address that each member, including this one, has announced for itself. The `bool` is `true` if the
    /// member is known to be reachable at that address.
    pub fn announced(&self) -> impl Iterator<Item = (Id, &str, bool)> {
        let others = self.peers.iter().filter_map(|(id, peer)| {
            let address = peer.process.address.as_deref()?;
            Some((*id, address, peer.is_reachable() && peer.reached_address == address))
        });
        others.chain([(self.members.own_id(), self.own_address(), true)])
    }

    /// Whether this member was removed from the cluster. If so, the process must exit.
    pub fn is_removed(&self) -> bool {
        self.removed.contains(&self.members.own_id())
            || self.peers.values().any(|peer| peer.refusal == Some(Refusal::Removed))
    }

    /// Whether a caller whose header names another `cluster` was in one with this member before `member recover`. If so, it
    /// must get the [`former::dismissal`].
    pub(crate) fn is_former_member(&self, from: Id, cluster: u128, handshake: &Handshake) -> bool {
        self.former_clusters.include(self.members.own_id(), from, cluster, handshake)
    }

    /// The peer that has dismissed this member, because it has become a new cluster by `member recover`.
    pub(crate) fn recovered_peer(&self) -> Option<Id> {
        self.peers.iter().find_map(|(id, peer)| peer.is_recovered.then_some(*id))
    }

    /// Whether the peer has ever taken part together with this member's directory.
    pub(crate) fn has_met(&self, peer: Id) -> bool {
        self.peers.get(&peer).is_some_and(|peer| peer.stamp.is_some())
    }

    /// The voters that have not said whether they have data since this member has started.
    pub(crate) fn unheard_voters(&self) -> impl Iterator<Item = Id> {
        let unheard = self.peers.iter().filter(|(_, peer)| peer.state.is_none());
        unheard.map(|(id, _)| *id).filter(|id| self.members.is_voter(*id))
    }

    /// Records that a caller was rejected as a stranger. One without data proves nothing.
    pub(crate) fn note_stranger_call(&mut self, now: Time, from: Id, handshake: &Handshake) {
        if !handshake.state.has_log {
            return;
        }
        if let Some(peer) = self.peers.get_mut(&from) {
            peer.stranger_called_at = Some(now);
        }
        if handshake.caller_lineage().recognizes(self.members.own_id(), &self.lineage()) == Some(false) {
            self.evidence.forgotten_peer = Some((from, now));
        }
    }

    /// Returns a founder that has never taken part in this cluster, and keeps calling with the data of another one. That
    /// is probably the older cluster, whose other members have lost their directories and founded this one.
    ///
    /// A cluster with a committed ID has met all its founders, so no stranger is its rival.
    pub(crate) fn rival(&self, now: Time) -> Option<Id> {
        let calls = |peer: &Peer| peer.stranger_called_at.is_some_and(|at| now.since(at) < CALLER_TIMEOUT);
        let mut callers = self.peers.iter().filter(|(_, peer)| calls(peer)).map(|(id, _)| *id);
        callers.find(|id| self.committed_id.is_none() && self.members.is_voter(*id) && !self.has_met(*id))
    }

    pub(crate) fn standing(&self, now: Time, was_always_alone: bool) -> Standing {
        let situation = Situation {
            was_always_alone,
            is_sole_voter: self.members.is_sole_voter(),
            is_in_startup_wait: self.is_in_startup_wait(now),
            takes_part: self.takes_part(now),
            refused: self.refused(),
        };
        self.evidence.standing(now, situation)
    }

    /// Sets the status that this member reports to its peers.
    pub fn set_state(&mut self, state: Status) {
        self.state = state;
    }

    /// Sets the state of this member's disk, which the next status update reports.
    pub(crate) fn set_disk(&mut self, disk: DiskState) {
        if std::mem::replace(&mut self.disk, disk) != disk {
            self.last_sent_status = None;
        }
    }

    /// Records the state of a peer's disk, which has come with a status update.
    pub(crate) fn note_disk(&mut self, from: Id, disk: DiskState) {
        self.peer(from).disk = disk;
    }

    /// The state of the disk of any member, this one included.
    pub(crate) fn disk(&self, id: Id) -> DiskState {
        match id == self.members.own_id() {
            true => self.disk,
            false => self.peers.get(&id).map_or(DiskState::Works, |peer| peer.disk),
        }
    }

    /// Whether the other voters could go on without this member: a majority is linked to it, and has a log on working disks.
    pub(crate) fn are_others_a_majority(&self) -> bool {
        let has_log = |id| self.peers[&id].state.is_some_and(|it| it.has_log);
        self.members.is_quorum(|id| self.is_linked(id) && has_log(id) && self.disk(id) == DiskState::Works)
    }

    /// Records this member's last log index and current term.
    pub fn set_log(&mut self, log: LogEnd) {
        self.log = log;
    }

    /// Records how far the follower `by` has acknowledged this leader's log, and in which term.
    pub fn note_acknowledged(&mut self, by: Id, log: LogEnd) {
        self.peer(by).acknowledged = log;
    }

    /// Accepts or rejects a peer's handshake, and returns the answer to send.
    ///
    /// A peer that runs an old release sends no handshake. If it is accepted, it gets no answer.
    pub fn receive_handshake(&mut self, from: Id, handshake: Option<&Handshake>) -> Option<HandshakeResponse> {
        let refusal = self.refusal_reason(from, handshake);
        let is_overtaken = handshake.is_some_and(|handshake| self.is_overtaken(from, handshake));
        match (refusal, self.peers.get_mut(&from)) {
            (None, _) => self.accept(from, handshake),
            (Some(_), None) => {}
            // A record would shut the peer out when its working connection ends.
            (Some(_), Some(peer)) if is_overtaken && peer.is_connected => {}
            (Some(_), Some(peer)) => {
                peer.rejected = refusal;
                if peer.is_answer_unproven && peer.shut_out() == Some(Refusal::Stranger) {
                    peer.refusal = None;
                }
            }
        }
        if refusal != Some(Refusal::Removed) {
            self.note_log(handshake.is_some_and(|it| it.state.has_log));
        }
        (handshake.is_some() || refusal.is_some()).then(|| HandshakeResponse { refusal, lineage: Some(self.lineage()) })
    }

    /// Whether a handshake lacks data only compared with what the same process has reported on another connection.
    ///
    /// Its sender has usually given up on it. It is still rejected, because a machine may be rolled back with its memory.
    pub(crate) fn is_overtaken(&self, from: Id, handshake: &Handshake) -> bool {
        let stamps = self.peers.get(&from).and_then(|peer| peer.stamp).zip(handshake.history.stamp());
        stamps.is_some_and(|(known, sent)| known.is_of_same_start(&sent))
            && matches!(self.refusal_reason(from, Some(handshake)), Some(Refusal::OldCopy | Refusal::Emptied))
    }

    /// Whether this handshake would be accepted in place of another process of `from` that is still connected.
    pub fn would_displace(&self, from: Id, handshake: &Handshake) -> bool {
        let connected = self.peers.get(&from).filter(|peer| peer.is_connected && peer.process.start.is_some());
        connected.is_some_and(|peer| handshake.history.stamp().is_some_and(|stamp| !peer.process.has_sent(&stamp)))
            && self.refusal_reason(from, Some(handshake)).is_none()
    }

    fn accept(&mut self, from: Id, handshake: Option<&Handshake>) {
        let peer = self.peers.entry(from).or_default();
        (peer.rejected, peer.stranger_called_at) = (None, None);
        let was_connected = std::mem::replace(&mut peer.is_connected, true);
        let process = handshake.map_or_else(Process::default, |it| Process {
            start: it.history.stamp(),
            address: it.address.clone(),
            version: Some(it.version),
            has_lineage: it.lineage.is_some(),
        });
        if was_connected && process.start.is_some_and(|it| peer.process.has_sent(&it)) {
            // The handshake may be a late one. If it is not, a status update follows.
            peer.process.address = process.address.or(peer.process.address.take());
            return;
        }
        let before = std::mem::replace(&mut peer.process, process);
        peer.displaced = was_connected.then_some(before);
        (peer.state, peer.disk) = (handshake.map(|it| it.state), DiskState::Works);
        let origin = handshake.and_then(|it| it.history.origin());
        if origin.is_some() && origin != peer.origin {
            // An accepted peer has another directory only if it was emptied before there was a log.
            if peer.origin.is_some() {
                peer.stamp = None;
                let is_new_cluster = !self.state.has_log && peer.state.is_some_and(|it| !it.has_log);
                self.emptied.extend(is_new_cluster.then_some(from));
            }
            peer.origin = origin;
            self.save_schedule.schedule_stamps(Time::ZERO);
        }
    }

    /// Records that no accepted connection from a peer is left.
    pub fn note_disconnected(&mut self, from: Id) {
        if let Some(peer) = self.peers.get_mut(&from) {
            peer.is_connected = false;
        }
    }

    /// Returns the reason to refuse a member; `None` if it is accepted.
    fn refusal_reason(&self, from: Id, handshake: Option<&Handshake>) -> Option<Refusal> {
        let relation = handshake.map_or(Relation::Unknown, |it| self.relation(from, &it.caller_lineage()));
        let is_foreign = match relation {
            Relation::Strangers => return Some(Refusal::Stranger),
            Relation::Forked => !self.is_single(),
            _ if self.removed.contains(&from) => return Some(Refusal::Removed),
            Relation::Unknown => self.committed_id.is_some() && !self.may_lag(from, handshake),
            Relation::SameCluster => false,
        };
        let lost = handshake.and_then(|it| self.lost_data(from, it));
        lost.or(is_foreign.then_some(Refusal::Stranger))
    }

    /// Whether this server's log names no other member. It may be an older copy from before its cluster grew, with an ID
    /// of its own by now. So it must listen to those who know its directory.
    fn is_single(&self) -> bool {
        self.members.is_sole_voter() && self.members.peers().is_empty()
    }

    /// Whether a sender without this cluster's committed ID may be a member that has not received it yet.
    fn may_lag(&self, from: Id, handshake: Option<&Handshake>) -> bool {
        // An earlier release cannot read a log with an ID.
        let Some(handshake) = handshake.filter(|it| it.lineage.is_some()) else {
            return false;
        };
        let has_stamp = self.peers.get(&from).is_some_and(|it| it.stamp.is_some());
        let is_behind = self.members.is_peer(from) && handshake.log.term <= self.log.term;
        !handshake.state.has_log || has_stamp || is_behind
    }

    /// Returns how a member has lost data; `None` if there is no sign of that.
    fn lost_data(&self, from: Id, handshake: &Handshake) -> Option<Refusal> {
        let peer = self.peers.get(&from)?;
        // Both logs are empty, so there is no sign that the cluster ever had data that the peer could have lost.
        if !self.state.has_log && !handshake.state.has_log {
            return None;
        }
        let lacks_stamp = peer.stamp.is_some_and(|it| !handshake.history.includes(&it));
        // The peer has lost data if its log lacks entries that it has acknowledged. The exception is a peer that has
        // seen a later term: a new leader may have truncated its log.
        let lacks_entries =
            handshake.log.term <= peer.acknowledged.term && handshake.log.index < peer.acknowledged.index;
        (lacks_stamp || lacks_entries).then_some(match handshake.state.has_log {
            true => Refusal::OldCopy,
            false => Refusal::Emptied,
        })
    }

    /// Handles a peer's answer to this member's handshake. `None` counts as acceptance, because an old release sends no
    /// answer.
    ///
    /// # Errors
    ///
    /// The reason, if the peer has rejected this member or is a stranger.
    pub fn receive_response(&mut self, from: Id, answer: Option<&HandshakeResponse>) -> Result<(), String> {
        let refusal = answer.and_then(|answer| answer.refusal);
        let theirs = answer.and_then(|answer| answer.lineage.as_ref());
        let relation = theirs.map(|theirs| self.relation(from, theirs));
        // A new member gets its first entries before the one with the cluster's ID. In between, it is a stranger to a
        // peer that has not heard of it yet.
        let is_joining = !self.members.is_voter(self.members.own_id());
        self.peer(from).is_refusal_temporary = refusal == Some(Refusal::Stranger)
            && (relation == Some(Relation::SameCluster) || relation == Some(Relation::Unknown) && is_joining);
        let is_stranger = match relation {
            Some(Relation::Strangers) => true,
            Some(Relation::Forked) => !self.is_single(),
            Some(Relation::SameCluster | Relation::Unknown) => false,
            None => self.committed_id.is_some() || self.peer(from).shut_out() == Some(Refusal::Stranger),
        };
        let peer = self.peer(from);
        peer.has_stranger_answered = is_stranger || refusal == Some(Refusal::Stranger);
        if peer.has_stranger_answered {
            return Err(match theirs {
                Some(_) => Problem::Stranger(from).to_string(),
                None => refusal_message(from, Refusal::Stranger),
            });
        }
        peer.refusal = refusal;
        peer.is_answer_unproven = theirs.is_none();
        peer.is_recovered = answer == Some(&former::dismissal());
        if let Some(refusal) = refusal {
            return Err(Problem::Refused(from, refusal).to_string());
        }
        // The peer has just connected, so it has missed the last status update. Force a resend.
        self.last_sent_status = None;
        Ok(())
    }

    /// Records the report with which a peer has accepted this member's handshake. A count stays valid when the peer
    /// restarts.
    pub(crate) fn note_time(&mut self, now: Time, from: Id, report: TimeReport) {
        let known = &mut self.peer(from).time;
        if !matches!((*known, report), (Some((TimeReport::Counted { .. }, _)), TimeReport::TimeOfDay { .. })) {
            *known = Some((report, now));
        }
    }

    pub(crate) fn time_reports(&self) -> impl Iterator<Item = (TimeReport, Time)> {
        self.peers.values().filter_map(|peer| peer.time)
    }

    /// Records that a peer has refused the connection without answering the handshake. That is temporary for a new member
    /// without a configuration: peers do not know it while its removal is uncommitted, and it must learn the outcome.
    pub(crate) fn note_unrecognised(&mut self, by: Id) {
        self.peer(by).is_refusal_temporary = self.members.voters().is_empty();
    }

    /// Whether the peer that has just rejected this member may soon answer otherwise, so that the link must be tried again
    /// after the usual backoff. True only once for each such answer.
    pub fn take_temporary_refusal(&mut self, from: Id) -> bool {
        std::mem::take(&mut self.peer(from).is_refusal_temporary)
    }

    /// Handles a status update from another member.
    pub fn receive_status(&mut self, now: Time, from: Id, update: StatusUpdate) {
        self.peer(from).state = Some(update.state);
        self.note_log(update.state.has_log);
        self.failover_received = self.failover_received.max(update.failover_term);
        // Before the first election, a peer has nothing to forget.
        let has_stake = self.log.term > 0 || self.state.has_log || update.state.has_log;
        let Some(stamp) = update.moment.filter(|_| has_stake) else {
            return;
        };
        let peer = self.peer(from);
        if let Some(process) = peer.displaced.take_if(|it| it.has_sent(&stamp)) {
            peer.displaced = Some(std::mem::replace(&mut peer.process, process));
        }
        let before = peer.stamp.replace(stamp);
        if before.is_none_or(|before| !before.is_of_same_start(&stamp)) {
            self.save_schedule.schedule_stamps(now);
        } else if before != Some(stamp) {
            self.save_schedule.schedule_stamps(now + STORING_INTERVAL);
        }
    }

    /// Whether a peer's release understands [`request_failover`](Self::request_failover).
    pub fn takes_failover_requests(&self, peer: Id) -> bool {
        self.peers.get(&peer).is_some_and(|peer| peer.process.has_lineage)
    }

    /// Asks the leader of the present term to hand over. Returns `false` if such a request is about to be sent already.
    pub fn request_failover(&mut self) -> bool {
        self.failover_to_send.replace(self.log.term).is_none()
    }

    /// Takes the term whose leader a peer has asked to hand over.
    pub(super) fn take_failover_request(&mut self) -> Option<u64> {
        self.failover_received.take()
    }

    /// Records whether a peer's Raft message shows that the peer has log entries. Has an effect only if the peer runs
    /// an old release, which sends no status updates.
    pub fn note_message(&mut self, from: Id, has_log: bool) {
        let peer = self.peer(from);
        if peer.process.version.is_none() {
            peer.state = Some(Status { has_log, lacks_room: false });
            self.note_log(has_log);
        }
    }

    /// The state of this member's link to the peer `to`.
    pub fn link(&self, to: Id) -> LinkState {
        let peer = self.peers.get(&to);
        peer.map_or(LinkState::Unreachable, |peer| peer.link)
    }

    /// Records why the link to the peer `to` has failed.
    pub fn note_link_problem(&mut self, to: Id, problem: &str) {
        problem.clone_into(&mut self.peer(to).link_problem);
    }

    /// The learners to which no link is open, each with the reason.
    pub fn unlinked_learners(&self) -> impl Iterator<Item = (Id, &str)> {
        self.peers.iter().filter_map(|(id, peer)| {
            let has_failed = peer.link != LinkState::Open && !peer.link_problem.is_empty();
            (has_failed && !self.members.is_voter(*id)).then_some((*id, &*peer.link_problem))
        })
    }

    pub fn note_link(&mut self, to: Id, link: LinkState) {
        let peer = self.peer(to);
        peer.link = link;
        peer.has_accepted |= link == LinkState::Open;
    }

    /// Records that this member has reached the peer `to` at `address`.
    pub fn note_reached_address(&mut self, to: Id, address: &str) {
        address.clone_into(&mut self.peer(to).reached_address);
    }

    fn note_log(&mut self, has_log: bool) {
        if has_log && !self.is_bootstrapped {
            self.is_bootstrapped = true;
            self.save_schedule.has_new_history = true;
        }
    }

    fn peer(&mut self, id: Id) -> &mut Peer {
        self.peers.get_mut(&id).expect("the peer is a member")
    }

    /// Whether the connection to a peer is open, and this member has not rejected the peer's handshake.
    pub fn is_reachable(&self, peer: Id) -> bool {
        self.peers.get(&peer).is_some_and(Peer::is_reachable)
    }

    /// Whether this member and a peer are connected in both directions.
    pub fn is_linked(&self, peer: Id) -> bool {
        let peer = self.peers.get(&peer);
        peer.is_some_and(|peer| peer.is_reachable() && peer.is_connected)
    }

    /// Returns a voter that runs, but is connected with this member in only one direction.
    pub fn half_linked_voter(&self) -> Option<Id> {
        let mut voters = (self.peers.iter()).filter(|(id, _)| self.members.is_voter(**id));
        voters.find_map(|(id, peer)| (peer.is_reachable() != peer.is_connected).then_some(*id))
    }

    /// Whether this member and its reachable peers form a majority.
    pub fn reaches_majority(&self) -> bool {
        self.members.is_quorum(|id| id == self.members.own_id() || self.is_reachable(id))
    }

    /// If no majority is reachable, returns a peer that this member has rejected, as a possible cause.
    pub fn refused_peer_without_majority(&self) -> Option<Id> {
        let mut peers = self.peers.iter();
        let refused = peers.find(|(_, peer)| peer.shut_out().is_some_and(|it| it != Refusal::Stranger));
        refused.map(|(id, _)| *id).filter(|_| !self.reaches_majority())
    }

    /// The latest version of the log format that all members are known to support.
    pub fn version(&self) -> u32 {
        let others = self.peers.values();
        let others = others.map(|peer| peer.process.version.unwrap_or(FIRST_VERSION));
        others.fold(self.version, u32::min)
    }

    pub(crate) fn log_version(&self) -> LogVersion {
        LogVersion::new(self.version())
    }

    /// Returns a member that is known not to support `version` of the log format.
    pub(super) fn below_version(&self, version: LogVersion) -> Option<Id> {
        let version = version.number();
        let is_below = |peer: &Peer| peer.process.version.map_or(peer.is_reachable(), |supported| supported < version);
        let other = self.peers.iter().find_map(|(id, peer)| is_below(peer).then_some(*id));
        other.or((self.version < version).then_some(self.members.own_id()))
    }

    /// Whether members with empty logs may bootstrap a new cluster. That is safe only if no peer has data.
    ///
    /// So every reachable peer must have reported an empty log. Unreachable peers are assumed to be empty, unless this
    /// member has ever seen a peer with data, or [awaits all](Self::await_all).
    pub fn may_bootstrap(&self, now: Time) -> bool {
        self.peer_with_possible_data(now).is_none()
    }

    /// Returns a peer that may have data. While there is one, this member must not bootstrap a new cluster.
    fn peer_with_possible_data(&self, now: Time) -> Option<(Id, &Peer)> {
        let is_in_startup_wait = self.is_in_startup_wait(now);
        let awaits_all = self.awaits_all || self.is_bootstrapped;
        let peers = self.peers.iter().map(|(id, peer)| (*id, peer));
        let mut awaited = peers.filter(|(_, peer)| match peer.link {
            LinkState::Open => peer.state.is_none_or(|state| state.has_log),
            LinkState::Unaccepted => true,
            LinkState::Connecting => awaits_all || is_in_startup_wait,
            LinkState::Unreachable => awaits_all,
        });
        awaited.next()
    }

    /// Whether writes must be refused because disks are nearly full: the reachable voters with enough space are not a
    /// majority, and at least one reachable voter is short of space. Without the second condition, a mere loss of
    /// connections would be reported as full disks.
    pub fn lacks_disk_space(&self) -> bool {
        let is_short = |id: Id| match self.peers.get(&id) {
            Some(peer) => peer.is_reachable().then(|| peer.state.is_some_and(|state| state.lacks_room)),
            None => Some(self.state.lacks_room),
        };
        self.members.voters().iter().any(|id| is_short(*id) == Some(true))
            && !self.members.is_quorum(|id| is_short(id) == Some(false))
    }

    /// Returns the problem, if any, that keeps this member from taking part in Raft or from bootstrapping a cluster.
    pub fn problem(&self, now: Time) -> Option<Problem> {
        if let Some(refused) = self.refused() {
            return Some(refused);
        }
        if self.state.has_log {
            let stranger = self.peers.iter().find_map(|(id, peer)| {
                let has_called = peer.shut_out() == Some(Refusal::Stranger);
                (has_called || peer.has_stranger_answered).then_some(Problem::Stranger(*id))
            });
            return stranger.filter(|_| !self.reaches_majority());
        }
        let (awaited, _) = self.peer_with_possible_data(now)?;
        let mut peers = self.peers.iter();
        let other = peers.find(|(_, peer)| peer.state.is_some_and(|state| state.has_log));
        Some(match other {
            Some((id, _)) => Problem::Empty(*id),
            None => Problem::Unknown(awaited),
        })
    }

    /// If a peer has rejected this member's handshake, returns that peer and its reason.
    pub fn refused(&self) -> Option<Problem> {
        let mut peers = self.peers.iter();
        peers.find_map(|(id, peer)| Some(Problem::Refused(*id, peer.refusal?)))
    }

    /// Whether this member may send and accept Raft messages.
    ///
    /// At startup, it must first wait a limited time for its peers to answer its handshakes. It must also stay out of
    /// Raft while a peer rejects it for having lost data or having been removed, and once its log has diverged.
    pub fn takes_part(&self, now: Time) -> bool {
        let is_awaited =
            |peer: &Peer| !peer.has_accepted && matches!(peer.link, LinkState::Connecting | LinkState::Unaccepted);
        let awaits_answer = self.is_in_startup_wait(now) && self.peers.values().any(is_awaited);
        !awaits_answer && self.refused().is_none() && self.evidence.divergence.is_none()
    }

    fn is_in_startup_wait(&self, now: Time) -> bool {
        self.started_at.is_none_or(|started| now.since(started) < HANDSHAKE_TIMEOUT)
    }

    /// Records that Raft state is about to be written to disk. Writes are tracked so that peers can recognize an
    /// outdated copy of the data directory.
    pub fn note_write(&mut self) {
        self.save_schedule.has_written |= !self.peers.is_empty();
    }

    /// Records how far the log is synced, which paces the write counter.
    pub(crate) fn note_durable_index(&mut self, index: Index) {
        self.save_schedule.note_durable_index(index);
    }

    /// Returns the metadata that the caller must now save to disk. The result is empty while the previous save is in
    /// progress; see [`note_durable`](Self::note_durable).
    pub fn take_metadata_to_save(&mut self, now: Time) -> Metadata {
        let mut metadata = Metadata::new();
        let Some(due) = self.save_schedule.due(now) else {
            return metadata;
        };
        if due.history {
            metadata.insert(HISTORY, write(&(&self.history, self.is_bootstrapped)));
        }
        if let Some(count) = due.count {
            metadata.insert(COUNT, write(&count));
        }
        if due.stamps {
            let stamps = self.peers.iter();
            let stamps = stamps.filter_map(|(id, peer)| Some((*id, peer.stamp?)));
            metadata.insert(STAMPS, write(&stamps.collect::<Vec<_>>()));
            let origins = self.lineage().peer_origins;
            metadata.insert(LINEAGE, write(&(self.committed_id, origins)));
        }
        metadata
    }

    /// Records that the last result of [`take_metadata_to_save`](Self::take_metadata_to_save) has reached the disk, and
    /// so may be reported to peers.
    pub fn note_durable(&mut self, now: Time) {
        self.started_at.get_or_insert(now);
        self.history.set_count(self.save_schedule.note_durable(now));
    }

    /// Returns a status update to send to all peers, if this member's status has changed or a connection has opened
    /// since the last call.
    pub fn take_status_update(&mut self, now: Time) -> Option<StatusUpdate> {
        let update = StatusUpdate {
            moment: self.history.stamp().filter(|_| self.takes_part(now)),
            state: self.state,
            failover_term: self.failover_to_send.take(),
        };
        let is_news = self.last_sent_status != Some(update);
        self.last_sent_status = Some(update);
        is_news.then_some(update)
    }

    /// The next time at which the caller must wake up, either to save metadata or to stop waiting for handshake
    /// answers.
    pub fn deadline(&self, now: Time) -> Option<Time> {
        let timeout_at = self.started_at.map(|started| started + HANDSHAKE_TIMEOUT);
        let timeout_at = timeout_at.filter(|end| *end > now);
        self.save_schedule.deadline().into_iter().chain(timeout_at).min()
    }
}
