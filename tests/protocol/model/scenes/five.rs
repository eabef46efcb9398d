//! Initial states for model checks with five replicas. An entry is forwarded along a chain of two followers (its
//! *route*), and the second one answers the client. So a new leader may lack a put that has been answered.

use leasekv::id::Id;
use leasekv::kv::Command;
use leasekv::replica::Options;

use crate::model::state::State;

/// Replica 0 leads term 1. All replicas have heard from each other, and know that the first entry is committed. The
/// next route is 0 → 1 → 2.
pub(crate) fn led(options: &Options) -> State {
    let mut state = State::new(5, options, false);
    state = state.elect(0, &[1, 2, 3, 4]).exchange();
    state = state.introduce_all();
    for _ in 0..2 {
        state = state.wake_at_deadline(0).exchange();
    }
    for view in state.views() {
        assert_eq!((view.term().0, view.commit().0), (1, 1), "{state:?}");
    }
    state.begin()
}

/// The last replica on the route 0 → 1 → 2 that receives an append. All later messages of the exchange are lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reached {
    First,
    Last,
}

/// Replica 0 has a put, which replica 2 has to answer. The append has reached replica 1, or both 1 and 2, as `reached`
/// says. Replica 0 receives no response.
fn put_on_route(options: &Options, reached: Reached) -> State {
    let state = led(options).put(0).deliver_to(1);
    let state = match reached {
        Reached::First => state,
        Reached::Last => state.deliver_to(2),
    };
    let is_told = state.view(Id(2)).commit().0 == 2;
    assert_eq!(is_told, reached == Reached::Last, "{state:?}");
    state.lose_all()
}

/// After [`put_on_route`], replicas 0 and 2 fail, and replicas 3 and 4 elect replica 1. These three know that the first
/// entry of the new term is committed, and therefore the put, too. Replica 2, which has to answer the put, does not
/// respond. In its next step, replica 1 will log a take-over, in order to answer the put itself.
pub(crate) fn answerer_absent(options: &Options, reached: Reached) -> State {
    let state = put_on_route(options, reached);
    let state = state.gone(0).gone(2);
    let state = state.elect(1, &[3, 4]).exchange();
    let logs_take_over = |state: &State| {
        let next = state.clone().wake_at_deadline(1);
        let entry = next.view(Id(1)).entries().last().expect("not empty");
        matches!(entry.command(), Some(Command::TakeOver(_)))
    };
    let mut state = state.wake_at_deadline(1).exchange();
    // Fire replica 1's timers until it is about to append the `TakeOver` entry. Other timers may come first, such as a
    // retry to replica 2.
    for _ in 0..3 {
        if !logs_take_over(&state) {
            state = state.wake_at_deadline(1).exchange();
        }
    }
    assert!(logs_take_over(&state), "{state:?}");
    let commits: Vec<u64> = state.views().map(|view| view.commit().0).collect();
    let last = if reached == Reached::Last { 2 } else { 1 };
    assert_eq!(commits, [1, 3, last, 3, 3], "{state:?}");
    state.begin()
}

/// After [`answerer_absent`], replica 1 receives another put, which replica 4 has to answer. The append has reached
/// replica 3, or both 3 and 4, as `second` says. Then replica 4 fails, too, and 0 returns. In its next step, replica 1
/// can log take-overs, in order to answer both puts itself.
pub(crate) fn two_answerers_absent(options: &Options, first: Reached, second: Reached) -> State {
    let state = answerer_absent(options, first);
    let state = state.returned(0).put(1).deliver_to(3);
    let state = match second {
        Reached::First => state,
        Reached::Last => state.deliver_to(4),
    };
    state.lose_all().gone(4).begin()
}

/// After [`answerer_absent`], replica 0 returns. Replica 1 has logged a take-over, in order to answer the put itself.
/// The append with this entry has reached the first `hops` followers on its route.
pub(crate) fn taking_over(options: &Options, reached: Reached, hops: usize) -> State {
    let state = answerer_absent(options, reached).returned(0);
    let mut state = state.wake_at_deadline(1);
    for id in [3, 4].into_iter().take(hops) {
        state = state.deliver_to(id);
    }
    state.begin()
}

/// Raft's Figure 8 (c). Replicas 0 and 1 have a put of term 1. Replica 4 was elected without it in term 2, and only it
/// has the first entry of that term. Replica 0 was elected again in term 3, which replica 4 knows. The first appends of
/// that term are on their way.
pub(crate) fn contested(options: &Options) -> State {
    let state = led(options).put(0).deliver_to(1).lose_all();
    let state = state.elect(4, &[2, 3]).lose_all();
    // Replicas 0 and 4 each receive the other one's term from a follower.
    let state = state.wake_at_deadline(0).deliver_to(3).deliver_to(0);
    let state = state.lose_all().elect(0, &[1, 2]);
    let opening: Vec<_> = state.post().cloned().collect();
    let state = state.lose_all().wake_at_deadline(4).deliver_to(2);
    let state = state.deliver_to(4).lose_all();
    let terms: Vec<u64> = state.views().map(|view| view.term().0).collect();
    let logs: Vec<u64> = state.views().map(|view| view.last().index.0).collect();
    assert_eq!(terms, [3, 3, 3, 2, 3], "{state:?}");
    assert_eq!(logs, [3, 2, 1, 1, 2], "{state:?}");
    state.begin().with_letters(opening)
}
