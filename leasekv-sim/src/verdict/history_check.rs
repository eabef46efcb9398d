//! Checks whether a run's history is linearizable. This module converts the history;
//! [`linearizability`](leasekv::linearizability) does the check.

use std::sync::Arc;

use rustc_hash::{FxBuildHasher, FxHashMap};

use crate::protocol::message::{Mid, Op};
use crate::record::history::{HistoryEvent, HistoryKind};
use crate::record::time::nanoseconds;
use leasekv::linearizability::{Kind, Operation, Outcome, check};

/// Converts a run's history to the operations that took effect or may have taken effect.
pub(crate) fn operations(history: &[HistoryEvent]) -> Vec<Operation> {
    let mut under_way: FxHashMap<Mid, usize> =
        FxHashMap::with_capacity_and_hasher(history.len() / 2 + 1, FxBuildHasher);
    let mut operations: Vec<Operation> = Vec::with_capacity(history.len() / 2 + 1);
    // One flag per operation: whether to include it in the check. Unanswered gets are left out, and so are operations
    // that had no effect.
    let mut included: Vec<bool> = Vec::with_capacity(history.len() / 2 + 1);
    for event in history {
        if event.event == HistoryKind::Invoke {
            under_way.insert(event.mid, operations.len());
            included.push(event.op == Op::Put);
            operations.push(Operation {
                client: event.client,
                request: event.request,
                kind: match event.op {
                    Op::Get => Kind::Get,
                    Op::Put => Kind::Put,
                },
                key: Arc::clone(&event.key),
                value: event.value.clone().flatten().unwrap_or_default(),
                invoked_ns: nanoseconds(event.time),
                returned_ns: None,
            });
        } else if let Some(index) = under_way.remove(&event.mid) {
            included[index] = event.event == HistoryKind::Ok;
            operations[index].returned_ns = Some(nanoseconds(event.time));
            if event.op == Op::Get {
                operations[index].value = event.value.clone().flatten().unwrap_or_default();
            }
        }
    }
    let mut counts = included.into_iter();
    operations.retain(|_| counts.next() == Some(true));
    operations
}

/// The result of the linearizability check.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Linearizability {
    /// Not checked: no history was kept, the run was aborted, or no request was completed.
    #[default]
    Unchecked,
    Holds,
    /// No violation was found, but the check gave up on at least one key because it took too long.
    Undecided,
    /// The history is not linearizable. Contains a diagram of the operations that prove it, and an explanation.
    Violated(String),
}

impl Linearizability {
    /// Checks whether the history of a run is linearizable.
    ///
    /// Puts that were answered with `redirect` or `fail` are left out. Such a put may still take effect later. That
    /// causes no false alarm: the client at once retries with the same value, and the retry is in the history.
    ///
    /// For a violation, it also returns the explanation without the diagram.
    pub(super) fn with_explanation(history: &[HistoryEvent]) -> (Linearizability, Option<String>) {
        match check(&operations(history)) {
            Outcome::Linearizable { .. } => (Linearizability::Holds, None),
            Outcome::GaveUp { .. } => (Linearizability::Undecided, None),
            Outcome::Violation(violation) => {
                (Linearizability::Violated(violation.to_string()), Some(violation.explanation))
            }
        }
    }

    /// Whether the history is linearizable, or `None` if that is not known.
    pub fn is_linearizable(&self) -> Option<bool> {
        match self {
            Linearizability::Unchecked | Linearizability::Undecided => None,
            Linearizability::Holds => Some(true),
            Linearizability::Violated(_) => Some(false),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::record::history;
    use leasekv::id::Id;
    use leasekv::linearizability::history::History;

    fn event(time_ns: u64, event: HistoryKind, op: Op, mid: u8, value: &str) -> HistoryEvent {
        HistoryEvent {
            time: Duration::from_nanos(time_ns),
            event,
            op,
            client: Id(0x15),
            mid: Mid([mid; 16]),
            request: u32::from(mid),
            key: "k".into(),
            value: (!value.is_empty()).then(|| Some(value.into())),
        }
    }

    #[test]
    fn a_history_in_memory_and_the_same_from_a_file_are_the_same_operations() {
        use HistoryKind::{Fail, Invoke, Ok, Redirect};
        let events = [
            event(1, Invoke, Op::Put, b'a', "v"),
            event(2, Invoke, Op::Get, b'b', ""),
            event(3, Invoke, Op::Put, b'c', "w"),
            event(4, Ok, Op::Put, b'a', ""),
            event(5, Redirect, Op::Put, b'c', ""),
            event(6, Ok, Op::Get, b'b', "v"),
            event(7, Invoke, Op::Get, b'd', ""),
            event(8, Invoke, Op::Get, b'e', ""),
            event(9, Fail, Op::Get, b'e', ""),
            event(10, Invoke, Op::Put, b'f', "x"),
            event(11, Invoke, Op::Get, b'g', ""),
            // Edge case: the `ok` answer to this get contains no value.
            HistoryEvent { value: Some(None), ..event(12, Ok, Op::Get, b'g', "") },
        ];
        let mut file = Vec::new();
        history::write(&events, &mut file).unwrap();
        let read = History::read(&file[..]).unwrap().operations;
        assert_eq!(operations(&events), read);
        let seen: Vec<_> = read.iter().map(|o| (o.request as u8, &*o.value)).collect();
        assert_eq!(seen, [(b'a', "v"), (b'b', "v"), (b'f', "x"), (b'g', "")]);
    }
}
