//! The requests that need a position in the log: writes, and reads that must run after a pending write.
//!
//! They are numbered in a *run*, and sent to the leader in order. The log contains them in the same order, so each mark
//! of the current run refers to the front of this queue.
//!
//! A write must not be applied twice. So it is sent again in a new run only if the copy that was sent in the old run
//! can no longer commit. If this member cannot tell whether the write has committed, it closes the client's connection
//! instead.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::Hasher;
use std::ops::Range;
use std::time::Duration;

use ::log::error;
use siphasher::sip::SipHasher13;

use super::pending::{Pending, Queue, Role};
use crate::member::clients::tracking::{Accesses, Scripts};
use crate::member::clients::{Clients, ConnectionId, EndedRun, GivenUp, Submitted, may_wait};
use crate::member::forwarding::mistakes::{Mistake, makes};
use crate::member::message::{Item, Message, Parcel, Restrictions};
use crate::redis::Keyspace;
use crate::redis::keyspace::observing::Calls;
use crate::redis::keyspace::padding_bytes;
use crate::redis::keyspace::waiting::KeyId;
use crate::redis::marks::Ticket;
use leasekv::consensus::Term;

/// A sequence of requests that are numbered from 0, and sent in one term.
#[derive(Clone, Copy, Debug)]
struct Run {
    id: u64,
    term: Term,
    /// The number of the first request in the queue.
    first: u64,
    /// How many requests at the front of the queue count as sent. It decreases if the leader reports a lost parcel.
    sent: usize,
    /// How many requests in the queue have ever been sent, and so may be in the log.
    ever_sent: usize,
}

#[derive(Debug)]
pub(crate) struct LogQueue {
    queue: Queue,
    /// The current run. `None` if a new run must begin, in which all queued requests are sent again.
    run: Option<Run>,
    /// Generates the IDs of runs.
    random: SipHasher13,
    /// The keys from which a woken pop in `queue`, such as a `BLPOP`, will take an element. The value is the serial
    /// number of the last such pop.
    popping: BTreeMap<KeyId, u64>,
    /// The connections of which a write was dropped, with the serial numbers from that write on. Their writes among these
    /// are not sent, not even in a later run, because a client relies on the order of its requests.
    dropped: BTreeMap<ConnectionId, Range<u64>>,
}

impl LogQueue {
    pub(super) fn new(random: SipHasher13) -> LogQueue {
        LogQueue { queue: Queue::default(), run: None, random, popping: BTreeMap::new(), dropped: BTreeMap::new() }
    }

    pub(super) fn requests(&self) -> &Queue {
        &self.queue
    }

    #[inline]
    pub(super) fn push(&mut self, pending: Pending) {
        self.queue.push(pending);
    }

    /// Whether a read uses a key from which a woken request in the queue will pop. The read must then run after that
    /// pop.
    pub(super) fn awaits_pop(&self, read: &Submitted, args: &[&[u8]], keyspace: &Keyspace) -> bool {
        !self.popping.is_empty() && keyspace.key_ids(read.spec, args).any(|key| self.popping.contains_key(&key))
    }

    /// Records that the request `serial` is a woken pop from `keys`.
    pub(super) fn note_popping(&mut self, serial: u64, keys: impl Iterator<Item = KeyId>) {
        self.popping.extend(keys.map(|key| (key, serial)));
    }

    /// Begins a new run if there is none, or if the current run is over. All queued requests are then sent again.
    ///
    /// A run is over if `term` is later than the run's term, and none of its requests can still commit. The second
    /// condition keeps a write from being applied twice. It holds in two cases:
    ///
    /// - No queued request has been sent.
    /// - An entry of a later term has been applied. Terms never decrease along the log, so no entry of the run's term
    ///   can follow.
    pub(crate) fn follow_term(&mut self, term: Term, applied_term: Term) {
        if let Some(run) = self.run.take_if(|run| run.term < term && (run.ever_sent == 0 || run.term < applied_term)) {
            assert!(run.term < applied_term || !self.has_sent_write(), "a sent write needs a fence before a new run");
        }
        if self.run.is_none() {
            // The requests will get a new trial, so drop what was recorded in the last one.
            (0..self.queue.len()).for_each(|position| self.queue.set_scripts(position, None));
            self.queue.iter_mut_from(0).for_each(|pending| pending.was_sent = false);
            self.random.write_u8(1);
            self.run = Some(Run { id: self.random.finish(), term, first: 0, sent: 0, ever_sent: 0 });
        }
    }

    /// Returns the next parcel for the leader of `term`, of about `max_bytes`. `is_connected` returns whether the
    /// client of a blocking request still expects an element.
    pub(crate) fn next_parcel(
        &mut self,
        term: Term,
        max_bytes: usize,
        is_connected: impl Fn(ConnectionId) -> bool,
    ) -> Option<Parcel> {
        let run = self.run.as_mut().filter(|run| run.term == term && run.sent < self.queue.len())?;
        let first = run.first + run.sent as u64;
        let (mut items, mut writes, mut padding) = (Vec::new(), Vec::new(), 0);
        let (mut tracked, mut restrictions) = (Vec::new(), Restrictions::default());
        for pending in self.queue.iter_mut_from(run.sent) {
            let request = &pending.request;
            // A blocking request whose client has gone is abandoned, so that it pops no element. A request that was
            // sent before is sent again, because it may already be in the log.
            let has_lost_client = || may_wait(request.spec, &pending.args()) && !is_connected(request.connection);
            let is_dropped = self.dropped.get(&request.connection).is_some_and(|it| it.contains(&pending.serial));
            if pending.role == Role::Write && run.sent >= run.ever_sent && (is_dropped || has_lost_client()) {
                assert!(!pending.was_sent, "a write that may be in the log must keep its number");
                pending.role = Role::Abandoned;
            }
            pending.was_sent = true;
            if pending.role == Role::Write {
                items.push(Item::write(request.protocol));
                writes.extend_from_slice(&pending.args);
                padding += padding_bytes(request.spec, &pending.args());
                if request.interest.tracks_reads && request.class.is_expensive() {
                    tracked.push(run.first + run.sent as u64);
                }
                if let Some(requester) = &request.requester {
                    padding += restrictions.add(run.first + run.sent as u64, requester);
                }
                // Only the simulation turns this deliberate bug on, to prove that its checks find it.
                pending.request.requester.take_if(|_| makes(Mistake::RightsOnlyOnce));
            } else {
                items.push(Item::Placeholder);
            }
            run.sent += 1;
            if writes.len() + padding >= max_bytes {
                break;
            }
        }
        run.ever_sent = run.ever_sent.max(run.sent);
        Some(Parcel { term, run: run.id, first, items, writes, tracked, restrictions })
    }

    fn has_sent_write(&self) -> bool {
        self.queue.iter().any(|pending| pending.was_sent && pending.role == Role::Write)
    }

    /// Returns a *probe*: a message that says how many requests of the current run were sent. The leader of `term`
    /// compares that with the number it has received, and asks for the missing ones.
    pub(crate) fn probe(&self, term: Term) -> Message {
        match self.run.filter(|run| run.term == term) {
            Some(run) => Message::Probe { run: run.id, sent: run.first + run.sent as u64 },
            None => Message::Probe { run: 0, sent: 0 },
        }
    }

    /// The current run, and the writes in the queue that may be in the log, each with its number.
    fn sent_writes(&self) -> Option<(Run, impl Iterator<Item = (u64, &Pending)>)> {
        let run = self.run?;
        let sent = (run.first..).zip(self.queue.iter().take(run.ever_sent));
        Some((run, sent.filter(|(_, pending)| pending.role == Role::Write)))
    }

    /// What is needed to recognize this member's pops in the log after the current run has ended.
    pub(crate) fn as_ended_run(&self) -> Option<EndedRun> {
        let (Run { id, term, .. }, writes) = self.sent_writes()?;
        let writes = writes.map(|(number, it)| (number, it.request.is_returnable.then_some(it.request.connection)));
        Some(EndedRun { id, term, writes: writes.collect() })
    }

    /// Tells the leader which scripts come from closed connections, and which writes from clients that have given up, if
    /// there are any. The leader drops the former when a request reaches the time limit, and the latter after a stall,
    /// each with the later writes of its connection.
    pub(crate) fn report_closed(&self, clients_given_up: &GivenUp, clients: &Clients) -> Option<Message> {
        let ((run, writes), mut connections, mut given_up) = (self.sent_writes()?, BTreeSet::new(), Vec::new());
        // A write that is missing from the report would run although an earlier one of its connection was dropped.
        let is_complete = run.ever_sent == self.queue.len();
        let writes = Vec::from_iter(writes.filter_map(|(number, write)| {
            let connection = write.request.connection;
            let has_given_up = is_complete && clients_given_up.may_leader_drop(&write.request);
            given_up.extend(has_given_up.then_some(number));
            if has_given_up || clients.is_abandoned_script(&write.request, &write.args()) {
                connections.insert(connection);
            }
            connections.contains(&connection).then_some((number, connection.0))
        }));
        (!writes.is_empty()).then_some(Message::OfClosed { run: run.id, writes, given_up })
    }

    /// Drops the unsent writes of clients that have given up, with the later writes of their connections.
    pub(super) fn drop_unsent(&mut self, given_up: &GivenUp, next_serial: u64, clients: &mut Clients) {
        for write in self.queue.iter().skip(self.run.map_or(0, |run| run.ever_sent)) {
            if given_up.drops(&write.request) {
                self.dropped.entry(write.request.connection).or_insert(write.serial..next_serial);
                clients.close(write.request.connection);
            }
        }
    }

    /// Keeps a connection's unsent writes with these serial numbers from being sent.
    pub(super) fn drop_writes(&mut self, connection: ConnectionId, serials: Range<u64>) {
        self.dropped.insert(connection, serials);
    }

    /// Marks the requests of the run `id` as unsent, starting with number `from`, so that they are sent again.
    pub(crate) fn resend(&mut self, id: u64, from: u64) {
        if let Some(run) = self.run.as_mut().filter(|run| run.id == id) {
            // The message may be old, so that request `from` has been applied since.
            run.sent = run.sent.min(usize::try_from(from.max(run.first) - run.first).unwrap_or(usize::MAX));
        }
    }

    /// Records how long requests took in the leader's trials. Each request is identified by its run and its number.
    pub(crate) fn note_durations(&mut self, durations: &[(u64, u64, Duration)]) {
        for &(run, number, took) in durations {
            if let Some(position) = self.position_of(Ticket { run, number }) {
                self.queue.set_took(position, took);
            }
        }
    }

    /// Stores the commands that a request's scripts have called in this member's own trial, if they are needed.
    pub(crate) fn note_calls(&mut self, ticket: Ticket, calls: Calls) {
        if let Some(position) = self.position_of(ticket)
            && self.queue[position].request.interest.needs_calls()
            && self.queue[position].scripts.is_none()
        {
            self.queue.set_scripts(position, Some(Scripts::Recorded(calls)));
        }
    }

    /// Records which keys a request's scripts have used at the leader. A request has only one trial in its run, so a
    /// record that it already has is complete, and is kept.
    pub(super) fn note_accesses(&mut self, ticket: Ticket, accesses: Accesses) {
        if let Some(position) = self.position_of(ticket).filter(|it| self.queue[*it].scripts.is_none()) {
            self.queue.set_scripts(position, Some(Scripts::Reported(accesses)));
        }
    }

    /// The position of the request that has this ticket; `None` if it has left the queue, or the ticket is of another run.
    fn position_of(&self, ticket: Ticket) -> Option<usize> {
        let position = ticket.number.checked_sub(self.run.filter(|run| run.id == ticket.run)?.first)?;
        usize::try_from(position).ok().filter(|position| *position < self.queue.len())
    }

    /// Returns whether a mark's `ticket` is that of the first request, and the `count` requests that the mark covers
    /// have been sent; `None` if the ticket is of another run. `false` means that the leader has a bug.
    pub(super) fn is_next(&self, ticket: Ticket, count: u64) -> Option<bool> {
        let run = self.run.filter(|run| run.id == ticket.run)?;
        let is_next = ticket.number == run.first && count <= run.ever_sent as u64;
        if !is_next {
            error!("the log contains this member's request {}, but request {} was expected", ticket.number, run.first);
        }
        Some(is_next)
    }

    /// Removes the first request, because its position in the log has been reached.
    #[inline]
    pub(super) fn pop(&mut self) -> Pending {
        let run = self.run.as_mut().expect("a mark has named the run");
        let first = self.queue.pop().filter(|first| first.was_sent).expect("only sent requests are in the log");
        // `sent` is 0 if an old `Resend` has asked for a request that was in the log by then.
        (run.first, run.sent, run.ever_sent) = (run.first + 1, run.sent.max(1) - 1, run.ever_sent - 1);
        first
    }

    /// The connections with a write that may be in the log.
    pub(super) fn writers(&self) -> BTreeSet<ConnectionId> {
        let writes = self.sent_writes().into_iter().flat_map(|(_, writes)| writes);
        writes.map(|(_, write)| write.request.connection).collect()
    }

    /// `connections` must include all [`writers`](Self::writers), and the run must end next.
    pub(super) fn drop_connections(&mut self, connections: &BTreeSet<ConnectionId>) {
        self.queue.drop_connections(connections);
        assert!(self.run.is_none() || !self.has_sent_write(), "a write that may commit would be sent again");
    }

    pub(super) fn end_run(&mut self) {
        self.run = None;
    }

    /// Drops the bookkeeping for requests that have been answered.
    pub(super) fn end_turn(&mut self, next_serial: u64) {
        let oldest = self.queue.front().map_or(next_serial, |first| first.serial);
        self.popping.retain(|_, serial| *serial >= oldest);
        self.dropped.retain(|_, serials| serials.end > oldest);
        self.queue.assert_invariants();
        debug_assert!(self.queue.iter().is_sorted_by(|a, b| a.serial < b.serial));
        if let Some(Run { sent, ever_sent, .. }) = self.run {
            assert!(sent <= ever_sent && ever_sent <= self.queue.len());
            debug_assert!(self.queue.iter().enumerate().all(|(at, pending)| pending.was_sent == (at < ever_sent)));
        }
    }
}
