//! The plan: all runs to be made, and the files for their results.
//!
//! It is complete and checked before the first run. This module must never run anything.

use std::collections::HashSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::baseline::Baseline;
use super::output_files::OutputFile;
use super::program;
use super::replay;
use super::report_index::ReportIndex;
use super::trace_files::TraceFiles;
use crate::config::Config;
use crate::config::suite::{TESTS, Test};
use crate::drivers::python::timings::MachineLoad;
use crate::drivers::real::children::{self, BUILT_IN_REPLICA};
use crate::drivers::virtual_time;
use crate::grading::points::Points;
use crate::show::output;
use crate::show::paint::Paint;
use crate::trace::compile::Invocation;
use leasekv::course::arguments::OPTIONS_VARIABLE;
use leasekv::replica::Options;

/// A planned run and its output files.
///
/// If the replicas run inside the simulator, `--seeds` does not create a task for each seed. Each config then has one
/// task, which `perform::run` plays with every seed.
#[derive(Debug)]
pub(crate) struct Task {
    /// The course's test that this task runs. `None` for other configs, and unless the runs are a suite.
    pub test: Option<&'static Test>,
    pub config: Arc<Config>,
    /// The path of the config file, or the name of a built-in config.
    pub display_name: String,
    /// The config's name or path as the user has written it.
    pub config_argument: String,
    pub seed: u64,
    /// The file for the clients' history.
    pub history: Option<OutputFile>,
    /// The files for the trace and the HTML page.
    pub trace_files: TraceFiles,
}

impl Task {
    /// Copies the task for a run with another seed. The copy writes no output files.
    pub(crate) fn with_seed(&self, seed: u64) -> Task {
        Task {
            test: self.test,
            config: Arc::clone(&self.config),
            display_name: self.display_name.clone(),
            config_argument: self.config_argument.clone(),
            seed,
            history: None,
            trace_files: TraceFiles::default(),
        }
    }

    /// Describes how the run is executed: the replica program, real or virtual time, and the command to reproduce it.
    pub(super) fn circumstances(&self, replicas: &ReplicaMode) -> Invocation {
        let command = format!("{} --seed {}", self.command(replicas), self.seed);
        let (program, replica_options) = match replicas {
            ReplicaMode::Processes(program) | ReplicaMode::Python(program, _) => {
                (program.display().to_string(), serde_json::Value::Null)
            }
            ReplicaMode::Embedded(options) => {
                ("embedded cores in virtual time".to_owned(), virtual_time::run_spec::constants(options))
            }
        };
        Invocation { is_virtual: !matches!(replicas, ReplicaMode::Processes(_)), command, program, replica_options }
    }

    /// Builds the error message for a replica program that cannot run in virtual time: the reason `why`, followed by
    /// the shell command for running it in real time.
    pub(super) fn refusal_message(&self, why: &str, program: &Path) -> String {
        let program = program::display_path(program);
        let command = replay::command(&self.config_argument, Some(&program), "", false);
        format!("{why}. In real time: {command} --seed {}", self.seed)
    }

    /// Returns the shell command that repeats the run, without the `--seed` option.
    pub(crate) fn command(&self, replicas: &ReplicaMode) -> String {
        // By default, the simulator prefers a replica program in the current directory to the built-in replica. If
        // there is such a program, the built-in replica must be selected with `--replica`.
        let own = program::chosen(None).map(|_| BUILT_IN_REPLICA);
        match replicas {
            ReplicaMode::Embedded(options) => replay::command(&self.config_argument, own, &options.changes(), true),
            ReplicaMode::Python(program, machine) => {
                let shown = program::display_path(program);
                let slow = match machine {
                    MachineLoad::Idle => "",
                    MachineLoad::Overloaded => " --slow",
                };
                replay::command(&self.config_argument, Some(&shown), "", true) + slow
            }
            ReplicaMode::Processes(program) => {
                let shown = program::display_path(program);
                let replica = match children::is_own(program) {
                    true => own,
                    false => Some(shown.as_str()),
                };
                // The replicas read their options from this environment variable, so repeating the run needs the same
                // value.
                let options = std::env::var(OPTIONS_VARIABLE).unwrap_or_default();
                replay::command(&self.config_argument, replica, &options, false)
            }
        }
    }
}

/// All planned runs, and the settings that they share.
#[derive(Debug)]
pub(crate) struct Plan {
    /// The runs to execute, in order.
    pub tasks: Vec<Task>,
    /// Whether to show the runs as a suite, with one line for each test and a table at the end.
    pub is_suite: bool,
    /// Whether `tasks` holds repeated runs of each test. If so, the output has one line per run, followed by summary
    /// tables.
    pub is_repeated: bool,
    /// The way to run the replicas: which program, and in real or in virtual time.
    pub replicas: ReplicaMode,
    /// The number of runs to execute in parallel.
    pub jobs: usize,
    pub show_output: bool,
    /// Where to keep the replicas' data directories after the run. `None` if they are not kept.
    pub directories: Option<PathBuf>,
    /// The directory for the traces of failed runs. One trace is kept for each kind of failure.
    pub failed_runs_directory: PathBuf,
    /// The output files that summarize all runs, and earlier results to compare with.
    pub outputs: BatchOutputs,
}

impl Plan {
    /// Returns the heading that is printed before a batch of runs.
    pub(crate) fn heading(&self, paint: Paint) -> String {
        const MAX_NAMED: usize = 5;
        let mut seen = HashSet::new();
        let names = self.tasks.iter().map(|task| task.config.name.as_str());
        // Repeated runs are planned in rounds, so the first round has each test once.
        let names: Vec<&str> = names.take_while(|name| seen.insert(*name)).collect();
        let config = match self.tasks.first() {
            Some(task) if !self.is_suite => task.display_name.clone(),
            _ if names == TESTS.map(|test| test.name) => "all".to_owned(),
            _ if names.len() <= MAX_NAMED => names.join(", "),
            _ => format!("{} tests", names.len()),
        };
        output::heading(&config, &self.replicas.description(), None, paint)
    }
}

/// The output files that summarize all runs, and earlier results to compare with.
#[derive(Debug, Default)]
pub(crate) struct BatchOutputs {
    /// The output file for the results, in JSON Lines format.
    pub json: Option<OutputFile>,
    /// The file for the HTML page about all runs.
    pub report: Option<OutputFile>,
    /// The index of the tests' pages, if each test of a suite has its own.
    pub index: Option<ReportIndex>,
    /// The optional result files for the grading service Gradescope and for CI systems.
    pub grades: Grades,
    /// The earlier results with which the new ones are compared.
    pub baseline: Option<Baseline>,
    /// A line to print with the verdict. It may be empty.
    pub caveat: &'static str,
}

/// The optional result files for the grading service Gradescope and for CI systems.
#[derive(Debug, Default)]
pub(crate) struct Grades {
    /// The output file for Gradescope, and how many points each test is worth.
    pub gradescope: Option<(OutputFile, Points)>,
    /// The output file for JUnit XML, which CI systems read.
    pub junit: Option<OutputFile>,
}

/// The way to run the replicas: which program, and in real or in virtual time.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum ReplicaMode {
    /// Each replica runs the given executable in its own process, in real time.
    Processes(PathBuf),
    /// The replicas run inside the simulator's process, in virtual time, with the given options.
    Embedded(Box<Options>),
    /// Each replica runs the given Python program in its own process, in virtual time.
    Python(PathBuf, MachineLoad),
}

impl ReplicaMode {
    /// Whether the replicas are this project's.
    pub(super) fn is_leasekv(&self) -> bool {
        match self {
            ReplicaMode::Processes(program) => children::is_leasekv(program),
            ReplicaMode::Embedded(_) => true,
            ReplicaMode::Python(..) => false,
        }
    }

    /// Describes the replica program, for the heading of the simulator's output.
    pub(crate) fn description(&self) -> String {
        let built_in = format!("the built-in replica {BUILT_IN_REPLICA}");
        match self {
            ReplicaMode::Processes(program) if program::simulator_path().as_ref() == Ok(program) => built_in,
            ReplicaMode::Processes(program) => program::display_path(program),
            ReplicaMode::Python(program, _) => {
                format!("{} in virtual time", program::display_path(program))
            }
            ReplicaMode::Embedded(_) => format!("{built_in} in virtual time"),
        }
    }
}
