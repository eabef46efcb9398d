//! Slows down a storm of retries, each of which costs real time in a Python replica.
//!
//! In real time, a storm keeps a replica's `select` from timing out, so a replica that checks its timers only after a
//! time-out never holds an election. To preserve that, each replica gets a held retry just before its wait would end.
//!
//! A storm also reaches a replica in every state, even a candidate that wins within a millisecond. So throttling pauses
//! whenever a replica sends a new kind of message, such as a request for votes or the first `ok` after an outage.

use std::collections::VecDeque;
use std::sync::LazyLock;
use std::time::Duration;

use super::simulation::STORM_RETRIES;
use crate::protocol::message::{Body, Envelope};
use leasekv::id::Id;

/// A request belongs to a storm once it was refused this often.
pub(super) const REFUSALS: u32 = 20;
/// A long run without a storm may have this many retries for each request.
const USUAL_RETRIES: u64 = 5;
/// The interval between retries that are released without regard to time-outs.
const QUICK_PACE: Duration = Duration::from_micros(250);
/// The longest interval between a replica's retries. Some replicas check their timers only after a message.
const SLOW_PACE: Duration = Duration::from_millis(25);
/// A retry is released this long before a time-out, which exceeds the time that it travels.
const MARGIN: Duration = Duration::from_micros(100);
/// Shorter waits may time out: the replica polls, or waits for the remainder of a fixed deadline.
const SHORTEST_WAIT: Duration = Duration::from_micros(900);
/// Clients may pick replicas at random, so each replica needs this many held retries in order not to run out.
const RESERVE: usize = 3;
/// A replica has left the storm after this many retries per replica have all gone to others.
const MISSES: usize = 16;
/// A kind of message is new if its sender has not used it for this long. A kind is a `type` with a `leader`.
const NEW_AFTER: Duration = Duration::from_millis(500);
/// At most this many kinds are remembered for each replica.
const MAX_KINDS: usize = 64;
/// A pause in throttling releases all held retries, and lets this many more pass.
const RETRIES_IN_PAUSE: usize = 200;
/// If a message to a peer releases held retries, they get this long to spread before it arrives. They have piled up at
/// some replicas, so a candidate could otherwise win with the others' votes before it has seen a single get.
const HEAD_START: Duration = Duration::from_millis(3);

/// Lets tests compare the verdicts with and without throttling.
static IS_OFF: LazyLock<bool> = LazyLock::new(|| std::env::var_os("LEASEKV_TEST_UNTHROTTLED").is_some());

/// Whether a run with so many retries and planned requests has a storm that is throttled.
pub(crate) fn is_storm(retries: u64, requests: u32) -> bool {
    !*IS_OFF && retries >= (STORM_RETRIES as u64).max(u64::from(requests) * USUAL_RETRIES)
}

/// The retries that are held back: at most one for each request.
#[derive(Debug)]
pub(crate) struct HeldRetries<T> {
    lanes: Vec<Lane<T>>,
    /// The serial number of the next retry.
    serial: usize,
    /// Retries with lower serial numbers are due at once.
    freed: usize,
    /// No message between replicas may arrive before this time.
    pub(crate) head_start_until: Duration,
    last_release: Duration,
}

/// The retries for one replica.
#[derive(Debug)]
struct Lane<T> {
    retries: VecDeque<(usize, T)>,
    /// The replica is in the storm until this serial number.
    in_storm_until: usize,
    last_release: Duration,
    due: Duration,
    /// The `type`, `leader` and time of the replica's last message of each kind, newest first.
    kinds: Vec<(String, Id, Duration)>,
}

impl<T> HeldRetries<T> {
    pub(crate) fn new(replicas: usize) -> Self {
        let zero = Duration::ZERO;
        let lane =
            |_| Lane { retries: VecDeque::new(), in_storm_until: 0, last_release: zero, due: zero, kinds: Vec::new() };
        HeldRetries {
            lanes: (0..replicas).map(lane).collect(),
            serial: 0,
            freed: 0,
            head_start_until: zero,
            last_release: zero,
        }
    }

    pub(crate) fn hold(&mut self, to: usize, retry: T) {
        self.lanes[to].in_storm_until = self.serial + MISSES * self.lanes.len();
        self.lanes[to].retries.push_back((self.serial, retry));
        self.serial += 1;
    }

    pub(crate) fn note_wait(&mut self, replica: usize, now: Duration, until: Duration) {
        let lane = &mut self.lanes[replica];
        lane.due = lane.last_release + SLOW_PACE;
        if until >= now + SHORTEST_WAIT {
            lane.due = lane.due.min(until - MARGIN);
        }
    }

    pub(crate) fn note_message<P>(&mut self, from: usize, message: &Envelope<'_, P>, now: Duration) {
        let lane = &mut self.lanes[from];
        let is_to_peer = matches!(message.body, Body::Unicast(..) | Body::Broadcast(_));
        // Even a usual message may begin a short state, such as waiting for a commit.
        if is_to_peer {
            lane.due = now;
        }
        let known = lane.kinds.iter().position(|(kind, leader, _)| *kind == message.kind && *leader == message.leader);
        let last_sent = known.map(|at| lane.kinds.remove(at).2);
        lane.kinds.insert(0, (message.kind.to_string(), message.leader, now));
        lane.kinds.truncate(MAX_KINDS);
        if last_sent.is_none_or(|time| now >= time + NEW_AFTER) {
            if is_to_peer && self.lanes.iter().any(|lane| !lane.retries.is_empty()) {
                self.head_start_until = now + HEAD_START;
            }
            self.pause_throttling();
        }
    }

    pub(crate) fn pause_throttling(&mut self) {
        self.freed = self.serial + RETRIES_IN_PAUSE;
    }

    /// When the next retry is due, and for which replica.
    pub(crate) fn next_due(&self) -> Option<(Duration, usize)> {
        let longest = self.lanes.iter().map(|lane| lane.retries.len()).max()?;
        // Only refusals by other replicas can refill a lane.
        let needs_refill = self.lanes.iter().any(|lane| {
            self.serial < lane.in_storm_until && lane.retries.len() < RESERVE && 2 * lane.retries.len() < longest
        });
        let heads = self.lanes.iter().enumerate().filter_map(|(replica, lane)| {
            let &(serial, _) = lane.retries.front()?;
            let is_quick = needs_refill && lane.retries.len() == longest;
            let due = if is_quick { lane.due.min(self.last_release + QUICK_PACE) } else { lane.due };
            Some((if serial < self.freed { Duration::ZERO } else { due }, serial, replica))
        });
        heads.min().map(|(due, _, replica)| (due, replica))
    }

    pub(crate) fn into_retries(self) -> impl Iterator<Item = T> {
        self.lanes.into_iter().flat_map(|lane| lane.retries).map(|(_, retry)| retry)
    }

    pub(crate) fn release(&mut self, replica: usize, now: Duration) -> Option<T> {
        let lane = &mut self.lanes[replica];
        (self.last_release, lane.last_release, lane.due) = (now, now, now + SLOW_PACE);
        lane.retries.pop_front().map(|(_, retry)| retry)
    }
}
