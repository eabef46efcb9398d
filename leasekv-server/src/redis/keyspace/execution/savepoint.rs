//! Changes that are undone again: savepoints, and running logged writes before their entry is applied.

use crate::redis::database::split_prefix;
use crate::redis::keyspace::Keyspace;
use crate::redis::keyspace::storage::clock::Clock;
use crate::redis::keyspace::storage::events::Setting;
use crate::redis::keyspace::storage::known_scripts::KnownScripts;
use crate::redis::keyspace::storage::libraries::Libraries;
use crate::redis::op::Op;
use crate::redis::packed::{Args, unpack_with};
use crate::redis::reply::{Protocol, Reply};
use crate::redis::table::{Spec, find_write};

/// What is needed to undo changes, besides the journals of the databases.
#[derive(Clone, Debug)]
pub(super) struct Savepoint {
    clock: Clock,
    event_setting: Setting,
    writes_in_entry: u64,
    tokens: usize,
    scripts: KnownScripts,
    libraries: Libraries,
    #[cfg(test)]
    snapshot: Option<Vec<u8>>,
}

/// Passes each of an entry's `writes` to `is_found`, until that returns `true`. Returns whether it has.
pub(crate) fn any_write(mut writes: &[u8], mut is_found: impl FnMut(&'static Spec, &[&[u8]]) -> bool) -> bool {
    let mut args = Args::new();
    while let Some(rest) = unpack_with(writes, |word| args.push(word)) {
        if find_write(split_prefix(&args).1[0]).is_some_and(|spec| is_found(spec, &args)) {
            return true;
        }
        writes = rest;
        args.clear();
    }
    false
}

/// Whether a trial can run on top of these logged writes. A `ONCE` may evict older tokens, which cannot be undone.
pub(crate) fn can_redo(writes: &[u8]) -> bool {
    !any_write(writes, |spec, _| spec.op == Op::Once)
}

impl Keyspace {
    pub(super) fn save(&mut self) -> Savepoint {
        self.replicated.databases.begin_journal();
        Savepoint {
            clock: self.clock(),
            event_setting: self.event_setting(),
            writes_in_entry: self.writes_in_entry,
            tokens: self.replicated.tokens.all().len(),
            scripts: self.replicated.scripts.clone(),
            libraries: self.replicated.libraries.clone(),
            #[cfg(test)]
            snapshot: self.small_snapshot(),
        }
    }

    /// Undoes all changes since `savepoint`, which must be the latest one.
    pub(super) fn restore(&mut self, savepoint: Savepoint) {
        self.replicated.databases.undo_journal();
        for items in self.replicated.databases.all_mut() {
            (items.clock, items.event_setting) = (savepoint.clock, savepoint.event_setting);
            items.activity.changed.clear();
        }
        self.writes_in_entry = savepoint.writes_in_entry;
        self.replicated.tokens.truncate(savepoint.tokens);
        self.replicated.scripts = savepoint.scripts;
        self.replicated.libraries = savepoint.libraries;
        #[cfg(test)]
        assert!(
            savepoint.snapshot.is_none() || savepoint.snapshot == self.small_snapshot(),
            "an undone trial changes the snapshot"
        );
    }

    /// Like [`restore`](Self::restore), but leaves the savepoint open.
    pub(super) fn return_to(&mut self, savepoint: &Savepoint) {
        self.restore(savepoint.clone());
        self.replicated.databases.begin_journal();
    }

    /// Whether the keys may hold changes that are not committed.
    pub(crate) fn has_savepoint(&self) -> bool {
        self.replicated.databases.has_journal()
    }

    /// The whole snapshot, if the keyspace is small. Tests compare it after undoing, and after applying an outcome.
    #[cfg(test)]
    pub(crate) fn small_snapshot(&self) -> Option<Vec<u8>> {
        let mut chunk = None;
        // Other tests count the server's allocations, and these are not its own.
        allocation_counter::opt_out(|| {
            chunk = (self.bytes() < 128 << 10).then(|| self.freeze().encode_chunk(0, 1 << 20).0);
        });
        chunk
    }

    /// Changes the replicated state as applying an entry with `clock` and `writes` will, provided that [`can_redo`].
    ///
    /// A savepoint must be open. Nobody notices the changes: a journal turns off notifications, invalidations and
    /// statistics, and the writes with other effects at this member are run without those.
    pub(super) fn redo(&mut self, clock: Clock, writes: &[u8]) {
        assert!(self.has_savepoint(), "only applying an entry keeps its writes");
        self.set_clock(clock);
        let mut discarded = Vec::new();
        any_write(writes, |spec, args| {
            match (spec.op, split_prefix(args)) {
                (Op::Publish | Op::Spublish, (database, _)) => self.begin_write(database),
                (Op::ForgetScripts, _) => self.replicated.scripts = KnownScripts::default(),
                (Op::KeepToken, (_, [_, token, reply])) => {
                    if self.replicated.tokens.reply(token).is_none() {
                        self.replicated.tokens.push(token, reply);
                    }
                }
                _ => self.write_as_logged(spec, args, &mut Reply::new(Protocol::Resp2, &mut discarded)),
            }
            discarded.clear();
            false
        });
    }
}
