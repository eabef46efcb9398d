//! Runs scripts in a keyspace.

use std::sync::atomic::Ordering;

use super::Keyspace;
use super::clock::TYPES_VERSION;
use super::limits::Outcome;
use super::lists::early_bytes;
use crate::redis::database::address;
use crate::redis::errors::Error;
use crate::redis::reply::Reply;
use crate::redis::script;
use crate::redis::script::budget::BYTES_PER_STEP;
use crate::redis::table::{Command, Spec};
use crate::redis::types::Collection;

/// The error for an `EVALSHA` with an unknown SHA-1. The client then sends the script's source.
pub(super) const NO_SCRIPT: Error =
    Error::constant("NOSCRIPT No matching script. Please use EVAL.");

impl Keyspace {
    pub(super) fn eval(&mut self, database: usize, args: &[&[u8]], reply: &mut Reply) -> Outcome {
        self.texts().add(args[1]);
        let version = self.clock().version();
        let day_ms = self.clock().day_ms();
        let mut run = |spec: &Spec, args: &[&[u8]], reply: &mut Reply| {
            let steps = self.steps(database, spec, args);
            let (start, visits) = (reply.end(), self.visits(database));
            self.write(spec, &address(database, args), reply);
            self.hide_receivers(spec, start, reply);
            steps + self.visits(database).wrapping_sub(visits)
        };
        script::eval(version, args, false, day_ms, &mut run, reply)
    }

    /// Runs EVAL_RO. `now_ms` estimates the current time on the keyspace's clock, for commands such as TTL and TIME.
    pub(super) fn eval_ro(
        &self,
        database: usize,
        args: &[&[u8]],
        now_ms: u64,
        reply: &mut Reply,
    ) -> Outcome {
        self.texts().add(args[1]);
        let version = self.clock().version();
        let day_ms = self.clock().since_1970(now_ms);
        let mut run = |spec: &Spec, args: &[&[u8]], reply: &mut Reply| {
            let visits = self.visits(database);
            self.read(spec, &address(database, args), now_ms, reply);
            self.steps(database, spec, args) + self.visits(database).wrapping_sub(visits)
        };
        script::eval(version, args, true, day_ms, &mut run, reply)
    }

    fn visits(&self, database: usize) -> usize {
        self.databases.get(database).visits.load(Ordering::Relaxed)
    }

    /// Returns the size-dependent part of a command's cost, such as for visiting all keys or copying a long value. The
    /// cost is in steps, of which a script may use only a limited number.
    fn steps(&self, database: usize, spec: &Spec, args: &[&[u8]]) -> usize {
        let items = self.databases.get(database);
        match spec.command {
            Command::Keys | Command::Scan | Command::Flushdb | Command::Flushall => self.len(),
            Command::Append | Command::Setrange | Command::Rpush | Command::Rename => {
                let values = spec.keys(args).filter_map(|key| items.get(key));
                let bytes: usize = values
                    .map(|item| match item.collection() {
                        None => item.bytes(),
                        // Older versions of the Raft log format charge a script for the size of a list. Old log entries
                        // must replay under the old rules.
                        Some(all @ Collection::List(list))
                            if self.clock().version() < TYPES_VERSION =>
                        {
                            item.bytes() - all.memory() + early_bytes(list)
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
