//! Creates a self-contained HTML page about one run or about many runs, or the index of a suite's pages.
//!
//! The page's text, style and scripts are in `assets`. This module adds the data and combines everything into one file.
//!
//! | file | contents |
//! | --- | --- |
//! | `data` | a trace in the page's compact form |
//! | `bands` | selects the messages that are shown separately, and groups the others into bands |
//! | `printed` | the replicas' output |
//! | `code` | a Python program's source, and the lines of its messages |
//! | `variables` | a Python program's variables over time |
//! | `legible` | writes source and values as one visible line |
//! | `sweep` | the data of a page about many runs |
//! | `index` | the data of the index of a suite's pages |
//! | `assets/model.js` | the run's data for the other scripts: replicas' states over time, the messages of a request |
//! | `assets/selection.js` | the filter, the followed requests and the selection, as one state |
//! | `assets/reigns.js` | who led when, also at the same time |
//! | `assets/theme.js` | colours, dashes and shapes for light and dark mode |
//! | `assets/grades.js` | the words for verdicts and grades |
//! | `assets/lanes.js` | the lanes of the diagram: roles, leases, commits, partitions |
//! | `assets/bands.js` | bands of messages, and marks for lines of output |
//! | `assets/diagram.js` | the space-time diagram |
//! | `assets/plots.js` | plots over time |
//! | `assets/violation.js` | operations and logs side by side |
//! | `assets/causes.js` | the causes of the result, and the replicas' output, as text |
//! | `assets/source.js` | source files and excerpts |
//! | `assets/excerpt.js` | the source in a cause, with its outcomes and values |
//! | `assets/variables.js` | the table of a replica's variables |
//! | `assets/code.js` | a replica's line and variables at a message or a time |
//! | `assets/story.js` | the verdict as text |
//! | `assets/page.js` | filters, details and keyboard control |
//! | `assets/sweep.js` | distributions and worst seeds of many runs |
//! | `assets/index.js` | the table of a suite's tests |
//!
//! This module uses only a [`Trace`], what was seen inside Python replicas, or the results of many runs. It must never
//! write a file.

mod bands;
mod code;
mod data;
mod index;
mod legible;
mod printed;
mod sweep;
mod variables;

pub(crate) use code::Code;
pub(crate) use index::IndexEntry;

use crate::trace::Trace;
use crate::verdict::causes::plural;
use crate::verdict::samples::Sweep;

const STYLE: &str = include_str!("assets/style.css");
const RUN_SCRIPTS: [&str; 17] = [
    include_str!("assets/theme.js"),
    include_str!("assets/grades.js"),
    include_str!("assets/reigns.js"),
    include_str!("assets/model.js"),
    include_str!("assets/selection.js"),
    include_str!("assets/lanes.js"),
    include_str!("assets/bands.js"),
    include_str!("assets/diagram.js"),
    include_str!("assets/plots.js"),
    include_str!("assets/violation.js"),
    include_str!("assets/causes.js"),
    include_str!("assets/source.js"),
    include_str!("assets/excerpt.js"),
    include_str!("assets/variables.js"),
    include_str!("assets/code.js"),
    include_str!("assets/story.js"),
    include_str!("assets/page.js"),
];
const SWEEP_SCRIPTS: [&str; 2] = [include_str!("assets/theme.js"), include_str!("assets/sweep.js")];
const INDEX_SCRIPTS: [&str; 3] =
    [include_str!("assets/theme.js"), include_str!("assets/grades.js"), include_str!("assets/index.js")];

/// Creates the HTML page for one run, with the source and the variables of a Python program, if given. `index`
/// is the file name of the suite's index, if the page belongs to one.
pub(crate) fn with_code(trace: &Trace, term_key: &str, code: Option<Code<'_>>, index: Option<&str>) -> String {
    let name = trace.start.config["name"].as_str().unwrap_or("a run");
    let title = format!("{name}, seed {}", trace.start.seed);
    assemble(&title, &data::to_json(trace, term_key, code, index), &RUN_SCRIPTS)
}

/// Creates the HTML page that summarises many runs. `sweeps` holds the results for each config. `planned` is the number
/// of runs that the user asked for, including any that were skipped after an interrupt.
pub(crate) fn of_sweeps(sweeps: &[Sweep], planned: u64) -> String {
    let title = match sweeps {
        [one] => format!("{}, {}", one.config, plural(one.samples.len() as u64, "run")),
        _ => format!("{} configs", sweeps.len()),
    };
    assemble(&title, &sweep::to_json(sweeps, planned), &SWEEP_SCRIPTS)
}

/// Creates the HTML page that lists a suite's tests, and links to their pages.
pub(crate) fn index(tests: &[IndexEntry<'_>], program: &str, at_a_time: usize) -> String {
    assemble(&plural(tests.len() as u64, "test"), &index::to_json(tests, program, at_a_time), &INDEX_SCRIPTS)
}

/// Assembles a page. `data` is JSON.
fn assemble(title: &str, data: &str, scripts: &[&str]) -> String {
    let title = title.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
    // Escape `<`, so that a `</script>` in the data cannot break the page. The JSON stays valid, because `<` occurs
    // only inside strings.
    let data = data.replace('<', "\\u003c");
    let mut page = String::with_capacity(data.len() + 200_000);
    page.push_str("<!DOCTYPE html>\n<html lang=\"en\">\n<head>\n<meta charset=\"utf-8\">\n");
    page.push_str("<meta name=\"viewport\" content=\"width=device-width, initial-scale=1\">\n");
    page.push_str("<link rel=\"icon\" href=\"data:,\">\n");
    page.push_str(&format!("<title>{title} · leasekv</title>\n"));
    page.push_str(&format!("<style>\n{STYLE}</style>\n</head>\n<body>\n"));
    page.push_str("<noscript>This page needs JavaScript, which is disabled.</noscript>\n");
    page.push_str("<script type=\"application/json\" id=\"data\">");
    page.push_str(&data);
    page.push_str("</script>\n<script>\n\"use strict\";\n");
    scripts.iter().for_each(|script| page.push_str(script));
    page.push_str("</script>\n</body>\n</html>\n");
    page
}

/// Returns the number of bytes that some JSON takes in a page.
fn size(json: &str) -> usize {
    json.len() + json.matches('<').count() * ("\\u003c".len() - 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_data_ends_the_script() {
        let page = assemble("a<b", r#"{"x":"</script><script>alert(1)"}"#, &[]);
        assert!(page.contains(r#"{"x":"\u003c/script>\u003cscript>alert(1)"}"#));
        assert!(page.contains("<title>a&lt;b · leasekv</title>"));
    }
}
