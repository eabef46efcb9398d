//! Tests of numbered databases (`SELECT`).

use crate::client::{Client, Value, assert_matches, request};
use crate::cluster::{Cluster, write_until};

fn select(client: &mut Client, database: usize) {
    let reply = client.submit(&["SELECT", &database.to_string()]);
    assert_eq!(reply, Value::ok(), "{database}");
}

/// Returns the beginning of each database's line in `INFO`, such as `db0:keys=1`.
fn sizes(client: &mut Client) -> Vec<String> {
    let info = client.submit(&["INFO", "keyspace"]).text();
    let lines = info.lines().skip(1);
    lines.map(|line| line.split(',').next().expect("a part").to_owned()).collect()
}

/// Sends the requests of a dump, and returns the number of errors.
fn restore(client: &mut Client, requests: &[u8]) -> usize {
    client.send(requests).expect("they are read");
    client.send(&request(&["ECHO", "end"])).expect("it is read");
    let replies = std::iter::from_fn(|| Some(client.read().expect("a reply")));
    let replies = replies.take_while(|reply| *reply != Value::bulk("end"));
    replies.filter(|it| matches!(it, Value::Error(_))).count()
}

/// Fills databases 0, 1 and 15. Each gets a key `own`, whose value is the database's number. Database 15 also gets a
/// list, a key that expires, and a counter.
fn fill(client: &mut Client) {
    for database in [0, 1, 15] {
        select(client, database);
        let value = database.to_string();
        assert_eq!(client.submit(&["SET", "own", &value]), Value::ok());
    }
    client.submit(&["RPUSH", "list", "a", "b"]);
    client.submit(&["SET", "ending", "x", "EX", "1000"]);
    client.submit(&["ONCE", "token", "INCR", "count"]);
}

fn check(client: &mut Client) {
    for database in [1, 0, 15] {
        select(client, database);
        let value = database.to_string();
        assert_eq!(client.submit(&["GET", "own"]), Value::bulk(&value));
    }
    assert_eq!(client.submit(&["LLEN", "list"]), Value::Integer(2));
    assert_eq!(client.submit(&["GET", "count"]), Value::bulk("1"));
    assert_matches!(client.submit(&["TTL", "ending"]), Value::Integer(900..=1000));
}

#[test]
fn databases_survive_a_crash_a_snapshot_and_a_dump() {
    let mut cluster = Cluster::start(1, &[]);
    fill(&mut cluster.client(0));
    cluster.kill(0);
    // Do not wait for a leader here: `SELECT` must work as soon as a client can connect.
    cluster.restart(0);
    check(&mut cluster.client(0));

    let mut client = cluster.client(0);
    select(&mut client, 7);
    let value = "x".repeat(1 << 20);
    write_until("a snapshot is stored", value.len(), || {
        assert_eq!(client.submit(&["SET", "large", &value]), Value::ok());
        cluster.log(0).contains("storing a snapshot").then_some(())
    });
    assert_eq!(client.submit(&["SET", "large", "short"]), Value::ok());
    let running = cluster.dump(0);
    assert!(cluster.terminate(0).success());
    let stopped = cluster.dump(0);
    cluster.restart(0);
    let mut client = cluster.client(0);
    check(&mut client);
    let expected = ["db0:keys=1", "db1:keys=1", "db7:keys=1", "db15:keys=4"];
    assert_eq!(sizes(&mut client), expected);

    for dump in [running, stopped] {
        let other = Cluster::start(1, &[]);
        let mut client = other.client(0);
        assert_eq!(restore(&mut client, &dump), 0);
        assert_eq!(client.submit(&["GET", "own"]), Value::bulk("0"));
        check(&mut client);
        assert_eq!(sizes(&mut client), expected);
    }
}

#[test]
fn a_cluster_has_sixteen_databases_at_all_members() {
    let mut cluster = Cluster::with_data(3, &[]);
    let mut client = cluster.leader_client();
    fill(&mut client);
    select(&mut client, 2);
    assert_eq!(client.submit(&["FLUSHDB"]), Value::ok());
    let leader = cluster.leader();
    cluster.kill(leader);
    cluster.restart(leader);
    (0..3).for_each(|position| select(&mut cluster.client(position), 15));
    assert_eq!(cluster.submit_with_retries(&["GET", "first"]), Value::bulk("kept"));
    check(&mut cluster.leader_client());
}

#[test]
fn a_connection_keeps_its_database_until_it_is_reset() {
    let cluster = Cluster::start(1, &[]);
    let mut client = cluster.client(0);
    let database = |client: &mut Client| {
        let line = client.submit(&["CLIENT", "INFO"]).text();
        let word = line.split(' ').find(|word| word.starts_with("db="));
        word.expect("a database").to_owned()
    };
    assert_eq!(database(&mut client), "db=0");
    select(&mut client, 3);
    client.submit(&["HELLO", "3"]);
    client.submit(&["READONLY"]);
    assert_eq!(database(&mut client), "db=3");
    let list = cluster.client(0).submit(&["CLIENT", "LIST"]).text();
    assert!(list.contains(" db=3 ") && list.contains(" db=0 "), "{list}");
    client.submit(&["RESET"]);
    assert_eq!(database(&mut client), "db=0");
}

#[test]
fn select_waits_for_the_other_members_of_a_new_cluster() {
    let mut cluster = Cluster::launch(0, &[], None);
    let addresses = crate::addresses::free_addresses(3);
    let positions: Vec<usize> = addresses.iter().map(|address| cluster.add(*address)).collect();
    cluster.set_peers(&addresses);
    cluster.restart(positions[0]);
    let mut client = cluster.client(positions[0]);
    let sent_at = std::time::Instant::now();
    client.send(&crate::client::request(&["SELECT", "1"])).expect("it is read");
    positions[1..].iter().for_each(|position| cluster.spawn(*position, &[]));
    // On a slow machine, the others may miss the time that SELECT waits.
    let reply = client.read().expect("a reply");
    assert!(reply == Value::ok() || sent_at.elapsed().as_secs() >= 3, "{reply:?}");
}
