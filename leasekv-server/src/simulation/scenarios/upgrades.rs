//! The format upgrade of a cluster that serves clients.

use std::time::Duration;

use super::calm_world_of;
use crate::redis::LogVersion;
use crate::simulation::SECOND;
use crate::simulation::clients::direct::quiet_world;
use crate::simulation::judge::judge;
use crate::simulation::world::{Hold, Plan, World};

fn has_version(world: &World, version: LogVersion) -> bool {
    world.cluster.machines.iter().all(|it| it.member().is_some_and(|member| member.version() == version.number()))
}

fn restart(world: &mut World, index: usize) {
    world.cluster.stop(index, Some(SECOND / 20));
    world.run_for(SECOND * 3 / 2);
}

#[test]
fn the_format_is_upgraded_with_the_last_member_of_a_rolling_upgrade() {
    for (seed, members) in [(1, 1), (2, 3)] {
        let hold = Some(Hold { members, until: SECOND });
        let mut world = calm_world_of(seed, Plan { members, hold, has_standalone: seed == 2, ..Plan::default() });
        for index in 0..members {
            assert!(has_version(&world, LogVersion::OLDEST_SERVED));
            restart(&mut world, index);
        }
        assert!(has_version(&world, LogVersion::LATEST));
        world.run_for(SECOND);
        assert_eq!(judge(&mut world), Ok(()));
    }
}

#[test]
fn the_clients_of_the_other_members_do_not_notice_the_format_upgrade() {
    let until = 5 * SECOND;
    let mut world = quiet_world(1, Plan { hold: Some(Hold { members: 1, until }), ..Plan::default() });
    // Another member then leads.
    restart(&mut world, 0);
    world.run_until(until);
    let leader = world.cluster.leader();
    let connect = |world: &mut World| [world.connect(leader), world.connect_standalone(3 - leader)];
    let [workers, watchers, writers] = [(); 3].map(|()| connect(&mut world));
    workers.into_iter().for_each(|worker| world.send(worker, "BLPOP jobs 0"));
    watchers.into_iter().for_each(|watcher| world.send(watcher, "WATCH untouched"));
    world.await_replies(2);

    world.cluster.stop(0, Some(SECOND / 20));
    let (mut count, mut longest) = (0, Duration::ZERO);
    while !has_version(&world, LogVersion::LATEST) {
        assert!(world.cluster.now < 2 * until);
        writers.into_iter().for_each(|writer| world.send(writer, "INCR n"));
        count += 2;
        longest = longest.max(world.await_replies(2 + count));
    }
    assert!(longest < SECOND / 10, "a write has waited for {longest:?}");

    world.send(writers[0], "RPUSH jobs a a");
    for watcher in watchers {
        ["MULTI", "GET n", "EXEC"].into_iter().for_each(|line| world.send(watcher, line));
    }
    world.run_for(SECOND);
    for (worker, watcher) in workers.into_iter().zip(watchers) {
        assert_eq!(world.replies(worker), ["*2\r\n$4\r\njobs\r\n$1\r\na\r\n"]);
        assert_eq!(world.replies(watcher)[3], format!("*1\r\n${}\r\n{count}\r\n", count.to_string().len()));
    }
}
