//! Decides which replica answers the client of a put. A put's log entry travels along a *route*: a chain of followers
//! that forward it to each other. Normally the last replica on the route answers, not the leader.
//!
//! That replica is chosen because it is the first to see that a quorum holds the put. Also, it is normally a follower,
//! so its failure causes no election.
//!
//! If a replica fails, the others must know which answers may be missing. So each put's log entry names the one replica
//! that has to answer it, the *answerer*.
//!
//! **Normal operation**
//!
//! - The answerer sends `ok` when it applies the put, even if the leader has changed by then.
//! - Every message between replicas contains the sender's applied index. If the answerer has applied a put, it has
//!   also answered it. So a new leader knows which puts have been answered.
//! - A put is *settled* when its answerer is known to have applied it. While there are unsettled puts, new puts get the
//!   same answerer, so that answers are sent in the order of the log.
//!
//! **The answerer does not respond**
//!
//! - The leader repeatedly asks the answerer for its applied index. Once the answerer seems to have failed, the leader
//!   sends it only heartbeats.
//! - After a waiting time, the leader logs a `TakeOver`. When the leader applies this entry, it answers the puts itself.
//! - A client can get two answers if the old answerer sent one just before it failed or was disconnected, and the leader
//!   was not informed. To make this unlikely, the leader waits longer if many messages are being lost, and longest for
//!   puts from before its term. `Timing` has these times.
//! - When the old answerer is reachable again, it looks for a `TakeOver` in its log before it applies a put. If the
//!   `TakeOver` is committed, the old answerer does not answer the put. If it is not committed yet, the old answerer
//!   waits until this is decided.
//!
//! **The answerer restarts**
//!
//! - A replica answers a put only when the put is on its own stable storage. So after a restart, its log contains every
//!   put that it has answered, but it does not know which ones it has answered. It answers no put in that log, and
//!   reports them all to the others as *forgotten*.
//! - The leader takes over forgotten puts without waiting. The restarted replica applies such a put only when the put
//!   has been taken over, or is known to have been answered.
//! - If the restarted replica itself becomes the leader, no other replica can take over its forgotten puts. It then
//!   applies them without answering their clients.

use std::collections::BTreeMap;
use std::hash::{Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;

use ::log::{error, info, warn};

use super::ledger::{Duty, Item, Ledger};
use super::note::Note;
use super::taken::Taken;
use crate::consensus::log::Log;
use crate::consensus::{Consensus, Index, LogId, Time};
use crate::id::Id;
use crate::kv::command::{Command, Put, TakeOver};
use crate::kv::options::{Options, Timing};
use crate::routes::{Routes, Silence};

/// Tracks which puts still need a reply to their client, and which replica must send each reply.
#[derive(Clone, Debug)]
pub(in crate::kv) struct Replies {
    own: Id,
    taken: Taken,
    ledger: Ledger,
    /// Each replica's applied index. For a peer, this is the value that it last reported.
    applied: BTreeMap<Id, Index>,
    /// The index up to which all puts have been answered. This knowledge may come from another replica.
    told_settled: Index,
    /// The last log index that each restarted peer had when it restarted. The peer has forgotten which of the puts up
    /// to that index it has answered.
    forgotten: BTreeMap<Id, Index>,
    /// This replica's last log index when it restarted. It may already have answered any put up to this index.
    own_forgotten: Index,
    leads: bool,
    /// The index at which this replica's most recent term as leader began.
    opening: Index,
    /// Whether more puts may have been answered since the last check. If not, `settle` skips its work.
    has_news: bool,
}

impl Replies {
    pub(in crate::kv) fn new(own: Id) -> Replies {
        Replies {
            own,
            taken: Taken::default(),
            ledger: Ledger::default(),
            applied: BTreeMap::new(),
            told_settled: Index::ZERO,
            forgotten: BTreeMap::new(),
            own_forgotten: Index::ZERO,
            leads: false,
            opening: Index::ZERO,
            has_news: false,
        }
    }

    fn applied_by(&self, id: Id) -> Index {
        self.applied.get(&id).copied().unwrap_or_default()
    }

    /// All puts up to the returned index are known to have been answered, so the log may be compacted that far.
    pub(in crate::kv) fn settled_through(&self) -> Index {
        let applied = self.applied_by(self.own);
        let first = self.ledger.first();
        first.map_or(applied, |index| index.previous().min(applied))
    }

    /// Marks puts as settled, which means that their clients are known to have been answered.
    ///
    /// Each put is assigned to one replica, which answers the client when it applies the put. So the leader checks that
    /// replica's applied index. A follower cannot do that, because it may have missed a reassignment ([`TakeOver`]). It
    /// waits to be told which puts are settled.
    fn settle(&mut self, leads: bool) {
        if !std::mem::take(&mut self.has_news) {
            return;
        }
        let own = self.applied_by(self.own);
        let is_settled = |&(index, item): &(Index, &Item)| {
            index <= self.told_settled || leads && self.has_answered(item.duty())
        };
        let settled = self.ledger.open_through(own).filter(is_settled);
        let settled: Vec<Index> = settled.map(|(index, _)| index).collect();
        for index in settled {
            self.ledger.settle(index);
        }
    }

    fn has_answered(&self, duty: Duty) -> bool {
        self.applied_by(duty.whose) >= duty.since
    }

    /// Whether an uncommitted [`TakeOver`] entry would make another replica answer the put `item` in place of this one.
    /// `since` is the index of the committed entry that told this replica to answer.
    fn is_contested(&self, item: &Item, since: Index, commit: Index) -> bool {
        let decided = item.duty_as_of(commit);
        decided.whose == self.own && decided.since == since && item.duty() != decided
    }

    /// Whether this replica must wait before it answers the put `item`. The log entry at `since` made this replica
    /// responsible for the answer. It must wait in three cases:
    /// - That entry is not yet on this replica's disk.
    /// - An uncommitted entry may make another replica responsible.
    /// - This replica is not the leader, and may have answered before a restart. The leader will answer instead.
    fn is_item_open(
        &self,
        log: &Log<Command>,
        (place, item): (Index, &Item),
        since: Index,
    ) -> bool {
        let own = Duty {
            whose: self.own,
            since,
        };
        let is_due =
            item.duty_as_of(log.commit()) == own && place > self.told_settled && !item.is_answered;
        let is_safe = since <= log.durable() && (since > self.own_forgotten || self.leads);
        is_due && !is_safe || self.is_contested(item, since, log.commit())
    }

    /// Whether it is too late to answer the put at `index`.
    ///
    /// Say a client puts `x = 1`, then `x = 2`, and both are committed. If the `ok` for `x = 1` arrived last, the
    /// client would believe that `x` is 1. So `x = 1` gets no answer if `x = 2` is already answered, or if another
    /// replica could answer it first.
    fn is_superseded(&self, index: Index, put: &Put, commit: Index) -> bool {
        let later = self.ledger.of_key(&put.key).rev();
        later
            .take_while(|(place, _)| *place > index)
            .filter(|(place, _)| *place <= commit)
            .any(|(_, item)| {
                let is_own = item.duty_as_of(commit).whose == self.own;
                item.put.client == put.client && (!is_own || item.is_answered)
            })
    }

    /// Whether replica `from` may still owe a client the answer to a put. A put counts only if the log entry that made
    /// `from` responsible has an index in `(after, through]`.
    fn is_owed(
        &self,
        consensus: &Consensus<Command>,
        from: Id,
        after: Index,
        through: Index,
    ) -> bool {
        let mut open = self.ledger.open_through(consensus.log().last_index());
        open.any(|(_, item)| {
            let Duty { whose, since } = item.duty();
            whose == from && after < since && since <= through
        })
    }

    fn take_over_from(&self, from: Id, after: Index) -> TakeOver {
        let by = self.own;
        TakeOver { from, by, after }
    }

    /// Removes and returns all pending puts that this replica appended as leader. Only tests use this, to inject a bug
    /// (`RedirectInLimbo`).
    pub(in crate::kv) fn forget_all(&mut self) -> Vec<Arc<Put>> {
        self.taken.take_all()
    }

    /// Hashes the state for the model checker.
    pub(in crate::kv) fn fingerprint(&self, leads: bool, hasher: &mut impl Hasher) {
        let Replies {
            own: _,
            taken,
            ledger,
            applied,
            told_settled,
            forgotten,
            own_forgotten,
            // Skipped: `Service::fingerprint` already hashes whether this replica leads.
            leads: _,
            opening,
            has_news,
        } = self;
        (forgotten, own_forgotten).hash(hasher);
        taken.fingerprint(hasher);
        ledger.fingerprint(hasher);
        // All puts are answered up to each of these two indices, so only the higher one matters.
        let told_settled = self.settled_through().max(*told_settled);
        (applied, told_settled, has_news).hash(hasher);
        // Only a leader uses `opening`, the first index of its term. On other replicas the value is stale, so skip it.
        leads.then_some(opening).hash(hasher);
    }
}

impl Replies {
    /// Chooses the replica that will send the `ok` for the next put. To keep answers in order, it chooses the same
    /// replica as for the last pending put.
    ///
    /// Returns `None` if the leader is free to choose: no put is pending, or that replica has never responded to it.
    pub(in crate::kv) fn answerer(
        &self,
        consensus: &Consensus<Command>,
        routes: &Routes,
    ) -> Option<Id> {
        let last = self.ledger.last_open()?.duty().whose;
        let is_missing = routes
            .silence(consensus, last)
            .is_some_and(|it| it.is_missing);
        (!is_missing).then_some(last)
    }

    /// Records that this replica, as the leader, has added a put to the log.
    pub(in crate::kv) fn took_in(&mut self, at: LogId, put: &Arc<Put>) {
        self.taken.add(at, put);
    }

    /// Records that this replica starts to lead. The first entry of its term is at `opening`.
    pub(in crate::kv) fn begin_leading(&mut self, opening: Index) {
        self.opening = opening;
        self.has_news = true;
    }

    /// Updates the table of unanswered puts after the log has changed. If the log was truncated, `truncated_after` is
    /// the last surviving index; see [`Consensus::take_truncation`].
    pub(in crate::kv) fn follow(
        &mut self,
        consensus: &Consensus<Command>,
        truncated_after: Option<Index>,
    ) {
        self.leads = consensus.leads();
        // `own_forgotten` is the index of the last entry from before the restart. Lower it if that entry was truncated.
        self.own_forgotten =
            truncated_after.map_or(self.own_forgotten, |kept| self.own_forgotten.min(kept));
        self.ledger.follow(consensus.log(), truncated_after);
        self.settle(consensus.leads());
    }

    /// Records a restart from disk, with a log that ends at `last`. The puts through index `settled` are known to be
    /// answered. The later ones may have been answered too, so this replica will not answer them.
    pub(in crate::kv) fn start_again(&mut self, last: Index, settled: Index) {
        self.own_forgotten = last;
        self.told_settled = settled;
    }

    /// Handles a peer's progress report: its applied index, and the index up to which all puts are answered.
    pub(in crate::kv) fn hear(&mut self, from: Id, note: Note) {
        if note.settled > note.applied {
            return error!(
                "ignoring {from}, which takes for settled what it has not applied: {note:?}"
            );
        }
        let applied = self.applied.entry(from).or_default();
        self.has_news |= note.applied > *applied || note.settled > self.told_settled;
        *applied = note.applied.max(*applied);
        match note.forgotten {
            Index::ZERO => self.forgotten.remove(&from),
            through => self.forgotten.insert(from, through),
        };
        self.told_settled = self.told_settled.max(note.settled);
    }

    /// Builds the progress report that this replica attaches to every peer message. It shows which puts are answered.
    pub(in crate::kv) fn note(&self) -> Note {
        let applied = self.applied_by(self.own);
        let has_passed = applied >= self.own_forgotten;
        Note {
            applied,
            settled: self.settled_through(),
            forgotten: if has_passed {
                Index::ZERO
            } else {
                self.own_forgotten
            },
        }
    }

    /// Whether the committed entry at `index` must not be applied yet. Applying an entry can send an `ok` to a client,
    /// and `is_item_open` decides whether it is too early for that.
    pub(in crate::kv) fn is_open(&self, log: &Log<Command>, index: Index) -> bool {
        match log.entry(index).and_then(|entry| entry.command()) {
            None => false,
            Some(Command::Put(_)) => {
                let item = self.ledger.get(index);
                item.is_some_and(|item| self.is_item_open(log, (index, item), index))
            }
            Some(Command::TakeOver(_)) => {
                let mut items = self.ledger.open_through(index);
                items.any(|item| self.is_item_open(log, item, index))
            }
        }
    }

    /// Records that the entry at `index` has been applied. Returns the puts that this replica must answer now.
    pub(in crate::kv) fn applied(&mut self, log: &Log<Command>, index: Index) -> Vec<Arc<Put>> {
        let at = log.id_at(index).expect("what is applied is in the log");
        self.taken.take_committed(at);
        self.applied.insert(self.own, index);
        self.has_news = true;
        let commit = log.commit();
        let own = Duty {
            whose: self.own,
            since: index,
        };
        let is_due = |&(place, item): &(Index, &Item)| {
            let is_open = place > self.told_settled && !item.is_answered;
            is_open && item.duty_as_of(commit) == own
        };
        let due: Vec<Index> = match log.entry(index).and_then(|entry| entry.command()) {
            None => Vec::new(),
            Some(Command::Put(_)) => {
                let item = self.ledger.get(index).map(|item| (index, item));
                item.filter(is_due)
                    .map(|(place, _)| place)
                    .into_iter()
                    .collect()
            }
            Some(Command::TakeOver(_)) => {
                let due = self.ledger.open_through(index).filter(is_due);
                due.map(|(place, _)| place).collect()
            }
        };
        let mut answers = Vec::new();
        for place in due {
            let Some(item) = self.ledger.get_mut(place) else {
                continue;
            };
            item.is_answered = true;
            let put = Arc::clone(&item.put);
            if item.was_ever(self.own, self.own_forgotten) {
                info!("put {} may have been answered before this start", put.mid);
                continue;
            }
            if self.is_superseded(place, &put, commit) {
                warn!("put {} was superseded before it could be answered", put.mid);
                continue;
            }
            answers.push(put);
        }
        answers
    }

    /// Records that a snapshot from the leader was installed. All entries in the snapshot now count as applied.
    pub(in crate::kv) fn installed(&mut self, log: &Log<Command>) {
        let base = log.base().index;
        // Puts are compacted only after they have been answered. So nothing in the snapshot still needs an answer.
        self.told_settled = self.told_settled.max(base);
        self.applied.insert(self.own, base);
        self.has_news = true;
        self.ledger.restart_behind(base);
        self.taken.take_covered(log);
    }

    /// Removes and returns the puts that this replica appended as leader but that can no longer be committed.
    pub(in crate::kv) fn overwritten(&mut self, log: &Log<Command>) -> Vec<Arc<Put>> {
        self.taken.take_overwritten(log)
    }

    /// Returns the log index that must be applied before a get of `key` is served, or zero if the get need not wait.
    /// The get must see the latest put to `key` in the log, because another replica may already have sent its `ok`.
    pub(in crate::kv) fn needed_for_get(&self, key: &str) -> Index {
        let last = self.ledger.of_key(key).next_back();
        let last = last.map_or(Index::ZERO, |(index, _)| index);
        // If the put is already applied, its index does not matter. Return zero, so that the model checker sees fewer
        // distinct states.
        match last > self.applied_by(self.own) {
            true => last,
            false => Index::ZERO,
        }
    }

    /// Whether `client` may still be waiting for the answer to a put to `key`. If so, the client's gets of that key
    /// must wait, so that their answers do not overtake the put's `ok`.
    pub(in crate::kv) fn is_own_open(&self, client: Id, key: &str) -> bool {
        self.ledger.has_open(client, key)
    }

    /// If the leader is waiting for a follower to answer puts, returns that follower and the index of the first such
    /// put.
    pub(in crate::kv) fn awaited(
        &self,
        consensus: &Consensus<Command>,
        routes: &Routes,
    ) -> Option<(Id, Index)> {
        let awaited = self.answerer(consensus, routes);
        let awaited = awaited.filter(|&whose| whose != self.own)?;
        let mut open = self.ledger.open_through(consensus.log().last_index());
        let (from, _) = open.find(|(_, item)| item.duty().whose == awaited)?;
        Some((awaited, from))
    }

    /// Lets the leader answer puts in place of a replica that has restarted or seems dead. Returns the [`TakeOver`]
    /// entry that the leader must append first, or `None` if no such replica owes any answers.
    pub(in crate::kv) fn take_over(
        &self,
        consensus: &Consensus<Command>,
        routes: &Routes,
        options: &Options,
    ) -> Option<TakeOver> {
        let first = self.ledger.first()?;
        if first > consensus.log().commit() {
            // None of the pending puts is committed yet, so no answer can be overdue.
            return None;
        }
        let now = consensus.now();
        let timing = &options.timing;
        for from in self.ledger.holders().filter(|&from| from != self.own) {
            let answered = self.applied_by(from);
            if let Some(&through) = self.forgotten.get(&from)
                && self.is_owed(consensus, from, answered, through)
            {
                info!("{from} has started again: taking over its answers after {answered}");
                return Some(self.take_over_from(from, answered));
            }
            let Some(silence) = routes.silence(consensus, from) else {
                continue;
            };
            let Some(time) = silence.since.map(|since| now.since(since)) else {
                continue;
            };
            let is_gone = patience(silence, timing).is_some_and(|patience| time >= patience);
            let is_too_long =
                time >= timing.answerer_return || self.ledger.len() > options.limits.max_unsettled;
            let after = match (is_too_long, is_gone) {
                (true, _) => answered,
                // The replica seems dead, so the leader answers this term's puts in its place. For puts from earlier
                // terms, the leader keeps waiting until a longer timeout expires.
                (false, true) => answered.max(self.opening),
                (false, false) => continue,
            };
            if self.is_owed(consensus, from, after, consensus.log().last_index()) {
                info!("{from} is gone: taking over its answers after {after}");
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
        let holders = self.ledger.holders().filter(|&whose| whose != self.own);
        let moments = holders.filter_map(|whose| {
            let silence = routes.silence(consensus, whose)?;
            let since = silence.since?;
            let soon = patience(silence, timing).map(|patience| since + patience);
            Some([soon, Some(since + timing.answerer_return)])
        });
        let moments = moments.flatten().flatten();
        moments.filter(|&at| at > consensus.now()).min()
    }

    /// The number of puts in the log that may not have been answered yet.
    pub(in crate::kv) fn count_open(&self) -> usize {
        self.ledger.count_open()
    }

    /// The number of puts that this replica appended as leader and is still tracking. It tracks a put until the put is
    /// applied or known to be overwritten.
    pub(in crate::kv) fn owed(&self) -> usize {
        self.taken.len()
    }
}

/// If a replica that should answer puts stops responding, the leader answers them after the returned delay. This
/// applies to puts of the current term. Returns `None` while message loss could still explain the silence.
fn patience(silence: Silence, timing: &Timing) -> Option<Duration> {
    let patience = match silence.may_have_heard {
        true => timing.answerer_doubt,
        false => timing.answerer_patience,
    };
    silence.is_no_chance.then_some(patience)
}
