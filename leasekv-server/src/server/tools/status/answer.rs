//! One server's replies to `INFO` and to the request behind `member list`, and accessors for them. Any field may be
//! missing, because earlier releases report fewer fields.

use std::collections::BTreeMap;

use leasekv::consensus::members::MAX_MEMBERS;

use crate::server::tools::resp::info_field;

/// The latest result from each address.
pub(super) type Answers = BTreeMap<String, Result<Answer, Failure>>;

/// Why an address has no current [`Answer`].
#[derive(Clone, Debug)]
pub(super) enum Failure {
    /// The connection has not failed, but there is no recent reply.
    Silent,
    /// The server cannot be reached, or is not ready to reply.
    Unavailable(String),
    /// The server rejects this tool's requests, for example because of a wrong password. The server itself may be
    /// healthy.
    Refused(String),
}

/// One server's replies to one poll.
#[derive(Clone, Debug)]
pub(super) struct Answer {
    pub(super) info: String,
    /// `Ok` with the table of `member list`, or `Err` with the leader's address if the server has redirected that
    /// request.
    pub(super) list: Result<String, String>,
}

/// A member as it appears in a server's list of members. `state` is known only if the list is the leader's table.
#[derive(Clone, Copy, Debug)]
pub(super) struct ListedMember<'a> {
    pub(super) id: &'a str,
    pub(super) address: &'a str,
    pub(super) role: Option<&'a str>,
    pub(super) state: Option<&'a str>,
}

impl Answer {
    pub(super) fn field(&self, name: &str) -> Option<&str> {
        info_field(self.info.as_bytes(), name)
    }

    pub(super) fn number(&self, name: &str) -> Option<u64> {
        self.field(name)?.parse().ok()
    }

    /// Reads a field of the form `ID=VALUE,...`.
    pub(super) fn by_member(&self, name: &str) -> BTreeMap<&str, &str> {
        self.field(name).unwrap_or_default().split(',').filter_map(|pair| pair.split_once('=')).collect()
    }

    /// Whether this server says that it is the leader, and has answered `member list` instead of redirecting it.
    pub(super) fn is_leader(&self) -> bool {
        self.field("raft_role") == Some("leader") && self.list.is_ok()
    }

    /// Whether this server is the leader, and lists a majority of the voters as up to date or catching up.
    pub(super) fn has_majority(&self) -> bool {
        let mut voters = self.members();
        voters.retain(|member| member.role != Some("learner"));
        let working = voters.iter().filter(|member| matches!(member.state, Some("up to date" | "catching up"))).count();
        self.is_leader() && working > voters.len() / 2
    }

    /// A sort key that is highest for the server with the most current view of its cluster. The highest term wins.
    /// Within a term, the leader comes before followers that hear from it, and those come before other servers.
    pub(super) fn rank(&self) -> impl Ord + use<> {
        (self.number("term"), self.is_leader(), self.heard_leader().is_some(), self.members().len())
    }

    /// The ID of the leader, if this follower has heard from it within the last second. A leader that is too busy to
    /// reply to this tool still sends heartbeats.
    pub(super) fn heard_leader(&self) -> Option<&str> {
        self.field("leader").filter(|id| *id != "-" && self.number("master_last_io_seconds_ago") == Some(0))
    }

    /// The members that this server knows. A follower of an earlier release reports only its leader.
    pub(super) fn members(&self) -> Vec<ListedMember<'_>> {
        match &self.list {
            Ok(table) => table.lines().skip(1).filter_map(read_line).take(MAX_MEMBERS).collect(),
            Err(leader_address) => {
                let leader = self.field("leader").filter(|id| *id != "-");
                let mut addresses = self.by_member("member_addresses");
                if addresses.is_empty() {
                    addresses.extend(leader.map(|id| (id, leader_address.as_str())));
                }
                let role = |id| (leader == Some(id)).then_some("leader");
                let members = addresses.into_iter().take(MAX_MEMBERS);
                members.map(|(id, address)| ListedMember { id, address, role: role(id), state: None }).collect()
            }
        }
    }
}

/// Parses a line of the table of `member list`, whose columns are separated by at least two spaces.
fn read_line(line: &str) -> Option<ListedMember<'_>> {
    let mut cells = line.split("  ").map(str::trim).filter(|cell| !cell.is_empty());
    Some(ListedMember { id: cells.next()?, address: cells.next()?, role: cells.next(), state: cells.next() })
}
