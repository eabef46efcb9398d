//! Support for a caller whose own work, such as applying a costly command, can take longer than Raft's timeouts.
//!
//! A busy replica neither sends nor reads. Two rules keep that from looking like a failure:
//! - Another thread of the caller repeats the replica's [keep-alives](Consensus::keep_alives). They carry no entry and
//!   acknowledge none, so they commit nothing new and renew no lease.
//! - A peer's silence is measured only up to the time through which the caller
//!   [has read its input](Consensus::note_input_read).
//!
//! A caller that never works for long needs none of this.

use crate::consensus::core::Envelope;
use crate::consensus::entry::Command;
use crate::consensus::message::{AppendResponse, Body};
use crate::consensus::node::Consensus;
use crate::consensus::replication::receipts;
use crate::consensus::role::Role;
use crate::consensus::time::Time;
use crate::id::Id;

impl<C: Command> Consensus<C> {
    /// Tells the replica that the input which had arrived by `time` is passed in before the next
    /// [`advance`](Self::advance). Later input may be waiting unread, so later silence does not count against a peer.
    /// Leases are not affected.
    ///
    /// After the first call, this must be called in every iteration of the event loop.
    pub fn note_input_read(&mut self, time: Time) {
        self.core.input_read_at = Some(time);
    }

    /// Tells the replica that this iteration of the event loop was a long one, and that its messages have left only by
    /// `now`. The followers' time to respond to them begins then.
    pub fn note_sent_late(&mut self, now: Time) {
        if let Role::Leader(leader) = &mut self.role {
            let began = self.core.listened_until();
            leader.replicator.restart_waits_since(began, now);
        }
        self.core.set_clock(now);
    }

    /// Tells the replica that a part of a long message from `peer` has arrived. A leader's heartbeats queue up behind
    /// such a message, so a follower postpones its election. If the message takes long, it also sends keep-alives.
    pub fn note_receiving(&mut self, now: Time, peer: Id) {
        self.core.set_clock(now);
        if let Role::Follower(follower) = &mut self.role
            && self.core.leader == Some(peer)
            && follower.on_leader_bytes(&mut self.core)
        {
            let response = AppendResponse::keep_alive(receipts::empty_receipt(&self.core));
            self.core.send(peer, Body::AppendResponse(response));
        }
    }

    /// The messages that show that this replica is alive: a leader's heartbeats, or a follower's empty receipt. They
    /// may be sent any number of times, after the messages that have been taken from the outbox.
    pub fn keep_alives(&self, mut give: impl FnMut(Envelope<C>)) {
        let core = &self.core;
        if !core.write_tracker.is_incarnation_durable() && core.awaited_write().is_some() {
            return;
        }
        match (&self.role, core.leader) {
            (Role::Leader(leader), _) => {
                // Announce a commit that the next `advance` will make, so that the followers apply the entries at the
                // same time as the leader instead of after it.
                let commit = leader.next_commit(core);
                for (id, heartbeat) in leader.replicator.keep_alives(core, commit) {
                    give(core.envelope(id, Body::Append(heartbeat)));
                }
            }
            (Role::Follower(_), Some(leader)) => {
                let response = AppendResponse::keep_alive(receipts::empty_receipt(core));
                give(core.envelope(leader, Body::AppendResponse(response)));
            }
            _ => {}
        }
    }

    /// The last time at which this replica had not read its input for a heartbeat interval; zero if that has never
    /// happened.
    pub fn busy_at(&self) -> Time {
        self.core.busy_at
    }

    /// The last time at which a voting follower has told this leader that it is busy; zero if none has, or if this
    /// replica does not lead. A commit that waits for a busy follower is delayed, not lost.
    pub fn follower_busy_at(&self) -> Time {
        let followers = self.replicator().into_iter().flat_map(|it| it.followers());
        let voters = followers.filter(|(id, _)| self.core.members.is_voter(*id));
        let times = voters.map(|(_, progress)| progress.contact.busy_at);
        times.max().unwrap_or(Time::ZERO)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::consensus::{Index, Members, Options, RoleName};

    #[derive(Clone, Debug, PartialEq, Eq, Hash)]
    struct Large;

    impl Command for Large {
        fn size_bound(&self) -> usize {
            1 << 20
        }

        fn check(&self, _: Index, _: &Members) -> Result<(), String> {
            Ok(())
        }
    }

    const LEADER: Id = Id(1);
    const FOLLOWER: Id = Id(2);

    /// A leader and its only follower.
    struct Pair {
        leader: Consensus<Large>,
        follower: Consensus<Large>,
        now: Time,
    }

    impl Pair {
        fn new() -> Pair {
            let new = |id, peer| Consensus::new(id, &[peer], Options::default(), 1, Time::ZERO);
            let mut pair = Pair {
                leader: new(LEADER, FOLLOWER),
                follower: new(FOLLOWER, LEADER),
                now: Time::ZERO + Duration::from_secs(2),
            };
            pair.leader.rely_on_links();
            pair.exchange();
            assert!(pair.leader.lease_left().is_some());
            pair
        }

        fn leader_turn(&mut self) -> Vec<Envelope<Large>> {
            self.leader.advance(self.now);
            self.leader.flush(self.now);
            self.leader.drain_outbox().collect()
        }

        fn exchange(&mut self) {
            for _ in 0..10 {
                for sent in self.leader_turn() {
                    self.follower.receive(self.now, LEADER, sent.message);
                }
                for sent in self.follower.drain_outbox() {
                    self.leader.receive(self.now, FOLLOWER, sent.message);
                }
            }
        }

        /// Lets a second pass, which is long for a lease, and short for an election.
        fn tick(&mut self) -> Time {
            self.now = self.now + Duration::from_secs(1);
            self.now
        }
    }

    #[test]
    fn a_busy_follower_ends_doubt_but_commits_nothing_and_is_not_flooded() {
        let mut pair = Pair::new();
        let commit = pair.leader.log().commit_index();
        for _ in 0..5 {
            pair.leader.propose(Large).expect("it leads");
        }
        let mut sent = pair.leader_turn();
        for _ in 0..10 {
            let now = pair.tick();
            pair.follower.keep_alives(|it| {
                pair.leader.receive(now, FOLLOWER, it.message);
            });
            sent.extend(pair.leader_turn());
            assert!(!pair.leader.doubts_quorum());
            assert_eq!(pair.leader.lease_left(), None);
            assert_eq!(pair.leader.log().commit_index(), commit);
            assert_eq!(pair.leader.follower_busy_at(), now);
        }
        let entries = sent.iter().map(|it| match &it.message.body {
            Body::Append(append) => append.entries.len(),
            _ => 0,
        });
        assert_eq!(entries.sum::<usize>(), 1);
        for it in sent {
            pair.follower.receive(pair.now, LEADER, it.message);
        }
        pair.exchange();
        let log = pair.leader.log();
        assert_eq!(log.commit_index(), log.last_index());
    }

    #[test]
    fn silence_counts_only_as_far_as_the_input_was_read() {
        let mut pair = Pair::new();
        pair.leader.propose(Large).expect("it leads");
        pair.leader_turn();
        let later = pair.now + Duration::from_secs(20);
        for (read_at, is_silent) in [(pair.now, false), (later, true)] {
            for replica in [&mut pair.leader, &mut pair.follower] {
                replica.note_input_read(read_at);
                replica.advance(later);
            }
            assert_eq!(pair.leader.doubts_quorum(), is_silent);
            assert_eq!(pair.follower.role() != RoleName::Follower, is_silent);
        }
    }

    #[test]
    fn the_time_to_respond_begins_when_the_append_has_left() {
        let mut pair = Pair::new();
        pair.leader.note_input_read(pair.now);
        pair.leader.propose(Large).expect("it leads");
        pair.leader_turn();
        for is_silent in [false, true] {
            let now = pair.tick();
            pair.leader.note_sent_late(now);
            pair.leader.note_input_read(now);
            assert_eq!(pair.leader.doubts_quorum(), is_silent);
            let now = pair.tick();
            pair.leader.note_input_read(now);
            pair.leader_turn();
        }
    }

    #[test]
    fn an_arriving_message_postpones_the_election_unless_the_leader_doubts() {
        for is_in_doubt in [false, true] {
            let mut pair = Pair::new();
            if is_in_doubt {
                pair.leader.propose(Large).expect("it leads");
                pair.leader_turn();
            }
            let now = pair.tick();
            pair.leader.set_clock(now);
            pair.leader.keep_alives(|it| {
                pair.follower.receive(now, LEADER, it.message);
            });
            let mut reports = 0;
            for _ in 0..10 {
                let now = pair.tick();
                pair.follower.note_receiving(now, LEADER);
                let sent: Vec<_> = pair.follower.drain_outbox().collect();
                reports += sent.iter().filter(|it| it.message.body.name() == "append_response").count();
                pair.follower.advance(now);
            }
            assert!(reports > 0);
            assert_eq!(pair.follower.role() != RoleName::Follower, is_in_doubt);
        }
    }
}
