//! The state of a client's connection: its settings, and the requests that have no reply yet.
//!
//! Redis clients match replies to requests by their order, but replies do not become ready in that order. A write is
//! answered only once it is committed, while the server can answer a later `PING` at once. So [`Client`] keeps a queue
//! of the requests that were submitted to the member. A reply that is ready early is held back, and is sent right after
//! the reply to the preceding request. This is enough because the member answers each connection's requests in order.
//!
//! | file | contents |
//! | --- | --- |
//! | `replying` | the client's `CLIENT REPLY` mode |
//! | `subscriptions` | its channels and patterns |
//! | `tracking` | its `CLIENT TRACKING` options |
//! | `transaction` | its commands since `MULTI` |
//! | `wait` | its unanswered `WAIT` |
//! | this one | [`Client`], which keeps the replies in order |
//!
//! Terms, besides those in the glossary of `docs/code/server.md`:
//!
//! - A *named user* is a user from `--users-file`.

mod replying;
pub(super) mod subscriptions;
pub(super) mod tracking;
pub(super) mod transaction;
pub(super) mod wait;

use std::borrow::Cow;
use std::collections::{BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use crate::member::{ConnectionId, Member, Port, Viewers, WINDOW_US};
use crate::redis::budget::Budget;
use crate::redis::reply::Shape;
use crate::redis::rights::{DEFAULT_USER, Requester, Rights, User};
use crate::redis::{Error, Kind, Parser, Protocol, Reply, Spec, look_up, pack, unpack};
use crate::server::backup::requests::Export;
use crate::server::config::password::Position;
use crate::server::process::stream::Output;
use leasekv::consensus::{Index, Time};
use leasekv::text::excerpt;
use replying::ReplyMode;
use subscriptions::Subscriptions;
use tracking::Tracking;
use transaction::Transaction;
use wait::Wait;

/// The reply to a request that was refused because the clients' unread replies take too much memory.
pub(super) const NO_ROOM: Error = Error::constant("ERR not run: clients must read their replies first (--max-buffers)");
/// The maximum number of `NO_ROOM` errors that are added to a connection's output buffer at once. Further errors follow
/// when the buffer is empty again.
const MAX_REFUSALS_PER_BATCH: usize = 10_000;
/// Once a client's unanswered `PUBLISH` requests have caused this many messages to subscribers, its further requests
/// wait for the replies. This keeps one publisher from starving the other clients. A real server uses the `usual`
/// value; the simulation also tries values down to `least`.
const MAX_DELIVERIES: Budget = Budget { usual: 100_000, least: 2 };

/// The memory of a watched key besides its name, in the client's set and in the keyspace.
const WATCH_BYTES: usize = 100;

/// The error [`NO_ROOM`], extended with the value of the limit.
pub(super) fn no_room(max_buffer_bytes: usize) -> Error {
    Error::new(format!("{NO_ROOM}: the limit is {max_buffer_bytes} bytes"))
}

/// What a client has sent and received since it connected, for `CLIENT LIST`.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Totals {
    pub commands: u64,
    pub input_bytes: u64,
    pub output_bytes: u64,
}

#[derive(Debug)]
pub(crate) struct Client {
    /// The parser for the requests. It keeps the state of an incomplete request.
    pub parser: Parser,
    /// The protocol version of the replies.
    pub protocol: Protocol,
    /// Whether the client has sent the password, or needs none.
    pub is_authenticated: bool,
    /// The user from `--users-file` that the client has logged in as.
    user: Option<Arc<User>>,
    /// Whether the client logged in at `--listen` with the main or the second password. `None` unless both were
    /// configured at that time, as they are during a password rotation.
    pub(super) login_password: Option<Position>,
    /// The client's description for the log and its permissions, which are passed along with its scripts. Created when
    /// the first script is sent.
    requester: Option<Arc<Requester>>,
    /// Whether the client has connected to the standalone port.
    pub is_standalone: bool,
    /// Whether the client counts towards `--max-clients`. If not, it occupies an operator slot.
    pub(crate) has_client_slot: bool,
    /// Whether the client's later requests must wait until all earlier ones are answered.
    pub must_drain: bool,
    /// Whether the client's last submitted request is a catch-up read. That is a dummy read which the server inserts in
    /// order to wait until this member is up to date. Its reply is dropped.
    pub is_catching_up: bool,
    /// Whether the client's requests wait until the startup check is over. In that check, a sole voter waits for up to
    /// a second, in case another server reports that the voter's data is outdated.
    pub(super) awaits_start: bool,
    /// Whether the client's next request waits until the member has capacity for it.
    pub(super) awaits_room: bool,
    /// Whether the client has sent `READONLY`, which allows a follower to answer its reads.
    pub is_readonly: bool,
    /// Whether the client has sent a request that only the leader answers.
    pub needs_leader: bool,
    /// The time since which all of the client's reads and writes have been redirected to the leader; `None` if the last
    /// one was not redirected.
    pub redirected_since: Option<Time>,
    /// Whether more than one request has been redirected since `redirected_since`.
    pub(super) is_redirected_again: bool,
    /// Whether the client has sent `CLUSTER` or `READONLY`. Only libraries that understand `MOVED` send these commands.
    pub(super) follows_redirects: bool,
    /// The last time at which the input suggested that the client was in the middle of sending a pipeline.
    pub(super) pipelined_at: Option<Time>,
    /// The commands since `MULTI`; `None` outside a transaction.
    pub transaction: Option<Box<Transaction>>,
    /// The client's active `WATCH` requests, serialized for inclusion in its next
    /// [transaction](crate::redis::transaction).
    pub watches: Vec<u8>,
    /// The set of watched (database, key) pairs, and the number of keys in `watches` including duplicates.
    pub(super) watched: (BTreeSet<(usize, Vec<u8>)>, usize),
    /// The number of the selected database.
    pub database: usize,
    /// Set while a transaction that changes the selected database is unanswered. If the transaction runs, the database
    /// with this number becomes the selected one. Later requests wait until the outcome is known.
    pub next_database: Option<usize>,
    /// The estimated length of the reply to a request that waits for memory; 0 if there is no such request.
    pub wanted_bytes: usize,
    /// The most bytes of a reply that the server builds itself, by the memory that was left at the last such command.
    pub(super) max_reply_bytes: usize,
    /// Whether the client treats this server as a Sentinel; `None` until it sends a command that tells either way.
    pub is_for_sentinel: Option<bool>,
    pub subscriptions: Subscriptions,
    /// `None` unless the client has sent `CLIENT TRACKING ON`.
    pub(crate) tracking: Option<Box<Tracking>>,
    /// Whether `tracking` has changed, and the change has not been passed to the member yet.
    pub(super) has_changed_tracking: bool,
    /// Whether the client has sent `MONITOR`.
    pub(super) is_monitor: bool,
    /// An upper bound on the size of the invalidation messages in the connection's output, in bytes.
    pub(super) invalidation_bytes: usize,
    /// The name that the client has given to the connection.
    pub name: String,
    /// The name and the version of the client's library.
    pub library: (String, String),
    /// The name and the time of the last command.
    pub last_command: (&'static str, Time),
    /// The address to which the client has connected.
    pub local_address: Option<SocketAddr>,
    /// An upper bound on the log index of the client's last answered write. `WAIT` counts the members that store this
    /// index.
    pub written: Index,
    /// The client's unanswered `WAIT` or `WAITAOF`.
    pub wait: Option<Wait>,
    /// The IDs of the connections that the client's `CLIENT KILL` matched, and that are not closed yet.
    pub killed: BTreeSet<u64>,
    /// The [number](crate::redis::Spec::number) of the command that is being served.
    pub(super) command: u16,
    /// The last error that was passed to [`reply`](Self::reply), in its encoded form. It is cleared once the statistics
    /// have counted it.
    pub(super) error: Vec<u8>,
    /// A dump of the whole keyspace that this client has requested (`--dump`). It is sent after all earlier replies.
    pub export: Option<Export>,
    pub(super) reply_mode: ReplyMode,
    /// The reason to log for closing the connection. Once it is set, no further request runs.
    pub(crate) closing_reason: Option<String>,
    /// A deadline at which the connection is closed, even if some replies have not been sent.
    pub(crate) closes_at: Option<Time>,
    /// The number of bytes that were written to the socket during a burst of pushed messages, ahead of the event loop's
    /// regular flush. The next flush counts these bytes as sent, and resets the field.
    pub(crate) sent_early: usize,
    pub(crate) totals: Totals,
    /// Set once the client has closed its sending side.
    pub(crate) half_closed: Option<HalfClose>,
    /// When output was last written to the socket.
    pub(crate) sent_at: Time,
    backlog: Backlog,
}

/// When a client has closed its sending side.
#[derive(Clone, Copy, Debug)]
pub(crate) struct HalfClose {
    /// The arrival of its last packet, which is usually the FIN.
    pub at: Time,
    /// For how long it had sent no data by then.
    pub silence: Duration,
    /// A lower bound that also holds if the last packet was another one.
    pub not_before: Time,
}

/// A client's requests that have no reply yet, and the replies that wait behind them.
#[derive(Debug, Default)]
struct Backlog {
    /// The unanswered requests, oldest first.
    pending: VecDeque<Unanswered>,
    /// How many of them are reads.
    reads: usize,
    /// Whether there has been an expensive read since all requests were last answered.
    has_expensive_read: bool,
    /// The packed arguments of the newest unanswered request, if it is a blocking request from a named user. Otherwise
    /// empty. They are needed to check the request again if the user's permissions change.
    blocking_request: Vec<u8>,
    /// The [memory of its waiter](super::client_budget::waiter_bytes), if that request is a blocking one.
    waiter_bytes: usize,
    /// How many messages the client has caused for subscribers since it last had no unanswered request.
    deliveries: usize,
    /// The estimated total size of the replies to all unanswered requests.
    expected_bytes: usize,
    /// The sum of their `work`.
    expected_work: Duration,
    /// An upper bound on the size of any unanswered write. Used to estimate reply sizes, because a pipelined read may
    /// return the value that is being written.
    longest_write: QueueMax,
    /// Finished replies that are held back until an earlier request has been answered.
    held_replies: Vec<u8>,
    /// The read position in the buffer of held-back replies (`held_replies`).
    held_offset: usize,
    /// The number of requests that were refused for lack of memory and still need an error reply. These are always the
    /// client's most recent requests.
    refused: usize,
    /// The error for the refused requests. If it is `None`, they get [`NO_ROOM`].
    refusal: Option<Error>,
    /// The number of requests that have left `pending`.
    answered: usize,
    /// The unanswered transactions for which `MONITOR` needs to know whether they ran. Each transaction is identified
    /// by the value that the counter `answered` will have after its reply.
    observed: VecDeque<(usize, HasRun)>,
}

#[derive(Debug)]
struct Unanswered {
    request: PendingRequest,
    /// The number of bytes in `held_replies` to send right after this request's reply. In the pipeline `SET`, `PING`,
    /// the reply `+PONG\r\n` is ready first but must wait, so this field is 7 for the `SET`.
    following: usize,
    /// An estimate of how long it will keep the leader busy.
    work: Duration,
    /// The command's [number](crate::redis::Spec::number), for the statistics.
    command: u16,
    /// Whether the reply is dropped because of `CLIENT REPLY`.
    is_silent: bool,
}

/// The outcome of a transaction, shared between its client and the queued `MONITOR` lines. The reply to `EXEC` sets it
/// to whether the transaction ran. If the request is dropped without a reply, the outcome stays unset. The queued lines
/// then hold the only remaining reference, which tells `MONITOR` to stop waiting.
pub(super) type HasRun = Arc<OnceLock<bool>>;

impl Backlog {
    /// Removes the oldest request.
    fn pop(&mut self) -> Option<Unanswered> {
        let oldest = self.pending.pop_front()?;
        self.answered += 1;
        self.reads -= usize::from(!oldest.request.is_write);
        if self.pending.is_empty() {
            (self.has_expensive_read, self.deliveries, self.blocking_request) = (false, 0, Vec::new());
        }
        self.expected_bytes -= oldest.request.reply_bytes;
        self.expected_work -= oldest.work;
        self.longest_write.remove_first(self.pending.len());
        Some(oldest)
    }

    /// Moves the first `count` bytes of the held replies to `output`.
    fn release(&mut self, count: usize, output: &mut Output) {
        let end = self.held_offset + count;
        output.append(self.held_replies[self.held_offset..end].into());
        self.held_offset = end;
        // Draining shifts the rest of the buffer, so wait until more than half of it is consumed. Then each byte is
        // moved at most once on average.
        if self.held_offset > self.held_replies.len() / 2 {
            self.held_replies.drain(..self.held_offset);
            self.held_replies.shrink_to(2 * self.held_replies.len());
            self.held_offset = 0;
        }
    }
}

/// A client request that was passed to the Raft layer and has not been answered yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PendingRequest {
    /// The time at which the request arrived.
    pub at: Time,
    pub is_write: bool,
    /// The request's size in bytes if it is a blocking one, such as `BLPOP`. Otherwise `None`.
    pub blocking_bytes: Option<usize>,
    /// The estimated length of the reply.
    pub reply_bytes: usize,
}

/// Tracks an upper bound on the values in a FIFO queue, in constant time and space.
///
/// Think of the queue as an older part, from which values are popped, and a newer part, to which they are pushed. Only
/// the maximum of each part is stored. When the older part runs out, the newer part takes its place.
#[derive(Clone, Copy, Debug, Default)]
struct QueueMax {
    /// The number of values in the older part.
    older: usize,
    /// The maximum of the older part, including its values that were already popped.
    of_older: usize,
    /// The maximum of the newer part.
    of_newer: usize,
}

impl QueueMax {
    fn bound(self) -> usize {
        self.of_older.max(self.of_newer)
    }

    fn add(&mut self, length: usize) {
        self.of_newer = self.of_newer.max(length);
    }

    /// Updates the bound after the queue's oldest element was popped. `left` is the queue's new size.
    fn remove_first(&mut self, left: usize) {
        self.older = self.older.saturating_sub(1);
        if left == 0 {
            *self = QueueMax::default();
        } else if self.older == 0 {
            (self.older, self.of_older, self.of_newer) = (left, self.of_newer, 0);
        }
    }
}

impl Client {
    pub(crate) fn new(is_authenticated: bool, now: Time) -> Client {
        Client {
            parser: Parser::new(),
            protocol: Protocol::Resp2,
            is_authenticated,
            user: None,
            login_password: None,
            requester: None,
            is_standalone: false,
            has_client_slot: true,
            must_drain: false,
            is_catching_up: false,
            awaits_start: false,
            awaits_room: false,
            is_readonly: false,
            needs_leader: false,
            redirected_since: None,
            is_redirected_again: false,
            follows_redirects: false,
            pipelined_at: None,
            transaction: None,
            watches: Vec::new(),
            watched: Default::default(),
            database: 0,
            next_database: None,
            wanted_bytes: 0,
            max_reply_bytes: usize::MAX,
            is_for_sentinel: None,
            subscriptions: Subscriptions::default(),
            tracking: None,
            has_changed_tracking: false,
            is_monitor: false,
            invalidation_bytes: 0,
            name: String::new(),
            library: Default::default(),
            last_command: ("", now),
            local_address: None,
            written: Index::ZERO,
            wait: None,
            killed: BTreeSet::new(),
            command: u16::MAX,
            error: Vec::new(),
            export: None,
            reply_mode: ReplyMode::On,
            closing_reason: None,
            closes_at: None,
            sent_early: 0,
            totals: Totals::default(),
            half_closed: None,
            sent_at: Time::ZERO,
            backlog: Backlog::default(),
        }
    }

    /// Whether the client is connected to `--listen`, and is not logged in as a user from `--users-file`. Such a client
    /// has either sent the password that members also use with each other, or has not logged in yet.
    pub(super) fn is_operator(&self) -> bool {
        !self.is_standalone && self.user.is_none()
    }

    /// Which monitors may see this client's requests. An operator's requests are shown only to other operators.
    pub(super) fn viewers(&self) -> Viewers {
        if self.is_operator() { Viewers::Operators } else { Viewers::All }
    }

    pub(crate) fn user(&self) -> Option<&User> {
        self.user.as_deref()
    }

    pub(super) fn set_user(&mut self, user: Option<Arc<User>>) {
        (self.user, self.requester) = (user, None);
    }

    /// Whether the user's new `rights`, after a reload of `--users-file`, still allow the client's current
    /// subscriptions, `MONITOR` and `CLIENT TRACKING`.
    pub(crate) fn is_state_allowed_by(&self, rights: &Rights) -> bool {
        let may_run = |args: &[&[u8]]| look_up(args).is_ok_and(|spec| rights.check(spec, args).is_ok());
        self.subscriptions.channels.iter().all(|name| may_run(&[b"subscribe", name]))
            && self.subscriptions.patterns.iter().all(|name| may_run(&[b"psubscribe", name]))
            && self.subscriptions.shard_channels.iter().all(|name| may_run(&[b"ssubscribe", name]))
            && (!self.is_monitor || may_run(&[b"monitor"]))
            && (self.tracking.is_none() || may_run(&[b"client", b"tracking", b"on"]))
    }

    /// Applies the new permissions of the client's `user`, and cancels its blocking request if they no longer allow it.
    pub(crate) fn change_rights(&mut self, user: &Arc<User>, id: ConnectionId, from: SocketAddr, member: &mut Member) {
        self.set_user(Some(Arc::clone(user)));
        if let Some(transaction) = &mut self.transaction {
            transaction.has_new_rights = true;
        }
        if let Ok((args, _)) = unpack(&self.backlog.blocking_request)
            && let Ok(spec) = look_up(&args)
            && let Err(denial) = user.rights.check(spec, &args)
        {
            member.keyspace().statistics().audit().note_denial(self.label(from), spec.name, denial);
            member.refuse_blocking(id, denial.error(&user.rights));
        }
    }

    /// Saves the arguments of a blocking request, so that [`change_rights`](Self::change_rights) can check it again.
    pub(super) fn note_blocking(&mut self, args: &[&[u8]], waiter_bytes: usize) {
        self.backlog.waiter_bytes = waiter_bytes;
        if self.user.is_some() {
            pack(args, &mut self.backlog.blocking_request);
        }
    }

    /// The permissions that restrict the client's scripts; `None` if the scripts may call any command.
    pub(super) fn restrictions(&self) -> Option<&Arc<Rights>> {
        self.user().map(|user| &user.rights).filter(|rights| rights.are_restricted())
    }

    /// The client's description and permissions, which are passed along with its scripts. `from` is its address.
    pub(super) fn requester(&mut self, from: SocketAddr) -> Arc<Requester> {
        let known = self.requester.take();
        let requester = known
            .unwrap_or_else(|| Arc::new(Requester { label: self.label(from), rights: self.restrictions().cloned() }));
        Arc::clone(self.requester.insert(requester))
    }

    pub(super) fn user_name(&self) -> &str {
        self.user().map_or(DEFAULT_USER, User::name)
    }

    /// Describes the client for the log. `from` is its address.
    pub(super) fn label(&self, from: SocketAddr) -> String {
        format!("{from} (user {}{})", self.user_name(), if self.is_operator() { ", operator" } else { "" })
    }

    pub(super) fn port(&self) -> Port {
        if self.is_standalone { Port::Standalone } else { Port::Listen }
    }

    /// Whether only the leader answers this read or write of the client.
    pub(super) fn needs_leader_for(&self, spec: &Spec) -> bool {
        !self.is_standalone && (spec.kind == Kind::Write || !self.is_readonly)
    }

    /// The number of this client's requests that the Raft layer has not answered yet.
    pub(crate) fn waiting(&self) -> usize {
        self.backlog.pending.len()
    }

    pub(super) fn waiting_reads(&self) -> usize {
        self.backlog.reads
    }

    /// Whether the client may be waiting for an expensive read, or for the reads behind it. The member keeps those in a
    /// separate queue, so a write would overtake them.
    pub(super) fn awaits_expensive_read(&self) -> bool {
        self.backlog.has_expensive_read
    }

    pub(super) fn note_expensive_read(&mut self) {
        self.backlog.has_expensive_read = true;
    }

    /// Records how long the newest request is expected to keep the leader busy.
    pub(super) fn note_work(&mut self, work: Duration) {
        self.backlog.pending.back_mut().expect("the request was added").work = work;
        self.backlog.expected_work += work;
    }

    pub(crate) fn has_full_window(&self) -> bool {
        self.backlog.expected_work >= Duration::from_micros(WINDOW_US.get() as u64)
    }

    /// Counts the receivers of a message that the client has just published. At [`MAX_DELIVERIES`], the client must
    /// wait for its replies.
    pub(super) fn note_deliveries(&mut self, count: usize) {
        self.backlog.deliveries += count;
        self.must_drain |= self.backlog.deliveries >= MAX_DELIVERIES.get();
    }

    /// The arrival time of the oldest request that the Raft layer has not answered yet.
    pub(crate) fn waiting_since(&self) -> Option<Time> {
        Some(self.backlog.pending.front()?.request.at)
    }

    /// The [number](crate::redis::Spec::number) of the command that is to be answered next.
    pub(crate) fn next_command(&self) -> Option<u16> {
        Some(self.backlog.pending.front()?.command)
    }

    /// If the client is waiting in a blocking request such as `BLPOP`, returns that request's size in bytes.
    pub(crate) fn blocking_bytes(&self) -> Option<usize> {
        self.backlog.pending.back()?.request.blocking_bytes
    }

    /// The arrival time of the newest request that the Raft layer has not answered yet.
    pub(crate) fn newest_arrival(&self) -> Option<Time> {
        Some(self.backlog.pending.back()?.request.at)
    }

    /// The estimated total size of the replies to all unanswered requests, in bytes.
    pub(crate) fn expected_bytes(&self) -> usize {
        self.backlog.expected_bytes
    }

    /// An upper bound on the size of any unanswered write, in bytes; 0 if all requests are answered.
    pub(crate) fn longest_write(&self) -> usize {
        self.backlog.longest_write.bound()
    }

    /// Whether every request has been answered. The replies may still be in the connection's output buffer.
    pub(crate) fn is_answered(&self) -> bool {
        self.backlog.pending.is_empty() && self.backlog.refused == 0 && self.wait.is_none()
    }

    /// The memory for this client's pending replies, in bytes. It includes the queue of unanswered requests, an
    /// estimate for their replies, and any replies that are ready but must wait their turn.
    pub(crate) fn held_bytes(&self) -> usize {
        let queue = self.backlog.pending.len() * size_of::<Unanswered>();
        queue + self.backlog.expected_bytes + self.finished_bytes()
    }

    /// The memory that neither [`held_bytes`](Self::held_bytes) nor [`queued_bytes`](Self::queued_bytes) counts.
    pub(crate) fn spare_bytes(&self) -> usize {
        let Backlog { pending, held_replies, .. } = &self.backlog;
        (pending.capacity() - pending.len()) * size_of::<Unanswered>()
            + (held_replies.capacity() - self.finished_bytes())
            + self.transaction.as_ref().map_or(0, |transaction| transaction.spare_bytes())
            + self.parser.spare_bytes()
    }

    /// Frees the capacity that earlier requests have left.
    pub(crate) fn shrink(&mut self) {
        let Backlog { pending, observed, .. } = &mut self.backlog;
        if pending.capacity() > 4 * pending.len() {
            pending.shrink_to(2 * pending.len());
            observed.shrink_to_fit();
        }
        self.parser.shrink();
    }

    /// The length of the replies and messages that are ready but must wait their turn.
    pub(super) fn finished_bytes(&self) -> usize {
        self.backlog.held_replies.len() - self.backlog.held_offset
    }

    /// Forgets the client's watched keys, and returns its serialized `WATCH` requests.
    pub(super) fn take_watches(&mut self) -> Vec<u8> {
        self.watched = Default::default();
        std::mem::take(&mut self.watches)
    }

    pub(crate) fn waiter_bytes(&self) -> usize {
        self.blocking_bytes().map_or(0, |_| self.backlog.waiter_bytes)
    }

    /// The memory of the commands since `MULTI`, in bytes.
    pub(crate) fn transaction_bytes(&self) -> usize {
        self.transaction.as_ref().map_or(0, |transaction| transaction.bytes())
    }

    /// The memory used by the parser, watched keys, a transaction's queued commands, a blocking request, subscriptions and the
    /// prefixes of `CLIENT TRACKING`, in bytes.
    pub(crate) fn queued_bytes(&self) -> usize {
        self.blocking_bytes().unwrap_or(0)
            + self.subscriptions.bytes
            + self.tracking.as_ref().map_or(0, |tracking| tracking.bytes)
            + 2 * self.watches.len()
            + self.watched.1 * WATCH_BYTES
            + self.transaction_bytes()
            + self.parser.bytes()
    }

    /// Adds a request to the queue of unanswered requests. For a write, `request_bytes` is an upper bound on the size
    /// of the value that it stores. The bound helps to estimate the replies to later reads, which may return that
    /// value.
    pub(crate) fn add_pending(&mut self, request: PendingRequest, request_bytes: usize) {
        self.backlog.longest_write.add(if request.is_write { request_bytes } else { 0 });
        self.backlog.expected_bytes += request.reply_bytes;
        self.backlog.reads += usize::from(!request.is_write);
        self.backlog.pending.push_back(Unanswered {
            request,
            following: 0,
            work: Duration::ZERO,
            command: self.command,
            is_silent: self.reply_mode.is_silent(),
        });
    }

    /// Returns a handle that will hold the outcome of the newest request, which must be an unanswered transaction.
    pub(super) fn observe_transaction(&mut self) -> HasRun {
        let (backlog, has_run) = (&mut self.backlog, HasRun::default());
        backlog.observed.push_back((backlog.answered + backlog.pending.len(), Arc::clone(&has_run)));
        has_run
    }

    /// Replies to the client's newest request. The reply is held back until all earlier requests have been answered.
    pub(crate) fn reply(&mut self, output: &mut Output, write: impl FnOnce(&mut Reply<'_>)) {
        let max_bytes = self.max_reply_bytes;
        let write = |reply: &mut Reply<'_>| reply.within(max_bytes, write);
        if !self.reply_mode.is_silent() {
            return self.reply_in_any_mode(output, write);
        }
        let mut dropped = Vec::new();
        write(&mut Reply::new(self.protocol, &mut dropped));
        if replying::is_refusal(&dropped) {
            self.close_for_unseen_refusal(&dropped[1..]);
        }
        if dropped.starts_with(b"-") {
            self.error = dropped;
        }
    }

    /// Marks the connection for closing, because a request was refused while replies are off. Closing is the only way
    /// to let the client notice.
    pub(super) fn close_for_unseen_refusal(&mut self, error: &[u8]) {
        let error = excerpt(String::from_utf8_lossy(error).trim_end(), 200).to_string();
        self.closing_reason = Some(format!("its replies are off, and a request was refused: {error}"));
    }

    /// Like [`reply`](Self::reply), but ignores `CLIENT REPLY`. Used for output that is always sent, such as Pub/Sub
    /// messages.
    pub(super) fn reply_in_any_mode(&mut self, output: &mut Output, write: impl FnOnce(&mut Reply<'_>)) {
        let buffer = if self.backlog.pending.is_empty() { output.buffer_mut() } else { &mut self.backlog.held_replies };
        let before = buffer.len();
        write(&mut Reply::new(self.protocol, buffer));
        let written = &buffer[before..];
        if written.starts_with(b"-") {
            self.error = written.to_vec();
        }
        if let Some(Unanswered { following, .. }) = self.backlog.pending.back_mut() {
            *following += written.len();
        }
    }

    /// Calls `run` as if the client had no unanswered requests and replies were on. Its replies are therefore written
    /// at once, so `run` must write them to a separate buffer, not to the connection's output. `EXEC` uses this to
    /// capture the replies of queued commands such as `INFO`.
    pub(crate) fn out_of_turn(&mut self, run: impl FnOnce(&mut Client)) {
        let before = (std::mem::take(&mut self.backlog.pending), std::mem::take(&mut self.reply_mode));
        run(self);
        (self.backlog.pending, self.reply_mode) = before;
    }

    /// Sends a Pub/Sub message to the client. If finished replies are being held back, the message is queued behind
    /// them. Otherwise it is written at once, even if some requests are still unanswered.
    pub(crate) fn push_message(&mut self, output: &mut Output, write: impl FnOnce(&mut Reply<'_>)) {
        match self.backlog.held_replies.len() == self.backlog.held_offset {
            true => write(&mut Reply::new(self.protocol, output.buffer_mut())),
            false => {
                // The message must not wait for a blocking request, which may never end. A blocking request is always
                // the newest one, so take it off the queue for a moment, and queue the message before it.
                let blocking = self
                    .backlog
                    .pending
                    .pop_back_if(|last| last.request.blocking_bytes.is_some() && last.following == 0);
                self.reply_in_any_mode(output, write);
                self.backlog.pending.extend(blocking);
            }
        }
    }

    /// Like [`push_message`](Self::push_message), for a long message whose encoded payload `shared` goes to several
    /// subscribers. `write_start` writes the part before the payload. The payload is copied only if the message is held
    /// back.
    pub(crate) fn push_long_message(
        &mut self,
        output: &mut Output,
        write_start: impl FnOnce(&mut Reply<'_>),
        shared: Arc<Vec<u8>>,
    ) {
        let is_held = self.finished_bytes() > 0;
        self.push_message(output, |reply| {
            write_start(reply);
            if is_held {
                reply.encoded(&shared);
            }
        });
        if !is_held {
            output.append_shared(shared);
        }
    }

    /// Writes the reply to the oldest unanswered request, followed by any finished replies that this request was
    /// holding up. Returns the request, or `None` if all were already answered.
    pub(crate) fn answer_with(&mut self, reply: Cow<'_, [u8]>, output: &mut Output) -> Option<PendingRequest> {
        let Unanswered { request, following, is_silent, .. } = self.backlog.pop()?;
        let answered = self.backlog.answered;
        if let Some((_, has_run)) = self.backlog.observed.pop_front_if(|entry| entry.0 == answered) {
            has_run.get_or_init(|| Shape::of(&reply) == Shape::Array);
        }
        // Once all requests are answered, later ones may run. A `SELECT` inside a transaction takes effect only if the
        // transaction ran, that is, if the reply to `EXEC` is an array.
        self.must_drain &= !self.backlog.pending.is_empty();
        if self.backlog.pending.is_empty()
            && let Some(database) = self.next_database.take()
            && Shape::of(&reply) == Shape::Array
        {
            self.database = database;
        }
        match is_silent {
            // This is the reply to the catch-up read, which the client did not send.
            _ if self.is_catching_up && self.backlog.pending.is_empty() => {}
            false => output.append(reply),
            true if replying::is_refusal(&reply) => {
                self.close_for_unseen_refusal(&reply[1..]);
                self.drop_pending();
                return Some(request);
            }
            true => {}
        }
        self.backlog.release(following, output);
        Some(request)
    }

    /// Refuses a request because unread replies take too much memory. Later requests are refused, too, until the client
    /// has read its replies.
    pub(crate) fn refuse(&mut self) {
        self.backlog.refused += 1;
    }

    /// Like [`refuse`](Self::refuse), with an error that names the limit.
    pub(super) fn refuse_with_limit(&mut self, max_buffer_bytes: usize) {
        self.backlog.refusal.get_or_insert_with(|| no_room(max_buffer_bytes));
        self.refuse();
    }

    /// Whether a refused request is still waiting for its error reply. If so, new requests must be refused too, to keep
    /// the replies in order.
    pub(crate) fn is_refused(&self) -> bool {
        self.backlog.refused > 0
    }

    /// Writes the error replies for refused requests, once all other replies are sent. Until then, the refused requests
    /// are only counted, so a client that never reads cannot fill the memory with errors.
    pub(crate) fn write_refusals(&mut self, output: &mut Output) {
        if self.backlog.pending.is_empty() && output.is_empty() {
            let count = self.backlog.refused.min(MAX_REFUSALS_PER_BATCH);
            let mut reply = Reply::new(self.protocol, output.buffer_mut());
            (0..count).for_each(|_| reply.error(self.backlog.refusal.as_ref().unwrap_or(&NO_ROOM)));
            self.backlog.refused -= count;
        }
    }

    /// Drops all unanswered requests, because the connection is about to be closed.
    pub(crate) fn drop_pending(&mut self) {
        (self.backlog, self.wait) = (Backlog::default(), None);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pending(is_write: bool) -> PendingRequest {
        PendingRequest { at: Time::ZERO, is_write, blocking_bytes: None, reply_bytes: 0 }
    }

    #[test]
    fn replies_leave_in_the_order_of_the_requests() {
        let mut client = Client::new(true, Time::ZERO);
        let mut output = Output::with_idle_capacity(0);
        client.reply(&mut output, |reply| reply.integer(1));
        client.add_pending(pending(true), 0);
        client.reply(&mut output, |reply| reply.integer(3));
        client.reply(&mut output, |reply| reply.integer(4));
        client.add_pending(pending(false), 0);
        client.reply(&mut output, |reply| reply.integer(6));
        assert_eq!((output.buffer_mut().as_slice(), client.waiting()), (&b":1\r\n"[..], 2));
        assert_eq!(client.answer_with(b":2\r\n".into(), &mut output), Some(pending(true)));
        assert_eq!(output.buffer_mut(), b":1\r\n:2\r\n:3\r\n:4\r\n");
        assert_eq!(client.answer_with(b":5\r\n".into(), &mut output), Some(pending(false)));
        assert!(output.buffer_mut().ends_with(b":5\r\n:6\r\n"));
        assert_eq!(client.answer_with(b"".into(), &mut output), None);
        assert_eq!(client.held_bytes(), 0);
    }

    #[test]
    fn a_message_waits_for_earlier_replies_but_not_for_a_blocking_request() {
        let mut client = Client::new(true, Time::ZERO);
        let mut output = Output::with_idle_capacity(0);
        client.add_pending(pending(true), 0);
        client.reply(&mut output, |reply| reply.integer(2));
        client.add_pending(PendingRequest { blocking_bytes: Some(1), ..pending(true) }, 0);
        client.push_message(&mut output, |reply| reply.integer(3));
        client.answer_with(b":1\r\n".into(), &mut output);
        client.push_message(&mut output, |reply| reply.integer(4));
        assert_eq!((output.buffer_mut().as_slice(), client.waiting()), (&b":1\r\n:2\r\n:3\r\n:4\r\n"[..], 1));
    }

    #[test]
    fn the_longest_write_that_waits_is_known() {
        let mut client = Client::new(true, Time::ZERO);
        let mut output = Output::with_idle_capacity(0);
        let lengths = [5, 3, 900, 1, 1, 1, 1, 1, 1, 1];
        for (position, length) in lengths.into_iter().enumerate() {
            client.add_pending(pending(true), length);
            if position % 2 == 1 {
                client.answer_with(b"".into(), &mut output);
            }
            let waiting = &lengths[position.div_ceil(2)..=position];
            assert!(client.longest_write() >= waiting.iter().copied().max().unwrap_or(0));
        }
        for _ in 0..5 {
            client.answer_with(b"".into(), &mut output);
        }
        assert_eq!(client.longest_write(), 0);
        client.add_pending(pending(true), 900);
        client.answer_with(b"".into(), &mut output);
        assert_eq!(client.longest_write(), 0, "after a single write");
    }

    #[test]
    fn refusals_take_no_memory_and_come_last() {
        let mut client = Client::new(true, Time::ZERO);
        let mut output = Output::with_idle_capacity(0);
        client.add_pending(pending(true), 0);
        let held = client.held_bytes();
        (0..1_000_000).for_each(|_| client.refuse());
        client.write_refusals(&mut output);
        assert_eq!((client.held_bytes(), output.len()), (held, 0));
        client.answer_with(b":1\r\n".into(), &mut output);
        client.write_refusals(&mut output);
        assert_eq!(output.buffer_mut(), b":1\r\n", "the others are not taken yet");
        let mut errors = 0;
        while !client.is_answered() {
            output = Output::with_idle_capacity(0);
            client.write_refusals(&mut output);
            errors += output.buffer_mut().iter().filter(|&&byte| byte == b'\n').count();
        }
        assert_eq!(errors, 1_000_000);
    }
}
