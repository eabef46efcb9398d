//! Checks whether clients' observations of a key-value store could come from a single copy of the data.
//!
//! A history is *linearizable* (Herlihy & Wing) if each operation appears to take effect at one instant between its
//! invocation and its return. Every get must then return the latest value of its key, or `""` before the first put.
//!
//! Each key is checked separately, because a history is linearizable exactly if it is linearizable for every key.
//!
//! This module must not depend on Raft or on the source of a history.
//!
//! | file | content |
//! | --- | --- |
//! | [`operation`] | operations, and the result of a check |
//! | [`history`] | reading a history file |
//! | `register` | checking one key |
//! | `minimise` | finding the few operations that prove a violation |
//! | `explanation` | explaining a violation in one sentence |
//! | `picture` | drawing a violation as text |

mod explanation;
pub mod history;
mod minimise;
pub mod operation;
mod picture;
mod register;

#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::sync::Arc;

pub use operation::{Kind, Operation, Outcome, Violation};
use register::{Decision, RegisterOperation, Search};

/// The maximum number of states that [`check`] explores for one key before it gives up and reports the key as
/// undecided. Reaching the limit takes a few seconds. A key needs far fewer states if all its puts have different
/// values.
pub const MAX_STATES_PER_KEY: u64 = 4_000_000;

/// Checks whether a history is linearizable. The order of `operations` does not matter.
pub fn check(operations: &[Operation]) -> Outcome {
    check_within(operations, MAX_STATES_PER_KEY)
}

/// Like [`check`], but with a limit other than [`MAX_STATES_PER_KEY`].
pub fn check_within(operations: &[Operation], max_states_per_key: u64) -> Outcome {
    let groups = Groups::by_key(operations);
    let mut search = Search::default();
    let mut register = Register::default();
    let mut violated: Vec<&[usize]> = Vec::new();
    let mut undecided: Vec<(&[usize], u64)> = Vec::new();
    for members in groups.iter() {
        register.load(operations, members);
        match search.decide(&register.operations, max_states_per_key) {
            Decision::Linearizable => {}
            Decision::NotLinearizable => violated.push(members),
            Decision::GaveUp { states } => undecided.push((members, states)),
        }
    }
    let key = |members: &[usize]| Arc::clone(&operations[members[0]].key);
    if let Some(members) = violated.first() {
        register.load(operations, members);
        let needed = minimise::minimise(&register.operations, &mut search);
        let mut needed: Vec<Operation> =
            needed.into_iter().map(|index| operations[register.origins[index]].clone()).collect();
        needed.sort_by_key(|operation| (operation.invoked_ns, operation.returned_ns));
        return Outcome::Violation(Violation {
            key: key(members),
            explanation: explanation::explain(&needed),
            operations: needed,
            violated_keys: violated.len(),
            undecided_keys: undecided.len(),
        });
    }
    match undecided.first() {
        Some(&(members, states)) => Outcome::GaveUp { keys: undecided.len(), key: key(members), states },
        None => Outcome::Linearizable { keys: groups.ends.len() },
    }
}

/// The indices of the operations, grouped by key. The keys are in the order of their first operation.
struct Groups {
    indices: Vec<usize>,
    /// The end offset of each key's group in `indices`.
    ends: Vec<usize>,
}

impl Groups {
    fn by_key(operations: &[Operation]) -> Self {
        let mut numbers: HashMap<&str, usize> = HashMap::with_capacity(operations.len().min(1024));
        let mut ends: Vec<usize> = Vec::new();
        let mut number_of: Vec<usize> = Vec::with_capacity(operations.len());
        for operation in operations {
            let number = *numbers.entry(&operation.key).or_insert_with(|| {
                ends.push(0);
                ends.len() - 1
            });
            ends[number] += 1;
            number_of.push(number);
        }
        let mut next = Vec::with_capacity(ends.len());
        let mut total = 0;
        for end in &mut ends {
            next.push(total);
            total += *end;
            *end = total;
        }
        let mut indices = vec![0; operations.len()];
        for (index, number) in number_of.into_iter().enumerate() {
            indices[next[number]] = index;
            next[number] += 1;
        }
        Groups { indices, ends }
    }

    fn iter(&self) -> impl Iterator<Item = &[usize]> {
        let mut start = 0;
        self.ends.iter().map(move |&end| {
            let group = &self.indices[start..end];
            start = end;
            group
        })
    }
}

/// The operations on one key, with values replaced by numbers.
#[derive(Default)]
struct Register<'a> {
    operations: Vec<RegisterOperation>,
    /// For each of these operations, its index in the full history.
    origins: Vec<usize>,
    numbers: HashMap<&'a str, u32>,
}

impl<'a> Register<'a> {
    /// Loads one key's operations. `indices` holds their indices in `history`. Gets that never returned are skipped.
    fn load(&mut self, history: &'a [Operation], indices: &[usize]) {
        self.operations.clear();
        self.origins.clear();
        self.numbers.clear();
        self.numbers.insert("", register::INITIAL);
        for &index in indices {
            let operation = &history[index];
            let is_put = operation.kind == Kind::Put;
            if !is_put && operation.returned_ns.is_none() {
                continue;
            }
            let unused = self.numbers.len() as u32;
            self.operations.push(RegisterOperation {
                is_put,
                value: *self.numbers.entry(&operation.value).or_insert(unused),
                invoked_ns: operation.invoked_ns,
                returned_ns: operation.returned_ns.map(|returned| returned.max(operation.invoked_ns)),
            });
            self.origins.push(index);
        }
    }
}
