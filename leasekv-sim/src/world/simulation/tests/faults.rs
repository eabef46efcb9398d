//! Tests of simulated faults, such as pauses, restarts and power losses.

use super::*;

/// Picks out the pauses as `(true, replica)` and the resumes as `(false, replica)`.
fn pauses(actions: &[Action<u32>]) -> Vec<(bool, usize)> {
    let pause = |action: &Action<u32>| match action {
        Action::Fault(replica, FaultKind::Pause { .. }) => Some((true, *replica)),
        Action::Fault(replica, FaultKind::Resume { .. }) => Some((false, *replica)),
        _ => None,
    };
    actions.iter().filter_map(pause).collect()
}

fn delays(actions: &[Action<u32>]) -> Vec<Duration> {
    let delay = |action: &Action<u32>| match action {
        Action::Deliver { delay: after, .. } => Some(*after),
        _ => None,
    };
    actions.iter().filter_map(delay).collect()
}

/// Creates a run with the given events. Replica 2 is the leader from the start.
fn with_leader(events: Value) -> Stage {
    let mut stage = stage(json!({ "events": events })).ready();
    stage.elect(Id(2));
    stage
}

#[test]
fn messages_are_as_late_as_the_config_says_and_arrive_twice_if_it_says_so() {
    let latency = json!({"type": "uniform", "min_ms": 3, "max_ms": 3});
    let mut stage = stage(json!({"latency": latency, "duplicate": 1})).ready();
    let actions = stage.send(0, Id(0), Body::Unicast(3, 7));
    assert_eq!(receivers(&actions), [3, 3]);
    let late = delays(&actions);
    assert_eq!(late[0], Duration::from_millis(3));
    assert!(late[0] <= late[1] && late[1] <= Duration::from_millis(13));
    assert_eq!(stage.counted(), (1, 0, 0), "a copy is not the sender's");
    let to_all = receivers(&stage.send(0, Id(0), Body::Broadcast(7)));
    assert_eq!(to_all, [1, 1, 2, 2, 3, 3, 4, 4]);
}

#[test]
fn requests_and_answers_get_lost_between_clients_and_replicas_and_stay_unanswered() {
    let mut deaf = stage(json!({"client_drops": 1})).ready();
    assert_eq!(requests(&deaf.advance_to(2.0)), []);
    assert_eq!(deaf.simulation.output.counters.client_lost, 3);
    assert_eq!(receivers(&deaf.send(0, Id(0), Body::Unicast(3, 7))), [3]);

    let mut lossy = stage(json!({"client_drops": 0.5, "requests": 1000})).ready();
    let mut arrived = 0;
    for tenth in 10..=60 {
        for (to, request) in requests(&lossy.advance_to(f64::from(tenth) / 10.0)) {
            arrived += 1;
            lossy.answer(to, &request, AnswerKind::Ok);
        }
    }
    let Counters { generated_put, completed, client_lost, .. } = lossy.simulation.output.counters;
    assert!((400..600).contains(&arrived), "half, not {arrived}");
    assert!((200..300).contains(&completed), "a quarter: {completed}");
    assert_eq!(client_lost, generated_put - completed);
    assert_eq!(lossy.counted(), (0, 0, 0));
    let evidence = lossy.report().evidence;
    assert_eq!(evidence.unanswered_put, generated_put - completed);
    assert_eq!(evidence.doomed, 0);
}

#[test]
fn each_fault_aimed_at_the_leader_happens_or_counts_as_skipped() {
    for mut event in [
        json!({"type": "kill_leader"}),
        json!({"type": "isolate_leader"}),
        json!({"type": "cut", "from": "leader", "to": "0000"}),
        json!({"type": "cut", "from": "random", "to": "leader"}),
        json!({"type": "pause", "replica": "leader", "duration": 1}),
        json!({"type": "crash", "replica": "leader", "down": 1}),
        json!({"type": "restart", "replica": "leader", "down": 1}),
        json!({"type": "wipe", "replica": "leader", "down": 1}),
    ] {
        event["time"] = json!(0);
        for (leader, expected) in [(Id(2), (1, 0)), (Id::UNKNOWN, (0, 1))] {
            let mut stage = stage(json!({"events": [event]})).ready();
            stage.elect(leader);
            stage.advance_to(1.0);
            let report = stage.report();
            let counted = (report.timeline.faults.len(), report.observed.skipped_faults.count);
            assert_eq!(counted, expected, "{event} with the leader {leader}");
        }
    }
}

#[test]
fn an_isolated_leader_is_alone_and_forgotten() {
    let mut stage = with_leader(json!([{"type": "isolate_leader", "time": 0}]));
    stage.advance_to(1.0);
    assert_eq!(stage.simulation.leader, Id::UNKNOWN);
    assert_eq!(receivers(&stage.send(2, Id(2), Body::Broadcast(7))), NOBODY);
    assert_eq!(stage.simulation.leader, Id::UNKNOWN, "it does not count");
    let others = receivers(&stage.send(0, Id(0), Body::Broadcast(7)));
    assert_eq!(others, [1, 3, 4]);
    assert_eq!(stage.simulation.leader, Id(0));

    let mut leaderless = self::stage(events(&[("isolate_leader", 0.0)])).ready();
    leaderless.advance_to(1.0);
    assert!(!leaderless.simulation.network.is_split());
}

#[test]
fn a_split_has_the_sides_it_names_and_forgets_a_leader_outside_of_the_majority() {
    let split = |sides: Value| with_leader(json!([{"type": "split", "time": 0, "sides": sides}]));
    let mut kept = split(json!([["0000"], ["0001", "0002", "0003"]]));
    kept.advance_to(1.0);
    assert_eq!(kept.simulation.leader, Id(2));
    assert_eq!(receivers(&kept.send(2, Id(2), Body::Broadcast(7))), [1, 3]);
    assert_eq!(receivers(&kept.send(4, Id(4), Body::Broadcast(7))), NOBODY);
    let mut lost = split(json!([["0002", "0003"], ["0000", "0001", "0004"]]));
    lost.advance_to(1.0);
    assert_eq!(lost.simulation.leader, Id::UNKNOWN);
    let mut nobody = split(json!([["0002", "0003"], ["0000", "0001"]]));
    nobody.advance_to(1.0);
    nobody.send(2, Id(2), Body::Broadcast(7));
    assert_eq!(nobody.simulation.leader, Id::UNKNOWN, "no side counts");
}

#[test]
fn a_cut_works_one_way_and_part_end_ends_it() {
    let mut stage = with_leader(json!([
        {"type": "cut", "time": 0, "from": "leader", "to": "0004"},
        {"type": "part_end", "time": 1}
    ]));
    stage.advance_to(1.0);
    assert_eq!(stage.simulation.leader, Id(2), "a cut forgets nobody");
    assert_eq!(receivers(&stage.send(2, Id(2), Body::Broadcast(7))), [0, 1, 3]);
    assert_eq!(receivers(&stage.send(4, Id(2), Body::Unicast(2, 7))), [2]);
    assert_eq!(stage.counted().2, 1);
    assert!(stage.simulation.status().is_partitioned);
    stage.advance_to(2.0);
    assert_eq!(receivers(&stage.send(2, Id(2), Body::Unicast(4, 7))), [4]);
}

#[test]
fn a_random_end_of_a_cut_is_never_the_other_end() {
    for (from, to) in [("leader", "random"), ("random", "leader"), ("random", "random")] {
        for seed in 0..50 {
            let cut = json!([{"type": "cut", "time": 0, "from": from, "to": to}]);
            let mut stage = stage_with_seed(json!({ "events": cut }), seed).ready();
            stage.elect(Id(2));
            stage.advance_to(1.0);
            assert!(stage.simulation.network.is_split(), "{from} {to} {seed}");
        }
    }
}

#[test]
fn a_pause_ends_after_its_duration_at_its_very_time() {
    let mut stage = with_leader(json!([{"type": "pause", "time": 0.125, "replica": "leader", "duration": 0.125}]));
    assert_eq!(pauses(&stage.advance_to(1.125)), [(true, 2)]);
    assert_eq!(stage.simulation.leader, Id(2), "it is not known to be paused");
    assert_eq!(stage.simulation.next_deadline(), Duration::from_millis(1250));
    assert_eq!(pauses(&stage.advance_to(1.2499)), []);
    assert_eq!(pauses(&stage.advance_to(1.25)), [(false, 2)]);
    assert_eq!(pauses(&stage.advance_to(6.0)), []);
}

#[test]
fn a_pause_without_duration_ends_when_its_replica_or_everybody_is_resumed() {
    let mut stage = with_leader(json!([
        {"type": "pause", "time": 0, "replica": "0001"},
        {"type": "pause", "time": 0, "replica": "0003"},
        {"type": "pause", "time": 0, "replica": "0003", "duration": 0.5},
        {"type": "resume", "time": 1, "replica": "0001"},
        {"type": "resume", "time": 1, "replica": "0004"},
        {"type": "resume", "time": 2}
    ]));
    assert_eq!(pauses(&stage.advance_to(1.0)), [(true, 1), (true, 3)]);
    assert_eq!(pauses(&stage.advance_to(1.9)), [], "the longer pause counts");
    assert_eq!(pauses(&stage.advance_to(2.0)), [(false, 1)]);
    assert_eq!(pauses(&stage.advance_to(3.0)), [(false, 3)]);
}

#[test]
fn the_dead_are_neither_paused_nor_resumed() {
    let mut stage = with_leader(json!([
        {"type": "pause", "time": 0, "replica": "leader", "duration": 1},
        {"type": "kill_leader", "time": 0.5},
        {"type": "pause", "time": 0.6, "replica": "0002"},
        {"type": "pause", "time": 0.6, "replica": "leader"}
    ]));
    assert_eq!(pauses(&stage.advance_to(1.0)), [(true, 2)]);
    assert_eq!(kills(&stage.advance_to(1.5)), [2]);
    assert_eq!(pauses(&stage.advance_to(6.0)), []);
}

#[test]
fn a_random_pause_hits_whom_the_seed_says() {
    let paused = |seed| {
        let pause = json!([{"type": "pause", "time": 0, "replica": "random"}]);
        let mut stage = stage_with_seed(json!({ "events": pause }), seed).ready();
        pauses(&stage.advance_to(1.0))
    };
    assert_eq!(paused(1), paused(1));
    let hit: std::collections::HashSet<_> = (0..50).map(|seed| paused(seed)[0].1).collect();
    assert_eq!(hit.len(), 5);
}

/// Picks out the actions that stop or start a replica, as pairs like `("crash", 2)`.
fn stops(actions: &[Action<u32>]) -> Vec<(&'static str, usize)> {
    let stop = |action: &Action<u32>| match *action {
        Action::Fault(replica, FaultKind::Kill { how, .. }) => match how {
            KillMode::Forever => Some(("kill", replica)),
            KillMode::Crash | KillMode::Wipe => Some(("crash", replica)),
            KillMode::Restart => Some(("stop", replica)),
        },
        Action::Fault(replica, FaultKind::Start { wiped, .. }) => {
            Some((if wiped { "empty" } else { "start" }, replica))
        }
        _ => None,
    };
    actions.iter().filter_map(stop).collect()
}

#[test]
fn a_replica_that_is_stopped_starts_again_in_time_and_clients_know() {
    let mut stage = with_leader(json!([
        {"type": "crash", "time": 1, "replica": "leader", "down": 0.5},
        {"type": "crash", "time": 1.2, "replica": "0002", "down": 9},
        {"type": "restart", "time": 2, "replica": "0001", "down": 0.25},
        {"type": "wipe", "time": 3, "replica": "0003", "down": 0}
    ]));
    // Event times count from the end of a 1 s startup period. So an event with `"time": 1` happens at 2 s.
    let mut seen = Vec::new();
    for quarter in 1..=40 {
        let time = f64::from(quarter) / 4.0;
        for (word, who) in stops(&stage.advance_to(time)) {
            seen.push((time, word, who));
            assert!(!stage.simulation.states.is_alive(who), "{word}");
            if matches!(word, "start" | "empty") {
                // Messages to a restarted replica are dropped until it announces itself with `hello`.
                assert_eq!(stage.send(0, Id(0), Body::Unicast(who, 7)), []);
                stage.send(who, Id::UNKNOWN, Body::Hello);
                assert!(stage.simulation.states.is_alive(who));
            }
        }
    }
    let words: Vec<_> = seen.iter().map(|&(_, word, who)| (word, who)).collect();
    let expected = [("crash", 2), ("start", 2), ("stop", 1), ("start", 1), ("crash", 3), ("empty", 3)];
    assert_eq!(words, expected, "{seen:?}");
    assert_eq!(seen[1].0 - seen[0].0, 0.5);
    assert_eq!(seen[3].0 - seen[2].0, 0.25);
    assert!((0..5).all(|replica| stage.simulation.states.is_alive(replica)));
    assert_eq!(stage.simulation.finish().evidence.deaths, [""; 0]);
}

#[test]
fn a_replica_that_dies_before_its_second_hello_ends_the_run() {
    let crash = json!([{"type": "crash", "time": 1, "replica": "0001", "down": 0.5}]);
    let mut stage = with_leader(crash);
    stage.advance_to(2.0);
    stage.advance_to(2.5);
    stage.input(Input::Died(1, "exit status 1".to_owned()));
    assert!(stage.simulation.is_finished());
    let deaths = stage.simulation.finish().evidence.deaths;
    assert_eq!(deaths, ["replica 0001 died before its hello: exit status 1"]);
}

/// The report notes that a replica ignored SIGTERM only if the replica was being stopped for a restart. Here that is
/// replica 1, but not replica 2 (the leader, which is killed for good) or replica 3 (which no fault hits).
#[test]
fn only_of_who_comes_back_it_is_told_that_it_had_to_be_killed() {
    let mut stage = with_leader(json!([
        {"type": "restart", "time": 1, "replica": "0001", "down": 0.25},
        {"type": "kill_leader", "time": 1}
    ]));
    for time in [2.0, 2.5] {
        stage.advance_to(time);
        stage.input(Input::HadToBeKilled(1));
        stage.input(Input::HadToBeKilled(2));
        stage.input(Input::HadToBeKilled(3));
    }
    let seen = stage.report().observed.replicas;
    assert_eq!(seen[1].ignored_sigterm, Some(Duration::from_secs(2)));
    assert_eq!((seen[2].ignored_sigterm, seen[3].ignored_sigterm), (None, None));
}

/// A power loss also stops replicas that are still starting up.
#[test]
fn a_power_loss_stops_all_that_run() {
    let mut stage = with_leader(json!([
        {"type": "kill_leader", "time": 1},
        {"type": "crash", "time": 1, "replica": "0000", "down": 0.5},
        {"type": "power_loss", "time": 2, "down": 0.5}
    ]));
    let times = (1..=40).map(|quarter| f64::from(quarter) / 4.0);
    let stopped: Vec<_> = times.flat_map(|time| stops(&stage.advance_to(time))).collect();
    let all = |word| [0, 1, 3, 4].map(|replica| (word, replica));
    let expected: Vec<_> =
        [("kill", 2), ("crash", 0), ("start", 0)].into_iter().chain(all("crash")).chain(all("start")).collect();
    assert_eq!(stopped, expected);
}
