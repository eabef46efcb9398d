//! The options of the command line. Their doc comments are the text of `--help`.
//!
//! This module only reads the options. It must never carry them out.

use std::path::PathBuf;
use std::sync::LazyLock;

use clap::Parser;
use leasekv::disk::header::{FIRST_FORMAT, LATEST_FORMAT};

use super::configs::DIRECTORY_VARIABLE;
use super::replay;
use super::seeds::Seeds;
use crate::config::built_in;
use crate::config::suite::TESTS;
use crate::drivers::python::debugger::Breakpoint;
use crate::trace::record;

/// The largest number of runs of each test.
const MAX_RUNS: u64 = 100_000;
/// The maximum number of parallel runs. It is capped because the watchdog process, which kills leftover replicas, can
/// track only a limited number of replicas.
const MAX_JOBS: u64 = 32;

/// The arguments that only apply to a run, and so conflict with each option under "Without a run".
const OF_A_RUN: [&str; 12] = [
    "replica",
    "silence",
    "seed",
    "virtual",
    "seeds",
    "runs",
    "jobs",
    "directories",
    "json",
    "history",
    "trace",
    "tests",
];

/// The usage lines in `--help`, without the program's name.
const USAGES: [&str; 5] = [
    "[OPTIONS] TEST...",
    "--from TRACE --report FILE",
    "--check FILE",
    "--disk DIRECTORY",
    "--merge FILE... [--report FILE] [--baseline FILE]",
];

/// The examples in `--help`: arguments, and what they do.
const EXAMPLES: [(&str, &str); 12] = [
    ("simple-1", "one test of the course"),
    ("-r ./3700kvstore -s advanced-4", "another replica, with its output hidden"),
    ("-r ./3700kvstore all --virtual", "your replica in Python, fast and repeatable"),
    ("simple-1 simple-2 'crash-*'", "several tests, by names or patterns"),
    ("all --json results.jsonl", "the seventeen tests of the course"),
    ("all --jobs 9", "the same, nine at a time, in a minute and a half"),
    ("crash-3 --runs 20 --jobs 8", "how often a test fails, and why"),
    ("all --virtual --seeds 1000", "a thousand runs of each test in virtual time"),
    ("crash-3 --report crash-3.html", "a page that shows what happened"),
    ("all --virtual --json - | jq .metrics", "`-` is the standard output, or input"),
    ("--check history.jsonl", "whether what clients saw is linearizable"),
    ("--disk /var/lib/leasekv/0001", "what is in a replica's directory"),
];

const ENVIRONMENT: &str = "\
Environment, for the built-in replica:
  RUST_LOG         shows the log of a single run: info (elections, faults), debug (every message,
                   the lease) or trace; for one module, as in leasekv::consensus=debug
  LEASEKV_OPTIONS  the protocol's options, such as lease=250ms";

const STATUSES: &str = "\
Exit status: 0 passed (or excused: no replica can pass the seed), 1 a test failed or something is
worse than the baseline, 2 bad usage, a bad config or a file that could not be written,
130 interrupted.
With --check: 0 linearizable, 1 not, 2 not a history, 3 too hard to decide. With --disk: 0 sound,
1 damaged, 2 no directory.";

/// The text of `--version`, after the program's name.
fn version() -> &'static str {
    static TEXT: LazyLock<String> = LazyLock::new(|| {
        format!(
            "{}\ndisk format {LATEST_FORMAT} (reads and writes {FIRST_FORMAT} to {LATEST_FORMAT})\ntrace format {}",
            env!("CARGO_PKG_VERSION"),
            record::VERSION
        )
    });
    &TEXT
}

fn usage() -> String {
    let program = replay::program();
    USAGES.map(|arguments| format!("{program} {arguments}")).join("\n       ")
}

/// Lists the built-in tests by group.
fn test_names() -> String {
    const NAMES_PER_LINE: usize = 5;
    let mut text = "Tests:\n".to_owned();
    for (group, title) in [("start", "first steps"), ("", "the course (all)"), ("extra", "beyond it")] {
        let configs = built_in::ALL.iter().map(built_in::BuiltIn::group_and_name);
        let mut names: Vec<&str> = configs.filter(|(it, _)| *it == group).map(|(_, name)| name).collect();
        names.sort_by_key(|name| TESTS.iter().position(|test| test.name == *name));
        let lines: Vec<String> = names.chunks(NAMES_PER_LINE).map(|line| line.join(" ")).collect();
        text += &format!("  {title:<18}{}\n", lines.join(&format!("\n{:20}", "")));
    }
    text
}

fn examples() -> String {
    let program = replay::program();
    let widths = EXAMPLES.iter().map(|(arguments, _)| arguments.len());
    let width = widths.max().unwrap_or(0);
    let line = |(arguments, what)| format!("  {program} {arguments:<width$}  {what}\n");
    let lines: String = EXAMPLES.into_iter().map(line).collect();
    format!("{}\nExamples:\n{lines}\n{ENVIRONMENT}\n\n{STATUSES}", test_names())
}

/// Puts a replicated key-value store through the tests of the course: real processes behind UDP
/// sockets, clients, losses, crashes and partitions.
#[derive(Parser, Debug)]
#[command(name = "leasekv-sim", version = version(), after_help = examples(), override_usage = usage())]
pub(crate) struct Options {
    /// The replica's program, or `leasekv`, which is built in [default: ./3700kvstore or
    /// ./4730kvstore if there is one, else leasekv]
    #[arg(short, long, value_name = "PATH", help_heading = "Replica")]
    pub(super) replica: Option<PathBuf>,

    /// Hide the replicas' output (it is always hidden with several tests and in repeated runs)
    #[arg(short, long, help_heading = "Replica")]
    pub(super) silence: bool,

    /// Give each replica a directory in DIR/CONFIG.seed-N, and keep it after the run. Without this
    /// option, replicas have directories only if the config restarts them, and these are removed
    #[arg(long, value_name = "DIR", conflicts_with = "virtual", help_heading = "Replica")]
    pub(super) directories: Option<PathBuf>,

    /// The directory with the config files; without it, `configs` and the built-in ones are
    /// searched
    #[arg(
        short,
        long = "config_directory",
        value_name = "DIR",
        env = DIRECTORY_VARIABLE,
        help_heading = "Tests and runs"
    )]
    pub(super) config_directory: Option<PathBuf>,

    /// The seed of all random choices; several tests get N, N+1, N+2 and so on [default: the
    /// config's, else a random one]
    #[arg(long, value_name = "N", help_heading = "Tests and runs")]
    pub(super) seed: Option<u64>,

    /// Run each test N times, and show how often it failed, and why; the
    /// seed grows by 1 from run to run
    #[arg(
        long,
        value_name = "N",
        value_parser = clap::value_parser!(u64).range(1..=MAX_RUNS),
        conflicts_with_all = ["virtual", "history", "trace"],
        help_heading = "Tests and runs"
    )]
    pub(super) runs: Option<u64>,

    /// Make J runs at the same time [default: 1; in virtual time, one for each CPU]. In real
    /// time they slow each other down, so the table marks their latencies with `*`
    #[arg(
        long,
        value_name = "J",
        value_parser = clap::value_parser!(u64).range(1..=MAX_JOBS),
        help_heading = "Tests and runs"
    )]
    pub(super) jobs: Option<u64>,

    /// The directory for the traces of failed runs, and for the smaller config of --shrink
    #[arg(long, value_name = "DIR", default_value = "failed-runs", help_heading = "Tests and runs")]
    pub(super) keep: PathBuf,

    /// Run in virtual time: a seed repeats a run exactly. Only for replicas in Python with a single
    /// thread, and for leasekv, whose Raft invariants are then checked after every step
    #[arg(long, help_heading = "Virtual time")]
    pub(super) r#virtual: bool,

    /// With --virtual and a replica in Python: simulate an overloaded machine, as many graders use.
    /// Computing takes long, and processes sometimes do not run at all
    #[arg(long, requires = "virtual", help_heading = "Virtual time")]
    pub(super) slow: bool,

    /// With --virtual: make a run with every seed from 0 to N-1, from A to B-1, or in a list such
    /// as 3,17,42, and show a summary
    #[arg(long, value_name = "N|A..B|LIST", value_parser = Seeds::parse, requires = "virtual", conflicts_with = "seed", help_heading = "Virtual time")]
    pub(super) seeds: Option<Seeds>,

    /// With --virtual and a --seed that gives a wrong answer or a crash: cut the lifetime, events and
    /// requests as far as the run still fails for the same cause, and print the command that repeats it
    #[arg(
        long,
        requires = "virtual",
        conflicts_with_all = [
            "seeds", "runs", "baseline", "json", "gradescope", "junit", "history", "trace", "report", "check", "disk", "merge"
        ],
        help_heading = "Virtual time"
    )]
    pub(super) shrink: bool,

    /// With --virtual, a --seed and a replica in Python: open Python's debugger in that replica at that
    /// second of the run, as in 0004@10.19
    #[arg(
        long,
        value_name = "ID@TIME",
        value_parser = Breakpoint::parse,
        conflicts_with_all = ["seeds", "runs", "shrink", "check", "disk", "from", "merge"],
        help_heading = "Virtual time"
    )]
    pub(super) r#break: Option<Breakpoint>,

    /// Compare the results with FILE, an earlier --json output of the same tests, and show the
    /// differences that are larger than noise
    #[arg(long, value_name = "FILE", help_heading = "Results")]
    pub(super) baseline: Option<PathBuf>,

    /// Write the results into FILE: one line of JSON for each run
    #[arg(long, value_name = "FILE", help_heading = "Results")]
    pub(super) json: Option<PathBuf>,

    /// Write the results into FILE as Gradescope reads them: each test's points times the share of
    /// its runs that passed or are excused
    #[arg(long, value_name = "FILE", help_heading = "Results")]
    pub(super) gradescope: Option<PathBuf>,

    /// With --gradescope: the points of each test, such as {"crash-3": 10, "default": 2} [default:
    /// 1 each]. The keys `tiers`, `early_acknowledgements` and `no_recovery` make those count
    #[arg(long, value_name = "FILE", requires = "gradescope", help_heading = "Results")]
    pub(super) points: Option<PathBuf>,

    /// Write the results into FILE as JUnit XML, a test case for each config
    #[arg(long, value_name = "FILE", help_heading = "Results")]
    pub(super) junit: Option<PathBuf>,

    /// Write what the clients saw into FILE: one line of JSON for each event. Several tests
    /// get a file each, with the config's name before the extension
    #[arg(long, value_name = "FILE", help_heading = "Traces and reports")]
    pub(super) history: Option<PathBuf>,

    /// Write everything that happened into FILE, one line of JSON for each message, fault and change
    /// of state; several tests get a file each, with the config's name before the extension
    #[arg(long, value_name = "FILE", conflicts_with = "seeds", help_heading = "Traces and reports")]
    pub(super) trace: Option<PathBuf>,

    /// Draw everything that happened into FILE, an HTML page; several tests get a page each, which
    /// FILE lists, and --seeds writes one page for all runs
    #[arg(long, value_name = "FILE", help_heading = "Traces and reports")]
    pub(super) report: Option<PathBuf>,

    /// Leave the program's source code and variables out of all files: reports, traces and results.
    /// The terminal still shows them
    #[arg(long, conflicts_with_all = ["check", "disk"], help_heading = "Traces and reports")]
    pub(super) no_source: bool,

    /// The key that contains the term in messages between replicas. --report needs it for replicas
    /// that do not report their state
    #[arg(long, value_name = "KEY", default_value = "term", help_heading = "Traces and reports")]
    pub(super) term_key: String,

    /// Run nothing, but draw the trace in FILE as an HTML page, whose path is given with --report
    #[arg(
        long,
        value_name = "FILE",
        requires = "report",
        conflicts_with_all = OF_A_RUN,
        conflicts_with_all = ["baseline", "gradescope", "junit", "check", "merge"],
        help_heading = "Without a run"
    )]
    pub(super) from: Option<PathBuf>,

    /// Run nothing, but check whether a history in the format of --history is linearizable; `-` is
    /// the standard input
    #[arg(
        long,
        value_name = "FILE",
        conflicts_with_all = OF_A_RUN,
        conflicts_with_all = ["baseline", "gradescope", "junit", "report", "merge"],
        help_heading = "Without a run"
    )]
    pub(super) check: Option<PathBuf>,

    /// Run nothing, but show what a replica's directory contains: hard state, range of the log,
    /// snapshots, damage
    #[arg(
        long,
        value_name = "DIRECTORY",
        conflicts_with_all = OF_A_RUN,
        conflicts_with_all = ["baseline", "gradescope", "junit", "report", "check", "from", "merge"],
        help_heading = "Without a run"
    )]
    pub(super) disk: Option<PathBuf>,

    /// Run nothing, but sum up the results of several --json files, for example of runs with
    /// different seeds; can be combined with --report and --baseline
    #[arg(
        long,
        value_name = "FILE",
        num_args = 1..,
        conflicts_with_all = OF_A_RUN,
        help_heading = "Without a run"
    )]
    pub(super) merge: Vec<PathBuf>,

    /// One or more of: a config file, its name, a pattern in quotes such as 'crash-*', or `all` for
    /// the seventeen tests of the course. They are run in this order, each once
    #[arg(value_name = "TEST", required_unless_present_any = ["check", "disk", "from", "merge"])]
    pub(super) tests: Vec<PathBuf>,
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;

    #[test]
    fn the_command_line_is_sound() {
        Options::command().debug_assert();
    }

    #[test]
    fn every_option_is_in_a_group() {
        for option in Options::command().get_arguments().filter(|it| !it.is_positional()) {
            assert!(option.get_help_heading().is_some(), "{}", option.get_id());
        }
    }

    #[test]
    fn the_examples_are_explained_in_one_column() {
        let text = examples();
        let column = |what| text.lines().find_map(|line| line.find(&format!("  {what}")));
        let columns = EXAMPLES.map(|(_, what)| column(what).expect(what));
        assert!(columns.iter().all(|it| *it == columns[0]), "{text}");
    }
}
