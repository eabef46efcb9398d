//! Changes each byte of a small directory once, and expects that the damage is noticed.

use std::ops::Range;

use super::model::{self, Change, State, batch};
use crate::disk::directory::{Directory, ValidLog};
use crate::disk::errors::{Damage, OpenError};
use crate::disk::files::Files;
use crate::disk::inspect::inspect_in;
use crate::disk::item::HardState;
use crate::disk::recovered::SnapshotMeta;
use crate::disk::settings::Settings;
use crate::disk::simulated::{Faults, SimulatedDisk};

fn settings() -> Settings {
    Settings { segment_bytes: 400, ..Settings::default() }
}

/// Creates a directory with a snapshot and three segments. Some entries are small, some are large, and one consists of
/// zeros.
fn small_directory(disk: &SimulatedDisk) -> (Directory<SimulatedDisk>, State) {
    let opened = model::open(disk, settings());
    let (mut directory, ..) = opened.expect("a new directory");
    let mut state = State::default();
    for (index, length) in (1..).zip([30, 0, 1_400, 3, 300, 40, 20, 1_600, 10]) {
        let byte = if index == 8 { 0 } else { index as u8 };
        let changes = [
            Change::HardState(HardState { term: index, vote: None, incarnation: 5 }),
            Change::Entry(index, index, vec![byte; length]),
        ];
        changes.iter().for_each(|change| state.apply(change));
        directory.write([&batch(&changes)]).expect("written");
        if index == 4 {
            // The first segment contains only entries that this snapshot covers, so it is removed.
            let meta = SnapshotMeta { index: 3, term: 3, extra: vec![0; 9] };
            let valid = ValidLog::EntriesAfter;
            state.snapshot(meta.clone(), b"all that".to_vec(), valid);
            directory.begin_snapshot(&meta).expect("written");
            directory.add_piece(b"all that").expect("written");
            directory.finish_snapshot(valid).expect("written");
        }
    }
    (directory, state)
}

fn reopen(disk: &SimulatedDisk) -> Result<State, OpenError> {
    let opened = model::open(disk, settings());
    opened.map(|(_, state, _)| state)
}

/// Returns each file's name and length. The length excludes the preallocated zeros at the end of a log segment.
fn written(disk: &SimulatedDisk) -> Vec<(String, usize)> {
    let written = |(name, _): (String, usize)| {
        let bytes = disk.read(&name).expect("it is there");
        let last = bytes.iter().rposition(|&byte| byte != 0);
        (name, last.map_or(0, |last| last + 1))
    };
    disk.lengths().into_iter().map(written).collect()
}

/// Corrupts one byte at a time in the given file ranges, and reopens the directory. Opening must either fail or recover
/// exactly `state`. Returns the counts `(failed, recovered)`.
fn change_each(disk: &SimulatedDisk, state: &State, files: impl Iterator<Item = (String, Range<usize>)>) -> (u64, u64) {
    let (mut refused, mut cut) = (0, 0);
    for (name, bytes) in files {
        for byte in bytes {
            let bad = disk.copy(0);
            bad.flip(&name, byte, 0x20);
            match reopen(&bad) {
                Ok(found) => {
                    assert_eq!(found, *state, "{name}, byte {byte}");
                    cut += 1;
                }
                Err(OpenError::Damaged(_) | OpenError::Foreign { .. }) => refused += 1,
                Err(other) => panic!("{name}, byte {byte}: {other}"),
            }
        }
    }
    (refused, cut)
}

#[test]
fn every_changed_byte_is_refused_with_its_file_and_place() {
    let disk = SimulatedDisk::new(1);
    let (directory, state) = small_directory(&disk);
    drop(directory);
    assert_eq!(reopen(&disk).expect("sound"), state);
    let mut changed = 0;
    for (name, length) in written(&disk) {
        for byte in 0..length {
            for bits in [1, 2, 0x10, 0x80, 0xFF] {
                let bad = disk.copy(0);
                bad.flip(&name, byte, bits);
                match reopen(&bad).expect_err("it is refused") {
                    OpenError::Damaged(Damage { path, offset, .. }) => {
                        assert_eq!(path, format!("disk/{name}"), "byte {byte}");
                        assert!(offset <= byte as u64, "{name}, {byte}: {offset}");
                    }
                    OpenError::Foreign { what, .. } => {
                        assert_eq!((what, &*name), ("format", "header"))
                    }
                    other => panic!("{name}, byte {byte}: {other}"),
                }
                assert!(!inspect_in(bad).expect("listed").damage.is_empty());
                changed += 1;
            }
        }
    }
    assert!(changed > 10_000, "{changed}");
}

#[test]
fn a_changed_byte_beside_a_torn_tail_loses_nothing_durable() {
    let disk = SimulatedDisk::new(2);
    let (mut directory, state) = small_directory(&disk);
    // Produce a torn write at the end of the log. Writing a batch takes two calls of the simulated disk: the first
    // extends the file, and the second writes the data. Stop the machine during the second.
    disk.set_faults(Faults { stop_at: Some(2), ..Faults::default() });
    let torn = [Change::Entry(10, 1, vec![3; 900])];
    directory.write([&batch(&torn)]).expect_err("the machine stops");
    disk.kill();
    let (opened, _, torn) = model::open(&disk.copy(0), settings()).expect("it is only torn");
    drop(opened);
    let tail = torn.expect("a torn tail");
    assert!(tail.bytes > 10, "{tail}");
    let all = disk.lengths().into_iter();
    let all = all.map(|(name, length)| (name, 0..length));
    let (refused, cut) = change_each(&disk, &state, all);
    assert!(refused > 1_000 && cut > 10, "{refused} refused, {cut} cut");
}

#[test]
fn a_changed_byte_behind_the_log_loses_nothing() {
    let disk = SimulatedDisk::new(6);
    let opened = model::open(&disk, Settings::with_segment_bytes(20_000));
    let (mut directory, mut state) = (opened.expect("a new directory").0, State::default());
    let entry = Change::Entry(1, 1, vec![7; 100]);
    state.apply(&entry);
    directory.write([&batch(&[entry])]).expect("written");
    let room = disk.lengths().into_iter().zip(written(&disk));
    let room = room.map(|((name, length), (_, written))| (name, written..length));
    let (refused, cut) = change_each(&disk, &state, room);
    assert!(refused < 30 && cut > 900, "{refused} refused, {cut} cut");
}

#[test]
fn what_is_cut_and_what_is_blank_are_told_as_they_are() {
    let disk = SimulatedDisk::new(7);
    let open = || model::open(&disk, Settings::with_segment_bytes(20_000));
    let (mut directory, ..) = open().expect("a new directory");
    let entry = batch(&[Change::Entry(1, 1, vec![7; 100])]);
    directory.write([&entry]).expect("written");
    let (name, end) = written(&disk).pop().expect("a segment");
    disk.flip(&name, end + 9, 1);
    let torn = open().expect("only torn").2.expect("it was cut");
    assert_eq!(torn.bytes, 10, "{torn}");
    for (name, _) in written(&disk) {
        let mut bad = disk.copy(0);
        let mut file = bad.open(&name).expect("it is there");
        let start = if name == "header" { 28 } else { 0 };
        bad.write(&mut file, start, &[0; 200]).expect("written");
        let message = reopen(&bad).expect_err("it is damaged").to_string();
        assert!(message.contains("only zeros"), "{message}");
    }
}

#[test]
fn a_missing_file_is_damage() {
    let disk = SimulatedDisk::new(3);
    drop(small_directory(&disk));
    let names: Vec<String> = disk.lengths().into_iter().map(|(name, _)| name).collect();
    let last = names.iter().rfind(|name| name.starts_with("log-"));
    let last = last.expect("a segment").clone();
    for name in names {
        let mut bad = disk.copy(0);
        bad.remove(&name).expect("it is there");
        let result = reopen(&bad);
        // Recovery detects any missing file except the newest log segment, because no other file refers to that one.
        assert_eq!(result.is_ok(), name == last, "{name}: {result:?}");
    }
}

#[test]
fn a_segment_that_is_shorter_than_it_was_is_damage() {
    let disk = SimulatedDisk::new(4);
    drop(small_directory(&disk));
    let lengths = written(&disk);
    let (name, length) = lengths.iter().find(|(name, _)| name.starts_with("log-")).expect("one");
    for kept in 0..*length {
        let mut bad = disk.copy(0);
        let mut file = bad.open(name).expect("it is there");
        bad.set_length(&mut file, kept as u64).expect("cut");
        let result = reopen(&bad);
        assert!(matches!(result, Err(OpenError::Damaged(_))), "{kept}: {result:?}");
    }
}

#[test]
fn zeros_behind_the_end_are_room() {
    let disk = SimulatedDisk::new(5);
    let (directory, state) = small_directory(&disk);
    drop(directory);
    let lengths = written(&disk);
    let (name, length) = lengths.iter().rfind(|(name, _)| name.starts_with("log-")).expect("one");
    for zeros in [1, 25, 26, 27, 511, 512, 5_000] {
        let mut torn = disk.copy(0);
        let mut file = torn.open(name).expect("it is there");
        torn.write(&mut file, *length as u64, &vec![0; zeros]).expect("written");
        assert_eq!(reopen(&torn).expect("it is sound"), state, "{zeros} zeros");
    }
    // In contrast, nonzero garbage after the last frame must be reported as damage. It cannot be a torn write, which
    // would have left zeros where the data is missing.
    let mut bad = disk.copy(0);
    let mut file = bad.open(name).expect("it is there");
    bad.write(&mut file, *length as u64, &[9; 600]).expect("written");
    assert!(matches!(reopen(&bad), Err(OpenError::Damaged(_))));
}
