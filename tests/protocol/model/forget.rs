//! Model checks with three replicas, one of which is wiped: it restarts without any state. They show that election
//! safety, leader completeness and state machine safety still hold. They do not show that each put is answered only
//! once.
//!
//! At the start there is a leader, and all replicas have heard from it. (The very first election is excluded. All logs
//! are empty then, so a wiped replica cannot notice its restart and may vote twice.)
//!
//! There are two known violations. In both, the wipe goes undetected, because the peers that could notice it never
//! heard from the replica before. Two tests expect these violations, and will fail once they are fixed.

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
/// detect a wiped replica and ignore it.
fn introduced() -> Bounded {
    Bounded {
        scenes: vec![stored(&coarse(), true)],
        must_happen: vec![Event::Forgot, Event::Elected],
        active: vec![Id(0), Id(1), Id(2)],
        forget: vec![Id(0), Id(1), Id(2)],
        ..forgotten()
    }
}

/// A scenario in which replica 1 is wiped, and does not campaign. Replica 2 has never heard from it, and so cannot
/// detect the wipe. Replica 1 itself must refuse to vote until it has all committed entries again.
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

/// A known violation. A replica helps to commit an entry, and is then wiped. Once it campaigns, it assumes that its log
/// was always empty. So it votes for a candidate that lacks the entry.
#[test]
fn a_wiped_replica_that_has_stood_for_election_votes() {
    let bounded = Bounded {
        active: vec![Id(1), Id(2)],
        ..not_introduced()
    };
    find("forgotten, stood", bounded, "leader completeness");
}

/// A known violation. A wiped replica receives a delayed append that was sent before anything was committed. It wrongly
/// concludes that it has caught up.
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
