//! Support for a caller whose links deliver messages in order, and lose them only when a connection breaks, as TCP does.
//!
//! On such a link a late response means a slow link, and sending entries again would make it slower. So the leader
//! sends each entry once, as far as a window allows, and its heartbeats and probes are empty. A heartbeat names the
//! last entry sent. If the follower refuses it, something was lost, and only then does the leader go back.
//!
//! Such a replica also asks for pre-votes before the first election, and as a newcomer it need not reach the leader's
//! latest commit index (`Core::admit_if_caught_up`).
//!
//! Safety and progress do not depend on the links being reliable. Loss merely costs a round trip more.

use crate::consensus::entry::Command;
use crate::consensus::node::Consensus;
use crate::consensus::role::Role;
use crate::id::Id;

impl<C: Command> Consensus<C> {
    /// Makes this replica send entries only once. Do not combine this with [`routes`](crate::routes).
    pub fn rely_on_links(&mut self) {
        self.core.has_reliable_links = true;
    }

    /// Tells the replica that a new connection to `peer` has opened, so that earlier messages may have been lost. At
    /// the next [`flush`](Self::flush), a leader asks the peer what it has.
    pub fn note_link_opened(&mut self, peer: Id) {
        if let Role::Leader(leader) = &mut self.role {
            leader.replicator.probe_again(peer);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;
    use std::time::Duration;

    use super::*;
    use crate::consensus::message::{Append, Body, Message};
    use crate::consensus::{Entry, Incarnation, Index, Members, Options, Payload, Term, Time};

    /// Five of these fit into an append.
    #[derive(Clone, Debug, PartialEq, Eq, Hash)]
    struct Item;

    impl Command for Item {
        fn size_bound(&self) -> usize {
            11_000
        }

        fn check(&self, _: Index, _: &Members) -> Result<(), String> {
            Ok(())
        }
    }

    const LEADER: Id = Id(1);
    const FOLLOWER: Id = Id(2);

    /// A leader and its only follower, with a queue of messages towards the follower.
    struct Pair {
        leader: Consensus<Item>,
        follower: Consensus<Item>,
        queue: VecDeque<Message<Item>>,
        now: Time,
    }

    fn entries(message: &Message<Item>) -> usize {
        match &message.body {
            Body::Append(append) => append.entries.len(),
            _ => 0,
        }
    }

    impl Pair {
        /// The leader has `count` entries to send.
        fn new(count: usize) -> Pair {
            let new = |id, peer| Consensus::new(id, &[peer], Options::default(), 1, Time::ZERO);
            let mut pair = Pair {
                leader: new(LEADER, FOLLOWER),
                follower: new(FOLLOWER, LEADER),
                queue: VecDeque::new(),
                now: Time::ZERO + Duration::from_secs(2),
            };
            pair.leader.rely_on_links();
            pair.deliver(20, Duration::ZERO);
            for _ in 0..count {
                pair.leader.propose(Item).expect("it leads");
            }
            pair
        }

        fn leader_turn(&mut self, after: Duration) {
            self.now = self.now + after;
            self.leader.advance(self.now);
            self.leader.flush(self.now);
            let sent = self.leader.drain_outbox();
            self.queue.extend(sent.map(|it| it.message));
        }

        /// Delivers one message in each of `turns` turns. Returns the number of entries in them.
        fn deliver(&mut self, turns: usize, each: Duration) -> usize {
            let mut count = 0;
            for _ in 0..turns {
                self.leader_turn(each);
                if let Some(message) = self.queue.pop_front() {
                    count += entries(&message);
                    self.follower.receive(self.now, LEADER, message);
                }
                for sent in self.follower.drain_outbox() {
                    self.leader.receive(self.now, FOLLOWER, sent.message);
                }
            }
            count
        }

        fn has_committed_all(&self) -> bool {
            self.leader.log().commit_index() == self.leader.log().last_index()
        }
    }

    #[test]
    fn a_slow_link_carries_each_entry_once_and_queues_few() {
        let mut pair = Pair::new(100);
        for _ in 0..20 {
            pair.leader_turn(Duration::from_secs(1));
        }
        assert_eq!(pair.queue.iter().map(entries).sum::<usize>(), 15);
        assert_eq!(pair.deliver(200, Duration::from_millis(500)), 100);
        assert!(pair.has_committed_all());
    }

    #[test]
    fn after_a_reset_only_what_was_lost_is_sent_again_and_at_once() {
        let mut pair = Pair::new(100);
        let before = pair.deliver(4, Duration::from_micros(1));
        pair.queue.clear();
        pair.leader.note_link_opened(FOLLOWER);
        assert_eq!(before + pair.deliver(50, Duration::from_micros(1)), 100);
        assert!(pair.has_committed_all());
    }

    #[test]
    fn a_heartbeat_finds_a_loss_that_nobody_has_reported() {
        let mut pair = Pair::new(3);
        pair.leader_turn(Duration::ZERO);
        pair.queue.clear();
        assert_eq!(pair.deliver(20, Duration::from_millis(500)), 3);
        assert!(pair.has_committed_all());
    }

    /// Whether a replica that started empty may vote after these appends of term 2. Each has the terms of its entries,
    /// and the leader's commit index.
    fn votes_after(appends: &[(&[u64], u64)]) -> bool {
        let mut new = Consensus::<Item>::new(FOLLOWER, &[LEADER], Options::default(), 1, Time::ZERO);
        new.rely_on_links();
        for (terms, commit) in appends {
            let entry = |term: &u64| Entry { term: Term(*term), payload: Payload::Noop };
            let body = Body::Append(Append {
                previous: new.log().last(),
                entries: terms.iter().map(entry).collect(),
                commit: Index(*commit),
                response_wanted: true,
                deferred: false,
                in_doubt: false,
                route: Vec::new(),
                receipts: Vec::new(),
                sent_at: Time::ZERO,
            });
            let message = Message { term: Term(2), leader: LEADER, incarnation: Incarnation(1), body };
            new.receive(Time::ZERO, LEADER, message);
        }
        !new.core.is_newcomer
    }

    #[test]
    fn a_newcomer_votes_once_it_has_what_was_committed_before_it_started() {
        assert!(votes_after(&[(&[1], 3), (&[2, 2], 9)]));
        assert!(!votes_after(&[(&[1], 3), (&[2], 9)]));
        // A new leader's commit index may be behind that of its predecessor.
        assert!(!votes_after(&[(&[1], 2), (&[1, 1], 9)]));
    }
}
