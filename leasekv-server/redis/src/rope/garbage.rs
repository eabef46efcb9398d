//! Data that has been deleted, and is freed in small steps to avoid long pauses.
//!
//! Large structures pass their parts to [`discard`] when they are dropped. Within [`Garbage::collect`], these parts
//! become the caller's garbage. Anywhere else they are freed at once, so no memory is ever left without an owner.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::fmt;

/// Data of up to this size is always freed at once.
const SMALL_BYTES: usize = 16 << 10;

thread_local! {
    /// The garbage of the innermost running [`Garbage::collect`].
    static COLLECTED: RefCell<Option<Garbage>> = const { RefCell::new(None) };
}

/// Something that is no longer needed. Dropping it must be quick, or [`discard`] its larger parts.
pub(crate) trait Waste: Send + Sync + 'static {
    /// The memory that it holds, as the keyspace counts it.
    fn bytes(&self) -> usize;

    /// Frees a little of it. Returns `false` once it can be dropped.
    fn free_some(&mut self) -> bool {
        false
    }
}

/// Adds `waste` to the garbage that is being collected, or frees it now.
pub(crate) fn discard(waste: impl Waste) {
    // Another thread-local value may be dropped after `COLLECTED`.
    if waste.bytes() > SMALL_BYTES && COLLECTED.try_with(|it| it.borrow().is_some()) == Ok(true) {
        COLLECTED.with_borrow_mut(|garbage| garbage.get_or_insert_default().push(Box::new(waste)));
    }
}

/// A queue of waste, the oldest first.
#[derive(Default)]
pub(crate) struct Garbage {
    queue: VecDeque<Box<dyn Waste>>,
    bytes: usize,
}

impl Garbage {
    /// Calls `work`, and returns its result with what it has discarded.
    pub(crate) fn collect<R>(work: impl FnOnce() -> R) -> (R, Garbage) {
        let outer = COLLECTED.replace(Some(Garbage::default()));
        let result = work();
        (result, COLLECTED.replace(outer).unwrap_or_default())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    fn push(&mut self, waste: Box<dyn Waste>) {
        self.bytes += waste.bytes();
        self.queue.push_back(waste);
    }

    pub(crate) fn append(&mut self, later: Garbage) {
        self.bytes += later.bytes;
        self.queue.extend(later.queue);
    }

    /// Takes up to `steps` steps, each of which frees about a thousand elements at most.
    pub(crate) fn free_some(&mut self, steps: usize) {
        for _ in 0..steps {
            let Some(mut waste) = self.queue.pop_front() else {
                return;
            };
            self.bytes -= waste.bytes();
            let (rest, parts) = Garbage::collect(|| waste.free_some().then_some(waste));
            if let Some(rest) = rest {
                self.bytes += rest.bytes();
                self.queue.push_front(rest);
            }
            self.append(parts);
            if self.is_empty() {
                self.queue.shrink_to_fit();
            }
        }
    }

    /// Frees garbage until at most `bytes` are left.
    pub(crate) fn free_down_to(&mut self, bytes: usize) {
        while self.bytes > bytes {
            self.free_some(1);
        }
    }
}

impl fmt::Debug for Garbage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Garbage({} bytes)", self.bytes)
    }
}
