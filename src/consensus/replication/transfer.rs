//! Sending a snapshot to one follower in parts. Each part is sent when the previous one has been acknowledged,
//! unless the link is reliable: then several are in a [`Pipeline`].
//!
//! A late response does not prove a part was lost: the network may be slow, or the follower may still be storing the
//! snapshot. So before resending, the leader asks how many of the snapshot's items the follower has. To ask, it sends
//! an empty part with an offset beyond the snapshot's end.

use std::time::Duration;

use crate::consensus::message::{SnapshotPart, SnapshotResponse};
use crate::consensus::server::pipeline::Pipeline;
use crate::consensus::snapshot::Snapshot;
use crate::consensus::time::Time;
use crate::consensus::types::LogId;

/// A snapshot transfer to one follower. It does not restart when the leader takes a newer snapshot, because a slow
/// transfer might then never finish.
#[derive(Clone, Debug)]
pub(crate) struct SnapshotTransfer {
    pub(super) snapshot: Snapshot,
    /// The number of snapshot items (such as key-value pairs) that the follower has confirmed.
    pub(super) confirmed_items: u64,
    /// When the leader sent the latest message of this transfer; `None` if the leader is not waiting for a response.
    pub(super) sent_at: Option<Time>,
    /// The number of messages sent since a part last became due. The first has snapshot data; the later ones
    /// only ask how much has arrived.
    pub(super) tries: u32,
    /// `None` if only one part may be in flight.
    pub(super) pipeline: Option<Pipeline>,
    /// The number of items that were sent at least once.
    pub(super) sent_items: u64,
    /// Their size.
    pub(in crate::consensus) sent_bytes: usize,
}

/// What a follower's response says about the parts that it was sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Received {
    /// It has some of them, or they may still arrive.
    Possibly,
    /// It has none, and none is in flight. Only a reliable link can show that.
    LostAll,
}

impl SnapshotTransfer {
    /// A transfer that has not sent anything yet.
    pub(super) fn new(snapshot: Snapshot, pipeline: Option<Pipeline>) -> SnapshotTransfer {
        SnapshotTransfer {
            snapshot,
            confirmed_items: 0,
            sent_at: None,
            tries: 0,
            pipeline,
            sent_items: 0,
            sent_bytes: 0,
        }
    }

    /// The last log entry that the snapshot covers.
    pub(crate) fn last(&self) -> LogId {
        self.snapshot.last
    }

    /// When to send the next message. After a response, that is immediately. Without one, the leader waits for
    /// `timeout` and then queries the follower. The wait doubles after each query, up to `longest`.
    pub(crate) fn next_send_at(&self, timeout: impl FnOnce() -> Duration, longest: Duration) -> Time {
        match self.sent_at {
            None => Time::ZERO,
            Some(sent_at) => {
                let times = 2u32.saturating_pow((self.tries - 1).min(20));
                sent_at + (timeout() * times).min(longest)
            }
        }
    }

    /// Returns the snapshot part to send at `now`. If the leader is waiting for a response, returns an empty part
    /// instead, which makes the follower report its progress.
    pub(crate) fn next_part(&mut self, now: Time, max_bytes: usize, in_doubt: bool) -> SnapshotPart {
        let Snapshot { last, term_starts, configuration, state } = &self.snapshot;
        self.sent_at = Some(now);
        self.tries = self.tries.saturating_add(1);
        if self.tries > 1 {
            let past_end = state.item_count() + 1;
            return SnapshotPart {
                last: *last,
                start: past_end,
                end: past_end,
                whole: None,
                configuration: None,
                in_doubt,
                items: Vec::new(),
                sent_at: now,
            };
        }
        let pipeline = self.pipeline.as_ref();
        let start = pipeline.and_then(Pipeline::end).unwrap_or(self.confirmed_items);
        let (items, end) = state.encode_part(start, pipeline.map_or(max_bytes, Pipeline::part_bytes));
        if end > self.sent_items {
            (self.sent_items, self.sent_bytes) = (end, self.sent_bytes + items.len());
        }
        let is_last = end == state.item_count();
        let part = SnapshotPart {
            last: *last,
            start,
            end,
            configuration: configuration.clone().filter(|_| is_last).map(Box::new),
            whole: is_last.then(|| term_starts.firsts().to_vec()),
            in_doubt,
            items,
            sent_at: now,
        };
        if let Some(pipeline) = &mut self.pipeline {
            pipeline.note_sent(&part);
            self.continue_if_room();
        }
        part
    }

    /// Makes the next part due at once, unless the pipeline takes no more.
    fn continue_if_room(&mut self) {
        if self.pipeline.as_ref().is_none_or(Pipeline::takes_part) {
            (self.sent_at, self.tries) = (None, 0);
        }
    }

    /// Makes a query for the follower's progress due at once.
    pub(crate) fn ask_again(&mut self) {
        self.sent_at = None;
        self.tries = 1;
    }

    /// Handles the follower's report of how many snapshot items it has, and continues the transfer from there.
    ///
    /// A response to the latest message may move the transfer backwards, because the follower may have restarted.
    /// Responses to older messages may only move it forwards, unless they show that a part in the pipeline is lost.
    pub(crate) fn on_part_response(&mut self, response: SnapshotResponse) -> Received {
        // A `SnapshotResponse` always reports an incomplete snapshot, because a follower confirms a complete one with
        // an `AppendResponse`. `max(1)` allows a report of 0 items for an empty snapshot.
        let is_possible = response.have < self.snapshot.state.item_count().max(1);
        if response.last != self.snapshot.last || !is_possible {
            return Received::Possibly;
        }
        let is_latest = self.sent_at == Some(response.sent_at);
        let is_lost = self.pipeline.as_mut().is_some_and(|pipeline| pipeline.note_response(&response));
        if is_latest || is_lost || response.have > self.confirmed_items {
            self.confirmed_items = response.have;
            self.continue_if_room();
        }
        if is_lost && response.have == 0 { Received::LostAll } else { Received::Possibly }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;
    use std::sync::Arc;

    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;
    use crate::consensus::options::Limits;
    use crate::consensus::snapshot::SnapshotState;

    const ITEMS: u64 = 40;
    const WINDOW_BYTES: usize = 100;
    const TIMEOUT: Duration = Duration::from_millis(10);

    /// Each part has one item. Every tenth is larger than the window.
    #[derive(Debug)]
    struct Items;

    impl SnapshotState for Items {
        fn item_count(&self) -> u64 {
            ITEMS
        }

        fn encode_part(&self, start: u64, max_bytes: usize) -> (Vec<u8>, u64) {
            assert!(start < ITEMS && max_bytes < WINDOW_BYTES);
            (vec![0; if start % 10 == 7 { 2 * WINDOW_BYTES } else { max_bytes }], start + 1)
        }

        fn free_some(&mut self) -> bool {
            false
        }
    }

    #[test]
    fn a_pipelined_transfer_ends_despite_losses_restarts_and_equal_timestamps() {
        for seed in 0..2_000 {
            let (mut rng, mut now, last) = (StdRng::seed_from_u64(seed), Time::ZERO, LogId::default());
            let snapshot =
                Snapshot { last, term_starts: Default::default(), configuration: None, state: Arc::new(Items) };
            let pipeline = Pipeline::new(&Limits { max_append_bytes: WINDOW_BYTES, ..Limits::default() });
            let mut transfer = SnapshotTransfer::new(snapshot, Some(pipeline));
            let (mut parts, mut responses) = (VecDeque::new(), VecDeque::new());
            // The follower may have some items from an earlier leader.
            let (mut have, mut sent_since_fault) = (rng.random_range(0..ITEMS), 0);
            let has_ended = (0..10_000).any(|step| {
                match rng.random_range(0..if step < 300 { 44 } else { 40 }) {
                    0..4 => now = now + TIMEOUT / 4,
                    4..20 if transfer.next_send_at(|| TIMEOUT, TIMEOUT) > now => {}
                    4..20 => {
                        let part = transfer.next_part(now, WINDOW_BYTES, false);
                        sent_since_fault += part.end - part.start;
                        parts.push_back(part);
                    }
                    20..30 => responses.extend(parts.pop_front().map(|part| {
                        have = if part.start == have { part.end } else { have };
                        SnapshotResponse { last, have, sent_at: part.sent_at }
                    })),
                    30..40 => responses.pop_front().into_iter().for_each(|it| _ = transfer.on_part_response(it)),
                    fault => {
                        sent_since_fault = 0;
                        match fault {
                            40 => drop(parts.pop_front()),
                            41 => responses.clear(),
                            42 => transfer.ask_again(),
                            _ => have = 0,
                        }
                    }
                }
                have == ITEMS
            });
            assert!(has_ended && sent_since_fault <= ITEMS * 3 / 2, "seed {seed}: {have} of {sent_since_fault} items");
        }
    }
}
