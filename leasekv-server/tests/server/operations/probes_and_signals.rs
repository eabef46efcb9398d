//! Tests of operational features: HTTP probes, signals, and certificate renewal without a restart.

use std::fs;
use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};

use crate::addresses::free_addresses;
use crate::certificates::Authority;
use crate::client::{Client, Value, assert_matches, request};
use crate::cluster::{Cluster, wait_until};

/// Sends a signal to the server that `client` is connected to.
fn signal(client: &mut Client, signal: Signal) {
    let info = client.submit(&["INFO", "server"]).text();
    let process = info.lines().find_map(|line| line.strip_prefix("process_id:"));
    let process = process.expect("its ID").parse().expect("a number");
    kill_process(Pid::from_raw(process).expect("an ID"), signal).expect("it lives");
}

/// Sends an HTTP request, and returns the response.
pub(crate) fn http(address: SocketAddr, method: &str, target: &str) -> String {
    let mut socket = TcpStream::connect(address).expect("it listens");
    write!(socket, "{method} {target} HTTP/1.1\r\nhost: a\r\n\r\n").expect("it is read");
    let mut response = String::new();
    socket.read_to_string(&mut response).expect("a text");
    response
}

#[test]
fn probes_may_send_head_and_queries() {
    let address = free_addresses(1)[0];
    let cluster = Cluster::start(1, &["--http", &address.to_string()]);
    cluster.submit_with_retries(&["SET", "a", "1"]);
    for (method, target, status, body) in [
        ("HEAD", "/live", "200 OK", ""),
        ("GET", "/live?full", "200 OK", "it lives\n"),
        ("GET", "/other", "404 Not Found", "there are /metrics, /live and /ready\n"),
        ("PUT", "/live", "405 Method Not Allowed", "GET and HEAD are allowed\n"),
    ] {
        let response = http(address, method, target);
        assert!(response.starts_with(&format!("HTTP/1.1 {status}\r\n")), "{response}");
        assert!(response.ends_with(&format!("\r\n\r\n{body}")), "{response}");
    }
    assert!(http(address, "GET", "/metrics?x=1").contains("leasekv_keys 1"));
}

#[test]
fn live_is_answered_during_a_long_script_whatever_else_waits_at_the_port() {
    let address = free_addresses(1)[0];
    let cluster = Cluster::start(1, &["--http", &address.to_string(), "--max-request-time", "1000"]);
    let mut client = cluster.client(0);
    client.submit(&["SET", "a", "1"]);
    client.send(&request(&["EVAL", "while true do end", "0"])).expect("it is read");
    let send = |head: &str| {
        let mut socket = TcpStream::connect(address).expect("it listens");
        socket.write_all(head.as_bytes()).expect("it is open");
        socket
    };
    wait_until("the script runs", || {
        let mut socket = send("GET /ready HTTP/1.1\r\n\r\n");
        socket.set_read_timeout(Some(Duration::from_millis(300))).expect("a socket");
        socket.read(&mut [0]).err()
    });
    let _others = Vec::from_iter(["", "GET /li", "GET /metrics HTTP/1.1\r\n\r\n"].repeat(12).into_iter().map(send));
    assert!(http(address, "GET", "/live").starts_with("HTTP/1.1 200 "));
}

#[test]
fn a_probe_may_close_its_sending_side_or_send_a_body() {
    let address = free_addresses(1)[0];
    let _cluster = Cluster::start(1, &["--http", &address.to_string()]);
    for (target, body) in [("/live", 0), ("/metrics", 0), ("/live", 100_000), ("/metrics", 100_000)] {
        let (mut socket, mut response) = (TcpStream::connect(address).expect("it listens"), String::new());
        write!(socket, "GET {target} HTTP/1.1\r\n\r\n{}", "x".repeat(body)).expect("it is read");
        socket.shutdown(Shutdown::Write).expect("it is open");
        socket.read_to_string(&mut response).expect("a text");
        assert!(response.starts_with("HTTP/1.1 200 ") && response.ends_with('\n'), "{target}: {response}");
    }
}

#[test]
fn client_list_counts_the_requests_and_bytes_of_each_client() {
    let cluster = Cluster::start(1, &[]);
    let (mut noisy, value) = (cluster.client(0), "x".repeat(1_000));
    let requests = [&["CLIENT", "SETNAME", "noisy"][..], &["SET", "a", &value], &["GET", "a"], &["GET", "a"]];
    requests.iter().for_each(|words| drop(noisy.submit(words)));
    let (sent, received) = (requests.map(|words| request(words).len()).iter().sum::<usize>(), 2 * (5 + 1_009));
    let list = cluster.client(0).submit(&["CLIENT", "LIST"]).text();
    let line = list.lines().find(|line| line.contains(" name=noisy ")).expect("it is listed");
    assert!(line.ends_with(&format!(" tot-net-in={sent} tot-net-out={received} tot-cmds=4")), "{line}");
}

/// go-redis 9.0.4 to 9.11 fails on a field that it does not know.
#[test]
fn client_info_ends_with_the_last_field_of_redis_7_4() {
    let cluster = Cluster::start(1, &[]);
    let info = cluster.client(0).submit(&["CLIENT", "INFO"]).text();
    assert!(info.ends_with(" lib-name= lib-ver=\n"), "{info}");
}

#[test]
fn sighup_does_not_end_a_server() {
    let cluster = Cluster::start(1, &[]);
    let mut client = cluster.client(0);
    signal(&mut client, Signal::HUP);
    wait_until("it says so", || cluster.log(0).contains("SIGHUP: there are no TLS files").then_some(()));
    assert_eq!(client.submit(&["SET", "a", "1"]), Value::ok());
}

/// The server must enable TCP keep-alive. `/proc/net/tcp` shows that as timer type 2.
#[cfg(target_os = "linux")]
#[test]
fn idle_connections_are_probed() {
    let cluster = Cluster::start(1, &[]);
    let mut client = cluster.client(0);
    client.submit(&["PING"]);
    let port = format!(":{:04X}", cluster.address(0).port());
    wait_until("the timer runs", || {
        let table = fs::read_to_string("/proc/net/tcp").expect("the system's table");
        let lines = table.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
        // Look for an established connection (column 3 is 01) on the server's port (column 1) whose keep-alive timer is
        // running (column 5 begins with 02).
        let mut own = lines.filter(|words| words[1].ends_with(&port) && words[3] == "01");
        own.any(|words| words[5].starts_with("02:")).then_some(())
    });
}

#[test]
fn renewed_certificates_are_used_after_sighup_and_connections_end_properly() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = |name: &str| directory.path().join(name).display().to_string();
    let (before, after) = (Authority::new(), Authority::new());
    before.issue(directory.path(), "127.0.0.1");
    let (cert, key) = (path("cert"), path("key"));
    let options = ["--tls-cert", &cert, "--tls-key", &key];
    let cluster = Cluster::start_with(1, &options, Some(before.client_config()));
    let mut client = cluster.client(0);
    let says = |text: &str| wait_until(text, || cluster.log(0).contains(text).then_some(()));

    // If the new certificate is invalid, the server keeps using the old one.
    fs::write(&cert, "no certificate").expect("a file");
    signal(&mut client, Signal::HUP);
    says("keeping the previous ones");
    assert_eq!(cluster.client(0).submit(&["SET", "a", "1"]), Value::ok());

    after.issue(directory.path(), "127.0.0.1");
    signal(&mut client, Signal::HUP);
    says("reloaded the TLS files");
    let mut renewed = Client::connect_with(cluster.address(0), Some(&after.client_config())).expect("it listens");
    assert_eq!(renewed.submit(&["GET", "a"]), Value::bulk("1"));
    assert_matches!(cluster.client(0).try_submit(&["PING"]), Err(_));
    // A connection opened before the certificate was renewed still works, and ends with a clean TLS shutdown.
    assert_eq!(client.submit(&["QUIT"]), Value::ok());
    assert!(client.is_closed());
}

/// After certificates are renewed, new connections between members use them.
#[test]
fn members_link_with_renewed_certificates() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = |name: &str| directory.path().join(name).display().to_string();
    let authority = Authority::new();
    authority.issue(directory.path(), "127.0.0.1");
    let (cert, key, ca) = (path("cert"), path("key"), path("ca"));
    let options = ["--tls-cert", &cert, "--tls-key", &key, "--tls-ca", &ca];
    let mut cluster = Cluster::start_with(3, &options, Some(authority.client_config()));
    cluster.submit_with_retries(&["SET", "a", "1"]);
    let renewed = Authority::new();
    renewed.issue(directory.path(), "127.0.0.1");
    for position in 0..2 {
        signal(&mut cluster.client(position), Signal::HUP);
    }
    // On restart, the server with index 2 loads the new CA file. So it can connect to the other two only if they have
    // switched to their new certificates.
    cluster.kill(2);
    cluster.spawn(2, &[]);
    wait_until("it is linked to both", || {
        let log = cluster.log(2);
        let last = log.rsplit("listening on").next()?;
        (last.matches("linked to member").count() == 2).then_some(())
    });
}
