//! The progress of a single run and of a batch of runs: a bar in a terminal, and occasional lines in a log.

use std::io::{self, Write};
use std::time::{Duration, Instant};

use indicatif::{HumanDuration, ProgressBar, ProgressDrawTarget, ProgressStyle};

use crate::record::status::Status;
use leasekv::text::printable;

/// The progress bar's maximum refresh rate.
const DRAWN_PER_SECOND: u8 = 10;
/// The time before the first line of progress in a log, and between two lines.
const LOGGED_EVERY: Duration = Duration::from_secs(30);

#[derive(Debug)]
pub(crate) enum ProgressState {
    /// The progress of a single run.
    Run(Status),
    /// The progress of a batch of runs.
    Runs {
        /// The number of finished runs.
        done: usize,
        total: usize,
        /// The number of runs that execute in parallel.
        at_a_time: usize,
    },
}

/// A progress bar on stderr that disappears when it is dropped.
#[derive(Debug)]
pub(crate) struct Progress(ProgressBar);

impl Progress {
    /// Creates a bar without drawing it yet.
    pub(crate) fn new() -> Self {
        Progress(new_bar("{prefix} [{bar:8.cyan}] {wide_msg}", 1))
    }

    pub(crate) fn show(&self, state: &ProgressState) {
        let status = match state {
            ProgressState::Run(status) => status,
            &ProgressState::Runs { done, total, at_a_time } => {
                self.0.set_prefix(format!("{done}/{total} runs"));
                self.0.set_message(match time_left(self.0.elapsed(), done, total) {
                    Some(left) => format!("{at_a_time} at a time, {} left", HumanDuration(left)),
                    None => format!("{at_a_time} at a time"),
                });
                self.0.set_length(total as u64);
                self.0.set_position(done as u64);
                return;
            }
        };
        let milliseconds = |time: Duration| time.as_millis() as u64;
        let (elapsed, total) = (status.elapsed.as_secs(), status.total.as_secs());
        self.0.set_prefix(format!("{} {elapsed}/{total} s", status.config));
        self.0.set_message(describe(status));
        self.0.set_length(milliseconds(status.total));
        self.0.set_position(milliseconds(status.elapsed));
    }

    /// Hides the bar while `print` writes to the terminal.
    pub(crate) fn suspend<R>(&self, print: impl FnOnce() -> R) -> R {
        self.0.suspend(print)
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        self.0.finish_and_clear();
    }
}

/// Writes a line of progress to stderr now and then. It stands in for the bar if stderr is not a terminal.
#[derive(Debug)]
pub(crate) struct ProgressLog {
    began: Instant,
    /// The time from `began` to the last line.
    last: Duration,
}

impl ProgressLog {
    pub(crate) fn new() -> Self {
        ProgressLog { began: Instant::now(), last: Duration::ZERO }
    }

    pub(crate) fn show(&mut self, state: &ProgressState) {
        if let Some(line) = self.line(self.began.elapsed(), state) {
            // Ignore write errors: stderr may be a closed pipe.
            let _ = io::stderr().write_all(line.as_bytes());
        }
    }

    /// Returns the line that is due after `elapsed`, if one is.
    fn line(&mut self, elapsed: Duration, state: &ProgressState) -> Option<String> {
        if elapsed < self.last + LOGGED_EVERY {
            return None;
        }
        self.last = elapsed;
        let what = match state {
            ProgressState::Run(status) => {
                let (config, played, total) = (printable(&status.config), status.elapsed, status.total);
                format!("{config} {}/{} s, {}", played.as_secs(), total.as_secs(), describe(status))
            }
            &ProgressState::Runs { done, total, .. } => match time_left(elapsed, done, total) {
                Some(left) => format!("{done}/{total} runs, {} left", HumanDuration(left)),
                None => format!("{done}/{total} runs"),
            },
        };
        Some(format!("Progress after {} s: {what}\n", elapsed.as_secs()))
    }
}

/// Estimates how long the rest of a batch will take. `None` before the first run has finished.
fn time_left(elapsed: Duration, done: usize, total: usize) -> Option<Duration> {
    (done > 0).then(|| elapsed.mul_f64(total.saturating_sub(done) as f64 / done as f64))
}

/// Describes a run. The most important items come first, because a narrow terminal cuts off the end.
fn describe(status: &Status) -> String {
    let leader = status.leader.map_or_else(|| "unknown".to_owned(), |leader| leader.to_string());
    let mut text = format!("leader {leader}, ");
    if status.is_partitioned {
        text.push_str("split, ");
    }
    if status.dead > 0 {
        text.push_str(&format!("{} dead, ", status.dead));
    }
    text + &format!("requests {}/{}", status.completed, status.requests)
}

/// Creates a progress bar for a batch of runs, showing runs per second and the time left. The bar is hidden unless
/// stderr is a terminal.
pub(crate) fn of_sweeps(runs: u64) -> ProgressBar {
    new_bar("{prefix} [{bar:24.cyan}] {pos}/{len} runs, {per_sec}, {eta} left", runs)
}

fn new_bar(template: &str, length: u64) -> ProgressBar {
    let style = ProgressStyle::with_template(template).expect("the template is valid").progress_chars("=> ");
    ProgressBar::with_draw_target(Some(length), ProgressDrawTarget::stderr_with_hz(DRAWN_PER_SECOND)).with_style(style)
}

#[cfg(test)]
mod tests {
    use super::*;
    use leasekv::id::Id;

    #[test]
    fn the_time_left_follows_from_the_finished_runs() {
        assert_eq!(time_left(Duration::from_secs(5), 0, 8), None);
        assert_eq!(time_left(Duration::from_secs(5), 2, 8), Some(Duration::from_secs(15)));
    }

    #[test]
    fn a_log_gets_a_line_every_half_minute() {
        let mut log = ProgressLog::new();
        let runs = |second| ProgressState::Runs { done: second as usize / 40, total: 4, at_a_time: 2 };
        let lines: String = (0..100).filter_map(|it| log.line(Duration::from_secs(it), &runs(it))).collect();
        let expected = "Progress after 30 s: 0/4 runs\n\
                        Progress after 60 s: 1/4 runs, 3 minutes left\n\
                        Progress after 90 s: 2/4 runs, 2 minutes left\n";
        assert_eq!(lines, expected);
        let status = Status { config: "put".to_owned(), total: Duration::from_secs(8), ..Status::default() };
        let line = log.line(Duration::from_secs(120), &ProgressState::Run(status));
        assert_eq!(line.unwrap(), "Progress after 120 s: put 0/8 s, leader unknown, requests 0/0\n");
    }

    #[test]
    fn the_bar_says_who_leads_and_what_is_wrong() {
        let mut status = Status { completed: 7, requests: 10, ..Status::default() };
        assert_eq!(describe(&status), "leader unknown, requests 7/10");
        status.leader = Some(Id(3));
        status.is_partitioned = true;
        status.dead = 2;
        let text = "leader 0003, split, 2 dead, requests 7/10";
        assert_eq!(describe(&status), text);
    }
}
