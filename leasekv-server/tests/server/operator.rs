//! Functions that change a cluster's membership as an operator would. A server's ID is its index plus one.

use std::net::SocketAddr;
use std::process::Command;

use crate::addresses::free_addresses;
use crate::client::Value;
use crate::cluster::{Cluster, wait_until};

/// Runs a command, checks its exit status, and returns all that it has printed.
#[track_caller]
pub(crate) fn printed(command: &mut Command, status: i32) -> String {
    let output = command.output().expect("the server's program");
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert_eq!(output.status.code(), Some(status), "{command:?}: {text}");
    text
}

/// Returns the command `leasekv-server member`, with the arguments in `line`.
pub(crate) fn member(line: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_leasekv-server"));
    command
        .arg("member")
        .args(line.split(' '))
        .env_remove("LEASEKV_PASSWORD");
    if !line.contains("--timeout") {
        command.args(["--timeout", "60"]);
    }
    command
}

impl Cluster {
    /// Starts a cluster, sets the key `first`, and waits until every server has it.
    /// [`assert_works`](Self::assert_works) later checks that the key has survived.
    pub(crate) fn with_data(count: usize, words: &[&str]) -> Cluster {
        let cluster = Cluster::start(count, words);
        if !words.contains(&"--hold-version") {
            (0..count).for_each(|place| cluster.await_log(place, "contents have version 4"));
        }
        cluster.insist(&["SET", "first", "kept"]);
        (0..count).for_each(|place| cluster.await_value(place, "first", "kept"));
        cluster
    }

    /// The addresses of the running servers, for `--at` and `--join`.
    pub(crate) fn at(&self) -> String {
        let addresses = self.running().map(|place| self.address(place).to_string());
        addresses.collect::<Vec<_>>().join(",")
    }

    /// Starts a new server with `--join`, and returns its index.
    pub(crate) fn join(&mut self) -> usize {
        self.join_at(free_addresses(1)[0])
    }

    pub(crate) fn join_at(&mut self, address: SocketAddr) -> usize {
        let place = self.add(address);
        self.restart_with(place, &["--join", &self.at()]);
        place
    }

    /// Runs a command of `leasekv-server member` that must succeed.
    #[track_caller]
    pub(crate) fn member(&self, line: &str) -> String {
        printed(member(line).args(["--at", &self.at()]), 0)
    }

    /// Runs a command of `leasekv-server member` that must fail.
    #[track_caller]
    pub(crate) fn assert_fails(&self, line: &str, status: i32, reason: &str) {
        let text = printed(member(line).args(["--at", &self.at()]), status);
        assert!(text.contains(reason), "{line}: {text}");
    }

    /// Starts a new server, and asserts that it fails to join the cluster and logs `reason`.
    #[track_caller]
    pub(crate) fn assert_cannot_join(&mut self, words: &[&str], reason: &str) {
        let place = self.add(free_addresses(1)[0]);
        self.spawn(place, &[&["--join", &self.at()], words].concat());
        assert_eq!(self.ended(place).code(), Some(2));
        assert!(self.log(place).contains(reason), "{reason}");
    }

    /// Checks that a server reports its removal and ends.
    pub(crate) fn assert_leaves(&mut self, place: usize) {
        assert!(self.ended(place).success());
        assert!(self.log(place).contains("was removed from its cluster"));
    }

    /// Asserts that the cluster is healthy: its members are exactly the running servers, and all of them are voters.
    /// Each must still have the test's initial data, and must apply a new write.
    pub(crate) fn assert_works(&self) {
        wait_until("the running servers are the voters", || {
            let list = self.member("list");
            let is_listed = |place| list.contains(&format!("  {} ", self.address(place)));
            let is_complete =
                self.running().all(is_listed) && list.lines().count() == 1 + self.running().count();
            (is_complete && !list.contains("learner")).then_some(())
        });
        let count = self.insist(&["INCR", "checks"]).text();
        for place in self.running() {
            self.await_value(place, "checks", &count);
            self.await_value(place, "first", "kept");
        }
    }

    /// Waits until the server with index `place` has applied `key` = `value`. The server may be a follower.
    pub(crate) fn await_value(&self, place: usize, key: &str, value: &str) {
        let mut client = self.client(place);
        client.ask(&["READONLY"]);
        wait_until("it has caught up", || {
            (client.ask(&["GET", key]) == Value::bulk(value)).then_some(())
        });
    }

    pub(crate) fn await_log(&self, place: usize, text: &str) {
        wait_until(&format!("server {} logs {text:?}", place + 1), || {
            self.log(place).contains(text).then_some(())
        });
    }
}
