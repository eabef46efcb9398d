//! Detects that a member's data directory has been replaced by an older copy.
//!
//! The directory stores a history with one record per run of the member's process. A record has a random ID (the
//! *mark*) and a write counter. Once these are durable, the member reports them to its peers.
//!
//! An older copy does not match what the peers remember: the reported run is missing, or has a lower counter or a
//! different mark.

use serde::{Deserialize, Serialize};

/// The maximum number of records in a history. Each startup adds one. Older records are dropped, so they can no longer
/// be used to detect a rollback.
pub const MAX_STARTS: usize = 200;

/// The record of one run of the member's process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Start {
    /// A random ID for this run of the process.
    mark: u32,
    /// The write counter, which grows as the member writes to its data directory.
    count: u64,
}

/// A point in a data directory's history, such as "the third run of the process, with the write counter at 17".
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Moment {
    /// The number of times that the member has been started, including this time.
    start: u64,
    /// The random ID that was chosen when the process started.
    mark: u32,
    /// The write counter. It is 0 at startup, and grows as the member writes to its data directory.
    count: u64,
}

impl Moment {
    /// Whether both moments come from the same process, with no restart in between.
    pub fn is_of_same_start(&self, other: &Moment) -> bool {
        (self.start, self.mark) == (other.start, other.mark)
    }
}

/// A data directory's history, with one record per run of the process. It is used to detect outdated copies.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct History {
    /// The number of old records that were dropped from `starts`.
    forgotten: u64,
    starts: Vec<Start>,
}

impl History {
    /// Records that the member's process has started. `mark` is a random ID for this run.
    pub fn begin(&mut self, mark: u32) {
        if self.starts.len() == MAX_STARTS {
            self.starts.remove(0);
            self.forgotten += 1;
        }
        self.starts.push(Start { mark, count: 0 });
    }

    /// Sets the current write counter. The counter begins at 0 after every restart.
    pub fn count(&mut self, count: u64) {
        if let Some(last) = self.starts.last_mut() {
            last.count = count;
        }
    }

    /// The current position in this history; `None` if the history is empty.
    pub fn now(&self) -> Option<Moment> {
        let last = self.starts.last()?;
        Some(Moment {
            start: self.forgotten.saturating_add(self.starts.len() as u64),
            mark: last.mark,
            count: last.count,
        })
    }

    /// Whether `moment` is a past or present point of this history. Also `true` if its record is so old that it has
    /// been dropped.
    pub fn includes(&self, moment: &Moment) -> bool {
        if moment.start <= self.forgotten {
            return true;
        }
        let place = usize::try_from(moment.start - self.forgotten - 1);
        let start = place.ok().and_then(|place| self.starts.get(place));
        start.is_some_and(|it| it.mark == moment.mark && it.count >= moment.count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_differs_once_either_of_the_two_was_used() {
        let mut original = History::default();
        original.begin(11);
        original.count(5);
        let copy = original.clone();
        assert!(copy.includes(&original.now().expect("it has begun")));
        // Case 1: the directory was copied while the member was running, so only the write counter differs.
        original.count(6);
        let heard = original.now().expect("it has begun");
        assert!(!copy.includes(&heard));
        let mut started = copy;
        started.begin(12);
        started.count(100);
        assert!(!started.includes(&heard));
        // Case 2: the directory was copied while the member was stopped. Then the member starts once from the original,
        // and once from the copy.
        let mut copy = original.clone();
        original.begin(13);
        let heard = original.now().expect("it has begun");
        assert!(!copy.includes(&heard), "it ends before that");
        copy.begin(14);
        assert!(!copy.includes(&heard), "it has another mark there");
        original.begin(15);
        assert!(original.includes(&heard));
    }

    #[test]
    fn nobody_is_held_to_what_is_forgotten_and_all_of_it_fits_into_a_hello() {
        let mut history = History::default();
        history.begin(1);
        let first = history.now().expect("it has begun");
        for _ in 0..MAX_STARTS {
            history.begin(u32::MAX);
            history.count(1 << 40);
        }
        assert!(history.includes(&first));
        let bytes = postcard::to_stdvec(&history).expect("memory takes anything");
        assert!(bytes.len() < 3_000, "{}", bytes.len());
    }
}
