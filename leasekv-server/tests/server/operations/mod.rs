//! Tests of running and watching a server.

mod config_reload;
mod embedding;
mod local_cluster;
mod logging;
mod maintenance_under_load;
mod memory_and_disk_limits;
mod memory_of_the_process;
mod memory_release;
pub(crate) mod monitoring;
pub(crate) mod probes_and_signals;
mod reference;
mod rewriting;
mod service;
mod start_errors;
mod status;
mod troubleshooting;
