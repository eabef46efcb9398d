//! This member's Pub/Sub subscribers, and their undelivered messages.
//!
//! PUBLISH is a write in the log, so each member delivers the same messages in the same order. Subscriptions are not
//! replicated, but a member knows how many subscribers the others have.
//!
//! Each member matches a message against its own patterns. The publisher's member must also count the receivers at all
//! members. To keep that cheap, it skips the patterns that have a pair of adjacent bytes which the channel's name lacks.

use std::cell::LazyCell;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::glob::{matches, try_match};
use super::op::Op;
use super::packed::{pack, packed_capacity, unpack_next};
use crate::{Error, Reply, buffer};

/// The most work for matching a pattern, for each byte of the pattern and the channel's name. Only a pattern with more
/// bytes than this behind a `*` can need more.
const STEPS_PER_BYTE: usize = 128;

/// The most memory for the notifications of one turn, in bytes. A subscriber that would get a further one is disconnected.
const MAX_NOTIFIED_BYTES: usize = 128 << 20;
/// What they may take however small the clients' budget is. A full member is emptied by deletions, which cause many of them,
/// and its reserve can hold this much for one turn.
pub const MIN_NOTIFIED_BYTES: usize = 16 << 20;

/// The most topics in [`Channels::take_changes`]. If it has that many, others may have changed too.
pub const MAX_CHANGED: usize = 70_000;

/// Maps each channel name or pattern to the IDs of the subscribed connections.
type Subscribers = BTreeMap<Arc<[u8]>, BTreeSet<u64>>;

/// What a client can subscribe to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Topic {
    Channel(Vec<u8>),
    Pattern(Vec<u8>),
    Shard(Vec<u8>),
}

impl Topic {
    pub fn name(&self) -> &[u8] {
        let (Topic::Channel(name) | Topic::Pattern(name) | Topic::Shard(name)) = self;
        name
    }
}

/// Shard channels are separate from ordinary ones with the same name, and no pattern matches them. There is only one
/// shard, so they differ in nothing else.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChannelKind {
    Ordinary,
    Shard,
}

impl ChannelKind {
    /// The kind of the channels that a Pub/Sub command names.
    pub fn named_by(op: Op) -> ChannelKind {
        use Op::{PubsubShardchannels, PubsubShardnumsub, Spublish, Ssubscribe, Sunsubscribe};
        match op {
            Spublish | Ssubscribe | Sunsubscribe | PubsubShardchannels | PubsubShardnumsub => ChannelKind::Shard,
            _ => ChannelKind::Ordinary,
        }
    }

    fn topic(self, channel: &[u8]) -> Topic {
        match self {
            ChannelKind::Ordinary => Topic::Channel(channel.to_vec()),
            ChannelKind::Shard => Topic::Shard(channel.to_vec()),
        }
    }
}

/// Published messages in one buffer. One command can cause a million short ones, and allocations of their own would take
/// several times their length.
#[derive(Debug, Default)]
pub struct Messages {
    /// Each is packed as its channel and its text. One for a shard channel has a third word.
    packed: Vec<u8>,
    count: usize,
}

impl Messages {
    fn push(&mut self, words: &[&[u8]]) {
        buffer::reserve(&mut self.packed, packed_capacity(words));
        pack(words, &mut self.packed);
        self.count += 1;
    }

    pub fn count(&self) -> usize {
        self.count
    }

    /// The messages, each with its channel's kind and name.
    pub fn iter(&self) -> impl Iterator<Item = (ChannelKind, &[u8], &[u8])> {
        std::iter::successors(unpack_next(&self.packed), |(_, rest)| unpack_next(rest)).map(|(words, _)| {
            (if words.len() > 2 { ChannelKind::Shard } else { ChannelKind::Ordinary }, words[0], words[1])
        })
    }
}

/// A member's Pub/Sub state: its subscribers and their undelivered messages.
#[derive(Debug, Default)]
pub struct Channels {
    /// The `SUBSCRIBE` subscribers, by channel name.
    pub(crate) by_name: Subscribers,
    /// The `PSUBSCRIBE` subscribers, by pattern.
    pub(crate) by_pattern: Subscribers,
    /// The `SSUBSCRIBE` subscribers, by channel name.
    pub(crate) by_shard_name: Subscribers,
    /// Published messages that await delivery. Messages without subscribers are dropped.
    messages: Messages,
    /// The memory of the keyspace notifications among `messages`, in bytes.
    notified_bytes: usize,
    /// What the clients' budget allows for them; `None` if there is no budget.
    pub room_for_notifications: Option<usize>,
    /// The subscribers that have missed a message, with the reason. They must be disconnected.
    pub missed: BTreeMap<u64, &'static str>,
    /// How many of the last `messages` announce a new leader to Sentinel clients.
    pub announcements: usize,
    /// The topics whose number of subscribers has changed since the other members were told. `None` if they need not know.
    changed: Option<BTreeSet<Topic>>,
    /// The numbers of subscribers at the other members, by member. None is 0. Each is paired with `needed_pairs`.
    elsewhere: BTreeMap<u16, BTreeMap<Topic, (usize, u128)>>,
    /// The [`needed_pairs`] of the patterns in `by_pattern`.
    own_pairs: BTreeMap<Arc<[u8]>, u128>,
}

impl Channels {
    /// Subscribes a connection to a topic, unless it is subscribed. Returns the name, which all its subscribers share.
    pub fn subscribe(&mut self, topic: Topic, connection: u64) -> Arc<[u8]> {
        let mut entry = match self.subscribers_mut(&topic).entry(topic.name().into()) {
            Entry::Occupied(entry) => entry,
            Entry::Vacant(entry) => entry.insert_entry(BTreeSet::new()),
        };
        entry.get_mut().insert(connection);
        let name = Arc::clone(entry.key());
        self.note_change(topic);
        name
    }

    pub fn unsubscribe(&mut self, topic: Topic, connection: u64) {
        let subscribers = self.subscribers_mut(&topic);
        if subscribers.get_mut(topic.name()).is_some_and(|all| all.remove(&connection) && all.is_empty()) {
            subscribers.remove(topic.name());
        }
        self.note_change(topic);
    }

    fn subscribers_mut(&mut self, topic: &Topic) -> &mut Subscribers {
        match topic {
            Topic::Channel(_) => &mut self.by_name,
            Topic::Pattern(_) => &mut self.by_pattern,
            Topic::Shard(_) => &mut self.by_shard_name,
        }
    }

    fn note_change(&mut self, topic: Topic) {
        if let Topic::Pattern(pattern) = &topic {
            _ = match self.by_pattern.get_key_value(&**pattern) {
                Some((shared, _)) => self.own_pairs.insert(Arc::clone(shared), needed_pairs(pattern)),
                None => self.own_pairs.remove(&**pattern),
            };
        }
        if let Some(changed) = self.changed.as_mut().filter(|changed| changed.len() < MAX_CHANGED) {
            changed.insert(topic);
        }
    }

    /// From now on, remembers the topics whose number of subscribers changes, so that the other members can be told.
    pub fn record_changes(&mut self) {
        self.changed.get_or_insert_default();
    }

    /// Takes those topics; `None` if they are not recorded.
    pub fn take_changes(&mut self) -> Option<BTreeSet<Topic>> {
        self.changed.as_mut().map(std::mem::take)
    }

    /// The numbers of channels, patterns and shard channels that have subscribers at this member.
    pub fn topic_counts(&self) -> [usize; 3] {
        [&self.by_name, &self.by_pattern, &self.by_shard_name].map(BTreeMap::len)
    }

    /// The topics that have subscribers at this member. Patterns come first, because each concerns many channels.
    pub fn topics(&self) -> impl Iterator<Item = Topic> {
        let channels = self.by_name.keys().map(|name| Topic::Channel(name.to_vec()));
        let patterns = self.by_pattern.keys().map(|pattern| Topic::Pattern(pattern.to_vec()));
        patterns.chain(channels).chain(self.by_shard_name.keys().map(|name| Topic::Shard(name.to_vec())))
    }

    /// The subscribers at this member that have named a channel of this kind.
    fn named(&self, kind: ChannelKind) -> &Subscribers {
        match kind {
            ChannelKind::Ordinary => &self.by_name,
            ChannelKind::Shard => &self.by_shard_name,
        }
    }

    /// The channels that have subscribers at the other members, some of them repeatedly.
    fn channels_elsewhere(&self, kind: ChannelKind) -> impl Iterator<Item = &[u8]> {
        self.elsewhere.values().flat_map(BTreeMap::keys).filter_map(move |topic| match (topic, kind) {
            (Topic::Channel(name), ChannelKind::Ordinary) | (Topic::Shard(name), ChannelKind::Shard) => Some(&name[..]),
            _ => None,
        })
    }

    fn patterns_elsewhere_with(&self, has_pairs: impl Fn(u128) -> bool) -> impl Iterator<Item = (&[u8], usize)> {
        let all = self.elsewhere.values();
        let patterns = all.flat_map(|counts| counts.range(Topic::Pattern(Vec::new())..Topic::Shard(Vec::new())));
        patterns.filter(move |(_, it)| has_pairs(it.1)).map(|(pattern, (count, _))| (pattern.name(), *count))
    }

    /// The number of a topic's subscribers at this member.
    pub fn own_count(&self, topic: &Topic) -> usize {
        let subscribers = match topic {
            Topic::Channel(name) => self.by_name.get(&**name),
            Topic::Pattern(pattern) => self.by_pattern.get(&**pattern),
            Topic::Shard(name) => self.by_shard_name.get(&**name),
        };
        subscribers.map_or(0, BTreeSet::len)
    }

    /// The number of a topic's subscribers at the other members.
    fn count_elsewhere(&self, topic: &Topic) -> usize {
        self.elsewhere.values().filter_map(|counts| Some(counts.get(topic)?.0)).sum()
    }

    /// Records the number of a topic's subscribers at another member.
    pub fn set_count(&mut self, member: u16, topic: Topic, count: usize) {
        let (counts, needed) = (self.elsewhere.entry(member).or_default(), needed_pairs(topic.name()));
        match count {
            0 => counts.remove(&topic),
            _ => counts.insert(topic, (count.min(u32::MAX as usize), needed)),
        };
    }

    /// Forgets the subscribers at the other members that are gone.
    pub fn forget_members(&mut self, mut is_gone: impl FnMut(u16) -> bool) {
        self.elsewhere.retain(|member, _| !is_gone(*member));
    }

    /// Answers a subcommand of `PUBSUB`. With `is_everywhere`, the subscribers at the other members count, too.
    pub fn answer_pubsub(&self, op: Op, args: &[&[u8]], is_everywhere: bool, reply: &mut Reply<'_>) {
        let kind = ChannelKind::named_by(op);
        match (op, &args[2..]) {
            (Op::PubsubNumpat, _) => {
                let others =
                    self.patterns_elsewhere_with(|_| true).take_while(|_| is_everywhere).map(|(pattern, _)| pattern);
                let others: BTreeSet<&[u8]> =
                    others.filter(|pattern| !self.by_pattern.contains_key(*pattern)).collect();
                reply.count(self.by_pattern.len() + others.len());
            }
            (Op::PubsubNumsub | Op::PubsubShardnumsub, names) => {
                reply.array(2 * names.len());
                for name in names {
                    let topic = kind.topic(name);
                    reply.bulk(name);
                    reply.count(self.own_count(&topic) + if is_everywhere { self.count_elsewhere(&topic) } else { 0 });
                }
            }
            (_, [_, _, ..]) => reply.error(&Error::wrong_subcommand(args)),
            (_, pattern) => {
                let names = self
                    .named(kind)
                    .keys()
                    .map(|name| &**name)
                    .chain(self.channels_elsewhere(kind).take_while(|_| is_everywhere));
                let names: BTreeSet<&[u8]> =
                    names.filter(|name| pattern.iter().all(|glob| matches(glob, name))).collect();
                reply.array(names.len());
                names.iter().for_each(|name| reply.bulk(name));
            }
        }
    }

    /// The number of clients at all members that get a message on `channel`.
    pub fn receivers_anywhere(&self, kind: ChannelKind, channel: &[u8]) -> usize {
        let (topic, present) = (kind.topic(channel), LazyCell::new(|| byte_pairs(channel)));
        let own = self.own_pairs.iter().filter(|(_, needed)| *needed & !*present == 0);
        let own = own.filter_map(|(pattern, _)| Some((&**pattern, self.by_pattern.get(pattern)?.len())));
        let others = self.patterns_elsewhere_with(|needed| needed & !*present == 0);
        let candidates = (kind == ChannelKind::Ordinary).then(|| own.chain(others)).into_iter().flatten();
        let matching = candidates.filter(|(pattern, _)| matches_quickly(pattern, channel) == Ok(true));
        self.own_count(&topic) + self.count_elsewhere(&topic) + matching.map(|(_, count)| count).sum::<usize>()
    }

    /// Returns the subscribers of `channel`, as (connection ID, pattern). The pattern is `Some` for a subscription made
    /// with `PSUBSCRIBE`.
    pub fn receivers_of(&self, kind: ChannelKind, channel: &[u8]) -> impl Iterator<Item = (u64, Option<&[u8]>)> {
        let named = self.named(kind).get(channel).into_iter().flatten();
        let matching = self.by_pattern.iter().take_while(move |_| kind == ChannelKind::Ordinary);
        let matching = matching.filter(|(pattern, _)| matches_quickly(pattern, channel) == Ok(true));
        named
            .map(|number| (*number, None))
            .chain(matching.flat_map(|(pattern, all)| all.iter().map(|number| (*number, Some(&**pattern)))))
    }

    /// Keeps a message for delivery, and returns the number of its receivers.
    pub fn publish(&mut self, channel: &[u8], text: &[u8]) -> usize {
        let count = self.count_receivers(channel);
        if count > 0 {
            self.messages.push(&[channel, text]);
        }
        count
    }

    /// Counts the receivers of a message, and drops the patterns that take too long to match.
    fn count_receivers(&mut self, channel: &[u8]) -> usize {
        let mut count = self.by_name.get(channel).map_or(0, BTreeSet::len);
        self.by_pattern.retain(|pattern, subscribers| {
            let matched = matches_quickly(pattern, channel);
            match matched {
                Ok(true) => count += subscribers.len(),
                Ok(false) => {}
                Err(TooSlow) => self
                    .missed
                    .extend(subscribers.iter().map(|it| (*it, "one of its patterns takes too long to match"))),
            }
            matched.is_ok()
        });
        count
    }

    /// Like [`publish`](Self::publish), for a shard channel.
    pub(crate) fn publish_sharded(&mut self, channel: &[u8], text: &[u8]) -> usize {
        let count = self.by_shard_name.get(channel).map_or(0, BTreeSet::len);
        if count > 0 {
            self.messages.push(&[channel, text, b""]);
        }
        count
    }

    /// Publishes a keyspace notification. These need a limit, because they can be much larger than the writes.
    pub(super) fn notify(&mut self, channel: &[u8], text: &[u8]) {
        if self.count_receivers(channel) == 0 {
            return;
        }
        self.notified_bytes += packed_capacity(&[channel, text]);
        match self.notified_bytes > self.room_for_notifications.unwrap_or(usize::MAX).min(MAX_NOTIFIED_BYTES) {
            true => {
                self.note_missed(ChannelKind::Ordinary, channel, "there were too many keyspace notifications at once")
            }
            false => self.messages.push(&[channel, text]),
        }
    }

    fn note_missed(&mut self, kind: ChannelKind, channel: &[u8], reason: &'static str) {
        let receivers: Vec<u64> = self.receivers_of(kind, channel).map(|(number, _)| number).collect();
        self.missed.extend(receivers.into_iter().map(|number| (number, reason)));
    }

    /// The other members whose subscribers are counted.
    #[cfg(feature = "test-hooks")]
    pub fn counted_members(&self) -> Vec<u16> {
        self.elsewhere.keys().copied().collect()
    }

    /// The length of the messages that await delivery.
    #[cfg(feature = "test-hooks")]
    pub fn message_bytes(&self) -> usize {
        self.messages.packed.len()
    }

    /// Takes the messages that await delivery.
    pub fn take_messages(&mut self) -> Messages {
        self.notified_bytes = 0;
        std::mem::take(&mut self.messages)
    }

    /// Drops the messages that await delivery, because they may be older than the subscriptions. They may also be newer,
    /// so their receivers must be disconnected.
    ///
    /// `predate_start` means that the messages were sent before this process started, so that no subscriber has a claim
    /// to them. A notification still counts, because its write may have committed only now.
    pub fn drop_old_messages(&mut self, predate_start: bool) {
        for (kind, channel, _) in self.take_messages().iter() {
            if !predate_start || channel.starts_with(b"__keyspace@") || channel.starts_with(b"__keyevent@") {
                self.note_missed(kind, channel, "it has missed messages while this member caught up");
            }
        }
    }
}

/// The [`byte_pairs`] that every match of a pattern has. Those from the first class such as `[ab]` on are left out.
fn needed_pairs(pattern: &[u8]) -> u128 {
    pattern.split(|byte| *byte == b'[').next().map_or(0, byte_pairs)
}

/// A Bloom filter of the pairs of adjacent bytes in `text`, without those that have a special meaning in a pattern.
fn byte_pairs(text: &[u8]) -> u128 {
    let pairs = text.array_windows().filter(|pair| !pair.iter().any(|byte| matches!(byte, b'*' | b'?' | b'\\')));
    pairs.fold(0, |bits, pair| bits | 1 << (u16::from_le_bytes(*pair).wrapping_mul(40_503) >> 9))
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct TooSlow;

/// Matches a pattern in linear time, or gives up.
fn matches_quickly(pattern: &[u8], channel: &[u8]) -> Result<bool, TooSlow> {
    #[cfg(test)]
    tests::MATCHED.update(|count| count + 1);
    let mut left = STEPS_PER_BYTE * (pattern.len() + channel.len());
    try_match(pattern, channel, |steps| {
        left = left.checked_sub(steps).ok_or(TooSlow)?;
        Ok(())
    })
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use rand::rngs::Xoshiro256PlusPlus;
    use rand::{RngExt, SeedableRng};

    use super::*;
    use crate::glob::matches;

    thread_local! {
        /// How many patterns this thread has matched against a channel.
        pub(super) static MATCHED: Cell<usize> = const { Cell::new(0) };
    }

    /// Sets the number of a pattern's subscribers. Member 0 is the one that has these `channels`.
    fn subscribe(channels: &mut Channels, member: u16, pattern: &[u8], count: u64) {
        if member > 0 {
            return channels.set_count(member, Topic::Pattern(pattern.to_vec()), count as usize);
        }
        match count {
            0 => channels.by_pattern.remove(pattern),
            _ => channels.by_pattern.insert(pattern.into(), (0..count).collect()),
        };
        channels.note_change(Topic::Pattern(pattern.to_vec()));
    }

    #[test]
    fn the_publishers_member_matches_hardly_more_patterns_than_the_others() {
        for form in ["user:#:*", "*:#:*", "*:#:event?"] {
            let mut channels = Channels::default();
            for number in 0..60_000 {
                subscribe(&mut channels, number % 3, form.replace('#', &number.to_string()).as_bytes(), 1);
            }
            MATCHED.set(0);
            assert_eq!(channels.publish(b"user:31415:events", b"text"), 0);
            let at_each_member = MATCHED.take();
            assert_eq!(channels.receivers_anywhere(ChannelKind::Ordinary, b"user:31415:events"), 1);
            assert!(MATCHED.get() < at_each_member / 20, "{form}: {} and {at_each_member}", MATCHED.get());
        }
    }

    #[test]
    fn every_matching_pattern_counts_until_its_subscribers_leave() {
        let rng = &mut Xoshiro256PlusPlus::seed_from_u64(1);
        let text = |rng: &mut Xoshiro256PlusPlus| {
            Vec::from_iter((0..rng.random_range(0..6)).map(|_| b"aaabb**?[]^-\\"[rng.random_range(0..13)]))
        };
        let (mut channels, mut counts) = (Channels::default(), BTreeMap::new());
        for _ in 0..2_000 {
            let (member, pattern, count, channel) =
                (rng.random_range(0..3), text(rng), rng.random_range(0..3), text(rng));
            subscribe(&mut channels, member, &pattern, count);
            counts.insert((member, pattern), count as usize);
            let expected = counts.iter().filter(|((_, pattern), _)| matches(pattern, &channel)).map(|(_, count)| count);
            assert_eq!(
                channels.receivers_anywhere(ChannelKind::Ordinary, &channel),
                expected.sum::<usize>(),
                "{channel:?}"
            );
            assert_eq!(channels.receivers_anywhere(ChannelKind::Shard, &channel), 0);
        }
    }

    #[test]
    fn a_member_that_is_told_the_changes_counts_the_same_subscribers() {
        let rng = &mut Xoshiro256PlusPlus::seed_from_u64(1);
        let topics = [Topic::Channel, Topic::Pattern, Topic::Shard].map(|topic| topic(b"news".to_vec()));
        let (mut own, mut other, mut subscribed) = (Channels::default(), Channels::default(), BTreeSet::new());
        own.record_changes();
        for _ in 0..500 {
            let (topic, connection) = (&topics[rng.random_range(0..3)], rng.random_range(0..3));
            if rng.random() {
                own.subscribe(topic.clone(), connection);
                subscribed.insert((topic, connection));
            } else {
                own.unsubscribe(topic.clone(), connection);
                subscribed.remove(&(topic, connection));
            }
            for changed in own.take_changes().expect("they are recorded") {
                other.set_count(1, changed.clone(), own.own_count(&changed));
            }
            let expected = subscribed.iter().filter(|(it, _)| *it == topic).count();
            assert_eq!([own.own_count(topic), other.count_elsewhere(topic)], [expected; 2], "{topic:?}");
        }
    }

    #[test]
    fn a_pattern_that_takes_quadratic_time_loses_its_subscribers() {
        let mut channels = Channels::default();
        for (subscriber, pattern) in [(1, "*a".to_owned()), (2, format!("*{}b", "a".repeat(4_000)))] {
            channels.by_pattern.insert(pattern.as_bytes().into(), BTreeSet::from([subscriber]));
        }
        assert_eq!(channels.publish(&[b'a'; 100_000], b"text"), 1);
        assert!(channels.missed.keys().eq(&[2]));
        assert_eq!(channels.by_pattern.len(), 1);
    }

    #[test]
    fn a_subscriber_of_any_kind_is_disconnected_if_a_message_for_it_is_dropped() {
        for (predate_start, missed) in [(false, &[1, 2, 3, 4][..]), (true, &[4])] {
            let mut channels = Channels::default();
            let subscribers = |name: &str, number| (name.as_bytes().into(), BTreeSet::from([number]));
            channels.by_name.extend([subscribers("news", 1), subscribers("__keyevent@0__:del", 4)]);
            channels.by_name.extend([subscribers("quiet", 5), subscribers("shard", 6)]);
            channels.by_pattern.extend([subscribers("n*", 2)]);
            channels.by_shard_name.extend([subscribers("shard", 3)]);
            channels.publish(b"news", b"text");
            channels.publish_sharded(b"shard", b"text");
            channels.notify(b"__keyevent@0__:del", b"key");
            channels.drop_old_messages(predate_start);
            assert!(channels.missed.keys().eq(missed) && channels.messages.count() == 0, "{:?}", channels.missed);
        }
    }

    #[test]
    fn notifications_beyond_their_room_or_128_mib_at_once_lose_their_subscribers() {
        for (room_for_notifications, limit) in [(None, 128 << 20), (Some(1 << 30), 128 << 20), (Some(4 << 20), 4 << 20)]
        {
            let mut channels =
                Channels { notified_bytes: limit - 1_500, room_for_notifications, ..Channels::default() };
            channels.by_name.insert(b"events"[..].into(), BTreeSet::from([1]));
            for missed in [0, 1] {
                channels.notify(b"events", &[0; 1_000]);
                assert_eq!((channels.messages.count(), channels.missed.len()), (1, missed));
            }
            assert_eq!(channels.take_messages().iter().count(), 1);
            channels.notify(b"events", &[0; 1_000]);
            assert_eq!(channels.messages.count(), 1, "the count begins again");
        }
    }
}
