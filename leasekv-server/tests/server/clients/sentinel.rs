//! Tests of the commands for clients that do not support Redis Cluster: `SENTINEL`, `ROLE` and `SUBSCRIBE`.

use std::io::{ErrorKind, Read};
use std::time::Duration;

use rustix::process::Signal;

use crate::client::{Client, Value, assert_matches, request};
use crate::cluster::{Cluster, STANDALONE, wait_until};

/// Looks up the field `name` in a `SENTINEL` reply, which is a flat list of names and values.
fn field(state: &Value, name: &str) -> String {
    let Value::List(words) = state else {
        panic!("{state:?}: expected a list");
    };
    let (pairs, []) = words.as_chunks::<2>() else {
        panic!("{words:?}: expected pairs");
    };
    let found = pairs.iter().find(|[key, _]| key.text() == name);
    found.expect("the field").clone()[1].text()
}

fn list(client: &mut Client, words: &[&str]) -> Vec<Value> {
    match client.submit(words) {
        Value::List(list) => list,
        other => panic!("{words:?}: {other:?}"),
    }
}

#[test]
fn every_member_names_the_leader_and_the_others() {
    let mut cluster = Cluster::start(3, &[]);
    let leader = cluster.leader();
    let port = |position| cluster.address(position).port().to_string();
    for position in 0..3 {
        let mut client = cluster.client(position);
        wait_for_leader(&mut client);
        let address = client.submit(&["SENTINEL", "get-master-addr-by-name", "mymaster"]);
        let expected = [Value::bulk("127.0.0.1"), Value::bulk(&port(leader))];
        assert_eq!(address, Value::List(expected.to_vec()));

        let masters = list(&mut client, &["SENTINEL", "MASTERS"]);
        assert_eq!(masters.len(), 1);
        let master = client.submit(&["SENTINEL", "MASTER", "mymaster"]);
        for state in [&masters[0], &master] {
            assert_eq!(field(state, "name"), "mymaster");
            assert_eq!(field(state, "port"), port(leader));
            assert_eq!(field(state, "flags"), "master");
            assert_eq!(field(state, "num-other-sentinels"), "2");
        }

        let ports = |states: &[Value]| {
            let mut ports: Vec<String> = states.iter().map(|state| field(state, "port")).collect();
            ports.sort();
            ports
        };
        let all_but = |one| {
            let mut ports: Vec<String> = (0..3).filter(|&it| it != one).map(port).collect();
            ports.sort();
            ports
        };
        for command in ["REPLICAS", "SLAVES"] {
            let replicas = list(&mut client, &["SENTINEL", command, "mymaster"]);
            assert_eq!(replicas, [], "libraries would read from them");
        }
        let sentinels = list(&mut client, &["SENTINEL", "SENTINELS", "mymaster"]);
        assert_eq!(ports(&sentinels), all_but(position));

        let role = list(&mut client, &["ROLE"]);
        match position == leader {
            true => assert_eq!(role[0], Value::bulk("master")),
            false => assert_eq!(
                role[..3],
                [Value::bulk("slave"), Value::bulk("127.0.0.1"), Value::Integer(cluster.address(leader).port().into())]
            ),
        }

        let unknown = client.submit(&["SENTINEL", "GET-MASTER-ADDR-BY-NAME", "other"]);
        assert_eq!(unknown, Value::Null);
        let unknown = client.submit(&["SENTINEL", "MASTER", "other"]);
        let expected = Value::Error("ERR No such master with that name".to_owned());
        assert_eq!(unknown, expected);
    }
    // A member without a majority reports the leader as down.
    let mut client = cluster.client(leader);
    for position in (0..3).filter(|&position| position != leader) {
        cluster.kill(position);
    }
    wait_until("the leader notices that it is alone", || {
        let master = client.submit(&["SENTINEL", "MASTER", "mymaster"]);
        (field(&master, "flags") == "s_down,o_down,master").then_some(())
    });
    client.submit_line("INFO sentinel").assert_contains("status=odown");
    wait_until("node-redis would ask the next member", || {
        matches!(client.submit_line("SENTINEL REPLICAS mymaster"), Value::Error(_)).then_some(())
    });
    assert_is_sent_on(client);
}

/// Asserts that a server closes the connection when it is asked for the master's address, after all earlier replies.
fn assert_is_sent_on(mut client: Client) {
    let pipeline = [request(&["PING"]), request(&["SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster"])];
    client.send(&pipeline.concat()).expect("an open connection");
    assert_eq!(client.read().expect("a reply").text(), "PONG");
    assert_eq!(client.read().map_err(|error| error.kind()), Err(ErrorKind::UnexpectedEof));
}

#[test]
fn an_empty_server_sends_a_sentinel_client_on() {
    let mut cluster = Cluster::start(3, &[]);
    (0..3).for_each(|position| cluster.kill(position));
    cluster.wipe(0);
    cluster.restart(0);
    assert_is_sent_on(cluster.client(0));
}

#[test]
fn info_has_a_sentinel_section_only_where_a_client_must_look_for_the_leader() {
    let cluster = Cluster::start(3, &[STANDALONE]);
    let (address, mut client) = (cluster.address(cluster.leader()), cluster.leader_client());
    let line = format!("master0:name=mymaster,status=ok,address={address},slaves=0,sentinels=3\r\n");
    client.submit_line("INFO sentinel").assert_contains(&line);
    client.submit_line("INFO all").assert_lacks("# Sentinel");
    assert_eq!(cluster.standalone_client(0).submit_line("INFO sentinel").text(), "");
    assert_eq!(Cluster::start(1, &[]).client(0).submit_line("INFO sentinel").text(), "");
}

#[test]
fn an_unknown_master_is_a_null_array_and_the_metadata_of_slots_is_a_map() {
    let cluster = Cluster::start(1, &[]);
    let raw_reply = |protocol, words: &[&str]| {
        let (mut client, mut text) = (cluster.leader_client(), String::new());
        client.submit(&["HELLO", protocol]);
        client.send(&[request(words), request(&["QUIT"])].concat()).expect("an open connection");
        client.stream().read_to_string(&mut text).expect("the replies");
        text
    };
    assert_eq!(raw_reply("2", &["SENTINEL", "GET-MASTER-ADDR-BY-NAME", "other"]), "*-1\r\n+OK\r\n");
    assert_matches!(raw_reply("2", &["CLUSTER", "SLOTS"]), reply if reply.ends_with("\r\n*0\r\n+OK\r\n"));
    assert_matches!(raw_reply("3", &["CLUSTER", "SLOTS"]), reply if reply.ends_with("\r\n%0\r\n+OK\r\n"));
}

#[test]
fn ckquorum_counts_the_voters_that_are_in_touch() {
    let mut cluster = Cluster::start(3, &[]);
    let mut client = cluster.client(2);
    assert_eq!(client.submit_line("SENTINEL CKQUORUM other").text(), "ERR No such master with that name");
    for (position, expected) in ["OK 3 usable", "OK 2 usable", "NOQUORUM 1 usable"].into_iter().enumerate() {
        wait_until(expected, || {
            client.submit_line("SENTINEL CKQUORUM mymaster").text().starts_with(expected).then_some(())
        });
        cluster.kill(position);
    }
}

#[cfg(target_os = "linux")]
#[test]
fn role_gives_the_offset_that_each_follower_has_stored() {
    let (mut cluster, stalls) = (Cluster::with_data(3, &[]), crate::stalls::Stalls::build());
    cluster.kill(0);
    cluster.submit_with_retries(&["SET", "key", "stored"]);
    cluster.set_shell_prelude(&stalls.prelude());
    cluster.restart(0);
    cluster.await_value(0, "key", "stored");
    stalls.hang_syncs();
    cluster.submit_with_retries(&["SET", "key", "missed"]);
    wait_until("only one follower has the leader's offset", || {
        let [_, offset, Value::List(followers)] = &list(&mut cluster.leader_client(), &["ROLE"])[..] else {
            return None;
        };
        let has_all = |follower: &Value| matches!(follower, Value::List(fields) if fields[2].text() == offset.text());
        followers.iter().map(has_all).eq([false, true]).then_some(())
    });
}

#[test]
fn a_connection_that_is_used_only_for_a_sentinel_is_told_that_it_has_one() {
    let cluster = Cluster::start(3, &[]);
    let is_sentinel = |client: &mut Client| client.submit(&["INFO", "server"]).text().contains("redis_mode:sentinel");
    let [mut discovery, mut data] = [(); 2].map(|()| cluster.client(0));
    assert!(!is_sentinel(&mut discovery));
    data.submit(&["CONFIG", "GET", "databases"]);
    for client in [&mut discovery, &mut data] {
        client.submit(&["SENTINEL", "MASTERS"]);
    }
    assert_eq!((is_sentinel(&mut discovery), is_sentinel(&mut data)), (true, false));
}

/// Waits until a member has heard of a leader.
fn wait_for_leader(client: &mut Client) {
    wait_until("it has heard of the leader", || {
        (field(&client.submit(&["SENTINEL", "MASTER", "mymaster"]), "flags") == "master").then_some(())
    });
}

/// A member that has just started must not announce the leader with `+switch-master`. Some clients would take that for
/// a failover, and disconnect from a healthy leader.
#[test]
fn subscribed_clients_get_no_message_when_a_started_member_hears_of_the_leader() {
    let cluster = Cluster::launch(3, &[], None);
    for mut client in [0, 1, 2].map(|position| {
        let mut client = cluster.client(position);
        client.submit(&["HELLO", "3"]);
        client.submit(&["SUBSCRIBE", "+switch-master"]);
        client
    }) {
        wait_for_leader(&mut client);
        assert_eq!(client.submit(&["ECHO", "a"]), Value::bulk("a"));
    }
}

#[test]
fn subscribed_clients_get_the_address_of_a_new_leader() {
    // Make sure that every member has data before the leader is killed. Unlike in standard Raft, a member with an empty
    // log would not vote in the failover, because its disk might have been wiped.
    let mut cluster = Cluster::with_data(3, &[]);
    let old = cluster.leader();
    let [mut resp2, mut resp3] = [(); 2].map(|()| cluster.client((old + 1) % 3));
    wait_for_leader(&mut resp2);
    let words = |words: &[&str]| Value::List(words.iter().map(|word| Value::bulk(word)).collect());
    for (number, channel) in (1..).zip(["news", "+switch-master"]) {
        let reply = resp2.submit(&["SUBSCRIBE", channel]).into_list();
        assert_eq!(reply[1..], [Value::bulk(channel), Value::Integer(number)]);
    }
    resp3.submit(&["HELLO", "3"]);
    resp3.submit(&["PSUBSCRIBE", "[+]s*"]);
    cluster.kill(old);
    let [old, new] = [old, cluster.leader()].map(|position| cluster.address(position).port());
    let switched = format!("mymaster 127.0.0.1 {old} 127.0.0.1 {new}");
    let replica = format!("slave 127.0.0.1:{old} 127.0.0.1 {old} @ mymaster 127.0.0.1 {new}");
    let message = resp2.read().expect("a message");
    assert_eq!(message, words(&["message", "+switch-master", &switched]));
    assert_eq!(resp2.submit(&["PING"]), words(&["pong", ""]));
    for (channel, text) in [("+switch-master", &switched), ("+slave", &replica)] {
        let message = resp3.read().expect("a message");
        assert_eq!(message, words(&["pmessage", "[+]s*", channel, text]));
    }
    let pong = resp3.submit(&["PING"]);
    assert_eq!(pong, Value::Simple("PONG".to_owned()));
    let clients = resp3.submit(&["CLIENT", "LIST", "TYPE", "pubsub"]).text();
    assert!(clients.contains(" sub=2 psub=0 ") && clients.contains(" sub=0 psub=1 "));
}

#[test]
fn subscriptions_have_limits() {
    let cluster = Cluster::start(1, &["--max-buffers", "22550000"]);
    let mut client = cluster.client(0);
    let limits = "up to 4096 bytes, which take up to 22550000 bytes of memory together (--max-buffers)";
    let refused = Value::Error(format!("ERR a client can subscribe to names of {limits}"));
    assert_eq!(client.submit(&["SUBSCRIBE", &"x".repeat(4_097)]), refused);
    let names: Vec<String> = (0..110_000).map(|number| number.to_string()).collect();
    let words: Vec<&str> = ["SUBSCRIBE"].into_iter().chain(names.iter().map(String::as_str)).collect();
    client.send(&crate::client::request(&words)).expect("a connection");
    for _ in &names {
        let reply = client.read().expect("a reply");
        assert!(matches!(reply, Value::List(_)), "{reply:?}");
    }
    assert_eq!(client.submit(&["PSUBSCRIBE", &"x".repeat(4_000)]), refused);
    let again = ["subscribe", "5"].map(Value::bulk);
    let again = [&again[..], &[Value::Integer(110_000)]].concat();
    assert_eq!(client.submit(&["SUBSCRIBE", "5"]), Value::List(again));
}

#[test]
fn a_replaced_leader_closes_the_connections_that_need_a_leader() {
    let cluster = Cluster::start(3, &[]);
    let old = cluster.leader();
    let [mut plain, mut reader, mut observer] = [(); 3].map(|()| cluster.client(old));
    assert_eq!(plain.submit(&["SET", "a", "1"]), Value::ok());
    assert_eq!(reader.submit(&["SET", "a", "1"]), Value::ok());
    assert_eq!(reader.submit(&["READONLY"]), Value::ok());
    observer.submit(&["PING"]);
    cluster.signal(old, Signal::STOP);
    wait_until("another member leads", || {
        let mut others = (0..3).filter(|&position| position != old);
        others.find(|&position| {
            let info = cluster.client(position).submit(&["INFO", "replication"]);
            info.text().contains("raft_role:leader")
        })
    });
    cluster.signal(old, Signal::CONT);
    assert!(plain.is_closed());
    reader.submit(&["PING"]);
    observer.submit(&["PING"]);
    // The deposed leader replies with `MOVED`. Sentinel clients do not follow such redirects. So a client that still
    // sends requests a second later is disconnected, which makes it look up the leader again.
    let mut late = cluster.client(old);
    for _ in 0..2 {
        let moved = late.submit(&["GET", "a"]).text();
        assert!(moved.starts_with("MOVED "), "{moved}");
    }
    std::thread::sleep(Duration::from_secs(1));
    let pipeline = [request(&["GET", "a"]), request(&["GET", "b"])].concat();
    late.send(&pipeline).expect("an open connection");
    for _ in 0..2 {
        let moved = late.read().expect("a reply").text();
        assert!(moved.starts_with("MOVED "), "{moved}");
    }
    assert!(late.is_closed());
}

#[test]
fn a_follower_disconnects_only_the_clients_that_ignore_its_redirects() {
    let cluster = Cluster::with_data(3, &[]);
    let follower = (cluster.leader() + 1) % 3;
    // A client's first request, the one that it sends a second after a `MOVED`, and whether it stays connected.
    let cases = [
        ("PING", "PING", true),
        ("CLUSTER NODES", "PUBLISH news 2", true),
        ("READONLY", "PUBLISH news 2", true),
        ("PING", "PUBLISH news 2", false),
        ("SELECT 0", "PUBLISH news 2", false),
        ("CONFIG GET databases", "PUBLISH news 2", false),
    ];
    let clients = cases.map(|(first, ..)| {
        let mut client = cluster.client(follower);
        client.submit_line(first);
        client.submit_line("PUBLISH news 1").assert_starts_with("MOVED ");
        client
    });
    std::thread::sleep(Duration::from_secs(1));
    for (mut client, (first, later, stays)) in clients.into_iter().zip(cases) {
        client.submit_line(later);
        assert_eq!(client.try_submit(&["PING"]).is_ok(), stays, "{first}, then {later}");
    }
}
