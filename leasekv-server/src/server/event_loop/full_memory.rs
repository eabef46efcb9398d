//! Logs one warning when this member starts to refuse writes with `OOM`, and one line when the refusals have ended.

use std::time::Duration;

use log::{info, warn};

use crate::server::session::Shared;
use leasekv::consensus::Time;

/// The refusals count as ended after this long without a refused write, provided that memory is no longer full.
const QUIET_PERIOD: Duration = Duration::from_secs(10);

/// Tracks whether this member is currently refusing writes, for `--max-memory` and for the memory limits.
#[derive(Debug, Default)]
pub(super) struct FullMemory {
    for_keys: Refusals,
    for_room: Refusals,
    has_warned_of_default: bool,
}

#[derive(Debug, Default)]
struct Refusals {
    /// The number of writes that were refused since the warning. Zero if no warning is active.
    refused: u64,
    last_refusal: Time,
}

/// The start or the end of a period in which writes are refused.
#[derive(Debug, PartialEq, Eq)]
enum Change {
    Began,
    Ended { refused: u64 },
}

impl FullMemory {
    /// Logs the start or the end of the refusals. The event loop calls this once a second.
    pub(super) fn tick(&mut self, now: Time, shared: &Shared) {
        let used = shared.keyspace().used_memory();
        let is_full = is_full(used, shared.settings.max_memory);
        // Keys from the log or from the leader can exceed the default at once. The operator has never chosen this limit,
        // and should hear of it before a write is refused.
        let keyspace = shared.keyspace();
        if is_full && keyspace.given_max_memory().is_none() && !std::mem::replace(&mut self.has_warned_of_default, true)
        {
            warn!(
                "the keys take {used} bytes, and without --max-memory they may take half of the memory limit, {} bytes. \
                 Writes that add data get OOM while this member leads: set --max-memory higher, or to 0 for no limit",
                shared.settings.max_memory.unwrap_or_default()
            );
        }
        match self.for_keys.advance(now, shared.statistics().refused_for_memory.take(), is_full) {
            Some(Change::Began) if keyspace.token_memory() > 0 => warn!(
                "refusing writes (OOM) that would exceed the leader's --max-memory; the keys take {} bytes, and the tokens of \
                 ONCE {} for up to five minutes. Delete keys, or raise the limit",
                used - keyspace.token_memory(),
                keyspace.token_memory()
            ),
            Some(Change::Began) => warn!(
                "refusing writes (OOM) that would exceed the leader's --max-memory; the keys take {used} bytes. Delete \
                 keys, or raise the limit"
            ),
            Some(Change::Ended { refused }) => info!(
                "no longer refusing writes for --max-memory: {refused} refused, none in the last {} s; the keys take \
                 {used} bytes",
                QUIET_PERIOD.as_secs()
            ),
            None => {}
        }
        match self.for_room.advance(now, shared.statistics().refused_for_room.take(), false) {
            Some(Change::Began) => warn!(
                "refusing requests (OOM) for the memory limit of the leader, of a majority or of this member; the keys take \
                 {used} bytes. Run `leasekv-server status`, which names the limit and what fills it"
            ),
            Some(Change::Ended { refused }) => info!(
                "no longer refusing requests for a memory limit: {refused} refused, none in the last {} s",
                QUIET_PERIOD.as_secs()
            ),
            None => {}
        }
    }
}

impl Refusals {
    /// Records the refusals since the last call. Returns the change to log, if any.
    fn advance(&mut self, now: Time, newly_refused: u64, is_full: bool) -> Option<Change> {
        let has_warned = self.refused > 0;
        if newly_refused > 0 {
            self.refused += newly_refused;
            self.last_refusal = now;
            return (!has_warned).then_some(Change::Began);
        }
        // While memory is still full, a period without refusals only shows that no client is writing.
        let is_over = has_warned && !is_full && now.since(self.last_refusal) >= QUIET_PERIOD;
        is_over.then(|| Change::Ended { refused: std::mem::take(&mut self.refused) })
    }
}

/// Whether the keys use at least 99% of `--max-memory`. The margin is needed because a write is refused if it would
/// exceed the limit, so usage usually stays just below the limit.
fn is_full(used: usize, max: Option<usize>) -> bool {
    max.is_some_and(|max| used >= max - max / 100)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusals_that_come_and_go_get_two_lines() {
        let mut memory = Refusals::default();
        let mut at =
            |second, refused, is_full| memory.advance(Time::default() + Duration::from_secs(second), refused, is_full);
        assert_eq!(at(20, 0, false), None);
        assert_eq!(at(21, 5, true), Some(Change::Began));
        assert_eq!(at(30, 0, false), None, "some keys have expired");
        assert_eq!(at(31, 2, true), None);
        assert_eq!(at(90, 0, true), None, "the clients have given up");
        assert_eq!(at(91, 0, false), Some(Change::Ended { refused: 7 }));
        assert_eq!(at(92, 0, false), None);
        assert_eq!(at(93, 1, false), Some(Change::Began));
    }

    #[test]
    fn the_end_comes_ten_seconds_after_the_last_refusal() {
        let mut memory = Refusals::default();
        let mut at = |ms, refused| memory.advance(Time::from_epoch(Duration::from_millis(ms)), refused, false);
        assert_eq!([at(1_000, 1), at(5_000, 1), at(14_999, 0)], [Some(Change::Began), None, None]);
        assert_eq!(at(15_000, 0), Some(Change::Ended { refused: 2 }));
    }

    #[test]
    fn memory_is_full_from_99_percent_of_its_limit() {
        assert_eq!([989, 990].map(|used| is_full(used, Some(1_000))), [false, true]);
        assert!(!is_full(usize::MAX, None));
    }
}
