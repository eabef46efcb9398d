//! Tests of members whose process has little memory left, or none.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicIsize, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use super::machines::{Machines, SECOND, upgraded_cluster};
use crate::member::Member;
use crate::redis::request_limits::ProcessMemory;
use crate::redis::{Protocol, RequestLimits, Stopwatch};

const MIB: usize = 1 << 20;

/// A process whose figures the test sets.
#[derive(Debug, Default)]
pub(crate) struct Process {
    pub room: AtomicIsize,
    /// What the next release adds to the room.
    pub releasable: AtomicIsize,
    /// How many more checks find it not exhausted.
    checks_left: AtomicIsize,
    can_be_exhausted: AtomicBool,
}

impl Process {
    pub(crate) const LIMIT: usize = 32 * MIB;

    /// Becomes the process of `member`.
    pub(crate) fn of(member: &mut Member, room: usize) -> Arc<Process> {
        let process = Arc::new(Process { room: room.cast_signed().into(), ..Process::default() });
        member.set_process_memory(Some(Arc::clone(&process) as _), false);
        process
    }

    fn exhaust_after(&self, checks: isize) {
        self.checks_left.store(checks, Relaxed);
        self.can_be_exhausted.store(true, Relaxed);
    }
}

impl ProcessMemory for Process {
    fn limit(&self) -> usize {
        Process::LIMIT
    }

    fn room(&self, _: usize, _: bool) -> isize {
        self.room.load(Relaxed)
    }

    fn room_for_short_values(&self, _: usize) -> Option<isize> {
        None
    }

    fn release(&self) {
        self.room.fetch_add(self.releasable.swap(0, Relaxed), Relaxed);
    }

    fn is_exhausted(&self, _: usize) -> bool {
        self.can_be_exhausted.load(Relaxed) && self.checks_left.fetch_sub(1, Relaxed) <= 0
    }
}

/// Writes `count` keys of 64 KiB. Each takes one part of a snapshot.
fn write(machines: &mut Machines, count: usize) {
    let value = "x".repeat(64 << 10);
    (0..count).for_each(|number| assert_eq!(machines.submit(&format!("set k{number} {value}")), "+OK"));
}

#[test]
fn a_follower_that_cannot_hold_the_leaders_snapshot_counts_it_and_never_installs_it() {
    let mut machines = upgraded_cluster(3);
    let follower = (machines.leader() + 1) % 3;
    machines.kill(follower);
    machines.run(SECOND);
    write(&mut machines, 400);
    machines.run(SECOND);
    machines.start(follower);
    let last = machines.member_mut(follower).consensus().log().last();
    let process = Process::of(machines.member_mut(follower), 0);
    process.exhaust_after(100);
    for _ in 0..10_000 {
        machines.skip_time(SECOND / 1_000);
        machines.step();
    }
    let member = machines.member_mut(follower);
    let shortage = member.shortage().expect("it must exit");
    assert_eq!((shortage.skipped_bytes as f64 / shortage.loaded_bytes as f64).round(), 3.0, "{shortage:?}");
    assert_eq!(member.consensus().log().last(), last);
}

#[test]
fn a_follower_that_cannot_hold_the_next_entry_must_exit_unless_its_keys_are_few() {
    for (keys, must_exit) in [(10, false), (100, true)] {
        let mut machines = upgraded_cluster(3);
        let (leader, follower) = (machines.leader(), (machines.leader() + 1) % 3);
        write(&mut machines, keys);
        machines.run(SECOND);
        Process::of(machines.member_mut(follower), 0).exhaust_after(0);
        machines.send(leader, Protocol::Resp2, "set one more");
        machines.run(SECOND / 2);
        let member = machines.member_mut(follower);
        assert_eq!((member.shortage().is_some(), member.keyspace().len()), (must_exit, keys + usize::from(!must_exit)));
    }
}

#[test]
fn a_follower_whose_entries_wait_for_a_copy_takes_only_a_short_backlog_and_the_rest_later() {
    let mut machines = upgraded_cluster(3);
    let follower = (machines.leader() + 1) % 3;
    write(&mut machines, 100);
    machines.run(SECOND);
    let backup = machines.member_mut(follower).keyspace().lend();
    let process = Process::of(machines.member_mut(follower), 0);
    process.exhaust_after(0);
    write(&mut machines, 500);
    let log_bytes = machines.member_mut(follower).consensus().log().bytes();
    assert!(log_bytes < 18 * MIB, "{log_bytes}");

    drop(backup);
    process.can_be_exhausted.store(false, Relaxed);
    machines.run(2 * SECOND);
    assert_eq!(machines.member_mut(follower).keyspace().len(), 500);
}

#[test]
fn reads_are_answered_while_the_leaders_writes_wait_for_a_backup() {
    let mut machines = upgraded_cluster(3);
    let leader = machines.leader();
    write(&mut machines, 520);
    let backup = machines.member_mut(leader).keyspace().lend();
    // That is enough to apply the write, but not for the entries that could be in flight beside it.
    Process::of(machines.member_mut(leader), MIB / 2);
    let writer = machines.send(leader, Protocol::Resp2, "del k0");
    machines.run(15 * SECOND);
    assert_eq!((machines.submit("exists k0"), machines.reply(writer)), (":1".to_owned(), None));
    assert!(!machines.member_mut(leader).needs_memory_of_copies());
    machines.run(6 * SECOND);
    assert!(machines.member_mut(leader).needs_memory_of_copies());

    drop(backup);
    machines.run(SECOND);
    assert_eq!(machines.reply(writer), Some(":1"));
    assert!(!machines.member_mut(leader).needs_memory_of_copies());
}

/// A slow read uses up each turn, so the requests behind it are caught in each of their queues.
#[test]
fn no_waiting_request_is_answered_from_freed_keys() {
    for line in ["get k", "keys *", "eval_ro return(redis.call('get','k')) 0", "setnx k other", "del missing"] {
        for turns in 0..4 {
            let (mut machines, ms) = (upgraded_cluster(1), AtomicU64::new(0));
            machines.submit("set k v");
            let stopwatch = Stopwatch::new(move || Duration::from_millis(ms.fetch_add(60, Relaxed)));
            machines.member_mut(0).set_limits(RequestLimits { stopwatch, ..RequestLimits::default() });
            machines.is_standalone = true;
            for line in ["keys *", line].repeat(4) {
                machines.send(0, Protocol::Resp2, line);
            }
            (0..turns).for_each(|_| _ = machines.step());
            let Member { core, clients, forwarding, reads, .. } = machines.member_mut(0);
            let waiting = forwarding.origin.len();
            core.keyspace_mut().free_keys();
            for _ in 0..4 {
                reads.begin_turn();
                forwarding.advance(core, clients, reads);
            }
            assert!(waiting > 0 && forwarding.origin.len() == waiting, "{line}, after {turns} turns");
        }
    }
}
