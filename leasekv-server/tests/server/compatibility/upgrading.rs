//! Tests of clusters in which some members run the last release, and others the current build.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

use leasekv_server::redis::script::sha1;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::backup::dump_at::{PROGRAM, command, dump, run_with_input};
use crate::child;
use crate::client::{Client, Value, request};
use crate::cluster::{Addresses, Cluster, STANDALONE, await_reply, wait_until};
use crate::operator::run_with_status;
use crate::random_commands::{Scale, random_command};

const COMMITS: &str = include_str!("../releases/commits.txt");
const IN_2096: u64 = 4_000_000_000_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Release {
    Last,
    /// The last release with `--hold-version`, which stays in the config file during a downgrade.
    LastHeld,
    /// The current build with `--hold-version`.
    Held,
    Current,
}

fn last_release() -> PathBuf {
    program_of(COMMITS.split_whitespace().next_back().expect("a release"))
}

/// Returns the path of a release's server: the one in a variable such as `LEASEKV_RELEASE_052300a0`, or else one that is
/// built from the Git history.
fn program_of(commit: &str) -> PathBuf {
    static BUILDING: Mutex<()> = Mutex::new(());
    if let Some(program) = std::env::var_os(format!("LEASEKV_RELEASE_{commit}")) {
        return program.into();
    }
    let _alone = BUILDING.lock();
    let repository = Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/.."));
    let directory = repository.join("target").join(format!("release-{commit}"));
    let program = directory.join("target/debug/leasekv-server");
    if program.exists() {
        return program;
    }
    fs::create_dir_all(&directory).expect("a directory");
    let mut archive = child::command("git")
        .args(["archive", commit])
        .current_dir(repository)
        .stdout(Stdio::piped())
        .spawn()
        .expect("git");
    let unpacked =
        child::command("tar").arg("x").current_dir(&directory).stdin(archive.stdout.take().expect("a pipe")).status();
    assert!(unpacked.expect("tar").success());
    assert!(archive.wait().expect("git").success());
    // Use rustup's wrapper, if there is one. Without it, a dependency's `rust-toolchain.toml` would choose its compiler.
    let built = child::command("cargo")
        .envs(std::env::vars_os())
        .args(["build", "--package", "leasekv-server", "--bin", "leasekv-server"])
        .env("CARGO_TARGET_DIR", directory.join("target"))
        .current_dir(&directory)
        .status();
    assert!(built.expect("cargo").success());
    program
}

/// Selects the program for the servers that are started from now on.
fn select(cluster: &mut Cluster, release: Release) {
    cluster.set_shell_prelude(&match release {
        Release::LastHeld => format!("shift; set -- '{}' \"$@\" --hold-version; ", last_release().display()),
        Release::Last => format!("shift; set -- '{}' \"$@\"; ", last_release().display()),
        Release::Held => "set -- \"$@\" --hold-version; ".to_owned(),
        Release::Current => String::new(),
    });
}

/// Starts three members with empty directories, and waits until one leads.
fn found(releases: [Release; 3]) -> Cluster {
    let mut cluster = Cluster::launch(3, &[STANDALONE], None);
    for position in 0..3 {
        cluster.kill(position);
        fs::remove_dir_all(cluster.data_dir(position)).expect("a directory");
    }
    for (position, release) in releases.into_iter().enumerate() {
        select(&mut cluster, release);
        cluster.spawn(position, &[]);
    }
    cluster.leader();
    (0..3).for_each(|position| cluster.await_log(position, "contents have version"));
    cluster
}

/// Restarts a member on `release`, and waits until it has caught up with the leader.
fn restart_on(cluster: &mut Cluster, position: usize, release: Release) {
    assert!(cluster.terminate(position).success());
    select(cluster, release);
    cluster.restart(position);
    cluster.leader();
    let key = format!("replaced-{position}-{release:?}");
    let value = cluster.log(position).len().to_string();
    cluster.submit_with_retries(&["SET", &key, &value]);
    let mut client = cluster.client(position);
    client.submit(&["READONLY"]);
    await_reply("it has caught up", || client.submit(&["GET", &key]), &Value::bulk(&value));
}

/// Appends a number to a list, and counts it in a hash.
const SCRIPT: &str =
    "redis.call('RPUSH', KEYS[1], ARGV[1]); redis.call('HINCRBY', KEYS[2], 'count', 1); return ARGV[1]";

/// Sends scripts with `ONCE` until `is_over` is set, and returns their number. Each must take effect exactly once.
fn run_scripts(addresses: &Addresses, is_over: &AtomicBool, name: &str) -> usize {
    let (mut connection, counter) = (None, format!("{name} counter"));
    let numbers = (0..).take_while(|_| !is_over.load(Ordering::Relaxed));
    let sent = numbers.map(|number| {
        let (token, number) = (format!("{name} {number}"), number.to_string());
        let words = ["ONCE", &token, "EVAL", SCRIPT, "2", name, &counter, &number];
        assert_eq!(addresses.submit_with_retries(&mut connection, &words), Value::bulk(&number));
    });
    sent.count()
}

/// Appends numbers to two lists in transactions until `is_over` is set, and returns the acknowledged ones.
fn run_transactions(addresses: &Addresses, is_over: &AtomicBool) -> Vec<Value> {
    let (mut connection, mut acknowledged) = (None::<Client>, Vec::new());
    for number in (0..).take_while(|_| !is_over.load(Ordering::Relaxed)) {
        // This read finds the leader.
        addresses.submit_with_retries(&mut connection, &["LLEN", "left"]);
        let (client, number) = (connection.as_mut().expect("it has answered"), number.to_string());
        let requests = [&["MULTI"][..], &["RPUSH", "left", &number], &["RPUSH", "right", &number], &["EXEC"]];
        let sent = client.send(&requests.map(request).concat());
        match sent.and_then(|()| (0..4).try_fold(Value::Null, |_, _| client.read())) {
            Ok(Value::List(_)) => acknowledged.push(Value::bulk(&number)),
            _ => connection = None,
        }
    }
    acknowledged
}

fn elements(cluster: &Cluster, key: &str) -> Vec<Value> {
    cluster.submit_with_retries(&["LRANGE", key, "0", "-1"]).into_list()
}

/// Lets each member lead once, and compares their keys.
fn lead_in_turn(cluster: &Cluster) {
    for id in 1..=3 {
        cluster.run_member(&format!("transfer {id}"));
        cluster.submit_with_retries(&["SET", "leader", &id.to_string()]);
    }
    cluster.run_member("verify");
}

#[test]
#[ignore = "builds the last release, which takes minutes: cargo test --test server upgrading -- --ignored"]
fn a_held_upgrade_a_downgrade_and_the_format_upgrade_lose_nothing() {
    under_scripts_and_transactions(found([Release::Last; 3]), |cluster| {
        for release in [Release::Held, Release::LastHeld, Release::Current] {
            for position in 0..3 {
                assert_eq!([0, 1, 2].map(|position| cluster.disk_format(position)), [10; 3]);
                restart_on(cluster, position, release);
                lead_in_turn(cluster);
            }
        }
        (0..3).for_each(|position| cluster.await_latest_format(position));
    });
}

/// The requests of a client's write with this number. All are retries of the first, and have a score as their reply.
fn attempts(name: &str, number: usize) -> [String; 2] {
    const ADD: &str = "return(redis.call('ZINCRBY',KEYS[1],0.1,ARGV[1]))";
    let forms = match name {
        "commands" => ["ZINCRBY", "zincrby"].map(|command| format!("{command} {name} 0.1")),
        _ => [format!("EVAL {ADD} 1 {name}"), format!("evalsha {} 1 {name}", sha1(ADD.as_bytes()).to_uppercase())],
    };
    forms.map(|form| format!("ONCE {name}{number} {form} {number}"))
}

/// Sends new writes, and after each one repeats an earlier one, until `is_over` is set. Returns the first replies.
fn retry_writes(addresses: &Addresses, is_over: &AtomicBool, name: &str) -> Vec<Value> {
    let (mut connection, mut replies, mut random) = (None, Vec::new(), StdRng::seed_from_u64(1));
    let mut submit = |line: &str| addresses.submit_with_retries(&mut connection, &Vec::from_iter(line.split(' ')));
    while !is_over.load(Ordering::Relaxed) {
        replies.push(submit(&attempts(name, replies.len())[0]));
        let earlier = random.random_range(0..replies.len());
        attempts(name, earlier).iter().for_each(|line| assert_eq!(submit(line), replies[earlier], "{line}"));
    }
    replies
}

#[test]
#[ignore = "builds the last release, which takes minutes: cargo test --test server upgrading -- --ignored"]
fn retries_of_once_get_their_first_reply_through_a_rolling_upgrade_the_switch_and_killed_leaders() {
    let mut cluster = found([Release::Last; 3]);
    let (addresses, names) = (cluster.addresses(), ["commands", "scripts"]);
    let kill_leader = |cluster: &mut Cluster| {
        let leader = cluster.leader();
        cluster.kill(leader);
        cluster.submit_with_retries(&["SET", "killed", &leader.to_string()]);
        cluster.restart(leader);
    };
    let update = |cluster: &mut Cluster| {
        for position in 0..3 {
            restart_on(cluster, position, Release::Current);
            cluster.run_member(&format!("transfer {}", position + 1));
            kill_leader(cluster);
            lead_in_turn(cluster);
        }
        (0..3).for_each(|position| cluster.await_latest_format(position));
        kill_leader(cluster);
    };
    let is_over = &AtomicBool::new(false);
    let all_replies = std::thread::scope(|scope| {
        let clients = names.map(|name| scope.spawn(|| retry_writes(&addresses, is_over, name)));
        update_and_end(&mut cluster, update, is_over);
        clients.map(|it| it.join().expect("it works"))
    });

    for (name, replies) in names.into_iter().zip(all_replies) {
        let mut kinds = Vec::from_iter(replies.iter().map(Value::text));
        kinds.dedup();
        assert_eq!(kinds, ["0.10000000000000001", "0.1"], "{name}: there are writes before and after the switch");
        let once_each = cluster.submit_with_retries(&["ZCOUNT", name, "0.1", "0.1"]);
        assert_eq!(once_each, Value::Integer(replies.len() as i64));
        for position in 0..3 {
            let mut client = cluster.standalone_client(position);
            for (numbers, replies) in (0..).step_by(100).zip(replies.chunks(100)) {
                let lines = (numbers..numbers + replies.len()).map(|number| attempts(name, number)[number % 2].clone());
                assert_eq!(pipeline(&mut client, &Vec::from_iter(lines)), replies);
            }
            // Only a token from after the switch notices other arguments.
            let [first, last] = [0, replies.len() - 1].map(|number| format!("{}0", attempts(name, number)[0]));
            assert_eq!(client.submit_line(&first), replies[0]);
            client.submit_line(&last).assert_contains("its first write has run");
        }
    }
    cluster.run_member("verify");
}

/// Runs `update`, and then ends the clients, even if it fails. Servers end with the thread that has started them, so the
/// update runs on the test's own.
fn update_and_end(cluster: &mut Cluster, update: impl Fn(&mut Cluster), is_over: &AtomicBool) {
    let updated = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| update(cluster)));
    is_over.store(true, Ordering::Relaxed);
    updated.expect("the update works");
}

/// Overwrites a large value until a single server has made a new snapshot.
fn cause_snapshot(server: &Cluster) {
    let snapshots = || {
        let names = fs::read_dir(server.data_dir(0)).expect("a directory").map(|it| it.expect("a file").file_name());
        names.filter(|name| name.to_str().is_some_and(|it| it.starts_with("snapshot") && !it.contains('.'))).max()
    };
    let (before, value) = (snapshots(), "x".repeat(1 << 20));
    wait_until("there is a new snapshot", || {
        server.submit_with_retries(&["SET", "large", &value]);
        (snapshots() > before).then_some(())
    });
}

#[test]
#[ignore = "builds the last release, which takes minutes: cargo test --test server upgrading -- --ignored"]
fn a_held_single_server_goes_back_and_forth_and_upgrades_its_format_later() {
    let mut server = Cluster::launch(1, &[STANDALONE, "--hold-version"], None);
    let random = &mut StdRng::seed_from_u64(1);
    // The option stays during the downgrade, as in the manual.
    for (round, release) in (1..).zip([Release::Last, Release::Current, Release::Last, Release::Current]) {
        let scale = Scale { keys: 50, members: 50 };
        let mut lines = Vec::from_iter((0..2_000).map(|_| random_command(random, scale, IN_2096..IN_2096 + 9)));
        lines.extend((1..=round).map(|it| format!("ONCE token{it} INCR rounds")));
        let replies = pipeline(&mut server.standalone_client(0), &lines);
        assert_eq!(replies.last(), Some(&Value::Integer(round)));
        cause_snapshot(&server);
        restart_on(&mut server, 0, release);
    }

    server.set_options(&[]);
    restart_on(&mut server, 0, Release::Current);
    assert_eq!(server.disk_format(0), 11);
    assert_eq!(server.submit_with_retries(&["ONCE", "token1", "INCR", "rounds"]), Value::Integer(1));
}

#[test]
#[ignore = "builds the last release, which takes minutes: cargo test --test server upgrading -- --ignored"]
fn a_new_cluster_forms_from_both_releases_with_either_as_its_first_leader() {
    let mut unseen = vec![Release::Last, Release::Current];
    // The first election cannot be steered, but the release with two members wins it more often.
    for attempt in 0..30 {
        let Some(&wanted) = unseen.first() else { break };
        let mut releases = [wanted; 3];
        releases[2 - attempt % 3] = if wanted == Release::Last { Release::Current } else { Release::Last };
        let cluster = found(releases);
        let leader = cluster.leader();
        if cluster.client(leader).submit(&["INFO", "replication"]).text().contains("\nterm:1\r") {
            unseen.retain(|release| *release != releases[leader]);
        }
        under_scripts_and_transactions(cluster, |cluster| {
            lead_in_turn(cluster);
            // Each release reads what the cluster's first leader has logged.
            let swapped = releases.map(|it| if it == Release::Last { Release::Held } else { Release::Last });
            (0..3).for_each(|position| restart_on(cluster, position, swapped[position]));
            (0..3).for_each(|position| assert_eq!(cluster.disk_format(position), 10));
        });
    }
    assert_eq!(unseen, []);
}

#[test]
#[ignore = "builds the last release, which takes minutes: cargo test --test server upgrading -- --ignored"]
fn the_tools_of_each_release_work_with_the_servers_of_the_other() {
    for (tools, servers) in [(last_release(), Release::Current), (PROGRAM.into(), Release::Last)] {
        let cluster = found([servers; 3]);
        let at = format!("--at {}", cluster.running_addresses());
        let script = cluster.standalone_client(0).submit(&["SCRIPT", "LOAD", "return 1"]).text();
        assert_eq!(cluster.standalone_client(0).submit(&["HSET", "h", "a", "b"]), Value::Integer(1));
        let (backup, _) = dump(&tools, &at);
        for line in ["member transfer", "member verify", "member list"] {
            run_with_status(&mut command(&tools, &format!("{line} {at}")), 0);
        }
        for program in [last_release(), PROGRAM.into()] {
            cluster.submit_with_retries(&["FLUSHALL"]);
            cluster.submit_with_retries(&["SCRIPT", "FLUSH"]);
            run_with_input(&program, &format!("import - {at}"), &backup, 0);
            assert_eq!(cluster.submit_with_retries(&["EVALSHA", &script, "0"]), Value::Integer(1));
            assert_eq!(cluster.submit_with_retries(&["HGET", "h", "a"]), Value::bulk("b"));
        }
    }
}

/// Runs `update` while clients write, and checks that each of their writes has taken effect as promised.
fn under_scripts_and_transactions(mut cluster: Cluster, update: impl Fn(&mut Cluster)) {
    let (addresses, is_over) = (&cluster.addresses(), &AtomicBool::new(false));
    let names = ["one", "two", "three"];
    let (counts, acknowledged) = std::thread::scope(|scope| {
        let scripts = names.map(|name| scope.spawn(move || run_scripts(addresses, is_over, name)));
        let transactions = scope.spawn(|| run_transactions(addresses, is_over));
        update_and_end(&mut cluster, update, is_over);
        let counts = scripts.map(|it| it.join().expect("it works"));
        (counts, transactions.join().expect("it works"))
    });
    for (name, count) in names.into_iter().zip(counts) {
        let expected: Vec<Value> = (0..count).map(|it| Value::bulk(&it.to_string())).collect();
        assert!(count > 20 && elements(&cluster, name) == expected, "{name}: {count}");
        let counted = cluster.submit_with_retries(&["HGET", &format!("{name} counter"), "count"]);
        assert_eq!(counted.text(), count.to_string());
    }
    let left = elements(&cluster, "left");
    assert!(left == elements(&cluster, "right"));
    let mut stored = left.iter();
    assert!(acknowledged.len() > 20 && acknowledged.iter().all(|it| stored.any(|other| other == it)));
    cluster.run_member("verify");
}

#[test]
#[ignore = "builds the last release, which takes minutes: cargo test --test server upgrading -- --ignored"]
fn members_of_both_releases_stay_equal_under_random_commands() {
    let mut cluster = found([Release::Last; 3]);
    let random = &mut StdRng::seed_from_u64(1);
    for leader in [0, 1, 0, 2] {
        restart_on(&mut cluster, 0, Release::Current);
        cluster.run_member(&format!("transfer {}", leader + 1));
        assert_members_stay_equal(&cluster, random, 200);
    }
}

#[test]
#[ignore = "builds the last release, which takes minutes: cargo test --test server upgrading -- --ignored"]
fn a_cluster_that_the_last_release_holds_at_version_8_is_not_held_but_switched() {
    let mut cluster = found([Release::LastHeld; 3]);
    cluster.submit_with_retries(&["SET", "k", "kept"]);
    assert!(cluster.terminate(0).success());
    select(&mut cluster, Release::Held);
    cluster.spawn(0, &[]);
    assert_eq!(cluster.await_exit(0).code(), Some(2));
    cluster.await_log(0, "--hold-version cannot keep disk format 9");

    // The step that the refusal names.
    select(&mut cluster, Release::Last);
    cluster.restart(0);
    (1..3).for_each(|position| restart_on(&mut cluster, position, Release::Last));
    (0..3).for_each(|position| cluster.await_log(position, "contents have version 9 "));
    // The others now offer version 8, although the log has version 9.
    for (position, release) in [Release::Held, Release::LastHeld, Release::LastHeld].into_iter().enumerate() {
        restart_on(&mut cluster, position, release);
    }
    lead_in_turn(&cluster);
    assert_eq!(cluster.standalone_client(0).submit_line("DELEX k IFEQ kept"), Value::Integer(1));
}

/// Sends 100 random commands in each round, and compares the members. Each runs commands such as `SPOP` itself.
pub(crate) fn assert_members_stay_equal(cluster: &Cluster, random: &mut StdRng, rounds: usize) {
    const KEYS: u64 = 200;
    let mut clients = [0, 1].map(|position| cluster.standalone_client(position));
    for round in 0..rounds {
        // The first keys become large.
        let scale = if round % 5 == 0 { Scale { keys: 5, members: 600 } } else { Scale { keys: KEYS, members: 50 } };
        let mut lines: Vec<_> = (0..100).map(|_| random_command(random, scale, IN_2096..IN_2096 + 9)).collect();
        // A token stores its reply, and so the text of a score.
        lines.insert(0, format!("once {} zincrby scores {} m", random.random::<u64>(), random.random::<f64>()));
        lines.insert(80, "multi".to_owned());
        lines.push("exec".to_owned());
        pipeline(&mut clients[round % 2], &lines);
    }
    cluster.run_member("verify");
    for read in [
        "hgetall h#",
        "hscan h# 0",
        "lrange l# 0 -1",
        "smembers s#",
        "sscan s# 0",
        "zscan z# 0",
        "xrange x# - +",
        "zrange z# 0 -1 withscores",
        "memory usage h#",
        "memory usage z#",
        "object encoding s#",
    ] {
        let lines: Vec<_> = (0..KEYS).map(|key| read.replace('#', &key.to_string())).collect();
        assert_eq!(pipeline(&mut clients[0], &lines), pipeline(&mut clients[1], &lines), "{read}");
    }
}

fn pipeline(client: &mut Client, lines: &[String]) -> Vec<Value> {
    let requests = lines.iter().flat_map(|line| request(&line.split(' ').collect::<Vec<_>>()));
    client.send(&requests.collect::<Vec<_>>()).expect("a connection");
    lines.iter().map(|_| client.read().expect("a reply")).collect()
}
