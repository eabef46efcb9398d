//! Keys expire by a replicated clock: the *expiry clock*, also called the *log's time*. Each log entry carries a
//! timestamp of this clock. Between entries, this module estimates the time from the machine's own clocks.

use std::collections::BTreeMap;

use super::batch::{Batch, Record};
use crate::redis::keyspace::clock::{Clock, FIRST_VERSION};
use leasekv::consensus::{Consensus, Index, LogId, Term, Time};
use leasekv::id::Id;

/// The tolerance for comparing two clocks. Readings are whole milliseconds, so rounding alone can make them differ.
const ROUNDING_MS: u64 = 1;
/// If the leader's wall clock is adjusted by more than this, the leader logs the new time at once, provided that some
/// key has a TTL. Otherwise the new time is logged with the next write.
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

/// A member's estimate of the cluster-wide time that decides when keys expire. Each log entry carries a timestamp.
/// Between entries, the member adds the time that has passed locally.
#[derive(Clone, Debug, Default)]
pub(super) struct LogTime {
    /// The cluster-wide clock for key expiry. It shows the timestamp of the last entry that was applied (on a follower)
    /// or appended (on a leader).
    clock: Clock,
    /// The latest reading of the cluster-wide clock for key expiry. `None` after startup, until this member applies a
    /// newly received entry or becomes leader.
    log: Option<Reading>,
    /// This machine's wall-clock time.
    day: Reading,
    /// The term in which this member leads; `None` if it does not lead.
    term: Option<Term>,
    /// The last log entry that this member restored from disk at startup.
    restored: LogId,
    /// For each peer, the leader's last log index when that peer disconnected, or when the leader was elected.
    ///
    /// The peer may have restarted and reloaded its log up to this index. It cannot tell how old those entries are, so
    /// only a later entry's timestamp tells it the current time.
    restored_by_peers: BTreeMap<Id, Index>,
}

impl LogTime {
    pub(super) fn new(consensus: &Consensus<Batch>) -> LogTime {
        LogTime {
            restored: consensus.log().last(),
            ..LogTime::default()
        }
    }

    /// The log format version of the last entry that was applied (on a follower) or appended (on a leader).
    pub(super) fn version(&self) -> u32 {
        self.clock.version()
    }

    /// Estimates the cluster-wide time at `now`, in milliseconds. This time decides when keys expire.
    pub(super) fn ms_at(&self, now: Time) -> u64 {
        let day_ms = self.day.ms_at(now);
        match (self.version(), self.log) {
            (FIRST_VERSION, _) => day_ms,
            (_, Some(log)) => log.ms_at(now).max(self.clock.ms()),
            (_, None) => self.clock.at_day(day_ms).max(self.clock.ms()),
        }
    }

    /// Whether this machine's wall clock has jumped. If so, the new time should be logged soon, because commands such
    /// as `EXPIREAT` take the wall-clock time from the log.
    pub(super) fn has_day_jumped(&self, now: Time) -> bool {
        self.is_off(now, JUMP_MS)
    }

    /// Whether this machine's wall clock is more than `tolerated_ms` away from the time derived from the log.
    fn is_off(&self, now: Time, tolerated_ms: u64) -> bool {
        let told = self.clock.since_1970(self.ms_at(now));
        self.version() > FIRST_VERSION && told.abs_diff(self.day.ms_at(now)) > tolerated_ms
    }

    /// Synchronizes with the timestamp of a log entry. `clock` shows that timestamp, and `held_since` is the local time
    /// at which the entry arrived.
    fn hear(&mut self, clock: Clock, entry: LogId, held_since: Time) {
        self.clock = clock;
        self.log = (entry > self.restored).then_some(Reading {
            ms: clock.ms(),
            at: held_since,
        });
    }

    /// Builds a log entry from `writes` and a timestamp. Up to two control records precede the writes:
    ///
    /// - a log format upgrade, if `version` is newer than the current format;
    /// - this machine's wall-clock time, if it disagrees with the wall-clock time derived from the log.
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

    /// Records that `peer` has disconnected and may be restarting. After a restart, it needs a new log entry, whose
    /// timestamp tells it the current time for key expiry.
    pub(super) fn note_loss(&mut self, consensus: &Consensus<Batch>, peer: Id) {
        self.restored_by_peers
            .insert(peer, consensus.log().last_index());
    }

    /// Whether some peer may have restarted, and has acknowledged no new entry since. That peer needs a new entry's
    /// timestamp to expire keys on time. Always `false` unless this member leads.
    pub(super) fn has_uninformed_peer(&self, consensus: &Consensus<Batch>) -> bool {
        let is_uninformed = |(peer, matched)| Some(&matched) <= self.restored_by_peers.get(&peer);
        self.version() > FIRST_VERSION && consensus.matched().any(is_uninformed)
    }

    /// Records this machine's wall-clock time, `day_ms`. If this member has just been elected, it also reads the last
    /// timestamp in its log, so that its own timestamps continue from there.
    ///
    /// `applied` is the index of the last applied entry, and `clock` shows that entry's timestamp.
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

    /// Sets a follower's clock for key expiry to the timestamp of the newly applied `entry`. Does nothing on a leader,
    /// because the leader creates the timestamps.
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
