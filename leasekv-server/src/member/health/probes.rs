//! Measures a follower's *link* to its leader, which here means the connections in both directions. The
//! [`health`](super) module decides what the measurements mean.
//!
//! The follower sends numbered probes, and the leader echoes them. Probes and echoes share the connections with
//! requests and log entries, so they see the same queueing delay. They do not wait for a disk or a quorum, so a slow
//! disk does not look like a poor link.

use std::collections::VecDeque;
use std::mem::replace;
use std::time::Duration;

use crate::member::message::Message;
use leasekv::consensus::{Term, Time};
use leasekv::id::Id;

/// The usual interval between probes.
const INTERVAL: Duration = Duration::from_millis(200);
/// The interval after a padded probe. Such a probe needs full-size packets, and so reveals a wrong MTU, which lets only
/// small packets through. One small probe follows right behind the padded one on the same connection, so the small
/// probe cannot arrive unless the padded probe does. Further small probes wait for this interval.
const PADDED_INTERVAL: Duration = Duration::from_secs(1);
/// The most unanswered probes that are remembered. Further probes are still sent.
const MAX_UNANSWERED: usize = 1_024;
/// The cap on a measured round trip, so that one stall does not inflate the average for long.
const MAX_ROUND_TRIP: Duration = Duration::from_millis(1_500);

#[derive(Clone, Copy, Debug)]
pub(super) struct Probe {
    pub sent_at: Time,
    /// The size of the requests that may be queued ahead of the probe.
    pub bytes_ahead: u64,
}

/// The measurements of the link to the leader of one term.
#[derive(Debug)]
pub(super) struct LinkMeasurements {
    pub leader: Id,
    pub term: Term,
    /// Whether there is a connection in each direction.
    pub is_open: bool,
    /// When the last echoed probe was sent.
    pub echoed_sent_at: Option<Time>,
    /// The round-trip time of the last echo.
    pub round_trip: Duration,
    /// The queueing delay: a moving average of how much the round trips exceed the shortest one.
    pub queue_time: Duration,
    /// The number of new connections, in either direction, since the last echo.
    pub reconnects: u8,
    pub received_bytes: u64,
    /// The bytes of an incomplete frame that are already counted.
    partial_bytes: usize,
    shortest_round_trip: Duration,
    unanswered: VecDeque<Probe>,
    probe_at: Time,
    /// A probe's number is this random value plus the send time in milliseconds. So an echo reveals when its probe was
    /// sent, and an echo meant for an earlier process of this member is not mistaken for a current one.
    seed: u64,
}

impl LinkMeasurements {
    pub(super) fn new(leader: Id, term: Term, seed: u64) -> LinkMeasurements {
        LinkMeasurements {
            leader,
            term,
            is_open: true,
            echoed_sent_at: None,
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

    /// The oldest probe that still waits for an echo. An echo also counts for all earlier probes, which may have been
    /// lost.
    pub(super) fn oldest_unanswered(&self) -> Option<Probe> {
        self.unanswered.front().copied()
    }

    /// Whether a probe that is younger than `age` has been echoed.
    pub(super) fn has_echo_within(&self, age: Duration, now: Time) -> bool {
        self.echoed_sent_at.is_some_and(|at| now.since(at) < age)
    }

    /// Records that the receive buffer holds `bytes`. The last `partial` bytes are an incomplete frame. They stay in
    /// the buffer and are included in the next call again, but are counted only once.
    pub(super) fn note_bytes(&mut self, bytes: usize, partial: usize) {
        self.received_bytes += bytes.saturating_sub(replace(&mut self.partial_bytes, partial)) as u64;
    }

    pub(super) fn note_echo(&mut self, number: u64, now: Time) {
        let sent = Duration::from_millis(number.wrapping_sub(self.seed));
        if sent <= now.since_epoch() {
            (self.echoed_sent_at, self.reconnects) = (self.echoed_sent_at.max(Some(Time::from_epoch(sent))), 0);
            self.unanswered.retain(|probe| probe.sent_at.since_epoch().as_millis() > sent.as_millis());
            self.round_trip = now.since(Time::from_epoch(sent)).min(MAX_ROUND_TRIP);
            self.shortest_round_trip = self.shortest_round_trip.min(self.round_trip);
            self.queue_time = (7 * self.queue_time + self.round_trip - self.shortest_round_trip) / 8;
        }
    }

    /// Sends a probe if one is due. With `is_padded`, a padded probe goes before the small one. `bytes_ahead` is the
    /// size of the forwarded requests that may be queued ahead of the probe.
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
            outbox.push((self.leader, Message::PaddedProbe { term: self.term, number }));
        }
        // A leader on an older release must echo the small probe too. So the probe reuses an existing message, which
        // detects lost forwarded requests. That message names a *run* (a numbered sequence of requests), and says how
        // many of them were sent. Here it claims that one request was sent in a run that does not exist. The leader
        // responds with `Resend` for the same run, and that response serves as the echo.
        outbox.push((self.leader, Message::Probe { run: number, sent: 1 }));
    }
}
