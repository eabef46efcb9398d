//! A client's unanswered `WAIT` or `WAITAOF`.

use std::time::Duration;

use crate::redis::number::integer;
use crate::redis::op::Op;
use crate::redis::{Error, Reply, Spec};
use crate::server::process::node::Node;
use leasekv::consensus::{Index, Time};
use leasekv::id::Id;

/// A longer timeout is treated as no timeout.
const MAX_TIMEOUT: Duration = Duration::from_secs(10 * 365 * 86_400);

/// A request that waits until the connection's earlier writes are stored on enough members. The connection's later
/// requests wait until it is answered.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Wait {
    /// For `WAITAOF`, whether the writes must also be on this member's own disk. `None` for `WAIT`.
    local: Option<bool>,
    /// The number of other members that must store the writes.
    replicas: i64,
    pub since: Time,
    pub deadline: Option<Time>,
}

/// Where a log entry is durable: whether on this member's disk, and on how many other members.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Copies {
    is_local: bool,
    elsewhere: usize,
}

impl Copies {
    pub(crate) fn of(index: Index, node: &Node) -> Copies {
        Copies {
            is_local: node.member.durable_index() >= index,
            elsewhere: node.member.copies_elsewhere(index, |id| node.is_reachable(id)),
        }
    }
}

fn connected_followers(node: &Node) -> impl Iterator<Item = Id> {
    node.member.members().peers().iter().copied().filter(|id| node.is_reachable(*id))
}

impl Wait {
    pub(crate) fn parse(spec: &Spec, args: &[&[u8]], now: Time) -> Result<Wait, Error> {
        let (local, replicas) = match spec.op {
            Op::Wait => (None, integer(args[1]).ok_or(Error::NOT_INTEGER)?),
            _ => {
                let local @ (0 | 1) = integer(args[1]).ok_or(Error::NOT_INTEGER)? else {
                    return Err(Error::constant("ERR value is out of range, value must between 0 and 1"));
                };
                let replicas = integer(args[2]).filter(|count| *count >= 0);
                (Some(local == 1), replicas.ok_or(Error::constant("ERR value is out of range, must be positive"))?)
            }
        };
        let ms =
            integer(args[args.len() - 1]).ok_or(Error::constant("ERR timeout is not an integer or out of range"))?;
        let timeout = Duration::from_millis(u64::try_from(ms).map_err(|_| Error::constant("ERR timeout is negative"))?);
        let deadline = (!timeout.is_zero() && timeout <= MAX_TIMEOUT).then(|| now + timeout);
        Ok(Wait { local, replicas, since: now, deadline })
    }

    /// Whether a follower counts only once its `READONLY` clients see the writes. That is so for a `WAIT` at the
    /// leader's cluster port that asks for all connected followers, because its client may then read at any of them.
    pub(crate) fn awaits_apply(self, is_standalone: bool, node: &Node) -> bool {
        let asks_for_all = || self.replicas >= connected_followers(node).count() as i64;
        self.local.is_none() && !is_standalone && node.member.is_leader() && asks_for_all()
    }

    /// The copies of the entry `index` that count for this request.
    pub(crate) fn copies(self, index: Index, is_standalone: bool, node: &Node) -> Copies {
        let mut copies = Copies::of(index, node);
        let is_behind = |id: &Id| node.member.has_yet_to_apply(*id, index);
        if self.awaits_apply(is_standalone, node) && connected_followers(node).any(|id| is_behind(&id)) {
            copies.elsewhere = copies.elsewhere.min(connected_followers(node).filter(|id| !is_behind(id)).count());
        }
        copies
    }

    /// Whether the writes are stored on as many disks as the request asks for.
    pub(crate) fn is_met(self, copies: Copies) -> bool {
        (copies.is_local || self.local != Some(true)) && copies.elsewhere as i64 >= self.replicas
    }

    pub(crate) fn reply(self, copies: Copies, reply: &mut Reply<'_>) {
        if self.local.is_some() {
            reply.array(2);
            reply.integer(copies.is_local.into());
        }
        reply.count(copies.elsewhere);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::redis::look_up;

    fn parse(line: &str) -> Result<Wait, Error> {
        let args = Vec::from_iter(line.split(' ').map(str::as_bytes));
        Wait::parse(look_up(&args).expect(line), &args, Time::ZERO)
    }

    #[test]
    fn the_timeout_is_in_milliseconds_and_zero_is_none() {
        for (line, ms) in [
            ("wait 2 1", Some(1)),
            ("waitaof 1 2 7", Some(7)),
            ("wait -1 0", None),
            ("wait 1 9223372036854775807", None),
        ] {
            assert_eq!(parse(line).expect(line).deadline.map(|at| at.since_epoch().as_millis()), ms, "{line}");
        }
        for line in ["wait 1 -1", "wait a 1", "wait 1 0.5", "waitaof 2 0 1", "waitaof -1 0 1", "waitaof 0 -1 1"] {
            assert!(parse(line).is_err(), "{line}");
        }
    }

    #[test]
    fn only_waitaof_can_ask_for_the_local_disk() {
        for (line, is_local, elsewhere, is_met) in [
            ("wait 2 0", true, 1, false),
            ("wait 2 0", false, 2, true),
            ("waitaof 0 1 0", false, 1, true),
            ("waitaof 1 1 0", false, 2, false),
            ("waitaof 1 0 0", true, 0, true),
        ] {
            assert_eq!(parse(line).expect(line).is_met(Copies { is_local, elsewhere }), is_met, "{line}");
        }
    }
}
