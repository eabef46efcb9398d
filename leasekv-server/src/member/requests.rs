//! Tracks unanswered client requests, and buffers replies until the event loop sends them.
//!
//! The leader batches many requests into one log entry. An unanswered request is in one of four states:
//!
//! - *gathered*: its batch has not been proposed yet.
//! - *proposed*: its batch is in the log, but has not been applied yet.
//! - *held*: it waits until a leader is available.
//! - *blocked*: it is a blocking request, such as `BLPOP`, that waits for data (`blocked.rs`).
//!
//! A request that is not in the log has had no effect, so it can be retried or redirected to another member.
//!
//! A deposed leader cannot know whether its proposed writes will commit, so it can report neither success nor failure.
//! It disconnects the clients that sent those writes, and drops their gathered and held requests.

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::hash::BuildHasherDefault;
use std::mem::take;

use ::log::info;

use super::blocked::Blocked;
use super::options::Options;
use super::replies::{ConnectionId, Replies};
use crate::redis::keyspace::clock::LATEST_VERSION;
use crate::redis::keyspace::padding_bytes;
use crate::redis::{Args, Command, Error, Keyspace, Kind, Protocol, Spec, find, pack, unpack};
use leasekv::consensus::{LogId, Time};

/// A client's request without its arguments.
#[derive(Clone, Copy, Debug)]
pub struct Request {
    pub connection: ConnectionId,
    /// The protocol version for the reply.
    pub protocol: Protocol,
    /// Whether the client has sent `READONLY`, and so accepts stale reads from a follower.
    pub is_readonly: bool,
    /// The requested command, which is always one that reads or writes keys.
    pub spec: &'static Spec,
    /// When the request arrived. This must never be earlier than the true arrival, or a lease that had already expired
    /// could look valid for this request.
    pub arrived_at: Time,
}

impl Request {
    pub(super) fn is_write(&self) -> bool {
        self.spec.kind == Kind::Write
    }
}

/// Requests that wait for the same log entry, in the order of their arrival.
#[derive(Clone, Debug, Default)]
pub(super) struct Group {
    requests: Vec<Request>,
    /// The encoded arguments of all write requests. They move into the log entry when it is proposed.
    pub writes: Vec<u8>,
    /// The arguments of all read requests, encoded one after the other.
    reads: Vec<u8>,
    /// The most padding, in bytes, that this group's `SETRANGE` commands can add by writing past the end of a value.
    gap_bytes: usize,
    /// Whether to propose a log entry even if the group has no writes. This is set in two cases:
    /// - A read has found an expired key, and only applying an entry can remove the key.
    /// - A membership change must know which followers are alive, and a new entry makes them respond.
    pub needs_entry: bool,
}

impl Group {
    pub(super) fn is_empty(&self) -> bool {
        self.requests.is_empty()
    }

    fn add(&mut self, request: Request, args: &[&[u8]]) {
        let to = match request.is_write() {
            true => &mut self.writes,
            false => &mut self.reads,
        };
        pack(args, to);
        self.gap_bytes += padding_bytes(request.spec, args);
        self.requests.push(request);
    }

    /// Returns each request with its arguments, in order. Pass the encoded write requests as `writes`: take them from
    /// the log entry if the group has been proposed, and from `self.writes` otherwise.
    pub(super) fn each<'g>(
        &'g self,
        mut writes: &'g [u8],
    ) -> impl Iterator<Item = (&'g Request, Args<'g>)> {
        let mut reads = &*self.reads;
        self.requests.iter().map(move |request| {
            let from = match request.is_write() {
                true => &mut writes,
                false => &mut reads,
            };
            (request, next(from))
        })
    }

    /// Returns each read with its arguments, in order.
    pub(super) fn each_read(&self) -> impl Iterator<Item = (&Request, Args<'_>)> {
        let mut rest = &*self.reads;
        let reads = self.requests.iter().filter(|request| !request.is_write());
        reads.map(move |request| (request, next(&mut rest)))
    }
}

/// Decodes one request's arguments from the start of `rest`, and advances `rest` past them.
fn next<'g>(rest: &mut &'g [u8]) -> Args<'g> {
    let (args, after) = unpack(rest).expect("it was packed here");
    *rest = after;
    args
}

/// A request, and its arguments encoded into one buffer.
pub(super) type Packed = (Request, Vec<u8>);

fn packed(request: Request, args: &[&[u8]]) -> Packed {
    let mut bytes = Vec::new();
    pack(args, &mut bytes);
    (request, bytes)
}

/// All requests that wait for a reply, and the replies that the event loop has not taken yet.
#[derive(Debug, Default)]
pub(super) struct Requests {
    /// The batch of requests that is being collected for the next log entry.
    pub gathered: Group,
    /// The unapplied entries that this member has proposed in the current term, each with its waiting requests.
    proposed: VecDeque<(LogId, Group)>,
    /// Requests that wait until a leader is available, the oldest first.
    held: VecDeque<Packed>,
    held_bytes: usize,
    /// The number of waiting requests of each connection, not counting those in `blocked`. Connections without waiting
    /// requests have no entry.
    waiting: HashMap<ConnectionId, u32, BuildHasherDefault<rustc_hash::FxHasher>>,
    pub blocked: Blocked,
    pub replies: Replies,
}

impl Requests {
    /// Whether this connection has waiting requests. If so, its next request must wait too, to keep replies in order.
    pub(super) fn has_any_of(&self, connection: ConnectionId) -> bool {
        self.waiting.contains_key(&connection)
    }

    /// The bytes of memory needed for the unsent replies and for the requests queued for the next log entry.
    pub(super) fn bytes(&self) -> usize {
        let gathered = &self.gathered;
        let requests = gathered.writes.len() + gathered.reads.len() + gathered.gap_bytes;
        requests + self.replies.bytes()
    }

    /// The most padding, in bytes, that pending `SETRANGE` commands can add by writing past the end of a value. These
    /// bytes count towards the memory limit.
    pub(super) fn gap_bytes(&self) -> usize {
        let proposed = self.proposed.iter().map(|(_, group)| group.gap_bytes);
        proposed.sum::<usize>() + self.gathered.gap_bytes
    }

    /// The number of requests that wait for a log entry to be applied.
    pub(super) fn waiting_for_log(&self) -> usize {
        let proposed = self.proposed.iter().map(|(_, group)| group.requests.len());
        proposed.sum::<usize>() + self.gathered.requests.len()
    }

    /// The number of requests that wait until a leader is available.
    pub(super) fn held(&self) -> usize {
        self.held.len()
    }

    /// The entries that were proposed and not applied yet.
    pub(super) fn proposed(&self) -> impl ExactSizeIterator<Item = LogId> {
        self.proposed.iter().map(|(entry, _)| *entry)
    }

    /// Adds a request to the batch for the next log entry. Only writes are stored in the entry; reads just wait for it
    /// to be applied.
    pub(super) fn gather(&mut self, request: Request, args: &[&[u8]]) {
        *self.waiting.entry(request.connection).or_default() += 1;
        self.gathered.add(request, args);
    }

    /// Removes and returns the requests queued for the next log entry.
    pub(super) fn take_gathered(&mut self) -> Group {
        let group = take(&mut self.gathered);
        self.forget(&group.requests);
        group
    }

    /// If a blocking request such as `BLPOP` has just run and replied null, withdraws that reply and lets the request
    /// wait for data. `start` is the reply's offset in the reply buffer.
    pub(super) fn block_if_empty(
        &mut self,
        request: &Request,
        args: &[&[u8]],
        keyspace: &Keyspace,
        start: usize,
    ) {
        if request.spec.may_block()
            && let Some(wait) = keyspace.blocking_request(request.spec, args)
        {
            self.replies.withhold(start, |reply| {
                self.blocked.note_run(
                    *request,
                    wait,
                    matches!(reply, b"_\r\n" | b"*-1\r\n" | b"$-1\r\n"),
                )
            });
        }
    }

    /// Answers a blocking request that has timed out or was cancelled.
    pub(super) fn time_out(&mut self, request: Request) {
        self.replies
            .add(request.connection, request.protocol, |reply| {
                reply.null_array()
            });
    }

    /// Makes each queued write fail if it needs a newer log format than `version`.
    ///
    /// Such a write cannot enter the log as it is: a member on an older release would reject the whole entry. So the
    /// write is wrapped in `ONCE`, leasekv's command for running another command at most once. Every release accepts
    /// `ONCE` in the log, and replies with an error if the wrapped command is too new. The write thus keeps its
    /// position among its connection's replies.
    pub(super) fn refuse_too_new_writes(&mut self, version: u32) {
        let is_too_new = |request: &Request, args: &[&[u8]]| {
            request.is_write() && request.spec.version_for(args) > version
        };
        if version == LATEST_VERSION
            || !self
                .gathered
                .each(&self.gathered.writes)
                .any(|(request, args)| is_too_new(request, &args))
        {
            return;
        }
        let gathered = take(&mut self.gathered);
        self.gathered.needs_entry = gathered.needs_entry;
        let once: [&[u8]; 2] = [b"once", b""];
        for (request, args) in gathered.each(&gathered.writes) {
            let mut request = *request;
            match is_too_new(&request, &args) {
                true => {
                    // A transaction that is too new for the log format never runs, so leave out its commands.
                    let args = match request.spec.command {
                        Command::Exec => &args[..1],
                        _ => &args,
                    };
                    request.spec = find(once[0]).expect("a command");
                    self.gathered.add(request, &[&once, args].concat());
                }
                false => self.gathered.add(request, &args),
            }
        }
    }

    /// Records that the current batch of requests was proposed as the log entry `entry`, and starts a new batch.
    pub(super) fn note_proposed(&mut self, entry: LogId) {
        let mut group = take(&mut self.gathered);
        // The writes have been copied into the log entry, so the next batch can reuse their buffer.
        group.writes.clear();
        self.gathered.writes = take(&mut group.writes);
        self.proposed.push_back((entry, group));
    }

    /// Removes and returns the requests that wait for `entry` to be applied; `None` if there are none.
    pub(super) fn take_proposed(&mut self, entry: LogId) -> Option<Group> {
        let (_, group) = self.proposed.pop_front_if(|(first, _)| *first == entry)?;
        self.forget(&group.requests);
        (!group.is_empty()).then_some(group)
    }

    /// Holds a request until a leader is available. If too many requests are held, the oldest one is refused.
    pub(super) fn hold(&mut self, request: Request, args: &[&[u8]], options: &Options) {
        let (request, args) = packed(request, args);
        let is_full = self.held.len() >= options.max_held_requests
            || self.held_bytes + args.len() > options.max_held_bytes;
        *self.waiting.entry(request.connection).or_default() += 1;
        self.held_bytes += args.len();
        self.held.push_back((request, args));
        if is_full {
            self.refuse_oldest_held();
        }
    }

    /// After a leader change, removes and returns all requests that are safe to retry, in order.
    ///
    /// Set `is_deposed` if this member was the old leader. A write that it has proposed may still commit, so a retry
    /// could apply the write twice. Clients with such a write are disconnected instead.
    pub(super) fn take_all(&mut self, is_deposed: bool) -> Vec<Packed> {
        let mut all = Vec::new();
        if is_deposed {
            let proposed = take(&mut self.proposed);
            let requests = proposed.iter().flat_map(|(_, group)| &group.requests);
            let writes = requests.filter(|request| request.is_write());
            let writers: BTreeSet<ConnectionId> = writes.map(|write| write.connection).collect();
            let reads = proposed.iter().flat_map(|(_, group)| group.each_read());
            let reads = reads.filter(|(read, _)| !writers.contains(&read.connection));
            all.extend(reads.map(|(read, args)| packed(*read, &args)));
            self.close(&writers);
        }
        let gathered = take(&mut self.gathered);
        let requests = gathered.each(&gathered.writes);
        all.extend(requests.map(|(request, args)| packed(*request, &args)));
        all.extend(take(&mut self.held));
        self.held_bytes = 0;
        self.forget(all.iter().map(|(request, _)| request));
        all
    }

    /// Records that a client has disconnected. Its requests may still take effect.
    pub(super) fn note_disconnected(&mut self, connection: ConnectionId) {
        self.blocked.cancel(connection);
        self.waiting.remove(&connection);
    }

    /// Times out the requests that have waited too long for data, for a commit, or for a leader.
    ///
    /// If a request's entry is not committed in time, its outcome is unknown, so the connection is closed without a
    /// reply. Such connections are closed first. Otherwise the client could get the refusal of a later request that
    /// waits for a leader, and take it for the missing reply.
    pub(super) fn handle_timeouts(&mut self, now: Time, options: &Options) {
        while let Some(request) = self.blocked.take_timed_out(now) {
            self.time_out(request);
        }
        let mut lost = BTreeSet::new();
        for (_, group) in &mut self.proposed {
            let first = group.requests.first();
            if first.is_some_and(|first| first.arrived_at + options.commit_timeout <= now) {
                lost.extend(group.requests.iter().map(|request| request.connection));
                // Drop the timed-out requests. Their entry stays in the log, and may still commit.
                *group = Group::default();
            }
        }
        if !lost.is_empty() {
            info!("closing {} connections: no quorum", lost.len());
            self.close(&lost);
        }
        let is_late = |(first, _): &Packed| first.arrived_at + options.leader_wait_timeout <= now;
        while self.held.front().is_some_and(is_late) {
            self.refuse_oldest_held();
        }
    }

    /// The earliest time at which a waiting request times out.
    pub(super) fn next_timeout(&self, options: &Options) -> Option<Time> {
        let mut groups = self.proposed.iter().map(|(_, group)| group);
        let proposed = groups.find_map(|group| group.requests.first());
        let proposed = proposed.map(|first| first.arrived_at + options.commit_timeout);
        let held = self.held.front();
        let held = held.map(|(first, _)| first.arrived_at + options.leader_wait_timeout);
        proposed
            .into_iter()
            .chain(held)
            .chain(self.blocked.next_timeout())
            .min()
    }

    /// Answers `CLUSTERDOWN` to the request that has waited longest for a leader.
    ///
    /// Replies must stay in order. So if an earlier request on the same connection still waits for its log entry, this
    /// closes the connection instead.
    fn refuse_oldest_held(&mut self) {
        let Some((request, args)) = self.held.pop_front() else {
            return;
        };
        self.held_bytes -= args.len();
        let mut proposed = self.proposed.iter().flat_map(|(_, group)| &group.requests);
        if proposed.any(|earlier| earlier.connection == request.connection) {
            return self.close(&BTreeSet::from([request.connection]));
        }
        self.forget([&request]);
        self.replies
            .add(request.connection, request.protocol, |reply| {
                reply.error(&Error::CLUSTER_DOWN);
            });
    }

    /// Closes the connections, and drops those of their requests that have not been proposed yet.
    fn close(&mut self, connections: &BTreeSet<ConnectionId>) {
        for connection in connections {
            // If the connection is not in `waiting`, its client has already disconnected.
            if self.waiting.remove(connection).is_some() {
                self.replies.close(*connection);
            }
        }
        let gathered = take(&mut self.gathered);
        self.gathered.needs_entry = gathered.needs_entry;
        for (request, args) in gathered.each(&gathered.writes) {
            if !connections.contains(&request.connection) {
                self.gathered.add(*request, &args);
            }
        }
        self.held
            .retain(|(request, _)| !connections.contains(&request.connection));
        self.held_bytes = self.held.iter().map(|(_, args)| args.len()).sum();
    }

    /// Decrements the per-connection count of waiting requests for each of these requests.
    fn forget<'r>(&mut self, requests: impl IntoIterator<Item = &'r Request>) {
        for request in requests {
            if let Some(count) = self.waiting.get_mut(&request.connection) {
                *count -= 1;
                if *count == 0 {
                    self.waiting.remove(&request.connection);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::member::Answer;
    use leasekv::consensus::{Index, Term};

    const ENTRY: LogId = LogId {
        term: Term(1),
        index: Index(1),
    };

    fn args(line: &str) -> Vec<&[u8]> {
        line.split(' ').map(str::as_bytes).collect()
    }

    /// A request that arrived at time 0.
    fn request(connection: u64, line: &str) -> Request {
        Request {
            connection: ConnectionId(connection),
            protocol: Protocol::Resp2,
            is_readonly: false,
            spec: find(args(line)[0]).expect("a command"),
            arrived_at: Time::ZERO,
        }
    }

    fn gather(requests: &mut Requests, connection: u64, line: &str) {
        requests.gather(request(connection, line), &args(line));
    }

    /// Drains the reply buffer into `(connection number, reply text)` pairs.
    fn replies(requests: &mut Requests) -> Vec<(u64, String)> {
        let mut replies = Vec::new();
        requests.replies.drain(|connection, answer| {
            let text = match answer {
                Answer::Reply(bytes) => String::from_utf8_lossy(bytes).into_owned(),
                Answer::Close => "closed".to_owned(),
            };
            replies.push((connection.0, text));
        });
        replies
    }

    #[test]
    fn a_deposed_leader_closes_the_connections_of_its_writes_and_serves_the_rest_again() {
        let mut requests = Requests::default();
        gather(&mut requests, 1, "get a");
        gather(&mut requests, 2, "set a 1");
        requests.note_proposed(ENTRY);
        gather(&mut requests, 2, "get a");
        gather(&mut requests, 3, "set a 2");
        let again = requests.take_all(true);
        let again = again.iter().map(|(request, args)| {
            let (args, _) = unpack(args).expect("a request");
            (request.connection.0, args.concat())
        });
        assert_eq!(
            again.collect::<Vec<_>>(),
            [(1, b"geta".to_vec()), (3, b"seta2".to_vec())]
        );
        assert_eq!(replies(&mut requests), [(2, "closed".to_owned())]);
        assert!(requests.waiting.is_empty());
    }

    #[test]
    fn a_held_request_is_refused_when_there_are_too_many_or_no_leader_comes() {
        let options = Options {
            max_held_requests: 2,
            ..Options::default()
        };
        let mut requests = Requests::default();
        for connection in 1..=3 {
            let line = "set a 1";
            requests.hold(request(connection, line), &args(line), &options);
        }
        let refused = |connection| {
            let text = "-CLUSTERDOWN The cluster is down\r\n";
            (connection, text.to_owned())
        };
        assert_eq!(replies(&mut requests), [refused(1)]);
        let end = Time::ZERO + options.leader_wait_timeout;
        assert_eq!(requests.next_timeout(&options), Some(end));
        requests.handle_timeouts(end, &options);
        assert_eq!(replies(&mut requests), [refused(2), refused(3)]);
        assert_eq!((requests.held(), requests.held_bytes), (0, 0));
    }

    #[test]
    fn clients_that_wait_too_long_for_a_quorum_are_disconnected() {
        let options = Options::default();
        let mut requests = Requests::default();
        gather(&mut requests, 1, "set a 1");
        gather(&mut requests, 2, "set a 1");
        requests.note_proposed(ENTRY);
        requests.note_disconnected(ConnectionId(1));
        requests.handle_timeouts(Time::ZERO + options.commit_timeout, &options);
        assert_eq!(replies(&mut requests), [(2, "closed".to_owned())]);
        assert_eq!(requests.proposed().len(), 1, "the entry stays in the log");
        assert!(requests.take_proposed(ENTRY).is_none());
    }
}
