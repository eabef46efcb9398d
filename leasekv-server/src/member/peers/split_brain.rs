//! Decides when a member stops serving, because it could grant a lock that another cluster has granted too.
//!
//! Stopping a healthy cluster is as bad as a split brain. So a server of another cluster can stop only a single server
//! that has never had a peer. Any other member stops only on proof from its own cluster. [`Stop`] lists the cases.

use std::fmt;
use std::time::Duration;

use super::handshake::{Handshake, Refusal};
use super::{Peer, Peers, Problem};
use leasekv::consensus::{Index, Time};
use leasekv::id::Id;

/// How long a rejected caller counts as running. It calls again every ten seconds.
const CALLER_TIMEOUT: Duration = Duration::from_secs(15);

/// The words with which a stopped server refuses commands on keys. The tools recognize it by them.
pub(crate) const STOPPED_REPLY: &str =
    "CLUSTERDOWN this server has stopped serving, to prevent a split brain; see its log";
/// The part of [`Stop::ForgotPeer`] by which `status` recognizes it.
pub(crate) const REMEMBERS_ANOTHER: &str = "remembers another directory";

/// What a member knows about a split brain. None of it is stored, so each start decides anew.
#[derive(Debug, Default)]
pub(crate) struct Evidence {
    /// Whether this single server still waits for the other addresses in its `--members` to answer.
    pub(crate) awaits_listed: bool,
    /// One of those addresses, which has answered that it is a member of a cluster.
    pub(crate) listed_member: Option<String>,
    /// A leader, and an index at which its log contradicts an entry that this member knows to be committed.
    pub(crate) divergence: Option<(Id, Index)>,
    /// The last caller that remembered another directory for this member, and when it called.
    forgotten_peer: Option<(Id, Time)>,
}

/// Whether a member may run commands on keys, and admit new members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Standing {
    Serving,
    /// A sole voter has just started, and holds requests for up to a second, until the other servers have answered. It
    /// needs no quorum, so nothing else would keep it from serving wrong keys meanwhile.
    Starting,
    Stopped(Stop),
}

/// Why a member has stopped serving.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Stop {
    /// A peer rejects this directory as empty or outdated. This lasts until that peer accepts it, or is removed.
    Rejected { problem: Problem, is_sole_voter: bool },
    /// See [`Evidence::divergence`]. This lasts until the process exits.
    Diverged { leader: Id, index: Index },
    /// See [`Evidence::listed_member`]. This lasts until the process exits.
    ListsMember(String),
    /// This single server has lost the directory with which it was a peer of this member. This lasts while that calls.
    ForgotPeer(Id),
}

impl Peers {
    pub(crate) fn standing(&self, now: Time, was_always_alone: bool) -> Standing {
        let Evidence { awaits_listed, listed_member, divergence, forgotten_peer } = &self.evidence;
        let is_sole_voter = self.members.is_sole_voter();
        // A removed member exits instead.
        let rejected = self.refused().filter(|it| !matches!(it, Problem::Refused(_, Refusal::Removed)));
        let diverged = divergence.map(|(leader, index)| Stop::Diverged { leader, index });
        let mut stop = diverged.or(rejected.map(|problem| Stop::Rejected { problem, is_sole_voter }));
        if was_always_alone {
            let caller = forgotten_peer.filter(|(_, at)| now.since(*at) < CALLER_TIMEOUT);
            stop = stop.or(listed_member.clone().map(Stop::ListsMember)).or(caller.map(|(id, _)| Stop::ForgotPeer(id)));
        }
        let is_waiting = self.is_in_startup_wait(now) && (*awaits_listed || !self.takes_part(now));
        match stop {
            Some(stop) => Standing::Stopped(stop),
            None if is_waiting && is_sole_voter => Standing::Starting,
            None => Standing::Serving,
        }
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
}

impl fmt::Display for Stop {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Stop::Rejected { problem, is_sole_voter: false } => problem.fmt(f),
            Stop::Rejected { problem, is_sole_voter: true } => write!(
                f,
                "{problem}. If there is no other voter to join, promote the standby with `leasekv-server member recover`, or \
                 keep this directory's data with `member remove` of the standby"
            ),
            Stop::Diverged { leader, index } => write!(
                f,
                "this member has stopped serving: its log has diverged from that of the leader, member {leader}, at the committed \
                 entry {index}. Probably a member was started with an older copy of its directory. Each side may have acknowledged \
                 writes that the other lacks. Stop all members, and save each side with `leasekv-server --data DIR --dump`. Then \
                 run `leasekv-server member recover` on the member whose data you keep, move the others' directories aside, and \
                 start all with --members"
            ),
            Stop::ListsMember(address) => write!(
                f,
                "this server has stopped serving: it has the data of a single server, but at its start, {address} in --members belonged to a \
                 separate cluster. To keep this data: stop the other listed servers, move their directories aside, and restart \
                 all. To join that cluster instead: stop this server, move its directory aside, and start it again. \
                 Whichever server has the data that you keep: if it has stopped serving, restart it after the others"
            ),
            Stop::ForgotPeer(id) => write!(
                f,
                "this server has stopped serving: it has bootstrapped a new cluster, but member {id} has data, and \
                 {REMEMBERS_ANOTHER} for it. Check that the volume is mounted. If the old directory is lost: stop this server, move this \
                 directory aside, and start it with all voters in --members. If it was the only voter, promote its standby with \
                 `leasekv-server member recover` instead. To keep this server's new data, stop the former members"
            ),
        }
    }
}
