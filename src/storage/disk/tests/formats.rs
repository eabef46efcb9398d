//! Tests of format upgrades. Data that older releases cannot read may be written only after the directory's format
//! version has been raised.

use super::model::{self, Change, State, batch};
use crate::disk::directory::Directory;
use crate::disk::header::{self, DirectoryOwner, LATEST_FORMAT};
use crate::disk::inspect::inspect_in;
use crate::disk::settings::Settings;
use crate::disk::simulated::{Faults, SimulatedDisk};
use crate::disk::writer::{Job, Writer};

fn open(disk: &SimulatedDisk) -> (Directory<SimulatedDisk>, State) {
    let opened = model::open(disk, Settings::default());
    let (directory, state, _) = opened.unwrap_or_else(|error| panic!("{error}"));
    (directory, state)
}

pub(super) fn format(disk: &SimulatedDisk) -> Option<u32> {
    let contents = inspect_in(disk.clone()).expect("it can be listed");
    assert!(contents.damage.is_empty(), "{contents}");
    contents.format
}

#[test]
fn wherever_power_is_lost_no_new_entry_is_in_a_directory_of_the_old_format() {
    let mut formats = [0; 2];
    for seed in 0..200 {
        let disk = SimulatedDisk::new(seed);
        let (directory, _) = open(&disk);
        assert_eq!(format(&disk), Some(2));
        disk.set_faults(Faults { stop_at: Some(1 + seed % 14), ..Faults::default() });
        let writer = Writer::start(directory, || {});
        let entry = |index| Job::Write(batch(&[Change::Entry(index, 1, b"entry".to_vec())]));
        writer.submit(1, vec![entry(1)]);
        writer.submit(2, vec![Job::RaiseFormat(LATEST_FORMAT), entry(2)]);
        drop(writer);
        disk.lose_power();
        let (_, found) = open(&disk);
        let format = format(&disk).expect("a header");
        assert!(found.last_index() < 2 || format == LATEST_FORMAT);
        formats[usize::from(format == LATEST_FORMAT)] += 1;
    }
    assert!(formats.iter().all(|&count| count > 20), "{formats:?}");
}

#[test]
fn a_format_is_never_lowered() {
    let disk = SimulatedDisk::new(0);
    let (mut directory, _) = open(&disk);
    for asked in [LATEST_FORMAT, 2, LATEST_FORMAT] {
        directory.raise_format(asked).expect("the disk works");
        assert_eq!(format(&disk), Some(LATEST_FORMAT));
    }
    let (mut directory, _) = open(&disk);
    let calls = disk.calls();
    directory.raise_format(2).expect("the disk works");
    directory.raise_format(LATEST_FORMAT).expect("the disk works");
    assert_eq!(disk.calls(), calls, "nothing is written again");
}

#[test]
fn the_header_has_the_seed_from_format_4_on() {
    let disk = SimulatedDisk::new(0);
    let owner = DirectoryOwner { seed: Some(7), ..model::OWNER };
    let (mut directory, _) =
        Directory::open_in(disk.clone(), owner, Settings::default(), |_| Ok(())).expect("a new directory");
    for (format, seed) in [(2, None), (3, None), (4, Some(7))] {
        directory.raise_format(format).expect("the disk works");
        assert_eq!(header::read_owner(disk.clone()).expect("a header"), DirectoryOwner { seed, ..owner });
    }
}
