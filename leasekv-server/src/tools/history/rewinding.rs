//! Rebuilds the keys as they were at a past moment, for `--dump --until`. The source is the member's *history*: its
//! current and old snapshots and log segments, which a [`Timeline`] reads in index order. A *moment* is the value of
//! `--until`: the [`Position`] of a request, a time, or `now`.
//!
//! The moment is first resolved to the last log entry to include:
//!
//! - For a request of entry N, that is entry N - 1. The earlier requests of entry N are replayed afterwards. So a
//!   position is exclusive.
//! - For a time, it is the entry before the first one with that time or a later one. So a time is exclusive too. If the
//!   wall clock was set back, the entries' times may cross the requested time more than once. The time is then
//!   ambiguous, and is rejected.
//! - For `now`, it is the last entry that is known to be committed.
//!
//! Then the newest readable snapshot at or before that entry is loaded, and the entries after the snapshot are
//! replayed. With `--skip-entry`, the snapshot must also precede the first skipped entry. Only committed entries are
//! replayed, with no gap, and replay is deterministic. So unless entries are skipped, the result is a state that the
//! cluster really had.
//!
//! The member may be running, which has two consequences. The member stores a new commit index only with its next write
//! to the log, so the tool may have to wait for that write to learn that an entry is committed. The member may also
//! remove old files while they are being read, and the tool then starts again.

use std::collections::BTreeSet;
use std::ops::ControlFlow::{Break, Continue};
use std::thread;
use std::time::{Duration, Instant, SystemTime};

use super::coverage::Coverage;
use super::listing::{self, count_writes};
use super::moment::{Moment, UnixTime};
use super::print_message;
use super::requests::{self, Position};
use super::timeline::{Event, LogEntry, Timeline};
use crate::member::batch::{Record, unpack_all};
use crate::member::{Batch, run_without_replies};
use crate::redis::Keyspace;
use crate::server::config::settings::Settings;
use crate::server::storage::identity::Identity;
use crate::server::storage::read_only::LOCK;
use crate::server::storage::replay::skipping::{self, Found};
use leasekv::consensus::{Index, Payload};

/// A member that has not written to its log for this long is assumed to have stopped. An idle leader appends an entry
/// every five seconds, and each member stores its commit index along with that entry.
const MAX_WRITE_INTERVAL: Duration = Duration::from_secs(8);
/// How long the dump keeps waiting for a running member to store that an entry is committed. This is checked only
/// between two writes to the log, so the whole wait can be longer by up to [`MAX_WRITE_INTERVAL`].
const MAX_WAIT: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The maximum number of restarts because the member's files changed while they were being read.
const MAX_RESTARTS: usize = 3;
/// A time is rejected if a flush precedes it by up to this many milliseconds. The server's log and the application's
/// show a flush a little later than its entry does, so their time would give a backup without the flushed keys.
const FLUSH_MARGIN_MS: u64 = 1_000;
/// The maximum number of entries that the error message for an ambiguous time lists.
const MAX_CROSSINGS: usize = 10;

/// The keys of a past moment.
#[derive(Debug)]
pub(crate) struct Rewound {
    pub keys: Keyspace,
    pub identity: Identity,
    /// The last entry that was applied to `keys` in full.
    pub index: Index,
    /// How many requests of the next entry were applied too.
    pub requests: u64,
}

/// The log position to which a moment resolves.
#[derive(Debug, Default)]
pub(super) struct LogPosition {
    /// The last entry to include. `None` if the history does not cover the moment, or does not yet show which committed
    /// entry is the last to include.
    pub last: Option<Index>,
    /// The entry that the tool should be able to include after waiting for the member. There are two reasons to wait.
    /// The entry may not be known to be committed yet. Or it may be the last one in the log, and the tool needs the
    /// next entry to see that nothing else was written up to the requested time. `None` if waiting cannot change the
    /// result.
    awaited: Option<Index>,
}

/// Rebuilds the keys for the moment `until`, and describes them on stderr.
pub(crate) fn rewind(settings: &Settings, until: &str) -> Result<Rewound, String> {
    let moment = Moment::read("until", until)?;
    let (started, mut restarts, mut first_awaited) = (Instant::now(), 0, None);
    loop {
        let timeline = Timeline::open(&settings.data)?;
        let modified = timeline.files.modified();
        let position = match moment {
            Moment::Request(request) => find_index(&timeline, request.last_entry_before()),
            Moment::Time(time) => {
                check_time(&timeline, time)?;
                // Without a lock file, this is a copy of a history, and the member may have later entries that the copy
                // lacks.
                find_time(&timeline, time, settings.data.join(LOCK).exists())
            }
            Moment::Now => find_end(&timeline),
        };
        // `first_awaited` is set once, by the first attempt that has an entry to wait for. Stop waiting when the result
        // includes that entry. Under load, the log always ends with entries that are not known to be committed, so
        // waiting for the newest one would never end.
        let must_wait = position.awaited.is_some_and(|index| position.last < Some(*first_awaited.get_or_insert(index)));
        if must_wait && started.elapsed() < MAX_WAIT && await_write(&timeline, modified) {
            continue;
        }
        let mut flaws = Vec::new();
        let end = position.last.map(|last| match moment {
            Moment::Request(request) => request,
            Moment::Time(_) | Moment::Now => Position::first_of(last.next()),
        });
        if let Some(end) = end
            && let index = Index(end.index.0 - 1)
            && let Some((mut keys, mut notes)) = rebuild(&timeline, index, &settings.skipped_entries, &mut flaws)?
            && (moment != Moment::Request(end) || run_earlier_requests(&timeline, &mut keys, end, &mut notes)?)
        {
            timeline.flaws.iter().chain(&flaws).for_each(|flaw| print_message(&format!("warning: {flaw}")));
            notes.iter().for_each(|text| print_message(text));
            warn_of_later_writes(&timeline, &settings.skipped_entries, end);
            print_message(&summary(end, UnixTime(keys.clock().unix_ms())));
            if let Some(Index(awaited)) = position.awaited {
                print_message(&format!(
                    "writes through entry {awaited} that are not known to be committed are left out"
                ));
            }
            return Ok(Rewound { keys, identity: timeline.identity, index, requests: end.request });
        }
        restarts += 1;
        if restarts > MAX_RESTARTS || Timeline::open(&settings.data)?.files == timeline.files {
            return Err(not_covered_message(&timeline, until, moment, &settings.skipped_entries, &flaws));
        }
    }
}

/// Runs the requests that precede `end` in its entry. `keys` must be those after the previous entry. Returns `false` if
/// there are such requests, but the history lacks the entry.
///
/// If the writes at `end` may be several requests, the operator may mean any of them, and expect the earlier ones in the
/// backup. So `notes` gets a warning that names them.
fn run_earlier_requests(
    timeline: &Timeline,
    keys: &mut Keyspace,
    end: Position,
    notes: &mut Vec<String>,
) -> Result<bool, String> {
    let found = timeline.walk(timeline.start(Index(end.index.0 - 1)), |event| match event {
        Event::Entry(entry) if entry.index >= end.index => {
            let is_usable = entry.index == end.index && (entry.is_committed || end.request == 0);
            Break(is_usable.then(|| entry.payload.clone()))
        }
        _ => Continue(()),
    });
    let batch = match found.flatten() {
        Some(Payload::Command(batch)) => batch,
        Some(_) if end.request > 0 => return Err(format!("--until {end}: that entry has no requests")),
        _ => return Ok(end.request == 0),
    };
    let writes = match batch.part() {
        Some((Record::LastPart(earlier), last)) if earlier == keys.parts_mut().len() as u64 => {
            Vec::from_iter(keys.parts_mut().iter().chain([&last]).map(|part| part.bytes())).concat()
        }
        _ => batch.writes().to_vec(),
    };
    let Some((_, request)) = (0..).zip(requests::split(&writes)).find(|(number, _)| *number == end.request) else {
        let problem =
            || format!("--until {end}: that entry has no such request. --list-writes shows those that it has");
        return if end.request == 0 { Ok(true) } else { Err(problem()) };
    };
    let left_out = &writes[request.bytes.clone()];
    if request.may_be_several && unpack_all(left_out).nth(1).is_some() {
        notes.push(format!(
            "warning: the log does not show whether the writes at {end} are one request or several. The backup lacks them \
             all. To get one back, repeat it, or restore its key from a dump until the next listed index:\n  {}",
            Vec::from_iter(listing::lines(left_out)).join("\n  ")
        ));
    }
    if end.request > 0 {
        let earlier = [&skipping::without_requests(&batch).requests[..], &writes[..request.bytes.start]].concat();
        run_without_replies(keys, &Batch { at_ms: batch.at_ms, requests: earlier.into() });
    }
    Ok(true)
}

/// Warns if writes were replayed after a skipped entry, because their results may differ from the original ones.
fn warn_of_later_writes(timeline: &Timeline, skipped: &BTreeSet<Index>, end: Position) {
    let ends = skipped.iter().skip(1).copied().map(Position::first_of).chain([end]);
    let between = skipped.iter().zip(ends).filter(|(entry, end)| **entry < end.last_entry_before());
    let count: u64 = between.map(|(entry, end)| count_writes(timeline, *entry, end, &[])).sum();
    if let Some(Index(first)) = skipped.first().filter(|_| count > 0) {
        print_message(&format!(
            "warning: {count} later {} ran on different data than the first time. A pop that originally found nothing may now \
             remove an element that no client has received. To undo a flush, use --until {first} without --skip-entry, and import \
             with --existing keep",
            if count == 1 { "write" } else { "writes" }
        ));
    }
}

fn summary(end: Position, stamp: UnixTime) -> String {
    let text = format!(
        "this backup has the keys as they were before {} {end}",
        if end.request > 0 { "request" } else { "entry" }
    );
    match stamp {
        UnixTime::NONE => text,
        _ => format!("{text}; its last entry is {}, written at {stamp}", end.last_entry_before().0),
    }
}

/// Builds the error message for a moment that the history does not cover. It lists the ranges that are covered.
fn not_covered_message(
    timeline: &Timeline,
    until: &str,
    moment: Moment,
    skipped: &BTreeSet<Index>,
    flaws: &[String],
) -> String {
    let until = match moment {
        Moment::Time(time) if time.to_string() != until => format!("--until {time}"),
        _ => format!("--until {}", until.trim()),
    };
    let problem = match skipped.first() {
        None => format!("{until}: the history does not cover that moment"),
        Some(first) => format!(
            "--skip-entry {}: the history does not cover the whole range from before that entry to {until}",
            first.0
        ),
    };
    let hint = moment.advice();
    let flaws: Vec<String> = flaws.iter().map(|flaw| format!("\n  {flaw}")).collect();
    let (coverage, flaws) = (Coverage::of(timeline), flaws.concat());
    format!("{problem}. It covers:{coverage}{flaws}\nAnother member's history may cover it{hint}")
}

/// Waits until the log is written again. Returns `false` if its member seems to have stopped.
fn await_write(timeline: &Timeline, modified: Option<SystemTime>) -> bool {
    let silence = modified.map_or(MAX_WRITE_INTERVAL, |at| at.elapsed().unwrap_or_default());
    let deadline = Instant::now() + MAX_WRITE_INTERVAL.saturating_sub(silence);
    while Instant::now() < deadline {
        thread::sleep(POLL_INTERVAL);
        if timeline.files.modified() != modified {
            return true;
        }
    }
    false
}

/// Returns the position for a dump whose last entry is `last`. The position has that index as its `last` if the keys
/// can be rebuilt now, or as its `awaited` if the entry is not known to be committed yet. It is empty if the history
/// does not cover the entry.
pub(super) fn find_index(timeline: &Timeline, last: Index) -> LogPosition {
    let covered = || LogPosition { last: Some(last), ..LogPosition::default() };
    let position = timeline.walk(timeline.start(last), |event| match event {
        Event::Snapshot(index, _) if index == last => Break(covered()),
        Event::Snapshot(index, _) if index > last => Break(LogPosition::default()),
        Event::Entry(entry) if !entry.can_rebuild_keys => Break(LogPosition::default()),
        Event::Entry(entry) if entry.index >= last && entry.is_committed => Break(covered()),
        Event::Entry(entry) if entry.index >= last => {
            Break(LogPosition { awaited: Some(last), ..LogPosition::default() })
        }
        _ => Continue(()),
    });
    position.unwrap_or_default()
}

/// Rejects a `time` that may not give what the operator means:
///
/// - The entries' times cross it more than once, which happens when the wall clock is set back. The log does not show
///   which of those times were wrong.
/// - It has passed, but the first entry that it leaves out is in the future, and so may have been written before it.
/// - It is just after a flush, and is not the time of another one.
fn check_time(timeline: &Timeline, time: UnixTime) -> Result<(), String> {
    let (mut is_later, mut crossings, mut flush, mut is_in_future) = (false, Vec::new(), None, false);
    timeline.walk(Index::ZERO, |event| {
        if let Event::Entry(LogEntry { index, stamp, payload: Payload::Command(batch), .. }) = event
            && time.0.checked_sub(stamp.0).is_some_and(|ms| ms <= FLUSH_MARGIN_MS)
            && listing::lines(batch.writes()).any(|line| matches!(line.split(' ').nth(1), Some("FLUSHALL" | "FLUSHDB")))
        {
            flush = (stamp < time).then_some(index);
        }
        if let Event::Snapshot(Index(index), stamp) | Event::Entry(LogEntry { index: Index(index), stamp, .. }) = event
            && is_later != (stamp >= time)
        {
            (is_later, is_in_future) = (!is_later, stamp > time.max(UnixTime::now()));
            crossings.push(format!("\n  entry {index} goes {} to {stamp}", if is_later { "forward" } else { "back" }));
        }
        if crossings.len() < MAX_CROSSINGS { Continue(()) } else { Break(()) }
    });
    let problem = match flush {
        _ if crossings.len() > 1 => {
            format!("the wall clock was set back, so the log passes that time more than once:{}", crossings.concat())
        }
        _ if is_in_future => format!("a clock is or was wrong, so the log is in the future:{}", crossings.concat()),
        Some(Index(index)) => {
            format!("the flush in entry {index} is just before that time. --until {index} leaves it out")
        }
        None => return Ok(()),
    };
    Err(format!("--until {time}: {problem}\nGive --until an index, or now. --list-writes shows the indexes"))
}

/// Finds the entry before the first one whose time is `time` or later. `has_all_entries` means that the files are the
/// member's own directory and not a copy, so the member has no later entries.
fn find_time(timeline: &Timeline, time: UnixTime, has_all_entries: bool) -> LogPosition {
    // `last` is the last entry so far, or `None` if the keys after that entry cannot be rebuilt. `stamp` is its time.
    let (mut last, mut stamp) = (None, UnixTime::NONE);
    let (mut is_committed, mut is_sole_voter, mut is_damaged) = (true, false, false);
    // The walk looks for the first entry or snapshot that is not before `time`. Its result is:
    // - `Some(true)`: it has found such an entry with no gap before it, and the previous entry's time is known.
    // - `Some(false)`: it has found something, but not what came just before. `time` falls into a gap or is before the
    //   history begins, or the previous entry has no time.
    // - `None`: the whole history is before `time`.
    let has_no_gap = timeline.walk(Index::ZERO, |event| {
        match event {
            Event::Snapshot(_, at) if at >= time => return Break(false),
            Event::Snapshot(index, at) => {
                (last, stamp, is_sole_voter, is_damaged) = (Some(index), at, timeline.is_sole_voter_at(index), false)
            }
            Event::Entry(entry) if entry.stamp >= time => {
                return Break(entry.can_rebuild_keys && stamp != UnixTime::NONE);
            }
            Event::Entry(entry) => {
                (last, stamp, is_committed) =
                    (entry.can_rebuild_keys.then_some(entry.index), entry.stamp, entry.is_committed);
                is_sole_voter = entry.is_sole_voter;
            }
            Event::Flaw(_) => is_damaged = true,
        }
        Continue(())
    });
    match has_no_gap {
        Some(true) if is_committed => LogPosition { last, awaited: None },
        Some(true) => LogPosition { awaited: last, ..LogPosition::default() },
        None if is_damaged || time > UnixTime::now() || stamp == UnixTime::NONE => LogPosition::default(),
        // A sole voter appends nothing while it is idle, so its last entry is still current. In a larger cluster, the
        // other members may have committed more, so wait for a later entry.
        None if has_all_entries && is_sole_voter => LogPosition { last, awaited: None },
        None => LogPosition { awaited: last, ..LogPosition::default() },
        Some(false) => LogPosition::default(),
    }
}

/// Finds the last entry that is known to be committed, for `--until now`.
fn find_end(timeline: &Timeline) -> LogPosition {
    let (mut position, mut is_damaged) = (LogPosition::default(), false);
    timeline.walk(timeline.start(Index(u64::MAX)), |event| {
        match event {
            Event::Snapshot(index, _) => (position.last, is_damaged) = (Some(index), false),
            Event::Entry(entry) if !entry.can_rebuild_keys => position = LogPosition::default(),
            Event::Entry(entry) if entry.is_committed => position.last = Some(entry.index),
            Event::Entry(LogEntry { index, payload: Payload::Command(batch), .. }) if batch.has_writes() => {
                position.awaited = Some(index);
            }
            Event::Entry(_) => {}
            Event::Flaw(_) => is_damaged = true,
        }
        Continue::<()>(())
    });
    // The entries that cannot be read may have writes.
    if is_damaged { LogPosition::default() } else { position }
}

/// Returns the keys after the entry `last`, and descriptions of the skipped entries. Returns `None` if no readable
/// snapshot is followed by committed entries through `last` without a gap. Errors in snapshots are added to `flaws`.
pub(super) fn rebuild(
    timeline: &Timeline,
    last: Index,
    skipped: &BTreeSet<Index>,
    flaws: &mut Vec<String>,
) -> Result<Option<(Keyspace, Vec<String>)>, String> {
    if let Some(late) = skipped.last().filter(|index| **index > last) {
        return Err(format!("--skip-entry {}: it cannot be skipped: the backup ends with entry {}", late.0, last.0));
    }
    let limit = skipped.first().map_or(last, |first| Index(first.0.saturating_sub(1)));
    // If a snapshot is damaged, fall back to an older one.
    let mut loaded = timeline.starts(limit).map(|start| timeline.load(start).map(|keys| (start, keys)));
    let Some((start, mut keys)) = loaded.find_map(|result| result.map_err(|flaw| flaws.push(flaw)).ok()) else {
        return Ok(None);
    };
    let mut found = Found::default();
    let is_reached = timeline.walk(start, |event| match event {
        Event::Snapshot(index, _) if index != start || start == last => Break(index == start),
        Event::Entry(entry) if !(entry.can_rebuild_keys && entry.is_committed) => Break(false),
        Event::Entry(entry) => {
            if entry.index <= last {
                found.note(entry.index, entry.payload, skipped);
                apply(&mut keys, &entry, skipped);
            }
            if entry.index < last { Continue(()) } else { Break(true) }
        }
        Event::Snapshot(..) | Event::Flaw(_) => Continue(()),
    });
    if is_reached != Some(true) {
        return Ok(None);
    }
    Ok(Some((keys, skipped.iter().map(|index| found.describe(*index)).collect::<Result<_, _>>()?)))
}

fn apply(keys: &mut Keyspace, entry: &LogEntry<'_>, skipped: &BTreeSet<Index>) {
    match entry.payload {
        Payload::Command(batch) if skipped.contains(&entry.index) => {
            run_without_replies(keys, &skipping::without_requests(batch));
        }
        Payload::Command(batch) => run_without_replies(keys, batch),
        Payload::Noop | Payload::Configuration(_) => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::redis::pack;
    use leasekv::disk::{self, Directory, DirectoryOwner};
    use leasekv::id::Id;
    use leasekv::stored::jobs::ATTACHMENT_KEY;
    use leasekv::stored::{codec, opening};

    /// A directory with these writes: the first index, the times of the entries, and the commit index. Each entry sets the key
    /// that is named after its time.
    fn stored(is_sole_voter: bool, writes: &[(u64, &[u64], u64)]) -> (tempfile::TempDir, Timeline) {
        stored_with(is_sole_voter, writes, &[])
    }

    /// Like [`stored`], and each entry ends with the packed writes `more`.
    fn stored_with(is_sole_voter: bool, writes: &[(u64, &[u64], u64)], more: &[u8]) -> (tempfile::TempDir, Timeline) {
        let data = tempfile::tempdir().expect("a directory");
        let alone = opening::directory_owner(Id(1), &[]).cluster;
        let owner =
            DirectoryOwner { cluster: alone, replica: Id(1), seed: Some(if is_sole_voter { alone as u64 } else { 0 }) };
        let files = disk::real::RealFiles::lock(data.path()).expect("it is not in use");
        let settings = disk::Settings { first_format: disk::header::LATEST_FORMAT, ..disk::Settings::default() };
        let (mut directory, _) = Directory::open_in(files, owner, settings, |_| Ok(())).expect("a disk");
        for (first, times, commit) in writes {
            let mut frame = disk::Batch::new();
            frame.truncate_after(first - 1);
            for (ms, index) in times.iter().zip(*first..) {
                let (mut requests, mut bytes) = (Vec::new(), Vec::new());
                Record::WallClock(*ms).pack(&mut requests);
                pack(&[b"set", ms.to_string().as_bytes(), b"v"], &mut requests);
                requests.extend(more);
                codec::write_payload(&Payload::Command(Batch { at_ms: index, requests: requests.into() }), &mut bytes);
                frame.append_entry(index, 1, &bytes);
            }
            frame.set_metadata(ATTACHMENT_KEY, &codec::write_index(Index(*commit)));
            directory.write([&frame]).expect("it is written");
        }
        let timeline = Timeline::open(data.path()).expect("a history");
        (data, timeline)
    }

    /// The last entry before a moment, and the one that is awaited; 0 for none.
    fn indexes(position: LogPosition) -> [u64; 2] {
        [position.last, position.awaited].map(|index| index.map_or(0, |it| it.0))
    }

    #[test]
    fn a_moment_has_only_committed_entries_and_none_of_its_very_time() {
        let (_data, timeline) = stored(false, &[(1, &[100, 200, 999], 1), (3, &[300, 400], 3)]);
        assert_eq!([2, 3, 4, 5].map(|it| indexes(find_index(&timeline, Index(it)))), [[2, 0], [3, 0], [0, 4], [0, 0]]);
        let positions = [100, 200, 201, 400, 401].map(|ms| indexes(find_time(&timeline, UnixTime(ms), true)));
        assert_eq!(positions, [[0, 0], [1, 0], [2, 0], [3, 0], [0, 4]]);
        assert_eq!((indexes(find_end(&timeline)), check_time(&timeline, UnixTime(500))), ([3, 4], Ok(())));
        let keys = |last, skipped: &[u64]| {
            let rebuilt =
                rebuild(&timeline, Index(last), &skipped.iter().copied().map(Index).collect(), &mut Vec::new());
            rebuilt.ok().map(|found| found.map(|(keys, _)| keys.len()))
        };
        assert_eq!(
            [keys(3, &[]), keys(3, &[3]), keys(4, &[]), keys(2, &[3])],
            [Some(Some(3)), Some(Some(2)), Some(None), None]
        );
    }

    #[test]
    fn writes_that_no_mark_separates_are_left_out_together_and_named() {
        let mut mistake = Vec::new();
        pack(&[b"del", b"victim"], &mut mistake);
        for (more, expected) in [(&[][..], None), (&mistake, Some("\n  db0 SET 100\n  db0 DEL victim"))] {
            let (_data, timeline) = stored_with(true, &[(1, &[100], 1)], more);
            let (mut keys, _) =
                rebuild(&timeline, Index::ZERO, &BTreeSet::new(), &mut Vec::new()).ok().flatten().expect("no keys");
            let mut notes = Vec::new();
            let mut run =
                |request| run_earlier_requests(&timeline, &mut keys, Position { index: Index(1), request }, &mut notes);
            assert_eq!(run(0), Ok(true));
            assert!(run(1).is_err_and(|error| error.contains("no such request")));
            assert_eq!((keys.len(), notes.first().and_then(|note| Some(note.rsplit_once(':')?.1))), (0, expected));
        }
    }

    #[test]
    fn a_single_server_covers_the_time_after_its_log_but_no_time_that_it_passes_twice() {
        let (_data, timeline) = stored(true, &[(1, &[100, 300, 200, 400], 0)]);
        let positions = [(500, true), (500, false), (u64::MAX, true)];
        assert_eq!(
            positions.map(|(ms, has_all_entries)| indexes(find_time(&timeline, UnixTime(ms), has_all_entries))[0]),
            [4, 0, 0]
        );
        assert_eq!(
            [200, 201, 300, 301].map(|ms| check_time(&timeline, UnixTime(ms)).is_ok()),
            [true, false, false, true]
        );
    }
}
