//! Implements `SELECT`, determines how many databases clients can use, and refuses flushes that are forbidden or would
//! hit the wrong database.
//!
//! The *log version* determines which commands and features the Raft log may contain. Once all members support a later
//! version, the leader *switches* to it with a log entry. `--hold-version` postpones the switch.
//!
//! A new store starts at log version 1, which has only database 0. If the store was created as a single server, version
//! 2 adds the other databases. If it was created as a cluster, version 5 adds them.

use super::caller::Caller;
use crate::redis::database::{DATABASES, parse_number};
use crate::redis::keyspace::events::SETTING_NAME;
use crate::redis::op::Op;
use crate::redis::{Error, LogVersion, Spec};
use crate::server::session::client::Client;
use crate::server::session::shared::Shared;

/// Returns the number of databases that clients can select. It is 1 in two cases:
/// - The store was created as a cluster, and has not switched to log version 5 yet.
/// - The Raft log is held at log version 1 (`--hold-version`), for compatibility with the first release.
pub(super) fn count(shared: &Shared) -> usize {
    match !store_allows_databases(shared) || is_held_at_version_1(shared) {
        true => 1,
        false => DATABASES,
    }
}

/// Returns the server mode for `INFO` and `HELLO`. A single server reports `standalone`, because some clients refuse to
/// send `SELECT` to a cluster.
pub(super) fn mode(shared: &Shared) -> &'static str {
    match shared.member().is_alone() {
        true => "standalone",
        false => "cluster",
    }
}

/// Whether all members support log version 5. If so, the leader switches to version 5 or later before it runs any
/// request.
pub(super) fn all_support_log_version_5(shared: &Shared) -> bool {
    shared.member().stored_log_version().max(shared.node.peers.log_version()).has_databases()
}

/// Whether the way in which the store was created allows several databases. Before log version 5, it must have been
/// created as a single server. Clients can select another database only if the log is also not [held
/// back](is_held_at_version_1) at version 1.
fn store_allows_databases(shared: &Shared) -> bool {
    let node = &shared.node;
    if all_support_log_version_5(shared) {
        return true;
    }
    match node.member.configuration() {
        Some(configuration) => configuration.ids().any(|id| node.identity.is_only_initial_member(id)),
        None => node.member.is_alone(),
    }
}

/// Whether this is a new cluster that has only database 0, but may soon have more. A new cluster switches to a log
/// version with several databases once all members have connected to each other.
pub fn are_awaited(shared: &Shared) -> bool {
    let member = shared.member();
    member.keyspace().is_empty()
        && !member.has_upgraded_format()
        && !shared.settings.holds_version
        && !store_allows_databases(shared)
}

/// Whether a request should wait for a [new cluster's switch](are_awaited) to a later log version. This applies to a
/// `SELECT` of a database other than 0, and to a `CONFIG SET` of `notify-keyspace-events`.
pub fn selects_awaited(args: &[&[u8]], shared: &Shared) -> bool {
    let needs_version = match args {
        [name, number] => name.eq_ignore_ascii_case(b"select") && *number != b"0",
        [_, _, setting, _] => setting.eq_ignore_ascii_case(SETTING_NAME.as_bytes()),
        _ => false,
    };
    needs_version && are_awaited(shared)
}

/// Whether the log is still at version 1, and the members do not allow a later one, as with `--hold-version`.
fn is_held_at_version_1(shared: &Shared) -> bool {
    let node = &shared.node;
    node.peers.log_version() == LogVersion::FIRST && !node.member.has_upgraded_format()
}

pub(super) fn select(caller: &mut Caller<'_>, args: &[&[u8]], shared: &Shared) -> Result<(), Error> {
    let selected = selected(args, shared);
    caller.client.is_in_wrong_database = selected.is_err() && count(shared) == 1;
    caller.client.database = selected?;
    caller.reply(|reply| reply.ok());
    Ok(())
}

/// Returns an error if the request may flush a database, and the client's last `SELECT` was refused while only database
/// 0 existed. Some libraries continue after a failed `SELECT`, and would empty database 0 instead of their own.
///
/// This does not apply once all databases are available. `SELECT` then fails only for an invalid number, and the
/// connection keeps its database and may flush it, as in Redis.
pub fn flush_refusal(client: &Client, spec: &Spec, args: &[&[u8]]) -> Option<Error> {
    if !client.is_in_wrong_database {
        return None;
    }
    let (spec, args) = spec.inner(args);
    let may_flush = spec.is_flush() || spec.op == Op::Eval && mentions_flush(args);
    may_flush.then_some(Error::constant(
        "ERR this connection's SELECT was refused, so a flush would empty database 0. Send SELECT 0 first if that is meant",
    ))
}

/// Whether `--refuse-flush` forbids a request.
///
/// From log version 5 on, the leader runs a script before logging its writes, and refuses a flush when the script calls
/// it. In earlier versions, a script is logged before it runs, so it is refused in advance if its source or arguments
/// mention a flush.
pub(in crate::server::session) fn is_forbidden_flush(spec: &Spec, args: &[&[u8]], shared: &Shared) -> bool {
    shared.member().keyspace().refuses_flushes() && {
        let (spec, args) = spec.inner(args);
        spec.is_flush() || spec.op == Op::Eval && !all_support_log_version_5(shared) && mentions_flush(args)
    }
}

/// Whether any argument contains `FLUSHDB` or `FLUSHALL` as a whole word.
fn mentions_flush(args: &[&[u8]]) -> bool {
    let is_flush = |word: &[u8]| word.eq_ignore_ascii_case(b"flushdb") || word.eq_ignore_ascii_case(b"flushall");
    args.iter().any(|arg| arg.split(|byte| !byte.is_ascii_alphabetic()).any(is_flush))
}

/// Returns the number of the database that a `SELECT` selects.
///
/// # Errors
///
/// If clients cannot use this database.
pub(super) fn selected(args: &[&[u8]], shared: &Shared) -> Result<usize, Error> {
    let database = parse_number(args[1])?;
    if database != 0 && !store_allows_databases(shared) {
        // This is Redis's text, which clients recognize. Here the cause is the log version: from version 5 on, a
        // cluster allows `SELECT`.
        return Err(Error::constant("ERR SELECT is not allowed in cluster mode"));
    }
    if database > 0 && is_held_at_version_1(shared) {
        return Err(Error::constant("ERR there is only database 0 as long as the server runs with --hold-version"));
    }
    Ok(database)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::redis::look_up;
    use leasekv::consensus::Time;

    #[test]
    fn after_a_refused_select_all_that_may_flush_is_refused() {
        let mut client = Client::new(true, Time::ZERO);
        for (line, may_flush) in [
            ("flushdb", true),
            ("flushall", true),
            ("once token flushdb", true),
            ("eval redis.call('FlushDB') 0", true),
            ("eval redis.call(ARGV[1]) 0 flushall", true),
            ("eval redis.call('get','flushdbs') 0", false),
            ("set flushdb 1", false),
        ] {
            let args = Vec::from_iter(line.split(' ').map(str::as_bytes));
            let refusals = [false, true].map(|is_wrong| {
                client.is_in_wrong_database = is_wrong;
                flush_refusal(&client, look_up(&args).expect(line), &args).is_some()
            });
            assert_eq!(refusals, [false, may_flush], "{line}");
        }
    }
}
