//! Adds a read without a lease to the searches of `members.rs`, with answers and keep-alives that arrive late.

use std::hash::{Hash, Hasher};

use leasekv::consensus::{Body, Consensus, Envelope, Term, Time};
use leasekv::id::Id;

use super::{Budget, Cluster, Put, Scene, check};
use crate::model::assert_on_page;

pub(super) const READ_IS_FRESH: &str = "a confirmed read sees all that was committed before it";
pub(super) const READ_IS_CONFIRMED: &str = "a read is confirmed";

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Step {
    /// A read arrives at a leader.
    Read(Id),
    /// A leader sends a round to one follower, whose answer is delayed.
    DelayAnswer { leader: Id, to: Id },
    /// A follower sends a keep-alive, which is delayed.
    DelayKeepAlive(Id),
    /// The delayed messages arrive.
    Arrive,
}

#[derive(Clone, Debug)]
struct Read {
    leader: Id,
    term: Term,
    arrived_at: Time,
    /// The number of entries that were committed then.
    committed: usize,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Reads {
    read: Option<Read>,
    /// The delayed messages with their senders.
    delayed: Vec<(Id, Envelope<Put>)>,
    /// The replicas whose receipts have reached the read's leader since its arrival, and whether they echo a later time.
    heard: Vec<(Id, bool)>,
    /// The senders of the keep-alives that have arrived, with their terms.
    kept_alive: Vec<(Id, Term)>,
}

impl Reads {
    fn echoes_later(&self, sent: &Envelope<Put>) -> bool {
        let (Body::AppendResponse(response), Some(read)) = (&sent.message.body, &self.read) else {
            return false;
        };
        response.sent_at > read.arrived_at && !response.is_keep_alive()
    }

    pub(super) fn note_delivered(&mut self, from: Id, sent: &Envelope<Put>) {
        let Body::AppendResponse(response) = &sent.message.body else {
            return;
        };
        if response.is_keep_alive() {
            self.kept_alive.push((from, sent.message.term));
        } else if self.read.as_ref().is_some_and(|it| (it.leader, it.term) == (sent.to, sent.message.term)) {
            self.heard.push((from, self.echoes_later(sent)));
            self.heard.sort_unstable();
            self.heard.dedup();
        }
    }

    /// Hashes times only by their order to the read's arrival.
    pub(super) fn fingerprint(&self, hasher: &mut impl Hasher) {
        (self.read.as_ref().map(|it| (it.leader, it.term, it.committed)), &self.heard, &self.kept_alive).hash(hasher);
        for (from, sent) in &self.delayed {
            (from, sent.to, sent.message.term, self.echoes_later(sent)).hash(hasher);
            if let Body::AppendResponse(response) = &sent.message.body {
                (&response.receipts, response.is_keep_alive()).hash(hasher);
            }
        }
    }
}

impl Cluster {
    pub(super) fn read_steps(&self) -> Vec<Step> {
        let mut steps = Vec::from_iter((!self.reads.delayed.is_empty()).then_some(Step::Arrive));
        for replica in self.all() {
            let id = replica.members().own_id();
            if self.budget.reads > 0 && replica.is_leader() {
                steps.push(Step::Read(id));
            }
            if self.budget.delays > 0 {
                steps.extend(replica.match_indices().map(|(to, _)| Step::DelayAnswer { leader: id, to }));
                steps.extend((!replica.is_leader()).then_some(Step::DelayKeepAlive(id)));
            }
        }
        steps
    }

    pub(super) fn apply_read_step(&mut self, step: Step) {
        let now = self.now;
        match step {
            Step::Read(leader) => {
                self.budget.reads -= 1;
                let committed = self.committed.len();
                let consensus = &mut self.replica(leader).consensus;
                consensus.request_round(now);
                self.reads.read = Some(Read { leader, term: consensus.term(), arrived_at: now, committed });
            }
            Step::DelayAnswer { leader, to } => {
                self.budget.delays -= 1;
                self.replica(leader).consensus.request_round(now);
                let lost = self.exchange(leader, |it| it.to == to);
                self.reads.delayed.extend(lost.into_iter().filter(|(from, _)| *from == to));
            }
            Step::DelayKeepAlive(id) => {
                self.budget.delays -= 1;
                self.replicas[usize::from(id.0)].consensus.keep_alives(|it| self.reads.delayed.push((id, it)));
            }
            Step::Arrive => {
                self.now = now + super::TICK;
                for (from, sent) in std::mem::take(&mut self.reads.delayed) {
                    let to = sent.to;
                    self.deliver(from, sent);
                    self.output(to);
                }
            }
        }
    }

    /// The read with its leader, if that has confirmed it.
    fn confirmed_read(&self) -> Option<(&Read, &Consensus<Put>)> {
        let read = self.reads.read.as_ref()?;
        let leader = &self.replicas[usize::from(read.leader.0)].consensus;
        leader.has_confirmed(read.arrived_at).then_some((read, leader))
    }

    pub(super) fn has_confirmed_read(&self) -> bool {
        self.confirmed_read().is_some()
    }

    pub(super) fn is_read_fresh(&self) -> bool {
        self.confirmed_read().is_none_or(|(read, leader)| leader.log().commit_index().0 >= read.committed as u64)
    }
}

const LATE: Budget =
    Budget { campaigns: 1, crashes: 0, puts: 0, lost_receipts: 0, waits: 0, reads: 1, delays: 1, requests: 0 };

#[test]
fn rounds_are_safe() {
    assert_on_page("rounds", &format!("| {} |", check(Scene::Fixed, LATE)));
}

#[test]
#[ignore = "slow"]
fn rounds_are_safe_while_members_change() {
    assert_on_page("rounds and changes", &format!("| {} |", check(Scene::RemoveFirst, LATE)));
}
