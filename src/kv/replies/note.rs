//! What replicas report to each other about answered puts.

use std::fmt;

use crate::consensus::Index;

/// A replica's report on answered puts, which it attaches to every message to another replica.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct Note {
    /// The sender's applied index. Each put is assigned to one replica, which answers the client. The sender has
    /// answered all of its puts up to this index.
    pub applied: Index,
    /// The index through which all puts are known to have been answered. It is at most `applied`.
    pub settled: Index,
    /// The last index of the sender's log at its restart. The sender may have answered puts up to there before the
    /// restart, so it answers none of them now. Zero if it has not restarted, or has applied that index since.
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
