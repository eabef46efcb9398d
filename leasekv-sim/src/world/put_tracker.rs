//! Detects a replica that answers a put with `ok` before it can know that a majority has the put.
//!
//! Such knowledge spreads only through messages, so this module tracks who sent a message to whom. To avoid false
//! alarms, it assumes that every message arrives at once and carries everything that its sender knows.

use std::collections::{HashSet, VecDeque};

/// The largest number of puts that are tracked. If there are more, the oldest ones are forgotten.
const MAX_TRACKED: usize = 64;

/// A set of replicas, with one bit for each index.
pub(crate) type ReplicaSet = u32;

/// The puts that have not been acknowledged to their clients yet.
#[derive(Debug, Default)]
pub(crate) struct PutTracker {
    open: VecDeque<Put>,
    /// Every put that was ever tracked. None is tracked twice, because what the replicas know about it would be missing.
    seen: HashSet<u32>,
}

#[derive(Debug)]
struct Put {
    request: u32,
    /// What each replica may know about the put: `known[i]` contains `j` if replica `i` may have learned that replica
    /// `j` has the put.
    known: Vec<ReplicaSet>,
}

impl PutTracker {
    /// Records that the replica `to` has received a put from a client.
    pub(crate) fn note_request(&mut self, request: u32, to: usize, replicas: usize) {
        let position = self.open.iter().position(|put| put.request == request);
        if position.is_none() && !self.seen.insert(request) {
            return;
        }
        let position = position.unwrap_or_else(|| {
            if self.open.len() == MAX_TRACKED {
                self.open.pop_front();
            }
            let known = vec![0; replicas];
            self.open.push_back(Put { request, known });
            self.open.len() - 1
        });
        self.open[position].known[to] |= 1 << to;
    }

    /// Records a message between two replicas. The simulator cannot interpret the message, so it assumes that the
    /// receiver learns everything that the sender knows.
    pub(crate) fn note_message(&mut self, from: usize, to: usize) {
        for put in &mut self.open {
            let known = put.known[from];
            if known != 0 {
                put.known[to] |= known | 1 << to;
            }
        }
    }

    /// Stops tracking a put, because replica `by` has answered it with `ok`. Returns the replicas that `by` can know to
    /// have the put, or `None` if the put was not tracked.
    pub(crate) fn acknowledge(&mut self, request: u32, by: usize) -> Option<ReplicaSet> {
        let position = self.open.iter().position(|put| put.request == request)?;
        let put = self.open.remove(position)?;
        Some(put.known[by])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_holders_of_a_put_are_known_only_by_messages_that_lead_back() {
        let mut puts = PutTracker::default();
        puts.note_request(7, 0, 5);
        puts.note_message(3, 4);
        puts.note_message(0, 1);
        puts.note_message(0, 2);
        puts.note_message(1, 0);
        puts.note_request(8, 0, 5);
        assert_eq!(puts.acknowledge(7, 0), Some(0b00011), "2 has not answered");
        assert_eq!(puts.acknowledge(7, 0), None, "it is acknowledged");
        puts.note_message(0, 1);
        puts.note_message(1, 2);
        assert_eq!(puts.acknowledge(8, 2), Some(0b00111), "along a route");
    }

    #[test]
    fn the_oldest_puts_are_forgotten() {
        let mut puts = PutTracker::default();
        (0..=MAX_TRACKED as u32).for_each(|request| puts.note_request(request, 0, 3));
        puts.note_request(0, 0, 3);
        assert_eq!(puts.acknowledge(0, 0), None, "a retry proves nothing: a quorum may have the put already");
        assert_eq!(puts.acknowledge(1, 0), Some(1));
    }
}
