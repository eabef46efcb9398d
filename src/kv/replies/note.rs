//! What replicas report to each other about answered puts.

use std::fmt;

use crate::consensus::Index;

/// A report on which puts have been answered. A replica attaches one to every message to its peers.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct Note {
    /// The sender's applied index. Each put is assigned to one replica, which answers the client. The sender has
    /// answered its assigned puts up to this index.
    pub applied: Index,
    /// As far as the sender knows, every put up to this index has been answered by some replica. At most `applied`.
    pub settled: Index,
    /// The end of the sender's log at its last restart. The sender has forgotten which of those puts it answered, so it
    /// answers none of them. Zero if it never restarted, or has applied those entries since.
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
