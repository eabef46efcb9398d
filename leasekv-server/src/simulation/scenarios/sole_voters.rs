//! A server that began alone, has got peers, and then starts with a wrong directory. It needs no vote to lead, so it must
//! stop serving by itself. The times are those of "Limits" in `member/peers/split_brain.rs`.

use super::changes::{join, reach_goal};
use crate::member::goal::Goal;
use crate::simulation::SECOND;
use crate::simulation::clients::direct::quiet_world;
use crate::simulation::world::{Plan, World};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Directory {
    Empty,
    CopyWithoutPeers,
    CopyWithStandby,
}

/// Asks for the lock at the cluster port and at the standalone port, and returns the replies after a second.
fn try_lock(world: &mut World, index: usize) -> [String; 2] {
    let clients = [world.connect(index), world.connect_standalone(index)];
    clients.into_iter().for_each(|client| world.send(client, "SET lock held NX"));
    world.run_for(SECOND);
    clients.into_iter().for_each(|client| world.cluster.close(client));
    clients.map(|client| world.replies(client).concat())
}

fn assert_stops_serving(seed: u64, directory: Directory, has_grown: bool) {
    let case = format!("seed {seed}, {directory:?}, grown to three voters: {has_grown}");
    let mut world = quiet_world(seed, Plan { members: 1, ..Plan::default() });
    world.cluster.back_up(0);
    let standby = join(&mut world);
    world.run_for(SECOND);
    if directory == Directory::CopyWithStandby {
        world.cluster.back_up(0);
    }
    if has_grown {
        for new in [standby, join(&mut world)] {
            reach_goal(&mut world, &Goal::Add(new));
        }
    }
    assert!(try_lock(&mut world, 0).concat().contains("+OK"), "{case}");

    let cluster = &mut world.cluster;
    cluster.crash(0);
    let latest = cluster.machines[0].disk.copy(&mut cluster.rng);
    cluster.restore(0);
    if directory == Directory::Empty {
        cluster.machines[0].disk.wipe(&mut cluster.rng);
    }
    // The seed decides whether a peer calls before or after the server has elected itself.
    world.run_for(SECOND / 7 * seed as u32);
    world.cluster.start(0);
    match directory {
        // The copy names a peer, so it must wait for that peer's answer.
        Directory::CopyWithStandby => {
            (1..world.cluster.machines.len()).for_each(|it| world.cluster.freeze(it, SECOND * 9 / 10))
        }
        Directory::Empty | Directory::CopyWithoutPeers => world.run_for(SECOND * 6 / 10),
    }
    // A rejected peer calls only every ten seconds, and the server must not resume in between.
    for second in 0..22 {
        let replies = try_lock(&mut world, 0);
        let is_refused = |reply: &String| reply.starts_with('-') || reply == "closed";
        assert!(is_refused(&replies[0]) && replies[1] == "closed", "{case}: {replies:?} in second {second}");
    }
    assert!(!has_grown || try_lock(&mut world, 1)[1] == "$-1\r\n", "{case}: the majority must go on");

    world.cluster.put_back(0, latest);
    world.run_for(3 * SECOND);
    assert_eq!(try_lock(&mut world, 0)[1], "$-1\r\n", "{case}");
}

fn assert_each_layout_stops_serving(directory: Directory) {
    (0..8).for_each(|seed| assert_stops_serving(seed / 2, directory, seed % 2 == 1));
}

#[test]
fn an_emptied_founder_stops_serving_once_a_former_peer_calls() {
    assert_each_layout_stops_serving(Directory::Empty);
}

#[test]
fn a_copy_from_before_the_first_peer_stops_serving_once_that_peer_calls() {
    assert_each_layout_stops_serving(Directory::CopyWithoutPeers);
}

#[test]
fn a_copy_of_a_sole_voter_never_serves_if_its_standby_answers_within_a_second() {
    assert_each_layout_stops_serving(Directory::CopyWithStandby);
}
