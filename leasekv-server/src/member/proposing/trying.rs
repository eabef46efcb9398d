//! Runs a group of requests in a [trial](crate::redis::keyspace::trial), and turns its outcome into log entries.

use std::collections::VecDeque;

use super::space::Space;
use crate::member::clients::tracking::Tried;
use crate::member::clients::{Group, Requests, TriedReplies};
use crate::member::forwarding::Inbox;
use crate::member::log::{Batch, Core};
use crate::member::options::WORK_PER_TURN;
use crate::redis::Reply;

/// Tries the requests of `group` until one entry has had enough work. The others go back to the front of the queue.
/// Then does the same with the next `parcels` in the inbox.
/// Returns the entries with the outcome. `first` is an entry without requests, which has their time.
///
/// All earlier entries must be applied.
pub(super) fn try_group(
    group: &mut Group,
    parcels: usize,
    first: &Batch,
    core: &mut Core,
    requests: &mut Requests,
    inbox: &mut Inbox,
    space: &Space,
) -> VecDeque<Batch> {
    let disk_room = space.disk_room(core.keyspace());
    let keyspace = &mut core.store.keyspace;
    let (mut clock, key_bytes, memory) = (keyspace.clock(), keyspace.key_bytes(), keyspace.used_memory());
    first.update_clock(&mut clock);
    let stopwatch = keyspace.limits().stopwatch.clone();
    let (started, options) = (stopwatch.read(), &core.options);
    let (mut tried, mut count, mut growth) = (TriedReplies::default(), 0, 0);
    let parts = keyspace.trial(clock, options.entry_bytes, |trial| {
        trial.lacks_disk = space.lacks_disk;
        trial.disk_room = disk_room;
        for (request, args) in group.each(&group.writes) {
            let start = request.interest.is_any().then(|| trial.outcome_bytes());
            request.interest.needs_calls().then(|| trial.keyspace().record_calls());
            let timer = trial.keyspace().statistics().start(request.spec);
            let run = |reply: &mut Reply| trial.request_as(request.requester.clone(), request.spec, &args, reply);
            (tried.replies).add(request.connection, request.protocol, run);
            request.stop_timer(timer, &args, trial.keyspace());
            if let Some(start) = start {
                let (calls, writes) = (trial.keyspace().take_calls(), start..trial.outcome_bytes());
                tried.observed.push(Tried::new(request.clone(), &args, tried.replies.last(), calls, writes));
            }
            if request.spec.may_block()
                && let Some(wait) = trial.keyspace().blocking_request(request.spec, &args)
            {
                tried.replies.withhold(|reply| {
                    tried.blocking.push((request.clone(), wait, reply.to_vec()));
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
        let own_end = stopwatch.read();
        let own_work = (count > 0).then(|| own_end.saturating_sub(started));
        inbox.try_parcels(parcels, trial, options.entry_bytes, own_work, || stopwatch.read().saturating_sub(own_end));
        // The growth counts against both the disk and the memory.
        let after = trial.keyspace();
        growth = after.key_bytes().saturating_sub(key_bytes).max(after.used_memory().saturating_sub(memory));
    });
    requests.put_back(group.split_off(count));
    tried.replies.shrink();
    (group.tried, group.growth) = (Some(tried), growth);
    first.with_outcome(parts)
}
