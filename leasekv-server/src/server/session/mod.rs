//! A client's session: its connection, its requests, and the commands that the server answers itself. The path of a
//! request begins in [`serving`].
//!
//! A file may use only those above it in this table. The test `architecture` checks that.
//!
//! | file | contents |
//! | --- | --- |
//! | [`client`] | the state of a client's connection |
//! | `monitors` | the clients that have sent `MONITOR`, and the output that is queued for them |
//! | `closings` | logs why connections are closed |
//! | [`unsent`] | the limit for a socket's unsent bytes |
//! | [`connections`] | the connections that clients and other members have opened |
//! | [`client_budget`] | the budget for the memory that clients make the server hold |
//! | [`delays`] | the samples of the latency monitor (`LATENCY`) |
//! | [`metrics`] | counters and durations |
//! | `shared` | the state that all connections share |
//! | `slots` | limits the number of connections, and reserves connection slots for operators |
//! | [`greeting`] | distinguishes clients from other members |
//! | [`http`] | serves metrics and health checks |
//! | [`commands`] | runs a request: answers it, or submits it to the member |
//! | `facts` | what the admission of a request needs to know about the server |
//! | `admission` | decides whether a request runs, is held (must wait) or is refused |
//! | `look_ahead` | prefetches the keys of a pipeline |
//! | [`serving`] | parses a client's requests, and carries out the decision on each |
//!
//! The glossary in `docs/code/server.md` defines the terms.

mod admission;
pub(crate) mod client;
pub(crate) mod client_budget;
mod closings;
pub(crate) mod commands;
pub(crate) mod connections;
pub(crate) mod delays;
mod facts;
pub(crate) mod greeting;
pub(crate) mod http;
mod look_ahead;
pub(crate) mod metrics;
mod monitors;
pub(crate) mod serving;
mod shared;
pub(crate) mod slots;
pub(crate) mod unsent;

pub(crate) use shared::Shared;
