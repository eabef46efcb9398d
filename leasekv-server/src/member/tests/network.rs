//! TCP between the machines. A connection delivers in order, and loses nothing while it lives. It can be slow, be held
//! up, stall for good, or be reset.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use rand::RngExt;

use super::cluster::Cluster;
use super::event::Event;
use crate::member::peers::handshake::{Handshake, HandshakeResponse, StatusUpdate};
use crate::member::{Batch, forwarding};
use leasekv::consensus::Message;

/// TCP's first timeout for a retransmission. It doubles with each failure.
const MIN_RETRANSMISSION: Duration = Duration::from_millis(200);
/// How often in a second a part of a long message arrives on a slow connection.
const PARTS_A_SECOND: usize = 50;

/// One end of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Socket {
    pub(super) connection: u64,
    pub(super) machine: usize,
    pub(super) peer: usize,
}

impl Socket {
    pub(super) fn other_end(self) -> Socket {
        Socket { machine: self.peer, peer: self.machine, ..self }
    }
}

/// What a socket receives.
pub(super) enum Input {
    /// The other machine has taken the connection.
    Established,
    Handshake(Handshake),
    Answer(HandshakeResponse),
    Status(StatusUpdate),
    Message(Message<Batch>),
    Forwarded(forwarding::Message),
    Ping,
    Acknowledgement,
    /// Some bytes of a frame, but not its last ones.
    Part,
    /// The connection was closed, refused or reset.
    End,
}

/// The speed of the way from one machine to another.
#[derive(Clone, Copy, Debug)]
pub(super) struct Speed {
    pub(super) bytes_a_second: usize,
    /// Adds to the usual delay.
    pub(super) latency: Duration,
}

struct InTransit {
    /// The time at which it would arrive if nothing held it up.
    due: Duration,
    bytes_left: usize,
    input: Input,
}

/// One direction of a connection.
#[derive(Default)]
struct Pipe {
    queue: VecDeque<InTransit>,
    /// Nothing arrives before this time. `Duration::MAX` if the connection has stalled.
    held_until: Duration,
    /// The present timeout for a retransmission; zero unless a partition is in the way.
    retransmission: Duration,
    /// The number of the scheduled [`Event::Arrival`], and the bytes that arrive with it.
    next: (u64, usize),
}

#[derive(Default)]
pub(super) struct Network {
    /// The pipes, by the socket to which they lead.
    pipes: BTreeMap<Socket, Pipe>,
    /// The slow ways, by sender and receiver.
    pub(super) speeds: BTreeMap<(usize, usize), Speed>,
    /// Whether a partition holds messages up, as with TCP. Otherwise it loses them and leaves the connection intact,
    /// as a full send buffer does.
    retransmits: bool,
}

impl Network {
    pub(super) fn new(retransmits: bool) -> Network {
        Network { retransmits, ..Network::default() }
    }

    /// Lets nothing arrive at `socket` before `until`.
    pub(super) fn hold(&mut self, socket: Socket, until: Duration) {
        let pipe = self.pipes.entry(socket).or_default();
        pipe.held_until = pipe.held_until.max(until);
    }

    pub(super) fn is_held(&self, socket: Socket, now: Duration) -> bool {
        (self.pipes.get(&socket)).is_some_and(|pipe| pipe.held_until > now)
    }

    /// Whether the end of its connection is on its way to `socket`.
    pub(super) fn is_ending(&self, socket: Socket) -> bool {
        let pipe = self.pipes.get(&socket);
        pipe.is_some_and(|pipe| pipe.queue.iter().any(|it| matches!(it.input, Input::End)))
    }

    /// Whether a handshake is still going to arrive.
    pub(super) fn has_handshakes(&self) -> bool {
        let live = (self.pipes.values()).filter(|pipe| pipe.held_until < Duration::MAX);
        live.flat_map(|pipe| &pipe.queue).any(|it| matches!(it.input, Input::Handshake(_)))
    }

    /// Drops everything that is on its way to a machine.
    pub(super) fn discard_input(&mut self, machine: usize) {
        for (socket, pipe) in &mut self.pipes {
            if socket.machine == machine {
                pipe.queue.clear();
            }
        }
    }

    /// Makes the ways between all of `machines` equally slow.
    pub(super) fn limit_bandwidth(&mut self, machines: usize, bytes_a_second: usize) {
        let speed = Speed { bytes_a_second, latency: Duration::ZERO };
        for from in 0..machines {
            (self.speeds).extend((0..machines).map(|to| ((from, to), speed)));
        }
    }
}

impl Cluster {
    /// Sends `input`, which takes `bytes`, towards `socket`.
    pub(super) fn transmit(&mut self, socket: Socket, input: Input, bytes: usize) {
        let speed = self.network.speeds.get(&(socket.peer, socket.machine));
        let latency = speed.map_or(Duration::ZERO, |it| it.latency);
        let due = self.now + latency + self.network_delay();
        let queue = &mut self.network.pipes.entry(socket).or_default().queue;
        queue.push_back(InTransit { due, bytes_left: bytes, input });
        if queue.len() == 1 {
            self.schedule_arrival(socket);
        }
    }

    /// Resets a connection at the end `socket`, which still gets a random prefix of what is on its way. The other end
    /// finds out when it next sends something.
    pub(super) fn reset(&mut self, socket: Socket) {
        if let Some(pipe) = self.network.pipes.get_mut(&socket) {
            let kept = self.rng.random_range(0..=pipe.queue.len());
            pipe.queue.truncate(kept);
        }
        self.transmit(socket, Input::End, 0);
    }

    fn schedule_arrival(&mut self, socket: Socket) {
        let number = self.next_number();
        let Network { pipes, speeds, .. } = &mut self.network;
        let pipe = pipes.get_mut(&socket).expect("it was used");
        let Some(first) = pipe.queue.front() else {
            return;
        };
        let (bytes, takes) = match speeds.get(&(socket.peer, socket.machine)) {
            Some(speed) => {
                let bytes = first.bytes_left.min(speed.bytes_a_second / PARTS_A_SECOND);
                let seconds = bytes as f64 / speed.bytes_a_second as f64;
                (bytes, Duration::from_secs_f64(seconds))
            }
            None => (first.bytes_left, Duration::ZERO),
        };
        pipe.next = (number, bytes);
        if pipe.held_until < Duration::MAX {
            let wait = first.due.max(pipe.held_until).saturating_sub(self.now);
            self.schedule(wait + takes, Event::Arrival { socket, number });
        }
    }

    /// Handles an [`Event::Arrival`]. Returns what the socket receives, if anything.
    pub(super) fn take_arrival(&mut self, socket: Socket, number: u64) -> Option<Input> {
        let is_cut = self.sides[socket.machine] != self.sides[socket.peer];
        let loses = is_cut && !self.network.retransmits;
        let pipe = self.network.pipes.get_mut(&socket)?;
        let first = pipe.queue.front_mut().filter(|_| pipe.next.0 == number)?;
        let input = match first.input {
            _ if pipe.held_until > self.now => None,
            Input::Message(_) | Input::Forwarded(_) | Input::Status(_) if loses => {
                pipe.queue.pop_front();
                None
            }
            Input::End if loses => pipe.queue.pop_front().map(|it| it.input),
            _ if is_cut => {
                pipe.retransmission = MIN_RETRANSMISSION.max(2 * pipe.retransmission);
                pipe.held_until = self.now + pipe.retransmission;
                None
            }
            _ => {
                pipe.retransmission = Duration::ZERO;
                first.bytes_left -= pipe.next.1;
                match first.bytes_left {
                    0 => pipe.queue.pop_front().map(|it| it.input),
                    _ => Some(Input::Part),
                }
            }
        };
        self.schedule_arrival(socket);
        input
    }
}
