//! Decides whether the operations on one key are linearizable.
//!
//! The search goes through invocations and returns in time order. An operation is *in flight* between the two. There
//! may be several ways to linearize the operations so far, and the search keeps one *state* for each relevant way. A
//! state consists of:
//! - the register's current value,
//! - the in-flight gets that are already linearized,
//! - the in-flight puts that are *open*, which means that they can still be linearized.
//!
//! A state forks when there is a choice, and is dropped at a dead end. If no state is left, the history is not
//! linearizable.
//!
//! This is the search of Wing & Gong with Lowe's just-in-time linearization: an operation is linearized only when a
//! return forces it. The rules below keep the number of states small. They rely on one fact: a put is invisible if
//! another put overwrites it immediately.
//!
//! - When a put is linearized, it may have overwritten any other in-flight put. Those puts are then called *settled*.
//!   The search may skip a settled put. Any other put must be linearized by the time it returns.
//! - A put that never returns may never have happened, so it is settled from the start. It is dropped once all gets of
//!   its value have returned.
//! - An in-flight get is linearized as soon as the register holds its result. That restricts no other operation.
//! - If several open puts write the same value, the search uses the one that returns first. All have the same effect,
//!   and the others stay usable for longer.
//! - Suppose that `put(x)` is about to be linearized while `put(y)` and a get of `y` are in flight. That pair can go
//!   just before `put(x)`. If no later get reads `y`, the search always places the pair there, because waiting gains
//!   nothing. Otherwise the search also tries leaving the pair for later.
//! - When a settled put returns, it is skipped if no get needs its value. Otherwise the search linearizes it. It also
//!   tries skipping the put, but only if a later get needs the value that the put would overwrite.
//! - A state is dropped if a later get needs a value that is gone and cannot be written again.
//!
//! If all puts write different values, no state ever forks, so the search is fast. In general the problem is
//! NP-complete (Gibbons & Korach). So the number of states is limited, and a first pass follows only the most promising
//! ones. If one of them reaches the end, the history is linearizable.
//!
//! The search must never return a verdict that it has not proved.

/// The value ID of a key that was never written.
pub(super) const INITIAL: u32 = 0;

/// The search first makes a quick pass that keeps at most this many states at a time. That is enough for most
/// linearizable histories. Tests use a tiny value, so that small histories also reach the exhaustive second pass.
const FIRST_PASS_WIDTH: usize = if cfg!(test) { 2 } else { 256 };
/// The memory limit for search states, in 64-bit words (128 MiB). The search gives up beyond it.
const MAX_WORDS: usize = 1 << 24;
/// When the search prunes redundant states, it compares each state with at most this many others. Missing a redundant
/// state costs time, but does not make the verdict wrong.
const MAX_COMPARED: usize = 256;

/// An operation on one key that took effect or may have taken effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct RegisterOperation {
    /// `true` for a put, `false` for a get. The caller must leave out gets that never returned.
    pub(super) is_put: bool,
    /// The ID of the value that was written or read. IDs index an array, so keep them small.
    pub(super) value: u32,
    pub(super) invoked_ns: u64,
    /// The time of the return, which must not be before the invocation; `None` if the operation never returned.
    pub(super) returned_ns: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Decision {
    /// A valid order exists.
    Linearizable,
    /// No valid order exists.
    NotLinearizable,
    /// The search hit a resource limit. `states` is the number of states it explored.
    GaveUp { states: u64 },
}

/// The type of an event. Simultaneous events are processed in the order of these variants. So if one operation starts
/// exactly when another returns, the two count as concurrent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum EventKind {
    Invoke,
    Return,
    /// The point at which the search stops tracking a put that never returned. This is when the last get of the put's
    /// value returns.
    Forget,
}

/// Bookkeeping for one register value: the puts that write it and the gets that read it. All search states share it.
#[derive(Default)]
struct Value {
    /// The in-flight puts of this value, earliest end first. Each pair holds the index of the event that ends the put,
    /// and the put's position in the search's bitsets.
    puts: Vec<(usize, usize)>,
    /// The in-flight gets of this value, as positions in the search's bitsets.
    gets: Vec<usize>,
    puts_to_come: usize,
    gets_to_come: usize,
    /// The time at which the last get of this value returns.
    last_get_ns: Option<u64>,
}

/// The linearizability search for one key. Its buffers are reused for the next key.
///
/// A search state is an array of `u64`: the register's value, then two bitsets. Each in-flight operation has a bit
/// position in them, called its *slot*.
/// - The first bitset holds the gets that are already linearized, and the puts that can still be linearized.
/// - The second bitset holds the puts that the search may skip.
///
/// In both bitsets, a set bit gives the search more freedom. So a state is redundant if another state has the same
/// value and a superset of its bits.
#[derive(Default)]
pub(super) struct Search {
    events: Vec<(u64, EventKind, usize)>,
    /// For each operation, its bit position in the bitsets of a search state.
    slots: Vec<usize>,
    /// For each operation, the index in `events` at which the operation ends.
    ends: Vec<usize>,
    values: Vec<Value>,
    /// The values that the in-flight gets will return, according to the history.
    awaited: Vec<usize>,
    /// A bitset of the slots that in-flight puts occupy. Linearizing a put marks all these puts as skippable, because
    /// it may have overwritten them.
    puts_in_flight: Vec<u64>,
    /// The length of each bitset in a search state, in 64-bit words. A bitset has one bit per in-flight operation.
    words: usize,
    states: Vec<u64>,
    next: Vec<u64>,
    seen: u64,
    max_seen: u64,
    /// The maximum number of search states (candidate linearizations) to keep at once.
    max_width: usize,
    /// Whether this pass has dropped search states to stay within its limit, and so may have missed a valid order.
    is_narrowed: bool,
}

/// The error for a search that has reached a limit.
struct LimitReached;

impl Search {
    /// Decides whether the operations are linearizable. Gives up after exploring more than `max_states` search states,
    /// or at the memory limit, [`MAX_WORDS`].
    pub(super) fn decide(&mut self, operations: &[RegisterOperation], max_states: u64) -> Decision {
        self.seen = 0;
        self.max_seen = max_states;
        for max_width in [FIRST_PASS_WIDTH, usize::MAX] {
            self.max_width = max_width;
            self.is_narrowed = false;
            match self.run_pass(operations) {
                Err(LimitReached) => break,
                Ok(true) => return Decision::Linearizable,
                Ok(false) if !self.is_narrowed => return Decision::NotLinearizable,
                // The quick first pass skipped some states, so it may have missed a valid order. Go on to the full
                // search.
                Ok(false) => {}
            }
        }
        Decision::GaveUp { states: self.seen }
    }

    /// Runs the search over all invocations and returns, in time order. Returns whether it found a linearization.
    fn run_pass(&mut self, operations: &[RegisterOperation]) -> Result<bool, LimitReached> {
        self.prepare(operations);
        for position in 0..self.events.len() {
            let (_, kind, index) = self.events[position];
            let operation = &operations[index];
            let (slot, value) = (self.slots[index], operation.value as usize);
            match (kind, operation.is_put) {
                (EventKind::Invoke, true) => {
                    let is_settled = operation.returned_ns.is_none();
                    self.invoke_put(value, slot, self.ends[index], is_settled);
                }
                (EventKind::Invoke, false) => self.invoke_get(value, slot),
                (EventKind::Return | EventKind::Forget, is_put) => {
                    self.end(value, slot, is_put)?;
                    if self.states.is_empty() {
                        return Ok(false);
                    }
                }
            }
        }
        Ok(true)
    }

    /// The number of states that the last call of `decide` explored.
    pub(super) fn states_seen(&self) -> u64 {
        self.seen
    }

    /// Sets up a search: puts all start and end events in order, assigns each operation a position in the bitsets,
    /// and creates the initial state.
    fn prepare(&mut self, operations: &[RegisterOperation]) {
        self.count_values(operations);
        self.events.clear();
        for (index, operation) in operations.iter().enumerate() {
            let value = &self.values[operation.value as usize];
            let end = match operation.returned_ns {
                Some(returned) => (returned, EventKind::Return, index),
                None => match value.last_get_ns {
                    Some(last) if operation.is_put && last >= operation.invoked_ns => (last, EventKind::Forget, index),
                    // This put never returned, and no get can have read its value. Assume that it never happened.
                    _ => continue,
                },
            };
            self.events.push((operation.invoked_ns, EventKind::Invoke, index));
            self.events.push(end);
        }
        self.events.sort_unstable();

        self.slots.clear();
        self.slots.resize(operations.len(), 0);
        self.ends.clear();
        self.ends.resize(operations.len(), 0);
        let mut slots = 0;
        let mut free = Vec::new();
        for (position, &(_, kind, index)) in self.events.iter().enumerate() {
            if kind == EventKind::Invoke {
                self.slots[index] = free.pop().unwrap_or_else(|| {
                    slots += 1;
                    slots - 1
                });
            } else {
                self.ends[index] = position;
                free.push(self.slots[index]);
            }
        }
        self.words = slots.div_ceil(64);
        self.awaited.clear();
        self.puts_in_flight.clear();
        self.puts_in_flight.resize(self.words, 0);
        self.states.clear();
        self.states.resize(1 + 2 * self.words, 0);
        self.states[0] = u64::from(INITIAL);
    }

    /// Recomputes `self.values`: for each value, the number of puts and gets, and the return time of the last get.
    fn count_values(&mut self, operations: &[RegisterOperation]) {
        let numbers = || operations.iter().map(|o| o.value).chain([INITIAL]);
        let largest = numbers().max().unwrap_or(INITIAL) as usize;
        if self.values.len() <= largest {
            self.values.resize_with(largest + 1, Value::default);
        }
        for number in numbers() {
            let value = &mut self.values[number as usize];
            value.puts.clear();
            value.gets.clear();
            value.puts_to_come = 0;
            value.gets_to_come = 0;
            value.last_get_ns = None;
        }
        for operation in operations {
            let value = &mut self.values[operation.value as usize];
            if operation.is_put {
                value.puts_to_come += 1;
            } else {
                value.gets_to_come += 1;
                value.last_get_ns = value.last_get_ns.max(operation.returned_ns);
            }
        }
    }

    fn invoke_put(&mut self, value: usize, slot: usize, end: usize, is_settled: bool) {
        let words = self.words;
        let value = &mut self.values[value];
        value.puts_to_come -= 1;
        let position = value.puts.partition_point(|&(other, _)| other < end);
        value.puts.insert(position, (end, slot));
        set(&mut self.puts_in_flight, slot);
        for state in self.states.chunks_exact_mut(1 + 2 * words) {
            let (_, open, settled) = parts(state, words);
            set(open, slot);
            if is_settled {
                set(settled, slot);
            }
        }
    }

    fn invoke_get(&mut self, value: usize, slot: usize) {
        let words = self.words;
        let known = &mut self.values[value];
        known.gets_to_come -= 1;
        if known.gets.is_empty() {
            self.awaited.push(value);
        }
        known.gets.push(slot);
        for state in self.states.chunks_exact_mut(1 + 2 * words) {
            let (current, placed, _) = parts(state, words);
            if *current == value as u64 {
                set(placed, slot);
            }
        }
    }

    /// Updates all search states when an operation returns, or when a put that never returned stops being tracked.
    fn end(&mut self, value: usize, slot: usize, is_put: bool) -> Result<(), LimitReached> {
        let states = std::mem::take(&mut self.states);
        self.next.clear();
        for state in states.chunks_exact(1 + 2 * self.words) {
            let first = has(&state[1..], slot);
            let second = has(&state[1 + self.words..], slot);
            match (is_put, first, second) {
                // This get or put is already linearized, so the state stays as it is.
                (false, true, _) | (true, false, _) => self.next.extend_from_slice(state),
                // The operation is returning, so it must be linearized now.
                (false, false, _) | (true, true, false) => self.linearize_put(state, value)?,
                (true, true, true) => self.end_settled_put(state, value)?,
            }
        }
        self.states = states;

        let known = &mut self.values[value];
        if is_put {
            known.puts.retain(|&(_, other)| other != slot);
            clear(&mut self.puts_in_flight, slot);
        } else {
            known.gets.retain(|&other| other != slot);
            if known.gets.is_empty() {
                self.awaited.retain(|&other| other != value);
            }
        }
        let words = self.words;
        for state in self.next.chunks_exact_mut(1 + 2 * words) {
            let (_, first, second) = parts(state, words);
            clear(first, slot);
            clear(second, slot);
        }
        self.prune_states()
    }

    /// Handles the end of a *settled* put: one that the search may skip, because it may have had no visible effect.
    /// Depending on what the remaining gets read, the search skips the put, linearizes it now, or tries both.
    fn end_settled_put(&mut self, state: &[u64], value: usize) -> Result<(), LimitReached> {
        let current = state[0] as usize;
        if self.values[value].gets_to_come == 0 && !self.is_awaited(state, value) {
            self.next.extend_from_slice(state);
            return Ok(());
        }
        self.linearize_put(state, value)?;
        let can_be_replaced = value == current || self.can_be_written_again(state, value, 1);
        if can_be_replaced && self.values[current].gets_to_come > 0 {
            self.next.extend_from_slice(state);
        }
        Ok(())
    }

    /// Linearizes an in-flight put of `value`, choosing the one that ends first. Other in-flight operations may be
    /// ordered before that put, so there can be several resulting states. They are added to `self.next`.
    fn linearize_put(&mut self, state: &[u64], value: usize) -> Result<(), LimitReached> {
        let words = self.words;
        let size = 1 + 2 * words;
        let Some(put) = self.open_puts(state, value).next() else {
            return Ok(());
        };
        let current = state[0] as usize;
        if current != value && self.values[current].gets_to_come > 0 && !self.can_be_written_again(state, current, 0) {
            return Ok(());
        }
        let mut next = std::mem::take(&mut self.next);
        let first = next.len();
        next.extend_from_slice(state);
        for &other in &self.awaited {
            if other == value || other == current || !self.is_awaited(state, other) {
                continue;
            }
            let Some(put) = self.open_puts(state, other).next() else {
                continue;
            };
            let last = next.len();
            if self.values[other].gets_to_come > 0 {
                if !self.can_be_written_again(state, other, 1) {
                    continue;
                }
                next.extend_from_within(first..);
                if next.len() > MAX_WORDS {
                    self.seen += (next.len() / size) as u64;
                    return Err(LimitReached);
                }
            }
            for state in next[first..last].chunks_exact_mut(size) {
                let (_, bits, settled) = parts(state, words);
                clear(bits, put);
                self.values[other].gets.iter().for_each(|&get| set(bits, get));
                set(settled, put);
            }
        }
        for state in next[first..].chunks_exact_mut(size) {
            let (current, bits, settled) = parts(state, words);
            *current = value as u64;
            clear(bits, put);
            self.values[value].gets.iter().for_each(|&get| set(bits, get));
            for (settled, puts) in settled.iter_mut().zip(&self.puts_in_flight) {
                *settled |= puts;
            }
        }
        self.next = next;
        Ok(())
    }

    /// The bit positions of the in-flight puts that can still write `value` in `state`. The put that ends earliest
    /// comes first.
    fn open_puts(&self, state: &[u64], value: usize) -> impl Iterator<Item = usize> {
        let slots = self.values[value].puts.iter().map(|&(_, slot)| slot);
        slots.filter(|&slot| has(&state[1..], slot))
    }

    /// Whether some in-flight get that returns `value` is not yet linearized in `state`.
    fn is_awaited(&self, state: &[u64], value: usize) -> bool {
        let gets = &self.values[value].gets;
        gets.iter().any(|&slot| !has(&state[1..], slot))
    }

    /// Whether some put could still write `value`: a put that starts later, or an in-flight put that is not yet
    /// linearized in `state`. `used` is the number of these in-flight puts that the caller is about to linearize or
    /// skip; they do not count.
    fn can_be_written_again(&self, state: &[u64], value: usize, used: usize) -> bool {
        self.values[value].puts_to_come > 0 || self.open_puts(state, value).nth(used).is_some()
    }

    /// Moves the search states from `self.next` to `self.states`, pruning the redundant ones.
    fn prune_states(&mut self) -> Result<(), LimitReached> {
        let size = 1 + 2 * self.words;
        let count = self.next.len() / size;
        self.seen += count as u64;
        if self.seen > self.max_seen || self.next.len() > MAX_WORDS {
            return Err(LimitReached);
        }
        if count <= 1 {
            std::mem::swap(&mut self.states, &mut self.next);
            return Ok(());
        }
        let mut order: Vec<&[u64]> = self.next.chunks_exact(size).collect();
        // Each set bit gives the search more freedom. So among states with the same register value, one whose bits are
        // a subset of another's is redundant. Sort so that the supersets come first.
        let bits = |state: &[u64]| state[1..].iter().map(|word| word.count_ones()).sum::<u32>();
        order.sort_by_cached_key(|state| (state[0], std::cmp::Reverse(bits(state)), *state));
        order.dedup();
        let mut kept: Vec<&[u64]> = Vec::new();
        let mut group = 0;
        for state in order {
            if kept.last().is_some_and(|other| other[0] != state[0]) {
                group = kept.len();
            }
            let is_superfluous = |other: &&[u64]| {
                let pairs = state[1..].iter().zip(&other[1..]);
                pairs.into_iter().all(|(mine, theirs)| mine & !theirs == 0)
            };
            if !kept[group..].iter().take(MAX_COMPARED).any(is_superfluous) {
                kept.push(state);
            }
        }
        if kept.len() > self.max_width {
            self.is_narrowed = true;
            kept.sort_by_cached_key(|state| std::cmp::Reverse(bits(state)));
            kept.truncate(self.max_width);
        }
        self.states.clear();
        kept.iter().for_each(|state| self.states.extend_from_slice(state));
        Ok(())
    }
}

/// Splits a search state into the register's value and the two bitsets that are described at `Search`.
fn parts(state: &mut [u64], words: usize) -> (&mut u64, &mut [u64], &mut [u64]) {
    let (current, bits) = state.split_at_mut(1);
    let (first, second) = bits.split_at_mut(words);
    (&mut current[0], first, second)
}

fn has(bits: &[u64], slot: usize) -> bool {
    bits[slot / 64] >> (slot % 64) & 1 == 1
}

fn set(bits: &mut [u64], slot: usize) {
    bits[slot / 64] |= 1 << (slot % 64);
}

fn clear(bits: &mut [u64], slot: usize) {
    bits[slot / 64] &= !(1 << (slot % 64));
}
