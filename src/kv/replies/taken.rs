//! The puts that a replica appended while it was the leader, and whose outcome is still open.
//!
//! If such a put is overwritten in this replica's log, a later leader may still commit it (Raft's Figure 8). So the
//! client cannot be redirected yet: a redirect promises that the put had no effect. The replica waits until a
//! conflicting entry is *committed*.

use std::collections::BTreeMap;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use ::log::info;

use crate::consensus::log::Log;
use crate::consensus::{Index, LogId, Term};
use crate::kv::command::{Command, Put};

/// The puts that this replica has added to the log, by the index and term of their entries.
#[derive(Clone, Debug, Default)]
pub(super) struct Taken(BTreeMap<(Index, Term), Arc<Put>>);

impl Taken {
    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    /// Adds a put that has just been appended to the log at `at`.
    pub(super) fn add(&mut self, at: LogId, put: &Arc<Put>) {
        let before = self.0.insert((at.index, at.term), Arc::clone(put));
        assert!(before.is_none(), "a place in the log is taken once a term");
    }

    /// Call when the entry `at` is committed. If it is a put that this replica appended, removes and returns the put.
    pub(super) fn take_committed(&mut self, at: LogId) -> Option<Arc<Put>> {
        self.0.remove(&(at.index, at.term))
    }

    /// Removes and returns the pending puts that were committed and are now part of a snapshot. Discards puts so old
    /// that the log can no longer tell whether they were committed.
    pub(super) fn take_covered(&mut self, log: &Log<Command>) -> Vec<Arc<Put>> {
        self.0.retain(|(index, _), _| !log.has_forgotten(*index));
        let base = log.base().index;
        let is_covered = |&(index, term): &(Index, Term), _: &mut Arc<Put>| {
            index <= base && log.holds(LogId { term, index })
        };
        let covered = self.0.extract_if(.., is_covered);
        covered.map(|(_, put)| put).collect()
    }

    /// Removes and returns the puts that can no longer take effect.
    pub(super) fn take_overwritten(&mut self, log: &Log<Command>) -> Vec<Arc<Put>> {
        let commit = log.commit();
        let last = log.id_at(commit).expect("what is committed is in the log");
        // A put that is missing from this log can never be committed if:
        // - another entry is committed at the put's index, or
        // - the last committed entry has a higher term than the put. Every future leader has that entry, and the put
        //   cannot follow it, because terms never decrease within a log.
        let decided = |&(index, term): &(Index, Term), _: &mut Arc<Put>| {
            (index <= commit || term < last.term) && !log.holds(LogId { term, index })
        };
        let overwritten = self.0.extract_if(.., decided);
        overwritten
            .map(|((index, _), put)| {
                let (client, mid) = (put.client, &put.mid);
                info!("put {mid} of {client} at {index} was overwritten: redirecting");
                put
            })
            .collect()
    }

    /// Removes and returns all puts. Used only by tests that inject the bug `RedirectInLimbo`.
    pub(super) fn take_all(&mut self) -> Vec<Arc<Put>> {
        std::mem::take(&mut self.0).into_values().collect()
    }

    /// Hashes the puts for the model checker.
    pub(super) fn fingerprint(&self, hasher: &mut impl Hasher) {
        self.0.hash(hasher);
    }
}
