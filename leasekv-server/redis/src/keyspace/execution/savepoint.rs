//! Changes that are undone again: savepoints, and running logged writes before their entry is applied.

use crate::database::split_prefix;
use crate::keyspace::Keyspace;
use crate::keyspace::storage::Replicated;
use crate::keyspace::storage::clock::Clock;
use crate::keyspace::storage::events::Setting;
use crate::keyspace::storage::known_scripts::KnownScripts;
use crate::keyspace::storage::libraries::Libraries;
use crate::keyspace::storage::tokens::Bounds;
use crate::op::{Op, handler_ops, read_ops, server_ops};
use crate::packed::{Args, unpack_with};
use crate::reply::Reply;
use crate::table::{Spec, find_write};
use crate::transaction::Reader;

/// What is needed to undo changes, besides the journals of the databases.
#[derive(Clone, Debug)]
pub(super) struct Savepoint {
    clock: Clock,
    event_setting: Setting,
    writes_in_entry: u64,
    tokens: Bounds,
    scripts: KnownScripts,
    libraries: Libraries,
    #[cfg(any(test, feature = "test-hooks"))]
    snapshot: Option<Vec<u8>>,
}

/// Passes each of an entry's `writes` to `is_found`, until that returns `true`. Returns whether it has. For a short
/// transaction, it passes the writes in that.
pub fn any_write(writes: &[u8], mut is_found: impl FnMut(&'static Spec, &[&[u8]]) -> bool) -> bool {
    any_request(writes, |spec, args| match spec.is_short_transaction() {
        true => Reader::new(args.last()).any_write(&mut is_found),
        false => is_found(spec, args),
    })
}

/// Like [`any_write`], but does not look into transactions.
fn any_request(mut writes: &[u8], mut is_found: impl FnMut(&'static Spec, &[&[u8]]) -> bool) -> bool {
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

impl Keyspace {
    pub(super) fn save(&mut self) -> Savepoint {
        // Without `..`, so that a new field does not compile until it is saved. Only applying an entry changes `parts`.
        let Replicated { databases, tokens, scripts, libraries, parts: _ } = &mut self.replicated;
        databases.begin_journal();
        Savepoint {
            tokens: tokens.bounds(),
            scripts: scripts.clone(),
            libraries: libraries.clone(),
            clock: self.clock(),
            event_setting: self.event_setting(),
            writes_in_entry: self.writes_in_entry,
            #[cfg(any(test, feature = "test-hooks"))]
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
        self.replicated.tokens.restore(savepoint.tokens);
        self.replicated.scripts = savepoint.scripts;
        self.replicated.libraries = savepoint.libraries;
        #[cfg(any(test, feature = "test-hooks"))]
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
    pub fn has_savepoint(&self) -> bool {
        self.replicated.databases.has_journal()
    }

    /// Changes the replicated state as applying an entry with `clock` and `writes` will.
    ///
    /// A savepoint must be open. Nobody notices the changes: a journal turns off notifications, invalidations and
    /// statistics, and the writes with other effects at this member are run without those.
    pub(super) fn redo(&mut self, clock: Clock, writes: &[u8]) {
        assert!(self.has_savepoint(), "only applying an entry keeps its writes");
        self.set_clock(clock);
        let mut discarded = Vec::new();
        any_request(writes, |spec, args| {
            self.redo_write(spec, args, &mut Reply::discarded(&mut discarded));
            false
        });
    }

    /// The `match` has no `_`, so a new write does not compile until it is clear what running it twice does.
    fn redo_write(&mut self, spec: &Spec, prefixed: &[&[u8]], reply: &mut Reply) {
        let database = split_prefix(prefixed).0;
        match spec.op {
            // A handler reaches only its database, which has a journal.
            handler_ops!() | Op::Container
            // These also change only the databases. A logged `EXEC` removes watches, or is a short transaction.
            | Op::Copy | Op::Move | Op::Flushall | Op::Flushdb | Op::Watch | Op::Exec
            | Op::Expire | Op::Expireat | Op::Pexpire | Op::Pexpireat
            // The savepoint has what these change, if anything.
            | Op::KeepScript | Op::KeepLibrary | Op::ForgetLibraries | Op::SetEvents | Op::MarkPlace | Op::MarkReply
            // It has the tokens, too. A `ONCE` that publishes is not logged as such, because it needs a trial.
            | Op::Once | Op::KeepToken
            // A log with trials has the outcomes of these instead.
            | Op::Eval | Op::Evalsha | Op::Fcall | Op::Script
            | Op::Function | Op::FunctionDelete | Op::FunctionFlush | Op::FunctionLoad => {
                self.write_as_logged(spec, prefixed, reply);
            }
            // Subscribers get the message only when the entry is applied.
            Op::Publish | Op::Spublish => self.begin_write(database),
            // This member's cache of scripts stays until then.
            Op::ForgetScripts => self.replicated.scripts = KnownScripts::default(),
            read_ops!() | server_ops!() => unreachable!("`find_write` finds only writes"),
        }
    }
}
