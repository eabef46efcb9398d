//! Progress bars for a single run and for a batch of runs.

use std::time::Duration;

use indicatif::{HumanDuration, ProgressBar, ProgressDrawTarget, ProgressStyle};

use crate::record::status::Status;

/// The progress bar's maximum refresh rate.
const DRAWN_PER_SECOND: u8 = 10;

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
        let target = ProgressDrawTarget::stderr_with_hz(DRAWN_PER_SECOND);
        let style = ProgressStyle::with_template("{prefix} [{bar:8.cyan}] {wide_msg}")
            .map(|style| style.progress_chars("=> "))
            .unwrap_or_else(|_| ProgressStyle::default_bar());
        Progress(ProgressBar::with_draw_target(Some(1), target).with_style(style))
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
pub fn of_sweeps(runs: u64) -> ProgressBar {
    let target = ProgressDrawTarget::stderr_with_hz(DRAWN_PER_SECOND);
    let style = ProgressStyle::with_template("{prefix} [{bar:24.cyan}] {pos}/{len} runs, {per_sec}, {eta} left")
        .map_or_else(|_| ProgressStyle::default_bar(), |style| style.progress_chars("=> "));
    ProgressBar::with_draw_target(Some(runs), target).with_style(style)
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
