//! Puts back the elements that a blocking pop has taken for a client that has gone.
//!
//! # The problem
//!
//! Redis takes no element for a blocked client that has gone. Here a pop is a log entry, which cannot be withdrawn, and
//! the connection can end before that entry commits. Without a majority, that takes long: the client times out, or the
//! member disconnects it. The element would then be in a reply that nobody gets.
//!
//! # The method
//!
//! A pop is an *orphan* once its connection has ended. When the client's member is about to apply an orphan, it notes
//! what the pop will take, and discards the reply. It then forwards a [*return*](crate::redis::keyspace::returns) to
//! the leader, like a client's write. This concerns only [plain pops](crate::redis::keyspace::returns::is_plain_pop)
//! that a client has sent by themselves, with replies on.
//!
//! The member must recognize its orphan in the log, although it may have dropped the request in an outage, or have lost
//! the leadership. So it keeps the pop's position apart from the request:
//!
//! | the pop | is recognized by |
//! | --- | --- |
//! | was logged by this member as the leader, for its own client | the ID of its entry, and its offset among the writes |
//! | was forwarded, and is still queued | the [`Origin`](crate::member::forwarding::Origin) |
//! | was forwarded in a run that an outage has ended | its number in that run, which the log's marks name |
//!
//! The writes after the pop [still affect](Popped::follow) its elements. Otherwise a semaphore that is reset would gain
//! a token. This member checks the writes that it applies until it sends the return, and the leader checks the later ones.
//!
//! # Why no element is delivered twice
//!
//! - Only the client's member knows the pop as its own, and it applies each entry once. All of this state is in memory,
//!   so a replay after a restart returns nothing.
//! - An orphan stays one until its reply is made, and that reply is replaced by null before the driver can see it.
//! - Forwarding logs a write at most once.
//! - In doubt, the member returns nothing. A snapshot hides both pops and deletions, so it clears this state.

use std::collections::{BTreeSet, VecDeque};

use super::request::{ConnectionId, Submitted};
use crate::redis::keyspace::returns::Popped;
use crate::redis::marks::Mark;
use crate::redis::packed::packed_len;
use crate::redis::{Keyspace, Spec};
use leasekv::consensus::{Index, LogId, Term};

/// The most ended runs that are remembered. Each outage ends one, and a new term makes the earlier ones obsolete.
const MAX_ENDED_RUNS: usize = 16;

/// A pop that this member has logged as the leader.
#[derive(Debug)]
struct Logged {
    connection: ConnectionId,
    term: Term,
    /// The entry that runs the pop. For a large outcome that is the last one, and `None` until it is in the log.
    index: Option<Index>,
    /// The bytes of the writes before the pop, in its entry or outcome.
    offset: usize,
}

/// The forwarded writes that were dropped after they had been sent, and so may still commit.
#[derive(Debug)]
pub(crate) struct EndedRun {
    pub id: u64,
    pub term: Term,
    /// The number of each write, in ascending order. A pop that can be returned also has its connection.
    pub writes: VecDeque<(u64, Option<ConnectionId>)>,
}

#[derive(Debug, Default)]
pub(crate) struct Returns {
    /// The connections that have sent a blocking request, and whose clients have not gone.
    attended: BTreeSet<ConnectionId>,
    /// In log order.
    logged: VecDeque<Logged>,
    ended_runs: VecDeque<EndedRun>,
    /// The entry that is being applied, and the offset of its next write. The offset is counted only as far as `logged`
    /// needs it.
    applying: (LogId, usize),
    /// The writes of an ended run that the last mark has announced, and that come next in the entry.
    announced: VecDeque<Option<ConnectionId>>,
    /// What the orphans have taken, oldest first, until it is sent to the leader. Each connection adds at most one.
    unsent: Vec<Popped>,
}

impl Returns {
    /// Records that a client waits for the reply to a blocking request.
    pub(crate) fn attend(&mut self, connection: ConnectionId) {
        self.attended.insert(connection);
    }

    pub(crate) fn is_attended(&self, connection: ConnectionId) -> bool {
        self.attended.contains(&connection)
    }

    /// Makes a connection's pop an orphan, unless it is applied already.
    pub(super) fn abandon(&mut self, connection: ConnectionId) {
        self.attended.remove(&connection);
    }

    /// Whether the reply to a request must be discarded, because its elements may be returned.
    pub(super) fn is_orphan(&self, request: &Submitted) -> bool {
        request.is_returnable && !self.is_attended(request.connection)
    }

    /// Records that the leader of `term` is logging a write of its own client, behind `offset` bytes of other writes.
    #[inline]
    pub(crate) fn note_logging(&mut self, request: &Submitted, term: Term, offset: usize) {
        if request.is_returnable {
            self.logged.push_back(Logged { connection: request.connection, term, index: None, offset });
        }
    }

    /// Records that `last` is the final entry for the latest calls of [`note_logging`](Self::note_logging).
    pub(crate) fn note_logged(&mut self, last: LogId) {
        let unlogged = self.logged.iter_mut().rev().take_while(|pop| pop.term == last.term && pop.index.is_none());
        unlogged.for_each(|pop| pop.index = Some(last.index));
    }

    pub(crate) fn note_ended_run(&mut self, run: EndedRun) {
        if run.writes.iter().any(|(_, pop)| pop.is_some()) {
            self.ended_runs.truncate(MAX_ENDED_RUNS - 1);
            self.ended_runs.push_front(run);
        }
    }

    /// Forgets all pops, because a snapshot does not show what has happened to them or to their keys.
    pub(super) fn note_snapshot(&mut self) {
        *self = Returns { attended: std::mem::take(&mut self.attended), ..Returns::default() };
    }

    /// Call this before applying `entry`. Forgets the pops that can no longer commit.
    pub(crate) fn begin_entry(&mut self, entry: LogId) {
        let is_past = |pop: &mut Logged| pop.term < entry.term || pop.index.is_some_and(|index| index < entry.index);
        while self.logged.pop_front_if(is_past).is_some() {}
        self.ended_runs.retain(|run| run.term >= entry.term && !run.writes.is_empty());
        self.applying = (entry, 0);
        self.announced.clear();
    }

    /// Records that the entry's first `bytes` of writes are not passed to [`before_write`](Self::before_write).
    pub(crate) fn skip(&mut self, bytes: usize) {
        self.applying.1 += bytes;
    }

    /// Call this before each write of the entry runs, including marks. `forwarded` is the request of this member's
    /// client to which the write belongs, if that request is still queued.
    #[inline]
    pub(crate) fn before_write(
        &mut self,
        spec: &Spec,
        args: &[&[u8]],
        forwarded: Option<&Submitted>,
        keyspace: &Keyspace,
    ) {
        let forwarded = forwarded.filter(|request| request.is_returnable).map(|request| request.connection);
        if forwarded.is_none() && self.logged.is_empty() && self.ended_runs.is_empty() && self.unsent.is_empty() {
            return;
        }
        self.unsent.retain_mut(|popped| popped.follow(spec, args, keyspace.clock()));
        let (logged, dropped) = (self.next_logged(args), self.next_of_ended_run(Mark::decode(spec, args)));
        if forwarded.or(logged).or(dropped).is_some_and(|connection| !self.attended.contains(&connection)) {
            self.unsent.extend(keyspace.about_to_pop(spec, args));
        }
    }

    /// Moves past a write. Returns its connection if it is one of the `logged` pops.
    fn next_logged(&mut self, args: &[&[u8]]) -> Option<ConnectionId> {
        let (entry, offset) = self.applying;
        self.logged.front().filter(|pop| (pop.term, pop.index) == (entry.term, Some(entry.index)))?;
        self.skip(packed_len(args));
        self.logged.pop_front_if(|pop| pop.offset == offset).map(|pop| pop.connection)
    }

    /// Moves past a write, which may be a `mark`. Returns its connection if it is a pop of an ended run.
    fn next_of_ended_run(&mut self, mark: Option<Mark<'_>>) -> Option<ConnectionId> {
        let Some(mark) = mark else {
            return self.announced.pop_front().flatten();
        };
        self.announced.clear();
        let announced = match mark {
            Mark::Forwarded { first, count } => Some((first, count)),
            Mark::Outcome(ticket) => Some((ticket, 1)),
            _ => None,
        };
        if let Some((first, count)) = announced
            && let Some(run) = self.ended_runs.iter_mut().find(|run| run.id == first.run)
        {
            let numbers = first.number..first.number.saturating_add(count);
            while let Some((number, pop)) = run.writes.pop_front_if(|(number, _)| *number < numbers.end) {
                self.announced.extend(numbers.contains(&number).then_some(pop));
            }
        }
        None
    }

    /// Takes the returns to send. The latest comes first, so that the elements get their old order.
    pub(crate) fn take_unsent(&mut self) -> impl Iterator<Item = Popped> + use<> {
        std::mem::take(&mut self.unsent).into_iter().rev()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::redis::{Protocol, Reply, look_up};

    /// Another leader's entry may have another client's pop at the same index and offset.
    #[test]
    fn an_orphan_is_returned_only_if_its_own_entry_is_applied() {
        let (push, pop): ([&[u8]; 3], [&[u8]; 3]) = ([b"rpush", b"l", b"a"], [b"blpop", b"l", b"0"]);
        let mut keyspace = Keyspace::latest(1);
        keyspace.write(look_up(&push).expect("a command"), &push, &mut Reply::new(Protocol::Resp2, &mut Vec::new()));
        let orphan = Submitted { is_returnable: true, ..Submitted::of(1, &pop) };
        let id = |term, index| LogId { term: Term(term), index: Index(index) };
        for (applied, count) in [(id(2, 5), 1), (id(3, 5), 0), (id(1, 5), 0), (id(2, 4), 0), (id(2, 6), 0)] {
            let mut returns = Returns::default();
            returns.note_logging(&orphan, Term(2), 0);
            returns.note_logged(id(2, 5));
            returns.begin_entry(applied);
            returns.before_write(orphan.spec, &pop, None, &keyspace);
            assert_eq!(returns.take_unsent().count(), count, "{applied}");
        }
    }
}
