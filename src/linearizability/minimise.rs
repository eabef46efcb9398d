//! Reduces a violation to a few operations on a key that still prove it.
//!
//! A subset of the operations proves that the whole history is not linearizable if no get in the subset can have read
//! a put outside of it: any valid order of the whole history, restricted to the subset, would then be a valid order
//! of the subset. So a put that could explain a remaining get must never be removed.

use std::collections::{HashMap, HashSet};

use super::register::{Decision, INITIAL, RegisterOperation, Search};

/// The maximum number of search states for all attempts to remove operations, which take a few seconds. When it is
/// reached, the set is returned as it is and may be larger than necessary.
const MAX_STATES: u64 = 10_000_000;
/// The maximum number of operations examined in all attempts to remove operations, also to limit the time.
const MAX_OPERATIONS: u64 = 50_000_000;

/// The indices of operations that prove a violation, in ascending order. No operation can be removed from them,
/// except for puts that only show where a value came from. `history` must not be linearizable.
pub(super) fn minimise(history: &[RegisterOperation], search: &mut Search) -> Vec<usize> {
    let mut minimiser = Minimiser {
        history,
        search,
        start: (0..history.len()).collect(),
        states_left: MAX_STATES,
        operations_left: MAX_OPERATIONS,
    };
    minimiser.start = minimiser.first_violation();
    let mut smallest = minimiser.start.clone();
    // Try both orders of removing operations, because the result depends on the order.
    for latest_first in [false, true] {
        let kept = minimiser.leave_out(minimiser.start.clone(), false, latest_first);
        let kept = minimiser.leave_out(kept, true, latest_first);
        if kept.len() < smallest.len() {
            smallest = kept;
        }
    }
    minimiser.add_origins(&mut smallest);
    smallest
}

struct Minimiser<'a> {
    history: &'a [RegisterOperation],
    search: &'a mut Search,
    /// The operations from which the search starts. They prove the violation, and no later put can explain one of
    /// their gets.
    start: Vec<usize>,
    states_left: u64,
    operations_left: u64,
}

impl Minimiser<'_> {
    /// The operations up to the first return of a get at which the history is no longer linearizable.
    fn first_violation(&mut self) -> Vec<usize> {
        let mut instants: Vec<u64> = self
            .history
            .iter()
            .filter(|operation| !operation.is_put)
            .filter_map(|operation| operation.returned_ns)
            .collect();
        instants.sort_unstable();
        instants.dedup();
        // Later operations cannot explain a get that has returned. So once there is a violation it remains one, and
        // binary search works.
        let first = instants.partition_point(|&instant| !self.is_violation(&self.until(instant)));
        let last = instants.get(first).or(instants.last());
        match last.map(|&instant| self.until(instant)) {
            Some(kept) if first < instants.len() => kept,
            _ => (0..self.history.len()).collect(),
        }
    }

    /// The puts that had begun and the gets that had returned at a given time.
    fn until(&self, instant_ns: u64) -> Vec<usize> {
        let is_in = |operation: &RegisterOperation| match operation.returned_ns {
            Some(returned) if !operation.is_put => returned <= instant_ns,
            _ => operation.invoked_ns <= instant_ns,
        };
        (0..self.history.len())
            .filter(|&index| is_in(&self.history[index]))
            .collect()
    }

    /// Removes as many puts, or as many gets, as possible. It first tries to remove large groups and finally single
    /// operations.
    fn leave_out(&mut self, mut kept: Vec<usize>, puts: bool, latest_first: bool) -> Vec<usize> {
        let mut candidates: Vec<usize> = kept
            .iter()
            .copied()
            .filter(|&index| self.history[index].is_put == puts)
            .collect();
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
                let fewer: Vec<usize> = kept
                    .iter()
                    .copied()
                    .filter(|index| piece.binary_search(index).is_err())
                    .collect();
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
        self.operations_left = self.operations_left.saturating_sub(self.start.len() as u64);
        self.is_closed(kept) && self.is_violation(kept)
    }

    fn is_violation(&mut self, kept: &[usize]) -> bool {
        let operations: Vec<RegisterOperation> =
            kept.iter().map(|&index| self.history[index]).collect();
        let decision = self.search.decide(&operations, self.states_left);
        self.states_left = self.states_left.saturating_sub(self.search.states_seen());
        decision == Decision::NotLinearizable
    }

    /// Whether no get in the subset can have read a put outside of it.
    fn is_closed(&self, kept: &[usize]) -> bool {
        let kept_operations = || kept.iter().map(|&index| &self.history[index]);
        // For each kept put, ordered by return time: the latest invocation time of all puts that had returned by
        // then.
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
        // For each value, one time interval for each get that returns it. The get can only have read a put that was
        // active in its interval.
        let mut gets: HashMap<u32, Vec<(u64, u64)>> = HashMap::new();
        for get in kept_operations().filter(|operation| !operation.is_put) {
            let ended = overwritten.partition_point(|&(ended, _)| ended < get.invoked_ns);
            let since = ended.checked_sub(1).map_or(0, |last| overwritten[last].1);
            let until = get.returned_ns.unwrap_or(u64::MAX);
            gets.entry(get.value).or_default().push((since, until));
        }
        let mut kept = kept.iter().copied().peekable();
        self.start.iter().all(|&index| {
            if kept.next_if_eq(&index).is_some() {
                return true;
            }
            let operation = &self.history[index];
            let returned = operation.returned_ns.unwrap_or(u64::MAX);
            !operation.is_put
                || gets.get(&operation.value).is_none_or(|gets| {
                    gets.iter()
                        .all(|&(since, until)| operation.invoked_ns > until || returned < since)
                })
        })
    }

    /// For each value that is read but not put by the remaining operations, adds the put from which it probably came,
    /// if there is one. These puts are not needed for the proof; they show what happened.
    fn add_origins(&self, kept: &mut Vec<usize>) {
        let (puts, gets): (Vec<usize>, Vec<usize>) =
            kept.iter().partition(|&&index| self.history[index].is_put);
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
