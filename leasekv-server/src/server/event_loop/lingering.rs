//! Keeps closed connections open until their last replies have arrived.
//!
//! The system resets a closed socket that has unread input or gets more, and then discards what it has not delivered.

use std::collections::VecDeque;
use std::io::{ErrorKind, Read};
use std::time::{Duration, Instant};

use crate::server::process::stream::Stream;
use crate::server::process::system;

/// How long a connection lingers at most.
const TIMEOUT: Duration = Duration::from_secs(60);
/// The time between two looks at the connections, for each [`PER_INTERVAL`] of them. No event tells of a delivery.
const INTERVAL: Duration = Duration::from_millis(10);
const PER_INTERVAL: usize = 100;
/// The most reads from a connection in one look.
const READS: usize = 8;

#[derive(Debug, Default)]
pub(super) struct Lingering {
    /// The connections with the times of their closing, the oldest first.
    streams: VecDeque<(Stream, Instant)>,
    due_at: Option<Instant>,
}

impl Lingering {
    /// Closes a connection whose output the system has taken, now or later. `buffer` takes the discarded input.
    pub(super) fn add(&mut self, mut stream: Stream, buffer: &mut [u8]) {
        stream.end_output();
        if must_stay(&mut stream, buffer) {
            self.streams.push_back((stream, system::now()));
            self.due_at.get_or_insert_with(|| system::now() + INTERVAL);
        }
    }

    /// Closes the oldest connections beyond `count`.
    pub(super) fn limit(&mut self, count: usize) {
        self.streams.drain(..self.streams.len().saturating_sub(count));
    }

    /// The time until [`advance`](Self::advance) has something to do. `None` if no connection lingers.
    pub(super) fn pause(&self) -> Option<Duration> {
        self.due_at.map(|at| at.saturating_duration_since(system::now()))
    }

    /// Discards input, and closes the connections that need not stay.
    pub(super) fn advance(&mut self, buffer: &mut [u8]) {
        if self.pause() == Some(Duration::ZERO) {
            self.streams.retain_mut(|(stream, since)| must_stay(stream, buffer) && system::now() - *since < TIMEOUT);
            let intervals = u32::try_from(self.streams.len().div_ceil(PER_INTERVAL)).unwrap_or(u32::MAX);
            self.due_at = (intervals > 0).then(|| system::now() + INTERVAL * intervals);
        }
    }
}

/// What is left of a server that has ended: the connections whose replies are still on their way.
pub(crate) struct Ending {
    pub(super) lingering: Lingering,
    pub(super) deadline: Instant,
    pub(super) buffer: Vec<u8>,
}

impl Ending {
    /// Closes the connections that need not stay. Returns the pause until the next call; `None` if the process may exit.
    pub(crate) fn advance(&mut self) -> Option<Duration> {
        self.lingering.advance(&mut self.buffer);
        self.lingering.pause().filter(|pause| system::now() + *pause < self.deadline)
    }
}

/// Discards input. Returns whether the other side may send more, and has not received all output.
fn must_stay(stream: &mut Stream, buffer: &mut [u8]) -> bool {
    let socket = stream.socket();
    for _ in 0..READS {
        match socket.read(buffer) {
            Ok(1..) => {}
            // The end of the output counts as one byte.
            Err(error) if error.kind() == ErrorKind::WouldBlock => return system::undelivered_bytes(&*socket) > 1,
            Ok(0) | Err(_) => return false,
        }
    }
    true
}
