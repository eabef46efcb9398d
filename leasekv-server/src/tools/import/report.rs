//! Prints the progress of an import on stderr, and reports and counts the keys that were not carried over or that
//! differ.
//!
//! The counts decide whether the import fails: see [`Report::verdict`].
//!
//! Terms:
//!
//! - The *source* is the Redis or backup that is copied, and the *target* is the cluster that receives the keys.
//! - A key that cannot be copied is printed as "not carried over". The code calls it *lost*.

use std::collections::{BTreeSet, HashSet};
use std::hash::{BuildHasher, RandomState};
#[cfg(not(test))]
use std::io::stderr;
use std::io::{self, IsTerminal, Write};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use super::error::{Error, NextStep};
use leasekv::text::printable;
#[cfg(test)]
use tests::stderr;

/// The interval between progress updates on a terminal, where each update overwrites the previous one.
const TERMINAL_INTERVAL: Duration = Duration::from_millis(200);
/// The interval between progress lines if stderr is not a terminal.
const LOG_INTERVAL: Duration = Duration::from_secs(5);
/// The import stops once this many keys were not carried over, because each of them takes memory.
const MAX_LOST: usize = 1_000_000;
/// The maximum number of keys to print in each category, such as differing or removed keys. The rest are only counted.
const MAX_NAMED: u64 = 1_000;
/// Longer key names are truncated in messages.
pub(super) const MAX_SHOWN_BYTES: usize = 1_000;
pub(super) const KEPT_LIBRARIES: &str = "the target keeps libraries that the source no longer has, because the \
    source may have lost them in a restart. Load them at the source again. If you do not need them, send the target \
    FUNCTION DELETE NAME, or empty it with FLUSHALL and FUNCTION FLUSH";
/// Why a key of a backup is not carried over if its first parts have vanished.
pub(super) const DELETED: &str = "a client has deleted it while it was being written, as FLUSHDB does";
const ERASE_LINE: &str = "\r\x1b[K";

/// Prints an import's messages, and counts its problems.
pub(super) struct Report {
    is_terminal: bool,
    hasher: RandomState,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    phase: Option<Phase>,
    /// Whether the terminal shows a progress line that no newline has ended yet.
    has_open_line: bool,
    /// The hashes of the keys that were not carried over.
    lost: HashSet<u64>,
    /// The hashes of keys that were reported as not carried over, and are now being retried. If the retry fails, they
    /// are not printed again.
    retrying: HashSet<u64>,
    /// When the status line of `--follow` was last printed.
    status_at: Option<Instant>,
    differing: u64,
    removed: u64,
    /// The number of keys that only the target has, and that were kept because the source may have evicted them. The
    /// text says why eviction is suspected.
    kept: (u64, &'static str),
    /// Whether the target keeps function libraries that the source may have lost in a restart.
    keeps_libraries: bool,
    /// Whether the target keeps a library or a setting that differs from a backup's.
    has_existing_extra: bool,
    /// Whether the target has refused a library of a backup.
    has_lost_library: bool,
    /// The number of keys that the source counts in `DBSIZE`, but that its `SCAN` did not return.
    unlisted: u64,
    /// What the summary lists as "left out".
    omissions: BTreeSet<String>,
    /// The topics for which [`Report::say_once`] has printed a line.
    said: HashSet<&'static str>,
}

/// The progress of one pass over the keys.
struct Phase {
    /// What is done to the keys, such as "copied".
    verb: &'static str,
    total: Option<u64>,
    keys: u64,
    bytes: u64,
    start: Instant,
    shown_at: Instant,
}

impl Phase {
    fn line(&self, is_over: bool) -> String {
        let keys = match self.total.filter(|total| !is_over && *total > self.keys) {
            Some(total) => {
                format!("{} of {} ({} %)", grouped(self.keys), counted(total, "key"), self.keys * 100 / total)
            }
            None => counted(self.keys, "key"),
        };
        let size = if self.bytes >> 20 > 0 { format!(", {} MiB,", grouped(self.bytes >> 20)) } else { String::new() };
        format!("{} {keys}{size} in {:.1} s", self.verb, self.start.elapsed().as_secs_f64())
    }
}

impl Report {
    pub(super) fn new() -> Report {
        let is_terminal = io::stderr().is_terminal() && std::env::var_os("TERM").is_none_or(|it| it != "dumb");
        Report { is_terminal, hasher: RandomState::new(), state: Mutex::default() }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Prints a permanent line, which progress updates do not overwrite.
    pub(super) fn print_line(&self, line: &str) {
        self.state().has_open_line = false;
        // Erase the line even if `has_open_line` was false. With `--follow`, a second thread has its own `Report`,
        // which does not know whether the main thread is showing a progress line.
        print(&format!("{}{}\n", if self.is_terminal { ERASE_LINE } else { "" }, printable(line)));
    }

    /// Prints a line, unless one was already printed for this `topic`.
    pub(super) fn say_once(&self, topic: &'static str, line: impl FnOnce() -> String) {
        if self.state().said.insert(topic) {
            self.print_line(&line());
        }
    }

    /// Records, for the summary, something that the source may have and that is not copied.
    pub(super) fn leave_out(&self, what: &str) {
        self.state().omissions.insert(printable(what));
    }

    /// The last line of an import from a server. Scripts rely on its beginning and its end.
    pub(super) fn summary(&self, keys: u64) -> String {
        let omissions: String = self.state().omissions.iter().map(|it| format!("left out: {it}; ")).collect();
        format!("imported {}; {omissions}both sides are equal\n", counted(keys, "key"))
    }

    /// Begins a pass over about `total` keys.
    pub(super) fn begin(&self, verb: &'static str, total: Option<u64>) {
        let start = Instant::now();
        self.state().phase = Some(Phase { verb, total, keys: 0, bytes: 0, start, shown_at: start });
    }

    /// Adds to the counts of the current pass, and prints the progress if an update is due.
    pub(super) fn advance(&self, keys: usize, bytes: usize) {
        let state = &mut *self.state();
        let Some(phase) = &mut state.phase else { return };
        phase.keys += keys as u64;
        phase.bytes += bytes as u64;
        if self.is_due(phase.shown_at) {
            (phase.shown_at, state.has_open_line) = (Instant::now(), self.is_terminal);
            self.print_progress(&phase.line(false));
        }
    }

    /// Prints a status line, in the same way and at the same rate as a progress line.
    pub(super) fn show_status(&self, line: impl FnOnce() -> String) {
        if self.state().status_at.is_none_or(|at| self.is_due(at)) {
            self.print_progress(&line());
            let state = &mut *self.state();
            (state.status_at, state.has_open_line) = (Some(Instant::now()), self.is_terminal);
        }
    }

    fn is_due(&self, shown_at: Instant) -> bool {
        shown_at.elapsed() >= if self.is_terminal { TERMINAL_INTERVAL } else { LOG_INTERVAL }
    }

    fn print_progress(&self, line: &str) {
        print(&if self.is_terminal { format!("{ERASE_LINE}{line}") } else { format!("{line}\n") });
    }

    /// Ends the current pass, and prints its totals.
    pub(super) fn end(&self) {
        let phase = self.state().phase.take();
        if let Some(phase) = phase {
            self.print_line(&phase.line(true));
        }
    }

    /// Records and reports a key that cannot be carried over. Returns `false` if it is recorded already.
    pub(super) fn lose(&self, database: usize, key: &[u8], reason: &str) -> Result<bool, Error> {
        if self.state().lost.len() >= MAX_LOST {
            return Err(format!(
                "{} were not carried over, so the import has stopped",
                counted(MAX_LOST as u64, "key")
            )
            .into());
        }
        let hash = self.hasher.hash_one((database, key));
        let is_new = self.state().lost.insert(hash);
        if is_new && !self.state().retrying.remove(&hash) {
            self.print_line(&format!("not carried over: {}: {reason}", named(database, key)));
        }
        Ok(is_new)
    }

    /// Records and reports a library that the target has refused with `error`.
    pub(super) fn lose_library(&self, library: &str, error: &str) {
        self.state().has_lost_library = true;
        self.print_line(&format!("not carried over: {library}: {}", refused(error)));
    }

    /// Stops counting a key as lost, so that it is copied again. If the copy fails again, the key is not printed twice.
    pub(super) fn allow_retry(&self, database: usize, key: &[u8]) {
        let State { lost, retrying, .. } = &mut *self.state();
        if !lost.is_empty()
            && let Some(hash) = lost.take(&self.hasher.hash_one((database, key)))
            && retrying.len() < MAX_LOST
        {
            retrying.insert(hash);
        }
    }

    /// Stops counting any key as lost. Keys whose copy fails again are printed again.
    pub(super) fn allow_retry_of_all(&self) {
        let State { lost, retrying, .. } = &mut *self.state();
        lost.clear();
        retrying.clear();
    }

    pub(super) fn is_lost(&self, database: usize, key: &[u8]) -> bool {
        let lost = &self.state().lost;
        !lost.is_empty() && lost.contains(&self.hasher.hash_one((database, key)))
    }

    /// The number of keys that were not carried over.
    pub(super) fn losses(&self) -> u64 {
        self.state().lost.len() as u64
    }

    /// Reports a key that was not restored because the target already has it. `count` is the number of such keys,
    /// including this one, or `None` if all must be named.
    pub(super) fn existing(&self, database: usize, key: &[u8], count: Option<u64>) {
        let line = || format!("kept: {}: the target already has it", named(database, key));
        self.print_within_limit(count.unwrap_or(0), line);
    }

    /// Reports a library or a setting that was not restored because the target has another one of that name.
    pub(super) fn existing_extra(&self, what: &str) {
        self.state().has_existing_extra = true;
        self.print_line(&format!("kept: the target's {what}"));
    }

    pub(super) fn has_existing_extra(&self) -> bool {
        self.state().has_existing_extra
    }

    pub(super) fn differs(&self, database: usize, key: &[u8], how: &str) {
        self.state().differing += 1;
        let count = self.state().differing;
        self.print_within_limit(count, || format!("differs: {}: {how}", named(database, key)));
    }

    /// Reports a key that only the target has, and that is kept because the source may have evicted it.
    pub(super) fn kept(&self, database: usize, key: &[u8], reason: &'static str) {
        let count = self.state().kept.0 + 1;
        self.state().kept = (count, reason);
        self.print_within_limit(count, || format!("differs: {}: only the target has it", named(database, key)));
    }

    pub(super) fn kept_library(&self, name: &[u8]) {
        self.state().keeps_libraries = true;
        self.print_line(&format!("differs: the library {}: only the target has it", name.escape_ascii()));
    }

    pub(super) fn keeps_libraries(&self) -> bool {
        self.state().keeps_libraries
    }

    /// Reports that the source counts `keys` keys in `database`, but that its `SCAN` returned only `listed`.
    pub(super) fn unlisted(&self, database: usize, listed: u64, keys: u64) {
        let unlisted = self.state().unlisted.saturating_add(keys - listed);
        self.state().unlisted = unlisted;
        let (keys, listed) = (counted(keys, "key"), grouped(listed));
        self.print_line(&format!("the source counts {keys} in database {database}, but its SCAN lists {listed}"));
    }

    /// Reports a copy that is deleted from the target, because the key is now excluded or the source lacks it.
    pub(super) fn removed(&self, database: usize, key: &[u8], is_excluded: bool) {
        let reason = if is_excluded { "it is excluded" } else { "the source lacks it" };
        self.state().removed += 1;
        let count = self.state().removed;
        self.print_within_limit(count, || format!("removed from the target: {}: {reason}", named(database, key)));
    }

    /// Reports a key that another client has written to the target.
    pub(super) fn foreign(&self, database: usize, key: &[u8]) {
        self.print_line(&format!("not written by the import: {}", named(database, key)));
    }

    /// Prints the line for the `count`-th key of a category, unless [`MAX_NAMED`] keys were already printed.
    fn print_within_limit(&self, count: u64, line: impl FnOnce() -> String) {
        if count <= MAX_NAMED {
            self.print_line(&line());
        } else if count == MAX_NAMED + 1 {
            self.print_line("more keys are affected, but they are not listed");
        }
    }

    /// Like [`verdict`](Self::verdict), but does not fail if the only problems are lost keys or kept libraries.
    /// `--follow` uses this while it is running, because the operator can still change or delete a lost key before
    /// asking to finish.
    pub(super) fn check_target(&self) -> Result<(), Error> {
        let State { differing, kept, unlisted, .. } = *self.state();
        if differing + kept.0 > 0 || unlisted > 0 { self.verdict() } else { Ok(()) }
    }

    /// Fails if any key or library was not carried over, if a key differs or was missing from `SCAN`, or if the target
    /// keeps keys or libraries that the source lacks.
    pub(super) fn verdict(&self) -> Result<(), Error> {
        let state = self.state();
        let mut problems = Vec::new();
        if !state.lost.is_empty() {
            problems.push(format!("{} could not be carried over", counted(state.lost.len() as u64, "key")));
        }
        problems.extend(state.has_lost_library.then(|| "not all libraries could be carried over".to_owned()));
        if state.differing > 0 {
            let keys = counted(state.differing, "key");
            problems.push(format!(
                "the two sides differ in {keys}: stop all clients that still write to either, and delete any keys that \
                 they have added to the target"
            ));
        }
        if let (count @ 1.., reason) = state.kept {
            problems.push(format!(
                "the target keeps {} that the source no longer has, because {reason}. If you do not need these \
                 keys, delete them from the target, or empty it",
                counted(count, "key")
            ));
        }
        problems.extend(state.keeps_libraries.then(|| KEPT_LIBRARIES.to_owned()));
        if state.unlisted > 0 {
            problems.push(format!(
                "the source's SCAN has left out {}: stop all clients that still write to it, and import from the \
                 server itself, not through a proxy",
                counted(state.unlisted, "key")
            ));
        }
        let next = if state.unlisted > 0 { NextStep::NameMaster } else { NextStep::Continue };
        if problems.is_empty() { Ok(()) } else { Err(next.after(problems.join("; "))) }
    }
}

impl Drop for Report {
    fn drop(&mut self) {
        if self.state().has_open_line {
            print("\n");
        }
    }
}

/// Write errors are ignored, because the reader may have closed the pipe.
fn print(text: &str) {
    let _ = stderr().write_all(text.as_bytes());
}

/// Why a key is not carried over if the target has answered one of its requests with `error`.
pub(super) fn refused(error: &str) -> String {
    format!("the target refuses it: {error}")
}

/// Formats a key and its database for a message. The key is quoted, and unprintable bytes are escaped.
pub(super) fn named(database: usize, key: &[u8]) -> String {
    let mut text = String::new();
    for chunk in key[..key.len().min(MAX_SHOWN_BYTES)].utf8_chunks() {
        for character in chunk.valid().chars() {
            match u8::try_from(character) {
                Ok(b'\'') => text.push(character),
                Ok(byte @ ..0x80) => text.extend(byte.escape_ascii().map(char::from)),
                _ => text.extend(character.escape_debug()),
            }
        }
        text += &chunk.invalid().escape_ascii().to_string();
    }
    format!("\"{text}\"{} in database {database}", if key.len() > MAX_SHOWN_BYTES { "..." } else { "" })
}

/// Formats a number with commas between groups of three digits.
fn grouped(number: u64) -> String {
    match number {
        ..1_000 => number.to_string(),
        _ => format!("{},{:03}", grouped(number / 1_000), number % 1_000),
    }
}

/// Such as "1 key" or "1,000 keys".
pub(super) fn counted(number: u64, noun: &str) -> String {
    format!("{} {noun}{}", grouped(number), if number == 1 { "" } else { "s" })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tools::import::test_servers::printed;
    pub(super) use crate::tools::import::test_servers::stderr;

    #[test]
    fn a_lost_key_is_named_once_and_counts_until_it_gets_another_try() {
        let report = Report::new();
        assert_eq!([0, 0, 1].map(|database| report.lose(database, b"k", "why")), [Ok(true), Ok(false), Ok(true)]);
        report.allow_retry(0, b"k");
        assert_eq!(([0, 1].map(|database| report.is_lost(database, b"k")), report.losses()), ([false, true], 1));
        assert_eq!((report.lose(0, b"k", "why"), printed().lines().count()), (Ok(true), 2));
        assert_eq!((report.check_target().is_ok(), report.verdict().is_ok()), (true, false));
        report.allow_retry_of_all();
        assert_eq!(report.verdict(), Ok(()));
    }

    #[test]
    fn any_flaw_of_the_target_is_a_failure() {
        let flaws: [fn(&Report); 3] =
            [|it| it.differs(0, b"k", ""), |it| it.kept(0, b"k", ""), |it| it.unlisted(0, 1, 2)];
        for flaw in flaws {
            let report = Report::new();
            flaw(&report);
            assert!(report.check_target().is_err());
        }
    }

    #[test]
    fn the_output_is_limited_and_printable() {
        let report = Report::new();
        (0..1_005).for_each(|_| report.differs(0, b"k", "how"));
        (0..2).for_each(|_| report.say_once("topic", String::new));
        let text = printed();
        assert_eq!((text.matches("differs: ").count(), text.lines().count()), (1_000, 1_002));
        assert_eq!(named(2, b"a'\"\n\xff\xc3\xa9"), r#""a'\"\n\xffé" in database 2"#);
        assert_eq!([1_000, 1_001].map(|length| named(0, &vec![b'k'; length]).len()), [1_016, 1_019]);
        assert_eq!(
            [0, 1, 999, 1_002_003].map(|it| counted(it, "key")),
            ["0 keys", "1 key", "999 keys", "1,002,003 keys"]
        );
        let start = Instant::now();
        let phase = Phase { verb: "copied", total: Some(8), keys: 2, bytes: 3 << 20, start, shown_at: start };
        assert!(phase.line(false).starts_with("copied 2 of 8 keys (25 %), 3 MiB, in"));
        assert!(phase.line(true).starts_with("copied 2 keys, 3 MiB, in"));
    }
}
