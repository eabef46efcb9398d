//! The server process. It runs one member of the Raft cluster, and talks to Redis clients and the other members over
//! TCP. A single thread runs the event loop.
//!
//! This module only transports data and reports the member's status. All decisions about replication are made in
//! [`member`](crate::member).
//!
//! | file | contents |
//! | --- | --- |
//! | [`options`] | the options of the command line and the config file |
//! | [`settings`] | the checked values of the options |
//! | [`event_loop`] | accepts connections, reads requests and sends replies |
//! | [`connections`] | the connections that clients and other members have opened |
//! | [`stream`] | a socket with or without TLS, and the buffer for its output |
//! | [`tls`] | certificates and keys |
//! | [`greeting`] | distinguishes clients from other members |
//! | [`client`] | the state of a client's connection |
//! | [`serving`] | reads a client's requests and passes them on |
//! | [`commands`] | commands about connections, the server and the cluster |
//! | [`links`] | the connections that this member opens to the others |
//! | [`liveness`] | decides when a connection between members is dead |
//! | [`keep_alive`] | signs of life for the other members during a long command |
//! | [`frames`] | the protocol between members |
//! | [`node`] | the member with its data directory and clocks |
//! | `mistakes` | deliberate bugs for the fault test; not in ordinary builds |
//! | [`clock`] | the member's clock, which counts suspended time |
//! | [`problem`] | the reasons why a member is not ready |
//! | [`directory`] | the data directory: stores and recovers the member's state |
//! | [`replay`] | replays the stored log; names and skips entries that cannot be applied |
//! | [`identity`] | the IDs of the member and its cluster |
//! | [`members`] | lists and changes the cluster's members |
//! | [`remote`] | a blocking connection to a server, for `--dump`, `--join` and `member` |
//! | [`disk_space`] | watches the free space on the disk |
//! | [`dump`], [`export`] | print all keys as requests: the program's side and the server's side |
//! | [`metrics`], [`http`] | metrics and health checks, and the HTTP server for them |
//! | [`signals`], [`machine`] | signals and other services of the operating system |

pub mod client;
pub mod clock;
pub mod commands;
pub mod connections;
pub mod directory;
pub mod disk_space;
pub mod dump;
pub mod event_loop;
pub mod export;
pub mod frames;
pub mod greeting;
pub mod http;
pub mod identity;
pub mod keep_alive;
pub mod links;
pub mod liveness;
pub mod machine;
pub mod members;
pub mod metrics;
#[cfg(feature = "mistakes")]
mod mistakes;
pub mod node;
pub mod options;
pub mod problem;
pub mod remote;
pub mod replay;
pub mod serving;
pub mod settings;
pub mod signals;
pub mod stream;
pub mod tls;

use connections::Connections;
use metrics::Metrics;
use node::Node;
use settings::Settings;

/// State shared by all connections.
#[derive(Debug)]
pub struct Shared {
    /// The validated options from the command line and the config file.
    pub settings: Settings,
    /// This server's Raft node, including its storage.
    pub node: Node,
    pub metrics: Metrics,
    /// All connections except the one that is being served.
    pub connections: Connections,
    /// Whether a signal or the command `SHUTDOWN` has requested a stop.
    pub is_shutdown_requested: bool,
}
