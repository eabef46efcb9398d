//! The origins' questions that wait at the leader until they are [confirmed](crate::member::log::is_confirmed).

use std::collections::{BTreeMap, VecDeque};

use leasekv::consensus::Index;
use leasekv::id::Id;

#[derive(Clone, Copy, Debug)]
struct Question {
    serial: u64,
    /// The end of the leader's log when the question arrived.
    after: Index,
}

/// The unanswered questions of one term. A member has at most one for each index, the oldest first.
#[derive(Debug, Default)]
pub(super) struct Questions(BTreeMap<Id, VecDeque<Question>>);

impl Questions {
    /// Adds a question that has arrived while the log ends at `last`. The waits of earlier ones go on.
    pub(super) fn add(&mut self, from: Id, serial: u64, last: Index) {
        let waiting = self.0.entry(from).or_default();
        match waiting.back_mut() {
            Some(latest) if latest.serial == serial => {}
            Some(latest) if latest.after == last => latest.serial = serial,
            _ => waiting.push_back(Question { serial, after: last }),
        }
    }

    /// Removes the questions that may be answered, and returns each member's latest one, whose answer covers the others.
    pub(super) fn take_answerable(&mut self, is_confirmed: impl Fn(Index) -> bool) -> Vec<(Id, u64)> {
        let mut answerable = Vec::new();
        self.0.retain(|member, waiting| {
            let count = waiting.partition_point(|question| is_confirmed(question.after));
            answerable.extend(waiting.drain(..count).next_back().map(|latest| (*member, latest.serial)));
            !waiting.is_empty()
        });
        answerable
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether a question has arrived after the entry `last`, which ends the log.
    pub(super) fn need_entry(&self, last: Index) -> bool {
        self.0.values().any(|waiting| waiting.back().is_some_and(|latest| latest.after == last))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_later_entry_answers_a_question_and_repetitions_do_not_delay_it() {
        let mut questions = Questions::default();
        for (serial, last) in [(10, 5), (11, 5), (11, 6), (12, 6), (13, 7)] {
            questions.add(Id(2), serial, Index(last));
        }
        assert_eq!(questions.take_answerable(|after| after < Index(5)), []);
        assert_eq!(questions.take_answerable(|after| after < Index(6)), [(Id(2), 11)]);
        assert!(questions.need_entry(Index(7)) && !questions.need_entry(Index(8)));
        assert_eq!(questions.take_answerable(|_| true), [(Id(2), 13)]);
        assert!(questions.0.is_empty());
    }
}
