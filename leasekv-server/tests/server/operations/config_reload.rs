//! Tests of SIGHUP with a changed config file.

use std::fs;

use rustix::process::Signal;
use tempfile::NamedTempFile;

use super::status::status;
use crate::client::Value;
use crate::cluster::{Cluster, wait_until};
use crate::operator::run_with_status;

/// Starts servers that share a config file.
fn start(count: usize, config: &str, options: &[&str]) -> (Cluster, NamedTempFile) {
    let file = NamedTempFile::new().expect("a file");
    fs::write(&file, config).expect("a file");
    (Cluster::with_data(count, &[&["--config", &file.path().to_string_lossy()], options].concat()), file)
}

/// Changes the file, sends SIGHUP to all servers, and waits until each has logged `text`.
#[track_caller]
fn reload(cluster: &Cluster, file: &NamedTempFile, config: &str, text: &str) {
    fs::write(file, config).expect("a file");
    for position in cluster.running() {
        let count = || cluster.log(position).matches(text).count();
        let before = count();
        cluster.signal(position, Signal::HUP);
        wait_until(text, || (count() > before).then_some(()));
    }
}

fn max_memory(cluster: &Cluster) -> String {
    let mut client = cluster.client(0);
    let bytes = client.submit(&["CONFIG", "GET", "maxmemory"]).into_list()[1].text();
    client.submit(&["INFO", "memory"]).assert_contains(&format!("\nmaxmemory:{bytes}\r"));
    bytes
}

#[test]
fn full_memory_is_cured_without_a_restart() {
    let (cluster, file) = start(3, "max-memory = 100kb\n", &[]);
    let (mut client, value) = (cluster.leader_client(), "x".repeat(110_000));
    assert_eq!(client.submit(&["SET", "a", &value]), Value::ok());
    client.submit(&["SET", "b", &value]).assert_starts_with("OOM ");
    client
        .submit(&["CONFIG", "SET", "maxmemory", "1mb"])
        .assert_contains("config file of each server, and send it SIGHUP");

    reload(&cluster, &file, "max-memory = 1mb\n", "SIGHUP: max-memory is now 1048576 bytes");
    assert_eq!(client.submit(&["SET", "b", &value]), Value::ok());
    reload(&cluster, &file, "max-memory = 100kb\n", "SIGHUP: max-memory is now 102400 bytes");
    client.submit(&["SET", "c", &value]).assert_starts_with("OOM ");
    assert_eq!(client.submit(&["EXISTS", "a", "b"]), Value::Integer(2));
}

#[test]
fn zero_means_no_limit_and_a_removed_line_the_default() {
    let (cluster, file) = start(1, "", &[]);
    reload(&cluster, &file, "max-memory = 0\n", "max-memory is now unlimited");
    assert_eq!(max_memory(&cluster), "0");
    reload(&cluster, &file, "max-memory = 5mb\n", "max-memory is now 5242880 bytes");
    assert_eq!(max_memory(&cluster), "5242880");
    reload(&cluster, &file, "", " bytes (the default)");
    assert!(max_memory(&cluster).parse::<u64>().expect("a number") > 5 << 20);
    reload(&cluster, &file, "# a comment\n", "the config file has no change to apply");
}

#[test]
fn the_log_names_the_changes_that_have_no_effect() {
    let (cluster, file) = start(1, "max-memory = 1mb\n", &["--max-memory", "2mb"]);
    let config = "max-memory = 3mb\nrefuse-flush = yes\nmax-clients = 5\n";
    reload(&cluster, &file, config, "the command line overrides these changes in the config file: max-memory\n");
    cluster.await_log(0, "these changes in the config file need a restart: max-clients, refuse-flush\n");
    assert_eq!(max_memory(&cluster), "2097152");
}

#[test]
fn a_file_with_a_mistake_changes_nothing_and_forbids_a_stop_until_it_is_corrected() {
    let (cluster, file) = start(1, "max-memory = 1mb\n", &[]);
    let may_stop = |timeout| status(&format!("--may-stop --at {} --timeout {timeout}", cluster.address(0)));
    reload(&cluster, &file, "max-memory = 2mb\nreads = quick\n", ":2: reads quick: expected lease or quorum");
    reload(&cluster, &file, "max-memory = 2\n", ":1: max-memory 2: expected a unit");
    assert_eq!(max_memory(&cluster), "1048576");
    let text = wait_until("it answers", || {
        Some(run_with_status(&mut may_stop(1), 1)).filter(|text| !text.contains("no server answers"))
    });
    assert!(text.contains(&format!("must not stop: member 0001 could not reload {}", file.path().display())), "{text}");
    reload(&cluster, &file, "max-memory = 2mb\n", "max-memory is now 2097152 bytes");
    assert!(run_with_status(&mut may_stop(60), 0).contains("all clients pause until member 0001 is back"));
}

#[test]
fn reload_on_change_leaves_the_config_file_alone() {
    let password = NamedTempFile::new().expect("a file");
    fs::write(&password, "first").expect("a file");
    let option = format!("--standalone-password-file={}", password.path().display());
    let options = ["--reload-on-change", "--insecure", "--listen-standalone", &option];
    let (cluster, file) = start(1, "max-memory = 10mb\n", &options);
    fs::write(&file, "max-memory = 1mb").expect("a file");
    fs::write(&password, "second").expect("a file");
    cluster.await_log(0, "file change: number of passwords");
    fs::write(&password, "third\nfourth").expect("a file");
    cluster.await_log(0, "file change: keeping the previous passwords");
    assert_eq!(max_memory(&cluster), "10485760");
}
