//! A simple RESP client, which returns each reply unchanged.

use std::fmt::{self, Debug};
use std::io::{self, BufRead, BufReader, ErrorKind, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::sync::Arc;
use std::time::Duration;

use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection, StreamOwned};

/// The timeout for a reply.
const TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Clone, PartialEq, Eq)]
pub(crate) enum Value {
    Simple(String),
    Error(String),
    Integer(i64),
    Bulk(Vec<u8>),
    Null,
    /// Any RESP aggregate: an array, a set, a push message, or a map flattened to key, value, key, value.
    List(Vec<Value>),
}

impl Value {
    pub(crate) fn ok() -> Value {
        Value::Simple("OK".to_owned())
    }

    pub(crate) fn bulk(text: &str) -> Value {
        Value::Bulk(text.as_bytes().to_vec())
    }

    /// The text of the value. Panics for null and lists.
    #[track_caller]
    pub(crate) fn text(&self) -> String {
        match self {
            Value::Simple(text) | Value::Error(text) => text.clone(),
            Value::Bulk(bytes) => String::from_utf8_lossy(bytes).into_owned(),
            Value::Integer(number) => number.to_string(),
            Value::Null | Value::List(_) => panic!("expected a text, got {}", shortened(self)),
        }
    }

    #[track_caller]
    pub(crate) fn integer(&self) -> i64 {
        let Value::Integer(number) = self else { panic!("expected an integer, got {}", shortened(self)) };
        *number
    }

    #[track_caller]
    pub(crate) fn into_list(self) -> Vec<Value> {
        let Value::List(items) = self else { panic!("expected a list, got {}", shortened(&self)) };
        items
    }

    #[track_caller]
    pub(crate) fn assert_starts_with(&self, start: &str) {
        assert!(self.text().starts_with(start), "expected the start {start:?}, got {}", shortened(self));
    }

    #[track_caller]
    pub(crate) fn assert_contains(&self, part: &str) {
        assert!(self.text().contains(part), "expected {part:?} in {}", shortened(self));
    }

    #[track_caller]
    pub(crate) fn assert_lacks(&self, part: &str) {
        assert!(!self.text().contains(part), "expected no {part:?} in {}", shortened(self));
    }
}

/// Shows all of the value, because some tests compare this text.
impl Debug for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Value::Simple(text) => write!(f, "Simple({text:?})"),
            Value::Error(text) => write!(f, "Error({text:?})"),
            Value::Integer(number) => write!(f, "Integer({number})"),
            Value::Bulk(bytes) => write!(f, "Bulk(\"{}\")", bytes.escape_ascii()),
            Value::Null => write!(f, "Null"),
            Value::List(items) => write!(f, "List({items:?})"),
        }
    }
}

/// Formats a reply or a request for a failure message. The limit leaves room for the reply to `INFO`.
pub(crate) fn shortened(value: &impl Debug) -> String {
    let text = format!("{value:?}");
    match text.char_indices().nth(8_000) {
        Some((end, _)) => format!("{} and {} more bytes", &text[..end], text.len() - end),
        None => text,
    }
}

/// Like `assert!(matches!(..))`, but a failure shows the value.
macro_rules! assert_matches {
    ($value:expr, $pattern:pat $(if $guard:expr)? $(,)?) => {
        match &$value {
            $pattern $(if $guard)? => {}
            other => panic!("expected {}, got {}", stringify!($pattern $(if $guard)?), $crate::client::shortened(other)),
        }
    };
}
pub(crate) use assert_matches;

/// A plain or encrypted connection.
trait Wire: Read + Write + Send {}

impl<T: Read + Write + Send> Wire for T {}

/// A socket that two threads can use at the same time, one for reading and one for writing.
#[derive(Clone, Debug)]
pub(crate) struct Socket(Arc<TcpStream>);

impl Read for Socket {
    fn read(&mut self, to: &mut [u8]) -> io::Result<usize> {
        (&*self.0).read(to)
    }
}

impl Write for Socket {
    fn write(&mut self, from: &[u8]) -> io::Result<usize> {
        (&*self.0).write(from)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Socket {
    /// Closes the sending side of the connection.
    pub(crate) fn shutdown_write(&self) {
        self.0.shutdown(Shutdown::Write).expect("it is open");
    }
}

impl Drop for Socket {
    /// Ends the connection at once, even if a child that another thread is starting has a copy of the socket. With unread
    /// replies, only closing ends it, so that the server sees a reset.
    fn drop(&mut self) {
        if Arc::strong_count(&self.0) == 1 && rustix::io::ioctl_fionread(&self.0) == Ok(0) {
            // The server may have reset it already.
            let _ = self.0.shutdown(Shutdown::Write);
        }
    }
}

pub(crate) struct Client {
    wire: BufReader<Box<dyn Wire>>,
    socket: Socket,
}

impl Client {
    pub(crate) fn connect(address: SocketAddr) -> io::Result<Client> {
        Client::connect_with(address, None)
    }

    /// Connects to a server, with encryption if `tls` is given.
    pub(crate) fn connect_with(address: SocketAddr, tls: Option<&Arc<ClientConfig>>) -> io::Result<Client> {
        let socket = TcpStream::connect_timeout(&address, TIMEOUT)?;
        socket.set_nodelay(true)?;
        socket.set_read_timeout(Some(TIMEOUT))?;
        socket.set_write_timeout(Some(TIMEOUT))?;
        let socket = Socket(Arc::new(socket));
        let wire: Box<dyn Wire> = match tls {
            None => Box::new(socket.clone()),
            Some(config) => {
                let name = ServerName::from(address.ip());
                let connection = ClientConnection::new(Arc::clone(config), name);
                Box::new(StreamOwned::new(connection.map_err(io::Error::other)?, socket.clone()))
            }
        };
        Ok(Client { wire: BufReader::new(wire), socket })
    }

    pub(crate) fn set_reply_timeout(&self, timeout: Duration) {
        self.socket.0.set_read_timeout(Some(timeout)).expect("a socket");
    }

    /// Sends bytes unchanged.
    pub(crate) fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.wire.get_mut().write_all(bytes)
    }

    /// Sends a request, and returns the reply.
    pub(crate) fn try_submit(&mut self, words: &[&str]) -> io::Result<Value> {
        self.send(&request(words))?;
        self.read()
    }

    /// Sends a request, and returns the reply. Panics if the connection fails.
    #[track_caller]
    pub(crate) fn submit(&mut self, words: &[&str]) -> Value {
        match self.try_submit(words) {
            Ok(reply) => reply,
            Err(error) => panic!("{error}: {}", shortened(&words)),
        }
    }

    /// Like [`submit`](Self::submit), for words that are separated by spaces.
    #[track_caller]
    pub(crate) fn submit_line(&mut self, line: &str) -> Value {
        self.submit(&line.split(' ').collect::<Vec<_>>())
    }

    /// Logs in with a password of the manual's form, such as `APP-PASSWORD`.
    #[track_caller]
    pub(crate) fn logged_in(mut self, user: &str) -> Client {
        assert_eq!(self.submit(&["AUTH", user, &format!("{}-PASSWORD", user.to_uppercase())]), Value::ok());
        self
    }

    /// Reads the next reply.
    pub(crate) fn read(&mut self) -> io::Result<Value> {
        let mut line = String::new();
        if self.wire.read_line(&mut line)? == 0 {
            return Err(ErrorKind::UnexpectedEof.into());
        }
        let invalid = || io::Error::new(ErrorKind::InvalidData, format!("{line:?}"));
        let rest = line.strip_suffix("\r\n").and_then(|line| line.get(1..)).ok_or_else(invalid)?;
        let number = || rest.parse::<i64>().map_err(|_| invalid());
        Ok(match line.as_bytes()[0] {
            b'+' => Value::Simple(rest.to_owned()),
            b'-' => Value::Error(rest.to_owned()),
            b':' => Value::Integer(number()?),
            b'_' => Value::Null,
            b'$' | b'=' => match usize::try_from(number()?) {
                Err(_) => Value::Null,
                Ok(length) => {
                    let mut bytes = vec![0; length + 2];
                    self.wire.read_exact(&mut bytes)?;
                    bytes.truncate(length);
                    Value::Bulk(bytes)
                }
            },
            b'*' | b'~' | b'>' => self.list(number()?)?,
            b'%' => self.list(2 * number()?)?,
            _ => return Err(invalid()),
        })
    }

    fn list(&mut self, length: i64) -> io::Result<Value> {
        match length < 0 {
            true => Ok(Value::Null),
            false => (0..length).map(|_| self.read()).collect::<io::Result<_>>().map(Value::List),
        }
    }

    /// Splits the connection, so that it can be read and written at the same time. This only works without
    /// encryption.
    pub(crate) fn split(self) -> (Client, Socket) {
        let writer = self.socket.clone();
        (self, writer)
    }

    /// Returns the received bytes as a stream, without parsing them.
    pub(crate) fn stream(&mut self) -> &mut impl BufRead {
        &mut self.wire
    }

    /// Blocks until the server closes the connection (`true`), or until data arrives or the read times out (`false`).
    pub(crate) fn is_closed(&mut self) -> bool {
        loop {
            match self.wire.fill_buf() {
                Ok(bytes) => return bytes.is_empty(),
                // A signal, such as SIGCHLD for another test's server, ends a read that has a timeout.
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return error.kind() == ErrorKind::ConnectionReset,
            }
        }
    }
}

/// Encodes a request.
pub(crate) fn request(words: &[&str]) -> Vec<u8> {
    let mut bytes = format!("*{}\r\n", words.len()).into_bytes();
    for word in words {
        bytes.extend_from_slice(format!("${}\r\n{word}\r\n", word.len()).as_bytes());
    }
    bytes
}
