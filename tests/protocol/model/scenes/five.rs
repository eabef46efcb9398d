//! Initial states for model checks with five replicas.
//!
//! Unlike in standard Raft, the leader sends a put to one follower, which forwards it to a second. This chain is the
//! put's *route*. The leader and the two followers are a quorum, so the second follower can answer the client at once.

use leasekv::id::Id;
use leasekv::kv::Command;
use leasekv::replica::Options;

use crate::model::state::State;

/// Returns a state in which replica 0 leads term 1. All replicas have heard from each other, and know that the first
/// entry is committed. The next append will be forwarded along the chain 0 → 1 → 2.
pub(crate) fn with_leader(options: &Options) -> State {
    let mut state = State::new(5, options, false);
    state = state.elect(0, &[1, 2, 3, 4]).deliver_all();
    state = state.introduce_all();
    for _ in 0..2 {
        state = state.wake_at_deadline(0).deliver_all();
    }
    for view in state.views() {
        assert_eq!((view.term().0, view.commit_index().0), (1, 1), "{state:?}");
    }
    state.into_scene()
}

/// How far an append gets before it is lost. The leader sends it to the first follower, which forwards it to the last.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reached {
    First,
    Last,
}

/// Returns a state in which leader 0 has sent a put and heard nothing back. Follower 1 was to forward the put to
/// follower 2, which was to answer the client. `reached` says how far the put got.
fn put_on_route(options: &Options, reached: Reached) -> State {
    let state = with_leader(options).put(0).deliver_to(1);
    let state = match reached {
        Reached::First => state,
        Reached::Last => state.deliver_to(2),
    };
    let is_committed = state.view(Id(2)).commit_index().0 == 2;
    assert_eq!(is_committed, reached == Reached::Last, "{state:?}");
    state.lose_all()
}

/// Returns a state in which a put is committed, but its answerer (the follower that must answer the client) is down.
///
/// 1. Leader 0 sends the put along the route 0 → 1 → 2, with replica 2 as the answerer. Replicas 0 and 2 then fail.
/// 2. Replica 1 is elected and commits the put. Replicas 3 and 4 learn of the commit.
/// 3. Replica 1 is about to append a `TakeOver` entry, in order to answer the client itself.
pub(crate) fn answerer_absent(options: &Options, reached: Reached) -> State {
    let state = put_on_route(options, reached);
    let state = state.disconnect(0).disconnect(2);
    let state = state.elect(1, &[3, 4]).deliver_all();
    let logs_take_over = |state: &State| {
        let next = state.clone().wake_at_deadline(1);
        let entry = next.view(Id(1)).entries().last().expect("not empty");
        matches!(entry.command(), Some(Command::TakeOver(_)))
    };
    let mut state = state.wake_at_deadline(1).deliver_all();
    // Fire replica 1's timers, and stop just before the one that makes it take over answering the client.
    for _ in 0..3 {
        if !logs_take_over(&state) {
            state = state.wake_at_deadline(1).deliver_all();
        }
    }
    assert!(logs_take_over(&state), "{state:?}");
    let commits: Vec<u64> = state.views().map(|view| view.commit_index().0).collect();
    let last = if reached == Reached::Last { 2 } else { 1 };
    assert_eq!(commits, [1, 3, last, 3, 3], "{state:?}");
    state.into_scene()
}

/// Returns a state with two unanswered puts whose answerers, followers 2 and 4, are both down. Replica 1 is the leader.
///
/// Each put was sent along a route of two followers. `first` and `second` say how far the two puts got.
pub(crate) fn two_answerers_absent(options: &Options, first: Reached, second: Reached) -> State {
    let state = answerer_absent(options, first);
    let state = state.reconnect(0).put(1).deliver_to(3);
    let state = match second {
        Reached::First => state,
        Reached::Last => state.deliver_to(4),
    };
    state.lose_all().disconnect(4).into_scene()
}

/// Returns a state in which follower 2 should answer a put's client, but is down. Leader 1 has just appended a
/// `TakeOver` entry in order to answer the client itself. That entry has reached `hops` followers.
pub(crate) fn taking_over(options: &Options, reached: Reached, hops: usize) -> State {
    let state = answerer_absent(options, reached).reconnect(0);
    let mut state = state.wake_at_deadline(1);
    for id in [3, 4].into_iter().take(hops) {
        state = state.deliver_to(id);
    }
    state.into_scene()
}

/// Returns the state of Figure 8 (c) in the Raft paper:
///
/// - Term 1: leader 0 replicated a put to replica 1 only.
/// - Term 2: replica 4 was elected without the put. Its first entry reached no other replica.
/// - Term 3: replica 0 was elected again, and its first appends are in flight. Replica 4 knows of this term.
pub(crate) fn contested(options: &Options) -> State {
    let state = with_leader(options).put(0).deliver_to(1).lose_all();
    let state = state.elect(4, &[2, 3]).lose_all();
    // Replica 0 learns of term 2 from replica 3, and wins term 3. Then replica 4 learns of term 3 from replica 2.
    let state = state.wake_at_deadline(0).deliver_to(3).deliver_to(0);
    let state = state.lose_all().elect(0, &[1, 2]);
    let opening: Vec<_> = state.in_flight().cloned().collect();
    let state = state.lose_all().wake_at_deadline(4).deliver_to(2);
    let state = state.deliver_to(4).lose_all();
    let terms: Vec<u64> = state.views().map(|view| view.term().0).collect();
    let logs: Vec<u64> = state.views().map(|view| view.last().index.0).collect();
    assert_eq!(terms, [3, 3, 3, 2, 3], "{state:?}");
    assert_eq!(logs, [3, 2, 1, 1, 2], "{state:?}");
    state.into_scene().with_in_flight(opening)
}
