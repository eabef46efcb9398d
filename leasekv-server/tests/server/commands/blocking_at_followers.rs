//! Blocked clients at the standalone ports of all members: they take turns, and miss nothing silently.

use std::thread::sleep;
use std::time::Duration;

use rustix::process::Signal;

use crate::client::{Client, Value, assert_matches, request};
use crate::cluster::{Cluster, STANDALONE, await_text, wait_until};

fn await_blocked(cluster: &Cluster, position: usize, count: usize) {
    let (mut client, line) = (cluster.client(position), format!("blocked_clients:{count}\r"));
    await_text(&line, || client.submit_line("INFO clients"), &line);
}

/// Returns a client whose request is the only blocked one at its member.
fn block(cluster: &Cluster, position: usize, line: &str) -> Client {
    await_blocked(cluster, position, 0);
    let mut client = cluster.standalone_client(position);
    send(&mut client, line);
    await_blocked(cluster, position, 1);
    client
}

/// Sends the requests, which are separated by semicolons, at once.
fn send(client: &mut Client, lines: &str) {
    client.send(format!("{}\r\n", lines.replace("; ", "\r\n")).as_bytes()).expect("it is read");
}

fn pipeline(client: &mut Client, lines: &str) {
    send(client, lines);
    lines.split("; ").for_each(|_| drop(client.read().expect("a reply")));
}

/// All strings in a reply, separated by spaces.
fn flat(value: &Value) -> String {
    match value {
        Value::List(items) => Vec::from_iter(items.iter().map(flat)).join(" "),
        Value::Null => "null".to_owned(),
        other => other.text(),
    }
}

fn reply(client: &mut Client) -> String {
    flat(&client.read().expect("a reply"))
}

#[test]
fn an_element_that_expires_at_once_is_served_at_the_leader_and_a_pop_at_a_follower_waits_on() {
    let cluster = Cluster::with_slow_syncs(3, &[STANDALONE], 20);
    let (leader, mut writer) = (cluster.leader(), cluster.leader_client());
    for (pop, push, replies) in [
        ("BLPOP k 0", "LPUSH k", ["k brief", "k later"]),
        ("BLMOVE k done LEFT LEFT 600", "LPUSH k", ["brief", "later"]),
        ("BZPOPMIN k 0", "ZADD k 1", ["k brief 1", "k later 1"]),
    ] {
        for (position, expected) in [leader, (leader + 1) % 3].into_iter().zip(replies) {
            writer.submit_line("DEL k");
            let mut client = block(&cluster, position, pop);
            pipeline(&mut writer, &format!("MULTI; {push} brief; PEXPIRE k 1; EXEC"));
            await_text("the key is gone", || writer.submit_line("TYPE k"), "none");
            writer.submit_line(&format!("{push} later"));
            assert_eq!(reply(&mut client), expected, "{pop}");
        }
    }
}

#[test]
fn a_new_pop_does_not_overtake_an_older_one() {
    let cluster = Cluster::with_slow_syncs(3, &[STANDALONE], 20);
    let (leader, follower) = (cluster.leader(), (cluster.leader() + 1) % 3);
    // Other members wait for a follower's client only for a limited time, which a slow machine may exceed.
    for (older_at, newer_at) in [(leader, leader), (follower, follower), (leader, follower)] {
        let mut older = block(&cluster, older_at, "BLPOP token 0");
        let mut newer = cluster.standalone_client(newer_at);
        send(&mut newer, "RPUSH token first; BLPOP token 0");
        assert_eq!(newer.read().expect("a reply"), Value::Integer(1));
        cluster.standalone_client(newer_at).submit_line("RPUSH token second");
        assert_eq!([reply(&mut older), reply(&mut newer)], ["token first", "token second"], "{older_at}, {newer_at}");
    }
}

#[test]
fn xread_gets_an_entry_that_the_next_request_deletes_but_no_half_of_a_transaction() {
    let cluster = Cluster::with_data(3, &[STANDALONE]);
    let writers = || [cluster.leader_client(), cluster.standalone_client(0), cluster.standalone_client(1)];
    for (position, mut writer) in (0..3).flat_map(|position| writers().map(|writer| (position, writer))) {
        // A transaction gives the entry a trial.
        for before in ["PING", "MULTI; XADD s 1 f half; DEL s; EXEC"] {
            let mut reader = block(&cluster, position, "XREAD BLOCK 0 STREAMS s $");
            pipeline(&mut writer, &format!("{before}; XADD s 2 f whole; DEL s"));
            assert_eq!(reply(&mut reader), "s 2-0 f whole");
        }
    }
}

#[test]
#[cfg(target_os = "linux")]
fn the_dollar_of_xread_means_the_arrival_at_a_busy_follower() {
    let cluster = Cluster::with_data(3, &[STANDALONE]);
    let (follower, mut writer) = ((cluster.leader() + 1) % 3, cluster.leader_client());
    let mut reader = cluster.standalone_client(follower);
    let (mut busy, script) =
        (cluster.standalone_client(follower), "local at = os.clock() + 1.5 while os.clock() < at do end");
    busy.send(&request(&["EVAL_RO", script, "0"])).expect("it is read");
    sleep(Duration::from_millis(100));
    writer.submit_line("XADD s 1 f before");
    sleep(Duration::from_millis(100));
    send(&mut reader, "XREAD BLOCK 10000 STREAMS s $");
    sleep(Duration::from_millis(700));
    writer.submit_line("XADD s 2 f after");
    assert_eq!(reply(&mut reader), "s 2-0 f after");
}

#[test]
fn a_consumer_that_waits_behind_others_is_created() {
    let cluster = Cluster::with_data(1, &[STANDALONE]);
    let mut client = cluster.leader_client();
    client.submit_line("XGROUP CREATE s g 0 MKSTREAM");
    let _consumer = block(&cluster, 0, "XREADGROUP GROUP g worker BLOCK 0 STREAMS s >");
    let is_created = |reply| matches!(reply, Value::List(consumers) if consumers.len() == 1);
    wait_until("the consumer", || is_created(client.submit_line("XINFO CONSUMERS s g")).then_some(()));
}

#[test]
fn a_consumer_exists_after_a_timeout_that_is_shorter_than_a_sync() {
    let cluster = Cluster::with_slow_syncs(3, &[STANDALONE], 20);
    let clients = (0..3).map(|position| cluster.standalone_client(position)).chain([cluster.leader_client()]);
    for (number, mut client) in clients.enumerate() {
        client.submit_line(&format!("XGROUP CREATE s{number} g 0 MKSTREAM"));
        assert_eq!(client.submit_line(&format!("XREADGROUP GROUP g worker BLOCK 1 STREAMS s{number} >")), Value::Null);
        let consumers = flat(&client.submit_line(&format!("XINFO CONSUMERS s{number} g")));
        assert!(consumers.starts_with("name worker"), "{consumers}");
    }
}

#[test]
fn a_pop_on_empty_keys_gets_the_errors_of_its_arguments_and_types() {
    let cluster = Cluster::with_data(1, &[STANDALONE]);
    let mut client = cluster.standalone_client(0);
    for (line, error) in [
        ("BLMOVE a b UP LEFT 0", "ERR syntax"),
        ("BLMPOP 0 1 a LEFT COUNT 0", "ERR count"),
        ("BLPOP a first 0", "WRONGTYPE"),
        ("BZPOPMIN first 0", "WRONGTYPE"),
        ("XREADGROUP GROUP g c BLOCK 0 STREAMS a >", "NOGROUP No such key"),
    ] {
        client.send(&request(&Vec::from_iter(line.split(' ')))).expect("it is read");
        let reply = reply(&mut client);
        assert!(reply.starts_with(error), "{line}: {reply}");
    }
}

#[test]
fn pops_that_come_together_keep_the_priority_of_their_keys() {
    let cluster = Cluster::with_slow_syncs(3, &[STANDALONE], 20);
    for position in 0..3 {
        let mut workers = [(); 6].map(|()| cluster.standalone_client(position));
        pipeline(&mut cluster.leader_client(), "RPUSH low 1 2; RPUSH high 1 2 3 4 5 6");
        workers.iter_mut().for_each(|worker| send(worker, "BLPOP high low 0"));
        workers.iter_mut().for_each(|worker| assert_matches!(reply(worker), popped if popped.starts_with("high")));
    }
}

#[test]
fn a_short_pop_does_not_time_out_beside_an_element_that_a_frozen_follower_has_claimed() {
    let cluster = Cluster::with_data(3, &[STANDALONE]);
    let (follower, mut client) = ((cluster.leader() + 1) % 3, cluster.leader_client());
    let _frozen = block(&cluster, follower, "BLPOP k 0");
    cluster.standalone_client(follower).submit_line("INCR after-the-claim");
    cluster.signal(follower, Signal::STOP);
    client.submit_line("RPUSH k x");
    assert_eq!(flat(&client.submit_line("BLPOP k 0.01")), "k x");
}

#[test]
fn a_pop_waits_on_if_its_key_has_expired_before_it_came() {
    let cluster = Cluster::with_slow_syncs(1, &[], 50);
    let mut client = cluster.leader_client();
    pipeline(&mut client, "MULTI; RPUSH k old; PEXPIRE k 1; EXEC");
    let mut worker = cluster.leader_client();
    send(&mut worker, "BLPOP k 0");
    await_blocked(&cluster, 0, 1);
    client.submit_line("RPUSH k new");
    assert_eq!(reply(&mut worker), "k new");
}

/// Leaves the entry `1-0` of the stream `jobs` pending.
const TAKE_JOB: &str =
    "DEL jobs; XGROUP CREATE jobs g 0 MKSTREAM; XADD jobs 1 job a; XREADGROUP GROUP g gone STREAMS jobs >";

/// The idle time of the one entry in the reply to `XREADGROUP … CLAIM`.
fn claimed_after_ms(client: &mut Client) -> u64 {
    let reply = reply(client);
    let idle_ms = reply.strip_prefix("jobs 1-0 job a ").and_then(|it| it.strip_suffix(" 1")?.parse().ok());
    idle_ms.expect(&reply)
}

#[test]
fn a_claiming_client_wakes_when_an_entry_is_idle_enough_or_released() {
    let cluster = Cluster::with_data(3, &[STANDALONE]);
    let (leader, mut writer) = (cluster.leader(), cluster.standalone_client(cluster.leader()));
    for position in [leader, (leader + 1) % 3] {
        pipeline(&mut writer, TAKE_JOB);
        let mut client = cluster.standalone_client(position);
        send(&mut client, "XREADGROUP GROUP g ann BLOCK 0 CLAIM 300 STREAMS jobs >");
        assert!(claimed_after_ms(&mut client) >= 300);

        pipeline(&mut writer, TAKE_JOB);
        let mut client = block(&cluster, position, "XREADGROUP GROUP g ann BLOCK 0 CLAIM 3600000 STREAMS jobs >");
        pipeline(&mut writer, "XNACK jobs g FAIL IDS 1 1");
        assert!(claimed_after_ms(&mut client) >= 3_600_000);
    }

    // At the leader, no later request comes between.
    pipeline(&mut writer, TAKE_JOB);
    let mut client = block(&cluster, leader, "XREADGROUP GROUP g ann BLOCK 0 CLAIM 3600000 STREAMS jobs >");
    send(&mut writer, "XNACK jobs g FAIL IDS 1 1; XREADGROUP GROUP g bob CLAIM 3600000 STREAMS jobs >");
    assert_eq!([reply(&mut writer), reply(&mut writer)], ["1", "null"]);
    claimed_after_ms(&mut client);
}

#[test]
fn a_claiming_client_gets_an_idle_entry_from_the_next_leader() {
    let mut cluster = Cluster::with_data(3, &[STANDALONE]);
    let (leader, follower) = (cluster.leader(), (cluster.leader() + 1) % 3);
    pipeline(&mut cluster.standalone_client(leader), TAKE_JOB);
    let mut client = block(&cluster, follower, "XREADGROUP GROUP g ann BLOCK 0 CLAIM 3600000 STREAMS jobs >");
    cluster.kill(leader);
    cluster.submit_with_retries(&["XCLAIM", "jobs", "g", "gone", "0", "1", "IDLE", "3599700", "JUSTID"]);
    assert!(claimed_after_ms(&mut client) >= 3_600_000);
}
