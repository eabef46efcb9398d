//! Tells the other members how many clients are subscribed here, so that their standalone ports can count them.
//!
//! The numbers are not in the log. Changes are sent at once. The whole list is sent on each new link and now and then,
//! which repairs any loss. Both are limited in size, so that subscribers cannot fill the links or the others' memory.

use std::collections::BTreeSet;
use std::time::Duration;

use super::message::Message;
use crate::redis::channels::{Channels, MAX_CHANGED, Topic};
use leasekv::consensus::Time;
use leasekv::id::Id;

/// The most bytes of a list, and of all changes until the next list.
const MAX_BYTES: usize = 4 << 20;
/// The memory of a topic besides its name.
const OVERHEAD_BYTES: usize = 64;
/// The time between two lists, and the same if there were too many changes to send.
const INTERVALS: [Duration; 2] = [Duration::from_secs(10), Duration::from_secs(1)];

/// What the other members have been told.
#[derive(Debug, Default)]
pub(super) struct Informed {
    /// The members that have been sent the last list on their present link.
    members: BTreeSet<Id>,
    listed_at: Time,
    /// The size of the changes since then.
    changed_bytes: usize,
}

fn bytes(topic: &Topic) -> usize {
    topic.name().len() + OVERHEAD_BYTES
}

impl Informed {
    pub(super) fn note_link_opened(&mut self, peer: Id) {
        self.members.remove(&peer);
    }

    /// Adds the messages that bring `peers` up to date.
    pub(super) fn inform(&mut self, now: Time, peers: &[Id], channels: &mut Channels, outbox: &mut Vec<(Id, Message)>) {
        let Some(changed) = channels.changed.as_mut().map(std::mem::take) else {
            return;
        };
        let more = if changed.len() < MAX_CHANGED { changed.iter().map(bytes).sum() } else { MAX_BYTES + 1 };
        self.changed_bytes = self.changed_bytes.saturating_add(more);
        let is_outdated = self.changed_bytes > MAX_BYTES;
        if now.since(self.listed_at) >= INTERVALS[usize::from(is_outdated)] {
            *self = Informed { listed_at: now, ..Informed::default() };
        }
        let counted = |topic: Topic| (channels.own_count(&topic), topic);
        for peer in peers {
            if self.members.insert(*peer) {
                let mut total = 0;
                let first = channels.topics().take_while(|topic| {
                    total += bytes(topic);
                    total <= MAX_BYTES
                });
                outbox.push((*peer, Message::Subscribers { is_whole: true, counts: first.map(counted).collect() }));
            } else if !changed.is_empty() && !is_outdated {
                let counts = changed.iter().cloned().map(counted).collect();
                outbox.push((*peer, Message::Subscribers { is_whole: false, counts }));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether each message of a turn at this second is a whole list, and how many topics it has.
    fn turn(informed: &mut Informed, second: u64, channels: &mut Channels) -> Vec<(bool, usize)> {
        let mut outbox = Vec::new();
        informed.inform(Time::ZERO + Duration::from_secs(second), &[Id(2)], channels, &mut outbox);
        let sizes = outbox.into_iter().filter_map(|(_, message)| match message {
            Message::Subscribers { is_whole, counts } => Some((is_whole, counts.len())),
            _ => None,
        });
        sizes.collect()
    }

    fn subscribe(channels: &mut Channels, numbers: std::ops::Range<usize>) {
        for name in numbers.map(|number| format!("{number:4032}").into_bytes()) {
            channels.by_name.entry(name[..].into()).or_default().insert(1);
            channels.note_change(|| Topic::Channel(name));
        }
    }

    #[test]
    fn few_changes_are_sent_at_once_and_many_as_a_bounded_list() {
        let (informed, channels) = (&mut Informed::default(), &mut Channels::default());
        channels.changed = Some(BTreeSet::new());
        assert_eq!(turn(informed, 0, channels), [(true, 0)]);
        subscribe(channels, 0..3);
        assert_eq!(turn(informed, 0, channels), [(false, 3)]);
        subscribe(channels, 3..5_000);
        assert_eq!(turn(informed, 0, channels), []);
        assert_eq!(turn(informed, 1, channels), [(true, 1_024)]);
        channels.by_name.clear();
        assert_eq!(turn(informed, 2, channels), []);
        assert_eq!(turn(informed, 11, channels), [(true, 0)]);
    }
}
