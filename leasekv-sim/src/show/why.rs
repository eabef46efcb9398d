//! The end of a failed run's output: why it failed, when, and the commands that show more.

use super::excerpt;
use super::paint::Paint;
use super::reasons::{self, Told, sanitize};
use crate::fault::FaultKind;
use crate::record::time::nanoseconds;
use crate::trace::Violation;
use crate::verdict::causes::{Diagnosis, Finding};
use crate::verdict::report::Report;

/// Beside an excerpt, further findings are told only while the text stays within these limits. The verdict above it
/// takes about two lines and fifteen words.
const MAX_LINES: usize = 18;
const MAX_WORDS: usize = 225;
/// So many are told in any case.
const MIN_FINDINGS: usize = 2;
const INDENT: &str = "      ";

/// Explains a run. `found` is its first violation, if any, and `told` is what stands above the verdict. Returns an
/// empty string if the run has not failed.
pub(crate) fn explanation(
    (report, causes): (&Report, &[Diagnosis]),
    found: Option<&Violation>,
    command: &str,
    told: Told,
    paint: Paint,
) -> String {
    if found.is_none() && (report.passed() || report.is_excused() || !report.complete) {
        return String::new();
    }
    let promise = found.filter(|found| found.kind == "invariant");
    let main = report.main_cause().and(causes.first());
    let time_ns = promise.map(|it| it.time_ns).or(main.and_then(Diagnosis::seen_ns)).or(found.map(|it| it.time_ns));
    let mut end = format!("{} {}\n{}", paint.bad("When:"), when(report, time_ns), see(command, paint));
    if let Some(option) = main.and_then(Diagnosis::break_option) {
        end += &format!("{} {command} {option}\n", paint.bad("Debug:"));
    }
    let why = paint.bad("Why: ");
    let Some(main) = main.filter(|_| promise.is_none()) else {
        let more = main.map_or_else(String::new, |it| format!("{INDENT}- {}\n", reasons::sentence(it)));
        return format!("\n{why} {}\n{more}{end}", super::output::cause(report, found));
    };
    let mut before = String::new();
    if told == Told::Facts {
        let _ = match main.main_excerpt() {
            Some(_) => reasons::write_broken_rule(&mut before, causes, paint),
            None => reasons::write_rest(&mut before, (report, causes), paint),
        };
    }
    let start = format!("{before}\n{why} ");
    let fits = |text: &str| {
        let all = format!("{start}{text}{end}");
        all.lines().count() <= MAX_LINES && all.split_whitespace().count() <= MAX_WORDS
    };
    format!("{start}{}{end}", body(main, fits, paint))
}

/// The line that suggests a report. `command` repeats the run, or loads its trace.
pub(crate) fn see(command: &str, paint: Paint) -> String {
    format!("{} {command} --report report.html\n", paint.bad("See: "))
}

/// The fact, what was seen, and the guesses. With an excerpt, only as many findings are told as `fits` allows.
fn body(cause: &Diagnosis, fits: impl Fn(&str) -> bool, paint: Paint) -> String {
    let shown = cause.main_excerpt();
    let guesses = cause.guesses.iter().map(|it| match shown {
        Some(_) => format!("Guess: {}", it.gist.as_ref().unwrap_or(&it.text)),
        None => format!("Guess, assuming that {}: {}", it.assumes, it.text),
    });
    let fact = Some(cause.fact.clone()).filter(|it| !it.is_empty());
    let mut sentences = fact.into_iter().chain(guesses).map(|it| sanitize(&it));
    let first = format!("{}{}\n", if cause.hint { "probably: " } else { "" }, sentences.next().unwrap_or_default());
    let gaps = cause.gaps.iter().map(|it| format!("- {}", sanitize(it)));
    let last: String = gaps.chain(sentences).map(|it| format!("{INDENT}{it}\n")).collect();
    let with = |count: usize| {
        let findings = cause
            .seen
            .iter()
            .enumerate()
            .filter(|(at, it)| *at < count && !(it.is_background && shown.is_some()) || Some(*at) == shown);
        let findings: String = findings.map(|(at, it)| finding(it, Some(at) == shown, paint)).collect();
        format!("{first}{findings}{last}")
    };
    let mut texts = (MIN_FINDINGS..=cause.seen.len()).rev().map(with);
    texts.find(|it| shown.is_none() || fits(it)).unwrap_or_else(|| with(MIN_FINDINGS))
}

fn finding(finding: &Finding, is_shown: bool, paint: Paint) -> String {
    match finding.excerpt.as_ref().filter(|_| is_shown) {
        None => reasons::seen(finding, INDENT),
        Some(it) => {
            let caption = it.caption.iter().map(|it| format!("{INDENT}- {}", sanitize(it)));
            let states = finding.state_lines().map(|it| format!("{INDENT}{}", sanitize(&it)));
            caption.chain(excerpt::lines(it, paint)).chain(states).map(|it| it + "\n").collect()
        }
    }
}

fn when(report: &Report, time_ns: Option<u64>) -> String {
    let Some(time_ns) = time_ns else { return "by the end of the run".to_owned() };
    // A replica's death at exactly that moment is the failure itself.
    let before = report.timeline.faults.iter().rfind(|fault| {
        let at = nanoseconds(fault.time);
        at < time_ns || at == time_ns && !matches!(fault.kind, FaultKind::Died { .. })
    });
    let at = format!("at {:.6} s", time_ns as f64 / 1e9);
    let Some(fault) = before else { return at };
    let ago = (time_ns - nanoseconds(fault.time)) as f64 / 1e9;
    // Other faults' texts begin with a verb, so they need a subject. A death's text has one.
    let who = if matches!(fault.kind, FaultKind::Died { .. }) { "" } else { "the bench " };
    format!("{at}, {ago:.3} s after {who}{}", fault.text)
}
