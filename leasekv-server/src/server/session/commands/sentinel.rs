//! `SENTINEL` and `ROLE`: report the leader's address to clients that do not support Redis Cluster.
//!
//! Each member answers like a Redis Sentinel that monitors one master, which is the leader. While a member knows no
//! leader that can reach a majority, it gives no address and reports the master as down. Clients then ask the other
//! members, and try again later.
//!
//! `SENTINEL` does not list followers as replicas, because many client libraries would send reads to them. A follower
//! would answer with a redirect, which only Redis Cluster clients understand.
//!
//! The glossary in `docs/code/server.md` defines the terms.

use super::caller::Caller;
use super::cluster::{self, NodeInfo};
use crate::member::goal::Health;
use crate::member::peers::handshake::DiskState;
use crate::redis::{Error, Reply, Spec};
use crate::server::process::node::Node;
use crate::server::session::client::Client;
use crate::server::session::shared::Shared;
use leasekv::id::Id;

/// The name by which Sentinel clients ask for the master. Redis and most clients use this name in their documentation.
const MASTER_NAME: &str = "mymaster";

const NO_LEADER: Error = Error::constant("IDONTKNOW this member knows no leader now");

/// Infers from a command whether the client treats this server as a Sentinel, and whether it understands cluster
/// redirects. A client counts as a Sentinel client if it has sent `SENTINEL`, and none of `CLUSTER`, `READONLY`,
/// `CONFIG` and `SELECT`.
pub(super) fn note_command(client: &mut Client, spec: &Spec) {
    match spec.name.split('|').next() {
        Some("sentinel") => client.is_for_sentinel = client.is_for_sentinel.or(Some(true)),
        Some("cluster" | "readonly") => (client.is_for_sentinel, client.follows_redirects) = (Some(false), true),
        Some("config" | "select") => client.is_for_sentinel = Some(false),
        _ => {}
    }
}

/// The server's mode in `INFO`. A Sentinel client gets `sentinel`, unless it has also sent requests on keys. The reason
/// is that StackExchange.Redis checks the mode after its first `SENTINEL` command, and rejects a Sentinel that reports
/// any other mode.
pub(super) fn mode(client: &Client, shared: &Shared) -> &'static str {
    match client.is_for_sentinel == Some(true) && !client.needs_leader {
        _ if client.is_standalone => "standalone",
        true => "sentinel",
        false => super::databases::mode(shared),
    }
}

/// Checks that a Sentinel request asks for the master `mymaster`.
///
/// # Errors
///
/// If the request names any other master.
pub(super) fn check_name(name: &[u8]) -> Result<(), Error> {
    match name == MASTER_NAME.as_bytes() {
        true => Ok(()),
        false => Err(Error::constant("ERR No such master with that name")),
    }
}

/// Whether to close the connection instead of answering `SENTINEL GET-MASTER-ADDR-BY-NAME`. This is done when the
/// member knows no working leader, so that the client asks the next member.
///
/// There is no reply that has this effect on all client libraries: redis-rb 4 gives up after an error, and Predis gives
/// up after a null reply. Returning the last leader's address does not work either, because ioredis waits without a
/// timeout if that member is frozen.
pub(super) fn must_close(name: &[u8], client: &Client, shared: &Shared) -> bool {
    check_name(name).is_ok() && !client.is_standalone && !shared.node.has_working_leader()
}

/// Runs `SENTINEL REPLICAS`.
///
/// # Errors
///
/// If the name is unknown, or this member is cut off. A member that is cut off returns an error for the sake of
/// node-redis, which sends this command together with `SENTINEL MASTER`. That library tries the next member only after
/// an error, and not when the master is reported as down.
pub(super) fn replicas(name: &[u8], caller: &mut Caller<'_>, shared: &Shared) -> Result<(), Error> {
    check_name(name)?;
    if cluster::is_cut_off(shared) {
        return Err(NO_LEADER);
    }
    caller.reply(|reply| reply.array(0));
    Ok(())
}

/// Replies to `SENTINEL GET-MASTER-ADDR-BY-NAME`.
pub(super) fn address(name: &[u8], shared: &Shared, reply: &mut Reply<'_>) {
    if check_name(name).is_err() {
        return reply.null_array();
    }
    if !shared.node.has_working_leader() {
        return reply.error(&NO_LEADER);
    }
    let leader = &cluster::members(shared)[0];
    reply.array(2);
    reply.bulk(leader.host.as_bytes());
    reply.bulk(leader.port.to_string().as_bytes());
}

/// Runs `SENTINEL FAILOVER`. The leader starts a leadership transfer, and a follower asks the leader to start one. As
/// in Redis, the reply does not wait for the failover to finish.
///
/// # Errors
///
/// If the name is unknown, a leader change is already in progress, no other member can become the leader, or the
/// leader's release does not support the request.
pub(super) fn failover(name: &[u8], node: &mut Node) -> Result<(), Error> {
    const IN_PROGRESS: Error = Error::constant("INPROG Failover already in progress");
    const NO_SUCCESSOR: Error = Error::constant("NOGOODSLAVE No suitable replica to promote");
    check_name(name)?;
    let member = &node.member;
    let mut candidates = member.members().voters().iter().filter(|id| Some(**id) != member.leader());
    if !node.peers.reaches_majority() || !candidates.any(|id| member.health(*id, &node.peers) != Health::Lost) {
        return Err(NO_SUCCESSOR);
    }
    let is_settled = node.has_working_leader() && !member.is_handing_over();
    match member.leader().filter(|_| is_settled) {
        None => Err(IN_PROGRESS),
        Some(leader) if leader == member.id() => {
            node.member.begin_transfer(None);
            Ok(())
        }
        Some(leader) if !node.peers.is_linked(leader) => Err(IN_PROGRESS),
        Some(_) => node.peers.request_failover().then_some(()).ok_or(IN_PROGRESS),
    }
}

/// Replies to `SENTINEL CKQUORUM`. A voter is usable if it is connected with this member, and can store its vote.
pub(super) fn check_quorum(node: &Node, reply: &mut Reply<'_>) {
    let is_usable =
        |id| (id == node.identity.id || node.peers.is_linked(id)) && node.peers.disk(id) == DiskState::Works;
    let members = node.member.members();
    let usable = members.voters().iter().filter(|id| is_usable(**id)).count();
    match members.is_quorum(is_usable) {
        true => {
            reply.simple(&format!("OK {usable} usable Sentinels. Quorum and failover authorization can be reached"))
        }
        false => reply.error(&Error::new(format!(
            "NOQUORUM {usable} usable Sentinels. Not enough available Sentinels to reach the specified quorum for this \
             master. Not enough available Sentinels to reach the majority and authorize a failover"
        ))),
    }
}

/// Replies to `SENTINEL MASTER`.
pub(super) fn master(shared: &Shared, reply: &mut Reply<'_>) {
    let members = cluster::members(shared);
    let flags = match shared.node.has_working_leader() {
        true => "master",
        false => "s_down,o_down,master",
    };
    let others = (members.len() - 1).to_string();
    let majority = (members.len() / 2 + 1).to_string();
    let term = shared.member().term().to_string();
    let more = [
        ("role-reported", "master"),
        ("config-epoch", &term),
        ("num-slaves", "0"),
        ("num-other-sentinels", &others),
        ("quorum", &majority),
    ];
    describe_member(MASTER_NAME, &members[0], flags, &more, reply);
}

/// The fields of `INFO sentinel`.
pub(super) fn info(shared: &Shared) -> [(&'static str, String); 2] {
    let members = cluster::members(shared);
    let (NodeInfo { host, port, .. }, count) = (&members[0], members.len());
    let status = if shared.node.has_working_leader() { "ok" } else { "odown" };
    let master = format!("name={MASTER_NAME},status={status},address={host}:{port},slaves=0,sentinels={count}");
    [("sentinel_masters", "1".to_owned()), ("master0", master)]
}

/// Replies to `SENTINEL SENTINELS`: lists the other members, without learners.
pub(super) fn sentinels(shared: &Shared, reply: &mut Reply<'_>) {
    let own = cluster::own_id(shared);
    let mut others = cluster::members(shared);
    others.retain(|member| member.name != own);
    reply.array(others.len());
    for other in &others {
        let flags = match other.is_reachable {
            true => "sentinel",
            false => "s_down,sentinel,disconnected",
        };
        describe_member(&other.name, other, flags, &[], reply);
    }
}

/// Whether this is one of the channels on which Redis Sentinel publishes events about masters, replicas and other
/// Sentinels, such as `+switch-master`.
pub(super) fn is_event(channel: &[u8]) -> bool {
    const EVENTS: &str = "switch-master reset-master elected-leader failover-end failover-end-for-timeout slave replica \
                          sentinel sdown odown reboot role-change convert-to-slave fix-slave-config slave-reconf-done \
                          replica-reconf-done";
    matches!(channel, [b'+' | b'-', name @ ..] if EVENTS.split(' ').any(|event| event.as_bytes() == name))
}

/// Returns the two Pub/Sub messages that announce a failover, as (channel, payload). `before` is the old master. Both
/// messages are needed, because some clients subscribe to only one of the channels.
pub(super) fn messages(before: Id, shared: &Shared) -> [(&'static str, String); 2] {
    let [old, new] = [before, shared.node.leader()].map(|id| cluster::node_info(&shared.node, id));
    let (old_host, old_port) = (&old.host, old.port);
    let new = format!("{} {}", new.host, new.port);
    [
        ("+switch-master", format!("{MASTER_NAME} {old_host} {old_port} {new}")),
        ("+slave", format!("slave {old_host}:{old_port} {old_host} {old_port} @ {MASTER_NAME} {new}")),
    ]
}

/// Describes a member in a `SENTINEL` reply. `more` holds extra fields as (name, value).
fn describe_member(name: &str, member: &NodeInfo, flags: &str, more: &[(&str, &str)], reply: &mut Reply<'_>) {
    let port = member.port.to_string();
    let common = [("name", name), ("ip", &member.host), ("port", &port), ("runid", &member.name), ("flags", flags)];
    reply.map(common.len() + more.len());
    for (name, value) in common.iter().chain(more) {
        reply.bulk(name.as_bytes());
        reply.bulk(value.as_bytes());
    }
}

/// Replies to `ROLE`.
pub(super) fn role(shared: &Shared, reply: &mut Reply<'_>) {
    let members = cluster::members(shared);
    let offset = i64::try_from(shared.member().commit_index().0).unwrap_or(i64::MAX);
    if shared.node.leads() {
        let followers = members[1..].iter().filter(|member| member.is_reachable);
        let followers: Vec<&NodeInfo> = followers.collect();
        reply.array(3);
        reply.bulk(b"master");
        reply.integer(offset);
        reply.array(followers.len());
        for follower in followers {
            reply.array(3);
            reply.bulk(follower.host.as_bytes());
            reply.bulk(follower.port.to_string().as_bytes());
            let matched = shared.member().consensus().match_indices().find(|(id, _)| *id == follower.id);
            let stored = matched.map_or(0, |(_, index)| index.min(shared.member().commit_index()).0);
            reply.bulk(stored.to_string().as_bytes());
        }
    } else {
        let link = match shared.node.claimed_leader() {
            Some(_) => "connected",
            None => "connect",
        };
        reply.array(5);
        reply.bulk(b"slave");
        reply.bulk(members[0].host.as_bytes());
        reply.integer(members[0].port.into());
        reply.bulk(link.as_bytes());
        reply.integer(offset);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::redis::look_up;
    use leasekv::consensus::Time;

    #[test]
    fn a_clients_commands_show_whether_it_wants_a_sentinel_or_follows_redirects() {
        for (lines, is_for_sentinel, follows_redirects) in [
            ("ping", None, false),
            ("sentinel masters,ping", Some(true), false),
            ("select 0,sentinel masters", Some(false), false),
            ("sentinel masters,config get a", Some(false), false),
            ("sentinel masters,cluster slots", Some(false), true),
            ("readonly,select 0,sentinel masters", Some(false), true),
        ] {
            let mut client = Client::new(true, Time::ZERO);
            for line in lines.split(',') {
                note_command(&mut client, look_up(&Vec::from_iter(line.split(' ').map(str::as_bytes))).expect(line));
            }
            assert_eq!(
                (client.is_for_sentinel, client.follows_redirects),
                (is_for_sentinel, follows_redirects),
                "{lines}"
            );
        }
    }

    #[test]
    fn an_event_has_a_sign_and_a_whole_name() {
        for channel in ["+switch-master", "+slave", "-sdown", "+sentinel", "+replica-reconf-done"] {
            assert!(is_event(channel.as_bytes()), "{channel}");
        }
        for channel in ["switch-master", "+switch", "+slaves", "+", ""] {
            assert!(!is_event(channel.as_bytes()), "{channel}");
        }
    }
}
