//! Explains why a run missed the best possible grade for a metric. Depending on the metric, the explanation lists
//! message counts, duplicate answers or failed requests.

use super::causes::{by_count, join_with_and, milliseconds, seconds};
use super::report::Report;
use super::scoring::{failure_count, lost_tiers};
use crate::config::Metric;
use crate::record::journal::Fate;
use crate::record::observed::{MessageTypeCounts, Phase, Unanswered};

/// The maximum number of message types or duplicate answers that an explanation lists.
const MAX_SHOWN: usize = 3;

/// Explains in a few lines why the run missed the best possible grade for `metric`. Returns no lines if the run got
/// that grade, or if the metric is the latency.
pub(crate) fn explain(report: &Report, metric: Metric) -> Vec<String> {
    let index = metric as usize;
    let tier = report.verdict.tiers[index];
    if lost_tiers(tier, report.verdict.reachable[index]) == 0 {
        return Vec::new();
    }
    match metric {
        Metric::TotalMsgs => messages(report),
        Metric::Failures => failures(report),
        Metric::Duplicates => duplicates(report),
        Metric::MedianLatency => Vec::new(),
    }
}

fn messages(report: &Report) -> Vec<String> {
    let types = &report.observed.types;
    let total: u64 = types.iter().map(MessageTypeCounts::count).sum();
    let phases = Phase::ALL.iter().enumerate().map(|(at, phase)| {
        let count: u64 = types.iter().map(|it| it.phases[at]).sum();
        (phase, at, count)
    });
    let mut phases: Vec<_> = phases.filter(|(_, _, count)| *count > 0).collect();
    phases.sort_by_key(|(_, _, count)| std::cmp::Reverse(*count));
    let lines = phases.into_iter().map(|(phase, at, count)| {
        let mut of: Vec<&MessageTypeCounts> = by_count(types);
        of.sort_by_key(|it| std::cmp::Reverse(it.phases[at]));
        let of = of.iter().filter(|it| it.phases[at] > 0).take(MAX_SHOWN);
        let of: Vec<String> = of.map(|it| format!("{} {}", it.kind, it.phases[at])).collect();
        let share = count as f64 / total.max(1) as f64 * 100.0;
        format!("{}: {count} ({share:.0} %): {}", phase.name(), join_with_and(&of))
    });
    lines.collect()
}

fn duplicates(report: &Report) -> Vec<String> {
    let all = &report.observed.duplicates;
    let mut lines: Vec<String> = all
        .iter()
        .take(MAX_SHOWN)
        .map(|it| {
            let (first, by) = it.first;
            format!(
                "#{} ({}) was answered by {by} at {}, and again by {} {} later",
                it.request,
                it.op.name(),
                seconds(first),
                it.by,
                milliseconds(it.time.saturating_sub(first))
            )
        })
        .collect();
    lines.extend(more(report.counters.duplicates, lines.len()));
    lines
}

/// Names the first attempts that count as failures, and counts the others.
pub(crate) fn failures(report: &Report) -> Vec<String> {
    let mut lines: Vec<String> = report.timeline.failures.iter().map(|it| it.text.clone()).collect();
    lines.extend(more(failure_count(&report.counters, &report.evidence), lines.len()));
    lines
}

/// Describes what happened to an unanswered request, for example that the network lost it.
pub(crate) fn last_seen(attempt: &Unanswered) -> String {
    let at = seconds(attempt.time);
    let why = match (attempt.fate, attempt.to) {
        (Fate::Lost, _) => "the network lost it",
        (_, None) => "no replica was alive to receive it",
        (Fate::NotReady, _) => "it had not sent its hello",
        (Fate::Dead, Some(to)) => return format!("sent to {to} at {at}, the moment of its kill"),
        // It need not have arrived: the receiver may have been paused, or have died while it was in flight.
        (_, Some(to)) => return format!("sent to {to} at {at}"),
    };
    match attempt.to {
        Some(to) => format!("{to} did not get it at {at}: {why}"),
        None => format!("lost at {at}: {why}"),
    }
}

fn more(count: u64, shown: usize) -> Option<String> {
    let left = count.saturating_sub(shown as u64);
    (left > 0).then(|| format!("and {left} more"))
}
