//! Tells whether some client's first put is waiting for its commit.
//!
//! Until that put is answered, the course's client has no key to read, and sends puts in place of its gets. If that
//! happens too often, the course fails the run. So the leader retries a first put as eagerly as if a get were waiting.

use std::collections::BTreeSet;

use crate::consensus::Index;
use crate::id::Id;

#[derive(Clone, Debug, Default, Hash)]
pub(super) struct FirstPuts {
    /// The clients of the puts that this replica has applied since its start. IDs have 16 bits, which limits the size.
    known_clients: BTreeSet<Id>,
    /// The index of the latest put that this replica has proposed for any other client, until that index is applied.
    latest: Option<Index>,
}

impl FirstPuts {
    pub(super) fn note_proposed(&mut self, index: Index, client: Id) {
        if !self.known_clients.contains(&client) {
            self.latest = Some(index);
        }
    }

    pub(super) fn note_applied(&mut self, index: Index, client: Id) {
        self.known_clients.insert(client);
        self.latest.take_if(|latest| *latest <= index);
    }

    pub(super) fn is_waiting(&self, commit: Index) -> bool {
        self.latest > Some(commit)
    }
}
