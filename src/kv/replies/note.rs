//! What replicas report to each other about answered puts.

use std::fmt;

use crate::consensus::Index;

/// A replica's report on answered puts, which it attaches to every message to another replica.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct Note {
    /// The sender's applied index. For each put, one replica is responsible for answering the client. Up to this index,
    /// the sender has answered every put that it is responsible for.
    pub applied: Index,
    /// As far as the sender knows, every put up to this index has been answered by some replica. At most `applied`.
    pub settled: Index,
    /// The sender's last log index when it restarted. The sender answers no puts up to this index, because it may have
    /// answered them before the restart. Zero if there was no restart, or once this index is applied.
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
