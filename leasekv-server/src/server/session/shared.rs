//! The state that all connections share.
//!
//! An *operator* is a client of `--listen` that is not logged in as a user from `--users-file`.

use super::client_budget::ClientBudget;
use super::connections::Connections;
use super::metrics::Metrics;
use crate::member::Member;
use crate::redis::Keyspace;
use crate::redis::statistics::Statistics;
use crate::server::config::settings::Settings;
use crate::server::process::machine::MemoryLimits;
use crate::server::process::max_memory::MaxMemory;
use crate::server::process::node::Node;

/// State shared by all connections.
#[derive(Debug)]
pub(crate) struct Shared {
    /// The validated options from the command line and the config file.
    pub settings: Settings,
    /// What the memory limits in `settings` are derived from. See [`set_max_memory`](Self::set_max_memory).
    pub max_memory: MaxMemory,
    /// This server's Raft node, including its storage.
    pub node: Node,
    pub metrics: Metrics,
    /// All connections except the one that is being served.
    pub connections: Connections,
    pub budget: ClientBudget,
    /// Whether a signal or the command `SHUTDOWN` has requested a stop.
    pub is_shutdown_requested: bool,
}

impl Shared {
    /// Sets `--max-memory` to a size, to 0 for no limit, or to `None` for the default. Everything that derives from it and
    /// from the process's `limits` becomes what it would be after a start with them.
    pub(crate) fn set_max_memory(&mut self, given: Option<usize>, limits: MemoryLimits) {
        self.max_memory.given = given;
        self.max_memory.derive(limits, &mut self.settings);
        self.node.gauge.iter().for_each(|gauge| gauge.set_limits(limits, given));
        self.node.member.set_max_memory(self.settings.max_memory, given.is_none());
        self.node.member.set_max_reply_bytes(self.settings.max_unread_bytes());
    }

    /// The memory for the replies to all clients, in bytes.
    #[inline]
    pub(crate) fn reply_budget(&self) -> usize {
        let usage = self.connections.buffer_usage;
        self.settings.max_buffer_bytes.saturating_add(usage.displaced).min(self.budget.for_replies(usage))
    }

    /// The size of all replies at which clients with unread replies stop, even below their share of [the budget](Self::reply_budget).
    pub(super) fn reply_ceiling(&self) -> usize {
        self.budget.for_replies(self.connections.buffer_usage) / 2 * 3
    }

    /// The unread messages that a client may have when the [budget for replies](Self::reply_budget) is used up.
    pub(super) fn push_share(&self) -> usize {
        let Connections { clients, buffer_usage, unsent_bytes, .. } = self.connections;
        let configured = (self.settings.max_buffer_bytes / clients.max(1)).saturating_add(unsent_bytes.displaced());
        configured.min(self.budget.for_replies(buffer_usage) / clients.max(1))
    }

    /// The memory for the incomplete requests of all clients, in bytes.
    #[inline]
    pub(crate) fn request_budget(&self) -> usize {
        (self.request_ceiling() / 8 * 7).min(self.budget.for_requests(self.connections.buffer_usage))
    }

    /// What they may take together, if short ones exceed that budget. One more request must fit into `--max-buffers`.
    #[inline]
    pub(crate) fn request_ceiling(&self) -> usize {
        let Settings { max_buffer_bytes, max_request_bytes, .. } = self.settings;
        let configured = max_buffer_bytes - max_request_bytes.min(max_buffer_bytes / 2);
        configured.min(self.budget.for_requests(self.connections.buffer_usage) / 2 * 3)
    }

    /// This member's command statistics.
    pub(crate) fn statistics(&self) -> &Statistics {
        self.keyspace().statistics()
    }

    /// Whether operators' connections are hidden from other clients, for example in `CLIENT LIST` and `CLIENT KILL`.
    /// This is the case only if applications have their own credentials. Otherwise every client has the operators'
    /// password, so hiding them would protect nothing.
    pub(super) fn hides_operators(&self) -> bool {
        self.connections.users.is_some() || self.settings.standalone_password.is_some()
    }

    pub(crate) fn member(&self) -> &Member {
        &self.node.member
    }

    pub(crate) fn keyspace(&self) -> &Keyspace {
        self.node.member.keyspace()
    }
}
