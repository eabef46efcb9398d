//! What differs at the standalone port, where a member looks like one ordinary Redis server.

use std::net::SocketAddr;

use crate::redis::{Command, Error, Reply, Spec, find};
use crate::server::session::Shared;
use crate::server::session::client::Client;

const NO_CLUSTER: Error = Error::constant("ERR This instance has cluster support disabled");
const FOR_OPERATORS: Error =
    Error::constant("ERR this port (--listen-standalone) is for applications; use the address of --listen");

/// Returns `spec`, unless the client may not send this command at its port.
///
/// # Errors
///
/// The reply: that of an ordinary Redis to the commands of clusters and Sentinels, or a refusal of an operator's command.
pub(crate) fn check(client: &Client, spec: &'static Spec, args: &[&[u8]]) -> Result<&'static Spec, Error> {
    if !client.is_standalone || !client.is_authenticated {
        return Ok(spec);
    }
    match spec.command {
        Command::Shutdown | Command::LeasekvDump | Command::LeasekvMember => Err(FOR_OPERATORS),
        Command::Readonly | Command::Readwrite | Command::Asking => Err(NO_CLUSTER),
        _ if spec.name.starts_with("cluster") => Err(NO_CLUSTER),
        _ if spec.name.starts_with("sentinel") => Err(Error::unknown_command(args)),
        _ => Ok(spec),
    }
}

/// Whether a request must wait until this member is up to date, because it separates earlier messages from later ones.
/// Otherwise a follower could deliver a message from before a subscription, or withhold one from before its end.
pub(crate) fn must_catch_up(client: &Client, args: &[&[u8]]) -> bool {
    use Command::{Ping, Psubscribe, Punsubscribe, Subscribe, Unsubscribe};
    let is_separator = |spec: &Spec| match spec.command {
        Subscribe | Psubscribe => true,
        Unsubscribe | Punsubscribe | Ping => client.subscriptions.count() > 0,
        // The wait also lets the other members' news of their subscribers arrive.
        _ => spec.name == "pubsub",
    };
    client.is_standalone
        && matches!(args[0].first(), Some(b's' | b'S' | b'p' | b'P' | b'u' | b'U'))
        && client.is_authenticated
        && client.transaction.is_none()
        && find(args[0]).is_some_and(is_separator)
}

/// The address at which a client has connected.
pub(super) fn address(is_standalone: bool, shared: &Shared) -> SocketAddr {
    shared.settings.listen_standalone.filter(|_| is_standalone).unwrap_or(shared.settings.listen)
}

/// Replies to `ROLE`: a master without replicas.
pub(super) fn role(shared: &Shared, reply: &mut Reply<'_>) {
    reply.array(3);
    reply.bulk(b"master");
    reply.integer(i64::try_from(shared.node.member.stats().applied.0).unwrap_or(i64::MAX));
    reply.array(0);
}
