//! Real clients log in as the manual's users, through failovers and a change of their passwords. `queues` has the job queues.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::os::unix::process::CommandExt;
use std::process::Stdio;

use libtest_mimic::Trial;
use rustix::process::Signal;
use tempfile::NamedTempFile;

use super::queues::Process;
use super::{interpreter, node_packages, path_of, python_modules, run};
use crate::addresses::free_addresses;
use crate::child;
use crate::cluster::{Cluster, users_of_manual, wait_until};
use crate::needs::Need;

const EXPORTER: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/../target/prometheus-redis-exporter/usr/bin/prometheus-redis-exporter");

pub(super) fn trials() -> [Trial; 4] {
    [
        node_packages(&["ioredis", "redis"])
            .trial("users/users.js", || sentinel_and_cluster_clients_work("node", "users.js")),
        python_modules(interpreter("python3"), &["redis"])
            .trial("users/users.py", || sentinel_and_cluster_clients_work("python3", "users.py")),
        Need::NOTHING.trial("users/backup", backups_work),
        Need::probe("redis_exporter", child::command(EXPORTER).arg("-version"))
            .trial("users/exporter", the_exporter_works),
    ]
}

/// The situation in which clients must work.
#[derive(Clone, Copy)]
struct Stage {
    /// The end of all passwords.
    suffix: &'static str,
    leader: usize,
    /// Whether the former leader is frozen.
    is_frozen: bool,
}

/// Calls `check` at first, after a leader has frozen, after one was killed, and after a change of the passwords. The log
/// may then have refusals only for the key `foreign`.
fn play(mut check: impl FnMut(&Cluster, Stage)) {
    let mut cluster = Cluster::with_users(3, users_of_manual(), &[]);
    let first = Stage { suffix: "PASSWORD", leader: cluster.leader(), is_frozen: false };
    check(&cluster, first);
    cluster.signal(first.leader, Signal::STOP);
    let leads =
        |position| cluster.client(position).submit(&["INFO", "replication"]).text().contains("raft_role:leader");
    let leader = wait_until("another leads", || (0..3).find(|&position| position != first.leader && leads(position)));
    check(&cluster, Stage { leader, is_frozen: true, ..first });
    cluster.kill(first.leader);
    cluster.restart(first.leader);
    let killed = cluster.leader();
    cluster.kill(killed);
    check(&cluster, Stage { leader: cluster.leader(), ..first });
    cluster.restart(killed);
    cluster.reload_users(&users_of_manual().replace("PASSWORD", "NEW"));
    check(&cluster, Stage { suffix: "NEW", leader: cluster.leader(), ..first });
    let log: String = (0..3).map(|position| cluster.log(position)).collect();
    assert_eq!(log.lines().find(|line| line.contains(") is refused") && !line.contains("foreign")), None);
}

/// The script gets the members' ports, the leader's last, and a line for each stage. It answers each with `ok`.
fn sentinel_and_cluster_clients_work(program: &str, script: &str) {
    let (output, mut running, mut expected) = (NamedTempFile::new().expect("a file"), None, String::new());
    play(|cluster, Stage { suffix, leader, is_frozen }| {
        let Process(process) = running.get_or_insert_with(|| {
            let mut command = interpreter(program);
            command
                .arg(path_of(script))
                .args((1..=3).map(|step| cluster.address((leader + step) % 3).port().to_string()));
            command.process_group(0).stdin(Stdio::piped()).stdout(output.reopen().expect("a file"));
            Process(command.spawn().expect("it is installed"))
        });
        writeln!(process.stdin.as_ref().expect("a pipe"), "{suffix} {is_frozen}").expect("it runs");
        expected += "ok\n";
        wait_until("the clients are served", || {
            assert_eq!(process.try_wait().expect("a child"), None);
            fs::read_to_string(&output).ok().filter(|said| *said == expected)
        });
    });
}

fn backups_work() {
    play(|cluster, Stage { suffix, leader, .. }| {
        let password = NamedTempFile::new().expect("a file");
        fs::write(&password, format!("BACKUP-{suffix}")).expect("a file");
        let mut command = child::command(env!("CARGO_BIN_EXE_leasekv-server"));
        command.args(["--dump", "--at", &cluster.address(leader).to_string(), "--user", "backup"]);
        command.arg("--password-file").arg(password.path());
        run(command);
    });
}

fn the_exporter_works() {
    play(|cluster, Stage { suffix, leader, .. }| {
        let http = free_addresses(1)[0];
        let mut command = child::command(EXPORTER);
        command.args([
            "-redis.addr",
            &format!("redis://{}", cluster.address(leader)),
            "-web.listen-address",
            &http.to_string(),
        ]);
        command.env("REDIS_USER", "exporter").env("REDIS_PASSWORD", format!("EXPORTER-{suffix}"));
        let _exporter = Process(command.process_group(0).stderr(Stdio::null()).spawn().expect("it is installed"));
        let (mut socket, mut page) = (wait_until("it listens", || TcpStream::connect(http).ok()), String::new());
        socket
            .write_all(b"GET /metrics HTTP/1.0\r\n\r\n")
            .and_then(|()| socket.read_to_string(&mut page))
            .expect("a page");
        for line in ["\nredis_up 1", "\nredis_config_maxclients ", "\nredis_slowlog_length ", "\nredis_cluster_state "]
        {
            assert!(page.contains(line), "{line}: {page}");
        }
    });
}
