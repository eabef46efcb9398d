//! Tests of `member transfer` and `SENTINEL FAILOVER`.

use rustix::process::Signal;

use crate::client::Value;
use crate::cluster::{Cluster, wait_until};

const FAILOVER: &[&str] = &["SENTINEL", "FAILOVER", "mymaster"];

#[test]
fn the_leader_moves_to_the_named_member_or_to_any_other() {
    let cluster = Cluster::with_data(3, &[]);
    for to in [0, 1, 1, 2, 0] {
        let text = cluster.run_member(&format!("transfer {}", to + 1));
        assert!(text.contains(&format!("member 000{} leads", to + 1)), "{text}");
        cluster.assert_works();
        assert_eq!(cluster.leader(), to);
    }
    cluster.run_member("transfer");
    cluster.assert_works();
    assert_ne!(cluster.leader(), 0);
}

#[test]
fn every_member_takes_a_failover() {
    let cluster = Cluster::with_data(3, &[]);
    for step in 0..3 {
        let before = cluster.leader();
        let mut client = cluster.client((before + step) % 3);
        assert_eq!(client.submit(FAILOVER), Value::ok());
        wait_until("another member leads", || (cluster.leader() != before).then_some(()));
        cluster.assert_works();
    }
    let unknown = cluster.client(0).submit(&["SENTINEL", "FAILOVER", "other"]);
    assert_eq!(unknown.text(), "ERR No such master with that name");
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn only_a_voter_that_responds_can_take_over() {
    let mut cluster = Cluster::with_data(1, &[]);
    cluster.assert_member_fails("transfer", 1, "the only one with a vote");
    cluster.client(0).submit(FAILOVER).assert_starts_with("NOGOODSLAVE ");
    (0..2).for_each(|_| _ = cluster.grow(&[]));
    cluster.join();
    cluster.assert_member_fails("transfer 4", 1, "is a learner");
    cluster.assert_member_fails("transfer 9", 1, "there is no member 0009");
    cluster.assert_member_fails("replace 4 3", 1, "is not new");
    cluster.run_member("transfer 1");
    cluster.signal(2, Signal::STOP);
    cluster.assert_member_fails("transfer 3", 1, "does not respond");
    assert_eq!(cluster.submit_with_retries(&["SET", "a", "1"]), Value::ok());
}
