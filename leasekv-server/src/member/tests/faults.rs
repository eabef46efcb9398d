//! Injects random faults into the simulated test cluster.

use std::time::Duration;

use rand::RngExt;

use super::cluster::{Cluster, id};
use super::event::Event;
use super::operators::Operators;
use leasekv::machine::disk::DiskFaults;

/// Durations of a sync in microseconds: on fast disks, on busy ones, and on nearly unusable ones.
const SYNCS: [u64; 8] = [
    300, 300, 1_000, 20_000, 80_000, 100_000, 1_000_000, 3_000_000,
];

/// Causes a random fault, and schedules the next one.
pub(super) fn break_something(cluster: &mut Cluster, operators: &mut Operators) {
    let at = match cluster.rng.random_bool(0.5) {
        true => cluster.leader(),
        false => cluster.any_machine(),
    };
    let for_a_while = Duration::from_millis(cluster.rng.random_range(1..1_500));
    match cluster.rng.random_range(0..11) {
        0 | 1 => cluster.crash_for(at, for_a_while),
        2 => {
            cluster.tell(|| "all lose power".to_owned());
            for at in 0..cluster.nodes.len() {
                cluster.crash_for(at, for_a_while);
            }
        }
        3 => {
            cluster.tell(|| format!("{at} is cut off for {for_a_while:?}"));
            cluster.cut = cluster.number();
            let cut = cluster.cut;
            cluster.sides.fill(true);
            cluster.sides[at] = false;
            // Each member that joined after the cluster's creation has a 30 % chance of being cut off along with `at`.
            for new in cluster.founders..cluster.nodes.len() {
                cluster.sides[new] &= cluster.rng.random_bool(0.7);
            }
            cluster.after(for_a_while, Event::Heals { cut });
            if cluster.rng.random() {
                cluster.break_connections(at);
            }
        }
        4 => {
            cluster.tell(|| format!("{at} stands still for {for_a_while:?}"));
            // Never shorten an ongoing pause. Events have already been postponed to its end, and newer events would
            // overtake them.
            let node = &mut cluster.nodes[at];
            node.paused_until = node.paused_until.max(cluster.now + for_a_while);
        }
        5 => {
            let sync = Duration::from_micros(SYNCS[cluster.rng.random_range(0..SYNCS.len())]);
            let disks = match cluster.rng.random_bool(0.3) {
                true => 0..cluster.nodes.len(),
                false => at..at + 1,
            };
            cluster.tell(|| format!("syncs take {sync:?} at {disks:?}"));
            for at in disks {
                cluster.nodes[at].disk.slow_down(sync);
            }
        }
        6 => {
            let Cluster { nodes, rng, .. } = cluster;
            nodes[at].set_day(rng);
            let ahead_ms = cluster.nodes[at].day.ahead_ms;
            cluster.tell(|| format!("{at}'s time of day is {ahead_ms} ms ahead"));
        }
        7 => {
            let share = cluster.rng.random_range(0.0..0.1);
            cluster.tell(|| format!("{at}'s disk fails in {share:.3} of its syncs"));
            cluster.nodes[at].disk.set_faults(DiskFaults {
                fail: share,
                full: share,
                ..DiskFaults::default()
            });
        }
        8 => {
            // Crash the member and back up its directory. A later fault may restore this backup, which is stale by
            // then.
            cluster.crash_for(at, for_a_while);
            let Cluster { nodes, rng, .. } = cluster;
            let node = &mut nodes[at];
            node.copy = Some((node.disk.copy(rng), node.kept.clone()));
            cluster.tell(|| format!("somebody copies {at}'s directory"));
        }
        9 => replace_directory(cluster, operators, at, for_a_while),
        _ => {
            cluster.tell(|| format!("{at} resigns"));
            cluster.act(at, |member, now| member.resign(now));
        }
    }
    let next = Duration::from_millis(cluster.rng.random_range(50..1_500));
    cluster.after(next, Event::Fault);
    // A real server exits once its orderly shutdown is complete. Simulate that with a crash.
    for at in 0..cluster.nodes.len() {
        let member = cluster.nodes[at].member.as_ref();
        if member.is_some_and(|member| member.has_resigned()) {
            cluster.crash_for(at, for_a_while);
        }
    }
}

/// Replaces a member's directory by an old copy or an empty directory. Does nothing if half of the members or
/// more would then have lost data.
fn replace_directory(
    cluster: &mut Cluster,
    operators: &mut Operators,
    at: usize,
    for_a_while: Duration,
) {
    let members = cluster.members();
    let others = cluster.nodes.iter().enumerate();
    let others = others.filter(|(other, node)| *other != at && node.has_forgotten);
    // The cluster cannot recover unless a majority of the voters keep their data. During a membership change, members
    // can disagree on the number of voters, so use the lowest number.
    let voters = members.voters().iter().map(|id| cluster.node(*id).voters);
    let voters = voters.fold(members.voters().len(), usize::min);
    if 2 * (others.count() + 1) >= voters || !members.is_voter(id(at)) {
        return;
    }
    operators.cancel_goals();
    cluster.crash_for(at, for_a_while);
    // Restore the backup only if every peer can tell that it is stale. A very recent backup may pass as current,
    // because the peers' records of this member's progress lag behind.
    let copy = cluster.nodes[at].copy.take();
    let mut others = members.peers().iter().filter(|other| **other != id(at));
    let copy = copy.filter(|(_, kept)| others.all(|it| cluster.node(*it).refuses(id(at), kept)));
    // Do not restore the backup if this member was ever the only voter. With a backup from that time, the member would
    // elect itself and serve stale data, and no peer could stop it.
    let copy = copy.filter(|_| !cluster.nodes[at].was_alone);
    let is_empty = copy.is_none();
    cluster.tell(|| format!("{at}'s directory is replaced; by an empty one: {is_empty}"));
    let Cluster { nodes, rng, .. } = cluster;
    nodes[at].has_forgotten = true;
    match copy {
        Some((copy, _)) => nodes[at].disk.put_back(copy),
        // A server that was started with `--join` takes a new ID after losing its data. The old ID never returns, so
        // switch this member off for good.
        None if at >= cluster.founders || cluster.founders == 1 => cluster.switch_off(at),
        None => nodes[at].disk.wipe(rng),
    }
}
