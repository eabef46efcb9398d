//! One member of a Redis-compatible cluster: a keyspace that is replicated by consensus. This module does no I/O. That
//! is the job of its caller, the *driver*.
//!
//! All writes from one iteration of the driver's event loop become one log entry, so they share one append and one
//! sync. The leader answers each connection's requests in order. While it holds its lease, it answers reads without
//! contacting other members. A follower redirects a client to the leader, or forwards its requests.
//!
//! The log format has a version, so that different releases can run together during an upgrade. Once all members
//! support the latest version, the leader logs a switch to it. The switch applies to all later entries, and cannot be
//! undone.
//!
//! This module must not use a socket, read a clock, start a thread or open a file. The module `redis` defines requests,
//! replies and the keyspace; `consensus` replicates the log.
//!
//! A [`Member`] consists of components. Each owns its state, and borrows what else it needs, but never the `Member`.
//!
//! | module | contents |
//! | --- | --- |
//! | this one | the [`Member`] itself: passes inputs to the components, and takes them through a turn |
//! | `view` | what the driver can ask a member |
//! | `core` | the state that all components work on: the log, the keys, and who leads |
//! | `clients` | the connections of both ports, and the routes of their requests |
//! | `submitted` | a request as the driver passes it |
//! | `requests` | the direct route: requests that wait for the log or for a leader |
//! | `group` | the requests that share a log entry |
//! | [`forwarding`] | serves clients at any member, and across a change of the leader |
//! | `blocked` | blocking requests that wait for a change of their keys |
//! | `replies` | replies that the driver has not taken yet |
//! | `tracking` | tells clients with caches which keys have changed |
//! | `reads` | decides when a read may run |
//! | `progress` | measures how long requests have waited for a commit |
//! | `space` | decides whether writes have room in memory and on the disks |
//! | [`batch`] | the command in a log entry: the requests of one iteration |
//! | `proposing` | decides when the leader creates a log entry |
//! | `trying` | runs scripts and other costly requests before they are logged |
//! | `format` | decides when the log switches to a later version |
//! | `store` | the keyspace with all applied entries, and its snapshots |
//! | `observer` | lets the driver follow which entry is being applied |
//! | `log_time` | an estimate of the cluster-wide time that decides when keys expire |
//! | `lost_leader` | tells a crash of the leader from a reset of its connection |
//! | `freshness` | how far this member's keys may be behind the leader's |
//! | [`goal`] | goals such as replacing a member, and the next change that each one needs |
//! | `commit_latency` | measures commit latency, to choose the lease duration |
//! | `configuring` | the leader's changes of members, addresses and lease |
//! | `handover` | moves the leadership to another member |
//! | [`peers`] | information about the other members: their versions, their directories, and whether they have data |
//! | [`options`] | timeouts and limits, with their reasons |

pub mod batch;
mod blocked;
mod clients;
mod commit_latency;
mod configuring;
mod core;
mod format;
pub mod forwarding;
mod freshness;
pub mod goal;
mod group;
mod handover;
mod log_time;
mod lost_leader;
mod observer;
pub mod options;
pub mod peers;
mod progress;
mod proposing;
mod reads;
mod replies;
mod requests;
mod space;
mod store;
mod submitted;
#[cfg(test)]
mod tests;
pub(crate) mod tracking;
mod trying;
mod view;

use std::collections::BTreeMap;
use std::time::Duration;

use ::log::{debug, info};

use self::core::{Core, Leadership};
use crate::redis::keyspace::observing::Calls;
use crate::redis::{Command, DiskRoom, Error, Keyspace, LogVersion, RequestLimits, Spec, unpack};
use clients::{Clients, Route};
use configuring::Configurator;
use format::Format;
use forwarding::Forwarding;
use freshness::Freshness;
use goal::{Goal, GoalError};
use handover::Succession;
use leasekv::consensus::snapshot::Snapshot;
use leasekv::consensus::{Consensus, Envelope, Index, LogId, Members, Message, Time, Write};
use leasekv::id::Id;
use leasekv::stored::opening;
use log_time::LogTime;
use lost_leader::LostLeader;
use options::WORK_PER_TURN;
use peers::handshake::DiskState;
use progress::Progress;
use proposing::{Agenda, Proposer, Step};
use reads::Reads;
use requests::{Packed, Requests};
use space::Space;
use store::{Store, run_batch, run_writes};
use tracking::{Interest, Mode};

pub use batch::Batch;
pub(crate) use blocked::may_wait;
pub(crate) use clients::Port;
pub use observer::ApplyObserver;
pub use options::Options;
pub use peers::Peers;
pub(crate) use replies::Delivery;
pub use replies::{Answer, ConnectionId, Outgoing, SHORT_REPLY_BYTES};
pub use store::{Checkpoint, run_without_replies};
pub use submitted::Request;

/// Roughly how many bytes of committed requests are applied per iteration of the event loop. The limit keeps a large
/// backlog from stalling the loop.
const APPLIED_AT_ONCE: usize = 1 << 20;

/// The reply to a read on a `READONLY` connection if this member's data is too stale.
const LOADING: Error = Error::constant("LOADING Redis is loading the dataset in memory");

/// The state that a restarted member reads from its directory.
pub type Recovered = opening::Recovered<Batch, Keyspace>;

/// The membership to use until the log contains a configuration. For an initial member of the cluster, this is everyone
/// in `addresses`. For a member that joins later, and so is not listed there, the membership is empty.
pub fn initial_members(id: Id, addresses: &BTreeMap<Id, String>) -> Members {
    let peers: Vec<Id> = addresses.keys().copied().filter(|it| *it != id).collect();
    match addresses.contains_key(&id) {
        true => Members::new(id, &peers),
        false => Members::unknown(id),
    }
}

/// One member of the cluster.
///
/// The event loop first passes in all available inputs, through [`receive`](Self::receive), [`submit`](Self::submit)
/// and similar functions. Then it calls [`advance`](Self::advance) once, which processes them as a batch. Finally it
/// sends the output of [`take_messages`](Self::take_messages) and [`drain_replies`](Self::drain_replies), and stores
/// that of [`take_write`](Self::take_write). Even without input, it must call `advance` at the
/// [`deadline`](Self::deadline).
#[derive(Debug)]
pub struct Member {
    core: Core,
    clients: Clients,
    requests: Requests,
    forwarding: Forwarding,
    reads: Reads,
    proposer: Proposer,
    space: Space,
    format: Format,
    configurator: Configurator,
    succession: Succession,
    freshness: Freshness,
    lost_leader: Option<LostLeader>,
    /// Whether the member has started without a log, which an earlier release could have written.
    is_new: bool,
    /// The maximum memory for the keyspace in bytes; `None` if there is no limit.
    pub max_memory: Option<usize>,
    /// Is told about each entry that is applied.
    pub observer: Option<Box<dyn ApplyObserver>>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MemberStats {
    /// The index of the last applied entry.
    pub applied: Index,
    /// The number of requests that wait for a log entry to be applied.
    pub waiting: usize,
    /// The number of requests that are held until a leader with a quorum is known.
    pub held: usize,
    /// The number of blocking requests that wait for a change of their keys.
    pub blocked: usize,
}

impl Member {
    /// Creates a member.
    ///
    /// - `addresses`: the "host:port" of each initial member of the cluster. Empty if this member joined later.
    /// - `keyspace_seed`: the seed for hashing keys. It must be the same on all members.
    /// - `recovered`: the state recovered from disk, or `None` for a new member.
    /// - `seed`: the seed for all of this member's random choices.
    ///
    /// # Errors
    ///
    /// If the recovered state is not valid for this member and cluster.
    ///
    /// # Panics
    ///
    /// If the options are inconsistent.
    pub fn start(
        id: Id,
        addresses: BTreeMap<Id, String>,
        keyspace_seed: u64,
        options: Options,
        recovered: Option<Recovered>,
        seed: u64,
        now: Time,
    ) -> Result<Member, String> {
        let members = initial_members(id, &addresses);
        let consensus_options = options.consensus.clone();
        let (mut consensus, keyspace) = match recovered {
            Some(recovered) => {
                let restored = recovered.consensus;
                let consensus = Consensus::restore(members, consensus_options, restored, seed, now)?;
                (consensus, recovered.store)
            }
            None => (Consensus::with_members(members, consensus_options, seed, now), Keyspace::new(keyspace_seed)),
        };
        consensus.rely_on_links();
        let voters = consensus.members();
        let may_be_behind = !voters.is_voter(id) || consensus.has_log() && !voters.is_sole_voter();
        let store = Store::new(keyspace, consensus.log().base().index);
        let is_new = !consensus.has_log();
        let (log_time, format) = (LogTime::new(&consensus, store.keyspace.clock(), seed), Format::new(&consensus));
        Ok(Member {
            clients: Clients::new(options.max_reply_bytes),
            core: Core {
                consensus,
                leadership: Leadership::Leaderless,
                store,
                log_time,
                progress: Progress::default(),
                options,
                disk: DiskState::Works,
            },
            requests: Requests::default(),
            forwarding: Forwarding::new(id, seed, may_be_behind, now),
            reads: Reads::default(),
            proposer: Proposer::default(),
            space: Space::default(),
            format,
            configurator: Configurator::new(addresses),
            succession: Succession::default(),
            freshness: Freshness::default(),
            lost_leader: None,
            is_new,
            max_memory: None,
            observer: None,
        })
    }

    /// Sets the disk space that requests may use, given the present keyspace.
    pub fn set_disk_room(&mut self, room: DiskRoom) {
        self.space.set_disk_room(room, &self.core.store.keyspace);
    }

    /// Sets the limits for one request, and [`max_memory`](Self::max_memory).
    pub fn set_limits(&mut self, limits: RequestLimits) {
        self.max_memory = limits.max_memory;
        self.core.store.keyspace.set_limits(limits);
    }

    /// Sets whether the scripts that this member runs as the leader may flush.
    pub(crate) fn refuse_flushes(&mut self, is_refused: bool) {
        self.core.store.keyspace.refuse_flushes(is_refused);
    }

    /// Asks all members to keep their keys at one log index. Returns `false` unless this member leads, and the log has
    /// version 5 or later. The request is lost if the leader changes, or if another one follows before it is logged.
    pub fn request_checkpoint(&mut self, id: u64) -> bool {
        self.proposer.request_checkpoint(id, &self.core)
    }

    /// Takes the last checkpoint that this member has applied.
    pub fn take_checkpoint(&mut self) -> Option<Checkpoint> {
        self.core.store.checkpoint.take()
    }

    /// Handles a Raft message from a peer. Read the clock for `now` only after the message has arrived. A new leader
    /// waits out the old leader's lease, counting from the arrival of the last entry; with an earlier time, it would
    /// stop waiting too soon.
    pub fn receive(&mut self, now: Time, from: Id, message: Message<Batch>) {
        self.freshness.note_message(&message, &self.core.consensus);
        self.core.consensus.receive(now, from, message);
    }

    /// Handles a message about forwarded requests.
    pub fn receive_forwarded(&mut self, now: Time, from: Id, message: forwarding::Message) {
        self.core.consensus.set_clock(now);
        // A learner could keep the only voter from ever finishing. It sends its requests again after the restart.
        if !(message.is_for_leader() && self.succession.is_stopping_alone(&self.core)) {
            self.forwarding.receive(from, message, &self.core, &mut self.clients);
        }
    }

    /// Asks the leader for the news that [`copies_elsewhere`](Self::copies_elsewhere) needs at other members.
    pub fn ask_for_copies(&mut self) {
        self.forwarding.ask_for_copies(&self.core);
    }

    /// Records that another member is busy with a long command, which may delay commits.
    pub fn note_peer_busy(&mut self) {
        self.core.progress.note_peer_busy();
    }

    /// Records that the input which had arrived by `time` is passed in before the next [`advance`](Self::advance).
    pub fn note_input_read(&mut self, time: Time) {
        self.core.consensus.note_input_read(time);
    }

    /// Records that the messages of a long turn have left only by `now`.
    pub fn note_sent_late(&mut self, now: Time) {
        self.core.consensus.note_sent_late(now);
    }

    /// Records that a part of a long message from `peer` has arrived.
    pub fn note_receiving(&mut self, now: Time, peer: Id) {
        self.core.consensus.note_receiving(now, peer);
        self.note_peer_busy();
    }

    /// Records that the writes from [`take_write`](Self::take_write) are durable, up to and including write `number`.
    pub fn note_durable(&mut self, now: Time, number: u64) {
        self.core.consensus.on_durable(now, number);
    }

    /// Records that the connection from `peer` has broken. Losing the leader's connection makes this member start an
    /// election sooner, unless its own link to the leader stays open or opens again.
    pub fn note_peer_disconnected(&mut self, now: Time, peer: Id) {
        self.core.consensus.set_clock(now);
        self.core.log_time.note_disconnect(&self.core.consensus, peer);
        self.clients.blocked.claims.remove_all(|member| member == peer);
        self.forwarding.inbox.drop_parcels(|origin| origin == peer);
        self.core.store.keyspace.channels().elsewhere.remove(&peer.0);
        if self.core.consensus.leader() == Some(peer) {
            self.lost_leader = Some(LostLeader { id: peer, since: now, link: peers::LinkState::Unreachable });
        }
    }

    /// Records that a new link to `peer` has opened. Messages on the previous one may have been lost.
    pub fn note_link_opened(&mut self, peer: Id) {
        self.core.consensus.note_link_opened(peer);
        self.forwarding.note_link_opened(peer);
        self.proposer.note_link_opened();
    }

    /// Exchanges state with `peers`, the local record of the other members' versions, disk space and addresses. Call
    /// this before each [`advance`](Self::advance).
    pub fn sync_with_peers(&mut self, now: Time, peers: &mut Peers) {
        self.core.consensus.set_clock(now);
        peers.emptied.drain(..).for_each(|peer| self.core.consensus.accept_emptied(peer));
        peers.update_from(&self.core.consensus);
        if let Some(lost) = &mut self.lost_leader {
            lost.link = peers.link(lost.id);
        }
        let committed_id = self.core.store.keyspace.clock().cluster_id();
        peers.set_cluster_id(committed_id, self.format.stored_cluster_id());
        if peers.take_failover_request() == Some(self.core.consensus.term().0) {
            self.begin_transfer(None);
        }
        self.succession.leave_broken_disk(peers, self.configurator.handover_timeout(&self.core), &self.core);
        self.core.log_time.note_reports(peers);
        self.core.disk = peers.disk(self.id());
        self.space.lacks_disk = peers.lacks_disk_space();
        self.allow_version(peers.version());
        self.core.consensus.allow_bootstrap(peers.may_bootstrap(now));
        self.configurator.update_addresses(peers, &mut self.core);
        self.freshness.note_links(peers.reaches_majority());
        self.forwarding.update_links(peers, &self.core, &self.freshness);
    }

    /// Allows the log format to be upgraded to version `latest`. All members must be able to read that version.
    pub fn allow_version(&mut self, latest: u32) {
        self.format.allow(LogVersion::new(latest));
    }

    /// Begins an orderly shutdown. A leader first answers the requests that it has already logged, and then hands over
    /// the leadership. The only voter has no successor, so it answers all that were submitted, and has no
    /// [room](Self::has_room) for more.
    pub fn resign(&mut self, now: Time) {
        self.core.consensus.set_clock(now);
        self.succession.begin_shutdown(now);
    }

    /// Takes the next step towards `goal`, a requested membership change. Once the change is complete, returns the ID
    /// of the member that was added or removed.
    ///
    /// # Errors
    ///
    /// The change is still in progress, or was refused. The error says why.
    pub fn pursue(&mut self, goal: &Goal, peers: &Peers) -> Result<Id, GoalError> {
        self.update_leadership();
        self.configurator.pursue(
            goal,
            peers,
            &mut self.core,
            &mut self.format,
            &mut self.succession,
            &mut self.proposer,
        )
    }

    /// Corrects the address of a learner that the leader cannot reach. Returns `Ok` once the address is stored.
    ///
    /// # Errors
    ///
    /// The change is still in progress, or was refused. The error says why.
    pub fn move_learner(&mut self, id: Id, address: &str, peers: &Peers) -> Result<(), GoalError> {
        self.update_leadership();
        self.configurator.move_learner(id, address, peers, &mut self.core)
    }

    /// Chooses a voter that could take over from this leader now.
    ///
    /// # Errors
    ///
    /// There is none, or none yet. The error says why.
    pub fn choose_successor(&mut self, peers: &Peers) -> Result<Id, GoalError> {
        self.succession.check_transfer(&self.core)?;
        let id = self.configurator.choose_successor(peers, &self.core)?;
        self.configurator.check_successor(id, peers, &self.core, &mut self.proposer).map(|()| id)
    }

    /// Takes the next step to make `to` the leader. Returns `Ok` only at that member, once it leads.
    ///
    /// # Errors
    ///
    /// The transfer is still in progress, or was refused. The error says why.
    pub fn transfer_to(&mut self, to: Id, peers: &Peers) -> Result<(), GoalError> {
        self.succession.check_transfer(&self.core)?;
        if to == self.id() {
            return Ok(());
        }
        self.configurator.check_successor(to, peers, &self.core, &mut self.proposer)?;
        self.begin_transfer(Some(to));
        Err(GoalError::Waiting(format!("the leader hands over to member {to}")))
    }

    /// Begins to hand over to `to`, or to any voter. If that voter does not catch up soon, this member goes on leading.
    /// Does nothing unless this member leads, and is not handing over already.
    pub fn begin_transfer(&mut self, to: Option<Id>) {
        self.succession.begin_transfer(to, self.configurator.handover_timeout(&self.core), &self.core);
    }

    /// Makes this member serve `connection` itself, whoever leads, until its client
    /// [disconnects](Self::note_client_disconnected).
    ///
    /// The driver must [submit](Self::submit) requests only while the member is [`Open`](forwarding::Availability::Open). After a
    /// [costly](crate::redis::Spec::is_costly) read, it must hold back the connection's later requests until that one is
    /// answered.
    pub fn open_standalone(&mut self, connection: ConnectionId) {
        self.clients.open_standalone(connection);
        self.core.store.keyspace.channels().changed.get_or_insert_default();
    }

    /// Records that a client has disconnected. Its requests may still take effect.
    pub fn note_client_disconnected(&mut self, connection: ConnectionId) {
        self.clients.remove(connection);
        self.clients.tracking.set_mode(connection, None, &mut self.core.store.keyspace);
    }

    /// Begins, changes or ends the tracking of a client. The table of all tracked keys may take `max_bytes`.
    pub(crate) fn track(&mut self, connection: ConnectionId, mode: Option<Mode>, max_bytes: usize) {
        self.clients.tracking.max_bytes = max_bytes;
        self.clients.tracking.set_mode(connection, mode, &mut self.core.store.keyspace);
    }

    /// Takes the calls of scripts that monitors are to see, each with the port of its client.
    pub(crate) fn take_calls(&mut self) -> Vec<(Port, Calls)> {
        std::mem::take(&mut self.clients.tracking.calls)
    }

    /// Times out a client's blocking request early, because the client seems to have disconnected.
    pub fn unblock(&mut self, connection: ConnectionId) {
        if let Some(request) = self.clients.blocked.cancel(connection) {
            self.clients.time_out(request);
        }
    }

    /// Handles a client's request. If it is a blocking one, such as `BLPOP`, the event loop must hold back the
    /// connection's later requests until this one is answered.
    pub fn submit(&mut self, request: Request, args: &[&[u8]]) {
        self.submit_with(request, Interest::default(), args);
    }

    /// Like [`submit`](Self::submit), for a request that may be tracked or monitored.
    pub(crate) fn submit_with(&mut self, request: Request, interest: Interest, args: &[&[u8]]) {
        let request = request.with(interest);
        // Check who leads before serving the request. A write on the leader can skip the check: the write is only
        // queued here, and `advance` checks before appending it to the log.
        if !(request.is_write() && self.core.is_leading()) {
            self.core.consensus.set_clock(request.arrived_at);
            self.update_leadership();
        }
        if may_wait(request.spec, args) {
            self.clients.blocked.assign_position(&request, self.core.store.applied);
        }
        self.serve(request, args);
    }

    /// Retries blocking requests, such as `BLPOP`, as if they had just arrived.
    fn wake(&mut self, blocked: Vec<Packed>) {
        for (request, args) in blocked {
            let (args, _) = unpack(&args).expect("this process packed the request");
            if request.is_write() {
                let next = self.core.consensus.log().last_index().next();
                let keys = self.core.store.keyspace.key_ids(request.spec, &args);
                match self.clients.route(&request, self.core.version()).0 {
                    Route::Forwarded => self.forwarding.origin.note_popping(keys),
                    Route::Direct => self.clients.blocked.popping.extend(keys.map(|key| (key, next))),
                }
            }
            self.serve(requests::Request { arrived_at: self.core.consensus.now(), ..request }, &args);
        }
    }

    /// Dispatches a request: answers it, queues it for the next log entry, forwards or redirects it to the leader, or
    /// holds it until there is a working leader.
    fn serve(&mut self, request: requests::Request, args: &[&[u8]]) {
        let (route, is_next_read) = self.clients.route(&request, self.core.version());
        // A leader passes `SCRIPT` on to the other members by a log entry.
        let is_logged = request.spec.command == Command::Script && self.has_trials();
        let is_confirmed =
            is_next_read && !is_logged && self.reads.may_run(&self.core) && !self.awaits_pop(route, &request, args);
        let Member { core, clients, requests, .. } = self;
        if is_confirmed && !core.store.keyspace.read_needs_entry(request.spec, args, core.log_ms()) {
            return self.read(&request, args);
        }
        match core.leadership {
            _ if route == Route::Forwarded => self.forwarding.origin.add(request, args, &core.store.keyspace, clients),
            _ if is_confirmed || core.is_leading() => {
                self.proposer.needs_entry |= is_confirmed;
                requests.gather(request, args, core.options.entry_bytes, clients);
            }
            Leadership::Following(_) | Leadership::Leaderless if is_next_read && request.is_readonly => {
                match self.freshness.is_fresh(&core.consensus, core.consensus.now()) {
                    true => self.read(&request, args),
                    false => clients.refuse(&request, &LOADING),
                }
            }
            Leadership::Following(leader) => {
                let moved = self.moved(leader, request.spec, args);
                self.clients.redirect(&request, &moved);
            }
            _ => {
                requests.hold(request, args, &core.options, clients);
                core.hurry_election();
            }
        }
    }

    /// Whether `read` must wait for a pending pop from one of its keys. When a push wakes a blocked client such as a
    /// `BLPOP`, Redis runs the pop at once. So no read may see the state between the push and the pop.
    fn awaits_pop(&self, route: Route, read: &requests::Request, args: &[&[u8]]) -> bool {
        let (keyspace, popping) = (&self.core.store.keyspace, &self.clients.blocked.popping);
        match route {
            Route::Forwarded => self.forwarding.origin.awaits_pop(read, args, keyspace),
            Route::Direct => {
                !popping.is_empty()
                    && self.requests.waiting_for_log() > 0
                    && keyspace.key_ids(read.spec, args).any(|key| popping.contains_key(&key))
            }
        }
    }

    fn read(&mut self, request: &requests::Request, args: &[&[u8]]) {
        self.reads.has_readers = true;
        let (keyspace, now_ms) = (&self.core.store.keyspace, self.core.log_ms());
        self.reads.timed(request.spec.is_costly(args), keyspace, || {
            self.clients
                .run(request, args, keyspace, |keyspace, reply| keyspace.read(request.spec, args, now_ms, reply));
        });
    }

    /// Handles expired timers, applies committed entries, and proposes the queued writes.
    ///
    /// `wall_ms` is the system clock's Unix time in milliseconds. That clock is allowed to be wrong or to jump.
    pub fn advance(&mut self, now: Time, wall_ms: u64) {
        self.advance_timed(|| now, wall_ms);
    }

    /// Like [`advance`](Self::advance), but reads `clock` again after work that can take long. With the earlier time, a
    /// new entry would look overdue as soon as it is sent.
    pub fn advance_timed(&mut self, clock: impl Fn() -> Time, wall_ms: u64) {
        self.core.consensus.set_clock(clock());
        self.lost_leader = (self.lost_leader).and_then(|it| it.advance(&mut self.core.consensus));
        self.core.consensus.advance(self.core.consensus.now());
        if self.max_memory != self.core.store.keyspace.limits().max_memory {
            self.set_limits(RequestLimits { max_memory: self.max_memory, ..self.core.store.keyspace.limits().clone() });
        }
        if self.reads.begin_turn() {
            self.core.progress.note(self.core.consensus.now());
        }
        let keys_clock = self.core.store.keyspace.clock();
        self.core.log_time.update(&self.core.consensus, self.core.store.applied, keys_clock, wall_ms);
        self.core.compact();
        let applied = self.core.store.applied;
        let has_skipped = self.core.install_snapshot();
        if has_skipped {
            self.clients.blocked.note_changes([None].into_iter());
            self.clients.tracking.note_snapshot(&mut self.core.store.keyspace, &mut self.clients.replies);
        }
        self.update_leadership();
        self.forwarding.begin_turn(has_skipped, &mut self.core, &mut self.clients);
        self.apply(&clock);
        if self.core.store.applied != applied && self.awaits_trial() {
            // The last outcome must not take memory beside the next trial's.
            self.core.compact();
        }
        self.clients.blocked.popping.retain(|_, index| *index > self.core.store.applied);
        let ready = self.clients.take_ready(&self.core.store.keyspace, self.core.consensus.now());
        self.wake(ready);
        self.forwarding.advance(&mut self.core, &mut self.clients, &mut self.reads);
        self.handle_timeouts();
        self.succession.continue_failover(self.configurator.handover_timeout(&self.core), &self.core);
        self.configurator.maintain(&mut self.core);
        self.propose(self.core.store.applied != applied, &clock);
        self.succession.advance(&mut self.core, &self.requests);
        self.configurator.commit_latency.measure(&self.core.consensus);
        self.core.consensus.flush(self.core.consensus.now());
        // Check again who leads: during the flush, a leader may have begun to suspect that it has lost its quorum.
        self.update_leadership();
        self.freshness.update(&self.core.consensus, self.core.is_behind());
        self.forwarding.end_turn(&self.core, &mut self.clients, &mut self.requests, &self.freshness, &self.format);
        self.clients.tracking.end_turn(&mut self.clients.replies);
        self.assert_invariants();
    }

    fn handle_timeouts(&mut self) {
        let Core { consensus, progress, options, .. } = &mut self.core;
        progress.note(consensus.follower_busy_at());
        progress.note_turn(consensus.now(), self.requests.waiting_for_log() + self.forwarding.origin.len() > 0);
        self.clients.time_out_blocked(consensus.now());
        self.requests.handle_timeouts(consensus.now(), options, progress, &mut self.clients);
    }

    /// Whether the next entry has a costly request.
    fn awaits_trial(&self) -> bool {
        self.requests.gathered().front().is_some_and(|next| next.is_costly)
            || self.forwarding.inbox.plan(0, self.core.options.entry_bytes).2.is_costly
    }

    /// Creates log entries from the queued requests, until too many entries are in flight. An entry may also be created
    /// without requests: to renew the lease, to log the current time, or to upgrade the log format.
    ///
    /// `has_applied` says that this turn has applied entries. Their replies must leave before a slow trial begins.
    fn propose(&mut self, has_applied: bool, clock: &impl Fn() -> Time) {
        let last = self.core.consensus.log().last_index();
        loop {
            let mut agenda = self.agenda();
            agenda.may_try &=
                !(has_applied && self.forwarding.inbox.is_slow_turn(!self.requests.gathered().is_empty()));
            let Member { core, requests, forwarding: Forwarding { inbox, .. }, proposer, space, .. } = self;
            match proposer.next_step(agenda, core, requests, inbox, space) {
                Step::AppendPart => requests.propose_part(|it| core.consensus.propose(it).expect("this member leads")),
                Step::Append if proposer.append(agenda, core, requests, inbox, space, clock) => {
                    self.reads.has_readers = false;
                }
                Step::Read => {
                    for group in requests.take_gathered(&mut self.clients) {
                        group.each_read().for_each(|(request, args)| self.serve(*request, &args));
                    }
                    // `serve` queues a read again if it needs a log entry first, for example because its key has expired.
                    if !self.proposer.needs_entry {
                        break;
                    }
                }
                Step::Append | Step::Rest => break,
            }
        }
        self.proposer.end_turn(last, &mut self.core, &mut self.requests);
    }

    fn agenda(&self) -> Agenda {
        let core = &self.core;
        Agenda {
            upgrade: self.format.upgrade(core),
            must_inform_successor: self.succession.must_inform_successor(core),
            must_renew: self.reads.must_renew(core) || self.freshness.must_renew(&core.consensus),
            may_read: self.reads.may_run(core),
            may_try: self.clients.replies.bytes() < core.options.max_gathered_bytes,
        }
    }

    /// Checks whether the leader, or its ability to serve clients, has changed. If so, dispatches the waiting requests
    /// again, except those that are already in the log.
    fn update_leadership(&mut self) {
        let (consensus, term) = (&self.core.consensus, self.core.consensus.term());
        let leadership = match consensus.leader() {
            None => Leadership::Leaderless,
            Some(leader) if !consensus.is_leader() => Leadership::Following(leader),
            Some(_) if self.succession.is_stopping_alone(&self.core) => Leadership::Leading(term),
            Some(_) if consensus.doubts_quorum() || self.succession.is_resigning() => Leadership::Doubting(term),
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
        let blocked = self.clients.take_blocked_direct(self.core.version());
        self.wake(blocked);
        for (request, args) in again {
            let (args, _) = unpack(&args).expect("this process packed the request");
            self.serve(request, &args);
        }
    }

    /// Applies committed entries in order, and answers the clients that wait for them. Stops early after
    /// [`APPLIED_AT_ONCE`] bytes of requests, or after [`WORK_PER_TURN`].
    fn apply(&mut self, clock: &impl Fn() -> Time) {
        let (mut bytes, started) = (0, self.core.consensus.now());
        let mut work = Duration::ZERO;
        while self.core.is_behind() && bytes < APPLIED_AT_ONCE && work < WORK_PER_TURN {
            let index = self.core.store.applied.next();
            let entry = self.core.consensus.log().entry(index);
            let entry = entry.expect("committed entries are in the log");
            let id = LogId { term: entry.term, index };
            let mut group = self.requests.take_proposed(id, &mut self.clients);
            if let Some(batch) = entry.command() {
                bytes += batch.requests.len();
                if let Some(observer) = &mut self.observer {
                    observer.before(index, batch);
                }
                let (version, now_ms) = (self.version(), self.core.log_ms());
                if let Some(tried) = group.as_mut().and_then(|group| group.tried.as_mut()) {
                    self.clients.tracking.begin_outcome(std::mem::take(&mut tried.observed));
                }
                let untried = group.as_ref().filter(|group| group.tried.is_none());
                untried.inspect(|group| self.core.store.run(batch, group, now_ms, &mut self.clients));
                let (keyspace, clients) = (&mut self.core.store.keyspace, &mut self.clients);
                let origin = &mut self.forwarding.origin;
                let intercept = &mut |keyspace: &mut Keyspace, spec: &Spec, args: &[&[u8]]| {
                    clients.tracking.before_write(args, keyspace);
                    origin.intercept(keyspace, spec, args, clients)
                };
                match untried {
                    Some(group) => _ = run_writes(keyspace, &batch.writes()[group.logged_bytes..], intercept),
                    None => run_batch(keyspace, batch, intercept),
                }
                match group {
                    Some(group) => group.tried.into_iter().for_each(|tried| self.clients.answer_tried(tried)),
                    // While catching up after a restart, this member replays old `PUBLISH` commands. Drop their messages,
                    // which may predate the current subscriptions. Its last process has also counted the expired keys.
                    None if self.staleness(self.core.consensus.now()).is_none() => {
                        self.core.store.keyspace.channels().drop_old_messages();
                        self.core.store.keyspace.forget_expired_keys();
                    }
                    None => {}
                }
                self.clients.tracking.end_entry(&self.core.store.keyspace, &mut self.clients.replies);
                self.clients.blocked.note_changes(self.core.store.keyspace.changed_keys());
                if let Some(observer) = &mut self.observer {
                    observer.after(index);
                }
                let keys_clock = self.core.store.keyspace.clock();
                self.core.log_time.note_applied(&self.core.consensus, id, keys_clock);
                self.core.store.log_flushes(index);
                if let Some(id) = batch.checkpoint() {
                    let keys = self.core.store.keyspace.freeze();
                    self.core.store.checkpoint = Some(Checkpoint { id, index, keys });
                }
                if self.version() != version {
                    let consequence = match self.is_new {
                        true => "",
                        false => ": releases that only read earlier versions can no longer use this directory",
                    };
                    info!("the log's contents have version {} from entry {id} on{consequence}", self.version());
                }
            }
            self.core.store.applied = index;
            self.core.consensus.set_clock(clock());
            work = self.core.consensus.now().since(started);
            // The followers apply the same entries after the leader, and may be slower.
            self.core.progress.note(self.core.consensus.now() + 2 * work);
        }
    }

    fn assert_invariants(&self) {
        assert!(self.core.store.applied <= self.core.consensus.log().commit_index());
        assert!(
            self.requests.proposed().len() == 0 || self.core.leadership.term().is_some(),
            "only a leader's requests are in the log"
        );
        let is_known = matches!(self.core.leadership, Leadership::Leading(_) | Leadership::Following(_));
        assert!(
            self.requests.held() == 0 || !is_known,
            "no request is held while it is known which member serves clients"
        );
    }

    /// The time at which to call [`advance`](Self::advance) again if no input arrives first.
    pub fn deadline(&self) -> Time {
        let (core, requests, inbox, agenda) = (&self.core, &self.requests, &self.forwarding.inbox, self.agenda());
        if core.is_behind()
            || core.store.has_garbage()
            || self.clients.blocked.has_changes()
            || agenda.is_urgent(core, requests, inbox)
        {
            return core.consensus.now();
        }
        let times = [
            requests.next_timeout(&core.options, &core.progress),
            core.progress.deadline(),
            self.clients.blocked.next_timeout(),
            agenda.next_expiry_wakeup(core, requests, inbox),
            self.forwarding.deadline(core, &self.clients),
            self.succession.deadline(core, requests),
            self.lost_leader.and_then(|it| it.failed_at()),
        ];
        times.into_iter().flatten().fold(core.consensus.deadline(), Time::min)
    }

    /// Takes the messages to send, in order. Any of them may be lost.
    pub fn take_messages(&mut self) -> std::vec::Drain<'_, Envelope<Batch>> {
        self.core.consensus.drain_outbox()
    }

    /// Takes the messages about forwarded requests, with their receivers. Send them behind those of
    /// [`take_messages`](Self::take_messages). Any of them may be lost.
    pub fn take_forwarded(&mut self) -> std::vec::Drain<'_, (Id, forwarding::Message)> {
        self.forwarding.outbox.drain(..)
    }

    /// Whether this member has skipped entries by a snapshot since the last call, and with them maybe published messages.
    pub fn take_skipped(&mut self) -> bool {
        std::mem::take(&mut self.forwarding.has_skipped)
    }

    /// Passes the replies to `give` and removes them. Each connection's replies are in the order of its requests.
    pub fn drain_replies(&mut self, mut give: impl FnMut(ConnectionId, Answer<'_>)) {
        self.drain_outgoing(|to, outgoing| give(to, outgoing.as_answer()));
    }

    /// Like [`drain_replies`](Self::drain_replies), but with the details of [`Outgoing`].
    pub fn drain_outgoing(&mut self, give: impl FnMut(ConnectionId, Outgoing<'_>)) {
        self.clients.replies.drain(give);
    }

    /// Like [`drain_outgoing`](Self::drain_outgoing), with the invalidations between the replies.
    pub(crate) fn drain_deliveries(&mut self, give: impl FnMut(ConnectionId, Delivery<'_>)) {
        self.clients.replies.drain_all(give);
    }

    /// Returns the new changes that must be written to disk, if any. The event loop calls this after each
    /// [`advance`](Self::advance).
    pub fn take_write(&mut self) -> Option<Write<Batch>> {
        let write = self.core.consensus.take_write()?;
        let lacks_cluster_id = self.core.store.keyspace.clock().cluster_id().is_none();
        self.format.note_stored(write.entries.iter().filter_map(|entry| entry.command()), lacks_cluster_id);
        Some(write)
    }

    /// Returns the newest snapshot, for the event loop to write to disk. Each snapshot is returned only once.
    pub fn snapshot_to_store(&mut self) -> Option<Snapshot> {
        self.core.consensus.snapshot_to_store()
    }

    /// Takes a snapshot of the keyspace, for the caller to store alongside the log. Returns `None` if the caller
    /// already got a snapshot that covers all applied entries.
    pub fn take_snapshot(&mut self) -> Option<Snapshot> {
        self.core.store.take_snapshot(&mut self.core.consensus);
        self.core.consensus.snapshot_to_store()
    }
}
