//! Tests of bitmaps, HyperLogLog, SORT, COPY and MOVE in a cluster. `tests/redis` compares their replies with Redis'.

use crate::client::{Client, Value};
use crate::cluster::{Cluster, STANDALONE, await_text};

/// Sends the lines in one pipeline, and returns each reply with its elements separated by spaces.
fn replies<const N: usize>(client: &mut Client, lines: [&str; N]) -> [String; N] {
    fn flat(value: Value) -> String {
        match value {
            Value::List(all) => all.into_iter().map(flat).collect::<Vec<_>>().join(" "),
            Value::Integer(number) => number.to_string(),
            other => other.text(),
        }
    }
    client.send((lines.join("\r\n") + "\r\n").as_bytes()).expect("it is open");
    lines.map(|_| flat(client.read().expect("a reply")))
}

#[test]
fn a_follower_forwards_them_and_all_members_stay_equal() {
    let cluster = Cluster::with_data(3, &[STANDALONE]);
    let mut client = cluster.standalone_client((cluster.leader() + 1) % 3);
    let sidekiq = "BITFIELD hist OVERFLOW SAT INCRBY u16 #0 40000 INCRBY u16 #25 1";
    let steps = [
        (sidekiq, "40000 1"),
        (sidekiq, "65535 2"),
        ("BITFIELD_RO hist GET u16 #0 GET u16 #1", "65535 0"),
        ("SETBIT days 8000000 1", "0"),
        ("BITOP OR both days hist", "1000001"),
        ("BITCOUNT both", "18"),
        ("PFADD seen a b", "1"),
        ("ONCE first COPY seen copy", "1"),
        ("ONCE first COPY seen copy", "1"),
        ("PFADD copy c", "1"),
        ("PFMERGE seen copy", "OK"),
        ("PFCOUNT seen", "3"),
        ("SADD ids 3 10 2", "3"),
        ("SORT ids DESC", "10 3 2"),
        ("EVAL \"return redis.call('SORT', 'ids', 'BY', 'nosort')\" 0", "10 2 3"),
        ("MULTI", "OK"),
        ("SORT ids", "QUEUED"),
        ("OBJECT ENCODING ids", "QUEUED"),
        ("EXEC", "2 3 10 intset"),
        ("SORT ids LIMIT 0 2 STORE two", "2"),
        ("MOVE two 5", "1"),
        ("SET lock mine", "OK"),
        ("DELIFEQ lock mine", "1"),
    ];
    assert_eq!(replies(&mut client, steps.map(|it| it.0)), steps.map(|it| it.1));
    assert!(cluster.run_member("verify").contains("the same keys"));
}

#[test]
fn a_list_that_arrives_from_elsewhere_wakes_a_blocked_client() {
    let cluster = Cluster::start(1, &[]);
    let (mut writer, mut worker) = (cluster.leader_client(), cluster.leader_client());
    for (database, line) in [("1", "COPY ready jobs DB 1"), ("0", "SORT ready STORE jobs"), ("2", "MOVE jobs 2")] {
        replies(&mut writer, ["FLUSHALL", "RPUSH ready 7"]);
        worker.submit(&["SELECT", database]);
        worker.send(b"BLPOP jobs 0\r\n").expect("it is open");
        await_text("a blocked client", || writer.submit(&["INFO"]), "blocked_clients:1");
        replies(&mut writer, [if database == "2" { "RENAME ready jobs" } else { "PING" }, line]);
        assert_eq!(worker.read().expect("a reply"), Value::List(vec![Value::bulk("jobs"), Value::bulk("7")]), "{line}");
    }
}
