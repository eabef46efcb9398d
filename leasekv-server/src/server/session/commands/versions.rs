//! How the log version affects clients: it determines the reported Redis version, and which commands are available.
//!
//! During a rolling upgrade, members on the older release could not apply a new command. So a command is available only
//! once the cluster has switched to a log version that includes it. The switch is a log entry, and members apply it at
//! different times. A client that has seen the switch at one member must not get an error from another member that lags
//! behind. So a member that may have missed the switch first catches up, or leaves the decision to the leader.
//!
//! Terms:
//!
//! - The *log version* is the version of the Raft log's contents. Each version adds commands or features.
//! - The *standalone port* (`--listen-standalone`) makes any member look like a single Redis server: it forwards
//!   requests to the leader instead of redirecting clients.
//! - A *restricted user* is a user from `--users-file` who may not use all commands, keys and channels.
//! - A member has *caught up* once it has applied every entry that was committed when the request arrived.

use crate::redis::op::Op;
use crate::redis::transaction::EMPTY_FUNCTION_FLUSH;
use crate::redis::{Error, Kind, LogVersion, Spec};
use crate::server::session::client::Client;
use crate::server::session::shared::Shared;
use leasekv::consensus::Time;

/// The Redis version that `INFO` and `HELLO` report, which follows from the log version.
///
/// Some libraries ask only once, so they should not get an outdated version just after a restart. A member that has not
/// caught up since it started therefore uses the log version at the end of its stored log, even if it has not applied
/// those entries. A sole voter reports the version that it is about to switch to, because it switches before it runs
/// any request.
pub(super) fn reported(shared: &Shared) -> &'static str {
    let member = shared.member();
    let version = match member.staleness(shared.node.now()) {
        _ if member.is_sole_voter() => member.stored_log_version().max(shared.node.peers.log_version()),
        None => member.stored_log_version(),
        Some(_) => LogVersion::new(member.version()),
    };
    version.redis_version().0
}

/// The result of checking a request against the log version.
#[derive(Debug)]
pub(crate) enum Verdict {
    /// The request runs as this command.
    Run(&'static Spec),
    /// The request waits until this leader has applied the switch that it has proposed.
    AwaitSwitch,
    /// The request waits until this member has caught up, because the client may have seen the switch at another
    /// member. If the member cannot catch up, the request gets this error.
    CatchUp(Error),
    Refuse(Error),
}

/// Checks a request against the log version. `has_caught_up` says whether this member has caught up since the request
/// arrived.
///
/// A request at the standalone port is forwarded to the leader, which may run an earlier release. So a new command is
/// accepted there only once this member has applied the switch. At `--listen`, a member that may have missed the switch
/// lets the request through, and the leader decides.
#[inline]
pub(crate) fn check(
    client: &Client,
    spec: &'static Spec,
    args: &[&[u8]],
    has_caught_up: bool,
    shared: &Shared,
    now: Time,
) -> Verdict {
    let member = shared.member();
    let applied = LogVersion::new(member.version());
    if cannot_restrict_script(client, spec, args, shared) {
        return restricted_script_verdict(client, spec, args, has_caught_up, shared);
    }
    if applied.has_all_commands() || !client.is_authenticated {
        return Verdict::Run(spec);
    }
    let checked = spec.check_version(args, applied);
    // During a switch, reads and new commands wait for it. Other writes need not wait, because they come after the
    // switch in the log anyway.
    if member.is_switching() && (checked.is_err() || spec.kind == Kind::Read) {
        return Verdict::AwaitSwitch;
    }
    let Err(error) = checked else {
        return Verdict::Run(spec);
    };
    // Tools send `FUNCTION FLUSH` to clear a server. Before the log version that adds functions, there are no libraries
    // to delete, so the command succeeds without doing anything.
    let is_flush = spec.op == Op::FunctionFlush;
    // Whether this member is sure that it has missed no switch, so that the whole cluster really lacks the command.
    let knows_version = match client.is_standalone {
        true => has_caught_up,
        false => {
            // A new cluster switches as soon as all members have connected. Its current version is about to change, so
            // that version is no reason to refuse a command.
            let is_new = !member.has_upgraded_format() && !shared.settings.holds_version;
            let is_current = member.is_fresh(now) || member.is_leader();
            is_current && (is_flush || !is_new) && spec.check_version(args, member.stored_log_version()).is_err()
        }
    };
    match knows_version {
        true if is_flush => Verdict::Run(&EMPTY_FUNCTION_FLUSH),
        true => Verdict::Refuse(error),
        false if client.is_standalone => Verdict::CatchUp(error),
        false => Verdict::Run(spec),
    }
}

/// Whether the request is a script from a restricted user that cannot run safely yet. Such a script is safe only once
/// this member has applied the switch to the log version in which every leader enforces permissions inside scripts.
#[inline]
pub(crate) fn cannot_restrict_script(client: &Client, spec: &Spec, args: &[&[u8]], shared: &Shared) -> bool {
    spec.is_script(args) && client.restrictions().is_some() && !LogVersion::new(shared.member().version()).has_rights()
}

/// The verdict for a script for which [`cannot_restrict_script`] is true. Unlike a new command, such a script is never
/// passed on for the leader to decide, because a leader on an earlier release would run the script without checking
/// permissions.
fn restricted_script_verdict(
    client: &Client,
    spec: &Spec,
    args: &[&[u8]],
    has_caught_up: bool,
    shared: &Shared,
) -> Verdict {
    let member = shared.member();
    let error = match client.is_standalone || member.is_leader() && !member.stored_log_version().has_rights() {
        true => Error::constant(
            "ERR scripts of a restricted user need an upgrade of all members, and none may run with --hold-version",
        ),
        false => member.redirect(spec, args).unwrap_or(Error::CLUSTER_DOWN),
    };
    match has_caught_up {
        _ if member.is_switching() => Verdict::AwaitSwitch,
        true => Verdict::Refuse(error),
        false => Verdict::CatchUp(error),
    }
}
