//! What the source's `INFO all` tells about changes that [tracking](super::tracking) does not name. No I/O.

use std::ops::RangeInclusive;

use super::connection::Value;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Activity {
    /// The number of writes since the last save. Whether an expiry is one depends on the server.
    pub writes: i64,
    /// Changes with each save, which lowers `writes`.
    pub saves: [Option<i64>; 2],
    pub flushes: u64,
    pub swaps: u64,
    /// The calls that can change a stream without groups, and send no name.
    pub stream_calls: u64,
    /// The calls of `INFO`. They only fall if the statistics were reset.
    pub surveys: u64,
    pub expired_keys: i64,
    /// The number of hash fields that have expired. Each has sent the name of a key that may still exist.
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
            surveys: calls(&["info"]),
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

/// The least and the most keys that cannot expire in `database`, from a reply to `INFO keyspace`. A hash can if its fields
/// have lifetimes, but the reply does not tell whether it is also counted as a key with a lifetime.
pub(super) fn lasting_keys(info: &Value, database: usize) -> RangeInclusive<u64> {
    let line = info.info(&format!("db{database}")).unwrap_or_default();
    let count = |name: &str| line.split(',').find_map(|it| it.strip_prefix(name)?.parse::<u64>().ok()).unwrap_or(0);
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
    fn keys_with_a_lifetime_are_not_counted() {
        let lines = "# Keyspace;db0:keys=3,expires=1,avg_ttl=5;db2:keys=1,expires=1,avg_ttl=5;db11:keys=4,expires=0";
        assert_eq!([0, 1, 2, 11].map(|it| lasting_keys(&info(lines), it)), [2..=2, 0..=0, 0..=0, 4..=4]);
        assert_eq!(lasting_keys(&info("db0:keys=9,expires=2,avg_ttl=5,subexpiry=3"), 0), 4..=7);
    }
}
