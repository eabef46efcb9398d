//! Three replicas, one of which restarts without its memory. These checks show that election safety, leader
//! completeness and state machine safety still hold. They do not show that each put is answered only once.
//!
//! There is already a leader, and all replicas have received messages from it. (In the very first election, when all
//! logs are empty, a restarted replica may vote twice, because it cannot notice its restart.) There are two known cases
//! in which a guarantee is violated, because no replica that could notice the restart has received a message from the
//! first incarnation. Both are searched for here, so that these tests fail when a case has been repaired.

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

/// All replicas have heard from each other, so they detect and ignore one that restarts without its memory. Any replica
/// may time out, and any may lose its memory.
fn introduced() -> Bounded {
    Bounded {
        scenes: vec![stored(&coarse(), true)],
        must_happen: vec![Event::Forgot, Event::Elected],
        active: vec![Id(0), Id(1), Id(2)],
        forget: vec![Id(0), Id(1), Id(2)],
        ..forgotten()
    }
}

/// Replica 1 restarts without its memory, and replica 2 had received no message from it before. So replica 2 cannot
/// notice the restart, and replica 1 itself must refuse its vote until it has all committed entries again. Replica 1
/// does not campaign.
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

/// A known violation: a replica loses its log and then campaigns, which makes it assume that its log was always empty.
/// It then votes for a candidate that lacks an entry which the replica had helped to commit.
#[test]
fn a_wiped_replica_that_has_stood_for_election_votes() {
    let bounded = Bounded {
        active: vec![Id(1), Id(2)],
        ..not_introduced()
    };
    find("forgotten, stood", bounded, "leader completeness");
}

/// An old append from the leader arrives late, from a time when nothing was committed. The restarted replica concludes
/// from it that it has all committed entries.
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
