//! Polls silent answerers, and decides when they count as dead.

use ::log::debug;

use super::options::{MAX_POLL_INTERVAL, MAX_POSTPONEMENT};
use super::{Routes, choice};
use crate::consensus::{Command, Consensus, Progress, Time};
use crate::id::Id;

/// The leader's wait for a response from one follower.
#[derive(Clone, Copy, Debug)]
pub(super) struct SilentFollower {
    pub id: Id,
    pub since: Time,
    /// Whether the network was lossy when the wait began.
    pub was_lossy: bool,
    /// The number of polls during the wait. Other appends prove little, because their routes may fail elsewhere.
    pub polls: u32,
    pub polled_at: Time,
    /// The time from which message loss cannot explain the silence; `None` while too few polls are unanswered.
    pub surely_dead_at: Option<Time>,
}

/// Evidence that helps the leader decide whether an unresponsive follower has failed.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Silence {
    /// The time since which the follower has owed the leader a response; `None` if it owes none.
    pub since: Option<Time>,
    /// Whether the follower has left more messages unanswered than message loss can explain.
    pub is_surely_dead: bool,
    /// Whether the follower has not responded to the leader at all, not even during the leader's election.
    pub is_missing: bool,
    /// Whether the network was already lossy before the follower went silent. If so, the follower may be alive, and
    /// only its responses were lost.
    pub was_lossy: bool,
}

impl Routes {
    /// Returns evidence on whether `follower` has failed, such as how long it has been silent. `None` if this replica
    /// does not lead, or has no such follower.
    pub fn silence<C: Command>(&self, consensus: &Consensus<C>, follower: Id) -> Option<Silence> {
        let progress = consensus.replicator()?.find(follower)?;
        Some(Silence {
            since: progress.contact.awaiting_since,
            is_surely_dead: self.surely_dead_at(consensus, follower).is_some_and(|at| consensus.now() >= at),
            is_missing: progress.contact.missing,
            was_lossy: self.find_silent(follower, progress).is_some_and(|it| it.was_lossy),
        })
    }

    /// The time from which `follower` counts as dead unless it responds. `None` while message loss can explain its
    /// silence.
    pub(crate) fn surely_dead_at<C: Command>(&self, consensus: &Consensus<C>, follower: Id) -> Option<Time> {
        self.find_silent(follower, consensus.replicator()?.find(follower)?)?.surely_dead_at
    }

    fn find_silent(&self, id: Id, progress: &Progress) -> Option<SilentFollower> {
        self.silent.iter().find(|it| it.id == id && Some(it.since) == progress.contact.awaiting_since).copied()
    }

    /// Updates the list of followers that owe the leader a response.
    pub(super) fn note_silence<C: Command>(&mut self, consensus: &Consensus<C>) {
        let Some(replicator) = consensus.replicator() else {
            return;
        };
        let silent = replicator.followers().filter_map(|(id, progress)| {
            let since = progress.contact.awaiting_since?;
            let was_lossy = self.delivery.is_lossy();
            let new = SilentFollower { id, since, was_lossy, polls: 0, polled_at: since, surely_dead_at: None };
            Some(self.find_silent(id, progress).unwrap_or(new))
        });
        self.silent = silent.collect();
    }

    /// Asks the followers that may owe answers for their applied index, which shows the puts that they have answered.
    ///
    /// `told` has just been sent the commit index. A poll would be the same message, so that one counts as its poll.
    pub(super) fn poll<C: Command>(&mut self, consensus: &mut Consensus<C>, told: Option<Id>) {
        let now = consensus.now();
        for id in self.owing.clone() {
            if self.next_poll(consensus, id).is_none_or(|at| now < at) {
                continue;
            }
            if told != Some(id) {
                self.send(consensus, &[id], true);
            }
            self.note_silence(consensus);
            if let Some(silent) = self.silent.iter_mut().find(|silent| silent.id == id) {
                (silent.polls, silent.polled_at) = (silent.polls + 1, now);
                debug!("asking follower {id} whether it has answered the puts delegated to it");
                // This poll proves nothing until it has timed out.
                let is_last = self.delivery.is_surely_dead(silent.polls, consensus.members().quorum() as u32);
                silent.surely_dead_at = is_last.then(|| now + consensus.response_timeout());
            }
        }
        self.poll_at = self.owing.iter().filter_map(|&id| self.next_poll(consensus, id)).min();
    }

    /// When to poll `id`; `None` if no response can be expected. The report usually comes with the next append, so the
    /// first poll waits for the price of its two messages, unless it is urgent.
    fn next_poll<C: Command>(&self, consensus: &Consensus<C>, id: Id) -> Option<Time> {
        let progress = consensus.replicator()?.find(id).filter(|progress| progress.transfer().is_none())?;
        let (contact, timeout) = (&progress.contact, consensus.response_timeout());
        let is_missing = contact.missing && consensus.heard_at(id) <= Some(contact.heard_at);
        if is_missing || self.doubts_quorum(consensus) || self.surely_dead_at(consensus, id).is_some() {
            return None;
        }
        let since = contact.awaiting_since.unwrap_or(contact.sent_at);
        let is_urgent =
            self.attempt.is_none() && (self.waiting_reads > 0 || choice::seems_dead(progress, self.delivery));
        let worthwhile = timeout.max(self.options.message_price.saturating_mul(2).min(MAX_POSTPONEMENT));
        let polled_at = self.find_silent(id, progress).map_or(since, |silent| silent.polled_at);
        Some((since + if is_urgent { timeout } else { worthwhile }).max(polled_at + timeout.min(MAX_POLL_INTERVAL)))
    }
}
