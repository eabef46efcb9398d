//! Checks that the answers to clients agree with the committed log, and are not repeated.
//!
//! A repeated answer is allowed if a replica has lost its state, or if the leader has stepped in for the replica that
//! was supposed to answer. A replica that leads after a restart may repeat each of its own `ok`s once. Each retry by a client
//! counts as a separate request, called an *attempt*.

use std::collections::BTreeMap;
use std::hash::{Hash, Hasher};

use super::raft::{CheckResult, broken};
use crate::consensus::Index;
use crate::id::Id;
use crate::kv::{Answer, Outcome};

/// The outcome so far of one client request. Each retry counts as a separate request.
#[derive(Clone, Copy, Debug, Default, Hash)]
struct Attempt {
    /// A bit mask of the replicas that have answered the request. Followers answer clients too.
    answered_by: u64,
    /// Those of them that have restarted since.
    forgotten_by: u64,
    /// The log index at which the request was committed, if it is a put.
    committed_at: Option<Index>,
    /// Whether any replica has answered that the put took effect.
    is_stored: bool,
    /// Whether any replica has answered that the request had no effect.
    is_refused: bool,
}

/// A record of how the clients' requests were answered. Each retry counts separately.
#[derive(Clone, Debug, Default)]
pub(super) struct Answers {
    /// The clients' requests, by message ID (`MID`). Each retry has its own ID.
    attempts: BTreeMap<String, Attempt>,
    /// The index of the last committed `TakeOver` entry. With such an entry, the leader answers in place of an answerer
    /// that seems to have failed. The answerer may still be alive, so an earlier put may be answered by both.
    last_take_over: Index,
    /// The replicas that have restarted without their stored state, one bit for each.
    lost_state: u64,
    /// The replicas that have restarted, and have not led since.
    restarted: u64,
}

impl Answers {
    /// Records that the put with message ID `mid` is committed, as seen on replica `id`. Fails if the client was told
    /// that the put had no effect.
    pub(super) fn note_committed(&mut self, id: Id, index: Index, mid: &str) -> CheckResult {
        let attempt = self.attempt(mid);
        attempt.committed_at.get_or_insert(index);
        match attempt.is_refused {
            true => broken(
                "no commit after a redirect",
                format!("{id} commits {mid} at {index}, whose client was told that it had no effect"),
            ),
            false => Ok(()),
        }
    }

    /// Records that a replica has restarted without its stored state. From now on, it is allowed to repeat answers.
    pub(super) fn note_state_lost(&mut self, id: Id) {
        self.lost_state |= 1 << id.0;
    }

    pub(super) fn note_restart(&mut self, id: Id) {
        self.restarted |= 1 << id.0;
        for attempt in self.attempts.values_mut().filter(|attempt| attempt.is_stored) {
            attempt.forgotten_by |= attempt.answered_by & 1 << id.0;
        }
    }

    pub(super) fn note_leader(&mut self, id: Id) {
        self.restarted &= !(1 << id.0);
    }

    /// Records that a `TakeOver` entry is committed at `index`. From now on, an earlier put may be answered twice: by
    /// its answerer, and by the leader that has taken over.
    pub(super) fn note_take_over(&mut self, index: Index) {
        self.last_take_over = self.last_take_over.max(index);
    }

    /// Checks a replica's answer to a client.
    pub(super) fn check(&mut self, id: Id, answer: &Answer) -> CheckResult {
        let mid = &answer.mid;
        let Answers { last_take_over, lost_state, restarted, .. } = *self;
        let attempt = self.attempt(mid);
        let bit = 1 << id.0;
        let may_repeat = lost_state | attempt.forgotten_by & !restarted;
        attempt.forgotten_by &= !bit;
        if attempt.answered_by & bit & !may_repeat != 0 {
            return broken("one answer an attempt", format!("{id} answers {mid} a second time"));
        }
        attempt.answered_by |= bit;
        let was_stored = attempt.is_stored && bit & may_repeat == 0;
        attempt.is_stored |= answer.outcome == Outcome::Stored;
        attempt.is_refused |= matches!(answer.outcome, Outcome::Redirect | Outcome::Fail);
        match (&answer.outcome, attempt.committed_at) {
            (Outcome::Stored, None) => {
                broken("no ok before the commit", format!("{id} acknowledges {mid}, which is not committed"))
            }
            (Outcome::Stored, Some(at)) if was_stored && last_take_over <= at => broken(
                "a second ok only after a take-over",
                format!("{id} acknowledges {mid} again without a take-over"),
            ),
            (Outcome::Redirect | Outcome::Fail, Some(_)) => broken(
                "no redirect of a committed put",
                format!("{id} says that {mid} had no effect, but it is committed"),
            ),
            _ => Ok(()),
        }
    }

    fn attempt(&mut self, mid: &str) -> &mut Attempt {
        if !self.attempts.contains_key(mid) {
            self.attempts.insert(mid.to_owned(), Attempt::default());
        }
        self.attempts.get_mut(mid).expect("the attempt was inserted above")
    }

    /// Hashes the recorded answers for the model checker.
    pub(super) fn fingerprint(&self, hasher: &mut impl Hasher) {
        let forgetful = self.attempts.values().fold(0, |all, attempt| all | attempt.forgotten_by);
        (&self.attempts, self.last_take_over, self.lost_state, self.restarted & forgetful).hash(hasher);
    }
}
