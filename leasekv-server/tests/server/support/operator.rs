//! Functions that change a cluster's membership as an operator would. A server's ID is its index plus one.

use std::net::SocketAddr;
use std::process::Command;

use leasekv_server::redis::keyspace::clock::LATEST_VERSION;

use crate::addresses::free_addresses;
use crate::child;
use crate::client::Value;
use crate::cluster::{Cluster, await_reply, wait_until};

/// Runs a command, checks its exit status, and returns all that it has printed.
#[track_caller]
pub(crate) fn run_with_status(command: &mut Command, status: i32) -> String {
    let output = command.output().expect("the server's program");
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert_eq!(output.status.code(), Some(status), "{command:?}: {text}");
    text
}

/// Returns the command `leasekv-server member`, with the arguments in `line`.
pub(crate) fn member_command(line: &str) -> Command {
    let mut command = child::command(env!("CARGO_BIN_EXE_leasekv-server"));
    command.arg("member").args(line.split(' '));
    if !line.contains("--timeout") {
        command.args(["--timeout", "60"]);
    }
    command
}

impl Cluster {
    /// Starts a cluster, sets the key `first`, and waits until every server has it.
    /// [`assert_works`](Self::assert_works) later checks that the key has survived.
    pub(crate) fn with_data(count: usize, options: &[&str]) -> Cluster {
        let cluster = Cluster::start(count, options);
        if !options.contains(&"--hold-version") {
            (0..count).for_each(|position| cluster.await_latest_format(position));
        }
        cluster.submit_with_retries(&["SET", "first", "kept"]);
        (0..count).for_each(|position| cluster.await_value(position, "first", "kept"));
        cluster
    }

    /// Waits until a server has applied the switch to the latest log version.
    pub(crate) fn await_latest_format(&self, position: usize) {
        self.await_log(position, &format!("contents have version {LATEST_VERSION} "));
    }

    /// The addresses of the running servers, for `--at` and `--join`.
    pub(crate) fn running_addresses(&self) -> String {
        let addresses = self.running().map(|position| self.address(position).to_string());
        addresses.collect::<Vec<_>>().join(",")
    }

    /// Starts a new server with `--join`, and returns its index.
    pub(crate) fn join(&mut self) -> usize {
        self.join_at(free_addresses(1)[0])
    }

    pub(crate) fn join_at(&mut self, address: SocketAddr) -> usize {
        let position = self.add(address);
        self.restart_with(position, &["--join", &self.running_addresses()]);
        position
    }

    /// Restarts the first server, which is the only voter, with all running servers in `--members` and with `options`.
    /// `member add` demands that. Its later starts have no list again.
    pub(crate) fn list_learners(&mut self, options: &[&str]) {
        let members = self.running_addresses();
        assert!(self.terminate(0).success());
        self.restart_with(0, &[&["--members", &members], options].concat());
    }

    /// Starts a new server, and gives it a vote as the manual says. Returns its index. `options` are for the first
    /// server, if that has to be restarted.
    pub(crate) fn grow(&mut self, options: &[&str]) -> usize {
        let new = self.join();
        if self.running().count() == 2 {
            self.list_learners(options);
        }
        assert!(self.run_member(&format!("add {}", self.address(new))).contains("has a vote"));
        new
    }

    /// Runs a command of `leasekv-server member` that must succeed.
    #[track_caller]
    pub(crate) fn run_member(&self, line: &str) -> String {
        run_with_status(member_command(line).args(["--at", &self.running_addresses()]), 0)
    }

    /// Runs a command of `leasekv-server member` that must fail.
    #[track_caller]
    pub(crate) fn assert_member_fails(&self, line: &str, status: i32, reason: &str) {
        let text = run_with_status(member_command(line).args(["--at", &self.running_addresses()]), status);
        assert!(text.contains(reason), "{line}: {text}");
    }

    /// Starts a new server, and asserts that it fails to join the cluster and logs `reason`.
    #[track_caller]
    pub(crate) fn assert_cannot_join(&mut self, options: &[&str], reason: &str) {
        let position = self.add(free_addresses(1)[0]);
        self.spawn(position, &[&["--join", &self.running_addresses()], options].concat());
        assert_eq!(self.await_exit(position).code(), Some(2));
        assert!(self.log(position).contains(reason), "{reason}");
    }

    /// Checks that a server reports its removal and ends.
    pub(crate) fn assert_leaves(&mut self, position: usize) {
        assert!(self.await_exit(position).success());
        assert!(self.log(position).contains("was removed from its cluster"));
    }

    /// Asserts that the cluster is healthy: its members are exactly the running servers, and all of them are voters.
    /// Each must still have the test's initial data, and must apply a new write.
    pub(crate) fn assert_works(&self) {
        wait_until("the running servers are the voters", || {
            let list = self.run_member("list");
            let is_listed = |position| list.contains(&format!("  {} ", self.address(position)));
            let is_complete = self.running().all(is_listed) && list.lines().count() == 1 + self.running().count();
            // While an emptied server waits to join, its address is listed for the unreachable member that it replaces.
            (is_complete && !list.contains("learner") && !list.contains("unreachable")).then_some(())
        });
        let count = self.submit_with_retries(&["INCR", "checks"]).text();
        for position in self.running() {
            self.await_value(position, "checks", &count);
            self.await_value(position, "first", "kept");
        }
    }

    /// Waits until the server with index `position` has applied `key` = `value`. The server may be a follower.
    #[track_caller]
    pub(crate) fn await_value(&self, position: usize, key: &str, value: &str) {
        let mut client = self.client(position);
        client.submit(&["READONLY"]);
        await_reply("it has caught up", || client.submit(&["GET", key]), &Value::bulk(value));
    }

    #[track_caller]
    pub(crate) fn await_log(&self, position: usize, text: &str) {
        wait_until(&format!("server {} logs {text:?}", position + 1), || {
            self.log(position).contains(text).then_some(())
        });
    }
}
