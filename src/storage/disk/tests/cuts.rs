//! Tests recovery from a power loss at every disk operation. Each case runs several times, because a random part of the
//! unsynced data survives.

use super::model::{self, Change, State, batch};
use crate::disk::directory::{Directory, ValidLog};
use crate::disk::files::Files;
use crate::disk::item::HardState;
use crate::disk::recovered::SnapshotMeta;
use crate::disk::settings::Settings;
use crate::disk::simulated::{Faults, SimulatedDisk};

/// The number of trials for each point at which the power is cut. Chance decides which unsynced data survives, so the
/// outcomes differ.
const TRIALS: u64 = 40;

fn settings() -> Settings {
    Settings { segment_bytes: 300, ..Settings::default() }
}

fn open(disk: &SimulatedDisk) -> (Directory<SimulatedDisk>, State) {
    let opened = model::open(disk, settings());
    let (directory, state, _) = opened.unwrap_or_else(|error| panic!("{error}"));
    (directory, state)
}

/// Creates a directory with entries 1 to 30 in several segments, and a snapshot through entry 5.
fn scenario(disk: &SimulatedDisk) -> (Directory<SimulatedDisk>, State) {
    let (mut directory, mut state) = open(disk);
    for index in 1..=30 {
        let mut changes = vec![Change::Entry(index, 1, vec![index as u8; 40])];
        if index % 7 == 0 {
            changes.push(Change::HardState(HardState { term: index, vote: Some(1), incarnation: 9 }));
        }
        changes.iter().for_each(|change| state.apply(change));
        directory.write([&batch(&changes)]).expect("written");
    }
    store_snapshot(&mut directory, &mut state, 5, ValidLog::EntriesAfter).expect("written");
    (directory, state)
}

fn store_snapshot(
    directory: &mut Directory<SimulatedDisk>,
    state: &mut State,
    index: u64,
    valid: ValidLog,
) -> Result<(), crate::disk::Failure> {
    let meta = SnapshotMeta { index, term: 1, extra: vec![1, 2] };
    let bytes = vec![7; 2_000];
    state.snapshot(meta.clone(), bytes.clone(), valid);
    directory.begin_snapshot(&meta)?;
    bytes.chunks(700).try_for_each(|piece| directory.add_piece(piece))?;
    directory.finish_snapshot(valid)
}

/// Tests a power loss at each disk operation needed to store a snapshot, with a fresh disk every time. Recovery must
/// find either the old state or the new one.
fn lose_power_everywhere(index: u64, valid: ValidLog) {
    let (mut before_found, mut after_found) = (0, 0);
    for stop_at in 1.. {
        let mut was_stopped = false;
        for trial in 0..TRIALS {
            let disk = SimulatedDisk::new(trial);
            let (mut directory, before) = scenario(&disk);
            let mut after = before.clone();
            disk.set_faults(Faults { stop_at: Some(stop_at), ..Faults::default() });
            let result = store_snapshot(&mut directory, &mut after, index, valid);
            was_stopped = disk.is_stopped();
            disk.lose_power();
            let (mut directory, found) = open(&disk);
            assert!(
                (result.is_err() && found == before) || found == after,
                "stopped at call {stop_at}, way {trial}: {found:?}"
            );
            before_found += u64::from(found == before);
            after_found += u64::from(found == after);
            // It must be possible to write to the recovered directory.
            let mut state = found;
            let next = Change::Entry(state.last_index() + 1, 2, vec![8; 50]);
            state.apply(&next);
            directory.write([&batch(&[next])]).expect("written");
            disk.lose_power();
            assert_eq!(open(&disk).1, state, "after call {stop_at}, way {trial}");
        }
        if !was_stopped {
            // Sanity check: writing the snapshot and removing old segments should take at least ten disk operations.
            assert!(stop_at > 10, "only {stop_at} calls");
            break;
        }
    }
    assert!(before_found > TRIALS && after_found > TRIALS);
}

#[test]
fn power_may_be_lost_at_every_point_of_a_snapshot() {
    lose_power_everywhere(20, ValidLog::EntriesAfter);
}

#[test]
fn power_may_be_lost_at_every_point_of_a_snapshot_of_more_than_the_log() {
    lose_power_everywhere(35, ValidLog::EntriesAfter);
}

#[test]
fn power_may_be_lost_at_every_point_of_a_snapshot_that_replaces_the_log() {
    lose_power_everywhere(20, ValidLog::Nothing);
    lose_power_everywhere(50, ValidLog::Nothing);
}

#[test]
fn what_a_snapshot_makes_needless_is_removed() {
    let disk = SimulatedDisk::new(0);
    let (mut directory, mut state) = scenario(&disk);
    let segments = |disk: &SimulatedDisk| {
        let lengths = disk.lengths();
        lengths.iter().filter(|(name, _)| name.starts_with("log-")).count()
    };
    let many = segments(&disk);
    store_snapshot(&mut directory, &mut state, 29, ValidLog::EntriesAfter).expect("written");
    assert!(many > 4 && segments(&disk) <= 2, "{many} before, {:?}", disk.lengths());
    let snapshots = disk.lengths();
    let snapshots = snapshots.iter().filter(|(name, _)| name.starts_with("snapshot-"));
    assert_eq!(snapshots.count(), 1);
    drop(directory);
    assert_eq!(open(&disk).1, state);
}

#[test]
fn a_file_that_was_made_and_removed_may_be_there_after_a_loss_of_power() {
    let is_there = |seed| {
        let mut disk = SimulatedDisk::new(seed);
        disk.create("file").expect("made");
        disk.remove("file").expect("removed");
        disk.lose_power();
        disk.read("file").is_ok()
    };
    assert!((0..100).any(is_there) && !(0..100).all(is_there));
}

#[test]
fn a_sector_reaches_the_disk_wholly_or_not_at_all() {
    for seed in 0..20 {
        let mut disk = SimulatedDisk::new(seed);
        let mut file = disk.create("file").expect("made");
        disk.write(&mut file, 0, &[1; 100]).expect("written");
        disk.sync(&mut file).expect("synced");
        disk.sync_directory().expect("synced");
        disk.set_length(&mut file, 1_000).expect("longer");
        disk.write(&mut file, 50, &[2; 100]).expect("written");
        disk.set_faults(Faults { fail_at: Some(1), ..Faults::default() });
        disk.sync(&mut file).expect_err("it fails");
        disk.sync(&mut file).expect("it does nothing");
        disk.lose_power();
        let found = disk.read("file").expect("it is there");
        assert_eq!(found[50..150], [[1; 50], [0; 50]].concat(), "seed {seed}");
    }
}
