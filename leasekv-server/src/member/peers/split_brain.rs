//! Decides when a member stops serving, because it could grant a lock that another cluster has granted too.
//!
//! Stopping a healthy cluster is as bad as a split brain. So a server of another cluster can stop only a single server
//! that has never had a peer. Any other member stops only on proof from its own cluster. [`Stop`] lists the cases.

use std::fmt;
use std::time::Duration;

use super::handshake::Refusal;
use super::problem::Problem;
use leasekv::consensus::{Index, Time};
use leasekv::id::Id;

/// How long a rejected caller counts as running. It calls again every ten seconds.
pub(super) const CALLER_TIMEOUT: Duration = Duration::from_secs(15);

/// The words with which a stopped server refuses commands on keys. The tools recognize it by them.
pub(crate) const STOPPED_REPLY: &str =
    "CLUSTERDOWN this server has stopped serving, to prevent a split brain; see its log";
/// The words in a [`Stop`] by which a single server recognizes that a listed member is no reason to stop. [`Stop::Rejected`]
/// lacks them, because the peer that rejects a member shows that its cluster still runs.
pub(crate) const HAS_STOPPED: &str = "has stopped serving";
/// The part of [`Stop::ForgotPeer`] by which `status` recognizes it.
pub(crate) const REMEMBERS_ANOTHER: &str = "remembers another directory";
/// The field of `INFO replication` that has [`Evidence::unchecked`].
pub(crate) const UNCHECKED_FIELD: &str = "split_brain_warning";

/// What a member knows about a split brain. None of it is stored, so each start decides anew.
#[derive(Debug, Default)]
pub(crate) struct Evidence {
    /// Whether this single server still waits for the first answers of the other addresses in its `--members`.
    pub(crate) awaits_listed: bool,
    /// One of those addresses, at which a member of another cluster has answered.
    pub(crate) listed_member: Option<String>,
    /// The warnings about those addresses at which a server answers that cannot be checked.
    pub(crate) unchecked: Vec<String>,
    /// A leader, and an index at which its log contradicts an entry that this member knows to be committed.
    pub(crate) divergence: Option<(Id, Index)>,
    /// The last caller that remembered another directory for this member, and when it called.
    pub(super) forgotten_peer: Option<(Id, Time)>,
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

/// What else decides a member's [`Standing`].
#[derive(Clone, Copy, Debug)]
pub(super) struct Situation {
    pub was_always_alone: bool,
    pub is_sole_voter: bool,
    pub is_in_startup_wait: bool,
    /// Whether it may take part in Raft. After a start, it first waits for its peers' answers.
    pub takes_part: bool,
    pub refused: Option<Problem>,
}

impl Evidence {
    pub(super) fn standing(&self, now: Time, situation: Situation) -> Standing {
        let Evidence { awaits_listed, listed_member, divergence, forgotten_peer, unchecked: _ } = self;
        let Situation { was_always_alone, is_sole_voter, is_in_startup_wait, takes_part, refused } = situation;
        // A removed member exits instead.
        let rejected = refused.filter(|it| !matches!(it, Problem::Refused(_, Refusal::Removed)));
        let diverged = divergence.map(|(leader, index)| Stop::Diverged { leader, index });
        let mut stop = diverged.or(rejected.map(|problem| Stop::Rejected { problem, is_sole_voter }));
        if was_always_alone {
            let caller = forgotten_peer.filter(|(_, at)| now.since(*at) < CALLER_TIMEOUT);
            stop = stop.or(listed_member.clone().map(Stop::ListsMember)).or(caller.map(|(id, _)| Stop::ForgotPeer(id)));
        }
        let is_waiting = is_in_startup_wait && (*awaits_listed || !takes_part);
        match stop {
            Some(stop) => Standing::Stopped(stop),
            None if is_waiting && is_sole_voter => Standing::Starting,
            None => Standing::Serving,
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
                "this member {HAS_STOPPED}: its log has diverged from that of the leader, member {leader}, at the committed \
                 entry {index}. Probably a member was started with an older copy of its directory. Each side may have acknowledged \
                 writes that the other lacks. Stop all members, and save each side with `leasekv-server --data DIR --dump`. Then \
                 run `leasekv-server member recover` on the member whose data you keep, move the others' directories aside, and \
                 start all with --members. Do not just restart them, which can hide the difference"
            ),
            Stop::ListsMember(address) => write!(
                f,
                "this server {HAS_STOPPED}: it has the data of a single server, but {address} in --members belonged to a \
                 separate cluster. To keep this data: stop the other listed servers, move their directories aside, and restart \
                 all. To join that cluster instead: stop this server, move its directory aside, and start it again. \
                 Whichever server has the data that you keep: if it has stopped serving, restart it after the others"
            ),
            Stop::ForgotPeer(id) => write!(
                f,
                "this server {HAS_STOPPED}: it has bootstrapped a new cluster, but member {id} has data, and \
                 {REMEMBERS_ANOTHER} for it. Check that the volume is mounted. If the old directory is lost: stop this server, move this \
                 directory aside, and start it with all voters in --members. If it was the only voter, promote its standby with \
                 `leasekv-server member recover` instead. To keep this server's new data, stop the former members"
            ),
        }
    }
}
