//! Tests that the keys which have survived an `rm` are pointed out, and that no empty cluster takes their place.

use std::fs;

use crate::child;
use crate::client::Value;
use crate::cluster::{Cluster, wait_until};
use crate::operator::run_with_status;

const EMPTY_IT: &str = "rm header lock log-*";

fn shell(cluster: &Cluster, position: usize, line: &str) {
    run_with_status(child::command("sh").args(["-c", line]).current_dir(cluster.data_dir(position)), 0);
}

fn run(line: &str, status: i32) -> String {
    run_with_status(child::command(env!("CARGO_BIN_EXE_leasekv-server")).args(line.split(' ')), status)
}

/// Runs the command that a message advises.
fn assert_advice_gives_the_keys(message: &str) {
    let line = message.split_once("with `leasekv-server ").and_then(|(_, rest)| rest.split_once(" > "));
    assert!(run(line.expect(message).0, 0).contains("\r\nkept\r\n"));
}

fn assert_is_refused(cluster: &mut Cluster, position: usize) {
    cluster.spawn(position, &["--keep-history", "0"]);
    assert_eq!(cluster.await_exit(position).code(), Some(2));
    assert!(cluster.log(position).contains("For an empty start, move `history` away"));
}

#[test]
fn a_single_server_does_not_start_empty_beside_its_history() {
    for line in [EMPTY_IT, "rm log-*", "rm header"] {
        let mut cluster = Cluster::with_data(1, &[]);
        cluster.terminate(0);
        shell(&cluster, 0, line);
        // A service manager tries again.
        (0..2).for_each(|_| assert_is_refused(&mut cluster, 0));
        assert_advice_gives_the_keys(&cluster.log(0));
        for (command, status) in [("--dump", 2), ("member recover", 1)] {
            assert_advice_gives_the_keys(&run(&format!("{command} --data {}", cluster.data_dir(0).display()), status));
        }
        shell(&cluster, 0, "rm -f header log-* && mv history saved");
        cluster.restart(0);
        assert_eq!(cluster.submit_with_retries(&["DBSIZE"]).text(), "0");
    }
}

#[test]
fn peers_found_no_cluster_beside_histories_unless_those_have_no_entry() {
    let mut cluster = Cluster::with_data(3, &[]).with_peers();
    (0..3).for_each(|position| cluster.kill(position));
    for position in 0..3 {
        shell(&cluster, position, EMPTY_IT);
        assert_is_refused(&mut cluster, position);
    }
    // Alone, it elects nobody, and so logs no entry.
    shell(&cluster, 0, "mv history saved");
    cluster.restart(0);
    cluster.kill(0);
    shell(&cluster, 0, &format!("{EMPTY_IT} && ls history/log-*"));
    cluster.restart(0);
}

#[test]
fn one_history_keeps_all_members_from_founding_a_cluster() {
    let mut cluster = Cluster::with_data(3, &[]);
    cluster.assert_works();
    // A follower can apply a write before its disk has it. Unlike a kill, a stop waits for the disk.
    cluster.terminate(0);
    (1..3).for_each(|position| cluster.kill(position));
    for (position, line) in [EMPTY_IT, "rm -r ./*", "rm -r ./*"].into_iter().enumerate() {
        shell(&cluster, position, line);
        cluster.restart(position);
    }
    (1..3).for_each(|position| cluster.await_log(position, "but its history has data"));
    cluster.await_log(0, "not ready: this directory is empty, and its files were removed");
    assert_advice_gives_the_keys(&cluster.log(0));
    assert!((0..3).all(|position| !cluster.data_dir(position).join("header").exists()));

    cluster.terminate(0);
    shell(&cluster, 0, "mv history saved");
    cluster.restart(0);
    assert_eq!(cluster.submit_with_retries(&["DBSIZE"]).text(), "0");
}

#[test]
fn a_member_with_only_its_history_joins_a_living_cluster() {
    let mut cluster = Cluster::with_data(3, &[]);
    cluster.assert_works();
    cluster.terminate(2);
    shell(&cluster, 2, EMPTY_IT);
    cluster.restart(2);
    cluster.await_log(2, "may be the last copy of earlier data");
    cluster.assert_works();

    cluster.terminate(2);
    shell(&cluster, 2, EMPTY_IT);
    cluster.set_members(&[]);
    cluster.restart_with(2, &["--keep-history", "0", "--join", &cluster.running_addresses()]);
    cluster.await_value(2, "first", "kept");
    shell(&cluster, 2, "test $(ls history-*/header | wc -l) = 2");
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn a_dump_of_a_memory_names_the_members_that_still_have_their_files() {
    let mut cluster = Cluster::with_data(3, &[]);
    cluster.assert_works();
    let (all, leader) = (cluster.running_addresses(), cluster.leader());
    let (lost, intact) = ((leader + 1) % 3, (leader + 2) % 3);
    cluster.kill(lost);
    assert_eq!(cluster.submit_with_retries(&["SET", "second", "missed"]), Value::ok());
    cluster.submit_with_retries(&["SET", "third", "1"]);
    [leader, intact].into_iter().for_each(|position| cluster.kill(position));
    cluster.restart(lost);
    wait_until("its directory is removed", || fs::remove_dir_all(cluster.data_dir(lost)).ok());
    cluster.await_log(lost, "its memory may be the last copy");
    cluster.restart(intact);

    for at in [all, cluster.address(lost).to_string()] {
        let text = run(&format!("--dump --at {at}"), 0);
        assert!(text.contains(&format!("{} still has its files", cluster.address(intact))), "{text}");
        assert!(text.matches("--dump --until now").count() == 1 && !text.contains("missed"), "{text}");
    }
    assert!(run(&format!("--data {} --dump --until now", cluster.data_dir(intact).display()), 0).contains("missed"));
}
