//! Limits the number of connections. Each has a place of one kind, until it has shown that it comes from a member.
//!
//! The places for operators come on top of `--max-clients`. A new connection cannot show in advance who has opened it,
//! so it gets one if the clients' places are taken. It loses that place by sending an application's command, or to a
//! newer connection if it takes too long.

use std::time::Duration;

use super::client::Client;
use super::connections::{Connection, Place, Remote};
use super::shared::Shared;
use crate::redis;
use crate::redis::op::Op;
use leasekv::consensus::Time;

/// How long a connection keeps a place that another one needs: if it has sent nothing, if it has sent something, and
/// after a request of this project's tools.
const SILENT_GRACE: Duration = Duration::from_millis(20);
const GREETING_GRACE: Duration = Duration::from_millis(200);
const TOOL_GRACE: Duration = Duration::from_secs(1);
/// An idle connection without a client's place is closed after this time.
const IDLE_TIMEOUT: Duration = Duration::from_secs(5);

impl Place {
    /// The number of places of this kind.
    fn limit(self, max_clients: usize) -> usize {
        match self {
            Place::Client => max_clients,
            Place::Operator => 48,
            Place::Surplus | Place::Http => 16,
        }
    }

    pub(crate) fn is_free(self, shared: &Shared) -> bool {
        shared.connections.places.of(self).len() < self.limit(shared.settings.max_clients)
    }
}

/// Counts a connection as a client, if it has a client's place or one is free. Returns whether it does.
pub(super) fn count_as_client(id: u64, shared: &mut Shared) -> bool {
    let has_place = shared.connections.places.of(Place::Client).contains(&id) || Place::Client.is_free(shared);
    if has_place {
        shared.connections.places.assign(id, Place::Client);
        shared.connections.clients += 1;
    }
    has_place
}

/// Whether a client in an operator's place may send this request. Any other needs a client's place.
pub(super) fn is_for_operators(args: &[&[u8]]) -> bool {
    use Op::*;
    // The tools begin with `AUTH` or `PING`.
    redis::look_up(args).is_ok_and(|spec| match spec.op {
        Auth | ClientKill | ClientList | Info | Latency | Ping | Quit | SentinelFailover | Shutdown => true,
        SlowlogGet | SlowlogLen | SlowlogReset => true,
        _ => is_of_tool(spec.name),
    })
}

/// Whether `member`, `--join` or `--dump` sends this command after its greeting.
fn is_of_tool(command: &str) -> bool {
    command.starts_with("leasekv.") || command == "dbsize"
}

/// Whether a client waits for the server.
fn is_served(client: &Client) -> bool {
    client.waiting() > 0 || client.export.is_some()
}

/// From when on a connection must leave its place to a new one, if that is not a client's place.
pub(crate) fn yields_at(connection: &Connection) -> Time {
    match &connection.remote {
        Remote::Client(client) if is_served(client) => Time::NEVER,
        Remote::Client(client) if client.is_authenticated && is_of_tool(client.last_command.0) => {
            client.last_command.1 + TOOL_GRACE
        }
        Remote::Unknown { .. } | Remote::Http if connection.input.is_empty() && !connection.stream.has_begun_tls() => {
            connection.since + SILENT_GRACE
        }
        _ => connection.since + GREETING_GRACE,
    }
}

/// Whether a connection has been idle for too long to stay without a client's place.
pub(crate) fn is_overdue(connection: &Connection, now: Time) -> bool {
    let idle_since = match &connection.remote {
        Remote::Unknown { is_over_limit: true } => connection.since,
        Remote::Client(client) if !client.is_counted && !is_served(client) => client.last_command.1,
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

    /// A client in an operator's place, whose last `command` has come after 100 ms.
    fn operator(command: &'static str, change: fn(&mut Client)) -> Remote {
        let mut client = Client::new(true, at(0));
        (client.is_counted, client.last_command) = (false, (command, at(100)));
        change(&mut client);
        Remote::Client(Box::new(client))
    }

    #[test]
    fn an_idle_connection_yields_its_place_soon_and_is_closed_after_five_seconds() {
        const READ: PendingRequest =
            PendingRequest { at: Time::ZERO, is_write: false, blocking_bytes: None, reply_bytes: 0 };
        for (remote, input, yields, idle_since_ms) in [
            (Remote::Unknown { is_over_limit: true }, "", at(20), Some(0)),
            (Remote::Unknown { is_over_limit: true }, "\0", at(200), Some(0)),
            (Remote::Unknown { is_over_limit: false }, "", at(20), None),
            (Remote::Http, "", at(20), None),
            (Remote::Http, "GET", at(200), None),
            (operator("ping", |_| {}), "", at(200), Some(100)),
            (operator("ping", |it| it.is_counted = true), "", at(200), None),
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
            assert_eq!(yields_at(connection), yields, "{connection:?}");
            let are_overdue = [5_000, 5_001].map(|ms| is_overdue(connection, at(idle_since_ms.unwrap_or(60_000) + ms)));
            assert_eq!(are_overdue, [false, idle_since_ms.is_some()], "{connection:?}");
        }
    }

    #[test]
    fn operators_have_48_places_for_the_commands_that_the_manual_lists() {
        let places = [Place::Client, Place::Operator, Place::Surplus, Place::Http];
        assert_eq!(places.map(|place| place.limit(7)), [7, 48, 16, 16]);
        let is_allowed = |line: &str| is_for_operators(&Vec::from_iter(line.split(' ').map(str::as_bytes)));
        let listed = "auth a,ping,quit,info,dbsize,client list,client kill a,slowlog get,slowlog len,slowlog reset,\
                      latency latest,latency reset,sentinel failover a,shutdown,leasekv.member LIST";
        listed.split(',').for_each(|line| assert!(is_allowed(line), "{line}"));
        let others = "get a,hello,client id,config get a,monitor,sentinel masters,nonsense";
        others.split(',').for_each(|line| assert!(!is_allowed(line), "{line}"));
    }
}
