//! A client's subscriptions.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::member::Member;
use crate::redis::channels::Topic;

/// The channels and patterns to which a client has subscribed.
#[derive(Debug, Default)]
pub(crate) struct Subscriptions {
    /// The channel names given to `SUBSCRIBE`.
    pub channels: BTreeSet<Arc<[u8]>>,
    /// The glob patterns given to `PSUBSCRIBE`.
    pub patterns: BTreeSet<Arc<[u8]>>,
    /// The channel names given to `SSUBSCRIBE`.
    pub shard_channels: BTreeSet<Arc<[u8]>>,
    /// The approximate memory for all these names, in bytes.
    pub bytes: usize,
    /// This client's part in the total of all clients' requests and subscriptions, as last measured.
    pub counted_bytes: usize,
}

impl Subscriptions {
    pub(crate) fn count(&self) -> usize {
        self.channels.len() + self.patterns.len() + self.shard_channels.len()
    }

    /// Unsubscribes a client from all its channels and patterns. `connection_id` identifies the client's connection.
    pub(crate) fn unsubscribe_all(&self, connection_id: u64, member: &Member) {
        let mut all = member.keyspace().channels();
        self.channels.iter().for_each(|name| all.unsubscribe(Topic::Channel(name.to_vec()), connection_id));
        self.patterns.iter().for_each(|name| all.unsubscribe(Topic::Pattern(name.to_vec()), connection_id));
        self.shard_channels.iter().for_each(|name| all.unsubscribe(Topic::Shard(name.to_vec()), connection_id));
    }
}
