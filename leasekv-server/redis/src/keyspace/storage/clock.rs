//! The clock that decides when keys expire, and the version numbers of the log format.
//!
//! Only the timestamps in log entries advance the clock, so all members agree on which keys have expired. The clock's
//! reading is also called the *log's time*.

use crate::LogVersion;
use crate::number::Digits;

/// The oldest version of the log format. In this version, key expiry follows the leader's wall clock. In later
/// versions, it is independent of wall clocks.
pub const FIRST_VERSION: u32 = LogVersion::FIRST.number();
/// The log format version that adds hashes, sets, sorted sets, streams and channels. It also lifts the size limit on
/// lists.
pub(crate) const TYPES_VERSION: u32 = LogVersion::TYPES.number();
/// The log format version from which scripts handle null arrays, doubles and carriage returns as Redis does. Entries of
/// earlier versions keep the old behaviour, so that replaying them gives the same data.
pub const SCRIPT_FIXES_VERSION: u32 = LogVersion::SCRIPT_FIXES.number();
/// The log format version from which the leader runs scripts and transactions first, and logs only their writes.
pub const OUTCOME_VERSION: u32 = LogVersion::OUTCOMES.number();
pub const LATEST_VERSION: u32 = LogVersion::LATEST.number();

/// The clock that decides when keys expire, together with the version of the log format and the cluster's logged ID.
/// Only log entries change it, so it is the same on all members after the same entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Clock {
    /// The clock's reading in milliseconds. It never decreases.
    pub(in crate::keyspace) ms: u64,
    /// How far the leader's wall clock is ahead of this clock, in milliseconds. Always 0 in version 1 of the log
    /// format.
    unix_offset_ms: i64,
    version: u32,
    cluster_id: Option<u64>,
}

impl Default for Clock {
    fn default() -> Clock {
        Clock { ms: 0, unix_offset_ms: 0, version: FIRST_VERSION, cluster_id: None }
    }
}

impl Clock {
    pub fn ms(&self) -> u64 {
        self.ms
    }

    /// The version of the log format.
    pub fn version(&self) -> u32 {
        self.version
    }

    pub fn log_version(&self) -> LogVersion {
        LogVersion::new(self.version)
    }

    /// How scores are written in this log version.
    pub(crate) fn digits(&self) -> Digits {
        Digits::of(self.log_version())
    }

    /// The random ID that the cluster has logged with its switch to version 5.
    pub fn cluster_id(&self) -> Option<u64> {
        self.cluster_id
    }

    /// Sets the cluster's logged ID, unless it has one.
    pub fn set_cluster_id(&mut self, id: u64) {
        self.cluster_id.get_or_insert(id);
    }

    /// The current reading of this clock, as Unix time in milliseconds.
    pub fn unix_ms(&self) -> u64 {
        self.to_unix_ms(self.ms)
    }

    /// Advances the clock to `ms`. An earlier time has no effect.
    pub fn advance_to(&mut self, ms: u64) {
        self.ms = self.ms.max(ms);
    }

    /// Records the offset between this clock and the leader's wall clock, which now shows `unix_ms` (Unix time in
    /// milliseconds).
    pub fn set_unix_time(&mut self, unix_ms: u64) {
        self.unix_offset_ms = unix_ms.cast_signed().wrapping_sub(self.ms.cast_signed());
    }

    /// Switches to a later version of the log format. Does nothing if `version` is not later than the present one.
    pub fn upgrade_to(&mut self, version: u32) {
        self.version = self.version.max(version);
    }

    /// Converts a reading of this clock to Unix time in milliseconds.
    pub fn to_unix_ms(self, ms: u64) -> u64 {
        ms.saturating_add_signed(self.unix_offset_ms)
    }

    /// The same in microseconds.
    pub fn to_unix_us(self, us: u64) -> u64 {
        us.saturating_add_signed(self.unix_offset_ms.saturating_mul(1_000))
    }

    /// Converts Unix time to a reading of this clock, both in milliseconds. Returns 0 for a time before this clock's
    /// zero, and `u64::MAX` on overflow.
    pub fn to_log_ms(self, unix_ms: u64) -> u64 {
        let ms = i64::try_from(unix_ms).ok().and_then(|ms| self.to_signed_log_ms(ms));
        ms.map_or(u64::MAX, |ms| ms.max(0).cast_unsigned())
    }

    /// Converts Unix time to a reading of this clock, both in milliseconds. The result is negative for a time before
    /// this clock's zero, and `None` on overflow.
    pub(in crate::keyspace) fn to_signed_log_ms(self, unix_ms: i64) -> Option<i64> {
        unix_ms.checked_sub(self.unix_offset_ms)
    }
}

/// The error for a version of the log format that this program cannot read.
pub fn unknown_version(version: u64) -> String {
    format!(
        "the data has log version {version}, but this program reads versions up to {LATEST_VERSION}: a newer one is needed"
    )
}
