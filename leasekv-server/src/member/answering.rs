//! Serves this member's clients while a log entry is applied: produces their replies, the invalidations for their
//! client-side caches, and the data for their blocked requests.
//!
//! A command produces its reply while it runs, and the state machine discards that reply. So [`Answering`] takes over
//! the writes of this member's own clients, runs them, and keeps the replies. There are three cases:
//!
//! 1. Direct requests without a trial are at the start of the entry. They run in [`ApplyHooks::run_direct_requests`].
//! 2. Direct requests with a trial already have their replies. These are sent in [`ApplyHooks::end_entry`], after the
//!    outcome has been applied.
//! 3. Forwarded requests follow a mark that identifies them. [`ApplyHooks::intercept`] shows each write to the
//!    [`Origin`], the component that tracks the requests which this member has forwarded. It recognizes those requests
//!    and answers them.
//!
//! The glossary in `docs/code/server.md` defines the terms.

use std::cell::LazyCell;
use std::collections::BTreeMap;

use super::clients::{Clients, Proposal};
use super::forwarding::Origin;
use super::log::{ApplyHooks, Words, run_each};
use crate::redis::keyspace::waiting::may_add_entries;
use crate::redis::marks::Mark;
use crate::redis::{Keyspace, Spec};

/// Limits the work for blocked `XREAD`s in one entry. A *reader* is a client that is blocked in `XREAD`. A reader that
/// waits for a stream ID far in the future is checked after each write to its stream, and finds no data each time.
/// After this many such checks, all readers wait for the end of the entry.
const MAX_EMPTY_CHECKS: usize = 1_000;

/// This member's clients, while one entry is applied.
pub(super) struct Answering<'m> {
    pub clients: &'m mut Clients,
    /// The unanswered requests that this member has forwarded to the leader.
    pub origin: &'m mut Origin,
    /// The direct requests that wait for the entry, if this member has proposed it.
    pub proposal: Option<Proposal>,
    /// The current time of the clock by which keys expire, from which the direct reads compute remaining TTLs.
    pub now_ms: u64,
    /// Whether this member has caught up with a leader since its start.
    pub has_caught_up: bool,
    /// Whether the entry was in this member's directory at its start, and so is older than all of its clients.
    pub predates_start: bool,
    pub readers: Readers,
}

/// Decides at which points in an entry blocked `XREAD`s are answered. As in Redis, that happens between two requests,
/// and never in the middle of a transaction or a script.
#[derive(Default)]
pub(super) struct Readers {
    /// Whether each write after the last mark is a whole request. If `false`, the writes may be an outcome, in which
    /// several writes can belong to one transaction or script. Readers are then served only at the next mark.
    is_between_requests: bool,
    /// Whether a write may have added to a stream since the readers were last examined.
    may_have_data: bool,
    empty_checks: usize,
}

impl Readers {
    /// Answers the blocked readers that have data. Call this only between two requests.
    fn serve(&mut self, clients: &mut Clients, keyspace: &mut Keyspace) {
        if self.empty_checks < MAX_EMPTY_CHECKS && std::mem::take(&mut self.may_have_data) {
            self.empty_checks += clients.serve_readers(keyspace);
        }
    }
}

impl ApplyHooks for Answering<'_> {
    fn begin_entry(&mut self) {
        if let Some(tried) = self.proposal.as_mut().and_then(|proposal| proposal.tried.as_mut()) {
            self.clients.tracking.begin_outcome(std::mem::take(&mut tried.observed));
        }
    }

    /// Runs and answers the direct requests, both writes and reads, in the order of their arrival. Returns how many
    /// bytes at the start of `writes` it has handled. That is 0 if another member proposed the entry, or if the
    /// requests already ran in a trial.
    fn run_direct_requests<'r>(&'r mut self, keyspace: &mut Keyspace, writes: &'r [u8]) -> usize {
        let Some(proposal) = self.proposal.as_ref().filter(|proposal| proposal.tried.is_none()) else {
            return 0;
        };
        let mut requests = proposal.each(&writes[proposal.logged.start..]);
        let next = |words: &mut Words<'r>| {
            let (request, args) = requests.next()?;
            words.extend(&args);
            Some((request.spec, request))
        };
        let writes = proposal.requests.iter().zip(1..).filter(|(request, _)| request.is_write());
        let last_writes =
            LazyCell::new(|| BTreeMap::from_iter(writes.map(|(write, number)| (write.connection, number))));
        let mut number = 0;
        self.clients.returns.skip(proposal.logged.start);
        run_each(keyspace, next, |keyspace, spec, args, request| {
            number += 1;
            // If too many replies are unsent, the read is paused, and runs in a later iteration of the event loop. A
            // read must not be paused if its connection has a later write in this entry, because that write would
            // overtake the read.
            if self.clients.must_pause(request, args) && last_writes.get(&request.connection) < Some(&number) {
                return self.clients.paused.push((*request).clone(), args);
            }
            if request.is_write() {
                self.clients.returns.before_write(spec, args, None, keyspace);
                self.origin.before_write(spec, args, keyspace);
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
        if self.readers.is_between_requests || !matches!(mark, None | Some(Mark::Reply(..))) {
            self.readers.serve(self.clients, keyspace);
        }
        self.readers.may_have_data |= may_add_entries(spec);
        // `Outcome` begins an outcome, and `Boundary` ends one that may be followed by another. After any other mark,
        // each write is a whole request.
        if let Some(mark) = mark {
            self.readers.is_between_requests = !matches!(mark, Mark::Outcome(_) | Mark::Boundary);
        }
        let forwarded = spec.may_block().then(|| self.origin.next_writer()).flatten();
        self.clients.returns.before_write(spec, args, forwarded, keyspace);
        self.origin.before_write(spec, args, keyspace);
        self.origin.intercept(keyspace, spec, args, self.clients)
    }

    fn end_entry(&mut self, keyspace: &mut Keyspace) {
        match self.proposal.take() {
            Some(proposal) => proposal.tried.into_iter().for_each(|tried| self.clients.answer_tried(tried)),
            // While catching up after a restart, this member replays old `PUBLISH` commands. Drop the published
            // messages, which may predate the current subscriptions. Do not count the expired keys either, because the
            // previous process has already counted them.
            None if !self.has_caught_up => {
                keyspace.channels().drop_old_messages(self.predates_start);
                keyspace.forget_expired_keys();
            }
            None => {}
        }
        self.clients.note_entry(keyspace);
        self.readers.empty_checks = 0;
        self.readers.serve(self.clients, keyspace);
    }
}
