//! `WAIT` and `WAITAOF`. A write is already durable on a quorum when it is acknowledged, so these commands have to wait
//! only if they ask for more copies than that.

use super::caller::Caller;
use crate::redis::{Error, Spec};
use crate::server::process::node::Node;
use crate::server::process::stream::Output;
use crate::server::session::client::Client;
use crate::server::session::client::wait::Copies;
use crate::server::session::shared::Shared;
use leasekv::consensus::Time;

pub(crate) use crate::server::session::client::wait::Wait;

/// Starts the client's wait. The event loop finishes it by calling [`end`].
pub(super) fn begin(client: &mut Client, spec: &Spec, args: &[&[u8]], shared: &Shared, now: Time) -> Result<(), Error> {
    check_role(client, spec, shared)?;
    client.wait = Some(Wait::parse(spec, args, now)?);
    Ok(())
}

/// Replies at once with the current number of copies. This is how the commands behave inside a transaction.
pub(super) fn answer(
    caller: &mut Caller<'_>,
    spec: &Spec,
    args: &[&[u8]],
    shared: &Shared,
    now: Time,
) -> Result<(), Error> {
    check_role(caller.client, spec, shared)?;
    let (wait, copies) = (Wait::parse(spec, args, now)?, Copies::of(caller.client.written, &shared.node));
    caller.reply(|reply| wait.reply(copies, reply));
    Ok(())
}

/// Refuses the command at a follower, as a Redis replica does. The standalone port (`--listen-standalone`) always
/// accepts it, because every member acts as a master there.
fn check_role(client: &Client, spec: &Spec, shared: &Shared) -> Result<(), Error> {
    if client.is_standalone || !shared.member().is_following() {
        return Ok(());
    }
    let name = spec.name.to_uppercase();
    Err(Error::new(format!(
        "ERR {name} cannot be used with replica instances. Send it to the leader, behind the writes."
    )))
}

/// Whether the client is blocked only by its `WAIT`: all earlier requests are answered, but there are too few copies.
pub(crate) fn is_blocked(client: &Client, node: &Node) -> bool {
    client.waiting() == 0
        && client.wait.is_some_and(|wait| !wait.is_met(wait.copies(client.written, client.is_standalone, node)))
}

/// Replies to the client's `WAIT` once all earlier requests are answered and there are enough copies. If `is_over` is
/// true, for example after the timeout, it replies even with too few copies.
pub(crate) fn end(client: &mut Client, output: &mut Output, node: &Node, is_over: bool) {
    if let Some(wait) = client.wait.filter(|_| client.waiting() == 0) {
        let copies = wait.copies(client.written, client.is_standalone, node);
        if is_over || wait.is_met(copies) {
            client.wait = None;
            client.reply(output, |reply| wait.reply(copies, reply));
        }
    }
}
