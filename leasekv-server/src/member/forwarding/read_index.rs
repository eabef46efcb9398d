//! Queues the ReadIndex requests that members send to the leader for their clients' reads. A request waits until it is
//! [confirmed](crate::member::log::confirm_request) that this member still led when those reads arrived.

use std::collections::BTreeMap;

use leasekv::consensus::ReadIndexRequest;
use leasekv::id::Id;

/// The limit on the waiting requests of one member. Beyond it, a new request replaces that member's latest request. The
/// response to the new request also covers the reads of the replaced one.
const MAX_READ_INDEX_REQUESTS: usize = 16;

/// The unanswered ReadIndex requests of one term, with their serial numbers. Each member's requests are in the order of
/// their arrival.
#[derive(Debug, Default)]
pub(super) struct ReadIndexRequests(BTreeMap<Id, Vec<(u64, ReadIndexRequest)>>);

impl ReadIndexRequests {
    /// Adds a request. A request can be answered once the leadership is confirmed after its arrival, so arrival times
    /// must not move forward, or a steady stream of requests could delay the response forever. A repetition of the
    /// latest request is therefore ignored, and a new request is queued beside the earlier ones.
    pub(super) fn add(&mut self, serial: u64, request: ReadIndexRequest) {
        let waiting = self.0.entry(request.asker).or_default();
        if waiting.last().is_none_or(|(latest, _)| *latest != serial) {
            waiting.truncate(MAX_READ_INDEX_REQUESTS - 1);
            waiting.push((serial, request));
        }
    }

    /// Removes and returns the requests that `confirm` accepts, with their serial numbers.
    pub(super) fn take_answerable(
        &mut self,
        mut confirm: impl FnMut(ReadIndexRequest) -> bool,
    ) -> Vec<(u64, ReadIndexRequest)> {
        let mut answerable = Vec::new();
        self.0.retain(|_, waiting| {
            answerable.extend(waiting.extract_if(.., |(_, request)| confirm(*request)));
            !waiting.is_empty()
        });
        answerable
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use leasekv::consensus::Time;

    fn at(ms: u64) -> Time {
        Time::from_epoch(Duration::from_millis(ms))
    }

    fn arrived(ms: u64) -> ReadIndexRequest {
        ReadIndexRequest { asker: Id(2), incarnation: None, arrived_at: at(ms) }
    }

    #[test]
    fn only_a_later_round_answers_a_request_and_repetitions_do_not_delay_it() {
        let mut requests = ReadIndexRequests::default();
        for (serial, ms) in [(10, 5), (11, 5), (11, 6), (12, 6), (13, 7)] {
            requests.add(serial, arrived(ms));
        }
        assert_eq!(requests.take_answerable(|it| it.arrived_at < at(5)), []);
        assert_eq!(requests.take_answerable(|it| it.arrived_at < at(6)), [(10, arrived(5)), (11, arrived(5))]);
        assert!(!requests.is_empty());
        assert_eq!(requests.take_answerable(|_| true), [(12, arrived(6)), (13, arrived(7))]);
        assert!(requests.is_empty());
    }

    #[test]
    fn a_request_beyond_the_limit_replaces_the_latest_and_keeps_its_own_time() {
        let mut requests = ReadIndexRequests::default();
        (1..=100).for_each(|number| requests.add(number, arrived(number)));
        assert_eq!(requests.take_answerable(|it| it.arrived_at < at(100)).len(), 15);
        assert_eq!(requests.take_answerable(|_| true), [(100, arrived(100))]);
    }
}
