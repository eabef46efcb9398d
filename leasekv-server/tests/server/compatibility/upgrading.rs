//! Tests of clusters in which some members run an earlier release, and others the current build.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use rand::SeedableRng;
use rand::rngs::StdRng;

use crate::backup::dump_at::{PROGRAM, command, dump, run_with_input};
use crate::child;
use crate::client::{Client, Value, request};
use crate::cluster::{Addresses, Cluster, STANDALONE, await_reply, wait_until};
use crate::operator::run_with_status;
use crate::random_commands::{Scale, random_command};

const COMMITS: &str = include_str!("../releases/commits.txt");
const FIRST_RELEASE: &str = "0.1.0-early";
const SECOND_RELEASE: &str = "0.1.0-late";
const THIRD_RELEASE: &str = "0.2.0";
const FOURTH_RELEASE: &str = "0.3.0";
const FIFTH_RELEASE: &str = "0.4.0";
const SIXTH_RELEASE: &str = "0.5.0";
const SEVENTH_RELEASE: &str = "0.6.0";
const EIGHTH_RELEASE: &str = "0.7.0";
const NINTH_RELEASE: &str = "0.8.0";
const TENTH_RELEASE: &str = "0.9.0";
const ELEVENTH_RELEASE: &str = "0.10.0";
const TWELFTH_RELEASE: &str = "0.11.0";
/// The releases that have today's log version and disk format.
const SAME_FORMATS: [&str; 6] =
    [SEVENTH_RELEASE, EIGHTH_RELEASE, NINTH_RELEASE, TENTH_RELEASE, ELEVENTH_RELEASE, TWELFTH_RELEASE];
/// The message that a server prints when it upgrades the log format. From then on, earlier releases cannot read the
/// data.
const FORMAT_UPGRADED: &str = "the log's contents have version 8";
/// The same message of the third and the fourth release.
const HAS_VERSION_5: &str = "the log's contents have version 5";
/// That of the fifth release.
const HAS_VERSION_6: &str = "the log's contents have version 6";
/// That of the sixth release.
const HAS_VERSION_7: &str = "the log's contents have version 7";
/// That of the seventh release.
const HAS_VERSION_8: &str = "the log's contents have version 8";

/// Returns the path of a release's server binary: the one in a variable such as `LEASEKV_RELEASE_e7062f87`, or else one
/// that is built from the Git history.
fn program_of(release: &str) -> PathBuf {
    static BUILDING: Mutex<()> = Mutex::new(());
    let commit = COMMITS.lines().find_map(|line| line.strip_prefix(release)?.strip_prefix(' ')).expect("a release");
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
    let selection: &[&str] = match release {
        FIRST_RELEASE => &["--no-default-features", "--features", "server"],
        _ => &["--package", "leasekv-server"],
    };
    // Use rustup's wrapper, if there is one. Without it, a dependency's `rust-toolchain.toml` would choose its compiler.
    let built = child::command("cargo")
        .envs(std::env::vars_os())
        .arg("build")
        .args(selection)
        .args(["--bin", "leasekv-server"])
        .env("CARGO_TARGET_DIR", directory.join("target"))
        .current_dir(&directory)
        .status();
    assert!(built.expect("cargo").success());
    program
}

/// Selects the binary for servers started from now on: that of `release`, or else the current build.
fn select_binary(cluster: &mut Cluster, release: Option<&str>) {
    let instead = release.map(|it| format!("shift; set -- '{}' \"$@\"; ", program_of(it).display()));
    cluster.set_shell_prelude(&instead.unwrap_or_default());
}

/// Creates a cluster of three members that run an earlier release, starting from empty directories.
fn old_cluster(release: &str) -> Cluster {
    let has_standalone_port = ![FIRST_RELEASE, SECOND_RELEASE].contains(&release);
    let mut cluster = Cluster::launch(3, if has_standalone_port { &[STANDALONE] } else { &[] }, None);
    if ![FIFTH_RELEASE, SIXTH_RELEASE].contains(&release) && !SAME_FORMATS.contains(&release) {
        cluster = cluster.with_peers();
    }
    for position in 0..3 {
        cluster.kill(position);
        fs::remove_dir_all(cluster.data_dir(position)).expect("a directory");
    }
    select_binary(&mut cluster, Some(release));
    (0..3).for_each(|position| cluster.spawn(position, &[]));
    cluster.leader();
    cluster
}

/// Restarts a member on `release`, or else on the current build. Waits until the member has
/// caught up with the leader.
fn restart_on_binary(cluster: &mut Cluster, position: usize, release: Option<&str>) {
    assert!(cluster.terminate(position).success());
    select_binary(cluster, release);
    cluster.restart(position);
    cluster.leader();
    let key = format!("replaced-{position}-{release:?}");
    let value = cluster.log(position).len().to_string();
    cluster.submit_with_retries(&["SET", &key, &value]);
    let mut client = cluster.client(position);
    client.submit(&["READONLY"]);
    await_reply("it has caught up", || client.submit(&["GET", &key]), &Value::bulk(&value));
}

/// Appends numbers to a list until `is_over` is set, and returns the acknowledged ones.
fn push(addresses: &Addresses, is_over: &AtomicBool, count: &AtomicU64) -> BTreeSet<String> {
    let (mut connection, mut acknowledged) = (None, BTreeSet::new());
    while !is_over.load(Ordering::Relaxed) {
        let number = count.fetch_add(1, Ordering::Relaxed).to_string();
        addresses.submit_with_retries(&mut connection, &["RPUSH", "all", &number]);
        acknowledged.insert(number);
    }
    acknowledged
}

#[test]
#[ignore = "builds the first release, which takes minutes: cargo test --test server upgrading -- --ignored"]
fn members_are_upgraded_one_by_one_and_back_until_the_last_one_is_new() {
    let mut cluster = old_cluster(FIRST_RELEASE);
    let addresses = cluster.addresses();
    let (is_over, count) = (AtomicBool::new(false), AtomicU64::new(0));
    let acknowledged = std::thread::scope(|scope| {
        let clients = [(); 4].map(|()| scope.spawn(|| push(&addresses, &is_over, &count)));
        let faults = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
            // Two members are upgraded, and then downgraded again.
            let old = Some(FIRST_RELEASE);
            for (position, release) in [(0, None), (1, None), (1, old), (0, old)] {
                restart_on_binary(&mut cluster, position, release);
                // Even an upgraded leader must refuse INCRBYFLOAT, because the members on the previous release could
                // not apply it.
                let reply = cluster.leader_client().submit(&["INCRBYFLOAT", "sum", "0.5"]);
                assert!(matches!(reply, Value::Error(_)), "{reply:?}");
            }
            (0..3).for_each(|position| assert!(!cluster.log(position).contains(FORMAT_UPGRADED)));
            (0..3).for_each(|position| restart_on_binary(&mut cluster, position, None));
            for position in 0..3 {
                wait_until("the log switches", || cluster.log(position).contains(FORMAT_UPGRADED).then_some(()));
            }
            let sum = cluster.submit_with_retries(&["INCRBYFLOAT", "sum", "0.5"]);
            assert_eq!(sum, Value::bulk("0.5"));
            (0..3).for_each(|position| restart_on_binary(&mut cluster, position, None));
        }));
        is_over.store(true, Ordering::Relaxed);
        let all = clients.map(|client| client.join().expect("it works"));
        if let Err(panic) = faults {
            std::panic::resume_unwind(panic);
        }
        all.into_iter().flatten().collect::<BTreeSet<String>>()
    });
    let there = cluster.submit_with_retries(&["LRANGE", "all", "0", "-1"]).into_list();
    let there: BTreeSet<String> = there.iter().map(Value::text).collect();
    let lost: Vec<&String> = acknowledged.difference(&there).collect();
    assert!(acknowledged.len() > 100 && lost.is_empty(), "lost: {lost:?}");

    // The log format has been upgraded, so the previous release must refuse to start, and say why.
    assert!(cluster.terminate(0).success());
    select_binary(&mut cluster, Some(FIRST_RELEASE));
    cluster.spawn(0, &[]);
    assert_eq!(cluster.await_exit(0).code(), Some(2));
    let log = cluster.log(0);
    let last = log.lines().last().unwrap_or_default();
    assert!(last.contains("format 9"), "{last}");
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

/// Updates all members while one of them holds the version, goes back, and then updates them for good.
fn update_with_a_rollback(cluster: &mut Cluster) {
    cluster.set_options(&["--hold-version"]);
    restart_on_binary(cluster, 0, None);
    cluster.set_options(&[]);
    (1..3).for_each(|position| restart_on_binary(cluster, position, None));
    cluster.assert_member_fails("verify", 1, "--hold-version");
    for position in (0..3).rev() {
        assert_eq!(cluster.disk_format(position), 5);
        restart_on_binary(cluster, position, Some(SECOND_RELEASE));
    }
    cluster.assert_member_fails("verify", 1, "older release");
    (0..3).for_each(|position| restart_on_binary(cluster, position, None));
    (0..3).for_each(|position| cluster.await_log(position, FORMAT_UPGRADED));
    cluster.run_member("verify");
    (0..3).for_each(|position| restart_on_binary(cluster, position, None));
}

/// Updates all members while one of them holds the version, goes back to the `earlier` release, and updates them for good.
/// In each mix of releases, each member leads once, the updated ones pass `assert_is_held`, and all have the same keys.
fn update_from(cluster: &mut Cluster, earlier: &str, assert_is_held: fn(&Cluster, usize)) {
    let mut is_updated = [false; 3];
    let steps = [(None, true), (Some(earlier), false), (None, false)];
    for (release, holds, position) in steps.into_iter().flat_map(|(it, holds)| (0..3).map(move |at| (it, holds, at))) {
        cluster.set_options(if holds && position == 2 { &["--hold-version"] } else { &[] });
        restart_on_binary(cluster, position, release);
        is_updated[position] = release.is_none();
        let switches = !holds && is_updated == [true; 3];
        for id in (1..=3).filter(|_| !switches) {
            cluster.run_member(&format!("transfer {id}"));
            (0..3).filter(|at| is_updated[*at]).for_each(|at| assert_is_held(cluster, at));
        }
        cluster.run_member("verify");
    }
    (0..3).for_each(|position| cluster.await_log(position, FORMAT_UPGRADED));
    (0..3).for_each(|position| cluster.assert_has_switched(position));

    if SAME_FORMATS.contains(&earlier) {
        // It has today's formats, so a member can still go back.
        return restart_on_binary(cluster, 0, Some(earlier));
    }
    assert!(cluster.terminate(0).success());
    select_binary(cluster, Some(earlier));
    cluster.spawn(0, &[]);
    assert_eq!(cluster.await_exit(0).code(), Some(2));
    assert!(cluster.log(0).lines().last().is_some_and(|last| last.contains("format 9")), "{}", cluster.log(0));
    select_binary(cluster, None);
    cluster.restart(0);
}

#[test]
#[ignore = "builds the second release, which takes minutes: cargo test --test server upgrading -- --ignored"]
fn an_update_from_the_second_release_loses_nothing() {
    let cluster = old_cluster(SECOND_RELEASE);
    (0..3).for_each(|position| cluster.await_log(position, "contents have version 4"));
    update_under_scripts_and_transactions(cluster, update_with_a_rollback);
}

#[test]
#[ignore = "builds the third release, which takes minutes: cargo test --test server upgrading -- --ignored"]
fn an_update_from_the_third_release_loses_nothing() {
    let cluster = old_cluster(THIRD_RELEASE);
    (0..3).for_each(|position| cluster.await_log(position, HAS_VERSION_5));
    update_under_scripts_and_transactions(cluster, |it| {
        update_from(it, THIRD_RELEASE, Cluster::assert_has_not_switched)
    });
}

#[test]
#[ignore = "builds the fourth release, which takes minutes: cargo test --test server upgrading -- --ignored"]
fn an_update_from_the_fourth_release_loses_nothing() {
    let cluster = old_cluster(FOURTH_RELEASE);
    (0..3).for_each(|position| cluster.await_log(position, HAS_VERSION_5));
    update_under_scripts_and_transactions(cluster, |it| {
        update_from(it, FOURTH_RELEASE, Cluster::assert_has_not_switched)
    });
}

#[test]
#[ignore = "builds the fifth release, which takes minutes: cargo test --test server upgrading -- --ignored"]
fn an_update_from_the_fifth_release_loses_nothing() {
    let cluster = old_cluster(FIFTH_RELEASE);
    (0..3).for_each(|position| cluster.await_log(position, HAS_VERSION_6));
    let assert_is_held = |cluster: &Cluster, position| assert_eq!(cluster.disk_format(position), 7);
    update_under_scripts_and_transactions(cluster, |it| update_from(it, FIFTH_RELEASE, assert_is_held));
}

#[test]
#[ignore = "builds the sixth release, which takes minutes: cargo test --test server upgrading -- --ignored"]
fn an_update_from_the_sixth_release_loses_nothing() {
    let cluster = old_cluster(SIXTH_RELEASE);
    (0..3).for_each(|position| cluster.await_log(position, HAS_VERSION_7));
    let assert_is_held = |cluster: &Cluster, position| assert_eq!(cluster.disk_format(position), 8);
    update_under_scripts_and_transactions(cluster, |it| update_from(it, SIXTH_RELEASE, assert_is_held));
}

#[test]
#[ignore = "builds the seventh release, which takes minutes: cargo test --test server upgrading -- --ignored"]
fn an_update_from_the_seventh_release_loses_nothing() {
    update_with_the_same_formats(SEVENTH_RELEASE);
}

#[test]
#[ignore = "builds the eighth release, which takes minutes: cargo test --test server upgrading -- --ignored"]
fn an_update_from_the_eighth_release_loses_nothing() {
    update_with_the_same_formats(EIGHTH_RELEASE);
}

#[test]
#[ignore = "builds the ninth release, which takes minutes: cargo test --test server upgrading -- --ignored"]
fn an_update_from_the_ninth_release_loses_nothing() {
    update_with_the_same_formats(NINTH_RELEASE);
}

#[test]
#[ignore = "builds the tenth release, which takes minutes: cargo test --test server upgrading -- --ignored"]
fn an_update_from_the_tenth_release_loses_nothing() {
    update_with_the_same_formats(TENTH_RELEASE);
}

#[test]
#[ignore = "builds the eleventh release, which takes minutes: cargo test --test server upgrading -- --ignored"]
fn an_update_from_the_eleventh_release_loses_nothing() {
    update_with_the_same_formats(ELEVENTH_RELEASE);
}

#[test]
#[ignore = "builds the twelfth release, which takes minutes: cargo test --test server upgrading -- --ignored"]
fn an_update_from_the_twelfth_release_loses_nothing() {
    update_with_the_same_formats(TWELFTH_RELEASE);
}

fn update_with_the_same_formats(release: &str) {
    let cluster = old_cluster(release);
    (0..3).for_each(|position| cluster.await_log(position, HAS_VERSION_8));
    let assert_is_held = |cluster: &Cluster, position| assert_eq!(cluster.disk_format(position), 9);
    update_under_scripts_and_transactions(cluster, |it| update_from(it, release, assert_is_held));
}

#[test]
#[ignore = "builds the third release, which takes minutes: cargo test --test server upgrading -- --ignored"]
fn the_tools_of_the_third_release_work_with_these_servers_and_the_reverse() {
    let (old, mut cluster) = (program_of(THIRD_RELEASE), old_cluster(THIRD_RELEASE));
    (0..3).for_each(|position| cluster.await_log(position, HAS_VERSION_5));
    let mut client = cluster.leader_client();
    for words in ["SET a 1", "SCRIPT LOAD return(1)", "CONFIG SET notify-keyspace-events Ex", "SELECT 2", "HSET h a b"]
    {
        let reply = client.submit_line(words);
        assert!(!matches!(reply, Value::Error(_)), "{words}: {reply:?}");
    }
    let at = format!("--at {}", cluster.running_addresses());
    let own = format!("--data {} --listen {}", cluster.data_dir(0).display(), cluster.address(0));
    let (released, _) = dump(&old, &own);
    for options in [&own, &at] {
        let (backup, said) = dump(PROGRAM, options);
        assert!(backup == released && said.contains("this backup has format 1"), "{said}");
    }
    cluster.run_member("verify");

    (0..3).for_each(|position| cluster.kill(position));
    select_binary(&mut cluster, None);
    // The old `--dump` reads the directory.
    cluster.set_options(&["--hold-version"]);
    (0..3).for_each(|position| cluster.restart(position));
    cluster.submit_with_retries(&["GET", "a"]);
    assert!(dump(&old, &own).0 == released);
    run_with_status(&mut command(&old, &format!("member verify {at}")), 0);
    let (backup, _) = dump(PROGRAM, &at);
    assert!(run_with_input(&old, "--check-backup -", &backup, 1).contains("a later release has written it"));

    cluster.submit_with_retries(&["FLUSHALL"]);
    assert!(run_with_input(&old, &format!("import - {at}"), &released, 0).contains("restored 2 keys"));
    let target = old_cluster(THIRD_RELEASE);
    (0..3).for_each(|position| target.await_log(position, HAS_VERSION_5));
    run_with_input(PROGRAM, &format!("import - --at {}", target.running_addresses()), &backup, 0);
    let script = cluster.leader_client().submit(&["SCRIPT", "LOAD", "return(1)"]).text();
    assert_eq!(target.submit_with_retries(&["EVALSHA", &script, "0"]), Value::Integer(1));
    assert_eq!(target.submit_with_retries(&["GET", "a"]), Value::bulk("1"));
}

fn update_under_scripts_and_transactions(mut cluster: Cluster, update: impl Fn(&mut Cluster)) {
    let (addresses, is_over) = (&cluster.addresses(), &AtomicBool::new(false));
    let names = ["one", "two", "three"];
    let (counts, acknowledged) = std::thread::scope(|scope| {
        let scripts = names.map(|name| scope.spawn(move || run_scripts(addresses, is_over, name)));
        let transactions = scope.spawn(|| run_transactions(addresses, is_over));
        // Servers end with the thread that has started them, so the update runs on this one.
        let updated = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| update(&mut cluster)));
        is_over.store(true, Ordering::Relaxed);
        updated.expect("the update works");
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

/// The fifth release packs no collections.
#[test]
#[ignore = "builds the fifth release, which takes minutes: cargo test --test server upgrading -- --ignored"]
fn members_of_the_fifth_release_stay_equal_under_random_commands() {
    assert_equal_under_random_commands(FIFTH_RELEASE, HAS_VERSION_6);
}

#[test]
#[ignore = "builds the sixth release, which takes minutes: cargo test --test server upgrading -- --ignored"]
fn members_of_the_sixth_release_stay_equal_under_random_commands() {
    assert_equal_under_random_commands(SIXTH_RELEASE, HAS_VERSION_7);
}

#[test]
#[ignore = "builds the seventh release, which takes minutes: cargo test --test server upgrading -- --ignored"]
fn members_of_the_seventh_release_stay_equal_under_random_commands() {
    assert_equal_under_random_commands(SEVENTH_RELEASE, HAS_VERSION_8);
}

#[test]
#[ignore = "builds the eighth release, which takes minutes: cargo test --test server upgrading -- --ignored"]
fn members_of_the_eighth_release_stay_equal_under_random_commands() {
    assert_equal_under_random_commands(EIGHTH_RELEASE, HAS_VERSION_8);
}

#[test]
#[ignore = "builds the ninth release, which takes minutes: cargo test --test server upgrading -- --ignored"]
fn members_of_the_ninth_release_stay_equal_under_random_commands() {
    assert_equal_under_random_commands(NINTH_RELEASE, HAS_VERSION_8);
}

#[test]
#[ignore = "builds the tenth release, which takes minutes: cargo test --test server upgrading -- --ignored"]
fn members_of_the_tenth_release_stay_equal_under_random_commands() {
    assert_equal_under_random_commands(TENTH_RELEASE, HAS_VERSION_8);
}

#[test]
#[ignore = "builds the eleventh release, which takes minutes: cargo test --test server upgrading -- --ignored"]
fn members_of_the_eleventh_release_stay_equal_under_random_commands() {
    assert_equal_under_random_commands(ELEVENTH_RELEASE, HAS_VERSION_8);
}

#[test]
#[ignore = "builds the twelfth release, which takes minutes: cargo test --test server upgrading -- --ignored"]
fn members_of_the_twelfth_release_stay_equal_under_random_commands() {
    assert_equal_under_random_commands(TWELFTH_RELEASE, HAS_VERSION_8);
}

/// `has_switched` is the release's message about its log version.
fn assert_equal_under_random_commands(release: &str, has_switched: &str) {
    let mut cluster = old_cluster(release);
    (0..3).for_each(|position| cluster.await_log(position, has_switched));
    let random = &mut StdRng::seed_from_u64(1);
    for leader in [0, 1, 0, 2] {
        restart_on_binary(&mut cluster, 0, None);
        cluster.run_member(&format!("transfer {}", leader + 1));
        assert_members_stay_equal(&cluster, random, 200);
    }
}

/// Sends 100 random commands in each round, and compares the members. Each runs commands such as `SPOP` itself.
pub(crate) fn assert_members_stay_equal(cluster: &Cluster, random: &mut StdRng, rounds: usize) {
    const KEYS: u64 = 200;
    const IN_2096: u64 = 4_000_000_000_000;
    let mut clients = [0, 1].map(|position| cluster.standalone_client(position));
    for round in 0..rounds {
        // The first keys become large.
        let scale = if round % 5 == 0 { Scale { keys: 5, members: 600 } } else { Scale { keys: KEYS, members: 50 } };
        let mut lines: Vec<_> = (0..100).map(|_| random_command(random, scale, IN_2096..IN_2096 + 9)).collect();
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
