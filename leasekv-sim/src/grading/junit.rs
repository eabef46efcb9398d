//! Formats test results as JUnit XML, for CI systems.

use std::time::Duration;

use super::points::Points;
use super::{EXCUSED, description, flaws, good_runs, is_good, why};
use crate::verdict::samples::Sweep;

/// Returns the results as XML, with a test case for each config. A case whose runs are all excused is skipped.
pub(crate) fn xml(sweeps: &[Sweep], took: Duration) -> String {
    let has_failed = |sweep: &&Sweep| good_runs(sweep) < sweep.samples.len();
    let (tests, failures) = (sweeps.len(), sweeps.iter().filter(has_failed).count());
    let seconds = took.as_secs_f64();
    let is_skipped = |sweep: &Sweep| sweep.excused() == sweep.samples.len();
    let skipped = match sweeps.iter().filter(|sweep| is_skipped(sweep)).count() {
        0 => String::new(),
        skipped => format!(" skipped=\"{skipped}\""),
    };
    let counts = format!("tests=\"{tests}\" failures=\"{failures}\" errors=\"0\"{skipped} time=\"{seconds:.3}\"");
    let mut text = format!(
        "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<testsuites {counts}>\n<testsuite name=\"leasekv\" {counts}>\n"
    );
    for sweep in sweeps {
        let (name, details) =
            (escaped(&sweep.config), escaped(&(description(sweep) + &flaws(sweep, &Points::default()))));
        let failed = sweep.samples.iter().find(|sample| !is_good(sample));
        let result = match failed.map(|sample| escaped(why(sample))) {
            None if sweep.samples.is_empty() => "<skipped/>".to_owned(),
            None if is_skipped(sweep) => {
                format!("<skipped message=\"excused: {EXCUSED}\"/><system-out>{details}</system-out>")
            }
            None => format!("<system-out>{details}</system-out>"),
            Some(why) => format!("<failure message=\"{why}\">{details}</failure>"),
        };
        text += &format!("<testcase classname=\"leasekv\" name=\"{name}\">{result}</testcase>\n");
    }
    text + "</testsuite>\n</testsuites>\n"
}

/// Escapes a text for an element or an attribute. Characters that XML forbids are replaced.
fn escaped(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        match character {
            '&' => escaped.push_str("&amp;"),
            '<' => escaped.push_str("&lt;"),
            '>' => escaped.push_str("&gt;"),
            '"' => escaped.push_str("&quot;"),
            '\n' | '\t' => escaped.push(character),
            '\0'..' ' | '\u{fffe}' | '\u{ffff}' => escaped.push(char::REPLACEMENT_CHARACTER),
            _ => escaped.push(character),
        }
    }
    escaped
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::grading::tests::examples;

    #[test]
    fn a_test_is_a_case_and_a_failure_has_its_reason() {
        let text = xml(&examples(), Duration::from_millis(1_500));
        let lines: Vec<&str> = text.lines().collect();
        let counts = "tests=\"2\" failures=\"1\" errors=\"0\" time=\"1.500\"";
        assert_eq!(lines[1], format!("<testsuites {counts}>"));
        assert_eq!(lines[2], format!("<testsuite name=\"leasekv\" {counts}>"));
        let passed = "<testcase classname=\"leasekv\" name=\"crash-3\"><system-out>2 of 2 runs";
        assert!(lines[3].starts_with(passed), "{text}");
        let why = "replica 0001 said \u{fffd}[31m&lt;b&gt;&quot;no&quot;&lt;/b&gt; &amp; left]]&gt;";
        let failed = format!("<testcase classname=\"leasekv\" name=\"put\"><failure message=\"{why}\">2 of 3 runs");
        assert!(text.contains(&failed), "{text}");
        assert!(text.contains(&format!("\nSeed 6: {why}\n")), "{text}");
    }
}
