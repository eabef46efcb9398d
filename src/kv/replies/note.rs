//! Any replica may answer a client's put. So replicas send each other a `Note` that says which puts are answered.

use std::fmt;

use crate::consensus::Index;

/// A report on which puts have been answered. It is needed because followers answer clients too. A replica attaches one
/// to every message to its peers.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct Note {
    /// The sender's applied index. Replicas share the job of answering puts, and the sender has answered its share up
    /// to this index.
    pub applied: Index,
    /// The sender knows that every put up to this index has been answered by some replica. Never above `applied`.
    pub settled: Index,
    /// After a restart, the sender does not know which puts in its log it has already answered. So it answers none up
    /// to this index, where its log ended at the restart. Zero without a restart, or once this index is applied.
    pub forgotten: Index,
}

impl fmt::Debug for Note {
    /// Omits `forgotten` if it is zero, as it usually is.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Note {
            applied,
            settled,
            forgotten,
        } = self;
        let mut note = f.debug_struct("Note");
        note.field("applied", applied).field("settled", settled);
        if *forgotten > Index::ZERO {
            note.field("forgotten", forgotten);
        }
        note.finish()
    }
}
