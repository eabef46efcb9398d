//! Checks each snapshot that a replica installs. The snapshot must equal the result of applying the committed entries,
//! and installing it must not leave any client without an answer.

use std::hash::{DefaultHasher, Hasher};

use super::Promises;
use super::raft::{CheckResult, broken};
use crate::consensus::Index;
use crate::kv::store::Store;
use crate::kv::{Command, TakeOver};
use crate::replica::View;

impl Promises {
    /// Checks a replica that has just installed a snapshot: its store must match the committed log, and it must not
    /// have skipped an answer that it owes to a client.
    pub(super) fn check_installed(&mut self, view: &View<'_>) -> CheckResult {
        let (id, base) = (view.id(), view.log().base());
        // Build the expected store from the committed puts. Go up to the applied index, because the replica may already
        // have applied entries on top of the snapshot.
        let through = view.service().applied();
        let mut expected = Store::new(view.service().options().limits.max_remembered_puts);
        for index in (1..=through.0).map(Index) {
            if let Some(Command::Put(put)) = self.committed_command(index) {
                expected.apply(put);
            }
        }
        if store_hash(&expected) != store_hash(view.service().store()) {
            return broken(
                "a snapshot is the state that its entries make",
                format!("{id} has installed a different snapshot through {base}"),
            );
        }
        self.check_unanswered(view)
    }

    /// Checks that installing a snapshot has left no client without an answer.
    ///
    /// For each put, one designated replica answers the client, at the moment when it applies the put. If that replica
    /// installs a snapshot instead, it never applies the put, and the client gets no answer from anyone.
    fn check_unanswered(&self, view: &View<'_>) -> CheckResult {
        let (id, base) = (view.id(), view.log().base().index);
        let answered = self.answered[usize::from(id.0)];
        for index in (answered.next().0..=base.0).map(Index) {
            let Some(Command::Put(put)) = self.committed_command(index) else {
                continue;
            };
            let is_taken_over =
                (index.next().0..=self.raft.committed().0).any(|later| match self.committed_command(Index(later)) {
                    Some(Command::TakeOver(TakeOver { from, after, .. })) => *from == id && *after < index,
                    _ => false,
                });
            if put.answerer == id && !is_taken_over {
                return broken(
                    "a snapshot covers what is answered",
                    format!(
                        "{id} has installed a snapshot through {base} without having answered {} at {index}",
                        put.mid
                    ),
                );
            }
        }
        Ok(())
    }

    fn committed_command(&self, index: Index) -> Option<&Command> {
        self.raft.committed_entry(index)?.command()
    }
}

fn store_hash(store: &Store) -> u64 {
    let mut hasher = DefaultHasher::new();
    store.fingerprint(&mut hasher);
    hasher.finish()
}
