//! The report by which replicas tell each other which puts have been answered.

use std::fmt;

use crate::consensus::Index;

/// A report on which puts have been answered. A replica attaches one to every message to its peers.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct Note {
    /// The sender's applied index. Up to this index, the sender has answered the puts assigned to it. (Each put is
    /// assigned to one replica, which answers the client.)
    pub applied: Index,
    /// As far as the sender knows, every put up to this index has been answered by some replica. At most `applied`.
    pub settled: Index,
    /// The sender's last log index when it restarted. The sender answers no puts up to this index, because it may have
    /// answered them before the restart. Zero if it never restarted, or once it has applied this index.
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
