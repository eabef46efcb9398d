//! The follower's side of AppendEntries (Raft §5.3): the consistency check, and storing the new entries.

use ::log::{error, info};

use super::{forwarding, receipts};
use crate::consensus::core::Core;
use crate::consensus::entry::{Command, Entry};
use crate::consensus::log::Log;
use crate::consensus::message::{Append, AppendOutcome};
use crate::consensus::types::{Index, LogId};
use crate::id::Id;

/// Handles an append (Raft's AppendEntries) from the current leader.
pub(crate) fn receive_append<C: Command>(core: &mut Core<C>, leader: Id, append: Append<C>) {
    assert_eq!(core.leader, Some(leader), "only appends of the current leader are stored");
    let (previous, entries) = skip_compacted(&core.log, append.previous, &append.entries);
    // The consistency check: accept entries only after one that this log has, with the same index and term. By
    // induction, the two logs are then equal up to there (§5.3). A refusal makes the leader try an earlier entry.
    let outcome = if core.log.holds(previous) {
        let last_before = core.log.last();
        let matched = match store(core, previous, entries) {
            Ok(matched) => matched,
            Err(problem) => {
                return error!("ignoring an invalid append from {leader}: {problem}");
            }
        };
        // Commit no further than the end of this append. Any later entries in this log may differ from the leader's
        // (Figure 2).
        core.commit_at_least(append.commit.min(matched));
        // A replica that started with empty storage (a newcomer) gains full voting rights once its log reaches the
        // leader's commit index.
        core.is_newcomer &= append.commit > matched;
        if append.response_wanted && (core.log.last() == last_before || receipts::is_report_due(core, append.sent_at)) {
            receipts::report_if_syncing(core, leader, append.sent_at);
        }
        AppendOutcome::Matched(matched)
    } else {
        AppendOutcome::Refused { previous: append.previous.index, hint: core.log.conflict_hint(append.previous) }
    };
    core.note_leader_commit(append.sent_at, append.commit);
    core.admit_if_caught_up();
    match append.route.is_empty() {
        true => receipts::respond(core, leader, outcome, append),
        false => forwarding::forward(core, leader, outcome, append),
    }
}

/// Trims from an append the entries that this follower has already compacted. They are committed, so they need no
/// check. Returns the trimmed append as (ID of the preceding entry, entries).
///
/// An append that conflicts with the last compacted entry is returned unchanged, and then fails the consistency check.
fn skip_compacted<'a, C>(log: &Log<C>, previous: LogId, entries: &'a [Entry<C>]) -> (LogId, &'a [Entry<C>]) {
    let base = log.base();
    let Some(skipped) = base.index.0.checked_sub(previous.index.0 + 1) else {
        return (previous, entries);
    };
    match entries.get(skipped as usize) {
        Some(last) if last.term != base.term => (previous, entries),
        Some(_) => (base, &entries[skipped as usize + 1..]),
        None => (base, &[]),
    }
}

/// Stores the entries of an append, replacing any conflicting ones in the log. `previous` is Raft's `prevLogIndex` and
/// `prevLogTerm`. Returns the index at which the append ends. If an entry is invalid, returns an error and leaves the
/// log unchanged.
fn store<C: Command>(core: &mut Core<C>, previous: LogId, entries: &[Entry<C>]) -> Result<Index, String> {
    let mut last = previous;
    let mut first_new = None;
    for (position, entry) in entries.iter().enumerate() {
        let id = LogId { term: entry.term, index: last.index.next() };
        if id.term < last.term || id.term > core.term {
            return Err(format!("{id} follows {last} in term {}", core.term));
        }
        // Find the first entry that the log lacks. The log is overwritten only from there, so that a delayed append
        // cannot remove newer entries, which this follower may have acknowledged (Figure 2).
        if first_new.is_none() && !core.log.holds(id) {
            // Every leader has all committed entries (§5.4.1), so only a damaged append can conflict with one.
            if id.index <= core.log.commit_index() {
                return Err(format!("{id} would replace a committed entry"));
            }
            first_new = Some(position);
        }
        if first_new.is_some() {
            entry.check(id.index, &core.members).map_err(|problem| format!("{id}: {problem}"))?;
        }
        last = id;
    }
    if let Some(position) = first_new {
        // The leader's log wins: a conflicting entry is removed, with all that follow it (§5.3).
        let kept = Index(previous.index.0 + position as u64);
        if kept < core.log.last_index() {
            let (from, term) = (kept.next(), core.term);
            info!("replacing entries from index {from} on with those of the leader of term {term}");
            core.log.truncate_after(kept);
        }
        for entry in &entries[position..] {
            core.log.append(core.now, entry.clone());
        }
        core.apply_configuration();
    }
    Ok(last.index)
}
