//! The table that the command `all` prints after its last test.
//!
//! A terminal that is too narrow for it gets a compact one, which also has one line for each test.

use std::time::Duration;

use comfy_table::presets::{NOTHING, UTF8_FULL_CONDENSED};
use comfy_table::{Attribute, Cell, CellAlignment, Color, ContentArrangement, Table};

use super::output::{ESTIMATED, EXCUSED, outages, request_latency, value};
use super::paint::Paint;
use super::wrap::fitted;
use crate::config::Metric;
use crate::record::stats::percentile;
use crate::verdict::report::Report;
use crate::verdict::scoring::Tier;

/// The table's footnote about requests that went unanswered because their receiver was just being killed.
const DOOMED: &str = "doomed: sent to a replica at the moment of its kill, nobody could have answered";

/// The legend of the compact table.
const MARKS: &str = "+ bonus, - partial credit, ! no credit; in parentheses: doomed requests";

/// The footnote mark for timings that were measured while other runs were using the machine.
const SHARED: char = '*';

/// Returns a table with one row per run, followed by how many of the `tests` passed. `columns` is the terminal's width,
/// or `None` if the output is not a terminal.
pub(crate) fn table(reports: &[Report], tests: usize, paint: Paint, columns: Option<u16>) -> String {
    let wide = full(reports, paint).to_string();
    let table = match columns {
        Some(columns) if !fits(&wide, columns) => format!("{}\n{MARKS}", compact(reports, paint, columns)),
        _ => wide,
    };
    let passed = reports.iter().filter(|report| report.passed_without_violation()).count();
    let meaning = match reports.iter().any(|report| report.evidence.doomed > 0) {
        true => format!("{DOOMED}\n"),
        false => String::new(),
    };
    let shared = match reports.first().map_or(0, |report| report.host_delays.concurrent_runs) {
        0 => String::new(),
        others => {
            format!("{SHARED} {} runs at a time: they share the machine, which affects these times\n", others + 1)
        }
    };
    let estimated = match reports.iter().any(|report| report.host_delays.is_estimated) {
        true => format!("{ESTIMATED}\n"),
        false => String::new(),
    };
    let (why, excused) = match reports.iter().filter(|report| report.is_excused()).count() {
        0 => (String::new(), String::new()),
        excused => (format!("{EXCUSED}\n"), format!(", {excused} excused")),
    };
    let skipped: Vec<&str> =
        reports.iter().filter(|it| it.skipped_fault().is_some()).map(|it| &*it.config.name).collect();
    let skipped = match skipped.is_empty() {
        true => String::new(),
        false => format!("A fault was skipped, and so not tested, in: {}\n", skipped.join(", ")),
    };
    let notes = fitted(&format!("{meaning}{shared}{estimated}{why}{skipped}"), columns);
    format!("{table}\n{notes}Passed {passed} out of {tests} tests{excused}\n")
}

fn fits(table: &str, columns: u16) -> bool {
    table.lines().all(|line| console::measure_text_width(line) <= usize::from(columns))
}

fn full(reports: &[Report], paint: Paint) -> Table {
    let mut table = new_table(paint);
    table.load_style(UTF8_FULL_CONDENSED);
    let times = ["median latency", "request p50 / p99 / max", "outages"].map(|title| time_title(title, reports));
    let counts = ["config", "messages", "failures", "duplicates"].map(str::to_owned);
    table.set_header(counts.into_iter().chain(times).chain(["verdict".to_owned()]));
    for report in reports {
        let mut row = vec![Cell::new(&report.config.name)];
        for (index, metric) in Metric::ALL.into_iter().enumerate() {
            let tier = report.verdict.tiers[index];
            let mut value = value(metric, report.verdict.values[index]);
            if metric == Metric::Failures && report.evidence.doomed > 0 {
                value = format!("{value}, {} doomed", report.evidence.doomed);
            }
            row.push(graded(format!("{value} ({})", word(tier)), tier));
        }
        row.extend([request_latency(&report.counters.request_latencies), outages(report)].map(Cell::new));
        row.push(verdict(report));
        table.add_row(row);
    }
    table
}

/// A table with short times, and marks for grades. It leaves out ungraded times until it fits into `columns`.
fn compact(reports: &[Report], paint: Paint, columns: u16) -> String {
    const TIMES: [&str; 4] = ["outage", "p99", "longest", "p50"];
    let with_times = |count: usize| {
        let mut table = new_table(paint);
        table.load_style(NOTHING);
        let mut header = ["config", "messages", "failures", "duplicates"].map(str::to_owned).to_vec();
        header.extend(["latency"].iter().chain(&TIMES[..count]).map(|title| time_title(title, reports)));
        table.set_header(header.into_iter().chain(["verdict".to_owned()]));
        for report in reports {
            let request = |share| three_digits(percentile(&report.counters.request_latencies, share));
            let times = [longest_outage(report), request(0.99), request(1.0), request(0.5)];
            let mut row = vec![Cell::new(&report.config.name)];
            row.extend(Metric::ALL.into_iter().enumerate().map(|(index, metric)| marked(report, index, metric)));
            row.extend(times.into_iter().take(count).map(Cell::new));
            row.push(verdict(report));
            table.add_row(row);
        }
        let last = table.column_count() - 1;
        for (position, column) in table.column_iter_mut().enumerate() {
            column.set_padding((u16::from(position > 0), 0));
            if (1..last).contains(&position) {
                column.set_cell_alignment(CellAlignment::Right);
            }
        }
        table.trim_fmt()
    };
    let mut tables = (1..=TIMES.len()).rev().map(with_times);
    tables.find(|table| fits(table, columns)).unwrap_or_else(|| with_times(0))
}

fn new_table(paint: Paint) -> Table {
    let mut table = Table::new();
    table.set_content_arrangement(ContentArrangement::Disabled);
    if paint.colour() {
        table.enforce_styling();
    } else {
        table.force_no_tty();
    }
    table
}

fn time_title(title: &str, reports: &[Report]) -> String {
    let is_shared = reports.iter().any(|report| report.host_delays.concurrent_runs > 0);
    title.chars().chain(is_shared.then_some(SHARED)).collect()
}

fn verdict(report: &Report) -> Cell {
    let (verdict, colour) = match report.passed_without_violation() {
        true => ("PASS", Color::Green),
        false if report.is_excused() => ("EXCUSED", Color::Yellow),
        false => ("FAIL", Color::Red),
    };
    let incomplete = if report.ended_early() { ", incomplete" } else { "" };
    Cell::new(format!("{verdict}{incomplete}")).fg(colour).add_attribute(Attribute::Bold)
}

/// The compact table's cell for `metric`, which is `Metric::ALL[index]`.
fn marked(report: &Report, index: usize, metric: Metric) -> Cell {
    let (number, tier) = (report.verdict.values[index], report.verdict.tiers[index]);
    let text = match (metric, report.evidence.doomed) {
        (Metric::MedianLatency, _) => three_digits(number.and_then(|it| Duration::try_from_secs_f64(it).ok())),
        (Metric::Failures, doomed @ 1..) => format!("({doomed}) {}", value(metric, number)),
        _ => value(metric, number),
    };
    let mark = match tier {
        Tier::Bonus => '+',
        Tier::Full => ' ',
        Tier::Partial => '-',
        Tier::None => '!',
    };
    graded(format!("{text}{mark}"), tier)
}

fn graded(text: String, tier: Tier) -> Cell {
    let cell = Cell::new(text).set_alignment(CellAlignment::Right);
    match tier {
        Tier::Bonus => cell.fg(Color::Green),
        Tier::Full => cell,
        Tier::Partial => cell.fg(Color::Yellow),
        Tier::None => cell.fg(Color::Red),
    }
}

fn longest_outage(report: &Report) -> String {
    match report.observed.unended_outages.is_empty() {
        true => three_digits(report.counters.outages.iter().max().copied()),
        false => "no end".to_owned(),
    }
}

/// Formats a time like `214 µs`, `25.0 ms` or `3.03 s`.
fn three_digits(time: Option<Duration>) -> String {
    let Some(time) = time else {
        return "none".to_owned();
    };
    // The bounds allow for rounding: 999.6 ms is 1.00 s.
    let (number, unit) = match time.as_secs_f64() {
        seconds if seconds < 999.5e-6 => (seconds * 1e6, "µs"),
        seconds if seconds < 999.5e-3 => (seconds * 1e3, "ms"),
        seconds => (seconds, "s"),
    };
    let decimals = usize::from(number < 99.95) + usize::from(number < 9.995);
    format!("{number:.decimals$} {unit}")
}

pub(super) fn word(tier: Tier) -> &'static str {
    match tier {
        Tier::Bonus => "bonus",
        Tier::Full => "full",
        Tier::Partial => "partial",
        Tier::None => "none",
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::show::golden;
    use crate::verdict::history_check::Linearizability;

    #[test]
    fn a_narrow_terminal_gets_one_line_for_each_test() {
        let reports = [golden::report(), golden::report()];
        let wide = table(&reports, 2, Paint::new(false), None);
        assert_eq!(wide, table(&reports, 2, Paint::new(false), Some(220)));
        for columns in [72, 80, 100] {
            let narrow = table(&reports, 2, Paint::new(false), Some(columns));
            let lines: Vec<&str> = narrow.lines().collect();
            assert!(fits(&narrow, columns) && lines[3] == MARKS, "{narrow}");
            assert!(lines[1].starts_with(&reports[0].config.name) && lines[1] == lines[2], "{narrow}");
        }
    }

    #[test]
    fn short_times_have_three_digits() {
        let times = [81_000, 214_400, 999_600, 9_996_000, 25_000_000, 99_960_000, 999_600_000, 3_034_261_000];
        assert_eq!(
            times.map(|nanoseconds| three_digits(Some(Duration::from_nanos(nanoseconds)))),
            ["81.0 µs", "214 µs", "1.00 ms", "10.0 ms", "25.0 ms", "100 ms", "1.00 s", "3.03 s"]
        );
    }

    #[test]
    fn a_run_whose_history_is_disproved_is_no_pass() {
        let good = Report { warnings: Vec::new(), ..golden::report() };
        assert!(good.passed_without_violation(), "the golden run is a good one");
        let disproved =
            Report { linearizability: Linearizability::Violated("a stale read".to_owned()), ..good.clone() };
        let text = table(&[good, disproved], 2, Paint::new(false), None);
        let verdicts: Vec<&str> = text.split_whitespace().filter(|word| ["PASS", "FAIL"].contains(word)).collect();
        assert_eq!(verdicts, ["PASS", "FAIL"], "{text}");
        assert!(text.contains("Passed 1 out of 2 tests"), "{text}");
    }
}
