//! Real clients log in as the manual's users, through a failover and a change of their passwords. `queues` has the job queues.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::os::unix::process::CommandExt;
use std::process::Stdio;

use libtest_mimic::Trial;

use super::queues::Process;
use super::{interpreter, node_packages, path_of};
use crate::addresses::free_addresses;
use crate::child;
use crate::cluster::{Cluster, users_of_manual, wait_until};
use crate::needs::Need;

const EXPORTER: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/../target/prometheus-redis-exporter/usr/bin/prometheus-redis-exporter");

pub(super) fn trials() -> [Trial; 2] {
    [
        node_packages(&["ioredis"]).trial("users/sentinel_and_cluster", sentinel_and_cluster_clients_work),
        Need::probe("redis_exporter", child::command(EXPORTER).arg("-version"))
            .trial("users/exporter", the_exporter_works),
    ]
}

/// Calls `check` with the suffix of the passwords: at first, after a failover, and after their change. The log may then
/// have only the refusal `expected`.
fn play(mut cluster: Cluster, expected: &str, mut check: impl FnMut(&Cluster, &str)) {
    check(&cluster, "PASSWORD");
    cluster.kill(cluster.leader());
    check(&cluster, "PASSWORD");
    cluster.reload_users(&users_of_manual().replace("PASSWORD", "NEW"));
    check(&cluster, "NEW");
    let log: String = (0..3).map(|position| cluster.log(position)).collect();
    assert_eq!(log.lines().find(|line| line.contains(") is refused") && !line.contains(expected)), None);
}

fn sentinel_and_cluster_clients_work() {
    let cluster = Cluster::with_users(3, users_of_manual(), &[]);
    let mut command = interpreter("node");
    command.arg(path_of("users.js")).args((0..3).map(|position| cluster.address(position).port().to_string()));
    let mut script =
        Process(command.process_group(0).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("Node.js"));
    let (mut lines, mut count) = (BufReader::new(script.0.stdout.take().expect("a pipe")).lines(), 0);
    play(cluster, "foreign", |_, suffix| {
        writeln!(script.0.stdin.as_ref().expect("a pipe"), "{suffix}").expect("it runs");
        count += 2;
        assert_eq!(lines.next().and_then(Result::ok), Some(count.to_string()));
    });
}

fn the_exporter_works() {
    play(Cluster::with_users(3, users_of_manual(), &[]), "slowlog|get", |cluster, suffix| {
        let (http, leader) = (free_addresses(1)[0], cluster.leader());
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
