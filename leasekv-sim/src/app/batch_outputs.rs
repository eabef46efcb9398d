//! Summarizes a batch of runs: as a final line of output, as an HTML page, and as Gradescope or JUnit files.

use std::borrow::Cow;
use std::io::Write;
use std::path::PathBuf;
use std::time::Duration;

use super::output_files::{OutputFile, Written};
use super::plan::Grades;
use super::replay;
use crate::grading::{gradescope, junit};
use crate::page;
use crate::trace::without_source;
use crate::verdict::causes::plural;
use crate::verdict::samples::Sweep;

/// The results of a batch of simulator runs.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Summary<'s> {
    /// The results of the runs, grouped by config.
    pub sweeps: &'s [Sweep],
    pub planned: u64,
    /// The time that the whole batch of runs took.
    pub took: Duration,
    /// Whether some planned runs were not finished, for example because of Ctrl-C.
    pub was_interrupted: bool,
}

impl Summary<'_> {
    pub(crate) fn violations(&self) -> usize {
        let violations = self.sweeps.iter().map(|sweep| sweep.violations().count());
        violations.sum()
    }

    fn runs(&self) -> usize {
        self.sweeps.iter().map(|sweep| sweep.samples.len()).sum()
    }

    pub(super) fn allowed_in(&self, target: &OutputFile) -> Cow<'_, [Sweep]> {
        if target.allows_source { Cow::Borrowed(self.sweeps) } else { Cow::Owned(without_source::sweeps(self.sweeps)) }
    }

    /// The last line of output: the number of runs, of failures, of violations, and of excused runs if there are any.
    pub(crate) fn last_line(&self) -> String {
        let interrupted = match self.was_interrupted {
            true if self.planned == 1 => "Interrupted before the run was done: ".to_owned(),
            true => format!("Interrupted before all {} runs were done: ", self.planned),
            false => String::new(),
        };
        let runs = plural(self.runs() as u64, "run");
        let failed: usize = self.sweeps.iter().map(Sweep::failed).sum();
        let seconds = self.took.as_secs_f64();
        let violations = self.violations();
        let excused = match self.sweeps.iter().map(Sweep::excused).sum() {
            0_usize => String::new(),
            excused => format!(", {excused} excused (no replica can pass the draw)"),
        };
        format!("{interrupted}{runs} in {seconds:.1} s, {failed} failed, {violations} with a violation{excused}.\n")
    }

    /// Writes the HTML page, unless there were no runs.
    ///
    /// # Errors
    ///
    /// An error message in one line that names the path.
    pub(crate) fn write_page(&self, target: OutputFile) -> Result<Option<PathBuf>, String> {
        if self.runs() == 0 {
            return Ok(None);
        }
        let page = page::of_sweeps(&self.allowed_in(&target), self.planned);
        target.write(|to| to.write_all(page.as_bytes()))
    }

    /// Writes the Gradescope and JUnit files that the user asked for. Does nothing if there were no runs.
    pub(crate) fn write_grades(&self, grades: Grades, written: &mut Written) {
        if self.runs() == 0 {
            return;
        }
        if let Some((target, points)) = grades.gradescope {
            let mut notes = Vec::new();
            if self.was_interrupted {
                notes.push(format!("Interrupted after {} of {}.", self.runs(), plural(self.planned, "run")));
            }
            // Old results have the config's name in place of a command.
            if self.sweeps.iter().any(|it| it.command != it.config && !replay::names_other_replica(&it.command)) {
                notes.push("These are grades of the built-in replica leasekv, not of a submission.".to_owned());
            }
            let file = gradescope::results(&self.allowed_in(&target), &points, self.took, &notes.join(" "));
            let file = file.and_then(|file| target.write(|to| to.write_all(file.as_bytes())));
            written.note("grades", file);
        }
        if let Some(target) = grades.junit {
            let file = junit::xml(&self.allowed_in(&target), self.took);
            written.note("JUnit", target.write(|to| to.write_all(file.as_bytes())));
        }
    }
}
