//! Tests of what `INFO`, `SLOWLOG`, `LATENCY`, `/metrics` and the log tell an operator.

use std::collections::BTreeSet;
use std::fs;
use std::net::SocketAddr;

use super::probes_and_signals::http;
use crate::addresses::free_addresses;
use crate::client::{Client, Value, assert_matches};
use crate::cluster::{Cluster, STANDALONE, wait_until};

/// The metrics that have a value for each follower.
pub(crate) const LAGS: [&str; 2] = ["leasekv_follower_lag_entries", "leasekv_follower_lag_seconds"];

fn metric(address: SocketAddr, name: &str) -> Option<f64> {
    let page = http(address, "GET", "/metrics");
    let value = page.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '))?;
    Some(value.parse().expect("a number"))
}

fn info(client: &mut Client, name: &str) -> String {
    let text = client.submit(&["INFO", "everything"]).text();
    let value = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
    value.expect(name).to_owned()
}

#[test]
fn resetting_the_statistics_leaves_the_metrics_alone() {
    let address = free_addresses(1)[0];
    let cluster = Cluster::start(1, &["--http", &address.to_string()]);
    let mut client = cluster.leader_client();
    let before = metric(address, "leasekv_commands_served_total").expect("a counter");
    assert_eq!(client.submit(&["CONFIG", "RESETSTAT"]), Value::ok());
    assert_eq!(info(&mut client, "total_commands_processed"), "1");
    assert_eq!(info(&mut client, "total_connections_received"), "0");
    assert_eq!(metric(address, "leasekv_commands_served_total"), Some(before + 3.0));
}

#[test]
fn memory_disk_and_format_are_shown() {
    let address = free_addresses(1)[0];
    let options = ["--http", &address.to_string(), "--max-memory", "1mb", "--disk-reserve", "1000000gb"];
    let cluster = Cluster::start(1, &options);
    let mut client = cluster.leader_client();
    // A token takes memory, but does not count towards the limit.
    assert_eq!(client.submit(&["ONCE", "a token", "DEL", "a"]), Value::Integer(0));
    for (name, line, expected) in [
        ("leasekv_keys_bytes", "used_memory", 0),
        ("leasekv_max_memory_bytes", "maxmemory", 1 << 20),
        ("leasekv_disk_short", "disk_short", 1),
        ("leasekv_data_format", "data_format", 11),
        ("leasekv_log_version", "log_version", 10),
        ("leasekv_voters", "voters", 1),
        ("leasekv_learners", "learners", 0),
        ("leasekv_ready", "ready", 1),
    ] {
        assert_eq!(metric(address, name), Some(f64::from(expected)), "{name}");
        assert_eq!(info(&mut client, line), expected.to_string(), "{line}");
    }
    let free = metric(address, "leasekv_disk_free_bytes");
    assert!(Some(0.0) < free && free < metric(address, "leasekv_disk_needed_bytes"));
    if cfg!(target_os = "linux") {
        assert!(metric(address, "leasekv_resident_bytes") > Some(1e6));
    }
}

#[test]
fn the_leader_shows_how_far_a_follower_is_behind() {
    let mut cluster = Cluster::start(3, &[]);
    let addresses = free_addresses(3);
    let restart = |cluster: &mut Cluster, position: usize| {
        cluster.restart_with(position, &["--http", &addresses[position].to_string()]);
    };
    for position in 0..3 {
        cluster.terminate(position);
        restart(&mut cluster, position);
    }
    let follower = (cluster.leader() + 1) % 3;
    let lags = |cluster: &Cluster| {
        let name = |name| format!("{name}{{member=\"{:04}\"}}", follower + 1);
        let leader = addresses[cluster.leader()];
        LAGS.map(|it| metric(leader, &name(it)))
    };
    cluster.kill(follower);
    cluster.submit_with_retries(&["SET", "a", "1"]);
    wait_until("it lags", || lags(&cluster).iter().all(|lag| *lag > Some(0.0)).then_some(()));
    let line = info(&mut cluster.leader_client(), "follower_lag_entries");
    assert!(line.contains(&format!("{:04}=", follower + 1)), "{line}");
    restart(&mut cluster, follower);
    wait_until("it has caught up", || (lags(&cluster) == [Some(0.0); 2]).then_some(()));
}

#[test]
fn a_metric_has_the_release_as_a_label() {
    let address = free_addresses(1)[0];
    let _cluster = Cluster::start(1, &["--http", &address.to_string()]);
    let name = concat!("leasekv_build_info{version=\"", env!("CARGO_PKG_VERSION"), "\"}");
    assert_eq!(metric(address, name), Some(1.0));
}

#[test]
fn the_manual_lists_every_metric() {
    // Only a leader with followers exports all metrics.
    let mut cluster = Cluster::start(3, &[]);
    let addresses = free_addresses(3);
    for (position, address) in addresses.iter().enumerate() {
        cluster.terminate(position);
        cluster.restart_with(position, &["--http", &address.to_string()]);
    }
    let metrics = wait_until("a leader exports the lags", || {
        let metrics = http(addresses[cluster.leader()], "GET", "/metrics");
        LAGS.iter().all(|name| metrics.contains(&format!("# TYPE {name} "))).then_some(metrics)
    });
    let exported: BTreeSet<_> = metrics.lines().filter_map(|it| it.strip_prefix("# TYPE ")?.split_once(' ')).collect();

    let page = include_str!("../../../../docs/server/monitoring.md");
    let rows = page.lines().filter(|it| it.starts_with("| `leasekv_"));
    let listed: BTreeSet<_> = rows
        .map(|row| {
            let cells: Vec<_> = row.split('|').map(|cell| cell.trim_matches([' ', '`'])).collect();
            (cells[1], cells[2])
        })
        .collect();
    let missing: Vec<_> = exported.difference(&listed).collect();
    assert!(missing.is_empty(), "docs/server/monitoring.md needs rows with these names and types: {missing:?}");
    assert_eq!(listed, exported, "docs/server/monitoring.md lists a metric that no server exports");
}

#[test]
fn files_of_redis_in_the_directory_get_a_warning() {
    let mut cluster = Cluster::start(1, &[]);
    cluster.kill(0);
    assert!(!cluster.log(0).contains("is ignored"));
    fs::write(cluster.data_dir(0).join("dump.rdb"), "REDIS0010").expect("a file");
    fs::create_dir(cluster.data_dir(0).join("appendonlydir")).expect("a directory");
    cluster.restart(0);
    cluster.await_log(0, "dump.rdb is ignored");
    cluster.await_log(0, "appendonlydir is ignored");
}

/// A script that runs for well over a millisecond.
const SLOW: &str = "for i = 1, 2e6 do end return redis.call('incr', 'n')";

fn texts(value: Value) -> Vec<String> {
    value.into_list().iter().map(Value::text).collect()
}

/// Sends a request, and returns the words that the slow log then has for it.
fn logged(client: &mut Client, words: &[&str]) -> Vec<String> {
    client.submit(words);
    texts(client.submit(&["SLOWLOG", "GET", "1"]).into_list().remove(0).into_list().remove(3))
}

#[test]
fn a_slow_request_is_logged_once_at_the_member_that_has_its_client() {
    let cluster = Cluster::with_data(3, &[STANDALONE]);
    let leader = cluster.leader();
    let clients =
        [cluster.client(leader), cluster.standalone_client(leader), cluster.standalone_client((leader + 1) % 3)];
    for mut client in clients {
        client.submit(&["CONFIG", "SET", "slowlog-log-slower-than", "1000"]);
        client.submit(&["CLIENT", "SETNAME", "worker"]);
        client.submit(&["CONFIG", "RESETSTAT"]);
        client.submit(&["SLOWLOG", "RESET"]);
        client.submit(&["EVAL", SLOW, "0"]);
        let mut entries: Vec<_> =
            client.submit(&["SLOWLOG", "GET"]).into_list().into_iter().map(Value::into_list).collect();
        entries.retain(|entry| texts(entry[3].clone()) == ["EVAL", SLOW, "0"]);
        let [entry] = &entries[..] else { panic!("{entries:?}") };
        assert!(matches!(entry[1..3], [Value::Integer(1_700_000_000..), Value::Integer(1_000..)]), "{entry:?}");
        client.submit(&["CLIENT", "INFO"]).assert_contains(&format!(" addr={} ", entry[4].text()));
        assert_eq!(entry[5].text(), "worker");
        let usage = format!("calls=1,usec={},", entry[2].text());
        assert_matches!(info(&mut client, "cmdstat_eval"), it if it.starts_with(&usage));
    }
    // The leader runs all scripts.
    assert_matches!(info(&mut cluster.client(leader), "cmdstat_incr"), it if it.starts_with("calls=2,"));
}

#[test]
fn the_slow_log_cuts_requests_and_hides_passwords() {
    let cluster = Cluster::start(1, &[]);
    let client = &mut cluster.leader_client();
    client.submit(&["CONFIG", "SET", "slowlog-log-slower-than", "0"]);
    client.submit(&["SELECT", "2"]);
    let cut = format!("{}... (2 more bytes)", "v".repeat(128));
    assert_eq!(logged(client, &["SET", "k", &"v".repeat(130)]), ["SET", "k", &cut]);
    assert_eq!(logged(client, &["DEL"; 32]), ["DEL"; 32]);
    assert_eq!(logged(client, &["DEL"; 33])[30..], ["DEL", "... (2 more arguments)"]);
    assert_eq!(logged(client, &["AUTH", "default", "secret"]), ["AUTH", "(redacted)", "(redacted)"]);
    assert_eq!(logged(client, &["HELLO", "3", "AUTH", "default", "secret"])[2..], ["AUTH", "(redacted)", "(redacted)"]);
    assert_eq!(logged(client, &["CONFIG", "SET", "requirepass", "secret"])[2..], ["requirepass", "(redacted)"]);
    assert_eq!(logged(client, &["WATCH", "k"]), ["WATCH", "k"]);
    for words in [&["MULTI"][..], &["AUTH", "default", "secret"], &["INCR", "n"]] {
        client.submit(words);
    }
    assert_eq!(logged(client, &["EXEC"]), ["exec", "INCR", "n"]);
}

#[test]
fn the_latency_monitor_records_long_commands_and_commits() {
    let cluster = Cluster::start(1, &[]);
    let mut client = cluster.leader_client();
    client.submit(&["EVAL", SLOW, "0"]);
    assert_eq!(client.submit(&["LATENCY", "LATEST"]), Value::List(Vec::new()));
    client.submit(&["CONFIG", "SET", "latency-monitor-threshold", "1"]);
    client.submit(&["EVAL", SLOW, "0"]);
    let events: Vec<_> =
        client.submit(&["LATENCY", "LATEST"]).into_list().into_iter().map(|it| texts(it).remove(0)).collect();
    assert!(["command", "commit"].iter().all(|name| events.iter().any(|it| it == name)), "{events:?}");
    assert_eq!(client.submit(&["LATENCY", "HISTORY", "commit"]).into_list().len(), 1);
    client.submit(&["LATENCY", "GRAPH", "commit"]).assert_starts_with("commit - high ");
    client.submit(&["LATENCY", "DOCTOR"]).assert_contains("commit: 1 latency spikes");
    assert_eq!(client.submit(&["LATENCY", "RESET", "commit", "none"]), Value::Integer(1));
    let histogram = client.submit(&["LATENCY", "HISTOGRAM", "EVAL"]).into_list().remove(1).into_list();
    assert_eq!(histogram[..2], [Value::bulk("calls"), Value::Integer(2)]);
    assert_eq!(histogram[3].clone().into_list().last(), Some(&Value::Integer(2)));
}

#[test]
fn expired_keys_count_once_at_each_member_and_not_again_after_a_restart() {
    let mut cluster = Cluster::with_data(3, &[]);
    let mut client = cluster.leader_client();
    for number in 0..20 {
        client.submit(&["SET", &format!("brief{number}"), "v", "PX", "1"]);
        // Each trial removes the expired keys, and is undone.
        client.submit(&["EVAL", "return redis.call('incr', 'n')", "0"]);
    }
    for position in 0..3 {
        let mut observer = cluster.client(position);
        wait_until("they have expired", || info(&mut observer, "db0").contains("expires=0").then_some(()));
        wait_until("they are counted", || (info(&mut observer, "expired_keys") == "20").then_some(()));
    }
    client.submit(&["CONFIG", "RESETSTAT"]);
    assert_eq!(info(&mut client, "expired_keys"), "0");
    cluster.submit_with_retries(&["SET", "a", "1"]);
    let leader = cluster.leader();
    cluster.terminate(leader);
    cluster.restart(leader);
    let mut client = cluster.client(leader);
    wait_until("it has caught up", || (info(&mut client, "ready") == "1").then_some(()));
    assert_eq!(info(&mut client, "expired_keys"), "0");
}

#[test]
fn info_has_what_dashboards_read() {
    let cluster = Cluster::with_data(3, &[]);
    let (mut client, mut follower) = (cluster.leader_client(), cluster.client((cluster.leader() + 1) % 3));
    client.submit(&["SET", "large", &"v".repeat(3 << 20)]);
    client.submit(&["GET", "large"]);
    client.submit(&["DEL", "large"]);
    assert_eq!(info(&mut client, "used_memory_peak_human"), "3.00M");
    for name in ["total_net_input_bytes", "total_net_output_bytes"] {
        assert_eq!(info(&mut client, name).parse::<u64>().map(|bytes| bytes >> 20), Ok(3), "{name}");
    }
    for name in ["uptime_in_days", "evicted_keys", "rejected_connections", "rdb_bgsave_in_progress"] {
        assert_eq!(info(&mut client, name), "0");
    }
    assert_matches!(info(&mut client, "slave1"), it if it.starts_with("ip=127."));
    assert_matches!(info(&mut client, "latency_percentiles_usec_get"), it if it.starts_with("p50="));
    let usual = client.submit(&["INFO"]).text();
    assert!(usual.contains("# Errorstats") && usual.contains("# CPU") && !usual.contains("cmdstat_"), "{usual}");
    follower.submit(&["CONFIG", "RESETSTAT"]);
    follower.submit(&["GET", "a"]);
    assert_eq!(info(&mut follower, "cmdstat_get"), "calls=0,usec=0,usec_per_call=0.00,rejected_calls=1,failed_calls=0");
    assert_eq!(info(&mut follower, "errorstat_MOVED"), "count=1");
}

#[test]
fn every_command_with_subcommands_lists_them_in_its_help() {
    let cluster = Cluster::start(1, &[]);
    let mut client = cluster.leader_client();
    for name in texts(client.submit(&["COMMAND", "LIST"])) {
        if let Some((command, subcommand)) = name.to_uppercase().split_once('|') {
            let help = client.submit(&[command, "HELP"]);
            let script = format!("return redis.call('{command}', 'help')");
            assert_eq!(client.submit(&["EVAL", &script, "0"]), help);
            let lines = texts(help);
            assert!(lines[0].starts_with(&format!("{command} <subcommand> ")), "{lines:?}");
            assert!(lines.iter().any(|line| line.split(' ').next() == Some(subcommand)), "{name}");
        }
    }
}
