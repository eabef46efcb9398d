//! Tests in which servers are killed, restarted and stopped. No acknowledged write may be lost.

use std::collections::HashSet;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use crate::client::{Value, assert_matches};
use crate::cluster::{Cluster, wait_until};

/// Reads back the Redis list that the test's clients append to.
fn elements(cluster: &Cluster) -> HashSet<String> {
    cluster.submit_with_retries(&["LRANGE", "all", "0", "-1"]).into_list().iter().map(Value::text).collect()
}

/// Stops the clients when it is dropped, even after a panic. Otherwise a failed test would never end.
pub(crate) struct StopGuard<'a>(pub(crate) &'a AtomicBool);

impl Drop for StopGuard<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Runs clients that append unique elements to a list while `faults` disturbs the cluster. Returns all acknowledged
/// elements.
fn push_during(cluster: &mut Cluster, faults: impl FnOnce(&mut Cluster, &AtomicUsize)) -> HashSet<String> {
    const CLIENTS: usize = 8;
    let (is_over, count) = (AtomicBool::new(false), AtomicUsize::new(0));
    // `faults` borrows the cluster mutably, so the client threads use a copy of its addresses.
    let addresses = cluster.addresses();
    std::thread::scope(|scope| {
        let push = |client: usize| {
            let (mut acknowledged, mut connection) = (Vec::new(), None);
            for number in 0.. {
                if is_over.load(Ordering::Relaxed) {
                    break;
                }
                let element = format!("{client}.{number}");
                let reply = addresses.submit_with_retries(&mut connection, &["RPUSH", "all", &element]);
                assert!(matches!(reply, Value::Integer(_)), "{reply:?}");
                count.fetch_add(1, Ordering::Relaxed);
                acknowledged.push(element);
            }
            acknowledged
        };
        let clients: Vec<_> = (0..CLIENTS).map(|client| scope.spawn(move || push(client))).collect();
        let over = StopGuard(&is_over);
        faults(cluster, &count);
        drop(over);
        let all = clients.into_iter().flat_map(|client| client.join().expect("it works"));
        all.collect()
    })
}

/// Waits until `count`, the number of acknowledged writes, has grown by `more`.
fn await_more(count: &AtomicUsize, more: usize) {
    let wanted = count.load(Ordering::Relaxed) + more;
    wait_until("more is acknowledged", || (count.load(Ordering::Relaxed) >= wanted).then_some(()));
}

#[test]
fn nothing_acknowledged_is_lost_when_leaders_are_killed_under_load() {
    let mut cluster = Cluster::start(3, &[]);
    let acknowledged = push_during(&mut cluster, |cluster, count| {
        for _ in 0..3 {
            await_more(count, 200);
            let leader = cluster.leader();
            cluster.kill(leader);
            await_more(count, 200);
            cluster.restart(leader);
        }
    });
    let found = elements(&cluster);
    let lost: Vec<_> = acknowledged.difference(&found).collect();
    assert!(lost.is_empty(), "{} of {} are lost: {lost:?}", lost.len(), acknowledged.len());
}

#[test]
fn all_servers_may_be_killed_at_once() {
    let mut cluster = Cluster::start(3, &[]);
    let acknowledged = push_during(&mut cluster, |cluster, count| {
        await_more(count, 500);
        (0..3).for_each(|position| cluster.kill(position));
        (0..3).for_each(|position| cluster.restart(position));
        await_more(count, 1);
    });
    let found = elements(&cluster);
    assert!(acknowledged.is_subset(&found));
}

#[test]
fn a_stopped_leader_hands_over_and_exits_cleanly() {
    let mut cluster = Cluster::start(3, &[]);
    let acknowledged = push_during(&mut cluster, |cluster, count| {
        await_more(count, 200);
        let leader = cluster.leader();
        assert_eq!(cluster.terminate(leader).code(), Some(0), "{}", cluster.log(leader));
        await_more(count, 200);
    });
    assert!(acknowledged.is_subset(&elements(&cluster)));
}

#[test]
fn a_single_server_is_a_durable_store() {
    let mut cluster = Cluster::start(1, &[]);
    assert_eq!(cluster.leader_client().submit(&["SET", "a", "1"]), Value::ok());
    cluster.kill(0);
    cluster.restart(0);
    assert_eq!(cluster.leader_client().submit(&["GET", "a"]), Value::bulk("1"));
    assert_eq!(cluster.leader_client().submit(&["SET", "a", "2"]), Value::ok());
    assert_matches!(cluster.leader_client().try_submit(&["SHUTDOWN"]), Err(_));
    assert_eq!(cluster.await_exit(0).code(), Some(0), "{}", cluster.log(0));
    cluster.restart(0);
    assert_eq!(cluster.leader_client().submit(&["GET", "a"]), Value::bulk("2"));
}

/// A stopped server's keys can be printed and restored in another store.
#[test]
fn the_keys_of_a_stopped_server_make_another_one() {
    let mut cluster = Cluster::start(1, &[]);
    let mut client = cluster.leader_client();
    let elements: Vec<String> = (0..2_500).map(|number| number.to_string()).collect();
    let push: Vec<&str> = ["RPUSH", "list"].into_iter().chain(elements.iter().map(String::as_str)).collect();
    client.submit(&push);
    client.submit(&["SET", "text", "a\r\nb"]);
    client.submit(&["SET", "short", "lived", "EX", "1000"]);
    cluster.kill(0);
    let dump = cluster.dump(0);

    let other = Cluster::start(1, &[]);
    let mut client = other.leader_client();
    client.submit(&["RPUSH", "list", "old"]);
    client.send(&dump).expect("it is read");
    client.send(b"PING\r\n").expect("it is read");
    while client.read().expect("a reply") != Value::Simple("PONG".to_owned()) {}
    assert_eq!(client.submit(&["DBSIZE"]), Value::Integer(3));
    assert_eq!(client.submit(&["GET", "text"]), Value::bulk("a\r\nb"));
    let list = elements.iter().map(|element| Value::bulk(element));
    assert_eq!(client.submit(&["LRANGE", "list", "0", "-1"]), Value::List(list.collect()));
    let left = client.submit(&["TTL", "short"]);
    assert!(matches!(left, Value::Integer(1..=1_000)), "{left:?}");
}

/// If the disk is full, the server must end instead of acknowledging a write that it cannot store.
#[test]
fn a_full_disk_ends_the_server_and_loses_nothing() {
    let mut cluster = Cluster::start(1, &[]);
    cluster.terminate(0);
    // Simulate a full disk with a file size limit of 1000 blocks. Ignore SIGXFSZ, so that a write beyond the limit
    // fails instead of killing the server.
    cluster.set_shell_prelude("trap '' XFSZ; ulimit -f 1000; ");
    cluster.restart(0);
    let mut client = cluster.leader_client();
    let value = "x".repeat(10_000);
    let keys = (0..).map(|number: u32| number.to_string());
    let acknowledged = keys.take_while(|key| client.try_submit(&["SET", key, &value]).is_ok()).count();
    assert!(acknowledged > 10, "{acknowledged} writes fit");
    assert_eq!(cluster.await_exit(0).code(), Some(1));
    cluster.await_log(0, "writing has stopped");

    cluster.set_shell_prelude("");
    cluster.restart(0);
    let found = cluster.submit_with_retries(&["DBSIZE"]).integer();
    assert!(found >= acknowledged as i64, "{found} of {acknowledged} are left");
}
