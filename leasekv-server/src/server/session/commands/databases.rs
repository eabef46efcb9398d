//! Implements `SELECT`, and names the server's mode, on which clients' use of `SELECT` depends.

use super::caller::Caller;
use crate::redis::Error;
use crate::redis::database::parse_number;
use crate::server::session::shared::Shared;

/// Returns the server mode for `INFO` and `HELLO`. A single server reports `standalone`, because some clients refuse to
/// send `SELECT` to a cluster.
pub(super) fn mode(shared: &Shared) -> &'static str {
    match shared.member().is_alone() {
        true => "standalone",
        false => "cluster",
    }
}

pub(super) fn select(caller: &mut Caller<'_>, args: &[&[u8]]) -> Result<(), Error> {
    caller.client.database = parse_number(args[1])?;
    caller.reply(|reply| reply.ok());
    Ok(())
}
