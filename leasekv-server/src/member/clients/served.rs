//! Blocked clients that a leader has served in a trial, right after the write that made their key ready.
//!
//! The pop is in that write's log entry, and its reply waits here. If the entry commits, the client gets the reply. If
//! a later leader replaces the entry, the pop has never happened, and the client goes back to its place in the queue.
//!
//! Closing the connection before then could lose the element. So it stays open when a leader without a majority
//! disconnects its other clients, for up to [`SERVED_TIMEOUT`].

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use super::request::{ConnectionId, Submitted};
use crate::redis::database::split_prefix;
use crate::redis::keyspace::waiting::has_destination;
use crate::redis::unpack;
use leasekv::consensus::{Index, LogId, Term, Time};

/// How long a served client waits while nothing is committed. After that, it is better off at another member.
pub(crate) const SERVED_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug)]
pub(crate) struct Pop {
    /// Its time of arrival is that of the trial.
    pub request: Submitted,
    pub args: Vec<u8>,
    pub reply: Vec<u8>,
}

/// The pops whose entries are not applied, in the order of the log.
#[derive(Debug, Default)]
pub(crate) struct Served {
    /// Each with the term and the last entry of its outcome; `None` until that entry is in the log.
    pops: VecDeque<(Pop, Term, Option<Index>)>,
    bytes: usize,
}

impl Served {
    pub(crate) fn len(&self) -> usize {
        self.pops.len()
    }

    /// The size of the replies.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn connections(&self) -> BTreeSet<ConnectionId> {
        self.pops.iter().map(|(pop, ..)| pop.request.connection).collect()
    }

    /// The keys to which pops such as `BLMOVE` move their elements.
    pub(super) fn destinations(&self) -> BTreeMap<ConnectionId, &[u8]> {
        let moves = self.pops.iter().map(|(pop, ..)| pop).filter(|pop| has_destination(pop.request.spec));
        let destination = |args| split_prefix(&unpack(args).expect("this process packed the request").0).1[2];
        moves.map(|pop| (pop.request.connection, destination(&pop.args))).collect()
    }

    /// The term in which the oldest pop was tried.
    #[cfg(test)]
    pub(crate) fn first_term(&self) -> Option<Term> {
        self.pops.front().map(|(_, term, _)| *term)
    }

    /// When the oldest pop was tried.
    pub(crate) fn first_tried(&self) -> Option<Time> {
        self.pops.front().map(|(pop, ..)| pop.request.arrived_at)
    }

    pub(crate) fn add(&mut self, pop: Pop, term: Term) {
        self.bytes += pop.reply.len();
        self.pops.push_back((pop, term, None));
    }

    /// Records that the outcome of the last trial is complete with the entry `last`.
    pub(crate) fn note_logged(&mut self, last: LogId) {
        let unlogged = self.pops.iter_mut().rev().take_while(|(_, term, index)| *term == last.term && index.is_none());
        unlogged.for_each(|(.., index)| *index = Some(last.index));
    }

    /// Removes a pop whose fate is known once the entry `applied` is. Also returns whether it has committed.
    pub(super) fn take_settled(&mut self, applied: LogId) -> Option<(Pop, bool)> {
        // Terms never decrease along the log, so no entry of an earlier term can follow.
        let (pop, term, index) = (self.pops)
            .pop_front_if(|(_, term, index)| *term < applied.term || index.is_some_and(|it| it <= applied.index))?;
        self.bytes -= pop.reply.len();
        Some((pop, (term, index) == (applied.term, Some(applied.index))))
    }

    /// Removes the pops that `is_lost` selects, and returns their connections.
    pub(super) fn give_up(&mut self, is_lost: impl Fn(&Submitted) -> bool) -> Vec<ConnectionId> {
        let mut lost = Vec::new();
        self.pops.retain(|(pop, ..)| {
            let is_lost = is_lost(&pop.request);
            if is_lost {
                self.bytes -= pop.reply.len();
                lost.push(pop.request.connection);
            }
            !is_lost
        });
        lost
    }
}
