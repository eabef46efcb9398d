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
pub(super) struct Core {
    pub(super) replica: Replica,
    pub(super) alive: bool,
    /// The replica's disk, if the run has disks. Without one, a restart loses all data.
    pub(super) disk: Option<Disk<Command>>,
    /// The replica's initial random seed. Each restart derives a new seed from it.
    seed: u64,
    lives: u64,
    /// Whether a simulated fault has ever erased this replica's disk. Such a replica is not expected to catch up,
    /// because its peers ignore a member that has lost its data.
    pub(super) is_wiped: bool,
    pub(super) clock: Clock,
    /// The inputs that have queued up while the replica is paused. `None` if it is not paused.
    pub(super) paused: Option<VecDeque<Input>>,
    /// A stale clock reading from the start of a pause, which the replica uses in its first step after resuming. Only
    /// set by tests that deliberately inject this mistake (`ClockReadTooEarly`).
    pub(super) clock_read_at: Option<Duration>,
    /// The time at which the replica's next timer fires, on the simulator's clock.
    pub(super) deadline: Duration,
    /// The arrival time of the previous datagram to this replica. Used to deliver datagrams in order, except for those
    /// that a network fault delays.
    pub(super) last_in: Duration,
}

impl Core {
    /// Creates an in-process replica at the start of a run. Its clock gets a random initial value from the generator
    /// `starts`, and a random drift from `rates`. The drift is at most `drift_ppb` parts per billion.
    pub(super) fn start(
        id: Id,
        peers: &[Id],
        options: Options,
        drift_ppb: u64,
        starts: &mut StreamRng,
        rates: &mut StreamRng,
    ) -> Core {
        // Start each clock at a different value, to expose code that assumes synchronized clocks.
        let clock_start = Duration::from_millis(starts.random_range(0..100_000_000));
        let start = Time::from_epoch(clock_start);
        let seed = starts.random();
        let mut core = Core {
            replica: Replica::new(id, peers, options, seed, start),
            alive: true,
            disk: None,
            seed,
            lives: 1,
            is_wiped: false,
            clock: Clock {
                start: clock_start,
                rate_ppb: rates.random_range(TRUE_RATE_PPB - drift_ppb..=TRUE_RATE_PPB + drift_ppb),
            },
            paused: None,
            clock_read_at: None,
            deadline: Duration::ZERO,
            last_in: Duration::ZERO,
        };
        core.note_deadline();
        core
    }

    pub(super) fn options(&self) -> Options {
        self.replica.view().options()
    }

    /// Restarts the replica at `now` with the state from its disk, or with none.
    ///
    /// # Panics
    ///
    /// If the state from the disk is invalid.
    pub(super) fn start_again(&mut self, now: Duration, restored: Option<Restored>) {
        let view = self.replica.view();
        let (id, members) = (view.id(), view.consensus().members());
        let peers = members.peers().to_vec();
        let options = self.options();
        self.lives += 1;
        let (seed, clock) = (self.seed.wrapping_add(self.lives), self.clock.shows(now));
        self.replica = match restored {
            Some(restored) => Replica::restore(id, &peers, options, restored, seed, clock)
                .unwrap_or_else(|problem| panic!("{id} cannot start again: {problem}")),
            None => Replica::new(id, &peers, options, seed, clock),
        };
        self.alive = true;
        self.paused = None;
        self.note_deadline();
    }

    pub(super) fn acts(&self) -> bool {
        self.alive && self.paused.is_none()
    }

    pub(super) fn note_deadline(&mut self) {
        self.deadline = self.clock.reached(self.replica.deadline());
    }
}
