//! Starting states ("scenes") for the model checks with three replicas.

use leasekv::id::Id;
use leasekv::replica::Options;

use crate::model::action::Action;
use crate::model::options::TICK;
use crate::model::state::State;

/// A cluster that has just started.
pub(crate) fn beginning(options: &Options) -> State {
    State::new(3, options, false)
}

/// Replica 0 leads term 1, and all replicas know that its first entry is committed.
pub(crate) fn with_leader(options: &Options, common_clock: bool) -> State {
    let mut state = State::new(3, options, common_clock);
    while !state.is_due(Id(0)) {
        state = state.step(&Action::Elapse);
    }
    state = state.elect(0, &[1, 2]).deliver_all();
    for _ in 0..2 {
        state = state.wake_at_deadline(0).deliver_all();
    }
    for view in state.views() {
        assert_eq!((view.term().0, view.commit_index().0), (1, 1), "{state:?}");
    }
    state.into_scene()
}

/// Replica 0 leads, and holds a lease because it has just committed a put. The lease counts from when the put was sent,
/// which was 1 ms (`TICK`) ago. Replica 1 has the put, but replica 2 does not.
pub(crate) fn just_leased(options: &Options) -> State {
    let state = with_leader(options, true).put(0).deliver_to(1);
    gain_lease(state, options)
}

/// Replica 0 leads, and holds a lease because replica 1 has acknowledged a put. Replica 1 crashed and restarted right
/// after sending the acknowledgement.
pub(crate) fn leased_by_one_that_restarted(options: &Options) -> State {
    let state = with_leader(options, true).put(0).deliver_to(1);
    gain_lease(state.step(&Action::Crash(Id(1), 0)), options)
}

/// Lets 1 ms (`TICK`) pass, and delivers the pending acknowledgement to the leader, which thereby gains a lease.
fn gain_lease(state: State, options: &Options) -> State {
    let state = state.step(&Action::Elapse).deliver_to(0);
    let leader = state.view(Id(0));
    assert_eq!(leader.commit_index().0, 2, "{state:?}");
    let left = options.consensus.timing.lease - TICK;
    assert_eq!(leader.lease_left(), Some(left), "{state:?}");
    assert_eq!(state.elapsed(), TICK);
    state.into_scene()
}

/// Figure 8 (b) of the Raft paper: two logs conflict at index 2. Replica 0's entry is a put from term 1. Replica 1's
/// entry is from term 2, which it leads. Neither entry has been replicated.
pub(crate) fn contested(options: &Options) -> State {
    let state = with_leader(options, false).put(0).lose_all().elect(1, &[2]);
    let terms: Vec<u64> = state.views().map(|view| view.term().0).collect();
    let logs: Vec<u64> = state.views().map(|view| view.last().index.0).collect();
    assert_eq!((terms, logs), (vec![1, 2, 2], vec![2, 2, 1]), "{state:?}");
    state.into_scene()
}

/// A put is committed: the leader (replica 0) and replica 1 have it, but replica 2 does not. With `introduced`, the two
/// followers have exchanged messages, so each can detect if the other loses its data.
pub(crate) fn with_committed_put(options: &Options, introduced: bool) -> State {
    let mut state = with_leader(options, false);
    if introduced {
        state = state.introduce_all().wake_at_deadline(0).deliver_all();
    }
    let state = state.into_scene().put(0).deliver_to(1);
    let commits: Vec<u64> = state.views().map(|view| view.commit_index().0).collect();
    assert_eq!(commits, [1, 2, 1], "{state:?}");
    state.into_scene()
}
