//! Finds the keys that a request has read, from its commands and the calls of its scripts.

use std::collections::BTreeSet;

use super::Key;
use crate::redis::database::split_prefix;
use crate::redis::keyspace::observing::Calls;
use crate::redis::reply::Shape;
use crate::redis::statistics::resolved;
use crate::redis::transaction::commands;
use crate::redis::{Args, Command, Kind, Spec};

/// Whether a request with this reply may have read anything.
pub(super) fn has_run(spec: &Spec, reply: &[u8]) -> bool {
    match spec.command {
        Command::Exec => Shape::of(reply) == Shape::Array,
        Command::Evalsha | Command::EvalshaRo => !reply.starts_with(b"-NOSCRIPT"),
        _ => true,
    }
}

fn is_script(spec: &Spec, args: &[&[u8]]) -> bool {
    let (spec, _) = spec.inner(split_prefix(args).1);
    matches!(spec.command, Command::Eval | Command::EvalRo | Command::Evalsha | Command::EvalshaRo)
}

/// The keys that a command names. `args` may have the prefix of a database.
fn keys<'a>(spec: &Spec, args: &'a [&'a [u8]]) -> impl Iterator<Item = &'a [u8]> + use<'a> {
    let args = split_prefix(args).1;
    resolved(spec, args).keys(args)
}

#[derive(Debug, Default)]
pub(super) struct Footprint {
    /// The keys whose present values the reply may show, in the order of their reads.
    pub read: Vec<Key>,
    /// The keys that the request has changed after it has read them.
    pub overwritten: BTreeSet<Key>,
    /// Whether a script may have read other keys.
    pub is_incomplete: bool,
    /// The keys in `read` that were not overwritten after their last read.
    current: BTreeSet<Key>,
}

impl Footprint {
    /// `is_changed` tells whether the request has changed a key.
    pub(super) fn of(
        spec: &Spec,
        args: &[&[u8]],
        calls: Option<&Calls>,
        is_changed: impl Fn(&[u8]) -> bool,
    ) -> Footprint {
        let all: Vec<(&Spec, Args<'_>)> = match spec.command {
            Command::Exec => commands(split_prefix(args).1).collect(),
            _ => vec![(spec, args.into())],
        };
        let scripts: Vec<usize> = (0..all.len()).filter(|at| is_script(all[*at].0, &all[*at].1)).collect();
        let is_incomplete = !scripts.is_empty() && calls.is_none_or(|calls| calls.is_incomplete);
        let mut footprint = Footprint { is_incomplete, ..Footprint::default() };
        for (at, (spec, args)) in all.iter().enumerate() {
            if !is_script(spec, args) {
                footprint.add(spec, args, &is_changed);
            } else if scripts.first() == Some(&at) || scripts.last() == Some(&at) {
                // The calls of several scripts are not told apart. Counting all at both ends errs on the safe side.
                let mut declared = Some(scripts.iter().flat_map(|at| keys(all[*at].0, &all[*at].1)));
                for (spec, args) in calls.into_iter().flat_map(Calls::iter) {
                    // As in Redis 7.0, a script that reads anything counts as reading the keys that it declares.
                    let declared = declared.take_if(|_| spec.kind == Kind::Read);
                    declared.into_iter().flatten().for_each(|key| footprint.add_read(key));
                    footprint.add(spec, &args, &is_changed);
                }
            }
        }
        footprint.read.retain(|key| footprint.current.remove(key));
        footprint
    }

    fn add(&mut self, spec: &Spec, args: &[&[u8]], is_changed: impl Fn(&[u8]) -> bool) {
        let kind = resolved(spec, split_prefix(args).1).kind;
        for key in keys(spec, args) {
            match kind {
                Kind::Read => self.add_read(key),
                Kind::Write if is_changed(key) => self.overwritten.extend(self.current.take(key)),
                Kind::Write | Kind::Connection => {}
            }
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
