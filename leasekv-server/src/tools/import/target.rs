//! Connects to the leader of the *target*, the cluster into which an import writes, and finds the new leader after a
//! failover.

use std::collections::VecDeque;
use std::ops::Range;
use std::time::Duration;

use super::connection::{Cause, Connection, ConnectionError, Value};
use super::error::Error;
use super::link::{Dialer, Link};
use super::report::Report;
use crate::redis::LogVersion;
use crate::server::config::settings::{Settings, read_address};
use crate::server::outbound::asking::{MAX_ADDRESSES, explain_error};
use crate::server::outbound::remote::{ErrorReply, RequestError, Server, TlsFailures};
use crate::server::session::commands::members::COMMAND;

/// The longest wait for a connection or a reply, after which another member is tried.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The cluster that gets the keys.
#[derive(Debug)]
pub(crate) struct Destination {
    /// The addresses of any of its members.
    pub at: Vec<String>,
    /// Its password and its TLS files.
    pub settings: Settings,
    /// How long the source of the import or this cluster may be unavailable before the import fails.
    pub timeout: Duration,
}

pub(super) type Target<'a> = Link<'a, TargetDialer<'a>>;

pub(super) struct TargetDialer<'a> {
    destination: &'a Destination,
    /// The members' addresses, in the order in which they are tried. Never empty.
    addresses: VecDeque<String>,
    tls_failures: TlsFailures,
    has_seen_leader: bool,
    /// The leader's `--max-request`.
    pub max_request_bytes: usize,
    /// The database of the [marker](super::writer), the key that records the progress of an unfinished import.
    pub marker_database: usize,
}

pub(super) fn no_permission(error: &str) -> String {
    format!(
        "the target refuses this user: {error}. `import` needs a --user with the permissions ~* +@all, or the members' password"
    )
}

/// Fails if the reply is a permission error, which the caller could otherwise mistake for an empty result.
pub(super) fn permitted(reply: Value) -> Result<Value, ConnectionError> {
    match reply {
        Value::Error(error) if ErrorReply::parse(&error) == ErrorReply::NoPermission => {
            Err(ConnectionError::Fatal(no_permission(&error).into()))
        }
        reply => Ok(reply),
    }
}

impl TargetDialer<'_> {
    fn connect(&mut self, address: &str) -> Result<Connection, ConnectionError> {
        let Destination { settings, timeout, .. } = self.destination;
        match Server::resolve_and_connect(address, settings, TIMEOUT.min(*timeout)) {
            Ok(server) => Ok(Connection::new(server.client)),
            Err(RequestError::Reply(error)) => Err(ConnectionError::of(&error)
                .filter(|trouble| !matches!(trouble, ConnectionError::Transient(Cause::NeedsPassword, _)))
                .unwrap_or_else(|| ConnectionError::Fatal(explain_error(&error, address).into()))),
            Err(error) => {
                let problem = format!("the server at {address} cannot be reached: {error}");
                // A TLS error can be transient, for example while a certificate is renewed. It is fatal only if no
                // leader has ever replied and all addresses have failed with a TLS error, which suggests wrong options.
                let suggests_wrong_options = matches!(error, RequestError::Tls(_)) && !self.has_seen_leader;
                Err(match suggests_wrong_options && self.tls_failures.add(address, &self.addresses) {
                    true => ConnectionError::Fatal(problem.into()),
                    false => ConnectionError::Transient(Cause::Connection, problem),
                })
            }
        }
    }

    fn connect_to_leader(&mut self, address: &str) -> Result<Connection, ConnectionError> {
        let mut connection = self.connect(address)?;
        // A follower redirects this request.
        permitted(connection.call(&[b"DBSIZE"])?)?;
        let info = permitted(connection.call(&[b"INFO"])?)?;
        if info.info("leasekv_version").is_none() {
            return Err(ConnectionError::Fatal(
                format!("the target at {address} is not a leasekv-server. Name a member with --at HOST:PORT").into(),
            ));
        }
        // The keys may need any command, such as `XNACK`.
        let version = LogVersion::OLDEST_SERVED.number();
        if info.info("log_version").and_then(|it| it.parse().ok()) < Some(version) {
            let problem = format!(
                "the target at {address} has not switched to log version {version}. Upgrade all its members, start them \
                 without --hold-version, and run the import again"
            );
            return Err(ConnectionError::Fatal(problem.into()));
        }
        self.has_seen_leader = true;
        // Learn the other members' addresses, for a failover. The port of `--listen-standalone` refuses this request.
        // That is harmless, because that port hides failovers.
        let list = connection.call(&[COMMAND.as_bytes(), b"LIST"])?;
        for other in String::from_utf8_lossy(list.bytes()).split_whitespace().filter_map(read_address) {
            if !self.addresses.contains(&other) && self.addresses.len() < MAX_ADDRESSES {
                self.addresses.push_back(other);
            }
        }
        // Read the leader's `--max-request`.
        let limits = connection.call(&[b"CONFIG", b"GET", b"client-query-buffer-limit"])?;
        let limit = limits.field("client-query-buffer-limit");
        if let Some(bytes) = limit.and_then(|it| it.integer()?.try_into().ok()) {
            self.max_request_bytes = self.max_request_bytes.min(bytes);
        }
        connection.compare_clocks()?;
        Ok(connection)
    }
}

impl Dialer for TargetDialer<'_> {
    fn name(&self) -> String {
        "the target".to_owned()
    }

    fn dial(&mut self) -> Result<Connection, ConnectionError> {
        let connection = self.connect_to_leader(&self.addresses[0].clone());
        match connection {
            // If this connection fails later, the leader may be frozen. So the next attempt starts with another member.
            Ok(_) if self.addresses.len() > 1 => self.addresses.swap(0, 1),
            Err(ConnectionError::Transient(..)) => self.addresses.rotate_left(1),
            _ => {}
        }
        connection
    }

    fn redirect(&mut self, address: String) -> Result<(), Error> {
        self.addresses.retain(|other| *other != address);
        self.addresses.push_front(address);
        self.addresses.truncate(MAX_ADDRESSES);
        Ok(())
    }
}

impl<'a> Target<'a> {
    pub(super) fn to(destination: &'a Destination, marker_database: usize, report: &'a Report) -> Target<'a> {
        let dialer = TargetDialer {
            destination,
            addresses: destination.at.clone().into(),
            tls_failures: TlsFailures::default(),
            has_seen_leader: false,
            max_request_bytes: usize::MAX,
            marker_database,
        };
        Link::new(dialer, destination.timeout, report)
    }

    /// Counts the keys in these databases.
    pub(super) fn count(&mut self, databases: Range<usize>) -> Result<u64, Error> {
        databases.into_iter().try_fold(0, |sum: u64, database| {
            let reply = self.ask_one(database, &[b"DBSIZE"])?;
            let keys =
                reply.integer().ok_or_else(|| format!("the target does not answer DBSIZE: {}", reply.problem()))?;
            Ok(sum.saturating_add_signed(keys))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_of_tls_ends_the_import_only_at_all_addresses_and_before_a_leader_has_replied() {
        for (has_seen_leader, expected) in [(false, [false, true]), (true, [false, false])] {
            let at = [(); 2].map(|()| Server::scripted(&[Server::TLS_ALERT]));
            let destination =
                Destination { at: at.to_vec(), settings: Settings::with("", None), timeout: Duration::MAX };
            let mut dialer = TargetDialer {
                destination: &destination,
                addresses: at.clone().into(),
                tls_failures: TlsFailures::default(),
                has_seen_leader,
                max_request_bytes: usize::MAX,
                marker_database: 0,
            };
            assert_eq!(at.map(|address| matches!(dialer.connect(&address), Err(ConnectionError::Fatal(_)))), expected);
        }
    }

    #[test]
    fn only_a_missing_permission_ends_the_import() {
        let replies = [Value::Error("NOPERM no".into()), Value::Error("ERR no".into()), Value::Text("NOPERM".into())];
        assert_eq!(
            replies.map(|reply| matches!(permitted(reply), Err(ConnectionError::Fatal(_)))),
            [true, false, false]
        );
    }
}
