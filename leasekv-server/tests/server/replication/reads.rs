//! Tests that a read sees every acknowledged write: by default whatever the clocks do, and with `--reads lease`.

use std::path::Path;

use rustix::process::Signal;

use super::links::{await_links, start_behind_proxies, write_to_all};
use crate::client::{Value, request};
use crate::cluster::{Cluster, STANDALONE, wait_until};
use crate::pauses::pausable_clock;
use crate::proxy::Proxy;

/// Starts three members whose clocks can be paused by files in `pauses`.
fn with_pausable_clocks(options: &[&str], pauses: &Path) -> (Cluster, Vec<Proxy>) {
    let mut cluster = Cluster::launch(0, options, None);
    cluster.set_shell_prelude(&pausable_clock(pauses));
    start_behind_proxies(cluster)
}

/// Pauses the leader with its clock, right after a write has renewed its lease, and lets its successor overwrite the key.
/// A read then reaches the old leader before any message of its peers. Returns whether it gets the old value.
fn is_stale_after_a_pause(cluster: &Cluster, proxies: &[Proxy], pauses: &Path) -> bool {
    let (leader, mut reader) = wait_until("a leader takes a write", || {
        let leader = cluster.leader();
        let mut client = cluster.client(leader);
        (client.try_submit(&["SET", "k", "old"]).ok()? == Value::ok()).then_some((leader, client))
    });
    cluster.freeze(leader);
    proxies[leader].stall(true);
    wait_until("a successor takes a write", || {
        let mut others = [1, 2].map(|step| cluster.client((leader + step) % 3)).into_iter();
        others.any(|mut it| it.try_submit(&["SET", "k", "new"]).is_ok_and(|reply| reply == Value::ok())).then_some(())
    });

    reader.send(&[request(&["PING"]), request(&["GET", "k"])].concat()).expect("the connection is open");
    cluster.omit_freeze_from_clock(leader, pauses);
    cluster.signal(leader, Signal::CONT);
    // Once the first request has its reply, the read has arrived. A former leader may also close the connection.
    let has_read = reader.read().is_ok();
    proxies[leader].stall(false);
    let is_stale = has_read && reader.read().is_ok_and(|reply| reply == Value::bulk("old"));

    await_links(proxies);
    write_to_all(cluster, &format!("after the pause of {leader}"));
    assert_eq!(cluster.submit_with_retries(&["GET", "k"]), Value::bulk("new"));
    is_stale
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn a_leader_that_was_paused_with_its_clock_answers_no_stale_read() {
    let pauses = tempfile::tempdir().expect("a directory");
    let (cluster, proxies) = with_pausable_clocks(&[], pauses.path());
    for _ in 0..3 {
        assert!(!is_stale_after_a_pause(&cluster, &proxies, pauses.path()));
    }
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn such_a_pause_makes_a_lease_read_stale() {
    let pauses = tempfile::tempdir().expect("a directory");
    let (cluster, proxies) = with_pausable_clocks(&["--reads", "lease"], pauses.path());
    // On a busy machine, the lease can end before the pause begins.
    assert!((0..20).any(|_| is_stale_after_a_pause(&cluster, &proxies, pauses.path())));
}

#[test]
fn all_members_serve_reads_by_either_method_while_one_is_down() {
    for (options, method) in [(&[STANDALONE][..], "quorum"), (&[STANDALONE, "--reads", "lease"], "lease")] {
        let mut cluster = Cluster::start(3, options);
        for is_one_down in [false, true] {
            if is_one_down {
                cluster.kill((cluster.leader() + 1) % 3);
            }
            for position in cluster.running() {
                let (mut client, value) = (cluster.standalone_client(position), format!("{position} {is_one_down}"));
                cluster.submit_with_retries(&["SET", "k", &value]);
                assert_eq!(client.submit(&["GET", "k"]), Value::bulk(&value));
                client.submit(&["INFO"]).assert_contains(&format!("\nreads:{method}\r"));
            }
        }
    }
}
