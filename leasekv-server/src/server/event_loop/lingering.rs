//! Keeps closed connections open until their last replies have arrived.
//!
//! The system resets a closed socket that has unread input or gets more, and then discards what it has not delivered.

use std::collections::VecDeque;
use std::io::{ErrorKind, Read};
use std::time::{Duration, Instant};

use crate::server::process::stream::Stream;
use crate::server::process::system;
use crate::server::session::Shared;

/// How long a connection lingers at most.
const TIMEOUT: Duration = Duration::from_secs(60);
/// A client whose request was refused in the middle reads the error only when it has sent the rest. It may pause this long.
const SENDING_PAUSE: Duration = Duration::from_secs(1);
/// The time between two looks at the connections, for each [`PER_INTERVAL`] of them. No event tells of a delivery.
const INTERVAL: Duration = Duration::from_millis(10);
const PER_INTERVAL: usize = 100;
/// The most reads from a connection in one look.
const READS: usize = 32;
const READ_BYTES: usize = 64 << 10;
/// The number of closed connections that may linger while all places for clients are taken.
const SPARE: usize = 16;

#[derive(Debug)]
struct Closed {
    stream: Stream,
    since: Instant,
    /// The time of the last input, if the client may be in the middle of a request.
    sending_at: Option<Instant>,
}

#[derive(Debug, Default)]
pub(super) struct Lingering {
    /// The oldest first.
    streams: VecDeque<Closed>,
    due_at: Option<Instant>,
}

impl Lingering {
    /// Closes a connection whose output the system has taken, now or later.
    pub(super) fn add(&mut self, mut stream: Stream, may_be_sending: bool) {
        stream.end_output();
        let mut closed = Closed { stream, since: system::now(), sending_at: may_be_sending.then(system::now) };
        if must_stay(&mut closed) {
            self.streams.push_back(closed);
            self.due_at.get_or_insert_with(|| system::now() + INTERVAL);
        }
    }

    /// Closes the oldest connections, so that the rest use little more than the file descriptors that clients leave unused.
    pub(super) fn limit(&mut self, shared: &Shared) {
        let unused = shared.settings.max_clients.saturating_sub(shared.connections.count());
        self.streams.drain(..self.streams.len().saturating_sub(unused + SPARE));
    }

    /// The time until [`advance`](Self::advance) has something to do. `None` if no connection lingers.
    pub(super) fn pause(&self) -> Option<Duration> {
        self.due_at.map(|at| at.saturating_duration_since(system::now()))
    }

    /// Discards input, and closes the connections that need not stay.
    pub(super) fn advance(&mut self) {
        if self.pause() == Some(Duration::ZERO) {
            self.streams.retain_mut(|it| must_stay(it) && system::now() - it.since < TIMEOUT);
            let intervals = u32::try_from(self.streams.len().div_ceil(PER_INTERVAL)).unwrap_or(u32::MAX);
            self.due_at = (intervals > 0).then(|| system::now() + INTERVAL * intervals);
        }
    }
}

/// Discards input. Returns whether the other side may send more, and has not received all output.
fn must_stay(Closed { stream, sending_at, .. }: &mut Closed) -> bool {
    let (socket, mut discarded) = (stream.socket(), [0; READ_BYTES]);
    for _ in 0..READS {
        match socket.read(&mut discarded) {
            Ok(1..) => *sending_at = sending_at.map(|_| system::now()),
            // The end of the output counts as one byte.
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
