//! Measures a follower's link to its leader. [`health`](super) draws the conclusions.
//!
//! The follower sends probes, and the leader echoes them. Both queue behind requests and entries, but wait for no disk
//! and no quorum.

use std::collections::VecDeque;
use std::mem::replace;
use std::time::Duration;

use crate::member::message::{Meaning, Message};
use leasekv::consensus::{Term, Time};
use leasekv::id::Id;

const INTERVAL: Duration = Duration::from_millis(200);
/// The pause after a padded probe. It has no small probes, because their echoes would hide that the padded ones are lost.
const PADDED_INTERVAL: Duration = Duration::from_secs(1);
const MAX_UNANSWERED: usize = 1_024;
/// Longer round trips count as this long, so that one stall does not inflate the average for long.
const MAX_ROUND_TRIP: Duration = Duration::from_millis(1_500);

#[derive(Clone, Copy, Debug)]
pub(super) struct Probe {
    pub sent_at: Time,
    /// The size of the requests that may be queued ahead of it.
    pub bytes_ahead: u64,
}

/// The measurements of one term.
#[derive(Debug)]
pub(super) struct Link {
    pub leader: Id,
    pub term: Term,
    /// Whether there is a connection in each direction.
    pub is_open: bool,
    /// When the last echoed probe was sent.
    pub echoed: Option<Time>,
    /// How long its round trip took.
    pub round_trip: Duration,
    /// A moving average of what the round trips take beyond the shortest.
    pub queue_time: Duration,
    /// The new connections in either direction since the last echo.
    pub reconnects: u8,
    pub received_bytes: u64,
    /// The bytes of an incomplete frame that are already counted.
    partial_bytes: usize,
    shortest_round_trip: Duration,
    unanswered: VecDeque<Probe>,
    probe_at: Time,
    /// A probe's number is this plus its time in milliseconds, so that an echo for an earlier process fits none.
    seed: u64,
}

impl Link {
    pub(super) fn new(leader: Id, term: Term, seed: u64) -> Link {
        Link {
            leader,
            term,
            is_open: true,
            echoed: None,
            round_trip: Duration::ZERO,
            queue_time: Duration::ZERO,
            reconnects: 0,
            received_bytes: 0,
            partial_bytes: 0,
            shortest_round_trip: MAX_ROUND_TRIP,
            unanswered: VecDeque::new(),
            probe_at: Time::ZERO,
            seed,
        }
    }

    /// An echo also answers all earlier probes, which may have been lost.
    pub(super) fn oldest_unanswered(&self) -> Option<Probe> {
        self.unanswered.front().copied()
    }

    /// Whether a probe that is younger than `age` has been echoed.
    pub(super) fn has_echo_within(&self, age: Duration, now: Time) -> bool {
        self.echoed.is_some_and(|at| now.since(at) < age)
    }

    /// Records that `bytes` are at hand. The last `partial` ones will be reported again.
    pub(super) fn note_bytes(&mut self, bytes: usize, partial: usize) {
        self.received_bytes += bytes.saturating_sub(replace(&mut self.partial_bytes, partial)) as u64;
    }

    pub(super) fn note_echo(&mut self, number: u64, now: Time) {
        let sent = Duration::from_millis(number.wrapping_sub(self.seed));
        if sent <= now.since_epoch() {
            (self.echoed, self.reconnects) = (self.echoed.max(Some(Time::from_epoch(sent))), 0);
            self.unanswered.retain(|probe| probe.sent_at.since_epoch().as_millis() > sent.as_millis());
            self.round_trip = now.since(Time::from_epoch(sent)).min(MAX_ROUND_TRIP);
            self.shortest_round_trip = self.shortest_round_trip.min(self.round_trip);
            self.queue_time = (7 * self.queue_time + self.round_trip - self.shortest_round_trip) / 8;
        }
    }

    /// Sends a probe if one is due.
    pub(super) fn probe(&mut self, is_padded: bool, bytes_ahead: u64, now: Time, outbox: &mut Vec<(Id, Message)>) {
        if now < self.probe_at {
            return;
        }
        self.probe_at = now + INTERVAL;
        if !self.is_open {
            return;
        }
        if self.unanswered.len() < MAX_UNANSWERED {
            self.unanswered.push_back(Probe { sent_at: now, bytes_ahead });
        }
        let number = self.seed.wrapping_add(now.since_epoch().as_millis() as u64);
        if is_padded {
            self.probe_at = now + PADDED_INTERVAL;
            outbox.push((self.leader, Meaning::PaddedProbe { number }.encode(self.term)));
        }
        // Every release answers a probe of an unknown run with `Resend`.
        outbox.push((self.leader, Message::Probe { run: number, sent: 1 }));
    }
}
