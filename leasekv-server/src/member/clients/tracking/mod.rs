//! Implements `CLIENT TRACKING`: sends an invalidation to a client when a key that it may have cached changes. Each
//! member does this for its own clients while it applies the log.
//!
//! The difficulty is the order. If a read were recorded after a later write to its key had been processed, or if the
//! invalidation overtook the read's reply, the client would cache the old value forever. So each request is processed
//! at its position in the log, in three steps:
//!
//! 1. All changes before the request are turned into invalidations.
//! 2. The request's own changes are turned into invalidations.
//! 3. The keys that the request has read are added to the *table* of tracked keys and their readers, so that any later
//!    change finds them.
//!
//! Invalidations go into the same stream as the replies, always after the replies that they invalidate.
//!
//! For a request that has had a [trial](crate::redis::keyspace::trial), the log has only the outcome. Such a *tried* request
//! is not in the log itself, so the three steps happen when its writes are applied. A request's writes are identified
//! by their byte range in the outcome. Its reply is sent only when the whole outcome is applied, so the invalidations
//! are held back until then.
//!
//! As in Redis, a key is tracked by its name alone, whatever its database.
//!
//! | module | contents |
//! | --- | --- |
//! | `table` | the keys that clients have read |
//! | `broadcasts` | the prefixes of clients in `BCAST` mode |
//! | `footprint` | the keys that a request has read |
//! | this module | the tracking clients, and the order of reads, changes and invalidations |

mod broadcasts;
mod footprint;
mod table;

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;

use super::replies::{Invalidations, Readers, Replies};
use super::request::{ConnectionId, Submitted, Viewers};
use super::served::Served;
use crate::redis::keyspace::observing::{Calls, Change};
use crate::redis::packed::packed_len;
use crate::redis::{Keyspace, pack, unpack};
use broadcasts::Broadcasts;
use footprint::{Footprint, may_have_read};
use table::Table;

pub(crate) use super::replies::{Invalidation, Key};
pub(crate) use super::request::Interest;
pub(crate) use footprint::Accesses;

/// Redis' default of `tracking-table-max-keys`.
const DEFAULT_MAX_KEYS: usize = 1_000_000;

/// How a client tracks keys.
#[derive(Clone, Debug, Default)]
pub(crate) struct Mode {
    /// `NOLOOP`: the client gets no invalidations for its own writes.
    pub(crate) skips_own_writes: bool,
    /// The key prefixes for `BCAST` mode, in which it does not matter what the client reads. There is at least one in
    /// that mode, and none in the default mode.
    pub(crate) prefixes: Vec<Key>,
}

/// The numbers that `INFO` reports.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TrackingStats {
    pub(crate) clients: usize,
    pub(crate) keys: usize,
    /// Pairs of a key and a client.
    pub(crate) items: usize,
    pub(crate) prefixes: usize,
}

/// What a member knows about the scripts of a request.
#[derive(Debug)]
pub(crate) enum Scripts {
    /// The scripts ran at this member, which recorded the commands that they called.
    Recorded(Calls),
    /// The scripts ran at the leader, which reported the keys that they accessed.
    Reported(Accesses),
}

/// A [tracked or monitored](Interest) request that has run in a trial. It is kept until the trial's outcome is applied.
#[derive(Debug)]
pub(crate) struct TriedRequest {
    request: Submitted,
    args: Vec<u8>,
    calls: Option<Calls>,
    may_have_read: bool,
    /// The byte range of the request's writes in the outcome.
    writes: Range<usize>,
}

impl TriedRequest {
    pub(crate) fn new(
        request: Submitted,
        args: &[&[u8]],
        reply: &[u8],
        calls: Option<Calls>,
        writes: Range<usize>,
    ) -> TriedRequest {
        let mut packed = Vec::new();
        pack(if request.interest.tracks_reads { args } else { &args[..1] }, &mut packed);
        TriedRequest { may_have_read: may_have_read(request.spec, reply), request, args: packed, calls, writes }
    }

    pub(crate) fn bytes(&self) -> usize {
        self.args.len() + self.calls.as_ref().map_or(0, Calls::bytes)
    }
}

/// The tracking client whose request is being applied.
#[derive(Debug)]
pub(super) struct ActiveClient {
    connection: ConnectionId,
    skips_own_writes: bool,
    /// The keys that the request has changed. The value is `true` if the table listed this client as a reader of the
    /// key. In that case, the client's invalidation for the key is already queued, unless the client uses `NOLOOP`.
    changed: BTreeMap<Box<[u8]>, bool>,
}

#[derive(Debug)]
pub(crate) struct Tracking {
    modes: BTreeMap<ConnectionId, Mode>,
    /// The clients that may have cached keys which are not in the table, because the record of a script's calls was
    /// incomplete. The next change of any key invalidates their whole cache.
    with_unknown_keys: BTreeSet<ConnectionId>,
    table: Table,
    /// The limits of the table. Beyond them, the oldest keys are invalidated. A `max_keys` of 0 means no limit.
    pub max_keys: Cell<usize>,
    pub max_bytes: usize,
    broadcasts: Broadcasts,
    active_client: Option<ActiveClient>,
    /// Invalidations that have not been added to the replies yet.
    pending: Vec<Invalidations>,
    /// The tried requests whose writes are not all applied yet.
    tried: VecDeque<TriedRequest>,
    /// How many bytes of the current outcome are applied. `None` unless tried requests are waiting for their replies.
    applied_bytes: Option<usize>,
    /// The commands that scripts have called, kept for `MONITOR` until the event loop takes them.
    pub calls: Vec<(Viewers, Calls)>,
}

impl Default for Tracking {
    fn default() -> Tracking {
        Tracking {
            modes: BTreeMap::new(),
            with_unknown_keys: BTreeSet::new(),
            table: Table::default(),
            max_keys: Cell::new(DEFAULT_MAX_KEYS),
            max_bytes: usize::MAX,
            broadcasts: Broadcasts::default(),
            active_client: None,
            pending: Vec::new(),
            tried: VecDeque::new(),
            applied_bytes: None,
            calls: Vec::new(),
        }
    }
}

impl Tracking {
    #[inline]
    fn is_on(&self) -> bool {
        !self.modes.is_empty()
    }

    pub(crate) fn stats(&self) -> TrackingStats {
        let (keys, items) = (self.table.len(), self.table.items());
        TrackingStats { clients: self.modes.len(), keys, items, prefixes: self.broadcasts.len() }
    }

    /// Starts, changes or stops tracking for a client. When a client stops, its keys stay in the table; the table is
    /// cleared when the last client stops.
    pub(crate) fn set_mode(&mut self, connection: ConnectionId, mode: Option<Mode>, keyspace: &mut Keyspace) {
        let was_on = self.is_on();
        if let Some(old) = self.modes.remove(&connection) {
            old.prefixes.iter().for_each(|prefix| self.broadcasts.leave(prefix, connection));
        }
        match mode {
            Some(mode) => {
                mode.prefixes.iter().for_each(|prefix| self.broadcasts.join(prefix, connection));
                self.modes.insert(connection, mode);
            }
            None => _ = self.with_unknown_keys.remove(&connection),
        }
        if was_on != self.is_on() {
            assert!(self.is_on() || self.broadcasts.len() + self.with_unknown_keys.len() == 0, "no client tracks keys");
            self.table = Table::default();
            keyspace.record_changes(self.is_on());
        }
    }

    /// Call this before a [tracked or monitored](Interest) request runs, or before its first write is applied.
    pub(crate) fn begin_request(&mut self, request: &Submitted, keyspace: &Keyspace) {
        self.process_changes(keyspace);
        self.active_client = self.modes.get(&request.connection).map(|mode| ActiveClient {
            connection: request.connection,
            skips_own_writes: mode.skips_own_writes,
            changed: BTreeMap::new(),
        });
    }

    /// Call this after the request's last write. Records the keys that the request has read. If the request contains
    /// scripts but `scripts` is `None`, it is assumed that they may have read any key.
    pub(crate) fn end_request(
        &mut self,
        request: &Submitted,
        args: &[&[u8]],
        reply: &[u8],
        scripts: Option<Scripts>,
        keyspace: &Keyspace,
    ) {
        self.end(request, args, may_have_read(request.spec, reply), scripts, keyspace);
    }

    /// Implements [`end_request`](Self::end_request). `may_have_read` is `false` if the reply shows that the request
    /// has read nothing, as after an aborted transaction.
    fn end(
        &mut self,
        request: &Submitted,
        args: &[&[u8]],
        may_have_read: bool,
        scripts: Option<Scripts>,
        keyspace: &Keyspace,
    ) {
        self.process_changes(keyspace);
        let (calls, reported) = match scripts {
            Some(Scripts::Recorded(calls)) => (Some(calls), None),
            Some(Scripts::Reported(accesses)) => (None, Some(accesses)),
            None => (None, None),
        };
        let (connection, changed) =
            (request.connection, self.active_client.take().map(|client| client.changed).unwrap_or_default());
        if request.interest.tracks_reads
            && may_have_read
            && let Some(mode) = self.modes.get(&connection)
        {
            let accesses = reported.or_else(|| calls.as_ref().map(Accesses::of));
            let mut footprint = Footprint::of(request.spec, args, accesses.as_ref(), |key| changed.contains_key(key));
            if mode.skips_own_writes {
                // The request has both read and changed these keys. The read may have seen the new value, and with
                // `NOLOOP` the client gets no invalidation for its own change. So keep tracking them.
                footprint.read.extend(footprint.overwritten);
            } else {
                // The reply may show old values of the keys that the request has overwritten. Invalidate those keys,
                // unless that is already done.
                let unreported = footprint.overwritten.into_iter().filter(|key| changed.get(&**key) == Some(&false));
                self.pending.extend(unreported.map(|key| ([connection].into(), Invalidation::Keys([key].into()))));
                if footprint.is_incomplete && !changed.is_empty() {
                    self.pending.push(([connection].into(), Invalidation::All));
                }
            }
            if footprint.is_incomplete {
                self.with_unknown_keys.insert(connection);
            }
            for key in footprint.read {
                self.table.add(key, connection, |reader| self.modes.contains_key(&reader));
            }
            self.shrink_table();
        }
        self.calls.extend(request.interest.shows_calls.zip(calls.filter(|calls| !calls.is_empty())));
    }

    /// Call this before an outcome is applied, with the requests whose replies the trial has prepared.
    pub(crate) fn begin_outcome(&mut self, tried: Vec<TriedRequest>) {
        debug_assert!(tried.is_sorted_by(|a, b| a.writes.end <= b.writes.start), "the requests are in the log's order");
        self.applied_bytes = (!tried.is_empty()).then_some(0);
        self.tried = tried.into();
    }

    /// Call this before each write in an entry.
    #[inline]
    pub(crate) fn before_write(&mut self, args: &[&[u8]], keyspace: &Keyspace) {
        if let Some(bytes) = self.applied_bytes {
            self.advance_to(bytes, keyspace);
            self.applied_bytes = Some(bytes + packed_len(args));
        }
    }

    /// Ends the tried requests whose writes end at or before this byte `position` of the outcome, and begins the
    /// request whose writes start there.
    fn advance_to(&mut self, position: usize, keyspace: &Keyspace) {
        while let Some(done) = self.tried.pop_front_if(|next| next.writes.end <= position) {
            let (args, _) = unpack(&done.args).expect("this process packed the request");
            self.end(&done.request, &args, done.may_have_read, done.calls.map(Scripts::Recorded), keyspace);
        }
        if let Some(request) =
            self.tried.front().filter(|next| next.writes.start == position).map(|next| next.request.clone())
        {
            self.begin_request(&request, keyspace);
        }
    }

    /// Delivers the invalidations for an entry. Call this once the entry is applied and its requests have their
    /// replies. Only the pops in `served` are answered after this call. These are blocked pops, such as `BLPOP`, that
    /// got an element in the entry's trial.
    ///
    /// As in Redis, the client of a served pop gets the invalidations for the entry's changes before it gets its
    /// element. But if the pop is a move, such as `BLMOVE`, the invalidation of its destination key is held back, so
    /// that it follows the reply.
    pub(crate) fn end_entry(&mut self, keyspace: &Keyspace, replies: &mut Replies, served: &Served) {
        if self.applied_bytes.take().is_some() {
            self.advance_to(usize::MAX, keyspace);
        }
        if self.is_on() {
            self.active_client = None;
            self.process_changes(keyspace);
            self.broadcasts.take_invalidations(&mut self.pending);
            let destinations = served.destinations();
            let of_destination = |to: &_| destinations.get(to).map(|key| Invalidation::Keys([Key::from(*key)].into()));
            let held = self.take_pending(|to, invalidation| of_destination(to).as_ref() == Some(invalidation));
            self.deliver(replies);
            self.pending = held;
        }
    }

    /// Call this once a snapshot has replaced the keys, before any of them is read.
    pub(crate) fn note_snapshot(&mut self, keyspace: &mut Keyspace, replies: &mut Replies) {
        keyspace.record_changes(self.is_on());
        self.invalidate_all();
        self.deliver(replies);
    }

    /// The memory of the table of tracked keys, in bytes.
    pub(crate) fn table_bytes(&self) -> usize {
        self.table.bytes()
    }

    /// Invalidates some of the oldest keys if the table takes more than `max_bytes`.
    pub(crate) fn fit_into(&mut self, max_bytes: usize) {
        if self.table.bytes() > max_bytes {
            self.shrink_table_to(self.table.bytes() / 16 * 15);
        }
    }

    /// Shrinks the table if its limit was lowered, and delivers the pending invalidations.
    pub(crate) fn end_turn(&mut self, replies: &mut Replies) {
        if self.is_on() {
            self.shrink_table();
            self.deliver(replies);
        }
    }

    /// Adds the pending invalidations to `replies`, unless they could overtake the reply to a tried request.
    pub(crate) fn deliver(&mut self, replies: &mut Replies) {
        if self.applied_bytes.is_none() {
            replies.invalidate(std::mem::take(&mut self.pending));
        }
    }

    /// Removes and returns the pending invalidations that `is_taken` selects for a receiver.
    fn take_pending(&mut self, is_taken: impl Fn(&ConnectionId, &Invalidation) -> bool) -> Vec<Invalidations> {
        let mut taken = Vec::new();
        for (readers, invalidation) in &mut self.pending {
            let selected = readers.extract_if(.., |reader| is_taken(reader, invalidation));
            taken.extend(selected.map(|reader| ([reader].into(), invalidation.clone())));
        }
        taken
    }

    /// Call this before the blocked `XREAD` of the client `reader` runs in the middle of an entry, and pass the result
    /// to [`resume`](Self::resume).
    ///
    /// The reader's pending invalidations are delivered now. That is safe because a blocked client has no tried request
    /// whose reply they could overtake.
    pub(super) fn interrupt(
        &mut self,
        reader: ConnectionId,
        keyspace: &Keyspace,
        replies: &mut Replies,
    ) -> Option<ActiveClient> {
        if self.modes.contains_key(&reader) {
            debug_assert!(
                self.tried.iter().all(|it| it.request.connection != reader),
                "a blocked client has a tried request"
            );
            self.process_changes(keyspace);
            replies.invalidate(self.take_pending(|to, _| *to == reader));
        }
        self.active_client.take()
    }

    /// Restores the request that was being applied before [`interrupt`](Self::interrupt), if any.
    pub(super) fn resume(&mut self, active_client: Option<ActiveClient>) {
        self.active_client = active_client;
    }

    /// Turns the changes that the keyspace has recorded since the last call into pending invalidations.
    fn process_changes(&mut self, keyspace: &Keyspace) {
        keyspace.take_changes(|change| match change {
            Change::Flushed => self.invalidate_all(),
            Change::Expired(key) => _ = self.invalidate(&key, None),
            Change::Written(key) => {
                let writer = self.active_client.as_ref().map(|client| (client.connection, client.skips_own_writes));
                let readers = self.invalidate(&key, writer.and_then(|(connection, skips)| skips.then_some(connection)));
                if let Some(active_client) = &mut self.active_client {
                    *active_client.changed.entry(key).or_default() |= readers.contains(&active_client.connection);
                }
            }
        });
    }

    /// Queues the invalidations for a change of `key`, for all affected clients except `skipped`. Returns the clients
    /// that had read the key.
    fn invalidate(&mut self, key: &[u8], skipped: Option<ConnectionId>) -> Readers {
        let affected = self.with_unknown_keys.extract_if(.., |connection| Some(*connection) != skipped);
        self.pending.extend(affected.map(|connection| ([connection].into(), Invalidation::All)));
        self.broadcasts.note_change(key, skipped);
        let Some((key, readers)) = self.table.remove(key) else {
            return Readers::new();
        };
        self.notify_readers(key, readers.iter().copied().filter(|reader| Some(*reader) != skipped));
        readers
    }

    /// Queues an invalidation of `key` for those `readers` that still track keys, and are not in `BCAST` mode.
    fn notify_readers(&mut self, key: Key, readers: impl Iterator<Item = ConnectionId>) {
        let readers = readers.filter(|reader| self.modes.get(reader).is_some_and(|mode| mode.prefixes.is_empty()));
        self.pending.push((readers.collect(), Invalidation::Keys([key].into())));
    }

    fn invalidate_all(&mut self) {
        // Invalidating everything supersedes the pending invalidations. Replacing them keeps the list short, however
        // often a script flushes.
        self.pending = vec![(self.modes.keys().copied().collect(), Invalidation::All)];
        self.table = Table::default();
        self.with_unknown_keys.clear();
    }

    /// Removes and invalidates the oldest keys until the table is within its limits.
    fn shrink_table(&mut self) {
        self.shrink_table_to(self.max_bytes);
    }

    fn shrink_table_to(&mut self, max_bytes: usize) {
        let max_keys = Some(self.max_keys.get()).filter(|max| *max > 0).unwrap_or(usize::MAX);
        while (self.table.len() > max_keys || self.table.bytes() > max_bytes)
            && let Some((key, readers)) = self.table.remove_oldest()
        {
            self.notify_readers(key, readers.into_iter());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::member::clients::replies::Outgoing;
    use crate::member::clients::{Clients, Pop};
    use crate::redis::look_up;
    use leasekv::consensus::Term;

    fn words(line: &str) -> Vec<&[u8]> {
        line.split(' ').map(str::as_bytes).collect()
    }

    /// Runs a request. Client 1 tracks what it reads.
    fn run(clients: &mut Clients, keyspace: &mut Keyspace, client: u64, line: &str) {
        let (args, has_tracking_on) = (words(line), client == 1);
        let interest = Interest { has_tracking_on, tracks_reads: has_tracking_on, shows_calls: None };
        let request = Submitted { interest, ..Submitted::of(client, &args) };
        clients.run(&request, &args, keyspace, |keyspace, reply| keyspace.write(request.spec, &args, reply));
    }

    /// Client 1 tracks in this mode, and has read the keys `a`, `b` and `c`.
    fn tracking(mode: Mode) -> (Clients, Keyspace) {
        let (mut clients, mut keyspace) = (Clients::new(usize::MAX), Keyspace::latest(1));
        let reader = if mode.prefixes.is_empty() { 1 } else { 2 };
        clients.tracking.set_mode(ConnectionId(1), Some(mode), &mut keyspace);
        run(&mut clients, &mut keyspace, reader, "mget a b c");
        (clients, keyspace)
    }

    /// The invalidated keys, with `*` for all.
    fn invalidated(clients: &mut Clients) -> String {
        let mut all = Vec::new();
        clients.replies.drain(|_, outgoing| match outgoing {
            Outgoing::Invalidation(Invalidation::Keys(keys)) => {
                all.extend(keys.iter().map(|it| it.escape_ascii().to_string()))
            }
            Outgoing::Invalidation(Invalidation::All) => all.push("*".to_owned()),
            _ => {}
        });
        all.join(" ")
    }

    #[test]
    fn a_client_hears_of_the_changes_that_its_mode_selects() {
        let no_loop = Mode { skips_own_writes: true, ..Mode::default() };
        let prefix = Mode { prefixes: vec![Key::from(&b"ab"[..])], ..Mode::default() };
        for (mode, writer, write, expected) in [
            (Mode::default(), 2, "mset a 1 other 1", "a"),
            (Mode::default(), 2, "#3 set b 1", "b"),
            (Mode::default(), 2, "del a", ""),
            (Mode::default(), 2, "flushall", "*"),
            (Mode::default(), 1, "set a 1", "a"),
            (no_loop.clone(), 1, "set a 1", ""),
            (no_loop, 2, "set a 1", "a"),
            (prefix, 2, "mset a 1 ab 1 abc 1 b 1", "ab abc"),
        ] {
            let (mut clients, mut keyspace) = tracking(mode);
            run(&mut clients, &mut keyspace, writer, write);
            clients.note_entry(&mut keyspace);
            assert_eq!(invalidated(&mut clients), expected, "{write}");
        }
    }

    #[test]
    fn the_oldest_keys_are_invalidated_beyond_the_limits_of_the_table() {
        assert_eq!(Tracking::default().max_keys.get(), 1_000_000);
        // A key takes about 200 bytes.
        for (max_keys, max_bytes, expected) in [(3, 700, ""), (2, 700, "a"), (0, 700, ""), (3, 300, "a b")] {
            let (mut clients, mut keyspace) = tracking(Mode::default());
            (clients.tracking.max_keys, clients.tracking.max_bytes) = (Cell::new(max_keys), max_bytes);
            clients.end_turn();
            assert_eq!(invalidated(&mut clients), expected, "{max_keys} keys, {max_bytes} bytes");
            run(&mut clients, &mut keyspace, 2, "mset a 1 b 1 c 1");
            clients.note_entry(&mut keyspace);
            assert_eq!((clients.tracking.table.items(), clients.tracking.table.bytes()), (0, 0));
        }
    }

    #[test]
    fn only_the_invalidation_of_its_own_destination_waits_for_the_reply_to_a_served_move() {
        let (mut clients, mut keyspace) = tracking(Mode::default());
        let (request, mut args) = (Submitted::of(1, &words("brpoplpush a b 0")), Vec::new());
        pack(&words("brpoplpush a b 0"), &mut args);
        clients.served.add(Pop { request, args, reply: Vec::new() }, Term(1));
        run(&mut clients, &mut keyspace, 2, "mset a 1 b 1 c 1");
        clients.note_entry(&mut keyspace);
        assert_eq!(invalidated(&mut clients), "a c");
        clients.end_turn();
        assert_eq!(invalidated(&mut clients), "b");
    }

    #[test]
    fn a_missing_script_or_an_aborted_transaction_has_read_nothing() {
        for (line, reply, expected) in [
            ("exec", "*0\r\n", true),
            ("exec", "*-1\r\n", false),
            ("evalsha x 0", "-NOSCRIPT x\r\n", false),
            ("evalsha_ro x 0", "-NOSCRIPT x\r\n", false),
            ("evalsha x 0", "-ERR x\r\n", true),
        ] {
            assert_eq!(
                may_have_read(look_up(&words(line)).expect("a command"), reply.as_bytes()),
                expected,
                "{line}: {reply}"
            );
        }
    }
}
