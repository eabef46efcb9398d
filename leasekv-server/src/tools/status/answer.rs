//! One server's reply to `INFO`, and accessors for its fields.

use std::collections::BTreeMap;

use leasekv::consensus::members::MAX_MEMBERS;

use crate::server::outbound::resp::info_field;

/// The latest result from each address.
pub(super) type Answers = BTreeMap<String, Result<Answer, Failure>>;

/// Why an address has no current [`Answer`].
#[derive(Clone, Debug)]
pub(super) enum Failure {
    /// The connection has not failed, but there is no recent reply.
    Silent,
    /// The server cannot be reached, or is not ready to reply.
    Unavailable(String),
    /// The server rejects this tool's requests. The server itself may be healthy.
    Refused { reason: String, is_wrong_password: bool },
}

/// One server's reply to one poll.
#[derive(Clone, Debug)]
pub(super) struct Answer {
    pub(super) info: String,
}

/// A member as a server lists it. A follower that has a leader knows little about the others.
#[derive(Clone, Copy, Debug)]
pub(super) struct ListedMember<'a> {
    pub(super) id: &'a str,
    pub(super) address: &'a str,
    pub(super) role: Option<&'a str>,
    /// Whether the server receives messages from this member; `None` if that is unknown.
    pub(super) is_heard: Option<bool>,
    /// Whether this member counts towards the server's majority. Only a leader has one.
    pub(super) is_working: bool,
}

impl Answer {
    pub(super) fn field(&self, name: &str) -> Option<&str> {
        info_field(self.info.as_bytes(), name)
    }

    pub(super) fn number(&self, name: &str) -> Option<u64> {
        self.field(name)?.parse().ok()
    }

    /// Reads a field of the form `NAME=VALUE,...`.
    pub(super) fn pairs(&self, name: &str) -> BTreeMap<&str, &str> {
        self.field(name).unwrap_or_default().split(',').filter_map(|pair| pair.split_once('=')).collect()
    }

    pub(super) fn is_leader(&self) -> bool {
        self.field("raft_role") == Some("leader")
    }

    /// Whether this server is the leader, and a majority of its voters is working.
    pub(super) fn has_majority(&self) -> bool {
        let mut voters = self.members();
        voters.retain(|member| member.role != Some("learner"));
        self.is_leader() && voters.iter().filter(|member| member.is_working).count() > voters.len() / 2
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

    /// The members that this server knows.
    pub(super) fn members(&self) -> Vec<ListedMember<'_>> {
        let leader = self.field("leader").filter(|id| *id != "-" && !self.is_leader());
        if leader.is_none() && self.field("member0").is_some() {
            return self.listed_members();
        }
        let members = self.pairs("member_addresses").into_iter().take(MAX_MEMBERS);
        let member = |(id, address)| {
            let is_linked = self.field("unlinked_members").map(|ids| !ids.contains(id));
            let is_heard = if self.heard_leader() == Some(id) { Some(true) } else { is_linked };
            ListedMember { id, address, role: (leader == Some(id)).then_some("leader"), is_heard, is_working: false }
        };
        members.map(member).collect()
    }

    /// The members with their roles. Only a leader knows their states.
    pub(super) fn listed_members(&self) -> Vec<ListedMember<'_>> {
        (0..MAX_MEMBERS).map_while(|number| self.listed_member(number)).collect()
    }

    fn listed_member(&self, number: usize) -> Option<ListedMember<'_>> {
        let fields = self.pairs(&format!("member{number}"));
        Some(ListedMember {
            id: fields.get("id")?,
            address: fields.get("address")?,
            role: fields.get("role").copied(),
            is_heard: fields.get("reachable").map(|it| *it == "1"),
            is_working: fields.get("working") == Some(&"1"),
        })
    }
}
