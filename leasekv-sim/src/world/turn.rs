//! A *turn* is one iteration of the simulator's main loop. As in the university course's simulator, a turn:
//!
//! 1. waits up to 0.1 s for a datagram,
//! 2. takes one datagram from each replica that has sent any,
//! 3. triggers all client requests and planned events (such as kills) that are due.
//!
//! Because of the wait, requests can be late and come in bursts. A replica can also receive a request and be killed in
//! the same turn.
//!
//! This module only tracks the state of a turn. It must never route or trigger anything.

use std::time::Duration;

use crate::protocol::message::Mid;

/// The longest time that an iteration of the main loop waits for a datagram.
pub(crate) const LONGEST_WAIT: Duration = Duration::from_millis(100);

/// The state of the current iteration of the simulator's main loop.
#[derive(Clone, Debug, Default)]
pub(crate) struct Turn {
    /// Whether a datagram has arrived in this loop iteration.
    has_input: bool,
    /// The time at which the previous loop iteration ended.
    previous_end: Duration,
    fired: Fired,
    /// The client requests sent in this loop iteration, as `(receiving replica, message ID)`.
    sent_requests: Vec<(usize, Mid)>,
}

/// How many client requests and planned events (such as kills) one iteration of the main loop has triggered.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Fired {
    pub requests: u32,
    /// The number of client requests plus the number of planned events.
    pub all: u32,
}

impl Turn {
    /// Records that a datagram has arrived in this loop iteration.
    pub(crate) fn note_input(&mut self) {
        self.has_input = true;
    }

    /// Whether the simulator may now send client requests and trigger planned events. Like the course's simulator, it
    /// first waits in each loop iteration until a datagram arrives or the wait times out.
    pub(crate) fn may_fire(&self, now: Duration) -> bool {
        self.has_input || now >= self.wait_deadline()
    }

    /// Returns the time at which the main loop stops waiting for a datagram, or zero if a datagram has already arrived.
    pub(crate) fn wait_deadline(&self) -> Duration {
        match self.has_input {
            true => Duration::ZERO,
            false => self.previous_end + LONGEST_WAIT,
        }
    }

    /// Counts a new client request in this iteration of the main loop.
    pub(crate) fn count_request(&mut self) {
        self.fired.requests += 1;
        self.fired.all += 1;
    }

    /// Counts a planned event, such as a kill, in this iteration of the main loop.
    pub(crate) fn count_event(&mut self) {
        self.fired.all += 1;
    }

    /// Records that a client request was sent to `replica`. `attempt` is the request's message ID.
    pub(crate) fn note_request_sent(&mut self, replica: usize, attempt: Mid) {
        self.sent_requests.push((replica, attempt));
    }

    /// Returns the message IDs of the client requests that were sent to `replica` in this loop iteration.
    pub(crate) fn requests_sent_to(&self, replica: usize) -> impl Iterator<Item = Mid> {
        let of = self.sent_requests.iter().filter(move |(to, _)| *to == replica);
        of.map(|&(_, attempt)| attempt)
    }

    /// Ends this iteration of the main loop. Returns how many client requests and planned events it triggered.
    pub(crate) fn end(&mut self, now: Duration) -> Fired {
        self.has_input = false;
        self.previous_end = now;
        self.sent_requests.clear();
        std::mem::take(&mut self.fired)
    }
}
