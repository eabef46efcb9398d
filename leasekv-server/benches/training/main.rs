//! The training for profile-guided optimisation: it gives an instrumented leasekv-server the work that users give it.
//! `packaging/build-server` runs it between its two builds.
//!
//! Usage: `training PROGRAM DIRECTORY`. DIRECTORY must not exist. It gets the servers' data, and the raw profiles in
//! `profiles`. The servers use free ports of 127.0.0.1.
//!
//! The training uses only the standard library, so `rustc` compiles it in seconds, without a third build of the server.
//! It sends fixed numbers of requests, so that a slow machine gets much the same profile as a fast one.

mod client;
mod servers;
mod workloads;

use std::error::Error;
use std::fs;
use std::net::SocketAddr;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use client::Load;
use servers::{Ports, Program, Server, leader};
use workloads::{HUGE, LARGE, MANY_KEYS, SET, WORKLOADS};

type Result<T = ()> = std::result::Result<T, Box<dyn Error>>;
type Stage = fn(&Program) -> Result;

/// The limit for each wait. It is long, because builds run on busy machines.
const TIMEOUT: Duration = Duration::from_mins(2);
const STAGES: [(&str, Stage); 3] =
    [("one server", one_server), ("three servers", three_servers), ("backups, imports and TLS", all_keys)];

fn main() -> ExitCode {
    let Err(error) = train() else {
        return ExitCode::SUCCESS;
    };
    eprintln!("training: {error}");
    ExitCode::FAILURE
}

fn train() -> Result {
    let [_, path, directory] = &std::env::args_os().collect::<Vec<_>>()[..] else {
        return Err("usage: training PROGRAM DIRECTORY".into());
    };
    let program = Program { path: std::path::absolute(path)?, directory: directory.into() };
    fs::create_dir(directory)?;
    for (name, stage) in STAGES {
        let began = Instant::now();
        stage(&program).map_err(|error| format!("{name}: {error}"))?;
        eprintln!("Trained {name} in {:.1?}", began.elapsed());
    }
    Ok(())
}

fn send_all_workloads(address: SocketAddr) -> Result {
    let mut load = Load::connect(address)?;
    load.send(&LARGE, LARGE.passes, 64)?;
    load.send(&HUGE, HUGE.passes, 1)?;
    WORKLOADS.iter().try_for_each(|workload| load.run(workload))?;
    load.wake_consumers()
}

fn start_single(program: &Program, name: &str, options: &str) -> Result<Server> {
    let mut server = Server::start(program, name, Ports::reserve()?, options)?;
    server.wait_until_ready()?;
    Ok(server)
}

/// Requests, and restarts from the log and from a snapshot.
fn one_server(program: &Program) -> Result {
    let mut server = start_single(program, "single", "")?;
    send_all_workloads(server.ports.cluster)?;
    server.stop()?;
    server.restart()?;
    server.write_snapshot()?;
    server.stop()?;
    server.restart()?;
    server.get("/metrics")?;
    server.stop()
}

/// Requests at the leader and at a follower, failovers, and catching up from the log and from a snapshot.
fn three_servers(program: &Program) -> Result {
    let mut servers = Server::start_three(program, "member", "")?;
    // A crash loses the server's counts, so it comes first.
    let first = leader(&servers)?;
    let mut load = Load::connect(servers[(first + 1) % 3].ports.standalone)?;
    load.send(&SET, 10, 1)?;
    servers[first].crash()?;
    load.run(&SET)?;
    servers[first].restart()?;

    let ports: [fn(&[Server], usize) -> SocketAddr; 2] =
        [|all, leader| all[leader].ports.cluster, |all, leader| all[(leader + 1) % 3].ports.standalone];
    for port in ports {
        despite_elections(&servers, |leader| send_all_workloads(port(&servers, leader)))?;
    }
    despite_elections(&servers, |leader| {
        let mut load = Load::connect(servers[leader].ports.standalone)?;
        WORKLOADS[..2].iter().try_for_each(|workload| load.run(workload))
    })?;

    let second = leader(&servers)?;
    servers[second].stop()?;
    despite_elections(&servers, |leader| Load::connect(servers[leader].ports.standalone)?.send(&MANY_KEYS, 100, 64))?;
    servers[second].restart()?;

    servers.iter().try_for_each(Server::write_snapshot)?;
    let at = servers[0].ports.cluster;
    servers.push(start_single(program, "learner", &format!("--join {at} --learner"))?);
    program.run(&format!("member verify --at {at}"))?;
    servers.iter_mut().rev().try_for_each(Server::stop)
}

/// Calls `work` with the leader's position. A busy machine can cause an election, which makes requests fail. The work
/// is then repeated.
fn despite_elections(servers: &[Server], work: impl Fn(usize) -> Result) -> Result {
    const ATTEMPTS: usize = 5;
    let state = || leader(servers).and_then(|leader| Ok((leader, servers[leader].info("term")?)));
    for _ in 1..ATTEMPTS {
        let before = state()?;
        let result = work(before.0);
        if result.is_ok() || state()? == before {
            return result;
        }
    }
    work(leader(servers)?)
}

/// A backup, its restore into a cluster with TLS and users, and an import from there. The tools are the clients of that
/// cluster, because the standard library has no TLS.
fn all_keys(program: &Program) -> Result {
    let write = |name: &str, content: &[u8]| fs::write(program.directory.join(name), content);
    write("cert", include_bytes!("certificate.pem"))?;
    write("key", include_bytes!("key.pem"))?;
    write("password", b"password-of-the-training")?;
    write("users", b"user default off\nuser app on >password-of-the-training ~* &* +@all")?;

    let mut source = start_single(program, "source", "")?;
    let mut load = Load::connect(source.ports.standalone)?;
    load.send(&LARGE, LARGE.passes, 64)?;
    load.send(&MANY_KEYS, MANY_KEYS.passes, 64)?;
    write("backup", &program.run(&format!("--dump --at {}", source.ports.cluster))?)?;
    source.stop()?;
    program.run("--dump --data source")?;
    program.run("--check-backup backup")?;

    let access = "--tls-ca cert --password-file password";
    let options = format!("{access} --tls-cert cert --tls-key key --users-file users");
    let mut secured = Server::start_three(program, "secured", &options)?;
    let Ports { cluster, standalone, .. } = secured[0].ports;
    program.run(&format!("import backup --at {cluster} {access} --user app"))?;
    program.run(&format!("--dump --at {cluster} {access}"))?;

    let mut target = start_single(program, "target", "")?;
    let from = format!("rediss://app@{standalone} --source-ca cert --source-password-file password");
    program.run(&format!("import {from} --at {}", target.ports.cluster))?;
    target.stop()?;
    secured.iter_mut().try_for_each(Server::stop)
}
