//! Connects to the running Redis that an import copies (the *source*), and reads its keys. Only read commands are sent.
//!
//! Hosted services and ACLs forbid many commands, so `INFO`, `HELLO`, `TIME`, `DBSIZE`, `SELECT` and `MEMORY USAGE` are
//! all optional.
//!
//! Reading can harm the source. Replies stay in its output buffer until we have read them, and count towards its
//! `maxmemory`. Large replies can therefore make it evict keys, refuse writes, or close the connection. We call the
//! free memory below `maxmemory` the source's *room*, and protect it in three ways:
//!
//! - The sizes of the values are looked up first. Requests are added to a pipeline until the estimated size of their
//!   replies reaches the *budget*. The budget is normally a quarter of the room, and at most 4 MiB.
//! - The size of a single element cannot be looked up. So a collection that may exceed half of the room is read only a
//!   few elements at a time.
//! - The budget is halved whenever the source closes the connection instead of replying. The code calls such a
//!   disconnect a *cut*.
//!
//! After each pipeline, the source's eviction counter is checked before the replies are used.
//!
//! The protection is incomplete. Consecutive elements of more than about 400 KiB each can exceed the room even if only
//! a few are read at a time. A compressed list is larger than `MEMORY USAGE` reports. A source without `maxmemory` has
//! no known room.
//!
//! The optional commands have fallbacks with a cost. Without `TIME`, TTLs become longer by the delay of a reply.
//! Without `MEMORY USAGE`, sizes are unknown, so collections are read slowly.
//!
//! Terms:
//!
//! - A *part* is the piece of a value that one request [reads](super::reading), such as a range of a list.
//! - The source is *followed* with `--follow`: clients keep writing to it, and it reports the names of changed keys on
//!   a separate [tracking](super::tracking) connection.

use std::collections::{BTreeSet, VecDeque};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use super::activity::{Activity, keyspace_count};
use super::connection::{Cause, Connection, ConnectionError, Requests, Value};
use super::error::{Error, NextStep};
use super::eviction::{Eviction, SUBSCRIBER_BYTES};
use super::fields::TtlCommand;
use super::link::{Arrival, Dialer, Link, Scan};
use super::origin::{Origin, PASSWORD_VARIABLE};
use super::reading::{Depth, Failure, Key, Kind, PART_BYTES, Part, Query, ReadOptions, Reading};
use super::report::{Report, counted, named};
use super::selection::Selection;
use super::url::Url;
use crate::redis::database::DATABASES;
use crate::redis::keyspace::MAX_VALUE_BYTES;
use crate::redis::slot::SLOTS;
use crate::server::outbound::remote::{self, ErrorReply};
use crate::server::outbound::resp::{Client, open_socket};
use crate::server::process::tls;

/// The longest wait for a connection, and for each read or write.
const TIMEOUT: Duration = Duration::from_secs(20);
/// The maximum budget for the replies to one pipeline.
const MAX_BUDGET_BYTES: usize = 4 << 20;
/// The maximum budget if the source may evict keys and its room is unknown.
const UNKNOWN_ROOM_BUDGET_BYTES: usize = 512 << 10;
const MIN_BUDGET_BYTES: usize = 16 << 10;
/// The import fails once the source has closed the connection this many times in a row without a reply. By then, the
/// budget has shrunk to its minimum.
const MAX_CUTS: usize = 12;
/// When a collection may exceed the source's room, a request asks for one element per this many bytes of room.
const ROOM_PER_ELEMENT_BYTES: usize = 512 << 10;
const MIN_ELEMENTS_PER_PART: usize = 2;
/// The maximum number of elements that one pipeline of `MEMORY USAGE` makes the source measure. This blocks the source
/// for about 50 ms.
const MAX_MEASURED_ELEMENTS: usize = 200_000;
/// Redis measures lists and streams by nodes, not by elements. This many bytes of a list or stream count as one element
/// towards [`MAX_MEASURED_ELEMENTS`].
const MEASURED_BLOCK_BYTES: usize = 320;
/// The maximum number of requests in a pipeline that reads values.
const MAX_PIPELINED: usize = 2_000;
/// The maximum number of databases to try with `SELECT` if the source's `INFO` does not list them.
const MAX_DATABASES: usize = 1_024;
/// After a page of at least this many keys of one type, the next page is expected to have that type too. Each wrong
/// guess costs a `WRONGTYPE` error, which shows in the source's statistics.
const MIN_KEYS_OF_USUAL_KIND: usize = 50;
/// A key for requests that only test whether a command is allowed.
const PROBE: &[u8] = b"leasekv:probe";
const UNREAD_TTLS: &str = "INFO counts TTLs of elements in keys that are no hashes. The target lacks such TTLs. Remove \
    them, or add --exclude PATTERN";

/// The error for a `FLUSHDB` or `FLUSHALL` at the source.
pub(super) fn flushed() -> Error {
    NextStep::StartOver.after(
        "a database of the source was emptied, so the import has stopped. The source does not report which \
         database, so one outside --database counts, too. The target keeps what was copied. If the source still has \
         keys, another run removes the copies of the keys that are gone",
    )
}

/// Opens connections to the source, and checks each time that it is still the same, usable server.
#[derive(Clone)]
pub(super) struct SourceDialer<'a> {
    origin: &'a Origin,
    timeout: Duration,
    /// Whether the source has ever replied. Until then, connection errors include advice, because the URL may be wrong.
    has_replied: bool,
    /// The source's `run_id`, which changes when it restarts. A `SCAN` cursor is not valid across a restart.
    pub run_id: Option<String>,
    /// Whether the source has ever reported the role `master` to this process.
    was_master: bool,
}

impl<'a> SourceDialer<'a> {
    pub(super) fn selection(&self) -> &'a Selection {
        &self.origin.selection
    }

    fn open(&self) -> Result<Client, ConnectionError> {
        let address = &self.origin.url.address;
        let unknown = |problem| ConnectionError::Transient(Cause::UnknownHost, problem);
        let failed = |error| ConnectionError::Transient(Cause::of(&error), error.to_string());
        let mut socket = Err(unknown("the host name does not resolve".to_owned()));
        for resolved in remote::resolve(address).map_err(unknown)? {
            socket = socket.or_else(|_| open_socket(resolved, self.timeout).map_err(failed));
        }
        Ok(match &self.origin.tls {
            Some(config) => {
                let stream = tls::connect_with(Arc::clone(config), socket?, address);
                Client::new(stream.map_err(|problem| ConnectionError::Transient(Cause::Connection, problem))?)
            }
            None => Client::new(socket?),
        })
    }

    fn log_in(&mut self) -> Result<Connection, ConnectionError> {
        let mut connection = Connection::new(self.open()?);
        let Url { user, password, .. } = &self.origin.url;
        let reply = match (&user[..], password) {
            (b"" | b"default", None) => connection.call(&[b"PING"]),
            (b"" | b"default", Some(password)) => connection.call(&[b"AUTH", password]),
            (user, password) => connection.call(&[b"AUTH", user, password.as_deref().unwrap_or_default()]),
        };
        let problem = match reply {
            Err(ConnectionError::Transient(Cause::NeedsPassword, _)) => format!(
                "needs a password: give it in the URL, with --source-password-file FILE, or in {PASSWORD_VARIABLE}"
            ),
            Ok(Value::Error(error)) if ErrorReply::parse(&error) == ErrorReply::NeedsNoPassword => {
                return Ok(connection);
            }
            Ok(Value::Error(error)) if ErrorReply::parse(&error) == ErrorReply::Denied => {
                format!("refuses the connection: {error}")
            }
            // The error is not shown, because it may quote the request.
            Ok(Value::Error(_)) if password.is_some() || !user.is_empty() => {
                "does not accept the user name and the password".to_owned()
            }
            Err(trouble @ ConnectionError::Transient(Cause::NotReady, _)) => {
                self.has_replied = true;
                return Err(trouble);
            }
            reply => return reply.map(|_| connection),
        };
        Err(self.fatal(&problem))
    }

    /// Refuses a server that may not have all keys, or that was restarted during the import. Then measures its clock
    /// offset.
    fn inspect(&mut self, connection: &mut Connection) -> Result<(), ConnectionError> {
        let info = connection.call(&[b"INFO"])?;
        self.check_role(&info).map_err(ConnectionError::Fatal)?;
        let mode = match info.info("redis_mode").or(info.info("server_mode")) {
            Some(mode) => mode.as_bytes().to_vec(),
            None => connection.call(&[b"HELLO", b"2"])?.field("mode").map_or(&[][..], Value::bytes).to_vec(),
        };
        if mode == b"sentinel" {
            return Err(self.fatal("is a Sentinel: give the URL of the master"));
        }
        if mode == b"cluster" {
            let slots = connection.call(&[b"CLUSTER", b"SLOTS"])?;
            if let Value::Error(error) = slots {
                return Err(self.fatal(&format!(
                    "is in cluster mode, and refuses CLUSTER SLOTS, which shows whether it has all keys: {error}. Allow \
                     that command, in an ACL with +cluster|slots"
                )));
            }
            if !has_one_shard(&slots) {
                return Err(self.fatal(
                    "is in cluster mode, and does not have all slots. Move them to one master first: see migrating.md in the manual",
                ));
            }
        }
        if info.info("loading") == Some("1") || info.info("master_sync_in_progress") == Some("1") {
            return Err(ConnectionError::Transient(Cause::NotReady, "it is loading its keys".to_owned()));
        }
        if info.info("master_link_status") == Some("down") {
            return Err(self.fatal(
                "is a replica without a link to its master, so its keys may be old. Import from the master, or send the \
                 replica REPLICAOF NO ONE",
            ));
        }
        if let Some(id) = info.info("run_id")
            && self.run_id.get_or_insert_with(|| id.to_owned()) != id
        {
            let problem = format!("{} was restarted or replaced during the import", self.name());
            return Err(ConnectionError::Fatal(NextStep::StartOver.after(problem)));
        }
        connection.compare_clocks()
    }

    /// Fails if the source was a master and has become a replica, as after a failover.
    fn check_role(&mut self, info: &Value) -> Result<(), Error> {
        self.was_master |= info.info("role") == Some("master");
        if self.was_master && info.info("role") == Some("slave") {
            return Err(
                NextStep::NameMaster.after(format!("{} has become a replica, so the import has stopped", self.name()))
            );
        }
        Ok(())
    }

    fn fatal(&self, problem: &str) -> ConnectionError {
        ConnectionError::Fatal(format!("{} {problem}", self.name()).into())
    }
}

/// Whether a reply to `CLUSTER SLOTS` gives all slots to one master.
fn has_one_shard(slots: &Value) -> bool {
    matches!(slots.items(), [range] if range.items().starts_with(&[Value::Integer(0), Value::Integer((SLOTS - 1).into())]))
}

impl Dialer for SourceDialer<'_> {
    fn name(&self) -> String {
        format!("the source at {}", self.origin.url.address)
    }

    fn dial(&mut self) -> Result<Connection, ConnectionError> {
        let mut connection = match self.log_in() {
            Err(ConnectionError::Transient(cause, reason)) if !self.has_replied => {
                let hint = match (&self.origin.tls, cause) {
                    (_, Cause::Refused | Cause::UnknownHost) => "",
                    (None, _) => ". If it uses TLS, the URL must begin with rediss://",
                    (_, Cause::OldCertificate) => ". Then send the source CONFIG SET tls-cert-file FILE",
                    (_, Cause::Certificate) => {
                        ". Give its certificate authority, or its own certificate, with --source-ca FILE"
                    }
                    _ => ". Check that it uses TLS, and whether it needs --source-cert and --source-key",
                };
                let problem = format!("cannot be reached: {reason}{hint}");
                return Err(match cause {
                    Cause::Certificate | Cause::OldCertificate => self.fatal(&problem),
                    _ => ConnectionError::Transient(cause, format!("it {problem}")),
                });
            }
            connection => connection?,
        };
        self.has_replied = true;
        self.inspect(&mut connection)?;
        Ok(connection)
    }

    fn redirect(&mut self, address: String) -> Result<(), Error> {
        Err(NextStep::NameMaster.after(format!(
            "{} is in cluster mode, and says that keys are at {address}: import from that master",
            self.name()
        )))
    }
}

/// A database of the source.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Database {
    pub number: usize,
    /// The target's database that gets its keys.
    pub into: usize,
    /// The number of its keys, if the source reports that.
    pub keys: Option<u64>,
    /// The number of keys that are known to have a TTL.
    expiring_keys: u64,
    /// The number of keys in which elements have TTLs, as far as the source reports it. Redis goes on counting a hash
    /// after `HPERSIST` or `HSET` has removed its last such TTL.
    with_element_ttls: u64,
    /// Whether keys may have a TTL, which must then be read.
    pub has_ttls: bool,
    /// Whether hash fields or set members may have a TTL, which must then be read.
    pub has_field_ttls: bool,
    /// See [`Source::reports_field_ttls`].
    pub reports_field_ttls: bool,
}

impl Database {
    pub(super) fn empty(number: usize, into: usize) -> Database {
        // Clients of a followed source may write to it at any time.
        Database { number, into, keys: Some(0), has_ttls: true, ..Database::default() }
    }
}

/// The total number of keys in `databases`, if it is known.
pub(super) fn total_keys(databases: &[Database]) -> Option<u64> {
    databases.iter().try_fold(0, |sum: u64, it| sum.checked_add(it.keys?))
}

/// An event of [`Source::read`]. A key that exists produces `Begin`, its parts, and then `End` or `Failed`. A key whose
/// type is not supported, or that cannot be looked up, produces only `Failed`. The events of different keys are
/// interleaved.
pub(super) enum Event {
    Begin(Arc<Key>),
    Part(Arc<Key>, Query, Part),
    End(Arc<Key>),
    /// A key cannot be read. `expiry_ms` is when it expires, if that is known.
    Failed {
        name: Vec<u8>,
        expiry_ms: Option<i64>,
        failure: Failure,
    },
}

/// A value that has not been read completely yet.
struct Unread {
    reading: Reading,
    /// Whether its [`Event::Begin`] was emitted.
    has_begun: bool,
}

impl Unread {
    /// Processes the reply to `query`, and adds the resulting events. Returns whether there is more to read.
    fn accept(&mut self, query: Query, (reply, arrival): (Value, Arrival), events: &mut Vec<Event>) -> bool {
        if !std::mem::replace(&mut self.has_begun, true) {
            events.push(Event::Begin(Arc::clone(&self.reading.key)));
        }
        match self.reading.accept(&query, reply, arrival) {
            Ok(part) => events.extend(part.map(|part| Event::Part(Arc::clone(&self.reading.key), query, part))),
            Err(failure) => {
                events.push(failed(&self.reading.key, failure));
                return false;
            }
        }
        events.extend(self.reading.is_done().then(|| Event::End(Arc::clone(&self.reading.key))));
        !self.reading.is_done()
    }
}

fn failed(key: &Key, failure: Failure) -> Event {
    Event::Failed { name: key.name.clone(), expiry_ms: key.expiry_ms, failure }
}

/// The connection to the source, and what is known about its features and its memory.
pub(super) struct Source<'a> {
    pub link: Link<'a, SourceDialer<'a>>,
    pub eviction: Eviction,
    /// Whether the source supports both `PEXPIRETIME` and `TIME`. Together they give an exact expiry time, whereas a
    /// reply to `PTTL` is already out of date when it arrives.
    has_expiry_times: bool,
    /// Which command reads the TTLs of hash fields.
    field_timing: TtlCommand,
    /// Whether the source supports `HPTTL`.
    pub reports_field_ttls: bool,
    /// Whether the source knows `SPTTL`, as Redis does from 8.12 on.
    knows_spttl: bool,
    /// Whether the source supports `MEMORY USAGE`. This is assumed until it refuses the command.
    has_sizes: bool,
    /// The type of all keys of the previous page: see [`MIN_KEYS_OF_USUAL_KIND`].
    usual_kind: Option<Kind>,
    /// The budget for the replies to one pipeline. It is halved when the source cuts the connection, and recovers slowly.
    budget_bytes: usize,
    /// The number of keys in the selected databases when this process connected, if known.
    pub keys_at_start: Option<u64>,
    /// [`Activity::flushes`] at the last [`survey`](Self::survey); `None` without `--follow`.
    flushes: Option<u64>,
    /// The source's output buffer limit for the tracking connection; `None` without `--follow`.
    tracking_buffer_bytes: Option<usize>,
    /// The number of the source's replicas when it was last checked.
    replicas: Option<u64>,
    /// Whether the number of replicas has dropped since this flag was last cleared. That may be the only sign that a
    /// failover has replaced this master.
    pub has_lost_replica: bool,
    report: &'a Report,
}

/// The upper limit for the budget: a quarter of the source's room, but at least one part and at most
/// [`MAX_BUDGET_BYTES`].
fn max_budget_bytes(eviction: &Eviction) -> usize {
    match eviction.room_bytes {
        Some(room) => MAX_BUDGET_BYTES.min(room / 4).max(PART_BYTES),
        None if eviction.is_possible => UNKNOWN_ROOM_BUDGET_BYTES,
        None => MAX_BUDGET_BYTES,
    }
}

fn number(reply: &Value) -> Option<usize> {
    reply.integer()?.try_into().ok()
}

fn replicas(info: &Value) -> Option<u64> {
    info.info("connected_slaves")?.parse().ok()
}

/// Returns the hard limit of a subscriber's output buffer. Most hosted services refuse `CONFIG GET`, and then Redis'
/// default is assumed.
fn subscriber_bytes(link: &mut Link<SourceDialer>, report: &Report) -> Result<usize, Error> {
    const SETTING: &str = "client-output-buffer-limit";
    let reply = link.ask_one(0, &[b"CONFIG", b"GET", SETTING.as_bytes()])?;
    let limits = String::from_utf8_lossy(reply.field(SETTING).map_or(&[], Value::bytes));
    let bytes = limits.split(' ').skip_while(|word| *word != "pubsub").nth(1).and_then(|word| word.parse().ok());
    if bytes == Some(0) {
        report.print_line(&format!(
            "warning: the source has no output buffer limit for subscribers, so an import that stalls can fill its \
             memory. It may then evict keys or refuse writes. To rule that out, send it \
             CONFIG SET {SETTING} 'pubsub 32mb 8mb 60'"
        ));
    }
    Ok(bytes.unwrap_or(SUBSCRIBER_BYTES))
}

impl<'a> Source<'a> {
    /// Connects to the source, finds out which commands it supports, and checks that its keys can be listed. `timeout`
    /// is how long the source may be unavailable.
    pub(super) fn open(origin: &'a Origin, timeout: Duration, report: &'a Report) -> Result<Source<'a>, Error> {
        let dialer =
            SourceDialer { origin, timeout: TIMEOUT.min(timeout), has_replied: false, run_id: None, was_master: false };
        let mut link = Link::new(dialer, timeout, report);
        let info = link.ask_one(0, &[b"INFO"])?;
        let eviction = Eviction::new(&info, &link.ask_one(0, &[b"INFO", b"stats"])?);
        if info.info("maxmemory").is_none() {
            report.print_line("warning: the source's INFO does not report its maxmemory. If it is nearly full, it may evict keys or refuse writes");
        }
        let tracking_buffer_bytes = origin.is_followed.then(|| subscriber_bytes(&mut link, report)).transpose()?;
        let has_expiry_times = link.retry(|connection| {
            Ok(connection.call(&[b"PEXPIRETIME", PROBE])?.integer().and(connection.clock_offset_ms).is_some())
        })?;
        let probe = link.ask_one(0, &[TtlCommand::Absolute.command(), PROBE, b"FIELDS", b"1", PROBE])?;
        let is_absolute = has_expiry_times && !matches!(probe, Value::Error(_));
        let field_timing = if is_absolute { TtlCommand::Absolute } else { TtlCommand::Relative };
        let probe = link.ask_one(0, &[b"SPTTL", PROBE, b"MEMBERS", b"1", PROBE])?;
        let knows_spttl = !probe.items().is_empty() || ErrorReply::parse(&probe.problem()) == ErrorReply::NoPermission;
        if let Value::Error(error) = link.ask_one(0, &[b"SCAN", b"0"])? {
            return Err(format!("{} does not list its keys with SCAN: {error}", link.dialer.name()).into());
        }
        if info.info("role") == Some("slave") {
            report.print_line("the source is a replica: it may lack its master's last writes");
        }
        if info.info("role").is_none() && origin.selection.database.is_none() {
            let refusal = link.retry(|connection| connection.select(1))?;
            if refusal.as_ref().is_some_and(|error| matches!(ErrorReply::parse(error), ErrorReply::UnknownCommand)) {
                report
                    .print_line("warning: the source allows neither INFO nor SELECT, so only its database 0 is copied");
                report.leave_out("any databases other than 0");
            } else if let Some(error) = refusal.filter(|error| ErrorReply::parse(error) == ErrorReply::NoPermission) {
                return Err(format!(
                    "{} does not show which databases it has: {error}. Allow SELECT or INFO, or give --database 0",
                    link.dialer.name()
                )
                .into());
            }
        }
        let budget_bytes = max_budget_bytes(&eviction);
        let mut source = Source {
            link,
            eviction,
            has_expiry_times,
            field_timing,
            reports_field_ttls: false,
            knows_spttl,
            has_sizes: true,
            usual_kind: None,
            budget_bytes,
            keys_at_start: None,
            flushes: None,
            tracking_buffer_bytes,
            replicas: replicas(&info),
            has_lost_replica: false,
            report,
        };
        source.check_room()?;
        let databases = source.databases()?;
        source.keys_at_start = total_keys(&databases);
        if let (Some(named), None) = (origin.url.database, origin.selection.database)
            && databases.iter().any(|it| it.number != named && it.keys != Some(0))
        {
            report.print_line(&format!(
                "all databases are copied, not only the one in the URL; --database {named} copies only that"
            ));
        }
        Ok(source)
    }

    pub(super) fn selection(&self) -> &'a Selection {
        self.link.dialer.selection()
    }

    /// Lists the databases to copy. Empty databases may be omitted.
    pub(super) fn databases(&mut self) -> Result<Vec<Database>, Error> {
        let (name, only) = (self.link.dialer.name(), self.link.dialer.origin.selection.database);
        let info = self.link.ask_one(0, &[b"INFO", b"keyspace"])?;
        let mut listed: BTreeSet<usize> =
            info.info_lines().filter_map(|(name, _)| name.strip_prefix("db")?.parse().ok()).collect();
        let is_listed = !listed.is_empty() || info.bytes().starts_with(b"# Keyspace");
        listed.insert(0);
        let numbers: Vec<usize> = match only {
            Some(only) => vec![only],
            None if is_listed => listed.into_iter().collect(),
            None => (0..MAX_DATABASES).collect(),
        };
        let probe = self.link.ask_one(0, &[b"HPTTL", PROBE, b"FIELDS", b"1", PROBE])?;
        let is_unknown = matches!(ErrorReply::parse(&probe.problem()), ErrorReply::UnknownCommand);
        self.reports_field_ttls = !matches!(probe, Value::Error(_));
        let mut databases = Vec::new();
        for number in numbers {
            match self.link.retry(|connection| connection.select(number))? {
                Some(_) if only.is_none() && !is_listed => break,
                Some(error) => return Err(format!("{name} refuses SELECT {number}: {error}").into()),
                None => {}
            }
            let size = self.link.ask_one(number, &[b"DBSIZE"])?.integer().and_then(|keys| keys.try_into().ok());
            let count = |name| keyspace_count(&info, number, name);
            let (keys, expiring_keys) = (size.or(count("keys=")), count("expires=").unwrap_or(0));
            // With `--follow`, a client may set the first TTL at any time. And if `INFO` disagrees with `DBSIZE`, it may
            // be out of date, or come from one shard behind a proxy.
            let is_exact = !self.link.dialer.origin.is_followed && size > Some(0) && size == count("keys=");
            let has_ttls = !is_exact || count("expires=") != Some(0);
            let with_element_ttls = count("subexpiry=").or(count("keys_with_volatile_items="));
            // Use the source's count of hashes with field TTLs. Without that count, assume that there are such hashes
            // if `HPTTL` works. If the source refuses both `INFO keyspace` and `HPTTL`, assume so too, unless it does
            // not know `HPTTL` at all.
            let has_field_ttls = match with_element_ttls {
                // With `--follow`, a client may set the first field TTL at any time.
                Some(count) => count > 0 || self.link.dialer.origin.is_followed && self.reports_field_ttls,
                None => !is_unknown && (!is_listed || self.reports_field_ttls),
            };
            let into = self.selection().into.unwrap_or(number);
            let with_element_ttls = with_element_ttls.unwrap_or(0);
            let counted = Database { number, into, keys, expiring_keys, with_element_ttls, ..Database::default() };
            databases.push(Database {
                has_ttls,
                has_field_ttls,
                reports_field_ttls: self.reports_field_ttls,
                ..counted
            });
        }
        Ok(databases)
    }

    /// Fails if the source has evicted a key since the previous check. With `--follow`, this makes all checks of
    /// [`survey`](Self::survey). The request is sent in `database`, which the source must allow us to select.
    pub(super) fn check_eviction(&mut self, database: usize) -> Result<(), Error> {
        match self.eviction.count {
            Some(_) if self.flushes.is_some() => self.survey().map(drop),
            Some(_) => self.eviction.check(&self.link.ask_one(database, &[b"INFO", b"stats"])?),
            None => Ok(()),
        }
    }

    /// Reads the counters of a followed source, and updates its room and the budget. Returns `None` if `INFO` lacks the
    /// counters. Fails if the source has evicted keys, was flushed, has become a replica, or has too little room.
    pub(super) fn survey(&mut self) -> Result<Option<Activity>, Error> {
        let info = self.info()?;
        let Some(activity) = Activity::of(&info).filter(|_| self.eviction.count.is_some()) else { return Ok(None) };
        self.eviction.check(&info)?;
        let before = self.flushes.replace(activity.flushes);
        // `CONFIG RESETSTAT` resets the count to 0, which is not a flush.
        if activity.flushes > 0 && before.is_some_and(|before| before != activity.flushes) {
            return Err(flushed());
        }
        let now = Eviction::new(&info, &info);
        (self.eviction.is_possible, self.eviction.room_bytes) = (now.is_possible, now.room_bytes);
        self.eviction.used_bytes = now.used_bytes;
        self.budget_bytes = self.budget_bytes.min(max_budget_bytes(&self.eviction));
        self.check_room().map(|()| Some(activity))
    }

    /// Returns the reply to `INFO all`, and looks for signs of a failover in it.
    pub(super) fn info(&mut self) -> Result<Value, Error> {
        let info = self.link.ask_one(0, &[b"INFO", b"all"])?;
        self.link.dialer.check_role(&info)?;
        if let Some(count) = replicas(&info) {
            self.has_lost_replica |= self.replicas.replace(count) > Some(count);
        }
        Ok(info)
    }

    /// Fails if the source is so full that any reply could make it evict. Warns if unread replies or tracking messages
    /// could use up its room while this process is frozen or partitioned.
    fn check_room(&self) -> Result<(), Error> {
        self.eviction.check_room(0)?;
        if let Some(warning) = self.eviction.warning(self.tracking_buffer_bytes) {
            self.report.say_once("room", || warning);
        }
        Ok(())
    }

    /// The databases that have keys and are not selected.
    pub(super) fn other_databases(&mut self) -> Result<Vec<usize>, Error> {
        let Some(only) = self.selection().database else { return Ok(Vec::new()) };
        let info = self.link.ask_one(0, &[b"INFO", b"keyspace"])?;
        let mut numbers =
            Vec::from_iter(info.info_lines().filter_map(|(name, _)| name.strip_prefix("db")?.parse().ok()));
        // Without `INFO`, look into the databases that Redis has by default, as far as the source allows it.
        for number in (0..DATABASES).filter(|_| matches!(info, Value::Error(_))) {
            if self.link.retry(|connection| connection.select(number))?.is_none()
                && self.link.ask_one(number, &[b"DBSIZE"])?.integer() > Some(0)
            {
                numbers.push(number);
            }
        }
        numbers.retain(|number| *number != only);
        Ok(numbers)
    }

    /// Fails if the source has evicted a key since the previous check. If the source has no eviction counter, this can
    /// only warn, which it does if the source now has fewer keys than at the start.
    pub(super) fn check_for_evictions(&mut self) -> Result<(), Error> {
        if self.eviction.count.is_none()
            && let (Some(before), Some(now)) = (self.keys_at_start, total_keys(&self.databases()?))
            && now < before
        {
            self.report.print_line(&format!(
                "warning: the source has lost {} during the import, and does not report whether they expired or \
                 were evicted",
                counted(before - now, "key")
            ));
        }
        self.check_eviction(0)
    }

    /// Adds to [`Scan::non_hashes`] for a page of keys that were copied. That is needed only if elements have TTLs.
    pub(super) fn note_page(&mut self, database: Database, page: &[Vec<u8>], scan: &mut Scan) -> Result<(), Error> {
        let names =
            page.iter().filter(|name| database.with_element_ttls > 0 && !self.report.is_lost(database.into, name));
        scan.non_hashes +=
            self.existing(database.number, names.cloned().collect(), |kind| kind != b"hash")?.len() as u64;
        Ok(())
    }

    /// Checks a finished scan against the database's key count, and reports a problem if `SCAN` listed fewer keys than
    /// the database had both before and after the scan. That happens behind a proxy that scans only one shard.
    ///
    /// `before` is the database as it was listed before the scan. Up to `changed` keys were created or deleted during
    /// the scan, and `SCAN` need not list those.
    ///
    /// Also fails if more keys have TTLs of elements than can be hashes. Some other keys that were copied must
    /// then have TTLs that the import cannot read.
    pub(super) fn check_scan(&mut self, before: Database, scan: &Scan, changed: u64) -> Result<(), Error> {
        let most_keys = before.keys.unwrap_or(u64::MAX).max(scan.listed).saturating_add(changed);
        if before.with_element_ttls > most_keys.saturating_sub(scan.non_hashes) {
            return Err(format!("in the source's database {}, {UNREAD_TTLS}", before.number).into());
        }
        if before.keys <= Some(scan.listed) {
            return Ok(());
        }
        let Some(after) = self.databases()?.into_iter().find(|it| it.number == before.number) else { return Ok(()) };
        let keys = before.keys.min(after.keys).unwrap_or(0);
        // Each key that was there before and has not changed must be listed.
        match keys.min(before.keys.unwrap_or(0).saturating_sub(changed)).saturating_sub(scan.listed) {
            0 => {}
            // A replica, or a server whose writes are paused, still counts expired keys, but does not list them.
            missing if missing <= after.expiring_keys.min(scan.max_hidden) => {
                let keys = format!("{} in database {}", counted(missing, "key"), before.number);
                let description = "that its SCAN does not list, and that seem to have expired";
                self.report.print_line(&format!("warning: the source counts {keys} {description}"));
                self.report.leave_out(&format!("keys of the source {description}"));
            }
            _ => self.report.unlisted(before.number, scan.listed, keys),
        }
        Ok(())
    }

    /// Returns the keys among `names` that exist in `database` and whose type satisfies `is_wanted`.
    pub(super) fn existing(
        &mut self,
        database: usize,
        names: Vec<Vec<u8>>,
        is_wanted: impl Fn(&[u8]) -> bool,
    ) -> Result<Vec<Vec<u8>>, Error> {
        let kinds = self.link.ask_each(database, b"TYPE", &names)?;
        let found = names.into_iter().zip(kinds).filter(|(_, kind)| kind.bytes() != b"none" && is_wanted(kind.bytes()));
        Ok(found.map(|(name, _)| name).collect())
    }

    /// Returns the selected keys of the next page of a scan, without those that are lost; `None` at the end.
    pub(super) fn next_page(&mut self, database: Database, scan: &mut Scan) -> Result<Option<Vec<Vec<u8>>>, Error> {
        let Some(mut names) = self.link.next_keys(scan)? else { return Ok(None) };
        names.retain(|name| self.selection().matches(name) && !self.report.is_lost(database.into, name));
        self.report.advance(names.len(), 0);
        Ok(Some(names))
    }

    /// [Reads](Self::read) all pages of a database on a second thread, while `visit` works with the target on this one.
    /// The reader is at most two pipelines ahead. It waits only between pipelines, so a slow target leaves no replies
    /// in the source's memory. If the reader fails, `visit` still gets all events up to the failure.
    pub(super) fn read_ahead(
        &mut self,
        database: Database,
        mut visit: impl FnMut(Vec<Event>, bool) -> Result<(), Error>,
    ) -> Result<Scan, Error> {
        let (sender, receiver) = mpsc::sync_channel(1);
        let read = move || {
            let send = |events, is_last| sender.send((events, is_last)).map_err(|_| "the import has ended".into());
            let mut scan = Scan::new(database.number);
            while let Some(names) = self.next_page(database, &mut scan)? {
                self.read(database, names, Depth::Whole, send)?;
            }
            Ok(scan)
        };
        std::thread::scope(|threads| {
            let reader = std::thread::Builder::new().spawn_scoped(threads, read);
            let reader = reader.map_err(|error| format!("cannot start a thread: {error}"))?;
            receiver.into_iter().try_for_each(|(events, is_last)| visit(events, is_last))?;
            reader.join().expect("the reader does not panic")
        })
    }

    /// Reads the keys `names` in parts. Each pipeline reads the next part of as many values as the budget allows.
    /// `visit` gets the events of each pipeline, and whether they are the last ones for `names`.
    pub(super) fn read(
        &mut self,
        database: Database,
        names: Vec<Vec<u8>>,
        depth: Depth,
        mut visit: impl FnMut(Vec<Event>, bool) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let field_ttls = database.has_field_ttls.then_some(self.field_timing);
        let options = ReadOptions { field_ttls, member_ttls: self.knows_spttl && database.has_field_ttls, depth };
        let mut events = Vec::with_capacity(3 * names.len());
        let keys = self.find_kinds(database.number, names, &mut events)?;
        let mut unread: VecDeque<_> = (self.look_up(database, keys, &mut events)?.into_iter())
            .map(|key| Unread { reading: Reading::new(key, options), has_begun: false })
            .collect();
        let mut cuts = 0;
        while !unread.is_empty() {
            let (requests, queries) = self.next_pipeline(database.number, &mut unread)?;
            let mut replies = Vec::with_capacity(queries.len());
            let is_cut = self.link.ask_once(database.number, &requests, &mut 0, |_, reply, arrival| {
                replies.push((reply, arrival));
                Ok(())
            })?;
            // Halve the budget after a cut. Otherwise let it grow back slowly, by 1/64 per pipeline.
            let budget_bytes = if is_cut { self.budget_bytes / 2 } else { self.budget_bytes + self.budget_bytes / 64 };
            self.budget_bytes = budget_bytes.min(max_budget_bytes(&self.eviction)).max(MIN_BUDGET_BYTES);
            cuts = if replies.is_empty() { cuts + usize::from(is_cut) } else { 0 };
            if cuts >= MAX_CUTS {
                return Err(format!(
                    "{} breaks the connection whenever {} is read. An element may exceed its client-output-buffer-limit \
                     or its maxmemory-clients. Raise that limit",
                    self.link.dialer.name(),
                    named(database.number, &unread[queries.len() - 1].reading.key.name)
                ).into());
            }
            // A value that is evicted between two parts looks as if it had ended. So the replies are used only if
            // nothing was evicted. After an eviction, the partly read keys are reported as gone, so that no incomplete
            // copy remains.
            if !replies.is_empty()
                && let Err(problem) = self.check_eviction(database.number)
            {
                events.extend(unread.iter().filter(|it| it.has_begun).map(|it| failed(&it.reading.key, Failure::Gone)));
                return visit(events, false).and(Err(problem));
            }
            let (mut queries, mut replies) = (queries.into_iter(), replies.into_iter());
            unread.retain_mut(|value| match (queries.next(), replies.next()) {
                (Some(query), Some(reply)) => value.accept(query, reply, &mut events),
                (query, _) => {
                    query.into_iter().for_each(|query| value.reading.repeat(query));
                    true
                }
            });
            self.report.advance(0, 0);
            if !unread.is_empty() {
                visit(std::mem::take(&mut events), false)?;
            }
        }
        visit(events, true)
    }

    /// Builds a pipeline with the next query of each value at the front of `unread`, until the budget is used up.
    fn next_pipeline(&self, database: usize, unread: &mut VecDeque<Unread>) -> Result<(Requests, Vec<Query>), Error> {
        // If the source may evict, a reply of unknown size uses up the whole budget, and so ends the pipeline.
        let unknown_bytes = if self.eviction.is_possible { usize::MAX } else { PART_BYTES };
        let (mut requests, mut queries, mut bytes) = (Requests::default(), Vec::new(), 0_usize);
        for Unread { reading, .. } in unread.iter_mut().take(MAX_PIPELINED) {
            let is_risky = self.limit_part(database, reading);
            let query =
                reading.next_query(PART_BYTES.min(self.budget_bytes)).expect("the value is not read to its end");
            self.eviction.check_room(reading.element_bytes(&query))?;
            query.encode(&reading.key, &mut requests);
            bytes = bytes.saturating_add(reading.max_reply_bytes(&query).unwrap_or(unknown_bytes));
            queries.push(query);
            if bytes >= self.budget_bytes || is_risky {
                break;
            }
        }
        Ok((requests, queries))
    }

    /// Returns the source's room if reading a collection of `bytes` could use it up, and if that would harm the source.
    /// Returns `None` if the read is safe, or the room is unknown.
    fn room_if_at_risk(&self, bytes: usize) -> Option<usize> {
        // Running out of room is harmless if the source does not evict and no client writes to it.
        let is_at_risk = self.eviction.is_possible || self.link.dialer.origin.is_followed;
        // Reserve half of the room for the rest of the pipeline, and because RESP is less compact than the stored
        // value.
        self.eviction.room_bytes.filter(|room| is_at_risk && bytes > PART_BYTES.max(room / 2))
    }

    /// If a collection may exceed the source's room, limits its next query to a few elements, and returns `true`.
    /// Prints a warning for the first collection whose measured size is that large.
    fn limit_part(&self, database: usize, reading: &mut Reading) -> bool {
        let bytes = reading.max_collection_bytes().unwrap_or(self.eviction.used_bytes);
        let Some(room) = self.room_if_at_risk(bytes) else { return false };
        if reading.key.bytes.is_some_and(|bytes| self.room_if_at_risk(bytes).is_some()) {
            self.warn_of_size("large", database, &reading.key, room);
        }
        reading.limit_count((room / ROOM_PER_ELEMENT_BYTES).max(MIN_ELEMENTS_PER_PART));
        true
    }

    fn warn_of_size(&self, topic: &'static str, database: usize, key: &Key, room: usize) {
        self.report.say_once(topic, || {
            format!(
                "warning: {} may be too large for the {} MiB that are free below the source's maxmemory, so it is read \
                 slowly. If such a key has very large elements, the source may {} while it is read. To avoid both, \
                 raise its maxmemory",
                named(database, &key.name),
                room >> 20,
                self.eviction.effect_of_maxmemory()
            )
        });
    }

    /// Replaces estimated sizes with exact ones, by `MEMORY USAGE` with `SAMPLES 0`. This is done for each collection
    /// that fits into the source's room by its estimate, but whose sample may have missed large elements. If a
    /// collection has too many elements to measure, a warning is printed instead.
    fn measure_whole<'k>(&mut self, database: usize, keys: &'k mut [Key]) -> Result<(), Error> {
        let seems_to_fit = |bytes| self.room_if_at_risk(bytes).is_none();
        // No value is larger than the source's used memory. If even that much fits, estimates are good enough.
        let Some(room) = self.room_if_at_risk(self.eviction.used_bytes) else { return Ok(()) };
        let is_doubtful = |key: &&mut Key| key.may_be_larger() && key.bytes.is_some_and(seems_to_fit);
        let with_elements = |key: &'k mut Key| match (key.kind, key.bytes, key.length) {
            (Kind::List | Kind::Stream, bytes, _) => (key, bytes.unwrap_or(0) / MEASURED_BLOCK_BYTES),
            (.., length) => (key, length.unwrap_or(usize::MAX)),
        };
        let mut doubtful = Vec::from_iter(keys.iter_mut().filter(is_doubtful).map(with_elements));
        for (key, _) in doubtful.extract_if(.., |(_, elements)| *elements > MAX_MEASURED_ELEMENTS) {
            self.warn_of_size("long", database, key, room);
        }
        while !doubtful.is_empty() {
            let (mut requests, mut asked, mut left) = (Requests::default(), Vec::new(), MAX_MEASURED_ELEMENTS);
            while let Some((key, elements)) = doubtful.pop_if(|(_, elements)| *elements <= left) {
                left -= elements;
                requests.push(&[b"MEMORY", b"USAGE", &key.name, b"SAMPLES", b"0"]);
                asked.push(key);
            }
            for (key, (reply, _)) in asked.into_iter().zip(self.link.ask_all(database, &requests)?) {
                (key.bytes, key.is_measured_whole) = (number(&reply).or(key.bytes), number(&reply).is_some());
            }
        }
        Ok(())
    }

    /// Returns the keys that exist, with their types. A key whose type is not supported, or that may not be read, gets
    /// an [`Event::Failed`].
    ///
    /// A length above 0, as from `HLEN`, also proves the type. So if a type is expected, its length is read first, and
    /// only the remaining keys need `TYPE`.
    fn find_kinds(
        &mut self,
        database: usize,
        mut names: Vec<Vec<u8>>,
        events: &mut Vec<Event>,
    ) -> Result<Vec<Key>, Error> {
        let mut keys = Vec::with_capacity(names.len());
        if let Some(kind) = self.usual_kind {
            let lengths = self.link.ask_each(database, kind.length_command(), &names)?;
            for (name, length) in std::mem::take(&mut names).into_iter().zip(lengths) {
                match number(&length) {
                    length @ Some(1..) => keys.push(Key::new(name, kind, length)),
                    _ => names.push(name),
                }
            }
        }
        let replies = self.link.ask_each(database, b"TYPE", &names)?;
        for (name, reply) in names.into_iter().zip(replies).filter(|(_, reply)| reply.bytes() != b"none") {
            match Kind::parse(reply.bytes()) {
                Some(kind) => keys.push(Key::new(name, kind, None)),
                None => events.push(Event::Failed { name, expiry_ms: None, failure: Failure::of_type(&reply) }),
            }
        }
        let is_usual = |kind: &Kind| keys.len() >= MIN_KEYS_OF_USUAL_KIND && keys.iter().all(|key| key.kind == *kind);
        self.usual_kind = keys.first().map(|key| key.kind).filter(is_usual);
        Ok(keys)
    }

    /// Fills in the lengths, the sizes and the expiry times of the keys, and returns those that still exist. A key that
    /// cannot be copied gets an [`Event::Failed`].
    fn look_up(&mut self, database: Database, keys: Vec<Key>, events: &mut Vec<Event>) -> Result<Vec<Key>, Error> {
        let (mut requests, has_sizes, is_absolute) = (Requests::default(), self.has_sizes, self.has_expiry_times);
        let needs = |key: &Key| [key.length.is_none(), has_sizes && key.kind != Kind::String, database.has_ttls];
        for key @ Key { name, kind, .. } in &keys {
            let mut samples = itoa::Buffer::new();
            let length: &[&[u8]] = &[kind.length_command(), name];
            let size: &[&[u8]] = &[b"MEMORY", b"USAGE", name, b"SAMPLES", samples.format(kind.samples()).as_bytes()];
            let ttl: &[&[u8]] = &[if is_absolute { b"PEXPIRETIME" } else { b"PTTL" }, name];
            let needed = [length, size, ttl].into_iter().zip(needs(key)).filter(|(_, is_needed)| *is_needed);
            needed.for_each(|(words, _)| requests.push(words));
        }
        let mut replies = self.link.ask_all(database.number, &requests)?.into_iter();
        let mut found = Vec::with_capacity(keys.len());
        for mut key in keys {
            let [length, size, ttl] = needs(&key).map(|is_needed| if is_needed { replies.next() } else { None });
            if let Some((Value::Error(error), _)) = &size
                && std::mem::take(&mut self.has_sizes)
            {
                let line = format!("collections are read slowly, because the source refuses MEMORY USAGE: {error}");
                self.report.print_line(&line);
            }
            key.length = length.as_ref().map_or(key.length, |(reply, _)| number(reply));
            key.bytes = if key.kind == Kind::String { key.length } else { size.and_then(|(reply, _)| number(&reply)) };
            if let Some((reply, arrival)) = &ttl {
                let start_ms = if is_absolute { -arrival.clock_offset_ms } else { arrival.read_at_ms };
                key.expiry_ms = reply.integer().filter(|ms| *ms >= 0).map(|ms| ms.saturating_add(start_ms));
            }
            match (key.kind, length, ttl) {
                (.., Some((Value::Integer(-2), _))) => {}
                (.., Some((reply, _))) if reply.integer().is_none() => events.push(failed(&key, Failure::of(&reply))),
                // Only the comparison of sets and hashes depends on the length, so other types may go without it.
                (Kind::Set | Kind::Hash, Some((reply, _)), _) if key.length.is_none() => {
                    events.push(failed(&key, Failure::of(&reply)));
                }
                (Kind::String, ..) if key.length > Some(MAX_VALUE_BYTES) => {
                    events.push(failed(&key, Failure::unsupported("its value has more than 16 MiB")));
                }
                _ => found.push(key),
            }
        }
        self.measure_whole(database.number, &mut found).map(|()| found)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tools::import::test_servers::{Scripted, assert_has, info, options, printed};

    const MIB: usize = 1 << 20;

    #[test]
    fn a_pipeline_gets_4_mib_or_a_quarter_of_the_room() {
        let budget = |lines| max_budget_bytes(&Eviction::new(&info(lines), &info("")));
        let lines = ["maxmemory:0", "maxmemory:99000000 used_memory:0", "maxmemory:9437184 used_memory:1048576"];
        assert_eq!(lines.map(budget), [4 * MIB, 4 * MIB, 2 * MIB]);
    }

    #[test]
    fn a_collection_above_half_of_the_room_is_read_with_two_elements_for_each_mib() {
        for (policy, given, bytes, expected) in [
            ("allkeys-lru", "", 4 * MIB, "0: LRANGE k 0 0, 0: LRANGE k 1 4, 0: LRANGE k 5 20, 0: LRANGE k 21 84"),
            ("allkeys-lru", "", 4 * MIB + 1, "0: LRANGE k 0 0, 0: LRANGE k 1 4, 0: LRANGE k 5 20, 0: LRANGE k 21 36"),
            ("noeviction", "", 4 * MIB + 1, "21 84"),
            ("noeviction", "follow", 4 * MIB + 1, "21 36"),
        ] {
            let [one, four, sixteen] = [1, 4, 16].map(|count| "a ".repeat(count));
            let server = Scripted::new(&format!(
                "INFO => maxmemory:{} used_memory:{} maxmemory_policy:{policy}; TYPE => list; MEMORY => :{bytes}; \
                 LLEN => :100000; LRANGE => [{one}] then [{four}] then [{sixteen}] then []",
                108 * MIB,
                100 * MIB
            ));
            let (origin, report) = (server.origin(given), Report::new());
            let mut source = Source::open(&origin, Duration::MAX, &report).expect("it is fit");
            source.read(Database::empty(0, 0), vec![b"k".into()], Depth::Whole, |_, _| Ok(())).expect("it is read");
            assert_has(&server.take("LRANGE").join(", "), expected);
            assert_eq!(printed().contains("may be too large for the 8 MiB"), expected.ends_with("36"));
        }
    }

    #[test]
    fn following_needs_40_mib_or_more_with_a_higher_limit_for_subscribers() {
        for (room, limits, expected) in [
            (40 * MIB, "nil", "!warning"),
            (40 * MIB - 1, "nil", "can take 40 MiB"),
            (40 * MIB, "normal+0+0+0+pubsub+67108864+1+60", "can take 72 MiB"),
            (40 * MIB, "pubsub+0+1+60", "no output buffer limit for subscribers"),
        ] {
            let server =
                Scripted::new(&format!("INFO => maxmemory:{room}; CONFIG => [client-output-buffer-limit {limits}]"));
            assert!(Source::open(&server.origin("follow"), Duration::MAX, &Report::new()).is_ok());
            assert_has(&printed(), expected);
        }
    }

    #[test]
    fn fields_are_asked_for_ttls_unless_none_can_have_one() {
        for (rules, given, expected) in [
            ("INFO => db0:keys=1,subexpiry=0", "", false),
            ("INFO => db0:keys=1,subexpiry=0", "follow", true),
            ("INFO => db0:keys=1,subexpiry=1; HPTTL => -NOPERM no", "", true),
            ("INFO => db0:keys=1,keys_with_volatile_items=0", "", false),
            ("INFO => db0:keys=1; HPTTL => -ERR unknown command", "follow", false),
            ("INFO => -NOPERM no; HPTTL => -NOPERM no", "database=0", true),
        ] {
            let server = Scripted::new(rules);
            let (origin, report) = (server.origin(given), Report::new());
            let databases = Source::open(&origin, Duration::MAX, &report).and_then(|mut it| it.databases());
            assert_eq!(databases.expect("it is fit")[0].has_field_ttls, expected, "{rules}, {given}");
        }
    }

    #[test]
    fn a_followed_source_may_get_its_first_ttl_at_any_time() {
        for (given, expected) in [("", false), ("follow", true)] {
            let server = Scripted::new("INFO => db0:keys=1,expires=0; DBSIZE => :1");
            let (origin, report) = (server.origin(given), Report::new());
            let databases = Source::open(&origin, Duration::MAX, &report).and_then(|mut it| it.databases());
            assert_eq!(databases.expect("it is fit")[0].has_ttls, expected);
        }
    }

    #[test]
    fn the_source_is_read_while_the_target_is_busy_but_only_two_pipelines_ahead() {
        let server = Scripted::new("SCAN => [1 [k]]; TYPE => string; STRLEN => :1; GETRANGE => v");
        let (origin, report) = (server.origin(""), Report::new());
        let mut source = Source::open(&origin, Duration::MAX, &report).expect("it is fit");
        let reads = || server.state().requests.iter().filter(|it| it.contains("GETRANGE")).count();
        let result = source.read_ahead(Database::empty(0, 0), |_, _| {
            (0..60_000).take_while(|_| reads() < 3).for_each(|_| std::thread::sleep(Duration::from_millis(1)));
            Err("the target has failed".into())
        });
        assert_eq!((result.err(), reads()), (Some("the target has failed".into()), 3));
    }

    #[test]
    fn the_login_has_the_user_of_the_url() {
        for (login, expected) in [(":p", "0: AUTH p"), ("default:p", "0: AUTH p"), ("u:p", "0: AUTH u p")] {
            let server = Scripted::new("AUTH => -WRONGPASS secret");
            let origin = Origin::read(&format!("redis://{login}@{}", server.address), &options(""));
            let error =
                Source::open(&origin.expect("it is valid").expect("a URL"), Duration::MAX, &Report::new()).err();
            assert_has(&format!("{error:?}"), "does not accept the user name & !secret");
            assert_eq!(server.take(""), [expected]);
        }
    }

    #[test]
    fn a_cut_halves_the_budget_and_a_restart_ends_the_import() {
        let server = Scripted::new("TYPE => string; STRLEN => :1; GETRANGE => cut then v then cut");
        let (origin, report) = (server.origin(""), Report::new());
        let mut source = Source::open(&origin, Duration::MAX, &report).expect("it is fit");
        let read =
            |source: &mut Source| source.read(Database::empty(0, 0), vec![b"k".into()], Depth::Whole, |_, _| Ok(()));
        assert_eq!((read(&mut source), source.budget_bytes / MIB), (Ok(()), 2));
        server.set("INFO => run_id:b");
        assert_has(&format!("{:?}", read(&mut source)), "was restarted & StartOver");
    }
}
