//! The HTTP pages of members in different states.

use super::changes::join;
use crate::server::process::keep_alive::lock;
use crate::server::session::http;
use crate::simulation::SECOND;
use crate::simulation::clients::connection::words;
use crate::simulation::clients::direct::quiet_world;
use crate::simulation::cluster::id;
use crate::simulation::system::enter;
use crate::simulation::world::{Plan, World};

fn get(world: &World, index: usize, path: &str) -> String {
    let machine = &world.cluster.machines[index];
    let (server, _) = machine.process.as_ref().and_then(|it| it.server()).expect("it serves");
    let (request, mut response) = (format!("GET {path} HTTP/1.1\r\n\r\n"), Vec::new());
    enter(machine.host, || http::answer(request.as_bytes(), &server.shared, &lock(&server.links), &mut response));
    String::from_utf8(response).expect("a text")
}

/// Checks conditions such as `voters=3` or `term>0`, which are separated by spaces.
fn check(world: &World, index: usize, conditions: &str) {
    let page = get(world, index, "/metrics");
    for condition in conditions.split(' ') {
        let (name, bound) = condition.split_at(condition.rfind(['=', '<', '>']).expect(condition));
        let line = page.lines().find_map(|line| line.strip_prefix(&format!("leasekv_{name} ")));
        let [value, number] = [line.expect(name), &bound[1..]].map(|text| text.parse::<f64>().expect(text));
        let order = ["<", "=", ">"][(value.total_cmp(&number) as i8 + 1) as usize];
        assert!(bound.starts_with(order), "member {index} has {value}, and not {condition}");
    }
}

fn readiness(world: &World, index: usize) -> String {
    get(world, index, "/ready")[9..12].to_owned()
}

#[test]
fn the_pages_show_each_members_role_a_lagging_follower_and_the_loss_of_the_majority() {
    let mut world = quiet_world(1, Plan::default());
    let (learner, leader) = (usize::from(join(&mut world).0), world.cluster.leader());
    let [lost, sound] = [1, 2].map(|step| (leader + step) % 3);
    world.settle_down();
    check(&world, leader, "leader=1 leader_known=1 ready=1 voter=1 voters=3 learners=1 links=3 commit_wait_seconds=0");
    check(&world, sound, "leader=0 leader_known=1 ready=1 voter=1 voters=3 learners=1 lease_seconds=0 age_seconds<1");
    check(&world, learner, "leader=0 leader_known=1 ready=0 voter=0 voters=3 learners=1");
    assert_eq!([sound, learner].map(|index| readiness(&world, index)), ["200", "503"]);

    world.cluster.crash(lost);
    let client = world.connect(leader);
    world.send(client, "SET a 1");
    world.run_for(2 * SECOND);
    let lag = |unit, index| format!("follower_lag_{unit}{{member=\"{}\"}}", id(index));
    let (entries, seconds) = (lag("entries", lost), lag("seconds", lost));
    check(&world, leader, &format!("links=2 {entries}>0 {seconds}>1.9 {seconds}<2.1"));
    check(&world, leader, &format!("{}=0 {}=0", lag("entries", sound), lag("seconds", sound)));

    world.cluster.cut_off(sound);
    world.send(client, "SET a 2");
    world.run_for(SECOND / 4);
    let applied = world.cluster.applied(leader).0;
    check(&world, leader, &format!("applied_index={applied} commit_index={applied} last_index>{applied}"));
    check(&world, leader, "requests_waiting=1 requests_held=0 commit_wait_seconds>0.2 commit_wait_seconds<0.3");
    world.run_for(6 * SECOND);
    check(&world, leader, "leader=0 leader_known=0 ready=0 lease_seconds=0");
    check(&world, sound, "leader_known=0 ready=0 links=0 age_seconds>6");
    assert_eq!(readiness(&world, leader), "503");
}

#[test]
fn the_metrics_count_requests_refusals_and_the_wait_for_the_disk() {
    let mut world = quiet_world(1, Plan { members: 1, ..Plan::default() });
    let [client, guest] = [world.connect(0), world.connect_standalone(0)];
    world.send_all(client, &["SET a 1", "SET b 1", "SELECT 1", "SET a 1", "GET a"].map(words));
    world.send_all(guest, &["AUTH worker wrong", "AUTH of-0 secret", "GET a", "PUBLISH news a"].map(words));
    world.await_replies(9);
    check(&world, 0, "clients=2 keys=3 commands_served_total=9 connections_accepted_total=2");
    check(&world, 0, "write_seconds_count=3 read_seconds_count=1 logins_failed_total=1 commands_denied_total=2");
    check(&world, 0, "connections_rejected_total=0 commits_slow_total=0 writes_unsynced=0 sync_wait_seconds=0");
    world.cluster.set_sync(0, 3 * SECOND);
    world.send(client, "SET a 2");
    world.run_for(2 * SECOND);
    check(&world, 0, "writes_unsynced>0 sync_wait_seconds>1.9 sync_wait_seconds<2.1");
    world.await_replies(10);
    check(&world, 0, "write_seconds_sum>2 read_seconds_sum<1 sync_seconds_sum>2 commits_slow_total=1");
}
