//! Detects that a leader's log contradicts entries that this member knows to be committed.
//!
//! Raft rules that out, unless a voter has lost acknowledged entries, for example because it was started from an older
//! copy of its directory and no peer noticed. This member may then have the last copy of those entries, so it must not
//! overwrite them, and stops instead.
//!
//! The check has two gaps:
//!
//! - A member stores the commit index on disk only together with the next write. So after a restart, its very last
//!   writes can still be overwritten.
//! - After a directory is restored from an older copy, two different entries can have the same index and term. That can
//!   happen whether one member or the whole cluster was stopped to make the copy. The member with the newer data then
//!   notices the conflict only if the leader sends it a different write for one of its committed entries. Otherwise the
//!   members keep different data, `status` says healthy, and only `member verify` reports the difference.

use super::batch::Batch;
use leasekv::consensus::{Body, Consensus, Index, LogId, Message};

/// Returns an index, at most `committed`, at which the sender's log has a different entry than this member's.
///
/// Entries whose terms this member no longer knows after a compaction are not compared. Messages from a deposed leader
/// are ignored, because its log may legitimately have entries that were never committed.
pub(crate) fn find(message: &Message<Batch>, consensus: &Consensus<Batch>, committed: Index) -> Option<Index> {
    let differs = |theirs: &LogId| consensus.log().id_at(theirs.index).is_some_and(|ours| ours != *theirs);
    let found = match &message.body {
        _ if message.term < consensus.term() => None,
        Body::Append(append) if append.previous.index <= committed && differs(&append.previous) => {
            Some(append.previous)
        }
        Body::Append(append) => {
            let indices = (append.previous.index.0..committed.0).map(|before| Index(before + 1));
            indices.zip(&append.entries).find_map(|(index, theirs)| {
                let id = LogId { term: theirs.term, index };
                // Compare the contents too. A voter restored from an older copy has also forgotten its votes, so two
                // leaders may have had the same term.
                let is_other = consensus.log().entry(index).is_some_and(|ours| ours.command() != theirs.command());
                (is_other || differs(&id)).then_some(id)
            })
        }
        // Logs that agree at one index agree before it, so one comparison is enough.
        Body::Snapshot(part) => {
            let index = committed.min(part.last.index);
            let known = part.whole.iter().flatten().chain([&part.last]).rfind(|id| id.index <= index);
            known.map(|id| LogId { term: id.term, index }).filter(differs)
        }
        _ => None,
    };
    found.map(|id| id.index)
}
