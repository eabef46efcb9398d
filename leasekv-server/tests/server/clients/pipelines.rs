//! Tests of pipelines: a client sends many requests before it reads the first reply.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use crate::client::{Client, Value, assert_matches, request};
use crate::cluster::{Cluster, Transport, with_and_without_tls};

/// Sends a whole pipeline, and then reads its replies.
fn answers(client: &mut Client, pipeline: &[u8], count: usize) -> Vec<Value> {
    client.send(pipeline).expect("it is read");
    (0..count).map(|_| client.read().expect("a reply")).collect()
}

fn a_pipeline_is_answered_though_nothing_is_read_before_its_end(transport: Transport) {
    const COUNT: usize = 3_000;
    let cluster = Cluster::start_over(transport, 1, &[]);
    let mut client = cluster.leader_client();
    let value = "x".repeat(10_000);
    let both = [request(&["INCR", "n"]), request(&["SET", "a", &value, "GET"])];
    let replies = answers(&mut client, &both.concat().repeat(COUNT), 2 * COUNT);
    for (position, pair) in replies.chunks(2).enumerate() {
        assert_eq!(pair[0], Value::Integer(position as i64 + 1));
        assert_matches!(pair[1], reply if position == 0 || *reply == Value::bulk(&value));
    }
}

/// The requests keep arriving while the socket accepts no more replies.
fn each_request_of_a_pipeline_that_fills_both_directions_runs_once(transport: Transport) {
    const COUNT: usize = 10_000;
    let cluster = Cluster::start_over(transport, 1, &[]);
    let mut client = cluster.leader_client();
    let value = "x".repeat(1_000);
    let all = [request(&["SET", "a", &value]), request(&["GET", "a"]), request(&["INCR", "n"])];
    let replies = answers(&mut client, &all.concat().repeat(COUNT), 3 * COUNT);
    assert_eq!(replies.last(), Some(&Value::Integer(COUNT as i64)));
}

/// A client pipelines one write and a million PINGs. The PONGs must wait for the write's reply, and must all fit within
/// `--max-buffers` meanwhile.
fn a_million_pings_behind_a_write_are_answered(transport: Transport) {
    let cluster = Cluster::start_over(transport, 1, &["--max-buffers", "20000000"]);
    let mut client = cluster.leader_client();
    let pipeline = [request(&["INCR", "n"]), b"PING\r\n".repeat(1_000_000)].concat();
    let replies = answers(&mut client, &pipeline, 1_000_001);
    assert_eq!(replies[0], Value::Integer(1));
    let others: BTreeSet<String> = replies[1..].iter().map(Value::text).collect();
    assert_eq!(others, BTreeSet::from(["PONG".to_owned()]));
}

/// A client sends requests without reading the replies. Once the reply buffer is full, the server must answer each
/// further request with an error, so that the client can tell which ones ran.
fn requests_whose_replies_find_no_room_are_refused(transport: Transport) {
    const COUNT: usize = 3_000;
    let cluster = Cluster::start_over(transport, 1, &["--max-buffers", "4000000"]);
    let mut client = cluster.leader_client();
    let value = "x".repeat(50_000);
    let both = [request(&["INCR", "n"]), request(&["SET", "a", &value, "GET"])];
    let replies = answers(&mut client, &both.concat().repeat(COUNT), 2 * COUNT);
    let counts = replies.iter().filter_map(|reply| match reply {
        Value::Integer(count) => Some(*count),
        Value::Error(error) => {
            assert!(error.contains("--max-buffers"), "{error}");
            None
        }
        _ => None,
    });
    let counts: Vec<i64> = counts.collect();
    assert!((100..COUNT).contains(&counts.len()), "{}", counts.len());
    assert!(counts.iter().copied().eq(1..=counts.len() as i64));
    let last = Value::bulk(&counts.len().to_string());
    assert_eq!(client.submit(&["GET", "n"]), last);
    assert_eq!(cluster.client(0).submit(&["GET", "n"]), last);
}

/// A client pipelines a SET and many GETs of a large value. After the SET, the server must not run all the GETs at
/// once, because their replies would exceed `--max-buffers`.
fn long_values_that_are_read_behind_a_write_are_not_all_fetched_at_once(transport: Transport) {
    const COUNT: usize = 300;
    let cluster = Cluster::start_over(transport, 1, &["--max-buffers", "50000000"]);
    let mut client = cluster.leader_client();
    let value = "x".repeat(5_000_000);
    let pipeline = [request(&["SET", "a", &value]), request(&["GET", "a"]).repeat(COUNT)];
    let mut read_at = Instant::now();
    client.send(&pipeline.concat()).expect("it is read");
    assert_eq!(client.read().expect("a reply"), Value::ok());
    let (mut has_paused, mut refused) = (false, 0);
    for _ in 0..COUNT {
        let text = client.read().expect("a reply").text();
        // A busy machine can stop this client for the second after which the server rightly refuses its requests.
        has_paused |= std::mem::replace(&mut read_at, Instant::now()).elapsed() > Duration::from_millis(500);
        match has_paused && text.starts_with("ERR not run: clients must read") {
            true => refused += 1,
            false => assert_eq!(text.len(), value.len(), "{text:.200}"),
        }
    }
    (0..refused).for_each(|_| assert_eq!(client.submit(&["GET", "a"]).text().len(), value.len()));
}

/// `SET … NX GET` is a short write with a long reply. While the client reads no replies, the server must run only as
/// many of them as fit into `--max-buffers` and the socket's buffer.
fn short_writes_with_long_replies_are_not_all_run_at_once(transport: Transport) {
    let cluster = Cluster::start_over(transport, 1, &["--max-buffers", "4000000"]);
    let mut client = cluster.leader_client();
    let value = "x".repeat(1_000_000);
    assert_eq!(client.submit(&["SET", "a", &value]), Value::ok());
    let both = [request(&["INCR", "n"]), request(&["SET", "a", "b", "NX", "get"])];
    client.send(&both.concat().repeat(300)).expect("it is read");
    assert_eq!(client.read().expect("a reply"), Value::Integer(1));
    let count = cluster.leader_client().submit(&["GET", "n"]).text();
    assert!(count.parse::<u32>().expect("a number") < 100, "{count}");
}

/// The pipeline arrives in one read, because a follower disconnects a client that it has redirected for some seconds.
/// `simulation/scenarios/waits.rs` has a long one, in virtual time.
fn a_pipeline_to_a_follower_is_sent_to_the_leader(transport: Transport) {
    const COUNT: usize = 500;
    let cluster = Cluster::start_over(transport, 3, &[]);
    let leader = cluster.leader();
    let mut client = cluster.client((leader + 1) % 3);
    let expected = format!("MOVED 15495 {}", cluster.address(leader));
    let replies = answers(&mut client, &request(&["INCR", "a"]).repeat(COUNT), COUNT);
    let others = replies.iter().filter(|reply| reply.text() != expected);
    assert_eq!(others.count(), 0);
}

/// Without a leader, a request fails after a timeout. The server reads a long pipeline in many chunks, and must not
/// restart the timeout for each chunk.
fn without_a_leader_a_long_pipeline_is_refused(transport: Transport) {
    const COUNT: usize = 100_000;
    let mut cluster = Cluster::start_over(transport, 3, &[]);
    let leader = cluster.leader();
    let follower = (leader + 1) % 3;
    cluster.kill(leader);
    cluster.kill((leader + 2) % 3);
    let mut client = cluster.client(follower);
    let replies = answers(&mut client, &request(&["INCR", "a"]).repeat(COUNT), COUNT);
    let down = replies.iter().filter(|reply| reply.text().starts_with("CLUSTERDOWN"));
    // The first replies may be redirects, because the follower takes a while to notice that the leader is dead.
    assert!(down.count() > COUNT / 2);
    let state = client.submit(&["CLUSTER", "INFO"]).text();
    assert!(state.contains("cluster_state:fail"), "{state}");
}

with_and_without_tls!(
    a_pipeline_is_answered_though_nothing_is_read_before_its_end,
    each_request_of_a_pipeline_that_fills_both_directions_runs_once,
    #[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
    a_million_pings_behind_a_write_are_answered,
    requests_whose_replies_find_no_room_are_refused,
    #[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
    long_values_that_are_read_behind_a_write_are_not_all_fetched_at_once,
    short_writes_with_long_replies_are_not_all_run_at_once,
    a_pipeline_to_a_follower_is_sent_to_the_leader,
    #[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
    without_a_leader_a_long_pipeline_is_refused,
);
