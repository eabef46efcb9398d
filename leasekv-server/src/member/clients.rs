//! The clients of both ports: their unanswered requests in numbers, their blocked requests, and their replies.
//!
//! A request takes one of two routes. On the *direct* one (`requests.rs`), only the leader serves it. It is held while
//! there is no leader, a follower redirects it, and a deposed leader closes its connection if it may still commit. A
//! [*forwarded*](super::forwarding) request outlasts all that, but needs marks that old versions of the log cannot hold.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::hash::BuildHasherDefault;
use std::ops::Deref;

use super::blocked::Blocked;
use super::forwarding::NOBODY;
use super::group::TriedReplies;
use super::replies::{ConnectionId, Replies};
use super::requests::{Packed, Request};
use super::tracking::{Scripts, Tracking};
use crate::redis::keyspace::waiting::BlockingRequest;
use crate::redis::reply::Shape;
use crate::redis::{Error, Keyspace, LogVersion, Reply};
use leasekv::consensus::Time;

/// The port at which a client has connected.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Port {
    /// Its clients follow the leader.
    #[default]
    Listen,
    /// Its clients stay at this member, and never see a redirect.
    Standalone,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Route {
    Direct,
    Forwarded,
}

/// A connection, with the numbers of its unanswered requests on each route. A blocked request does not count.
#[derive(Clone, Copy, Debug, Default)]
struct Client {
    port: Port,
    direct: u32,
    forwarded: u32,
    /// How many of the forwarded ones wait for a place in the log.
    queued: u32,
}

#[derive(Debug, Default)]
struct Table {
    /// A connection at `--listen` has an entry only while it has unanswered requests.
    entries: HashMap<ConnectionId, Client, BuildHasherDefault<rustc_hash::FxHasher>>,
    /// The number of connections at the standalone port.
    standalone: usize,
}

impl Table {
    fn get(&self, connection: ConnectionId) -> Client {
        let client = self.entries.get(&connection).copied().unwrap_or_default();
        if connection == NOBODY { Client { port: Port::Standalone, ..client } } else { client }
    }

    /// Spares a lookup while only `--listen` has clients.
    fn may_be_standalone(&self, connection: ConnectionId) -> bool {
        self.standalone > 0 || connection == NOBODY
    }

    fn is_standalone(&self, connection: ConnectionId) -> bool {
        self.may_be_standalone(connection) && self.get(connection).port == Port::Standalone
    }

    fn standalone_mut(&mut self, connection: ConnectionId) -> Option<&mut Client> {
        self.entries.get_mut(&connection).filter(|client| client.port == Port::Standalone)
    }
}

#[derive(Debug)]
pub(super) struct Clients {
    table: Table,
    pub blocked: Blocked,
    pub replies: Replies,
    pub tracking: Tracking,
    /// See [`Options::max_reply_bytes`](super::Options::max_reply_bytes).
    max_reply_bytes: usize,
}

impl Clients {
    pub(super) fn new(max_reply_bytes: usize) -> Clients {
        Clients {
            table: Table::default(),
            blocked: Blocked::default(),
            replies: Replies::default(),
            tracking: Tracking::default(),
            max_reply_bytes,
        }
    }

    pub(super) fn open_standalone(&mut self, connection: ConnectionId) {
        let port = &mut self.table.entries.entry(connection).or_default().port;
        self.table.standalone += usize::from(std::mem::replace(port, Port::Standalone) == Port::Listen);
    }

    pub(super) fn has_standalone(&self) -> bool {
        self.table.standalone > 0
    }

    pub(super) fn standalone(&self) -> impl Iterator<Item = ConnectionId> {
        self.table.entries.iter().filter(|(_, client)| client.port == Port::Standalone).map(|(id, _)| *id)
    }

    /// Forgets a connection, whose requests may still take effect. Returns whether it was known.
    pub(super) fn remove(&mut self, connection: ConnectionId) -> bool {
        self.blocked.cancel(connection);
        let client = self.table.entries.remove(&connection);
        self.table.standalone -= usize::from(client.is_some_and(|it| it.port == Port::Standalone));
        client.is_some()
    }

    /// Closes a connection without a reply to its requests, unless it is closed already.
    pub(super) fn close(&mut self, connection: ConnectionId) {
        if self.remove(connection) {
            self.replies.close(connection);
        }
    }

    /// Returns the route of a request, and whether it is a read that need not wait for earlier ones of its connection.
    /// After the switch to forwarding, a request must not pass those that have taken the direct route.
    pub(super) fn route(&self, request: &Request, version: LogVersion) -> (Route, bool) {
        if request.is_write() && !self.table.may_be_standalone(request.connection) {
            return (Route::Direct, false);
        }
        let Client { port, direct, forwarded, .. } = self.table.get(request.connection);
        let is_forwarded = port == Port::Standalone && version.has_forwarding() && direct == 0;
        (if is_forwarded { Route::Forwarded } else { Route::Direct }, !request.is_write() && direct + forwarded == 0)
    }

    pub(super) fn has_direct(&self, connection: ConnectionId) -> bool {
        self.table.get(connection).direct > 0
    }

    pub(super) fn add_direct(&mut self, connection: ConnectionId) {
        self.table.entries.entry(connection).or_default().direct += 1;
    }

    /// Stops counting requests that were on the direct route.
    pub(super) fn finish_direct<'r>(&mut self, requests: impl IntoIterator<Item = &'r Request>) {
        for request in requests {
            if let Entry::Occupied(mut entry) = self.table.entries.entry(request.connection) {
                let client = entry.get_mut();
                client.direct = client.direct.saturating_sub(1);
                if client.direct == 0 && client.port == Port::Listen {
                    entry.remove();
                }
            }
        }
    }

    /// Counts a forwarded request. Returns whether it needs a place in the log: by itself, or behind an earlier one.
    pub(super) fn add_forwarded(&mut self, connection: ConnectionId, needs_place: bool) -> bool {
        let Some(client) = self.table.standalone_mut(connection) else {
            return needs_place;
        };
        let is_queued = needs_place || client.queued > 0;
        client.forwarded += 1;
        client.queued += u32::from(is_queued);
        is_queued
    }

    /// Records that a forwarded request has reached its place in the log.
    pub(super) fn note_placed(&mut self, connection: ConnectionId) {
        if let Some(client) = self.table.standalone_mut(connection) {
            client.queued -= 1;
        }
    }

    /// Stops counting a forwarded request. Returns whether its client is still connected.
    pub(super) fn finish_forwarded(&mut self, connection: ConnectionId) -> bool {
        self.table.standalone_mut(connection).map(|client| client.forwarded -= 1).is_some()
    }

    /// Runs a request by calling `command`, records its time, and replies. A blocking request such as `BLPOP` that has
    /// found nothing waits for data instead.
    pub(super) fn run<K: Deref<Target = Keyspace>>(
        &mut self,
        request: &Request,
        args: &[&[u8]],
        mut keyspace: K,
        command: impl FnOnce(&mut K, &mut Reply<'_>),
    ) {
        if request.interest.is_any() {
            self.tracking.begin_request(request, &keyspace);
            self.tracking.deliver(&mut self.replies);
            request.interest.needs_calls().then(|| keyspace.record_calls());
        }
        let timer = keyspace.statistics().start(request.spec);
        self.add_reply(request, |reply| command(&mut keyspace, reply));
        request.stop_timer(timer, args, &keyspace);
        self.block_if_empty(request, args, &keyspace);
        if request.interest.is_any() {
            let scripts = keyspace.take_calls().map(Scripts::Recorded);
            self.tracking.end_request(request, args, self.replies.last(), scripts, &keyspace);
            self.tracking.deliver(&mut self.replies);
        }
    }

    /// Like [`run`](Self::run), for a request that the leader has run, and whose reply is in the log.
    pub(super) fn answer(&mut self, request: &Request, args: &[&[u8]], keyspace: &Keyspace, encoded: &[u8]) {
        self.add_reply(request, |reply| reply.encoded(encoded));
        self.block_if_empty(request, args, keyspace);
    }

    /// Runs a request and adds its reply, unless the replies take more than `max_reply_bytes` already. In that case the
    /// connection may be closed instead, and a write runs all the same.
    fn add_reply(&mut self, request: &Request, run: impl FnOnce(&mut Reply<'_>)) {
        if !self.replies.is_flooded(request.connection) {
            self.replies.add_within(self.max_reply_bytes, request.connection, request.protocol, run);
        } else if request.is_write() {
            run(&mut Reply::new(request.protocol, &mut Vec::new()));
        }
    }

    /// Passes on the replies that a trial has prepared.
    pub(super) fn answer_tried(&mut self, tried: TriedReplies) {
        self.replies.append(tried.replies);
        for (request, wait, bytes) in tried.blocking {
            (self.replies).add(request.connection, request.protocol, |reply| reply.encoded(&bytes));
            self.block_if_null(&request, wait);
        }
    }

    /// If a blocking request such as `BLPOP` has just run and found nothing, withdraws that reply and lets the request
    /// wait for data.
    fn block_if_empty(&mut self, request: &Request, args: &[&[u8]], keyspace: &Keyspace) {
        if request.spec.may_block()
            && !self.replies.is_flooded(request.connection)
            && let Some(wait) = keyspace.blocking_request(request.spec, args)
        {
            self.block_if_null(request, wait);
        }
    }

    fn block_if_null(&mut self, request: &Request, wait: BlockingRequest) {
        self.replies.withhold(|reply| self.blocked.note_run(*request, wait, Shape::of(reply)));
    }

    /// Answers a blocking request that has timed out or was cancelled.
    pub(super) fn time_out(&mut self, request: Request) {
        self.replies.add(request.connection, request.protocol, |reply| reply.null_array());
    }

    pub(super) fn time_out_blocked(&mut self, now: Time) {
        while let Some(request) = self.blocked.take_timed_out(now) {
            self.time_out(request);
        }
    }

    pub(super) fn refuse(&mut self, request: &Request, error: &Error) {
        self.replies.add(request.connection, request.protocol, |reply| reply.error(error));
    }

    /// Sends a client to the leader. One at the standalone port can only be disconnected.
    pub(super) fn redirect(&mut self, request: &Request, moved: &Error) {
        match self.table.is_standalone(request.connection) {
            true => self.replies.close(request.connection),
            false => self.replies.redirect(request.connection, request.protocol, moved),
        }
    }

    /// Removes and returns the blocked requests for which data has arrived. Forwarded ones take turns with those at
    /// other members.
    pub(super) fn take_ready(&mut self, keyspace: &Keyspace, now: Time) -> Vec<Packed> {
        let may_claim = |it| keyspace.clock().log_version().has_forwarding() && self.table.is_standalone(it);
        self.blocked.take_ready(keyspace, &mut self.replies, now, may_claim)
    }

    /// Removes and returns the blocked requests that only the leader serves.
    pub(super) fn take_blocked_direct(&mut self, version: LogVersion) -> Vec<Packed> {
        self.blocked.take_all(|it| version.has_forwarding() && self.table.is_standalone(it))
    }
}
