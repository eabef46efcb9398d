//! A minimal stand-in for the simulator: runs replicas as processes, and forwards their datagrams.
//!
//! A test that uses this module must define a function `replica`, which returns the command that starts a replica.

use std::collections::{BTreeMap, HashMap};
use std::io::ErrorKind;
use std::net::{SocketAddr, UdpSocket};
use std::path::Path;
use std::process::{Child, Stdio};
use std::time::{Duration, Instant};

use serde_json::{Value, json};

pub(crate) const CLIENT: &str = "0020";

/// A timeout that is long enough for the slowest machine. Only a failing test reaches it.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(20);

/// A cluster of replica processes, with one UDP socket per replica through which the test relays its messages.
pub(crate) struct Net {
    pub(crate) replicas: Vec<Child>,
    pub(crate) sockets: Vec<UdpSocket>,
    /// For each message type, the longest message seen between replicas. On a tie, the latest is kept.
    pub(crate) longest: BTreeMap<String, Value>,
    /// The highest term in the replicas' messages.
    pub(crate) term: u64,
    /// The replica to which no messages are forwarded; `None` if all receive theirs.
    pub(crate) cut_off: Option<String>,
    addresses: HashMap<String, (usize, SocketAddr)>,
    request_count: usize,
}

impl Net {
    /// Starts replicas with the given value of `LEASEKV_OPTIONS`. If `directories` is given, each replica stores its
    /// state in a subdirectory named after its ID.
    pub(crate) fn start(size: usize, options: &str, directories: Option<&Path>) -> Net {
        let ids: Vec<String> = (0..size).map(|id| format!("{id:04X}")).collect();
        let mut net = Net {
            replicas: Vec::new(),
            sockets: Vec::new(),
            longest: BTreeMap::new(),
            term: 0,
            cut_off: None,
            addresses: HashMap::new(),
            request_count: 0,
        };
        for id in &ids {
            let socket = UdpSocket::bind("127.0.0.1:0").expect("a free port");
            let port = socket.local_addr().expect("bound").port();
            let mut command = super::replica();
            if let Some(all) = directories {
                command.env("REPLICA_DIRECTORY", all.join(id));
            }
            let replica = command
                .env("LEASEKV_OPTIONS", options)
                .arg(port.to_string())
                .arg(id)
                .args(ids.iter().filter(|peer| *peer != id))
                .stderr(Stdio::inherit())
                .spawn()
                .expect("the replica is built");
            net.replicas.push(replica);
            socket.set_read_timeout(Some(TIMEOUT)).expect("a timeout");
            let mut bytes = [0; 65_536];
            let (length, from) = loop {
                match socket.recv_from(&mut bytes) {
                    // A signal, such as SIGCHLD for another test's replica, ends a read that has a timeout.
                    Err(error) if error.kind() == ErrorKind::Interrupted => {}
                    received => break received.expect("a hello"),
                }
            };
            let hello: Value = serde_json::from_slice(&bytes[..length]).expect("JSON");
            assert_eq!(hello, json!({"src": id, "dst": "FFFF", "leader": "FFFF", "type": "hello"}));
            socket.set_nonblocking(true).expect("a mode");
            net.addresses.insert(id.clone(), (net.sockets.len(), from));
            net.sockets.push(socket);
        }
        net
    }

    /// Sends a datagram to a replica, as the simulator would. If the socket's buffer is full, the datagram is lost.
    pub(crate) fn send(&self, to: &str, bytes: &[u8]) {
        let (position, address) = self.addresses[to];
        match self.sockets[position].send_to(bytes, address) {
            Ok(_) => {}
            Err(error) if error.kind() == ErrorKind::WouldBlock => {}
            Err(error) => panic!("sending {} bytes to {to}: {error}", bytes.len()),
        }
    }

    /// Forwards all datagrams that have arrived from replicas. Returns those that are addressed to clients.
    pub(crate) fn route(&mut self) -> Vec<Value> {
        let mut for_clients = Vec::new();
        let mut bytes = [0; 65_536];
        for socket in &self.sockets {
            while let Ok((length, _)) = socket.recv_from(&mut bytes) {
                let message: Value = serde_json::from_slice(&bytes[..length]).expect("JSON");
                let to = message["dst"].as_str().expect("a destination");
                if !self.addresses.contains_key(to) {
                    for_clients.push(message);
                    continue;
                }
                if self.cut_off.as_deref() != Some(to) {
                    self.send(to, &bytes[..length]);
                }
                self.term = self.term.max(message["term"].as_u64().expect("a term"));
                let kind = message["type"].as_str().expect("a type").to_owned();
                let known = self.longest.entry(kind).or_default();
                if known.to_string().len() <= length {
                    *known = message;
                }
            }
        }
        for_clients
    }

    /// Sends a request, follows redirects, and returns the `ok` answer. Resends after a timeout, because a full socket
    /// buffer may have dropped the request.
    pub(crate) fn submit(&mut self, mut request: Value) -> Value {
        let deadline = Instant::now() + TIMEOUT;
        let mut to = "0000".to_owned();
        'attempt: while Instant::now() < deadline {
            self.request_count += 1;
            let mid = format!("MID{:013}", self.request_count);
            request["src"] = json!(CLIENT);
            request["dst"] = json!(to);
            request["leader"] = json!("FFFF");
            request["MID"] = json!(mid);
            self.send(&to, request.to_string().as_bytes());
            let resend_at = deadline.min(Instant::now() + Duration::from_secs(3));
            while Instant::now() < resend_at {
                let answers = self.route().into_iter();
                if let Some(answer) = answers.rev().find(|answer| answer["MID"] == json!(mid)) {
                    if answer["type"] == "ok" {
                        return answer;
                    }
                    let leader = answer["leader"].as_str().expect("an ID");
                    if self.addresses.contains_key(leader) {
                        to = leader.to_owned();
                    }
                    continue 'attempt;
                }
                std::thread::sleep(Duration::from_micros(200));
            }
        }
        panic!("no ok within {TIMEOUT:?} for {}", request["type"]);
    }

    pub(crate) fn put(&mut self, key: &str, value: &str) {
        self.submit(json!({"type": "put", "key": key, "value": value}));
    }

    pub(crate) fn get(&mut self, key: &str) -> String {
        let answer = self.submit(json!({"type": "get", "key": key}));
        answer["value"].as_str().expect("a value").to_owned()
    }
}

impl Drop for Net {
    fn drop(&mut self) {
        for replica in &mut self.replicas {
            let _ = replica.kill();
            let _ = replica.wait();
        }
    }
}
