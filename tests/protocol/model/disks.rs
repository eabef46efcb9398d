//! Model checks of three replicas that crash and restart from their disks. A crash can preserve any prefix of the
//! pending writes.
//!
//! Only some of the disks are slow. On the others, writes are durable immediately, which reduces the number of states.

use leasekv::id::Id;

use super::bounded::BoundedModel;
use super::event::Event;
use super::options::{TICK, coarse, leased, with_disks};
use super::scenes::three::{beginning, just_leased, leased_by_one_that_restarted, with_leader};
use super::{check, check_widely};

/// A model check in which a replica crashes during an election, before or after its vote is durable.
fn voting() -> BoundedModel {
    BoundedModel {
        must_happen: vec![Event::Elected, Event::LostUnsynced],
        max_term: 3,
        max_entries: 3,
        max_timeouts: 2,
        active: vec![Id(0), Id(1), Id(2)],
        may_crash: vec![Id(0), Id(1), Id(2)],
        max_crashes: 1,
        ..BoundedModel::from(vec![with_leader(&with_disks(coarse()), false).with_slow_disks(&[0, 1, 2])])
    }
}

/// A model check of a new cluster's first election and first entry. The other scenes begin with a leader, so a vote or
/// a receipt that leaves before its sync would break their setup instead of showing in their search.
fn founding() -> BoundedModel {
    BoundedModel {
        must_happen: vec![Event::Elected],
        max_term: 3,
        max_entries: 3,
        max_timeouts: 5,
        active: vec![Id(0)],
        ..BoundedModel::from(vec![beginning(&with_disks(coarse())).with_slow_disks(&[1])])
    }
}

/// A model check in which the leader has a slow disk, so a put can be committed by the followers' copies alone. The
/// leader crashes before or after its own copy is durable.
fn leading() -> BoundedModel {
    BoundedModel {
        must_happen: vec![
            Event::Elected,
            Event::AnsweredOnRoute,
            Event::LostUnsynced,
            Event::LeaderRestarted,
            Event::CommittedBeforeLeader,
            Event::CommittedInherited,
        ],
        max_term: 3,
        max_entries: 3,
        max_timeouts: 2,
        active: vec![Id(0), Id(2)],
        only_leaders_get_requests: true,
        max_puts: 1,
        may_crash: vec![Id(0)],
        max_crashes: 1,
        ..BoundedModel::from(vec![with_leader(&with_disks(coarse()), false).with_slow_disks(&[0])])
    }
}

/// A model check in which a follower receives a put and then crashes, with or without having synced it.
fn following() -> BoundedModel {
    BoundedModel {
        must_happen: vec![Event::Elected, Event::Answered, Event::LostUnsynced],
        may_crash: vec![Id(1)],
        ..BoundedModel { scenes: vec![with_leader(&with_disks(coarse()), false).with_slow_disks(&[1])], ..leading() }
    }
}

/// A model check in which a leader is deposed while it holds a lease. It covers restarts of the leader, and of the
/// follower whose acknowledgement granted the lease. Clocks do not drift.
fn leasing() -> BoundedModel {
    let options = with_disks(leased());
    BoundedModel {
        must_happen: vec![Event::Read, Event::ReadFromDeposed, Event::LeaderRestarted, Event::Elected],
        max_term: 3,
        max_entries: 4,
        max_timeouts: 1,
        active: vec![Id(0), Id(1)],
        only_leaders_get_requests: true,
        max_gets: 1,
        max_time: 2 * TICK,
        may_crash: vec![Id(0)],
        max_crashes: 1,
        ..BoundedModel::from(vec![just_leased(&options), leased_by_one_that_restarted(&options)])
    }
}

#[test]
fn a_new_cluster_claims_nothing_before_it_is_durable() {
    check("disks, founding", founding());
}

#[test]
#[ignore = "slow"]
fn a_voter_that_crashes_keeps_its_promises() {
    check("disks, voting", voting());
}

#[test]
#[ignore = "slow"]
fn a_put_is_safe_though_its_leader_crashes() {
    check("disks, leading", leading());
}

#[test]
fn a_put_is_safe_though_its_follower_crashes() {
    check("disks, following", following());
}

#[test]
fn a_lease_is_safe_though_replicas_restart() {
    check("disks, leasing", leasing());
}

#[test]
#[ignore = "takes minutes"]
fn crashes_do_no_harm_widely() {
    let wide = |name, bounded| check_widely(name, bounded);
    let both = |bounded: BoundedModel| BoundedModel { max_crashes: 2, may_crash: vec![Id(0), Id(1)], ..bounded };
    wide("disks, voting", both(voting()));
    wide("disks, leading", both(leading()));
    wide("disks, following", both(following()));
    wide("disks, leasing", both(leasing()));
    let slow = with_leader(&with_disks(coarse()), false).with_slow_disks(&[0, 1, 2]);
    wide("disks, all slow", BoundedModel { scenes: vec![slow], ..both(leading()) });
}
