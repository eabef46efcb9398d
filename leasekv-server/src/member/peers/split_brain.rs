//! Decides when a member stops serving clients to prevent a split brain.
//!
//! If two clusters serve the same clients, both could grant the same lock. That can happen after a data directory is
//! lost or restored from an old copy. For example, a server restarts without its volume and bootstraps a new cluster,
//! while its former peers still run.
//!
//! Stopping a healthy cluster by mistake is as bad as a split brain. So evidence from a server of another cluster can
//! stop only a *single server*, that is, a cluster of one member, whose present log has never named a peer. That
//! includes a server that had peers, but lost its directory and began a new log. Any other member stops only on proof
//! from its own cluster: a peer rejects its directory, or the leader's log contradicts a committed entry. [`Stop`]
//! lists the cases.
//!
//! Terms:
//!
//! - `--members` and the older `--peers` list the servers of a cluster. A server that is started with `--members`
//!   checks who answers at the other addresses.
//! - A *sole voter* is the only voter of its cluster. It may have a *standby*: a learner that keeps a copy of the data.
//! - `member recover` is the operator's command that turns one surviving member into a new cluster.
//!
//! # Limits
//!
//! Detection takes time, and some cases are never detected. In each of these, both sides can grant the same lock:
//!
//! - A server with the directory of a single server is restarted with `--members`, and no listed member answers within
//!   a second of its start. It serves until it reaches a listed member that serves, or until a former peer connects to
//!   it. If two such servers are both in use, at least one of them stops about ten seconds after they reach each other.
//! - A server began alone and got peers later, but its options do not list those peers. It loses its directory, and so
//!   bootstraps a new cluster. It serves until a former peer connects to it. That usually takes half a second, but up
//!   to 10 s after a further restart. It serves again [`CALLER_TIMEOUT`] after the last such connection.
//! - A sole voter starts from an older copy, and its standby does not answer within a second. It serves until the
//!   standby answers.
//! - After `member recover`, a majority of the former members returns behind a network partition. They serve until they
//!   reach the recovered member, and then exit. The recovered cluster lacks the writes that they have acknowledged.
//! - All servers in an outdated `--members` list lose their directories. (A list becomes outdated when the cluster is
//!   recovered, shrunk or enlarged.) The emptied servers bootstrap a second cluster, and both clusters serve until an
//!   operator stops one. The server warns about such options beforehand.
//! - An old cluster comes back after its backup was restored as a new cluster, or `member recover` is run on two
//!   survivors or with `--force`. Both sides serve until an operator stops one.
//! - All members start without their directories. No server can notice that. The only sign is that the metric
//!   `leasekv_keys` drops.
//! - A member starts unnoticed from an older copy of its directory, and forms a majority with members that lack the
//!   same writes. A member that has stored those writes as committed stops serving instead of overwriting them.
//!   `member/log/divergence.rs` describes the cases that this check misses.

use std::fmt;
use std::time::Duration;

use super::handshake::Refusal;
use super::problem::Problem;
use leasekv::consensus::{Index, Time};
use leasekv::id::Id;

/// How long a rejected server is assumed to be running after its last connection attempt. It retries every ten seconds.
pub(super) const CALLER_TIMEOUT: Duration = Duration::from_secs(15);

/// The error with which a stopped server refuses commands on keys. The tools match this text: an error has no fields.
pub(crate) const STOPPED_REPLY: &str =
    "CLUSTERDOWN this server has stopped serving, to prevent a split brain; see its log";
/// The field of `INFO replication` that is 1 if a server's side of a split brain serves no clients. A single server that
/// lists it in `--members` then need not stop, unless only the other has keys. [`Stop::Rejected`] does not count: the peer
/// that has rejected the member is still running, so the member's cluster may still serve.
pub(crate) const STOPPED_FIELD: &str = "split_brain_stop";
/// The field of `INFO replication` that shows [`Evidence::unchecked`].
pub(crate) const UNCHECKED_FIELD: &str = "split_brain_warning";

/// The signs of a split brain that a member has seen. They are not stored on disk, so a restart clears them.
#[derive(Debug, Default)]
pub(crate) struct Evidence {
    /// Whether this single server still waits for the first answers of the other addresses in its `--members`.
    pub(crate) awaits_listed: bool,
    /// Whether this single server, which is still starting, waits for a listed server to stop serving.
    pub(crate) awaits_stop: bool,
    /// An address in `--members` at which a member of another cluster has answered.
    pub(crate) listed_member: Option<String>,
    /// A warning for each address in `--members` at which a server answers, but its cluster cannot be determined.
    pub(crate) unchecked: Vec<String>,
    /// A leader, and an index at which its log contradicts an entry that this member knows to be committed.
    pub(crate) divergence: Option<(Id, Index)>,
    /// The last server that connected with a record of a different data directory for this member's ID, and when it
    /// connected. This member has probably lost that directory.
    pub(super) forgotten_peer: Option<(Id, Time)>,
}

/// Whether a member may run commands on keys, and admit new members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ServingState {
    Serving,
    /// The cluster's only voter has just started. It holds requests for up to a second, until the other servers have
    /// answered. A sole voter needs no other member for a quorum, so nothing else would keep it from serving outdated
    /// data in that time. It holds them longer while it [waits for a server to stop](Evidence::awaits_stop).
    Starting,
    Stopped(Stop),
}

/// Why a member has stopped serving.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Stop {
    /// A peer rejects this member's directory as empty or outdated. This lasts until that peer accepts the directory,
    /// or the peer is removed.
    Rejected { problem: Problem, is_sole_voter: bool },
    /// See [`Evidence::divergence`]. This lasts until the process exits.
    Diverged { leader: Id, index: Index },
    /// An address in `--members` belongs to another cluster: see [`Evidence::listed_member`]. This lasts until the
    /// process exits.
    ListsMember(String),
    /// The given member remembers this single server as its peer, with a directory that this server no longer has. This
    /// lasts while that member keeps trying to connect.
    ForgotPeer(Id),
}

/// The facts besides the [`Evidence`] that decide a member's [`ServingState`].
#[derive(Clone, Copy, Debug)]
pub(super) struct Situation {
    /// Whether this is a single server whose log has never named another member.
    pub was_always_alone: bool,
    pub is_sole_voter: bool,
    pub is_in_startup_wait: bool,
    /// Whether the member may take part in Raft. After a start, it first waits for its peers to answer its handshakes.
    pub takes_part: bool,
    /// A peer's rejection of this member's handshake, if there is one.
    pub refused: Option<Problem>,
}

impl Evidence {
    /// Decides from the evidence whether the member may serve.
    pub(super) fn serving_state(&self, now: Time, situation: Situation) -> ServingState {
        let Evidence { awaits_listed, awaits_stop, listed_member, divergence, forgotten_peer, unchecked: _ } = self;
        let Situation { was_always_alone, is_sole_voter, is_in_startup_wait, takes_part, refused } = situation;
        // A removed member exits instead.
        let rejected = refused.filter(|problem| !matches!(problem, Problem::Refused(_, Refusal::Removed)));
        let diverged = divergence.map(|(leader, index)| Stop::Diverged { leader, index });
        let mut stop = diverged.or(rejected.map(|problem| Stop::Rejected { problem, is_sole_voter }));
        if was_always_alone {
            let caller = forgotten_peer.filter(|(_, at)| now.since(*at) < CALLER_TIMEOUT);
            stop = stop.or(listed_member.clone().map(Stop::ListsMember)).or(caller.map(|(id, _)| Stop::ForgotPeer(id)));
        }
        let is_waiting = *awaits_stop || is_in_startup_wait && (*awaits_listed || !takes_part);
        match stop {
            Some(stop) => ServingState::Stopped(stop),
            None if is_waiting && is_sole_voter => ServingState::Starting,
            None => ServingState::Serving,
        }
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
                 start all with --members. Do not just restart them, which can hide the difference"
            ),
            Stop::ListsMember(address) => write!(
                f,
                "this server has stopped serving: it has the data of a single server, but {address} in --members belonged to a \
                 separate cluster. To keep this data: stop the other listed servers, move their directories aside, and restart \
                 all. To join that cluster instead: stop this server, move its directory aside, and start it again. \
                 Whichever server has the data that you keep: if it has stopped serving, restart it after the others"
            ),
            Stop::ForgotPeer(id) => write!(
                f,
                "this server has stopped serving: it has bootstrapped a new cluster, but member {id} has data, and \
                 remembers another directory for it. Check that the volume is mounted. If the old directory is lost: stop this server, move this \
                 directory aside, and start it with all voters in --members. If it was the only voter, promote its standby with \
                 `leasekv-server member recover` instead. To keep this server's new data, stop the former members"
            ),
        }
    }
}
