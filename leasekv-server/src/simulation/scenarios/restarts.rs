//! Restarts, also with lost or outdated directories.

use std::time::Duration;

use super::calm_world_of;
use crate::member::peers::Problem;
use crate::member::peers::handshake::Refusal;
use crate::simulation::clients::direct::quiet_world;
use crate::simulation::cluster::id;
use crate::simulation::copies::{UNNOTICED_SYNCS, UNNOTICED_TIME, UNSTORED_TIME};
use crate::simulation::judge::judge;
use crate::simulation::world::{Plan, World};
use crate::simulation::{SECOND, link_faults};

/// Creates a cluster without random faults, and runs it for a second.
fn calm_world(members: usize) -> World {
    calm_world_of(1, Plan { members, ..Plan::default() })
}

#[test]
fn an_old_copy_of_a_directory_is_refused() {
    let mut world = calm_world(3);
    let old = (world.cluster.leader() + 1) % 3;
    world.cluster.crash(old);
    let copy = world.cluster.machines[old].disk.copy(&mut world.cluster.rng);
    world.cluster.start(old);
    world.run_for(3 * SECOND);
    world.cluster.crash(old);
    world.cluster.machines[old].disk.restore(copy);
    world.cluster.machines[old].has_lost_data = true;
    world.cluster.start(old);
    world.run_for(2 * SECOND);
    assert!(!world.cluster.machines[old].takes_part(world.cluster.now));
    // After the leader crashes, two members are left, and one has an outdated disk. Its vote must not count, so no
    // leader can be elected.
    let leader = world.cluster.leader();
    world.cluster.crash(leader);
    world.run_for(3 * SECOND);
    assert_eq!(world.cluster.leader_count(), 0);
}

#[test]
fn clients_get_what_was_promised_while_a_member_keeps_an_old_copy_across_a_power_loss() {
    for after_leader in [0, 1] {
        let mut world = calm_world(3);
        let old = (world.cluster.leader() + after_leader) % 3;
        world.cluster.back_up(old);
        let is_known = |world: &World| {
            let backup = world.cluster.machines[old].backup.as_ref().expect("it has one");
            (0..3).all(|peer| peer == old || backup.is_stored_at(peer))
        };
        assert_eq!(world.wait_for("both peers storing what the copy lacks", 5 * SECOND, is_known), Ok(()));
        world.cluster.crash(old);
        world.cluster.restore(old);
        world.cluster.start(old);
        world.run_for(2 * SECOND);
        assert!(!world.cluster.machines[old].takes_part(world.cluster.now));

        (0..3).for_each(|index| world.cluster.crash(index));
        (0..3).for_each(|index| world.cluster.start(index));
        let restarted_at = world.cluster.now;
        world.run_for(4 * SECOND);
        assert!(!world.cluster.machines[old].takes_part(world.cluster.now));
        assert!(world.clients.written_at > restarted_at);
        // A client that has tried the refused member first gets its `CLUSTERDOWN` after 4 s.
        world.run_for(SECOND);
        assert_eq!(judge(&mut world), Ok(()));
    }
}

/// Writes for `time`, with [`UNNOTICED_SYNCS`] entries.
fn write_for(world: &mut World, time: Duration) {
    let leader = world.cluster.leader();
    let client = world.connect(leader);
    for _ in 0..UNNOTICED_SYNCS {
        world.send(client, "INCR n");
        world.run_for(time / UNNOTICED_SYNCS);
    }
}

/// Restarts a member with its backup. Nobody else leads, so only the write counter can reveal the copy.
fn assert_backup_is_refused(mut world: World, index: usize) {
    world.cluster.crash(index);
    world.cluster.restore(index);
    (0..3).for_each(|index| world.cluster.start(index));
    world.run_for(2 * SECOND);
    assert!(!world.cluster.machines[index].takes_part(world.cluster.now));
}

#[test]
fn a_copy_of_a_running_member_is_refused_after_100_ms_or_after_ten_syncs_of_a_disk_that_was_slow() {
    for sync in [SECOND / 1_000, SECOND / 3] {
        let mut world = quiet_world(1, Plan::default());
        let leader = world.cluster.leader();
        world.cluster.set_sync(leader, sync);
        write_for(&mut world, SECOND / 5);
        world.cluster.repair_disk(leader);
        world.run_for(SECOND / 2);
        world.cluster.back_up(leader);
        write_for(&mut world, UNNOTICED_TIME);
        assert_backup_is_refused(world, leader);
    }
}

#[test]
fn a_leader_refuses_a_copy_that_lacks_only_the_last_acknowledged_entry() {
    let mut world = quiet_world(1, Plan::default());
    let leader = world.cluster.leader();
    let follower = (leader + 1) % 3;
    // Each reply then shows that the follower has acknowledged the write.
    world.cluster.crash((leader + 2) % 3);
    (0..3).for_each(|index| world.cluster.set_sync(index, SECOND / 1_000));
    world.run_for(SECOND);
    let client = world.connect(leader);
    // The first write raises the write counter. The second comes too soon to raise it again.
    world.send(client, "INCR n");
    world.run_for(SECOND / 50);
    world.cluster.back_up(follower);
    world.send(client, "INCR n");
    world.run_for(SECOND / 50);
    assert_eq!(world.replies(client), [":1\r\n", ":2\r\n"]);
    world.cluster.crash(follower);
    world.cluster.restore(follower);
    world.cluster.start(follower);
    world.run_for(SECOND);
    let refused = world.cluster.machines[follower].node().expect("it runs").peers.refused();
    assert_eq!(refused, Some(Problem::Refused(id(leader), Refusal::OldCopy)));
}

#[test]
fn a_copy_of_a_running_member_is_refused_after_a_second_even_if_all_have_lost_power() {
    for index in 0..3 {
        let mut world = quiet_world(1, Plan::default());
        write_for(&mut world, 2 * SECOND);
        world.cluster.back_up(index);
        write_for(&mut world, UNNOTICED_TIME + UNSTORED_TIME);
        (0..3).for_each(|index| world.cluster.crash(index));
        assert_backup_is_refused(world, index);
    }
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn an_old_copy_is_refused_even_if_all_have_lost_power() {
    for seed in 0..4 {
        assert_refused_after_power_loss(seed, SECOND / 10);
        assert_refused_after_power_loss(seed, SECOND);
    }
}

#[test]
#[ignore = "slow"]
fn an_old_copy_is_refused_after_more_power_losses() {
    for seed in 4..20 {
        assert_refused_after_power_loss(seed, SECOND / 10);
        assert_refused_after_power_loss(seed, SECOND);
    }
}

/// Asserts that a member restored from an outdated backup is refused, even if all its peers have restarted too.
///
/// The test backs up a follower, runs the cluster for the duration `ran`, and then cuts the power to all members. The
/// follower restarts from the backup.
fn assert_refused_after_power_loss(seed: u64, ran: Duration) {
    let mut world = calm_world_of(seed, Plan::default());
    let old = (world.cluster.leader() + 1) % 3;
    world.cluster.crash(old);
    let copy = world.cluster.machines[old].disk.copy(&mut world.cluster.rng);
    world.cluster.start(old);
    while !world.cluster.machines[old].takes_part(world.cluster.now) {
        world.run_for(SECOND / 1_000);
    }
    world.run_for(ran);
    (0..3).for_each(|index| world.cluster.crash(index));
    world.cluster.machines[old].disk.restore(copy);
    world.cluster.machines[old].has_lost_data = true;
    world.clients.is_idle = true;
    (0..3).for_each(|index| world.cluster.start(index));
    world.run_for(2 * SECOND);
    assert!(!world.cluster.machines[old].takes_part(world.cluster.now), "seed {seed}, after {ran:?}");
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn a_follower_that_restarts_before_its_receipt_arrives_delays_writes_only_for_a_moment() {
    for seed in 0..20 {
        let mut world = calm_world_of(seed, Plan::default());
        let leader = world.cluster.leader();
        let follower = (leader + 1) % 3;
        world.cluster.crash((leader + 2) % 3);
        world.cluster.set_sync(follower, SECOND / 2);
        world.run_for(SECOND * 3 / 4);
        // Stop right after the follower's last disk sync, before its acknowledgement reaches the leader.
        while world.cluster.machines[follower].disk.next_event_at() < Duration::MAX {
            world.run_for(SECOND / 100_000);
        }
        world.cluster.crash(follower);
        world.cluster.repair_disk(follower);
        world.cluster.start(follower);
        world.clients.longest_pause = SECOND / 4;
        world.run_for(2 * SECOND);
        let since = world.cluster.now;
        world.run_for(SECOND);
        assert!(world.clients.written_since(since) > 0, "seed {seed}");
    }
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn two_empty_members_beside_one_with_data_elect_nobody() {
    for leads in [true, false] {
        let mut world = calm_world(3);
        let leader = world.cluster.leader();
        let survivor = match leads {
            true => leader,
            false => (leader + 1) % 3,
        };
        for index in (0..3).filter(|at| *at != survivor) {
            world.cluster.crash(index);
            world.cluster.machines[index].disk.wipe(&mut world.cluster.rng);
            world.cluster.machines[index].has_lost_data = true;
            world.cluster.start(index);
            world.run_for(SECOND);
        }
        world.run_for(5 * SECOND);
        let since = world.cluster.now;
        world.run_for(5 * SECOND);
        assert_eq!(world.clients.written_since(since), 0, "the old leader survives: {leads}");
    }
}

#[test]
fn a_restarted_follower_serves_no_keys_before_it_hears_a_leader() {
    let mut world = calm_world(3);
    let follower = (world.cluster.leader() + 1) % 3;
    assert!(world.cluster.is_fresh(follower));
    (0..3).for_each(|index| world.cluster.crash(index));
    world.cluster.start(follower);
    world.run_for(SECOND);
    assert!(!world.cluster.is_fresh(follower));
    world.cluster.start((follower + 1) % 3);
    world.run_for(3 * SECOND);
    assert!(world.cluster.is_fresh(follower));
}

#[test]
fn an_idle_leader_hands_over_to_members_that_have_restarted() {
    let mut world = calm_world(3);
    world.clients.is_idle = true;
    let leader = world.cluster.leader();
    for index in (0..3).filter(|at| *at != leader) {
        world.cluster.crash(index);
        world.cluster.start(index);
        world.run_for(SECOND / 4);
    }
    world.cluster.stop(leader, None);
    world.run_for(SECOND);
    assert!(world.cluster.machines[leader].process.is_none());
    assert_eq!(world.cluster.leader_count(), 1);
}

#[test]
fn a_member_that_has_just_started_drops_no_entries_when_another_link_breaks() {
    let mut world = quiet_world(1, Plan::default());
    let leader = world.cluster.leader();
    let (restarted, other) = ((leader + 1) % 3, (leader + 2) % 3);
    world.cluster.crash(restarted);
    world.cluster.start(restarted);
    world.run_for(SECOND / 4);
    // The new connection is then made, but not answered.
    world.cluster.freeze(other, SECOND);
    while world.cluster.machines[restarted].node().is_some_and(|node| node.peers.is_reachable(id(other))) {
        link_faults::reset(&mut world.cluster, restarted, other);
        world.run_for(SECOND / 500);
    }
    let client = world.connect(leader);
    world.send(client, "SET key value");
    assert!(world.await_replies(1) < SECOND / 20);
}

#[test]
fn a_restarted_leader_delivers_what_its_first_writes_publish() {
    // The wait for the old lease makes it commit all its first entries together.
    let mut world = quiet_world(1, Plan { lease: Some(3 * SECOND), has_quorum_reads: false, ..Plan::default() });
    // Without a snapshot, a leader would hold all requests until it has applied the log's switch again.
    (0..3).for_each(|index| _ = world.cluster.with_node(index, |node| node.member.keep_snapshot()));
    world.run_for(SECOND);
    (0..3).for_each(|index| world.cluster.crash(index));
    (0..3).for_each(|index| world.cluster.start(index));
    assert_eq!(world.wait_for("a leader", 2 * SECOND, |it| it.cluster.leader_count() == 1), Ok(()));
    let leader = world.cluster.leader();
    let [subscriber, publisher] = [(); 2].map(|()| world.connect(leader));
    for (client, line) in [(subscriber, "SUBSCRIBE news"), (publisher, "PUBLISH news one")] {
        world.send(client, line);
        world.run_for(SECOND / 20);
    }
    // This adds an entry without requests.
    assert_eq!(world.cluster.with_node(leader, |node| node.member.request_checkpoint(1)), Some(true));
    assert!(world.replies(publisher).is_empty());
    world.run_for(4 * SECOND);
    assert_eq!(world.replies(publisher), [":1\r\n"]);
    assert_eq!(world.cluster.connections[subscriber].messages.len(), 1);
}
