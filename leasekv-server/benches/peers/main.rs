//! Measures leasekv-server, and compares it with Valkey on one machine. `docs/server/measurements.md` has the results.
//!
//! Usage: `cargo bench --bench peers -- [SECONDS] PART...`
//!
//! | PART | what it measures |
//! | --- | --- |
//! | `replicas` | writes, beside a Valkey with two replicas |
//! | `uses` | locks, a rate limiter, transactions, `SET`, `GET` and BullMQ, beside those three Valkeys |
//! | `uses-alone` | the same with one server each, in pipelines |
//! | `ports` | `GET`, `SET` and a script at each port, with and without pipelines, beside `BENCH_RELEASE` |
//! | `no-ops` | writes that change nothing, beside reads; contended locks and other writes, beside `BENCH_RELEASE` |
//! | `untrained` | workloads that the training for the profile leaves out, beside `BENCH_RELEASE` |
//! | `groups` | each group of commands at a follower, in scripts, and with TLS and a user, beside Valkey |
//! | `standalone` | pipelines and job queues at the standalone port, beside one Valkey |
//! | `reads` | quorum reads at each port, beside reads by the lease and one Valkey |
//! | `tradeoffs` | latency with one connection, failovers, and 5 million keys |
//! | `syncs` | latency with syncs of 2 and 10 ms |
//! | `distance` | latency with round trips of 2 and 40 ms between the servers |
//! | `pauses` | latency during snapshots, backups, a mass expiry and a follower's catching up |
//! | `outage` | the outage after a failure of the leader |
//! | `sentinels` | the same for Valkey with three Sentinels |
//! | `startup` | the time to start with 3 million keys |
//! | `shapes` | the memory for usual shapes of data |
//! | `aging` | the memory of a cluster whose data is replaced again and again |
//!
//! - SECONDS is the length of each measurement (default 2). For `pauses`, it is the number of rounds.
//! - The variable `BENCH_SERVER` names a leasekv-server to measure in place of the one that Cargo builds, such as the
//!   profiled one from `packaging/build-server`. Give an absolute path.
//! - The variable `BENCH_RELEASE` names a second leasekv-server, which most parts then measure beside the first.
//! - The variable `BENCH_ONLY` selects the shapes, the rows of `groups`, or the events of `pauses`, whose names contain its text.
//!
//! This program starts and stops the servers. They use free ports of 127.0.0.1 and temporary directories. It needs
//! `valkey-server` in `PATH`, and for `groups`, `standalone`, `reads`, `untrained` and `tradeoffs` also `redis-benchmark`.
//!
//! Other processes may disturb a measurement. So the systems take turns in several rounds, and the results are medians.
//! All systems get the same load, on connections to their leader unless a row names a follower.

#[path = "../../tests/server/support/addresses.rs"]
mod addresses;
mod aging;
#[allow(dead_code, reason = "the tests use the rest")]
#[path = "../../tests/server/support/certificates.rs"]
mod certificates;
mod codec;
mod distance;
mod events;
mod groups;
mod load;
mod no_ops;
mod outage;
mod pauses;
#[allow(dead_code, reason = "the unit tests of the keyspace's size use the rest")]
mod points;
mod reads;
mod replicas;
mod resp;
mod shapes;
mod standalone;
mod startup;
mod steady;
mod syncs;
mod systems;
mod table;
mod untrained;
mod uses;

use std::process::ExitCode;
use std::time::Duration;

use replicas::Part;
use systems::Kind;

/// The parts that also run without Valkey. Those that compare with it then use Redis.
const PARTS: [(&str, Part); 11] = [
    ("outage", |_| outage::measure()),
    ("startup", |_| startup::measure()),
    ("standalone", standalone::pipelines),
    ("reads", reads::measure),
    ("ports", uses::at_each_port),
    ("no-ops", no_ops::measure),
    ("untrained", untrained::measure),
    ("tradeoffs", standalone::tradeoffs),
    ("shapes", |_| shapes::measure()),
    ("aging", |_| aging::measure()),
    ("pauses", pauses::measure),
];
/// The number of measurements of each system.
const ROUNDS: usize = 5;
/// The number of keys that a load writes, unless its part has a number of its own.
const KEYS: u64 = 20_000;

fn main() -> ExitCode {
    let (mut parts, mut seconds) = (Vec::new(), 2.0);
    for argument in std::env::args().skip(1).filter(|it| it != "--bench") {
        match argument.parse::<f64>() {
            Ok(number) if number > 0.0 && number < 1e6 => seconds = number,
            _ => parts.push(argument),
        }
    }
    let known: Vec<&str> = PARTS.iter().chain(&replicas::PARTS).map(|(name, _)| *name).collect();
    if parts.is_empty() || parts.iter().any(|part| !known.contains(&part.as_str())) {
        eprintln!("peers: expected some of the parts {known:?}, and optionally a number of seconds");
        return ExitCode::from(2);
    }
    let is_wanted = |name: &str| parts.iter().any(|part| part == name);
    let duration = Duration::from_secs_f64(seconds);
    println!("{}: rounds of {seconds} s, {}", Kind::Leasekv.program(), load_average());
    for (_, part) in PARTS.iter().filter(|(name, _)| is_wanted(name)) {
        println!("{}", part(duration));
    }
    for (name, part) in replicas::PARTS.iter().filter(|(name, _)| is_wanted(name)) {
        match Kind::ValkeySynced.is_installed() {
            true => println!("{}", part(duration)),
            false => println!("{name}: left out, valkey-server is not installed"),
        }
    }
    println!("At the end: {}", load_average());
    ExitCode::SUCCESS
}

/// Describes the load of the machine, including that of this benchmark.
fn load_average() -> String {
    let text = std::fs::read_to_string("/proc/loadavg").unwrap_or_default();
    let first: Vec<&str> = text.split(' ').take(2).collect();
    let processors = std::thread::available_parallelism().map_or(0, usize::from);
    format!("load {} on {processors} processors", first.join(" and "))
}
