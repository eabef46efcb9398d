//! Collects what the replicas print, for the terminal and for the trace.
//!
//! A replica may print endlessly, so its output is truncated. The limit is much higher for the trace than for the
//! terminal, unless the user has asked for a log with `RUST_LOG`.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use crate::record::observed::Printed;
use crate::record::time::nanoseconds;
use crate::show::terminal::LineSender;
use crate::trace::{Output, cut};
use leasekv::course::logging::Filter;
use leasekv::id::Id;

/// The limit on how much of each replica's output the terminal shows, per run.
const MAX_SHOWN: Printed = Printed { lines: 2_000, bytes: 500_000 };
/// The limit on how much of each replica's output is saved in the trace. At the limit, the output is cut to half.
const MAX_KEPT: Printed = Printed { lines: 200_000, bytes: 16_000_000 };

/// Collects what the replicas print, with one sink for each replica.
#[derive(Debug)]
pub(in crate::drivers) struct Outputs {
    replicas: Vec<OutputSink>,
    failure_ns: Arc<AtomicU64>,
}

/// The destination of one replica's output. Two threads use it, one for stdout and one for stderr.
#[derive(Clone, Debug)]
pub(crate) struct OutputSink {
    id: Id,
    /// The handle for printing lines on the terminal. `None` if the replica's output is hidden.
    lines: Option<LineSender>,
    /// Whether the user has asked for a log, which lifts the terminal's limits.
    is_log: bool,
    /// Whether the output is kept for the trace.
    keep: bool,
    failure_ns: Arc<AtomicU64>,
    state: Arc<Mutex<SinkState>>,
}

#[derive(Debug, Default)]
struct SinkState {
    all: Printed,
    shown: Printed,
    /// Whether the user has been told that the output is truncated.
    truncation_reported: bool,
    kept_size: Printed,
    kept: Vec<Output>,
    left_out: u64,
}

impl SinkState {
    fn make_room(&mut self, failure_ns: u64) {
        // A minimum size of a line also halves their number.
        let size = |line: &Output| line.text.len().max((MAX_KEPT.bytes / MAX_KEPT.lines) as usize);
        self.left_out += cut::output(&mut self.kept, Some(failure_ns), MAX_KEPT.bytes as usize / 2, size);
        self.kept_size = Printed::default();
        self.kept.iter().for_each(|line| self.kept_size.add(&line.text));
    }
}

impl Outputs {
    /// Creates an output sink for each replica. Output is shown on the terminal if `lines` is given, and saved for the
    /// trace if `keep` is set.
    pub(in crate::drivers) fn new(
        replicas: impl Iterator<Item = Id>,
        lines: Option<&LineSender>,
        keep: bool,
    ) -> Outputs {
        let failure_ns = Arc::<AtomicU64>::default();
        let is_log = Filter::from_env().is_on();
        let of = |id| OutputSink {
            id,
            lines: lines.cloned(),
            is_log,
            keep,
            failure_ns: failure_ns.clone(),
            state: Arc::default(),
        };
        Outputs { replicas: replicas.map(of).collect(), failure_ns }
    }

    /// Sets the time around which lines are kept from now on, if there are too many.
    pub(in crate::drivers) fn keep_around(&self, failure: Duration) {
        self.failure_ns.store(nanoseconds(failure), Ordering::Relaxed);
    }

    /// Returns the sink for a replica's stdout and stderr.
    pub(in crate::drivers) fn of(&self, replica: usize) -> OutputSink {
        self.replicas[replica].clone()
    }

    /// Returns how many lines and bytes each replica has printed.
    pub(in crate::drivers) fn printed(&self) -> Vec<Printed> {
        let all = self.replicas.iter();
        all.map(|replica| replica.lock().all).collect()
    }

    /// Returns a notice for each replica whose output was truncated. It tells the user how much is missing.
    pub(in crate::drivers) fn truncation_notices(&self) -> Vec<String> {
        let all = self.replicas.iter().filter_map(|replica| {
            let so_far = replica.lock();
            let lines = so_far.all.lines - so_far.shown.lines;
            let bytes = so_far.all.bytes - so_far.shown.bytes;
            let kept = if so_far.all.is_within(MAX_KEPT) { "them" } else { "the last ones" };
            (so_far.truncation_reported && lines > 0).then(|| {
                format!(
                    "replica {} printed {lines} more lines ({:.1} MB) than are shown; --trace keeps {kept}",
                    replica.id,
                    bytes as f64 / 1e6
                )
            })
        });
        all.collect()
    }

    /// Returns the lines saved for the trace, oldest first, and the number of lines dropped because of the size limit.
    pub(in crate::drivers) fn into_kept(self) -> (Vec<Output>, u64) {
        let mut kept = Vec::new();
        let mut left_out = 0;
        for replica in &self.replicas {
            let mut so_far = replica.lock();
            left_out += so_far.left_out;
            kept.append(&mut so_far.kept);
        }
        kept.sort_by_key(|output| output.time_ns);
        (kept, left_out)
    }
}

impl OutputSink {
    /// Counts a line that the replica printed at time `at`. Also saves it for the trace and shows it on the terminal,
    /// as far as the settings and size limits allow.
    pub(in crate::drivers) fn record(&self, at: Duration, stream: &'static str, line: &str) {
        self.record_cut(at, stream, line, line);
    }

    /// Like [`record`](Self::record), for a `line` that may be only the start of `whole`. A log shows all of it.
    pub(super) fn record_cut(&self, at: Duration, stream: &'static str, line: &str, whole: &str) {
        let (text, max_shown) = if self.is_log { (whole, MAX_KEPT) } else { (line, MAX_SHOWN) };
        let mut so_far = self.lock();
        so_far.all.add(text);
        if self.keep {
            if !so_far.kept_size.is_within(MAX_KEPT) {
                so_far.make_room(self.failure_ns.load(Ordering::Relaxed));
            }
            so_far.kept_size.add(line);
            so_far.kept.push(Output {
                time_ns: nanoseconds(at),
                replica: self.id,
                stream: stream.into(),
                text: line.to_owned(),
            });
        }
        let Some(lines) = &self.lines else { return };
        let time = at.as_secs_f64();
        let said = if so_far.shown.is_within(max_shown) {
            so_far.shown.add(text);
            format!("[{time:.4}  Replica {}]: {text}", self.id)
        } else if !so_far.truncation_reported {
            so_far.truncation_reported = true;
            let shown = so_far.shown.lines;
            format!("[{time:.4}  Replica {}]: … (it has printed {shown} lines; what follows is not shown)", self.id)
        } else {
            return;
        };
        // Release the lock before waiting for the terminal, so that the thread for the other stream can continue.
        drop(so_far);
        lines.send(said);
    }

    fn lock(&self) -> MutexGuard<'_, SinkState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn everything_is_counted_and_what_is_kept_has_a_limit() {
        for (count, length) in [(500_000, 0), (500_000, 100), (50_000, 4_000)] {
            let outputs = Outputs::new([Id(0), Id(1)].into_iter(), None, true);
            let (sink, line, failure) = (outputs.of(1), "x".repeat(length), count / 3);
            for at in 2..count + 2 {
                outputs.keep_around(Duration::from_nanos(at.min(failure)));
                sink.record(Duration::from_nanos(at), "stdout", &line);
            }
            outputs.of(0).record(Duration::from_nanos(1), "stderr", "oh");
            let printed = outputs.printed();
            assert_eq!((printed[0].lines, printed[1].lines), (1, count));
            let (mut kept, left_out) = outputs.into_kept();
            assert!(kept.len() <= 200_001 && kept.iter().map(|it| it.text.len()).sum::<usize>() < 16_010_000);
            kept.retain(|it| it.text != cut::GAP_LINE);
            assert_eq!(kept.len() as u64 + left_out, count + 1);
            assert_eq!((&*kept[0].stream, &*kept[0].text), ("stderr", "oh"));
            assert!(kept.is_sorted_by_key(|output| output.time_ns));
            for time in [2, failure - 100, failure, count + 1] {
                assert!(kept.iter().any(|it| it.time_ns == time && it.text == line), "{time} of {count}");
            }
        }
    }
}
