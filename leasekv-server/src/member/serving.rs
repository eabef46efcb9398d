//! Accepts the clients' requests, routes each one, and returns the replies to the driver.
//!
//! A request takes one of two *paths*, depending on the port to which its client is connected. The cluster port
//! (`--listen`) uses the *direct* path: only the leader serves the request, and a follower redirects the client. The
//! *standalone* port uses the *forwarded* path: the client's member passes the request to the leader.
//! [`Member::decide`] has the routing rules, including those that make reads linearizable.
//!
//! The glossary in `docs/code/server.md` defines the terms.

use std::sync::Arc;
use std::time::Duration;

use ::log::debug;

use super::clients::tracking::Mode;
use super::clients::{
    Admission, ClientRoom, ConnectionId, Interest, NOBODY, NOBODY_DIRECT, Outgoing, Packed, REPLY_BYTES_PER_TURN,
    Request, RequestPath, SkipCheck, Submitted, Viewers, may_wait,
};
use super::log::{Leadership, is_confirmed};
use super::state::Member;
use crate::redis::channels::MIN_NOTIFIED_BYTES;
use crate::redis::keyspace::observing::Calls;
use crate::redis::keyspace::returns::is_plain_pop;
use crate::redis::keyspace::waiting::empty_poll;
use crate::redis::keyspace::{GiveUp, PREFETCHED_REQUESTS};
use crate::redis::packed::unpack_own;
use crate::redis::rights::Requester;
use crate::redis::{Class, Error, LogVersion};
use leasekv::consensus::Time;
use leasekv::id::Id;

/// How a request is routed.
enum Route {
    /// Discard the request, because its connection has been closed.
    Drop,
    /// Discard the write and close its connection, because its client has [given up](super::clients::GivenUp) or gone.
    Close,
    /// Queue the request behind the paused reads of its connection. A read is *paused* until the client has received
    /// its earlier replies.
    Pause,
    /// Run the read now on the leader. It is linearizable.
    Read,
    /// Run the read now on this member's data, which is recent enough for `READONLY`.
    ReadStale,
    /// Reply with `LOADING`, because this member's data is too old even for `READONLY`.
    RefuseStale,
    /// Forward the request to the leader, on behalf of a client of the standalone port.
    Forward,
    /// Wait until the leadership is confirmed for this request, or for an earlier read of its connection, normally by a
    /// round of heartbeats. Then route the request again.
    AwaitRound,
    /// Run the request when the next log entry is applied. `needs_later_time` means that the request is a read that
    /// needs a newer timestamp in the log, for example to see that a key has expired. The entry is then proposed even
    /// if it has no writes.
    JoinEntry { needs_later_time: bool },
    /// Redirect the client to this leader.
    Redirect(Id),
    /// Hold the request until there is a working leader.
    Hold,
}

impl Member {
    /// Handles a client's request. If it is a blocking one, such as `BLPOP`, the event loop must hold back the
    /// connection's later requests until this one is answered.
    pub fn submit(&mut self, request: Request, args: &[&[u8]]) {
        self.submit_with(request, Interest::default(), None, true, args);
    }

    /// Like [`submit`](Self::submit), with more details. `interest` says whether `CLIENT TRACKING` or `MONITOR`
    /// concerns the request. `requester` is its user, whose rights also limit the commands that a script calls.
    /// `wants_reply` is `false` if `CLIENT REPLY` suppresses the reply.
    ///
    /// Returns the request's class, and an estimate of [the leader's work](super::clients::WINDOW_US) for it.
    pub(crate) fn submit_with(
        &mut self,
        request: Request,
        interest: Interest,
        requester: Option<Arc<Requester>>,
        wants_reply: bool,
        args: &[&[u8]],
    ) -> (Class, Duration) {
        let mut request = Submitted { interest, requester, wants_reply, ..Submitted::new(request, args) };
        let class = request.class;
        // Expensive reads take turns at their origin.
        let is_leaders_work = class.needs_trial()
            && (class != Class::ExpensiveRead || self.clients.path(&request).0 == RequestPath::Direct);
        let work = is_leaders_work.then(|| self.clients.costs.estimate(&mut request, args, self.core.keyspace()));
        if self.turns_dropping_scripts > 0
            && self.clients.is_half_closed(request.connection)
            && request.spec.has_script(args)
        {
            self.clients.close_in_any_state(request.connection);
            return (class, Duration::ZERO);
        }
        // Check who leads before serving the request. A write on the leader can skip the check: the write is only
        // queued here, and the turn checks before appending it to the log.
        if !(request.is_write() && self.core.is_leading()) || request.spec.may_block() {
            self.core.set_clock(request.arrived_at);
            self.update_leadership();
        }
        if may_wait(request.spec, args) {
            request.is_returnable = is_plain_pop(request.spec) && wants_reply && request.has_client();
            self.clients.returns.attend(request.connection);
            self.clients.blocked.arrive(&request, self.core.applied());
            self.admit_pop(&mut request, args);
        }
        self.dispatch(request, args, true);
        (class, work.unwrap_or_default())
    }

    /// Decides how a new pop begins. It either runs as a write at once, or first runs as a read that [only
    /// checks](Submitted::only_checks) its arguments and keys. After such a check, the pop queues behind older pops,
    /// and runs as a write when it is woken. The check keeps a pop that finds no data out of the log.
    fn admit_pop(&mut self, request: &mut Submitted, args: &[&[u8]]) {
        let keyspace = self.core.keyspace();
        let Some(wait) = keyspace.blocking_pop(request.spec, args) else {
            return;
        };
        let has_idle_entry = |key: &_| keyspace.claim_times(args, *key, self.core.log_ms()).next().is_some();
        // A client that has closed its sending side does not wait, so it must not get an element that was pushed since.
        let waits = !self.clients.is_half_closed(request.connection);
        let skip_check = if waits && self.has_slow_link(wait.timeout)
            || wait.claim.is_some() && wait.keys.iter().any(has_idle_entry)
        {
            // Checking first costs a second round trip. On a slow link, the client may give up meanwhile.
            SkipCheck::Always
        } else if self.clients.has_waiting(request.connection) || waits && self.defers_pops() {
            // In two cases, a pop with no older pop ahead of it skips the check. First, an earlier request of its
            // connection is waiting, and may be a push that gives the pop data. Second, this member's connection to the
            // leader is slow, and the member currently wakes no pops.
            SkipCheck::IfOldest
        } else {
            SkipCheck::Never
        };
        if self.clients.blocked.admit(request, args, wait, skip_check, keyspace) == Admission::Run {
            return;
        }
        let (path, _) = self.clients.path(request);
        (request.only_checks, request.is_readonly) = (true, false);
        // An `XREADGROUP` must create its consumer even if it only checks, so submit a write that does just that. The
        // write has a placeholder connection, because no client waits for its reply.
        if let Some(poll) = empty_poll(request.spec, args) {
            let connection = if path == RequestPath::Forwarded { NOBODY } else { NOBODY_DIRECT };
            let Submitted { protocol, spec, arrived_at, .. } = *request;
            self.submit(Request { connection, protocol, is_readonly: false, spec, arrived_at }, &poll);
        }
    }

    /// Records that the read which was just submitted had reached its socket `delay` before `now`. An `XREAD` with `$`
    /// needs this, so that it does not miss the stream entries that were added while the request lay unread in the
    /// socket.
    pub(crate) fn note_socket_delay(&mut self, connection: ConnectionId, delay: Duration, now: Time) {
        let now_ms = self.core.log_time.us_at(now) / 1_000;
        self.forwarding.origin.reads.note_socket_delay(connection, delay, now_ms);
    }

    /// Routes a request again after it has waited.
    pub(super) fn serve(&mut self, request: Submitted, args: &[&[u8]]) {
        self.dispatch(request, args, false);
    }

    /// Routes a request as [`decide`](Self::decide) chooses.
    fn dispatch(&mut self, request: Submitted, args: &[&[u8]], is_new: bool) {
        let route = match self.decide(&request, args, is_new) {
            Route::Read if self.read(&request, args, false).is_err() => match self.clients.path(&request).0 {
                RequestPath::Direct => Route::JoinEntry { needs_later_time: true },
                RequestPath::Forwarded => Route::Forward,
            },
            route => route,
        };
        let Member { core, clients, requests, .. } = self;
        match route {
            Route::Drop | Route::Read => {}
            Route::Close => clients.close_in_any_state(request.connection),
            Route::Pause => clients.paused.push(request, args),
            Route::ReadStale => _ = self.read(&request, args, true),
            Route::RefuseStale => clients.refuse(&request, &Error::LOADING),
            Route::Forward => self.forwarding.origin.add(request, args, core.keyspace(), clients),
            Route::AwaitRound => requests.await_round(request, args, clients),
            Route::JoinEntry { needs_later_time } => {
                self.proposer.needs_entry |= needs_later_time;
                requests.gather(request, args, core.options.entry_bytes, clients);
            }
            Route::Redirect(leader) => {
                let moved = self.moved(leader, request.spec, args);
                self.clients.redirect(&request, &moved);
            }
            Route::Hold => {
                requests.hold(request, args, &core.options, clients);
                core.hurry_election();
            }
        }
    }

    /// Chooses how a request is routed. `is_new` is `false` if the request has already waited.
    ///
    /// A read must see every write that was acknowledged before it arrived. So it runs at once only if:
    /// 1. no earlier request of its connection is waiting;
    /// 2. the lease, or a round of heartbeats sent since its arrival, confirms that this member leads;
    /// 3. all committed entries are applied, and the turn's time budget is not used up;
    /// 4. its result does not depend on the time since the last entry, as it would if a key had expired since then.
    ///
    /// Otherwise it waits, or goes to the leader. Only a `READONLY` connection may read a follower's older data.
    fn decide(&self, request: &Submitted, args: &[&[u8]], is_new: bool) -> Route {
        // Closing the connection has dropped its earlier requests, so no later one may run.
        if self.clients.replies.is_closed(request.connection) {
            return Route::Drop;
        }
        let is_abandoned = may_wait(request.spec, args) && !self.clients.returns.is_attended(request.connection);
        if is_abandoned || self.forwarding.given_up.drops(request) {
            return Route::Close;
        }
        if self.clients.paused.has(request.connection) {
            return Route::Pause;
        }
        let core = &self.core;
        let (path, is_next_read) = self.clients.path(request);
        // A leader holds a lease before it has applied its switch.
        let awaits_switch = !core.has_served_version() || matches!(core.leadership, Leadership::Switching(_));
        let as_leader =
            if !is_next_read || request.needs_leader() || awaits_switch || request.follows_consumer_creation() {
                Route::JoinEntry { needs_later_time: false }
            } else if !is_confirmed(request.arrived_at, core) || is_new && core.is_behind() {
                // A new read also waits until this turn has applied the committed entries. If the turn cannot apply them
                // all, the read then joins the next entry.
                Route::AwaitRound
            } else if !self.reads.may_run(core) {
                Route::JoinEntry { needs_later_time: false }
            } else if core.keyspace().read_needs_entry(request.spec, args, core.log_ms()) {
                Route::JoinEntry { needs_later_time: true }
            } else {
                return Route::Read;
            };
        if path == RequestPath::Forwarded {
            return Route::Forward;
        }
        if self.requests.is_behind_unconfirmed(request) {
            return Route::AwaitRound;
        }
        match core.leadership {
            Leadership::Leading(_) => as_leader,
            Leadership::Following(_) | Leadership::Leaderless if is_next_read && request.is_readonly => {
                if self.is_readable(core.now()) { Route::ReadStale } else { Route::RefuseStale }
            }
            Leadership::Following(leader) => Route::Redirect(leader),
            Leadership::Doubting(_) | Leadership::Switching(_) | Leadership::Leaderless => Route::Hold,
        }
    }

    /// Runs a read on this member's data, or pauses the read if too many replies are unsent. Unless the read
    /// `may_be_stale`, it fails if it turns out to need an entry.
    fn read(&mut self, request: &Submitted, args: &[&[u8]], may_be_stale: bool) -> Result<(), GiveUp> {
        assert!(self.core.has_served_version(), "no request is served in an old log version");
        if self.clients.must_pause(request, args) {
            self.clients.paused.push(request.clone(), args);
            return Ok(());
        }
        self.reads.has_readers = true;
        let (keyspace, now_ms) = (self.core.keyspace(), self.core.log_ms());
        self.reads.timed(request.class.is_expensive(), keyspace, || {
            if !may_be_stale {
                return self.clients.attempt(request, args, keyspace, now_ms);
            }
            self.clients.run(request, args, keyspace, |keyspace, reply| request.read(args, keyspace, now_ms, reply));
            Ok(())
        })
    }

    /// Once the leadership is confirmed for the oldest request that waits for a round, routes all such requests again.
    pub(super) fn resume_confirmed(&mut self) {
        if self.requests.has_confirmed(&self.core) {
            let (mut all, departed) = self.requests.take_unconfirmed(&mut self.clients);
            for count in 0..all.len() {
                if count % PREFETCHED_REQUESTS == 0 {
                    let next = all.iter().take(PREFETCHED_REQUESTS);
                    let next = next.take_while(|(request, _)| is_confirmed(request.arrived_at, &self.core));
                    self.keyspace().prefetch_requests(next.map(|(request, args)| (request.spec, unpack_own(args))));
                }
                let (request, args) = all.pop_front().expect("it was counted");
                self.serve(request, &unpack_own(&args));
            }
            departed.into_iter().for_each(|connection| _ = self.clients.remove(connection));
        }
    }

    /// Sets the memory for clients, and enables pausing: while too many replies are unsent, a read is postponed, so that
    /// replies cannot fill the memory. The driver must later [`resume`](Self::resume) that read.
    pub(crate) fn set_client_room(&mut self, room: ClientRoom) {
        let bytes = (self.core.options.max_reply_bytes / 2).min(room.budget / 4);
        self.clients.paused.max_turn_bytes = Some(bytes.min(4 * REPLY_BYTES_PER_TURN.get()));
        self.clients.paused.room = room;
        self.keyspace().channels().room_for_notifications = Some(room.budget.max(MIN_NOTIFIED_BYTES));
    }

    /// The memory of the table of keys that clients' caches hold, in bytes.
    pub(crate) fn tracked_bytes(&self) -> usize {
        self.clients.tracking.table_bytes()
    }

    /// Whether there is room for the reply to a connection's paused request, if that is a woken one.
    pub(crate) fn has_room_for_paused(&self, connection: ConnectionId) -> bool {
        self.clients.paused.has_room_for(connection, self.clients.replies.bytes())
    }

    /// Whether a request of the connection has yet to run.
    pub(crate) fn has_waiting(&self, connection: ConnectionId) -> bool {
        self.clients.has_waiting(connection)
    }

    /// Whether a connection has paused reads. The driver must hold back its later requests.
    pub(crate) fn is_paused(&self, connection: ConnectionId) -> bool {
        self.clients.paused.has(connection)
    }

    #[cfg(test)]
    pub(crate) fn paused_connections(&self) -> impl Iterator<Item = ConnectionId> {
        self.clients.paused.connections()
    }

    /// Records whether the driver has run out of room for a connection's replies.
    pub(crate) fn set_full(&mut self, connection: ConnectionId, is_full: bool) {
        self.clients.paused.set_full(connection, is_full);
    }

    /// The connections whose unanswered requests are all paused.
    pub(crate) fn resumable(&self) -> impl Iterator<Item = ConnectionId> {
        self.clients.resumable()
    }

    /// Dispatches the paused requests of a [`resumable`](Self::resumable) connection, as if they had arrived `now`.
    pub(crate) fn resume(&mut self, connection: ConnectionId, now: Time) {
        self.core.set_clock(now);
        self.update_leadership();
        for (request, args) in self.clients.paused.take(connection) {
            let args = unpack_own(&args);
            if self.clients.may_wake(&request, &args, self.core.keyspace()) {
                self.dispatch(Submitted { arrived_at: now, ..request }, &args, true);
            }
        }
    }

    /// Drops the paused requests of a connection that gets no more replies.
    pub(crate) fn drop_paused(&mut self, connection: ConnectionId) {
        self.clients.paused.take(connection);
    }

    /// Retries blocking requests, such as `BLPOP`, with the current time as their arrival time.
    pub(super) fn wake(&mut self, blocked: Vec<Packed>) {
        for (request, args) in blocked {
            let args = unpack_own(&args);
            let (spec, path) = (request.spec, self.clients.path(&request).0);
            let is_forwarded_pop = request.is_write() && path == RequestPath::Forwarded;
            self.serve(Submitted { arrived_at: self.core.now(), ..request }, &args);
            if is_forwarded_pop {
                self.forwarding.origin.note_popping(self.core.keyspace().key_ids(spec, &args));
            }
        }
    }

    /// Checks whether the leader, or its ability to serve clients, has changed. If so, dispatches the waiting requests
    /// again, except those that are already in the log.
    pub(super) fn update_leadership(&mut self) {
        let (consensus, term) = (self.consensus(), self.term());
        let is_doubting = consensus.doubts_quorum() || self.succession.is_resigning();
        let needed_version = self.core.log_time.version().max(LogVersion::OLDEST_SERVED);
        let leadership = match consensus.leader() {
            None => Leadership::Leaderless,
            Some(leader) if !consensus.is_leader() => Leadership::Following(leader),
            Some(_) if is_doubting && !self.succession.is_stopping_alone(&self.core) => Leadership::Doubting(term),
            Some(_) if self.core.version() < needed_version => Leadership::Switching(term),
            Some(_) => Leadership::Leading(term),
        };
        let before = std::mem::replace(&mut self.core.leadership, leadership);
        if before == leadership {
            return;
        }
        self.proposer.note_leadership_changed();
        let again = self.requests.take_all(before.term() != leadership.term(), &mut self.clients);
        if !again.is_empty() {
            debug!("requests to process again: {}; the leadership is now {leadership:?}", again.len());
        }
        let blocked = self.clients.take_blocked_direct();
        self.wake(blocked);
        for (request, args) in again {
            let args = unpack_own(&args);
            self.serve(request, &args);
        }
        self.requests.sort_held();
    }

    /// Registers `connection` as a client of the standalone port. This member serves it, whichever member leads, until
    /// its client [disconnects](Self::note_client_disconnected).
    ///
    /// The driver must [submit](Self::submit) requests only while the member is
    /// [`Open`](super::forwarding::Availability::Open). After an expensive read, it
    /// must hold back the connection's writes and blocking requests until its earlier requests are answered.
    pub fn open_standalone(&mut self, connection: ConnectionId) {
        self.clients.open_standalone(connection);
        self.keyspace().channels().record_changes();
    }

    /// Starts, changes or stops `CLIENT TRACKING` for a client. The table of all tracked keys may take `max_bytes`.
    pub(crate) fn track(&mut self, connection: ConnectionId, mode: Option<Mode>, max_bytes: usize) {
        self.clients.tracking.max_bytes = max_bytes;
        self.clients.tracking.set_mode(connection, mode, self.core.keyspace_mut());
    }

    /// Times out a client's blocking request early, because the client seems to have disconnected.
    pub fn unblock(&mut self, connection: ConnectionId) {
        self.clients.unblock(connection);
    }

    /// Like [`unblock`](Self::unblock), for a client that will not read the reply. A pop that has not left for the log is
    /// dropped, because not every pop can be undone. Otherwise its elements are returned, and the reply is null.
    pub(crate) fn abandon_blocking(&mut self, connection: ConnectionId) {
        if self.clients.has_direct(connection) {
            self.requests
                .drop_gathered(&mut self.clients, |it, args, _| it.connection == connection && may_wait(it.spec, args));
        }
        self.clients.abandon_blocking(connection);
    }

    /// Whether a client's blocking request has waited for data, and is now running again.
    pub(crate) fn is_woken(&self, connection: ConnectionId) -> bool {
        self.clients.blocked.is_woken(connection)
    }

    /// Records that the other side has closed a connection, at least for sending. Its requests still run, except for
    /// its scripts while another request has just reached the time limit, and unless it has
    /// [given up](Self::note_given_up). The driver must later report the [disconnect](Self::note_client_disconnected).
    pub(crate) fn note_half_closed(&mut self, connection: ConnectionId) {
        if self.clients.note_half_closed(connection) {
            self.forwarding.origin.note_closing(connection, &self.clients);
            self.forwarding.has_closings |= self.clients.has_waiting(connection);
        }
    }

    /// Records that the driver has polled its sockets. Call this before passing in what the poll has found.
    pub(crate) fn note_poll(&mut self, now: Time) {
        self.forwarding.given_up.note_poll(now);
    }

    /// A time before which the events that the last poll has found did not happen.
    pub(crate) fn earliest_event(&self) -> Time {
        self.forwarding.given_up.earliest_event()
    }

    /// Records that a client has waited for a reply, and has then closed its connection, at `closed_at` or later.
    /// `is_final` means that the driver will submit no more of its requests.
    pub(crate) fn note_given_up(&mut self, connection: ConnectionId, closed_at: Time, is_final: bool) {
        self.forwarding.given_up.add(connection, closed_at, is_final);
        self.forwarding.has_closings |= self.clients.has_waiting(connection);
    }

    /// Whether the other members count too few of this member's subscribers, because those have too many channels.
    pub(crate) fn has_uncounted_subscribers(&self) -> bool {
        self.forwarding.has_uncounted_subscribers()
    }

    /// Ends a client's blocking request with `error`. If the request is already running and finds data, the client gets
    /// that data instead.
    pub(crate) fn refuse_blocking(&mut self, connection: ConnectionId, error: Error) {
        self.clients.blocked.refusals.insert(connection, error);
        self.clients.unblock(connection);
    }

    /// Records that a client has disconnected. Its requests may still take effect.
    pub fn note_client_disconnected(&mut self, connection: ConnectionId) {
        self.forwarding.has_closings |= self.clients.has_waiting(connection);
        self.forwarding.origin.note_closing(connection, &self.clients);
        self.forwarding.given_up.note_ended(connection, self.core.now());
        self.clients.remove(connection);
        self.clients.tracking.set_mode(connection, None, self.core.keyspace_mut());
    }

    /// Passes the replies to `give` and removes them. Each connection's replies are in the order of its requests.
    pub fn drain_outgoing(&mut self, give: impl FnMut(ConnectionId, Outgoing<'_>)) {
        self.clients.replies.drain(give);
    }

    /// Takes the commands that scripts have called, for the `MONITOR` clients that should see them.
    pub(crate) fn take_calls(&mut self) -> Vec<(Viewers, Calls)> {
        std::mem::take(&mut self.clients.tracking.calls)
    }
}
