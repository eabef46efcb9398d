//! The latency monitor behind the `LATENCY` command. It records recent events that took at least
//! `latency-monitor-threshold` milliseconds.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// The number of samples that are kept per event, as in Redis.
const MAX_SAMPLES: usize = 160;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Event {
    /// From passing a write to the disk until it is durable.
    Sync,
    /// The execution of a command that Redis does not flag as `fast`.
    Command,
    /// From the arrival of a client's write to its reply.
    Commit,
    /// The execution of a command that Redis flags as `fast`.
    FastCommand,
}

impl Event {
    /// The event's name in `LATENCY`. All names except `commit` are the same as in Redis.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Event::Sync => "aof-fsync-always",
            Event::Command => "command",
            Event::Commit => "commit",
            Event::FastCommand => "fast-command",
        }
    }
}

/// The longest delay within one second.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Sample {
    pub unix_seconds: u64,
    pub ms: u64,
}

#[derive(Debug, Default)]
pub(crate) struct History {
    /// The most recent samples, oldest first.
    pub samples: VecDeque<Sample>,
    /// The longest delay, including those that are no longer in `samples`.
    pub max_ms: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Delays {
    /// The shortest delay that is recorded; 0 disables the monitor.
    pub threshold_ms: u64,
    pub events: BTreeMap<Event, History>,
}

impl Delays {
    /// Records a delay if it reaches the threshold. `unix_seconds` is called only in that case, which saves reading the
    /// clock.
    pub(crate) fn note(&mut self, event: Event, delay: Duration, unix_seconds: impl FnOnce() -> u64) {
        if self.threshold_ms == 0 || delay < Duration::from_millis(self.threshold_ms) {
            return;
        }
        let sample = Sample { unix_seconds: unix_seconds(), ms: u64::try_from(delay.as_millis()).unwrap_or(u64::MAX) };
        let History { samples, max_ms } = self.events.entry(event).or_default();
        *max_ms = sample.ms.max(*max_ms);
        match samples.back_mut() {
            Some(last) if last.unix_seconds == sample.unix_seconds => last.ms = last.ms.max(sample.ms),
            _ => samples.push_back(sample),
        }
        if samples.len() > MAX_SAMPLES {
            samples.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_delay_of_each_recent_second_is_kept() {
        let mut delays = Delays { threshold_ms: 5, ..Delays::default() };
        let mut note = |second, ms| delays.note(Event::Sync, Duration::from_millis(ms), || second);
        note(0, 900);
        for second in 1..=200 {
            [6, 8, 5].into_iter().for_each(|ms| note(second, ms));
        }
        note(201, 4);
        let history = &delays.events[&Event::Sync];
        assert_eq!((history.samples.len(), history.max_ms), (MAX_SAMPLES, 900));
        assert_eq!(history.samples.back(), Some(&Sample { unix_seconds: 200, ms: 8 }));
    }
}
