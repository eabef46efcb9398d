//! The [fingerprint](crate::consensus::fingerprint) of the pending writes, for the model checker.

use std::hash::{Hash, Hasher};
use std::time::Duration;

use super::{LogWriteTracker, PendingReceipt, WriteTracker};
use crate::consensus::fingerprint::TimeScale;

impl LogWriteTracker {
    /// Hashes this state for the model checker. States that differ only in their writes' sequence numbers hash alike.
    pub(in crate::consensus) fn fingerprint(&self, hasher: &mut impl Hasher) {
        let LogWriteTracker { submitted, pending_truncation, is_replaced, in_flight, durable } = self;
        (submitted, pending_truncation, is_replaced, durable, in_flight.len()).hash(hasher);
        for (_, through) in in_flight {
            through.hash(hasher);
        }
    }
}

impl WriteTracker {
    /// Hashes this state for the model checker. Sequence numbers are hashed as offsets from the last durable write, so
    /// that equivalent states hash alike.
    pub(in crate::consensus) fn fingerprint(&self, scale: TimeScale, hasher: &mut impl Hasher) {
        let WriteTracker { is_restored, submitted, durable, written, timed, sync_time, pending_receipts } = self;
        let timed = timed.map(|(write, at)| (self.distance(write), scale.age(at, Duration::MAX)));
        (timed, sync_time).hash(hasher);
        let has_identity = *is_restored || *durable > 0;
        (submitted - durable, has_identity, written, pending_receipts.len()).hash(hasher);
        for (after, owed) in pending_receipts {
            let PendingReceipt { term, leader, matched, receipts, may_commit, response_wanted, sent_at } = owed;
            (self.distance(*after), term, leader, matched, receipts).hash(hasher);
            (may_commit, response_wanted, sent_at).hash(hasher);
        }
    }
}
