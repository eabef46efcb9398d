//! Formats the explanation of a run's result: why it failed, which problems are suspected, and why a metric missed the
//! top grade.

use std::fmt::Write;

use console::Style;

use super::paint::Paint;
use crate::config::Metric;
use crate::verdict::causes::{CauseKind, Diagnosis, Evidence, Finding, plural};
use crate::verdict::costs;
use crate::verdict::report::Report;

/// The terminal shows at most this many pieces of evidence for each cause of a failure. The HTML and JSON reports show
/// them all.
const MAX_EVIDENCE: usize = 3;
/// At most this many causes are shown for a failed run.
const MAX_CAUSES: usize = 4;
/// Longer texts are truncated to this many characters for display.
const MAX_CHARACTERS: usize = 2_000;

/// How much of the causes stands above a verdict. The main cause of a failure follows under `Why:`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Told {
    /// With evidence, guesses and hints.
    All,
    /// Only the facts: a watched replay follows, which may disprove a guess, and usually finds an excerpt.
    Facts,
}

/// Writes the causes of a failure with their evidence, the root cause first. If `quote` is set, also quotes the last
/// lines that a dead replica printed. Pass `false` if the user has already seen them.
pub(super) fn write_causes(
    text: &mut String,
    (report, causes): (&Report, &[Diagnosis]),
    indent: &str,
    (told, quote): (Told, bool),
    paint: Paint,
) -> std::fmt::Result {
    let has_failed = report.main_cause().is_some();
    for (position, cause) in causes.iter().take(MAX_CAUSES.min(hints_begin(report))).enumerate() {
        let is_main = has_failed && position == 0;
        let said = match told {
            _ if is_main => None,
            Told::All => Some(sentence(cause)),
            // The proof below says the same.
            Told::Facts if cause.kind == CauseKind::NotLinearizable => None,
            Told::Facts => (!cause.hint).then(|| sanitize(&cause.fact)),
        };
        if let Some(said) = said {
            let start = if has_failed {
                "Also: "
            } else if position > 0 {
                "and "
            } else {
                ""
            };
            writeln!(text, "{indent}{}", paint.apply(Style::new().red(), &format!("{start}{said}")))?;
        }
        if told == Told::All {
            write_evidence(text, cause, indent, is_main)?;
            text.extend(cause.seen.iter().filter(|_| !is_main).map(|it| seen(it, &format!("{indent}  "))));
        }
        if quote && !cause.quote.is_empty() {
            if is_main {
                writeln!(text, "{indent}The last output of the replica that ended first:")?;
            }
            for line in &cause.quote {
                writeln!(text, "{indent}    {}", sanitize(line))?;
            }
        }
    }
    match hints_begin(report).saturating_sub(MAX_CAUSES) {
        0 => Ok(()),
        left => writeln!(text, "{indent}and {} in the report", plural(left as u64, "more cause")),
    }
}

/// Writes what [`Told::Facts`] has left out, for a failure without an excerpt.
pub(super) fn write_rest(
    text: &mut String,
    (report, causes): (&Report, &[Diagnosis]),
    paint: Paint,
) -> std::fmt::Result {
    write_causes(text, (report, causes), "", (Told::All, false), paint)?;
    write_hints(text, (report, causes), paint)
}

/// Writes the first hint that was seen in the variables, or else the one on followers that store nothing.
pub(super) fn write_broken_rule(text: &mut String, causes: &[Diagnosis], paint: Paint) -> std::fmt::Result {
    [CauseKind::RaftRule, CauseKind::NotReplicated]
        .iter()
        .find_map(|kind| causes.iter().find(|it| it.kind == *kind))
        .map_or(Ok(()), |it| write_hint(text, it, paint))
}

/// Writes a "Hint:" line for each problem that the simulator suspects in a run, but cannot prove.
pub(super) fn write_hints(
    text: &mut String,
    (report, causes): (&Report, &[Diagnosis]),
    paint: Paint,
) -> std::fmt::Result {
    // A skipped fault stands with the verdict.
    let mut hints = causes.iter().skip(hints_begin(report)).filter(|it| it.hint && it.kind != CauseKind::SkippedFault);
    hints.try_for_each(|it| write_hint(text, it, paint))
}

fn write_hint(text: &mut String, hint: &Diagnosis, paint: Paint) -> std::fmt::Result {
    writeln!(text, "{}", paint.apply(Style::new().yellow(), &format!("Hint: {}", sanitize(&hint.text()))))?;
    text.extend(hint.seen.iter().map(|it| seen(it, "      ")));
    Ok(())
}

/// The position of the first cause that is only a hint. Guesses before a definite cause are probable causes instead.
fn hints_begin(report: &Report) -> usize {
    match report.causes.iter().rposition(|cause| !cause.hint) {
        Some(last) => last + 1,
        None if report.main_cause().is_some() => report.causes.len(),
        None => 0,
    }
}

/// Formats the cause of a failure. A guess gets the prefix "probably:".
pub(super) fn sentence(cause: &Diagnosis) -> String {
    let said = sanitize(&cause.text());
    match cause.hint {
        true => format!("probably: {said}"),
        false => said,
    }
}

/// Tells in words what was seen inside a Python replica.
pub(super) fn seen(finding: &Finding, indent: &str) -> String {
    let states: String = finding.state_lines().map(|it| format!("{indent}    {}\n", sanitize(&it))).collect();
    format!("{indent}- {}\n{states}", sanitize(&finding.text))
}

fn write_evidence(text: &mut String, cause: &Diagnosis, indent: &str, is_main: bool) -> std::fmt::Result {
    // A single piece of evidence would only repeat the cause's description.
    let all = &cause.evidence;
    if all.len() < 2 {
        return Ok(());
    }
    if is_main {
        writeln!(text, "{indent}Evidence for the cause below:")?;
    }
    // The evidence for a wrong value is its story, which is short and is shown in full.
    let shown = if cause.is_story() { all.len() } else { MAX_EVIDENCE };
    for evidence in all.iter().take(shown) {
        let Evidence { time_ns, text: said, .. } = &evidence.to_evidence();
        let at = time_ns.map_or(String::new(), |time| format!("at {:.3} s: ", time as f64 / 1e9));
        writeln!(text, "{indent}  {at}{}", sanitize(said))?;
    }
    let left = all.len().saturating_sub(shown) as u64 + cause.left_out;
    if left > 0 {
        writeln!(text, "{indent}  and {left} more like these")?;
    }
    Ok(())
}

/// Explains why the run missed the best grade that was possible for `metric`. Failures are named with any grade.
pub(super) fn write_costs(text: &mut String, report: &Report, metric: Metric) -> std::fmt::Result {
    let lines = if metric == Metric::Failures { costs::failures(report) } else { costs::explain(report, metric) };
    for line in lines {
        writeln!(text, "    {}", sanitize(&line))?;
    }
    Ok(())
}

/// Expands tabs, replaces other control characters, which could disturb a terminal, and cuts long texts.
pub(super) fn sanitize(text: &str) -> String {
    leasekv::text::excerpt(&text.replace('\t', "    "), MAX_CHARACTERS)
}
