//! Saves a run as a trace file or an HTML page. Can also convert an existing trace file to a page.

use std::borrow::Cow;
use std::io::Write;
use std::path::{Path, PathBuf};

use super::output_files::{OutputFile, Written};
use crate::input;
use crate::page::{self, Code};
use crate::trace::{Trace, file, without_source};

/// The files for a run's trace and HTML page, if they are requested.
#[derive(Debug, Default)]
pub(crate) struct TraceFiles {
    pub trace: Option<OutputFile>,
    /// The file for the HTML page.
    pub report: Option<OutputFile>,
    /// The name of the JSON field that holds the Raft term in the replicas' messages.
    pub term_key: String,
    /// The file name of the suite's index, to which the page links.
    pub index: Option<String>,
}

impl TraceFiles {
    /// Whether any file is requested.
    pub(crate) fn are_wanted(&self) -> bool {
        self.trace.is_some() || self.report.is_some()
    }

    /// Writes the requested files. Only the page gets `code`.
    pub(super) fn save_with_code(self, trace: &Trace, code: Option<Code<'_>>, written: &mut Written) {
        if let Some(target) = self.trace {
            let trace = allowed_in(&target, trace);
            written.note("trace", target.write(|to| file::write(&trace, to)));
        }
        if let Some(target) = self.report {
            written.note("report", write_page(target, trace, code, &self.term_key, self.index.as_deref()));
        }
    }
}

fn allowed_in<'t>(target: &OutputFile, trace: &'t Trace) -> Cow<'t, Trace> {
    if target.allows_source { Cow::Borrowed(trace) } else { Cow::Owned(without_source::trace(trace)) }
}

fn write_page(
    target: OutputFile,
    trace: &Trace,
    code: Option<Code<'_>>,
    term_key: &str,
    index: Option<&str>,
) -> Result<Option<PathBuf>, String> {
    let page = page::with_code(&allowed_in(&target, trace), term_key, code.filter(|_| target.allows_source), index);
    target.write(|to| to.write_all(page.as_bytes()))
}

/// Creates the HTML page for a trace file, and returns the page's path. `term_key` names the JSON field that holds the
/// Raft term in the replicas' messages.
pub(super) fn draw(from: &Path, to: OutputFile, term_key: &str) -> Result<Option<PathBuf>, String> {
    let trace = file::read(input::open(from)?);
    let trace = trace.map_err(|error| format!("{}: {error}", input::name(from)))?;
    write_page(to, &trace, None, term_key, None)
}
