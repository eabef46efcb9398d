//! Formats the explanation of a run's result: why it failed, which problems are suspected, and why a metric missed the
//! top grade.

use std::fmt::Write;

use console::Style;

use super::paint::Paint;
use crate::config::Metric;
use crate::verdict::causes::{Cause, Evidence};
use crate::verdict::costs;
use crate::verdict::report::Report;
use crate::verdict::seen::VALUES;

/// The terminal shows at most this many pieces of evidence for each cause of a failure. The HTML and JSON reports show
/// them all.
const MAX_EVIDENCE: usize = 3;
/// At most this many causes are shown for a failed run.
const MAX_CAUSES: usize = 4;
/// Longer texts are truncated to this many characters for display.
const MAX_CHARACTERS: usize = 2_000;

/// Writes the causes of a failure with their evidence, the root cause first. If `quote` is set, also quotes the last
/// lines that a dead replica printed. Pass `false` if the user has already seen them.
pub(super) fn write_causes(
    text: &mut String,
    report: &Report,
    indent: &str,
    quote: bool,
    paint: Paint,
) -> std::fmt::Result {
    for (position, cause) in report.causes.iter().take(MAX_CAUSES).enumerate() {
        if position >= hints_begin(report) {
            break;
        }
        let said = match position {
            0 => sentence(cause),
            _ => format!("and {}", sentence(cause)),
        };
        writeln!(text, "{indent}{}", paint.apply(Style::new().red(), &said))?;
        write_evidence(text, cause, indent)?;
        // What was seen of the main cause stands under `Why:`.
        if position > 0 || report.main_cause().is_none() {
            text.push_str(&seen(cause, &format!("{indent}  ")));
        }
        if quote {
            for line in &cause.quote {
                writeln!(text, "{indent}    {}", sanitize(line))?;
            }
        }
    }
    Ok(())
}

/// Writes a "Hint:" line for each problem that the simulator suspects in a run, but cannot prove.
pub(super) fn write_hints(text: &mut String, report: &Report, indent: &str, paint: Paint) -> std::fmt::Result {
    for cause in report.causes.iter().skip(hints_begin(report)).filter(|cause| cause.hint) {
        let said = format!("Hint: {}", sanitize(&cause.text));
        writeln!(text, "{indent}{}", paint.apply(Style::new().yellow(), &said))?;
        text.push_str(&seen(cause, &format!("{indent}      ")));
    }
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
pub(super) fn sentence(cause: &Cause) -> String {
    let said = sanitize(&cause.text);
    match cause.hint {
        true => format!("probably: {said}"),
        false => said,
    }
}

/// Lists what was seen of a cause inside Python replicas.
pub(super) fn seen(cause: &Cause, indent: &str) -> String {
    let mark = |line: &str| if line.starts_with(VALUES) { "    " } else { "- " };
    cause.seen().map(|it| format!("{indent}{}{}\n", mark(it), sanitize(it))).collect()
}

fn write_evidence(text: &mut String, cause: &Cause, indent: &str) -> std::fmt::Result {
    // A single piece of evidence would only repeat the cause's description, which is already printed.
    let all: Vec<&Evidence> = cause.evidence.iter().filter(|it| !it.is_seen()).collect();
    if all.len() < 2 {
        return Ok(());
    }
    // The evidence for a wrong value is its story, which is short and is shown in full.
    let shown = if cause.is_story() { all.len() } else { MAX_EVIDENCE };
    for evidence in all.iter().take(shown) {
        let Evidence { time_ns, text: said, .. } = evidence;
        let at = time_ns.map_or(String::new(), |time| format!("at {:.3} s: ", time as f64 / 1e9));
        writeln!(text, "{indent}  {at}{}", sanitize(said))?;
    }
    let left = all.len().saturating_sub(shown) as u64 + cause.left_out;
    if left > 0 {
        writeln!(text, "{indent}  and {left} more like these")?;
    }
    Ok(())
}

/// Explains why the run missed the best grade that was possible for `metric`.
pub(super) fn write_costs(text: &mut String, report: &Report, metric: Metric) -> std::fmt::Result {
    for line in costs::explain(report, metric) {
        writeln!(text, "    {}", sanitize(&line))?;
    }
    Ok(())
}

/// Replaces control characters, which could disturb a terminal, and cuts long texts.
pub(super) fn sanitize(text: &str) -> String {
    leasekv::text::excerpt(text, MAX_CHARACTERS)
}
