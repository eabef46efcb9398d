//! The state that all components of a member work on: the log, the keys, and who leads.

use super::batch::Batch;
use super::log_time::LogTime;
use super::options::Options;
use super::peers::handshake::DiskState;
use super::progress::Progress;
use super::store::Store;
use crate::redis::LogVersion;
use leasekv::consensus::{Consensus, LogId, Term};
use leasekv::id::Id;

/// Who leads the cluster, as far as this member knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Leadership {
    /// This member leads in the given term and serves clients.
    Leading(Term),
    /// This member leads in the given term, but may have lost its quorum or is about to resign. New entries might never
    /// be committed, so requests that need an entry have to wait.
    Doubting(Term),
    Following(Id),
    Leaderless,
}

impl Leadership {
    /// The term in which this member leads; `None` if it does not lead.
    pub(super) fn term(self) -> Option<Term> {
        match self {
            Leadership::Leading(term) | Leadership::Doubting(term) => Some(term),
            Leadership::Following(_) | Leadership::Leaderless => None,
        }
    }
}

#[derive(Debug)]
pub(super) struct Core {
    pub consensus: Consensus<Batch>,
    pub leadership: Leadership,
    pub store: Store,
    pub log_time: LogTime,
    pub progress: Progress,
    pub options: Options,
    pub disk: DiskState,
}

impl Core {
    pub(super) fn id(&self) -> Id {
        self.consensus.members().own_id()
    }

    /// Whether this member leads and serves clients.
    pub(super) fn is_leading(&self) -> bool {
        matches!(self.leadership, Leadership::Leading(_))
    }

    /// The version of the log as of the last applied entry. [`LogTime::version`] includes a leader's later entries.
    pub(super) fn version(&self) -> LogVersion {
        self.store.keyspace.clock().log_version()
    }

    /// This member's estimate of the cluster-wide time that decides when keys expire, in milliseconds.
    pub(super) fn log_ms(&self) -> u64 {
        self.log_time.ms_at(self.consensus.now())
    }

    /// Whether there are committed entries that are not applied yet.
    pub(super) fn is_behind(&self) -> bool {
        self.store.applied < self.consensus.log().commit_index()
    }

    pub(super) fn has_applied_all(&self) -> bool {
        self.store.applied == self.consensus.log().last_index()
    }

    pub(super) fn last_committed(&self) -> LogId {
        let log = self.consensus.log();
        log.id_at(log.commit_index()).expect("the log begins at a committed entry")
    }

    /// Hastens the election, because a client waits for a leader. A candidate that has this member's vote is left the
    /// whole election timeout, because it may be far away.
    pub(super) fn hurry_election(&mut self) {
        let has_voted = self.consensus.voted_for().is_some_and(|id| id != self.id());
        if !has_voted || self.consensus.log().last().term == self.consensus.term() {
            self.consensus.hurry_election();
        }
    }

    pub(super) fn compact(&mut self) {
        self.store.compact(&mut self.consensus, self.options.log_bytes);
    }

    /// Takes in the parts of a snapshot that have arrived. Returns whether it has replaced the keys.
    pub(super) fn install_snapshot(&mut self) -> bool {
        let applied = self.store.applied;
        self.store.install_snapshot(&mut self.consensus);
        let has_skipped = self.store.applied != applied;
        if has_skipped {
            self.progress.note(self.consensus.now());
            self.log_time.note_snapshot(&self.consensus, self.store.keyspace.clock());
        }
        has_skipped
    }
}
