//! Runs a client's request. Reads and writes go to the member, and the server answers all other commands itself. The
//! replies match those of Redis wherever clients depend on them.
//!
//! | file | contents |
//! | --- | --- |
//! | `caller` | the client that has sent a command |
//! | [`databases`] | `SELECT` |
//! | `cluster` | `CLUSTER` |
//! | `sentinel` | `SENTINEL` and `ROLE` |
//! | [`channels`] | subscriptions and their messages |
//! | `standalone` | the behaviour that is specific to the standalone port |
//! | `tracking` | `CLIENT TRACKING` and its invalidations |
//! | `monitor` | `MONITOR` |
//! | `config` | `CONFIG` |
//! | `members` | the requests of `leasekv-server member` and of new members |
//! | `info` | `INFO` |
//! | `latency` | `SLOWLOG` and `LATENCY` |
//! | [`export`] | the requests of `leasekv-server --dump` |
//! | `users` | `AUTH` and `ACL` |
//! | `connection_commands` | `HELLO`, `RESET` and `CLIENT` |
//! | `kill` | `CLIENT KILL` |
//! | [`scripts`] | `SCRIPT`, and the sources for `EVALSHA` |
//! | [`wait`] | `WAIT` and `WAITAOF` |
//! | `sizes` | refuses values that are too long |
//! | `submitting` | passes a read or a write to the member |
//! | [`transactions`] | `MULTI`, `WATCH`, and the queue of a transaction |
//! | `answering` | calls the handler of a command that the server answers itself |
//! | `exec` | `EXEC` |
//! | `auditing` | logs who sent a flush, or a change of settings, functions or members |
//! | `dispatch` | queues, submits or answers a request |
//!
//! The glossary in `docs/code/server.md` defines the terms.

mod answering;
mod auditing;
pub(super) mod caller;
pub(crate) mod channels;
mod cluster;
mod config;
mod connection_commands;
pub(crate) mod databases;
pub(super) mod dispatch;
mod exec;
pub(crate) mod export;
mod info;
mod kill;
pub(crate) mod latency;
pub(crate) mod members;
pub(crate) mod monitor;
pub(crate) mod scripts;
mod sentinel;
mod sizes;
pub(crate) mod standalone;
pub(super) mod submitting;
pub(crate) mod tracking;
pub(crate) mod transactions;
mod users;
pub(crate) mod wait;
