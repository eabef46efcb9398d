//! Tests that a server returns the memory that it no longer needs to the system.

use crate::client::{Client, Value};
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
