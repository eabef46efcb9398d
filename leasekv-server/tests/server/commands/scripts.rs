//! Tests of scripts in a cluster. Replies are compared with a real Redis in `tests/redis`.

use crate::client::{Value, assert_matches, request};
use crate::cluster::{Cluster, wait_until};

/// A script that stores a random number, a random key name and the time. The members agree on the result only if
/// one of them runs the script for all.
const STORE: &str = "local n = redis.call('incr', KEYS[1]) \
     redis.call('set', 'k' .. n, math.random(1000) .. redis.call('randomkey') .. redis.call('time')[2], 'px', 1000000 + n) \
     return n";

#[test]
fn a_script_is_known_by_its_sha1_after_it_was_seen() {
    let cluster = Cluster::start(1, &[]);
    let mut client = cluster.leader_client();
    let (text, sha1) = ("return 1", "e0e1f9fabfc9d4800c877a703b823ac0578ff8db");
    let unknown = Value::Error("NOSCRIPT No matching script. Please use EVAL.".to_owned());
    assert_eq!(client.submit(&["EVALSHA", sha1, "0"]), unknown);
    // EVALSHA must find a script even if the EVAL that defines the script is in the same pipeline and has not run yet.
    let both = [request(&["EVAL", text, "0"]), request(&["EVALSHA", sha1, "0"])];
    client.send(&both.concat()).expect("it is read");
    for _ in 0..2 {
        assert_eq!(client.read().expect("a reply"), Value::Integer(1));
    }
    let upper = sha1.to_uppercase();
    assert_eq!(client.submit(&["ONCE", "t", "EVALSHA", &upper, "0"]), Value::Integer(1));
    assert_eq!(client.submit(&["EVALSHA_RO", sha1, "0"]), Value::Integer(1));
    assert_eq!(client.submit(&["SCRIPT", "FLUSH"]), Value::ok());
    assert_eq!(client.submit(&["SCRIPT", "EXISTS", sha1]), Value::List(vec![Value::Integer(0)]));
    client.submit(&["MULTI"]);
    client.submit(&["EVALSHA", sha1, "0"]);
    client.submit(&["EVAL", text, "0"]);
    client.submit(&["EVALSHA", sha1, "0"]);
    let replies = vec![unknown, Value::Integer(1), Value::Integer(1)];
    assert_eq!(client.submit(&["EXEC"]), Value::List(replies));
}

/// All members must store the same results. That includes a member that was down
/// while some of the scripts ran, and has to catch up after its restart.
#[test]
fn all_members_have_the_same_results_after_restarts_and_snapshots() {
    let mut cluster = Cluster::start(3, &[]);
    let leader = cluster.leader();
    let mut client = cluster.client(leader);
    client.submit(&["SET", "first", "1"]);
    for number in 1..=200 {
        let reply = client.submit(&["EVAL", STORE, "1", "n"]);
        assert_eq!(reply, Value::Integer(number));
    }
    let behind = (leader + 1) % 3;
    cluster.kill(behind);
    for number in 201..=300 {
        assert_eq!(client.submit(&["EVAL", STORE, "1", "n"]), Value::Integer(number));
    }
    cluster.restart(behind);
    wait_until("all members have all results", || {
        let mut clients = [0, 1, 2].map(|position| cluster.client(position));
        let keys: Vec<String> = (1..=300).map(|number| format!("k{number}")).collect();
        let words: Vec<&str> = ["MGET", "n"].into_iter().chain(keys.iter().map(String::as_str)).collect();
        let all = clients.each_mut().map(|client| {
            client.submit(&["READONLY"]);
            client.submit(&words)
        });
        let is_current = |values: &Value| matches!(values, Value::List(values) if values[0] == Value::bulk("300"));
        all.iter().all(is_current).then(|| {
            assert_eq!(all[0], all[1]);
            assert_eq!(all[1], all[2]);
        })
    });
}

#[test]
fn scripts_stay_known_after_a_failover_and_a_restart() {
    let mut cluster = Cluster::start(3, &[]);
    let first = cluster.leader();
    let mut client = cluster.client(first);
    assert_eq!(client.submit(&["EVAL", "return 1", "0"]), Value::Integer(1));
    let loaded = client.submit(&["SCRIPT", "LOAD", "return 2"]).text();
    let at_follower = cluster.client((first + 1) % 3).submit(&["SCRIPT", "LOAD", "return 2"]);
    assert_eq!(at_follower, Value::bulk(&loaded));
    for killed in [&[first][..], &[0, 1, 2]] {
        killed.iter().for_each(|&position| cluster.kill(position));
        killed.iter().for_each(|&position| cluster.restart(position));
        let evaluated = "e0e1f9fabfc9d4800c877a703b823ac0578ff8db";
        assert_eq!(cluster.submit_with_retries(&["EVALSHA", evaluated, "0"]), Value::Integer(1));
        assert_eq!(cluster.submit_with_retries(&["EVALSHA", &loaded, "0"]), Value::Integer(2));
    }
}

#[test]
fn scripts_and_transactions_have_commands_about_the_server() {
    let cluster = Cluster::start(1, &[]);
    let (mut client, mut subscriber) = (cluster.leader_client(), cluster.client(0));
    subscriber.submit(&["SUBSCRIBE", "news"]);
    let script = "redis.call('select', 2) redis.call('set', 'a', redis.call('info', 'server')) return redis.call('publish', 'news', 'x')";
    assert_eq!(client.submit(&["EVAL", script, "0"]), Value::Integer(1));
    assert_eq!(client.submit(&["EXISTS", "a"]), Value::Integer(0));
    client.submit(&["SELECT", "2"]);
    client.submit(&["GET", "a"]).assert_contains("redis_version:");

    client.submit(&["MULTI"]);
    let sha1 = "e0e1f9fabfc9d4800c877a703b823ac0578ff8db";
    let commands: [&[&str]; 6] = [
        &["CLIENT", "SETNAME", "mine"],
        &["CLIENT", "GETNAME"],
        &["SCRIPT", "LOAD", "return 1"],
        &["EVALSHA", sha1, "0"],
        &["TIME"],
        &["INFO", "server"],
    ];
    for words in commands {
        assert_eq!(client.submit(words).text(), "QUEUED", "{words:?}");
    }
    let replies = client.submit(&["EXEC"]).into_list();
    assert_eq!(replies[..4], [Value::ok(), Value::bulk("mine"), Value::bulk(sha1), Value::Integer(1)]);
    assert_matches!(&replies[4], Value::List(time) if time.len() == 2);
    replies[5].assert_contains("process_id:");
}

/// With `--hold-version`, the log must stay readable by the previous release, which has no scripting. So EVAL is
/// refused.
#[test]
fn scripts_are_refused_while_the_log_must_stay_readable_for_the_previous_release() {
    let cluster = Cluster::start(1, &["--hold-version"]);
    let mut client = cluster.leader_client();
    let reply = client.submit(&["EVAL", "return redis.call('incr', KEYS[1])", "1", "a"]);
    let expected = "ERR 'eval' needs an upgrade of all members, and none may run with --hold-version";
    assert_eq!(reply, Value::Error(expected.to_owned()));
    assert_eq!(client.submit(&["EXISTS", "a"]), Value::Integer(0));
    assert_eq!(client.submit(&["EVAL_RO", "return 1", "0"]), Value::Integer(1));
}

#[test]
fn locks_can_be_released_when_memory_is_full() {
    let cluster = Cluster::start(1, &["--max-memory", "1mb"]);
    let mut client = cluster.leader_client();
    // When memory is full, the server refuses scripts that add data. A script that releases a lock must still run.
    assert_eq!(client.submit(&["SET", "append", "me"]), Value::ok());
    assert_eq!(client.submit(&["SET", "large", &"x".repeat(1 << 20)]), Value::ok());
    for set in [
        "return redis.call('set', KEYS[1], ARGV[2])",
        "return redis.call(ARGV[1], KEYS[1], ARGV[2])",
        "local run = redis.pcall return run(ARGV[1], KEYS[1], ARGV[2])",
    ] {
        let reply = client.submit(&["EVAL", set, "1", "a", "SET", "1"]);
        assert!(reply.text().starts_with("OOM "), "{set}: {reply:?}");
    }
    let release = "if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('del', KEYS[1]) else return 0 end";
    assert_eq!(client.submit(&["EVAL", release, "1", "append", "me"]), Value::Integer(1));
}
