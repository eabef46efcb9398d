//! A simulated machine that runs one server.

use std::time::Duration;

use rand::RngExt;
use rand::rngs::Xoshiro256PlusPlus;

use super::copies::Backup;
use super::process::Process;
use super::service::Duty;
use super::system::Host;
use super::timekeeping::Timekeeping;
use crate::member::{Batch, Member};
use crate::server::process::node::Node;
use leasekv::consensus::{Members, RoleName, Term, Time};
use leasekv::id::Id;
use leasekv::machine::clock::{Clock, TRUE_RATE_PPB, TimeOfDay};
use leasekv::machine::disk::{Disk, DiskFaults, DiskOp};

/// The maximum error of a clock's rate, in parts per billion.
pub(super) const DRIFT_PPB: u64 = 900_000;

pub(crate) struct Machine {
    pub(crate) host: Host,
    pub(crate) process: Option<Process>,
    /// A counter that increases whenever the process ends. Events scheduled under an older value are ignored.
    pub(crate) life: u64,
    /// The process's next [`Turn`](super::event::Event::Turn): `(time, number)`.
    pub(crate) alarm: (Duration, u64),
    pub(crate) frozen_until: Duration,
    /// Whether the machine is out of use: it has not joined yet, was removed, or is lost.
    pub(crate) is_off: bool,
    pub(crate) duty: Duty,
    pub(crate) disk: Disk<Batch>,
    /// The time of the disk event that is already scheduled, such as the end of a sync; `Duration::MAX` if there is
    /// none.
    pub(crate) disk_at: Duration,
    /// Whether the disk was emptied or replaced by an old copy. The other members must refuse this member then.
    pub(crate) has_lost_data: bool,
    pub(crate) backup: Option<Backup>,
    /// The number of voters, as this member last saw it. During a membership change, this is the smaller of the old and
    /// the new number.
    pub(crate) voter_count: usize,
    /// Whether the member is the only voter, or has not yet synced the change that has ended that.
    pub(crate) may_restart_alone: bool,
    pub(crate) timekeeping: Timekeeping,
    /// The last term that this member has led beyond a later leader's election, and that moment on its own clock.
    pub(crate) deposed: Option<(Term, Time)>,
    /// The member's role, log format version and leader, as last printed.
    pub(crate) last_logged: (RoleName, u32, Option<Id>),
}

impl Machine {
    pub(crate) fn new(initial_members: Members, rng: &mut Xoshiro256PlusPlus) -> Machine {
        let rates = TRUE_RATE_PPB - DRIFT_PPB..=TRUE_RATE_PPB + DRIFT_PPB;
        let start = Duration::from_millis(rng.random_range(100_000..110_000));
        Machine {
            host: Host {
                index: usize::from(initial_members.own_id().0),
                clock: Clock { start, rate_ppb: rng.random_range(rates) },
                wall_clock: TimeOfDay { ahead_ms: random_offset_ms(rng) },
            },
            process: None,
            life: 0,
            alarm: (Duration::MAX, 0),
            frozen_until: Duration::ZERO,
            is_off: false,
            duty: Duty::default(),
            may_restart_alone: initial_members.is_sole_voter(),
            disk: Disk::new(initial_members, DiskFaults::default(), None, rng),
            disk_at: Duration::MAX,
            has_lost_data: false,
            backup: None,
            voter_count: 0,
            deposed: None,
            timekeeping: Timekeeping::default(),
            last_logged: (RoleName::Follower, 0, None),
        }
    }

    pub(crate) fn node(&self) -> Option<&Node> {
        self.process.as_ref()?.node()
    }

    pub(crate) fn member(&self) -> Option<&Member> {
        self.node().map(|node| &node.member)
    }

    /// Gives this machine's wall clock a new random offset from the true time.
    pub(crate) fn skew_wall_clock(&mut self, rng: &mut Xoshiro256PlusPlus) {
        self.host.wall_clock.ahead_ms = random_offset_ms(rng);
    }

    /// Converts the simulation's time to that of the running member.
    pub(crate) fn member_time(&self, now: Duration) -> Time {
        let started = self.process.as_ref().expect("it runs").started;
        Time::from_epoch(self.host.clock.read(now).since(started))
    }

    /// The inverse of [`member_time`](Self::member_time).
    pub(crate) fn true_time(&self, time: Time) -> Duration {
        let started = self.process.as_ref().expect("it runs").started;
        self.host.clock.true_time_at(started + time.since_epoch())
    }

    /// Whether a wrong directory makes this member a sole voter. It then elects itself and commits in a log of its own, so
    /// Raft's invariants do not apply. Its clients are still checked.
    pub(crate) fn has_forked(&self) -> bool {
        self.has_lost_data && self.member().is_some_and(|it| it.members().is_sole_voter())
    }

    pub(crate) fn takes_part(&self, now: Duration) -> bool {
        self.node().is_some_and(|node| node.peers.takes_part(self.member_time(now)))
    }

    /// Passes what the server has stored in its last turn to the disk.
    pub(crate) fn store(&mut self, now: Duration, rng: &mut Xoshiro256PlusPlus) {
        let Some(Node { member, directory, .. }) = self.process.as_mut().and_then(Process::node_mut) else {
            return;
        };
        let mut write = None;
        for op in directory.queued.drain(..) {
            match op {
                DiskOp::Metadata(values) => self.disk.queue_metadata(values),
                DiskOp::RaiseFormat(format) => self.disk.raise_format(format),
                DiskOp::Write(new, commit) => {
                    if new.snapshot.is_some() {
                        self.duty.snapshot_at = Some(now);
                    }
                    assert!(write.replace((new, commit)).is_none(), "a turn has one write");
                }
                DiskOp::Snapshot(_) => unreachable!("snapshots are taken below"),
            }
        }
        // Store a snapshot only now and then, so that the leader often has none when a follower needs one. As
        // in a real directory, larger ones are rarer.
        let (consensus, interval) = (member.consensus(), 16 * (1 + member.keyspace().bytes() as u64 / 200_000));
        let is_due = consensus.log().base().index > consensus.snapshot_last().index
            && consensus.log().commit_index().0.is_multiple_of(interval);
        let snapshot = || match is_due {
            true => member.take_snapshot(),
            false => member.snapshot_to_store(),
        };
        self.disk.submit(now, write, snapshot, rng);
    }

    /// Records how many voters the member sees.
    pub(crate) fn note_step(&mut self) {
        let Some(node) = self.process.as_ref().and_then(Process::node) else {
            return;
        };
        let consensus = node.member.consensus();
        let (members, log) = (consensus.members(), consensus.log());
        let committed = log.configuration_at(log.commit_index()).map_or(usize::MAX, |it| it.voters().count());
        self.voter_count = members.voters().len().min(committed);
        let is_stored = log.durable_index() >= log.configuration_index();
        self.may_restart_alone = members.is_sole_voter() || self.may_restart_alone && !is_stored;
    }
}

/// Picks a random offset for a wall clock, in milliseconds: often small, sometimes hours.
fn random_offset_ms(rng: &mut Xoshiro256PlusPlus) -> i64 {
    let most = [300, 300, 60_000, 5 * 3_600_000][rng.random_range(0..4)];
    rng.random_range(-most..=most)
}
