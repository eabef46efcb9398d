//! The state of the rules by which a member [receives](super::receiving) and [sends](super::sending) snapshots.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::redis::keyspace::Shortage;
use leasekv::consensus::{LogId, Term, Time};
use leasekv::id::Id;

/// The state of a member's keys.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Keys {
    #[default]
    Present,
    /// The keys were freed when the log ended at `log_end`.
    Freed {
        log_end: LogId,
    },
    /// The rest of the snapshot is only counted, to tell the operator what it needs.
    Counting {
        log_end: LogId,
        shortage: Shortage,
    },
    TooLarge(Shortage),
}

#[derive(Debug, Default)]
pub(crate) struct Receiving {
    pub(super) keys: Keys,
    /// The size of the present snapshot's parts that were loaded.
    pub(super) loaded_bytes: usize,
    /// Whether the next part waits until the copies of the old keys are gone.
    pub(super) awaits_copies: bool,
    /// Makes the member free its keys for every snapshot.
    #[cfg(test)]
    pub always_frees: bool,
}

/// The followers that have not caught up with this leader.
#[derive(Debug, Default)]
pub(crate) struct Sending {
    pub(super) term: Term,
    pub(super) followers: BTreeMap<Id, Attempts>,
}

/// The attempts to bring one follower up to date.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Attempts {
    /// The room of the process when the present attempt began; `None` if there is no attempt.
    pub(super) room_before: Option<isize>,
    /// The pause after the last abort, and its end.
    pub(super) pause: Duration,
    pub(super) paused_until: Time,
    /// A memory limit with which the last abort would not have been necessary.
    pub(super) sufficient_limit: Option<usize>,
}
