//! Tests of key expiry when wall clocks are wrong or jump. Also tests the switch that begins every log.

use std::time::Duration;

use super::machines::{HOUR, Machine, Machines, SECOND, upgraded_cluster};
use crate::member::forwarding::Message;
use leasekv::id::Id;

fn ttl(machines: &mut Machines, key: &str) -> i64 {
    let reply = machines.submit(&format!("ttl {key}"));
    reply[1..].parse().expect("a number")
}

#[test]
fn a_new_cluster_accepts_newer_commands_that_arrive_before_its_first_commit() {
    let replies = [0, 1, 2].map(|position| {
        let mut machines = Machines::new(3);
        machines.submit_to(position, "hset a field 1")
    });
    let is_served = |reply: &String| reply == ":1";
    let is_redirected = |reply: &String| reply.starts_with("-MOVED");
    assert!(replies.iter().any(is_served), "{replies:?}");
    assert!(replies.iter().all(|it| is_served(it) || is_redirected(it)), "{replies:?}");
}

#[test]
fn the_switch_comes_before_the_first_request_in_an_entry_of_its_own() {
    let mut machines = Machines::new(3);
    let replies = [0, 1, 2].map(|position| machines.submit_to(position, "incr a"));
    assert!(replies.contains(&":1".to_owned()), "{replies:?}");
    machines.run(SECOND);
    assert_eq!((machines.versions(), machines.formats()), (vec![10; 3], vec![11; 3]));
    for machine in &machines.members {
        let mut batches = machine.member().consensus().log().entries().filter_map(|(_, entry)| entry.command());
        let first = batches.find(|it| it.version().is_some() || !it.writes().is_empty()).expect("an entry");
        assert!(first.version() == Some(10) && first.cluster_id().is_some() && first.writes().is_empty());
    }
}

#[test]
fn no_member_is_readable_before_the_switch() {
    let mut machines = Machines::new(3);
    for _ in 0..20_000 {
        machines.run(Duration::from_micros(100));
        for member in machines.members.iter().map(Machine::member) {
            assert!(member.version() == 10 || !member.is_readable(member.consensus().now()));
        }
    }
    assert_eq!(machines.versions(), [10; 3]);
}

#[test]
fn restarted_members_know_which_watched_keys_have_changed() {
    const WATCH: &str = "watch a 12345678";
    const EXEC: &str = "exec \x02\x04incr\x01n \x03\x05watch\x01a\x0812345678";
    let mut machines = upgraded_cluster(3);
    for (change, reply) in [("set b 1", "*1 :1"), ("set a 1", "*-1")] {
        assert_eq!(machines.submit(WATCH), "+OK");
        machines.submit(change);
        machines.restart_all(SECOND);
        assert_eq!(machines.submit(EXEC), reply);
    }
}

/// A new server's log starts in format version 1, which does not allow `INCRBYFLOAT`. The server must upgrade the
/// format early enough to accept that command as its very first request.
#[test]
fn a_single_server_accepts_all_writes_from_the_start() {
    let mut machines = Machines::new(1);
    assert_eq!(machines.submit_to(0, "incrbyfloat a 1.5"), "$3 1.5");
}

#[test]
fn a_wall_clock_that_was_ahead_makes_no_key_live_longer() {
    for count in [1, 3] {
        let mut machines = upgraded_cluster(count);
        machines.set_wall_offsets(3_600_000);
        machines.submit("set a 1");
        machines.set_wall_offsets(0);
        machines.submit("set lock 1 ex 2");
        assert_eq!(machines.submit("ttl lock"), ":2");
        machines.run(Duration::from_millis(1_990));
        assert_eq!(machines.submit("get lock"), "$1 1");
        machines.run(Duration::from_millis(20));
        assert_eq!(machines.submit("get lock"), "$-1");
    }
}

#[test]
fn absolute_ends_are_those_of_the_leaders_wall_clock() {
    let mut machines = upgraded_cluster(3);
    machines.set_wall_offsets(3_600_000);
    machines.submit("set a 1");
    machines.set_wall_offsets(0);
    let end_ms = machines.wall_ms() + 10_000;
    machines.submit(&format!("set a 1 pxat {end_ms}"));
    machines.submit("set b 1");
    machines.submit(&format!("expireat b {}", end_ms / 1_000));
    assert_eq!(machines.submit("ttl a"), ":10");
    assert!([":9", ":10"].contains(&&*machines.submit("ttl b")));
    for member in &machines.members {
        let keyspace = member.member().keyspace();
        let (log_ms, frozen) = (keyspace.time_ms(), keyspace.freeze());
        let reported_ms = frozen.to_unix_ms(log_ms + 10_000);
        assert!(reported_ms.abs_diff(end_ms) < 100, "{reported_ms} for {end_ms}");
    }
    machines.submit(&format!("expireat b {}", end_ms / 1_000 - 20));
    assert_eq!(machines.submit("exists b"), ":0");
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn a_new_leader_goes_on_with_the_time_whatever_its_wall_clock_shows() {
    for wrong_ms in [-7_200_000, 7_200_000] {
        let mut machines = upgraded_cluster(3);
        let leader = machines.leader();
        for position in (0..3).filter(|position| *position != leader) {
            machines.members[position].wall_offset_ms = wrong_ms;
        }
        machines.submit("set a 1 ex 7200");
        machines.run(HOUR);
        machines.kill(leader);
        let ttl = ttl(&mut machines, "a");
        assert!((3_590..=3_600).contains(&ttl), "{ttl} after a leader off by {wrong_ms} ms");
        assert_ne!(machines.leader(), leader);
    }
}

/// The followers restart with wall clocks that are two hours ahead. They must take the time from the leader's log
/// entries instead, so that keys do not expire early after a failover.
#[test]
fn a_restarted_member_with_a_wrong_clock_learns_the_time_from_the_leader() {
    let mut machines = upgraded_cluster(3);
    machines.submit("set a 1 ex 3600");
    machines.run(60 * SECOND);
    machines.submit("set b 1");
    let leader = machines.leader();
    for position in (0..3).filter(|position| *position != leader) {
        machines.members[position].wall_offset_ms = 7_200_000;
        machines.kill(position);
        machines.run(SECOND);
        machines.start(position);
        machines.run(SECOND);
    }
    machines.kill(leader);
    let ttl = ttl(&mut machines, "a");
    assert!((3_520..=3_540).contains(&ttl), "{ttl}");
}

#[test]
fn time_in_which_no_member_ran_counts() {
    for count in [1, 3] {
        let mut machines = upgraded_cluster(count);
        machines.submit("set a 1 ex 3000");
        machines.submit("set b 1 ex 4000");
        machines.restart_all(HOUR);
        assert_eq!(machines.submit("get a"), "$-1");
        let ttl = ttl(&mut machines, "b");
        assert!((390..=400).contains(&ttl), "{ttl}");
    }
}

#[test]
fn no_read_sees_a_key_after_its_end_however_long_nothing_has_happened() {
    let mut machines = upgraded_cluster(1);
    machines.submit("set x v px 100");
    // Let the TTL pass without running the member, so that the log has no record of the key's expiry yet.
    machines.skip_time(Duration::from_millis(150));
    assert_eq!(machines.submit("get x"), "$-1");
}

#[test]
fn a_follower_says_that_it_has_no_current_keys_yet() {
    let mut machines = upgraded_cluster(3);
    machines.submit("set a 1");
    machines.run(60 * SECOND);
    let follower = (machines.leader() + 1) % 3;
    let loading = "-LOADING Redis is loading the dataset in memory";
    assert_eq!(machines.submit_to(follower, "get a"), "$1 1");
    machines.kill(follower);
    machines.start(follower);
    assert_eq!(machines.submit_to(follower, "get a"), loading);
    machines.run(SECOND);
    assert_eq!(machines.submit_to(follower, "get a"), "$1 1");
    for position in (0..3).filter(|position| *position != follower) {
        machines.kill(position);
    }
    machines.run(SECOND);
    assert_eq!(machines.submit_to(follower, "get a"), "$1 1", "an election takes as long");
    machines.run(10 * SECOND);
    assert_eq!(machines.submit_to(follower, "get a"), loading);
}

#[test]
fn an_idle_leader_is_fresh_until_it_cannot_know_that_it_leads() {
    let mut machines = upgraded_cluster(3);
    let leader = machines.leader();
    for _ in 0..100 {
        machines.run(Duration::from_millis(777));
        assert_eq!(machines.age(leader), Some(Duration::ZERO));
    }
    for position in (0..3).filter(|position| *position != leader) {
        machines.kill(position);
    }
    machines.run(20 * SECOND);
    assert!(machines.age(leader) > Some(10 * SECOND));
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn many_keys_that_expire_together_go_at_once_on_an_idle_cluster() {
    let mut machines = upgraded_cluster(3);
    let fill = "eval for\ti=1,30000\tdo\tredis.call('set',i,'x','px',5000)end 0";
    assert_eq!(machines.submit(fill), "$-1");
    assert_eq!(machines.submit("dbsize"), ":30000");
    machines.run(6 * SECOND);
    assert_eq!(machines.submit("dbsize"), ":0");
}

#[test]
fn an_idle_cluster_removes_keys_within_a_tenth_of_a_second_and_logs_no_more_often() {
    let mut machines = upgraded_cluster(3);
    let leader = machines.leader();
    let entries = |machines: &Machines| machines.members[leader].member().consensus().log().last_index().0;
    machines.submit("eval for\ti=1,100\tdo\tredis.call('set',i,'x','px',10*i)end 0");
    let before = entries(&machines);
    machines.run(Duration::from_millis(10));
    for tenths in 1..=10 {
        machines.run(SECOND / 10);
        let left = machines.members[leader].member().keyspace().len();
        assert!(left <= 110 - 10 * tenths, "{left} keys after {tenths} tenths of a second");
    }
    assert!(entries(&machines) - before <= 10);

    machines.submit("set later x ex 3600");
    machines.kill((leader + 1) % 3);
    let before = entries(&machines);
    machines.run(10 * SECOND);
    assert!(entries(&machines) - before <= 10, "while no key is due, a member that is down costs an entry a second");
}

#[test]
fn a_new_leader_goes_on_from_the_last_answer_of_its_predecessor_and_of_nobody_else() {
    for (is_from_leader, seconds_left) in [(true, 39..=40), (false, 99..=100)] {
        let mut machines = upgraded_cluster(3);
        machines.submit("set a 1 ex 100");
        machines.run(SECOND / 10);
        let leader = machines.leader();
        for (follower, other) in [(1, 2), (2, 1)].map(|(it, other)| ((leader + it) % 3, (leader + other) % 3)) {
            let (member, from) = (machines.member_mut(follower), if is_from_leader { leader } else { other });
            let (commit, at_ms) = (member.core.last_committed(), member.core.log_ms() + 60_000);
            member.receive_forwarded(member.core.now(), Id(from as u16), Message::Answer { serial: 0, commit, at_ms });
        }
        machines.kill(leader);
        let ttl = ttl(&mut machines, "a");
        assert!(seconds_left.contains(&ttl), "{ttl} s");
    }
}

#[test]
fn only_a_leader_answers_a_time_request_and_it_awaits_no_round() {
    let mut machines = upgraded_cluster(3);
    let (leader, only_time) = (machines.leader(), 1 << 63 | 7);
    for (position, serial, is_answered) in
        [(leader, only_time, true), (leader, 7, false), ((leader + 1) % 3, only_time, false)]
    {
        let (member, from) = (machines.member_mut(position), Id((leader as u16 + 2) % 3));
        drop(member.take_forwarded());
        member.receive_forwarded(member.core.now(), from, Message::Question { serial });
        let answer = Message::Answer { serial, commit: member.core.last_committed(), at_ms: member.core.log_ms() };
        assert_eq!(member.take_forwarded().next(), is_answered.then_some((from, answer)));
    }
}
