//! Tests of `MONITOR`.

use crate::client::{Client, Value, assert_matches, request};
use crate::cluster::{Cluster, STANDALONE, wait_until};

fn monitor(mut client: Client) -> Client {
    assert_eq!(client.submit(&["MONITOR"]), Value::ok());
    client
}

/// Reads the lines before that of `ECHO end`. Leaves out their times, and the test's own questions about the cluster.
fn lines(monitor: &mut Client) -> Vec<String> {
    let all = std::iter::repeat_with(|| {
        let line = monitor.read().expect("it is open").text();
        let (time, rest) = line.split_once(' ').expect("a time");
        assert!(time.parse::<f64>().is_ok() && time.split('.').nth(1).is_some_and(|it| it.len() == 6), "{line}");
        rest.replace("127.0.0.1:", "").replace(|it: char| it.is_ascii_digit(), "")
    });
    all.take_while(|line| !line.ends_with(r#""ECHO" "end""#)).filter(|line| !line.contains("PING")).collect()
}

#[test]
fn a_monitor_sees_the_clients_of_its_member_and_at_the_standalone_port_only_those_there() {
    let cluster = Cluster::with_data(3, &[STANDALONE]);
    let leader = cluster.leader();
    let (mut operator, mut application) = (cluster.client(leader), cluster.standalone_client(leader));
    let mut elsewhere = cluster.standalone_client((leader + 1) % 3);
    let (mut all, mut standalone) = (monitor(cluster.client(leader)), monitor(cluster.standalone_client(leader)));
    elsewhere.submit(&["EVAL", "redis.call('del','far')", "0"]);
    operator.submit(&["EVAL", "redis.call('del','own')", "0"]);
    application.submit(&["EVAL", "redis.call('del','app')", "0"]);
    application.submit(&["ECHO", "end"]);
    let of = |key| [format!(r#"[ ] "EVAL" "redis.call('del','{key}')" """#), format!(r#"[ lua] "del" "{key}""#)];
    assert_eq!(lines(&mut all), [of("own"), of("app")].concat());
    assert_eq!(lines(&mut standalone), of("app"));
}

/// Sends the requests in `lines` as one pipeline, and reads their replies.
fn pipeline(client: &mut Client, lines: &str) {
    let requests: Vec<_> = lines.split("; ").map(|line| request(&line.split(' ').collect::<Vec<_>>())).collect();
    client.send(&requests.concat()).expect("it is read");
    for _ in &requests {
        client.read().expect("a reply");
    }
}

/// The names of the commands that a monitor sees.
fn names(monitor: &mut Client) -> String {
    let lines = lines(monitor);
    lines.iter().filter_map(|line| line.split('"').nth(1)).collect::<Vec<_>>().join(" ")
}

#[test]
fn the_commands_of_a_transaction_are_shown_in_order_and_only_if_it_runs() {
    let cluster = Cluster::with_data(3, &[STANDALONE]);
    let leader = cluster.leader();
    let follower = (leader + 1) % 3;
    for position in [leader, follower] {
        let (mut client, mut monitor) =
            (cluster.standalone_client(position), monitor(cluster.standalone_client(position)));
        // Redis 7.0 shows the same lines.
        for (sent, shown) in [
            ("WATCH a; SET a 1; MULTI; INCR b; EXEC; GET b", "WATCH SET MULTI EXEC GET"),
            ("WATCH a; MULTI; INCR b; DECR b; EXEC; GET b", "WATCH MULTI INCR DECR EXEC GET"),
            ("MULTI; INCR a; EXEC; WATCH a; DEL a; MULTI; DECR b; EXEC", "MULTI INCR EXEC WATCH DEL MULTI EXEC"),
            ("MULTI; INCR b; NONSENSE; EXEC", "MULTI EXEC"),
            ("MULTI; INCR b; DISCARD", "MULTI DISCARD"),
        ] {
            pipeline(&mut client, &format!("{sent}; ECHO end"));
            assert_eq!(names(&mut monitor), shown, "{sent}");
        }
    }
    let (mut client, mut monitor) = (cluster.client(leader), monitor(cluster.client(leader)));
    pipeline(&mut client, "MULTI; EVAL redis.call('del','a') 0; EXEC");
    client.submit(&["ECHO", "end"]);
    assert_eq!(names(&mut monitor), "MULTI EVAL EXEC del");
}

#[test]
fn the_commands_of_a_transaction_that_is_refused_at_its_end_are_not_shown() {
    let cluster = Cluster::with_data(1, &["--max-memory", "1mb"]);
    let mut client = cluster.client(0);
    pipeline(&mut client, "MULTI; SET a 1");
    cluster.submit_with_retries(&["SETRANGE", "large", "2000000", "x"]);
    let mut monitor = monitor(cluster.client(0));
    assert_matches!(client.submit(&["EXEC"]), Value::Error(error) if error.contains("OOM"));
    client.submit(&["ECHO", "end"]);
    assert_eq!(names(&mut monitor), "EXEC");
}

#[test]
fn lines_have_no_passwords_and_no_raw_bytes() {
    let cluster = Cluster::with_data(1, &[]);
    let (mut client, mut monitor) = (cluster.client(0), monitor(cluster.client(0)));
    let address = client.submit(&["CLIENT", "INFO"]).text();
    let address = address.split(' ').find_map(|it| it.strip_prefix("addr=")).expect("an address");
    assert_matches!(monitor.read().expect("it is open").text(), reply if reply.ends_with(&format!(r#" [0 {address}] "CLIENT" "INFO""#)));
    client.submit(&["SELECT", "7"]);
    client.submit(&["GET", "\"\\'\r\n\t\x07\x08\0\x7fé"]);
    monitor.read().expect("it is open");
    let line = monitor.read().expect("it is open").text();
    assert!(line.ends_with(&format!(r#" [7 {address}] "GET" "\"\\'\r\n\t\a\b\x00\x7f\xc3\xa9""#)), "{line}");
    for line in [
        "HELLO 2 AUTH me secret",
        "CONFIG SET requirepass secret",
        "ONCE t AUTH secret",
        "MULTI",
        "AUTH secret",
        "EXEC",
        "ECHO end",
    ] {
        client.submit(&line.split(' ').collect::<Vec<_>>());
    }
    let expected = [
        r#""HELLO" "" "AUTH" "(redacted)" "(redacted)""#,
        r#""ONCE" "t" "AUTH" "(redacted)""#,
        r#""MULTI""#,
        r#""AUTH" "(redacted)""#,
        r#""EXEC""#,
    ];
    assert_eq!(lines(&mut monitor), expected.map(|words| format!("[ ] {words}")));
}

#[test]
fn a_slow_monitor_is_disconnected_and_delays_nobody() {
    let cluster = Cluster::with_data(1, &["--max-buffers", "1mb", "--max-request", "256kb"]);
    let (_monitor, mut client) = (monitor(cluster.client(0)), cluster.client(0));
    let key = "k".repeat(200_000);
    client.submit(&["CLIENT", "LIST"]).assert_contains("flags=O");
    wait_until("it is gone", || {
        (0..8).for_each(|_| assert_eq!(client.submit(&["GET", &key]), Value::Null));
        (!client.submit(&["CLIENT", "LIST"]).text().contains("flags=O")).then_some(())
    });
}
