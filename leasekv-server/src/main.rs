//! The program `leasekv-server`. `leasekv-server --data DIR` runs a server, and `leasekv-server cluster` starts several
//! servers on this machine.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufReader, Write};
use std::process::ExitCode;
use std::time::Duration;

use leasekv_server::launcher;
use leasekv_server::server::backup::reading::{self, Flaw};
use leasekv_server::server::config::options::{self, GivenOptions, OptionSpec, SERVER_OPTIONS, SKIP_ENTRY};
use leasekv_server::server::config::settings::{
    ADDRESSES, Purpose, Settings, read_address, read_addresses, read_id, read_indices,
};
use leasekv_server::server::event_loop;
use leasekv_server::server::storage::replay::marker;
use leasekv_server::server::tools::{dump, members, remote};

const HELP: &str = "\
A replicated store for Redis clients: a member of a cluster, or a durable store of its own.

usage: leasekv-server --data DIR [--WORD VALUE]...
       leasekv-server --config FILE [--WORD VALUE]...
       leasekv-server --config FILE --dump [--skip-entry INDEX]...
       leasekv-server --check-backup FILE
       leasekv-server member list | add | remove | replace | transfer | verify | recover ...
       leasekv-server cluster [--WORD VALUE]...

example: leasekv-server --id 1 --listen 127.0.0.1:7001 \\
           --peers 2=127.0.0.1:7002,3=127.0.0.1:7003 --data /var/lib/leasekv

In a config file each word has a line: listen = 127.0.0.1:7001

";
const MORE: &str = "
`leasekv-server member --help` explains how to change the members of a cluster.
`leasekv-server cluster` starts three on this machine; `leasekv-server cluster --help` has its words.

Exit status: 0 stopped on request or removed, 1 failed, 2 a word, a file or an address cannot be used.
With --check-backup: 0 whole, 1 not whole, 2 unreadable, 3 of an earlier release, without a checksum.
RUST_LOG=off, warn, info [default] or debug sets the level of the log on stderr.
";

/// The options that are allowed on the command line, but not in a config file.
#[rustfmt::skip]
const COMMAND_LINE_OPTIONS: &[OptionSpec] = &[
    OptionSpec { name: "config", value: "FILE", help: "a file with the same options; those of the command line take precedence" },
    OptionSpec { name: "dump", value: "", help: "print all keys in --data as requests for redis-cli --pipe, and end" },
    OptionSpec { name: "check-backup", value: "FILE", help: "verify that a backup from --dump is whole, and end; - is the standard input" },
    SKIP_ENTRY,
];

const MEMBER_HELP: &str = "\
Lists, changes or compares the members of a cluster while it runs. Each command can be repeated after a failure.

usage: leasekv-server member COMMAND [--WORD VALUE]...

  list                       show all members
  add NEW                    give a new member its vote, once it has caught up
  remove OLD                 remove a member; its process ends
  replace OLD NEW            do both, in the order that is safe
  transfer [ID]              make this member the leader, or else any other one
  verify                     compare the keys of all members, and name those that differ
  recover                    after the loss of a majority: make the stopped member in --data
                             the only member of a new cluster. Acknowledged writes may be lost

OLD is a member's ID. NEW is the ID or the address of a server that was started with --join.

example: leasekv-server --join 127.0.0.1:7001 --listen 127.0.0.1:7004 --data /var/lib/leasekv
         leasekv-server member replace 2 127.0.0.1:7004 --at 127.0.0.1:7001

";
const MEMBER_MORE: &str = "
The server's own words work as well, such as --password-file, --tls-ca and --data.

Exit status: 0 done, 1 refused, not finished or not equal, 2 a word or a file cannot be used.
";

/// The options of `leasekv-server member`, in addition to those of a server.
#[rustfmt::skip]
const MEMBER_OPTIONS: &[OptionSpec] = &[
    OptionSpec { name: "at", value: "HOST:PORT,...", help: "any members of the cluster [default: the server at --listen]" },
    OptionSpec { name: "config", value: "FILE", help: "a server's config file, for its address, password, TLS files and directory" },
    OptionSpec { name: "timeout", value: "SECONDS", help: "give up after this time [default: 600]" },
    OptionSpec { name: "force", value: "", help: "with recover: go on although a former member answers" },
    SKIP_ENTRY,
];

fn main() -> ExitCode {
    let mut arguments: Vec<String> =
        std::env::args_os().skip(1).map(|argument| argument.to_string_lossy().into_owned()).collect();
    let has = |wanted: &str| arguments.iter().any(|argument| argument == wanted);
    if arguments.first().is_some_and(|first| first == "cluster") {
        return launcher::main(arguments.split_off(1));
    }
    if arguments.first().is_some_and(|first| first == "member") {
        if has("--help") || has("-h") {
            return print(&format!("{MEMBER_HELP}{}{MEMBER_MORE}", options::help(MEMBER_OPTIONS)));
        }
        return member(&arguments[1..]).unwrap_or_else(|problem| complain(&problem, 2));
    }
    if has("--help") || has("-h") {
        let (all, config) = (options::help(SERVER_OPTIONS), options::help(COMMAND_LINE_OPTIONS));
        return print(&format!("{HELP}{config}{all}{MORE}"));
    }
    if has("--version") {
        return print(concat!("leasekv-server ", env!("CARGO_PKG_VERSION"), "\n"));
    }
    let (settings, is_dump) = match read(arguments) {
        Ok(Task::CheckBackup(file)) => return check_backup(&file),
        Ok(Task::Dump(settings)) => (settings, true),
        Ok(Task::Serve(settings)) => (settings, false),
        Err(problem) => return complain(&problem, 2),
    };
    if is_dump {
        warn_of_failed_replay(&settings);
        return match dump::dump(&settings, std::io::stdout().lock()) {
            Ok(()) => ExitCode::SUCCESS,
            Err(problem) => complain(&problem, 2),
        };
    }
    env_logger::Builder::from_env(env_logger::Env::default().default_filter_or("info")).format_target(false).init();
    if let Some(warning) = marker::warning(&settings) {
        log::warn!("{warning}");
    }
    match event_loop::serve(settings) {
        Ok(()) => ExitCode::SUCCESS,
        Err(event_loop::Problem::Unusable(problem)) => complain(&problem, 2),
        Err(event_loop::Problem::Failed(problem)) => complain(&problem, 1),
    }
}

/// What the command line asks for.
enum Task {
    Serve(Settings),
    Dump(Settings),
    CheckBackup(String),
}

/// Reads the command line and the optional config file.
fn read(arguments: Vec<String>) -> Result<Task, String> {
    let (given, found) = read_options(arguments, COMMAND_LINE_OPTIONS)?;
    match (found.get("check-backup"), found.contains_key("dump")) {
        (Some(_), true) => {
            Err("--dump and --check-backup are separate commands: make the backup, then check it".to_owned())
        }
        (Some(file), false) => Ok(Task::CheckBackup(file.clone())),
        (None, true) => read_settings(given, &found, Purpose::Dump).map(Task::Dump),
        (None, false) => read_settings(given, &found, Purpose::Serve).map(Task::Serve),
    }
}

/// Runs `--check-backup`.
fn check_backup(file: &str) -> ExitCode {
    let (name, checked) = match file {
        "-" => ("the standard input", reading::check(std::io::stdin().lock())),
        _ => {
            let opened = File::open(file).map(BufReader::new).map_err(Flaw::from);
            (file, opened.and_then(reading::check))
        }
    };
    let name = leasekv::text::printable(name);
    match checked {
        Ok(1) => print(&format!("{name}: the backup is whole, with 1 key\n")),
        Ok(keys) => print(&format!("{name}: the backup is whole, with {keys} keys\n")),
        Err(flaw) => {
            let status = match flaw {
                Flaw::Unreadable(_) => 2,
                Flaw::Unsealed { .. } => 3,
                _ => 1,
            };
            complain(&format!("{name}: {flaw}"), status)
        }
    }
}

/// Checks the options, including `--skip-entry` in `found`.
fn read_settings(given: GivenOptions, found: &BTreeMap<&str, String>, purpose: Purpose) -> Result<Settings, String> {
    let mut settings = Settings::read(given, |name| std::env::var_os(name), purpose)?;
    if let Some(indices) = found.get(SKIP_ENTRY.name) {
        if purpose != Purpose::Dump {
            return Err("--skip-entry works only with --dump and `member recover`".to_owned());
        }
        settings.skipped_entries = read_indices(indices)
            .ok_or(format!("--skip-entry {indices:?}: expected the index of an entry, at least 1"))?;
    }
    Ok(settings)
}

/// Names the entry, if any, within which the last replay of the data directory has ended.
fn warn_of_failed_replay(settings: &Settings) {
    if let Some(warning) = marker::warning(settings) {
        let _ = writeln!(std::io::stderr(), "leasekv-server: {warning}");
    }
}

/// Parses the command line and the config file. `own` lists options that are not server settings, such as `--config`.
/// Their values are returned separately, in the map.
fn read_options(
    arguments: Vec<String>,
    own: &'static [OptionSpec],
) -> Result<(GivenOptions, BTreeMap<&'static str, String>), String> {
    let mut given = GivenOptions::default();
    let found = given.parse_arguments(arguments.into_iter(), own)?;
    if let Some(file) = found.get("config") {
        let text = std::fs::read(file);
        let text = text.map_err(|error| format!("--config {file}: {error}"))?;
        given.parse_file(file, &text)?;
    }
    Ok((given, found))
}

/// Runs `leasekv-server member`. An error means that the arguments cannot be used.
fn member(arguments: &[String]) -> Result<ExitCode, String> {
    let (command, options) = options::split_operands(arguments, MEMBER_OPTIONS);
    let (given, found) = read_options(options, MEMBER_OPTIONS)?;
    let settings = |purpose| read_settings(given, &found, purpose);
    let done = if command == ["recover"] {
        if found.contains_key("at") {
            return Err("--at: recover works in the directory that --data names, not at a running server".to_owned());
        }
        let mut settings = settings(Purpose::Dump)?;
        settings.is_forced = found.contains_key("force");
        warn_of_failed_replay(&settings);
        members::recovery::recover(&settings)
    } else if found.contains_key("force") {
        return Err("--force works only with `member recover`".to_owned());
    } else {
        let (request, settings) = (member_request(&command)?, settings(Purpose::Client)?);
        let at = match found.get("at") {
            Some(at) => read_addresses(at).ok_or(format!("--at {at:?}: expected {ADDRESSES}"))?,
            None => vec![remote::own_address(settings.listen).to_string()],
        };
        let seconds = found.get("timeout").map_or("600", String::as_str);
        let timeout = seconds.parse::<u32>().ok().filter(|seconds| *seconds > 0);
        let timeout = timeout.ok_or(format!("--timeout {seconds:?}: expected whole seconds, at least 1"))?;
        let report = |reason: &str| drop(writeln!(std::io::stderr(), "waiting: {reason}"));
        let timeout = Duration::from_secs(timeout.into());
        if command == ["verify"] {
            return Ok(match members::verifying::verify(at, &settings, timeout, report) {
                Ok(verdict) => {
                    print(&verdict.text);
                    ExitCode::from(u8::from(!verdict.are_equal))
                }
                Err(problem) => complain(&problem, 1),
            });
        }
        members::asking::submit(at, &request, &settings, timeout, report)
    };
    Ok(done.map_or_else(|problem| complain(&problem, 1), |text| print(&text)))
}

/// Validates the arguments of `leasekv-server member`, and turns them into a request for the server.
fn member_request<'a>(command: &[&'a str]) -> Result<Vec<&'a str>, String> {
    let id = |text| {
        read_id(text).map(|_| text).ok_or(format!("{text:?}: expected a member's ID, as `member list` shows it"))
    };
    let id_or_address = |text| match read_address(text) {
        Some(_) => Ok(text),
        None => id(text).map_err(|problem| format!("{problem}, or HOST:PORT")),
    };
    match *command {
        ["list"] => Ok(vec!["LIST"]),
        ["verify"] => Ok(Vec::new()),
        ["transfer"] => Ok(vec!["TRANSFER"]),
        ["transfer", to] => Ok(vec!["TRANSFER", id(to)?]),
        ["add", new] => Ok(vec!["ADD", id_or_address(new)?]),
        ["remove", old] => Ok(vec!["REMOVE", id(old)?]),
        ["replace", old, new] => Ok(vec!["REPLACE", id(old)?, id_or_address(new)?]),
        _ => Err("member: expected list, add NEW, remove OLD, replace OLD NEW, transfer [ID], verify or recover; see member --help".to_owned()),
    }
}

/// Prints a text to stdout. Write errors are ignored, because the reader may have closed the pipe.
fn print(text: &str) -> ExitCode {
    let _ = std::io::stdout().lock().write_all(text.as_bytes());
    ExitCode::SUCCESS
}

/// Prints an error message to stderr, and returns the exit status. Write errors are ignored.
fn complain(problem: &str, status: u8) -> ExitCode {
    let _ = writeln!(std::io::stderr(), "leasekv-server: {problem}");
    ExitCode::from(status)
}
