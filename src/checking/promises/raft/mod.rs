//! Checks Raft's safety properties (Figure 3 of the paper), lease safety and durability. The checks work for any
//! replicated state machine.
//!
//! | file | content |
//! | --- | --- |
//! | `mod.rs` | votes, leaders, commits and leases |
//! | `broken` | the violation of a guarantee |
//! | `configurations` | changes of members, and quorums |
//! | `logs` | fast comparison of logs |
//! | `lives` | restarts of replicas |
//! | `disks` | stable storage |

mod broken;
mod configurations;
mod disks;
mod lives;
mod logs;

use std::collections::BTreeMap;
use std::hash::{Hash, Hasher};
use std::time::Duration;

use crate::consensus::{Body, Command, Consensus, Entry, Index, LogId, Message, RoleName, Term, Time};
use crate::id::Id;

pub(super) use broken::broken;
pub use broken::{Broken, CheckResult};
use disks::Disks;
use logs::{Entries, Mirror, PrefixId};

/// A replica's state after a step, that is, after it has handled its inputs and timers.
#[derive(Debug)]
pub struct Step<'a, C> {
    /// The time of the step on a clock that is common to all replicas.
    pub time: Duration,
    /// The replica's Raft state after the step.
    pub consensus: &'a Consensus<C>,
    /// The last index that the replica has applied.
    pub applied: Index,
    /// When the replica's lease expires, in the simulation's global time; `None` without a lease.
    pub lease_end: Option<Duration>,
}

/// The state of a replica as of its last step.
#[derive(Clone, Debug, Default)]
struct ReplicaState {
    mirror: Mirror,
    term: Term,
    vote: Option<Id>,
    base: Index,
    commit: Index,
    applied: Index,
    /// The replica's term and last log index; `None` unless it is the leader.
    leading: Option<(Term, Index)>,
    /// When the replica's lease expires, in the simulation's global time.
    lease_end: Option<Duration>,
    /// Whether the replica has ever restarted without its stored state.
    has_lost_state: bool,
    /// The times of the replica's last two steps, on its own clock.
    step_times: [Time; 2],
}

/// The state of all checks during a run.
#[derive(Clone, Debug)]
pub struct RaftChecker<C> {
    replicas: Vec<ReplicaState>,
    leaders: BTreeMap<Term, Id>,
    entries: Entries<C>,
    /// The cluster's committed log. An entry is added as soon as any replica commits it.
    committed: Vec<(Term, PrefixId)>,
    /// The indices of the committed configurations.
    configuration_indices: Vec<Index>,
    /// The latest term in which an entry was committed.
    last_commit_term: Term,
    disks: Disks<C>,
    /// The number of log compactions, summed over all replicas. Installing a snapshot or restarting from one counts
    /// too.
    compactions: u64,
    installs: u64,
    /// A function that labels a command in error messages.
    name: fn(&C) -> Option<String>,
}

impl<C: Command> RaftChecker<C> {
    /// Creates the checker for a new cluster of replicas without disks. Their IDs must count up from `0000`.
    ///
    /// # Panics
    ///
    /// If there are more than 64 replicas.
    pub fn new(replicas: usize) -> RaftChecker<C> {
        assert!(replicas <= 64, "no cluster has {replicas} replicas");
        RaftChecker {
            replicas: vec![ReplicaState::default(); replicas],
            leaders: BTreeMap::new(),
            entries: Entries::default(),
            committed: Vec::new(),
            configuration_indices: Vec::new(),
            last_commit_term: Term(0),
            disks: Disks::none(),
            compactions: 0,
            installs: 0,
            name: |_| None,
        }
    }

    /// Sets how commands are labelled in error messages.
    pub(crate) fn with_names(self, name: fn(&C) -> Option<String>) -> RaftChecker<C> {
        RaftChecker { name, ..self }
    }

    /// The highest index that any replica has committed.
    pub fn committed(&self) -> Index {
        Index(self.committed.len() as u64)
    }

    /// The committed entry at an index.
    pub(crate) fn committed_entry(&self, index: Index) -> Option<&Entry<C>> {
        let position = index.0.checked_sub(1)?;
        let &(_, chain) = self.committed.get(position as usize)?;
        self.entries.find(index, chain)
    }

    /// The latest term in which an entry was committed.
    pub(super) fn last_commit_term(&self) -> Term {
        self.last_commit_term
    }

    /// Returns `(term, commit index)` as of a replica's last step. The term is `Some` only for a leader.
    pub(super) fn last_seen(&self, id: Id) -> (Option<Term>, Index) {
        let known = &self.replicas[usize::from(id.0)];
        (known.leading.map(|(term, _)| term), known.commit)
    }

    /// Returns (log compactions, installed snapshots), each summed over all replicas.
    pub fn snapshot_counts(&self) -> (u64, u64) {
        (self.compactions, self.installs)
    }

    /// Checks all guarantees after a step, except for those about messages; see
    /// [`check_message`](Self::check_message).
    ///
    /// # Errors
    ///
    /// The first violation found.
    pub fn check(&mut self, step: &Step<'_, C>) -> CheckResult {
        let replica = step.consensus;
        let known = self.known(replica);
        known.lease_end = step.lease_end;
        known.step_times = [known.step_times[1], replica.now()];
        let committing = self.last_commit_term;
        self.check_vote(replica)?;
        self.disks.check_hard_state(replica)?;
        self.follow_log(replica)?;
        configurations::check_members(replica)?;
        self.check_leader(replica)?;
        self.check_commit(replica, step.applied)?;
        // Check that no leader commits while an earlier leader's lease is valid. A new violation is possible only if
        // this replica holds a lease, or has just made the first commit of a term.
        if replica.lease_left().is_some() || self.last_commit_term > committing {
            self.check_leases(step.time)?;
        }
        Ok(())
    }

    /// Checks a message that a replica has sent in a step. Call it after [`check`](Self::check) for that step.
    ///
    /// # Errors
    ///
    /// If the message claims something that is not true.
    pub fn check_message(&mut self, sender: &Consensus<C>, to: Id, message: &Message<C>) -> CheckResult {
        let [before, _] = self.known(sender).step_times;
        check_leader_stickiness(sender, before, to, message)?;
        self.disks.check_claims(sender, to, message)
    }

    fn known(&mut self, replica: &Consensus<C>) -> &mut ReplicaState {
        &mut self.replicas[usize::from(replica.members().own_id().0)]
    }

    /// Checks that a replica votes at most once in a term, and that its term never decreases.
    fn check_vote(&mut self, replica: &Consensus<C>) -> CheckResult {
        let (id, term, vote) = (replica.members().own_id(), replica.term(), replica.voted_for());
        let known = self.known(replica);
        let (before, voted) = (known.term, known.vote);
        (known.term, known.vote) = (term, vote);
        if term < before {
            return broken("terms rise", format!("{id} went from term {before} back to {term}"));
        }
        match voted {
            Some(other) if term == before && vote != voted => {
                broken("one vote a term", format!("{id} has voted for {other} in term {term}, and then for {vote:?}"))
            }
            _ => Ok(()),
        }
    }

    /// Updates the checker's copy of a replica's log. Also checks Raft's log matching property: if two logs have an
    /// entry with the same index and term, they are identical up to that entry.
    fn follow_log(&mut self, replica: &Consensus<C>) -> CheckResult {
        let base = replica.log().base().index;
        let known = &mut self.replicas[usize::from(replica.members().own_id().0)];
        self.compactions += u64::from(std::mem::replace(&mut known.base, base) < base);
        if !known.mirror.holds_base(replica.log()) {
            self.check_installed(replica)?;
        }
        let known = &mut self.replicas[usize::from(replica.members().own_id().0)];
        let followed = known.mirror.update(replica.log(), &mut self.entries);
        followed.or_else(|id| {
            let what = format!("{}'s log differs from another's at or before {id}", replica.members().own_id());
            broken("log matching", what)
        })
    }

    /// Checks that a snapshot that a replica has installed ends at a committed entry.
    fn check_installed(&mut self, replica: &Consensus<C>) -> CheckResult {
        let (id, base) = (replica.members().own_id(), replica.log().base());
        let covered = self.committed.get(..base.index.0 as usize);
        let Some(covered) = covered.filter(|it| it.last().map(|last| last.0) == Some(base.term)) else {
            return broken(
                "a snapshot covers what is committed",
                format!("{id} has installed a snapshot through {base}, which is not committed"),
            );
        };
        self.replicas[usize::from(id.0)].mirror.install(covered);
        self.installs += 1;
        Ok(())
    }

    fn check_leader(&mut self, replica: &Consensus<C>) -> CheckResult {
        let (id, term) = (replica.members().own_id(), replica.term());
        if replica.role() != RoleName::Leader {
            self.known(replica).leading = None;
            return Ok(());
        }
        self.check_receipts(replica)?;
        let known = self.known(replica);
        let length = known.mirror.last();
        let before = known.leading.replace((term, length));
        if let Some((_, shorter)) = before.filter(|&(led, longer)| led == term && length < longer) {
            return broken(
                "leader append-only",
                format!("leader {id} of term {term} had entries through {shorter}, now {length}"),
            );
        }
        if before.is_some_and(|(led, _)| led == term) {
            return Ok(());
        }
        let other = *self.leaders.entry(term).or_insert(id);
        if other != id {
            return broken("election safety", format!("{other} and {id} both lead term {term}"));
        }
        let committed = self.committed.last().copied();
        let through = Index(self.committed.len() as u64);
        let lacking = committed.is_some() && self.known(replica).mirror.at(through) != committed;
        if lacking && term > self.last_commit_term {
            return broken(
                "leader completeness",
                format!("leader {id} of term {term} lacks what is committed through index {through}"),
            );
        }
        Ok(())
    }

    /// Checks that each follower's log really matches the leader's up to `matchIndex`.
    ///
    /// Skips followers that have lost their stored state or moved to a later term, because their logs may have changed.
    fn check_receipts(&self, leader: &Consensus<C>) -> CheckResult {
        let own = &self.replicas[usize::from(leader.members().own_id().0)].mirror;
        for (peer, matched) in leader.match_indices() {
            let follower = &self.replicas[usize::from(peer.0)];
            let is_wrong = match follower.term.cmp(&leader.term()) {
                std::cmp::Ordering::Less => true,
                std::cmp::Ordering::Equal => follower.mirror.at(matched) != own.at(matched),
                std::cmp::Ordering::Greater => false,
            };
            if is_wrong && matched > Index::ZERO && !follower.has_lost_state {
                let id = leader.members().own_id();
                return broken(
                    "receipts are true",
                    format!("{id} believes that {peer} holds its log through {matched}, but it does not"),
                );
            }
        }
        Ok(())
    }

    /// Checks state machine safety: all replicas commit the same entries. In addition, the commit index never
    /// decreases, and only committed entries are applied.
    fn check_commit(&mut self, replica: &Consensus<C>, applied: Index) -> CheckResult {
        let (id, commit) = (replica.members().own_id(), replica.log().commit_index());
        let known = &mut self.replicas[usize::from(id.0)];
        if commit < known.commit || applied < known.applied || applied > commit {
            return broken(
                "commit index monotonic",
                format!(
                    "{id} had committed {} and applied {}, and now {commit} and {applied}",
                    known.commit, known.applied
                ),
            );
        }
        known.applied = applied;
        if commit == known.commit {
            return Ok(());
        }
        known.commit = commit;
        let own = known.mirror.at(commit).expect("committed entries are in the log");
        let through = Index(self.committed.len() as u64);
        // The entries that this replica commits must match those that any replica committed before. Compare the two
        // sequences up to the end of the shorter one.
        let both = commit.min(through);
        let expected = match both {
            Index::ZERO => None,
            _ => self.committed.get(both.0 as usize - 1).copied(),
        };
        if expected != known.mirror.at(both) {
            let term = |it: Option<(Term, PrefixId)>| it.map_or(Term(0), |(term, _)| term);
            return broken(
                "state machine safety",
                format!(
                    "{id} commits through {commit} with an entry of term {} at {both}, where one of term {} \
                     was committed, or they differ before",
                    term(known.mirror.at(both)),
                    term(expected)
                ),
            );
        }
        let at = LogId { term: own.0, index: commit };
        for index in (through.next().0..=commit.0).map(Index) {
            let entry = known.mirror.at(index).expect("committed entries are in the log");
            self.committed.push(entry);
        }
        // The lease check needs the latest term with a committed entry. Update it for followers too, because the last
        // follower on a route commits an entry before the leader does.
        self.last_commit_term = self.last_commit_term.max(own.0);
        if commit > through {
            self.check_quorum(replica, at)?;
        }
        self.check_configurations(replica, through)
    }

    /// Checks lease safety: while a replica's lease is valid by its own clock, no leader of a later term may commit.
    ///
    /// The rule applies even if the lease holder is paused or has crashed, because the other replicas cannot know that.
    fn check_leases(&self, time: Duration) -> CheckResult {
        for (number, known) in self.replicas.iter().enumerate() {
            if let (Some((led, _)), Some(end)) = (known.leading, known.lease_end)
                && led < self.last_commit_term
                && time < end
            {
                let left = (end - time).as_secs_f64() * 1e3;
                let id = Id(number as u16);
                return broken(
                    "lease",
                    format!(
                        "{id} has a lease of term {led} for another {left:.3} ms, but {}",
                        self.describe_last_commit()
                    ),
                );
            }
        }
        Ok(())
    }

    /// Describes the latest commit for an error report: which leader committed, and what.
    pub(super) fn describe_last_commit(&self) -> String {
        let (term, through) = (self.last_commit_term, self.committed());
        let leader = match self.leaders.get(&term) {
            Some(leader) => format!("{leader}, the leader of term {term},"),
            None => format!("a leader of term {term}"),
        };
        let command = self.committed_entry(through).and_then(|entry| entry.command());
        match command.and_then(self.name) {
            Some(name) => format!("{leader} has committed {name} at index {through}"),
            None => format!("{leader} has committed through index {through}"),
        }
    }

    /// Hashes this state, so that the model checker can recognise states that it has already visited.
    pub fn fingerprint(&self, hasher: &mut impl Hasher) {
        let RaftChecker {
            // Not hashed: this is a copy of the replicas' state, which the model checker already hashes.
            replicas: _,
            leaders,
            // Not hashed: this has all entries ever seen, even overwritten ones. Those could only expose a leader that
            // writes two different entries at one index, and another check already ensures that leaders only append.
            entries: _,
            committed,
            // Not hashed: this can be derived from `committed`.
            configuration_indices: _,
            last_commit_term,
            disks,
            // The values of these fields do not affect later checks.
            compactions: _,
            installs: _,
            name: _,
        } = self;
        disks.fingerprint(hasher);
        (leaders, last_commit_term, committed.len()).hash(hasher);
        // Hashing the terms is enough, because an entry's index and term determine its content.
        for (term, _) in committed {
            term.hash(hasher);
        }
    }
}

/// Checks that a replica does not grant a pre-vote shortly after hearing from a leader, which could help to depose a
/// working leader. `sender` is the voter, which sends `message` to `candidate`. `before` is the time of its previous
/// step.
fn check_leader_stickiness<C: Command>(
    sender: &Consensus<C>,
    before: Time,
    candidate: Id,
    message: &Message<C>,
) -> CheckResult {
    let heard_ago = sender.leader_heard_ago();
    let limit = sender.options().timing.suspected_stickiness;
    // Ignore a message from the leader that arrived in this same step: the replica may have granted the pre-vote before
    // reading that message.
    let was_heard_before = |ago: Duration| !ago.is_zero() && sender.now() <= before + ago;
    let is_loyal = heard_ago.is_some_and(|ago| ago < limit && was_heard_before(ago));
    match &message.body {
        Body::PreVoteResponse(response) if response.granted && is_loyal => broken(
            "no pre-vote against a leader that is heard",
            format!(
                "{} grants {candidate} a pre-vote, though it heard from the leader {heard_ago:?} ago",
                sender.members().own_id()
            ),
        ),
        _ => Ok(()),
    }
}
