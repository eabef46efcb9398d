//! Tests that the built-in replica keeps answering while a majority is connected, and falls quiet without one.
//!
//! Loss can break any deadline by chance, so the seeds are fixed, and the long tests allow a small share of late runs.

mod configs;
mod judge;

use std::ops::Range;

use configs::{FAIR, Network, POOR};

/// The most messages per second and replica that count as quiet.
const QUIET: f64 = 10.0;

/// Fails if more than `max_late` runs have a late request, or more than `max_loud` are not quiet without a majority.
/// Prints the config of each such run, for `./run FILE --virtual --seed SEED`.
fn check(network: &Network, seeds: Range<u64>, max_late: usize, max_loud: usize) {
    let (mut in_time, mut late, mut rates) = (0, 0, Vec::new());
    for seed in seeds.clone() {
        let config = network.config(seed);
        let judgement = judge::judge(network, &config, seed);
        if !judgement.late.is_empty() || judgement.rate_without_majority > Some(QUIET) {
            println!("seed {seed}: {judgement:.3?}\n{config}");
        }
        in_time += judgement.in_time;
        late += usize::from(!judgement.late.is_empty());
        rates.extend(judgement.rate_without_majority);
    }
    let loud = rates.iter().filter(|&&rate| rate > QUIET).count();
    let loudest = rates.iter().copied().fold(0.0, f64::max).ceil();
    println!("{}, seeds {seeds:?}: {late} late; {loud} of {} loud, at worst {loudest:.0}", network.name, rates.len());
    assert!(in_time > 0 && !rates.is_empty(), "too little was judged");
    assert!(late <= max_late && loud <= max_loud);
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn requests_are_answered_in_time_on_fair_networks() {
    check(&FAIR, 0..50, 0, 0);
}

#[test]
#[cfg_attr(not(feature = "all-tests"), ignore = "needs --features all-tests")]
fn requests_are_answered_in_time_on_poor_networks() {
    check(&POOR, 50..100, 0, 0);
}

#[test]
#[ignore = "slow"]
fn few_runs_are_late_on_fair_networks() {
    check(&FAIR, 7_000_000..7_001_000, 5, 10);
}

#[test]
#[ignore = "slow"]
fn few_runs_are_late_on_poor_networks() {
    check(&POOR, 7_000_000..7_001_000, 10, 10);
}
