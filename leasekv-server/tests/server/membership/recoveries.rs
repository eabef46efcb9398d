//! Tests of how `member recover` deals with former members.

use crate::cluster::Cluster;
use crate::operator::{member_command, run_with_status};

#[test]
fn former_members_still_end_after_three_more_recoveries() {
    let mut cluster = Cluster::with_data(3, &[]);
    cluster.set_members(&[]);
    let mut learners = Vec::new();
    for _ in 0..4 {
        Vec::from_iter(cluster.running()).into_iter().for_each(|position| cluster.kill(position));
        let mut recover = member_command(&format!("recover --listen {}", cluster.address(2)));
        run_with_status(recover.arg("--data").arg(cluster.data_dir(2)), 0);
        cluster.restart(2);
        let learner = cluster.join();
        cluster.await_value(learner, "first", "kept");
        // An orderly stop stores what it has received.
        cluster.terminate(learner);
        learners.push(learner);
    }
    for &former in [0, 1].iter().chain(&learners[..3]) {
        cluster.spawn(former, &[]);
        cluster.assert_leaves(former);
    }
}

#[test]
fn a_name_that_no_longer_resolves_does_not_prevent_a_recovery() {
    let mut cluster = Cluster::with_data(2, &[]);
    (0..2).for_each(|position| cluster.kill(position));
    // The label is too long for DNS, so no name server is asked.
    let peers = format!("1={},2={}.invalid:7001", cluster.address(0), "x".repeat(64));
    run_with_status(member_command("recover").args(["--peers", &peers, "--data"]).arg(cluster.data_dir(0)), 0);
}
