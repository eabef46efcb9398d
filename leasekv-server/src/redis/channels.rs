//! This member's Pub/Sub subscribers, and their undelivered messages.
//!
//! PUBLISH is a write in the log, so each member delivers the same messages in the same order. Subscriptions are not
//! replicated.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::glob::matches;

/// Maps each channel name or pattern to the IDs of the subscribed connections.
pub type Subscribers = BTreeMap<Arc<[u8]>, BTreeSet<u64>>;

/// A member's Pub/Sub state: its subscribers and their undelivered messages.
#[derive(Debug, Default)]
pub struct Channels {
    /// The `SUBSCRIBE` subscribers, by channel name.
    pub by_name: Subscribers,
    /// The `PSUBSCRIBE` subscribers, by pattern.
    pub by_pattern: Subscribers,
    /// Published messages that await delivery, as (channel, payload). Messages without subscribers are dropped.
    pub messages: Vec<(Vec<u8>, Vec<u8>)>,
}

impl Channels {
    /// Returns the subscribers of `channel`, as (connection ID, pattern). The pattern is `Some` for a subscription made
    /// with `PSUBSCRIBE`.
    pub fn receivers(&self, channel: &[u8]) -> impl Iterator<Item = (u64, Option<&[u8]>)> {
        let named = self
            .by_name
            .get(channel)
            .into_iter()
            .flatten()
            .map(|number| (*number, None));
        let matching = self
            .by_pattern
            .iter()
            .filter(|(pattern, _)| matches(pattern, channel));
        named.chain(
            matching
                .flat_map(|(pattern, all)| all.iter().map(|number| (*number, Some(&**pattern)))),
        )
    }

    /// Keeps a message for delivery, and returns the number of its receivers.
    pub fn publish(&mut self, channel: &[u8], text: &[u8]) -> usize {
        let count = self.receivers(channel).count();
        if count > 0 {
            self.messages.push((channel.to_vec(), text.to_vec()));
        }
        count
    }
}
