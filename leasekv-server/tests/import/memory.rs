//! Imports from sources whose memory is limited.

use super::contents::{assert_equal, info_number, repeat, send};
use super::failures::await_batches;
use super::programs::{Redis, Running, import, run};
use crate::client::{Client, Value};
use crate::cluster::Cluster;
use crate::proxy::Proxy;

/// Starts a source with short strings in database 0, and 6 MB in each of the databases that `bodies` fill.
/// They get a number `i` from 1 to 60, and a value `v` of 100 KB. Short keys come first, so pipelines may have grown.
fn source_with(bodies: &[&str]) -> Redis {
    let source = Redis::start(&["--maxmemory-policy", "allkeys-lru", "--latency-tracking", "no"]);
    let mut client = source.client();
    repeat(&mut client, 500, "r('SET', i, i)");
    for (index, body) in bodies.iter().enumerate() {
        send(&mut client, &format!("SELECT {}", index + 1));
        repeat(&mut client, 60, &format!("local v = string.rep('x', 100000) {body}"));
    }
    source
}

const STRINGS: &str = "r('SET', i, v)";
const HASHES: &str = "r('HSET', i % 20, i, v)";
/// Their large elements follow many short ones.
const LISTS: &str = "if i <= 6 then for j = 1, 200 do r('RPUSH', i % 6, j) end end r('RPUSH', i % 6, v)";

pub(super) fn leave_room(client: &mut Client, bytes: usize) {
    let limit = info_number(client, "used_memory") + bytes;
    send(client, &format!("CONFIG SET maxmemory {limit}"));
}

pub(crate) fn a_source_near_its_limit_evicts_nothing() {
    let (source, target) = (source_with(&[STRINGS, HASHES, LISTS]), Cluster::start(1, &[]));
    leave_room(&mut source.client(), 2 << 20);
    run(&mut import(&source.url(), target.address(0)), 0, &["imported 586 keys; both sides are equal"]);
    assert_eq!(info_number(&mut source.client(), "evicted_keys"), 0);
}

pub(crate) fn a_source_that_hides_its_sizes_evicts_nothing() {
    let (source, target) = (source_with(&[STRINGS, HASHES]), Cluster::start(1, &[]));
    send(&mut source.client(), "ACL SETUSER mover on >p ~* +@read +select -memory -strlen");
    leave_room(&mut source.client(), 2 << 20);
    let url = format!("redis://mover:p@{}", source.address);
    run(&mut import(&url, target.address(0)), 0, &["refuses MEMORY USAGE", "imported 580 keys"]);
    assert_eq!(info_number(&mut source.client(), "evicted_keys"), 0);
}

pub(crate) fn a_source_without_room_is_left_alone() {
    let (source, target) = (source_with(&[]), Cluster::start(1, &[]));
    let mut client = source.client();
    repeat(&mut client, 1, "r('RPUSH', 'wide', string.rep('x', 3000000))");
    leave_room(&mut client, 500_000);
    run(&mut import(&source.url(), target.address(0)), 1, &["would evict keys", "noeviction"]);
    assert_eq!(target.client(0).submit(&["DBSIZE"]), Value::Integer(0));
    leave_room(&mut client, 2 << 20);
    run(&mut import(&source.url(), target.address(0)), 1, &["would evict keys", "is not finished"]);
    send(&mut client, "CONFIG SET maxmemory-policy noeviction");
    run(&mut import(&source.url(), target.address(0)), 0, &["imported 501 keys"]);
    assert_eq!(info_number(&mut client, "evicted_keys"), 0);
}

pub(crate) fn the_groups_of_a_stream_are_not_taken_for_large_entries() {
    let (source, target) = (source_with(&[]), Cluster::start(1, &[]));
    let mut client = source.client();
    repeat(&mut client, 15_000, "r('XADD', 'pending', i * 7919 .. '-' .. i, 'a', 'b')");
    send(&mut client, "XGROUP CREATE pending g 0; XREADGROUP GROUP g c STREAMS pending >; XTRIM pending MAXLEN 1");
    send(&mut client, "XADD wide 1-1 a b; XGROUP CREATE wide g 0; XREADGROUP GROUP g c STREAMS wide >");
    leave_room(&mut client, 3 << 20);
    run(&mut import(&source.url(), target.address(0)), 0, &["imported 502 keys; both sides are equal"]);

    send(&mut target.client(0), "FLUSHALL");
    send(&mut client, "CONFIG SET maxmemory 0");
    repeat(&mut client, 1, "r('XADD', 'wide', '2-1', 'a', string.rep('x', 8000000))");
    leave_room(&mut client, 3 << 20);
    run(&mut import(&source.url(), target.address(0)), 1, &["would evict keys"]);
    assert_eq!(info_number(&mut client, "evicted_keys"), 0);
}

pub(crate) fn a_limit_on_output_buffers_is_no_obstacle() {
    let (source, target) = (source_with(&[STRINGS, LISTS]), Cluster::start(1, &[]));
    let mut client = source.client();
    repeat(&mut client, 1, "r('RPUSH', 'wide', string.rep('x', 600000))");
    assert_eq!(client.submit(&["CONFIG", "SET", "client-output-buffer-limit", "normal 500kb 0 0"]), Value::ok());
    run(&mut import(&source.url(), target.address(0)), 1, &[r#"whenever "wide" in database 0 is read"#]);
    send(&mut client, "DEL wide");
    run(&mut import(&source.url(), target.address(0)), 0, &["imported 566 keys; both sides are equal"]);
}

/// Makes the source evict its keys with a TTL, and lifts the limit again.
pub(super) fn evict(client: &mut Client) {
    send(client, "CONFIG SET maxmemory-policy volatile-lru maxmemory-eviction-tenacity 100 maxmemory 1");
    send(client, "CONFIG SET maxmemory 0");
}

pub(crate) fn the_copies_of_evicted_keys_are_kept() {
    let (source, target) = (source_with(&["r('RPUSH', 'list', v)"]), Cluster::start(1, &[]));
    let mut client = source.client();
    send(&mut client, "EXPIRE 7 1000; SELECT 1; EXPIRE list 1000");
    let proxy = Proxy::start(source.address);
    let url = format!("redis://{}", proxy.address);
    proxy.throttle(2 << 20);
    let running = Running::start(&mut import(&url, target.address(0)));
    await_batches(&target, 1);
    evict(&mut client);
    proxy.throttle(0);
    let said = running.expect(1, &["the source has evicted 2 keys during the import"]);
    assert!(!said.contains("differs"), "{said}");

    // The marker remembers what the source has forgotten.
    send(&mut client, "CONFIG RESETSTAT");
    let kept = [r#""7" in database 0: only the target"#, "keeps 1 key that", "because the source has evicted keys"];
    run(&mut import(&url, target.address(0)), 1, &kept);
    assert_eq!(target.client(0).submit(&["GET", "7"]).text(), "7");

    send(&mut target.client(0), "DEL 7");
    run(&mut import(&url, target.address(0)), 0, &["warning: the source has evicted keys"]);
    assert_equal(source.client(), target.client(0));
}

pub(crate) fn evictions_between_two_runs_are_noticed() {
    let (source, target) = (Redis::start(&["--databases", "17"]), Cluster::start(1, &[]));
    let mut client = source.client();
    send(&mut client, "ACL SETUSER blind on >p ~* +@read +select; SET earlier 1 EX 1000");
    evict(&mut client);
    send(&mut client, "MSET stays 1 deleted 1; SET evicted 1 EX 1000; SELECT 16; SET far 1; SELECT 0");
    run(&mut import(&source.url(), target.address(0)), 1, &["is not finished"]);

    // An eviction before the first run does not count.
    send(&mut client, "DEL deleted");
    run(&mut import(&source.url(), target.address(0)), 1, &[r#"removed from the target: "deleted""#]);

    send(&mut client, "SELECT 16; DEL far");
    evict(&mut client);
    for url in [format!("redis://blind:p@{}", source.address), source.url()] {
        run(&mut import(&url, target.address(0)), 1, &["the target keeps 1 key"]);
        assert_eq!(target.client(0).submit(&["GET", "evicted"]).text(), "1");
    }
}

pub(crate) fn a_collection_with_many_elements_is_only_sampled() {
    let (source, target) = (source_with(&[STRINGS, STRINGS]), Cluster::start(1, &[]));
    let mut client = source.client();
    repeat(&mut client, 210_000, "r('HSET', 'long', i, 1) r('HSET', 'short', i % 5000, 1)");
    repeat(&mut client, 200, "r('RPUSH', 'large', string.rep('x', 100000))");
    leave_room(&mut client, 36 << 20);
    send(&mut client, "CONFIG SET slowlog-log-slower-than 0 slowlog-max-len 100000");
    let [long, large] = ["long", "large"].map(|key| format!("warning: {key:?} in database 0 may be too large"));
    run(&mut import(&source.url(), target.address(0)), 0, &[&long, &large, "both sides are equal"]);
    let log = format!("{:?}", client.submit(&["SLOWLOG", "GET", "-1"]));
    let is_measured = |key| log.contains(&format!("{:?}", ["MEMORY", "USAGE", key, "SAMPLES", "0"].map(Value::bulk)));
    assert_eq!(["short", "long"].map(is_measured), [true, false]);
}

/// The proxy reports the limit as Azure does.
pub(crate) fn reserves_within_maxmemory_are_no_room() {
    let (source, target) = (source_with(&[STRINGS, HASHES, LISTS]), Cluster::start(1, &[]));
    let proxy = Proxy::start(source.address);
    proxy.change_replies(|reply| {
        let (before, rest) = reply.split_once("\r\n")?.1.split_once("\nmaxmemory:")?;
        let (limit, after) = rest.split_once("\r\n")?;
        let limit = limit.parse::<usize>().ok()? + 50_000_000;
        let reserves = "maxmemory_reservation:20000000\r\nmaxfragmentationmemory_reservation:30000000";
        let info = format!("{before}\nmaxmemory:{limit}\r\n{reserves}\r\n{after}");
        Some(format!("${}\r\n{info}", info.len() - 2))
    });
    for (room, status, expected) in [(500_000, 1, "would evict keys"), (2 << 20, 0, "imported 586 keys")] {
        leave_room(&mut source.client(), room);
        run(&mut import(&format!("redis://{}", proxy.address), target.address(0)), status, &[expected]);
        assert_eq!(info_number(&mut source.client(), "evicted_keys"), 0);
    }
}
