//! Tests with values of many sizes, up to the limit. Each value must reach a member that is catching up, and survive a
//! restart of all members.

use crate::client::Value;
use crate::cluster::{Cluster, Transport, await_reply, wait_until};

/// The maximum length of a request and of a value, in bytes.
const MAX_BYTES: usize = 16 << 20;
/// The size at which older releases split snapshot chunks. Recovery treats a chunk of exactly this size specially, so
/// the tests use values of about this size.
const CHUNK_BYTES: usize = 1 << 20;

/// The string lengths to test, from zero up to the maximum. Most are close to the size of a snapshot chunk.
fn lengths() -> Vec<usize> {
    let around_chunk_size = (CHUNK_BYTES - 40..CHUNK_BYTES + 8).step_by(4);
    let others = [0, 1, 127, 128, 70_000, 3 * CHUNK_BYTES, MAX_BYTES];
    around_chunk_size.chain(others).collect()
}

/// Writes a string of `length` bytes in two halves, because a single `SET` could exceed the request size limit.
fn write(cluster: &Cluster, length: usize) {
    let (key, half) = (format!("string {length}"), "x".repeat(length / 2));
    let rest = "y".repeat(length - length / 2);
    assert_eq!(cluster.submit_with_retries(&["SET", &key, &half]), Value::ok());
    // Unlike APPEND, this may be repeated.
    let appended = cluster.submit_with_retries(&["SETRANGE", &key, &half.len().to_string(), &rest]);
    assert_eq!(appended, Value::Integer(length as i64));
}

/// Writes a list of over three million one-byte elements, and returns the number of elements.
fn write_list(cluster: &Cluster) -> i64 {
    let batch_size = 200_000;
    let words: Vec<&str> = ["RPUSH", "list"].into_iter().chain(std::iter::repeat_n("e", batch_size)).collect();
    let mut length = 0;
    while length * 5 <= MAX_BYTES as i64 {
        length = cluster.submit_with_retries(&words).integer();
    }
    assert!(length > 3_000_000, "{length}");
    length
}

fn keys_of_any_size_survive_snapshots_transfers_and_restarts(transport: Transport) {
    let mut cluster = Cluster::start_over(transport, 3, &[]);
    await_reply("the log has switched", || cluster.submit_with_retries(&["HMSET", "first", "a", "1"]), &Value::ok());
    let late = (cluster.leader() + 1) % 3;
    cluster.kill(late);
    let elements = write_list(&cluster);
    lengths().into_iter().for_each(|it| write(&cluster, it));
    // Make the log long enough to be compacted, so that the stopped member has to catch up from a snapshot.
    for _ in 0..16 {
        write(&cluster, MAX_BYTES);
    }
    cluster.restart(late);
    wait_until("the member has all keys", || {
        let mut client = cluster.client(late);
        client.submit(&["READONLY"]);
        let count = lengths().len() as i64 + 2;
        (client.submit(&["DBSIZE"]) == Value::Integer(count)).then_some(())
    });
    cluster.await_log(late, "has replaced the log");

    for round in 0..2 {
        (0..3).for_each(|position| cluster.kill(position));
        (0..3).for_each(|position| cluster.restart(position));
        for length in lengths() {
            let found = cluster.submit_with_retries(&["GET", &format!("string {length}")]);
            let Value::Bulk(bytes) = found else {
                panic!("{length}: {}", crate::client::shortened(&found));
            };
            let (first, rest) = bytes.split_at(length / 2);
            assert!(first.iter().all(|&byte| byte == b'x'), "{length}, {round}");
            assert!(rest.iter().all(|&byte| byte == b'y'), "{length}, {round}");
            assert_eq!(bytes.len(), length);
        }
        let found = cluster.submit_with_retries(&["LLEN", "list"]);
        assert_eq!(found, Value::Integer(elements));
    }
    let logs = (0..3).map(|position| cluster.log(position));
    let stored = logs.filter(|log| log.contains("storing a snapshot"));
    assert!(stored.count() >= 2, "too few snapshots were stored");
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn plain() {
    keys_of_any_size_survive_snapshots_transfers_and_restarts(Transport::Plain);
}

#[test]
#[ignore = "slow"]
fn tls() {
    keys_of_any_size_survive_snapshots_transfers_and_restarts(Transport::Tls);
}
