//! This member's Pub/Sub subscribers, and their undelivered messages.
//!
//! PUBLISH is a write in the log, so each member delivers the same messages in the same order. Subscriptions are not
//! replicated, but a member knows how many subscribers the others have.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::glob::try_match;

/// The most work for matching a pattern, for each byte of the pattern and the channel's name. Only a pattern with more
/// bytes than this behind a `*` can need more.
const STEPS_PER_BYTE: usize = 128;

/// The most topics in [`Channels::changed`]. If it has that many, others may have changed too.
pub const MAX_CHANGED: usize = 1_024;

/// Maps each channel name or pattern to the IDs of the subscribed connections.
pub type Subscribers = BTreeMap<Arc<[u8]>, BTreeSet<u64>>;

/// What a client can subscribe to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Topic {
    Channel(Vec<u8>),
    Pattern(Vec<u8>),
}

/// A member's Pub/Sub state: its subscribers and their undelivered messages.
#[derive(Debug, Default)]
pub struct Channels {
    /// The `SUBSCRIBE` subscribers, by channel name.
    pub by_name: Subscribers,
    /// The `PSUBSCRIBE` subscribers, by pattern.
    pub by_pattern: Subscribers,
    /// Published messages that await delivery, as (channel, payload). Messages without subscribers are dropped.
    pub messages: Vec<(Vec<u8>, Vec<u8>)>,
    /// The subscribers that have missed a message because their pattern took too long to match. They must be
    /// disconnected.
    pub too_slow: BTreeSet<u64>,
    /// How many of the last `messages` announce a new leader to Sentinel clients.
    pub announcements: usize,
    /// The topics whose number of subscribers has changed since the other members were told. `None` if they need not know.
    pub changed: Option<BTreeSet<Topic>>,
    /// The numbers of subscribers at the other members, by member. None of them is 0.
    pub elsewhere: BTreeMap<u16, BTreeMap<Topic, usize>>,
}

impl Channels {
    /// Records that a client has subscribed to a topic, or has left it.
    pub fn note_change(&mut self, topic: impl FnOnce() -> Topic) {
        if let Some(changed) = self.changed.as_mut().filter(|changed| changed.len() < MAX_CHANGED) {
            changed.insert(topic());
        }
    }

    /// The topics that have subscribers at this member.
    pub fn topics(&self) -> impl Iterator<Item = Topic> {
        let channels = self.by_name.keys().map(|name| Topic::Channel(name.to_vec()));
        channels.chain(self.by_pattern.keys().map(|pattern| Topic::Pattern(pattern.to_vec())))
    }

    /// The channels that have subscribers at the other members, some of them repeatedly.
    pub fn channels_elsewhere(&self) -> impl Iterator<Item = &[u8]> {
        self.elsewhere.values().flat_map(BTreeMap::keys).filter_map(|topic| match topic {
            Topic::Channel(name) => Some(&name[..]),
            Topic::Pattern(_) => None,
        })
    }

    /// The patterns that have subscribers at each other member, with their numbers.
    pub fn patterns_elsewhere(&self) -> impl Iterator<Item = (&[u8], usize)> {
        let patterns = self.elsewhere.values().flat_map(|counts| counts.range(Topic::Pattern(Vec::new())..));
        patterns.map(|(Topic::Channel(name) | Topic::Pattern(name), count)| (&name[..], *count))
    }

    /// The number of a topic's subscribers at this member.
    pub fn own_count(&self, topic: &Topic) -> usize {
        let subscribers = match topic {
            Topic::Channel(name) => self.by_name.get(&**name),
            Topic::Pattern(pattern) => self.by_pattern.get(&**pattern),
        };
        subscribers.map_or(0, BTreeSet::len)
    }

    /// The number of a topic's subscribers at the other members.
    pub fn count_elsewhere(&self, topic: &Topic) -> usize {
        self.elsewhere.values().filter_map(|counts| counts.get(topic)).sum()
    }

    /// Records the number of a topic's subscribers at another member.
    pub fn set_count(&mut self, member: u16, topic: Topic, count: usize) {
        let counts = self.elsewhere.entry(member).or_default();
        match count {
            0 => counts.remove(&topic),
            _ => counts.insert(topic, count.min(u32::MAX as usize)),
        };
    }

    /// The number of clients at all members that get a message on `channel`.
    pub fn receivers_anywhere(&self, channel: &[u8]) -> usize {
        let matching = self.patterns_elsewhere().filter(|(pattern, _)| matches_quickly(pattern, channel) == Ok(true));
        let by_pattern: usize = matching.map(|(_, count)| count).sum();
        self.receivers(channel).count() + self.count_elsewhere(&Topic::Channel(channel.to_vec())) + by_pattern
    }

    /// Returns the subscribers of `channel`, as (connection ID, pattern). The pattern is `Some` for a subscription made
    /// with `PSUBSCRIBE`.
    pub fn receivers(&self, channel: &[u8]) -> impl Iterator<Item = (u64, Option<&[u8]>)> {
        let named = self.by_name.get(channel).into_iter().flatten();
        let matching = self.by_pattern.iter();
        let matching = matching.filter(|(pattern, _)| matches_quickly(pattern, channel) == Ok(true));
        named
            .map(|number| (*number, None))
            .chain(matching.flat_map(|(pattern, all)| all.iter().map(|number| (*number, Some(&**pattern)))))
    }

    /// Keeps a message for delivery, and returns the number of its receivers.
    pub fn publish(&mut self, channel: &[u8], text: &[u8]) -> usize {
        let mut count = self.by_name.get(channel).map_or(0, BTreeSet::len);
        self.by_pattern.retain(|pattern, subscribers| {
            let matched = matches_quickly(pattern, channel);
            match matched {
                Ok(true) => count += subscribers.len(),
                Ok(false) => {}
                Err(TooSlow) => self.too_slow.append(subscribers),
            }
            matched.is_ok()
        });
        if count > 0 {
            self.messages.push((channel.to_vec(), text.to_vec()));
        }
        count
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct TooSlow;

/// Matches a pattern in linear time, or gives up.
fn matches_quickly(pattern: &[u8], channel: &[u8]) -> Result<bool, TooSlow> {
    let mut left = STEPS_PER_BYTE * (pattern.len() + channel.len());
    try_match(pattern, channel, |steps| {
        left = left.checked_sub(steps).ok_or(TooSlow)?;
        Ok(())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_that_takes_quadratic_time_loses_its_subscribers() {
        let mut channels = Channels::default();
        for (subscriber, pattern) in [(1, "*a".to_owned()), (2, format!("*{}b", "a".repeat(4_000)))] {
            channels.by_pattern.insert(pattern.as_bytes().into(), BTreeSet::from([subscriber]));
        }
        assert_eq!(channels.publish(&[b'a'; 100_000], b"text"), 1);
        assert_eq!(channels.too_slow, BTreeSet::from([2]));
        assert_eq!(channels.by_pattern.len(), 1);
    }
}
