//! Refuses the commands that the log version does not have yet.
//!
//! During a rolling upgrade, members on the older release could not apply a new command. So a command is available only
//! once the cluster has switched to a log version that includes it. The switch is a log entry, and members apply it at
//! different times. A client that has seen the switch at one member must not get an error from another member that lags
//! behind. So a member that may have missed the switch first catches up, or leaves the decision to the leader.
//!
//! Terms, besides those in the glossary of `docs/code/server.md`:
//!
//! - A member has *caught up* once it has applied every entry that was committed when the request arrived.

use crate::redis::{Error, LogVersion, Spec};
use crate::server::session::client::Client;
use crate::server::session::shared::Shared;

/// The result of checking a request against the log version.
#[derive(Debug)]
pub(crate) enum Verdict {
    Run,
    /// The request waits until this member has caught up, because the client may have seen the switch at another
    /// member. If the member cannot catch up, the request gets this error.
    CatchUp(Error),
    Refuse(Error),
}

/// Checks a request against the log version. `has_caught_up` says whether this member has caught up since the request
/// arrived.
///
/// A request at the standalone port is forwarded to the leader, which may run an earlier release. So a new command is
/// accepted there only once this member has applied the switch. At `--listen`, only a leader that has a quorum refuses.
/// Any other member may have been cut off just before the switch, so it redirects or holds the request.
#[inline]
pub(crate) fn check(client: &Client, spec: &Spec, args: &[&[u8]], has_caught_up: bool, shared: &Shared) -> Verdict {
    let member = shared.member();
    // The member holds all requests until it has switched to a version that is served.
    let applied = LogVersion::new(member.version()).max(LogVersion::OLDEST_SERVED);
    if applied.has_all_commands() || !client.is_authenticated {
        return Verdict::Run;
    }
    let Err(error) = spec.check_version(args, applied) else {
        return Verdict::Run;
    };
    // Whether this member is sure that it has missed no switch, so that the whole cluster really lacks the command.
    let knows_version = match client.is_standalone {
        true => has_caught_up,
        false => {
            let leads = member.is_leader() && !member.consensus().doubts_quorum();
            leads && spec.check_version(args, member.stored_log_version()).is_err()
        }
    };
    match knows_version {
        true => Verdict::Refuse(error),
        false if client.is_standalone => Verdict::CatchUp(error),
        false => Verdict::Run,
    }
}
