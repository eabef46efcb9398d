//! Sending a snapshot to one follower in parts. Each part is sent when the previous one has been acknowledged,
//! unless the link is reliable: then several are in a [`Pipeline`].
//!
//! A late response does not prove a part was lost: the network may be slow, or the follower may still be storing the
//! snapshot. So before resending, the leader asks how many of the snapshot's items the follower has. To ask, it sends
//! an empty part with an offset beyond the snapshot's end.

use std::time::Duration;

use super::pipeline::Pipeline;
use crate::consensus::message::{SnapshotPart, SnapshotResponse};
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
}

impl SnapshotTransfer {
    /// A transfer that has not sent anything yet.
    pub(super) fn new(snapshot: Snapshot, pipeline: Option<Pipeline>) -> SnapshotTransfer {
        SnapshotTransfer { snapshot, confirmed_items: 0, sent_at: None, tries: 0, pipeline }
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
    pub(crate) fn on_response(&mut self, response: SnapshotResponse) {
        // A `SnapshotResponse` always reports an incomplete snapshot, because a follower confirms a complete one with
        // an `AppendResponse`. `max(1)` allows a report of 0 items for an empty snapshot.
        let is_possible = response.have < self.snapshot.state.item_count().max(1);
        if response.last != self.snapshot.last || !is_possible {
            return;
        }
        let is_latest = self.sent_at == Some(response.sent_at);
        let is_lost = self.pipeline.as_mut().is_some_and(|pipeline| pipeline.note_response(&response));
        if is_latest || is_lost || response.have > self.confirmed_items {
            self.confirmed_items = response.have;
            self.continue_if_room();
        }
    }
}
