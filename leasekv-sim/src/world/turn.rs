//! The turns of a run, which are the rounds of the simulator's main loop. They work as in the simulator of the
//! university course. Each turn waits up to 0.1 s for a datagram, and takes one datagram from each replica that has
//! sent any. Then it fires all requests and events that are due. So requests can be late and come in bursts, and a
//! replica can be killed in the same turn in which it received a request.
//!
//! This module only tracks the state of a turn. It must never route or fire anything.

use std::time::Duration;

use crate::protocol::message::Mid;

/// The longest time that a round of the simulator's main loop waits for a datagram.
pub const LONGEST_WAIT: Duration = Duration::from_millis(100);

/// The state of the present turn, which is a round of the simulator's main loop.
#[derive(Clone, Debug, Default)]
pub struct Turn {
    /// Whether a datagram has been received in the present round of the simulator's main loop.
    begun: bool,
    /// The time at which the previous turn (round of the main loop) ended.
    over_at: Duration,
    fired: Fired,
    /// The clients' attempts that were sent in the present round of the simulator's main loop, each with the index of
    /// the receiving replica.
    handed: Vec<(usize, Mid)>,
}

/// The number of requests and events that the simulator has fired in one round of its main loop.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Fired {
    /// The number of user requests.
    pub requests: u32,
    /// The number of user requests and events.
    pub all: u32,
}

impl Turn {
    /// Notes that a datagram was received in the present round of the simulator's main loop.
    pub fn begin(&mut self) {
        self.begun = true;
    }

    /// Whether requests and events that are due may be fired: a datagram was received, or the loop has waited long
    /// enough.
    pub fn may_fire(&self, now: Duration) -> bool {
        self.begun || now >= self.longest_wait()
    }

    /// The time at which the wait for a datagram times out; zero if one has already arrived in this round.
    pub fn longest_wait(&self) -> Duration {
        match self.begun {
            true => Duration::ZERO,
            false => self.over_at + LONGEST_WAIT,
        }
    }

    /// Notes that a user's request was made in the present round of the simulator's main loop.
    pub fn fire_request(&mut self) {
        self.fired.requests += 1;
        self.fired.all += 1;
    }

    /// Notes that an event was executed in the present round of the simulator's main loop.
    pub fn fire_event(&mut self) {
        self.fired.all += 1;
    }

    /// Notes a client's attempt that was sent to a replica.
    pub fn hand_over(&mut self, replica: usize, attempt: Mid) {
        self.handed.push((replica, attempt));
    }

    /// Returns the clients' attempts that a replica received in this round of the simulator's main loop.
    pub fn handed_to(&self, replica: usize) -> impl Iterator<Item = Mid> {
        let of = self.handed.iter().filter(move |(to, _)| *to == replica);
        of.map(|&(_, attempt)| attempt)
    }

    /// Ends the present round of the simulator's main loop. Returns the number of requests and events that happened in
    /// it.
    pub fn end(&mut self, now: Duration) -> Fired {
        self.begun = false;
        self.over_at = now;
        self.handed.clear();
        std::mem::take(&mut self.fired)
    }
}
