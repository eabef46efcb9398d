//! The part `pauses`: the latency of a [steady load](steady) at the leader during [background work](crate::events).
//!
//! One cluster runs at a time. A single event has too few requests for a p99.9, so the samples of all events of one kind
//! are pooled.

use std::collections::BTreeMap;
use std::sync::mpsc::channel;
use std::thread;
use std::time::Duration;

use comfy_table::Table;
use comfy_table::presets::ASCII_MARKDOWN;

use crate::events::{Cluster, Periods};
use crate::resp::Wait;
use crate::shapes::is_selected;
use crate::steady::{self, Request, Sample};
use crate::systems::Kind;
use crate::table::{median, rounded};

const KEYS: f64 = 1e6;
const NEAR: Duration = Duration::ZERO;
const FAR: Duration = Duration::from_millis(40);

struct Event {
    name: &'static str,
    cause: fn(&mut Cluster) -> Periods,
    /// How often it happens in a round.
    count: usize,
    round_trip: Duration,
}

/// Catching up comes after the snapshots, because it shifts the time of the follower's next one.
const EVENTS: [Event; 6] = [
    Event { name: "at rest", cause: Cluster::rest, count: 3, round_trip: NEAR },
    Event { name: "a backup", cause: Cluster::backup, count: 3, round_trip: NEAR },
    Event { name: "a snapshot", cause: Cluster::snapshot, count: 3, round_trip: NEAR },
    Event { name: "a mass expiry", cause: Cluster::expiry, count: 5, round_trip: NEAR },
    Event { name: "catching up on loopback", cause: Cluster::catch_up, count: 3, round_trip: NEAR },
    Event { name: "catching up at 40 ms", cause: Cluster::catch_up, count: 1, round_trip: FAR },
];

/// The results of all events of one kind in one system.
#[derive(Default)]
struct Pool {
    samples: Vec<Sample>,
    seconds: Vec<f64>,
}

impl Pool {
    const COLUMNS: [&str; 9] =
        ["seconds", "requests", "p50, ms", "p99", "p99.9", "max", "GET: max", "script: p99", "sent late: p99.9"];

    fn add(&mut self, periods: &Periods, samples: &[Sample]) {
        self.seconds.push(periods.iter().map(|it| (it.end - it.start).as_secs_f64()).sum());
        self.samples.extend(samples.iter().filter(|sample| periods.iter().any(|it| it.contains(&sample.due_at))));
    }

    fn quantile_ms(&self, share: f64, time: impl Fn(&Sample) -> Option<Duration>) -> f64 {
        let mut times = Vec::from_iter(self.samples.iter().filter_map(time));
        times.sort_unstable();
        let rank = (times.len() as f64 * share).ceil() as usize;
        times.get(rank.saturating_sub(1)).map_or(f64::NAN, |time| time.as_secs_f64() * 1e3)
    }

    fn figures(&self) -> [f64; 9] {
        let all = |share| self.quantile_ms(share, |it| Some(it.latency));
        let only = |request, share| self.quantile_ms(share, |it| (it.request == request).then_some(it.latency));
        [
            median(self.seconds.iter().copied()),
            self.samples.len() as f64,
            all(0.5),
            all(0.99),
            all(0.999),
            all(1.0),
            only(Request::Get, 1.0),
            only(Request::Lock, 0.99),
            self.quantile_ms(0.999, |it| Some(it.send_delay)),
        ]
    }
}

/// Causes one kind of event under the load, and adds the results to `pool`.
fn observe(cluster: &mut Cluster, keys: u64, event: &Event, pool: &mut Pool) {
    let (address, is_valkey) = (cluster.system.standalone_addresses()[cluster.leader], cluster.is_valkey());
    let (term, (running, stop)) = (cluster.system.term(), channel());
    let load = thread::spawn(move || steady::run(address, keys, is_valkey, &stop));
    let all = Vec::from_iter((0..event.count).map(|_| (event.cause)(cluster)));
    drop(running);
    let samples = load.join().expect("all requests succeed");
    all.iter().for_each(|periods| pool.add(periods, &samples));
    if cluster.system.term() != term {
        println!("{}: {} has had an election", event.name, cluster.system.program);
    }
}

/// Runs one round for each second of `duration`. With less than a second, there are fewer keys.
pub(crate) fn measure(duration: Duration) -> Table {
    let (rounds, keys) = (duration.as_secs().max(1), (KEYS * duration.as_secs_f64().clamp(0.1, 1.0)) as u64);
    let (release, valkey) = (std::env::var("BENCH_RELEASE").ok(), Kind::ValkeyReplicated(Wait::Receipt));
    let mut systems = vec![("leasekv", Kind::Leasekv, Kind::Leasekv.program())];
    systems.extend(release.as_deref().map(|program| ("release", Kind::Leasekv, program)));
    systems.extend(valkey.is_installed().then(|| ("Valkey", valkey, valkey.program())));
    let events = Vec::from_iter(EVENTS.iter().filter(|event| is_selected(event.name)).enumerate());
    let mut pools = BTreeMap::<_, Pool>::new();
    for round in 1..=rounds {
        for (position, &(name, kind, program)) in systems.iter().enumerate() {
            println!("round {round} of {rounds}: {name}, with {keys} keys");
            for group in events.chunk_by(|(_, one), (_, next)| one.round_trip == next.round_trip) {
                let mut cluster = Cluster::start(kind, program, group[0].1.round_trip, keys);
                for &(row, event) in group {
                    observe(&mut cluster, keys, event, pools.entry((row, position)).or_default());
                }
            }
        }
    }
    let mut table = Table::new();
    table.load_style(ASCII_MARKDOWN).set_header(["event", "system"].into_iter().chain(Pool::COLUMNS));
    for ((row, position), pool) in pools {
        let names = [events[row].1.name, systems[position].0].map(str::to_owned);
        table.add_row(names.into_iter().chain(pool.figures().map(rounded)));
    }
    table
}
