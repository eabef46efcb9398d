//! Model checks of three replicas that crash and restart from their disks. A crash can preserve any prefix of the
//! pending writes.
//!
//! Only some of the disks are slow. On the others, writes are durable immediately, which reduces the number of states.

use leasekv::consensus::mistakes::Mistake;
use leasekv::id::Id;
use leasekv::replica::Options;

use super::bounded::Bounded;
use super::event::Event;
use super::options::{TICK, coarse, leased, stable};
use super::scenes::three::{just_leased, leased_by_one_that_restarted, led};
use super::{check, check_widely, find};

/// Gives each replica a disk and, if `mistake` is set, a deliberate bug.
fn with_disks(mut options: Options, mistake: Option<Mistake>) -> Options {
    options.consensus.mistake = mistake;
    stable(options)
}

/// A model check in which a replica crashes during an election, before or after its vote is durable.
fn voting(mistake: Option<Mistake>) -> Bounded {
    Bounded {
        must_happen: vec![Event::Elected, Event::LostUnsynced],
        last_term: 3,
        entries: 3,
        timeouts: 2,
        active: vec![Id(0), Id(1), Id(2)],
        crash: vec![Id(0), Id(1), Id(2)],
        most_crashes: 1,
        ..Bounded::from(vec![
            led(&with_disks(coarse(), mistake), false).with_slow_disks(&[0, 1, 2]),
        ])
    }
}

/// A model check in which the leader has a slow disk, so a put can be committed by the followers' copies alone. The
/// leader crashes before or after its own copy is durable.
fn leading(mistake: Option<Mistake>) -> Bounded {
    Bounded {
        must_happen: vec![
            Event::Elected,
            Event::StoredOnRoute,
            Event::LostUnsynced,
            Event::LeaderRestarted,
            Event::CommittedBeforeLeader,
            Event::CommittedInherited,
        ],
        last_term: 3,
        entries: 3,
        timeouts: 2,
        active: vec![Id(0), Id(2)],
        ask_leaders: true,
        puts: 1,
        crash: vec![Id(0)],
        most_crashes: 1,
        ..Bounded::from(vec![
            led(&with_disks(coarse(), mistake), false).with_slow_disks(&[0]),
        ])
    }
}

/// A model check in which a follower receives a put and then crashes, with or without having synced it.
fn following(mistake: Option<Mistake>) -> Bounded {
    Bounded {
        must_happen: vec![Event::Elected, Event::Stored, Event::LostUnsynced],
        crash: vec![Id(1)],
        ..Bounded {
            scenes: vec![led(&with_disks(coarse(), mistake), false).with_slow_disks(&[1])],
            ..leading(mistake)
        }
    }
}

/// A model check in which a leader is deposed while it holds a lease. It covers restarts of the leader, and of the
/// follower whose acknowledgement granted the lease. Clocks do not drift.
fn leasing(mistake: Option<Mistake>) -> Bounded {
    let options = with_disks(leased(), mistake);
    Bounded {
        must_happen: vec![
            Event::Read,
            Event::ReadFromDeposed,
            Event::LeaderRestarted,
            Event::Elected,
        ],
        last_term: 3,
        entries: 4,
        timeouts: 1,
        active: vec![Id(0), Id(1)],
        ask_leaders: true,
        gets: 1,
        time: 2 * TICK,
        crash: vec![Id(0)],
        most_crashes: 1,
        ..Bounded::from(vec![
            just_leased(&options),
            leased_by_one_that_restarted(&options),
        ])
    }
}

#[test]
fn a_voter_that_crashes_keeps_its_promises() {
    check("disks, voting", voting(None));
}

#[test]
fn a_put_is_safe_though_its_leader_crashes() {
    check("disks, leading", leading(None));
}

#[test]
fn a_put_is_safe_though_its_follower_crashes() {
    check("disks, following", following(None));
}

#[test]
fn a_lease_is_safe_though_replicas_restart() {
    check("disks, leasing", leasing(None));
}

#[test]
fn mistakes_about_disks_are_found() {
    const EARLY: &str = "nothing is claimed before it is durable";
    const LOST: &str = "a quorum holds what is committed";
    find("votes", voting(Some(Mistake::VoteBeforeSync)), EARLY);
    find(
        "receipts",
        following(Some(Mistake::ReceiptBeforeSync)),
        EARLY,
    );
    find(
        "commits",
        leading(Some(Mistake::LeaderCountsUnsynced)),
        LOST,
    );
    find(
        "restarts",
        leasing(Some(Mistake::LeaseSurvivesRestart)),
        LOST,
    );
    find("ages", leasing(Some(Mistake::RestoredTooOld)), "lease");
}

#[test]
#[ignore = "takes minutes"]
fn crashes_do_no_harm_widely() {
    let wide = |name, bounded| check_widely(name, bounded);
    let both = |bounded: Bounded| Bounded {
        most_crashes: 2,
        crash: vec![Id(0), Id(1)],
        ..bounded
    };
    wide("disks, voting", both(voting(None)));
    wide("disks, leading", both(leading(None)));
    wide("disks, following", both(following(None)));
    wide("disks, leasing", both(leasing(None)));
    let slow = led(&stable(coarse()), false).with_slow_disks(&[0, 1, 2]);
    wide(
        "disks, all slow",
        Bounded {
            scenes: vec![slow],
            ..both(leading(None))
        },
    );
}
