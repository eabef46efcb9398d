//! Tests of the switch to the latest log version, and of `--hold-version`. `upgrading` has those with the last release.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

use leasekv_server::redis::{REDIS_VERSION, table};

use crate::addresses::free_addresses;
use crate::backup::dump_at::{PROGRAM, dump, run_with_input};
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
    /// The contents of the files in a server's directory.
    pub(super) fn files(&self, position: usize) -> BTreeMap<PathBuf, Option<Vec<u8>>> {
        let paths = fs::read_dir(self.data_dir(position)).expect("a directory").map(|it| it.expect("a file").path());
        paths.map(|path| (path.clone(), fs::read(path).ok())).collect()
    }

    /// Checks that a member has all commands of Redis 7.4.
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
    }
}

#[test]
fn a_new_cluster_that_is_held_has_all_commands_and_grows() {
    let mut cluster = Cluster::with_data(2, &[STANDALONE, "--hold-version"]);
    cluster.grow(&[]);
    (0..3).for_each(|position| cluster.assert_has_switched(position));
    assert_eq!(cluster.submit_with_retries(&["DELEX", "none"]), Value::Integer(0));
    assert_eq!([0, 1, 2].map(|position| cluster.disk_format(position)), [10; 3]);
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
    for (archive, name) in [
        ("0.1.0-early/directories", "single"),
        ("0.2.0/directories", "9"),
        ("0.5.0/directories", "9"),
        ("0.11.0/refused", "8"),
    ] {
        let mut cluster = Cluster::unpacked(&format!("{archive}.tar.xz"), &[name], &[STANDALONE, "--hold-version"]);
        let before = cluster.files(0);
        cluster.spawn(0, &[]);
        assert_eq!(cluster.await_exit(0).code(), Some(2));
        cluster.await_log(0, "restart all members on their present release without --hold-version");
        assert!(cluster.files(0) == before, "{archive}");

        for options in [&[][..], &["--hold-version"]] {
            cluster.set_options(options);
            cluster.restart(0);
            cluster.assert_has_switched(0);
            assert_eq!(cluster.disk_format(0), 11);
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
    (0..3).for_each(|position| cluster.await_latest_format(position));
    cluster.run_member("verify");
}

#[test]
fn a_new_server_has_the_newer_commands_at_once() {
    let cluster = Cluster::launch(1, &[STANDALONE], None);
    assert_eq!(reported_versions(&mut cluster.client(0)), [REDIS_VERSION; 2]);
    cluster.assert_has_switched(0);
}

#[test]
fn once_and_scores_are_as_in_0_13_0_until_the_last_member_stops_holding() {
    let mut cluster = Cluster::with_data(3, &[STANDALONE, "--hold-version"]);
    cluster.set_options(&[]);
    for position in 0..2 {
        assert!(cluster.terminate(position).success());
        cluster.restart(position);
        cluster.await_value(position, "first", "kept");
    }
    let (long, short) = (Value::bulk("19.989999999999998"), Value::bulk("19.99"));
    for position in 0..3 {
        let mut client = cluster.standalone_client(position);
        for line in ["ONCE old ZINCRBY z 19.99 m", "ONCE old ZINCRBY z 1 m", "ZSCORE z m"] {
            assert_eq!(client.submit_line(line), long, "{line}");
        }
    }
    assert_eq!([0, 1, 2].map(|position| cluster.disk_format(position)), [10; 3]);

    assert!(cluster.terminate(2).success());
    cluster.restart(2);
    (0..3).for_each(|position| cluster.await_latest_format(position));
    // The option has no effect any more.
    assert!(cluster.terminate(0).success());
    cluster.restart_with(0, &["--hold-version"]);
    for position in 0..3 {
        let mut client = cluster.standalone_client(position);
        assert_eq!(client.submit_line("ONCE old ZINCRBY z 19.99 m"), long);
        assert_eq!(client.submit_line("ONCE old ZINCRBY z 1 m"), long);
        assert_eq!(client.submit_line("ZSCORE z m"), short);
        assert_eq!(client.submit_line("ONCE new SET state paid"), Value::ok());
        client.submit_line("ONCE new SET state shipped").assert_contains("its first write has run");
        assert_eq!(client.submit_line("GET state"), Value::bulk("paid"));
    }
    assert_eq!([0, 1, 2].map(|position| cluster.disk_format(position)), [11; 3]);
    cluster.run_member("verify");
}

#[test]
fn the_history_reaches_back_across_the_format_upgrade_and_a_held_server_takes_its_backups() {
    let mut server = Cluster::with_data(1, &["--hold-version"]);
    let until_now = |server: &Cluster| {
        let info = server.client(0).submit(&["INFO"]).text();
        let last = info.lines().find_map(|line| line.strip_prefix("last_index:")?.parse::<u64>().ok());
        format!(" --until {}", last.expect("an index") + 1)
    };
    server.submit_with_retries(&["ONCE", "before", "SET", "k", "held"]);
    let before = until_now(&server);
    server.kill(0);
    server.set_options(&[]);
    server.restart(0);
    server.submit_with_retries(&["ONCE", "after", "SET", "k", "upgraded", "IFNE", "other"]);
    let after = until_now(&server);
    server.submit_with_retries(&["MSETEX", "1", "k", "latest"]);
    assert!(server.terminate(0).success());

    for (until, value) in [(before, "held"), (after, "upgraded"), (String::new(), "latest")] {
        let (backup, _) = dump(PROGRAM, &format!("--data {}{until}", server.data_dir(0).display()));
        let held = Cluster::start(1, &["--hold-version"]);
        run_with_input(PROGRAM, &format!("import - --at {}", held.address(0)), &backup, 0);
        assert_eq!(held.submit_with_retries(&["GET", "k"]), Value::bulk(value));
        assert_eq!(held.disk_format(0), 10);
    }
}
