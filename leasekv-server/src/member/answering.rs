//! Tells this member's clients what an entry has done: their replies, invalidations for their caches, and data for
//! their blocked requests.

use std::cell::LazyCell;
use std::collections::BTreeMap;

use super::clients::{Clients, Group};
use super::forwarding::Origin;
use super::log::{Audience, Words, run_each};
use crate::redis::marks::Mark;
use crate::redis::{Keyspace, Spec};

/// This member's clients, while one entry is applied.
pub(super) struct Answering<'m> {
    pub clients: &'m mut Clients,
    /// The forwarded requests. Marks in the entry show their places.
    pub origin: &'m mut Origin,
    /// The direct requests that wait for the entry, if this member has proposed it.
    pub group: Option<Group>,
    /// The time from which their reads compute remaining TTLs.
    pub now_ms: u64,
    /// Whether this member has caught up with a leader since its start.
    pub has_caught_up: bool,
    /// Whether the marks so far show that the next write is a request by itself, and no part of a transaction or a script.
    pub is_between_requests: bool,
}

impl Audience for Answering<'_> {
    fn begin_entry(&mut self) {
        if let Some(tried) = self.group.as_mut().and_then(|group| group.tried.as_mut()) {
            self.clients.tracking.begin_outcome(std::mem::take(&mut tried.observed));
        }
    }

    /// Runs and answers the direct requests, unless a trial has done that: their writes, and the reads between them.
    fn run_first<'r>(&'r mut self, keyspace: &mut Keyspace, writes: &'r [u8]) -> usize {
        let Some(group) = self.group.as_ref().filter(|group| group.tried.is_none()) else {
            return 0;
        };
        let mut requests = group.each(&writes[group.logged.start..]);
        let next = |words: &mut Words<'r>| {
            let (request, args) = requests.next()?;
            words.extend_from_slice(&args);
            Some((request.spec, request))
        };
        let writes = group.requests.iter().zip(1..).filter(|(request, _)| request.is_write());
        let last_writes =
            LazyCell::new(|| BTreeMap::from_iter(writes.map(|(write, number)| (write.connection, number))));
        let mut number = 0;
        run_each(keyspace, next, |keyspace, spec, args, request| {
            number += 1;
            if self.clients.must_pause(request, args) && last_writes.get(&request.connection) < Some(&number) {
                return self.clients.paused.push((*request).clone(), args);
            }
            self.clients.run(request, args, &mut *keyspace, |keyspace, reply| match request.is_write() {
                true => keyspace.write(spec, args, reply),
                false => request.read(args, keyspace, self.now_ms, reply),
            });
            self.clients.serve_readers(keyspace);
        });
        group.logged.end
    }

    #[inline]
    fn intercept(&mut self, keyspace: &mut Keyspace, spec: &Spec, args: &[&[u8]]) -> bool {
        self.clients.tracking.before_write(args, keyspace);
        let mark = Mark::decode(spec, args);
        if self.is_between_requests || matches!(mark, Some(Mark::Place(..))) {
            self.clients.serve_readers(keyspace);
        }
        if let Some(mark) = mark {
            self.is_between_requests = !matches!(mark, Mark::Place(_, 0));
        }
        self.origin.intercept(keyspace, spec, args, self.clients)
    }

    fn end_entry(&mut self, keyspace: &mut Keyspace) {
        match self.group.take() {
            Some(group) => group.tried.into_iter().for_each(|tried| self.clients.answer_tried(tried)),
            // While catching up after a restart, this member replays old `PUBLISH` commands. Drop their messages, which
            // may predate the current subscriptions. Its last process has also counted the expired keys.
            None if !self.has_caught_up => {
                keyspace.channels().drop_old_messages();
                keyspace.forget_expired_keys();
            }
            None => {}
        }
        self.clients.note_entry(keyspace);
    }
}
