//! The clients' ends of their connections. They send requests in RESP, whole or in pieces, and read promptly or late.

use std::collections::{BTreeSet, VecDeque};
use std::io::{ErrorKind, Read, Write};
use std::net::{Shutdown, SocketAddr};
use std::ops::{Index, IndexMut};
use std::time::Duration;

use mio::{Interest, Token};
use rand::RngExt;

use super::transcript::Transcript;
use crate::redis::{Kind, find};
use crate::simulation::cluster::{Cluster, LISTEN_PORT, STANDALONE_PORT};
use crate::simulation::coverage::Case;
use crate::simulation::event::Event;
use crate::simulation::process::Process;
use crate::simulation::service::Cause;
use crate::simulation::system::network::address;
use crate::simulation::system::{Registry, TcpStream, reset_on_close};
use leasekv::consensus::Term;

/// The longest pause of a lazy client between two pieces, and before it reads.
const LAZY_PAUSE: Duration = Duration::from_millis(120);
const DEAF_PAUSE: Duration = Duration::from_millis(1_300);
/// The most bytes of replies and messages that a request of a lazy subscriber causes.
const SUBSCRIBER_REPLY_BYTES: usize = 200;

/// The words of a request, beginning with the command's name.
pub(crate) type Request = Vec<Vec<u8>>;

pub(crate) fn request(words: &[&str]) -> Request {
    words.iter().map(|word| word.as_bytes().to_vec()).collect()
}

/// The request whose words are separated by spaces.
pub(crate) fn words(line: &str) -> Request {
    line.split(' ').map(|word| word.as_bytes().to_vec()).collect()
}

/// Whether a reply says that the request was not run here, because of the member's role or state.
pub(crate) fn is_refusal(reply: &[u8]) -> bool {
    ["-MOVED", "-CLUSTERDOWN", "-LOADING", "-EXECABORT Transaction discarded because of: CLUSTERDOWN"]
        .iter()
        .any(|start| reply.starts_with(start.as_bytes()))
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ConnectionId(pub(crate) usize);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Port {
    Listen,
    Standalone,
}

/// Who takes the replies of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Owner {
    /// The random client with this number.
    Client(usize),
    Twins,
    /// The client with the cache of this number.
    Cache(usize),
    /// The probe with this number.
    Probe(usize),
    /// One of a crowd, which leaves with its first reply.
    Crowd,
    /// A test, which looks at them itself.
    Test,
    /// A test's connection that tracks keys.
    Tracker,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Manner {
    Whole,
    /// In a few pieces, which end anywhere.
    Split,
    /// In pieces with long pauses, and without reading until all are sent. Meanwhile the socket takes few replies.
    Lazy,
    /// The same, and without reading for so long that a server which lacks room refuses requests.
    Deaf,
}

/// What is to be expected of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Awaited {
    Read,
    /// Anything else that does not block.
    Write,
    /// It may block for this long, or for ever.
    Blocking(Option<Duration>),
}

impl Awaited {
    fn of(request: &Request) -> Awaited {
        let timeout = || str::from_utf8(request.last()?).ok()?.parse().ok().filter(|it: &f64| *it > 0.0);
        match &request[0][..] {
            b"BLPOP" | b"BRPOP" | b"BLMOVE" | b"BZPOPMIN" => Awaited::Blocking(timeout().map(Duration::from_secs_f64)),
            b"WAIT" => Awaited::Blocking(timeout().map(|ms| Duration::from_secs_f64(ms / 1e3))),
            b"XREAD" | b"XREADGROUP" => Awaited::Blocking(None),
            b"READONLY" => Awaited::Read,
            name if find(name).is_some_and(|spec| spec.kind == Kind::Read) => Awaited::Read,
            _ => Awaited::Write,
        }
    }
}

pub(crate) struct Connection {
    /// `None` once the connection has ended, or the client has closed it.
    stream: Option<TcpStream>,
    pub(crate) owner: Owner,
    pub(crate) member: usize,
    pub(crate) port: Port,
    /// The address of the client's end.
    pub(crate) address: SocketAddr,
    /// The [life](crate::simulation::machine::Machine::life) of the server.
    pub(crate) life: u64,
    pub(crate) opened_at: Duration,
    pub(crate) is_readonly: bool,
    has_subscribed: bool,
    /// Whether it has asked for invalidations.
    pub(crate) has_tracked: bool,
    /// Whether the client has closed its sending side, or does so once all is sent.
    pub(crate) has_left: bool,
    /// Whether a client asks the server to close it.
    pub(crate) is_to_be_closed: bool,
    /// The bytes of the requests since it has last had all replies.
    pipeline_bytes: usize,
    /// The pieces to send, each not before its time.
    unsent: VecDeque<(Duration, VecDeque<u8>)>,
    reads_at: Duration,
    input: Vec<u8>,
    /// The requests without a reply, each with the member's term when it was sent.
    unanswered: VecDeque<(Awaited, Term)>,
    /// Since when the next reply has been due, and how long the servers had worked by then.
    due_since: (Duration, Duration),
    /// The replies and invalidations that the owner has not taken.
    pub(crate) replies: VecDeque<Vec<u8>>,
    /// The messages of channels.
    pub(crate) messages: Vec<Vec<u8>>,
    /// Whether the server has closed or refused it.
    pub(crate) has_ended: bool,
    /// Why the server has closed it. `None` if it has not, or has refused it.
    pub(crate) cause: Option<Cause>,
    transcript: Transcript,
}

impl Connection {
    /// Since when the next reply has been due; `None` if there is no request, or the next one may block for ever.
    pub(crate) fn waiting_since(&self) -> Option<(Duration, Duration)> {
        let timeout = match self.unanswered.front()?.0 {
            Awaited::Blocking(timeout) => timeout?,
            Awaited::Read | Awaited::Write => Duration::ZERO,
        };
        Some((self.due_since.0 + timeout, self.due_since.1))
    }

    /// Whether it has sent a whole request that does not block, and is ready to read the reply.
    pub(crate) fn is_due(&self, now: Duration) -> bool {
        let is_next = self.unanswered.front().is_some_and(|(awaited, _)| !matches!(awaited, Awaited::Blocking(_)));
        is_next && self.unsent.is_empty() && self.reads_at < now
    }

    /// Whether it cannot go on if a snapshot replaces entries.
    pub(crate) fn needs_each_entry(&self) -> bool {
        self.has_subscribed || self.unanswered.iter().any(|(awaited, _)| *awaited != Awaited::Read)
    }

    pub(crate) fn is_waiting(&self) -> bool {
        !self.unanswered.is_empty()
    }

    pub(crate) fn may_block(&self) -> bool {
        self.unanswered.iter().any(|(awaited, _)| matches!(awaited, Awaited::Blocking(_)))
    }

    /// Whether it may be the largest user of buffers that exceed `limit`. Fewer than 16 connections share them.
    pub(crate) fn has_sent_much(&self, limit: usize) -> bool {
        self.is_waiting() && self.pipeline_bytes > limit / 16
    }

    /// The most that can pile up for a subscriber that does not read; 0 for other clients.
    pub(crate) fn max_unread_bytes(&self, now: Duration) -> usize {
        if self.has_subscribed && now < self.reads_at { self.unanswered.len() * SUBSCRIBER_REPLY_BYTES } else { 0 }
    }

    fn flush(&mut self, now: Duration) {
        let Some(stream) = &mut self.stream else {
            return;
        };
        while let Some((_, piece)) = self.unsent.front_mut().filter(|(at, _)| *at <= now) {
            // A read finds out if the connection is broken.
            let Ok(count) = stream.write(piece.make_contiguous()) else {
                return;
            };
            piece.drain(..count);
            self.unsent.pop_front_if(|(_, piece)| piece.is_empty());
        }
        if self.has_left && self.unsent.is_empty() {
            stream.shutdown(Shutdown::Write).expect("it cannot fail");
        }
    }

    /// Reads all that has arrived. Returns whether the connection has ended.
    fn fill(&mut self, buffer: &mut [u8]) -> bool {
        let Some(stream) = &mut self.stream else {
            return false;
        };
        stream.set_receive_buffer(None);
        loop {
            match stream.read(buffer) {
                Ok(count @ 1..) => self.input.extend_from_slice(&buffer[..count]),
                Err(error) if error.kind() == ErrorKind::WouldBlock => return false,
                Ok(0) | Err(_) => return true,
            }
        }
    }
}

/// The position behind the reply that begins at `at`; `None` if it is not complete.
fn end_of_reply(bytes: &[u8], at: usize) -> Option<usize> {
    let body = at + memchr::memchr(b'\n', bytes.get(at..)?)? + 1;
    let count = || str::from_utf8(&bytes[at + 1..body - 2]).ok()?.parse::<usize>().ok();
    let elements = match bytes[at] {
        b'$' | b'=' => return count().map_or(Some(body), |it| Some(body + it + 2).filter(|end| *end <= bytes.len())),
        b'*' | b'>' | b'~' => count().unwrap_or(0),
        b'%' => 2 * count().unwrap_or(0),
        _ => 0,
    };
    (0..elements).try_fold(body, |at, _| end_of_reply(bytes, at))
}

fn is_message(reply: &[u8]) -> bool {
    [&b"3\r\n$7\r\nmessage\r\n"[..], b"4\r\n$8\r\npmessage\r\n"].iter().any(|start| reply[1..].starts_with(start))
}

pub(crate) fn is_invalidation(reply: &[u8]) -> bool {
    reply.starts_with(b">2\r\n$10\r\ninvalidate\r\n")
}

/// All connections of a run.
#[derive(Default)]
pub(crate) struct Connections {
    all: Vec<Connection>,
    open: BTreeSet<ConnectionId>,
    buffer: Vec<u8>,
}

impl Connections {
    pub(crate) fn open_ids(&self) -> impl Iterator<Item = ConnectionId> {
        self.open.iter().copied()
    }

    pub(crate) fn open(&self) -> impl Iterator<Item = &Connection> {
        self.open_ids().map(|id| &self[id])
    }

    pub(crate) fn all(&self) -> &[Connection] {
        &self.all
    }
}

impl Index<ConnectionId> for Connections {
    type Output = Connection;

    fn index(&self, id: ConnectionId) -> &Connection {
        &self.all[id.0]
    }
}

impl IndexMut<ConnectionId> for Connections {
    fn index_mut(&mut self, id: ConnectionId) -> &mut Connection {
        &mut self.all[id.0]
    }
}

impl Cluster {
    pub(crate) fn connect(&mut self, owner: Owner, member: usize, port: Port) -> ConnectionId {
        let id = ConnectionId(self.connections.all.len());
        let number = if port == Port::Listen { LISTEN_PORT } else { STANDALONE_PORT };
        let mut stream = TcpStream::connect(address(member, number)).expect("it fails only later");
        Registry.register(&mut stream, Token(id.0), Interest::READABLE).expect("it cannot fail");
        self.connections.open.insert(id);
        self.connections.all.push(Connection {
            address: stream.local_addr().expect("it cannot fail"),
            stream: Some(stream),
            owner,
            member,
            port,
            life: self.machines[member].life,
            opened_at: self.now,
            is_readonly: false,
            has_subscribed: false,
            has_tracked: false,
            has_left: false,
            is_to_be_closed: false,
            pipeline_bytes: 0,
            unsent: VecDeque::new(),
            reads_at: Duration::ZERO,
            input: Vec::new(),
            unanswered: VecDeque::new(),
            due_since: Default::default(),
            replies: VecDeque::new(),
            messages: Vec::new(),
            has_ended: false,
            cause: None,
            transcript: Transcript::default(),
        });
        id
    }

    pub(crate) fn send(&mut self, id: ConnectionId, requests: &[Request], manner: Manner) {
        let term = self.term_at(id);
        let connection = &mut self.connections[id];
        let was_idle = connection.unanswered.is_empty();
        // How many requests get no reply from here on. A pipeline must switch its replies on again.
        let (mut bytes, mut silent) = (Vec::new(), 0_usize);
        for request in requests {
            write!(bytes, "*{}\r\n", request.len()).expect("writing to memory cannot fail");
            for word in request {
                write!(bytes, "${}\r\n", word.len()).expect("writing to memory cannot fail");
                bytes.extend_from_slice(word);
                bytes.extend_from_slice(b"\r\n");
            }
            silent = match request.get(2).filter(|_| request[1] == b"REPLY").map(Vec::as_slice) {
                Some(b"OFF") => usize::MAX,
                Some(b"SKIP") => 2,
                Some(_) => 0,
                None => silent.saturating_sub(1),
            };
            connection.unanswered.extend((silent == 0).then(|| (Awaited::of(request), term)));
            connection.transcript.note_request(self.now, request);
            connection.is_readonly |= request[0] == b"READONLY";
            connection.has_subscribed |= request[0].ends_with(b"SUBSCRIBE");
            connection.has_tracked |= request.get(1).is_some_and(|word| word == b"TRACKING");
        }
        connection.pipeline_bytes = bytes.len() + if was_idle { 0 } else { connection.pipeline_bytes };
        let (member, port) = (connection.member, connection.port);
        self.log_traffic(|| {
            let names: Vec<_> = requests.iter().map(|it| String::from_utf8_lossy(&it[0])).collect();
            format!("{id:?} sends {} to {member}, {port:?}, {manner:?}", names.join(" "))
        });
        let connection = &mut self.connections[id];
        let is_lazy = matches!(manner, Manner::Lazy | Manner::Deaf);
        let longest_pause = if is_lazy { LAZY_PAUSE } else { Duration::from_millis(1) };
        let (mut at, mut times) = (self.now, Vec::new());
        for _ in 0..if manner == Manner::Whole { 0 } else { self.rng.random_range(1..4) } {
            let rest = bytes.split_off(self.rng.random_range(0..bytes.len()));
            connection.unsent.push_back((at, std::mem::replace(&mut bytes, rest).into()));
            at += longest_pause.mul_f64(self.rng.random());
            times.push(at);
        }
        connection.unsent.push_back((at, bytes.into()));
        if let Some(stream) = connection.stream.as_ref().filter(|_| is_lazy) {
            stream.set_receive_buffer(Some(self.rng.random_range(1..50)));
            at += longest_pause.mul_f64(self.rng.random());
            at += DEAF_PAUSE * u32::from(manner == Manner::Deaf);
            connection.reads_at = at;
            times.push(at);
        }
        if was_idle {
            // Work is counted when it begins, so the rest of a running script would be missed.
            let busy_until = self.machines[member].process.as_ref().map_or(at, |it| it.busy_until);
            connection.due_since = (at.max(busy_until), self.disturbance.work);
        }
        connection.flush(self.now);
        times.into_iter().for_each(|at| self.schedule(at - self.now, Event::Socket(id)));
    }

    /// Adds a connection's member, port, and last requests and replies to the description of a failure.
    pub(crate) fn describe(&self, id: ConnectionId, what: &str) -> String {
        let Connection { owner, member, port, opened_at, cause, replies, transcript, .. } = &self.connections[id];
        let end = cause.map_or(String::new(), |cause| format!(", closed for {cause:?}"));
        let lines = transcript.describe(replies.len());
        format!("{what}\n  {id:?} of {owner:?} to member {member}, port {port:?}, opened at {opened_at:?}{end}{lines}")
    }

    /// Records a violation that concerns a connection.
    pub(crate) fn blame(&mut self, id: ConnectionId, what: String) {
        self.record_violation(self.describe(id, &what));
    }

    /// The same for the connection that a server has accepted `from` a client or another member.
    pub(crate) fn blame_address(&mut self, from: SocketAddr, what: String) {
        match self.connections.all.iter().rposition(|it| it.address == from) {
            Some(number) => self.blame(ConnectionId(number), what),
            None => self.record_violation(format!("{what}, on the connection from {from}")),
        }
    }

    fn log_traffic(&self, what: impl FnOnce() -> String) {
        if log::log_enabled!(log::Level::Debug) {
            self.log(what);
        }
    }

    pub(crate) fn term_at(&self, id: ConnectionId) -> Term {
        self.machines[self.connections[id].member].member().map_or(Term(0), |it| it.consensus().term())
    }

    /// Sends and reads as far as possible. The owner then finds new replies, or the end.
    pub(crate) fn exchange(&mut self, id: ConnectionId) {
        let (term, Connections { all, open, buffer }) = (self.term_at(id), &mut self.connections);
        let connection = &mut all[id.0];
        connection.flush(self.now);
        buffer.resize(64 << 10, 0);
        let has_ended = connection.reads_at <= self.now && connection.fill(buffer);
        let (mut at, mut wrong, taken) = (0, None, connection.replies.len());
        while let Some(end) = end_of_reply(&connection.input, at) {
            let reply = connection.input[at..end].to_vec();
            at = end;
            connection.transcript.note_reply(self.now, &reply, is_message(&reply) || is_invalidation(&reply));
            if is_message(&reply) {
                connection.messages.push(reply);
                continue;
            }
            if is_invalidation(&reply) {
                connection.replies.push_back(reply);
                continue;
            }
            let is_standalone = connection.port == Port::Standalone;
            match connection.unanswered.pop_front() {
                Some((Awaited::Write, sent)) if sent < term && is_standalone => {
                    self.coverage.count(Case::WriteAcrossFailover)
                }
                Some(_) => {}
                None => wrong = Some(reply.clone()),
            }
            if is_standalone && is_refusal(&reply) {
                wrong = Some(reply.clone());
            }
            // The member may have begun its next script while this reply was on its way.
            let busy_until =
                self.machines[connection.member].process.as_ref().map_or(self.now, |process| process.busy_until);
            connection.due_since = (self.now.max(connection.due_since.0).max(busy_until), self.disturbance.work);
            connection.replies.push_back(reply);
        }
        connection.input.drain(..at);
        if has_ended {
            (connection.stream, connection.has_ended, connection.input) = (None, true, Vec::new());
            open.remove(&id);
        }
        for reply in self.connections[id].replies.range(taken..) {
            self.log_traffic(|| format!("{id:?} gets {}", reply[..reply.len().min(60)].escape_ascii()));
        }
        if let Some(reply) = wrong {
            self.blame(id, format!("a client gets {:?}", String::from_utf8_lossy(&reply)));
        }
    }

    /// Whether a connection's server is between two turns, and all that it has sent has been read.
    pub(crate) fn has_got_all(&self, id: ConnectionId) -> bool {
        let Connection { stream, member, life, cause, .. } = &self.connections[id];
        let machine = &self.machines[*member];
        machine.life == *life
            && cause.is_none()
            && machine.process.as_ref().is_some_and(Process::is_between_turns)
            && stream.as_ref().is_some_and(TcpStream::has_got_all)
    }

    /// Closes the sending side, once all requests are sent.
    pub(crate) fn half_close(&mut self, id: ConnectionId) {
        self.connections[id].has_left = true;
        self.schedule(Duration::ZERO, Event::Socket(id));
    }

    pub(crate) fn close(&mut self, id: ConnectionId) {
        self.connections.open.remove(&id);
        let connection = &mut self.connections[id];
        (connection.stream, connection.has_left) = (None, true);
    }

    pub(crate) fn reset(&mut self, id: ConnectionId) {
        self.connections[id].stream.iter().for_each(|it| reset_on_close(it).expect("it cannot fail"));
        self.close(id);
    }
}
