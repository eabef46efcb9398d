//! Tests of the observer, which collects the facts that explain a run's result.

use super::*;
use crate::record::observed::{Phase, Unanswered};

/// Advances the simulation to the time `seconds`, and returns the client requests sent meanwhile.
fn requests_until(stage: &mut Stage, seconds: f64) -> Vec<ClientRequest> {
    let asked = requests(&stage.advance_to(seconds)).into_iter();
    asked.map(|(_, request)| request).collect()
}

#[test]
fn duplicate_and_missing_answers_are_recorded() {
    let mut stage = stage(json!({})).ready();
    stage.elect(Id(0));
    let first = requests_until(&mut stage, 1.0).remove(0);
    stage.now = Duration::from_millis(1_010);
    stage.answer(2, &first, AnswerKind::Ok);
    stage.now = Duration::from_millis(1_030);
    stage.answer(3, &first, AnswerKind::Ok);
    let seen = stage.report().observed;
    let [twice] = &seen.duplicates[..] else { panic!("{:?}", seen.duplicates) };
    assert_eq!((twice.by, twice.request), (Id(3), 0));
    assert_eq!(twice.first, (Duration::from_millis(1_010), Id(2)));
    assert_eq!(twice.time, Duration::from_millis(1_030));
    let left: &[Unanswered] = &seen.unanswered;
    assert!(left.is_empty(), "{left:?}");
}

#[test]
fn an_attempt_without_an_answer_was_last_seen_where_it_was_handed_to() {
    let mut stage = stage(json!({})).ready();
    stage.elect(Id(0));
    requests_until(&mut stage, 1.5);
    let seen = stage.report().observed;
    let at: Vec<_> = seen.unanswered.iter().map(|it| (it.request, it.to)).collect();
    assert_eq!(at.len(), 2);
    assert_eq!(at[1].0, 1);
    assert!(at.iter().all(|(_, to)| to.is_some()));
}

#[test]
fn a_put_is_acknowledged_early_if_less_than_a_quorum_can_have_confirmed_it() {
    for (confirmed, early) in [(0, true), (1, true), (2, false)] {
        let mut stage = stage(json!({})).ready();
        stage.elect(Id(1));
        let (to, put) = requests(&stage.advance_to(2.0)).remove(0);
        for distance in 1..=confirmed {
            let follower = (to + distance) % 5;
            stage.send(to, Id(1), Body::Unicast(follower, 7));
            stage.send(follower, Id(1), Body::Unicast(to, 7));
        }
        // A follower that receives the put but never replies must not count towards the quorum.
        stage.send(to, Id(1), Body::Unicast((to + 4) % 5, 7));
        stage.answer(to, &put, AnswerKind::Ok);
        let seen = stage.report().observed.early_answers;
        assert_eq!(seen.count, u64::from(early), "{seen:?}");
        assert!(seen.examples.iter().all(|it| it.holders.len() == confirmed + 1));
    }
}

#[test]
fn messages_are_counted_in_the_phase_in_which_they_are_sent() {
    let kill = json!({"events": [
        {"type": "part_easy", "time": 2.75}, {"type": "part_end", "time": 2.8},
        {"type": "kill_leader", "time": 2.9}]});
    let mut stage = stage(kill).ready();
    stage.elect(Id(0));
    stage.advance_to(0.5);
    stage.send(0, Id(0), Body::Broadcast(1));
    stage.advance_to(1.01);
    stage.send(0, Id(0), Body::Unicast(1, 1));
    stage.advance_to(3.76);
    stage.send(0, Id(0), Body::Broadcast(1));
    stage.advance_to(3.95);
    stage.send(1, Id(0), Body::Unicast(2, 1));
    let seen = stage.report().observed;
    assert_eq!(seen.types.len(), 1);
    let phases: Vec<_> = Phase::ALL.iter().map(|it| it.name()).collect();
    assert_eq!(phases, ["idle", "steady", "elections", "partitions"]);
    // The counts are in the order of `phases`. A broadcast counts as 4 messages. The last message counts under
    // `elections`, because it was sent after the leader was killed.
    assert_eq!(seen.types[0].phases, [5, 1, 1, 4]);
    assert_eq!(seen.types[0].senders, [10, 1, 0, 0, 0]);
}

#[test]
fn a_leader_is_followed_without_a_fault_or_with_one() {
    let speak = |stage: &mut Stage, replica: usize, seconds: f64| {
        stage.advance_to(seconds);
        let own = stage.simulation.roster.replica(replica);
        stage.send(replica, own, Body::Unicast((replica + 1) % 5, 1));
    };
    let mut quiet = stage(json!({})).ready();
    speak(&mut quiet, 0, 3.0);
    speak(&mut quiet, 1, 4.5);
    speak(&mut quiet, 0, 4.6);
    let seen = quiet.report().observed;
    // Replica 0 claims to lead, then replica 1, then replica 0 again. This must count as two leader changes. It would
    // count as two simultaneous leaders only if the claims of replica 0 were less than 1 s apart, not 1.6 s.
    assert_eq!(seen.deposed.count, 2);
    assert_eq!(seen.deposed.examples[1].silence, Duration::from_millis(100));
    let deposed = &seen.deposed.examples[0];
    assert_eq!((deposed.from, deposed.to), (Id(0), Id(1)));
    assert_eq!(deposed.silence, Duration::from_millis(1_500));
    assert_eq!(seen.two_leaders.count, 0, "the first had long been silent");
    let mut both = stage(json!({})).ready();
    for (turn, replica) in [0, 1, 0, 1].into_iter().enumerate() {
        speak(&mut both, replica, 3.0 + 0.1 * turn as f64);
    }
    let seen = both.report().observed;
    assert_eq!(seen.two_leaders.count, 2);
    // Replacing a paused leader is expected, so the observer must not count that leader as deposed.
    let pause = json!({"events": [{"type": "pause", "time": 1, "replica": "leader"}]});
    let mut paused = stage(pause).ready();
    speak(&mut paused, 0, 1.9);
    speak(&mut paused, 1, 4.9);
    assert_eq!(paused.report().observed.deposed.count, 0);
}

#[test]
fn redirects_are_counted_by_request_and_those_to_the_dead_apart() {
    let kill = json!({"events": [{"type": "kill_leader", "time": 0.25}]});
    let mut stage = stage(kill).ready();
    stage.elect(Id(0));
    let mut all = requests(&stage.advance_to(1.0));
    stage.advance_to(1.25);
    stage.simulation.set_leader(Id(0));
    let (_, mut request) = all.remove(0);
    for turn in 0..4 {
        stage.now = Duration::from_secs_f64(2.0 + 0.2 * f64::from(turn));
        let again = requests(&stage.answer(1, &request, AnswerKind::Redirect));
        request = again.into_iter().next().expect("it asks again").1;
        stage.simulation.set_leader(Id(0));
    }
    let seen = stage.report().observed;
    let redirects = &seen.redirects[&(Id(1), Id(0))];
    assert_eq!((redirects.count, redirects.to_dead), (4, 2));
    let most = seen.most_redirected.expect("a request");
    assert_eq!((most.request, most.count), (0, 4));
    assert_eq!(most.hops, [(Id(1), Id(0)); 4]);
}
