//! The [fingerprint](crate::consensus::fingerprint) of the leader's replication state, for the model checker.

use std::hash::{Hash, Hasher};
use std::time::Duration;

use super::contact::Contact;
use super::progress::{Progress, State};
use super::replicator::Replicator;
use super::transfer::SnapshotTransfer;
use crate::consensus::fingerprint::TimeScale;
use crate::consensus::options::{Options, Timing};

impl Contact {
    /// Hashes this state for the model checker.
    pub(crate) fn fingerprint(&self, scale: TimeScale, timing: &Timing, hasher: &mut impl Hasher) {
        let Contact {
            seeks_leader,
            missing,
            sent_at,
            awaiting_since,
            unanswered,
            // This time is only used to rank the followers, and `Routes` adds that ranking to the hash.
            heard_at: _,
            // The model checker's replicas have no reliable links, and are never busy.
            was_told_doubt: _,
            busy_at: _,
            // The searches that use these hashes request no rounds.
            round_sent_at: _,
            echoed: _,
            last_echo: _,
        } = self;
        (seeks_leader, missing, unanswered).hash(hasher);
        let interval = timing.heartbeat_interval;
        // Hash ages instead of absolute times, so that the model checker can merge equivalent states. All ages beyond
        // the relevant timeout count as equal.
        let longest = scale.horizon().max(4 * interval).max(timing.retry_max);
        let awaiting = awaiting_since.map(|at| scale.age(at, longest));
        (scale.age(*sent_at, interval), awaiting).hash(hasher);
    }
}

impl Progress {
    /// Hashes the follower's state for the model checker.
    pub(crate) fn fingerprint(&self, scale: TimeScale, timing: &Timing, hasher: &mut impl Hasher) {
        let Progress {
            state,
            matched,
            next,
            sent_through,
            sent_commit,
            has_backlog,
            contact,
            // The model checker's replicas have no reliable links.
            window: _,
            lost_windows: _,
            backed_off_at: _,
            // They never lack memory, either.
            is_snapshot_withheld: _,
        } = self;
        (matched, next, sent_through, sent_commit, has_backlog).hash(hasher);
        let interval = timing.heartbeat_interval;
        std::mem::discriminant(state).hash(hasher);
        match state {
            State::Probe { is_refused } => is_refused.hash(hasher),
            State::Replicate => {}
            State::Snapshot(transfer) => transfer.fingerprint(scale, interval, hasher),
        }
        contact.fingerprint(scale, timing, hasher);
    }
}

impl Replicator {
    /// Hashes the replication state for the model checker.
    pub(crate) fn fingerprint(&self, scale: TimeScale, options: &Options, hasher: &mut impl Hasher) {
        let Replicator {
            followers,
            earliest_commit_time,
            // The model checker need not tell states apart by round-trip times. They only affect the retry timeout,
            // which is hashed below.
            round_trips: _,
            awaiting_snapshot,
            // The searches that use these hashes request no rounds.
            latest_read: _,
        } = self;
        awaiting_snapshot.hash(hasher);
        for (_, progress) in followers {
            progress.fingerprint(scale, &options.timing, hasher);
        }
        let timeout = self.response_timeout(&options.timing);
        (scale.until(*earliest_commit_time), timeout).hash(hasher);
    }
}

impl SnapshotTransfer {
    /// Hashes the transfer for the model checker.
    pub(crate) fn fingerprint(&self, scale: TimeScale, limit: Duration, hasher: &mut impl Hasher) {
        // The model checker's replicas keep no extra log for a transfer, so they do not use its size.
        let SnapshotTransfer { snapshot, confirmed_items, sent_at, tries, pipeline, sent_items: _, sent_bytes: _ } =
            self;
        for part in pipeline.iter().flat_map(|it| &it.parts) {
            (part.end, scale.age(part.sent_at, limit)).hash(hasher);
        }
        (snapshot, confirmed_items, tries).hash(hasher);
        sent_at.map(|at| scale.age(at, limit)).hash(hasher);
    }
}
