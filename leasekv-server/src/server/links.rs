//! Links: this member's outgoing connections to its peers. A link carries messages in one direction only, so each peer
//! opens its own link back.
//!
//! A broken link reconnects with exponential backoff. While a link is down or its buffer is full, messages are dropped.
//! Raft tolerates that.
//!
//! A peer's address may have changed, so a link tries up to three addresses in turn: the one that the peer has
//! announced, the one in the Raft configuration, and the one in `--peers`.

use std::collections::BTreeMap;
use std::fmt;
use std::io::{self, ErrorKind, Read};
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;

use log::{info, warn};
use mio::net::TcpStream;
use mio::{Interest, Registry, Token, Waker};

use super::frames::{self, Hello};
use super::identity::Identity;
use super::node::Node;
use super::settings::Settings;
use super::stream::{Output, Stream};
use super::tls::Tls;
use crate::member::peers::LinkState as Contact;
use crate::member::peers::handshake::StatusUpdate;
use crate::member::{Batch, Peers};
use leasekv::consensus::{Envelope, Time};
use leasekv::id::Id;

/// The limit for a link's send buffer. While it is exceeded, new messages are dropped.
const MAX_WAITING_BYTES: usize = 64 << 20;
/// The capacity that a link's buffer keeps when it is empty.
const KEPT_BYTES: usize = 1 << 20;
/// The pause before a broken link is opened again. It doubles with each failure.
const MIN_BACKOFF: Duration = Duration::from_millis(20);
/// The upper limit for the reconnect backoff.
const MAX_BACKOFF: Duration = Duration::from_secs(1);
/// The delay before reconnecting to a peer that has refused this member. The delay ends early if that peer successfully
/// connects to this member.
const REFUSED_BACKOFF: Duration = Duration::from_secs(10);
/// A link is closed if connecting or sending makes no progress for this long, unless the peer says that it is busy.
const STALL_TIMEOUT: Duration = Duration::from_secs(3);

/// The links to all other members.
#[derive(Debug)]
pub struct Links {
    links: Vec<Link>,
    /// The lowest mio token that a link may use.
    first_token: usize,
    /// Fallback addresses of the other members, from the command-line option `--peers`.
    hints: BTreeMap<Id, String>,
    registry: Registry,
    tls: Option<Tls>,
    cluster: u128,
    own: Id,
    password: String,
    /// A channel for the results of address lookups, which run on separate threads.
    lookups: (Sender<Lookup>, Receiver<Lookup>),
    wake: Arc<Waker>,
}

/// A finished address lookup, as `(member, host and port, result)`.
type Lookup = (Id, String, io::Result<SocketAddr>);

#[derive(Debug)]
struct Link {
    to: Id,
    /// The addresses to try, the most likely one first. Never empty.
    addresses: Vec<String>,
    /// The peer address that the link is using, or will try next.
    address: String,
    token: Token,
    state: State,
    output: Output,
    /// Whether the peer's release understands status updates (`StatusUpdate`).
    takes_status_updates: bool,
    backoff: Duration,
    /// The last logged reason why the link cannot be opened.
    problem: String,
}

#[derive(Debug)]
enum State {
    /// The link is closed, and will be opened again at this time.
    Broken(Time),
    /// The address of the other member is being looked up.
    Resolving,
    /// The link is connecting, or waiting for the peer's handshake response. Holds the response bytes received so far,
    /// and the start time of the attempt.
    Opening(Stream, Vec<u8>, Time),
    /// The link is ready for messages. While the socket accepts no data, the `Time` says when the stall began.
    Open(Stream, Option<Time>),
}

/// The reason why a link was closed or cannot be opened.
#[derive(Debug)]
enum Problem {
    /// The other member cannot be reached, or the connection is broken.
    Unreachable(String),
    /// A connection was established, but the other member does not answer.
    Silent,
    /// The other member refuses the connection, for this reason.
    Refused(String),
}

impl From<String> for Problem {
    fn from(text: String) -> Problem {
        Problem::Unreachable(text)
    }
}

impl From<io::Error> for Problem {
    fn from(error: io::Error) -> Problem {
        error.to_string().into()
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Problem::Unreachable(text) | Problem::Refused(text) => f.write_str(text),
            Problem::Silent => write!(f, "no answer for {} s", STALL_TIMEOUT.as_secs()),
        }
    }
}

impl Links {
    /// Creates an empty set of links. Each new link will get the lowest free mio token, starting at `first`.
    pub fn new(
        settings: &Settings,
        identity: &Identity,
        tls: Option<Tls>,
        registry: Registry,
        first: usize,
        wake: Arc<Waker>,
    ) -> Links {
        let password = settings.password.as_ref();
        Links {
            links: Vec::new(),
            first_token: first,
            hints: settings.peers.clone(),
            registry,
            tls,
            cluster: identity.cluster,
            own: identity.id,
            password: password.map_or(String::new(), |it| it.text().to_owned()),
            lookups: channel(),
            wake,
        }
    }

    /// Adds and removes links, and updates their addresses, as the members change. Returns the members whose links
    /// were removed.
    pub fn update_members(&mut self, node: &Node) -> Vec<Id> {
        let gone = self.links.extract_if(.., |link| !node.peers.knows(link.to));
        let gone = gone.map(|link| link.to).collect();
        for to in node.peers.ids() {
            let announced = node
                .peers
                .announced()
                .find_map(|(id, address, _)| (id == to).then_some(address));
            let all = [
                announced,
                node.address(to),
                self.hints.get(&to).map(String::as_str),
            ];
            let addresses =
                (0..all.len()).filter_map(|at| all[at].filter(|_| !all[..at].contains(&all[at])));
            let Some(first) = addresses.clone().next() else {
                continue;
            };
            let Some(link) = self.links.iter_mut().find(|link| link.to == to) else {
                let token = (self.first_token..)
                    .map(Token)
                    .find(|token| self.links.iter().all(|link| link.token != *token));
                self.links.push(Link::new(
                    to,
                    addresses.map(str::to_owned).collect(),
                    token.expect("there are few links"),
                ));
                continue;
            };
            if link.addresses[0] != first && link.address != first {
                first.clone_into(&mut link.address);
                link.state = State::Broken(Time::ZERO);
            }
            if addresses.clone().ne(&link.addresses) {
                link.addresses = addresses.map(str::to_owned).collect();
            }
        }
        gone
    }

    /// Whether the link to a member is open and its buffer is not full. If not, messages to it are to be dropped.
    pub fn has_room(&self, to: Id) -> bool {
        (self.links.iter()).any(|link| link.to == to && link.has_room())
    }

    /// Sends an encoded frame to a member whose link [has room](Self::has_room). Leaves `frame` empty.
    pub fn send(&mut self, to: Id, frame: &mut Vec<u8>) {
        if let Some(link) = self.links.iter_mut().find(|link| link.to == to) {
            match link.output.buffer_mut() {
                buffer if buffer.is_empty() => std::mem::swap(buffer, frame),
                buffer => buffer.extend_from_slice(frame),
            }
        }
        frame.clear();
        frame.shrink_to(KEPT_BYTES);
    }

    /// Sends the open links' buffers, and `messages` on those links that have nothing else to send. Returns whether a
    /// link has made progress and has more to send.
    ///
    /// This stands in for the event loop during a long turn, so it leaves the state of the links alone. The event loop
    /// notices a broken connection later.
    pub fn keep_alive(&mut self, messages: &[Envelope<Batch>]) -> bool {
        let mut is_sending = false;
        for link in &mut self.links {
            let State::Open(stream, stuck_since) = &mut link.state else {
                continue;
            };
            let envelope = messages.iter().find(|envelope| envelope.to == link.to);
            if let Some(envelope) = envelope.filter(|_| link.output.is_empty()) {
                frames::write_message(&envelope.message, link.output.buffer_mut());
            }
            let before = link.output.len();
            let is_out = link.output.send(stream).unwrap_or(true);
            if link.output.len() < before {
                *stuck_since = None;
                is_sending |= !is_out;
            }
        }
        is_sending
    }

    /// Records that member `to` is too busy to read, so that its link does not count as stalled.
    pub fn note_busy(&mut self, to: Id, now: Time) {
        for link in self.links.iter_mut().filter(|link| link.to == to) {
            if let State::Opening(_, _, since) | State::Open(_, Some(since)) = &mut link.state {
                *since = now;
            }
        }
    }

    /// Sends a status update to the other members. Skips members whose release is too old to understand it.
    pub fn broadcast_status(&mut self, update: &StatusUpdate) {
        let links = self.links.iter_mut();
        for link in links.filter(|link| link.takes_status_updates && link.has_room()) {
            frames::write_status(update, link.output.buffer_mut());
        }
    }

    /// Handles a mio readiness event for a link's socket: reads from the socket, and closes the link if that fails.
    pub fn handle_event(&mut self, token: Token, now: Time, peers: &mut Peers) {
        let link = self.links.iter_mut().find(|link| link.token == token);
        if let Some(link) = link
            && let Err(problem) = link.receive(peers)
        {
            link.close_and_retry(now, &problem, peers);
        }
    }

    /// Resets the reconnect backoff for member `to`. Call this when `to` has connected to this member, which shows that
    /// `to` is up.
    pub fn reset_backoff(&mut self, to: Id, now: Time) {
        for link in self.links.iter_mut().filter(|link| link.to == to) {
            link.backoff = MIN_BACKOFF;
            if let State::Broken(until) = &mut link.state {
                *until = now.min(*until);
            }
        }
    }

    /// Flushes the send buffers of all links, and reconnects broken links once their backoff has elapsed.
    ///
    /// `polled_at` is when the event loop last looked for events. A stall is measured only up to then.
    pub fn advance(&mut self, now: Time, polled_at: Time, peers: &mut Peers) {
        while let Ok((to, address, found)) = self.lookups.1.try_recv() {
            let is_waiting = |link: &Link| {
                link.to == to && link.address == address && matches!(link.state, State::Resolving)
            };
            let Some(index) = self.links.iter().position(is_waiting) else {
                continue;
            };
            if let Err(problem) = found
                .map_err(Problem::from)
                .and_then(|address| self.open(index, address, now, peers))
            {
                self.links[index].close_and_retry(now, &problem, peers);
            }
        }
        for index in 0..self.links.len() {
            let link = &mut self.links[index];
            match link.state {
                State::Broken(until) if until <= now => self.resolve_and_open(index, now, peers),
                State::Broken(_) | State::Resolving => {}
                State::Opening(..) | State::Open(..) => {
                    if let Err(problem) = link.flush(now, polled_at, peers) {
                        link.close_and_retry(now, &problem, peers);
                    }
                }
            }
        }
    }

    /// The time by which [`advance`](Self::advance) must be called again, to reconnect a link or detect a timeout.
    pub fn deadline(&self) -> Option<Time> {
        let deadlines = self.links.iter().filter_map(|link| match link.state {
            State::Broken(until) => Some(until),
            State::Resolving | State::Open(_, None) => None,
            State::Opening(_, _, since) | State::Open(_, Some(since)) => {
                Some(since + STALL_TIMEOUT)
            }
        });
        deadlines.min()
    }

    /// Returns the number of open links, and the number of unsent bytes on all links.
    pub fn stats(&self) -> (usize, usize) {
        let open = self.links.iter();
        let open = open.filter(|link| matches!(link.state, State::Open(..)));
        (
            open.count(),
            self.links.iter().map(|link| link.output.len()).sum(),
        )
    }

    /// Looks up the address of a link, and opens the link. Host names are looked up on a separate thread, because this
    /// may take seconds.
    fn resolve_and_open(&mut self, index: usize, now: Time, peers: &mut Peers) {
        let (to, address) = (self.links[index].to, self.links[index].address.clone());
        if address == peers.own_address() {
            // This member may have taken over the address of a failed peer. Do not connect to ourselves: treat the peer
            // as unreachable.
            let problem = Problem::Unreachable("that is this member's own address".to_owned());
            return self.links[index].close_and_retry(now, &problem, peers);
        }
        self.links[index].state = State::Resolving;
        if let Ok(address) = address.parse() {
            if let Err(problem) = self.open(index, address, now, peers) {
                self.links[index].close_and_retry(now, &problem, peers);
            }
            return;
        }
        let (found, wake) = (self.lookups.0.clone(), self.wake.clone());
        let look_up = move || {
            let first = address.to_socket_addrs().and_then(|mut all| {
                let none = || io::Error::new(ErrorKind::NotFound, "the name has no address");
                all.next().ok_or_else(none)
            });
            // Ignore errors: if the server has shut down during the lookup, the result is no longer needed.
            let _ = found.send((to, address, first));
            let _ = wake.wake();
        };
        let thread = std::thread::Builder::new().name("names".to_owned());
        if let Err(error) = thread.spawn(look_up) {
            self.links[index].close_and_retry(now, &error.into(), peers);
        }
    }

    fn open(
        &mut self,
        index: usize,
        address: SocketAddr,
        now: Time,
        peers: &Peers,
    ) -> Result<(), Problem> {
        let link = &mut self.links[index];
        let socket = TcpStream::connect(address)?;
        // Disable Nagle's algorithm. It would hold each message back until the previous one is ACKed, and on a one-way
        // connection the peer delays its ACKs by about 40 ms.
        let at_once = socket.set_nodelay(true);
        at_once?;
        let mut stream = match &self.tls {
            Some(tls) => tls.open(socket, &link.address)?,
            None => Stream::Plain(socket),
        };
        let both = Interest::READABLE | Interest::WRITABLE;
        let registered = self.registry.register(stream.socket(), link.token, both);
        registered?;
        let hello = Hello {
            cluster: self.cluster,
            from: self.own,
            to: link.to,
            password: &self.password,
        };
        link.output = Output::with_idle_capacity(KEPT_BYTES);
        frames::write_opening(&hello, &peers.handshake(), link.output.buffer_mut());
        link.state = State::Opening(stream, Vec::new(), now);
        Ok(())
    }
}

impl Link {
    fn new(to: Id, addresses: Vec<String>, token: Token) -> Link {
        Link {
            to,
            address: addresses[0].clone(),
            addresses,
            token,
            state: State::Broken(Time::ZERO),
            output: Output::with_idle_capacity(KEPT_BYTES),
            takes_status_updates: false,
            backoff: MIN_BACKOFF,
            problem: String::new(),
        }
    }

    /// Whether the link is open and its buffer is not full.
    fn has_room(&self) -> bool {
        matches!(self.state, State::Open(..)) && self.output.len() <= MAX_WAITING_BYTES
    }

    /// Sends the buffered bytes, as far as the connection accepts them.
    ///
    /// # Errors
    ///
    /// If the connection is broken, or nothing was accepted for [`STALL_TIMEOUT`].
    fn flush(&mut self, now: Time, polled_at: Time, peers: &mut Peers) -> Result<(), Problem> {
        let stuck_since = match &mut self.state {
            State::Opening(stream, _, since) => {
                // Ignore `NotConnected`: the socket is still connecting, and mio will report when it is ready.
                match self.output.send(stream) {
                    Err(error) if error.kind() != ErrorKind::NotConnected => {
                        return Err(error.into());
                    }
                    _ => {
                        if stream.socket().peer_addr().is_ok() {
                            peers.note_link(self.to, Contact::Unaccepted);
                        }
                        Some(*since)
                    }
                }
            }
            State::Open(stream, stuck_since) => {
                let before = self.output.len();
                let is_out = self.output.send(stream)?;
                *stuck_since = match is_out {
                    true => None,
                    false if self.output.len() < before => Some(now),
                    false => stuck_since.or(Some(now)),
                };
                *stuck_since
            }
            State::Broken(_) | State::Resolving => None,
        };
        match stuck_since.is_some_and(|since| polled_at.since(since) >= STALL_TIMEOUT) {
            true if peers.is_unaccepted(self.to) => Err(Problem::Silent),
            true => Err(format!("no answer for {} s", STALL_TIMEOUT.as_secs()).into()),
            false => Ok(()),
        }
    }

    /// Reads the peer's handshake response. The peer sends nothing else on this connection, so later reads only detect
    /// a disconnect.
    fn receive(&mut self, peers: &mut Peers) -> Result<(), Problem> {
        let mut buffer = [0; 1_024];
        loop {
            let stream = match &mut self.state {
                State::Opening(stream, ..) | State::Open(stream, _) => stream,
                State::Broken(_) | State::Resolving => return Ok(()),
            };
            let count = match stream.read(&mut buffer) {
                Ok(0) => {
                    return Err("the other member has closed the connection"
                        .to_owned()
                        .into());
                }
                Ok(count) => count,
                Err(error) => match error.kind() {
                    ErrorKind::WouldBlock | ErrorKind::NotConnected => return Ok(()),
                    ErrorKind::Interrupted => continue,
                    _ => return Err(error.into()),
                },
            };
            let State::Opening(_, answer, _) = &mut self.state else {
                return Err("the other member has sent more than one answer"
                    .to_owned()
                    .into());
            };
            answer.extend_from_slice(&buffer[..count]);
            if let Some(frame) = frames::next(answer, &mut 0, frames::MAX_HELLO_BYTES)? {
                let answer = frames::read_response(frame).map_err(Problem::Refused)?;
                let heard = peers.receive_response(self.to, answer.as_ref());
                heard.map_err(Problem::Refused)?;
                self.takes_status_updates = answer.is_some();
                self.note_open(peers);
            }
        }
    }

    fn note_open(&mut self, peers: &mut Peers) {
        info!("linked to member {} at {}", self.to, self.address);
        peers.note_link(self.to, Contact::Open);
        peers.note_reached_address(self.to, &self.address);
        self.backoff = MIN_BACKOFF;
        self.problem.clear();
        let opening = std::mem::replace(&mut self.state, State::Resolving);
        if let State::Opening(stream, ..) = opening {
            self.state = State::Open(stream, None);
        }
    }

    /// Closes the link, and schedules the next attempt to open it. A link tries the peer's `addresses` in turn: if
    /// opening has failed, the next one is tried at once. After the last one, or if the link was open, it waits for the
    /// backoff and starts over. Only problems with `addresses[0]` are logged, and not twice in a row.
    fn close_and_retry(&mut self, now: Time, problem: &Problem, peers: &mut Peers) {
        let text = problem.to_string();
        if self.problem != text && self.address == self.addresses[0] {
            warn!("no link to member {} at {}: {text}", self.to, self.address);
            self.problem = text;
        }
        let (contact, backoff) = match problem {
            Problem::Unreachable(_) => (Contact::Unreachable, self.backoff),
            Problem::Silent => (Contact::Unaccepted, self.backoff),
            Problem::Refused(_) => (Contact::Unaccepted, REFUSED_BACKOFF),
        };
        peers.note_link(self.to, contact);
        let next = self
            .addresses
            .iter()
            .skip_while(|it| **it != self.address)
            .nth(1)
            .filter(|_| !matches!(self.state, State::Open(..)));
        self.state = State::Broken(now + next.map_or(backoff, |_| Duration::ZERO));
        self.address = next.unwrap_or(&self.addresses[0]).clone();
        self.output = Output::with_idle_capacity(KEPT_BYTES);
        self.backoff = MAX_BACKOFF.min(self.backoff * 2);
    }
}
