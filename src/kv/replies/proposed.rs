//! Tracks the puts that a replica appended as leader, until it knows whether they took effect.
//!
//! The client of a failed put is redirected, which promises that the put had no effect. Being overwritten in this
//! replica's log does not make a put fail: a later leader may still have the put and commit it (Raft, Figure 8). A put
//! has failed only once a conflicting entry is *committed*.

use std::collections::BTreeMap;
use std::sync::Arc;

use ::log::debug;

use crate::consensus::log::Log;
use crate::consensus::{Index, LogId, Term};
use crate::kv::command::{Command, Put};

/// The puts that this replica has added to the log, by the index and term of their entries.
#[derive(Clone, Debug, Default)]
pub(super) struct ProposedPuts(pub(super) BTreeMap<(Index, Term), Arc<Put>>);

impl ProposedPuts {
    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    /// Starts tracking a put that this replica has just appended to the log.
    pub(super) fn add(&mut self, at: LogId, put: &Arc<Put>) {
        let before = self.0.insert((at.index, at.term), Arc::clone(put));
        assert!(before.is_none(), "a log index is used once per term");
    }

    /// Stops tracking a put because its entry is committed.
    pub(super) fn remove_committed(&mut self, at: LogId) {
        self.0.remove(&(at.index, at.term));
    }

    /// Stops tracking the puts that are included in the log's snapshot. Also drops a put if the log no longer knows the
    /// term at the put's index, because it is then impossible to tell whether the put was committed or overwritten.
    pub(super) fn remove_covered(&mut self, log: &Log<Command>) {
        let base = log.base().index;
        self.0.retain(|&(index, term), _| {
            let is_covered = || index <= base && log.holds(LogId { term, index });
            !log.has_forgotten(index) && !is_covered()
        });
    }

    /// Removes and returns the puts that can no longer take effect.
    pub(super) fn take_overwritten(&mut self, log: &Log<Command>) -> Vec<Arc<Put>> {
        let commit = log.commit_index();
        let last = log.id_at(commit).expect("committed entries are in the log");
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
                debug!("put {mid} of {client} at {index} was overwritten: redirecting");
                put
            })
            .collect()
    }
}
