//! Finds the keys that a request has read, so that client tracking knows what the client may cache.
//!
//! A plain command names its keys. For a transaction or a script, the reads and writes of its commands are followed in
//! order. For example, after `GET a`, `SET a 1`, `GET b` in one transaction, the reply shows the current value of `b`,
//! which must be tracked, and an outdated value of `a`, which must be invalidated.
//!
//! If a follower's client sends a script that runs at the leader, the leader reports the keys that the script has used.
//! That report is missing or incomplete in three cases:
//!
//! - The leader, or the connection to it, fails at that moment.
//! - The scripts of one log entry name more than 4 MiB of keys.
//! - One request's scripts call commands whose total size exceeds 16 MiB.
//!
//! The follower then does not know what the client has cached. So the next write of any key invalidates the client's
//! whole cache.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::member::clients::replies::Key;
use crate::redis::database::split_prefix;
use crate::redis::keyspace::observing::Calls;
use crate::redis::op::Op;
use crate::redis::reply::Shape;
use crate::redis::statistics::resolved;
use crate::redis::transaction::commands;
use crate::redis::{Args, Kind, Spec};
use leasekv::consensus::bytes;

/// Whether a request with this reply may have read anything. An aborted transaction and an unknown script have not.
pub(super) fn may_have_read(spec: &Spec, reply: &[u8]) -> bool {
    match spec.op {
        Op::Exec => Shape::of(reply) == Shape::Array,
        Op::Evalsha | Op::EvalshaRo | Op::Fcall | Op::FcallRo => !reply.starts_with(b"-NOSCRIPT"),
        _ => true,
    }
}

/// The keys that a command names. `args` may begin with a database prefix, such as `#1` for database 1.
fn keys<'a>(spec: &Spec, args: &'a [&'a [u8]]) -> impl Iterator<Item = &'a [u8]> + use<'a> {
    let args = split_prefix(args).1;
    resolved(spec, args).keys(args)
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Access {
    /// As in Redis 7.0, a script that reads anything counts as reading the keys that it declares.
    ReadDeclared,
    Read(#[serde(with = "bytes")] Key),
    Write(#[serde(with = "bytes")] Key),
}

/// The keys that the scripts of one request have accessed, in order. Unlike [`Calls`], this omits the values, so it is
/// cheap to send to another member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Accesses {
    all: Vec<Access>,
    /// Whether the recording was cut short, so that later accesses are missing.
    is_incomplete: bool,
}

impl Accesses {
    pub(crate) fn of(calls: &Calls) -> Accesses {
        let (mut all, mut declared) = (Vec::new(), Some(Access::ReadDeclared));
        for (spec, args) in calls.iter() {
            let named = keys(spec, &args).map(Key::from);
            match spec.kind {
                Kind::Read => all.extend(declared.take().into_iter().chain(named.map(Access::Read))),
                Kind::Write => all.extend(named.map(Access::Write)),
                Kind::Connection => {}
            }
        }
        all.dedup();
        Accesses { all, is_incomplete: calls.is_incomplete }
    }

    /// The approximate size in memory. The encoded form is smaller.
    pub(crate) fn bytes(&self) -> usize {
        let key_bytes = |access: &Access| match access {
            Access::ReadDeclared => 0,
            Access::Read(key) | Access::Write(key) => key.len(),
        };
        size_of::<Accesses>() + self.all.iter().map(|access| size_of::<Access>() + key_bytes(access)).sum::<usize>()
    }
}

/// The keys that one request has read, divided into those to track and those that the request has itself overwritten.
#[derive(Debug, Default)]
pub(super) struct Footprint {
    /// The keys whose current values the reply may show, in the order in which they were read.
    pub read: Vec<Key>,
    /// The keys that the request has changed after it has read them.
    pub overwritten: BTreeSet<Key>,
    /// Whether a script may have read keys that are not listed here.
    pub is_incomplete: bool,
    /// The keys in `read` that were not overwritten after their last read.
    current: BTreeSet<Key>,
}

impl Footprint {
    /// Computes the footprint of a request. `is_changed` returns whether the request has really changed a key, since a
    /// write command may have no effect.
    pub(super) fn of(
        spec: &Spec,
        args: &[&[u8]],
        accesses: Option<&Accesses>,
        is_changed: impl Fn(&[u8]) -> bool,
    ) -> Footprint {
        let all: Vec<(&Spec, Args<'_>)> = match spec.op {
            Op::Exec => commands(split_prefix(args).1).collect(),
            _ => vec![(spec, args.into())],
        };
        let scripts: Vec<usize> = (0..all.len()).filter(|at| all[*at].0.is_script(&all[*at].1)).collect();
        let is_incomplete = !scripts.is_empty() && accesses.is_none_or(|known| known.is_incomplete);
        let mut footprint = Footprint { is_incomplete, ..Footprint::default() };
        for (at, (spec, args)) in all.iter().enumerate() {
            if !spec.is_script(args) {
                footprint.add(spec, args, &is_changed);
            } else if scripts.first() == Some(&at) || scripts.last() == Some(&at) {
                // `accesses` does not say which script of a transaction made which call. So replay all accesses twice:
                // at the first script, and at the last script. Each access then appears at both the earliest and the
                // latest point at which it can have happened, which covers every possible order. This can cause a
                // needless invalidation, but never misses one.
                for access in accesses.iter().flat_map(|known| &known.all) {
                    match access {
                        Access::ReadDeclared => {
                            let declared = scripts.iter().flat_map(|at| keys(all[*at].0, &all[*at].1));
                            declared.for_each(|key| footprint.add_read(key));
                        }
                        Access::Read(key) => footprint.add_read(key),
                        Access::Write(key) => footprint.add_write(key, &is_changed),
                    }
                }
            }
        }
        // Keep only the keys that were not overwritten, each of them once.
        footprint.read.retain(|key| footprint.current.remove(key));
        footprint
    }

    fn add(&mut self, spec: &Spec, args: &[&[u8]], is_changed: impl Fn(&[u8]) -> bool) {
        let kind = resolved(spec, split_prefix(args).1).kind;
        for key in keys(spec, args) {
            match kind {
                Kind::Read => self.add_read(key),
                Kind::Write => self.add_write(key, &is_changed),
                Kind::Connection => {}
            }
        }
    }

    fn add_write(&mut self, key: &[u8], is_changed: impl Fn(&[u8]) -> bool) {
        if is_changed(key) {
            self.overwritten.extend(self.current.take(key));
        }
    }

    fn add_read(&mut self, key: &[u8]) {
        if !self.current.contains(key) {
            let key = Key::from(key);
            self.current.insert(Key::clone(&key));
            self.read.push(key);
        }
    }
}
