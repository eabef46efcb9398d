//! Tests of a server that is short of memory or disk space. It must refuse writes that need more space, and keep
//! serving all other requests.

use crate::client::{Client, Value, assert_matches};
use crate::cluster::{Cluster, STANDALONE, await_reply, wait_until};
use crate::ways::{PLAIN, WRITES};

fn error(text: &str) -> Value {
    Value::Error(text.to_owned())
}

/// Asserts that writes which need space are refused, and that other requests are accepted.
fn assert_only_growth_refused(client: &mut Client, refusal: &Value) {
    let cases: [(&[&str], Value); 9] = [
        (&["SET", "new", "1"], refusal.clone()),
        (&["ONCE", "a token", "APPEND", "a", "1"], refusal.clone()),
        (&["GET", "a"], Value::bulk("1")),
        (&["EXPIRE", "a", "1000"], Value::Integer(1)),
        (&["PERSIST", "a"], Value::Integer(1)),
        (&["GETDEL", "a"], Value::bulk("1")),
        (&["ONCE", "another", "DEL", "b"], Value::Integer(1)),
        (&["DEL", "c"], Value::Integer(1)),
        (&["EXISTS", "a", "b", "c", "new"], Value::Integer(0)),
    ];
    // All requests are sent at once, so this also checks the order of the replies.
    let requests = cases.iter().flat_map(|(words, _)| crate::client::request(words));
    client.send(&requests.collect::<Vec<u8>>()).expect("it is read");
    for (words, expected) in cases {
        assert_eq!(client.read().expect("a reply"), expected, "{words:?}");
    }
}

#[test]
fn writes_that_need_memory_are_refused_beyond_the_limit() {
    let cluster = Cluster::start(1, &["--max-memory", "1mb"]);
    let mut client = cluster.leader_client();
    for key in ["a", "b", "c"] {
        assert_eq!(client.submit(&["SET", key, "1"]), Value::ok());
    }
    let oom = error("OOM command not allowed when used memory > 'maxmemory'.");
    let value = "x".repeat(10_000);
    let accepted = (0..1_000).take_while(|number| {
        let reply = client.submit(&["SET", &format!("filling {number}"), &value]);
        assert!(reply == Value::ok() || reply == oom, "{reply:?}");
        reply == Value::ok()
    });
    let accepted = accepted.count();
    assert!((50..=110).contains(&accepted), "{accepted} values of 10,000 bytes");
    assert_only_growth_refused(&mut client, &oom);
    let info = client.submit(&["INFO", "memory"]).text();
    assert!(info.contains("maxmemory:1048576\r\n"), "{info}");
    assert_eq!(client.submit(&["FLUSHALL"]), Value::ok());
    // Each of these short requests creates a 1 MB value. After two of them, the server is over its memory limit, so it
    // refuses the third.
    let requests = ["d", "e", "f"].map(|key| ["SETRANGE", key, "1000000", "x"]);
    let requests = requests.map(|words| crate::client::request(&words));
    client.send(&requests.concat()).expect("it is read");
    let replies = [(); 3].map(|()| client.read().expect("a reply"));
    let done = Value::Integer(1_000_001);
    assert_eq!(replies, [done.clone(), done, oom]);
    assert_eq!(client.submit(&["FLUSHALL"]), Value::ok());
    assert_eq!(client.submit(&["SET", "a", &value]), Value::ok());
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn the_log_of_a_clients_member_tells_when_writes_are_refused_for_memory_and_when_that_ends() {
    let cluster = Cluster::with_data(2, &["--max-memory", "1mb", STANDALONE]);
    for key in ["a", "b"] {
        cluster.submit_with_retries(&["SETRANGE", key, "1000000", "x"]);
    }
    let script = ["EVAL", "redis.call('SETRANGE', 'new', 500000, 'x')", "0"];
    for position in 0..2 {
        let mut client = cluster.standalone_client(position);
        for request in [["SET", "new", "1"], script].repeat(10) {
            assert_matches!(client.submit(&request), Value::Error(text) if text.starts_with("OOM"));
        }
        cluster.await_log(position, "refusing writes (OOM)");
    }
    // Ten seconds without a refusal are no end while there is no room.
    std::thread::sleep(std::time::Duration::from_secs(12));
    assert!((0..2).all(|position| !cluster.log(position).contains("no longer refusing")));
    cluster.submit_with_retries(&["FLUSHALL"]);
    for position in 0..2 {
        cluster.await_log(position, "no longer refusing writes for --max-memory: 20 refused");
        assert_eq!(cluster.log(position).matches("refusing writes").count(), 2);
    }
}

/// Writes that need space must succeed while one of three members is low on disk space, and be refused while two are.
/// To cause a shortage, the test restarts a member with an impossibly large `--disk-reserve`.
#[test]
fn writes_that_need_room_are_refused_once_most_disks_are_low_on_space() {
    const ENDLESS: &[&str] = &["--disk-reserve", "1000000gb"];
    let mut cluster = Cluster::start(3, &[]);
    for key in ["a", "b", "c"] {
        assert_eq!(cluster.submit_with_retries(&["SET", key, "1"]), Value::ok());
    }
    (0..3).for_each(|position| cluster.await_latest_format(position));
    cluster.prepare_ways();
    let first = cluster.leader();
    let others = [(first + 1) % 3, (first + 2) % 3];
    cluster.terminate(others[0]);
    cluster.restart_with(others[0], ENDLESS);
    wait_until("it is low on space", || cluster.log(others[0]).contains("low on space").then_some(()));
    assert_eq!(cluster.submit_with_retries(&["SET", "d", "1"]), Value::ok());

    cluster.terminate(others[1]);
    cluster.restart_with(others[1], ENDLESS);
    let misconf = error("MISCONF Errors writing to the AOF file: No space left on device");
    await_reply("the leader knows it", || cluster.submit_with_retries(&["SET", "d", "1"]), &misconf);
    assert_only_growth_refused(&mut cluster.leader_client(), &misconf);
    let mut caller = cluster.caller(cluster.routes()[0]);
    for way in WRITES {
        caller.expect_error(way, "SET new 1", "MISCONF", "No space left on device");
        caller.expect(way, "DEL new", ":0");
        caller.expect(way, "DELEX d IFNE 1", ":0");
    }
    caller.expect(PLAIN, "SELECT 0; DELEX d IFEQ 1", ":1");

    cluster.terminate(others[0]);
    cluster.restart(others[0]);
    await_reply("there is room", || cluster.submit_with_retries(&["SET", "d", "1"]), &Value::ok());
}
