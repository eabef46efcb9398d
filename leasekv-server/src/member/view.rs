//! Read-only queries of a member's state, for the driver.
//!
//! The glossary in `docs/code/server.md` defines the terms.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::time::Duration;

use super::clients::tracking::TrackingStats;
use super::clients::{ConnectionId, Port};
use super::cluster::goal::Health;
use super::forwarding::{Availability, Mistake, makes};
use super::log::{Batch, Leadership, is_confirmed};
use super::peers::Peers;
use super::peers::handshake::TimeReport;
use super::proposing::has_queued;
use super::state::Member;
use crate::redis::op::Op;
use crate::redis::transaction::commands;
use crate::redis::{Error, Keyspace, Spec, slot};
use leasekv::consensus::{Configuration, Consensus, Index, Members, Term, Time};
use leasekv::id::Id;

/// A member's progress, and its numbers of unanswered requests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MemberStats {
    /// The index of the last applied entry.
    pub applied: Index,
    /// The number of requests that wait for a log entry to be applied, or for a round.
    pub waiting: usize,
    /// The number of requests that are held until a leader with a quorum is known.
    pub held: usize,
    /// The number of blocking requests that wait for a change of their keys.
    pub blocked: usize,
}

impl Member {
    pub fn id(&self) -> Id {
        self.core.id()
    }

    /// The whole Raft state, for status reports.
    pub fn consensus(&self) -> &Consensus<Batch> {
        &self.core.consensus
    }

    /// Whether this member is Raft's leader, even if it doubts its quorum or is handing over.
    pub(crate) fn is_leader(&self) -> bool {
        self.consensus().is_leader()
    }

    pub(crate) fn leader(&self) -> Option<Id> {
        self.consensus().leader()
    }

    pub(crate) fn term(&self) -> Term {
        self.consensus().term()
    }

    pub(crate) fn members(&self) -> &Members {
        self.consensus().members()
    }

    /// The latest configuration in the log, which may not be committed.
    pub(crate) fn configuration(&self) -> Option<&Configuration> {
        self.consensus().log().configuration()
    }

    pub(crate) fn is_voter(&self) -> bool {
        self.members().is_voter(self.id())
    }

    pub(crate) fn is_sole_voter(&self) -> bool {
        self.members().is_sole_voter()
    }

    /// Whether this member is the only voter, and has no learners either.
    pub(crate) fn is_alone(&self) -> bool {
        self.is_sole_voter() && self.members().peers().is_empty()
    }

    /// Whether this is a single server whose log has never named another member.
    pub(crate) fn was_always_alone(&self) -> bool {
        self.is_alone() && self.configuration().is_none_or(|it| it.removed.is_empty())
    }

    /// The highest index that this process, or an earlier one with this directory, has known to be committed.
    pub(crate) fn highest_commit(&self) -> Index {
        self.stored_commit.max(self.commit_index())
    }

    pub(crate) fn has_log(&self) -> bool {
        self.consensus().has_log()
    }

    pub(crate) fn commit_index(&self) -> Index {
        self.consensus().log().commit_index()
    }

    /// The last entry that is on this member's disk.
    pub(crate) fn durable_index(&self) -> Index {
        self.consensus().log().durable_index()
    }

    /// Whether a new read could run at once: the leadership is confirmed, all committed entries are applied, and this
    /// iteration of the event loop has time left.
    pub(crate) fn can_read_now(&self) -> bool {
        is_confirmed(self.core.now(), &self.core) && self.reads.may_run(&self.core)
    }

    /// Whether entries have waited for so long for the memory of backups and checkpoints that these must be aborted.
    pub(crate) fn needs_memory_of_copies(&self) -> bool {
        self.core.has_waited_too_long()
    }

    /// The keyspace as of the last applied entry.
    pub fn keyspace(&self) -> &Keyspace {
        self.core.keyspace()
    }

    pub fn stats(&self) -> MemberStats {
        MemberStats {
            applied: self.core.applied(),
            waiting: self.waiting_for_log() + self.clients.paused.len(),
            held: self.requests.held(),
            blocked: self.clients.blocked.len(),
        }
    }

    /// Whether writes that add data are refused, because no majority of the members has enough disk space.
    pub(crate) fn lacks_disk_space(&self) -> bool {
        self.space.lacks_disk
    }

    /// Whether this follower applies no entries until a copy of its keys is freed. It should acknowledge none meanwhile,
    /// or the leader would fill its memory with them.
    pub(crate) fn follows_without_applying(&self) -> bool {
        self.is_following() && self.core.store.waiting_since.is_some()
    }

    /// The time spent applying entries since the start.
    pub(crate) fn apply_time(&self) -> Duration {
        self.core.apply_time
    }

    /// The number of direct and forwarded requests that wait for an entry to be applied, or for a round.
    pub(super) fn waiting_for_log(&self) -> usize {
        self.requests.waiting_for_log() + self.forwarding.origin.len() + self.clients.served.len()
    }

    #[cfg(test)]
    pub(crate) fn has_paced_entries(&self) -> bool {
        self.requests.proposed().len() > self.core.options.max_in_flight + 1
            && self.configurator.next_entry_at(&self.core).is_some()
    }

    #[cfg(test)]
    pub(crate) fn has_stacked_trials(&self) -> bool {
        self.core.stacked_trials > 0
    }

    pub(crate) fn tracking_stats(&self) -> TrackingStats {
        self.clients.tracking.stats()
    }

    /// The setting `tracking-table-max-keys`.
    pub(crate) fn max_tracked_keys(&self) -> &Cell<usize> {
        &self.clients.tracking.max_keys
    }

    /// Whether this member has memory and time for more requests. While this is `false`, the event loop should not read
    /// from clients.
    pub fn has_room(&self) -> bool {
        // Pending replies count towards the limit too, because a short request may have a long reply. If the leader
        // fails, all waiting requests may have to be held until there is a new one. So their number is kept well below
        // `max_held_requests`.
        self.has_room_beside(self.buffered_bytes(), self.core.options.max_held_requests / 4 * 3)
            && !self.succession.is_stopping_alone(&self.core)
    }

    /// Whether there is memory and time for a short read. Writes may wait for long, so they leave some room for that.
    pub(crate) fn has_room_for_read(&self) -> bool {
        self.can_resume() && !self.succession.is_stopping_alone(&self.core)
    }

    /// Whether there is memory and time to resume paused reads. Unlike new requests, these are still served during a
    /// shutdown.
    pub(crate) fn can_resume(&self) -> bool {
        self.has_room_beside(self.clients.replies.bytes(), self.core.options.max_held_requests * 7 / 8)
    }

    #[inline]
    fn has_room_beside(&self, bytes: usize, max_requests: usize) -> bool {
        self.waiting_for_log() + self.requests.held() < max_requests
            && bytes < self.core.options.max_gathered_bytes.min(self.clients.paused.room.budget / 4)
            && self.reads.has_time()
    }

    /// The bytes of the requests that wait, and of the replies that the driver has not taken yet.
    pub(crate) fn buffered_bytes(&self) -> usize {
        let Member { clients, requests, forwarding, .. } = self;
        requests.bytes() + forwarding.origin.bytes() + clients.replies.bytes() + clients.served.bytes()
    }

    #[cfg(test)]
    pub(crate) fn reply_bytes(&self) -> usize {
        self.clients.replies.bytes()
    }

    /// Whether an [orderly shutdown](Self::resign) is complete, so that the process can exit. The member must have no
    /// requests left to answer. Unless it is the only voter, it must also have stopped leading.
    pub fn has_resigned(&self) -> bool {
        let Member { core, clients, requests, forwarding, succession, .. } = self;
        let has_answered = !requests.has_proposed()
            && forwarding.origin.len() + clients.served.len() == 0
            && clients.replies.is_empty();
        let is_relieved = match self.is_sole_voter() {
            true => !has_queued(requests, &forwarding.inbox),
            false => core.leadership.term().is_none(),
        };
        succession.is_resigning() && has_answered && is_relieved
    }

    /// Whether a request is unanswered. The leader's own entries, such as those for a lease, do not count.
    pub(crate) fn has_requests(&self) -> bool {
        let Member { clients, requests, forwarding, .. } = self;
        self.waiting_for_log() > 0 || !clients.replies.is_empty() || has_queued(requests, &forwarding.inbox)
    }

    /// Whether this member is handing over the leadership, for whatever reason.
    pub fn is_handing_over(&self) -> bool {
        self.is_leader() && self.succession.is_resigning()
    }

    /// Whether the standalone port is open.
    pub fn availability(&self) -> Availability {
        self.forwarding.availability()
    }

    /// Whether this member redirects requests to the leader.
    pub fn is_following(&self) -> bool {
        matches!(self.core.leadership, Leadership::Following(_))
    }

    /// Returns a `MOVED` error that sends the client to the leader; `None` if this member leads or knows no leader.
    ///
    /// Use this for commands inside `MULTI`, so that the redirect does not have to wait for `EXEC`.
    pub fn redirect(&self, spec: &Spec, args: &[&[u8]]) -> Option<Error> {
        match self.core.leadership {
            Leadership::Following(leader) => Some(self.moved(leader, spec, args)),
            _ => None,
        }
    }

    /// The `MOVED` error that sends a request to `leader`, or `CLUSTERDOWN` if the leader's address is unknown.
    pub(super) fn moved(&self, leader: Id, spec: &Spec, args: &[&[u8]]) -> Error {
        let slot_of = |spec: &Spec, args: &[&[u8]]| spec.keys(args).next().map(slot);
        let slot = match spec.op {
            Op::Exec => commands(args).find_map(|(spec, args)| slot_of(spec, &args)),
            _ => slot_of(spec, args),
        };
        let address = self.address(leader);
        address.map_or(Error::CLUSTER_DOWN, |address| Error::moved(slot.unwrap_or(0), address))
    }

    /// Returns an error if the request may add data, and the disks are known to be full. It must then not be passed to
    /// [`submit`](Self::submit). The leader's trial decides all other cases.
    pub(crate) fn refusal_at(&self, port: Port, spec: &Spec, args: &[&[u8]]) -> Option<Error> {
        let is_redirected = port == Port::Listen && self.core.leadership.term().is_none();
        if is_redirected { None } else { self.space.refusal(spec, args) }
    }

    #[cfg(test)]
    pub(crate) fn must_check_blocked(&self) -> bool {
        self.clients.blocked.has_changes()
    }

    /// Returns the name of an inconsistent index among those of the blocked clients, if there is one.
    #[cfg(test)]
    pub(crate) fn blocked_inconsistency(&self) -> Option<&'static str> {
        let mut found = None;
        // Other tests count the server's allocations, and these are not its own.
        allocation_counter::opt_out(|| found = self.clients.blocked.inconsistency(&self.clients.served));
        found
    }

    /// The number of blocking requests that are running, and the number of pops that a trial has served.
    #[cfg(test)]
    pub(crate) fn running_blocked(&self) -> (usize, usize) {
        (self.clients.blocked.underway(), self.clients.served.len())
    }

    /// Whether a client that a trial has served still waits, although an entry of a later term is applied.
    #[cfg(test)]
    pub(crate) fn has_outdated_pop(&self) -> bool {
        let applied = self.core.consensus.log().id_at(self.core.applied());
        self.clients.served.first_term().zip(applied).is_some_and(|(term, applied)| term < applied.term)
    }

    /// Whether a client's blocking request waits for data.
    pub fn is_blocked(&self, connection: ConnectionId) -> bool {
        self.clients.blocked.is_queued(connection)
    }

    /// The connections whose blocked pop has got its element in a trial, together with a push. Their replies wait until
    /// that entry commits.
    pub(crate) fn served_connections(&self) -> BTreeSet<ConnectionId> {
        self.clients.served.connections()
    }

    /// The connections with a transaction that waits for its trial.
    pub fn untried_transactions(&self) -> impl Iterator<Item = ConnectionId> {
        let requests = self
            .requests
            .gathered()
            .iter()
            .filter(|proposal| proposal.is_expensive)
            .flat_map(|proposal| &proposal.requests);
        requests.filter(|request| request.spec.op == Op::Exec).map(|request| request.connection)
    }

    /// How stale this member's data may be at `now`; `None` after a start, until it has caught up with the leader.
    ///
    /// An idle leader confirms its leadership only every few seconds. In between it returns zero, unless it suspects
    /// that it has lost its quorum.
    pub fn staleness(&self, now: Time) -> Option<Duration> {
        self.freshness.age(self.consensus(), now)
    }

    /// Whether this member's keys are recent enough for `READONLY` connections.
    pub(crate) fn is_readable(&self, now: Time) -> bool {
        self.has_served_version() && !self.has_freed_keys() && self.freshness.is_readable(self.consensus(), now)
    }

    /// Returns the leader's ID if this voter is degraded: its link to the leader is too poor to serve clients, while
    /// the other members serve theirs.
    pub(crate) fn leader_if_degraded(&self) -> Option<Id> {
        self.forwarding.health.leader_if_degraded()
    }

    /// Whether a round trip to the leader is slow compared with a pop's `timeout`. Normally a pop first runs as a read
    /// that checks its keys, and only then as a write. On a slow link it should skip that check, because its client
    /// might give up during the additional round trip.
    pub(crate) fn has_slow_link(&self, timeout: Duration) -> bool {
        !timeout.is_zero() && self.forwarding.health.is_slow(timeout / 2, self.term(), self.core.now())
    }

    /// Whether blocked pops must not be woken, because this member may soon be [degraded](Self::leader_if_degraded). A
    /// degraded member closes its standalone connections. A pop that is still waiting for its reply at that moment
    /// loses its element.
    pub(crate) fn defers_pops(&self) -> bool {
        self.forwarding.health.is_late(self.term(), self.core.now()) && !makes(Mistake::WakesWhileLate)
    }

    /// Whether this member's keys are at most five seconds behind the leader's, not counting the network's delay.
    pub fn is_fresh(&self, now: Time) -> bool {
        self.freshness.is_fresh(self.consensus(), now)
    }

    /// Whether this member has freed its keys for the leader's snapshot, or has installed it and not caught up since.
    pub(crate) fn is_behind_after_snapshot(&self) -> bool {
        self.has_freed_keys() || self.freshness.is_behind_after_snapshot()
    }

    /// The cluster's Unix time at `now`, in microseconds. Each call returns a later time than the previous one.
    pub(crate) fn take_unix_us(&self, now: Time) -> u64 {
        self.core.take_unix_us(now)
    }

    /// This member's estimate of the cluster-wide clock by which keys expire. The estimate is sent to a peer during the
    /// handshake, because the peer may have lost track of that clock in a restart.
    pub(crate) fn time_report(&self, now: Time) -> TimeReport {
        self.core.log_time.report(now, &self.core.consensus, self.core.applied(), self.keyspace().clock())
    }

    /// The format version of the log's entries, as of the last applied entry. It never decreases. For the differences
    /// between the versions, see `redis/src/version.rs`.
    pub fn version(&self) -> u32 {
        self.core.version().number()
    }

    /// Whether the applied entries have switched the log to a version in which requests are served.
    pub(crate) fn has_served_version(&self) -> bool {
        self.core.has_served_version()
    }

    /// The format version that the data directory needs in order to store this member's log and snapshots. The value
    /// never decreases.
    pub fn disk_format(&self) -> u32 {
        self.format.stored(&self.core).disk_format()
    }

    /// The address of a member, as "host:port"; `None` if it is unknown.
    pub fn address(&self, id: Id) -> Option<&str> {
        self.configurator.address(id, &self.core)
    }

    /// The health of the member `id`. Only meaningful on the leader.
    pub(crate) fn health(&self, id: Id, peers: &Peers) -> Health {
        self.configurator.health(id, peers, &self.core)
    }

    /// The number of other members that are known to have the committed entry `index` on their disks. This is the
    /// larger of two numbers:
    ///
    /// - The `reachable` members that are reported to have the entry.
    /// - The size of a quorum, not counting this member, because a committed entry is on a quorum of disks. This number
    ///   is not used during a membership change.
    pub fn copies_elsewhere(&self, index: Index, reachable: impl Fn(Id) -> bool) -> usize {
        self.forwarding.copies.elsewhere(index, reachable, &self.core)
    }
}
