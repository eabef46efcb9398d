//! Tests of replies to clients.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use crate::addresses::free_addresses;
use crate::client::{Value, request};
use crate::cluster::{Cluster, Transport, await_reply, wait_until, with_and_without_tls};

#[test]
fn three_servers_are_one_store_and_followers_name_the_leader() {
    let cluster = Cluster::start(3, &[]);
    let leader = cluster.leader();
    let mut client = cluster.client(leader);
    assert_eq!(client.submit(&["SET", "a", "1"]), Value::ok());
    assert_eq!(client.submit(&["GET", "a"]), Value::bulk("1"));
    let mut follower = cluster.client((leader + 1) % 3);
    let moved = follower.submit(&["GET", "a"]);
    let expected = format!("MOVED 15495 {}", cluster.address(leader));
    assert_eq!(moved, Value::Error(expected));
    // After `READONLY` the follower answers reads itself. It may lag behind the leader, so poll for the value.
    assert_eq!(follower.submit(&["READONLY"]), Value::ok());
    await_reply("the follower knows it", || follower.submit(&["GET", "a"]), &Value::bulk("1"));
}

#[test]
fn clients_find_the_leader_and_all_members() {
    let cluster = Cluster::start(3, &[]);
    let leader = cluster.leader();
    for position in 0..3 {
        let mut client = cluster.client(position);
        wait_until("it has heard of the leader", || {
            let info = client.submit(&["INFO"]).text();
            info.contains(&format!("leader:000{}", leader + 1)).then_some(())
        });
        let ranges = client.submit(&["CLUSTER", "SLOTS"]).into_list();
        let [Value::List(range)] = &ranges[..] else {
            panic!("{ranges:?}: expected one range");
        };
        assert_eq!(range[..2], [Value::Integer(0), Value::Integer(16_383)]);
        assert_eq!(range.len(), 5);
        let Value::List(master) = &range[2] else {
            panic!("{range:?}: expected a member");
        };
        let port = i64::from(cluster.address(leader).port());
        assert_eq!(master[..2], [Value::bulk("127.0.0.1"), Value::Integer(port)]);
        let nodes = client.submit(&["CLUSTER", "NODES"]).text();
        assert_eq!(nodes.lines().count(), 3);
        assert_eq!(nodes.matches("myself").count(), 1);
        client.submit(&["CLUSTER", "INFO"]).assert_contains("cluster_state:ok");
    }
}

fn replies_of_a_long_pipeline_come_in_order_whoever_gives_them(transport: Transport) {
    const COUNT: usize = 20_000;
    let cluster = Cluster::start_over(transport, 1, &[]);
    let mut client = cluster.leader_client();
    let mut pipeline = Vec::new();
    for number in 0..COUNT {
        let number = number.to_string();
        pipeline.extend(request(&["SET", "n", &number]));
        pipeline.extend(request(&["GET", "n"]));
        pipeline.extend(request(&["ECHO", &number]));
    }
    client.send(&pipeline).expect("it is read");
    for number in 0..COUNT {
        assert_eq!(client.read().expect("a reply"), Value::ok());
        for _ in 0..2 {
            assert_eq!(client.read().expect("a reply"), Value::bulk(&number.to_string()));
        }
    }
}

#[test]
fn a_client_introduces_itself_in_either_protocol() {
    let cluster = Cluster::start(1, &[]);
    let mut client = cluster.leader_client();
    let hello = client.submit(&["HELLO", "3", "SETNAME", "me"]).into_list();
    assert_eq!(hello[..2], [Value::bulk("server"), Value::bulk("redis")]);
    assert_eq!(client.submit(&["GET", "none"]), Value::Null);
    assert_eq!(client.submit(&["CLIENT", "GETNAME"]), Value::bulk("me"));
    client.submit(&["CLIENT", "LIST"]).assert_contains("name=me");
    let refused = client.submit(&["HELLO", "4"]);
    assert_eq!(refused, Value::Error("NOPROTO unsupported protocol version".to_owned()));
    let unknown = client.submit(&["GEOPOS", "a"]).text();
    assert!(unknown.starts_with("ERR unknown command 'GEOPOS'"), "{unknown}");
    assert_eq!(client.submit(&["SELECT", "0"]), Value::ok());
    client.submit(&["SELECT", "16"]).assert_starts_with("ERR");
    assert_eq!(client.submit(&["CONFIG", "GET", "appendo*"]), {
        Value::List(vec![Value::bulk("appendonly"), Value::bulk("yes")])
    });
    assert_eq!(client.submit(&["QUIT"]), Value::ok());
    assert!(client.is_closed());
}

#[test]
fn info_tells_of_keys_that_end_and_of_an_idle_leader() {
    let cluster = Cluster::start(3, &[]);
    let mut client = cluster.leader_client();
    assert_eq!(client.submit(&["MSET", "a", "1", "b", "1", "c", "1"]), Value::ok());
    client.submit(&["EXPIRE", "a", "100"]);
    client.submit(&["EXPIRE", "b", "300"]);
    let keyspace = client.submit(&["INFO", "keyspace"]).text();
    let (start, ttl_ms) = keyspace.trim_end().rsplit_once('=').expect("a figure");
    assert!(start.ends_with("db0:keys=3,expires=2,avg_ttl"), "{keyspace}");
    let ttl_ms: u64 = ttl_ms.parse().expect("a number");
    assert!((100_000..=200_000).contains(&ttl_ms), "{keyspace}");
    std::thread::sleep(Duration::from_millis(1_500));
    let replication = client.submit(&["INFO", "replication"]).text();
    assert!(replication.contains("state_age_ms:0\r\n"), "{replication}");
    assert!(replication.contains("connected_slaves:2\r\n"), "{replication}");
}

#[test]
fn probes_and_prometheus_are_answered_over_http() {
    let http = free_addresses(1)[0];
    let cluster = Cluster::start(1, &["--http", &http.to_string()]);
    cluster.leader_client().submit(&["SET", "a", "1"]);
    let get = |path: &str| {
        let mut stream = TcpStream::connect(http).expect("it listens");
        write!(stream, "GET {path} HTTP/1.1\r\nhost: here\r\n\r\n").expect("it is read");
        let mut text = String::new();
        stream.read_to_string(&mut text).expect("a response");
        text
    };
    assert!(get("/live").starts_with("HTTP/1.1 200 OK\r\n"));
    assert!(get("/ready").ends_with("member 0001 leads\n"));
    assert!(get("/none").starts_with("HTTP/1.1 404"));
    let metrics = get("/metrics");
    for line in [
        "leasekv_leader 1.0",
        "leasekv_keys 1.0",
        "leasekv_write_seconds_count 1",
        "# TYPE leasekv_connections_accepted_total counter",
    ] {
        assert!(metrics.contains(&format!("\n{line}\n")), "no {line} in\n{metrics}");
    }
    let pages =
        [include_str!("../../../../docs/server/running.md"), include_str!("../../../../docs/server/monitoring.md")];
    let lines = pages.iter().flat_map(|page| page.lines());
    let words = lines.flat_map(|line| line.split(|it: char| it != '_' && !it.is_alphanumeric()));
    let documented: Vec<_> = words.filter(|it| it.starts_with("leasekv_")).collect();
    assert!(!documented.is_empty());
    for name in documented {
        let is_offered = [format!("# TYPE {name} "), format!("\n{name} "), format!("\n{name}{{")];
        // Only a leader with followers has these.
        let is_offered =
            is_offered.iter().any(|it| metrics.contains(it)) || crate::operations::monitoring::LAGS.contains(&name);
        assert!(is_offered, "the manual names {name}");
    }
}

with_and_without_tls!(replies_of_a_long_pipeline_come_in_order_whoever_gives_them,);
