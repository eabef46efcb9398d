//! Holds the replies to blocked pops, such as `BLPOP`, until their log entry commits. A pop is *served* once the leader
//! has given it an element, which is not final before that commit.
//!
//! If a push in a [trial](crate::redis::keyspace::trial) gives a blocked client its element, the leader runs that
//! client's pop right after the push, as Redis does. Both then commit together, but the reply must wait for that:
//!
//! - If the entry commits, the client gets the reply.
//! - If a later leader replaces the entry, the pop never happened, and the client returns to its position in the queue.
//!
//! If the connection were closed before the entry is committed or replaced, the pop could still commit without a reply.
//! Only some pops can be [returned](super::returns), and only while this process lives. So when a leader without a
//! majority disconnects its other clients, this connection stays open, for up to [`SERVED_TIMEOUT`]. A client with
//! `CLIENT TRACKING` is still disconnected as usual, because its cache may be stale.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use super::request::{ConnectionId, Submitted};
use crate::redis::database::split_prefix;
use crate::redis::keyspace::waiting::has_destination;
use crate::redis::unpack;
use leasekv::consensus::{Index, LogId, Term, Time};

/// How long a served client waits while nothing is committed. After that, its connection is closed, so that it can try
/// another member.
pub(crate) const SERVED_TIMEOUT: Duration = Duration::from_secs(30);

/// A served pop, with its encoded arguments and the reply that its client gets after the commit.
#[derive(Debug)]
pub(crate) struct Pop {
    /// The request, with `arrived_at` set to the time of the trial.
    pub request: Submitted,
    pub args: Vec<u8>,
    pub reply: Vec<u8>,
}

/// The served pops whose entries are not applied yet, in log order.
#[derive(Debug, Default)]
pub(crate) struct Served {
    /// Each pop with the term of its trial, and the index of the last entry of that trial's outcome. A large outcome
    /// takes several entries, and the index is `None` until the last one is in the log.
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

    /// The term of the oldest pop's trial.
    #[cfg(test)]
    pub(crate) fn first_term(&self) -> Option<Term> {
        self.pops.front().map(|(_, term, _)| *term)
    }

    /// The time of the oldest pop's trial.
    pub(crate) fn oldest_trial_time(&self) -> Option<Time> {
        self.pops.front().map(|(pop, ..)| pop.request.arrived_at)
    }

    pub(crate) fn add(&mut self, pop: Pop, term: Term) {
        assert!(self.pops.back().is_none_or(|(_, last, _)| *last <= term), "the pops are in log order");
        self.bytes += pop.reply.len();
        self.pops.push_back((pop, term, None));
    }

    /// Records that `last` is the final entry of the latest trial's outcome.
    pub(crate) fn note_logged(&mut self, last: LogId) {
        let unlogged = self.pops.iter_mut().rev().take_while(|(_, term, index)| *term == last.term && index.is_none());
        unlogged.for_each(|(.., index)| *index = Some(last.index));
    }

    /// Removes the oldest pop if its result is known now that the entry `applied` is applied. The flag is `true` if the
    /// pop has committed, that is, if `applied` is the last entry of the pop's outcome. It is `false` if a later leader
    /// has replaced that entry.
    pub(super) fn take_settled(&mut self, applied: LogId) -> Option<(Pop, bool)> {
        // Terms never decrease along the log. So once an entry of a later term is applied, the pop's entry can no
        // longer commit, whatever its index.
        let (pop, term, index) = (self.pops)
            .pop_front_if(|(_, term, index)| *term < applied.term || index.is_some_and(|last| last <= applied.index))?;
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::member::clients::request::packed;

    fn id(term: u64, index: u64) -> LogId {
        LogId { term: Term(term), index: Index(index) }
    }

    /// Adds a pop of term 2, whose reply has ten bytes. The time of its trial, in seconds, equals `client`.
    fn add(served: &mut Served, client: u64, line: &str) {
        let args: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
        let arrived_at = Time::from_epoch(Duration::from_secs(client));
        let (request, args) = packed(Submitted { arrived_at, ..Submitted::of(client, &args) }, &args);
        served.add(Pop { request, args, reply: vec![0; 10] }, Term(2));
    }

    #[test]
    fn a_pop_has_committed_only_if_its_own_entry_is_applied() {
        for (logged, applied, has_committed) in [
            (Some(id(2, 5)), id(2, 4), None),
            (Some(id(2, 5)), id(1, 4), None),
            (Some(id(2, 5)), id(2, 5), Some(true)),
            (Some(id(2, 5)), id(1, 5), Some(false)),
            (Some(id(2, 5)), id(3, 5), Some(false)),
            (Some(id(2, 5)), id(3, 4), Some(false)),
            (Some(id(1, 5)), id(2, 5), None),
            (None, id(2, 5), None),
            (None, id(3, 5), Some(false)),
        ] {
            let mut served = Served::default();
            add(&mut served, 1, "blpop jobs 0");
            logged.into_iter().for_each(|last| served.note_logged(last));
            assert_eq!(served.take_settled(applied).map(|(_, it)| it), has_committed, "{logged:?}, {applied}");
            assert_eq!(served.bytes(), 10 * served.len());
        }
    }

    #[test]
    fn each_pop_keeps_the_entry_of_its_own_trial() {
        let mut served = Served::default();
        for (clients, index) in [([1, 2], 5), ([3, 4], 6)] {
            clients.into_iter().for_each(|client| add(&mut served, client, "blpop jobs 0"));
            served.note_logged(id(2, index));
        }
        assert_eq!(served.oldest_trial_time(), Some(Time::from_epoch(Duration::from_secs(1))));
        assert_eq!(served.give_up(|it| it.connection == ConnectionId(4)), [ConnectionId(4)]);
        let settled = std::iter::from_fn(|| served.take_settled(id(2, 5)));
        assert_eq!(Vec::from_iter(settled.map(|(pop, it)| (pop.request.connection.0, it))), [(1, true), (2, true)]);
        assert_eq!((served.connections(), served.bytes()), ([ConnectionId(3)].into(), 10));
    }

    #[test]
    fn only_a_move_has_a_destination() {
        let mut served = Served::default();
        for (client, line) in (1..).zip(["blpop a b 0", "brpoplpush a b 0", "#3 blmove a c left left 0"]) {
            add(&mut served, client, line);
        }
        assert_eq!(served.destinations(), [(ConnectionId(2), &b"b"[..]), (ConnectionId(3), &b"c"[..])].into());
    }
}
