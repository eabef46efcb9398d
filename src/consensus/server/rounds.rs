//! Confirms a read without a lease, by one *round* of empty appends (Ongaro's thesis §6.4). No disk takes part: a follower
//! answers an empty append at once, even while it is syncing.
//!
//! Each append has the time at which the leader sent it, and the response echoes that time. A read that arrived at time a
//! is *confirmed* when both of these hold:
//! - The leader has committed an entry of its term.
//! - The leader forms a quorum with the voters whose receipts of this term echo a time strictly later than a.
//!
//! Why the leader's commit index then covers all that was committed before a:
//! 1. An append with a later time than a was created after the read had arrived. So each member of the quorum was still in
//!    the leader's term after a, and had not voted in a later term before a.
//! 2. Suppose that leaders of later terms were elected before a, and take the one with the lowest term. It has all that this
//!    leader has committed, and no entry of a later term. So it was elected with this leader's latest configuration, or with
//!    the one before, which is committed. The two differ by at most one voter, so their quorums overlap. That contradicts 1.
//! 3. So all that was committed before a was committed in this term, or lies before this term's first entry.
//!
//! These never count:
//! - An echo of a itself. The clock may not have moved between an earlier append and the read.
//! - A keep-alive. It answers no append, and may have been on its way since before a.
//! - A response without receipts. It refuses an append of an earlier term, whose time may be that of another process.
//! - A learner's receipt.
//!
//! While reads are frequent, each round goes only to the quickest voters that complete a quorum. The others get one round in
//! a millisecond, which also shows when they have become quicker.
//!
//! A round gives no lease and extends none. A new leader waits only for leases that rest on entries (`lease.rs`).
//!
//! # A follower's request can replace the round
//!
//! A member that serves reads itself asks the leader for its commit index, in a *ReadIndex request*. The *asker* must
//! create that request after its reads have arrived, and send it only to the leader of its current term. The leader
//! answers without a round when all of these hold:
//! - It has committed an entry of its term.
//! - It forms a quorum of its latest configuration with the asker, which is another member. So there are at most three
//!   voters.
//! - The asker has the incarnation that the leader knows, and so has forgotten no vote.
//!
//! Why the leader's commit index then covers all that was committed before a read that arrived at the asker at time a:
//! after a, the asker was in a term that the receiver has led. Terms only grow, so that term is at most the receiver's
//! present one, and the request needs no term. Hence neither of the two had voted in a later term before a. That is step
//! 1 above, and steps 2 and 3 follow.
//!
//! These never count:
//! - The leader's request to itself. That is one voter, not two.
//! - A learner's request.
//! - A request for any read but the asker's earlier ones. It may have been on its way while the asker voted for a later
//!   leader, so it says nothing about a read that arrived elsewhere meanwhile.

use crate::consensus::entry::Command;
use crate::consensus::node::Consensus;
use crate::consensus::role::Role;
use crate::consensus::time::Time;
use crate::consensus::types::Incarnation;
use crate::id::Id;

/// A ReadIndex request that the leader has received. The caller sends these requests and their answers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadIndexRequest {
    /// The member that created the request, after its reads had arrived, for the leader of its current term.
    pub asker: Id,
    /// The incarnation of the process that sent the request; `None` if it is not known.
    pub incarnation: Option<Incarnation>,
    /// Must not be earlier than the request's true arrival at the leader.
    pub arrived_at: Time,
}

impl<C: Command> Consensus<C> {
    /// Makes the leader confirm the reads that have arrived by `arrived_at`, which must not be earlier than their true
    /// arrival. The round leaves with the next [`flush`](Self::flush) at a later time, and is repeated if it is lost. Does
    /// nothing if this replica does not lead.
    pub fn request_round(&mut self, arrived_at: Time) {
        if let Role::Leader(leader) = &mut self.role {
            leader.replicator.request_round(&mut self.core, arrived_at);
        }
    }

    /// Whether a round has confirmed a read that arrived at `arrived_at`. The read may then run on the state at the
    /// present commit index. Always `false` unless this replica leads.
    pub fn has_confirmed(&self, arrived_at: Time) -> bool {
        self.replicator().is_some_and(|it| self.has_own_commit() && arrived_at < it.echoed_by_quorum(&self.core))
    }

    /// Returns whether the leader may answer `request` with its present commit index. If not, it
    /// [requests a round](Self::request_round), and the caller asks again later. Always `false` unless this replica leads.
    pub fn confirm_request(&mut self, request: ReadIndexRequest) -> bool {
        let needs_no_round = self.is_leader() && self.has_own_commit() && self.is_quorum_with_asker(request);
        let is_confirmed = needs_no_round || self.has_confirmed(request.arrived_at);
        if !is_confirmed {
            self.request_round(request.arrived_at);
        }
        is_confirmed
    }

    fn has_own_commit(&self) -> bool {
        self.core.is_of_this_term(self.core.log.commit_index())
    }

    /// Whether the asker is a second voter beside the leader, which always is one, and two voters are a quorum.
    fn is_quorum_with_asker(&self, ReadIndexRequest { asker, incarnation, .. }: ReadIndexRequest) -> bool {
        let core = &self.core;
        let is_second_voter = asker != core.own_id() && core.members.is_voter(asker);
        let remembers_votes = incarnation.is_some() && incarnation == core.known_incarnation(asker);
        is_second_voter && remembers_votes && core.members.quorum() <= 2
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::consensus::message::{AppendResponse, Body};
    use crate::consensus::{Envelope, Index, Members, Message, Options, Storage};

    #[derive(Clone, Debug, PartialEq, Eq, Hash)]
    struct Put;

    impl Command for Put {
        fn size_bound(&self) -> usize {
            1
        }

        fn check(&self, _: Index, _: &Members) -> Result<(), String> {
            Ok(())
        }
    }

    const LEADER: Id = Id(1);
    const FOLLOWER: Id = Id(2);

    /// A leader and its only follower, with disks.
    struct Pair {
        leader: Consensus<Put>,
        follower: Consensus<Put>,
        now: Time,
    }

    impl Pair {
        /// The leader has committed an entry, and its lease has ended.
        fn new() -> Pair {
            let options = Options { storage: Storage::Stable, ..Options::default() };
            let new = |id, peer| Consensus::new(id, &[peer], options.clone(), 1, Time::ZERO);
            let now = Time::ZERO + Duration::from_secs(2);
            let mut pair = Pair { leader: new(LEADER, FOLLOWER), follower: new(FOLLOWER, LEADER), now };
            pair.leader.rely_on_links();
            pair.follower.rely_on_links();
            for _ in 0..10 {
                pair.sync();
                pair.exchange();
            }
            assert_eq!(pair.leader.log().commit_index(), Index(1));
            pair.now = now + Duration::from_millis(500);
            pair.exchange();
            pair
        }

        fn sync(&mut self) {
            for replica in [&mut self.leader, &mut self.follower] {
                while let Some(write) = replica.take_write() {
                    replica.on_durable(self.now, write.number);
                }
            }
        }

        /// Lets a microsecond pass. Returns the follower's responses to what the leader sends then.
        fn ask(&mut self) -> Vec<Envelope<Put>> {
            self.now = self.now + Duration::from_micros(1);
            self.leader.advance(self.now);
            self.leader.flush(self.now);
            for sent in self.leader.drain_outbox() {
                self.follower.receive(self.now, LEADER, sent.message);
            }
            self.follower.drain_outbox().collect()
        }

        fn answer(&mut self, responses: Vec<Envelope<Put>>) {
            responses.into_iter().for_each(|it| _ = self.leader.receive(self.now, FOLLOWER, it.message));
        }

        fn exchange(&mut self) {
            let responses = self.ask();
            self.answer(responses);
        }

        fn read(&mut self) -> Time {
            self.leader.request_round(self.now);
            self.now
        }
    }

    #[test]
    fn one_exchange_confirms_a_read_while_a_write_is_syncing_and_gives_no_lease() {
        let mut pair = Pair::new();
        let read = pair.read();
        pair.leader.propose(Put).expect("it leads");
        assert!(!pair.leader.has_confirmed(read));
        pair.exchange();
        assert!(pair.leader.has_confirmed(read));
        assert_eq!((pair.leader.log().commit_index(), pair.leader.lease_left()), (Index(1), None));
        assert_eq!(pair.ask(), [], "the round is over");
    }

    #[test]
    fn only_a_request_of_the_known_incarnation_of_another_voter_needs_no_round() {
        let [own, known] = [Pair::new().leader, Pair::new().follower].map(|it| it.incarnation());
        for (asker, incarnation, needs_round) in [
            (FOLLOWER, Some(known), false),
            (FOLLOWER, Some(Incarnation(known.0 ^ 1)), true),
            (FOLLOWER, None, true),
            (LEADER, Some(own), true),
            (Id(3), Some(known), true),
        ] {
            let mut pair = Pair::new();
            let request = ReadIndexRequest { asker, incarnation, arrived_at: pair.now };
            assert_eq!(pair.leader.confirm_request(request), !needs_round, "{request:?}");
            let responses = pair.ask();
            assert_eq!(responses.len(), usize::from(needs_round), "{request:?}");
            pair.answer(responses);
            assert!(pair.leader.confirm_request(request) && !pair.follower.confirm_request(request));
            assert_eq!(pair.leader.has_confirmed(request.arrived_at), needs_round, "only a round confirms other reads");
        }
    }

    #[test]
    fn an_answer_to_an_append_of_the_same_instant_does_not_count() {
        let mut pair = Pair::new();
        let first = pair.read();
        let responses = pair.ask();
        let second = pair.read();
        pair.answer(responses);
        assert_eq!([first, second].map(|read| pair.leader.has_confirmed(read)), [true, false]);
        pair.leader.flush(pair.now);
        assert_eq!(pair.leader.deadline(), pair.now + Duration::from_nanos(1));
        pair.exchange();
        assert!(pair.leader.has_confirmed(second));
    }

    #[test]
    fn keep_alives_and_responses_without_receipts_do_not_count() {
        let mut pair = Pair::new();
        let read = pair.read();
        let lost = pair.ask().remove(0).message;
        let mut responses = Vec::new();
        pair.follower.keep_alives(|it| responses.push(it));
        let body = Body::AppendResponse(AppendResponse { receipts: Vec::new(), commit: Index(1), sent_at: pair.now });
        responses.push(Envelope { to: LEADER, message: Message { body, ..lost } });
        pair.answer(responses);
        assert!(!pair.leader.has_confirmed(read));
        pair.now = pair.now + pair.leader.options().timing.heartbeat_interval;
        pair.exchange();
        assert!(pair.leader.has_confirmed(read), "a heartbeat repeats the round");
    }

    #[test]
    fn rounds_do_not_pile_up_at_a_silent_follower_or_behind_a_sync() {
        let mut pair = Pair::new();
        pair.leader.propose(Put).expect("it leads");
        for _ in 0..1_000 {
            pair.read();
            pair.exchange();
        }
        pair.sync();
        assert_eq!(pair.follower.drain_outbox().count(), 1);
        let mut unanswered = 0;
        for _ in 0..1_000 {
            pair.read();
            unanswered += pair.ask().len();
        }
        assert_eq!(unanswered, 16);
    }

    /// Lets the leader and its `followers` exchange messages at `now`. Only those that are `awake` get theirs. Returns the
    /// receivers of the leader's messages.
    fn exchange(leader: &mut Consensus<Put>, followers: &mut [Consensus<Put>], awake: &[Id], now: Time) -> Vec<Id> {
        leader.advance(now);
        leader.flush(now);
        let sent = Vec::from_iter(leader.drain_outbox());
        for sent in sent.iter().filter(|it| awake.contains(&it.to)) {
            let follower = followers.iter_mut().find(|it| it.members().own_id() == sent.to).expect("a follower");
            follower.receive(now, LEADER, sent.message.clone());
            follower.drain_outbox().for_each(|it| _ = leader.receive(now, sent.to, it.message));
        }
        sent.iter().map(|it| it.to).collect()
    }

    #[test]
    fn frequent_rounds_go_to_a_quorum_and_to_another_voter_within_a_millisecond_of_a_stall() {
        let (all, step) = ([1, 2, 3].map(Id), Duration::from_micros(100));
        let [mut leader, mut followers @ ..] = all.map(|id| {
            let peers = Vec::from_iter(all.into_iter().filter(|it| *it != id));
            let mut replica = Consensus::new(id, &peers, Options::default(), id.0.into(), Time::ZERO);
            replica.rely_on_links();
            replica
        });
        let mut now = Time::ZERO + Duration::from_secs(2);
        (0..10).for_each(|_| _ = exchange(&mut leader, &mut followers, &all, now));
        let mut receivers = Vec::new();
        for _ in 0..100 {
            leader.request_round(now);
            receivers.extend(exchange(&mut leader, &mut followers, &all, now + step));
            assert!(leader.has_confirmed(now));
            now = now + step;
        }
        assert_eq!(receivers.len(), 100 + 10);

        let (read, quickest) = (now, receivers[receivers.len() - 1]);
        let awake = Vec::from_iter(all.into_iter().filter(|it| *it != quickest));
        leader.request_round(read);
        while !leader.has_confirmed(read) {
            now = leader.deadline();
            assert!(now <= read + Duration::from_millis(1));
            exchange(&mut leader, &mut followers, &awake, now);
        }
        leader.request_round(now);
        assert_eq!(exchange(&mut leader, &mut followers, &awake, now + step).len(), 1);
        assert!(leader.has_confirmed(now), "the other voter is now the quickest");
    }

    #[test]
    fn new_entries_are_answered_like_a_round_once_a_sync_has_taken_a_heartbeat_interval() {
        for has_reliable_links in [true, false] {
            let mut pair = Pair::new();
            pair.follower.core.has_reliable_links = has_reliable_links;
            let due = pair.now + Options::default().timing.heartbeat_interval;
            for (now, is_due) in [(pair.now, false), (due - Duration::from_micros(1), false), (due, true)] {
                pair.now = now;
                pair.leader.propose(Put).expect("it leads");
                let responses = pair.ask();
                assert_eq!(responses.len(), usize::from(is_due && has_reliable_links), "{now:?}");
            }
        }
    }
}
