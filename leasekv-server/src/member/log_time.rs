//! Estimates the cluster-wide time that decides when keys expire.
//!
//! The leader puts a timestamp into each log entry. Between entries, a member extrapolates with its own clocks.

use std::collections::BTreeMap;

use super::batch::{Batch, Record};
use crate::redis::LogVersion;
use crate::redis::keyspace::clock::Clock;
use leasekv::consensus::{Consensus, Index, LogId, Term, Time};
use leasekv::id::Id;

/// The tolerance for comparing two clocks. Readings are whole milliseconds, so rounding alone can make them differ.
const ROUNDING_MS: u64 = 1;
/// A wall-clock adjustment larger than this counts as a jump. If any key has a TTL, the leader writes its new
/// wall-clock time to the log at once, without waiting for a client's write.
const JUMP_MS: u64 = 1_000;

/// Two members' clocks differ by at most one part in this many.
const DRIFT_PARTS: u32 = 500;

/// A clock's reading, and the monotonic time at which it was taken.
#[derive(Clone, Copy, Debug, Default)]
struct Reading {
    ms: u64,
    at: Time,
}

impl Reading {
    /// Extrapolates this reading to `now`, by adding the time since it was taken.
    fn ms_at(self, now: Time) -> u64 {
        let passed = now.since(self.at).as_millis();
        self.ms.saturating_add(u64::try_from(passed).unwrap_or(u64::MAX))
    }

    /// The least that another member's clock shows at `now`, if it has shown this reading by then.
    fn least_ms_at(self, now: Time) -> u64 {
        let passed = now.since(self.at);
        self.ms_at(self.at + (passed - passed / DRIFT_PARTS))
    }
}

/// A member's estimate of the cluster-wide time that decides when keys expire. Each log entry carries a timestamp.
/// Between entries, the member adds the time that has passed locally.
#[derive(Clone, Debug, Default)]
pub(super) struct LogTime {
    /// The clock by which keys expire, which only log entries advance. Its value as of the last applied entry; on a
    /// leader, as of the last appended entry.
    clock: Clock,
    /// The starting point for estimating the cluster-wide time: usually the latest entry's timestamp and arrival time.
    /// `None` on a follower that has applied no new entry since it started.
    anchor: Option<Reading>,
    /// The term of the entry from which `anchor` comes, if it has the leader's monotonic time.
    anchor_term: Option<Term>,
    /// This machine's wall-clock time.
    wall_clock: Reading,
    /// The term in which this member leads; `None` if it does not lead.
    term: Option<Term>,
    /// The last log entry that this member restored from disk at startup.
    restored: LogId,
    /// For each peer, the last log index that it may have reloaded from disk in a restart. A peer cannot learn the time
    /// for key expiry from a reloaded entry, whose age is unknown. So it needs an entry after this index.
    ///
    /// The leader sets this to its own last index when it is elected, and again when the peer disconnects.
    restored_by_peers: BTreeMap<Id, Index>,
    /// The random ID that the cluster gets if this member logs the switch to version 5.
    new_cluster_id: u64,
}

impl LogTime {
    pub(super) fn new(consensus: &Consensus<Batch>, new_cluster_id: u64) -> LogTime {
        LogTime { restored: consensus.log().last(), new_cluster_id, ..LogTime::default() }
    }

    /// The current version of the log format. A leader switches to a new version when it appends the upgrade entry, a
    /// follower when it applies that entry.
    pub(super) fn version(&self) -> LogVersion {
        self.clock.log_version()
    }

    /// Estimates the cluster-wide time at `now`, in milliseconds. This time decides when keys expire.
    pub(super) fn ms_at(&self, now: Time) -> u64 {
        let wall_ms = self.wall_clock.ms_at(now);
        match self.anchor {
            _ if !self.version().has_own_clock() => wall_ms,
            Some(log) => log.ms_at(now).max(self.clock.ms()),
            None => self.clock.to_log_ms(wall_ms).max(self.clock.ms()),
        }
    }

    /// The age of the timestamp in a leader's last entry, in milliseconds.
    pub(super) fn ms_since_stamp(&self, now: Time) -> u64 {
        self.ms_at(now).saturating_sub(self.clock.ms())
    }

    /// Whether this machine's wall clock has jumped. A leader should then write the new time to the log soon, because
    /// commands such as `EXPIREAT` take the Unix time from the log, not from the local clock.
    pub(super) fn has_wall_clock_jumped(&self, now: Time) -> bool {
        self.is_wall_clock_off(now, JUMP_MS)
    }

    /// Whether the local wall clock differs by more than `tolerated_ms` from the Unix time according to the log. That
    /// time is the last wall-clock reading that a leader has logged (`Record::WallClock`), plus the time since then.
    fn is_wall_clock_off(&self, now: Time, tolerated_ms: u64) -> bool {
        let replicated_ms = self.clock.to_unix_ms(self.ms_at(now));
        self.version().has_own_clock() && replicated_ms.abs_diff(self.wall_clock.ms_at(now)) > tolerated_ms
    }

    /// From now on, estimates the cluster-wide time as the timestamp of `entry` (in `clock`) plus the time since the
    /// entry arrived (`held_since`). If the entry was restored from disk, its age is unknown, so the estimate uses the
    /// wall clock instead.
    ///
    /// The entry may have waited for seconds, on a stalled link or for a frozen process. An earlier one from the same
    /// leader then tells the time better.
    fn anchor_at(&mut self, clock: Clock, entry: LogId, held_since: Time) {
        let earlier = self.anchor.filter(|it| self.anchor_term == Some(entry.term) && it.at <= held_since);
        let ms = earlier.map_or(0, |it| it.least_ms_at(held_since)).max(clock.ms());
        self.clock = clock;
        self.anchor = (entry > self.restored).then_some(Reading { ms, at: held_since });
        self.anchor_term = self.anchor.and(clock.log_version().has_own_clock().then_some(entry.term));
    }

    /// Builds a timestamped log entry from `writes`. If needed, the entry starts with records that:
    ///
    /// - upgrade the log format to `version`, and give the cluster its random ID;
    /// - hold this machine's wall-clock time, if the Unix time according to the log differs from it.
    ///
    /// `record` is a further record for the entry.
    pub(super) fn stamp(&mut self, now: Time, version: LogVersion, record: Option<Record>, writes: &[u8]) -> Batch {
        let mut requests = Vec::new();
        if version > self.version() {
            self.clock.advance_to(self.ms_at(now));
            self.clock.upgrade_to(version.number());
            self.anchor = Some(Reading { ms: self.clock.ms(), at: now });
            Record::Version(version.number()).pack(&mut requests);
            if version.has_cluster_id() && self.clock.cluster_id().is_none() {
                Record::ClusterId(self.new_cluster_id).pack(&mut requests);
            }
        }
        if self.is_wall_clock_off(now, ROUNDING_MS) {
            Record::WallClock(self.wall_clock.ms_at(now)).pack(&mut requests);
        }
        record.inspect(|record| record.pack(&mut requests));
        let batch = Batch {
            at_ms: self.ms_at(now),
            requests: match requests.is_empty() {
                true => writes.into(),
                false => [&requests, writes].concat().into(),
            },
        };
        batch.update_clock(&mut self.clock);
        batch
    }

    /// Records that `peer` has disconnected. If it restarts, it loses track of the cluster-wide time, and needs the
    /// timestamp of a new log entry.
    pub(super) fn note_disconnect(&mut self, consensus: &Consensus<Batch>, peer: Id) {
        self.restored_by_peers.insert(peer, consensus.log().last_index());
    }

    /// Whether some follower may have lost track of the cluster-wide time in a restart, and still needs the timestamp
    /// of a new log entry. Always `false` unless this member leads.
    pub(super) fn has_uninformed_peer(&self, consensus: &Consensus<Batch>) -> bool {
        let is_uninformed = |(peer, matched)| Some(&matched) <= self.restored_by_peers.get(&peer);
        self.version().has_own_clock() && consensus.match_indices().any(is_uninformed)
    }

    /// Records the local wall-clock time, `wall_ms`. A newly elected leader also scans its
    /// unapplied entries, so that its timestamps continue from the last one in the log.
    ///
    /// `clock` is the keyspace's expiry clock as of `applied`, the last applied index.
    pub(super) fn update(&mut self, consensus: &Consensus<Batch>, applied: Index, clock: Clock, wall_ms: u64) {
        let now = consensus.now();
        self.wall_clock = Reading { ms: wall_ms, at: now };
        let term = consensus.is_leader().then(|| consensus.term());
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
            for entry in log.entries_from(index.next()) {
                index = index.next();
                let id = LogId { term: entry.term, index };
                if let Some(batch) = entry.command() {
                    let mut clock = self.clock;
                    batch.update_clock(&mut clock);
                    let held_since = log.held_since(index);
                    self.anchor_at(clock, id, held_since.expect("the entry is in the log"));
                }
            }
            let ms = self.ms_at(now);
            (self.anchor, self.anchor_term) = (Some(Reading { ms, at: now }), None);
        }
    }

    /// Records that the leader's snapshot, which has `clock`, was installed. A member that has seen no entry yet counts
    /// from there, because its wall clock could make keys expire early.
    pub(super) fn note_snapshot(&mut self, now: Time, clock: Clock) {
        self.anchor.get_or_insert(Reading { ms: clock.ms(), at: now });
    }

    /// Updates a follower's estimate of the cluster-wide time from the timestamp of `entry`, which was just applied.
    /// Does nothing on a leader, which is the source of the timestamps.
    pub(super) fn note_applied(&mut self, consensus: &Consensus<Batch>, entry: LogId, clock: Clock) {
        if self.term.is_none() {
            let held_since = consensus.log().held_since(entry.index);
            self.anchor_at(clock, entry, held_since.unwrap_or(consensus.now()));
        }
    }
}
