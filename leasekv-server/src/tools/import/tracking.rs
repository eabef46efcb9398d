//! Collects the names of the keys that change at the *source*, the Redis that `import --follow` copies. This uses
//! `CLIENT TRACKING ON BCAST`. The [main thread](super::following) takes the names, and copies those keys again. A key
//! is *selected* if `--match` and `--exclude` allow it to be copied.
//!
//! The source pushes an invalidation message for each change, and unread messages would fill its memory. So a dedicated
//! thread reads them continuously, and keeps the names in a set until the import takes them. The thread sends `PING` in
//! a loop. That detects a dead connection, and lets [`Tracking::sync`] wait for the messages that are still in transit.
//!
//! Whenever names may have been missed, for example after a reconnect or when the set has grown too large, we record a
//! *gap*. The import must then compare all keys again.
//!
//! The messages do not say which database a key is in. `XSETID`, `SWAPDB` and changes to consumer groups cause no
//! message at all, so [`mirror`](super::mirror) polls for them.
//!
//! By default, Redis limits the output buffer of a subscriber, but not that of a normal client. So the connection also
//! subscribes to a channel. If the import is frozen or partitioned, the source then closes the connection instead of
//! running out of memory.
//!
//! That limit applies to each connection, including a broken one that the source still considers open. So after a
//! reconnect, we close the previous connection with `CLIENT KILL ID`, or print that command if it is not allowed.
//! Connections left by earlier `import` processes appear in the source's `CLIENT LIST TYPE pubsub` with the flag `t`.
//!
//! One kind of write is missed: a `BITFIELD` that fails by `OVERFLOW FAIL` can still create a string, or pad it with
//! zeros, and the source reports no name for it.

use std::collections::{BTreeSet, HashSet};
use std::hash::BuildHasher;
use std::sync::{Condvar, Mutex, MutexGuard};
use std::time::Duration;

use super::connection::{Connection, ConnectionError, Value};
use super::error::Error;
use super::link::{Dialer, Link};
use super::report::Report;
use super::source::SourceDialer;
use crate::server::outbound::remote::ErrorReply;

/// The pause between two `PING`s.
const INTERVAL: Duration = Duration::from_millis(10);
/// The memory limit for names. When it is exceeded, all names are dropped, and a gap is recorded.
const MAX_BYTES: usize = 64 << 20;
/// The memory overhead of each name.
const BYTES_PER_NAME: usize = 64;
/// The maximum number of names that a [`ChangeCount`] remembers. Any other name is counted each time it is reported.
const MAX_DISTINCT: usize = 100_000;
/// The channel to which the connection subscribes. Nothing is published on it.
const CHANNEL: &str = "leasekv:import";

pub(super) type Names = BTreeSet<Vec<u8>>;

/// The message for a source that cannot be followed. `error` is its reply.
pub(super) fn refusal(source: &str, problem: &str, error: &str) -> String {
    let advice = advice(error, "+client|tracking +ping +info");
    format!("{source} cannot be followed: {problem}. Nothing was imported. Instead, {advice}")
}

/// Advises how to proceed. It suggests adding the ACL rules `rights` only if the source's `error` is about permissions.
fn advice(error: &str, rights: &str) -> String {
    const PLAIN: &str = "stop the writers, and import without --follow";
    match ErrorReply::parse(error) {
        ErrorReply::NoPermission => format!("add {rights} to the user's ACL if you can, and import again. Or {PLAIN}"),
        _ => PLAIN.to_owned(),
    }
}

/// Counts the distinct keys that have changed, selected or not. The count is an upper bound. `SCAN` may omit keys that
/// are created or deleted while it runs, and this count says how many omissions are acceptable.
#[derive(Default)]
struct ChangeCount {
    hashes: HashSet<u64>,
    count: u64,
}

impl ChangeCount {
    fn add(&mut self, name: &[u8]) {
        let hash = self.hashes.hasher().hash_one(name);
        self.count += u64::from(!self.hashes.contains(&hash));
        self.hashes.extend((self.hashes.len() < MAX_DISTINCT).then_some(hash));
    }
}

#[derive(Default)]
struct State {
    change_count: ChangeCount,
    /// How many times the source has reported a selected key.
    sent: u64,
    /// The changed keys that have not been taken yet.
    names: Names,
    /// The memory that `names` takes.
    bytes: usize,
    /// The reason for the current gap; `None` if no names were missed.
    gap: Option<&'static str>,
    is_flushed: bool,
    /// The number of replies to `PING`.
    replies: u64,
    /// Why the thread has ended.
    failure: Option<Error>,
    is_stopped: bool,
}

impl State {
    fn add(&mut self, name: Vec<u8>) {
        let bytes = name.len() + BYTES_PER_NAME;
        self.bytes += if self.names.insert(name) { bytes } else { 0 };
        if self.bytes > MAX_BYTES {
            self.overflow();
        }
    }

    /// Processes the payload of an invalidation message: a list of names, or null after a flush.
    fn invalidate(&mut self, contents: Option<Value>, is_selected: impl Fn(&[u8]) -> bool) {
        let Some(Value::List(names)) = contents else {
            self.is_flushed = true;
            return;
        };
        for name in names {
            self.change_count.add(name.bytes());
            match name {
                Value::Text(name) if is_selected(&name) => {
                    self.sent += 1;
                    self.add(name);
                }
                Value::Text(_) => {}
                // The name was too long to keep. The gap causes a scan of all keys, which finds this key and reports
                // that it cannot be copied.
                _ => self.gap = Some("a key with a very long name has changed"),
            }
        }
    }

    fn overflow(&mut self) {
        (self.names, self.bytes, self.gap) = (Names::new(), 0, Some("keys have changed faster than they were copied"));
    }
}

/// The state that the tracking thread shares with the main thread.
#[derive(Default)]
pub(super) struct Tracking {
    state: Mutex<State>,
    has_replied: Condvar,
}

impl Tracking {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no thread panics")
    }

    /// The body of the tracking thread. It returns when the [`stopper`](Self::stopper) is dropped, after a fatal error,
    /// or when the source has been unavailable for `timeout`.
    pub(super) fn collect(&self, source: SourceDialer, timeout: Duration) {
        let (report, selection) = (Report::new(), source.selection());
        let dialer = TrackingDialer { source, tracking: self, is_first: true, last_id: None, report: &report };
        let mut link = Link::new(dialer, timeout, &report);
        while !self.state().is_stopped {
            match link.attempt(|connection| self.ping(connection, |name| selection.matches(name))) {
                Ok(Some(())) => {
                    link.note_progress();
                    self.state().replies += 1;
                }
                Ok(None) => {}
                Err(problem) => {
                    let mut state = self.state();
                    (state.failure, state.is_stopped) = (Some(problem), true);
                }
            }
            self.has_replied.notify_all();
            std::thread::sleep(INTERVAL);
        }
    }

    /// Sends `PING`, and processes the push messages that arrive before its reply.
    fn ping(&self, connection: &mut Connection, is_selected: impl Fn(&[u8]) -> bool) -> Result<(), ConnectionError> {
        let mut reply = connection.call(&[b"PING"])?;
        loop {
            match reply {
                Value::List(mut message) if message.first().is_some_and(|kind| kind.bytes() == b"invalidate") => {
                    self.state().invalidate(message.pop(), &is_selected);
                }
                Value::List(_) => {}
                Value::LongReply => self.state().overflow(),
                _ => return Ok(()),
            }
            reply = connection.reply()?;
        }
    }

    /// Returns a value that ends the thread when it is dropped.
    pub(super) fn stopper(&self) -> impl Drop {
        struct Stopper<'a>(&'a Tracking);
        impl Drop for Stopper<'_> {
            fn drop(&mut self) {
                self.0.state().is_stopped = true;
            }
        }
        Stopper(self)
    }

    /// Waits until every change made before this call has been recorded, either by its key's name or as a gap.
    pub(super) fn sync(&self) -> Result<(), Error> {
        let state = self.state();
        // Wait for three replies. The first may answer a `PING` that was sent before this call. The second may overtake
        // invalidations, which Redis sends at the end of an event loop iteration. The third arrives after them.
        let wanted = state.replies + 3;
        drop(self.has_replied.wait_while(state, |it| it.replies < wanted && it.failure.is_none()));
        self.check()
    }

    /// Fails if the thread has ended.
    pub(super) fn check(&self) -> Result<(), Error> {
        self.state().failure.clone().map_or(Ok(()), Err)
    }

    /// Whether a database has been emptied.
    pub(super) fn is_flushed(&self) -> bool {
        self.state().is_flushed
    }

    /// Removes and returns all names. Read a key only after taking its name, so that any later change adds the name
    /// again.
    pub(super) fn take(&self) -> Names {
        let mut state = self.state();
        state.bytes = 0;
        std::mem::take(&mut state.names)
    }

    /// How many times the source has reported a selected key so far.
    pub(super) fn sent(&self) -> u64 {
        self.state().sent
    }

    /// An upper bound on the number of keys that have changed since [`reset_change_count`](Self::reset_change_count).
    /// It is not valid after a gap.
    pub(super) fn change_count(&self) -> u64 {
        self.state().change_count.count
    }

    pub(super) fn reset_change_count(&self) {
        self.state().change_count = ChangeCount::default();
    }

    pub(super) fn peek(&self) -> Names {
        self.state().names.clone()
    }

    /// Adds the names of keys that must be copied again.
    pub(super) fn add(&self, names: impl IntoIterator<Item = Vec<u8>>) {
        let mut state = self.state();
        names.into_iter().for_each(|name| state.add(name));
    }

    pub(super) fn has(&self, name: &[u8]) -> bool {
        self.state().names.contains(name)
    }

    pub(super) fn len(&self) -> usize {
        self.state().names.len()
    }

    /// Whether the names use a quarter of their memory limit, and should be taken soon to avoid a gap.
    pub(super) fn has_large_backlog(&self) -> bool {
        self.state().bytes > MAX_BYTES / 4
    }

    pub(super) fn note_gap(&self, reason: &'static str) {
        self.state().gap = Some(reason);
    }

    pub(super) fn has_gap(&self) -> bool {
        self.state().gap.is_some()
    }

    /// Clears the gap, if there is one, and returns its reason. The caller must then compare all keys.
    pub(super) fn take_gap(&self) -> Option<&'static str> {
        self.state().gap.take()
    }
}

/// Opens the tracking connection, and records a gap on each reconnect.
struct TrackingDialer<'a> {
    source: SourceDialer<'a>,
    tracking: &'a Tracking,
    is_first: bool,
    /// The `CLIENT ID` of the previous connection.
    last_id: Option<i64>,
    report: &'a Report,
}

impl TrackingDialer<'_> {
    /// Sends a request without which the source cannot be followed.
    fn require(&self, connection: &mut Connection, request: &str) -> Result<Value, ConnectionError> {
        let problem = match connection.call(&Vec::from_iter(request.split(' ').map(str::as_bytes)))? {
            Value::Error(error) if self.is_first => {
                refusal(&self.name(), &format!("it refuses {request}: {error}"), &error)
            }
            Value::Error(error) => format!("{} no longer allows {request}: {error}", self.name()),
            reply => return Ok(reply),
        };
        Err(ConnectionError::Fatal(problem.into()))
    }

    /// Kills the previous connection at the source, which may still consider it open and keep buffering messages for
    /// it.
    fn close_last(&self, connection: &mut Connection) -> Result<(), ConnectionError> {
        let Some(id) = self.last_id.map(|id| id.to_string()) else { return Ok(()) };
        // Without a `run_id` we cannot rule out a restart, after which the ID could belong to another client.
        if self.source.run_id.is_none()
            || connection.call(&[b"CLIENT", b"KILL", b"ID", id.as_bytes()])?.integer().is_none()
        {
            self.report.print_line(&format!(
                "warning: the lost connection may still use memory at the source, which may then evict keys or refuse \
                 writes. To close it, send the source: CLIENT KILL ID {id}"
            ));
        }
        Ok(())
    }
}

impl Dialer for TrackingDialer<'_> {
    fn name(&self) -> String {
        self.source.name()
    }

    fn dial(&mut self) -> Result<Connection, ConnectionError> {
        let mut connection = self.source.dial()?;
        self.close_last(&mut connection)?;
        self.last_id = self.require(&mut connection, "HELLO 3")?.field("id").and_then(Value::integer);
        if let Value::Error(error) = connection.call(&[b"SUBSCRIBE", CHANNEL.as_bytes()])? {
            self.report.say_once("subscription", || {
                format!(
                    "warning: the source refuses SUBSCRIBE, so an import that stalls can fill its memory. It may then evict \
                     keys or refuse writes. To rule that out, {}. The error is: {error}",
                    advice(&error, &format!("+subscribe &{CHANNEL}"))
                )
            });
        }
        self.require(&mut connection, "CLIENT TRACKING ON BCAST")?;
        if !std::mem::take(&mut self.is_first) {
            self.tracking.note_gap("the connection to the source was lost");
        }
        Ok(connection)
    }

    fn redirect(&mut self, address: String) -> Result<(), Error> {
        self.source.redirect(address)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tools::import::test_servers::value;

    #[test]
    fn too_many_names_leave_a_gap_and_repeated_ones_take_no_room() {
        let tracking = Tracking::default();
        tracking.add(vec![vec![0; 1 << 20]; 100]);
        assert_eq!((tracking.len(), tracking.has_large_backlog(), tracking.has_gap()), (1, false, false));
        tracking.add((0..64).map(|byte| vec![byte; 1 << 20]));
        assert_eq!((tracking.len(), tracking.has_gap()), (0, true));
    }

    #[test]
    fn a_message_leaves_the_selected_names_and_null_is_a_flush() {
        let tracking = Tracking::default();
        let send = |contents| tracking.state().invalidate(Some(contents), |name| name != b"other");
        send(value("[a other a b]"));
        assert_eq!(
            (tracking.sent(), tracking.change_count(), tracking.is_flushed(), tracking.has_gap()),
            (3, 3, false, false)
        );
        assert_eq!(
            (tracking.peek().len(), tracking.take().len(), tracking.len(), tracking.state().bytes),
            (2, 2, 0, 0)
        );
        tracking.reset_change_count();
        send(Value::List(vec![Value::LongText(Vec::new())]));
        send(Value::Null);
        assert_eq!((tracking.change_count(), tracking.is_flushed(), tracking.take_gap().is_some()), (1, true, true));
        assert!(!tracking.has_gap());
    }
}
