//! Connects a Raft member to the real clocks and to its data directory.
//!
//! [`Member`] is a state machine without I/O. In each *turn* (one iteration of the event loop), [`Node::step`] passes
//! the member the time and the progress of the disk, and [`Node::store`] queues the member's unsaved state for the disk
//! thread. The node also derives the member's health from that state: whether it is ready, whether the cluster has a
//! working leader, and whether this member is cut off from the majority.
//!
//! Terms, besides those in the glossary of `docs/code/server.md`:
//!
//! - A member is *ready* if it can serve clients and also counts towards a quorum, so that another member may be
//!   stopped, as in a rolling upgrade.
//! - A member's data is *fresh* if it is at most 5 s old, not counting the network delay of the leader's messages. The
//!   data is *readable* if it is at most 5 s old even with that delay. Readiness requires fresh data, and `READONLY`
//!   clients require readable data.
//! - A member has *lost files* if files in its data directory were removed or replaced while it was running, and it
//!   cannot restore them.

mod boot_clock;
mod reloading;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{RecvTimeoutError, sync_channel};
use std::time::Duration;

use log::{Level, error, info, log, warn};

use self::boot_clock::BootClock;
use super::checkpoints::Checkpoints;
use super::clock::Clock;
use super::machine::MemoryLimits;
use super::memory::Gauge;
use super::problem::{DISK_HANGS_AFTER, Problem};
use super::readiness::{Facts, Role, level_of};
use super::system::{self, Directory};
use crate::member::peers::INITIAL_MEMBERS;
use crate::member::peers::handshake::{DiskState, Status};
use crate::member::peers::split_brain::ServingState;
use crate::member::{Batch, Member, Options, Peers, Recovered};
use crate::redis::{LogVersion, RequestLimits, Stopwatch};
use crate::server::config::fatal::{Cause, Fatal};
use crate::server::config::safeguards::Safeguards;
use crate::server::config::settings::{NEEDS_AUTHORITIES, Settings};
use crate::server::storage::directory::Ticket;
use crate::server::storage::identity::{self, Identity};
use leasekv::consensus::{Envelope, Index, LogId, Term, Time};
use leasekv::disk::Failure;
use leasekv::id::Id;

/// After this long without a leader, new requests fail immediately instead of waiting.
const FAIL_FAST_AFTER: Duration = Duration::from_secs(5);
/// A member that reaches no majority counts as cut off after this long without a leader.
const CUT_OFF_AFTER: Duration = Duration::from_secs(2);
/// `CLUSTER INFO` reports a failure only after this long without a leader. A normal election should not show as a
/// failure, because some clients would refuse to connect.
const REPORT_FAILURE_AFTER: Duration = Duration::from_secs(1);
/// A member that has lost files exits once the other members have worked without it for this long. It waits because the
/// others may have lost their files at the same time. This member's memory would then hold the last copy of the data.
const EXIT_AFTER_LOST_FILES: Duration = Duration::from_secs(2);
/// The longest time that a follower gets to catch up after a long turn, before it counts as behind.
const MAX_CATCH_UP: Duration = Duration::from_secs(5);
/// The time within which all servers of a new cluster are expected to start. Until then, waiting for them is logged as
/// information and not as a warning.
pub(crate) const FIRST_START_GRACE: Duration = Duration::from_secs(60);
/// Like [`FIRST_START_GRACE`], for the time that a restarted member may take to find the leader.
const RESTART_GRACE: Duration = Duration::from_secs(5);

/// This server's Raft member, together with its data directory and clocks.
#[derive(Debug)]
pub(crate) struct Node {
    /// This server's Raft state and its copy of the keyspace.
    pub member: Member,
    /// Facts about the other members that Raft does not track, such as their versions and whether they have lost data.
    pub peers: Peers,
    pub identity: Identity,
    pub directory: Directory,
    /// Frozen copies of the keyspace, which `member verify` compares between members.
    pub checkpoints: Checkpoints,
    /// `None` if the process is not measured.
    pub gauge: Option<Arc<Gauge>>,
    clock: Clock,
    /// `None` in the simulation, and on a system that does not identify its boots.
    boot_clock: Option<BootClock>,
    /// The last known leader, or this member if none has been known yet. Reported to clients as the Redis master.
    last_leader: Id,
    /// Whether clients may believe that this member is the leader. Set while it leads, and at startup if its last vote
    /// was for itself. Cleared once another leader is known.
    has_led: bool,
    /// The last time that this member knew of a working leader, one that could reach a majority.
    working_leader_at: Option<Time>,
    /// The reason why the member was not ready at the end of the last step, if any. Only reasons that concern Raft and
    /// the connections are recorded here.
    problem: Option<Problem>,
    /// Whether the member serves, is still starting, or has stopped serving to prevent a split brain, as of the last
    /// step.
    pub(crate) serving_state: ServingState,
    /// The reason why this member is not ready, as last logged, with the line's level. `None` if it is ready.
    logged_reason: Option<(Level, Problem)>,
    /// Whether this member has been ready since it started.
    was_ready: bool,
    /// Until this time, the states that are normal during startup are not logged as warnings.
    starts_until: Time,
    /// Whether `--learner` is set, so that this member counts as ready although it is not a voter.
    may_be_learner: bool,
    /// The Raft state last submitted to the disk thread, as (term, vote, last log entry). Changes are reported to
    /// `peers`, so that the other members can recognize an outdated copy of the directory.
    written: (Term, Option<Id>, LogId),
    /// The pending disk write, if any, that saves the persistent part of `self.peers`.
    pending_peers_write: Option<Ticket>,
    /// The last time that the disk made progress or was idle: it completed a write or part of a snapshot, or had no
    /// Raft state to write. A hanging disk is detected by the time since then.
    disk_progress_at: Time,
    /// The number of a durable write that the member must not acknowledge yet.
    unreported_write: Option<u64>,
    /// Set by the disk's thread after each sync.
    pub(crate) has_synced: Arc<AtomicBool>,
    /// If this member has lost files: since when the other members have been a working majority without it.
    dispensable_since: Option<Time>,
    /// Until this time, stale data is tolerated, because a long turn of this member has caused the delay. See
    /// [`is_catching_up`](Self::is_catching_up).
    catches_up_until: Time,
    /// Whether the data was fresh, or `catches_up_until` had not passed, when the present turn began.
    was_fresh: bool,
    /// Whether the data was readable, or `catches_up_until` had not passed, when the present turn began.
    was_readable: bool,
    /// The buffer in which a message is encoded.
    pub(super) frame: Vec<u8>,
}

impl Node {
    /// Opens the data directory, and starts the member from the recovered state.
    ///
    /// Each startup adds a record to the directory, and the peers remember that record. They can thus recognize an
    /// older copy of the directory, such as a restored backup, because the copy lacks the record. This function waits
    /// until the record is durable, because no peer may be contacted before that.
    ///
    /// The caller's `check` can reject the start, and runs before the record is written. The order matters because the
    /// directory keeps only its latest records. Failed starts must not add records, or they could push out the record
    /// that the peers remember.
    ///
    /// The disk thread calls `wake` when data has become durable or the disk has failed.
    ///
    /// # Errors
    ///
    /// If the directory cannot be used.
    pub(crate) fn start(
        settings: &Settings,
        Safeguards { retention, refuses_flush, has_lease_reads, .. }: Safeguards,
        check: impl FnOnce(&Node) -> Result<(), Fatal>,
        wake: impl Fn() + Send + 'static,
    ) -> Result<Node, Fatal> {
        let clock = Clock::start();
        // Refuse a directory that only looks empty: its files were removed, but its subdirectory with older snapshots
        // and log files still has data.
        if !identity::exists(settings)
            && let Some(refusal) = identity::refusal_to_found(&settings.data)
        {
            return Err(format!("--data {}: {refusal}", settings.data.display()).into());
        }
        let identity = Identity::of(settings)?;
        identity::check_held_format(settings)?;
        let has_synced = Arc::new(AtomicBool::new(false));
        let synced = Arc::clone(&has_synced);
        let (woken, wakes) = sync_channel(1);
        let gauge = || Gauge::new(MemoryLimits::read()).map(|gauge| Arc::new(gauge) as _);
        let (directory, recovered) = Directory::open_with_limits(
            &settings.data,
            settings.disk_reserve,
            retention,
            &identity,
            gauge,
            move || {
                // Wake the loop below that waits for the first disk write. After startup, this send fails harmlessly.
                let _ = woken.try_send(());
                synced.store(true, Ordering::Relaxed);
                wake();
            },
        )?;
        let options = Options { max_reply_bytes: settings.max_unread_bytes(), ..Options::default() };
        let mut node = Node::new(settings, clock, identity, directory, recovered, options)?;
        check(&node)?;
        node.boot_clock = BootClock::restore(&settings.data, &mut node.member, clock);
        // Empty members cannot tell a first start from lost disks, so they bootstrap a cluster only if all are empty.
        node.peers.await_all();
        let record = node.record_start();
        node.member.refuse_flushes(refuses_flush);
        node.member.set_quorum_reads(!has_lease_reads);
        node.has_synced = has_synced;
        loop {
            // This cannot block forever: the disk thread also sends a wake-up if the write fails.
            let _ = wakes.recv();
            if node.continue_start(record).map_err(|failure| Fatal {
                cause: Cause::File(failure.path.clone().into(), failure.kind),
                text: failure.to_string(),
            })? {
                return Ok(node);
            }
        }
    }

    /// Starts the member from the `recovered` state.
    pub(crate) fn new(
        settings: &Settings,
        clock: Clock,
        identity: Identity,
        mut directory: Directory,
        recovered: Option<Recovered>,
        options: Options,
    ) -> Result<Node, String> {
        let (id, path, now) = (identity.id, &settings.data, clock.now());
        let member = Member::start(
            id,
            identity.initial_members.clone(),
            identity.seed,
            options,
            recovered,
            system::random(),
            now,
        );
        let mut member = member.map_err(|problem| format!("{}: {problem}", path.display()))?;
        member.set_limits(RequestLimits {
            time: settings.max_request_time,
            max_memory: settings.max_memory,
            stopwatch: system::stopwatch(),
            outcome_bytes: settings.max_outcome_bytes,
        });
        member.keyspace().statistics().set_stopwatch(Stopwatch::new(move || clock.now().since_epoch()));
        // The marker records on disk which log entry is being replayed. If that entry crashes the process, the next
        // start can report which entry it was.
        member.observer = directory.marker.take().map(|marker| Box::new(marker) as _);
        let metadata = std::mem::take(&mut directory.metadata);
        check_options(settings, &member)?;
        if let Some(ids) = identity.check_initial_members(settings, &member, &metadata)? {
            directory.store_metadata([(INITIAL_MEMBERS, ids)].into());
        }
        let members = member.members();
        // A *seat* is a member's entry in the Raft configuration.
        let own_entry = member
            .configuration()
            .and_then(|configuration| configuration.seats.get(&id))
            .filter(|_| !members.peers().is_empty());
        let address = settings.own_address(id, own_entry.map(|seat| &*seat.address));
        let offered = if settings.holds_version { LogVersion::OLDEST_SERVED } else { LogVersion::LATEST };
        let peers = Peers::start(members, address, offered.number(), &metadata, now);
        let mut peers = peers.map_err(|problem| format!("{}: {problem}", path.display()))?;
        peers.has_derived_cluster = identity.has_derived_cluster();
        info!("member {id} of cluster {:032x}", identity.cluster);
        let has_led = member.consensus().voted_for() == Some(id);
        let starts_until = clock.now() + if member.has_log() { RESTART_GRACE } else { FIRST_START_GRACE };
        let mut node = Node {
            member,
            peers,
            identity,
            directory,
            checkpoints: Checkpoints::default(),
            gauge: None,
            clock,
            boot_clock: None,
            last_leader: id,
            has_led,
            working_leader_at: None,
            problem: None,
            serving_state: ServingState::Starting,
            logged_reason: None,
            was_ready: false,
            starts_until,
            may_be_learner: settings.is_learner,
            written: Default::default(),
            pending_peers_write: None,
            disk_progress_at: now,
            unreported_write: None,
            has_synced: Arc::default(),
            dispensable_since: None,
            catches_up_until: Time::ZERO,
            was_fresh: false,
            was_readable: false,
            frame: Vec::new(),
        };
        // A single server first polls the other addresses in `--members`, because another cluster may be running there.
        node.peers.evidence.awaits_listed = node.member.was_always_alone() && settings.members.len() > 1;
        Ok(node)
    }

    /// Records this start in the directory. Returns the ticket that identifies this disk write, for
    /// [`continue_start`](Self::continue_start).
    pub(crate) fn record_start(&mut self) -> Ticket {
        self.peers.record_start(system::random());
        self.store();
        self.pending_peers_write.expect("every start stores the peers' state")
    }

    /// Runs one step during startup. Call this whenever the disk thread has made progress. Returns whether the startup
    /// `record` is durable, so that peers may be contacted.
    pub(crate) fn continue_start(&mut self, record: Ticket) -> Result<bool, Failure> {
        let is_durable = self.directory.is_durable(record);
        self.step(|_| ())?;
        self.store();
        Ok(is_durable)
    }

    /// Returns the time of the monotonic clock.
    pub(crate) fn now(&self) -> Time {
        self.clock.now()
    }

    /// The reply to `TIME`: the cluster's Unix time in microseconds.
    pub(crate) fn take_unix_us(&self) -> u64 {
        self.member.take_unix_us(self.clock.next_microsecond())
    }

    /// Returns the present leader, or else the last known leader. If no leader was ever known, returns this member.
    pub(crate) fn leader(&self) -> Id {
        self.last_leader
    }

    /// The last known leader. `None` if this member has not yet seen any leader that could reach a majority.
    pub(crate) fn known_leader(&self) -> Option<Id> {
        self.working_leader_at.map(|_| self.last_leader)
    }

    /// The time since this member last knew a leader that could reach a majority, or else since its start.
    pub(crate) fn leaderless_for(&self) -> Duration {
        self.now().since(self.working_leader_at.unwrap_or(Time::ZERO))
    }

    /// Whether this member was the leader and another member has replaced it. Returns `true` only once for each
    /// replacement.
    pub(crate) fn take_replaced(&mut self) -> bool {
        self.has_led |= self.member.is_leader();
        let is_other = self.member.leader().is_some() && !self.member.is_leader();
        is_other && std::mem::take(&mut self.has_led)
    }

    /// Records that a turn of the event loop has begun at `now`. The turn reads the input that has arrived by then, so
    /// a peer's silence counts only up to `now`.
    pub(crate) fn begin_turn(&mut self, now: Time) {
        self.member.note_input_read(now);
        self.was_fresh = self.member.is_fresh(now) || now < self.catches_up_until;
        self.was_readable = self.member.is_readable(now) || now < self.catches_up_until;
    }

    /// Records that the current turn was long. A follower applies no new entries during a long turn, so its data may be
    /// stale now. If the follower was up to date before, it gets as much time to catch up as the turn took (`length`),
    /// but at most `MAX_CATCH_UP`.
    pub(crate) fn note_long_turn(&mut self, length: Duration) {
        let now = self.now();
        self.member.note_sent_late(now);
        if self.was_fresh {
            let until = now + length.min(MAX_CATCH_UP);
            self.catches_up_until = self.catches_up_until.max(until);
        }
    }

    /// Whether this follower's keys are stale only because of its own long turn. `READONLY` clients then wait instead
    /// of getting an error, and the member stays ready.
    pub(crate) fn is_catching_up(&self, now: Time) -> bool {
        !self.member.is_leader()
            && (self.was_fresh && !self.member.is_fresh(now) || self.was_readable && !self.member.is_readable(now))
    }

    /// Processes everything that has happened since the last call: progress of the disk, messages, requests and
    /// timeouts. Calls `before_work` just before the part that may take long.
    ///
    /// # Errors
    ///
    /// If the disk has failed, if this member cannot hold its keys, or if it has lost files and the others work without it.
    pub(crate) fn step(&mut self, before_work: impl FnOnce(&Node)) -> Result<(), Failure> {
        let now = self.now();
        if let Some(number) = self.directory.durable(now)? {
            (self.unreported_write, self.disk_progress_at) = (Some(number), now);
        }
        if let Some(number) = self.unreported_write.take_if(|_| !self.member.follows_without_applying()) {
            self.member.note_durable(now, number);
        }
        if self.has_synced.swap(false, Ordering::Relaxed) {
            self.disk_progress_at = now;
        }
        self.check_disk(now)?;
        let ticket = self.pending_peers_write;
        if ticket.is_some_and(|ticket| self.directory.is_durable(ticket)) {
            self.pending_peers_write = None;
            self.peers.note_durable(now);
        }
        self.directory.space.update(self.member.keyspace().bytes());
        self.directory.is_low_on_space = self.directory.space.is_low_on_space();
        self.peers.set_state(Status { has_log: self.member.has_log(), lacks_room: self.directory.is_low_on_space });
        let room = self.directory.space.room(self.peers.lacks_disk_space());
        self.member.set_disk_room(room);
        self.member.sync_with_peers(now, &mut self.peers);
        before_work(self);
        if self.pending_peers_write.is_none() || self.member.shortage().is_some() {
            reloading::advance(&mut self.member, &self.identity, &self.directory)?;
        }
        let wall = system::unix_time().as_millis();
        let clock = self.clock;
        let clock = || clock.now();
        self.member.advance_timed(clock, u64::try_from(wall).unwrap_or(u64::MAX));
        if let Some(file) = self.boot_clock.as_mut().filter(|_| !self.directory.has_lost_files()) {
            file.save(&self.member, self.clock);
        }
        if let Some(checkpoint) = self.member.take_checkpoint() {
            self.checkpoints.add(checkpoint);
        }
        if let Some(leader) = self.member.leader() {
            self.last_leader = leader;
        }
        self.serving_state = match self.peers.serving_state(now, self.member.was_always_alone()) {
            // While it is `Starting`, a sole voter delays client requests until the other servers have responded. Once
            // the member is serving, a peer that joins right after startup must not put it back into that state.
            ServingState::Starting if self.serving_state == ServingState::Serving => ServingState::Serving,
            serving_state => serving_state,
        };
        self.update_readiness();
        if self.has_working_leader() {
            self.working_leader_at = Some(self.now());
        }
        Ok(())
    }

    /// Updates the disk state that is reported to the peers.
    ///
    /// # Errors
    ///
    /// If this member has lost files, and the other members have worked without it for [`EXIT_AFTER_LOST_FILES`]. The
    /// process then exits.
    fn check_disk(&mut self, now: Time) -> Result<(), Failure> {
        let disk = match self.sync_wait(now) >= DISK_HANGS_AFTER {
            _ if self.directory.has_lost_files() => DiskState::LostFiles,
            true => DiskState::Hangs,
            false => DiskState::Works,
        };
        self.peers.set_disk(disk);
        let is_dispensable =
            disk == DiskState::LostFiles && self.peers.are_others_a_majority() && self.member.is_following();
        self.dispensable_since = is_dispensable.then(|| self.dispensable_since.unwrap_or(now));
        match self.dispensable_since.is_some_and(|since| now.since(since) >= EXIT_AFTER_LOST_FILES) {
            true => Err(self.directory.space.loss_of_files()),
            false => Ok(()),
        }
    }

    /// Whether this member has lost files, and the others cannot commit without it. Its memory may then hold the last
    /// copy of the data.
    pub(crate) fn may_hold_last_copy(&self) -> bool {
        self.directory.has_lost_files() && !self.peers.are_others_a_majority() && !self.member.has_freed_keys()
    }

    /// The time since the disk last made progress, while writes are pending. Zero if no write is pending.
    pub(crate) fn sync_wait(&self, now: Time) -> Duration {
        match self.directory.unsynced() {
            0 => Duration::ZERO,
            _ => now.since(self.disk_progress_at),
        }
    }

    /// Whether this member has joined its cluster, but has received no log entry yet, and so knows no other member.
    pub(crate) fn awaits_first_entry(&self) -> bool {
        !self.member.has_log() && !self.member.is_voter()
    }

    /// The address of a member, as "host:port"; `None` if it is unknown.
    pub(crate) fn address(&self, id: Id) -> Option<&str> {
        match id == self.identity.id {
            true => Some(self.peers.own_address()),
            false => self.member.address(id),
        }
    }

    /// Adds the keep-alive messages to `messages`. They are repeated during a long turn, to show the other members that
    /// this one is still alive.
    pub(crate) fn keep_alives(&self, messages: &mut Vec<Envelope<Batch>>) {
        let consensus = self.member.consensus();
        if self.peers.takes_part(consensus.now()) {
            consensus.keep_alives(|envelope| {
                if self.peers.is_reachable(envelope.to) {
                    messages.push(envelope);
                }
            });
        }
    }

    /// Whether this server can send messages to `member`. A server can always reach itself.
    pub(crate) fn is_reachable(&self, member: Id) -> bool {
        self.member.id() == member || self.peers.is_reachable(member)
    }

    /// An upper bound on how stale this member's data is. `None` after a start, until the member has caught up with a
    /// leader.
    pub(crate) fn staleness(&self) -> Option<Duration> {
        self.member.staleness(self.now())
    }

    /// Queues unsaved state, such as log entries and the vote, for writing to disk. Must be called after each
    /// [`step`](Self::step).
    pub(crate) fn store(&mut self) {
        let now = self.now();
        let consensus = self.member.consensus();
        let written = (consensus.term(), consensus.voted_for(), consensus.log().last());
        if std::mem::replace(&mut self.written, written) != written {
            self.peers.note_write();
        }
        self.peers.note_durable_index(consensus.log().durable_index());
        let metadata = self.peers.take_metadata_to_save(now);
        if !metadata.is_empty() {
            self.pending_peers_write = Some(self.directory.store_metadata(metadata));
        }
        if self.directory.unsynced() == 0 {
            self.disk_progress_at = now;
        }
        self.directory.store(&mut self.member, now);
    }

    /// Whether there is a leader that can reach a majority, as far as this member can tell.
    pub(crate) fn has_working_leader(&self) -> bool {
        matches!(self.problem, None | Some(Problem::Behind | Problem::Learner | Problem::Unlinked(_)))
            && !self.is_stopped()
    }

    /// Whether this member has stopped serving, because its data may be outdated or wrong.
    pub(crate) fn is_stopped(&self) -> bool {
        matches!(self.serving_state, ServingState::Stopped(_))
    }

    /// Whether client requests should fail immediately instead of waiting for a leader.
    ///
    /// This is normally true only after a long time without a working leader. It is true at once if this member has
    /// stopped serving, or if a peer has rejected its handshake, for example because it was removed.
    pub(crate) fn is_down(&self, now: Time) -> bool {
        !self.has_working_leader()
            && (now.since(self.working_leader_at.unwrap_or(Time::ZERO)) >= FAIL_FAST_AFTER
                || self.is_stopped()
                || self.peers.refused().is_some())
    }

    /// Whether this member has been without a working leader for so long that its clients should try another member.
    pub(crate) fn is_cut_off(&self, now: Time) -> bool {
        let is_long_ago = |at: Time| now.since(at) >= CUT_OFF_AFTER;
        // `is_overdue` means that the member has gone without a leader's updates for too long:
        // - A follower that has caught up at least once since its start (its staleness is known) is overdue as soon as
        //   its data is no longer fresh.
        // - Any other member is overdue `CUT_OFF_AFTER` after it last knew a working leader.
        //
        // An overdue member counts as cut off only if it also lacks connections to a majority, because a slow election
        // or a backlog is not a partition.
        let is_overdue = match self.problem {
            Some(Problem::Behind) => self.staleness().is_some(),
            Some(Problem::NoLeader(_)) if self.staleness().is_some() && !self.member.is_fresh(now) => true,
            _ => !self.has_working_leader() && self.working_leader_at.is_some_and(is_long_ago),
        };
        self.is_down(now) || is_overdue && !self.peers.reaches_majority()
    }

    /// The leader that this member reports to clients and monitors. A leader that is cut off does not step down in
    /// Raft, but no longer claims to lead.
    pub(crate) fn claimed_leader(&self) -> Option<Id> {
        self.member.leader().filter(|_| !self.is_cut_off(self.now()))
    }

    /// Whether clients may still believe that this member is the leader.
    pub(crate) fn has_led(&self) -> bool {
        self.has_led
    }

    /// Whether this member reports itself as the leader. See [`claimed_leader`](Self::claimed_leader).
    pub(crate) fn leads(&self) -> bool {
        self.claimed_leader() == Some(self.identity.id)
    }

    /// Whether the cluster has a working leader, or had one a moment ago. `CLUSTER INFO` reports this as the cluster's
    /// state.
    pub(crate) fn is_working(&self, now: Time) -> bool {
        let is_recent = |at: Time| now.since(at) < REPORT_FAILURE_AFTER;
        self.has_working_leader() || self.working_leader_at.is_some_and(is_recent)
    }

    /// The reason why this member is not ready, as a message for the operator. `None` if it is ready.
    pub(crate) fn problem(&self) -> Option<String> {
        self.readiness().1.map(|reason| reason.to_string())
    }

    /// Returns the reason why the member is not ready in two forms, each `None` if there is no such reason. The first
    /// considers only Raft and the connections, and decides how clients are treated. The second is the one that
    /// operators see; it also covers the disk and the risk of a split brain. See [`Facts`] for the rules.
    fn readiness(&self) -> (Option<Problem>, Option<Problem>) {
        let (Node { member, peers, .. }, consensus, now) = (self, self.member.consensus(), self.now());
        let role = match member.leader() {
            None => Role::Leaderless,
            Some(_) if member.is_leader() => Role::Leader {
                reaches_majority: peers.reaches_majority(),
                awaits_quorum: consensus.doubts_quorum_at().is_some(),
                doubts_quorum: consensus.doubts_quorum(),
                was_cut_off: matches!(self.problem, Some(Problem::NoMajority(_))),
            },
            Some(_) => Role::Follower { is_current: member.is_fresh(now) || self.is_catching_up(now) },
        };
        let facts = Facts {
            role,
            disk: peers.disk(self.identity.id),
            serving_state: &self.serving_state,
            admission: peers.problem(now),
            has_log: member.has_log(),
            has_cluster_id: peers.committed_id().is_some(),
            has_served_version: member.has_served_version(),
            may_all_switch: LogVersion::new(peers.version()) >= LogVersion::OLDEST_SERVED,
            is_voter: member.is_voter(),
            may_be_learner: self.may_be_learner,
            was_ready: self.was_ready,
            is_behind_after_snapshot: self.is_storing_received_snapshot() || member.is_behind_after_snapshot(),
            refused_peer: peers.refused_peer_without_majority(),
            unlinked_leader: member.leader().filter(|id| *id != member.id() && !peers.is_linked(*id)),
            half_linked_voter: peers.half_linked_voter(),
            degraded_link: member.leader_if_degraded(),
        };
        let unready = facts.unready(|| peers.rival(self.now()));
        (facts.problem(), unready.map(|reason| if now < self.starts_until { reason.at_start() } else { reason }))
    }

    /// Whether this member has received a snapshot from the leader, and is still writing it to disk. Until that is
    /// done, no entry counts as durable, so the member acknowledges none.
    pub(crate) fn is_storing_received_snapshot(&self) -> bool {
        self.member.durable_index() == Index::ZERO && self.member.consensus().log().base().index > Index::ZERO
    }

    /// Recomputes this member's readiness, and logs a line if it has changed.
    fn update_readiness(&mut self) {
        let (problem, unready) = self.readiness();
        self.problem = problem;
        self.was_ready |= unready.is_none();
        let is_starting = !self.was_ready && self.now() < self.starts_until;
        let unready = unready.map(|reason| (level_of(&reason, is_starting), reason));
        match &unready {
            _ if unready == self.logged_reason => {}
            Some((level, reason)) => log!(*level, "not ready: {reason}"),
            None => info!("ready: member {} leads", self.last_leader),
        }
        self.logged_reason = unready;
    }

    /// Waits for pending disk writes before the process exits. Gives up if the disk hangs, which is safe because writes
    /// that are not durable have not been acknowledged. Leaks the keyspace on purpose, because freeing it could take
    /// seconds.
    pub(crate) fn close(self) {
        if let Some(id) = self.peers.recovered_peer() {
            error!(
                "the cause is `member recover` at member {id}, which is now a new cluster. This directory still has all its data. \
                 If the recovery was a mistake, stop member {id} and any that have joined it, and start the former members again"
            );
        }
        let Node { member, directory, .. } = self;
        let (closing, closed) = sync_channel::<()>(0);
        // Dropping the directory waits for its writes, so do that on another thread, with a timeout. If no thread can
        // be started, the closure is dropped here, which waits without a timeout.
        let _ = std::thread::Builder::new().name("close".to_owned()).spawn(move || drop((directory, closing)));
        if closed.recv_timeout(DISK_HANGS_AFTER) == Err(RecvTimeoutError::Timeout) {
            warn!("exiting with unsaved writes, because the disk has not completed them in time");
        }
        std::mem::forget(member);
    }
}

/// Checks `--peers`, `--join` and `--tls-ca` against the cluster membership stored in the data directory.
fn check_options(settings: &Settings, member: &Member) -> Result<(), String> {
    let (members, configuration, is_alone) = (member.members(), member.configuration(), member.is_alone());
    let names_non_members = settings.peers.keys().any(|id| !members.contains(*id));
    if member.was_always_alone() && (names_non_members || !settings.join.is_empty()) {
        return Err(format!(
            "{} has the data of a single server, which cannot become a member of another cluster. To join one, keep this directory, and name a new one with --data. To let this server grow, start it without --peers and --join, and start the others with --join",
            settings.data.display()
        ));
    }
    if let Some(configuration) = configuration.filter(|_| names_non_members) {
        info!("--peers sets the membership only at the first start; the stored membership is: {configuration}");
    }
    match settings.tls.as_ref().is_some_and(|files| files.authorities.is_none()) && !is_alone {
        true => Err(NEEDS_AUTHORITIES.to_owned()),
        false => Ok(()),
    }
}
