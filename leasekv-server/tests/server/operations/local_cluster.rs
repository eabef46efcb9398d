//! Tests `./run cluster`, which starts three servers, shows their state, and stops them together.

use std::io::{BufRead, BufReader};
use std::process::Stdio;

use rustix::process::{Pid, Signal, kill_process};

use super::memory_of_the_process::info_number;
use crate::addresses::free_addresses;
use crate::child;
use crate::client::{Client, Value};
use crate::cluster::wait_until;

#[test]
fn three_servers_are_started_shown_and_ended_with_all_that_they_left() {
    let [port, standalone_port] = [(); 2].map(|()| free_addresses(3)[0].port());
    let mut program = child::command(env!("CARGO_BIN_EXE_leasekv-server"))
        .args(["cluster", "--port", &port.to_string(), "--standalone-port", &standalone_port.to_string()])
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .spawn()
        .expect("it runs");
    let said = BufReader::new(program.stdout.take().expect("a pipe"));
    let mut lines = said.lines().map(|line| line.expect("UTF-8"));
    let first = lines.next().expect("a line");
    let directory = first.strip_prefix("3 servers, with their directories in ");
    let directory = directory.and_then(|rest| rest.strip_suffix('.')).expect("a place").to_owned();
    assert!(std::path::Path::new(&directory).join("3").exists());
    let connect = lines.next().expect("a line");
    assert_eq!(connect, format!("Connect: redis-cli -c -p {port}"));
    let url = lines.next().expect("a line");
    let servers: Vec<String> = lines.by_ref().skip(1).take(3).collect();
    let leader = servers.iter().position(|line| line.contains(" leader "));
    let leader = leader.unwrap_or_else(|| panic!("nobody leads: {servers:?}")) as u16;
    let address = ([127, 0, 0, 1], port + leader).into();
    let mut client = Client::connect(address).expect("it listens");
    assert_eq!(client.submit(&["SET", "a", "1"]), Value::ok());
    let [for_keys, of_machine] = ["maxmemory", "total_system_memory"].map(|name| info_number(&mut client, name));
    assert!((1..=of_machine / 6).contains(&for_keys), "three servers share half of the machine: {for_keys}");

    let ports =
        url.strip_prefix("URL: redis://127.0.0.1:").expect("a plain URL").split(|it: char| !it.is_ascii_digit());
    let counts = ports.filter_map(|port| port.parse::<u16>().ok()).map(|port| {
        let mut client = wait_until("the port is open", || {
            let mut client = Client::connect(([127, 0, 0, 1], port).into()).ok()?;
            (client.try_submit(&["PING"]).ok()?.text() == "PONG").then_some(client)
        });
        client.submit(&["INCR", "a"])
    });
    assert_eq!(counts.collect::<Vec<_>>(), [2, 3, 4].map(Value::Integer));

    kill_process(Pid::from_child(&program), Signal::INT).expect("it lives");
    let last = lines.last().expect("a line");
    assert_eq!(last, "All servers have stopped, and their directories are removed.");
    assert!(program.wait().expect("a child").success());
    assert!(!std::path::Path::new(&directory).exists());
    assert!(client.is_closed() && Client::connect(address).is_err());
}

#[test]
fn a_kept_cluster_comes_back_at_other_ports() {
    let directory = tempfile::tempdir().expect("a directory");
    for start in 1..=2 {
        let [address, standalone] = [(); 2].map(|()| free_addresses(3)[0]);
        let mut command = child::command(env!("CARGO_BIN_EXE_leasekv-server"));
        command.args(["cluster", "--port", &address.port().to_string(), "--keep"]).arg(directory.path());
        command.args(["--standalone-port", &standalone.port().to_string()]).stdout(Stdio::null());
        let mut program = command.spawn().expect("it runs");
        let mut client = wait_until("the cluster serves", || {
            let mut client = Client::connect(standalone).ok()?;
            matches!(client.try_submit(&["DBSIZE"]), Ok(Value::Integer(_))).then_some(client)
        });
        let count = client.submit(&["INCR", "starts"]);
        kill_process(Pid::from_child(&program), Signal::INT).expect("it lives");
        assert!(program.wait().expect("a child").success());
        assert_eq!(count, Value::Integer(start));
        let log = std::fs::read_to_string(directory.path().join("1.log")).expect("a log");
        assert_eq!(log.contains("all members are empty: founding"), start == 1, "{log}");
    }
}
