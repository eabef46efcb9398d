//! Model checks with three replicas, one of which is wiped: it restarts without any state. The checks cover election
//! safety, leader completeness and state machine safety. They allow a put to be answered twice.
//!
//! Each check starts with a leader that all replicas have heard from. The very first election is not covered: all logs
//! are empty then, so a wiped replica looks like a new one and may vote twice.
//!
//! A peer can detect a wipe only if it has heard from the replica before. If it has not, there are two known ways to
//! violate safety. Each has a test that expects the violation, and that will fail once the violation is fixed.

use leasekv::id::Id;

use super::bounded::Bounded;
use super::event::Event;
use super::options::coarse;
use super::scenes::three::{beginning, stored};
use super::{check, check_widely, find};

fn forgotten() -> Bounded {
    Bounded {
        last_term: 3,
        entries: 4,
        timeouts: 2,
        forget: vec![Id(1)],
        most_forgotten: 1,
        ..Bounded::from(Vec::new())
    }
}

/// A scenario in which any replica may time out or be wiped. All replicas have heard from each other before, so they
/// can recognize a wiped peer and ignore its messages.
fn introduced() -> Bounded {
    Bounded {
        scenes: vec![stored(&coarse(), true)],
        must_happen: vec![Event::Forgot, Event::Elected],
        active: vec![Id(0), Id(1), Id(2)],
        forget: vec![Id(0), Id(1), Id(2)],
        ..forgotten()
    }
}

/// A scenario in which replica 1 is wiped and never campaigns. Replica 2 had not heard from replica 1 before, and so
/// cannot notice the wipe. Safety depends on replica 1 refusing to vote until it has caught up.
fn not_introduced() -> Bounded {
    Bounded {
        scenes: vec![stored(&coarse(), false)],
        must_happen: vec![Event::Forgot, Event::Elected],
        active: vec![Id(0), Id(2)],
        timeouts: 3,
        ..forgotten()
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
    let bounded = Bounded {
        active: vec![Id(1), Id(2)],
        ..not_introduced()
    };
    find("forgotten, stood", bounded, "leader completeness");
}

/// A known safety violation. A wiped replica must not vote until it has caught up with the leader's commit index. But a
/// delayed append with commit index 0 makes it look caught up, so it votes too early.
#[test]
fn a_wiped_replica_believes_an_old_letter() {
    let mut old = beginning(&coarse()).elect(0, &[1, 2]);
    let letters = old.post().filter(|it| it.to == Id(1));
    let letters = letters.cloned().collect();
    old = stored(&coarse(), false).with_letters(letters);
    let bounded = Bounded {
        scenes: vec![old],
        ..not_introduced()
    };
    find("forgotten, old letter", bounded, "leader completeness");
}

#[test]
#[ignore = "takes minutes"]
fn a_wiped_replica_does_no_harm_widely() {
    let wide = |bounded| check_widely("forgotten", bounded);
    wide(Bounded {
        timeouts: 3,
        ..introduced()
    });
    wide(Bounded {
        timeouts: 4,
        ..not_introduced()
    });
    wide(Bounded {
        in_flight: 2,
        ..not_introduced()
    });
}
