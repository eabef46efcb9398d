//! Formats a run as text for people.
//!
//! This module only converts reports to lines, with colours if requested. It must never decide whether a run is good.

use std::fmt::Write;
use std::time::Duration;

use console::Style;

use super::paint::Paint;
use super::reasons::{self, Told};
use super::{table, why};
use crate::config::Config;
use crate::config::Metric;
use crate::record::host_delays::{HostDelays, Waiter};
use crate::record::stats::{Counters, mean, median, percentile};
use crate::trace::Violation;
use crate::verdict::causes::{CauseKind, Diagnosis, plural};
use crate::verdict::history_check::Linearizability;
use crate::verdict::recovery::DID_NOT_RECOVER;
use crate::verdict::report::Report;
use crate::verdict::scoring::{MORE_INCORRECT, Tier, UNPASSABLE, failure_count, incorrect_count, percent};
use crate::world::storm::is_storm;
use leasekv::text::printable;

/// Formats a duration like `1.250 ms`. `None` gives `-`.
pub(crate) fn milliseconds(time: Option<Duration>) -> String {
    time.map_or_else(|| "-".to_owned(), |time| format!("{:.3} ms", time.as_secs_f64() * 1e3))
}

/// Formats a metric's value.
pub(crate) fn value(metric: Metric, value: Option<f64>) -> String {
    match (metric, value) {
        (Metric::MedianLatency, Some(seconds)) => format!("{:.3} ms", seconds * 1e3),
        (_, Some(number)) => format!("{number:.0}"),
        (_, None) => "-".to_owned(),
    }
}

/// Returns the first line of output. `seed` is `None` if the heading covers several runs.
pub(crate) fn heading(config: &str, program: &str, seed: Option<u64>, paint: Paint) -> String {
    let seed = seed.map_or_else(String::new, |seed| format!(", seed {seed}"));
    paint.heading(&format!("# Running {config} with {program}{seed}")) + "\n"
}

/// Returns the purpose of the run, which is shown below the heading. The text is empty if the config contains none.
pub(crate) fn purpose(config: &Config) -> String {
    let purpose = config.purpose.as_ref();
    purpose.map_or_else(String::new, |purpose| format!("{purpose}\n"))
}

#[cfg(test)]
pub(crate) fn report(report: &Report, output_shown: bool, paint: Paint) -> String {
    checks((report, &report.causes), Told::All, output_shown, paint) + &verdict((report, &report.causes), paint)
}

/// The part of a single run's report above its verdict.
pub(crate) fn checks(run: (&Report, &[Diagnosis]), told: Told, output_shown: bool, paint: Paint) -> String {
    let mut text = String::new();
    // Writing to a `String` cannot fail.
    let _ = write_checks(&mut text, run, told, output_shown, paint);
    text
}

/// The end of a single run's report. An interrupted run has none.
pub(crate) fn verdict((report, causes): (&Report, &[Diagnosis]), paint: Paint) -> String {
    let mut text = String::new();
    if report.complete {
        let _ = write_verdict(&mut text, report, causes.first(), paint);
    }
    text
}

/// Returns the report of a single run that the simulator has cut short for the reason `why`. The course's rules are
/// left out, because they apply only to whole runs.
/// `chart` stands above the verdict.
pub(crate) fn aborted_with_chart(report: &Report, why: &str, chart: &str, paint: Paint) -> String {
    let mut text = format!("\n{}\n\n", paint.heading("# Simulation Aborted"));
    let _ = write_statistics(&mut text, report, paint).and_then(|()| write_failures(&mut text, report, paint));
    let verdict = paint.bad(&format!("FAILED {}", report.config.name));
    let (seed, after) = (report.seed, report.duration.as_secs_f64());
    format!("{text}{chart}\n{verdict} (seed {seed}): aborted after {after:.1} s, {why}\n")
}

fn write_checks(
    text: &mut String,
    (report, causes): (&Report, &[Diagnosis]),
    told: Told,
    output_shown: bool,
    paint: Paint,
) -> std::fmt::Result {
    let title = if report.complete { "# Simulation Finished" } else { "# Simulation Interrupted" };
    writeln!(text, "\n{}\n", paint.heading(title))?;
    write_statistics(text, report, paint)?;
    if !report.complete {
        let after = report.duration.as_secs_f64();
        return writeln!(text, "\nInterrupted after {after:.1} s: not judged.");
    }
    if !report.earns_credit() {
        write_failures(text, report, paint)?;
    }
    writeln!(text, "\n{}", paint.heading("## Correctness Checks"))?;
    write_errors(text, (report, causes), "", (told, !output_shown), paint)?;
    if report.passed_without_violation() {
        writeln!(text, "{}", correctness(report))?;
    } else if report.is_excused() {
        writeln!(text, "That is the only error, and it is not the replica's fault.")?;
    }
    match &report.linearizability {
        Linearizability::Unchecked if report.counters.completed == 0 => {
            writeln!(text, "History: nothing to check, no request was completed.")?;
        }
        Linearizability::Unchecked => {}
        Linearizability::Holds => writeln!(text, "History: linearizable.")?,
        Linearizability::Undecided => {
            writeln!(text, "History: too hard to decide whether it is linearizable.")?;
        }
        Linearizability::Violated(_) => {
            let said = paint.bad("History: not linearizable, see below.");
            writeln!(text, "{said}")?;
        }
    }
    writeln!(text, "\n{}", paint.heading("## Performance Tests"))?;
    if report.violates_linearizability() {
        writeln!(text, "No credit, because the history is not linearizable.")?;
    } else if report.earns_credit() {
        write_tiers(text, report, paint)?;
    } else {
        writeln!(text, "Not judged, because the run was not correct.")?;
    }
    if told == Told::All {
        reasons::write_hints(text, (report, causes), paint)?;
    }
    write_violation(text, report, paint)
}

/// Names the failures of a run that gets no grades. Other runs have them below that metric.
fn write_failures(text: &mut String, report: &Report, paint: Paint) -> std::fmt::Result {
    let count = failure_count(&report.counters, &report.evidence);
    if count == 0 {
        return Ok(());
    }
    writeln!(text, "\n{}", paint.heading(&format!("## Failures: {count}")))?;
    reasons::write_costs(text, report, Metric::Failures)
}

/// Sums up the checks of a run that has passed. The course's rules overlook some problems.
fn correctness(report: &Report) -> String {
    let overlooked =
        [(CauseKind::NoRecovery, DID_NOT_RECOVER), (CauseKind::EarlyAnswer, "puts were acknowledged too early")];
    let found = overlooked.into_iter().filter(|(kind, _)| report.causes.iter().any(|cause| cause.kind == *kind));
    let found: Vec<&str> = found.map(|(_, text)| text).collect();
    match found.is_empty() {
        false => format!("Correct by the course's rules, but {}.", found.join(", and ")),
        true if report.causes.iter().any(|cause| !cause.hint) => {
            "Correct by the course's rules, in spite of that.".to_owned()
        }
        true => "All correct.".to_owned(),
    }
}

/// The caveat printed below latencies if the replicas' computing time was simulated rather than measured.
pub(crate) const ESTIMATED: &str = "Times are estimates, because the seed decides how long the program computes.";

const SLOWED: &str = "A storm of retries was slowed down: real time has other counts and latencies.";

/// The explanation of the word in tables.
pub(super) const EXCUSED: &str = "excused: the course would fail the run, but no replica can pass its draw";

fn write_tiers(text: &mut String, report: &Report, paint: Paint) -> std::fmt::Result {
    // The width of the latency's grade with its limits.
    const WITH_LIMITS: u16 = 106;
    let gap = if paint.columns.is_some_and(|columns| columns < WITH_LIMITS) { "\n  " } else { " " };
    for (index, metric) in Metric::ALL.into_iter().enumerate() {
        let limits = ["bonus", "full", "partial"].into_iter().zip(report.config.benchmarks[index]);
        let limits = limits.map(|(tier, threshold)| match threshold > 0.0 {
            true => format!("{tier} < {}", value(metric, Some(threshold))),
            false => format!("{tier} not offered"),
        });
        let limits = limits.collect::<Vec<_>>().join(", ");
        let tier = report.verdict.tiers[index];
        writeln!(
            text,
            "{:<16} {:>12}  {}{gap}({limits})",
            title_of(metric),
            value(metric, report.verdict.values[index]),
            paint.tier(tier, &format!("{:<14}", tier.title())),
        )?;
        if metric == Metric::Failures {
            write_doomed(text, report)?;
        }
        if metric == Metric::MedianLatency && report.host_delays.is_estimated {
            writeln!(text, "  {ESTIMATED}")?;
        }
        reasons::write_costs(text, report, metric)?;
    }
    Ok(())
}

/// Writes the `PASSED`, `EXCUSED` or `FAILED` line. `first` is the first of the causes.
fn write_verdict(text: &mut String, report: &Report, first: Option<&Diagnosis>, paint: Paint) -> std::fmt::Result {
    let name = &report.config.name;
    let good = report.passed_without_violation();
    let verdict = match good {
        true => paint.good(&format!("PASSED {name}")),
        false if report.is_excused() => paint.apply(Style::new().yellow().bold(), &format!("EXCUSED {name}")),
        false => paint.bad(&format!("FAILED {name}")),
    };
    let why = match report.main_cause().and(first) {
        Some(cause) => headline(report, cause).map_or_else(String::new, |it| format!(": {}", reasons::sanitize(&it))),
        None if report.is_excused() => format!(": the course would fail this run, but {UNPASSABLE}. Try another seed"),
        None => String::new(),
    };
    writeln!(text, "\n{verdict} (seed {}){why}", report.seed)?;
    if report.ended_early() {
        let (after, total) = (report.duration.as_secs_f64(), report.config.total().as_secs_f64());
        let mark = paint.apply(Style::new().yellow(), "INCOMPLETE");
        writeln!(
            text,
            "{mark}: the run ended after {after:.1} of {total:.1} s, and its figures cover only that time."
        )?;
    }
    text.extend(skipped_fault(report, paint));
    if report.passed() && report.violates_linearizability() {
        writeln!(text, "The course's program, which does not look at histories, would pass it.")?;
    }
    leniency(report).map_or(Ok(()), |line| writeln!(text, "{line}"))
}

/// A line for a run that has earned its credit without one of the test's faults.
fn skipped_fault(report: &Report, paint: Paint) -> Option<String> {
    Some(format!("{}: {}.\n", paint.apply(Style::new().yellow(), "NOT TESTED"), report.skipped_fault()?))
}

/// The section of the manual on the rules in which this bench is stricter than the course's program.
const DIFFERENCES: &str = "docs/bench/differences.md#what-the-bench-does-differently";

/// A line for a run whose only errors are ones that the course's program may overlook.
fn leniency(report: &Report) -> Option<String> {
    let replicas = &report.observed.replicas;
    // The course's program does notice a replica that never starts, or that sends an unreadable datagram.
    let started = replicas.iter().filter(|it| it.hello.is_some());
    let crashes = started.filter(|it| it.death.as_ref().is_some_and(|death| !death.sent_unreadable)).count();
    let has_majority = 2 * replicas.iter().filter(|it| it.is_alive()).count() > replicas.len();
    let errors = report.verdict.errors.len();
    let what = match report.evidence.deaths.len() {
        _ if report.violates_linearizability() => return None,
        0 if report.evidence.unsent > 0 && errors == 1 => "that the run was cut off",
        // In the rest of a run without a majority, the unanswered requests would have been another error.
        1.. if errors == crashes && (has_majority || !report.ended_early()) => "a crash",
        _ => return None,
    };
    Some(format!("The course's program may overlook {what}: see {DIFFERENCES}"))
}

/// Says in a few words what has failed a run. `None` if `Why:` says no more than that.
fn headline(report: &Report, cause: &Diagnosis) -> Option<String> {
    let Report { config, counters, evidence, .. } = report;
    let mut unanswered = [
        ("puts", evidence.unanswered_put, counters.generated_put, config.maximum_put_fail_fraction),
        ("gets", evidence.unanswered_get, counters.generated_get, config.maximum_get_fail_fraction),
    ]
    .into_iter()
    .filter(|&(_, left, made, limit)| left as f64 > made as f64 * limit);
    Some(match cause.kind {
        CauseKind::Rule => return None,
        CauseKind::Hang => "a replica hangs".to_owned(),
        CauseKind::Crash | CauseKind::CrashAtStart => "a replica died".to_owned(),
        CauseKind::MessageStorm if !cause.hint => "too many messages".to_owned(),
        _ if report.observed.wrong_value.as_ref().is_some_and(|it| it.is_first) => {
            "a get returned a wrong value".to_owned()
        }
        _ if counters.incorrect > 0 => "a replica sent an incorrect message".to_owned(),
        _ if report.violates_linearizability() => "the history is not linearizable".to_owned(),
        _ => match unanswered.next() {
            // Each attempt counts.
            Some((kind, left, made, limit)) if left > made => {
                format!(
                    "{left} attempts at {kind} unanswered; the limit is {} of the {made} {kind} planned",
                    percent(limit)
                )
            }
            Some((kind, left, made, limit)) => {
                format!("{left} of {made} {kind} unanswered; the limit is {}", percent(limit))
            }
            None => report.verdict.errors.first()?.lines().next()?.to_owned(),
        },
    })
}

/// Writes the proof that the history is not linearizable.
fn write_violation(text: &mut String, report: &Report, paint: Paint) -> std::fmt::Result {
    let Linearizability::Violated(how) = &report.linearizability else {
        return Ok(());
    };
    let title = paint.bad("NOT LINEARIZABLE");
    writeln!(text, "\n{title}:\n{how}")
}

/// Writes how many requests could not be answered because their replica was killed just as they were sent. Writes
/// nothing if there were none.
fn write_doomed(text: &mut String, report: &Report) -> std::fmt::Result {
    let doomed = report.evidence.doomed;
    if doomed == 0 {
        return Ok(());
    }
    let they = if doomed == 1 { "It was" } else { "They were" };
    writeln!(
        text,
        "{:<16} {doomed:>12}  {they} sent to a replica at the moment of its kill: nobody could have answered.",
        "  of them doomed",
    )
}

fn title_of(metric: Metric) -> &'static str {
    match metric {
        Metric::TotalMsgs => "Total messages",
        Metric::Failures => "Failures",
        Metric::Duplicates => "Duplicates",
        Metric::MedianLatency => "Median latency",
    }
}

fn write_statistics(text: &mut String, report: &Report, paint: Paint) -> std::fmt::Result {
    let counters = &report.counters;
    let requests = &counters.request_latencies;
    writeln!(text, "{}", paint.heading("## Useful Information and Statistics"))?;
    let mut row = |name: &str, value: &dyn std::fmt::Display| writeln!(text, "{name:<40} {value}");
    row("Leader:", &report.leader)?;
    row("Total messages sent:", &counters.total_msgs)?;
    let (dropped, lost, cut) = (counters.dropped(), counters.lost, counters.cut);
    let dropped = format!("{dropped} ({lost} lost, {cut} cut by partitions)");
    row("Total messages dropped:", &dropped)?;
    if report.config.faults.client_drops > 0.0 {
        row("Lost to and from clients:", &counters.client_lost)?;
    }
    row("Client get requests:", &counters.generated_get)?;
    row("Client put requests:", &counters.generated_put)?;
    row("Gets that had to become puts:", &counters.failed_to_generate_get)?;
    row("Duplicate responses:", &counters.duplicates)?;
    row("Unanswered get requests:", &report.evidence.unanswered_get)?;
    row("Unanswered put requests:", &report.evidence.unanswered_put)?;
    if report.evidence.doomed > 0 {
        row("Unanswered because doomed:", &report.evidence.doomed)?;
    }
    row("Redirects:", &counters.redirects)?;
    row("Get failures:", &counters.get_failures)?;
    row("Put failures:", &counters.put_failures)?;
    row("Incorrect messages and values:", &counters.incorrect)?;
    let answers = &counters.answer_latencies;
    row("Mean latency per answer:", &milliseconds(mean(answers)))?;
    row("Median latency per answer:", &milliseconds(median(answers)))?;
    row("Latency per request, p50/p99/max:", &request_latency(requests))?;
    if let Some(slowest) = report.timeline.slowest() {
        row("Slowest request:", &slowest)?;
    }
    row("Messages by type:", &by_type(report))?;
    row("Outages after kills of a leader:", &outages(report))?;
    row("Turns by requests fired together:", &bursts(counters))?;
    if let Some(late) = late(&report.host_delays) {
        row("Bench late:", &late)?;
    }
    row("Seed:", &report.seed)
}

/// Formats the latency of requests as `p50 / p99 / max`.
pub(crate) fn request_latency(latencies: &[Duration]) -> String {
    let at = |quantile| milliseconds(percentile(latencies, quantile));
    format!("{} / {} / {}", at(0.5), at(0.99), at(1.0))
}

/// Lists how long each outage lasted, or returns `none`. An outage begins when a leader is killed, and ends with the
/// next acknowledged put.
pub(crate) fn outages(report: &Report) -> String {
    let outages = &report.counters.outages;
    // Outages from which the cluster never recovered come last in the list.
    let ended = outages.len() - report.observed.unended_outages.len().min(outages.len());
    let texts = outages.iter().enumerate().map(|(position, time)| {
        let time = milliseconds(Some(*time));
        match position < ended {
            true => time,
            false => format!("no end ({time} to the end of the run)"),
        }
    });
    list_or_none(texts)
}

fn list_or_none(items: impl Iterator<Item = String>) -> String {
    items.reduce(|list, item| list + ", " + &item).unwrap_or_else(|| "none".to_owned())
}

/// Formats how many requests the simulator sent at once. For example, `5 with 2` means five bursts of two requests.
fn bursts(counters: &Counters) -> String {
    list_or_none(counters.bursts.iter().map(|(requests, turns)| format!("{turns} with {requests}")))
}

/// Describes how an overloaded host delayed the run. Returns `None` if it did not.
fn late(lateness: &HostDelays) -> Option<String> {
    let mut texts = Vec::new();
    if lateness.stalls > 0 {
        let by = milliseconds(Some(lateness.longest_stall));
        texts.push(format!("{}, by up to {by}", plural(lateness.stalls, "turn")));
    }
    for (count, whose) in
        [(lateness.simulator_overflows, "its own socket"), (lateness.replica_overflows, "a replica's socket")]
    {
        if count > 0 {
            texts.push(format!("{} found {whose} full", plural(count, "datagram")));
        }
    }
    texts.extend(lateness.cpu_waits.iter().map(|(who, time)| {
        let who = match who {
            Waiter::Simulator => "it".to_owned(),
            Waiter::Replica(id) => format!("replica {id}"),
        };
        format!("{who} waited for a processor for {}", milliseconds(Some(*time)))
    }));
    (!texts.is_empty()).then(|| texts.join("; "))
}

fn by_type(report: &Report) -> String {
    let mut types: Vec<_> = report.counters.messages_by_type.iter().collect();
    types.sort_by_key(|(_, count)| std::cmp::Reverse(**count));
    list_or_none(types.into_iter().map(|(name, count)| format!("{} {count}", printable(name))))
}

fn write_errors(
    text: &mut String,
    (report, causes): (&Report, &[Diagnosis]),
    indent: &str,
    detail: (Told, bool),
    paint: Paint,
) -> std::fmt::Result {
    for warning in &report.warnings {
        writeln!(text, "{indent}{}", paint.apply(Style::new().yellow(), warning))?;
    }
    if report.host_delays.is_estimated && is_storm(report.counters.retries(), report.config.requests) {
        writeln!(text, "{indent}{}", paint.warning(SLOWED))?;
    }
    let has_failed = report.main_cause().is_some();
    if !has_failed {
        reasons::write_causes(text, (report, causes), indent, detail, paint)?;
    }
    // The causes cover some of the errors, and the first death stands for all.
    let incorrect = |error: &String| {
        let texts = report.evidence.incorrect.iter();
        error == MORE_INCORRECT || texts.clone().any(|text| error.trim_start() == text)
    };
    let is_shown = |error: &&String| {
        report.evidence.deaths.iter().skip(1).any(|it| it == *error)
            || report.causes.iter().any(|it| it.text() == **error)
            || incorrect(error)
    };
    let (errors, counters) = (&report.verdict.errors, &report.counters);
    for (at, error) in errors.iter().enumerate().filter(|it| !is_shown(&it.1)) {
        // The list that such a heading announces is among the causes.
        let is_heading = counters.incorrect > 0 && at == report.evidence.deaths.len();
        let error = if is_heading { incorrect_count(counters) + " in all" } else { error.clone() };
        let is_excusable = at + 1 == errors.len() && report.draw().has_failed(counters);
        let error =
            error.replace('\t', "    ").split('\n').map(printable).collect::<Vec<_>>().join(&format!("\n{indent}"));
        let style = if is_excusable { Style::new().yellow() } else { Style::new().red() };
        writeln!(text, "{indent}{}", paint.apply(style, &error))?;
    }
    if has_failed {
        reasons::write_causes(text, (report, causes), indent, detail, paint)?;
    }
    Ok(())
}

/// Returns the cause of a failed run in one line. A violated Raft invariant takes priority, because any other errors
/// follow from it.
pub(crate) fn cause(report: &Report, found: Option<&Violation>) -> String {
    let promise = found.filter(|found| found.kind == "invariant");
    let said = match (promise, report.main_cause(), found) {
        (Some(found), _, _) | (None, None, Some(found)) => {
            format!("{}: {}", found.name, found.text)
        }
        (None, Some(cause), _) => {
            format!("{}{}", if cause.hint { "probably: " } else { "" }, reasons::sanitize(&cause.text()))
        }
        (None, None, None) => "the run was not correct".to_owned(),
    };
    reasons::sanitize(said.lines().next().unwrap_or_default().trim())
}

/// Explains a failed run: why it failed, when, and which commands show its HTML page and open a debugger. `found` is the
/// run's first violation, if any. Returns an empty string if the run has not failed.
pub(crate) fn failure_explanation(report: &Report, found: Option<&Violation>, command: &str, paint: Paint) -> String {
    why::explanation((report, &report.causes), found, command, Told::All, paint)
}

/// Formats the result line for an interrupted run in a series.
pub(crate) fn interrupted_line(report: &Report) -> String {
    let (name, seed, after) = (&report.config.name, report.seed, report.duration);
    let after = after.as_secs_f64();
    format!("  Interrupted after {after:.1} s, not judged: {name} (seed {seed})\n")
}

/// Formats the result line for a run in a series that the simulator has cut short for the reason `why`.
pub(crate) fn aborted_line(report: &Report, why: &str, paint: Paint) -> String {
    let (mark, name) = (paint.bad("[FAIL]"), &report.config.name);
    let (seed, after) = (report.seed, report.duration.as_secs_f64());
    format!("  {mark} {name:<13} Aborted after {after:.1} s, {why} (seed {seed})\n")
}

#[cfg(test)]
pub(crate) fn test_line(description: &str, report: &Report, paint: Paint) -> String {
    line_of_test(description, (report, &report.causes), Told::All, paint)
}

/// Formats one run of a series as a `[PASS]`, `[EXCUSED]` or `[FAIL]` line with the test's `description`. Unless the
/// run has passed, its errors follow.
/// In a terminal of few columns, the grades are shorter, and the description is left out.
pub(crate) fn line_of_test(
    description: &str,
    (report, causes): (&Report, &[Diagnosis]),
    told: Told,
    paint: Paint,
) -> String {
    // The widths of the two longer forms, with the longest grades and a seed of ten digits.
    const WITH_TITLES: u16 = 160;
    const WITH_DESCRIPTION: u16 = 132;
    let has_room = |needed| paint.columns.is_none_or(|columns| columns >= needed);
    let mark = match report.passed_without_violation() {
        true => paint.good("[PASS]"),
        false if report.is_excused() => paint.apply(Style::new().yellow().bold(), "[EXCUSED]"),
        false => paint.bad("[FAIL]"),
    };
    let grade = |tier: Tier| paint.tier(tier, if has_room(WITH_TITLES) { tier.title() } else { table::word(tier) });
    let tiers = report.verdict.tiers.map(grade);
    let description = if has_room(WITH_DESCRIPTION) { format!("{description:<54} ") } else { String::new() };
    let mut text = String::new();
    let _ = writeln!(
        text,
        "  {mark} {:<13} {description}{} (seed {}){}",
        report.config.name,
        tiers.join(", "),
        report.seed,
        if report.ended_early() { ", incomplete" } else { "" },
    );
    let _ = write_errors(&mut text, (report, causes), "         ", (told, true), paint);
    text.extend(skipped_fault(report, paint).map(|line| format!("         {line}")));
    text.extend(leniency(report).map(|line| format!("         {line}\n")));
    if let Some(late) = late(&report.host_delays) {
        text += &format!("         Bench late: {late}\n");
    }
    let _ = write_violation(&mut text, report, paint);
    text
}

/// Returns the heading of a group of tests.
pub(crate) fn group(name: &str, paint: Paint) -> String {
    paint.heading(&format!("{name} tests")) + "\n"
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::tests::config;
    use crate::protocol::message::{Body, Envelope};
    use crate::world::interface::Input;
    use crate::world::simulation::Simulation;
    use leasekv::id::Id;
    use serde_json::json;
    use std::sync::Arc;

    fn finished() -> Report {
        let mut simulation: Simulation<()> = Simulation::new(Arc::new(config(json!({"requests": 0}))), 7, false);
        while simulation.fire(Duration::from_secs(100)) {}
        Report::of(simulation.finish())
    }

    #[test]
    fn a_report_has_all_its_parts_and_no_colour_unless_wanted() {
        let plain = report(&finished(), false, Paint::new(false));
        for part in [
            "# Simulation Finished",
            "## Useful Information and Statistics",
            "## Correctness Checks",
            "nobody leads",
            "## Performance Tests",
            "FAILED f (seed 7)",
        ] {
            assert!(plain.contains(part), "{part} in {plain}");
        }
        assert!(!plain.contains('\x1b'));
        assert!(report(&finished(), false, Paint::new(true)).contains('\x1b'));
    }

    #[test]
    fn a_run_that_ended_early_is_marked_in_its_verdict() {
        let paint = Paint::new(false);
        let early = Report { warnings: vec!["a storm".to_owned()], duration: Duration::from_secs(2), ..finished() };
        assert!(report(&early, false, paint).contains("\nINCOMPLETE: the run ended after 2.0 of "));
        assert!(test_line("", &early, paint).contains("(seed 7), incomplete\n"));
        let whole = report(&finished(), false, paint) + &test_line("", &finished(), paint);
        assert!(!whole.to_lowercase().contains("incomplete"), "{whole}");
    }

    #[test]
    fn causes_beyond_the_fourth_are_counted() {
        let mut failed = finished();
        failed.causes = vec![failed.causes[0].clone(); 6];
        assert!(report(&failed, false, Paint::new(false)).contains("and 2 more causes in the report\n"));
    }

    /// A run without requests in which all replicas start and 0000 leads. Then `last` happens.
    fn ending_with<'a>(last: impl IntoIterator<Item = Input<'a, ()>>) -> Report {
        let mut simulation = Simulation::new(Arc::new(config(json!({"requests": 0}))), 7, false);
        let message = |from: usize, body| {
            Input::Message(from, Envelope { src: Id(from as u16), leader: Id(0), kind: "any".into(), body })
        };
        (0..5).for_each(|from| simulation.step(Duration::ZERO, message(from, Body::Hello)));
        simulation.step(Duration::ZERO, message(0, Body::Broadcast(())));
        last.into_iter().for_each(|input| simulation.step(Duration::from_secs(1), input));
        while simulation.fire(Duration::from_secs(100)) {}
        Report::of(simulation.finish())
    }

    #[test]
    fn a_failure_that_the_course_may_overlook_links_to_the_difference() {
        let links = |run: &Report| {
            let texts = [report(run, false, Paint::new(false)), test_line("", run, Paint::new(false))];
            assert!(texts.iter().all(|it| it.contains("FAIL")), "{texts:?}");
            texts.map(|it| it.matches(DIFFERENCES).count())
        };
        let mut crashed = ending_with([Input::Exited(3, 1)]);
        assert_eq!(links(&crashed), [1, 1]);
        crashed.verdict.errors.push("6 puts unanswered".to_owned());
        assert_eq!(links(&crashed), [0, 0]);
        assert_eq!(links(&ending_with([Input::Unreadable(3, "empty".to_owned())])), [0, 0]);

        // If the run ends early without a majority, the course's program would go on and count unanswered requests.
        let ended_early = |run: Report| Report { warnings: vec!["no completed request".to_owned()], ..run };
        let three_crashes = || ending_with([2, 3, 4].map(|replica| Input::Exited(replica, 1)));
        assert_eq!(links(&three_crashes()), [1, 1]);
        assert_eq!(links(&ended_early(three_crashes())), [0, 0]);
        assert_eq!(links(&ended_early(ending_with([Input::Exited(3, 1)]))), [1, 1]);

        let mut cut_off = finished();
        assert_eq!(links(&cut_off), [0, 0]);
        (cut_off.evidence.unsent, cut_off.verdict.errors) = (5, vec!["the run was cut off".to_owned()]);
        assert_eq!(links(&cut_off), [1, 1]);
        assert!(include_str!("../../../docs/bench/differences.md").contains("\n## What the bench does differently\n"));
    }

    #[test]
    fn an_interrupted_run_is_not_judged() {
        let text = report(&Report { complete: false, ..finished() }, false, Paint::new(false));
        assert!(text.contains("not judged"));
        assert!(!text.contains("FAILED") && !text.contains("PASSED"), "{text}");
    }
}
