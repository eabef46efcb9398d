//! The history of client requests in the model check.
//!
//! It holds only facts that the checks cannot get from the replicas or from `leasekv::promises`. Keep it small: every
//! extra fact increases the number of states.

use leasekv::consensus::{Entry, Index};
use leasekv::id::Id;
use leasekv::kv::{Answer, Command, Outcome};
use leasekv::promises::Broken;
use leasekv::replica::View;

use super::state::{number, puts};

/// The history of client requests and their outcomes. A request's number is its index in `attempts`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Past {
    attempts: Vec<Attempt>,
    /// The log index of the newest put that any client has observed.
    known: Index,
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

impl Past {
    /// Records a put, and returns its number.
    pub(crate) fn put(&mut self) -> usize {
        self.attempts.push(Attempt::Put { is_stored: false });
        self.attempts.len() - 1
    }

    /// Records a get, and returns its number. The get must not return anything older than clients have already seen.
    pub(crate) fn get(&mut self) -> usize {
        let at_least = Some(self.known);
        self.attempts.push(Attempt::Get { at_least });
        self.attempts.len() - 1
    }

    /// Whether the client has been told that this put was stored.
    pub(crate) fn is_stored(&self, number: usize) -> bool {
        self.attempts.get(number) == Some(&Attempt::Put { is_stored: true })
    }

    /// Records an answer, and checks for a stale read. If any client observed a put before a get was sent, the get must
    /// not return an older value.
    pub(crate) fn answered(&mut self, view: &View<'_>, answer: &Answer) -> Result<(), Broken> {
        let attempt = &mut self.attempts[number(&answer.mid)];
        let shown = match (attempt, &answer.outcome) {
            (Attempt::Put { is_stored }, Outcome::Stored) => {
                *is_stored = true;
                place(view, &answer.mid)
            }
            (Attempt::Get { at_least }, Outcome::Value(value)) => {
                let shown = place(view, value);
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
        self.known = self.known.max(shown);
        Ok(())
    }

    /// Checks a replica's claim that all puts up to its `settled` index have been answered. A false claim would leave a
    /// client waiting forever.
    ///
    /// Each put is assigned to one replica, which answers the client. The check skips puts that are assigned to a
    /// replica in `excused`. It skips all puts if an excused replica has taken over another replica's puts.
    pub(crate) fn settled(&self, view: &View<'_>, excused: &[Id]) -> Result<(), Broken> {
        let settled = view.service().note().settled;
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
            let attempt = &self.attempts[number(&put.mid)];
            if *attempt == (Attempt::Put { is_stored: false }) {
                return Err(Broken {
                    promise: "what is settled has been answered",
                    what: format!(
                        "{} takes {} at {index} for settled, and nobody has answered it",
                        view.id(),
                        put.mid
                    ),
                });
            }
        }
        Ok(())
    }
}

/// Returns the log index of the put with the message ID `mid`, or 0 if the replica has no such put. In this model, a
/// put's value equals its message ID, so this also finds a put by its value.
fn place(view: &View<'_>, mid: &str) -> Index {
    let mut puts = puts(view);
    let found = puts.find(|(_, put)| put.mid == mid);
    found.map_or(Index::ZERO, |(index, _)| index)
}
