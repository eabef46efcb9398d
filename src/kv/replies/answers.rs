//! Decides which replica answers the client of a put.
//!
//! Unlike in standard Raft, this is normally a follower. A put's log entry is relayed along a chain of followers, so
//! the last follower in the chain is the first to know that a quorum has the entry.
//!
//! Each put's entry names the one replica that must answer, the *answerer*. If that replica fails, the others can
//! therefore tell which answers may be missing.
//!
//! **Normal operation**
//!
//! - The answerer sends `ok` when it applies the put, even if the leader has changed by then.
//! - Every message between replicas carries the sender's applied index. From these indices, even a new leader can tell
//!   which puts have been answered. Such puts are called *settled*.
//! - While there are unsettled puts, new puts get the same answerer, so that answers are sent in log order.
//!   Without routes, the leader answers new puts itself.
//!
//! **The answerer does not respond**
//!
//! - Once message loss is an unlikely explanation, or after `retry_max`, new puts get another answerer.
//! - The leader repeatedly asks the answerer for its applied index. After a timeout, the leader appends a `TakeOver`
//!   entry. On applying that entry, the leader answers the puts itself.
//! - A client gets two answers if the old answerer had already sent one without the leader's knowledge. That is
//!   most likely for puts from earlier terms, so their timeout is longer.
//! - If the old answerer comes back, it does not answer puts that a committed `TakeOver` covers. If the `TakeOver` is
//!   still uncommitted, the old answerer waits until that entry is either committed or overwritten.
//!
//! **The answerer restarts**
//!
//! - A replica answers a put only once the put is on its own disk, but does not record the answer. So after a restart,
//!   any put in its log may have been answered. As a follower it answers none, and reports them as *forgotten*.
//! - The leader takes over forgotten puts at once. The restarted replica does not apply such a put until the put is
//!   taken over or settled.
//! - If the restarted replica itself becomes the leader, nobody can take over its forgotten puts. It answers them, even
//!   if that repeats an `ok`: a client that never gets one would expect the key's old value.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ::log::{error, info, warn};

use super::ledger::{Assignment, Ledger, TrackedPut};
use super::proposed::ProposedPuts;
use super::report::AnswerReport;
use crate::consensus::log::Log;
use crate::consensus::{Consensus, Index, LogId, Time};
use crate::id::Id;
use crate::kv::command::{Command, Put, TakeOver};
use crate::kv::options::{Options, Timing};
use crate::routes::{Routes, Silence};

/// Tracks which puts still need a reply to their client, and which replica must send each reply.
#[derive(Clone, Debug)]
pub(in crate::kv) struct Replies {
    pub(super) own: Id,
    pub(super) proposed: ProposedPuts,
    pub(super) ledger: Ledger,
    /// The highest known applied index of each replica, including this one.
    pub(super) applied: BTreeMap<Id, Index>,
    /// A log index up to which the clients of all puts are known to have been answered. It comes from a peer's report,
    /// from a snapshot, or from the disk after a restart.
    pub(super) reported_settled: Index,
    /// For each restarted peer, the index at which its log ended at the restart. Followers answer clients too, but a
    /// restarted peer cannot remember which puts up to this index it has answered.
    pub(super) forgotten: BTreeMap<Id, Index>,
    /// The index at which this replica's log ended at its restart. Answers to clients are not recorded on disk, so the
    /// replica cannot tell which puts up to this index it has answered.
    pub(super) own_forgotten: Index,
    pub(super) is_leader: bool,
    /// The index at which this replica's most recent term as leader began.
    pub(super) term_start: Index,
    /// Whether the unanswered puts need to be rechecked, for example because a replica's applied index has advanced.
    pub(super) needs_settling: bool,
}

impl Replies {
    pub(in crate::kv) fn new(own: Id) -> Replies {
        Replies {
            own,
            proposed: ProposedPuts::default(),
            ledger: Ledger::default(),
            applied: BTreeMap::new(),
            reported_settled: Index::ZERO,
            forgotten: BTreeMap::new(),
            own_forgotten: Index::ZERO,
            is_leader: false,
            term_start: Index::ZERO,
            needs_settling: false,
        }
    }

    fn applied_by(&self, id: Id) -> Index {
        self.applied.get(&id).copied().unwrap_or_default()
    }

    /// The index up to which all puts are known to have been answered. The log must not be compacted beyond it, because
    /// answering a put requires the put's log entry.
    pub(in crate::kv) fn settled_through(&self) -> Index {
        let applied = self.applied_by(self.own);
        let first = self.ledger.first();
        first.map_or(applied, |index| index.previous().min(applied))
    }

    /// Finds the puts whose clients are now known to have been answered, and marks them as *settled*.
    ///
    /// Each put is assigned to one replica, which answers the client on applying the put. The leader can therefore tell
    /// from that replica's applied index. Followers may have missed a reassignment ([`TakeOver`]), so they only settle
    /// puts that a peer reports as settled.
    fn settle(&mut self, is_leader: bool) {
        if !std::mem::take(&mut self.needs_settling) {
            return;
        }
        let own = self.applied_by(self.own);
        let is_settled = |&(index, item): &(Index, &TrackedPut)| {
            index <= self.reported_settled || is_leader && self.has_answered(item.assignment())
        };
        let settled = self.ledger.unsettled_through(own).filter(is_settled);
        let settled: Vec<Index> = settled.map(|(index, _)| index).collect();
        for index in settled {
            self.ledger.settle(index);
        }
    }

    fn has_answered(&self, assignment: Assignment) -> bool {
        self.applied_by(assignment.answerer) >= assignment.since
    }

    /// Whether this replica may be about to lose the job of answering the put `item`. That is so if the committed entry
    /// at index `since` gave it the job, but an uncommitted [`TakeOver`] entry reassigns the job.
    fn is_contested(&self, item: &TrackedPut, since: Index, commit: Index) -> bool {
        let decided = item.assignment_as_of(commit);
        decided.answerer == self.own && decided.since == since && item.assignment() != decided
    }

    /// Whether this replica must delay its answer to the put `item`. `since` is the index of the entry that names this
    /// replica as the one to answer: either the put itself or a `TakeOver`.
    ///
    /// The answer is delayed if:
    /// - that entry is not on this replica's disk yet,
    /// - an uncommitted `TakeOver` names another replica, or
    /// - this replica is a follower and may have answered before a restart. The leader will then answer instead.
    fn must_delay_answer(&self, log: &Log<Command>, (index, item): (Index, &TrackedPut), since: Index) -> bool {
        let own = Assignment { answerer: self.own, since };
        let is_due =
            item.assignment_as_of(log.commit_index()) == own && index > self.reported_settled && !item.is_answered;
        let is_safe = since <= log.durable_index() && (since > self.own_forgotten || self.is_leader);
        is_due && !is_safe || self.is_contested(item, since, log.commit_index())
    }

    /// Whether the put at `index` must go unanswered, because its `ok` could arrive after the `ok` of a newer put.
    ///
    /// Say a client puts `x = 1`, then `x = 2`, and both are committed. If the `ok` for `x = 1` arrived last, the
    /// client would believe that `x` is 1. That can happen if `x = 2` has already been answered, or if answering
    /// `x = 2` is another replica's job.
    fn is_superseded(&self, index: Index, put: &Put, commit: Index) -> bool {
        let later = self.ledger.of_key(&put.key).rev();
        later.take_while(|(put_index, _)| *put_index > index).filter(|(put_index, _)| *put_index <= commit).any(
            |(_, item)| {
                let is_own = item.assignment_as_of(commit).answerer == self.own;
                item.put.client == put.client && (!is_own || item.is_answered)
            },
        )
    }

    /// Whether replica `from` may still have puts to answer. Log entries assign each put to the replica that must
    /// answer it; only assignments at indices in `(after, through]` are considered.
    fn owes_answers(&self, consensus: &Consensus<Command>, from: Id, after: Index, through: Index) -> bool {
        let mut open = self.ledger.unsettled_through(consensus.log().last_index());
        open.any(|(_, item)| {
            let Assignment { answerer, since } = item.assignment();
            answerer == from && after < since && since <= through
        })
    }

    fn take_over_from(&self, from: Id, after: Index) -> TakeOver {
        let by = self.own;
        TakeOver { from, by, after }
    }
}

impl Replies {
    /// The replica that should answer the client of the next put. To keep answers in order, this is the replica that is
    /// assigned to the latest unanswered put.
    ///
    /// Returns `None` if all puts are answered, or if that replica seems to be away. The caller may then choose any
    /// replica. It is also `None` without routes, because then the leader knows of a commit before any follower.
    pub(in crate::kv) fn answerer(&self, consensus: &Consensus<Command>, routes: &Routes) -> Option<Id> {
        self.last_answerer().filter(|&id| routes.are_in_use() && !routes.seems_away(consensus, id))
    }

    /// Returns `answerer`, or this replica if `answerer` has not yet got past the puts that it has forgotten.
    pub(in crate::kv) fn unless_restarting(&self, answerer: Id) -> Id {
        if self.forgotten.contains_key(&answerer) { self.own } else { answerer }
    }

    fn last_answerer(&self) -> Option<Id> {
        Some(self.ledger.last_unsettled()?.assignment().answerer)
    }

    /// The replica that may still have to answer a put of `client` to `key`. It must also answer the client's next put
    /// to that key, even if it is unreachable now. Otherwise the earlier put would be superseded, and never answered.
    pub(in crate::kv) fn answerer_of_key(&self, client: Id, key: &str) -> Option<Id> {
        if !self.ledger.has_unsettled(client, key) {
            return None;
        }
        let (_, last) = self.ledger.of_key(key).rfind(|(_, item)| item.put.client == client)?;
        Some(last.assignment().answerer)
    }

    /// Records that this replica, as the leader, has added a put to the log.
    pub(in crate::kv) fn note_proposed(&mut self, at: LogId, put: &Arc<Put>) {
        self.proposed.add(at, put);
    }

    /// Records that this replica starts to lead. The first entry of its term is at `term_start`.
    pub(in crate::kv) fn begin_leading(&mut self, term_start: Index) {
        self.term_start = term_start;
        self.needs_settling = true;
    }

    /// Updates the table of unanswered puts to match the log. After a truncation, pass the last surviving index as
    /// `truncated_after`.
    pub(in crate::kv) fn sync_with_log(&mut self, consensus: &Consensus<Command>, truncated_after: Option<Index>) {
        self.is_leader = consensus.is_leader();
        // Entries that replace truncated ones are new, so this replica cannot have answered them before its restart.
        self.own_forgotten = truncated_after.map_or(self.own_forgotten, |kept| self.own_forgotten.min(kept));
        self.ledger.sync_with_log(consensus.log(), truncated_after);
        self.settle(consensus.is_leader());
    }

    /// Records that this replica has restarted with a log that ends at `last`. It may have answered any put in that
    /// log. Those through index `settled` are known to be answered.
    pub(in crate::kv) fn note_restart(&mut self, last: Index, settled: Index) {
        self.own_forgotten = last;
        self.reported_settled = settled;
    }

    /// Records what a peer reports: how far it has applied the log, and which puts it knows to be answered.
    pub(in crate::kv) fn receive_report(&mut self, from: Id, report: AnswerReport) {
        if report.settled > report.applied {
            return error!(
                "ignoring {from}, which reports index {} as settled but only index {} as applied",
                report.settled, report.applied
            );
        }
        let applied = self.applied.entry(from).or_default();
        self.needs_settling |= report.applied > *applied || report.settled > self.reported_settled;
        *applied = report.applied.max(*applied);
        match report.forgotten {
            Index::ZERO => self.forgotten.remove(&from),
            through => self.forgotten.insert(from, through),
        };
        self.reported_settled = self.reported_settled.max(report.settled);
    }

    /// Builds the report that is attached to every message to a peer: how far this replica has applied the log, and
    /// which puts it knows to be answered.
    pub(in crate::kv) fn report(&self) -> AnswerReport {
        let applied = self.applied_by(self.own);
        let has_passed = applied >= self.own_forgotten;
        AnswerReport {
            applied,
            settled: self.settled_through(),
            forgotten: if has_passed { Index::ZERO } else { self.own_forgotten },
        }
    }

    /// Whether applying the committed entry at `index` must wait, because it would send a client an `ok` too early. For
    /// example, a replica must not answer a put that is not on its own disk yet.
    pub(in crate::kv) fn must_delay_apply(&self, log: &Log<Command>, index: Index) -> bool {
        match log.entry(index).and_then(|entry| entry.command()) {
            None => false,
            Some(Command::Put(_)) => {
                let item = self.ledger.get(index);
                item.is_some_and(|item| self.must_delay_answer(log, (index, item), index))
            }
            Some(Command::TakeOver(_)) => {
                let mut items = self.ledger.unsettled_through(index);
                items.any(|item| self.must_delay_answer(log, item, index))
            }
        }
    }

    /// Records that the entry at `index` has been applied. Returns the puts that this replica must answer now.
    pub(in crate::kv) fn on_applied(&mut self, log: &Log<Command>, index: Index) -> Vec<Arc<Put>> {
        let at = log.id_at(index).expect("applied entries are in the log");
        self.proposed.remove_committed(at);
        self.applied.insert(self.own, index);
        self.needs_settling = true;
        let commit = log.commit_index();
        let own = Assignment { answerer: self.own, since: index };
        let is_due = |&(put_index, item): &(Index, &TrackedPut)| {
            let is_open = put_index > self.reported_settled && !item.is_answered;
            is_open && item.assignment_as_of(commit) == own
        };
        let due: Vec<Index> = match log.entry(index).and_then(|entry| entry.command()) {
            None => Vec::new(),
            Some(Command::Put(_)) => {
                let item = self.ledger.get(index).map(|item| (index, item));
                item.filter(is_due).map(|(put_index, _)| put_index).into_iter().collect()
            }
            Some(Command::TakeOver(_)) => {
                let due = self.ledger.unsettled_through(index).filter(is_due);
                due.map(|(put_index, _)| put_index).collect()
            }
        };
        let mut answers = Vec::new();
        for put_index in due {
            let Some(item) = self.ledger.get_mut(put_index) else {
                continue;
            };
            item.is_answered = true;
            let put = Arc::clone(&item.put);
            if self.is_superseded(put_index, &put, commit) {
                warn!(
                    "not answering put {} of {} at {put_index}: the client's later put to its key has superseded it",
                    put.mid, put.client
                );
                continue;
            }
            answers.push(put);
        }
        answers
    }

    /// Records that a snapshot from the leader was installed. All entries in the snapshot now count as applied.
    pub(in crate::kv) fn on_snapshot_installed(&mut self, log: &Log<Command>) {
        let base = log.base().index;
        // A put enters a snapshot only after its client has been answered, so mark all puts through `base` as answered.
        self.reported_settled = self.reported_settled.max(base);
        self.applied.insert(self.own, base);
        self.needs_settling = true;
        self.ledger.reset_to_snapshot(base);
        self.proposed.remove_covered(log);
    }

    /// Removes and returns the puts that this replica appended as leader but that can no longer be committed.
    pub(in crate::kv) fn take_overwritten(&mut self, log: &Log<Command>) -> Vec<Arc<Put>> {
        self.proposed.take_overwritten(log)
    }

    /// The log index that must be applied before a get of `key` is served; zero if the get need not wait.
    ///
    /// The get waits for the latest put to `key`, even if that put looks uncommitted here. A follower can learn of the
    /// commit before the leader does, and may already have told the put's client `ok`.
    pub(in crate::kv) fn needed_for_get(&self, key: &str) -> Index {
        let last = self.ledger.of_key(key).next_back();
        let last = last.map_or(Index::ZERO, |(index, _)| index);
        // Always express "no need to wait" as zero, so that the model checker sees fewer distinct states.
        match last > self.applied_by(self.own) {
            true => last,
            false => Index::ZERO,
        }
    }

    /// Whether `client` may still be waiting for the answer to a put to `key`. If so, the client's gets of that key
    /// must wait, so that their answers do not overtake the put's `ok`.
    pub(in crate::kv) fn has_unsettled_put(&self, client: Id, key: &str) -> bool {
        self.ledger.has_unsettled(client, key)
    }

    /// The index and the answerer of the first put for which [`has_unsettled_put`](Self::has_unsettled_put) holds.
    pub(in crate::kv) fn first_unsettled_put(&self, client: Id, key: &str) -> Option<(Index, Id)> {
        let (index, item) = self.ledger.of_key(key).find(|(_, item)| item.put.client == client && !item.is_settled)?;
        Some((index, item.assignment().answerer))
    }

    /// The follower to which the leader has delegated answering puts, and the index of the first put that this follower
    /// may not have answered yet. `None` if the leader is not waiting for a follower's answers.
    pub(in crate::kv) fn awaited_answerer(
        &self,
        consensus: &Consensus<Command>,
        routes: &Routes,
    ) -> Option<(Id, Index)> {
        let is_missing = |id| routes.silence(consensus, id).is_some_and(|it| it.is_missing);
        let awaited = self.last_answerer().filter(|&id| id != self.own && !is_missing(id))?;
        let mut open = self.ledger.unsettled_through(consensus.log().last_index());
        let (from, _) = open.find(|(_, item)| item.assignment().answerer == awaited)?;
        Some((awaited, from))
    }

    /// The replicas that may still have to answer committed puts.
    pub(in crate::kv) fn owing(&self, consensus: &Consensus<Command>) -> Vec<Id> {
        let commit = consensus.log().commit_index();
        self.ledger.answerers().filter(|&id| self.owes_answers(consensus, id, self.applied_by(id), commit)).collect()
    }

    /// For each put that may be unanswered: its index, that of the entry at which it is to be answered, and its answerer.
    pub(in crate::kv) fn unanswered(&self, log: &Log<Command>) -> impl Iterator<Item = (Index, Index, Id)> {
        let open = self.ledger.unsettled_through(log.last_index()).map(|(put, item)| (put, item.assignment()));
        open.filter(|&(_, it)| !self.has_answered(it)).map(|(put, it)| (put, it.since, it.answerer))
    }

    /// Checks for a follower that should answer some puts, but has restarted or seems dead. If there is one, returns a
    /// [`TakeOver`] command, which the leader must append in order to answer those puts itself.
    pub(in crate::kv) fn due_take_over(
        &self,
        consensus: &Consensus<Command>,
        routes: &Routes,
        options: &Options,
    ) -> Option<TakeOver> {
        let first = self.ledger.first()?;
        if first > consensus.log().commit_index() {
            // None of the pending puts is committed yet, so no answer can be overdue.
            return None;
        }
        let now = consensus.now();
        let timing = &options.timing;
        for from in self.ledger.answerers().filter(|&from| from != self.own) {
            let answered = self.applied_by(from);
            // A replica that waits at a forgotten put cannot answer later ones either.
            if let Some(&through) = self.forgotten.get(&from)
                && self.owes_answers(consensus, from, answered, through.max(consensus.log().commit_index()))
            {
                info!("follower {from} has restarted: answering clients in its place");
                return Some(self.take_over_from(from, answered));
            }
            let Some(silence) = routes.silence(consensus, from) else {
                continue;
            };
            let Some(time) = silence.since.map(|since| now.since(since)) else {
                continue;
            };
            let is_gone = silence.is_surely_dead && time >= take_over_timeout(silence, timing);
            let is_too_long = time >= timing.effective_answerer_return();
            let is_full = self.ledger.len() > options.limits.max_unsettled;
            let after = match (is_too_long || is_full, is_gone) {
                (true, _) => answered,
                // Replica `from` seems dead. Take over only the current term's puts. `from` has probably answered those
                // of earlier terms already, so for these the leader waits longer (`answerer_return`).
                (false, true) => answered.max(self.term_start),
                (false, false) => continue,
            };
            if self.owes_answers(consensus, from, after, consensus.log().last_index()) {
                let ms = time.as_millis();
                match is_full && !is_too_long {
                    true => info!(
                        "follower {from} owes a response, and max_unsettled is exceeded: answering clients in its place"
                    ),
                    false => info!("follower {from} has been silent for {ms} ms: answering clients in its place"),
                }
                return Some(self.take_over_from(from, after));
            }
        }
        None
    }

    /// The next time at which the leader should check whether it must answer puts in place of a silent replica.
    pub(in crate::kv) fn take_over_at(
        &self,
        consensus: &Consensus<Command>,
        routes: &Routes,
        options: &Options,
    ) -> Option<Time> {
        let timing = &options.timing;
        let answerers = self.ledger.answerers().filter(|&answerer| answerer != self.own);
        let deadlines = answerers.filter_map(|answerer| {
            let silence = routes.silence(consensus, answerer)?;
            let since = silence.since?;
            let dead_at = routes.surely_dead_at(consensus, answerer);
            let soon = dead_at.map(|at| at.max(since + take_over_timeout(silence, timing)));
            Some([soon, Some(since + timing.effective_answerer_return())])
        });
        let deadlines = deadlines.flatten().flatten();
        deadlines.filter(|&at| at > consensus.now()).min()
    }

    /// The number of puts in the log that may not have been answered yet.
    pub(in crate::kv) fn count_unsettled(&self) -> usize {
        self.ledger.count_unsettled()
    }

    /// The number of puts that this replica appended as leader and is still tracking. It tracks a put until the put is
    /// applied or known to be overwritten.
    pub(in crate::kv) fn pending_proposals(&self) -> usize {
        self.proposed.len()
    }
}

/// How long a follower that is surely dead must have been silent before the leader answers the current term's puts in
/// its place.
fn take_over_timeout(silence: Silence, timing: &Timing) -> Duration {
    match silence.was_lossy {
        true => timing.answerer_doubt,
        false => timing.answerer_patience,
    }
}
