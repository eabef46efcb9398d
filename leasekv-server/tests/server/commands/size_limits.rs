//! Requests, databases and libraries that have grown large.

use crate::client::{Value, assert_matches};
use crate::cluster::{Cluster, LONG_REQUESTS, STANDALONE, Transport, with_and_without_tls};

with_and_without_tls!(a_client_that_sends_far_too_much_still_reads_why);

const VALUE_LIMIT: &str = "a value can have up to 16777216 bytes (no option raises that)";

fn a_client_that_sends_far_too_much_still_reads_why(transport: Transport) {
    let cluster = Cluster::start_over(transport, 1, &[]);
    let reply = cluster.leader_client().submit(&["HSET", "h", "f", &"x".repeat(64 << 20)]).text();
    let expected = "ERR Protocol error: invalid bulk length: a request can have up to 16777216 bytes (--max-request)";
    assert!(reply.starts_with(expected), "{reply}");
    cluster.await_log(0, expected);
}

#[test]
fn values_and_offsets_beyond_a_string_are_refused_with_the_limit() {
    let cluster = Cluster::start(1, &["--max-request", "32mb"]);
    let (mut client, long) = (cluster.leader_client(), "x".repeat((16 << 20) + 1));
    for words in [
        &["HSET", "k", "f", &long][..],
        &["ONCE", "token", "SETBIT", "k", "134217728", "1"],
        &["GETBIT", "k", "134217728"],
        &["BITFIELD", "k", "GET", "u8", "0", "INCRBY", "i16", "#8388608", "1"],
    ] {
        assert_matches!(client.submit(words), Value::Error(text) if text.ends_with(VALUE_LIMIT));
    }
    assert_eq!(client.submit(&["ONCE", "token", "SETBIT", "k", "134217727", "1"]), Value::Integer(0));
    assert_eq!(client.submit(&["EVAL", "return #ARGV[1]", "0", &long]), Value::Integer((16 << 20) + 1));
    let setting = ["proto-max-bulk-len", "16777216"];
    assert_eq!(client.submit(&["CONFIG", "GET", setting[0]]), Value::List(setting.map(Value::bulk).into()));
}

#[test]
fn only_bytes_limit_the_words_of_a_request() {
    let cluster = Cluster::start(1, &[]);
    assert_eq!(cluster.leader_client().submit(&[vec!["EXISTS"], vec!["k"; 1_100_000]].concat()), Value::Integer(0));
}

fn fill(cluster: &Cluster) {
    let names: Vec<String> = (0..100_000).map(|number| number.to_string()).collect();
    let words: Vec<&str> = ["MSET", "cache:1", ""].into_iter().chain(names.iter().flat_map(|it| [it, ""])).collect();
    assert_eq!(cluster.submit_with_retries(&words), Value::ok());
}

#[test]
fn keys_searches_a_large_database() {
    let cluster = Cluster::start(3, &[STANDALONE]);
    fill(&cluster);
    for mut client in [cluster.leader_client(), cluster.standalone_client((cluster.leader() + 1) % 3)] {
        for words in [&["KEYS", "cache:*"][..], &["EVAL", "return redis.call('KEYS', 'cache:*')", "0"]] {
            assert_eq!(client.submit(words), Value::List(vec![Value::bulk("cache:1")]));
        }
    }
}

#[test]
fn a_library_stays_loaded_although_it_or_an_argument_is_large() {
    let cluster = Cluster::start(1, LONG_REQUESTS);
    let mut client = cluster.patient_client();
    for (functions, argument_bytes) in [(10, 4 << 20), (60_000, 1)] {
        let line = |n| format!("t[{n}] = function(a, b) if a > {n} then return b .. 'x{n}' end return a + b end\n");
        let library = format!(
            "#!lua name=large\nlocal t, calls = {{}}, 0\n{}{}",
            String::from_iter((0..functions).map(line)),
            "redis.register_function('count', function() calls = calls + 1 return t and calls end)"
        );
        assert_eq!(client.submit(&["FUNCTION", "LOAD", "REPLACE", &library]), Value::bulk("large"));
        for calls in 1..=9 {
            assert_eq!(client.submit(&["FCALL", "count", "0", &"x".repeat(argument_bytes)]), Value::Integer(calls));
        }
    }
}
