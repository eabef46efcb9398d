//! Saves a run as a trace file or an HTML page. Can also convert an existing trace file to a page.

use std::io::Write;
use std::path::{Path, PathBuf};

use super::output_files::{OutputFile, Written};
use crate::input;
use crate::page;
use crate::trace::{Trace, file};

/// The files for a run's trace and HTML page, if they are requested.
#[derive(Debug, Default)]
pub struct TraceFiles {
    pub trace: Option<OutputFile>,
    /// The file for the HTML page.
    pub report: Option<OutputFile>,
    /// The name of the JSON field that holds the Raft term in the replicas' messages.
    pub term_key: String,
}

impl TraceFiles {
    /// Whether any file is requested.
    pub fn are_wanted(&self) -> bool {
        self.trace.is_some() || self.report.is_some()
    }

    /// Writes the requested files.
    pub fn save(self, trace: &Trace, written: &mut Written) {
        if let Some(target) = self.trace {
            written.note("trace", target.write(|to| file::write(trace, to)));
        }
        if let Some(target) = self.report {
            written.note("report", write_page(target, trace, &self.term_key));
        }
    }
}

fn write_page(target: OutputFile, trace: &Trace, term_key: &str) -> Result<Option<PathBuf>, String> {
    target.write(|to| to.write_all(page::of_run(trace, term_key).as_bytes()))
}

/// Creates the HTML page for a trace file, and returns the page's path. `term_key` names the JSON field that holds the
/// Raft term in the replicas' messages.
///
/// # Errors
///
/// An error message in one line, if one of the files cannot be read or written.
pub fn trace_to_page(from: &Path, to: &Path, term_key: &str) -> Result<Option<PathBuf>, String> {
    let trace = file::read(input::open(from)?);
    let trace = trace.map_err(|error| format!("{}: {error}", input::name(from)))?;
    write_page(OutputFile::check_writable(to)?, &trace, term_key)
}
