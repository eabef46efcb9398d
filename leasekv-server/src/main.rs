//! The program `leasekv-server`. `leasekv-server --data DIR` runs a server, and `leasekv-server cluster` starts several
//! servers on this machine.

use std::collections::BTreeMap;
use std::fs::{File, Permissions};
use std::io::{BufReader, ErrorKind, StdoutLock, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::PermissionsExt;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use signal_hook::consts::{SIGINT, SIGTERM};

use leasekv::text::printable;
use leasekv_server::launcher;
use leasekv_server::server::backup::reading::{self, Flaw, Summary};
use leasekv_server::server::config::command_line::{self, Arguments, Invocation};
use leasekv_server::server::config::fatal::Fatal;
use leasekv_server::server::config::manuals;
use leasekv_server::server::config::options::{GivenOptions, SKIP_ENTRY};
use leasekv_server::server::config::safeguards::Safeguards;
use leasekv_server::server::config::settings::{
    ADDRESSES, Purpose, Settings, read_address, read_addresses, read_id, read_indices, read_seconds,
};
use leasekv_server::server::config::users::UsersFile;
use leasekv_server::server::event_loop;
use leasekv_server::server::process::{logging, service};
use leasekv_server::server::storage::replay::marker;
use leasekv_server::server::tools::import::{self, Destination};
use leasekv_server::server::tools::{dump, history, members, remote, status};

/// Lua allocates through it, too. Unlike glibc's, it can return memory to the system without locking the heap.
/// `allocator.c` has its early settings. AddressSanitizer sees only the blocks of the system's allocator.
#[cfg(not(sanitized))]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// How often a server returns its free memory to the system.
const PURGE_INTERVAL: Duration = Duration::from_secs(2);

fn main() -> ExitCode {
    let mut arguments: Vec<String> =
        std::env::args_os().skip(1).map(|argument| argument.to_string_lossy().into_owned()).collect();
    if arguments.first().is_some_and(|first| first == "cluster") {
        return launcher::main(arguments.split_off(1));
    }
    match command_line::parse(&arguments) {
        Ok(Invocation::Print(text)) => print(&text),
        Ok(Invocation::Server(arguments)) => server(arguments),
        Ok(Invocation::Member(arguments)) => member(arguments).unwrap_or_else(|problem| complain(&problem, 2)),
        Ok(Invocation::Import(arguments)) => import(arguments).unwrap_or_else(|problem| complain(&problem, 2)),
        Ok(Invocation::WriteManuals(directory)) => match manuals::write(&directory) {
            Ok(()) => ExitCode::SUCCESS,
            Err(error) => complain(&format!("cannot write the manuals to {directory:?}: {error}"), 2),
        },
        Err(problem) => complain(&problem, 2),
    }
}

/// Runs a server, `--dump`, `--list-writes` or `--check-backup`.
fn server(arguments: Arguments) -> ExitCode {
    let is_tool = arguments.own.keys().any(|name| *name != "config");
    let task = read(arguments);
    if !matches!(task, Ok(Task::Serve(..))) {
        end_on_signals();
    }
    let (settings, safeguards, users, warnings) = match task {
        Ok(Task::CheckBackup(file)) => return check_backup(&file),
        Ok(Task::Dump { settings, from, timeout }) => return print_backup(|to| dump(&settings, from, timeout, to)),
        Ok(Task::DumpUntil { settings, until }) => return print_backup(|to| dump::from_history(&settings, &until, to)),
        Ok(Task::ListWrites { settings, since, until }) => {
            return status(history::list_writes(
                &settings,
                since.as_deref(),
                until.as_deref(),
                std::io::stdout().lock(),
            ));
        }
        Ok(Task::Serve(settings, safeguards, users, warnings)) => (settings, safeguards, users, warnings),
        Err(fatal) if is_tool => return complain(&fatal.to_string(), 2),
        Err(fatal) => return complain(&fatal.to_string(), service::exit_status(&fatal)),
    };
    let _log = logging::start();
    purge_in_background();
    for warning in warnings {
        log::warn!("{warning}");
    }
    match event_loop::run_server(settings, safeguards, users) {
        Ok(()) => ExitCode::SUCCESS,
        Err(fatal) => complain(&fatal.to_string(), service::exit_status(&fatal)),
    }
}

/// Returns free memory to the system on a thread of its own. By default, the allocator does that while it serves an
/// allocation: never in an idle server, and in a busy one within the event loop.
fn purge_in_background() {
    const NEVER_MS: std::ffi::c_long = 3_600_000;
    let purge = || loop {
        std::thread::sleep(PURGE_INTERVAL);
        mimalloc::collect(true);
    };
    match std::thread::Builder::new().name("purge".to_owned()).spawn(purge) {
        Ok(_) => mimalloc::option_set(mimalloc::sys::mi_option_purge_delay, NEVER_MS),
        Err(error) => log::warn!("cannot start the thread that returns free memory: {error}"),
    }
}

/// Lets SIGINT and SIGTERM end a tool that is the first process of a container. Linux gives that no default actions.
fn end_on_signals() {
    for signal in [SIGINT, SIGTERM].into_iter().filter(|_| std::process::id() == 1) {
        // The tool works without this, too.
        let _ = signal_hook::flag::register_conditional_shutdown(signal, 128 + signal, Arc::new(true.into()));
    }
}

/// What the command line asks for.
enum Task {
    /// With the warnings on its options.
    Serve(Settings, Safeguards, Option<UsersFile>, Vec<String>),
    Dump {
        settings: Settings,
        from: DumpSource,
        timeout: Duration,
    },
    DumpUntil {
        settings: Settings,
        until: String,
    },
    ListWrites {
        settings: Settings,
        since: Option<String>,
        until: Option<String>,
    },
    CheckBackup(String),
}

/// Whose keys a `--dump` without `--until` asks for.
enum DumpSource {
    /// Those of the cluster with the members in `--at`.
    Members(Vec<String>),
    /// Those of the cluster in the config file.
    Config,
    /// The command line asks for the directory's keys, even if they are out of date.
    Directory,
}

/// Chooses the task, and reads the settings that it needs.
fn read(mut arguments: Arguments) -> Result<Task, Fatal> {
    read_config_file(&mut arguments)?;
    let Arguments { mut given, own: found, .. } = arguments;
    if ["list-writes", "since", "until"].iter().any(|name| found.contains_key(name)) {
        return Ok(read_history_task(given, &found)?);
    }
    match (found.get("check-backup"), found.contains_key("dump")) {
        (Some(_), true) => {
            Err("--dump and --check-backup are separate commands: make the backup, then check it".to_owned().into())
        }
        (Some(file), false) => Ok(Task::CheckBackup(file.clone())),
        (None, true) => {
            let is_remote = found.contains_key("at");
            if is_remote && found.contains_key(SKIP_ENTRY.name) {
                return Err("--skip-entry cannot be used with --at: it reads the directory --data".to_owned().into());
            }
            let wants_files = given.is_on_command_line("data") || found.contains_key(SKIP_ENTRY.name);
            let settings = read_settings(given, &found, if is_remote { Purpose::Client } else { Purpose::Dump })?;
            let from = match (is_remote, wants_files) {
                (true, _) => DumpSource::Members(read_at(&found, &settings)?),
                (false, true) => DumpSource::Directory,
                (false, false) => DumpSource::Config,
            };
            Ok(Task::Dump { settings, from, timeout: read_timeout(&found, &dump::TIMEOUT.as_secs().to_string())? })
        }
        (None, false) => match ["at", "user", "timeout"].into_iter().find(|name| found.contains_key(name)) {
            Some(name) => Err(format!("--{name} works only with --dump, or after `member` or `import`").into()),
            None => {
                let (warnings, safeguards) = (given.warnings(), Safeguards::take(&mut given)?);
                let users = UsersFile::take(&mut given)?;
                Ok(Task::Serve(read_settings(given, &found, Purpose::Serve)?, safeguards, users, warnings))
            }
        },
    }
}

/// Like [`read`], for the tasks that read a member's history.
fn read_history_task(given: GivenOptions, found: &BTreeMap<&str, String>) -> Result<Task, String> {
    let (since, until) = (found.get("since").cloned(), found.get("until").cloned());
    let settings = |option: &str, conflicts: &[&str]| match conflicts.iter().find(|name| found.contains_key(*name)) {
        Some(&"at") => Err(format!("--{option} cannot be used with --at: it reads the directory --data of a member")),
        Some(name) => Err(format!("--{option} cannot be used with --{name}")),
        None => Ok(read_settings(given, found, Purpose::Dump)?),
    };
    if found.contains_key("list-writes") {
        let settings = settings("list-writes", &["dump", "check-backup", "at", "timeout", SKIP_ENTRY.name])?;
        return Ok(Task::ListWrites { settings, since, until });
    }
    match (since, until) {
        (Some(_), _) => Err("--since works only with --list-writes".to_owned()),
        (None, Some(until)) if found.contains_key("dump") => {
            Ok(Task::DumpUntil { settings: settings("until", &["check-backup", "at"])?, until })
        }
        (None, _) => Err("--until works only with --dump or --list-writes".to_owned()),
    }
}

/// Runs `--dump`.
fn dump(settings: &Settings, from: DumpSource, timeout: Duration, to: impl Write) -> Result<(), String> {
    let from_member = match from {
        DumpSource::Members(at) => return dump::from_cluster(at, settings, timeout, to),
        DumpSource::Config => dump::from_config,
        DumpSource::Directory => dump::from_member,
    };
    warn_of_failed_replay(settings);
    from_member(settings, timeout, to)
}

/// Lets `write` print a backup. If stdout is a regular file, other users lose their permissions on it first, and the
/// command succeeds only once the file is on the disk: some file systems report a lack of space only then.
fn print_backup(write: impl FnOnce(StdoutLock<'static>) -> Result<(), String>) -> ExitCode {
    let file = std::io::stdout().as_fd().try_clone_to_owned().map(File::from).ok();
    let regular = file.and_then(|file| Some((file.metadata().ok().filter(|it| it.is_file())?, file)));
    if let Some((metadata, file)) = &regular {
        // This fails if the file is another user's, or if its file system has no modes. The backup matters more.
        let _ = file.set_permissions(Permissions::from_mode(metadata.permissions().mode() & 0o7770));
    }
    status(write(std::io::stdout().lock()).and_then(|()| match regular.map(|(_, file)| file.sync_data()) {
        Some(Err(error)) if !matches!(error.kind(), ErrorKind::InvalidInput | ErrorKind::Unsupported) => {
            Err(format!("cannot write the keys: {error}"))
        }
        _ => Ok(()),
    }))
}

/// The exit status of a task that reads keys or writes. Prints its error, if any.
fn status(done: Result<(), String>) -> ExitCode {
    done.map_or_else(|problem| complain(&problem, 2), |()| ExitCode::SUCCESS)
}

/// Runs `--check-backup`.
fn check_backup(file: &str) -> ExitCode {
    let (name, checked) = match file {
        "-" => ("the standard input", reading::summarize(std::io::stdin().lock())),
        _ => {
            let opened = File::open(file).map(BufReader::new).map_err(Flaw::from);
            (file, opened.and_then(reading::summarize))
        }
    };
    let name = printable(name);
    match checked {
        Ok(Summary { keys, label, .. }) => {
            let first = format!("{name}: the backup is whole, with {keys} {}", if keys == 1 { "key" } else { "keys" });
            print(&([vec![first], label].concat().join("\n") + "\n"))
        }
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

/// Checks the options, including `--user` and `--skip-entry` in `found`.
fn read_settings(given: GivenOptions, found: &BTreeMap<&str, String>, purpose: Purpose) -> Result<Settings, Fatal> {
    let mut settings = Settings::from_options(given, |name| std::env::var_os(name), purpose)?;
    // A server has these in its log.
    for warning in settings.password_warnings().filter(|_| purpose != Purpose::Serve) {
        let _ = writeln!(std::io::stderr(), "leasekv-server: {warning}");
    }
    if let Some(user) = found.get("user") {
        settings.log_in_as(user)?;
    }
    if let Some(indices) = found.get(SKIP_ENTRY.name) {
        if purpose != Purpose::Dump {
            return Err("--skip-entry works only with --dump and `member recover`".to_owned().into());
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

/// Adds the options from the file that `--config` names, if any.
fn read_config_file(arguments: &mut Arguments) -> Result<(), Fatal> {
    let Some(file) = arguments.own.get("config") else {
        return Ok(());
    };
    let text =
        std::fs::read(file).map_err(|error| Fatal::of_option(format!("--config {}", printable(file)), &error))?;
    Ok(arguments.given.parse_file(file, &text)?)
}

/// Runs `leasekv-server member` or `status`. An error means that the arguments cannot be used.
fn member(mut arguments: Arguments) -> Result<ExitCode, String> {
    end_on_signals();
    read_config_file(&mut arguments)?;
    let Arguments { given, own: found, operands } = arguments;
    let command: Vec<&str> = operands.iter().map(String::as_str).collect();
    let settings = |purpose| read_settings(given, &found, purpose);
    let done = if command == ["recover"] {
        if found.contains_key("at") {
            return Err(
                "--at cannot be used with `member recover`: it works on the directory in --data, not on a running server"
                    .to_owned(),
            );
        }
        let mut settings = settings(Purpose::Dump)?;
        settings.is_forced = found.contains_key("force");
        warn_of_failed_replay(&settings);
        members::recovery::recover(&settings)
    } else if found.contains_key("force") {
        return Err("--force works only with `member recover`".to_owned());
    } else if command == ["status"] {
        let settings = settings(Purpose::Client)?;
        let report = status::ask(read_all_members(&found, &settings)?, &settings, read_timeout(&found, "5")?)?;
        print(&if found.contains_key("json") { report.json() } else { report.table() });
        return Ok(ExitCode::from(report.exit_status()));
    } else {
        let (request, settings) = (member_request(&command)?, settings(Purpose::Client)?);
        // An outdated config file must not lead a change to another cluster.
        let find = if matches!(command[..], ["list" | "verify"]) { read_all_members } else { read_at };
        let (at, timeout) = (find(&found, &settings)?, read_timeout(&found, "600")?);
        let report = |reason: &str| drop(writeln!(std::io::stderr(), "waiting: {}", printable(reason)));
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

/// Runs `leasekv-server import`. An error means that the arguments cannot be used.
fn import(mut arguments: Arguments) -> Result<ExitCode, String> {
    end_on_signals();
    read_config_file(&mut arguments)?;
    let Arguments { given, own: found, operands } = arguments;
    let settings = read_settings(given, &found, Purpose::Client)?;
    let destination = Destination { at: read_at(&found, &settings)?, timeout: read_timeout(&found, "120")?, settings };
    let done = import::run(&operands[0], &found, &destination)?;
    Ok(done.map_or_else(|problem| complain(&problem, 1), |text| print(&text)))
}

/// Returns the addresses in `--at`, or else that of the server at `--listen`.
fn read_at(found: &BTreeMap<&str, String>, settings: &Settings) -> Result<Vec<String>, String> {
    match found.get("at") {
        // A URL is not shown, because it may contain a password.
        Some(at) if at.contains("://") => Err(format!("--at: expected {ADDRESSES}, not a URL")),
        Some(at) => read_addresses(at).ok_or(format!("--at {at:?}: expected {ADDRESSES}")),
        None => Ok(vec![remote::own_address(settings.listen).to_string()]),
    }
}

/// Like [`read_at`], but without `--at` it adds the other members that the options name.
fn read_all_members(found: &BTreeMap<&str, String>, settings: &Settings) -> Result<Vec<String>, String> {
    let mut at = read_at(found, settings)?;
    if !found.contains_key("at") {
        let own = at[0].clone();
        let named = settings.members.iter().chain(settings.peers.values()).chain(&settings.join);
        at.extend(named.filter(|address| **address != own).cloned());
    }
    Ok(at)
}

fn read_timeout(found: &BTreeMap<&str, String>, default: &str) -> Result<Duration, String> {
    let seconds = found.get("timeout").map_or(default, String::as_str);
    read_seconds(seconds).ok_or(format!("--timeout {seconds:?}: expected a time above 0, such as 30, 30s or 5m"))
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
        _ => Err(command_line::member_usage_error(command.first().copied())),
    }
}

/// Prints a text to stdout. Write errors are ignored, because the reader may have closed the pipe.
fn print(text: &str) -> ExitCode {
    let _ = std::io::stdout().lock().write_all(printable_lines(text).as_bytes());
    ExitCode::SUCCESS
}

/// Prints an error message to stderr, and returns the exit status. Write errors are ignored.
fn complain(problem: &str, status: u8) -> ExitCode {
    let problem = printable_lines(problem.strip_suffix('\n').unwrap_or(problem));
    logging::write(format!("leasekv-server: {problem}\n").as_bytes());
    ExitCode::from(status)
}

/// Escapes all control characters but line feeds. A tool's output may have text from a server.
fn printable_lines(text: &str) -> String {
    Vec::from_iter(text.split('\n').map(printable)).join("\n")
}
