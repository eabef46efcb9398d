//! Tests of the log on stderr: its level, and a reader that has stopped.

use std::fs::File;
use std::io::{BufRead, BufReader};

use crate::addresses::free_addresses;
use crate::child;
use crate::client::Value;
use crate::clients::reserved_connections::metric;
use crate::cluster::Cluster;

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn a_server_whose_log_is_not_read_goes_on_and_counts_the_dropped_lines() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("log");
    assert!(child::command("mkfifo").arg(&path).status().expect("mkfifo").success());
    let pipe = File::options().read(true).write(true).open(&path).expect("a pipe");
    let (addresses, mut cluster) = (free_addresses(2), Cluster::launch(0, &[], None));
    cluster.add(addresses[0]);
    cluster.set_shell_prelude(&format!("exec 2>'{}'; ", path.display()));
    cluster.restart_with(0, &["--http", &addresses[1].to_string()]);
    let dropped = || metric(addresses[1], "leasekv_log_lines_dropped_total");
    let overflow = |cluster: &Cluster| {
        let before = dropped();
        while dropped() == before {
            for _ in 0..100 {
                // A member with an unknown version of the protocol is refused, with a line in the log.
                let mut member = cluster.client(0);
                member.send(b"\0leasekv\xff\0\0\0").expect("it is open");
                assert!(!member.is_closed(), "it gets the reason");
            }
        }
    };
    overflow(&cluster);
    assert_eq!(cluster.submit_with_retries(&["SET", "a", "1"]), Value::ok());

    let mut lines = BufReader::new(&pipe).lines().map(|line| line.expect("a line"));
    let count = lines.find_map(|line| line.split_once("lines dropped from the log: ")?.1.parse::<f64>().ok());
    assert!(count.is_some_and(|count| 0.0 < count && count <= dropped()));

    overflow(&cluster);
    assert!(cluster.terminate(0).success());
}

#[test]
fn an_unknown_level_gets_a_warning_and_the_usual_log() {
    let mut cluster = Cluster::launch(0, &[], None);
    for level in ["warning", "notice", "", "leasekv::server=debug"] {
        let position = cluster.add(free_addresses(1)[0]);
        cluster.set_shell_prelude(&format!("export RUST_LOG={level}; "));
        cluster.restart(position);
        cluster.await_log(position, "listening on");
        cluster.await_log(position, &format!("RUST_LOG={level:?}: expected"));
    }
}

#[test]
fn a_level_for_the_server_covers_scripts_and_the_audit() {
    let mut cluster = Cluster::launch(0, &[], None);
    cluster.add(free_addresses(1)[0]);
    cluster.set_shell_prelude("export RUST_LOG=leasekv_server=info; ");
    cluster.restart(0);
    cluster.submit_with_retries(&["EVAL", "redis.log(redis.LOG_NOTICE, 'hello')", "0"]);
    cluster.await_log(0, "script: hello");
    cluster.submit_with_retries(&["FLUSHALL"]);
    cluster.await_log(0, "has sent FLUSHALL");
}

#[test]
fn the_times_in_the_log_have_milliseconds() {
    let cluster = Cluster::start(1, &[]);
    cluster.await_log(0, "listening on");
    let log = cluster.log(0);
    let time = log.split(' ').next().expect("a line").replace(|it: char| it.is_ascii_digit(), "0");
    assert_eq!(time, "[0000-00-00T00:00:00.000Z");
}
