//! The subcommands and their options. The comments of the fields are the texts of `--help`.
//!
//! No value is dropped: lists and patterns add up, and clap refuses any other option with a value that is repeated.

use std::path::PathBuf;
use std::sync::LazyLock;
use std::time::Duration;

use clap::{Arg, ArgAction, ArgGroup, Args, Parser, Subcommand};

use super::texts::{IMPORT_NOTES, MEMBER_NOTES, MEMBER_USAGE, NOTES, STATUS_NOTES, USAGE};
use crate::launcher::plan;
use crate::redaction::shown;
use crate::redis::keyspace::clock::{FIRST_VERSION, LATEST_VERSION};
use crate::server::config::options::{GivenOptions, SERVER_OPTIONS};
use crate::server::config::values::{ADDRESSES, read_address, read_addresses, read_id, read_seconds};
use crate::tools::history::Position;
use crate::tools::import;
use crate::tools::status::Candidate;
use leasekv::disk::header::{FIRST_FORMAT, LATEST_FORMAT};

pub(super) const PROGRAM: &str = "leasekv-server";

/// One value of `--at`. Without this name, clap would take `Vec<Vec<_>>` for several values per occurrence.
type Addresses = Vec<String>;
/// The same for `--skip-entry`.
type Positions = Vec<Position>;

/// A replicated, durable key-value store for Redis clients
#[derive(Debug, Parser)]
#[command(name = PROGRAM, bin_name = PROGRAM, version = VERSION.as_str(), override_usage = USAGE, after_help = NOTES)]
#[command(long_about = "Runs a member of a cluster, or a single durable server. Any Redis client can connect to it.")]
#[command(max_term_width = 120, disable_help_subcommand = true, disable_help_flag = true, disable_version_flag = true)]
#[command(arg = Arg::new("version").long("version").action(ArgAction::Version).help("Print the version and the data formats"))]
#[command(arg = Arg::new("help").short('h').long("help").action(ArgAction::HelpShort).help("Print this help").global(true))]
#[command(mut_arg("help", |it| it.help_heading(None).display_order(usize::MAX)))]
#[command(mut_arg("version", |it| it.help_heading(None)))]
pub(crate) struct CommandLine {
    /// Without one, the program runs a server, or what `backups` asks for.
    #[command(subcommand)]
    pub command: Option<Command>,
    /// Read options from this file; the command line takes precedence
    #[arg(long, value_name = "FILE", help_heading = "Server")]
    pub config: Vec<String>,
    #[command(flatten)]
    pub given: GivenOptions,
    #[command(flatten)]
    pub backups: Backups,
    /// Write the man page and the shell completions, for a package
    #[arg(long, value_name = "DIR", hide = true)]
    pub write_manuals: Option<PathBuf>,
}

/// clap waives a required option that conflicts with a given one. So some conflicts are listed although they seem to
/// follow from `requires`.
#[derive(Debug, Args)]
#[command(next_help_heading = "Backups", group = ArgGroup::new("history").args(["dump", "list_writes"]))]
pub(crate) struct Backups {
    /// Print a backup of all keys, as requests for import or redis-cli --pipe, and exit
    #[arg(long, overrides_with = "dump")]
    pub dump: bool,
    /// With --dump: any members of the cluster; no directory is needed [default: the members in the config file, or the
    /// member in --data]
    #[arg(long, value_name = "HOST:PORT,...", value_parser = addresses, requires = "dump")]
    #[arg(conflicts_with_all = ["list_writes", "until", "skip_entry"])]
    pub at: Vec<Addresses>,
    /// With --dump: log in as this user, whose password is in --password-file
    #[arg(long, value_name = "NAME", requires = "dump")]
    pub user: Option<String>,
    /// With --dump: give up if no leader is found in this time [default: 30]
    #[arg(long, value_name = "SECONDS", value_parser = timeout, requires = "dump", conflicts_with = "list_writes")]
    pub timeout: Option<Duration>,
    /// Verify that a backup from --dump is complete and intact, print when and where it was made, and exit; - is the
    /// standard input
    #[arg(long, value_name = "FILE", conflicts_with_all = ["dump", "list_writes", "since", "until"])]
    pub check_backup: Option<String>,
    /// Print the writes in the history of --data, with index, time, database, command and keys, and exit
    #[arg(long, overrides_with = "list_writes")]
    pub list_writes: bool,
    /// With --list-writes: begin at this time, or at this index of the listing
    #[arg(long, value_name = "TIME|INDEX", requires = "list_writes")]
    #[arg(conflicts_with_all = ["dump", "at", "timeout", "skip_entry"])]
    pub since: Option<String>,
    /// With --dump or --list-writes: stop before this time, or before this index of the listing
    #[arg(long, value_name = "TIME|INDEX", requires = "history")]
    pub until: Option<String>,
    /// With --dump: drop this entry of the log, all of whose listed indexes must be given; may be repeated
    #[arg(long, value_name = "INDEX", value_parser = indices, requires = "dump", conflicts_with = "list_writes")]
    pub skip_entry: Vec<Positions>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Ask all members, and say whether the cluster is healthy
    #[command(after_help = STATUS_NOTES)]
    #[command(mut_arg(
        "at",
        help(
            "Any members of the cluster [default: the server at --listen, and those in --members, --peers or --join]"
        )
    ))]
    #[command(mut_arg("timeout", help("Wait this long for the cluster to be healthy [default: 5]")))]
    Status {
        #[command(flatten)]
        client: Client,
        /// Exit with 0 as soon as this member may be stopped, and with 1 if it must not [default: the server at --listen, or
        /// the one in --at]
        #[arg(long, value_name = "ID|HOST:PORT")]
        may_stop: Option<Option<Candidate>>,
        /// Print the report as JSON
        #[arg(long, overrides_with = "json")]
        json: bool,
    },
    /// List, change or compare the members of a cluster; each command can be repeated after a failure
    #[command(override_usage = MEMBER_USAGE, after_help = MEMBER_NOTES, arg_required_else_help = false)]
    #[command(mut_subcommands(with_member_options))]
    Member {
        #[command(flatten)]
        options: MemberOptions,
        #[command(subcommand)]
        command: MemberCommand,
    },
    /// Migrate the keys of a running Redis into empty databases, or restore a backup (with --existing, also into
    /// databases in use); repeat it to continue after a failure
    #[command(override_usage = "leasekv-server import URL|FILE [OPTIONS]", after_help = IMPORT_NOTES)]
    #[command(mut_arg("at", help("Any members of the cluster that gets the keys [default: the server at --listen]")))]
    #[command(mut_arg(
        "timeout",
        help("Give up if the source or the cluster is unavailable for this long [default: 120]")
    ))]
    Import {
        /// The source of the keys
        #[arg(value_name = "URL|FILE")]
        source: String,
        #[command(flatten)]
        client: Client,
        #[command(flatten)]
        options: import::Options,
    },
    /// Start several servers on this machine, and show their status until Ctrl-C stops them
    #[command(override_usage = cluster_usage())]
    Cluster(plan::Options),
}

/// The options of the subcommands that connect to a cluster. They accept all options of a server, but list only two.
#[derive(Debug, Args)]
#[expect(clippy::duplicated_attributes, reason = "each call changes another option")]
#[command(mut_args(hide_server_option), mut_arg("password-file", list), mut_arg("tls-ca", list))]
pub(crate) struct Client {
    /// Any members of the cluster [default: the server at --listen]
    #[arg(long, value_name = "HOST:PORT,...", value_parser = addresses)]
    pub at: Vec<Addresses>,
    /// A server's config file, for its addresses, password and TLS files
    #[arg(long, value_name = "FILE")]
    pub config: Vec<String>,
    /// Give up after this time [default: 600]
    #[arg(long, value_name = "SECONDS", value_parser = timeout)]
    pub timeout: Option<Duration>,
    /// Log in to the cluster as this user, whose password is in --password-file
    #[arg(long, value_name = "NAME")]
    pub user: Option<String>,
    #[command(flatten)]
    pub given: GivenOptions,
}

#[derive(Debug, Args)]
#[command(mut_arg("data", list))]
#[command(mut_arg("config", help("A server's config file, for its address, password, TLS files and directory")))]
#[command(mut_arg("user", help("With `member list`: log in as this user, whose password is in --password-file")))]
pub(crate) struct MemberOptions {
    #[command(flatten)]
    pub client: Client,
    /// With `member recover`: continue even if a former member answers
    #[arg(long, overrides_with = "force")]
    pub force: bool,
    /// With `member recover`: drop all requests in this entry of the log; may be repeated
    #[arg(long, value_name = "INDEX", value_parser = indices)]
    pub skip_entry: Vec<Positions>,
}

#[derive(Debug, PartialEq, Eq, Subcommand)]
pub(crate) enum MemberCommand {
    /// Show all members
    List,
    /// Give the member NEW its vote, once it has caught up
    Add {
        #[arg(value_parser = id_or_address)]
        new: String,
    },
    /// Remove the member OLD; its process exits
    Remove {
        #[arg(value_parser = id)]
        old: String,
    },
    /// Add NEW and remove OLD, in a safe order
    Replace {
        #[arg(value_parser = id)]
        old: String,
        #[arg(value_parser = id_or_address)]
        new: String,
    },
    /// Make the member ID the leader; without ID, any other member
    Transfer {
        #[arg(value_name = "ID", value_parser = id)]
        to: Option<String>,
    },
    /// Compare the keys of all members, and name the members that differ
    Verify,
    /// Disaster recovery after quorum loss: make the stopped member in --data the only member of a new cluster.
    /// Acknowledged writes may be lost
    Recover,
}

/// The options of `member` may come before or after its command, so both levels define them. They are not global,
/// because clap would then keep only the values of one level.
fn with_member_options(command: clap::Command) -> clap::Command {
    command.args(MemberOptions::augment_args(clap::Command::new("")).get_arguments()).after_help(MEMBER_NOTES)
}

impl MemberOptions {
    /// Adds the options that come after the command of `member`.
    pub(super) fn add(&mut self, later: MemberOptions) -> Result<(), String> {
        fn once<T>(name: &str, value: &mut Option<T>, later: Option<T>) -> Result<(), String> {
            later.and_then(|later| value.replace(later)).map_or(Ok(()), |_| Err(format!("--{name} is given twice")))
        }
        let MemberOptions { client: Client { at, config, timeout, user, given }, force, skip_entry } = later;
        self.force |= force;
        self.skip_entry.extend(skip_entry);
        self.client.at.extend(at);
        self.client.config.extend(config);
        once("timeout", &mut self.client.timeout, timeout)?;
        once("user", &mut self.client.user, user)?;
        self.client.given.add(given)
    }
}

fn help(text: &'static str) -> impl FnOnce(Arg) -> Arg {
    move |argument| argument.help(text)
}

fn hide_server_option(argument: Arg) -> Arg {
    let is_of_server = SERVER_OPTIONS.iter().any(|option| argument.get_id() == option.name);
    argument.hide(is_of_server).help_heading(None)
}

fn list(argument: Arg) -> Arg {
    argument.hide(false)
}

static VERSION: LazyLock<String> = LazyLock::new(|| {
    format!(
        "{}\nlog version {LATEST_VERSION} (reads {FIRST_VERSION} to {LATEST_VERSION})\n\
         disk format {LATEST_FORMAT} (reads {FIRST_FORMAT} to {LATEST_FORMAT})",
        env!("CARGO_PKG_VERSION")
    )
});

/// The repository's script `./run` passes its own name in `LEASEKV_COMMAND`.
fn cluster_usage() -> String {
    format!("{} cluster [OPTIONS]", shown(std::env::var("LEASEKV_COMMAND").as_deref().unwrap_or(PROGRAM)))
}

fn addresses(text: &str) -> Result<Addresses, String> {
    let hint = if text.contains("://") { ", not a URL" } else { "" };
    read_addresses(text).ok_or_else(|| format!("expected {ADDRESSES}{hint}"))
}

fn timeout(text: &str) -> Result<Duration, &'static str> {
    read_seconds(text).ok_or("expected a time above 0, such as 30, 30s or 5m")
}

fn indices(text: &str) -> Result<Positions, &'static str> {
    let positions = text.split(',').map(|word| Position::parse(word.trim()));
    positions.collect::<Option<_>>().ok_or("expected the index of an entry, at least 1")
}

fn id(text: &str) -> Result<String, &'static str> {
    read_id(text).map(|_| text.to_owned()).ok_or("expected a member's ID, as `member list` shows it")
}

fn id_or_address(text: &str) -> Result<String, String> {
    read_address(text).map_or_else(|| id(text), Ok).map_err(|problem| format!("{problem}, or HOST:PORT"))
}
