//! Tests of workers that poll a stream.

use crate::client::{Client, Value, request};
use crate::cluster::{Cluster, STANDALONE};

const READS: usize = 300;

/// The index of the last applied entry.
fn applied(standalone: &mut Client) -> i64 {
    match standalone.submit(&["ROLE"]) {
        Value::List(role) => role[1].text().parse().expect("an index"),
        other => panic!("{other:?}"),
    }
}

#[test]
fn pipelined_reads_of_a_consumer_group_share_log_entries() {
    let cluster = Cluster::with_data(1, &[STANDALONE]);
    let mut observer = cluster.standalone_client(0);
    for (database, mut client) in [("0", cluster.client(0)), ("3", cluster.standalone_client(0))] {
        assert_eq!(client.submit(&["SELECT", database]), Value::ok());
        assert_eq!(client.submit(&["XGROUP", "CREATE", "events", "all", "0", "MKSTREAM"]), Value::ok());
        let before = applied(&mut observer);
        let read = |options: &[&str]| {
            request(&[&["XREADGROUP", "GROUP", "all", "BLOCK"], options, &["STREAMS", "events", ">"]].concat())
        };
        let rounds = (1..=READS).map(|id| [request(&["XADD", "events", &id.to_string(), "a", "b"]), read(&[])]);
        // The consumer's name is no option. Only the last read has one.
        let pipeline = rounds.flatten().chain([read(&[]), read(&["BLOCK", "1"]), request(&["XLEN", "events"])]);
        client.send(&pipeline.flatten().collect::<Vec<u8>>()).expect("it is open");
        for id in (1..=READS).map(|id| Value::bulk(&format!("{id}-0"))) {
            assert_eq!(client.read().expect("a reply"), id);
            let entry = Value::List(vec![id, Value::List(vec![Value::bulk("a"), Value::bulk("b")])]);
            let stream = Value::List(vec![Value::bulk("events"), Value::List(vec![entry])]);
            assert_eq!(client.read().expect("a reply"), Value::List(vec![stream]));
        }
        let rest = [(); 3].map(|()| client.read().expect("a reply"));
        assert_eq!(rest, [Value::Null, Value::Null, Value::Integer(READS as i64)]);
        let entries = applied(&mut observer) - before;
        assert!(entries < READS as i64 / 3, "{entries} entries");
    }
}

#[test]
fn a_full_queue_drains_with_the_commands_of_redis_8() {
    let cluster = Cluster::with_data(1, &["--max-memory", "1000000"]);
    let (mut client, job) = (cluster.client(0), "x".repeat(100_000));
    let mut add = |id: usize| client.submit(&["XADD", "jobs", "ACKED", "MAXLEN", "1", &id.to_string(), "job", &job]);
    assert_eq!(cluster.client(0).submit_line("XGROUP CREATE jobs g 0 MKSTREAM"), Value::ok());
    let refused = (1..20).find(|id| matches!(add(*id), Value::Error(error) if error.starts_with("OOM")));
    assert!(refused > Some(5));

    let mut worker = cluster.client(0);
    let list = |numbers: &[i64]| Value::List(numbers.iter().copied().map(Value::Integer).collect());
    assert!(matches!(worker.submit_line("XREADGROUP GROUP g ann COUNT 3 CLAIM 0 STREAMS jobs >"), Value::List(_)));
    assert_eq!(worker.submit_line("XNACK jobs g FAIL IDS 2 3 4 FORCE"), Value::Integer(2));
    assert_eq!(worker.submit_line("ONCE token XACKDEL jobs g IDS 1 1"), list(&[1]));
    assert_eq!(worker.submit_line("XDELEX jobs DELREF IDS 1 2"), list(&[1]));
    assert_eq!(worker.submit_line("XTRIM jobs MINID 5 DELREF"), Value::Integer(2));
    assert_eq!(add(20), Value::bulk("20-0"));
}
