//! The same when the follower or the leader has little memory left.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use super::{GROWTH, LOG_BYTES, MANY_KEYS, Run, capture_logs, lines_with};
use crate::member::tests::shortage::Process;
use crate::redis::channels::ChannelKind;
use crate::simulation::SECOND;
use leasekv::consensus::RoleName;

const LIMIT: usize = Process::LIMIT;

impl Run {
    fn set_room(&mut self, index: usize, room: usize) -> Arc<Process> {
        loop {
            match self.world.cluster.with_node(index, |node| Process::of(&mut node.member, room)) {
                Some(process) => return process,
                None => self.world.run_for(SECOND / 10_000),
            }
        }
    }

    /// Reboots a follower with room for only one set of keys, and waits until half of the leader's have arrived.
    fn free_keys_of(&mut self, follower: usize) {
        self.reboot(follower, 3 * GROWTH);
        self.set_room(follower, 0).releasable.store(LIMIT.cast_signed() / 2, Relaxed);
        self.await_half_of_a_snapshot();
        assert_eq!(self.key_count(follower), 0);
    }

    fn key_count(&self, index: usize) -> usize {
        self.world.cluster.member(index).keyspace().len()
    }

    #[track_caller]
    fn assert_same_keys(&mut self, follower: usize, leader: usize) {
        self.world.run_for(SECOND);
        let [own, leaders] = [follower, leader].map(|it| self.world.cluster.member(it).keyspace().freeze());
        assert!(own.encode_chunk(0, usize::MAX) == leaders.encode_chunk(0, usize::MAX), "the keys differ");
        assert!(self.is_ready(follower) && self.world.cluster.violation.is_none());
    }

    /// Asserts that a follower keeps its memory limit, its count of subscribers and its statistics while `replace` gives
    /// it other keys.
    #[track_caller]
    fn assert_keeps_local_state(&mut self, follower: usize, replace: impl FnOnce(&mut Run)) {
        let (subscriber, client) = (self.world.connect_standalone(self.bystander), self.world.connect(follower));
        self.world.send(subscriber, "SUBSCRIBE news");
        self.world.send(client, "NO-SUCH-COMMAND");
        let kept = |run: &Run| {
            let keyspace = run.world.cluster.member(follower).keyspace();
            let has_subscriber = keyspace.channels().receivers_anywhere(ChannelKind::Ordinary, b"news") == 1;
            [keyspace.process().is_some(), has_subscriber, keyspace.statistics().errors_by_code().contains_key("ERR")]
        };
        self.write_until("the subscriber and the error", |run| kept(run) == [true; 3]);
        replace(self);
        assert_eq!(kept(self), [true; 3], "the limit, the subscriber, the statistics");
    }

    fn read_at(&mut self, index: usize) -> String {
        let client = self.world.connect(index);
        ["READONLY", "STRLEN key0"].into_iter().for_each(|line| self.world.send(client, line));
        self.write_until("a reply", |it| it.world.replies(client).len() == 2);
        self.world.replies(client)[1].trim_end().to_owned()
    }

    /// Writes until `has_come`, while each byte of the leader's log takes two of its room: the snapshot keeps the old value.
    /// Returns the least room.
    fn write_with_room(&mut self, room: usize, process: &Process, has_come: impl Fn(&Run) -> bool) -> usize {
        let (end, mut least) = (self.world.cluster.now + 60 * SECOND, room);
        while !has_come(self) {
            assert!(self.world.cluster.now < end, "it has not come");
            self.step();
            let left = room.saturating_sub(2 * self.log_bytes());
            process.room.store(left.cast_signed(), Relaxed);
            least = least.min(left);
        }
        least
    }
}

#[test]
fn a_follower_frees_its_keys_if_its_room_is_short_and_serves_none_meanwhile() {
    let mut run = Run::new(3, MANY_KEYS);
    let follower = run.follower(1);
    run.free_keys_of(follower);
    assert!(run.read_at(follower).starts_with("-LOADING") && !run.is_ready(follower));
    run.assert_keeps_local_state(follower, |run| assert_eq!(run.catch_up(follower), 1));
    assert_eq!(run.read_at(follower), ":10000");
}

#[test]
fn a_follower_with_enough_room_keeps_its_keys() {
    let mut run = Run::new(3, MANY_KEYS);
    let follower = run.follower(1);
    run.write_for(SECOND);
    run.reboot(follower, 3 * GROWTH);
    run.set_room(follower, LIMIT / 8);
    run.await_half_of_a_snapshot();
    assert_eq!(run.key_count(follower), MANY_KEYS);
    run.assert_keeps_local_state(follower, |run| {
        run.world.cluster.speed_up();
        run.await_snapshot(follower);
    });
}

#[test]
fn a_follower_that_crashes_with_freed_keys_has_them_again() {
    let mut run = Run::new(3, MANY_KEYS);
    let follower = run.follower(1);
    // A start applies only the entries that the disk knows to be committed.
    run.write_for(SECOND);
    run.free_keys_of(follower);
    let applied = run.world.cluster.applied(follower);
    run.world.cluster.crash(follower);
    run.world.cluster.start(follower);
    assert!(run.world.cluster.member(follower).consensus().log().last_index() >= applied);
    assert_eq!(run.key_count(follower), MANY_KEYS);
    assert_eq!(run.catch_up(follower), 1);
    run.assert_same_keys(follower, run.leader);
}

#[test]
fn a_follower_whose_transfer_fails_neither_campaigns_nor_copies_its_freed_keys_and_gets_another_snapshot() {
    let mut run = Run::new(3, MANY_KEYS);
    let follower = run.follower(1);
    run.free_keys_of(follower);
    let client = run.world.connect(follower);
    run.world.cluster.cut_off(follower);
    for _ in 0..300 {
        run.step();
        assert_eq!(run.world.cluster.member(follower).consensus().role(), RoleName::Follower);
    }
    let snapshot = run.world.cluster.with_node(follower, |node| node.member.take_snapshot()).expect("it is idle");
    assert!(snapshot.is_none());
    ["LEASEKV.DUMP LAST", "LEASEKV.DUMP FULL 1000000"].into_iter().for_each(|line| run.world.send(client, line));
    run.write_until("the replies", |it| it.world.replies(client).len() == 2);
    let replies = run.world.replies(client);
    assert!(replies[0].contains("no") && replies[1].contains("this member does not lead"), "{replies:?}");

    run.world.cluster.heal();
    assert_eq!(run.catch_up(follower), 1);
    run.assert_same_keys(follower, run.leader);
}

#[test]
fn a_follower_with_freed_keys_votes_and_reads_its_directory_if_the_new_leader_sends_entries() {
    let mut run = Run::new(3, MANY_KEYS);
    let (follower, successor) = (run.follower(1), run.bystander);
    run.world.cluster.options.log_bytes = usize::MAX;
    run.world.cluster.crash(successor);
    run.world.cluster.start(successor);
    run.world.cluster.options.log_bytes = LOG_BYTES;
    run.world.run_for(SECOND);
    run.writer = run.world.connect_standalone(successor);
    run.free_keys_of(follower);
    run.assert_keeps_local_state(follower, |run| {
        run.world.cluster.speed_up();
        run.world.cluster.cut_off(run.leader);
        run.write_until("a new leader", |it| it.world.cluster.leader_term(successor).is_some());
        assert_eq!(run.catch_up(follower), 0);
    });
    run.assert_same_keys(follower, successor);
}

#[test]
fn a_leader_aborts_a_slow_transfer_before_writes_lack_room_and_retries_with_growing_pauses() {
    capture_logs();
    let mut run = Run::new(3, MANY_KEYS);
    let (follower, room) = (run.follower(1), LIMIT / 8 + LIMIT / 24);
    let process = run.set_room(run.leader, room);
    run.reboot(follower, GROWTH);
    let aborts = || lines_with("aborting the snapshot");
    let least = run.write_with_room(room, &process, |_| aborts().len() == 3);
    assert!(least > LIMIT / 16, "{least}");
    for (line, pause) in aborts().iter().zip([1, 2, 4]) {
        assert!(line.contains(&format!("begins in {pause} s")), "{line}");
    }
    let [(_, sufficient)] = Vec::from_iter(run.world.cluster.member(run.leader).aborted_transfers())[..] else {
        panic!("one follower is named");
    };
    assert!((LIMIT + 1..3 * LIMIT).contains(&sufficient), "{sufficient}");

    run.write_for(SECOND / 2);
    let sent = run.world.cluster.snapshot_bytes;
    run.write_for(SECOND);
    assert!(run.world.cluster.snapshot_bytes == sent && run.has_usual_log());
    // Without writes, the pause ends early.
    process.room.store(room.cast_signed(), Relaxed);
    run.world.cluster.speed_up();
    run.world.run_for(2 * SECOND);
    assert!(run.is_ready(follower));
    assert_eq!(run.world.cluster.member(run.leader).aborted_transfers().count(), 0);
}

#[test]
fn a_leader_aborts_no_transfer_that_the_majority_needs() {
    capture_logs();
    let mut run = Run::new(3, MANY_KEYS);
    let follower = run.follower(1);
    let process = run.set_room(run.leader, LIMIT / 2);
    run.reboot(follower, 3 * GROWTH);
    run.await_half_of_a_snapshot();
    run.world.cluster.cut_off(run.bystander);
    run.writer = run.world.connect_standalone(run.leader);
    run.write_for(SECOND);
    process.room.store(LIMIT.cast_signed() / 12, Relaxed);
    run.await_snapshot(follower);
    assert_eq!([lines_with("receiving a snapshot").len(), lines_with("aborting").len()], [1, 0]);
}

#[test]
fn a_leader_whose_keys_leave_little_room_still_sends_a_snapshot_and_keeps_a_short_log() {
    let mut run = Run::new(3, MANY_KEYS);
    let follower = run.follower(1);
    run.set_room(run.leader, LIMIT / 12);
    run.reboot(follower, 2 * GROWTH);
    run.await_snapshot(follower);
    assert!(run.longest_log < LIMIT / 32 + 2 * LOG_BYTES, "{}", run.longest_log);
}
