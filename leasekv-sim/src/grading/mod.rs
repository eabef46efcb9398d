//! Exports test results in machine-readable formats: grades for Gradescope, and JUnit XML for continuous integration.
//!
//! Both formats have one entry per test, even if the test was run many times.
//!
//! | file | contents |
//! | --- | --- |
//! | [`points`] | the points of each test, and what a run earns of them |
//! | [`gradescope`] | the results file of Gradescope's autograder |
//! | [`junit`] | JUnit XML |
//!
//! This module uses only the results of runs. It must never write a file.

pub(crate) mod gradescope;
pub(crate) mod junit;
pub(crate) mod points;

use crate::config::Metric;
use crate::verdict::causes::plural;
use crate::verdict::samples::{Sample, Sweep};
use crate::verdict::scoring::Tier;
use points::Points;

/// The largest number of failed runs that are described for each test.
const MAX_DESCRIBED: usize = 10;
/// Why a run is excused.
const EXCUSED: &str = "the course would fail such a run, but no replica can pass its draw, because too many clients begin \
                       with a get";

/// A problem with which a run can pass by the course's rules.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Flaw {
    NoRecovery,
    EarlyAcknowledgements,
}

impl Flaw {
    const ALL: [Flaw; 2] = [Flaw::NoRecovery, Flaw::EarlyAcknowledgements];

    /// Its key in the points file.
    fn key(self) -> &'static str {
        match self {
            Flaw::NoRecovery => "no_recovery",
            Flaw::EarlyAcknowledgements => "early_acknowledgements",
        }
    }

    fn title(self) -> &'static str {
        match self {
            Flaw::NoRecovery => "A cluster that never recovered",
            Flaw::EarlyAcknowledgements => "Early acknowledgements",
        }
    }

    /// Describes the flaw, if `run` has it.
    fn of(self, run: &Sample) -> Option<&str> {
        match self {
            Flaw::NoRecovery => run.no_recovery.as_deref(),
            Flaw::EarlyAcknowledgements => run.early_answer.as_deref(),
        }
    }
}

/// Whether a run passed or is excused, with no broken invariant, wrong answer or non-linearizable history.
fn is_good(sample: &Sample) -> bool {
    !sample.has_failed() && sample.violation.is_none()
}

/// The number of runs that have passed without a violation, or are excused.
fn good_runs(sweep: &Sweep) -> usize {
    sweep.samples.iter().filter(|sample| is_good(sample)).count()
}

fn why(sample: &Sample) -> &str {
    let said = sample.why();
    if said.is_empty() { "no cause is known" } else { said }
}

/// Summarizes the runs of one test: how many passed, and how to repeat the failed ones. If none failed, the summary
/// includes the metrics.
fn description(sweep: &Sweep) -> String {
    let (good, all) = (good_runs(sweep), sweep.samples.len());
    let excused = sweep.excused();
    let mut text = match (good - excused, all) {
        (_, 0) => "Not run.\n".to_owned(),
        (1, 1) => "Passed.\n".to_owned(),
        (0, 1) if excused == 1 => "Excused.\n".to_owned(),
        (0, 1) => "Failed.\n".to_owned(),
        (passed, _) => format!("{passed} of {all} runs passed.\n"),
    };
    if excused > 0 {
        let seeds = sweep.samples.iter().filter(|sample| sample.is_excused()).take(MAX_DESCRIBED);
        let seeds: Vec<String> = seeds.map(|sample| sample.seed.to_string()).collect();
        let (runs, seeds) = (plural(excused as u64, "run"), seeds.join(", "));
        let more = if excused > MAX_DESCRIBED { ", ..." } else { "" };
        text += &format!("{runs} excused (seed {seeds}{more}): {EXCUSED}. This costs no points.\n");
    }
    if let Some((seed, why)) = sweep.skipped_faults().next() {
        let runs = plural(sweep.skipped_faults().count() as u64, "run");
        text += &format!(
            "A fault was skipped in {runs}, and so was not tested. This costs no points.\nSeed {seed}: {why}\n"
        );
    }
    let failed = sweep.samples.iter().filter(|sample| !is_good(sample));
    for sample in failed.take(MAX_DESCRIBED) {
        let (seed, why, command) = (sample.seed, why(sample), &sweep.command);
        let mark = if sample.incomplete { " (incomplete)" } else { "" };
        let flaws = Flaw::ALL.into_iter().filter_map(|flaw| flaw.of(sample)).filter(|flaw| *flaw != why);
        let also: String = flaws.map(|flaw| format!("Also: {flaw}\n")).collect();
        text += &format!("\nSeed {seed}{mark}: {why}\n{also}Repeat it: {command} --seed {seed}\n");
    }
    if all - good > MAX_DESCRIBED {
        let more = all - good - MAX_DESCRIBED;
        text += &format!("\nand {}\n", plural(more as u64, "more failed run"));
    }
    if good == all {
        text += &metrics(sweep);
    }
    text
}

/// Describes each flaw of the runs that have passed or are excused, with an example, and says what it costs.
fn flaws(sweep: &Sweep, points: &Points) -> String {
    let mut text = String::new();
    for flaw in Flaw::ALL {
        let mut runs =
            sweep.samples.iter().filter(|run| is_good(run)).filter_map(|run| Some((run.seed, flaw.of(run)?)));
        let Some((seed, why)) = runs.next() else { continue };
        let (title, runs, command) = (flaw.title(), plural(1 + runs.count() as u64, "run"), &sweep.command);
        let effect = match points.factor(flaw) {
            Some(factor) => format!(" cost {} % of the points of {runs} that passed", rounded((1.0 - factor) * 100.0)),
            None => format!(", in {runs} that passed. The course's rules allow it, but it is a bug"),
        };
        text += &format!("\n{title}{effect}.\nSeed {seed}: {why}\nRepeat it: {command} --seed {seed}\n");
    }
    text
}

/// Rounds to a hundredth.
fn rounded(score: f64) -> f64 {
    (score * 100.0).round() / 100.0
}

/// Formats one line per metric: its median over all runs, and the grade for that median, such as full credit.
fn metrics(sweep: &Sweep) -> String {
    let mut text = String::new();
    for (index, metric) in Metric::ALL.into_iter().enumerate() {
        let values = sweep.sorted(index);
        let Some(&value) = values.get(values.len() / 2) else {
            continue;
        };
        let tier = Tier::of(Some(value), sweep.benchmarks[index]).title();
        let shown = match metric {
            Metric::MedianLatency => format!("{:.3} ms", value * 1e3),
            _ => value.to_string(),
        };
        text += &format!("{}: {shown} ({tier})\n", metric.name());
    }
    text
}

#[cfg(test)]
mod tests;
