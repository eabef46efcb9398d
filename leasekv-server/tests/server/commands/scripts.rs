//! Tests of scripts in a cluster. Replies are compared with a real Redis in `tests/redis`.

use crate::client::{Value, assert_matches, request, shortened};
use crate::cluster::{Cluster, wait_until};
use crate::ways::{PLAIN, Route};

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

/// Limits on depth and on Lua's stack must not count the values that stand side by side.
#[test]
fn wide_and_deep_values_pass_between_lua_and_replies() {
    let cluster = Cluster::with_data(1, &[]);
    let mut caller = cluster.caller(Route { protocol: 3, ..cluster.routes()[0] });
    let mut assert_result = |script: &str, expected: &str| {
        for command in ["EVAL", "EVAL_RO"] {
            caller.client.send(&request(&[command, script, "0"])).expect("it is read");
            let reply = caller.read();
            assert!(reply.starts_with(expected), "{command} {script}: {}", shortened(&reply));
        }
    };
    let wide = |count, item| format!("local all = {{}} for i = 1, {count} do all[i] = {item} end");
    let deep = |levels| format!("local all = {{}} for i = 2, {levels} do all = {{all}} end");
    for (item, reply) in [
        ("{1}", "*1 :1"),
        ("{}", "*0"),
        ("{ok = 'fine'}", "+fine"),
        ("{err = 'ERR no'}", "-ERR no"),
        ("{double = 1.5}", ",1.5"),
        ("{map = {a = {1}}}", "%1 $1 a *1 :1"),
        ("{set = {a = true}}", "~1 $1 a"),
        ("redis.call('ZRANGE', 'none', 0, -1)", "*0"),
    ] {
        assert_result(
            &format!("{} return all", wide(1_100, item)),
            &format!("*1100{}", format!(" {reply}").repeat(1_100)),
        );
    }
    assert_result(
        &format!("{} return {{all, all}}", deep(499)),
        &format!("*2{}", format!("{} *0", " *1".repeat(498)).repeat(2)),
    );
    assert_result(&format!("{} return all", deep(501)), "-ERR");
    assert_result(&format!("{} return all", wide(9_000, "{}")), &format!("*9000{}", " *0".repeat(9_000)));
    for (encode, decode) in [("cjson.encode", "cjson.decode"), ("cmsgpack.pack", "cmsgpack.unpack")] {
        let last = format!("all = {decode}({encode}(all)) return {{#all, all[#all][1], all[#all][2].a}}");
        assert_result(&format!("{} {last}", wide(1_100, "{i, {a = i}}")), "*3 :1100 :1100 :1100");
    }
    assert_result(&format!("{} return #cjson.decode(cjson.encode(all))", deep(1_000)), ":1");
    assert_result(&format!("{} return #cjson.encode(all)", deep(1_001)), "-ERR");

    // A script that returns a command's reply gives the same as the command.
    cluster.prepare_ways();
    let fill = "for i = 1, 1100 do redis.call('XADD', 's', i, 'f', i) redis.call('ZADD', 'z', i, i) end \
        for i = 1, 9 do redis.call('RPUSH', 'list', unpack(redis.call('ZRANGE', 'z', 0, -1))) end return 1";
    assert_eq!(caller.client.submit(&["EVAL", fill, "0"]), Value::Integer(1));
    for protocol in [2, 3] {
        let mut caller = cluster.caller(Route { protocol, ..caller.route });
        for line in ["XREAD STREAMS s 0", "ZRANGE z 0 -1 WITHSCORES", "LRANGE list 0 -1"] {
            let expected = caller.submit(PLAIN, line);
            assert!(expected.ends_with("1100"), "{line}: {}", shortened(&expected));
            ["EVAL", "FCALL_RO"].into_iter().for_each(|way| caller.expect(way, line, &expected));
        }
    }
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
