//! The parts of Redis that need no server: requests, replies and the keyspace.
//!
//! This module must not use consensus, sockets, clocks, threads, files or JSON. Its caller provides the time. The
//! same requests in the same order result in the same keyspace on every member.
//!
//! | module | contents |
//! | --- | --- |
//! | [`parse`], `inline` | parses the requests on a connection |
//! | [`packed`] | the encoding of requests in the log and in snapshots |
//! | `version` | what each version of the log's contents can do |
//! | [`database`] | the databases, and the encoding of a request's database |
//! | [`transaction`] | the encoding of a transaction |
//! | `op` | the commands that need special handling |
//! | [`table`], `specs` | the description of a command, and the table of all commands |
//! | `class` | whether a request is a read, a plain write, or needs a trial |
//! | `marks` | the encoding of the places and replies of forwarded requests in the log |
//! | `rights` | named users, and what they may do |
//! | `about` | the replies to COMMAND and HELP |
//! | [`statistics`] | the counts and durations of commands, and the slow log |
//! | [`reply`], [`errors`] | the encoding of replies, and the errors |
//! | [`request_limits`] | the limits for the time and the memory of one request |
//! | [`mod@slot`] | the slots of Redis Cluster |
//! | [`script`] | runs scripts |
//! | `types` | lists, hashes, sets, sorted sets and streams |
//! | `sketch` | the values of HyperLogLog |
//! | [`channels`] | the subscribers of channels |
//! | [`keyspace`] | the keyspace, and the commands that read and write it |
//! | `number`, `glob` | parses numbers and patterns |
//! | `shortest` | writes numbers as Redis 7.4 does |
//! | `rng` | random numbers for reads and scripts |
//! | `decimal` | adds decimal numbers |

pub(crate) mod about;
pub mod budget;
pub mod buffer;
pub mod channels;
pub(crate) mod class;
pub mod database;
mod decimal;
pub mod encoding;
pub mod errors;
pub mod glob;
#[cfg(any(test, feature = "test-hooks"))]
pub mod hooks;
mod inline;
pub mod keyspace;
pub mod line_limit;
pub mod marks;
pub mod number;
pub mod op;
pub mod packed;
pub mod parse;
pub mod reply;
pub mod request_limits;
pub mod rights;
mod rng;
mod rope;
pub mod script;
mod shortest;
mod sketch;
pub mod slot;
mod specs;
pub mod statistics;
pub mod table;
pub mod transaction;
mod trie;
pub mod types;
mod version;

pub use about::answer_command;
pub use class::Class;
pub use errors::Error;
pub use keyspace::Frozen;
pub use keyspace::Keyspace;
pub use packed::Args;
pub use packed::{pack, unpack};
pub use parse::{Limits, Parser};
pub use reply::{Protocol, Reply};
pub use request_limits::{DiskRoom, RequestLimits, Stopwatch};
pub use slot::slot;
pub use specs::Group;
pub use table::find_write;
pub use table::{Kind, Spec, find, look_up};
pub use version::LogVersion;

/// The Redis version that the commands follow. It is reported to clients, and some of them check it.
pub const REDIS_VERSION: &str = LogVersion::LATEST.redis_version().0;
