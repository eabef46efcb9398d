//! The JSON forms of log entries, log IDs and responses to appends, and their conversions.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::MAX_NUMBER;
use crate::consensus::message::{AppendOutcome, Receipt};
use crate::consensus::{Entry, Incarnation, Index, LogId, Payload, Term, Time};
use crate::id::Id;
use crate::kv::{Command, Put, TakeOver};

/// A log ID: `[index, term]`.
pub(super) type WireLogId = (u64, u64);

/// A log entry: `[term, payload]`.
pub(super) type WireEntry<'a> = (u64, WirePayload<'a>);

/// A follower's response to an append: `[follower, life, outcome]`. `life` is a random number that changes if the
/// follower loses its stored state.
pub(super) type WireReceipt = (Id, u32, WireOutcome);

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum WireOutcome {
    Matched(u64),
    Refused { previous: u64, hint: WireLogId },
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum WirePayload<'a> {
    Noop,
    TakeOver {
        from: Id,
        by: Id,
        after: u64,
    },
    Put {
        #[serde(borrow)]
        key: Cow<'a, str>,
        #[serde(borrow)]
        value: Cow<'a, str>,
        client: Id,
        #[serde(rename = "MID", borrow)]
        mid: Cow<'a, str>,
        answerer: Id,
    },
}

/// An entry that is converted as soon as it is parsed, so that an append needs no second vector. It is `None` if a number
/// is too large.
#[derive(Deserialize)]
#[serde(from = "WireEntry<'de>")]
pub(super) struct ReadEntry(pub Option<Entry<Command>>);

impl From<WireEntry<'_>> for ReadEntry {
    fn from(entry: WireEntry<'_>) -> ReadEntry {
        ReadEntry(read_entry(entry))
    }
}

pub(super) fn write_log_id(id: LogId) -> WireLogId {
    (id.index.0, id.term.0)
}

pub(super) fn read_log_id((index, term): WireLogId) -> Option<LogId> {
    Some(LogId { term: read_term(term)?, index: read_index(index)? })
}

pub(super) fn write_receipt(receipt: Receipt) -> WireReceipt {
    let outcome = match receipt.outcome {
        AppendOutcome::Matched(index) => WireOutcome::Matched(index.0),
        AppendOutcome::Refused { previous, hint } => {
            WireOutcome::Refused { previous: previous.0, hint: write_log_id(hint) }
        }
    };
    (receipt.follower, receipt.incarnation.0, outcome)
}

pub(super) fn read_receipt((follower, life, outcome): WireReceipt) -> Option<Receipt> {
    let outcome = match outcome {
        WireOutcome::Matched(index) => AppendOutcome::Matched(read_index(index)?),
        WireOutcome::Refused { previous, hint } => {
            AppendOutcome::Refused { previous: read_index(previous)?, hint: read_log_id(hint)? }
        }
    };
    Some(Receipt { follower, incarnation: Incarnation(life), outcome })
}

/// Encodes a time for a message, as nanoseconds since its clock's epoch.
pub(super) fn write_time(time: Time) -> u64 {
    u64::try_from(time.since_epoch().as_nanos()).unwrap_or(u64::MAX)
}

pub(super) fn read_time(nanoseconds: u64) -> Time {
    Time::from_epoch(Duration::from_nanos(nanoseconds))
}

pub(super) fn read_term(term: u64) -> Option<Term> {
    (term <= MAX_NUMBER).then_some(Term(term))
}

pub(super) fn read_index(index: u64) -> Option<Index> {
    (index <= MAX_NUMBER).then_some(Index(index))
}

pub(super) fn write_entry(entry: &Entry<Command>) -> WireEntry<'_> {
    let payload = match &entry.payload {
        Payload::Configuration(_) => unreachable!("the members of the course are fixed"),
        Payload::Noop => WirePayload::Noop,
        &Payload::Command(Command::TakeOver(TakeOver { from, by, after })) => {
            WirePayload::TakeOver { from, by, after: after.0 }
        }
        Payload::Command(Command::Put(put)) => WirePayload::Put {
            key: Cow::Borrowed(&put.key),
            value: Cow::Borrowed(&put.value),
            client: put.client,
            mid: Cow::Borrowed(&put.mid),
            answerer: put.answerer,
        },
    };
    (entry.term.0, payload)
}

fn read_entry((term, payload): WireEntry<'_>) -> Option<Entry<Command>> {
    let payload = match payload {
        WirePayload::Noop => Payload::Noop,
        WirePayload::TakeOver { from, by, after } => {
            let after = read_index(after)?;
            Payload::Command(Command::TakeOver(TakeOver { from, by, after }))
        }
        WirePayload::Put { key, value, client, mid, answerer } => Payload::Command(Command::Put(Arc::new(Put {
            key: key.into_owned(),
            value: value.into_owned(),
            client,
            mid: mid.into_owned(),
            answerer,
        }))),
    };
    Some(Entry { term: read_term(term)?, payload })
}
