//! The reads, and the writes that are guessed to change nothing, that wait for a *read index*. That is the leader's
//! commit index in its response to a ReadIndex request.
//!
//! A ReadIndex request has the serial number that the next client's request will get. So its response serves exactly the
//! reads with lower numbers, which had arrived before it was sent.

use std::collections::{BTreeSet, VecDeque};
use std::ops::RangeInclusive;
use std::time::Duration;

use super::pending::{Pending, Queue};
use crate::member::clients::ConnectionId;
use crate::member::log::Core;
use crate::member::message::Message;
use crate::redis::{Keyspace, Kind};
use leasekv::consensus::Index;

/// `XREAD` with `$` must return the stream entries that are added after the request has arrived, even if the request
/// then waits unread in its socket. So the server asks the kernel how long the request has waited, and computes its
/// arrival time from that (see [`ReadQueue::resolve_stream_starts`]). The measured delay is first reduced by this
/// tolerance, so that the computed arrival is not too early. There are two sources of error: the kernel measures in
/// coarse ticks, and a follower's estimate of the log time lags behind the leader's.
const SOCKET_DELAY_TOLERANCE: Duration = Duration::from_millis(50);

#[derive(Debug)]
pub(crate) struct ReadQueue {
    /// The oldest is first.
    reads: Queue,
    /// The `XREAD`s in `reads` whose `$` has not been replaced by a stream ID yet. That must happen before this member
    /// applies a log entry that was created after the request arrived, or the client would miss what the entry adds.
    ///
    /// Each pair has the request's serial number, and the latest log time at which the request can have arrived. An
    /// entry with a later time was created after the request. The time is known only if the request waited in its
    /// socket.
    unresolved_xreads: VecDeque<(u64, Option<u64>)>,
    /// From this process's first serial number to the one in the last ReadIndex request.
    requested: RangeInclusive<u64>,
}

impl ReadQueue {
    pub(super) fn new(first_serial: u64) -> ReadQueue {
        ReadQueue {
            reads: Queue::default(),
            unresolved_xreads: VecDeque::new(),
            requested: first_serial..=first_serial,
        }
    }

    pub(super) fn requests(&self) -> &Queue {
        &self.reads
    }

    /// `args` are the read's arguments, unpacked.
    #[inline]
    pub(super) fn push(&mut self, read: Pending, args: &[&[u8]]) {
        let spec = read.request.spec;
        if spec.may_block() && spec.kind == Kind::Read && args.contains(&&b"$"[..]) {
            self.unresolved_xreads.push_back((read.serial, None));
        }
        self.reads.push(read);
    }

    #[inline]
    pub(super) fn pop(&mut self) -> Pending {
        self.reads.pop().expect("it was just looked at")
    }

    /// Removes and returns the reads from the serial number `first` on for which `is_taken` holds.
    pub(super) fn take_from(&mut self, first: u64, is_taken: impl Fn(&Pending) -> bool) -> Vec<Pending> {
        self.reads.take_from(self.reads.partition_point(|read| read.serial < first), is_taken)
    }

    pub(super) fn drop_connections(&mut self, connections: &BTreeSet<ConnectionId>) {
        self.reads.drop_connections(connections);
    }

    /// Returns a new ReadIndex request if reads have arrived since the last request. If `is_retry_due` is set, a new
    /// request is also returned while the last one is unanswered.
    pub(super) fn request(&mut self, next_serial: u64, is_retry_due: bool) -> Option<Message> {
        let last = self.reads.back().filter(|last| last.read_index.is_none())?;
        if last.serial < *self.requested.end() && !is_retry_due {
            return None;
        }
        self.requested = *self.requested.start()..=next_serial;
        Some(Message::Question { serial: next_serial })
    }

    /// Handles a ReadIndex response: assigns the read index to the reads that arrived before the request `serial` was
    /// sent.
    pub(crate) fn note_read_index(&mut self, serial: u64, index: Index, at_ms: u64) {
        if self.requested.contains(&serial) {
            let answered = self.reads.partition_point(|read| read.read_index.is_some());
            for read in self.reads.iter_mut_from(answered).take_while(|read| read.serial < serial) {
                read.read_index = Some((index, at_ms));
            }
        }
    }

    /// Records that the last read, if it is an `XREAD` with `$` from `connection`, reached its socket `delay` ago.
    /// `now_ms` is the log's current time.
    pub(crate) fn note_socket_delay(&mut self, connection: ConnectionId, delay: Duration, now_ms: u64) {
        let last = self.reads.back().filter(|last| last.request.connection == connection).map(|last| last.serial);
        if let Some((_, latest_arrival_ms)) =
            self.unresolved_xreads.back_mut().filter(|(serial, _)| Some(*serial) == last)
            && let Some(least_delay) = delay.checked_sub(SOCKET_DELAY_TOLERANCE)
        {
            *latest_arrival_ms = Some(now_ms.saturating_sub(least_delay.as_millis() as u64));
        }
    }

    /// Resolves `$` to the stream's last ID in waiting `XREAD`s. Call this before applying each entry.
    ///
    /// `$` stands for the last ID at the time of the request. If it were resolved only when the read runs, a member
    /// that applies many log entries at once would skip the stream entries that they add. So `$` is resolved as soon as
    /// the request's read index is applied. It is resolved earlier if the next log entry was certainly created after
    /// the request arrived.
    pub(crate) fn resolve_stream_starts(&mut self, core: &Core) {
        while let Some(&(serial, latest_arrival_ms)) = self.unresolved_xreads.front() {
            if let Ok(position) = self.reads.binary_search_by_key(&serial, |read| read.serial) {
                let (read, next) = (&self.reads[position], core.consensus.log().entry(core.applied().next()));
                let next_ms = next.and_then(|entry| entry.command()).map(|batch| batch.at_ms);
                let has_read_index = read.read_index.is_some_and(|(index, _)| index <= core.applied());
                if !has_read_index
                    && !core.has_created_after(core.applied().next(), read.request.arrived_at)
                    && latest_arrival_ms.zip(next_ms).is_none_or(|(arrival_ms, next_ms)| next_ms <= arrival_ms)
                {
                    return;
                }
                self.reads.resolve_stream_start(position, core.keyspace());
            }
            self.unresolved_xreads.pop_front();
        }
    }

    /// Resolves `$` in the first read, which is about to move to the log.
    pub(super) fn resolve_first_stream_start(&mut self, keyspace: &Keyspace) {
        let request = &self.reads[0].request;
        if request.spec.may_block() && request.class.is_read() {
            self.reads.resolve_stream_start(0, keyspace);
        }
    }

    /// Drops the bookkeeping for reads that have been answered.
    pub(super) fn end_turn(&mut self, next_serial: u64) {
        let oldest = self.reads.front().map_or(next_serial, |first| first.serial);
        while self.unresolved_xreads.pop_front_if(|(serial, _)| *serial < oldest).is_some() {}
        self.reads.assert_invariants();
        debug_assert!(self.reads.iter().is_sorted_by(|a, b| a.serial < b.serial));
        debug_assert!(self.reads.iter().is_sorted_by_key(|read| read.read_index.is_none()));
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::origin_with;
    use super::*;
    use crate::redis::Protocol;

    #[test]
    fn a_late_xread_is_dated_with_a_margin_of_50_ms() {
        for (client, delay_ms, latest_arrival_ms) in
            [(1, 49, None), (1, 50, Some(10_000)), (1, 850, Some(9_200)), (2, 850, None)]
        {
            let mut origin = origin_with(&[(Protocol::Resp2, "xread block 0 streams s $")]);
            origin.reads.note_socket_delay(ConnectionId(client), Duration::from_millis(delay_ms), 10_000);
            assert_eq!(origin.reads.unresolved_xreads[0].1, latest_arrival_ms, "client {client}, {delay_ms} ms");
        }
    }
}
