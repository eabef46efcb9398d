//! Tests of the writer thread, on a simulated disk.

use std::sync::mpsc;
use std::time::Duration;

use super::model::{self, Change, State, batch};
use crate::disk::batch::Batch;
use crate::disk::directory::Directory;
use crate::disk::recovered::SnapshotMeta;
use crate::disk::settings::Settings;
use crate::disk::simulated::{Faults, SimulatedDisk};
use crate::disk::writer::{Job, MAX_WAITING_BYTES, Writer};

/// A timeout that is reached only if the expected event never happens.
pub(super) const TIMEOUT: Duration = Duration::from_secs(60);

pub(super) fn open(disk: &SimulatedDisk) -> (Directory<SimulatedDisk>, State) {
    let settings = Settings::with_segment_bytes(16_000);
    let opened = model::open(disk, settings);
    let (directory, state, _) = opened.unwrap_or_else(|error| panic!("{error}"));
    (directory, state)
}

/// Starts a writer. The returned channel receives a message each time the writer's progress changes.
fn start(directory: Directory<SimulatedDisk>) -> (Writer, mpsc::Receiver<()>) {
    let (woken, wakes) = mpsc::channel();
    let writer = Writer::start(directory, move || {
        // Sending fails if the test is over and has dropped the receiver.
        let _ = woken.send(());
    });
    (writer, wakes)
}

fn entry(index: u64) -> Batch {
    batch(&[Change::Entry(index, 1, vec![index as u8; 20])])
}

fn write(index: u64) -> Vec<Job> {
    vec![Job::Write(entry(index))]
}

#[test]
fn all_batches_become_durable_in_their_order() {
    let disk = SimulatedDisk::new(0);
    let (writer, wakes) = start(open(&disk).0);
    for index in 1..=100 {
        writer.submit(index, write(index));
    }
    while writer.progress().durable < 100 {
        wakes.recv_timeout(TIMEOUT).expect("it wakes us");
    }
    let progress = writer.close();
    assert_eq!(progress.failure, None);
    assert!(progress.syncs <= 100);
    disk.lose_power();
    let found = open(&disk).1;
    assert!(found.log.keys().copied().eq(1..=100));
}

#[test]
fn what_was_handed_over_is_written_before_the_end() {
    let disk = SimulatedDisk::new(0);
    let (writer, _wakes) = start(open(&disk).0);
    for index in 1..=10 {
        writer.submit(index, write(index));
    }
    assert_eq!(writer.close().durable, 10);
    disk.lose_power();
    assert_eq!(open(&disk).1.log.len(), 10);
}

#[test]
fn a_snapshot_is_written_beside_batches() {
    let disk = SimulatedDisk::new(0);
    let (writer, wakes) = start(open(&disk).0);
    let meta = SnapshotMeta { index: 5, term: 1, extra: vec![4] };
    for index in 1..=10 {
        writer.submit(index, write(index));
        if index == 5 {
            let pieces: Vec<_> = (1..=10).map(|number| vec![number; 100]).collect();
            writer.compact(meta.clone(), Box::new(pieces.into_iter()));
        }
    }
    while writer.progress().snapshot != Some(5) || writer.progress().durable < 10 {
        wakes.recv_timeout(TIMEOUT).expect("it wakes us");
    }
    drop(writer);
    disk.lose_power();
    let found = open(&disk).1;
    let (its, bytes) = found.snapshot.expect("a snapshot");
    assert_eq!((its, bytes.len()), (meta, 1_000));
    assert!(found.log.keys().copied().eq(6..=10));
}

#[test]
fn a_snapshot_that_replaces_the_log_does_so_in_the_order_of_batches() {
    let disk = SimulatedDisk::new(0);
    let (writer, _wakes) = start(open(&disk).0);
    for index in 1..=30 {
        writer.submit(index, write(index));
    }
    let meta = SnapshotMeta { index: 20, term: 9, extra: Vec::new() };
    let mut jobs = vec![Job::InstallSnapshot(meta, Box::new(std::iter::once(vec![1; 10])))];
    jobs.extend((21..=25).flat_map(write));
    writer.submit(31, jobs);
    assert_eq!(writer.close().failure, None);
    disk.lose_power();
    let found = open(&disk).1;
    assert_eq!(found.snapshot_index(), 20);
    assert!(found.log.keys().copied().eq(21..=25));
}

#[test]
fn a_failure_is_final_and_told_in_a_line() {
    let disk = SimulatedDisk::new(0);
    let (directory, _) = open(&disk);
    // Fail the second batch's sync. The disk operations are: 1 extend the file, 2 write, 3 sync, 4 write, 5 sync.
    disk.set_faults(Faults { fail_at: Some(5), ..Faults::default() });
    let (mut writer, wakes) = start(directory);
    writer.submit(1, write(1));
    while writer.progress().durable < 1 {
        wakes.recv_timeout(TIMEOUT).expect("it wakes us");
    }
    writer.submit(2, write(2));
    let failure = loop {
        if let Some(failure) = writer.progress().failure {
            break failure;
        }
        wakes.recv_timeout(TIMEOUT).expect("it wakes us");
    };
    let calls = disk.calls();
    writer.submit(3, write(3));
    assert_eq!(writer.newly_durable(), Err(failure.clone()));
    let message = failure.to_string();
    assert!(message.starts_with("disk/log-000000000001: cannot sync it: "), "{message}");
    assert!(!message.contains('\n'), "{message}");
    assert_eq!(writer.close().durable, 1);
    assert_eq!(disk.calls(), calls, "nothing was tried again");
}

#[test]
fn a_full_disk_is_a_failure() {
    let disk = SimulatedDisk::new(0);
    let (directory, _) = open(&disk);
    disk.set_faults(Faults { capacity_bytes: Some(2_500), ..Faults::default() });
    let (writer, wakes) = start(directory);
    writer.submit(1, write(1));
    while writer.progress().durable < 1 {
        wakes.recv_timeout(TIMEOUT).expect("it wakes us");
    }
    let mut number = 1;
    let failure = loop {
        number += 1;
        writer.submit(number, write(number));
        if let Some(failure) = writer.progress().failure {
            break failure;
        }
    };
    assert_eq!(failure.kind, std::io::ErrorKind::StorageFull);
    // The writer first extends the log file, and then writes to it. Extending allocates no space, so the write is the
    // operation that fails.
    assert_eq!(failure.operation, "write to it");
    let durable = writer.close().durable;
    disk.lose_power();
    let found = open(&disk).1;
    assert!(found.log.len() as u64 >= durable && durable > 0);
}

#[test]
fn a_segment_may_be_as_long_as_anybody_wants() {
    let disk = SimulatedDisk::new(0);
    let settings = Settings::with_segment_bytes(u64::MAX);
    let opened = model::open(&disk, settings);
    let (mut directory, ..) = opened.expect("a new directory");
    directory.write([&entry(1)]).expect("written");
    assert_eq!(open(&disk).1.log.len(), 1);
}

/// A batch that takes up a sixteenth of the writer's queue. It is too large to share a sync with another batch.
fn large() -> Job {
    Job::Write(batch(&[Change::Entry(1, 1, vec![0; MAX_WAITING_BYTES / 16])]))
}

/// Starts a writer that pauses after each sync. Also returns two channels: the first reports each pause, and the second
/// resumes the writer. Drop the second to let the writer run freely.
pub(super) fn start_stepwise(disk: &SimulatedDisk) -> (Writer, mpsc::Receiver<()>, mpsc::Sender<()>) {
    let ((woken, wakes), (go, wait)) = (mpsc::channel(), mpsc::channel());
    let writer = Writer::start(open(disk).0, move || {
        let _ = (woken.send(()), wait.recv());
    });
    (writer, wakes, go)
}

#[test]
fn a_number_is_durable_only_after_the_last_of_its_batches() {
    let (writer, wakes, go) = start_stepwise(&SimulatedDisk::new(0));
    writer.submit(1, vec![large(), large()]);
    wakes.recv_timeout(TIMEOUT).expect("the first sync");
    assert_eq!(writer.progress().durable, 0);
    drop(go);
    assert_eq!(writer.close().durable, 1);
}

#[test]
fn a_full_queue_blocks_until_the_disk_continues_or_fails() {
    // The writer's queue is full with 16 large batches, so the next `submit` blocks. It must return in both cases:
    // - The disk works. The writer takes one batch out of the queue, which makes room.
    // - The disk fails. The writer takes one batch out before it notices that. So this case queues 17: the other 16
    //   keep the queue full, and only the failure can unblock `submit`.
    for (count, fail_at) in [(16, None), (17, Some(1))] {
        let disk = SimulatedDisk::new(0);
        let (writer, wakes, go) = start_stepwise(&disk);
        writer.submit(1, write(1));
        wakes.recv_timeout(TIMEOUT).expect("the first sync");
        disk.set_faults(Faults { fail_at, ..Faults::default() });
        writer.submit(2, (0..count).map(|_| large()).collect());
        let (submitted, returned) = mpsc::channel();
        std::thread::spawn(move || {
            writer.submit(3, write(2));
            submitted.send(writer)
        });
        let early = returned.recv_timeout(Duration::from_millis(100));
        drop(go);
        assert!(early.is_err(), "a full queue has taken a batch");
        let progress = returned.recv_timeout(TIMEOUT).expect("it returns").close();
        assert_eq!(progress.durable, if fail_at.is_some() { 1 } else { 3 });
    }
}

#[test]
fn a_snapshot_is_finished_while_batches_never_stop_coming() {
    let disk = SimulatedDisk::new(0);
    let (writer, wakes) = start(open(&disk).0);
    writer.submit(1, write(1));
    let meta = SnapshotMeta { index: 1, ..SnapshotMeta::default() };
    let pieces: Vec<_> = (0..80).map(|number| vec![number; 100_000]).collect();
    writer.compact(meta, Box::new(pieces.into_iter()));
    let mut last = 1;
    while writer.progress().snapshot.is_none() {
        // Keep two batches outstanding, so that the next one is already waiting when the writer finishes the first.
        if writer.progress().durable + 2 > last {
            last += 1;
            writer.submit(last, write(last));
            continue;
        }
        wakes.recv_timeout(TIMEOUT).expect("it wakes us");
    }
    assert!(last < 100, "8 MB beside {last} short batches");
    assert_eq!(writer.close().failure, None);
}

#[test]
fn a_waiting_replacement_does_not_cancel_a_newer_snapshot() {
    let (writer, wakes, go) = start_stepwise(&SimulatedDisk::new(0));
    let through = |index| SnapshotMeta { index, term: 1, extra: Vec::new() };
    let pieces = || Box::new(std::iter::once(vec![1; 10]));
    writer.submit(1, write(1));
    wakes.recv_timeout(TIMEOUT).expect("the first sync");
    writer.submit(2, write(2));
    writer.submit(3, vec![Job::InstallSnapshot(through(20), pieces()), Job::Write(entry(21))]);
    writer.compact(through(21), pieces());
    drop(go);
    while writer.progress().is_compacting {
        wakes.recv_timeout(TIMEOUT).expect("it wakes us");
    }
    assert_eq!(writer.close().snapshot, Some(21));
}
