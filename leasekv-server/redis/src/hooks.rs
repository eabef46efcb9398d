//! What the server's tests change or inspect in this crate. Each hook does nothing until a test enables it for its
//! thread. Only the feature `test-hooks` compiles this module, and no release has that.

use std::cell::Cell;

use crate::Keyspace;

/// Runs some work so that the test does not count its allocations.
pub type Uncounted = fn(&mut dyn FnMut());

thread_local! {
    /// Decides which [budgets](crate::budget) are lowered, and how far; `None` if none is.
    pub static BUDGET_SEED: Cell<Option<u64>> = const { Cell::new(None) };
    /// If set, undoing a trial checks that the snapshot is as before. The function keeps these snapshots out of a count
    /// of allocations. This crate cannot do that itself, because the counter's allocator conflicts with the program's.
    pub static SNAPSHOTS: Cell<Option<Uncounted>> = const {
        Cell::new(cfg_select! {
            test => Some(|work| allocation_counter::opt_out(work)),
            _ => None,
        })
    };
}

impl Keyspace {
    /// The whole snapshot, if [`SNAPSHOTS`] is set and the keyspace is small. Tests compare it after undoing a trial, and
    /// after applying its outcome.
    pub fn small_snapshot(&self) -> Option<Vec<u8>> {
        let mut chunk = None;
        SNAPSHOTS.get()?(&mut || chunk = (self.bytes() < 128 << 10).then(|| self.freeze().encode_chunk(0, 1 << 20).0));
        chunk
    }
}
