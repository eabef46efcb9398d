//! Tests that a server returns the memory that it no longer needs to the system.

use crate::client::{Client, Value, assert_matches, request};
use crate::cluster::{Cluster, wait_until};

fn resident_bytes(client: &mut Client) -> u64 {
    let info = client.submit(&["INFO", "memory"]).text();
    let bytes = info.lines().find_map(|line| line.strip_prefix("used_memory_rss:")?.parse().ok());
    bytes.expect("a number")
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn most_memory_returns_after_a_flush() {
    // The keys are small, because any allocator returns large blocks.
    const FILL: &str = "local data = string.rep('x', 400) \
        for i = 1, 1000 do redis.call('HSET', ARGV[1] .. ':' .. i, 'data', data, 'more', data) end";
    let cluster = Cluster::start(1, &[]);
    let mut client = cluster.leader_client();
    let mut batch = 0;
    while resident_bytes(&mut client) < 300_000_000 {
        batch += 1;
        assert_eq!(client.submit(&["EVAL", FILL, "0", &batch.to_string()]), Value::Null);
    }
    client.submit(&["FLUSHALL"]);
    wait_until("at most a third is resident", || (resident_bytes(&mut client) < 100_000_000).then_some(()));
}

#[test]
fn the_memory_of_a_script_returns() {
    const HOARD: &str = "local all = {} for i = 1, 150000 do all[i] = string.rep('x', 500) .. i end \
        return redis.call('PING')";
    let cluster = Cluster::start(1, &["--max-request-time", "60s"]);
    let mut client = cluster.leader_client();
    let before = resident_bytes(&mut client);
    assert_eq!(client.submit(&["EVAL", HOARD, "0"]).text(), "PONG");
    wait_until("the memory has returned", || (resident_bytes(&mut client) < before + 25_000_000).then_some(()));
}

const MIB: u64 = 1 << 20;

/// Sets keys with this prefix to values of `length` bytes, until the store is full. Returns their number.
fn fill(client: &mut Client, prefix: &str, length: usize) -> usize {
    let (value, batch) = ("x".repeat(length), (1_000_000 / length).max(1));
    for first in (0..).step_by(batch) {
        let set = |number| request(&["SET", &format!("{prefix}{number}"), &value]);
        client.send(&(first..first + batch).map(set).collect::<Vec<_>>().concat()).expect("the server lives");
        let replies: Vec<_> = (0..batch).map(|_| client.read().expect("the server lives")).collect();
        if let Some(refusal) = replies.iter().find(|it| **it != Value::ok()) {
            assert!(refusal.text().starts_with("OOM"), "{refusal:?}");
            return first;
        }
    }
    unreachable!("the store has a limit")
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn the_holes_of_deleted_keys_serve_keys_of_other_sizes() {
    let cluster = Cluster::start(1, &["--max-memory", "128mb"]);
    let mut client = cluster.leader_client();
    for length in [1000, 1400, 1900] {
        let count = fill(&mut client, &format!("{length}:"), length);
        let plan = 192 * MIB + 100 * MIB;
        wait_until("the process is within the plan", || (resident_bytes(&mut client) < plan).then_some(()));
        let doomed: Vec<_> = (0..count).filter(|it| it % 10 > 0).map(|it| format!("{length}:{it}")).collect();
        for keys in doomed.chunks(1000) {
            client.submit(&["DEL"].into_iter().chain(keys.iter().map(String::as_str)).collect::<Vec<_>>());
        }
    }
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn the_memory_returns_after_a_flush_during_a_backup() {
    let cluster = Cluster::start(1, &["--max-memory", "160mb"]);
    let (mut client, mut backup) = (cluster.leader_client(), cluster.leader_client());
    let count = fill(&mut client, "key:", 20_000);
    // Only pages with holes belong to the thread that has allocated them.
    (0..count).step_by(10).for_each(|number| _ = client.submit(&["DEL", &format!("key:{number}")]));
    backup.submit(&["LEASEKV.DUMP", "FULL", "1000000"]);
    client.submit(&["FLUSHALL"]);
    while backup.read().expect("a part of the backup") != Value::bulk("") {}
    wait_until("the memory has returned", || (resident_bytes(&mut client) < 60 * MIB).then_some(()));
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn long_values_can_follow_short_ones_under_a_limit_for_the_data_segment() {
    let mut cluster = Cluster::start(1, &["--max-memory", "192mb"]);
    // The manual asks for this much at rest.
    cluster.set_shell_prelude(&format!("ulimit -c 0; ulimit -d {}; ", (3 * 192 + 100) << 10));
    cluster.kill(0);
    cluster.restart(0);
    let mut client = cluster.leader_client();
    for length in [3000, 1_200_000, 100_000] {
        assert!(fill(&mut client, "key:", length) * length > 150_000_000);
        client.submit(&["FLUSHALL"]);
    }
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn subscribers_share_a_long_message() {
    let cluster = Cluster::start(1, &["--max-buffers", "32mb"]);
    let mut subscribers: Vec<_> = (0..150).map(|_| cluster.leader_client()).collect();
    for (number, client) in subscribers.iter_mut().enumerate() {
        client.submit(&["HELLO", if number % 2 == 0 { "2" } else { "3" }]);
        client.submit(&if number % 3 == 0 { ["PSUBSCRIBE", "n*"] } else { ["SUBSCRIBE", "news"] });
    }
    let mut publisher = cluster.leader_client();
    let before = resident_bytes(&mut publisher);
    let messages = ["a".repeat(4_000_000), "short".to_owned(), "b".repeat(4_000_000)];
    messages.iter().for_each(|text| assert_eq!(publisher.submit(&["PUBLISH", "news", text]).text(), "150"));
    let growth = resident_bytes(&mut publisher).saturating_sub(before);
    assert!(growth < 100 * MIB, "{growth}");
    for client in &mut subscribers {
        for text in &messages {
            let message = client.read().expect("it is still connected");
            assert_matches!(message, Value::List(words) if words.last() == Some(&Value::bulk(text)));
        }
    }
}
