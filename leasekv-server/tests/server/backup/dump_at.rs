//! Tests of `--dump --at`, of what a backup says about itself, and of what it has besides keys.

use std::fs;
use std::io::{BufRead, BufReader, Read, Seek, Write};
use std::net::TcpListener;
use std::path::Path;
use std::process::{Child, Command, Output, Stdio};

use rustix::process::Signal;

use crate::addresses::free_addresses;
use crate::certificates::Authority;
use crate::child;
use crate::client::{Client, Value, assert_matches};
use crate::cluster::{Cluster, STANDALONE, wait_until};
use crate::operator::run_with_status;

pub(crate) const PROGRAM: &str = env!("CARGO_BIN_EXE_leasekv-server");

/// Returns a command of `program` with the arguments in `line`.
pub(crate) fn command(program: impl AsRef<Path>, line: &str) -> Command {
    let mut command = child::command(program.as_ref());
    command.args(line.split(' '));
    command
}

/// Runs a dump that must succeed. Returns the backup and the messages.
#[track_caller]
pub(crate) fn dump(program: impl AsRef<Path>, options: &str) -> (Vec<u8>, String) {
    let Output { status, stdout, stderr } = command(program, &format!("--dump {options}")).output().expect("it runs");
    let said = String::from_utf8_lossy(&stderr).into_owned();
    assert!(status.success(), "{said}");
    (stdout, said)
}

/// Runs a command with a backup as its standard input, checks its exit status, and returns all that it has printed.
#[track_caller]
pub(crate) fn run_with_input(program: impl AsRef<Path>, line: &str, backup: &[u8], status: i32) -> String {
    let mut file = tempfile::tempfile().expect("a file");
    file.write_all(backup).and_then(|()| file.rewind()).expect("a file");
    run_with_status(command(program, line).stdin(file), status)
}

fn check(backup: &[u8]) -> Vec<String> {
    run_with_input(PROGRAM, "--check-backup -", backup, 0).lines().map(str::to_owned).collect()
}

fn index(label: &[String]) -> u64 {
    label[3].strip_prefix("log index: ").and_then(|it| it.parse().ok()).expect("an index")
}

fn has(backup: &[u8], word: &str) -> bool {
    String::from_utf8_lossy(backup).contains(&format!("\r\n{word}\r\n"))
}

#[test]
fn a_backup_names_its_time_cluster_index_and_origin() {
    let today = || run_with_status(child::command("date").args(["-u", "+time: %FT%TZ"]), 0).trim().to_owned();
    let mut cluster = Cluster::with_data(3, &["--cluster", "c0ffee"]);
    let follower = (cluster.leader() + 1) % 3;
    assert!(cluster.terminate(follower).success());
    cluster.submit_with_retries(&["SET", "later", "1"]);

    // The first address is that of the stopped member.
    let before = today();
    let (backup, said) = dump(PROGRAM, &format!("--at {},{}", cluster.address(follower), cluster.running_addresses()));
    let (present, leader) = (check(&backup), cluster.leader());
    assert!(!said.contains("warning"), "{said}");
    assert_eq!(present[0], "the standard input: the backup is whole, with 2 keys");
    assert!((before..=today()).contains(&present[1]), "{present:?}");
    assert!(present[2].starts_with("cluster: 00000000000000000000000000c0ffee, random ID "), "{present:?}");
    assert_eq!(present[4], format!("origin: the leader, member 000{} at {}", leader + 1, cluster.address(leader)));

    let directory = cluster.data_dir(follower).display().to_string();
    let (backup, said) = dump(PROGRAM, &format!("--data {directory}"));
    let old = check(&backup);
    let origin = format!("the directory {directory} of the stopped member 000{}, whose log ends at 2", follower + 1);
    assert!(said.contains("warning") && said.contains(&origin) && said.contains("--dump --at"), "{said}");
    assert!(old[0].ends_with("with 1 key") && old[4].starts_with(&format!("origin: {origin}")), "{old:?}");
    assert!(old[2] == present[2] && (1..index(&present)).contains(&index(&old)), "{old:?} {present:?}");
}

#[test]
fn a_dump_follows_a_failover_and_fails_without_a_majority() {
    let mut cluster = Cluster::with_data(3, &[]);
    let old = cluster.leader();
    let (one, other) = ((old + 1) % 3, (old + 2) % 3);
    cluster.kill(old);
    assert!(has(&dump(PROGRAM, &format!("--at {}", cluster.address(one))).0, "first"));
    cluster.submit_with_retries(&["SET", "later", "1"]);
    for position in [one, other] {
        assert!(has(&dump(PROGRAM, &format!("--at {}", cluster.address(position))).0, "later"));
    }
    // This leader cannot know whether the two others have gone on without it.
    let leader = cluster.leader();
    cluster.signal(if leader == one { other } else { one }, Signal::STOP);
    let line = format!("--dump --timeout 1 --at {}", cluster.address(leader));
    let output = wait_until("the follower is stopped", || {
        Some(command(PROGRAM, &line).output().expect("it runs")).filter(|it| !it.status.success())
    });
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.code() == Some(2) && output.stdout.is_empty() && said.contains("no leader"), "{said}");
}

#[test]
fn a_dump_from_elsewhere_needs_only_the_password_and_the_authority() {
    let directory = tempfile::tempdir().expect("a directory");
    let [cert, key, ca, password] =
        ["cert", "key", "ca", "password"].map(|name| directory.path().join(name).display().to_string());
    let authority = Authority::new();
    authority.issue(directory.path(), "127.0.0.1");
    fs::write(&password, "secret\n").expect("a file");
    let options = ["--tls-cert", &cert, "--tls-key", &key, "--password-file", &password, STANDALONE];
    let cluster = Cluster::start_with(1, &options, Some(authority.client_config()));
    let (at, secrets) = (cluster.address(0), format!("--tls-ca {ca} --password-file {password}"));
    assert!(check(&dump(PROGRAM, &format!("--at {at} {secrets}")).0)[0].ends_with("with 0 keys"));
    cluster.standalone_client(0);
    for (line, expected) in [
        (format!("--dump --at {at} --tls-ca {ca}"), "needs its password"),
        (format!("--dump --at {at} --password-file {password}"), "--tls-ca FILE is needed"),
        (format!("--dump --at {} {secrets}", cluster.standalone_address(0)), "use the address of --listen"),
    ] {
        let said = run_with_status(&mut command(PROGRAM, &line), 2);
        assert!(said.contains(expected) && said.lines().count() == 1, "{line}: {said}");
    }
    let said = run_with_status(&mut command(PROGRAM, &format!("--dump --timeout 1 --at {}", free_addresses(1)[0])), 2);
    let last = said.lines().last().unwrap_or_default();
    assert!(last.contains("cannot be reached") && last.contains("(--timeout)"), "{said}");
}

/// Starts a tool, and waits until it has said that it cannot reach each of `addresses`.
fn waiting_for(line: &str, addresses: &[&str]) -> Child {
    let mut tool = command(PROGRAM, line).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("it runs");
    let mut said = BufReader::with_capacity(1, tool.stderr.as_mut().expect("a pipe")).lines().map_while(Result::ok);
    for address in addresses {
        let said = said.find(|line| !line.starts_with("checked ")).expect("a line");
        assert!(
            said.starts_with("waiting") && said.contains("cannot be reached") && said.contains(address),
            "{line}: {said}"
        );
    }
    tool
}

#[track_caller]
fn assert_prints(tool: Child, expected: &str) {
    let output = tool.wait_with_output().expect("it ends");
    assert!(output.status.success() && String::from_utf8_lossy(&output.stdout).contains(expected), "{output:?}");
}

#[test]
fn tools_name_each_unreachable_member_and_wait_for_the_start() {
    let mut cluster = Cluster::with_data(3, &[]);
    let mut file = tempfile::NamedTempFile::new().expect("a file");
    file.write_all(&cluster.dump(0)).expect("a file");
    cluster.submit_with_retries(&["FLUSHALL"]);
    let at = cluster.running_addresses();
    (0..3).for_each(|position| cluster.kill(position));
    let import = format!("import {}", file.path().display());
    let tools =
        [("--dump", "ECHO"), ("member list", "0001"), ("member verify", "the same keys"), (&import, "restored 1 key")];
    let addresses: Vec<&str> = at.split(',').collect();
    let tools =
        tools.map(|(line, expected)| (waiting_for(&format!("{line} --timeout 60 --at {at}"), &addresses), expected));
    (0..3).for_each(|position| cluster.restart(position));
    for (tool, expected) in tools {
        assert_prints(tool, expected);
    }

    let follower = (cluster.leader() + 1) % 3;
    cluster.kill(follower);
    let line = format!("member verify --timeout 60 --at {}", cluster.running_addresses());
    let tool = waiting_for(&line, &[addresses[follower]]);
    cluster.restart(follower);
    assert_prints(tool, "the same keys");
}

#[test]
fn a_dump_waits_for_the_server_that_has_locked_its_directory() {
    let mut cluster = Cluster::with_data(1, &[]);
    cluster.kill(0);
    // A server holds the lock while it reads its directory, and listens only then.
    let lock = fs::File::open(cluster.data_dir(0).join("lock")).expect("a file");
    lock.lock().expect("it is free");
    let address = cluster.address(0).to_string();
    let options = format!("--id 1 --peers 1={address} --listen {address} --data {}", cluster.data_dir(0).display());
    let tool = waiting_for(&format!("--dump --timeout 60 {options}"), &[&address]);
    // Closing is not enough while a child that another test is starting has a copy of the file.
    lock.unlock().expect("it is locked");
    cluster.restart(0);
    assert_prints(tool, "kept");
}

/// A leader that hands over closes its clients' connections, and redirects new ones.
#[test]
fn a_dump_with_one_address_waits_through_a_hand_over() {
    let (cluster, former) = (Cluster::with_data(1, &[]), TcpListener::bind("127.0.0.1:0").expect("a port"));
    let line = format!("--dump --at {}", former.local_addr().expect("an address"));
    let tool = command(PROGRAM, &line).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("it runs");
    let redirect = format!("+PONG\r\n$2\r\nno\r\n-MOVED 0 {}\r\n", cluster.address(0));
    std::thread::spawn(move || {
        drop(former.accept());
        let mut connection = former.accept().expect("a client").0;
        connection.write_all(redirect.as_bytes()).expect("it is read");
        connection.read_to_end(&mut Vec::new())
    });
    assert_prints(tool, "kept");
}

#[test]
fn loaded_scripts_and_the_setting_for_notifications_are_restored() {
    let mut source = Cluster::with_data(1, &[]);
    let mut client = source.client(0);
    client.submit(&["SET", "first", "kept", "EX", "1000"]);
    client.submit(&["EVAL", "return 'evaluated'", "0"]);
    let text = format!("return 42 --{}", "-".repeat(2_000));
    let script = client.submit(&["SCRIPT", "LOAD", &text]).text();
    assert_eq!(client.submit(&["CONFIG", "SET", "notify-keyspace-events", "Ex"]), Value::ok());

    let running = source.dump(0);
    source.kill(0);
    for (backup, is_piped) in [(&running, false), (&running, true), (&source.dump(0), false)] {
        assert!(!has(backup, "return 'evaluated'"));
        let mut target = Cluster::with_data(1, &[]);
        let mut client = target.client(0);
        client.submit(&["FLUSHALL"]);
        if is_piped {
            client.send(&[backup, &b"PING\r\n"[..]].concat()).expect("it is read");
            while client.read().expect("a reply") != Value::Simple("PONG".to_owned()) {}
        } else {
            let said = run_with_input(PROGRAM, &format!("import - --at {}", target.address(0)), backup, 0);
            assert!(said.contains("restored 1 key"), "{said}");
        }
        target.kill(0);
        target.restart(0);
        assert_eq!(target.submit_with_retries(&["EVALSHA", &script, "0"]), Value::Integer(42));
        assert_matches!(target.submit_with_retries(&["TTL", "first"]), Value::Integer(1..));
        let setting = target.client(0).submit(&["CONFIG", "GET", "notify-keyspace-events"]);
        assert_eq!(setting, Value::List(vec![Value::bulk("notify-keyspace-events"), Value::bulk("xE")]));
    }
    let small = Cluster::start(1, &["--max-request", "1024"]);
    let said = run_with_input(PROGRAM, &format!("import - --at {}", small.address(0)), &running, 1);
    assert!(said.contains("a script of 2012 bytes exceeds the target's --max-request"), "{said}");
}

/// Starts a server and four dumps that nobody reads, and checks that a fifth is refused.
fn stalled_dumps() -> (Cluster, [Client; 4]) {
    let cluster = Cluster::with_data(1, &[]);
    for key in ["a", "b"] {
        cluster.submit_with_retries(&["SETRANGE", key, "16000000", "x"]);
    }
    let stalled = [(); 4].map(|()| {
        let mut client = cluster.client(0);
        assert_matches!(client.submit(&["LEASEKV.DUMP", "FULL", "16777216"]), Value::Bulk(_));
        client
    });
    let said = run_with_status(&mut command(PROGRAM, &format!("--dump --at {}", cluster.address(0))), 2);
    assert!(said.contains("too many dumps"), "{said}");
    (cluster, stalled)
}

fn listed_dumps(cluster: &Cluster) -> Vec<String> {
    let list = cluster.client(0).submit(&["CLIENT", "LIST"]).text();
    list.lines().filter(|line| line.contains(" cmd=leasekv.dump ")).map(str::to_owned).collect()
}

#[test]
fn dumps_are_listed_as_clients_and_can_be_killed() {
    let (cluster, _stalled) = stalled_dumps();
    let listed = listed_dumps(&cluster);
    assert_eq!(listed.len(), 4);
    let id = listed[0].split([' ', '=']).nth(1).expect("an ID");
    assert_eq!(cluster.client(0).submit(&["CLIENT", "KILL", "ID", id]), Value::Integer(1));
    wait_until("it has ended", || (listed_dumps(&cluster).len() == 3).then_some(()));
    assert!(cluster.dump(0).len() > 32_000_000);
}

#[test]
#[ignore = "slow"]
fn dumps_that_nobody_reads_end_after_a_minute() {
    let (cluster, _stalled) = stalled_dumps();
    std::thread::sleep(std::time::Duration::from_secs(30));
    wait_until("all have ended", || {
        (cluster.log(0).matches("it has read nothing for 60 s").count() == 4).then_some(())
    });
    assert!(listed_dumps(&cluster).is_empty());
    assert!(cluster.dump(0).len() > 32_000_000);
}
