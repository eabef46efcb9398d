//! Messages that tell the operator why a member is not allowed to take part in the cluster.

use std::fmt;

use super::handshake::Refusal;
use leasekv::id::Id;

/// The instructions for rejoining a server as a new member, without risking the only good copy of the data.
pub(crate) const REJOIN: &str = "first check with `leasekv-server member list` that the other members work, and that they have your data. Only then move this directory aside, start with --join and without --id, and run `leasekv-server member replace` or `member add`. With --members, a start without the directory is enough";

/// A reason why a member is not allowed to take part in the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Problem {
    /// The given peer has rejected this member's handshake, for the given reason.
    Refused(Id, Refusal),
    /// This member's data directory is empty, but the given peer's is not.
    Empty(Id),
    /// This member's data directory is empty, and it is not known yet whether the given peer's is empty too.
    Unknown(Id),
    /// This member reaches no majority, and the server that runs as the given peer belongs to another cluster.
    Stranger(Id),
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Problem::Refused(id, Refusal::OldCopy) => write!(
                f,
                "this directory is an older copy: member {id} has a record of later writes to it. Stop this member, put its latest directory \
                 back, and start it again. If that is lost, {REJOIN}. Afterwards run `leasekv-server member verify`, because \
                 other members may have accepted this copy"
            ),
            Problem::Refused(id, Refusal::Emptied) => write!(
                f,
                "this directory is empty, but member {id} has a record of an earlier one. Stop this member, put its old \
                 directory back, and start it again. If that is lost, {REJOIN}"
            ),
            Problem::Refused(id, Refusal::Removed) => {
                write!(f, "member {id} reports that this member was removed from the cluster")
            }
            Problem::Refused(id, Refusal::Stranger) | Problem::Stranger(id) => write!(
                f,
                "the server that runs as member {id} belongs to another cluster with the same member IDs. Check the addresses, \
                 and keep the directories of both until you know which one has your data. If this one has it, and most members have \
                 lost theirs, stop all members and run `leasekv-server member recover` here"
            ),
            Problem::Empty(id) => write!(
                f,
                "this directory is empty, but member {id} has data, and no leader sends it. Start the members that do not run. \
                 If most members have lost their directories: put them back, or stop member {id} and run `leasekv-server member recover` there, or print its data with --dump --data DIR"
            ),
            Problem::Unknown(id) => write!(
                f,
                "this directory is empty, and member {id} has not reported yet whether it has data. If this lasts, start that member, or see \
                 in this log why there is no link to it"
            ),
        }
    }
}

/// Returns a log message that explains why this member rejects the member `from`.
pub(crate) fn refusal_message(from: Id, refusal: Refusal) -> String {
    match refusal {
        Refusal::OldCopy => {
            format!("member {from} runs with an older copy of its directory; see its log for the remedy")
        }
        Refusal::Removed => format!("member {from} was removed from the cluster"),
        Refusal::Stranger => format!("member {from} belongs to another cluster with the same member IDs"),
        Refusal::Emptied => format!(
            "member {from} runs with an empty directory, and had another one before; see its log for the remedy"
        ),
    }
}
