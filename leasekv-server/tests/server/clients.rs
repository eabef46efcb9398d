//! Tests that the server stays available when there are many clients, or when some clients use a lot of memory.

use std::io::Read;
use std::time::Duration;

use rustix::process::{Resource, getrlimit, setrlimit};

use crate::client::{Client, Value, request};
use crate::cluster::{Cluster, Transport, wait_until, with_and_without_tls};

#[test]
fn ten_thousand_clients_are_served() {
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    setrlimit(Resource::Nofile, limit).expect("up to the maximum it may be raised");
    let room = limit.maximum.map_or(u64::MAX, |most| most.saturating_sub(500));
    let count = room.min(10_000);
    let cluster = Cluster::start(1, &[]);
    let mut clients: Vec<Client> = (0..count).map(|_| cluster.client(0)).collect();
    for client in &mut clients {
        client.send(&request(&["INCR", "count"])).expect("it is read");
    }
    let mut counts: Vec<Value> = clients.iter_mut().map(|it| it.read().expect("a reply")).collect();
    counts.sort_by_key(|count| match count {
        Value::Integer(count) => *count,
        other => panic!("{other:?}"),
    });
    assert_eq!(counts.last(), Some(&Value::Integer(count as i64)));
}

#[test]
fn one_client_too_many_is_told_so() {
    let cluster = Cluster::start(1, &["--max-clients", "2"]);
    let mut clients: Vec<Client> = (0..2).map(|_| cluster.client(0)).collect();
    for client in &mut clients {
        assert_eq!(client.submit(&["PING"]), Value::Simple("PONG".to_owned()));
    }
    let refused = wait_until("one is refused", || {
        clients.push(cluster.client(0));
        let reply = clients.last_mut()?.submit(&["PING"]);
        matches!(reply, Value::Error(_)).then_some(reply)
    });
    assert_eq!(refused, Value::Error("ERR max number of clients reached".to_owned()));
    assert!(clients.len() < 5);
    clients.clear();
    wait_until("there is room again", || {
        let reply = cluster.client(0).submit(&["PING"]);
        matches!(reply, Value::Simple(_)).then_some(())
    });
}

/// If a client does not read its replies, the server stops reading its requests. It continues when the client reads.
fn a_slow_reader_gets_everything_in_the_end(transport: Transport) {
    const COUNT: usize = 3_000;
    let cluster = Cluster::start_over(transport, 1, &[]);
    let mut client = cluster.leader_client();
    let value = "x".repeat(100_000);
    assert_eq!(client.submit(&["SET", "a", &value]), Value::ok());
    let pipeline = request(&["GET", "a"]).repeat(COUNT);
    client.send(&pipeline).expect("it is read");
    std::thread::sleep(Duration::from_millis(300));
    assert_eq!(cluster.client(0).submit(&["PING"]), Value::Simple("PONG".to_owned()));
    for _ in 0..COUNT {
        assert_eq!(client.read().expect("a reply").text().len(), value.len());
    }
}

/// A client that never reads is disconnected once its replies exceed the server's memory limit for buffers.
fn a_client_that_never_reads_is_cut_off(transport: Transport) {
    let cluster = Cluster::start_over(transport, 1, &["--max-buffers", "2000000"]);
    let mut client = cluster.leader_client();
    assert_eq!(client.submit(&["SET", "a", &"x".repeat(1_000_000)]), Value::ok());
    let pipeline = request(&["GET", "a"]).repeat(100);
    client.send(&pipeline).expect("it is read");
    wait_until("he is cut off", || cluster.log(0).contains("all clients together exceed").then_some(()));
    assert_eq!(cluster.leader_client().submit(&["STRLEN", "a"]), Value::Integer(1_000_000));
    drop(client);
}

/// All clients share one memory limit for partly received requests.
#[test]
fn half_requests_are_kept_until_all_together_are_too_many() {
    let cluster = Cluster::start(1, &["--max-buffers", "2000000"]);
    let half = [b"*2\r\n$3\r\nGET\r\n$900000\r\n".to_vec(), vec![b'x'; 800_000]].concat();
    let mut clients: Vec<Client> = (0..2).map(|_| cluster.client(0)).collect();
    for client in &mut clients {
        client.send(&half).expect("it is read");
    }
    let mut third = cluster.client(0);
    // Together, the three partial requests exceed `--max-buffers`, so the server disconnects one client. That may be
    // `third`, so this send may fail.
    let _ = third.send(&half);
    wait_until("one of them is cut off", || cluster.log(0).contains("all clients together exceed").then_some(()));
    let mut rest = vec![b'x'; 100_000];
    rest.extend_from_slice(b"\r\n");
    let whole = clients.iter_mut().chain([&mut third]).filter_map(|client| {
        client.send(&rest).ok()?;
        client.read().ok()
    });
    assert_eq!(whole.collect::<Vec<_>>(), [Value::Null, Value::Null]);
}

#[test]
fn a_request_that_is_too_long_ends_its_connection_with_a_word() {
    let cluster = Cluster::start(1, &["--max-request", "10000"]);
    let mut client = cluster.leader_client();
    let reply = client.submit(&["SET", "a", &"x".repeat(9_000)]);
    assert_eq!(reply, Value::ok());
    client.send(b"*3\r\n$3\r\nSET\r\n$1\r\na\r\n$20000\r\n").expect("it is read");
    assert!(client.read().expect("a word").text().contains("Protocol error"));
    assert!(client.is_closed());
}

fn a_half_closed_connection_still_gets_its_replies(transport: Transport) {
    let cluster = Cluster::start_over(transport, 1, &[]);
    let (mut client, socket) = cluster.leader_client().split();
    client.send(b"SET a 1\r\nGET a\r\n").expect("it is read");
    socket.shutdown_write();
    let mut text = String::new();
    client.stream().read_to_string(&mut text).expect("replies, then the end");
    assert_eq!(text, "+OK\r\n$1\r\n1\r\n");
}

with_and_without_tls!(
    a_slow_reader_gets_everything_in_the_end,
    a_client_that_never_reads_is_cut_off,
    a_half_closed_connection_still_gets_its_replies,
);
