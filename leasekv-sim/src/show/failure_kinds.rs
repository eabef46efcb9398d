//! Formats a table that shows how often each kind of failure occurred in a series of runs.

use std::path::{Path, PathBuf};

use comfy_table::{CellAlignment, ColumnConstraint, Width};

use super::summary::new_table;
use crate::record::observed::{Origin, WrongValue};
use crate::verdict::causes::{CauseKind, Diagnosis};
use crate::verdict::samples::Sweep;
use leasekv::text::excerpt;

/// Failures are grouped by this many characters of their text.
const MAX_TEXT: usize = 90;
/// Descriptions are truncated to this many characters. Only a replica's own words can be that long.
const MAX_DESCRIPTION: usize = 1_000;
/// The table wraps descriptions at this width.
const DESCRIPTION_COLUMNS: u16 = 80;
/// In a failure description, a word of at least this length is assumed to be a random key, value or message ID. Such
/// words are ignored when failures are grouped.
const MIN_RANDOM_WORD_LENGTH: usize = 16;

/// A group of runs that used the same config and failed in the same way.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct FailureKind {
    pub config: String,
    /// The text by which these runs were grouped; see [`group_key`].
    pub group_key: String,
    /// The description of the worst run's failure, without the parts that differ from run to run.
    pub description: String,
    /// The number of runs that failed in this way.
    pub runs: usize,
    /// The seed of the group's worst run: the one with the most failed requests or, in a tie, the most messages.
    pub worst_seed: u64,
    /// The path of the worst run's trace, if it could be kept.
    pub trace: Option<PathBuf>,
}

/// Returns the text by which similar failures are grouped, in the form `kind: detail`.
///
/// The detail is usually the error in a replica's quoted output. For a wrong answer or a broken test rule, it is
/// the simulator's description of the failure.
pub(crate) fn group_key(cause: &Diagnosis) -> String {
    let detail = match cause.kind {
        CauseKind::Incorrect | CauseKind::Rule => cause.text(),
        _ => crate::protocol::stderr::error_line(&cause.quote).unwrap_or_default(),
    };
    format!("{}: {}", cause.kind.name(), normalize(&detail))
}

/// Returns the facts that tell the causes of wrong values apart: where the value came from, and in which role the
/// replica answered.
pub(crate) fn wrong_value_key(wrong: &WrongValue) -> String {
    let claims_to_lead = wrong.named_leader == wrong.by;
    let is_deposed = wrong.leader.is_some_and(|leader| leader != wrong.by);
    let has_acknowledged = wrong.acknowledged.is_some_and(|(_, by)| by == wrong.by);
    // Only the cause's text tells a refused put from a pending one.
    let origin = match wrong.origin {
        Origin::Refused(put) => Origin::Pending(put),
        other => other,
    };
    format!("{:?}", (std::mem::discriminant(&origin), claims_to_lead, is_deposed, has_acknowledged))
}

/// Returns the beginning of [`describe`]. The result is the same for all runs that failed in the same way.
pub(crate) fn normalize(text: &str) -> String {
    excerpt(&describe(text), MAX_TEXT)
}

/// Returns the first line of a text, with every number, ID and random word replaced by `N`.
pub(crate) fn describe(text: &str) -> String {
    let line = text.lines().next().unwrap_or_default().trim();
    let mut plain = String::new();
    let mut word = String::new();
    let end = |word: &mut String, plain: &mut String| {
        let is_particular =
            word.contains(|c: char| c.is_ascii_digit()) || word.chars().count() >= MIN_RANDOM_WORD_LENGTH;
        plain.push_str(if is_particular { "N" } else { word });
        word.clear();
    };
    for c in line.chars() {
        if c.is_alphanumeric() {
            word.push(c);
        } else {
            end(&mut word, &mut plain);
            plain.push(c);
        }
    }
    end(&mut word, &mut plain);
    // Each decimal fraction has become `N.N`. Replace it by a single `N`, like any other number.
    excerpt(&plain.replace("N.N", "N"), MAX_DESCRIPTION)
}

#[cfg(test)]
pub(crate) fn table(kinds: &[&FailureKind], sweeps: &[Sweep], report_command: impl Fn(&Path) -> String) -> String {
    table_within(None, kinds, sweeps, report_command)
}

/// Returns a table of the kinds of failures, most frequent first; empty if there were none.
///
/// Below the table, each kind gets a shell command that renders its worst run as HTML. `report_command` builds that
/// command from the path of the run's trace.
/// The table fits a terminal of `columns`.
pub(crate) fn table_within(
    columns: Option<u16>,
    kinds: &[&FailureKind],
    sweeps: &[Sweep],
    report_command: impl Fn(&Path) -> String,
) -> String {
    if kinds.is_empty() {
        return String::new();
    }
    let mut kinds = kinds.to_vec();
    kinds.sort_by_key(|kind| std::cmp::Reverse(kind.runs));
    let mut table = new_table(&["config", "failed", "of", "worst seed", "what"]);
    for kind in &kinds {
        let of = sweeps.iter().find(|sweep| sweep.config == kind.config);
        let of = of.map_or(0, |sweep| sweep.samples.len());
        table.add_row([
            kind.config.clone(),
            kind.runs.to_string(),
            of.to_string(),
            kind.worst_seed.to_string(),
            kind.description.clone(),
        ]);
    }
    for column in table.column_iter_mut().skip(1).take(3) {
        column.set_cell_alignment(CellAlignment::Right);
    }
    // Each column also takes a border and two spaces.
    let others = table
        .column_max_content_widths()
        .iter()
        .take(4)
        .fold(4u16, |sum, width| sum.saturating_add(*width).saturating_add(3));
    let room = columns.unwrap_or(u16::MAX).saturating_sub(others).clamp(DESCRIPTION_COLUMNS / 4, DESCRIPTION_COLUMNS);
    if let Some(column) = table.column_iter_mut().last() {
        // The width includes a space on each side.
        column.set_constraint(ColumnConstraint::UpperBoundary(Width::Fixed(room + 2)));
    }
    let kept: String = kinds
        .iter()
        .filter_map(|kind| kind.trace.as_ref())
        .map(|trace| format!("  {}\n", report_command(trace)))
        .collect();
    let kept = match kept.is_empty() {
        true => kept,
        false => format!("The worst of each kind is kept:\n{kept}"),
    };
    format!("\nwhat failed\n{table}\n{kept}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_cause_is_one_kind_however_much_came_of_it() {
        let cause = |kind, text: &str, quote: &[&str]| Diagnosis {
            quote: quote.iter().map(|it| (*it).to_owned()).collect(),
            ..Diagnosis::new(kind, text.to_owned())
        };
        let storm = |text| group_key(&cause(CauseKind::MessageStorm, text, &[]));
        assert_eq!(storm("97 % `echo` by all"), storm("3 % `a`, 2 % `b`"));
        let crash = |text, last| group_key(&cause(CauseKind::CrashAtStart, text, &["Traceback:", last]));
        let key = "KeyError: '0001'";
        assert_eq!(crash("0003 crashed", key), crash("0000 (2 more too)", key));
        assert_ne!(crash("0003 crashed", key), crash("0003 crashed", "OSError"));
        let rule = |text| group_key(&cause(CauseKind::Rule, text, &[]));
        assert_ne!(rule("3 gets unanswered"), rule("3 puts unanswered"));
    }

    #[test]
    fn a_long_cause_is_wrapped_and_keeps_its_advice() {
        let kind = FailureKind {
            config: "crash-3".to_owned(),
            group_key: String::new(),
            description: describe(&format!("{}: keep the log", "it was seen ".repeat(20))),
            runs: 1,
            worst_seed: 1,
            trace: None,
        };
        let text = table(&[&kind], &[], |_| String::new());
        assert!(text.contains("log") && !text.contains('…'), "{text}");
        assert!(text.lines().all(|line| line.chars().count() <= 125), "{text}");
    }

    #[test]
    fn what_differs_from_run_to_run_is_no_part_of_a_kind() {
        for (one, other, kind) in [
            (
                "35 gets unanswered: the limit is 10% of the 60 gets planned",
                "7 gets unanswered: the limit is 10% of the 61 gets planned",
                "N gets unanswered: the limit is N% of the N gets planned",
            ),
            (
                "replica 0003 died on its own: exit status 1\n  Traceback",
                "replica 0001 died on its own: exit status 1\n  other",
                "replica N died on its own: exit status N",
            ),
            ("the get kOqMCxFkQDqpKmWc took 0.25 s", "the get aaaaaaaaaaaaaaaa took 12.1 s", "the get N took N s"),
        ] {
            assert_eq!(normalize(one), kind);
            assert_eq!(normalize(other), kind);
        }
        assert_eq!(normalize(&"word ".repeat(50)).chars().count(), 91);
    }
}
