//! Replicas that run inside the simulator's process. Each replica has its own clock, which starts at a random value and
//! may drift.

use std::collections::VecDeque;
use std::time::Duration;

use rand::RngExt;

use crate::world::random::StreamRng;
use leasekv::consensus::Time;
use leasekv::id::Id;
use leasekv::kv::Command;
use leasekv::machine::clock::{Clock, TRUE_RATE_PPB};
use leasekv::machine::disk::Disk;
use leasekv::replica::{Input, Options, Replica, Restored};

/// A replica that runs inside the simulator's process, with its own clock and an optional simulated disk.
pub(super) struct SimNode {
    pub(super) replica: Replica,
    pub(super) alive: bool,
    /// The replica's disk, if the run has disks. Without one, a restart loses all data.
    pub(super) disk: Option<Disk<Command>>,
    /// The replica's initial random seed. Each restart derives a new seed from it.
    seed: u64,
    start_count: u64,
    /// Whether a simulated fault has ever erased this replica's disk. Such a replica is not expected to catch up,
    /// because its peers ignore a member that has lost its data.
    pub(super) is_wiped: bool,
    pub(super) clock: Clock,
    /// The inputs that have queued up while the replica is paused. `None` if it is not paused.
    pub(super) paused: Option<VecDeque<Input>>,
    /// The time at which the replica's next timer fires, on the simulator's clock.
    pub(super) deadline: Duration,
    /// The arrival time of the previous datagram to this replica. Used to deliver datagrams in order, except for those
    /// that a network fault delays.
    pub(super) last_arrival: Duration,
}

impl SimNode {
    /// Creates an in-process replica at the start of a run. Its clock gets a random initial value from the generator
    /// `clock_rng`, and a random drift from `drift_rng`. The drift is at most `drift_ppb` parts per billion.
    pub(super) fn start(
        id: Id,
        peers: &[Id],
        options: Options,
        drift_ppb: u64,
        clock_rng: &mut StreamRng,
        drift_rng: &mut StreamRng,
    ) -> SimNode {
        // Start each clock at a different value, to expose code that assumes synchronized clocks.
        let clock_start = Duration::from_millis(clock_rng.random_range(0..100_000_000));
        let start = Time::from_epoch(clock_start);
        let seed = clock_rng.random();
        let mut node = SimNode {
            replica: Replica::new(id, peers, options, seed, start),
            alive: true,
            disk: None,
            seed,
            start_count: 1,
            is_wiped: false,
            clock: Clock {
                start: clock_start,
                rate_ppb: drift_rng.random_range(TRUE_RATE_PPB - drift_ppb..=TRUE_RATE_PPB + drift_ppb),
            },
            paused: None,
            deadline: Duration::ZERO,
            last_arrival: Duration::ZERO,
        };
        node.update_deadline();
        node
    }

    pub(super) fn options(&self) -> Options {
        self.replica.view().options()
    }

    /// Restarts the replica at `now` with the state from its disk, or with none.
    ///
    /// # Panics
    ///
    /// If the state from the disk is invalid.
    pub(super) fn restart(&mut self, now: Duration, restored: Option<Restored>) {
        let view = self.replica.view();
        let (id, members) = (view.id(), view.consensus().members());
        let peers = members.peers().to_vec();
        let options = self.options();
        self.start_count += 1;
        let (seed, clock) = (self.seed.wrapping_add(self.start_count), self.clock.read(now));
        self.replica = match restored {
            Some(restored) => Replica::restore(id, &peers, options, restored, seed, clock)
                .unwrap_or_else(|problem| panic!("{id} cannot restart: {problem}")),
            None => Replica::new(id, &peers, options, seed, clock),
        };
        self.alive = true;
        self.paused = None;
        self.update_deadline();
    }

    pub(super) fn is_running(&self) -> bool {
        self.alive && self.paused.is_none()
    }

    pub(super) fn update_deadline(&mut self) {
        self.deadline = self.clock.true_time_at(self.replica.deadline());
    }
}
