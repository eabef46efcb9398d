//! The facts about the server on which the admission of a request depends. They are behind a trait, so that `admission`
//! can be tested without a running server.
//!
//! The glossary in `docs/code/server.md` defines the terms.

use super::client::Client;
use super::commands::submitting;
use super::shared::Shared;
use crate::member::forwarding::Availability;
use crate::member::peers::split_brain::ServingState;
use crate::redis::request_limits::Threshold;
use crate::redis::{Error, Spec};
use leasekv::consensus::Time;

/// The server's state, as admission control sees it.
///
/// The facts are computed on demand, because they can change with each request of a pipeline, and most requests need
/// only a few of them.
pub(super) trait Facts {
    /// Whether the server is in its startup check. A sole voter that has just started holds requests for up to a
    /// second, in case another server reports that the voter's data is outdated.
    fn is_starting(&self) -> bool;
    fn is_leader(&self) -> bool;
    /// Whether the member takes requests from the standalone port.
    fn serves_standalone(&self) -> bool;
    /// Whether the member is too far behind for the reads of a client that has sent `READONLY`.
    fn is_catching_up(&self, now: Time) -> bool;
    /// Whether the member would accept a catch-up read from this client now. See [`submitting::catch_up`].
    fn can_catch_up(&self, client: &Client, now: Time) -> bool;
    /// Whether the member has capacity for more requests.
    fn has_room(&self) -> bool;
    /// Whether it has capacity for a short read, which need not wait for the writes that it holds.
    fn has_room_for_read(&self) -> bool;
    /// The memory limit for the replies to all clients, in bytes.
    fn max_buffer_bytes(&self) -> usize;
    /// What the replies may take if clients below their share exceed that limit.
    fn ceiling_bytes(&self) -> usize;
    fn client_count(&self) -> usize;
    /// The reply to a request that takes `bytes` of memory, if the process would then reach `threshold`.
    fn lack_of_room(&self, threshold: Threshold, bytes: usize) -> Option<Error>;
    /// The bytes that further blocked requests may take.
    fn room_for_waiters(&self) -> usize;
    /// The estimated length of the reply to a read or write.
    fn reply_bytes(&self, spec: &Spec, args: &[&[u8]]) -> usize;
}

impl Facts for Shared {
    #[inline]
    fn is_starting(&self) -> bool {
        self.node.serving_state == ServingState::Starting
    }

    #[inline]
    fn is_leader(&self) -> bool {
        self.member().is_leader()
    }

    #[inline]
    fn serves_standalone(&self) -> bool {
        self.member().availability() == Availability::Open
    }

    #[inline]
    fn is_catching_up(&self, now: Time) -> bool {
        self.node.is_catching_up(now)
    }

    #[inline]
    fn can_catch_up(&self, client: &Client, now: Time) -> bool {
        submitting::can_catch_up(client, self, now)
    }

    #[inline]
    fn has_room(&self) -> bool {
        self.member().has_room()
    }

    fn has_room_for_read(&self) -> bool {
        self.member().has_room_for_read()
    }

    #[inline]
    fn max_buffer_bytes(&self) -> usize {
        self.reply_budget()
    }

    fn ceiling_bytes(&self) -> usize {
        self.reply_ceiling()
    }

    #[inline]
    fn client_count(&self) -> usize {
        self.connections.clients
    }

    fn lack_of_room(&self, threshold: Threshold, bytes: usize) -> Option<Error> {
        let limits = self.keyspace().process_limits();
        (!limits.has_room_before(threshold, bytes)).then(|| limits.lack_of_room())
    }

    fn room_for_waiters(&self) -> usize {
        let usage = self.connections.buffer_usage;
        self.budget.for_waiters(usage).saturating_sub(usage.waiters)
    }

    #[inline]
    fn reply_bytes(&self, spec: &Spec, args: &[&[u8]]) -> usize {
        self.keyspace().reply_bytes(spec, args)
    }
}
