//! Reads the status of a server with the command `INFO`.

use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

/// The longest wait for a connection, and for each read of the reply.
const TIMEOUT: Duration = Duration::from_millis(500);

/// The fields of a reply to `INFO`, by their names.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ServerInfo(BTreeMap<String, String>);

impl ServerInfo {
    /// Sends `INFO` to the server at this address, and reads the reply.
    ///
    /// # Errors
    ///
    /// If the server cannot be reached, or does not answer in time.
    pub fn fetch(address: SocketAddr) -> io::Result<ServerInfo> {
        let mut stream = TcpStream::connect_timeout(&address, TIMEOUT)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        stream.write_all(b"INFO\r\n")?;
        let mut reader = BufReader::new(stream);
        let mut head = String::new();
        reader.read_line(&mut head)?;
        let length = head.strip_prefix('$').and_then(|length| length.trim().parse().ok());
        let length: u64 = length.ok_or_else(|| io::Error::new(ErrorKind::InvalidData, head))?;
        let mut text = String::new();
        reader.take(length).read_to_string(&mut text)?;
        Ok(ServerInfo::parse(&text))
    }

    fn parse(text: &str) -> ServerInfo {
        let pairs = text.lines().filter_map(|line| line.split_once(':'));
        ServerInfo(pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect())
    }

    /// The value of a field; `-` if there is no such field.
    pub fn text(&self, name: &str) -> &str {
        self.0.get(name).map_or("-", String::as_str)
    }

    /// The value of a numeric field; 0 if there is no such field, or its value is not a number.
    pub fn number(&self, name: &str) -> u64 {
        self.text(name).parse().unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_names_and_values() {
        let seen = ServerInfo::parse("# Replication\r\nrole:master\r\nterm:7\r\n");
        assert_eq!((seen.text("role"), seen.number("term")), ("master", 7));
        assert_eq!((seen.text("none"), seen.number("role")), ("-", 0));
    }
}
