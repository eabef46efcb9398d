//! Replies that are switched off, replies that are far longer than their estimates, and bursts of messages.

use crate::client::{Client, Value, assert_matches, request};
use crate::cluster::{Cluster, STANDALONE, Transport, with_and_without_tls};

with_and_without_tls!(
    replies_are_switched_off_and_skipped,
    subscribers_that_read_survive_a_burst,
    #[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
    a_pipeline_of_unexpectedly_long_replies_is_slowed_down,
);

/// Encodes requests that are separated by `; `.
fn pipeline(lines: &str) -> Vec<u8> {
    lines.split("; ").flat_map(|line| request(&line.split(' ').collect::<Vec<_>>())).collect()
}

fn shown(value: &Value) -> String {
    match value {
        Value::List(all) => all.iter().map(shown).collect::<Vec<_>>().join(" "),
        Value::Null => "null".to_owned(),
        _ => value.text(),
    }
}

/// Sends a pipeline, and returns all that arrives before the reply to a further request.
fn exchange(client: &mut Client, lines: &str) -> String {
    client.send(&pipeline(&format!("{lines}; ECHO end"))).expect("it is read");
    let replies = std::iter::repeat_with(|| client.read().expect("a reply"));
    shown(&Value::List(replies.take_while(|it| *it != Value::bulk("end")).collect()))
}

/// Connections to both ports of the leader, and to a follower's standalone port.
fn at_each_port(cluster: &Cluster) -> [Client; 3] {
    let leader = cluster.leader();
    [cluster.client(leader), cluster.standalone_client(leader), cluster.standalone_client((leader + 1) % 3)]
}

fn replies_are_switched_off_and_skipped(transport: Transport) {
    let cluster = Cluster::start_over(transport, 3, &[STANDALONE]);
    for mut client in at_each_port(&cluster) {
        for (lines, expected) in [
            ("CLIENT REPLY OFF; SET a 1; INCR a; CLIENT REPLY ON; GET a", "OK 2"),
            ("INCR a; client reply skip; INCR a; INCR a", "3 5"),
            (
                "CLIENT REPLY OFF; MULTI; INCR a; PING; EXEC; LPOP a; NOSUCH; CLIENT REPLY SKIP; PING; PING; RESET",
                "RESET",
            ),
            ("CLIENT REPLY SKIP; CLIENT REPLY SKIP; WAIT 0 1; CLIENT REPLY SKIP; BLPOP none 0.01; GET a", "6"),
            ("CLIENT REPLY SKIP; INFO; CLIENT REPLY SKIP; RESET; CLIENT REPLY maybe", "ERR syntax error"),
            (
                "CLIENT REPLY SKIP; HELLO 3; CLIENT REPLY OFF; CLIENT TRACKING ON; GET a; DEL a; RESET",
                "invalidate a RESET",
            ),
            ("CLIENT REPLY OFF; HELLO 3; SUBSCRIBE c; PUBLISH c m; RESET", "subscribe c 1 message c m RESET"),
        ] {
            assert_eq!(exchange(&mut client, lines), expected, "{lines}");
        }
    }
}

#[test]
fn a_refusal_that_would_be_dropped_closes_the_connection() {
    let cluster = Cluster::start(3, &[]);
    let follower = (cluster.leader() + 1) % 3;
    for write in ["SET a 1", "MULTI; SET a 1; EXEC", "WATCH a"] {
        let mut client = cluster.client(follower);
        client.send(&pipeline(&format!("PING; CLIENT REPLY OFF; {write}; CLIENT REPLY ON"))).expect("it is read");
        assert_eq!(client.read().expect("a reply").text(), "PONG");
        assert!(client.is_closed(), "{write}");
    }
    cluster.await_log(follower, "its replies are off, and a request was refused: MOVED");
}

fn a_pipeline_of_unexpectedly_long_replies_is_slowed_down(transport: Transport) {
    const BYTES: usize = 2 << 20;
    let cluster = Cluster::start_over(transport, 3, &[STANDALONE, "--max-buffers", "4mb"]);
    let fill = format!(
        "for i = 1, 10000 do redis.call('HSET', 'h', i, i) end redis.call('HSET', 'h', 'long', ('x'):rep({BYTES}))"
    );
    for (mut client, mut other) in at_each_port(&cluster).into_iter().zip(at_each_port(&cluster)) {
        client.submit(&["EVAL", &fill, "0"]);
        for (first, lines) in [("SET a 1", "HGET h long"), ("PING", "MULTI; HGET h long; EXEC")] {
            client.send(&[pipeline(first), pipeline(lines).repeat(40)].concat()).expect("it is read");
            assert_eq!(exchange(&mut other, "SET b 1; HGET h 7"), "OK 7");
            let replies = (0..=40 * lines.split(';').count()).map(|_| shown(&client.read().expect("a reply")).len());
            assert_eq!(replies.filter(|length| *length == BYTES).count(), 40);
        }
    }
}

fn subscribers(cluster: &Cluster, count: usize) -> Vec<Client> {
    let mut all: Vec<Client> = (0..count).map(|_| cluster.client(0)).collect();
    all.iter_mut().for_each(|it| _ = it.submit(&["SUBSCRIBE", "news"]));
    all
}

/// Each socket takes a whole burst, but together they take several times `--max-buffers`.
fn subscribers_that_read_survive_a_burst(transport: Transport) {
    let cluster = Cluster::start_over(transport, 1, &["--max-buffers", "1mb"]);
    let mut all = subscribers(&cluster, 100);
    for (count, bytes) in [(13, 3_000), (1, 40_000)] {
        let text = "x".repeat(bytes);
        exchange(
            &mut cluster.leader_client(),
            &format!("MULTI; {}EXEC", format!("PUBLISH news {text}; ").repeat(count)),
        );
        for subscriber in &mut all {
            (0..count).for_each(
                |_| assert_matches!(shown(&subscriber.read().expect("a message")), it if it.ends_with(&text)),
            );
        }
    }
}

#[test]
fn subscribers_that_do_not_read_go_with_few_lines_in_the_log() {
    let cluster = Cluster::start(1, &["--max-buffers", "1mb"]);
    let (_deaf, mut publisher) = (subscribers(&cluster, 25), cluster.leader_client());
    publisher.submit(&["EVAL", "redis.call('PUBLISH', 'news', ('x'):rep(15000000))", "0"]);
    cluster.await_log(0, "further connections that were closed: 15;");
    assert_eq!(cluster.log(0).matches("limit of 1048576 (--max-buffers").count(), 11);
    assert_eq!(publisher.submit(&["PUBLISH", "news", "x"]), Value::Integer(0));
}
