//! Tests that the simulator behaves exactly like the original one from the university course CS 3700. The tests act as
//! the replicas, over real sockets.

use std::fs;
use std::net::UdpSocket;
use std::process::{Child, Output, Stdio};
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use super::bench::{Bench, stdout, wait_until};

/// A run whose replicas are processes that only sleep. The test communicates with the simulator in their place.
struct Puppets {
    bench: Bench,
    simulator: Child,
    sockets: Vec<UdpSocket>,
}

impl Puppets {
    fn start(changes: Value) -> Puppets {
        let bench = Bench::new(changes);
        // Each replica is a script that writes its port argument to a file for the test, and then sleeps. The rename
        // keeps the test from reading a half-written file.
        let sleeper = r#"echo "$1" > "$0.$2.new"; mv "$0.$2.new" "$0.$2"; exec sleep 100"#;
        let sleeper = bench.script("sleeper", sleeper);
        let simulator = bench
            .command(&sleeper)
            .args(["--seed", "1", "--json", "out.jsonl"])
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let port = |replica: usize| {
            let file = bench.path(&format!("sleeper.{replica:04X}"));
            wait_until("a replica's process", || file.is_file());
            fs::read_to_string(file).unwrap().trim().parse().unwrap()
        };
        let connect = |port: u16| {
            let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
            socket.connect(("127.0.0.1", port)).unwrap();
            socket.set_nonblocking(true).unwrap();
            socket
        };
        let sockets = (0..5).map(|replica| connect(port(replica))).collect();
        Puppets { bench, simulator, sockets }
    }

    fn send(&self, replica: usize, dst: &str, kind: &str) {
        let message = json!({
            "src": format!("{replica:04X}"), "dst": dst, "leader": "FFFF", "type": kind
        });
        self.sockets[replica].send(message.to_string().as_bytes()).unwrap();
    }

    fn hello(&self, replica: usize) {
        self.send(replica, "FFFF", "hello");
    }

    /// Receives the next message that the simulator has sent to `replica`, if there is one.
    fn receive(&self, replica: usize) -> Option<Value> {
        let mut buffer = [0; 2000];
        let length = self.sockets[replica].recv(&mut buffer).ok()?;
        Some(serde_json::from_slice(&buffer[..length]).unwrap())
    }

    /// Answers all requests until the run is over, except for requests to `silent` replicas. Each answer names 0000 as
    /// the leader. Returns the times at which the requests arrived.
    fn serve(&mut self, silent: &[usize]) -> Vec<Instant> {
        let mut arrivals = Vec::new();
        while self.simulator.try_wait().unwrap().is_none() {
            for replica in 0..5 {
                while let Some(request) = self.receive(replica) {
                    if request["MID"].is_null() {
                        continue;
                    }
                    arrivals.push(Instant::now());
                    let answer = json!({
                        "src": format!("{replica:04X}"), "dst": request["src"], "leader": "0000",
                        "type": "ok", "MID": request["MID"], "value": ""
                    });
                    if !silent.contains(&replica) {
                        // Ignore an error: the simulator may have closed its socket.
                        let _ = self.sockets[replica].send(answer.to_string().as_bytes());
                    }
                }
            }
            std::thread::sleep(Duration::from_micros(200));
        }
        arrivals
    }

    fn end(self) -> (String, Value) {
        let output: Output = self.simulator.wait_with_output().unwrap();
        let json = fs::read_to_string(self.bench.path("out.jsonl")).unwrap();
        (stdout(&output), serde_json::from_str(&json).unwrap())
    }
}

#[test]
fn requests_come_in_bursts_a_tenth_of_a_second_apart_and_the_turn_of_a_kill_dooms_them() {
    // Kill the leader at 2 s, exactly when a request is due.
    let kill = json!([{"type": "kill_leader", "time": 2}]);
    let mut puppets = Puppets::start(json!({"requests": 250, "mix": 0, "events": kill}));
    (0..5).for_each(|replica| puppets.hello(replica));
    // Send one message that names the leader, so that the simulator knows which replica to kill. Send nothing after
    // that: an idle simulator wakes only every 0.1 s, which makes it send its requests in bursts.
    puppets.sockets[1].send(br#"{"src":"0001","dst":"0002","leader":"0000","type":"x"}"#).unwrap();
    let arrivals = puppets.serve(&[0, 1, 2, 3, 4]);
    let (text, result) = puppets.end();
    assert_eq!(arrivals.len(), 250, "{text}");
    let gaps = arrivals.windows(2).map(|pair| pair[1] - pair[0]);
    let long = gaps.filter(|gap| *gap > Duration::from_millis(60)).count();
    // Each long gap separates two bursts. The simulator wakes every 0.1 s during the 5 s of requests, so there are
    // about 50 bursts, or fewer on a busy machine.
    assert!((30..=52).contains(&long), "{long}");
    let bursts = result["bursts"].as_object().unwrap();
    let turns: u64 = bursts.values().map(|turns| turns.as_u64().unwrap()).sum();
    assert!((31..=53).contains(&turns), "{result}");
    // No request is answered, but only those sent to the leader just as it was killed count as "doomed". That is at
    // most one burst: 250 requests / 50 bursts = 5 requests. Allow up to ten, for busy machines.
    assert_eq!(result["unanswered"], 250);
    assert!(result["doomed"].as_u64().unwrap() <= 10, "{result}");
}

#[test]
fn what_was_sent_to_the_leader_at_the_moment_of_its_kill_is_doomed() {
    let kill = json!([{"type": "kill_leader", "time": 4}]);
    let mut puppets = Puppets::start(json!({"requests": 50, "mix": 0, "events": kill}));
    (0..5).for_each(|replica| puppets.hello(replica));
    puppets.serve(&[]);
    let (text, result) = puppets.end();
    assert!(text.contains("kills the leader, replica 0000"), "{text}");
    // One request is sent to the leader just as it is killed, and so is lost ("doomed"). If the simulator runs late, it
    // sends a burst of requests, and all are lost.
    let doomed = result["doomed"].as_u64().unwrap();
    assert!(result["bursts"].get(doomed.to_string()).is_some(), "{result}");
    // If this test runs late, the kill also cuts off its answers to earlier requests. Those are not doomed.
    let unanswered = result["unanswered_attempts"].as_array().unwrap();
    assert!(unanswered.iter().filter(|it| it["to"] == "0000").count() as u64 >= doomed, "{result}");
    let said = format!("Unanswered because doomed:               {doomed}\n");
    assert!(text.contains(&said), "{text}");
    for attempt in unanswered.iter().take(10) {
        assert!(text.contains(&format!(", MID {}: sent to ", attempt["MID"].as_str().unwrap())), "{attempt}: {text}");
    }
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn a_replica_counts_as_dead_if_it_sends_no_text_or_gets_a_message_too_soon() {
    let mut puppets = Puppets::start(json!({"requests": 20, "mix": 0}));
    for replica in [0, 1, 2, 3] {
        puppets.hello(replica);
    }
    puppets.send(0, "0004", "too-soon");
    std::thread::sleep(Duration::from_millis(200));
    puppets.hello(4);
    puppets.sockets[3].send(&[]).unwrap();
    std::thread::sleep(Duration::from_millis(200));
    puppets.send(0, "0004", "again");
    puppets.send(0, "0003", "to a closed one");
    std::thread::sleep(Duration::from_millis(50));
    assert_eq!(puppets.receive(4).unwrap()["type"], "again", "it is reached");
    assert!(puppets.receive(3).is_none());
    puppets.serve(&[]);
    let (text, result) = puppets.end();
    assert_eq!(result["passed"], false);
    let closed = "replica 0003 is closed and counts as dead, because its datagram is empty";
    let taken = "replica 0004 counts as dead: it was sent something before its hello";
    for error in [closed, taken] {
        let errors = result["errors"].as_array().unwrap();
        assert!(errors.iter().any(|it| it == error), "{errors:?}");
    }
    for said in [closed, "replica 0000 sent a message too early: to 0004 at"] {
        assert!(text.contains(said), "{said}: {text}");
    }
    assert_eq!(result["metrics"]["total_msgs"], 3);
    assert_eq!(result["unanswered"], 0, "clients choose neither: {result}");
}
