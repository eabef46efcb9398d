//! Chooses what remains of too many records: the start, the time around the failure, and the end.

use std::ops::Range;

use super::record::{Output, Trace};
use crate::verdict::causes::CauseKind;

/// Stands in a replica's output where lines are missing, at the time of the first of them.
pub(crate) const GAP_LINE: &str = "… (lines left out of the trace)";
/// If the output is too large, lines far from the start, the failure and the end are cut to this length.
const SHORT_LINE_BYTES: usize = 200;

/// The time that `When:` names, if the run has one.
pub(crate) fn failure_ns(trace: &Trace) -> Option<u64> {
    let cause = &trace.end.results["causes"][0];
    let times = cause["evidence"].as_array().into_iter().flatten().filter_map(|it| it["time_ns"].as_u64());
    let is_story = cause["kind"] == CauseKind::Incorrect.name() || cause["kind"] == CauseKind::NotLinearizable.name();
    if is_story { times.max() } else { times.min() }.or(trace.violations.first().map(|it| it.time_ns))
}

/// The ranges to leave out, at most two, so that the other records fit into `bytes`. The start, the end and each side of
/// the failure get a quarter. `failure` is the number of records before it; without one, each end gets half.
pub(crate) fn gaps<T>(
    records: &[T],
    failure: Option<usize>,
    bytes: usize,
    size: impl Fn(&T) -> usize,
) -> Vec<Range<usize>> {
    let mut left = bytes;
    let mut take = |records: &mut dyn Iterator<Item = &T>, share: usize| {
        let reserved = left.saturating_sub(share);
        records.map_while(|it| left.checked_sub(size(it)).filter(|it| *it >= reserved).map(|it| left = it)).count()
    };
    let share = bytes / if failure.is_some() { 4 } else { 2 };
    let start = take(&mut records.iter(), share);
    let end = records.len() - take(&mut records[start..].iter().rev(), share);
    let failure = failure.unwrap_or(end).clamp(start, end);
    let after = failure + take(&mut records[failure..end].iter(), share);
    let before = failure - take(&mut records[start..failure].iter().rev(), bytes);
    let after = after + take(&mut records[after..end].iter(), bytes);
    [start..before, after..end].into_iter().filter(|gap| !gap.is_empty()).collect()
}

/// Fits one replica's output into about `bytes`. Returns the number of printed lines that it has left out.
pub(crate) fn output(
    lines: &mut Vec<Output>,
    failure_ns: Option<u64>,
    bytes: usize,
    size: fn(&Output) -> usize,
) -> u64 {
    let failure = failure_ns.map(|time| lines.partition_point(|line| line.time_ns <= time));
    if gaps(lines, failure, bytes, size).is_empty() {
        return 0;
    }
    for gap in gaps(lines, failure, bytes / 2, size) {
        for line in lines[gap].iter_mut().filter(|line| line.text.len() > SHORT_LINE_BYTES) {
            line.text = format!("{}…", &line.text[..line.text.floor_char_boundary(SHORT_LINE_BYTES)]);
        }
    }
    let mut left_out = 0;
    for gap in gaps(lines, failure, bytes, size).into_iter().rev() {
        // `--no-source` must find the mark in the stream of the traceback that it may interrupt.
        let stream = lines[gap.end - 1].stream.clone();
        let mark = Output { stream, text: GAP_LINE.to_owned(), ..lines[gap.start] };
        left_out += lines.splice(gap, [mark]).filter(|line| line.text != GAP_LINE).count() as u64;
    }
    left_out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gaps_spare_the_start_the_failure_and_the_end() {
        let gaps = |failure, bytes| -> Vec<_> {
            gaps(&[(); 100], failure, bytes, |()| 1).into_iter().map(|gap| (gap.start, gap.end)).collect()
        };
        assert_eq!(gaps(Some(50), 40), [(10, 40), (60, 90)]);
        assert_eq!(gaps(Some(3), 40), [(30, 90)]);
        assert_eq!(gaps(Some(100), 40), [(10, 70)]);
        assert_eq!(gaps(None, 40), [(20, 80)]);
        assert_eq!(gaps(Some(50), 0), [(0, 50), (50, 100)]);
        assert!((0..=100).all(|failure| gaps(Some(failure), 100).is_empty()));
    }
}
