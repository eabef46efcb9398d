//! Estimates the *log time*: the cluster-wide time that decides when keys expire.
//!
//! # Problem
//!
//! A key must expire at the same log index on every member, so the leader puts a timestamp into each entry, and only
//! those timestamps expire keys. The timestamps cannot simply come from the leader's wall clock. Wall clocks jump and
//! differ between machines, so an election could end a TTL early, and a lock would then have two holders. Expiring a
//! key a little late is harmless by comparison.
//!
//! # Method
//!
//! The leader advances the log time with its monotonic clock. Its wall clock is logged separately, and is used only to
//! convert to and from Unix time. Any other member counts from its *anchor*, the last entry that it has applied:
//!
//! ```text
//! estimate = the anchor's timestamp + the monotonic time since the anchor arrived
//! ```
//!
//! A new leader continues from this estimate, with the last entry in its log as the anchor. The leader's ReadIndex
//! responses, which followers request regularly, also contain the log time. If such a response arrived after the
//! anchor, the new leader extrapolates from that response too, and takes the higher result.
//!
//! For example, an entry with the timestamp 10,000 ms takes 30 ms to arrive, and the follower is elected 700 ms later.
//! It continues from 10,700 ms, while the old leader's time would be 10,730 ms. Existing keys expire 30 ms late.
//!
//! # Why it is correct
//!
//! An entry arrives after it was stamped. So apart from clock drift, the estimate is behind the leader's time by the
//! entry's delay, and never ahead of it. A member cannot correct for that delay: it cannot tell whether an entry was
//! delayed or its own clock has run ahead, so any correction could end a TTL early.
//!
//! # Special cases
//!
//! - After a restart, a member does not know how old its entries are. Its peers send their own estimates in their
//!   handshakes, as [*reports*](TimeReport). Until the member gets a new entry, its estimate is the minimum of these
//!   reports and of the time by its own wall clock. The result is never less than the anchor's timestamp plus the time
//!   since startup. So the downtime counts, but one fast wall clock cannot expire keys early if a peer reports a
//!   correct time.
//! - A former leader needs neither, if only its process has restarted and its log has no entry of a later term. Its
//!   monotonic clock has kept running, so the driver [tells it](LogTime::resume) the time of its last term.
//! - The reply to `TIME` expires no key, so a follower uses a [more accurate estimate](LogTime::us_at) for it.
//! - In log version 1, the log time is simply the wall clock.
//!
//! # How late keys expire after a failover
//!
//! - If the new leader kept running, keys are late by the time that its predecessor's last timestamp took to arrive.
//!   That is usually milliseconds, but seconds if the connection had just stalled, or the member was just frozen.
//! - If the new leader has restarted and got no entry since, it relies on a peer's report. Keys are then late by the
//!   sum of three terms: the delay of the last timestamp on its way to that peer, the delay of the report, and 0.2 % of
//!   the time since the last entry.
//! - If the reporting peer lacks the old leader's entries, or a member's wall clock is behind, keys are late by at most
//!   the time from the last entry to the restart. An idle cluster logs an entry every five seconds.
//!
//! Until the next commit, a follower's `READONLY` reads can see a key after its expiry, by the same amounts.
//!
//! # The accuracy of `TIME`
//!
//! On a fast network, all members show the leader's wall clock within 2 ms. A follower lags by the shortest recent
//! delay from the leader, and up to 1 ms more. Between writes, the drift of its clock adds to that. If the leader's
//! wall clock is adjusted by less than [`JUMP_MS`], `TIME` shows the change only after the next write. A member that
//! has restarted and reaches no other member shows its own wall clock.
//!
//! The reply to `TIME` needs neither the disk nor a leader. Scripts that share a log entry may run ahead of `TIME` by a
//! microsecond each, because each script gets a later time than the one before.

use std::collections::BTreeMap;

use super::batch::{Batch, Record};
use crate::member::peers::Peers;
use crate::member::peers::handshake::TimeReport;
use crate::redis::LogVersion;
use crate::redis::keyspace::clock::Clock;
use leasekv::consensus::{Consensus, Index, LogId, Term, Time};
use leasekv::id::Id;

/// The tolerance for comparing two clocks. Readings are whole milliseconds, so rounding alone can make them differ.
const ROUNDING_MS: u64 = 1;
/// A wall-clock adjustment larger than this counts as a jump. The leader writes its new wall-clock time to the log at
/// once, without waiting for a client's write.
const JUMP_MS: u64 = 50;
/// If the wall clock reads lower than expected by more than this, the step back is accepted at once. A smaller step
/// must be confirmed by the next reading.
const LARGE_STEP_BACK_US: u64 = 1_000_000;
/// The guarantees assume that the members' clocks drift apart by at most one part in this many.
const DRIFT_DIVISOR: u64 = 1_000;
/// The most that one clock can gain on another is the elapsed time divided by this. That is 0.2 %, for a clock that is
/// 0.1 % fast and a clock that is 0.1 % slow.
const GAIN_DIVISOR: u64 = 500;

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

    /// If this is a reading of another machine's clock, the lowest value that this clock can show at `now`, given the
    /// maximum drift.
    fn least_ms_at(self, now: Time) -> u64 {
        let ms = self.ms_at(now);
        ms - (ms - self.ms) / GAIN_DIVISOR
    }

    /// Like [`ms_at`](Self::ms_at), in microseconds.
    fn us_at(self, now: Time) -> u64 {
        let passed = now.since(self.at).as_micros();
        self.ms.saturating_mul(1_000).saturating_add(u64::try_from(passed).unwrap_or(u64::MAX))
    }
}

/// A reading of a leader's log time, which the driver keeps across a restart of the process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LeaderTime {
    /// The cluster's random ID, or 0 if its log has none. Another cluster has another log time.
    pub(crate) cluster_id: u64,
    pub(crate) term: Term,
    pub(crate) ms: u64,
    pub(crate) at: Time,
}

/// The entry from which a member extrapolates the log time.
#[derive(Clone, Copy, Debug, Default)]
struct Anchor {
    term: Term,
    /// The entry's timestamp, and when it arrived.
    reading: Reading,
    /// Whether the entry was read from disk. It then counts as having arrived at startup, but may be much older.
    is_restored: bool,
}

/// A member's estimate of the cluster-wide time that decides when keys expire. Each log entry carries a timestamp.
/// Between entries, the member adds the time that has passed locally.
#[derive(Clone, Debug, Default)]
pub(crate) struct LogTime {
    /// The clock by which keys expire, which only log entries advance. This is its value as of the last applied entry
    /// or, on a leader, as of the last appended entry.
    clock: Clock,
    /// The last applied entry that has a timestamp, or the snapshot that covers it.
    anchor: Anchor,
    /// The term of the leader that sent the last ReadIndex response to this member, and the time in that response.
    answer: Option<(Term, Reading)>,
    /// The term in which this member leads, and the reading from which it extrapolates the log time; `None` if it does
    /// not lead.
    leading: Option<(Term, Reading)>,
    /// This machine's wall-clock time.
    wall_clock: Reading,
    /// Whether the previous reading of the wall clock was ignored as too low.
    was_wall_clock_low: bool,
    /// The recent reading of a leader's time that had the least delay, and that leader's term. It comes from an entry
    /// or from a peer's report, and is used only for [`us_at`](Self::us_at).
    least_delayed: Option<(Term, Reading)>,
    /// The peers' reports, and when they arrived. They are updated only while `anchor` is an entry that was read from
    /// disk.
    reports: Vec<(TimeReport, Time)>,
    /// The time of the last term in which this member led before its restart; see [`resume`](Self::resume).
    resumed: Option<LeaderTime>,
    /// The last log entry that this member restored from disk at startup.
    restored: LogId,
    /// For each peer, the last log index that it may have reloaded from disk in a restart. A peer cannot learn the time
    /// for key expiry from a reloaded entry, whose age is unknown. So it needs an entry after this index.
    ///
    /// The leader sets this to its own last index when it is elected, and again when the peer disconnects.
    restored_by_peers: BTreeMap<Id, Index>,
    /// The random ID that the cluster gets if this member logs its first switch of the version.
    new_cluster_id: u64,
}

impl LogTime {
    /// `clock` is the keyspace's clock as of the log's base.
    pub(crate) fn new(consensus: &Consensus<Batch>, clock: Clock, new_cluster_id: u64) -> LogTime {
        let reading = Reading { ms: clock.ms(), at: consensus.now() };
        let anchor = Anchor { term: consensus.log().base().term, reading, is_restored: true };
        LogTime { anchor, restored: consensus.log().last(), new_cluster_id, ..LogTime::default() }
    }

    /// A reading of the log time, if this member leads. It stays the same during the term, unless the log version changes.
    pub(crate) fn leader_time(&self) -> Option<LeaderTime> {
        let (term, Reading { ms, at }) = self.leading.filter(|_| self.version().has_own_clock())?;
        Some(LeaderTime { cluster_id: self.clock.cluster_id().unwrap_or(0), term, ms, at })
    }

    /// Records the time of a term in which an earlier process of this member has led. That is ignored if the restored
    /// log has an entry of a later term, whose leader may have had an earlier time.
    pub(crate) fn resume(&mut self, time: LeaderTime) {
        self.resumed = Some(time).filter(|it| it.term >= self.restored.term);
    }

    /// The term and the reading from [`resume`](Self::resume), if they are of the cluster that has this `clock`.
    fn resumed_in(&self, clock: Clock) -> Option<(Term, Reading)> {
        let time = self.resumed.filter(|it| it.cluster_id == clock.cluster_id().unwrap_or(0))?;
        Some((time.term, Reading { ms: time.ms, at: time.at }))
    }

    /// The current version of the log format. A leader switches to a new version when it appends the upgrade entry, a
    /// follower when it applies that entry.
    pub(crate) fn version(&self) -> LogVersion {
        self.clock.log_version()
    }

    /// Estimates the cluster-wide time at `now`, in milliseconds. This time decides when keys expire.
    pub(crate) fn ms_at(&self, now: Time) -> u64 {
        match self.leading {
            _ if !self.version().has_own_clock() => self.wall_clock.ms_at(now),
            Some((_, reading)) => reading.ms_at(now).max(self.clock.ms()),
            None => self.extrapolate_from(self.anchor, now),
        }
    }

    /// Estimates the log time in microseconds, for `TIME`. A follower uses its least delayed reading, so that the
    /// result does not step back when a delayed entry arrives.
    pub(crate) fn us_at(&self, now: Time) -> u64 {
        match (self.leading, self.least_delayed) {
            _ if !self.version().has_own_clock() => self.wall_clock.us_at(now),
            (Some((_, reading)), _) => reading.us_at(now).max(self.clock.ms().saturating_mul(1_000)),
            (None, Some((_, reading))) => reading.us_at(now),
            // All members have restarted, or this one is cut off. The estimate has whole milliseconds only, so the
            // microseconds come from the local wall clock.
            (None, None) => self.ms_at(now).saturating_mul(1_000) + self.wall_clock.us_at(now) % 1_000,
        }
    }

    /// Converts a result of [`us_at`](Self::us_at) to Unix time, using the wall-clock reading in the log.
    pub(crate) fn to_unix_us(&self, us: u64) -> u64 {
        self.clock.to_unix_us(us)
    }

    /// Records a reading of the log time that comes from the leader of `term`. The reading was delayed on its way here,
    /// so it is a lower bound. Only the reading with the least delay is kept. So within a term, a new reading is
    /// ignored if it is lower than the previous one by more than clock drift can explain.
    fn note_reading(&mut self, term: Term, new: Reading) {
        let is_less_delayed = |(old_term, old): (Term, Reading)| {
            let old_us = old.us_at(new.at);
            let drift_us = (old_us - old.us_at(old.at)) / DRIFT_DIVISOR;
            term > old_term || term == old_term && new.at >= old.at && new.us_at(new.at) >= old_us - drift_us
        };
        if self.least_delayed.is_none_or(is_less_delayed) {
            self.least_delayed = Some((term, new));
        }
    }

    /// Records that a ReadIndex response from the leader of `term` arrived at `at`, and contained the log time `ms`.
    pub(crate) fn note_answer(&mut self, term: Term, ms: u64, at: Time) {
        self.answer = Some((term, Reading { ms, at }));
    }

    /// The log time from which a new leader continues.
    ///
    /// The last entry alone can give too low a time. In an idle cluster that entry is seconds old. This member may have
    /// been frozen when the entry arrived, or its machine may have been paused since, which also stops the monotonic
    /// clock. A later ReadIndex response from the same leader corrects that, and is as safe a lower bound as an entry.
    fn new_leader_ms(&self, anchor: Anchor, now: Time) -> u64 {
        let answer = self.answer.filter(|(term, reading)| *term == anchor.term && reading.at >= anchor.reading.at);
        self.extrapolate_from(anchor, now).max(answer.map_or(0, |(_, reading)| reading.ms_at(now)))
    }

    /// Extrapolates the log time from `anchor`. If the anchor was read from disk, its age is unknown. The time of
    /// this member's last term as leader is then used, or else the wall clock and the peers' reports.
    fn extrapolate_from(&self, anchor: Anchor, now: Time) -> u64 {
        let least_ms = anchor.reading.ms_at(now);
        if !anchor.is_restored {
            return least_ms;
        }
        if let Some((_, reading)) = self.resumed_in(self.clock) {
            return reading.ms_at(now).max(least_ms);
        }
        let by_time_of_day = |reading: Reading| self.clock.to_log_ms(reading.ms_at(now));
        let reported = self.reports.iter().map(|&(report, at)| match report {
            TimeReport::Counted { term, ms } if term == anchor.term.0 => Reading { ms, at }.ms_at(now),
            // Each leader's time may lag by a different amount, so a report from another term could be ahead of this
            // term's time. Fall back to the lower bound.
            TimeReport::Counted { .. } => least_ms,
            TimeReport::TimeOfDay { unix_ms } => by_time_of_day(Reading { ms: unix_ms, at }),
        });
        reported.fold(by_time_of_day(self.wall_clock), u64::min).max(least_ms)
    }

    /// This member's report of the time, for a peer. `clock` is the keyspace's clock as of the index `applied`.
    ///
    /// The peer treats a [`TimeReport::Counted`] as proof that the leader's time has reached that value, and cannot
    /// tell how old the underlying entry is. So the most that this member's clock may have gained on the leader's is
    /// subtracted from the value. Such drift adds up during a long partition.
    pub(crate) fn report(&self, now: Time, consensus: &Consensus<Batch>, applied: Index, clock: Clock) -> TimeReport {
        let (clock, anchor) = self.at_end_of_log(consensus, applied, clock);
        // If this member's last term has no timestamp yet, its time continues that of the anchor's term.
        if let Some((_, reading)) = self.resumed_in(clock).filter(|_| anchor.is_restored) {
            return TimeReport::Counted { term: anchor.term.0, ms: reading.ms_at(now) };
        }
        if anchor.is_restored || !clock.log_version().has_own_clock() {
            return TimeReport::TimeOfDay { unix_ms: self.wall_clock.ms_at(now) };
        }
        let is_own_clock = self.leading.is_some_and(|(term, _)| term == anchor.term);
        let ms = if is_own_clock { anchor.reading.ms_at(now) } else { anchor.reading.least_ms_at(now) };
        TimeReport::Counted { term: anchor.term.0, ms }
    }

    /// Records the times that the peers have reported in their handshakes.
    pub(crate) fn note_reports(&mut self, peers: &Peers) {
        if self.anchor.is_restored {
            self.reports = peers.time_reports().collect();
        }
        for (report, at) in peers.time_reports() {
            if let TimeReport::Counted { term, ms } = report {
                self.note_reading(Term(term), Reading { ms, at });
            }
        }
    }

    /// The age of the timestamp in a leader's last entry, in milliseconds.
    pub(crate) fn ms_since_stamp(&self, now: Time) -> u64 {
        self.ms_at(now).saturating_sub(self.clock.ms())
    }

    /// Whether this machine's wall clock has jumped, or differs from the last leader's. A leader should then write the
    /// new time to the log soon, because `TIME` and `EXPIREAT` take the Unix time from the log, not from the local clock.
    pub(crate) fn has_wall_clock_jumped(&self, now: Time) -> bool {
        self.is_wall_clock_off(now, JUMP_MS)
    }

    /// Whether the local wall clock differs by more than `tolerated_ms` from the Unix time according to the log. That
    /// time is the last wall-clock reading that a leader has logged (`Record::WallClock`), plus the time since then.
    fn is_wall_clock_off(&self, now: Time, tolerated_ms: u64) -> bool {
        let replicated_ms = self.clock.to_unix_ms(self.ms_at(now));
        self.version().has_own_clock() && replicated_ms.abs_diff(self.wall_clock.ms_at(now)) > tolerated_ms
    }

    /// The anchor for `entry`. `clock` must already include that entry's timestamp.
    fn anchor_at(&self, entry: LogId, clock: Clock, consensus: &Consensus<Batch>) -> Anchor {
        let at = consensus.log().held_since(entry.index).expect("the entry is in the log");
        Anchor { term: entry.term, reading: Reading { ms: clock.ms(), at }, is_restored: entry <= self.restored }
    }

    /// The clock and the anchor as they would be if all entries were applied.
    fn at_end_of_log(&self, consensus: &Consensus<Batch>, applied: Index, mut clock: Clock) -> (Clock, Anchor) {
        let mut anchor = self.anchor;
        // Entries that a snapshot has just replaced are skipped.
        let first = applied.max(consensus.log().base().index).next();
        for (index, entry) in (first.0..).map(Index).zip(consensus.log().entries_from(first)) {
            if let Some(batch) = entry.command() {
                batch.update_clock(&mut clock);
                anchor = self.anchor_at(LogId { term: entry.term, index }, clock, consensus);
            }
        }
        (clock, anchor)
    }

    /// Builds a timestamped log entry from `writes`. If needed, the entry starts with records that:
    ///
    /// - upgrade the log format to `version`, and give the cluster its random ID;
    /// - hold this machine's wall-clock time, if the Unix time according to the log differs from it.
    ///
    /// `record` is a further record for the entry.
    pub(crate) fn stamp(
        &mut self,
        now: Time,
        version: Option<LogVersion>,
        record: Option<Record>,
        writes: &[u8],
    ) -> Batch {
        let mut requests = Vec::new();
        if let Some(version) = version.filter(|it| *it > self.version()) {
            self.clock.advance_to(self.ms_at(now));
            self.clock.upgrade_to(version.number());
            self.leading = self.leading.map(|(term, _)| (term, Reading { ms: self.clock.ms(), at: now }));
            Record::Version(version.number()).pack(&mut requests);
            if self.clock.cluster_id().is_none() {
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
    pub(crate) fn note_disconnect(&mut self, consensus: &Consensus<Batch>, peer: Id) {
        self.restored_by_peers.insert(peer, consensus.log().last_index());
    }

    /// Whether some follower may have lost track of the cluster-wide time in a restart, and still needs the timestamp
    /// of a new log entry. Always `false` unless this member leads.
    pub(crate) fn has_peer_without_time(&self, consensus: &Consensus<Batch>) -> bool {
        let is_uninformed = |(peer, matched)| Some(&matched) <= self.restored_by_peers.get(&peer);
        self.version().has_own_clock() && consensus.match_indices().any(is_uninformed)
    }

    /// Records the local wall-clock time, `wall_ms`. A newly elected leader also scans its unapplied entries, so that
    /// its timestamps continue from the last one in the log.
    ///
    /// `clock` is the keyspace's expiry clock as of `applied`, the last applied index.
    pub(crate) fn update(&mut self, consensus: &Consensus<Batch>, applied: Index, clock: Clock, wall_ms: u64) {
        let now = consensus.now();
        self.note_wall_clock(Reading { ms: wall_ms, at: now });
        if consensus.is_leader() && self.leading.is_some_and(|(term, _)| term == consensus.term()) {
            return;
        }
        (self.leading, self.clock) = (None, clock);
        if consensus.is_leader() {
            let peers = consensus.members().peers().iter();
            self.restored_by_peers = peers.map(|peer| (*peer, consensus.log().last_index())).collect();
            let anchor;
            (self.clock, anchor) = self.at_end_of_log(consensus, applied, clock);
            self.leading = Some((consensus.term(), Reading { ms: self.new_leader_ms(anchor, now), at: now }));
        }
    }

    /// Records a reading of the wall clock, but filters out small steps back.
    ///
    /// A reading can be too low because it is rounded down, or because the process was paused between reading the wall
    /// clock and the monotonic clock. Logging such a reading would make the cluster's Unix time step back. So a
    /// slightly lower reading is accepted only if the next one is low too.
    fn note_wall_clock(&mut self, new: Reading) {
        let lag_us = self.wall_clock.us_at(new.at).saturating_sub(new.us_at(new.at));
        let is_beyond_rounding = lag_us > ROUNDING_MS * 1_000;
        let has_stepped_back = lag_us > LARGE_STEP_BACK_US || is_beyond_rounding && self.was_wall_clock_low;
        self.was_wall_clock_low = is_beyond_rounding && !has_stepped_back;
        if lag_us == 0 || has_stepped_back {
            self.wall_clock = new;
        }
    }

    /// Records that the leader's snapshot was just installed. `clock` is the clock in that snapshot.
    pub(crate) fn note_snapshot(&mut self, consensus: &Consensus<Batch>, clock: Clock) {
        let reading = Reading { ms: clock.ms(), at: consensus.now() };
        self.anchor = Anchor { term: consensus.log().base().term, reading, is_restored: false };
        self.note_reading(self.anchor.term, reading);
    }

    /// Records that `entry` was just applied. `clock` is the keyspace's clock after that entry.
    pub(crate) fn note_applied(&mut self, consensus: &Consensus<Batch>, entry: LogId, clock: Clock) {
        self.anchor = self.anchor_at(entry, clock, consensus);
        if !self.anchor.is_restored {
            self.note_reading(entry.term, self.anchor.reading);
        }
        if self.leading.is_none() {
            self.clock = clock;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::member::peers::Metadata;
    use leasekv::consensus::{Members, Options};

    fn at(ms: u64) -> Time {
        Time::from_epoch(Duration::from_millis(ms))
    }

    fn reading(ms: u64, at_ms: u64) -> Reading {
        Reading { ms, at: at(at_ms) }
    }

    /// The log's time and the wall clock both show 10 s at time 0.
    fn follower() -> LogTime {
        let mut clock = Clock::default();
        clock.upgrade_to(LogVersion::LATEST.number());
        clock.advance_to(10_000);
        let anchor = Anchor { term: Term(2), reading: reading(10_000, 0), is_restored: false };
        LogTime { clock, anchor, wall_clock: reading(10_000, 0), ..LogTime::default() }
    }

    fn leader() -> LogTime {
        LogTime { leading: Some((Term(2), reading(10_000, 0))), ..follower() }
    }

    #[test]
    fn the_wall_clock_steps_back_only_by_over_a_second_or_by_two_readings_in_a_row() {
        for (readings, expected) in [
            (&[10_001][..], 10_001),
            (&[9_999, 9_999], 10_000),
            (&[9_998], 10_000),
            (&[9_998, 9_998], 9_998),
            (&[9_998, 9_999, 9_998], 10_000),
            (&[9_998, 9_998, 9_996], 9_998),
            (&[9_000], 10_000),
            (&[8_999], 8_999),
        ] {
            let mut time = follower();
            readings.iter().for_each(|ms| time.note_wall_clock(reading(*ms, 0)));
            assert_eq!(time.wall_clock.ms, expected, "{readings:?}");
        }
    }

    #[test]
    fn a_step_of_over_50_ms_needs_an_entry_and_one_of_2_ms_joins_the_next() {
        for (step_ms, has_jumped, is_logged) in
            [(1, false, false), (2, false, true), (50, false, true), (51, true, true)]
        {
            for wall_ms in [10_000 - step_ms, 10_000 + step_ms] {
                let mut time = LogTime { wall_clock: reading(wall_ms, 0), ..leader() };
                assert_eq!(time.has_wall_clock_jumped(at(500)), has_jumped, "{wall_ms}");
                assert_eq!(time.stamp(at(500), None, None, &[]).at_ms, 10_500);
                let unix_ms = if is_logged { wall_ms } else { 10_000 };
                assert_eq!(time.to_unix_us(10_000_007), 1_000 * unix_ms + 7, "{wall_ms}");
                assert!(!time.has_wall_clock_jumped(at(500)));
            }
        }
    }

    #[test]
    fn time_has_microseconds_in_each_role() {
        let (wall_clock, least_delayed) = (reading(70_000, 0), Some((Term(2), reading(20_000, 0))));
        for (role, time, expected) in [
            ("leader", LogTime { least_delayed, ..leader() }, 10_001_234),
            (
                "leader behind its entry",
                LogTime { leading: Some((Term(2), reading(9_000, 0))), ..leader() },
                10_000_000,
            ),
            ("follower", LogTime { least_delayed, ..follower() }, 20_001_234),
            ("follower without a reading", follower(), 10_001_234),
            ("member of version 1", LogTime { least_delayed, clock: Clock::default(), ..leader() }, 70_001_234),
        ] {
            assert_eq!(
                LogTime { wall_clock, ..time }.us_at(Time::from_epoch(Duration::from_micros(1_234))),
                expected,
                "{role}"
            );
        }
    }

    #[test]
    fn a_follower_keeps_its_reading_unless_the_next_is_later_or_lags_by_no_more_than_drift() {
        // After 10 s, the first reading shows 20 s, and the clocks may have drifted by 10 ms.
        for (term, ms, at_ms, expected_ms) in [
            (2, 20_005, 11_000, 20_005),
            (2, 19_990, 11_000, 19_990),
            (2, 19_989, 11_000, 20_000),
            (2, 15_000, 999, 20_000),
            (3, 15_000, 11_000, 15_000),
            (1, 25_000, 11_000, 20_000),
        ] {
            let members = Members::new(Id(1), &[Id(2)]);
            let mut peers =
                Peers::start(&members, String::new(), 8, &Metadata::new(), at(0)).expect("nothing is stored");
            let mut time = LogTime { least_delayed: Some((Term(2), reading(10_000, 1_000))), ..follower() };
            peers.note_time(at(at_ms), Id(2), TimeReport::Counted { term, ms });
            time.note_reports(&peers);
            assert_eq!(time.us_at(at(11_000)), 1_000 * expected_ms, "term {term}, {ms} at {at_ms}");
            assert_eq!(time.ms_at(at(11_000)), 21_000, "keys expire by the entry");
        }
    }

    #[test]
    fn a_snapshot_gives_the_time_as_an_entry_does() {
        let consensus = Consensus::new(Id(1), &[Id(2)], Options::default(), 1, at(1_000));
        let mut time = LogTime { least_delayed: Some((Term(0), reading(10_000, 0))), ..follower() };
        let mut clock = time.clock;
        clock.advance_to(50_000);
        time.note_snapshot(&consensus, clock);
        assert_eq!((time.ms_at(at(1_500)), time.us_at(at(1_500))), (50_500, 50_500_000));
    }

    #[test]
    fn a_new_leader_uses_an_answer_only_if_it_is_of_the_last_entrys_term_and_came_after_it() {
        let anchor = Anchor { term: Term(2), reading: reading(10_000, 1_000), is_restored: false };
        for (term, ms, at_ms, expected) in [
            (2, 15_000, 2_000, 16_000),
            (2, 15_000, 1_000, 17_000),
            (2, 15_000, 999, 12_000),
            (2, 10_500, 2_000, 12_000),
            (1, 15_000, 2_000, 12_000),
            (3, 15_000, 2_000, 12_000),
        ] {
            let mut time = follower();
            time.note_answer(Term(term), ms, at(at_ms));
            assert_eq!(time.new_leader_ms(anchor, at(3_000)), expected, "term {term}, {ms} at {at_ms}");
        }
    }

    #[test]
    fn a_former_leader_resumes_its_time_unless_its_log_has_a_later_term_or_another_cluster_id() {
        for (cluster_id, term, ms, expected) in [
            (0, 2, 20_000, 20_100),
            (0, 3, 60_000, 60_100),
            (0, 2, 5_000, 10_100),
            (0, 1, 20_000, 50_100),
            (7, 2, 20_000, 50_100),
        ] {
            let restored = LogId { term: Term(2), index: Index(9) };
            let mut time = LogTime { restored, wall_clock: reading(50_000, 0), ..follower() };
            time.anchor.is_restored = true;
            time.resume(LeaderTime { cluster_id, term: Term(term), ms, at: at(0) });
            assert_eq!(time.ms_at(at(100)), expected, "term {term}, {ms}");
            time.anchor.is_restored = false;
            assert_eq!(time.ms_at(at(100)), 10_100, "a new entry replaces it");
        }
    }

    #[test]
    fn a_restarted_member_takes_the_earliest_time_but_none_before_its_last_entry() {
        let (count, day) = (|term, ms| TimeReport::Counted { term, ms }, |unix_ms| TimeReport::TimeOfDay { unix_ms });
        for (reports, expected) in [
            (vec![], 50_100),
            (vec![day(60_000)], 50_100),
            (vec![day(40_000), count(2, 30_000)], 30_100),
            (vec![day(20_000), count(2, 30_000)], 20_100),
            (vec![count(3, 30_000)], 10_100),
            (vec![day(5_000)], 10_100),
        ] {
            let reports = reports.into_iter().map(|report| (report, at(0))).collect();
            let mut time = LogTime { reports, wall_clock: reading(50_000, 0), ..follower() };
            time.anchor.is_restored = true;
            assert_eq!(time.ms_at(at(100)), expected, "{:?}", time.reports);
        }
    }
}
