//! What the tests share: servers, clients, proxies and certificates.

pub(crate) mod addresses;
pub(crate) mod certificates;
pub(crate) mod client;
pub(crate) mod cluster;
pub(crate) mod operator;
pub(crate) mod pauses;
pub(crate) mod pods;
pub(crate) mod proxy;
pub(crate) mod random_commands;
pub(crate) mod random_writes;
mod slow_syncs;
pub(crate) mod stalls;
#[cfg(target_os = "linux")]
mod wall_clock;
pub(crate) mod ways;
