//! Tests of the end of a connection: what runs after the client has gone, and what arrives after the server has closed.

use std::io::Read;

use rustix::process::Signal;

use crate::client::{Client, Value, assert_matches};
use crate::cluster::{Cluster, STANDALONE, Transport, await_text, wait_until, with_and_without_tls};

/// Closes the sending side, and returns all that arrives until the server closes the connection.
fn half_close(client: Client) -> String {
    let (mut client, socket) = client.split();
    socket.shutdown_write();
    let mut text = String::new();
    client.stream().read_to_string(&mut text).expect("replies, then the end");
    text
}

fn sent(mut client: Client, requests: &str) -> Client {
    client.send(requests.as_bytes()).expect("it is open");
    client
}

#[test]
fn nothing_runs_behind_a_blocked_command_once_its_client_has_gone() {
    let cluster = Cluster::with_data(3, &[STANDALONE]);
    let leader = cluster.leader();
    let follower = (leader + 1) % 3;
    let mut observer = cluster.client(leader);
    observer.submit(&["RPUSH", "jobs", "a"]);
    observer.submit(&["XGROUP", "CREATE", "s", "g", "$", "MKSTREAM"]);
    let commands = [
        "BLPOP l 0",
        "BLMOVE l m LEFT LEFT 1000",
        "XREAD BLOCK 0 STREAMS s $",
        "XREADGROUP GROUP g c BLOCK 0 STREAMS s >",
        "WAIT 5 0",
        "WAITAOF 1 5 0",
    ];
    for (position, is_standalone) in [(leader, false), (leader, true), (follower, true)] {
        let connect = || if is_standalone { cluster.standalone_client(position) } else { cluster.client(position) };
        let mut member = cluster.client(position);
        for command in commands {
            let pipeline = format!("SET a 1\r\n{command}\r\nINCR n\r\nBLPOP jobs 0\r\n");
            assert_eq!(half_close(sent(connect(), &pipeline)), "+OK\r\n", "{command}");
            assert_eq!(half_close(sent(connect(), &format!("{command}\r\n"))), "", "{command}");

            let blocked = sent(connect(), &pipeline);
            await_text("it is blocked", || member.submit(&["INFO", "clients"]), "blocked_clients:1\r");
            assert_eq!(half_close(blocked), "+OK\r\n", "{command}");
        }
    }
    assert_eq!(observer.submit(&["GET", "n"]), Value::Null);
    assert_eq!(observer.submit(&["LLEN", "jobs"]), Value::Integer(1));
}

#[test]
fn commands_that_need_not_block_are_answered_after_a_half_close() {
    let cluster = Cluster::with_data(1, &[STANDALONE]);
    for client in [cluster.client(0), cluster.standalone_client(0)] {
        let pipeline = "RPUSH l a\r\nBLMOVE l m LEFT LEFT 0\r\nXREAD STREAMS s 0\r\nWAIT 0 0\r\nGET none\r\nDEL m\r\n";
        assert_eq!(half_close(sent(client, pipeline)), ":1\r\n$1\r\na\r\n*-1\r\n:0\r\n$-1\r\n:1\r\n");
    }
}

#[cfg(target_os = "linux")]
#[test]
fn an_idle_connection_is_probed_within_a_minute() {
    let cluster = Cluster::start(1, &[]);
    let mut client = cluster.client(0);
    client.submit(&["PING"]);
    let port = format!(":{:04X}", cluster.address(0).port());
    let hundredths = wait_until("the keepalive timer runs", || {
        let table = std::fs::read_to_string("/proc/net/tcp").expect("the system's table");
        let lines = table.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
        let mut established = lines.filter(|words| words[1].ends_with(&port) && words[3] == "01");
        established.find_map(|words| u64::from_str_radix(words[5].strip_prefix("02:")?, 16).ok())
    });
    assert!(hundredths <= 6_000, "{hundredths}");
}

/// More than a client's socket takes, and less than both sockets together.
const LONG: usize = 400_000;

fn replies_arrive_although_the_client_sends_more_after_a_stop(transport: Transport) {
    let mut cluster = Cluster::start_over(transport, 1, &[STANDALONE]);
    cluster.submit_with_retries(&["SET", "long", &"x".repeat(LONG)]);
    let clients = [cluster.client(0), cluster.standalone_client(0)].map(|it| sent(it, "GET long\r\nINCR n\r\n"));
    cluster.await_value(0, "n", "2");
    cluster.signal(0, Signal::TERM);
    cluster.await_log(0, "] exiting");
    wait_until("the port is closed", || Client::connect(cluster.address(0)).err());
    for client in clients {
        let mut client = sent(client, "PING\r\n");
        assert_eq!(client.read().expect("a reply").text().len(), LONG);
        assert_matches!(client.read(), Ok(Value::Integer(1 | 2)));
    }
    assert!(cluster.await_exit(0).success());
}

fn replies_arrive_although_the_client_sends_much_behind_its_last_request(transport: Transport) {
    let cluster = Cluster::start_over(transport, 1, &[]);
    cluster.submit_with_retries(&["SET", "long", &"x".repeat(LONG)]);
    let surplus = "PING\r\n".repeat(2_000_000);
    for (gets, last, reply) in [(1, "QUIT", "OK"), (30, "QUIT", "OK"), (1, "*x", "ERR Protocol error")] {
        let mut client = sent(cluster.client(0), &format!("{}{last}\r\n{surplus}", "GET long\r\n".repeat(gets)));
        for _ in 0..gets {
            assert_eq!(client.read().expect("a reply").text().len(), LONG);
        }
        client.read().expect("a reply").assert_starts_with(reply);
    }
}

with_and_without_tls!(
    replies_arrive_although_the_client_sends_more_after_a_stop,
    replies_arrive_although_the_client_sends_much_behind_its_last_request,
);
