//! Formats the results of a batch of runs as text, with one table per metric. If a run had a violation, the text
//! includes a command to reproduce it.

use std::time::Duration;

use comfy_table::presets::UTF8_FULL_CONDENSED;
use comfy_table::{CellAlignment, ContentArrangement, Table};

use super::output::EXCUSED;
use crate::config::Metric;
use crate::verdict::causes::plural;
use crate::verdict::samples::Sweep;

/// The largest number of violations that are listed for a config.
const MAX_LISTED: usize = 20;
/// The same for failed runs without a violation.
const MAX_FAILED: usize = 3;

/// Returns the distribution of every metric over the seeds, with one row for each config. The text is empty if there
/// were no runs.
pub(crate) fn tables(sweeps: &[Sweep]) -> String {
    let mut text = String::new();
    if sweeps.iter().all(|sweep| sweep.samples.is_empty()) {
        return text;
    }
    let at_a_time = sweeps.iter().map(|sweep| sweep.run_mode.jobs).max();
    // Parallel runs affect each other's latencies, so the heading says how many ran at a time.
    let shared = match at_a_time {
        Some(several @ 2..) => format!(", {several} runs at a time"),
        _ => String::new(),
    };
    for (index, metric) in Metric::ALL.into_iter().enumerate() {
        let scale = if metric == Metric::MedianLatency { 1e3 } else { 1.0 };
        let unit = if scale > 1.0 { format!(" (ms{shared})") } else { String::new() };
        let mut table = new_table(&["config", "min", "median", "p99", "max", "bonus", "full", "partial", "none"]);
        for sweep in sweeps {
            let values = sweep.sorted(index);
            let mut row = vec![sweep.config.clone()];
            row.extend(spread(&values, scale));
            row.extend(sweep.tiers(index).iter().map(usize::to_string));
            table.add_row(row);
        }
        text += &titled(&format!("{}{unit}", metric.name()), table);
    }
    let mut table = new_table(&["config", "p50: median", "max", "p99: median", "max", "longest: median", "max"]);
    for sweep in sweeps {
        let mut row = vec![sweep.config.clone()];
        for which in 0..3 {
            let times = sorted(sweep.samples.iter().filter_map(|sample| Some(sample.request_latency?[which])));
            let [_, median, _, max] = spread(&times, 1.0);
            row.extend([median, max]);
        }
        table.add_row(row);
    }
    text += &titled(&format!("request latency (ms{shared})"), table);
    doomed(sweeps, &mut text);
    lost_tiers(sweeps, &mut text);
    let mut table = new_table(&["config", "kills", "min", "median", "p99", "max"]);
    for sweep in sweeps {
        let times = sorted(sweep.samples.iter().flat_map(|sample| sample.outages.clone()));
        if times.is_empty() {
            continue;
        }
        let mut row = vec![sweep.config.clone(), times.len().to_string()];
        row.extend(spread(&times, 1.0));
        table.add_row(row);
    }
    text += &titled(&format!("outage after the kill of a leader (ms{shared})"), table);
    incomplete(sweeps, &mut text);
    skipped_faults(sweeps, &mut text);
    not_passed(sweeps, &mut text);
    text
}

/// Writes a table of the configs with runs that have not passed, if any run is excused.
fn not_passed(sweeps: &[Sweep], text: &mut String) {
    if sweeps.iter().all(|sweep| sweep.excused() == 0) {
        return;
    }
    let mut table = new_table(&["config", "failed", "excused", "together", "of"]);
    for sweep in sweeps {
        let (failed, excused) = (sweep.failed(), sweep.excused());
        if failed + excused > 0 {
            let counts = [failed, excused, failed + excused, sweep.samples.len()].map(|count| count.to_string());
            table.add_row([sweep.config.clone()].into_iter().chain(counts));
        }
    }
    *text += &titled(&format!("runs that did not pass ({EXCUSED})"), table);
}

/// Writes a table of the configs with runs that ended early, if there are any.
fn incomplete(sweeps: &[Sweep], text: &mut String) {
    let mut table = new_table(&["config", "incomplete", "of"]);
    for sweep in sweeps.iter().filter(|sweep| sweep.incomplete() > 0) {
        table.add_row([sweep.config.clone(), sweep.incomplete().to_string(), sweep.samples.len().to_string()]);
    }
    let meaning = "they ended early, so their figures above cover only a part of the test";
    *text += &titled(&format!("incomplete runs ({meaning})"), table);
}

/// Writes a table of the configs with runs that have earned their credit without one of the faults, if there are any.
fn skipped_faults(sweeps: &[Sweep], text: &mut String) {
    let mut table = new_table(&["config", "runs", "of", "first seed"]);
    for sweep in sweeps {
        if let Some((seed, _)) = sweep.skipped_faults().next() {
            let (runs, all) = (sweep.skipped_faults().count(), sweep.samples.len());
            table.add_row([sweep.config.clone(), runs.to_string(), all.to_string(), seed.to_string()]);
        }
    }
    *text += &titled("runs that passed with a skipped fault (it found no replica to act on)", table);
}

/// Writes a table of each config's average loss of tiers. For each metric, a run earns one of four tiers: bonus, full,
/// partial or no credit. A run that earns partial where bonus was possible has lost 2 tiers.
///
/// Latency is left out, because in virtual time it depends only on the simulated network.
fn lost_tiers(sweeps: &[Sweep], text: &mut String) {
    const COUNTED: [Metric; 3] = [Metric::TotalMsgs, Metric::Failures, Metric::Duplicates];
    let mut header = vec!["config"];
    header.extend(COUNTED.map(Metric::name));
    header.push("sum");
    let mut table = new_table(&header);
    let mut total = [0.0; COUNTED.len()];
    let row = |name: &str, lost: [f64; COUNTED.len()]| {
        let mut row = vec![name.to_owned()];
        row.extend(lost.map(|lost| format!("{lost:.3}")));
        row.push(format!("{:.3}", lost.iter().sum::<f64>()));
        row
    };
    for sweep in sweeps {
        let lost = COUNTED.map(|metric| sweep.lost_tiers(metric as usize));
        for (total, lost) in total.iter_mut().zip(lost) {
            *total += lost;
        }
        table.add_row(row(&sweep.config, lost));
    }
    if sweeps.len() > 1 {
        table.add_row(row("sum", total));
    }
    let meaning = "average number of tiers below the best reachable one";
    *text += &titled(&format!("loss of tiers ({meaning})"), table);
}

/// Writes a table that splits each config's failed requests into "doomed" ones and others. A request is doomed if it
/// was sent to a replica just as that replica was killed. Only configs with doomed requests are listed.
fn doomed(sweeps: &[Sweep], text: &mut String) {
    let mut table = new_table(&["config", "doomed: median", "max", "others: median", "max", "runs with others"]);
    for sweep in sweeps {
        let counts = sweep.samples.iter().filter_map(|sample| {
            let failures = sample.values[Metric::Failures as usize]?;
            Some((sample.doomed as f64, failures - sample.doomed as f64))
        });
        let (mut doomed, mut others): (Vec<f64>, Vec<f64>) = counts.unzip();
        doomed.sort_unstable_by(f64::total_cmp);
        others.sort_unstable_by(f64::total_cmp);
        if doomed.last().is_none_or(|most| *most == 0.0) {
            continue;
        }
        let mut row = vec![sweep.config.clone()];
        for counts in [&doomed, &others] {
            let [_, median, _, max] = spread(counts, 1.0);
            row.extend([median, max]);
        }
        let with_others = others.iter().filter(|count| **count > 0.0).count();
        row.push(with_others.to_string());
        table.add_row(row);
    }
    let meaning = "sent to a replica at the moment of its kill: nobody could have answered";
    *text += &titled(&format!("failures that are doomed ({meaning})"), table);
}

/// Lists a config's first few violations and failed runs, each with a shell command that reproduces it. The rest are
/// only counted.
pub(crate) fn failures(sweep: &Sweep) -> String {
    let command = &sweep.command;
    let mut text = String::new();
    let violations = sweep.violations().count();
    for (seed, what) in sweep.violations().take(MAX_LISTED) {
        text += &format!("VIOLATION {what}\n  {command} --seed {seed} --report report.html\n");
    }
    if violations > MAX_LISTED {
        text += &format!("... and {}\n", plural((violations - MAX_LISTED) as u64, "more violation"));
    }
    let failed = sweep.samples.iter().filter(|sample| sample.violation.is_none() && sample.has_failed());
    for sample in failed.clone().take(MAX_FAILED) {
        text += &format!("failed    {}\n  {command} --seed {} --report report.html\n", sample.why(), sample.seed);
    }
    let failed = failed.count();
    if failed > MAX_FAILED {
        text += &format!("... and {}\n", plural((failed - MAX_FAILED) as u64, "more failed run"));
    }
    text
}

pub(super) fn new_table(header: &[&str]) -> Table {
    let mut table = Table::new();
    table
        .load_style(UTF8_FULL_CONDENSED)
        .set_content_arrangement(ContentArrangement::Disabled)
        .set_header(header.to_vec());
    table
}

/// Returns the table below its title, with names aligned to the left and numbers to the right. A table without rows is
/// left out.
fn titled(title: &str, mut table: Table) -> String {
    for column in table.column_iter_mut().skip(1) {
        column.set_cell_alignment(CellAlignment::Right);
    }
    if table.is_empty() { String::new() } else { format!("\n{title}\n{table}\n") }
}

fn sorted(times: impl Iterator<Item = Duration>) -> Vec<f64> {
    let mut times: Vec<f64> = times.map(|time| time.as_secs_f64() * 1e3).collect();
    times.sort_unstable_by(f64::total_cmp);
    times
}

/// Returns the minimum, median, 99th percentile and maximum. `values` must be sorted in ascending order.
fn spread(values: &[f64], scale: f64) -> [String; 4] {
    let Some(last) = values.len().checked_sub(1) else {
        return std::array::from_fn(|_| "-".to_owned());
    };
    let p99 = (values.len() * 99).div_ceil(100) - 1;
    [0, last.div_ceil(2), p99, last].map(|position| {
        let value = values[position] * scale;
        if value.fract() == 0.0 { format!("{value:.0}") } else { format!("{value:.3}") }
    })
}
