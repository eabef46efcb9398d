//! Tracks which Raft writes are durable. A write must not be acknowledged before a sync that covers it has finished.
//!
//! Each submission of jobs to the disk thread gets a [`Ticket`] with an increasing number. The disk thread runs the
//! jobs in order, and after a sync it reports the number of the last ticket whose jobs are durable. A write that was
//! submitted while a sync was running has a higher number than that sync reports, so it waits for the next sync.

use std::collections::VecDeque;

use leasekv::consensus::Time;

/// Identifies one submission to the disk thread. Later submissions have higher tickets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Ticket(pub(crate) u64);

impl Ticket {
    /// Whether this submission is durable, given that the disk thread has `reported` that all tickets up to this number
    /// are durable.
    pub(crate) fn is_covered_by(self, reported: u64) -> bool {
        self.0 <= reported
    }
}

/// A Raft write that was passed to the disk thread.
#[derive(Debug)]
pub(crate) struct RaftWrite {
    pub ticket: Ticket,
    /// The sequence number that Raft gave this write.
    pub number: u64,
    /// When the write was taken from Raft. The sync latency is measured from this time.
    pub at: Time,
    /// The write's length in the log.
    pub bytes: usize,
}

#[derive(Debug, Default)]
pub(crate) struct Submissions {
    /// The number of the latest ticket.
    last: u64,
    /// The Raft writes that are not durable yet, oldest first.
    in_flight: VecDeque<RaftWrite>,
}

impl Submissions {
    pub(crate) fn next_ticket(&mut self) -> Ticket {
        self.last += 1;
        Ticket(self.last)
    }

    pub(crate) fn add(&mut self, write: RaftWrite) {
        self.in_flight.push_back(write);
    }

    /// Removes the Raft writes whose tickets the disk thread has `reported` as durable, and calls `note` for each of
    /// them. Returns the sequence number of the newest removed write, if there is any.
    pub(crate) fn take_durable(&mut self, reported: u64, mut note: impl FnMut(&RaftWrite)) -> Option<u64> {
        let mut newest = None;
        while let Some(write) = self.in_flight.pop_front_if(|write| write.ticket.is_covered_by(reported)) {
            note(&write);
            newest = Some(write.number);
        }
        newest
    }

    /// Forgets the Raft writes in flight, so that they are never reported as durable.
    pub(crate) fn abandon(&mut self) {
        self.in_flight.clear();
    }

    pub(crate) fn unsynced(&self) -> usize {
        self.in_flight.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sync_covers_only_the_writes_that_were_submitted_before_it() {
        let mut submissions = Submissions::default();
        for number in [10, 20, 30, 40] {
            let ticket = submissions.next_ticket();
            submissions.add(RaftWrite { ticket, number, at: Time::from_epoch(std::time::Duration::ZERO), bytes: 0 });
        }
        let mut noted = Vec::new();
        let newest = [0, 2, 2, 3].map(|reported| submissions.take_durable(reported, |write| noted.push(write.number)));
        assert_eq!((newest, noted, submissions.unsynced()), ([None, Some(20), None, Some(30)], vec![10, 20, 30], 1));
        submissions.abandon();
        assert_eq!((submissions.take_durable(4, |_| ()), submissions.next_ticket()), (None, Ticket(5)));
    }
}
