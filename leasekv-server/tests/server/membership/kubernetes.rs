//! Tests of `--members`, with the command line of the manifest for Kubernetes, and of the chart's check before upgrades.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener};
use std::process::{Command, Stdio};

use rustix::process::Signal;

use crate::child;
use crate::client::{Client, Value, assert_matches};
use crate::cluster::Transport::{self, Plain};
use crate::cluster::{release, wait_until, with_and_without_tls};
use crate::operator::run_with_status;
use crate::pods::{Pods, STANDALONE_PASSWORD};

const UPGRADE_CHECK: &str = include_str!("../../../packaging/helm/leasekv/check-upgrade.sh");

with_and_without_tls!(
    #[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
    three_pods_found_a_cluster_and_replace_lost_directories
);

fn three_pods_found_a_cluster_and_replace_lost_directories(transport: Transport) {
    let mut pods = Pods::new(transport);
    assert_eq!(pods.replicas, 3);
    pods.start(2);
    pods.start(0);
    for pod in [0, 2] {
        pods.await_reason(pod, &format!("they are empty: {} cannot be reached", pods.pods[1].address));
        assert!(!pods.data(pod).join("header").exists());
    }
    pods.start(1);
    assert_eq!(pods.await_voters(), [1, 2, 3]);
    assert_eq!(pods.submit_as_application(0, &["SET", "first", "kept"]), Value::ok());
    // The leader loses its directory, then the same pod again, and then each of the others.
    let leader = pods.leader();
    for (pod, count) in [leader, leader, (leader + 1) % 3, (leader + 2) % 3].into_iter().zip(1..) {
        // The pod is lost right after it has acknowledged a write.
        assert_eq!(pods.submit_as_application(pod, &["SET", "losses", &count.to_string()]), Value::ok());
        pods.lose(pod);
        pods.start(pod);
        pods.await_voters();
        assert_eq!(pods.submit_as_application(pod, &["GET", "losses"]), Value::bulk(&count.to_string()));
    }
    for pod in 0..3 {
        assert!(pods.stop(pod, Signal::TERM).success());
    }
    (0..3).for_each(|pod| pods.start(pod));
    assert_eq!(pods.assert_works(), [5, 6, 7]);
}

#[test]
fn a_waiting_pod_checks_the_password_and_ends_at_sigterm() {
    let mut pods = Pods::new(Plain);
    pods.start(0);
    pods.await_reason(0, "cannot be reached");
    pods.signal(0, Signal::HUP);
    let mut client = pods.connect(0).expect("it listens");
    client.submit(&["LEASEKV.MEMBER", "STATE"]).assert_starts_with("NOAUTH");
    client.submit(&["AUTH", "wrong"]).assert_starts_with("WRONGPASS");
    assert_eq!(client.submit(&["AUTH", pods.password]), Value::ok());
    client.submit(&["SET", "a", "1"]).assert_starts_with("CLUSTERDOWN this directory is empty");
    client.send(b"*1\r\n$x\r\n").expect("it is open");
    assert_matches!(client.read(), Err(_));
    assert!(pods.stop(0, Signal::TERM).success());
}

#[test]
fn nothing_is_founded_with_another_password_or_another_list() {
    let mut pods = Pods::new(Plain);
    pods.start(0);
    pods.start(1);
    let password = std::mem::replace(&mut pods.password, "another");
    pods.start(2);
    pods.await_reason(0, &format!("the server at {} needs its password", pods.pods[2].address));
    pods.stop(2, Signal::KILL);
    (pods.password, pods.replicas) = (password, 4);
    pods.start(2);
    pods.await_reason(0, &format!("{} has another list", pods.pods[2].address));
    assert!((0..3).all(|pod| !pods.data(pod).join("header").exists()));
}

#[test]
fn a_name_that_does_not_resolve_is_a_reason_to_wait() {
    let mut pods = Pods::new(Plain);
    // An empty label is invalid, so no name server is asked.
    pods.other_member = Some("no..name:7001");
    pods.start(0);
    pods.await_reason(0, "no..name:7001 cannot be reached");
}

#[test]
fn founders_wait_for_one_that_still_asks() {
    let mut pods = Pods::new(Plain);
    let mut members: Vec<String> = pods.pods[..3].iter().map(|pod| pod.address.to_string()).collect();
    members.sort_unstable();
    let state = format!("empty {} {}", pods.pods[2].address, members.join(","));
    // This stands in for a pod 2 that tells the others that it is empty, but has not heard from them yet.
    let listener = TcpListener::bind(pods.pods[2].address).expect("a free address");
    listener.set_nonblocking(true).expect("a socket");
    pods.start(0);
    pods.start(1);
    let mut sockets = Vec::new();
    wait_until("two have founded", || {
        if let Ok((mut socket, _)) = listener.accept() {
            let _ = write!(socket, "+OK\r\n${}\r\n{state}\r\n", state.len());
            sockets.push(socket);
        }
        (0..2).all(|pod| pods.log(pod).contains("listening on")).then_some(())
    });
    drop(sockets);
    release(listener);
    for pod in 0..2 {
        wait_until("it cannot reach pod 2", || pods.log(pod).contains("refused").then_some(()));
        pods.await_reason(pod, "has not reported yet whether it has data");
    }
    pods.start(2);
    assert_eq!(pods.await_voters(), [1, 2, 3]);
}

#[test]
fn without_a_majority_the_empty_pods_wait_until_the_survivor_is_recovered() {
    let mut pods = Pods::with_data(Plain, 3);
    let survivor = pods.leader();
    let lost = [(survivor + 1) % 3, (survivor + 2) % 3];
    lost.iter().for_each(|pod| pods.lose(*pod));
    lost.iter().for_each(|pod| pods.start(*pod));
    lost.iter().for_each(|pod| pods.await_reason(*pod, "waits to join the cluster at"));
    // They found nothing while the survivor is down, either.
    pods.stop(survivor, Signal::KILL);
    for pod in lost {
        pods.await_reason(pod, &format!("they are empty: {} cannot be reached", pods.pods[survivor].address));
    }
    for pod in lost {
        pods.stop(pod, Signal::TERM);
        assert!(!pods.data(pod).join("header").exists());
    }
    run_with_status(&mut pods.command(survivor, &["member", "recover"]), 0);
    (0..3).for_each(|pod| pods.start(pod));
    pods.assert_works();
}

#[test]
fn pods_that_have_all_lost_their_directories_found_a_new_cluster() {
    let mut pods = Pods::with_data(Plain, 3);
    (0..3).for_each(|pod| pods.lose(pod));
    (0..3).for_each(|pod| pods.start(pod));
    assert_eq!(pods.await_voters(), [1, 2, 3]);
    assert_eq!(pods.submit(&["GET", "first"]), Value::Null);
}

#[test]
fn a_directory_with_a_log_but_no_header_is_not_empty() {
    let mut pods = Pods::with_data(Plain, 1);
    pods.submit(&["SET", "long", &"x".repeat(10_000)]);
    pods.stop(0, Signal::TERM);
    fs::remove_file(pods.data(0).join("header")).expect("a file");
    let text = run_with_status(&mut pods.command(0, &[]), 2);
    assert!(text.contains("the directory has a log") && !text.contains("founding"), "{text}");
}

#[test]
fn three_pods_grow_to_five_of_which_two_may_be_lost_at_once() {
    let mut pods = Pods::with_data(Plain, 3);
    pods.replicas = 5;
    pods.start(3);
    pods.start(4);
    assert_eq!(pods.assert_works(), [1, 2, 3, 4, 5]);
    for pod in (0..3).rev() {
        pods.stop(pod, Signal::TERM);
        pods.start(pod);
        assert_eq!(pods.assert_works(), [1, 2, 3, 4, 5]);
    }
    let leader = pods.leader();
    let lost = [leader, (leader + 1) % 5];
    lost.iter().for_each(|pod| pods.lose(*pod));
    lost.iter().for_each(|pod| pods.start(*pod));
    assert_eq!(pods.assert_works()[3..], [6, 7]);
}

/// A StatefulSet gives the first pod the longer list only once the new pods are ready.
#[test]
fn one_pod_grows_to_three() {
    let mut pods = Pods::with_data(Plain, 1);
    pods.replicas = 3;
    (1..3).for_each(|pod| pods.start(pod));
    assert_eq!(pods.assert_works(), [1, 2, 3]);
    pods.stop(0, Signal::TERM);
    pods.start(0);
    assert_eq!(pods.assert_works(), [1, 2, 3]);
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn a_pod_that_is_killed_after_any_step_goes_on_with_or_without_its_directory() {
    for keeps_directory in [true, false] {
        let mut pods = Pods::new(Plain);
        let interrupt = |pods: &mut Pods, step: &str| {
            let before = pods.log(0).len();
            pods.start(0);
            wait_until(step, || pods.log(0)[before..].contains(step).then_some(()));
            if keeps_directory {
                pods.stop(0, Signal::KILL);
            } else {
                pods.lose(0);
            }
            pods.start(0);
        };
        pods.start(1);
        pods.start(2);
        interrupt(&mut pods, "founding a cluster");
        pods.await_voters();
        pods.submit(&["SET", "first", "kept"]);
        for step in ["joined as member", "listening on", "has a vote"] {
            pods.lose(0);
            interrupt(&mut pods, step);
            pods.assert_works();
        }
    }
}

#[test]
fn a_pod_serves_both_address_families_and_shows_each_address_as_its_client_knows_it() {
    let mut pods = Pods::new(Plain);
    (pods.replicas, pods.keeps_wildcard) = (1, true);
    pods.start(0);
    pods.await_voters();
    assert_eq!(pods.submit_as_application(0, &["SET", "first", "kept"]), Value::ok());
    let ips = [IpAddr::from(Ipv4Addr::LOCALHOST), Ipv6Addr::LOCALHOST.into()];
    // A container may have no IPv6.
    for ip in ips.into_iter().filter(|ip| TcpListener::bind((*ip, 0)).is_ok()) {
        let address = SocketAddr::new(ip, pods.pods[0].standalone.port());
        let mut client = Client::connect(address).expect("it listens");
        assert_eq!(client.submit(&["AUTH", STANDALONE_PASSWORD]), Value::ok());
        assert_eq!(client.submit(&["GET", "first"]), Value::bulk("kept"));
        let info = client.submit(&["CLIENT", "INFO"]);
        info.assert_contains(&format!(" laddr={address} "));
        info.assert_lacks("::ffff:");
    }
}

/// The check for an upgrade to `replicas` pods, of which the first `existing` have an address. `changes` are
/// assignments to its variables.
fn upgrade_check(pods: &Pods, existing: usize, replicas: usize, changes: &str) -> Command {
    // This stands in for the cluster's DNS.
    let getent = r#"getent() { [ "$2" != absent ] && [ "$DNS" = up ]; }"#;
    let script = format!("{getent}\nDNS=up STRATEGY=RollingUpdate TLS=off STEADY=0 {changes}\n{UPGRADE_CHECK}");
    let address = |pod: usize| if pod < existing { pods.pods[pod].http.to_string() } else { "absent:7080".to_owned() };
    let mut command = child::command("bash");
    command.args(["-c", &script, "check"]).args((0..replicas).map(address));
    command
}

/// Runs an [`upgrade_check`], and returns its output.
fn check_upgrade(pods: &Pods, existing: usize, replicas: usize, changes: &str, status: i32) -> String {
    // A check that should pass has time for a slow machine.
    let changes = format!("PATIENCE={} {changes}", if status == 0 { 60 } else { 0 });
    let text = run_with_status(&mut upgrade_check(pods, existing, replicas, &changes), status);
    assert_eq!(text.contains("upgradeCheck.enabled=false"), status != 0, "{text}");
    text
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn an_upgrade_needs_ready_members_and_a_pod_for_each_voter() {
    let mut pods = Pods::with_data(Plain, 3);
    let refusal = |pods: &Pods, existing, replicas, changes, reason: &str| {
        wait_until(reason, || check_upgrade(pods, existing, replicas, changes, 1).contains(reason).then_some(()));
    };
    check_upgrade(&pods, 3, 3, "", 0);
    check_upgrade(&pods, 3, 5, "", 0);
    refusal(&pods, 3, 2, "", "has 3 voters, but replicaCount is 2");
    refusal(&pods, 3, 2, "STRATEGY=OnDelete", "has 3 voters, but replicaCount is 2");
    refusal(&pods, 3, 3, "TLS=on", "must be replaced together");
    check_upgrade(&pods, 3, 3, "TLS=on STRATEGY=OnDelete", 0);

    pods.stop(2, Signal::KILL);
    refusal(&pods, 3, 3, "", &format!("{} is not ready: it does not answer", pods.pods[2].http));
    refusal(&pods, 2, 3, "", "Only 2 of the 3 voters are ready");
    check_upgrade(&pods, 3, 3, "STRATEGY=OnDelete", 0);
    pods.start(2);
    pods.assert_works();
    check_upgrade(&pods, 3, 3, "", 0);
}

/// A pod that an earlier upgrade has deleted is ready until its `preStop` ends.
#[test]
fn an_upgrade_is_refused_if_a_member_stops_soon_after_all_were_ready() {
    let mut pods = Pods::with_data(Plain, 3);
    check_upgrade(&pods, 3, 3, "", 0);
    let mut command = upgrade_check(&pods, 3, 3, "PATIENCE=0 STEADY=120");
    let mut check = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("bash");
    let mut lines = BufReader::new(check.stdout.take().expect("a pipe")).lines();
    let first = lines.next().and_then(Result::ok);
    pods.stop(2, Signal::TERM);
    let output = check.wait_with_output().expect("it ends");
    assert_eq!(first.as_deref(), Some("All members are ready. They must stay so for 120 s."));
    assert_eq!(output.status.code(), Some(1));
    assert!(String::from_utf8_lossy(&output.stderr).contains("an earlier upgrade is still replacing pods"));
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn the_check_passes_before_the_first_installation_and_needs_no_certificate() {
    let mut pods = Pods::new(Transport::Tls);
    check_upgrade(&pods, 0, 3, "TLS=on", 0);
    assert!(check_upgrade(&pods, 0, 3, "TLS=on DNS=down", 1).contains("DNS does not answer"));
    pods.start(0);
    pods.await_reason(0, "cannot be reached");
    assert!(check_upgrade(&pods, 1, 3, "TLS=on", 1).contains("cannot be reached"));
    (1..3).for_each(|pod| pods.start(pod));
    pods.await_voters();
    check_upgrade(&pods, 3, 3, "TLS=on", 0);
    assert!(check_upgrade(&pods, 3, 3, "PATIENCE=60", 1).contains("must be replaced together"));
}
