//! Checks the answers to clients. Each answer must agree with the committed log. A request may be answered twice only
//! in special cases, for example after a replica has lost its state. Each retry counts as a separate request, called an
//! *attempt*.

use std::collections::BTreeMap;
use std::hash::{Hash, Hasher};

use super::raft::{Checked, broken};
use crate::consensus::Index;
use crate::id::Id;
use crate::kv::{Answer, Outcome};

/// The outcome so far of one client request. Each retry counts as a separate request.
#[derive(Clone, Copy, Debug, Default, Hash)]
struct Attempt {
    /// The replicas that have answered the request, one bit for each.
    answered_by: u64,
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
    /// The index of the last committed `TakeOver` entry, which makes the leader answer clients for a silent follower.
    /// Puts before this index may get two answers: the follower's and the leader's.
    last_take_over: Index,
    /// The replicas that have restarted without their stored state, one bit for each.
    forgetful: u64,
}

impl Answers {
    /// Records that a put is committed. `id` is the first replica that has committed it.
    pub(super) fn committed(&mut self, id: Id, index: Index, mid: &str) -> Checked {
        let attempt = self.attempt(mid);
        attempt.committed_at.get_or_insert(index);
        match attempt.is_refused {
            true => broken(
                "no commit after a redirect",
                format!(
                    "{id} commits {mid} at {index}, whose client was told that it had no effect"
                ),
            ),
            false => Ok(()),
        }
    }

    /// Records that a replica has restarted without its stored state. After that, it may repeat earlier answers, which
    /// is no violation.
    pub(super) fn forget(&mut self, id: Id) {
        self.forgetful |= 1 << id.0;
    }

    /// Records a committed `TakeOver` entry, which makes the leader answer clients for a silent follower. Puts before
    /// `index` may now get two answers: the follower's and the leader's.
    pub(super) fn taken_over(&mut self, index: Index) {
        self.last_take_over = self.last_take_over.max(index);
    }

    /// Checks a replica's answer to a client.
    pub(super) fn check(&mut self, id: Id, answer: &Answer) -> Checked {
        let mid = &answer.mid;
        let last_take_over = self.last_take_over;
        let forgetful = self.forgetful;
        let attempt = self.attempt(mid);
        let bit = 1 << id.0;
        if attempt.answered_by & bit & !forgetful != 0 {
            return broken(
                "one answer an attempt",
                format!("{id} answers {mid} a second time"),
            );
        }
        attempt.answered_by |= bit;
        let was_stored = attempt.is_stored && bit & forgetful == 0;
        attempt.is_stored |= answer.outcome == Outcome::Stored;
        attempt.is_refused |= matches!(answer.outcome, Outcome::Redirect | Outcome::Fail);
        match (&answer.outcome, attempt.committed_at) {
            (Outcome::Stored, None) => broken(
                "no ok before the commit",
                format!("{id} says ok to {mid}, which is not committed"),
            ),
            (Outcome::Stored, Some(at)) if was_stored && last_take_over <= at => broken(
                "a second ok only after a take-over",
                format!("{id} says ok to {mid} once more, and nobody has taken it over"),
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
        self.attempts.get_mut(mid).expect("it is there by now")
    }

    /// Hashes the recorded answers for the model checker.
    pub(super) fn fingerprint(&self, hasher: &mut impl Hasher) {
        let sorted: BTreeMap<_, _> = self.attempts.iter().collect();
        (sorted, self.last_take_over, self.forgetful).hash(hasher);
    }
}
