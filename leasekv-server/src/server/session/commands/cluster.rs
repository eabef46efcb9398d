//! `CLUSTER`: describes the cluster in the terms of Redis Cluster.
//!
//! The leader is the only master and has all slots, the other members are its replicas, and the Raft term is the epoch.
//!
//! Clients stop working if a slot has no master. So while there is no leader, the last known leader is reported.
//!
//! Some clients do not start until they have connected to every replica. So `CLUSTER SLOTS` omits unreachable replicas.
//!
//! A member is *cut off* if it is not connected to a majority, and has gone for a while without a leader that can
//! reach a majority.

use crate::redis::{Error, Reply};
use crate::server::process::node::Node;
use crate::server::session::shared::Shared;
use leasekv::consensus::Time;
use leasekv::id::Id;

const LAST_SLOT: i64 = 16_383;

/// The details of a member that are reported to Redis clients.
pub(super) struct NodeInfo {
    pub(super) id: Id,
    /// The Redis Cluster node ID.
    pub(super) name: String,
    pub(super) host: String,
    pub(super) port: u16,
    pub(super) is_reachable: bool,
}

/// Returns the members to report to clients, the leader first. Learners are omitted, because they may have no data yet.
/// The exception is this server, which always lists itself.
pub(super) fn members(shared: &Shared) -> Vec<NodeInfo> {
    let (node, leader) = (&shared.node, shared.node.leader());
    let mut ids = [node.member.members().voters(), &[leader, node.identity.id]].concat();
    ids.sort_by_key(|id| (*id != leader, *id));
    ids.dedup();
    ids.into_iter().map(|id| node_info(node, id)).collect()
}

/// Like [`members`], but marks the last known leader as failed if this member is cut off from the cluster. It does so
/// even if this member was that leader.
fn shard(shared: &Shared) -> Vec<NodeInfo> {
    let mut members = members(shared);
    members[0].is_reachable &= !is_cut_off(shared);
    members
}

pub(super) fn is_cut_off(shared: &Shared) -> bool {
    shared.node.is_cut_off(shared.node.now())
}

pub(super) fn node_info(node: &Node, id: Id) -> NodeInfo {
    let address = node.address(id).and_then(|address| address.rsplit_once(':'));
    let (host, port) = address.unwrap_or_default();
    NodeInfo {
        id,
        name: node_id(node, id),
        host: host.trim_matches(['[', ']']).to_owned(),
        port: port.parse().unwrap_or_default(),
        is_reachable: node.is_reachable(id),
    }
}

/// Returns a member's Redis Cluster node ID: the cluster ID (32 hex digits) followed by the member ID (8 hex digits).
fn node_id(node: &Node, id: Id) -> String {
    format!("{:032x}{:08x}", node.identity.cluster, id.0)
}

pub(super) fn own_id(shared: &Shared) -> String {
    node_id(&shared.node, shared.node.identity.id)
}

pub(super) fn slots(shared: &Shared, reply: &mut Reply<'_>) {
    if is_cut_off(shared) {
        return reply.error(&Error::CLUSTER_DOWN);
    }
    let mut members = members(shared);
    let mut is_master = true;
    members.retain(|member| std::mem::take(&mut is_master) || member.is_reachable);
    reply.array(1);
    reply.array(2 + members.len());
    reply.integer(0);
    reply.integer(LAST_SLOT);
    for member in &members {
        reply.array(4);
        reply.bulk(member.host.as_bytes());
        reply.integer(member.port.into());
        reply.bulk(member.name.as_bytes());
        reply.map(0);
    }
}

pub(super) fn shards(shared: &Shared, reply: &mut Reply<'_>) {
    let members = shard(shared);
    let applied = shared.member().stats().applied.0;
    reply.array(1);
    reply.map(2);
    reply.bulk(b"slots");
    reply.array(2);
    reply.integer(0);
    reply.integer(LAST_SLOT);
    reply.bulk(b"nodes");
    reply.array(members.len());
    for (position, member) in members.iter().enumerate() {
        reply.map(7);
        let texts = [
            ("id", member.name.as_str()),
            ("ip", &member.host),
            ("endpoint", &member.host),
            ("role", if position == 0 { "master" } else { "replica" }),
            ("health", if member.is_reachable { "online" } else { "fail" }),
        ];
        for (name, value) in texts {
            reply.bulk(name.as_bytes());
            reply.bulk(value.as_bytes());
        }
        reply.bulk(b"port");
        reply.integer(member.port.into());
        reply.bulk(b"replication-offset");
        reply.integer(i64::try_from(applied).unwrap_or(i64::MAX));
    }
}

pub(super) fn nodes(shared: &Shared) -> String {
    let members = shard(shared);
    let term = shared.member().term();
    let master = &members[0].name;
    let lines = members.iter().enumerate().map(|(position, member)| {
        let NodeInfo { id, name, host, port, is_reachable } = member;
        let myself = if *id == shared.node.identity.id { "myself," } else { "" };
        let (role, of, slots) = match position {
            0 => ("master", "-", " 0-16383"),
            _ => ("slave", master.as_str(), ""),
        };
        let (fail, link) = match is_reachable {
            true => ("", "connected"),
            false => (",fail", "disconnected"),
        };
        format!("{name} {host}:{port}@{port} {myself}{role}{fail} {of} 0 0 {term} {link}{slots}\n")
    });
    lines.collect()
}

pub(super) fn info(shared: &Shared, now: Time) -> String {
    let (state, served) = match shared.node.is_working(now) {
        true => ("ok", LAST_SLOT + 1),
        false => ("fail", 0),
    };
    let failed = LAST_SLOT + 1 - served;
    let term = shared.member().term();
    let count = members(shared).len();
    format!(
        "cluster_enabled:1\r\ncluster_state:{state}\r\ncluster_slots_assigned:16384\r\ncluster_slots_ok:{served}\r\n\
         cluster_slots_pfail:0\r\ncluster_slots_fail:{failed}\r\ncluster_known_nodes:{count}\r\ncluster_size:1\r\n\
         cluster_current_epoch:{term}\r\ncluster_my_epoch:{term}\r\n"
    )
}
