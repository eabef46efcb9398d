//! The options of the command line. Their doc comments are the text of `--help`.
//!
//! This module only reads the options. It must never carry them out.

use std::path::PathBuf;

use clap::Parser;

use super::replay;
use super::seeds::Seeds;

/// The largest number of runs of each test.
const MAX_RUNS: u64 = 100_000;
/// The maximum number of parallel runs. It is capped because the watchdog process, which kills leftover replicas, can
/// track only a limited number of replicas.
const MAX_JOBS: u64 = 32;

/// The usage lines in `--help`, without the program's name.
const USAGES: [&str; 5] = [
    "[OPTIONS] TEST",
    "--from TRACE --report FILE",
    "--check FILE",
    "--disk DIRECTORY",
    "--merge FILE... [--report FILE] [--baseline FILE]",
];

/// The examples in `--help`: arguments, and what they do.
const EXAMPLES: [(&str, &str); 10] = [
    ("simple-1", "one test of the course"),
    ("-r ./3700kvstore -s advanced-4", "another replica, its output not shown"),
    ("all --json results.jsonl", "the seventeen tests of the course"),
    ("all --jobs 9", "the same, nine at a time, in a minute and a half"),
    ("crash-3 --runs 20 --jobs 8", "how often what fails"),
    ("all --virtual --seeds 1000", "a thousand runs of each test in virtual time"),
    ("crash-3 --report crash-3.html", "a page that shows what happened"),
    ("all --virtual --json - | jq .metrics", "`-` is the standard output, or input"),
    ("--check history.jsonl", "whether what clients saw is linearizable"),
    ("--disk /var/lib/leasekv/0001", "what is in a replica's directory"),
];

const STATUSES: &str = "\
Exit status: 0 passed, 1 a test failed or something is worse than the baseline, 2 bad usage, a bad
config or a file that could not be written, 130 interrupted.
With --check: 0 linearizable, 1 not, 2 not a history, 3 too hard to decide. With --disk: 0 sound,
1 damaged, 2 no directory.";

fn usage() -> String {
    let program = replay::program();
    USAGES.map(|arguments| format!("{program} {arguments}")).join("\n       ")
}

fn examples() -> String {
    let program = replay::program();
    let widths = EXAMPLES.iter().map(|(arguments, _)| arguments.len());
    let width = widths.max().unwrap_or(0);
    let line = |(arguments, what)| format!("  {program} {arguments:<width$}  {what}\n");
    let lines: String = EXAMPLES.into_iter().map(line).collect();
    format!("Examples:\n{lines}\n{STATUSES}")
}

/// Puts a replicated key-value store through the tests of the course: real processes behind UDP
/// sockets, clients, losses, crashes and partitions.
#[derive(Parser, Debug)]
#[command(name = "leasekv-sim", version, after_help = examples(), override_usage = usage())]
pub struct Options {
    /// The replica's program, or `leasekv`, which is built in [default: ./3700kvstore or
    /// ./4730kvstore if there is one, else leasekv]
    #[arg(short, long, value_name = "PATH")]
    pub(super) replica: Option<PathBuf>,

    /// Hide the replicas' output (it is always hidden with `all` and in repeated runs)
    #[arg(short, long)]
    pub(super) silence: bool,

    /// The directory with the config files; without it, `configs` and the built-in ones are
    /// searched
    #[arg(
        short,
        long = "config_directory",
        visible_alias = "config-directory",
        value_name = "DIR",
        env = "LEASEKV_CONFIG_DIRECTORY"
    )]
    pub(super) config_directory: Option<PathBuf>,

    /// The seed of all random choices; the tests of `all` get N, N+1, N+2 and so on [default: the
    /// config's, else a random one]
    #[arg(long, value_name = "N")]
    pub(super) seed: Option<u64>,

    /// Run in virtual time: a seed repeats a run exactly. Only for replicas in Python with a single
    /// thread, and for leasekv, whose Raft invariants are then checked after every step
    #[arg(long)]
    pub(super) r#virtual: bool,

    /// With --virtual and a replica in Python: simulate an overloaded machine, as many graders use.
    /// Computing takes long, and processes sometimes do not run at all
    #[arg(long, requires = "virtual")]
    pub(super) slow: bool,

    /// With --virtual: make a run with every seed from 0 to N-1, from A to B-1, or in a list such
    /// as 3,17,42, and show a summary
    #[arg(long, value_name = "N|A..B|LIST", value_parser = Seeds::parse, requires = "virtual", conflicts_with = "seed")]
    pub(super) seeds: Option<Seeds>,

    /// Run the test, or each test of `all`, N times, and show how often it failed, and why; the
    /// seed grows by 1 from run to run
    #[arg(
        long,
        value_name = "N",
        value_parser = clap::value_parser!(u64).range(1..=MAX_RUNS),
        conflicts_with_all = ["virtual", "history", "trace"]
    )]
    pub(super) runs: Option<u64>,

    /// Make J runs at the same time [default: 1; in virtual time, one for each processor]. In real
    /// time they slow each other down, so the table marks their latencies with `*`
    #[arg(
        long,
        value_name = "J",
        value_parser = clap::value_parser!(u64).range(1..=MAX_JOBS)
    )]
    pub(super) jobs: Option<u64>,

    /// With --runs: the directory for the trace of the worst run of each kind of failure
    #[arg(long, value_name = "DIR", default_value = "failed-runs")]
    pub(super) keep: PathBuf,

    /// Give each replica a directory in DIR/CONFIG.seed-N, and keep it after the run. Without this
    /// option, replicas have directories only if the config restarts them, and these are removed
    #[arg(long, value_name = "DIR", conflicts_with = "virtual")]
    pub(super) directories: Option<PathBuf>,

    /// Compare the results with FILE, an earlier --json output of the same tests, and show the
    /// differences that are larger than noise
    #[arg(long, value_name = "FILE")]
    pub(super) baseline: Option<PathBuf>,

    /// Write the results into FILE: for each run one line with a JSON object
    #[arg(long, value_name = "FILE")]
    pub(super) json: Option<PathBuf>,

    /// Write the results into FILE as Gradescope reads them: each test's points times the share of
    /// its runs that passed
    #[arg(long, value_name = "FILE")]
    pub(super) gradescope: Option<PathBuf>,

    /// With --gradescope: the points of each test, such as {"crash-3": 10, "default": 2} [default:
    /// 1 each]
    #[arg(long, value_name = "FILE", requires = "gradescope")]
    pub(super) points: Option<PathBuf>,

    /// Write the results into FILE as JUnit XML, a test case for each config
    #[arg(long, value_name = "FILE")]
    pub(super) junit: Option<PathBuf>,

    /// Write what the clients saw into FILE: for each event one line with a JSON object. `all`
    /// writes a file for each config, with the config's name before the extension
    #[arg(long, value_name = "FILE")]
    pub(super) history: Option<PathBuf>,

    /// Write all that happened into FILE, a JSON object a line for each message, fault and change
    /// of state; `all` writes a file for each config, with the config's name before the extension
    #[arg(long, value_name = "FILE", conflicts_with = "seeds")]
    pub(super) trace: Option<PathBuf>,

    /// Draw all that happened into FILE, an HTML page; `all` writes a page for each config, and
    /// --seeds one page for all runs
    #[arg(long, value_name = "FILE")]
    pub(super) report: Option<PathBuf>,

    /// The key that contains the term in messages between replicas. --report needs it for replicas
    /// that do not report their state
    #[arg(long, value_name = "KEY", default_value = "term")]
    pub(super) term_key: String,

    /// Run nothing, but draw the trace in FILE as an HTML page, whose path is given with --report
    #[arg(
        long,
        value_name = "FILE",
        requires = "report",
        conflicts_with_all = [
            "replica", "silence", "seed", "virtual", "seeds", "runs", "jobs", "directories", "baseline", "json", "gradescope",
            "junit", "history", "trace", "check", "merge", "test"
        ]
    )]
    pub(super) from: Option<PathBuf>,

    /// Run nothing, but check whether a history in the format of --history is linearizable; `-` is
    /// the standard input
    #[arg(
        long,
        value_name = "FILE",
        conflicts_with_all = [
            "replica", "silence", "seed", "virtual", "seeds", "runs", "jobs", "directories", "baseline", "json", "gradescope",
            "junit", "history", "trace", "report", "merge", "test"
        ]
    )]
    pub(super) check: Option<PathBuf>,

    /// Run nothing, but show what a replica's directory contains: hard state, range of the log,
    /// snapshots, damage
    #[arg(
        long,
        value_name = "DIRECTORY",
        conflicts_with_all = [
            "replica", "silence", "seed", "virtual", "seeds", "runs", "jobs", "directories", "baseline", "json", "gradescope",
            "junit", "history", "trace", "report", "check", "from", "merge", "test"
        ]
    )]
    pub(super) disk: Option<PathBuf>,

    /// Run nothing, but sum up the results of several --json files, for example of runs with
    /// different seeds; can be combined with --report and --baseline
    #[arg(
        long,
        value_name = "FILE",
        num_args = 1..,
        conflicts_with_all = [
            "replica", "silence", "seed", "virtual", "seeds", "runs", "jobs", "directories", "json", "history", "trace", "test"
        ]
    )]
    pub(super) merge: Vec<PathBuf>,

    /// A config file, its name, or `all` for the seventeen tests of the course
    #[arg(value_name = "TEST", required_unless_present_any = ["check", "disk", "from", "merge"])]
    pub(super) test: Option<PathBuf>,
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
    fn the_examples_are_explained_in_one_column() {
        let text = examples();
        let column = |what| text.lines().find_map(|line| line.find(&format!("  {what}")));
        let columns = EXAMPLES.map(|(_, what)| column(what).expect(what));
        assert!(columns.iter().all(|it| *it == columns[0]), "{text}");
    }
}
