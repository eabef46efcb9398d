//! Tests that a replica applies a large backlog of committed entries in several steps. Clients must not see the
//! intermediate states.

use std::time::Duration;

use leasekv::consensus::options::Storage;
use leasekv::consensus::{Index, Time};
use leasekv::id::Id;
use leasekv::kv::{Answer, Operation, Outcome, Request};
use leasekv::replica::{Options, Replica};

use crate::disk::Disk;
use crate::machine::{Machine, submit};
use crate::pinned;

const PUTS: u64 = 3_000;
/// The most entries that the test lets the replica apply in one step. It is half of `PUTS`, so applying all puts must
/// take several steps.
const MAX_APPLIED_PER_STEP: u64 = 1_500;

fn request(number: u64, operation: Operation) -> Request {
    Request { client: Id(0x100), mid: number.to_string(), operation }
}

/// A replica without peers, whose writes are durable immediately.
struct SingleReplica {
    replica: Replica,
    disk: Disk<leasekv::kv::Command>,
    now: Time,
}

impl SingleReplica {
    /// Runs the replica until it has nothing more to write to disk. Returns its answers to clients.
    fn run_until_synced(&mut self) -> Vec<Answer> {
        let mut answers = Machine::advance(&mut self.replica, self.now).answers;
        while let Some(write) = Machine::writes(&mut self.replica) {
            self.disk.start_write(Duration::ZERO, write);
            let number = self.disk.end_sync();
            Machine::durable(&mut self.replica, self.now, number);
            answers.extend(Machine::advance(&mut self.replica, self.now).answers);
        }
        answers
    }

    /// Advances the time to the replica's next deadline.
    fn run_to_deadline(&mut self) -> Vec<Answer> {
        self.now = self.now.max(Machine::deadline(&self.replica));
        self.run_until_synced()
    }
}

/// A replica that has just restarted, with a long log on its disk.
fn restarted_with_long_log(options: &Options) -> SingleReplica {
    let now = Time::from_epoch(Duration::from_secs(1));
    let mut alone =
        SingleReplica { replica: <Replica as Machine>::new(Id(0), &[], options, 7, now), disk: Disk::default(), now };
    while !alone.replica.view().consensus().is_leader() {
        alone.run_to_deadline();
    }
    for number in 0..PUTS {
        let operation = Operation::Put { key: format!("key {}", number % 10), value: number.to_string() };
        submit(&mut alone.replica, alone.now, request(number, operation));
        alone.run_until_synced();
    }
    let stored = alone.disk.restored().expect("it has been here");
    alone.replica = <Replica as Machine>::restore(Id(0), &[], options, stored, 8, alone.now);
    assert_eq!(alone.replica.view().commit_index(), Index::ZERO);
    alone
}

#[test]
fn a_long_log_is_applied_in_slices() {
    let mut options = pinned::replica();
    options.consensus.storage = Storage::Stable;
    let mut alone = restarted_with_long_log(&options);
    let mut slices = 0;
    let mut asked = 0;
    let mut before = Index::ZERO;
    while alone.replica.view().service().applied().0 < PUTS {
        if alone.replica.view().consensus().is_leader() && asked < 5 {
            let key = format!("key {}", asked % 10);
            let get = request(PUTS + asked, Operation::Get { key });
            submit(&mut alone.replica, alone.now, get);
            asked += 1;
        }
        let answers = alone.run_to_deadline();
        let view = alone.replica.view();
        let applied = view.service().applied();
        assert!(applied.0 - before.0 <= MAX_APPLIED_PER_STEP, "{before} to {applied}");
        if applied > before && applied < view.commit_index() {
            slices += 1;
            assert!(Machine::deadline(&alone.replica) <= alone.now, "the rest is due at once");
        }
        for answer in answers {
            let number: u64 = answer.mid.parse().expect("a number");
            if number < PUTS {
                assert_eq!(number, PUTS - 1, "the disk knows of all other answers");
                continue;
            }
            let expected = (PUTS - 10 + (number - PUTS)).to_string();
            assert_eq!(answer.outcome, Outcome::Value(expected), "{}", answer.mid);
            assert_eq!(applied, view.commit_index());
        }
        before = applied;
    }
    assert!(slices >= 2 && asked > 0, "{slices} slices, {asked} gets");
}
