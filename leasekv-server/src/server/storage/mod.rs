//! The member's data directory: storing and recovering its state, managing disk space, and keeping old files for
//! point-in-time recovery.
//!
//! | file | contents |
//! | --- | --- |
//! | [`identity`] | the IDs of the member and its cluster |
//! | `pruning` | decides when old files are removed from the history |
//! | `history` | keeps the snapshots and log segments that a newer snapshot has replaced |
//! | `writeback` | flushes a snapshot to the disk in small steps while it is being written |
//! | `guarded` | hard-links the data files into the history, and restores them if somebody removes them |
//! | `submissions` | tracks which writes a finished sync covers |
//! | [`directory`] | stores and recovers the member's state |
//! | [`disk_space`] | the rules for disk space |
//! | `watcher` | the thread that measures the disk |
//! | `spare` | the file that reserves space while the disk is low on space |
//! | [`replay`] | replays the stored log; reports and skips entries that cannot be applied |
//! | `read_only` | a view of a directory that ignores writes |
//! | `released` | public functions that are kept only for backward compatibility |

pub mod directory;
pub mod disk_space;
pub(crate) mod guarded;
pub(crate) mod history;
pub mod identity;
mod pruning;
pub(super) mod read_only;
mod released;
pub mod replay;
mod spare;
pub(crate) mod submissions;
mod watcher;
mod writeback;
