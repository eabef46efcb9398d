use std::fs;

use super::*;
use crate::server::config::safeguards::Retention;
use crate::server::storage::guarded::GuardedFiles;
use crate::server::storage::note::NOTE;
use crate::server::storage::pruning::Space;
use crate::server::storage::watcher::FileSizes;
use leasekv::disk::{Batch, Directory, DirectoryOwner, Settings, SnapshotMeta, ValidLog};
use leasekv::id::Id;

impl DiskSpace {
    /// A disk that is never low on space.
    pub(crate) fn endless() -> DiskSpace {
        let space = DiskSpace::unwatched(u64::MAX, None);
        space.record(u64::MAX, 0, 0);
        space
    }

    /// Measures the disk as if it had `free` bytes left.
    pub(in crate::server::storage) fn measure_as(&self, free: u64) {
        let (space, list) = (Space { free, total: u64::MAX }, || self.watcher.list(&self.directory));
        self.watcher.publish(self.watcher.measure(&self.directory, HistorySummary::default(), list, |_| Some(space)));
    }

    /// Applies the rules for ext4 and XFS.
    pub(in crate::server::storage) fn protected(self) -> DiskSpace {
        DiskSpace { is_protected: true, ..self }
    }

    /// A disk whose measurements come from [`record`](Self::record).
    pub(crate) fn unwatched(disk_bytes: u64, reserve: Option<u64>) -> DiskSpace {
        let measurement = Measurement { total_bytes: disk_bytes, ..Measurement::default() }.into();
        let watcher = Arc::new(Watcher { measurement, ..Watcher::default() });
        DiskSpace::new(Reserve::for_disk(disk_bytes, reserve), PathBuf::new(), watcher, std::thread::current())
    }

    pub(crate) fn record(&self, free: u64, log_bytes: u64, snapshot_bytes: u64) {
        let mut measured = lock(&self.watcher.measurement);
        (measured.free_bytes, measured.files) = (free, FileSizes { snapshot_bytes, log_bytes, ..FileSizes::default() });
    }
}

#[test]
fn segments_count_as_free_as_soon_as_a_snapshot_has_replaced_them() {
    let data = tempfile::tempdir().expect("a directory");
    let owner = DirectoryOwner { cluster: 1, replica: Id(1), seed: None };
    let opened = Directory::open(data.path(), owner, Settings::with_segment_bytes(10_000), |_| Ok(()));
    let (mut directory, _) = opened.expect("it is new");
    for index in 1..=5 {
        let mut batch = Batch::new();
        batch.append_entry(index, 1, &[7; 20_000]);
        directory.write([&batch]).expect("a disk");
    }
    directory.begin_snapshot(&SnapshotMeta { index: 3, term: 1, extra: Vec::new() }).expect("a disk");
    directory.commit_snapshot(ValidLog::EntriesAfter).expect("a disk");
    let space = DiskSpace { directory: data.path().to_owned(), ..DiskSpace::endless() };
    for left in (0..=3).rev() {
        space.measure_as(0);
        assert_eq!(space.free_bytes() / 20_000, left);
        assert_eq!(directory.remove_one_obsolete().expect("a disk"), left > 0);
    }

    directory.begin_snapshot(&SnapshotMeta { index: 4, term: 1, extra: Vec::new() }).expect("a disk");
    directory.commit_snapshot(ValidLog::EntriesAfter).expect("a disk");
    directory.begin_snapshot(&SnapshotMeta { index: 5, term: 1, extra: Vec::new() }).expect("a disk");
    assert!(!directory.remove_one_obsolete().expect("a disk"), "what counts as free is free for the next snapshot");
}

#[test]
fn replaced_files_do_not_count_as_free_while_a_copy_has_links_of_them() {
    for time in [Duration::ZERO, Duration::from_secs(60)] {
        let data = tempfile::tempdir().expect("a directory");
        let files = GuardedFiles::lock(data.path(), Retention { time, max_bytes: None }).expect("a directory");
        let watcher = Arc::new(Watcher { guard: Some(files.guard()), ..Watcher::default() });
        let space = DiskSpace { directory: data.path().to_owned(), watcher, ..DiskSpace::endless() };
        let owner = DirectoryOwner { cluster: 1, replica: Id(1), seed: None };
        let opened = Directory::open_in(files, owner, Settings::with_segment_bytes(10_000), |_| Ok(()));
        let (mut directory, _) = opened.expect("it is new");
        for index in 1..=3 {
            let mut batch = Batch::new();
            batch.append_entry(index, 1, &[7; 20_000]);
            directory.write([&batch]).expect("a disk");
        }
        for index in 1..=2 {
            directory.begin_snapshot(&SnapshotMeta { index, term: 1, extra: Vec::new() }).expect("a disk");
            directory.add_piece(&[7; 40_000]).expect("a disk");
            directory.commit_snapshot(ValidLog::EntriesAfter).expect("a disk");
        }
        let free = || {
            space.measure_as(0);
            space.free_bytes() / 20_000
        };
        for name in ["snapshot-saved", "snapshot-20270104", "snapshot-000000000002.bak", "copy-000000000001"] {
            fs::write(data.path().join(name), [7; 100_000]).expect("a file");
        }
        assert_eq!(free(), 3, "{time:?}");
        for (name, left) in [("log-000000000002", 2), ("snapshot-000000000001", 0)] {
            fs::hard_link(data.path().join(name), data.path().join(format!("saved-{name}"))).expect("a link");
            assert_eq!(free(), left, "{time:?}");
        }
    }
}

#[test]
fn a_measurement_waits_a_little_for_the_space_of_removed_files() {
    for (stale_readings, expected) in [(2, 150_000), (usize::MAX, 50_000)] {
        let data = tempfile::tempdir().expect("a directory");
        let retention = Retention { time: Duration::ZERO, max_bytes: None };
        let guard = GuardedFiles::lock(data.path(), retention).expect("a directory").guard();
        if guard.note.is_none() {
            return;
        }
        let watcher = Watcher { guard: Some(guard), ..Watcher::default() };
        let files = FileSizes { log_bytes: 100_000, ..FileSizes::default() };
        watcher.publish(Measurement { free_bytes: 50_000, files, ..Measurement::default() });
        let readings = std::cell::Cell::new(0);
        watcher.examine_with(data.path(), |_| {
            let is_stale = readings.replace(readings.get() + 1) < stale_readings;
            Some(Space { free: if is_stale { 50_000 } else { 150_000 }, total: u64::MAX })
        });
        assert_eq!(watcher.measurement().free_bytes, expected);
    }
}

#[test]
fn members_take_their_first_snapshots_apart_and_a_single_server_as_usual() {
    let mib = |own, peers: &[Id]| first_snapshot_offset(1_200 << 20, &Members::new(Id(own), peers), false, None) >> 20;
    assert_eq!([mib(1, &[Id(4), Id(7)]), mib(4, &[Id(1), Id(7)]), mib(7, &[Id(1), Id(4)])], [0, 100, 200]);
    assert_eq!(mib(7, &[]), 0);
    for (is_low, since) in [(true, None), (false, Some(Duration::from_secs(3_600)))] {
        assert_eq!(first_snapshot_offset(1_200 << 20, &Members::new(Id(7), &[Id(1), Id(4)]), is_low, since), 0);
    }
}

#[test]
fn a_recent_snapshot_delays_the_next_one_only_for_few_keys_and_with_room_on_the_disk() {
    let (recent, old) = (Some(Duration::from_millis(59_999)), Some(Duration::from_secs(60)));
    let mib = |key_mib: usize, is_low, since| allowed_excess(key_mib << 20, is_low, since) >> 20;
    assert_eq!([None, recent, old].map(|since| mib(30, false, since)), [64, 256, 64]);
    assert_eq!([None, recent, old].map(|since| mib(30, true, since)), [4; 3]);
    assert_eq!([None, recent, old].map(|since| mib(1_000, false, since)), [750; 3]);
}

const MIB: u64 = 1 << 20;
const KEY_BYTES: usize = 800 << 20;

/// A large disk with a snapshot of [`KEY_BYTES`], room for the next one, and `headroom` bytes more.
fn with_headroom(headroom: u64) -> DiskSpace {
    let mut space = DiskSpace::unwatched(1 << 40, None);
    space.record(800 * MIB + headroom, 0, 800 * MIB);
    space.update(KEY_BYTES);
    space
}

#[test]
fn the_reserve_is_128_mib_and_at_least_16_but_less_on_a_small_disk() {
    for (disk_mib, wanted_mib, reserve_mib, segment_mib) in [
        (100_000, None, 128, 16),
        (512, None, 64, 8),
        (100_000, Some(0), 16, 2),
        (256, Some(0), 8, 1),
        (256, Some(1_000), 1_000, 16),
    ] {
        let reserve = Reserve::for_disk(disk_mib * MIB, wanted_mib.map(|it| it * MIB));
        assert_eq!((reserve.0, reserve.segment_bytes()), (reserve_mib * MIB, segment_mib * MIB), "{disk_mib}");
    }
}

#[test]
fn a_disk_is_low_on_space_below_its_reserve_until_it_has_an_eighth_more() {
    let mut space = with_headroom(200 * MIB);
    let are_low = [128 * MIB, 128 * MIB - 1, 144 * MIB - 1, 144 * MIB, 128 * MIB].map(|headroom| {
        space.record(800 * MIB + headroom, 0, 800 * MIB);
        space.update(KEY_BYTES);
        space.is_low_on_space()
    });
    assert_eq!(are_low, [false, true, true, false, false]);
    space.note_queued(1);
    space.update(KEY_BYTES);
    assert!(space.is_low_on_space());
}

#[test]
fn keys_that_take_no_disk_space_yet_need_room_for_two_snapshots() {
    let mut space = with_headroom(10_000 * MIB);
    let needed_mib = [(0, 800), (100, 800), (0, 900)].map(|(log_mib, snapshot_mib)| {
        space.record(10_000 * MIB, log_mib * MIB, snapshot_mib * MIB);
        space.update(900 << 20);
        space.needed_bytes() / MIB
    });
    assert_eq!(needed_mib, [128 + 1_000, 128 + 1_000, 128 + 900]);
}

#[test]
fn a_request_leaves_a_quarter_of_the_majoritys_reserve_or_three_if_it_adds_data() {
    for (headroom_mib, is_cluster_low, expected_mib) in [
        (200, false, [104, 168, 1_000]),
        (200, true, [0, 32, 1_000]),
        (100, true, [4, 68, 900]),
        (100, false, [32, 96, 128]),
    ] {
        let room = with_headroom(headroom_mib * MIB).room(is_cluster_low);
        assert_eq!([room.for_growth, room.for_others, room.free_bytes], expected_mib.map(|it| it << 20));
    }
    let space = with_headroom(0);
    let small_bytes = [16 * MIB + 1, 16 * MIB].map(|free| {
        space.record(free, 0, 0);
        space.room(true).small_bytes
    });
    assert_eq!(small_bytes, [4_096, 0]);
}

#[test]
fn a_snapshot_is_due_for_waste_or_a_long_log_if_it_fits() {
    for (headroom_mib, most_stored_mib, most_logged_mib) in [(1_000, 1_400, 872), (160, 1_400, 40), (4, 900, 2)] {
        let space = with_headroom(headroom_mib * MIB);
        let (stored, logged) = (most_stored_mib << 20, most_logged_mib << 20);
        let are_due = [(stored, logged), (stored + 1, logged), (stored, logged + 1)]
            .map(|(stored, logged)| space.is_snapshot_due(KEY_BYTES, stored, logged, None));
        assert_eq!(are_due, [false, true, true], "{headroom_mib} MiB");
    }
    assert!(!with_headroom(4 * MIB - 1).is_snapshot_due(KEY_BYTES, usize::MAX, usize::MAX, None));
}

fn at(ms: u64) -> Time {
    Time::ZERO + Duration::from_millis(ms)
}

impl DiskSpace {
    /// Measures a disk with a snapshot of [`KEY_BYTES`], and takes a turn of the event loop at `ms`.
    fn turn(&mut self, ms: u64, free: u64, log_bytes: u64, keyspace_bytes: usize) {
        self.record(free, log_bytes, 800 * MIB);
        self.update(keyspace_bytes);
        self.advance(at(ms), true);
    }
}

/// Like [`with_headroom`], on ext4 or XFS.
fn protected_with(headroom: u64) -> DiskSpace {
    let mut space = with_headroom(headroom).protected();
    space.advance(at(0), true);
    space
}

#[test]
fn the_log_may_take_only_half_of_the_headroom_that_the_disk_had_before_it_was_filled() {
    let mut space = protected_with(300 * MIB);
    let allowances = [(500, 0, 800), (400, 100, 800), (700, 100, 800), (600, 134, 800), (600, 134, 750)].map(
        |(free_mib, log_mib, key_mib)| {
            space.turn(0, free_mib * MIB, log_mib * MIB, key_mib << 20);
            space.log_allowance() / MIB
        },
    );
    assert_eq!(allowances, [134, 34, 34, 0, 50], "only a deletion raises it, and no partial removal");
    space.turn(0, (800 + 300 - 134 - 150) * MIB, 134 * MIB, KEY_BYTES);
    assert!(space.fits_snapshot(KEY_BYTES), "150 MiB of the other files stay");
}

#[test]
fn files_that_leave_room_for_a_snapshot_may_stay() {
    for (headroom_mib, allowance_mib) in [(2_000, 984), (200, 84), (96, 80), (4, 80)] {
        let mut space = protected_with(1_000 * MIB);
        space.turn(0, (800 + headroom_mib) * MIB, 0, KEY_BYTES);
        space.turn(0, 100 * MIB, 0, KEY_BYTES);
        assert_eq!(space.log_allowance(), allowance_mib * MIB, "{headroom_mib} MiB");
    }
}

#[test]
fn a_start_on_a_filled_disk_keeps_the_noted_bound_unless_the_disk_is_too_small() {
    for (disk_mib, noted_mib, is_needed, allowance) in [
        (2_000, None, true, 80 * MIB),
        (2_000, Some(1_617), true, MIB),
        (1_664, Some(1_617), true, MIB),
        (1_664, Some(1_617), false, MIB),
        (1_663, Some(1_617), true, u64::MAX),
        // This disk can hold 767 MiB of keys.
        (1_662, Some(1_617), false, 34 * MIB),
    ] {
        let mut space = DiskSpace::unwatched(disk_mib * MIB, Some(128 * MIB)).protected();
        space.recoverable_bytes = noted_mib.map(|mib: u64| mib * MIB);
        space.is_needed = is_needed;
        // The keys look small until the log is replayed.
        space.record(500 * MIB, 0, 800 * MIB);
        space.update(0);
        space.advance(at(0), false);
        assert_eq!(space.note_action, NoteAction::Keep);
        space.turn(0, 500 * MIB, 0, KEY_BYTES);
        assert_eq!(space.log_allowance(), allowance, "{disk_mib} MiB, {noted_mib:?}");
    }
}

#[test]
fn a_member_is_needed_if_it_is_the_sole_voter_or_the_cluster_stays_low_on_space() {
    let (mut space, members) = (protected_with(0), Members::new(Id(1), &[Id(2), Id(3)]));
    let are_needed =
        [(0, true), (400, false), (500, true), (999, true), (1_000, true), (1_001, false)].map(|(ms, is_low)| {
            space.track_need(at(ms), &members, is_low);
            space.is_needed
        });
    assert_eq!(are_needed, [false, false, false, false, true, false]);
    space.track_need(at(1_001), &Members::new(Id(1), &[]), false);
    assert!(space.is_needed);
}

#[test]
fn the_history_makes_room_for_other_members_while_the_cluster_stays_low_on_space() {
    for (peers, is_cluster_low, is_kept) in [(&[Id(2)][..], false, true), (&[], true, true), (&[Id(2)], true, false)] {
        let data = tempfile::tempdir().expect("a directory");
        let retention = Retention { time: Duration::from_secs(60), max_bytes: None };
        let files = GuardedFiles::lock(data.path(), retention).expect("a directory");
        let watcher = Arc::new(Watcher { guard: Some(files.guard()), ..Watcher::default() });
        // No disk has room for a snapshot of these keys.
        let mut space =
            DiskSpace { directory: data.path().to_owned(), watcher, keyspace_bytes: 1 << 60, ..DiskSpace::endless() };
        let owner = DirectoryOwner { cluster: 1, replica: Id(1), seed: None };
        let opened = Directory::open_in(files, owner, Settings::with_segment_bytes(10_000), |_| Ok(()));
        let (mut directory, _) = opened.expect("it is new");
        for index in 1..=2 {
            let mut batch = Batch::new();
            batch.append_entry(index, 1, &[7; 20_000]);
            directory.write([&batch]).expect("a disk");
        }
        directory.begin_snapshot(&SnapshotMeta { index: 2, term: 1, extra: Vec::new() }).expect("a disk");
        directory.finish_snapshot(ValidLog::EntriesAfter).expect("a disk");
        for ms in [0, 500] {
            space.track_need(at(ms), &Members::new(Id(1), peers), is_cluster_low);
        }
        space.measure_now();
        assert_eq!(space.history().bytes > 0, is_kept, "{peers:?}, {is_cluster_low}");
    }
}

#[test]
fn a_disk_is_being_filled_if_it_loses_a_sixteenth_of_the_reserve_and_lacks_room_for_two_snapshots() {
    let mut space = protected_with(1_000 * MIB);
    space.turn(100, 1_728 * MIB, 0, KEY_BYTES);
    assert!(!space.is_being_filled(), "there is room for a snapshot and a backup");

    let mut space = protected_with(300 * MIB);
    let are_filled = [1_092 * MIB, 1_092 * MIB - 1, 805 * MIB].map(|free| {
        space.turn(100, free, 0, KEY_BYTES);
        space.is_being_filled()
    });
    assert_eq!(are_filled, [false, true, true]);
}

#[test]
fn a_leader_refuses_small_writes_before_the_log_reaches_its_bound() {
    let mut space = protected_with(128 * MIB);
    let rooms = [64 * MIB - 1, 64 * MIB].map(|log_bytes| {
        space.turn(0, 500 * MIB, log_bytes, KEY_BYTES);
        space.room(true)
    });
    assert_eq!(rooms.map(|room| room.small_bytes), [4_096, 0]);
    assert!(rooms[1].fits(100, [KEY_BYTES, KEY_BYTES - 1_000], false), "a deletion still runs");
}

#[test]
fn a_write_waits_for_a_snapshot_only_if_it_could_take_its_room() {
    let tight = |needs_snapshot, may_store| Admission::Tight { needs_snapshot, may_store };
    let space = protected_with(100 * MIB);
    assert_eq!(space.admit(42 * MIB, 0), Admission::Store);
    assert_eq!([42 * MIB + 1, 92 * MIB].map(|bytes| space.admit(bytes, 0)), [tight(true, true); 2]);
    assert_eq!(space.admit(92 * MIB + 1, 0), tight(true, false));
    assert_eq!(with_headroom(100 * MIB).admit(1_000 * MIB, 0), Admission::Store, "on another file system");

    let mut space = protected_with(128 * MIB);
    space.turn(0, 810 * MIB, 0, KEY_BYTES);
    assert_eq!([2 * MIB - 1, 2 * MIB].map(|logged| space.admit(1, logged)), [tight(false, true), tight(true, true)]);
    space.turn(0, 500 * MIB, 0, KEY_BYTES);
    assert_eq!([80 * MIB, 80 * MIB + 1].map(|bytes| space.admit(bytes, 0)), [tight(false, true), tight(false, false)]);
}

#[test]
fn the_leaders_snapshot_is_stored_at_once_only_if_it_fits() {
    let are_stored = [4 * MIB, 4 * MIB - 1].map(|room| protected_with(room).admit_snapshot() == Admission::Store);
    assert_eq!(are_stored, [true, false]);
}

/// A follower's keys can grow until its disk is beyond the bound, although a snapshot still fits.
#[test]
fn small_writes_do_not_wait_while_a_snapshot_fits() {
    let tight = |needs_snapshot, may_store| Admission::Tight { needs_snapshot, may_store };
    let mut space = protected_with(128 * MIB);
    space.turn(0, 866 * MIB, 62 * MIB, KEY_BYTES + (60 << 20));
    assert_eq!(space.log_allowance(), 0);
    assert_eq!([2 * MIB - 1, 2 * MIB].map(|logged| space.admit(1, logged)), [tight(false, true), tight(true, false)]);
    space.turn(0, 863 * MIB, 65 * MIB, KEY_BYTES + (60 << 20));
    assert_eq!(space.admit(1, 0), tight(false, false), "no snapshot fits");
}

#[test]
fn a_note_is_kept_only_while_the_disk_is_low() {
    let mut space = protected_with(200 * MIB);
    let have_notes = [928, 927, 803, 943, 944].map(|free_mib| {
        space.turn(0, free_mib * MIB, 0, KEY_BYTES);
        matches!(space.note_action, NoteAction::Save(_))
    });
    assert_eq!(have_notes, [false, true, true, true, false]);
    let mut other = with_headroom(0);
    other.advance(at(0), true);
    assert_eq!((other.note_action, other.log_allowance()), (NoteAction::Keep, u64::MAX));
}

#[test]
fn a_disk_of_twice_the_keys_plus_the_reserve_does_not_stay_low() {
    for (missing, expected) in [(0, [true, true, false]), (1, [true; 3])] {
        let mut space = protected_with(0);
        space.turn(0, 878 * MIB - missing, 50 * MIB, KEY_BYTES);
        let is_due = [24_999, 25_000].map(|ms| space.would_snapshot_end_low_space(Some(Duration::from_millis(ms))));
        assert_eq!(is_due, [false, missing == 0]);
        // The snapshot has left the last segment.
        let are_low = [1_000, 2_999, 3_000].map(|ms| {
            space.turn(ms, 912 * MIB - missing, 16 * MIB, KEY_BYTES);
            space.is_low_on_space()
        });
        assert_eq!(are_low, expected);
        assert!(!space.would_snapshot_end_low_space(None));
        space.turn(3_001, 896 * MIB - 1, 32 * MIB + 1, KEY_BYTES);
        assert!(space.is_low_on_space());
    }
}

#[test]
fn neither_does_it_if_the_snapshot_is_smaller_than_the_keys() {
    // The keys have 1,000 MiB, but their snapshot takes 800.
    for missing in [0, 1] {
        let mut space = protected_with(0);
        space.turn(0, 0, 0, 1_000 << 20);
        for ms in [1_000, 3_000] {
            space.turn(ms, (2_000 + 128 - 800 - 16) * MIB - missing, 16 * MIB, 1_000 << 20);
        }
        assert_eq!(space.is_low_on_space(), missing > 0);
        assert!(!space.would_snapshot_end_low_space(None), "another snapshot would free nothing");
    }
}

#[test]
fn an_exit_for_a_quota_on_a_roomy_disk_demands_no_snapshot_of_the_next_start() {
    for (kind, is_noted) in [(ErrorKind::QuotaExceeded, false), (ErrorKind::StorageFull, true)] {
        let data = tempfile::tempdir().expect("a directory");
        let retention = Retention { time: Duration::ZERO, max_bytes: None };
        let guard = GuardedFiles::lock(data.path(), retention).expect("a directory").guard();
        let is_protected = guard.note.is_some();
        let watcher = Arc::new(Watcher { guard: Some(guard), ..Watcher::default() });
        let space = DiskSpace { directory: data.path().to_owned(), watcher, ..DiskSpace::endless() };
        space.before_exit(Failure { kind, ..space.log_at_limit() });
        assert_eq!(data.path().join(NOTE).exists(), is_noted && is_protected, "{kind}");
    }
}

#[test]
fn freeing_the_missing_bytes_is_enough_for_a_snapshot_and_for_writes_after_it() {
    assert_eq!(with_headroom(4 * MIB).missing_bytes(), 0);
    for (free_mib, log_mib, missing_mib) in [(803, 0, 173), (300, 100, 576), (300, 1_000, 532), (0, 1_000, 832)] {
        let mut space = with_headroom(0);
        space.turn(0, free_mib * MIB, log_mib * MIB, KEY_BYTES);
        assert_eq!(space.missing_bytes(), missing_mib * MIB);
        space.turn(0, (free_mib + missing_mib) * MIB, log_mib * MIB, KEY_BYTES);
        assert!(space.fits_snapshot(KEY_BYTES));
        space.turn(0, (free_mib + missing_mib + log_mib - 16) * MIB, 16 * MIB, KEY_BYTES);
        assert!(!space.is_low_on_space());
    }
}
