//! The per-connection state of a member's clients, and the code that runs their requests and buffers the replies.
//!
//! A request takes one of two paths:
//!
//! - On the *direct* path (`direct.rs`), only the leader serves it. The request is held while there is no leader, and a
//!   follower redirects it. A deposed leader closes the connection if the request may still commit.
//! - On the [*forwarded*](crate::member::forwarding) path, the client's member passes the request to the leader, and
//!   the client does not notice a failover. Clients of the standalone port use this path.
//!
//! A connection's requests must run in order. So this module counts each connection's unanswered requests on each path,
//! which shows whether a new request has to wait behind earlier ones.
//!
//! Terms, besides those in the glossary of `docs/code/server.md`:
//!
//! - A forwarded request *runs at a log position* if it must wait until the log is applied up to the point that the
//!   leader has given it. That is so for writes, and for the reads that must follow them.

use std::collections::hash_map::Entry;
use std::collections::{BTreeSet, HashMap};
use std::convert::Infallible;
use std::hash::BuildHasherDefault;
use std::ops::Deref;

use super::blocked::Blocked;
use super::costs::Costs;
use super::paused::Paused;
use super::proposal::TriedReplies;
use super::replies::Replies;
use super::request::{ConnectionId, NOBODY, Packed, Port, Submitted};
use super::returns::Returns;
use super::served::Served;
use super::tracking::{Scripts, Tracking};
use crate::member::log::Core;
use crate::redis::keyspace::GiveUp;
use crate::redis::keyspace::waiting::BlockingRequest;
use crate::redis::reply::Shape;
use crate::redis::statistics::Timer;
use crate::redis::{Error, Keyspace, Reply, unpack};
use leasekv::consensus::{LogId, Time};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RequestPath {
    Direct,
    Forwarded,
}

/// A connection, with the numbers of its unanswered requests on each path. A blocked request does not count.
#[derive(Clone, Copy, Debug, Default)]
struct Client {
    port: Port,
    direct: u32,
    forwarded: u32,
    /// How many of the forwarded requests must run at a particular position in the log, and have not reached it yet.
    awaiting_position: u32,
    /// How many of the forwarded requests are writes, or other requests that only the leader can run.
    writes: u32,
}

/// The state of each connection. [`NOBODY`] counts as a connection at the standalone port.
#[derive(Debug, Default)]
struct ConnectionTable {
    /// A connection at `--listen` has an entry only while it has unanswered requests.
    entries: HashMap<ConnectionId, Client, BuildHasherDefault<rustc_hash::FxHasher>>,
    /// The number of connections at the standalone port.
    standalone: usize,
}

impl ConnectionTable {
    fn get(&self, connection: ConnectionId) -> Client {
        let client = self.entries.get(&connection).copied().unwrap_or_default();
        if connection == NOBODY { Client { port: Port::Standalone, ..client } } else { client }
    }

    /// Returns `false` only if the connection is certainly not at the standalone port. This avoids the hash lookup
    /// while that port has no clients.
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

/// All that a member keeps for its clients, except the requests that wait on one of the two paths.
#[derive(Debug, Default)]
pub(crate) struct Clients {
    table: ConnectionTable,
    pub blocked: Blocked,
    /// The connections that the client has closed, at least for sending, and that the driver has not closed yet.
    half_closed: BTreeSet<ConnectionId>,
    pub served: Served,
    pub returns: Returns,
    pub paused: Paused,
    pub replies: Replies,
    pub tracking: Tracking,
    pub costs: Costs,
    /// See [`Options::max_reply_bytes`](crate::member::Options::max_reply_bytes).
    pub max_reply_bytes: usize,
}

impl Clients {
    pub(crate) fn new(max_reply_bytes: usize) -> Clients {
        Clients { max_reply_bytes, ..Clients::default() }
    }

    pub(crate) fn open_standalone(&mut self, connection: ConnectionId) {
        let port = &mut self.table.entries.entry(connection).or_default().port;
        self.table.standalone += usize::from(std::mem::replace(port, Port::Standalone) == Port::Listen);
    }

    pub(crate) fn has_standalone(&self) -> bool {
        self.table.standalone > 0
    }

    pub(crate) fn standalone(&self) -> impl Iterator<Item = ConnectionId> {
        self.table.entries.iter().filter(|(_, client)| client.port == Port::Standalone).map(|(id, _)| *id)
    }

    /// Forgets a connection, whose requests may still take effect. Returns whether the connection had an entry in the
    /// table or paused requests.
    pub(crate) fn remove(&mut self, connection: ConnectionId) -> bool {
        self.blocked.cancel(connection);
        self.blocked.refusals.remove(&connection);
        self.returns.abandon(connection);
        self.half_closed.remove(&connection);
        let client = self.table.entries.remove(&connection);
        self.table.standalone -= usize::from(client.is_some_and(|client| client.port == Port::Standalone));
        !self.paused.take(connection).is_empty() || client.is_some()
    }

    /// Closes a connection without a reply to its requests, unless it is closed already.
    pub(crate) fn close(&mut self, connection: ConnectionId) {
        if self.remove(connection) {
            self.replies.close(connection);
        }
    }

    /// Like [`close`](Self::close), also for a connection that has no request on either path.
    pub(crate) fn close_in_any_state(&mut self, connection: ConnectionId) {
        self.remove(connection);
        if !self.replies.is_closed(connection) {
            self.replies.close(connection);
        }
    }

    /// Records that a client has closed its sending side. Returns whether that is news.
    pub(crate) fn note_half_closed(&mut self, connection: ConnectionId) -> bool {
        self.half_closed.insert(connection)
    }

    pub(crate) fn is_half_closed(&self, connection: ConnectionId) -> bool {
        self.half_closed.contains(&connection)
    }

    /// Whether a request that waits on one of the paths has a script, and its connection is closed, at least for sending.
    /// It is dropped if another request reaches the time limit: a client that times out and retries an endless script
    /// leaves a copy on each connection, and each would block all other clients for the whole limit.
    pub(crate) fn is_abandoned_script(&self, request: &Submitted, args: &[&[u8]]) -> bool {
        request.has_client()
            && (self.is_half_closed(request.connection) || !self.table.entries.contains_key(&request.connection))
            && request.spec.has_script(args)
    }

    /// Whether a connection's blocking request may still pop. Closing the sending side cancels the waiting, but a client
    /// that does so at once, as `nc` does, still expects an element that is there.
    pub(crate) fn awaits_pop(&self, connection: ConnectionId) -> bool {
        self.blocked.has_waiter(connection) || self.is_half_closed(connection) && self.returns.is_attended(connection)
    }

    /// Ends a connection's blocking request, whose client will not read the reply.
    pub(crate) fn abandon_blocking(&mut self, connection: ConnectionId) {
        self.returns.abandon(connection);
        self.unblock(connection);
    }

    /// Returns the path that a request takes, and a flag. The flag is `true` if the request is a read, and its
    /// connection has no earlier unanswered request.
    pub(crate) fn path(&self, request: &Submitted) -> (RequestPath, bool) {
        if request.is_write() && !self.table.may_be_standalone(request.connection) {
            return (RequestPath::Direct, false);
        }
        let Client { port, direct, forwarded, .. } = self.table.get(request.connection);
        (
            if port == Port::Standalone { RequestPath::Forwarded } else { RequestPath::Direct },
            !request.is_write() && direct + forwarded == 0,
        )
    }

    /// Whether a request of the connection has yet to run.
    pub(crate) fn has_waiting(&self, connection: ConnectionId) -> bool {
        let Client { direct, forwarded, .. } = self.table.get(connection);
        direct + forwarded > 0 || self.paused.has(connection)
    }

    pub(crate) fn has_direct(&self, connection: ConnectionId) -> bool {
        self.table.get(connection).direct > 0
    }

    pub(crate) fn add_direct(&mut self, connection: ConnectionId) {
        debug_assert!(!self.replies.is_closed(connection), "a closed connection must not get new waiting requests");
        let client = self.table.entries.entry(connection).or_default();
        assert_eq!(client.port, Port::Listen, "the standalone port's requests are forwarded");
        client.direct += 1;
    }

    /// Stops counting requests that were on the direct path.
    pub(crate) fn finish_direct<'r>(&mut self, requests: impl IntoIterator<Item = &'r Submitted>) {
        for request in requests {
            if let Entry::Occupied(mut entry) = self.table.entries.entry(request.connection) {
                let client = entry.get_mut();
                client.direct = client.direct.checked_sub(1).expect("each direct request was counted");
                if client.direct == 0 && client.port == Port::Listen {
                    entry.remove();
                }
            }
        }
    }

    /// Counts a forwarded request. Returns whether it must run at a position in the log, either because of
    /// `needs_log_position` or because it follows such a request on its connection.
    pub(crate) fn add_forwarded(&mut self, connection: ConnectionId, is_write: bool, needs_log_position: bool) -> bool {
        let Some(client) = self.table.standalone_mut(connection) else {
            return needs_log_position;
        };
        let runs_at_log_position = needs_log_position || client.awaiting_position > 0;
        client.forwarded += 1;
        client.writes += u32::from(is_write);
        client.awaiting_position += u32::from(runs_at_log_position);
        runs_at_log_position
    }

    /// Whether a forwarded request of the connection waits for its position in the log.
    pub(crate) fn awaits_position(&self, connection: ConnectionId) -> bool {
        self.table.get(connection).awaiting_position > 0
    }

    /// Whether the connection has forwarded writes, and all of them wait outside the log.
    pub(crate) fn has_guesses(&self, connection: ConnectionId) -> bool {
        matches!(self.table.get(connection), Client { writes: 1.., awaiting_position: 0, .. })
    }

    /// Records that the log has been applied up to the position of a forwarded request.
    pub(crate) fn note_log_position_reached(&mut self, connection: ConnectionId) {
        if let Some(client) = self.table.standalone_mut(connection) {
            client.awaiting_position = client.awaiting_position.checked_sub(1).expect("the request was counted");
        }
    }

    /// Stops counting a forwarded request. Returns whether its client is still connected.
    pub(crate) fn finish_forwarded(&mut self, connection: ConnectionId, is_write: bool) -> bool {
        let Some(client) = self.table.standalone_mut(connection) else {
            return false;
        };
        assert!(client.forwarded > client.awaiting_position && client.writes >= u32::from(is_write));
        client.forwarded -= 1;
        client.writes -= u32::from(is_write);
        assert!(client.writes <= client.forwarded);
        true
    }

    /// Whether a read that is about to run must be paused. The read is never paused while its connection has unanswered
    /// direct requests or forwarded writes. Those requests came after the read and cannot be paused with it, so they
    /// would overtake it.
    #[inline]
    pub(crate) fn must_pause(&self, read: &Submitted, args: &[&[u8]]) -> bool {
        self.paused.is_due(read, args, self.replies.bytes())
            && matches!(self.table.get(read.connection), Client { direct: 0, writes: 0, .. })
    }

    /// Whether a woken request may run now. Otherwise it is [paused](super::paused) until there is room for its reply.
    pub(crate) fn may_wake(&mut self, request: &Submitted, args: &[&[u8]], keyspace: &Keyspace) -> bool {
        let [reply_bytes, _] = keyspace.stream_read_bytes(request.spec, args);
        let may_wake = self.paused.may_wake(request.connection, reply_bytes, self.replies.bytes());
        if !may_wake {
            self.paused.push(request.clone(), args);
        }
        may_wake
    }

    /// The connections whose unanswered requests are all paused.
    pub(crate) fn resumable(&self) -> impl Iterator<Item = ConnectionId> {
        self.paused.connections().filter(|connection| self.table.get(*connection).forwarded == 0)
    }

    /// Runs a request by calling `command`, records its duration, and buffers the reply. A blocking request such as
    /// `BLPOP` that has found nothing waits for data instead.
    pub(crate) fn run<K: Deref<Target = Keyspace>>(
        &mut self,
        request: &Submitted,
        args: &[&[u8]],
        keyspace: K,
        command: impl FnOnce(&mut K, &mut Reply<'_>),
    ) {
        let Ok(()) = self.try_run::<K, Infallible>(request, args, keyspace, |keyspace, reply| {
            command(keyspace, reply);
            Ok(())
        });
    }

    /// Runs a request at `now_ms`, unless it turns out to need a log entry.
    pub(crate) fn attempt(
        &mut self,
        request: &Submitted,
        args: &[&[u8]],
        keyspace: &Keyspace,
        now_ms: u64,
    ) -> Result<(), GiveUp> {
        self.try_run(request, args, keyspace, |keyspace, reply| request.attempt(args, keyspace, now_ms, reply))
    }

    /// Like [`run`](Self::run). If `command` fails, it must have written no reply, and the request leaves no trace.
    fn try_run<K: Deref<Target = Keyspace>, E>(
        &mut self,
        request: &Submitted,
        args: &[&[u8]],
        mut keyspace: K,
        command: impl FnOnce(&mut K, &mut Reply<'_>) -> Result<(), E>,
    ) -> Result<(), E> {
        if request.interest.is_observed() {
            self.tracking.begin_request(request, &keyspace);
            self.tracking.deliver(&mut self.replies);
            request.interest.needs_calls().then(|| keyspace.record_calls());
        }
        let (timer, mut result) = (keyspace.statistics().start(request.spec), Ok(()));
        self.add_reply(request, |reply| result = command(&mut keyspace, reply));
        if result.is_err() {
            self.replies.withhold(<[u8]>::is_empty);
            self.tracking.resume(None);
            keyspace.take_calls();
            return result;
        }
        self.stop_timer(request, timer, args, &keyspace);
        self.block_if_empty(request, args, &keyspace);
        if request.interest.is_observed() {
            let scripts = keyspace.take_calls().map(Scripts::Recorded);
            self.tracking.end_request(request, args, self.replies.last(), scripts, &keyspace);
            self.tracking.deliver(&mut self.replies);
        }
        result
    }

    /// Records how long a request has run, unless the server itself has made it.
    #[inline]
    pub(crate) fn stop_timer(&mut self, request: &Submitted, timer: Timer, args: &[&[u8]], keyspace: &Keyspace) {
        if request.has_client() {
            self.costs.note(request, keyspace.statistics().stop(timer, request.spec, args, Some(request.connection.0)));
        }
    }

    /// Like [`run`](Self::run), for a request that the leader has run, and whose reply is in the log.
    pub(crate) fn answer(&mut self, request: &Submitted, args: &[&[u8]], keyspace: &Keyspace, encoded: &[u8]) {
        self.add_reply(request, |reply| reply.encoded(encoded));
        self.block_if_empty(request, args, keyspace);
    }

    /// Runs a request and adds its reply. If the buffered replies already exceed `max_reply_bytes`, the connection may
    /// be closed instead of getting the reply. The connection's later reads are then skipped, but its writes still run,
    /// because they are in the log.
    fn add_reply(&mut self, request: &Submitted, run: impl FnOnce(&mut Reply<'_>)) {
        if !self.replies.is_flooded(request.connection) {
            let before = self.replies.bytes();
            // One reply may take about as much as the whole budget.
            let max_bytes = self.max_reply_bytes.min(self.paused.room.budget.saturating_mul(3) / 2 + (16 << 20));
            self.replies.add_within(max_bytes, request.connection, request.protocol, run);
            self.paused.note_reply(request.connection, before, self.replies.bytes());
        } else if request.is_write() {
            run(&mut Reply::new(request.protocol, &mut Vec::new()));
        }
    }

    /// Passes on the replies that a trial has prepared.
    pub(crate) fn answer_tried(&mut self, tried: TriedReplies) {
        self.replies.append(tried.replies);
        for (request, wait, bytes) in tried.blocking {
            (self.replies).add(request.connection, request.protocol, |reply| reply.encoded(&bytes));
            self.block_if_null(&request, wait);
        }
    }

    /// Call this after applying the entry `applied`. Answers the [served](super::served) pops that have committed. A
    /// pop whose entry a later leader has replaced goes back to its queues. Returns whether that happened to any pop.
    pub(crate) fn settle_served(&mut self, applied: LogId, keyspace: &Keyspace) -> bool {
        let mut is_any_replaced = false;
        while let Some((pop, has_committed)) = self.served.take_settled(applied) {
            is_any_replaced |= !has_committed;
            // A replaced pop counts as one that has found nothing, so it goes back to its queues.
            self.add_reply(
                &pop.request,
                |reply| if has_committed { reply.encoded(&pop.reply) } else { reply.null_array() },
            );
            self.block_if_empty(&pop.request, &unpack(&pop.args).expect("this process packed the request").0, keyspace);
        }
        is_any_replaced
    }

    /// Closes the connections of the served pops that `is_lost` selects. Such a pop may have committed or may still
    /// commit, so no reply would be safe.
    pub(crate) fn close_served(&mut self, is_lost: impl Fn(&Submitted) -> bool) {
        for connection in self.served.give_up(is_lost) {
            self.close_in_any_state(connection);
        }
    }

    /// Answers the blocked `XREAD`s that have data. Call this while an entry is applied, but only between two requests,
    /// so that no reader sees half of a transaction. Returns how many readers were examined and stay blocked.
    pub(crate) fn serve_readers(&mut self, keyspace: &mut Keyspace) -> usize {
        if !self.blocked.has_readers() {
            return 0;
        }
        let keys = self.blocked.awaited(keyspace.changed_keys());
        keyspace.forget_changed_keys();
        for (request, args) in self.blocked.take_readers(&keys, keyspace) {
            let (args, _) = unpack(&args).expect("this process packed the request");
            if !self.may_wake(&request, &args, keyspace) {
                continue;
            }
            let active_client = self.tracking.interrupt(request.connection, keyspace, &mut self.replies);
            self.run(&request, &args, &*keyspace, |keyspace, reply| {
                request.read(&args, keyspace, keyspace.time_ms(), reply);
            });
            self.tracking.resume(active_client);
        }
        self.blocked.note_changes(keys.iter().copied().map(Some));
        self.blocked.count_readers(&keys)
    }

    /// If a blocking request such as `BLPOP` has just run and found nothing, withdraws that reply and lets the request
    /// wait for data.
    fn block_if_empty(&mut self, request: &Submitted, args: &[&[u8]], keyspace: &Keyspace) {
        if request.spec.may_block()
            && !self.replies.is_flooded(request.connection)
            && let Some(wait) = keyspace.blocking_request(request.spec, args)
        {
            self.block_if_null(request, wait);
        }
    }

    /// If the reply that was just added says that there is no data, withdraws it and queues the request. A request that
    /// was cancelled with an error gets that error instead of null.
    fn block_if_null(&mut self, request: &Submitted, wait: BlockingRequest) {
        // The elements go back to their key, so no byte of them may reach the client.
        if self.returns.is_orphan(request) && self.replies.withhold(|reply| Shape::of(reply) == Shape::Array) {
            self.replies.add(request.connection, request.protocol, |reply| reply.null_array());
        }
        self.replies.withhold(|reply| self.blocked.note_run(request, wait, Shape::of(reply)));
        if let Some(error) = self.blocked.refusals.remove(&request.connection)
            && self.replies.withhold(|reply| Shape::of(reply) == Shape::Null)
        {
            self.refuse(request, &error);
        }
    }

    /// Answers a blocking request that has timed out or was cancelled.
    pub(crate) fn time_out(&mut self, request: Submitted) {
        match self.blocked.refusals.remove(&request.connection) {
            Some(error) => self.refuse(&request, &error),
            None => self.replies.add(request.connection, request.protocol, |reply| reply.null_array()),
        }
    }

    /// Times out the connection's blocking request, if it has one that waits.
    pub(crate) fn unblock(&mut self, connection: ConnectionId) {
        if let Some(request) = self.blocked.cancel(connection) {
            self.time_out(request);
        }
    }

    pub(crate) fn time_out_blocked(&mut self, now: Time) {
        while let Some(request) = self.blocked.take_timed_out(now) {
            self.time_out(request);
        }
    }

    pub(crate) fn refuse(&mut self, request: &Submitted, error: &Error) {
        self.note_not_run(request);
        self.replies.add(request.connection, request.protocol, |reply| reply.error(error));
    }

    /// Redirects a client to the leader. A client of the standalone port does not expect redirects, so it is
    /// disconnected instead.
    pub(crate) fn redirect(&mut self, request: &Submitted, moved: &Error) {
        self.note_not_run(request);
        match self.table.is_standalone(request.connection) {
            true => self.replies.close(request.connection),
            false => self.replies.redirect(request.connection, request.protocol, moved),
        }
    }

    fn note_not_run(&mut self, request: &Submitted) {
        if request.spec.may_block() {
            self.blocked.note_not_run(request.connection);
        }
    }

    /// Reports the keys that an entry has changed to client tracking and to the blocked requests. Call this after the
    /// entry's requests have got their replies.
    pub(crate) fn note_entry(&mut self, keyspace: &mut Keyspace) {
        self.tracking.end_entry(keyspace, &mut self.replies, &self.served);
        self.blocked.note_changes(keyspace.changed_keys());
    }

    /// Handles a snapshot that has replaced all keys: invalidates all client caches, and marks all keys as changed for
    /// the blocked requests. The snapshot does not show whether the served pops have committed, so their connections
    /// are closed.
    pub(crate) fn note_snapshot(&mut self, keyspace: &mut Keyspace) {
        self.close_served(|_| true);
        self.returns.note_snapshot();
        self.blocked.note_changes([None].into_iter());
        self.tracking.note_snapshot(keyspace, &mut self.replies);
    }

    /// Call this at the end of each iteration of the event loop.
    pub(crate) fn end_turn(&mut self) {
        self.tracking.fit_into(self.paused.room.for_tracking);
        self.tracking.end_turn(&mut self.replies);
        self.paused
            .end_turn(|connection| !matches!(self.table.get(connection), Client { direct: 0, forwarded: 0, .. }));
    }

    /// Removes and returns the blocked requests for which data has arrived. Pops on the forwarded path are
    /// [announced](super::claims) to the other members, so that the clients of all members are served in the order of
    /// their arrival. With `defers_pops`, pops stay blocked: see [`Blocked::take_ready`].
    pub(crate) fn take_ready(&mut self, core: &Core, defers_pops: bool) -> Vec<Packed> {
        // Do not reserve an element for a client that is not reading its replies.
        self.paused.connections().for_each(|connection| self.blocked.note_not_run(connection));
        self.blocked.note_log_time(core.log_ms());
        let may_claim = |connection| self.table.is_standalone(connection);
        self.blocked.take_ready(core.keyspace(), &mut self.replies, core.now(), defers_pops, may_claim)
    }

    /// Removes and returns the blocked requests that only the leader serves, so that they can be routed again after a
    /// change of the leadership.
    ///
    /// No element is meant for these pops. So if this member goes on leading, they [only check](Submitted::only_checks),
    /// and return to their positions in the queue. As writes, they could take an element from an older pop that has
    /// stayed blocked at a standalone port.
    pub(crate) fn take_blocked_direct(&mut self) -> Vec<Packed> {
        let mut requests = self.blocked.take_all(|connection| self.table.is_standalone(connection));
        for (request, _) in requests.iter_mut().filter(|(request, _)| request.is_write()) {
            (request.only_checks, request.is_readonly) = (true, false);
        }
        requests
    }
}
