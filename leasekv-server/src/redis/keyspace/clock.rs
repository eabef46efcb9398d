//! The log's clock, which shows the same time on all members and decides when keys expire. Also the version of the
//! log's contents.

/// The first version of the log's contents, in which the log's time is the leader's time of day. From version 2 on, the
/// log's time is independent of the time of day.
pub const FIRST_VERSION: u32 = 1;
/// The first version whose log has the cluster's configuration.
pub const CONFIGURED_VERSION: u32 = 3;
/// The first version with hashes, sets, sorted sets, streams and channels, and with lists of any length.
pub const TYPES_VERSION: u32 = 3;
/// The latest version of the log's contents.
pub const LATEST_VERSION: u32 = 3;

/// The state of the log's clock after an entry. Keys expire by this clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Clock {
    /// The log's time in milliseconds. It never decreases.
    pub(super) ms: u64,
    /// The difference between the leader's time of day and the log's time, in milliseconds. Always 0 in version 1 of
    /// the log's contents.
    ahead_ms: i64,
    version: u32,
}

impl Default for Clock {
    fn default() -> Clock {
        Clock {
            ms: 0,
            ahead_ms: 0,
            version: FIRST_VERSION,
        }
    }
}

impl Clock {
    /// The log's time, in milliseconds.
    pub fn ms(&self) -> u64 {
        self.ms
    }

    /// The version of the log's contents.
    pub fn version(&self) -> u32 {
        self.version
    }

    /// The leader's time of day at the present log's time, in milliseconds since 1970.
    pub fn day_ms(&self) -> u64 {
        self.since_1970(self.ms)
    }

    /// Advances the log's time to `ms`. An earlier time has no effect.
    pub fn go_on(&mut self, ms: u64) {
        self.ms = self.ms.max(ms);
    }

    /// Stores that the leader's time of day is `day_ms` at the present log's time. Both are in milliseconds.
    pub fn set_day(&mut self, day_ms: u64) {
        self.ahead_ms = day_ms.cast_signed().wrapping_sub(self.ms.cast_signed());
    }

    /// Switches to a later version of the log's contents. Does nothing if `version` is not later than the present one.
    pub fn switch(&mut self, version: u32) {
        self.version = self.version.max(version);
    }

    /// Converts the log's time to milliseconds since 1970.
    pub fn since_1970(&self, ms: u64) -> u64 {
        ms.saturating_add_signed(self.ahead_ms)
    }

    /// Converts a time of day to the log's time, in milliseconds. Returns 0 for a time before the beginning of the
    /// log.
    pub fn at_day(&self, day_ms: u64) -> u64 {
        let ms = i64::try_from(day_ms).ok().and_then(|ms| self.of_log(ms));
        ms.map_or(u64::MAX, |ms| ms.max(0).cast_unsigned())
    }

    /// Converts milliseconds since 1970 to the log's time. The result is negative for a time before the beginning of
    /// the log, and `None` if it is out of range.
    pub(super) fn of_log(&self, since_1970_ms: i64) -> Option<i64> {
        since_1970_ms.checked_sub(self.ahead_ms)
    }
}

/// The error for a version of the log's contents that this program cannot read.
pub fn unknown_version(version: u64) -> String {
    format!(
        "this has version {version} of the log's contents, and this program reads versions up to {LATEST_VERSION}: a newer one \
         is needed"
    )
}
