//! The load generator. It opens many connections, and each one waits for its responses before it sends more requests.
//!
//! The servers run on the same machine, so the generator uses a single thread and little CPU time.

use std::io::{ErrorKind, Read, Write};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use mio::net::TcpStream;
use mio::{Events, Interest, Poll, Token};

use crate::codec::{Answer, Codec, key};

/// The timeout for connecting to a server, and for each wait for responses.
const TIMEOUT: Duration = Duration::from_secs(30);
/// The warm-up period of a timed benchmark run. Responses during this period are not counted.
pub(crate) const WARM_UP: Duration = Duration::from_millis(200);

#[derive(Clone, Debug)]
pub(crate) struct Load {
    pub connections: usize,
    /// The number of requests that a connection sends before it waits for their responses.
    pub pipeline: u64,
    pub keys: u64,
    pub until: Until,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Until {
    /// The benchmark run ends after this time.
    Elapsed(Duration),
    /// The benchmark run ends after one request for each key.
    EachKey,
}

/// The throughput, latency and CPU cost measured in one benchmark run.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Measurement {
    /// The number of responses per second.
    pub per_second: f64,
    /// The median latency in milliseconds.
    pub median_ms: f64,
    /// The 99th percentile of the latency in milliseconds.
    pub p99_ms: f64,
    /// The CPU time per request, summed over all servers, in microseconds. [`run`] leaves it NaN for its caller to set.
    pub cpu_us: f64,
}

struct Connection {
    socket: TcpStream,
    codec: Box<dyn Codec>,
    input: Vec<u8>,
    output: Vec<u8>,
    /// The number of requests without a response.
    waiting: u64,
    /// The send time of the requests that are in flight.
    sent_at: Instant,
}

/// The requests that are not sent yet.
struct Requests<'l> {
    load: &'l Load,
    next: u64,
}

impl Requests<'_> {
    /// The stride through the keys: key `n` is followed by key `(n + STRIDE) % keys`. A large prime scatters the
    /// accesses.
    const STRIDE: u64 = 7_368_787;

    /// Prepares the next requests for a connection. There are none if the load has ended.
    fn submit(&mut self, connection: &mut Connection) {
        let left = match self.load.until {
            Until::Elapsed(_) => u64::MAX,
            Until::EachKey => self.load.keys - self.next,
        };
        connection.waiting = left.min(self.load.pipeline);
        for _ in 0..connection.waiting {
            let key = key(self.next * Self::STRIDE % self.load.keys);
            self.next += 1;
            connection.codec.put(&key, &mut connection.output);
        }
        connection.codec.end_batch(&mut connection.output);
        connection.sent_at = Instant::now();
    }
}

impl Connection {
    /// Writes buffered requests until none are left or the socket would block. Call it again once the socket is
    /// writable.
    fn send(&mut self) -> Result<(), String> {
        while !self.output.is_empty() {
            match self.socket.write(&self.output) {
                Ok(count) if count == self.output.len() => self.output.clear(),
                Ok(count) => drop(self.output.drain(..count)),
                Err(error) => match error.kind() {
                    ErrorKind::WouldBlock | ErrorKind::NotConnected => break,
                    _ => return Err(error.to_string()),
                },
            }
        }
        Ok(())
    }

    /// Reads and parses responses, and returns their number.
    fn receive(&mut self, buffer: &mut [u8]) -> Result<u64, String> {
        let mut answers = 0;
        loop {
            let count = match self.socket.read(buffer) {
                Ok(0) => return Err("the connection was closed".to_owned()),
                Ok(count) => count,
                Err(error) => match error.kind() {
                    ErrorKind::WouldBlock | ErrorKind::NotConnected => return Ok(answers),
                    _ => return Err(error.to_string()),
                },
            };
            self.input.extend_from_slice(&buffer[..count]);
            let mut at = 0;
            loop {
                let input = &self.input[at..];
                let (used, answer) = self.codec.parse_answer(input);
                at += used;
                match answer {
                    None => break,
                    Some(Answer::Refused(text)) => return Err(text),
                    Some(Answer::Done) => answers += 1,
                }
            }
            self.input.drain(..at);
            if count < buffer.len() {
                return Ok(answers);
            }
        }
    }
}

/// Runs a load on one server.
///
/// # Errors
///
/// If a connection or a request fails.
pub(crate) fn run(
    load: &Load,
    address: SocketAddr,
    new_codec: impl Fn() -> Box<dyn Codec>,
) -> Result<Measurement, String> {
    let mut poll = Poll::new().map_err(|error| error.to_string())?;
    let mut requests = Requests { load, next: 0 };
    let mut connections = Vec::new();
    for position in 0..load.connections {
        // Connect one at a time, so that the server's listen backlog does not overflow.
        let socket = std::net::TcpStream::connect_timeout(&address, TIMEOUT);
        let socket = socket.and_then(|socket| {
            socket.set_nodelay(true)?;
            socket.set_nonblocking(true)?;
            let mut socket = TcpStream::from_std(socket);
            let both = Interest::READABLE | Interest::WRITABLE;
            poll.registry().register(&mut socket, Token(position), both)?;
            Ok(socket)
        });
        let connection = Connection {
            socket: socket.map_err(|error| error.to_string())?,
            codec: new_codec(),
            input: Vec::new(),
            output: Vec::new(),
            waiting: 0,
            sent_at: Instant::now(),
        };
        connections.push(connection);
    }
    let began = Instant::now();
    for connection in &mut connections {
        requests.submit(connection);
        connection.send()?;
    }
    let (counted_from, ends_at) = match load.until {
        Until::Elapsed(duration) => (began + WARM_UP, Some(began + WARM_UP + duration)),
        Until::EachKey => (began, None),
    };
    let mut events = Events::with_capacity(1_024);
    let mut buffer = vec![0; 64 << 10];
    let (mut answers, mut times_us) = (0, Vec::new());
    let mut busy = connections.iter().filter(|it| it.waiting > 0).count();
    while busy > 0 && ends_at.is_none_or(|end| Instant::now() < end) {
        let polled = poll.poll(&mut events, Some(TIMEOUT));
        if polled.is_err() {
            // A signal has interrupted the call.
            continue;
        }
        if events.is_empty() {
            return Err("no answer".to_owned());
        }
        for event in &events {
            let connection = &mut connections[event.token().0];
            let count = connection.receive(&mut buffer)?;
            let now = Instant::now();
            if now >= counted_from {
                answers += count;
            }
            connection.waiting -= count;
            if count > 0 && connection.waiting == 0 {
                if now >= counted_from {
                    times_us.push(now.duration_since(connection.sent_at).as_micros() as u32);
                }
                requests.submit(connection);
                busy -= usize::from(connection.waiting == 0);
            }
            connection.send()?;
        }
    }
    times_us.sort_unstable();
    let quantile = |at: f64| {
        let position = (times_us.len().saturating_sub(1) as f64 * at) as usize;
        times_us.get(position).map_or(f64::NAN, |us| f64::from(*us) / 1_000.0)
    };
    Ok(Measurement {
        per_second: answers as f64 / counted_from.elapsed().as_secs_f64(),
        median_ms: quantile(0.5),
        p99_ms: quantile(0.99),
        cpu_us: f64::NAN,
    })
}
