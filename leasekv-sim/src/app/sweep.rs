//! Runs a config with many seeds in virtual time, on the threads of the caller's Rayon pool.
//!
//! If a run breaks a Raft invariant, gives a wrong answer or panics, the failure is recorded with its seed, and the
//! other runs continue.

use std::sync::Arc;

use rayon::prelude::*;

use super::panics::catch;
use super::seeds::Seeds;
use crate::config::Config;
use crate::drivers::virtual_time::order::Order;
use crate::drivers::virtual_time::run::{Run, run};
use crate::verdict::samples::Sample;
use leasekv::replica::Options;

/// Runs a config once per seed, in parallel, and returns a summary of each run. The callback `keep` makes the
/// summaries. Once `is_over` returns `true`, the remaining seeds are skipped.
pub fn sweep(
    config: &Arc<Config>,
    seeds: &Seeds,
    options: &Options,
    is_over: impl Fn() -> bool + Sync,
    keep: impl Fn(&Run) -> Sample + Sync,
) -> Vec<Sample> {
    seeds
        .par_iter()
        .filter(|_| !is_over())
        .map(|seed| {
            let order = Order {
                options: options.clone(),
                ..Order::new(Arc::clone(config), seed)
            };
            match catch(|| run(&order)) {
                Ok(run) => keep(&run),
                Err(said) => Sample::of_panic(seed, said),
            }
        })
        .collect()
}
