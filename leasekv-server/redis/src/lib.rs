//! Redis without a server: the protocol, the commands, the keyspace with its collections, and Lua. It is a part of
//! `leasekv-server`, and is not offered to other projects.
//!
//! The crate knows nothing of consensus, members or connections, and uses no sockets, clocks, threads or files. Its caller
//! provides the time, and says how much memory is left. The same writes in the same order, at the same log times, give the
//! same keyspace on every member and in every release.
//!
//! # Where to begin
//!
//! 1. A [`Parser`] splits a connection's bytes into requests, and [`look_up`] finds the [`Spec`] that describes one.
//! 2. [`Keyspace::read`] answers a read into a [`Reply`].
//! 3. A write is [packed](pack) for the log. When its entry is applied, [`Keyspace::set_clock`] advances the time, and
//!    [`Keyspace::write`] runs it.
//! 4. A script or a transaction first runs in a [trial](keyspace::trial), which is undone. The log gets its writes.
//! 5. [`Keyspace::freeze`] makes a cheap copy, for a snapshot or a backup. [`Keyspace::load_chunk`] reads a snapshot.
//!
//! To see what a command does, find its row in `specs`, which names its handler in `keyspace/commands`.
//!
//! # Modules
//!
//! The modules with a link are the interface. Values, their storage and the encoding of snapshots are private, and so is
//! what the old versions of the log do differently.
//!
//! | requests and replies | contents |
//! | --- | --- |
//! | [`parse`], `inline` | parses the requests on a connection |
//! | [`reply`], `errors` | the encoding of replies, and the errors |
//! | [`table`], `specs` | the description of a command, and the table of all commands |
//! | [`op`] | the commands that need special handling |
//! | `class` | whether a request is a read, a plain write, or needs a trial |
//! | `about` | the replies to COMMAND and HELP |
//! | [`rights`] | named users, and what they may do |
//! | [`mod@slot`] | the slots of Redis Cluster |
//!
//! | in the log | contents |
//! | --- | --- |
//! | [`packed`] | the encoding of requests in the log and in snapshots |
//! | [`database`] | the databases, and the encoding of a request's database |
//! | [`transaction`] | the encoding of a transaction |
//! | [`marks`] | the encoding of the places and replies of forwarded requests |
//! | `version` | what each version of the log's contents can do |
//!
//! | running commands | contents |
//! | --- | --- |
//! | [`keyspace`] | the keyspace, and the commands that read and write it |
//! | `types` | lists, hashes, sets, sorted sets and streams |
//! | `sketch` | the values of HyperLogLog |
//! | [`script`] | runs scripts |
//! | [`channels`] | the subscribers of channels |
//! | [`request_limits`] | the limits for the time and the memory of one request |
//! | [`statistics`] | the counts and durations of commands, and the slow log |
//! | [`number`], [`glob`] | parses numbers and patterns |
//! | `shortest`, `decimal` | writes numbers as Redis 7.4 does, and adds decimal numbers |
//! | `rng` | random numbers for reads and scripts |
//!
//! | of general use | contents |
//! | --- | --- |
//! | `trie`, `rope` | an ordered map and a sequence that are cheap to copy |
//! | [`budget`] | limits that the simulation lowers |
//! | [`buffer`] | appends to large byte buffers |
//! | [`encoding`] | short names for `postcard` |
//! | [`line_limit`] | bounds the rate of the log's lines |
//!
//! The feature `test-hooks` adds the module `hooks`, for the server's tests.

mod about;
pub mod budget;
pub mod buffer;
pub mod channels;
mod class;
pub mod database;
mod decimal;
pub mod encoding;
mod errors;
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
mod types;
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
