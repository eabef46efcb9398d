//! Trims the replicas' output for the HTML report. Keeps each replica's lines at the start, around the failure and at
//! the end, up to a total size limit.

use std::borrow::Cow;

use serde::Serialize;

use crate::trace::cut;
use crate::trace::record::Output as Line;
use leasekv::id::Id;

/// The HTML report truncates each line of output to this many bytes.
const MAX_LINE_BYTES: usize = 1_000;
/// The replicas' output in columns: line `i` consists of `time[i]`, `replica[i]`, `stderr[i]` and `text[i]`.
#[derive(Default, Serialize)]
pub(super) struct Output<'a> {
    time: Vec<u64>,
    replica: Vec<i32>,
    stderr: Vec<u8>,
    text: Vec<Cow<'a, str>>,
    /// For each replica, its gaps: the times of the first and the last omitted line, and the number of lines.
    gaps: Vec<Vec<(u64, u64, usize)>>,
}

/// Trims each replica's output, so that the total fits into `max_bytes` bytes.
pub(super) fn trim<'a>(lines: &'a [Line], replicas: &[Id], failure_ns: Option<u64>, max_bytes: usize) -> Output<'a> {
    let mut columns = Output::default();
    let mut shown: Vec<(&Line, i32)> = Vec::new();
    for (id, number) in replicas.iter().zip(0..) {
        let mut own: Vec<&Line> = lines.iter().filter(|line| line.replica == *id).collect();
        let failure = failure_ns.map(|time| own.partition_point(|line| line.time_ns <= time));
        let gaps = cut::gaps(&own, failure, max_bytes / replicas.len(), |it| it.text.len().min(MAX_LINE_BYTES) + 40);
        columns.gaps.push(gaps.iter().map(|it| (own[it.start].time_ns, own[it.end - 1].time_ns, it.len())).collect());
        gaps.into_iter().rev().for_each(|gap| drop(own.drain(gap)));
        shown.extend(own.into_iter().map(|line| (line, number)));
    }
    shown.sort_by_key(|(line, _)| line.time_ns);
    for (line, replica) in shown {
        columns.time.push(line.time_ns);
        columns.replica.push(replica);
        columns.stderr.push(u8::from(line.stream == "stderr"));
        let start = &line.text[..line.text.floor_char_boundary(MAX_LINE_BYTES)];
        columns.text.push(if start.len() < line.text.len() { format!("{start}…").into() } else { start.into() });
    }
    columns
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn of_much_output_the_ends_and_the_failure_stay() {
        let line = |at: u64| Line {
            time_ns: at,
            replica: Id(u16::from(at.is_multiple_of(10))),
            stream: "stdout".into(),
            text: format!("line {at} {}", "é".repeat(700)),
        };
        let lines: Vec<Line> = (1..=1_000).map(line).collect();
        let columns = trim(&lines, &[Id(0), Id(1)], Some(400), 100_000);
        let size: usize = columns.text.iter().map(|text| text.len()).sum();
        assert!((50_000..100_000).contains(&size), "{size}");
        assert_eq!(columns.text.len() + columns.gaps.iter().flatten().map(|gap| gap.2).sum::<usize>(), 1_000);
        assert!((390..410).all(|time| columns.time.contains(&time)));
        assert_eq!((columns.time[0], columns.time.last()), (1, Some(&1_000)));
        assert!(columns.time.is_sorted());
        assert!(columns.text.iter().all(|text| text.ends_with("é…")), "a line that is cut says so");
    }
}
