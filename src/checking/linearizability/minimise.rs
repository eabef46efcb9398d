//! Shrinks a key's non-linearizable history to a few operations that still prove the violation.
//!
//! A put is never removed while a remaining get could have read from it. Otherwise the get would seem to return a value
//! that nobody wrote, which would be a false violation.

use std::collections::{HashMap, HashSet};

use super::register::{Decision, INITIAL, RegisterOperation, Search};

/// The budget for shrinking one history, in states explored by the linearizability checker (a few seconds of work). If
/// the budget runs out, the result may not be minimal.
const MAX_STATES: u64 = 10_000_000;
/// The maximum number of operations examined during the whole minimisation. It bounds the running time.
const MAX_OPERATIONS: u64 = 50_000_000;

/// Shrinks a non-linearizable `history` to a minimal set of operations that proves the violation. For a readable
/// report, it also keeps the put that wrote each get's value. Returns the operations' indices in ascending order.
pub(super) fn minimise(history: &[RegisterOperation], search: &mut Search) -> Vec<usize> {
    let mut minimiser = Minimiser {
        history,
        search,
        prefix: (0..history.len()).collect(),
        states_left: MAX_STATES,
        operations_left: MAX_OPERATIONS,
    };
    minimiser.prefix = minimiser.first_violation();
    let mut smallest = minimiser.prefix.clone();
    // Removing operations oldest first or newest first can give different results. Try both, and keep the smaller.
    for latest_first in [false, true] {
        let kept = minimiser.leave_out(minimiser.prefix.clone(), false, latest_first);
        let kept = minimiser.leave_out(kept, true, latest_first);
        if kept.len() < smallest.len() {
            smallest = kept;
        }
    }
    minimiser.add_source_puts(&mut smallest);
    smallest
}

struct Minimiser<'a> {
    history: &'a [RegisterOperation],
    search: &'a mut Search,
    /// The operations to be shrunk, as indices into `history`. They form a prefix that contains the violation.
    prefix: Vec<usize>,
    states_left: u64,
    operations_left: u64,
}

impl Minimiser<'_> {
    /// Returns the shortest non-linearizable prefix of the history, as indices. Only a get can reveal a violation, so
    /// each prefix that is tried ends when a get returns.
    fn first_violation(&mut self) -> Vec<usize> {
        let mut instants: Vec<u64> = self
            .history
            .iter()
            .filter(|operation| !operation.is_put)
            .filter_map(|operation| operation.returned_ns)
            .collect();
        instants.sort_unstable();
        instants.dedup();
        // Binary search works because extending a prefix never repairs a violation: a put that starts later cannot
        // explain a value that a get has already returned.
        let first = instants.partition_point(|&instant| !self.is_violation(&self.prefix_until(instant)));
        let last = instants.get(first).or(instants.last());
        match last.map(|&instant| self.prefix_until(instant)) {
            Some(kept) if first < instants.len() => kept,
            _ => (0..self.history.len()).collect(),
        }
    }

    /// The prefix of the history up to `instant_ns`. A put is included once it has begun, a get once it has returned.
    fn prefix_until(&self, instant_ns: u64) -> Vec<usize> {
        let is_in = |operation: &RegisterOperation| match operation.returned_ns {
            Some(returned) if !operation.is_put => returned <= instant_ns,
            _ => operation.invoked_ns <= instant_ns,
        };
        (0..self.history.len()).filter(|&index| is_in(&self.history[index])).collect()
    }

    /// Removes as many operations from `kept` as it can without losing the violation, trying large groups first.
    /// Removes only puts if `puts` is `true`, and only gets otherwise.
    fn leave_out(&mut self, mut kept: Vec<usize>, puts: bool, latest_first: bool) -> Vec<usize> {
        let mut candidates: Vec<usize> =
            kept.iter().copied().filter(|&index| self.history[index].is_put == puts).collect();
        candidates.sort_by_key(|&index| self.history[index].invoked_ns);
        if latest_first {
            candidates.reverse();
        }
        let mut size = candidates.len();
        while size > 0 {
            let mut staying = Vec::with_capacity(candidates.len());
            for piece in candidates.chunks(size) {
                if self.operations_left == 0 || self.states_left == 0 {
                    return kept;
                }
                let mut piece = piece.to_vec();
                piece.sort_unstable();
                let fewer: Vec<usize> =
                    kept.iter().copied().filter(|index| piece.binary_search(index).is_err()).collect();
                if self.is_proof(&fewer) {
                    kept = fewer;
                } else {
                    staying.extend(piece);
                }
            }
            candidates = staying;
            size /= 2;
        }
        kept
    }

    fn is_proof(&mut self, kept: &[usize]) -> bool {
        self.operations_left = self.operations_left.saturating_sub(self.prefix.len() as u64);
        self.has_all_source_puts(kept) && self.is_violation(kept)
    }

    fn is_violation(&mut self, kept: &[usize]) -> bool {
        let operations: Vec<RegisterOperation> = kept.iter().map(|&index| self.history[index]).collect();
        let decision = self.search.decide(&operations, self.states_left);
        self.states_left = self.states_left.saturating_sub(self.search.states_seen());
        decision == Decision::NotLinearizable
    }

    /// Whether, for each get in `kept`, all puts that could have written its value are in `kept` too.
    fn has_all_source_puts(&self, kept: &[usize]) -> bool {
        let kept_operations = || kept.iter().map(|&index| &self.history[index]);
        // A get cannot have read a value that was overwritten before the get began. To rule out such values, build a
        // table of pairs `(a, b)`, each meaning: by time `a`, every value written before time `b` has been overwritten.
        // For example, a put that runs from time 5 to time 8 gives `(8, 5)`.
        let mut overwritten: Vec<(u64, u64)> = kept_operations()
            .filter(|operation| operation.is_put)
            .filter_map(|put| Some((put.returned_ns?, put.invoked_ns)))
            .collect();
        overwritten.sort_unstable();
        let mut latest = 0;
        for (_, begun) in &mut overwritten {
            latest = latest.max(*begun);
            *begun = latest;
        }
        // For each get, compute the time window in which its value must have been written. Group the windows by value.
        let mut gets: HashMap<u32, Vec<(u64, u64)>> = HashMap::new();
        for get in kept_operations().filter(|operation| !operation.is_put) {
            let ended = overwritten.partition_point(|&(ended, _)| ended < get.invoked_ns);
            let since = ended.checked_sub(1).map_or(0, |last| overwritten[last].1);
            let until = get.returned_ns.unwrap_or(u64::MAX);
            gets.entry(get.value).or_default().push((since, until));
        }
        let mut kept = kept.iter().copied().peekable();
        self.prefix.iter().all(|&index| {
            if kept.next_if_eq(&index).is_some() {
                return true;
            }
            let operation = &self.history[index];
            let returned = operation.returned_ns.unwrap_or(u64::MAX);
            !operation.is_put
                || gets.get(&operation.value).is_none_or(|gets| {
                    gets.iter().all(|&(since, until)| operation.invoked_ns > until || returned < since)
                })
        })
    }

    /// Makes the report easier to read: for each get in `kept`, adds the put that probably wrote its value, unless such
    /// a put is already there. These puts are not needed to prove the violation.
    fn add_source_puts(&self, kept: &mut Vec<usize>) {
        let (puts, gets): (Vec<usize>, Vec<usize>) = kept.iter().partition(|&&index| self.history[index].is_put);
        let mut has_put: HashSet<u32> = puts.iter().map(|&put| self.history[put].value).collect();
        has_put.insert(INITIAL);
        for get in gets {
            let get = &self.history[get];
            if !has_put.insert(get.value) {
                continue;
            }
            let is_origin = |&index: &usize| {
                let put = &self.history[index];
                put.is_put && put.value == get.value
            };
            let begun = |index: &usize| self.history[*index].invoked_ns;
            let is_later = |index: &usize| Some(begun(index)) > get.returned_ns;
            let origins = || (0..self.history.len()).filter(is_origin);
            let before = origins().filter(|index| !is_later(index)).max_by_key(begun);
            let after = || origins().min_by_key(begun);
            kept.extend(before.or_else(after));
        }
        kept.sort_unstable();
    }
}
