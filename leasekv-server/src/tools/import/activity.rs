//! Reads counters from the `INFO all` of the Redis that an import copies. No I/O.
//!
//! The counters show whether clients still write. They also reveal changes that [tracking](super::tracking) misses.
//! Tracking is the `CLIENT TRACKING` connection on which `--follow` receives the names of changed keys.

use std::ops::RangeInclusive;

use super::connection::Value;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Activity {
    /// The number of writes since the last save. Some servers count an expiry as a write, and others do not.
    pub writes: i64,
    /// `rdb_last_save_time` and `rdb_bgsave_in_progress`. A change in them shows when a save may have reset `writes`.
    pub saves: [Option<i64>; 2],
    /// The calls of `FLUSHDB` and `FLUSHALL`.
    pub flushes: u64,
    /// The calls of `SWAPDB`.
    pub swaps: u64,
    /// The calls of `XGROUP` and `XSETID`. They can change even a stream without groups, and tracking does not report
    /// them.
    pub stream_calls: u64,
    /// The calls of `INFO`. If this number falls, the statistics were reset.
    pub info_calls: u64,
    pub expired_keys: i64,
    /// The number of hash fields that have expired. An expiring field makes tracking report its key, although no client
    /// has written.
    pub expired_fields: Option<i64>,
    /// A replica may lag, and counts its master's expiries as writes.
    pub is_replica: bool,
}

impl Activity {
    /// `None` if the reply lacks the counters.
    pub(super) fn of(info: &Value) -> Option<Activity> {
        let number = |name| info.info(name)?.parse().ok();
        // Such as `cmdstat_xgroup|create:calls=3,usec=20`.
        let calls = |commands: &[&str]| {
            let counts = info.info_lines().filter_map(|(name, line)| {
                let command = name.strip_prefix("cmdstat_")?.split('|').next()?;
                let calls = line.strip_prefix("calls=")?.split(',').next()?;
                calls.parse::<u64>().ok().filter(|_| commands.contains(&command))
            });
            counts.fold(0, u64::saturating_add)
        };
        info.bytes().split(|byte| *byte == b'\n').find(|line| line.starts_with(b"# Commandstats"))?;
        Some(Activity {
            writes: number("rdb_changes_since_last_save")?,
            saves: [number("rdb_last_save_time"), number("rdb_bgsave_in_progress")],
            flushes: calls(&["flushdb", "flushall"]),
            swaps: calls(&["swapdb"]),
            stream_calls: calls(&["xgroup", "xsetid"]),
            info_calls: calls(&["info"]),
            expired_keys: number("expired_keys").unwrap_or(0),
            expired_fields: number("expired_subkeys").or(number("expired_fields")),
            is_replica: info.info("role") == Some("slave"),
        })
    }

    /// The number of keys and fields that have expired.
    pub(super) fn expiries(&self) -> i64 {
        self.expired_keys.saturating_add(self.expired_fields.unwrap_or(0))
    }
}

/// Reads a count, such as `expires=`, from a line of `INFO keyspace` such as `db0:keys=3,expires=0,subexpiry=0`.
pub(super) fn keyspace_count(info: &Value, database: usize, name: &str) -> Option<u64> {
    info.info(&format!("db{database}"))?.split(',').find_map(|it| it.strip_prefix(name)?.parse().ok())
}

/// Lower and upper bounds on the number of keys in `database` that cannot expire, from a reply to `INFO keyspace`.
///
/// A hash without a TTL of its own still disappears when all its fields expire. The reply counts the hashes with field
/// TTLs, but does not say how many of them also have a TTL of their own, and so only a range is known.
pub(super) fn persistent_keys(info: &Value, database: usize) -> RangeInclusive<u64> {
    let count = |name| keyspace_count(info, database, name).unwrap_or(0);
    let most = count("keys=").saturating_sub(count("expires="));
    most.saturating_sub(count("subexpiry=").max(count("keys_with_volatile_items=")))..=most
}

#[cfg(test)]
mod tests {
    use super::*;

    fn info(lines: &str) -> Value {
        Value::Text(lines.replace(';', "\r\n").into())
    }

    #[test]
    fn subcommands_count_for_their_command_and_missing_counters_are_noticed() {
        let calls =
            "# Commandstats;cmdstat_xgroup|create:calls=2,usec=9;cmdstat_xsetid:calls=1,usec=9;cmdstat_xadd:calls=7";
        let activity = Activity::of(&info(&format!("rdb_changes_since_last_save:5;{calls}"))).expect("it has all");
        assert_eq!((activity.writes, activity.stream_calls, activity.swaps), (5, 3, 0));
        assert_eq!([calls, "rdb_changes_since_last_save:5"].map(|lines| Activity::of(&info(lines))), [None, None]);
    }

    #[test]
    fn keys_with_a_ttl_are_not_counted() {
        let lines = "# Keyspace;db0:keys=3,expires=1,avg_ttl=5;db2:keys=1,expires=1,avg_ttl=5;db11:keys=4,expires=0";
        assert_eq!([0, 1, 2, 11].map(|it| persistent_keys(&info(lines), it)), [2..=2, 0..=0, 0..=0, 4..=4]);
        assert_eq!(persistent_keys(&info("db0:keys=9,expires=2,avg_ttl=5,subexpiry=3"), 0), 4..=7);
    }
}
