//! A blocking connection to a server, for `--dump`, `--join`, `member`, `status` and `import`. It sets up TLS,
//! authenticates, and classifies error replies, so that each tool can decide whether to retry.

use std::collections::{BTreeSet, VecDeque};
use std::fmt;
use std::io::{self, ErrorKind, Write};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream, ToSocketAddrs};
use std::sync::mpsc::{Receiver, channel};
use std::time::{Duration, Instant};

use leasekv::text::printable;

use super::resp::{Client, Limits, UsesTls, Value, open_socket};
use crate::server::config::settings::{Password, Settings};
use crate::server::process::tls;

/// The maximum size of a reply that is read into memory, in bytes.
const MAX_BYTES: usize = 16 << 10;
/// The maximum size of a reply to `INFO`, which can have a line for each command and each database.
const MAX_INFO_BYTES: usize = 1 << 20;

/// The longest wait in a [`survey`], which queries several servers concurrently. It is short, because the servers are
/// queried only as an extra check, and some may be down.
pub(crate) const SURVEY_TIMEOUT: Duration = Duration::from_secs(1);

/// The maximum number of reasons that [`Reported`] remembers.
const MAX_REPORTED: usize = 256;

/// The reasons for waiting that a tool has already printed. A tool tries the members in turn and gets the same errors
/// repeatedly, so this set is used to print each only once.
#[derive(Debug, Default)]
pub(crate) struct Reported(BTreeSet<String>);

impl Reported {
    /// Adds a reason, and returns whether it is new. When the set is full, no reason counts as new.
    pub(crate) fn add(&mut self, reason: &str) -> bool {
        self.0.len() < MAX_REPORTED && self.0.insert(reason.to_owned())
    }
}

/// The addresses that have failed with [`RequestError::Tls`]. Retrying does not fix such an error, so a tool can give
/// up as soon as every address has failed in this way.
#[derive(Debug, Default)]
pub(crate) struct TlsFailures(BTreeSet<String>);

impl TlsFailures {
    /// Records a failure at `address`, and returns whether every address in `all` has now failed.
    pub(crate) fn add(&mut self, address: &str, all: &VecDeque<String>) -> bool {
        self.0.retain(|it| all.contains(it));
        self.0.insert(address.to_owned());
        all.iter().all(|it| self.0.contains(it))
    }
}

/// Prints a warning to stderr, with control characters escaped.
pub(crate) fn warn(text: &str) {
    let _ = writeln!(io::stderr(), "leasekv-server: warning: {}", printable(text));
}

/// The reason why a request has failed.
#[derive(Debug)]
pub(crate) enum RequestError {
    /// The server cannot be reached, or the connection has broken.
    Connection(String, Breakage),
    /// The server uses TLS and the tool does not, or its certificate is not trusted.
    Tls(String),
    /// The server has replied with this error.
    Reply(String),
}

/// How a connection has failed. Of the failures at a host's addresses, the greatest counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Breakage {
    Other,
    /// A read or a write has timed out.
    Silent,
    /// A reply has arrived, but is too long or not in Redis' protocol.
    Unreadable,
}

/// The meaning of a server's error reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ErrorReply<'a> {
    /// The leader has this address.
    Moved(&'a str),
    /// The request must be repeated, for this reason.
    TryAgain(&'a str),
    /// The server cannot serve now, for example because it has no leader or is still loading its keys.
    NotReady,
    TooManyClients,
    NeedsPassword,
    WrongPassword,
    /// A password was sent, but the server has none.
    NeedsNoPassword,
    /// Redis' protected mode.
    Denied,
    NoPermission,
    OutOfMemory,
    OutOfDiskSpace,
    /// Somebody has removed the server's data files, so it stores no more writes.
    LostFiles,
    WrongType,
    NoGroup,
    NoSuchKey,
    UnknownCommand,
    Syntax,
    /// Any other error with the code `ERR`, without that code.
    Refused(&'a str),
    Other,
}

impl ErrorReply<'_> {
    pub(crate) fn parse(error: &str) -> ErrorReply<'_> {
        match error.split_once(' ').unwrap_or((error, "")) {
            ("MOVED", rest) => {
                rest.split_once(' ').map_or(ErrorReply::Other, |(_slot, leader)| ErrorReply::Moved(leader))
            }
            ("TRYAGAIN", reason) => ErrorReply::TryAgain(reason),
            ("ASK" | "BUSY" | "CLUSTERDOWN" | "LOADING" | "MASTERDOWN", _) => ErrorReply::NotReady,
            ("NOAUTH", _) => ErrorReply::NeedsPassword,
            ("WRONGPASS", _) => ErrorReply::WrongPassword,
            ("DENIED", _) => ErrorReply::Denied,
            ("NOPERM", _) => ErrorReply::NoPermission,
            ("OOM", _) => ErrorReply::OutOfMemory,
            ("MISCONF", reason) if reason.contains("stores nothing more") => ErrorReply::LostFiles,
            ("MISCONF", _) => ErrorReply::OutOfDiskSpace,
            ("WRONGTYPE", _) => ErrorReply::WrongType,
            ("NOGROUP", _) => ErrorReply::NoGroup,
            ("ERR", reason) if reason.starts_with("no such key") => ErrorReply::NoSuchKey,
            ("ERR", reason) if reason.starts_with("max number of clients") => ErrorReply::TooManyClients,
            // The first text is that of Redis 6 and later, and the second that of earlier versions.
            ("ERR", reason) if reason.starts_with("AUTH") || reason.contains("no password is set") => {
                ErrorReply::NeedsNoPassword
            }
            ("ERR", reason) if reason.starts_with("unknown command") => ErrorReply::UnknownCommand,
            ("ERR", "syntax error") => ErrorReply::Syntax,
            ("ERR", reason) => ErrorReply::Refused(reason),
            _ => ErrorReply::Other,
        }
    }
}

impl From<io::Error> for RequestError {
    fn from(error: io::Error) -> RequestError {
        match (tls::error_in(&error), error.kind()) {
            (Some(error @ rustls::Error::InvalidCertificate(_)), _) => RequestError::Tls(tls::describe(error)),
            (Some(error), _) => RequestError::Connection(tls::describe(error), Breakage::Other),
            _ if error.get_ref().is_some_and(|it| it.is::<UsesTls>()) => RequestError::Tls(error.to_string()),
            (_, ErrorKind::WouldBlock) => RequestError::Connection("it does not reply".to_owned(), Breakage::Silent),
            (_, ErrorKind::InvalidData) => RequestError::Connection(error.to_string(), Breakage::Unreadable),
            _ => RequestError::Connection(error.to_string(), Breakage::Other),
        }
    }
}

impl fmt::Display for RequestError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (RequestError::Connection(text, _) | RequestError::Tls(text) | RequestError::Reply(text)) = self;
        f.write_str(text)
    }
}

/// Returns the address for connecting to a server on this machine that listens on `listen`. For a server that listens
/// on all interfaces, this is the loopback address.
pub(crate) fn own_address(mut listen: SocketAddr) -> SocketAddr {
    match listen.ip() {
        ip if !ip.is_unspecified() => {}
        IpAddr::V4(_) => listen.set_ip(Ipv4Addr::LOCALHOST.into()),
        IpAddr::V6(_) => listen.set_ip(Ipv6Addr::LOCALHOST.into()),
    }
    listen
}

/// Resolves an address of the form "host:port".
pub(crate) fn resolve(address: &str) -> Result<Vec<SocketAddr>, String> {
    let (host, port) = address.rsplit_once(':').ok_or("it has no port")?;
    let host = host.trim_matches(['[', ']']);
    let port = port.parse::<u16>().map_err(|error| error.to_string())?;
    let found = (host, port).to_socket_addrs();
    Ok(found.map_err(|error| error.to_string())?.collect())
}

/// Runs `ask` for all addresses concurrently, each on its own thread. The channel is closed when the last thread ends.
fn ask_each<'a, T: Send + 'static>(
    addresses: impl IntoIterator<Item = &'a String>,
    settings: &Settings,
    ask: impl Fn(&str, &Settings) -> Option<T> + Copy + Send + 'static,
) -> io::Result<Receiver<T>> {
    let (sender, answers) = channel();
    for address in addresses {
        let (address, settings, sender) = (address.clone(), settings.clone(), sender.clone());
        std::thread::Builder::new().spawn(move || ask(&address, &settings).map(|answer| sender.send(answer)))?;
    }
    Ok(answers)
}

/// Runs `ask` for all addresses concurrently, and returns the results that arrive within [`SURVEY_TIMEOUT`]. Returns no
/// results if a thread cannot be started.
pub(crate) fn survey<'a, T: Send + 'static>(
    addresses: impl IntoIterator<Item = &'a String>,
    settings: &Settings,
    ask: fn(&str, &Settings) -> Option<T>,
) -> Vec<T> {
    let (began, answers) = (Instant::now(), ask_each(addresses, settings, ask));
    std::iter::from_fn(|| answers.as_ref().ok()?.recv_timeout(SURVEY_TIMEOUT.saturating_sub(began.elapsed())).ok())
        .collect()
}

/// A connection to a server, after authentication.
pub(crate) struct Server {
    pub address: SocketAddr,
    pub client: Client,
    /// A second handle for the socket in `client`, used to change its timeout.
    socket: TcpStream,
}

impl Server {
    /// Looks up an address of the form "host:port", and [connects](Self::connect) to the first of its IP addresses at
    /// which a server replies.
    pub(crate) fn resolve_and_connect(
        name: &str,
        settings: &Settings,
        timeout: Duration,
    ) -> Result<Server, RequestError> {
        let (mut problems, mut is_tls, mut greatest) = (None, false, Breakage::Other);
        for address in resolve(name).map_err(|problem| RequestError::Connection(problem, Breakage::Other))? {
            let problem;
            match Server::connect(address, name, settings, timeout) {
                Err(RequestError::Connection(text, breakage)) => (problem, greatest) = (text, greatest.max(breakage)),
                Err(RequestError::Tls(text)) => (problem, is_tls) = (text, true),
                reached => return reached,
            }
            problems = problems.map(|earlier| format!("{earlier}; at {address}: {problem}")).or(Some(problem));
        }
        let problem = problems.unwrap_or_else(|| "the host name does not resolve".to_owned());
        Err(if is_tls { RequestError::Tls(problem) } else { RequestError::Connection(problem, greatest) })
    }

    /// Connects to `address` and sends the password, if there is one.
    ///
    /// - `name`: the server's advertised "host:port". With TLS, its certificate must be valid for this host, or be the
    ///   one in `--tls-cert`.
    /// - `timeout`: the timeout for connecting, and for each read or write.
    pub(crate) fn connect(
        address: SocketAddr,
        name: &str,
        settings: &Settings,
        timeout: Duration,
    ) -> Result<Server, RequestError> {
        let socket = open_socket(address, timeout)?;
        let handle = socket.try_clone()?;
        let client = match &settings.tls {
            Some(files) => Client::new(tls::connect_blocking(files, socket, name).map_err(io::Error::other)?),
            None => Client::new(socket),
        };
        let mut server = Server { address, client, socket: handle };
        let reply = match &settings.password {
            Some(password @ Password { user: Some(user), .. }) => server.request(&["AUTH", user, password.text()]),
            Some(password) => server.request(&["AUTH", password.text()]),
            None => server.request(&["PING"]),
        };
        match reply {
            // A password was sent, but the server needs none. That is not an error, because the password may come from
            // an environment variable that was set for another server.
            Err(RequestError::Reply(problem)) if ErrorReply::parse(&problem) == ErrorReply::NeedsNoPassword => {
                Ok(server)
            }
            Err(RequestError::Reply(problem)) => Err(RequestError::Reply(match &settings.password_error {
                Some(reason) => format!("{problem} {reason}"),
                None => problem,
            })),
            Err(RequestError::Connection(problem, breakage)) if settings.tls.is_none() => {
                Err(RequestError::Connection(format!("{problem}. If it uses TLS, --tls-ca FILE is needed"), breakage))
            }
            Err(RequestError::Tls(problem)) if settings.tls.is_none() => {
                Err(RequestError::Tls(format!("{problem}, so --tls-ca FILE is needed")))
            }
            reply => reply.map(|_| server),
        }
    }

    /// Changes the timeout for each read.
    pub(crate) fn set_timeout(&self, timeout: Duration) -> io::Result<()> {
        self.socket.set_read_timeout(Some(timeout))
    }

    /// Sends a request, and returns its reply, which must be a single line or a short bulk string.
    ///
    /// # Errors
    ///
    /// The error in the reply, or the error of the connection.
    pub(crate) fn request(&mut self, words: &[&str]) -> Result<String, RequestError> {
        self.request_up_to(words, MAX_BYTES)
    }

    /// Like [`request`](Self::request), for a bulk string of up to `max_bytes`.
    pub(crate) fn request_up_to(&mut self, words: &[&str], max_bytes: usize) -> Result<String, RequestError> {
        self.client.send(&Vec::from_iter(words.iter().map(|word| word.as_bytes())))?;
        match self.client.reply(&Limits::text(max_bytes))? {
            Value::Error(problem) => Err(RequestError::Reply(problem)),
            Value::Integer(number) => Ok(number.to_string()),
            reply => Ok(String::from_utf8_lossy(reply.bytes()).into_owned()),
        }
    }

    pub(crate) fn info(&mut self, sections: &[&str]) -> Result<String, RequestError> {
        self.request_up_to(&[&["INFO"], sections].concat(), MAX_INFO_BYTES)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::TcpListener;

    #[test]
    fn each_error_reply_has_its_meaning() {
        use ErrorReply::*;
        for (error, expected) in [
            ("MOVED 0 a:1", Moved("a:1")),
            ("MOVED 0", Other),
            ("TRYAGAIN it waits", TryAgain("it waits")),
            ("ASK 0 a:1", NotReady),
            ("BUSY Redis is busy running a script", NotReady),
            ("CLUSTERDOWN", NotReady),
            ("LOADING Redis is loading the dataset in memory", NotReady),
            ("MASTERDOWN Link with MASTER is down", NotReady),
            ("NOAUTH Authentication required.", NeedsPassword),
            ("WRONGPASS invalid username-password pair", WrongPassword),
            ("DENIED Redis is running in protected mode", Denied),
            ("NOPERM No permissions to access a key", NoPermission),
            ("OOM command not allowed", OutOfMemory),
            ("MISCONF this member stores nothing more", LostFiles),
            ("MISCONF Errors writing to the AOF file", OutOfDiskSpace),
            ("WRONGTYPE Operation against a key", WrongType),
            ("NOGROUP No such key", NoGroup),
            ("ERR no such key", NoSuchKey),
            ("ERR max number of clients reached", TooManyClients),
            ("ERR AUTH <password> called without any password configured", NeedsNoPassword),
            ("ERR Client sent AUTH, but no password is set", NeedsNoPassword),
            ("ERR unknown command 'a'", UnknownCommand),
            ("ERR syntax error", Syntax),
            ("ERR something else", Refused("something else")),
            ("BUSYKEY Target key name already exists.", Other),
        ] {
            assert_eq!(ErrorReply::parse(error), expected, "{error}");
        }
    }

    #[test]
    fn only_a_missing_or_untrusted_tls_is_a_matter_of_options() {
        let invalid = rustls::Error::InvalidCertificate(rustls::CertificateError::UnknownIssuer);
        for (error, is_tls) in [
            (io::Error::other(invalid), true),
            (io::Error::other(UsesTls), true),
            (io::Error::other(rustls::Error::DecryptError), false),
            (ErrorKind::InvalidData.into(), false),
            (ErrorKind::ConnectionRefused.into(), false),
        ] {
            let error = RequestError::from(error);
            assert_eq!(matches!(error, RequestError::Tls(_)), is_tls, "{error:?}");
        }
        assert_eq!(RequestError::from(io::Error::from(ErrorKind::WouldBlock)).to_string(), "it does not reply");
    }

    #[test]
    fn tls_has_failed_only_once_it_has_at_all_present_addresses() {
        let mut failures = TlsFailures::default();
        let mut add = |address, all: &str| failures.add(address, &all.split(',').map(str::to_owned).collect());
        assert_eq!([add("a", "a,b"), add("a", "a,b"), add("b", "a,b")], [false, false, true]);
        assert_eq!([add("b", "b,c"), add("c", "a,b,c")], [false, false], "a was forgotten");
    }

    #[test]
    fn each_reason_is_reported_once_up_to_a_limit() {
        let mut reported = Reported::default();
        assert_eq!([reported.add("0"), reported.add("0")], [true, false]);
        assert_eq!((1..300).filter(|number| reported.add(&number.to_string())).count(), 255);
    }

    #[test]
    fn a_wildcard_is_reached_at_the_loopback_address_of_its_family() {
        for (listen, expected) in [("0.0.0.0:1", "127.0.0.1:1"), ("[::]:1", "[::1]:1"), ("192.0.2.1:1", "192.0.2.1:1")]
        {
            let address = own_address(listen.parse().expect(listen));
            assert_eq!(resolve(expected), Ok(vec![address]));
        }
    }

    impl Server {
        /// What a server with TLS replies to plain text.
        pub(crate) const TLS_ALERT: &str = "\x15\x03\x03\r\n";

        /// Starts a server that sends each of `replies` on a connection of its own, and returns its address.
        pub(crate) fn scripted(replies: &'static [&str]) -> String {
            let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a port");
            let address = listener.local_addr().expect("it is bound").to_string();
            std::thread::spawn(move || {
                for (reply, mut socket) in replies.iter().zip(listener.incoming().flatten()) {
                    let _ = socket.write_all(reply.as_bytes()).and_then(|()| io::copy(&mut socket, &mut io::sink()));
                }
            });
            address
        }
    }

    #[test]
    fn a_needless_password_is_no_error_and_a_missing_tls_is_named() {
        let address = Server::scripted(&["-ERR AUTH needs a password\r\n:7\r\n", "-WRONGPASS\r\n", Server::TLS_ALERT]);
        let connect =
            || Server::resolve_and_connect(&address, &Settings::with("", Some("secret")), Duration::from_secs(60));
        let replies = [(); 3].map(|()| format!("{:?}", connect().and_then(|mut server| server.request(&["DBSIZE"]))));
        let tls = r#"Err(Tls("it uses TLS, so --tls-ca FILE is needed"))"#;
        assert_eq!(replies, [r#"Ok("7")"#, r#"Err(Reply("WRONGPASS"))"#, tls]);
    }
}
