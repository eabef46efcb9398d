//! Starts sources, and runs imports.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::process::{Child, Command, Stdio};

use tempfile::TempDir;

use crate::addresses::free_addresses;
use crate::child;
use crate::client::Client;
use crate::cluster::wait_until;

/// A Redis or Valkey without persistence.
pub(crate) struct Redis {
    pub(crate) address: SocketAddr,
    process: Child,
    _directory: TempDir,
}

impl Redis {
    pub(crate) fn start(options: &[&str]) -> Redis {
        Redis::start_program("redis-server", options)
    }

    pub(crate) fn start_program(program: &str, options: &[&str]) -> Redis {
        Redis::start_at(free_addresses(1)[0], program, options)
    }

    pub(crate) fn start_at(address: SocketAddr, program: &str, options: &[&str]) -> Redis {
        let directory = tempfile::tempdir().expect("a directory");
        let mut command = child::command(program);
        command.args(["--port", &address.port().to_string(), "--bind", "127.0.0.1", "--save", ""]).args(options);
        let process = command.current_dir(&directory).stdout(Stdio::null()).spawn().expect(program);
        let redis = Redis { address, process, _directory: directory };
        wait_until("Redis listens", || TcpStream::connect(address).ok());
        redis
    }

    pub(crate) fn url(&self) -> String {
        format!("redis://{}", self.address)
    }

    pub(crate) fn client(&self) -> Client {
        Client::connect(self.address).expect("it listens")
    }

    /// Sends a backup with `redis-cli`, which must report no errors.
    pub(crate) fn restore(&self, backup: &[u8]) {
        let mut pipe = child::command("redis-cli");
        pipe.args(["-p", &self.address.port().to_string(), "--pipe"]).stdin(Stdio::piped()).stdout(Stdio::null());
        let mut pipe = pipe.spawn().expect("redis-cli");
        pipe.stdin.take().expect("a pipe").write_all(backup).expect("it reads");
        assert!(pipe.wait().expect("a child").success());
    }
}

impl Drop for Redis {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Returns the command that imports from `source` into the cluster with a member at `at`.
pub(crate) fn import(source: &str, at: SocketAddr) -> Command {
    let mut command = child::command(env!("CARGO_BIN_EXE_leasekv-server"));
    command.args(["import", source, "--at", &at.to_string()]);
    command
}

/// An import that runs. It is killed when it is dropped.
pub(crate) struct Running(Child);

impl Running {
    pub(crate) fn start(command: &mut Command) -> Running {
        Running(command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("the server's program"))
    }

    /// Waits for the next line on stderr.
    pub(crate) fn next_line(&mut self) -> String {
        let mut line = String::new();
        BufReader::with_capacity(1, self.0.stderr.as_mut().expect("a pipe")).read_line(&mut line).expect("text");
        line
    }

    /// Waits for the end, checks the exit status and some parts of the output, and returns all of it.
    #[track_caller]
    pub(crate) fn expect(mut self, status: i32, parts: &[&str]) -> String {
        let mut text = String::new();
        self.0.stderr.take().expect("a pipe").read_to_string(&mut text).expect("text");
        self.0.stdout.take().expect("a pipe").read_to_string(&mut text).expect("text");
        assert_eq!(self.0.wait().expect("a child").code(), Some(status), "{text}");
        for part in parts {
            assert!(text.contains(part), "no {part:?} in:\n{text}");
        }
        text
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Runs an import to its end: see [`Running::expect`].
#[track_caller]
pub(crate) fn run(command: &mut Command, status: i32, parts: &[&str]) -> String {
    Running::start(command).expect(status, parts)
}
