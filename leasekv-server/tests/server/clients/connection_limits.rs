//! Tests that the server stays available when there are many clients, or when some clients use a lot of memory.
//! Also tests `CLIENT KILL` and `WAIT`.

use std::io::Read;
use std::time::Duration;

use rustix::process::{Resource, getrlimit, setrlimit};

use crate::client::{Client, Value, assert_matches, request};
use crate::cluster::{Cluster, STANDALONE, Transport, await_reply, await_text, wait_until, with_and_without_tls};

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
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
        assert_eq!(client.submit(&["GET", "a"]), Value::Null);
    }
    let refused = cluster.client(0).submit(&["GET", "a"]);
    assert_eq!(refused, Value::Error("ERR max number of clients reached".to_owned()));
    clients.clear();
    await_reply("there is room again", || cluster.client(0).submit(&["GET", "a"]), &Value::Null);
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
    client.read().expect("a word").assert_contains("Protocol error");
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
    #[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
    a_client_that_never_reads_is_cut_off,
    a_half_closed_connection_still_gets_its_replies,
);

fn await_blocked(observer: &mut Client, count: usize) {
    let line = format!("blocked_clients:{count}\r");
    await_text("clients are blocked", || observer.submit(&["INFO", "clients"]), &line);
}

/// A field in the client's line of `CLIENT LIST`.
fn field(client: &mut Client, name: &str) -> String {
    let line = client.submit(&["CLIENT", "INFO"]).text();
    line.split(' ').find_map(|it| it.strip_prefix(name)?.strip_prefix('=')).expect(name).to_owned()
}

#[test]
fn blocked_clients_subscribers_and_the_caller_can_be_killed() {
    let cluster = Cluster::with_data(3, &[STANDALONE]);
    let follower = (cluster.leader() + 1) % 3;
    let [mut killer, mut blocked, mut subscriber, mut idle] = [(); 4].map(|()| cluster.standalone_client(follower));
    let mut operator = cluster.client(follower);
    let (id, address) = (field(&mut blocked, "id"), field(&mut idle, "addr"));
    blocked.send(&request(&["BLPOP", "jobs", "0"])).expect("it is open");
    subscriber.submit(&["SUBSCRIBE", "news"]);
    await_blocked(&mut operator, 1);

    let pipeline = [&["CLIENT", "KILL", "ID", &id][..], &["CLIENT", "LIST", "ID", &id], &["RPUSH", "jobs", "a"]];
    killer.send(&pipeline.map(request).concat()).expect("it is open");
    assert_eq!([(); 3].map(|()| killer.read().expect("a reply").text()), ["1", "", "1"]);
    assert!(blocked.is_closed());
    assert_eq!(killer.submit(&["LPOP", "jobs"]), Value::bulk("a"));

    assert_eq!(killer.submit(&["CLIENT", "KILL", "MAXAGE", "1000"]), Value::Integer(0));
    assert_eq!(killer.submit(&["CLIENT", "KILL", "TYPE", "pubsub"]), Value::Integer(1));
    assert_eq!(killer.submit(&["CLIENT", "KILL", &address]), Value::ok());
    assert!(subscriber.is_closed() && idle.is_closed());

    let port = cluster.standalone_address(follower).to_string();
    assert_eq!(killer.submit(&["CLIENT", "KILL", "LADDR", &port, "SKIPME", "no"]), Value::Integer(1));
    assert!(killer.is_closed());
    assert_eq!(operator.submit(&["PING"]).text(), "PONG");
}

#[test]
fn wait_counts_the_members_that_have_the_write() {
    let mut cluster = Cluster::with_data(3, &[STANDALONE]);
    let leader = cluster.leader();
    let (follower, last) = ((leader + 1) % 3, (leader + 2) % 3);
    let mut clients = [cluster.client(leader), cluster.standalone_client(leader), cluster.standalone_client(follower)];
    let after_write = |client: &mut Client, wait: &[&str]| {
        client.send(&[&["SET", "a", "1"], wait, &["PING"]].map(request).concat()).expect("it is open");
        let [written, waited, last] = [(); 3].map(|()| client.read().expect("a reply"));
        assert_eq!((written, last.text().as_str()), (Value::ok(), "PONG"));
        waited
    };
    let both = |local, others| Value::List(vec![Value::Integer(local), Value::Integer(others)]);
    for client in &mut clients {
        assert_eq!(after_write(client, &["WAITAOF", "1", "2", "0"]), both(1, 2));
        assert_eq!(after_write(client, &["WAIT", "2", "0"]), Value::Integer(2));
        // Both followers are known to have applied that write, so this count does not depend on their speed.
        assert_eq!(client.submit(&["WAIT", "3", "20"]), Value::Integer(2));
    }
    let refusal = cluster.client(follower).submit(&["WAIT", "0", "0"]).text();
    assert!(refusal.starts_with("ERR WAIT cannot be used with replica instances"), "{refusal}");

    cluster.freeze(last);
    let [direct, standalone @ ..] = &mut clients;
    // At the cluster port, the running follower counts once it has applied the write, which may take longer than 50 ms.
    let count = || Some(after_write(direct, &["WAIT", "2", "50"])).filter(|count| *count != Value::Integer(0));
    assert_eq!(wait_until("a follower applies a write in time", count), Value::Integer(1));
    for client in standalone {
        assert_eq!(after_write(client, &["WAIT", "2", "50"]), Value::Integer(1));
    }
    for client in &mut clients {
        client.send(&request(&["WAIT", "2", "0"])).expect("it is open");
    }
    let (mut observer, mut leaving) = (cluster.client(leader), cluster.client(leader));
    leaving.send(&request(&["WAIT", "9", "0"])).expect("it is open");
    await_blocked(&mut observer, 3);
    drop(leaving);
    await_blocked(&mut observer, 2);
    cluster.signal(last, rustix::process::Signal::CONT);
    for client in &mut clients {
        assert_eq!(client.read().expect("a reply"), Value::Integer(2));
    }

    clients[2].send(&request(&["WAIT", "9", "0"])).expect("it is open");
    await_blocked(&mut cluster.client(follower), 1);
    assert!(cluster.terminate(follower).success());
    // A stop ends the wait.
    assert_matches!(clients[2].read(), Ok(Value::Integer(1 | 2)));
}
