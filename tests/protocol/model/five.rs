//! Model checks with five replicas. These simplifications keep the number of states small:
//!
//! - An election is a single step, and an append contains all entries that a follower lacks. (The checks with three
//!   replicas cover individual election messages and single-entry appends.)
//! - Only leaders receive requests and have timer events, such as retries and heartbeats.
//! - Only one message is in flight at a time, though it can be delayed for any length of time. If several are sent, the
//!   search branches: each branch keeps one message and drops the rest.

use leasekv::id::Id;

use super::bounded::BoundedModel;
use super::event::Event;
use super::options::{batched, coarse, slow_take_over};
use super::scenes::five::{Reached, answerer_absent, contested, taking_over, two_answerers_absent, with_leader};
use super::state::State;
use super::{check, check_widely};

fn ids(numbers: &[u16]) -> Vec<Id> {
    numbers.iter().copied().map(Id).collect()
}

/// Returns all subsets of the five replicas, for each size in `sizes`.
fn electorates(sizes: std::ops::RangeInclusive<usize>) -> Vec<Vec<Id>> {
    let sets = (0..1u16 << 5).map(|set| {
        let members = (0..5).filter(|id| set >> id & 1 == 1);
        members.map(Id).collect::<Vec<_>>()
    });
    sets.filter(|set| sizes.contains(&set.len())).collect()
}

fn bounded(scenes: Vec<State>) -> BoundedModel {
    BoundedModel {
        active: ids(&[0, 1, 2, 3, 4]),
        only_leaders_act: true,
        only_leaders_get_requests: true,
        // In an election, any 2 to 4 replicas respond to the candidate, and the rest stay silent.
        electorates: electorates(2..=4),
        ..BoundedModel::from(scenes)
    }
}

/// The leader changes while a put is forwarded from leader 0 to follower 1 to follower 2. Unlike in standard Raft,
/// follower 2 answers the client, because it is the first to know that a majority has the put.
///
/// The put and the response to the leader may be lost or delayed at any hop, and replica 0 may be cut off at any time.
/// Replica 1, 2 or 3 may be elected; replica 4 is left out because it is equivalent to 3.
fn route() -> BoundedModel {
    BoundedModel {
        must_happen: vec![
            Event::Relayed,
            Event::CommittedOnRoute,
            Event::AnsweredOnRoute,
            Event::CommittedInherited,
            Event::TookOver,
            Event::Overwritten,
        ],
        max_term: 2,
        max_timeouts: 1,
        max_puts: 1,
        max_elections: 1,
        candidates: ids(&[1, 2, 3]),
        may_disconnect: ids(&[0]),
        ..bounded(vec![with_leader(&batched())])
    }
}

/// While a put is forwarded from leader 0 to follower 1 to follower 2, either follower may restart and lose its state.
/// The other replicas notice the loss and ignore that follower, but its earlier messages may still arrive.
///
/// Only replica 1 can be elected, and only with exactly three votes.
fn wiped_on_route() -> BoundedModel {
    BoundedModel {
        must_happen: vec![
            Event::Forgot,
            Event::AnsweredOnRoute,
            Event::CommittedInherited,
            Event::TookOver,
            Event::AnsweredByAnother,
        ],
        candidates: ids(&[1]),
        electorates: electorates(2..=2),
        may_wipe: ids(&[1, 2]),
        max_wipes: 1,
        ..route()
    }
}

/// Follower 2 is cut off while it has the job of answering a put's client. Leader 1 appends an entry to take over that
/// job. At any point, follower 2 may reconnect and leader 1 may fail. Replica 0 stays down throughout.
fn answerer_returns() -> BoundedModel {
    BoundedModel {
        must_happen: vec![
            Event::TookOver,
            Event::AnsweredByAnother,
            Event::AnsweredTwice,
            Event::Waits,
            Event::KeptQuiet,
            Event::LostTakeOver,
        ],
        max_term: 3,
        max_timeouts: 2,
        max_elections: 1,
        candidates: ids(&[2, 3]),
        may_disconnect: ids(&[1]),
        may_reconnect: ids(&[2]),
        ..bounded(vec![answerer_absent(&batched(), Reached::First), answerer_absent(&batched(), Reached::Last)])
    }
}

/// Two puts from different terms are pending. Followers 2 and 4 each have the job of answering one, but are cut off.
/// They may reconnect in any order.
fn two_answerers_return() -> BoundedModel {
    let scene = |first, second| two_answerers_absent(&batched(), first, second);
    BoundedModel {
        must_happen: vec![
            Event::TookOver,
            Event::AnsweredByAnother,
            Event::AnsweredTwice,
            Event::Waits,
            Event::KeptQuiet,
        ],
        max_term: 3,
        max_timeouts: 1,
        max_elections: 1,
        candidates: ids(&[2, 3]),
        may_disconnect: ids(&[1]),
        may_reconnect: ids(&[2, 4]),
        ..bounded(vec![
            scene(Reached::First, Reached::First),
            scene(Reached::First, Reached::Last),
            scene(Reached::Last, Reached::First),
            scene(Reached::Last, Reached::Last),
        ])
    }
}

/// Follower 2 is cut off while it has the job of answering a put's client. The search starts once replica 0 is
/// connected again. It may reconnect follower 2 and elect it, and 2 may then fail again before committing anything.
fn absent_answerer_leads() -> BoundedModel {
    let scene = |reached| answerer_absent(&batched(), reached).reconnect(0).into_scene();
    BoundedModel {
        must_happen: vec![Event::TookOver, Event::AnsweredByAnother, Event::KeptQuiet],
        max_term: 4,
        max_timeouts: 1,
        max_elections: 2,
        candidates: ids(&[2, 3]),
        electorates: electorates(2..=2),
        may_disconnect: ids(&[1, 2]),
        may_reconnect: ids(&[2]),
        ..bounded(vec![scene(Reached::First), scene(Reached::Last)])
    }
}

/// A follower is cut off while it has the job of answering a put's client. The leader appends an entry to take over
/// that job, but fails before the entry reaches a majority. The next leader may overwrite the entry.
fn take_over_is_overwritten() -> BoundedModel {
    let scene = |reached, hops| taking_over(&batched(), reached, hops);
    BoundedModel {
        must_happen: vec![Event::LostTakeOver, Event::AnsweredTwice],
        max_term: 3,
        max_timeouts: 1,
        max_elections: 1,
        candidates: ids(&[3, 4]),
        electorates: electorates(2..=2),
        may_disconnect: ids(&[1]),
        may_reconnect: ids(&[1, 2]),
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
fn contest() -> BoundedModel {
    BoundedModel {
        must_happen: vec![Event::CommittedOnRoute, Event::CommittedInherited, Event::Overwritten],
        max_term: 5,
        max_timeouts: 2,
        max_elections: 1,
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
#[ignore = "slow"]
fn a_put_is_safe_though_its_route_forgets() {
    check("route forgets", wiped_on_route());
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
#[ignore = "slow"]
fn an_absent_answerer_leads_safely() {
    check("absent answerer leads", absent_answerer_leads());
}

#[test]
fn a_take_over_is_overwritten_safely() {
    check("take-over overwritten", take_over_is_overwritten());
}

#[test]
#[ignore = "slow"]
fn a_contest_with_routes_is_safe() {
    check("contest with routes", contest());
}

#[test]
#[ignore = "takes minutes"]
fn a_put_is_safe_along_its_route_widely() {
    let wide = |bounded| check_widely("route", bounded);
    wide(BoundedModel { max_timeouts: 2, ..route() });
    wide(BoundedModel { max_in_flight: 2, electorates: electorates(2..=2), ..route() });
    wide(BoundedModel { scenes: vec![with_leader(&coarse())], max_timeouts: 2, ..route() });
    wide(BoundedModel { max_puts: 2, ..route() });
    wide(BoundedModel { max_duplicates: 1, ..route() });
}

#[test]
#[ignore = "takes minutes"]
fn a_put_is_safe_though_its_route_forgets_widely() {
    let wide = |bounded| check_widely("route forgets", bounded);
    wide(BoundedModel { candidates: ids(&[1, 2, 3]), electorates: electorates(2..=4), ..wiped_on_route() });
    wide(BoundedModel { max_timeouts: 2, ..wiped_on_route() });
    wide(BoundedModel { max_wipes: 2, ..wiped_on_route() });
}

#[test]
#[ignore = "takes minutes"]
fn an_answerer_returns_safely_widely() {
    let wide = |bounded| check_widely("answerer returns", bounded);
    wide(BoundedModel { max_timeouts: 3, ..answerer_returns() });
    wide(BoundedModel { max_in_flight: 2, ..answerer_returns() });
    wide(BoundedModel { max_elections: 2, max_term: 4, ..answerer_returns() });
    let scene = |reached| answerer_absent(&slow_take_over(), reached);
    let scenes = vec![scene(Reached::First), scene(Reached::Last)];
    wide(BoundedModel { scenes, max_timeouts: 3, ..answerer_returns() });
}

#[test]
#[ignore = "takes minutes"]
fn two_answerers_return_safely_widely() {
    let wide = |bounded| check_widely("two answerers return", bounded);
    wide(BoundedModel { max_timeouts: 2, ..two_answerers_return() });
    wide(BoundedModel { max_in_flight: 2, ..two_answerers_return() });
    wide(BoundedModel { max_elections: 2, max_term: 4, ..two_answerers_return() });
}

#[test]
#[ignore = "takes minutes"]
fn an_absent_answerer_leads_safely_widely() {
    let wide = |bounded| check_widely("absent answerer leads", bounded);
    wide(BoundedModel { max_timeouts: 2, ..absent_answerer_leads() });
    wide(BoundedModel { max_in_flight: 2, ..absent_answerer_leads() });
    wide(BoundedModel { electorates: electorates(2..=4), ..absent_answerer_leads() });
}

#[test]
#[ignore = "takes minutes"]
fn a_take_over_is_overwritten_safely_widely() {
    let wide = |bounded| check_widely("take-over overwritten", bounded);
    wide(BoundedModel { max_timeouts: 2, ..take_over_is_overwritten() });
    wide(BoundedModel { max_in_flight: 2, ..take_over_is_overwritten() });
    wide(BoundedModel { max_elections: 2, max_term: 4, ..take_over_is_overwritten() });
}

#[test]
#[ignore = "takes minutes"]
fn a_contest_with_routes_is_safe_widely() {
    let wide = |bounded| check_widely("contest with routes", bounded);
    let all = || BoundedModel { candidates: ids(&[1, 3, 4]), may_disconnect: ids(&[0]), ..contest() };
    wide(all());
    wide(BoundedModel { max_timeouts: 1, max_elections: 2, ..all() });
    wide(BoundedModel { max_timeouts: 1, max_in_flight: 2, ..all() });
}
