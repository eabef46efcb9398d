//! Tests of the switch to the latest log version, and of `--hold-version`. `upgrading` has those with the last release.

use std::collections::BTreeMap;
use std::fs;

use leasekv_server::redis::{REDIS_VERSION, table};

use crate::addresses::free_addresses;
use crate::client::{Client, Value};
use crate::cluster::{Cluster, STANDALONE};

/// The name of each command that needs version 6, and a request with enough words.
fn newer_requests() -> impl Iterator<Item = (&'static str, Vec<&'static str>)> {
    table::all().iter().filter(|spec| spec.version == 6 && spec.name != "function|flush").map(|spec| {
        let mut words: Vec<&str> = spec.name.split('|').collect();
        words.resize(words.len().max(spec.arity.unsigned_abs().into()), "x");
        (spec.name, words)
    })
}

fn reported_versions(client: &mut Client) -> [String; 2] {
    let hello = client.submit(&["HELLO"]).into_list();
    let info = client.submit(&["INFO", "server"]).text();
    let line = info.lines().find_map(|line| line.strip_prefix("redis_version:"));
    [hello[3].text(), line.expect("a version").to_owned()]
}

/// Lets a blocked poll time out.
fn consumers_after_an_empty_poll(client: &mut Client) -> usize {
    client.submit(&["XGROUP", "CREATE", "polled", "g", "0", "MKSTREAM"]);
    assert_eq!(client.submit(&["XREADGROUP", "GROUP", "g", "c", "BLOCK", "1", "STREAMS", "polled", ">"]), Value::Null);
    client.submit(&["XINFO", "CONSUMERS", "polled", "g"]).into_list().len()
}

impl Cluster {
    /// Checks that a member has all newer commands.
    pub(crate) fn assert_has_switched(&self, position: usize) {
        let mut client = self.standalone_client(position);
        for (name, words) in newer_requests() {
            let reply = client.submit(&words);
            assert!(!matches!(&reply, Value::Error(text) if text.contains("upgrade")), "{name}: {reply:?}");
        }
        client.submit(&["ZADD", "ranked", "1.5", "a"]);
        let rank = client.submit(&["ZRANK", "ranked", "a", "WITHSCORE"]);
        assert_eq!(rank, Value::List(vec![Value::Integer(0), Value::bulk("1.5")]));
        assert_eq!(client.submit(&["EVAL", "return redis.REDIS_VERSION", "0"]), Value::bulk("7.4.0"));
        assert_eq!(consumers_after_an_empty_poll(&mut client), 1);
        assert_eq!(reported_versions(&mut client), ["7.4.0"; 2]);
        assert!(self.disk_format(position) >= 9);
    }
}

#[test]
fn a_new_cluster_that_is_held_has_all_commands_and_grows() {
    let mut cluster = Cluster::with_data(2, &[STANDALONE, "--hold-version"]);
    cluster.grow(&[]);
    (0..3).for_each(|position| cluster.assert_has_switched(position));
    (0..3).for_each(|position| cluster.kill(position));
    // Without a majority, a member cannot apply its log.
    cluster.restart(1);
    assert_eq!(reported_versions(&mut cluster.client(1)), ["7.4.0"; 2]);
    [0, 2].into_iter().for_each(|position| cluster.restart(position));
    cluster.assert_works();
}

#[test]
fn a_held_member_starts_again_before_its_cluster_is_founded() {
    let (mut cluster, peers) = (Cluster::launch(0, &["--hold-version"], None), free_addresses(3));
    cluster.set_peers(&peers);
    peers.iter().for_each(|address| _ = cluster.add(*address));
    cluster.restart(0);
    cluster.await_log(0, "not ready");
    cluster.kill(0);
    (0..3).for_each(|position| cluster.restart(position));
    assert_eq!(cluster.submit_with_retries(&["HSET", "h", "a", "1"]), Value::Integer(1));
}

#[test]
fn a_directory_of_an_old_version_is_not_held_and_stays_as_it_is() {
    for (archive, name) in [("0.1.0-early", "single"), ("0.2.0", "9"), ("0.5.0", "9")] {
        let mut cluster =
            Cluster::unpacked(&format!("{archive}/directories.tar.xz"), &[name], &[STANDALONE, "--hold-version"]);
        let files = |cluster: &Cluster| {
            let paths = fs::read_dir(cluster.data_dir(0)).expect("a directory").map(|it| it.expect("a file").path());
            BTreeMap::from_iter(paths.map(|path| (path.clone(), fs::read(path).ok())))
        };
        let before = files(&cluster);
        cluster.spawn(0, &[]);
        assert_eq!(cluster.await_exit(0).code(), Some(2));
        cluster.await_log(0, "run all members on 0.11.0 without --hold-version");
        assert!(files(&cluster) == before, "{archive}");

        for options in [&[][..], &["--hold-version"]] {
            cluster.set_options(options);
            cluster.restart(0);
            cluster.assert_has_switched(0);
            cluster.kill(0);
        }
    }
}

#[test]
fn a_majority_switches_an_old_cluster_before_its_first_request_and_the_last_member_follows() {
    let mut cluster = Cluster::unpacked("0.1.0-early/directories.tar.xz", &["1", "2", "3"], &[STANDALONE]);
    (0..2).for_each(|position| cluster.restart(position));
    // Version 1 has no hashes.
    assert_eq!(cluster.standalone_client(0).submit(&["HSET", "new hash", "a", "1"]), Value::Integer(1));
    cluster.restart(2);
    (0..2).for_each(|position| cluster.assert_has_switched(position));
    cluster.await_latest_format(2);
    cluster.run_member("verify");
}

#[test]
fn a_new_server_has_the_newer_commands_at_once() {
    let cluster = Cluster::launch(1, &[STANDALONE], None);
    assert_eq!(reported_versions(&mut cluster.client(0)), [REDIS_VERSION; 2]);
    cluster.assert_has_switched(0);
}
