//! Tests of clusters in which some members run the previous release, and others the current build.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use crate::client::Value;
use crate::cluster::{Addresses, Cluster, wait_until};

/// The Git commit of the previous release.
const PREVIOUS_RELEASE: &str = "3f83848";
/// The message that a server prints when it upgrades the log format. From then on, the previous release cannot read the
/// data.
const FORMAT_UPGRADED: &str = "the log's contents have version 5";

/// Returns the path of the previous release's server binary. Builds it from the Git history if it is missing.
fn previous_release() -> PathBuf {
    let repository = Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/.."));
    let directory = repository
        .join("target")
        .join(format!("release-{PREVIOUS_RELEASE}"));
    let program = directory.join("target/debug/leasekv-server");
    if program.exists() {
        return program;
    }
    fs::create_dir_all(&directory).expect("a directory");
    let mut archive = Command::new("git")
        .args(["archive", PREVIOUS_RELEASE])
        .current_dir(repository)
        .stdout(Stdio::piped())
        .spawn()
        .expect("git");
    let unpacked = Command::new("tar")
        .arg("x")
        .current_dir(&directory)
        .stdin(archive.stdout.take().expect("a pipe"))
        .status();
    assert!(unpacked.expect("tar").success());
    assert!(archive.wait().expect("git").success());
    let built = Command::new(env!("CARGO"))
        .args(["build", "--no-default-features", "--features", "server"])
        .args(["--bin", "leasekv-server"])
        .env("CARGO_TARGET_DIR", directory.join("target"))
        .current_dir(&directory)
        .status();
    assert!(built.expect("cargo").success());
    program
}

/// Selects the binary for servers started from now on: the previous release if `is_previous`, else the current build.
fn select_binary(cluster: &mut Cluster, is_previous: bool) {
    let program = previous_release();
    let program = program.to_str().expect("a plain name");
    let instead = format!("shift; set -- '{program}' \"$@\"; ");
    cluster.set_shell_prelude(if is_previous { &instead } else { "" });
}

/// Creates a cluster of three members that run the previous release, starting from empty directories.
fn old_cluster() -> Cluster {
    let mut cluster = Cluster::launch(3, &[], None);
    for position in 0..3 {
        cluster.kill(position);
        fs::remove_dir_all(cluster.data_dir(position)).expect("a directory");
    }
    select_binary(&mut cluster, true);
    (0..3).for_each(|position| cluster.spawn(position, &[]));
    cluster.leader();
    cluster
}

/// Restarts a member on the previous release if `is_previous`, else on the current build. Waits until the member has
/// caught up with the leader.
fn restart_on_binary(cluster: &mut Cluster, position: usize, is_previous: bool) {
    assert!(cluster.terminate(position).success());
    select_binary(cluster, is_previous);
    cluster.restart(position);
    cluster.leader();
    let key = format!("replaced-{position}-{is_previous}");
    let value = cluster.log(position).len().to_string();
    cluster.submit_with_retries(&["SET", &key, &value]);
    let mut client = cluster.client(position);
    client.submit(&["READONLY"]);
    wait_until("it has caught up", || {
        (client.submit(&["GET", &key]) == Value::bulk(&value)).then_some(())
    });
}

/// Appends numbers to a list until `is_over` is set, and returns the acknowledged ones.
fn push(addresses: &Addresses, is_over: &AtomicBool, count: &AtomicU64) -> BTreeSet<String> {
    let (mut connection, mut acknowledged) = (None, BTreeSet::new());
    while !is_over.load(Ordering::Relaxed) {
        let number = count.fetch_add(1, Ordering::Relaxed).to_string();
        addresses.submit_with_retries(&mut connection, &["RPUSH", "all", &number]);
        acknowledged.insert(number);
    }
    acknowledged
}

#[test]
#[ignore = "builds the last release, which takes minutes: cargo test --test server upgrading -- --ignored"]
fn members_are_upgraded_one_by_one_and_back_until_the_last_one_is_new() {
    let mut cluster = old_cluster();
    let addresses = cluster.addresses();
    let (is_over, count) = (AtomicBool::new(false), AtomicU64::new(0));
    let acknowledged = std::thread::scope(|scope| {
        let clients = [(); 4].map(|()| scope.spawn(|| push(&addresses, &is_over, &count)));
        let faults = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
            // Two members are upgraded, and then downgraded again.
            for (position, is_previous) in [(0, false), (1, false), (1, true), (0, true)] {
                restart_on_binary(&mut cluster, position, is_previous);
                // Even an upgraded leader must refuse INCRBYFLOAT, because the members on the previous release could
                // not apply it.
                let reply = cluster
                    .leader_client()
                    .submit(&["INCRBYFLOAT", "sum", "0.5"]);
                assert!(matches!(reply, Value::Error(_)), "{reply:?}");
            }
            (0..3).for_each(|position| assert!(!cluster.log(position).contains(FORMAT_UPGRADED)));
            (0..3).for_each(|position| restart_on_binary(&mut cluster, position, false));
            for position in 0..3 {
                wait_until("the log switches", || {
                    cluster
                        .log(position)
                        .contains(FORMAT_UPGRADED)
                        .then_some(())
                });
            }
            let sum = cluster.submit_with_retries(&["INCRBYFLOAT", "sum", "0.5"]);
            assert_eq!(sum, Value::bulk("0.5"));
            (0..3).for_each(|position| restart_on_binary(&mut cluster, position, false));
        }));
        is_over.store(true, Ordering::Relaxed);
        let all = clients.map(|client| client.join().expect("it works"));
        if let Err(panic) = faults {
            std::panic::resume_unwind(panic);
        }
        all.into_iter().flatten().collect::<BTreeSet<String>>()
    });
    let Value::List(there) = cluster.submit_with_retries(&["LRANGE", "all", "0", "-1"]) else {
        panic!("expected a list");
    };
    let there: BTreeSet<String> = there.iter().map(Value::text).collect();
    let lost: Vec<&String> = acknowledged.difference(&there).collect();
    assert!(
        acknowledged.len() > 100 && lost.is_empty(),
        "lost: {lost:?}"
    );

    // The log format has been upgraded, so the previous release must refuse to start, and say why.
    assert!(cluster.terminate(0).success());
    select_binary(&mut cluster, true);
    cluster.spawn(0, &[]);
    assert_eq!(cluster.await_exit(0).code(), Some(2));
    let log = cluster.log(0);
    let last = log.lines().last().unwrap_or_default();
    assert!(last.contains("format 5"), "{last}");
}
