//! Model checks with five replicas. These simplifications keep the number of states small:
//!
//! - An election is a single step, and an append contains all entries that a follower lacks. (The checks with three
//!   replicas cover individual election messages and single-entry appends.)
//! - Only leaders receive requests and have timer events, such as retries and heartbeats.
//! - Only one message is in flight at a time. If several are sent, the search branches: each branch keeps one message
//!   and drops the rest.
//!
//! The message in flight can arrive at any later time. So when followers forward an append to each other, it can be
//! delayed at any hop while the leader changes.

use leasekv::id::Id;

use super::bounded::Bounded;
use super::event::Event;
use super::options::{batched, coarse, patient};
use super::scenes::five::{
    Reached, answerer_absent, contested, led, taking_over, two_answerers_absent,
};
use super::state::State;
use super::{check, check_widely};

fn ids(numbers: &[u16]) -> Vec<Id> {
    numbers.iter().copied().map(Id).collect()
}

/// Returns every subset of the five replicas whose size is in `sizes`.
fn electorates(sizes: std::ops::RangeInclusive<usize>) -> Vec<Vec<Id>> {
    let sets = (0..1u16 << 5).map(|set| {
        let members = (0..5).filter(|id| set >> id & 1 == 1);
        members.map(Id).collect::<Vec<_>>()
    });
    sets.filter(|set| sizes.contains(&set.len())).collect()
}

fn bounded(scenes: Vec<State>) -> Bounded {
    Bounded {
        active: ids(&[0, 1, 2, 3, 4]),
        only_leaders_act: true,
        ask_leaders: true,
        // In an election, any 2 to 4 replicas respond to the candidate, and the rest stay silent.
        electorates: electorates(2..=4),
        ..Bounded::from(scenes)
    }
}

/// The leader changes while a put is forwarded from leader 0 to follower 1 to follower 2. Follower 2 completes the
/// majority, so it should answer the client.
///
/// Replica 0 may be cut off at any time, and replica 1, 2 or 3 may be elected. (Electing 4 is equivalent to electing
/// 3.) The search allows one put, one election and one retry. That covers these cases:
/// - The put is lost at any hop.
/// - Replica 2's response is lost, late or unnecessary.
/// - The new leader may or may not have the put, and may or may not have heard from replica 2.
fn route() -> Bounded {
    Bounded {
        must_happen: vec![
            Event::Relayed,
            Event::CommittedOnRoute,
            Event::StoredOnRoute,
            Event::CommittedInherited,
            Event::TookOver,
            Event::Overwritten,
        ],
        last_term: 2,
        timeouts: 1,
        puts: 1,
        elections: 1,
        candidates: ids(&[1, 2, 3]),
        leave: ids(&[0]),
        ..bounded(vec![led(&batched())])
    }
}

/// Like [`route`], but replica 1 or 2 may restart at any time and lose all its state. Only replica 1 can be elected,
/// with exactly three votes.
///
/// The peers detect the data loss, and ignore the restarted replica. But its messages from before the restart may still
/// arrive. (The checks with three replicas cover an undetected loss.)
fn forgotten_on_route() -> Bounded {
    Bounded {
        must_happen: vec![
            Event::Forgot,
            Event::StoredOnRoute,
            Event::CommittedInherited,
            Event::TookOver,
            Event::StoredByAnother,
        ],
        candidates: ids(&[1]),
        electorates: electorates(2..=2),
        forget: ids(&[1, 2]),
        most_forgotten: 1,
        ..route()
    }
}

/// Follower 2 is responsible for sending a put's `ok` to the client, but is unreachable. So the new leader, replica 1,
/// appends an entry saying that it will send the `ok` itself.
///
/// Replica 2 may reconnect at any point. Replica 1 may also fail. Replica 0 is already down, so the next leader then
/// needs replica 2 for a quorum.
fn answerer_returns() -> Bounded {
    Bounded {
        must_happen: vec![
            Event::TookOver,
            Event::StoredByAnother,
            Event::StoredTwice,
            Event::Waits,
            Event::KeptQuiet,
            Event::LostTakeOver,
        ],
        last_term: 3,
        timeouts: 2,
        elections: 1,
        candidates: ids(&[2, 3]),
        leave: ids(&[1]),
        come_back: ids(&[2]),
        ..bounded(vec![
            answerer_absent(&batched(), Reached::First),
            answerer_absent(&batched(), Reached::Last),
        ])
    }
}

/// Two followers are each responsible for sending a put's `ok` to the client, but both are unreachable. One of the puts
/// is from an earlier term. The followers may reconnect in any order.
fn two_answerers_return() -> Bounded {
    let scene = |first, second| two_answerers_absent(&batched(), first, second);
    Bounded {
        must_happen: vec![
            Event::TookOver,
            Event::StoredByAnother,
            Event::StoredTwice,
            Event::Waits,
            Event::KeptQuiet,
        ],
        last_term: 3,
        timeouts: 1,
        elections: 1,
        candidates: ids(&[2, 3]),
        leave: ids(&[1]),
        come_back: ids(&[2, 4]),
        ..bounded(vec![
            scene(Reached::First, Reached::First),
            scene(Reached::First, Reached::Last),
            scene(Reached::Last, Reached::First),
            scene(Reached::Last, Reached::Last),
        ])
    }
}

/// Follower 2 is responsible for sending a put's `ok` to the client, but is unreachable. It then reconnects, becomes
/// the leader, and may fail again before it commits anything.
fn absent_answerer_leads() -> Bounded {
    let scene = |reached| answerer_absent(&batched(), reached).returned(0).begin();
    Bounded {
        must_happen: vec![Event::TookOver, Event::StoredByAnother, Event::KeptQuiet],
        last_term: 4,
        timeouts: 1,
        elections: 2,
        candidates: ids(&[2, 3]),
        electorates: electorates(2..=2),
        leave: ids(&[1, 2]),
        come_back: ids(&[2]),
        ..bounded(vec![scene(Reached::First), scene(Reached::Last)])
    }
}

/// A follower is responsible for sending a put's `ok` to the client, but is unreachable. The leader appends an entry
/// saying that it will send the `ok` itself. It fails before that entry reaches a majority, so the next leader may
/// overwrite the entry.
fn take_over_is_overwritten() -> Bounded {
    let scene = |reached, hops| taking_over(&batched(), reached, hops);
    Bounded {
        must_happen: vec![Event::LostTakeOver, Event::StoredTwice],
        last_term: 3,
        timeouts: 1,
        elections: 1,
        candidates: ids(&[3, 4]),
        electorates: electorates(2..=2),
        leave: ids(&[1]),
        come_back: ids(&[1, 2]),
        ..bounded(vec![
            scene(Reached::First, 0),
            scene(Reached::First, 1),
            scene(Reached::Last, 0),
            scene(Reached::Last, 1),
        ])
    }
}

/// Figure 8 of the Raft paper: an entry from an earlier term reaches a majority, but can still be overwritten. Here the
/// followers forward that entry to each other.
fn contest() -> Bounded {
    Bounded {
        must_happen: vec![
            Event::CommittedOnRoute,
            Event::CommittedInherited,
            Event::Overwritten,
        ],
        last_term: 5,
        timeouts: 2,
        elections: 1,
        candidates: ids(&[4]),
        electorates: electorates(2..=2),
        ..bounded(vec![contested(&batched())])
    }
}

#[test]
fn a_put_is_safe_along_its_route() {
    check("route", route());
}

#[test]
fn a_put_is_safe_though_its_route_forgets() {
    check("route forgets", forgotten_on_route());
}

#[test]
fn an_answerer_returns_safely() {
    check("answerer returns", answerer_returns());
}

#[test]
fn two_answerers_return_safely() {
    check("two answerers return", two_answerers_return());
}

#[test]
fn an_absent_answerer_leads_safely() {
    check("absent answerer leads", absent_answerer_leads());
}

#[test]
fn a_take_over_is_overwritten_safely() {
    check("take-over overwritten", take_over_is_overwritten());
}

#[test]
fn a_contest_with_routes_is_safe() {
    check("contest with routes", contest());
}

#[test]
#[ignore = "takes minutes"]
fn a_put_is_safe_along_its_route_widely() {
    let wide = |bounded| check_widely("route", bounded);
    wide(Bounded {
        timeouts: 2,
        ..route()
    });
    wide(Bounded {
        in_flight: 2,
        electorates: electorates(2..=2),
        ..route()
    });
    wide(Bounded {
        scenes: vec![led(&coarse())],
        timeouts: 2,
        ..route()
    });
    wide(Bounded { puts: 2, ..route() });
    wide(Bounded {
        duplicates: 1,
        ..route()
    });
}

#[test]
#[ignore = "takes minutes"]
fn a_put_is_safe_though_its_route_forgets_widely() {
    let wide = |bounded| check_widely("route forgets", bounded);
    wide(Bounded {
        candidates: ids(&[1, 2, 3]),
        electorates: electorates(2..=4),
        ..forgotten_on_route()
    });
    wide(Bounded {
        timeouts: 2,
        ..forgotten_on_route()
    });
    wide(Bounded {
        most_forgotten: 2,
        ..forgotten_on_route()
    });
}

#[test]
#[ignore = "takes minutes"]
fn an_answerer_returns_safely_widely() {
    let wide = |bounded| check_widely("answerer returns", bounded);
    wide(Bounded {
        timeouts: 3,
        ..answerer_returns()
    });
    wide(Bounded {
        in_flight: 2,
        ..answerer_returns()
    });
    wide(Bounded {
        elections: 2,
        last_term: 4,
        ..answerer_returns()
    });
    let scene = |reached| answerer_absent(&patient(), reached);
    let scenes = vec![scene(Reached::First), scene(Reached::Last)];
    wide(Bounded {
        scenes,
        timeouts: 3,
        ..answerer_returns()
    });
}

#[test]
#[ignore = "takes minutes"]
fn two_answerers_return_safely_widely() {
    let wide = |bounded| check_widely("two answerers return", bounded);
    wide(Bounded {
        timeouts: 2,
        ..two_answerers_return()
    });
    wide(Bounded {
        in_flight: 2,
        ..two_answerers_return()
    });
    wide(Bounded {
        elections: 2,
        last_term: 4,
        ..two_answerers_return()
    });
}

#[test]
#[ignore = "takes minutes"]
fn an_absent_answerer_leads_safely_widely() {
    let wide = |bounded| check_widely("absent answerer leads", bounded);
    wide(Bounded {
        timeouts: 2,
        ..absent_answerer_leads()
    });
    wide(Bounded {
        in_flight: 2,
        ..absent_answerer_leads()
    });
    wide(Bounded {
        electorates: electorates(2..=4),
        ..absent_answerer_leads()
    });
}

#[test]
#[ignore = "takes minutes"]
fn a_take_over_is_overwritten_safely_widely() {
    let wide = |bounded| check_widely("take-over overwritten", bounded);
    wide(Bounded {
        timeouts: 2,
        ..take_over_is_overwritten()
    });
    wide(Bounded {
        in_flight: 2,
        ..take_over_is_overwritten()
    });
    wide(Bounded {
        elections: 2,
        last_term: 4,
        ..take_over_is_overwritten()
    });
}

#[test]
#[ignore = "takes minutes"]
fn a_contest_with_routes_is_safe_widely() {
    let wide = |bounded| check_widely("contest with routes", bounded);
    let all = || Bounded {
        candidates: ids(&[1, 3, 4]),
        leave: ids(&[0]),
        ..contest()
    };
    wide(all());
    wide(Bounded {
        timeouts: 1,
        elections: 2,
        ..all()
    });
    wide(Bounded {
        timeouts: 1,
        in_flight: 2,
        ..all()
    });
}
