//! Runs the servers and shows a status line for each. On a terminal, the lines are redrawn every second. Otherwise a
//! line is printed whenever the state of a server changes.

use std::io::{self, IsTerminal, Write};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};

use super::plan::{self, Plan};
use super::processes::{self, Server};
use super::server_info::ServerInfo;
use crate::server::process::machine::MemoryLimits;
use leasekv::text::printable;

/// The time between two updates of the status lines.
const INTERVAL: Duration = Duration::from_secs(1);

/// Runs `./run cluster` with these options.
pub(crate) fn run(options: plan::Options) -> Result<(), String> {
    let plan = &Plan::read(options)?;
    let stop = Arc::new(AtomicBool::new(false));
    for signal in [SIGINT, SIGTERM, SIGHUP] {
        let registered = signal_hook::flag::register(signal, Arc::clone(&stop));
        registered.map_err(|error| error.to_string())?;
    }
    let program = std::env::current_exe().map_err(|error| error.to_string())?;
    let (path, temporary) = match &plan.kept {
        Some(kept) => (kept.clone(), None),
        None => {
            let made = tempfile::TempDir::with_prefix("leasekv-cluster-");
            let made = made.map_err(|error| format!("cannot create a directory in TMPDIR: {error}"))?;
            (made.path().to_owned(), Some(made))
        }
    };
    let directory = printable(&path.to_string_lossy());
    let mut servers = Vec::new();
    // By default, each server would take half of the machine for its keys.
    let max_memory = MemoryLimits::read().default_max_memory(plan.addresses.len()).unwrap_or(0).to_string();
    for (standalone, number) in plan.standalone_addresses.iter().zip(1..) {
        let options = ["--listen-standalone", &standalone.to_string(), "--max-memory", &max_memory];
        match Server::start_with(&program, number, &plan.addresses, &path, &options) {
            Ok(server) => servers.push(server),
            Err(error) => {
                processes::stop_all(&mut servers);
                return Err(format!("cannot start server {number} in {directory}: {error}"));
            }
        }
    }
    print(&introduction(plan, &directory, io::stdout().is_terminal()));
    await_service(plan, &stop);
    watch(&mut servers, &stop);
    processes::stop_all(&mut servers);
    let Some(temporary) = temporary else {
        print(&format!("\nAll servers have stopped. Their data is in {directory}.\n"));
        return Ok(());
    };
    temporary.close().map_err(|error| format!("cannot remove {directory}: {error}"))?;
    print("\nAll servers have stopped, and their directories are removed.\n");
    Ok(())
}

/// The four lines above the status of the servers, and on a terminal an empty one.
fn introduction(plan: &Plan, directory: &str, is_terminal: bool) -> String {
    let mut url = format!("URL: redis://{}", plan.standalone_addresses[0]);
    let others: Vec<String> = plan.standalone_addresses[1..].iter().map(|it| it.port().to_string()).collect();
    if !others.is_empty() {
        url += &format!(" (or port {})", others.join(", "));
    }
    let (started, them) = match plan.addresses.len() {
        1 => ("1 server, with its directory".to_owned(), "it"),
        count => (format!("{count} servers, with their directories"), "them"),
    };
    let (started, port) = (format!("{started} in {directory}."), plan.addresses[0].port());
    match is_terminal {
        true => format!("{url}\nIn cluster mode: redis-cli -c -p {port}\n{started}\nCtrl-C stops {them}.\n\n"),
        // Programs rely on the first two lines, and on the status beginning in the fifth.
        false => format!("{started}\nConnect: redis-cli -c -p {port}\n{url}\nCtrl-C stops {them}.\n"),
    }
}

/// Waits up to five seconds until all servers know the leader and answer at both ports. Before that, their status is
/// not worth showing.
fn await_service(plan: &Plan, stop: &AtomicBool) {
    let until = Instant::now() + Duration::from_secs(5);
    let serves = |(address, standalone): (&SocketAddr, &SocketAddr)| {
        ServerInfo::fetch(*address).is_ok_and(|seen| !seen.text("leader").starts_with('-'))
            && ServerInfo::fetch(*standalone).is_ok()
    };
    while !plan.addresses.iter().zip(&plan.standalone_addresses).all(serves)
        && Instant::now() < until
        && !stop.load(Ordering::Relaxed)
    {
        std::thread::sleep(Duration::from_millis(20));
    }
}

/// Shows the status of the servers until `stop` is set.
fn watch(servers: &mut [Server], stop: &AtomicBool) {
    let is_terminal = io::stdout().is_terminal();
    let mut before: Vec<(ServerInfo, String)> = vec![Default::default(); servers.len()];
    let mut asked_at = Instant::now();
    let mut is_first = true;
    while !stop.load(Ordering::Relaxed) {
        let seconds = asked_at.elapsed().as_secs_f64();
        asked_at = Instant::now();
        let mut text = String::new();
        if is_terminal && !is_first {
            // Move the cursor up to the first status line.
            text += &format!("\x1b[{}A", servers.len());
        }
        is_first = false;
        for (server, (last, last_state)) in servers.iter_mut().zip(&mut before) {
            let info = ServerInfo::fetch(server.address).unwrap_or_default();
            let state = state(server, &info);
            let rate = |name| {
                let more = info.number(name).saturating_sub(last.number(name));
                // A counter's rate can only be computed if the previous poll succeeded. After a failed poll, the term
                // reads as 0.
                let is_known = last.number("term") > 0;
                if is_known { (more as f64 / seconds).round() } else { 0.0 }
            };
            let (commits, requests) = (rate("commit_index"), rate("total_commands_processed"));
            let line = format!("{state}  {commits:>6} commits/s  {requests:>7} requests/s");
            match is_terminal {
                true => text += &format!("{line}\x1b[K\n"),
                false if state != *last_state => text += &format!("{state}\n"),
                false => {}
            }
            *last_state = state;
            *last = info;
        }
        print(&text);
        while asked_at.elapsed() < INTERVAL && !stop.load(Ordering::Relaxed) {
            std::thread::sleep(Duration::from_millis(20));
        }
    }
}

/// Formats a server's address, process ID, role and term.
///
/// Keep fast-changing values out of this text: when stdout is redirected, a new line is printed every time the text
/// changes.
fn state(server: &mut Server, info: &ServerInfo) -> String {
    let (number, address, process) = (server.number, server.address, server.pid());
    let begin = format!("{number}  {address}  process {process}");
    if let Some(status) = server.exit_status() {
        return format!("{begin}  stopped: {status}; {}", printable(&server.last_log_line()));
    }
    let (role, term) = (printable(info.text("raft_role")), printable(info.text("term")));
    format!("{begin}  {role:<8}  term {term}")
}

/// Prints a text to stdout. Write errors are ignored, because the reader may have closed the pipe.
fn print(text: &str) {
    let mut stdout = io::stdout().lock();
    let _ = stdout.write_all(text.as_bytes());
    let _ = stdout.flush();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_terminal_shows_the_url_first() {
        let addresses = |ports: [u16; 3]| ports.map(|port| ([127, 0, 0, 1], port).into()).to_vec();
        let plan = Plan {
            addresses: addresses([7001, 7002, 7003]),
            standalone_addresses: addresses([6381, 6382, 6383]),
            kept: None,
        };
        let text = introduction(&plan, "d", true);
        let begin = "URL: redis://127.0.0.1:6381 (or port 6382, 6383)\nIn cluster mode: redis-cli -c -p 7001\n";
        assert!(text.starts_with(begin), "{text}");
    }
}
