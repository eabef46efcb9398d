//! Tests of functions in a cluster. Replies are compared with a real Redis in `tests/redis`.

use crate::backup::dump_at::{PROGRAM, run_with_input};
use crate::child;
use crate::client::{Client, Value, assert_matches, request};
use crate::cluster::{Cluster, STANDALONE, write_until};

const LIBRARY: &str = "#!lua name=counters
    redis.register_function('add', function(keys, args) return redis.call('INCRBY', keys[1], args[1]) end)
    redis.register_function{
        function_name = 'peek', flags = {'no-writes'}, callback = function(keys, args) return redis.call('GET', args[1]) end
    }";
const LOAD: &[&str] = &["FUNCTION", "LOAD", "REPLACE", LIBRARY];
const ADD: &[&str] = &["FCALL", "add", "1", "n", "1"];
const PEEK: &[&str] = &["FCALL_RO", "peek", "0", "n"];

fn pipeline(client: &mut Client, requests: &[&[&str]]) -> Vec<Value> {
    client.send(&requests.iter().flat_map(|words| request(words)).collect::<Vec<_>>()).expect("it is read");
    requests.iter().map(|_| client.read().expect("a reply")).collect()
}

fn missing() -> Value {
    Value::Error("ERR Function not found".to_owned())
}

#[test]
fn a_library_outlives_a_failover_a_snapshot_and_a_restart() {
    let mut cluster = Cluster::with_data(3, &[STANDALONE]);
    let first = cluster.leader();
    let mut client = cluster.standalone_client((first + 1) % 3);
    let replies = pipeline(&mut client, &[ADD, LOAD, PEEK, ADD, PEEK]);
    assert_eq!(replies, [missing(), Value::bulk("counters"), Value::Null, Value::Integer(1), Value::bulk("1")]);
    cluster.kill(first);
    assert_eq!(client.submit(ADD), Value::Integer(2));

    // The first leader learns of these changes by a snapshot.
    let other = LIBRARY.replace("counters", "others");
    let changes: [&[&str]; 5] =
        [&["MULTI"], &["FUNCTION", "DELETE", "counters"], &["FUNCTION", "LOAD", &other], ADD, &["EXEC"]];
    let expected = Value::List(vec![Value::ok(), Value::bulk("others"), Value::Integer(3)]);
    assert_eq!(pipeline(&mut client, &changes)[4], expected);
    let (segment, text) = (cluster.data_dir(cluster.leader()).join("log-000000000001"), "x".repeat(8 << 20));
    write_until("a snapshot has replaced the segment", text.len(), || {
        pipeline(&mut client, &[&["SET", "large", &text], &["DEL", "large"]]);
        (!segment.exists()).then_some(())
    });
    cluster.restart(first);
    let listed = client.submit(&["FUNCTION", "LIST", "WITHCODE"]);
    assert_eq!(cluster.standalone_client(first).submit(&["FUNCTION", "LIST", "WITHCODE"]), listed);

    (0..3).for_each(|position| cluster.kill(position));
    (0..3).for_each(|position| cluster.restart(position));
    for position in 0..3 {
        let replies = pipeline(&mut cluster.standalone_client(position), &[PEEK, &["FUNCTION", "LIST", "WITHCODE"]]);
        assert_eq!(replies, [Value::bulk("3"), listed.clone()]);
    }
    assert!(cluster.run_member("verify").contains("All members have the same keys"));
}

#[test]
fn a_follower_redirects_forwards_and_tracks_functions() {
    let cluster = Cluster::with_data(3, &[STANDALONE]);
    let leader = cluster.leader();
    let (mut direct, mut client) = (cluster.client((leader + 1) % 3), cluster.standalone_client((leader + 1) % 3));
    let moved = |slot: &str| Value::Error(format!("MOVED {slot} {}", cluster.address(leader)));
    let slot = direct.submit(&["CLUSTER", "KEYSLOT", "n"]).text();
    assert_eq!(pipeline(&mut direct, &[ADD, LOAD, &["FUNCTION", "FLUSH"]]), [moved(&slot), moved("0"), moved("0")]);

    let once =
        [&["ONCE", "first", "FUNCTION", "LOAD", LIBRARY][..], &["ONCE", "second", "FCALL", "add", "1", "n", "1"]];
    client.submit(&["SELECT", "2"]);
    for _ in 0..2 {
        assert_eq!(pipeline(&mut client, &once), [Value::bulk("counters"), Value::Integer(1)]);
    }
    direct.submit(&["READONLY"]);
    assert_eq!(direct.submit(PEEK), Value::Null);

    let mut monitor = cluster.standalone_client((leader + 1) % 3);
    monitor.submit(&["MONITOR"]);
    client.submit(PEEK);
    for expected in [r#""FCALL_RO" "peek" "0" "n""#, r#"[2 lua] "GET" "n""#] {
        assert_matches!(monitor.read().expect("a line").text(), reply if reply.ends_with(expected));
    }

    pipeline(&mut client, &[&["HELLO", "3"], &["CLIENT", "TRACKING", "ON"], &["SELECT", "0"]]);
    for command in ["FCALL", "FCALL_RO"] {
        client.submit(&[command, "peek", "0", "n"]);
        cluster.submit_with_retries(ADD);
        let invalidation = Value::List(vec![Value::bulk("invalidate"), Value::List(vec![Value::bulk("n")])]);
        assert_eq!(client.read().expect("a message"), invalidation, "{command}");
    }
    let statistics = client.submit(&["INFO", "commandstats"]).text();
    assert!(statistics.contains("cmdstat_fcall_ro:calls=3,"), "{statistics}");
    assert_eq!(pipeline(&mut client, &[&["FUNCTION", "FLUSH"], PEEK]), [Value::ok(), missing()]);
}

#[test]
fn backups_and_the_history_have_the_libraries() {
    let (cluster, target) = (Cluster::with_data(1, &[]), Cluster::with_data(1, &[]));
    let has_format = |backup: &[u8], number| {
        String::from_utf8_lossy(backup).contains(&format!("leasekv backup, format {number}; time: "))
    };
    let read = |arguments: &[&str]| {
        let output = child::command(PROGRAM).args(arguments).arg("--data").arg(cluster.data_dir(0)).output();
        String::from_utf8(output.expect("it runs").stdout).expect("text")
    };
    let mut client = cluster.leader_client();
    pipeline(&mut client, &[LOAD, ADD]);
    let backup = cluster.dump(0);
    assert!(has_format(&backup, 3));

    for request in [&["FUNCTION", "DELETE", "counters"], LOAD, &["FUNCTION", "FLUSH"]] {
        client.submit(request);
    }
    assert!(has_format(&cluster.dump(0), 2));
    let listing = read(&["--list-writes"]);
    assert!(
        listing.contains("FUNCTION LOAD counters\n") && listing.contains("FUNCTION DELETE counters\n"),
        "{listing}"
    );
    let flush = listing.lines().find(|line| line.ends_with("FUNCTION FLUSH")).and_then(|line| line.split(' ').next());
    let rewound = read(&["--dump", "--until", flush.expect("it is listed")]).into_bytes();
    assert!(has_format(&rewound, 3));

    for backup in [backup, rewound] {
        let mut client = target.leader_client();
        pipeline(&mut client, &[&["FLUSHALL"], &["FUNCTION", "FLUSH"]]);
        run_with_input(PROGRAM, &format!("import - --at {}", target.address(0)), &backup, 0);
        assert_eq!(client.submit(ADD), Value::Integer(2));
    }
}
