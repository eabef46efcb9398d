//! The replica's socket. It handles a full send buffer, and detects that the simulator has ended.

use std::collections::VecDeque;
use std::io::{self, ErrorKind};
use std::net::{Ipv4Addr, SocketAddr};
use std::time::{Duration, Instant};

use log::{debug, warn};
use mio::net::UdpSocket;
use mio::{Events, Interest, Registry, Token};

use super::MAX_DATAGRAM_BYTES;

/// How many bytes of answers to clients may be queued while the socket's buffer is full. Further answers are dropped.
const MAX_UNSENT_BYTES: usize = 16 << 20;

/// The replica exits once the simulator's port has been closed for this long.
const GONE_AFTER: Duration = Duration::from_secs(1);

/// Two "connection refused" errors count as the same outage of the simulator if they are at most this far apart.
///
/// Keep this well above the longest election timeout, 6 s by default. Only a send can cause the error, and a follower
/// that hears from no leader may send nothing for that long.
const MAX_REFUSAL_GAP: Duration = Duration::from_secs(60);

/// A socket connected to the simulator's port. It exchanges datagrams only with the simulator.
pub(super) struct Mailbox {
    socket: UdpSocket,
    received: Vec<u8>,
    /// Whether the socket may have datagrams. mio reports only that the socket has become readable (edge-triggered), so
    /// this stays `true` until `recv` finds none. The flag saves a `recv` call when only a timer wakes the loop.
    readable: bool,
    /// Answers that are waiting for room in the socket's buffer, in order.
    unsent: VecDeque<Vec<u8>>,
    unsent_bytes: usize,
    /// The times of the first and the latest "connection refused" error since the last received datagram, if any.
    refused: Option<(Instant, Instant)>,
    gone: bool,
}

/// The policy for a datagram that does not fit into the socket's buffer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WhenFull {
    /// Drop the datagram. The protocol sends lost messages again.
    Discard,
    /// Keep the datagram until the buffer has room.
    Queue,
}

const SOCKET: Token = Token(0);

impl Mailbox {
    pub(super) fn open(port: u16, registry: &Registry) -> io::Result<Mailbox> {
        let mut socket = UdpSocket::bind(SocketAddr::from((Ipv4Addr::LOCALHOST, 0)))?;
        socket.connect(SocketAddr::from((Ipv4Addr::LOCALHOST, port)))?;
        registry.register(&mut socket, SOCKET, Interest::READABLE)?;
        Ok(Mailbox {
            socket,
            received: vec![0; MAX_DATAGRAM_BYTES + 1],
            readable: true,
            unsent: VecDeque::new(),
            unsent_bytes: 0,
            refused: None,
            gone: false,
        })
    }

    /// Whether the simulator process seems to have exited, because its UDP port keeps refusing datagrams.
    pub(super) fn is_simulator_gone(&self) -> bool {
        self.gone
    }

    /// Whether a datagram has found the port closed since the last one was received.
    pub(super) fn was_refused(&mut self) -> bool {
        if matches!(self.socket.take_error(), Ok(Some(error)) if error.kind() == ErrorKind::ConnectionRefused) {
            self.note_refusal();
        }
        self.refused.is_some()
    }

    /// Marks the socket as possibly readable if the poll has returned any event.
    pub(super) fn note_events(&mut self, events: &Events) {
        self.readable |= !events.is_empty();
    }

    /// Whether there may be more datagrams to receive.
    pub(super) fn may_have_more(&self) -> bool {
        self.readable
    }

    /// Whether answers are waiting for room in the socket's buffer.
    pub(super) fn has_unsent(&self) -> bool {
        !self.unsent.is_empty()
    }

    /// The next datagram, if there is one.
    pub(super) fn receive(&mut self) -> Option<&[u8]> {
        while self.readable {
            match self.socket.recv(&mut self.received) {
                Ok(length) => {
                    self.refused = None;
                    return Some(&self.received[..length]);
                }
                Err(error) => match error.kind() {
                    ErrorKind::WouldBlock => self.readable = false,
                    ErrorKind::Interrupted => {}
                    ErrorKind::ConnectionRefused => self.note_refusal(),
                    _ => {
                        warn!("receiving failed: {error}");
                        self.readable = false;
                    }
                },
            }
        }
        None
    }

    /// Sends a datagram. If the socket's buffer is full, `when_full` decides whether the datagram is queued or dropped.
    pub(super) fn send(&mut self, datagram: &[u8], when_full: WhenFull, registry: &Registry) {
        if !self.unsent.is_empty() && when_full == WhenFull::Queue {
            return self.enqueue(datagram);
        }
        if !self.try_send(datagram) && when_full == WhenFull::Queue {
            self.enqueue(datagram);
            self.set_interest(Interest::READABLE | Interest::WRITABLE, registry);
        }
    }

    /// Sends queued answers until none is left or the socket's buffer is full again.
    pub(super) fn send_unsent(&mut self, registry: &Registry) {
        if self.unsent.is_empty() {
            return;
        }
        while let Some(datagram) = self.unsent.pop_front() {
            if !self.try_send(&datagram) {
                self.unsent.push_front(datagram);
                return;
            }
            self.unsent_bytes -= datagram.len();
        }
        self.set_interest(Interest::READABLE, registry);
    }

    fn enqueue(&mut self, datagram: &[u8]) {
        let bytes = self.unsent_bytes + datagram.len();
        if bytes > MAX_UNSENT_BYTES {
            let count = self.unsent.len();
            return warn!("the socket's buffer is full and {count} answers are queued: dropping one");
        }
        self.unsent_bytes = bytes;
        self.unsent.push_back(datagram.to_vec());
    }

    /// Tries to send a datagram. Returns `false` if the socket's buffer is full, so the caller may retry later. On any
    /// other failure, drops the datagram and returns `true`.
    fn try_send(&mut self, datagram: &[u8]) -> bool {
        // Try twice: `send` can report "connection refused" for an earlier datagram, and then does not send this one.
        for _ in 0..2 {
            match self.socket.send(datagram) {
                Ok(_) => return true,
                Err(error) => match error.kind() {
                    ErrorKind::WouldBlock => {
                        debug!("the socket's buffer is full");
                        return false;
                    }
                    ErrorKind::Interrupted => {}
                    ErrorKind::ConnectionRefused => self.note_refusal(),
                    _ => {
                        warn!("sending {} bytes failed: {error}", datagram.len());
                        return true;
                    }
                },
            }
        }
        true
    }

    fn note_refusal(&mut self) {
        let now = Instant::now();
        let (first, _) =
            self.refused.filter(|(_, latest)| now.duration_since(*latest) < MAX_REFUSAL_GAP).unwrap_or((now, now));
        self.refused = Some((first, now));
        self.gone = now.duration_since(first) >= GONE_AFTER;
    }

    fn set_interest(&mut self, interest: Interest, registry: &Registry) {
        if let Err(error) = registry.reregister(&mut self.socket, SOCKET, interest) {
            warn!("cannot poll the socket: {error}");
        }
    }
}
