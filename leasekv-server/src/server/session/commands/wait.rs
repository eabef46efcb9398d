//! `WAIT` and `WAITAOF`. A write is on a quorum's disks when it is answered, so they only wait for further members.

use std::time::Duration;

use super::Caller;
use crate::redis::number::integer;
use crate::redis::{Command, Error, Reply, Spec};
use crate::server::process::node::Node;
use crate::server::process::stream::Output;
use crate::server::session::Shared;
use crate::server::session::client::Client;
use leasekv::consensus::{Index, Time};

/// A longer timeout counts as none.
const MAX_TIMEOUT: Duration = Duration::from_secs(10 * 365 * 86_400);

/// A request that waits for copies of its connection's writes. The connection's later requests wait behind it.
#[derive(Clone, Copy, Debug)]
pub struct Wait {
    /// For `WAITAOF`, whether this member's own disk is needed. `None` for `WAIT`.
    local: Option<bool>,
    replicas: i64,
    pub since: Time,
    pub deadline: Option<Time>,
}

/// The disks that have an entry.
#[derive(Clone, Copy, Debug)]
struct Copies {
    is_local: bool,
    elsewhere: usize,
}

impl Copies {
    fn of(index: Index, node: &Node) -> Copies {
        Copies {
            is_local: node.member.consensus().log().durable_index() >= index,
            elsewhere: node.member.copies_elsewhere(index, |id| node.is_reachable(id)),
        }
    }
}

impl Wait {
    fn parse(spec: &Spec, args: &[&[u8]], now: Time) -> Result<Wait, Error> {
        let (local, replicas) = match spec.command {
            Command::Wait => (None, integer(args[1]).ok_or(Error::NOT_INTEGER)?),
            _ => {
                let local @ (0 | 1) = integer(args[1]).ok_or(Error::NOT_INTEGER)? else {
                    return Err(Error::constant("ERR value is out of range, value must between 0 and 1"));
                };
                let replicas = integer(args[2]).filter(|it| *it >= 0);
                (Some(local == 1), replicas.ok_or(Error::constant("ERR value is out of range, must be positive"))?)
            }
        };
        let ms =
            integer(args[args.len() - 1]).ok_or(Error::constant("ERR timeout is not an integer or out of range"))?;
        let timeout = Duration::from_millis(u64::try_from(ms).map_err(|_| Error::constant("ERR timeout is negative"))?);
        let deadline = (!timeout.is_zero() && timeout <= MAX_TIMEOUT).then(|| now + timeout);
        Ok(Wait { local, replicas, since: now, deadline })
    }

    fn is_met(self, copies: Copies) -> bool {
        (copies.is_local || self.local != Some(true)) && copies.elsewhere as i64 >= self.replicas
    }

    fn reply(self, copies: Copies, reply: &mut Reply<'_>) {
        if self.local.is_some() {
            reply.array(2);
            reply.integer(copies.is_local.into());
        }
        reply.count(copies.elsewhere);
    }
}

/// Begins to wait. The event loop [ends](end) that.
pub(super) fn begin(client: &mut Client, spec: &Spec, args: &[&[u8]], shared: &Shared, now: Time) -> Result<(), Error> {
    check_role(client, spec, shared)?;
    client.wait = Some(Wait::parse(spec, args, now)?);
    Ok(())
}

/// Replies without waiting, as in a transaction.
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

fn check_role(client: &Client, spec: &Spec, shared: &Shared) -> Result<(), Error> {
    if client.is_standalone || !shared.member().is_following() {
        return Ok(());
    }
    let name = spec.name.to_uppercase();
    Err(Error::new(format!(
        "ERR {name} cannot be used with replica instances. Send it to the leader, behind the writes."
    )))
}

/// Whether the client's earlier requests are answered, and its wait lacks copies.
pub(crate) fn is_blocked(client: &Client, node: &Node) -> bool {
    client.waiting() == 0 && client.wait.is_some_and(|wait| !wait.is_met(Copies::of(client.written, node)))
}

/// Replies to the client's wait if all its earlier requests are answered, and there are enough copies or it `is_over`.
pub(crate) fn end(client: &mut Client, output: &mut Output, node: &Node, is_over: bool) {
    if let Some(wait) = client.wait.filter(|_| client.waiting() == 0) {
        let copies = Copies::of(client.written, node);
        if is_over || wait.is_met(copies) {
            client.wait = None;
            client.reply(output, |reply| wait.reply(copies, reply));
        }
    }
}
