//! Checks all options before the first run, and makes a plan.
//!
//! This module must never start a run or truncate a file.

use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::arguments::Options;
use super::baseline::Baseline;
use super::configs;
use super::narrator;
use super::output_files::{self, OutputFile};
use super::overwriting;
use super::plan::{BatchOutputs, Grades, Plan, ReplicaMode, Task};
use super::program;
use super::report_index::ReportIndex;
use super::selection::{self, Selected, Selection};
use super::trace_files::TraceFiles;
use crate::config::{Config, repeated_keys};
use crate::drivers::python::debugger::Breakpoint;
use crate::drivers::python::timings::MachineLoad;
use crate::drivers::real::children;
use crate::grading::points::Points;
use crate::input;
use leasekv::course::arguments::{OPTIONS_VARIABLE, parse_options};

/// The size limit in bytes for the file that assigns points to tests.
const MAX_POINTS_BYTES: u64 = 1 << 20;

/// The line that accompanies the verdict if the built-in replica plays because no other program was found.
const STAND_IN: &str = "This verdict is about the built-in replica leasekv. To test your own: -r PATH, or run in the folder of 3700kvstore.\n";

/// Why there is no plan. Each text is one line.
pub(crate) enum Refusal {
    /// The command has a mistake.
    Command(String),
    /// The command is right, but the replica's program cannot be run. The file is that of `--gradescope`.
    Program(String, Option<OutputFile>),
}

impl From<String> for Refusal {
    fn from(mistake: String) -> Refusal {
        Refusal::Command(mistake)
    }
}

/// Checks the options, and makes a plan from them.
///
/// # Errors
///
/// The first mistake in the command, or else what is wrong with the replica's program.
pub(crate) fn plan(options: &Options) -> Result<Plan, Refusal> {
    let Selection { tests, is_suite } = selection::select(&options.tests, options.config_directory.as_deref())?;
    tests.iter().flat_map(|test| &test.warnings).for_each(|warning| warn(warning));
    let files = tests.iter().map(|test| Path::new(".").join(test.source.path()));
    let folders: BTreeSet<PathBuf> =
        files.filter(|it| it.is_file()).filter_map(|it| Some(it.parent()?.to_owned())).collect();
    let mut tasks: Vec<Task> =
        tests.into_iter().enumerate().map(|(position, it)| task(position, it, options)).collect();
    let replicas = match replicas(options) {
        Ok(replicas) => Ok(replicas),
        Err(Refusal::Program(why, _)) => Err(why),
        Err(mistake) => return Err(mistake),
    };
    let is_embedded = matches!(replicas, Ok(ReplicaMode::Embedded(_)));
    if !is_embedded {
        tasks.iter().try_for_each(|task| refuse_disks(&task.config))?;
    }
    if let Some(breakpoint) = options.r#break {
        check_breakpoint(breakpoint, &tasks, is_embedded)?;
    }
    let is_series = options.seeds.as_ref().is_some_and(|seeds| seeds.count() > 1);
    let is_repeated = options.runs.is_some() || (is_series && !is_embedded);
    let is_sweep = is_repeated || (options.seeds.is_some() && is_embedded);
    let of_task = |path: &PathBuf, task: &Task| match is_suite && !output_files::is_discarded(path) {
        true => output_files::with_name(path, &task.config.name),
        false => path.clone(),
    };
    let per_task = [
        ("--history", options.history.as_ref()),
        ("--trace", options.trace.as_ref()),
        ("--report", options.report.as_ref().filter(|_| !is_sweep)),
    ];
    let once = [
        ("--json", options.json.as_ref()),
        ("--report", options.report.as_ref().filter(|_| is_sweep || is_suite)),
        ("--gradescope", options.gradescope.as_ref()),
        ("--junit", options.junit.as_ref()),
    ];
    let is_piped = |path: &&PathBuf| is_suite && output_files::is_stream(path) && !output_files::is_discarded(path);
    if let Some((name, path)) = per_task.iter().find_map(|(name, path)| Some((name, path.filter(is_piped)?))) {
        let path = path.display();
        return Err(Refusal::Command(format!(
            "{name} {path}: `all`, a pattern or several tests write a file for each test, so it needs a file name"
        )));
    }
    for task in &tasks {
        let wanted = per_task.iter().filter_map(|&(name, path)| Some((name, of_task(path?, task))));
        let once = once.iter().filter_map(|&(name, path)| Some((name, path?.clone())));
        refuse_same_file(&once.chain(wanted).collect::<Vec<_>>())?;
    }
    let is_stand_in = options.replica.is_none() && program::chosen(None).is_none();
    let mut outputs = BatchOutputs {
        report: check_writable("--report", once[1].1, options)?,
        caveat: if is_stand_in { STAND_IN } else { "" },
        ..batch_outputs_with(options, false)?
    };
    if let (Some(target), Some(path)) = (outputs.report.take_if(|_| !is_sweep), &options.report) {
        let pages = tasks.iter().map(|task| (task.config.name.clone(), of_task(path, task)));
        outputs.index = Some(ReportIndex::new(target, pages.collect()));
    }
    if let Some((_, points)) = &outputs.grades.gradescope {
        for task in &tasks {
            points.of(&task.config.name)?;
        }
        // One file of points may serve several commands, so it may name tests that are not played now.
        let mut tests = configs::all_names(options.config_directory.as_deref());
        tests.extend(tasks.iter().map(|task| task.config.name.clone()));
        tests.extend(folders.iter().flat_map(|folder| configs::all_names(Some(folder))));
        points.check_names(&tests)?;
    }
    for task in &mut tasks {
        let [history, trace, report] =
            per_task.map(|(name, path)| check_writable(name, path.map(|path| of_task(path, task)).as_ref(), options));
        task.history = history?;
        let index = outputs.index.as_ref().and_then(ReportIndex::link);
        task.trace_files = TraceFiles { trace: trace?, report: report?, term_key: options.term_key.clone(), index };
    }
    let replicas = match replicas {
        Ok(replicas) => replicas,
        Err(why) => return Err(Refusal::Program(why, outputs.grades.gradescope.map(|(file, _)| file))),
    };
    let tasks = match (&options.seeds, options.runs) {
        (Some(seeds), _) if is_embedded || seeds.count() == 1 => {
            // Do not plan a separate task for each seed: either there is only one seed, or the replicas are embedded,
            // and `perform::run` itself loops over all seeds of a config.
            let first = seeds.iter().next();
            tasks.iter_mut().for_each(|task| task.seed = first.unwrap_or(task.seed));
            tasks
        }
        // Play in rounds, so that a time limit costs each test some of its runs, and no test all of them.
        (Some(seeds), _) => seeds.iter().flat_map(|seed| tasks.iter().map(move |task| task.with_seed(seed))).collect(),
        (None, Some(runs)) => (0..runs)
            .flat_map(|run| tasks.iter().map(move |task| task.with_seed(task.seed.wrapping_add(run))))
            .collect(),
        (None, None) => tasks,
    };
    // In virtual time, simultaneous runs do not affect each other, so all processors are used by default.
    let jobs = match options.jobs {
        Some(jobs) => usize::try_from(jobs).unwrap_or(1),
        None if options.r#virtual => std::thread::available_parallelism().map_or(1, usize::from),
        None => 1,
    };
    if !options.silence {
        narrator::warn_if_unusable(&replicas, !is_suite && !is_sweep && !options.shrink);
    }
    Ok(Plan {
        tasks,
        is_suite,
        is_repeated,
        replicas,
        jobs,
        show_output: !is_suite && !is_repeated && !options.silence,
        directories: options.directories.clone(),
        failed_runs_directory: options.keep.clone(),
        outputs,
    })
}

/// Checks that the output files can be written, and reads the `--baseline` and `--points` files, if given. This is all
/// the preparation that `--merge` needs.
///
/// # Errors
///
/// A description of the invalid option, in one line.
pub(crate) fn batch_outputs(options: &Options) -> Result<BatchOutputs, String> {
    let wanted = [("--report", &options.report), ("--gradescope", &options.gradescope), ("--junit", &options.junit)];
    refuse_same_file(&wanted.into_iter().filter_map(|(name, path)| Some((name, path.clone()?))).collect::<Vec<_>>())?;
    batch_outputs_with(options, true)
}

fn batch_outputs_with(options: &Options, with_report: bool) -> Result<BatchOutputs, String> {
    let baseline = options.baseline.as_deref().map(Baseline::read).transpose()?;
    Ok(BatchOutputs {
        json: check_writable("--json", options.json.as_ref(), options)?,
        report: check_writable("--report", options.report.as_ref().filter(|_| with_report), options)?,
        index: None,
        grades: Grades {
            gradescope: check_writable("--gradescope", options.gradescope.as_ref(), options)?
                .zip(Some(points(options)?)),
            junit: check_writable("--junit", options.junit.as_ref(), options)?,
        },
        baseline,
        caveat: "",
    })
}

/// Reads the `--points` file, which says how many points each test is worth.
fn points(options: &Options) -> Result<Points, String> {
    let Some(path) = &options.points else {
        return Ok(Points::default());
    };
    let wrong = |what: String| format!("{}: {what}", input::name(path));
    let mut text = Vec::new();
    let read = input::open(path)?.take(MAX_POINTS_BYTES).read_to_end(&mut text);
    read.map_err(|error| wrong(error.to_string()))?;
    let points = Points::read(&text).map_err(wrong)?;
    repeated_keys(&text).into_iter().for_each(|warning| warn(&wrong(warning)));
    Ok(points)
}

fn check_writable(option: &str, path: Option<&PathBuf>, options: &Options) -> Result<Option<OutputFile>, String> {
    path.map(|path| output_file(option, path, options)).transpose()
}

/// Checks that the output option named `option` can and may write a file, and applies `--no-source` to it.
pub(super) fn output_file(option: &str, path: &Path, options: &Options) -> Result<OutputFile, String> {
    overwriting::check(option, path, options)?;
    let mut file = OutputFile::check_writable(path)?;
    file.allows_source = !options.no_source;
    Ok(file)
}

/// Returns an error if two options name the same file.
fn refuse_same_file(wanted: &[(&str, PathBuf)]) -> Result<(), String> {
    for (position, (name, path)) in wanted.iter().enumerate().filter(|(_, it)| !output_files::is_discarded(&it.1)) {
        let mut before = wanted[..position].iter();
        if let Some((other, _)) = before.find(|(_, other)| output_files::are_same(other, path)) {
            let path = path.display();
            return Err(format!("{path}: {other} and {name} need different files"));
        }
    }
    Ok(())
}

/// Rejects a config that asks for simulated disks. They work only for replicas that run inside the simulator.
fn refuse_disks(config: &Config) -> Result<(), String> {
    match config.disk {
        None => Ok(()),
        Some(_) => Err(format!(
            "{}: the key `disk`: replicas' disks are simulated for this project's replica only, with --virtual and without -r",
            config.name
        )),
    }
}

/// Checks that `--break` names a replica that can be stopped.
fn check_breakpoint(breakpoint: Breakpoint, tasks: &[Task], is_embedded: bool) -> Result<(), String> {
    let [task] = tasks else {
        return Err("--break needs a single test, not `all` or several tests".to_owned());
    };
    if is_embedded {
        return Err("--break needs a replica in Python, in virtual time: add --virtual and -r PATH".to_owned());
    }
    let last = task.config.roster().replica(task.config.replicas - 1);
    if breakpoint.replica > last {
        return Err(format!("--break: there is no replica {}. This test has 0000 to {last}", breakpoint.replica));
    }
    Ok(())
}

/// Chooses the replica program and the way to run it. The options for leasekv's own replicas are validated here, so
/// that a mistake is reported once instead of by every replica.
fn replicas(options: &Options) -> Result<ReplicaMode, Refusal> {
    let unusable = |why| Refusal::Program(why, None);
    let read = || parse_options(std::env::var_os(OPTIONS_VARIABLE));
    let program = match program::chosen(options.replica.as_deref()) {
        Some(program) => program::check(&program).map_err(unusable)?,
        None => program::simulator_path()?,
    };
    let is_own = children::is_own(&program);
    if options.r#virtual && !is_own {
        program::check_python(&program).map_err(unusable)?;
        let machine = match options.slow {
            true => MachineLoad::Overloaded,
            false => MachineLoad::Idle,
        };
        return Ok(ReplicaMode::Python(program, machine));
    }
    if options.slow {
        return Err("--slow: only a replica in Python can be run on a simulated slow machine".to_owned().into());
    }
    if options.r#virtual {
        return Ok(ReplicaMode::Embedded(Box::new(read()?)));
    }
    if is_own {
        read()?;
    }
    Ok(ReplicaMode::Processes(program))
}

/// Makes the task for the test at this position of the selection.
fn task(position: usize, selected: Selected, options: &Options) -> Task {
    let Selected { found, argument, test, .. } = selected;
    let given = options.seed.map(|seed| seed.wrapping_add(position as u64));
    // Keep random seeds to 32 bits, so that they are short enough to retype.
    let drawn = || u64::from(rand::random::<u32>());
    Task {
        test,
        seed: given.or(found.config.seed).unwrap_or_else(drawn),
        config: Arc::new(found.config),
        display_name: found.display_name,
        config_argument: argument,
        history: None,
        trace_files: TraceFiles::default(),
    }
}

pub(super) fn warn(warning: &str) {
    // Ignore write errors: stderr may be a closed pipe.
    let _ = writeln!(std::io::stderr(), "warning: {warning}");
}
