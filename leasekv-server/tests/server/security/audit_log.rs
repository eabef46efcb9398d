//! Tests of the log's lines on who has done what, and of what applications see of operators.

use std::fs;

use crate::client::{Value, request};
use crate::cluster::{Cluster, STANDALONE, wait_until};

fn server_with_two_passwords() -> Cluster {
    let directory = tempfile::tempdir().expect("a directory");
    let [members, applications] = ["members-secret", "applications-secret"].map(|password| {
        let file = directory.path().join(&password[..1]);
        fs::write(&file, password).expect("a file");
        file.display().to_string()
    });
    Cluster::start(1, &[STANDALONE, "--password-file", &members, "--standalone-password-file", &applications])
}

#[test]
fn failed_logins_are_counted_and_logged_without_passwords_and_hide_no_flush() {
    let cluster = server_with_two_passwords();
    let mut client = cluster.standalone_client(0);
    client.submit(&["AUTH", "wrong-secret"]);
    client.submit(&["HELLO", "3", "AUTH", "applications-secret", "default"]);
    client.send(&request(&["AUTH", "guessed-secret"]).repeat(2_000)).expect("a connection");
    (0..2_000).for_each(|_| drop(client.read()));
    client.submit(&["AUTH", "applications-secret"]);
    client.submit(&["FLUSHALL"]);
    client.submit(&["CONFIG", "RESETSTAT"]);
    client.submit(&["INFO", "stats"]).assert_contains("acl_access_denied_auth:2002\r\n");

    let info = client.submit(&["CLIENT", "INFO"]).text();
    let address = info.split(' ').find_map(|field| field.strip_prefix("addr=")).expect("an address");
    cluster.await_log(0, &format!("failed login from {address} as user default"));
    cluster.await_log(0, &format!("failed login from {address} as an unknown user"));
    cluster.await_log(0, &format!("{address} (user default) has sent FLUSHALL"));
    cluster.await_log(0, "further failed logins: ");
    assert!(cluster.log(0).lines().count() < 1_000 && !cluster.log(0).contains("secret"));
}

#[test]
fn each_repeated_flush_has_its_own_line() {
    let cluster = Cluster::start(1, &[]);
    let mut client = cluster.client(0);
    for command in ["FLUSHALL", "FLUSHALL", "FLUSHALL", "FLUSHDB"] {
        client.submit(&[command]);
    }
    cluster.await_log(0, "has sent FLUSHDB");
    assert_eq!(cluster.log(0).matches("has sent FLUSHALL").count(), 3);
}

#[test]
fn commands_that_change_settings_functions_or_members_name_their_sender() {
    let cluster = server_with_two_passwords();
    let mut client = cluster.client(0);
    client.submit(&["AUTH", "members-secret"]);
    for (line, logged) in [
        ("CONFIG,SET,requirepas,secret,slowlog-max-len,5", "CONFIG SET \"slowlog-max-len\" \"5\"\n"),
        ("FUNCTION,LOAD,#!lua name=tools\nlocal secret", "FUNCTION LOAD \"tools\"\n"),
        ("FUNCTION,DELETE,a\n\x1b[2J", r#"FUNCTION DELETE "a\n\x1b[2J""#),
        ("ONCE,token,FUNCTION,FLUSH", "FUNCTION FLUSH"),
        ("SENTINEL,FAILOVER,mymaster", "SENTINEL FAILOVER"),
        ("LEASEKV.MEMBER,REMOVE,7;LEASEKV.MEMBER,REMOVE,7", r#"LEASEKV.MEMBER "REMOVE" "7""#),
        ("MULTI;SELECT,3;FLUSHDB;EXEC", "FLUSHDB for database 3 in a transaction"),
        ("SHUTDOWN", "SHUTDOWN"),
    ] {
        line.split(';').for_each(|it| drop(client.try_submit(&it.split(',').collect::<Vec<_>>())));
        cluster.await_log(0, &format!(" (user default, operator) has sent {logged}"));
    }
    assert_eq!(cluster.log(0).matches("REMOVE").count(), 1);
    assert!(!cluster.log(0).contains("secret"));
}

#[test]
fn applications_neither_see_nor_reset_the_slow_requests_of_operators() {
    let cluster = server_with_two_passwords();
    let (mut operator, mut application) = (cluster.client(0), cluster.standalone_client(0));
    operator.submit(&["AUTH", "members-secret"]);
    application.submit(&["AUTH", "applications-secret"]);
    operator.submit(&["CONFIG", "SET", "slowlog-log-slower-than", "0"]);
    operator.submit(&["GET", "of the operator"]);
    application.submit(&["GET", "of the application"]);
    let has = |log: &Value, key| format!("{log:?}").contains(&format!("{:?}", Value::bulk(key)));
    for words in [&["SLOWLOG", "GET", "-1"], &["EVAL", "return redis.call('SLOWLOG', 'GET', -1)", "0"]] {
        let log = application.submit(words);
        assert!(has(&log, "of the application") && !has(&log, "of the operator"), "{words:?}");
    }
    application.submit(&["SLOWLOG", "RESET"]);
    let log = operator.submit(&["SLOWLOG", "GET", "-1"]);
    assert!(has(&log, "of the operator") && !has(&log, "of the application"));
}

#[test]
fn repeated_refusals_are_counted_and_hide_no_others() {
    let cluster = Cluster::with_users(1, "user default off\nuser noisy on >a +get\nuser other on >b\n", &[]);
    let (mut client, mut requests) = (cluster.standalone_client(0), request(&["AUTH", "noisy", "a"]));
    for number in 0..200 {
        requests.extend([request(&["GET", &number.to_string()]), request(&["AUTH", "noisy", "old"])].concat());
    }
    for line in ["AUTH other wrong", "AUTH other b", "FLUSHALL", "FLUSHDB"] {
        requests.extend(request(&line.split(' ').collect::<Vec<_>>()));
    }
    client.send(&requests).expect("a connection");
    cluster.await_log(0, "is refused flushdb");
    let events = |line: &str| match line.split_once("; the last") {
        Some((start, _)) => start.rsplit(' ').next().and_then(|count| count.parse().ok()).expect("a count"),
        None => 1_usize,
    };
    let counts = |part: &str| cluster.log(0).lines().filter(|line| line.contains(part)).map(events).collect::<Vec<_>>();
    assert_eq!([counts("is refused flushall"), counts("as user other")], [[1], [1]]);
    for part in ["is refused get", "as user noisy"] {
        wait_until("all are counted", || (counts(part).iter().sum::<usize>() == 200).then_some(()));
        assert!(counts(part).len() < 10);
    }
}
