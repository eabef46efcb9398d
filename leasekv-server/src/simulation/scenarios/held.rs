//! Requests that wait for a leader with a majority.

use crate::simulation::SECOND;
use crate::simulation::clients::connection::words;
use crate::simulation::world::{Plan, World};

#[test]
fn nothing_runs_behind_the_requests_that_a_closing_has_dropped() {
    for count in [10, 12] {
        let mut world = World::new(1, &Plan { has_faults: false, has_changes: true, ..Plan::default() });
        world.cluster.options.max_held_bytes = 100;
        world.settle_down();
        let leader = world.cluster.leader();
        let (client, followers) = (world.connect(leader), [(leader + 1) % 3, (leader + 2) % 3]);
        followers.into_iter().for_each(|index| world.cluster.crash(index));
        world.send(client, "APPEND key logged");
        world.run_for(SECOND);
        // The first of these cannot be refused before the logged write is answered.
        world.send_all(client, &vec![words("APPEND key held"); count]);
        world.run_for(SECOND / 10);
        assert_eq!(world.replies(client), ["closed"]);
        followers.into_iter().for_each(|index| world.cluster.start(index));
        world.run_for(2 * SECOND);
        let reader = world.connect(leader);
        world.send(reader, "GET key");
        world.await_replies(1);
        assert_eq!(world.replies(reader), ["$6\r\nlogged\r\n"]);
    }
}
