//! Injects random faults into the simulated test cluster.

use std::time::Duration;

use rand::RngExt;

use super::cluster::{Cluster, id};
use super::connections;
use super::coverage::Case;
use super::event::Event;
use super::operators::Operators;
use leasekv::consensus::Change;
use leasekv::machine::disk::DiskFaults;

/// Durations of a sync in microseconds: on fast disks, on busy ones, and on nearly unusable ones.
const SYNC_TIMES_US: [u64; 8] = [300, 300, 1_000, 20_000, 80_000, 100_000, 1_000_000, 3_000_000];

/// Causes a random fault, and schedules the next one.
pub(super) fn inject_fault(cluster: &mut Cluster, operators: &mut Operators) {
    let index = match cluster.rng.random_bool(0.5) {
        true => cluster.leader(),
        false => cluster.any_machine(),
    };
    let longest_ms = if cluster.plan.is_short { 600 } else { 1_500 };
    let for_a_while = Duration::from_millis(cluster.rng.random_range(1..longest_ms));
    let kinds = if cluster.plan.has_connection_faults { 20 } else { 11 };
    match cluster.rng.random_range(0..kinds) {
        0 | 1 => cluster.crash_for(index, for_a_while),
        2 => {
            cluster.log(|| "all lose power".to_owned());
            for index in 0..cluster.nodes.len() {
                cluster.crash_for(index, for_a_while);
            }
        }
        3 => {
            cluster.log(|| format!("{index} is cut off for {for_a_while:?}"));
            cluster.partition_id = cluster.next_number();
            let partition_id = cluster.partition_id;
            cluster.sides.fill(true);
            cluster.sides[index] = false;
            // Each member that joined after the cluster's creation has a 30 % chance of being cut off along with
            // `index`.
            for new in cluster.initial_members..cluster.nodes.len() {
                cluster.sides[new] &= cluster.rng.random_bool(0.7);
            }
            cluster.schedule(for_a_while, Event::Heal { partition_id });
            if cluster.rng.random() {
                cluster.break_connections(index);
            }
        }
        4 => {
            cluster.log(|| format!("{index} stands still for {for_a_while:?}"));
            // Never shorten an ongoing pause. Events have already been postponed to its end, and newer events would
            // overtake them.
            let node = &mut cluster.nodes[index];
            node.paused_until = node.paused_until.max(cluster.now + for_a_while);
        }
        5 => {
            let sync = Duration::from_micros(SYNC_TIMES_US[cluster.rng.random_range(0..SYNC_TIMES_US.len())]);
            let disks = match cluster.rng.random_bool(0.3) {
                true => 0..cluster.nodes.len(),
                false => index..index + 1,
            };
            cluster.log(|| format!("syncs take {sync:?} at {disks:?}"));
            for index in disks {
                cluster.nodes[index].disk.set_sync_duration(sync);
            }
        }
        6 => {
            let Cluster { nodes, rng, .. } = cluster;
            nodes[index].skew_wall_clock(rng);
            let ahead_ms = cluster.nodes[index].wall_clock.ahead_ms;
            cluster.log(|| format!("{index}'s time of day is {ahead_ms} ms ahead"));
        }
        7 => {
            let share = cluster.rng.random_range(0.0..0.1);
            cluster.log(|| format!("{index}'s disk fails in {share:.3} of its syncs"));
            cluster.nodes[index].disk.set_faults(DiskFaults { fail: share, full: share, ..DiskFaults::default() });
        }
        8 => {
            // Crash the member and back up its directory. A later fault may restore this backup, which is stale by
            // then.
            cluster.crash_for(index, for_a_while);
            let Cluster { nodes, rng, .. } = cluster;
            let node = &mut nodes[index];
            node.backup = Some((node.disk.copy(rng), node.metadata.clone()));
            cluster.log(|| format!("somebody copies {index}'s directory"));
        }
        9 => replace_directory(cluster, operators, index, for_a_while),
        10 => {
            cluster.log(|| format!("{index} resigns"));
            cluster.with_member(index, |member, now| member.resign(now));
        }
        _ => connections::inject_fault(cluster, index),
    }
    let next = Duration::from_millis(cluster.rng.random_range(50..longest_ms));
    cluster.schedule(next, Event::Fault);
    // A real server exits once its orderly shutdown is complete. Simulate that with a crash.
    for index in 0..cluster.nodes.len() {
        let member = cluster.nodes[index].member.as_ref();
        if member.is_some_and(|member| member.has_resigned()) {
            cluster.crash_for(index, for_a_while);
        }
    }
}

/// Crashes a leader between the parts of an outcome, or makes it resign or change the configuration. Random faults
/// rarely hit that moment.
pub(super) fn interrupt_outcome(cluster: &mut Cluster, index: usize) {
    let member = cluster.nodes[index].member.as_ref();
    if member.is_none_or(|it| it.requests.unfinished().is_none()) {
        return;
    }
    cluster.log(|| format!("{index} is interrupted in an outcome"));
    match cluster.rng.random_range(0..4) {
        0 => {
            cluster.coverage.count(Case::ResignationBetweenParts);
            cluster.with_member(index, |member, now| member.resign(now));
        }
        1 => cluster.with_member(index, |member, _| {
            let consensus = &mut member.core.consensus;
            let change = Change::Lease(consensus.lease_duration() - Duration::from_millis(1));
            let present = consensus.log().configuration();
            if let Some(Ok(next)) = present.map(|it| it.with_change(&change))
                && consensus.may_configure()
            {
                consensus.propose_configuration(next);
            }
        }),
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
    let others = cluster.nodes.iter().enumerate();
    let others = others.filter(|(other, node)| *other != index && node.has_lost_data);
    // Skip this fault unless a majority of the voters would still have their data; otherwise the cluster could not
    // recover. During a membership change, members can disagree on the number of voters, so use the lowest number.
    let voters = members.voters().iter().map(|id| cluster.node(*id).voter_count);
    let voters = voters.fold(members.voters().len(), usize::min);
    if 2 * (others.count() + 1) >= voters || !members.is_voter(id(index)) {
        return;
    }
    operators.cancel_goals();
    cluster.crash_for(index, for_a_while);
    // Restore the backup only if every peer can tell that it is stale. A very recent backup may pass as current,
    // because the peers' records of this member's progress lag behind.
    let copy = cluster.nodes[index].backup.take();
    let mut others = members.peers().iter().filter(|other| **other != id(index));
    let copy = copy.filter(|(_, kept)| others.all(|it| cluster.node(*it).refuses(id(index), kept)));
    // Do not restore the backup if this member was ever the only voter. With a backup from that time, the member would
    // elect itself and serve stale data, and no peer could stop it.
    let copy = copy.filter(|_| !cluster.nodes[index].was_sole_voter);
    let is_empty = copy.is_none();
    cluster.log(|| format!("{index}'s directory is replaced; by an empty one: {is_empty}"));
    let Cluster { nodes, rng, .. } = cluster;
    nodes[index].has_lost_data = true;
    match copy {
        Some((copy, _)) => nodes[index].disk.restore(copy),
        // Switch this member off for good, because it cannot return under its ID with an empty directory. A server that
        // was started with `--join` would take a new ID, and a cluster's only founder would found another cluster.
        None if index >= cluster.initial_members || cluster.initial_members == 1 => cluster.switch_off(index),
        None => nodes[index].disk.wipe(rng),
    }
}
