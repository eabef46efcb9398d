//! Links: this member's outgoing connections to its peers. A link carries messages in one direction only, so each peer
//! opens its own link to this member.
//!
//! A broken link reconnects with exponential backoff. While a link is down or its buffer is full, messages are dropped.
//! Raft tolerates that. An open link on which the peer acknowledges nothing counts as broken (see
//! [`liveness`](super::liveness)).
//!
//! A peer's address may have changed, so a link tries up to three addresses, one after the other: the one that the peer
//! has announced in its handshake, the one in the Raft configuration, and the one in `--peers`. A host name may resolve
//! to several IP addresses, which are also tried one after the other. One pass over all addresses is a *round*. If a
//! lookup fails or is slow, the name's last known IP addresses are used, so that an outage of DNS does not stop the cluster.
//!
//! Connection attempts have short timeouts, because after a partition a new attempt succeeds sooner than TCP's
//! retransmissions would. A distant or overloaded peer might never answer that quickly. So every fourth round has
//! longer timeouts. An attempt also gets longer timeouts if the peer has just connected to this member.
//!
//! A *turn* is one iteration of the event loop. While an expensive command makes a turn long, a member reads nothing. A
//! background thread then sends its *keep-alives* (repeated Raft heartbeats or empty responses), and `Busy` frames,
//! which ask the peers not to time out their links.
//!
//! A peer sends only two things back on a link: its *response* to the handshake, and an *acknowledgement* of each ping.

use std::collections::BTreeMap;
use std::fmt;
use std::io::{self, ErrorKind, Read};
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;

use log::{Level, info, log, warn};
use mio::{Interest, Token};

use super::frames::{self, FrameError, Hello, Response};
use super::liveness::Outgoing;
use super::node::{FIRST_START_GRACE, Node};
use super::stream::{Output, Stream};
use super::system::{Registry, TcpStream, Waker};
use super::tls::{self, Tls};
use crate::member::peers::handshake::StatusUpdate;
use crate::member::peers::{LinkState, former};
use crate::member::{Batch, Peers};
use crate::server::config::settings::Settings;
use crate::server::storage::identity::Identity;
use leasekv::consensus::{Envelope, Time};
use leasekv::id::Id;

/// The limit for a link's send buffer. While it is exceeded, new messages are dropped.
const MAX_WAITING_BYTES: usize = 64 << 20;
/// The capacity that a link's buffer keeps when it is empty.
const IDLE_CAPACITY: usize = 1 << 20;
/// The pause before a broken link is opened again. The backoff doubles each time that one of the peer's addresses has
/// failed. A host name has failed once all its IP addresses have. The link waits for the backoff only at the end of a
/// round.
const MIN_BACKOFF: Duration = Duration::from_millis(20);
/// The upper limit for the reconnect backoff.
const MAX_BACKOFF: Duration = Duration::from_millis(500);
/// The delay before reconnecting to a peer that has refused this member. The delay ends early if that peer successfully
/// connects to this member.
pub(crate) const REFUSED_BACKOFF: Duration = Duration::from_secs(10);
/// A link that breaks after it has been open for this long is opened again at once.
const STABLE_AFTER: Duration = Duration::from_millis(100);
/// The timeout for establishing the TCP connection. It is short, because after a partition a new attempt succeeds
/// sooner than TCP's retransmissions would.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(700);
/// The timeout for a whole attempt, up to the peer's handshake response. It restarts when the peer reports that it is
/// busy.
const ATTEMPT_TIMEOUT: Duration = Duration::from_millis(1_200);
/// The extended timeout for a whole attempt. It applies in a round with long timeouts. It also applies if the peer has
/// recently connected to this member: such a peer is running, so a late response only means that it is slow. Here,
/// "recently" means within this same duration.
const EXTENDED_TIMEOUT: Duration = Duration::from_secs(3);
/// After this many failed rounds over a peer's addresses, one round gets longer timeouts, because the peer may be far
/// away.
const QUICK_ROUNDS: u8 = 3;
/// The timeout for establishing the TCP connection in a round with long timeouts. It allows for one retransmission of
/// the SYN, which TCP sends after one second. The next retransmission would come only after three seconds.
const LONG_CONNECT_TIMEOUT: Duration = Duration::from_millis(1_700);
/// When the peer connects to this member, a pending attempt to reach that peer is restarted if it is at least this old.
/// That attempt's packets were probably lost before the network recovered.
const STALE_AFTER: Duration = Duration::from_millis(300);
/// If a DNS lookup takes longer than this, the result of the previous lookup is used.
const LOOKUP_TIMEOUT: Duration = Duration::from_millis(100);
/// The maximum number of IP addresses that are tried for one name.
const MAX_IP_ADDRESSES: usize = 16;

/// The links to all other members.
#[derive(Debug)]
pub(crate) struct Links {
    links: Vec<Link>,
    /// The lowest mio token that a link may use.
    first_token: usize,
    /// Fallback addresses of the other members, from the command-line option `--peers`.
    fallback_addresses: BTreeMap<Id, String>,
    registry: Registry,
    tls: Option<Tls>,
    cluster: u128,
    own_id: Id,
    password: String,
    /// A channel for the results of address lookups, which run on separate threads.
    lookups: (Sender<Lookup>, Receiver<Lookup>),
    wake: Arc<Waker>,
    /// [`MAX_WAITING_BYTES`], unless a test lowers it.
    pub(crate) max_waiting_bytes: usize,
    /// The number of handshake responses with a wrong checksum.
    pub(crate) damaged_frames: u64,
}

/// A finished address lookup, as `(member, host and port, result)`.
type Lookup = (Id, String, io::Result<Vec<SocketAddr>>);

#[derive(Debug)]
struct Link {
    to: Id,
    /// The addresses to try, the most likely one first. Never empty.
    addresses: Vec<String>,
    /// The peer address that the link is using, or will try next.
    address: String,
    /// The IP addresses of `address` that are left to try. They are taken from the end.
    untried: Vec<SocketAddr>,
    /// The result of the last successful lookup for each host name in `addresses`.
    found: BTreeMap<String, Vec<SocketAddr>>,
    /// Whether it is logged that lookups of a name in `found` fail.
    is_lookup_failure_logged: bool,
    /// The IP address at which the link was last open. It is tried first.
    last_reached: Option<SocketAddr>,
    is_looking_up: bool,
    /// Attempts that begin before this time get the [`EXTENDED_TIMEOUT`]. The time is set whenever the peer connects to
    /// this member.
    peer_up_until: Time,
    token: Token,
    state: State,
    output: Output,
    /// The pause after the next failed round.
    backoff: Duration,
    /// The number of failed rounds in a row. It returns to zero when the link opens, and after a round with long
    /// timeouts. At [`QUICK_ROUNDS`], the current round has long timeouts.
    failed_rounds: u8,
    /// The last logged reason why the link cannot be opened.
    problem: String,
    /// The level at which `problem` was logged.
    logged_level: Level,
    /// The end of the grace period for a peer that has never taken part in the cluster, and may simply not have been
    /// started yet. Until then, failures that may be transient are logged as information and not as warnings. A refusal
    /// may also be retried after the short backoff, instead of [`REFUSED_BACKOFF`].
    startup_grace_until: Time,
}

#[derive(Debug)]
enum State {
    /// The link is closed, and the next attempt to open it begins at this time. A new link starts in this state, and a
    /// link returns to it after a DNS lookup.
    Closed(Time),
    /// The link has been waiting for a DNS lookup since this time.
    Resolving(Time),
    /// The link is connecting, or waiting for the peer's handshake response.
    Opening(Stream, Attempt),
    /// The link has been ready for messages since the given time. [`Outgoing`] tracks the link's pings.
    Open(Stream, Outgoing, Time),
}

/// An attempt to open a link.
#[derive(Debug)]
struct Attempt {
    /// When the attempt began, or when the peer last reported that it is busy.
    since: Time,
    /// Whether the TCP connection is established.
    is_connected: bool,
    /// Whether the peer had recently connected to this member when the attempt began.
    is_peer_up: bool,
    /// Whether the attempt belongs to a round with long timeouts. See [`QUICK_ROUNDS`].
    is_long: bool,
    /// The bytes of the response that have arrived.
    response: Vec<u8>,
}

impl Attempt {
    fn fails_at(&self) -> Time {
        self.since
            + match (self.is_peer_up, self.is_connected) {
                (true, _) => EXTENDED_TIMEOUT,
                (false, true) if self.is_long => EXTENDED_TIMEOUT,
                (false, false) if self.is_long => LONG_CONNECT_TIMEOUT,
                (false, true) => ATTEMPT_TIMEOUT,
                (false, false) => CONNECT_TIMEOUT,
            }
    }
}

/// The reason why a link was closed or cannot be opened.
#[derive(Debug)]
enum Problem {
    /// The other member cannot be reached, or the connection is broken.
    Unreachable(String),
    /// The connection has failed a check, such as that of a certificate.
    Invalid(String),
    /// The response to the handshake cannot be read.
    Frame(FrameError),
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
        match error.kind() {
            ErrorKind::InvalidData => {
                Problem::Invalid(tls::error_in(&error).map_or_else(|| error.to_string(), tls::describe))
            }
            _ => error.to_string().into(),
        }
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Problem::Unreachable(text) | Problem::Invalid(text) | Problem::Refused(text) => f.write_str(text),
            Problem::Frame(error) => f.write_str(&String::from(error.clone())),
            Problem::Silent => f.write_str("it does not answer on the connection"),
        }
    }
}

impl Links {
    /// Creates an empty set of links. Each new link will get the lowest free mio token, starting at `first`.
    pub(crate) fn new(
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
            fallback_addresses: settings.peers.clone(),
            registry,
            tls,
            cluster: identity.cluster,
            own_id: identity.id,
            password: password.map_or(String::new(), |password| password.text().to_owned()),
            lookups: channel(),
            wake,
            max_waiting_bytes: MAX_WAITING_BYTES,
            damaged_frames: 0,
        }
    }

    /// Sets the password for new connections. Closed links reconnect immediately, because the peer may have refused the
    /// old password.
    pub(crate) fn set_password(&mut self, password: &str, now: Time) {
        password.clone_into(&mut self.password);
        for link in &mut self.links {
            if let State::Closed(until) = &mut link.state {
                *until = now.min(*until);
            }
        }
    }

    /// Adds and removes links, and updates their addresses, as the members change. Returns the members whose links
    /// were removed.
    pub(crate) fn update_members(&mut self, node: &Node) -> Vec<Id> {
        let gone = self.links.extract_if(.., |link| !node.peers.knows(link.to));
        let gone = gone.map(|link| link.to).collect();
        for to in node.peers.ids() {
            let announced = node.peers.announced().find_map(|(id, address, _)| (id == to).then_some(address));
            let all = [announced, node.address(to), self.fallback_addresses.get(&to).map(String::as_str)];
            // Keep this order of preference, but leave out missing addresses and duplicates.
            let addresses = (0..all.len()).filter_map(|at| all[at].filter(|_| !all[..at].contains(&all[at])));
            let Some(first) = addresses.clone().next() else {
                continue;
            };
            let Some(link) = self.links.iter_mut().find(|link| link.to == to) else {
                let token =
                    (self.first_token..).map(Token).find(|token| self.links.iter().all(|link| link.token != *token));
                let token = token.expect("the number of links fits into a token");
                let mut link = Link::new(to, addresses.map(str::to_owned).collect(), token);
                if !node.peers.has_met(to) {
                    link.startup_grace_until = node.now() + FIRST_START_GRACE;
                }
                self.links.push(link);
                continue;
            };
            // The preferred address has changed, so reconnect to it immediately.
            if link.addresses[0] != first && link.address != first {
                first.clone_into(&mut link.address);
                link.untried.clear();
                link.state = State::Closed(Time::ZERO);
            }
            if addresses.clone().ne(&link.addresses) {
                link.addresses = addresses.map(str::to_owned).collect();
            }
        }
        gone
    }

    /// Whether the link to a member is open and its buffer is not full. If not, the caller must drop its messages to
    /// that member.
    pub(crate) fn has_room(&self, to: Id) -> bool {
        (self.links.iter()).any(|link| link.to == to && link.has_room(self.max_waiting_bytes))
    }

    /// Sends an encoded frame to a member whose link [has room](Self::has_room). Leaves `frame` empty.
    pub(crate) fn send_frame(&mut self, to: Id, frame: &mut Vec<u8>) {
        if let Some(link) = self.links.iter_mut().find(|link| link.to == to) {
            match link.output.buffer_mut() {
                buffer if buffer.is_empty() => std::mem::swap(buffer, frame),
                buffer => buffer.extend_from_slice(frame),
            }
        }
        frame.clear();
        frame.shrink_to(IDLE_CAPACITY);
    }

    /// Flushes the buffers of the open links. `messages` is `None` if no keep-alives are due. Otherwise it holds each
    /// peer's keep-alive, which is sent if the link has nothing else to send. Each peer then also
    /// gets a `Busy` frame. Returns whether some link has made progress and has more to send.
    ///
    /// The keep-alive thread calls this during a long turn. It does not open or close links: the event loop notices a
    /// broken connection after the turn.
    pub(crate) fn keep_alive(&mut self, messages: Option<&[Envelope<Batch>]>) -> bool {
        let mut is_sending = false;
        for link in &mut self.links {
            let State::Open(stream, ..) = &mut link.state else {
                continue;
            };
            if let Some(messages) = messages {
                let envelope = messages.iter().find(|envelope| envelope.to == link.to);
                if let Some(envelope) = envelope.filter(|_| link.output.is_empty()) {
                    frames::write_message(&envelope.message, link.output.buffer_mut());
                }
                frames::write_busy(link.output.buffer_mut());
            }
            let before = link.output.len();
            let is_finished = link.output.send(stream).unwrap_or(true);
            is_sending |= !is_finished && link.output.len() < before;
        }
        is_sending
    }

    /// Records that member `to` is too busy to read, so that its link does not count as dead.
    pub(crate) fn note_busy(&mut self, to: Id, now: Time) {
        for link in self.links.iter_mut().filter(|link| link.to == to) {
            match &mut link.state {
                State::Opening(_, attempt) if attempt.is_connected => attempt.since = now,
                State::Open(_, liveness, _) => liveness.note_busy(now),
                _ => {}
            }
        }
    }

    /// Records that a ping has arrived from the peer `to`, on that peer's own link. A member sends pings only at the
    /// end of a turn. So if that peer was busy, it has now completed a long turn. The link counts the long turns that
    /// the peer completes without acknowledging this member's ping. After too many, the peer's `Busy` frames no longer
    /// keep the link open.
    pub(crate) fn note_ping(&mut self, to: Id) {
        for link in self.links.iter_mut().filter(|link| link.to == to) {
            if let State::Open(_, liveness, _) = &mut link.state {
                liveness.note_peer_ping();
            }
        }
    }

    /// Appends a ping to the buffer of each link whose ping is due.
    pub(crate) fn ping(&mut self, now: Time) {
        for link in &mut self.links {
            if let State::Open(_, liveness, _) = &mut link.state
                && liveness.take_due_ping(now)
            {
                frames::write_ping(link.output.buffer_mut());
            }
        }
    }

    /// Sends a status update to the other members. It reports facts that Raft does not track, such as the state of this
    /// member's disk.
    pub(crate) fn broadcast_status(&mut self, update: &StatusUpdate) {
        for link in self.links.iter_mut().filter(|link| link.has_room(self.max_waiting_bytes)) {
            frames::write_status(update, link.output.buffer_mut());
        }
    }

    /// Handles a mio readiness event for a link's socket: reads from the socket, and closes the link if that fails.
    /// Returns the peer if its link has just opened.
    pub(crate) fn receive(&mut self, token: Token, now: Time, peers: &mut Peers) -> Option<Id> {
        let link = self.links.iter_mut().find(|link| link.token == token)?;
        let was_open = link.is_open();
        if let Err(problem) = link.receive(now, peers) {
            self.damaged_frames += u64::from(matches!(problem, Problem::Frame(FrameError::Damaged)));
            link.close_and_retry(now, &problem, peers);
        }
        (link.is_open() && !was_open).then_some(link.to)
    }

    /// Resets the reconnect backoff for member `to`. Call this when `to` has connected to this member, which shows that
    /// `to` is up.
    pub(crate) fn reset_backoff(&mut self, to: Id, now: Time) {
        for link in self.links.iter_mut().filter(|link| link.to == to) {
            link.backoff = MIN_BACKOFF;
            link.peer_up_until = now + EXTENDED_TIMEOUT;
            match &mut link.state {
                State::Closed(until) => *until = now.min(*until),
                State::Opening(_, attempt) if !attempt.is_peer_up && now.since(attempt.since) >= STALE_AFTER => {
                    link.untried.clear();
                    link.state = State::Closed(now);
                }
                _ => {}
            }
        }
    }

    /// Closes all links, and discards their unsent bytes. They reconnect after the minimum backoff, so call this in
    /// every turn to keep them closed.
    pub(crate) fn suspend(&mut self, now: Time, peers: &mut Peers) {
        for link in &mut self.links {
            if let State::Open(mut stream, ..) = std::mem::replace(&mut link.state, State::Closed(now + MIN_BACKOFF)) {
                stream.abort();
            }
            link.output = Output::with_idle_capacity(IDLE_CAPACITY);
            peers.note_link(link.to, LinkState::Connecting);
        }
    }

    /// Flushes the send buffers of all links, and reconnects broken links once their backoff has elapsed.
    ///
    /// Timeouts are measured only up to `polled_at`, when the event loop last polled its sockets. A response that
    /// arrived later has not been read yet.
    pub(crate) fn flush_and_reconnect(&mut self, now: Time, polled_at: Time, peers: &mut Peers) {
        while let Ok((to, address, found)) = self.lookups.1.try_recv() {
            if let Some(link) = self.links.iter_mut().find(|link| link.to == to) {
                link.finish_lookup(address, found, now, peers);
            }
        }
        for index in 0..self.links.len() {
            let link = &mut self.links[index];
            let advanced = match link.state {
                State::Opening(..) | State::Open(..) => link.flush(now, polled_at, peers),
                _ if link.deadline() > now => Ok(()),
                State::Closed(_) if link.untried.is_empty() => self.resolve(index, now, peers),
                State::Closed(_) => self.open(index, now, peers),
                State::Resolving(_) => {
                    link.use_resolved(now);
                    Ok(())
                }
            };
            if let Err(problem) = advanced {
                self.links[index].close_and_retry(now, &problem, peers);
            }
        }
    }

    /// The time by which [`ping`](Self::ping) and `flush_and_reconnect` must be called again.
    pub(crate) fn deadline(&self) -> Option<Time> {
        self.links.iter().map(Link::deadline).min()
    }

    /// Returns the number of open links, and the number of unsent bytes on all links.
    pub(crate) fn stats(&self) -> (usize, usize) {
        let open = self.links.iter();
        let open = open.filter(|link| link.is_open());
        (open.count(), self.links.iter().map(|link| link.output.len()).sum())
    }

    /// Starts the DNS lookup for a link's address. If the address is already an IP address, starts connecting instead.
    /// Host names are looked up on a separate thread, because this may take seconds.
    fn resolve(&mut self, index: usize, now: Time, peers: &Peers) -> Result<(), Problem> {
        let link = &mut self.links[index];
        let (to, address) = (link.to, link.address.clone());
        if address == peers.own_address() {
            // This member may have taken over the address of a failed peer. Do not connect to ourselves: treat the peer
            // as unreachable.
            return Err("that is this member's own address".to_owned().into());
        }
        if let Ok(address) = address.parse() {
            link.untried.push(address);
            return self.open(index, now, peers);
        }
        link.state = State::Resolving(now);
        if link.is_looking_up {
            return Ok(());
        }
        let (found, wake) = (self.lookups.0.clone(), self.wake.clone());
        let look_up = move || {
            let all = address.to_socket_addrs();
            let all = all.map(|all| all.take(MAX_IP_ADDRESSES).collect());
            // Ignore errors: if the server has shut down during the lookup, the result is no longer needed.
            let _ = found.send((to, address, all));
            let _ = wake.wake();
        };
        let thread = std::thread::Builder::new().name("names".to_owned());
        thread.spawn(look_up)?;
        link.is_looking_up = true;
        Ok(())
    }

    /// Begins to connect to the link's next IP address.
    fn open(&mut self, index: usize, now: Time, peers: &Peers) -> Result<(), Problem> {
        let link = &mut self.links[index];
        let address = link.untried.pop();
        let socket = TcpStream::connect(address.expect("an address is left"))?;
        // Disable Nagle's algorithm. It would hold each message back until the previous one is ACKed, and on a one-way
        // connection the peer delays its ACKs by about 40 ms.
        socket.set_nodelay(true)?;
        let mut stream = match &self.tls {
            Some(tls) => tls.open(socket, &link.address)?,
            None => Stream::Plain(socket),
        };
        let both = Interest::READABLE | Interest::WRITABLE;
        let registered = self.registry.register(stream.socket(), link.token, both);
        registered?;
        let hello = Hello { cluster: self.cluster, from: self.own_id, to: link.to, password: &self.password };
        link.output = Output::with_idle_capacity(IDLE_CAPACITY);
        frames::write_opening(&hello, &peers.handshake(), link.output.buffer_mut());
        let attempt = Attempt {
            since: now,
            is_connected: false,
            is_peer_up: now < link.peer_up_until,
            is_long: link.failed_rounds == QUICK_ROUNDS,
            response: Vec::new(),
        };
        link.state = State::Opening(stream, attempt);
        Ok(())
    }
}

impl Link {
    fn new(to: Id, addresses: Vec<String>, token: Token) -> Link {
        Link {
            to,
            address: addresses[0].clone(),
            addresses,
            untried: Vec::new(),
            found: BTreeMap::new(),
            is_lookup_failure_logged: false,
            last_reached: None,
            is_looking_up: false,
            peer_up_until: Time::ZERO,
            token,
            state: State::Closed(Time::ZERO),
            output: Output::with_idle_capacity(IDLE_CAPACITY),
            backoff: MIN_BACKOFF,
            failed_rounds: 0,
            problem: String::new(),
            logged_level: Level::Warn,
            startup_grace_until: Time::ZERO,
        }
    }

    fn is_open(&self) -> bool {
        matches!(self.state, State::Open(..))
    }

    /// Whether the link is open and its buffer is not full.
    fn has_room(&self, max_waiting_bytes: usize) -> bool {
        self.is_open() && self.output.len() <= max_waiting_bytes
    }

    /// When this link next needs attention: to reconnect, to send a ping, or because a timeout expires.
    fn deadline(&self) -> Time {
        match &self.state {
            State::Closed(until) => *until,
            State::Resolving(since) if self.has_resolved() => *since + LOOKUP_TIMEOUT,
            State::Resolving(_) => Time::NEVER,
            State::Opening(_, attempt) => attempt.fails_at(),
            State::Open(_, liveness, _) => liveness.deadline(),
        }
    }

    /// Whether an earlier lookup has found IP addresses for the present address.
    fn has_resolved(&self) -> bool {
        self.found.contains_key(&self.address)
    }

    /// Ends the wait for a lookup. The next attempt uses the IP addresses that were last found for the current name,
    /// beginning with the one that last worked. If there are none, it looks the name up again.
    fn use_resolved(&mut self, now: Time) {
        if let Some(all) = self.found.get(&self.address) {
            self.untried = all.iter().rev().copied().collect();
            self.untried.sort_by_key(|address| Some(*address) == self.last_reached);
        }
        self.state = State::Closed(now);
    }

    /// Records the result of a DNS lookup. If the link is waiting for the result, it goes on to connect. A failed lookup
    /// is a failed attempt only if the name has never been resolved.
    fn finish_lookup(&mut self, name: String, found: io::Result<Vec<SocketAddr>>, now: Time, peers: &mut Peers) {
        self.is_looking_up = false;
        let problem = match found {
            Ok(all) if all.is_empty() => Some("the host name does not resolve".to_owned()),
            Err(error) => Some(error.to_string()),
            Ok(all) => {
                self.found.retain(|known, _| self.addresses.contains(known));
                self.found.insert(name.clone(), all);
                None
            }
        };
        if self.found.contains_key(&name) && name == self.addresses[0] {
            let is_logged = std::mem::replace(&mut self.is_lookup_failure_logged, problem.is_some());
            if let Some(problem) = problem.as_ref().filter(|_| !is_logged) {
                warn!("using the last known IP addresses of member {} at {name}: {problem}", self.to);
            }
        }
        if matches!(self.state, State::Resolving(_)) {
            match problem {
                Some(problem) if !self.has_resolved() => self.close_and_retry(now, &problem.into(), peers),
                _ => self.use_resolved(now),
            }
        }
    }

    /// Sends the buffered bytes, as far as the connection accepts them.
    ///
    /// # Errors
    ///
    /// If the connection is broken, or the peer has not answered in time.
    fn flush(&mut self, now: Time, polled_at: Time, peers: &mut Peers) -> Result<(), Problem> {
        let is_dead = |state: &State| matches!(state, State::Open(_, liveness, _) if polled_at >= liveness.dead_at());
        match &mut self.state {
            State::Opening(stream, attempt) => {
                // Ignore `NotConnected`: the socket is still connecting, and mio will report when it is ready.
                if let Err(error) = self.output.send(stream)
                    && error.kind() != ErrorKind::NotConnected
                {
                    return Err(error.into());
                }
                if !attempt.is_connected && stream.socket().peer_addr().is_ok() {
                    attempt.is_connected = true;
                    peers.note_link(self.to, LinkState::Unaccepted);
                }
                if polled_at >= attempt.fails_at() {
                    return Err(match attempt.is_connected {
                        true => Problem::Silent,
                        false => "it does not answer".to_owned().into(),
                    });
                }
            }
            State::Open(stream, ..) => {
                self.output.send(stream)?;
            }
            State::Closed(_) | State::Resolving(_) => {}
        }
        if is_dead(&self.state) {
            // Read once more before giving up: an acknowledgement may have arrived whose event has not been handled
            // yet.
            self.receive(now, peers)?;
        }
        match is_dead(&self.state) {
            true => Err(Problem::Silent),
            false => Ok(()),
        }
    }

    /// Reads the peer's handshake response, and later its acknowledgements.
    fn receive(&mut self, now: Time, peers: &mut Peers) -> Result<(), Problem> {
        let mut buffer = [0; 1_024];
        loop {
            let stream = match &mut self.state {
                State::Opening(stream, _) | State::Open(stream, ..) => stream,
                State::Closed(_) | State::Resolving(_) => return Ok(()),
            };
            let count = match stream.read(&mut buffer) {
                Ok(0) => {
                    return Err("the other member has closed the connection".to_owned().into());
                }
                Ok(count) => count,
                Err(error) => match error.kind() {
                    ErrorKind::WouldBlock | ErrorKind::NotConnected => return Ok(()),
                    ErrorKind::Interrupted => continue,
                    _ => return Err(error.into()),
                },
            };
            match &mut self.state {
                State::Opening(_, attempt) => {
                    attempt.response.extend_from_slice(&buffer[..count]);
                    if let Some(frame) = frames::next(&attempt.response, &mut 0)? {
                        let response = frames::read_response(frame).map_err(Problem::Frame)?;
                        self.receive_response(response, now, peers).map_err(Problem::Refused)?;
                    }
                }
                State::Open(_, liveness, _) => liveness.note_acknowledgement(),
                State::Closed(_) | State::Resolving(_) => {}
            }
        }
    }

    /// Opens the link if the peer has accepted the handshake. `response` is `None` if the peer's release is too old.
    ///
    /// Each error must count as a refusal. The peer runs and may have data, so it must not seem unreachable.
    fn receive_response(&mut self, response: Option<Response>, now: Time, peers: &mut Peers) -> Result<(), String> {
        match response.ok_or_else(|| frames::too_old(self.to))? {
            Response::Answer(answer, time) => {
                peers.receive_response(self.to, &answer)?;
                peers.note_time(now, self.to, time);
                self.note_open(now, peers);
                Ok(())
            }
            Response::Dismissal => peers.receive_response(self.to, &former::removal_response()),
            Response::Refusal(reason) => {
                // The peer may have refused only because this member is new, and the peer does not know it yet. A new
                // member treats such a refusal as temporary, so that the link retries after the usual short backoff.
                // But the peer logs each refusal, so the quick retries end at `startup_grace_until`.
                if now < self.startup_grace_until {
                    peers.note_unrecognised(self.to);
                }
                Err(format!("refused: {reason}"))
            }
        }
    }

    /// Marks the link as open after a successful handshake, and resets the state of its retries.
    fn note_open(&mut self, now: Time, peers: &mut Peers) {
        info!("linked to member {} at {}", self.to, self.address);
        peers.note_link(self.to, LinkState::Open);
        peers.note_reached_address(self.to, &self.address);
        self.backoff = MIN_BACKOFF;
        self.failed_rounds = 0;
        self.problem.clear();
        self.startup_grace_until = Time::ZERO;
        self.untried.clear();
        let opening = std::mem::replace(&mut self.state, State::Closed(now));
        if let State::Opening(mut stream, _) = opening {
            self.last_reached = stream.socket().peer_addr().ok();
            self.state = State::Open(stream, Outgoing::new(now), now);
        }
    }

    /// Closes the link, and schedules the next attempt to open it. If an attempt has failed, the next IP address or the
    /// next entry of `addresses` is tried at once. After the last address, the link waits for the backoff and starts a
    /// new round. Only problems with `addresses[0]` are logged, and the same problem is not logged twice in a row.
    fn close_and_retry(&mut self, now: Time, problem: &Problem, peers: &mut Peers) {
        let was_open = self.is_open();
        let mut state = std::mem::replace(&mut self.state, State::Closed(now));
        self.output = Output::with_idle_capacity(IDLE_CAPACITY);
        if let (Problem::Silent, State::Open(stream, ..)) = (problem, &mut state) {
            stream.abort();
        }
        if !self.untried.is_empty() && !matches!(problem, Problem::Refused(_)) {
            return;
        }
        self.untried.clear();
        let text = problem.to_string();
        let is_refusal_temporary = matches!(problem, Problem::Refused(_)) && peers.take_temporary_refusal(self.to);
        let may_be_transient = is_refusal_temporary || matches!(problem, Problem::Unreachable(_) | Problem::Silent);
        let level = if may_be_transient && now < self.startup_grace_until { Level::Info } else { Level::Warn };
        if (self.problem != text || self.logged_level != level) && self.address == self.addresses[0] {
            log!(level, "no link to member {} at {}: {text}", self.to, self.address);
            peers.note_link_problem(self.to, &text);
            (self.problem, self.logged_level) = (text, level);
        }
        // The backoff counts from the start of a failed attempt, so an attempt that has timed out adds no further
        // pause.
        let (began, is_stable) = match state {
            State::Opening(_, attempt) => (attempt.since, false),
            State::Open(_, _, since) => (now, now.since(since) >= STABLE_AFTER),
            State::Closed(_) | State::Resolving(_) => (now, false),
        };
        let (link_state, retry_at) = match problem {
            // A single reset of a stable link does not prove that the peer is down. Reconnect immediately to find out.
            Problem::Unreachable(_) | Problem::Invalid(_) | Problem::Frame(_) if is_stable => {
                (LinkState::Connecting, now)
            }
            Problem::Unreachable(_) | Problem::Invalid(_) | Problem::Frame(_) => {
                (LinkState::Unreachable, began + self.backoff)
            }
            Problem::Silent => (LinkState::Unaccepted, began + self.backoff),
            Problem::Refused(_) if is_refusal_temporary => (LinkState::Unaccepted, now + self.backoff),
            Problem::Refused(_) => (LinkState::Unaccepted, now + REFUSED_BACKOFF),
        };
        peers.note_link(self.to, link_state);
        // After a failed attempt, go on with the next address. After the last address, or if an open link has broken,
        // start again with the first.
        let mut later = self.addresses.iter().skip_while(|address| **address != self.address);
        let next = later.nth(1).filter(|_| !was_open);
        if next.is_none() && !was_open {
            self.failed_rounds = (self.failed_rounds + 1) % (QUICK_ROUNDS + 1);
        }
        self.state = State::Closed(next.map_or(retry_at, |_| now));
        self.address = next.unwrap_or(&self.addresses[0]).clone();
        self.backoff = MAX_BACKOFF.min(self.backoff * 2);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use leasekv::consensus::Members;

    #[test]
    fn all_ip_addresses_of_a_name_are_tried_and_the_last_good_one_first() {
        let (now, name) = (Time::ZERO, "b.example:7001");
        let members = Members::new(Id(1), &[Id(2)]);
        let peers = Peers::start(&members, "a.example:7001".into(), 1, &BTreeMap::new(), now);
        let mut peers = peers.expect("nothing is stored");
        let all = [1, 2, 3].map(|last| SocketAddr::from(([192, 0, 2, last], 7001)));
        let mut link = Link::new(Id(2), vec![name.to_owned()], Token(0));
        (link.state, link.last_reached) = (State::Resolving(now), Some(all[1]));
        link.finish_lookup(name.to_owned(), Ok(all.to_vec()), now, &mut peers);
        let mut tried = Vec::new();
        while link.deadline() == now {
            tried.push(link.untried.pop().expect("an address is left"));
            link.close_and_retry(now, &"refused".to_owned().into(), &mut peers);
        }
        assert_eq!(tried, [all[1], all[0], all[2]]);
        assert_eq!(peers.link(Id(2)), LinkState::Unreachable);
    }

    #[test]
    fn a_failed_lookup_uses_the_last_result_for_the_same_name() {
        let names = ["b.example:1", "c.example:1", "d.example:1"];
        let (mut links, mut peers) = links_to(&names);
        let mut look_up = |name: &str, found: Option<u8>| {
            let link = &mut links.links[0];
            (link.state, link.address) = (State::Resolving(at(0)), name.to_owned());
            let found = found.map(|last| vec![SocketAddr::from(([192, 0, 2, last], 1))]);
            link.finish_lookup(name.to_owned(), found.ok_or(ErrorKind::Other.into()), at(0), &mut peers);
            link.untried.pop().map(|address| address.ip().to_string())
        };
        for (name, last) in [(names[0], 1), (names[0], 2), (names[1], 3)] {
            assert_eq!(look_up(name, Some(last)), Some(format!("192.0.2.{last}")));
        }
        let used = names.map(|name| look_up(name, None));
        assert_eq!(used.each_ref().map(Option::as_deref), [Some("192.0.2.2"), Some("192.0.2.3"), None]);
    }

    fn at(ms: u64) -> Time {
        Time::from_epoch(Duration::from_millis(ms))
    }

    /// The links of member 1 to member 2, whose `addresses` are on the simulated network and never answer.
    fn links_to(addresses: &[&str]) -> (Links, Peers) {
        let peers = Peers::start(&Members::new(Id(1), &[Id(2)]), "a:1".into(), 1, &BTreeMap::new(), Time::ZERO);
        let identity = Identity { id: Id(1), cluster: 1, seed: 1, initial_members: BTreeMap::new() };
        let waker = Arc::new(Waker::new(&Registry, Token(0)).expect("it is simulated"));
        let mut links = Links::new(&Settings::with("", None), &identity, None, Registry, 1, waker);
        links.links.push(Link::new(Id(2), addresses.iter().map(|it| (*it).to_owned()).collect(), Token(1)));
        (links, peers.expect("nothing is stored"))
    }

    /// Lets the next attempt time out. Returns how long it has taken, in milliseconds.
    fn time_out(links: &mut Links, peers: &mut Peers, now: &mut Time) -> u128 {
        links.flush_and_reconnect(*now, *now, peers);
        let began = std::mem::replace(now, links.deadline().expect("there is a link"));
        links.flush_and_reconnect(*now, *now, peers);
        now.since(began).as_millis()
    }

    /// Makes a link fail at `now`. Returns the pause until its next attempt, in milliseconds.
    fn fail(link: &mut Link, problem: &Problem, peers: &mut Peers, now: Time) -> u128 {
        link.close_and_retry(now, problem, peers);
        link.deadline().since(now).as_millis()
    }

    fn open(link: &mut Link, peers: &mut Peers, now: Time) {
        let attempt =
            Attempt { since: now, is_connected: true, is_peer_up: false, is_long: false, response: Vec::new() };
        link.state = State::Opening(
            Stream::Plain(TcpStream::connect(([192, 0, 2, 1], 1).into()).expect("it is simulated")),
            attempt,
        );
        link.note_open(now, peers);
    }

    #[test]
    fn the_backoff_doubles_up_to_half_a_second_until_either_side_connects() {
        let ((mut links, mut peers), reset) = (links_to(&["192.0.2.2:1"]), Problem::Unreachable(String::new()));
        let pauses =
            |links: &mut Links, peers: &mut Peers| [(); 7].map(|()| fail(&mut links.links[0], &reset, peers, at(0)));
        let expected = [20, 40, 80, 160, 320, 500, 500];
        assert_eq!(pauses(&mut links, &mut peers), expected);
        links.reset_backoff(Id(2), at(1));
        assert_eq!(links.deadline(), Some(at(1)));
        assert_eq!(pauses(&mut links, &mut peers), expected);
        open(&mut links.links[0], &mut peers, at(0));
        assert_eq!(pauses(&mut links, &mut peers), expected);
    }

    #[test]
    fn a_stable_link_is_opened_again_at_once_and_a_refused_one_after_ten_seconds_or_a_new_password() {
        let (mut links, mut peers) = links_to(&["192.0.2.2:1"]);
        for (open_ms, problem, pause_ms) in [
            (99, Problem::Unreachable(String::new()), 20),
            (100, Problem::Unreachable(String::new()), 0),
            (100, Problem::Silent, 20),
            (0, Problem::Refused(String::new()), 10_000),
        ] {
            open(&mut links.links[0], &mut peers, at(0));
            assert_eq!(fail(&mut links.links[0], &problem, &mut peers, at(open_ms)), pause_ms, "{problem:?}");
        }
        links.set_password("new", at(1));
        assert_eq!(links.deadline(), Some(at(1)));
    }

    #[test]
    fn each_fourth_round_over_the_addresses_waits_longer() {
        for (addresses, expected) in [
            (&["192.0.2.2:1"][..], [700, 700, 700, 1_700, 700, 700, 700, 1_700, 700]),
            (&["192.0.2.2:1", "192.0.2.3:1"], [700, 700, 700, 700, 700, 700, 1_700, 1_700, 700]),
        ] {
            let ((mut links, mut peers), mut now) = (links_to(addresses), at(0));
            for _ in 0..2 {
                assert_eq!([(); 9].map(|()| time_out(&mut links, &mut peers, &mut now)), expected);
                // A connection that has worked begins the count again, and its end is no failed round.
                links.links[0].address = addresses[0].to_owned();
                open(&mut links.links[0], &mut peers, now);
                now = now + Duration::from_secs(1);
                fail(&mut links.links[0], &Problem::Unreachable(String::new()), &mut peers, now);
            }
        }
    }

    #[test]
    fn an_attempt_gets_more_time_once_it_is_connected() {
        for (is_connected, is_long, is_peer_up, ms) in [
            (false, false, false, 700),
            (true, false, false, 1_200),
            (false, true, false, 1_700),
            (true, true, false, 3_000),
            (false, true, true, 3_000),
            (true, false, true, 3_000),
        ] {
            let attempt = Attempt { since: at(0), is_connected, is_peer_up, is_long, response: Vec::new() };
            assert_eq!(attempt.fails_at(), at(ms), "{attempt:?}");
        }
    }

    #[test]
    fn a_call_of_the_peer_restarts_a_stale_attempt_and_makes_those_of_three_seconds_patient() {
        for (called_ms, deadline_ms) in [(299, 700), (300, 300)] {
            let (mut links, mut peers) = links_to(&["192.0.2.2:1"]);
            links.flush_and_reconnect(at(0), at(0), &mut peers);
            links.reset_backoff(Id(2), at(called_ms));
            assert_eq!(links.deadline(), Some(at(deadline_ms)));
        }
        for (began_ms, length_ms) in [(2_999, 3_000), (3_000, 700)] {
            let (mut links, mut peers) = links_to(&["192.0.2.2:1"]);
            links.reset_backoff(Id(2), at(0));
            assert_eq!(time_out(&mut links, &mut peers, &mut at(began_ms)), length_ms);
        }
    }
}
