//! Tests of the replica as a process: its command line, its reaction to invalid datagrams, and its exit. The module
//! `net` stands in for the simulator and routes the datagrams.

use std::io::{BufRead, BufReader};
use std::process::{Command, Output, Stdio};
use std::time::{Duration, Instant};

use leasekv::course::MAX_NUMBER;
use leasekv::course::decode::decode;
use serde_json::{Value, json};

use crate::child;
use crate::net::{CLIENT, Net, TIMEOUT};

pub(crate) fn replica() -> Command {
    child::command(env!("CARGO_BIN_EXE_leasekv"))
}

impl Net {
    /// Asserts that no replica has exited. `after` is the last input sent, and appears in the failure message.
    fn assert_all_live(&mut self, after: &Value) {
        for (position, replica) in self.replicas.iter_mut().enumerate() {
            let status = replica.try_wait().expect("a child");
            assert!(status.is_none(), "replica {position} has ended after {after}: {status:?}");
        }
    }

    /// Forwards messages between the replicas until every type in `types` has been seen.
    fn route_until_sent(&mut self, types: &[&str]) {
        let deadline = Instant::now() + TIMEOUT;
        while !types.iter().all(|it| self.longest.contains_key(*it)) {
            assert!(Instant::now() < deadline, "only {:?}", self.longest.keys());
            self.route();
            std::thread::sleep(Duration::from_millis(1));
        }
    }

    /// Closes the simulator's ports, and waits until every replica has ended.
    fn assert_exit_without_simulator(mut self) {
        self.sockets.clear();
        let deadline = Instant::now() + TIMEOUT;
        for replica in &mut self.replicas {
            loop {
                if let Some(status) = replica.try_wait().expect("a child") {
                    assert!(status.success(), "{status:?}");
                    break;
                }
                assert!(Instant::now() < deadline, "a replica outlives its simulator");
                std::thread::sleep(Duration::from_millis(20));
            }
        }
        self.replicas.clear();
    }
}

fn run(arguments: &[&str]) -> Output {
    replica().args(arguments).output().expect("the replica is built")
}

#[test]
fn bad_arguments_are_named_in_one_line_with_status_2() {
    for (arguments, expected) in [
        (&[][..], "the number of arguments is 0"),
        (&["4711", "0000"], "found 0"),
        (&["70000", "0000", "0001"], "\"70000\""),
        (&["4711", "zero", "0001"], "\"zero\""),
        (&["4711", "0000", "0001", "0001"], "0001"),
        (&["--verbose", "4711", "0000", "0001"], "--verbose"),
    ] {
        let output = run(arguments);
        assert_eq!(output.status.code(), Some(2), "{arguments:?}");
        assert!(output.stdout.is_empty());
        let message = String::from_utf8(output.stderr).expect("text");
        assert_eq!(message.lines().count(), 1, "{message}");
        assert!(message.contains(expected), "{arguments:?}: {message}");
    }
}

#[test]
fn a_bad_option_is_named_in_one_line_with_status_2() {
    for (options, expected) in [
        ("leese=1s", "LEASEKV_OPTIONS: unknown option \"leese\""),
        ("lease=300", "LEASEKV_OPTIONS: lease: \"300\""),
        ("lease=0ms", "LEASEKV_OPTIONS: lease must be above 0"),
    ] {
        let output = replica()
            .args(["4711", "0000", "0001"])
            .env("LEASEKV_OPTIONS", options)
            .output()
            .expect("the replica is built");
        assert_eq!(output.status.code(), Some(2), "{options}");
        let message = String::from_utf8(output.stderr).expect("text");
        assert_eq!(message.lines().count(), 1, "{message}");
        assert!(message.contains(expected), "{options}: {message}");
    }
}

#[test]
fn help_and_version_are_printed() {
    for (option, expected) in [
        ("--help", "Usage: leasekv <UDP port> <own ID>"),
        ("--version", concat!("leasekv ", env!("CARGO_PKG_VERSION"))),
    ] {
        let output = run(&[option]);
        assert!(output.status.success());
        let text = String::from_utf8(output.stdout).expect("text");
        assert!(text.contains(expected), "{text}");
    }
}

#[test]
fn replicas_end_by_themselves_when_the_simulator_is_gone() {
    // Test both cases: the simulator disappears before a leader is elected, and afterwards.
    Net::start(3, "", None).assert_exit_without_simulator();
    let mut net = Net::start(3, "", None);
    net.put("k", "v");
    net.assert_exit_without_simulator();
}

#[test]
fn a_replica_without_a_simulator_says_so() {
    // A connected socket keeps its port, but refuses the datagrams of all others.
    let socket = std::net::UdpSocket::bind("127.0.0.1:0").expect("a free port");
    let address = socket.local_addr().expect("it is bound");
    socket.connect(address).expect("its own address");
    let output = run(&[&address.port().to_string(), "0000", "0001", "0002"]);
    assert_eq!(output.status.code(), Some(1));
    assert!(String::from_utf8_lossy(&output.stderr).contains("no simulator listens"), "{output:?}");
}

#[test]
fn the_log_is_ascii_and_begins_with_a_warning_about_an_unknown_module() {
    let socket = std::net::UdpSocket::bind("127.0.0.1:0").expect("a free port");
    let port = socket.local_addr().expect("it is bound").port().to_string();
    let mut command = replica();
    command.args([&port, "0000", "0001", "0002"]).env("RUST_LOG", "trace,länge=debug").stderr(Stdio::piped());
    let mut replica = command.spawn().expect("the replica is built");
    let (_, address) = socket.recv_from(&mut [0; 1_000]).expect("a hello");
    let put = json!({"src": CLIENT, "dst": "0000", "leader": "FFFF", "type": "put", "MID": "ü\n", "key": "é", "value": "…".repeat(30)});
    for message in [json!({"src": CLIENT, "dst": "0000", "leader": "FFFF", "type": "ö\u{1b}"}), put] {
        socket.send_to(message.to_string().as_bytes(), address).expect("it is sent");
    }
    let lines = BufReader::new(replica.stderr.take().expect("a pipe")).lines().map_while(Result::ok);
    let lines: Vec<String> = lines.take_while(|line| !line.contains("-> client")).take(500).collect();
    replica.kill().and_then(|()| replica.wait()).expect("a child");
    assert!(lines[0].starts_with(r#"leasekv: RUST_LOG: "l\u{e4}nge=debug" is unknown"#), "{lines:#?}");
    for level in ["[DEBUG]", "[TRACE]"] {
        assert!(lines.iter().any(|it| it.starts_with(level) && it.contains(r#""\u{e9}""#)), "{lines:#?}");
    }
    assert!(lines.concat().chars().all(|it| matches!(it, ' '..='~')), "{lines:#?}");
}

#[test]
fn warnings_about_long_datagrams_are_short() {
    let socket = std::net::UdpSocket::bind("127.0.0.1:0").expect("a free port");
    let port = socket.local_addr().expect("it is bound").port().to_string();
    let mut command = replica();
    command.args([&port, "0000", "0001", "0002"]).env("RUST_LOG", "leasekv=warn,leasekv::replica=debug");
    let mut replica = command.stderr(Stdio::piped()).spawn().expect("the replica is built");
    let (_, address) = socket.recv_from(&mut [0; 1_000]).expect("a hello");
    let long_id = json!({"src": "é".repeat(4_000), "dst": "0000", "type": "get", "MID": "m", "key": "k"});
    let long_route = json!({
        "src": "0777", "dst": "0000", "type": "append", "term": 1, "life": 1,
        "previous": [0, 0], "entries": [], "commit": 0, "sent_ns": 0, "route": vec!["0001"; 1_000],
    });
    let put = json!({"src": CLIENT, "dst": "0000", "type": "put", "MID": "m", "key": "k", "value": "v", "start": 1.5});
    for message in [long_id, long_route, put] {
        socket.send_to(message.to_string().as_bytes(), address).expect("it is sent");
    }
    let lines = BufReader::new(replica.stderr.take().expect("a pipe")).lines().map_while(Result::ok);
    let lines: Vec<String> = lines.take_while(|line| !line.contains("-> client")).take(20).collect();
    replica.kill().and_then(|()| replica.wait()).expect("a child");
    let warnings: Vec<&String> = lines.iter().filter(|line| line.starts_with("[WARN ]")).collect();
    assert_eq!(warnings.len(), 2, "{lines:#?}");
    for (warning, reason) in warnings.into_iter().zip(["expected four hexadecimal digits", "not a member"]) {
        assert!(warning.len() <= 503 && warning.contains(reason), "{warning}");
    }
}

#[test]
fn nothing_from_outside_stops_a_replica_or_loses_anything() {
    let mut net = Net::start(3, "", None);
    net.put("k", "v1");
    assert_eq!(net.get("k"), "v1");
    assert_eq!(net.get("never put"), "");
    for datagram in hostile_datagrams() {
        for to in ["0000", "0001", "0002"] {
            net.send(to, &datagram);
        }
        net.route();
        std::thread::sleep(Duration::from_millis(1));
    }
    net.assert_all_live(&Value::Null);
    assert_eq!(net.get("k"), "v1");
    net.put("k", "v2");
    assert_eq!(net.get("k"), "v2");
    net.assert_all_live(&Value::Null);
}

/// Invalid datagrams, and messages that are addressed wrongly.
fn hostile_datagrams() -> Vec<Vec<u8>> {
    let mut datagrams: Vec<Vec<u8>> = vec![
        vec![],
        vec![0],
        vec![0xFF; 1_000],
        vec![b'['; 60_000],
        vec![b'{'; 65_507],
        b"{\"src\":\"0001\",\"dst\":\"0000\",\"type\":\"append\",\"x\":\"\xC3\x28\"}".to_vec(),
        b"null".to_vec(),
        b"{}".to_vec(),
        b"{\"src\":\"0001\"".to_vec(),
    ];
    let texts = [
        json!({"type": "get"}),
        json!({"type": "get", "MID": "m"}),
        json!({"type": "get", "MID": 5, "key": "k"}),
        json!({"type": "put", "MID": "m", "key": "k"}),
        json!({"type": "put", "MID": "m", "key": "k", "value": ["v"]}),
        json!({"type": "dance"}),
        json!({"type": 7}),
        json!({"type": "hello"}),
        json!({"type": "ok", "MID": "m"}),
    ];
    for text in texts {
        for (src, dst) in [
            ("0001", "0000"),
            ("0000", "0001"),
            ("0000", "0000"),
            ("0002", "FFFF"),
            ("0777", "0002"),
            ("FFFF", "0002"),
            (CLIENT, "0777"),
        ] {
            let mut message = text.clone();
            message["src"] = json!(src);
            message["dst"] = json!(dst);
            message["leader"] = json!("FFFF");
            datagrams.push(message.to_string().into_bytes());
        }
    }
    datagrams
}

/// Replicas must not crash on a Raft message with a corrupted field, whatever its type. The test does not check the
/// stored data: Raft cannot protect that from a peer that sends false messages.
#[test]
fn absurd_messages_between_replicas_stop_none_of_them() {
    // These options provoke all message types quickly: logs are compacted early, snapshots take several messages, and
    // the election timeout is short.
    let options = "log_floor=0,log_percent=0,max_append_bytes=60,\
                   heartbeat_interval=200ms,leader_stickiness=400ms,election_timeout=1s";
    let mut net = Net::start(3, options, None);
    let originals = messages_of_all_types(&mut net);
    let mut altered: Vec<(String, Value)> = originals.iter().flat_map(with_absurd_values).collect();
    // Send the messages with a corrupted term last. They can depose the leader, and the remaining test messages would
    // then be ignored as stale.
    altered.sort_by_key(|(pointer, _)| pointer == "/term");
    let sent = altered.len();
    let mut read = 0;
    for (pointer, mut message) in altered {
        if pointer != "/term" {
            message["term"] = json!(net.term);
        }
        let datagram = message.to_string().into_bytes();
        read += usize::from(decode(&datagram).is_ok());
        for to in ["0000", "0001", "0002"] {
            net.send(to, &datagram);
        }
        std::thread::sleep(Duration::from_millis(1));
        net.route();
        net.assert_all_live(&message);
    }
    assert!(read > sent / 2, "only {read} of {sent} messages can be decoded");
    net.put("new", "v");
    assert_eq!(net.get("new"), "v");
}

/// Makes the replicas exchange messages of all types except `TimeoutNow`, and returns one of each.
fn messages_of_all_types(net: &mut Net) -> Vec<Value> {
    net.put("k", "v");
    let leader = net.submit(json!({"type": "get", "key": "k"}))["leader"].clone();
    let follower = if leader == "0000" { "0001" } else { "0000" };
    net.cut_off = Some(follower.to_owned());
    for number in 0..5 {
        net.put(&format!("k{number}"), "v");
    }
    // The isolated follower times out and campaigns. Once reconnected, it needs a snapshot, because the entries that it
    // missed have been compacted.
    net.route_until_sent(&["vote", "vote_response", "pre_vote", "pre_vote_response"]);
    net.cut_off = None;
    net.route_until_sent(&["append_response", "snapshot", "snapshot_response"]);
    // Do one more put now that all replicas have caught up, to capture an append that every follower accepts.
    net.put("k", "v");
    net.longest.values().cloned().collect()
}

/// Returns copies of `message`, each with one field set to an absurd value, as (JSON pointer to the field, copy).
fn with_absurd_values(message: &Value) -> Vec<(String, Value)> {
    let mut copies = Vec::new();
    for pointer in leaf_pointers(message) {
        let value = message.pointer(&pointer).expect("a value");
        for absurd in absurd_replacements(value) {
            let mut copy = message.clone();
            *copy.pointer_mut(&pointer).expect("a value") = absurd;
            copies.push((pointer.clone(), copy));
        }
    }
    copies
}

/// The JSON pointers of all values that are neither lists nor objects.
fn leaf_pointers(value: &Value) -> Vec<String> {
    let inner: Vec<(String, &Value)> = match value {
        Value::Array(list) => {
            let numbered = list.iter().enumerate();
            numbered.map(|(at, it)| (at.to_string(), it)).collect()
        }
        Value::Object(map) => map.iter().map(|(key, it)| (key.clone(), it)).collect(),
        _ => return vec![String::new()],
    };
    let pointers = inner.into_iter().flat_map(|(key, value)| {
        let pointers = leaf_pointers(value).into_iter();
        pointers.map(move |rest| format!("/{key}{rest}"))
    });
    pointers.collect()
}

fn absurd_replacements(value: &Value) -> Vec<Value> {
    match value {
        Value::Number(number) => {
            let number = number.as_u64().expect("no message has others");
            let near = [number.saturating_sub(1), number + 1, number + 1_000];
            let far = [0, 1, MAX_NUMBER, u64::MAX];
            near.into_iter().chain(far).map(Value::from).collect()
        }
        Value::String(_) => ["", "0000", "0001", "0002", "0777", "FFFF", "\"\n[9]"].map(Value::from).to_vec(),
        Value::Bool(flag) => vec![json!(!flag)],
        _ => vec![],
    }
}

#[test]
fn large_values_are_stored_and_those_beyond_the_limit_refused() {
    let mut net = Net::start(3, "", None);
    // Quotes and line ends take two bytes each in JSON. So this value takes 56,000 bytes, most of a datagram.
    let large = "\"\n".repeat(14_000);
    net.put("large", &large);
    assert_eq!(net.get("large"), large);
    // Two such values do not fit into one datagram, so a follower receives them in separate appends.
    for position in 0..4 {
        net.put(&format!("large {position}"), &large);
    }
    assert_eq!(net.get("large 3"), large);

    let leader = net.submit(json!({"type": "get", "key": "large"}))["leader"].clone();
    let leader = leader.as_str().expect("an ID").to_owned();
    let too_large = "v".repeat(62_000);
    let request = json!({
        "src": CLIENT, "dst": leader, "leader": leader, "type": "put",
        "MID": "too large", "key": "k", "value": too_large,
    });
    net.send(&leader, request.to_string().as_bytes());
    let deadline = Instant::now() + TIMEOUT;
    let answer = loop {
        assert!(Instant::now() < deadline, "no answer");
        if let Some(answer) = net.route().pop() {
            break answer;
        }
        std::thread::sleep(Duration::from_millis(1));
    };
    assert_eq!((&answer["type"], &answer["MID"]), (&json!("fail"), &json!("too large")));
    assert_eq!(net.get("k"), "");
}
