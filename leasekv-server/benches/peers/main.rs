//! Compares leasekv-server with etcd, Redis and Valkey on one machine.
//!
//! Usage: `cargo bench --bench peers [-- PART... SECONDS]`
//!
//! - PART selects a benchmark. By default, `puts`, `gets`, `pipeline`, `outage`, `memory` and `standalone` run. There
//!   is also `large`, which fills one server with up to 10 million keys.
//! - The PART `requests` compares scripts, job queues and processor time with `valkey-server`, or with Redis if that is
//!   missing. Its rows also run singly: `job-bytes`, `job-rate`, `mixed`, `long-queues` and `processor`.
//! - The PART `standalone` compares pipelines and job queues at the standalone port with that Valkey. `tradeoffs`
//!   measures latency with one connection, failovers, and 5 million keys. Both need `redis-benchmark`, and also measure
//!   the leasekv-server that the variable `BENCH_RELEASE` names.
//! - The PART `shapes` compares the memory for usual shapes of data with the same two, and `grown-shapes` adds their
//!   elements one at a time. `flush` measures how much memory returns, and `commands` the processor time for about 60
//!   requests. `costs` runs these four. The variable `BENCH_ONLY` selects the shapes and requests that contain its text.
//! - The PART `sweep` compares the memory at 60 points of a sweep over types, sizes and ages. `aging` measures the
//!   memory of a cluster whose data is replaced again and again.
//! - The PART `pauses` measures the latency during snapshots, backups, a mass expiry and a follower's catching up, beside
//!   `BENCH_RELEASE` and three Valkeys. SECONDS is its number of rounds, and `BENCH_ONLY` selects events.
//! - The PART `replicas` compares writes with a `valkey-server` that has two replicas. `sentinels` measures its outage
//!   with three Sentinels. `distance` compares the latency with it and with etcd, at round trips of 2 and 40 ms.
//! - The PART `uses` compares locks, a rate limiter, transactions and BullMQ with those three Valkeys, and `uses-alone`
//!   one server with one Valkey, in pipelines. `syncs` measures the latency with syncs of 2 and 10 ms.
//! - SECONDS is the length of each measurement (default 2).
//! - The variable `BENCH_SERVER` names another leasekv-server to measure, such as an older release.
//!
//! This program starts and stops the servers: three for leasekv, three for etcd, and standalone Redis servers. They use
//! free ports of 127.0.0.1 and temporary directories. Systems that are not installed are skipped. The Debian packages
//! are `etcd-server` and `redis-server`.
//!
//! Other processes may disturb a measurement. So the systems take turns in several rounds, and the results are medians.
//! All systems get the same load, on connections to their leader.

#[path = "../../tests/server/support/addresses.rs"]
mod addresses;
mod codec;
mod collections;
mod costs;
mod distance;
mod events;
mod grpc;
mod large;
mod load;
mod memory;
mod outage;
mod pauses;
mod points;
mod replicas;
mod requests;
mod resp;
mod standalone;
mod steady;
mod sweep;
mod syncs;
mod systems;
mod table;
mod uses;

use std::time::Duration;

use load::{Load, Measurement, Until};
use systems::{Kind, System};
use table::Table;

const PARTS: [&str; 17] = [
    "puts",
    "gets",
    "pipeline",
    "outage",
    "memory",
    "large",
    "requests",
    "standalone",
    "tradeoffs",
    "shapes",
    "grown-shapes",
    "sweep",
    "aging",
    "flush",
    "commands",
    "costs",
    "pauses",
];
/// The number of measurements of each system.
const ROUNDS: usize = 5;
/// The number of keys in each benchmark, except for the `memory` and `large` benchmarks.
const KEYS: u64 = 20_000;

fn main() {
    let (mut parts, mut seconds) = (Vec::new(), 2.0);
    let known = [&PARTS[..], &requests::PARTS.map(|(name, _)| name), &replicas::PARTS.map(|(name, _)| name)].concat();
    for argument in std::env::args().skip(1).filter(|it| it != "--bench") {
        match argument.parse::<f64>() {
            Ok(number) if number > 0.0 && number < 1e6 => seconds = number,
            _ if known.contains(&argument.as_str()) => parts.push(argument),
            _ => {
                eprintln!("peers: {argument}: expected seconds, or some of {known:?}");
                std::process::exit(2);
            }
        }
    }
    let wants = |part: &str| parts.is_empty() || parts.iter().any(|it| it == part);
    let duration = Duration::from_secs_f64(seconds);
    println!("Rounds of {seconds} s, {}", load_average());
    let mut table = Table::new(&[Kind::Leasekv, Kind::Etcd, Kind::Redis, Kind::RedisSynced]);
    if wants("puts") || wants("gets") || wants("pipeline") {
        let mut systems = start(&[Kind::Leasekv, Kind::Etcd, Kind::Redis, Kind::RedisSynced]);
        if wants("puts") {
            puts(&mut systems, duration, &mut table);
        }
        if wants("gets") {
            gets(&mut systems, duration, &mut table);
        }
        if wants("pipeline") {
            pipelines(&mut systems, duration, &mut table);
        }
    }
    if wants("pipeline") {
        collections::measure(duration, &mut table);
    }
    if wants("outage") {
        outage::measure(&mut start(&[Kind::Leasekv, Kind::Etcd]), &mut table);
    }
    if wants("memory") {
        memory::measure(&mut start(&[Kind::Leasekv, Kind::Redis]), &mut table);
    }
    let mut tables = vec![table];
    let names = |part: &str| parts.iter().any(|it| it == part);
    if names("large") {
        const SYSTEMS: &[Kind] = &[Kind::LeasekvAlone, Kind::RedisLogged];
        let mut table = Table::new(SYSTEMS);
        large::measure(&mut start(SYSTEMS), duration, &mut table);
        tables.push(table);
    }
    tables.push(requests::measure(|part| names("requests") || names(part), duration));
    for table in tables.iter().filter(|table| !table.is_empty()) {
        println!("{table}");
    }
    if wants("standalone") {
        println!("{}", standalone::pipelines(duration));
    }
    if names("tradeoffs") {
        println!("{}", standalone::tradeoffs(duration));
    }
    if names("costs") || names("shapes") {
        println!("{}", costs::shapes(false));
    }
    if names("costs") || names("grown-shapes") {
        println!("{}", costs::shapes(true));
    }
    if names("sweep") {
        println!("{}", sweep::sweep());
    }
    if names("aging") {
        println!("{}", sweep::aging());
    }
    if names("costs") || names("flush") {
        println!("{}", costs::flush());
    }
    if names("costs") || names("commands") {
        println!("{}", costs::commands(duration));
    }
    if names("pauses") {
        println!("{}", pauses::measure(duration));
    }
    for (name, part) in replicas::PARTS.iter().filter(|(name, _)| names(name)) {
        match Kind::ValkeySynced.is_installed() {
            true => println!("{}", part(duration)),
            false => println!("{name}: left out, valkey-server is not installed"),
        }
    }
    println!("At the end: {}", load_average());
}

/// Starts the systems that are installed, and prints which ones are not.
fn start(kinds: &[Kind]) -> Vec<System> {
    let is_installed = |kind: &&Kind| {
        let is_installed = kind.is_installed();
        if !is_installed {
            println!("{}: left out, {} is not installed", kind.name(), kind.program());
        }
        is_installed
    };
    let kinds = kinds.iter().filter(is_installed);
    kinds.map(|kind| System::start(*kind)).collect()
}

/// Describes the load of the machine, including that of this benchmark.
fn load_average() -> String {
    let text = std::fs::read_to_string("/proc/loadavg").unwrap_or_default();
    let first: Vec<&str> = text.split(' ').take(2).collect();
    let processors = std::thread::available_parallelism().map_or(0, usize::from);
    format!("load {} on {processors} processors", first.join(" and "))
}

/// Puts the same load on these systems in several rounds. Returns the medians of each system's results.
fn compare(systems: &mut [System], kinds: &[Kind], load: &Load) -> Vec<(Kind, Measurement)> {
    let mut all: Vec<(Kind, Vec<Measurement>)> = kinds.iter().map(|kind| (*kind, Vec::new())).collect();
    for _ in 0..ROUNDS {
        for (kind, measured) in &mut all {
            let system = systems.iter_mut().find(|system| system.kind == *kind);
            if let Some(system) = system {
                measured.push(system.load(load));
            }
        }
    }
    let all = all.into_iter().filter(|(_, measured)| !measured.is_empty());
    all.map(|(kind, measured)| (kind, Measurement::median(&measured))).collect()
}

/// Selects one of the measured figures of each system.
fn figures(all: &[(Kind, Measurement)], figure: impl Fn(&Measurement) -> f64) -> Vec<(Kind, f64)> {
    all.iter().map(|(kind, measured)| (*kind, figure(measured))).collect()
}

fn puts(systems: &mut [System], duration: Duration, table: &mut Table) {
    for (connections, wanted) in [(1, 2.5), (64, 6.0), (256, 7.0)] {
        let load = Load { is_put: true, connections, pipeline: 1, keys: KEYS, until: Until::Elapsed(duration) };
        let all = compare(systems, &[Kind::Leasekv, Kind::Etcd], &load);
        let what = match connections {
            1 => "1 connection".to_owned(),
            _ => format!("{connections} connections"),
        };
        let rates = figures(&all, |it| it.per_second);
        table.ratio_at_least(&format!("puts/s, {what}"), &rates, &[(Kind::Etcd, wanted)]);
        table.plain("  p50, ms", &figures(&all, |it| it.median_ms));
        let tails = figures(&all, |it| it.p99_ms);
        table.ratio_at_most("  p99, ms", &tails, &[(Kind::Etcd, 1.0 / 3.0)]);
        table.plain("  processor time a put, µs", &figures(&all, |it| it.cpu_us));
    }
}

fn gets(systems: &mut [System], duration: Duration, table: &mut Table) {
    let kinds = [Kind::Leasekv, Kind::Etcd, Kind::Redis];
    for system in systems.iter_mut().filter(|it| kinds.contains(&it.kind)) {
        system.fill(KEYS);
    }
    let load = Load { is_put: false, connections: 64, pipeline: 1, keys: KEYS, until: Until::Elapsed(duration) };
    let all = compare(systems, &kinds, &load);
    let wanted = [(Kind::Etcd, 6.0), (Kind::Redis, 0.9)];
    let rates = figures(&all, |it| it.per_second);
    table.ratio_at_least("linearizable gets/s, 64 connections", &rates, &wanted);
    table.plain("  p99, ms", &figures(&all, |it| it.p99_ms));
    table.plain("  processor time a get, µs", &figures(&all, |it| it.cpu_us));
}

fn pipelines(systems: &mut [System], duration: Duration, table: &mut Table) {
    let load = Load { is_put: true, connections: 64, pipeline: 16, keys: KEYS, until: Until::Elapsed(duration) };
    let all = compare(systems, &[Kind::Leasekv, Kind::RedisSynced], &load);
    let rates = figures(&all, |it| it.per_second);
    let what = "puts/s, 64 connections, pipelines of 16";
    table.ratio_at_least(what, &rates, &[(Kind::RedisSynced, 0.4)]);
    table.plain("  p99 of a pipeline, ms", &figures(&all, |it| it.p99_ms));
    table.plain("  processor time a put, µs", &figures(&all, |it| it.cpu_us));
}
