//! Imports during which something goes wrong.

use super::contents::{assert_equal, fill, repeat, send};
use super::programs::{Redis, Running, import, run};
use crate::client::Value;
use crate::cluster::{Cluster, wait_until};
use crate::proxy::Proxy;

/// Starts a source with a key in database 0, and 6 MB in a few lists in database 1, which take several batches.
fn source_with_lists() -> Redis {
    let source = Redis::start(&[]);
    let mut client = source.client();
    send(&mut client, "SET first 1; SELECT 1");
    repeat(&mut client, 3_000, "r('RPUSH', 'list' .. i % 3, i .. string.rep('x', 2000))");
    source
}

/// Waits until the target has applied this many batches, or the import has ended.
pub(super) fn await_batches(cluster: &Cluster, count: u64) {
    wait_until("the import has begun", || {
        (cluster.submit_with_retries(&["DBSIZE"]) != Value::Integer(0)).then_some(())
    });
    wait_until("batches are applied", || match cluster.submit_with_retries(&["LINDEX", "leasekv:import", "-1"]) {
        Value::Null => Some(()),
        marker => (marker.text().split(' ').nth(1)?.parse::<u64>().ok()? >= count).then_some(()),
    });
}

pub(crate) fn a_target_with_other_data_is_refused() {
    let (source, target) = (Redis::start(&[]), Cluster::start(1, &[]));
    send(&mut source.client(), "SET a b");
    send(&mut target.client(0), "SELECT 9; SET own 1");
    run(&mut import(&source.url(), target.address(0)), 1, &["the target is not empty: it has 1 key"]);
    assert_eq!(target.client(0).submit(&["DBSIZE"]), Value::Integer(0));
    run(&mut import(&source.url(), source.address), 1, &["is not a leasekv-server"]);
}

pub(crate) fn a_full_target_ends_the_import() {
    let (source, mut target) = (source_with_lists(), Cluster::start(1, &["--max-memory", "3mb"]));
    run(&mut import(&source.url(), target.address(0)), 1, &["the target is out of memory", "is not finished"]);
    target.terminate(0);
    target.set_options(&[]);
    target.restart(0);
    run(&mut import(&source.url(), target.address(0)), 0, &["continuing"]);
    assert_equal(source.client(), target.client(0));
}

pub(crate) fn broken_connections_and_a_failover_change_nothing() {
    let (source, mut cluster) = (source_with_lists(), Cluster::start(3, &[]));
    let leader = cluster.leader();
    let (from, to) = (Proxy::start(source.address), Proxy::start(cluster.address(leader)));
    from.throttle(3 << 20);
    let running = Running::start(&mut import(&format!("redis://{}", from.address), to.address));
    await_batches(&cluster, 1);
    from.reset();
    to.reset();
    await_batches(&cluster, 3);
    cluster.kill(leader);
    running.expect(0, &["waiting for the source", "waiting for the target"]);
    assert_equal(source.client(), cluster.leader_client());
}

pub(crate) fn a_killed_import_is_continued() {
    let (source, target) = (source_with_lists(), Cluster::start(1, &[]));
    send(&mut source.client(), "SADD deleted 1; SET changed 1 EX 1000");
    let proxy = Proxy::start(source.address);
    let url = format!("redis://{}", proxy.address);
    proxy.throttle(2 << 20);
    let running = Running::start(&mut import(&url, target.address(0)));
    await_batches(&target, 1);
    drop(running);

    let other = Redis::start(&[]);
    run(&mut import(&other.url(), target.address(0)), 1, &["it has an unfinished import from 127.0.0.1:"]);
    send(&mut source.client(), "DEL deleted; SET changed 2; SET added 1");
    proxy.throttle(0);
    run(&mut import(&url, target.address(0)), 0, &["continuing", r#"removed from the target: "deleted""#]);
    assert_equal(source.client(), target.client(0));
    run(&mut import(&url, target.address(0)), 1, &["the target is not empty"]);
}

pub(crate) fn an_import_is_not_continued_among_the_keys_of_others() {
    let (source, target) = (Redis::start(&["--databases", "17"]), Cluster::start(1, &["--max-request", "4096"]));
    let (mut from, mut to) = (source.client(), target.client(0));
    repeat(&mut from, 1_500, "r('SET', 's' .. i, i) r('SADD', 'set' .. i, i)");
    send(&mut from, "SELECT 16; SET far 1");
    run(&mut import(&source.url(), target.address(0)), 1, &["is not finished"]);

    // The source lacks one of the foreign keys, has the second, and has the third in another database.
    send(&mut from, "DEL far; SELECT 0; DEL s7 set7; SET both theirs");
    send(&mut to, "SET order 1; SET both ours; SELECT 4; SET s1 1; SELECT 0");
    let named = [r#"import: "order" in database 0"#, r#""both" in database 0"#, r#""s1" in database 4"#, "has 3 keys"];
    run(&mut import(&source.url(), target.address(0)), 1, &named);
    assert_eq!(to.submit(&["EXISTS", "order", "s7", "set7"]), Value::Integer(3));
    assert_eq!(to.submit(&["GET", "both"]).text(), "ours");

    send(&mut to, "DEL order both; SELECT 4; DEL s1");
    run(&mut import(&source.url(), target.address(0)), 0, &[r#"removed from the target: "set7""#]);
    assert_equal(source.client(), target.client(0));
}

/// Database 15 is copied after database 0, and is large enough to hold the import up.
pub(crate) fn writes_during_the_import_are_noticed() {
    let (source, target) = (Redis::start(&[]), Cluster::start(1, &[]));
    let mut client = source.client();
    fill(&mut client);
    send(&mut client, "HSET hash a b; SELECT 15");
    repeat(&mut client, 1_500, "r('RPUSH', 'ballast', string.rep('x', 2000))");
    let proxy = Proxy::start(source.address);
    let url = format!("redis://{}", proxy.address);
    proxy.throttle(2 << 20);
    let running = Running::start(&mut import(&url, target.address(0)));
    await_batches(&target, 2);
    send(
        &mut client,
        "SELECT 0; SET added 1; DEL bits; PERSIST brief; SETRANGE long 500000 y; LSET list 1 c; SREM words x; HSET hash a c;
         SREM numbers 1; SADD numbers 4; ZINCRBY scores 1e-16 a; XACK jobs one 1-1; XSETID drained 8-8",
    );
    proxy.throttle(0);
    let changed = ["added", "bits", "brief", "long", "list", "words", "hash", "numbers", "scores", "jobs", "drained"];
    let changed = changed.map(|key| format!("differs: \"{key}\" in database 0"));
    let said = running.expect(1, &changed.each_ref().map(String::as_str));
    assert!(said.contains("the two sides differ in 11 keys"), "{said}");

    run(&mut import(&url, target.address(0)), 0, &["continuing"]);
    assert_equal(source.client(), target.client(0));
}

pub(crate) fn keys_that_expire_are_no_difference() {
    let (source, target) = (Redis::start(&[]), Cluster::start(1, &[]));
    let body = "r('SET', 's' .. i, i, 'PX', i) r('RPUSH', 'l' .. i, i) r('PEXPIRE', 'l' .. i, i)";
    repeat(&mut source.client(), 2_000, body);
    run(&mut import(&source.url(), target.address(0)), 0, &["both sides are equal"]);
}
