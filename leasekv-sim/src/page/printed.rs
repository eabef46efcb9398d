//! Trims the replicas' output for the HTML report. Keeps each replica's first and last lines, up to a total size limit.

use serde::Serialize;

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
    text: Vec<&'a str>,
    /// The number of lines omitted from the middle of each replica's output.
    left_out: Vec<usize>,
    /// For each replica, the times of the first and the last omitted line.
    gaps: Vec<Option<[u64; 2]>>,
}

/// Trims each replica's output to its first and last lines, so that the total fits into `max_bytes` bytes.
pub(super) fn trim<'a>(lines: &'a [Line], replicas: &[Id], max_bytes: usize) -> Output<'a> {
    let mut columns = Output { left_out: vec![0; replicas.len()], ..Output::default() };
    let each = max_bytes / replicas.len().max(1) / 2;
    let size = |line: &Line| line.text.len().min(MAX_LINE_BYTES) + 40;
    let mut shown: Vec<(&Line, i32)> = Vec::new();
    for (index, id) in replicas.iter().enumerate() {
        let own: Vec<&Line> = lines.iter().filter(|line| line.replica == *id).collect();
        let fitting = |lines: &mut dyn Iterator<Item = &&Line>| {
            let mut left = each;
            lines
                .take_while(|line| {
                    let fits = size(line) <= left;
                    left = left.saturating_sub(size(line));
                    fits
                })
                .count()
        };
        let first = fitting(&mut own.iter());
        let last = fitting(&mut own[first..].iter().rev());
        columns.left_out[index] = own.len() - first - last;
        let omitted = &own[first..own.len() - last];
        columns.gaps.push(omitted.first().zip(omitted.last()).map(|(from, to)| [from.time_ns, to.time_ns]));
        let number = i32::try_from(index).unwrap_or(-1);
        let ends = own[..first].iter().chain(&own[own.len() - last..]);
        shown.extend(ends.map(|line| (*line, number)));
    }
    shown.sort_by_key(|(line, _)| line.time_ns);
    for (line, replica) in shown {
        columns.time.push(line.time_ns);
        columns.replica.push(replica);
        columns.stderr.push(u8::from(line.stream == "stderr"));
        let end = (0..=MAX_LINE_BYTES.min(line.text.len())).rev().find(|end| line.text.is_char_boundary(*end));
        columns.text.push(&line.text[..end.unwrap_or(0)]);
    }
    columns
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn of_much_output_the_ends_stay() {
        let line = |at: u64| Line {
            time_ns: at,
            replica: Id(u16::from(at.is_multiple_of(10))),
            stream: "stdout".into(),
            text: format!("line {at} {}", "é".repeat(700)),
        };
        let lines: Vec<Line> = (1..=1_000).map(line).collect();
        let columns = trim(&lines, &[Id(0), Id(1)], 100_000);
        let size: usize = columns.text.iter().map(|text| text.len()).sum();
        assert!((50_000..100_000).contains(&size), "{size}");
        assert_eq!(columns.text.len() + columns.left_out.iter().sum::<usize>(), 1_000);
        assert_eq!((columns.time[0], columns.time.last()), (1, Some(&1_000)));
        assert!(columns.time.is_sorted());
    }
}
