//! Tests of "Split brain" in `guarantees.md`: after an operator's mishap, can two clients hold one lock?

use std::fs;
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::time::{Duration, Instant, SystemTime};

use rustix::process::Signal;

use super::second_clusters::{LOCK, await_readiness};
use crate::addresses::free_addresses;
use crate::certificates::Authority;
use crate::child;
use crate::client::{Client, Value, assert_matches};
use crate::cluster::{Cluster, STANDALONE, await_reply, users_of_manual, wait_until};
use crate::operator::run_with_status;
use crate::proxy::Proxy;

const UNSAFE_OPTIONS: &str = "member 0001 could bootstrap a second cluster";

/// A documented way to build a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Way {
    Members,
    Peers,
    /// From a single server to three, with `--join`.
    Grown,
    Standby,
    /// From three members to one by `member recover`, and to three again with `--join`.
    Recovered,
}

/// Whether the first server's options name all members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Options {
    Current,
    Outdated,
}

/// What the first server has in place of its directory.
#[derive(Clone, Copy, Debug)]
enum Directory {
    Empty,
    /// That of a single server.
    Used,
    /// A copy from before the lock.
    Restored,
}

/// When that server grants the lock again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Grants {
    Never,
    /// Only if nobody answers it for a second. It stops when the partition heals.
    WhilePartitioned,
    /// From its start until a former peer calls.
    UntilCalled,
    /// Until an operator stops it.
    Always,
}

/// The columns are an empty, a used and a restored directory.
const TABLE: [(Way, Options, [Grants; 3]); 8] = {
    use {Grants::*, Options::*, Way::*};
    [
        (Members, Current, [Never, WhilePartitioned, Never]),
        (Peers, Current, [Never, Never, Never]),
        (Grown, Current, [Never, WhilePartitioned, Never]),
        (Grown, Outdated, [UntilCalled, UntilCalled, Never]),
        (Standby, Current, [Never, WhilePartitioned, WhilePartitioned]),
        (Standby, Outdated, [UntilCalled, UntilCalled, WhilePartitioned]),
        (Recovered, Current, [Never, WhilePartitioned, Never]),
        (Recovered, Outdated, [Always, Always, Never]),
    ]
};

/// How three single servers are restarted with one list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Restart {
    /// Each while the other two run.
    Rolling,
    /// All are stopped, and each starts once the one before serves or has stopped serving.
    InTurn,
    Together,
}

/// When the names in that list resolve.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Names {
    AtOnce,
    /// Only when all three servers serve.
    Late,
}

/// Which of them goes on serving. At their starts, only one has keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Survivor {
    WithKeys,
    /// The one with keys if it starts last, and otherwise none.
    LastWithKeys,
    First,
    /// Any one may, or none.
    Any,
}

const SINGLES: [(Restart, Names, Survivor); 6] = {
    use {Names::*, Restart::*, Survivor::*};
    [
        (Rolling, AtOnce, LastWithKeys),
        (InTurn, AtOnce, WithKeys),
        (Together, AtOnce, Any),
        (Rolling, Late, Any),
        (InTurn, Late, First),
        (Together, Late, Any),
    ]
};

impl Cluster {
    fn built(way: Way) -> Cluster {
        let is_single = matches!(way, Way::Grown | Way::Standby);
        let mut cluster = Cluster::with_data(if is_single { 1 } else { 3 }, &[STANDALONE]);
        match way {
            Way::Members => {}
            Way::Peers => {
                cluster = cluster.with_peers();
                (0..3).for_each(|position| cluster.kill(position));
                (0..3).for_each(|position| cluster.wipe(position));
                (0..3).for_each(|position| cluster.restart(position));
                cluster.submit_with_retries(&["SET", "first", "kept"]);
            }
            Way::Standby => {
                let standby = cluster.add(free_addresses(1)[0]);
                cluster.restart_with(standby, &["--learner", "--join", &cluster.running_addresses()]);
            }
            Way::Grown | Way::Recovered => {
                if way == Way::Recovered {
                    (0..3).for_each(|position| cluster.kill(position));
                    cluster.offline("member recover", 0);
                    cluster.set_members(&[]);
                    cluster.restart(0);
                }
                (0..2).for_each(|_| _ = cluster.grow(&[]));
                // The first server goes back to the options from before it grew.
                cluster.kill(0);
                if way == Way::Recovered {
                    cluster.set_members(&[cluster.address(0)]);
                }
                cluster.restart(0);
            }
        }
        cluster.running().for_each(|position| cluster.await_value(position, "first", "kept"));
        cluster
    }

    /// Starts three separate servers. Only the first has a key.
    fn three_singles() -> Cluster {
        let mut cluster = Cluster::with_data(1, &[STANDALONE]);
        for address in free_addresses(2) {
            let position = cluster.add(address);
            cluster.restart(position);
            cluster.await_latest_format(position);
        }
        cluster
    }

    /// Starts a single server with data, which has `other` in its `--members`.
    fn single_that_lists(other: SocketAddr) -> Cluster {
        let mut cluster = Cluster::with_data(1, &[STANDALONE]);
        cluster.kill(0);
        cluster.set_members(&[cluster.address(0), other]);
        cluster.restart(0);
        cluster
    }

    fn list_running(&mut self) {
        self.set_members(&self.running().map(|position| self.address(position)).collect::<Vec<_>>());
    }

    /// Stops a server, and makes the copy for [`put_copy_back`](Self::put_copy_back).
    fn stop_and_copy(&mut self, position: usize) {
        self.kill(position);
        let data = self.data_dir(position);
        run_with_status(child::command("cp").arg("-r").args([&data, &data.with_extension("copy")]), 0);
    }

    fn put_copy_back(&self, position: usize) {
        self.wipe(position);
        fs::rename(self.data_dir(position).with_extension("copy"), self.data_dir(position)).expect("a copy");
    }

    fn offline(&self, line: &str, position: usize) -> String {
        let mut command = child::command(env!("CARGO_BIN_EXE_leasekv-server"));
        run_with_status(command.args(line.split(' ')).arg("--data").arg(self.data_dir(position)), 0)
    }

    /// Repeats a tool at all running servers until it exits with `status` and prints `text`. Returns its output.
    fn await_tool(&self, line: &str, status: i32, text: &str) -> String {
        wait_until(&format!("`{line}` says {text:?}"), || {
            let mut command = child::command(env!("CARGO_BIN_EXE_leasekv-server"));
            command.args(line.split(' ')).args(["--timeout", "2", "--at", &self.running_addresses()]);
            let output = command.output().expect("the server's program");
            let printed = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
            println!("{printed}");
            (output.status.code() == Some(status) && printed.contains(text)).then_some(printed)
        })
    }

    /// Asks a server for the lock as soon as it listens.
    fn grants_lock(&self, position: usize) -> bool {
        let ask = || Client::connect_with(self.address(position), None).ok()?.try_submit(&LOCK).ok();
        // An empty server refuses clients until it has asked the others once, even if it lists none.
        let is_decided = |reply: &Value| !matches!(reply, Value::Error(text) if text.ends_with("for their state"));
        wait_until("it answers", || ask().filter(is_decided)) == Value::ok()
    }

    fn has_stopped(&self, position: usize) -> bool {
        let ask = || Client::connect_with(self.address(position), None).ok()?.try_submit(&["GET", "first"]).ok();
        matches!(wait_until("it answers", ask), Value::Error(text) if text.contains("has stopped serving"))
    }

    /// Waits until a server has run for this much longer. Then it has asked its listed members again.
    fn await_uptime(&self, position: usize, seconds: u64) {
        let uptime = || {
            let info = self.client(position).submit(&["INFO", "server"]).text();
            info.lines().find_map(|line| line.strip_prefix("uptime_in_seconds:")?.parse::<u64>().ok()).expect("a field")
        };
        let until = uptime() + seconds;
        wait_until("the time has passed", || (uptime() >= until).then_some(()));
    }

    fn await_stop(&self, position: usize) {
        wait_until("it stops serving", || match self.client(position).try_submit(&LOCK) {
            Ok(Value::Error(text)) if text.starts_with("CLUSTERDOWN this server has stopped serving") => Some(()),
            _ => None,
        });
        assert!(TcpStream::connect(self.standalone_address(position)).is_err());
        let mut client = self.client(position);
        client.submit(&["READONLY"]);
        assert_matches!(client.submit(&["GET", "lock"]), Value::Error(_));
        client.submit(&["INFO"]).assert_contains("\nready:0");
        assert_eq!(client.submit(&["LEASEKV.MEMBER", "STATE"]), Value::bulk("member"));
        assert_matches!(client.submit(&["LEASEKV.MEMBER", "JOIN", "127.0.0.1:1", "7", "", ""]), Value::Error(_));
    }
}

/// Plays one cell of the table, and returns the cluster as the mishap has left it.
fn play(way: Way, options: Options, directory: Directory, is_partitioned: bool) -> Cluster {
    println!("{way:?} {options:?} {directory:?}, partitioned: {is_partitioned}");
    let expected = TABLE.iter().find(|row| (row.0, row.1) == (way, options)).expect("a row").2[directory as usize];
    let mut cluster = Cluster::built(way);
    if options == Options::Outdated {
        cluster.await_log(0, UNSAFE_OPTIONS);
    } else if way != Way::Peers {
        cluster.list_running();
    }
    cluster.stop_and_copy(0);
    cluster.restart(0);
    cluster.submit_with_retries(&LOCK);
    cluster.running().for_each(|position| cluster.await_value(position, "lock", "held"));
    cluster.kill(0);
    match directory {
        Directory::Empty => cluster.wipe(0),
        Directory::Restored => cluster.put_copy_back(0),
        Directory::Used => {
            let mut single = Cluster::with_data(1, &[]);
            single.kill(0);
            cluster.wipe(0);
            fs::rename(single.data_dir(0), cluster.data_dir(0)).expect("one file system");
        }
    }

    // To the first server, frozen peers look like a partition.
    let frozen: Vec<usize> = cluster.running().filter(|_| is_partitioned).collect();
    frozen.iter().for_each(|position| cluster.signal(*position, Signal::STOP));
    let started = Instant::now();
    cluster.spawn(0, &[]);
    if matches!((way, directory), (Way::Peers, Directory::Used)) {
        assert_eq!(cluster.await_exit(0).code(), Some(2));
        return cluster;
    }
    let has_granted = cluster.grants_lock(0);
    let may_grant = match expected {
        Grants::Never => false,
        Grants::WhilePartitioned => started.elapsed() >= Duration::from_secs(1),
        Grants::UntilCalled | Grants::Always => true,
    };
    assert!(may_grant || !has_granted, "two clients hold the lock");
    assert!(has_granted || !is_partitioned || expected == Grants::Never, "a sole voter must serve without the others");
    frozen.iter().for_each(|position| cluster.signal(*position, Signal::CONT));

    if expected == Grants::Always {
        cluster.await_tool("status", 1, "split brain: 2 separate clusters");
    }
    match expected {
        Grants::Never => assert!(!cluster.grants_lock(0), "two clients hold the lock"),
        Grants::WhilePartitioned | Grants::UntilCalled => cluster.await_stop(0),
        Grants::Always => _ = cluster.await_tool("member verify", 1, "split brain"),
    }
    // The other two members go on, with the lock.
    let has_lock = |position| cluster.client(position).try_submit(&LOCK).is_ok_and(|reply| reply == Value::Null);
    wait_until("the cluster serves", || (way == Way::Standby || cluster.running().skip(1).any(has_lock)).then_some(()));
    cluster
}

#[test]
#[ignore = "slow"]
fn each_way_to_build_a_cluster_meets_each_mishap() {
    for (way, options, _) in TABLE {
        for directory in [Directory::Empty, Directory::Used, Directory::Restored] {
            for is_partitioned in [false, true] {
                play(way, options, directory, is_partitioned);
            }
        }
    }
}

/// Plays one row of [`SINGLES`].
#[cfg(target_os = "linux")]
fn play_singles(restart: Restart, names: Names, order: [usize; 3]) {
    println!("{restart:?} {names:?} {order:?}");
    let survivor = SINGLES.iter().find(|row| (row.0, row.1) == (restart, names)).expect("a row").2;
    let expected = match survivor {
        Survivor::WithKeys => Some(vec![0]),
        Survivor::LastWithKeys => Some(if order[2] == 0 { vec![0] } else { vec![] }),
        Survivor::First => Some(vec![order[0]]),
        Survivor::Any => None,
    };
    let (mut cluster, stalls) = (Cluster::three_singles(), crate::stalls::Stalls::build());
    let list = [0, 1, 2].map(|position| format!("kv{position}.test:{}", cluster.address(position).port()));
    cluster.set_members(&[]);
    cluster.set_shell_prelude(&stalls.prelude());
    if names == Names::AtOnce {
        stalls.resolve_names();
    }
    if restart != Restart::Rolling {
        (0..3).for_each(|position| cluster.kill(position));
    }
    for position in order {
        if restart == Restart::Rolling {
            cluster.kill(position);
        }
        cluster.spawn(position, &["--insecure", "--advertise", &list[position], "--members", &list.join(",")]);
        let is_survivor = expected.as_ref().is_some_and(|it| it.contains(&position));
        let is_alone = restart == Restart::InTurn && position == order[0];
        if restart != Restart::Together && names == Names::AtOnce && !is_survivor && !is_alone {
            wait_until("it stops serving", || cluster.has_stopped(position).then_some(()));
        } else if restart != Restart::Together {
            assert!(!cluster.has_stopped(position));
        }
        if is_survivor {
            // Servers compare their uptimes in whole seconds.
            cluster.await_uptime(position, 3);
        }
    }
    if names == Names::Late {
        assert!((0..3).all(|position| cluster.grants_lock(position)), "a single server must serve without the others");
        stalls.resolve_names();
    }
    let serving = || Vec::from_iter((0..3).filter(|position| !cluster.has_stopped(*position)));
    wait_until("at most one serves", || (serving().len() <= 1).then_some(()));
    if let Some(expected) = expected {
        cluster.await_uptime(order[0], 3);
        assert_eq!(serving(), expected);
    }
}

#[cfg(target_os = "linux")]
#[test]
#[ignore = "slow"]
fn single_servers_with_one_list_start_in_every_order() {
    for (restart, names, _) in SINGLES {
        for order in [[0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]] {
            play_singles(restart, names, order);
        }
    }
}

#[cfg(target_os = "linux")]
#[test]
fn at_most_one_single_server_serves_once_their_names_resolve() {
    play_singles(Restart::Together, Names::Late, [0, 1, 2]);
}

#[cfg(target_os = "linux")]
#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn stray_servers_whose_names_resolve_late_do_not_stop_the_one_in_use() {
    play_singles(Restart::InTurn, Names::Late, [1, 0, 2]);
}

/// Only the first server has a key. The second lists the first, and the third lists none.
#[cfg(target_os = "linux")]
#[test]
fn empty_strays_that_have_started_earlier_do_not_stop_the_server_in_use() {
    let (mut cluster, stalls) = (Cluster::three_singles(), crate::stalls::Stalls::build());
    let list = [0, 1, 2].map(|position| format!("kv{position}.test:{}", cluster.address(position).port()));
    cluster.set_members(&[]);
    cluster.set_shell_prelude(&stalls.prelude());
    // Data from before a restart does not count, although the log replays it. This is more than one turn applies.
    let value = "v".repeat(1 << 20);
    for _ in 0..20 {
        assert_eq!(cluster.client(1).submit(&["SET", "past", &value]), Value::ok());
    }
    assert_eq!(cluster.client(1).submit(&["DEL", "past"]), Value::Integer(1));
    for position in [1, 0] {
        cluster.kill(position);
        let members = list[..3 - position].join(",");
        cluster.spawn(position, &["--insecure", "--advertise", &list[position], "--members", &members]);
        assert!(!cluster.has_stopped(position));
        // Servers compare their uptimes in whole seconds.
        cluster.await_uptime(position, 2);
    }
    stalls.resolve_names();
    wait_until("one stops serving", || (cluster.has_stopped(0) || cluster.has_stopped(1)).then_some(()));
    assert_eq!(cluster.client(0).submit(&["GET", "first"]), Value::bulk("kept"));

    // A lock that is released at once counts too, although nobody sees it.
    assert!(cluster.grants_lock(2));
    assert_eq!(cluster.client(2).submit(&["DEL", LOCK[1]]), Value::Integer(1));
    cluster.await_stop(0);
}

#[test]
fn an_empty_server_that_restarts_first_gives_way_to_the_one_with_the_lock() {
    let mut cluster = Cluster::three_singles();
    cluster.kill(2);
    assert!(cluster.grants_lock(0));
    cluster.list_running();
    (0..2).for_each(|position| cluster.kill(position));
    cluster.restart(1);
    assert!(!cluster.has_stopped(1));
    cluster.restart(0);
    assert_eq!(cluster.client(0).submit(&["GET", "lock"]), Value::bulk("held"));
    assert!(cluster.has_stopped(1), "it has stopped before the other has answered");
    assert!(!cluster.log(0).contains("this server has stopped serving"));
}

#[test]
fn servers_that_have_stopped_serving_do_not_stop_one_that_restarts_to_grow() {
    let mut cluster = Cluster::three_singles();
    cluster.list_running();
    for position in 1..3 {
        cluster.kill(position);
        cluster.restart(position);
        cluster.await_stop(position);
    }
    cluster.kill(0);
    cluster.restart(0);
    assert!(cluster.grants_lock(0));
    for position in 1..3 {
        cluster.await_stop(position);
        cluster.kill(position);
        cluster.wipe(position);
        cluster.restart(position);
    }
    cluster.assert_works();
    assert!(!cluster.log(0).contains("stopped serving"));
}

#[test]
fn a_voter_and_its_standby_that_have_both_lost_their_directories_are_told_the_way_out() {
    let mut cluster = Cluster::built(Way::Standby);
    cluster.list_running();
    (0..2).for_each(|position| cluster.kill(position));
    (0..2).for_each(|position| cluster.wipe(position));
    let [voter, standby] = [0, 1].map(|position| cluster.address(position));
    cluster.restart(0);
    cluster.set_members(&[voter]);
    cluster.spawn(1, &["--learner", "--join", &voter.to_string()]);
    cluster.await_log(0, &format!("{standby} is empty too, but has --join"));
    cluster.await_log(0, "If it is a standby, restart this server without it in --members");

    cluster.kill(0);
    cluster.restart(0);
    cluster.await_tool("status", 0, "learner");
    cluster.list_running();
    cluster.kill(0);
    cluster.restart(0);
    assert!(cluster.grants_lock(0));
    cluster.await_value(1, "lock", "held");
}

#[test]
fn a_rejected_sole_voter_stops_serving_until_its_standby_is_removed() {
    let cluster = play(Way::Standby, Options::Current, Directory::Restored, false);
    cluster.await_log(0, "member verify");
    cluster.run_member("remove 2");
    assert_eq!(cluster.standalone_client(0).submit(&["GET", "first"]), Value::bulk("kept"));
}

#[test]
fn a_server_that_has_grown_and_lost_its_disk_stops_serving_and_can_join_again() {
    let mut cluster = play(Way::Grown, Options::Outdated, Directory::Empty, true);
    let report = cluster.await_tool("status", 1, "with 2 keys");
    assert!(report.contains(&format!("{} with 1 key", cluster.address(0))) && !report.contains("no member"));
    assert!(cluster.await_tool("--dump", 0, "Its keys are left out").contains("kept"));
    cluster.list_running();
    cluster.kill(0);
    cluster.wipe(0);
    cluster.restart(0);
    cluster.assert_works();
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn a_rebuilt_voter_serves_again_once_its_forgotten_standby_is_stopped() {
    let mut cluster = play(Way::Standby, Options::Outdated, Directory::Empty, true);
    let report = cluster.await_tool("status", 1, &format!("{} with 2 keys", cluster.address(1)));
    assert!(!report.contains("this member is new"));
    cluster.kill(1);
    assert_eq!(cluster.standalone_client(0).submit(&["SET", "a", "1"]), Value::ok());
}

#[test]
fn single_servers_with_one_list_stop_serving_and_the_data_of_one_can_be_kept() {
    let (mut cluster, probes) = (Cluster::three_singles(), free_addresses(2));
    let report = cluster.await_tool("status", 1, "split brain: 3 separate clusters");
    assert!(report.contains(&format!("{} with 0 keys", cluster.address(2))) && !report.contains("no member"));
    cluster.await_tool("member verify", 1, "3 separate clusters");
    cluster.list_running();
    for (position, http) in probes.iter().enumerate() {
        cluster.kill(position);
        cluster.restart_with(position, &["--http", &http.to_string()]);
        cluster.await_stop(position);
        assert_eq!(cluster.client(position).submit(&["WAIT", "1", "0"]), Value::Integer(0));
    }
    await_readiness(&probes, 503, "To keep this data");
    // The last two find only servers that have stopped serving. That is enough only for the one with the keys.
    for (position, serves) in [(2, false), (0, true)] {
        cluster.kill(position);
        cluster.restart(position);
        assert_eq!(cluster.grants_lock(position), serves);
    }
    (0..3).for_each(|position| cluster.kill(position));
    (1..3).for_each(|position| cluster.wipe(position));
    (0..3).for_each(|position| cluster.restart(position));
    cluster.assert_works();
}

#[test]
fn the_backup_user_gets_no_backup_of_two_clusters() {
    let sides = [3, 1].map(|count| Cluster::with_users(count, users_of_manual(), &[]));
    let follower = sides[0].address((sides[0].leader() + 1) % 3);
    let error = wait_until("both sides answer in time", || {
        let mut dump = child::command(env!("CARGO_BIN_EXE_leasekv-server"));
        dump.args(["--dump", "--user", "backup", "--at", &format!("{follower},{}", sides[1].address(0))]);
        let output = dump.env("LEASEKV_PASSWORD", "BACKUP-PASSWORD").output().expect("the server's program");
        (output.status.code() == Some(2) && output.stdout.is_empty()).then_some(output.stderr)
    });
    assert!(String::from_utf8_lossy(&error).contains(&format!("`leasekv-server --dump --at {follower}`")));
}

#[test]
fn a_single_server_grows_with_the_longer_list_at_either_side_first() {
    for order in [[0, 1, 2], [1, 2, 0]] {
        let mut cluster = Cluster::with_data(1, &[]);
        free_addresses(2).into_iter().for_each(|address| _ = cluster.add(address));
        cluster.set_members(&[0, 1, 2].map(|position| cluster.address(position)));
        for position in order {
            if position == 0 {
                cluster.kill(0);
            }
            cluster.restart(position);
            assert_eq!(cluster.submit_with_retries(&["GET", "first"]), Value::bulk("kept"));
        }
        cluster.assert_works();
        assert!(!cluster.log(0).contains("stopped serving"));
        assert!(!cluster.await_tool("status", 0, "healthy").contains("note:"));
    }
}

#[test]
fn a_single_server_that_lists_itself_under_two_names_serves() {
    let mut cluster = Cluster::with_data(1, &[]);
    let address = cluster.address(0);
    cluster.kill(0);
    cluster.set_members(&[]);
    cluster.restart_with(0, &["--members", &format!("{address},localhost:{}", address.port())]);
    assert!(cluster.grants_lock(0));
}

#[test]
fn the_members_of_an_old_cluster_do_not_stop_a_new_single_server() {
    let mut cluster = Cluster::with_data(3, &[]);
    cluster.kill(0);
    cluster.wipe(0);
    cluster.set_members(&[]);
    cluster.restart(0);
    cluster.await_log(0, "refusing a member");
    assert!(cluster.grants_lock(0));
}

#[test]
fn unsafe_options_are_reported_with_the_line_for_the_config() {
    let mut cluster = Cluster::built(Way::Grown);
    let mut addresses = [0, 1, 2].map(|position| cluster.address(position).to_string());
    addresses.sort();
    let line = format!("`members = {}`", addresses.join(", "));
    cluster.await_log(0, &line);
    for tool in ["status", "status --json", "member add 3"] {
        assert_eq!(cluster.await_tool(tool, 0, &line).matches("could bootstrap").count(), 1);
    }
    cluster.list_running();
    cluster.kill(0);
    cluster.restart(0);
    // Three voters need not list a learner.
    let learner = cluster.add(free_addresses(1)[0]);
    cluster.restart_with(learner, &["--learner", "--join", &cluster.running_addresses()]);
    assert!(!cluster.await_tool("status", 0, "learner").contains("note:"));
}

#[test]
fn a_member_keeps_its_committed_entries_and_either_side_can_be_recovered() {
    let mut cluster = Cluster::with_data(3, &[STANDALONE]);
    cluster.run_member("transfer 1");
    cluster.kill(2);
    cluster.stop_and_copy(1);
    cluster.restart(1);
    cluster.submit_with_retries(&["SET", "first", "of-one"]);
    // A write stores the commit index of the one before.
    cluster.submit_with_retries(&LOCK);
    let term = |cluster: &Cluster, position| {
        let info = cluster.client(position).submit(&["INFO"]).text();
        info.lines().find_map(|line| line.strip_prefix("term:")?.parse::<u64>().ok()).expect("a term")
    };
    let old_term = term(&cluster, 0);
    (0..2).for_each(|position| cluster.kill(position));
    cluster.put_copy_back(1);
    (1..3).for_each(|position| cluster.restart(position));
    // The first member rejects the second, so only the third can overwrite its log.
    while term(&cluster, 2) <= old_term + 1 {
        cluster.run_member("transfer");
    }
    cluster.run_member("transfer 3");
    cluster.submit_with_retries(&["SET", "first", "of-two"]);
    cluster.kill(1);
    for _ in 0..2 {
        cluster.restart(0);
        cluster.await_stop(0);
        cluster.kill(0);
    }
    cluster.await_log(0, "its log has diverged");

    cluster.kill(2);
    assert!(cluster.offline("--dump", 0).contains("of-one") && cluster.offline("--dump", 2).contains("of-two"));
    cluster.offline("member recover", 0);
    (1..3).for_each(|position| cluster.wipe(position));
    (0..3).for_each(|position| cluster.restart(position));
    assert_eq!(cluster.submit_with_retries(&["GET", "first"]), Value::bulk("of-one"));
    cluster.submit_with_retries(&["SET", "first", "kept"]);
    cluster.assert_works();
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn an_older_copy_is_still_rejected_after_hundreds_of_failed_starts() {
    let mut cluster = play(Way::Members, Options::Current, Directory::Restored, false);
    cluster.kill(0);
    let files = tempfile::tempdir().expect("a directory");
    let yesterday = SystemTime::now() - Duration::from_secs(86_400);
    Authority::new().issue_with(files.path(), "127.0.0.1", |it| it.not_after = yesterday.into());
    let [cert, key, ca] = ["cert", "key", "ca"].map(|it| files.path().join(it).display().to_string());
    for _ in 0..210 {
        cluster.spawn(0, &["--tls-cert", &cert, "--tls-key", &key, "--tls-ca", &ca]);
        assert!(!cluster.await_exit(0).success());
    }
    cluster.restart(0);
    cluster.await_stop(0);
}

#[test]
#[ignore = "slow"]
fn a_sole_voter_and_its_standby_work_after_hundreds_of_crashes() {
    let mut cluster = Cluster::built(Way::Standby);
    cluster.list_running();
    for _ in 0..210 {
        cluster.kill(0);
        cluster.restart(0);
    }
    assert!(cluster.grants_lock(0));
    cluster.await_value(1, "lock", "held");
}

#[test]
fn an_empty_stray_without_a_list_stops_the_server_in_use_only_once_it_has_keys() {
    let mut cluster = Cluster::with_data(1, &[]);
    let stray = cluster.add(free_addresses(1)[0]);
    cluster.kill(0);
    cluster.set_members(&[cluster.address(0), cluster.address(stray)]);
    cluster.restart(0);
    cluster.await_value(0, "first", "kept");
    // Uptimes are compared in whole seconds.
    std::thread::sleep(std::time::Duration::from_secs(2));
    cluster.set_members(&[]);
    cluster.restart(stray);
    std::thread::sleep(std::time::Duration::from_secs(9));
    assert_eq!(cluster.client(0).submit(&["GET", "first"]), Value::bulk("kept"));
    await_reply("a write", || cluster.client(stray).submit(&["SET", "lock", "x"]), &Value::ok());
    cluster.await_log(0, "has stopped serving");
}

#[test]
fn a_listed_member_that_has_seen_every_command_stops_a_single_server() {
    let other = Cluster::with_data(1, &[]);
    let names = other.client(0).submit_line("COMMAND LIST").into_list();
    for name in names.iter().map(Value::text).filter(|name| name != "shutdown" && name != "config|resetstat") {
        // A rejected call gets a line, too.
        other.client(0).submit_line(&name.replace('|', " "));
    }
    assert_matches!(other.client(0).submit_line("INFO commandstats").text(), text if text.len() > 16 << 10);
    other.client(0).submit(&LOCK);
    Cluster::single_that_lists(other.address(0)).await_stop(0);
}

#[test]
fn an_unreadable_answer_is_reported_stops_nothing_and_is_asked_for_again() {
    /// Replies to `INFO`, each with the reason that the operator gets.
    const ANSWERS: [(&str, &str); 4] = [
        ("$999999999\r\n", "too long"),
        ("<html>\r\n", "not in Redis' protocol"),
        ("-ERR not today\r\n", "not today"),
        ("+OK\r\n", "not that of a leasekv-server"),
    ];
    static STEP: AtomicUsize = AtomicUsize::new(0);
    let other = Cluster::with_data(1, &[]);
    let proxy = Proxy::start(other.address(0));
    proxy.change_replies(|reply| {
        ANSWERS.get(STEP.load(SeqCst)).filter(|_| reply.contains("run_id:")).map(|(answer, _)| (*answer).to_owned())
    });
    let single = Cluster::single_that_lists(proxy.address);
    for (_, reason) in ANSWERS {
        single.await_tool("status", 0, reason);
        STEP.fetch_add(1, SeqCst);
    }
    single.await_stop(0);
    assert_eq!(single.log(0).matches(&format!("cannot check whether {}", proxy.address)).count(), 1);
    single.client(0).submit(&["INFO"]).assert_lacks("cannot check");
}

#[test]
fn status_notes_a_listed_server_with_another_password() {
    let other = Cluster::with_users(1, users_of_manual(), &[]);
    let single = Cluster::single_that_lists(other.address(0));
    single.await_tool("status", 0, &format!("cannot check whether {} in --members", other.address(0)));
    assert!(single.grants_lock(0));
}

#[test]
fn status_ends_with_the_reason_why_a_single_server_has_stopped_and_the_way_out() {
    let other = Cluster::with_data(1, &[]);
    let single = Cluster::single_that_lists(other.address(0));
    single.await_stop(0);
    let report = single.await_tool("status", 3, "has stopped serving");
    let verdict = report.lines().last().expect("a line");
    assert!(verdict.contains("separate cluster") && verdict.contains("To keep this data"), "{verdict}");
}

#[test]
fn the_warning_about_a_listed_server_ends_when_that_server_is_gone() {
    let mut other = Cluster::with_data(1, &[]);
    let proxy = Proxy::start(other.address(0));
    proxy.change_replies(|reply| reply.contains("run_id:").then(|| "-ERR not today\r\n".to_owned()));
    let single = Cluster::single_that_lists(proxy.address);
    single.await_tool("status", 0, "cannot check");
    other.kill(0);
    let info = || single.client(0).submit(&["INFO"]).text();
    wait_until("the warning ends", || (!info().contains("split_brain_warning")).then_some(()));
    assert!(single.grants_lock(0));
}

#[test]
fn the_warning_about_a_listed_server_ends_when_the_single_server_gets_a_peer() {
    let other = Cluster::with_data(1, &[]);
    let proxy = Proxy::start(other.address(0));
    proxy.change_replies(|reply| reply.contains("run_id:").then(|| "-ERR not today\r\n".to_owned()));
    let mut cluster = Cluster::single_that_lists(proxy.address);
    cluster.await_tool("status", 0, "cannot check");
    // The running server keeps its list. The new one must start without `--members`.
    cluster.set_members(&[cluster.address(0)]);
    let new = cluster.join();
    cluster.run_member(&format!("add {}", cluster.address(new)));
    let info = || cluster.client(0).submit(&["INFO"]).text();
    wait_until("the warning ends", || (!info().contains("split_brain_warning")).then_some(()));
    assert_eq!(cluster.submit_with_retries(&["GET", "first"]), Value::bulk("kept"));
}
