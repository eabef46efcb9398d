//! Short runs with dense faults, those of connections included. Few requests are sent
//! while nothing happens, so a run takes a fraction of the processor time of the others.
//!
//! After the faults, each run checks that the cluster recovers in time, and that it tolerates slow links and a reset.

use std::time::Duration;

use rand::RngExt;

use super::SECOND;
use super::cluster::id;
use super::coverage::Case;
use super::link_faults::{check_reset, check_slow_links, is_whole};
use super::machine::Machine;
use super::operators::{outlives_removal, stop_forgotten_members};
use super::system::with_network;
use super::world::World;
use crate::member::Member;
use crate::server::process::links::REFUSED_BACKOFF;

const FAULTS_END: Duration = Duration::from_secs(4);
/// The longest pause of a client while there are faults, and after the recovery.
pub(super) const BUSY_PAUSE: Duration = Duration::from_millis(250);
const CALM_PAUSE: Duration = Duration::from_millis(1_000);
/// How soon after the faults a write must succeed. Stalled connections stay so, and the members have to notice them.
const RECOVERY_TIME: Duration = Duration::from_secs(5);
/// How soon after that everything else must be in order.
const REPAIR_TIME: Duration = Duration::from_secs(8);

/// Plays a short run, up to the final checks.
pub(super) fn play(world: &mut World) -> Result<(), String> {
    world.run_until(FAULTS_END);
    world.cluster.end_faults();
    stop_forgotten_members(&mut world.cluster);
    // Pauses and slow syncs that have begun take their time.
    let ends = world.cluster.machines.iter().flat_map(|node| {
        let sync_ends = Some(node.disk.next_event_at()).filter(|at| *at < Duration::MAX);
        sync_ends.into_iter().chain([node.frozen_until])
    });
    let calm_at = ends.fold(FAULTS_END, Duration::max);
    let limit = calm_at - FAULTS_END + RECOVERY_TIME;
    world.wait_for("a write", limit, |it| it.clients.written_at > FAULTS_END)?;

    world.clients.longest_pause = CALM_PAUSE;
    // A member that was rejected for its lost data learns of its removal only with its next attempt.
    let is_uninformed = (0..world.cluster.machines.len()).any(|it| outlives_removal(&world.cluster, it));
    let limit = if is_uninformed { REFUSED_BACKOFF + SECOND } else { REPAIR_TIME };
    world.wait_for("the end of the changes", limit, |it| it.operators.is_done(&it.cluster))?;
    world.finish_changes()?;
    world.wait_for("working links between all members", REPAIR_TIME, |it| {
        let is_handing_over = it.cluster.machines.iter().filter_map(Machine::member).any(Member::is_handing_over);
        // A follower can acknowledge a write after the leader has frozen.
        let mut frozen = it.cluster.machines.iter().filter(|machine| machine.frozen_until > it.cluster.now);
        let is_leader_frozen =
            frozen.any(|machine| machine.member().is_some_and(|member| member.consensus().is_leader()));
        is_whole(&it.cluster)
            && !is_leader_frozen
            && !is_handing_over
            && !with_network(|network| network.has_handshakes())
    })?;
    if with_network(|network| network.has_overtaken_handshake) {
        world.cluster.coverage.count(Case::OvertakenHandshake);
    }

    let sound = world.cluster.sound_members();
    let (leader, any) = (world.cluster.leader(), world.cluster.rng.random());
    let follower = sound[world.cluster.rng.random_range(0..sound.len())];
    if follower != leader && world.cluster.members().is_voter(id(leader)) {
        match world.cluster.rng.random_range(0..3) {
            // The burst needs the usual buffers.
            0 if world.cluster.limits.link_bytes.or(world.cluster.limits.buffer_bytes).is_some() => {}
            0 => check_slow_links(world, if any { 50_000 } else { 150_000 })?,
            1 => check_reset(world, follower, leader)?,
            _ => check_reset(world, leader, follower)?,
        }
    }

    // The members are compared next, which must not happen during one of those syncs.
    world.run_until(calm_at.max(world.cluster.now));
    world.clients.longest_pause = BUSY_PAUSE;
    world.wait_for("a reply to each client", REPAIR_TIME, |it| {
        let since = FAULTS_END.max(it.cluster.now - SECOND * 3 / 2);
        it.clients.all.iter().all(|client| client.served_at > since)
    })
}
