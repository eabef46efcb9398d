//! Defines and parses the command line of `leasekv-server` with clap, including the texts of `--help` and `--version`.
//!
//! Option values remain strings here, because a config file can supply them too. They are parsed and validated when the
//! [`settings`](super::settings) are built.

use std::collections::BTreeMap;
use std::path::PathBuf;

use clap::error::{ContextKind, ErrorKind};
use clap::{Arg, ArgAction, ArgMatches, Command, ValueHint};

use super::options::{GivenOptions, OptionSpec, SERVER_OPTIONS, SKIP_ENTRY, option, shown, suggestion};
use crate::redis::keyspace::clock::{FIRST_VERSION, LATEST_VERSION};
use leasekv::disk::header::{FIRST_FORMAT, LATEST_FORMAT};

pub(super) const PROGRAM: &str = "leasekv-server";

const USAGE: &str = "\
leasekv-server --data DIR [OPTIONS]
       leasekv-server --config FILE [OPTIONS]
       leasekv-server --config FILE --dump [--until TIME|INDEX] [--skip-entry INDEX]...
       leasekv-server --config FILE --list-writes [--since TIME|INDEX] [--until TIME|INDEX]
       leasekv-server --dump --at HOST:PORT,... [OPTIONS]
       leasekv-server --check-backup FILE
       leasekv-server status [OPTIONS]
       leasekv-server member COMMAND [OPTIONS]
       leasekv-server import URL|FILE [OPTIONS]
       leasekv-server cluster [OPTIONS]";

const NOTES: &str = "\
Examples:
  leasekv-server --data /var/lib/leasekv
  leasekv-server --listen 127.0.0.1:7001 --data /var/lib/leasekv \\
      --members 127.0.0.1:7001,127.0.0.1:7002,127.0.0.1:7003
  leasekv-server member --help
  leasekv-server import --help

Durations and sizes:
  500ms, 30s, 1h30m, 1.5d. SECONDS can also be a plain number.
  512mb, 512Mi, 512MiB and 1.5gb count in powers of 1024, 512m in powers of 1000.

Times:
  2030-01-31T14:05:00Z, '2030-01-31 15:05 +01:00', '14:05 UTC', '15:05 local',
  '15:05 Europe/Berlin', '10 minutes ago', now. A plain number is an index.

Config file:
  One option per line, without the dashes: listen = 127.0.0.1:7001
  An option without a value is set to yes or no: insecure = yes

Environment:
  LEASEKV_PASSWORD  the password, unless --password-file is given
  LEASEKV_SECOND_PASSWORD
                    the same for --second-password-file
  LEASEKV_STANDALONE_PASSWORD
                    the same for --standalone-password-file
  RUST_LOG          the log level: off, warn, info (default) or debug

Exit status:
  0 stopped on request, or removed from the cluster
  1 failed
  2 an option, a file or an address cannot be used
  75 like 2, but a retry may help, as with a full disk (only under systemd)
  With --check-backup: 0 complete and intact, 1 truncated or damaged, 2 unreadable,
  3 made by an earlier release, without a checksum";

const STATUS_NOTES: &str = "\
Examples:
  leasekv-server status --config /etc/leasekv/server.conf
  leasekv-server status --at 10.0.0.1:7001,10.0.0.2:7001,10.0.0.3:7001 --json

Exit status:
  0 healthy
  1 serving with a problem
  2 an option, a file or the password cannot be used
  3 not serving";

const MEMBER_NOTES: &str = "\
Arguments:
  OLD and ID are member IDs, as `member list` shows them.
  NEW is the ID or address of a server that was started with --join.
  All other options of the server are accepted too.

Examples:
  leasekv-server --join 127.0.0.1:7001 --listen 127.0.0.1:7004 --data new
  leasekv-server member replace 2 127.0.0.1:7004 --at 127.0.0.1:7001

Exit status:
  0 done
  1 refused, not finished, or the members' keys differ
  2 an option or a file cannot be used";

const IMPORT_NOTES: &str = "\
Sources:
  redis://[[USER]:PASSWORD@]HOST[:PORT]  a running Redis or Valkey
  rediss://...                           the same with TLS
  FILE                                   a backup from --dump; - is the standard input
  The manual's migrating.md has the steps of a migration, also from a dump.rdb.

Examples:
  leasekv-server import redis://10.0.0.9:6379 --at 10.0.0.1:7001
  leasekv-server import redis://10.0.0.9:6379 --at 10.0.0.1:7001 --follow
  leasekv-server import backup.resp --config /etc/leasekv/server.conf
  leasekv-server import backup.resp --match 'user:*' --existing keep

Environment:
  LEASEKV_SOURCE_PASSWORD  the source's password, unless the URL or a file has one
  LEASEKV_PASSWORD         the cluster's password, unless --password-file is given

Exit status:
  0 all keys were imported
  1 the import was refused or interrupted, some keys could not be copied,
    or the source and the cluster differ
  2 an option or a file cannot be used";

/// The headings in the server's `--help`, with their options.
const GROUPS: [(&str, &[&str]); 6] = [
    ("Server", &["data", "config", "listen-standalone", "listen", "http", "end-with-parent"]),
    ("Cluster", &["members", "advertise", "join", "learner", "id", "peers", "cluster", "reads", "hold-version"]),
    (
        "Security",
        &[
            "password-file",
            "second-password-file",
            "standalone-password-file",
            "users-file",
            "reload-on-change",
            "insecure",
            "tls-cert",
            "tls-key",
            "tls-ca",
        ],
    ),
    ("Request limits", &["max-clients", "max-request", "max-request-time", "max-outcome", "refuse-flush"]),
    ("Memory and disk", &["max-buffers", "max-memory", "disk-reserve", "keep-history", "max-history"]),
    ("Backups", &["dump", "at", "user", "timeout", "check-backup", "list-writes", "since", "until", "skip-entry"]),
];

/// The options that are allowed on the server's command line, but not in a config file.
#[rustfmt::skip]
const COMMAND_LINE_OPTIONS: &[OptionSpec] = &[
    option("config", "FILE", "Read options from this file; the command line takes precedence"),
    option("dump", "", "Print a backup of all keys, as requests for import or redis-cli --pipe, and exit"),
    option("at", "HOST:PORT,...", "With --dump: any members of the cluster; no directory is needed [default: the members in the config file, or the member in --data]"),
    option("user", "NAME", "With --dump: log in as this user, whose password is in --password-file"),
    option("timeout", "SECONDS", "With --dump: give up if no leader is found in this time [default: 30]"),
    option("check-backup", "FILE", "Verify that a backup from --dump is complete and intact, print when and where it was made, and exit; - is the standard input"),
    option("list-writes", "", "Print the writes in the history of --data, with index, time, database, command and keys, and exit"),
    option("since", "TIME|INDEX", "With --list-writes: begin at this time or log index"),
    option("until", "TIME|INDEX", "With --dump or --list-writes: stop at this time (inclusive), or before the log entry with this index (exclusive)"),
    SKIP_ENTRY,
];

/// The hidden option that writes the man page and the shell completions. It is used when a package is built.
const WRITE_MANUALS: &str = "write-manuals";

/// The options of `status`, in addition to those of a server.
#[rustfmt::skip]
const STATUS_OPTIONS: &[OptionSpec] = &[
    option("at", "HOST:PORT,...", "Any members of the cluster [default: the server at --listen, and those in --members, --peers or --join]"),
    option("config", "FILE", "A server's config file, for its addresses, password and TLS files"),
    option("timeout", "SECONDS", "Wait this long for the cluster to be healthy [default: 5]"),
    option("user", "NAME", "Log in as this user, whose password is in --password-file"),
    option("json", "", "Print the report as JSON"),
];

/// The commands of `member`: name, operands and description.
#[rustfmt::skip]
const MEMBER_COMMANDS: [(&str, &[&str], &str); 7] = [
    ("list", &[], "Show all members"),
    ("add", &["NEW"], "Give the member NEW its vote, once it has caught up"),
    ("remove", &["OLD"], "Remove the member OLD; its process exits"),
    ("replace", &["OLD", "NEW"], "Add NEW and remove OLD, in a safe order"),
    ("transfer", &["[ID]"], "Make the member ID the leader; without ID, any other member"),
    ("verify", &[], "Compare the keys of all members, and name the members that differ"),
    ("recover", &[], "Disaster recovery after quorum loss: make the stopped member in --data the only member of a new cluster. Acknowledged writes may be lost"),
];

/// The options of `member`, in addition to those of a server.
#[rustfmt::skip]
const MEMBER_OPTIONS: &[OptionSpec] = &[
    option("at", "HOST:PORT,...", "Any members of the cluster [default: the server at --listen]"),
    option("config", "FILE", "A server's config file, for its address, password, TLS files and directory"),
    option("timeout", "SECONDS", "Give up after this time [default: 600]"),
    option("user", "NAME", "With `member list`: log in as this user, whose password is in --password-file"),
    option("force", "", "With `member recover`: continue even if a former member answers"),
    SKIP_ENTRY,
];

/// The server options that `member --help` also lists.
const SHARED_WITH_MEMBER: [&str; 3] = ["data", "password-file", "tls-ca"];

/// The options of `import`, in addition to those of a server.
#[rustfmt::skip]
const IMPORT_OPTIONS: &[OptionSpec] = &[
    option("at", "HOST:PORT,...", "Any members of the cluster that gets the keys [default: the server at --listen]"),
    option("config", "FILE", "A server's config file, for its address, password and TLS files"),
    option("timeout", "SECONDS", "Give up if the source or the cluster is unavailable for this long [default: 120]"),
    option("user", "NAME", "Log in to the cluster as this user, whose password is in --password-file"),
    option("follow", "", "Copy a source that is in use, and keep copying its changes until you press Enter or send SIGUSR1"),
    option("database", "N", "Copy only this database; the cluster's other databases need not be empty"),
    option("into", "N", "With --database: copy into this database of the cluster; clients can keep using the other databases"),
    option("match", "PATTERN", "Copy only the keys that match this pattern, as in SCAN; may be repeated"),
    option("exclude", "PATTERN", "Leave out the keys of a running server that match this pattern; may be repeated"),
    option("existing", "keep|replace", "Restore a backup into databases that are not empty; keep or replace each key that already exists"),
    option("source-password-file", "FILE", "Read the source's password from this file"),
    option("source-ca", "FILE", "The CA certificates for verifying the source, or the source's own certificate [default: the system's CA certificates]"),
    option("source-cert", "FILE", "A client certificate for the source"),
    option("source-key", "FILE", "The key of --source-cert"),
];

/// The server options that `import --help` and `status --help` also list.
const SHARED_WITH_CLIENTS: [&str; 2] = ["password-file", "tls-ca"];

/// clap's ID for the operand of `import`.
const SOURCE: &str = "URL|FILE";

/// The options of `cluster`.
#[rustfmt::skip]
const CLUSTER_OPTIONS: &[OptionSpec] = &[
    option("replicas", "N", "The number of servers, 1 to 9 [default: 3]"),
    option("port", "PORT", "The port of the first server; the others get the next ports [default: the first free ports from 7001]"),
    option("standalone-port", "PORT", "The first server's standalone port, for clients without cluster support; the others get the next ports [default: the first free ports from 6381; with --port, any free ones]"),
    option("keep", "DIR", "Store the servers' data in this directory, and keep it [default: a temporary directory]"),
];

/// clap's ID for the hidden argument that collects any extra operands of a `member` command.
const EXTRA_OPERANDS: &str = "surplus";

/// What a command line asks for.
#[derive(Debug)]
pub enum Invocation {
    /// Print the help or the version.
    Print(String),
    /// Write the man page and the completions below this directory.
    WriteManuals(PathBuf),
    /// Run a server, `--dump`, `--list-writes` or `--check-backup`.
    Server(Arguments),
    /// Run a command of `member`, or `status`. The first operand says which.
    Member(Arguments),
    /// Run `import`. There is exactly one operand.
    Import(Arguments),
}

/// The contents of a command line.
#[derive(Debug, Default)]
pub struct Arguments {
    /// The server options, which a config file can set as well.
    pub given: GivenOptions,
    /// The options that are specific to this command and cannot be set in a config file, by name. A flag has the value
    /// `yes`. The values of a repeated list are joined with commas, and those of a repeated pattern with null bytes.
    pub own: BTreeMap<&'static str, String>,
    /// The command of `member` and its operands, or the source of `import`.
    pub operands: Vec<String>,
}

/// Selects which arguments a clap command includes. The subcommands accept all server options, but document only the
/// relevant ones.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Scope {
    /// All arguments that are accepted. Used for parsing.
    Accepted,
    /// Only the documented arguments. Used for `--help`, the man page and the completions.
    Documented,
}

/// Parses the program's arguments. For the `cluster` command, call [`parse_cluster`] instead.
///
/// # Errors
///
/// A message of one line, if an option is unknown, is given twice, or lacks its value.
pub fn parse(arguments: &[String]) -> Result<Invocation, String> {
    let arguments = &with_command_first(arguments);
    let is_member = arguments.first().is_some_and(|first| first == "member");
    if arguments.first().is_some_and(|first| first == "import") {
        return parse_import(&arguments[1..]);
    }
    if arguments.first().is_some_and(|first| first == "status") {
        return parse_status(&arguments[1..]);
    }
    if asks_for_help(arguments) {
        return Ok(Invocation::Print(help(if is_member { member } else { program }(Scope::Documented))));
    }
    if is_member {
        return parse_member(&arguments[1..]).map(Invocation::Member);
    }
    if arguments.iter().any(|argument| argument == "--version") {
        return Ok(Invocation::Print(version()));
    }
    let matches = matches(server(Scope::Accepted), arguments)?;
    if let Some(directory) = matches.get_one::<String>(WRITE_MANUALS) {
        return Ok(Invocation::WriteManuals(directory.into()));
    }
    Arguments::default().with(&matches, COMMAND_LINE_OPTIONS).map(Invocation::Server)
}

/// Rewrites `--config FILE status ...` to `status --config FILE ...`, and likewise for `member` and `import`. This is
/// needed because the Docker image puts `--config FILE` before all of the user's arguments.
fn with_command_first(arguments: &[String]) -> Vec<String> {
    let mut arguments = arguments.to_vec();
    let position = match arguments.first().map(String::as_str) {
        Some("--config") => 2,
        Some(first) if first.starts_with("--config=") => 1,
        _ => 0,
    };
    if arguments.get(position).is_some_and(|word| ["status", "member", "import"].contains(&word.as_str())) {
        arguments[..=position].rotate_right(1);
    }
    arguments
}

#[cfg(test)]
pub(super) fn given(arguments: impl Iterator<Item = String>) -> Result<GivenOptions, String> {
    let matches = matches(server(Scope::Accepted), &Vec::from_iter(arguments))?;
    Ok(Arguments::default().with(&matches, COMMAND_LINE_OPTIONS)?.given)
}

/// Parses the arguments after `cluster`.
///
/// # Errors
///
/// As for [`parse`].
pub fn parse_cluster(arguments: &[String]) -> Result<Arguments, String> {
    let parsed = Arguments::default().with(&matches(cluster(Scope::Accepted), arguments)?, CLUSTER_OPTIONS)?;
    match SERVER_OPTIONS.iter().find(|option| parsed.given.is_on_command_line(option.name)) {
        Some(OptionSpec { name, .. }) => {
            Err(format!("--{name} does not work with `cluster`; start the servers yourself, or see cluster --help"))
        }
        None => Ok(parsed),
    }
}

fn parse_member(arguments: &[String]) -> Result<Arguments, String> {
    let before = matches(member(Scope::Accepted), arguments)?;
    let (name, after) = before.subcommand().ok_or_else(|| member_usage_error(None))?;
    let mut parsed = Arguments::default().with(&before, MEMBER_OPTIONS)?.with(after, MEMBER_OPTIONS)?;
    parsed.operands.push(name.to_owned());
    let ids = MEMBER_COMMANDS.iter().filter(|command| command.0 == name).flat_map(|command| command.1);
    for operand in ids.chain(&[EXTRA_OPERANDS]).flat_map(|id| after.get_many::<String>(id)).flatten() {
        // clap is set up to accept operands that begin with a hyphen, because `read_address` allows a hyphen anywhere
        // in a host name. As a result, clap takes an unknown option for an operand, so reject such options here.
        if operand.starts_with("--") {
            return Err(unexpected(operand, &member(Scope::Accepted)));
        }
        parsed.operands.push(operand.clone());
    }
    Ok(parsed)
}

fn parse_status(arguments: &[String]) -> Result<Invocation, String> {
    if asks_for_help(arguments) {
        return Ok(Invocation::Print(help(status(Scope::Documented))));
    }
    let parsed = Arguments { operands: vec!["status".to_owned()], ..Arguments::default() };
    parsed.with(&matches(status(Scope::Accepted), arguments)?, STATUS_OPTIONS).map(Invocation::Member)
}

fn parse_import(arguments: &[String]) -> Result<Invocation, String> {
    if asks_for_help(arguments) {
        return Ok(Invocation::Print(help(import(Scope::Documented))));
    }
    let matches = matches(import(Scope::Accepted), arguments)?;
    let mut parsed = Arguments::default().with(&matches, IMPORT_OPTIONS)?;
    parsed.operands.extend(matches.get_many::<String>(SOURCE).into_iter().flatten().cloned());
    match parsed.operands.len() {
        1 => Ok(Invocation::Import(parsed)),
        // The operands are not shown, because they may contain a password.
        _ => Err("import needs one source, a redis:// URL or the file of a backup; see import --help".to_owned()),
    }
}

/// Whether the arguments contain `--help` or `-h`. This is checked without clap, so that it also works after an invalid
/// argument, or where an option's value is expected.
pub fn asks_for_help(arguments: &[String]) -> bool {
    arguments.iter().any(|argument| argument == "--help" || argument == "-h")
}

/// The text of `cluster --help`. The repository's script `./run` passes its own name in `LEASEKV_COMMAND`.
pub fn cluster_help() -> String {
    let program = std::env::var("LEASEKV_COMMAND").unwrap_or_else(|_| PROGRAM.to_owned());
    help(cluster(Scope::Documented).override_usage(format!("{} cluster [OPTIONS]", shown(&program))))
}

fn help(command: Command) -> String {
    command.max_term_width(120).render_help().to_string()
}

fn version() -> String {
    format!(
        "{PROGRAM} {}\n\
         log version {LATEST_VERSION} (reads and writes {FIRST_VERSION} to {LATEST_VERSION})\n\
         disk format {LATEST_FORMAT} (reads and writes {FIRST_FORMAT} to {LATEST_FORMAT})\n",
        env!("CARGO_PKG_VERSION")
    )
}

impl Arguments {
    /// Adds the options that clap has parsed. `own` lists the options that are specific to the command; their values go
    /// into `self.own`. The values of the server options go into `self.given`.
    pub(super) fn with(mut self, matches: &ArgMatches, own: &[OptionSpec]) -> Result<Arguments, String> {
        for option in all_options(own) {
            let name = option.name;
            let values = match option.value {
                "" => Vec::from_iter(matches.get_flag(name).then(|| "yes".to_owned())),
                _ => matches.get_many(name).into_iter().flatten().cloned().collect(),
            };
            if !own.iter().any(|other| other.name == name) {
                if !values.is_empty() {
                    self.given.insert(option, values.join(option.separator().unwrap_or("")), format!("--{name}"))?;
                }
                continue;
            }
            // The option may also have a value from before the command of `member`.
            for value in values {
                match (self.own.get_mut(name), option.separator()) {
                    (None, _) => _ = self.own.insert(name, value),
                    (Some(earlier), Some(separator)) => *earlier += &format!("{separator}{value}"),
                    // The Docker image passes `--config`, and its users may name the same file again.
                    (Some(earlier), None) if option.value.is_empty() || name == "config" && *earlier == value => {}
                    (Some(_), None) => return Err(given_twice(&format!("--{name}"))),
                }
            }
        }
        Ok(self)
    }
}

/// The whole program, with its commands.
pub(super) fn program(scope: Scope) -> Command {
    server(scope)
        .subcommands([status(scope), member(scope), import(scope), cluster(scope)])
        .args_conflicts_with_subcommands(true)
}

fn server(scope: Scope) -> Command {
    let mut command = command(PROGRAM)
        .about("A replicated, durable key-value store for Redis clients")
        .long_about("Runs a member of a cluster, or a single durable server. Any Redis client can connect to it.")
        .override_usage(USAGE)
        .after_help(NOTES)
        .arg(argument(&option("version", "", "Print the version and the data formats")));
    let mut arguments: Vec<Arg> = arguments(COMMAND_LINE_OPTIONS).collect();
    for (heading, names) in GROUPS {
        for name in names {
            let grouped = arguments.extract_if(.., |argument| argument.get_id() == name);
            command = command.args(grouped.map(|argument| argument.help_heading(heading)));
        }
    }
    let hidden = (scope == Scope::Accepted).then(|| argument(&option(WRITE_MANUALS, "DIR", "")).hide(true));
    command.args(arguments).args(hidden)
}

fn status(scope: Scope) -> Command {
    let is_listed =
        |name: &str| SHARED_WITH_CLIENTS.contains(&name) || STATUS_OPTIONS.iter().any(|own| own.name == name);
    command("status")
        .about("Ask all members, and say whether the cluster is healthy")
        .override_usage(format!("{PROGRAM} status [OPTIONS]"))
        .after_help(STATUS_NOTES)
        .args(arguments(STATUS_OPTIONS).filter(|arg| scope == Scope::Accepted || is_listed(arg.get_id().as_str())))
}

fn member(scope: Scope) -> Command {
    let is_listed = |name: &str| SHARED_WITH_MEMBER.contains(&name) || MEMBER_OPTIONS.iter().any(|it| it.name == name);
    let options: Vec<Arg> =
        arguments(MEMBER_OPTIONS).filter(|it| scope == Scope::Accepted || is_listed(it.get_id().as_str())).collect();
    // Options may appear before and after the subcommand, so they are defined on both levels. They are not marked as
    // global, because clap would then keep only the values from one side. The caller checks the operands.
    let commands = MEMBER_COMMANDS.map(|(name, operands, about)| {
        let operand = |id: &'static str| Arg::new(id).allow_hyphen_values(true).value_hint(ValueHint::Other);
        let surplus = (scope == Scope::Accepted).then(|| operand(EXTRA_OPERANDS).num_args(1..));
        command(name).about(about).args(&options).args(operands.iter().map(|id| operand(id))).args(surplus)
    });
    let usages: Vec<String> = member_forms().map(|form| format!("{PROGRAM} member {form} [OPTIONS]")).collect();
    command("member")
        .about("List, change or compare the members of a cluster; each command can be repeated after a failure")
        .override_usage(usages.join("\n       "))
        .after_help(MEMBER_NOTES)
        .args(&options)
        .subcommands(commands)
}

fn import(scope: Scope) -> Command {
    let is_listed = |name: &str| SHARED_WITH_CLIENTS.contains(&name) || IMPORT_OPTIONS.iter().any(|it| it.name == name);
    let source = Arg::new(SOURCE).value_hint(ValueHint::FilePath).help("The source of the keys");
    command("import")
        .about("Migrate the keys of a running Redis into empty databases, or restore a backup (with --existing, also into databases in use); repeat it to continue after a failure")
        .override_usage(format!("{PROGRAM} import {SOURCE} [OPTIONS]"))
        .after_help(IMPORT_NOTES)
        .arg(if scope == Scope::Accepted { source.action(ArgAction::Append) } else { source.required(true) })
        .args(arguments(IMPORT_OPTIONS).filter(|it| scope == Scope::Accepted || is_listed(it.get_id().as_str())))
}

fn cluster(scope: Scope) -> Command {
    let count = if scope == Scope::Accepted { usize::MAX } else { CLUSTER_OPTIONS.len() };
    command("cluster")
        .about("Start several servers on this machine, and show their status until Ctrl-C stops them")
        .override_usage(format!("{PROGRAM} cluster [OPTIONS]"))
        .args(arguments(CLUSTER_OPTIONS).take(count))
}

/// Creates a clap command without options, except for `--help`. clap knows `--help` only so that the help text lists
/// it. The option is detected by [`asks_for_help`].
fn command(name: &'static str) -> Command {
    let help = argument(&option("help", "", "Print this help")).short('h').display_order(usize::MAX);
    Command::new(name).disable_help_flag(true).disable_help_subcommand(true).arg(help)
}

/// The command-specific options in `own`, followed by the server options.
fn all_options(own: &[OptionSpec]) -> impl Iterator<Item = &OptionSpec> {
    own.iter().chain(SERVER_OPTIONS.iter().filter(|option| own.iter().all(|other| other.name != option.name)))
}

/// Converts [`all_options`] to clap arguments. No value is dropped: lists and patterns collect all their values, and any
/// other option with a value may be given only once. The flags in `own` may be repeated, and so may `--config` with the
/// same file.
pub(super) fn arguments(own: &[OptionSpec]) -> impl Iterator<Item = Arg> {
    all_options(own).enumerate().map(|(position, option)| match option.separator() {
        Some(_) => argument(option).action(ArgAction::Append),
        None if option.name == "config" => argument(option).action(ArgAction::Append),
        None if position < own.len() && option.value.is_empty() => argument(option).overrides_with(option.name),
        None => argument(option),
    })
}

pub(super) fn argument(option: &OptionSpec) -> Arg {
    let argument = Arg::new(option.name).long(option.name).help(option.help);
    let hint = match option.value {
        "" => return argument.action(ArgAction::SetTrue),
        "FILE" => ValueHint::FilePath,
        "DIR" => ValueHint::DirPath,
        _ => ValueHint::Other,
    };
    argument.value_name(option.value).value_hint(hint).allow_hyphen_values(true)
}

/// Parses the arguments with clap. An error is turned into a one-line message, in the style of the errors for a config
/// file.
pub(super) fn matches(command: Command, arguments: &[String]) -> Result<ArgMatches, String> {
    command.clone().no_binary_name(true).try_get_matches_from(arguments).map_err(|error| {
        let context = |kind| error.get(kind).map(ToString::to_string).unwrap_or_default();
        // Clap names a known option together with its placeholder: `--data <DIR>`.
        let culprit = context(ContextKind::InvalidArg);
        let (name, placeholder) = culprit.split_once(' ').unwrap_or((&culprit, ""));
        match error.kind() {
            ErrorKind::UnknownArgument if culprit.starts_with('-') && !culprit.starts_with("--") => {
                // For `-data`, clap reports only `-d`, so look up the whole argument.
                unexpected(
                    arguments.iter().find(|argument| argument.starts_with(&culprit)).unwrap_or(&culprit),
                    &command,
                )
            }
            ErrorKind::UnknownArgument => unexpected(&culprit, &command),
            ErrorKind::InvalidSubcommand => member_usage_error(Some(&context(ContextKind::InvalidSubcommand))),
            ErrorKind::ArgumentConflict => given_twice(name),
            ErrorKind::TooManyValues => format!("{name} takes no value"),
            ErrorKind::InvalidValue => {
                format!("{name} needs {}", describe_placeholder(placeholder.trim_matches(['<', '>'])))
            }
            kind => format!("{}; see --help", kind.as_str().unwrap_or("invalid arguments")),
        }
    })
}

/// The error message for a repeated `option`, which includes the dashes.
fn given_twice(option: &str) -> String {
    match option {
        "--config" => "--config is given twice. The Docker image passes --config /etc/leasekv/server.conf, so mount your file there"
            .to_owned(),
        _ => format!("{option} is given twice"),
    }
}

/// The error message for an unknown option or an unexpected operand.
fn unexpected(argument: &str, command: &Command) -> String {
    let name = argument.split('=').next().unwrap_or(argument);
    let hint = suggestion(name, "--", command.get_arguments().filter_map(Arg::get_long));
    match argument.starts_with('-') && argument != "-" {
        true => format!("unknown option {}{}", shown(name), hint.as_deref().unwrap_or("; see --help")),
        false => format!("unexpected argument {}; {}", shown(argument), advice(argument)),
    }
}

/// Returns a hint for an unexpected argument. Words such as `backup` are subcommands in other programs, so the hint
/// shows the equivalent here.
fn advice(word: &str) -> &'static str {
    match word {
        "backup" | "dump" => "make a backup with `leasekv-server --dump --at HOST:PORT > FILE`",
        "restore" => "restore a backup with `leasekv-server import FILE --at HOST:PORT`",
        "help" => "use `leasekv-server --help`",
        "version" => "use `leasekv-server --version`",
        _ => "see --help",
    }
}

/// Says in words what the placeholder of a value stands for.
fn describe_placeholder(placeholder: &str) -> String {
    let words = match placeholder {
        "DIR" => "a directory",
        "FILE" => "a file",
        "ID" => "an ID",
        "NAME" => "a name",
        "N" => "a number",
        "BYTES" => "a number of bytes",
        "SECONDS" => "a number of seconds",
        "PORT" => "a port",
        "TIME|INDEX" => "a time, or the index of a log entry",
        "INDEX" => "the index of a log entry",
        form => return format!("a value of the form {form}"),
    };
    words.to_owned()
}

/// The commands of `member` with their operands, such as `add NEW`.
fn member_forms() -> impl Iterator<Item = String> {
    MEMBER_COMMANDS.iter().map(|(name, operands, _)| [&[*name], *operands].concat().join(" "))
}

/// The error message if the command of `member` is missing or unknown, or has the wrong number of operands.
pub fn member_usage_error(command: Option<&str>) -> String {
    let forms: Vec<String> = member_forms().collect();
    let (cause, expected) = match command {
        None => ("member needs a command".to_owned(), forms.join(", ")),
        Some(name) => match MEMBER_COMMANDS.iter().position(|known| known.0 == name) {
            Some(position) => ("wrong number of arguments".to_owned(), format!("member {}", forms[position])),
            None => (format!("unknown command {}", shown(name)), forms.join(", ")),
        },
    };
    format!("{cause}: expected {expected}; see member --help")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_definitions_are_consistent() {
        program(Scope::Accepted).debug_assert();
        program(Scope::Documented).debug_assert();
    }

    #[test]
    fn a_line_names_its_command_and_only_some_options_add_up() {
        for (line, expected) in [
            ("--config c import s --exclude a,b --exclude c", r#"import ["s"] {"config": "c", "exclude": "a,b\0c"}"#),
            ("--config=c status --json", r#"member ["status"] {"config": "c", "json": "yes"}"#),
            ("member --skip-entry 1 recover --skip-entry 2", r#"member ["recover"] {"skip-entry": "1,2"}"#),
            ("member replace 1 a:1 --at b:1 --at c:1", r#"member ["replace", "1", "a:1"] {"at": "b:1,c:1"}"#),
            ("import s --match a* --match b,c", r#"import ["s"] {"match": "a*\0b,c"}"#),
            ("import s --database 1 --database 2", "--database is given twice"),
            ("--dump --until 5 --until 6", "--until is given twice"),
            ("member --timeout 1 list --timeout 2", "--timeout is given twice"),
            ("--dump --data d", r#"server [] {"dump": "yes"}"#),
            ("--data d --data e", "--data is given twice"),
            ("--data", "--data needs a directory"),
            ("import a b", "import needs one source"),
            ("member add --typo", "unknown option --typo"),
            ("--typo -h", "Print("),
        ] {
            let shown = |command, it: Arguments| format!("{command} {:?} {:?}", it.operands, it.own);
            let result = match parse(&Vec::from_iter(line.split(' ').map(str::to_owned))) {
                Ok(Invocation::Server(it)) => shown("server", it),
                Ok(Invocation::Member(it)) => shown("member", it),
                Ok(Invocation::Import(it)) => shown("import", it),
                Ok(other) => format!("{other:?}"),
                Err(problem) => problem,
            };
            assert!(result.starts_with(expected), "{line}: {result}");
        }
    }
}
