//! Collects the names of the keys that change at the source, with `CLIENT TRACKING ON BCAST`.
//!
//! A thread reads them all the time, because unread names would fill the source's memory. It asks with `PING`, so it
//! also notices a dead connection. The names have no database. Changes of consumer groups, `XSETID` and `SWAPDB` send none.

use std::collections::BTreeSet;
use std::sync::{Condvar, Mutex, MutexGuard};
use std::time::Duration;

use super::connection::{Connection, Trouble, Value};
use super::link::{Dialer, Link};
use super::report::Report;
use super::source::SourceDialer;

/// The pause between two `PING`s.
const INTERVAL: Duration = Duration::from_millis(10);
/// The most memory for names. Beyond it, they are dropped, and there is a gap.
const MAX_BYTES: usize = 64 << 20;
/// The memory for a name besides its bytes.
const BYTES_PER_NAME: usize = 64;

pub(super) type Names = BTreeSet<Vec<u8>>;

/// The message for a source that cannot be followed.
pub(super) fn refusal(source: &str, problem: &str) -> String {
    format!(
        "{source} cannot be followed: {problem}. Nothing was imported. Following needs Redis 6 or later with HELLO, CLIENT \
         TRACKING and INFO; in an ACL, add +client|tracking +ping +info. Or stop the writers, and import without --follow"
    )
}

#[derive(Default)]
struct State {
    names: Names,
    bytes: usize,
    /// Why names may be missing.
    gap: Option<&'static str>,
    is_flushed: bool,
    /// The number of replies to `PING`.
    replies: u64,
    /// Why the thread has ended.
    failure: Option<String>,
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

    /// Takes the contents of a message: a list of names, or null after a flush.
    fn invalidate(&mut self, contents: Option<Value>, is_selected: impl Fn(&[u8]) -> bool) {
        let Some(Value::List(names)) = contents else {
            self.is_flushed = true;
            return;
        };
        for name in names {
            match name {
                Value::Text(name) if is_selected(&name) => self.add(name),
                Value::Text(_) => {}
                // Only a scan reports such a key.
                _ => self.gap = Some("a key with a very long name has changed"),
            }
        }
    }

    fn overflow(&mut self) {
        (self.names, self.bytes, self.gap) = (Names::new(), 0, Some("keys have changed faster than they were copied"));
    }
}

/// What the thread and the import share.
#[derive(Default)]
pub(super) struct Tracking {
    state: Mutex<State>,
    has_replied: Condvar,
}

impl Tracking {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no thread panics")
    }

    /// The body of the thread. It ends with its [`stopper`](Self::stopper), or if the source is unavailable for `patience`.
    pub(super) fn collect(&self, source: SourceDialer, patience: Duration) {
        let (report, selection) = (Report::new(), source.selection());
        let mut link = Link::new(TrackingDialer { source, tracking: self, is_first: true }, patience, &report);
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

    /// Takes the messages that come before the reply to a `PING`.
    fn ping(&self, connection: &mut Connection, is_selected: impl Fn(&[u8]) -> bool) -> Result<(), Trouble> {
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

    /// Waits until all changes before this call have left their names, or a gap.
    pub(super) fn sync(&self) -> Result<(), String> {
        let state = self.state();
        // The first reply may be to an earlier `PING`. The second may overtake the names of the source's same turn.
        let wanted = state.replies + 3;
        drop(self.has_replied.wait_while(state, |it| it.replies < wanted && it.failure.is_none()));
        self.check()
    }

    /// Fails if the thread has ended.
    pub(super) fn check(&self) -> Result<(), String> {
        self.state().failure.clone().map_or(Ok(()), Err)
    }

    /// Whether a database has been emptied.
    pub(super) fn is_flushed(&self) -> bool {
        self.state().is_flushed
    }

    /// Takes all names. A key must be read after its name was taken, so that a later change leaves it again.
    pub(super) fn take(&self) -> Names {
        let mut state = self.state();
        state.bytes = 0;
        std::mem::take(&mut state.names)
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

    /// Whether the names should be taken soon, to avoid a gap.
    pub(super) fn is_filling(&self) -> bool {
        self.state().bytes > MAX_BYTES / 4
    }

    pub(super) fn note_gap(&self, reason: &'static str) {
        self.state().gap = Some(reason);
    }

    pub(super) fn has_gap(&self) -> bool {
        self.state().gap.is_some()
    }

    /// Returns why names may be missing. All keys must be compared after this call.
    pub(super) fn take_gap(&self) -> Option<&'static str> {
        self.state().gap.take()
    }
}

struct TrackingDialer<'a> {
    source: SourceDialer<'a>,
    tracking: &'a Tracking,
    is_first: bool,
}

impl Dialer for TrackingDialer<'_> {
    fn name(&self) -> String {
        self.source.name()
    }

    fn dial(&mut self) -> Result<Connection, Trouble> {
        let mut connection = self.source.dial()?;
        for request in ["HELLO 3", "CLIENT TRACKING ON BCAST"] {
            if let Value::Error(error) = connection.call(&Vec::from_iter(request.split(' ').map(str::as_bytes)))? {
                return Err(Trouble::Lasting(match self.is_first {
                    true => refusal(&self.name(), &format!("it refuses {request}: {error}")),
                    false => format!("{} no longer allows {request}: {error}", self.name()),
                }));
            }
        }
        if !std::mem::take(&mut self.is_first) {
            self.tracking.note_gap("the connection to the source was lost");
        }
        Ok(connection)
    }

    fn redirect(&mut self, address: String) -> Result<(), String> {
        self.source.redirect(address)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn too_many_names_leave_a_gap_and_repeated_ones_take_no_room() {
        let tracking = Tracking::default();
        tracking.add(vec![vec![0; 1 << 20]; 100]);
        assert_eq!((tracking.len(), tracking.is_filling(), tracking.has_gap()), (1, false, false));
        tracking.add((0..64).map(|byte| vec![byte; 1 << 20]));
        assert_eq!((tracking.len(), tracking.has_gap()), (0, true));
    }
}
