//! An open-loop load: it sends requests on schedule, whether or not replies have come.
//!
//! A latency counts from the time at which its request was due. The load takes one thread, which mostly sleeps.

use std::collections::VecDeque;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::mpsc::{Receiver, TryRecvError};
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};

use crate::codec::{Answer, key};
use crate::resp::Resp;
use crate::uses::encode;

const INTERVAL: Duration = Duration::from_micros(500);
const TIMEOUT: Duration = Duration::from_secs(60);
/// Each connection sends one kind of request, so that no read waits behind a write. Valkey's `WAIT` blocks its
/// connection, so there are enough that each is used only once in a long round trip.
const CONNECTIONS: usize = 64 * REQUESTS.len();
const REQUESTS: [Request; 3] = [Request::Get, Request::Set, Request::Lock];
/// Takes a free lock, and releases a held one.
const LOCK: &[u8] = b"if redis.call('get',KEYS[1])==ARGV[1] then return redis.call('del',KEYS[1]) end \
    return redis.call('set',KEYS[1],ARGV[1],'NX','PX',30000)";
/// Short values give a snapshot the most work for its size.
pub(crate) const VALUE: &[u8] = &[b'v'; 16];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Request {
    Get,
    Set,
    Lock,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Sample {
    pub request: Request,
    pub due_at: Instant,
    pub latency: Duration,
    /// The part of the latency before the request was sent. It is the fault of the machine, and not of the server.
    pub send_delay: Duration,
}

struct Connection<'s> {
    socket: &'s TcpStream,
    request: Request,
    waits_for_replica: bool,
    input: Vec<u8>,
    /// When each unanswered request was due, and how much later it was sent.
    awaited: VecDeque<(Instant, Duration)>,
}

impl Connection<'_> {
    fn send(&mut self, key: &[u8], lock: &str, due_at: Instant) {
        let mut output = Vec::new();
        match self.request {
            Request::Get => encode(&[b"GET", key], &mut output),
            Request::Set => encode(&[b"SET", key, VALUE], &mut output),
            Request::Lock => encode(&[b"EVAL", LOCK, b"1", lock.as_bytes(), VALUE], &mut output),
        }
        if self.waits_for_replica {
            encode(&[b"WAIT", b"1", b"0"], &mut output);
        }
        self.awaited.push_back((due_at, due_at.elapsed()));
        self.socket.write_all(&output).expect("the server takes requests");
    }

    fn receive(&mut self, samples: &mut Vec<Sample>) {
        let mut buffer = [0; 4_096];
        let count = self.socket.read(&mut buffer).expect("a reply");
        assert!(count > 0, "the server has closed a connection");
        self.input.extend_from_slice(&buffer[..count]);
        let lines = 1 + usize::from(self.waits_for_replica);
        while let (used, Some(answer)) = Resp::parse_lines(lines, &self.input) {
            if let Answer::Refused(text) = answer {
                panic!("{:?} has failed: {text}", self.request);
            }
            self.input.drain(..used);
            let (due_at, send_delay) = self.awaited.pop_front().expect("each reply has a request");
            samples.push(Sample { request: self.request, due_at, latency: due_at.elapsed(), send_delay });
        }
    }
}

/// Sends requests for the first `keys` keys until the sender of `stop` is dropped, and waits for the last replies.
pub(crate) fn run(address: SocketAddr, keys: u64, waits_for_replica: bool, stop: &Receiver<()>) -> Vec<Sample> {
    let sockets = Vec::from_iter((0..CONNECTIONS).map(|_| TcpStream::connect(address).expect("a connection")));
    let mut connections = Vec::from_iter(sockets.iter().zip(REQUESTS.iter().cycle()).map(|(socket, &request)| {
        socket.set_nodelay(true).and_then(|()| socket.set_read_timeout(Some(TIMEOUT))).expect("a socket");
        let waits_for_replica = waits_for_replica && request != Request::Get;
        Connection { socket, request, waits_for_replica, input: Vec::new(), awaited: VecDeque::new() }
    }));
    let (mut samples, mut sent, mut due_at) = (Vec::with_capacity(1 << 20), 0, Instant::now());
    while stop.try_recv() == Err(TryRecvError::Empty) {
        while due_at <= Instant::now() {
            let position = sent % CONNECTIONS;
            // A large prime scatters the accesses.
            connections[position].send(&key(sent as u64 * 7_368_787 % keys), &format!("lock:{position}"), due_at);
            (sent, due_at) = (sent + 1, due_at + INTERVAL);
        }
        // mio would round the pause up to a millisecond.
        let pause = Timespec::try_from(due_at.saturating_duration_since(Instant::now())).expect("a short pause");
        let waiting = Vec::from_iter(connections.iter_mut().filter(|it| !it.awaited.is_empty()));
        let mut polled = Vec::from_iter(waiting.iter().map(|it| PollFd::new(it.socket, PollFlags::IN)));
        if poll(&mut polled, Some(&pause)).is_ok() {
            let ready = waiting.into_iter().zip(&polled).filter(|(_, it)| !it.revents().is_empty());
            ready.for_each(|(connection, _)| connection.receive(&mut samples));
        }
    }
    for connection in &mut connections {
        while !connection.awaited.is_empty() {
            connection.receive(&mut samples);
        }
    }
    samples
}
