//! Counts the rare cases in runs, so that a test can tell whether its runs have met them.

use std::collections::BTreeMap;

use crate::member::Member;
use crate::member::batch::Record;
use crate::redis::LogVersion;
use leasekv::consensus::{Index, Term};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Case {
    TimeLimit,
    WorkingMemoryLimit,
    KeyMemoryLimit,
    OutcomeLimit,
    RepeatedToken,
    /// A retry has come after its reply was dropped.
    TokenWithoutReply,
    /// A token was sent with another key.
    ReusedToken,
    Evalsha,
    Fcall,
    OutcomeOfSeveralParts,
    /// A later term has discarded the committed parts of an outcome.
    DiscardedOutcome,
    ConfigurationBetweenParts,
    SnapshotBetweenParts,
    /// A member has found an unfinished outcome on its disk.
    RestoredBetweenParts,
    CrashBetweenParts,
    ResignationBetweenParts,
    Stall,
    Reset,
    /// A handshake has arrived after that of a later connection.
    OvertakenHandshake,
    SlowWrites,
    WriteAcrossFailover,
    ClosedBySnapshot,
    ClosedByBuffers,
    /// The keys of twins were compared.
    TwinsCompared,
    /// The same, after they had left during a blocking request.
    TwinsLeftBlocked,
    /// A cached value was compared with the keys.
    Cached,
    /// The same, in a later term than it was read in.
    CachedAcrossFailover,
    /// SIGTERM to a member of a healthy cluster has ended a client's connection.
    CleanStop,
    /// Deadlines were checked while each sync took longer than a lease.
    DeadlineWithoutLease,
    /// Deadlines were checked while a member was down or cut off.
    DeadlineWithoutMember,
    /// A member has lacked a majority for so long that it must have sent its clients away.
    GivenUp,
    PopTimedOut,
    /// A reload has taken a pop's right.
    PopRefused,
    /// The same, but the pop was under way, and has delivered its job.
    JobAfterLostRight,
    /// A leader has served a blocked pop in a trial.
    ServedWithPush,
    /// The same, and it has lost the leadership before it has applied the entry.
    ServedAcrossFailover,
    /// A member has returned what it had popped for a client that had gone.
    JobReturned,
    /// A worker has sent its pop while a job was on its way to an older one.
    Latecomer,
    /// A trial has run on top of entries in flight.
    StackedTrial,
    /// A read has missed a field of a hash that had expired.
    FieldExpired,
    /// Such a field has aborted a transaction.
    FieldAbortedWatch,
    /// A cached field was compared with the keys.
    CachedField,
    RefusedForBuffers,
    /// A dialogue was played to its end.
    Dialogue,
    /// A leader whose commits wait for others has had more than the usual entries in flight.
    PacedEntries,
    /// A restricted user's script was refused a key, in a later term than it was sent in.
    DeniedAcrossFailover,
    /// A member was rejected with an older copy of its directory, and has got the latest one back.
    RejectedCopy,
    /// A member has got such a copy for the rest of the run.
    LastingCopy,
    ReadAtCutOffLeaderWithLease,
    /// A write in `ONCE` was sent before the format upgrade, and retried after it.
    FormatUpgrade,
    /// A member has freed its keys for a snapshot.
    FreedKeys,
    /// A client has competed for a lock, a limiter's budget or a job.
    ContenderWon,
    ContenderLost,
    /// A TTL was checked after a new leader had taken the time from times of day.
    TtlAfterDowntime,
}

impl Case {
    /// New cases go before this one.
    const LAST: Case = Case::TtlAfterDowntime;
}

#[derive(Debug, Default)]
pub(crate) struct Coverage(BTreeMap<Case, u64>);

impl Coverage {
    pub(crate) fn count(&mut self, case: Case) {
        *self.0.entry(case).or_default() += 1;
    }

    pub(crate) fn add(&mut self, other: &Coverage) {
        for (case, count) in &other.0 {
            *self.0.entry(*case).or_default() += count;
        }
    }

    pub(crate) fn has(&self, case: Case) -> bool {
        self.0.contains_key(&case)
    }

    /// Whether the runs have met every case. [`Case::LastingCopy`] is too rare to wait for, so a scenario plays it.
    pub(crate) fn is_complete(&self) -> bool {
        self.0.len() + usize::from(!self.has(Case::LastingCopy)) == Case::LAST as usize + 1
    }
}

/// Looks at each committed entry once, when the first member applies it.
#[derive(Default)]
pub(crate) struct LogReader {
    last: Index,
    version: u32,
    /// The term of the unfinished outcome, if there is one.
    unfinished: Option<Term>,
}

impl LogReader {
    /// Reads the entries that `member` is the first to apply. Fails if one has what its log version must not have.
    pub(crate) fn read(&mut self, member: &Member, coverage: &mut Coverage) -> Result<(), String> {
        while self.last < member.stats().applied {
            self.last = self.last.next();
            let Some(entry) = member.consensus().log().entry(self.last) else {
                // The entry is already compacted, and may have switched the version.
                (self.unfinished, self.version) = (None, member.keyspace().clock().log_version().number());
                continue;
            };
            let is_same_term = self.unfinished == Some(entry.term);
            let Some(batch) = entry.command() else {
                if is_same_term {
                    coverage.count(Case::ConfigurationBetweenParts);
                }
                continue;
            };
            self.version = batch.version().unwrap_or(self.version);
            if !batch.writes().is_empty() && self.version < LogVersion::OLDEST_SERVED.number() {
                return Err(format!("entry {} has a request in log version {}", self.last, self.version));
            }
            let record = batch.part().map(|(record, _)| record);
            match record {
                None | Some(Record::Part(0)) if is_same_term => {
                    return Err(format!("entry {} interrupts an outcome", self.last));
                }
                None | Some(Record::Part(0)) if self.unfinished.is_some() => coverage.count(Case::DiscardedOutcome),
                Some(Record::LastPart(_)) => coverage.count(Case::OutcomeOfSeveralParts),
                _ => {}
            }
            self.unfinished = matches!(record, Some(Record::Part(_))).then_some(entry.term);
            let has_script = |args: &[&[u8]]| args.iter().take(3).any(|it| it == b"EVAL");
            if batch.requests().any(|args| has_script(&args)) {
                return Err(format!("entry {} has a script", self.last));
            }
        }
        Ok(())
    }
}
