//! A restore without options, while applications write: each acknowledged write is there, or its key is named.

use super::import::contents::{repeat, send};
use super::import::programs::{Running, run};
use super::import_while_in_use::{file_of, file_with, restore, strings};
use super::manual::block;
use crate::client::{Client, Value};
use crate::cluster::{Cluster, wait_until};
use crate::proxy::Proxy;

const PAGE: &str = include_str!("../../../../docs/server/backup.md");

fn elements(client: &mut Client, key: &str) -> String {
    Vec::from_iter(client.submit(&["LRANGE", key, "0", "-1"]).into_list().iter().map(Value::text)).join(" ")
}

/// The requests for 16 strings, which take several batches.
fn ballast() -> String {
    Vec::from_iter((0..16).map(|key| format!("SET ballast{key} {}", "x".repeat(200_000)))).join(";")
}

/// Starts a restore through `proxy`, and slows it down once the key `first` is there.
fn held(file: &tempfile::NamedTempFile, proxy: &Proxy, client: &mut Client) -> Running {
    proxy.throttle(2 << 20);
    let running = Running::start(&mut restore(file, proxy.address, ""));
    wait_until("it has begun", || (client.submit(&["EXISTS", "first"]) == Value::Integer(1)).then_some(()));
    proxy.throttle(100_000);
    running
}

#[test]
fn what_clients_write_meanwhile_is_kept_and_can_be_merged_or_replaced() {
    let file = file_of(&format!(
        "SET first 1;{};DEL jobs;RPUSH jobs old;SET count 70;SET lock old;PEXPIREAT lock 4000000000000;SET last 1;\
         SELECT 3;DEL events;XADD events 1-1 a b;SCRIPT LOAD return(1);CONFIG SET notify-keyspace-events AKE",
        ballast()
    ));
    let cluster = Cluster::start(1, &[]);
    let (proxy, mut client, at) = (Proxy::start(cluster.address(0)), cluster.client(0), cluster.address(0));
    let running = held(&file, &proxy, &mut client);
    send(&mut client, "RPUSH jobs new; INCR count; SET lock new; INCR first; CONFIG SET notify-keyspace-events xE");
    send(&mut client, "SELECT 3; XGROUP CREATE events workers $ MKSTREAM; SELECT 0");
    proxy.throttle(0);
    let said = running.expect(1, &["restored 18 keys; kept 4 keys", "--existing replace", "--into M", "setting xE"]);
    for (key, database) in [("jobs", 0), ("count", 0), ("lock", 0), ("events", 3)] {
        assert_eq!(said.matches(&format!("kept: \"{key}\" in database {database}")).count(), 1, "{said}");
    }
    let values = client.submit(&["MGET", "first", "count", "lock", "last"]);
    assert_eq!(values, Value::List(["2", "1", "new", "1"].map(Value::bulk).into()));
    assert_eq!(client.submit(&["KEYS", "leasekv*"]), Value::List(Vec::new()));
    let backup = String::from_utf8_lossy(&cluster.dump(0)).into_owned();
    assert!(backup.contains("return(1)") && backup.contains("\r\nxE\r\n") && !backup.contains("redis.call"));

    for line in block(PAGE, "--match count").lines() {
        let options = line.split_once(".conf").expect("an import").1;
        run(&mut restore(&file, at, options), 0, &["restored 1 key\n"]);
    }
    assert_eq!((client.submit(&["GET", "count"]), elements(&mut client, "jobs")), (Value::bulk("70"), "new".into()));
    send(&mut client, "SELECT 15");
    assert_eq!(elements(&mut client, "jobs"), "old");
}

#[test]
fn each_rerun_keeps_what_clients_have_written_and_the_last_one_names_all_kept_keys() {
    let ballast = ballast();
    let more = ballast.replace("ballast", "more");
    let file = file_of(&format!("DEL first;RPUSH first old;{ballast};DEL jobs;RPUSH jobs old;{more};SET last old"));
    let cluster = Cluster::start(1, &[]);
    let (proxy, mut client) = (Proxy::start(cluster.address(0)), cluster.client(0));
    drop(held(&file, &proxy, &mut client));
    send(&mut client, "RPUSH first new; RPUSH jobs new; SET other new");

    proxy.throttle(2 << 20);
    let second = Running::start(&mut restore(&file, proxy.address, ""));
    wait_until("it is past the jobs", || (client.submit(&["EXISTS", "more0"]) == Value::Integer(1)).then_some(()));
    proxy.throttle(100_000);
    drop(second);

    run(&mut restore(&file, cluster.address(0), ""), 1, &["continuing", "kept: \"jobs\"", "kept 1 key that"]);
    assert_eq!(["first", "jobs"].map(|key| elements(&mut client, key)), ["old new", "new"]);
    assert_eq!(client.submit(&["DBSIZE"]), Value::Integer(36));
}

#[test]
fn kept_keys_are_named_although_the_replies_are_lost() {
    let many = Vec::from_iter((0..1_100).map(|key| format!("SET k{key} old"))).join(";");
    let file = file_of(&format!("SET first 1;{};{many};SELECT 2;SET last old", ballast()));
    for has_clients in [false, true] {
        let cluster = Cluster::start(1, &[]);
        let (proxy, mut client) = (Proxy::start(cluster.address(0)), cluster.client(0));
        // The import takes this for a failover, and finds afterwards that its transaction has run.
        proxy.change_replies(|reply| {
            // Only a transaction with many keys has such results.
            let is_lost = reply.contains(&"+OK\r\n".repeat(20)) || reply.contains(&"$-1\r\n".repeat(20));
            is_lost.then(|| "-CLUSTERDOWN no leader\r\n".to_owned())
        });
        let running = held(&file, &proxy, &mut client);
        if has_clients {
            repeat(&mut client, 1_050, "r('SET', 'k' .. i, 'new')");
            send(&mut client, "SELECT 2; SET last new");
        }
        proxy.throttle(0);
        let said = running.expect(has_clients.into(), &["before an interruption"]);
        assert_eq!(said.matches("kept: \"").count(), if has_clients { 1_051 } else { 0 }, "{said}");
        assert_eq!(strings(&mut client, 2), if has_clients { "last=new" } else { "last=old" });
    }
}

#[test]
fn a_library_that_an_application_has_loaded_is_kept_and_named() {
    let library = |result| format!("#!lua name=jobs\nredis.register_function('f', function() return {result} end)");
    let cluster = Cluster::with_data(1, &[]);
    let mut client = cluster.client(0);
    client.submit(&["FUNCTION", "LOAD", &library(1)]);
    let file = file_with(&cluster.dump(0));
    for (result, status, said) in [(1, 0, "restored 1 key"), (2, 1, "kept: the target's library jobs")] {
        send(&mut client, "FLUSHALL");
        client.submit(&["FUNCTION", "LOAD", "REPLACE", &library(result)]);
        run(&mut restore(&file, cluster.address(0), ""), status, &[said]);
        assert_eq!(client.submit(&["FCALL", "f", "0"]), Value::Integer(result));
    }
}
