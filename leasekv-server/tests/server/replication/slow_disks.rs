//! Tests of elections and writes on disks whose syncs are slow, or hang.

use std::fs;
use std::net::{SocketAddr, TcpStream};
use std::time::Instant;

use crate::addresses::free_addresses;
use crate::client::{Value, request};
use crate::cluster::{Cluster, STANDALONE, wait_until};
use crate::operations::probes_and_signals::http;
use crate::stalls::Stalls;

fn survives_its_leader(sync_ms: u32) {
    let mut cluster = Cluster::launch(3, &[], None);
    (0..3).for_each(|position| cluster.kill(position));
    cluster.delay_syncs(sync_ms);
    (0..3).for_each(|position| cluster.restart(position));
    assert_eq!(cluster.submit_with_retries(&["SET", "before", "1"]), Value::ok());
    let leader = cluster.leader();
    cluster.kill(leader);
    let killed_at = Instant::now();
    assert_eq!(cluster.submit_with_retries(&["SET", "after", "2"]), Value::ok());
    println!("syncs of {sync_ms} ms: a write after {:?}", killed_at.elapsed());
    assert_eq!(cluster.submit_with_retries(&["GET", "before"]), Value::bulk("1"));
}

#[test]
fn a_cluster_survives_its_leader_with_syncs_of_100_ms() {
    survives_its_leader(100);
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn a_cluster_survives_its_leader_with_syncs_of_a_second() {
    survives_its_leader(1_000);
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn a_follower_that_stores_a_long_snapshot_is_catching_up_and_its_disk_does_not_hang() {
    let mut cluster = Cluster::with_data(3, &[]);
    let follower = (cluster.leader() + 1) % 3;
    cluster.kill(follower);
    // The snapshot takes eight syncs, and the leader drops the log before it.
    for number in 0..96 {
        cluster.submit_with_retries(&["SET", &format!("large{}", number % 32), &"x".repeat(1 << 20)]);
    }
    cluster.submit_with_retries(&["SET", "last", "1"]);
    cluster.delay_syncs(800);
    cluster.restart(follower);
    cluster.await_value(follower, "last", "1");

    let row = format!("{}  follower  catching up", cluster.address(follower));
    let mut was_listed = false;
    wait_until("it is ready", || {
        was_listed = was_listed || cluster.run_member("list").contains(&row);
        cluster.client(follower).submit(&["INFO", "replication"]).text().contains("\nready:1").then_some(())
    });
    let mut names = fs::read_dir(cluster.data_dir(follower)).expect("a directory").flatten().map(|it| it.file_name());
    assert!(names.any(|it| it.to_str().is_some_and(|it| it.starts_with("snapshot-") && !it.ends_with(".tmp"))));
    assert!(was_listed && !cluster.log(follower).contains("the disk hangs"));
}

/// A cluster in which a test can make each disk hang.
struct Hanging {
    cluster: Cluster,
    probes: Vec<SocketAddr>,
    stalls: Vec<Stalls>,
}

impl Hanging {
    fn start(count: usize) -> Hanging {
        let stalls = (0..count).map(|_| Stalls::build()).collect();
        let mut it =
            Hanging { cluster: Cluster::with_data(count, &[STANDALONE]), probes: free_addresses(count), stalls };
        for position in 0..count {
            it.cluster.kill(position);
            it.cluster.set_shell_prelude(&it.stalls[position].prelude());
            it.cluster.restart_with(position, &["--http", &it.probes[position].to_string()]);
        }
        (0..count).for_each(|position| it.await_ready(position, "200 OK"));
        it
    }

    fn await_ready(&self, position: usize, text: &str) {
        let has_text = || http(self.probes[position], "GET", "/ready").contains(text).then_some(());
        wait_until(&format!("/ready says {text:?}"), has_text);
    }

    fn sync_wait_seconds(&self, position: usize) -> f64 {
        let page = http(self.probes[position], "GET", "/metrics");
        let value = page.lines().find_map(|line| line.strip_prefix("leasekv_sync_wait_seconds "));
        value.expect("the metric").parse().expect("a number")
    }

    fn await_listed(&self, position: usize, role_and_state: &str) {
        let row = format!("{}  {role_and_state}", self.cluster.address(position));
        wait_until(&format!("the list has {row:?}"), || self.cluster.run_member("list").contains(&row).then_some(()));
    }
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn a_leader_whose_disk_hangs_says_so_and_hands_over() {
    let it = Hanging::start(3);
    let old = it.cluster.leader();
    it.stalls[old].hang_syncs();
    assert_eq!(it.cluster.submit_with_retries(&["SET", "a", "1"]), Value::ok());
    it.await_ready(old, "the disk hangs");
    assert!(it.sync_wait_seconds(old) >= 5.0);
    it.cluster.await_log(old, "not ready: the disk hangs");
    it.await_listed(old, "follower  disk hangs");
    // `status` finds the majority by these fields.
    let fields = format!("address={},role=follower,reachable=1,working=0", it.cluster.address(old));
    let info = || it.cluster.leader_client().submit(&["INFO", "replication"]).text();
    wait_until("it counts for no majority", || info().contains(&fields).then_some(()));
    assert_eq!(it.cluster.submit_with_retries(&["SET", "a", "2"]), Value::ok());
    [1, 2].into_iter().for_each(|step| it.await_ready((old + step) % 3, "200 OK"));

    it.stalls[old].release_syncs();
    it.await_ready(old, "200 OK");
    it.await_listed(old, "follower  up to date");
    it.cluster.assert_works();
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn members_whose_disks_all_hang_are_not_ready_and_go_on_afterwards() {
    for count in [1, 3] {
        let it = Hanging::start(count);
        let mut client = it.cluster.leader_client();
        (0..count).for_each(|position| it.stalls[position].hang_syncs());
        client.send(&request(&["SET", "a", "1"])).expect("it is open");
        (0..count).for_each(|position| it.await_ready(position, "the disk hangs"));
        (0..count).for_each(|position| it.stalls[position].release_syncs());
        (0..count).for_each(|position| it.await_ready(position, "200 OK"));
        it.cluster.assert_works();
    }
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn a_follower_that_its_hung_disk_leaves_behind_closes_its_standalone_port_and_can_be_stopped() {
    let mut it = Hanging::start(3);
    let follower = (it.cluster.leader() + 1) % 3;
    let (mut client, address) = (it.cluster.standalone_client(follower), it.cluster.standalone_address(follower));
    it.stalls[follower].hang_syncs();
    for _ in 0..14 {
        assert_eq!(it.cluster.submit_with_retries(&["SET", "large", &"x".repeat(1 << 20)]), Value::ok());
    }
    wait_until("the port refuses connections", || TcpStream::connect(address).err());
    assert!(client.is_closed());
    assert!(it.cluster.terminate(follower).success());
}
