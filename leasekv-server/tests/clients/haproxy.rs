//! Runs HAProxy with the configuration in `docs/server/production.md`, and tests what that page promises.

use std::fs::{self, File};
use std::net::SocketAddr;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use libtest_mimic::Trial;
use rustix::process::Signal;
use tempfile::TempDir;

use super::standalone::Members;
use crate::addresses::free_addresses;
use crate::child;
use crate::client::{Client, Value, request};
use crate::cluster::{Cluster, wait_until};
use crate::needs::{Need, slow};
use crate::pauses::pausable_clock;

const PAGE: &str = include_str!("../../../docs/server/production.md");

pub(crate) fn need() -> Need {
    Need::probe("haproxy", program().arg("-v"))
}

pub(crate) fn trials() -> [Trial; 12] {
    let need = need();
    [
        need.trial("haproxy/killed_leader", || only_the_leaders_clients_are_closed(Check::Live, false)),
        need.trial("haproxy/frozen_leader", || only_the_leaders_clients_are_closed(Check::Live, true)),
        need.trial("haproxy/ping/killed_leader", || only_the_leaders_clients_are_closed(Check::Ping, false)),
        slow(need.trial("haproxy/ping/frozen_leader", || only_the_leaders_clients_are_closed(Check::Ping, true))),
        need.trial("haproxy/abandoned_writes", || a_frozen_member_runs_no_abandoned_write(Check::Live)),
        need.trial("haproxy/ping/abandoned_writes", || a_frozen_member_runs_no_abandoned_write(Check::Ping)),
        need.trial("haproxy/long_script", a_long_script_disconnects_nobody),
        need.trial("haproxy/timing", the_check_waits_for_a_freeze_that_the_member_detects),
        need.trial("haproxy/freezes/leader", || no_freeze_runs_a_retried_write_twice(0, false)),
        need.trial("haproxy/freezes/follower", || no_freeze_runs_a_retried_write_twice(1, false)),
        need.trial("haproxy/freezes/paused_leader", || no_freeze_runs_a_retried_write_twice(0, true)),
        need.trial("haproxy/freezes/paused_follower", || no_freeze_runs_a_retried_write_twice(1, true)),
    ]
}

fn program() -> Command {
    // Only root has this directory in its PATH.
    let debian = "/usr/sbin/haproxy";
    child::command(if Path::new(debian).exists() { debian } else { "haproxy" })
}

/// The page's two health checks.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Check {
    Live,
    Ping,
}

/// A running HAProxy. Dropping this value ends it.
pub(crate) struct Haproxy {
    pub(crate) address: SocketAddr,
    process: Child,
    directory: TempDir,
}

impl Haproxy {
    /// Starts HAProxy in front of the members. Only the addresses differ from the page's configuration.
    pub(crate) fn start(members: &Members) -> Haproxy {
        Haproxy::start_with(Check::Live, members)
    }

    fn start_with(check: Check, members: &Members) -> Haproxy {
        let blocks = Vec::from_iter(PAGE.split("```haproxy\n").skip(1).filter_map(|rest| rest.split("```").next()));
        let address = free_addresses(1)[0];
        let mut config = blocks[0].replace("127.0.0.1:6379", &address.to_string());
        if check == Check::Ping {
            let checks = blocks[0].split("\n\n").find(|lines| lines.contains("tcp-check")).expect("a paragraph");
            config = config.replace(checks, blocks[1]);
        }
        // The members share a host, and their HTTP ports are consecutive.
        config = config.replace("port 7080", &format!("port srv_id,add({})", members.http[0].port() - 1));
        for (member, number) in members.standalone.iter().zip(1..) {
            config = config.replace(&format!("10.0.0.{number}:6379"), &member.to_string());
        }
        let hosts: Vec<&str> = config.split_whitespace().filter_map(|word| Some(word.split_once(':')?.0)).collect();
        assert_eq!(hosts, ["127.0.0.1"; 4], "the page has other addresses");

        let directory = TempDir::new().expect("a directory");
        let file = directory.path().join("haproxy.cfg");
        fs::write(&file, config).expect("a file");
        let log = File::create(directory.path().join("log")).expect("a file");
        // Without -n, HAProxy sizes its tables by the limit for open files, which can be huge. -dW refuses warnings.
        let mut command = program();
        command.args(["-db", "-dW", "-n", "400", "-f"]).arg(file).stdin(Stdio::null()).stderr(log);
        let mut haproxy = Haproxy { address, process: command.spawn().expect("it is installed"), directory };
        wait_until("HAProxy answers", || {
            assert!(haproxy.process.try_wait().expect("a child").is_none(), "HAProxy has ended");
            Client::connect(address).ok()?.try_submit(&["PING"]).ok()
        });
        haproxy
    }

    /// Connects again and again, until HAProxy chooses the member at `position`.
    fn connect_to(&self, cluster: &Cluster, position: usize) -> Client {
        let wanted = process_id(&mut cluster.client(position)).expect("it answers");
        wait_until("it is this member's turn", || {
            let mut client = Client::connect(self.address).ok()?;
            (process_id(&mut client)? == wanted).then_some(client)
        })
    }

    /// How often HAProxy has marked the member at `position` as down.
    fn times_down(&self, position: usize) -> usize {
        self.log().matches(&format!("leasekv/kv{} is DOWN", position + 1)).count()
    }

    fn log(&self) -> String {
        fs::read_to_string(self.directory.path().join("log")).unwrap_or_default()
    }
}

impl Drop for Haproxy {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("--- HAProxy\n{}", self.log());
        }
        // The process may have ended already.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

fn process_id(client: &mut Client) -> Option<String> {
    let info = client.try_submit(&["INFO", "server"]).ok()?.text();
    info.lines().find_map(|line| line.strip_prefix("process_id:")).map(str::to_owned)
}

fn a_long_script_disconnects_nobody() {
    let members = Members::start_with(&["--max-request-time", "7"]);
    let (haproxy, cluster) = (Haproxy::start(&members), &members.cluster);
    let mut clients = [0, 1, 2].map(|position| haproxy.connect_to(cluster, position));
    let reply = haproxy.connect_to(cluster, cluster.leader()).submit(&["EVAL", "while true do end", "0"]);
    assert!(reply.text().contains("--max-request-time"), "{reply:?}");
    clients.iter_mut().for_each(|client| assert_eq!(client.submit(&["SET", "key", "1"]), Value::ok()));
    assert_eq!([0, 1, 2].map(|position| haproxy.times_down(position)), [0; 3]);
}

fn a_frozen_member_runs_no_abandoned_write(check: Check) {
    let members = Members::start();
    let (haproxy, cluster) = (Haproxy::start_with(check, &members), &members.cluster);
    let leader = cluster.leader();
    let frozen = (leader + 1) % 3;
    let [mut idle, old, mut elsewhere] = [frozen, frozen, leader].map(|at| haproxy.connect_to(cluster, at));
    cluster.signal(frozen, Signal::STOP);
    // HAProxy still passes every third new connection to the frozen member.
    let new = [(); 3].map(|()| Client::connect(haproxy.address).expect("it listens"));
    for mut client in new.into_iter().chain([old]) {
        client.send(&request(&["SET", "key", "old"])).expect("it is open");
    }
    std::thread::sleep(Duration::from_millis(6_100));
    assert_eq!(elsewhere.submit(&["SET", "key", "new"]), Value::ok());
    cluster.signal(frozen, Signal::CONT);
    assert!(idle.is_closed());
    wait_until("it serves again", || Client::connect(members.standalone[frozen]).ok()?.try_submit(&["INCR", "n"]).ok());
    assert_eq!(elsewhere.submit(&["GET", "key"]), Value::bulk("new"));
}

/// A member is sure to close its connections only after a freeze of over six seconds.
fn the_check_waits_for_a_freeze_that_the_member_detects() {
    let setting = |name: &str| {
        let value = PAGE.split_once(name).and_then(|(_, rest)| rest.split_whitespace().next()).expect("a setting");
        value.replace("ms", "").replace('s', "000").parse::<u32>().expect("a number")
    };
    // A frozen process fails a check by its timeout, and a paused machine by the timeout for connecting.
    let check_ms = ["timeout check ", "timeout connect ", "check inter "].map(setting).into_iter().min().unwrap_or(0);
    let earliest_ms = setting(" fall ") * (check_ms + setting(" fastinter ")) - setting(" fastinter ");
    assert!(earliest_ms > 6_000, "{earliest_ms} ms");
}

/// A client writes at a member that is frozen, `step` places after the leader. If it is disconnected, it retries elsewhere.
fn no_freeze_runs_a_retried_write_twice(step: usize, pauses_clock: bool) {
    let pauses = TempDir::new().expect("a directory");
    let members = Members::start_after(&pausable_clock(pauses.path()));
    let (haproxy, cluster) = (Haproxy::start(&members), &members.cluster);
    let submit_at = |position: usize, words: &[&str]| {
        wait_until("it serves", || Client::connect(members.standalone[position]).ok()?.try_submit(words).ok())
    };
    for freeze_ms in [500, 2_000, 3_800, 4_400, 4_900, 5_500, 6_400, 7_300, 10_000] {
        let leader = cluster.leader();
        let (frozen, count) = ((leader + step) % 3, format!("count after {freeze_ms} ms"));
        let dropped_links = || cluster.log(leader).matches("nothing was received for too long").count();
        let dropped_before = dropped_links();
        let (mut client, other) = (haproxy.connect_to(cluster, frozen), (frozen + 1) % 3);
        cluster.freeze(frozen);
        let end = Instant::now() + Duration::from_millis(freeze_ms);
        client.send(&request(&["INCR", &count])).expect("it is open");
        client.set_reply_timeout(Duration::from_millis(freeze_ms));
        let is_disconnected = client.is_closed();
        assert!(is_disconnected || freeze_ms < 10_000, "HAProxy has kept the connection");
        std::thread::sleep(end.saturating_duration_since(Instant::now()));
        // A busy leader keeps a silent link for longer. A paused follower may then forward the write before it notices the
        // pause, and close the connection itself. The manual names this limit. HAProxy must still wait for longer.
        let may_run_unanswered = pauses_clock && step > 0 && !is_disconnected && dropped_links() == dropped_before;
        if pauses_clock {
            cluster.omit_freeze_from_clock(frozen, pauses.path());
        }
        cluster.signal(frozen, Signal::CONT);
        client.set_reply_timeout(Duration::from_mins(1));
        if is_disconnected || client.read().is_err() {
            if may_run_unanswered {
                continue;
            }
            submit_at(other, &["INCR", &count]);
        }
        // This write follows all that the member still had to pass on.
        submit_at(frozen, &["SET", "behind", "all"]);
        assert_eq!(submit_at(other, &["GET", &count]), Value::bulk("1"), "{count}");
    }
}

fn only_the_leaders_clients_are_closed(check: Check, is_frozen: bool) {
    let mut members = Members::start();
    let haproxy = Haproxy::start_with(check, &members);
    let leader = members.cluster.leader();
    let followers = [(leader + 1) % 3, (leader + 2) % 3];
    let mut doomed = haproxy.connect_to(&members.cluster, leader);
    let mut survivors = followers.map(|position| {
        let [writer, mut blocked, mut subscriber] = [(); 3].map(|()| haproxy.connect_to(&members.cluster, position));
        blocked.send(&request(&["BLPOP", "jobs", "0"])).expect("it is open");
        subscriber.submit(&["SUBSCRIBE", "news"]);
        (writer, blocked, subscriber)
    });
    let mut count = 0;
    let mut increment = |client: &mut Client| {
        count += 1;
        assert_eq!(client.submit(&["INCR", "count"]), Value::Integer(count));
    };
    increment(&mut doomed);

    if is_frozen {
        members.cluster.signal(leader, Signal::STOP);
    } else {
        members.cluster.kill(leader);
        // New connections work even before the health checks have noticed.
        (0..3).for_each(|_| increment(&mut Client::connect(haproxy.address).expect("it listens")));
    }
    survivors.iter_mut().for_each(|(writer, ..)| increment(writer));
    wait_until("HAProxy notices", || (haproxy.times_down(leader) > 0).then_some(()));
    assert!(doomed.is_closed());
    (0..3).for_each(|_| increment(&mut Client::connect(haproxy.address).expect("it listens")));

    if is_frozen {
        members.cluster.kill(leader);
    }
    members.restart(leader);
    let mut client = haproxy.connect_to(&members.cluster, leader);
    client.submit(&["RPUSH", "jobs", "job", "job"]);
    client.submit(&["PUBLISH", "news", "hello"]);
    let list = |words: &[&str]| Value::List(words.iter().map(|word| Value::bulk(word)).collect());
    for (writer, blocked, subscriber) in &mut survivors {
        increment(writer);
        assert_eq!(blocked.read().expect("an element"), list(&["jobs", "job"]));
        assert_eq!(subscriber.read().expect("a message"), list(&["message", "news", "hello"]));
    }
    assert_eq!(followers.map(|position| haproxy.times_down(position)), [0, 0]);
}
