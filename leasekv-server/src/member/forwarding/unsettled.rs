//! Keeps a connection's requests in order although they wait in different queues of the [`Origin`](super::Origin).
//!
//! Most requests outside the log run as soon as their read index is applied, so they cannot be overtaken. Two kinds
//! can. A *deferred* request waits for the turn's time budget, so the later reads of its connection must be deferred
//! too. And an [attempt](crate::redis::Keyspace::attempt) may be given up. It then *moves* to the log, with all later
//! requests of its connection. It also moves if one of those needs the log, because afterwards it would be too late.

use rustc_hash::FxHashMap;

use crate::member::clients::ConnectionId;

#[derive(Debug, Default)]
struct Counts {
    /// The requests that wait for their read index, and may then be deferred or given up.
    attempts: usize,
    deferred: usize,
    /// No such request has a lower serial number.
    since: u64,
    is_moving: bool,
}

/// The connections that have such requests.
#[derive(Debug, Default)]
pub(super) struct Unsettled {
    connections: FxHashMap<ConnectionId, Counts>,
    moving: Vec<ConnectionId>,
}

impl Unsettled {
    fn counts(&mut self, connection: ConnectionId, serial: u64) -> &mut Counts {
        let counts = self.connections.entry(connection).or_insert(Counts { since: serial, ..Counts::default() });
        counts.since = counts.since.min(serial);
        counts
    }

    /// Counts a request that has entered the queue of `deferred` ones, or else an attempt.
    pub(super) fn add(&mut self, connection: ConnectionId, serial: u64, is_deferred: bool) {
        let counts = self.counts(connection, serial);
        *(if is_deferred { &mut counts.deferred } else { &mut counts.attempts }) += 1;
    }

    /// Undoes [`add`](Self::add).
    pub(super) fn remove(&mut self, connection: ConnectionId, is_deferred: bool) {
        let counts = self.connections.get_mut(&connection).expect("the request was counted");
        let count = if is_deferred { &mut counts.deferred } else { &mut counts.attempts };
        *count = count.checked_sub(1).expect("the request was counted");
        if counts.attempts + counts.deferred == 0 && !counts.is_moving {
            self.connections.remove(&connection);
        }
    }

    #[inline]
    pub(super) fn has(&self, connection: ConnectionId) -> bool {
        self.connections.contains_key(&connection)
    }

    #[inline]
    pub(super) fn has_deferred(&self, connection: ConnectionId) -> bool {
        self.connections.get(&connection).is_some_and(|counts| counts.deferred > 0)
    }

    /// Lets a connection's requests move, from its first unsettled one or from `serial`, whichever is earlier.
    pub(super) fn begin_move(&mut self, connection: ConnectionId, serial: u64) {
        if !std::mem::replace(&mut self.counts(connection, serial).is_moving, true) {
            self.moving.push(connection);
        }
    }

    #[inline]
    pub(super) fn must_move(&self, connection: ConnectionId, serial: u64) -> bool {
        !self.moving.is_empty()
            && self.connections.get(&connection).is_some_and(|it| it.is_moving && it.since <= serial)
    }

    /// The lowest serial number that may have to move; `None` if nothing does.
    #[inline]
    pub(super) fn first_to_move(&self) -> Option<u64> {
        self.moving.iter().filter_map(|connection| Some(self.connections.get(connection)?.since)).min()
    }

    pub(super) fn end_moves(&mut self) {
        self.moving.drain(..).for_each(|connection| _ = self.connections.remove(&connection));
    }

    pub(super) fn forget(&mut self, connection: ConnectionId) {
        self.connections.remove(&connection);
    }

    /// The numbers of all attempts, and of all deferred requests.
    pub(super) fn totals(&self) -> (usize, usize) {
        self.connections.values().fold((0, 0), |sums, it| (sums.0 + it.attempts, sums.1 + it.deferred))
    }
}
