//! Tests of blocked clients at a whole member: what a leader serves with a write, and within which limits.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use super::machines::{Machines, SECOND, upgraded_cluster};
use crate::member::forwarding::Message;
use crate::member::health::HealthCheck;
use crate::member::{ConnectionId, Member};
use crate::redis::Protocol::{self, Resp2, Resp3};
use crate::redis::{RequestLimits, Stopwatch};

/// Long enough for a few commits.
const MOMENT: Duration = Duration::from_millis(10);

/// Three members, and the position of their leader.
fn cluster() -> (Machines, usize) {
    let mut machines = upgraded_cluster(3);
    let leader = machines.leader();
    machines.member_mut(leader).forwarding.is_linked = true;
    (machines, leader)
}

fn block(machines: &mut Machines, protocol: Protocol, line: &str) -> ConnectionId {
    let leader = machines.leader();
    let connection = machines.send(leader, protocol, line);
    machines.run(MOMENT);
    assert!(machines.member_mut(leader).is_blocked(connection), "{line}: {:?}", machines.reply(connection));
    connection
}

/// Sends writes that share an entry, and waits for its commit.
fn write_together(machines: &mut Machines, lines: &[&str]) {
    let leader = machines.leader();
    lines.iter().for_each(|line| _ = machines.send(leader, Resp2, line));
    machines.run(MOMENT);
}

/// Lets the leader log a write that cannot commit yet.
fn write_without_commit(machines: &mut Machines, line: &str) {
    let leader = machines.leader();
    machines.is_stalled = true;
    machines.send(leader, Resp2, line);
    machines.step();
}

#[test]
fn a_blocked_client_is_served_before_the_next_request_in_its_own_protocol_and_database() {
    let element = ["*2 $1 k $1 a"; 2];
    let entry = ["*1 *2 $1 s *1 *2 $3 1-1 *2 $1 f $1 a", "%1 $1 s *1 *2 $3 1-1 *2 $1 f $1 a"];
    for (column, protocol, is_standalone) in [(0, Resp2, false), (1, Resp3, false), (0, Resp2, true), (1, Resp3, true)]
    {
        let (mut machines, _) = cluster();
        machines.is_standalone = is_standalone;
        for (blocking, write, replies) in [
            ("blpop k 0", "rpush k a", element),
            ("#3 brpop j k 0", "#3 lpush k a", element),
            ("blpop k 0", "once token rpush k a", element),
            ("blpop k 0", "eval redis.call('rpush','k','a') 0", element),
            ("blpop k 0", "rename list k", element),
            ("blpop k 0", "copy list k", element),
            ("blpop k 0", "lmove list k left left", element),
            ("blpop k 0", "sort list alpha store k", element),
            ("#3 blpop list 0", "move list 3", ["*2 $4 list $1 a"; 2]),
            ("blmove k to left left 0", "rpush k a", ["$1 a"; 2]),
            ("blmpop 0 2 j k left count 2", "rpush k a b c", ["*2 $1 k *2 $1 a $1 b"; 2]),
            ("bzpopmin k 0", "zadd k 1.5 a", ["*3 $1 k $1 a $3 1.5", "*3 $1 k $1 a ,1.5"]),
            ("#3 bzmpop 0 1 k max", "#3 zincrby k 1.5 a", ["*2 $1 k *1 *2 $1 a $3 1.5", "*2 $1 k *1 *2 $1 a ,1.5"]),
            ("xreadgroup group g c block 0 streams s >", "xadd s 1-1 f a", entry),
            ("xread block 0 streams s $", "xadd s 1-1 f a", entry),
            ("#3 xread block 0 streams s $", "#3 once other xadd s 1-1 f a", entry),
            ("xread block 0 streams s $", "eval redis.call('xadd','s','1-1','f','a') 0", entry),
        ] {
            write_together(&mut machines, &["rpush list a", "xgroup create s g 0 mkstream"]);
            let client = block(&mut machines, protocol, blocking);
            write_together(&mut machines, &[write, "flushall"]);
            assert_eq!(
                machines.reply(client),
                Some(replies[column]),
                "{blocking} after {write}, standalone: {is_standalone}"
            );
        }
    }
}

#[test]
fn a_served_move_serves_the_client_at_its_destination() {
    let (mut machines, _) = cluster();
    let clients = ["#3 blpop to 0", "#3 blmove from to left left 0"].map(|line| block(&mut machines, Resp2, line));
    write_together(&mut machines, &["#3 rpush from a", "flushall"]);
    assert_eq!(clients.map(|it| machines.reply(it)), [Some("*2 $2 to $1 a"), Some("$1 a")]);
}

#[test]
fn a_timeout_comes_on_time_and_is_null_in_the_clients_protocol() {
    let (mut machines, _) = cluster();
    for line in ["blpop k 0.25", "blmpop 0.25 1 k left", "bzpopmin k 0.25", "xread block 250 streams k $"] {
        for (protocol, null) in [(Resp2, "*-1"), (Resp3, "_")] {
            let client = block(&mut machines, protocol, line);
            machines.run(Duration::from_millis(250) - MOMENT);
            assert_eq!(machines.reply(client), None, "{line}");
            machines.run(Duration::from_millis(1));
            assert_eq!(machines.reply(client), Some(null), "{line}");
        }
    }
}

/// Pushes a job for each of five workers, and returns how many are served with the push. In the end, all must be.
fn served_with_the_push(prepare: impl FnOnce(&mut Member)) -> usize {
    let (mut machines, leader) = cluster();
    let workers = [(); 5].map(|()| block(&mut machines, Resp2, "blpop jobs 0"));
    prepare(machines.member_mut(leader));
    write_without_commit(&mut machines, "rpush jobs 0 1 2 3 4");
    let served = machines.member_mut(leader).served_connections().len();
    machines.is_stalled = false;
    machines.run(MOMENT);
    for (job, worker) in workers.into_iter().enumerate() {
        assert_eq!(machines.reply(worker), Some(&*format!("*2 $4 jobs $1 {job}")));
    }
    served
}

#[test]
fn serving_stops_at_the_limits_for_replies_and_for_the_log() {
    // Each pop has a reply of 21 bytes, and logs 14 after a mark of 34.
    assert_eq!([42, 43].map(|max| served_with_the_push(|it| it.core.options.max_gathered_bytes = max)), [2, 3]);
    assert_eq!([96, 97].map(|max| served_with_the_push(|it| it.core.options.entry_bytes = max)), [2, 3]);
}

#[test]
fn the_pops_that_are_served_afterwards_also_stop_at_the_limit_for_replies() {
    let value = "v".repeat(1_000);
    let entries = |max_bytes| {
        let (mut machines, leader) = cluster();
        let readers = [0, 1, 2, 3, 4, 5].map(|group| {
            write_together(&mut machines, &[&format!("xgroup create s {group} 0 mkstream")]);
            block(&mut machines, Resp2, &format!("xreadgroup group {group} c block 0 streams s >"))
        });
        let core = &mut machines.member_mut(leader).core;
        core.options.max_gathered_bytes = max_bytes;
        let before = core.consensus.log().last_index();
        write_together(&mut machines, &[&format!("xadd s 1-1 f {value}")]);
        for reader in readers {
            assert_eq!(machines.reply(reader), Some(&*format!("*1 *2 $1 s *1 *2 $3 1-1 *2 $1 f $1000 {value}")));
        }
        machines.member_mut(leader).core.consensus.log().last_index().0 - before.0
    };
    // Each reader has a reply of 1,052 bytes, so an entry serves two or three.
    assert_eq!([2_104, 2_105].map(entries), [3, 2]);
}

#[test]
fn serving_stops_after_50_ms_of_work() {
    for (ms_for_each, served) in [(0, 5), (25, 2), (49, 2), (50, 1)] {
        let ms = AtomicU64::new(0);
        let stopwatch = Stopwatch::new(move || Duration::from_millis(ms.fetch_add(ms_for_each, Ordering::Relaxed)));
        let limits = RequestLimits { stopwatch, ..RequestLimits::default() };
        assert_eq!(served_with_the_push(|it| it.set_limits(limits)), served, "{ms_for_each} ms");
    }
}

/// Lets a `write` serve a `pop`, and returns both replies with what each member then has. With `late_script`, that script
/// follows in the same trial, takes over five seconds, and its client times out.
fn after_serving(pop: &str, write: &str, late_script: Option<&str>, is_standalone: bool) -> Vec<Option<String>> {
    let (mut machines, leader) = cluster();
    machines.is_standalone = is_standalone;
    write_together(&mut machines, &["xgroup create s g 0 mkstream"]);
    let clients = [block(&mut machines, Resp2, pop), machines.send(leader, Resp2, write)];
    if let Some(script) = late_script {
        let ms = AtomicU64::new(0);
        let stopwatch = Stopwatch::new(move || Duration::from_millis(ms.fetch_add(1, Ordering::Relaxed)));
        let member = machines.member_mut(leader);
        member.set_limits(RequestLimits { stopwatch, ..RequestLimits::default() });
        member.core.options.entry_bytes = 1_000;
        let line = format!("eval while(os.clock()<5.2)do\tend;{script} 0");
        let departed = machines.send(leader, Resp2, &line);
        machines.step();
        let member = machines.member_mut(leader);
        assert!(member.requests.has_stalled_trial() && member.served_connections().len() == 1);
        let now = member.consensus().now();
        [now - 6 * SECOND, now].into_iter().for_each(|at| member.note_poll(at));
        member.note_given_up(departed, now - SECOND, true);
    }
    machines.run(SECOND);
    machines.is_standalone = false;
    let mut found = Vec::from(clients.map(|client| machines.reply(client).map(str::to_owned)));
    for position in 0..3 {
        let reads = ["dbsize", "lrange k 0 -1", "lrange to 0 -1", "zrange z 0 -1", "xinfo groups s"];
        found.extend(reads.map(|read| Some(machines.submit_to(position, read))));
    }
    found
}

#[test]
fn a_long_script_whose_client_has_timed_out_is_as_if_it_had_never_been_sent() {
    let short = "redis.call('rpush','k','late')";
    let several_entries = "redis.call('rpush','k',string.rep('late',1000))";
    for (pop, write, script) in [
        ("blpop k 0", "rpush k a b", short),
        ("blmove k to left left 0", "once token rpush k a", several_entries),
        ("bzpopmin z 0", "eval return(redis.call('zadd','z',1,'a')) 0", short),
        ("xreadgroup group g c block 0 streams s >", "xadd s 1-1 f a", several_entries),
    ] {
        for is_standalone in [false, true] {
            let [with, without] = [Some(script), None].map(|it| after_serving(pop, write, it, is_standalone));
            assert_eq!(with, without, "{pop}, standalone: {is_standalone}");
        }
    }
}

#[test]
fn a_leader_without_links_to_a_majority_serves_nobody_with_the_push() {
    assert_eq!(served_with_the_push(|it| it.forwarding.is_linked = false), 0);
}

#[test]
fn a_served_client_counts_as_waiting_and_is_disconnected_after_30_s_without_a_commit() {
    let (mut machines, leader) = cluster();
    let worker = block(&mut machines, Resp2, "blpop jobs 0");
    machines.run(2 * SECOND);
    write_without_commit(&mut machines, "rpush jobs a");
    machines.run(30 * SECOND);
    assert_eq!(machines.reply(worker), None);
    // The producer is gone by now, and the worker's reply has 21 bytes.
    let member = machines.member_mut(leader);
    assert_eq!((member.stats().waiting, member.has_requests()), (1, true));
    for (max_bytes, has_room) in [(21, false), (22, true)] {
        member.core.options.max_gathered_bytes = max_bytes;
        assert_eq!(member.has_room(), has_room);
    }
    machines.step();
    assert_eq!(machines.reply(worker), Some("closed"));
    assert!(!machines.member_mut(leader).has_requests());
}

#[test]
fn a_reader_sees_no_half_of_a_script() {
    let (mut machines, _) = cluster();
    let reader = block(&mut machines, Resp2, "xread block 0 streams s $");
    write_together(
        &mut machines,
        &["xadd other * f a", "eval redis.call('xadd','s','*','f','a');redis.call('del','s') 0"],
    );
    assert_eq!(machines.reply(reader), None);
}

#[test]
fn after_a_thousand_readers_without_data_the_others_wait_for_the_end_of_the_entry() {
    let (mut machines, leader) = cluster();
    (0..998).for_each(|_| _ = machines.send(leader, Resp2, "xread block 0 streams busy 9999999999999999"));
    for is_served in [true, false] {
        block(&mut machines, Resp2, "xread block 0 streams busy 9999999999999999");
        let reader = block(&mut machines, Resp2, "xread block 0 streams s $");
        write_together(&mut machines, &["xadd busy * f a", "xadd s * f a", "del s"]);
        assert_eq!(machines.reply(reader).is_some(), is_served);
    }
}

#[test]
fn a_follower_sends_a_new_pop_to_the_log_only_if_a_round_trip_takes_over_half_of_its_timeout() {
    for (timeout, is_sent) in [("0.799", true), ("0.802", false), ("0", false)] {
        let (mut machines, leader) = cluster();
        let (leader_id, position) = (machines.member_mut(leader).id(), (leader + 1) % 3);
        machines.step();
        let follower = machines.member_mut(position);
        let (mut health, now) = (HealthCheck::new(0), follower.core.now());
        health.follow(leader_id, follower.term(), now);
        health.note_echo(leader_id, now.since_epoch().as_millis() as u64 - 400, now);
        follower.forwarding.health = health;
        machines.is_standalone = true;
        machines.send(position, Resp2, &format!("blpop jobs {timeout}"));
        machines.step();
        let sent = machines.member_mut(position).take_forwarded().find_map(|(_, message)| match message {
            Message::Parcel(_) => Some(true),
            Message::Question { .. } => Some(false),
            _ => None,
        });
        assert_eq!(sent, Some(is_sent), "{timeout} s");
    }
}
