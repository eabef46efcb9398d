//! Tells which of the submissions to the disk thread a finished sync covers. Nothing may be acknowledged before that.
//!
//! The disk thread works in order, and reports the number of the last [`Ticket`] whose jobs are durable. Writes that were
//! submitted during a sync have to wait for the next one.

use std::collections::VecDeque;

use leasekv::consensus::Time;

/// Identifies one submission to the disk thread. Later submissions have higher tickets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ticket(pub(crate) u64);

impl Ticket {
    /// Whether this submission is durable once the disk thread has `reported` that number.
    pub(crate) fn is_covered_by(self, reported: u64) -> bool {
        self.0 <= reported
    }
}

/// A Raft write that was passed to the disk thread.
#[derive(Debug)]
pub(crate) struct RaftWrite {
    pub ticket: Ticket,
    /// The sequence number that Raft gave it.
    pub number: u64,
    pub at: Time,
    /// Its length in the log.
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

    /// Removes the Raft writes that are durable by what the disk thread has `reported`, and shows each to `note`. Returns
    /// the sequence number of the newest one.
    pub(crate) fn take_durable(&mut self, reported: u64, mut note: impl FnMut(&RaftWrite)) -> Option<u64> {
        let mut newest = None;
        while let Some(write) = self.in_flight.pop_front_if(|write| write.ticket.is_covered_by(reported)) {
            note(&write);
            newest = Some(write.number);
        }
        newest
    }

    /// Drops the Raft writes in flight, which will never count as durable.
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
