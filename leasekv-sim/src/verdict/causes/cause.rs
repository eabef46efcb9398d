//! Shared code for the rules that diagnose a failed run: their input (`RuleInput`), and text helpers.

use std::time::Duration;

use crate::config::Config;
use crate::record::observed::Observed;
use crate::record::run_data::Evidence;
use crate::record::stats::Counters;
use crate::verdict::history_check::Linearizability;
use crate::verdict::scoring::{Verdict, min_messages};
use leasekv::id::Id;

/// When a run ends, requests younger than this had no time to be answered.
const IN_FLIGHT: Duration = Duration::from_secs(1);

/// The input of the diagnostic rules: a finished run's config, records and verdict.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RuleInput<'a> {
    pub config: &'a Config,
    pub duration: Duration,
    /// The run's statistics, such as message counts and latencies.
    pub counters: &'a Counters,
    /// Facts collected at the end of the run, such as the number of unanswered requests.
    pub evidence: &'a Evidence,
    /// Details for diagnosing the run, such as which replica redirected clients where.
    pub observed: &'a Observed,
    /// The verdict by the university course's rules.
    pub verdict: &'a Verdict,
    pub linearizability: &'a Linearizability,
}

impl RuleInput<'_> {
    /// Whether the run has a failing verdict, or a history that is not linearizable.
    pub(super) fn failed(&self) -> bool {
        !self.verdict.passed() || self.linearizability.is_linearizable() == Some(false)
    }

    /// Whether a request made at `time` was cut short by the end of the run.
    pub(super) fn is_in_flight(&self, time: Duration) -> bool {
        self.duration < time + IN_FLIGHT
    }

    /// Whether a replica had been killed or had died by `time`, or was ever restarted.
    pub(super) fn was_down(&self, id: Id, time: Duration) -> bool {
        let mut replica = self.observed.replicas.iter().filter(|it| it.id == id);
        replica.any(|it| !it.started.is_zero() || it.down_since().is_some_and(|since| since <= time))
    }

    /// Whether the run failed because of too many unanswered requests.
    pub(super) fn has_too_many_unanswered(&self) -> bool {
        let (config, drawn, found) = (self.config, self.counters, self.evidence);
        let beyond = |left: u64, drawn: u64, limit: f64| left as f64 > drawn as f64 * limit;
        let (gets, puts) = (config.maximum_get_fail_fraction, config.maximum_put_fail_fraction);
        beyond(found.unanswered_get, drawn.generated_get, gets)
            || beyond(found.unanswered_put, drawn.generated_put, puts)
    }

    /// Whether the replicas acknowledged puts, but exchanged too few messages to have replicated them.
    pub(super) fn has_too_few_messages(&self) -> bool {
        self.evidence.any_put_acknowledged && (self.counters.total_msgs as f64) < min_messages(self.config)
    }
}

/// Formats a time in seconds, such as `1.250 s`.
pub(crate) fn seconds(time: Duration) -> String {
    format!("{:.3} s", time.as_secs_f64())
}

/// Formats a duration in milliseconds, such as `12.5 ms`.
pub(crate) fn milliseconds(time: Duration) -> String {
    format!("{:.1} ms", time.as_secs_f64() * 1e3)
}

/// Formats a duration in milliseconds, or in microseconds if it is shorter than one.
pub(super) fn interval(time: Duration) -> String {
    match time.as_micros() {
        0 => "less than 1 µs".to_owned(),
        micros @ 1..1_000 => format!("{micros} µs"),
        _ => milliseconds(time),
    }
}

/// Formats a number with its noun, in the singular or the plural.
pub(crate) fn plural(count: u64, thing: &str) -> String {
    match count {
        1 => format!("1 {thing}"),
        _ => format!("{count} {thing}s"),
    }
}

/// Joins items into an English list, such as "a, b and c".
pub(crate) fn join_with_and(items: &[String]) -> String {
    match items {
        [] => String::new(),
        [one] => one.clone(),
        [first @ .., last] => format!("{} and {last}", first.join(", ")),
    }
}

/// Formats IDs as "0001, 0002 and 0003".
pub(super) fn list(ids: &[Id]) -> String {
    join_with_and(&ids.iter().map(Id::to_string).collect::<Vec<_>>())
}

/// Formats IDs as "replica 0001" or "replicas 0001 and 0002".
pub(super) fn format_replicas(ids: &[Id]) -> String {
    format!("{} {}", if ids.len() == 1 { "replica" } else { "replicas" }, list(ids))
}
