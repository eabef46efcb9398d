//! A client's session: its connection, its requests, and the commands that the server answers itself.
//!
//! | file | contents |
//! | --- | --- |
//! | [`connections`] | the connections that clients and other members have opened |
//! | `places` | limits their number, and keeps places for operators |
//! | [`greeting`] | distinguishes clients from other members |
//! | [`client`] | the state of a client's connection |
//! | `admission` | decides whether a client's next request runs, and tells why it waits |
//! | `look_ahead` | prefetches the keys of a pipeline |
//! | [`serving`] | parses a client's requests, and passes them on |
//! | [`commands`] | commands about connections, the server and the cluster |
//! | [`delays`] | the events that have taken long |
//! | [`metrics`] | counters and durations |
//! | [`http`] | serves metrics and health checks |

mod admission;
pub mod client;
pub mod commands;
pub mod connections;
pub mod delays;
pub mod greeting;
pub mod http;
mod look_ahead;
pub mod metrics;
pub(crate) mod places;
pub mod serving;

use crate::member::{Batch, Member};
use crate::redis::Keyspace;
use crate::redis::statistics::Statistics;
use crate::server::config::settings::Settings;
use crate::server::process::node::Node;
use connections::Connections;
use leasekv::consensus::Consensus;
use metrics::Metrics;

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

impl Shared {
    /// This member's statistics of commands.
    pub fn statistics(&self) -> &Statistics {
        self.keyspace().statistics()
    }

    pub(crate) fn member(&self) -> &Member {
        &self.node.member
    }

    pub(crate) fn keyspace(&self) -> &Keyspace {
        self.node.member.keyspace()
    }

    pub(crate) fn consensus(&self) -> &Consensus<Batch> {
        self.node.member.consensus()
    }
}
