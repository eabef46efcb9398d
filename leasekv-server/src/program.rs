//! The program `leasekv-server`. `leasekv-server --data DIR` runs a server, and `leasekv-server cluster` starts several
//! servers on this machine.

use std::fs::{File, Permissions};
use std::io::{BufReader, ErrorKind, StdoutLock, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use signal_hook::consts::{SIGINT, SIGTERM};

use crate::command_line::arguments::{Backups, Client, Command, CommandLine, MemberCommand, MemberOptions};
use crate::command_line::{manuals, parsing};
use crate::launcher;
use crate::server::backup::reading::{self, Flaw, Summary};
use crate::server::config::fatal::Fatal;
use crate::server::config::options::GivenOptions;
use crate::server::config::safeguards::Safeguards;
use crate::server::config::settings::{Purpose, Settings};
use crate::server::config::users::UsersFile;
use crate::server::event_loop::{self, ConfigFile};
use crate::server::outbound::remote;
use crate::server::process::{logging, service};
use crate::server::storage::replay::marker;
use crate::tools::import::{self, Destination};
use crate::tools::status::Candidate;
use crate::tools::{dump, history, members, status};
use leasekv::text::printable;

/// Runs the program with the arguments of this process. A server calls `on_start` once it has a log.
pub fn main(on_start: fn()) -> ExitCode {
    let arguments = Vec::from_iter(std::env::args_os().map(|argument| argument.to_string_lossy().into_owned()));
    let CommandLine { command, config, given, backups, write_manuals } = match parsing::parse(&arguments) {
        Ok(line) => line,
        Err(error) => error.exit(),
    };
    // As for `mktemp`, an empty variable counts as unset.
    if std::env::temp_dir().as_os_str().is_empty() {
        let _ = tempfile::env::override_temp_dir(Path::new("/tmp"));
    }
    let done = match (command, write_manuals) {
        (Some(Command::Status { client, may_stop, json }), _) => status(client, may_stop, json),
        (Some(Command::Member { options, command }), _) => member(options, &command),
        (Some(Command::Import { source, client, options }), _) => import(&source, client, &options),
        (Some(Command::Cluster(options)), _) => launcher::run(options).map(|()| ExitCode::SUCCESS),
        (None, Some(directory)) => manuals::write(&directory)
            .map(|()| ExitCode::SUCCESS)
            .map_err(|error| format!("cannot write the manuals to {directory:?}: {error}")),
        (None, None) if backups.dump || backups.list_writes || backups.check_backup.is_some() => {
            backup(&config, given, backups)
        }
        (None, None) => return serve(&config, given, on_start),
    };
    done.unwrap_or_else(|problem| complain(&problem, 2))
}

/// Runs a server.
fn serve(config: &[String], mut given: GivenOptions, on_start: fn()) -> ExitCode {
    let fail = |fatal: Fatal| complain(&fatal.to_string(), service::exit_status(&fatal));
    let mut file = None;
    let read = read_config_file(config, &mut given).and_then(|bytes| {
        file = bytes.and_then(|bytes| ConfigFile::new(Path::new(&config[0]), &bytes, &given));
        let (warnings, safeguards) = (given.warnings(), Safeguards::take(&mut given)?);
        let users = UsersFile::take(&mut given)?;
        Ok((Settings::from_options(given, |name| std::env::var_os(name), Purpose::Serve)?, safeguards, users, warnings))
    });
    let (settings, safeguards, users, warnings) = match read {
        Ok(read) => read,
        Err(fatal) => return fail(fatal),
    };
    let _log = logging::start();
    on_start();
    for warning in warnings {
        log::warn!("{warning}");
    }
    event_loop::run_with_config_file(settings, safeguards, users, file).map_or_else(fail, |()| ExitCode::SUCCESS)
}

/// Lets SIGINT and SIGTERM end a tool that is the first process of a container. Linux gives that no default actions.
fn end_on_signals() {
    for signal in [SIGINT, SIGTERM].into_iter().filter(|_| std::process::id() == 1) {
        // The tool works without this, too.
        let _ = signal_hook::flag::register_conditional_shutdown(signal, 128 + signal, Arc::new(true.into()));
    }
}

/// Runs `--dump`, `--list-writes` or `--check-backup`.
fn backup(config: &[String], mut given: GivenOptions, options: Backups) -> Result<ExitCode, String> {
    let Backups { at, user, timeout, since, until, .. } = options;
    if let Some(file) = options.check_backup {
        end_on_signals();
        read_config_file(config, &mut given)?;
        return Ok(check_backup(&file));
    }
    // These ask for the directory's keys, even if they are out of date.
    let wants_files = given.is_on_command_line("data") || !options.skip_entry.is_empty();
    let purpose = if at.is_empty() { Purpose::Dump } else { Purpose::Client };
    let mut settings = start_tool(config, given, user.as_deref(), purpose)?;
    settings.skipped_entries = history::entries_to_skip(&settings.data, &options.skip_entry.concat(), false)?;
    let timeout = timeout.unwrap_or(dump::TIMEOUT);
    if options.list_writes {
        history::list_writes(&settings, since.as_deref(), until.as_deref(), std::io::stdout().lock())?;
    } else if let Some(until) = until {
        print_backup(|to| dump::from_history(&settings, &until, to))?;
    } else if at.is_empty() {
        warn_of_failed_replay(&settings);
        let from = if wants_files { dump::from_member } else { dump::from_config };
        print_backup(|to| from(&settings, timeout, to))?;
    } else {
        print_backup(|to| dump::from_cluster(at.concat(), &settings, timeout, to))?;
    }
    Ok(ExitCode::SUCCESS)
}

/// Lets `write` print a backup. If stdout is a regular file, other users lose their permissions on it first, and the
/// command succeeds only once the file is on the disk: some file systems report a lack of space only then.
fn print_backup(write: impl FnOnce(StdoutLock<'static>) -> Result<(), String>) -> Result<(), String> {
    let file = std::io::stdout().as_fd().try_clone_to_owned().map(File::from).ok();
    let regular = file.and_then(|file| Some((file.metadata().ok().filter(|it| it.is_file())?, file)));
    if let Some((metadata, file)) = &regular {
        // This fails if the file is another user's, or if its file system has no modes. The backup matters more.
        let _ = file.set_permissions(Permissions::from_mode(metadata.permissions().mode() & 0o7770));
    }
    write(std::io::stdout().lock())?;
    match regular.map(|(_, file)| file.sync_data()) {
        Some(Err(error)) if !matches!(error.kind(), ErrorKind::InvalidInput | ErrorKind::Unsupported) => {
            Err(format!("cannot write the keys: {error}"))
        }
        _ => Ok(()),
    }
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

/// Prepares the process for a tool, and reads its settings. `user` is the value of `--user`.
fn start_tool(
    config: &[String],
    mut given: GivenOptions,
    user: Option<&str>,
    purpose: Purpose,
) -> Result<Settings, String> {
    end_on_signals();
    read_config_file(config, &mut given)?;
    let mut settings = Settings::from_options(given, |name| std::env::var_os(name), purpose)?;
    for warning in settings.password_warnings() {
        let _ = writeln!(std::io::stderr(), "leasekv-server: {warning}");
    }
    if let Some(user) = user {
        settings.log_in_as(user)?;
    }
    Ok(settings)
}

/// Names the entry, if any, within which the last replay of the data directory has ended.
fn warn_of_failed_replay(settings: &Settings) {
    if let Some(warning) = marker::warning(settings) {
        let _ = writeln!(std::io::stderr(), "leasekv-server: {warning}");
    }
}

/// Adds the options from the file that `--config` names, if any. The Docker image passes that option, and its users may
/// name the same file again. Returns the file's contents.
fn read_config_file(config: &[String], given: &mut GivenOptions) -> Result<Option<Vec<u8>>, Fatal> {
    let Some(file) = config.first() else {
        return Ok(None);
    };
    if config.iter().any(|other| other != file) {
        let problem = "--config is given twice. The Docker image passes --config /etc/leasekv/server.conf, so mount your file there";
        return Err(problem.to_owned().into());
    }
    let text =
        std::fs::read(file).map_err(|error| Fatal::of_option(format!("--config {}", printable(file)), &error))?;
    given.parse_file(file, &text)?;
    Ok(Some(text))
}

/// Runs `leasekv-server status`.
fn status(client: Client, may_stop: Option<Option<Candidate>>, is_json: bool) -> Result<ExitCode, String> {
    let settings = start_tool(&client.config, client.given, client.user.as_deref(), Purpose::Client)?;
    let timeout = client.timeout.unwrap_or(Duration::from_secs(5));
    let implied = || Candidate::implied(&client.at.concat(), !client.config.is_empty(), &settings);
    let at = at_or_all(&client.at, &settings);
    let candidate = may_stop.map(|named| named.map_or_else(implied, Ok)).transpose()?;
    let report = status::ask(at, candidate.as_ref(), &settings, timeout)?;
    // The exit status is the verdict, even if nobody reads the report.
    _ = print(&if is_json { report.json() } else { report.table() });
    Ok(ExitCode::from(report.exit_status()))
}

/// Runs `leasekv-server member`. An error means that the arguments cannot be used.
fn member(options: MemberOptions, command: &MemberCommand) -> Result<ExitCode, String> {
    let MemberOptions { client, force, skip_entry } = options;
    let is_recovery = *command == MemberCommand::Recover;
    if is_recovery && !client.at.is_empty() {
        return Err(
            "--at cannot be used with `member recover`: it works on the directory in --data, not on a running server"
                .to_owned(),
        );
    }
    if !is_recovery && (force || !skip_entry.is_empty()) {
        return Err(format!("--{} works only with `member recover`", if force { "force" } else { "skip-entry" }));
    }
    let purpose = if is_recovery { Purpose::Dump } else { Purpose::Client };
    let mut settings = start_tool(&client.config, client.given, client.user.as_deref(), purpose)?;
    (settings.is_forced, settings.skipped_entries) =
        (force, history::entries_to_skip(&settings.data, &skip_entry.concat(), true)?);
    let timeout = client.timeout.unwrap_or(Duration::from_secs(600));
    let report = |reason: &str| drop(writeln!(std::io::stderr(), "waiting: {}", printable(reason)));
    let submit = |at, request: &[&str]| members::changing::submit(at, request, &settings, timeout, report);
    // A change goes only to the local server, because an outdated config file must not lead it to another cluster.
    let (own, all) = (at_or_own(&client.at, &settings), at_or_all(&client.at, &settings));
    Ok(conclude(match command {
        MemberCommand::List => submit(all, &["LIST"]),
        MemberCommand::Add { new } => submit(own, &["ADD", new]),
        MemberCommand::Remove { old } => submit(own, &["REMOVE", old]),
        MemberCommand::Replace { old, new } => submit(own, &["REPLACE", old, new]),
        MemberCommand::Transfer { to: Some(to) } => submit(own, &["TRANSFER", to]),
        MemberCommand::Transfer { to: None } => submit(own, &["TRANSFER"]),
        MemberCommand::Verify => match members::verifying::verify(all, &settings, timeout, report) {
            Ok(verdict) => {
                _ = print(&verdict.text);
                return Ok(ExitCode::from(u8::from(!verdict.are_equal)));
            }
            Err(problem) => Err(problem),
        },
        MemberCommand::Recover => {
            warn_of_failed_replay(&settings);
            members::recovery::recover(&settings)
        }
    }))
}

/// Runs `leasekv-server import`. An error means that the arguments cannot be used.
fn import(source: &str, client: Client, options: &import::Options) -> Result<ExitCode, String> {
    let settings = start_tool(&client.config, client.given, client.user.as_deref(), Purpose::Client)?;
    let timeout = client.timeout.unwrap_or(Duration::from_secs(120));
    let destination = Destination { at: at_or_own(&client.at, &settings), timeout, settings };
    import::run(source, options, &destination).map(conclude)
}

/// Returns the addresses in `--at`, or else that of the server at `--listen`.
fn at_or_own(at: &[Vec<String>], settings: &Settings) -> Vec<String> {
    if at.is_empty() { vec![remote::own_address(settings.listen).to_string()] } else { at.concat() }
}

/// Like [`at_or_own`], but without `--at` it adds the other members that the options name.
fn at_or_all(at: &[Vec<String>], settings: &Settings) -> Vec<String> {
    let mut addresses = at_or_own(at, settings);
    if at.is_empty() {
        let own = addresses[0].clone();
        let named = settings.members.iter().chain(settings.peers.values()).chain(&settings.join);
        addresses.extend(named.filter(|address| **address != own).cloned());
    }
    addresses
}

/// Prints the summary of a tool or the reason for its failure, and returns the exit status.
fn conclude(done: Result<String, String>) -> ExitCode {
    done.map_or_else(|problem| complain(&problem, 1), |text| print(&text))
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
