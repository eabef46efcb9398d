//! The simulator's command-line application, built on top of all other modules.
//!
//! | file | contents |
//! | --- | --- |
//! | [`cli`] | executes the command line and returns the exit status |
//! | `arguments` | the options and `--help` |
//! | `prepare` | checks the options, and makes a plan |
//! | `plan` | the list of runs, and the files for their results |
//! | `runner` | executes a plan in real or virtual time, and shows each run when it ends |
//! | `jobs` | distributes runs over threads |
//! | `again` | checks that failed runs of Python replicas are reproducible |
//! | `worst_runs` | keeps the worst failed run of each kind |
//! | `kept_traces` | saves the traces of failed runs, and removes old ones |
//! | `shrink` | `--shrink`: makes a failing run smaller |
//! | `perform` | executes a batch of runs in virtual time, and shows a summary at the end |
//! | `seeds` | the seeds that the user has selected |
//! | `sweep` | runs a config with many seeds on all processors |
//! | `merge` | `--merge`: combines several result files |
//! | `baseline` | `--baseline`: compares results with earlier ones |
//! | `batch_outputs` | the summary of many runs: the last line and the HTML page |
//! | `narrator` | shows the log messages of replicas that run inside the simulator |
//! | `panics` | catches panics and returns their messages |
//! | `check` | `--check`: checks a history file |
//! | `disk` | `--disk`: describes a replica's directory |
//! | `trace_files` | writes traces and HTML pages, and converts a trace to a page |
//! | `report_index` | writes the page that lists a suite's reports |
//! | `selection` | turns the TEST arguments into a list of tests |
//! | `configs` | finds the config for a name or a path |
//! | `pattern` | matches names and paths with patterns such as `crash-*` |
//! | `program` | finds the replica's program, and checks that it can be started |
//! | `output_files` | opens the files to be written |
//! | `overwriting` | refuses to write over an input, or a file that the bench has not written |
//! | `replay` | suggests shell commands that repeat a run or convert a trace to a page |
//!
//! No other module may use this one.

pub(crate) mod again;
pub(crate) mod arguments;
pub(crate) mod baseline;
pub(crate) mod batch_outputs;
pub(crate) mod check;
pub mod cli;
pub(crate) mod configs;
pub(crate) mod disk;
pub(crate) mod jobs;
mod kept_traces;
pub(crate) mod merge;
pub(crate) mod narrator;
pub(crate) mod output_files;
mod overwriting;
pub(crate) mod panics;
mod pattern;
pub(crate) mod perform;
pub(crate) mod plan;
pub(crate) mod prepare;
pub(crate) mod program;
pub(crate) mod replay;
mod report_index;
pub(crate) mod runner;
pub(crate) mod seeds;
mod selection;
pub(crate) mod shrink;
pub(crate) mod sweep;
pub(crate) mod trace_files;
pub(crate) mod worst_runs;
