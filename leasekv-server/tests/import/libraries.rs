//! Imports of libraries of functions.

use super::contents::send;
use super::follower::Follower;
use super::programs::{Redis, import, run};
use crate::client::{Client, Value};
use crate::cluster::Cluster;

/// Loads a library whose `function` returns `result`.
pub(super) fn load(client: &mut Client, name: &str, function: &str, result: &str) {
    let text = format!("#!lua name={name}\nredis.register_function('{function}', function() return '{result}' end)");
    assert_eq!(client.submit(&["FUNCTION", "LOAD", "REPLACE", &text]), Value::bulk(name));
}

fn results(cluster: &Cluster, functions: &str) -> Vec<String> {
    functions.split(' ').map(|name| cluster.submit_with_retries(&["FCALL", name, "0"]).text()).collect()
}

const MISSING: &str = "ERR Function not found";

pub(super) fn libraries_come_along_with_all_keys() {
    let (source, target) = (Redis::start(&[]), Cluster::start(1, &[]));
    let (mut client, mut owner) = (source.client(), target.leader_client());
    load(&mut client, "first", "f", "1");
    load(&mut client, "second", "g", "2");
    let command = || import(&source.url(), target.address(0));
    run(command().args(["--database", "0"]), 0, &["left out: the source's libraries"]);
    client.submit(&["ACL", "SETUSER", "default", "-function|list"]);
    run(&mut command(), 1, &["the source has libraries", "NOPERM", "--match '*'"]);
    assert_eq!(results(&target, "f"), [MISSING]);
    client.submit(&["ACL", "SETUSER", "default", "+@all"]);

    load(&mut owner, "own", "g", "own");
    run(&mut command(), 1, &["name=second", "Function g already exists", "not finished"]);
    load(&mut owner, "own", "h", "own");
    run(&mut command(), 0, &["copied the library second", "both sides are equal"]);
    assert_eq!(results(&target, "f g h"), ["1", "2", "own"]);
}

pub(super) fn changes_of_libraries_are_followed() {
    let (source, target) = (Redis::start(&[]), Cluster::start(1, &[]));
    let mut client = source.client();
    for (name, function) in [("a", "f"), ("b", "g"), ("c", "h"), ("d", "i")] {
        load(&mut client, name, function, "old");
    }
    let follower = Follower::ready(&mut import(&source.url(), target.address(0)));
    assert_eq!(results(&target, "f g h i"), ["old"; 4]);
    client.submit(&["FUNCTION", "DELETE", "c"]);
    // The function `g` moves to a library that is loaded earlier.
    load(&mut client, "b", "j", "new");
    load(&mut client, "a", "g", "moved");
    follower.finish();
    assert_eq!(results(&target, "f g h i j"), [MISSING, "moved", MISSING, "old", "new"]);
}

pub(super) fn a_continued_import_removes_only_its_own_outdated_libraries() {
    let (source, target) = (Redis::start(&[]), Cluster::start(1, &[]));
    let mut client = source.client();
    load(&mut target.leader_client(), "own", "i", "own");
    for (name, function) in [("a", "f"), ("b", "g"), ("c", "h")] {
        load(&mut client, name, function, "old");
    }
    drop(Follower::ready(&mut import(&source.url(), target.address(0))));
    client.submit(&["FUNCTION", "DELETE", "a"]);
    client.submit(&["FUNCTION", "DELETE", "b"]);
    load(&mut client, "renamed", "g", "moved");
    let [a, b] = ["a", "b"].map(|name| format!("removed from the target: the library {name}: the source lacks it"));
    run(&mut import(&source.url(), target.address(0)), 0, &["continuing the import", &a, &b, "both sides are equal"]);
    assert_eq!(results(&target, "f g h i"), [MISSING, "moved", "old", "own"]);
}

pub(super) fn libraries_that_the_source_may_have_lost_are_kept() {
    for first_request in ["SET key old", "PING"] {
        let (source, target) = (Redis::start(&[]), Cluster::start(1, &[]));
        let (address, url) = (source.address, source.url());
        let command = || import(&url, target.address(0));
        send(&mut source.client(), first_request);
        load(&mut source.client(), "lost", "f", "old");
        load(&mut source.client(), "changed", "g", "old");
        drop(Follower::ready(&mut command()));
        drop(source);
        let source = Redis::start_at(address, "redis-server", &[]);
        send(&mut source.client(), "SET key new");
        load(&mut source.client(), "changed", "g", "new");
        let kept = ["the library lost: only the target has it", "the target keeps libraries", "FUNCTION DELETE"];
        run(&mut command(), 1, &kept);
        assert_eq!(target.client(0).submit(&["GET", "key"]).text(), "new");
        assert!(!Follower::start(&mut command()).expect(1, &kept).contains("ready:"));
        load(&mut source.client(), "renamed", "f", "moved");
        run(&mut command(), 1, &kept);
        assert_eq!(results(&target, "f g"), ["old", "new"]);

        send(&mut target.client(0), "FUNCTION DELETE lost");
        run(&mut command(), 0, &["both sides are equal"]);
        assert_eq!(results(&target, "f g"), ["moved", "new"]);
    }
}
