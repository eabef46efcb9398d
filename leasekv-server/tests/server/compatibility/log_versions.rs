//! Tests of the switch to the latest log version, and of `--hold-version`. `upgrading` has those with the last release.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

use leasekv_server::redis::{REDIS_VERSION, table};

use crate::addresses::free_addresses;
use crate::backup::dump_at::{PROGRAM, dump, run_with_input};
use crate::client::{Client, Value};
use crate::cluster::{Cluster, STANDALONE, wait_until};

/// The name of each command that needs version 6, and a request with enough words.
fn newer_requests() -> impl Iterator<Item = (&'static str, Vec<&'static str>)> {
    table::all().iter().filter(|spec| spec.version == 6 && spec.name != "function|flush").map(|spec| {
        let mut words: Vec<&str> = spec.name.split('|').collect();
        words.resize(words.len().max(spec.arity.unsigned_abs().into()), "x");
        (spec.name, words)
    })
}

/// A request for each command and option that needs version 9. `x` is a stream with the group `g`.
pub(super) const REDIS_8_REQUESTS: [&str; 17] = [
    "SET k v IFNE w",
    "SET k v GET ifdeq 0000000000000000",
    "SET k v IFDNE 0000000000000000 EX 1000",
    "DIGEST k",
    "DELEX k IFEQ w",
    "INCREX n",
    "MSETEX 1 k v EX 1000",
    "XADD x KEEPREF * f v",
    "XADD x MAXLEN ~ 100 DELREF * f v",
    "XADD x ACKED MINID 1 * f v",
    "XTRIM x MAXLEN 100 KEEPREF",
    "XTRIM x DELREF MAXLEN 100",
    "XTRIM x MAXLEN 100 ACKED",
    "XREADGROUP GROUP g c CLAIM 0 STREAMS x >",
    "XACKDEL x g IDS 1 1-1",
    "XDELEX x IDS 1 1-1",
    "XNACK x g FAIL IDS 1 1-1",
];

/// Sends a request alone, in a script, in a transaction and, if it writes, in `ONCE`. Returns the first error of each.
fn errors_in_each_form(client: &mut Client, line: &str) -> Vec<Option<String>> {
    let words = Vec::from_iter(line.split(' '));
    let [script, once] =
        [&["EVAL", "return redis.call(unpack(ARGV))", "0"][..], &["ONCE", line]].map(|it| [it, &words].concat());
    let mut forms = vec![vec![&words[..]], vec![&script], vec![&["MULTI"], &words, &["EXEC"]]];
    forms.extend((words[0] != "DIGEST").then(|| vec![&once[..]]));
    let first_error = |requests: Vec<&[&str]>| {
        let replies = Vec::from_iter(requests.into_iter().map(|request| client.submit(request)));
        let mut parts = replies.into_iter().flat_map(|it| if let Value::List(parts) = it { parts } else { vec![it] });
        parts.find_map(|it| if let Value::Error(text) = it { Some(text) } else { None })
    };
    forms.into_iter().map(first_error).collect()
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
fn a_new_cluster_that_is_held_has_the_commands_of_0_11_0_and_grows() {
    let mut cluster = Cluster::with_data(2, &[STANDALONE, "--hold-version"]);
    cluster.grow(&[]);
    (0..3).for_each(|position| cluster.assert_has_switched(position));
    assert_eq!([0, 1, 2].map(|position| cluster.disk_format(position)), [9; 3]);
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
        let before = cluster.files(0);
        cluster.spawn(0, &[]);
        assert_eq!(cluster.await_exit(0).code(), Some(2));
        cluster.await_log(0, "run all members on 0.11.0 without --hold-version");
        assert!(cluster.files(0) == before, "{archive}");

        for options in [&[][..], &["--hold-version"]] {
            cluster.set_options(options);
            cluster.restart(0);
            cluster.assert_has_switched(0);
            assert_eq!(cluster.disk_format(0), 10);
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
fn the_commands_of_redis_8_name_the_cause_until_the_last_member_stops_holding() {
    let mut cluster = Cluster::with_data(3, &[STANDALONE, "--hold-version"]);
    cluster.submit_with_retries(&["XGROUP", "CREATE", "x", "g", "0", "MKSTREAM"]);
    cluster.set_options(&[]);
    for position in 0..2 {
        assert!(cluster.terminate(position).success());
        cluster.restart(position);
        cluster.await_value(position, "first", "kept");
    }

    let names_the_cause =
        |error: &String| error.contains("needs an upgrade of all members, and none may run with --hold-version");
    for position in 0..3 {
        let mut standalone = cluster.standalone_client(position);
        for line in REDIS_8_REQUESTS {
            let errors = errors_in_each_form(&mut standalone, line);
            assert!(errors.iter().all(|it| it.as_ref().is_some_and(names_the_cause)), "{line}: {errors:?}");
            // A follower may leave the answer to the leader.
            let errors = errors_in_each_form(&mut cluster.client(position), line);
            let is_right = |error: &String| names_the_cause(error) || error.starts_with("MOVED");
            assert!(errors.iter().all(|it| it.as_ref().is_some_and(is_right)), "{line}: {errors:?}");
        }
    }
    // The options' names are still ordinary values.
    for line in ["SET k IFNE IFEQ IFDEQ", "XADD x * ACKED DELREF", "XREADGROUP GROUP g CLAIM STREAMS x >"] {
        assert_eq!(errors_in_each_form(&mut cluster.standalone_client(0), line), [const { None }; 4], "{line}");
    }
    assert_eq!([0, 1, 2].map(|position| cluster.disk_format(position)), [9; 3]);

    let mut clients = [0, 1].map(|position| cluster.standalone_client(position));
    assert!(cluster.terminate(2).success());
    cluster.spawn(2, &[]);
    wait_until("the format is upgraded", || (clients[0].submit(&["DELEX", "none"]) == Value::Integer(0)).then_some(()));
    // The refusals have not used up the tokens.
    for line in REDIS_8_REQUESTS {
        for client in [&mut clients[1], &mut cluster.standalone_client(2)] {
            assert_eq!(errors_in_each_form(client, line).into_iter().flatten().next(), None, "{line}");
        }
    }
    assert_eq!([1, 2].map(|position| cluster.disk_format(position)), [10; 2]);

    // The option has no effect any more.
    assert!(cluster.terminate(0).success());
    cluster.restart_with(0, &["--hold-version"]);
    assert_eq!(cluster.standalone_client(0).submit(&["DELEX", "none"]), Value::Integer(0));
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
        assert_eq!(held.disk_format(0), 9);
    }
}
