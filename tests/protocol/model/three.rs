//! Model checks with three replicas. That is few enough to explore every message of an election as a separate step.

use leasekv::id::Id;

use super::bounded::BoundedModel;
use super::event::Event;
use super::options::{TICK, coarse, leased};
use super::scenes::three::{beginning, contested, just_leased, with_leader};
use super::{check, check_widely};

/// Explores elections: any replica may campaign at any time. There are no clients.
fn elections() -> BoundedModel {
    BoundedModel {
        must_happen: vec![Event::Elected, Event::CommittedOnRoute],
        max_term: 3,
        max_entries: 3,
        max_in_flight: 2,
        max_timeouts: 2,
        active: vec![Id(0), Id(1), Id(2)],
        ..BoundedModel::from(vec![beginning(&coarse())])
    }
}

/// A leader receives a put, and then another replica is elected. The new leader may or may not have the put.
fn succession() -> BoundedModel {
    BoundedModel {
        must_happen: vec![
            Event::AnsweredOnRoute,
            Event::CommittedInherited,
            Event::TookOver,
            Event::AnsweredByAnother,
            Event::Overwritten,
        ],
        max_term: 3,
        max_entries: 3,
        max_duplicates: 1,
        max_timeouts: 2,
        active: vec![Id(0), Id(1)],
        max_puts: 1,
        ..BoundedModel::from(vec![with_leader(&coarse(), false)])
    }
}

/// Explores Figure 8 of the Raft paper: two replicas with conflicting log entries compete for the leadership.
fn contest() -> BoundedModel {
    BoundedModel {
        must_happen: vec![Event::CommittedInherited, Event::LostTakeOver, Event::KeptQuiet, Event::Overwritten],
        max_term: 4,
        max_entries: 4,
        max_timeouts: 5,
        active: vec![Id(0), Id(1)],
        ..BoundedModel::from(vec![contested(&coarse())])
    }
}

/// Looks for stale reads: a leader is deposed before its lease expires, and clients keep sending it requests. All
/// replicas share one clock, and their timers may fire late.
fn reads() -> BoundedModel {
    BoundedModel {
        must_happen: vec![Event::Read, Event::ReadFromDeposed, Event::AnsweredTwice],
        max_term: 3,
        max_entries: 4,
        max_timeouts: 1,
        active: vec![Id(0), Id(1)],
        only_leaders_get_requests: true,
        max_puts: 1,
        max_gets: 1,
        max_time: 2 * TICK,
        ..BoundedModel::from(vec![just_leased(&leased())])
    }
}

#[test]
fn elections_are_safe() {
    check("elections", elections());
}

#[test]
fn succession_is_safe() {
    check("succession", succession());
}

#[test]
#[ignore = "slow"]
fn a_contest_is_safe() {
    check("contest", contest());
}

#[test]
fn reads_are_safe() {
    check("reads", reads());
}

#[test]
#[ignore = "takes minutes"]
fn elections_are_safe_widely() {
    let wide = |bounded| check_widely("elections", bounded);
    wide(BoundedModel { max_duplicates: 1, ..elections() });
    wide(BoundedModel { max_in_flight: 3, ..elections() });
    wide(BoundedModel { max_timeouts: 3, ..elections() });
}

#[test]
#[ignore = "takes minutes"]
fn succession_is_safe_widely() {
    let wide = |bounded| check_widely("succession", bounded);
    wide(BoundedModel { max_timeouts: 3, ..succession() });
    wide(BoundedModel { max_in_flight: 2, ..succession() });
    wide(BoundedModel { max_puts: 2, max_entries: 4, ..succession() });
}

#[test]
#[ignore = "takes minutes"]
fn a_contest_is_safe_widely() {
    let wide = |bounded| check_widely("contest", bounded);
    wide(BoundedModel { max_timeouts: 6, max_entries: 5, ..contest() });
    wide(BoundedModel { max_in_flight: 2, ..contest() });
}

#[test]
#[ignore = "takes minutes"]
fn reads_are_safe_widely() {
    let wide = |bounded| check_widely("reads", bounded);
    wide(BoundedModel { max_duplicates: 1, ..reads() });
    wide(BoundedModel { max_gets: 2, ..reads() });
    wide(BoundedModel { max_time: 3 * TICK, ..reads() });
    wide(BoundedModel { max_timeouts: 2, ..reads() });
    wide(BoundedModel { max_in_flight: 2, ..reads() });
}
