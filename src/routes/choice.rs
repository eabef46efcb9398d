//! Chooses which followers get an append. To save messages, the leader does not send every append to all of them.

use std::cmp::Reverse;
use std::time::Duration;

use super::delivery::DeliveryRate;
use crate::consensus::{Index, Progress, Time};
use crate::id::Id;

/// A sort key that puts the best followers for a route first. In order of importance, it prefers a follower that is
/// available, that was not sent a message at this instant, that responded most recently, and that was least recently
/// sent to.
type Rank = (bool, bool, Reverse<Time>, Time);

/// Whether a follower seems to have failed: it has been silent for longer than message loss is likely to explain.
pub(super) fn seems_dead(progress: &Progress, delivery: DeliveryRate) -> bool {
    progress.contact.missing || delivery.is_probably_dead(progress.contact.unanswered)
}

/// Whether a follower seems dead, or has been silent for `retry_max`. The time limit matters on a very lossy network,
/// and early in a term, when a few appends to dead followers make any network look lossy.
pub(super) fn seems_away(progress: &Progress, now: Time, delivery: DeliveryRate, retry_max: Duration) -> bool {
    seems_dead(progress, delivery) || progress.contact.is_silent(now, retry_max)
}

/// Chooses a route for an append: a chain of `count` followers, each of which forwards it to the next. If `end` is
/// given, that follower comes last.
///
/// A route need not include all followers, so the live ones take turns. If there are too few of those, silent followers
/// fill the gap, most recently heard first.
pub(super) fn route<'a>(
    followers: impl Iterator<Item = (Id, &'a Progress)>,
    count: usize,
    end: Option<Id>,
    now: Time,
    delivery: DeliveryRate,
    retry_max: Duration,
) -> Vec<Id> {
    let mut order: Vec<_> = followers
        .filter(|&(id, _)| Some(id) != end)
        .map(|(id, progress)| (rank(progress, now, delivery, retry_max), id))
        .collect();
    order.sort_unstable();
    let others = count.saturating_sub(usize::from(end.is_some()));
    let route = order.into_iter().take(others).map(|(_, id)| id);
    route.chain(end).collect()
}

fn rank(progress: &Progress, now: Time, delivery: DeliveryRate, retry_max: Duration) -> Rank {
    // A follower that is receiving a snapshot cannot store new entries yet, so it ranks like a failed follower.
    let gone = seems_away(progress, now, delivery, retry_max) || progress.transfer().is_some();
    let trusted = has_acknowledged(progress) && !gone;
    // The time of the last response should rank only the doubtful followers. So all healthy ones get the same time,
    // `now`, and take turns by when they were last sent a message.
    let heard_at = if trusted { now } else { progress.contact.heard_at };
    // Avoid a follower that was sent a message at this very instant, so that a burst of appends is spread out.
    let is_served = progress.contact.sent_at == now;
    (gone, is_served, Reverse(heard_at), progress.contact.sent_at)
}

/// Whether a follower has acknowledged an append of this term.
fn has_acknowledged(progress: &Progress) -> bool {
    progress.matched > Index::ZERO
}

/// The followers that can be sent a copy at this instant, the least recently contacted first. Followers that seem to
/// have failed, or have acknowledged nothing in this term, are chosen only if all are like that.
pub(super) fn for_copies<'a>(
    followers: impl Iterator<Item = (Id, &'a Progress)> + Clone,
    now: Time,
    delivery: DeliveryRate,
) -> Vec<Id> {
    let is_trusted = |progress: &Progress| has_acknowledged(progress) && !seems_dead(progress, delivery);
    let trusts_none = !followers.clone().any(|(_, progress)| is_trusted(progress));
    let chosen = followers.filter(|(_, it)| (trusts_none || is_trusted(it)) && it.contact.sent_at != now);
    let mut order: Vec<_> = chosen.map(|(id, progress)| (progress.contact.sent_at, id)).collect();
    order.sort_unstable();
    order.into_iter().map(|(_, id)| id).collect()
}

/// The followers that have not yet acknowledged index `last`. Omits followers that seem dead, unless they are needed to
/// reach `count` acknowledgements.
pub(super) fn lagging_followers<'a>(
    followers: impl Iterator<Item = (Id, &'a Progress)> + Clone,
    last: Index,
    count: usize,
    delivery: DeliveryRate,
) -> Vec<Id> {
    let lacks = |progress: &Progress| progress.matched < last;
    let lives = |progress: &Progress| !seems_dead(progress, delivery);
    let useful = followers.clone().filter(|(_, progress)| !lacks(progress) || lives(progress));
    let enough = useful.count() >= count;
    followers.filter(|(_, progress)| lacks(progress) && (lives(progress) || !enough)).map(|(id, _)| id).collect()
}
