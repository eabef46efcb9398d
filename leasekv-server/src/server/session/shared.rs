//! The state that all connections share.
//!
//! An *operator* is a client of `--listen` that is not logged in as a user from `--users-file`.

use super::connections::Connections;
use super::metrics::Metrics;
use crate::member::Member;
use crate::redis::Keyspace;
use crate::redis::statistics::Statistics;
use crate::server::config::settings::Settings;
use crate::server::process::node::Node;

/// State shared by all connections.
#[derive(Debug)]
pub(crate) struct Shared {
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
    /// The memory for the replies to all clients, in bytes. It is `--max-buffers`, unless the process has less left.
    pub(crate) fn reply_budget(&self) -> usize {
        self.settings.max_buffer_bytes.min(self.tight_reply_budget().unwrap_or(usize::MAX))
    }

    /// What the process has left for replies, if they take too much of its memory.
    pub(crate) fn tight_reply_budget(&self) -> Option<usize> {
        let (usage, limits) = (self.connections.buffer_usage, self.keyspace().process_limits());
        // An expected reply is not yet part of the process's size, and will be copied on its way to the connection.
        let bytes = usage.replies.saturating_add(usage.expected.saturating_mul(4));
        limits.is_too_much_to_hold(bytes).then(|| limits.left_to_share(usage.replies, usage.expected))
    }

    /// This member's command statistics.
    pub(crate) fn statistics(&self) -> &Statistics {
        self.keyspace().statistics()
    }

    /// Whether operators' connections are hidden from other clients, for example in `CLIENT LIST` and `CLIENT KILL`.
    /// This is the case only if applications have their own credentials. Otherwise every client has the operators'
    /// password, so hiding them would protect nothing.
    pub(super) fn hides_operators(&self) -> bool {
        self.connections.users.is_some() || !self.settings.standalone_passwords.is_empty()
    }

    pub(crate) fn member(&self) -> &Member {
        &self.node.member
    }

    pub(crate) fn keyspace(&self) -> &Keyspace {
        self.node.member.keyspace()
    }
}
