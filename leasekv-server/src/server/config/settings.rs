//! The settings of a server. They are read from the options, and checked before any file or port is opened.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::options::GivenOptions;
use super::password;
use crate::redis::RequestLimits;
use leasekv::consensus::Index;
use leasekv::consensus::configuration::MAX_ADDRESS_BYTES;
use leasekv::consensus::members::MAX_MEMBERS;
use leasekv::id::Id;
use leasekv::text;

pub use super::password::Password;

/// The environment variable that may contain the password.
pub const PASSWORD_VARIABLE: &str = "LEASEKV_PASSWORD";

/// The same for the standalone port.
pub const STANDALONE_PASSWORD_VARIABLE: &str = "LEASEKV_STANDALONE_PASSWORD";

/// The error message when a cluster member has TLS enabled but no CA file.
pub const NEEDS_AUTHORITIES: &str = "--tls-ca FILE is needed: members check each other's certificates";

#[derive(Clone, Debug)]
pub struct Settings {
    /// The ID of this member, if the options contain one.
    pub id: Option<Id>,
    /// The address on which the server listens for clients and other members.
    pub listen: SocketAddr,
    /// The address at which this member looks like an ordinary Redis server.
    pub listen_standalone: Option<SocketAddr>,
    /// The one or two passwords for that address. Empty if `password` applies there.
    pub standalone_passwords: Vec<Password>,
    /// The file from which those passwords were read.
    pub standalone_password_file: Option<PathBuf>,
    /// The initial members of a new cluster, each with its "host:port". This server is a member even if not listed.
    pub peers: BTreeMap<Id, String>,
    /// The addresses of an existing cluster to join. Used only if the data directory is empty.
    pub join: Vec<String>,
    /// The addresses in `--members`, sorted. If there are any, `advertise` is one of them.
    pub members: Vec<String>,
    /// Whether this member is meant to stay without a vote.
    pub is_learner: bool,
    /// The address at which clients and other members reach this member, if the options contain one.
    pub advertise: Option<String>,
    pub data: PathBuf,
    /// The cluster's ID, if the options contain one.
    pub cluster: Option<u128>,
    /// The password for clients and other members.
    pub password: Option<Password>,
    /// The reason why the password could not be read. The command-line tools carry on without a password, and
    /// show this reason only if the server rejects them.
    pub password_error: Option<String>,
    /// The files for TLS. `None` if connections are not encrypted.
    pub tls: Option<TlsFiles>,
    /// The address for HTTP requests to `/metrics`, `/live` and `/ready`.
    pub http: Option<SocketAddr>,
    pub max_clients: usize,
    /// The maximum length of a request in bytes.
    pub max_request_bytes: usize,
    /// The longest that one script, transaction or costly command may run.
    pub max_request_time: Duration,
    /// The most bytes that one script or transaction may write to the log.
    pub max_outcome_bytes: usize,
    /// The memory limit for all clients' buffers together, in bytes. It applies separately to requests and to replies.
    pub max_buffer_bytes: usize,
    /// Whether `--max-buffers` is not given.
    pub has_default_buffers: bool,
    /// The memory limit for the keyspace, in bytes. `None` if there is no limit.
    pub max_memory: Option<usize>,
    /// The disk space in bytes that must stay free in addition to the space for the next snapshot. `None` chooses the
    /// default.
    pub disk_reserve: Option<u64>,
    pub ends_with_parent: bool,
    /// Whether to keep the cluster's present data format, so that a rollback to the previous release stays possible.
    pub holds_version: bool,
    /// The log entries that `--dump` and `member recover` skip. A server ignores this.
    pub skipped_entries: BTreeSet<Index>,
    /// Whether `member recover` goes on although a former member answers. A server ignores this.
    pub is_forced: bool,
}

/// The task that the program was started for. It determines which settings are required.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// Run a server.
    Serve,
    /// Run `--dump` or `member recover`. An unreadable password file is not an error here: these commands must work on
    /// a stopped server, whose file may be gone. (With `LoadCredential=`, systemd removes it when the service stops.)
    Dump,
    /// Act as a client of a running server. No data directory is needed.
    Client,
}

/// The PEM files with certificates and keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsFiles {
    /// The server's own certificate, followed by those of its issuers.
    pub certificates: PathBuf,
    pub key: PathBuf,
    /// The certificates of the authorities that sign the members' certificates. Optional for a server without peers.
    pub authorities: Option<PathBuf>,
}

/// The largest allowed value of `--max-request`. It is low enough that a log entry, which may hold several requests,
/// fits into one message between members.
const MAX_REQUEST_BYTES_LIMIT: usize = 32 << 20;

impl Settings {
    /// Lowers the default of `--max-buffers` for a server with `--max-memory` whose process may use `process_bytes`.
    pub fn fit_buffers_into(&mut self, process_bytes: usize) {
        if self.has_default_buffers && self.max_memory.is_some() {
            let least = (2 * self.max_request_bytes).max(32 << 20);
            self.max_buffer_bytes = self.max_buffer_bytes.min((process_bytes / 6).max(least));
        }
    }

    /// The most bytes of unread replies for one client. Only replies that are far longer than their estimates get here,
    /// because the server reads no requests beyond `--max-buffers`.
    pub fn max_unread_bytes(&self) -> usize {
        self.max_buffer_bytes.saturating_mul(2).saturating_add(32 << 20)
    }

    /// Reads the settings from the options. `variable` returns the value of an environment variable.
    ///
    /// # Errors
    ///
    /// An error message with the option, its value and the expected values.
    pub fn read(
        mut given: GivenOptions,
        variable: impl Fn(&str) -> Option<OsString>,
        purpose: Purpose,
    ) -> Result<Settings, String> {
        let file = "the path of a file";
        let path = |value: &str| (!value.is_empty()).then(|| PathBuf::from(value));
        let id = given.take("id", "one to four hexadecimal digits, not ffff", read_id)?;
        let socket = "IP:PORT, such as 127.0.0.1:7001";
        let listen = given.take("listen", socket, |value| value.parse().ok())?;
        let listen = listen.unwrap_or(SocketAddr::from((Ipv4Addr::LOCALHOST, 6379)));
        let listen_standalone: Option<SocketAddr> =
            given.take("listen-standalone", socket, |value| value.parse().ok())?;
        let peers = "ID=HOST:PORT,..., such as 2=127.0.0.1:7002,3=127.0.0.1:7003, each ID once";
        let peers = given.take("peers", peers, read_peers)?.unwrap_or_default();
        let join = given.take("join", ADDRESSES, read_addresses)?.unwrap_or_default();
        let members = given.take("members", ADDRESSES, read_addresses)?;
        let mut advertise = given.take("advertise", "HOST:PORT, such as 10.0.0.1:7001", |value| {
            read_address(value).filter(|it| !it.parse().is_ok_and(|it: SocketAddr| it.ip().is_unspecified()))
        })?;
        let data = given.take("data", "the path of a directory", path)?;
        let data = data.or((purpose == Purpose::Client).then(PathBuf::new));
        let data = data.ok_or("--data DIR is needed: it names the directory for all data; see --help")?;
        let password = given.take("password-file", file, path)?;
        let mut password = Password::read(password.as_deref(), variable(PASSWORD_VARIABLE));
        let second = given.take("second-password-file", file, path)?;
        if purpose == Purpose::Serve {
            password = Password::with_second(password?, second.as_deref(), &variable);
        }
        let (password, password_error) = match (password, purpose) {
            (Err(problem), Purpose::Dump | Purpose::Client) => (None, Some(problem)),
            (password, _) => (password?, None),
        };
        let standalone_password_file = given.take("standalone-password-file", file, path)?;
        let standalone_passwords = match purpose == Purpose::Serve && listen_standalone.is_some() {
            true => {
                read_standalone_passwords(standalone_password_file.as_deref(), variable(STANDALONE_PASSWORD_VARIABLE))?
            }
            false => Vec::new(),
        };
        let is_insecure = given.take("insecure", "yes or no", read_flag)?.unwrap_or(false);
        let certificates = given.take("tls-cert", file, path)?;
        let key = given.take("tls-key", file, path)?;
        let authorities = given.take("tls-ca", file, path)?;
        let http = given.take("http", socket, |value| value.parse().ok())?;
        let cluster = "up to 32 hexadecimal digits";
        let cluster = given.take("cluster", cluster, |value| u128::from_str_radix(value, 16).ok())?;
        let number = |range: std::ops::RangeInclusive<usize>| {
            move |value: &str| value.parse().ok().filter(|number| range.contains(number))
        };
        let bytes = |range: std::ops::RangeInclusive<usize>| {
            move |value: &str| read_bytes(value).filter(|number| range.contains(number))
        };
        let max_clients = given.take("max-clients", "a number from 1 to 1000000", number(1..=1_000_000))?;
        let most = format!("a size from 1024 to {MAX_REQUEST_BYTES_LIMIT} bytes");
        let max_request = given.take("max-request", &most, bytes(1_024..=MAX_REQUEST_BYTES_LIMIT))?;
        let max_request = max_request.unwrap_or(16 << 20);
        let seconds = "seconds above 0 and at most 1000000, such as 20 or 0.5";
        let max_request_time = given.take("max-request-time", seconds, read_seconds)?;
        let max_buffers = "a size of at least 1048576 bytes";
        let max_buffers = given.take("max-buffers", max_buffers, bytes(1 << 20..=usize::MAX))?;
        let size = "a number of bytes, such as 512mb or 2gb";
        let max_memory = given.take("max-memory", size, read_bytes)?;
        let max_memory = max_memory.filter(|bytes| *bytes > 0);
        let max_outcome = given.take("max-outcome", size, read_bytes)?;
        let disk_reserve = given.take("disk-reserve", size, read_bytes)?;
        let ends_with_parent = given.take("end-with-parent", "yes or no", read_flag)?;
        let is_learner = given.take("learner", "yes or no", read_flag)?;
        let holds_version = given.take("hold-version", "yes or no", read_flag)?;

        let mut members = members.unwrap_or_default();
        if !members.is_empty() && purpose == Purpose::Serve {
            let conflicts = [
                (id.is_some(), "--id: the ID is chosen at the first start, and kept in the directory"),
                (!peers.is_empty(), "--peers: it names the members of a new cluster itself"),
                (!join.is_empty(), "--join: it joins an existing cluster itself"),
                (is_learner == Some(true), "--learner: every listed member gets a vote. Start a learner with --join"),
            ];
            if let Some((_, conflict)) = conflicts.iter().find(|(is_given, _)| *is_given) {
                return Err(format!("--members cannot be used with {conflict}"));
            }
            check_members(&members, advertise.get_or_insert_with(|| listen.to_string()))?;
        }
        members.sort_unstable();
        let has_others = !join.is_empty() || members.len() > 1;
        let own = id.unwrap_or(Id(1));
        let others = peers.keys().filter(|peer| **peer != own).count();
        if others >= MAX_MEMBERS {
            return Err(format!("--peers makes a cluster of {} members, but the limit is {MAX_MEMBERS}", others + 1));
        }
        let is_vague = listen.ip().is_unspecified() || listen.port() == 0;
        if is_vague && advertise.is_none() && purpose == Purpose::Serve {
            let problem = format!("--listen {listen}: the other members cannot connect to this address");
            if !join.is_empty() {
                return Err(format!("{problem}; give this member's address with --advertise HOST:PORT"));
            }
            if others > 0 && !peers.contains_key(&own) {
                return Err(format!("{problem}; add this member's address to --peers: {own}=HOST:PORT"));
            }
        }
        let tls = match (purpose, &certificates, authorities) {
            // A client needs no certificate or key of its own, only the CA file to verify the server.
            (Purpose::Client, None, Some(file)) => {
                Some(TlsFiles { certificates: file.clone(), key: PathBuf::new(), authorities: Some(file) })
            }
            (_, _, authorities) => tls_files(certificates, key, authorities, others > 0 || has_others)?,
        };
        if password.is_none() && !is_insecure && purpose == Purpose::Serve {
            refuse_exposure(listen, &peers, &members)?;
            if let Some(address) = listen_standalone.filter(|it| !it.ip().is_loopback())
                && standalone_passwords.is_empty()
            {
                return Err(format!(
                    "--listen-standalone {address}: this address is not local; set a password with \
                     --standalone-password-file FILE or --password-file FILE, or use --insecure"
                ));
            }
        }
        if standalone_password_file.is_some() && listen_standalone.is_none() && purpose == Purpose::Serve {
            return Err("--standalone-password-file has no effect without --listen-standalone IP:PORT".to_owned());
        }
        let overlaps = |other: &SocketAddr| {
            let has_same_ip = other.ip() == listen.ip() || other.ip().is_unspecified() || listen.ip().is_unspecified();
            has_same_ip && other.is_ipv4() == listen.is_ipv4() && other.port() == listen.port() && other.port() != 0
        };
        if let Some(address) = listen_standalone.filter(|it| overlaps(it) && purpose == Purpose::Serve) {
            return Err(format!(
                "--listen-standalone {address}: --listen uses this port, as {listen}; give --listen another one, such as \
                 127.0.0.1:7001"
            ));
        }
        Ok(Settings {
            id,
            listen,
            listen_standalone,
            standalone_passwords,
            standalone_password_file,
            peers,
            join,
            members,
            is_learner: is_learner.unwrap_or(false),
            advertise,
            data,
            cluster,
            password,
            password_error,
            tls,
            http,
            max_clients: max_clients.unwrap_or(10_000),
            max_request_bytes: max_request,
            max_request_time: max_request_time.unwrap_or(RequestLimits::default().time),
            max_outcome_bytes: max_outcome.unwrap_or(RequestLimits::default().outcome_bytes),
            max_buffer_bytes: max_buffers.unwrap_or(256 << 20),
            has_default_buffers: max_buffers.is_none(),
            max_memory,
            disk_reserve: disk_reserve.map(|bytes| bytes as u64),
            ends_with_parent: ends_with_parent.unwrap_or(false),
            holds_version: holds_version.unwrap_or(false),
            skipped_entries: BTreeSet::new(),
            is_forced: false,
        })
    }

    /// What is probably a mistake in the passwords, such as a space at the end of a line.
    pub fn password_warnings(&self) -> impl Iterator<Item = &str> {
        self.password.iter().chain(&self.standalone_passwords).flat_map(Password::warnings)
    }

    /// The passwords of which a client must send one. Empty if it needs none.
    pub fn client_passwords(&self, is_standalone: bool) -> &[Password] {
        match is_standalone && !self.standalone_passwords.is_empty() {
            true => &self.standalone_passwords,
            false => self.password.as_slice(),
        }
    }

    /// Chooses the address at which others reach this member. `configured` is the member's address in the Raft
    /// configuration, if it has one. The options may override it, so that a member can move to a new address by
    /// restarting with other options. The first rule that applies wins:
    ///
    /// 1. `--advertise`, if given.
    /// 2. If `configured` is `None`: this member's address in `--peers`, or else `--listen`.
    /// 3. This member's address in `--peers`, if its port matches `--listen`.
    /// 4. `--listen`, if it is not a wildcard, `--peers` omits this member, and `configured` is an IP address.
    /// 5. `configured`.
    pub fn own_address(&self, id: Id, configured: Option<&str>) -> String {
        if let Some(address) = &self.advertise {
            return address.clone();
        }
        let (listen, named) = (self.listen, self.peers.get(&id));
        let Some(configured) = configured else {
            return named.cloned().unwrap_or_else(|| listen.to_string());
        };
        let is_ip = configured.parse::<SocketAddr>().is_ok();
        match named {
            Some(named) if named.ends_with(&format!(":{}", listen.port())) => named.clone(),
            None if is_ip && !listen.ip().is_unspecified() => listen.to_string(),
            _ => configured.to_owned(),
        }
    }
}

/// The form of a list of addresses, for error messages.
pub const ADDRESSES: &str = "HOST:PORT,..., such as 10.0.0.1:7001";

/// Parses a list of addresses that are separated by commas.
pub fn read_addresses(text: &str) -> Option<Vec<String>> {
    text.split(',').map(|address| read_address(address.trim())).collect()
}

/// Checks that a text has the form "host:port".
pub fn read_address(text: &str) -> Option<String> {
    let (host, port) = text.rsplit_once(':')?;
    port.parse::<u16>().ok().filter(|port| *port > 0)?;
    let is_host = !host.is_empty() && host.chars().all(|it| it.is_alphanumeric() || ".-_:[]%".contains(it));
    (is_host && text.len() <= MAX_ADDRESS_BYTES).then(|| text.to_owned())
}

/// Parses a list of log indices that are separated by commas.
pub fn read_indices(text: &str) -> Option<BTreeSet<Index>> {
    let index = |word: &str| word.trim().parse().ok().filter(|it| *it > 0).map(Index);
    text.split(',').map(index).collect()
}

/// Parses a member's ID: one to four hexadecimal digits.
pub fn read_id(text: &str) -> Option<Id> {
    let digits = format!("{text:0>4}");
    let id = Id::from_digits(digits.as_bytes())?;
    (!text.is_empty() && !id.is_unknown()).then_some(id)
}

pub(super) fn read_flag(text: &str) -> Option<bool> {
    match text {
        "yes" => Some(true),
        "no" => Some(false),
        _ => None,
    }
}

/// Parses a number of bytes with an optional unit, as in Redis: `k` means 1,000 bytes and `kb` 1,024 bytes.
pub(super) fn read_bytes(text: &str) -> Option<usize> {
    let digits = text.len() - text.trim_start_matches(|digit: char| digit.is_ascii_digit()).len();
    let (number, unit) = text.split_at(digits);
    let unit = match unit.to_ascii_lowercase().as_str() {
        "" | "b" => 1,
        "k" => 1_000,
        "kb" => 1 << 10,
        "m" => 1_000_000,
        "mb" => 1 << 20,
        "g" => 1_000_000_000,
        "gb" => 1 << 30,
        _ => return None,
    };
    number.parse::<usize>().ok()?.checked_mul(unit)
}

/// Parses a positive number of seconds, which may have a fraction. The upper bound keeps sums of times from overflowing.
fn read_seconds(text: &str) -> Option<Duration> {
    let time = Duration::try_from_secs_f64(text.parse().ok()?).ok()?;
    (!time.is_zero() && time <= Duration::from_secs(1_000_000)).then_some(time)
}

/// Parses a list of members and their addresses. Returns `None` if the list is invalid or contains an ID twice.
fn read_peers(text: &str) -> Option<BTreeMap<Id, String>> {
    let mut peers = BTreeMap::new();
    for peer in text.split(',') {
        let (id, address) = peer.trim().split_once('=')?;
        if peers.insert(read_id(id)?, read_address(address)?).is_some() {
            return None;
        }
    }
    Some(peers)
}

/// Checks the list in `--members`, which must contain this member's address `own`.
fn check_members(members: &[String], own: &str) -> Result<(), String> {
    if members.len() > MAX_MEMBERS {
        return Err(format!("--members lists {} members, but the limit is {MAX_MEMBERS}", members.len()));
    }
    let mut seen = BTreeSet::new();
    for address in members {
        if !seen.insert(address) {
            return Err(format!("--members lists {address} twice"));
        }
        if address.parse().is_ok_and(|it: SocketAddr| it.ip().is_unspecified()) {
            return Err(format!("--members {address}: the other members cannot connect to this address"));
        }
    }
    match members.iter().any(|it| it == own) {
        true => Ok(()),
        false => Err(format!(
            "--members does not list this member's address, {own}: add it, or name one of the listed addresses with \
             --advertise HOST:PORT"
        )),
    }
}

fn tls_files(
    certificates: Option<PathBuf>,
    key: Option<PathBuf>,
    authorities: Option<PathBuf>,
    has_peers: bool,
) -> Result<Option<TlsFiles>, String> {
    match (certificates, key, authorities) {
        (None, None, None) => Ok(None),
        (Some(_), Some(_), None) if has_peers => Err(NEEDS_AUTHORITIES.to_owned()),
        (Some(certificates), Some(key), authorities) => Ok(Some(TlsFiles { certificates, key, authorities })),
        _ => Err("--tls-cert and --tls-key must be given together".to_owned()),
    }
}

/// Reads the text of a file, or else of an environment variable. Returns it behind its origin, for error messages.
pub(super) fn read_secret(
    (option, file): (&str, Option<&Path>),
    (name, variable): (&str, Option<OsString>),
) -> Result<Option<(String, String)>, String> {
    Ok(Some(match (file, variable) {
        (Some(path), _) => {
            let origin = format!("{option} {}", text::printable(&path.to_string_lossy()));
            let bytes = std::fs::read(path).map_err(|error| format!("{origin}: {error}"))?;
            let text = text::decode(&bytes).map_err(|problem| format!("{origin}: {problem}"))?;
            (origin, text.to_owned())
        }
        (None, Some(value)) => {
            (name.to_owned(), value.into_string().map_err(|_| format!("{name} is not valid UTF-8"))?)
        }
        (None, None) => return Ok(None),
    }))
}

/// Refuses pipes and devices, which give their contents only once, and may block.
pub(crate) fn check_readable_again<'a>(files: impl IntoIterator<Item = &'a PathBuf>) -> Result<(), String> {
    match files.into_iter().find(|file| file.metadata().is_ok_and(|it| !it.is_file())) {
        Some(file) => Err(format!("{file:?} is not a regular file")),
        None => Ok(()),
    }
}

/// Reads the passwords for the standalone port: one per line. Blank lines are ignored.
///
/// # Errors
///
/// If the file cannot be read, or does not have one or two valid passwords.
pub fn read_standalone_passwords(file: Option<&Path>, variable: Option<OsString>) -> Result<Vec<Password>, String> {
    let secret = read_secret(("--standalone-password-file", file), (STANDALONE_PASSWORD_VARIABLE, variable))?;
    let Some((origin, text)) = secret else {
        return Ok(Vec::new());
    };
    let lines: Vec<_> = password::lines(&text).zip(1..).filter(|(line, _)| !line.trim().is_empty()).collect();
    match lines.len() {
        1 | 2 => lines.into_iter().map(|(line, number)| Password::new(&origin, number, line)).collect(),
        count => Err(format!("{origin}: expected one or two passwords, one per line, but found {count}")),
    }
}

/// Checks that a server without a password uses only local addresses. Otherwise anyone on the network might be able to
/// read and change all keys.
fn refuse_exposure(listen: SocketAddr, peers: &BTreeMap<Id, String>, members: &[String]) -> Result<(), String> {
    let listen = (!listen.ip().is_loopback()).then(|| format!("--listen {listen}"));
    let others = peers.values().map(|it| ("--peers", it)).chain(members.iter().map(|it| ("--members", it)));
    let mut others = others.filter(|(_, address)| !is_local(address));
    let exposed = listen.or_else(|| others.next().map(|(option, address)| format!("{option} {address}")));
    match exposed {
        None => Ok(()),
        Some(exposed) => Err(format!(
            "{exposed}: this address is not local; set a password with --password-file FILE or {PASSWORD_VARIABLE}, \
             or use --insecure"
        )),
    }
}

/// Whether an address of the form "host:port" is reachable only from this machine.
pub fn is_local(address: &str) -> bool {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let host = host.trim_start_matches('[').trim_end_matches(']');
    host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(line: &str, password: Option<&str>) -> Result<Settings, String> {
        let mut said = GivenOptions::default();
        said.parse_arguments(line.split_whitespace().map(str::to_owned), &[])?;
        Settings::read(said, |_| password.map(OsString::from), Purpose::Serve)
    }

    #[test]
    fn a_store_of_its_own_needs_nothing_but_a_directory() {
        let settings = read("--data d", None).expect("enough");
        assert_eq!(settings.listen.to_string(), "127.0.0.1:6379");
        assert!(settings.peers.is_empty());
        assert!(settings.password.is_none());
    }

    #[test]
    fn members_are_named_with_or_without_this_one() {
        let line = "--data d --id 1 --listen 127.0.0.1:7001 --peers 2=localhost:7002,3=127.0.0.1:7003";
        let settings = read(line, None).expect("sound");
        assert!(settings.peers.keys().eq(&[Id(2), Id(3)]));
        assert_eq!(settings.own_address(Id(1), None), "127.0.0.1:7001");
        let line = "--data d --listen 0.0.0.0:7001 --peers 1=a.example:7001,2=b.example:7001";
        let settings = read(line, Some("secret")).expect("sound");
        assert_eq!(settings.own_address(Id(1), None), "a.example:7001");
    }

    #[test]
    fn each_mistake_is_a_sentence_with_the_word_and_its_value() {
        let cases = [
            ("", "--data DIR is needed"),
            ("--data d --id 12345", "--id 12345: expected one to four"),
            ("--data d --id ffff", "--id ffff: expected one to four"),
            ("--data d --listen 7001", "--listen 7001: expected IP:PORT"),
            ("--data d --peers 2=b", "--peers 2=b: expected ID=HOST:PORT"),
            ("--data d --peers 2=b:1,2=c:1", "each ID once"),
            ("--data d --max-clients 0", "--max-clients 0: expected a number from 1 to"),
            ("--data d --tls-cert c", "--tls-cert and --tls-key must be given together"),
            ("--data d --listen 0.0.0.0:1 --peers 2=b:1", "address to --peers"),
            ("--data d --password-file /none/such", "/none/such: "),
            ("--data d --members 1=a:1", "--members 1=a:1: expected HOST:PORT,..."),
            ("--data d --members a:1 --id 1", "--members cannot be used with --id"),
            ("--data d --members a:1 --peers 2=b:1", "--members cannot be used with --peers"),
            ("--data d --members a:1 --join b:1", "--members cannot be used with --join"),
            ("--data d --members a:1 --learner", "--members cannot be used with --learner"),
            ("--data d --members a:1,b:1,a:1", "--members lists a:1 twice"),
            ("--data d --members 0.0.0.0:1 --listen 0.0.0.0:1", "--members 0.0.0.0:1: the other members cannot"),
            ("--data d --members a:1,b:1", "--members does not list this member's address, 127.0.0.1:6379"),
            ("--data d --members a:1,b:1 --advertise c:1", "--members does not list this member's address, c:1"),
            ("--data d --members a:1,b:1 --advertise a:1", "--members a:1: this address is not local"),
            ("--data d --members a:1,b:1 --advertise a:1 --tls-cert c --tls-key k", "--tls-ca FILE is needed"),
        ];
        for (line, expected) in cases {
            let problem = read(line, None).expect_err(line);
            assert!(problem.contains(expected), "{line}: {problem}");
        }
    }

    #[test]
    fn sizes_have_the_units_of_redis() {
        for (text, bytes) in [
            ("0", Some(0)),
            ("1024b", Some(1_024)),
            ("3k", Some(3_000)),
            ("512MB", Some(512 << 20)),
            ("2gb", Some(2 << 30)),
            ("mb", None),
            ("-1", None),
            ("1 gb", None),
            ("1tb", None),
            ("99999999999gb", None),
        ] {
            assert_eq!(read_bytes(text), bytes, "{text}");
        }
        let settings = read("--data d --max-memory 0 --max-buffers 2mb", None).expect("sound");
        assert_eq!((settings.max_memory, settings.max_buffer_bytes), (None, 2 << 20));
    }

    #[test]
    fn the_time_of_a_request_is_a_positive_number_of_seconds() {
        let time = |option: &str| read(&format!("--data d {option}"), None);
        let millis = |option| time(option).expect("sound").max_request_time.as_millis();
        assert_eq!(millis(""), 20_000);
        assert_eq!(millis("--max-request-time 0.25"), 250);
        for value in ["0", "-1", "1e-30", "1e30", "nan", "inf", "5s"] {
            let problem = time(&format!("--max-request-time {value}")).expect_err(value);
            assert!(problem.contains("expected seconds above 0"), "{problem}");
        }
    }

    #[test]
    fn other_machines_are_let_in_only_with_a_password_or_if_that_is_wanted() {
        for line in ["--data d --listen 0.0.0.0:7001", "--data d --peers 2=10.0.0.2:7001"] {
            let problem = read(line, None).expect_err(line);
            assert!(problem.contains("--insecure"), "{problem}");
            assert!(read(line, Some("secret")).is_ok());
            assert!(read(&format!("{line} --insecure"), None).is_ok());
        }
    }

    #[test]
    fn a_password_is_compared_whole_and_never_shown() {
        let settings = read("--data d", Some("secret\n")).expect("sound");
        let password = settings.password.as_ref().expect("it is set");
        assert!(password.matches(b"secret"));
        assert!(!password.matches(b"secre") && !password.matches(b"secret\n") && !password.matches(b""));
        assert!(!format!("{settings:?}").contains("secret"));
        assert!(read("--data d", Some("")).is_err());
    }
}
