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
//! | module | contents |
//! | --- | --- |
//! | this one | the [`Member`] itself |
//! | `requests` | requests that wait for the log or for a leader |
//! | `group` | the requests that share a log entry |
//! | [`forwarding`] | serves clients at any member, and across a change of the leader |
//! | `blocked` | blocking requests that wait for a change of their keys |
//! | `replies` | replies that the driver has not taken yet |
//! | [`batch`] | the command in a log entry: the requests of one iteration |
//! | `proposing` | decides when the leader creates a log entry |
//! | `trying` | runs scripts and other costly requests before they are logged |
//! | `store` | the keyspace with all applied entries, and its snapshots |
//! | `observer` | lets the driver follow which entry is being applied |
//! | `log_time` | an estimate of the cluster-wide time that decides when keys expire |
//! | `lost_leader` | tells a crash of the leader from a reset of its connection |
//! | `freshness` | how far this member's keys may be behind the leader's |
//! | [`goal`] | goals such as replacing a member, and the next change that each one needs |
//! | `commit_latency` | measures commit latency, to choose the lease duration |
//! | `configuring` | the leader's changes of members, addresses and lease |
//! | `transferring` | moves the leadership at an operator's request |
//! | [`peers`] | information about the other members: their versions, their directories, and whether they have data |
//! | [`options`] | timeouts and limits, with their reasons |

pub mod batch;
mod blocked;
mod commit_latency;
mod configuring;
pub mod forwarding;
mod freshness;
pub mod goal;
mod group;
#[cfg(test)]
mod lifetimes;
mod log_time;
mod lost_leader;
mod observer;
pub mod options;
#[cfg(test)]
mod outcome_tests;
pub mod peers;
mod proposing;
mod replies;
mod requests;
mod store;
#[cfg(test)]
mod tests;
mod transferring;
mod trying;

use std::collections::BTreeMap;
use std::time::Duration;

use ::log::{debug, info};

use crate::redis::database::split_prefix;
use crate::redis::keyspace::clock::{FIRST_VERSION, LATEST_VERSION, OUTCOME_VERSION};
use crate::redis::transaction::commands;
use crate::redis::{Command, DiskRoom, Error, Frozen, Keyspace, Kind, RequestLimits, Spec, slot, unpack};
use batch::unpack_all;
use commit_latency::CommitLatency;
use forwarding::{Forwarding, Out};
use freshness::Freshness;
use leasekv::consensus::snapshot::Snapshot;
use leasekv::consensus::{Consensus, Envelope, Index, LogId, Members, Message, Term, Time, Write};
use leasekv::id::Id;
use leasekv::stored::opening;
use log_time::LogTime;
use lost_leader::LostLeader;
use options::WORK_PER_TURN;
use requests::{Packed, Requests};
use store::{Store, run_batch, run_writes};
use transferring::{Failover, Transfer};

pub use batch::Batch;
pub(crate) use blocked::may_wait;
pub use observer::ApplyObserver;
pub use options::Options;
pub use peers::Peers;
pub use replies::{Answer, ConnectionId, Outgoing, SHORT_REPLY_BYTES};
pub use requests::Request;
pub use store::run_without_replies;

/// Roughly how many bytes of committed requests are applied per iteration of the event loop. The limit keeps a large
/// backlog from stalling the loop.
const APPLIED_AT_ONCE: usize = 1 << 20;
/// The retry interval for a leadership transfer. The successor is usually elected within this time.
const HANDOVER_RETRY_INTERVAL: Duration = Duration::from_millis(30);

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
    consensus: Consensus<Batch>,
    store: Store,
    leadership: Leadership,
    requests: Requests,
    forwarding: Forwarding,
    log_time: LogTime,
    lost_leader: Option<LostLeader>,
    freshness: Freshness,
    commit_latency: CommitLatency,
    /// Fallback addresses for members that the Raft configuration does not list. They come from the cluster's initial
    /// member list, or were announced by peers.
    addresses: BTreeMap<Id, String>,
    options: Options,
    /// The maximum memory for the keyspace in bytes; `None` if there is no limit.
    pub max_memory: Option<usize>,
    /// Is told about each entry that is applied.
    pub observer: Option<Box<dyn ApplyObserver>>,
    /// Whether writes must be refused because too many members are short of disk space.
    lacks_disk: bool,
    /// The disk space that requests may use, and the keyspace's size when that was measured.
    measured_room: (DiskRoom, usize),
    /// The latest version of the log format that all members can read.
    allowed_version: u32,
    /// The log format version to upgrade to without waiting for every member to confirm support. A membership change
    /// that needs a newer format sets this, so that a dead member cannot block its own replacement.
    required_version: u32,
    /// The highest log format version among the entries that are on disk or on their way there.
    stored_version: u32,
    /// The last cluster ID among those entries. It may not be committed.
    stored_cluster_id: Option<u64>,
    /// Whether a read was answered since the last entry was proposed. If so, the leader renews its lease early.
    has_readers: bool,
    /// Whether a link has opened since the last [`advance`](Self::advance).
    has_new_link: bool,
    /// The time of the next attempt to transfer the leadership; `None` unless this member is shutting down, being
    /// removed or asked to hand over. While it is set, new writes wait for the next leader.
    resigns_at: Option<Time>,
    /// The deadline for handing over the leadership, if this leader is being removed from the cluster. At the deadline
    /// it steps down even if no other member has taken over.
    steps_down_at: Option<Time>,
    /// The hand-over that an operator has asked for. It ends at `steps_down_at`.
    transfer: Option<Transfer>,
    failover: Option<Failover>,
    /// The time spent on costly reads since the last [`advance`](Self::advance).
    reading_time: Duration,
    /// The number of a checkpoint that this leader has to log.
    checkpoint_wanted: Option<u64>,
    checkpoint: Option<Checkpoint>,
}

/// A member's keys after a log entry that asks all members to keep them, so that they can be compared.
#[derive(Debug)]
pub struct Checkpoint {
    /// The number that was passed to [`Member::request_checkpoint`].
    pub id: u64,
    pub index: Index,
    pub keys: Frozen,
}

/// Who leads the cluster, as far as this member knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Leadership {
    /// This member leads in the given term and serves clients.
    Leading(Term),
    /// This member leads in the given term, but may have lost its quorum or is about to resign. New entries might never
    /// be committed, so requests that need an entry have to wait.
    Doubting(Term),
    Following(Id),
    Leaderless,
}

impl Leadership {
    /// The term in which this member leads; `None` if it does not lead.
    fn term(self) -> Option<Term> {
        match self {
            Leadership::Leading(term) | Leadership::Doubting(term) => Some(term),
            Leadership::Following(_) | Leadership::Leaderless => None,
        }
    }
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
        let versions = consensus.log().entries().filter_map(|(_, entry)| entry.command()?.version());
        let stored_version = versions.fold(FIRST_VERSION, u32::max);
        let stored_cluster_id =
            (consensus.log().entries()).filter_map(|(_, entry)| entry.command()?.cluster_id()).next_back();
        let voters = consensus.members();
        let may_be_behind = !voters.is_voter(id) || consensus.has_log() && !voters.is_sole_voter();
        Ok(Member {
            store: Store::new(keyspace, consensus.log().base().index),
            log_time: LogTime::new(&consensus, seed),
            lost_leader: None,
            consensus,
            leadership: Leadership::Leaderless,
            requests: Requests::default(),
            forwarding: Forwarding::new(id, seed, may_be_behind, now),
            freshness: Freshness::default(),
            addresses,
            options,
            max_memory: None,
            observer: None,
            lacks_disk: false,
            measured_room: (DiskRoom::UNLIMITED, 0),
            allowed_version: FIRST_VERSION,
            required_version: FIRST_VERSION,
            stored_version,
            stored_cluster_id,
            commit_latency: CommitLatency::default(),
            steps_down_at: None,
            transfer: None,
            failover: None,
            has_readers: false,
            has_new_link: false,
            resigns_at: None,
            reading_time: Duration::ZERO,
            checkpoint_wanted: None,
            checkpoint: None,
        })
    }

    /// Sets the limits for one request, and [`max_memory`](Self::max_memory).
    pub fn set_limits(&mut self, limits: RequestLimits) {
        self.max_memory = limits.max_memory;
        self.store.keyspace.set_limits(limits);
    }

    /// Whether the log has a version in which the leader tries requests before it logs them.
    pub fn has_trials(&self) -> bool {
        self.log_time.version() >= OUTCOME_VERSION
    }

    /// Asks all members to keep their keys at one log index. Returns `false` unless this member leads, and the log has
    /// version 5 or later. The request is lost if the leader changes, or if another one follows before it is logged.
    pub fn request_checkpoint(&mut self, id: u64) -> bool {
        let can_log = matches!(self.leadership, Leadership::Leading(_)) && self.has_trials();
        self.checkpoint_wanted = can_log.then_some(id);
        can_log
    }

    /// Takes the last checkpoint that this member has applied.
    pub fn take_checkpoint(&mut self) -> Option<Checkpoint> {
        self.checkpoint.take()
    }

    /// Handles a Raft message from a peer. Read the clock for `now` only after the message has arrived. A new leader
    /// waits out the old leader's lease, counting from the arrival of the last entry; with an earlier time, it would
    /// stop waiting too soon.
    pub fn receive(&mut self, now: Time, from: Id, message: Message<Batch>) {
        self.consensus.receive(now, from, message);
    }

    /// Records that the input which had arrived by `time` is passed in before the next [`advance`](Self::advance).
    pub fn note_input_read(&mut self, time: Time) {
        self.consensus.note_input_read(time);
    }

    /// Records that the messages of a long turn have left only by `now`.
    pub fn note_sent_late(&mut self, now: Time) {
        self.consensus.note_sent_late(now);
    }

    /// Records that a part of a long message from `peer` has arrived.
    pub fn note_receiving(&mut self, now: Time, peer: Id) {
        self.consensus.note_receiving(now, peer);
        self.note_peer_busy();
    }

    /// Records that the writes from [`take_write`](Self::take_write) are durable, up to and including write `number`.
    pub fn note_durable(&mut self, now: Time, number: u64) {
        self.consensus.on_durable(now, number);
    }

    /// Records that the connection from `peer` has broken. Losing the leader's connection makes this member start an
    /// election sooner, unless its own link to the leader stays open or opens again.
    pub fn note_peer_disconnected(&mut self, now: Time, peer: Id) {
        self.consensus.set_clock(now);
        self.log_time.note_disconnect(&self.consensus, peer);
        self.forget_clients_of(peer);
        if self.consensus.leader() == Some(peer) {
            self.lost_leader = Some(LostLeader { id: peer, since: now, link: peers::LinkState::Unreachable });
        }
    }

    /// Records that a new link to `peer` has opened. Messages on the previous one may have been lost.
    pub fn note_link_opened(&mut self, peer: Id) {
        self.consensus.note_link_opened(peer);
        self.forwarding.note_link_opened(peer);
        self.has_new_link = true;
    }

    /// Exchanges state with `peers`, the local record of the other members' versions, disk space and addresses. Call
    /// this before each [`advance`](Self::advance).
    pub fn sync_with_peers(&mut self, now: Time, peers: &mut Peers) {
        self.consensus.set_clock(now);
        peers.emptied.drain(..).for_each(|peer| self.consensus.accept_emptied(peer));
        peers.update_from(&self.consensus);
        if let Some(lost) = &mut self.lost_leader {
            lost.link = peers.link(lost.id);
        }
        let committed_id = self.store.keyspace.clock().cluster_id();
        peers.set_cluster_id(committed_id, self.stored_cluster_id);
        if peers.take_failover_request() == Some(self.consensus.term().0) {
            self.begin_transfer(None);
        }
        self.lacks_disk = peers.lacks_disk_space();
        self.allow_version(peers.version());
        self.consensus.allow_bootstrap(peers.may_bootstrap(now));
        self.update_addresses(peers);
        self.update_links(peers);
    }

    /// Allows the log format to be upgraded to version `latest`. All members must be able to read that version.
    pub fn allow_version(&mut self, latest: u32) {
        self.allowed_version = latest.clamp(self.required_version, LATEST_VERSION);
    }

    /// Begins an orderly shutdown. A leader first answers the requests that it has already logged, and then hands over
    /// the leadership. The only voter has no successor, so it answers all that were submitted, and has no
    /// [room](Self::has_room) for more.
    pub fn resign(&mut self, now: Time) {
        self.consensus.set_clock(now);
        self.resigns_at.get_or_insert(now);
        self.steps_down_at = None;
        self.transfer = None;
    }

    /// Whether this member is shutting down, and is the only voter.
    fn is_stopping_alone(&self) -> bool {
        self.resigns_at.is_some() && self.steps_down_at.is_none() && self.consensus.members().is_sole_voter()
    }

    /// Records that a client has disconnected. Its requests may still take effect.
    pub fn note_client_disconnected(&mut self, connection: ConnectionId) {
        self.requests.note_disconnected(connection);
        self.forwarding.origin.note_disconnected(connection);
    }

    /// Whether a client's blocking request waits for data.
    pub fn is_blocked(&self, connection: ConnectionId) -> bool {
        self.requests.blocked.has(connection)
    }

    /// The connections with a transaction that waits for its trial.
    pub fn untried_transactions(&self) -> impl Iterator<Item = ConnectionId> {
        let requests =
            self.requests.gathered().iter().filter(|group| group.is_costly).flat_map(|group| &group.requests);
        requests.filter(|request| request.spec.command == Command::Exec).map(|request| request.connection)
    }

    /// Times out a client's blocking request early, because the client seems to have disconnected.
    pub fn unblock(&mut self, connection: ConnectionId) {
        if let Some(request) = self.requests.blocked.cancel(connection) {
            self.requests.time_out(request);
        }
    }

    /// Checks a request against the limits for memory and disk space. If this returns an error, the request must not be
    /// passed to [`submit`](Self::submit).
    ///
    /// Only the leader enforces the limits. Reads always pass. So do writes that delete or expire keys, because they
    /// free space. Where the log [has trials](Self::has_trials), those decide nearly all cases.
    pub fn refusal(&self, spec: &Spec, args: &[&[u8]]) -> Option<Error> {
        if self.has_trials() {
            return self.leadership.term().and_then(|_| self.standalone_refusal(spec, args));
        }
        if self.lacks_disk && spec.kind == Kind::Write && self.leadership.term().is_some() {
            let logged = args.iter().map(|arg| arg.len() + 1).sum();
            if !self.disk_room().fits(logged, [0, 0], false) {
                return Some(Error::DISK_FULL);
            }
        }
        // Otherwise only commands that can add data are refused. For a wrapper such as `EXEC` or `ONCE`, check the commands
        // inside it.
        let needs_memory = |spec: &Spec, args: &[&[u8]]| {
            let (spec, args) = spec.inner(args);
            spec.needs_memory(args)
        };
        let needs_room = || {
            needs_memory(spec, args)
                || spec.command == Command::Exec
                    && commands(args).any(|(spec, args)| needs_memory(spec, split_prefix(&args).1))
        };
        let has_limit = self.lacks_disk || self.max_memory.is_some();
        let is_checked = spec.kind == Kind::Write && has_limit;
        if !is_checked || self.leadership.term().is_none() || !needs_room() {
            return None;
        }
        if self.lacks_disk {
            return Some(Error::DISK_FULL);
        }
        let max_memory = self.max_memory?;
        let log = self.consensus.log();
        let proposed = self.requests.proposed();
        let proposed = proposed.filter_map(|id| log.entry(id.index)?.command());
        let bytes: usize = proposed.map(|batch| batch.requests.len()).sum();
        let used = self.store.keyspace.key_bytes() + bytes + self.requests.unlogged_bytes();
        (used > max_memory).then_some(Error::MEMORY_FULL)
    }

    /// Like [`refusal`](Self::refusal), for a [standalone](Self::open_standalone) connection at any member.
    pub fn standalone_refusal(&self, spec: &Spec, args: &[&[u8]]) -> Option<Error> {
        if !self.has_trials() {
            return self.refusal(spec, args);
        }
        // `ONCE` passes, because a repeated request must get its first reply.
        (self.lacks_disk && spec.command != Command::Once && spec.may_add(args)).then_some(Error::DISK_FULL)
    }

    /// Handles a client's request. If it is a blocking one, such as `BLPOP`, the event loop must hold back the
    /// connection's later requests until this one is answered.
    pub fn submit(&mut self, request: Request, args: &[&[u8]]) {
        // Check who leads before serving the request. A write on the leader can skip the check: the write is only
        // queued here, and `advance` checks before appending it to the log.
        if !(request.is_write() && matches!(self.leadership, Leadership::Leading(_))) {
            self.consensus.set_clock(request.arrived_at);
            self.update_leadership();
        }
        if may_wait(request.spec, args) {
            self.requests.blocked.assign_position(&request, self.store.applied);
        }
        self.serve(request, args);
    }

    /// Retries blocking requests, such as `BLPOP`, as if they had just arrived.
    fn wake(&mut self, blocked: Vec<Packed>) {
        for (request, args) in blocked {
            let (args, _) = unpack(&args).expect("this process packed the request");
            if request.is_write() {
                let next = self.consensus.log().last_index().next();
                let keys = self.store.keyspace.key_ids(request.spec, &args);
                match self.forwards(request.connection) {
                    true => self.forwarding.origin.note_popping(keys),
                    false => self.requests.blocked.popping.extend(keys.map(|key| (key, next))),
                }
            }
            self.serve(Request { arrived_at: self.consensus.now(), ..request }, &args);
        }
    }

    /// Dispatches a request: answers it, queues it for the next log entry, forwards or redirects it to the leader, or
    /// holds it until there is a working leader.
    fn serve(&mut self, request: Request, args: &[&[u8]]) {
        if self.forwards(request.connection) {
            return self.forward(request, args);
        }
        // A read must not be answered before earlier requests of its connection.
        let may_read =
            !request.is_write() && !self.requests.has_any_of(request.connection) && !self.awaits_pop(&request, args);
        // A leader passes `SCRIPT` on to the other members by a log entry.
        let is_script = request.spec.command == Command::Script;
        let entry_bytes = self.options.entry_bytes;
        match self.leadership {
            Leadership::Leading(_) | Leadership::Doubting(_)
                if may_read && self.can_read_locally() && !(is_script && self.has_trials()) =>
            {
                let keyspace = &self.store.keyspace;
                match keyspace.read_needs_entry(request.spec, args, self.log_ms()) {
                    false => self.read(&request, args),
                    true => {
                        self.requests.needs_entry = true;
                        self.requests.gather(request, args, entry_bytes);
                    }
                }
            }
            Leadership::Leading(_) => self.requests.gather(request, args, entry_bytes),
            Leadership::Following(_) | Leadership::Leaderless if may_read && request.is_readonly => {
                match self.is_fresh(self.consensus.now()) {
                    true => self.read(&request, args),
                    false => self.refuse(&request, &LOADING),
                }
            }
            Leadership::Following(leader) => {
                let moved = self.moved(leader, request.spec, args);
                self.requests.replies.redirect(request.connection, request.protocol, &moved);
            }
            Leadership::Doubting(_) | Leadership::Leaderless => {
                self.requests.hold(request, args, &self.options);
                self.consensus.hurry_election();
            }
        }
    }

    /// Whether `read` must wait for a pending pop from one of its keys. When a push wakes a blocked client such as a
    /// `BLPOP`, Redis runs the pop at once. So no read may see the state between the push and the pop.
    fn awaits_pop(&self, read: &Request, args: &[&[u8]]) -> bool {
        let popping = &self.requests.blocked.popping;
        !popping.is_empty()
            && self.requests.waiting_for_log() > 0
            && self.store.keyspace.key_ids(read.spec, args).any(|key| popping.contains_key(&key))
    }

    /// Returns a `MOVED` error that sends the client to the leader; `None` if this member leads or knows no leader.
    ///
    /// Use this for commands inside `MULTI`, so that the redirect does not have to wait for `EXEC`.
    pub fn redirect(&self, spec: &Spec, args: &[&[u8]]) -> Option<Error> {
        match self.leadership {
            Leadership::Following(leader) => Some(self.moved(leader, spec, args)),
            _ => None,
        }
    }

    /// Whether this member redirects requests to the leader.
    pub fn is_following(&self) -> bool {
        matches!(self.leadership, Leadership::Following(_))
    }

    fn moved(&self, leader: Id, spec: &Spec, args: &[&[u8]]) -> Error {
        let slot_of = |spec: &Spec, args: &[&[u8]]| spec.keys(args).next().map(slot);
        let slot = match spec.command {
            Command::Exec => commands(args).find_map(|(spec, args)| slot_of(spec, &args)),
            _ => slot_of(spec, args),
        };
        let address = self.address(leader);
        address.map_or(Error::CLUSTER_DOWN, |address| Error::moved(slot.unwrap_or(0), address))
    }

    /// Whether this member may answer reads from its keyspace: it has a lease, and all committed entries are applied.
    /// After long reads, the event loop must have its turn first.
    fn can_read_locally(&self) -> bool {
        self.consensus.lease_left().is_some() && !self.is_behind() && self.reading_time < WORK_PER_TURN
    }

    fn read(&mut self, request: &Request, args: &[&[u8]]) {
        self.has_readers = true;
        let (keyspace, now_ms) = (&self.store.keyspace, self.log_ms());
        let stopwatch = &keyspace.limits().stopwatch;
        let started = request.spec.is_costly(args).then(|| stopwatch.read());
        let timer = keyspace.statistics().start(request.spec);
        self.requests.run(request, self.options.max_reply_bytes, |reply| {
            keyspace.read(request.spec, args, now_ms, reply);
        });
        request.stop_timer(timer, args, keyspace);
        self.reading_time += started.map_or(Duration::ZERO, |at| stopwatch.read().saturating_sub(at));
        self.requests.block_if_empty(request, args, keyspace);
    }

    fn refuse(&mut self, request: &Request, error: &Error) {
        self.requests.replies.add(request.connection, request.protocol, |reply| {
            reply.error(error);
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
        self.consensus.set_clock(clock());
        self.lost_leader = (self.lost_leader).and_then(|it| it.advance(&mut self.consensus));
        self.consensus.advance(self.consensus.now());
        if self.max_memory != self.store.keyspace.limits().max_memory {
            self.set_limits(RequestLimits { max_memory: self.max_memory, ..self.store.keyspace.limits().clone() });
        }
        if std::mem::take(&mut self.reading_time) >= WORK_PER_TURN {
            self.requests.note_progress(self.consensus.now());
        }
        let keys_clock = self.store.keyspace.clock();
        self.log_time.update(&self.consensus, self.store.applied, keys_clock, wall_ms);
        self.store.compact(&mut self.consensus, self.options.log_bytes);
        let applied = self.store.applied;
        self.store.install_snapshot(&mut self.consensus);
        if self.store.applied != applied {
            self.log_time.note_snapshot(self.consensus.now(), self.store.keyspace.clock());
            self.requests.blocked.note_changes([None].into_iter());
        }
        self.update_leadership();
        self.prepare_forwarding(self.store.applied != applied);
        self.apply(&clock);
        if self.store.applied != applied && self.awaits_trial() {
            // The last outcome must not take memory beside the next trial's.
            self.store.compact(&mut self.consensus, self.options.log_bytes);
        }
        self.requests.blocked.popping.retain(|_, index| *index > self.store.applied);
        let (keyspace, now) = (&self.store.keyspace, self.consensus.now());
        let may_claim = |it| self.forwarding.origin.serves(it) && keyspace.clock().version() >= OUTCOME_VERSION;
        let ready = self.requests.blocked.take_ready(keyspace, &mut self.requests.replies, now, may_claim);
        self.wake(ready);
        self.advance_forwarding();
        self.requests.note_progress(self.consensus.follower_busy_at());
        self.requests.handle_timeouts(self.consensus.now(), &self.options);
        self.continue_failover();
        self.maintain_configuration();
        self.propose(&clock);
        self.hand_over();
        self.commit_latency.measure(&self.consensus);
        self.consensus.flush(self.consensus.now());
        // Check again who leads: during the flush, a leader may have begun to suspect that it has lost its quorum.
        self.update_leadership();
        self.freshness.update(&self.consensus, self.is_behind());
        self.finish_forwarding();
        self.assert_invariants();
    }

    /// Whether the next entry has a costly request.
    fn awaits_trial(&self) -> bool {
        self.requests.gathered().front().is_some_and(|next| next.is_costly)
            || self.forwarding.inbox.plan(0, self.options.entry_bytes).2.is_costly
    }

    /// Checks whether the leader, or its ability to serve clients, has changed. If so, dispatches the waiting requests
    /// again, except those that are already in the log.
    fn update_leadership(&mut self) {
        let (consensus, term) = (&self.consensus, self.consensus.term());
        let leadership = match consensus.leader() {
            None => Leadership::Leaderless,
            Some(leader) if !consensus.is_leader() => Leadership::Following(leader),
            Some(_) if self.is_stopping_alone() => Leadership::Leading(term),
            Some(_) if consensus.doubts_quorum() || self.resigns_at.is_some() => Leadership::Doubting(term),
            Some(_) => Leadership::Leading(term),
        };
        let before = std::mem::replace(&mut self.leadership, leadership);
        if before == leadership {
            return;
        }
        self.checkpoint_wanted = None;
        let again = self.requests.take_all(before.term() != leadership.term());
        if !again.is_empty() {
            debug!("requests to process again: {}; the leadership is now {leadership:?}", again.len());
        }
        let has_switched = self.version() >= OUTCOME_VERSION;
        let blocked = self.requests.blocked.take_all(|it| has_switched && self.forwarding.origin.serves(it));
        self.wake(blocked);
        for (request, args) in again {
            let (args, _) = unpack(&args).expect("this process packed the request");
            self.serve(request, &args);
        }
    }

    /// Whether there are committed entries that are not applied yet.
    fn is_behind(&self) -> bool {
        self.store.applied < self.consensus.log().commit_index()
    }

    /// Applies committed entries in order, and answers the clients that wait for them. Stops early after
    /// [`APPLIED_AT_ONCE`] bytes of requests, or after [`WORK_PER_TURN`].
    fn apply(&mut self, clock: &impl Fn() -> Time) {
        let (mut bytes, started) = (0, self.consensus.now());
        let mut work = Duration::ZERO;
        while self.is_behind() && bytes < APPLIED_AT_ONCE && work < WORK_PER_TURN {
            let index = self.store.applied.next();
            let entry = self.consensus.log().entry(index);
            let entry = entry.expect("committed entries are in the log");
            let id = LogId { term: entry.term, index };
            let group = self.requests.take_proposed(id);
            if let Some(batch) = entry.command() {
                bytes += batch.requests.len();
                if let Some(observer) = &mut self.observer {
                    observer.before(index, batch);
                }
                let (version, now_ms) = (self.version(), self.log_ms());
                let max_bytes = self.options.max_reply_bytes;
                let untried = group.as_ref().filter(|group| group.tried.is_none());
                untried.inspect(|group| self.store.run(batch, group, now_ms, max_bytes, &mut self.requests));
                let (keyspace, out) = (&mut self.store.keyspace, &mut Out { requests: &mut self.requests, max_bytes });
                let origin = &mut self.forwarding.origin;
                let intercept = &mut |keyspace: &mut Keyspace, spec: &Spec, args: &[&[u8]]| {
                    origin.intercept(keyspace, spec, args, out)
                };
                match untried {
                    Some(group) => run_writes(keyspace, unpack_all(&batch.writes()[group.logged_bytes..]), intercept),
                    None => run_batch(keyspace, batch, intercept),
                }
                match group {
                    Some(group) => group.tried.into_iter().for_each(|tried| self.requests.answer_tried(tried)),
                    // While catching up after a restart, this member replays old `PUBLISH` commands. Drop their messages,
                    // which may predate the current subscriptions. Its last process has also counted the expired keys.
                    None if self.staleness(self.consensus.now()).is_none() => {
                        self.store.keyspace.channels().drop_old_messages();
                        self.store.keyspace.forget_expired_keys();
                    }
                    None => {}
                }
                self.requests.blocked.note_changes(self.store.keyspace.changed_keys());
                if let Some(observer) = &mut self.observer {
                    observer.after(index);
                }
                let keys_clock = self.store.keyspace.clock();
                self.log_time.note_applied(&self.consensus, id, keys_clock);
                if let Some(id) = batch.checkpoint() {
                    let keys = self.store.keyspace.freeze();
                    self.checkpoint = Some(Checkpoint { id, index, keys });
                }
                if self.version() != version {
                    info!(
                        "the log's contents have version {} from entry {id} on: releases that only read earlier versions can no longer use this directory",
                        self.version()
                    );
                }
            }
            self.store.applied = index;
            self.consensus.set_clock(clock());
            work = self.consensus.now().since(started);
            // The followers apply the same entries after the leader, and may be slower.
            self.requests.note_progress(self.consensus.now() + 2 * work);
        }
    }

    /// This member's estimate of the cluster-wide time that decides when keys expire, in milliseconds.
    fn log_ms(&self) -> u64 {
        self.log_time.ms_at(self.consensus.now())
    }

    /// Starts or retries the leadership transfer if this leader is resigning. A leader that is being removed from the
    /// cluster simply steps down if the transfer takes too long.
    fn hand_over(&mut self) {
        let now = self.consensus.now();
        if self.steps_down_at.take_if(|at| *at <= now || !self.consensus.is_leader()).is_some() {
            // A leader that has asked nobody to take over still has its lease, and can go on.
            if self.transfer.take().is_none_or(|it| it.has_asked) {
                self.consensus.step_down();
            }
            self.resigns_at = None;
        }
        let is_due = self.resigns_at.is_some_and(|at| at <= now);
        if is_due && self.can_hand_over() {
            let has_asked = match self.transfer.and_then(|it| it.to) {
                Some(to) => self.consensus.transfer_leadership_to(to),
                None => self.consensus.transfer_leadership(),
            };
            if let Some(transfer) = &mut self.transfer {
                transfer.has_asked |= has_asked;
            }
            self.resigns_at = Some(now + HANDOVER_RETRY_INTERVAL);
        }
    }

    /// Whether this leader has finished its work before a leadership transfer: it has answered all requests in its log,
    /// and has logged the current time for the next leader.
    fn can_hand_over(&self) -> bool {
        self.leadership.term().is_some() && self.requests.proposed().len() == 0 && !self.must_inform_successor()
    }

    /// Whether this leader must log the current time before it hands over the leadership. The next leader estimates the
    /// time as the last entry's timestamp plus the time since that entry arrived. If the entry was already old when it
    /// arrived, the estimate would be too low, and keys would expire late.
    fn must_inform_successor(&self) -> bool {
        let consensus = &self.consensus;
        let has_peers = !consensus.members().is_sole_voter();
        let last_at = consensus.log().held_since(consensus.log().last_index());
        let is_late = |at| at <= consensus.now() && last_at < Some(at);
        has_peers && self.resigns_at.is_some_and(is_late)
    }

    fn assert_invariants(&self) {
        assert!(self.store.applied <= self.consensus.log().commit_index());
        assert!(
            self.requests.proposed().len() == 0 || self.leadership.term().is_some(),
            "only a leader's requests are in the log"
        );
        let is_known = matches!(self.leadership, Leadership::Leading(_) | Leadership::Following(_));
        assert!(
            self.requests.held() == 0 || !is_known,
            "no request is held while it is known which member serves clients"
        );
    }

    /// The time at which to call [`advance`](Self::advance) again if no input arrives first.
    pub fn deadline(&self) -> Time {
        let now = self.consensus.now();
        // Requests are left over if long reads have used up the last turn.
        let has_leftovers = self.has_queued_requests() && self.has_applied_all();
        if self.is_behind()
            || self.store.has_garbage()
            || self.requests.blocked.has_changes()
            || (self.must_upgrade_format() || has_leftovers) && self.can_propose()
        {
            return now;
        }
        let gives_up_at = self.requests.next_timeout(&self.options);
        let resigns_at = self.resigns_at.filter(|_| self.can_hand_over());
        let times = [
            gives_up_at,
            self.next_expiry_wakeup(),
            self.forwarding_deadline(),
            resigns_at,
            self.steps_down_at,
            self.lost_leader.and_then(|it| it.failed_at()),
        ];
        let times = times.into_iter().flatten();
        times.fold(self.consensus.deadline(), Time::min)
    }

    /// Takes the messages to send, in order. Any of them may be lost.
    pub fn take_messages(&mut self) -> std::vec::Drain<'_, Envelope<Batch>> {
        self.consensus.drain_outbox()
    }

    /// Passes the replies to `give` and removes them. Each connection's replies are in the order of its requests.
    pub fn drain_replies(&mut self, mut give: impl FnMut(ConnectionId, Answer<'_>)) {
        self.drain_outgoing(|to, outgoing| give(to, outgoing.as_answer()));
    }

    /// Like [`drain_replies`](Self::drain_replies), but with the details of [`Outgoing`].
    pub fn drain_outgoing(&mut self, give: impl FnMut(ConnectionId, Outgoing<'_>)) {
        self.requests.replies.drain(give);
    }

    /// Returns the new changes that must be written to disk, if any. The event loop calls this after each
    /// [`advance`](Self::advance).
    pub fn take_write(&mut self) -> Option<Write<Batch>> {
        let write = self.consensus.take_write()?;
        let versions = write.entries.iter().filter_map(|entry| entry.command()?.version());
        self.stored_version = versions.fold(self.stored_version, u32::max);
        if self.store.keyspace.clock().cluster_id().is_none() {
            let mut entries = write.entries.iter().rev();
            let id = entries.find_map(|entry| entry.command()?.cluster_id());
            self.stored_cluster_id = id.or(self.stored_cluster_id);
        }
        Some(write)
    }

    /// Returns the newest snapshot, for the event loop to write to disk. Each snapshot is returned only once.
    pub fn snapshot_to_store(&mut self) -> Option<Snapshot> {
        self.consensus.snapshot_to_store()
    }

    /// Takes a snapshot of the keyspace, for the caller to store alongside the log. Returns `None` if the caller
    /// already got a snapshot that covers all applied entries.
    pub fn take_snapshot(&mut self) -> Option<Snapshot> {
        self.store.take_snapshot(&mut self.consensus);
        self.consensus.snapshot_to_store()
    }

    /// Whether this member has memory and time for more requests. While this is `false`, the event loop should not read from
    /// clients.
    pub fn has_room(&self) -> bool {
        // Pending replies count towards the limit too, because a short request may have a long reply.
        // All waiting requests may have to be held, so stay below that limit.
        let origin = &self.forwarding.origin;
        let waiting = self.requests.waiting_for_log() + self.requests.held() + origin.len();
        waiting < self.options.max_held_requests / 4 * 3
            && self.requests.bytes() + origin.bytes() < self.options.max_gathered_bytes
            && self.reading_time < WORK_PER_TURN
            && !self.is_stopping_alone()
    }

    /// Whether an [orderly shutdown](Self::resign) is complete, so that the process can exit. The member must have no
    /// requests left to answer. Unless it is the only voter, it must also have stopped leading.
    pub fn has_resigned(&self) -> bool {
        let is_alone = self.consensus.members().is_sole_voter();
        let is_done = self.requests.proposed().len() == 0 && self.requests.replies.is_empty();
        self.resigns_at.is_some()
            && is_done
            && self.forwarding.origin.len() == 0
            && if is_alone { !self.has_queued_requests() } else { self.leadership.term().is_none() }
    }

    pub fn id(&self) -> Id {
        self.consensus.members().own_id()
    }

    pub fn consensus(&self) -> &Consensus<Batch> {
        &self.consensus
    }

    /// The keyspace as of the last applied entry.
    pub fn keyspace(&self) -> &Keyspace {
        &self.store.keyspace
    }

    /// The format version of the log's entries, as of the last applied entry. It never decreases. For the differences
    /// between the versions, see [`FIRST_VERSION`] and [`LATEST_VERSION`].
    pub fn version(&self) -> u32 {
        self.store.keyspace.clock().version()
    }

    /// The highest format version in this member's log. The switch to it may not be committed yet.
    pub fn stored_version(&self) -> u32 {
        self.stored_version.max(self.version())
    }

    /// The format version that the data directory needs in order to store this member's log and snapshots. The value
    /// never decreases.
    pub fn disk_format(&self) -> u32 {
        // Log version 1 needs directory format 2, version 2 needs format 3, and so on.
        self.stored_version() + 1
    }

    /// Whether this member's log has been upgraded beyond format version 1. The upgrade cannot be undone.
    pub fn has_upgraded_format(&self) -> bool {
        self.stored_version() > FIRST_VERSION
    }

    /// How stale this member's data may be at `now`; `None` after a start, until it has caught up with the leader.
    ///
    /// An idle leader confirms its leadership only every few seconds. In between it returns zero, unless it suspects
    /// that it has lost its quorum.
    pub fn staleness(&self, now: Time) -> Option<Duration> {
        self.freshness.staleness(&self.consensus, now)
    }

    /// Whether this member's keys are recent enough for `READONLY` connections.
    pub fn is_fresh(&self, now: Time) -> bool {
        self.staleness(now).is_some_and(|age| age <= freshness::MAX_AGE)
    }

    pub fn stats(&self) -> MemberStats {
        MemberStats {
            applied: self.store.applied,
            waiting: self.requests.waiting_for_log() + self.forwarding.origin.len(),
            held: self.requests.held(),
            blocked: self.requests.blocked.len(),
        }
    }
}
