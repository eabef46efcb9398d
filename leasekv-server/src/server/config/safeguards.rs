//! The settings that protect against operator mistakes and faulty clocks: the retention of the history,
//! `--refuse-flush`, `--reads`, `--reload-on-change` and `--insecure`.
//!
//! The *history* consists of old snapshots and log files, which are kept for point-in-time recovery.

use std::time::Duration;

use super::options::GivenOptions;
use super::values::{may_be_months, read_duration, read_flag};

#[derive(Clone, Copy, Debug, Default)]
pub struct Safeguards {
    pub(crate) retention: Retention,
    /// Whether `--max-memory` was given. The settings show `0` and a missing option alike, but only the latter gets a
    /// default.
    pub(crate) has_max_memory: bool,
    /// Whether `FLUSHALL` and `FLUSHDB` are refused.
    pub(crate) refuses_flush: bool,
    /// Whether the leader answers reads alone while it holds a lease (`--reads lease`).
    pub(crate) has_lease_reads: bool,
    /// Whether changed passwords, users and certificates are reloaded without SIGHUP.
    pub(crate) reloads_on_change: bool,
    /// Whether the operator accepts a cluster port without a password (`--insecure`).
    pub(crate) is_insecure: bool,
}

/// How much history is kept.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Retention {
    /// How long a generation is kept after the next one has begun. A generation is a snapshot and the log up to the
    /// next snapshot. Zero switches the history off.
    pub time: Duration,
    /// The size limit from `--max-history`. It does not count the oldest generation, or the files that are still in
    /// use. `None` selects the default.
    pub max_bytes: Option<u64>,
}

impl Default for Retention {
    fn default() -> Retention {
        Retention { time: Duration::from_secs(24 * 3_600), max_bytes: None }
    }
}

impl Safeguards {
    /// Removes the safeguard options from `given`, and parses them.
    ///
    /// # Errors
    ///
    /// An error message with the option, its value and the expected values.
    pub fn take(given: &mut GivenOptions) -> Result<Safeguards, String> {
        let expected = match given.value("keep-history").is_some_and(may_be_months) {
            true => {
                "a unit other than M, which could mean minutes or months. Write 1m for a minute, and 30d for a month"
            }
            false => "a time with its unit, such as 30s, 90m, 24h or 7d, or 0",
        };
        let time = given.take("keep-history", expected, |text| read_duration(text).filter(|_| !may_be_months(text)))?;
        let max_bytes = given.take_size("max-history")?;
        let refuses_flush = given.take("refuse-flush", "yes or no", read_flag)?.unwrap_or(false);
        let is_lease = |text: &str| matches!(text, "lease" | "quorum").then_some(text == "lease");
        let has_lease_reads = given.take("reads", "lease or quorum", is_lease)?.unwrap_or(false);
        let time = time.unwrap_or(Retention::default().time);
        Ok(Safeguards {
            retention: Retention { time, max_bytes: max_bytes.map(|bytes| bytes as u64) },
            has_max_memory: given.has("max-memory"),
            refuses_flush,
            has_lease_reads,
            reloads_on_change: given.take("reload-on-change", "yes or no", read_flag)?.unwrap_or(false),
            // `Settings` needs this option too, and reports an invalid value.
            is_insecure: given.value("insecure").and_then(read_flag).unwrap_or(false),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_is_a_day_of_history_and_quorum_reads() {
        for (line, expected) in [
            ("", Some((86_400, None, false, false))),
            ("--keep-history 90m --refuse-flush --reads lease", Some((5_400, None, true, true))),
            ("--keep-history 0 --max-history 0 --reads quorum", Some((0, Some(0), false, false))),
            ("--keep-history 1H30M --max-history 4b", Some((5_400, Some(4), false, false))),
            ("--keep-history 5MIN --max-history 100000", Some((300, Some(100_000), false, false))),
            ("--keep-history 24", None),
            ("--keep-history 1M", None),
            ("--max-history 99999", None),
            ("--reads local", None),
        ] {
            let mut given = GivenOptions::of(line);
            let parts = |it: Safeguards| {
                (it.retention.time.as_secs(), it.retention.max_bytes, it.refuses_flush, it.has_lease_reads)
            };
            assert_eq!(Safeguards::take(&mut given).ok().map(parts), expected, "{line}");
        }
    }
}
