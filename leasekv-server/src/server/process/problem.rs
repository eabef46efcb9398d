//! The reasons why a member is not ready, and their messages. A member is *ready* if it can serve clients and also
//! counts towards a quorum, so that a rolling upgrade may stop another member. The messages appear in the log, in
//! `INFO` and at `/ready`, where programs read them, so keep their wording.

use std::fmt;
use std::time::Duration;

use crate::member::peers;
use crate::member::peers::split_brain::Stop;
use leasekv::id::Id;

/// A disk counts as *hanging* once writes have been pending for this long without any sync completing.
pub(crate) const DISK_HANGS_AFTER: Duration = Duration::from_secs(5);

/// The reason why a member is not ready.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Problem {
    /// This member must not take part in Raft, for one of two reasons:
    /// - A peer has rejected it for having lost data, or for no longer belonging to the cluster.
    /// - Its data directory is empty, and it cannot rule out that it has lost data.
    NotAdmitted(peers::Problem),
    /// This member has just started with an empty directory, and the given peer has a log already.
    AwaitsLog(Id),
    /// This member is new to the cluster, and is waiting for the leader to send it the data.
    Joining,
    /// No leader is known. The ID, if any, names a peer that is missing from the quorum because it has lost its data.
    NoLeader(Option<Id>),
    /// This member is the leader, but cannot reach a majority. The ID, if any, names a peer that is missing from the
    /// quorum because it has lost its data.
    NoMajority(Option<Id>),
    /// This member is a follower that has not caught up with its leader, so its data may be stale.
    Behind,
    /// This member has not applied the switch to a log version in which requests are served, and some member does
    /// not offer that version.
    OldVersion,
    /// This member serves clients, but is not a voter. That is a problem only if it was started without `--learner`.
    Learner,
    /// This member serves clients, but lacks a connection to or from the given voter. Two members need one connection
    /// in each direction.
    Unlinked(Id),
    /// This member is the only voter, and has just started. It waits briefly for responses from its learners or from
    /// the other addresses in `--members`, because those responses may reveal a split brain.
    Starting,
    /// This member has stopped serving, because its data may be outdated or wrong.
    Stopped(Stop),
    /// This member's disk completes no writes. It may still serve clients, but does not count towards a commit quorum.
    DiskHangs,
    /// Files were removed from the data directory, and the member cannot restore them.
    LostFiles,
    /// This member serves clients, but its cluster was bootstrapped without the given member, which holds the data of
    /// another cluster.
    SecondCluster(Id),
    /// This voter is degraded: its connection to the given leader is too slow or lossy to serve clients.
    Degraded(Id),
}

impl Problem {
    /// The reason as it is shown early in a start. A founder is empty for a moment after another one has got the first
    /// entry, so the advice for lost directories would only alarm.
    pub(crate) fn at_start(self) -> Problem {
        match self {
            Problem::NotAdmitted(peers::Problem::Empty(id)) => Problem::AwaitsLog(id),
            other => other,
        }
    }

    /// Whether a healthy member passes through this state when it starts.
    pub(crate) fn is_usual_at_start(&self) -> bool {
        matches!(
            self,
            Problem::Starting
                | Problem::AwaitsLog(_)
                | Problem::NotAdmitted(peers::Problem::Unknown(_))
                | Problem::NoLeader(None)
                | Problem::NoMajority(None)
                | Problem::Behind
                | Problem::OldVersion
                | Problem::Unlinked(_)
        )
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Problem::NotAdmitted(problem) => problem.fmt(f),
            Problem::AwaitsLog(id) => write!(f, "this directory is empty, but member {id} has a log already, so this member waits for the leader's entries"),
            Problem::Joining => f.write_str("this member is new, and waits for the leader's data. If this lasts, see its address and state in `leasekv-server member list`"),
            Problem::NoLeader(missed) => write!(f, "there is no leader{}", RefusedPeer(*missed)),
            Problem::NoMajority(missed) => write!(
                f,
                "this member leads, but a majority of the members does not answer{}",
                RefusedPeer(*missed)
            ),
            Problem::Behind => f.write_str("this member has not caught up with its leader"),
            Problem::OldVersion => f.write_str("the cluster has not committed its log version yet. If this lasts, an earlier release leads: start all members, and none with --hold-version"),
            Problem::Learner => f.write_str("this member is a learner, and counts for no majority. Give it a vote with `leasekv-server member add` or `member replace`, or start it with --learner if it is to stay one. With --members, do neither: it asks for its vote by itself, and its log says why it waits"),
            Problem::Unlinked(id) => write!(f, "this member and member {id} are not connected in both directions"),
            Problem::Starting => f.write_str("this server has just started, and waits for the other servers' answers"),
            Problem::Stopped(stop) => stop.fmt(f),
            Problem::SecondCluster(id) => write!(
                f,
                "member {id} runs with the data of another cluster, and this one was founded without it, probably after a loss of \
                 directories. Both may have granted the same lock. To keep that member's data: stop all members, move the others' \
                 directories aside, run `leasekv-server member recover` at member {id}, and start all with --members. To keep this \
                 cluster's data: stop member {id}, move its directory aside, and start it again"
            ),
            Problem::Degraded(id) => write!(
                f,
                "this member cannot serve clients, although the others can: its link to the leader, member {id}, is too poor. \
                 Check the MTU, packet loss and bandwidth at both ends"
            ),
            Problem::LostFiles => f.write_str(
                "files of the data directory were removed or replaced, so this member stores nothing more. It ends if the other members work. \
                 Otherwise do not stop it, because its memory may be the last copy: save that with \
                 `leasekv-server --dump --at HOST:PORT > backup.resp`",
            ),
            Problem::DiskHangs => write!(
                f,
                "the disk hangs: it has completed no write for {} s or more, so this member counts for no majority. Stop no other member until this has ended",
                DISK_HANGS_AFTER.as_secs()
            ),
        }
    }
}

/// The member that has lost its data, if any. Displays as recovery advice for the operator.
struct RefusedPeer(Option<Id>);

impl fmt::Display for RefusedPeer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Some(id) => write!(
                f,
                ". Member {id} is refused, because it has lost its latest directory: put that back, or start the members that do not run. \
                 If most directories are lost, stop this member and run `leasekv-server member recover`, or print its data with --dump --data DIR"
            ),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_empty_member_advises_a_recovery_only_after_its_start() {
        let empty = Problem::NotAdmitted(peers::Problem::Empty(Id(2)));
        let texts = [empty.clone().at_start(), empty].map(|it| it.to_string());
        assert_eq!(texts.each_ref().map(|it| it.contains("member 0002")), [true; 2]);
        assert_eq!(texts.map(|it| it.contains("recover") || it.contains("lost")), [false, true]);
    }

    #[test]
    fn only_the_waits_of_a_healthy_member_are_usual_at_its_start() {
        use Problem::*;
        let (id, unknown, empty) = (Id(2), peers::Problem::Unknown(Id(2)), peers::Problem::Empty(Id(2)));
        let waits = [NoLeader(None), NoMajority(None), Behind, Unlinked(id), Starting];
        for reason in [NotAdmitted(unknown), NotAdmitted(empty).at_start()].iter().chain(&waits) {
            assert!(reason.is_usual_at_start(), "{reason:?}");
        }
        let problems = [NotAdmitted(peers::Problem::Stranger(id)), NoLeader(Some(id)), NoMajority(Some(id))];
        for reason in problems.iter().chain(&[LostFiles, SecondCluster(id), Degraded(id)]) {
            assert!(!reason.is_usual_at_start(), "{reason:?}");
        }
    }
}
