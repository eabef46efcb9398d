//! The command line: parses the arguments, calls the modules that do the work, and returns the exit status.
//!
//! | status | meaning |
//! | --- | --- |
//! | 0 | passed, or excused because no replica can pass the draw |
//! | 1 | a test failed, or something is worse than the baseline |
//! | 2 | bad usage, a bad config, nothing could be run, or a result could not be written |
//! | 128 + n | ended by signal n |
//! | 141 | the output is not read any more |
//!
//! The options `--check` and `--disk` have their own exit statuses; see `check` and `disk`.
//!
//! Code that runs simulations belongs in other modules.

use std::ffi::OsStr;
use std::io::Write;
use std::path::Path;
use std::process::ExitCode;

use clap::Parser;

use super::arguments::Options;
use super::output_files::{self, OutputFile, Written};
use super::plan::ReplicaMode;
use super::prepare::{Refusal, batch_outputs, output_file, plan};
use super::runner::{BatchStatus, Outcome};
use super::{check, disk, merge, perform, program, runner, shrink, trace_files};
use crate::drivers::real::children::BUILT_IN_REPLICA;
use crate::drivers::real::strays::ProcessTag;
use crate::drivers::real::watchdog;
use crate::grading::gradescope;
use crate::input;

const FAILED: u8 = 1;
const UNUSABLE: u8 = 2;
/// The status that a shell reports for a program that was ended by SIGPIPE.
const PIPE_CLOSED: u8 = 141;

/// Runs the simulator. If the binary was invoked under the name `leasekv`, it acts as a replica instead.
pub fn main() -> ExitCode {
    let called = std::env::args_os().next();
    if called.is_some_and(|path| Path::new(&path).file_name() == Some(OsStr::new(BUILT_IN_REPLICA))) {
        if program::is_built_in_replica_off() {
            let _ = writeln!(std::io::stderr(), "error: the bench's built-in replica is switched off here");
            return ExitCode::from(UNUSABLE);
        }
        return leasekv::course::program::main();
    }
    if std::env::args_os().nth(1).is_some_and(|first| first == watchdog::ARGUMENT) {
        let tag = std::env::args_os().nth(2);
        let tag = tag.and_then(|text| ProcessTag::parse(text.to_str()?));
        return match watchdog::watch(tag.as_ref()) {
            Ok(()) => ExitCode::SUCCESS,
            Err(_) => ExitCode::from(UNUSABLE),
        };
    }
    // For bad usage, clap exits with the status `UNUSABLE`.
    let options = Options::parse();
    match run(&options) {
        Ok(status) => ExitCode::from(status),
        Err(error) => {
            let _ = writeln!(std::io::stderr(), "error: {error}");
            ExitCode::from(UNUSABLE)
        }
    }
}

fn run(options: &Options) -> Result<u8, String> {
    if let Some(file) = &options.check {
        return check::check_file(file, &mut std::io::stdout());
    }
    if let Some(directory) = &options.disk {
        return disk::show(directory, &mut std::io::stdout());
    }
    if let (Some(from), Some(report)) = (&options.from, &options.report) {
        if !input::is_stdio(from) && output_files::are_same(from, report) {
            let path = from.display();
            return Err(format!("{path}: --from and --report need different files"));
        }
        let mut written = Written::default();
        written
            .note("report", Ok(trace_files::draw(from, output_file("--report", report, options)?, &options.term_key)?));
        // The report has been written, so a failure to print this confirmation does not matter.
        let _ = std::io::stdout().write_all(written.summary().as_bytes());
        return Ok(0);
    }
    if !options.merge.is_empty() {
        return Ok(status(&merge::merge(&options.merge, batch_outputs(options)?)?));
    }
    let is_series = options.seeds.as_ref().is_some_and(|seeds| seeds.count() > 1);
    if is_series && options.history.is_some() {
        return Err("--history needs a single seed".to_owned());
    }
    if options.r#break.is_some() && !options.r#virtual {
        return Err(
            "--break needs --virtual and a replica in Python: in real time, no replica can wait for you".to_owned()
        );
    }
    let plan = plan(options).map_err(|refusal| match refusal {
        Refusal::Command(mistake) => mistake,
        Refusal::Program(why, grades) => not_graded(why, grades, options),
    })?;
    let grades = plan.outputs.grades.gradescope.as_ref().and_then(|(file, _)| file.try_clone().ok());
    let outcome = match (&options.seeds, &plan.replicas) {
        _ if let Some(breakpoint) = options.r#break => runner::run_to_breakpoint(plan, breakpoint),
        _ if options.shrink => shrink::run(&plan),
        (Some(seeds), ReplicaMode::Embedded(_)) => perform::run(plan, seeds),
        _ => runner::run_keeping(plan, !options.no_source),
    };
    Ok(status(&outcome.map_err(|why| not_graded(why, grades, options))?))
}

/// Gives a program that an accepted command could not test a score of 0 in the file for Gradescope, and returns `why`.
/// The student then sees the reason, and no earlier submission's grades remain.
fn not_graded(why: String, grades: Option<OutputFile>, options: &Options) -> String {
    // The standard output stays empty, which tells an autograder that it may try again in real time.
    if let Some(file) = grades.filter(|_| !options.gradescope.as_deref().is_some_and(input::is_stdio)) {
        // Ignore a failed write, because the reason is also printed.
        let _ = file.write(|to| to.write_all(gradescope::refusal(&why).as_bytes()));
    }
    why
}

/// Returns the exit status for an outcome. Also prints an error for each output that could not be written.
fn status(outcome: &Outcome) -> u8 {
    for trouble in &outcome.errors {
        let _ = writeln!(std::io::stderr(), "error: {trouble}");
    }
    match outcome.status {
        BatchStatus::Interrupted(signal) => 128 + signal,
        _ if !outcome.errors.is_empty() => UNUSABLE,
        BatchStatus::OutputClosed => PIPE_CLOSED,
        BatchStatus::Failed => FAILED,
        BatchStatus::Passed => 0,
    }
}
