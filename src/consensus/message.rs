//! The messages that replicas exchange. Their encoding is defined elsewhere, by the wire format.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::bytes;
use super::configuration::Configuration;
use super::entry::Entry;
use super::time::Time;
use super::types::{Incarnation, Index, LogId, Term};
use crate::id::Id;

/// A message from one replica to another. The sender's and receiver's IDs are transmitted outside of it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Message<C> {
    /// The sender's term.
    pub term: Term,
    /// The leader of the sender's term, as far as the sender knows, or [`Id::UNKNOWN`].
    pub leader: Id,
    /// A random number that changes whenever the sender loses its stored state, so that peers can detect the loss.
    pub incarnation: Incarnation,
    pub body: Body<C>,
}

impl<C> Message<C> {
    /// The original sender of this message, which has arrived from `from`. Followers forward appends, so the origin of
    /// an append is the leader named in it.
    pub(super) fn origin(&self, from: Id) -> Id {
        match self.body {
            Body::Append(_) => self.leader,
            _ => from,
        }
    }
}

/// The content of a message.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Body<C> {
    /// Raft's `AppendEntries` request, which also serves as the heartbeat (Raft §5.3).
    Append(Append<C>),
    AppendResponse(AppendResponse),
    /// A part of the leader's snapshot, for a follower that needs entries which the leader has removed (Raft §7).
    Snapshot(SnapshotPart),
    /// The follower's response to a part of a snapshot. After the last part it sends an `AppendResponse` instead.
    SnapshotResponse(SnapshotResponse),
    /// Asks whether the receiver would vote for the sender in the next term (Ongaro's thesis §9.6).
    PreVote(VoteRequest),
    PreVoteResponse(VoteResponse),
    /// A request for a vote in the sender's term (Raft §5.2).
    Vote(VoteRequest),
    VoteResponse(VoteResponse),
    /// Tells the receiver to start an election immediately, for a leadership transfer (Ongaro's thesis §3.10). A leader
    /// gives up its lease when it sends this message.
    TimeoutNow,
}

/// Raft's `AppendEntries` request. Unlike in standard Raft, the leader can ask followers to forward it along a chain.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Append<C> {
    /// The log ID of the entry before `entries`.
    pub previous: LogId,
    /// The entries after `previous`, in order.
    pub entries: Vec<Entry<C>>,
    /// The leader's commit index.
    pub commit: Index,
    /// Whether the leader wants a response. If not, the follower may accept the append silently, which saves a message.
    pub response_wanted: bool,
    /// Whether followers are forbidden to commit on their own, because an old leader may still hold a lease.
    ///
    /// Unlike in standard Raft, followers need not always wait for the leader's commit index. They forward an append
    /// along a chain, each adding its acknowledgement, and commit as soon as they see a quorum.
    pub deferred: bool,
    /// Whether the leader suspects that it has lost its quorum. If so, this message does not reset the follower's
    /// election timer.
    pub in_doubt: bool,
    /// The followers that get this append after the receiver, in order. Each follower forwards the append to the next,
    /// and the last one responds to the leader for all of them.
    pub route: Vec<Id>,
    /// The acknowledgements and rejections collected so far. An append can travel along a chain of followers, and each
    /// adds its result before forwarding.
    pub receipts: Vec<Receipt>,
    /// When the leader sent this append, by its own clock. Followers echo the value in their response. This lets the
    /// leader measure the round-trip time, even after a resend.
    pub sent_at: Time,
}

/// The response to an append. Unlike in standard Raft, an append can be forwarded along a chain of followers. The last
/// follower then sends one response for the whole chain.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct AppendResponse {
    /// Each follower's acknowledgement or rejection. There are several if the append was forwarded from follower to
    /// follower, and none if the append was from an old term.
    pub receipts: Vec<Receipt>,
    /// The follower's commit index, which can be ahead of the leader's. Unlike in standard Raft, followers pass their
    /// acknowledgements along a chain, and commit on their own when they see a quorum.
    pub commit: Index,
    /// The time at which the leader sent the append, echoed so that the leader can measure the round trip.
    pub sent_at: Time,
}

impl AppendResponse {
    /// The response that a busy follower repeats. It answers no append, so it has no time to echo.
    pub(super) fn keep_alive(receipt: Receipt) -> AppendResponse {
        AppendResponse { receipts: vec![receipt], commit: Index::ZERO, sent_at: Time::NEVER }
    }

    /// Whether this only says that the follower is alive, but too busy to read.
    pub fn is_keep_alive(&self) -> bool {
        self.sent_at == Time::NEVER
    }
}

/// A follower's confirmation or refusal of an append.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Receipt {
    /// The follower that accepted or rejected the append.
    pub follower: Id,
    /// A random number that changes whenever the follower loses its stored state, so that the leader can detect the
    /// loss.
    pub incarnation: Incarnation,
    /// Whether the follower accepted or rejected the append.
    pub outcome: AppendOutcome,
}

/// The result of an append at a follower.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum AppendOutcome {
    /// The follower's log equals the leader's through this index.
    Matched(Index),
    /// Raft's consistency check failed: the follower's log does not contain the entry `Append::previous`.
    Refused {
        /// The log index at which the consistency check failed (Raft's `prevLogIndex`).
        previous: Index,
        /// The last entry of the follower's log that may match the leader's.
        hint: LogId,
    },
}

/// One part of a snapshot transfer. A snapshot is a sequence of numbered items, such as key-value pairs, and each part
/// carries a range of them.
///
/// To ask how much the follower has received, the leader sends an empty part with `start` past the snapshot's end.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct SnapshotPart {
    /// The last log entry that the snapshot covers.
    pub last: LogId,
    /// The position in the snapshot at which this message's data begins; 0 in the first message.
    pub start: u64,
    /// The position in the snapshot at which this message's data ends (exclusive).
    pub end: u64,
    /// The first log entry of each recent term, so that the follower can look up the terms of compacted entries. `Some`
    /// only in the message that completes the snapshot.
    pub whole: Option<Vec<LogId>>,
    /// The cluster configuration as of the snapshot. `Some` only in the last part, and only if the snapshot covers a
    /// configuration entry.
    ///
    /// This field is encoded separately, after the message, so that older releases can still decode the message.
    #[serde(skip)]
    pub configuration: Option<Box<Configuration>>,
    /// Whether the leader suspects that it has lost its quorum. If so, this message does not reset the follower's
    /// election timer.
    pub in_doubt: bool,
    /// The encoded snapshot data from position `start` to `end`.
    #[serde(with = "bytes")]
    pub items: Vec<u8>,
    /// The time on the leader's clock at which it sent this part.
    pub sent_at: Time,
}

/// A follower's progress in receiving a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct SnapshotResponse {
    /// The last log entry that the snapshot covers.
    pub last: LogId,
    /// The number of snapshot items (such as key-value pairs) received so far, counted up to the first missing one.
    pub have: u64,
    /// The time at which the leader sent the snapshot part, echoed back unchanged.
    pub sent_at: Time,
}

/// A candidate's request for a vote or a pre-vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct VoteRequest {
    /// The last entry of the candidate's log.
    pub last: LogId,
    /// Whether the candidate has evidence that the leader has failed. Voters refuse pre-votes for a while after hearing
    /// from the leader, and this flag shortens that period.
    pub leader_suspected: bool,
}

/// A voter's response to a vote or pre-vote request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct VoteResponse {
    /// Whether the voter supports the candidate.
    pub granted: bool,
    /// The last entry of the voter's log.
    pub last: LogId,
}

impl<C> Body<C> {
    /// The name of the message type.
    pub fn name(&self) -> &'static str {
        match self {
            Body::Append(_) => "append",
            Body::AppendResponse(_) => "append_response",
            Body::Snapshot(_) => "snapshot",
            Body::SnapshotResponse(_) => "snapshot_response",
            Body::PreVote(_) => "pre_vote",
            Body::PreVoteResponse(_) => "pre_vote_response",
            Body::Vote(_) => "vote",
            Body::VoteResponse(_) => "vote_response",
            Body::TimeoutNow => "timeout_now",
        }
    }
}

impl<C> fmt::Display for Message<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} term={}", self.body.name(), self.term)?;
        match &self.body {
            Body::Append(append) => {
                write!(f, " previous={}", append.previous)?;
                if !append.entries.is_empty() {
                    write!(f, " entries={}", append.entries.len())?;
                }
                write!(f, " commit={}", append.commit)?;
                let flags = [
                    (append.response_wanted, " response"),
                    (append.deferred, " deferred"),
                    (append.in_doubt, " in-doubt"),
                ];
                write_flags(f, &flags)?;
                write_receipts(f, &append.receipts)?;
                if !append.route.is_empty() {
                    f.write_str(" then")?;
                }
                append.route.iter().try_for_each(|id| write!(f, " {id}"))
            }
            Body::AppendResponse(response) if response.receipts.is_empty() => f.write_str(" outdated"),
            Body::AppendResponse(response) => {
                write!(f, " commit={}", response.commit)?;
                write_receipts(f, &response.receipts)
            }
            Body::Snapshot(part) => {
                let SnapshotPart { last, start, end, .. } = part;
                write!(f, " last={last} items={start}..{end}")?;
                let flags = [(part.whole.is_some(), " whole"), (part.in_doubt, " in-doubt")];
                write_flags(f, &flags)
            }
            Body::SnapshotResponse(SnapshotResponse { last, have, .. }) => {
                write!(f, " last={last} have={have}")
            }
            Body::PreVote(request) | Body::Vote(request) => write!(f, " {request}"),
            Body::PreVoteResponse(response) | Body::VoteResponse(response) => {
                write!(f, " {response}")
            }
            Body::TimeoutNow => Ok(()),
        }
    }
}

fn write_flags(f: &mut fmt::Formatter<'_>, flags: &[(bool, &str)]) -> fmt::Result {
    let set = flags.iter().filter(|(is_set, _)| *is_set);
    set.map(|(_, word)| word).try_for_each(|word| f.write_str(word))
}

fn write_receipts(f: &mut fmt::Formatter<'_>, receipts: &[Receipt]) -> fmt::Result {
    receipts.iter().try_for_each(|receipt| write!(f, " {receipt}"))
}

impl fmt::Display for Receipt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let follower = self.follower;
        match self.outcome {
            AppendOutcome::Matched(index) => write!(f, "{follower}:matched={index}"),
            AppendOutcome::Refused { previous, hint } => {
                write!(f, "{follower}:refused={previous},hint={hint}")
            }
        }
    }
}

impl fmt::Display for VoteRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sign = if self.leader_suspected { " suspicion" } else { "" };
        write!(f, "last={}{sign}", self.last)
    }
}

impl fmt::Display for VoteResponse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let word = if self.granted { "granted" } else { "refused" };
        write!(f, "{word} last={}", self.last)
    }
}
