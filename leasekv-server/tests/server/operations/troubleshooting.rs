//! Causes the problems of `troubleshooting.md`, and follows their cures. Those that need a full disk, a split brain or lost
//! files have tests of their own.

use std::fs;
use std::path::Path;
use std::time::{Duration, SystemTime};

use rustix::process::Signal;

use super::probes_and_signals::http;
use super::status::status;
use crate::addresses::free_addresses;
use crate::certificates::Authority;
use crate::child;
use crate::client::{Value, request};
use crate::cluster::{Cluster, STANDALONE, await_reply, wait_until};
use crate::operator::run_with_status;

const PAGE: &str = include_str!("../../../../docs/server/troubleshooting.md");

/// Returns `text`, which the page must quote, so that a reader can look it up.
#[track_caller]
fn quoted(text: &str) -> &str {
    assert!(PAGE.contains(&format!("`{text}`")), "the page lacks `{text}`");
    text
}

/// Repeats `status` until it shows this text.
#[track_caller]
fn await_status(at: &str, text: &str) {
    wait_until(&format!("status shows {text:?}"), || {
        let output = status(&format!("--at {at} --timeout 1")).output().expect("it runs");
        String::from_utf8_lossy(&output.stdout).contains(text).then_some(())
    });
}

/// Waits until `status`, with these further options, finds the running servers healthy.
#[track_caller]
fn await_health(cluster: &Cluster, options: &[&str]) {
    run_with_status(status(&format!("--timeout 60 --at {}", cluster.running_addresses())).args(options), 0);
}

/// The manual's rolling restart.
fn restart_each_with(cluster: &mut Cluster, options: &[&str]) {
    cluster.set_options(options);
    for position in Vec::from_iter(cluster.running()) {
        run_with_status(&mut status(&format!("--may-stop --timeout 60 --at {}", cluster.address(position))), 0);
        assert!(cluster.terminate(position).success());
        cluster.restart(position);
    }
}

fn text_of(path: &Path) -> String {
    path.display().to_string()
}

fn move_aside(cluster: &Cluster, position: usize) {
    let data = cluster.data_dir(position);
    fs::rename(&data, data.with_extension("old")).expect("a directory");
}

/// Changes a byte of the key `first` in a stopped server's log. The history keeps the intact file.
fn damage_log(cluster: &Cluster, position: usize) {
    let path = cluster.data_dir(position).join("log-000000000001");
    let mut bytes = fs::read(&path).expect("a file");
    let at = bytes.windows(5).position(|it| it == b"first").expect("it is in the log");
    bytes[at] ^= 1;
    fs::remove_file(&path).and_then(|()| fs::write(&path, bytes)).expect("a file");
}

#[test]
fn leaked_connections_are_found_and_closed_or_the_limit_is_raised() {
    let mut cluster = Cluster::with_data(3, &[STANDALONE, "--max-clients", "4"]);
    let fill = |cluster: &Cluster| {
        let leaked = [(); 4].map(|()| {
            wait_until("a client is admitted", || {
                let mut client = crate::client::Client::connect(cluster.standalone_address(0)).ok()?;
                (client.try_submit(&["CLIENT", "SETNAME", "leaked"]).ok()? == Value::ok()).then_some(client)
            })
        });
        cluster.client(0).submit(&["GET", "first"]).assert_contains(quoted("max number of clients reached"));
        await_status(&cluster.running_addresses(), quoted("too many clients"));
        leaked
    };
    let _leaked = fill(&cluster);
    let mut operator = cluster.client(0);
    for line in operator.submit(&["CLIENT", "LIST"]).text().lines().filter(|line| line.contains(" name=leaked ")) {
        let id = line.split(['=', ' ']).nth(1).expect("an ID");
        assert_eq!(operator.submit(&["CLIENT", "KILL", "ID", id]), Value::Integer(1));
    }
    drop(operator);
    await_health(&cluster, &[]);

    let _leaked = fill(&cluster);
    restart_each_with(&mut cluster, &["--max-clients", "100"]);
    let _clients = [(); 10].map(|()| cluster.standalone_client(0));
    await_health(&cluster, &[]);
}

#[test]
fn full_memory_is_cured_by_deleting_keys_or_by_a_rolling_restart() {
    let mut cluster = Cluster::with_data(3, &["--max-memory", "100kb"]);
    let value = "x".repeat(500);
    let set = |cluster: &Cluster, number: usize| cluster.submit_with_retries(&["SET", &number.to_string(), &value]);
    let full = (0..).find(|number| set(&cluster, *number) != Value::ok()).expect("it has a limit");
    set(&cluster, full).assert_contains(quoted("OOM command not allowed"));
    await_status(&cluster.running_addresses(), quoted("memory full"));
    assert_eq!(cluster.submit_with_retries(&["DEL", "0", "1", "2", "3", "4"]), Value::Integer(5));
    await_health(&cluster, &[]);

    let full = (full..).find(|number| set(&cluster, *number) != Value::ok()).expect("it has a limit");
    restart_each_with(&mut cluster, &["--max-memory", "1mb"]);
    assert_eq!(set(&cluster, full), Value::ok());
    await_health(&cluster, &[]);
}

#[test]
fn a_client_at_the_wrong_port_is_served_at_the_other() {
    let cluster = Cluster::with_data(3, &[STANDALONE]);
    let follower = (cluster.leader() + 1) % 3;
    let (mut direct, mut standalone) = (cluster.client(follower), cluster.standalone_client(follower));
    direct.submit(&["GET", "first"]).assert_starts_with(quoted("MOVED"));
    standalone.submit(&["CLUSTER", "SLOTS"]).assert_contains(quoted("This instance has cluster support disabled"));
    assert_eq!(standalone.submit(&["GET", "first"]), Value::bulk("kept"));
}

#[test]
fn a_lost_majority_returns_when_a_member_is_started() {
    let mut cluster = Cluster::with_data(3, &[STANDALONE]);
    let (at, survivor) = (cluster.running_addresses(), (cluster.leader() + 1) % 3);
    [1, 2].into_iter().for_each(|distance| cluster.kill((survivor + distance) % 3));
    [quoted("unreachable"), quoted("there is no leader")].into_iter().for_each(|text| await_status(&at, text));
    cluster.client(survivor).submit(&["SET", "first", "lost"]).assert_starts_with(quoted("CLUSTERDOWN"));
    wait_until("the standalone port is closed", || {
        std::net::TcpStream::connect(cluster.standalone_address(survivor)).err()
    });
    run_with_status(&mut status(&format!("--may-stop --timeout 1 --at {}", cluster.address(survivor))), 1);
    cluster.restart((survivor + 1) % 3);
    await_reply("it serves", || cluster.standalone_client(survivor).submit(&["GET", "first"]), &Value::bulk("kept"));
}

#[test]
fn a_long_pipeline_is_served_once_the_buffers_are_raised() {
    let mut cluster = Cluster::with_data(1, &["--max-buffers", "1mb", "--max-request", "1mb"]);
    cluster.submit_with_retries(&["SET", "large", &"x".repeat(10_000)]);
    // The client reads nothing until it has sent all, which is more than the sockets hold.
    let pipeline = [request(&["GET", "large"]), request(&["EXISTS", &"k".repeat(10_000)])].concat().repeat(4_000);
    let errors = |cluster: &Cluster| {
        let mut client = cluster.client(0);
        client.send(&pipeline).expect("it is read");
        let replies = (0..8_000).map(|_| client.read().expect("a reply"));
        Vec::from_iter(replies.filter(|reply| matches!(reply, Value::Error(_))))
    };
    errors(&cluster)[0].assert_contains(quoted("not run: clients must read their replies first"));
    restart_each_with(&mut cluster, &["--max-buffers", "200mb"]);
    assert_eq!(errors(&cluster), []);
}

#[test]
fn a_cluster_is_founded_once_all_have_the_same_list() {
    let (mut cluster, addresses) = (Cluster::launch(0, &[], None), free_addresses(5));
    let (probe, other_list) = (addresses[4], [addresses[0], addresses[1], addresses[2], addresses[3]]);
    addresses[..3].iter().for_each(|address| _ = cluster.add(*address));
    cluster.set_members(&addresses[..3]);
    cluster.restart_with(0, &["--http", &probe.to_string()]);
    cluster.restart(1);
    cluster.set_members(&other_list);
    cluster.restart(2);
    let reason = quoted("a cluster is founded only when all of --members answer that they are empty");
    wait_until("/ready gives the reason", || http(probe, "GET", "/ready").contains(reason).then_some(()));
    await_status(&cluster.running_addresses(), reason);
    cluster.terminate(2);
    cluster.set_members(&addresses[..3]);
    cluster.restart(2);
    await_health(&cluster, &[]);
}

#[test]
fn a_server_joins_once_it_has_the_right_address() {
    let (mut cluster, addresses) = (Cluster::with_data(3, &[]), free_addresses(2));
    let (at, new) = (cluster.running_addresses(), cluster.add(addresses[0]));
    cluster.spawn(new, &["--learner", "--join", &addresses[1].to_string()]);
    cluster.await_log(new, quoted("this server is new, and waits to join the cluster at"));
    cluster.await_log(new, quoted("waiting to join:"));
    cluster.terminate(new);
    cluster.restart_with(new, &["--learner", "--join", &at]);
    await_health(&cluster, &[]);
}

#[test]
fn a_removed_server_joins_again_with_an_empty_directory() {
    let mut cluster = Cluster::with_data(3, &[]);
    cluster.run_member("remove 3");
    cluster.assert_leaves(2);
    move_aside(&cluster, 2);
    cluster.restart(2);
    cluster.assert_works();
}

#[test]
fn members_connect_once_they_have_the_same_password() {
    let files = tempfile::tempdir().expect("a directory");
    let [usual, own] = ["usual", "own"].map(|name| text_of(&files.path().join(name)));
    fs::write(&usual, "right").and_then(|()| fs::write(&own, "wrong")).expect("files");
    let mut cluster = Cluster::start(3, &["--password-file", &usual]);
    cluster.terminate(2);
    cluster.set_options(&["--password-file", &own]);
    cluster.restart(2);
    cluster.await_log(2, quoted("its password is wrong"));
    cluster.await_log(0, quoted("refusing a member"));
    fs::copy(&usual, &own).expect("a file");
    cluster.signal(2, Signal::HUP);
    await_health(&cluster, &["--password-file", &usual]);
}

#[test]
fn members_connect_once_all_have_tls_and_an_expired_certificate_is_renewed() {
    let (authority, files) = (Authority::new(), [(); 2].map(|()| tempfile::tempdir().expect("a directory")));
    let [usual, own] = files.each_ref().map(|directory| {
        authority.issue(directory.path(), "127.0.0.1");
        ["cert", "key", "ca"].map(|name| format!("--tls-{name}={}", text_of(&directory.path().join(name))))
    });
    let [usual, own] = [&usual, &own].map(|options| options.each_ref().map(String::as_str));
    let mut cluster = Cluster::start_with(3, &usual, Some(authority.client_config()));
    cluster.terminate(2);
    cluster.set_options(&[]);
    cluster.spawn(2, &[]);
    cluster.await_log(0, quoted("the TLS handshake has failed"));
    cluster.await_log(2, "no link to member 0001");
    cluster.terminate(2);

    let yesterday = SystemTime::now() - Duration::from_secs(86_400);
    authority.issue_with(files[1].path(), "127.0.0.1", |it| it.not_after = yesterday.into());
    cluster.spawn(2, &own);
    assert!(!cluster.await_exit(2).success());
    cluster.await_log(2, "has expired");
    authority.issue(files[1].path(), "127.0.0.1");
    cluster.spawn(2, &own);
    await_health(&cluster, &[usual[2]]);
}

#[test]
fn a_wrong_advertised_address_is_corrected_by_a_restart() {
    let (mut cluster, nowhere) = (Cluster::with_data(3, &[]), free_addresses(1)[0].to_string());
    let at = cluster.address(0).to_string();
    cluster.terminate(2);
    let right = cluster.relocate(2).to_string();
    cluster.set_members(&[]);
    cluster.restart_with(2, &["--advertise", &nowhere]);
    await_status(&right, "not ready");
    run_with_status(&mut status(&format!("--at {at} --may-stop 3 --timeout 60")), 0);
    run_with_status(&mut status(&format!("--at {right} --may-stop --timeout 60")), 0);
    cluster.terminate(2);
    cluster.restart_with(2, &["--advertise", &right]);
    cluster.assert_works();
}

#[test]
fn members_that_have_swapped_their_addresses_connect_once_that_is_undone() {
    let mut cluster = Cluster::with_data(3, &[]);
    // All three move, because a member that has kept its address would let the others announce their new ones.
    let rotate = |cluster: &mut Cluster, [first, second, third]: [usize; 3]| {
        (0..3).for_each(|position| _ = cluster.terminate(position));
        for [to, from] in [9, first, second, third, 9].map(|position| cluster.data_dir(position)).array_windows() {
            fs::rename(from, to).expect("a directory");
        }
        (0..3).for_each(|position| cluster.restart(position));
    };
    rotate(&mut cluster, [0, 1, 2]);
    cluster.await_log(0, "its connection is meant for member ");
    rotate(&mut cluster, [2, 1, 0]);
    cluster.assert_works();
}

#[test]
fn a_member_with_a_damaged_directory_is_replaced() {
    let mut cluster = Cluster::with_data(3, &[]);
    cluster.assert_works();
    cluster.terminate(2);
    damage_log(&cluster, 2);
    cluster.spawn(2, &[]);
    assert!(!cluster.await_exit(2).success());
    cluster.await_log(2, quoted("Nothing was changed"));
    move_aside(&cluster, 2);
    cluster.restart(2);
    await_health(&cluster, &[]);
    cluster.assert_works();
}

#[test]
fn a_single_server_is_emptied_and_restored() {
    let mut cluster = Cluster::with_data(1, &[]);
    cluster.terminate(0);
    let (data, program) = (cluster.data_dir(0), || child::command(env!("CARGO_BIN_EXE_leasekv-server")));
    let backup = data.with_extension("resp");
    fs::write(&backup, cluster.dump(0)).expect("a file");
    run_with_status(program().arg("--check-backup").arg(&backup), 0);
    fs::remove_dir_all(&data).and_then(|()| fs::create_dir(&data)).expect("a directory");
    cluster.restart(0);
    run_with_status(program().arg("import").arg(&backup).args(["--at", &cluster.running_addresses()]), 0);
    cluster.assert_works();
}
