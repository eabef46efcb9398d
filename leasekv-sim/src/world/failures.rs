//! Describes the attempts that count as failures: those that got `fail`, and those that got no answer. Also describes
//! the slowest request.

use std::time::Duration;

use rustc_hash::FxHashMap;

use super::client::{Clients, SentAttempt};
use crate::fault::FaultKind;
use crate::protocol::message::{AnswerKind, Mid};
use crate::record::journal::Fate;
use crate::record::observed::Unanswered;
use crate::record::timeline::{Fault, Note};
use leasekv::id::Id;

/// How many failures are described. Further ones are only counted.
const MAX_DESCRIBED: usize = 10;

#[derive(Clone, Copy, Debug)]
pub(super) struct SentAnswer {
    pub time: Duration,
    pub by: Id,
    pub kind: AnswerKind,
}

/// The answers that made an attempt a failure.
#[derive(Debug, Default)]
pub(super) struct Failures {
    /// The first [`MAX_DESCRIBED`] answers of the type `fail`.
    fails: Vec<(Mid, SentAnswer)>,
    /// The first answer to each attempt that the network lost.
    lost: FxHashMap<Mid, SentAnswer>,
}

impl Failures {
    /// Records an answer after which its client tried again.
    pub(super) fn note_refusal(&mut self, mid: &str, answer: SentAnswer) {
        if answer.kind == AnswerKind::Fail && self.fails.len() < MAX_DESCRIBED {
            self.fails.extend(Mid::parse(mid).map(|mid| (mid, answer)));
        }
    }

    pub(super) fn note_lost(&mut self, mid: &str, answer: SentAnswer, clients: &Clients) {
        // A replica may invent any number of MIDs.
        if let Some(mid) = Mid::parse(mid).filter(|mid| clients.attempt(*mid).is_some()) {
            self.lost.entry(mid).or_insert(answer);
        }
    }

    /// Returns a note for each of the first failures, at the time of its attempt. `unanswered` has the oldest attempt
    /// first. `has_incorrect` tells whether a message was rejected, which may have been an answer.
    pub(super) fn describe(
        &self,
        clients: &Clients,
        unanswered: &[Unanswered],
        faults: &[Fault],
        has_incorrect: bool,
    ) -> Vec<Note> {
        let refused = self.fails.iter().filter_map(|(mid, answer)| {
            let attempt = clients.attempt(*mid)?;
            let retry = match attempt.completed {
                Some(time) => format!("a retry got `ok` at {}", seconds(time)),
                None => "no retry got `ok`".to_owned(),
            };
            let outcome = format!("{} answered `fail` at {}; {retry}", answer.by, seconds(answer.time));
            Some(note(*mid, &attempt, &outcome))
        });
        let open = unanswered.iter().take(MAX_DESCRIBED).filter_map(|open| {
            let attempt = clients.attempt(open.mid)?;
            Some(note(open.mid, &attempt, &self.outcome(open, attempt.is_doomed, faults, has_incorrect)))
        });
        let mut notes: Vec<Note> = refused.chain(open).collect();
        notes.sort_by_key(|it| it.time);
        notes.truncate(MAX_DESCRIBED);
        notes
    }

    fn outcome(&self, open: &Unanswered, is_doomed: bool, faults: &[Fault], has_incorrect: bool) -> String {
        let Some(to) = open.to else {
            return "not delivered, because no replica was alive".to_owned();
        };
        match (open.fate, self.lost.get(&open.mid)) {
            (Fate::Lost, _) => format!("the network lost it on its way to {to}"),
            (Fate::NotReady, _) => format!("not delivered, because {to} had not sent its hello"),
            _ if is_doomed => format!("sent to {to} at the moment of its kill (doomed)"),
            (_, Some(SentAnswer { time, by, kind })) => {
                format!("sent to {to}; the network lost the `{}` of {by} at {}", kind.name(), seconds(*time))
            }
            (_, None) => {
                let valid = if has_incorrect { "valid " } else { "" };
                let fault = stop_of(to, open.time, faults).map_or_else(String::new, |it| format!("; {to} {it}"));
                format!("sent to {to}, and got no {valid}answer{fault}")
            }
        }
    }
}

/// Returns a note for the request that waited longest for its `ok`, at the time of its first attempt.
pub(super) fn describe_slowest(clients: &Clients) -> Option<Note> {
    let attempts = clients.attempts_at_slowest();
    let (mid, first) = attempts.first()?;
    let waited = first.completed?.saturating_sub(first.time);
    let retries = match &attempts[..] {
        [_, .., (last, _)] => format!(" and {} attempts, the last with MID {last}", attempts.len()),
        _ => String::new(),
    };
    Some(note(*mid, first, &format!("`ok` after {:.3} ms{retries}", waited.as_secs_f64() * 1e3)))
}

/// Describes the faults that may have kept replica `id` from answering a request sent at `sent`: a pause, and its first
/// death from then on.
fn stop_of(id: Id, sent: Duration, faults: &[Fault]) -> Option<String> {
    let death = faults.iter().filter(|it| it.time >= sent).find_map(|it| match it.kind {
        FaultKind::Kill { replica, .. } if replica == id => Some(format!("was killed at {}", seconds(it.time))),
        FaultKind::Died { replica } if replica == id => Some(format!("died at {}", seconds(it.time))),
        _ => None,
    });
    let pauses = pauses_of(id, faults);
    // The socket of a paused replica can overflow, so even a pause that ends may lose the request.
    let at_sending = pauses.iter().find(|(start, end)| *start <= sent && end.is_none_or(|end| sent < end));
    let endless = pauses.last().filter(|(_, end)| end.is_none() && death.is_none());
    let pause = at_sending.or(endless).map(|&(start, end)| match end {
        Some(end) => format!("was paused from {} to {}", seconds(start), seconds(end)),
        None => format!("was paused from {} on", seconds(start)),
    });
    pause.into_iter().chain(death).reduce(|pause, death| format!("{pause}, and {death}"))
}

/// The start of each pause of replica `id`, and the time at which it was resumed or killed.
fn pauses_of(id: Id, faults: &[Fault]) -> Vec<(Duration, Option<Duration>)> {
    let mut pauses = Vec::new();
    for fault in faults {
        match fault.kind {
            FaultKind::Pause { replica } if replica == id => pauses.push((fault.time, None)),
            FaultKind::Resume { replica } | FaultKind::Kill { replica, .. } if replica == id => {
                if let Some((_, end @ None)) = pauses.last_mut() {
                    *end = Some(fault.time);
                }
            }
            _ => {}
        }
    }
    pauses
}

fn note(mid: Mid, attempt: &SentAttempt, outcome: &str) -> Note {
    let SentAttempt { time, client, op, request, .. } = *attempt;
    let text = format!("at {}, {} #{request} of client {client}, MID {mid}: {outcome}", seconds(time), op.name());
    Note { time, text }
}

/// A time with as many digits as the lines of the log have.
fn seconds(time: Duration) -> String {
    format!("{:.4} s", time.as_secs_f64())
}
