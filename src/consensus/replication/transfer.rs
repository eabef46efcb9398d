//! Sending a snapshot to one follower in parts. Each part is sent when the previous one has been acknowledged.
//!
//! A response may be late because the part is large and the network slow, or because the follower is still storing the
//! whole snapshot. So the leader does not send the part again, but a reminder: a part without items that starts behind
//! the last item. The follower responds with the number of items that it has, which shows whether the part was lost.

use std::hash::{Hash, Hasher};
use std::time::Duration;

use crate::consensus::fingerprint::Measure;
use crate::consensus::message::{SnapshotPart, SnapshotResponse};
use crate::consensus::snapshot::Snapshot;
use crate::consensus::time::Time;
use crate::consensus::types::LogId;

/// A snapshot that is being sent. If a newer snapshot is taken in the meantime, this one is still sent to its end;
/// otherwise a slow transfer might never finish.
#[derive(Clone, Debug)]
pub(crate) struct Transfer {
    snapshot: Snapshot,
    /// The number of items that the follower has received.
    have: u64,
    /// The time at which the last part or progress query was sent; `None` if the next part can be sent immediately.
    sent_at: Option<Time>,
    /// The number of messages sent for the current part: the part itself, and queries whether it has arrived.
    tries: u32,
}

impl Transfer {
    /// A transfer that has not sent anything yet.
    pub(crate) fn new(snapshot: Snapshot) -> Transfer {
        Transfer {
            snapshot,
            have: 0,
            sent_at: None,
            tries: 0,
        }
    }

    /// The last log entry that the snapshot covers.
    pub(crate) fn last(&self) -> LogId {
        self.snapshot.last
    }

    /// The time of the next message. A new part is due immediately. If its response is late, a progress query follows;
    /// that timeout doubles each time, up to `longest`.
    pub(crate) fn due(&self, patience: impl FnOnce() -> Duration, longest: Duration) -> Time {
        match self.sent_at {
            None => Time::ZERO,
            Some(sent_at) => {
                let times = 2u32.saturating_pow((self.tries - 1).min(20));
                sent_at + (patience() * times).min(longest)
            }
        }
    }

    /// Returns the next part and marks it as sent at `now`. If it was sent already, returns an empty part, which asks
    /// for the follower's progress.
    pub(crate) fn next_part(
        &mut self,
        now: Time,
        max_bytes: usize,
        in_doubt: bool,
    ) -> SnapshotPart {
        let Snapshot {
            last,
            spans,
            configuration,
            state,
        } = &self.snapshot;
        self.sent_at = Some(now);
        self.tries = self.tries.saturating_add(1);
        if self.tries > 1 {
            let behind = state.items() + 1;
            return SnapshotPart {
                last: *last,
                start: behind,
                end: behind,
                whole: None,
                configuration: None,
                in_doubt,
                items: Vec::new(),
                sent_at: now,
            };
        }
        let (items, end) = state.part(self.have, max_bytes);
        let is_last = end == state.items();
        SnapshotPart {
            last: *last,
            start: self.have,
            end,
            configuration: configuration.clone().filter(|_| is_last).map(Box::new),
            whole: is_last.then(|| spans.firsts().to_vec()),
            in_doubt,
            items,
            sent_at: now,
        }
    }

    /// Handles the follower's report of how many items it has, after which the next part can be sent. A stale response
    /// is used only if it shows progress. A current one is always used, because a part may be lost or the follower
    /// restarted.
    pub(crate) fn answered(&mut self, response: SnapshotResponse) {
        let is_latest = self.sent_at == Some(response.sent_at);
        let is_news = is_latest || response.have > self.have;
        // `have` must be below the number of items, because a complete snapshot is acknowledged by an `AppendResponse`.
        // The exception is an empty snapshot, where `have` is always 0.
        let is_possible = response.have < self.snapshot.state.items().max(1);
        if response.last == self.snapshot.last && is_news && is_possible {
            self.have = response.have;
            self.sent_at = None;
            self.tries = 0;
        }
    }

    /// Hashes the transfer for the model checker.
    pub(crate) fn fingerprint(&self, measure: Measure, limit: Duration, hasher: &mut impl Hasher) {
        let Transfer {
            snapshot,
            have,
            sent_at,
            tries,
        } = self;
        (snapshot, have, tries).hash(hasher);
        sent_at.map(|at| measure.age(at, limit)).hash(hasher);
    }
}
