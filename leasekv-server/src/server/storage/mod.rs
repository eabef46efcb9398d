//! The member's data directory.
//!
//! | file | contents |
//! | --- | --- |
//! | [`identity`] | the IDs of the member and its cluster |
//! | `pruning` | decides what the history removes |
//! | `history` | keeps the files that snapshots have replaced |
//! | `writeback` | hands a growing snapshot to the disk in small steps |
//! | `guarded` | links the files into the history, and puts back those that are removed |
//! | `submissions` | tells which writes a finished sync covers |
//! | [`directory`] | stores and recovers the member's state |
//! | [`disk_space`] | the rules for disk space |
//! | `watcher` | the thread that measures the disk |
//! | `spare` | the file that holds space while the disk is low |
//! | [`replay`] | replays the stored log; names and skips entries that cannot be applied |
//! | `read_only` | a view of a directory that changes nothing |
//! | `released` | what remains only because it was released |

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
