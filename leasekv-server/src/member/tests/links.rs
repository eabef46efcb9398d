//! What a server does with its connections to other members, on the simulated network. This follows `server::links`
//! and `server::event_loop`, which need real sockets. It uses their timeouts, and their state machines without I/O.

use std::collections::BTreeMap;
use std::time::Duration;

use super::cluster::{Cluster, id};
use super::coverage::Case;
use super::network::{Input, Socket};
use crate::member::peers::LinkState as Contact;
use crate::member::peers::handshake::{Handshake, StatusUpdate};
use crate::member::{Batch, Member, forwarding};
use crate::server::process::links::{
    CONNECT_TIMEOUT, HANDSHAKE_TIMEOUT, MAX_BACKOFF, MIN_BACKOFF, PATIENT_TIMEOUT, REFUSED_BACKOFF, STABLE_AFTER,
    STALE_AFTER,
};
use crate::server::process::liveness::{Incoming, Outgoing};
use leasekv::consensus::{Body, Envelope, Index, Time};
use leasekv::id::Id;

/// The size of a frame, apart from entries and snapshot data.
const FRAME_BYTES: usize = 30;

/// The connections of one process.
#[derive(Default)]
pub(super) struct Links {
    /// The links that it opens, by peer.
    outgoing: BTreeMap<usize, Link>,
    /// The connections whose handshake it has accepted, each with the time of that.
    accepted: BTreeMap<Socket, (Incoming, Time)>,
}

struct Link {
    state: State,
    backoff: Duration,
    patient_until: Time,
}

#[derive(Clone, Copy)]
enum State {
    Broken(Time),
    Opening(Socket, Attempt),
    Open(Socket, Outgoing, Time),
}

#[derive(Clone, Copy)]
struct Attempt {
    since: Time,
    is_connected: bool,
    is_patient: bool,
}

#[derive(Clone, Copy, Debug)]
enum Problem {
    Unreachable,
    Silent,
    Refused,
}

/// The bytes of the entries that were sent to a member.
#[derive(Debug, Default)]
pub(super) struct Traffic {
    highest: Index,
    pub(super) new_bytes: usize,
    pub(super) repeated_bytes: usize,
}

impl Link {
    fn socket(&self) -> Option<Socket> {
        match self.state {
            State::Broken(_) => None,
            State::Opening(socket, _) | State::Open(socket, ..) => Some(socket),
        }
    }

    fn deadline(&self) -> Time {
        match self.state {
            State::Broken(until) => until,
            State::Opening(_, attempt) if attempt.is_patient => attempt.since + PATIENT_TIMEOUT,
            State::Opening(_, attempt) if attempt.is_connected => attempt.since + HANDSHAKE_TIMEOUT,
            State::Opening(_, attempt) => attempt.since + CONNECT_TIMEOUT,
            State::Open(_, liveness, _) => liveness.deadline(),
        }
    }
}

impl Links {
    /// The members to which the process opens links.
    pub(super) fn peers(&self) -> impl Iterator<Item = usize> {
        self.outgoing.keys().copied()
    }

    /// The socket of the link to a peer, unless the link is broken.
    pub(super) fn socket(&self, peer: usize) -> Option<Socket> {
        self.outgoing.get(&peer)?.socket()
    }

    pub(super) fn has_accepted(&self, socket: Socket) -> bool {
        self.accepted.contains_key(&socket)
    }

    fn open_socket(&self, peer: usize) -> Option<Socket> {
        match self.outgoing.get(&peer)?.state {
            State::Open(socket, ..) => Some(socket),
            _ => None,
        }
    }
}

impl Cluster {
    fn link(&mut self, from: usize, to: usize) -> &mut Link {
        let link = self.nodes[from].links.outgoing.get_mut(&to);
        link.expect("the member has this link")
    }

    /// Resets all connections between a member and the others, at both ends.
    pub(super) fn break_connections(&mut self, index: usize) {
        for socket in self.sockets(index) {
            self.reset(socket);
            self.reset(socket.other_end());
        }
    }

    /// Closes the sockets of a process that ends.
    pub(super) fn drop_connections(&mut self, index: usize) {
        self.network.discard_input(index);
        for socket in self.sockets(index) {
            self.reset(socket.other_end());
        }
    }

    /// A machine's ends of all connections from and to it.
    fn sockets(&self, index: usize) -> Vec<Socket> {
        let links = &self.nodes[index].links;
        let opened = links.outgoing.values().filter_map(Link::socket);
        let theirs = self.nodes.iter().filter_map(|it| it.links.socket(index));
        let unaccepted = theirs.map(Socket::other_end).filter(|it| !links.has_accepted(*it));
        let accepted = links.accepted.keys().copied();
        opened.chain(accepted).chain(unaccepted).collect()
    }

    /// Sends the output of a member's step on those of its links that are open.
    pub(super) fn send(&mut self, index: usize, status: Option<StatusUpdate>, messages: Vec<Envelope<Batch>>) {
        for to in 0..self.nodes.len() {
            if let Some(status) = status
                && let Some(socket) = self.nodes[index].links.open_socket(to)
            {
                self.transmit(socket.other_end(), Input::Status(status), FRAME_BYTES);
            }
        }
        for Envelope { to, message } in messages {
            let node = &self.nodes[index];
            let socket = node.links.open_socket(usize::from(to.0));
            let Some(socket) = socket.filter(|_| node.peers.is_reachable(to)) else {
                continue;
            };
            let mut bytes = FRAME_BYTES;
            match &message.body {
                Body::Snapshot(part) => {
                    self.snapshot_bytes += part.items.len();
                    bytes += part.items.len();
                }
                Body::Append(append) => {
                    let traffic = self.traffic.entry(socket.peer).or_default();
                    for (index, entry) in (append.previous.index.0 + 1..).zip(&append.entries) {
                        bytes += entry.size_bound();
                        match Index(index) > traffic.highest {
                            true => traffic.new_bytes += entry.size_bound(),
                            false => traffic.repeated_bytes += entry.size_bound(),
                        }
                        traffic.highest = traffic.highest.max(Index(index));
                    }
                }
                _ => {}
            }
            self.transmit(socket.other_end(), Input::Message(message), bytes);
        }
    }

    /// Like [`send`](Self::send), for the messages about forwarded requests.
    pub(super) fn send_forwarded(&mut self, index: usize, messages: Vec<(Id, forwarding::Message)>) {
        for (to, message) in messages {
            let node = &self.nodes[index];
            if let Some(socket) = node.links.open_socket(usize::from(to.0)).filter(|_| node.peers.is_reachable(to)) {
                let bytes = postcard::to_extend(&message, Vec::new()).expect("it can be encoded").len();
                self.transmit(socket.other_end(), Input::Forwarded(message), 4 + bytes);
            }
        }
    }

    /// Adds and removes links as a member's peers change.
    pub(super) fn update_links(&mut self, index: usize) {
        for peer in 0..self.nodes.len() {
            let node = &mut self.nodes[index];
            if node.peers.knows(id(peer)) {
                let has_address = |it: &Member| it.address(id(peer)).is_some();
                if !node.links.outgoing.contains_key(&peer) && node.member.as_ref().is_some_and(has_address) {
                    let link =
                        Link { state: State::Broken(Time::ZERO), backoff: MIN_BACKOFF, patient_until: Time::ZERO };
                    node.links.outgoing.insert(peer, link);
                }
            } else if let Some(link) = node.links.outgoing.remove(&peer) {
                link.socket().into_iter().for_each(|it| self.close(it));
                self.disconnect(index, |socket, _| socket.peer == peer);
            }
        }
    }

    /// Opens links, sends pings, and gives up dead connections. Returns when to do so again.
    pub(super) fn advance_links(&mut self, index: usize) -> Time {
        let node = &self.nodes[index];
        if !node.may_send {
            return Time::NEVER;
        }
        let now = node.now(self.now);
        let due = (node.links.outgoing.iter()).filter(|(_, link)| link.deadline() <= now);
        for to in Vec::from_iter(due.map(|(to, _)| *to)) {
            match &mut self.link(index, to).state {
                State::Broken(_) => self.open(index, to),
                State::Opening(_, attempt) if attempt.is_connected => self.close_and_retry(index, to, Problem::Silent),
                State::Opening(..) => self.close_and_retry(index, to, Problem::Unreachable),
                State::Open(_, liveness, _) if liveness.dead_at() <= now => {
                    self.close_and_retry(index, to, Problem::Silent)
                }
                State::Open(socket, liveness, _) => {
                    let socket = socket.other_end();
                    assert!(liveness.take_due_ping(now));
                    liveness.note_ping_sent(now);
                    self.transmit(socket, Input::Ping, 4);
                }
            }
        }
        let accepted = self.nodes[index].links.accepted.iter();
        let dead = accepted.filter(|(_, (liveness, since))| liveness.is_dead(*since, now, true));
        for socket in Vec::from_iter(dead.map(|(socket, _)| *socket)) {
            self.reset(socket.other_end());
            self.lose_accepted(socket);
        }
        let links = self.nodes[index].links.outgoing.values();
        links.map(Link::deadline).fold(Time::NEVER, Time::min)
    }

    fn open(&mut self, from: usize, to: usize) {
        let socket = Socket { connection: self.next_number(), machine: from, peer: to };
        let now = self.nodes[from].now(self.now);
        let link = self.link(from, to);
        let attempt = Attempt { since: now, is_connected: false, is_patient: now < link.patient_until };
        link.state = State::Opening(socket, attempt);
        if !self.nodes[to].may_send {
            return self.transmit(socket, Input::End, 0);
        }
        self.transmit(socket, Input::Established, 0);
        if let Some(delay) = self.handshake_delays.remove(&(from, to)) {
            self.network.hold(socket.other_end(), self.now + delay);
        }
        let handshake = Input::Handshake(self.nodes[from].peers.handshake());
        self.transmit(socket.other_end(), handshake, 3 * FRAME_BYTES);
    }

    /// Closes a socket in the orderly way: what it has sent still arrives.
    fn close(&mut self, socket: Socket) {
        self.transmit(socket.other_end(), Input::End, 0);
    }

    fn close_and_retry(&mut self, from: usize, to: usize, problem: Problem) {
        let now = self.nodes[from].now(self.now);
        let is_temporary = self.nodes[from].peers.take_temporary_refusal(id(to));
        let link = self.link(from, to);
        let state = link.state;
        let (began, is_stable) = match state {
            State::Opening(_, attempt) => (attempt.since, false),
            State::Open(_, _, since) => (now, now.since(since) >= STABLE_AFTER),
            State::Broken(_) => (now, false),
        };
        let (contact, retry_at) = match problem {
            Problem::Unreachable if is_stable => (Contact::Connecting, now),
            Problem::Unreachable => (Contact::Unreachable, began + link.backoff),
            Problem::Silent => (Contact::Unaccepted, began + link.backoff),
            Problem::Refused if is_temporary => (Contact::Unaccepted, now + link.backoff),
            Problem::Refused => (Contact::Unaccepted, now + REFUSED_BACKOFF),
        };
        link.state = State::Broken(retry_at);
        link.backoff = MAX_BACKOFF.min(link.backoff * 2);
        self.nodes[from].peers.note_link(id(to), contact);
        match (state, problem) {
            (State::Opening(socket, _), _) => self.close(socket),
            (State::Open(socket, ..), Problem::Silent) => self.reset(socket.other_end()),
            _ => {}
        }
        if matches!(state, State::Open(..)) {
            self.log(|| format!("{from} loses its link to {to}: {problem:?}"));
        }
        self.with_member(from, |_, _| {});
    }

    /// Closes the accepted connections that `is_meant` selects, without reporting their members as failed.
    fn disconnect(&mut self, index: usize, is_meant: impl Fn(Socket, &Incoming) -> bool) {
        let accepted = &mut self.nodes[index].links.accepted;
        let old = accepted.extract_if(.., |socket, (liveness, _)| is_meant(*socket, liveness));
        for (socket, _) in Vec::from_iter(old) {
            self.close(socket);
        }
    }

    /// Handles the end of an accepted connection.
    fn lose_accepted(&mut self, socket: Socket) {
        let (node, peer) = (&mut self.nodes[socket.machine], id(socket.peer));
        let (liveness, _) = node.links.accepted.remove(&socket).expect("it is open");
        if !node.links.accepted.keys().any(|it| it.peer == socket.peer) {
            node.peers.note_disconnected(peer);
        }
        self.with_member(socket.machine, |member, now| {
            if liveness.is_in_use() {
                member.note_peer_disconnected(now, peer);
            }
        });
    }

    /// Handles what has arrived at a socket.
    pub(super) fn receive(&mut self, socket: Socket, input: Input) {
        let node = &self.nodes[socket.machine];
        match input {
            _ if node.links.socket(socket.peer) == Some(socket) => self.receive_on_link(socket, input),
            _ if node.links.has_accepted(socket) => self.receive_frame(socket, input),
            Input::Handshake(handshake) if node.may_send => self.greet(socket, &handshake),
            Input::End | Input::Part => {}
            // The socket is closed, so the machine answers with a reset.
            _ => self.close(socket),
        }
    }

    fn receive_on_link(&mut self, socket: Socket, input: Input) {
        let (from, to) = (socket.machine, socket.peer);
        let node = &mut self.nodes[from];
        let now = node.now(self.now);
        let link = node.links.outgoing.get_mut(&to).expect("it has a socket");
        match (input, &mut link.state) {
            (Input::Established, State::Opening(_, attempt)) => {
                attempt.is_connected = true;
                node.peers.note_link(id(to), Contact::Unaccepted);
                self.with_member(from, |_, _| {});
            }
            (Input::Answer(answer), _) => {
                if node.peers.receive_response(id(to), Some(&answer)).is_err() {
                    return self.close_and_retry(from, to, Problem::Refused);
                }
                node.peers.note_link(id(to), Contact::Open);
                node.peers.note_reached_address(id(to), &id(to).to_string());
                link.backoff = MIN_BACKOFF;
                link.state = State::Open(socket, Outgoing::new(true, now), now);
                self.log(|| format!("{from} is linked to {to}"));
                self.with_member(from, |member, _| member.note_link_opened(id(to)));
            }
            (Input::Acknowledgement, State::Open(_, liveness, _)) => liveness.note_answer(now),
            (Input::End, _) => self.close_and_retry(from, to, Problem::Unreachable),
            _ => {}
        }
    }

    fn greet(&mut self, socket: Socket, handshake: &Handshake) {
        let (index, from) = (socket.machine, socket.peer);
        let node = &mut self.nodes[index];
        let now = node.now(self.now);
        if !node.peers.may_be_member(id(from), Some(handshake)) {
            return self.close(socket);
        }
        if (node.links.accepted.keys()).any(|it| it.peer == from && *it > socket) {
            self.coverage.count(Case::OvertakenHandshake);
        }
        let answer = node.peers.receive_handshake(id(from), Some(handshake));
        let answer = answer.expect("a handshake is answered");
        let refusal = answer.refusal;
        self.transmit(socket.other_end(), Input::Answer(answer), FRAME_BYTES);
        self.with_member(index, |_, _| {});
        if let Some(refusal) = refusal {
            self.log(|| format!("{index} refuses {from}: {refusal:?}"));
            return self.close(socket);
        }
        let links = &mut self.nodes[index].links;
        links.accepted.insert(socket, (Incoming::default(), now));
        let Some(link) = links.outgoing.get_mut(&from) else {
            return;
        };
        link.backoff = MIN_BACKOFF;
        link.patient_until = now + PATIENT_TIMEOUT;
        match link.state {
            State::Broken(until) => link.state = State::Broken(now.min(until)),
            State::Opening(stale, attempt) if !attempt.is_patient && now.since(attempt.since) >= STALE_AFTER => {
                link.state = State::Broken(now);
                self.close(stale);
            }
            _ => {}
        }
    }

    fn receive_frame(&mut self, socket: Socket, input: Input) {
        let (index, from) = (socket.machine, id(socket.peer));
        if matches!(input, Input::End) {
            return self.lose_accepted(socket);
        }
        if !self.nodes[index].peers.knows(from) {
            self.close(socket);
            return self.lose_accepted(socket);
        }
        if !self.nodes[index].links.accepted[&socket].0.is_in_use() {
            self.disconnect(index, |other, liveness| {
                other.peer == socket.peer && (liveness.is_in_use() || other < socket)
            });
        }
        let node = &mut self.nodes[index];
        let now = node.now(self.now);
        let (liveness, _) = node.links.accepted.get_mut(&socket).expect("it is open");
        let is_acknowledged = liveness.note_bytes(now, matches!(input, Input::Ping));
        match input {
            Input::Status(status) => {
                node.peers.receive_status(now, from, status);
                self.with_member(index, |_, _| {});
            }
            Input::Message(message) if node.peers.takes_part(now) => {
                self.with_member(index, |member, now| member.receive(now, from, message));
            }
            Input::Forwarded(message) => {
                self.with_member(index, |member, now| member.receive_forwarded(now, from, message));
            }
            Input::Part => self.with_member(index, |member, now| member.note_receiving(now, from)),
            _ => {}
        }
        if is_acknowledged {
            self.transmit(socket.other_end(), Input::Acknowledgement, 1);
        }
    }
}
