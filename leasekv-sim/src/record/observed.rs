//! Observations that help to explain a run's result. `world::observer` collects them, and `verdict::causes` interprets
//! them. They must never influence the run.
//!
//! To limit memory use, a recurring event is stored as a count and its first examples.

use std::collections::BTreeMap;
use std::time::Duration;

use super::exchange::Exchange;
use super::journal::Fate;
use crate::protocol::message::{Mid, Op};
use leasekv::id::Id;

/// The largest number of examples that are kept for each kind of event.
pub(crate) const MAX_EXAMPLES: usize = 1_000;
/// The number of redirects that are kept for each request. Only the latest ones are kept.
pub(crate) const MAX_HOPS: usize = 6;
/// Two of the clients' complaints about an answer.
pub(crate) const ANSWERED_BEFORE: &str = "answer to an attempt that was redirected or failed before";
pub(crate) const WITHOUT_VALUE: &str = "without a string as `value`";

/// The observations of a run.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Observed {
    /// The observations about each replica, by the replica's index.
    pub replicas: Vec<ObservedReplica>,
    /// The replica whose hang ended the run.
    pub hang: Option<Hang>,
    /// Why the clients' history is not linearizable, in one sentence. Set when the run is evaluated.
    pub history_violation: Option<String>,
    /// The redirects, keyed by `(redirecting replica, target)`.
    pub redirects: BTreeMap<(Id, Id), Redirects>,
    /// The request that was redirected most often.
    pub most_redirected: Option<Redirected>,
    /// The first [`MAX_EXAMPLES`] duplicate answers.
    pub duplicates: Vec<Duplicate>,
    /// All request messages that got no answer, the oldest first.
    pub unanswered: Vec<Unanswered>,
    /// Messages between replicas, by type.
    pub types: Vec<MessageTypeCounts>,
    /// The number of messages between replicas in each second of the run.
    pub per_second: Vec<u64>,
    /// Puts that a replica acknowledged before it could know that a majority had them.
    pub early_answers: Counted<EarlyAnswer>,
    /// The first wrong value that a get returned.
    pub wrong_value: Option<WrongValue>,
    /// The first answer that a replica sent to itself instead of to a client.
    pub misdirected: Option<Misdirected>,
    /// Living leaders that were replaced although there was no partition and no recent fault.
    pub deposed: Counted<Deposed>,
    /// Cases of two apparent leaders: A claimed to lead, then B, then A again.
    pub two_leaders: Counted<TwoLeaders>,
    /// The time of the last acknowledged put.
    pub last_put: Option<Duration>,
    /// Outages that never ended: a leader was killed, and no put succeeded afterwards. Each is `(kill time, leader)`.
    pub unended_outages: Vec<(Duration, Id)>,
    /// The config's events that did nothing, because they found no replica to act on.
    pub skipped_faults: Counted<SkippedFault>,
    /// The messages and requests, if the replicas speak JSON and sent no more than can be kept. Dropped when the run
    /// is evaluated.
    pub exchange: Option<Exchange>,
}

/// The counts for one type of message between replicas. A broadcast counts once for each receiver.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct MessageTypeCounts {
    /// The messages' `type`.
    pub kind: String,
    /// The number of messages in each phase, in the order of [`Phase::ALL`].
    pub phases: [u64; 4],
    /// The number of messages that each replica sent, by index.
    pub senders: Vec<u64>,
}

impl MessageTypeCounts {
    pub fn count(&self) -> u64 {
        self.phases.iter().sum()
    }
}

/// Counts the events of one kind, and keeps the first ones as examples.
#[derive(Clone, Debug, PartialEq)]
pub struct Counted<T> {
    pub count: u64,
    /// The first events, at most [`MAX_EXAMPLES`].
    pub examples: Vec<T>,
}

impl<T> Default for Counted<T> {
    fn default() -> Self {
        Counted { count: 0, examples: Vec::new() }
    }
}

impl<T> Counted<T> {
    pub fn add(&mut self, one: T) {
        self.count += 1;
        push_example(&mut self.examples, one);
    }
}

/// Adds an example if the list has fewer than [`MAX_EXAMPLES`].
pub(crate) fn push_example<T>(list: &mut Vec<T>, one: T) {
    if list.len() < MAX_EXAMPLES {
        list.push(one);
    }
}

/// The observations about one replica.
#[derive(Clone, Debug, PartialEq)]
pub struct ObservedReplica {
    pub id: Id,
    /// When the replica was last started.
    pub started: Duration,
    /// When the replica sent its startup message (`hello`). `None` if it has sent none since it was last started.
    pub hello: Option<Duration>,
    /// A description of the replica's first message, if that was not the required startup message (`hello`).
    pub instead_of_hello: Option<String>,
    /// The time and sender of the first message sent to the replica before it had announced that it was ready.
    pub contacted_before_hello: Option<(Duration, Id)>,
    /// The replica's unexpected death, if any. Scheduled kills do not count.
    pub death: Option<Death>,
    /// When a scheduled fault killed the replica. `None` if it was never killed, or has restarted since.
    pub killed: Option<Duration>,
    /// The first time that the replica ignored SIGTERM and had to be killed.
    pub ignored_sigterm: Option<Duration>,
    /// The number of requests that the replica received.
    pub requests: u64,
    /// The number of answers that the replica sent to clients.
    pub answers: u64,
    /// When the replica last answered a client.
    pub last_answer: Option<Duration>,
    /// The time of the last message to another replica.
    pub last_message: Option<Duration>,
    /// When the replica last claimed to be the leader in a message to a peer.
    pub last_leader_claim: Option<Duration>,
    /// Whether the replica was cut off from the majority at the end of the run.
    pub cut_off: bool,
    /// The amount of output that the replica printed.
    pub printed: Printed,
}

impl ObservedReplica {
    /// When the replica was killed or died. `None` if it runs at the end.
    pub(crate) fn down_since(&self) -> Option<Duration> {
        self.killed.or(self.death.as_ref().map(|death| death.time))
    }

    pub(crate) fn is_alive(&self) -> bool {
        self.down_since().is_none()
    }

    pub fn new(id: Id) -> ObservedReplica {
        ObservedReplica {
            id,
            started: Duration::ZERO,
            hello: None,
            instead_of_hello: None,
            contacted_before_hello: None,
            death: None,
            killed: None,
            ignored_sigterm: None,
            requests: 0,
            answers: 0,
            last_answer: None,
            last_message: None,
            last_leader_claim: None,
            cut_off: false,
            printed: Printed::default(),
        }
    }
}

/// A replica's unexpected death, as opposed to a scheduled kill.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Death {
    pub time: Duration,
    /// The exit status of the process, or the reason why the simulator killed the replica.
    pub reason: String,
    /// The exit status, if the process exited with one.
    pub exit_code: Option<i32>,
    /// Whether the simulator killed the replica for sending an unreadable datagram.
    pub sent_unreadable: bool,
    /// The last lines of the replica's stderr. If they have no stack trace, a line `(stdout)` and the last lines of its
    /// stdout follow.
    pub stderr_tail: Vec<String>,
}

/// A replica that stopped waiting for messages and timeouts. Only virtual time can tell.
#[derive(Clone, Debug, PartialEq)]
pub struct Hang {
    pub replica: Id,
    pub time: Duration,
    /// A sentence such as "0000 hangs at line 14 of 3700kvstore: …".
    pub text: String,
}

/// An amount of replica output, in lines and bytes. Also used as a limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Printed {
    /// The number of lines on stdout and stderr.
    pub lines: u64,
    /// The number of bytes on stdout and stderr.
    pub bytes: u64,
}

impl Printed {
    pub fn add(&mut self, line: &str) {
        self.lines += 1;
        self.bytes += line.len() as u64 + 1;
    }

    /// Whether the output is still below `limit`, so that another line is allowed.
    pub(crate) fn is_within(&self, limit: Printed) -> bool {
        self.lines < limit.lines && self.bytes < limit.bytes
    }
}

/// Redirects from one replica to another.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Redirects {
    pub count: u64,
    /// The number of redirects to a replica that had been dead for at least [`DEATH_GRACE_PERIOD`].
    pub to_dead: u64,
    /// The time and the request number of the first redirect to a long-dead replica (see [`DEATH_GRACE_PERIOD`]).
    pub first_to_dead: Option<(Duration, u32)>,
}

/// The grace period after a replica's death. Redirects to the dead replica are reported only after this period.
pub(crate) const DEATH_GRACE_PERIOD: Duration = Duration::from_secs(1);

/// A request that was redirected repeatedly.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Redirected {
    /// The request's number.
    pub request: u32,
    pub count: u64,
    /// The time of the first redirect.
    pub first: Duration,
    /// The time of the last redirect.
    pub last: Duration,
    /// The latest [`MAX_HOPS`] redirects: the redirecting replica and the target.
    pub hops: Vec<(Id, Id)>,
}

/// A second answer to a request message that had already been answered with `ok`.
#[derive(Clone, Debug, PartialEq)]
pub struct Duplicate {
    /// The time of the duplicate answer.
    pub time: Duration,
    /// The replica that sent the duplicate answer.
    pub by: Id,
    /// The time of the first answer, and the replica that sent the first answer.
    pub first: (Duration, Id),
    /// The request's number.
    pub request: u32,
    /// The ID of the request message. Each retry has its own ID.
    pub mid: Mid,
    pub op: Op,
}

/// A request message that was never answered. Each retry counts separately.
#[derive(Clone, Debug, PartialEq)]
pub struct Unanswered {
    /// The time at which the client sent the request message.
    pub time: Duration,
    /// The request's number.
    pub request: u32,
    /// The ID of the request message. Each retry has its own ID.
    pub mid: Mid,
    pub op: Op,
    /// The replica that the request was sent to. `None` if the client knew of no live replica.
    pub to: Option<Id>,
    /// What the network did with the request message. `UnderWay` means that the message was passed on to the replica:
    /// this field is not updated when the message arrives. `Dead` means that the replica was killed at that moment.
    pub fate: Fate,
}

/// A put that a replica acknowledged before it could know that a majority had it.
#[derive(Clone, Debug, PartialEq)]
pub struct EarlyAnswer {
    /// The time of the acknowledgement.
    pub time: Duration,
    /// The replica that acknowledged the put.
    pub by: Id,
    /// The request's number.
    pub request: u32,
    /// The replicas that could have received the put and confirmed it before the client was answered.
    pub holders: Vec<Id>,
}

/// An answer with a wrong value.
#[derive(Clone, Debug, PartialEq)]
pub struct WrongValue {
    /// The time of the answer.
    pub time: Duration,
    /// The replica that sent the answer.
    pub by: Id,
    /// The get's request number.
    pub request: u32,
    /// Where the wrong value came from.
    pub origin: Origin,
    /// The request number of the put that wrote the expected value.
    pub expected_put: u32,
    /// When, and by which replica, the put of the expected value was acknowledged. `None` if it never was.
    pub acknowledged: Option<(Duration, Id)>,
    /// The `leader` field of the answer.
    pub named_leader: Id,
    /// The apparent leader at the time of the answer: the last replica that had claimed to lead.
    pub leader: Option<Id>,
    /// Whether this wrong answer was the run's first incorrect message.
    pub is_first: bool,
}

/// Where a get's wrong value came from. The `u32` in a variant is the request number of a put.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// The get returned an empty string, as if the key had never been written.
    Empty,
    /// The value is stale: its put was acknowledged, but a later put has overwritten it.
    Overwritten(u32),
    /// The value comes from a refused put: the client got `redirect` or `fail`, and no `ok` afterwards.
    Refused(u32),
    /// The value comes from a put that is still unanswered. Holds that put's request number.
    Pending(u32),
    /// The value comes from a put to another key.
    OtherKey(u32),
    /// The value comes from none of this client's puts. Other clients' puts are not searched, because values are
    /// checked only if each client has its own keys.
    Unknown,
}

/// An answer that a replica sent to itself instead of to a client.
#[derive(Clone, Debug, PartialEq)]
pub struct Misdirected {
    /// When the replica sent the answer.
    pub time: Duration,
    /// The replica that mistakenly addressed the answer to itself.
    pub by: Id,
    /// The answer's type.
    pub kind: String,
}

/// A living leader that was replaced although there was no partition and no recent fault.
#[derive(Clone, Debug, PartialEq)]
pub struct Deposed {
    /// The time at which the new leader first claimed the leadership.
    pub time: Duration,
    /// The old leader.
    pub from: Id,
    /// The new leader.
    pub to: Id,
    /// How long the old leader had been silent: the time since it last told a peer that it was the leader.
    pub silence: Duration,
}

/// Two replicas that seemed to lead at the same time: `one` claimed to lead, then `other`, then `one` again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TwoLeaders {
    /// When the first of the two replicas claimed to lead again.
    pub time: Duration,
    /// The replica that claimed the leadership first, and later again.
    pub one: Id,
    /// The second of the two replicas that claimed to lead.
    pub other: Id,
}

/// An event of the config that did nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SkippedFault {
    pub time: Duration,
    /// A noun such as "kill".
    pub what: &'static str,
    /// Whether it was aimed at the leader, and the replicas' messages named no living one.
    pub lacks_leader: bool,
}

/// A phase of a run, such as an election. Messages are counted separately for each phase.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Phase {
    /// No request was made or answered recently, a living leader is known, and the network is not partitioned.
    Idle,
    /// Clients were active: a request or an answer was sent less than [`BUSY_PERIOD`] ago.
    Steady,
    /// No leader was known, or the known leader was dead.
    Election,
    /// The network was partitioned, or a link was cut.
    Partition,
}

/// How long a run stays in [`Phase::Steady`] after a request or an answer.
pub(crate) const BUSY_PERIOD: Duration = Duration::from_millis(50);

impl Phase {
    pub(crate) const ALL: [Phase; 4] = [Phase::Idle, Phase::Steady, Phase::Election, Phase::Partition];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Phase::Idle => "idle",
            Phase::Steady => "steady",
            Phase::Election => "elections",
            Phase::Partition => "partitions",
        }
    }
}
