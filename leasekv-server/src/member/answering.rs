//! Serves this member's clients while a log entry is applied: produces their replies, the invalidations for their
//! client-side caches, and the data for their blocked requests.

use std::cell::LazyCell;
use std::collections::BTreeMap;

use super::clients::{Clients, Proposal};
use super::forwarding::Origin;
use super::log::{Audience, Words, run_each};
use crate::redis::keyspace::waiting::may_add_entries;
use crate::redis::marks::{Mark, PositionMark};
use crate::redis::{Keyspace, Spec};

/// Limits the work for blocked `XREAD`s in one entry. A reader that waits for an ID far in the future is examined after
/// each write to its stream, without result. After this many such examinations, all readers wait for the end of the
/// entry.
const MAX_EXAMINED_IN_VAIN: usize = 1_000;

/// This member's clients, while one entry is applied.
pub(super) struct Answering<'m> {
    pub clients: &'m mut Clients,
    /// The forwarded requests. Marks in the entry show their positions.
    pub origin: &'m mut Origin,
    /// The direct requests that wait for the entry, if this member has proposed it.
    pub proposal: Option<Proposal>,
    /// The log's current time, from which the direct reads compute remaining TTLs.
    pub now_ms: u64,
    /// Whether this member has caught up with a leader since its start.
    pub has_caught_up: bool,
    pub readers: Readers,
}

/// Decides at which points in an entry blocked `XREAD`s are answered. As in Redis, that happens between two requests,
/// and never in the middle of a transaction or a script.
#[derive(Default)]
pub(super) struct Readers {
    /// Whether the marks so far show that the next write is a request by itself, and no part of a transaction or a script.
    is_between_requests: bool,
    /// Whether a write may have added to a stream since the readers were last examined.
    may_have_data: bool,
    examined_in_vain: usize,
}

impl Readers {
    /// Answers the blocked readers that have data. Call this only between two requests.
    fn serve(&mut self, clients: &mut Clients, keyspace: &mut Keyspace) {
        if self.examined_in_vain < MAX_EXAMINED_IN_VAIN && std::mem::take(&mut self.may_have_data) {
            self.examined_in_vain += clients.serve_readers(keyspace);
        }
    }
}

impl Audience for Answering<'_> {
    fn begin_entry(&mut self) {
        if let Some(tried) = self.proposal.as_mut().and_then(|proposal| proposal.tried.as_mut()) {
            self.clients.tracking.begin_outcome(std::mem::take(&mut tried.observed));
        }
    }

    /// Runs and answers the direct requests, unless a trial has done that: their writes, and the reads between them.
    fn run_first<'r>(&'r mut self, keyspace: &mut Keyspace, writes: &'r [u8]) -> usize {
        // Handle expired elements first. A pop that starts to wait during this entry arrived after they expired, and
        // must not be affected by them.
        self.clients.note_expired(keyspace);
        let Some(proposal) = self.proposal.as_ref().filter(|proposal| proposal.tried.is_none()) else {
            return 0;
        };
        let mut requests = proposal.each(&writes[proposal.logged.start..]);
        let next = |words: &mut Words<'r>| {
            let (request, args) = requests.next()?;
            words.extend_from_slice(&args);
            Some((request.spec, request))
        };
        let writes = proposal.requests.iter().zip(1..).filter(|(request, _)| request.is_write());
        let last_writes =
            LazyCell::new(|| BTreeMap::from_iter(writes.map(|(write, number)| (write.connection, number))));
        let mut number = 0;
        run_each(keyspace, next, |keyspace, spec, args, request| {
            number += 1;
            // A read cannot be paused if its connection has a later write in this entry, which would overtake it.
            if self.clients.must_pause(request, args) && last_writes.get(&request.connection) < Some(&number) {
                return self.clients.paused.push((*request).clone(), args);
            }
            self.clients.run(request, args, &mut *keyspace, |keyspace, reply| match request.is_write() {
                true => keyspace.write(spec, args, reply),
                false => request.read(args, keyspace, self.now_ms, reply),
            });
            self.readers.may_have_data |= may_add_entries(spec);
            self.readers.serve(self.clients, keyspace);
        });
        proposal.logged.end
    }

    #[inline]
    fn intercept(&mut self, keyspace: &mut Keyspace, spec: &Spec, args: &[&[u8]]) -> bool {
        self.clients.tracking.before_write(args, keyspace);
        let mark = Mark::decode(spec, args);
        if self.readers.is_between_requests || matches!(mark, Some(Mark::Place(..))) {
            self.readers.serve(self.clients, keyspace);
        }
        self.readers.may_have_data |= may_add_entries(spec);
        if let Some(mark) = mark {
            self.readers.is_between_requests =
                !matches!(PositionMark::of(mark), Some(PositionMark::Outcome(_) | PositionMark::Boundary));
        }
        self.origin.intercept(keyspace, spec, args, self.clients)
    }

    fn end_entry(&mut self, keyspace: &mut Keyspace) {
        match self.proposal.take() {
            Some(proposal) => proposal.tried.into_iter().for_each(|tried| self.clients.answer_tried(tried)),
            // While catching up after a restart, this member replays old `PUBLISH` commands. Drop their messages, which
            // may predate the current subscriptions. Do not count the expired keys either, because the previous process
            // has already counted them.
            None if !self.has_caught_up => {
                keyspace.channels().drop_old_messages();
                keyspace.forget_expired_keys();
            }
            None => {}
        }
        self.clients.note_entry(keyspace);
        self.clients.note_expired(keyspace);
        self.readers.examined_in_vain = 0;
        self.readers.serve(self.clients, keyspace);
    }
}
