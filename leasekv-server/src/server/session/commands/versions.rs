//! What clients see of the log's version: the reported version of Redis, and the refusal of commands that are too new.

use crate::redis::op::Op;
use crate::redis::transaction::EMPTY_FUNCTION_FLUSH;
use crate::redis::{Error, Kind, LogVersion, Spec};
use crate::server::session::client::Client;
use crate::server::session::shared::Shared;
use leasekv::consensus::Time;

/// The version of Redis in `INFO` and `HELLO`. Some libraries ask only once, so a member that has just started answers
/// for its whole log, which it may not have applied yet. The only voter switches before it runs any request.
pub(super) fn reported(shared: &Shared) -> &'static str {
    let member = shared.member();
    let version = match member.staleness(shared.node.now()) {
        _ if member.is_sole_voter() => member.stored_log_version().max(shared.node.peers.log_version()),
        None => member.stored_log_version(),
        Some(_) => LogVersion::new(member.version()),
    };
    version.redis_version().0
}

/// What the log's version makes of a request.
#[derive(Debug)]
pub(crate) enum Verdict {
    /// It runs as this command.
    Run(&'static Spec),
    /// It waits for the switch that this leader has proposed.
    AwaitSwitch,
    /// It waits until this member is up to date, because its client may know of the switch from another member. If
    /// the member cannot catch up, it gets this error.
    CatchUp(Error),
    Refuse(Error),
}

/// Checks a request against the log's version. `has_caught_up` says that the member has, since the request arrived.
///
/// A request at the standalone port is forwarded, perhaps to an earlier release, so this member must have applied the
/// switch. One at the other port is left to the leader if this member may have missed the switch.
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
    if needs_rights(client, spec, args, shared) {
        return before_rights(client, spec, args, has_caught_up, shared);
    }
    if applied.has_all_commands() || !client.is_authenticated {
        return Verdict::Run(spec);
    }
    let checked = spec.check_version(args, applied);
    // A write follows the switch in the log anyway.
    if member.is_switching() && (checked.is_err() || spec.kind == Kind::Read) {
        return Verdict::AwaitSwitch;
    }
    let Err(error) = checked else {
        return Verdict::Run(spec);
    };
    // Tools send this to clear a server, and there are no libraries yet.
    let is_flush = spec.op == Op::FunctionFlush;
    let knows_version = match client.is_standalone {
        true => has_caught_up,
        false => {
            // A new cluster switches once its members have met.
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

/// Whether this is a restricted user's script, and this member has not applied the switch after which every leader checks
/// its calls.
#[inline]
pub(crate) fn needs_rights(client: &Client, spec: &Spec, args: &[&[u8]], shared: &Shared) -> bool {
    spec.is_script(args) && client.restrictions().is_some() && !LogVersion::new(shared.member().version()).has_rights()
}

/// The verdict on a request that [`needs_rights`]. It never runs, even if this member may only have missed the switch.
fn before_rights(client: &Client, spec: &Spec, args: &[&[u8]], has_caught_up: bool, shared: &Shared) -> Verdict {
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
