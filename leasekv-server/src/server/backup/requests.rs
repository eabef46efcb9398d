//! A backup under way: a point-in-time copy of the keyspace, which is [written as requests](Frozen::export).
//!
//! A dump has one of four formats. Format 1 has only keys. Format 2 adds scripts, the setting for keyspace
//! notifications, and a *label* that says when and from where the dump was made. Format 3 adds function libraries and
//! the TTLs of hash fields. Format 4 adds the pending entries that `XNACK` has released.

use std::io::{self, Write};
use std::sync::atomic::{AtomicUsize, Ordering};

use super::label::Format;
use crate::redis::{Frozen, Keyspace};

/// The maximum number of concurrent exports. Exports cost memory: each one keeps a frozen copy of the keyspace alive.
pub(crate) const MAX_EXPORTS: usize = 4;

static EXPORTS: AtomicUsize = AtomicUsize::new(0);

/// A point-in-time copy of the keyspace, to be dumped as Redis requests.
#[derive(Debug)]
pub struct Export {
    keys: Frozen,
    max_request_bytes: usize,
    /// `None` for format 1.
    label: Option<String>,
    /// The format to use if the export has a label.
    format: Format,
}

impl Export {
    /// Starts an export by taking a point-in-time copy of the keyspace. Returns `None` if too many exports are running.
    pub fn begin(keyspace: &Keyspace, max_request_bytes: usize) -> Option<Export> {
        let is_allowed = EXPORTS.fetch_add(1, Ordering::Relaxed) < MAX_EXPORTS;
        // Create the `Export` even if the limit is reached, because dropping it undoes the increment above.
        let (keys, format) = (keyspace.lend(), Format::of(keyspace));
        let export = Export { keys, max_request_bytes, label: None, format };
        is_allowed.then_some(export)
    }

    /// Adds a label. The export then has format 2 or later, and includes scripts, libraries and the setting for
    /// notifications.
    pub(crate) fn with_label(mut self, label: String) -> Export {
        self.label = Some(label);
        self
    }

    /// The text of the backup's first request: its format and its label. `None` for format 1. It visits all keys.
    pub(crate) fn heading(&self) -> Option<String> {
        let label = self.label.as_ref()?;
        let format = if self.keys.has_released_entries() { Format::Fourth } else { self.format };
        Some(format!("{}{label}", format.beginning()))
    }

    /// Writes the dump to `to`. Large values are split to respect the request size limit: a string, for example,
    /// becomes a `SET` followed by `APPEND`s. A single key or element is never split, and may exceed the limit.
    ///
    /// # Errors
    ///
    /// If `to` cannot be written.
    pub fn write(&self, to: &mut impl Write) -> io::Result<()> {
        self.keys.export(self.max_request_bytes, self.label.is_some(), to)
    }
}

impl Drop for Export {
    fn drop(&mut self) {
        EXPORTS.fetch_sub(1, Ordering::Relaxed);
    }
}
