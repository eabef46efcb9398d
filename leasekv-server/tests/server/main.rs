//! Tests with real servers on this machine and simple clients: replies, crashes, restarts and invalid connections. No
//! result depends on how long something takes, except for timeouts of 30 to 60 seconds.

#[path = "../../../tests/child/mod.rs"]
mod child;
mod support;

mod backup;
mod clients;
mod commands;
mod compatibility;
mod membership;
mod operations;
mod replication;
mod rules;
mod security;

use support::{
    addresses, certificates, client, cluster, operator, pauses, pods, proxy, random_commands, random_writes, stalls,
    ways,
};
