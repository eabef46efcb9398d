//! Sends this member's Pub/Sub subscriber counts to the other members. The standalone port, which presents the cluster
//! as one Redis server, needs these counts to report the subscribers of the whole cluster, for example in the reply to
//! `PUBLISH`.
//!
//! The counts are not in the log. Instead, each peer gets a full list once, and then each change as it happens, so
//! unchanged subscriptions cause no traffic. A change contains the new count of a *topic* (a channel or a pattern). A
//! peer gets a new full list when it may have missed a change, because the connection to it is new or a message was
//! dropped.
//!
//! Lists and changes are limited in size, so that subscribers can neither saturate the links nor fill the peers'
//! memory. If there are too many changes, they are not sent, and a *review*, which runs once a second, sends a new list
//! instead. A list that is too long is truncated, and the peers then count too few subscribers. The member
//! warns of that, and `INFO` shows it.
//!
//! A broken connection does not end a peer's subscriptions, and some locks count as free once their channel has no
//! subscriber. So the peer's counts [stay](StaleCounts) until it must have disconnected its subscribers.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;
use std::time::Duration;

use ::log::warn;

use crate::member::message::Message;
use crate::redis::channels::{Channels, MAX_CHANGED, Topic};
use leasekv::consensus::Time;
use leasekv::id::Id;

/// The size limit for a list, and also for all changes between two reviews. Changes beyond the limit are dropped, and
/// the next review sends a new list.
const MAX_BYTES: usize = 4 << 20;
/// If one iteration of the event loop has more changes than this, and the full list is shorter than the changes, the
/// list is sent instead. That happens after a mass unsubscribe.
const FEW_CHANGES: usize = 500;
/// The memory that a topic takes in addition to its name.
const OVERHEAD_BYTES: usize = 64;
// `Channels` records at most `MAX_CHANGED` changes, and drops the rest. That many changes must exceed `MAX_BYTES`, so
// that the next review sends a full list.
const _: () = assert!(MAX_CHANGED * OVERHEAD_BYTES > MAX_BYTES);
/// How often a member checks which peers need a new list.
const REVIEW_INTERVAL: Duration = Duration::from_secs(1);
/// How long a peer's counts stay after its connection has broken. A peer that was frozen for that long closes its
/// standalone connections when it resumes. One that is cut off closes them after five seconds without a leader, and its
/// leader may go on for another five if the two are cut off together.
const TIME_TO_CLOSE: Duration = Duration::from_secs(10);
/// How long a peer's counts stay after it has opened a new connection. If it has subscribers, it begins with their list.
const TIME_FOR_LIST: Duration = Duration::from_secs(2);

/// The peers whose counts came on a connection that has ended.
#[derive(Debug, Default)]
pub(super) struct StaleCounts {
    /// When each peer's counts are dropped, unless a new list replaces them.
    until: BTreeMap<Id, Time>,
    /// Those of them that have closed the connection themselves.
    hung_up: BTreeSet<Id>,
}

impl StaleCounts {
    pub(super) fn note_disconnected(&mut self, peer: Id, now: Time) {
        self.until.insert(peer, now + TIME_TO_CLOSE);
    }

    pub(super) fn note_hung_up(&mut self, peer: Id) {
        self.hung_up.insert(peer);
    }

    pub(super) fn note_connected(&mut self, peer: Id, now: Time) {
        self.until.insert(peer, now + TIME_FOR_LIST);
        self.hung_up.remove(&peer);
    }

    pub(super) fn note_list(&mut self, peer: Id) {
        self.until.remove(&peer);
    }

    /// Drops the counts whose subscribers are gone. That is so at once if a peer has closed its connection and accepts
    /// no new one, because its process has then ended.
    pub(super) fn expire(&mut self, now: Time, is_unreachable: impl Fn(Id) -> bool, channels: &mut Channels) {
        let has_ended = |peer: &Id| self.hung_up.contains(peer) && is_unreachable(*peer);
        for (peer, _) in self.until.extract_if(.., |peer, until| *until <= now || has_ended(peer)) {
            channels.forget_members(|member| member == peer.0);
        }
        self.hung_up.retain(|peer| self.until.contains_key(peer));
    }
}

/// What this member has sent to its peers.
#[derive(Debug, Default)]
pub(super) struct SentCounts {
    /// The peers that have been sent a list on the current connection.
    peers_with_list: BTreeSet<Id>,
    /// The peers for which a message was dropped after their list was sent. They get a new list at the next review.
    outdated: BTreeSet<Id>,
    /// Whether a list was truncated, because not all topics fitted.
    pub(super) is_truncated: bool,
    /// The topics that were sent as changes, and that the peers may therefore store in addition to their list.
    added: BTreeSet<Topic>,
    review_at: Time,
    /// The size of the changes since the last review.
    changed_bytes: usize,
}

fn bytes(topic: &Topic) -> usize {
    topic.name().len() + OVERHEAD_BYTES
}

/// Returns the topics that fit into a list, and whether all topics fit.
fn list(channels: &Channels) -> (Vec<Topic>, bool) {
    let mut total = 0;
    let first = Vec::from_iter(channels.topics().take_while(|topic| {
        total += bytes(topic);
        total <= MAX_BYTES
    }));
    (first, total <= MAX_BYTES)
}

impl SentCounts {
    pub(super) fn note_link_opened(&mut self, peer: Id) {
        self.peers_with_list.remove(&peer);
        self.outdated.remove(&peer);
    }

    pub(super) fn note_dropped(&mut self, peer: Id) {
        self.outdated.insert(peer);
    }

    /// Adds the messages that bring `peers` up to date to `outbox`: a full list for a peer that has none, and the
    /// latest changes for the other peers.
    pub(super) fn send_updates(
        &mut self,
        now: Time,
        peers: &[Id],
        channels: &mut Channels,
        outbox: &mut Vec<(Id, Message)>,
    ) {
        let Some(changed) = channels.take_changes() else {
            return;
        };
        let was_truncated = self.is_truncated;
        let with_count = |topic: Topic| (channels.own_count(&topic), topic);
        self.changed_bytes = self.changed_bytes.saturating_add(changed.iter().map(bytes).sum());
        let changes = Vec::from_iter(changed.into_iter().filter(|_| self.changed_bytes <= MAX_BYTES).map(with_count));
        for (count, topic) in &changes {
            match count {
                0 => self.added.remove(topic),
                _ => self.added.insert(topic.clone()),
            };
        }
        // If fewer topics are left than have changed, send all peers a new list instead of the changes.
        if changes.len() > FEW_CHANGES && channels.topics().nth(changes.len() - 1).is_none() {
            self.peers_with_list.clear();
            self.added.clear();
        }
        if self.review_at <= now {
            self.review(channels);
            self.review_at = now + REVIEW_INTERVAL;
        }
        self.peers_with_list.retain(|member| peers.contains(member));
        for peer in peers {
            if self.peers_with_list.insert(*peer) {
                let (topics, is_complete) = list(channels);
                self.is_truncated |= !is_complete;
                let counts = topics.into_iter().map(with_count).collect();
                outbox.push((*peer, Message::Subscribers { is_whole: true, counts }));
            } else if !changes.is_empty() {
                outbox.push((*peer, Message::Subscribers { is_whole: false, counts: changes.clone() }));
            }
        }
        if self.is_truncated && !was_truncated {
            warn!(
                "this member's clients subscribe to more channels than the other members can count ({} MiB). All get their \
                 messages, but PUBLISH and PUBSUB at other members report too few. Spread the subscribers over more members",
                MAX_BYTES >> 20
            );
        }
    }

    /// Removes the peers that need a new list from `peers_with_list`, so that `send_updates` sends them a list. All
    /// peers need a new list if changes were dropped, if the added topics take too much memory, or if a truncated list
    /// would now be complete.
    fn review(&mut self, channels: &Channels) {
        let all_need_list = match take(&mut self.changed_bytes) {
            0 => false,
            1..=MAX_BYTES => {
                self.added.iter().map(bytes).sum::<usize>() > MAX_BYTES || self.is_truncated && list(channels).1
            }
            _ => true,
        };
        match all_need_list {
            true => *self = SentCounts::default(),
            false => self.peers_with_list = &self.peers_with_list - &take(&mut self.outdated),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use super::*;

    const PEER: Id = Id(2);

    /// A member whose channels have such long names that 1,024 fill a list.
    #[derive(Default)]
    struct Sender {
        sent_counts: SentCounts,
        channels: Channels,
    }

    impl Sender {
        fn with(numbers: Range<usize>) -> Sender {
            let mut sender = Sender::default();
            sender.channels.record_changes();
            sender.set(numbers.clone(), true);
            assert_eq!(sender.turn(0), [(true, numbers.len().min(1_024))]);
            sender
        }

        /// Whether each message of a turn at this second is a whole list, and how many topics it has.
        fn turn(&mut self, second: u64) -> Vec<(bool, usize)> {
            let mut outbox = Vec::new();
            self.sent_counts.send_updates(
                Time::ZERO + Duration::from_secs(second),
                &[PEER],
                &mut self.channels,
                &mut outbox,
            );
            let sizes = outbox.into_iter().filter_map(|(_, message)| match message {
                Message::Subscribers { is_whole, counts } => Some((is_whole, counts.len())),
                _ => None,
            });
            sizes.collect()
        }

        fn set(&mut self, numbers: Range<usize>, is_subscribed: bool) {
            for name in numbers.map(|number| format!("{number:4032}").into_bytes()) {
                match is_subscribed {
                    true => _ = self.channels.subscribe(Topic::Channel(name), 1),
                    false => self.channels.unsubscribe(Topic::Channel(name), 1),
                }
            }
        }
    }

    #[test]
    fn few_changes_are_sent_at_once_and_many_as_a_bounded_list() {
        let mut sender = Sender::with(0..0);
        sender.set(0..3, true);
        assert_eq!(sender.turn(0), [(false, 3)]);
        sender.set(3..5_000, true);
        assert_eq!(sender.turn(0), []);
        assert_eq!(sender.turn(1), [(true, 1_024)]);
        assert!((2..100).all(|second| sender.turn(second).is_empty()));
    }

    #[test]
    fn subscribers_that_come_and_go_cause_no_list() {
        let mut sender = Sender::with(0..1_500);
        for round in 20..40 {
            for (second, is_subscribed) in [(2 * round, true), (2 * round + 1, false)] {
                sender.set(100 * round..100 * round + 100, is_subscribed);
                assert_eq!(sender.turn(second as u64), [(false, 100)]);
            }
        }
    }

    #[test]
    fn a_mass_unsubscribe_sends_the_remaining_channels() {
        let mut sender = Sender::with(0..900);
        sender.set(10..900, false);
        assert_eq!([0, 1].map(|second| sender.turn(second)), [vec![(true, 10)], vec![]]);
    }

    #[test]
    fn slow_growth_does_not_fill_the_memory_of_the_others() {
        let mut sender = Sender::with(0..0);
        sender.set(0..600, true);
        assert_eq!(sender.turn(1), [(false, 600)]);
        sender.set(600..1_200, true);
        assert_eq!(sender.turn(2), [(true, 1_024)]);
    }

    #[test]
    fn omitted_channels_are_sent_once_all_fit() {
        let mut sender = Sender::with(0..1_100);
        assert!(sender.sent_counts.is_truncated);
        sender.set(0..100, false);
        assert_eq!(sender.turn(0), [(false, 100)]);
        assert_eq!(sender.turn(1), [(true, 1_000)]);
        assert!(!sender.sent_counts.is_truncated);
    }

    #[test]
    fn a_new_link_gets_a_list_at_once_and_a_full_one_after_a_pause() {
        let mut sender = Sender::with(0..5);
        sender.sent_counts.note_link_opened(PEER);
        assert_eq!(sender.turn(0), [(true, 5)]);
        sender.sent_counts.note_dropped(PEER);
        assert_eq!([0, 1, 2].map(|second| sender.turn(second)), [vec![], vec![(true, 5)], vec![]]);
    }
}
