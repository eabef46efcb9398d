//! What the admission of a request needs to know about the server.

use super::client::Client;
use super::commands::versions::{self, Verdict};
use super::commands::{databases, submitting};
use super::shared::Shared;
use crate::member::forwarding::Availability;
use crate::member::peers::split_brain::Standing;
use crate::redis::Spec;
use leasekv::consensus::Time;

/// These are methods and not fields, because the facts can change with each request of a pipeline, and most requests
/// need only a few of them.
pub(super) trait Facts {
    /// Whether the server is still finding out if it may serve.
    fn is_starting(&self) -> bool;
    fn is_leader(&self) -> bool;
    /// Whether this leader has proposed a switch to a later log version, and has not applied it yet.
    fn is_switching(&self) -> bool;
    /// Whether the member takes requests from the standalone port.
    fn serves_standalone(&self) -> bool;
    /// Whether the member is too far behind for the reads of a client that has sent `READONLY`.
    fn is_catching_up(&self, now: Time) -> bool;
    /// Whether the member would take the read by which this client waits until it is up to date.
    fn can_catch_up(&self, client: &Client, now: Time) -> bool;
    /// Whether the member takes more unanswered requests.
    fn has_room(&self) -> bool;
    /// Whether a new cluster may be about to get its databases.
    fn awaits_databases(&self) -> bool;
    /// Whether a request needs these databases, and they may be about to come.
    fn selects_awaited(&self, args: &[&[u8]]) -> bool;
    /// The memory for the replies to all clients, in bytes.
    fn max_buffer_bytes(&self) -> usize;
    fn client_count(&self) -> usize;
    /// The estimated length of the reply to a read or write.
    fn reply_bytes(&self, spec: &Spec, args: &[&[u8]]) -> usize;
    /// Whether this is a restricted user's script, whose calls the log's version does not check yet.
    fn needs_rights(&self, client: &Client, spec: &Spec, args: &[&[u8]]) -> bool;
    /// What the log's version makes of a request.
    fn verdict(&self, client: &Client, spec: &'static Spec, args: &[&[u8]], has_caught_up: bool, now: Time) -> Verdict;
}

impl Facts for Shared {
    #[inline]
    fn is_starting(&self) -> bool {
        self.node.standing == Standing::Starting
    }

    #[inline]
    fn is_leader(&self) -> bool {
        self.member().is_leader()
    }

    #[inline]
    fn is_switching(&self) -> bool {
        self.member().is_switching()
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

    #[inline]
    fn awaits_databases(&self) -> bool {
        databases::are_awaited(self)
    }

    #[inline]
    fn selects_awaited(&self, args: &[&[u8]]) -> bool {
        databases::selects_awaited(args, self)
    }

    #[inline]
    fn max_buffer_bytes(&self) -> usize {
        self.settings.max_buffer_bytes
    }

    #[inline]
    fn client_count(&self) -> usize {
        self.connections.clients
    }

    #[inline]
    fn reply_bytes(&self, spec: &Spec, args: &[&[u8]]) -> usize {
        self.keyspace().reply_bytes(spec, args)
    }

    #[inline]
    fn needs_rights(&self, client: &Client, spec: &Spec, args: &[&[u8]]) -> bool {
        versions::needs_rights(client, spec, args, self)
    }

    #[inline]
    fn verdict(&self, client: &Client, spec: &'static Spec, args: &[&[u8]], has_caught_up: bool, now: Time) -> Verdict {
        versions::check(client, spec, args, has_caught_up, self, now)
    }
}
