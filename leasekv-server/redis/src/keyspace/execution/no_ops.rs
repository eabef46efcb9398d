//! Recognizes the writes that would change nothing, and computes their replies without touching the keys.
//!
//! Running a write and looking for changes would not do: some, such as those of `XACK`, leave no common trace, and even
//! looking up a key for a write may remove it. So the [command table](NoOp) says which state of its keys makes a write
//! do nothing. The reply comes from the command's own handler, on a scratch keyspace that has the same state.
//!
//! A missing key may still have elements: those of a pop that [will be returned](super::returns). `DEL` or `EXPIRE` affects
//! them only through the log. Only the pop's member knows of the return, and it may lag by any time. So such a write is
//! logged if this process has ever run a blocking pop on its key.

use std::hash::BuildHasher;
use std::sync::PoisonError;

use rustc_hash::FxBuildHasher;

use super::attempt::GiveUp;
use super::returns::is_plain_pop;
use super::scripts::Program;
use crate::database::split_prefix;
use crate::keyspace::Keyspace;
use crate::keyspace::storage::item::Item;
use crate::reply::Reply;
use crate::table::{Kind, NoOp, Spec, find};

/// A Bloom filter of the keys of blocking pops. A false positive only costs a log entry.
#[derive(Debug, Default)]
pub(in crate::keyspace) struct PoppedKeys(Vec<u8>);

impl PoppedKeys {
    const BYTES: usize = 32 << 10;

    /// The position of each key's byte, and its bit.
    fn bits<'a>(spec: &Spec, args: &'a [&[u8]]) -> impl Iterator<Item = (usize, u8)> + use<'a> {
        let hashes = spec.keys(args).map(|key| FxBuildHasher.hash_one(key) as usize);
        hashes.map(|hash| (hash / 8 % Self::BYTES, 1 << (hash % 8)))
    }

    #[inline]
    pub(super) fn note(&mut self, spec: &Spec, args: &[&[u8]]) {
        if is_plain_pop(spec) {
            self.0.resize(Self::BYTES, 0);
            Self::bits(spec, args).for_each(|(at, bit)| self.0[at] |= bit);
        }
    }

    fn may_affect_return(&self, spec: &Spec, args: &[&[u8]]) -> bool {
        !self.0.is_empty()
            && !spec.properties.keeps_elements
            && Self::bits(spec, args).any(|(at, bit)| self.0[at] & bit != 0)
    }
}

/// The state of its keys because of which a write does nothing.
enum Cause<'k> {
    Missing,
    Exists(&'k Item),
}

impl Keyspace {
    /// Whether a write is known to do nothing as of the last entry. `args` may have the prefix of a database.
    #[inline]
    pub fn is_no_op(&self, spec: &Spec, args: &[&[u8]]) -> bool {
        !matches!(spec.no_op, NoOp::Never) && self.cause_of_no_op(spec, args, self.time_ms()).is_some()
    }

    /// Whether a database has no such key, not even an expired one.
    pub(super) fn is_missing(&self, database: usize, key: &[u8]) -> bool {
        let items = self.replicated.databases.get(database);
        items.at(&items.locate(key)).is_none()
    }

    /// A hash of a key's value, without its TTL. `None` if the value is too large to hash at each write.
    pub fn value_hash(&self, database: usize, key: &[u8]) -> Option<u64> {
        let items = self.replicated.databases.get(database);
        items.at(&items.locate(key)).map_or(Some(0), |item| Some(FxBuildHasher.hash_one(item.packed_bytes()?)))
    }

    /// Whether the text of a known script has the name of a write in quotes. `args` is its `EVAL` or `EVALSHA`.
    pub fn script_names_write(&self, spec: &Spec, args: &[&[u8]]) -> bool {
        let is_write = |word| find(word).is_some_and(|it| it.kind == Kind::Write);
        matches!(self.program_named(spec, split_prefix(args).1[1]),
            Ok(Program::Known(script)) if script.text.split(|byte| b"'\"".contains(byte)).any(is_write))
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
            NoOp::IfMissing | NoOp::IfSourceMissing if self.local.popped_keys.may_affect_return(spec, args) => None,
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
