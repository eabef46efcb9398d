//! Implements `SELECT`, and determines how many databases clients can use.

use super::Caller;
use crate::redis::Error;
use crate::redis::database::{DATABASES, parse_number};
use crate::redis::keyspace::clock::FIRST_VERSION;
use crate::server::Shared;

/// Returns the number of databases that clients can select. The number is 1 if either of these holds:
/// - The store was created as a cluster. Redis Cluster also has only one database.
/// - The Raft log is held at format version 1 (`--hold-version`), for compatibility with the previous release.
pub(super) fn count(shared: &Shared) -> usize {
    match !has_databases(shared) || is_held_back(shared) {
        true => 1,
        false => DATABASES,
    }
}

/// Returns the server mode for `INFO` and `HELLO`. A single server reports `standalone`, because some clients refuse to
/// send `SELECT` to a cluster.
pub(super) fn mode(shared: &Shared) -> &'static str {
    match is_cluster(shared) {
        true => "cluster",
        false => "standalone",
    }
}

fn is_cluster(shared: &Shared) -> bool {
    let members = shared.node.member.consensus().members();
    !members.is_sole_voter() || !members.peers().is_empty()
}

/// Whether the store supports several databases. As in Redis, a single server does and a cluster does not. What counts
/// is how the store was created: later membership changes make no difference.
fn has_databases(shared: &Shared) -> bool {
    let node = &shared.node;
    match node.member.consensus().log().configuration() {
        Some(configuration) => configuration
            .ids()
            .any(|id| node.identity.is_only_initial_member(id)),
        None => !is_cluster(shared),
    }
}

fn is_held_back(shared: &Shared) -> bool {
    let node = &shared.node;
    node.peers.version() == FIRST_VERSION && !node.member.has_upgraded_format()
}

pub(super) fn select(
    caller: &mut Caller<'_>,
    args: &[&[u8]],
    shared: &Shared,
) -> Result<(), Error> {
    caller.client.database = selected(args, shared)?;
    caller.reply(|reply| reply.ok());
    Ok(())
}

/// Returns the number of the database that a `SELECT` selects.
///
/// # Errors
///
/// If clients cannot use this database.
pub(super) fn selected(args: &[&[u8]], shared: &Shared) -> Result<usize, Error> {
    let database = parse_number(args[1])?;
    if database != 0 && !has_databases(shared) {
        return Err(Error::constant("ERR SELECT is not allowed in cluster mode"));
    }
    if database > 0 && is_held_back(shared) {
        return Err(Error::constant(
            "ERR there is only database 0 as long as the server runs with --hold-version",
        ));
    }
    Ok(database)
}
