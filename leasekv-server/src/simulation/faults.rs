//! Injects random faults into the simulated test cluster.

use std::time::Duration;

use rand::RngExt;
use rand::rngs::Xoshiro256PlusPlus;

use super::cluster::{Cluster, MAX_MACHINES, id};
use super::coverage::Case;
use super::event::Event;
use super::link_faults::{self, LinkFault};
use super::operators::Operators;
use super::service::RECONNECT_TIME;
use super::system::delays::Wait;
use super::system::network::Speed;
use super::system::with_network;
use super::world::Plan;
use super::{pick, pick_some};
use leasekv::consensus::Change;
use leasekv::machine::disk::DiskFaults;

/// Durations of a sync in microseconds: on fast disks, on busy ones, and on nearly unusable ones.
const SYNC_TIMES_US: [u64; 8] = [300, 300, 1_000, 20_000, 80_000, 100_000, 1_000_000, 3_000_000];

/// The faults that runs and scenarios can cause. Each is recorded for the checks of the [service](super::service).
impl Cluster {
    /// Puts a machine on the far side of the partition.
    pub(crate) fn cut_off(&mut self, index: usize) {
        self.log(|| format!("{index} is cut off"));
        self.disturb(Duration::ZERO);
        let sides = with_network(|network| network.sides);
        with_network(|network| network.sides[index] = false);
        // Those that are cut off reach each other. So this heals a cut between this member and the earlier ones.
        if sides[index] && sides[..self.machines.len()].contains(&false) {
            let duty = &mut self.machines[index].duty;
            duty.connected_at = duty.connected_at.max(self.now + RECONNECT_TIME);
        }
    }

    pub(crate) fn reconnect(&mut self, index: usize) {
        if !with_network(|network| std::mem::replace(&mut network.sides[index], true)) {
            self.log(|| format!("{index} is connected again"));
            self.disturb(Duration::ZERO);
            let duty = &mut self.machines[index].duty;
            duty.connected_at = duty.connected_at.max(self.now + RECONNECT_TIME);
        }
    }

    pub(crate) fn heal(&mut self) {
        (0..MAX_MACHINES).for_each(|index| self.reconnect(index));
    }

    /// Resets all connections between a member and the others.
    pub(crate) fn break_connections(&mut self, index: usize) {
        self.log(|| format!("the connections of {index} are reset"));
        self.disturb(Duration::ZERO);
        with_network(|network| network.reset_links(index));
    }

    /// Lets a process stand still. Its sockets and its disk go on.
    pub(crate) fn freeze(&mut self, index: usize, duration: Duration) {
        self.log(|| format!("{index} stands still for {duration:?}"));
        self.disturb(Duration::ZERO);
        let machine = &mut self.machines[index];
        let before = machine.frozen_until.max(self.now);
        machine.frozen_until = before.max(self.now + duration);
        machine.duty.note_freeze(before..machine.frozen_until);
        with_network(|network| network.delays.begin(Wait::Turn(index), self.now));
    }

    /// Lets all other members stand still, so that a leader loses its quorum and may get it back.
    pub(crate) fn freeze_others(&mut self, index: usize, duration: Duration) {
        for other in 0..self.machines.len() {
            if other != index && self.machines[other].process.is_some() {
                self.freeze(other, duration);
            }
        }
    }

    pub(crate) fn set_sync(&mut self, index: usize, sync: Duration) {
        self.machines[index].disk.set_sync_duration(sync);
        self.note_sync(index, sync);
    }

    /// Makes a disk fast and reliable again.
    pub(crate) fn repair_disk(&mut self, index: usize) {
        self.machines[index].disk.clear_faults();
        self.note_sync(index, Duration::ZERO);
    }

    fn note_sync(&mut self, index: usize, sync: Duration) {
        let duty = &mut self.machines[index].duty;
        duty.slowest_sync = duty.slowest_sync.max(sync);
        // A sync that has begun takes its time, with a jitter of a fifth.
        let before = std::mem::replace(&mut duty.sync, sync);
        self.disturb(before * 6 / 5);
    }

    /// Makes the ways between all machines equally slow.
    pub(crate) fn limit_bandwidth(&mut self, bytes_a_second: usize) {
        self.log(|| format!("all links carry {bytes_a_second} bytes a second"));
        self.disturb(Duration::ZERO);
        let (speed, count) = (Speed { bytes_a_second, latency: Duration::ZERO }, self.machines.len());
        let ways = (0..count).flat_map(|from| (0..count).map(move |to| ((from, to), speed)));
        with_network(|network| network.speeds.extend(ways));
    }

    pub(crate) fn speed_up(&mut self) {
        if !with_network(|network| std::mem::take(&mut network.speeds)).is_empty() {
            self.disturb(Duration::ZERO);
        }
    }

    /// Ends all faults but stalls of connections, and starts all members that do not run. In 30 % of the runs that are not quiet, all
    /// members crash once more first.
    pub(crate) fn end_faults(&mut self) {
        self.is_calm = true;
        self.end_swap();
        self.heal();
        self.speed_up();
        with_network(|network| network.handshake_delays.clear());
        let lose_power = self.rng.random_bool(0.3) && !self.plan.is_quiet;
        self.log(|| format!("nothing breaks any more; all lose power first: {lose_power}"));
        for index in 0..self.machines.len() {
            self.repair_disk(index);
            if self.machines[index].process.as_ref().is_some_and(|it| lose_power || it.is_stopping()) {
                self.crash(index);
            }
        }
        (0..self.machines.len()).for_each(|index| self.start(index));
    }
}

#[derive(Clone, Copy, Debug)]
enum Fault {
    Crash,
    PowerCut,
    Partition,
    Freeze,
    FreezeOthers,
    SlowDisk,
    WrongRate,
    WrongTimeOfDay,
    FailingDisk,
    Backup,
    OldCopy,
    LostData,
    Stop,
    Handover,
    Link(LinkFault),
}

/// The random faults of a run.
#[derive(Debug)]
pub(super) struct Faults {
    /// Those that take part, each as often as its weight.
    kinds: Vec<Fault>,
    /// The longest that one lasts, and the longest pause between two.
    longest_ms: u64,
    longest_pause_ms: u64,
}

impl Faults {
    pub(super) fn new(plan: &Plan, rng: &mut Xoshiro256PlusPlus) -> Faults {
        let mut groups: Vec<&[Fault]> = vec![
            &[Fault::Crash; 4],
            &[Fault::PowerCut; 2],
            &[Fault::Partition; 3],
            &[Fault::Freeze; 2],
            &[Fault::FreezeOthers; 2],
            &[Fault::SlowDisk; 2],
            &[Fault::WrongRate, Fault::WrongTimeOfDay],
            &[Fault::FailingDisk; 2],
            &[Fault::Backup, Fault::Backup, Fault::OldCopy, Fault::OldCopy, Fault::LostData, Fault::LostData],
            &[Fault::Stop; 2],
            &[Fault::Handover; 2],
        ];
        if plan.has_connection_faults {
            groups.extend::<[&[Fault]; 4]>([
                &[Fault::Link(LinkFault::Slow); 4],
                &[Fault::Link(LinkFault::Stall); 3],
                &[Fault::Link(LinkFault::LateHandshake); 2],
                &[Fault::Link(LinkFault::Reset); 6],
            ]);
        }
        let longest_pause_ms = if plan.is_short { 600 } else { 1_500 };
        match plan.is_varied {
            true => Faults {
                kinds: pick_some(&groups, rng).concat(),
                longest_ms: pick(&[longest_pause_ms, 1_500], rng),
                longest_pause_ms,
            },
            false => Faults { kinds: groups.concat(), longest_ms: longest_pause_ms, longest_pause_ms },
        }
    }
}

/// Causes a random fault, and schedules the next one.
pub(super) fn inject_fault(cluster: &mut Cluster, faults: &Faults, operators: &mut Operators) {
    cluster.end_swap();
    let used = cluster.connections.open().next().map(|it| it.member).filter(|it| !cluster.machines[*it].is_off);
    let index = match (cluster.rng.random_bool(0.5), used) {
        (true, Some(used)) if cluster.plan.is_quiet => used,
        (true, _) => cluster.leader(),
        (false, _) => cluster.any_machine(),
    };
    let for_a_while = Duration::from_millis(cluster.rng.random_range(1..faults.longest_ms));
    match pick(&faults.kinds, &mut cluster.rng) {
        Fault::Crash => cluster.crash_for(index, for_a_while),
        Fault::PowerCut => {
            cluster.log(|| "all lose power".to_owned());
            for index in 0..cluster.machines.len() {
                cluster.crash_for(index, for_a_while);
            }
        }
        Fault::Partition => {
            cluster.partition_id = cluster.next_number();
            let partition_id = cluster.partition_id;
            cluster.heal();
            cluster.cut_off(index);
            // Each member that joined after the cluster's creation has a 30 % chance of being cut off along with
            // `index`.
            for new in cluster.initial_members..cluster.machines.len() {
                if cluster.rng.random_bool(0.3) {
                    cluster.cut_off(new);
                }
            }
            cluster.schedule(for_a_while, Event::Heal { partition_id });
            if cluster.rng.random() {
                cluster.break_connections(index);
            }
        }
        Fault::Freeze => cluster.freeze(index, for_a_while),
        Fault::FreezeOthers => cluster.freeze_others(index, for_a_while),
        Fault::SlowDisk => {
            let sync = Duration::from_micros(SYNC_TIMES_US[cluster.rng.random_range(0..SYNC_TIMES_US.len())]);
            let disks = match cluster.rng.random_bool(0.3) {
                true => 0..cluster.machines.len(),
                false => index..index + 1,
            };
            cluster.log(|| format!("syncs take {sync:?} at {disks:?}"));
            for index in disks {
                cluster.set_sync(index, sync);
            }
        }
        Fault::WrongRate => {
            let (follower, permille) = (cluster.any_machine(), [917, 1_083, 1_083][cluster.rng.random_range(0..3)]);
            cluster.slew_clock(follower, permille, for_a_while);
        }
        Fault::WrongTimeOfDay => {
            let Cluster { machines, rng, .. } = cluster;
            machines[index].skew_wall_clock(rng);
            let ahead_ms = cluster.machines[index].host.wall_clock.ahead_ms;
            cluster.log(|| format!("{index}'s time of day is {ahead_ms} ms ahead"));
        }
        Fault::FailingDisk => {
            let share = cluster.rng.random_range(0.0..0.1);
            cluster.log(|| format!("{index}'s disk fails in {share:.3} of its syncs"));
            cluster.machines[index].disk.set_faults(DiskFaults { fail: share, full: share, ..DiskFaults::default() });
        }
        Fault::Backup => {
            if cluster.rng.random() {
                cluster.crash_for(index, for_a_while);
            }
            cluster.back_up(index);
        }
        Fault::OldCopy => {
            let count = cluster.machines.len();
            if let Some(index) = (index..count).chain(0..index).find(|it| cluster.may_swap(*it)) {
                cluster.begin_swap(index);
            }
        }
        Fault::LostData => replace_directory(cluster, operators, index, for_a_while),
        Fault::Stop => cluster.stop(index, Some(for_a_while)),
        Fault::Handover => {
            cluster.log(|| format!("{index} is asked to hand over"));
            cluster.disturb(Duration::ZERO);
            cluster.with_node(index, |node| node.member.begin_transfer(None));
        }
        Fault::Link(fault) => link_faults::inject_fault(cluster, index, fault),
    }
    // Each member has a backup from the first fault on, so that it can be old enough within a short run.
    for index in 0..cluster.machines.len() {
        if cluster.machines[index].backup.is_none() {
            cluster.back_up(index);
        }
    }
    let next = Duration::from_millis(cluster.rng.random_range(50..faults.longest_pause_ms));
    cluster.schedule(next, Event::Fault);
}

/// Crashes a leader between the parts of an outcome, or makes it stop or change the configuration. Random faults
/// rarely hit that moment.
pub(super) fn interrupt_outcome(cluster: &mut Cluster, index: usize) {
    let member = cluster.machines[index].member();
    if member.is_none_or(|it| !it.is_logging_outcome()) {
        return;
    }
    cluster.log(|| format!("{index} is interrupted in an outcome"));
    match cluster.rng.random_range(0..4) {
        0 => {
            cluster.coverage.count(Case::ResignationBetweenParts);
            let down = Duration::from_millis(cluster.rng.random_range(1..500));
            cluster.stop(index, Some(down));
        }
        1 => {
            _ = cluster.with_node(index, |node| {
                let consensus = node.member.consensus_mut();
                // This is a millisecond less, unless that would be no lease.
                let lease = consensus.lease_duration().max(Duration::from_millis(3)) - Duration::from_millis(1);
                let change = Change::Lease(lease);
                let present = consensus.log().configuration();
                if let Some(Ok(next)) = present.map(|it| it.with_change(&change))
                    && consensus.may_configure()
                {
                    consensus.propose_configuration(next);
                }
            })
        }
        _ => {
            let down = Duration::from_millis(cluster.rng.random_range(1..500));
            cluster.crash_for(index, down);
        }
    }
}

/// Replaces a member's directory by an old copy or an empty directory. Does nothing if half of the members or
/// more would then have lost data.
fn replace_directory(cluster: &mut Cluster, operators: &mut Operators, index: usize, for_a_while: Duration) {
    let members = cluster.members();
    let others = cluster.machines.iter().enumerate();
    let others = others.filter(|(other, node)| *other != index && node.has_lost_data);
    // Skip this fault unless a majority of the voters would still have their data; otherwise the cluster could not
    // recover. During a membership change, members can disagree on the number of voters, so use the lowest number.
    let voters = members.voters().iter().map(|id| cluster.machine(*id).voter_count);
    let voters = voters.fold(members.voters().len(), usize::min);
    if 2 * (others.count() + 1) >= voters || !members.is_voter(id(index)) {
        return;
    }
    operators.cancel_goals();
    cluster.crash_for(index, for_a_while);
    let mut others = members.peers().iter().map(|it| usize::from(it.0)).filter(|it| *it != index);
    let backup = cluster.machines[index].backup.as_ref().filter(|it| !it.may_lead_alone);
    if backup.is_some_and(|backup| others.all(|peer| backup.is_stored_at(peer))) && cluster.rng.random_bool(0.8) {
        cluster.coverage.count(Case::LastingCopy);
        return cluster.restore(index);
    }
    cluster.log(|| format!("{index} loses its directory"));
    cluster.machines[index].has_lost_data = true;
    // A server that was started with `--join` would return under a new ID. A cluster's only founder would serve as another
    // cluster until a peer calls, which `sole_voters` plays without the random clients.
    match index >= cluster.initial_members || cluster.initial_members == 1 {
        true => cluster.switch_off(index),
        false => cluster.machines[index].disk.wipe(&mut cluster.rng),
    }
}
