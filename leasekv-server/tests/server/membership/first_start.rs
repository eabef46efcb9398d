//! The first start of a server logs no warning, although it waits for others.

use crate::addresses::free_addresses;
use crate::cluster::{Cluster, STANDALONE};

/// Waits until all servers are ready, and checks their logs. `--members` avoids the warnings about founders and
/// unsafe options.
fn assert_quiet(cluster: &Cluster) {
    for position in cluster.running() {
        cluster.await_log(position, "] ready: ");
        cluster.await_log(position, "contents have version 8");
    }
    for position in cluster.running() {
        let log = cluster.log(position);
        let mut lines =
            log.lines().filter(|line| !line.contains("was founded without") && !line.contains("could bootstrap"));
        // The tests may run in a container with a memory limit.
        assert_eq!(
            lines.find(|line| line.contains("WARN") && !line.contains("set --max-memory") || line.contains("release")),
            None
        );
    }
}

#[test]
fn a_single_server_and_those_that_join_it_start_quietly() {
    let mut cluster = Cluster::start(1, &[STANDALONE]);
    assert_quiet(&cluster);
    for _ in 0..2 {
        let new = cluster.join();
        cluster.run_member(&format!("add {}", cluster.address(new)));
    }
    assert_quiet(&cluster);
}

#[test]
fn peers_start_quietly_one_after_the_other() {
    let (mut cluster, addresses) = (Cluster::launch(0, &[STANDALONE], None), free_addresses(3));
    cluster.set_peers(&addresses);
    for (address, sign) in addresses.into_iter().zip(["no link to member 0003", "] ready: ", "] ready: "]) {
        let position = cluster.add(address);
        cluster.restart(position);
        cluster.await_log(position, sign);
    }
    assert_quiet(&cluster);
}

#[test]
fn listed_members_start_quietly_one_after_the_other() {
    let mut cluster = Cluster::listed(&[]);
    for (position, sign) in ["cannot be reached", "cannot be reached", "] ready: "].into_iter().enumerate() {
        cluster.restart(position);
        cluster.await_log(position, sign);
    }
    assert_quiet(&cluster);
    assert!(cluster.running().all(|position| !cluster.log(position).contains("was founded without")));
    assert!(cluster.running().all(|position| !cluster.log(position).contains("could bootstrap")));
    cluster.kill(2);
    cluster.await_log(0, "WARN ] no link to member 0003");
}
