//! One member's statistics of commands, for `INFO`, `SLOWLOG` and `LATENCY`. They are not replicated, and no write may
//! depend on them.
//!
//! | module | contents |
//! | --- | --- |
//! | this one | counts calls, errors and lookups, and times commands |
//! | `audit` | logs who has done what |
//! | `histogram` | the distribution of a command's durations |
//! | `slow_log` | the requests that have taken longest |

pub mod audit;
mod histogram;
mod slow_log;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use super::database::split_prefix;
use super::errors::Error;
use super::op::Op;
use super::request_limits::LACK_OF_ROOM;
use super::request_limits::Stopwatch;
use super::specs::SPECS;
use super::table::{Spec, find, look_up};
use audit::Audit;

pub(crate) use histogram::Histogram;
pub(crate) use slow_log::SlowLog;
pub use slow_log::{Sender, is_secret};

/// Reading the clock twice would slow down the cheapest commands by a tenth. So after this many calls of such a
/// command, only some are timed.
const TIMED_CALLS: u64 = 10_000;
/// One in so many is timed then. The number is prime, so that it does not keep step with a client's pipelines.
const SAMPLING_INTERVAL: u64 = 61;
/// All calls are timed if the threshold of the slow log is below this.
const MIN_SAMPLING_THRESHOLD: Duration = Duration::from_millis(1);
/// The most kinds of errors that are counted apart. Scripts can invent any number.
const MAX_ERROR_CODES: usize = 128;
const MAX_CODE_BYTES: usize = 32;
/// The codes of errors which say that a request was not run.
const REFUSALS: [&str; 5] = ["CLUSTERDOWN", "LOADING", "MISCONF", "MOVED", "OOM"];

/// A number that one thread changes through a shared reference. That costs no more than with a plain integer.
#[derive(Debug, Default)]
pub struct Counter(AtomicU64);

impl Counter {
    #[inline]
    pub fn get(&self) -> u64 {
        self.0.load(Relaxed)
    }

    #[inline]
    pub(crate) fn set(&self, value: u64) {
        self.0.store(value, Relaxed);
    }

    #[inline]
    pub fn add(&self, amount: u64) {
        self.set(self.get().wrapping_add(amount));
    }

    pub fn take(&self) -> u64 {
        let value = self.get();
        self.set(0);
        value
    }
}

/// The statistics of one command or subcommand.
#[derive(Debug, Default)]
pub struct Usage {
    /// The calls that have run, including failed ones.
    pub calls: Counter,
    /// The calls that were refused before they could run.
    pub rejected: Counter,
    pub failed: Counter,
    durations: OnceLock<Box<Histogram>>,
    /// The last measured duration, in nanoseconds. The untimed calls since then count with it.
    last_ns: Counter,
    /// How many calls may go untimed after that measurement, and how many have.
    may_skip: Counter,
    skipped: Counter,
}

impl Usage {
    /// The durations of all calls so far.
    pub fn durations(&self) -> &Histogram {
        let histogram = self.durations.get_or_init(Box::default);
        let skipped = self.skipped.take();
        self.may_skip.set(self.may_skip.get().saturating_sub(skipped));
        histogram.add(self.last_ns.get(), skipped);
        histogram
    }

    fn is_used(&self) -> bool {
        self.calls.get() > 0 || self.rejected.get() > 0
    }

    fn reset(&self) {
        [&self.calls, &self.rejected, &self.failed, &self.may_skip, &self.skipped].iter().for_each(|it| it.set(0));
        self.durations.get().inspect(|histogram| histogram.clear());
    }
}

/// The time at which a command began; `None` if it is not timed.
#[derive(Clone, Copy, Debug)]
#[must_use]
pub struct Timer(Option<Duration>);

#[derive(Debug)]
pub struct Statistics {
    /// By [`Spec::number`].
    commands: Box<[Usage]>,
    /// The keys that reading commands have found, and have not found.
    pub hits: Counter,
    pub misses: Counter,
    /// The fields of hashes that were removed because they had expired.
    pub expired_fields: Counter,
    /// All error replies, including those beyond `MAX_ERROR_CODES`.
    pub errors: Counter,
    /// The writes that were refused for `--max-memory`, since this count was last taken.
    pub refused_for_memory: Counter,
    /// The same for the requests that were refused for the memory limit of this process, or of a majority.
    pub refused_for_room: Counter,
    errors_by_code: Mutex<BTreeMap<String, u64>>,
    /// The longest durations since they were last taken, in nanoseconds: of commands that Redis calls fast, and of others.
    longest_ns: [Counter; 2],
    slow_log: Mutex<SlowLog>,
    audit: Mutex<Audit>,
    stopwatch: OnceLock<Stopwatch>,
}

impl Default for Statistics {
    fn default() -> Statistics {
        Statistics {
            commands: SPECS.iter().map(|_| Usage::default()).collect(),
            hits: Counter::default(),
            misses: Counter::default(),
            expired_fields: Counter::default(),
            errors: Counter::default(),
            refused_for_memory: Counter::default(),
            refused_for_room: Counter::default(),
            errors_by_code: Mutex::default(),
            longest_ns: Default::default(),
            slow_log: Mutex::default(),
            audit: Mutex::default(),
            stopwatch: OnceLock::new(),
        }
    }
}

impl Statistics {
    /// Begins to time commands. Only the first call has an effect.
    pub fn set_stopwatch(&self, stopwatch: Stopwatch) {
        self.stopwatch.get_or_init(|| stopwatch);
    }

    /// Sets all counts to zero. The slow log stays.
    pub fn reset(&self) {
        self.commands.iter().for_each(Usage::reset);
        [&self.hits, &self.misses, &self.expired_fields, &self.errors].iter().for_each(|it| it.set(0));
        self.errors_by_code().clear();
    }

    /// The commands that have been called.
    pub fn commands(&self) -> impl Iterator<Item = (&'static Spec, &Usage)> {
        SPECS.iter().zip(&self.commands).filter(|(_, usage)| usage.is_used())
    }

    pub fn errors_by_code(&self) -> MutexGuard<'_, BTreeMap<String, u64>> {
        self.errors_by_code.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn slow_log(&self) -> MutexGuard<'_, SlowLog> {
        self.slow_log.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn audit(&self) -> MutexGuard<'_, Audit> {
        self.audit.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sets the least duration of a request in the slow log; `None` turns the log off.
    pub fn set_slow_threshold(&self, threshold: Option<Duration>) {
        self.slow_log().threshold = threshold;
        self.commands.iter().for_each(|usage| usage.may_skip.set(0));
    }

    /// The longest durations since the last call: of the commands that Redis calls fast, and of the others.
    pub fn take_longest(&self) -> [Duration; 2] {
        self.longest_ns.each_ref().map(|it| Duration::from_nanos(it.take()))
    }

    /// Counts a call of the command with this [number](Spec::number). `reply` is its encoded reply, or the first part.
    #[inline]
    pub fn note_reply(&self, number: u16, reply: &[u8]) {
        let Some(usage) = self.commands.get(usize::from(number)) else {
            return;
        };
        match reply {
            [b'-', text @ ..] => self.note_failure(usage, text),
            _ => usage.calls.add(1),
        }
    }

    #[cold]
    fn note_failure(&self, usage: &Usage, text: &[u8]) {
        if REFUSALS.contains(&code(text).as_str()) {
            usage.rejected.add(1);
        } else {
            usage.calls.add(1);
            usage.failed.add(1);
        }
        self.note_error(text);
    }

    /// Counts a call by a script. The script may pass an error on, so the caller decides whether to [count](Self::note_error) that.
    pub(super) fn note_script_call(&self, spec: &Spec, has_failed: bool) {
        if let Some(usage) = self.commands.get(usize::from(spec.number)) {
            usage.calls.add(1);
            usage.failed.add(has_failed.into());
        }
    }

    /// Counts a script's successful calls of one command, which have taken `total` together.
    pub(super) fn note_script_calls(&self, spec: &Spec, count: u32, total: Duration) {
        if let Some(usage) = self.commands.get(usize::from(spec.number)) {
            usage.calls.add(count.into());
            usage.durations().add((total / count).as_nanos() as u64, count.into());
        }
    }

    /// Counts a request that was not run. It may be invalid.
    pub fn note_rejected(&self, args: &[&[u8]], error: &[u8]) {
        let spec = find(args[0]).filter(|spec| !spec.is_subcommand()).and_then(|spec| match args.get(1) {
            Some(name) if spec.subcommands().next().is_some() => find(&[args[0], b"|", name].concat()),
            _ => Some(spec),
        });
        spec.inspect(|spec| self.commands[usize::from(spec.number)].rejected.add(1));
        self.note_error(error);
    }

    /// Counts an error reply with this text.
    pub fn note_error(&self, text: &[u8]) {
        self.errors.add(1);
        self.refused_for_memory.add(text.starts_with(Error::MEMORY_FULL.text()).into());
        self.refused_for_room.add(text.starts_with(LACK_OF_ROOM.as_bytes()).into());
        let (mut counts, code) = (self.errors_by_code(), code(text));
        if counts.len() < MAX_ERROR_CODES || counts.contains_key(&code) {
            *counts.entry(code).or_default() += 1;
        }
    }

    /// The time on the stopwatch; zero if there is none.
    pub fn now(&self) -> Duration {
        self.stopwatch.get().map_or(Duration::ZERO, Stopwatch::read)
    }

    /// Call this right before a command runs.
    #[inline]
    pub fn start(&self, spec: &Spec) -> Timer {
        match self.commands.get(usize::from(spec.number)) {
            Some(usage) if usage.skipped.get() < usage.may_skip.get() => {
                usage.skipped.add(1);
                Timer(None)
            }
            Some(_) => Timer(self.stopwatch.get().map(Stopwatch::read)),
            None => Timer(None),
        }
    }

    /// Call this right after a command has run. `connection` is `None` for a part of a script or a transaction. `args`
    /// may have the prefix of a database. Returns the duration, if the command was timed.
    #[inline]
    pub fn stop(&self, timer: Timer, spec: &Spec, args: &[&[u8]], connection: Option<u64>) -> Option<Duration> {
        let duration = timer.0.map(|started| self.now().saturating_sub(started));
        duration.inspect(|duration| self.note_duration(*duration, spec, args, connection))
    }

    /// Like [`stop`](Self::stop), for a duration that was measured elsewhere.
    pub fn note_duration(&self, duration: Duration, spec: &Spec, args: &[&[u8]], connection: Option<u64>) {
        let args = split_prefix(args).1;
        let spec = resolved(spec, args);
        let Some(usage) = self.commands.get(usize::from(spec.number)) else {
            return;
        };
        let ns = u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX);
        let histogram = usage.durations();
        histogram.add(ns, 1);
        usage.last_ns.set(ns);
        let longest = &self.longest_ns[usize::from(!spec.properties.is_fast)];
        longest.set(longest.get().max(ns));
        let mut slow_log = self.slow_log();
        // The work of these commands does not depend on the size of a collection.
        let is_cheap = spec.properties.is_fast && spec.arity > 0 || spec.op == Op::Set;
        let may_sample = is_cheap
            && histogram.count() >= TIMED_CALLS
            && slow_log.threshold.is_none_or(|it| it >= MIN_SAMPLING_THRESHOLD);
        // One slow call must not stand for many.
        let is_usual = duration < MIN_SAMPLING_THRESHOLD / 20;
        usage.may_skip.set(if may_sample && is_usual { SAMPLING_INTERVAL - 1 } else { 0 });
        if let Some(connection) = connection
            && slow_log.threshold.is_some_and(|it| duration >= it)
        {
            slow_log.add(duration, spec, args, connection);
        }
    }
}

/// Replaces a command such as `XINFO` by the subcommand in `args`, which has no prefix.
pub fn resolved<'s>(spec: &'s Spec, args: &[&[u8]]) -> &'s Spec {
    match spec.op {
        Op::Container | Op::Script => look_up(args).unwrap_or(spec),
        _ => spec,
    }
}

/// The first word of an error, in a form that is safe as a name in `INFO`. As in Redis, it is `ERR` if there is no short one.
fn code(text: &[u8]) -> String {
    let end = text.iter().take(MAX_CODE_BYTES).position(|byte| *byte == b' ');
    let word = end.filter(|end| *end > 0).map_or(&b"ERR"[..], |end| &text[..end]);
    word.iter().map(|byte| if byte.is_ascii_alphanumeric() { char::from(*byte) } else { '_' }).collect()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    /// Runs a command `count` times, each of which takes 2 µs. Returns how often the clock was read.
    fn run(statistics: &Statistics, reads: &Counter, name: &str, count: u64) -> u64 {
        let (spec, args) = (find(name.as_bytes()).expect("a command"), [name.as_bytes(), b"key"]);
        let before = reads.get();
        for _ in 0..count {
            statistics.stop(statistics.start(spec), spec, &args, Some(1));
            statistics.note_reply(spec.number, b"+OK\r\n");
        }
        reads.get() - before
    }

    #[test]
    fn cheap_commands_are_sampled_and_all_calls_still_count() {
        let (statistics, reads) = (Statistics::default(), Arc::new(Counter::default()));
        let clock = Arc::clone(&reads);
        statistics.set_stopwatch(Stopwatch::new(move || {
            clock.add(1);
            Duration::from_micros(2 * clock.get())
        }));
        for name in ["get", "hgetall"] {
            assert_eq!(run(&statistics, &reads, name, 10_000), 20_000);
        }
        assert_eq!(run(&statistics, &reads, "get", 1_000), 2 * (1_000 / SAMPLING_INTERVAL));
        assert_eq!(run(&statistics, &reads, "hgetall", 1_000), 2_000);
        statistics.set_slow_threshold(Some(Duration::ZERO));
        for name in ["get", "hgetall"] {
            assert_eq!(run(&statistics, &reads, name, 5), 10);
        }
        for (spec, usage) in statistics.commands() {
            let (calls, durations) = (11_005, usage.durations());
            assert_eq!((usage.calls.get(), durations.count()), (calls, calls), "{}", spec.name);
            assert_eq!(durations.total(), Duration::from_micros(2 * calls));
        }
    }

    #[test]
    fn the_kinds_of_errors_are_limited_and_cannot_break_a_line() {
        let statistics = Statistics::default();
        for text in ["A:b\r\n# c", "oneword", " empty", &format!("{} long", "X".repeat(40))] {
            statistics.note_error(text.as_bytes());
        }
        assert_eq!(*statistics.errors_by_code(), [("A_b___".to_owned(), 1), ("ERR".to_owned(), 3)].into());
        (0..1_000).for_each(|number| statistics.note_error(format!("E{number} x").as_bytes()));
        assert_eq!((statistics.errors.get(), statistics.errors_by_code().len()), (1_004, MAX_ERROR_CODES));
    }

    #[test]
    fn only_refusals_for_the_memory_of_keys_are_counted_as_such() {
        let statistics = Statistics::default();
        let full = Error::MEMORY_FULL;
        let with_reason = [full.text(), b" The request would exceed"].concat();
        for (text, count) in [(full.text(), 1), (&with_reason, 1), (b"OOM the request has reached", 0), (b"ERR x", 0)] {
            statistics.note_error(text);
            assert_eq!(statistics.refused_for_memory.take(), count, "{}", text.escape_ascii());
        }
    }
}
