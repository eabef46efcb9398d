//! A follower runs reads that take longer than any timeout, while the leader needs it for a majority.

use std::time::Duration;

use crate::simulation::clients::connection::request;
use crate::simulation::cluster::id;
use crate::simulation::system::{enter, with_network};
use crate::simulation::world::{Plan, World};

#[test]
fn a_leader_and_readers_wait_for_a_busy_follower_and_both_members_stay_ready() {
    // The reads take 0.4, 4.5 or 6 seconds.
    for (seed, ticks_us) in (0..6).zip([&[4_000], &[45_000], &[60_000]].into_iter().cycle()) {
        let plan = Plan { has_faults: false, has_changes: true, has_scripts: true, keeps_log: true, ..Plan::default() };
        let mut world = World::new(seed, &Plan { ticks_us, ..plan });
        // A value does not fit into the sockets' buffers, so the link stalls while the follower is busy.
        with_network(|network| network.buffer_bytes = 4 << 10);
        let value = "x".repeat(15_000);
        world.settle_down();
        let leader = world.cluster.leader();
        let busy = (leader + 1) % 3;
        world.cluster.crash((leader + 2) % 3);
        let [client, reader, writer] = [busy, busy, leader].map(|index| world.connect(index));
        [client, reader].into_iter().for_each(|it| world.send(it, "READONLY"));
        world.await_replies(2);
        for round in 1..=3 {
            world.send_all(client, &[request(&["EVAL_RO", "while true do end", "0"])]);
            world.run_for(Duration::from_millis(1));
            world.send(reader, "EXISTS nothing");
            world.send_all(writer, &[request(&["SET", "key", &value])]);
            while world.replies(writer).len() < round || world.replies(reader).len() <= round {
                world.run_for(Duration::from_millis(5));
                for (index, other) in [(leader, busy), (busy, leader)] {
                    let machine = &world.cluster.machines[index];
                    let node = machine.node().expect("it runs");
                    let problem = enter(machine.host, || node.problem()).0;
                    assert_eq!((problem, node.peers.is_linked(id(other))), (None, true), "seed {seed}, member {index}");
                }
            }
        }
        assert_eq!(world.replies(writer), ["+OK\r\n"; 3], "seed {seed}");
        assert_eq!(world.replies(reader)[1..], [":0\r\n"; 3], "seed {seed}");
    }
}
