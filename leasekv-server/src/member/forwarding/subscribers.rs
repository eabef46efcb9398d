//! Tells the other members how many clients are subscribed here, so that their standalone ports can count them.
//!
//! The numbers are not in the log. They are sent when they change, and all of them on each new link.

use std::collections::BTreeSet;

use super::Message;
use crate::redis::channels::{Channels, Topic};
use leasekv::id::Id;

/// The most topics in one message.
const TOPICS_AT_ONCE: usize = 256;

/// The members that have been sent all numbers on their present link.
#[derive(Debug, Default)]
pub(super) struct Informed(BTreeSet<Id>);

impl Informed {
    pub(super) fn note_link_opened(&mut self, peer: Id) {
        self.0.remove(&peer);
    }

    /// Adds the messages that bring `peers` up to date.
    pub(super) fn inform(&mut self, peers: &[Id], channels: &mut Channels, outbox: &mut Vec<(Id, Message)>) {
        let Some(changed) = channels.changed.as_mut().map(std::mem::take) else {
            return;
        };
        for peer in peers {
            let is_new = self.0.insert(*peer);
            let topics: Vec<Topic> =
                if is_new { channels.topics().collect() } else { changed.iter().cloned().collect() };
            outbox.extend(is_new.then_some((*peer, Message::NoSubscribers)));
            for some in topics.chunks(TOPICS_AT_ONCE) {
                let counts = some.iter().map(|topic| (topic.clone(), channels.own_count(topic)));
                outbox.push((*peer, Message::Subscribers(counts.collect())));
            }
        }
    }
}
