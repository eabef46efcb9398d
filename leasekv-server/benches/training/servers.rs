//! Starts, stops and asks the servers, and runs the program's tools.

use std::fs::{self, File};
use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use crate::client::Client;
use crate::{Result, TIMEOUT};

const SIGTERM: i32 = 15;

#[allow(unsafe_code, reason = "the standard library can only send SIGKILL")]
unsafe extern "C" {
    safe fn kill(process: u32, signal: i32) -> i32;
}

/// The program, and the directory in which it runs.
pub(crate) struct Program {
    pub(crate) path: PathBuf,
    pub(crate) directory: PathBuf,
}

impl Program {
    /// `arguments` are separated by spaces. The program gets none of the caller's passwords or other settings.
    fn command(&self, arguments: &str) -> Command {
        let mut command = Command::new(&self.path);
        command.args(arguments.split_whitespace()).current_dir(&self.directory).stdin(Stdio::null());
        command.env_clear().env("LLVM_PROFILE_FILE", "profiles/%m.profraw");
        command.envs(std::env::vars_os().filter(|(name, _)| name == "LD_LIBRARY_PATH"));
        command
    }

    /// Runs a tool, and returns its output.
    pub(crate) fn run(&self, arguments: &str) -> Result<Vec<u8>> {
        let output = self.command(arguments).output()?;
        if !output.status.success() {
            return Err(format!("{arguments}: {}\n{}", output.status, String::from_utf8_lossy(&output.stderr)).into());
        }
        Ok(output.stdout)
    }
}

/// A server's three ports. They lie below the ephemeral range, so no outgoing connection takes them during a restart.
pub(crate) struct Ports {
    pub(crate) cluster: SocketAddr,
    pub(crate) standalone: SocketAddr,
    http: SocketAddr,
    /// Reserves the block of ports against other trainings and the tests, as in the tests' `addresses.rs`.
    _lock: UdpSocket,
}

impl Ports {
    pub(crate) fn reserve() -> Result<Ports> {
        let reserve = |first: u16| {
            let lock = UdpSocket::bind((Ipv4Addr::LOCALHOST, first)).ok()?;
            let free = |offset| TcpListener::bind((Ipv4Addr::LOCALHOST, first + offset)).ok()?.local_addr().ok();
            Some(Ports { cluster: free(0)?, standalone: free(1)?, http: free(2)?, _lock: lock })
        };
        Ok((10_000..32_000).step_by(100).find_map(reserve).ok_or("no ports of 127.0.0.1 are free")?)
    }
}

pub(crate) struct Server {
    pub(crate) ports: Ports,
    command: Command,
    process: Child,
    log: PathBuf,
}

impl Server {
    pub(crate) fn start(program: &Program, name: &str, ports: Ports, options: &str) -> Result<Server> {
        let Ports { cluster, standalone, http, .. } = &ports;
        let mut command = program.command(&format!(
            "--data {name} --listen {cluster} --listen-standalone {standalone} --http {http} --end-with-parent {options}"
        ));
        let log = program.directory.join(format!("{name}.log"));
        let process = command.stderr(File::create(&log)?).spawn()?;
        Ok(Server { ports, command, process, log })
    }

    /// Starts a new cluster, and waits until it is ready.
    pub(crate) fn start_three(program: &Program, name: &str, options: &str) -> Result<Vec<Server>> {
        let ports = [Ports::reserve()?, Ports::reserve()?, Ports::reserve()?];
        let options = format!("--members {} {options}", ports.each_ref().map(|it| it.cluster.to_string()).join(","));
        let start = |(number, ports)| Server::start(program, &format!("{name}-{number}"), ports, &options);
        let mut servers = (1..).zip(ports).map(start).collect::<Result<Vec<_>>>()?;
        servers.iter_mut().try_for_each(Server::wait_until_ready)?;
        Ok(servers)
    }

    pub(crate) fn wait_until_ready(&mut self) -> Result {
        wait_until("a server is ready", || match self.process.try_wait()? {
            Some(status) => Err(format!("a server has ended with {status}").into()),
            None => Ok(self.get("/ready").is_ok_and(|reply| reply.starts_with("HTTP/1.1 200"))),
        })
    }

    pub(crate) fn get(&self, path: &str) -> Result<String> {
        let mut socket = TcpStream::connect(self.ports.http)?;
        socket.set_read_timeout(Some(TIMEOUT))?;
        socket.write_all(format!("GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n").as_bytes())?;
        let mut reply = String::new();
        socket.read_to_string(&mut reply)?;
        Ok(reply)
    }

    pub(crate) fn ask(&self, words: &[&str]) -> Result<String> {
        Client::connect(self.ports.cluster)?.ask(words)
    }

    /// A field of `INFO`.
    pub(crate) fn info(&self, field: &str) -> Result<String> {
        let info = self.ask(&["INFO"])?;
        let value = info.lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(':'));
        Ok(value.ok_or_else(|| format!("INFO has no field {field}"))?.to_owned())
    }

    pub(crate) fn write_snapshot(&self) -> Result {
        self.ask(&["BGREWRITEAOF"])?;
        wait_until("a snapshot is written", || Ok(self.info("aof_rewrite_in_progress")? == "0"))
    }

    /// Stops the server in the ordinary way. Only then does it write its profile.
    pub(crate) fn stop(&mut self) -> Result {
        if self.process.try_wait()?.is_none() {
            kill(self.process.id(), SIGTERM);
        }
        wait_until("a server has stopped", || Ok(self.process.try_wait()?.is_some()))?;
        let status = self.process.wait()?;
        if status.success() { Ok(()) } else { Err(format!("a server has ended with {status}").into()) }
    }

    pub(crate) fn crash(&mut self) -> Result {
        self.process.kill()?;
        self.process.wait()?;
        Ok(())
    }

    /// Starts a server again that has stopped or crashed.
    pub(crate) fn restart(&mut self) -> Result {
        self.process = self.command.spawn()?;
        self.wait_until_ready()
    }
}

impl Drop for Server {
    /// Only a failed training leaves a server that has not stopped well, so its log may have the reason.
    fn drop(&mut self) {
        let _ = self.process.kill();
        if !self.process.wait().is_ok_and(|status| status.success()) {
            print_end(&self.log);
        }
    }
}

fn print_end(log: &Path) {
    let text = fs::read_to_string(log).unwrap_or_default();
    let lines: Vec<&str> = text.lines().collect();
    eprintln!("The end of {}:\n{}", log.display(), lines[lines.len().saturating_sub(10)..].join("\n"));
}

/// Waits until one of the servers leads, and returns its position.
pub(crate) fn leader(servers: &[Server]) -> Result<usize> {
    let mut found = None;
    wait_until("a server leads", || {
        found = servers.iter().position(|server| server.info("raft_role").is_ok_and(|role| role == "leader"));
        Ok(found.is_some())
    })?;
    Ok(found.expect("waited for"))
}

fn wait_until(what: &str, mut is_done: impl FnMut() -> Result<bool>) -> Result {
    let began = Instant::now();
    while !is_done()? {
        if began.elapsed() > TIMEOUT {
            return Err(format!("waited {TIMEOUT:?} until {what}").into());
        }
        std::thread::sleep(Duration::from_millis(20));
    }
    Ok(())
}
