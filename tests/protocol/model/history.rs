//! The history of client requests, which the model checker needs to detect stale reads and unanswered puts.
//!
//! Store nothing here that is available from the replicas or from `leasekv::promises`. Every extra fact increases the
//! number of states to search.

use leasekv::consensus::{Entry, Index};
use leasekv::id::Id;
use leasekv::kv::{Answer, Command, Outcome};
use leasekv::promises::Broken;
use leasekv::replica::View;

use super::state::{puts, request_number};

/// The history of client requests and their outcomes. A request's number is its index in `attempts`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct History {
    attempts: Vec<Attempt>,
    /// The log index of the newest put that any client has observed.
    newest_observed: Index,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Attempt {
    Put {
        /// Whether the client has been told that the put was stored.
        is_stored: bool,
    },
    Get {
        /// The get's answer must reflect all puts up to this log index. `None` once the get has been answered.
        at_least: Option<Index>,
    },
}

impl History {
    /// Records a put, and returns its number.
    pub(crate) fn note_put(&mut self) -> usize {
        self.attempts.push(Attempt::Put { is_stored: false });
        self.attempts.len() - 1
    }

    /// Records a get, and returns its number. The get must not return anything older than clients have already seen.
    pub(crate) fn note_get(&mut self) -> usize {
        let at_least = Some(self.newest_observed);
        self.attempts.push(Attempt::Get { at_least });
        self.attempts.len() - 1
    }

    /// Whether the client has been told that this put was stored.
    pub(crate) fn is_stored(&self, number: usize) -> bool {
        self.attempts.get(number) == Some(&Attempt::Put { is_stored: true })
    }

    /// Records an answer, and fails if it is a stale read. A get is stale if it misses a put that any client had
    /// observed before the get was sent.
    pub(crate) fn check_answer(&mut self, view: &View<'_>, answer: &Answer) -> Result<(), Broken> {
        let attempt = &mut self.attempts[request_number(&answer.mid)];
        let shown = match (attempt, &answer.outcome) {
            (Attempt::Put { is_stored }, Outcome::Stored) => {
                *is_stored = true;
                index_of_put(view, &answer.mid)
            }
            (Attempt::Get { at_least }, Outcome::Value(value)) => {
                let shown = index_of_put(view, value);
                if at_least.take().is_some_and(|least| shown < least) {
                    return Err(Broken {
                        promise: "no get is stale",
                        what: format!("{} answers {} with {value:?}", view.id(), answer.mid),
                    });
                }
                shown
            }
            (Attempt::Get { at_least }, _) => {
                *at_least = None;
                return Ok(());
            }
            _ => return Ok(()),
        };
        self.newest_observed = self.newest_observed.max(shown);
        Ok(())
    }

    /// Checks that every put that a replica considers answered really was answered. Otherwise, a client could wait
    /// forever.
    ///
    /// `excused` lists the replicas that have crashed, and so have forgotten which answers they sent. Puts that they
    /// had to answer are skipped. If one of them has taken over another replica's puts, the whole check is skipped.
    pub(crate) fn check_settled(&self, view: &View<'_>, excused: &[Id]) -> Result<(), Broken> {
        let settled = view.service().report().settled;
        let took_over = |entry: &Entry<Command>| match entry.command() {
            Some(Command::TakeOver(it)) => excused.contains(&it.by),
            Some(Command::Put(_)) | None => false,
        };
        if !excused.is_empty() && view.entries().any(took_over) {
            return Ok(());
        }
        for (index, put) in puts(view).filter(|(index, _)| *index <= settled) {
            if excused.contains(&put.answerer) {
                continue;
            }
            let attempt = &self.attempts[request_number(&put.mid)];
            if *attempt == (Attempt::Put { is_stored: false }) {
                return Err(Broken {
                    promise: "what is settled has been answered",
                    what: format!("{} takes {} at {index} for settled, and nobody has answered it", view.id(), put.mid),
                });
            }
        }
        Ok(())
    }
}

/// Returns the index of a put in the replica's log, or 0 if it is not there. `mid` is the put's message ID, which the
/// model also uses as the put's value.
fn index_of_put(view: &View<'_>, mid: &str) -> Index {
    let mut puts = puts(view);
    let found = puts.find(|(_, put)| put.mid == mid);
    found.map_or(Index::ZERO, |(index, _)| index)
}
