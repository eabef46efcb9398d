//! Tests of the two ways to a second cluster: members that lose their directories, and `member recover`.

use std::fs;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};

use crate::addresses::free_addresses;
use crate::client::{Value, assert_matches};
use crate::cluster::{Cluster, wait_until};
use crate::operator::{member_command, run_with_status};

pub(crate) const LOCK: [&str; 6] = ["SET", "lock", "held", "NX", "EX", "600"];

impl Cluster {
    /// Prepares three servers with `--members`, and starts none.
    pub(crate) fn listed(options: &[&str]) -> Cluster {
        let (mut cluster, mut addresses) = (Cluster::launch(0, &[], None), free_addresses(3));
        addresses.sort_by_key(ToString::to_string);
        addresses.into_iter().for_each(|address| _ = cluster.add(address));
        cluster.use_members(options);
        cluster
    }

    /// Replaces `--id` and `--peers` with `--members` at later starts.
    fn use_members(&mut self, options: &[&str]) {
        self.set_members(&[0, 1, 2].map(|position| self.address(position)));
        self.set_options(options);
    }

    /// Starts three servers, and gives them the key `first`.
    fn found(&mut self) {
        (0..3).for_each(|position| self.restart(position));
        (0..3).for_each(|position| self.await_latest_format(position));
        self.submit_with_retries(&["SET", "first", "kept"]);
        self.assert_works();
    }

    /// Takes a lock. Then all members lose power, and the first two their directories.
    fn lose_the_majority(&mut self) {
        self.submit_with_retries(&LOCK);
        self.await_value(2, "lock", "held");
        (0..3).for_each(|position| self.kill(position));
        (0..2).for_each(|position| self.wipe(position));
    }

    /// Lets the first two servers, which run with empty directories, found a second cluster. The third starts without
    /// its volume for that, and is then stopped and gets its directory back.
    pub(crate) fn found_with_a_stand_in(&mut self) {
        let (data, aside) = (self.data_dir(2), self.data_dir(2).with_extension("aside"));
        fs::rename(&data, &aside).expect("a directory");
        self.restart(2);
        self.submit_with_retries(&["DEL", "none"]);
        let is_ready = |position| self.client(position).submit(&["INFO"]).text().contains("\nready:1");
        wait_until("all are ready", || (0..3).all(is_ready).then_some(()));
        self.kill(2);
        self.wipe(2);
        fs::rename(aside, data).expect("a directory");
    }

    pub(crate) fn wipe(&self, position: usize) {
        fs::remove_dir_all(self.data_dir(position)).expect("a directory");
    }

    fn recover(&self, position: usize, command: &str) -> String {
        // With `--hold-version`, the directory does not name the members.
        let peers = [0, 1, 2].map(|it| format!("{}={}", it + 1, self.address(it))).join(",");
        run_with_status(member_command(command).args(["--peers", &peers, "--data"]).arg(self.data_dir(position)), 0)
    }

    /// Starts the first two members, and returns their addresses for probes.
    fn restart_two_with_probes(&mut self) -> Vec<SocketAddr> {
        let probes = free_addresses(2);
        (0..2).for_each(|position| self.restart_with(position, &["--http", &probes[position].to_string()]));
        probes
    }
}

pub(crate) fn await_readiness(probes: &[SocketAddr], status: u16, reason: &str) {
    for http in probes {
        wait_until(&format!("/ready says {status} {reason:?}"), || {
            let (mut stream, mut response) = (TcpStream::connect(http).ok()?, String::new());
            stream.write_all(b"GET /ready HTTP/1.1\r\n\r\n").ok()?;
            stream.read_to_string(&mut response).ok()?;
            (response.starts_with(&format!("HTTP/1.1 {status}")) && response.contains(reason)).then_some(())
        });
    }
}

/// Checks that two emptied members with `--members` wait for the third, and that its lock survives.
fn assert_no_second_cluster_is_founded(mut cluster: Cluster) {
    cluster.lose_the_majority();
    let probes = cluster.restart_two_with_probes();
    await_readiness(&probes, 503, &format!("they are empty: {} cannot be reached", cluster.address(2)));
    cluster.restart(2);
    await_readiness(&probes, 503, &format!("waits to join the cluster at {}", cluster.address(2)));
    for position in 0..2 {
        assert_matches!(cluster.client(position).submit(&LOCK), Value::Error(_));
        assert!(!cluster.data_dir(position).join("header").exists());
    }
    (0..3).for_each(|position| cluster.kill(position));
    cluster.recover(2, "recover");
    (0..3).for_each(|position| cluster.restart(position));
    cluster.assert_works();
    assert_ne!(cluster.submit_with_retries(&LOCK), Value::ok());
}

#[test]
fn listed_members_found_no_second_cluster_after_a_power_cut() {
    let mut cluster = Cluster::listed(&[]);
    cluster.found();
    assert_no_second_cluster_is_founded(cluster);
}

/// Prepares three servers with `--peers`, whose IDs are not in the order of their addresses.
fn unsorted_peers() -> Cluster {
    let (mut cluster, mut addresses) = (Cluster::launch(0, &[], None), free_addresses(3));
    addresses.sort_by_key(ToString::to_string);
    addresses.rotate_left(1);
    cluster.set_peers(&addresses);
    addresses.into_iter().for_each(|address| _ = cluster.add(address));
    cluster
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn a_cluster_changes_from_peers_to_members_one_at_a_time() {
    let mut cluster = unsorted_peers();
    cluster.found();
    cluster.use_members(&[]);
    for position in 0..3 {
        cluster.terminate(position);
        cluster.restart(position);
        cluster.assert_works();
        let row = format!("000{}  {} ", position + 1, cluster.address(position));
        assert!(cluster.run_member("list").contains(&row));
    }
    assert_no_second_cluster_is_founded(cluster);
}

#[test]
fn the_change_to_members_is_refused_while_the_log_lacks_the_addresses() {
    let mut cluster = Cluster::unpacked("0.11.0/version-1.tar.xz", &["1"; 3], &[]);
    // `--members` gives the last address the ID 3.
    let last = (0..3).max_by_key(|position| cluster.address(*position).to_string()).expect("three");
    cluster.use_members(&[]);
    cluster.spawn(last, &[]);
    assert_eq!(cluster.await_exit(last).code(), Some(2));
    cluster.await_log(last, "Keep the options of that start");
}

#[test]
fn peers_found_no_second_cluster_after_a_power_cut() {
    let mut cluster = Cluster::with_data(3, &[]).with_peers();
    cluster.lose_the_majority();
    let probes = cluster.restart_two_with_probes();
    await_readiness(&probes, 503, "member 0003 has not reported yet whether it has data");
    // The request waits four seconds for a leader, in which the two would have elected one.
    cluster.client(0).submit(&LOCK).assert_starts_with("CLUSTERDOWN");
    cluster.restart(2);
    await_readiness(&probes, 503, "member 0003 has a record of an earlier one");
    (0..3).for_each(|position| cluster.kill(position));
    cluster.recover(2, "recover");
    cluster.restart(2);
    assert_eq!(cluster.submit_with_retries(&LOCK), Value::Null);
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn the_survivors_data_can_be_kept_after_a_second_cluster_was_founded() {
    let mut cluster = Cluster::with_data(3, &[]).with_peers();
    cluster.lose_the_majority();
    (0..2).for_each(|position| cluster.restart(position));
    cluster.found_with_a_stand_in();
    cluster.submit_with_retries(&["SET", "first", "second"]);
    cluster.restart(2);
    cluster.await_log(2, "run `leasekv-server member recover` here");
    (0..3).for_each(|position| assert!(cluster.terminate(position).success()));
    cluster.recover(2, "recover");
    (0..2).for_each(|position| cluster.wipe(position));
    cluster.use_members(&[]);
    (0..3).for_each(|position| cluster.restart(position));
    cluster.assert_works();
    assert_ne!(cluster.submit_with_retries(&LOCK), Value::ok());
}

/// Recovers the third member while the others are down. They come back first, and serve until it starts.
fn assert_former_members_end(cluster: &mut Cluster) {
    (0..3).for_each(|position| cluster.kill(position));
    for _ in 0..2 {
        cluster.recover(2, "recover");
    }
    (0..2).for_each(|position| cluster.restart(position));
    cluster.submit_with_retries(&["SET", "later", "kept"]);
    cluster.set_options(&[]);
    cluster.restart(2);
    for position in 0..2 {
        cluster.assert_leaves(position);
        let log = cluster.log(position);
        assert!(log.lines().last().is_some_and(|last| last.contains("stop member 0003")), "{log}");
    }
    cluster.assert_works();
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn former_members_end_and_start_again_after_a_mistaken_recovery() {
    for options in [&[][..], &["--cluster", "abc"]] {
        let mut cluster = Cluster::with_data(3, options).with_peers();
        assert_former_members_end(&mut cluster);
        cluster.terminate(2);
        cluster.set_options(options);
        (0..2).for_each(|position| cluster.restart(position));
        assert_eq!(cluster.submit_with_retries(&["GET", "later"]), Value::bulk("kept"));
    }
}

#[test]
fn former_listed_members_end_and_join_with_empty_directories() {
    let mut cluster = Cluster::listed(&[]);
    cluster.found();
    assert_former_members_end(&mut cluster);
    cluster.use_members(&[]);
    for position in 0..2 {
        cluster.wipe(position);
        cluster.restart(position);
    }
    cluster.assert_works();
}

/// Starts the recovered third member, and checks that the others go on after it has refused them.
fn assert_the_others_go_on(cluster: &mut Cluster) {
    cluster.restart(2);
    (0..2).for_each(|position| cluster.await_log(position, "it has cluster ID"));
    cluster.kill(2);
    assert_eq!(cluster.submit_with_retries(&["SET", "a", "1"]), Value::ok());
}

#[test]
fn a_forced_recovery_ends_nobody_even_after_an_ordinary_one() {
    let mut cluster = Cluster::with_data(3, &[]);
    (0..3).for_each(|position| cluster.kill(position));
    cluster.recover(2, "recover");
    assert!(cluster.recover(2, "recover --force").contains("go on serving"));
    (0..2).for_each(|position| cluster.restart(position));
    assert_the_others_go_on(&mut cluster);
}

#[test]
fn an_empty_server_names_the_former_member_that_it_waits_for() {
    let mut cluster = Cluster::listed(&[]);
    cluster.found();
    [0, 2].into_iter().for_each(|position| cluster.kill(position));
    cluster.recover(2, "recover --force");
    cluster.restart(2);
    cluster.wipe(0);
    let probe = free_addresses(1);
    wait_until("it has an ID", || cluster.client(2).submit(&["INFO"]).text().contains("cluster_id:").then_some(()));
    cluster.restart_with(0, &["--http", &probe[0].to_string()]);
    let (recovered, former) = (cluster.address(2), cluster.address(1));
    await_readiness(&probe, 503, &format!("`member recover` at {recovered}, stop the former member 0002 at {former},"));
    cluster.kill(1);
    cluster.assert_works();
}

#[test]
fn a_recovered_member_does_not_end_another_cluster_with_the_same_ids() {
    let mut cluster = Cluster::with_data(3, &[]).with_peers();
    cluster.lose_the_majority();
    cluster.recover(2, "recover");
    (0..2).for_each(|position| cluster.restart(position));
    cluster.found_with_a_stand_in();
    cluster.submit_with_retries(&["SET", "a", "0"]);
    assert_the_others_go_on(&mut cluster);
}

#[test]
fn an_empty_server_waits_while_a_listed_address_leads_to_another_cluster() {
    let mut cluster = Cluster::listed(&[]);
    cluster.found();
    [0, 2].into_iter().for_each(|position| cluster.kill(position));
    cluster.wipe(2);
    let mut other = Cluster::launch(0, &[], None);
    other.add(cluster.address(0));
    other.restart(0);
    wait_until("it has an ID", || other.client(0).submit(&["INFO"]).text().contains("cluster_id:").then_some(()));

    let probe = free_addresses(1);
    cluster.restart_with(2, &["--http", &probe[0].to_string()]);
    let sides = format!("different clusters: one at {}; another at {}", cluster.address(0), cluster.address(1));
    await_readiness(&probe, 503, &sides);
    assert!(!cluster.data_dir(2).join("header").exists());
    assert!(!other.run_member("list").contains("learner"));

    other.kill(0);
    cluster.restart(0);
    wait_until("its predecessor is removed", || (!cluster.run_member("list").contains("\n0003 ")).then_some(()));
    cluster.await_log(2, "joined as member 0004");
    cluster.assert_works();
}
