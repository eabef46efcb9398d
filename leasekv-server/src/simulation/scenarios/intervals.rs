//! What a server does with its connections just before and just after the times that the manual states. Some checks run
//! only once a second, and so may come that much later.

use std::io::{Read, Write};
use std::time::Duration;

use crate::server::session::Shared;
use crate::simulation::SECOND;
use crate::simulation::clients::connection::{request, words};
use crate::simulation::clients::direct::quiet_world;
use crate::simulation::cluster::{Cluster, LISTEN_PORT};
use crate::simulation::system::network::address;
use crate::simulation::system::{TcpStream, enter, with_network};
use crate::simulation::world::{Plan, World};

fn ms(count: u64) -> Duration {
    Duration::from_millis(count)
}

/// An idle single server, which has started after `change`.
fn single_server(change: impl FnOnce(&mut Cluster)) -> World {
    let plan = Plan { members: 1, has_faults: false, has_changes: true, keeps_log: true, ..Plan::default() };
    let mut world = World::new(1, &plan);
    world.clients.is_idle = true;
    change(&mut world.cluster);
    world.settle_down();
    world
}

fn shared(world: &World) -> Option<&Shared> {
    world.cluster.machines[0].process.as_ref()?.shared()
}

/// Sends a request on a connection that reads only when the test does, and has small buffers.
pub(super) fn send_unread(world: &mut World, request: &str) -> TcpStream {
    with_network(|network| network.buffer_bytes = 4 << 10);
    let mut stream = TcpStream::connect(address(0, LISTEN_PORT)).expect("it fails only later");
    world.run_for(ms(5));
    stream.write_all(format!("{request}\r\n").as_bytes()).expect("there is room");
    world.run_for(ms(5));
    stream
}

/// Returns a connection that does not read its reply of 100 kB.
fn stall(world: &mut World) -> TcpStream {
    let writer = world.connect(0);
    world.send(writer, "SETRANGE long 100000 x");
    world.await_replies(1);
    world.cluster.close(writer);
    send_unread(world, "GET long")
}

fn connections(world: &World) -> usize {
    shared(world).expect("it serves").connections.count()
}

#[test]
fn a_client_gets_a_few_subscriptions_while_others_fill_the_buffers() {
    let mut world = single_server(|cluster| cluster.limits.buffer_bytes = Some(20_400));
    // A subscription counts 204 bytes, so 100 fit into the buffers, and 20 into 4 kB.
    let lines = |count| (0..count).map(|number| format!("SUBSCRIBE c{number:03}"));
    let _hoarder = send_unread(&mut world, &Vec::from_iter(lines(90)).join("\r\n"));
    let client = world.connect_standalone(0);
    lines(20).for_each(|line| world.send(client, &line));
    world.run_for(SECOND);
    let replies = world.replies(client);
    assert!(replies.len() == 20 && replies.iter().all(|it| it.starts_with("*3")), "{replies:?}");
    assert_eq!(connections(&world), 1, "the client that holds the most is closed");
}

#[test]
fn a_client_that_reads_nothing_is_closed_after_a_minute_or_after_five_seconds_if_memory_is_short() {
    for (buffer_bytes, seconds) in [(None, 60), (Some(50_000), 5)] {
        let mut world = single_server(|cluster| cluster.limits.buffer_bytes = buffer_bytes);
        let mut stream = stall(&mut world);
        world.run_for(3 * SECOND);
        stream.read_exact(&mut [0; 4 << 10]).expect("its buffer is full");
        world.run_for(seconds * SECOND - ms(100));
        assert_eq!(connections(&world), 1, "{seconds} s");
        world.run_for(ms(1_200));
        assert_eq!(connections(&world), 0, "{seconds} s");
    }
}

#[test]
fn a_server_ends_five_seconds_after_sigterm_although_a_reply_is_unread() {
    let mut world = single_server(|_| {});
    let _stream = stall(&mut world);
    world.cluster.stop(0, None);
    world.run_for(ms(4_950));
    assert!(shared(&world).is_some());
    world.run_for(ms(100));
    assert!(world.cluster.machines[0].process.is_none());
}

#[test]
fn a_disabled_user_waits_ten_seconds_for_its_last_reply() {
    let mut world = single_server(|cluster| cluster.options.commit_timeout = 60 * SECOND);
    let worker = world.connect(0);
    world.cluster.set_sync(0, 30 * SECOND);
    world.send_all(worker, &["AUTH worker secret", "RPUSH queue a"].map(words));
    world.run_for(ms(500));
    world.cluster.connections[worker].is_to_be_closed = true;
    assert!(world.cluster.reload_worker(0, "off"));
    world.run_for(ms(9_950));
    assert_eq!(world.replies(worker), ["+OK\r\n"]);
    world.run_for(ms(1_100));
    assert_eq!(world.replies(worker), ["+OK\r\n", "closed"]);
}

#[test]
fn a_monitors_later_lines_wait_a_second_for_a_transaction() {
    let mut world = single_server(|_| {});
    let (mut monitor, writer, other) = (send_unread(&mut world, "MONITOR"), world.connect(0), world.connect(0));
    world.cluster.set_sync(0, 3 * SECOND);
    world.send_all(writer, &["MULTI", "SET early 1", "EXEC"].map(words));
    let shown = [950, 100, 6_000].map(|pause_ms| {
        world.run_for(ms(pause_ms));
        world.send(other, "ECHO late");
        world.run_for(ms(5));
        let mut lines = String::new();
        monitor.read_to_string(&mut lines).expect_err("it stays open");
        ["early", "late"].map(|word| lines.matches(word).count())
    });
    assert_eq!(shown, [[0, 0], [0, 2], [1, 1]]);
}

#[test]
fn a_follower_closes_a_client_that_it_has_redirected_repeatedly_for_a_second() {
    let mut world = quiet_world(1, Plan::default());
    let follower = (world.cluster.leader() + 1) % 3;
    let rows = [
        (["SET a 1", "SET a 1", "SET a 1"], [false, true]),
        (["SET a 1", "PING", "SET a 1"], [false, true]),
        (["SET a 1", "PING", "PING"], [false, false]),
        (["PING", "SET a 1", "SET a 1"], [false, false]),
        (["SET a 1", "CLUSTER MYID", "SET a 1"], [false, false]),
        (["SET a 1", "READONLY", "SET a 1"], [false, false]),
    ];
    let clients = rows.map(|_| world.connect(follower));
    for (step, pause_ms) in [950, 100, 50].into_iter().enumerate() {
        clients.iter().zip(rows).for_each(|(client, (lines, _))| world.send(*client, lines[step]));
        world.run_for(ms(pause_ms));
        for (client, (lines, [before, after])) in clients.iter().zip(rows) {
            assert_eq!(
                world.cluster.connections[*client].has_ended,
                if step < 2 { before } else { after },
                "{lines:?}"
            );
        }
    }
}

#[test]
fn a_member_without_a_majority_reports_a_failure_after_one_second_is_cut_off_after_two_and_down_after_five() {
    let mut world = quiet_world(1, Plan::default());
    let leader = world.cluster.leader();
    (1..3).for_each(|step| world.cluster.crash((leader + step) % 3));
    world.run_for(ms(500));
    let machine = &world.cluster.machines[leader];
    let node = machine.node().expect("it runs");
    let (states, _) = enter(machine.host, || {
        let since = node.now() - node.leaderless_for();
        let times = [999, 1_001, 1_999, 2_001, 4_999, 5_001].map(|after| since + ms(after));
        times.map(|now| [!node.is_working(now), node.is_cut_off(now), node.is_down(now)].map(u8::from))
    });
    assert_eq!(states, [[0, 0, 0], [1, 0, 0], [1, 0, 0], [1, 1, 0], [1, 1, 0], [1, 1, 1]]);
}

#[test]
fn a_leader_that_is_cut_off_gives_a_logged_write_longer_than_one_that_it_can_refuse() {
    let mut world = quiet_world(1, Plan::default());
    let leader = world.cluster.leader();
    let client = world.connect(leader);
    world.cluster.cut_off(leader);
    world.send(client, "SET a 1");
    world.run_for(ms(4_450));
    assert_eq!(world.replies(client), [""; 0]);
    world.run_for(ms(1_100));
    assert_eq!(world.replies(client), ["closed"]);
}

#[test]
fn a_member_closes_its_standalone_clients_after_a_freeze_of_over_six_seconds() {
    for (is_leader, frozen_ms, is_closed) in
        [(false, 3_900, false), (false, 6_050, true), (true, 3_900, false), (true, 6_050, true)]
    {
        let mut world = quiet_world(1, Plan::default());
        let member = (world.cluster.leader() + usize::from(!is_leader)) % 3;
        let client = world.connect_standalone(member);
        world.send(client, "SET a 1");
        world.await_replies(1);
        world.cluster.freeze(member, ms(frozen_ms));
        world.run_for(ms(frozen_ms + 50));
        assert_eq!(world.cluster.connections[client].has_ended, is_closed, "leader: {is_leader}, {frozen_ms} ms");
    }
}

#[test]
fn a_long_script_does_not_count_for_the_minute_of_a_client_that_reads_nothing() {
    let plan = Plan { members: 1, has_faults: false, has_changes: true, has_scripts: true, ..Plan::default() };
    let mut world = World::new(1, &Plan { ticks_us: &[100_000], ..plan });
    world.settle_down();
    let _stream = stall(&mut world);
    world.run_for(SECOND);
    let busy = world.connect(0);
    world.send_all(busy, &[request(&["EVAL_RO", "while true do end", "0"])]);
    assert!(world.await_replies(2) > 9 * SECOND);
    world.cluster.close(busy);
    world.run_for(57 * SECOND);
    assert_eq!(connections(&world), 1);
    world.run_for(5 * SECOND);
    assert_eq!(connections(&world), 0);
}

#[test]
fn a_current_follower_gets_as_long_as_its_turn_took_to_catch_up_but_at_most_five_seconds() {
    for (cut_off_ms, turn_ms, allowed_ms) in [(3_000, 3_000, 3_000), (3_000, 20_000, 5_000), (6_000, 3_000, 0)] {
        let mut world = quiet_world(1, Plan { members: 2, ..Plan::default() });
        let follower = 1 - world.cluster.leader();
        world.cluster.cut_off(follower);
        world.run_for(ms(cut_off_ms));
        let verdicts = world.cluster.with_node(follower, |node| {
            let end = node.now();
            node.note_long_turn(ms(turn_ms));
            [allowed_ms.max(2) - 1, allowed_ms + 1].map(|after| {
                node.begin_turn(end + ms(after));
                node.is_catching_up(end + ms(after))
            })
        });
        assert_eq!(verdicts, Some([allowed_ms > 0, false]), "a turn of {turn_ms} ms after {cut_off_ms} ms");
    }
}

#[test]
fn writes_that_were_refused_for_memory_are_taken_up_for_the_log_within_a_second() {
    let mut world = single_server(|_| {});
    let refused = |world: &World| shared(world).expect("it serves").statistics().refused_for_memory.get();
    shared(&world).expect("it serves").statistics().refused_for_memory.add(3);
    assert_eq!(refused(&world), 3);
    world.run_for(ms(1_050));
    assert_eq!(refused(&world), 0);
}

#[test]
fn a_leader_hands_over_once_its_disk_has_hung_for_five_seconds_if_the_others_are_a_majority() {
    for is_needed in [false, true] {
        let mut world = quiet_world(1, Plan::default());
        let leader = world.cluster.leader();
        let (term, client) = (world.cluster.leader_term(leader), world.connect(leader));
        if is_needed {
            world.cluster.crash((leader + 1) % 3);
        }
        world.cluster.set_sync(leader, 60 * SECOND);
        world.send(client, "SET a 1");
        world.run_for(ms(4_700));
        assert_eq!(world.cluster.leader_term(leader), term);
        world.run_for(ms(1_500));
        assert_eq!(world.cluster.leader_count(), 1);
        assert_eq!(world.cluster.leader() == leader, is_needed);
    }
}
