//! Calculates the *log's time*, by which keys expire. Each log entry contains the log's time of its creation. Between
//! two entries, a member calculates the log's time from the clocks of its machine.

use std::collections::BTreeMap;

use super::batch::{Batch, Record};
use crate::redis::keyspace::clock::{Clock, FIRST_VERSION};
use leasekv::consensus::{Consensus, Index, LogId, Term, Time};
use leasekv::id::Id;

/// The largest difference between two clocks that can result from rounding, because they are read in whole
/// milliseconds.
const ROUNDING_MS: u64 = 1;
/// The threshold for a jump of the leader's wall clock, in milliseconds. If the clock differs from the time of day in
/// the log by more than this, and any key has a TTL, an extra entry logs the new time. Smaller corrections wait for the
/// next write.
const JUMP_MS: u64 = 1_000;

/// A clock's reading, and the monotonic time at which it was taken.
#[derive(Clone, Copy, Debug, Default)]
struct Reading {
    ms: u64,
    at: Time,
}

impl Reading {
    /// The clock's reading at `now`, assuming that the clock runs at the rate of the monotonic clock.
    fn ms_at(self, now: Time) -> u64 {
        let passed = now.since(self.at).as_millis();
        self.ms
            .saturating_add(u64::try_from(passed).unwrap_or(u64::MAX))
    }
}

/// The state from which a member calculates the current *log's time*, the clock by which keys expire. Log entries set
/// this clock; between entries, it advances with the machine's own clocks.
#[derive(Clone, Debug, Default)]
pub(super) struct LogTime {
    /// The replicated expiry clock: as of the last log entry on a leader, and of the last applied entry on other
    /// members.
    clock: Clock,
    /// A reading of the replicated expiry clock, paired with the local monotonic time, from which later readings are
    /// extrapolated. `None` after a start, until this member becomes leader or applies a newly received entry.
    log: Option<Reading>,
    /// The time of day of this machine.
    day: Reading,
    /// The term in which this member leads; `None` if it does not lead.
    term: Option<Term>,
    /// The ID of the last log entry that this member had at its start.
    restored: LogId,
    /// For each peer, the highest log index that it may have restored from disk: this member's last index when it
    /// became leader or last lost the connection to the peer. A peer that acknowledges a later entry has received a
    /// fresh timestamp since it last started.
    restored_by_peers: BTreeMap<Id, Index>,
}

impl LogTime {
    pub(super) fn new(consensus: &Consensus<Batch>) -> LogTime {
        LogTime {
            restored: consensus.log().last(),
            ..LogTime::default()
        }
    }

    /// The log format version: as of the last log entry on a leader, and of the last applied entry on other members.
    pub(super) fn version(&self) -> u32 {
        self.clock.version()
    }

    /// Estimates the reading of the replicated expiry clock at `now`, in milliseconds.
    pub(super) fn ms_at(&self, now: Time) -> u64 {
        let day_ms = self.day.ms_at(now);
        match (self.version(), self.log) {
            (FIRST_VERSION, _) => day_ms,
            (_, Some(log)) => log.ms_at(now).max(self.clock.ms()),
            (_, None) => self.clock.at_day(day_ms).max(self.clock.ms()),
        }
    }

    /// Whether this machine's wall clock is so far from the time of day in the log that a correction should be logged
    /// soon. The logged value is used to convert absolute expiry times.
    pub(super) fn has_day_jumped(&self, now: Time) -> bool {
        self.is_off(now, JUMP_MS)
    }

    /// Whether this machine's time of day differs by more than `tolerated_ms` from the one calculated from the log.
    fn is_off(&self, now: Time, tolerated_ms: u64) -> bool {
        let told = self.clock.since_1970(self.ms_at(now));
        self.version() > FIRST_VERSION && told.abs_diff(self.day.ms_at(now)) > tolerated_ms
    }

    /// Synchronizes with the timestamp of an entry that another member created. `clock` is the expiry clock after the
    /// entry, and `held_since` is when this member received the entry.
    fn hear(&mut self, clock: Clock, entry: LogId, held_since: Time) {
        self.clock = clock;
        self.log = (entry > self.restored).then_some(Reading {
            ms: clock.ms(),
            at: held_since,
        });
    }

    /// Creates the next batch from packed write requests. If `version` is later than the present version of the log
    /// format, the batch begins with a record of it. If this machine's wall clock deviates from the logged time of day,
    /// the batch also has a record of the time of day.
    pub(super) fn stamp(&mut self, now: Time, version: u32, writes: &[u8]) -> Batch {
        let mut requests = Vec::new();
        if version > self.version() {
            self.clock.go_on(self.ms_at(now));
            self.clock.switch(version);
            self.log = Some(Reading {
                ms: self.clock.ms(),
                at: now,
            });
            Record::Version(version).pack(&mut requests);
        }
        if self.is_off(now, ROUNDING_MS) {
            Record::Day(self.day.ms_at(now)).pack(&mut requests);
        }
        let batch = Batch {
            at_ms: self.ms_at(now),
            requests: match requests.is_empty() {
                true => writes.into(),
                false => [&requests, writes].concat().into(),
            },
        };
        batch.set(&mut self.clock);
        batch
    }

    /// Notes that the connection from another member has broken, which may mean that the other member restarts.
    pub(super) fn note_loss(&mut self, consensus: &Consensus<Batch>, peer: Id) {
        self.restored_by_peers
            .insert(peer, consensus.log().last_index());
    }

    /// Whether a peer may have restarted and not received a timestamped entry since. Always `false` if this member does
    /// not lead.
    pub(super) fn has_uninformed_peer(&self, consensus: &Consensus<Batch>) -> bool {
        let is_uninformed = |(peer, matched)| Some(&matched) <= self.restored_by_peers.get(&peer);
        self.version() > FIRST_VERSION && consensus.matched().any(is_uninformed)
    }

    /// Records this machine's wall-clock time, `day_ms`. A newly elected leader also resumes the expiry clock from the
    /// timestamp of its last log entry. `clock` is the expiry clock as of the last applied entry, whose index is
    /// `applied`.
    pub(super) fn keep(
        &mut self,
        consensus: &Consensus<Batch>,
        applied: Index,
        clock: Clock,
        day_ms: u64,
    ) {
        let now = consensus.now();
        self.day = Reading {
            ms: day_ms,
            at: now,
        };
        let term = consensus.leads().then(|| consensus.term());
        if term.is_some() && self.term == term {
            return;
        }
        self.term = term;
        self.clock = clock;
        if term.is_some() {
            let log = consensus.log();
            let peers = consensus.members().peers().iter();
            self.restored_by_peers = peers.map(|peer| (*peer, log.last_index())).collect();
            let mut index = applied;
            for entry in log.from(index.next()) {
                index = index.next();
                let id = LogId {
                    term: entry.term,
                    index,
                };
                if let Some(batch) = entry.command() {
                    let mut clock = self.clock;
                    batch.set(&mut clock);
                    let held_since = log.held_since(index);
                    self.hear(clock, id, held_since.expect("it is in the log"));
                }
            }
            let ms = self.ms_at(now);
            self.log = Some(Reading { ms, at: now });
        }
    }

    /// Synchronizes with `clock`, the expiry clock after a newly applied entry. Does nothing on a leader, which is the
    /// source of the timestamps.
    pub(super) fn note_applied(
        &mut self,
        consensus: &Consensus<Batch>,
        entry: LogId,
        clock: Clock,
    ) {
        if self.term.is_none() {
            let held_since = consensus.log().held_since(entry.index);
            self.hear(clock, entry, held_since.unwrap_or(consensus.now()));
        }
    }
}
