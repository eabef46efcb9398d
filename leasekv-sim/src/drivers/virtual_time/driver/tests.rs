//! Tests of clocks, of the order in which messages arrive, and of paused replicas.

use serde_json::{Value, json};

use super::*;
use crate::config::{Config, tests};
use leasekv::kv::{Operation, Request};
use leasekv::machine::clock::TRUE_RATE_PPB;

fn config(changes: Value) -> Arc<Config> {
    Arc::new(tests::config(changes))
}

#[test]
fn clocks_run_at_different_rates_within_what_the_config_says() {
    let rates = |changes| -> Vec<u64> {
        let order = RunSpec { keep_history: false, ..RunSpec::new(config(changes), 1) };
        let cores = Driver::new(&order).nodes;
        cores.iter().map(|core| core.clock.rate_ppb).collect()
    };
    assert_eq!(rates(json!({})), [TRUE_RATE_PPB; 5]);
    let mut drifting = rates(json!({"clock_drift_ppm": 500}));
    let bounds = TRUE_RATE_PPB - 500_000..=TRUE_RATE_PPB + 500_000;
    assert!(drifting.iter().all(|rate| bounds.contains(rate)));
    drifting.dedup();
    assert_eq!(drifting.len(), 5);
}

#[test]
fn what_is_delayed_is_overtaken_and_what_is_not_keeps_its_order() {
    let order = RunSpec { keep_history: false, ..RunSpec::new(config(json!({})), 1) };
    let mut driver = Driver::new(&order);
    for (number, after_ms) in [(0, 5), (1, 0), (2, 0), (3, 2), (4, 0)] {
        let parcel = Delivery(0, CoreInput::Request(get(number)), 0);
        driver.post(parcel, Duration::from_millis(after_ms));
    }
    let mut arrived = Vec::new();
    while let Some(parcel) = driver.queue.pop() {
        if let Delivery(_, CoreInput::Request(request), _) = parcel {
            arrived.push(request.mid);
        }
    }
    assert_eq!(arrived, ["1", "2", "4", "3", "0"]);
}

#[test]
fn for_a_paused_replica_300_datagrams_wait_and_the_rest_is_lost() {
    let order = RunSpec { keep_history: false, ..RunSpec::new(config(json!({})), 1) };
    let mut driver = Driver::new(&order);
    driver.nodes[0].paused = Some(VecDeque::new());
    for number in 0..400 {
        let parcel = Delivery(0, CoreInput::Request(get(number)), 0);
        driver.queue.push(Duration::ZERO, parcel);
        driver.deliver_next();
    }
    assert_eq!(driver.steps, 0);
    assert_eq!(driver.nodes[0].paused.as_ref().map(VecDeque::len), Some(300));
    driver.now = Duration::from_millis(1);
    driver.resume(0);
    assert_eq!(driver.steps, 1, "all at once");
    let waiting = driver.nodes[0].replica.view().service().waiting_count();
    assert_eq!(waiting, 300, "held for want of a leader");
}

fn get(number: usize) -> Request {
    Request { client: Id(0x15), mid: number.to_string(), operation: Operation::Get { key: "k".to_owned() } }
}
