//! Tests of what `INFO`, `/metrics` and the log tell an operator.

use std::fs;
use std::net::SocketAddr;

use crate::addresses::free_addresses;
use crate::client::{Client, Value};
use crate::cluster::{Cluster, wait_until};
use crate::operating::http;

/// The metrics that have a value for each follower.
pub(crate) const LAGS: [&str; 2] = ["leasekv_follower_lag_entries", "leasekv_follower_lag_seconds"];

fn metric(address: SocketAddr, name: &str) -> Option<f64> {
    let page = http(address, "GET", "/metrics");
    let value = page.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '))?;
    Some(value.parse().expect("a number"))
}

fn info(client: &mut Client, name: &str) -> String {
    let text = client.submit(&["INFO"]).text();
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
        ("leasekv_data_format", "data_format", 6),
        ("leasekv_log_version", "log_version", 5),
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
fn files_of_redis_in_the_directory_get_a_warning() {
    let mut cluster = Cluster::start(1, &[]);
    cluster.kill(0);
    assert!(!cluster.log(0).contains("is ignored"));
    fs::write(cluster.data_dir(0).join("dump.rdb"), "REDIS0010").expect("a file");
    fs::create_dir(cluster.data_dir(0).join("appendonlydir")).expect("a directory");
    cluster.restart(0);
    let log = cluster.log(0);
    assert!(log.contains("dump.rdb is ignored") && log.contains("appendonlydir is ignored"), "{log}");
}
