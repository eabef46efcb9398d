//! Delays closing a socket until the client has received its last replies (a "lingering close").
//!
//! If a socket is closed while it has unread input, or if more input arrives afterwards, the kernel resets the
//! connection and discards the output that it has not delivered yet. A client that is still sending could thus lose
//! replies, including the error that explains the disconnect.
//!
//! So the server shuts down only the sending direction, and keeps reading and discarding input. It closes the socket
//! when all output has been acknowledged, when the client closes its side, or after [`TIMEOUT`].

use std::collections::VecDeque;
use std::io::{ErrorKind, Read};
use std::time::{Duration, Instant};

use crate::server::process::stream::Stream;
use crate::server::process::system;
use crate::server::session::Shared;

/// How long a connection lingers at most.
const TIMEOUT: Duration = Duration::from_secs(60);
/// If the server has refused a request as too long, the client will not read the error until it has sent the rest of
/// that request. Such a connection therefore lingers until the client has sent nothing for this long.
const SENDING_PAUSE: Duration = Duration::from_secs(1);
/// Lingering connections must be checked periodically, because no event reports that output has been delivered. To
/// limit the CPU time for that, the time between two checks grows with the number of connections: it is this interval
/// for every [`CONNECTIONS_PER_INTERVAL`] connections, rounded up. For example, 250 connections are checked every 30
/// ms.
const CHECK_INTERVAL: Duration = Duration::from_millis(10);
const CONNECTIONS_PER_INTERVAL: usize = 100;
/// The maximum number of reads from one connection per check.
const MAX_READS: usize = 32;
const READ_BYTES: usize = 64 << 10;
/// The number of connections that may linger even when `--max-clients` is reached.
const EXTRA_CONNECTIONS: usize = 16;

/// A connection whose session has ended, but whose socket is still open.
#[derive(Debug)]
struct Closed {
    stream: Stream,
    since: Instant,
    /// When the client last sent input. `None` unless the client may be in the middle of a request (see
    /// [`SENDING_PAUSE`]).
    sending_at: Option<Instant>,
}

/// The connections that are lingering.
#[derive(Debug, Default)]
pub(super) struct Lingering {
    /// The oldest first.
    streams: VecDeque<Closed>,
    /// When the next check is due. `None` if there is nothing to check.
    due_at: Option<Instant>,
}

impl Lingering {
    /// Closes a connection whose output has all been written to the socket. The connection lingers first, if necessary.
    /// `may_be_sending` means that the client may be in the middle of a request.
    pub(super) fn add(&mut self, mut stream: Stream, may_be_sending: bool) {
        stream.end_output();
        let mut closed = Closed { stream, since: system::now(), sending_at: may_be_sending.then(system::now) };
        if must_stay(&mut closed) {
            self.streams.push_back(closed);
            self.due_at.get_or_insert_with(|| system::now() + CHECK_INTERVAL);
        }
    }

    /// Keeps lingering connections from using up the file descriptors. As many may linger as `--max-clients` still has
    /// room for, plus [`EXTRA_CONNECTIONS`]. Closes the oldest connections beyond that number.
    pub(super) fn limit(&mut self, shared: &Shared) {
        let unused = shared.settings.max_clients.saturating_sub(shared.connections.count());
        self.streams.drain(..self.streams.len().saturating_sub(unused + EXTRA_CONNECTIONS));
    }

    /// The time until [`advance`](Self::advance) has something to do. `None` if no connection lingers.
    pub(super) fn pause(&self) -> Option<Duration> {
        self.due_at.map(|at| at.saturating_duration_since(system::now()))
    }

    /// If a check is due, discards input and closes the connections that no longer need to linger.
    pub(super) fn advance(&mut self) {
        if self.pause() == Some(Duration::ZERO) {
            self.streams.retain_mut(|closed| must_stay(closed) && system::now() - closed.since < TIMEOUT);
            let intervals = u32::try_from(self.streams.len().div_ceil(CONNECTIONS_PER_INTERVAL)).unwrap_or(u32::MAX);
            self.due_at = (intervals > 0).then(|| system::now() + CHECK_INTERVAL * intervals);
        }
    }
}

/// Discards the pending input, and returns whether the connection must keep lingering. Lingering ends when the client
/// closes its side. It also ends when TCP has acknowledged all output, unless the client is still sending a refused
/// request.
fn must_stay(Closed { stream, sending_at, .. }: &mut Closed) -> bool {
    let (socket, mut discarded) = (stream.socket(), [0; READ_BYTES]);
    for _ in 0..MAX_READS {
        match socket.read(&mut discarded) {
            Ok(1..) => *sending_at = sending_at.map(|_| system::now()),
            // The FIN that ends the output counts as one undelivered byte, so only a count above 1 means that data is
            // left.
            Err(error) if error.kind() == ErrorKind::WouldBlock => {
                return system::undelivered_bytes(&*socket) > 1
                    || sending_at.is_some_and(|at| system::now() - at < SENDING_PAUSE);
            }
            Ok(0) | Err(_) => return false,
        }
    }
    true
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::server::process::system::TcpStream;
    use std::io::Write;

    /// Whether a connection whose `output` is undelivered still lingers `ms` after it was closed.
    fn lingers(output: &str, may_be_sending: bool, ms: u64) -> bool {
        let ((_client, mut socket), mut lingering) = (TcpStream::pair(), Lingering::default());
        socket.write_all(output.as_bytes()).expect("there is room");
        lingering.add(Stream::Plain(socket), may_be_sending);
        let then = system::now() - Duration::from_millis(ms);
        for closed in &mut lingering.streams {
            (closed.since, closed.sending_at) = (then, closed.sending_at.and(Some(then)));
        }
        lingering.due_at = lingering.due_at.and(Some(then));
        lingering.advance();
        assert_eq!(lingering.pause().is_none(), lingering.streams.is_empty());
        !lingering.streams.is_empty()
    }

    #[test]
    fn a_connection_stays_a_minute_for_its_output_and_a_second_for_the_rest_of_a_request() {
        for (output, may_be_sending, ms, expected) in [
            ("", false, 0, false),
            ("+", false, 59_999, true),
            ("+", false, 60_000, false),
            ("", true, 999, true),
            ("", true, 1_000, false),
        ] {
            // Each thread has its own simulated network, with one pair.
            let found = std::thread::spawn(move || lingers(output, may_be_sending, ms)).join();
            assert_eq!(found.ok(), Some(expected), "{output:?} after {ms} ms");
        }
    }
}
