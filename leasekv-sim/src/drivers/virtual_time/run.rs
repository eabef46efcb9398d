//! Runs one simulation in virtual time and returns its results.

use std::panic::{AssertUnwindSafe, catch_unwind};

use super::driver::Driver;
use super::run_spec::RunSpec;
use crate::trace::Recording;
use crate::trace::recording::to_raw_json;
use crate::verdict::report::Report;
use crate::verdict::violation::Violation;
use leasekv::course::encode::encode_peer_message;

#[derive(Clone, Debug)]
pub struct Run {
    pub report: Report,
    /// All messages and state changes of the run; `None` if recording was off.
    pub recording: Option<Recording>,
    /// The first invariant violation by a replica, if there was one.
    pub violation: Option<Violation>,
    /// The transcript with one line for each event, if it was requested.
    pub transcript: Option<String>,
    /// The total number of times that a replica was invoked to handle inputs or a timer.
    pub steps: u64,
    /// `(log compactions, installed snapshots)`, summed over all replicas.
    pub snapshots: (u64, u64),
}

impl Run {
    /// Returns why the run was cut short, or `None` if it was played to its end.
    pub fn aborted(&self) -> Option<&'static str> {
        match self.violation {
            _ if self.report.complete => None,
            Some(_) => Some("a guarantee was broken"),
            None => Some("the replicas reached the bench's step limit"),
        }
    }
}

/// Runs one simulation. It ends early if a replica breaks an invariant, or at the limit of steps.
pub fn run(spec: &RunSpec) -> Run {
    let mut driver = Driver::new(spec);
    driver.play();
    driver.check_full_restart();
    finish(driver, None)
}

/// Like [`run`], but a panic in a replica is reported as a violation, so that the events before it can still be shown.
pub(crate) fn run_catching_panics(spec: &RunSpec) -> Run {
    play_catching_panics(Driver::new(spec), |driver| {
        driver.play();
        driver.check_full_restart();
    })
}

fn play_catching_panics(mut driver: Driver, play: impl FnOnce(&mut Driver)) -> Run {
    let played = catch_unwind(AssertUnwindSafe(|| play(&mut driver)));
    let stopped = played.err().map(|panic| {
        let message = panic.downcast_ref::<String>().cloned();
        let message = message.or_else(|| panic.downcast_ref::<&str>().map(|&text| text.to_owned()));
        Violation {
            promise: "a core stopped",
            time: driver.now,
            description: message.unwrap_or_else(|| "a panic without a message".to_owned()),
        }
    });
    finish(driver, stopped)
}

fn finish(driver: Driver, stopped: Option<Violation>) -> Run {
    let Driver { mut simulation, checks, transcript, steps, recorder, .. } = driver;
    let snapshots = checks.snapshots();
    let journal = simulation.take_journal();
    let recording = journal.zip(recorder).map(|(journal, recorder)| {
        Recording::new(journal, recorder.into_states(), |from, to, posted| {
            let mut datagram = Vec::new();
            encode_peer_message(&mut datagram, from, to, &posted.peer_message);
            to_raw_json(&datagram)
        })
    });
    Run {
        report: Report::of(simulation.finish()),
        recording,
        violation: checks.into_violation().or(stopped),
        transcript: transcript.into_text(),
        steps,
        snapshots,
    }
}

#[cfg(test)]
mod fault_tests;
#[cfg(test)]
mod search_tests;
#[cfg(test)]
mod tests;
