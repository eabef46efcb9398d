//! Reads the status of a server with the command `INFO`.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::time::Duration;

use crate::server::outbound::resp::{Client, Limits, Value, info_lines, open_socket};

/// The longest wait for a connection, and for each read of the reply.
const TIMEOUT: Duration = Duration::from_millis(500);
const LIMITS: Limits = Limits::text(1 << 20);

/// The fields of a reply to `INFO`, by their names.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ServerInfo(BTreeMap<String, String>);

impl ServerInfo {
    /// Sends `INFO` to the server at this address, and reads the reply.
    ///
    /// # Errors
    ///
    /// If the server cannot be reached, or does not answer in time.
    pub(crate) fn fetch(address: SocketAddr) -> io::Result<ServerInfo> {
        let mut client = Client::new(open_socket(address, TIMEOUT)?);
        client.send(&[b"INFO"])?;
        match client.reply(&LIMITS)? {
            Value::Text(text) => Ok(ServerInfo::parse(&text)),
            other => Err(io::Error::new(ErrorKind::InvalidData, other.problem())),
        }
    }

    fn parse(text: &[u8]) -> ServerInfo {
        ServerInfo(info_lines(text).map(|(name, value)| (name.to_owned(), value.to_owned())).collect())
    }

    /// The value of a field; `-` if there is no such field.
    pub(crate) fn text(&self, name: &str) -> &str {
        self.0.get(name).map_or("-", String::as_str)
    }

    /// The value of a numeric field; 0 if there is no such field, or its value is not a number.
    pub(crate) fn number(&self, name: &str) -> u64 {
        self.text(name).parse().unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_names_and_values() {
        let seen = ServerInfo::parse(b"# Replication\r\nrole:master\r\nterm:7\r\n");
        assert_eq!((seen.text("role"), seen.number("term")), ("master", 7));
        assert_eq!((seen.text("none"), seen.number("role")), ("-", 0));
    }
}
