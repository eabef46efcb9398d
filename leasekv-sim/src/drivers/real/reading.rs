//! Reads a replica's output line by line, with one thread for each pipe.

use std::borrow::Cow;
use std::io::{self, BufRead, BufReader, Read};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::Instant;

use super::printed::OutputSink;
use super::state_lines::StateSender;
use crate::protocol::stderr::Tail;
use leasekv::id::Id;

/// The longest line that is kept or shown, in bytes. The rest of a longer line is dropped.
const MAX_LINE_BYTES: usize = 4096;
/// The longest line that is shown with `RUST_LOG`. The largest datagram fits, even if all of it is escaped.
const MAX_LOG_LINE_BYTES: usize = 1 << 20;

/// The state shared with the threads that read a replica's stdout and stderr.
#[derive(Clone, Debug, Default)]
pub(super) struct PipeState {
    /// The last lines that the process has printed.
    tail: Arc<Mutex<Tail>>,
    /// The number of pipes that are still being read.
    open_pipes: Arc<AtomicUsize>,
}

impl PipeState {
    pub(super) fn may_have_output(&self) -> bool {
        self.open_pipes.load(Ordering::Acquire) > 0
    }

    /// Returns the last lines so far, as [`Tail::lines`] does.
    pub(super) fn stderr_tail(&self) -> Vec<String> {
        self.tail.lock().unwrap_or_else(PoisonError::into_inner).lines()
    }
}

/// Reads a replica's stdout and stderr, and forwards the lines. The same reader is used after the replica restarts.
#[derive(Clone, Debug)]
pub(crate) struct Reader {
    pub id: Id,
    /// The time at which the run began.
    pub began: Instant,
    /// The destination for the replica's ordinary output, as opposed to reports of its Raft state.
    pub output: OutputSink,
    /// The channel for printed lines that report the replica's Raft state; `None` if they are not collected.
    pub states: Option<StateSender>,
}

impl Reader {
    /// Starts a thread that reads a pipe, `stdout` or `stderr`, until it is closed.
    pub(super) fn start(
        &self,
        stream: &'static str,
        pipe: impl Read + Send + 'static,
        pipes: &PipeState,
    ) -> io::Result<()> {
        pipes.open_pipes.fetch_add(1, Ordering::AcqRel);
        let (reader, also) = (self.clone(), pipes.clone());
        let work = move || {
            reader.read(stream, pipe, &also.tail);
            also.open_pipes.fetch_sub(1, Ordering::AcqRel);
        };
        let name = format!("output of {}", self.id);
        let started = thread::Builder::new().name(name).spawn(work);
        started.map(drop).inspect_err(|_| {
            pipes.open_pipes.fetch_sub(1, Ordering::AcqRel);
        })
    }

    fn read(&self, stream: &'static str, pipe: impl Read, tail: &Mutex<Tail>) {
        let is_stderr = stream == "stderr";
        let mut pipe = BufReader::new(pipe);
        while let Some(bytes) = read_line(&mut pipe) {
            let line = cut(&bytes, MAX_LINE_BYTES).into_owned();
            if let Some(states) = self.states.as_ref().filter(|_| is_stderr)
                && states.try_record(self.began.elapsed(), &line)
            {
                continue;
            }
            self.output.record_cut(self.began.elapsed(), stream, &line, &cut(&bytes, MAX_LOG_LINE_BYTES));
            let mut tail = tail.lock().unwrap_or_else(PoisonError::into_inner);
            if is_stderr { tail.push(line) } else { tail.push_stdout(line) }
        }
    }
}

/// Reads the next line without its line break, up to one byte beyond [`MAX_LOG_LINE_BYTES`]. Returns `None` at the end
/// or after an error.
fn read_line(pipe: &mut impl BufRead) -> Option<Vec<u8>> {
    let mut line = Vec::new();
    pipe.by_ref().take(MAX_LOG_LINE_BYTES as u64 + 1).read_until(b'\n', &mut line).ok()?;
    if *line.last()? != b'\n' {
        pipe.skip_until(b'\n').ok()?;
    }
    while matches!(line.last(), Some(b'\n' | b'\r')) {
        line.pop();
    }
    Some(line)
}

/// Decodes at most `max_bytes` of a line, and marks it if there were more.
fn cut(line: &[u8], max_bytes: usize) -> Cow<'_, str> {
    match line.len() > max_bytes {
        true => String::from_utf8_lossy(&line[..max_bytes]) + "... (cut)",
        false => String::from_utf8_lossy(line),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_line_beyond_the_limit_is_cut_and_the_next_one_is_whole() {
        for limit in [MAX_LINE_BYTES, MAX_LOG_LINE_BYTES] {
            for (excess, mark) in [(0, ""), (1, "... (cut)"), (900, "... (cut)")] {
                let text = format!("one\r\n{}\nthree", "x".repeat(limit + excess));
                let mut pipe = text.as_bytes();
                let lines = std::iter::from_fn(|| Some(cut(&read_line(&mut pipe)?, limit).into_owned()));
                assert!(lines.eq(["one", &("x".repeat(limit) + mark), "three"]), "{limit} + {excess}");
            }
        }
    }
}
