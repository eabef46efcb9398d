//! Tests of blocking commands and of messages to subscribers.

use crate::client::{Client, Value, assert_matches, request};
use crate::cluster::{Cluster, STANDALONE, await_text, wait_until};

fn list(words: &[&str]) -> Value {
    Value::List(words.iter().map(|word| Value::bulk(word)).collect())
}

fn submit(client: &mut Client, line: &str) -> Value {
    client.submit(&line.split(' ').collect::<Vec<_>>())
}

/// Starts a cluster and connects to the leader.
fn start(count: usize) -> (Cluster, Client) {
    let cluster = Cluster::start(count, &[]);
    let client = cluster.leader_client();
    (cluster, client)
}

fn await_blocked(cluster: &Cluster, count: usize) {
    let line = format!("blocked_clients:{count}\r");
    await_text(&line, || submit(&mut cluster.leader_client(), "INFO clients"), &line);
}

/// Sends each request on a new connection, and waits until the request is blocked.
fn block<const N: usize>(cluster: &Cluster, texts: [&str; N]) -> [Client; N] {
    std::array::from_fn(|number| {
        let mut client = cluster.leader_client();
        client.send(format!("{}\r\n", texts[number]).as_bytes()).expect("a connection");
        await_blocked(cluster, number + 1);
        client
    })
}

fn reply(client: &mut Client) -> Value {
    client.read().expect("a reply")
}

#[test]
fn elements_go_to_the_clients_that_have_waited_longest() {
    let (cluster, mut client) = start(1);
    let [mut first, mut second, mut third] = block(&cluster, ["BLPOP a b 0", "BLMOVE b c LEFT LEFT 0", "BRPOP c b 0"]);
    // Fill both lists at once. `BLPOP a b` must pop only from `a`, and leave `b` to the next client.
    client.send(b"MULTI\r\nRPUSH a 1\r\nRPUSH b 2\r\nEXEC\r\n").expect("a connection");
    assert_eq!(reply(&mut first), list(&["a", "1"]));
    assert_eq!(reply(&mut second), Value::bulk("2"));
    assert_eq!(reply(&mut third), list(&["c", "2"]));

    // As in Redis, the list that was filled first is served first.
    let [mut worker] = block(&cluster, ["BLPOP a b 0"]);
    client.send(b"MULTI\r\nRPUSH b 4\r\nRPUSH a 3\r\nEXEC\r\n").expect("a connection");
    assert_eq!(reply(&mut worker), list(&["b", "4"]));
}

#[test]
fn requests_after_a_blocked_one_wait_for_its_reply_or_timeout() {
    let (cluster, mut client) = start(1);
    let [mut worker] = block(&cluster, ["BZPOPMIN z 0\r\nBLPOP a 0.01\r\nRPUSH a 1"]);
    assert_eq!(submit(&mut client, "EXISTS a"), Value::Integer(0));
    submit(&mut client, "ZADD z 5 job");
    assert_eq!([(); 3].map(|()| reply(&mut worker)), [list(&["z", "job", "5"]), Value::Null, Value::Integer(1)]);
}

#[test]
fn nothing_is_popped_for_a_client_that_has_gone() {
    let (cluster, mut client) = start(1);
    drop(block(&cluster, ["BLPOP a 0", "BLPOP a 0\r\nPING"]));
    await_blocked(&cluster, 0);
    submit(&mut client, "RPUSH a 1");
    assert_eq!(submit(&mut client, "LPOP a"), Value::bulk("1"));
}

#[test]
fn an_entry_reaches_each_reader_and_one_consumer_of_each_group() {
    let (cluster, mut client) = start(1);
    for line in ["XADD s 1 old 1", "XGROUP CREATE s g $", "XGROUP CREATE s h $"] {
        submit(&mut client, line);
    }
    let [served @ .., mut left] = block(
        &cluster,
        [
            "XREADGROUP GROUP g u BLOCK 0 STREAMS s >",
            "XREADGROUP GROUP h u BLOCK 0 STREAMS s >",
            "XREAD BLOCK 0 STREAMS s $",
            "XREAD BLOCK 0 STREAMS s $",
            "XREADGROUP GROUP g v BLOCK 0 STREAMS s >",
        ],
    );
    submit(&mut client, "XADD s 2 new 2");
    let new = submit(&mut client, "XREAD STREAMS s 1");
    for mut reader in served {
        assert_eq!(reply(&mut reader), new);
    }
    await_blocked(&cluster, 1);
    submit(&mut client, "FLUSHALL");
    reply(&mut left).assert_starts_with("UNBLOCKED ");
}

/// The replies take 60 MiB together, and the server buffers at most 40. Each is short enough for its socket's buffer.
#[test]
fn a_large_entry_reaches_more_groups_than_the_reply_buffers_hold() {
    const GROUPS: usize = 240;
    let cluster = Cluster::with_data(1, &[STANDALONE, "--max-request", "1048576", "--max-buffers", "4194304"]);
    let mut client = cluster.leader_client();
    for (key, connect) in [("a", Cluster::client as fn(&Cluster, usize) -> Client), ("b", Cluster::standalone_client)] {
        let readers = Vec::from_iter((0..GROUPS).map(|group| {
            let mut reader = connect(&cluster, 0);
            let create = format!("XGROUP CREATE {key} {group} $ MKSTREAM");
            let read = format!("XREADGROUP GROUP {group} c BLOCK 0 STREAMS {key} >");
            reader.send(format!("{create}\r\n{read}\r\n").as_bytes()).expect("a connection");
            reader
        }));
        await_blocked(&cluster, GROUPS);
        client.submit(&["XADD", key, "1", "field", &"x".repeat(256 << 10)]);
        let entry = client.submit(&["XREAD", "STREAMS", key, "0"]);
        for mut reader in readers {
            assert_eq!(reply(&mut reader), Value::ok());
            assert_matches!(reply(&mut reader), reply if *reply == entry);
        }
    }
}

#[test]
fn a_large_push_is_followed_at_once_by_its_pop() {
    let (cluster, mut client) = start(1);
    let ([mut worker], job) = (block(&cluster, ["BLPOP a 0"]), "x".repeat(2 << 20));
    client.send(&[request(&["RPUSH", "a", &job]), request(&["DEL", "a"])].concat()).expect("a connection");
    assert_eq!([(); 2].map(|()| reply(&mut client)), [1, 0].map(Value::Integer));
    assert_matches!(reply(&mut worker), reply if *reply == list(&["a", &job]));
}

#[test]
fn a_leader_that_stops_ends_the_waits_of_its_clients() {
    let (mut cluster, _) = start(3);
    let [mut worker] = block(&cluster, ["BLPOP a 0"]);
    assert!(cluster.terminate(cluster.leader()).success());
    assert!(worker.is_closed());
    cluster.submit_with_retries(&["RPUSH", "a", "1"]);
    assert_eq!(cluster.submit_with_retries(&["BLPOP", "a", "0"]), list(&["a", "1"]));
}

#[test]
fn messages_reach_the_subscribers_at_all_members_also_under_the_next_leader() {
    let (mut cluster, mut client) = start(3);
    let mut subscribers = vec![];
    for position in 0..3 {
        let mut subscriber = cluster.client(position);
        wait_until("it has caught up", || {
            (!submit(&mut subscriber, "INFO").text().contains("state_age_ms:-1")).then_some(())
        });
        submit(&mut subscriber, "PSUBSCRIBE news.*");
        subscribers.push(subscriber);
    }
    assert_eq!(submit(&mut client, "PUBLISH news.a 1"), Value::Integer(1));
    assert_eq!(submit(&mut client, "EVAL return(redis.call('publish','news.a',2)) 0"), Value::Integer(1));
    let expect = |all: &mut [Client], text| {
        all.iter_mut().for_each(|it| assert_eq!(reply(it), list(&["pmessage", "news.*", "news.a", text])))
    };
    expect(&mut subscribers, "1");
    expect(&mut subscribers, "2");
    let leader = cluster.leader();
    cluster.kill(leader);
    subscribers.remove(leader);
    cluster.submit_with_retries(&["PUBLISH", "news.a", "3"]);
    expect(&mut subscribers, "3");
}

#[test]
fn a_subscriber_that_does_not_read_is_disconnected() {
    let (cluster, mut client) = start(1);
    let mut subscriber = cluster.leader_client();
    submit(&mut subscriber, "SUBSCRIBE news");
    let publish = request(&["PUBLISH", "news", &"x".repeat(1 << 20)]);
    let received = (0..100).take_while(|_| {
        client.send(&publish).expect("a connection");
        reply(&mut client) == Value::Integer(1)
    });
    assert!((32..100).contains(&received.count()));
}

#[test]
fn a_blocked_subscriber_gets_its_messages() {
    let (cluster, mut client) = start(1);
    let [mut subscriber] = block(&cluster, ["HELLO 3\r\nSUBSCRIBE news\r\nBLPOP a 0"]);
    submit(&mut client, "PUBLISH news 1");
    let [_, _, message] = [(); 3].map(|()| reply(&mut subscriber));
    assert_eq!(message, list(&["message", "news", "1"]));
}

#[test]
fn a_read_after_a_push_sees_that_a_blocked_client_has_taken_the_element() {
    let (cluster, mut client) = start(3);
    for _ in 0..20 {
        let _worker = block(&cluster, ["BLPOP a 0"]);
        submit(&mut client, "RPUSH a 1");
        assert_eq!(submit(&mut client, "LLEN a"), Value::Integer(0));
    }
}

#[test]
fn a_client_that_has_sent_much_behind_its_blocking_request_takes_nothing_after_it_has_gone() {
    let (cluster, mut client) = start(1);
    let [mut gone] = block(&cluster, ["BLPOP q 0"]);
    gone.send(&request(&["ECHO", &"x".repeat(8 << 20)])).expect("it is read");
    drop(gone);
    await_blocked(&cluster, 0);
    submit(&mut client, "RPUSH q job");
    assert_eq!(submit(&mut client, "LLEN q"), Value::Integer(1));
}

#[test]
fn a_key_that_gets_another_type_does_not_end_the_wait_for_the_others() {
    let (cluster, mut client) = start(1);
    let waits =
        ["BLPOP k l 0", "BLMPOP 0 2 k m LEFT", "BZPOPMIN k z 0", "XREAD BLOCK 0 STREAMS k s $ 0", "BLPOP k none 0"];
    let [mut pop, mut multi, mut sorted, mut stream, mut patient] = block(&cluster, waits);
    for line in ["SET k x", "RPUSH l 1", "RPUSH m 2", "ZADD z 3 a", "XADD s 1-1 f v"] {
        submit(&mut client, line);
    }
    assert_eq!(reply(&mut pop), list(&["l", "1"]));
    assert_eq!(reply(&mut multi), Value::List(vec![Value::bulk("m"), list(&["2"])]));
    assert_eq!(reply(&mut sorted), list(&["z", "a", "3"]));
    assert_matches!(reply(&mut stream), Value::List(streams) if streams.len() == 1);
    submit(&mut client, "DEL k");
    submit(&mut client, "RPUSH k 4");
    assert_eq!(reply(&mut patient), list(&["k", "4"]));
}
