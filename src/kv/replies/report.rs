//! Any replica may answer a client's put. So replicas send each other an `AnswerReport` that says which puts are
//! answered.

use std::fmt;

use crate::consensus::Index;

/// A replica's progress in answering puts, attached to every message to its peers. Followers answer clients too, so
/// replicas need this to know which clients are still waiting.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct AnswerReport {
    /// The sender's applied index. Each put is assigned to one replica, which answers the client. Up to this index, the
    /// sender has answered the puts assigned to it.
    pub applied: Index,
    /// The index up to which the sender knows that every put has been answered, whether by a leader or a follower.
    /// Never above `applied`.
    pub settled: Index,
    /// The index at which the sender's log ended when it restarted. A follower answers no puts up to here, because it
    /// may have answered them before the restart. Zero if it has not restarted, or has applied this index since.
    pub forgotten: Index,
}

impl fmt::Debug for AnswerReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let AnswerReport { applied, settled, forgotten } = self;
        let mut note = f.debug_struct("AnswerReport");
        note.field("applied", applied).field("settled", settled);
        if *forgotten > Index::ZERO {
            note.field("forgotten", forgotten);
        }
        note.finish()
    }
}
