//! A queue of waiting client requests, ordered both by arrival and by timeout.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::client::{Operation, Request};
use super::options::Limits;
use crate::consensus::Time;

/// A waiting request.
#[derive(Clone, Debug)]
pub(super) struct Held<T> {
    pub request: Request,
    /// The time at which the request arrived.
    pub since: Time,
    /// The request's deadline. If the request is still waiting then, the client is redirected to another replica.
    pub until: Time,
    pub extra: T,
}

impl<T> Held<T> {
    pub(super) fn new(request: Request, now: Time, wait: Duration, extra: T) -> Held<T> {
        Held { request, since: now, until: now + wait, extra }
    }
}

/// A request's position in the queue: its arrival time, and a sequence number to break ties.
type ArrivalKey = (Time, u64);

/// Waiting requests, limited in number and total size.
#[derive(Clone, Debug)]
pub(super) struct Queue<T> {
    pub(super) by_arrival: BTreeMap<ArrivalKey, Held<T>>,
    by_deadline: BTreeSet<(Time, ArrivalKey)>,
    bytes: usize,
    arrivals: u64,
}

impl<T> Default for Queue<T> {
    fn default() -> Self {
        Queue { by_arrival: BTreeMap::new(), by_deadline: BTreeSet::new(), bytes: 0, arrivals: 0 }
    }
}

impl<T> Queue<T> {
    pub(super) fn len(&self) -> usize {
        self.by_arrival.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.by_arrival.is_empty()
    }

    /// Adds a request, or returns it as an error if there is no room.
    pub(super) fn push(&mut self, held: Held<T>, limits: &Limits) -> Result<(), Box<Request>> {
        let bytes = self.bytes + size(&held.request);
        if self.len() >= limits.max_held_requests || bytes > limits.max_held_bytes {
            return Err(Box::new(held.request));
        }
        self.bytes = bytes;
        self.arrivals += 1;
        let key = (held.since, self.arrivals);
        self.by_deadline.insert((held.until, key));
        self.by_arrival.insert(key, held);
        Ok(())
    }

    /// The time at which the next request times out; `None` if the queue is empty.
    pub(super) fn next_deadline(&self) -> Option<Time> {
        self.by_deadline.first().map(|(until, _)| *until)
    }

    /// Removes and returns the request that arrived first.
    pub(super) fn pop_first(&mut self) -> Option<Held<T>> {
        let key = *self.by_arrival.keys().next()?;
        self.remove(key)
    }

    /// Removes and returns the request with the earliest timeout, if it has timed out by `now`.
    pub(super) fn pop_expired(&mut self, now: Time) -> Option<Held<T>> {
        let (_, key) = *self.by_deadline.first().filter(|(until, _)| *until <= now)?;
        self.remove(key)
    }

    /// Removes and returns all requests for which `is_ready` returns `true`, in the order of arrival.
    pub(super) fn take_ready(&mut self, is_ready: impl Fn(&Held<T>) -> bool) -> Vec<Held<T>> {
        let ready: Vec<ArrivalKey> =
            self.by_arrival.iter().filter(|(_, held)| is_ready(held)).map(|(key, _)| *key).collect();
        ready.into_iter().filter_map(|key| self.remove(key)).collect()
    }

    /// Removes and returns all requests, in the order of arrival.
    pub(super) fn take_all(&mut self) -> impl Iterator<Item = Held<T>> + use<T> {
        std::mem::take(self).by_arrival.into_values()
    }

    fn remove(&mut self, key: ArrivalKey) -> Option<Held<T>> {
        let held = self.by_arrival.remove(&key)?;
        self.by_deadline.remove(&(held.until, key));
        self.bytes -= size(&held.request);
        Some(held)
    }
}

/// The total length of a request's strings, in bytes.
fn size(request: &Request) -> usize {
    let operation = match &request.operation {
        Operation::Get { key } => key.len(),
        Operation::Put { key, value } => key.len() + value.len(),
    };
    request.mid.len() + operation
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::id::Id;

    fn held(mid: &str, until_ms: u64) -> Held<()> {
        let at = |ms| Time::from_epoch(Duration::from_millis(ms));
        Held {
            request: Request {
                client: Id(0x15),
                mid: mid.to_owned(),
                operation: Operation::Get { key: "k".to_owned() },
            },
            since: at(0),
            until: at(until_ms),
            extra: (),
        }
    }

    #[test]
    fn they_are_served_as_they_came_and_passed_on_as_their_waiting_ends() {
        let mut queue = Queue::default();
        for (mid, until_ms) in [("a", 30), ("b", 10), ("c", 20)] {
            queue.push(held(mid, until_ms), &Limits::default()).expect("room");
        }
        let now = Time::from_epoch(Duration::from_millis(20));
        let mids = |all: Vec<Held<()>>| all.into_iter().map(|it| it.request.mid).collect::<Vec<_>>();
        let ended = std::iter::from_fn(|| queue.pop_expired(now)).collect();
        assert_eq!(mids(ended), ["b", "c"]);
        queue.push(held("d", 5), &Limits::default()).expect("room");
        assert_eq!(mids(queue.take_all().collect()), ["a", "d"]);
        assert_eq!((queue.len(), queue.next_deadline()), (0, None));
    }

    #[test]
    fn what_there_is_no_room_for_is_given_back() {
        let few = Limits { max_held_requests: 1, ..Limits::default() };
        let mut queue = Queue::default();
        queue.push(held("a", 1), &few).expect("room");
        assert_eq!(queue.push(held("b", 1), &few).expect_err("full").mid, "b");
        let small = Limits { max_held_bytes: 3, ..Limits::default() };
        assert_eq!(queue.push(held("cc", 1), &small).expect_err("full").mid, "cc");
    }
}
