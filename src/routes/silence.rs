//! Polls silent answerers, and decides when they count as dead.
//!
//! An answerer that missed the leader's election is either cut off, or alive with its messages lost. Routes avoid it, so
//! only the rare heartbeats would reach it. The leader therefore sends it two *early polls*. They are no evidence
//! against it: if it is cut off, it has probably answered its puts, and an earlier take-over would answer them again.

use ::log::debug;

use super::options::{MAX_EARLY_POLLS, MAX_POLL_INTERVAL, MAX_POSTPONEMENT};
use super::{Routes, choice};
use crate::consensus::{Command, Consensus, Progress, Time};
use crate::id::Id;

/// The leader's wait for a response from one follower.
#[derive(Clone, Copy, Debug)]
pub(super) struct SilentFollower {
    pub id: Id,
    pub since: Time,
    /// The time from which the silence counts towards a take-over. That is `since`, unless an early poll began the wait:
    /// then it is the time of the heartbeat that would have begun it.
    pub counts_from: Time,
    /// Whether the network was lossy when the wait began.
    pub was_lossy: bool,
    /// The number of polls during the wait. Other appends prove little, because their routes may fail elsewhere.
    pub polls: u32,
    /// The number of early polls, which `polls` does not include.
    pub early_polls: u32,
    pub polled_at: Time,
    /// The time from which message loss cannot explain the silence; `None` while too few polls are unanswered.
    pub surely_dead_at: Option<Time>,
}

/// Evidence that helps the leader decide whether an unresponsive follower has failed.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Silence {
    /// The time from which the follower's silence counts; `None` if it owes no response. After an early poll, this
    /// time may lie ahead.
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
        let silent = self.find_silent(follower, progress);
        Some(Silence {
            since: silent.map(|it| it.counts_from).or(progress.contact.awaiting_since),
            is_surely_dead: self.surely_dead_at(consensus, follower).is_some_and(|at| consensus.now() >= at),
            is_missing: progress.contact.missing,
            was_lossy: silent.is_some_and(|it| it.was_lossy),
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
            let new = SilentFollower {
                id,
                since,
                counts_from: since,
                was_lossy,
                polls: 0,
                early_polls: 0,
                polled_at: since,
                surely_dead_at: None,
            };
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
            if is_unheard(consensus, id) {
                self.poll_early(consensus, id);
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

    fn poll_early<C: Command>(&mut self, consensus: &mut Consensus<C>, id: Id) {
        let contact = &consensus.replicator().and_then(|it| it.find(id)).expect("only followers are polled").contact;
        let heartbeat_at = consensus.now().max(contact.sent_at + consensus.options().timing.heartbeat_interval);
        let begins_wait = contact.awaiting_since.is_none();
        debug!("asking follower {id}, which missed the election, whether it has answered the puts delegated to it");
        self.send(consensus, &[id], true);
        self.note_silence(consensus);
        let silent = self.silent.iter_mut().find(|it| it.id == id).expect("a polled follower owes a response");
        silent.early_polls += 1;
        if begins_wait {
            silent.counts_from = heartbeat_at;
        }
    }

    /// When to poll `id`; `None` if no response can be expected. The report usually comes with the next append, so the
    /// first poll waits for the price of its two messages, unless it is urgent. Each early poll waits that long.
    fn next_poll<C: Command>(&self, consensus: &Consensus<C>, id: Id) -> Option<Time> {
        let progress = consensus.replicator()?.find(id).filter(|progress| progress.transfer().is_none())?;
        let (contact, timeout) = (&progress.contact, consensus.response_timeout());
        if self.doubts_quorum(consensus) || self.surely_dead_at(consensus, id).is_some() {
            return None;
        }
        let silent = self.find_silent(id, progress);
        let worthwhile = timeout.max(self.options.message_price.saturating_mul(2).min(MAX_POSTPONEMENT));
        if is_unheard(consensus, id) {
            return silent.is_none_or(|it| it.early_polls < MAX_EARLY_POLLS).then(|| contact.sent_at + worthwhile);
        }
        let since = contact.awaiting_since.unwrap_or(contact.sent_at);
        let is_urgent =
            self.attempt.is_none() && (self.waiting_reads > 0 || choice::seems_dead(progress, self.delivery));
        let polled_at = silent.map_or(since, |silent| silent.polled_at);
        Some((since + if is_urgent { timeout } else { worthwhile }).max(polled_at + timeout.min(MAX_POLL_INTERVAL)))
    }
}

/// Whether follower `id` missed the leader's election, and has sent no message of any kind since.
fn is_unheard<C: Command>(consensus: &Consensus<C>, id: Id) -> bool {
    let contact = consensus.replicator().and_then(|it| it.find(id)).map(|it| &it.contact);
    contact.is_some_and(|it| it.missing && consensus.heard_at(id) <= Some(it.heard_at))
}
