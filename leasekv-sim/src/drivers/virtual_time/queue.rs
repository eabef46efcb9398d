//! A generic queue that orders items by their arrival time in the simulation. Items with the same arrival time come out
//! in the order in which they were pushed.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::time::Duration;

/// A priority queue of in-flight items, such as messages, ordered by arrival time.
#[derive(Debug)]
pub(in crate::drivers) struct Queue<T> {
    /// A min-heap of (arrival time in nanoseconds, sequence number, index into `slots`). The items themselves are
    /// stored in `slots`, so that the heap has less data to move.
    due: BinaryHeap<Reverse<(u64, u64, usize)>>,
    slots: Vec<Option<T>>,
    free: Vec<usize>,
    /// The number of pushes so far. It gives each item a sequence number, which breaks ties between equal arrival
    /// times.
    pushed: u64,
}

impl<T> Queue<T> {
    pub(in crate::drivers) fn new() -> Queue<T> {
        Queue { due: BinaryHeap::new(), slots: Vec::new(), free: Vec::new(), pushed: 0 }
    }

    pub(in crate::drivers) fn len(&self) -> usize {
        self.due.len()
    }

    /// Adds an item that arrives at `at`.
    pub(in crate::drivers) fn push(&mut self, at: Duration, what: T) {
        let slot = self.free.pop().unwrap_or_else(|| {
            self.slots.push(None);
            self.slots.len() - 1
        });
        let before = self.slots[slot].replace(what);
        debug_assert!(before.is_none(), "the place is free");
        self.pushed += 1;
        let at_ns = u64::try_from(at.as_nanos()).unwrap_or(u64::MAX);
        self.due.push(Reverse((at_ns, self.pushed, slot)));
    }

    /// Returns the arrival time of the next item, or [`Duration::MAX`] if there is none.
    pub(in crate::drivers) fn next_at(&self) -> Duration {
        let next = self.due.peek();
        next.map_or(Duration::MAX, |Reverse((at_ns, ..))| Duration::from_nanos(*at_ns))
    }

    /// Removes and returns the next item if it satisfies `is_wanted`.
    pub(in crate::drivers) fn pop_if(&mut self, is_wanted: impl Fn(Duration, &T) -> bool) -> Option<T> {
        let &Reverse((at_ns, _, slot)) = self.due.peek()?;
        let next = self.slots[slot].as_ref()?;
        is_wanted(Duration::from_nanos(at_ns), next).then(|| self.pop()).flatten()
    }

    /// Removes and returns the next item.
    pub(in crate::drivers) fn pop(&mut self) -> Option<T> {
        let Reverse((_, _, slot)) = self.due.pop()?;
        self.free.push(slot);
        self.slots[slot].take()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_due_first_comes_first_and_of_that_what_was_sent_first() {
        let at = Duration::from_millis;
        let mut queue = Queue::new();
        for (due, what) in [(3, "d"), (1, "a"), (2, "c"), (1, "b")] {
            queue.push(at(due), what);
        }
        assert_eq!(queue.next_at(), at(1));
        assert_eq!(queue.pop_if(|due, _| due > at(1)), None);
        let both = [queue.pop(), queue.pop_if(|due, what| due == at(1) && *what == "b")];
        assert_eq!(both, [Some("a"), Some("b")]);
        // These pushes reuse the storage of the popped items. That must not affect the order.
        queue.push(at(2), "after c");
        queue.push(at(3), "after d");
        assert_eq!(queue.len(), 4);
        let rest: Vec<_> = std::iter::from_fn(|| queue.pop()).collect();
        assert_eq!(rest, ["c", "after c", "d", "after d"]);
        assert_eq!(queue.next_at(), Duration::MAX);
        assert_eq!(queue.pop_if(|_, _| true), None);
    }
}
