//! The `INFO` command. It reports the standard Redis fields that clients rely on, plus some that only leasekv has.

use std::fmt::Write;
use std::time::{SystemTime, UNIX_EPOCH};

use super::{REDIS_VERSION, standalone};
use crate::redis;
use crate::redis::keyspace::clock::LATEST_VERSION;
use crate::server::process::machine;
use crate::server::session::{Shared, metrics};
use leasekv::consensus::RoleName;
use leasekv::disk::header::LATEST_FORMAT;

/// The label of each database's line in the output of `INFO`.
const DATABASES: [&str; redis::database::DATABASES] = [
    "db0", "db1", "db2", "db3", "db4", "db5", "db6", "db7", "db8", "db9", "db10", "db11", "db12", "db13", "db14",
    "db15",
];

/// Builds the reply to `INFO [section ...]`. Without arguments, all sections are included.
pub(super) fn text(args: &[&[u8]], mode: &str, is_standalone: bool, shared: &Shared) -> String {
    const ALL: [&str; 3] = ["all", "default", "everything"];
    let wanted: Vec<String> = args[1..].iter().map(|arg| super::text(arg).to_lowercase()).collect();
    let wants_all = wanted.is_empty() || wanted.iter().any(|section| ALL.contains(&section.as_str()));
    let mut text = String::new();
    for (name, lines) in sections(mode, is_standalone, shared) {
        if !wants_all && !wanted.iter().any(|section| *section == name.to_lowercase()) {
            continue;
        }
        if !text.is_empty() {
            text += "\r\n";
        }
        write!(text, "# {name}\r\n").expect("a string takes anything");
        for (name, value) in lines {
            write!(text, "{name}:{value}\r\n").expect("a string takes anything");
        }
    }
    text
}

type Lines = Vec<(&'static str, String)>;

fn sections(mode: &str, is_standalone: bool, shared: &Shared) -> [(&'static str, Lines); 8] {
    let (settings, node) = (&shared.settings, &shared.node);
    let (member, connections) = (&node.member, &shared.connections);
    let text = str::to_owned;
    let server = vec![
        ("redis_version", text(REDIS_VERSION)),
        ("leasekv_version", text(env!("CARGO_PKG_VERSION"))),
        ("redis_mode", text(mode)),
        ("os", text(std::env::consts::OS)),
        ("arch_bits", usize::BITS.to_string()),
        ("process_id", std::process::id().to_string()),
        ("tcp_port", standalone::address(is_standalone, shared).port().to_string()),
        ("uptime_in_seconds", node.now().since_epoch().as_secs().to_string()),
    ];
    let numbers = member.stats();
    let clients = vec![
        ("connected_clients", connections.clients.to_string()),
        ("maxclients", settings.max_clients.to_string()),
        ("blocked_clients", numbers.blocked.to_string()),
        ("requests_waiting", numbers.waiting.to_string()),
        ("requests_held", numbers.held.to_string()),
    ];
    let keyspace = member.keyspace();
    let memory = vec![
        ("used_memory", keyspace.key_bytes().to_string()),
        ("used_memory_rss", machine::resident_bytes().unwrap_or(0).to_string()),
        ("maxmemory_policy", text("noeviction")),
        ("maxmemory", settings.max_memory.unwrap_or(0).to_string()),
    ];
    let space = &node.directory.space;
    let persistence = vec![
        ("loading", "0".to_owned()),
        ("aof_enabled", "1".to_owned()),
        ("aof_pending_bio_fsync", node.directory.unsynced().to_string()),
        ("disk_free_bytes", space.free_bytes().to_string()),
        ("disk_needed_bytes", space.needed_bytes().to_string()),
        ("disk_short", u8::from(node.directory.is_low_on_space).to_string()),
        ("data_format", member.disk_format().to_string()),
        ("latest_data_format", LATEST_FORMAT.to_string()),
        ("log_version", member.version().to_string()),
        ("latest_log_version", LATEST_VERSION.to_string()),
    ];
    let counted = shared.metrics.statistics(connections);
    let stats = vec![
        ("total_connections_received", counted.connections.to_string()),
        ("total_commands_processed", counted.commands.to_string()),
    ];
    let day = SystemTime::now().duration_since(UNIX_EPOCH);
    let day_ms = u64::try_from(day.unwrap_or_default().as_millis()).unwrap_or(u64::MAX);
    let keys = keyspace.stats(day_ms).map(|counts| {
        let text = format!("keys={},expires={},avg_ttl={}", counts.keys, counts.expiring_keys, counts.ttl_ms);
        (DATABASES[counts.database], text)
    });
    [
        ("Server", server),
        ("Clients", clients),
        ("Memory", memory),
        ("Persistence", persistence),
        ("Stats", stats),
        ("Replication", replication(is_standalone, shared)),
        ("Cluster", vec![("cluster_enabled", u8::from(!is_standalone).to_string())]),
        ("Keyspace", keys.collect()),
    ]
}

fn replication(is_standalone: bool, shared: &Shared) -> Lines {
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
    let mut lines = vec![("role", (if leads { "master" } else { "slave" }).to_owned())];
    if leads {
        let peers = consensus.members().peers();
        let reached = peers.iter().filter(|&&peer| node.is_reachable(peer) && !is_standalone);
        lines.push(("connected_slaves", reached.count().to_string()));
    } else {
        let master = node.address(node.leader());
        let master = master.and_then(|address| address.rsplit_once(':'));
        let (host, port) = master.unwrap_or(("", "0"));
        let link = if node.claimed_leader().is_some() { "up" } else { "down" };
        lines.extend([
            ("master_host", host.replace(['[', ']'], "")),
            ("master_port", port.to_owned()),
            ("master_link_status", link.to_owned()),
        ]);
    }
    lines.extend([
        ("member", node.identity.id.to_string()),
        ("leader", known),
        ("raft_role", raft_role.to_owned()),
        ("term", consensus.term().to_string()),
        ("lease_ms", lease.to_string()),
        ("last_index", consensus.log().last_index().to_string()),
        ("commit_index", consensus.log().commit_index().to_string()),
        ("applied_index", node.member.stats().applied.to_string()),
        ("state_age_ms", age),
        ("master_repl_offset", consensus.log().commit_index().to_string()),
    ]);
    let (voters, learners) = metrics::voters_and_learners(node);
    lines.extend([
        ("ready", u8::from(node.problem().is_none()).to_string()),
        ("voters", voters.to_string()),
        ("learners", learners.to_string()),
    ]);
    let lags = metrics::follower_lags(node);
    if !lags.is_empty() {
        let list = |value: fn(&metrics::Lag) -> u128| {
            let pairs = lags.iter().map(|lag| format!("{}={}", lag.member, value(lag)));
            pairs.collect::<Vec<_>>().join(",")
        };
        lines.extend([
            ("follower_lag_entries", list(|lag| lag.entries.into())),
            ("follower_lag_ms", list(|lag| lag.time.as_millis())),
        ]);
    }
    lines
}
