//! `TIME`, idle times and random results: each request has its own, also if it shares a log entry with others.

use std::collections::BTreeSet;
use std::thread::sleep;
use std::time::Duration;

use rustix::process::Signal;

use crate::client::{Client, Value, assert_matches, request};
use crate::cluster::{Cluster, STANDALONE, wait_until};
#[cfg(target_os = "linux")]
use crate::ways::{READS, Route};

const SCRIPT_TIME: [&str; 3] = ["EVAL", "return redis.call('TIME')", "0"];

/// Converts a reply of `TIME` to microseconds.
#[track_caller]
fn micros(time: Value) -> u64 {
    time.into_list().iter().fold(0, |sum, part| sum * 1_000_000 + part.text().parse::<u64>().expect("a number"))
}

fn pipeline(client: &mut Client, requests: &[&[&str]]) -> Vec<Value> {
    client.send(&requests.iter().flat_map(|words| request(words)).collect::<Vec<_>>()).expect("it is read");
    requests.iter().map(|_| client.read().expect("a reply")).collect()
}

fn last_index(client: &mut Client) -> u64 {
    let info = client.submit(&["INFO"]).text();
    info.lines().find_map(|line| line.strip_prefix("last_index:")?.parse().ok()).expect("the field")
}

/// A client of the leader's cluster port, and one of each standalone port.
fn clients(cluster: &Cluster) -> Vec<Client> {
    let standalone = cluster.running().map(|position| cluster.standalone_client(position));
    std::iter::once(cluster.leader_client()).chain(standalone).collect()
}

#[test]
fn a_sliding_window_limiter_counts_every_request_of_a_pipeline() {
    let limiter = "if redis.call('ZCARD', KEYS[1]) >= 10 then return 0 end \
        local time = redis.call('TIME') \
        redis.call('ZADD', KEYS[1], time[1], time[1] .. '.' .. time[2]) \
        return 1";
    let cluster = Cluster::with_data(3, &[STANDALONE]);
    for (number, mut client) in clients(&cluster).into_iter().enumerate() {
        let replies = pipeline(&mut client, &[&["EVAL", limiter, "1", &format!("window{number}")][..]; 500]);
        assert_eq!(replies.iter().filter(|it| **it == Value::Integer(1)).count(), 10);
    }
}

#[test]
fn scripts_functions_and_plain_time_get_increasing_times() {
    let library = "#!lua name=clock\n redis.register_function('now', function() return redis.call('TIME') end)";
    let unchanged = "local first = redis.call('TIME') for _ = 1, 1e4 do end assert(first[2] == redis.call('TIME')[2]) \
        return first";
    let cluster = Cluster::with_data(1, &[STANDALONE]);
    assert_eq!(cluster.leader_client().submit(&["FUNCTION", "LOAD", library]), Value::bulk("clock"));
    let kinds: [&[&str]; 5] =
        [&SCRIPT_TIME, &["FCALL", "now", "0"], &["EVAL", unchanged, "0"], &["TIME"], &["EVAL_RO", SCRIPT_TIME[1], "0"]];
    let requests: Vec<_> = [kinds; 2].iter().flatten().flat_map(|words| [*words; 100]).collect();
    for mut client in clients(&cluster) {
        let times: Vec<_> = pipeline(&mut client, &requests).into_iter().map(micros).collect();
        assert_eq!(BTreeSet::from_iter(&times).len(), times.len());
        // A plain `TIME` may pass the scripts before it. Nothing else changes its place.
        let (mut latest, mut latest_plain) = (0, 0);
        for (words, time) in requests.iter().zip(times) {
            let earlier = if *words == ["TIME"] { std::mem::replace(&mut latest_plain, time) } else { latest };
            assert!(time > earlier, "{words:?}");
            latest = latest.max(time);
        }
    }
}

#[test]
fn a_later_script_or_stream_id_is_not_before_time() {
    let cluster = Cluster::with_data(3, &[STANDALONE]);
    for mut client in clients(&cluster) {
        for _ in 0..50 {
            let before = micros(client.submit(&["TIME"]));
            assert_matches!(micros(client.submit(&SCRIPT_TIME)), time if *time > before);
            let before_ms = (micros(client.submit(&["TIME"])) / 1_000).to_string();
            let id = client.submit(&["XADD", "s", "*", "f", "v"]);
            let found = client.submit(&["XRANGE", "s", &before_ms, "+"]).into_list();
            assert_eq!(found.into_iter().next_back().map(|entry| entry.into_list().remove(0)), Some(id));
        }
    }
}

#[test]
fn writes_share_log_entries_although_time_is_between_them() {
    let plain: &[&[&str]] = &[&["TIME"], &["INCR", "n"]];
    let as_in_rsmq: &[&[&str]] = &[&["MULTI"], &["HMGET", "queue", "delay"], &["TIME"], &["EXEC"], &["INCR", "n"]];
    let cluster = Cluster::with_data(3, &[STANDALONE]);
    let mut leader = cluster.leader_client();
    for mut client in clients(&cluster) {
        for requests in [plain, as_in_rsmq] {
            // The leader may add entries of its own meanwhile.
            wait_until("ten writes take one entry", || {
                let before = last_index(&mut leader);
                assert_matches!(pipeline(&mut client, &requests.repeat(10)).pop(), Some(Value::Integer(_)));
                (last_index(&mut leader) == before + 1).then_some(())
            });
        }
    }
}

#[test]
fn a_write_behind_time_runs_although_its_client_has_closed_without_reading() {
    let cluster = Cluster::with_data(1, &[STANDALONE]);
    for (number, mut client) in clients(&cluster).into_iter().enumerate() {
        // The server must find the connection closed when it sends the first reply.
        cluster.signal(0, Signal::STOP);
        client.send(format!("PING\r\nSET a 1\r\nTIME\r\nSET b {number}\r\n").as_bytes()).expect("it is open");
        drop(client);
        cluster.signal(0, Signal::CONT);
        cluster.await_value(0, "b", &number.to_string());
    }
}

/// Asserts that a lock with an absolute expiry time lasts, as far as the member's `TIME` tells.
#[cfg(target_os = "linux")]
fn assert_exat_follows_time(cluster: &Cluster, position: usize) {
    const TTL: i64 = 3_600;
    let mut client = cluster.standalone_client(position);
    let end = (micros(client.submit(&["TIME"])) / 1_000_000).cast_signed() + TTL;
    assert_eq!(client.submit(&["SET", "lock", "a", "EXAT", &end.to_string()]), Value::ok());
    let ttl = client.submit(&["TTL", "lock"]);
    assert!(matches!(ttl, Value::Integer(ttl) if (TTL / 2..=TTL).contains(&ttl)), "{ttl:?}");
    client.submit(&["DEL", "lock"]);

    let mut caller = cluster.caller(Route { position, is_standalone: true, protocol: 2, database: 0 });
    for way in READS {
        let ahead = (caller.time(way) / 1_000_000).cast_signed() - (end - TTL);
        assert!(ahead.abs() < TTL / 2, "{way:?}: {ahead} s");
    }
}

#[test]
#[cfg(target_os = "linux")]
fn time_is_the_leaders_clock_at_a_member_whose_own_is_wrong() {
    let mut cluster = Cluster::with_data(3, &[STANDALONE]);
    let follower = (cluster.leader() + 1) % 3;
    cluster.prepare_ways();
    for hours in [2, -2] {
        cluster.kill(follower);
        cluster.shift_wall_clock(hours * 3_600);
        cluster.restart(follower);
        // It has got no entry since its start.
        assert_exat_follows_time(&cluster, follower);
        assert_exat_follows_time(&cluster, follower);
    }

    // No client writes after the change of leader.
    let (other, before) = (cluster.leader(), micros(cluster.leader_client().submit(&["TIME"])));
    cluster.run_member(&format!("transfer {}", follower + 1));
    wait_until("the new leader's clock", || (micros(cluster.client(other).submit(&["TIME"])) < before).then_some(()));
    assert_exat_follows_time(&cluster, other);
}

#[test]
fn time_does_not_lag_at_a_follower_that_gets_old_entries() {
    let mut cluster = Cluster::with_data(3, &[]);
    let (follower, mut leader) = ((cluster.leader() + 1) % 3, cluster.leader_client());
    cluster.kill(follower);
    leader.submit(&["SET", "old", "1"]);
    sleep(Duration::from_secs(3));
    cluster.restart(follower);
    cluster.await_value(follower, "old", "1");
    wait_until("a lag of under a second", || {
        let at_leader = micros(leader.submit(&["TIME"]));
        (micros(cluster.client(follower).submit(&["TIME"])) + 1_000_000 > at_leader).then_some(())
    });
}

#[test]
fn a_member_without_a_leader_answers_time() {
    let mut cluster = Cluster::with_data(3, &[]);
    (0..3).for_each(|position| cluster.kill(position));
    cluster.restart(0);
    let mut client = cluster.client(0);
    let first = micros(client.submit(&["TIME"]));
    sleep(Duration::from_millis(20));
    assert_matches!(micros(client.submit(&["TIME"])) - first, 10_000..);
}

/// Each has at least 10^21 possible results.
const DRAWS: [&[&str]; 5] = [
    &["SRANDMEMBER", "set", "8"],
    &["HRANDFIELD", "hash", "-8"],
    &["ZRANDMEMBER", "zset", "8"],
    &["EVAL_RO", "local all = {} for i = 1, 8 do all[i] = redis.call('RANDOMKEY') end return all", "0"],
    &["EVAL", "return {math.random(1e9), math.random(1e9), redis.call('SRANDMEMBER', 'set')}", "0"],
];

#[test]
fn random_results_differ_between_requests_members_leaders_and_restarts() {
    let fill = "for i = 1, 1000 do redis.call('SADD', 'set', 'm' .. i) redis.call('HSET', 'hash', i, '') \
        redis.call('ZADD', 'zset', i, i) redis.call('SET', i, '') end";
    let mut cluster = Cluster::with_data(3, &[STANDALONE]);
    assert_eq!(cluster.leader_client().submit(&["EVAL", fill, "0"]), Value::Null);
    let mut seen = BTreeSet::new();
    let mut draw = |cluster: &Cluster| {
        for words in DRAWS {
            for mut client in clients(cluster) {
                for reply in pipeline(&mut client, &[words; 5]) {
                    assert!(seen.insert(format!("{:?}", reply.into_list())), "{words:?} repeats a result");
                }
            }
        }
    };
    draw(&cluster);
    cluster.run_member("transfer");
    draw(&cluster);
    (0..3).for_each(|position| cluster.kill(position));
    (0..3).for_each(|position| cluster.restart(position));
    draw(&cluster);
}

#[test]
fn idle_times_grow_without_log_entries() {
    let cluster = Cluster::with_data(1, &[STANDALONE]);
    let mut writer = cluster.leader_client();
    for line in ["XADD s 1 f v", "XGROUP CREATE s g 0", "XREADGROUP GROUP g c STREAMS s >"] {
        writer.submit_line(line);
    }
    sleep(Duration::from_millis(300));
    let pending = "return #redis.call('XPENDING', 's', 'g', 'IDLE', 250, '-', '+', 10)";
    let idle = "return redis.call('XINFO', 'CONSUMERS', 's', 'g')[1][6] >= 250 and 1";
    let before = last_index(&mut writer);
    for mut client in clients(&cluster) {
        for script in [pending, idle] {
            assert_eq!(client.submit(&["EVAL_RO", script, "0"]), Value::Integer(1), "{script}");
        }
        assert_eq!(client.submit_line("XPENDING s g IDLE 250 - + 10").into_list().len(), 1);
    }
    assert_eq!(last_index(&mut writer), before);
}

#[test]
fn a_scan_goes_on_from_a_cursor_that_lua_has_rounded() {
    let cluster = Cluster::with_data(1, &[]);
    let mut client = cluster.leader_client();
    client.submit(&["EVAL", "for i = 1, 999 do redis.call('SET', i, '') redis.call('SADD', 0, 'm' .. i) end", "0"]);
    for (command, count) in [("SCAN", 1_001), ("SSCAN 0", 999)] {
        let (mut cursor, mut found) = ("0".to_owned(), BTreeSet::new());
        loop {
            let mut page = client.submit_line(&format!("{command} {cursor} COUNT 50")).into_list();
            found.extend(page.remove(1).into_list().iter().map(Value::text));
            cursor = client.submit(&["EVAL_RO", "return tostring(tonumber(ARGV[1]))", "0", &page[0].text()]).text();
            if cursor == "0" {
                break;
            }
        }
        assert_eq!(found.len(), count, "{command}");
    }
    assert_eq!(client.submit(&["SCAN", "1.5e+3"]), Value::Error("ERR invalid cursor".to_owned()));
}
