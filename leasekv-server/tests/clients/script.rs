//! Runs test scripts that use Redis clients in other languages. A script's arguments are the client mode (`cluster` or
//! `sentinel`) and the servers' ports. It prints its requests and replies to stdout, and stops when stdin is closed.

use std::io::{BufRead, BufReader};
use std::net::SocketAddr;
use std::process::Stdio;
use std::thread;

use super::log::Log;
use super::{interpreter, path_of};
use crate::cluster::wait_until;

/// Runs a script until the test ends. `kind` is the client's kind, `cluster` or `sentinel`.
pub(crate) fn run(program: &str, script: &str, kind: &str, servers: &[SocketAddr], log: &Log) {
    let mut command = interpreter(program);
    command.arg(path_of(script)).arg(kind);
    command.args(servers.iter().map(|address| address.port().to_string()));
    command.stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut child = command.spawn().expect("it is installed");
    let (stdin, stdout) = (child.stdin.take(), child.stdout.take());
    let stdout = BufReader::new(stdout.expect("a pipe"));
    thread::scope(|scope| {
        scope.spawn(|| {
            let lines = stdout.lines().map_while(Result::ok);
            lines.for_each(|line| log.add(&line));
        });
        while !log.is_over() && child.try_wait().expect("a child").is_none() {
            thread::sleep(std::time::Duration::from_millis(5));
        }
        drop(stdin);
        let ended = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
            wait_until("the script ends", || child.try_wait().expect("a child"))
        }));
        // If the script hangs, it must not block the test.
        let _ = child.kill();
        let status = ended.expect("it ends by itself");
        assert!(status.success(), "{script}: {status}");
    });
}
