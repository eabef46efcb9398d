//! Runs the requests for the next log entry in a trial, and turns the outcome into log entries.
//!
//! Terms, besides those in the glossary of `docs/code/server.md`:
//!
//! - An entry is *in flight* from its creation until it is applied. The keyspace does not have its writes yet. To see
//!   their effects, a trial can run those writes tentatively before its own requests. This is called *redoing* the
//!   entry.

use std::collections::VecDeque;

use super::serving::serve_pops;
use super::space::Space;
use crate::member::clients::tracking::TriedRequest;
use crate::member::clients::{Clients, Proposal, Requests, STALL, TriedReplies};
use crate::member::forwarding::Inbox;
use crate::member::log::{Batch, Core};
use crate::member::options::WORK_PER_TURN;
use crate::redis::budget::Budget;
use crate::redis::keyspace::trial::Trial;
use crate::redis::marks::{DROPPED, Mark};
use crate::redis::{Reply, pack};

/// The most bytes of entries in flight that a trial may redo before it runs its own requests.
const MAX_REDONE_BYTES: Budget = Budget { usual: 64 << 10, least: 1 << 10 };

/// Where the requests of an entry come from.
pub(crate) struct Sources<'m> {
    pub clients: &'m mut Clients,
    pub requests: &'m mut Requests,
    pub inbox: &'m mut Inbox,
}

/// Whether a trial can redo the entries that are not applied yet, instead of waiting for them. They must be small and
/// from this leader's term. None may be a configuration, a part of an outcome, or a switch of the log version.
pub(super) fn can_redo_unapplied(core: &Core) -> bool {
    let entries = || core.consensus.log().entries_from(core.applied().next());
    let is_plain = |batch: &Batch| batch.part().is_none() && batch.version().is_none();
    let batches = || entries().filter_map(|entry| entry.command());
    entries().all(|entry| Some(entry.term) == core.leadership.term() && entry.command().is_some())
        && batches().map(|batch| batch.requests.len()).sum::<usize>() <= MAX_REDONE_BYTES.get()
        && batches().all(is_plain)
        && !core.keyspace().is_tight_beside_copy()
        && !batches().any(|batch| core.keyspace().has_bulk_removal(batch.writes()))
}

/// Runs the requests of `proposal` in a trial, and then those of the next `parcels` parcels in the inbox. Returns the
/// entries that contain the outcome.
///
/// The trial stops at an entry's limits for size and time, and before a request that it defers. The remaining
/// requests of `proposal` are queued again, ahead of all others. The replies of the requests that have run are stored
/// in `proposal` until the outcome is applied.
///
/// - `template`: an entry without requests, which is not logged by itself. It provides the timestamp for all the
///   returned entries. Its records that are not requests, such as a checkpoint, go into the first of them.
/// - `may_run_pops`: whether each request is followed by the blocked pops, such as `BLPOP`, that it makes ready.
///
/// All earlier entries must be applied, unless [`can_redo_unapplied`] holds.
pub(super) fn try_proposal(
    proposal: &mut Proposal,
    parcels: usize,
    template: &Batch,
    may_run_pops: bool,
    core: &mut Core,
    Sources { clients, requests, inbox }: Sources<'_>,
    space: &Space,
) -> VecDeque<Batch> {
    let (term, now, options) = (core.consensus.term(), core.now(), &core.options);
    let stopwatch = core.keyspace().limits().stopwatch.clone();
    let (started, mut withheld_bytes) = (stopwatch.read(), 0);
    // Where the present request begins in the outcome, and whether it has made the trial a stall.
    let (mut request_start, mut is_stall) = (0, false);
    let mut end_request = |trial: &mut Trial<'_>, clients: &mut Clients, observed: &mut Vec<TriedRequest>| {
        is_stall = stopwatch.read().saturating_sub(started) > STALL;
        // No pop may depend on a request that can still be dropped.
        if !is_stall {
            if may_run_pops {
                serve_pops(trial, clients, observed, options, term, now);
            }
            request_start = trial.outcome_bytes();
        }
    };
    let unapplied = core.consensus.log().entries_from(core.applied().next());
    let (log, keyspace) = (core.consensus.log(), &mut core.store.keyspace);
    let mut clock = keyspace.clock();
    let earlier = Vec::from_iter(unapplied.into_iter().filter_map(|entry| entry.command()).map(|batch| {
        batch.update_clock(&mut clock);
        (clock, batch.writes())
    }));
    template.update_clock(&mut clock);
    let (mut tried, mut count, mut growth) = (TriedReplies::default(), 0, 0);
    #[cfg(test)]
    let mut state = None;
    let mut parts = keyspace.trial_after(&earlier, clock, options.entry_bytes, |trial| {
        let (key_bytes, memory) = (trial.keyspace().key_bytes(), trial.keyspace().used_memory());
        (trial.lacks_disk, trial.disk_room) = (space.lacks_disk, space.disk_room(trial.keyspace()));
        (trial.majority_capacity, trial.may_defer) = (space.majority_capacity, true);
        for (request, args) in proposal.each(&proposal.writes) {
            request.interest.needs_calls().then(|| trial.keyspace().record_calls());
            let timer = trial.keyspace().statistics().start(request.spec);
            let writes = trial.direct(|trial| {
                let run = |reply: &mut Reply| match request.only_checks {
                    true => request.read(&args, trial.keyspace(), clock.ms(), reply),
                    false => trial.request_as(request.requester.clone(), request.spec, &args, reply),
                };
                (tried.replies).add(request.connection, request.protocol, run);
            });
            if trial.take_is_deferred() {
                tried.replies.withhold(|_| true);
                trial.keyspace().take_calls();
                break;
            }
            clients.stop_timer(request, timer, &args, trial.keyspace());
            if !writes.is_empty() {
                clients.returns.note_logging(request, term, writes.start);
            }
            if request.interest.is_observed() {
                let calls = trial.keyspace().take_calls();
                tried.observed.push(TriedRequest::new(request.clone(), &args, tried.replies.last(), calls, writes));
            }
            // A blocking request may have to wait for data. So its reply is kept apart from the others, and whether to
            // send it is decided when the outcome is applied.
            if request.spec.may_block()
                && let Some(wait) = trial.keyspace().blocking_request(request.spec, &args)
            {
                tried.replies.withhold(|reply| {
                    withheld_bytes += reply.len();
                    tried.blocking.push((request.clone(), wait, reply.to_vec()));
                    true
                });
            }
            end_request(trial, clients, &mut tried.observed);
            count += 1;
            if trial.outcome_bytes() >= options.entry_bytes
                || tried.replies.bytes() + withheld_bytes >= options.max_gathered_bytes
                || stopwatch.read().saturating_sub(started) >= WORK_PER_TURN
            {
                break;
            }
        }
        let own_end = stopwatch.read();
        let direct_work = (count > 0).then(|| own_end.saturating_sub(started));
        let work = || stopwatch.read().saturating_sub(own_end);
        inbox.try_parcels(parcels, trial, options.entry_bytes, direct_work, work, log, |trial| {
            end_request(trial, clients, &mut tried.observed)
        });
        // One number stands for the growth both on disk and in memory, so take the larger of the two.
        let after = trial.keyspace();
        growth = after.key_bytes().saturating_sub(key_bytes).max(after.used_memory().saturating_sub(memory));
        #[cfg(test)]
        (state = after.small_snapshot());
    });
    requests.put_back(proposal.split_off(count));
    if is_stall {
        let split = (request_start / options.entry_bytes).min(parts.len() - 1);
        let rest = parts[split].split_off(request_start - split * options.entry_bytes);
        parts.insert(split + 1, rest);
        // Only the number of the earlier parts matters for the last one.
        let mut shortened = vec![Vec::new(); split + 2];
        if let Some(last) = inbox.last_tried {
            Mark::Reply(last.ticket, DROPPED).encode(|words| pack(words, &mut shortened[split + 1]));
        }
        proposal.ending_without_last = template.with_outcome(shortened).pop_back().map(|ending| (split, ending));
    }
    #[cfg(test)]
    core.expect_state(state.filter(|_| parts.len() == 1 && !core.keyspace().has_parts()));
    tried.replies.shrink();
    tried.other_bytes = withheld_bytes + tried.observed.iter().map(TriedRequest::bytes).sum::<usize>();
    (proposal.tried, proposal.growth) = (Some(tried), growth);
    template.with_outcome(parts)
}
