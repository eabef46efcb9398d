//! Computes the ranges of log indexes and times at which the keys can be rebuilt from a member's history, that is, from
//! its current and old snapshots and log segments. The ranges are shown to the operator when `--until` is outside all
//! of them, or when `--list-writes` finds nothing.
//!
//! A range starts at a snapshot or at the beginning of the log, and extends over the consecutive committed entries that
//! follow. For example, entries 1 and 2, a snapshot at index 7 and entry 8 give the ranges 0 to 2 and 7 to 8. `--until`
//! is exclusive, so these are printed as `--until 1 to 3` and `--until 8 to 9`.

use std::fmt;
use std::ops::ControlFlow;

use super::moment::UnixTime;
use super::timeline::{Event, Timeline};
use leasekv::consensus::Index;

/// The keys can be rebuilt as they were after each of the entries from `first` through `last`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Range {
    pub first: Index,
    pub last: Index,
    /// The wall-clock times at which the range begins and ends; `UnixTime::NONE` if no time is known.
    from: UnixTime,
    to: UnixTime,
}

/// The ranges that a history covers, and the reasons why it covers no more.
#[derive(Debug)]
pub(super) struct Coverage {
    pub ranges: Vec<Range>,
    /// The index from which the tail of the log is not known to be committed.
    unconfirmed: Option<Index>,
    /// The first stored entry after the last range, if a gap separates it from that range.
    unreachable: Option<Index>,
    /// Messages about files and entries that cannot be read.
    flaws: Vec<String>,
}

impl Coverage {
    /// Reads the whole log.
    pub(super) fn of(timeline: &Timeline) -> Coverage {
        let flaws = timeline.flaws.clone();
        let mut coverage = Coverage { ranges: Vec::new(), unconfirmed: None, unreachable: None, flaws };
        timeline.walk(Index::ZERO, |event| {
            coverage.add(event);
            ControlFlow::<()>::Continue(())
        });
        coverage
    }

    fn add(&mut self, event: Event<'_>) {
        /// Limits the output, because a newer release may have written any number of entries that this release cannot
        /// read.
        const MAX_FLAWS: usize = 10;
        match event {
            Event::Snapshot(index, stamp) => {
                self.ranges.push(Range { first: index, last: index, from: stamp, to: stamp });
                self.unreachable = None;
            }
            Event::Entry(entry) if !entry.can_rebuild_keys => _ = self.unreachable.get_or_insert(entry.index),
            Event::Entry(entry) if !entry.is_committed => _ = self.unconfirmed.get_or_insert(entry.index),
            Event::Entry(entry) => match self.ranges.last_mut() {
                None => self.ranges.push(Range {
                    first: Index::ZERO,
                    last: entry.index,
                    from: entry.stamp,
                    to: entry.stamp,
                }),
                Some(range) => {
                    (range.last, range.to) = (entry.index, entry.stamp);
                    if range.from == UnixTime::NONE {
                        range.from = entry.stamp;
                    }
                }
            },
            Event::Flaw(flaw) => self.flaws.extend((self.flaws.len() < MAX_FLAWS).then(|| flaw.to_owned())),
        }
    }
}

/// Describes a gap in the history, from `first` through `last`.
pub(super) fn gap(first: Index, last: Index) -> String {
    match first == last {
        true => format!("a gap: entry {} is missing", first.0),
        false => format!("a gap: the entries {} to {} are missing", first.0, last.0),
    }
}

/// A line for each range, gap and flaw. Each line begins with a line break.
impl fmt::Display for Coverage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut end = None;
        for Range { first, last, from, to } in &self.ranges {
            if let Some(end) = end.replace(last.next()) {
                write!(f, "\n  {}", gap(end, *first))?;
            }
            write!(f, "\n  --until {} to {}", first.next().0, last.next().0)?;
            // A time is exclusive too, so the first one that is covered is just after `from`.
            if *to != UnixTime::NONE {
                write!(f, " ({} to {to})", to.min(&UnixTime(from.0.saturating_add(1))))?;
            }
        }
        match (end, self.unreachable, self.unconfirmed) {
            (None, ..) => write!(
                f,
                "\n  nothing: it has no snapshot, and the log's first entry is missing or not known to be committed"
            )?,
            (Some(end), Some(next), _) => write!(f, "\n  {}, and no snapshot follows", gap(end, Index(next.0 - 1)))?,
            (_, _, Some(index)) => write!(f, "\n  from entry {} on, the log is not known to be committed", index.0)?,
            _ => {}
        }
        self.flaws.iter().try_for_each(|flaw| write!(f, "\n  {flaw}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tools::history::timeline::LogEntry;
    use leasekv::consensus::Payload;

    #[test]
    fn the_ranges_are_named_by_the_values_of_until() {
        let entry = |index, is_committed, can_rebuild_keys| {
            let (index, payload) = (Index(index), &Payload::Noop);
            Event::Entry(LogEntry {
                index,
                stamp: UnixTime::NONE,
                payload,
                is_committed,
                can_rebuild_keys,
                is_sole_voter: false,
            })
        };
        let mut coverage = Coverage { ranges: Vec::new(), unconfirmed: None, unreachable: None, flaws: Vec::new() };
        let events = [entry(1, true, true), entry(2, true, true), entry(5, true, false), entry(6, true, false)];
        events.into_iter().for_each(|event| coverage.add(event));
        assert_eq!(
            coverage.to_string(),
            "\n  --until 1 to 3\n  a gap: the entries 3 to 4 are missing, and no snapshot follows"
        );
        let events = [
            Event::Snapshot(Index(7), UnixTime::NONE),
            entry(8, true, true),
            entry(9, false, true),
            entry(10, false, true),
        ];
        events.into_iter().for_each(|event| coverage.add(event));
        assert_eq!(
            coverage.to_string(),
            "\n  --until 1 to 3\n  a gap: the entries 3 to 7 are missing\n  --until 8 to 9\n  from entry 9 on, the log is not known to be committed"
        );
    }
}
