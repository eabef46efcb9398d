//! A small, strongly consistent, durable store for Redis clients. It runs as a cluster of members or as a single
//! server.
//!
//! Only these items, and the types that they take and return, are meant for other projects:
//! - [`run_server`](server::event_loop::run_server) runs a server in your process. It has an example.
//! - [`logging::start`](server::process::logging::start) writes that server's log to stderr.
//! - [`Member`](member::Member) is a member for sockets and clocks of your own.
//!
//! The crate `leasekv-redis` has Redis' protocol, the commands and the keyspace. Here it is called [`redis`].
//!
//! A module may use only itself and the modules above it in this table. A module without I/O must not use sockets,
//! clocks, threads or files. The test `architecture` checks both rules.
//!
//! | module | contents | I/O |
//! | --- | --- | --- |
//! | [`member`] | a member of a cluster: replicates a keyspace by consensus | no |
//! | `redaction` | keeps passwords out of the errors that quote an argument | yes |
//! | [`server`] | the server process: connections, disk, TLS, metrics | yes |
//! | `tools` | the operator's tools: `--dump`, `status`, `member` and `import` | yes |
//! | `launcher` | `./run cluster`: starts several servers on this machine and shows their status | yes |
//! | `command_line` | the subcommands and options of the program | yes |
//! | `program` | runs what the command line asks for | yes |
//!
//! The unit tests add `simulation`, which runs whole clusters of servers in virtual time.

mod command_line;
mod launcher;
pub mod member;
#[doc(hidden)]
pub mod program;
mod redaction;
pub mod server;
#[cfg(test)]
mod simulation;
mod tools;

// The methods of `Member` take and return some of its types.
#[doc(hidden)]
pub use leasekv_redis as redis;
