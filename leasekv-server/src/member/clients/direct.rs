//! The unanswered requests on the *direct path*. On this path, only the leader serves clients, and a follower redirects
//! them. On the other path, a follower [forwards](crate::member::forwarding) its clients' requests to the leader.
//!
//! An unanswered request is in one of five states:
//!
//! - *unconfirmed*: it is a read that waits for a *round* of heartbeats to confirm the leadership. Later requests of the
//!   same connection wait in this state too.
//! - *gathered*: its proposal is not in the log yet.
//! - *proposed*: its proposal is in the log, but has not been applied yet.
//! - *held*: it waits until a leader is available.
//! - *blocked*: it is a blocking request, such as `BLPOP`, that waits for data (`blocked.rs`).
//!
//! A request that is not in the log has had no effect, so it can be retried or redirected to another member.
//!
//! A deposed leader cannot know whether its proposed writes will commit, so it can report neither success nor failure.
//! It disconnects the clients that sent those writes, and drops their gathered and held requests.
//!
//! If a request is dropped without an error reply, no later request of its connection may run, because the client
//! relies on their order. This matters most for a client that has disconnected: its requests still run, but it cannot
//! get an error. After a leader change, a retry of one request could be refused unnoticed while a later request runs,
//! so its requests are not retried. And if one of them times out, all its later requests are dropped too.

use std::collections::{BTreeSet, VecDeque};
use std::mem::take;

use ::log::info;

use super::connections::Clients;
use super::given_up::GivenUp;
use super::proposal::Proposal;
use super::request::{ConnectionId, Packed, Submitted, packed};
use super::unconfirmed::Unconfirmed;
use crate::member::log::{Batch, Core, Progress, is_confirmed};
use crate::member::options::Options;
use crate::redis::Error;
use crate::redis::op::Op;
use leasekv::consensus::{LogId, Time};

/// A proposal whose first entry is in the log.
#[derive(Debug)]
struct InFlight {
    /// The last of the proposal's entries that is in the log.
    last: LogId,
    /// The proposal's remaining entries. There are some only if a trial's writes were too large for one entry, or if
    /// the trial was a stall.
    unsent: VecDeque<Batch>,
    proposal: Proposal,
}

/// The requests that are unconfirmed, gathered, proposed or held.
#[derive(Debug, Default)]
pub(crate) struct Requests {
    unconfirmed: Unconfirmed,
    /// The proposals for the next log entries, none of them empty. New requests join the last one until it is full.
    gathered: VecDeque<Proposal>,
    /// The proposals that this member has logged in the current term, and not applied yet.
    proposed: VecDeque<InFlight>,
    /// Requests that wait until a leader is available, the oldest first.
    held: VecDeque<Packed>,
    held_bytes: usize,
}

impl Requests {
    /// The memory, in bytes, of the requests that are not in the log, and of the replies that trials have prepared.
    pub(crate) fn bytes(&self) -> usize {
        self.gathered.iter().map(Proposal::bytes).sum::<usize>()
            + self.in_flight().map(Proposal::kept_bytes).sum::<usize>()
            + self.unconfirmed.bytes()
            + self.held_bytes
    }

    fn in_flight(&self) -> impl Iterator<Item = &Proposal> {
        self.proposed.iter().map(|in_flight| &in_flight.proposal)
    }

    /// An upper bound on the memory that the proposed writes add to the keyspace, in bytes.
    pub(crate) fn proposed_growth(&self) -> usize {
        self.in_flight().map(|proposal| proposal.growth).sum()
    }

    /// The number of requests that wait for a log entry to be applied, or for a round of heartbeats.
    pub(crate) fn waiting_for_log(&self) -> usize {
        let proposals = self.in_flight().chain(&self.gathered);
        proposals.map(|proposal| proposal.requests.len()).sum::<usize>() + self.unconfirmed.len()
    }

    /// The number of requests that wait until a leader is available.
    pub(crate) fn held(&self) -> usize {
        self.held.len()
    }

    /// The last entry of each proposal that is logged and not applied yet.
    pub(crate) fn proposed(&self) -> impl ExactSizeIterator<Item = LogId> + DoubleEndedIterator {
        self.proposed.iter().map(|in_flight| in_flight.last)
    }

    /// Whether an entry that this member has proposed in the current term is not applied yet.
    pub(crate) fn has_proposed(&self) -> bool {
        !self.proposed.is_empty()
    }

    /// Whether a request must queue behind the unconfirmed reads, because its connection has a request among them. A
    /// request that the server itself has made always queues behind them. Such a request may remove the watches of any
    /// connection, so it must not overtake that connection's `EXEC`.
    pub(crate) fn is_behind_unconfirmed(&self, request: &Submitted) -> bool {
        self.unconfirmed.first().is_some() && (!request.has_client() || self.unconfirmed.has(request.connection))
    }

    /// The arrival time of the latest unconfirmed request. Only a round that is sent after this time confirms them all.
    pub(crate) fn latest_unconfirmed(&self) -> Option<Time> {
        self.unconfirmed.latest_arrival()
    }

    /// Queues a read that must wait for a round, or a request that follows such a read.
    pub(crate) fn await_round(&mut self, request: Submitted, args: &[&[u8]], clients: &mut Clients) {
        clients.add_direct(request.connection);
        self.unconfirmed.push(packed(request, args));
    }

    /// Call this before applying each entry, so that an unconfirmed `XREAD` with `$` misses no later stream entry.
    pub(crate) fn resolve_stream_starts(&mut self, core: &Core) {
        self.unconfirmed.resolve_stream_starts(core);
    }

    /// Whether the first unconfirmed request can go on: it is a read that is now confirmed, or a write, which needs no
    /// confirmation.
    pub(crate) fn has_confirmed(&self, core: &Core) -> bool {
        self.unconfirmed.first().is_some_and(|first| first.is_write() || is_confirmed(first.arrived_at, core))
    }

    /// Removes and returns all unconfirmed requests, so that the caller can dispatch them again.
    ///
    /// Also returns the connections of those requests whose clients have disconnected. Dispatching a request registers
    /// its connection in `clients` again, so the caller must remove these connections afterwards.
    pub(crate) fn take_unconfirmed(&mut self, clients: &mut Clients) -> (VecDeque<Packed>, BTreeSet<ConnectionId>) {
        let all = self.unconfirmed.take_all();
        let requests = all.iter().map(|(request, _)| request);
        let disconnected = disconnected(requests.clone(), clients);
        clients.finish_direct(requests);
        (all, disconnected)
    }

    /// Queues a request for a log entry of about `entry_bytes` at most. Only writes are stored in the entry; reads just
    /// wait for it to be applied.
    pub(crate) fn gather(&mut self, request: Submitted, args: &[&[u8]], entry_bytes: usize, clients: &mut Clients) {
        clients.add_direct(request.connection);
        if (self.gathered.back()).is_none_or(|last| last.bytes() >= entry_bytes) {
            self.gathered.push_back(Proposal::default());
        }
        let last = self.gathered.back_mut().expect("a proposal was added above");
        last.add(request, args);
    }

    /// The proposals that wait for their log entries, the next one first.
    pub(crate) fn gathered(&self) -> &VecDeque<Proposal> {
        &self.gathered
    }

    /// Removes the proposal for the next log entry, which may be empty. `Clients` still counts its requests as
    /// unanswered.
    pub(crate) fn next_proposal(&mut self) -> Proposal {
        self.gathered.pop_front().unwrap_or_default()
    }

    /// Returns requests from [`next_proposal`](Self::next_proposal) to the front of the queue.
    pub(crate) fn put_back(&mut self, proposal: Proposal) {
        if !proposal.is_empty() {
            self.gathered.push_front(proposal);
        }
    }

    /// Removes and returns all gathered requests.
    pub(crate) fn take_gathered(&mut self, clients: &mut Clients) -> VecDeque<Proposal> {
        let proposals = take(&mut self.gathered);
        clients.finish_direct(proposals.iter().flat_map(|proposal| &proposal.requests));
        proposals
    }

    /// Records that the first entry of `proposal` was proposed as `entry`. `unsent` are its further entries.
    pub(crate) fn note_proposed(&mut self, entry: LogId, unsent: VecDeque<Batch>, mut proposal: Proposal) {
        assert!(self.unfinished().is_none(), "no entry comes between the parts of an outcome");
        assert!(self.proposed.back().is_none_or(|it| it.last.term == entry.term && it.last.index < entry.index));
        proposal.writes = Vec::new();
        self.proposed.push_back(InFlight { last: entry, unsent, proposal });
    }

    /// If the newest proposal needs several entries, and only some of them are in the log, returns the last logged
    /// entry.
    pub(crate) fn unfinished(&self) -> Option<LogId> {
        let newest = self.proposed.back().filter(|in_flight| !in_flight.unsent.is_empty())?;
        Some(newest.last)
    }

    /// Calls `propose` to append the next entry of the [unfinished](Self::unfinished) proposal.
    pub(crate) fn propose_part(&mut self, propose: impl FnOnce(Batch) -> LogId) {
        let newest = self.proposed.back_mut().expect("an outcome is unfinished");
        newest.last = propose(newest.unsent.pop_front().expect("the proposal has an unsent part"));
    }

    /// Whether the [unfinished](Self::unfinished) proposal must wait for the next turn, because its trial was a stall.
    pub(crate) fn has_stalled_trial(&self) -> bool {
        self.proposed.back().is_some_and(|newest| newest.proposal.ending_without_last.is_some())
    }

    /// Drops the last request of such a trial if its client has given up. `reported` is what its origin says about
    /// that, or `None` for a direct request.
    pub(crate) fn settle_stalled_trial(&mut self, reported: Option<bool>, given_up: &GivenUp, clients: &mut Clients) {
        let Some(InFlight { unsent, proposal, .. }) = self.proposed.back_mut() else { return };
        let Some((earlier, ending)) = proposal.ending_without_last.take() else { return };
        let is_dropped = |last: &&Submitted| given_up.drops(last) && last.spec.op != Op::Once;
        let direct = proposal.requests.last().filter(|_| reported.is_none()).filter(is_dropped);
        let closed = BTreeSet::from_iter(direct.map(|last| last.connection));
        if reported.unwrap_or(direct.is_some()) {
            unsent.truncate(earlier);
            unsent.push_back(ending);
            self.close(&closed, clients);
        }
    }

    /// Removes and returns the requests that wait for `entry` to be applied; `None` if there are none.
    pub(crate) fn take_proposed(&mut self, entry: LogId, clients: &mut Clients) -> Option<Proposal> {
        let is_done = |first: &mut InFlight| first.last == entry && first.unsent.is_empty();
        let InFlight { proposal, .. } = self.proposed.pop_front_if(is_done)?;
        clients.finish_direct(&proposal.requests);
        (!proposal.is_empty() || proposal.tried.is_some()).then_some(proposal)
    }

    /// The time at which the requests of `proposal` have waited too long for a commit; `None` if it has none.
    fn commit_deadline(proposal: &Proposal, options: &Options, progress: &Progress) -> Option<Time> {
        Some(progress.timeout_at(proposal.requests.first()?.arrived_at, options.commit_timeout))
    }

    /// Holds a request until a leader is available. If too many requests are held, the oldest one is refused.
    pub(crate) fn hold(&mut self, request: Submitted, args: &[&[u8]], options: &Options, clients: &mut Clients) {
        let (request, args) = packed(request, args);
        let is_full =
            self.held.len() >= options.max_held_requests || self.held_bytes + args.len() > options.max_held_bytes;
        clients.add_direct(request.connection);
        self.held_bytes += args.len();
        self.held.push_back((request, args));
        if is_full {
            self.refuse_oldest_held(clients);
        }
    }

    pub(crate) fn awaits_leader(&self) -> bool {
        !self.held.is_empty()
    }

    /// Sorts the held requests by arrival time, because only the first one is checked for a timeout. Call this after
    /// dispatching requests again, which can put an older request behind newer ones.
    pub(crate) fn sort_held(&mut self) {
        self.held.make_contiguous().sort_by_key(|(request, _)| request.arrived_at);
    }

    /// After a leader change, removes and returns all requests that are safe to retry, in order.
    ///
    /// Set `is_deposed` if this member was the old leader. A write that it has proposed may still commit, so a retry
    /// could apply the write twice. Clients with such a write are disconnected instead.
    pub(crate) fn take_all(&mut self, is_deposed: bool, clients: &mut Clients) -> Vec<Packed> {
        let mut all = Vec::new();
        if is_deposed {
            let proposed = take(&mut self.proposed);
            let requests = proposed.iter().flat_map(|in_flight| &in_flight.proposal.requests);
            let writes = requests.filter(|request| request.is_write());
            let writers: BTreeSet<ConnectionId> = writes.map(|write| write.connection).collect();
            let reads = proposed.iter().flat_map(|in_flight| in_flight.proposal.each_read());
            let reads = reads.filter(|(read, _)| !writers.contains(&read.connection));
            all.extend(reads.map(|(read, args)| packed(read.clone(), &args)));
            self.close(&writers, clients);
        }
        let gathered = take(&mut self.gathered);
        let requests = gathered.iter().flat_map(|proposal| proposal.each(&proposal.writes));
        all.extend(requests.map(|(request, args)| packed(request.clone(), &args)));
        all.extend(self.unconfirmed.take_all());
        all.extend(take(&mut self.held));
        self.held_bytes = 0;
        all.retain(|(request, _)| !has_disconnected(request, clients));
        clients.finish_direct(all.iter().map(|(request, _)| request));
        all
    }

    /// Times out the requests that have waited too long for a commit or for a leader.
    ///
    /// If a request's entry is not committed in time, its outcome is unknown, so the connection is closed without a
    /// reply. A request that has not entered the log is refused with `CLUSTERDOWN`.
    ///
    /// The connections are closed before any request is refused. Otherwise a client could mistake the refusal of a
    /// later request for the missing reply.
    pub(crate) fn handle_timeouts(&mut self, now: Time, options: &Options, progress: &Progress, clients: &mut Clients) {
        debug_assert!(self.gathered.iter().all(|proposal| !proposal.is_empty()));
        debug_assert!(self.held.iter().is_sorted_by_key(|(request, _)| request.arrived_at));
        debug_assert_eq!(self.held_bytes, self.held.iter().map(|(_, args)| args.len()).sum::<usize>());
        let mut lost = BTreeSet::new();
        let is_late =
            |proposal: &Proposal| Self::commit_deadline(proposal, options, progress).is_some_and(|at| at <= now);
        for InFlight { proposal, .. } in &mut self.proposed {
            if is_late(proposal) {
                // Drop the timed-out requests. Their entry stays in the log, and may still commit.
                let growth = proposal.growth;
                lost.extend(take(proposal).requests.iter().map(|request| request.connection));
                proposal.growth = growth;
            }
        }
        if !lost.is_empty() {
            info!("no quorum; client connections to close: {}", lost.len());
            self.close(&lost, clients);
        }
        while self.gathered.front().is_some_and(is_late) {
            let late = self.next_proposal();
            self.refuse_late(&late.requests, clients);
        }
        let is_late = |first: &Submitted| progress.timeout_at(first.arrived_at, options.commit_timeout) <= now;
        let late: Vec<Submitted> = std::iter::from_fn(|| self.unconfirmed.pop_if(is_late)).collect();
        self.refuse_late(&late, clients);
        let is_late = |(first, _): &Packed| first.arrived_at + options.leader_wait_timeout <= now;
        while self.held.front().is_some_and(is_late) {
            self.refuse_oldest_held(clients);
        }
    }

    /// The earliest time at which a waiting request times out.
    pub(crate) fn next_timeout(&self, options: &Options, progress: &Progress) -> Option<Time> {
        let mut proposals = self.in_flight().chain(&self.gathered);
        let proposed = proposals.find_map(|proposal| Self::commit_deadline(proposal, options, progress));
        let held = self.held.front();
        let held = held.map(|(first, _)| first.arrived_at + options.leader_wait_timeout);
        let first = self.unconfirmed.first();
        let unconfirmed = first.map(|first| progress.timeout_at(first.arrived_at, options.commit_timeout));
        [proposed, unconfirmed, held].into_iter().flatten().min()
    }

    /// Refuses requests that have timed out. A client that has disconnected cannot get the error, so its later requests
    /// are dropped too. Otherwise they would run although an earlier request was skipped.
    fn refuse_late(&mut self, late: &[Submitted], clients: &mut Clients) {
        let disconnected = disconnected(late.iter(), clients);
        if !disconnected.is_empty() {
            self.close(&disconnected, clients);
        }
        late.iter().for_each(|request| self.refuse(request, clients));
    }

    fn refuse_oldest_held(&mut self, clients: &mut Clients) {
        if let Some((request, args)) = self.held.pop_front() {
            self.held_bytes -= args.len();
            self.refuse(&request, clients);
        }
    }

    /// Answers `CLUSTERDOWN` to a waiting request that has not entered the log.
    ///
    /// Replies must stay in order. So if an earlier request on the same connection still waits for its log entry, this
    /// closes the connection instead.
    fn refuse(&mut self, request: &Submitted, clients: &mut Clients) {
        if !clients.has_direct(request.connection) {
            return;
        }
        let is_earlier = |earlier: &Submitted| earlier.connection == request.connection;
        if (self.in_flight()).any(|proposal| proposal.requests.iter().any(is_earlier)) {
            return self.close(&BTreeSet::from([request.connection]), clients);
        }
        clients.finish_direct([request]);
        clients.refuse(request, &Error::CLUSTER_DOWN);
    }

    /// Closes the connections, and drops those of their requests that have not been proposed yet.
    pub(crate) fn close(&mut self, connections: &BTreeSet<ConnectionId>, clients: &mut Clients) {
        self.retain_gathered(|request, _| !connections.contains(&request.connection));
        self.close_behind_gathered(connections, clients);
    }

    /// Drops the gathered requests that `is_dropped` selects, with the later requests of their connections, and closes
    /// those connections.
    pub(crate) fn drop_gathered(
        &mut self,
        clients: &mut Clients,
        is_dropped: impl Fn(&Submitted, &[&[u8]], &Clients) -> bool,
    ) {
        let mut dropped = BTreeSet::new();
        self.retain_gathered(|request, args| {
            if is_dropped(request, args, clients) {
                dropped.insert(request.connection);
            }
            !dropped.contains(&request.connection)
        });
        self.close_behind_gathered(&dropped, clients);
    }

    fn retain_gathered(&mut self, mut is_kept: impl FnMut(&Submitted, &[&[u8]]) -> bool) {
        for proposal in &mut self.gathered {
            let all = take(proposal);
            for (request, args) in all.each(&all.writes).filter(|(request, args)| is_kept(request, args)) {
                proposal.add(request.clone(), &args);
            }
        }
        self.gathered.retain(|proposal| !proposal.is_empty());
    }

    /// Closes the connections, and drops their unconfirmed and held requests.
    fn close_behind_gathered(&mut self, connections: &BTreeSet<ConnectionId>, clients: &mut Clients) {
        connections.iter().for_each(|connection| clients.close(*connection));
        self.unconfirmed.remove(connections);
        self.held.retain(|(request, _)| !connections.contains(&request.connection));
        self.held_bytes = self.held.iter().map(|(_, args)| args.len()).sum();
    }
}

/// Whether the client of a waiting request has disconnected.
fn has_disconnected(request: &Submitted, clients: &Clients) -> bool {
    request.has_client() && !clients.has_direct(request.connection)
}

/// The connections of those `requests` whose clients have disconnected.
fn disconnected<'r>(requests: impl Iterator<Item = &'r Submitted>, clients: &Clients) -> BTreeSet<ConnectionId> {
    requests.filter(|request| has_disconnected(request, clients)).map(|request| request.connection).collect()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::member::clients::Outgoing;
    use crate::redis::unpack;
    use leasekv::consensus::{Index, Term};

    const ENTRY: LogId = LogId { term: Term(1), index: Index(1) };

    fn args(line: &str) -> Vec<&[u8]> {
        line.split(' ').map(str::as_bytes).collect()
    }

    /// A request that arrived at time 0.
    fn request(connection: u64, line: &str) -> Submitted {
        Submitted::of(connection, &args(line))
    }

    fn gather(requests: &mut Requests, clients: &mut Clients, connection: u64, line: &str) {
        requests.gather(request(connection, line), &args(line), usize::MAX, clients);
    }

    fn propose(requests: &mut Requests) {
        let proposal = requests.next_proposal();
        requests.note_proposed(ENTRY, VecDeque::new(), proposal);
    }

    /// Drains the reply buffer into `(connection number, reply text)` pairs.
    fn replies(clients: &mut Clients) -> Vec<(u64, String)> {
        let mut replies = Vec::new();
        clients.replies.drain(|connection, answer| {
            let text = match answer {
                Outgoing::Reply(bytes) => String::from_utf8_lossy(&bytes).into_owned(),
                Outgoing::Redirect(_) => "redirected".to_owned(),
                Outgoing::Close | Outgoing::Flooded => "closed".to_owned(),
                Outgoing::Invalidation(_) => return,
            };
            replies.push((connection.0, text));
        });
        replies
    }

    #[test]
    fn a_deposed_leader_closes_the_connections_of_its_writes_and_serves_the_rest_again() {
        let (mut requests, clients) = (Requests::default(), &mut Clients::new(usize::MAX));
        gather(&mut requests, clients, 1, "get a");
        gather(&mut requests, clients, 2, "set a 1");
        propose(&mut requests);
        gather(&mut requests, clients, 2, "get a");
        gather(&mut requests, clients, 3, "set a 2");
        let again = requests.take_all(true, clients);
        let again = again.iter().map(|(request, args)| {
            let (args, _) = unpack(args).expect("a request");
            (request.connection.0, args.concat())
        });
        assert_eq!(again.collect::<Vec<_>>(), [(1, b"geta".to_vec()), (3, b"seta2".to_vec())]);
        assert_eq!(replies(clients), [(2, "closed".to_owned())]);
        assert!((1..=3).all(|number| !clients.has_direct(ConnectionId(number))));
    }

    #[test]
    fn a_held_request_is_refused_when_there_are_too_many_or_no_leader_comes() {
        let options = Options { max_held_requests: 2, ..Options::default() };
        let (mut requests, clients) = (Requests::default(), &mut Clients::new(usize::MAX));
        for connection in 1..=3 {
            let line = "set a 1";
            requests.hold(request(connection, line), &args(line), &options, clients);
        }
        let refused = |connection| {
            let text = "-CLUSTERDOWN The cluster is down\r\n";
            (connection, text.to_owned())
        };
        assert_eq!(replies(clients), [refused(1)]);
        let end = Time::ZERO + options.leader_wait_timeout;
        assert_eq!(requests.next_timeout(&options, &Progress::default()), Some(end));
        requests.handle_timeouts(end, &options, &Progress::default(), clients);
        assert_eq!(replies(clients), [refused(2), refused(3)]);
        assert_eq!((requests.held(), requests.held_bytes), (0, 0));
    }

    #[test]
    fn requests_behind_a_stuck_entry_time_out_too_but_only_while_nothing_is_committed() {
        let options = Options::default();
        let (mut requests, clients) = (Requests::default(), &mut Clients::new(usize::MAX));
        gather(&mut requests, clients, 1, "set a 1");
        propose(&mut requests);
        gather(&mut requests, clients, 2, "get a");
        let (mut progress, at) = (Progress::default(), Time::ZERO + Duration::from_secs(30));
        progress.note(at);
        requests.handle_timeouts(at, &options, &progress, clients);
        assert_eq!(replies(clients), []);
        requests.handle_timeouts(at + options.commit_timeout, &options, &progress, clients);
        let refusal = "-CLUSTERDOWN The cluster is down\r\n".to_owned();
        assert_eq!(replies(clients), [(1, "closed".to_owned()), (2, refusal)]);
    }

    #[test]
    fn a_departed_client_loses_all_requests_behind_one_that_times_out() {
        let options = Options::default();
        let (mut requests, clients) = (Requests::default(), &mut Clients::new(usize::MAX));
        let (line, end) = ("set a 1", Time::ZERO + options.commit_timeout);
        for (connection, arrived_at) in [(1, Time::ZERO), (2, Time::ZERO), (1, end), (2, end)] {
            requests.gather(Submitted { arrived_at, ..request(connection, line) }, &args(line), 1, clients);
        }
        clients.remove(ConnectionId(1));
        requests.handle_timeouts(end, &options, &Progress::default(), clients);
        assert_eq!(replies(clients), [(2, "-CLUSTERDOWN The cluster is down\r\n".to_owned())]);
        let left = requests.gathered().iter().flat_map(|proposal| &proposal.requests);
        assert_eq!(left.map(|it| it.connection).collect::<Vec<_>>(), [ConnectionId(2)]);
    }

    #[test]
    fn clients_that_wait_too_long_for_a_quorum_are_disconnected() {
        let options = Options::default();
        let (mut requests, clients) = (Requests::default(), &mut Clients::new(usize::MAX));
        gather(&mut requests, clients, 1, "set a 1");
        gather(&mut requests, clients, 2, "set a 1");
        propose(&mut requests);
        clients.remove(ConnectionId(1));
        requests.handle_timeouts(Time::ZERO + options.commit_timeout, &options, &Progress::default(), clients);
        assert_eq!(replies(clients), [(2, "closed".to_owned())]);
        assert_eq!(requests.proposed().len(), 1, "the entry stays in the log");
        assert!(requests.take_proposed(ENTRY, clients).is_none());
    }

    #[test]
    fn the_oldest_held_request_is_refused_only_beyond_the_limit_of_bytes() {
        // Each takes nine bytes.
        for (max_held_bytes, held) in [(18, 2), (17, 1)] {
            let options = Options { max_held_bytes, ..Options::default() };
            let (mut requests, clients) = (Requests::default(), &mut Clients::new(usize::MAX));
            (1..=2).for_each(|connection| {
                requests.hold(request(connection, "set a 1"), &args("set a 1"), &options, clients)
            });
            assert_eq!((requests.held(), requests.bytes()), (held, 9 * held));
        }
    }

    #[test]
    fn a_request_waits_four_seconds_for_a_leader_and_ten_for_a_commit_or_a_round() {
        let (options, progress, line) = (Options::default(), Progress::default(), "get a");
        let (mut requests, clients) = (Requests::default(), &mut Clients::new(usize::MAX));
        requests.hold(request(1, line), &args(line), &options, clients);
        gather(&mut requests, clients, 2, "set a 1");
        propose(&mut requests);
        requests.await_round(request(3, line), &args(line), clients);
        for (ms, ended) in [(3_999, &[][..]), (4_000, &[1]), (9_999, &[]), (10_000, &[2, 3])] {
            let now = Time::from_epoch(Duration::from_millis(ms));
            assert_eq!(requests.next_timeout(&options, &progress) == Some(now), !ended.is_empty());
            requests.handle_timeouts(now, &options, &progress, clients);
            assert_eq!(Vec::from_iter(replies(clients).into_iter().map(|(connection, _)| connection)), ended);
        }
        assert_eq!((requests.waiting_for_log(), requests.bytes(), requests.latest_unconfirmed()), (0, 0, None));
    }
}
