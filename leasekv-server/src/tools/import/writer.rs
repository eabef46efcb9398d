//! Applies an import's writes to the target cluster in order, and each exactly once.
//!
//! If the connection breaks before a reply arrives, we do not know whether the write was applied, and repeating an
//! `RPUSH` or `APPEND` would corrupt the value. So writes are sent in numbered *batches*. A batch is a transaction that
//! also appends a *mark* to the *marker*, which is the list key [`MARKER`] in the target. The mark has this process's
//! random ID, the batch's number, and the name of the source. To send batch n, we `WATCH` the marker and read its last
//! element:
//!
//! - If that is mark n, the batch was already applied, and we skip it.
//! - If it is mark n - 1, we send the transaction. An earlier attempt to send batch n may still be in transit.
//!   Whichever attempt is applied first changes the marker, so the other attempt's `WATCH` aborts it.
//! - Anything else means that another import or a client has changed the marker, and the import fails.
//!
//! The first batch accepts a missing marker, or any mark from the same source. The last batch deletes the marker. The
//! next batch is filled while the target executes the previous one.
//!
//! A *run* is one execution of the `import` command. A later run from the same source can continue an interrupted
//! import. For that run, the marker holds two more things:
//!
//! - The *fingerprints* (hashes) of the [keys that were written](super::ownership), which distinguish them from the
//!   keys of other clients. With [`Staging`], those of the keys that are missing instead, and the names of those
//!   that were kept.
//! - *Notes*, which are short texts: the source's [eviction counter](super::eviction), or the progress of a restore.
//!
//! Terms:
//!
//! - To *give up* a key is to report it as "not carried over" and to ignore further writes to it. The key is then
//!   *lost*, and the import fails at its end.
//! - [`Staging`] restores a backup: each value is built in a temporary key and then renamed.
//! - The *import's clock* is [`now_ms`].

use std::collections::BTreeMap;
use std::ops::Range;

use super::connection::{Cause, Connection, ConnectionError, Requests, Value, now_ms};
use super::error::Error;
use super::fields;
use super::link::{Dialer, Link};
use super::open_value::{Joined, OpenValue};
use super::ownership::{self, Fingerprint};
use super::report::{DELETED, Report, counted, refused};
use super::selection::{MARKER, Selection};
use super::staging::{MAX_NOTED_KEYS, NOTE_EXISTING, Staging};
use super::target::{Destination, Target, no_permission, permitted};
use crate::redis::database::DATABASES;
use crate::redis::keyspace::MAX_VALUE_BYTES;
use crate::redis::number::integer;
use crate::server::outbound::remote::ErrorReply;

/// The request that reads the last mark.
const LAST_MARK: [&[u8]; 3] = [b"LINDEX", MARKER.as_bytes(), b"-1"];
/// The prefix of a note. Notes are pushed to the front of the marker, so the newest is its first element. No mark
/// begins with this character.
const NOTE_TAG: &str = "!";
/// A batch is sent when it has this size or this many requests.
const BATCH_BYTES: usize = 1 << 20;
const BATCH_REQUESTS: usize = 20_000;
/// The request limit of a batch if options such as `--database` or `--existing` allow the target to be in use. It is
/// lower because other clients wait while a batch runs.
const SHORT_BATCH_REQUESTS: usize = 4_000;
/// The size limit for a request in a batch. A longer request may not fit into a transaction with others, and is sent
/// alone.
const MAX_BATCHED_BYTES: usize = MAX_VALUE_BYTES - 2 * BATCH_BYTES;
/// Long strings and collections are split into requests of about this size.
const REQUEST_BYTES: usize = 512 << 10;
/// A backup's request of this size may be followed by more for the same collection, so it is [`Joined`] with them.
const MIN_JOINED_BYTES: usize = 32 << 10;
/// A string is written by an `MSET`, together with other strings, only if its key and value total at most this size.
const MAX_MSET_PAIR_BYTES: usize = 4 << 10;
/// Room for the words of a request that are neither a key nor an element.
const SPARE_BYTES: usize = 160;
/// A time in a request is filled in only when the batch is sent. Until then, an empty argument takes its place. This is
/// the RESP encoding of that placeholder.
const TIME_PLACEHOLDER: &[u8] = b"$0\r\n\r\n";

/// The size of the RESP header, such as `$12\r\n`, of an array or a bulk string with this length.
fn header_bytes(length: usize) -> usize {
    length.checked_ilog10().unwrap_or(0) as usize + 4
}

fn word_bytes(word: &[u8]) -> usize {
    header_bytes(word.len()) + word.len() + 2
}

fn request_bytes(words: &[&[u8]]) -> usize {
    header_bytes(words.len()) + words.iter().map(|word| word_bytes(word)).sum::<usize>()
}

/// The expiry time of hash fields, in milliseconds.
#[derive(Clone, Copy)]
pub(super) enum FieldExpiry<'a> {
    /// On the import's clock.
    ImportClock(i64),
    /// The digits of a Unix time, as in a backup.
    Unix(&'a [u8]),
}

/// The requests of one transaction.
#[derive(Default)]
struct Batch {
    /// The calls of [`NOTE_EXISTING`], which run before the `requests`.
    checks: Requests,
    requests: Requests,
    /// What we need to know about each request, in the same order.
    infos: Vec<RequestInfo>,
    /// The keys of the requests, one after the other.
    keys: Vec<u8>,
    /// The fingerprints for the marker: of the keys that the requests may create, or those from [`Staging`].
    created: Vec<Fingerprint>,
    /// The database that is selected after the last request.
    database: usize,
    /// Whether this batch ends the import by deleting the marker.
    is_last: bool,
}

struct RequestInfo {
    database: usize,
    /// A range of [`Batch::keys`].
    key: Range<usize>,
    /// If the request has a time: the byte offset of its placeholder, and the time on the import's clock. The time is
    /// converted to the leader's clock on each send, because the leader can change.
    time: Option<(usize, i64)>,
    role: Role,
}

/// What the reply to a request means.
#[derive(Clone, Copy)]
enum Role {
    Write,
    /// The `EXISTS` before a request that continues an [`OpenValue`].
    Probe,
    /// A [`Staging::rename`], or the `SET … NX` that takes its place.
    Rename {
        has_ttl: bool,
    },
}

impl Batch {
    /// A batch begins and ends in the marker's database.
    fn new(marker_database: usize) -> Batch {
        Batch { database: marker_database, ..Batch::default() }
    }

    /// Adds a request. If it contains a time, `time` has the index of the placeholder in `words`, and the time itself.
    fn push(&mut self, database: usize, key: &[u8], words: &[&[u8]], time: Option<(usize, i64)>) {
        let offset = |index| request_bytes(words) - words[index..].iter().map(|word| word_bytes(word)).sum::<usize>();
        let time = time.map(|(index, ms)| (offset(index), ms));
        self.select(database);
        self.requests.push(words);
        let range = self.keys.len()..self.keys.len() + key.len();
        self.infos.push(RequestInfo { database, key: range, time, role: Role::Write });
        self.keys.extend(key);
    }

    fn push_as(&mut self, role: Role, database: usize, key: &[u8], words: &[&[u8]]) {
        self.push(database, key, words, None);
        self.infos.last_mut().expect("it was pushed").role = role;
    }

    fn select(&mut self, database: usize) {
        if std::mem::replace(&mut self.database, database) != database {
            self.push(database, b"", &[b"SELECT", database.to_string().as_bytes()], None);
        }
    }

    /// Encodes the transaction. Each time is converted to the clock of the leader, which is ahead by `clock_offset_ms`.
    fn encode(&self, clock_offset_ms: i64) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(self.requests.from(0).len() + 16 * self.infos.len());
        bytes.extend(b"*1\r\n$5\r\nMULTI\r\n");
        bytes.extend(self.checks.from(0));
        for (index, info) in self.infos.iter().enumerate() {
            let mut request = self.requests.get(index);
            if let Some((offset, time_ms)) = info.time {
                let time = time_ms.saturating_add(clock_offset_ms).max(0).to_string();
                bytes.extend(&request[..offset]);
                bytes.extend(format!("${}\r\n{time}\r\n", time.len()).bytes());
                request = &request[offset + TIME_PLACEHOLDER.len()..];
            }
            bytes.extend(request);
        }
        bytes.extend(b"*1\r\n$4\r\nEXEC\r\n");
        bytes
    }

    /// Reads the replies to `MULTI`, the queued requests and `EXEC`. Returns the results of the `requests`.
    fn receive(&self, connection: &mut Connection) -> Result<Vec<Value>, ConnectionError> {
        for _ in 0..=self.checks.len() + self.infos.len() {
            if let Value::Error(error) = connection.reply()? {
                return Err(refusal(&error));
            }
        }
        match connection.reply()? {
            Value::List(mut replies) => {
                let mut checks = replies.drain(..self.checks.len().min(replies.len()));
                if let Some(Value::Error(error)) = checks.find(|reply| matches!(reply, Value::Error(_))) {
                    return Err(refusal(&error));
                }
                drop(checks);
                Ok(replies)
            }
            Value::Null => {
                Err(ConnectionError::Transient(Cause::NotReady, format!("another client has changed the key {MARKER}")))
            }
            reply => Err(refusal(&reply.problem())),
        }
    }
}

/// Classifies an error with which the target has refused a whole batch.
fn refusal(error: &str) -> ConnectionError {
    let error = error.strip_prefix("EXECABORT Transaction discarded because of: ").unwrap_or(error);
    ConnectionError::of(error).unwrap_or_else(|| {
        ConnectionError::Fatal(Error::from(match ErrorReply::parse(error) {
            ErrorReply::OutOfMemory => {
                format!("the target is out of memory; raise --max-memory on all members: {error}")
            }
            ErrorReply::OutOfDiskSpace => format!(
                "the target is out of disk space: {error}\nIf a member has a copy of its history, such as `saved`, remove that"
            ),
            ErrorReply::NoPermission => no_permission(error),
            _ => format!("the target refuses the writes: {error}"),
        }))
    })
}

fn not_empty(keys: u64, selection: &Selection, is_backup: bool) -> String {
    let location = selection.database.map_or(String::new(), |_| format!(" in database {}", selection.scope().start));
    let advice = match is_backup {
        true => "Use --existing keep or --existing replace to choose what happens to existing keys, or import into",
        false => "You can import into",
    };
    format!(
        "the target is not empty: it has {} already{location}. Nothing was imported. {advice} an empty database with \
         --database N --into M",
        counted(keys, "key")
    )
}

/// The marks that the batches append to the marker.
struct Marks {
    /// Distinguishes this process from other imports.
    run: u64,
    source: String,
    /// The number of the batch in flight, or of the next batch if none is in flight.
    number: u64,
}

impl Marks {
    fn text(&self, number: u64) -> String {
        format!("{:016x} {number:012} {}", self.run, self.source)
    }

    /// The source's name in a mark; `None` if the value is not a mark.
    fn source_of(marker: &Value) -> Option<&str> {
        let (run, rest) = str::from_utf8(marker.bytes()).ok()?.split_once(' ')?;
        Some(rest.split_once(' ').filter(|_| run.len() == 16)?.1)
    }

    /// Sends the current batch if the marker allows it. Returns `false` if the target has already applied the batch.
    fn send(&self, batch: &Batch, connection: &mut Connection) -> Result<bool, ConnectionError> {
        if let Some(error) = connection.select(batch.database)? {
            return Err(refusal(&error));
        }
        if let Value::Error(error) = connection.call(&[b"WATCH", MARKER.as_bytes()])? {
            return Err(refusal(&error));
        }
        let found = permitted(connection.call(&LAST_MARK)?)?;
        if found.bytes() == self.text(self.number).as_bytes() || batch.is_last && found == Value::Null {
            return connection.call(&[b"UNWATCH"]).map(|_| false);
        }
        let is_next = match self.number {
            0 => found == Value::Null || Marks::source_of(&found) == Some(&self.source),
            number => found.bytes() == self.text(number - 1).as_bytes(),
        };
        if !is_next {
            let problem = format!(
                "another import has taken over, or a client has changed the key {MARKER} in the target{}",
                if found == Value::Null { ". That key is gone, as after a flush" } else { "" }
            );
            return Err(ConnectionError::Fatal(problem.into()));
        }
        connection.send(&batch.encode(connection.clock_offset_ms.unwrap_or(0))).map(|()| true)
    }
}

/// Collects writes in batches, and sends them to the target.
pub(super) struct Writer<'a> {
    target: Target<'a>,
    marks: Marks,
    /// The batch that collects new requests.
    filling: Batch,
    /// The batch in flight. Its replies must be read before the connection is used for anything else.
    sent: Option<Batch>,
    /// Whether this run continues an import that an earlier run began.
    is_continuing: bool,
    /// Present if the source is a backup.
    staging: Option<Staging>,
    /// The value that is being written, if the source is a backup.
    value: Option<OpenValue>,
    /// The number of requests at which a batch is full.
    batch_requests: usize,
    /// Set while the import overwrites keys that it has copied before. The marker already has their fingerprints, so
    /// none are added.
    pub is_rewriting: bool,
    /// With `--follow`: the keys for which the target has refused a request, with their databases and the reasons.
    refused: Option<BTreeMap<(usize, Vec<u8>), String>>,
    report: &'a Report,
}

impl<'a> Writer<'a> {
    /// Checks that the import may write to the target, and stores the marker. The selected databases must be empty or
    /// have an unfinished import from `source`, unless `--existing` is given.
    pub(super) fn begin(
        destination: &'a Destination,
        source: String,
        selection: &Selection,
        is_backup: bool,
        report: &'a Report,
    ) -> Result<Writer<'a>, Error> {
        let database = selection.marker_database();
        let mut target = Target::to(destination, database, report);
        let marker = target.ask_one(database, &LAST_MARK)?;
        let is_continuing = match (Marks::source_of(&marker), target.count(selection.scope())?) {
            (Some(earlier), _) if earlier == source => true,
            (Some(earlier), _) => {
                return Err(format!(
                    "the target is not empty: it has an unfinished import from {earlier}. Continue that one, or delete \
                     {}the key {MARKER} in database {database}",
                    if selection.existing.is_some() { "" } else { "its keys and " }
                )
                .into());
            }
            (None, keys) if keys == 0 || selection.existing.is_some() => false,
            (None, keys) => return Err(not_empty(keys, selection, is_backup).into()),
        };
        let staging = is_backup.then(|| Staging::new(&source, selection.existing));
        // Such a marker has positions in the backup. Its last key may be incomplete, and would pass for a client's.
        if is_continuing
            && is_backup
            && ownership::read_elements(&mut target, 0)?.iter().any(|it| it.bytes().starts_with(b"@"))
        {
            return Err(
                "an earlier release has begun this restore. Finish it with that one, or empty the target".into()
            );
        }
        if is_continuing && !is_backup {
            ownership::check(&mut target, selection.scope(), report)?;
        }
        report.print_line(&format!(
            "{} from {source}",
            if is_continuing { "continuing the import" } else { "importing" }
        ));
        let may_be_in_use = selection.existing.is_some() || !selection.has_no_database_or_match();
        let mut writer = Writer {
            target,
            marks: Marks { run: rand::random(), source, number: 0 },
            filling: Batch::new(database),
            sent: None,
            is_continuing,
            staging,
            value: None,
            batch_requests: if may_be_in_use { SHORT_BATCH_REQUESTS } else { BATCH_REQUESTS },
            is_rewriting: false,
            refused: None,
            report,
        };
        writer.send()?;
        writer.drain()?;
        // Read the note only now. Our first batch has changed the marker, so no delayed batch of an earlier run can
        // still be applied.
        if let Some(mut staging) = writer.staging.take() {
            staging.resume(writer.note()?, ownership::unpaired(&mut writer.target)?);
            writer.staging = Some(staging);
        }
        Ok(writer)
    }

    /// Switches to the mode for `--follow`, in which clients still write to the source. A key that changes while it is
    /// read can yield inconsistent requests, which the target refuses although a later copy would succeed. So in this
    /// mode, a refusal does not give up the key. The caller gets the refused keys from
    /// [`take_refused`](Self::take_refused), and decides.
    ///
    /// In this mode, each batch also removes the previous mark, so that the marks do not pile up in the marker.
    pub(super) fn follow(&mut self) {
        self.refused = Some(BTreeMap::new());
    }

    pub(super) fn take_refused(&mut self) -> BTreeMap<(usize, Vec<u8>), String> {
        self.refused.as_mut().map(std::mem::take).unwrap_or_default()
    }

    /// # Panics
    ///
    /// If the source is no backup.
    pub(super) fn staging(&mut self) -> &mut Staging {
        self.staging.as_mut().expect("the source is a backup")
    }

    /// Announces that the next requests write this value of a backup. Ends the previous value.
    pub(super) fn begin_value(&mut self, value: OpenValue) -> Result<(), Error> {
        self.end_value().map(|()| self.value = Some(value))
    }

    /// Ends the value that is being written, if any. The temporary key is renamed if it is complete.
    pub(super) fn end_value(&mut self) -> Result<(), Error> {
        let string = self.value.as_mut().and_then(|value| value.joined.take_if(|it| it.command == b"SET"));
        self.write_joined()?;
        if self.value.as_ref().is_some_and(OpenValue::needs_replies) {
            self.drain()?;
        }
        let (Some(value), Some(staging)) = (self.value.take(), &mut self.staging) else { return Ok(()) };
        let OpenValue { database, key, number, has_ttl, is_in_doubt, .. } = value;
        let is_lost = self.report.is_lost(database, &key);
        staging.finish(number);
        staging.needs_another_pass |= is_in_doubt && !is_lost;
        self.filling.created.extend(staging.set_missing(Fingerprint::of(database, &key), is_lost || is_in_doubt));
        if !is_lost && !is_in_doubt {
            let words = match string.as_ref().map(|string| &string.words[..]) {
                Some([text, time]) => &[b"SET", &key[..], text, b"NX", b"PXAT", time][..],
                Some(words) => &[b"SET", &key[..], &words[0], b"NX"],
                None => &staging.rename(&key),
            };
            self.filling.push_as(Role::Rename { has_ttl }, database, &key, words);
        }
        // End the batch between two values where possible, because a value that spans batches costs a round trip.
        self.send_if_filled_to(75)
    }

    /// Adds the calls of [`NOTE_EXISTING`] for the keys that a batch renames. A name that fills a request by itself is
    /// left out, so only the reply to its rename can show that it was kept.
    fn add_checks(&self, batch: &mut Batch) {
        let (script, marker_database) = (NOTE_EXISTING.as_bytes(), self.marker_database().to_string());
        let renames = Vec::from_iter(batch.infos.iter().filter(|info| matches!(info.role, Role::Rename { .. })));
        for some in renames.chunk_by(|a, b| a.database == b.database).flat_map(|all| all.chunks(MAX_NOTED_KEYS)) {
            let database = some[0].database.to_string();
            let start = [b"EVAL", script, b"1", MARKER.as_bytes(), database.as_bytes(), marker_database.as_bytes()];
            let keys = some.iter().map(|info| &batch.keys[info.key.clone()]);
            let keys = Vec::from_iter(keys.filter(|key| word_bytes(key) <= self.bytes_for_elements(script)));
            let mut rest = &keys[..];
            while !rest.is_empty() {
                batch.checks.push(&[&start, self.take_for_one_request(script, &mut rest, 1)].concat());
            }
        }
    }

    /// Names the kept keys that the marker has, and that no reply has shown to this run.
    pub(super) fn name_kept_keys(&mut self) -> Result<(), Error> {
        let (report, mut from) = (self.report, 0);
        loop {
            let elements = ownership::read_elements(self.target_after_batch()?, from)?;
            if elements.is_empty() {
                return Ok(());
            }
            elements.iter().for_each(|element| self.staging().record_element(element.bytes(), report));
            from += elements.len();
        }
    }

    /// With [`Staging`], deletes the temporary key in each database, in case its last value was not renamed.
    pub(super) fn end_staging(&mut self, databases: Range<usize>) {
        if let Some(Staging { name, .. }) = &self.staging {
            databases.for_each(|database| self.filling.push(database, &name.0, &[b"DEL", &name.0], None));
        }
    }

    fn marker_database(&self) -> usize {
        self.target.dialer.marker_database
    }

    pub(super) fn is_marker(&self, database: usize, key: &[u8]) -> bool {
        (database, key) == (self.marker_database(), MARKER.as_bytes())
    }

    /// Whether the target may have a copy of this key. That is `false` for keys that the import cannot write: those in
    /// a database that the target lacks, those whose names are too long, and a key with the marker's name and database.
    pub(super) fn may_have(&self, database: usize, key: &[u8]) -> bool {
        database < DATABASES && self.fits_key(key) && !self.is_marker(database, key)
    }

    pub(super) fn is_continuing(&self) -> bool {
        self.is_continuing
    }

    /// Returns the last note that an earlier run has left.
    pub(super) fn note(&mut self) -> Result<Option<String>, Error> {
        let database = self.marker_database();
        let first = self.target_after_batch()?.ask_one(database, &[b"LINDEX", MARKER.as_bytes(), b"0"])?;
        Ok(String::from_utf8_lossy(first.bytes()).strip_prefix(NOTE_TAG).map(str::to_owned))
    }

    /// Adds a note for later runs to the marker, as part of the next batch.
    pub(super) fn set_note(&mut self, note: Option<String>) {
        if let Some(note) = note {
            let key = MARKER.as_bytes();
            self.filling.push(
                self.marker_database(),
                key,
                &[b"LPUSH", key, format!("{NOTE_TAG}{note}").as_bytes()],
                None,
            );
        }
    }

    /// Adds fingerprints to the marker, and waits until they are stored. Call this before writing something outside the
    /// batches, such as a library.
    pub(super) fn store_fingerprints(&mut self, fingerprints: impl Iterator<Item = Fingerprint>) -> Result<(), Error> {
        self.filling.created.extend(fingerprints);
        self.send()?;
        self.await_batch()
    }

    /// Whether the server behind `other` has our last mark. This detects a source that is the target cluster itself.
    pub(super) fn has_marked(&self, other: &mut Link<impl Dialer>) -> Result<bool, Error> {
        let found = other.ask_one(self.marker_database(), &LAST_MARK)?;
        Ok(found.bytes() == self.marks.text(self.marks.number - 1).as_bytes())
    }

    /// Waits for the batch in flight, and returns the connection to the target for reading. Writes since the last
    /// [`drain`](Self::drain) may not have been sent yet.
    pub(super) fn target_after_batch(&mut self) -> Result<&mut Target<'a>, Error> {
        self.await_batch().map(|()| &mut self.target)
    }

    /// Whether the target accepts a request of this length.
    pub(super) fn fits(&self, words: &[&[u8]]) -> bool {
        request_bytes(words) <= self.target.dialer.max_request_bytes
    }

    /// Whether the target accepts short requests for this key.
    pub(super) fn fits_key(&self, key: &[u8]) -> bool {
        key.len() + SPARE_BYTES <= self.target.dialer.max_request_bytes.min(MAX_BATCHED_BYTES)
    }

    /// The number of bytes available for elements in one request for `key`. Each request repeats the key. To limit that
    /// overhead, a request may be four times as long as a huge key.
    fn bytes_for_elements(&self, key: &[u8]) -> usize {
        let bytes = self.target.dialer.max_request_bytes.min(REQUEST_BYTES.max(4 * key.len()));
        bytes.saturating_sub(key.len() + SPARE_BYTES).max(1)
    }

    /// Splits off from the front of `words` as many elements as fit into one request, but at least one. An element
    /// consists of `width` words, such as a field and its value.
    pub(super) fn take_for_one_request<'w, W: AsRef<[u8]>>(
        &self,
        key: &[u8],
        words: &mut &'w [W],
        width: usize,
    ) -> &'w [W] {
        let (limit, mut bytes) = (self.bytes_for_elements(key), 0);
        let fitting = words.chunks(width).take_while(|element| {
            bytes += element.iter().map(|word| word_bytes(word.as_ref())).sum::<usize>();
            bytes <= limit
        });
        let (some, rest) = words.split_at(words.len().min(fitting.count().max(1) * width));
        *words = rest;
        some
    }

    /// Adds elements of `width` words to a collection, in as many requests as it takes.
    pub(super) fn add<W: AsRef<[u8]>>(
        &mut self,
        database: usize,
        [command, key]: [&[u8]; 2],
        words: &[W],
        width: usize,
    ) -> Result<(), Error> {
        let Some(value) = self.value.as_ref().filter(|value| value.is_sealed) else {
            return self.add_in_parts(database, [command, key], words, width);
        };
        let bytes = words.iter().map(|word| word_bytes(word.as_ref())).sum::<usize>();
        let has_room = |it: &Joined| it.command == command && it.bytes + bytes <= self.bytes_for_elements(key);
        if !value.joined.as_ref().is_some_and(has_room) {
            self.write_joined()?;
            if bytes < MIN_JOINED_BYTES {
                return self.add_in_parts(database, [command, key], words, width);
            }
        }
        let joined = &mut self.value.as_mut().expect("it is open").joined;
        let joined =
            joined.get_or_insert_with(|| Joined { command: command.to_vec(), words: Vec::new(), width, bytes: 0 });
        joined.words.extend(words.iter().map(|word| word.as_ref().to_vec()));
        joined.bytes += bytes;
        Ok(())
    }

    /// Writes the elements of the open value that are [`Joined`], if any.
    fn write_joined(&mut self) -> Result<(), Error> {
        let Some(OpenValue { database, key, joined, .. }) = &mut self.value else { return Ok(()) };
        let Some(Joined { command, words, width, .. }) = joined.take() else { return Ok(()) };
        let (database, key) = (*database, key.clone());
        match &words[..] {
            [text, time] if command == b"SET" => self.write(database, &key, &[b"SET", &key, text, b"PXAT", time]),
            _ => self.add_in_parts(database, [&command, &key], &words, width),
        }
    }

    fn add_in_parts<W: AsRef<[u8]>>(
        &mut self,
        database: usize,
        [command, key]: [&[u8]; 2],
        mut words: &[W],
        width: usize,
    ) -> Result<(), Error> {
        while !words.is_empty() {
            let some = self.take_for_one_request(key, &mut words, width).iter().map(W::as_ref);
            self.write(database, key, &[command, key].into_iter().chain(some).collect::<Vec<_>>())?;
        }
        Ok(())
    }

    /// Runs `SET` or `APPEND`, in as many requests as it takes.
    pub(super) fn add_string(&mut self, database: usize, [command, key]: [&[u8]; 2], text: &[u8]) -> Result<(), Error> {
        // Most keys of a backup are short strings, and a rename would double their cost. So such a string is held back, and
        // `end_value` writes it with one request.
        if command == b"SET"
            && self.staging.as_ref().is_some_and(Staging::notes_kept_keys)
            && self.fits_mset(database, key, text)
            && let Some(value) = &mut self.value
        {
            value.joined = Some(Joined { command: command.to_vec(), words: vec![text.to_vec()], width: 1, bytes: 0 });
            return Ok(());
        }
        let mut parts = text.chunks(self.bytes_for_elements(key));
        self.write(database, key, &[command, key, parts.next().unwrap_or_default()])?;
        parts.try_for_each(|part| self.write(database, key, &[b"APPEND", key, part]))
    }

    /// Runs a backup's `PEXPIREAT`. A string that is held back takes the time along, unless it has expired and must be
    /// counted.
    pub(super) fn add_expiry(&mut self, database: usize, key: &[u8], time: &[u8]) -> Result<(), Error> {
        match self.value.as_mut().and_then(|value| value.joined.as_mut()) {
            Some(Joined { command, words, .. })
                if command == b"SET" && words.len() == 1 && integer(time).is_some_and(|ms| ms > now_ms()) =>
            {
                words.push(time.to_vec());
                Ok(())
            }
            _ => self.write(database, key, &[b"PEXPIREAT", key, time]),
        }
    }

    /// Whether a string may be written with [`set_all`](Self::set_all). It must be short and certain to be accepted,
    /// because an error from `MSET` could not be attributed to one key.
    pub(super) fn fits_mset(&self, database: usize, key: &[u8], text: &[u8]) -> bool {
        database < DATABASES
            && key != MARKER.as_bytes()
            && key.len() + text.len() <= self.bytes_for_elements(b"").min(MAX_MSET_PAIR_BYTES)
            && !self.report.is_lost(database, key)
    }

    /// Writes short strings with `MSET`, which is cheaper for the target than one `SET` each. `pairs` alternates keys
    /// and values.
    pub(super) fn set_all(&mut self, database: usize, mut pairs: &[Vec<u8>]) -> Result<(), Error> {
        while let Some(first) = pairs.first() {
            let some = self.take_for_one_request(b"", &mut pairs, 2).iter().map(Vec::as_slice);
            let keys = some.clone().step_by(2).filter(|_| !self.is_rewriting);
            self.filling.created.extend(keys.map(|key| Fingerprint::of(database, key)));
            self.write(database, first, &[&b"MSET"[..]].into_iter().chain(some).collect::<Vec<_>>())?;
        }
        Ok(())
    }

    /// Adds a request that changes `key`, unless that key was given up.
    pub(super) fn write(&mut self, database: usize, key: &[u8], words: &[&[u8]]) -> Result<(), Error> {
        self.write_request(database, key, words, None)
    }

    /// Like [`write`](Self::write), and adds a time on the import's clock as the last word.
    pub(super) fn write_with_time(
        &mut self,
        database: usize,
        key: &[u8],
        words: &[&[u8]],
        ms: i64,
    ) -> Result<(), Error> {
        self.write_request(database, key, &[words, &[b""]].concat(), Some((words.len(), ms)))
    }

    /// Sets the expiry time of the hash fields `names`, in as many requests as it takes.
    pub(super) fn expire_fields(
        &mut self,
        database: usize,
        key: &[u8],
        mut names: &[&[u8]],
        end: FieldExpiry,
    ) -> Result<(), Error> {
        let (word, time) = match end {
            FieldExpiry::ImportClock(ms) => (&b""[..], Some((2, ms))),
            FieldExpiry::Unix(digits) => (digits, None),
        };
        while !names.is_empty() {
            let some = self.take_for_one_request(key, &mut names, 1);
            fields::request(&[b"HPEXPIREAT", key, word], some, |words| self.write_request(database, key, words, time))?;
        }
        Ok(())
    }

    /// Adds a request to the batch, or gives up its key if the target could not accept the request. `time` is as for
    /// [`Batch::push`].
    fn write_request(
        &mut self,
        database: usize,
        key: &[u8],
        words: &[&[u8]],
        time: Option<(usize, i64)>,
    ) -> Result<(), Error> {
        self.write_joined()?;
        if self.report.is_lost(database, key) {
            return Ok(());
        }
        let name = self.staging.as_ref().map(|staging| staging.name);
        let staged = name.as_ref().map(|name| name.redirect(words));
        let words = staged.as_deref().unwrap_or(words);
        // A time takes up to 20 more bytes than its placeholder.
        let (bytes, limit) = (request_bytes(words) + time.map_or(0, |_| 20), self.target.dialer.max_request_bytes);
        if database >= DATABASES {
            return self.give_up(database, key, &format!("the target has only the databases 0 to {}", DATABASES - 1));
        } else if self.is_marker(database, key) {
            return self.give_up(database, key, "its name is reserved for the import's marker");
        } else if !self.fits_key(key) {
            return self.give_up(database, key, "its name is too long for the target's requests");
        } else if bytes > limit || bytes > MAX_BATCHED_BYTES && time.is_some() {
            return self.give_up(
                database,
                key,
                &format!("an element exceeds the target's --max-request of {limit} bytes"),
            );
        }
        if words[0] != b"DEL" && staged.is_none() && !self.is_rewriting {
            self.filling.created.push(Fingerprint::of(database, key));
        }
        let value = self.value.as_mut().filter(|value| (value.database, &value.key[..]) == (database, key));
        if value.is_some_and(|value| value.add(words[0])) {
            let written = name.as_ref().map_or(key, |name| &name.0[..]);
            self.filling.push_as(Role::Probe, database, key, &[b"EXISTS", written]);
        }
        if bytes > MAX_BATCHED_BYTES {
            return self.write_alone(database, key, words);
        }
        self.filling.push(database, key, words, time);
        self.send_if_filled_to(100)
    }

    /// Sends the batch if it has reached this percentage of either of its limits.
    fn send_if_filled_to(&mut self, percent: usize) -> Result<(), Error> {
        let has_reached = |amount: usize, limit: usize| amount * 100 >= limit * percent;
        let Batch { requests, infos, .. } = &self.filling;
        match has_reached(requests.from(0).len(), BATCH_BYTES) || has_reached(infos.len(), self.batch_requests) {
            true => self.send(),
            false => Ok(()),
        }
    }

    /// Sends a request that is too long for a transaction. It is not repeated, because it might be applied twice.
    fn write_alone(&mut self, database: usize, key: &[u8], words: &[&[u8]]) -> Result<(), Error> {
        self.drain()?;
        if self.report.is_lost(database, key) {
            return Ok(());
        }
        // This request can be retried. It makes sure that we are connected to the leader, with `database` selected.
        self.target.ask_one(database, &[b"DBSIZE"])?;
        match self.target.attempt(|connection| connection.call(words))? {
            Some(Value::Error(error)) => self.give_up(database, key, &refused(&error)),
            Some(_) => Ok(()),
            None => Err("the connection to the target broke while a very large element was being sent".into()),
        }
    }

    /// Reports a key as not carried over, and deletes the parts of it that were written. With [`Staging`] nothing is
    /// deleted, because the parts are in the temporary key, and the real key may belong to a client.
    pub(super) fn give_up(&mut self, database: usize, key: &[u8], reason: &str) -> Result<(), Error> {
        let may_exist = self.may_have(database, key);
        let is_new = self.report.lose(database, key, reason)?;
        if let Some(staging) = &mut self.staging {
            self.filling.created.extend(staging.set_missing(Fingerprint::of(database, key), true));
            return Ok(());
        }
        if !is_new || !may_exist {
            return Ok(());
        }
        if self.filling.requests.from(0).len() >= BATCH_BYTES {
            self.send()?;
        }
        self.filling.push(database, key, &[b"DEL", key], None);
        Ok(())
    }

    /// Waits until the previous batch is applied. Then adds the updates of the marker to the current batch, and sends
    /// it.
    fn send(&mut self) -> Result<(), Error> {
        self.await_batch()?;
        self.value.iter_mut().for_each(OpenValue::note_batch_sent);
        self.set_note(self.staging.as_ref().and_then(Staging::progress_note));
        let database = self.marker_database();
        let mut batch = std::mem::replace(&mut self.filling, Batch::new(database));
        if self.staging.as_ref().is_some_and(Staging::notes_kept_keys) {
            self.add_checks(&mut batch);
        }
        let (key, text) = (MARKER.as_bytes(), self.marks.text(self.marks.number));
        if batch.is_last {
            batch.push(database, key, &[b"DEL", key], None);
        } else {
            // With `--follow`, remove the previous mark.
            if self.refused.is_some() {
                batch.push(database, key, &[b"RPOP", key], None);
            }
            for element in ownership::elements(std::mem::take(&mut batch.created), self.bytes_for_elements(key)) {
                batch.push(database, key, &[b"RPUSH", key, &element], None);
            }
            batch.push(database, key, &[b"RPUSH", key, text.as_bytes()], None);
        }
        self.report.advance(0, batch.requests.from(0).len());
        self.send_unless_applied(batch)
    }

    /// Sends a batch, unless the target has it already.
    fn send_unless_applied(&mut self, batch: Batch) -> Result<(), Error> {
        loop {
            match self.target.attempt(|connection| self.marks.send(&batch, connection))? {
                Some(true) => self.sent = Some(batch),
                Some(false) => {
                    self.value.iter_mut().for_each(OpenValue::note_replies_lost);
                    self.note_applied();
                }
                None => continue,
            }
            return Ok(());
        }
    }

    fn note_applied(&mut self) {
        self.marks.number += 1;
        self.target.note_progress();
    }

    /// Waits until the batch in flight is applied, resending it if necessary. Then handles the errors of its requests.
    fn await_batch(&mut self) -> Result<(), Error> {
        while let Some(batch) = self.sent.take() {
            let Some(replies) = self.target.attempt(|connection| batch.receive(connection))? else {
                self.send_unless_applied(batch)?;
                continue;
            };
            self.note_applied();
            for (info, reply) in batch.infos.iter().zip(replies) {
                let key = &batch.keys[info.key.clone()];
                let failure = match (info.role, &mut self.staging, reply) {
                    (Role::Rename { has_ttl }, Some(staging), reply) => {
                        staging.record_rename((info.database, key), has_ttl, reply, self.report)
                    }
                    (Role::Probe, _, Value::Integer(0)) => Some(DELETED.to_owned()),
                    (.., Value::Error(error)) => Some(refused(&error)),
                    _ => None,
                };
                match (failure, &mut self.refused) {
                    (Some(reason), Some(refused)) => _ = refused.entry((info.database, key.to_vec())).or_insert(reason),
                    (Some(reason), None) => self.give_up(info.database, key, &reason)?,
                    (None, _) => {}
                }
            }
        }
        Ok(())
    }

    /// Waits until all writes are applied.
    pub(super) fn drain(&mut self) -> Result<(), Error> {
        self.await_batch()?;
        while !self.filling.infos.is_empty() || !self.filling.created.is_empty() {
            self.send()?;
            self.await_batch()?;
        }
        Ok(())
    }

    /// Removes the marker.
    pub(super) fn finish(&mut self) -> Result<(), Error> {
        // The last batch deletes the marker, so a missing marker counts as proof that this batch was applied. But the
        // marker is also missing if a client has flushed the target. To notice a flush, first send an ordinary batch,
        // which fails if the marker is missing.
        self.send()?;
        self.drain()?;
        self.filling.is_last = true;
        self.send()?;
        self.await_batch()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tools::import::test_servers::{Scripted, assert_has, value};

    /// Lets `work` write to a target with this `--max-request`.
    fn with_writer(max_request: usize, work: impl FnOnce(&mut Writer, &Scripted)) {
        let server = Scripted::new(&format!("CONFIG GET => [client-query-buffer-limit {max_request}]"));
        let (destination, report) = (server.destination(), Report::new());
        let writer = Writer::begin(&destination, "s".to_owned(), &Selection::default(), false, &report);
        work(&mut writer.expect("the target is empty"), &server);
    }

    #[test]
    fn a_value_is_split_so_that_each_request_fits() {
        with_writer(300, |writer, server| {
            let words = Vec::from_iter((0..100).map(|it| it.to_string()));
            writer.add(0, [b"HSET", b"h"], &words, 2).expect("it is added");
            writer.add_string(0, [b"SET", b"s"], &[b'x'; 400]).expect("it is added");
            writer.drain().expect("it is applied");
            let writes = server.state().writes.clone();
            let parts = |start| Vec::from_iter(writes.iter().filter_map(|it| it.strip_prefix(start)));
            assert_eq!(parts("0: HSET h ").join(" "), words.join(" "));
            assert!(parts("0: HSET h ").iter().all(|it| it.split(' ').count() % 2 == 0));
            assert_eq!(parts("0: SET s ").len(), 1);
            assert_eq!([parts("0: SET s "), parts("0: APPEND s ")].concat().concat(), "x".repeat(400));
        });
    }

    #[test]
    fn a_key_with_an_element_above_max_request_is_removed() {
        // The rest of the request has 30 bytes.
        for (length, last) in [(270, "0: RPUSH k c"), (271, "0: DEL k")] {
            with_writer(300, |writer, server| {
                for element in [&b"a"[..], &vec![b'b'; length], b"c"] {
                    writer.write(0, b"k", &[b"RPUSH", b"k", element]).expect("it is added");
                }
                writer.drain().expect("it is applied");
                assert_eq!(server.state().writes.last().expect("a write"), last);
            });
        }
    }

    #[test]
    fn a_full_batch_is_sent_at_once() {
        with_writer(16 << 20, |writer, _| {
            let sent = [1_000 << 10, 24 << 10].map(|length| {
                writer.write(0, b"k", &[b"APPEND", b"k", &vec![0; length]]).expect("it is added");
                writer.sent.is_some()
            });
            assert_eq!(sent, [false, true]);
        });
    }

    #[test]
    fn a_changed_marker_ends_the_import() {
        for (marker, expected) in [(None, "That key is gone"), (Some("0123456789abcdef+000000000000+s"), "taken over")]
        {
            with_writer(300, |writer, server| {
                server.state().marker = Vec::from_iter(marker.map(value));
                assert_has(&format!("{:?}", writer.finish()), expected);
            });
        }
    }

    #[test]
    fn while_following_only_new_keys_lengthen_the_marker_and_a_refused_key_is_kept() {
        with_writer(300, |writer, server| {
            writer.follow();
            server.set("SADD => -ERR no");
            let lengths = [false, true, false].map(|is_rewriting| {
                writer.is_rewriting = is_rewriting;
                writer.write(1, b"k", &[b"SADD", b"k", b"a"]).and_then(|()| writer.drain()).expect("it is applied");
                server.state().marker.len()
            });
            assert_eq!(lengths, [2, 2, 3]);
            assert_eq!(Vec::from_iter(writer.take_refused().into_keys()), [(1, b"k".to_vec())]);
            assert_eq!((writer.take_refused().len(), writer.report.losses()), (0, 0));
        });
    }

    #[test]
    fn a_batch_without_a_reply_is_sent_again_only_if_the_marker_lacks_it() {
        for rules in ["MULTI => cut then OK", "EXEC => cut then OK"] {
            with_writer(300, |writer, server| {
                server.set(rules);
                writer.write(2, b"k", &[b"RPUSH", b"k", b"a"]).and_then(|()| writer.finish()).expect("it is applied");
                assert_eq!(server.state().writes, ["2: RPUSH k a"], "{rules}");
            });
        }
    }
}
