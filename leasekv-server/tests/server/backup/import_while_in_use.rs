//! Imports into a cluster that is in use.

use std::io::Write;
use std::process::Command;

use tempfile::NamedTempFile;

use super::import::contents::{assert_equal, call, fill, repeat, send};
use super::import::programs::{Running, import, run};
use crate::client::{Client, Value, assert_matches, request};
use crate::cluster::{Cluster, wait_until};
use crate::proxy::Proxy;

pub(super) fn file_with(bytes: &[u8]) -> NamedTempFile {
    let mut file = NamedTempFile::new().expect("a file");
    file.write_all(bytes).expect("a file");
    file
}

/// A backup without a checksum. Its requests are separated by `;`.
pub(super) fn file_of(requests: &str) -> NamedTempFile {
    file_with(&requests.split(';').flat_map(|it| request(&it.split(' ').collect::<Vec<_>>())).collect::<Vec<_>>())
}

pub(super) fn restore(file: &NamedTempFile, at: std::net::SocketAddr, options: &str) -> Command {
    let mut command = import(&file.path().display().to_string(), at);
    command.args(options.split_whitespace());
    command
}

/// The keys of a database with the values of strings, such as `a=1 list`.
pub(super) fn strings(client: &mut Client, database: usize) -> String {
    send(client, &format!("SELECT {database}"));
    let keys = client.submit(&["KEYS", "*"]).into_list();
    let mut all: Vec<String> = keys.iter().map(Value::text).collect();
    all.sort();
    for key in &mut all {
        if let value @ Value::Bulk(_) = client.submit(&["GET", key]) {
            *key += &format!("={}", value.text());
        }
    }
    all.join(" ")
}

#[test]
fn keys_of_all_kinds_are_put_back_beside_newer_ones() {
    let (source, target) = (Cluster::start(1, &[]), Cluster::start(1, &["--max-request", "400000"]));
    fill(&mut source.client(0));
    let file = file_with(&source.dump(0));
    let newer = "DEL list jobs; SET list newer; RPUSH jobs newer; SET other 1; SELECT 15; DEL hash; SET hash newer";
    for cluster in [&source, &target] {
        send(&mut cluster.client(0), newer);
    }
    let at = target.address(0);
    run(&mut restore(&file, at, ""), 1, &["it has 4 keys already", "--existing keep"]);
    let said = ["kept: \"jobs\" in database 0", "kept: \"hash\" in database 15", "; kept 3 keys that"];
    run(&mut restore(&file, at, "--existing keep"), 0, &said);
    assert_equal(source.client(0), target.client(0));
    run(&mut restore(&file, at, "--existing keep"), 0, &["restored 0 keys; kept"]);
    assert_equal(source.client(0), target.client(0));
}

#[test]
fn only_what_is_asked_for_changes() {
    let file = file_of(
        "SET user:1 old;SET user:2 old;PEXPIREAT user:2 1000;SET user:3 old;SET job old;SET leasekv:import x;\
         SELECT 2;SET user:4 old;SCRIPT LOAD return(1);CONFIG SET notify-keyspace-events KEA",
    );
    let target = Cluster::start(1, &[]);
    let (mut client, at) = (target.client(0), target.address(0));
    send(&mut client, "SET user:1 new EX 1000; SET user:2 new; SET job new");
    for (options, status, said) in [
        ("--database 0", 1, "it has 3 keys already in database 0"),
        ("--database 2 --into 0", 1, "Nothing was imported"),
        ("--match user:*", 1, "--database N --into M"),
        ("--into 5", 2, "not provided:\n  --database"),
        ("--database 0 --into 16", 2, "expected a number from 0 to 15"),
        ("--existing yes", 2, "possible values: keep, replace"),
        ("--database 7", 1, "the options select none of them"),
        ("--database 2", 0, "left out: 5 keys of database 0"),
        ("--database 0 --into 5", 0, "restored 3 keys; 1 key had expired\n"),
        ("--database 0 --into 6 --match user:[^1]", 0, "left out: the backup's scripts and settings"),
    ] {
        run(&mut restore(&file, at, options), status, &[said]);
    }
    let found = [0, 2, 5, 6].map(|database| strings(&mut client, database));
    assert_eq!(found, ["job=new user:1=new user:2=new", "user:4=old", "job=old user:1=old user:3=old", "user:3=old"]);

    run(&mut restore(&file, at, "--match user:* --existing replace"), 0, &["restored 3 keys; 1 key had expired"]);
    assert_eq!(strings(&mut client, 0), "job=new user:1=old user:2=new user:3=old");
    assert_eq!(client.submit(&["TTL", "user:1"]), Value::Integer(-1));
    let setting = client.submit(&["CONFIG", "GET", "notify-keyspace-events"]);
    assert_eq!(setting, Value::List(vec![Value::bulk("notify-keyspace-events"), Value::bulk("")]));
    assert!(!String::from_utf8_lossy(&target.dump(0)).contains("return(1)"));

    let scattered = file_of("DEL a;SET b 1;RPUSH a 1");
    run(&mut restore(&scattered, at, "--existing replace"), 1, &["do not follow each other", "Nothing was imported"]);
}

#[test]
fn a_key_that_does_not_fit_is_named_by_each_run_and_replaces_nothing() {
    let file = file_of(&format!("SET a old;DEL wide;RPUSH wide x {};SET z old", "w".repeat(5_000)));
    let target = Cluster::start(1, &["--max-request", "4096"]);
    send(&mut target.client(0), "SET wide new");
    for _ in 0..2 {
        run(&mut restore(&file, target.address(0), "--existing replace"), 1, &["not carried over: \"wide\""]);
        assert_eq!(strings(&mut target.client(0), 0), "a=old leasekv:import wide=new z=old");
    }
}

#[test]
fn after_a_key_has_failed_the_same_command_restores_only_that_key() {
    let file = file_of(&format!("SET a old;DEL wide;RPUSH wide x {};SET z old", "w".repeat(5_000)));
    for options in ["--existing replace", "--existing keep", ""] {
        let mut target = Cluster::start(1, &["--max-request", "4096"]);
        run(&mut restore(&file, target.address(0), options), 1, &["Run the same command again"]);
        send(&mut target.client(0), "SET a new; DEL z");
        run(&mut restore(&file, target.address(0), options), 1, &["not carried over: \"wide\""]);
        target.kill(0);
        target.set_options(&["--max-request", "8192"]);
        target.spawn(0, &[]);
        target.leader();
        run(&mut restore(&file, target.address(0), options), 0, &["restored 1 key"]);
        let mut client = target.client(0);
        assert_eq!(client.submit(&["LLEN", "wide"]), Value::Integer(2));
        send(&mut client, "DEL wide");
        assert_eq!(strings(&mut client, 0), "a=new", "{options}");
    }
}

#[test]
fn a_value_of_which_the_target_refuses_a_part_replaces_nothing() {
    let file =
        file_of("DEL list;RPUSH list a;SADD list b;RPUSH list c;DEL new;HSET new f v;HSET new odd f v;SET z old");
    let target = Cluster::start(1, &[]);
    send(&mut target.client(0), "SET list good");
    run(&mut restore(&file, target.address(0), "--existing replace"), 1, &["2 keys could not be carried over"]);
    assert_eq!(strings(&mut target.client(0), 0), "leasekv:import list=good z=old");
}

/// The marker is in database 0, so only the value itself shows the flush.
#[test]
fn a_value_whose_first_parts_are_flushed_is_not_taken_for_complete() {
    let file = file_of(&format!("SELECT 9;DEL list{}", format!(";RPUSH list {}", "x".repeat(100_000)).repeat(40)));
    let target = Cluster::start(1, &[]);
    let (proxy, mut client) = (Proxy::start(target.address(0)), target.client(0));
    for (options, length) in [("", 0), ("--existing replace", 1)] {
        send(&mut client, "FLUSHALL; SELECT 9");
        proxy.throttle(1 << 20);
        let running = Running::start(&mut restore(&file, proxy.address, options));
        wait_until("the first parts are there", || (client.submit(&["DBSIZE"]) == Value::Integer(1)).then_some(()));
        send(&mut client, if length == 0 { "FLUSHDB" } else { "FLUSHDB; RPUSH list good" });
        proxy.throttle(0);
        running.expect(1, &["not carried over: \"list\" in database 9: a client has deleted it"]);
        assert_eq!(client.submit(&["LLEN", "list"]), Value::Integer(length));
        run(&mut restore(&file, target.address(0), options), 0, &["restored 1 key\n"]);
        assert_eq!(client.submit(&["LLEN", "list"]), Value::Integer(40));
    }
}

#[test]
fn patterns_add_up_and_an_import_that_selects_nothing_fails() {
    let (source, target) = (Cluster::start(1, &[]), Cluster::start(1, &[]));
    send(&mut source.client(0), "SELECT 2; MSET a 1 b 2 c 3");
    let file = file_with(&source.dump(0));
    for origin in [format!("redis://{}/2", source.address(0)), file.path().display().to_string()] {
        let copy = |options: &str, status, said: &[&str]| {
            run(import(&origin, target.address(0)).args(options.split(' ')), status, said);
        };
        copy("--database 0", 1, &["left out", "database 2", "the options select none of them"]);
        copy("--match x*", 1, &["left out", "the options select none of them"]);
        for (more, status, said) in [("", 0, "left out"), (" --match c[7]", 1, "--match \"c[7]\" selects no key")] {
            copy(&format!("--match a* --match b*{more}"), status, &[said, " 2 keys"]);
            let mut client = target.client(0);
            assert_eq!([0, 2].map(|database| strings(&mut client, database)), ["", "a=1 b=2"]);
            send(&mut client, "FLUSHALL");
        }
    }
}

#[test]
fn a_restore_fails_if_a_name_as_a_pattern_selects_only_other_keys() {
    let target = Cluster::start(1, &[]);
    let mut client = target.client(0);
    // As a pattern, each name matches its neighbour instead of itself.
    for (name, neighbour, escaped) in [("c[7]", "c7", r"c\[7]"), (r"c\d", "cd", r"c\\d")] {
        let file = file_of(&format!("SET {name} old;SET {neighbour} old"));
        let replace = |pattern| restore(&file, target.address(0), &format!("--existing replace --match {pattern}"));
        client.submit(&["MSET", name, "new", neighbour, "new"]);
        run(&mut replace(escaped), 0, &[]);
        assert_eq!([name, neighbour].map(|key| client.submit(&["GET", key]).text()), ["old", "new"]);
        run(&mut replace(name), 1, &["not the key of that name", "with a backslash"]);
    }
}

const LISTS: usize = 6;
const ELEMENTS: i64 = 15;

/// A backup of the lists `0` to `5`, each of which takes more than one batch.
fn long_lists() -> NamedTempFile {
    let element = "x".repeat(100_000);
    let list = |key| format!("DEL {key}{}", format!(";RPUSH {key} {element}").repeat(ELEMENTS as usize));
    file_of(&(0..LISTS).map(list).collect::<Vec<_>>().join(";"))
}

/// Starts an import of [`long_lists`] into database 9, and holds it up after its first list.
fn held_import(file: &NamedTempFile, cluster: &Cluster, options: &str) -> (Running, Proxy, Client) {
    let (proxy, mut client) = (Proxy::start(cluster.address(cluster.leader())), cluster.leader_client());
    send(&mut client, "SELECT 9");
    proxy.throttle(2 << 20);
    let running = Running::start(&mut restore(file, proxy.address, &format!("--database 0 --into 9 {options}")));
    let length = wait_until("a list is there", || Some(client.submit(&["LLEN", "0"])).filter(|it| it.text() != "0"));
    proxy.throttle(100_000);
    assert_eq!(length, Value::Integer(ELEMENTS));
    (running, proxy, client)
}

fn lengths(client: &mut Client) -> Vec<i64> {
    send(client, "SELECT 9");
    assert_eq!(client.submit(&["KEYS", "leasekv*"]), Value::List(Vec::new()));
    (0..LISTS).map(|key| client.submit(&["LLEN", &key.to_string()]).text().parse().expect("a number")).collect()
}

#[test]
fn writes_during_a_restore_are_kept_through_a_failover() {
    let (file, mut cluster) = (long_lists(), Cluster::start(3, &[]));
    let (running, proxy, mut client) = held_import(&file, &cluster, "");
    send(&mut client, "RPUSH 5 newer; LPOP 0; SELECT 0; FLUSHDB");
    cluster.kill(cluster.leader());
    proxy.reset();
    running.expect(1, &["waiting for the target", "kept: \"5\" in database 9"]);
    assert_eq!(lengths(&mut cluster.leader_client()), [ELEMENTS - 1, ELEMENTS, ELEMENTS, ELEMENTS, ELEMENTS, 1]);
}

#[test]
fn a_restore_that_is_continued_leaves_its_finished_keys_alone() {
    let (file, cluster) = (long_lists(), Cluster::start(1, &[]));
    let (running, _proxy, mut client) = held_import(&file, &cluster, "--existing replace");
    drop(running);
    send(&mut client, "LPOP 0; RPUSH 5 replaced; SET other 1");
    let again = |options| restore(&file, cluster.address(0), &format!("--database 0 --into 9 {options}"));
    run(&mut again("--existing keep"), 1, &["unfinished import", "--existing replace", "import in database 9"]);
    run(&mut again("--existing replace"), 0, &["continuing", "before an interruption"]);
    assert_eq!(lengths(&mut client), [ELEMENTS - 1, ELEMENTS, ELEMENTS, ELEMENTS, ELEMENTS, ELEMENTS]);
}

#[test]
fn a_flush_ends_a_restore_which_then_begins_again() {
    let (file, cluster) = (long_lists(), Cluster::start(1, &[]));
    let (running, proxy, mut client) = held_import(&file, &cluster, "");
    send(&mut client, "FLUSHALL");
    proxy.throttle(0);
    running.expect(1, &["as after a flush", "Run the same command again"]);
    run(&mut restore(&file, cluster.address(0), "--database 0 --into 9"), 0, &["restored 6 keys\n"]);
    assert_eq!(lengths(&mut client), [ELEMENTS; LISTS]);
}

#[test]
fn a_running_server_gives_some_keys_to_another_database() {
    let (source, target) = (Cluster::start(1, &[]), Cluster::start(1, &["--max-request", "4096"]));
    let (mut from, mut to) = (source.client(0), target.client(0));
    send(&mut from, "SET user:0 a; SELECT 2; SET user:1 b; SET user:2 c EX 1000; RPUSH user:3 d; SET job e");
    repeat(&mut from, 100, "r('SET', i, i)");
    call(&mut from, &[b"RPUSH", b"user:wide", &[b'w'; 5_000]]);
    send(&mut to, "SET own 1; SELECT 2; SET own 2");
    let copy = |at, options: &str| {
        let mut command = import(&format!("redis://{}", source.address(0)), at);
        command.args(options.split(' '));
        command
    };
    let (at, options) = (target.address(0), "--database 2 --into 5 --match user:*");
    run(&mut copy(at, "--existing keep"), 2, &["works only with a backup"]);
    run(&mut copy(at, "--database 2 --into 0"), 1, &["it has 1 key already in database 0"]);
    run(&mut copy(at, options), 1, &["not carried over: \"user:wide\"", "in its database 5"]);
    send(&mut from, "DEL user:wide user:2");
    run(
        &mut copy(at, options),
        0,
        &["continuing", "imported 2 keys; left out: database 0; left out: the keys outside"],
    );
    assert_eq!([0, 2, 5].map(|database| strings(&mut to, database)), ["own=1", "own=2", "user:1=b user:3"]);

    run(&mut copy(source.address(0), "--database 0 --into 1"), 0, &["imported 1 key"]);
    assert_eq!(strings(&mut from, 1), "user:0=a");
}

#[test]
fn missing_libraries_are_loaded_and_none_is_replaced() {
    let load = |client: &mut Client, name: &str, function: &str, result: &str| {
        let text =
            format!("#!lua name={name}\nredis.register_function('{function}', function() return '{result}' end)");
        assert_eq!(client.submit(&["FUNCTION", "LOAD", &text]), Value::bulk(name));
    };
    let cluster = Cluster::with_data(1, &[]);
    let (mut client, at) = (cluster.client(0), cluster.address(0));
    let names = ["changed", "lost", "moved", "same"];
    names.iter().for_each(|name| load(&mut client, name, name, "old"));
    send(&mut client, "CONFIG SET notify-keyspace-events KEA");
    let file = file_with(&cluster.dump(0));
    for mode in ["--existing keep", "--existing replace"] {
        send(&mut client, "FUNCTION FLUSH; CONFIG SET notify-keyspace-events xE");
        load(&mut client, "changed", "changed", "new");
        load(&mut client, "other", "moved", "new");
        load(&mut client, "same", "same", "old");
        for part in ["--database 0", "--match *"] {
            run(&mut restore(&file, at, &format!("{mode} {part}")), 0, &["and any libraries"]);
            assert_matches!(client.submit(&["FCALL", "lost", "0"]), Value::Error(_));
        }
        let said =
            ["restored the library \"#!lua name=lost", "changed, which differs", "Function moved already exists"];
        send(&mut client, "DEL first");
        let output = run(&mut restore(&file, at, mode), 1, &said);
        assert!(output.contains("not carried over: the library") && !output.contains("name=same"), "{output}");
        assert_eq!(names.map(|name| client.submit(&["FCALL", name, "0"]).text()), ["new", "old", "new", "old"]);

        // Once the cause is removed, another run adds the library, and writes no key again.
        assert_eq!(client.submit(&["SET", "first", "newer", "GET"]), Value::bulk("kept"));
        send(&mut client, "FUNCTION DELETE other");
        let said = ["restored the library \"#!lua name=moved", "changed, which differs", "setting xE"];
        run(&mut restore(&file, at, mode), mode.ends_with("replace").into(), &said);
        assert_eq!(strings(&mut client, 0), "first=newer");
        let setting = client.submit(&["CONFIG", "GET", "notify-keyspace-events"]);
        assert_eq!(setting, Value::List(["notify-keyspace-events", "xE"].map(Value::bulk).into()));
    }
}
