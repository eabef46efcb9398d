//! Measures what scripts, job queues and pipelined writes cost, beside a single Valkey that syncs every write.
//!
//! The job queues are in `queues.js`, which needs Node.js, and `bullmq` and `ioredis` in `NODE_PATH`.

use std::net::SocketAddr;
use std::process::{Command, Stdio};
use std::time::Duration;

use crate::codec::{Answer, Codec};
use crate::load::{Load, Until};
use crate::resp::Resp;
use crate::systems::{Kind, System};
use crate::table::{Table, median};
use crate::{KEYS, start};

/// A part of this benchmark. It compares leasekv with the given system, and each timed load has the given duration.
type Part = fn(Kind, Duration, &mut Table);

pub(crate) const PARTS: [(&str, Part); 5] = [
    ("job-bytes", job_bytes),
    ("job-rate", job_rate),
    ("mixed", mixed),
    ("long-queues", long_queues),
    ("processor", processor),
];
const ROUNDS: usize = 3;
const CONNECTIONS: usize = 64;

/// Valkey, or Redis if that is missing.
pub(crate) fn synced_peer() -> Kind {
    if Kind::ValkeySynced.is_installed() { Kind::ValkeySynced } else { Kind::RedisSynced }
}

/// Runs the parts that `wants` selects by name.
pub(crate) fn measure(wants: impl Fn(&str) -> bool, duration: Duration) -> Table {
    let kinds = match synced_peer() {
        Kind::ValkeySynced => &[Kind::Leasekv, Kind::ValkeySynced],
        _ => &[Kind::Leasekv, Kind::RedisSynced],
    };
    let mut table = Table::new(kinds);
    for (_, part) in PARTS.iter().filter(|(name, _)| wants(name)) {
        part(kinds[1], duration, &mut table);
    }
    table
}

/// Lets the systems take turns for some rounds. Returns the medians of each of the `N` figures.
fn medians<const N: usize>(
    systems: &mut [System],
    rounds: usize,
    mut measure: impl FnMut(&mut System) -> [f64; N],
) -> [Vec<(Kind, f64)>; N] {
    let all: Vec<Vec<[f64; N]>> = (0..rounds).map(|_| systems.iter_mut().map(&mut measure).collect()).collect();
    std::array::from_fn(|figure| {
        let of = |position: usize| median(all.iter().map(|round| round[position][figure]));
        let kinds = systems.iter().map(|system| system.kind).enumerate();
        kinds.map(|(position, kind)| (kind, of(position))).collect()
    })
}

/// Runs a task of `queues.js`. Returns the number of jobs that it has dealt with, and the seconds that it took. Both
/// are NaN if the task could not run.
fn run_jobs(system: &System, task: &str, jobs: u32) -> [f64; 2] {
    run_jobs_at(system.addresses[system.leader()], task, jobs)
}

pub(crate) fn run_jobs_at(address: SocketAddr, task: &str, jobs: u32) -> [f64; 2] {
    let output = Command::new("node")
        .arg(concat!(env!("CARGO_MANIFEST_DIR"), "/benches/peers/queues.js"))
        .args([task, &address.port().to_string(), &jobs.to_string()])
        .stderr(Stdio::inherit())
        .output();
    let output = output.inspect_err(|error| println!("{task}: cannot run node: {error}"));
    let text = output.map_or(Vec::new(), |output| output.stdout);
    let text = String::from_utf8_lossy(&text);
    let mut figures = text.split_whitespace().flat_map(str::parse);
    std::array::from_fn(|_| figures.next().unwrap_or(f64::NAN))
}

fn job_bytes(peer: Kind, _: Duration, table: &mut Table) {
    let [bytes] = medians(&mut start(&[Kind::Leasekv, peer]), 1, |system| {
        // The first jobs load the scripts. The others are so few that no snapshot replaces a part of the log.
        run_jobs(system, "process", 64);
        let before = system.stored_bytes(system.leader());
        let [jobs, _] = run_jobs(system, "process", 500);
        [(system.stored_bytes(system.leader()) - before) as f64 / jobs]
    });
    table.value_at_most("bytes written for a BullMQ job", &bytes, 4_000.0);
}

fn job_rate(peer: Kind, _: Duration, table: &mut Table) {
    let [rates, times] = medians(&mut start(&[Kind::Leasekv, peer]), ROUNDS, |system| {
        let before = system.processor_time();
        let [jobs, seconds] = run_jobs(system, "process", 5_000);
        let time = system.processor_time() - before;
        [jobs / seconds, time.as_secs_f64() * 1e6 / jobs]
    });
    table.ratio_at_least("BullMQ jobs/s, 64 at a time", &rates, &[(peer, 0.5)]);
    table.plain("  processor time a job, µs", &times);
}

/// Sends `SET`s, but for one key in a hundred a script that counts requests for a rate limit.
struct Mixed;

impl Mixed {
    const SHARE_OF_SETS: f64 = 0.99;
    const SCRIPT: &str = "local count = redis.call('INCR', KEYS[1]) \
        if count == 1 then redis.call('PEXPIRE', KEYS[1], 60000) end return count";
}

impl Codec for Mixed {
    fn open(&mut self, _: &mut Vec<u8>) {}

    fn put(&mut self, key: &[u8], to: &mut Vec<u8>) {
        if !key.ends_with(b"00") {
            return Resp.put(key, to);
        }
        let counter = format!("count:{}", String::from_utf8_lossy(key));
        to.extend_from_slice(b"*4\r\n");
        for word in ["EVAL", Mixed::SCRIPT, "1", &counter] {
            to.extend_from_slice(format!("${}\r\n{word}\r\n", word.len()).as_bytes());
        }
    }

    fn get(&mut self, _: &[u8], _: &mut Vec<u8>) {
        unreachable!("the load only writes");
    }

    fn parse_answer(&mut self, input: &[u8], output: &mut Vec<u8>) -> (usize, Option<Answer>) {
        Resp.parse_answer(input, output)
    }
}

fn mixed(peer: Kind, duration: Duration, table: &mut Table) {
    let mut systems = start(&[Kind::Leasekv, peer]);
    for pipeline in [1, 16] {
        let load =
            Load { is_put: true, connections: CONNECTIONS, pipeline, keys: KEYS, until: Until::Elapsed(duration / 2) };
        let [rates, shares] = medians(&mut systems, ROUNDS, |system| {
            let plain = system.load(&load).per_second;
            let mixed = system.load_with(&load, || Box::new(Mixed));
            let sets = mixed.per_second * Mixed::SHARE_OF_SETS;
            [sets, sets / plain]
        });
        let what = format!("SET/s beside 1 % of scripts, pipelines of {pipeline}");
        table.plain(&what, &rates);
        table.value_at_least("  over those without scripts", &shares, 0.7);
    }
}

fn long_queues(peer: Kind, _: Duration, table: &mut Table) {
    const JOBS: u32 = 100_000;
    for (task, count, what) in [
        ("due", JOBS, "due jobs of 700 bytes that a script moves"),
        ("drain", JOBS, "BullMQ jobs that drain() removes"),
        ("getJobs", JOBS, "BullMQ jobs that getJobs() returns"),
        ("removeOnComplete", JOBS, "BullMQ jobs that removeOnComplete removes"),
        ("flow", 700, "children of a BullMQ flow that complete"),
    ] {
        let mut systems = start(&[Kind::Leasekv, peer]);
        let [jobs, seconds, elections] = medians(&mut systems, 1, |system| {
            let term = system.term();
            let [jobs, seconds] = run_jobs(system, task, count);
            [jobs, seconds, (system.term() - term) as f64]
        });
        table.value_at_least(what, &jobs, count.into());
        table.plain("  seconds", &seconds);
        table.value_at_most("  elections", &elections, 0.0);
    }
}

/// Sets each of a million keys twice. The amount of work is fixed, so that it always includes the same snapshots.
fn processor(peer: Kind, _: Duration, table: &mut Table) {
    const PASSES: u64 = 2;
    let load = Load { is_put: true, connections: CONNECTIONS, pipeline: 16, keys: 1_000_000, until: Until::EachKey };
    let [times] = medians(&mut start(&[Kind::Leasekv, peer]), 1, |system| {
        let before = system.processor_time();
        for _ in 0..PASSES {
            system.load(&load);
        }
        let time = system.processor_time() - before;
        [time.as_secs_f64() * 1e6 / (PASSES * load.keys) as f64]
    });
    let what = "processor time of a pipelined SET, µs";
    table.ratio_at_most(what, &times, &[(peer, 2.3)]);
}
