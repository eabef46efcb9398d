//! Tests of a member that has lost contact with the others, while its clients still reach it.

use rustix::process::Signal;

use crate::client::{Client, Value, assert_matches};
use crate::cluster::{Cluster, wait_until};

fn subscriber(cluster: &Cluster, position: usize) -> Client {
    let mut client = cluster.client(position);
    client.submit(&["SUBSCRIBE", "news"]);
    client
}

/// Freezes all members but one. Their connections stay open, as behind a firewall that drops packets.
fn signal_others(cluster: &Cluster, own: usize, signal: Signal) {
    let others = (0..3).filter(|&position| position != own);
    others.for_each(|position| cluster.signal(position, signal));
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn a_leader_that_is_cut_off_closes_its_clients_and_stops_claiming_to_lead() {
    let cluster = Cluster::with_data(3, &[]);
    let leader = cluster.leader();
    let [mut idle, mut observer] = [(); 2].map(|()| cluster.client(leader));
    assert_eq!(idle.submit(&["GET", "first"]), Value::bulk("kept"));
    let mut subscriber = subscriber(&cluster, leader);
    signal_others(&cluster, leader, Signal::STOP);
    assert!(idle.is_closed() && subscriber.is_closed());

    let info = observer.submit(&["INFO", "replication"]).text();
    assert!(info.contains("role:slave") && info.contains("master_link_status:down"), "{info}");
    let down = info.lines().find_map(|line| line.strip_prefix("master_link_down_since_seconds:")?.parse::<u64>().ok());
    assert!(down.is_some() && info.contains("master_last_io_seconds_ago:-1"), "{info}");
    assert_matches!(observer.submit(&["ROLE"]), Value::List(role) if role[0] == Value::bulk("slave"));
    assert_matches!(observer.submit(&["HELLO"]), Value::List(all) if all.contains(&Value::bulk("replica")));
    observer.submit(&["CLUSTER", "NODES"]).assert_contains("myself,master,fail");
    observer.submit(&["CLUSTER", "SLOTS"]).assert_starts_with("CLUSTERDOWN");

    signal_others(&cluster, leader, Signal::CONT);
    assert_eq!(cluster.submit_with_retries(&["GET", "first"]), Value::bulk("kept"));
}

#[test]
fn a_follower_that_is_cut_off_closes_its_subscribers_until_it_is_back() {
    let cluster = Cluster::with_data(3, &[]);
    let follower = (cluster.leader() + 1) % 3;
    let mut early = subscriber(&cluster, follower);
    signal_others(&cluster, follower, Signal::STOP);
    assert!(early.is_closed());
    assert!(subscriber(&cluster, follower).is_closed());

    signal_others(&cluster, follower, Signal::CONT);
    wait_until("a subscriber gets a message", || {
        let mut late = subscriber(&cluster, follower);
        cluster.submit_with_retries(&["PUBLISH", "news", "back"]);
        late.read().ok()
    });
}
