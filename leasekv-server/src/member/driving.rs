//! The methods that connect a member to the network and the disk. The *driver*, which is the server's event loop,
//! passes in messages and events before each *turn* (one iteration of that loop). After the turn, it takes out messages
//! and disk writes.
//!
//! Two members have two connections between them. Each sends on the connection that it has opened, its *link*, and
//! receives on the other one.

use log::info;

use super::cluster::LostLeader;
use super::forwarding;
use super::log::{Batch, LeaderTime, divergence};
use super::peers::{LinkState, Peers};
use super::state::Member;
use leasekv::consensus::snapshot::Snapshot;
use leasekv::consensus::{Envelope, Index, Message, Time, Write};
use leasekv::id::Id;

impl Member {
    /// A reading of the time by which keys expire, if this member leads. The driver keeps it for
    /// [`resume_leader_time`](Self::resume_leader_time).
    pub(crate) fn leader_time(&self) -> Option<LeaderTime> {
        self.core.log_time.leader_time()
    }

    /// Tells a member that has just started the time of the last term in which it has led.
    pub(crate) fn resume_leader_time(&mut self, time: LeaderTime) {
        self.core.log_time.resume(time);
    }

    /// Handles a Raft message from a peer. Read the clock for `now` only after the message has arrived. A new leader
    /// waits out the old leader's lease, counting from the arrival of the last entry; if `now` were before the arrival,
    /// the new leader would stop waiting too soon.
    ///
    /// Once a leader's log is found to contradict this member's committed entries, all Raft messages are
    /// dropped, so that those entries are not overwritten.
    pub fn receive(&mut self, now: Time, from: Id, message: Message<Batch>) {
        let found = divergence::find(&message, &self.core.consensus, self.highest_commit());
        self.divergence = self.divergence.or(found.map(|index| (from, index)));
        if self.divergence.is_some() {
            return;
        }
        // Find a lower bound for when the message was sent. A follower sends the leader probes, which the leader
        // echoes. The leader's messages arrive in order, so it sent `message` after the last echo that has arrived, and
        // hence after this member sent the echoed probe.
        let echoed = if forwarding::has_probes() {
            self.forwarding.health.echoed_probe_sent_at(message.term)
        } else {
            Some(now)
        };
        self.freshness.note_message(now, &message, echoed, &self.core.consensus);
        self.forwarding.note_incarnation(from, message.incarnation);
        let incoming = self.core.consensus.incoming_snapshot();
        self.core.consensus.receive(now, from, message);
        if let Some(last) = self.core.consensus.incoming_snapshot().filter(|last| Some(*last) != incoming) {
            info!(
                "receiving a snapshot through index {} from member {from}. Until it is complete, it takes memory in \
                 addition to the current keys",
                last.index
            );
        }
    }

    /// Handles any message from a peer that is not Raft's: a forwarded request, a ReadIndex request, a health report,
    /// and so on.
    pub fn receive_forwarded(&mut self, now: Time, from: Id, message: forwarding::Message) {
        self.core.set_clock(now);
        // A ReadIndex response has the leader's clock for key expiry, `at_ms`, and the term and index of its last
        // committed entry, `commit`. The clock is recorded under `commit.term`. Until the leader has committed an entry
        // of its own, that is an earlier leader's term, so the clock must not be recorded.
        if let forwarding::Message::Answer { commit, at_ms, .. } = message
            && commit.term == self.core.consensus.term()
            && self.core.consensus.leader() == Some(from)
        {
            self.core.log_time.note_answer(commit.term, at_ms, self.core.now());
        }
        // A sole voter that is shutting down takes no more forwarded requests, or a busy learner could keep it from
        // ever finishing. The learner resends its requests after the restart.
        let accepts_requests = !self.succession.is_stopping_alone(&self.core);
        self.forwarding.receive(from, message, accepts_requests, &self.core, &mut self.clients);
    }

    /// Records that another member is busy with a long command, which may delay commits.
    pub fn note_peer_busy(&mut self) {
        self.core.progress.note_peer_busy();
    }

    /// Records that the driver has polled its sockets at `time`. The driver must pass in everything that this poll
    /// found before the next [turn](Self::advance_timed). Later input may still be unread, so silence after `time` does
    /// not count against a peer.
    pub fn note_input_read(&mut self, time: Time) {
        self.freshness.note_reading(time);
        self.core.consensus.note_input_read(time);
    }

    /// Records that the last turn was long, and that its messages were not sent until `now`. The followers' time to
    /// respond starts then.
    pub fn note_sent_late(&mut self, now: Time) {
        self.core.consensus.note_sent_late(now);
    }

    /// Records that the process was frozen for [`LONG_FREEZE`](forwarding::LONG_FREEZE) or more.
    pub(crate) fn note_long_freeze(&mut self) {
        self.forwarding.note_long_freeze();
    }

    /// Records that a part of a long message from `peer` has arrived.
    pub fn note_receiving(&mut self, now: Time, peer: Id) {
        self.core.consensus.note_receiving(now, peer);
        self.note_peer_busy();
    }

    /// Records that the receive buffer for `peer` holds `bytes`, of which the last `partial` ones are an incomplete
    /// frame.
    pub(crate) fn note_bytes(&mut self, peer: Id, bytes: usize, partial: usize) {
        self.forwarding.health.note_bytes(peer, bytes, partial);
    }

    /// Records that `peer` has begun to use a new connection.
    pub(crate) fn note_peer_connected(&mut self, peer: Id) {
        self.forwarding.note_peer_connected(peer, &self.core);
        // Replication to the peer may have stalled for lack of its acknowledgements, and may now resume with entries
        // whose timestamps are old. The peer would take such a timestamp for the current time, and expire keys late if
        // it were elected. So the proposer appends an entry with the current time if necessary.
        self.proposer.note_link_opened();
    }

    /// Records that the connection from `peer` has broken. If `peer` is the leader, it may have crashed. This member
    /// then checks the connection in the other direction, its own link. Unless that link is open or reopens quickly,
    /// the member starts an election without waiting for the election timeout.
    pub fn note_peer_disconnected(&mut self, now: Time, peer: Id) {
        self.core.set_clock(now);
        self.core.log_time.note_disconnect(&self.core.consensus, peer);
        self.forwarding.note_peer_disconnected(peer, &self.core, &mut self.clients);
        if self.leader() == Some(peer) {
            self.lost_leader = Some(LostLeader { id: peer, since: now, link: LinkState::Unreachable });
        }
    }

    /// Records that `peer` itself has closed the connection whose [end](Self::note_peer_disconnected) was just reported.
    pub(crate) fn note_peer_hung_up(&mut self, peer: Id) {
        self.forwarding.note_peer_hung_up(peer);
    }

    /// Records that `message` was not sent to `peer`, although the link stays open.
    pub(crate) fn note_dropped(&mut self, peer: Id, message: &forwarding::Message) {
        self.forwarding.note_dropped(peer, message);
    }

    /// Records that a new link to `peer` has opened. Messages on the previous one may have been lost.
    pub fn note_link_opened(&mut self, peer: Id) {
        self.core.consensus.note_link_opened(peer);
        self.forwarding.note_link_opened(peer, self.core.now());
        self.proposer.note_link_opened();
    }

    /// Exchanges state with `peers`, the local record of the other members' versions, disk space and addresses. `peers`
    /// gets the current Raft state, and the member acts on what the other members have reported. Call this before each
    /// [turn](Self::advance_timed).
    pub(crate) fn sync_with_peers(&mut self, now: Time, peers: &mut Peers) {
        let Member { core, forwarding, space, format, configurator, succession, freshness, lost_leader, .. } = self;
        core.set_clock(now);
        peers.emptied.drain(..).for_each(|peer| core.consensus.accept_emptied(peer));
        peers.update_from(&core.consensus);
        if let Some(lost) = lost_leader {
            lost.link = peers.link(lost.id);
        }
        peers.set_cluster_id(core.keyspace().clock().cluster_id(), format.stored_cluster_id());
        let handover_timeout = configurator.handover_timeout(core);
        if peers.take_failover_request() == Some(core.consensus.term().0) {
            succession.begin_transfer(None, handover_timeout, core);
        }
        succession.hand_over_if_disk_broken(peers, handover_timeout, core);
        core.log_time.note_reports(peers);
        core.disk = peers.disk(core.id());
        space.lacks_disk = peers.lacks_disk_space();
        if core.consensus.is_leader() {
            space.majority_capacity = peers.majority_capacity();
        }
        core.consensus.allow_bootstrap(peers.may_bootstrap(now));
        configurator.update_addresses(peers, core);
        freshness.note_links(peers.reaches_majority());
        forwarding.update_links(peers, core, freshness);
        peers.evidence.divergence = self.divergence;
        self.allow_version(peers.version());
    }

    /// Asks the leader how much of the log each member has stored. A follower needs that for
    /// [`copies_elsewhere`](Self::copies_elsewhere). The leader instead asks the others how much they have applied.
    pub fn ask_for_copies(&mut self) {
        self.forwarding.ask_for_copies(&self.core);
    }

    /// Whether a read at `peer` may still miss the entry `index`, by its last response to
    /// [`ask_for_copies`](Self::ask_for_copies).
    pub(crate) fn has_yet_to_apply(&self, peer: Id, index: Index) -> bool {
        self.forwarding.applied.is_behind(peer, index)
    }

    /// Takes the Raft messages to send, in order. Any of them may be lost.
    pub fn take_messages(&mut self) -> std::vec::Drain<'_, Envelope<Batch>> {
        self.core.consensus.drain_outbox()
    }

    /// Takes all messages that are not Raft's, such as forwarded requests and health reports, with their receivers.
    /// Send them after those of [`take_messages`](Self::take_messages). Any of them may be lost.
    pub fn take_forwarded(&mut self) -> std::vec::Drain<'_, (Id, forwarding::Message)> {
        self.forwarding.take_messages()
    }

    /// Returns whether an installed snapshot has made this member skip entries since the last call. Pub/Sub subscribers
    /// may then have missed published messages.
    pub fn take_skipped(&mut self) -> bool {
        self.forwarding.take_skipped()
    }

    /// Returns the new changes that must be written to disk, if any. The event loop calls this after each
    /// [turn](Self::advance_timed).
    pub fn take_write(&mut self) -> Option<Write<Batch>> {
        let write = self.core.consensus.take_write()?;
        let lacks_cluster_id = self.keyspace().clock().cluster_id().is_none();
        self.format.note_stored(write.entries.iter().filter_map(|entry| entry.command()), lacks_cluster_id);
        Some(write)
    }

    /// Records that the writes from [`take_write`](Self::take_write) are durable, up to and including write `number`.
    pub fn note_durable(&mut self, now: Time, number: u64) {
        self.core.consensus.on_durable(now, number);
    }

    /// Returns the newest snapshot, for the event loop to write to disk. Each snapshot is returned only once.
    pub fn snapshot_to_store(&mut self) -> Option<Snapshot> {
        self.core.consensus.snapshot_to_store()
    }

    /// Creates a snapshot of the keyspace, for the caller to store alongside the log. Returns `None` if the caller
    /// already got a snapshot that covers all applied entries.
    pub fn take_snapshot(&mut self) -> Option<Snapshot> {
        self.core.take_snapshot();
        self.snapshot_to_store()
    }

    /// The Unix time, in milliseconds, of the first entry with a write or an expiry that was applied since the last call.
    pub(crate) fn take_first_change(&mut self) -> Option<u64> {
        self.core.store.keyspace.first_change_mut().take()
    }

    /// Drops the log in memory through `index`, so that a member that lacks those entries gets a snapshot instead.
    pub(crate) fn erase_log_through(&mut self, index: Index) {
        self.core.store.erased_through = index;
    }
}
