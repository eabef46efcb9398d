//! Tests of `leasekv-server status`.

use std::fs;
use std::process::Command;
use std::time::{Duration, SystemTime};

use rustix::process::Signal;
use serde_json::{Value, json};

use crate::addresses::free_addresses;
use crate::certificates::Authority;
use crate::child;
use crate::client::{Value as Reply, request};
use crate::cluster::{Cluster, MEMBERS_PASSWORD, STANDALONE, wait_until};
use crate::operator::{member_command, run_with_status};
use crate::proxy::Proxy;

const PROBLEM: (&str, i32) = ("serving with a problem", 1);
const NOT_SERVING: (&str, i32) = ("not serving", 3);

pub(super) fn status(options: &str) -> Command {
    let mut command = child::command(env!("CARGO_BIN_EXE_leasekv-server"));
    command.arg("status").args(options.split(' '));
    command
}

/// A `status` that knows one member, and has ample time.
fn patient(cluster: &Cluster, position: usize) -> Command {
    status(&format!("--at {} --timeout 60", cluster.address(position)))
}

/// Repeats `status` until it gives this verdict, and each member's problem begins with its text. `-` stands for none.
fn await_report(at: &str, (verdict, exit_status): (&str, i32), problems: &[&str]) -> Value {
    wait_until("the report is as expected", || {
        let output = status(&format!("--json --timeout 2 --at {at}")).output().expect("it runs");
        let report: Value = serde_json::from_slice(&output.stdout).expect("JSON");
        println!("{report}");
        let members = report["members"].as_array().expect("a list");
        let fits = |(member, start): (&Value, &&str)| member["problem"].as_str().unwrap_or("-").starts_with(start);
        let is_expected = members.len() == problems.len() && members.iter().zip(problems).all(fits);
        assert_eq!(report["verdict"] == verdict, output.status.code() == Some(exit_status));
        (is_expected && report["verdict"] == verdict).then_some(report)
    })
}

/// The problems of three members, of which one has `problem`.
fn only(position: usize, problem: &str) -> [&str; 3] {
    std::array::from_fn(|other| if other == position { problem } else { "-" })
}

#[test]
fn a_single_server_is_healthy_until_it_is_frozen_or_stopped() {
    let mut cluster = Cluster::start(1, &[]);
    let at = cluster.running_addresses();
    let report = run_with_status(patient(&cluster, 0).arg("--json"), 0);
    let member = json!({"id": "0001", "address": at, "role": "leader", "version": env!("CARGO_PKG_VERSION"),
        "lag_entries": 0, "lag_ms": 0, "problem": null});
    let expected = json!({"verdict": "healthy", "reason": "member 0001 leads", "members": [member]});
    assert_eq!(serde_json::from_str::<Value>(&report).expect("JSON"), expected);
    cluster.signal(0, Signal::STOP);
    await_report(&at, NOT_SERVING, &["no reply: "]);
    cluster.kill(0);
    await_report(&at, NOT_SERVING, &["unreachable: "]);
}

#[test]
fn a_server_that_refuses_new_clients_has_a_problem() {
    let cluster = Cluster::start(1, &["--max-clients", "3"]);
    let admitted = || {
        let mut client = cluster.client(0);
        (client.submit(&["SET", "a", "1"]) == Reply::ok()).then_some(client)
    };
    let mut clients = Vec::from_iter((0..3).map(|_| wait_until("a client is admitted", admitted)));
    await_report(&cluster.running_addresses(), PROBLEM, &["too many clients: "]);
    clients.pop();
    run_with_status(&mut patient(&cluster, 0), 0);
}

#[test]
fn any_member_leads_to_all_others_and_to_learners() {
    let mut cluster = Cluster::with_data(3, &[]);
    let learner = cluster.add(free_addresses(1)[0]);
    cluster.restart_with(learner, &["--learner", "--join", &cluster.running_addresses()]);
    cluster.await_value(learner, "first", "kept");
    for position in 0..4 {
        let text = run_with_status(&mut patient(&cluster, position), 0);
        assert_eq!([" leader ", " follower ", " learner "].map(|role| text.matches(role).count()), [1, 2, 1], "{text}");
        assert!(text.lines().last().expect("a verdict").starts_with("healthy: "), "{text}");
    }
}

#[test]
fn a_frozen_leader_is_a_problem_and_a_second_failure_ends_the_service() {
    let mut cluster = Cluster::with_data(3, &[]);
    let (at, frozen) = (cluster.running_addresses(), cluster.leader());
    cluster.signal(frozen, Signal::STOP);
    let mut problems = only(frozen, "frozen: ");
    let report = await_report(&at, PROBLEM, &problems);
    assert_eq!(report["members"][frozen]["role"], "follower");
    assert_eq!(report["members"][frozen]["lag_ms"], Value::Null, "the new leader has never heard from it");

    let (killed, last) = ((frozen + 1) % 3, (frozen + 2) % 3);
    cluster.kill(killed);
    (problems[killed], problems[last]) = ("unreachable: ", "not ready: th");
    await_report(&at, NOT_SERVING, &problems);

    let mut waiting = patient(&cluster, last);
    let waiting = std::thread::spawn(move || run_with_status(&mut waiting, 0));
    cluster.signal(frozen, Signal::CONT);
    cluster.restart(killed);
    waiting.join().expect("it waits for the election");
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn a_member_in_a_long_script_is_busy() {
    for distance_from_leader in [0, 1] {
        let cluster = Cluster::with_data(3, &["--max-request-time", "100"]);
        let busy = (cluster.leader() + distance_from_leader) % 3;
        let mut client = cluster.client(busy);
        client.submit(&["READONLY"]);
        client.send(&request(&["EVAL_RO", "while true do end", "1", "first"])).expect("it is read");
        let at = cluster.address((busy + 1) % 3).to_string();
        // The second report comes after a frozen member would have lost its links.
        for _ in 0..2 {
            await_report(&at, PROBLEM, &only(busy, "busy: "));
        }
    }
}

#[test]
fn the_config_file_of_a_stopped_member_leads_to_the_others_with_tls() {
    let (authority, files) = (Authority::new(), tempfile::tempdir().expect("a directory"));
    let expiry = SystemTime::now() + Duration::from_secs(60 * 3_600);
    authority.issue_with(files.path(), "127.0.0.1", |it| it.not_after = expiry.into());
    let [cert, key, ca, config] =
        ["cert", "key", "ca", "conf"].map(|name| files.path().join(name).display().to_string());
    let options = ["--tls-cert", &cert, "--tls-key", &key, "--tls-ca", &ca];
    let mut cluster = Cluster::start_with(3, &options, Some(authority.client_config()));
    let (own, members, former) = (cluster.address(0), cluster.running_addresses(), free_addresses(1)[0]);
    fs::write(&config, format!("listen = {own}\nmembers = {members},{former}\ntls-ca = {ca}\n")).expect("a file");
    let text = run_with_status(&mut status(&format!("--config {config} --timeout 60")), 0);
    assert_eq!(text.matches("expires within 3 days").count(), 3, "{text}");
    cluster.kill(0);
    run_with_status(&mut member_command(&format!("list --config {config}")), 0);
    wait_until("the others serve", || {
        let output = status(&format!("--config {config} --timeout 2")).output().expect("it runs");
        output.stdout.ends_with(b"look at 0001\n").then_some(())
    });
}

#[test]
fn a_member_may_stop_while_the_others_are_a_majority_even_if_memory_is_full() {
    let mut cluster = Cluster::with_data(3, &["--max-memory", "100kb"]);
    let mut keys = (0..).map(|number| format!("key{number}"));
    while cluster.submit_with_retries(&["SET", &keys.next().expect("a key"), &"x".repeat(500)]) == Reply::ok() {}
    let at = cluster.running_addresses();
    await_report(&at, PROBLEM, &["memory full: "; 3]);
    for position in 0..3 {
        let text = run_with_status(patient(&cluster, position).arg("--may-stop"), 0);
        assert!(text.lines().last().expect("an answer").starts_with("may stop: without member 000"), "{text}");
    }
    cluster.kill(2);
    let [running, stopped] = [0, 2].map(|position| cluster.address(position));
    let text = run_with_status(&mut status(&format!("--may-stop {running} --at {at} --timeout 1")), 1);
    assert!(text.contains("\nmust not stop: "), "{text}");
    let text = run_with_status(&mut status(&format!("--at {running} --timeout 60 --json --may-stop {stopped}")), 0);
    assert_eq!(serde_json::from_str::<Value>(&text).expect("JSON")["may_stop"], true);
    for (options, problem) in [("--may-stop", "say which one"), ("--may-stop here", "expected a member's ID")] {
        assert!(run_with_status(&mut status(&format!("--at {at} {options}")), 2).contains(problem), "{options}");
    }
}

#[test]
fn options_that_differ_and_a_held_format_have_notes() {
    let mut cluster = Cluster::with_data(2, &["--hold-version", "--max-memory", "10mb"]);
    cluster.terminate(1);
    cluster.set_options(&["--max-memory", "1mb", "--reads", "lease", "--refuse-flush"]);
    cluster.restart(1);
    let text = run_with_status(&mut patient(&cluster, 0), 0);
    for note in ["--max-memory differs", "--reads differs", "--refuse-flush differs", "the format upgrade to"] {
        assert!(text.contains(&format!("\nnote: {note}")), "{note}: {text}");
    }
    assert_eq!(text.matches("\nnote: ").count(), 4, "{text}");
}

#[test]
fn a_refused_login_is_no_verdict() {
    let users = "user default off\nuser watcher on >W +info +leasekv.member\nuser lister on >L +leasekv.member\n";
    let cluster = Cluster::with_users(3, users, &[]);
    for (options, password, exit_status, expected) in [
        (&[][..], MEMBERS_PASSWORD, 0, "healthy"),
        (&["--user", "watcher"], "W", 0, "healthy"),
        (&["--user", "lister"], "L", 2, "needs +info +leasekv.member"),
        (&[], "wrong", 2, "needs its password"),
    ] {
        let text = run_with_status(patient(&cluster, 0).args(options).env("LEASEKV_PASSWORD", password), exit_status);
        assert!(text.contains(expected), "{text}");
    }
}

#[test]
fn servers_of_two_clusters_are_not_healthy() {
    let clusters = [(); 2].map(|()| Cluster::start(1, &[]));
    let report = await_report(&clusters.each_ref().map(Cluster::running_addresses).join(","), PROBLEM, &["-", "-"]);
    assert!(report["reason"].as_str().is_some_and(|it| it.starts_with("split brain: 2 ")));
}

#[test]
fn member_list_escapes_a_servers_control_characters() {
    let cluster = Cluster::with_data(1, &[]);
    let proxy = Proxy::start(cluster.address(0));
    proxy.change_replies(|reply| Some(reply.replace("leader ", "leader\x1b")));
    let list = run_with_status(&mut member_command(&format!("list --at {}", proxy.address)), 0);
    assert!(list.contains("leader\u{fffd}") && list.lines().count() == 2, "{list}");
}

#[test]
fn each_side_of_a_split_brain_has_its_own_members_and_keys() {
    let mut cluster = Cluster::with_data(3, &[]).with_peers();
    // The survivor gets a higher term than the second cluster.
    (0..3).for_each(|_| _ = cluster.run_member("transfer"));
    cluster.submit_with_retries(&["SET", "last", "kept"]);
    cluster.await_value(2, "last", "kept");
    (0..3).for_each(|position| cluster.kill(position));
    (0..2).for_each(|position| cluster.wipe(position));
    (0..2).for_each(|position| cluster.restart(position));
    cluster.found_with_a_stand_in();
    cluster.submit_with_retries(&["SET", "second", "cluster"]);
    cluster.restart(2);
    let mut emptied = [0, 1].map(|position| cluster.address(position).to_string());
    emptied.sort();
    let text = wait_until("it is found", || {
        let output = status(&format!("--timeout 2 --at {}", cluster.running_addresses())).output().expect("it runs");
        String::from_utf8(output.stdout).ok().filter(|text| text.contains("split brain") && !text.contains("not reply"))
    });
    assert!(
        text.contains(&format!("answer: {} with 1 key; {} with ", emptied.join(", "), cluster.address(2))),
        "{text}"
    );
}

#[test]
fn a_learner_without_the_users_of_its_cluster_gets_a_note() {
    const USERS: &str = "user default off\nuser status on >secret +leasekv.member +info\n";
    let directory = tempfile::tempdir().expect("a directory");
    let [password, users] = [("password", "secret"), ("users", USERS)].map(|(name, text)| {
        std::fs::write(directory.path().join(name), text).expect("a file");
        format!("--{name}-file={}", directory.path().join(name).display())
    });
    let mut cluster = Cluster::start(1, &[&password, &users]);
    cluster.set_options(&[&password, "--learner", "--join", &cluster.address(0).to_string()]);
    let learner = cluster.add(crate::addresses::free_addresses(1)[0]);
    cluster.spawn(learner, &[]);
    cluster.await_log(learner, "] ready: ");
    let notes = |cluster: &Cluster| crate::security::tls::notes_of_status(cluster, &password).concat();
    assert!(notes(&cluster).contains("has no --users-file"), "{}", notes(&cluster));
    let mut as_user = crate::child::command(env!("CARGO_BIN_EXE_leasekv-server"));
    as_user.args(["status", "--user", "status", &password, "--at", &cluster.address(0).to_string()]);
    let said = crate::operator::run_with_status(&mut as_user, 1);
    assert!(said.contains(&format!("note: the member at {} refuses a login", cluster.address(learner))), "{said}");

    cluster.terminate(learner);
    cluster.restart_with(learner, &[&users]);
    assert!(!notes(&cluster).contains("--users-file"), "{}", notes(&cluster));
}

#[test]
fn a_member_whose_subscribers_the_others_cannot_count_warns_and_gets_a_note() {
    let cluster = Cluster::with_data(3, &[STANDALONE]);
    let follower = (cluster.leader() + 1) % 3;
    let has_note = || {
        let output = patient(&cluster, 0).output().expect("it runs");
        String::from_utf8_lossy(&output.stdout).contains("subscribe to more channels")
    };
    assert!(!has_note());
    let subscribers = Vec::from_iter((0..12).map(|client| {
        let mut subscriber = cluster.standalone_client(follower);
        (0..100).for_each(|number| drop(subscriber.submit(&["SUBSCRIBE", &format!("{client} {number:4000}")])));
        subscriber
    }));
    cluster.await_log(follower, "subscribe to more channels");
    wait_until("there is a note", || has_note().then_some(()));
    drop(subscribers);
    wait_until("the note has gone", || (!has_note()).then_some(()));
}
