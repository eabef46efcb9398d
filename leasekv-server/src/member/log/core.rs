//! The state that all components of a member share: the Raft log, the keyspace, and who leads.

use std::time::Duration;

use super::batch::Batch;
use super::log_time::LogTime;
use super::observer::ApplyObserver;
use super::progress::Progress;
use super::store::{ApplyHooks, Store};
use super::transfers::{Keys, Receiving, Sending};
use crate::member::options::Options;
use crate::member::peers::handshake::DiskState;
use crate::redis::{Keyspace, LogVersion};
use leasekv::consensus::{Consensus, Index, LogId, Term, Time};
use leasekv::id::Id;

/// Who leads the cluster, as far as this member knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Leadership {
    /// This member leads in the given term and serves clients.
    Leading(Term),
    /// This member leads in the given term, but may have lost its quorum or is about to resign. New entries might never
    /// be committed, so requests that need an entry have to wait.
    Doubting(Term),
    /// This member leads in the given term, but has yet to apply a switch to a later log version. Requests have to wait,
    /// because the version decides what they mean and how they are logged.
    Switching(Term),
    Following(Id),
    Leaderless,
}

impl Leadership {
    /// The term in which this member leads; `None` if it does not lead.
    pub(crate) fn term(self) -> Option<Term> {
        match self {
            Leadership::Leading(term) | Leadership::Doubting(term) | Leadership::Switching(term) => Some(term),
            Leadership::Following(_) | Leadership::Leaderless => None,
        }
    }
}

#[derive(Debug)]
pub(crate) struct Core {
    pub consensus: Consensus<Batch>,
    pub leadership: Leadership,
    pub store: Store,
    pub receiving: Receiving,
    pub(super) sending: Sending,
    /// The estimate of the cluster-wide clock by which keys expire.
    pub log_time: LogTime,
    /// When the log last made progress. Commit timeouts count from then.
    pub progress: Progress,
    /// The time spent applying entries since the start.
    pub apply_time: Duration,
    /// The term of the last [`hurry_election`](Self::hurry_election).
    pub hurried_in: Term,
    pub options: Options,
    /// Whether this member's disk works.
    pub disk: DiskState,
    /// Whether a quorum must confirm the leadership for each read, even during the leader's lease. Such a leader
    /// configures a lease that is too short to delay its successor. It still waits for its own predecessor's lease.
    pub has_quorum_reads: bool,
    /// For tests: the entries in flight that come from a trial, each with a snapshot of the keyspace at the end of that
    /// trial.
    #[cfg(test)]
    tried_states: Vec<(LogId, Vec<u8>)>,
    /// How many trials have run on top of entries in flight.
    #[cfg(test)]
    pub stacked_trials: u64,
}

impl Core {
    /// `keyspace` must be the state as of the log's base, that is, with all compacted entries applied.
    pub(crate) fn new(consensus: Consensus<Batch>, mut keyspace: Keyspace, options: Options, seed: u64) -> Core {
        #[cfg(test)]
        super::raft_keys::compare_snapshots();
        keyspace.seed_rng(seed);
        let store = Store::new(keyspace, consensus.log().base().index);
        let log_time = LogTime::new(&consensus, store.keyspace.clock(), seed);
        let (leadership, progress) = (Leadership::Leaderless, Progress::default());
        Core {
            consensus,
            leadership,
            store,
            receiving: Receiving::default(),
            sending: Sending::default(),
            log_time,
            progress,
            apply_time: Duration::ZERO,
            hurried_in: Term(0),
            options,
            disk: DiskState::Works,
            has_quorum_reads: true,
            #[cfg(test)]
            tried_states: Vec::new(),
            #[cfg(test)]
            stacked_trials: 0,
        }
    }

    pub(crate) fn id(&self) -> Id {
        self.consensus.members().own_id()
    }

    /// The latest monotonic time that the event loop has passed in.
    pub(crate) fn now(&self) -> Time {
        self.consensus.now()
    }

    pub(crate) fn set_clock(&mut self, now: Time) {
        self.consensus.set_clock(now);
    }

    pub(crate) fn keyspace(&self) -> &Keyspace {
        &self.store.keyspace
    }

    pub(crate) fn keyspace_mut(&mut self) -> &mut Keyspace {
        &mut self.store.keyspace
    }

    pub(crate) fn applied(&self) -> Index {
        self.store.applied
    }

    pub(crate) fn last_index(&self) -> Index {
        self.consensus.log().last_index()
    }

    /// Whether this member leads and serves clients.
    pub(crate) fn is_leading(&self) -> bool {
        matches!(self.leadership, Leadership::Leading(_))
    }

    /// The version of the log as of the last applied entry. [`LogTime::version`] includes a leader's later entries.
    pub(crate) fn version(&self) -> LogVersion {
        self.store.keyspace.clock().log_version()
    }

    /// Whether the applied entries have switched the log to a version in which requests are served.
    pub(crate) fn has_served_version(&self) -> bool {
        self.version() >= LogVersion::OLDEST_SERVED
    }

    /// This member's estimate of the cluster-wide time that decides when keys expire, in milliseconds.
    pub(crate) fn log_ms(&self) -> u64 {
        self.log_time.ms_at(self.consensus.now())
    }

    /// The reply to `TIME` at `now`, as Unix time in microseconds. The value is reserved: any later `TIME` at this
    /// member, also in a script, gets a higher one.
    pub(crate) fn take_unix_us(&self, now: Time) -> u64 {
        let (ticks, now_us) = (self.keyspace().ticks(), self.log_time.us_at(now));
        ticks.follow(now_us);
        self.log_time.to_unix_us(ticks.take(now_us))
    }

    /// Whether the keyspace lacks committed entries: they are not applied yet, or the keys are [freed](super::receiving).
    pub(crate) fn is_behind(&self) -> bool {
        self.store.applied < self.consensus.log().commit_index() || self.keyspace().has_freed_keys()
    }

    /// Whether the whole log is applied, so that no entry is in flight.
    pub(crate) fn has_applied_all(&self) -> bool {
        self.store.applied == self.consensus.log().last_index()
    }

    pub(crate) fn last_committed(&self) -> LogId {
        let log = self.consensus.log();
        log.id_at(log.commit_index()).expect("the log begins at a committed entry")
    }

    /// Whether this member leads, and has created the entry at `index` after `time`. Once that entry is committed, the
    /// entries before it have all writes that were acknowledged by `time`.
    pub(crate) fn has_created_after(&self, index: Index, time: Time) -> bool {
        let (consensus, log) = (&self.consensus, self.consensus.log());
        let is_own = consensus.is_leader() && log.entry(index).is_some_and(|entry| entry.term == consensus.term());
        is_own && log.held_since(index) > Some(time)
    }

    /// The last committed entry, apart from those that this leader has created after `time`.
    pub(crate) fn last_committed_as_of(&self, time: Time) -> LogId {
        let mut index = self.consensus.log().commit_index();
        while self.has_created_after(index, time) {
            index = index.previous();
        }
        self.consensus.log().id_at(index).expect("the log knows the entry before its first one")
    }

    /// Shortens the election timeout, because a client is waiting for a leader. The timeout stays unchanged if this
    /// member has voted for another candidate and has no entry of this term yet. That candidate may have a long round
    /// trip, and may still be about to win.
    pub(crate) fn hurry_election(&mut self) {
        self.hurried_in = self.consensus.term();
        let has_voted = self.consensus.voted_for().is_some_and(|id| id != self.id());
        if !has_voted || self.consensus.log().last().term == self.consensus.term() {
            self.consensus.hurry_election();
        }
    }

    pub(crate) fn propose(&mut self, batch: Batch) -> LogId {
        self.consensus.propose(batch).expect("this member leads")
    }

    /// The first entry that is not applied. It must be committed.
    pub(crate) fn next_to_apply(&self) -> LogId {
        self.consensus.log().id_at(self.store.applied.next()).expect("committed entries are in the log")
    }

    /// Applies the [next](Self::next_to_apply) entry, and returns the size of its requests.
    pub(crate) fn apply(
        &mut self,
        hooks: &mut impl ApplyHooks,
        observer: &mut Option<Box<dyn ApplyObserver>>,
    ) -> usize {
        let id = self.next_to_apply();
        let batch = self.consensus.log().entry(id.index).and_then(|entry| entry.command());
        if let Some(batch) = batch {
            observer.iter_mut().for_each(|it| it.before(id.index, batch));
            self.store.apply(batch, hooks);
            observer.iter_mut().for_each(|it| it.after(id.index));
            self.log_time.note_applied(&self.consensus, id, self.store.keyspace.clock());
        }
        self.store.applied = id.index;
        #[cfg(test)]
        for (entry, state) in self.tried_states.extract_if(.., |(entry, _)| entry.index <= id.index) {
            let is_same = || Some(state) == self.store.keyspace.small_snapshot();
            assert!(entry != id || is_same(), "applying {id} does not give the state of its trial");
        }
        batch.map_or(0, |batch| batch.requests.len())
    }

    /// Makes [`apply`](Self::apply) check that the next proposed entry results in the snapshot `state`.
    #[cfg(test)]
    pub(crate) fn expect_state(&mut self, state: Option<Vec<u8>>) {
        let entry = LogId { term: self.consensus.term(), index: self.last_index().next() };
        self.stacked_trials += u64::from(!self.has_applied_all());
        allocation_counter::opt_out(|| self.tried_states.extend(state.map(|state| (entry, state))));
    }

    pub(crate) fn update_log_time(&mut self, wall_ms: u64) {
        self.log_time.update(&self.consensus, self.store.applied, self.store.keyspace.clock(), wall_ms);
        self.keyspace().ticks().follow(self.log_time.us_at(self.now()));
    }

    pub(crate) fn compact(&mut self) {
        self.fit_followers_into_memory();
        self.store.compact(&mut self.consensus, self.options.log_bytes);
    }

    pub(crate) fn take_snapshot(&mut self) {
        if self.receiving.keys == Keys::Present {
            self.store.take_snapshot(&mut self.consensus);
        }
    }

    /// Loads the parts of a snapshot that have arrived. Returns whether the snapshot is complete, and has replaced the
    /// keyspace.
    pub(crate) fn install_snapshot(&mut self) -> bool {
        let applied = self.store.applied;
        self.receive_snapshot();
        let has_skipped = self.store.applied != applied;
        if has_skipped {
            self.progress.note(self.consensus.now());
            self.log_time.note_snapshot(&self.consensus, self.store.keyspace.clock());
        }
        has_skipped
    }
}
