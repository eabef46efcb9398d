//! The index of a suite's reports: `all --report all.html` writes a page for each test, and lists them in `all.html`.

use std::io::Write;
use std::path::{Path, PathBuf};

use super::batch_outputs::Summary;
use super::output_files::{OutputFile, Written};
use crate::page::{self, IndexEntry};

/// An index that is written after the last test.
#[derive(Debug)]
pub(crate) struct ReportIndex {
    target: OutputFile,
    /// The name and the page of each planned test.
    tests: Vec<(String, PathBuf)>,
}

impl ReportIndex {
    pub(super) fn new(target: OutputFile, tests: Vec<(String, PathBuf)>) -> ReportIndex {
        ReportIndex { target, tests }
    }

    /// The file name by which the tests' pages link to the index. `None` if it is not UTF-8.
    pub(super) fn link(&self) -> Option<String> {
        file_name(&self.target.path).map(str::to_owned)
    }

    /// Writes the index, unless no test has a page. `program` describes the replica.
    ///
    /// It links only to the pages in `written`. After an interrupt, the other files may be those of an earlier command.
    pub(super) fn write(self, batch: &Summary<'_>, program: &str, written: &mut Written) {
        let sweeps = batch.allowed_in(&self.target);
        let mut tests = Vec::new();
        for (name, page) in &self.tests {
            let result = sweeps.iter().find(|it| it.config == *name).and_then(|it| it.samples.first());
            tests.push(IndexEntry { name, page: file_name(page).filter(|_| written.has(page)), result });
        }
        if tests.iter().all(|it| it.page.is_none()) {
            return;
        }
        // In virtual time, simultaneous runs do not affect each other.
        let at_a_time = sweeps.iter().find(|it| !it.run_mode.is_virtual).map_or(1, |it| it.run_mode.jobs);
        let page = page::index(&tests, program, at_a_time);
        written.note("index of the reports", self.target.write(|to| to.write_all(page.as_bytes())));
    }
}

/// The index and its pages are in one folder, so a link has only the file's name, and survives a move of the folder.
fn file_name(path: &Path) -> Option<&str> {
    path.file_name()?.to_str()
}
