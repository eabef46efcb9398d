//! The server's diagnostic log on stderr. (It is unrelated to the Raft log.)
//!
//! A write to stderr blocks if stderr is a pipe whose reader has stopped, and that must not block the server. So log
//! lines go into a bounded queue, and a thread writes them to stderr. If the queue is full, new lines are dropped, and
//! their number is logged later.
//!
//! A queue alone would lose the last lines before a crash. So a caller normally waits until its line has been written,
//! but for no longer than 10 ms.

use std::backtrace::{Backtrace, BacktraceStatus};
use std::collections::VecDeque;
use std::io::{self, IsTerminal, Write};
use std::sync::{Condvar, LazyLock, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use std::{env, panic, thread};

use env_logger::{Builder, Target, WriteStyle};
use log::{Level, LevelFilter, warn};

/// The capacity of the queue, in bytes.
const MAX_QUEUED_BYTES: usize = 256 << 10;
/// How long a caller waits for its line to be written. Because of this wait, a working stderr gets the line even if the
/// process dies right after logging it.
const LINE_TIMEOUT: Duration = Duration::from_millis(10);
/// After a wait for a line has exceeded [`LINE_TIMEOUT`], callers skip the wait for this long. Otherwise a slow stderr
/// would delay the server at every line.
const NO_WAIT_PERIOD: Duration = Duration::from_secs(1);
/// How long the process waits for the queue to drain before it exits.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);
/// The `log` targets under which a server logs, each including its submodules. They are used to check `RUST_LOG`. A
/// target is normally a module's path. The exception is `leasekv::storage`, which still logs under its paths in earlier
/// releases, `leasekv::disk` and `leasekv::stored`.
const MODULES: [&str; 11] = [
    "leasekv::consensus",
    "leasekv::disk::writer",
    "leasekv::stored::opening",
    "leasekv_server::member",
    "leasekv_server::redis",
    "leasekv_server::server::config",
    "leasekv_server::server::event_loop",
    "leasekv_server::server::outbound",
    "leasekv_server::server::process",
    "leasekv_server::server::session",
    "leasekv_server::server::storage",
];

static QUEUE: Mutex<Queue> = Mutex::new(Queue {
    has_writer: false,
    lines: VecDeque::new(),
    bytes: 0,
    dropped: 0,
    unreported: 0,
    timed_out_at: None,
});
/// Wakes the writer thread when a line is queued.
static FILLED: Condvar = Condvar::new();
/// Wakes the waiting callers when all queued lines are written.
static EMPTIED: Condvar = Condvar::new();

/// Whether stderr is connected to systemd's journal. It is not enough that `JOURNAL_STREAM` is set, because a process
/// with a redirected stderr inherits that variable too. So its value is compared with stderr's device and inode.
static IS_JOURNAL: LazyLock<bool> = LazyLock::new(|| {
    rustix::fs::fstat(io::stderr())
        .is_ok_and(|it| env::var("JOURNAL_STREAM") == Ok(format!("{}:{}", it.st_dev, it.st_ino)))
});

/// If stderr is the journal, prefixes each line with its syslog priority.
fn with_priority(level: Level, text: &[u8]) -> Vec<u8> {
    let priority: &[u8] = match level {
        _ if !*IS_JOURNAL => b"",
        Level::Error => b"<3>",
        Level::Warn => b"<4>",
        Level::Info => b"<6>",
        Level::Debug | Level::Trace => b"<7>",
    };
    text.split_inclusive(|byte| *byte == b'\n').flat_map(|line| [priority, line].concat()).collect()
}

struct Queue {
    /// Whether the writer thread is running. If not, callers write to stderr themselves.
    has_writer: bool,
    lines: VecDeque<Vec<u8>>,
    /// The total number of bytes in `lines` and in the line that is being written.
    bytes: usize,
    /// The number of lines that were dropped since startup.
    dropped: u64,
    /// The number of dropped lines that have not yet been reported in the log.
    unreported: u64,
    /// When a caller's wait for its line last timed out.
    timed_out_at: Option<Instant>,
}

impl Queue {
    fn push(&mut self, line: Vec<u8>) {
        self.bytes += line.len();
        self.lines.push_back(line);
        FILLED.notify_one();
    }

    fn report_dropped(&mut self) {
        if let count @ 1.. = std::mem::take(&mut self.unreported) {
            let line = format!("leasekv-server: stderr was not read; lines dropped from the log: {count}\n");
            self.push(with_priority(Level::Warn, line.as_bytes()));
        }
    }
}

fn queue() -> MutexGuard<'static, Queue> {
    QUEUE.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The running log. Dropping it waits briefly for the lines that are left.
#[derive(Debug)]
#[must_use]
#[non_exhaustive]
pub struct Log;

impl Drop for Log {
    fn drop(&mut self) {
        flush();
    }
}

/// Starts the log, with the level from `RUST_LOG`. Panic messages go through the same queue.
///
/// # Panics
///
/// If the process has a logger already.
pub fn start() -> Log {
    let spawned = thread::Builder::new().name("log".to_owned()).spawn(write_queued);
    queue().has_writer = spawned.is_ok();
    let wanted = env::var_os("RUST_LOG").map_or("info".to_owned(), |it| it.to_string_lossy().into_owned());
    let is_usable = covers_own_modules(&wanted);
    let mut builder = Builder::new();
    match *IS_JOURNAL {
        true => {
            builder.format(|to, it| to.write_all(&with_priority(it.level(), format!("{}\n", it.args()).as_bytes())))
        }
        false => builder.format_target(false).format_timestamp_millis(),
    };
    builder
        .parse_filters(if is_usable { &wanted } else { "info" })
        .write_style(style())
        .target(Target::Pipe(Box::new(Stderr)))
        .init();
    panic::set_hook(Box::new(|panic| {
        let trace = Some(Backtrace::capture()).filter(|it| it.status() == BacktraceStatus::Captured);
        let trace = trace.map(|it| it.to_string()).unwrap_or_default();
        write(format!("thread '{}' {panic}\n{trace}", thread::current().name().unwrap_or_default()).as_bytes());
        flush();
    }));
    if let Err(error) = spawned {
        warn!("cannot start a thread for the log, so this server will block if stderr is not read: {error}");
    }
    if !is_usable {
        warn!("RUST_LOG={wanted:?}: expected off, error, warn, info, debug or trace; using info");
    }
    Log
}

/// Whether a value of `RUST_LOG` sets a level for this program's modules. `env_logger` treats any unknown word as a
/// module name, so a misspelled level would silently turn the log off.
fn covers_own_modules(filter: &str) -> bool {
    let is_level = |word: &str| word.trim().parse::<LevelFilter>().is_ok();
    let is_own = |module: &str| {
        let overlaps = |own: &&str| own.starts_with(module) || module.starts_with(&format!("{own}::"));
        matches!(module.split("::").next(), Some("leasekv" | "leasekv_server")) && MODULES.iter().any(overlaps)
    };
    let mut directives = filter.split('/').next().unwrap_or_default().split(',').map(str::trim);
    directives.any(|directive| match directive.split_once('=') {
        Some((module, level)) => is_own(module) && (level.is_empty() || is_level(level)),
        None => is_level(directive) || is_own(directive),
    })
}

/// Whether to use colours. `env_logger` detects that by itself only if it writes directly to stderr.
fn style() -> WriteStyle {
    let is = |name: &str, value: &str| env::var_os(name).is_some_and(|it| it == value);
    let is_plain = env::var_os("NO_COLOR").is_some() || is("TERM", "dumb") || is("RUST_LOG_STYLE", "never");
    match is("RUST_LOG_STYLE", "always") || io::stderr().is_terminal() && !is_plain {
        true => WriteStyle::Always,
        false => WriteStyle::Never,
    }
}

/// Writes whole lines to stderr. Once the log has [started](start), they go through its queue, so this never blocks for
/// long. In the journal, they have the priority of errors.
pub fn write(text: &[u8]) {
    enqueue(&with_priority(Level::Error, text));
}

/// Queues `text`, or drops it if the queue is full. If the queue was empty, waits briefly until the text is written.
fn enqueue(text: &[u8]) {
    let mut queue = queue();
    if !queue.has_writer {
        drop(queue);
        // The reader may have closed the pipe.
        let _ = io::stderr().write_all(text);
        return;
    }
    let is_idle = queue.bytes == 0;
    if !is_idle && queue.bytes + text.len() > MAX_QUEUED_BYTES {
        queue.dropped += 1;
        queue.unreported += 1;
        return;
    }
    queue.report_dropped();
    queue.push(text.to_vec());
    if is_idle && queue.timed_out_at.is_none_or(|at| at.elapsed() >= NO_WAIT_PERIOD) {
        let mut queue = await_empty(queue, LINE_TIMEOUT);
        queue.timed_out_at = (queue.bytes > 0).then(Instant::now);
    }
}

/// The number of lines that have not reached stderr, because it was full or broken.
pub(crate) fn dropped_lines() -> u64 {
    queue().dropped
}

fn flush() {
    drop(await_empty(queue(), FLUSH_TIMEOUT));
}

fn await_empty(queue: MutexGuard<'static, Queue>, timeout: Duration) -> MutexGuard<'static, Queue> {
    EMPTIED.wait_timeout_while(queue, timeout, |it| it.bytes > 0).unwrap_or_else(PoisonError::into_inner).0
}

/// The loop of the writer thread. It writes each line with a separate call, so that lines do not get interleaved if
/// several processes share a pipe.
fn write_queued() {
    loop {
        let filled = FILLED.wait_while(queue(), |it| it.lines.is_empty());
        let line = filled.unwrap_or_else(PoisonError::into_inner).lines.pop_front().unwrap_or_default();
        let written = io::stderr().write_all(&line);
        let mut queue = queue();
        queue.bytes -= line.len();
        queue.dropped += u64::from(written.is_err());
        if queue.bytes == 0 {
            queue.report_dropped();
            EMPTIED.notify_all();
        }
    }
}

/// The target for `env_logger`, which writes each line with one call.
struct Stderr;

impl Write for Stderr {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        enqueue(line);
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_filter_needs_a_level_for_this_program() {
        for usable in ["off", "WARN", "hyper=warn, debug", "leasekv_server::member=debug", "leasekv", "info/leader"] {
            assert!(covers_own_modules(usable), "{usable}");
        }
        for useless in ["", " ", "warning", "notice", "hyper=debug", "leasekv=verbose", "/info"] {
            assert!(!covers_own_modules(useless), "{useless}");
        }
    }

    #[test]
    fn the_lines_of_storage_are_selected_by_their_targets() {
        assert!(covers_own_modules("leasekv::disk=warn") && covers_own_modules("leasekv::stored::opening=info"));
        assert!(!covers_own_modules("leasekv::storage=debug"));
    }

    #[test]
    fn a_filter_needs_a_module_that_logs_in_a_server() {
        for usable in ["leasekv::consensus::role", "leasekv_server::server", module_path!()] {
            assert!(covers_own_modules(&format!("{usable}=debug")), "{usable}");
        }
        for useless in ["leasekv::server", "leasekv::kv", "leasekv_server::consensus", "leasekv_server::members"] {
            assert!(!covers_own_modules(useless) && !covers_own_modules(&format!("{useless}=debug")), "{useless}");
        }
    }
}
