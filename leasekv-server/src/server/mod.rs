//! The server program. It runs one member of the Raft cluster, and talks to Redis clients and the other members over
//! TCP. A *member* is one server of the cluster. A single thread runs its event loop.
//!
//! This module decides which requests are admitted and which connections are closed. All decisions about replication
//! are made in [`member`](crate::member).
//!
//! Each module may use only the modules above it in this table. The test `architecture` checks that.
//!
//! | module | contents |
//! | --- | --- |
//! | [`config`] | the options and their checked values |
//! | `storage` | the data directory |
//! | [`backup`] | the format of backups |
//! | [`process`] | the process and its network: the member, its clocks, TLS, and the links to the other members |
//! | `session` | a client's session: its connection, its requests and their commands |
//! | `outbound` | a blocking client of other servers, with which a server founds or joins a cluster |
//! | [`event_loop`] | the loop that drives all of these |

pub mod backup;
pub mod config;
pub mod event_loop;
pub(crate) mod outbound;
pub mod process;
pub(crate) mod session;
pub(crate) mod storage;
