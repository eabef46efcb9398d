//! Tests of a replica's data directory on a real disk:
//! - No other replica can open the directory.
//! - Only one process at a time can use it.
//! - Synced data survives when the process is killed.
#![cfg(feature = "disk")]

use std::fs;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::mpsc;
use std::time::{Duration, Instant};

use leasekv::disk::directory::{Directory, RecoveredMetadata, ValidLog};
use leasekv::disk::header::DirectoryOwner;
use leasekv::disk::inspect::inspect;
use leasekv::disk::real::RealFiles;
use leasekv::disk::recovered::RecoveredItem;
use leasekv::disk::{Batch, HardState, Job, OpenError, Settings, SnapshotMeta, Writer};
use leasekv::id::Id;

use crate::child;

const OWNER: DirectoryOwner = DirectoryOwner { seed: None, cluster: 0xABC, replica: Id(3) };
/// The environment variable that tells a test's child process which data directory to use.
const DIRECTORY_VARIABLE: &str = "LEASEKV_TEST_DIRECTORY";

#[derive(Debug, Default)]
struct Contents {
    recovered: RecoveredMetadata,
    snapshot: Option<SnapshotMeta>,
    /// The length of the snapshot, in bytes.
    bytes: usize,
    /// The entries of the log, each with its index, term and text.
    entries: Vec<(u64, u64, String)>,
}

impl Contents {
    fn add(&mut self, found: RecoveredItem<'_>) {
        match found {
            RecoveredItem::Snapshot(about) => self.snapshot = Some(about.clone()),
            RecoveredItem::Piece(piece) => self.bytes += piece.len(),
            RecoveredItem::Entry(entry) => {
                let text = String::from_utf8_lossy(entry.bytes);
                self.entries.push((entry.index, entry.term, text.into_owned()));
            }
            RecoveredItem::TruncateAfter(last) => self.entries.retain(|(index, ..)| *index <= last),
            RecoveredItem::Metadata(..) => {}
        }
    }
}

/// Opens a directory, and retries for up to three seconds if it is locked. A lock can linger when another test starts a
/// process, because the child holds all our open files between fork and exec.
fn open(path: &Path) -> Result<(Directory<RealFiles>, Contents), OpenError> {
    let end = Instant::now() + Duration::from_secs(3);
    loop {
        let mut contents = Contents::default();
        let take = |found: RecoveredItem<'_>| {
            contents.add(found);
            Ok(())
        };
        match Directory::open(path, OWNER, Settings::with_segment_bytes(4_096), take) {
            Err(OpenError::InUse { .. }) if Instant::now() < end => {
                std::thread::sleep(Duration::from_millis(20));
            }
            Ok((directory, recovered)) => {
                contents.recovered = recovered;
                return Ok((directory, contents));
            }
            Err(error) => return Err(error),
        }
    }
}

fn entry(index: u64) -> Batch {
    let mut batch = Batch::new();
    batch.append_entry(index, 1 + index / 10, format!("entry {index}").as_bytes());
    batch
}

/// Creates a directory with a hard state, a snapshot through index 40, and entries through index 100.
fn fill(path: &Path) {
    let (mut directory, _) = open(path).expect("a new directory");
    let mut batch = Batch::new();
    batch.set_hard_state(HardState { term: 11, vote: Some(4), incarnation: 0xC0FFEE });
    directory.write([&batch]).expect("written");
    for index in 1..=100 {
        directory.write([&entry(index)]).expect("written");
    }
    let about = SnapshotMeta { index: 40, term: 5, extra: b"3 s".to_vec() };
    directory.begin_snapshot(&about).expect("written");
    directory.add_piece(&[1; 3_000]).expect("written");
    directory.finish_snapshot(ValidLog::EntriesAfter).expect("written");
}

fn one_line_message(error: &OpenError) -> String {
    let line = error.to_string();
    assert!(!line.contains('\n'), "{line}");
    line
}

#[test]
fn everything_is_back_when_it_is_opened_again() {
    let temp_dir = tempfile::tempdir().expect("a directory");
    // The parent directory `data` does not exist yet, so opening must create it too.
    let path = temp_dir.path().join("data/0003");
    fill(&path);
    let (_directory, contents) = open(&path).expect("it is sound");
    let state = contents.recovered.hard_state.expect("a hard state");
    assert_eq!((state.term, state.vote, state.incarnation), (11, Some(4), 0xC0FFEE));
    let snapshot = contents.snapshot.expect("a snapshot");
    assert_eq!((snapshot.index, snapshot.term), (40, 5));
    assert_eq!((snapshot.extra, contents.bytes), (b"3 s".to_vec(), 3_000));
    let entries = (41..=100).map(|index| (index, 1 + index / 10, format!("entry {index}")));
    assert!(entries.eq(contents.entries));
    assert!(contents.recovered.torn.is_none());
}

#[test]
fn another_replicas_or_clusters_directory_is_refused() {
    let temp_dir = tempfile::tempdir().expect("a directory");
    fill(temp_dir.path());
    let refused = |owner| {
        let opened = Directory::open(temp_dir.path(), owner, Settings::default(), |_| Ok(()));
        one_line_message(&opened.expect_err("it is refused"))
    };
    let said = refused(DirectoryOwner { replica: Id(4), ..OWNER });
    assert!(said.contains("replica 0003, but replica 0004"), "{said}");
    let said = refused(DirectoryOwner { cluster: 0xABD, ..OWNER });
    assert!(said.contains("ABC, but cluster 0"), "{said}");
    let header = temp_dir.path().join("header");
    assert!(said.starts_with(&header.display().to_string()), "{said}");
}

#[test]
fn a_later_format_is_refused() {
    let temp_dir = tempfile::tempdir().expect("a directory");
    fill(temp_dir.path());
    let header = temp_dir.path().join("header");
    let text = fs::read(&header).expect("a header");
    let text = String::from_utf8_lossy(&text).replace("format 2", "format 12");
    fs::write(&header, text).expect("written");
    let said = one_line_message(&open(temp_dir.path()).expect_err("it is refused"));
    assert!(said.contains("format 12, but format 11"), "{said}");
}

#[test]
fn a_directory_is_used_once_at_a_time() {
    let temp_dir = tempfile::tempdir().expect("a directory");
    let first = open(temp_dir.path()).expect("a new directory");
    let said = one_line_message(&open(temp_dir.path()).expect_err("it is in use"));
    assert!(said.contains("another process uses it") || said.contains("another process uses this"));
    drop(first);
    open(temp_dir.path()).expect("it is free again");
}

/// A command that runs one test of this program in another process.
fn other_process(test: &str, directory: &Path) -> Command {
    let mut command = child::command(std::env::current_exe().expect("this program"));
    command.args(["--ignored", "--exact", &format!("disk::{test}"), "--nocapture"]).env(DIRECTORY_VARIABLE, directory);
    command
}

/// In a child process started by [`other_process`], returns the data directory to use. Otherwise returns `None`.
fn child_directory() -> Option<std::path::PathBuf> {
    std::env::var_os(DIRECTORY_VARIABLE).map(Into::into)
}

#[test]
#[ignore = "run by another test, as another process"]
fn finds_it_in_use() {
    if let Some(path) = child_directory() {
        let opened = open(&path);
        assert!(matches!(opened, Err(OpenError::InUse { .. })), "{opened:?}");
    }
}

#[test]
fn another_process_is_kept_out() {
    let temp_dir = tempfile::tempdir().expect("a directory");
    let here = open(temp_dir.path()).expect("a new directory");
    let finds_it = || {
        let output = other_process("finds_it_in_use", temp_dir.path()).output();
        output.expect("it runs").status.success()
    };
    assert!(finds_it());
    drop(here);
    assert!(!finds_it(), "it is free, which the other process finds wrong");
}

/// Writes entries without end. Prints the index of the last durable entry whenever the writer reports progress.
#[test]
#[ignore = "run by another test, as another process"]
fn writes_until_it_is_killed() {
    let Some(path) = child_directory() else {
        return;
    };
    let (directory, contents) = open(&path).expect("it can be opened");
    let mut last = contents.entries.last().map_or(0, |(index, ..)| *index);
    let (woken, wakes) = mpsc::channel();
    let writer = Writer::start(directory, move || {
        let _ = woken.send(());
    });
    let mut reported = last;
    loop {
        while last < reported + 50 {
            last += 1;
            writer.submit(last, vec![Job::Write(entry(last))]);
        }
        wakes.recv().expect("the writer lives");
        reported = writer.progress().durable.max(reported);
        println!("durable {reported}");
    }
}

#[test]
fn what_was_durable_survives_kills() {
    let temp_dir = tempfile::tempdir().expect("a directory");
    let mut durable = 0;
    for round in 0..12 {
        let mut child = other_process("writes_until_it_is_killed", temp_dir.path())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .expect("it runs");
        let lines = BufReader::new(child.stdout.take().expect("a pipe")).lines();
        let reported = lines.filter_map(|line| {
            let line = line.ok()?;
            line.strip_prefix("durable ")?.parse::<u64>().ok()
        });
        for index in reported.take(1 + 7 * round) {
            durable = durable.max(index);
        }
        child.kill().expect("it lives");
        child.wait().expect("it is gone");
        let (_directory, contents) = open(temp_dir.path()).expect("it can be opened");
        let mut next = 1;
        for (index, _, text) in contents.entries {
            assert_eq!((index, text), (next, format!("entry {next}")));
            next += 1;
        }
        assert!(next > durable, "{durable} was durable, {next} is missing");
    }
    assert!(durable > 100, "only {durable} entries");
}

#[test]
fn a_torn_tail_is_cut_and_told() {
    let temp_dir = tempfile::tempdir().expect("a directory");
    fill(temp_dir.path());
    let last = last_segment(temp_dir.path());
    let file = fs::OpenOptions::new().write(true).open(&last).expect("it");
    file.set_len(used_length(&last) - 5).expect("cut");
    let (directory, contents) = open(temp_dir.path()).expect("only torn");
    let told = contents.recovered.torn.expect("a torn tail").to_string();
    assert!(told.starts_with(&last.display().to_string()), "{told}");
    let indices = contents.entries.iter().map(|(index, ..)| *index);
    assert!(indices.eq(41..=99));
    drop(directory);
    let (_directory, contents) = open(temp_dir.path()).expect("it is sound");
    assert!(contents.recovered.torn.is_none());
}

#[test]
fn damage_is_refused_with_file_and_offset_and_seen_by_an_inspection() {
    let temp_dir = tempfile::tempdir().expect("a directory");
    fill(temp_dir.path());
    let sound = inspect(temp_dir.path()).expect("it can be listed").to_string();
    for line in [
        "replica 0003 of cluster 00000000000000000000000000000ABC, format 2",
        "hard state: term 11, voted for 0004, incarnation 00C0FFEE",
        "log: entries 41 to 100 of terms 5 to 11, ",
        "  snapshot-000000000040: through entry 40 of term 5, 3000 bytes and 3 bytes of extra data",
        "damage: none",
    ] {
        assert!(sound.contains(line), "{line} is not in\n{sound}");
    }
    let last = last_segment(temp_dir.path());
    let mut bytes = fs::read(&last).expect("a segment");
    let at = used_length(&last) as usize - 10;
    bytes[at] ^= 4;
    fs::write(&last, &bytes).expect("written");
    let said = one_line_message(&open(temp_dir.path()).expect_err("it is damaged"));
    let expected = format!("{}, byte ", last.display());
    assert!(said.starts_with(&expected), "{said}");
    assert!(said.contains("checksum mismatch"), "{said}");
    let seen = inspect(temp_dir.path()).expect("it can be listed");
    assert_eq!(seen.damage, [said]);
    assert_eq!(seen.owner, Some(OWNER));
}

fn last_segment(path: &Path) -> std::path::PathBuf {
    let entries = fs::read_dir(path).expect("a directory");
    let paths = entries.map(|entry| entry.expect("an entry").path());
    let segments = paths.filter(|path| path.to_string_lossy().contains("/log-"));
    segments.max().expect("a segment")
}

/// The length of a log segment's file in bytes, without the preallocated zeros at its end.
fn used_length(segment: &Path) -> u64 {
    let bytes = fs::read(segment).expect("a segment");
    let last = bytes.iter().rposition(|&byte| byte != 0);
    last.expect("something was written") as u64 + 1
}

#[test]
fn a_writer_that_is_dropped_lets_the_directory_go() {
    let temp_dir = tempfile::tempdir().expect("a directory");
    let (directory, _) = open(temp_dir.path()).expect("a new directory");
    let (woken, wakes) = mpsc::channel();
    let writer = Writer::start(directory, move || {
        let _ = woken.send(());
    });
    writer.submit(1, vec![Job::Write(entry(1))]);
    let minute = Duration::from_secs(60);
    wakes.recv_timeout(minute).expect("it wakes us");
    drop(writer);
    let (_directory, recovered) = open(temp_dir.path()).expect("it is free");
    assert_eq!(recovered.entries.len(), 1);
}
