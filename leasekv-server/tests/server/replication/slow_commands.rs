//! Tests that commands which are short in the log, but slow to run, do not make a start slow without bound.

use std::time::{Duration, Instant};

use crate::client::Value;
use crate::cluster::{Cluster, wait_until};

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn ten_seconds_of_applying_call_for_a_snapshot() {
    const FILL: &str = "for i = 1, 20000 do redis.call('ZADD', KEYS[1], i, 'player' .. i) end";
    let mut cluster = Cluster::start(1, &["--max-request-time", "60s"]);
    let mut client = cluster.patient_client();
    assert_eq!(client.submit(&["EVAL", FILL, "1", "today"]), Value::Null);
    let began = Instant::now();
    while !cluster.log(0).contains("storing a snapshot") {
        assert_eq!(client.submit(&["ZUNIONSTORE", "board", "2", "today", "today"]), Value::Integer(20_000));
        assert!(began.elapsed() < Duration::from_secs(120), "a start would repeat all these commands");
    }
    wait_until("the snapshot is stored", || {
        client.submit(&["INFO", "persistence"]).text().contains("aof_rewrite_in_progress:0").then_some(())
    });
    cluster.kill(0);
    cluster.restart(0);
    assert_eq!(cluster.submit_with_retries(&["ZADD", "board", "1", "newcomer"]), Value::Integer(1));
    assert_eq!(cluster.submit_with_retries(&["ZCARD", "board"]), Value::Integer(20_001));
}
