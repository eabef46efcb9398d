//! Tests of a server whose places for clients are all taken.

use std::io::Write;
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;
use std::{fs, thread};

use crate::addresses::free_addresses;
use crate::child;
use crate::client::{Client, Value};
use crate::cluster::{Cluster, STANDALONE, Transport, wait_until, with_and_without_tls};
use crate::operations::probes_and_signals::http;
use crate::operator::run_with_status;

const TOO_MANY: &str = "ERR max number of clients reached";

pub(crate) fn metric(address: SocketAddr, name: &str) -> f64 {
    let page = http(address, "GET", "/metrics");
    let value = page.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
    value.expect(name).parse().expect("a number")
}

/// Connects applications to a standalone port until it has `count` of them.
fn fill(cluster: &Cluster, position: usize, count: usize) -> Vec<Client> {
    let admitted = || {
        let mut client = cluster.standalone_client(position);
        (client.try_submit(&["GET", "none"]).ok()? == Value::Null).then_some(client)
    };
    (0..count).map(|_| wait_until("a place is free", admitted)).collect()
}

fn connect_silently(address: SocketAddr) -> Vec<TcpStream> {
    (0..100).map(|_| TcpStream::connect(address).expect("it listens")).collect()
}

fn the_limit_is_exact_and_further_places_serve_only_operators(transport: Transport) {
    let address = free_addresses(1)[0];
    let cluster =
        Cluster::start_over(transport, 1, &[STANDALONE, "--max-clients", "3", "--http", &address.to_string()]);
    let mut applications = fill(&cluster, 0, 3);
    let rejected = metric(address, "leasekv_connections_rejected_total");
    let mut refused = cluster.client(0);
    assert_eq!(refused.submit(&["SET", "a", "1"]).text(), TOO_MANY);
    assert!(refused.is_closed());
    assert!(cluster.standalone_client(0).is_closed());

    let _silent = [cluster.address(0), cluster.standalone_address(0), address].map(connect_silently);
    let _idle = [(); 60].map(|()| {
        let mut client = cluster.client(0);
        client.send(b"PING\r\n").expect("it is open");
        client
    });
    assert_eq!([metric(address, "leasekv_clients"), metric(address, "leasekv_max_clients")], [3.0; 2]);
    assert!(metric(address, "leasekv_connections_rejected_total") >= rejected + 2.0);

    let mut operator = cluster.client(0);
    operator.submit(&["INFO", "clients"]).assert_contains("connected_clients:3\r");
    let id = applications[0].submit(&["CLIENT", "ID"]).text();
    assert_eq!(operator.submit(&["CLIENT", "KILL", "ID", &id]), Value::Integer(1));
    assert_eq!(operator.submit(&["GET", "a"]), Value::Null, "it gets the free place");
    assert_eq!(cluster.client(0).submit(&["GET", "a"]).text(), TOO_MANY);
}

with_and_without_tls!(the_limit_is_exact_and_further_places_serve_only_operators);

#[test]
fn members_and_operators_get_in_at_a_full_leader() {
    let mut cluster = Cluster::with_data(3, &[STANDALONE, "--max-clients", "4"]);
    let leader = cluster.leader();
    let (lost, other) = ((leader + 1) % 3, (leader + 2) % 3);
    let _applications = fill(&cluster, leader, 4);
    let _silent = connect_silently(cluster.address(leader));
    assert!(cluster.run_member("list").contains("leader"));
    assert!(String::from_utf8_lossy(&cluster.dump(other)).contains("kept"));
    let mut dump = child::command(env!("CARGO_BIN_EXE_leasekv-server"));
    dump.args(["--dump", "--at", &cluster.running_addresses()]);
    assert!(run_with_status(&mut dump, 0).contains("kept"));
    cluster.kill(lost);
    let new = cluster.join();
    cluster.run_member(&format!("replace {} {}", lost + 1, cluster.address(new)));
    cluster.run_member("verify");
    cluster.run_member(&format!("transfer {}", other + 1));
    cluster.await_value(new, "first", "kept");
}

#[test]
fn connections_without_the_password_hold_no_places() {
    let directory = tempfile::tempdir().expect("a directory");
    let file = format!("{}/password", directory.path().display());
    fs::write(&file, "secret").expect("a file");
    let cluster = Cluster::start(1, &["--max-clients", "1", "--password-file", &file]);
    let mut strangers = connect_silently(cluster.address(0));
    let mut send_as_tools = || strangers.retain_mut(|it| it.write_all(b"DBSIZE\r\n").is_ok());
    send_as_tools();
    thread::scope(|scope| {
        let operator = scope.spawn(|| cluster.client(0).submit(&["AUTH", "secret"]));
        while !operator.is_finished() {
            send_as_tools();
            thread::sleep(Duration::from_millis(10));
        }
        assert_eq!(operator.join().expect("a reply"), Value::ok());
    });
}
