//! An import's connection to one server, either the Redis that is copied or a member of the target cluster. It sends
//! pipelines of requests, and reads replies of any size in bounded memory.
//!
//! The two servers' clocks may differ. So the import keeps expiry times on its own clock, [`now_ms`], and each
//! connection measures its server's offset from that clock. Failures are classified as a [`ConnectionError`], from
//! which [`link`](super::link) decides whether to reconnect.

use std::io::{self, ErrorKind};
use std::sync::LazyLock;
use std::time::{Instant, SystemTime, UNIX_EPOCH};

use super::error::Error;
use super::report::MAX_SHOWN_BYTES;
use crate::redis::keyspace::MAX_VALUE_BYTES;
use crate::redis::parse::request;
use crate::server::outbound::remote::{ErrorReply, RequestError};
pub(super) use crate::server::outbound::resp::Value;
use crate::server::outbound::resp::{Client, Limits};
use crate::server::process::tls;

const LIMITS: Limits = Limits {
    line_bytes: 64 << 10,
    text_bytes: MAX_VALUE_BYTES,
    kept_bytes: Some(MAX_SHOWN_BYTES + 1),
    // This is enough for a hash field whose name and value both have the maximum length.
    reply_bytes: 3 * MAX_VALUE_BYTES,
    depth: 8,
};

/// Returns the time on the import's own clock, in milliseconds. It starts at the Unix time, and never jumps.
pub(super) fn now_ms() -> i64 {
    static START: LazyLock<(Instant, SystemTime)> = LazyLock::new(|| (Instant::now(), SystemTime::now()));
    (START.1.duration_since(UNIX_EPOCH).unwrap_or_default() + START.0.elapsed()).as_millis() as i64
}

/// The reason why a server cannot be used now.
#[derive(Debug)]
pub(super) enum ConnectionError {
    /// A transient error: a new connection may succeed. The text is only for messages; decisions use the [`Cause`].
    Transient(Cause, String),
    /// The server has redirected us to this address.
    Moved(String),
    /// A fatal error, which ends the import.
    Fatal(Error),
}

impl ConnectionError {
    /// Classifies an error reply that concerns the whole server. Returns `None` if the error concerns only its request.
    pub(super) fn of(error: &str) -> Option<ConnectionError> {
        let cause = match ErrorReply::parse(error) {
            ErrorReply::Moved(address) => return Some(ConnectionError::Moved(address.to_owned())),
            ErrorReply::NeedsPassword => Cause::NeedsPassword,
            ErrorReply::NotReady | ErrorReply::TooManyClients | ErrorReply::TryAgain(_) => Cause::NotReady,
            _ => return None,
        };
        Some(ConnectionError::Transient(cause, error.to_owned()))
    }
}

impl From<io::Error> for ConnectionError {
    fn from(error: io::Error) -> ConnectionError {
        let cause = Cause::of(&error);
        let reason = match error.kind() {
            ErrorKind::UnexpectedEof => "it has closed the connection".to_owned(),
            _ => RequestError::from(error).to_string(),
        };
        ConnectionError::Transient(cause, reason)
    }
}

/// The cause of a transient error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cause {
    UnknownHost,
    /// Nothing listens at the address.
    Refused,
    /// The server's certificate is not trusted.
    Certificate,
    /// The server's certificate has X.509 version 1, so its signatures cannot be checked.
    OldCertificate,
    /// The connection has failed in any other way.
    Connection,
    NeedsPassword,
    /// The server replies, but cannot do what is asked now.
    NotReady,
}

impl Cause {
    pub(super) fn of(error: &io::Error) -> Cause {
        match (error.kind(), tls::error_in(error)) {
            (ErrorKind::ConnectionRefused, _) => Cause::Refused,
            (_, Some(error)) if tls::is_version_1(error) => Cause::OldCertificate,
            (_, Some(rustls::Error::InvalidCertificate(_))) => Cause::Certificate,
            _ => Cause::Connection,
        }
    }

    /// Whether the error is a reply from the server, which means that the connection itself worked.
    pub(super) fn is_reply(self) -> bool {
        matches!(self, Cause::NeedsPassword | Cause::NotReady)
    }
}

/// A pipeline of requests, encoded as RESP.
#[derive(Debug, Default)]
pub(super) struct Requests {
    bytes: Vec<u8>,
    /// The offset in `bytes` at which each request begins.
    starts: Vec<usize>,
}

impl Requests {
    pub(super) fn push(&mut self, words: &[&[u8]]) {
        self.starts.push(self.bytes.len());
        request(words, &mut self.bytes).expect("memory takes anything");
    }

    pub(super) fn len(&self) -> usize {
        self.starts.len()
    }

    /// The encoded requests, starting at the index `first`.
    pub(super) fn from(&self, first: usize) -> &[u8] {
        &self.bytes[self.starts.get(first).copied().unwrap_or(self.bytes.len())..]
    }

    pub(super) fn get(&self, index: usize) -> &[u8] {
        let rest = self.from(index);
        &rest[..rest.len() - self.from(index + 1).len()]
    }
}

pub(super) struct Connection {
    client: Client,
    /// The selected database.
    pub database: usize,
    /// How far the server's clock is ahead of [`now_ms`]; `None` if the server refuses `TIME`.
    pub clock_offset_ms: Option<i64>,
}

impl Connection {
    pub(super) fn new(client: Client) -> Connection {
        Connection { client, database: 0, clock_offset_ms: None }
    }

    pub(super) fn send(&mut self, bytes: &[u8]) -> Result<(), ConnectionError> {
        Ok(self.client.send_encoded(bytes)?)
    }

    /// Sends one request, and reads its reply.
    pub(super) fn call(&mut self, words: &[&[u8]]) -> Result<Value, ConnectionError> {
        self.client.send(words)?;
        self.reply()
    }

    /// Reads the next reply. An error reply is returned as a [`Value`], unless [`ConnectionError::of`] recognizes it.
    pub(super) fn reply(&mut self) -> Result<Value, ConnectionError> {
        match self.client.reply(&LIMITS)? {
            Value::Error(error) => ConnectionError::of(&error).map_or(Ok(Value::Error(error)), Err),
            value => Ok(value),
        }
    }

    /// The approximate size of the last reply in memory.
    pub(super) fn reply_bytes(&self) -> usize {
        self.client.reply_bytes_so_far
    }

    /// Selects a database. Returns `None` on success, or the server's error if it refuses.
    pub(super) fn select(&mut self, database: usize) -> Result<Option<String>, ConnectionError> {
        if self.database != database
            && let Value::Error(error) = self.call(&[b"SELECT", database.to_string().as_bytes()])?
        {
            return Ok(Some(error));
        }
        self.database = database;
        Ok(None)
    }

    /// Measures [`clock_offset_ms`](Self::clock_offset_ms). It sends `TIME` three times, takes the sample with the
    /// shortest round trip, and assumes that the server read its clock halfway through. If the server's time lies
    /// between our send and receive times, the offset is taken as 0, so that expiry times are copied exactly between
    /// synchronized clocks.
    pub(super) fn compare_clocks(&mut self) -> Result<(), ConnectionError> {
        let mut samples = Vec::new();
        for _ in 0..3 {
            let (before, time, after) = (now_ms(), self.call(&[b"TIME"])?, now_ms());
            let [Value::Text(_), Value::Text(_)] = time.items() else { return Ok(()) };
            let [seconds, micros] = [0, 1].map(|at| time.items()[at].integer().unwrap_or(0).clamp(0, 1 << 40));
            let ms = seconds * 1_000 + micros / 1_000;
            let is_same = (before - 1..=after + 1).contains(&ms);
            samples.push((after - before, if is_same { 0 } else { ms - before.midpoint(after) }));
        }
        self.clock_offset_ms = samples.into_iter().min().map(|(_, offset)| offset);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    const REPLY: &[u8] = b"*5\r\n+OK\r\n:-7\r\n$-1\r\n$4\r\n\r\n\0*\r\n*1\r\n-ERR no\r\n";

    fn receiving(bytes: &[u8]) -> Connection {
        Connection::new(Client::new(io::Cursor::new(bytes.to_vec())))
    }

    #[test]
    fn a_cut_reply_is_trouble_and_a_changed_one_never_panics() {
        let (text, error) = (|bytes: &[u8]| Value::Text(bytes.to_vec()), Value::Error("ERR no".to_owned()));
        let items = vec![text(b"OK"), Value::Integer(-7), Value::Null, text(b"\r\n\0*"), Value::List(vec![error])];
        assert_eq!(receiving(REPLY).reply().expect("it is whole"), Value::List(items));
        for end in 0..REPLY.len() {
            assert!(receiving(&REPLY[..end]).reply().is_err(), "{end}");
        }
        let mut random = StdRng::seed_from_u64(1);
        for _ in 0..2_000 {
            let mut changed = REPLY.to_vec();
            let digit = vec![b"9*$-\r\n"[random.random_range(0..6)]; random.random_range(1..20)];
            let at = random.random_range(0..REPLY.len());
            changed.splice(at..at, digit);
            let _ = receiving(&changed).reply();
        }
        assert!(receiving(&b"*1\r\n".repeat(100_000)).reply().is_err());
    }

    #[test]
    fn the_cause_of_trouble_does_not_depend_on_its_text() {
        let cause = |error: io::Error| Cause::of(&error);
        assert_eq!(cause(io::Error::new(ErrorKind::ConnectionRefused, "no")), Cause::Refused);
        assert_eq!(cause(io::Error::other("refused: invalid peer certificate")), Cause::Connection);
        let untrusted = rustls::Error::InvalidCertificate(rustls::CertificateError::UnknownIssuer);
        assert_eq!(cause(io::Error::new(ErrorKind::InvalidData, untrusted)), Cause::Certificate);
        assert!(matches!(
            receiving(b"-LOADING refused\r\n").reply(),
            Err(ConnectionError::Transient(Cause::NotReady, _))
        ));
    }

    #[test]
    fn what_is_too_long_is_skipped() {
        let text = |length: usize| [format!("${length}\r\n").as_bytes(), &vec![b'x'; length], b"\r\n"].concat();
        let replies = [text(MAX_VALUE_BYTES + 1), b"*4\r\n".to_vec(), text(MAX_VALUE_BYTES).repeat(4), text(1)];
        let mut connection = receiving(&replies.concat());
        assert!(matches!(connection.reply(), Ok(Value::LongText(_))));
        assert!(matches!(connection.reply(), Ok(Value::LongReply)));
        assert_eq!(connection.reply().expect("it is whole").bytes(), b"x");
    }

    #[test]
    fn only_an_error_about_the_server_is_trouble() {
        for error in ["LOADING", "TRYAGAIN later", "ERR max number of clients reached"] {
            assert!(
                matches!(ConnectionError::of(error), Some(ConnectionError::Transient(Cause::NotReady, _))),
                "{error}"
            );
        }
        assert!(matches!(ConnectionError::of("NOAUTH"), Some(ConnectionError::Transient(Cause::NeedsPassword, _))));
        assert!(
            matches!(ConnectionError::of("MOVED 0 a:1"), Some(ConnectionError::Moved(address)) if address == "a:1")
        );
        assert!(["NOPERM", "OOM", "WRONGTYPE", "ERR no"].iter().all(|error| ConnectionError::of(error).is_none()));
    }
}
