//! Detects that a member's data directory has been replaced by an older copy.
//!
//! A member that is restored from a backup has forgotten votes and acknowledged entries, which breaks Raft's
//! guarantees. The member cannot notice the loss by itself, so its peers check for it.
//!
//! At each startup, the member adds a record to the *history* in its directory. The record has a random ID, and a
//! counter that grows with disk writes. The member reports its latest durable record to its peers as a *version stamp*,
//! which they remember. When the member connects again, it sends its whole history, which must include that stamp.
//!
//! In an older copy of the directory, the record is missing or has a lower counter. For example, a peer remembers
//! startup 3 with ID `a` and counter 50. A copy that was made soon after startup 3 has a counter below 50. A copy that
//! was made before startup 3 lacks that record, and draws a different random ID when it is started. Both copies are
//! rejected.
//!
//! A peer can detect a copy only if it has stored a stamp that is newer than the copy. So the peer misses a very recent
//! copy, and a peer that has never stored a stamp of the member misses every copy. A separate check helps if the copy
//! is started while the original process still runs: a peer accepts no second process with the ID of a member that is
//! connected and running.

use serde::{Deserialize, Serialize};

/// The maximum number of startups recorded in a data directory. Beyond that, the oldest record is dropped.
/// A start that fails on its options or certificates adds no record.
pub(crate) const MAX_STARTS: usize = 200;

/// The record of one run of the member's process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Start {
    /// A random ID for this run of the process.
    mark: u32,
    /// A counter that grows as this run writes to the data directory, so that an older copy can be recognized.
    count: u64,
}

/// A version stamp for a data directory. It changes when the member restarts, and as the member writes to disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct VersionStamp {
    /// The number of times that the member has been started, including this time.
    start: u64,
    /// The random ID that was chosen when the process started.
    mark: u32,
    /// A counter that starts at 0 with each startup, and grows as the member writes to its data directory. It
    /// distinguishes the directory's versions between two restarts.
    count: u64,
}

impl VersionStamp {
    /// Whether `self` and `other` were recorded by the same process, with no restart in between.
    pub(crate) fn is_of_same_start(&self, other: &VersionStamp) -> bool {
        (self.start, self.mark) == (other.start, other.mark)
    }
}

/// A list of the member's startups, stored in its data directory. Peers use the list to detect that the directory was
/// replaced by an older copy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct History {
    /// The number of early startups that are no longer listed in `starts`.
    forgotten: u64,
    starts: Vec<Start>,
}

impl History {
    /// Records that the member's process has started. `mark` is a random ID for this run.
    pub(crate) fn record_start(&mut self, mark: u32) {
        if self.starts.len() == MAX_STARTS {
            self.starts.remove(0);
            self.forgotten += 1;
        }
        self.starts.push(Start { mark, count: 0 });
    }

    /// Whether a startup was recorded before the latest one.
    pub(crate) fn has_restarted(&self) -> bool {
        self.starts.len() > 1
    }

    /// Sets the counter in the latest startup's record, which shows how far the directory has advanced since then.
    pub(crate) fn set_count(&mut self, count: u64) {
        if let Some(last) = self.starts.last_mut() {
            last.count = count;
        }
    }

    /// The directory's *origin*: the random ID of its first startup, which all copies of the directory share. `None` if
    /// that is no longer listed.
    pub(crate) fn origin(&self) -> Option<u32> {
        let first = self.starts.first().filter(|_| self.forgotten == 0);
        first.map(|start| start.mark)
    }

    /// The data directory's current version stamp; `None` if no startup has been recorded.
    pub(crate) fn stamp(&self) -> Option<VersionStamp> {
        let last = self.starts.last()?;
        Some(VersionStamp {
            start: self.forgotten.saturating_add(self.starts.len() as u64),
            mark: last.mark,
            count: last.count,
        })
    }

    /// Whether `stamp` is the current version of this data directory or one of its past versions. Also returns `true`
    /// if `stamp` is too old to check.
    pub(crate) fn includes(&self, stamp: &VersionStamp) -> bool {
        if stamp.start <= self.forgotten {
            return true;
        }
        let position = usize::try_from(stamp.start - self.forgotten - 1);
        let start = position.ok().and_then(|position| self.starts.get(position));
        start.is_some_and(|it| it.mark == stamp.mark && it.count >= stamp.count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_differs_once_either_of_the_two_was_used() {
        let mut original = History::default();
        original.record_start(11);
        original.set_count(5);
        let copy = original.clone();
        assert!(copy.includes(&original.stamp().expect("it has begun")));
        // Case 1: the directory is copied while the member is running. The member then writes to the original.
        original.set_count(6);
        let heard = original.stamp().expect("it has begun");
        assert!(!copy.includes(&heard));
        let mut started = copy;
        started.record_start(12);
        started.set_count(100);
        assert!(!started.includes(&heard));
        // Case 2: the directory was copied while the member was stopped. Then the member starts once from the original,
        // and once from the copy.
        let mut copy = original.clone();
        original.record_start(13);
        let heard = original.stamp().expect("it has begun");
        assert!(!copy.includes(&heard), "it ends before that");
        copy.record_start(14);
        assert!(!copy.includes(&heard), "it has another mark there");
        original.record_start(15);
        assert!(original.includes(&heard));
    }

    #[test]
    fn a_stamp_too_old_to_check_is_accepted_and_a_full_history_fits_into_a_handshake() {
        let mut history = History::default();
        history.record_start(1);
        let first = history.stamp().expect("it has begun");
        for _ in 0..MAX_STARTS {
            history.record_start(u32::MAX);
            history.set_count(1 << 40);
        }
        assert!(history.includes(&first));
        let bytes = postcard::to_vec(&history).expect("memory takes anything");
        assert!(bytes.len() < 3_000, "{}", bytes.len());
    }
}
