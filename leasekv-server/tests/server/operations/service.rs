//! The server as a service: what it tells systemd and its journal, and what it says about its options and its machine.

use std::fs::{self, File};
use std::net::TcpListener;
use std::os::unix::fs::{MetadataExt, chown};
use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use crate::child;
use crate::client::Value;
use crate::cluster::Cluster;

/// A server that notifies the socket `notify` in its working directory.
fn server(directory: &Path, options: &str) -> Command {
    let mut command = child::command(env!("CARGO_BIN_EXE_leasekv-server"));
    command.current_dir(directory).env("NOTIFY_SOCKET", "notify").args(options.split(' '));
    command
}

/// Runs a server until it is ready, and returns its log, which it takes for the journal.
fn journal_of_start(directory: &Path, options: &str) -> String {
    let socket = UnixDatagram::bind(directory.join("notify")).expect("a socket");
    socket.set_read_timeout(Some(Duration::from_secs(60))).expect("a socket");
    let log = File::create(directory.join("journal")).expect("a file");
    let stream = log.metadata().map(|it| format!("{}:{}", it.dev(), it.ino())).expect("a file");
    let mut process = server(directory, options).env("JOURNAL_STREAM", stream).stderr(log).spawn().expect("a program");
    let mut message = [0; 7];
    let received = socket.recv(&mut message);
    rustix::process::kill_process(rustix::process::Pid::from_child(&process), rustix::process::Signal::TERM)
        .expect("it runs");
    process.wait().expect("it ends");
    let log = fs::read_to_string(directory.join("journal")).expect("a file");
    assert_eq!(&message, b"READY=1", "{received:?}: {log}");
    log
}

#[test]
fn the_start_is_reported_without_waiting_for_other_members() {
    let silent = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").expect("a port"));
    let [own, other] = silent.each_ref().map(|it| it.local_addr().expect("an address"));
    for cluster in [format!("--members {own},{other}"), format!("--join {other}"), format!("--id 1 --peers 2={other}")]
    {
        let directory = tempfile::tempdir().expect("a directory");
        journal_of_start(directory.path(), &format!("--data d --listen 127.0.0.1:0 --advertise {own} {cluster}"));
    }
}

#[test]
fn the_journal_gets_priorities() {
    let directory = tempfile::tempdir().expect("a directory");
    fs::write(directory.path().join("secret"), "one\ntwo\n").expect("a file");
    let log = journal_of_start(directory.path(), "--data d --listen 127.0.0.1:0 --password-file secret");
    assert!(log.starts_with("<4>--password-file secret: line 2 has more text"), "{log}");
    assert!(
        log.lines().all(|line| line.starts_with('<')) && log.contains("<6>listening") && !log.contains("keys:"),
        "{log}"
    );
}

#[test]
fn a_limit_that_lets_no_script_write_gets_a_warning() {
    let directory = tempfile::tempdir().expect("a directory");
    let options = "--keep-history 1m --max-memory 512b --max-outcome 0 --max-history 512k --disk-reserve 0";
    let log = journal_of_start(directory.path(), &format!("--data d --listen 127.0.0.1:0 {options}"));
    assert!(log.contains("<4>--max-outcome 0 is read as 0 bytes") && log.matches("is read as").count() == 1, "{log}");
}

#[test]
fn new_files_belong_to_the_owner_of_the_directory() {
    let directory = tempfile::tempdir().expect("a directory");
    let data = directory.path().join("d");
    fs::create_dir(&data).expect("a directory");
    // Only root can give it away.
    let _ = chown(&data, Some(65_534), None);
    journal_of_start(directory.path(), "--data d --listen 127.0.0.1:0");
    let owner = |name: &str| data.join(name).metadata().expect("a file").uid();
    assert_eq!(["lock", "header", "history", "log-000000000001"].map(owner), [owner("."); 4]);
}

#[test]
fn only_a_start_that_may_still_succeed_asks_for_another_attempt() {
    let (directory, other) =
        (tempfile::tempdir().expect("a directory"), TcpListener::bind("127.0.0.1:0").expect("a port"));
    let taken = other.local_addr().expect("an address");
    fs::write(directory.path().join("file"), "maxmemory = 1gb").expect("a file");
    for (name, header) in [("damaged", "leasekv"), ("newer", "leasekv directory, format 999\n")] {
        fs::create_dir(directory.path().join(name)).expect("a directory");
        fs::write(directory.path().join(name).join("header"), header).expect("a file");
    }
    fs::write(directory.path().join("quoted"), "reads = (os error 2)").expect("a file");
    let waiting = format!("--data d --advertise {taken} --members {taken} --listen-standalone {taken}");
    for (options, status, said) in [
        (&*waiting, 2, "in use"),
        (&format!("--data d --http {taken}"), 2, "in use"),
        ("--data d --maxmemory 1gb", 2, "a similar argument exists: '--max-memory'"),
        ("--config file", 2, "did you mean max-memory?"),
        ("--data d --reads fast", 2, "expected lease or quorum"),
        ("--data ~/kv", 2, "give the full path"),
        ("--data damaged", 2, "durable data is lost"),
        ("--data newer", 2, "written for format 999"),
        ("--config quoted", 2, "expected lease or quorum"),
        ("--config later", 75, "--config later"),
        ("--data d --tls-cert later --tls-key later", 75, "later"),
        ("--data d --password-file ./later", 75, "--password-file ./later"),
        ("--data file/d", 75, "file/d"),
    ] {
        let mut command = server(directory.path(), &format!("--listen 127.0.0.1:0 {options}"));
        let output = command.env("JOURNAL_STREAM", "1:1").output().expect("a program");
        let text = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.code() == Some(status) && text.contains(said) && !text.contains("<3>"), "{output:?}");
        assert_eq!(command.env_remove("NOTIFY_SOCKET").output().expect("a program").status.code(), Some(2));
    }
}

#[test]
fn only_a_member_with_peers_warns_of_a_memory_limit_below_twice_max_memory_and_it_runs() {
    for (members, limit_mib, warnings) in [(2, 1_023, 1), (2, 1_024, 0), (1, 1_023, 0)] {
        let mut cluster = Cluster::start(members, &["--max-memory", "512mb"]);
        cluster.kill(0);
        let count = |cluster: &Cluster| cluster.log(0).matches("raise the limit to 1892 MiB").count();
        cluster.set_shell_prelude(&format!("ulimit -d {};", limit_mib << 10));
        cluster.restart(0);
        assert_eq!(cluster.submit_with_retries(&["SET", "a", "1"]), Value::ok());
        assert_eq!(count(&cluster), warnings, "{members} members, {limit_mib} MiB");
    }
}
