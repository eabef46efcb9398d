//! Compares leasekv's put latency with a lower bound: the latency of a *bare relay*, which forwards puts without Raft.
//!
//! `cargo bench --bench bare_relay [-- ROUNDS [SECONDS]]` runs the configs simple-1, simple-2 and unreliable-1 with
//! both leasekv and the relay, and prints the median latencies and their ratio. Each run lasts SECONDS (5 to 86,400;
//! default 30). The request rate is the same for any duration.
//!
//! This binary acts as the bare relay when it gets a replica's arguments, `<UDP port> <own ID> <peer ID> ...`:
//!
//! - The replica with the lowest ID leads. There are no elections, no log and no lease, so the data dies with the
//!   leader.
//! - A get is answered immediately.
//! - A put is answered after a round trip: leader, first follower, second follower, leader.
//! - A put that is not back after 2 ms is resent. This is for fairness: leasekv's latencies include resent puts too.

use std::borrow::Cow;
use std::collections::HashMap;
use std::io::ErrorKind;
use std::net::{Ipv4Addr, UdpSocket};
use std::path::Path;
use std::process::{Command, ExitCode, Stdio};
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

const CONFIGS: [&str; 3] = ["simple-1", "simple-2", "unreliable-1"];
const ROUNDS: u64 = 3;
const LIFETIME_SECONDS: u64 = 30;
/// The highest acceptable ratio of leasekv's median latency to the bare relay's. The output flags higher ratios.
const MAX_RATIO: f64 = 1.15;
/// The timeout for resending a put. It equals leasekv's shortest retry timeout.
const RETRY_AFTER: Duration = Duration::from_millis(2);

fn main() -> ExitCode {
    // `cargo bench` adds the argument `--bench`.
    let arguments: Vec<String> = std::env::args().skip(1).filter(|argument| argument != "--bench").collect();
    let done = match arguments.as_slice() {
        [port, own, peers @ ..] if !peers.is_empty() => relay(port, own, peers),
        [] => compare(ROUNDS, LIFETIME_SECONDS),
        [rounds] => number(rounds).and_then(|rounds| compare(rounds, LIFETIME_SECONDS)),
        [rounds, seconds] => {
            number(rounds).and_then(|rounds| number(seconds).and_then(|seconds| compare(rounds, seconds)))
        }
        _ => unreachable!("three or more are a relay's"),
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(message) => {
            eprintln!("error: {message}");
            ExitCode::from(2)
        }
    }
}

fn number(text: &str) -> Result<u64, String> {
    match text.parse() {
        Ok(number) if number > 0 => Ok(number),
        _ => Err(format!("{text:?}: expected a number from 1 on")),
    }
}

/// The JSON format of all datagrams that this benchmark's minimal replica sends or receives.
#[derive(Deserialize, Serialize)]
struct Datagram<'a> {
    #[serde(borrow)]
    src: Cow<'a, str>,
    #[serde(borrow)]
    dst: Cow<'a, str>,
    #[serde(borrow)]
    leader: Cow<'a, str>,
    #[serde(borrow)]
    r#type: Cow<'a, str>,
    #[serde(rename = "MID", borrow, skip_serializing_if = "Option::is_none")]
    mid: Option<Cow<'a, str>>,
    #[serde(borrow, skip_serializing_if = "Option::is_none")]
    key: Option<Cow<'a, str>>,
    #[serde(borrow, skip_serializing_if = "Option::is_none")]
    value: Option<Cow<'a, str>>,
    /// The client that made the put.
    #[serde(borrow, skip_serializing_if = "Option::is_none")]
    client: Option<Cow<'a, str>>,
}

/// A put that is on its way from the leader through the followers and back. The datagram is kept for resending.
struct InFlight {
    datagram: Vec<u8>,
    sent_at: Instant,
}

struct Relay {
    socket: UdpSocket,
    own: String,
    leader: String,
    /// The next replica on a put's route, which goes from the leader through two followers and back to the leader.
    next: String,
    values: HashMap<String, String>,
    in_flight: HashMap<String, InFlight>,
    buffer: Vec<u8>,
}

/// Acts as a minimal replica that only forwards puts, until the simulator exits.
fn relay(port: &str, own: &str, peers: &[String]) -> Result<(), String> {
    let port: u16 = port.parse().map_err(|error| format!("port {port:?}: {error}"))?;
    let mut all: Vec<&str> = peers.iter().map(String::as_str).chain([own]).collect();
    all.sort_unstable();
    let route = &all[..all.len().div_ceil(2)];
    let position = route.iter().position(|&id| id == own);
    let next = position.map_or(0, |position| (position + 1) % route.len());
    let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).map_err(|error| error.to_string())?;
    let connected = socket.connect((Ipv4Addr::LOCALHOST, port));
    connected.map_err(|error| error.to_string())?;
    let mut relay = Relay {
        socket,
        own: own.to_owned(),
        leader: all[0].to_owned(),
        next: route[next].to_owned(),
        values: HashMap::new(),
        in_flight: HashMap::new(),
        buffer: Vec::new(),
    };
    let hello = json!({"src": own, "dst": "FFFF", "leader": "FFFF", "type": "hello"});
    relay.buffer.extend_from_slice(hello.to_string().as_bytes());
    relay.send();
    relay.serve();
    Ok(())
}

impl Relay {
    fn serve(&mut self) {
        let mut bytes = vec![0; 65_536];
        let mut waits_briefly = false;
        loop {
            // The socket needs a read timeout only while a put may have to be resent. Setting the timeout costs a
            // system call, so skip the call if nothing has changed.
            if waits_briefly == self.in_flight.is_empty() {
                waits_briefly = !self.in_flight.is_empty();
                let timeout = waits_briefly.then_some(RETRY_AFTER);
                self.socket.set_read_timeout(timeout).expect("a time above zero");
            }
            match self.socket.recv(&mut bytes) {
                Ok(length) => {
                    if let Ok(datagram) = serde_json::from_slice(&bytes[..length]) {
                        self.handle(datagram);
                    }
                }
                Err(error) if error.kind() == ErrorKind::ConnectionRefused => return,
                Err(_) => {}
            }
            if waits_briefly {
                self.resend();
            }
        }
    }

    /// Handles a put that has passed through the followers and is back at the leader: answers the client, and stores
    /// the value.
    fn complete_put(&mut self, datagram: Datagram<'_>, mid: Cow<'_, str>) {
        if self.in_flight.remove(&*mid).is_some() {
            let client = datagram.client.unwrap_or_default();
            self.answer("ok", &client, mid, None);
            let key = datagram.key.unwrap_or_default().into_owned();
            let value = datagram.value.unwrap_or_default().into_owned();
            self.values.insert(key, value);
        }
    }

    fn handle(&mut self, datagram: Datagram<'_>) {
        let Some(mid) = datagram.mid.clone() else {
            return;
        };
        match &*datagram.r#type {
            "pass" if self.own == self.leader => self.complete_put(datagram, mid),
            "pass" => {
                let passed = Datagram { src: self.own.as_str().into(), dst: self.next.as_str().into(), ..datagram };
                write(&mut self.buffer, &passed);
                self.send();
            }
            "get" | "put" if self.own != self.leader => {
                self.answer("redirect", &datagram.src, mid, None);
            }
            "get" => {
                let key = datagram.key.unwrap_or_default();
                let value = self.values.get(&*key).cloned().unwrap_or_default();
                self.answer("ok", &datagram.src, mid, Some(&value));
            }
            "put" => {
                let passed = Datagram {
                    client: Some(datagram.src),
                    src: self.own.as_str().into(),
                    dst: self.next.as_str().into(),
                    leader: self.leader.as_str().into(),
                    r#type: "pass".into(),
                    ..datagram
                };
                write(&mut self.buffer, &passed);
                self.send();
                let in_flight = InFlight { datagram: self.buffer.clone(), sent_at: Instant::now() };
                self.in_flight.insert(mid.into_owned(), in_flight);
            }
            _ => {}
        }
    }

    fn resend(&mut self) {
        let now = Instant::now();
        for underway in self.in_flight.values_mut() {
            if now.duration_since(underway.sent_at) >= RETRY_AFTER {
                underway.sent_at = now;
                let _ = self.socket.send(&underway.datagram);
            }
        }
    }

    fn answer(&mut self, kind: &str, client: &str, mid: Cow<'_, str>, value: Option<&str>) {
        let answer = Datagram {
            src: self.own.as_str().into(),
            dst: client.into(),
            leader: self.leader.as_str().into(),
            r#type: kind.into(),
            mid: Some(mid),
            key: None,
            value: value.map(Cow::Borrowed),
            client: None,
        };
        write(&mut self.buffer, &answer);
        self.send();
    }

    fn send(&self) {
        // A datagram that cannot be sent is lost, as in a real network.
        let _ = self.socket.send(&self.buffer);
    }
}

fn write(buffer: &mut Vec<u8>, datagram: &Datagram<'_>) {
    buffer.clear();
    serde_json::to_writer(buffer, datagram).expect("a plain structure, written to memory");
}

/// The median latencies of a run, in milliseconds.
#[derive(Clone, Copy)]
struct Latencies {
    per_answer: f64,
    per_request: f64,
}

/// Runs each config `rounds` times with the bare relay and with leasekv, and prints their latencies side by side.
fn compare(rounds: u64, seconds: u64) -> Result<(), String> {
    let bare = std::env::current_exe().map_err(|error| format!("this program: {error}"))?;
    let leasekv = Path::new(env!("CARGO_BIN_EXE_leasekv-sim"));
    let directory = tempfile::tempdir().map_err(|error| format!("a directory: {error}"))?;
    println!("{rounds} runs of each over {seconds} s, in turns; medians of the runs' medians, in ms");
    println!("{:<14} {:>10} {:>10} {:>7} {:>22}", "", "bare relay", "leasekv", "ratio", "per request, ratio");
    for name in CONFIGS {
        let config = directory.path().join(format!("{name}.json"));
        shorten(name, seconds, &config)?;
        let (mut of_bare, mut of_leasekv) = (Vec::new(), Vec::new());
        for seed in 0..rounds {
            // Alternate the order, so that a slow change of the machine's speed affects both programs equally.
            let mut turns = [(bare.as_path(), &mut of_bare), (leasekv, &mut of_leasekv)];
            if seed % 2 == 1 {
                turns.reverse();
            }
            for (program, shown) in turns {
                shown.push(play(program, &config, seed)?);
            }
        }
        let [bare, leasekv] = [of_bare, of_leasekv].map(|shown| Latencies {
            per_answer: median(shown.iter().map(|shown| shown.per_answer)),
            per_request: median(shown.iter().map(|shown| shown.per_request)),
        });
        let ratio = leasekv.per_answer / bare.per_answer;
        println!(
            "{name:<14} {:>10.3} {:>10.3} {ratio:>7.2} {:>8.3} {:>6.3} {:>6.2} {}",
            bare.per_answer,
            leasekv.per_answer,
            bare.per_request,
            leasekv.per_request,
            leasekv.per_request / bare.per_request,
            if ratio > MAX_RATIO { " above the bound" } else { "" },
        );
    }
    println!("The bound is {MAX_RATIO}, for the medians over all answers.");
    Ok(())
}

/// Writes one of the university course's configs, shortened to `seconds` at the same rate of requests.
fn shorten(name: &str, seconds: u64, into: &Path) -> Result<(), String> {
    let path = Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/..")).join(format!("configs/{name}.json"));
    let text = std::fs::read_to_string(&path);
    let text = text.map_err(|error| format!("{}: {error}", path.display()))?;
    let mut config: Value = serde_json::from_str(&text).map_err(|error| error.to_string())?;
    let whole = config["lifetime"].as_u64().ok_or("a lifetime in whole seconds is expected")?;
    let requests = config["requests"].as_u64().ok_or("a number of requests is expected")?;
    config["requests"] = json!((requests * seconds).div_ceil(whole));
    config["lifetime"] = json!(seconds);
    config["end_wait"] = json!(1);
    std::fs::write(into, config.to_string()).map_err(|error| error.to_string())
}

/// Runs the simulator once with `program` as the replica, and returns the median latencies.
fn play(program: &Path, config: &Path, seed: u64) -> Result<Latencies, String> {
    let results = config.with_extension("results");
    let output = Command::new(env!("CARGO_BIN_EXE_leasekv-sim"))
        .arg("--silence")
        .arg("--replica")
        .arg(program)
        .arg("--json")
        .arg(&results)
        .args(["--seed", &seed.to_string()])
        .arg(config)
        .stdin(Stdio::null())
        .output()
        .map_err(|error| format!("the simulator: {error}"))?;
    // Accept exit status 1 (test failed), too. Only the latencies matter here, not the verdict.
    if !matches!(output.status.code(), Some(0 | 1)) {
        return Err(String::from_utf8_lossy(&output.stderr).into_owned());
    }
    let text = std::fs::read_to_string(&results).map_err(|error| error.to_string())?;
    let result: Value = serde_json::from_str(&text).map_err(|error| error.to_string())?;
    let shown = || {
        Some(Latencies {
            per_answer: result["metrics"]["median_latency"].as_f64()? * 1e3,
            per_request: result["request_latency_ms"]["p50"].as_f64()?,
        })
    };
    shown().ok_or_else(|| format!("{} answered nothing: {result}", program.display()))
}

fn median(values: impl Iterator<Item = f64>) -> f64 {
    let mut values: Vec<f64> = values.collect();
    values.sort_unstable_by(f64::total_cmp);
    let middle = values.len() / 2;
    match values.len() % 2 {
        1 => values[middle],
        _ => f64::midpoint(values[middle - 1], values[middle]),
    }
}
