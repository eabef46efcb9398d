//! Tests of TTLs when the wall clock steps while the servers' processes restart.

use std::fs;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::second_clusters::LOCK;
use crate::client::{Value, assert_matches};
use crate::cluster::Cluster;

/// Restarts all servers, with their wall clocks this far ahead.
fn restart_all(cluster: &mut Cluster, hours: i32) {
    let running = Vec::from_iter(cluster.running());
    running.iter().for_each(|position| cluster.kill(*position));
    cluster.shift_wall_clock(hours * 3_600);
    running.iter().for_each(|position| cluster.restart(*position));
}

#[test]
fn a_lock_outlasts_steps_of_the_wall_clock_during_restarts() {
    let mut cluster = Cluster::with_data(1, &[]);
    assert_eq!(cluster.submit_with_retries(&LOCK), Value::ok());
    for hours in [1, 1, 2] {
        restart_all(&mut cluster, hours);
        assert_matches!(cluster.submit_with_retries(&["TTL", "lock"]), Value::Integer(1..=600));
    }
}

/// With two members, the next leader is the former one, or gets that one's time.
#[test]
fn a_cluster_keeps_the_time_of_its_last_leader_whoever_has_led_before() {
    let (mut cluster, mut random) = (Cluster::with_data(2, &[]), StdRng::seed_from_u64(1));
    assert_eq!(cluster.submit_with_retries(&LOCK), Value::ok());
    // After two transfers, a process leads for the second time.
    for (hours, transfers) in (1..).zip([0, 2, 1, 3]) {
        for _ in 0..random.random_range(0..=2) {
            let position = random.random_range(0..2);
            cluster.kill(position);
            cluster.restart(position);
            cluster.assert_works();
        }
        (0..transfers).for_each(|_| _ = cluster.run_member("transfer"));
        restart_all(&mut cluster, hours);
        assert_matches!(cluster.submit_with_retries(&["TTL", "lock"]), Value::Integer(1..=600));
    }
}

#[test]
fn the_downtime_counts_although_the_wall_clock_steps_back() {
    let mut cluster = Cluster::with_data(1, &[]);
    assert_eq!(cluster.submit_with_retries(&LOCK), Value::ok());
    cluster.kill(0);
    std::thread::sleep(Duration::from_secs(2));
    cluster.shift_wall_clock(-3_600);
    cluster.restart(0);
    assert_matches!(cluster.submit_with_retries(&["PTTL", "lock"]), Value::Integer(1..=598_010));
}

#[test]
fn the_file_of_another_store_is_ignored() {
    let (mut cluster, mut other) = (Cluster::with_data(1, &[]), Cluster::with_data(1, &[]));
    restart_all(&mut other, 0);
    assert_eq!(other.submit_with_retries(&LOCK), Value::ok());
    assert_eq!(cluster.submit_with_retries(&LOCK), Value::ok());
    fs::copy(other.data_dir(0).join("boot-clock"), cluster.data_dir(0).join("boot-clock")).expect("it leads");
    restart_all(&mut cluster, 1);
    assert_eq!(cluster.submit_with_retries(&["EXISTS", "lock"]), Value::Integer(0));
}

#[test]
fn the_wall_clock_counts_after_a_reboot_and_if_the_file_is_older_than_the_log() {
    let boot = fs::read_to_string("/proc/sys/kernel/random/boot_id").expect("Linux");
    for has_rebooted in [true, false] {
        let mut cluster = Cluster::with_data(1, &[]);
        let file = cluster.data_dir(0).join("boot-clock");
        let mut line = fs::read_to_string(&file).expect("it leads");
        match has_rebooted {
            true => line = line.replace(boot.trim(), &"0".repeat(boot.trim().len())),
            false => restart_all(&mut cluster, 0),
        }
        assert_eq!(cluster.submit_with_retries(&LOCK), Value::ok());
        fs::write(file, line).expect("a file");
        restart_all(&mut cluster, 1);
        assert_eq!(cluster.submit_with_retries(&["EXISTS", "lock"]), Value::Integer(0));
    }
}
