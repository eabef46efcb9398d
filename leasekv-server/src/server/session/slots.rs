//! Limits the number of connections, in a way that still lets operators and other members connect when applications
//! have used up `--max-clients`.
//!
//! Every incoming connection occupies a slot of one kind (see [`SlotKind`]), and each kind has its own limit. A
//! connection frees its slot when it closes, or when its handshake proves that it comes from another member.
//!
//! The server cannot know who opened a connection until it has read from it. So when all client slots are taken, every
//! new connection at `--listen` gets one of the operator slots, which are in addition to `--max-clients`. Three rules
//! keep applications from filling those slots as well:
//!
//! - An operator slot allows only administrative commands (see [`is_for_operators`]). Any other command needs a client
//!   slot. If none is free, the connection gets an error and is closed.
//! - When all operator slots are taken, a new connection evicts an old one whose grace period is over (see
//!   [`evictable_at`]).
//! - A connection in an operator slot is closed after [`IDLE_TIMEOUT`] without a command.
//!
//! An *operator* here is an administrator or a command-line tool that connects to `--listen`. The standalone port
//! (`--listen-standalone`) is only for applications. Its *surplus* slots hold a connection just long enough to reply
//! that there are too many clients.

use std::time::Duration;

use super::client::Client;
use super::connections::{Connection, Remote, SlotKind};
use super::shared::Shared;
use crate::redis;
use crate::redis::op::Op;
use leasekv::consensus::Time;

/// The grace period of a connection that has sent nothing, counted from when it was accepted.
const SILENT_GRACE: Duration = Duration::from_millis(20);
/// The grace period of a connection that has sent something, counted from when it was accepted.
const GREETING_GRACE: Duration = Duration::from_millis(200);
/// The grace period after an authenticated request from one of leasekv's own tools.
const TOOL_GRACE: Duration = Duration::from_secs(1);
/// An idle connection without a client slot is closed after this time.
const IDLE_TIMEOUT: Duration = Duration::from_secs(5);

impl SlotKind {
    /// The number of slots of this kind.
    fn limit(self, max_clients: usize) -> usize {
        match self {
            SlotKind::Client => max_clients,
            SlotKind::Operator => 48,
            SlotKind::Surplus => 16,
        }
    }

    /// Whether a slot of this kind is free.
    pub(crate) fn is_free(self, shared: &Shared) -> bool {
        shared.connections.slots.of(self).len() < self.limit(shared.settings.max_clients)
    }
}

/// Counts a connection as a client if it already has a client slot or can take a free one. Returns whether it was
/// counted.
pub(super) fn count_as_client(id: u64, shared: &mut Shared) -> bool {
    let has_slot = shared.connections.slots.of(SlotKind::Client).contains(&id) || SlotKind::Client.is_free(shared);
    if has_slot {
        shared.connections.slots.assign(id, SlotKind::Client);
        shared.connections.clients += 1;
    }
    has_slot
}

/// Whether a client in an operator slot may send this request. All other requests need a client slot.
pub(super) fn is_for_operators(args: &[&[u8]]) -> bool {
    use Op::*;
    // The tools begin with `AUTH` or `PING`.
    redis::look_up(args).is_ok_and(|spec| match spec.op {
        Auth | ClientKill | ClientList | Info | Latency | Ping | Quit | SentinelFailover | Shutdown => true,
        Bgrewriteaof | SlowlogGet | SlowlogLen | SlowlogReset => true,
        _ => is_tool_command(spec.name),
    })
}

/// Whether the tools `member`, `--join` or `--dump` send this command after their initial `AUTH` or `PING`.
fn is_tool_command(command: &str) -> bool {
    command.starts_with("leasekv.") || command == "dbsize"
}

/// Whether the server still owes the client a reply or a dump.
fn awaits_reply(client: &Client) -> bool {
    client.waiting() > 0 || client.export.is_some()
}

/// Returns the end of a connection's grace period, after which it may be evicted to free its slot for a new connection.
/// A connection that is waiting for a reply is not evicted. Neither is a connection in a client slot, whatever this
/// function returns.
pub(crate) fn evictable_at(connection: &Connection) -> Time {
    match &connection.remote {
        Remote::Client(client) if awaits_reply(client) => Time::NEVER,
        Remote::Client(client) if client.is_authenticated && is_tool_command(client.last_command.0) => {
            client.last_command.1 + TOOL_GRACE
        }
        Remote::Unknown { .. } if connection.input.is_empty() && !connection.stream.has_begun_tls() => {
            connection.since + SILENT_GRACE
        }
        _ => connection.since + GREETING_GRACE,
    }
}

/// Whether a connection without a client slot has been idle for so long that it must be closed.
pub(crate) fn has_idle_timed_out(connection: &Connection, now: Time) -> bool {
    let idle_since = match &connection.remote {
        Remote::Unknown { is_over_limit: true } => connection.since,
        Remote::Client(client) if !client.has_client_slot && !awaits_reply(client) => client.last_command.1,
        _ => return false,
    };
    now.since(idle_since) > IDLE_TIMEOUT
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::server::process::stream::Stream;
    use crate::server::process::system::TcpStream;
    use crate::server::session::client::PendingRequest;
    use crate::server::session::connections::Connections;

    fn at(ms: u64) -> Time {
        Time::from_epoch(Duration::from_millis(ms))
    }

    /// A client in an operator slot that sent its last `command` at 100 ms.
    fn operator(command: &'static str, change: fn(&mut Client)) -> Remote {
        let mut client = Client::new(true, at(0));
        (client.has_client_slot, client.last_command) = (false, (command, at(100)));
        change(&mut client);
        Remote::Client(Box::new(client))
    }

    #[test]
    fn an_idle_connection_yields_its_slot_soon_and_is_closed_after_five_seconds() {
        const READ: PendingRequest =
            PendingRequest { at: Time::ZERO, is_write: false, blocking_bytes: None, reply_bytes: 0 };
        for (remote, input, yields, idle_since_ms) in [
            (Remote::Unknown { is_over_limit: true }, "", at(20), Some(0)),
            (Remote::Unknown { is_over_limit: true }, "\0", at(200), Some(0)),
            (Remote::Unknown { is_over_limit: false }, "", at(20), None),
            (operator("ping", |_| {}), "", at(200), Some(100)),
            (operator("ping", |it| it.has_client_slot = true), "", at(200), None),
            (operator("dbsize", |_| {}), "", at(1_100), Some(100)),
            (operator("leasekv.member", |_| {}), "", at(1_100), Some(100)),
            (operator("leasekv.member", |it| it.is_authenticated = false), "", at(200), Some(100)),
            (operator("dbsize", |it| it.add_pending(READ, 0)), "", Time::NEVER, None),
        ] {
            let (mut connections, address) = (Connections::default(), ([192, 0, 2, 1], 1).into());
            let stream = Stream::Plain(TcpStream::connect(address).expect("it is simulated"));
            connections.add(address, stream, remote, at(0));
            let connection = connections.get_mut(0).expect("it was added");
            connection.input = input.into();
            assert_eq!(evictable_at(connection), yields, "{connection:?}");
            let are_overdue =
                [5_000, 5_001].map(|ms| has_idle_timed_out(connection, at(idle_since_ms.unwrap_or(60_000) + ms)));
            assert_eq!(are_overdue, [false, idle_since_ms.is_some()], "{connection:?}");
        }
    }

    #[test]
    fn operators_have_48_slots_for_the_commands_that_the_manual_lists() {
        let kinds = [SlotKind::Client, SlotKind::Operator, SlotKind::Surplus];
        assert_eq!(kinds.map(|kind| kind.limit(7)), [7, 48, 16]);
        let is_allowed = |line: &str| is_for_operators(&Vec::from_iter(line.split(' ').map(str::as_bytes)));
        let listed = "auth a,ping,quit,info,dbsize,client list,client kill a,slowlog get,slowlog len,slowlog reset,\
                      latency latest,latency reset,sentinel failover a,shutdown,bgrewriteaof,leasekv.member LIST";
        listed.split(',').for_each(|line| assert!(is_allowed(line), "{line}"));
        let others = "get a,hello,client id,config get a,monitor,sentinel masters,nonsense";
        others.split(',').for_each(|line| assert!(!is_allowed(line), "{line}"));
    }
}
