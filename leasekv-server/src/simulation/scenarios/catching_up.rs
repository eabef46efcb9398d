//! A follower returns under steady writes and needs a snapshot: how many it gets, when it is ready, and how much log the
//! leader keeps for it. All sizes are a 256th of the real ones.

mod short_memory;

use std::cell::RefCell;
use std::time::Duration;

use log::{LevelFilter, Log, Metadata, Record};

use super::changes::join;
use crate::member::Options;
use crate::simulation::SECOND;
use crate::simulation::clients::connection::ConnectionId;
use crate::simulation::system::network::Speed;
use crate::simulation::system::{enter, with_network};
use crate::simulation::world::{Plan, World};
use leasekv::consensus::Index;

const LOG_BYTES: usize = 64 << 10;
const VALUE_BYTES: usize = 10_000;
const WRITE_INTERVAL: Duration = Duration::from_millis(50);
/// The log's growth in bytes per second, with the overhead of its entries.
const GROWTH: usize = 20 * (VALUE_BYTES + 150);
const FEW_KEYS: usize = 20;
const MANY_KEYS: usize = 400;
const STALL: Duration = Duration::from_secs(2);

thread_local! {
    /// What the members of this thread's run have logged; `None` in the threads of other tests.
    static LINES: RefCell<Option<Vec<String>>> = const { RefCell::new(None) };
}

struct Logger;

impl Log for Logger {
    fn enabled(&self, _: &Metadata<'_>) -> bool {
        LINES.with_borrow(Option::is_some)
    }

    fn log(&self, record: &Record<'_>) {
        LINES.with_borrow_mut(|lines| lines.iter_mut().for_each(|lines| lines.push(record.args().to_string())));
    }

    fn flush(&self) {}
}

fn capture_logs() {
    // This fails if another test has installed the logger.
    let _ = log::set_logger(&Logger);
    log::set_max_level(LevelFilter::Info);
    LINES.set(Some(Vec::new()));
}

fn lines_with(text: &str) -> Vec<String> {
    LINES.with_borrow(|lines| lines.iter().flatten().filter(|line| line.contains(text)).cloned().collect())
}

/// What has been seen of a member.
#[derive(Clone, Copy, Default)]
struct Seen {
    snapshots: usize,
    snapshot_at: Option<Duration>,
    /// What the cluster had committed just before its last snapshot has arrived.
    owed: Index,
}

/// A cluster whose keys are overwritten at a steady rate.
struct Run {
    world: World,
    leader: usize,
    /// The writer's member, which is never disturbed.
    bystander: usize,
    writer: ConnectionId,
    keys: usize,
    writes: usize,
    seen: [Seen; 5],
    longest_log: usize,
    was_ready_too_soon: bool,
}

impl Run {
    fn new(members: usize, keys: usize) -> Run {
        let mut world = World::new(1, &Plan { members, has_faults: false, has_changes: true, ..Plan::default() });
        world.cluster.options = Options { log_bytes: LOG_BYTES, ..Options::default() };
        world.cluster.options.consensus.limits.max_append_bytes = LOG_BYTES / 4;
        world.settle_down();
        let leader = world.cluster.leader();
        let bystander = (leader + members - 1) % members;
        let writer = world.connect_standalone(bystander);
        let seen = Default::default();
        let mut run =
            Run { world, leader, bystander, writer, keys, writes: 0, seen, longest_log: 0, was_ready_too_soon: false };
        for _ in 0..keys {
            run.write();
            run.world.run_for(SECOND / 100);
        }
        run
    }

    /// The member that comes `offset` places after the leader.
    fn follower(&self, offset: usize) -> usize {
        (self.leader + offset) % self.world.cluster.initial_members
    }

    fn write(&mut self) {
        let key = format!("key{}", self.writes % self.keys).into_bytes();
        self.world.send_all(self.writer, &[vec![b"SET".to_vec(), key, vec![b'v'; VALUE_BYTES]]]);
        self.writes += 1;
    }

    fn step(&mut self) {
        let committed = self.world.cluster.applied(self.bystander);
        self.write();
        self.world.run_for(WRITE_INTERVAL);
        self.longest_log = self.longest_log.max(self.log_bytes());
        for index in 0..self.world.cluster.machines.len() {
            let (snapshot_at, seen) = (self.world.cluster.machines[index].duty.snapshot_at, self.seen[index]);
            if snapshot_at != seen.snapshot_at {
                self.seen[index] = Seen { snapshots: seen.snapshots + 1, snapshot_at, owed: committed };
            }
            self.was_ready_too_soon |=
                self.is_ready(index) && self.world.cluster.applied(index) < self.seen[index].owed;
        }
    }

    fn write_for(&mut self, time: Duration) {
        (0..time.div_duration_f64(WRITE_INTERVAL) as usize).for_each(|_| self.step());
    }

    #[track_caller]
    fn write_until(&mut self, what: &str, has_come: impl Fn(&Run) -> bool) {
        let end = self.world.cluster.now + 40 * SECOND;
        while !has_come(self) {
            assert!(self.world.cluster.now < end, "40 s have passed without {what}");
            self.step();
        }
    }

    fn is_ready(&self, index: usize) -> bool {
        let machine = &self.world.cluster.machines[index];
        machine.node().is_some_and(|node| enter(machine.host, || node.problem()).0.is_none())
    }

    /// The size of the first leader's log in memory.
    fn log_bytes(&self) -> usize {
        self.world.cluster.member(self.leader).consensus().log().bytes()
    }

    /// Whether that is within the manual's usual size times `factor`.
    fn has_log_within(&self, factor: usize) -> bool {
        let used_memory = self.world.cluster.member(self.leader).keyspace().used_memory();
        self.log_bytes() <= factor * LOG_BYTES.max(used_memory / 16) + 2 * VALUE_BYTES
    }

    fn has_usual_log(&self) -> bool {
        self.has_log_within(1)
    }

    fn limit_links_to(&mut self, index: usize, bytes_a_second: usize) {
        let speed = Speed { bytes_a_second, latency: Duration::ZERO };
        let others = (0..self.seen.len()).filter(|other| *other != index);
        with_network(|network| network.speeds.extend(others.map(|other| ((other, index), speed))));
    }

    /// Gives the leader a `--max-memory` that the keys nearly fill, and returns it.
    fn limit_memory(&mut self) -> usize {
        let limit = self.world.cluster.member(self.leader).keyspace().used_memory() + 5 * VALUE_BYTES;
        while self.world.cluster.with_node(self.leader, |node| node.member.max_memory = Some(limit)).is_none() {
            self.world.run_for(SECOND / 1_000);
        }
        limit
    }

    /// Lets a member miss more than the leader's log, and starts it behind links of this bandwidth.
    fn reboot(&mut self, index: usize, bytes_a_second: usize) {
        self.world.cluster.crash(index);
        self.write_for(3 * SECOND);
        self.limit_links_to(index, bytes_a_second);
        self.world.cluster.start(index);
    }

    fn await_half_of_a_snapshot(&mut self) {
        let half = self.world.cluster.snapshot_bytes + self.keys * VALUE_BYTES / 2;
        self.write_until("half of a snapshot", |it| it.world.cluster.snapshot_bytes >= half);
    }

    fn await_snapshot(&mut self, index: usize) {
        self.write_until("a snapshot", |it| it.seen[index].snapshots > 0);
    }

    /// Waits until a member has caught up, and returns the number of snapshots that it has needed.
    #[track_caller]
    fn catch_up(&mut self, index: usize) -> usize {
        self.write_until("its catching up", |it| {
            let applied = |index| it.world.cluster.applied(index).0;
            it.world.cluster.machines[index].member().is_some() && applied(index) + 1 >= applied(it.bystander)
        });
        self.write_for(SECOND);
        self.seen[index].snapshots
    }

    fn freeze(&mut self, index: usize) {
        self.world.cluster.freeze(index, STALL);
        self.write_for(STALL);
    }

    fn cut_off(&mut self, index: usize) {
        self.world.cluster.cut_off(index);
        self.write_for(STALL);
        self.world.cluster.heal();
    }
}

#[test]
fn one_snapshot_is_enough_at_three_times_the_logs_growth() {
    let mut run = Run::new(3, MANY_KEYS);
    let follower = run.follower(1);
    run.reboot(follower, 3 * GROWTH);
    assert_eq!(run.catch_up(follower), 1);
    assert!(run.is_ready(follower) && run.has_usual_log());
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn one_snapshot_is_enough_across_a_stall_in_the_transfer_or_after_it() {
    for keys in [FEW_KEYS, MANY_KEYS] {
        for (kind, stall) in [("freeze", Run::freeze as fn(&mut Run, usize)), ("partition", Run::cut_off)] {
            for is_in_transfer in [true, false] {
                let mut run = Run::new(3, keys);
                let follower = run.follower(1);
                run.reboot(follower, 3 * GROWTH);
                if is_in_transfer {
                    run.await_half_of_a_snapshot()
                } else {
                    run.await_snapshot(follower)
                }
                stall(&mut run, follower);
                assert_eq!(run.catch_up(follower), 1, "{keys} keys, {kind}, in the transfer: {is_in_transfer}");
                assert!(run.is_ready(follower) && run.has_usual_log());
            }
        }
    }
}

#[test]
fn one_snapshot_is_enough_if_storing_it_takes_as_long_as_sending_it() {
    let mut run = Run::new(3, MANY_KEYS);
    let follower = run.follower(1);
    run.reboot(follower, 3 * GROWTH);
    run.await_half_of_a_snapshot();
    run.freeze(follower);
    let storing = SECOND.mul_f64((MANY_KEYS * VALUE_BYTES) as f64 / (3 * GROWTH) as f64);
    run.world.cluster.set_sync(follower, storing);
    run.await_snapshot(follower);
    run.world.cluster.set_sync(follower, SECOND / 1_000);
    assert_eq!(run.catch_up(follower), 1);
}

#[test]
fn a_follower_and_a_new_learner_catch_up_at_the_same_time() {
    let mut run = Run::new(3, MANY_KEYS);
    let (follower, learner) = (run.follower(1), 3);
    run.reboot(follower, 3 * GROWTH);
    run.await_half_of_a_snapshot();
    run.limit_links_to(learner, 3 * GROWTH);
    join(&mut run.world);
    assert_eq!([follower, learner].map(|index| run.catch_up(index)), [1, 1]);
    assert!(run.has_usual_log());
}

#[test]
fn the_log_for_a_follower_that_dies_is_freed_after_ten_seconds_and_it_returns_with_one_snapshot() {
    let mut run = Run::new(3, MANY_KEYS);
    let follower = run.follower(1);
    run.reboot(follower, 10 * GROWTH);
    run.await_half_of_a_snapshot();
    run.world.cluster.crash(follower);
    run.write_for(9 * SECOND);
    assert!(!run.has_usual_log());
    run.write_for(SECOND * 3 / 2);
    assert!(run.has_usual_log());
    run.world.cluster.start(follower);
    assert_eq!(run.catch_up(follower), 1);
}

#[test]
fn the_log_for_a_follower_that_is_too_slow_is_bounded_and_freed_once_it_is_of_no_use() {
    let mut run = Run::new(3, MANY_KEYS);
    let follower = run.follower(1);
    run.reboot(follower, GROWTH * 2 / 3);
    // Any follower that answers and lags gets three times the usual log.
    run.write_until("a longer log", |it| !it.has_log_within(3));
    run.write_until("a short log", |it| it.has_log_within(3));
    assert_eq!(run.seen[follower].snapshots, 0);
    run.await_snapshot(follower);
    run.write_for(5 * SECOND);
    assert!(run.longest_log <= MANY_KEYS * VALUE_BYTES * 2 / 3 + 5 * GROWTH, "{}", run.longest_log);

    run.world.cluster.speed_up();
    assert_eq!(run.catch_up(follower), 2);
    assert!(run.is_ready(follower) && run.has_usual_log());
}

#[test]
fn a_leader_that_is_replaced_frees_its_log_and_its_successor_sends_one_snapshot() {
    let mut run = Run::new(5, MANY_KEYS);
    let follower = run.follower(1);
    run.reboot(follower, 3 * GROWTH);
    run.await_half_of_a_snapshot();
    assert!(!run.has_usual_log());
    run.cut_off(run.leader);
    assert_eq!(run.catch_up(follower), 1);
    assert!(run.world.cluster.leader_term(run.leader).is_none() && run.has_usual_log());
}

#[test]
fn a_restarted_follower_is_unready_after_a_snapshot_until_it_has_caught_up() {
    let mut run = Run::new(3, MANY_KEYS);
    let follower = run.follower(1);
    run.reboot(follower, 8 * GROWTH);
    assert_eq!(run.catch_up(follower), 1);
    assert!(!run.was_ready_too_soon && run.is_ready(follower));
}

#[test]
fn a_follower_that_was_ready_seconds_ago_is_unready_after_a_snapshot_until_it_has_caught_up() {
    let mut run = Run::new(3, FEW_KEYS);
    let follower = run.follower(1);
    run.limit_links_to(follower, 3 * GROWTH);
    run.freeze(follower);
    assert_eq!(run.catch_up(follower), 1);
    assert!(!run.was_ready_too_soon && run.is_ready(follower));
}

#[test]
fn a_follower_far_away_becomes_ready_after_its_snapshot_and_stays_so() {
    let mut run = Run::new(3, FEW_KEYS);
    let follower = run.follower(1);
    run.reboot(follower, 3 * GROWTH);
    with_network(|network| network.speeds.values_mut().for_each(|speed| speed.latency = SECOND / 10));
    run.await_snapshot(follower);
    run.write_until("its readiness", |it| it.is_ready(follower));
    for _ in 0..12 * SECOND.div_duration_f64(WRITE_INTERVAL) as usize {
        run.step();
        assert!(run.is_ready(follower));
    }
    assert!(!run.was_ready_too_soon && run.seen[follower].snapshots == 1 && run.has_usual_log());
}

#[test]
fn a_follower_becomes_ready_after_its_snapshot_without_any_further_write() {
    for loses_leader in [false, true] {
        let mut run = Run::new(3, FEW_KEYS);
        let follower = run.follower(1);
        run.reboot(follower, 3 * GROWTH);
        while run.world.cluster.machines[follower].duty.snapshot_at.is_none() {
            assert!(run.world.cluster.now < 60 * SECOND, "no snapshot has come");
            run.world.run_for(SECOND / 1_000);
        }
        if loses_leader {
            run.world.cluster.crash(run.leader);
        }
        run.world.run_for(3 * SECOND);
        assert!(run.is_ready(follower), "loses its leader: {loses_leader}");
    }
}

#[test]
fn max_memory_limits_the_log_for_a_follower() {
    let mut run = Run::new(3, FEW_KEYS);
    let (follower, max_memory) = (run.follower(1), run.limit_memory());
    run.reboot(follower, GROWTH / 2);
    run.write_for(6 * SECOND);
    // The manual's 48 MiB, and the entries that are not applied yet.
    let most = max_memory * 2 / 3 + 3 * LOG_BYTES + 2 * VALUE_BYTES;
    assert!((4 * LOG_BYTES..=most).contains(&run.longest_log), "{} of {most}", run.longest_log);
}

#[test]
fn one_snapshot_is_enough_for_keys_that_fill_max_memory_and_nobody_warns() {
    capture_logs();
    let mut run = Run::new(3, MANY_KEYS);
    let follower = run.follower(1);
    run.limit_memory();
    run.reboot(follower, 3 * GROWTH);
    run.await_half_of_a_snapshot();
    run.freeze(follower);
    assert_eq!(run.catch_up(follower), 1);
    assert_eq!([lines_with("receiving a snapshot").len(), lines_with("bandwidth").len()], [1, 0]);
}

#[test]
fn a_second_snapshot_in_a_row_gets_a_warning_that_names_the_bandwidth() {
    capture_logs();
    let mut run = Run::new(3, 5 * FEW_KEYS);
    run.reboot(run.follower(1), GROWTH / 2);
    run.write_until("a second snapshot", |_| lines_with("receiving a snapshot").len() == 2);
    let [warning] = lines_with("needs another snapshot").try_into().expect("one warning");
    let named = warning.rsplit(' ').nth(1).and_then(|word| word.parse::<f64>().ok()).expect("a figure in MB/s");
    assert!((named * 1e6 / (3 * GROWTH) as f64 - 1.0).abs() < 0.1, "{warning}");
}
