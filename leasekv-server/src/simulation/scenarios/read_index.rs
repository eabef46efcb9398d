//! Reads at the standalone ports, for which a member sends the leader a ReadIndex request.

use std::time::Duration;

use super::changes::join;
use super::reads::{set_round_trip, time_of};
use crate::simulation::SECOND;
use crate::simulation::clients::direct::quiet_world;
use crate::simulation::system::network::Speed;
use crate::simulation::system::with_network;
use crate::simulation::world::{Plan, World};

const ROUND_TRIP: Duration = Duration::from_millis(40);

/// Returns a cluster with quorum reads, and its machines: the leader, the other voters, and a learner.
fn cluster(voters: usize) -> (World, Vec<usize>) {
    let mut world = quiet_world(1, Plan { members: voters, has_quorum_reads: true, ..Plan::default() });
    let learner = usize::from(join(&mut world).0);
    world.settle_down();
    let leader = world.cluster.leader();
    (world, (0..voters).map(|step| (leader + step) % voters).chain([learner]).collect())
}

/// Puts a round trip between any two of `members`.
fn spread_out(members: &[usize]) {
    let speed = Speed { bytes_a_second: 100 << 20, latency: ROUND_TRIP / 2 };
    let ways = members.iter().flat_map(|from| members.iter().map(|to| ((*from, *to), speed)));
    with_network(|network| network.speeds.extend(ways));
}

/// The most round trips that one of several reads at `member` takes.
fn round_trips(world: &mut World, member: usize) -> u32 {
    let client = world.connect_standalone(member);
    time_of(world, client, &["PING"], 1);
    let longest = (0..5).map(|_| time_of(world, client, &["GET k"], 1)).max().expect("there are reads");
    longest.div_duration_f64(ROUND_TRIP).round() as u32
}

#[test]
fn a_read_takes_one_round_trip_at_each_of_up_to_three_voters() {
    for (voters, wanted) in [(1, &[0, 1][..]), (2, &[1, 1, 2]), (3, &[1, 1, 1, 2]), (4, &[1, 2, 2, 2, 2])] {
        let (mut world, members) = cluster(voters);
        spread_out(&members);
        assert_eq!(Vec::from_iter(members.iter().map(|it| round_trips(&mut world, *it))), wanted, "{voters} voters");
    }
}

#[test]
fn it_stays_one_round_trip_after_a_failover_with_a_voter_down_and_slow_disks() {
    let (mut world, members) = cluster(3);
    world.cluster.cut_off(members[0]);
    let writer = world.connect_standalone(members[1]);
    time_of(&mut world, writer, &["SET k v"], 1);
    set_round_trip(ROUND_TRIP);
    members.iter().for_each(|index| world.cluster.set_sync(*index, 2 * SECOND));
    world.send(writer, "SET other v");
    assert_eq!([members[1], members[2]].map(|it| round_trips(&mut world, it)), [1, 1]);
}

#[test]
fn the_dollar_of_xread_means_its_arrival_although_a_later_entry_is_committed_with_its_round() {
    for voters in [3, 5] {
        let (mut world, members) = cluster(voters);
        let (writer, direct) = (world.connect(members[0]), world.connect(members[0]));
        let readers = Vec::from_iter(members.iter().map(|it| world.connect_standalone(*it)).chain([direct]));
        spread_out(&members);
        time_of(&mut world, writer, &["XADD s 1 f before"], 1);
        readers.iter().for_each(|reader| world.send(*reader, "XREAD BLOCK 1000 STREAMS s $"));
        world.run_for(ROUND_TRIP * 6 / 10);
        world.send(writer, "XADD s 2 f after");
        world.run_for(ROUND_TRIP / 10);
        readers.iter().for_each(|reader| assert!(world.replies(*reader).is_empty()));
        // The leader then reads the responses to the round and to the entry in one turn.
        world.cluster.freeze(members[0], 2 * ROUND_TRIP);
        world.run_for(2 * SECOND);
        for (position, reader) in readers.into_iter().enumerate() {
            let reply = &world.replies(reader)[0];
            assert!(reply.contains("after") && !reply.contains("before"), "{voters} voters, {position}: {reply}");
        }
    }
}

/// The members that a partition separates from a new leader. The last one gets a read.
#[derive(Clone, Copy, Debug)]
enum Minority {
    Leader,
    LeaderAndLearner,
    TwoOfFive,
    /// The leader is frozen, and later finds a request that a follower sent before the election.
    LeaderWithOldRequest,
}

/// Whether a read in the minority misses a write that the new leader has acknowledged before.
fn is_read_stale(minority: Minority) -> bool {
    let (mut world, members) = cluster(if matches!(minority, Minority::TwoOfFive) { 5 } else { 3 });
    let cut_off = match minority {
        Minority::Leader | Minority::LeaderWithOldRequest => vec![members[0]],
        Minority::LeaderAndLearner => vec![members[0], members[3]],
        Minority::TwoOfFive => vec![members[0], members[1]],
    };
    let [writer, reader] = [members[2], cut_off[cut_off.len() - 1]].map(|it| world.connect_standalone(it));
    time_of(&mut world, writer, &["SET k old"], 1);
    time_of(&mut world, reader, &["GET k"], 1);
    if matches!(minority, Minority::LeaderWithOldRequest) {
        world.cluster.freeze(members[0], 2 * SECOND);
    }
    world.send(writer, "GET k");
    world.run_for(SECOND / 100);
    cut_off.iter().for_each(|index| world.cluster.cut_off(*index));
    let count = 3 - world.replies(writer).len();
    time_of(&mut world, writer, &["SET k new"], count);
    world.send(reader, "GET k");
    world.run_for(15 * SECOND);
    match world.replies(reader)[1].as_str() {
        "$3\r\nold\r\n" => true,
        "closed" => false,
        other => panic!("{minority:?}: {other}"),
    }
}

#[test]
fn a_minority_answers_no_read() {
    for minority in [Minority::Leader, Minority::LeaderAndLearner, Minority::LeaderWithOldRequest, Minority::TwoOfFive]
    {
        assert!(!is_read_stale(minority), "{minority:?} has answered a stale read");
    }
}
