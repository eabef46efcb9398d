//! The first start of a server logs no warning, although it waits for others.

use std::ops::Range;

use crate::addresses::free_addresses;
use crate::cluster::{Cluster, STANDALONE};

/// Waits until these servers are ready, and checks their logs.
fn assert_quiet(cluster: &Cluster, positions: Range<usize>) {
    for position in positions.clone() {
        cluster.await_log(position, "] ready: ");
        cluster.await_log(position, "contents have version 10");
    }
    positions.for_each(|position| assert_no_warning(cluster, position));
}

fn assert_no_warning(cluster: &Cluster, position: usize) {
    // The tests may run in a container with a memory limit.
    let is_warning = |line: &&str| {
        line.contains("WARN") && !line.contains("set --max-memory")
            || ["release", "recover", "lost"].iter().any(|it| line.contains(it))
    };
    assert_eq!(cluster.log(position).lines().find(is_warning), None);
}

#[test]
fn a_single_server_and_those_that_join_it_start_quietly() {
    let mut cluster = Cluster::start(1, &[STANDALONE]);
    assert_quiet(&cluster, 0..1);
    // The first server restarts before it can give a vote, which its learner rightly warns of.
    let learner = cluster.join();
    cluster.await_log(learner, "linked to member 0001");
    cluster.await_log(learner, "contents have version");
    assert_no_warning(&cluster, learner);
    cluster.list_learners(&[]);
    cluster.run_member(&format!("add {}", cluster.address(learner)));
    cluster.grow(&[]);
    assert_quiet(&cluster, 2..3);
}

#[test]
fn peers_start_quietly_one_after_the_other() {
    let (mut cluster, addresses) = (Cluster::launch(0, &[STANDALONE], None), free_addresses(3));
    cluster.set_peers(&addresses);
    for (address, sign) in addresses.into_iter().zip(["no link to member 0003", "no link to member 0003", "] ready: "])
    {
        let position = cluster.add(address);
        cluster.restart(position);
        cluster.await_log(position, sign);
    }
    assert_quiet(&cluster, 0..3);
}

/// Starts an empty server that finds only one member with data, as a slow founder may.
fn start_beside_a_minority() -> Cluster {
    let (mut cluster, addresses) = (Cluster::launch(0, &[], None), free_addresses(3));
    cluster.set_members(&addresses);
    addresses.into_iter().for_each(|address| _ = cluster.add(address));
    (0..3).for_each(|position| cluster.restart(position));
    (0..3).for_each(|position| cluster.await_latest_format(position));
    (0..3).for_each(|position| cluster.kill(position));
    cluster.wipe(2);
    cluster.restart(0);
    cluster.restart(2);
    cluster
}

#[test]
fn an_empty_server_first_says_only_whom_it_waits_for() {
    let cluster = start_beside_a_minority();
    cluster.await_log(2, &format!("waits to join the cluster at {}", cluster.address(0)));
    assert!(!cluster.log(2).contains("recover"), "{}", cluster.log(2));
}

#[test]
#[ignore = "slow"]
fn an_empty_server_advises_a_recovery_after_a_minute() {
    let cluster = start_beside_a_minority();
    std::thread::sleep(std::time::Duration::from_secs(60));
    cluster.await_log(2, "run `leasekv-server member recover`");
}

#[test]
fn listed_members_start_quietly_one_after_the_other() {
    let mut cluster = Cluster::listed(&[]);
    for (position, sign) in ["cannot be reached", "cannot be reached", "] ready: "].into_iter().enumerate() {
        cluster.restart(position);
        cluster.await_log(position, sign);
    }
    assert_quiet(&cluster, 0..3);
    cluster.kill(2);
    cluster.await_log(0, "WARN ] no link to member 0003");
}
