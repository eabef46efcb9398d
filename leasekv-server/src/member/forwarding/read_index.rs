//! Queues the ReadIndex requests that members send to the leader for their clients' reads. A request waits until it is
//! [confirmed](crate::member::log::is_confirmed) that this member still led when the request arrived.

use std::collections::{BTreeMap, VecDeque};

use leasekv::consensus::Time;
use leasekv::id::Id;

/// The limit on the waiting requests of one member. Beyond it, a new request replaces that member's latest request. The
/// response to the new request also covers the reads of the replaced one.
const MAX_READ_INDEX_REQUESTS: usize = 16;

#[derive(Clone, Copy, Debug)]
struct ReadIndexRequest {
    serial: u64,
    arrived_at: Time,
}

/// The unanswered ReadIndex requests of one term. Each member's requests are in the order of their arrival.
#[derive(Debug, Default)]
pub(super) struct ReadIndexRequests(BTreeMap<Id, VecDeque<ReadIndexRequest>>);

impl ReadIndexRequests {
    /// Adds a request. A request can be answered once the leadership is confirmed after its arrival, so arrival times
    /// must not move forward, or a steady stream of requests could delay the response forever. A repetition of the
    /// latest request is therefore ignored, and a new request is queued beside the earlier ones.
    pub(super) fn add(&mut self, from: Id, serial: u64, arrived_at: Time) {
        let waiting = self.0.entry(from).or_default();
        if waiting.back().is_none_or(|latest| latest.serial != serial) {
            waiting.truncate(MAX_READ_INDEX_REQUESTS - 1);
            waiting.push_back(ReadIndexRequest { serial, arrived_at });
        }
    }

    /// Removes the requests that may be answered. Returns only the latest of these for each member, because the
    /// response to it also covers the earlier ones.
    pub(super) fn take_answerable(&mut self, is_confirmed: impl Fn(Time) -> bool) -> Vec<(Id, u64)> {
        let mut answerable = Vec::new();
        self.0.retain(|member, waiting| {
            let count = waiting.partition_point(|request| is_confirmed(request.arrived_at));
            answerable.extend(waiting.drain(..count).next_back().map(|latest| (*member, latest.serial)));
            !waiting.is_empty()
        });
        answerable
    }

    pub(super) fn latest_arrival(&self) -> Option<Time> {
        self.0.values().filter_map(|waiting| Some(waiting.back()?.arrived_at)).max()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn at(ms: u64) -> Time {
        Time::from_epoch(Duration::from_millis(ms))
    }

    #[test]
    fn only_a_later_round_answers_a_request_and_repetitions_do_not_delay_it() {
        let mut requests = ReadIndexRequests::default();
        for (serial, ms) in [(10, 5), (11, 5), (11, 6), (12, 6), (13, 7)] {
            requests.add(Id(2), serial, at(ms));
        }
        assert_eq!(requests.take_answerable(|arrived_at| arrived_at < at(5)), []);
        assert_eq!(requests.take_answerable(|arrived_at| arrived_at < at(6)), [(Id(2), 11)]);
        assert_eq!(requests.latest_arrival(), Some(at(7)));
        assert_eq!(requests.take_answerable(|_| true), [(Id(2), 13)]);
        assert_eq!(requests.latest_arrival(), None);
    }

    #[test]
    fn a_request_beyond_the_limit_replaces_the_latest_and_keeps_its_own_time() {
        let mut requests = ReadIndexRequests::default();
        (1..=100).for_each(|number| requests.add(Id(2), number, at(number)));
        assert_eq!(requests.take_answerable(|arrived_at| arrived_at < at(100)), [(Id(2), 15)]);
        assert_eq!(requests.take_answerable(|_| true), [(Id(2), 100)]);
    }
}
