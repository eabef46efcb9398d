//! Recognizes the writes that would change nothing, and computes their replies without touching the keys.
//!
//! Running a write and looking for changes would not do: some, such as those of `XACK`, leave no common trace, and even
//! looking up a key for a write may remove it. So the [command table](NoOp) says which state of its keys makes a write
//! do nothing. The reply comes from the command's own handler, on a scratch keyspace that has the same state.

use std::sync::PoisonError;

use super::attempt::GiveUp;
use crate::redis::database::split_prefix;
use crate::redis::keyspace::Keyspace;
use crate::redis::keyspace::storage::item::Item;
use crate::redis::reply::Reply;
use crate::redis::table::{NoOp, Spec};

/// The state of its keys because of which a write does nothing.
enum Cause<'k> {
    Missing,
    Exists(&'k Item),
}

impl Keyspace {
    /// Whether a write is known to do nothing as of the last entry. `args` may have the prefix of a database.
    #[inline]
    pub(crate) fn is_no_op(&self, spec: &Spec, args: &[&[u8]]) -> bool {
        !matches!(spec.no_op, NoOp::Never) && self.cause_of_no_op(spec, args, self.time_ms()).is_some()
    }

    /// A key that has expired by `now_ms` is neither missing nor there, because the write would remove it.
    fn cause_of_no_op(&self, spec: &Spec, prefixed: &[&[u8]], now_ms: u64) -> Option<Cause<'_>> {
        let (database, args) = split_prefix(prefixed);
        spec.check_arity(args).ok()?;
        let items = self.replicated.databases.get(database);
        let stored = || spec.keys(args).map(|key| items.at(&items.locate(key)));
        let no_op = match spec.no_op {
            NoOp::ByOptions(decide) => decide(args),
            no_op => no_op,
        };
        match no_op {
            NoOp::Never | NoOp::ByOptions(_) => None,
            NoOp::IfMissing => stored().all(|item| item.is_none()).then_some(Cause::Missing),
            NoOp::IfSourceMissing => stored().next()?.is_none().then_some(Cause::Missing),
            NoOp::IfExists => {
                let is_alive = |item: &&Item| items.is_alive(item) && !items.item_expires_by(item, None, now_ms);
                stored().flatten().find(is_alive).map(Cause::Exists)
            }
        }
    }

    /// Writes the reply to a write if it does nothing at `now_ms`. Otherwise `reply` may have a part of one.
    pub(super) fn answer_no_op(
        &self,
        spec: &Spec,
        prefixed: &[&[u8]],
        now_ms: u64,
        reply: &mut Reply,
    ) -> Result<(), GiveUp> {
        let cause = self.cause_of_no_op(spec, prefixed, now_ms).ok_or(GiveUp::Change)?;
        let (database, args) = split_prefix(prefixed);
        spec.check_version(args, self.clock().log_version()).map_err(|_| GiveUp::Unsuitable)?;
        let mut kept = self.local.scratch.lock().unwrap_or_else(PoisonError::into_inner);
        let scratch = kept.get_or_insert_with(|| Box::new(Keyspace::new(self.seed())));
        scratch.replicated.databases.all_mut().for_each(|items| items.clock = self.clock());
        if let Cause::Exists(item) = cause {
            let items = scratch.replicated.databases.get_mut(database);
            items.put(&items.locate(item.key()), item.clone());
        }
        let result = scratch.run_write(database, spec, args, reply);
        if let Cause::Exists(item) = cause {
            let items = scratch.replicated.databases.get_mut(database);
            items.remove(items.locate(item.key()));
            items.activity.changed.clear();
        }
        debug_assert!(scratch.is_empty(), "{} has created a key", spec.name);
        if kept.take_if(|scratch| !scratch.is_empty()).is_some() {
            return Err(GiveUp::Change);
        }
        result.map_err(|_| GiveUp::Unsuitable)
    }
}
