//! Formats the output of `--baseline`: how the new results differ from the earlier ones.

use std::fmt::Write as _;

use comfy_table::CellAlignment;

use super::summary::new_table;
use crate::verdict::comparison::{Comparison, SIGNIFICANCE_LEVEL};

/// A list of config names is cut off after this many, and ends with "and N more".
const MAX_NAMED: usize = 5;

/// Formats a comparison with earlier runs: a table of the changed metrics, and a summary sentence. `baseline` is the
/// name of the file with the earlier runs.
pub(crate) fn text(comparison: &Comparison, baseline: &str) -> String {
    let mut text = String::new();
    let worse = comparison.changes.iter().filter(|it| it.is_worse()).count();
    if !comparison.changes.is_empty() {
        let mut table = new_table(&["config", "metric", "runs", "before", "now", "change", "p", ""]);
        for change in &comparison.changes {
            let [was, is] = change.means;
            let by = match was == 0.0 {
                true => "from none".to_owned(),
                false => format!("{:+.1} %", (is - was) / was * 100.0),
            };
            let runs = match (change.is_paired, change.runs) {
                (true, [pairs, _]) => format!("{pairs} pairs"),
                (false, [before, now]) => format!("{before}, {now}"),
            };
            table.add_row([
                change.config.clone(),
                change.metric.to_owned(),
                runs,
                format!("{was:.3}"),
                format!("{is:.3}"),
                by,
                format!("{:.0e}", change.p),
                if change.is_worse() { "WORSE" } else { "better" }.to_owned(),
            ]);
        }
        for column in table.column_iter_mut().skip(2).take(5) {
            column.set_cell_alignment(CellAlignment::Right);
        }
        let _ = writeln!(text, "\nmeans against {baseline}\n{table}");
    }
    let better = comparison.changes.len() - worse;
    let noise = comparison.compared - comparison.changes.len();
    let percent = SIGNIFICANCE_LEVEL * 100.0;
    let _ = writeln!(
        text,
        "Against {baseline}: {worse} worse, {better} better, {noise} within noise \
         (chance alone shows a change in {percent} % of such comparisons)."
    );
    if !comparison.without_baseline.is_empty() {
        let configs = named(&comparison.without_baseline);
        let _ = writeln!(text, "Not in the baseline, so not compared: {configs}.");
    }
    if !comparison.without_latencies.is_empty() {
        let configs = named(&comparison.without_latencies);
        let _ = writeln!(
            text,
            "Run differently (in virtual time, or more at a time), so times are not compared: {configs}."
        );
    }
    if let Some((configs, needed)) = &comparison.too_few_runs {
        let configs = named(configs);
        let _ = writeln!(
            text,
            "Too few runs to be sure of any change: {configs}. At least {needed} of each are needed, with the same seeds."
        );
    }
    text
}

/// Names the configs whose failed runs were not compared. The text is empty if there are none.
pub(crate) fn judged_differently(configs: &[String]) -> String {
    match configs {
        [] => String::new(),
        _ => format!(
            "Judged by different rules on gets that had to become puts, so failed runs and their lost tiers are not \
             compared: {}.\n",
            named(configs)
        ),
    }
}

fn named(configs: &[String]) -> String {
    match configs.len().checked_sub(MAX_NAMED) {
        None | Some(0) => configs.join(", "),
        Some(more) => format!("{} and {more} more", configs[..MAX_NAMED].join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::verdict::comparison::Change;

    #[test]
    fn each_change_has_its_row_and_the_rest_a_sentence() {
        let change = |metric: &'static str, means| Change {
            config: "crash-3".to_owned(),
            metric,
            runs: [40, 40],
            is_paired: true,
            means,
            p: 2e-9,
        };
        let comparison = Comparison {
            changes: vec![
                change("messages", [1000.0, 1100.0]),
                change("duplicates", [1.0, 0.5]),
                change("failures", [0.0, 2.0]),
            ],
            compared: 8,
            without_baseline: vec!["new".to_owned()],
            without_latencies: Vec::new(),
            too_few_runs: Some(((1..8).map(|it| format!("c{it}")).collect(), 19)),
        };
        let shown = text(&comparison, "old.jsonl");
        for part in [
            "means against old.jsonl",
            "│ crash-3 ┆ messages   ┆ 40 pairs ┆ 1000.000 ┆ 1100.000 ┆   +10.0 % ┆ 2e-9 ┆ WORSE  │",
            "┆   -50.0 % ┆ 2e-9 ┆ better │",
            "┆ from none ┆",
            "Against old.jsonl: 2 worse, 1 better, 5 within noise",
            "Not in the baseline, so not compared: new.",
            "change: c1, c2, c3, c4, c5 and 2 more. At least 19",
        ] {
            assert!(shown.contains(part), "{part} in {shown}");
        }
        let none = text(&Comparison::default(), "old.jsonl");
        assert!(none.starts_with("Against old.jsonl: 0 worse"), "{none}");
    }
}
