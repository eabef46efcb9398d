//! The first start of a server logs no warning, although it waits for others.

use std::ops::Range;

use crate::addresses::free_addresses;
use crate::cluster::{Cluster, STANDALONE};

/// Waits until these servers are ready, and checks their logs.
fn assert_quiet(cluster: &Cluster, positions: Range<usize>) {
    for position in positions.clone() {
        cluster.await_log(position, "] ready: ");
        cluster.await_log(position, "contents have version 8");
    }
    for position in positions {
        let log = cluster.log(position);
        // The tests may run in a container with a memory limit.
        assert_eq!(
            log.lines()
                .find(|line| line.contains("WARN") && !line.contains("set --max-memory") || line.contains("release")),
            None
        );
    }
}

#[test]
fn a_single_server_and_those_that_join_it_start_quietly() {
    let mut cluster = Cluster::start(1, &[STANDALONE]);
    assert_quiet(&cluster, 0..1);
    for _ in 0..2 {
        cluster.grow(&[]);
    }
    assert_quiet(&cluster, 1..3);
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
