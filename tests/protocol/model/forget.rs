//! Model checks with three replicas, one of which is wiped: it restarts without any state. The checks cover election
//! safety, leader completeness and state machine safety. They allow a put to be answered twice.
//!
//! Each check starts with a leader that all replicas have heard from. The very first election is not covered: all logs
//! are empty then, so a wiped replica looks like a new one and may vote twice.
//!
//! A peer can detect a wipe only if it has heard from the replica before. If it has not, there are two known ways to
//! violate safety. Each has a test that expects the violation, and that will fail once the violation is fixed.

use leasekv::id::Id;

use super::bounded::BoundedModel;
use super::event::Event;
use super::options::coarse;
use super::scenes::three::{beginning, with_committed_put};
use super::{check, check_widely, expect_violation};

fn wipe_limits() -> BoundedModel {
    BoundedModel {
        max_term: 3,
        max_entries: 4,
        max_timeouts: 2,
        may_wipe: vec![Id(1)],
        max_wipes: 1,
        ..BoundedModel::from(Vec::new())
    }
}

/// A scenario in which any replica may time out, or be wiped (restart without any state). All replicas have heard from
/// each other before, so they can recognize a wiped peer and ignore its messages.
fn introduced() -> BoundedModel {
    BoundedModel {
        scenes: vec![with_committed_put(&coarse(), true)],
        must_happen: vec![Event::Forgot, Event::Elected],
        active: vec![Id(0), Id(1), Id(2)],
        may_wipe: vec![Id(0), Id(1), Id(2)],
        ..wipe_limits()
    }
}

/// A scenario in which replica 1 is wiped and never campaigns. Replica 2 had not heard from replica 1 before, and so
/// cannot notice the wipe. Safety depends on replica 1 refusing to vote until it has caught up.
fn not_introduced() -> BoundedModel {
    BoundedModel {
        scenes: vec![with_committed_put(&coarse(), false)],
        must_happen: vec![Event::Forgot, Event::Elected],
        active: vec![Id(0), Id(2)],
        max_timeouts: 3,
        ..wipe_limits()
    }
}

#[test]
fn a_wiped_replica_is_not_listened_to() {
    check("forgotten, introduced", introduced());
}

#[test]
fn a_wiped_replica_refuses_its_vote() {
    check("forgotten, not introduced", not_introduced());
}

/// A known safety violation. A replica helps to commit an entry, and then loses all its state. It is now barred from
/// voting until it has caught up. But starting a campaign of its own lifts that ban. The replica then votes for a
/// candidate that lacks the entry.
#[test]
fn a_wiped_replica_that_has_stood_for_election_votes() {
    let bounded = BoundedModel { active: vec![Id(1), Id(2)], ..not_introduced() };
    expect_violation("forgotten, stood", bounded, "leader completeness");
}

/// A known safety violation. A wiped replica must not vote until it has caught up with the leader's commit index. But a
/// delayed append with commit index 0 makes it look caught up, so it votes too early.
#[test]
fn a_wiped_replica_believes_an_old_letter() {
    let mut old = beginning(&coarse()).elect(0, &[1, 2]);
    let envelopes = old.in_flight().filter(|it| it.to == Id(1));
    let envelopes = envelopes.cloned().collect();
    old = with_committed_put(&coarse(), false).with_in_flight(envelopes);
    let bounded = BoundedModel { scenes: vec![old], ..not_introduced() };
    expect_violation("forgotten, old letter", bounded, "leader completeness");
}

#[test]
#[ignore = "takes minutes"]
fn a_wiped_replica_does_no_harm_widely() {
    let wide = |bounded| check_widely("forgotten", bounded);
    wide(BoundedModel { max_timeouts: 3, ..introduced() });
    wide(BoundedModel { max_timeouts: 4, ..not_introduced() });
    wide(BoundedModel { max_in_flight: 2, ..not_introduced() });
}
