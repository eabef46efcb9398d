//! Tests of a cluster before and after its switch from log version 5 to the latest. `upgrading` has those with a real earlier
//! release.

use std::fs;

use leasekv_server::redis::keyspace::clock::OUTCOME_VERSION;
use leasekv_server::redis::{REDIS_VERSION, table};

use crate::backup::dump_at::{PROGRAM, run_with_input};
use crate::client::{Client, Value, request};
use crate::cluster::{Cluster, STANDALONE};

/// The arguments of the requests that must stay out of the log.
const MARK: &str = "never logged";

/// The name of each command that needs version 6, and a request with enough words.
fn newer_requests() -> impl Iterator<Item = (&'static str, Vec<&'static str>)> {
    table::all().iter().filter(|spec| spec.version > OUTCOME_VERSION && spec.name != "function|flush").map(|spec| {
        let mut words: Vec<&str> = spec.name.split('|').collect();
        words.resize(words.len().max(spec.arity.unsigned_abs().into()), MARK);
        (spec.name, words)
    })
}

fn replies(client: &mut Client, requests: &[&[&str]]) -> Vec<String> {
    client.send(&requests.iter().flat_map(|words| request(words)).collect::<Vec<_>>()).expect("it is open");
    requests.iter().map(|_| client.read().expect("a reply").text()).collect()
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
    /// Checks that a member of this build refuses all newer commands at both ports, and goes on serving.
    pub(crate) fn assert_has_not_switched(&self, position: usize) {
        let mut client = self.standalone_client(position);
        for database in ["0", "3"] {
            assert_eq!(client.submit(&["SELECT", database]), Value::ok());
            for (name, words) in newer_requests() {
                let (once, counter) = ([&["ONCE", MARK], &words[..]].concat(), &["INCR", "order"][..]);
                let script = [&["EVAL", "return redis.call(unpack(ARGV))", "0"], &words[..]].concat();
                let all = [counter, &words, &once, &["MULTI"], counter, &words, &["EXEC"], &script, counter];
                let replies = replies(&mut client, &all);
                let refusal = format!("ERR '{name}' needs an upgrade of all members");
                assert!([1, 2, 5].iter().all(|at| replies[*at].starts_with(&refusal)), "{replies:?}");
                assert!(replies[6].starts_with("EXECABORT") && replies[7].starts_with("ERR"), "{replies:?}");
                assert_eq!(replies[0].parse::<u64>().map(|it| it + 1), replies[8].parse(), "{replies:?}");
            }
        }
        assert_eq!(replies(&mut client, &[&["MULTI"], &["FUNCTION", "FLUSH"]])[1], "QUEUED");
        assert_eq!(client.submit(&["EXEC"]), Value::List(vec![Value::ok()]));
        assert_eq!(client.submit(&["EVAL", "return redis.REDIS_VERSION", "0"]), Value::bulk("7.0.15"));
        assert_eq!(consumers_after_an_empty_poll(&mut client), 0);
        for mut client in [client, self.client(position)] {
            for (name, words) in newer_requests() {
                client.submit(&words).assert_starts_with(&format!("ERR '{name}' needs an upgrade"));
            }
            assert_eq!(client.submit(&["FUNCTION", "FLUSH"]), Value::ok());
            let replies = replies(&mut client, &[&["MULTI"], &["ZRANK", "z", "a", "WITHSCORE"], &["EXEC"]]);
            assert_eq!(replies[1], "ERR wrong number of arguments for 'zrank' command");
            assert_eq!(reported_versions(&mut client), ["7.0.15"; 2]);
        }
        // The server may remove a file meanwhile.
        let files = fs::read_dir(self.data_dir(position)).expect("a directory").flatten();
        for bytes in files.filter_map(|file| fs::read(file.path()).ok()) {
            assert!(memchr::memmem::find(&bytes, MARK.as_bytes()).is_none());
        }
        assert_eq!(self.disk_format(position), 6);
    }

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
        assert_eq!(self.disk_format(position), 9);
    }
}

#[test]
fn a_held_cluster_works_without_the_newer_commands_and_then_switches() {
    let mut cluster = Cluster::held_at_version_5();
    // One member with the option is enough.
    cluster.set_options(&[]);
    cluster.grow(&["--hold-version"]);
    let backup = cluster.dump(0);
    for leader in 1..=2 {
        cluster.run_member(&format!("transfer {leader}"));
        cluster.assert_has_not_switched(0);
        cluster.assert_has_not_switched(1);
    }
    cluster.submit_with_retries(&["FLUSHALL"]);
    run_with_input(PROGRAM, &format!("import - --at {}", cluster.running_addresses()), &backup, 0);
    cluster.run_member("verify");

    assert!(cluster.terminate(0).success());
    cluster.restart(0);
    cluster.await_log(0, "contents have version 8");
    // The other member may not know of the switch yet.
    (0..2).rev().for_each(|position| cluster.assert_has_switched(position));
    cluster.run_member("verify");

    // Without a majority, a member cannot apply its log.
    (0..2).for_each(|position| cluster.kill(position));
    cluster.restart_with(1, &["--hold-version"]);
    assert_eq!(reported_versions(&mut cluster.client(1)), ["7.4.0"; 2]);
    cluster.restart(0);
    cluster.assert_works();
    cluster.assert_has_switched(1);
}

#[test]
fn a_new_server_has_the_newer_commands_at_once() {
    let cluster = Cluster::launch(1, &[STANDALONE], None);
    assert_eq!(reported_versions(&mut cluster.client(0)), [REDIS_VERSION; 2]);
    cluster.assert_has_switched(0);
}
