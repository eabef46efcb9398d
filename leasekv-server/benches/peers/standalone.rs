//! Measures the standalone port with `redis-benchmark`, beside a Valkey that syncs every write and beside an earlier
//! release. Each ratio is of two runs in the same round, so that a change of the machine's speed affects both.

use std::net::SocketAddr;
use std::process::{Command, Stdio};
use std::time::Duration;

use comfy_table::Table;
use comfy_table::presets::ASCII_MARKDOWN;

use crate::outage::{Fault, outage};
use crate::systems::{Kind, System, synced_peer};
use crate::table::{median, rounded};

const ROUNDS: usize = 7;
pub(crate) const KEYS: u64 = 100_000;
const MANY_KEYS: u64 = 5_000_000;
/// The length of the first run of a load, from whose rate the length of the others is computed.
const FIRST_PIPELINES: u64 = 2_000;
const JOBS_PER_SECOND: f64 = 2_000.0;
const SCRIPT: &str = "redis.call('hincrby',KEYS[1],'n',1) redis.call('set',KEYS[2],ARGV[1]) return 1";
/// The keys that `redis-benchmark` reads and writes. [`System::fill`] sets the same ones.
pub(crate) const KEY: &str = "key:__rand_int__";

/// A load of `redis-benchmark`.
#[derive(Clone, Copy)]
pub(crate) struct Load<'a> {
    pub(crate) command: &'a [&'a str],
    pub(crate) connections: u64,
    pub(crate) pipeline: u64,
    pub(crate) keys: u64,
    pub(crate) address: Address,
}

impl<'a> Load<'a> {
    fn pipelined(command: &'a [&'a str]) -> Load<'a> {
        Load { command, connections: 64, pipeline: 16, keys: KEYS, address: at_leader }
    }

    /// Returns the requests per second, and the processor time of all servers for one request in microseconds.
    pub(crate) fn run(self, system: &System, requests: u64) -> [f64; 2] {
        let port = (self.address)(system).port().into();
        let options =
            [("-p", port), ("-c", self.connections), ("-P", self.pipeline), ("-r", self.keys), ("-n", requests)];
        let mut command = Command::new("redis-benchmark");
        command.args(options.iter().flat_map(|(name, value)| [(*name).to_owned(), value.to_string()]));
        command.args(system.client_options());
        let before = system.processor_time();
        let output = command.arg("--csv").args(self.command).output().expect("redis-benchmark is installed");
        let time = system.processor_time() - before;
        assert!(output.status.success(), "redis-benchmark: {}", String::from_utf8_lossy(&output.stderr));
        let text = String::from_utf8_lossy(&output.stdout);
        // Six latencies follow the rate. The command before it may contain quotes and commas.
        let rate = text.lines().last().and_then(|line| line.rsplit("\",\"").nth(6)?.parse().ok());
        [rate.expect("redis-benchmark prints a rate"), time.as_secs_f64() * 1e6 / requests as f64]
    }

    /// Runs the load for about `duration` on each system in each round.
    pub(crate) fn compare(self, systems: &mut [System], duration: Duration) -> [Figures; 2] {
        let least = FIRST_PIPELINES * self.pipeline;
        let mut rates: Vec<f64> = systems.iter().map(|system| self.run(system, least)[0]).collect();
        take_turns(systems, ROUNDS, |position, system| {
            let figures = self.run(system, least.max((rates[position] * duration.as_secs_f64()) as u64));
            rates[position] = figures[0];
            figures
        })
    }
}

/// Chooses the server and the port that get a load.
pub(crate) type Address = fn(&System) -> SocketAddr;

pub(crate) fn at_leader(system: &System) -> SocketAddr {
    system.standalone_addresses()[system.leader()]
}

pub(crate) fn at_follower(system: &System) -> SocketAddr {
    let all = system.standalone_addresses();
    all[(system.leader() + 1) % all.len()]
}

/// The cluster port of the leader, and then the standalone ports.
pub(crate) const PORTS: [(&str, Address); 3] = [
    ("the leader's --listen", System::leader_address),
    ("the leader's standalone port", at_leader),
    ("a follower's standalone port", at_follower),
];

/// A figure of each system in each round.
pub(crate) struct Figures(pub(crate) Vec<Vec<f64>>);

impl Figures {
    fn map(self, change: impl Fn(f64) -> f64) -> Figures {
        Figures(self.0.into_iter().map(|rounds| rounds.into_iter().map(&change).collect()).collect())
    }

    /// The first system's figure over that of `other`: the median of the rounds, and their range.
    pub(crate) fn ratio(&self, other: usize) -> String {
        let ratios = self.0[0].iter().zip(&self.0[other]).map(|(own, other)| own / other);
        let (least, most) = (ratios.clone().fold(f64::NAN, f64::min), ratios.clone().fold(f64::NAN, f64::max));
        format!("{:.2} ({least:.2} to {most:.2})", median(ratios))
    }
}

/// Measures `N` figures of each system in each round. Every other round has the reverse order.
pub(crate) fn take_turns<const N: usize>(
    systems: &mut [System],
    rounds: usize,
    mut measure: impl FnMut(usize, &mut System) -> [f64; N],
) -> [Figures; N] {
    let mut all = std::array::from_fn(|_| Figures(vec![Vec::new(); systems.len()]));
    for round in 0..rounds {
        for turn in 0..systems.len() {
            let position = if round % 2 == 0 { turn } else { systems.len() - 1 - turn };
            for (figures, figure) in all.iter_mut().zip(measure(position, &mut systems[position])) {
                figures.0[position].push(figure);
            }
        }
    }
    all
}

/// The results of leasekv, of the earlier release if there is one, and of `peer`.
pub(crate) struct Comparison {
    pub(crate) table: Table,
    release: Option<String>,
    peer: Option<Kind>,
}

impl Comparison {
    pub(crate) fn new(peer: Option<Kind>) -> Comparison {
        let release = std::env::var("BENCH_RELEASE").ok();
        let others: Vec<&str> = release.iter().map(|_| "release").chain(peer.map(Kind::name)).collect();
        let mut header = vec![String::new(), "leasekv".to_owned()];
        header.extend(others.iter().map(|name| (*name).to_owned()));
        header.extend(others.iter().map(|name| format!("over {name}")));
        header.extend(peer.map(|_| "wanted".to_owned()));
        let mut table = Table::new();
        table.load_style(ASCII_MARKDOWN).set_header(header);
        Comparison { table, release, peer }
    }

    /// This leasekv-server, and that of the earlier release.
    pub(crate) fn programs(&self) -> impl Iterator<Item = &str> {
        [Kind::Leasekv.program()].into_iter().chain(self.release.as_deref())
    }

    /// Starts the systems in the order of the columns, and gives them `keys` keys.
    pub(crate) fn start(&self, kind: Kind, keys: u64) -> Vec<System> {
        let own = self.programs().map(|program| System::start_with_standalone_ports(kind, program));
        let mut systems: Vec<System> = own.chain(self.peer.map(System::start)).collect();
        systems.iter_mut().for_each(|system| system.fill(keys));
        systems
    }

    /// `wanted` is the aim for the ratio to the peer.
    pub(crate) fn add(&mut self, what: &str, figures: &Figures, wanted: &str) {
        let mut row = vec![what.to_owned()];
        row.extend(figures.0.iter().map(|rounds| rounded(median(rounds.iter().copied()))));
        row.extend((1..figures.0.len()).map(|other| figures.ratio(other)));
        row.extend(self.peer.map(|_| wanted.to_owned()));
        self.table.add_row(row);
    }
}

/// Runs `queues.js`, which needs Node.js, and `bullmq` and `ioredis` in `NODE_PATH`. Returns the number of completed
/// jobs, and the seconds that they took. Both are NaN if the script could not run.
fn run_jobs(address: SocketAddr, jobs: u32) -> [f64; 2] {
    let output = Command::new("node")
        .arg(concat!(env!("CARGO_MANIFEST_DIR"), "/benches/peers/queues.js"))
        .args([address.port().to_string(), jobs.to_string()])
        .stderr(Stdio::inherit())
        .output();
    let output = output.inspect_err(|error| println!("cannot run node: {error}"));
    let text = output.map_or(Vec::new(), |output| output.stdout);
    let text = String::from_utf8_lossy(&text);
    let mut figures = text.split_whitespace().flat_map(str::parse);
    std::array::from_fn(|_| figures.next().unwrap_or(f64::NAN))
}

/// BullMQ's jobs per second, and the processor time for one in microseconds.
pub(crate) fn job_rate(system: &System, duration: Duration) -> [f64; 2] {
    let (before, count) = (system.processor_time(), (JOBS_PER_SECOND * duration.as_secs_f64()).ceil());
    let [jobs, seconds] = run_jobs(at_leader(system), count as u32);
    [jobs / seconds, (system.processor_time() - before).as_secs_f64() * 1e6 / jobs]
}

/// The part `standalone`: pipelines and job queues.
pub(crate) fn pipelines(duration: Duration) -> Table {
    let mut results = Comparison::new(Some(synced_peer()));
    let systems = &mut results.start(Kind::Leasekv, KEYS);
    let value = "x".repeat(256);
    let (get, set) = (["GET", KEY], ["SET", KEY, &value]);
    let script = ["EVAL", SCRIPT, "2", "hash:__rand_int__", KEY, &value];
    for (what, load, wanted) in [
        ("GET/s at the leader", Load::pipelined(&get), ["at least 1.0", ""]),
        ("GET/s at a follower", Load { address: at_follower, ..Load::pipelined(&get) }, ["at least 0.7", ""]),
        ("SET/s", Load::pipelined(&set), ["at least 0.6", "at most 2.6"]),
        ("scripts/s", Load::pipelined(&script), ["at least 0.45", ""]),
    ] {
        let [rates, times] = load.compare(systems, duration);
        results.add(what, &rates, wanted[0]);
        results.add("  processor time of all servers for one, µs", &times, wanted[1]);
    }
    let [rates, times] = take_turns(systems, ROUNDS, |_, system| job_rate(system, duration));
    results.add("BullMQ jobs/s, 64 at a time", &rates, "at least 0.6");
    results.add("  processor time of all servers for one, µs", &times, "");
    results.table
}

/// The part `tradeoffs`: what faster pipelines must not cost. With a duration below a second, there are fewer keys
/// and failures.
pub(crate) fn tradeoffs(duration: Duration) -> Table {
    let mut results = Comparison::new(None);
    let share = duration.as_secs_f64().min(1.0);
    let value = "x".repeat(256);
    let commands: [&[&str]; 2] = [&["GET", KEY], &["SET", KEY, &value]];

    let mut systems = results.start(Kind::Leasekv, KEYS);
    for command in commands {
        for (address, member) in [(at_leader as Address, "the leader"), (at_follower, "a follower")] {
            let load = Load { connections: 1, pipeline: 1, address, ..Load::pipelined(command) };
            let [rates, _] = load.compare(&mut systems, duration / 4);
            let what = format!("one connection at {member}: mean latency of {}, µs", command[0]);
            results.add(&what, &rates.map(|rate| 1e6 / rate), "");
        }
    }
    for (name, fault) in [("kill -9", System::kill as Fault), ("SIGSTOP", System::freeze)] {
        let rounds = (5.0 * share).ceil() as usize;
        let [outages] = take_turns(&mut systems, rounds, |_, system| [outage(system, fault).as_secs_f64() * 1e3]);
        results.add(&format!("outage after {name} of the leader, ms"), &outages, "");
    }
    drop(systems);

    let keys = KEYS.max((MANY_KEYS as f64 * share) as u64);
    let mut systems = results.start(Kind::LeasekvAlone, keys);
    let [bytes] = take_turns(&mut systems, 1, |_, system| [system.memory(0) as f64 / keys as f64]);
    results.add(&format!("one server with {keys} keys: bytes of memory for each"), &bytes, "");
    for command in commands {
        let [rates, _] = Load { keys, ..Load::pipelined(command) }.compare(&mut systems, duration / 2);
        results.add(&format!("  {}/s in pipelines", command[0]), &rates, "");
    }
    results.table
}
