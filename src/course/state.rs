//! Reports of a replica's state, which the simulator uses to trace and draw a run.
//!
//! Each report contains only what has changed since the previous report. The keys and values of puts are left out,
//! because the traced messages already have them. This module must never influence the replica's state.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};

use crate::consensus::{Entry, Index, LogId, RoleName};
use crate::id::Id;
use crate::kv::Command;
use crate::replica::View;

/// The environment variable that makes a replica report its state on stderr. Each change is a line that consists of
/// [`LINE_START`] and JSON.
pub const VARIABLE: &str = "LEASEKV_STATE";
/// The prefix that marks a line on stderr as a state report.
pub const LINE_START: &str = "@leasekv-state ";

/// The maximum number of log entries in one state report, chosen to fit the simulator's line limit of 4 KiB. Further
/// entries go into later reports.
const MAX_ENTRIES: usize = 25;
/// Reports truncate a client's message ID to this length. The simulator's clients use only 16 characters.
const MAX_MID_CHARACTERS: usize = 32;

/// The changes since the last report. A field is `None` if it has not changed. A replica's first report has all fields,
/// but omits `log` if the log is empty.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct StateChange {
    /// `follower`, `pre-candidate`, `candidate` or `leader`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub role: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub term: Option<u64>,
    /// The candidate that the replica has voted for in its current term, or [`Id::UNKNOWN`] if it has not voted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub vote: Option<Id>,
    /// The leader of the term as far as the replica knows, or [`Id::UNKNOWN`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub leader: Option<Id>,
    /// The index of the last committed entry.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub commit: Option<u64>,
    /// The expiry time of the replica's lease, in nanoseconds on the replica's clock. `Some(0)` means no lease.
    ///
    /// In the simulator's traces, the time counts from the start of the run instead.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lease_until_ns: Option<u64>,
    /// The number of client requests that are queued outside the log, waiting for a leader, a quorum or a lease.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub waiting: Option<usize>,
    /// The number of puts that this replica appended as leader, and has not yet applied or found to be overwritten.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub owed: Option<usize>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub log: Option<LogChange>,
}

/// The JSON of a line that begins with [`LINE_START`].
#[derive(Debug, Serialize, Deserialize)]
pub struct StateReport {
    /// The time of the change on the replica's clock.
    pub at_ns: u64,
    #[serde(flatten)]
    pub change: StateChange,
}

/// A change to the log: `entries` replaces everything from index `from` on.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogChange {
    /// The index of the first entry in `entries`.
    pub from: u64,
    /// The log's new entries, from index `from` on. Empty if entries were only removed.
    pub entries: Vec<EntrySummary>,
    /// If a snapshot has replaced the log before index `from`, the term of the snapshot's last entry.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub covered: Option<u64>,
}

/// A summary of a log entry, in one of these forms:
/// - `[term, "put", client, message ID]`
/// - `[term, "take_over", leader, ""]`: the leader will answer the puts that were assigned to a failed replica
/// - `[term, "noop", ID, ""]`: the ID is always [`Id::UNKNOWN`]
pub type EntrySummary = (u64, String, Id, String);

/// Finds the changes of a replica's state since the last report.
#[derive(Clone, Debug, Default)]
pub struct StateWatch {
    reported: Option<ReportedState>,
    /// The index and term of the last compacted entry, as of the last report.
    base: LogId,
    /// A copy of the replica's log as last reported, without the compacted entries.
    log: VecDeque<Entry<Command>>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct ReportedState {
    role: RoleName,
    term: u64,
    vote: Id,
    leader: Id,
    commit: u64,
    lease_until_ns: u64,
    waiting: usize,
    owed: usize,
}

impl ReportedState {
    fn of(view: &View<'_>) -> ReportedState {
        ReportedState {
            role: view.role(),
            term: view.term().0,
            vote: view.consensus().voted_for().unwrap_or(Id::UNKNOWN),
            leader: view.leader().unwrap_or(Id::UNKNOWN),
            commit: view.commit_index().0,
            lease_until_ns: view.lease_left().map_or(0, |left| {
                let until = view.now().since_epoch() + left;
                u64::try_from(until.as_nanos()).unwrap_or(u64::MAX)
            }),
            waiting: view.service().waiting_count(),
            owed: view.service().pending_proposals(),
        }
    }
}

impl StateWatch {
    /// Returns what has changed since the last call. A large change comes in pieces, so call this until it returns
    /// `None`.
    pub fn next_change(&mut self, view: &View<'_>) -> Option<StateChange> {
        let now = ReportedState::of(view);
        let log = self.log_change(view);
        let before = self.reported.as_ref();
        if before == Some(&now) && log.is_none() {
            return None;
        }
        let change = StateChange {
            role: if_changed(before, &now, |state| state.role).map(|role| name(role).to_owned()),
            term: if_changed(before, &now, |state| state.term),
            vote: if_changed(before, &now, |state| state.vote),
            leader: if_changed(before, &now, |state| state.leader),
            commit: if_changed(before, &now, |state| state.commit),
            lease_until_ns: if_changed(before, &now, |state| state.lease_until_ns),
            waiting: if_changed(before, &now, |state| state.waiting),
            owed: if_changed(before, &now, |state| state.owed),
            log,
        };
        self.reported = Some(now);
        Some(change)
    }

    /// The number of log entries that are kept in memory to detect changes to the log.
    pub fn remembered(&self) -> usize {
        self.log.len()
    }

    fn log_change(&mut self, view: &View<'_>) -> Option<LogChange> {
        let covered = self.follow_base(view.log().base());
        let first = self.base.index.0 + 1;
        let length = usize::try_from(view.last().index.0 + 1 - first).unwrap_or(usize::MAX);
        let before = self.log.len();
        let at = |position: usize| view.entry(Index(first + position as u64));
        self.log.truncate(length);
        // `self.log` is a copy of the log as last reported. Remove the entries that the replica has since overwritten.
        // Stop at the first match from the end: by Raft's Log Matching property, all earlier entries match too.
        while let Some(last) = self.log.back()
            && at(self.log.len() - 1) != Some(last)
        {
            self.log.pop_back();
        }
        let kept = self.log.len();
        let more = (kept..length).filter_map(at).take(MAX_ENTRIES);
        self.log.extend(more.cloned());
        if self.log.len() == kept && kept == before && covered.is_none() {
            return None;
        }
        Some(LogChange { from: first + kept as u64, entries: self.log.range(kept..).map(summarize).collect(), covered })
    }

    /// Mirrors the replica's log compaction in `self.log`, the copy of the log as last reported. `base` is the last
    /// entry that the replica has compacted.
    ///
    /// If the copy lacks that entry, a snapshot has replaced the log. In that case, clears the copy and returns the
    /// term of `base`, to be reported as `LogChange::covered`.
    fn follow_base(&mut self, base: LogId) -> Option<u64> {
        let mut last = self.base;
        while last.index < base.index
            && let Some(entry) = self.log.pop_front()
        {
            last = LogId { term: entry.term, index: last.index.next() };
        }
        self.base = base;
        if last == base {
            return None;
        }
        self.log.clear();
        Some(base.term.0)
    }
}

fn if_changed<T: PartialEq>(
    before: Option<&ReportedState>,
    now: &ReportedState,
    field: impl Fn(&ReportedState) -> T,
) -> Option<T> {
    let value = field(now);
    (before.map(field).as_ref() != Some(&value)).then_some(value)
}

fn name(role: RoleName) -> &'static str {
    match role {
        RoleName::Follower => "follower",
        RoleName::PreCandidate => "pre-candidate",
        RoleName::Candidate => "candidate",
        RoleName::Leader => "leader",
    }
}

fn summarize(entry: &Entry<Command>) -> EntrySummary {
    let (kind, who, mid) = match entry.command() {
        None => ("noop", Id::UNKNOWN, String::new()),
        Some(Command::TakeOver(take_over)) => ("take_over", take_over.by, String::new()),
        Some(Command::Put(put)) => {
            let mid = put.mid.chars().take(MAX_MID_CHARACTERS).collect();
            ("put", put.client, mid)
        }
    };
    (entry.term.0, kind.to_owned(), who, mid)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::consensus::Time;
    use crate::kv::{Operation, Request};
    use crate::replica::{Input, Options, Replica};
    use std::time::Duration;

    #[test]
    fn only_what_is_new_is_told_and_the_log_in_pieces() {
        let start = Time::from_epoch(Duration::ZERO);
        let mut replica = Replica::new(Id(0), &[Id(1), Id(2)], Options::default(), 1, start);
        let mut watch = StateWatch::default();
        let first = watch.next_change(&replica.view()).expect("everything is new");
        assert_eq!(first.role.as_deref(), Some("follower"));
        assert_eq!((first.term, first.commit), (Some(0), Some(0)));
        assert_eq!(watch.next_change(&replica.view()), None);

        let request = Request { client: Id(0x15), mid: "m".repeat(100), operation: Operation::Get { key: "k".into() } };
        replica.receive(start, Input::Request(request));
        replica.advance(start);
        let change = watch.next_change(&replica.view()).expect("a request waits");
        assert_eq!(change.waiting, Some(1));
        assert_eq!((change.role, change.log), (None, None));
    }
}
