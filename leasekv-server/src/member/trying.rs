//! Runs a group of requests in a [trial](crate::redis::keyspace::trial), and turns its outcome into log entries.

use std::collections::VecDeque;

use super::Member;
use super::batch::Batch;
use super::group::{Group, Load, TriedReplies};
use super::options::WORK_PER_TURN;
use crate::redis::keyspace::trial::Trial;
use crate::redis::{DiskRoom, Reply};

impl Member {
    /// Sets the disk space that requests may use, given the present keyspace.
    pub fn set_disk_room(&mut self, room: DiskRoom) {
        self.measured_room = (room, self.store.keyspace.bytes());
    }

    /// The disk space that requests may still use.
    pub(super) fn disk_room(&self) -> DiskRoom {
        let (room, bytes) = self.measured_room;
        room.without(2 * self.store.keyspace.bytes().saturating_sub(bytes))
    }

    /// Whether requests may enter the log only after a trial: one is costly, or the writes may find no space.
    pub(super) fn needs_trial(&self, load: Load) -> bool {
        let may_fill = |max| self.store.keyspace.key_bytes() + self.requests.proposed_growth() + load.growth > max;
        let may_fill_disk = || {
            let growth = self.requests.proposed_growth() + load.growth;
            self.lacks_disk || !self.disk_room().is_ample_for(growth)
        };
        let may_lack_space = || load.growth > 0 && (may_fill_disk() || self.max_memory.is_some_and(may_fill));
        self.has_trials() && (load.is_costly || may_lack_space())
    }

    /// Tries the requests of `group` until one entry has had enough work. The others go back to the front of the queue.
    /// Then does the same with the first `parcels` in the inbox.
    /// Returns the entries with the outcome. `first` is an entry without requests, which has their time.
    ///
    /// All earlier entries must be applied.
    pub(super) fn try_group(&mut self, group: &mut Group, parcels: usize, first: &Batch) -> VecDeque<Batch> {
        let disk_room = self.disk_room();
        let keyspace = &mut self.store.keyspace;
        let (mut clock, key_bytes) = (keyspace.clock(), keyspace.key_bytes());
        first.update_clock(&mut clock);
        let stopwatch = keyspace.limits().stopwatch.clone();
        let (started, options) = (stopwatch.read(), &self.options);
        let (mut tried, mut count, mut growth) = (TriedReplies::default(), 0, 0);
        let parts = keyspace.trial(clock, options.entry_bytes, |trial| {
            trial.lacks_disk = self.lacks_disk;
            trial.disk_room = disk_room;
            for (request, args) in group.each(&group.writes) {
                let timer = trial.keyspace().statistics().start(request.spec);
                let run = |reply: &mut Reply| trial.request(request.spec, &args, reply);
                (tried.replies).add(request.connection, request.protocol, run);
                request.stop_timer(timer, &args, trial.keyspace());
                if request.spec.may_block()
                    && let Some(wait) = trial.keyspace().blocking_request(request.spec, &args)
                {
                    tried.replies.withhold(|reply| {
                        tried.blocking.push((*request, wait, reply.to_vec()));
                        true
                    });
                }
                count += 1;
                if trial.outcome_bytes() >= options.entry_bytes
                    || tried.replies.bytes() >= options.max_gathered_bytes
                    || stopwatch.read().saturating_sub(started) >= WORK_PER_TURN
                {
                    break;
                }
            }
            let started = stopwatch.read();
            let is_enough = |trial: &Trial<'_>| {
                trial.outcome_bytes() >= options.entry_bytes
                    || stopwatch.read().saturating_sub(started) >= WORK_PER_TURN
            };
            self.forwarding.inbox.try_parcels(parcels, trial, is_enough);
            growth = trial.keyspace().key_bytes().saturating_sub(key_bytes);
        });
        self.requests.put_back(group.split_off(count));
        tried.replies.shrink();
        (group.tried, group.growth) = (Some(tried), growth);
        first.with_outcome(parts)
    }
}
