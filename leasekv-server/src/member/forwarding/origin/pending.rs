//! A request that is not answered yet, and a queue of such requests that counts their memory.

use std::collections::{BTreeSet, VecDeque};
use std::ops::Deref;
use std::time::Duration;

use crate::member::clients::tracking::Scripts;
use crate::member::clients::{ConnectionId, Submitted};
use crate::redis::packed::unpack_own;
use crate::redis::{Args, Keyspace};
use leasekv::consensus::Index;

/// What the origin does when it reaches a request's position in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    Write,
    Read,
    /// A blocking request whose client disconnected before the request could be sent. It times out, and pops nothing.
    /// Also an unsent write that is dropped with its connection.
    Abandoned,
}

#[derive(Debug)]
pub(super) struct Pending {
    pub request: Submitted,
    pub args: Vec<u8>,
    pub role: Role,
    /// Whether this is a write that was not expected to do nothing.
    pub may_change: bool,
    /// Whether this is a write that waits outside the log.
    pub is_guess: bool,
    /// The request's number among all requests of this process, in the order of their arrival.
    pub serial: u64,
    /// Whether the request was sent in the current run. Only assertions use this, to check the run's counts.
    pub was_sent: bool,
    /// For a read outside the log, the leader's ReadIndex response: the index to apply before the read, and the log's
    /// time in milliseconds at which the read runs.
    pub read_index: Option<(Index, u64)>,
    /// How long the request took in the leader's trial, if the leader has reported that.
    pub took: Option<Duration>,
    /// What the request's scripts did in the trial, as recorded by this member or reported by the leader.
    pub scripts: Option<Box<Scripts>>,
}

impl Pending {
    pub(super) fn new(request: Submitted, args: Vec<u8>, serial: u64, may_change: bool) -> Pending {
        let role = if request.needs_leader() { Role::Write } else { Role::Read };
        Pending {
            request,
            args,
            role,
            may_change,
            is_guess: false,
            serial,
            was_sent: false,
            read_index: None,
            took: None,
            scripts: None,
        }
    }

    #[inline]
    fn bytes(&self) -> usize {
        match self.scripts.as_deref() {
            Some(Scripts::Reported(accesses)) => self.args.len() + accesses.bytes(),
            _ => self.args.len(),
        }
    }

    /// Whether a request outside the log may be deferred or given up.
    #[inline]
    pub(super) fn is_attempt(&self) -> bool {
        self.request.class.is_expensive() || self.is_guess
    }

    #[inline]
    pub(super) fn args(&self) -> Args<'_> {
        unpack_own(&self.args)
    }
}

/// Requests in order. Their `args` and `scripts` must be changed only by this type's methods, which count the bytes.
#[derive(Debug, Default)]
pub(super) struct Queue {
    requests: VecDeque<Pending>,
    bytes: usize,
}

impl Deref for Queue {
    type Target = VecDeque<Pending>;

    fn deref(&self) -> &VecDeque<Pending> {
        &self.requests
    }
}

impl Queue {
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    #[inline]
    pub(super) fn push(&mut self, pending: Pending) {
        self.bytes += pending.bytes();
        self.requests.push_back(pending);
    }

    #[inline]
    pub(super) fn pop(&mut self) -> Option<Pending> {
        self.requests.pop_front().inspect(|first| self.bytes -= first.bytes())
    }

    pub(super) fn iter_mut_from(&mut self, position: usize) -> impl Iterator<Item = &mut Pending> {
        self.requests.range_mut(position..)
    }

    /// Removes and returns the requests from `position` on for which `is_taken` holds.
    pub(super) fn take_from(&mut self, position: usize, is_taken: impl Fn(&Pending) -> bool) -> Vec<Pending> {
        let mut taken = Vec::new();
        for pending in self.requests.split_off(position) {
            if is_taken(&pending) {
                self.bytes -= pending.bytes();
                taken.push(pending);
            } else {
                self.requests.push_back(pending);
            }
        }
        taken
    }

    pub(super) fn drop_connections(&mut self, connections: &BTreeSet<ConnectionId>) {
        self.requests.retain(|pending| !connections.contains(&pending.request.connection));
        self.bytes = self.iter().map(Pending::bytes).sum();
    }

    /// Moves a connection's requests behind those of the other connections.
    pub(super) fn postpone(&mut self, connection: ConnectionId) {
        self.requests.make_contiguous().sort_by_key(|pending| pending.request.connection == connection);
    }

    pub(super) fn set_took(&mut self, position: usize, took: Duration) {
        self.requests[position].took = Some(took);
    }

    pub(super) fn set_scripts(&mut self, position: usize, scripts: Option<Scripts>) {
        let pending = &mut self.requests[position];
        self.bytes -= pending.bytes();
        pending.scripts = scripts.map(Box::new);
        self.bytes += pending.bytes();
    }

    /// Replaces `$` in an `XREAD` by the stream's last ID.
    pub(super) fn resolve_stream_start(&mut self, position: usize, keyspace: &Keyspace) {
        let Pending { request, args, .. } = &mut self.requests[position];
        request.resolve_stream_start(args, &mut self.bytes, keyspace);
    }

    pub(super) fn assert_invariants(&self) {
        debug_assert_eq!(self.bytes, self.iter().map(Pending::bytes).sum::<usize>());
    }
}
