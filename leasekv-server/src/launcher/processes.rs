//! Starts and stops the server processes.

use std::fs;
use std::io;
use std::net::SocketAddr;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};

use crate::server::storage::identity;
use leasekv::disk::real::{create_dir_durably, for_writing};

/// The grace period after SIGTERM. A server that is still running afterwards is killed.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(8);

/// A server process that the launcher has started.
#[derive(Debug)]
pub(crate) struct Server {
    /// The server's number, from 1.
    pub number: usize,
    pub address: SocketAddr,
    /// The file that receives the server's stderr.
    log: PathBuf,
    child: Child,
}

impl Server {
    /// Starts server `number`, counting from 1. `addresses` lists all servers of the cluster. The server's data and log
    /// file go under `directory`. On Linux, the server also stops if the launcher is killed.
    /// The server also gets the further options.
    ///
    /// # Errors
    ///
    /// If a directory or a file cannot be created, or the program cannot be started.
    pub(super) fn start_with(
        program: &Path,
        number: usize,
        addresses: &[SocketAddr],
        directory: &Path,
        options: &[&str],
    ) -> io::Result<Server> {
        let address = addresses[number - 1];
        let data = directory.join(number.to_string());
        create_dir_durably(&data)?;
        let log = directory.join(format!("{number}.log"));
        let mut command = Command::new(program);
        command
            .args(["--listen", &address.to_string()])
            .args(membership(addresses, directory))
            .arg("--data")
            .arg(&data)
            .args(options)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(for_writing().create(true).truncate(true).open(&log)?)
            // With a process group of its own, the server does not receive the terminal's Ctrl-C. The launcher does,
            // and then stops all servers.
            .process_group(0);
        if cfg!(target_os = "linux") {
            command.arg("--end-with-parent");
        }
        Ok(Server { number, address, log, child: command.spawn()? })
    }

    pub(crate) fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Returns the exit status if the process has ended.
    pub(crate) fn exit_status(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().ok().flatten()
    }

    pub(crate) fn last_log_line(&self) -> String {
        let text = fs::read_to_string(&self.log).unwrap_or_default();
        text.lines().last().unwrap_or_default().to_owned()
    }
}

/// The option that lists the servers. A kept cluster may come back at other ports, which it can learn only from `--peers`.
fn membership(addresses: &[SocketAddr], directory: &Path) -> [String; 2] {
    let peer = |(address, number): (&SocketAddr, usize)| {
        Some(format!("{}={address}", identity::stored_id(&directory.join(number.to_string()))?))
    };
    match addresses.iter().zip(1..).map(peer).collect::<Option<Vec<_>>>() {
        Some(peers) => ["--peers".to_owned(), peers.join(",")],
        None => ["--members".to_owned(), addresses.iter().map(SocketAddr::to_string).collect::<Vec<_>>().join(",")],
    }
}

/// Stops all servers, and waits until their processes have ended.
pub(crate) fn stop_all(servers: &mut [Server]) {
    for server in servers.iter_mut() {
        if server.exit_status().is_none() {
            // An error only means that the process has just ended.
            let _ = kill_process(Pid::from_child(&server.child), Signal::TERM);
        }
    }
    let until = Instant::now() + SHUTDOWN_TIMEOUT;
    for server in servers {
        while server.exit_status().is_none() {
            if Instant::now() > until {
                // An error only means that the process has just ended.
                let _ = server.child.kill();
            }
            std::thread::sleep(Duration::from_millis(10));
        }
    }
}
