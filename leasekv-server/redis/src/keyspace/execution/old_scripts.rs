//! Runs scripts as log versions up to 4 do, where every member runs each script.
//!
//! This code must not change: stored entries depend on each of its results, and on each step that it counts.

use std::sync::atomic::Ordering;

use crate::database::with_prefix;
use crate::keyspace::Keyspace;
use crate::keyspace::commands::lists::legacy_bytes;
use crate::keyspace::limits::CommandResult;
use crate::keyspace::storage::clock::TYPES_VERSION;
use crate::op::Op;
use crate::reply::Reply;
use crate::script;
use crate::script::budget::BYTES_PER_STEP;
use crate::table::Spec;

impl Keyspace {
    pub(super) fn eval(&mut self, database: usize, args: &[&[u8]], reply: &mut Reply) -> CommandResult {
        self.script_cache().add(args[1]);
        let version = self.clock().version();
        let unix_ms = self.clock().unix_ms();
        let mut run = |spec: &Spec, args: &[&[u8]], reply: &mut Reply| {
            let steps = self.steps(database, spec, args);
            let (start, visits) = (reply.position(), self.visit_steps(database));
            self.write_as_logged(spec, &with_prefix(database, args), reply);
            self.hide_subscriber_count(spec, start, reply);
            steps + self.visit_steps(database).wrapping_sub(visits)
        };
        script::eval(version, args, false, unix_ms, &mut run, reply)
    }

    /// Runs EVAL_RO. Commands such as TTL and TIME need the current time, but the clock that expires keys advances only
    /// with log entries. So the caller passes `now_ms`, an estimate of what that clock would read now.
    pub(super) fn eval_ro(&self, database: usize, args: &[&[u8]], now_ms: u64, reply: &mut Reply) -> CommandResult {
        self.script_cache().add(args[1]);
        let version = self.clock().version();
        let unix_ms = self.clock().to_unix_ms(now_ms);
        let mut run = |spec: &Spec, args: &[&[u8]], reply: &mut Reply| {
            let visits = self.visit_steps(database);
            self.run_read(None, spec, &with_prefix(database, args), now_ms, reply);
            self.steps(database, spec, args) + self.visit_steps(database).wrapping_sub(visits)
        };
        script::eval(version, args, true, unix_ms, &mut run, reply)
    }

    fn visit_steps(&self, database: usize) -> usize {
        self.replicated.databases.get(database).activity.visit_steps.load(Ordering::Relaxed)
    }

    /// Returns the size-dependent part of a command's cost, such as for visiting all keys or copying a long value. The
    /// cost is in steps, of which a script may use only a limited number.
    fn steps(&self, database: usize, spec: &Spec, args: &[&[u8]]) -> usize {
        let items = self.replicated.databases.get(database);
        match spec.op {
            Op::Keys | Op::Scan | Op::Flushdb | Op::Flushall => self.len(),
            Op::Append | Op::Setrange | Op::Rpush | Op::Rename => {
                let values = spec.keys(args).filter_map(|key| items.get(key));
                let bytes: usize = values
                    .map(|item| match item.collection() {
                        None => item.bytes(),
                        // In entries of an older log format, a command costs more steps the larger the list is. Keep
                        // that rule, so that a replayed script runs out of steps where it first did.
                        Some(all) if self.clock().version() < TYPES_VERSION => {
                            all.typed().map_or(0, |list| item.bytes() - all.size().nominal + legacy_bytes(&list))
                        }
                        Some(_) => 0,
                    })
                    .sum();
                bytes / BYTES_PER_STEP
            }
            _ => 0,
        }
    }
}
