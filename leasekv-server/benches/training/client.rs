//! A blocking client, and the loads that it sends.

use std::collections::HashMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};

use crate::workloads::{SCRIPTS, WAKEUPS, Workload};
use crate::{Result, TIMEOUT};

const CONNECTIONS: usize = 24;
/// The numbers of requests that a connection sends before it reads their replies.
const PIPELINES: [usize; 2] = [1, 16];

pub(crate) struct Client(BufReader<TcpStream>);

impl Client {
    pub(crate) fn connect(address: SocketAddr) -> Result<Client> {
        let socket = TcpStream::connect(address)?;
        socket.set_nodelay(true)?;
        socket.set_read_timeout(Some(TIMEOUT))?;
        socket.set_write_timeout(Some(TIMEOUT))?;
        Ok(Client(BufReader::new(socket)))
    }

    pub(crate) fn ask(&mut self, words: &[&str]) -> Result<String> {
        self.send(&encode(words))?;
        self.receive()
    }

    fn send(&mut self, requests: &str) -> Result {
        Ok(self.0.get_mut().write_all(requests.as_bytes())?)
    }

    /// Reads a reply in RESP2 or RESP3, and returns it if it is a bulk string. An error anywhere in it is a failure.
    fn receive(&mut self) -> Result<String> {
        let mut line = String::new();
        self.0.read_line(&mut line)?;
        let (kind, rest) = line.trim_end().split_at_checked(1).ok_or("the server has closed the connection")?;
        match (kind, rest.parse::<usize>()) {
            ("-", _) => return Err(rest.into()),
            ("$" | "=", Ok(length)) => {
                let mut bytes = vec![0; length + 2];
                self.0.read_exact(&mut bytes)?;
                return Ok(String::from_utf8_lossy(&bytes[..length]).into_owned());
            }
            ("*" | "~" | ">", Ok(elements)) => self.skip(elements)?,
            ("%", Ok(pairs)) => self.skip(2 * pairs)?,
            _ => {}
        }
        Ok(String::new())
    }

    fn skip(&mut self, replies: usize) -> Result {
        (0..replies).try_for_each(|_| self.receive().map(drop))
    }
}

fn encode(words: &[&str]) -> String {
    let strings: String = words.iter().map(|word| format!("${}\r\n{word}\r\n", word.len())).collect();
    format!("*{}\r\n{strings}", words.len())
}

/// The replacements of the words in angle brackets: values, and the hashes of scripts.
struct Words(HashMap<&'static str, String>);

impl Words {
    /// Encodes one of [`Workload::requests`].
    fn request(&self, line: &str, pass: usize, keys: usize) -> String {
        // Large primes scatter the accesses.
        let (key, element) = (pass * 7_368_787 % keys, pass * 15_485_863 % 1_009);
        let line = line.replace('@', &key.to_string()).replace('#', &element.to_string());
        encode(&line.split(' ').map(|word| self.0.get(word).map_or(word, String::as_str)).collect::<Vec<_>>())
    }
}

/// Connections to one port, of which every third speaks RESP3.
pub(crate) struct Load {
    clients: Vec<Client>,
    words: Words,
    /// The number of times that a connection has begun a workload's requests.
    passes: usize,
}

impl Load {
    pub(crate) fn connect(address: SocketAddr) -> Result<Load> {
        let mut clients = (0..CONNECTIONS).map(|_| Client::connect(address)).collect::<Result<Vec<_>>>()?;
        for client in clients.iter_mut().step_by(3) {
            client.ask(&["HELLO", "3"])?;
        }
        let values = [("<short>", 20), ("<value>", 200), ("<long>", 2_000), ("<huge>", 100_000)];
        let mut words = HashMap::from(values.map(|(name, bytes)| (name, "v".repeat(bytes))));
        for (name, script) in SCRIPTS {
            words.insert(name, clients[0].ask(&["SCRIPT", "LOAD", script])?);
        }
        Ok(Load { clients, words: Words(words), passes: 0 })
    }

    /// Sends a workload with each length of pipeline. Pipelines are quicker, so they get more passes.
    pub(crate) fn run(&mut self, workload: &Workload) -> Result {
        PIPELINES.into_iter().try_for_each(|pipeline| self.send(workload, workload.passes * pipeline.isqrt(), pipeline))
    }

    /// Sends the workload's requests `passes` times on each connection.
    pub(crate) fn send(&mut self, workload: &Workload, passes: usize, pipeline: usize) -> Result {
        let lines: Vec<&str> = workload.requests.split(';').map(str::trim).collect();
        let positions: Vec<usize> = (0..passes * lines.len()).collect();
        for batch in positions.chunks(pipeline) {
            for connection in 0..CONNECTIONS {
                let request = |position: &usize| {
                    let pass = self.passes + position / lines.len() * CONNECTIONS + connection;
                    self.words.request(lines[position % lines.len()], pass, workload.keys)
                };
                let requests: String = batch.iter().map(request).collect();
                self.clients[connection].send(&requests)?;
            }
            for client in &mut self.clients {
                for position in batch {
                    client.receive().map_err(|error| format!("{}: {error}", lines[position % lines.len()]))?;
                }
            }
        }
        self.passes += passes * CONNECTIONS;
        Ok(())
    }

    /// Pairs the connections up. One of each pair waits for an element or a message, and the other sends it.
    pub(crate) fn wake_consumers(mut self) -> Result {
        const ROUNDS: usize = 30;
        for (preparation, waiting, waking) in WAKEUPS {
            for round in 0..ROUNDS {
                for (pair, [consumer, producer]) in self.clients.as_chunks_mut().0.iter_mut().enumerate() {
                    let request = |line| self.words.request(line, pair, CONNECTIONS);
                    if round == 0 {
                        consumer.send(&request(preparation))?;
                        consumer.receive()?;
                    }
                    consumer.send(&waiting.map(request).unwrap_or_default())?;
                    producer.send(&request(waking))?;
                }
                for client in &mut self.clients {
                    client.receive().map_err(|error| format!("{waking}: {error}"))?;
                }
            }
        }
        Ok(())
    }
}
