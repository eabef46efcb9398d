//! Decides when the leader switches the log to a later format version, and tracks which version the data directory
//! contains.
//!
//! A log that is older than [`LogVersion::OLDEST_SERVED`] is switched by the first leader with a quorum, whatever its peers
//! offer. That entry is the whole migration of an old directory. A member cannot migrate by itself when it starts, because
//! it does not know whether its last entries will be committed.

use ::log::info;

use super::batch::Batch;
use super::core::{Core, Leadership};
use crate::redis::LogVersion;
use leasekv::consensus::{Consensus, Index, LogId};

/// The state of a switch to a later version of the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Upgrade {
    None,
    /// The switch is allowed, but the leader must first make sure that it has a quorum. Requests are held back
    /// meanwhile, because they may need the new format.
    NeedsQuorum,
    /// This leader must append the switch now.
    Due(LogVersion),
}

#[derive(Debug)]
pub(crate) struct Format {
    /// The latest version of the log format that all members can read, or else the oldest that is served.
    allowed: LogVersion,
    /// The highest log format version among the entries that are on disk or on their way there, or else the oldest that is served.
    stored: LogVersion,
    /// The last cluster ID in the entries that are on disk or on their way there. It may not be committed. This random
    /// ID distinguishes clusters whose members have the same IDs.
    stored_cluster_id: Option<u64>,
    /// Whether the member started without a log. If so, no earlier release has used this data directory.
    is_new: bool,
}

impl Format {
    pub(crate) fn new(consensus: &Consensus<Batch>) -> Format {
        let (oldest, is_new) = (LogVersion::OLDEST_SERVED, !consensus.has_log());
        let mut format = Format { allowed: oldest, stored: oldest, stored_cluster_id: None, is_new };
        format.note_stored(consensus.log().entries().filter_map(|(_, entry)| entry.command()), true);
        format
    }

    pub(crate) fn allow(&mut self, latest: LogVersion) {
        self.allowed = latest.clamp(LogVersion::OLDEST_SERVED, LogVersion::LATEST);
    }

    /// Records batches that are being written to disk. `lacks_cluster_id` means that no cluster ID is known to be
    /// committed.
    pub(crate) fn note_stored<'b>(&mut self, batches: impl Iterator<Item = &'b Batch>, lacks_cluster_id: bool) {
        for batch in batches {
            self.stored = batch.version().map_or(self.stored, |it| self.stored.max(LogVersion::new(it)));
            if lacks_cluster_id {
                self.stored_cluster_id = batch.cluster_id().or(self.stored_cluster_id);
            }
        }
    }

    /// The highest version in the stored entries and in the applied state. The switch to it may not be committed yet.
    pub(crate) fn stored(&self, core: &Core) -> LogVersion {
        self.stored.max(core.version())
    }

    pub(crate) fn stored_cluster_id(&self) -> Option<u64> {
        self.stored_cluster_id
    }

    /// Prints a line to the server's log, saying that the applied `entry` has switched the log to `version`.
    pub(crate) fn log_switch(&self, entry: LogId, version: LogVersion) {
        let consequence = match self.is_new {
            true => "",
            false => ": this directory needs a release that reads that version",
        };
        info!("the log's contents have version {} from entry {entry} on{consequence}", version.number());
    }

    /// Whether the log must switch to a later version now. The leader switches only when it is sure of its quorum: it
    /// has committed an entry in this term, or is the only voter. The first leader of a new cluster does not wait for
    /// that commit, because no earlier release has data to return to.
    pub(crate) fn upgrade(&self, core: &Core) -> Upgrade {
        let may_append = matches!(core.leadership, Leadership::Leading(_) | Leadership::Switching(_));
        let consensus = &core.consensus;
        let is_new_cluster = || self.is_new && consensus.log().commit_index() == Index::ZERO;
        if core.log_time.version() >= self.allowed {
            Upgrade::None
        } else if may_append && (consensus.is_up_to_date() || consensus.members().is_sole_voter() || is_new_cluster()) {
            Upgrade::Due(self.allowed)
        } else {
            Upgrade::NeedsQuorum
        }
    }
}
