//! TCP between the machines. A connection delivers bytes in order, in any pieces, and loses none while it lives. Its
//! buffers fill up. It can be slow, be held up by a partition, stall for good, or be reset. Events are edge-triggered.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap, VecDeque};
use std::hash::{Hash, Hasher};
use std::io::{self, ErrorKind, Read};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use mio::Token;
use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt, SeedableRng};
use rustc_hash::FxHasher;

use super::defects::{Defects, Route};
use super::delays::{Delays, Wait};
use crate::simulation::cluster::MAX_MACHINES;

/// The machine of all clients. Its ways are never cut or slow.
pub(crate) const CLIENT_HOST: usize = MAX_MACHINES;
/// The size of a socket's buffer in each direction, as on Linux under load.
pub(crate) const LARGE_BUFFER_BYTES: usize = 4 << 20;
/// TCP's first timeout for a retransmission. It doubles with each failure.
const MIN_RETRANSMISSION: Duration = Duration::from_millis(200);
/// How often in a second some bytes arrive on a slow way.
const PIECES_A_SECOND: usize = 50;

pub(crate) fn address(host: usize, port: u16) -> SocketAddr {
    SocketAddr::from(([192, 0, 2, host as u8 + 1], port))
}

pub(crate) fn host_of(address: SocketAddr) -> usize {
    match address.ip() {
        IpAddr::V4(ip) => usize::from(ip.octets()[3]) - 1,
        IpAddr::V6(_) => panic!("no machine has {address}"),
    }
}

/// One end of a connection. Later connections have higher IDs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct SocketId(usize);

impl SocketId {
    pub(crate) fn other_end(self) -> SocketId {
        SocketId(self.0 ^ 1)
    }
}

/// The speed of the way from one machine to another.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Speed {
    pub(crate) bytes_a_second: usize,
    /// Adds to the usual delay.
    pub(crate) latency: Duration,
}

enum Packet {
    Connect,
    Connected,
    Bytes(VecDeque<u8>),
    End,
    Reset,
}

impl Packet {
    fn len(&self) -> usize {
        match self {
            Packet::Bytes(bytes) => bytes.len(),
            _ => 0,
        }
    }
}

/// What is on its way to a socket, or still in the sender's buffer.
#[derive(Default)]
struct Way {
    /// The packets, each with the time at which it would arrive if nothing held it up.
    packets: VecDeque<(Duration, Packet)>,
    bytes: usize,
    /// Nothing arrives before this time. `Duration::MAX` if the connection has stalled.
    held_until: Duration,
    /// The present timeout for a retransmission; zero unless a partition is in the way.
    retransmission: Duration,
    /// The most bytes that the next arrival brings; `None` if none is scheduled.
    next_bytes: Option<usize>,
    /// A bit changes in the next packet that has at least this many bytes.
    changes_bit_from: Option<usize>,
}

impl Way {
    /// Drops all but the first `bytes` bytes, and the orderly end.
    fn truncate(&mut self, mut bytes: usize) {
        self.bytes = self.bytes.min(bytes);
        self.packets.retain_mut(|(_, packet)| match packet {
            Packet::Bytes(kept) => {
                kept.truncate(bytes);
                bytes -= kept.len();
                !kept.is_empty()
            }
            Packet::End => false,
            Packet::Connect | Packet::Connected | Packet::Reset => true,
        });
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Connecting,
    Open,
    Failed(ErrorKind),
    /// No process has it any more.
    Closed,
}

pub(super) struct Socket {
    host: usize,
    pub(super) address: SocketAddr,
    state: State,
    way: Way,
    received: VecDeque<u8>,
    receive_buffer_bytes: usize,
    has_received: bool,
    has_received_end: bool,
    has_ended_output: bool,
    /// Whether a write has found no room, so that an event is due once there is some.
    is_blocked: bool,
    /// Whether the last write has left bytes with the process.
    has_unwritten: bool,
    pub(super) resets_on_close: bool,
    pub(super) token: Option<Token>,
    has_event: bool,
}

impl Socket {
    fn room(&self) -> usize {
        self.receive_buffer_bytes.saturating_sub(self.received.len())
    }
}

struct Listener {
    token: Token,
    unaccepted: VecDeque<SocketId>,
}

/// Why a process is woken.
#[derive(Clone, Copy)]
enum Source {
    Socket(SocketId),
    Other(Token),
}

pub(crate) struct Network {
    pub(crate) now: Duration,
    rng: Xoshiro256PlusPlus,
    sockets: Vec<Socket>,
    listeners: BTreeMap<SocketAddr, Listener>,
    arrivals: BinaryHeap<Reverse<(Duration, SocketId)>>,
    /// The events of each machine that it has not polled yet.
    events: Vec<Vec<Source>>,
    /// The machines that have got an event, until the simulation wakes them.
    pub(crate) woken: Vec<usize>,
    /// The tokens of the clients' sockets whose servers have just stopped sending.
    pub(crate) hung_up: Vec<Token>,
    /// The size of the buffers of new sockets.
    pub(crate) buffer_bytes: usize,
    /// The probability that a write or an arrival takes only a part of the bytes that it could.
    pub(crate) split_probability: f64,
    /// For each machine, its side of the partition. All are `true` if there is none.
    pub(crate) sides: [bool; MAX_MACHINES],
    /// A machine that neither sends nor receives, not even for clients.
    pub(crate) paused: Option<usize>,
    /// The slow ways, by sender and receiver.
    pub(crate) speeds: BTreeMap<(usize, usize), Speed>,
    pub(crate) defects: Defects,
    pub(crate) delays: Delays,
    /// A member drops messages while it has more than this to write to a peer; `None` with the usual, large limit.
    pub(crate) link_bytes: Option<usize>,
    /// How long the first bytes of the next connection take, by sender and receiver.
    pub(crate) handshake_delays: BTreeMap<(usize, usize), Duration>,
    /// The opener's end of the latest connection from one member to another.
    links: BTreeMap<(usize, usize), SocketId>,
    /// The latest of those connections whose first bytes have arrived.
    heard_links: BTreeMap<(usize, usize), SocketId>,
    /// Whether the first bytes of a connection have arrived after those of a later one.
    pub(crate) has_overtaken_handshake: bool,
    /// Hashes the bytes of each packet, and when how many of them have arrived where.
    trace: FxHasher,
    /// Whether the trace covers the bytes themselves.
    pub(crate) traces_bytes: bool,
}

impl Network {
    pub(super) fn new(seed: u64) -> Network {
        Network {
            now: Duration::ZERO,
            rng: Xoshiro256PlusPlus::seed_from_u64(seed),
            sockets: Vec::new(),
            listeners: BTreeMap::new(),
            arrivals: BinaryHeap::new(),
            events: vec![Vec::new(); CLIENT_HOST + 1],
            woken: Vec::new(),
            hung_up: Vec::new(),
            buffer_bytes: LARGE_BUFFER_BYTES,
            split_probability: 0.0,
            sides: [true; MAX_MACHINES],
            paused: None,
            speeds: BTreeMap::new(),
            defects: Defects::default(),
            delays: Delays::default(),
            link_bytes: None,
            handshake_delays: BTreeMap::new(),
            links: BTreeMap::new(),
            heard_links: BTreeMap::new(),
            has_overtaken_handshake: false,
            trace: FxHasher::default(),
            traces_bytes: true,
        }
    }

    pub(super) fn socket(&mut self, id: SocketId) -> &mut Socket {
        &mut self.sockets[id.0]
    }

    /// The machines from which and to which the way to `id` leads.
    fn route(&self, id: SocketId) -> (usize, usize) {
        (self.sockets[id.other_end().0].host, self.sockets[id.0].host)
    }

    /// The route of a socket on which one member now sends its messages to another.
    fn link_route(&self, sender: SocketId) -> Option<Route> {
        Some(self.route(sender.other_end())).filter(|route| self.links.get(route) == Some(&sender))
    }

    fn split(&mut self, bytes: usize) -> usize {
        match bytes > 1 && self.rng.random_bool(self.split_probability) {
            true => self.rng.random_range(1..bytes),
            false => bytes,
        }
    }

    pub(crate) fn trace(&self) -> u64 {
        self.trace.finish()
    }
}

/// The system calls.
impl Network {
    pub(super) fn listen(&mut self, address: SocketAddr, token: Token) {
        let before = self.listeners.insert(address, Listener { token, unaccepted: VecDeque::new() });
        assert!(before.is_none(), "{address} is in use");
    }

    pub(super) fn stop_listening(&mut self, address: SocketAddr) {
        for id in self.listeners.remove(&address).into_iter().flat_map(|it| it.unaccepted) {
            self.socket(id).resets_on_close = true;
            self.close(id);
        }
    }

    pub(super) fn accept(&mut self, address: SocketAddr) -> Option<SocketId> {
        self.listeners.get_mut(&address)?.unaccepted.pop_front()
    }

    pub(super) fn connect(&mut self, from: usize, to: SocketAddr) -> SocketId {
        let id = SocketId(self.sockets.len());
        for address in [address(from, 30_000 + (id.0 % 30_000) as u16), to] {
            self.sockets.push(Socket {
                host: host_of(address),
                address,
                state: State::Connecting,
                way: Way::default(),
                received: VecDeque::new(),
                receive_buffer_bytes: self.buffer_bytes,
                has_received: false,
                has_received_end: false,
                has_ended_output: false,
                is_blocked: false,
                has_unwritten: false,
                resets_on_close: false,
                token: None,
                has_event: false,
            });
        }
        if from != CLIENT_HOST {
            self.links.insert((from, host_of(to)), id);
        }
        self.transmit(id.other_end(), Packet::Connect);
        id
    }

    pub(super) fn is_connected(&self, id: SocketId) -> bool {
        self.sockets[id.0].state == State::Open
    }

    /// Copies received bytes, and consumes them unless `is_peek`.
    pub(super) fn read(&mut self, id: SocketId, to: &mut [u8], is_peek: bool) -> io::Result<usize> {
        let socket = self.socket(id);
        let count = socket.received.len().min(to.len());
        match socket.state {
            _ if count > 0 => {}
            _ if socket.has_received_end => return Ok(0),
            State::Failed(kind) => return Err(kind.into()),
            _ => return Err(ErrorKind::WouldBlock.into()),
        }
        if is_peek {
            to[..count].copy_from_slice(&socket.received.make_contiguous()[..count]);
        } else {
            socket.received.read_exact(&mut to[..count])?;
            let has_read_all = socket.received.is_empty() && socket.way.bytes == 0;
            if has_read_all
                && !self.socket(id.other_end()).has_unwritten
                && let Some(route) = self.link_route(id.other_end())
            {
                self.delays.end(Wait::Transit(route), self.now);
            }
            self.schedule_arrival(id);
        }
        Ok(count)
    }

    pub(super) fn write(&mut self, id: SocketId, bytes: &[u8]) -> io::Result<usize> {
        let room = self.buffer_bytes.saturating_sub(self.sockets[id.other_end().0].way.bytes);
        if let Some(route) = self.link_route(id) {
            self.delays.begin(Wait::Transit(route), self.now);
            if self.link_bytes.is_some_and(|limit| bytes.len() > limit) {
                self.delays.note_loss(Wait::Transit(route), self.now);
            }
        }
        let socket = self.socket(id);
        socket.has_unwritten = true;
        match socket.state {
            State::Failed(kind) => return Err(kind.into()),
            _ if socket.has_ended_output => return Err(ErrorKind::BrokenPipe.into()),
            State::Open if room > 0 => {}
            _ => {
                socket.is_blocked = true;
                return Err(ErrorKind::WouldBlock.into());
            }
        }
        let count = self.split(bytes.len().min(room));
        self.socket(id).has_unwritten = count < bytes.len();
        if count > 0 {
            self.transmit(id.other_end(), Packet::Bytes(bytes[..count].to_vec().into()));
        }
        Ok(count)
    }

    /// The bytes that a socket has sent and that have not arrived. The end counts as one.
    pub(super) fn undelivered_bytes(&self, id: SocketId) -> usize {
        let way = &self.sockets[id.other_end().0].way;
        way.bytes + usize::from(matches!(way.packets.back(), Some((_, Packet::End))))
    }

    pub(super) fn set_receive_buffer(&mut self, id: SocketId, bytes: Option<usize>) {
        self.sockets[id.0].receive_buffer_bytes = bytes.unwrap_or(self.buffer_bytes);
        self.schedule_arrival(id);
    }

    pub(super) fn end_output(&mut self, id: SocketId) {
        if self.note_last_output(id) && self.is_connected(id) {
            self.transmit(id.other_end(), Packet::End);
        }
    }

    /// Returns whether the socket could still send.
    fn note_last_output(&mut self, id: SocketId) -> bool {
        let could_send = !std::mem::replace(&mut self.socket(id).has_ended_output, true);
        let other = &self.sockets[id.other_end().0];
        if could_send && other.host == CLIENT_HOST {
            self.hung_up.extend(other.token);
        }
        could_send
    }

    /// Closing a socket with unread input resets its connection.
    pub(super) fn close(&mut self, id: SocketId) {
        let socket = &self.sockets[id.0];
        match socket.state {
            State::Open if socket.resets_on_close || !socket.received.is_empty() => self.abort(id),
            State::Connecting => self.socket(id.other_end()).way.packets.clear(),
            _ => self.end_output(id),
        }
        let socket = self.socket(id);
        (socket.state, socket.token, socket.received) = (State::Closed, None, VecDeque::new());
        self.schedule_arrival(id);
    }

    /// Sends a reset, and discards the output for which the other end has no room yet.
    fn abort(&mut self, id: SocketId) {
        self.note_last_output(id);
        let is_unsent = self.defects.holds_back(self.route(id.other_end()));
        let other = self.socket(id.other_end());
        other.way.truncate(if is_unsent { 0 } else { other.room() });
        self.transmit(id.other_end(), Packet::Reset);
    }

    pub(super) fn notify(&mut self, id: SocketId) {
        let socket = &mut self.sockets[id.0];
        if socket.token.is_some() && !std::mem::replace(&mut socket.has_event, true) {
            self.events[socket.host].push(Source::Socket(id));
            self.woken.push(socket.host);
        }
    }

    /// Gives a machine an event that is not a socket's.
    pub(crate) fn wake(&mut self, host: usize, token: Token) {
        self.events[host].push(Source::Other(token));
        self.woken.push(host);
    }

    pub(crate) fn has_events(&self, host: usize) -> bool {
        !self.events[host].is_empty()
    }

    /// Takes a machine's events. Each has a token, and says whether the socket's input has ended.
    pub(crate) fn take_events(&mut self, host: usize, mut give: impl FnMut(Token, bool)) {
        for source in self.events[host].drain(..) {
            match source {
                Source::Other(token) => give(token, false),
                Source::Socket(id) => {
                    let socket = &mut self.sockets[id.0];
                    socket.has_event = false;
                    if let Some(token) = socket.token {
                        give(token, socket.has_received_end || matches!(socket.state, State::Failed(_)));
                    }
                }
            }
        }
    }
}

/// The travel of packets.
impl Network {
    fn transmit(&mut self, to: SocketId, mut packet: Packet) {
        let latency = self.speeds.get(&self.route(to)).map_or(Duration::ZERO, |it| it.latency);
        let due = self.now + latency + Duration::from_micros(self.rng.random_range(50..400));
        let is_held_back = self.defects.holds_back(self.route(to));
        let way = &mut self.sockets[to.0].way;
        way.bytes += packet.len();
        if let Packet::Bytes(bytes) = &mut packet {
            if self.traces_bytes {
                bytes.make_contiguous().hash(&mut self.trace);
            }
            if way.changes_bit_from.take_if(|least| bytes.len() >= *least).is_some() {
                let position = self.rng.random_range(0..bytes.len());
                bytes[position] ^= 1_u8 << self.rng.random_range(0..8_u32);
            }
            // TCP joins the writes that wait.
            if is_held_back
                && way.packets.len() > 1
                && let Some((_, Packet::Bytes(last))) = way.packets.back_mut()
            {
                return last.append(bytes);
            }
        }
        way.packets.push_back((due, packet));
        self.schedule_arrival(to);
    }

    fn schedule_arrival(&mut self, id: SocketId) {
        let socket = &self.sockets[id.0];
        let Some((due, first)) = socket.way.packets.front().filter(|_| socket.way.next_bytes.is_none()) else {
            return;
        };
        if socket.way.held_until == Duration::MAX || first.len() > 0 && socket.room() == 0 {
            return;
        }
        let (mut at, length) = (self.now.max(*due).max(socket.way.held_until), first.len());
        let mut bytes = self.split(length);
        if let Some(speed) = self.speeds.get(&self.route(id)) {
            bytes = bytes.min(speed.bytes_a_second / PIECES_A_SECOND);
            at += Duration::from_secs_f64(bytes as f64 / speed.bytes_a_second as f64);
        }
        let route = self.route(id);
        let (at, bytes) = self.defects.pace(route, at, bytes);
        self.socket(id).way.next_bytes = Some(bytes);
        self.arrivals.push(Reverse((at, id)));
    }

    pub(crate) fn next_arrival(&self) -> Duration {
        self.arrivals.peek().map_or(Duration::MAX, |it| it.0.0)
    }

    /// Lets the next packet, or a piece of it, arrive. The time must be that of [`next_arrival`](Self::next_arrival).
    pub(crate) fn deliver(&mut self) {
        let Reverse((_, id)) = self.arrivals.pop().expect("an arrival is scheduled");
        let (from, to) = self.route(id);
        let acceptor = self.sockets[id.0 | 1].host;
        let way = &mut self.sockets[id.0].way;
        let bytes = way.packets.front().map_or(0, |(_, packet)| packet.len());
        let is_cut = from.max(to) < CLIENT_HOST
            && (self.sides[from] != self.sides[to] || self.defects.drops((from, to), acceptor, bytes, &mut self.rng));
        let most = way.next_bytes.take().expect("it was scheduled");
        let is_paused = self.paused.is_some_and(|host| host == from || host == to);
        if (is_cut || is_paused) && way.held_until <= self.now {
            way.retransmission = MIN_RETRANSMISSION.max(2 * way.retransmission);
            way.held_until = self.now + way.retransmission;
        }
        if way.held_until <= self.now
            && let Some((due, packet)) = way.packets.pop_front()
        {
            way.retransmission = Duration::ZERO;
            way.bytes -= packet.len();
            (self.now, id, most).hash(&mut self.trace);
            self.receive(id, due, packet, most);
        }
        self.schedule_arrival(id);
    }

    fn receive(&mut self, id: SocketId, due: Duration, packet: Packet, most: usize) {
        let route = self.route(id);
        if packet.len() > 0 && route.0 != CLIENT_HOST && id.0 % 2 == 1 && !self.sockets[id.0].has_received {
            if self.heard_links.contains_key(&route) {
                self.delays.note_loss(Wait::Transit(route), self.now);
            }
            let latest = self.heard_links.entry(route).or_insert(id);
            self.has_overtaken_handshake |= *latest > id;
            *latest = id.max(*latest);
        }
        let socket = &mut self.sockets[id.0];
        socket.has_received |= packet.len() > 0;
        match (packet, socket.state) {
            (Packet::Connect, _) => return self.receive_connect(id),
            (Packet::Connected, State::Connecting) => socket.state = State::Open,
            (Packet::Bytes(mut bytes), State::Open) => {
                let count = most.min(bytes.len()).min(socket.room());
                socket.received.extend(&bytes.make_contiguous()[..count]);
                bytes.drain(..count);
                if !bytes.is_empty() {
                    socket.way.bytes += bytes.len();
                    socket
                        .way
                        .packets
                        .push_front((due.max(self.now + Duration::from_micros(20)), Packet::Bytes(bytes)));
                }
                let has_room = socket.way.bytes <= self.buffer_bytes / 2;
                if has_room && std::mem::take(&mut self.socket(id.other_end()).is_blocked) {
                    self.notify(id.other_end());
                }
            }
            (Packet::End, State::Open) => socket.has_received_end = true,
            (Packet::Reset, State::Connecting) => socket.state = State::Failed(ErrorKind::ConnectionRefused),
            (Packet::Reset, State::Open) => {
                socket.state = State::Failed(ErrorKind::ConnectionReset);
                self.socket(id.other_end()).way.truncate(0);
            }
            (Packet::Reset, State::Closed) => self.socket(id.other_end()).way.truncate(0),
            (Packet::End | Packet::Reset, _) => {}
            (Packet::Connected | Packet::Bytes(_), _) => self.abort(id),
        }
        self.notify(id);
    }

    fn receive_connect(&mut self, id: SocketId) {
        let route = self.route(id);
        let socket = &mut self.sockets[id.0];
        let Some(listener) = self.listeners.get_mut(&socket.address) else {
            socket.state = State::Closed;
            return self.transmit(id.other_end(), Packet::Reset);
        };
        socket.state = State::Open;
        if let Some(delay) = self.handshake_delays.remove(&route) {
            socket.way.held_until = self.now + delay;
        }
        listener.unaccepted.push_back(id);
        let token = listener.token;
        self.wake(route.1, token);
        self.transmit(id.other_end(), Packet::Connected);
    }
}

/// Faults, and what the checks ask.
impl Network {
    /// The opener's end of the present connection from one member to another.
    pub(crate) fn link(&self, from: usize, to: usize) -> Option<SocketId> {
        self.last_link(from, to).filter(|id| self.is_connected(*id))
    }

    /// Like [`link`](Self::link), even if that connection has ended.
    pub(crate) fn last_link(&self, from: usize, to: usize) -> Option<SocketId> {
        self.links.get(&(from, to)).copied()
    }

    /// Whether that connection is open at both ends, passes bytes, and is not about to end.
    pub(crate) fn has_working_link(&self, from: usize, to: usize) -> bool {
        let works = |id: SocketId| {
            let Socket { state, way, has_received_end, .. } = &self.sockets[id.0];
            let is_ending = way.packets.iter().any(|(_, it)| matches!(it, Packet::End | Packet::Reset));
            *state == State::Open && way.held_until <= self.now && !has_received_end && !is_ending
        };
        self.link(from, to).is_some_and(|id| works(id) && works(id.other_end()))
    }

    /// An upper bound for the round trips from one member to another since `since`; `Duration::MAX` if one may have failed.
    pub(crate) fn longest_round_trip(&self, from: usize, to: usize, since: Duration) -> Duration {
        let works = |from, to| {
            self.has_working_link(from, to)
                && self.link(from, to).is_some_and(|id| self.sockets[id.other_end().0].has_received)
        };
        match works(from, to) && works(to, from) {
            true => self.delays.longest_round_trip((from, to), since, self.now),
            false => Duration::MAX,
        }
    }

    /// Whether the first bytes of a connection between members are still going to arrive.
    pub(crate) fn has_handshakes(&self) -> bool {
        self.sockets.chunks(2).any(|ends| {
            let Socket { way, has_received, .. } = &ends[1];
            ends[0].host != CLIENT_HOST && !has_received && way.bytes > 0 && way.held_until < Duration::MAX
        })
    }

    pub(crate) fn is_listening(&self, address: SocketAddr) -> bool {
        self.listeners.contains_key(&address)
    }

    /// Changes a bit in the next packet of at least `min_bytes` on the present connection from one member to another.
    pub(crate) fn change_bit(&mut self, from: usize, to: usize, min_bytes: usize) {
        if let Some(id) = self.link(from, to) {
            self.socket(id.other_end()).way.changes_bit_from = Some(min_bytes);
        }
    }

    /// Lets a connection pass no more bytes.
    pub(crate) fn stall(&mut self, id: SocketId) {
        self.socket(id).way.held_until = Duration::MAX;
        self.socket(id.other_end()).way.held_until = Duration::MAX;
    }

    /// Resets a connection at the end `id`, which still gets a random prefix of what is on its way. The other end finds
    /// out when it next sends something.
    pub(crate) fn reset(&mut self, id: SocketId) {
        let way = &mut self.sockets[id.0].way;
        way.truncate(self.rng.random_range(0..=way.bytes));
        self.transmit(id, Packet::Reset);
    }

    /// Resets all connections between a machine and the other members, at both ends.
    pub(crate) fn reset_links(&mut self, host: usize) {
        let routes = self.links.keys().filter(|(from, to)| *from == host || *to == host);
        for id in Vec::from_iter(routes.filter_map(|(from, to)| self.link(*from, *to))) {
            self.reset(id);
            self.reset(id.other_end());
        }
    }
}
