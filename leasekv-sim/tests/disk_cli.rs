//! Tests of the simulator's option `--disk DIRECTORY`, which describes the contents of a replica's directory.

use std::fs;
use std::path::Path;

use leasekv::disk::directory::Directory;
use leasekv::disk::header::DirectoryOwner;
use leasekv::disk::real::RealFiles;
use leasekv::disk::{Batch, Settings};
use leasekv::id::Id;

use crate::child;

/// Opens a replica's directory, and creates it if necessary.
fn open(path: &Path) -> Directory<RealFiles> {
    let owner = DirectoryOwner { seed: None, cluster: 0xABC, replica: Id(3) };
    let opened = Directory::open(path, owner, Settings::default(), |_| Ok(()));
    opened.expect("a new directory").0
}

/// Runs the simulator with `--disk` on a directory. Returns the exit status and everything that was printed.
fn show(path: &Path) -> (Option<i32>, String) {
    let output = child::command(env!("CARGO_BIN_EXE_leasekv-sim")).arg("--disk").arg(path).output().expect("it runs");
    let text = [output.stdout, output.stderr].concat();
    let text = String::from_utf8(text).expect("text");
    (output.status.code(), text)
}

#[test]
fn a_directory_is_shown_also_while_it_is_used_and_when_it_is_damaged() {
    let temp_dir = tempfile::tempdir().expect("a directory");
    let mut directory = open(temp_dir.path());
    for index in 1..=100 {
        let mut batch = Batch::new();
        batch.append_entry(index, 1, b"entry");
        directory.write([&batch]).expect("written");
    }
    let (status, text) = show(temp_dir.path());
    assert_eq!(status, Some(0), "{text}");
    assert!(text.contains("log: entries 1 to 100"), "{text}");
    drop(directory);
    fs::remove_file(temp_dir.path().join("header")).expect("it is there");
    let (status, text) = show(temp_dir.path());
    assert_eq!(status, Some(1), "{text}");
    assert!(text.contains("damage: "), "{text}");
    let (status, text) = show(&temp_dir.path().join("nowhere"));
    assert_eq!(status, Some(2), "{text}");
}

#[test]
fn the_files_of_a_server_in_the_manual_are_not_unknown() {
    let temp_dir = tempfile::tempdir().expect("a directory");
    let _directory = open(temp_dir.path());
    for name in ["history", "history-1800000000", "original-40", "history-notes"] {
        fs::create_dir(temp_dir.path().join(name)).expect("a directory");
    }
    let (status, text) = show(temp_dir.path());
    let unknown: Vec<&str> = text.lines().filter(|line| line.starts_with("unknown")).collect();
    assert_eq!((status, unknown), (Some(0), vec!["unknown file: history-notes"]), "{text}");
}
