//! Tests of the procedures in docs/server/members.md that replace, add and remove members.

use std::fs;
use std::io::{BufRead, BufReader};
use std::process::{Child, Stdio};
use std::time::{Duration, Instant};

use crate::addresses::free_addresses;
use crate::certificates::Authority;
use crate::client::{Client, Value};
use crate::cluster::{Cluster, wait_until};
use crate::operator::{member_command, run_with_status};

#[test]
fn a_lost_member_is_replaced_and_ends_if_it_returns() {
    let mut cluster = Cluster::with_data(3, &[]);
    cluster.kill(1);
    let new = cluster.join();
    let list = cluster.run_member("list");
    assert!(list.contains("unreachable") && list.contains("learner"), "{list}");
    for _ in 0..2 {
        let text = cluster.run_member(&format!("replace 2 {}", cluster.address(new)));
        assert!(text.contains("member 0004 has replaced member 0002"), "{text}");
    }
    cluster.assert_works();
    assert!(!cluster.log(new).contains("directory is empty"));

    cluster.spawn(1, &[]);
    cluster.assert_leaves(1);
    // Kill an old member, so that a write can reach a majority only with the new member.
    cluster.kill(0);
    assert_eq!(cluster.submit_with_retries(&["SET", "a", "1"]), Value::ok());
}

#[test]
fn a_lost_member_is_replaced_at_its_own_address() {
    let mut cluster = Cluster::with_data(3, &[]);
    let lost = cluster.leader();
    let address = cluster.address(lost);
    cluster.kill(lost);
    cluster.leader();
    cluster.assert_member_fails(&format!("add {address} --timeout 1"), 1, "timed out");
    cluster.join_at(address);
    cluster.run_member(&format!("replace {} {address}", lost + 1));
    cluster.assert_works();
}

#[test]
fn a_follower_and_the_leader_are_replaced_while_they_run() {
    let mut cluster = Cluster::with_data(3, &[]);
    let leader = cluster.leader();
    for old in [(leader + 1) % 3, leader] {
        let new = cluster.join();
        // `member replace` must work even if it is given only the address of the member that it removes.
        let line = format!("replace {} {} --at {}", old + 1, new + 1, cluster.address(old));
        run_with_status(&mut member_command(&line), 0);
        cluster.assert_leaves(old);
        cluster.assert_works();
    }
}

/// A client in cluster mode may know no other member, so it must be redirected before the process ends.
#[test]
fn a_leader_stays_for_a_second_before_it_is_removed() {
    let mut cluster = Cluster::with_data(3, &[]);
    let (leader, start) = (cluster.leader(), Instant::now());
    cluster.run_member(&format!("remove {}", leader + 1));
    assert!(start.elapsed() >= Duration::from_secs(1), "it was removed after {:?}", start.elapsed());
    cluster.assert_leaves(leader);
}

/// Starts `leasekv-server member` with the arguments in `line`. Returns the running process once it reports that it
/// cannot finish yet.
fn spawn_until_waiting(cluster: &Cluster, line: &str) -> Child {
    let mut command = member_command(line);
    command.args(["--at", &cluster.running_addresses()]).stdout(Stdio::null()).stderr(Stdio::piped());
    let mut child = command.spawn().expect("the server's program");
    let mut report = String::new();
    BufReader::new(child.stderr.as_mut().expect("a pipe")).read_line(&mut report).expect("a line");
    assert!(report.starts_with("waiting: "), "{report}");
    child
}

#[test]
fn a_replacement_goes_on_after_the_command_and_the_leader_were_killed() {
    let mut cluster = Cluster::with_data(3, &[]);
    let new = cluster.join();
    cluster.kill(new);
    wait_until("the leader misses the learner", || cluster.run_member("list").contains("unreachable").then_some(()));
    let mut command = spawn_until_waiting(&cluster, "replace 2 4");
    command.kill().expect("it runs");
    command.wait().expect("a child");

    let mut command = spawn_until_waiting(&cluster, "replace 2 4");
    let leader = cluster.leader();
    cluster.kill(leader);
    cluster.restart(leader);
    cluster.restart_with(new, &["--join", &cluster.running_addresses()]);
    assert!(command.wait().expect("a child").success());
    cluster.assert_leaves(1);
    cluster.assert_works();
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn another_leader_finishes_a_replacement_that_is_half_done() {
    for half in ["add 4", "remove 2"] {
        let mut cluster = Cluster::with_data(3, &[]);
        cluster.join();
        cluster.run_member(half);
        let leader = cluster.leader();
        cluster.kill(leader);
        cluster.restart(leader);
        cluster.run_member("replace 2 4");
        cluster.assert_leaves(1);
        cluster.assert_works();
    }
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn a_single_server_grows_and_shrinks_with_all_its_databases() {
    let mut cluster = Cluster::with_data(1, &[]);
    let in_database = |cluster: &Cluster, request: &[&str]| {
        let mut client = cluster.leader_client();
        assert_eq!(client.submit(&["SELECT", "5"]), Value::ok());
        client.submit(request)
    };
    in_database(&cluster, &["SET", "a", "five"]);
    for _ in 0..2 {
        cluster.grow(&[]);
    }
    cluster.assert_works();
    for old in 0..2 {
        cluster.run_member(&format!("remove {}", old + 1));
        cluster.assert_leaves(old);
        cluster.assert_works();
    }
    cluster.assert_member_fails("remove 3", 1, "vote");
    cluster.kill(2);
    cluster.restart_with(2, &["--join", &cluster.address(0).to_string()]);
    cluster.assert_works();
    assert_eq!(in_database(&cluster, &["GET", "a"]), Value::bulk("five"));
}

#[test]
fn a_single_server_gets_a_second_voter_only_once_its_options_name_one() {
    let mut cluster = Cluster::with_data(1, &[]);
    let new = cluster.join();
    let mut addresses = [0, new].map(|position| cluster.address(position).to_string());
    addresses.sort();
    cluster.assert_member_fails("add 2", 1, &format!("Restart it with `members = {}`", addresses.join(", ")));
    assert!(cluster.run_member("list").contains("learner"));
    cluster.list_learners(&[]);
    cluster.run_member("add 2");
    cluster.assert_works();
}

#[test]
fn a_single_server_without_a_list_gets_no_second_voter_by_the_list_of_another() {
    let mut cluster = Cluster::with_data(1, &[]);
    let new = cluster.add(free_addresses(1)[0]);
    let members = format!("{},{}", cluster.address(0), cluster.address(new));
    cluster.restart_with(new, &["--members", &members]);
    cluster.await_log(new, "the options of member 0001 name no other member");
    assert!(cluster.run_member("list").contains("learner"));
    cluster.list_learners(&[]);
    cluster.assert_works();
}

#[test]
fn a_single_server_without_a_list_gets_no_second_voter_in_place_of_a_learner() {
    let mut cluster = Cluster::with_data(1, &[]);
    (0..2).for_each(|_| _ = cluster.join());
    cluster.assert_member_fails("replace 2 3", 1, "Restart it with `members = ");
}

#[test]
fn a_single_server_that_lists_only_itself_in_peers_gets_no_second_voter() {
    let mut cluster = Cluster::with_data(1, &[]);
    cluster.terminate(0);
    cluster.restart_with(0, &["--peers", &format!("1={}", cluster.address(0))]);
    cluster.join();
    cluster.assert_member_fails("add 2", 1, "in place of `id` and `peers`");
}

#[test]
fn a_single_server_without_a_list_can_be_replaced() {
    let mut cluster = Cluster::with_data(1, &[]);
    cluster.join();
    cluster.run_member("replace 1 2");
    cluster.assert_leaves(0);
    cluster.assert_works();
}

#[test]
fn a_new_member_gets_keys_and_members_from_a_snapshot() {
    let mut cluster = Cluster::with_data(1, &[]);
    let large = "x".repeat(1_000_000);
    for _ in 0..50 {
        assert_eq!(cluster.submit_with_retries(&["SET", "large", &large]), Value::ok());
    }
    let new = cluster.grow(&[]);
    cluster.await_log(new, "installing a snapshot");
    assert!(!cluster.log(new).contains("directory is empty"));
    cluster.kill(new);
    cluster.restart(new);
    cluster.assert_works();
    cluster.await_value(new, "large", &large);
}

#[test]
fn a_server_joins_only_the_cluster_that_it_names() {
    let mut cluster = Cluster::with_data(1, &["--cluster", &"a".repeat(32)]);
    cluster.grow(&[]);
    cluster.set_options(&[]);
    cluster.join();
    cluster.run_member("add 3");
    cluster.assert_cannot_join(&["--cluster", &"b".repeat(32)], "--cluster names another one");
    cluster.assert_works();
}

#[test]
fn a_server_refuses_connections_until_it_can_answer() {
    let mut cluster = Cluster::with_data(1, &[]);
    let new = cluster.add(free_addresses(1)[0]);
    cluster.kill(0);
    cluster.spawn(new, &["--join", &cluster.address(0).to_string()]);
    cluster.await_log(new, "waiting to join");
    assert!(Client::connect(cluster.address(new)).is_err());
    cluster.restart_with(0, &["--members", &format!("{},{}", cluster.address(0), cluster.address(new))]);
    cluster.run_member(&format!("add {}", cluster.address(new)));
    cluster.assert_works();
}

#[test]
fn members_change_with_a_password_and_tls() {
    let (directory, authority) = (tempfile::tempdir().expect("a directory"), Authority::new());
    authority.issue(directory.path(), "127.0.0.1");
    let [cert, key, ca, password, config] =
        ["cert", "key", "ca", "password", "config"].map(|name| directory.path().join(name).display().to_string());
    fs::write(&password, "secret").expect("a file");
    let text = format!("tls-cert = {cert}\ntls-key = {key}\ntls-ca = {ca}\npassword-file = {password}\n");
    fs::write(&config, text).expect("a file");
    let mut cluster = Cluster::start_with(1, &["--config", &config], Some(authority.client_config()));
    cluster.join();
    cluster.list_learners(&[]);
    cluster.assert_member_fails("add 2 --timeout 1", 1, "--tls-ca");
    cluster.assert_member_fails(&format!("add 2 --tls-ca {ca}"), 1, "needs its password");
    cluster.run_member(&format!("add 2 --tls-ca {ca} --password-file {password}"));
    cluster.run_member(&format!("remove 1 --config {config}"));
    cluster.assert_leaves(0);
    cluster.set_options(&["--tls-cert", &cert, "--tls-key", &key, "--tls-ca", &ca]);
    cluster.assert_cannot_join(&[], "needs its password");
}

#[test]
fn the_last_survivor_becomes_a_new_cluster_that_refuses_former_members() {
    let mut cluster = Cluster::with_data(3, &[]);
    let mut recover = member_command("recover");
    recover.arg("--data").arg(cluster.data_dir(2));
    assert!(run_with_status(&mut recover, 1).contains("stop the server first"));
    (0..2).for_each(|position| cluster.kill(position));
    cluster.terminate(2);
    for _ in 0..2 {
        let report = run_with_status(&mut recover, 0);
        assert!(report.contains("may be missing"), "{report}");
    }
    cluster.restart(2);
    cluster.assert_works();

    cluster.spawn(0, &[]);
    cluster.assert_leaves(0);
    cluster.join();
    cluster.run_member("add 4");
    cluster.assert_works();
}

#[test]
fn mistakes_are_explained_and_change_nothing() {
    let mut cluster = Cluster::with_data(3, &[]);
    for (line, status, reason) in [
        ("lsit", 2, "subcommand exists: 'list'"),
        ("replace 2", 2, "were not provided:\n  <NEW>"),
        ("remove two", 2, "expected a member's ID"),
        ("add 127.0.0.1", 2, "or HOST:PORT"),
        ("list --timeout 0", 2, "a time above 0"),
        ("list --tiemout 5", 2, "--tiemout"),
        ("recover", 2, "not on a running server"),
        ("remove 9", 1, "there is no member 0009"),
        ("add 9", 1, "there is no member 0009"),
        ("replace 2 9", 1, "there is no member 0009"),
        ("replace 2 2", 1, "cannot replace itself"),
        ("replace 2 3", 1, "is not new"),
    ] {
        cluster.assert_member_fails(line, status, reason);
    }
    cluster.assert_cannot_join(&["--id", "2"], "start without --id");

    cluster.kill(2);
    let text = run_with_status(&mut member_command(&format!("list --timeout 1 --at {}", cluster.address(2))), 1);
    assert!(text.contains("cannot be reached"), "{text}");
    cluster.assert_member_fails("remove 2", 1, "no working majority");
    cluster.restart(2);
    cluster.assert_works();
}
