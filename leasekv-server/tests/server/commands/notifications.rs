//! Tests of keyspace notifications and shard channels in a cluster. `tests/redis` compares the events with Redis'.

use rustix::process::Signal;

use crate::client::{Client, Value, assert_matches, request};
use crate::cluster::{Cluster, STANDALONE, await_reply, wait_until};

const SETTING: &str = "notify-keyspace-events";

fn list(words: &[&str]) -> Value {
    Value::List(words.iter().map(|word| Value::bulk(word)).collect())
}

fn subscribed(mut client: Client) -> Client {
    client.submit(&["PSUBSCRIBE", "__keyspace@*"]);
    client
}

/// Reads a notification, and returns it as `DATABASE:KEY EVENT`.
fn next_event(subscriber: &mut Client) -> String {
    let message = subscriber.read().expect("a notification").into_list();
    format!("{} {}", message[2].text().replace("__keyspace@", "").replace("__:", ":"), message[3].text())
}

#[test]
fn subscribers_at_all_members_get_each_event_once_across_a_failover() {
    let mut cluster = Cluster::with_data(3, &[STANDALONE]);
    let leader = cluster.leader();
    let [first, second] = [1, 2].map(|offset| (leader + offset) % 3);
    let mut writer = cluster.standalone_client(first);
    assert_eq!(writer.submit(&["CONFIG", "SET", SETTING, "KA"]), Value::ok());
    assert_eq!(cluster.standalone_client(second).submit(&["CONFIG", "GET", SETTING]), list(&[SETTING, "AK"]));
    let mut subscribers =
        [cluster.standalone_client(first), cluster.standalone_client(second), cluster.client(second)].map(subscribed);

    let script = "redis.call('RPUSH', KEYS[1], 'x'); return redis.call('LPOP', KEYS[1])";
    let mut expected = Vec::new();
    for round in 0..200 {
        let key = round.to_string();
        writer.send(&[request(&["INCR", &key]), request(&["EVAL", script, "1", "list"])].concat()).expect("it is open");
        expected.extend([&format!("0:{key} incrby"), "0:list rpush", "0:list lpop", "0:list del"].map(str::to_owned));
        if round == 100 {
            cluster.kill(leader);
        }
    }
    (0..400).for_each(|_| assert_matches!(writer.read(), Ok(Value::Integer(_) | Value::Bulk(_))));
    writer.submit(&["SELECT", "3"]);
    writer.submit(&["SET", "brief", "x", "PX", "50"]);
    expected.extend(["3:brief set", "3:brief expire", "3:brief expired"].map(str::to_owned));
    for subscriber in &mut subscribers {
        assert_eq!(expected.iter().map(|_| next_event(subscriber)).collect::<Vec<_>>(), expected);
    }
}

#[test]
fn the_setting_is_a_write_in_pipelines_and_transactions_and_survives_a_restart() {
    let mut cluster = Cluster::start(1, &[]);
    let mut client = cluster.client(0);
    client.submit(&["SELECT", "2"]);
    let pipeline =
        [&["CONFIG", "SET", SETTING, "Ex"][..], &["CONFIG", "GET", SETTING], &["CONFIG", "SET", SETTING, "Q"]];
    client.send(&pipeline.map(request).concat()).expect("it is open");
    assert_eq!([(); 2].map(|()| client.read().expect("a reply")), [Value::ok(), list(&[SETTING, "xE"])]);
    client.read().expect("a reply").assert_contains("Invalid event class character");

    let mut subscriber = subscribed(cluster.client(0));
    for words in [&["MULTI"][..], &["SET", "before", "x"], &["CONFIG", "SET", SETTING, "K$"], &["SET", "after", "x"]] {
        client.submit(words);
    }
    assert_eq!(client.submit(&["EXEC"]), Value::List(vec![Value::ok(); 3]));
    assert_eq!(next_event(&mut subscriber), "2:after set");

    cluster.kill(0);
    cluster.restart(0);
    assert_eq!(cluster.submit_with_retries(&["GET", "nothing"]), Value::Null);
    assert_eq!(cluster.client(0).submit(&["CONFIG", "GET", SETTING]), list(&[SETTING, "$K"]));
}

#[test]
fn a_member_that_skips_entries_closes_its_subscribers_and_learns_the_setting() {
    let cluster = Cluster::with_data(3, &[]);
    let follower = (cluster.leader() + 1) % 3;
    let mut early = subscribed(cluster.client(follower));
    cluster.signal(follower, Signal::STOP);
    let (mut client, value) = (cluster.leader_client(), "x".repeat(1 << 20));
    (0..64).for_each(|_| assert_eq!(client.submit(&["SET", "key", &value]), Value::ok()));
    assert_eq!(client.submit(&["CONFIG", "SET", SETTING, "Kg"]), Value::ok());
    (0..32).for_each(|_| assert_eq!(client.submit(&["SET", "key", &value]), Value::ok()));
    cluster.signal(follower, Signal::CONT);
    assert!(early.is_closed());

    let is_set = || cluster.client(follower).submit(&["CONFIG", "GET", SETTING]) == list(&[SETTING, "gK"]);
    wait_until("the follower has the setting", || is_set().then_some(()));
    let mut late = subscribed(cluster.client(follower));
    cluster.submit_with_retries(&["DEL", "key"]);
    assert_eq!(next_event(&mut late), "0:key del");
}

#[test]
fn shard_channels_reach_all_members_and_are_apart_from_ordinary_ones() {
    let cluster = Cluster::with_data(3, &[STANDALONE]);
    let [mut sharded, mut ordinary, mut publisher] = [0, 1, 2].map(|position| cluster.standalone_client(position));
    sharded.submit(&["SSUBSCRIBE", "news"]);
    ordinary.submit(&["PSUBSCRIBE", "*"]);
    let counted = Value::List(vec![Value::bulk("news"), Value::Integer(1)]);
    await_reply("it is counted", || publisher.submit(&["PUBSUB", "SHARDNUMSUB", "news"]), &counted);
    assert_eq!(publisher.submit(&["PUBSUB", "SHARDCHANNELS"]), list(&["news"]));
    assert_eq!(publisher.submit(&["PUBSUB", "CHANNELS"]), list(&[]));

    let script = "redis.call('PUBLISH', 'news', 'b'); return redis.call('SPUBLISH', 'news', 'c')";
    assert_eq!(publisher.submit(&["SPUBLISH", "news", "a"]), Value::Integer(1));
    assert_eq!(publisher.submit(&["EVAL", script, "0"]), Value::Integer(1));
    for text in ["a", "c"] {
        assert_eq!(sharded.read().expect("a message"), list(&["smessage", "news", text]));
    }
    assert_eq!(ordinary.read().expect("a message"), list(&["pmessage", "*", "news", "b"]));
}
