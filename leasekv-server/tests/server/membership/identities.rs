//! Tests of who belongs to a cluster and counts for it: strangers, copies, learners, and starts with wrong options.

use std::fs;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};

use crate::addresses::free_addresses;
use crate::child;
use crate::client::Value;
use crate::cluster::{Cluster, wait_until};
use crate::operator::{member_command, run_with_status};

fn await_readiness(http: SocketAddr, expected: &str) {
    wait_until(&format!("/ready says {expected:?}"), || {
        let mut stream = TcpStream::connect(http).ok()?;
        stream.write_all(b"GET /ready HTTP/1.1\r\n\r\n").ok()?;
        let mut response = String::new();
        stream.read_to_string(&mut response).ok()?;
        response.contains(expected).then_some(())
    });
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn a_machine_of_the_former_cluster_is_refused_and_stops_nobody() {
    let mut cluster = Cluster::with_data(3, &[]);
    // Give the former cluster the higher term and the longer log.
    cluster.run_member("transfer");
    cluster.run_member("transfer");
    let third = cluster.data_dir(2);
    let (former, present) = (third.with_extension("former"), third.with_extension("present"));
    (0..3).for_each(|position| assert!(cluster.terminate(position).success()));
    fs::rename(&third, &former).expect("one file system");
    (0..2).for_each(|it| fs::remove_dir_all(cluster.data_dir(it)).expect("a directory"));
    (0..3).for_each(|position| cluster.restart(position));
    cluster.submit_with_retries(&["SET", "first", "kept"]);
    cluster.assert_works();

    cluster.terminate(2);
    fs::rename(&third, &present).expect("one file system");
    fs::rename(&former, &third).expect("one file system");
    cluster.restart(2);
    cluster.await_log(2, "belongs to another cluster");
    for position in 0..2 {
        cluster.await_log(position, "belongs to another cluster");
        cluster.terminate(position);
        cluster.restart(position);
        assert_eq!(cluster.submit_with_retries(&["SET", "a", "1"]), Value::ok());
    }
    cluster.terminate(2);
    fs::rename(&third, &former).expect("one file system");
    fs::rename(&present, &third).expect("one file system");
    cluster.restart(2);
    cluster.assert_works();
    (0..3).for_each(|position| assert!(!cluster.log(position).contains("older copy")));
}

#[test]
fn an_old_copy_that_runs_beside_the_member_leaves_it_in() {
    let mut cluster = Cluster::with_data(3, &[]);
    let copy = cluster.add(free_addresses(1)[0]);
    cluster.terminate(2);
    let mut cp = child::command("cp");
    run_with_status(cp.arg("-r").args([2, copy].map(|it| cluster.data_dir(it))), 0);
    cluster.restart(2);
    cluster.assert_works();
    cluster.restart(copy);
    for position in 0..2 {
        cluster.await_log(position, "runs with an older copy");
    }
    cluster.kill(copy);
    cluster.kill(0);
    assert_eq!(cluster.submit_with_retries(&["SET", "a", "1"]), Value::ok());
}

#[test]
fn a_member_that_is_restarted_without_its_peers_does_not_lead_alone() {
    // The options define the voters until the log has a configuration. With `--cluster`, the header shows no mistake in them.
    let mut cluster = Cluster::stopped_at_version(1, &["--cluster", "fee566864e3c64bf6dc6a06b9acbde95"]);
    let peers = [0, 1, 2].map(|position| cluster.address(position));
    for wrong in [&[][..], &peers[..2]] {
        cluster.set_peers(wrong);
        cluster.spawn(1, &[]);
        assert_eq!(cluster.await_exit(1).code(), Some(2));
    }
    cluster.await_log(1, "with the members 0001, 0002, 0003");
    cluster.set_peers(&peers);
    (0..3).for_each(|position| cluster.restart(position));
    cluster.submit_with_retries(&["SET", "first", "kept"]);
    cluster.assert_works();
}

#[test]
fn recovery_needs_force_while_a_former_member_answers() {
    let mut cluster = Cluster::with_data(3, &[]);
    cluster.terminate(2);
    let mut recover = member_command("recover");
    recover.arg("--data").arg(cluster.data_dir(2));
    let text = run_with_status(&mut recover, 1);
    assert!(text.contains(&format!("member 0002 at {}", cluster.address(1))), "{text}");
    cluster.restart(2);
    cluster.assert_works();
    cluster.terminate(2);
    assert!(run_with_status(recover.arg("--force"), 0).contains("the only member"));
}

#[test]
fn a_server_joins_once_its_advertised_address_is_corrected() {
    let mut cluster = Cluster::with_data(1, &[]);
    let (join, addresses) = (cluster.running_addresses(), free_addresses(2));
    let new = cluster.add(addresses[0]);
    cluster.restart_with(new, &["--join", &join, "--advertise", &addresses[1].to_string()]);
    cluster.terminate(new);
    cluster.restart_with(new, &["--join", &join]);
    cluster.await_value(new, "first", "kept");
    cluster.list_learners(&[]);
    cluster.run_member("add 2");
    cluster.assert_works();
}

#[test]
fn a_member_that_is_emptied_before_the_first_election_takes_part() {
    let mut cluster = Cluster::launch(0, &[], None);
    let addresses = free_addresses(5);
    cluster.set_peers(&addresses);
    for address in addresses {
        cluster.add(address);
    }
    (0..2).for_each(|position| cluster.restart(position));
    (0..2).for_each(|position| cluster.await_log(position, "linked to member"));
    // Let the two ask each other for pre-votes.
    std::thread::sleep(std::time::Duration::from_secs(2));
    cluster.terminate(1);
    fs::remove_dir_all(cluster.data_dir(1)).expect("a directory");
    (1..5).for_each(|position| cluster.restart(position));
    assert_eq!(cluster.submit_with_retries(&["SET", "a", "1"]), Value::ok());
    (0..3).for_each(|position| cluster.await_value(position, "a", "1"));
}

#[test]
fn a_learner_is_ready_only_if_it_is_meant_to_stay_one() {
    let mut cluster = Cluster::with_data(1, &[]);
    let (join, addresses) = (cluster.running_addresses(), free_addresses(2));
    let (new, http) = (cluster.add(addresses[0]), addresses[1].to_string());
    cluster.restart_with(new, &["--join", &join, "--http", &http]);
    await_readiness(addresses[1], "this member is a learner");
    cluster.await_value(new, "first", "kept");
    let state = cluster.client(new).submit(&["CLUSTER", "INFO"]).text();
    assert!(state.contains("cluster_state:ok"), "{state}");
    cluster.terminate(new);
    cluster.restart_with(new, &["--http", &http, "--learner"]);
    await_readiness(addresses[1], " 200 ");
    cluster.terminate(new);
    cluster.restart_with(new, &["--http", &http]);
    cluster.list_learners(&[]);
    cluster.run_member("add 2");
    await_readiness(addresses[1], " 200 ");
}

#[test]
fn the_list_of_a_member_that_is_cut_off_says_so() {
    let mut cluster = Cluster::with_data(3, &[]);
    let leader = cluster.leader();
    (1..3).for_each(|step| cluster.kill((leader + step) % 3));
    let list =
        wait_until("it misses the others", || Some(cluster.run_member("list")).filter(|list| list.contains("cut off")));
    assert!(list.contains("may be outdated") && !list.contains("up to date"), "{list}");
}
