//! Slows down a storm of retries, each of which costs real time in a Python replica.
//!
//! In real time, a storm keeps a replica's `select` from timing out, so a replica that checks its timers only after a
//! time-out never holds an election. To preserve that, each replica gets a held retry just before its wait would end.

use std::collections::VecDeque;
use std::time::Duration;

use super::simulation::STORM_RETRIES;

/// A request belongs to a storm once it was refused this often.
pub(super) const REFUSALS: u32 = 20;
/// A long run without a storm may have this many retries for each request.
const USUAL_RETRIES: u64 = 5;
/// The interval between retries that are released without regard to time-outs.
pub(super) const QUICK_PACE: Duration = Duration::from_micros(250);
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
/// An `ok` after this long without one indicates that the cluster has recovered.
const OUTAGE: Duration = Duration::from_millis(500);

/// Whether a run with so many retries and planned requests has a storm.
pub(crate) fn is_storm(retries: u64, requests: u32) -> bool {
    retries >= (STORM_RETRIES as u64).max(u64::from(requests) * USUAL_RETRIES)
}

/// The retries that are held back: at most one for each request.
#[derive(Debug)]
pub(crate) struct HeldRetries<T> {
    lanes: Vec<Lane<T>>,
    /// The serial number of the next retry.
    serial: usize,
    /// Retries with lower serial numbers no longer wait for a time-out.
    freed: usize,
    last_release: Duration,
    last_ok: Duration,
}

/// The retries for one replica.
#[derive(Debug)]
struct Lane<T> {
    retries: VecDeque<(usize, T)>,
    /// The replica is in the storm until this serial number.
    in_storm_until: usize,
    last_release: Duration,
    due: Duration,
}

impl<T> HeldRetries<T> {
    pub(crate) fn new(replicas: usize) -> Self {
        let zero = Duration::ZERO;
        let lane = |_| Lane { retries: VecDeque::new(), in_storm_until: 0, last_release: zero, due: zero };
        HeldRetries { lanes: (0..replicas).map(lane).collect(), serial: 0, freed: 0, last_release: zero, last_ok: zero }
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

    /// Frees all held retries, unless the `ok` is one of many that pass the storm by, as when only gets are refused.
    pub(crate) fn note_ok(&mut self, now: Duration, was_in_storm: bool) {
        if was_in_storm || now >= self.last_ok + OUTAGE {
            self.freed = self.serial;
        }
        self.last_ok = now;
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
            let is_quick = serial < self.freed || needs_refill && lane.retries.len() == longest;
            Some((if is_quick { lane.due.min(self.last_release + QUICK_PACE) } else { lane.due }, serial, replica))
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
