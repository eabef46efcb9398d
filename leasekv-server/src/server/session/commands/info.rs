//! The `INFO` command. It reports the Redis fields that have a meaningful value in this server, plus some that only
//! leasekv has.
//!
//! Terms, besides those in the glossary of `docs/code/server.md`:
//!
//! - `mode` is the value of `redis_mode` for this client: `standalone`, `cluster` or `sentinel`.

use std::fmt::{self, Display, Write};

use super::members::{self, ListedMember, MemberState};
use super::{cluster, sentinel, standalone};
use crate::member::peers::Problem;
use crate::member::peers::handshake::Refusal;
use crate::member::peers::split_brain::{STOPPED_FIELD, ServingState, Stop, UNCHECKED_FIELD};
use crate::redis::REDIS_VERSION;
use crate::redis::keyspace::clock::LATEST_VERSION;
use crate::redis::request_limits::Threshold;
use crate::server::config::password::Position;
use crate::server::process::bootstrap_risk;
use crate::server::process::machine;
use crate::server::process::node::Node;
use crate::server::process::tls::Tls;
use crate::server::session::client::Client;
use crate::server::session::connections::SlotKind;
use crate::server::session::metrics;
use crate::server::session::shared::Shared;
use leasekv::consensus::RoleName;
use leasekv::disk::header::LATEST_FORMAT;

/// The sections that `INFO` and `INFO default` leave out.
const NON_DEFAULT_SECTIONS: [&str; 2] = ["Commandstats", "Latencystats"];

/// The reply so far.
#[derive(Debug)]
struct Lines(String);

/// The name of a section, and the function that adds its lines.
type Section<'a> = (&'a str, &'a dyn Fn(&mut Lines));

impl Lines {
    fn add(&mut self, name: impl Display, value: impl Display) {
        write!(self.0, "{name}:{value}\r\n").expect("a string takes anything");
    }

    /// Adds a size in bytes, and a second field with the suffix `_human`, such as `used_memory_human:1.50M`.
    fn add_bytes(&mut self, name: &str, bytes: u64) {
        self.add(name, bytes);
        let human = match bytes.max(1).ilog(1_024) {
            0 => format!("{bytes}B"),
            power => {
                format!("{:.2}{}", bytes as f64 / 1_024_u64.pow(power) as f64, char::from(b" KMGTPE"[power as usize]))
            }
        };
        self.add(format_args!("{name}_human"), human);
    }
}

/// Builds the reply to `INFO [section ...]`.
pub(super) fn text(args: &[&[u8]], mode: &str, caller: &Client, shared: &Shared) -> String {
    let is_standalone = caller.is_standalone;
    let sections: [Section<'_>; 14] = [
        ("Server", &|to| server(mode, caller, shared, to)),
        ("Clients", &|to| clients(caller.has_client_slot, shared, to)),
        ("Memory", &|to| memory(shared, to)),
        ("Persistence", &|to| persistence(shared, to)),
        ("Stats", &|to| stats(shared, to)),
        ("Replication", &|to| replication(is_standalone, shared, to)),
        ("CPU", &processor),
        ("Modules", &|_| ()),
        ("Commandstats", &|to| commands(shared, to)),
        ("Errorstats", &|to| errors(shared, to)),
        ("Latencystats", &|to| percentiles(shared, to)),
        ("Cluster", &|to| to.add("cluster_enabled", u8::from(!is_standalone))),
        ("Keyspace", &|to| keyspace(shared, to)),
        ("Sentinel", &|to| sentinel::info(shared).into_iter().for_each(|(name, value)| to.add(name, value))),
    ];
    let names = |name: &str| args[1..].iter().any(|arg| arg.eq_ignore_ascii_case(name.as_bytes()));
    let (wants_all, wants_default) = (names("all") || names("everything"), args.len() == 1 || names("default"));
    let mut lines = Lines(String::with_capacity(4_096));
    // The Ray framework treats any server that has a `Sentinel` section as a Sentinel, and connects to the master
    // address in it. So include that section only for a Sentinel client, or if a cluster is asked for it by name.
    let is_sentinel = mode == "sentinel" || mode == "cluster" && names("sentinel");
    for (name, write) in sections.into_iter().filter(|(name, _)| *name != "Sentinel" || is_sentinel) {
        if wants_all || wants_default && !NON_DEFAULT_SECTIONS.contains(&name) || names(name) {
            let gap = if lines.0.is_empty() { "" } else { "\r\n" };
            lines.0.extend([gap, "# ", name, "\r\n"]);
            write(&mut lines);
        }
    }
    lines.0
}

fn server(mode: &str, caller: &Client, shared: &Shared, to: &mut Lines) {
    let uptime = shared.node.now().since_epoch().as_secs();
    to.add("redis_version", REDIS_VERSION);
    to.add("leasekv_version", env!("CARGO_PKG_VERSION"));
    to.add("redis_mode", mode);
    to.add("os", std::env::consts::OS);
    to.add("arch_bits", usize::BITS);
    to.add("process_id", std::process::id());
    to.add("run_id", fmt::from_fn(|to| shared.metrics.run_id.iter().try_for_each(|byte| write!(to, "{byte:02x}"))));
    to.add("tcp_port", standalone::address(caller.is_standalone, shared).port());
    to.add("server_time_usec", machine::unix_time().as_micros());
    to.add("uptime_in_seconds", uptime);
    to.add("uptime_in_days", uptime / 86_400);
    if let Some(seconds) = shared.metrics.certificate_expiry_seconds() {
        to.add("certificate_expiry_seconds", seconds);
    }
    if let Some(position) = caller.login_password {
        to.add("login_password", if position == Position::First { "first" } else { "second" });
    }
}

/// Adds the `Clients` section. `has_client_slot` is false if the caller has one of the extra connections that are
/// reserved for operators beyond `--max-clients`. Only such a caller sees `maxclients_reached:1`.
fn clients(has_client_slot: bool, shared: &Shared, to: &mut Lines) {
    let numbers = shared.member().stats();
    let count = |is_meant: fn(&Client) -> bool| {
        shared.connections.iter().filter(|connection| connection.client().is_some_and(is_meant)).count()
    };
    to.add("connected_clients", shared.connections.clients);
    to.add("maxclients", shared.settings.max_clients);
    to.add("maxclients_reached", u8::from(!has_client_slot && !SlotKind::Client.is_free(shared)));
    to.add("blocked_clients", numbers.blocked + count(|client| client.wait.is_some()));
    to.add("pubsub_clients", count(|client| client.subscriptions.count() > 0));
    to.add("watching_clients", count(|client| !client.watches.is_empty()));
    to.add("tracking_clients", shared.member().tracking_stats().clients);
    to.add("requests_waiting", numbers.waiting);
    to.add("requests_held", numbers.held);
}

fn memory(shared: &Shared, to: &mut Lines) {
    let used = shared.keyspace().used_memory();
    to.add_bytes("used_memory", used as u64);
    to.add_bytes("used_memory_rss", machine::resident_bytes().unwrap_or(0));
    to.add_bytes("used_memory_peak", shared.metrics.peak_bytes.get().max(used) as u64);
    to.add("used_memory_dataset", used);
    to.add("used_memory_tokens", shared.keyspace().token_memory());
    to.add("once_tokens", shared.keyspace().token_count());
    machine::total_bytes().into_iter().for_each(|bytes| to.add_bytes("total_system_memory", bytes));
    to.add_bytes("maxmemory", shared.settings.max_memory.unwrap_or(0) as u64);
    to.add("maxmemory_policy", "noeviction");
    to.add("mem_clients_normal", shared.connections.buffer_usage.bytes());
    to.add("mem_tracked_keys", shared.member().tracked_bytes());
    to.add("keys_have_copy", u8::from(shared.keyspace().is_tight_beside_copy()));
    if let Some(process) = shared.keyspace().process().filter(|it| it.limit() < usize::MAX) {
        to.add("memory_limit", process.limit());
        to.add("memory_room", (process.room(0, false) - Threshold::Adding.floor(&**process)).max(0));
    }
    let aborted = Vec::from_iter(shared.member().aborted_transfers().map(|(id, limit)| format!("{id}={limit}")));
    if !aborted.is_empty() {
        to.add("aborted_transfers", aborted.join(","));
    }
}

fn persistence(shared: &Shared, to: &mut Lines) {
    let (member, directory) = (shared.member(), &shared.node.directory);
    to.add("loading", 0);
    to.add("async_loading", 0);
    to.add("rdb_bgsave_in_progress", 0);
    to.add("aof_enabled", 1);
    to.add("aof_rewrite_in_progress", u8::from(directory.is_compacting() || directory.is_rewriting()));
    to.add("aof_rewrite_scheduled", 0);
    // These are always `ok`, because the process exits if a disk write fails.
    to.add("rdb_last_bgsave_status", "ok");
    to.add("aof_last_bgrewrite_status", "ok");
    to.add("aof_last_write_status", "ok");
    to.add("aof_current_size", directory.stored_bytes());
    to.add("aof_pending_bio_fsync", directory.unsynced());
    to.add("disk_free_bytes", directory.space.free_bytes());
    to.add("disk_needed_bytes", directory.space.needed_bytes());
    to.add("disk_short", u8::from(directory.is_low_on_space));
    to.add("disk_missing_bytes", directory.space.missing_bytes());
    to.add("disk_out_of_inodes", u8::from(directory.space.is_out_of_inodes()));
    to.add("data_files_lost", u8::from(directory.has_lost_files()));
    to.add("history_seconds", directory.space.history().reach(machine::unix_time()).as_secs());
    to.add("history_bytes", directory.space.history().bytes);
    to.add("data_format", member.disk_format());
    to.add("latest_data_format", LATEST_FORMAT);
    to.add("log_version", member.version());
    to.add("latest_log_version", LATEST_VERSION);
    to.add("hold_version", u8::from(shared.settings.holds_version));
}

fn stats(shared: &Shared, to: &mut Lines) {
    let Shared { metrics, connections, node, .. } = shared;
    let (counted, (recent, time)) = (metrics.statistics(connections), metrics.recent(connections, node.now()));
    let rate = |count: u64| count as f64 / time.as_secs_f64().max(1e-3);
    let (statistics, channels) = (shared.statistics(), node.member.keyspace().channels());
    to.add("total_connections_received", counted.connections);
    to.add("total_commands_processed", counted.commands);
    to.add("instantaneous_ops_per_sec", rate(recent.commands) as u64);
    to.add("total_net_input_bytes", counted.input_bytes);
    to.add("total_net_output_bytes", counted.output_bytes);
    to.add("instantaneous_input_kbps", format_args!("{:.2}", rate(recent.input_bytes) / 1_024.0));
    to.add("instantaneous_output_kbps", format_args!("{:.2}", rate(recent.output_bytes) / 1_024.0));
    to.add("rejected_connections", counted.rejected_connections);
    to.add("expired_keys", metrics.expired_keys(node));
    to.add("expired_subkeys", statistics.expired_fields.get());
    to.add("evicted_keys", 0);
    to.add("keyspace_hits", statistics.hits.get());
    to.add("keyspace_misses", statistics.misses.get());
    let [named, patterns, shard_named] = channels.topic_counts();
    to.add("pubsub_channels", named);
    to.add("pubsub_patterns", patterns);
    to.add("pubsubshard_channels", shard_named);
    to.add("latest_fork_usec", 0);
    to.add("total_forks", 0);
    let tracking = node.member.tracking_stats();
    to.add("tracking_total_keys", tracking.keys);
    to.add("tracking_total_items", tracking.items);
    to.add("tracking_total_prefixes", tracking.prefixes);
    to.add("total_error_replies", statistics.errors.get());
    let audit = statistics.audit();
    to.add("acl_access_denied_auth", audit.failed_logins);
    to.add("acl_access_denied_cmd", audit.denied_commands);
    to.add("acl_access_denied_key", audit.denied_keys);
    to.add("acl_access_denied_channel", audit.denied_channels);
}

fn processor(to: &mut Lines) {
    for (suffix, of_thread) in [("", false), ("_main_thread", true)] {
        if let Some([user, system]) = machine::processor_times(of_thread) {
            to.add(format_args!("used_cpu_sys{suffix}"), format_args!("{:.6}", system.as_secs_f64()));
            to.add(format_args!("used_cpu_user{suffix}"), format_args!("{:.6}", user.as_secs_f64()));
        }
    }
    to.add("used_cpu_sys_children", "0.000000");
    to.add("used_cpu_user_children", "0.000000");
}

fn commands(shared: &Shared, to: &mut Lines) {
    for (spec, usage) in shared.statistics().commands() {
        let (calls, rejected, failed) = (usage.calls.get(), usage.rejected.get(), usage.failed.get());
        let total = usage.durations().total();
        let (micros, mean) = (total.as_micros(), total.as_secs_f64() * 1e6 / calls.max(1) as f64);
        to.add(
            format_args!("cmdstat_{}", spec.name),
            format_args!(
                "calls={calls},usec={micros},usec_per_call={mean:.2},rejected_calls={rejected},failed_calls={failed}"
            ),
        );
    }
}

fn errors(shared: &Shared, to: &mut Lines) {
    for (code, count) in &*shared.statistics().errors_by_code() {
        to.add(format_args!("errorstat_{code}"), format_args!("count={count}"));
    }
}

fn percentiles(shared: &Shared, to: &mut Lines) {
    let all = shared.statistics().commands().map(|(spec, usage)| (spec.name, usage.durations()));
    for (name, durations) in all.filter(|(_, durations)| durations.count() > 0) {
        let values =
            [50.0, 99.0, 99.9].map(|rank| format!("p{rank}={:.3}", durations.percentile(rank).as_secs_f64() * 1e6));
        to.add(format_args!("latency_percentiles_usec_{name}"), values.join(","));
    }
}

fn keyspace(shared: &Shared, to: &mut Lines) {
    let unix_ms = u64::try_from(machine::unix_time().as_millis()).unwrap_or(u64::MAX);
    for database in shared.keyspace().stats(unix_ms) {
        to.0 += &format!("{database}\r\n");
    }
}

/// Adds the `Replication` section: first Redis' fields, with the leader as the master and log indices as offsets, and
/// then the Raft state. At the standalone port, every member reports itself as a master without replicas, and omits the
/// fields that show other members' addresses or configuration problems.
fn replication(is_standalone: bool, shared: &Shared, to: &mut Lines) {
    let node = &shared.node;
    let consensus = node.member.consensus();
    let leads = node.leads() || is_standalone;
    let raft_role = match consensus.role() {
        RoleName::Follower if !consensus.members().is_voter(node.identity.id) => "learner",
        RoleName::Follower => "follower",
        RoleName::PreCandidate => "pre-candidate",
        RoleName::Candidate => "candidate",
        RoleName::Leader => "leader",
    };
    let known = node.claimed_leader().map_or("-".to_owned(), |id| id.to_string());
    let lease = consensus.lease_left().map_or(0, |left| left.as_millis());
    let age = node.staleness().map_or("-1".to_owned(), |age| age.as_millis().to_string());
    let (log, lags) = (consensus.log(), metrics::follower_lags(node));
    to.add("role", if leads { "master" } else { "slave" });
    if leads {
        let reached = || lags.iter().filter(|lag| node.is_reachable(lag.member) && !is_standalone);
        to.add("connected_slaves", reached().count());
        for (number, lag) in reached().enumerate() {
            let cluster::NodeInfo { host, port, .. } = cluster::node_info(node, lag.member);
            let (offset, seconds) = (log.commit_index().0 - lag.entries, lag.time.as_secs());
            to.add(
                format_args!("slave{number}"),
                format_args!("ip={host},port={port},state=online,offset={offset},lag={seconds}"),
            );
        }
    } else {
        let master = cluster::node_info(node, node.leader());
        to.add("master_host", master.host);
        to.add("master_port", master.port);
        to.add("master_link_status", if node.claimed_leader().is_some() { "up" } else { "down" });
        to.add(
            "master_last_io_seconds_ago",
            consensus.leader_heard_ago().map_or(-1, |ago| ago.as_secs().cast_signed()),
        );
        to.add("master_sync_in_progress", u8::from(node.is_storing_received_snapshot()));
        if node.claimed_leader().is_none() {
            to.add("master_link_down_since_seconds", node.leaderless_for().as_secs());
        }
        to.add("slave_read_repl_offset", log.last_index());
        to.add("slave_repl_offset", node.member.stats().applied);
        // As in Redis, priority 0 means that this replica is never promoted to master.
        to.add("slave_priority", if node.member.is_voter() { 100 } else { 0 });
        to.add("slave_read_only", 1);
        to.add("connected_slaves", 0);
    }
    let (voters, learners) = metrics::voters_and_learners(node);
    to.add("member", node.identity.id);
    if let Some(random) = node.peers.committed_id() {
        to.add("cluster_id", format_args!("{:032x}-{random:016x}", node.identity.cluster));
    }
    to.add("leader", known);
    to.add("raft_role", raft_role);
    to.add("term", consensus.term());
    to.add("lease_ms", lease);
    to.add("reads", if node.member.has_quorum_reads() { "quorum" } else { "lease" });
    to.add("last_index", log.last_index());
    to.add("commit_index", log.commit_index());
    to.add("applied_index", node.member.stats().applied);
    to.add("state_age_ms", age);
    to.add("master_repl_offset", log.commit_index());
    to.add("ready", u8::from(node.problem().is_none()));
    if let Some(problem) = node.problem() {
        to.add("not_ready_reason", problem);
    }
    // The `status` tool of this and other releases reads `not_ready_reason`, `commit_wait_ms`, `cluster_id`, and the
    // fields below on members' addresses, links, warnings, certificates and reloads. So their names must not change.
    to.add("commit_wait_ms", node.member.commit_wait(node.now()).as_millis());
    to.add("voters", voters);
    to.add("learners", learners);
    let peers = consensus.members().peers();
    if !is_standalone && !peers.is_empty() {
        let addresses =
            peers.iter().chain([&node.identity.id]).filter_map(|id| Some(format!("{id}={}", node.address(*id)?)));
        to.add("member_addresses", addresses.collect::<Vec<_>>().join(","));
        // A peer is *linked* if it and this member are connected in both directions.
        let unlinked = peers.iter().filter(|id| !node.peers.is_linked(**id)).map(ToString::to_string);
        let unlinked = unlinked.collect::<Vec<_>>().join(",");
        to.add("unlinked_members", if unlinked.is_empty() { "-" } else { &unlinked });
        if let Some(warning) = bootstrap_risk::warning(&shared.settings, node) {
            to.add(bootstrap_risk::FIELD, warning);
        }
        if node.member.has_uncounted_subscribers() {
            to.add("subscribers_uncounted", 1);
        }
        if shared.metrics.tls.as_ref().is_some_and(Tls::has_unknown_issuer) {
            to.add("certificate_issuer_unknown", 1);
        }
        if shared.metrics.tls.as_ref().is_some_and(Tls::has_unsupported_algorithm) {
            to.add("certificate_unsupported", 1);
        }
        if shared.metrics.has_refused_certificate {
            to.add("certificate_refused", 1);
        }
        // `status` compares these between the members.
        let settings = &shared.settings;
        to.add("refuse_flush", if shared.keyspace().refuses_flushes() { "yes" } else { "no" });
        to.add("max_request", settings.max_request_bytes);
        to.add("max_request_time", settings.max_request_time.as_secs_f64());
        to.add("max_outcome", settings.max_outcome_bytes);
        to.add("has_users", u8::from(shared.connections.users.is_some()));
        if shared.settings.listen_standalone.is_some() {
            to.add("has_standalone_password", u8::from(shared.settings.standalone_password.is_some()));
        }
    }
    if !is_standalone && !shared.metrics.failed_reloads.is_empty() {
        to.add("reload_failed", shared.metrics.failed_reloads.join(" and "));
    }
    // Warn about each address in `--members` at which a server answers whose cluster cannot be determined.
    let unchecked = &node.peers.evidence.unchecked;
    if !is_standalone && !unchecked.is_empty() {
        to.add(UNCHECKED_FIELD, format!("the server at {} {}", node.peers.own_address(), unchecked.join("; it ")));
    }
    if !lags.is_empty() {
        let list = |value: fn(&metrics::Lag) -> u128| {
            let pairs = lags.iter().map(|lag| format!("{}={}", lag.member, value(lag)));
            pairs.collect::<Vec<_>>().join(",")
        };
        to.add("follower_lag_entries", list(|lag| lag.entries.into()));
        to.add("follower_lag_ms", list(|lag| lag.time.as_millis()));
    }
    if !is_standalone {
        membership(node, to);
    }
}

/// The fields from which `status` learns whether there is a majority, and whether servers belong to one cluster.
fn membership(node: &Node, to: &mut Lines) {
    for (number, ListedMember { id, address, role, state }) in members::listed(node).enumerate() {
        let reachable = u8::from(state != MemberState::Unreachable);
        let working = u8::from(matches!(state, MemberState::UpToDate | MemberState::CatchingUp));
        to.add(
            format_args!("member{number}"),
            format_args!("id={id},address={address},role={role},reachable={reachable},working={working}"),
        );
    }
    if matches!(node.peers.problem(node.now()), Some(Problem::Stranger(_) | Problem::Refused(_, Refusal::Stranger))) {
        to.add("peer_in_other_cluster", 1);
    }
    if matches!(node.serving_state, ServingState::Stopped(Stop::ForgotPeer(_))) {
        to.add("peer_knows_other_directory", 1);
    }
    let has_stopped =
        matches!(&node.serving_state, ServingState::Stopped(stop) if !matches!(stop, Stop::Rejected { .. }));
    to.add(STOPPED_FIELD, u8::from(has_stopped));
}
