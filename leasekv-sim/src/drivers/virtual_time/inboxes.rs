//! The simulator's sockets in virtual time: the messages that each replica has sent to the simulator.
//!
//! This module must never look into the messages. Messages of one replica arrive in the order in which they were sent,
//! as between two sockets on one machine.

use std::collections::VecDeque;
use std::time::Duration;

/// The messages on their way from the replicas to the simulator, in one queue per replica.
#[derive(Debug)]
pub(in crate::drivers) struct Inboxes<T> {
    sockets: Vec<VecDeque<(Duration, T)>>,
    /// The earliest arrival time of all messages, or [`Duration::MAX`] if there are none.
    next_at: Duration,
}

impl<T> Inboxes<T> {
    pub(in crate::drivers) fn new(replicas: usize) -> Inboxes<T> {
        Inboxes { sockets: (0..replicas).map(|_| VecDeque::new()).collect(), next_at: Duration::MAX }
    }

    /// Queues a message from a replica. It arrives at time `at`, or later if it would otherwise overtake an earlier
    /// message from that replica.
    pub(in crate::drivers) fn put(&mut self, replica: usize, at: Duration, what: T) {
        let socket = &mut self.sockets[replica];
        let at = socket.back().map_or(at, |(last, _)| at.max(*last));
        socket.push_back((at, what));
        self.next_at = self.next_at.min(at);
    }

    /// Returns the earliest arrival time of all messages, or [`Duration::MAX`] if there are none.
    pub(in crate::drivers) fn next_at(&self) -> Duration {
        self.next_at
    }

    /// Removes and returns a replica's next message, if it has arrived.
    pub(in crate::drivers) fn take(&mut self, replica: usize, now: Duration) -> Option<T> {
        let socket = &mut self.sockets[replica];
        let (_, what) = socket.pop_front_if(|(at, _)| *at <= now)?;
        self.update_next_at();
        Some(what)
    }

    /// Discards all messages that `replica` has sent and the simulator has not yet taken, even those still in flight.
    pub(in crate::drivers) fn close(&mut self, replica: usize) {
        self.sockets[replica].clear();
        self.update_next_at();
    }

    fn update_next_at(&mut self) {
        let first = self.sockets.iter().filter_map(VecDeque::front);
        self.next_at = first.map(|(at, _)| *at).min().unwrap_or(Duration::MAX);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_of_each_is_had_at_a_time_in_the_order_of_sending_and_nothing_of_the_closed() {
        let at = Duration::from_millis;
        let mut inboxes = Inboxes::new(3);
        assert_eq!(inboxes.next_at(), Duration::MAX);
        for (replica, due, what) in [(1, 5, "a"), (1, 3, "b"), (0, 5, "c"), (2, 4, "d"), (1, 9, "e")] {
            inboxes.put(replica, at(due), what);
        }
        assert_eq!(inboxes.next_at(), at(4));
        inboxes.close(2);
        assert_eq!(inboxes.next_at(), at(5));
        let mut turn = |now| [0, 1, 2].map(|replica| inboxes.take(replica, at(now)));
        assert_eq!(turn(4), [None, None, None]);
        assert_eq!(turn(5), [Some("c"), Some("a"), None]);
        assert_eq!(turn(5), [None, Some("b"), None], "it was sent behind the first");
        assert_eq!(turn(8), [None, None, None]);
        assert_eq!(inboxes.next_at(), at(9));
    }
}
