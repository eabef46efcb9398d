//! `--list-writes`: prints a line for each write in a range of a member's history, which consists of its current and
//! old log segments.
//!
//! For scripts and transactions, the log stores the writes that they made (their *outcome*), so these are listed like
//! any other writes. A large outcome is split over several entries. It is reassembled, and listed at the index of its
//! last part. A line begins with the [`Position`] of its request. Values are never shown.
//!
//! `FUNCTION LOAD` and `FUNCTION DELETE` show the library's name in place of a key. The newest writes are marked as
//! "not known to be committed" until the member has stored a commit index that covers them.

use std::collections::BTreeSet;
use std::io::{self, BufWriter, ErrorKind, Write};
use std::ops::ControlFlow::{Break, Continue};
use std::path::Path;

use super::coverage::{Coverage, gap};
use super::moment::{Moment, UnixTime};
use super::print_message;
use super::requests::{self, Position};
use super::timeline::{Event, LogEntry, Timeline};
use crate::member::batch::{Record, unpack_all};
use crate::redis::database::split_prefix;
use crate::redis::marks::Mark;
use crate::redis::op::Op;
use crate::redis::{Kind, find_write, look_up, transaction};
use crate::server::config::settings::Settings;
use leasekv::consensus::{Index, Payload};

/// The most bytes that are shown of a key.
const MAX_KEY_BYTES: usize = 1_000;

/// Prints the writes in the history of `settings.data` to `to`. `since` and `until` are positions or times. Gaps in the
/// history are reported on stderr.
///
/// # Errors
///
/// An error message: `since` or `until` is invalid, the directory cannot be read, `to` cannot be written, or the log
/// is damaged or has a gap in the range. A broken pipe, as with `| head`, is not an error.
pub(crate) fn list_writes(
    settings: &Settings,
    since: Option<&str>,
    until: Option<&str>,
    to: impl Write,
) -> Result<(), String> {
    let range = Range::read(since, until)?;
    let timeline = Timeline::open(&settings.data)?;
    timeline.flaws.iter().for_each(|flaw| print_message(&format!("warning: {flaw}")));
    let start = timeline.start(Index(range.since.index.0 - 1));
    let mut listing = Listing::new(to, range, start);
    let ended = timeline.walk(start, |event| match listing.add(event) {
        Ok(()) if listing.last.0 < range.until.last_entry_before() => Continue(()),
        result => Break(result),
    });
    match ended.unwrap_or(Ok(())).and_then(|()| listing.to.flush()) {
        Err(error) if error.kind() != ErrorKind::BrokenPipe => return Err(format!("cannot write the list: {error}")),
        Ok(()) if listing.lines == 0 => {
            print_message(&format!("the history has no writes in that range. It covers:{}", Coverage::of(&timeline)));
        }
        _ => {}
    }
    for limit in [range.since, range.until] {
        let advice = Moment::Request(limit).advice();
        if limit != Range::ALL.until && limit.last_entry_before() > listing.last.0 && !advice.is_empty() {
            return Err(format!("the history ends before entry {limit}{advice}"));
        }
    }
    if listing.may_lack_writes { Err("the list may be incomplete, as said above".to_owned()) } else { Ok(()) }
}

/// Returns the entries to drop for the positions in `--skip-entry`.
///
/// An entry is dropped as a whole, but the listing shows its requests, and the first of them with just the entry's index.
/// So all requests of an entry must be named, except that `member recover` also takes the index alone.
///
/// # Errors
///
/// An error message, if a request would be dropped that is not named.
pub(crate) fn entries_to_skip(data: &Path, named: &[Position], is_recovery: bool) -> Result<BTreeSet<Index>, String> {
    let requests = named.iter().filter(|it| it.request > 0 || !is_recovery);
    for index @ Index(number) in BTreeSet::from_iter(requests.map(|it| it.index)) {
        if count_writes(&Timeline::open(data)?, Index(number - 1), Position { index, request: u64::MAX }, named) > 0 {
            return Err(format!(
                "--skip-entry drops whole entries, and entry {number} has other requests too. To lose them all, name each \
                 index that --list-writes shows for it, with commas. To undo only one, see mistakes.md in the manual"
            ));
        }
    }
    Ok(named.iter().map(|it| it.index).collect())
}

/// The number of writes that a listing would show after the entry `before`, and before `until`, without the requests at
/// `omitted`.
pub(super) fn count_writes(timeline: &Timeline, before: Index, until: Position, omitted: &[Position]) -> u64 {
    let (start, since) = (timeline.start(before), Position::first_of(before.next()));
    let mut listing = Listing { omitted, ..Listing::new(io::sink(), Range { since, until, ..Range::ALL }, start) };
    timeline.walk(start, |event| match listing.add(event) {
        Ok(()) if listing.last.0 < until.last_entry_before() => Continue(()),
        _ => Break(()),
    });
    listing.lines
}

/// The requests to list. Both the position and the time of a request must be within these limits, of which the
/// first are inclusive, and the second exclusive.
#[derive(Clone, Copy, Debug)]
struct Range {
    since: Position,
    until: Position,
    times: (UnixTime, UnixTime),
}

impl Range {
    const ALL: Range = Range {
        since: Position::first_of(Index(1)),
        until: Position { index: Index(u64::MAX), request: u64::MAX },
        times: (UnixTime::NONE, UnixTime(u64::MAX)),
    };

    fn read(since: Option<&str>, until: Option<&str>) -> Result<Range, String> {
        let mut range = Range::ALL;
        match since.map(|text| Moment::read("since", text)).transpose()? {
            Some(Moment::Request(position)) => range.since = position,
            Some(Moment::Time(time)) => range.times.0 = time,
            Some(Moment::Now) => range.times.0 = UnixTime::now(),
            None => {}
        }
        match until.map(|text| Moment::read("until", text)).transpose()? {
            Some(Moment::Request(position)) => range.until = position,
            Some(Moment::Time(time)) => range.times.1 = time,
            Some(Moment::Now) | None => {}
        }
        match range.times.0 > range.times.1 || range.since > range.until {
            true => Err("--since is later than --until".to_owned()),
            false => Ok(range),
        }
    }

    /// Whether any of the entries from `first` through `last` may be in the range.
    fn overlaps(self, first: (Index, UnixTime), last: (Index, UnixTime)) -> bool {
        first.0 <= self.until.last_entry_before()
            && last.0 >= self.since.index
            && first.1 < self.times.1
            && last.1 >= self.times.0
    }
}

/// Prints the writes in `range` as the walk over the log yields them.
struct Listing<'a, W: Write> {
    to: BufWriter<W>,
    range: Range,
    /// Requests that are left out, although they are in the range.
    omitted: &'a [Position],
    /// The last entry or snapshot so far.
    last: (Index, UnixTime),
    /// The concatenated parts of an outcome whose last part has not been read yet. `parts` counts them.
    outcome: Vec<u8>,
    parts: u64,
    /// The number of writes that were printed.
    lines: u64,
    /// Whether the range has entries that cannot be listed, although the history begins before them.
    may_lack_writes: bool,
}

impl<W: Write> Listing<'_, W> {
    fn new(to: W, range: Range, start: Index) -> Self {
        Listing {
            to: BufWriter::new(to),
            range,
            omitted: &[],
            last: (start, UnixTime::NONE),
            outcome: Vec::new(),
            parts: 0,
            lines: 0,
            may_lack_writes: false,
        }
    }

    fn add(&mut self, event: Event<'_>) -> io::Result<()> {
        match event {
            Event::Snapshot(index, stamp) => self.advance(index, (index, stamp)),
            Event::Entry(entry) => {
                let (Index(index), (since, until)) = (entry.index, self.range.times);
                // `side` ranks a time: earlier than the range, inside it, or later than it. If the rank drops from one
                // entry to the next, the wall clock was set back across a limit of the range. The selected entries are
                // then not contiguous. After a gap (`!can_rebuild_keys`), times are only estimates, so there is no
                // warning.
                let side = |stamp| (stamp >= since, stamp >= until);
                if entry.can_rebuild_keys && side(entry.stamp) < side(self.last.1) {
                    self.warn(&format!("the time steps back at entry {index}, so writes may be missing here"))?;
                }
                self.advance(Index(entry.index.0 - 1), (entry.index, entry.stamp))?;
                self.add_entry(&entry)
            }
            Event::Flaw(flaw) => self.warn(flaw),
        }
    }

    /// Records `next` as the current position. If the previous position is earlier than `before`, the entries between
    /// them are missing, and the gap is reported if it overlaps the range.
    fn advance(&mut self, before: Index, next: (Index, UnixTime)) -> io::Result<()> {
        let (last, stamp) = std::mem::replace(&mut self.last, next);
        if before <= last {
            return Ok(());
        }
        self.parts = 0;
        match last {
            _ if !self.range.overlaps((last.next(), stamp), (before, next.1)) => Ok(()),
            Index::ZERO => self.remark(&format!("the history begins with entry {}, at {}", before.next().0, next.1)),
            _ => self.warn(&format!("{}. Another member's history may have more", gap(last.next(), before))),
        }
    }

    /// Prints a message to stderr. The listing is flushed first, so that a terminal shows both in order.
    fn remark(&mut self, text: &str) -> io::Result<()> {
        self.to.flush().map(|()| print_message(text))
    }

    fn warn(&mut self, text: &str) -> io::Result<()> {
        self.may_lack_writes = true;
        self.remark(&format!("warning: {text}"))
    }

    /// Prints the writes of an entry that is in the range. The writes of a split outcome are printed with its last
    /// part, because that is where they take effect.
    fn add_entry(&mut self, entry: &LogEntry<'_>) -> io::Result<()> {
        let Payload::Command(batch) = entry.payload else { return Ok(()) };
        let is_listed = self.range.overlaps(self.last, self.last);
        let (mut outcome, parts) = (std::mem::take(&mut self.outcome), std::mem::take(&mut self.parts));
        match batch.part() {
            Some((Record::Part(0), first)) => (self.outcome, self.parts) = (first.bytes().to_vec(), 1),
            Some((Record::Part(parts_before), part)) if parts_before == parts => {
                outcome.extend_from_slice(part.bytes());
                (self.outcome, self.parts) = (outcome, parts + 1);
            }
            _ if !is_listed => {}
            None => self.print_all(entry, batch.writes())?,
            Some((Record::LastPart(parts_before), last)) if parts_before == parts => {
                outcome.extend_from_slice(last.bytes());
                self.print_all(entry, &outcome)?;
            }
            Some((Record::LastPart(_), _)) => {
                self.remark(&format!("the writes of entry {} begin in an entry that is missing", entry.index.0))?;
            }
            Some(_) => {}
        }
        Ok(())
    }

    fn print_all(&mut self, entry: &LogEntry<'_>, writes: &[u8]) -> io::Result<()> {
        let (time, end) =
            (entry.stamp.to_string(), if entry.is_committed { "" } else { " (not known to be committed)" });
        for (number, request) in (0..).zip(requests::split(writes)) {
            let position = Position { index: entry.index, request: number };
            if (self.range.since..self.range.until).contains(&position) && !self.omitted.contains(&position) {
                for line in lines(&writes[request.bytes]) {
                    writeln!(self.to, "{position} {time} {line}{end}")?;
                    self.lines += 1;
                }
            }
        }
        Ok(())
    }
}

/// Describes each write of a [request](requests::Request).
pub(super) fn lines(writes: &[u8]) -> impl Iterator<Item = String> {
    unpack_all(writes).flat_map(|args| {
        let mut lines = Vec::new();
        describe(&args, "", &mut lines);
        lines
    })
}

/// Adds a line to `lines` for each write in a logged request. A line has the database, the command, the keys and
/// `note`. Marks, which are internal records about forwarded requests, change no data and are left out.
fn describe(request: &[&[u8]], note: &str, lines: &mut Vec<String>) {
    let (database, outer) = split_prefix(request);
    let Some(wrapper) = find_write(outer[0]).filter(|_| !Mark::is_one(outer)) else { return };
    let (spec, args) = wrapper.inner(outer);
    let name = match spec.op {
        Op::Exec => {
            let writes = transaction::commands(args).filter(|(spec, _)| spec.kind == Kind::Write);
            let writes = writes.filter(|(spec, _)| spec.op != Op::Exec);
            // A short transaction has no watches, so its writes have surely run.
            let note = if spec.is_short_transaction() { note } else { " (in a transaction)" };
            return writes.for_each(|(_, args)| describe(&args, note, lines));
        }
        Op::KeepScript if matches!(args, [_, b"load", _]) => "script load",
        Op::ForgetScripts => "script flush",
        Op::SetEvents => "config set",
        Op::KeepLibrary => "function load",
        Op::ForgetLibraries if args.len() > 1 => "function delete",
        Op::ForgetLibraries => "function flush",
        // These change nothing that a backup contains.
        Op::Watch | Op::KeepToken | Op::KeepScript => return,
        _ => spec.name,
    };
    let spec = if spec.op == Op::Container { look_up(args).unwrap_or(spec) } else { spec };
    let name = if spec.name.contains('|') { spec.name } else { name };
    let mut line = format!("db{database} {}", name.to_ascii_uppercase().replace('|', " "));
    let library = args.get(1).filter(|_| matches!(spec.op, Op::KeepLibrary | Op::ForgetLibraries));
    for key in spec.keys(args).chain(library.copied()) {
        line.push(' ');
        line += &format_key(key);
    }
    line += if wrapper.op == Op::Once { " (ONCE)" } else { "" };
    lines.push(line + note);
}

/// Formats a key for the listing. It is quoted and escaped, in the syntax of `redis-cli`, if it is empty, has spaces or
/// special characters, or could be mistaken for a remark in parentheses. A long key is truncated.
fn format_key(key: &[u8]) -> String {
    let (start, rest) = key.split_at(key.len().min(MAX_KEY_BYTES));
    let escaped = start.escape_ascii().to_string();
    let is_plain = escaped.len() == start.len() && !start.contains(&b' ') && !matches!(start, [] | [b'(', ..]);
    match (is_plain, rest) {
        (true, []) => escaped,
        _ => format!("\"{}\"{}", escaped.replace("\\'", "'"), if rest.is_empty() { "" } else { "..." }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::redis::pack;

    fn described(words: &[&[u8]]) -> Vec<String> {
        let mut lines = Vec::new();
        describe(words, "", &mut lines);
        lines
    }

    #[test]
    fn requests_of_earlier_log_versions_are_unwrapped() {
        let mut commands = Vec::new();
        pack(&[b"#2", b"incr", b"a"], &mut commands);
        pack(&[b"get", b"b"], &mut commands);
        pack(&[b"flushall"], &mut commands);
        assert_eq!(
            described(&[b"exec", &commands]),
            ["db2 INCR a (in a transaction)", "db0 FLUSHALL (in a transaction)"]
        );
        assert_eq!(described(&[b"#1", b"once", b"t", b"eval", b"return 1", b"1", b"k"]), ["db1 EVAL k (ONCE)"]);
        assert_eq!(described(&[b"once"]), ["db0 ONCE (ONCE)"]);
    }

    #[test]
    fn a_key_cannot_disturb_a_terminal_or_pass_for_another_field() {
        let keys: [&[u8]; 6] = [b"user:{1}", b"", b"a b", b"(ONCE)", b"\x1b[2J\n\xc2\x9b", b"it's \"\\'"];
        let expected = ["user:{1}", "\"\"", "\"a b\"", "\"(ONCE)\"", r#""\x1b[2J\n\xc2\x9b""#, r#""it's \"\\'""#];
        assert_eq!(keys.map(format_key), expected);
        assert_eq!(format_key(&[b'k'; 5_000]), format!("\"{}\"...", "k".repeat(MAX_KEY_BYTES)));
    }

    #[test]
    fn a_write_that_only_the_log_knows_is_named_as_its_client_has_sent_it() {
        for (logged, expected) in [
            ("!script load text", Some("db0 SCRIPT LOAD")),
            ("!script eval text", None),
            ("!noscripts", Some("db0 SCRIPT FLUSH")),
            ("!events KEA", Some("db0 CONFIG SET")),
            ("!library tools text", Some("db0 FUNCTION LOAD tools")),
            ("!nolibrary tools", Some("db0 FUNCTION DELETE tools")),
            ("!nolibrary", Some("db0 FUNCTION FLUSH")),
            ("!token token reply", None),
        ] {
            assert_eq!(
                described(&Vec::from_iter(logged.split(' ').map(str::as_bytes))),
                expected.as_slice(),
                "{logged}"
            );
        }
    }
}
