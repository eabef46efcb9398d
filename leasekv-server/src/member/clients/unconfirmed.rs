//! The queue of reads that wait until a quorum has confirmed that this member still leads.
//!
//! A leader without a lease gets that confirmation from a *round* of heartbeats, as in Raft's ReadIndex. Later requests
//! of the same connections, including writes, wait in this queue too, so that they keep their order.

use std::collections::{BTreeSet, VecDeque};

use super::request::{ConnectionId, Packed, Submitted};
use crate::member::log::Core;
use crate::redis::Kind;
use leasekv::consensus::Time;

/// The requests in the order of their arrival. Each connection's limits on unanswered requests bound their number.
#[derive(Debug, Default)]
pub(super) struct Unconfirmed {
    requests: VecDeque<Packed>,
    /// The connections that have had a request here since the queue was last empty.
    connections: BTreeSet<ConnectionId>,
    /// The connections whose first request here is an `XREAD`, in which a `$` has yet to be resolved.
    stream_readers: BTreeSet<ConnectionId>,
    bytes: usize,
    latest_arrival: Option<Time>,
}

impl Unconfirmed {
    pub(super) fn len(&self) -> usize {
        self.requests.len()
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn latest_arrival(&self) -> Option<Time> {
        self.latest_arrival
    }

    /// Whether the next request of `connection` must join this queue, so that it does not overtake an earlier one.
    pub(super) fn has(&self, connection: ConnectionId) -> bool {
        self.connections.contains(&connection)
    }

    pub(super) fn first(&self) -> Option<&Submitted> {
        self.requests.front().map(|(request, _)| request)
    }

    pub(super) fn push(&mut self, (request, args): Packed) {
        self.latest_arrival = self.latest_arrival.max(Some(request.arrived_at));
        let is_first = self.requests.back().is_none_or(|(last, _)| last.connection != request.connection)
            && self.connections.insert(request.connection);
        if is_first && request.spec.may_block() && request.spec.kind == Kind::Read {
            self.stream_readers.insert(request.connection);
        }
        self.bytes += args.len();
        self.requests.push_back((request, args));
    }

    /// Replaces `$` by the stream's last ID in each `XREAD` that arrived before the next entry to apply was created. That
    /// entry may be committed in the same turn in which the read is confirmed, and is then applied first.
    pub(super) fn resolve_stream_starts(&mut self, core: &Core) {
        for (request, args) in &mut self.requests {
            if self.stream_readers.is_empty() || !core.has_created_after(core.applied().next(), request.arrived_at) {
                return;
            }
            if self.stream_readers.remove(&request.connection) {
                request.resolve_stream_start(args, &mut self.bytes, core.keyspace());
            }
        }
    }

    pub(super) fn pop_if(&mut self, is_due: impl FnOnce(&Submitted) -> bool) -> Option<Submitted> {
        let first = self.requests.pop_front_if(|(first, _)| is_due(first))?;
        self.bytes -= first.1.len();
        self.stream_readers.remove(&first.0.connection);
        if self.requests.is_empty() {
            *self = Unconfirmed::default();
        }
        Some(first.0)
    }

    pub(super) fn take_all(&mut self) -> VecDeque<Packed> {
        std::mem::take(self).requests
    }

    pub(super) fn remove(&mut self, connections: &BTreeSet<ConnectionId>) {
        let kept = self.take_all().into_iter().filter(|(request, _)| !connections.contains(&request.connection));
        kept.for_each(|request| self.push(request));
    }
}
