//! The behaviour that is specific to the standalone port (`--listen-standalone`). At that port, every member looks like
//! a single Redis server without cluster support, and forwards requests to the leader when necessary.
//!
//! An *operator* is a client of `--listen` that is not logged in as a user from `--users-file`.

use std::net::SocketAddr;

use super::channels::{changes_subscriptions, subscribes};
use crate::redis::budget::Budget;
use crate::redis::keyspace::events::SETTING_NAME;
use crate::redis::op::Op;
use crate::redis::{Error, Kind, Reply, Spec, find};
use crate::server::session::client::Client;
use crate::server::session::shared::Shared;

/// At a follower, a write that follows this many unanswered reads must first wait for the member to catch up (see
/// [`must_catch_up`]). With fewer reads, their replies cannot take too much memory, because this many values of the
/// maximum size fit into [`max_reply_bytes`](crate::member::Options::max_reply_bytes).
const READS_BEFORE_CATCH_UP: Budget = Budget { usual: 32, least: 1 };

const NO_CLUSTER: Error = Error::constant("ERR This instance has cluster support disabled");
const FOR_OPERATORS: Error =
    Error::constant("ERR this port (--listen-standalone) is for applications; use the address of --listen");

/// Returns `spec`, unless the client may not send this command at its port.
///
/// # Errors
///
/// For cluster and Sentinel commands, the error that a standalone Redis returns. For operators' commands, an error that
/// points to `--listen`.
pub(crate) fn check(client: &Client, spec: &'static Spec, args: &[&[u8]]) -> Result<&'static Spec, Error> {
    if !client.is_standalone || !client.is_authenticated {
        return Ok(spec);
    }
    match spec.op {
        Op::Bgrewriteaof | Op::Shutdown | Op::LeasekvDump | Op::LeasekvMember => Err(FOR_OPERATORS),
        Op::Readonly | Op::Readwrite | Op::Asking => Err(NO_CLUSTER),
        _ if spec.name.starts_with("cluster") => Err(NO_CLUSTER),
        _ if spec.name.starts_with("sentinel") => Err(Error::unknown_command(args)),
        _ => Ok(spec),
    }
}

/// Whether `caller` may list and close the connection of `other`. If applications have their own credentials, they
/// cannot see operators.
pub(super) fn may_see(caller: &Client, other: &Client, shared: &Shared) -> bool {
    caller.is_operator() || !other.is_operator() || !shared.hides_operators()
}

/// Whether a request at the standalone port must wait until this member has applied all committed entries. There are
/// four cases:
///
/// - The request changes subscriptions, or is a subscriber's `PING`. Clients rely on the reply to such a request to
///   separate earlier messages from later ones. A lagging follower could otherwise deliver a message that was published
///   before `SUBSCRIBE`, or miss one that was published before `UNSUBSCRIBE`.
/// - The request may write, and follows many unanswered reads at a follower. Normally the server pauses a client's
///   reads while their replies take too much memory. Once a later write is submitted, the reads must run before it, and
///   can no longer be paused. The sizes of their replies were estimated from this follower's data, so with outdated
///   data they could take far more memory than expected.
/// - The request is a `CONFIG GET` of `notify-keyspace-events`, which is replicated.
/// - The request is `PUBSUB`, which counts the subscribers of all members.
pub(crate) fn must_catch_up(client: &Client, args: &[&[u8]], is_leader: impl FnOnce() -> bool) -> bool {
    if !client.is_standalone || !client.is_authenticated {
        return false;
    }
    let follows_many_reads = client.waiting_reads() >= READS_BEFORE_CATCH_UP.get() && !is_leader();
    if let Some(transaction) = &client.transaction {
        let writes = || transaction.request(&client.watches).is_ok_and(|(spec, _)| spec.kind == Kind::Write);
        return follows_many_reads && args[0].eq_ignore_ascii_case(b"exec") && writes();
    }
    find(args[0]).is_some_and(|spec| match spec.op {
        op if subscribes(op) => true,
        op if changes_subscriptions(op) || op == Op::Ping => client.subscriptions.count() > 0,
        op if spec.kind == Kind::Read || op == Op::Multi => false,
        _ if follows_many_reads => true,
        Op::Config => args.len() == 3 && args[2].eq_ignore_ascii_case(SETTING_NAME.as_bytes()),
        // During the wait, the other members' updates about their subscribers also arrive.
        _ => spec.name == "pubsub",
    })
}

/// The listening address of the port that a client is connected to.
pub(super) fn address(is_standalone: bool, shared: &Shared) -> SocketAddr {
    shared.settings.listen_standalone.filter(|_| is_standalone).unwrap_or(shared.settings.listen)
}

/// Replies to `ROLE`: a master without replicas.
pub(super) fn role(shared: &Shared, reply: &mut Reply<'_>) {
    reply.array(3);
    reply.bulk(b"master");
    reply.integer(i64::try_from(shared.member().stats().applied.0).unwrap_or(i64::MAX));
    reply.array(0);
}
