//! An invariant checker for a whole cluster. It runs each time a replica takes a step.
//!
//! The simulator, the randomized tests and the model checker all use it. It only reads the replicas' state, so it never
//! influences a run. Most checks are incremental: they look only at what the step changed.
//!
//! | file | content |
//! | --- | --- |
//! | [`raft`] | guarantees of any cluster, whatever it replicates: votes, leaders, commits, leases, stable storage |
//! | `mod.rs` | the checker for the get/put store, which combines the checks of the other files |
//! | `answers` | answers to clients |
//! | `snapshots` | the content of installed snapshots |

mod answers;
pub mod raft;
mod snapshots;

use std::hash::Hasher;
use std::time::Duration;

use crate::consensus::snapshot::Snapshot;
use crate::consensus::{Index, Restored, RoleName, Term, Write};
use crate::id::Id;
use crate::kv::{Command, Outcome};
use crate::replica::{Output, View};

use answers::Answers;
pub use raft::Broken;
use raft::{CheckResult, RaftChecker, broken};

/// The result of one step, in which a replica processes its inputs and produces outputs.
#[derive(Clone, Copy, Debug)]
pub struct Step<'a> {
    /// When the step happened, in simulation time.
    pub time: Duration,
    /// The replica's state after the step.
    pub view: View<'a>,
    /// When the replica's lease expires, in simulation time rather than by its own clock; `None` without a lease.
    pub lease_end: Option<Duration>,
    pub outputs: &'a [Output],
}

/// The facts needed to check whether a replica was allowed to answer a get during a step.
#[derive(Clone, Copy, Debug)]
struct Before {
    /// The replica's term before the step, if it was the leader then.
    leader_term: Option<Term>,
    commit: Index,
    time: Duration,
    /// The end of the lease that the replica holds after the step, in simulation time; `None` without a lease.
    lease_end: Option<Duration>,
}

/// The state of all checks during a run.
#[derive(Clone, Debug)]
pub struct Promises {
    raft: RaftChecker<Command>,
    answers: Answers,
    /// For each replica, the highest index that it has ever applied, across restarts. It shows which puts a replica
    /// skips by installing a snapshot. An answerer answers a put when applying it, so skipped puts may go unanswered.
    answered: Vec<Index>,
    /// For each replica, the gets that still waited after its last commit as the leader. That commit proved that it
    /// led after they arrived.
    confirmed_gets: Vec<Vec<String>>,
}

impl Promises {
    /// Creates an invariant checker for a new cluster with the replica IDs `0..replicas`.
    ///
    /// # Panics
    ///
    /// If there are more than 64 replicas.
    pub fn new(replicas: usize) -> Promises {
        Promises::of(RaftChecker::new(replicas), replicas)
    }

    /// Creates an invariant checker for a new cluster whose replicas have disks. The disks start empty.
    ///
    /// # Panics
    ///
    /// If there are more than 64 replicas.
    pub fn with_disks(replicas: usize) -> Promises {
        Promises::of(RaftChecker::with_disks(replicas), replicas)
    }

    fn of(raft: RaftChecker<Command>, replicas: usize) -> Promises {
        Promises {
            raft: raft.with_names(|command| match command {
                Command::Put(put) => Some(format!("{}'s put {}", put.client, put.mid)),
                _ => None,
            }),
            answers: Answers::default(),
            answered: vec![Index::ZERO; replicas],
            confirmed_gets: vec![Vec::new(); replicas],
        }
    }

    /// The highest index that any replica has committed.
    pub fn committed(&self) -> Index {
        self.raft.committed()
    }

    /// Returns (log compactions, installed snapshots), counted over all replicas.
    pub fn snapshot_counts(&self) -> (u64, u64) {
        self.raft.snapshot_counts()
    }

    /// Checks all guarantees after a step.
    ///
    /// # Errors
    ///
    /// The first violation found.
    pub fn check(&mut self, step: &Step<'_>) -> CheckResult {
        let view = &step.view;
        let (id, consensus) = (view.id(), view.consensus());
        // Within one step, a leader may answer a get and then step down. So `check_get` also needs the state from
        // before the step.
        let (leader_term, commit) = self.raft.last_seen(id);
        let before = Before { leader_term, commit, time: step.time, lease_end: step.lease_end };
        let (committed, (_, installs)) = (self.committed(), self.snapshot_counts());
        self.raft.check(&raft::Step {
            time: step.time,
            consensus,
            applied: view.service().applied(),
            lease_end: step.lease_end,
        })?;
        self.follow_commits(id, committed)?;
        if self.snapshot_counts().1 > installs {
            self.check_installed(view)?;
        }
        let answered = &mut self.answered[usize::from(id.0)];
        *answered = (*answered).max(view.service().applied());
        if consensus.is_leader() {
            self.answers.note_leader(id);
        }
        for output in step.outputs {
            match output {
                Output::Answer(answer) => {
                    self.answers.check(id, answer)?;
                    if let Outcome::Value(_) = answer.outcome {
                        self.check_get(view, &answer.mid, before)?;
                    }
                }
                Output::Send { to, peer_message } => {
                    self.raft.check_message(consensus, *to, &peer_message.message)?;
                }
            }
        }
        if view.commit_index() > commit {
            self.confirmed_gets[usize::from(id.0)] = view.service().waiting_gets().map(str::to_owned).collect();
        }
        Ok(())
    }

    /// Records the entries that replica `id` has just committed. `before` is the cluster's previous commit index.
    fn follow_commits(&mut self, id: Id, before: Index) -> CheckResult {
        for index in (before.next().0..=self.committed().0).map(Index) {
            let entry = self.raft.committed_entry(index);
            match entry.and_then(|entry| entry.command()) {
                Some(Command::Put(put)) => self.answers.note_committed(id, index, &put.mid)?,
                Some(Command::TakeOver(_)) => self.answers.note_take_over(index),
                None => {}
            }
        }
        Ok(())
    }

    /// Checks that a replica was allowed to answer a get. Only a leader may do so. A read under a lease also requires
    /// that the lease has not expired, and that no newer leader has committed an entry.
    fn check_get(&self, view: &View<'_>, mid: &str, before: Before) -> CheckResult {
        let id = view.id();
        if view.role() != RoleName::Leader && before.leader_term.is_none() {
            let what = format!("{id} answers {mid}, but does not lead");
            return broken("gets from the leader alone", what);
        }
        if let Some(end) = before.lease_end.filter(|end| *end <= before.time) {
            let over = (before.time - end).as_secs_f64() * 1e3;
            let what = format!("{id} answers {mid} under a lease that expired {over:.3} ms ago");
            return broken("lease", what);
        }
        let term = before.leader_term.unwrap_or(view.term());
        // Check that no read under a lease follows a newer leader's commit. Without a lease, a leader may answer a get
        // only after a commit, which proves that it still led when the get arrived. The get may then wait further, for
        // its client's put to be answered. Any other answer counts as a read under a lease.
        let is_confirmed =
            view.commit_index() != before.commit || self.confirmed_gets[usize::from(id.0)].iter().any(|it| it == mid);
        let is_leased = view.lease_left().is_some() || !is_confirmed;
        match is_leased && term < self.raft.last_commit_term() {
            true => broken(
                "lease",
                format!("{id} answers {mid} under its lease of term {term}, but {}", self.raft.describe_last_commit()),
            ),
            false => Ok(()),
        }
    }

    /// Records that a write is durable, even if this has not been reported to the replica yet.
    pub fn synced(&mut self, id: Id, write: &Write<Command>) {
        self.raft.synced(id, write);
    }

    /// Records that a snapshot taken by replica `id` is durable, even if the replica has not been told yet.
    pub fn snapshot_synced(&mut self, id: Id, snapshot: &Snapshot) {
        self.raft.snapshot_synced(id, snapshot);
    }

    /// Records a restart, and checks the recovered term, vote, log and snapshot. It does not notice missing log
    /// entries.
    ///
    /// # Errors
    ///
    /// If a durable term or vote is lost, the log violates Log Matching, or the snapshot is wrong.
    pub fn restarted(&mut self, view: &View<'_>, restored: &Restored<Command>) -> CheckResult {
        self.raft.restarted(view.consensus(), restored)?;
        self.answers.note_restart(view.id());
        match restored.snapshot {
            Some(_) => self.check_installed(view),
            None => Ok(()),
        }
    }

    /// Records that replica `id` has lost its stored state, including its record of answered requests. Answering one of
    /// those requests again is then no violation.
    pub fn note_state_lost(&mut self, id: Id) {
        self.raft.note_state_lost(id);
        self.answers.note_state_lost(id);
    }

    /// Hashes the state of these checks for the model checker. To keep the state space small, the hash omits data that
    /// is redundant or can no longer cause a violation.
    pub fn fingerprint(&self, hasher: &mut impl Hasher) {
        self.raft.fingerprint(hasher);
        self.answers.fingerprint(hasher);
    }
}
