//! Tests of commands that take longer than Raft's timeouts. Each test repeats its command with more work until it has
//! taken long enough, so the machine's speed does not matter.

use std::thread;
use std::time::{Duration, Instant};

use rustix::process::Signal;

use crate::certificates::Authority;
use crate::client::{Client, Value, request};
use crate::cluster::{Cluster, STANDALONE, await_reply, wait_until};
use crate::pauses::without_pauses;

/// The number of elements in the sorted set `z`.
const ELEMENTS: usize = 2_000;
/// Longer than the longest election timeout.
const PAST_ELECTION: Duration = Duration::from_millis(1_500);
/// Longer than a link may stall, and than a follower's keys count as fresh.
const PAST_FRESHNESS: Duration = Duration::from_millis(5_500);

fn start(count: usize, is_encrypted: bool) -> Cluster {
    let cluster = match is_encrypted {
        false => Cluster::start(count, &[]),
        true => {
            let (authority, files) = (Authority::new(), tempfile::tempdir().expect("a directory"));
            authority.issue(files.path(), "127.0.0.1");
            let [cert, key, ca] = ["cert", "key", "ca"].map(|name| files.path().join(name).display().to_string());
            let options = ["--tls-cert", &cert, "--tls-key", &key, "--tls-ca", &ca];
            Cluster::start_with(count, &options, Some(authority.client_config()))
        }
    };
    let numbers: Vec<String> = (0..ELEMENTS).map(|number| number.to_string()).collect();
    let mut words = vec!["ZADD", "z"];
    words.extend(numbers.iter().flat_map(|number| [&**number; 2]));
    cluster.submit_with_retries(&words);
    cluster
}

/// A command that combines `z` with itself `times` times.
fn combining(command: &[&str], times: usize) -> Vec<u8> {
    request(&[command, &[&times.to_string()], &vec!["z"; times]].concat())
}

/// Runs `command` on more and more copies of `z` until it takes `long`, and returns their number. Calls `meanwhile`
/// during each run.
fn run_for(long: Duration, client: &mut Client, command: &[&str], mut meanwhile: impl FnMut() + Send) -> usize {
    let mut times = 5;
    loop {
        let began = Instant::now();
        client.send(&combining(command, times)).expect("it is read");
        let took = thread::scope(|scope| {
            scope.spawn(&mut meanwhile);
            let reply = client.read().expect("a reply");
            assert_eq!(reply, Value::Integer(ELEMENTS as i64));
            began.elapsed()
        });
        if took >= long {
            return times;
        }
        times = (times as f64 * (1.3 * long.div_duration_f64(took)).min(4.0)) as usize;
    }
}

/// The number of lines in all logs that show a doubt about the leader, or a lost connection.
fn disturbances(cluster: &Cluster) -> usize {
    let logs = cluster.running().map(|position| cluster.log(position));
    let signs = ["pre-votes", "not ready", "no link", "is closed"];
    logs.flat_map(|log| signs.map(|sign| log.matches(sign).count())).sum()
}

fn clients_wait_for_long_commands(cluster: &mut Cluster) {
    let (mut client, mut other) = (cluster.leader_client(), cluster.leader_client());
    let before = disturbances(cluster);
    let mut writes = 0;
    let mut write = || {
        writes += 1;
        assert_eq!(other.submit(&["INCR", "n"]), Value::Integer(writes));
    };
    run_for(PAST_ELECTION, &mut client, &["ZINTERCARD"], &mut write);
    run_for(PAST_ELECTION, &mut client, &["ZUNIONSTORE", "d"], &mut write);
    write();
    assert_eq!(disturbances(cluster), before);
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn long_reads_and_writes_cause_no_election() {
    without_pauses(|| start(3, false), clients_wait_for_long_commands);
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn long_reads_and_writes_cause_no_election_among_five_members_with_tls() {
    without_pauses(|| start(5, true), clients_wait_for_long_commands);
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn a_leader_and_readers_wait_for_a_busy_follower() {
    without_pauses(|| start(3, true), wait_for_a_busy_follower);
}

fn wait_for_a_busy_follower(cluster: &mut Cluster) {
    let leader = cluster.leader();
    let (busy, absent) = ((leader + 1) % 3, (leader + 2) % 3);
    cluster.kill(absent);
    let [mut client, mut reader] = [(); 2].map(|()| {
        let mut client = cluster.client(busy);
        assert_eq!(client.submit(&["READONLY"]), Value::ok());
        await_reply("the follower has the keys", || client.submit(&["EXISTS", "z"]), &Value::Integer(1));
        client
    });
    let logged = [leader, busy].map(|position| cluster.log(position).len());
    // This value does not fit into the sockets' buffers, so the link stalls while the follower is busy.
    let (mut writer, value) = (cluster.client(leader), "x".repeat(12 << 20));
    run_for(PAST_FRESHNESS, &mut client, &["ZINTERCARD"], || {
        reader.send(&request(&["EXISTS", "z"])).expect("it is read");
        assert_eq!(writer.submit(&["SET", "a", &value]), Value::ok());
        assert_eq!(reader.read().expect("a reply"), Value::Integer(1));
    });
    for (position, start) in [leader, busy].into_iter().zip(logged) {
        let log = &cluster.log(position)[start..];
        let lost_link = format!("no link to member {}", busy + 1);
        for sign in ["pre-votes", "not ready", &lost_link] {
            assert!(!log.contains(sign), "{sign} at {position}, where {leader} leads:\n{log}");
        }
    }
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn a_leader_that_freezes_in_a_long_command_is_replaced() {
    let cluster = start(3, false);
    let leader = cluster.leader();
    let mut client = cluster.client(leader);
    let times = run_for(PAST_ELECTION, &mut client, &["ZINTERCARD"], || ());
    let command = combining(&["ZINTERCARD"], times);
    let mut follower = cluster.client((leader + 1) % 3);
    let mut term = || {
        let info = follower.submit(&["INFO", "replication"]).text();
        let line = info.lines().find(|line| line.starts_with("term:"));
        line.expect("a term").to_owned()
    };
    let before = term();
    client.send(&command).expect("it is read");
    thread::sleep(PAST_ELECTION / 4);
    cluster.signal(leader, Signal::STOP);
    wait_until("there is an election", || (term() != before).then_some(()));
    cluster.signal(leader, Signal::CONT);
    assert_eq!(cluster.submit_with_retries(&["SET", "a", "1"]), Value::ok());
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn connections_take_turns_with_their_expensive_reads() {
    const SLOW: &str = "for i = 1, ARGV[1] do end return redis.call('EXISTS', 'served')";
    let cluster = Cluster::start(3, &[STANDALONE]);
    let follower = (cluster.leader() + 1) % 3;
    let (mut busy, mut other) = (cluster.standalone_client(follower), cluster.standalone_client(follower));
    let is_slow = |rounds: &String| {
        (0..3).all(|_| {
            let began = Instant::now();
            busy.submit(&["EVAL_RO", SLOW, "0", rounds]);
            began.elapsed() > Duration::from_millis(100)
        })
    };
    let rounds = (16..40).map(|power| (1_u64 << power).to_string()).find(is_slow).expect("a slow script");
    busy.send(&request(&["EVAL_RO", SLOW, "0", &rounds]).repeat(32)).expect("it is read");
    busy.read().expect("a reply");
    // The write waits for the reads, which are quick enough to share a turn.
    other.send(&[request(&["SINTER", "a"]).repeat(32), request(&["SET", "served", "1"])].concat()).expect("it is read");
    let replies: Vec<_> = (1..32).map(|_| busy.read().expect("a reply")).collect();
    assert!(replies.contains(&Value::Integer(1)), "{replies:?}");
}
