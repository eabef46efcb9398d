//! Tests with several members that exchange handshakes and status updates without sockets or disks.

use std::time::Duration;

use super::former::FormerClusters;
use super::handshake::{DiskState, Handshake, LogEnd, Refusal, Status, TimeReport};
use super::split_brain::{ServingState, Stop};
use super::{LinkState, Metadata, Peers, Problem};
use crate::redis::keyspace::clock::FIRST_VERSION;
use crate::redis::request_limits::KeyCapacity;
use leasekv::consensus::{Index, Members, Time};
use leasekv::id::Id;

const NOW: Time = Time::ZERO;

/// A member under test. The map `metadata` stands in for its data directory.
struct Member {
    id: Id,
    peers: Peers,
    metadata: Metadata,
}

impl Member {
    /// Starts a member of a three-member cluster. `metadata` is the content of its data directory. `mark` is the ID of
    /// this startup, which a real server chooses at random.
    fn start(id: u16, metadata: &Metadata, mark: u32) -> Member {
        let peers: Vec<Id> = (1..=3).filter(|it| *it != id).map(Id).collect();
        let peers = Peers::start(&Members::new(Id(id), &peers), String::new(), 2, metadata, NOW);
        let mut member =
            Member { id: Id(id), peers: peers.expect("it has left that itself"), metadata: metadata.clone() };
        member.peers.record_start(mark);
        member.save(NOW);
        member
    }

    fn with_log(mut self) -> Member {
        let state = Status { has_log: true, lacks_room: false };
        self.peers.set_state(state);
        self
    }

    /// Simulates the disk: stores whatever `Peers` wants to save, and reports it as durable.
    fn save(&mut self, now: Time) {
        loop {
            let kept = self.peers.take_metadata_to_save(now);
            if kept.is_empty() {
                return;
            }
            self.metadata.extend(kept);
            self.peers.note_durable(now);
        }
    }

    /// Opens a connection to another member. Returns whether the other member accepts it.
    fn link(&mut self, to: &mut Member) -> bool {
        let introduction = self.peers.handshake();
        let answer = to.peers.receive_handshake(self.id, &introduction);
        let heard = self.peers.receive_response(to.id, &answer);
        let link = match heard {
            Ok(()) => LinkState::Open,
            Err(_) => LinkState::Unaccepted,
        };
        self.peers.note_link(to.id, link);
        heard.is_ok()
    }

    /// Sends a status update to another member, if there is a new one.
    fn send_status(&mut self, now: Time, to: &mut Member) {
        if let Some(notice) = self.peers.take_status_update(now) {
            to.peers.receive_status(now, self.id, notice);
        }
    }

    /// Connects to member `to` and sends a status update. Returns `false` if `to` refuses the connection.
    fn join(&mut self, to: &mut Member) -> bool {
        let is_accepted = self.link(to);
        if is_accepted {
            self.send_status(after(1), to);
        }
        is_accepted
    }
}

/// Opens a connection from each of two members to the other. Returns whether both are accepted.
fn meet(one: &mut Member, other: &mut Member) -> bool {
    let links = [one.link(other), other.link(one)];
    links == [true; 2]
}

fn refused_by(member: &Member) -> Option<Problem> {
    member.peers.problem(NOW)
}

fn after(seconds: u64) -> Time {
    NOW + Duration::from_secs(seconds)
}

#[test]
fn a_version_is_used_once_all_members_have_said_that_they_read_it() {
    let [mut one, mut two, mut three] = [1, 2, 3].map(|id| Member::start(id, &Metadata::new(), 7));
    assert!(meet(&mut one, &mut two));
    assert_eq!(one.peers.version(), 0);
    assert!(three.link(&mut one));
    assert_eq!(one.peers.version(), 2);
    // Member 3 is restarted with an earlier release.
    let mut three = Member::start(3, &three.metadata, 8);
    three.peers.offered_version = FIRST_VERSION;
    assert!(three.link(&mut one));
    assert_eq!(one.peers.version(), FIRST_VERSION);
    let alone =
        Peers::start(&Members::new(Id(1), &[]), String::new(), 2, &Metadata::new(), NOW).expect("nothing is kept");
    assert_eq!(alone.version(), 2);
}

#[test]
fn an_older_copy_is_refused_and_knows_why() {
    let mut one = Member::start(1, &Metadata::new(), 1).with_log();
    let mut two = Member::start(2, &Metadata::new(), 2).with_log();
    assert!(two.link(&mut one));
    let copy = two.metadata.clone();
    // Member 2 keeps writing after its directory was copied, so the copy becomes outdated.
    two.peers.note_write();
    two.save(after(1));
    two.send_status(after(1), &mut one);
    one.peers.note_disconnected(two.id);
    let mut old = Member::start(2, &copy, 3).with_log();
    assert!(!old.link(&mut one));
    one.peers.note_link(old.id, LinkState::Open);
    assert!(!one.peers.is_reachable(old.id));
    assert_eq!(one.peers.refused_peer_without_majority(), Some(old.id));
    one.peers.note_link(Id(3), LinkState::Open);
    assert_eq!(one.peers.refused_peer_without_majority(), None);
    let refused = Problem::Refused(Id(1), Refusal::OldCopy);
    assert_eq!(refused_by(&old), Some(refused));
    assert!(!old.link(&mut one), "it is not forgotten");
    // Even after a restart, member 1 must refuse member 2's old backup and accept member 2's current directory.
    one.save(after(5));
    let mut one = Member::start(1, &one.metadata, 4).with_log();
    let mut old = Member::start(2, &copy, 5).with_log();
    assert!(!old.link(&mut one));
    let mut two = Member::start(2, &two.metadata, 6).with_log();
    assert!(two.link(&mut one) && one.link(&mut two));
    assert_eq!(refused_by(&two), None);
}

/// Member 2 is started from an old backup by mistake, and member 3 accepts it. When member 2 returns with its
/// up-to-date directory, member 3 must accept that, too.
#[test]
fn the_latest_directory_is_welcome_also_where_an_older_copy_was_accepted_before() {
    for is_refused_first in [false, true] {
        let [mut one, mut two, mut three] = [1, 2, 3].map(|id| Member::start(id, &Metadata::new(), 1).with_log());
        assert!(two.join(&mut one) && two.join(&mut three));
        let copy = two.metadata.clone();
        let mut two = Member::start(2, &two.metadata, 2).with_log();
        assert!(two.join(&mut one));
        let mut old = Member::start(2, &copy, 3).with_log();
        if is_refused_first {
            assert!(!old.link(&mut one));
        }
        assert!(old.link(&mut three));
        old.send_status(NOW, &mut three);
        assert!(!old.link(&mut one));
        old.send_status(after(5), &mut three);
        assert!(two.join(&mut three));
    }
}

#[test]
fn a_member_takes_part_once_all_that_it_reaches_have_accepted_it() {
    let [mut one, mut two, mut three] = [1, 2, 3].map(|id| Member::start(id, &Metadata::new(), 1).with_log());
    assert!(one.link(&mut two));
    assert!(!one.peers.takes_part(NOW));
    assert!(one.peers.takes_part(after(1)), "the other gives no answer");
    one.peers.note_link(three.id, LinkState::Unreachable);
    assert!(one.peers.takes_part(NOW));
    one.peers.note_link(three.id, LinkState::Unaccepted);
    assert!(!one.peers.takes_part(NOW));
    assert!(one.link(&mut three));
    assert!(one.peers.takes_part(NOW));
}

/// A handshake carries a counter that grows as the sender writes to disk. An outdated counter normally means that the
/// sender was restored from a backup. Here the handshake was merely delayed, so it must be accepted.
#[test]
fn a_delayed_handshake_is_not_taken_for_an_older_copy() {
    let mut one = Member::start(1, &Metadata::new(), 1).with_log();
    let mut two = Member::start(2, &Metadata::new(), 2).with_log();
    let introduction = two.peers.handshake();
    two.peers.note_write();
    two.save(after(1));
    assert!(one.link(&mut two));
    let answer = one.peers.receive_handshake(two.id, &introduction);
    assert_eq!(answer.refusal, None);
}

/// If a member has lost an entry that it once acknowledged, the leader must refuse its connection. This catches a
/// restore from even a very recent backup.
#[test]
fn a_leader_refuses_a_member_that_lacks_what_it_has_acknowledged() {
    let mut leader = Member::start(1, &Metadata::new(), 1).with_log();
    let mut two = Member::start(2, &Metadata::new(), 2).with_log();
    leader.peers.note_acknowledged(two.id, LogEnd { term: 3, index: 9 });
    two.peers.set_log(LogEnd { term: 3, index: 8 });
    assert!(!two.link(&mut leader));
    two.peers.set_log(LogEnd { term: 3, index: 9 });
    assert!(two.link(&mut leader));
    // If the member is in a later term, a shorter log is fine: a newer leader may have truncated it.
    two.peers.set_log(LogEnd { term: 4, index: 8 });
    assert!(two.link(&mut leader));
}

#[test]
fn empty_members_do_not_found_a_cluster_beside_one_with_data() {
    let mut one = Member::start(1, &Metadata::new(), 1).with_log();
    for id in [2, 3] {
        let mut before = Member::start(id, &Metadata::new(), 2).with_log();
        assert!(before.join(&mut one));
    }
    let mut two = Member::start(2, &Metadata::new(), 3);
    let mut three = Member::start(3, &Metadata::new(), 4);
    assert!(meet(&mut two, &mut three));
    assert!(!meet(&mut two, &mut one) && !meet(&mut three, &mut one));
    let refused = Problem::Refused(Id(1), Refusal::Emptied);
    assert_eq!(refused_by(&two), Some(refused));
    assert!(!two.peers.may_bootstrap(after(10)));
    // Member 2 now knows that member 1 has data. Bootstrapping a new cluster would lose that data. So member 2 must
    // not bootstrap, even after it restarts and finds member 1 unreachable.
    two.peers.note_link(one.id, LinkState::Unreachable);
    assert!(!two.peers.may_bootstrap(after(10)));
    two.save(after(10));
    let mut two = Member::start(2, &two.metadata, 5);
    assert!(meet(&mut two, &mut three));
    two.peers.note_link(one.id, LinkState::Unreachable);
    assert!(!two.peers.may_bootstrap(after(10)));
    // Member 1 comes back empty. There is no data left to lose, so member 2 may bootstrap a new cluster.
    let mut one = Member::start(1, &Metadata::new(), 6);
    assert!(meet(&mut two, &mut one));
    assert!(two.peers.may_bootstrap(NOW));
    assert_eq!(refused_by(&two), None);
}

#[test]
fn new_members_do_not_wait_for_one_that_is_absent() {
    let mut one = Member::start(1, &Metadata::new(), 1);
    let mut two = Member::start(2, &Metadata::new(), 2);
    assert!(!one.peers.may_bootstrap(NOW));
    assert!(meet(&mut one, &mut two));
    assert_eq!(refused_by(&one), Some(Problem::Unknown(Id(3))));
    one.peers.note_link(Id(3), LinkState::Unreachable);
    assert!(one.peers.may_bootstrap(NOW));
    // Member 3 can be reached, but has not answered yet.
    one.peers.note_link(Id(3), LinkState::Unaccepted);
    assert!(!one.peers.may_bootstrap(after(10)));
    // If member 3 still cannot be reached after a long wait, member 1 may bootstrap the cluster without it.
    one.peers.note_link(Id(3), LinkState::Connecting);
    assert!(one.peers.may_bootstrap(after(10)));
}

#[test]
fn founders_that_await_all_wait_for_one_that_is_absent() {
    let [mut one, mut two, mut three] = [1, 2, 3].map(|id| Member::start(id, &Metadata::new(), 7));
    one.peers.await_all();
    assert!(meet(&mut one, &mut two));
    for link in [LinkState::Connecting, LinkState::Unreachable] {
        one.peers.note_link(Id(3), link);
        assert!(!one.peers.may_bootstrap(after(10)));
    }
    assert!(meet(&mut one, &mut three));
    assert!(one.peers.may_bootstrap(after(10)));
}

#[test]
fn disk_space_is_lacking_if_a_member_is_low_on_it_and_no_majority_has_enough() {
    let state = |lacks_room| Status { has_log: true, lacks_room };
    // The columns: whether member 1's disk is full; whether each peer's disk is full (`None` if unreachable); whether
    // the cluster should count as out of space.
    for (own, others, is_lacking) in [
        (false, [None, None], false),
        (false, [Some(false), None], false),
        (false, [Some(true), Some(false)], false),
        (true, [Some(false), Some(false)], false),
        (true, [Some(false), None], true),
        (false, [Some(true), None], true),
        (true, [Some(true), Some(false)], true),
        (true, [Some(true), Some(true)], true),
    ] {
        let mut one = Member::start(1, &Metadata::new(), 1);
        one.peers.set_state(state(own));
        for (id, lacks_room) in [2, 3].into_iter().zip(others) {
            let mut other = Member::start(id, &Metadata::new(), 1);
            other.peers.set_state(state(lacks_room.unwrap_or(true)));
            assert!(other.join(&mut one) && one.join(&mut other));
            if lacks_room.is_none() {
                one.peers.note_link(other.id, LinkState::Unreachable);
            }
        }
        assert_eq!(one.peers.lacks_disk_space(), is_lacking, "{own}, {others:?}");
    }
}

#[test]
fn the_keys_may_grow_as_far_as_a_majority_of_the_reachable_voters_holds_them() {
    const ANY: u32 = u32::MAX;
    // Each peer's capacity in MiB (0 if it has reported none yet), and whether it is reachable.
    for (others, expected_mib) in [
        ([(100, true), (100, true)], 100),
        ([(100, true), (900, true)], 900),
        ([(100, true), (900, false)], 100),
        ([(100, true), (0, true)], ANY),
        ([(100, false), (100, false)], ANY),
    ] {
        let mut one = Member::start(1, &Metadata::new(), 1).with_log();
        one.peers.key_capacity = Some(KeyCapacity([1; 3]));
        for (id, (mib, is_reachable)) in [2, 3].into_iter().zip(others) {
            let mut other = Member::start(id, &Metadata::new(), 1).with_log();
            other.peers.key_capacity = (mib > 0).then_some(KeyCapacity([mib, mib + 1, mib + 2]));
            assert!(other.join(&mut one) && one.join(&mut other));
            if !is_reachable {
                one.peers.note_link(other.id, LinkState::Unreachable);
            }
        }
        let expected = KeyCapacity([0, 1, 2].map(|more| expected_mib.saturating_add(more)));
        assert_eq!(one.peers.majority_capacity(), expected, "{others:?}");
    }
}

/// As long as a member writes Raft state, it increments a counter on disk, so that peers can recognize a restored
/// backup by its lower counter. This happens every 100 ms, but may take at most a tenth of the disk's time. So in 10 s
/// there are about 100 increments if a sync takes 1 ms, and about 10 if it takes 100 ms.
#[test]
fn the_counter_goes_up_while_the_member_writes_and_more_rarely_on_a_slow_disk() {
    let mut one = Member::start(1, &Metadata::new(), 1);
    let counts = |one: &mut Member, sync: Duration| {
        let (mut now, mut counts) = (after(100), 0);
        while now < after(110) {
            one.peers.note_write();
            if !one.peers.take_metadata_to_save(now).is_empty() {
                counts += 1;
                now = now + sync;
                one.peers.note_durable(now);
            }
            now = now + Duration::from_millis(1);
        }
        counts
    };
    assert!((90..=100).contains(&counts(&mut one, Duration::from_millis(1))));
    let mut two = Member::start(2, &Metadata::new(), 2);
    assert!((9..=11).contains(&counts(&mut two, Duration::from_millis(100))));
}

#[test]
fn after_a_stall_the_counter_goes_up_within_ten_syncs() {
    let mut one = Member::start(1, &Metadata::new(), 1);
    one.peers.note_write();
    assert!(!one.peers.take_metadata_to_save(after(1)).is_empty());
    one.peers.note_durable(after(4));
    let counted_after = (1..100).find(|&syncs| {
        one.peers.note_write();
        one.peers.note_durable_index(Index(syncs));
        !one.peers.take_metadata_to_save(after(4) + Duration::from_millis(syncs)).is_empty()
    });
    assert_eq!(counted_after, Some(10));
}

#[test]
fn saves_of_a_quicker_peers_counter_do_not_hide_an_old_copy_of_a_slow_disk() {
    for sync_ms in [10, 150, 300, 1_000] {
        let [mut quick, mut slow] = [1, 2].map(|id| Member::start(id, &Metadata::new(), 1).with_log());
        assert!(slow.join(&mut quick) && quick.join(&mut slow));
        let (mut durable_at_ms, mut copy) = (0, Metadata::new());
        let copied_at_ms = 30_000;
        for ms in (0..copied_at_ms + 13 * sync_ms).step_by(10) {
            let now = after(2) + Duration::from_millis(ms);
            quick.peers.note_write();
            quick.save(now);
            quick.send_status(now, &mut slow);
            if ms == durable_at_ms {
                slow.peers.note_durable(now);
                slow.send_status(now, &mut quick);
            }
            slow.peers.note_write();
            let saved = slow.peers.take_metadata_to_save(now);
            if !saved.is_empty() {
                slow.metadata.extend(saved);
                durable_at_ms = ms + sync_ms;
            }
            if ms == copied_at_ms {
                copy = slow.metadata.clone();
            }
        }
        quick.peers.note_disconnected(slow.id);
        assert!(!Member::start(2, &copy, 2).with_log().link(&mut quick), "syncs of {sync_ms} ms");
    }
}

#[test]
fn a_refused_handshake_leaves_the_connected_member_as_it_is() {
    let [mut one, mut two, mut three] = [1, 2, 3].map(|id| Member::start(id, &Metadata::new(), 1).with_log());
    let (mut late, copy) = (two.peers.handshake(), two.metadata.clone());
    late.version = FIRST_VERSION;
    late.state.lacks_room = true;
    late.address = Some("elsewhere:1".to_owned());
    two.peers.note_write();
    two.save(after(1));
    assert!(two.join(&mut one) && one.join(&mut two) && three.join(&mut one));
    let copied = Member::start(2, &copy, 3).with_log().peers.handshake();
    for handshake in [late, copied] {
        let answer = one.peers.receive_handshake(two.id, &handshake);
        assert_eq!(answer.refusal, Some(Refusal::OldCopy));
        assert!(one.peers.is_linked(two.id) && one.peers.reaches_majority());
        assert_eq!(one.peers.version(), 2);
        assert!(!one.peers.lacks_disk_space());
        assert!(one.peers.announced().all(|(id, ..)| id == one.id));
    }
}

#[test]
fn an_overtaken_handshake_is_refused_but_not_held_against_the_connected_member() {
    // The same process without a connection may have been rolled back with its machine.
    for (is_same_process, is_connected, is_blamed) in [(true, true, false), (true, false, true), (false, true, true)] {
        let [mut one, mut two] = [1, 2].map(|id| Member::start(id, &Metadata::new(), 1).with_log());
        let copy = Member::start(2, &two.metadata, 3).with_log();
        let handshake = if is_same_process { two.peers.handshake() } else { copy.peers.handshake() };
        two.peers.note_write();
        two.save(after(1));
        assert!(two.join(&mut one) && one.join(&mut two));
        if !is_connected {
            one.peers.note_disconnected(two.id);
        }
        assert!(!one.peers.is_stale_handshake(two.id, &two.peers.handshake()));
        assert_eq!(one.peers.is_stale_handshake(two.id, &handshake), is_same_process);
        let answer = one.peers.receive_handshake(two.id, &handshake);
        assert_eq!(answer.refusal, Some(Refusal::OldCopy));

        one.peers.note_disconnected(two.id);
        assert_eq!(one.peers.is_reachable(two.id), !is_blamed);
        assert_eq!(one.peers.refused_peer_without_majority(), is_blamed.then_some(two.id));
    }
}

#[test]
fn a_voter_that_is_connected_in_one_direction_is_named() {
    let [mut one, mut two] = [1, 2].map(|id| Member::start(id, &Metadata::new(), 1).with_log());
    assert_eq!(one.peers.half_linked_voter(), None);
    assert!(one.link(&mut two));
    assert_eq!(one.peers.half_linked_voter(), Some(two.id));
    assert_eq!(two.peers.half_linked_voter(), Some(one.id));
    assert!(two.link(&mut one));
    assert_eq!(one.peers.half_linked_voter(), None);
}

/// Three members that have all met. Their random IDs for startups begin after `marks`.
fn acquainted(marks: u32, cluster_id: Option<u64>) -> [Member; 3] {
    let mut members = [1, 2, 3].map(|id| Member::start(id, &Metadata::new(), marks + u32::from(id)).with_log());
    for pair in [[0, 1], [0, 2], [1, 0], [1, 2], [2, 0], [2, 1]] {
        let [from, to] = members.get_disjoint_mut(pair).expect("two members");
        assert!(from.join(to));
    }
    for member in &mut members {
        member.peers.set_cluster_id(cluster_id, cluster_id);
        member.save(after(5));
    }
    members
}

#[test]
fn strangers_refuse_each_other_and_stay_in_their_clusters() {
    for (own_id, other_id) in [(Some(1), Some(2)), (Some(1), None), (None, None)] {
        let [one, ..] = acquainted(10, own_id);
        let [_, _, mut stranger] = acquainted(20, other_id);
        stranger.peers.set_log(LogEnd { term: 9, index: 99 });
        // What a member knows must be there right after a restart.
        let mut one = Member::start(1, &one.metadata, 7).with_log();
        assert_eq!(one.peers.lineage().committed_id, own_id);
        assert!(!one.link(&mut stranger) && !stranger.link(&mut one));
        assert!(one.peers.takes_part(after(5)) && stranger.peers.takes_part(after(5)));
        assert_eq!(refused_by(&one), Some(Problem::Stranger(stranger.id)));
        one.peers.note_link(Id(2), LinkState::Open);
        assert_eq!(refused_by(&one), None);
    }
}

#[test]
fn a_stranger_is_recognized_in_the_place_of_a_member_that_has_never_started() {
    let mut one = Member::start(1, &Metadata::new(), 1).with_log();
    let [_, _, mut stranger] = acquainted(20, Some(2));
    assert!(!stranger.link(&mut one) && !one.link(&mut stranger));
    assert_eq!(one.peers.refused(), None);
}

#[test]
fn a_member_that_has_missed_the_cluster_id_is_accepted_but_no_unknown_one() {
    let [mut one, _, mut three] = acquainted(10, None);
    one.peers.set_cluster_id(Some(1), Some(1));
    three.peers.set_log(LogEnd { term: 9, index: 2 });
    assert!(meet(&mut one, &mut three));
    let unknown = Member::start(4, &Metadata::new(), 4).with_log();
    let verdict = one.peers.receive_handshake(unknown.id, &unknown.peers.handshake());
    assert_eq!(verdict.refusal, Some(Refusal::Stranger));
    assert!(!one.peers.knows(unknown.id));
}

#[test]
fn a_new_member_whose_handshake_lacked_the_cluster_id_tries_again_soon() {
    for (cluster_id, is_temporary) in [(Some(1), true), (None, true), (Some(2), false)] {
        let [mut one, ..] = acquainted(10, Some(1));
        let mut new = Member::start(4, &Metadata::new(), 4).with_log();
        new.peers.members = Members::unknown(new.id);
        let early = new.peers.handshake();
        let answer = one.peers.receive_handshake(new.id, &early);
        new.peers.set_cluster_id(cluster_id, cluster_id);
        assert!(new.peers.receive_response(one.id, &answer).is_err());
        assert_eq!(new.peers.take_temporary_refusal(one.id), is_temporary);
    }
}

#[test]
fn a_member_that_is_emptied_before_the_first_election_is_welcome_later() {
    let [mut one, mut two] = [1, 2].map(|id| Member::start(id, &Metadata::new(), id.into()));
    assert!(two.join(&mut one));
    let mut two = Member::start(2, &Metadata::new(), 3).with_log();
    assert!(meet(&mut one, &mut two));
}

#[test]
fn an_accepted_late_handshake_does_not_describe_the_member_for_good() {
    let [mut one, earlier, mut three] = [1, 2, 3].map(|id| Member::start(id, &Metadata::new(), 1).with_log());
    let mut late = earlier.peers.handshake();
    late.version = FIRST_VERSION;
    let mut two = Member::start(2, &earlier.metadata, 2).with_log();
    assert!(two.link(&mut one) && three.link(&mut one));
    let answer = one.peers.receive_handshake(two.id, &late);
    assert_eq!(answer.refusal, None);
    two.send_status(after(1), &mut one);
    assert_eq!(one.peers.version(), 2);
}

fn after_ms(ms: u64) -> Time {
    NOW + Duration::from_millis(ms)
}

#[test]
fn a_member_waits_one_second_for_answers_and_only_a_sole_voter_holds_requests_meanwhile() {
    let mut one = Member::start(1, &Metadata::new(), 1);
    assert_eq!(one.peers.deadline(NOW), Some(after(1)));
    let verdicts = |ms| (one.peers.takes_part(after_ms(ms)), one.peers.may_bootstrap(after_ms(ms)));
    assert_eq!([999, 1_000].map(verdicts), [(false, false), (true, true)]);
    assert_eq!((one.peers.deadline(after(1)), one.peers.serving_state(NOW, false)), (None, ServingState::Serving));
    (one.peers.members, one.peers.peers) = (Members::new(one.id, &[]), [].into());
    assert_eq!(one.peers.serving_state(NOW, true), ServingState::Serving);
    one.peers.evidence.awaits_listed = true;
    assert_eq!(
        [999, 1_000].map(|ms| one.peers.serving_state(after_ms(ms), true)),
        [ServingState::Starting, ServingState::Serving]
    );
}

#[test]
fn a_strangers_call_counts_for_fifteen_seconds_and_stops_only_a_single_server() {
    let mut one = Member::start(1, &Metadata::new(), 1).with_log();
    let [_, _, stranger] = acquainted(20, None);
    let call = stranger.peers.handshake();
    let verdicts = |one: &Member, ms| (one.peers.rival(after_ms(ms)), one.peers.serving_state(after_ms(ms), true));
    one.peers.note_stranger_call(NOW, stranger.id, &Handshake { state: Status::default(), ..call.clone() });
    assert_eq!(verdicts(&one, 0), (None, ServingState::Serving), "it has no data");
    one.peers.note_stranger_call(NOW, stranger.id, &call);
    assert_eq!(verdicts(&one, 14_999), (Some(stranger.id), ServingState::Stopped(Stop::ForgotPeer(stranger.id))));
    assert_eq!(verdicts(&one, 15_000), (None, ServingState::Serving));
    one.peers.evidence.listed_member = Some("other:1".to_owned());
    assert_eq!(one.peers.serving_state(NOW, false), ServingState::Serving);
    one.peers.set_cluster_id(Some(1), Some(1));
    assert_eq!(one.peers.rival(NOW), None);
    let [mut met, ..] = acquainted(10, None);
    met.peers.note_stranger_call(NOW, stranger.id, &call);
    assert_eq!(met.peers.rival(NOW), None);
}

#[test]
fn a_peers_stamp_is_saved_within_a_second_and_at_once_after_its_restart() {
    let [mut one, mut two, _] = acquainted(10, None);
    let saves = |member: &mut Member, ms| {
        let before = member.metadata.clone();
        member.save(after_ms(ms));
        member.metadata != before
    };
    for ms in [10_000, 10_500] {
        two.peers.note_write();
        two.save(after_ms(ms));
        two.send_status(after_ms(ms), &mut one);
    }
    assert_eq!(one.peers.deadline(after(10)), Some(after(11)));
    assert_eq!([10_999, 11_000].map(|ms| saves(&mut one, ms)), [false, true]);
    let mut restarted = Member::start(2, &two.metadata, 7).with_log();
    assert!(one.peers.would_displace(two.id, &restarted.peers.handshake()));
    assert!(!one.peers.would_displace(two.id, &two.peers.handshake()));
    assert!(restarted.link(&mut one));
    restarted.send_status(after(20), &mut one);
    assert!(saves(&mut one, 20_000));
}

#[test]
fn without_a_configuration_only_a_restarted_member_announces_its_address() {
    let (new, used) = (Metadata::new(), Member::start(2, &Metadata::new(), 1).metadata);
    for (metadata, has_derived_cluster, term, announces) in
        [(&new, true, 1, false), (&used, true, 0, true), (&used, false, 1, true), (&used, false, 0, false)]
    {
        let mut two = Member::start(2, metadata, 2);
        two.peers.has_derived_cluster = has_derived_cluster;
        two.peers.set_log(LogEnd { term, index: 0 });
        assert_eq!(two.peers.handshake().address.is_some(), announces, "{has_derived_cluster}, term {term}");
    }
}

#[test]
fn the_order_of_two_handshakes_of_a_process_does_not_matter_for_its_address() {
    let early = Member::start(2, &Metadata::new(), 1).peers.handshake();
    let late = Handshake { address: Some("two:1".to_owned()), ..early.clone() };
    for handshakes in [[&early, &late], [&late, &early]] {
        let mut one = Member::start(1, &Metadata::new(), 1);
        for handshake in handshakes {
            assert_eq!(one.peers.receive_handshake(Id(2), handshake).refusal, None);
        }
        assert!(one.peers.announced().any(|(id, address, _)| (id, address) == (Id(2), "two:1")));
    }
}

#[test]
fn unknown_callers_need_an_address_and_are_admitted_up_to_twice_the_largest_cluster() {
    let [mut one, new] = [1, 4].map(|id| Member::start(id, &Metadata::new(), 1));
    let call = Handshake { address: Some("new:1".to_owned()), ..new.peers.handshake() };
    let anonymous = new.peers.handshake();
    for (from, handshake, expected) in
        [(2, &anonymous, true), (4, &anonymous, false), (4, &call, true), (1, &call, false)]
    {
        assert_eq!(one.peers.may_be_member(Id(from), handshake), expected, "{from}: {handshake:?}");
    }
    for from in (4..100).map(Id) {
        if one.peers.may_be_member(from, &call) {
            one.peers.receive_handshake(from, &call);
        }
    }
    assert_eq!(one.peers.ids().count(), 42);
}

#[test]
fn the_last_four_former_clusters_are_remembered() {
    let (mut former, [_, caller, _], [_, stranger, _]) =
        (FormerClusters::default(), acquainted(10, Some(7)), acquainted(20, Some(8)));
    (1..=5).for_each(|cluster| former.add(cluster, Some(7), &Metadata::new()).expect("nothing is stored"));
    let is_former = |caller: &Member, cluster| former.include(Id(1), caller.id, cluster, &caller.peers.handshake());
    assert_eq!([1, 2, 5, 6].map(|cluster| is_former(&caller, cluster)), [false, true, true, false]);
    assert!(!is_former(&stranger, 5));
}

#[test]
fn the_others_are_a_majority_only_with_links_logs_and_working_disks() {
    let faults: [fn(&mut Peers); 4] = [
        |peers| peers.peer(Id(2)).disk = DiskState::Hangs,
        |peers| peers.note_disconnected(Id(2)),
        |peers| peers.note_link(Id(2), LinkState::Connecting),
        |peers| peers.peer(Id(2)).state = Some(Status::default()),
    ];
    for (number, fault) in faults.into_iter().enumerate() {
        let [mut one, ..] = acquainted(10, None);
        assert!(one.peers.are_others_a_majority());
        fault(&mut one.peers);
        assert!(!one.peers.are_others_a_majority(), "fault {number}");
    }
}

#[test]
fn a_change_of_the_disk_and_a_request_for_a_failover_are_each_reported_once() {
    let [mut one, mut two, _] = acquainted(10, None);
    for is_news in [true, false] {
        one.peers.set_disk(DiskState::Hangs);
        assert_eq!(one.peers.take_status_update(after(5)).is_some(), is_news);
    }
    one.peers.set_log(LogEnd { term: 3, index: 9 });
    assert_eq!([(); 2].map(|()| one.peers.request_failover()), [true, false]);
    // A later update without the request does not withdraw it.
    (0..2).for_each(|_| one.send_status(after(5), &mut two));
    assert_eq!([(); 2].map(|()| two.peers.take_failover_request()), [Some(3), None]);
    assert!(one.peers.request_failover());
}

#[test]
fn a_peers_count_of_the_time_outlasts_its_restart_and_only_an_empty_one_sends_its_wall_clock() {
    let [mut one, ..] = acquainted(10, None);
    let (count, day) = (TimeReport::Counted { term: 1, ms: 5 }, TimeReport::TimeOfDay { unix_ms: 7 });
    for (second, from, report) in [(1, 2, day), (2, 2, count), (3, 2, day), (4, 3, day)] {
        one.peers.note_time(after(second), Id(from), report);
    }
    assert_eq!(Vec::from_iter(one.peers.time_reports()), [(count, after(2)), (day, after(4))]);
    assert_eq!(one.peers.wall_clocks_of_empty().next(), None);
    one.peers.peer(Id(3)).state = Some(Status::default());
    assert_eq!(Vec::from_iter(one.peers.wall_clocks_of_empty()), [(7, after(4))]);
}
