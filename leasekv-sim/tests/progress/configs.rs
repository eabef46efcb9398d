//! Random configs whose faults last, because a heal would hide a stall.

use std::time::Duration;

use rand::rngs::Xoshiro256PlusPlus;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};

/// A class of networks, and how soon the replicas must answer in it.
pub(crate) struct Network {
    pub name: &'static str,
    max_loss_percent: u32,
    max_delay_ms: u32,
    requests_per_second: &'static [f64],
    /// The time after a fault or a heal in which new requests are not judged.
    pub grace: Duration,
    pub deadline: Duration,
}

pub(crate) const FAIR: Network = Network {
    name: "fair",
    max_loss_percent: 15,
    max_delay_ms: 20,
    requests_per_second: &[1.0, 2.0, 5.0, 10.0, 16.0, 40.0],
    grace: Duration::from_secs(2),
    deadline: Duration::from_secs(2),
};

pub(crate) const POOR: Network = Network {
    name: "poor",
    max_loss_percent: 30,
    max_delay_ms: 50,
    requests_per_second: &[0.2, 0.5, 1.0, 2.0, 5.0, 10.0, 16.0, 40.0],
    grace: Duration::from_secs(3),
    deadline: Duration::from_secs(4),
};

const LIFETIME_SECONDS: f64 = 40.0;
const LAST_FAULT_SECONDS: f64 = 24.0;

impl Network {
    pub(crate) fn config(&self, seed: u64) -> Value {
        let rng = &mut Xoshiro256PlusPlus::seed_from_u64(seed);
        let replicas = rng.random_range(3..=9);
        let mut times: Vec<f64> =
            (0..rng.random_range(1..=7)).map(|_| rng.random_range(0.0..LAST_FAULT_SECONDS)).collect();
        times.sort_by(f64::total_cmp);
        let events: Vec<Value> = times.into_iter().map(|time| event(rng, replicas, time)).collect();
        let unlimited = [1_000_000, 2_000_000, 3_000_000];
        let mut config = json!({
            "lifetime": LIFETIME_SECONDS, "end_wait": 5, "max_packets": 1_000_000, "replicas": replicas,
            "requests": (LIFETIME_SECONDS * self.requests_per_second.choose(rng).unwrap()) as u32,
            "clients": rng.random_range(1..=32),
            "shared_keys": ([0, 0, 4, 50].choose(rng)),
            "mix": f64::from(rng.random_range(0..=10)) / 10.0,
            "drops": f64::from(5 * rng.random_range(0..=self.max_loss_percent / 5)) / 100.0,
            "punctual": rng.random_bool(0.5),
            "events": events,
            "tests": {"benchmarks": {
                "total_msgs": unlimited, "failures": unlimited, "duplicates": unlimited, "median_latency": unlimited
            }},
        });
        if rng.random_bool(0.75) {
            let max_ms = rng.random_range(1..=self.max_delay_ms);
            config["latency"] = json!({"type": "uniform", "min_ms": rng.random_range(0..=max_ms), "max_ms": max_ms});
        }
        config
    }
}

fn event(rng: &mut Xoshiro256PlusPlus, replicas: usize, time: f64) -> Value {
    let replica = ["leader", "random"].choose(rng);
    let seconds = rng.random_range(0.1..8.0);
    let mut ids: Vec<String> = (0..replicas).map(|id| format!("{id:04X}")).collect();
    ids.shuffle(rng);
    let events = [
        json!({"type": "kill_leader"}),
        json!({"type": "kill_non_leader"}),
        json!({"type": "isolate_leader"}),
        json!({"type": "part_easy"}),
        json!({"type": "part_hard"}),
        json!({"type": "part_end"}),
        json!({"type": "split", "sides": ids.chunks(rng.random_range(1..replicas)).collect::<Vec<_>>()}),
        json!({"type": "cut", "from": replica, "to": "random"}),
        json!({"type": "cut", "from": "random", "to": replica}),
        json!({"type": "pause", "replica": replica}),
        json!({"type": "pause", "replica": replica, "duration": seconds}),
        json!({"type": "crash", "replica": replica, "down": seconds}),
        json!({"type": "power_loss", "down": seconds}),
    ];
    let mut event = events.choose(rng).unwrap().clone();
    event["time"] = json!(time);
    event
}
