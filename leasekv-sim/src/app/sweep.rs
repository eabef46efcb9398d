//! Runs a config with many seeds in virtual time, on the threads of the caller's Rayon pool.
//!
//! If a run breaks a Raft invariant, gives a wrong answer or panics, the failure is recorded with its seed, and the
//! other runs continue.

use std::sync::Arc;

use rayon::prelude::*;

use super::panics::catch;
use super::seeds::Seeds;
use crate::config::Config;
use crate::drivers::virtual_time::run::{Run, run};
use crate::drivers::virtual_time::run_spec::RunSpec;
use crate::verdict::samples::Sample;
use leasekv::replica::Options;

/// Runs a config once per seed, in parallel, and returns a summary of each run. The callback `summarize` makes the
/// summaries. Once `should_stop` returns `true`, the remaining seeds are skipped.
pub(crate) fn sweep(
    config: &Arc<Config>,
    seeds: &Seeds,
    options: &Options,
    should_stop: impl Fn() -> bool + Sync,
    summarize: impl Fn(&Run) -> Sample + Sync,
) -> Vec<Sample> {
    seeds
        .par_iter()
        .filter(|_| !should_stop())
        .map(|seed| {
            let spec = RunSpec { options: options.clone(), ..RunSpec::new(Arc::clone(config), seed) };
            match catch(|| run(&spec)) {
                Ok(run) => summarize(&run),
                Err(message) => Sample::of_panic(seed, message),
            }
        })
        .collect()
}
